//! The lower boundary of a stack: frames of messages, and the TCP streams that layers own. A
//! [`Node`](crate::node::Node) converts them to and from bytes.

use super::provider::ProviderRequest;
use crate::wire::Payloads;
use crate::wire::ProtId;
use crate::{Message, Uuid, wire};
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;

/// Removes the IPv6 scope from an address, for comparing peers. A scope is meaningful only on the
/// local host.
#[must_use]
pub fn without_scope(at: SocketAddr) -> SocketAddr {
    SocketAddr::new(at.ip(), at.port())
}

/// Identifies a stream connection. Ids are unique for the lifetime of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u64);

/// A network operation requested by a stack.
#[derive(Debug)]
pub enum NetOp {
    /// Sends messages in one packet.
    Frame(OutFrame),
    /// Sends a [message run](crate::MessageRun) in one packet.
    Run(OutRun),
    /// An operation on the streams of the layer with this protocol id.
    Stream(ProtId, StreamOp),
    /// A request for the discovery provider of the layer with this protocol id. A refresh completes
    /// with [`NetEvent::Lookup`].
    Provider(ProtId, ProviderRequest),
    /// Closes the connections to all peers outside this list, after a view change.
    RetainPeers(Vec<SocketAddr>),
    /// Ends the backoff of all failed connections. A new member may listen at an address that
    /// refused a connection just before.
    ClearBackoffs,
    /// Sends the queued data and closes all connections gracefully, after the member has left.
    Shutdown,
    /// Multicasts a request to the discovery address of MPING.
    Discovery(wire::Message),
}

/// A packet to send.
#[derive(Debug)]
pub struct OutFrame {
    /// The network destination.
    pub route: Route,
    /// The destination address written in the packet; `None` for the group.
    pub dest: Option<wire::Address>,
    /// The source of all messages that have none of their own.
    pub src: Uuid,
    /// The cluster name. Messages without a transport header are encoded with one that holds it.
    pub cluster: Bytes,
    /// The messages. A single message is encoded on its own rather than as a list.
    pub messages: Vec<Message>,
    /// If set, the datagram is part of a burst, and may be padded up to this many bytes.
    pub padding_limit: Option<usize>,
}

/// A packet to send that holds a run of consecutive messages.
#[derive(Debug)]
pub struct OutRun {
    /// The network destination.
    pub route: Route,
    /// The fields that all its messages share.
    pub start: wire::RunStart,
    /// The payloads.
    pub payloads: Payloads,
    /// See [`OutFrame::padding_limit`].
    pub padding_limit: Option<usize>,
}

/// The network destination of a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// To the group's multicast address.
    Multicast,
    /// To one peer.
    Peer(SocketAddr),
    /// To each of these peers.
    Peers(Vec<SocketAddr>),
    /// To the group's multicast address, and to these peers, which IP multicast does not reach.
    MulticastAndPeers(Vec<SocketAddr>),
    /// To one peer, without IP fragmentation. For path MTU probes.
    PeerUnfragmented(SocketAddr),
}

/// Network input for a stack.
#[derive(Debug)]
pub enum NetEvent {
    /// A packet arrived.
    Frame {
        /// The decoded packet.
        frame: wire::Frame,
        /// The source address, if the transport knows it.
        from: Option<SocketAddr>,
    },
    /// Consecutive packets arrived that hold one message run.
    Run {
        /// The fields that all its messages share.
        start: wire::RunStart,
        /// The payloads.
        payloads: Payloads,
        /// The source address, if the transport knows it.
        from: Option<SocketAddr>,
        /// The number of packets.
        packets: u32,
    },
    /// A packet arrived that contains a [foreign](wire::foreign) class.
    Foreign {
        /// The packet.
        packet: Bytes,
        /// The source address, if known.
        from: Option<SocketAddr>,
    },
    /// Bytes arrived that are not a valid packet.
    Undecodable {
        /// The decode error.
        error: wire::DecodeError,
        /// The source address, if known.
        from: Option<SocketAddr>,
    },
    /// This address refused a connection. `None` means that the in-process hub has no other member.
    ConnectionRefused(Option<SocketAddr>),
    /// The transport's connection to this peer broke without notice.
    ConnectionLost(SocketAddr),
    /// The transport has a new connection to this peer.
    ConnectionOpened(SocketAddr),
    /// A request arrived on the discovery address of MPING.
    Discovery(wire::Message),
    /// An event on the streams of the layer with this protocol id.
    Stream(ProtId, StreamEvent),
    /// The addresses that the provider of the layer with this protocol id found; `None` if the
    /// lookup failed.
    Lookup(ProtId, Option<Vec<SocketAddr>>),
}

/// The TCP listener of a layer that owns streams. Its port is the transport's plus `offset`, or the
/// next free one within `port_range`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The distance from the transport's port.
    pub offset: i32,
    /// The number of further ports to try.
    pub port_range: u16,
    /// Added to a port that is below this value.
    pub min_port: u16,
    /// The port at which ports wrap around to 0.
    pub max_port: u32,
    /// If set, the listener is *bare*, and this is its first port, or 0 for an ephemeral one. The
    /// layer must announce the port, which it finds in [`Group::listeners`](crate::Group). Bare
    /// connections have no handshake and no frames, and each handle has its own.
    pub bare_port: Option<u16>,
}

impl Listener {
    /// Creates a listener whose ports wrap around at 65536 and avoid those below 1024.
    #[must_use]
    pub const fn new(offset: i32, port_range: u16) -> Self {
        Self { offset, port_range, min_port: 1024, max_port: 65_536, bare_port: None }
    }

    /// Creates a [bare](Listener::bare_port) listener.
    #[must_use]
    pub const fn bare(first_port: u16, port_range: u16) -> Self {
        Self {
            bare_port: Some(first_port),
            ..Self::new(0, if first_port == 0 { 0 } else { port_range })
        }
    }

    /// Returns candidate port number `index` of a member whose transport has the port `transport`.
    /// Matches `FD_SOCK2.computeBindPorts`, except that an invalid result is clamped.
    #[must_use]
    pub fn port(self, transport: u16, index: u16) -> u16 {
        if let Some(first) = self.bare_port {
            return first.saturating_add(index);
        }
        let sum = i64::from(transport) + i64::from(self.offset) + i64::from(index);
        let (port, min) = (sum % i64::from(self.max_port.max(1)), i64::from(self.min_port));
        (if port < min { port + min } else { port }).clamp(1, u16::MAX.into()) as u16
    }

    /// Returns all candidate ports of a member whose transport has the port `transport`.
    pub fn ports(self, transport: u16) -> impl Iterator<Item = u16> {
        (0..=self.port_range).map(move |index| self.port(transport, index))
    }
}

/// An operation on a layer's own TCP connections.
///
/// Connections use JGroups' handshake and length-prefixed frames. Two members share one physical
/// connection, whichever of them opened it. It is closed when neither side uses it.
#[derive(Debug)]
pub enum StreamOp {
    /// Opens a handle to a peer's listener. Completes with [`StreamEvent::Connected`] or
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
        /// Whether the peer's host refused the connection, as opposed to not responding.
        refused: bool,
    },
    /// A frame arrived.
    Frame {
        /// The peer's listener.
        peer: SocketAddr,
        /// The content of the frame.
        frame: Bytes,
    },
    /// The connection of a remote peer came from this host, so the listener is behind a proxy.
    Proxied,
    /// The connection has ended.
    Closed {
        /// The handle.
        conn: ConnId,
        /// Whether the peer announced the close.
        graceful: bool,
    },
}

/// The kind of network over which members communicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransportKind {
    /// Datagrams, with IP multicast.
    Udp,
    /// Streams, one per pair of members.
    Tcp,
    /// A hub inside one process, which behaves like datagrams with multicast.
    InProcess,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_ports_wrap_as_in_jgroups() {
        let ports = |listener: Listener, port| listener.ports(port).collect::<Vec<_>>();
        assert_eq!(ports(Listener::new(100, 1), 7800), [7900, 7901]);
        assert_eq!(ports(Listener::new(100, 1), 65_435), [65_535, 1024]);
        assert_eq!(ports(Listener::new(50_000, 0), 40_000), [24_464]);
        assert_eq!(ports(Listener::new(-100, 0), 7800), [7700]);
        let narrow = Listener { min_port: 5000, max_port: 7901, ..Listener::new(100, 1) };
        assert_eq!(ports(narrow, 7800), [7900, 5000]);
    }
}
