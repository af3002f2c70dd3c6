//! The services that share a cluster key.

use rgroups_wire::ProtId;

/// A use of the cluster key. Each has its own derived keys, so that the traffic of one service cannot
/// be redirected to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// The transport, and the discovery requests of MPING.
    Transport,
    /// The connections of the layer with this protocol id, such as FD_SOCK2.
    Layer(ProtId),
    /// STATE_SOCK.
    State,
    /// Diagnostics, over UDP and TCP.
    Diagnostics,
}

impl Service {
    /// Returns the name of the service in key derivation and in ALPN (RFC 7301).
    pub(crate) fn label(self) -> Vec<u8> {
        match self {
            Service::Transport => "rgroups/1/transport".into(),
            Service::Layer(id) => format!("rgroups/1/layer/{}", id.0).into(),
            Service::State => "rgroups/1/state".into(),
            Service::Diagnostics => "rgroups/1/diagnostics".into(),
        }
    }
}
