//! Pads the datagrams of a burst to one length, so that the kernel can send and receive them as one
//! buffer (docs/internals/transport.md).

/// The number of datagrams after which the longest of them starts to be forgotten.
const PERIOD: u32 = 256;

/// Tracks the longest recent datagram, to whose length the others are padded.
#[derive(Debug, Default)]
pub(super) struct Padding {
    longest: usize,
    /// The longest datagram of the previous period.
    previous: usize,
    /// The number of datagrams in this period.
    count: u32,
}

impl Padding {
    /// Returns the padded length of a datagram of `length` bytes. Padding never exceeds `limit`.
    pub(super) fn padded_length(&mut self, length: usize, limit: usize) -> usize {
        if length > limit {
            return length;
        }
        if self.count == PERIOD {
            *self = Self { longest: 0, previous: self.longest, count: 0 };
        }
        self.count += 1;
        self.longest = self.longest.max(length);
        self.longest.max(self.previous).min(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn length_follows_the_longest_recent_datagram() {
        let mut padding = Padding::default();
        let lengths = [900, 1_100, 950, 9_000, 950].map(|n| padding.padded_length(n, 1_400));
        assert_eq!(lengths, [900, 1_100, 1_100, 9_000, 1_100]);
        assert_eq!(padding.padded_length(950, 1_000), 1_000, "the path has shrunk");
        let last = (0..2 * PERIOD).map(|_| padding.padded_length(900, 1_400)).last();
        assert_eq!(last, Some(900));
    }
}
