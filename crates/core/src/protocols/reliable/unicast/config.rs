//! The UNICAST3 and UNICAST4 configurations, and the settings derived from either.

use super::super::ack_tracker::Capacity;
use crate::types::attributes::ByteSize;
use crate::wire::ProtId;
use core::time::Duration;

crate::attributes! {
    /// Reliable unicast (JGroups `UNICAST3`).
    pub struct Unicast3Config for "UNICAST3" {
        /// Interval at which missing messages are requested again, pending acknowledgements are
        /// sent, and an unacknowledged last message is retransmitted. Default 500 ms.
        xmit_interval: Duration = Duration::from_millis(500),
        /// How long a message must be missing before it is first requested, ahead of the periodic
        /// requests. See NAKACK2.gap_delay. Default 5 ms. Not in JGroups.
        gap_delay: Duration = Duration::from_millis(5),
        /// Number of received messages after which an acknowledgement is sent immediately. One is
        /// also sent after 32,000 bytes. Default 100.
        ack_threshold: u32 = 100,
        /// Maximum span of one retransmission request, in sequence numbers (8 per byte). Default
        /// 9,600, which fits into a 1,400-byte packet.
        max_xmit_req_size: u32 = 9600,
        /// Idle time after which a connection is closed; 0 disables the timeout. Default 2 minutes.
        conn_expiry_timeout: Duration = Duration::from_secs(120),
        /// Time after which the connection to a member that has left is removed. Default 4 minutes.
        conn_close_timeout: Duration = Duration::from_secs(240),
        /// Time without an acknowledgement after which messages to a peer outside the view are
        /// abandoned. Received messages wait as long for the first message of their connection.
        /// Default 1 minute.
        max_retransmit_time: Duration = Duration::from_secs(60),
        /// Minimum time between two requests to the same peer for the first message of a
        /// connection. Default 500 ms (JGroups: 2 s), because a joining member may be waiting for
        /// that message, and the request or its response may be lost too.
        sync_min_interval: Duration = Duration::from_millis(500),
    }
}

crate::attributes! {
    /// Reliable unicast that uses acknowledgements for backpressure (JGroups `UNICAST4`).
    pub struct Unicast4Config for "UNICAST4" {
        /// Maximum number of unacknowledged messages to one member. Further sends wait. A member
        /// acknowledges a message once its application has consumed it. Default 2,048.
        capacity: u32 = 2_048,
        /// Maximum payload bytes of unacknowledged messages to one member. Does not apply to
        /// JGroups members, which acknowledge by message count alone. Default 8 MB. Not in JGroups.
        capacity_bytes: ByteSize = ByteSize(8_000_000),
        /// Number of messages from one sender after which an acknowledgement is sent immediately
        /// instead of at the next xmit_interval. Default 0, which means a quarter of `capacity`.
        ack_threshold: u32 = 0,
        /// Interval at which missing messages are requested again, pending acknowledgements are
        /// sent, and an unacknowledged last message is retransmitted. Default 500 ms.
        xmit_interval: Duration = Duration::from_millis(500),
        /// How long a message must be missing before it is first requested, ahead of the periodic
        /// requests. See NAKACK2.gap_delay. Default 5 ms. Not in JGroups.
        gap_delay: Duration = Duration::from_millis(5),
        /// Maximum span of one retransmission request, in sequence numbers (8 per byte). Default
        /// 9,600, which fits into a 1,400-byte packet.
        max_xmit_req_size: u32 = 9600,
        /// Idle time after which a connection is closed; 0 disables the timeout. Default 10 s.
        conn_expiry_timeout: Duration = Duration::from_secs(10),
        /// Time after which the connection to a member that has left is removed. Default 10 s.
        conn_close_timeout: Duration = Duration::from_secs(10),
        /// Time without an acknowledgement after which messages to a peer outside the view are
        /// abandoned. Received messages wait as long for the first message of their connection.
        /// Default 1 minute.
        max_retransmit_time: Duration = Duration::from_secs(60),
        /// Minimum time between two requests to the same peer for the first message of a
        /// connection. Default 500 ms (JGroups: 2 s), because a joining member may be waiting for
        /// that message, and the request or its response may be lost too.
        sync_min_interval: Duration = Duration::from_millis(500),
    }
}

/// The settings of [`ReliableUnicast`](super::ReliableUnicast), converted from a [`Unicast3Config`]
/// or a [`Unicast4Config`].
#[derive(Clone, Copy, Debug, Default)]
pub struct UnicastSettings {
    pub(super) id: ProtId,
    /// The capacity of a send window (UNICAST4 only).
    pub(super) capacity: Option<Capacity>,
    pub(super) ack_threshold: u32,
    pub(super) xmit_interval: Duration,
    pub(super) gap_delay: Duration,
    pub(super) max_xmit_req_size: u32,
    pub(super) conn_expiry_timeout: Duration,
    pub(super) conn_close_timeout: Duration,
    pub(super) max_retransmit_time: Duration,
    pub(super) sync_min_interval: Duration,
}

impl From<Unicast3Config> for UnicastSettings {
    fn from(c: Unicast3Config) -> Self {
        Self {
            id: ProtId::UNICAST3,
            capacity: None,
            ack_threshold: c.ack_threshold,
            xmit_interval: c.xmit_interval,
            gap_delay: c.gap_delay,
            max_xmit_req_size: c.max_xmit_req_size,
            conn_expiry_timeout: c.conn_expiry_timeout,
            conn_close_timeout: c.conn_close_timeout,
            max_retransmit_time: c.max_retransmit_time,
            sync_min_interval: c.sync_min_interval,
        }
    }
}

impl From<Unicast4Config> for UnicastSettings {
    fn from(c: Unicast4Config) -> Self {
        let capacity = Capacity::new(c.capacity, c.capacity_bytes.0, c.ack_threshold, true);
        Self {
            id: ProtId::UNICAST4,
            capacity: Some(capacity),
            ack_threshold: capacity.threshold,
            xmit_interval: c.xmit_interval,
            gap_delay: c.gap_delay,
            max_xmit_req_size: c.max_xmit_req_size,
            conn_expiry_timeout: c.conn_expiry_timeout,
            conn_close_timeout: c.conn_close_timeout,
            max_retransmit_time: c.max_retransmit_time,
            sync_min_interval: c.sync_min_interval,
        }
    }
}
