//! What the applications of one run did and observed.

use rgroups::{Address, SyncOutcome};
use std::collections::BTreeMap;
use std::time::Duration;

/// A virtual time, and a sequence number that orders the events of one instant.
pub(super) type Time = (Duration, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Raw,
    Topic(&'static str),
}

/// The topic on which no reader fails.
pub(super) const HEALTHY: Route = Route::Topic("healthy");
pub(super) const ROUTES: [Route; 4] =
    [Route::Raw, Route::Topic("orders"), Route::Topic("jobs"), HEALTHY];

#[derive(Debug)]
pub(super) struct Message {
    pub(super) sender: Address,
    pub(super) route: Route,
    /// Whether it is flagged to bypass the total order.
    pub(super) is_unordered: bool,
    /// Whether it is flagged `OOB`.
    pub(super) is_oob: bool,
    /// Whether its sender waits for acknowledgements.
    pub(super) is_synchronous: bool,
    pub(super) start: Time,
    /// When it was certainly sent. Unknown if its wait was cancelled.
    pub(super) accepted: Option<Time>,
    /// When each member has finished with it, and whether it has succeeded.
    pub(super) handled: BTreeMap<Address, (Time, bool)>,
}

/// A `Topic` or `Channel` handle.
#[derive(Clone, Copy, Debug)]
pub(super) struct Handle {
    pub(super) created: Time,
    /// The index of the handle of which it is a clone.
    pub(super) original: Option<usize>,
}

/// A confirmation that has returned.
#[derive(Debug)]
pub(super) struct Confirmation {
    pub(super) caller: Address,
    pub(super) handle: usize,
    /// The route and the index of its message. `None` for a flush.
    pub(super) message: Option<(Route, usize)>,
    pub(super) start: Time,
    pub(super) end: Time,
    pub(super) outcome: SyncOutcome,
}

impl Confirmation {
    pub(super) fn route(&self) -> Option<Route> {
        self.message.map(|(route, _)| route)
    }
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) has_total_order: bool,
    pub(super) sequence: u64,
    pub(super) steps: Vec<String>,
    /// When the first outage or crash began.
    pub(super) first_fault: Option<Time>,
    pub(super) members: Vec<Address>,
    /// When a member has installed a view, and that view's members.
    pub(super) views: Vec<(Address, Time, Vec<Address>)>,
    pub(super) messages: Vec<Message>,
    pub(super) handles: Vec<Handle>,
    pub(super) confirmations: Vec<Confirmation>,
    pub(super) cancelled_waits: u64,
}
