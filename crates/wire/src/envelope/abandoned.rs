//! What a member that leaves before all its messages have arrived tells the others.

use crate::Uuid;
use crate::session::{RouteHash, SessionId};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The hash that stands for every route.
pub const ALL_ROUTES: RouteHash = 0;
/// The hash that stands for every prefix.
pub const ALL_PREFIXES: RouteHash = 3;

/// The routes on which a leaving member has given up messages. A list that has a topic also has the
/// prefixes of that topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Abandoned {
    /// The member that leaves.
    pub member: Uuid,
    /// The routes with messages that it has sent to no member.
    pub unsent: Vec<RouteHash>,
    /// The seqno of its last multicast.
    pub last_multicast: i64,
    /// The routes of its multicasts. They concern only the members that lack `last_multicast`.
    pub multicast_routes: Vec<RouteHash>,
    /// The seqno that total order has given its last multicast, or 0 if all have come back from the sequencer.
    pub last_ordered: i64,
    /// The routes of the multicasts that have not come back. They concern only the members that lack
    /// `last_ordered`.
    pub ordered_routes: Vec<RouteHash>,
    /// The members that have not confirmed all messages of direct topics.
    pub receivers: Vec<UnconfirmedRoutes>,
}

/// The direct topics with messages that one member has not confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnconfirmedRoutes {
    /// The receiver.
    pub member: Uuid,
    /// Its session with the member that leaves.
    pub session: SessionId,
    /// Each route, with the number of frames after which it is complete. That is `u64::MAX` if some were
    /// never sent.
    pub routes: Vec<(RouteHash, u64)>,
}

impl Abandoned {
    /// Returns the number of listed routes and receivers. Each takes at most 20 bytes, or 36 for a receiver.
    #[must_use]
    pub fn entries(&self) -> usize {
        let unconfirmed: usize = self.receivers.iter().map(|to| 1 + to.routes.len()).sum();
        self.unsent.len() + self.multicast_routes.len() + self.ordered_routes.len() + unconfirmed
    }
}
