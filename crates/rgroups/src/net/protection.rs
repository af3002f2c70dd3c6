//! The keys and certificates that protect the sockets of one member.

use rgroups_core::node::Port;
use rgroups_security::Keyring;
use rgroups_security::stream::TlsContext;

/// How the sockets of a member are protected.
#[derive(Clone, Debug, Default)]
pub(crate) enum Protection {
    #[default]
    None,
    /// Datagrams are sealed, and all connections use TLS.
    ClusterKey(TlsContext),
    /// The transport and STATE_SOCK use TLS. As in JGroups, other sockets use plain text.
    #[cfg_attr(not(feature = "tls"), expect(dead_code))]
    Certificates(TlsContext),
}

impl Protection {
    /// Returns the TLS settings for the connections of `port`, if they use TLS.
    pub(crate) fn tls(&self, port: Port) -> Option<&TlsContext> {
        match (self, port) {
            (Protection::ClusterKey(tls), _) | (Protection::Certificates(tls), Port::Transport) => {
                Some(tls)
            }
            (Protection::None, _) | (Protection::Certificates(_), Port::Layer(_)) => None,
        }
    }

    pub(crate) fn keyring(&self) -> Option<&Keyring> {
        self.tls(Port::Transport)?.keyring()
    }
}
