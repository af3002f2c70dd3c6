//! Bounds the descriptors and the memory that non-members use through incoming connections.
//!
//! A connection counts against the limits until its handshake names the address of a member of the
//! view. All listeners share one budget. When it is exceeded, old connections make room for new
//! ones, so that idle connections cannot lock out a joining member.

use super::{Node, RawEvent, TransportIo};
use crate::stack::net::{ConnId, without_scope};
use crate::{Duration, Group, Rejection, Time, Uuid, ViewId};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;
use core::net::SocketAddr;

/// The maximum number of connections of non-members, a quarter of the usual descriptor limit.
pub(super) const MAX_CONNECTIONS: usize = 256;
/// The maximum bytes that are buffered for them, in both directions.
pub(super) const MAX_BYTES: usize = 32 << 20;
/// The time in which a non-member must complete its first frame, and any other that it has begun.
pub(super) const FRAME_TIMEOUT: Duration = Duration::from_secs(10);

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
        let mut usage = self.non_member_usage();
        if usage.is_empty() {
            return;
        }
        let is_overdue =
            |u: &mut Usage| check_deadlines && u.state.deadline().is_some_and(|at| at <= now);
        for overdue in usage.extract_if(.., is_overdue).collect::<Vec<_>>() {
            self.evict(
                now,
                &overdue,
                &format!("it did not complete a frame within {FRAME_TIMEOUT:?}"),
            );
        }
        if usage.len() > MAX_CONNECTIONS {
            // Connections that have never sent a frame go first, and then the oldest.
            usage.sort_by_key(|u| (!matches!(u.state.progress, Progress::NoFrame(_)), u.conn));
            for oldest in usage.drain(..usage.len() - MAX_CONNECTIONS) {
                self.evict(
                    now,
                    &oldest,
                    &format!("non-members have more than {MAX_CONNECTIONS} connections"),
                );
            }
        }
        let mut total: usize = usage.iter().map(|u| u.bytes).sum();
        usage.sort_by_key(|u| u.bytes);
        while total > MAX_BYTES
            && let Some(largest) = usage.pop()
        {
            total -= largest.bytes;
            self.evict(
                now,
                &largest,
                &format!("non-members have more than {MAX_BYTES} bytes buffered"),
            );
        }
    }

    fn non_member_usage(&mut self) -> Vec<Usage> {
        let mesh = match &mut self.io {
            TransportIo::Mesh(mesh) => Some(&mut mesh.links).filter(|l| l.has_non_members()),
            TransportIo::Datagrams(_) => None,
        };
        if mesh.is_none() && !self.streams.iter().any(|s| s.links.has_non_members()) {
            return Vec::new();
        }
        let members = self.members.of(self.stack.group());
        let mut usage =
            mesh.map_or_else(Vec::new, |l| l.non_member_usage(|at| members.contains(&at)));
        for streams in &mut self.streams {
            let listener = streams.listener;
            usage.extend(streams.links.non_member_usage(|at| {
                let on_host = SocketAddr::new(at.ip(), 0)..=SocketAddr::new(at.ip(), u16::MAX);
                members.range(on_host).any(|transport| {
                    listener.is_none_or(|l| l.ports(transport.port()).any(|port| port == at.port()))
                })
            }));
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
