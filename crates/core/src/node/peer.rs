//! The connection state of one peer, which can have several [`Link`]s while simultaneous
//! connections are being resolved.

use super::link::{Link, ResendBuffer};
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

/// The state of the connection to a peer.
#[derive(Debug)]
pub(super) enum State {
    /// A connection exists or is being opened. `standby` is a newer, incoming connection from the
    /// same peer, which may replace `link`.
    Active { link: Link, standby: Option<Link> },
    /// The peer rejected the outgoing connection, so its own connection is about to arrive. `resend_buffer`
    /// holds the frames to send on that connection.
    AwaitingPeerConnect { rejected_conn: ConnId, resend_buffer: ResendBuffer },
    /// A connection attempt failed. Frames are dropped until the backoff ends.
    Backoff { until: Time },
}

/// A connection whose handshake is not complete.
#[derive(Debug)]
pub(super) struct Unidentified {
    pub(super) decoder: StreamDecoder,
    /// The position among accepted connections; a higher one is newer.
    pub(super) order: u64,
    /// The remote (ephemeral) address.
    pub(super) from: SocketAddr,
}

/// The decision about an incoming connection.
pub(super) enum IncomingDecision {
    /// It becomes the connection to this peer.
    Adopt,
    /// It is closed in favour of the outgoing connection or a newer incoming one.
    Reject,
    /// It is kept briefly alongside the outgoing connection, and replaces it unless the peer closes
    /// it.
    KeepAsStandby,
}
