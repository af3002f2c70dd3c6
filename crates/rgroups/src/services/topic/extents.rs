//! The messages of one publisher that a state contains.

/// The number of extents that are kept for a publisher. Older messages count as missing.
const MAX_EXTENTS: usize = 32;

/// An inclusive range of [positions](crate::driver::delivery::Reader::position) in which a state
/// lacks no message of the topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) first: i64,
    pub(super) last: i64,
}

impl Extent {
    fn is_empty(self) -> bool {
        self.first > self.last
    }
}

/// The extents of one publisher, in ascending order. A gap ends one, and the next message starts
/// another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Extents {
    earlier: Vec<Extent>,
    /// Ends at the last message that was read. It is empty after a gap.
    current: Extent,
}

impl Extents {
    pub(super) fn new(current: Extent) -> Self {
        Self { earlier: Vec::new(), current }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Extent> {
        self.earlier.iter().chain([&self.current])
    }

    /// Ends the current extent and continues with `next`.
    pub(super) fn push(&mut self, next: Extent) {
        if !self.current.is_empty() {
            self.earlier.push(self.current);
        }
        if self.earlier.len() == MAX_EXTENTS {
            self.earlier.remove(0);
        }
        self.current = next;
    }

    /// Adds the message at `position`.
    pub(super) fn extend_to(&mut self, position: i64) {
        if self.current.is_empty() {
            self.current.first = position;
        }
        self.current.last = position;
    }

    /// Records that messages after the last one may be missing.
    pub(super) fn note_gap(&mut self) {
        let last = self.current.last;
        self.push(Extent { first: last.saturating_add(1), last });
    }

    /// Removes the message at `position`, which is in the current extent.
    pub(super) fn remove(&mut self, position: i64) {
        let rest = Extent { first: position.saturating_add(1), last: self.current.last };
        self.current.last = position.saturating_sub(1);
        self.push(rest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_extents_are_kept() {
        let mut extents = Extents::new(Extent { first: 0, last: 0 });
        for position in 1..100 {
            extents.note_gap();
            extents.note_gap();
            extents.extend_to(position);
        }
        assert!(extents.iter().map(|extent| extent.first).eq(68..100));
    }
}
