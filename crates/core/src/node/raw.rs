//! The byte-level interface between a [node](crate::node::Node) and its driver.

use super::TrafficClass;
use crate::stack::net::ConnId;
use crate::stack::provider::ProviderRequest;
use crate::wire::ProtId;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;

/// A listening socket of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Port {
    /// The listener of the transport (TCP only).
    Transport,
    /// The listener of the layer with this protocol id.
    Layer(ProtId),
}

impl Port {
    /// The listener of FD_SOCK2.
    pub const MONITOR: Port = Port::Layer(ProtId::FD_SOCK2);
}

/// The addresses that the driver has bound before starting a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bound {
    /// The member's physical address: its unicast socket (UDP), its listener (TCP), or its address
    /// on the in-process hub.
    pub transport: SocketAddr,
    /// The listeners of the layers that own streams, by protocol id.
    pub listeners: Vec<(ProtId, SocketAddr)>,
    /// The properties of the UDP sockets.
    pub socket: crate::SocketLimits,
}

/// The destination of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatagramDest {
    /// To the group's multicast address.
    Group,
    /// To the discovery address of MPING, from a separate socket.
    Discovery,
    /// To one address.
    To(SocketAddr),
}

/// The way in which a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closing {
    /// Closes after the queued data is written.
    Orderly,
    /// Closes after the peer has closed its side, which it has announced. Queued data is dropped,
    /// and received data is not reported.
    ///
    /// JGroups logs an error if a connection is closed or reset between its announcement and its
    /// own close.
    AfterPeer,
    /// Closes immediately and drops the queued data.
    Abort,
}

/// An operation that a node requests from its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RawOp {
    /// Sends a datagram, which may be lost.
    Datagram {
        /// The destination.
        to: DatagramDest,
        /// The packet.
        bytes: Bytes,
        /// Whether the datagram must be dropped rather than fragmented if it exceeds the path MTU.
        dont_fragment: bool,
    },
    /// Runs a request on the discovery provider of the layer with this protocol id, without
    /// blocking. A refresh completes with [`RawEvent::Lookup`].
    Provider(ProtId, ProviderRequest),
    /// Opens a connection from an ephemeral port, without blocking. Completes with
    /// [`RawEvent::Connected`] or [`RawEvent::ConnectFailed`].
    Connect {
        /// The id of the new connection, below [`RawOp::ACCEPTED`].
        conn: ConnId,
        /// The listener to which the connection belongs.
        port: Port,
        /// The remote address.
        to: SocketAddr,
    },
    /// Writes a frame to a connection. The driver has a [`WriteQueue`](super::WriteQueue) per
    /// connection, so that a stuck one does not delay the others, and holds data written before
    /// `Connected`. It reports progress with [`RawEvent::Written`].
    Write {
        /// The connection.
        conn: ConnId,
        /// The data. All recipients of a multicast share one buffer.
        bytes: Bytes,
        /// Which queued frames it may overtake.
        class: TrafficClass,
        /// Whether the peer of this connection reads [slices](super::WriteQueue::slice_next).
        may_slice: bool,
    },
    /// Closes a connection.
    Close {
        /// The connection.
        conn: ConnId,
        /// The way to close it.
        how: Closing,
    },
    /// The node has finished. The driver flushes queued data for a short time, then closes all
    /// sockets.
    Finished,
}

impl RawOp {
    /// The lowest id of an accepted connection. The driver assigns ids from here up, and the node
    /// assigns lower ids to the connections that it opens, so the two need no coordination.
    pub const ACCEPTED: u64 = 1 << 63;

    /// Creates an operation that sends one datagram.
    #[must_use]
    pub fn datagram(to: DatagramDest, bytes: Bytes) -> Self {
        RawOp::Datagram { to, bytes, dont_fragment: false }
    }
}

/// An event that a driver reports to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RawEvent {
    /// A datagram arrived.
    Datagram {
        /// The sender's socket.
        from: SocketAddr,
        /// The packet.
        bytes: Bytes,
    },
    /// A datagram arrived on the multicast address of discovery (MPING).
    Discovery {
        /// The packet.
        bytes: Bytes,
    },
    /// The last datagram to the group had no recipient, because the in-process hub has no other
    /// member.
    NoHubPeers,
    /// The addresses that a discovery provider found; `None` if the lookup failed.
    Lookup(ProtId, Option<Vec<SocketAddr>>),
    /// A listener accepted a connection.
    Accepted {
        /// The id of the new connection, at least [`RawOp::ACCEPTED`].
        conn: ConnId,
        /// The listener.
        port: Port,
        /// The peer's (ephemeral) address.
        from: SocketAddr,
    },
    /// An outgoing connection was established.
    Connected {
        /// The connection.
        conn: ConnId,
    },
    /// An outgoing connection could not be established.
    ConnectFailed {
        /// The connection.
        conn: ConnId,
        /// Whether the connection was refused, as opposed to a timeout or an unreachable host.
        refused: bool,
    },
    /// Bytes arrived on a connection.
    Received {
        /// The connection.
        conn: ConnId,
        /// The bytes.
        bytes: Bytes,
    },
    /// Data of earlier `Write`s was passed to the kernel.
    Written {
        /// The connection.
        conn: ConnId,
        /// The number of bytes.
        bytes: usize,
    },
    /// A connection ended with end of stream, a reset or an error.
    Closed {
        /// The connection.
        conn: ConnId,
        /// Whether it ended with a reset or an error, as opposed to an orderly end of stream.
        reset: bool,
    },
}
