//! The TCP connections of a layer that only needs to know when a connection ends, such as FD_SOCK.
//!
//! These bare connections carry only one byte, which announces a graceful close.

use super::out::Out;
use super::{Closing, Port, RawEvent, RawOp, eviction_candidate};
use crate::VecMap;
use crate::stack::net::{ConnId, StreamEvent, StreamOp};
use crate::wire::ProtId;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::IpAddr;

/// The byte that announces a graceful close.
const GRACEFUL_CLOSE: u8 = 9;

/// The maximum number of incoming connections. Nothing identifies their peers, so all count as
/// those of non-members. Beyond it, the source address with the most connections loses its newest.
const MAX_ACCEPTED: usize = 64;

/// The bare connections of one listener.
#[derive(Debug)]
pub(super) struct BareStreams {
    /// The protocol id of the layer.
    pub(super) owner: ProtId,
    conns: VecMap<ConnId, State>,
    /// The id of the next outgoing connection, or `None` after the shutdown.
    next_conn: Option<u64>,
}

/// The state of a connection. An outgoing one has a handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Connecting(ConnId),
    Connected(ConnId),
    /// An incoming connection from this address.
    Accepted(IpAddr),
}

impl BareStreams {
    /// `index` is the position among the listeners of layers, which selects the range of ids.
    pub(super) fn new(owner: ProtId, index: usize) -> Self {
        Self { owner, conns: VecMap::new(), next_conn: Some(((index as u64) << 48) + 1) }
    }

    pub(super) fn owns_conn(&self, conn: ConnId) -> bool {
        self.conns.contains_key(&conn)
    }

    /// Returns the number of established connections.
    pub(super) fn open_count(&self) -> usize {
        self.conns.values().filter(|state| !matches!(state, State::Connecting(_))).count()
    }

    #[inline(never)]
    pub(super) fn perform(&mut self, op: StreamOp, out: &mut Out) {
        match op {
            StreamOp::Connect { conn: handle, to } => {
                let Some(next) = &mut self.next_conn else { return };
                let conn = ConnId(*next);
                // The transport uses the even ids.
                *next += 2;
                self.conns.insert(conn, State::Connecting(handle));
                out.raw.push_back(RawOp::Connect { conn, port: Port::Layer(self.owner), to });
            }
            StreamOp::Close { conn: handle } => {
                let states = [State::Connecting(handle), State::Connected(handle)];
                self.conns.retain(|conn, state| {
                    let is_kept = !states.contains(state);
                    if !is_kept {
                        close(*conn, *state, out);
                    }
                    is_kept
                });
            }
            StreamOp::Send { .. } | StreamOp::Reply { .. } => out.counters.unsent += 1,
        }
    }

    /// Processes a socket event, and returns the resulting event for the layer.
    #[inline(never)]
    pub(super) fn receive(&mut self, ev: RawEvent, out: &mut Out) -> Option<StreamEvent> {
        let (conn, graceful, refused) = match ev {
            RawEvent::Accepted { conn, from, .. } => {
                if self.next_conn.is_some() {
                    out.counters.made += 1;
                    self.conns.insert(conn, State::Accepted(from.ip()));
                    self.limit_accepted(out);
                } else {
                    out.counters.unidentified += 1;
                    out.abort(conn);
                }
                return None;
            }
            RawEvent::Connected { conn } => {
                let State::Connecting(handle) = *self.conns.get(&conn)? else { return None };
                out.counters.made += 1;
                self.conns.insert(conn, State::Connected(handle));
                return Some(StreamEvent::Connected { conn: handle });
            }
            RawEvent::Received { conn, bytes } => {
                let graceful = *bytes.first()? == GRACEFUL_CLOSE;
                if graceful {
                    out.raw.push_back(RawOp::Close { conn, how: Closing::Orderly });
                } else {
                    out.counters.garbage += 1;
                    out.abort(conn);
                }
                (conn, graceful, false)
            }
            RawEvent::ConnectFailed { conn, refused } => (conn, false, refused),
            RawEvent::Closed { conn, .. } => (conn, false, false),
            _ => return None,
        };
        match self.conns.remove(&conn)? {
            State::Connecting(handle) => {
                out.counters.failed += 1;
                Some(StreamEvent::Failed { conn: handle, refused })
            }
            State::Connected(handle) => Some(StreamEvent::Closed { conn: handle, graceful }),
            State::Accepted(_) => None,
        }
    }

    fn limit_accepted(&mut self, out: &mut Out) {
        let mut accepted = Vec::new();
        for (conn, state) in self.conns.iter().rev() {
            if let State::Accepted(source) = state {
                accepted.push((*conn, *source));
            }
        }
        if accepted.len() > MAX_ACCEPTED
            && let Some(index) = eviction_candidate(accepted.iter().map(|(_, source)| (*source, 1)))
        {
            let (conn, _) = accepted[index];
            self.conns.remove(&conn);
            out.counters.unidentified += 1;
            out.abort(conn);
        }
    }

    /// Closes all connections. No connection is opened or accepted afterwards.
    #[cold]
    pub(super) fn shutdown(&mut self, out: &mut Out) {
        self.next_conn = None;
        for (conn, state) in core::mem::take(&mut self.conns) {
            close(conn, state, out);
        }
    }
}

fn close(conn: ConnId, state: State, out: &mut Out) {
    match state {
        State::Connecting(_) => out.abort(conn),
        State::Connected(_) | State::Accepted(_) => {
            out.write(conn, Bytes::from_static(&[GRACEFUL_CLOSE]), super::TrafficClass::Last);
            out.raw.push_back(RawOp::Close { conn, how: Closing::Orderly });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HANDLE: ConnId = ConnId(5);

    /// Returns the event for a connection that ends with `ev`.
    fn end_with(ev: impl Fn(ConnId) -> RawEvent) -> Option<StreamEvent> {
        let (mut streams, mut out) = (BareStreams::new(ProtId::FD_SOCK, 0), Out::default());
        streams
            .perform(StreamOp::Connect { conn: HANDLE, to: ([10, 0, 0, 1], 1).into() }, &mut out);
        let Some(RawOp::Connect { conn, .. }) = out.raw.pop_front() else { panic!("no connect") };
        streams.receive(RawEvent::Connected { conn }, &mut out);
        streams.receive(ev(conn), &mut out)
    }

    #[test]
    fn only_an_announced_close_is_graceful() {
        let byte = |b: u8| move |conn| RawEvent::Received { conn, bytes: [b].to_vec().into() };
        let ends = [
            (end_with(byte(9)), true),
            (end_with(byte(b'G')), false),
            (end_with(|conn| RawEvent::Closed { conn, reset: false }), false),
        ];
        for (end, expected) in ends {
            assert!(
                matches!(end, Some(StreamEvent::Closed { conn: HANDLE, graceful }) if graceful == expected),
                "{end:?}"
            );
        }
    }

    #[test]
    fn connections_beyond_the_limit_are_aborted() {
        let (mut streams, mut out) = (BareStreams::new(ProtId::FD_SOCK, 0), Out::default());
        let conn = |n: usize| ConnId(RawOp::ACCEPTED + n as u64);
        for n in 0..=MAX_ACCEPTED {
            let (port, from) = (Port::Layer(ProtId::FD_SOCK), ([10, 0, 0, 1], 1).into());
            streams.receive(RawEvent::Accepted { conn: conn(n), port, from }, &mut out);
        }
        assert_eq!(out.raw, [RawOp::Close { conn: conn(MAX_ACCEPTED), how: Closing::Abort }]);

        let (port, from) = (Port::Layer(ProtId::FD_SOCK), ([10, 0, 0, 2], 1).into());
        streams.receive(RawEvent::Accepted { conn: conn(99), port, from }, &mut out);
        assert!(streams.owns_conn(conn(99)) && streams.open_count() == MAX_ACCEPTED);
    }
}
