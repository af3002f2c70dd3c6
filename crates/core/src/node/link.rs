//! One TCP connection: its phase, its decoder and its unwritten data.
//!
//! Two members keep one connection between them. If both connect at the same time, one connection
//! is rejected, and its frames are retransmitted on the surviving one.

use super::RawOp;
use super::frames::StreamFrame;
use super::out::Out;
use super::queued_retransmissions::QueuedRetransmissions;
use crate::stack::net::ConnId;
use crate::types::capabilities::is_rgroups;
use crate::wire::tcp::StreamDecoder;
use crate::wire::{Address, Context, Frame, FrameBody};
use crate::{DropReason, Time};
use alloc::collections::VecDeque;
use bytes::Bytes;
use core::net::SocketAddr;
use core::time::Duration;

/// The limits and timeouts for the connections of one listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkConfig {
    /// The maximum number of unwritten bytes per peer. Further frames are dropped. Frames of up to
    /// [`LinkConfig::SMALL`] bytes may use twice this limit, so that control traffic is still
    /// queued while data is stuck. Urgent frames and those of the store have a further 4 MiB, which
    /// no data can fill. Default 32 MiB.
    pub max_send_queue: usize,
    /// The maximum size of a received frame, in bytes. A larger frame closes the connection. Memory
    /// is allocated for received data, never for an announced length. Default 64 MiB.
    pub max_frame: usize,
    /// The timeout for the handshake of an incoming connection (JGroups `peer_addr_read_timeout`).
    /// Default 1 s.
    pub handshake_timeout: Duration,
    /// The timeout for establishing a connection (JGroups `sock_conn_timeout`). An attempt that
    /// follows a failed one gets 400 ms to 1 s more. Default 2 s.
    pub connect_timeout: Duration,
    /// The idle time after which a transport connection is closed gracefully (JGroups
    /// `conn_expire_time`). Zero, the default, disables it. It does not apply to FD_SOCK2, whose
    /// connections are idle by design.
    pub idle_timeout: Duration,
    /// The maximum number of peers that are connected or in backoff. At the limit, connections from
    /// new peers are closed and frames to new peers are dropped. Default 4096.
    pub max_peers: usize,
    /// The wire format of handshakes and packets.
    pub wire: crate::wire::Context,
}

impl Default for LinkConfig {
    fn default() -> Self {
        Self {
            max_send_queue: 32 << 20,
            max_frame: 64 << 20,
            handshake_timeout: Duration::from_secs(1),
            connect_timeout: Duration::from_secs(2),
            idle_timeout: Duration::ZERO,
            max_peers: 4096,
            wire: crate::wire::Context::default(),
        }
    }
}

impl LinkConfig {
    /// How long a transport connection is idle before a driver sends TCP keepalive probes on it. A
    /// member may have an idle connection to every other, so the probes must be rare. This is half
    /// of the idle timeout of common cloud NAT gateways.
    pub const KEEPALIVE_IDLE_TIME: Duration = Duration::from_secs(120);
    /// The maximum size of a small frame, in bytes; see [`LinkConfig::max_send_queue`].
    pub const SMALL: usize = 2048;
    /// The bytes of a send queue that the application's messages cannot use.
    pub(super) const RESERVE: usize = 4 << 20;
    /// The unwritten bytes above which a connection has a backlog that is worth overtaking.
    pub(super) const BACKLOG: usize = 16 << 10;
    /// The maximum size of a frame on a layer's own connection, in bytes. A frame of FD_SOCK2 holds
    /// only a header, two addresses and the cluster name.
    pub(super) const MAX_LAYER_FRAME: usize = 64 << 10;
    /// The limit, in bytes, on frames that are retained in case the peer rejects the connection,
    /// and on frames that wait for a connection.
    pub(super) const MAX_RESEND_BYTES: usize = 4 << 20;
    /// The time after an outgoing connection opens during which the peer may still reject it
    /// ([`Phase::Unconfirmed`]).
    pub(super) const REJECTION_WINDOW: Duration = Duration::from_secs(2);
    /// The time after which a competing incoming connection that is still open replaces the
    /// outgoing connection to the same peer.
    pub(super) const STANDBY_PROMOTION_DELAY: Duration = Duration::from_millis(500);
    /// The time to wait for the peer's connection after it has rejected the outgoing one.
    pub(super) const PEER_CONNECT_WAIT: Duration = Duration::from_millis(250);
    /// The backoff after the first failed attempt. Further failures double it up to
    /// [`Self::SLOW_BACKOFF`].
    pub(super) const FIRST_BACKOFF: Duration = Duration::from_millis(100);
    /// The backoff from which a failure adds only 3 %, so that a short outage, such as the restart of
    /// a proxy, is not prolonged by the maximum.
    pub(super) const SLOW_BACKOFF: Duration = Duration::from_millis(400);
    /// The maximum backoff.
    pub(super) const MAX_BACKOFF: Duration = Duration::from_secs(1);
}

/// An event on the connection to a peer. A peer is identified by its listening address.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LinkEvent {
    /// A frame arrived.
    Frame { peer: SocketAddr, bytes: Bytes },
    /// The handshake or framing was invalid, and the connection is closed.
    InvalidData { from: Option<SocketAddr>, error: crate::wire::DecodeError },
    /// An outgoing or accepted connection is ready for sending.
    Up { peer: SocketAddr, accepted: bool },
    /// The connection of a remote peer came from this host, and thus through a proxy.
    Proxied,
    /// The connection has ended, or could not be established.
    Down { peer: SocketAddr, why: Down },
}

/// The reason why there is no connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(super) enum Down {
    /// The peer's host refused the connection.
    Refused,
    /// The attempt timed out, or the host is unreachable.
    Unreachable,
    /// The peer announced the close.
    #[strum(serialize = "closed by the peer")]
    Graceful,
    /// The connection ended without an announcement, or carried invalid data.
    Lost,
}

/// The side that opened a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// This member opened it.
    Outgoing,
    /// The peer opened it. The number increases with every accepted connection.
    Incoming(u64),
}

/// The phase of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// An outgoing connection that is being opened.
    Connecting,
    /// An outgoing connection that is open. The peer may not have read the handshake yet, and may
    /// still reject it in favour of its own connection.
    Unconfirmed,
    /// The peer has accepted the connection, or opened it.
    Established,
}

/// The implementation at the other end of a connection, as its first frame shows. The destination of
/// a frame would not show it, because another process may have taken over the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Implementation {
    Unknown,
    Rgroups,
    Other,
}

impl Implementation {
    #[cold]
    pub(super) fn of_sender(wire: Context, frame: Bytes) -> Self {
        let sender = Frame::decode_in(wire, frame).ok().and_then(|frame| match frame.body {
            FrameBody::Single(message) => message.src,
            FrameBody::List { src, .. } => src,
        });
        if sender.as_ref().and_then(Address::uuid).is_some_and(is_rgroups) {
            Self::Rgroups
        } else {
            Self::Other
        }
    }
}

/// A connection.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) conn: ConnId,
    pub(super) origin: Origin,
    pub(super) phase: Phase,
    /// The time at which it was opened or accepted.
    pub(super) since: Time,
    /// The time of the last write or read.
    pub(super) used: Time,
    pub(super) decoder: StreamDecoder,
    pub(super) implementation: Implementation,
    /// Bytes handed to the driver and not yet written.
    pub(super) in_flight: usize,
    /// Frames to retransmit on the peer's connection if the peer rejects this one.
    pub(super) resend_buffer: ResendBuffer,
    pub(super) retransmissions: QueuedRetransmissions,
}

impl Link {
    /// Creates an incoming connection whose handshake is complete.
    pub(super) fn accepted(conn: ConnId, order: u64, decoder: StreamDecoder, since: Time) -> Self {
        Self::new(conn, Origin::Incoming(order), Phase::Established, decoder, since)
    }

    /// Creates an outgoing connection that is being opened.
    pub(super) fn connecting(conn: ConnId, max_frame: usize, since: Time) -> Self {
        let decoder = StreamDecoder::connector(max_frame);
        Self::new(conn, Origin::Outgoing, Phase::Connecting, decoder, since)
    }

    fn new(
        conn: ConnId,
        origin: Origin,
        phase: Phase,
        decoder: StreamDecoder,
        since: Time,
    ) -> Self {
        Self {
            conn,
            origin,
            phase,
            since,
            used: since,
            decoder,
            implementation: Implementation::Unknown,
            in_flight: 0,
            resend_buffer: ResendBuffer::default(),
            retransmissions: QueuedRetransmissions::default(),
        }
    }

    /// Passes a frame to the driver, or drops it if the send queue is full.
    pub(super) fn write(
        &mut self,
        now: Time,
        to: SocketAddr,
        frame: StreamFrame,
        config: &LinkConfig,
        out: &mut Out,
    ) {
        if !self.has_capacity(&frame, config) {
            return out.unsent(now, Some(to), DropReason::OverLimit);
        }
        self.used = now;
        self.in_flight += frame.bytes.len();
        if self.phase != Phase::Established {
            // If the buffer is full, the reliable protocols recover the frame.
            let _buffered = self.resend_buffer.push(frame.clone());
        }
        let StreamFrame { bytes, class } = frame;
        let may_slice = self.implementation == Implementation::Rgroups;
        out.raw.push_back(RawOp::Write { conn: self.conn, bytes, class, may_slice });
    }

    /// Returns whether the send queue can take `frame`.
    fn has_capacity(&self, frame: &StreamFrame, config: &LinkConfig) -> bool {
        let len = frame.bytes.len();
        let limit = match self.phase {
            Phase::Connecting => LinkConfig::MAX_RESEND_BYTES.min(config.max_send_queue),
            Phase::Unconfirmed | Phase::Established => config.max_send_queue,
        };
        let limit = if !frame.class.carries_application_data() {
            limit.saturating_mul(2).saturating_add(LinkConfig::RESERVE)
        } else if len <= LinkConfig::SMALL {
            limit.saturating_mul(2)
        } else {
            limit
        };
        self.in_flight + len <= limit
    }
}

/// Frames that may have to be retransmitted, up to [`LinkConfig::MAX_RESEND_BYTES`] bytes. The
/// reliable protocols recover any frames beyond that.
#[derive(Debug, Default)]
pub(super) struct ResendBuffer {
    frames: VecDeque<StreamFrame>,
    bytes: usize,
}

impl ResendBuffer {
    /// Adds a frame. Returns `false` if it does not fit.
    pub(super) fn push(&mut self, frame: StreamFrame) -> bool {
        let fits = self.bytes + frame.bytes.len() <= LinkConfig::MAX_RESEND_BYTES;
        if fits {
            self.bytes += frame.bytes.len();
            self.frames.push_back(frame);
        }
        fits
    }

    /// Returns the frames in order.
    pub(super) fn into_frames(self) -> impl Iterator<Item = StreamFrame> {
        self.frames.into_iter()
    }
}
