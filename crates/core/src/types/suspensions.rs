//! Suspensions of the stability protocol, during which no message becomes stable.

use crate::{Time, Uuid, VecMap};

/// A reason to suspend stability: a member may still need messages that their senders would
/// otherwise purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suspension {
    /// A view was announced, and not all members have acknowledged it.
    View,
    /// A merge has requested digests, and its view is not installed yet.
    Merge,
    /// The given member is fetching a state, and will continue from that state's digest.
    State(Uuid),
}

/// The active suspensions and their deadlines.
///
/// Each one ends independently. For example, a fully acknowledged view must not end the suspension
/// of a merge whose digests are still in flight.
#[derive(Debug, Default)]
pub(crate) struct Suspensions(VecMap<Suspension, Time>);

impl Suspensions {
    /// Begins a suspension, or moves its deadline. It expires at `until` unless it is ended
    /// earlier.
    pub(crate) fn begin(&mut self, reason: Suspension, until: Time) {
        self.0.insert(reason, until);
    }

    /// Ends a suspension. Returns whether it was the last active one.
    pub(crate) fn end(&mut self, reason: Suspension, now: Time) -> bool {
        self.0.remove(&reason).is_some() && !self.is_active(now)
    }

    /// Returns whether any suspension is active at `now`.
    pub(crate) fn is_active(&self, now: Time) -> bool {
        self.0.values().any(|until| now < *until)
    }

    /// Removes the expired suspensions. Returns whether that removed the last one.
    pub(crate) fn expire(&mut self, now: Time) -> bool {
        let before = self.0.len();
        self.0.retain(|_, until| now < *until);
        before > 0 && self.0.is_empty()
    }
}
