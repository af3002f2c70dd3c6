//! The connection state of one peer.

use super::link::{Kept, Link};
use crate::Time;
use crate::stack::net::ConnId;
use crate::wire::tcp::StreamDecoder;
use core::net::SocketAddr;
use core::time::Duration;

/// A peer with a current, pending or recently failed connection.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) state: State,
    /// The last backoff delay; zero after a successful connection.
    pub(super) backoff: Duration,
}

#[derive(Debug)]
pub(super) enum State {
    /// A connection exists or is being opened. `rival` is a newer connection from the peer.
    Linked { link: Link, rival: Option<Link> },
    /// The peer rejected the outgoing connection, so its own connection is about to arrive.
    Expecting { rejected_conn: ConnId, kept: Kept },
    /// A connection attempt failed. Frames are dropped until the backoff ends.
    Backoff { until: Time },
}

/// A connection whose handshake is not complete.
#[derive(Debug)]
pub(super) struct Unidentified {
    pub(super) decoder: StreamDecoder,
    pub(super) order: u64,
    pub(super) from: SocketAddr,
}

/// The decision about an incoming connection.
pub(super) enum Verdict {
    /// It becomes the connection to this peer.
    Adopt,
    /// It is closed in favour of the outgoing connection or a newer incoming one.
    Reject,
    /// It is kept briefly as a rival of the outgoing connection.
    Watch,
}
