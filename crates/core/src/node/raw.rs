//! Bytes in and out: what a driver must be able to do.

use crate::stack::net::ConnId;
use crate::stack::provider::ProviderRequest;
use crate::wire::ProtId;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;
use core::num::NonZeroUsize;

/// A listening socket of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Port {
    /// The transport's (TCP only).
    Transport,
    /// The listener of the layer with this protocol id.
    Layer(ProtId),
}

impl Port {
    /// The listener of FD_SOCK2.
    pub const MONITOR: Port = Port::Layer(ProtId::FD_SOCK2);
}

/// Where the driver has bound a node, before it starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bound {
    /// The unicast socket (UDP), the listener (TCP), or the hub address: the member's physical
    /// address.
    pub transport: SocketAddr,
    /// The listeners of the layers that own streams, by protocol id.
    pub listeners: Vec<(ProtId, SocketAddr)>,
}

/// Where a datagram goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cast {
    /// To the group's multicast address.
    Group,
    /// To the multicast address of discovery (MPING), from a socket of its own.
    Discovery,
    /// To one address.
    To(SocketAddr),
}

/// How a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closing {
    /// After what is queued was written.
    Orderly,
    /// The peer has announced its end. What is queued is dropped, what arrives is not reported, and
    /// our end follows the peer's: JGroups logs an error when a connection ends, or is reset,
    /// between its announcement and its own end.
    AfterPeer,
    /// At once; what is queued is dropped.
    Abort,
}

/// What a node wants its driver to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RawOp {
    /// Send a datagram; it may be lost.
    Datagram {
        /// Where to.
        to: Cast,
        /// The packet, or several packets of `segment_size` bytes back to back.
        bytes: Bytes,
        /// The size of each packet but the last, if `bytes` holds several (as for UDP generic
        /// segmentation offload); see [`RawOp::segments`].
        segment_size: Option<NonZeroUsize>,
    },
    /// Run a request on the discovery provider of the layer with this protocol id, without
    /// blocking. A refresh is answered by [`RawEvent::Lookup`].
    Provider(ProtId, ProviderRequest),
    /// Open a connection from an own ephemeral port; answered by [`RawEvent::Connected`] or
    /// [`RawEvent::ConnectFailed`]. The driver never blocks on it.
    Connect {
        /// Its name from now on (below [`RawOp::ACCEPTED`]).
        conn: ConnId,
        /// On behalf of which socket.
        port: Port,
        /// Where to.
        to: SocketAddr,
    },
    /// Write to a connection. Queued by the driver per connection, so that a stuck one delays no
    /// other; bytes written before `Connected` wait. The driver reports progress with
    /// [`RawEvent::Written`].
    Write {
        /// The connection.
        conn: ConnId,
        /// What to write; shared among all peers of a multicast.
        bytes: Bytes,
    },
    /// Close a connection.
    Close {
        /// The connection.
        conn: ConnId,
        /// When and how.
        how: Closing,
    },
    /// The node is done: write out what is queued within a moment, then close everything.
    Finished,
}

impl RawOp {
    /// Connections that the driver accepts are numbered from here up, those that the node opens
    /// below, so neither needs to ask the other.
    pub const ACCEPTED: u64 = 1 << 63;

    /// Creates an operation that sends one datagram.
    #[must_use]
    pub fn datagram(to: Cast, bytes: Bytes) -> Self {
        RawOp::Datagram { to, bytes, segment_size: None }
    }

    /// Splits the bytes of a [`RawOp::Datagram`] into its packets.
    pub fn segments(bytes: Bytes, size: Option<NonZeroUsize>) -> impl Iterator<Item = Bytes> {
        let mut rest = Some(bytes);
        core::iter::from_fn(move || match (&mut rest, size) {
            (Some(bytes), Some(size)) if bytes.len() > size.get() => {
                Some(bytes.split_to(size.get()))
            }
            _ => rest.take(),
        })
    }
}

/// What happened on the network.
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
    /// The last datagram to the group found nobody: no other member is on this hub.
    NoHubPeers,
    /// The addresses that a discovery provider found; `None` if the lookup failed.
    Lookup(ProtId, Option<Vec<SocketAddr>>),
    /// Somebody connected.
    Accepted {
        /// The connection's name (at least [`RawOp::ACCEPTED`]).
        conn: ConnId,
        /// To which listener.
        port: Port,
        /// The peer's (ephemeral) address.
        from: SocketAddr,
    },
    /// A connection of ours stands.
    Connected {
        /// Which.
        conn: ConnId,
    },
    /// A connection of ours could not be made.
    ConnectFailed {
        /// Which.
        conn: ConnId,
        /// Nobody listens there, as opposed to no answer in time or no route.
        refused: bool,
    },
    /// Bytes arrived on a connection.
    Received {
        /// Which.
        conn: ConnId,
        /// The bytes.
        bytes: Bytes,
    },
    /// So many bytes of earlier `Write`s left for the kernel.
    Written {
        /// Which.
        conn: ConnId,
        /// How many.
        bytes: usize,
    },
    /// A connection is gone: end of stream, reset, or an error.
    Closed {
        /// Which.
        conn: ConnId,
        /// A reset or an error, as opposed to an orderly end of stream.
        reset: bool,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datagram_splits_at_its_segment_size() {
        let lengths = |len, size| -> Vec<usize> {
            let bytes = Bytes::from(alloc::vec![0; len]);
            RawOp::segments(bytes, NonZeroUsize::new(size)).map(|packet| packet.len()).collect()
        };
        assert_eq!(lengths(7, 3), [3, 3, 1]);
        assert_eq!(lengths(6, 3), [3, 3]);
        assert_eq!(lengths(7, 0), [7]);
    }
}
