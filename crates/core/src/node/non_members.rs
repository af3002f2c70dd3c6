//! Bounds the descriptors and the memory that non-members use through incoming connections.
//!
//! A connection counts against the limits until its handshake names the address of a member of the
//! view. Each listener has its own budget. When it is exceeded, the source address that uses the
//! most makes room, so that the connections of one host cannot lock out a member on another.

use super::{Node, RawEvent, TransportIo};
use crate::stack::net::{ConnId, without_scope};
use crate::{Duration, Group, Rejection, Time, Uuid, VecMap, ViewId};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::net::{IpAddr, SocketAddr};

/// The maximum number of connections of non-members to the transport, a quarter of the usual
/// descriptor limit.
pub(super) const MAX_CONNECTIONS: usize = 256;
/// The maximum bytes that are buffered for them, in both directions.
pub(super) const MAX_BYTES: usize = 32 << 20;
/// The time in which a non-member must complete its first frame, and any other that it has begun.
pub(super) const FRAME_TIMEOUT: Duration = Duration::from_secs(10);

/// The resources that non-members may use through one listener.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub(super) connections: usize,
    bytes: usize,
}

impl Budget {
    const TRANSPORT: Self = Self { connections: MAX_CONNECTIONS, bytes: MAX_BYTES };
    /// Joiners and observers do not connect to the listener of a layer, and its frames are small.
    pub(super) const LAYER: Self = Self { connections: 32, bytes: 2 << 20 };
}

/// Selects the entry to evict from an exhausted budget, given the source address and the cost of each.
///
/// Returns the index of the first entry whose source has the highest total cost, or `None` if there
/// are no entries.
pub fn eviction_candidate(entries: impl IntoIterator<Item = (IpAddr, usize)>) -> Option<usize> {
    let mut sources = VecMap::new();
    for (index, (source, cost)) in entries.into_iter().enumerate() {
        let (total, _) = sources.entry(source).or_insert((0, Reverse(index)));
        *total += cost;
    }
    sources.into_values().max().map(|(_, Reverse(first))| first)
}

/// The state of a non-member's connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct NonMember {
    /// The remote (ephemeral) address.
    from: SocketAddr,
    progress: Progress,
}

#[derive(Clone, Copy, Debug)]
enum Progress {
    /// The first frame is due at this time.
    NoFrame(Time),
    /// A later frame has begun, and is due at this time.
    WithinFrame(Time),
    BetweenFrames,
}

impl NonMember {
    pub(super) fn new(from: SocketAddr, now: Time) -> Self {
        Self { from, progress: Progress::NoFrame(now + FRAME_TIMEOUT) }
    }

    /// Records a read, which may have completed a frame and may have ended within one.
    pub(super) fn on_read(&mut self, now: Time, completed_frame: bool, is_partial: bool) {
        if completed_frame || matches!(self.progress, Progress::BetweenFrames) {
            self.progress = match is_partial {
                true => Progress::WithinFrame(now + FRAME_TIMEOUT),
                false => Progress::BetweenFrames,
            };
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        match self.progress {
            Progress::NoFrame(at) | Progress::WithinFrame(at) => Some(at),
            Progress::BetweenFrames => None,
        }
    }
}

/// The resources of one connection.
#[derive(Debug)]
pub(super) struct Usage {
    pub(super) conn: ConnId,
    pub(super) bytes: usize,
    pub(super) state: NonMember,
}

/// The transport addresses of the members of the view. They are cached, because a single connection
/// of a non-member needs them in every turn.
#[derive(Debug, Default)]
pub(super) struct MemberAddresses {
    view: Option<ViewId>,
    known: BTreeSet<SocketAddr>,
    /// The members whose address is not in `known` yet.
    unknown: Vec<Uuid>,
}

impl MemberAddresses {
    fn of(&mut self, group: &Group) -> &BTreeSet<SocketAddr> {
        let view = group.view.as_ref().map(|view| view.id);
        if view != self.view {
            *self = Self { view, known: BTreeSet::new(), unknown: group.members().to_vec() };
        }
        self.unknown.retain(|member| {
            let address = group.addresses.physical(*member);
            self.known.extend(address.map(without_scope));
            address.is_none()
        });
        &self.known
    }

    pub(super) fn contains(&mut self, group: &Group, at: SocketAddr) -> bool {
        self.of(group).contains(&without_scope(at))
    }
}

impl Node {
    /// Aborts the connections of non-members that exceed the budget. With `check_deadlines`, also
    /// those whose frame is overdue.
    pub(super) fn limit_non_members(&mut self, now: Time, check_deadlines: bool) {
        for (budget, usage) in self.non_member_usage() {
            self.enforce_budget(now, budget, usage, check_deadlines);
        }
    }

    #[cold]
    fn enforce_budget(
        &mut self,
        now: Time,
        budget: Budget,
        mut usage: Vec<Usage>,
        check_deadlines: bool,
    ) {
        let is_overdue =
            |u: &mut Usage| check_deadlines && u.state.deadline().is_some_and(|at| at <= now);
        for overdue in usage.extract_if(.., is_overdue).collect::<Vec<_>>() {
            self.evict(
                now,
                &overdue,
                &format!("it did not complete a frame within {FRAME_TIMEOUT:?}"),
            );
        }
        while usage.len() > budget.connections {
            // Connections that have never sent a frame go first, and then the oldest.
            usage.sort_by_key(|u| (!matches!(u.state.progress, Progress::NoFrame(_)), u.conn));
            let costs = usage.iter().map(|u| (u.state.from.ip(), 1));
            let Some(index) = eviction_candidate(costs) else { break };
            let why = format!("non-members have more than {} connections", budget.connections);
            self.evict(now, &usage.remove(index), &why);
        }
        while usage.iter().map(|u| u.bytes).sum::<usize>() > budget.bytes {
            usage.sort_by_key(|u| Reverse(u.bytes));
            let costs = usage.iter().map(|u| (u.state.from.ip(), u.bytes));
            let Some(index) = eviction_candidate(costs) else { break };
            let why = format!("non-members have more than {} bytes buffered", budget.bytes);
            self.evict(now, &usage.remove(index), &why);
        }
    }

    /// Returns the budget of each listener, with the connections that count against it.
    fn non_member_usage(&mut self) -> Vec<(Budget, Vec<Usage>)> {
        let mesh = match &mut self.io {
            TransportIo::Mesh(mesh) => Some(&mut mesh.links).filter(|l| l.has_non_members()),
            TransportIo::Datagrams(_) => None,
        };
        if mesh.is_none() && !self.streams.iter().any(|s| s.links.has_non_members()) {
            return Vec::new();
        }
        let members = self.members.of(self.stack.group());
        let mut usage = Vec::new();
        if let Some(links) = mesh {
            usage.push((Budget::TRANSPORT, links.non_member_usage(|at| members.contains(&at))));
        }
        for streams in &mut self.streams {
            let listener = streams.listener;
            let connections = streams.links.non_member_usage(|at| {
                let on_host = SocketAddr::new(at.ip(), 0)..=SocketAddr::new(at.ip(), u16::MAX);
                members.range(on_host).any(|transport| {
                    listener.is_none_or(|l| l.ports(transport.port()).any(|port| port == at.port()))
                })
            });
            usage.push((Budget::LAYER, connections));
        }
        usage
    }

    #[cold]
    fn evict(&mut self, now: Time, usage: &Usage, why: &str) {
        self.out.abort(usage.conn);
        self.receive(now, RawEvent::Closed { conn: usage.conn, reset: true });
        self.reject(now, Rejection::NonMemberLimit, usage.state.from, why.into());
    }
}
