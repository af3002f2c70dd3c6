//! The lower boundary of a stack: frames of messages and connections of the failure detector. What
//! they are as bytes is the business of the edge ([`crate::node`]).

use super::provider::ProviderRequest;
use crate::wire::ProtId;
use crate::{Message, Uuid, wire};
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;

/// An address as peers are compared: the scope of an IPv6 address is only locally meaningful.
#[must_use]
pub fn without_scope(at: SocketAddr) -> SocketAddr {
    SocketAddr::new(at.ip(), at.port())
}

/// Names a stream connection of one node, for its lifetime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u64);

/// What a stack wants done on the network.
#[derive(Debug)]
pub enum NetOp {
    /// Send messages in one packet.
    Frame(OutFrame),
    /// The same of two or more that are a row.
    Run(OutRun),
    /// An operation on the streams of the layer with this protocol id.
    Stream(ProtId, StreamOp),
    /// Work for the discovery provider of the layer with this protocol id. A refresh is answered by
    /// [`NetEvent::Lookup`].
    Provider(ProtId, ProviderRequest),
    /// Connections to addresses outside this list are no longer needed (after a view change).
    RetainPeers(Vec<SocketAddr>),
    /// The member has left: send what is queued, then close everything gracefully.
    Shutdown,
    /// MPING: multicast this request on discovery's own group.
    Discovery(wire::Message),
}

/// A packet to send.
#[derive(Debug)]
pub struct OutFrame {
    /// Where it goes.
    pub route: Route,
    /// Destination written in the packet; `None`: the group.
    pub dest: Option<wire::Address>,
    /// Source of all messages that name none.
    pub src: Uuid,
    /// Cluster name.
    pub cluster: Bytes,
    /// The messages. The first may be alone: then the packet is not a list.
    pub messages: Vec<Message>,
}

/// A packet with a row of multicasts to send.
#[derive(Debug)]
pub struct OutRun {
    /// Where it goes.
    pub route: Route,
    /// What all messages of it have in common.
    pub start: wire::RunStart,
    /// What they carry.
    pub payloads: Vec<Bytes>,
}

/// Where a packet goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// To the group's multicast address.
    Multicast,
    /// To one peer.
    Peer(SocketAddr),
    /// A copy to each of these.
    Peers(Vec<SocketAddr>),
}

/// What the network did.
#[derive(Debug)]
pub enum NetEvent {
    /// A packet arrived.
    Frame {
        /// The packet, decoded.
        frame: wire::Frame,
        /// From which address, where the transport knows it.
        from: Option<SocketAddr>,
    },
    /// A packet arrived that is a row of multicasts.
    Run {
        /// What they have in common.
        start: wire::RunStart,
        /// What they carry.
        payloads: Vec<Bytes>,
        /// From which address, where the transport knows it.
        from: Option<SocketAddr>,
    },
    /// Bytes arrived that are no packet.
    Undecodable {
        /// What is wrong with them.
        error: wire::DecodeError,
        /// From where.
        from: Option<SocketAddr>,
    },
    /// Nobody listens at this address: it refused a connection. `None`: no other member is on the
    /// hub that joins the members of one process.
    ConnectionRefused(Option<SocketAddr>),
    /// MPING: a request came on discovery's own group.
    Discovery(wire::Message),
    /// An event on the streams of the layer with this protocol id.
    Stream(ProtId, StreamEvent),
    /// The addresses that the provider of the layer with this protocol id found; `None` if the
    /// lookup failed.
    Lookup(ProtId, Option<Vec<SocketAddr>>),
}

/// The TCP listener of a layer that owns streams.
///
/// Its port is the transport's plus `offset`, or the next free one within `port_range`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The distance from the transport's port.
    pub offset: u16,
    /// The number of further ports to try.
    pub port_range: u16,
}

/// An operation on a layer's own TCP connections.
///
/// Connections use JGroups' handshake and length-prefixed frames. Two members share one physical
/// connection, whichever of them opened it. It is closed when neither side uses it.
#[derive(Debug)]
pub enum StreamOp {
    /// Opens a handle to a peer's listener. Answered by [`StreamEvent::Connected`] or
    /// [`StreamEvent::Failed`].
    Connect {
        /// The handle, chosen by the layer.
        conn: ConnId,
        /// The peer's listener.
        to: SocketAddr,
    },
    /// Sends a frame. It is lost if the connection is gone.
    Send {
        /// The handle.
        conn: ConnId,
        /// The content of the frame.
        frame: Bytes,
    },
    /// Sends a frame to a peer that has sent one, and keeps the connection open for that peer.
    Reply {
        /// The peer's listener.
        peer: SocketAddr,
        /// The content of the frame.
        frame: Bytes,
    },
    /// Releases a handle. The last user closes the connection gracefully.
    Close {
        /// The handle.
        conn: ConnId,
    },
}

/// An event on a layer's own TCP connections.
#[derive(Debug)]
pub enum StreamEvent {
    /// The connection is established.
    Connected {
        /// The handle.
        conn: ConnId,
    },
    /// The connection could not be established.
    Failed {
        /// The handle.
        conn: ConnId,
        /// Whether the peer's host refused it, rather than not answering.
        refused: bool,
    },
    /// A frame arrived.
    Frame {
        /// The peer's listener.
        peer: SocketAddr,
        /// The content of the frame.
        frame: Bytes,
    },
    /// The connection has ended.
    Closed {
        /// The handle.
        conn: ConnId,
        /// Whether the peer announced the end.
        graceful: bool,
    },
}

/// How members reach each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransportKind {
    /// Datagrams, with IP multicast.
    Udp,
    /// Streams, one per pair of members.
    Tcp,
    /// A hub inside one process; behaves as datagrams with multicast.
    InProcess,
}
