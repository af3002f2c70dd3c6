//! Pads the datagrams of a burst to one length, so that the kernel can send and receive them as one
//! buffer (docs/internals/transport.md).

/// The number of datagrams after which the longest of them starts to be forgotten.
const PERIOD: u32 = 256;
/// The number of consecutive datagrams of one length that shows a uniform stream, which needs no padding.
const UNIFORM_RUN: u32 = 3;

/// Tracks the longest recent datagram, to whose length the others are padded.
#[derive(Debug, Default)]
pub(super) struct Padding {
    longest: usize,
    /// The longest datagram of the previous period.
    previous: usize,
    /// The number of datagrams in this period.
    count: u32,
    /// The unpadded length of the last datagram.
    last: usize,
    /// The number of consecutive datagrams with that length.
    run: u32,
}

impl Padding {
    /// Returns the padded length of a datagram of `length` bytes. Padding never exceeds `limit`.
    pub(super) fn padded_length(&mut self, length: usize, limit: usize) -> usize {
        if length > limit {
            return length;
        }
        if self.count == PERIOD {
            *self = Self { longest: 0, previous: self.longest, count: 0, ..*self };
        }
        self.count += 1;
        self.longest = self.longest.max(length);
        self.run = if length == self.last { self.run.saturating_add(1) } else { 1 };
        self.last = length;
        if self.run >= UNIFORM_RUN {
            return length;
        }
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
        assert_eq!(padding.padded_length(940, 1_000), 1_000, "the path has shrunk");
        let lengths = [900, 800].repeat(PERIOD as usize);
        let last = lengths.into_iter().map(|n| padding.padded_length(n, 1_400)).last();
        assert_eq!(last, Some(900));
    }

    #[test]
    fn uniform_stream_is_not_padded_to_an_occasional_longer_datagram() {
        let mut padding = Padding::default();
        let lengths = [1_400, 900, 900, 900, 900, 950].map(|n| padding.padded_length(n, 1_400));
        assert_eq!(lengths, [1_400, 1_400, 1_400, 900, 900, 1_400]);
    }
}
