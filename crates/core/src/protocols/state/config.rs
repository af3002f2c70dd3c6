//! Configuration of STATE_TRANSFER, STATE and STATE_SOCK.

use super::variant::ProtocolVariant;
use crate::types::attributes::ByteSize;
use crate::types::bind_addr::BindAddr;

use core::time::Duration;

crate::attributes! {
    /// Settings of STATE_TRANSFER (`org.jgroups.protocols.pbcast.STATE_TRANSFER`).
    pub struct StateTransferConfig for "STATE_TRANSFER" {
        /// Maximum bytes of multicasts without flow control that are held during a state transfer.
        /// If more arrive, the transfer fails. Multicasts with flow control are subject to
        /// backpressure instead. Default 16M. Not in JGroups.
        max_held_bytes: ByteSize = ByteSize(16_000_000),
    }
}

crate::attributes! {
    /// Settings of STATE (`org.jgroups.protocols.pbcast.STATE`), which streams the state in chunks.
    pub struct StateConfig for "STATE" {
        /// Maximum size of a chunk, in bytes. Each chunk is one message. Default 8192.
        buffer_size: ByteSize = ByteSize(8192),
        /// Maximum number of requesters served concurrently. Further requests are queued. Default
        /// 5.
        max_pool: u64 = 5,
        /// Maximum bytes of state that are in flight to this member or not yet read by its
        /// application. This bounds memory use on both sides. A JGroups provider is limited only by
        /// UFC. Default 2M. Not in JGroups.
        window: ByteSize = ByteSize(2_000_000),
        /// How long a provider may be unresponsive before the state is requested from the next
        /// member. If there is no other member, the requester keeps waiting. 0 disables this
        /// failover. Default 20 s. Not in JGroups.
        takeover_after: Duration = Duration::from_secs(20),
        /// Maximum bytes of multicasts without flow control that are held during a state transfer.
        /// If more arrive, the transfer fails. Default 16M. Not in JGroups.
        max_held_bytes: ByteSize = ByteSize(16_000_000),
    }
}

crate::attributes! {
    /// Settings of STATE_SOCK (`org.jgroups.protocols.pbcast.STATE_SOCK`), which streams the state
    /// over a dedicated TCP connection. A provider opens its listening socket on the first request.
    pub struct StateSockConfig for "STATE_SOCK" {
        /// Size of each read and write, and of the socket buffers, in bytes. Default 8192.
        buffer_size: ByteSize = ByteSize(8192),
        /// Maximum number of requesters served concurrently. Further requests are queued. Default
        /// 5.
        max_pool: u64 = 5,
        /// The address to listen on. Default: the transport's bind address.
        bind_addr: Option<BindAddr> = None,
        /// The port to listen on. Default 0: any free port.
        bind_port: u16 = 0,
        /// The address to advertise instead of the bound one, for use behind NAT, or a rule that
        /// selects it. Default: the transport's external address, if it has one.
        external_addr: Option<BindAddr> = None,
        /// The port to advertise instead of the bound one. Default 0: the bound port.
        external_port: u16 = 0,
        /// Size of the socket's receive buffer, in bytes. Default 0: the OS default.
        recv_buf_size: ByteSize = ByteSize(0),
        /// How long a provider may be unresponsive before the state is requested from the next
        /// member, if there is one. 0 disables this failover. Default 20 s. Not in JGroups.
        takeover_after: Duration = Duration::from_secs(20),
        /// Maximum bytes of multicasts without flow control that are held during a state transfer.
        /// If more arrive, the transfer fails. Default 16M. Not in JGroups.
        max_held_bytes: ByteSize = ByteSize(16_000_000),
    }
}

/// The settings of [`StateTransfer`](super::StateTransfer), derived from any of the three
/// configurations.
#[derive(Clone, Debug, Default)]
pub struct StateSettings {
    pub(super) variant: ProtocolVariant,
    pub(super) max_held_bytes: u64,
    pub(super) chunk_size: usize,
    pub(super) max_pool: usize,
    pub(super) window: u64,
    pub(super) takeover_after: Duration,
}

/// Clamps a chunk size or pool size to `1..=usize::MAX`.
fn at_least_one(n: u64) -> usize {
    usize::try_from(n.max(1)).unwrap_or(usize::MAX)
}

impl From<StateTransferConfig> for StateSettings {
    fn from(c: StateTransferConfig) -> Self {
        Self {
            variant: ProtocolVariant::SingleMessage,
            max_held_bytes: c.max_held_bytes.0,
            chunk_size: usize::MAX,
            max_pool: usize::MAX,
            window: 0,
            takeover_after: Duration::ZERO,
        }
    }
}

impl From<StateConfig> for StateSettings {
    fn from(c: StateConfig) -> Self {
        Self {
            variant: ProtocolVariant::Streamed,
            max_held_bytes: c.max_held_bytes.0,
            chunk_size: at_least_one(c.buffer_size.0),
            max_pool: at_least_one(c.max_pool),
            window: c.window.0.max(1),
            takeover_after: c.takeover_after,
        }
    }
}

impl From<StateSockConfig> for StateSettings {
    fn from(c: StateSockConfig) -> Self {
        Self {
            variant: ProtocolVariant::Socket,
            max_held_bytes: c.max_held_bytes.0,
            chunk_size: at_least_one(c.buffer_size.0),
            max_pool: at_least_one(c.max_pool),
            window: 0,
            takeover_after: c.takeover_after,
        }
    }
}
