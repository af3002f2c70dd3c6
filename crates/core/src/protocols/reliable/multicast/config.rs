//! The NAKACK2 and NAKACK4 configurations, and the settings derived from either.

use super::super::ack_tracker::Capacity;
use super::super::window::Limits;
use crate::types::attributes::ByteSize;
use crate::wire::ProtId;
use core::time::Duration;

crate::attributes! {
    /// Reliable multicast that retains messages until STABLE reports them stable (JGroups
    /// `NAKACK2`).
    pub struct Nakack2Config for "NAKACK2" {
        /// Interval at which missing messages are requested again and the last sequence number is
        /// announced again. Default 1 s.
        xmit_interval: Duration = Duration::from_secs(1),
        /// How long a message must be missing before it is first requested, ahead of the periodic
        /// requests. The delay grows automatically if messages are reordered, and drops to a fifth
        /// if they are only lost. Do not set it below the network's reordering delay. A value of
        /// xmit_interval or more disables early requests. Default 5 ms. Not in JGroups.
        gap_delay: Duration = Duration::from_millis(5),
        /// Delay between the last multicast of a burst and the first announcement of its sequence
        /// number. Default 20 ms. Not in JGroups, which announces at the next xmit_interval.
        announce_delay: Duration = Duration::from_millis(20),
        /// Whether to announce the last sequence number of a burst, so that receivers detect the
        /// loss of its last message. Default true.
        resend_last_seqno: bool = true,
        /// Whether to retransmit by multicast, for transports on which a multicast is a single
        /// packet. Default true; the TCP presets set false.
        use_mcast_xmit: bool = true,
        /// Maximum span of one retransmission request, in sequence numbers (8 per byte). Default
        /// 9,600, which fits into a 1,400-byte packet.
        max_xmit_req_size: u32 = 9600,
        /// Whether to discard other members' messages on delivery. Otherwise they are retained
        /// until stable, so that they can be retransmitted if their sender fails. Default false
        /// (JGroups: true).
        discard_delivered_msgs: bool = false,
        /// Maximum bytes of delivered messages retained per sender. Beyond it the oldest are
        /// evicted. Do not set it below twice STABLE.max_bytes plus MFC.max_credits. Default 12 MB.
        /// Not in JGroups.
        retain_limit: ByteSize = ByteSize(12_000_000),
        /// Maximum bytes of this member's multicasts that are not yet stable. At the limit, new
        /// multicasts wait until the total falls to three quarters of it. Default 0, which the
        /// stack builder replaces with three times STABLE.max_bytes plus twice MFC.max_credits, or
        /// with no limit if STABLE does not report by volume. In a view with JGroups members, up to
        /// 15 times as many bytes that they have received do not count. Not in JGroups.
        own_limit: ByteSize = ByteSize(0),
        /// Maximum number of multicasts per sender that are queued until the join is complete.
        /// Default 50.
        become_server_queue_size: u32 = 50,
    }
}

crate::attributes! {
    /// Reliable multicast that uses acknowledgements for purging and backpressure (JGroups
    /// `NAKACK4`).
    pub struct Nakack4Config for "NAKACK4" {
        /// Maximum number of this member's multicasts that not all members have acknowledged.
        /// Further sends wait. A member acknowledges a message once its application has consumed
        /// it. Default 16,384 (6,000 in the udp-new preset, 8,192 in tcp-new).
        capacity: u32 = 16_384,
        /// Maximum payload bytes of unacknowledged multicasts. Applies only in groups without
        /// JGroups members, which acknowledge by message count alone. Default 16 MB. Not in
        /// JGroups.
        capacity_bytes: ByteSize = ByteSize(16_000_000),
        /// Number of messages from one sender after which an acknowledgement is sent immediately
        /// instead of at the next xmit_interval. Default 0, which means a quarter of `capacity`.
        ack_threshold: u32 = 0,
        /// If true, senders never wait for the window, and flow control (MFC) must limit them
        /// instead. Default false.
        dynamic_buffers: bool = false,
        /// Interval at which missing messages are requested again, pending acknowledgements are
        /// sent, and the last sequence number is announced until all members have acknowledged it.
        /// Default 1 s.
        xmit_interval: Duration = Duration::from_secs(1),
        /// How long a message must be missing before it is first requested, ahead of the periodic
        /// requests. See NAKACK2.gap_delay. Default 5 ms. Not in JGroups.
        gap_delay: Duration = Duration::from_millis(5),
        /// Delay between the last multicast of a burst and the first announcement of its sequence
        /// number. Default 20 ms. Not in JGroups, which announces at the next xmit_interval.
        announce_delay: Duration = Duration::from_millis(20),
        /// Whether to retransmit by multicast, for transports on which a multicast is a single
        /// packet. Default true; the TCP presets set false.
        use_mcast_xmit: bool = true,
        /// Maximum span of one retransmission request, in sequence numbers (8 per byte). Default
        /// 9,600, which fits into a 1,400-byte packet.
        max_xmit_req_size: u32 = 9600,
        /// Maximum number of multicasts per sender that are queued until the join is complete.
        /// Default 50.
        become_server_queue_size: u32 = 50,
    }
}

/// How windows are purged.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purging {
    /// STABLE reports which messages all members have delivered. New multicasts wait while this
    /// member has `own_limit` bytes of unstable messages (0: no limit).
    ByStability { own_limit: u64 },
    /// Every member acknowledges the messages it has consumed.
    ByAcknowledgement(Capacity),
}

impl Default for Purging {
    fn default() -> Self {
        Self::ByStability { own_limit: 0 }
    }
}

/// The settings of [`ReliableMulticast`](super::ReliableMulticast), converted from a
/// [`Nakack2Config`] or a [`Nakack4Config`].
#[derive(Clone, Copy, Debug, Default)]
pub struct MulticastSettings {
    pub(super) id: ProtId,
    pub(super) purging: Purging,
    pub(super) xmit_interval: Duration,
    pub(super) gap_delay: Duration,
    pub(super) announce_delay: Duration,
    /// Whether the last sequence number of a burst is announced.
    pub(super) announces: bool,
    pub(super) use_mcast_xmit: bool,
    pub(super) max_xmit_req_size: u32,
    /// The limits of the receive windows.
    pub(super) limits: Limits,
    /// Maximum number of multicasts per sender that are queued until the join is complete.
    pub(super) early_messages: usize,
}

impl From<Nakack2Config> for MulticastSettings {
    fn from(c: Nakack2Config) -> Self {
        let bytes = c.retain_limit.0;
        Self {
            id: ProtId::NAKACK2,
            purging: Purging::ByStability { own_limit: c.own_limit.0 },
            xmit_interval: c.xmit_interval,
            gap_delay: c.gap_delay,
            announce_delay: c.announce_delay,
            announces: c.resend_last_seqno,
            use_mcast_xmit: c.use_mcast_xmit,
            max_xmit_req_size: c.max_xmit_req_size,
            limits: Limits {
                max_buffered_bytes: bytes,
                sender_capacity: 0,
                max_retained_bytes: (!c.discard_delivered_msgs).then_some(bytes),
            },
            early_messages: c.become_server_queue_size as usize,
        }
    }
}

impl From<Nakack4Config> for MulticastSettings {
    fn from(c: Nakack4Config) -> Self {
        let bytes = c.capacity_bytes.0;
        let capacity = Capacity::new(c.capacity, bytes, c.ack_threshold, !c.dynamic_buffers);
        Self {
            id: ProtId::NAKACK4,
            purging: Purging::ByAcknowledgement(capacity),
            xmit_interval: c.xmit_interval,
            gap_delay: c.gap_delay,
            announce_delay: c.announce_delay,
            // Without announcements, the loss of the last acknowledgement would block the sender
            // permanently.
            announces: true,
            use_mcast_xmit: c.use_mcast_xmit,
            max_xmit_req_size: c.max_xmit_req_size,
            limits: Limits {
                max_buffered_bytes: capacity.bytes,
                sender_capacity: capacity.messages,
                max_retained_bytes: None,
            },
            early_messages: c.become_server_queue_size as usize,
        }
    }
}
