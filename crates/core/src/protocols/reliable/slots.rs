//! Window storage: a ring of fixed-size segments of slots.
//!
//! Only segments that contain a message are allocated, so a sequence number far above the others
//! costs one segment plus 8 bytes per skipped segment. Growing the ring moves pointers, never
//! messages. One segment is kept for reuse, so a steady flow does not allocate.

use super::stored_message::StoredMessage;
use alloc::boxed::Box;
use alloc::collections::VecDeque;

/// The state of one sequence number. [`StoredMessage`] is the stored form of a message.
#[derive(Clone, Debug, Default)]
pub(super) enum Slot {
    /// No message is stored.
    #[default]
    Empty,
    /// Received (or sent), not yet delivered.
    Held(StoredMessage),
    /// Delivered, and retained for retransmission.
    Delivered(StoredMessage),
    /// Delivered out of order, and not retained.
    DeliveredAndDropped,
}

/// Number of slots per segment.
const SEGMENT: usize = 64;
type Segment = Box<[Slot; SEGMENT]>;

/// Allocates a segment. Collecting it writes only the tags, whereas a constant array is written
/// whole.
fn empty_segment() -> Segment {
    let slots: Box<[Slot]> = (0..SEGMENT).map(|_| Slot::Empty).collect();
    slots.try_into().unwrap_or_else(|_| unreachable!("the length is SEGMENT"))
}

/// Slots indexed by sequence number.
#[derive(Clone, Debug, Default)]
pub(super) struct Slots {
    /// The sequence number of the first slot of the first segment.
    base: i64,
    segments: VecDeque<Option<Segment>>,
    /// An empty segment kept for reuse.
    spare: Option<Segment>,
}

impl Slots {
    /// Creates empty storage for sequence numbers from `base` upwards.
    pub(super) fn new(base: i64) -> Self {
        Self { base, segments: VecDeque::new(), spare: None }
    }

    /// Returns whether the ring has no segments.
    pub(super) fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// Returns the segment index of `seqno` and its offset within that segment.
    fn index(&self, seqno: i64) -> Option<(usize, usize)> {
        let at = usize::try_from(seqno.wrapping_sub(self.base)).ok()?;
        Some((at / SEGMENT, at % SEGMENT))
    }

    /// Returns the slot of `seqno`, if its segment exists.
    #[inline]
    pub(super) fn get(&self, seqno: i64) -> Option<&Slot> {
        let (segment, at) = self.index(seqno)?;
        self.segments.get(segment)?.as_ref().map(|s| &s[at])
    }

    /// Returns the slot of `seqno` mutably, if its segment exists.
    #[inline]
    pub(super) fn get_mut(&mut self, seqno: i64) -> Option<&mut Slot> {
        let (segment, at) = self.index(seqno)?;
        self.segments.get_mut(segment)?.as_mut().map(|s| &mut s[at])
    }

    /// Stores `slot` at `seqno`, which must not have been trimmed. `low` is the window's low
    /// watermark: nothing is stored at or below it.
    #[inline]
    pub(super) fn put(&mut self, seqno: i64, slot: Slot, low: i64) {
        if self.segments.is_empty() {
            self.base = low.wrapping_add(1);
        }
        let Some((segment, at)) = self.index(seqno) else {
            unreachable!("{seqno} is below the window's base {}", self.base);
        };
        while self.segments.len() <= segment {
            self.segments.push_back(None);
        }
        let spare = &mut self.spare;
        let slots = self.segments[segment]
            .get_or_insert_with(|| spare.take().unwrap_or_else(empty_segment));
        slots[at] = slot;
    }

    /// Takes the contents of the slot of `seqno`, leaving it empty.
    #[inline]
    pub(super) fn take(&mut self, seqno: i64) -> Slot {
        self.get_mut(seqno).map(core::mem::take).unwrap_or_default()
    }

    /// Releases the segments that end at or below `low`. Their slots must be empty.
    pub(super) fn trim(&mut self, low: i64) {
        while !self.segments.is_empty() {
            let last = self.base.wrapping_add(SEGMENT as i64 - 1);
            if last.wrapping_sub(low) > 0 {
                return;
            }
            if let Some(done) = self.segments.pop_front().flatten() {
                debug_assert!(done.iter().all(|s| matches!(s, Slot::Empty)));
                self.spare = Some(done);
            }
            self.base = self.base.wrapping_add(SEGMENT as i64);
        }
    }

    /// Releases all segments if the window is drained, that is, if `low` equals `received`.
    pub(super) fn clear_if_drained(&mut self, low: i64, received: i64) {
        if low == received && !self.segments.is_empty() {
            if let Some(done) = self.segments.pop_front().flatten() {
                self.spare = Some(done);
            }
            self.segments.clear();
        }
    }
}
