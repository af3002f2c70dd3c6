//! TLS for TCP connections, authenticated by a cluster key or by certificates.
//!
//! A [`TlsContext`] holds the settings of one member, and creates a [`Session`] for each connection.

mod blocking;
#[cfg(feature = "tls")]
mod certificates;
mod cluster_key;
mod expiry;
#[cfg(feature = "tls")]
mod names;
mod proofs;
mod session;
#[cfg(feature = "tls")]
mod trust;

pub use blocking::Stream;
#[cfg(feature = "tls")]
pub use certificates::SelfTest;
pub use expiry::Validity;
pub use session::Session;

use crate::{Keyring, Rejected, Service};
use rgroups_core::Rejection;
use rustls::{ClientConfig, ServerConfig};
use std::sync::{Arc, PoisonError, RwLock};
use std::task::Waker;
use std::time::Duration;

/// The time that a peer has for its TLS handshake. A JVM that has just started needs over a second.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The response of a member without TLS to a TLS handshake. It starts with the cookie of the JGroups
/// handshake, so that a [`Session`] rejects it as [`Rejection::PlainText`].
pub const PLAIN_TEXT_NOTICE: &[u8] = b"bela: this member does not use TLS\n";

/// Checks the first bytes of a connection that does not use TLS.
///
/// # Errors
///
/// Returns [`Rejection::Encrypted`] if they are a TLS handshake or alert.
pub fn require_plain_text(first_bytes: &[u8]) -> Result<(), Rejected> {
    if !matches!(first_bytes, [0x15 | 0x16, 0x03, ..]) {
        return Ok(());
    }
    let detail = "the peer uses a cluster key or tls.enabled, and this member has neither";
    Err(Rejected::new(Rejection::Encrypted, detail))
}

/// The side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// It has opened the connection.
    Client,
    /// It has accepted the connection.
    Server,
}

/// The settings of both sides.
struct Configs {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    /// `None` with a cluster key.
    validity: Option<Validity>,
}

impl Configs {
    /// Disables session resumption, which would skip the check of the current keys and certificates.
    fn new(mut client: ClientConfig, mut server: ServerConfig) -> Self {
        client.resumption = rustls::client::Resumption::disabled();
        client.enable_sni = false;
        server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Self { client: Arc::new(client), server: Arc::new(server), validity: None }
    }
}

/// The TLS settings of one member. Clones share them.
#[derive(Clone)]
pub struct TlsContext {
    /// Replaced when the certificates are reloaded.
    configs: Arc<RwLock<Configs>>,
    keyring: Option<Keyring>,
}

impl std::fmt::Debug for TlsContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsContext").field("keyring", &self.keyring).finish_non_exhaustive()
    }
}

impl TlsContext {
    /// Creates a context in which both sides prove that they have a key of `keyring`. It serves
    /// [`Service::Transport`]; see [`TlsContext::for_service`].
    pub fn with_keyring(keyring: &Keyring) -> Self {
        // Seeding the generator can be slow, and must not delay the first handshake. That handshake
        // reports any error.
        let _ = crate::key::random::<1>();
        let configs = Arc::new(RwLock::new(cluster_key::configs(keyring, Service::Transport)));
        Self { configs, keyring: Some(keyring.clone()) }
    }

    /// Returns the context for the connections of `service`. With a cluster key, a handshake between
    /// different services fails. Certificates do not distinguish services, because JGroups does not.
    #[must_use]
    pub fn for_service(&self, service: Service) -> Self {
        let mut context = self.clone();
        if let Some(keyring) = &self.keyring {
            context.configs = Arc::new(RwLock::new(cluster_key::configs(keyring, service)));
        }
        context
    }

    /// Returns the keyring, unless the context uses certificates.
    pub fn keyring(&self) -> Option<&Keyring> {
        self.keyring.as_ref()
    }

    /// Returns the validity of the current certificate, unless the context uses a cluster key.
    pub fn validity(&self) -> Option<Validity> {
        self.configs.read().unwrap_or_else(PoisonError::into_inner).validity
    }

    /// Wakes `waker`, for as long as it exists, whenever the sessions need [`Session::check_keys`].
    pub fn subscribe(&self, waker: &Arc<Waker>) {
        self.keyring.iter().for_each(|keyring| keyring.subscribe(waker));
    }

    /// Returns a number that changes whenever the sessions need [`Session::check_keys`].
    pub fn keys_version(&self) -> u64 {
        self.keyring.as_ref().map_or(0, Keyring::version)
    }

    /// Starts the session of a new connection.
    ///
    /// # Errors
    ///
    /// Fails if rustls cannot start a handshake, for example without random bytes.
    pub fn session(&self, side: Side) -> Result<Session, Rejected> {
        let configs = self.configs.read().unwrap_or_else(PoisonError::into_inner);
        Session::new(&configs, side, self.keyring.as_ref())
    }
}

#[cfg(test)]
mod tests;
