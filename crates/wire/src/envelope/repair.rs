//! The reports and decisions of tail repair; see `docs/internals/view-synchrony.md`.

use super::ranges::{Ranges, is_after};
use crate::Uuid;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A member's report on the messages it holds from excluded members.
///
/// An empty report is no contribution to the decision. It says that the member is still receiving the
/// messages that precede the view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// One summary per sender.
    pub windows: Vec<WindowSummary>,
    /// The reporting member's own state. Present in a synchronous change, and for a joiner without a view.
    pub own: Option<SenderState>,
}

/// A member's own state in a synchronous view change, in which the survivors also agree on each
/// other's messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SenderState {
    /// The last sequence number that the member used.
    pub sent: i64,
    /// The survivors known to the member, including itself, as zero-based ranks in the pending
    /// view. A decider that skipped a view may not know all of them.
    pub survivor_ranks: Ranges,
}

/// A summary of one receive window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowSummary {
    /// The sender of the messages in the window.
    pub of: Uuid,
    /// The highest purged sequence number.
    pub low: i64,
    /// The sequence number up to which all messages are delivered.
    pub delivered: i64,
    /// The highest sequence number received.
    pub received: i64,
    /// The missing sequence numbers between `delivered` and `received`.
    pub missing: Ranges,
    /// The sequence numbers beyond `delivered` that were delivered out of order.
    pub ahead: Ranges,
    /// The decision on this sender from an earlier view.
    pub delivery_set: Option<DeliverySet>,
}

/// The messages of one sender that all survivors deliver: those up to `upto`, plus the later
/// out-of-band messages that a member has already delivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliverySet {
    /// The seqno up to which all messages are delivered.
    pub upto: i64,
    /// The later seqnos that are delivered too.
    pub ahead: Ranges,
    /// Whether all survivors reported and all reported messages could be fetched.
    pub certain: bool,
}

/// A decision, with one delivery set per sender.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// Each sender with its delivery set.
    pub delivery_sets: Vec<(Uuid, DeliverySet)>,
}

impl WindowSummary {
    /// Returns the sequence number up to which this member can supply the messages after `n`.
    ///
    /// Returns `None` if the member lacks message `n + 1`. That includes a member whose window
    /// starts beyond `n` because it joined later. Purging stable messages also moves the start of a
    /// window, but never beyond `n`, because all members have delivered the purged messages.
    pub fn can_supply_up_to(&self, n: i64) -> Option<i64> {
        let next = n.wrapping_add(1);
        let delivered = is_after(self.delivered, n) && !is_after(self.low, n);
        match delivered {
            true => Some(self.delivered),
            false => self.holds(next).then_some(next),
        }
    }

    /// Returns whether this member delivered a message that `delivery_set` does not contain.
    pub fn exceeds(&self, delivery_set: &DeliverySet) -> bool {
        let delivered =
            is_after(self.delivered, self.low) && is_after(self.delivered, delivery_set.upto);
        delivered || self.ahead.iter().any(|n| !delivery_set.contains(n))
    }

    /// Returns whether the member can retransmit message `n`.
    pub fn holds(&self, n: i64) -> bool {
        is_after(n, self.low) && !is_after(n, self.received) && !self.missing.contains(n)
    }
}

impl Report {
    /// Returns the entry for sender `of`.
    pub fn of(&self, of: Uuid) -> Option<&WindowSummary> {
        self.windows.iter().find(|w| w.of == of)
    }
}

impl DeliverySet {
    /// Returns whether the delivery set includes message `n`.
    pub fn contains(&self, n: i64) -> bool {
        !is_after(n, self.upto) || self.ahead.contains(n)
    }
}
