//! Where a direct message goes, and how it is treated on the way.

use super::{IN_ORDER, hash_of};
use crate::types::capabilities::serves_in_order;
use crate::types::message::{CallRole, DirectCall};
use crate::wire::route::{RouteFrame, RouteKind, prefixes};
use crate::wire::session::RouteHash;
use crate::{Time, Uuid};
use smallvec::SmallVec;

/// The route of the messages whose frame a higher layer has made unreadable. Every member wants it.
pub(super) const OPAQUE: RouteHash = 1;

/// The messages of one route to one member, or else to its subscribers. They keep their order.
pub(super) type Stream = (RouteHash, Option<Uuid>);

/// The kind of a direct message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Class {
    #[default]
    Topic,
    Call(CallRole),
}

impl Class {
    pub(super) fn needs_credit(self) -> bool {
        !matches!(self, Self::Call(CallRole::Cancellation | CallRole::Reply { .. }))
    }

    /// Returns whether a leave waits for its arrival. The caller of an awaited request learns its fate.
    pub(super) fn delays_leave(self) -> bool {
        !matches!(self, Self::Call(CallRole::Request | CallRole::Cancellation))
    }

    pub(super) fn is_reply(self) -> bool {
        matches!(self, Self::Call(CallRole::Reply { .. }))
    }

    /// Returns when a reply expires.
    pub(super) fn deadline(self) -> Option<Time> {
        match self {
            Self::Call(CallRole::Reply { expires, .. }) => expires,
            _ => None,
        }
    }

    pub(super) fn has_expired(self, now: Time) -> bool {
        self.deadline().is_some_and(|at| at <= now)
    }

    /// Returns the class of a chunk with messages of both classes, or `None` if they cannot share one.
    pub(super) fn merge(self, other: Self) -> Option<Self> {
        match (self, other) {
            (
                Self::Call(CallRole::Reply { expires: Some(first), .. }),
                Self::Call(CallRole::Reply { expires: Some(second), .. }),
            ) => Some(Self::Call(CallRole::Reply { expires: Some(first.max(second)), id: None })),
            (
                Self::Call(CallRole::Reply { expires: None, .. }),
                Self::Call(CallRole::Reply { expires: None, .. }),
            ) => Some(Self::Call(CallRole::Reply { expires: None, id: None })),
            _ => (self == other).then_some(self),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) route: RouteHash,
    pub(super) dest: Option<Uuid>,
    pub(super) class: Class,
    /// Whether the sender's own readers get the messages of a topic.
    pub(super) echo: bool,
    /// The hashes of the prefixes of a topic, longest first.
    pub(super) prefixes: SmallVec<RouteHash, 2>,
}

impl Target {
    /// Returns the target of a message whose payload should be a route frame.
    pub(super) fn of_payload(payload: &[u8], dest: Option<Uuid>) -> Self {
        match RouteFrame::read(payload) {
            Some(frame) => Self { echo: frame.echo, ..Self::of_route(frame.route, dest) },
            None => Self::of_hash(OPAQUE, dest),
        }
    }

    /// Returns the target of a framed message on the route with this key.
    pub(super) fn of_route(key: &[u8], dest: Option<Uuid>) -> Self {
        let mut target = Self::of_hash(hash_of(key), dest);
        if RouteKind::of(key) == Some(RouteKind::Topic) {
            target.prefixes.extend(prefixes(key).map(|prefix| hash_of(&prefix.key())));
        }
        target
    }

    fn of_hash(route: RouteHash, dest: Option<Uuid>) -> Self {
        match dest {
            Some(member) => Self::of_call(
                DirectCall { method: route, role: CallRole::OneWay, deadline: None },
                member,
            ),
            None => Self { route, echo: true, ..Self::default() },
        }
    }

    pub(super) fn of_call(DirectCall { method, role, .. }: DirectCall, to: Uuid) -> Self {
        let route = match role {
            CallRole::Reply { .. } => reply_route(method),
            _ if serves_in_order(to) => IN_ORDER,
            _ => method,
        };
        Self {
            route,
            dest: Some(to),
            class: Class::Call(role),
            echo: true,
            prefixes: SmallVec::new(),
        }
    }

    pub(super) fn stream(&self) -> Stream {
        (self.route, self.dest)
    }

    pub(super) fn is_opaque(&self) -> bool {
        self.route == OPAQUE
    }
}

/// Returns the route of the replies of `method`. The function is its own inverse.
pub(super) fn reply_route(method: RouteHash) -> RouteHash {
    !method
}
