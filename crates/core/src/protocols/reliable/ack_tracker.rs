//! Acknowledgement accounting for the protocols without credits (NAKACK4, UNICAST4).
//!
//! A receiver acknowledges only the messages that its application has consumed, as reported by each
//! message's [receipt]. A sender blocks when its window is full, so the sender's window bounds the
//! memory for unconsumed messages.
//!
//! Unconsumed messages are counted, not listed: if three are outstanding, the last three sequence
//! numbers stay unacknowledged, whichever messages they are.
//!
//! The local application cannot consume messages while it waits for one of its own operations, such
//! as a blocked send. So that members do not block each other, the receiver then acknowledges up to
//! one window of messages before they are consumed. Afterwards, the acknowledgement advances again
//! only once the application has consumed those messages.
//!
//! [receipt]: crate::Receipt

use super::window::Window;
use crate::types::message::is_membership_message;
use crate::types::message_run::Account;
use crate::wire::{Flags, Hints, ProtId};
use crate::{Batch, Consumed, Message, MessageRun, Pool, Receipt};

/// The size of a send window and the receiver's acknowledgement threshold.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Capacity {
    /// Maximum number of messages in a window.
    pub(super) messages: u32,
    /// Maximum payload of a window, in bytes. Applies only if both ends count bytes.
    pub(super) bytes: u64,
    /// Number of messages after which an acknowledgement is sent immediately.
    pub(super) threshold: u32,
    /// Whether a full window blocks the sender.
    pub(super) blocks: bool,
}

impl Capacity {
    /// Creates a capacity from configured values. A `threshold` of 0 means a quarter of the window.
    pub(super) fn new(messages: u32, bytes: u64, threshold: u32, blocks: bool) -> Self {
        let messages = messages.max(1);
        let threshold = if threshold == 0 { messages / 4 } else { threshold };
        Self { messages, bytes: bytes.max(1), threshold: threshold.max(1), blocks }
    }

    /// Returns the free messages and bytes of a send window. An empty window accepts a message of
    /// any size.
    pub(super) fn free(&self, window: &Window, counts_bytes: bool) -> (u64, u64) {
        if !self.blocks {
            return (u64::MAX, u64::MAX);
        }
        let bytes = match counts_bytes && window.messages() > 0 {
            true => self.bytes.saturating_sub(window.bytes()),
            false => u64::MAX,
        };
        (u64::from(self.messages).saturating_sub(in_window(window)), bytes)
    }

    /// Returns whether `m` bypasses a full window. Control traffic always does. `NO_FC` messages,
    /// which built-in services send, may fill the window to twice its capacity.
    pub(super) fn exempts(&self, m: &Message, in_window: u64) -> bool {
        is_control(m) || (m.has(Flags::NO_FC) && in_window < 2 * u64::from(self.messages))
    }
}

/// Returns the number of messages that are sent but not acknowledged.
pub(super) fn in_window(window: &Window) -> u64 {
    window.received().wrapping_sub(window.low()).unsigned_abs()
}

/// The receiver's consumption and acknowledgement state for one sender.
#[derive(Clone, Debug, Default)]
pub(super) struct AckTracker {
    /// Identifies the current window in receipts, so that stale receipts are ignored.
    epoch: u32,
    /// Number of messages passed up but not consumed.
    unconsumed: i64,
    unconsumed_bytes: u64,
    /// Number of unconsumed messages that are acknowledged anyway ([`AckTracker::grant_one`]).
    granted: i64,
    /// The highest acknowledged sequence number.
    acked: i64,
    /// Bytes consumed since the last acknowledgement.
    bytes: u64,
    /// Whether the sender appears to have missed the last acknowledgement.
    repeat: bool,
}

impl AckTracker {
    /// Creates the state for a window that is acknowledged up to `acked`. `epoch` distinguishes its
    /// receipts from those of earlier windows of the same sender.
    pub(super) fn new(epoch: u32, acked: i64) -> Self {
        Self { epoch, acked, ..Self::default() }
    }

    /// Counts each application message in `batch` as unconsumed and gives it a receipt, which the
    /// application returns on consumption. `pool` is `None` if a flow control layer above tracks
    /// consumption.
    pub(super) fn pass_up(&mut self, batch: &mut Batch, pool: Option<Pool>) {
        for m in batch.messages_mut() {
            if m.has(Flags::NO_RELIABILITY) {
                continue;
            }
            let length = m.wire.length();
            // `NO_FC` and control messages are acknowledged without waiting for consumption. Their
            // bytes still count towards the threshold for an immediate acknowledgement, because
            // their sender retains them until they are acknowledged.
            match pool.filter(|_| !m.has(Flags::NO_FC) && !is_control(m)) {
                Some(pool) => {
                    let bytes = u32::try_from(length).unwrap_or(u32::MAX);
                    m.receipt = Receipt { pool, epoch: self.epoch, bytes, ..m.receipt };
                    self.unconsumed += 1;
                    self.unconsumed_bytes += u64::from(bytes);
                }
                None => self.bytes += length as u64,
            }
        }
    }

    /// Like [`AckTracker::pass_up`], for a run.
    pub(super) fn pass_run_up(&mut self, run: &mut MessageRun, pool: Option<Pool>) {
        let Some(pool) = pool else { return self.bytes += run.cost(0) };
        run.account = Account { pool, epoch: self.epoch, min_cost: 0, ..run.account };
        self.unconsumed += run.len() as i64;
        self.unconsumed_bytes += run.cost(0);
    }

    /// Records that the application consumed messages. Ignores receipts of other epochs.
    pub(super) fn consumed(&mut self, receipts: &Consumed) {
        if receipts.epoch == self.epoch {
            self.unconsumed = (self.unconsumed - i64::from(receipts.messages)).max(0);
            self.unconsumed_bytes = self.unconsumed_bytes.saturating_sub(receipts.bytes);
            self.granted = self.granted.min(self.unconsumed);
            self.bytes += receipts.bytes;
        }
    }

    /// Stops waiting for the consumption of the messages passed up so far, and starts a new epoch
    /// so that their receipts are ignored. Used when the window is new or those messages will never
    /// be consumed.
    pub(super) fn renew(&mut self, epoch: u32) {
        (self.epoch, self.unconsumed, self.unconsumed_bytes) = (epoch, 0, 0);
        self.granted = 0;
    }

    /// Allows one more message to be acknowledged before it is consumed, up to one window in total.
    pub(super) fn grant_one(&mut self, capacity: &Capacity) {
        let most = self.unconsumed.min(i64::from(capacity.messages));
        self.granted = (self.granted + 1).min(most);
    }

    /// Returns how many more messages and bytes this member may send to itself. Such messages have
    /// no send window, so the capacity limits the unconsumed ones instead. `ahead` doubles the
    /// limit, for use while the application waits for an operation and cannot consume.
    pub(super) fn free(&self, capacity: &Capacity, ahead: bool) -> (u64, u64) {
        let windows = if ahead { 2 } else { 1 };
        let messages = windows * u64::from(capacity.messages);
        let bytes = match self.unconsumed {
            0 => u64::MAX,
            _ => (windows * capacity.bytes).saturating_sub(self.unconsumed_bytes),
        };
        (messages.saturating_sub(self.unconsumed()), bytes)
    }

    /// Returns the number of messages passed up but not consumed.
    pub(super) fn unconsumed(&self) -> u64 {
        self.unconsumed.unsigned_abs()
    }

    /// Returns the highest sequence number that may be acknowledged: `delivered` minus the number
    /// of unconsumed messages. With `ahead`, up to one window of those is acknowledged in advance.
    pub(super) fn ackable(&self, delivered: i64, ahead: Option<&Capacity>) -> i64 {
        let ahead = ahead.filter(|c| self.unconsumed_bytes <= c.bytes);
        let advance = ahead.map_or(0, |c| i64::from(c.messages));
        let missing = (self.unconsumed - advance - self.granted).max(0);
        let upto = delivered.wrapping_sub(missing);
        if upto.wrapping_sub(self.acked) > 0 { upto } else { self.acked }
    }

    /// Marks the acknowledgement for repetition, because the sender appears to have missed it.
    pub(super) fn repeat_ack(&mut self) {
        self.repeat = true;
    }

    /// Returns whether the last acknowledgement must be repeated.
    pub(super) fn must_repeat_ack(&self) -> bool {
        self.repeat
    }

    /// Returns whether enough messages or bytes were consumed to acknowledge `upto` immediately.
    pub(super) fn is_due(&self, upto: i64, capacity: &Capacity) -> bool {
        let progress = upto.wrapping_sub(self.acked);
        progress >= i64::from(capacity.threshold)
            || (progress > 0 && self.bytes >= capacity.bytes / 4)
    }

    /// Returns whether an acknowledgement is pending, either a new one or a repetition.
    pub(super) fn is_ack_pending(&self, upto: i64) -> bool {
        self.repeat || upto != self.acked
    }

    /// Records an acknowledgement up to `upto`. Returns whether it differs from the previous one.
    pub(super) fn record_ack(&mut self, upto: i64) -> bool {
        let progress = self.acked != upto;
        self.acked = upto;
        self.bytes = 0;
        self.repeat = false;
        progress
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.require(
            (0..=self.unconsumed).contains(&self.granted),
            "only unconsumed messages are acknowledged early",
        );
        if check.is_at_rest() {
            check.require(self.unconsumed == 0, "all messages are consumed");
        }
    }
}

/// Returns whether `m` is control traffic. The `CONTROL` hint is not transmitted, so a receiver
/// normally recognizes control traffic by the `NO_FC` flag. JGroups does not always set that flag
/// on GMS, MFC and UFC messages, so this function also checks for their headers.
pub(super) fn is_control(m: &Message) -> bool {
    m.hints.contains(Hints::CONTROL)
        || is_membership_message(m)
        || [ProtId::MFC, ProtId::UFC].into_iter().any(|id| m.headers.get(id).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::id;
    use crate::wire::{
        Body, {self},
    };

    const POOL: Option<Pool> = Some(Pool::Multicast);

    fn batch(n: usize) -> Batch {
        let mut b = Batch::new(id(1), true, false);
        for _ in 0..n {
            b.push(wire::Message::multicast(Body::bytes(alloc::vec![0; 10])).into());
        }
        b
    }

    /// Returns the receipt for consuming the message at index `at`.
    fn taken(b: &Batch, at: usize) -> Consumed {
        Consumed::one(b.src, b.messages()[at].receipt)
    }

    #[test]
    fn unconsumed_messages_are_not_acknowledged() {
        let mut ack_tracker = AckTracker::new(1, 0);
        let mut b = batch(5);
        ack_tracker.pass_up(&mut b, POOL);
        assert_eq!(ack_tracker.ackable(5, None), 0);
        ack_tracker.consumed(&taken(&b, 4));
        ack_tracker.consumed(&taken(&b, 0));
        assert_eq!(ack_tracker.ackable(5, None), 2, "only the count matters");
    }

    #[test]
    fn consumption_first_offsets_acks_sent_in_advance() {
        let mut ack_tracker = AckTracker::new(1, 0);
        let mut b = batch(5);
        ack_tracker.pass_up(&mut b, POOL);
        let window = Capacity::new(3, 50, 0, true);
        assert_eq!(ack_tracker.ackable(5, Some(&Capacity { bytes: 49, ..window })), 0);
        assert_eq!(ack_tracker.ackable(5, Some(&window)), 3);
        ack_tracker.record_ack(3);
        ack_tracker.consumed(&taken(&b, 0));
        assert_eq!(ack_tracker.ackable(5, None), 3, "the acknowledgement never decreases");
    }

    #[test]
    fn consumption_receipts_of_an_earlier_epoch_are_ignored() {
        let mut b = batch(2);
        AckTracker::new(1, 0).pass_up(&mut b, POOL);
        let mut ack_tracker = AckTracker::new(2, 0);
        let mut other = batch(2);
        ack_tracker.pass_up(&mut other, POOL);
        ack_tracker.consumed(&taken(&b, 0));
        assert_eq!(ack_tracker.unconsumed(), 2);
    }

    #[test]
    fn ack_is_due_by_count_or_by_bytes() {
        let mut ack_tracker = AckTracker::new(1, 0);
        let capacity = Capacity::new(40, 80, 0, true);
        assert!(!ack_tracker.is_due(9, &capacity));
        assert!(ack_tracker.is_due(10, &capacity));
        ack_tracker.pass_up(&mut batch(2), None);
        assert!(ack_tracker.is_due(2, &capacity));
    }

    #[test]
    fn exempt_bytes_make_an_acknowledgement_due() {
        let mut ack_tracker = AckTracker::new(1, 0);
        let mut b = batch(2);
        b.messages_mut().iter_mut().for_each(|m| m.flags |= Flags::NO_FC);
        ack_tracker.pass_up(&mut b, POOL);
        assert!(ack_tracker.is_due(ack_tracker.ackable(2, None), &Capacity::new(40, 80, 0, true)));
    }

    #[test]
    fn no_fc_messages_need_no_consumption() {
        let mut ack_tracker = AckTracker::new(1, 0);
        let mut b = Batch::new(id(1), true, false);
        b.push(wire::Message::multicast(Body::Empty).with_flags(Flags::NO_FC).into());
        ack_tracker.pass_up(&mut b, POOL);
        assert_eq!(ack_tracker.ackable(1, None), 1);
    }
}
