//! The output of a node's network I/O: driver operations, trace events and counters.

use crate::node::{Closing, RawOp, TrafficClass};
use crate::stack::net::ConnId;
use crate::{DropReason, Time, Trace};
use alloc::collections::VecDeque;
use bytes::Bytes;
use core::net::SocketAddr;

/// Collects driver operations, trace events and counters.
///
/// Metrics are grouped by layer name. These counters belong to no layer, so they use "EDGE", for
/// the node's boundary with the network.
#[derive(Debug, Default)]
pub(super) struct Out {
    /// The operations that the driver has not polled yet.
    pub(super) raw: VecDeque<RawOp>,
    pub(super) traces: VecDeque<(Time, Trace)>,
    pub(super) tracing: bool,
    pub(super) wire: crate::wire::Context,
    pub(super) counters: Counters,
}

/// Connection and packet counters, reported under the layer name "EDGE".
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counters {
    /// Frames that were not passed to the driver, because there was no connection or its queue was
    /// full.
    pub(super) unsent: u64,
    /// Packets too large for a datagram, which indicate a bug in the layers above.
    pub(super) oversized: u64,
    /// Connections that were closed in favour of another connection to the same peer.
    pub(super) rejected: u64,
    /// Connections that carried an invalid handshake or invalid framing.
    pub(super) garbage: u64,
    /// Incoming connections that were closed because the handshake timed out or named no acceptable
    /// peer, or because a limit was reached.
    pub(super) unidentified: u64,
    /// Connections that were established, or accepted as the connection to their peer.
    pub(super) made: u64,
    /// Failed connection attempts.
    pub(super) failed: u64,
}

impl Out {
    /// Emits a trace event. The closure is called only if tracing is enabled.
    pub(super) fn trace(&mut self, now: Time, event: impl FnOnce() -> Trace) {
        if self.tracing {
            self.traces.push_back((now, event()));
        }
    }

    /// Traces a change of the connection to a peer.
    pub(super) fn link(&mut self, now: Time, peer: SocketAddr, what: &'static str) {
        self.trace(now, || Trace::Link { peer, what });
    }

    /// Counts and traces a frame that is not sent.
    #[cold]
    pub(super) fn unsent(&mut self, now: Time, to: Option<SocketAddr>, why: DropReason) {
        self.counters.unsent += 1;
        self.trace(now, || Trace::Unsent { to, why });
    }

    pub(super) fn write(&mut self, conn: ConnId, bytes: Bytes, class: TrafficClass) {
        self.raw.push_back(RawOp::Write { conn, bytes, class, may_slice: false });
    }

    #[cold]
    pub(super) fn abort(&mut self, conn: ConnId) {
        self.raw.push_back(RawOp::Close { conn, how: Closing::Abort });
    }

    /// Closes a connection whose peer has announced its close, after the peer has closed its side.
    pub(super) fn close_after_peer(&mut self, conn: ConnId) {
        self.raw.push_back(RawOp::Close { conn, how: Closing::AfterPeer });
    }

    /// Writes the graceful-close marker if the wire format has one, then closes the connection.
    pub(super) fn close_gracefully(&mut self, conn: ConnId) {
        if self.wire.announces_close() {
            self.write(conn, Bytes::from_static(&[0xff, 0xff, 0xff, 0xfb]), TrafficClass::Last);
        }
        self.raw.push_back(RawOp::Close { conn, how: Closing::Orderly });
    }

    /// Reports the counters by name.
    pub(super) fn inspect(&self, out: &mut dyn FnMut(&'static str, &str, u64)) {
        let c = &self.counters;

        out("EDGE", "frames_unsent", c.unsent);
        out("EDGE", "frames_oversized", c.oversized);
        out("EDGE", "connections_rejected", c.rejected);
        out("EDGE", "connections_garbage", c.garbage);
        out("EDGE", "connections_unidentified", c.unidentified);
        out("EDGE", "connections_failed", c.failed);
        out("EDGE", "connections_made", c.made);
    }
}
