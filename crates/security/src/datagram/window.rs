//! A sliding window that accepts each counter once (RFC 6479).

const WORDS: u64 = 256;
/// How far below the highest counter a packet is still accepted. A sender's unicasts to all members
/// share one counter, so the window is larger than the 64 of IPsec.
pub(super) const SIZE: u64 = (WORDS - 1) * 64;

pub(super) struct ReplayWindow {
    /// The lowest acceptable counter.
    floor: u64,
    highest: u64,
    /// A ring with one bit for each counter, starting at `floor`. It grows with use to [`WORDS`], so
    /// that short-lived senders take little memory.
    seen: Vec<u64>,
}

impl ReplayWindow {
    pub(super) fn new(floor: u64) -> Self {
        Self { floor, highest: floor, seen: Vec::new() }
    }

    /// Returns the word of the ring for the counters from `64 * number` on.
    fn word(&mut self, number: u64) -> &mut u64 {
        let index = ((number - self.floor / 64) % WORDS) as usize;
        if index >= self.seen.len() {
            self.seen.resize((index + 1).next_power_of_two(), 0);
        }
        &mut self.seen[index]
    }

    /// Records the counter of an authentic packet. Returns whether it is new.
    pub(super) fn insert(&mut self, counter: u64) -> bool {
        if counter < self.floor || self.highest.saturating_sub(counter) >= SIZE {
            return false;
        }
        for word in (self.highest / 64 + 1..=counter / 64).take(WORDS as usize) {
            *self.word(word) = 0;
        }
        self.highest = self.highest.max(counter);
        let (word, bit) = (self.word(counter / 64), 1 << (counter % 64));
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_packets_take_little_memory() {
        let mut window = ReplayWindow::new(1_000_000);
        assert!((1_000_000..1_000_100).all(|counter| window.insert(counter)));
        assert!(window.seen.capacity() <= 4);
    }

    #[test]
    fn window_agrees_with_a_set_of_all_counters() {
        let (mut rng, mut seen) = (rgroups_core::Rng::new(1), std::collections::BTreeSet::new());
        let (mut window, mut highest) = (ReplayWindow::new(100), 100);
        for _ in 0..50_000 {
            let spread = [70, SIZE + 70, 3 * SIZE][rng.below(3) as usize];
            let ahead = if rng.chance(0.01) { spread } else { 3 };
            let counter =
                (highest + rng.below(ahead)).saturating_sub(rng.below(2) * rng.below(spread));
            let expected = counter >= 100 && counter + SIZE > highest && seen.insert(counter);
            assert_eq!(window.insert(counter), expected, "{counter} after {highest}");
            highest = highest.max(counter);
        }
    }
}
