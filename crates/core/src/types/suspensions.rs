//! Why nothing may become stable just now, and until when.

use crate::{Time, Uuid};
use alloc::collections::BTreeMap;

/// What a member must still be able to ask for before its sender may drop it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suspension {
    /// A view has been announced, and not everybody has acknowledged it.
    View,
    /// A merge has asked for digests, and its view is not installed yet.
    Merge,
    /// This member gets a state, and will go on from its digest.
    State(Uuid),
}

/// The suspensions that last. Each is ended on its own: a view that everybody has acknowledged says
/// nothing about a merge whose digests are on their way.
#[derive(Debug, Default)]
pub(crate) struct Suspensions(BTreeMap<Suspension, Time>);

impl Suspensions {
    /// Begins one, or moves its end; nobody has to end it.
    pub(crate) fn begin(&mut self, why: Suspension, until: Time) {
        self.0.insert(why, until);
    }

    /// Whether it was the last one.
    pub(crate) fn end(&mut self, why: Suspension, now: Time) -> bool {
        self.0.remove(&why).is_some() && !self.hold(now)
    }

    /// Whether there is one now.
    pub(crate) fn hold(&self, now: Time) -> bool {
        self.0.values().any(|until| now < *until)
    }

    /// Forgets those whose time is over; whether that ended the last one.
    pub(crate) fn expire(&mut self, now: Time) -> bool {
        let before = self.0.len();
        self.0.retain(|_, until| now < *until);
        before > 0 && self.0.is_empty()
    }
}
