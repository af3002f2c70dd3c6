//! The state transfer mode of a stack.

use crate::config::Config;
use crate::net::External;
use crate::net::Protection;
use crate::types::error::ConnectError;
use rgroups_core::node::Port;
use rgroups_core::protocols::state::{StateConfig, StateSockConfig};
use rgroups_core::protocols::transport::TransportConfig;
use rgroups_security::Service;
use rgroups_security::stream::TlsContext;
use std::net::IpAddr;
use std::time::Duration;

/// The stack's state transfer protocol, with the settings that the driver needs.
#[derive(Clone, Debug)]
pub(crate) enum TransferMode {
    /// STATE_TRANSFER, or no protocol: the state is sent in one message.
    Whole,
    /// STATE: the state is sent in chunks of about `size` bytes.
    Parts { size: usize },
    /// STATE_SOCK: the state is sent over a TCP connection.
    Socket(SocketSettings),
}

/// The socket settings of STATE_SOCK.
#[derive(Clone, Debug)]
pub(crate) struct SocketSettings {
    pub(super) ip: IpAddr,
    pub(super) port: u16,
    pub(super) external: External,
    /// The size of each read or write, in bytes.
    pub(super) buffer: usize,
    /// The receive buffer size of the listening socket, in bytes. 0 selects the OS default.
    pub(super) recv_buf: usize,
    /// The transfer fails if the peer is silent for this long.
    pub(super) idle_timeout: Duration,
    /// The TLS settings, which are those of the transport.
    pub(super) tls: Option<TlsContext>,
}

/// The idle timeout that applies if `takeover_after` is zero, so that a socket always times out.
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

impl TransferMode {
    /// Returns the mode of a stack whose transport is bound to `bound`.
    pub(crate) fn of(
        config: &Config,
        bound: IpAddr,
        protection: &Protection,
    ) -> Result<Self, ConnectError> {
        let bytes = |n: u64| usize::try_from(n.max(1)).unwrap_or(usize::MAX);
        if let Some(c) = config.plan().config::<StateConfig>() {
            return Ok(TransferMode::Parts { size: bytes(c.buffer_size.0) });
        }
        let Some(c) = config.plan().config::<StateSockConfig>() else {
            return Ok(TransferMode::Whole);
        };
        let transport = config.plan().transport();
        let external = c
            .external_addr
            .as_ref()
            .or(transport.as_ref().and_then(TransportConfig::external_addr));
        let idle_timeout =
            if c.takeover_after.is_zero() { DEFAULT_IDLE_TIMEOUT } else { c.takeover_after };
        Ok(TransferMode::Socket(SocketSettings {
            ip: config.resolve_bind_addr(c.bind_addr.as_ref())?.unwrap_or(bound),
            port: c.bind_port,
            external: External {
                addr: Config::resolve_external_addr(external, bound)?,
                port: c.external_port,
            },
            buffer: bytes(c.buffer_size.0),
            recv_buf: usize::try_from(c.recv_buf_size.0).unwrap_or(usize::MAX),
            idle_timeout,
            tls: protection.tls(Port::Transport).map(|tls| tls.for_service(Service::State)),
        }))
    }
}
