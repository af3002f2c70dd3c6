//! A single connection: its two ends, and the data in flight in each direction.
//!
//! Methods perform no I/O: they push `Effect`s to the `Context`, which schedule a later event or
//! notify a process.

use super::{ConnectionEvent, Context, Effect, Incarnation, Kernel};
use crate::marks::SimMark;
use crate::network::{Host, Network};
use bytes::Bytes;
use rgroups_core::Time;
use rgroups_core::node::{Port, RawEvent, WriteQueue};
use rgroups_core::stack::net::ConnId;
use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The end that connected.
    Opener,
    /// The end that accepted.
    Acceptor,
}

impl End {
    pub(super) fn other(self) -> End {
        match self {
            End::Opener => End::Acceptor,
            End::Acceptor => End::Opener,
        }
    }
}

/// A unit of transmission. Segments arrive in order.
#[derive(Clone, Debug)]
pub enum Segment {
    /// Stream data.
    Data(Bytes),
    /// The orderly end of the stream.
    Fin,
    /// A connection reset.
    Reset,
}

/// How an end is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Closing {
    /// Sends the queued data, then a FIN.
    Orderly,
    /// Discards the queued data and sends a reset.
    Abort,
    /// Discards the queued data and sends a FIN.
    DiscardThenFin,
    /// Discards the queued data and sends nothing.
    Silent,
}

/// The state and owning process of one end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndState {
    /// Not accepted yet.
    Unaccepted,
    /// The connection attempt is in progress.
    Opening(Incarnation, ConnId),
    /// Closed during the connection attempt. Queued data is sent once the connection is
    /// established.
    ClosedWhileConnecting,
    /// Connected.
    Open(Incarnation, ConnId),
    /// Closed by its process, or the process has exited.
    Released,
}

/// One end and its outgoing direction.
#[derive(Debug)]
pub(super) struct Side {
    host: Option<Host>,
    state: EndState,
    /// Data written by the process but not yet accepted by the kernel.
    pub(super) queued: WriteQueue,
    /// The segments that may still wait for a link: when each will have crossed it, and its length.
    unsent: VecDeque<(Time, usize)>,
    /// The time of the last [`ConnectionEvent::Writable`] that was scheduled.
    writable_at: Time,
    /// No data leaves `queued` before this time.
    pub(super) handshake_until: Time,
    /// Whether a FIN follows the queued data.
    fin_pending: bool,
    /// Whether a FIN or reset has been sent. No segment follows it.
    ended: bool,
    /// Bytes in the kernel, in flight, or unread at the other end.
    in_window: usize,
    /// Arrival time of the previous segment. Later segments must not arrive earlier.
    last_arrival: Time,
    /// Segments that cannot reach the other end yet.
    held: VecDeque<Segment>,
    /// Whether held segments were discarded, so that the other end can read no later data.
    pub(super) has_gap: bool,
    /// The time at which the oldest segment in `held` was held back.
    stalled_since: Option<Time>,
}

impl Side {
    fn new(host: Option<Host>, state: EndState) -> Self {
        Self {
            host,
            state,
            queued: WriteQueue::default(),
            unsent: VecDeque::new(),
            writable_at: Time::ZERO,
            handshake_until: Time::ZERO,
            fin_pending: false,
            ended: false,
            in_window: 0,
            last_arrival: Time::ZERO,
            held: VecDeque::new(),
            has_gap: false,
            stalled_since: None,
        }
    }

    /// Returns when fewer than `limit` bytes will be unsent, or `None` if that is so at `now`.
    fn unwritable_until(&mut self, limit: usize, now: Time) -> Option<Time> {
        self.unsent.retain(|(sent, _)| *sent > now);
        let mut bytes = 0;
        for (sent, length) in self.unsent.iter().rev() {
            bytes += length;
            if bytes >= limit {
                return Some(*sent);
            }
        }
        None
    }

    /// Returns whether this end is still connecting.
    fn is_opening(&self) -> bool {
        matches!(self.state, EndState::Opening(..) | EndState::ClosedWhileConnecting)
    }

    /// Returns whether no process holds this end.
    fn has_no_owner(&self) -> bool {
        matches!(self.state, EndState::Released | EndState::Unaccepted)
    }
}

/// A connection.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) port: Port,
    pub(super) to: SocketAddr,
    /// Whether a firewall drops all packets of this connection.
    pub(super) black_holed: bool,
    opener: Side,
    acceptor: Side,
}

impl Stream {
    pub(super) fn opening(
        (host, incarnation): (Host, Incarnation),
        conn: ConnId,
        port: Port,
        to: SocketAddr,
        target: Option<Host>,
    ) -> Self {
        Self {
            port,
            to,
            black_holed: false,
            opener: Side::new(Some(host), EndState::Opening(incarnation, conn)),
            acceptor: Side::new(target, EndState::Unaccepted),
        }
    }

    pub(super) fn side(&mut self, end: End) -> &mut Side {
        match end {
            End::Opener => &mut self.opener,
            End::Acceptor => &mut self.acceptor,
        }
    }

    fn at(&self, end: End) -> &Side {
        match end {
            End::Opener => &self.opener,
            End::Acceptor => &self.acceptor,
        }
    }

    pub(super) fn host(&self, end: End) -> Option<Host> {
        self.at(end).host
    }

    /// Returns the host of an end that is known to have one.
    pub(super) fn host_of(&self, end: End) -> Host {
        // Only an acceptor at an unassigned address has no host, and it never writes.
        self.at(end).host.unwrap_or(Host(usize::MAX))
    }

    /// Accepts the connection in the listener's kernel. Returns the opener's ephemeral address.
    pub(super) fn accept(
        &mut self,
        incarnation: Incarnation,
        conn: ConnId,
        reply_at: Time,
    ) -> SocketAddr {
        self.acceptor.state = EndState::Open(incarnation, conn);
        self.acceptor.last_arrival = reply_at;
        let Host(host) = self.host_of(End::Opener);
        crate::addresses::ephemeral(Host(host), conn)
    }

    /// Completes the connection attempt. Returns the process to notify.
    pub(super) fn establish(&mut self) -> Option<(Incarnation, ConnId)> {
        match self.opener.state {
            EndState::Opening(incarnation, conn) => {
                self.opener.state = EndState::Open(incarnation, conn);
                Some((incarnation, conn))
            }
            EndState::ClosedWhileConnecting => {
                self.opener.state = EndState::Released;
                None
            }
            EndState::Unaccepted | EndState::Open(..) | EndState::Released => None,
        }
    }

    /// Fails the connection attempt. An acceptor that was already notified sees a reset on its
    /// first write.
    pub(super) fn fail(&mut self) -> Option<(Incarnation, ConnId)> {
        match std::mem::replace(&mut self.opener.state, EndState::Released) {
            EndState::Opening(incarnation, conn) => Some((incarnation, conn)),
            EndState::ClosedWhileConnecting | EndState::Unaccepted | EndState::Released => None,
            open @ EndState::Open(..) => {
                self.opener.state = open;
                None
            }
        }
    }

    /// Returns the process that holds `end`, if that end is open.
    pub(super) fn open_at(&self, end: End) -> Option<(Incarnation, ConnId)> {
        match self.at(end).state {
            EndState::Open(incarnation, conn) => Some((incarnation, conn)),
            EndState::Unaccepted
            | EndState::Opening(..)
            | EndState::ClosedWhileConnecting
            | EndState::Released => None,
        }
    }

    /// Returns whether `end` was torn down while the network held back its segments.
    pub(super) fn is_aborted_with_loss(&self, end: End) -> bool {
        self.at(end).has_gap
    }

    /// Returns whether segments from `from` currently cannot reach the other end.
    pub(super) fn is_blocked(
        &self,
        from: End,
        powered_off: &BTreeSet<Host>,
        net: &Network,
    ) -> bool {
        let (Some(a), Some(b)) = (self.at(from).host, self.at(from.other()).host) else {
            return true;
        };
        self.black_holed || powered_off.contains(&b) || !net.reaches(a, b) || !net.reaches(b, a)
    }

    /// Returns whether `end` has been closed, aborted or lost with its host.
    pub(super) fn is_released(&self, end: End) -> bool {
        matches!(self.at(end).state, EndState::Released)
    }

    pub(super) fn has_held(&self, from: End) -> bool {
        !self.at(from).held.is_empty()
    }

    pub(super) fn stalled_since(&self, from: End) -> Option<Time> {
        self.at(from).stalled_since
    }

    /// Holds a segment that cannot be delivered. Returns the time at which the stall began.
    pub(super) fn hold(&mut self, from: End, segment: Segment, now: Time) -> Time {
        let side = self.side(from);
        side.held.push_back(segment);
        *side.stalled_since.get_or_insert(now)
    }

    /// Ends a stall and returns the held segments.
    pub(super) fn release(&mut self, from: End) -> VecDeque<Segment> {
        let side = self.side(from);
        side.stalled_since = None;
        std::mem::take(&mut side.held)
    }

    /// Frees `bytes` of the window of `from`, after the other end has read them.
    pub(super) fn acknowledge(&mut self, from: End, bytes: usize) {
        let side = self.side(from);
        side.in_window = side.in_window.saturating_sub(bytes);
    }

    /// Moves queued data into the kernel, as far as the window and the limit on unsent bytes allow.
    pub(super) fn flush_queued(
        &mut self,
        id: u64,
        from: End,
        kernel: &Kernel,
        cx: &mut Context<'_>,
    ) {
        let side = self.at(from);
        if side.ended || side.is_opening() || cx.now < side.handshake_until {
            return;
        }
        let mut moved = 0;
        loop {
            let side = self.side(from);
            let Some(mut piece) = side.queued.chunks().next().cloned() else { break };
            // A driver lifts the limit when it closes the connection.
            if !side.fin_pending
                && let Some(at) = side.unwritable_until(kernel.unsent_limit, cx.now)
            {
                if side.writable_at != at {
                    side.writable_at = at;
                    cx.out
                        .push(Effect::Schedule(at, ConnectionEvent::Writable { stream: id, from }));
                }
                break;
            }
            let length = piece.len();
            let capacity = kernel.window.saturating_sub(self.at(from).in_window);
            if capacity == 0 || capacity < length.min(kernel.min_partial_write) {
                break;
            }
            let most = length.min(capacity);
            let take = if kernel.chunking && most > 1 && cx.rng.chance(0.3) {
                cx.rng.between(1, most as u64) as usize
            } else {
                most
            };
            let side = self.side(from);
            piece.truncate(take);
            side.queued.advance(take);
            side.in_window += take;
            moved += take;
            self.transmit(id, from, Segment::Data(piece), cx);
        }
        if moved > 0
            && let Some((incarnation, conn)) = self.open_at(from)
        {
            cx.out.push(Effect::Notify(incarnation, RawEvent::Written { conn, bytes: moved }));
        }
        if self.at(from).fin_pending && self.at(from).queued.is_empty() {
            self.side(from).ended = true;
            self.transmit(id, from, Segment::Fin, cx);
        }
    }

    fn transmit(&mut self, id: u64, from: End, segment: Segment, cx: &mut Context<'_>) {
        let (Some(a), Some(b)) = (self.at(from).host, self.at(from.other()).host) else { return };
        let length = match &segment {
            Segment::Data(bytes) => bytes.len(),
            Segment::Fin | Segment::Reset => 0,
        };
        let sent = cx.net.segment_end(a, b, length, cx.now);
        if sent > cx.now {
            self.side(from).unsent.push_back((sent, length));
        }
        let at = (sent + cx.segment_latency(a, b)).max(self.at(from).last_arrival);
        self.side(from).last_arrival = at;
        cx.out.push(Effect::Schedule(at, ConnectionEvent::Arrive { stream: id, from, segment }));
    }

    /// Sends a reset from `from` to the other end.
    pub(super) fn send_reset(&mut self, id: u64, from: End, cx: &mut Context<'_>) {
        if !self.at(from).ended {
            self.side(from).ended = true;
            self.transmit(id, from, Segment::Reset, cx);
        }
    }

    /// Closes `end` on behalf of its process or kernel. Returns the process that held it.
    pub(super) fn close(
        &mut self,
        id: u64,
        end: End,
        how: Closing,
        kernel: &Kernel,
        cx: &mut Context<'_>,
    ) -> Option<(Incarnation, ConnId)> {
        let held_by = match self.at(end).state {
            EndState::Open(incarnation, conn) => (incarnation, conn),
            EndState::Opening(incarnation, conn) if how == Closing::Orderly => {
                self.side(end).state = EndState::ClosedWhileConnecting;
                self.side(end).fin_pending = true;
                return Some((incarnation, conn));
            }
            EndState::Opening(incarnation, conn) => {
                self.side(end).state = EndState::Released;
                self.side(end).queued.clear();
                if self.open_at(end.other()).is_some() {
                    self.send_reset(id, end, cx);
                }
                return Some((incarnation, conn));
            }
            EndState::Unaccepted | EndState::ClosedWhileConnecting | EndState::Released => {
                return None;
            }
        };
        self.side(end).state = EndState::Released;
        match how {
            Closing::Orderly => {
                self.side(end).fin_pending = true;
                self.flush_queued(id, end, kernel, cx);
            }
            Closing::DiscardThenFin => {
                self.side(end).queued.clear();
                self.side(end).fin_pending = true;
                self.flush_queued(id, end, kernel, cx);
            }
            Closing::Abort => {
                self.side(end).queued.clear();
                self.send_reset(id, end, cx);
            }
            Closing::Silent => self.side(end).queued.clear(),
        }
        Some(held_by)
    }

    /// Tears down `end`. Returns the process to notify.
    pub(super) fn tear_down(&mut self, end: End) -> Option<(Incarnation, ConnId)> {
        let to_notify = match self.at(end).state {
            EndState::Open(incarnation, conn) => Some((incarnation, conn)),
            EndState::Unaccepted
            | EndState::Opening(..)
            | EndState::ClosedWhileConnecting
            | EndState::Released => None,
        };
        let side = self.side(end);
        side.state = EndState::Released;
        side.queued.clear();
        SimMark::ClosedConnectionForgotten.reach_if(side.ended && !side.held.is_empty());
        side.has_gap |= !side.held.is_empty();
        side.held.clear();
        side.stalled_since = None;
        side.fin_pending = false;
        // The kernel has forgotten the connection, so it resets it even if it has sent a FIN.
        side.ended = false;
        to_notify
    }

    /// Returns whether no process holds either end, so that the connection can no longer be
    /// observed.
    pub(super) fn is_closed(&self) -> bool {
        self.opener.has_no_owner() && self.acceptor.has_no_owner()
    }
}
