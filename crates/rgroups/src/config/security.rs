//! The security settings of a configuration, and the traffic that they leave unprotected.

use super::Config;
use super::assemble::Assembly;
use super::source::Session;
use crate::net::Protection;
use crate::security::Keyring;
use crate::types::config_report::Severity;
use crate::types::error::ConfigError;
use rgroups_core::plan::{Registry, StackPlan};
use rgroups_core::protocols::transport::TcpConfig;
use rgroups_security::stream::TlsContext;

/// The protocols of the cargo feature `encrypt`.
pub(super) const PROTOCOLS: [&str; 3] = ["SYM_ENCRYPT", "ASYM_ENCRYPT", "AUTH"];

/// Returns the protocols that this build of rgroups has, with their default attributes.
pub fn registry() -> Registry {
    let mut registry = Registry::default();
    rgroups_discovery::register(&mut registry);
    #[cfg(feature = "jgroups-objects")]
    registry.register(rgroups_core::services::counter::CounterConfig::default());
    #[cfg(feature = "encrypt")]
    {
        use rgroups_security::jgroups::{AsymEncryptConfig, AuthConfig, SymEncryptConfig};
        registry.register(SymEncryptConfig::default());
        registry.register(AsymEncryptConfig::default());
        registry.register(AuthConfig::default());
    }
    registry
}

/// Returns the transport's settings if they enable TLS.
fn tls_settings(plan: &StackPlan) -> Option<&TcpConfig> {
    plan.config::<TcpConfig>().filter(|tcp| tcp.tls_enabled)
}

impl Config {
    /// Protects every socket with a cluster key; see
    /// [`ChannelBuilder::cluster_key`](crate::ChannelBuilder::cluster_key).
    #[must_use]
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) fn with_cluster_key(mut self, keyring: impl Into<Keyring>) -> Self {
        self.keyring = Some(keyring.into());
        self
    }

    /// Returns the cluster keys, if there are any.
    #[cfg(feature = "unstable")]
    pub fn keyring(&self) -> Option<&Keyring> {
        self.keyring.as_ref()
    }

    /// Returns whether there is a cluster key, TLS, SYM_ENCRYPT, ASYM_ENCRYPT or AUTH.
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) fn has_security(&self) -> bool {
        self.keyring.is_some()
            || tls_settings(&self.plan).is_some()
            || PROTOCOLS.iter().any(|name| self.plan.find(name).is_some())
    }

    /// Loads any certificates, and returns the protection of a member's sockets.
    pub(crate) fn protection(&self) -> Result<Protection, ConfigError> {
        let protection = match (&self.keyring, tls_settings(&self.plan)) {
            (None, None) => Ok(Protection::None),
            (Some(keyring), None) => Ok(Protection::ClusterKey(TlsContext::with_keyring(keyring))),
            (Some(_), Some(_)) => {
                Err("TCP.tls.enabled=true cannot be combined with a cluster key, which \
                                       uses TLS by itself; remove one of them"
                    .to_owned())
            }
            #[cfg(feature = "tls")]
            (None, Some(tcp)) => TlsContext::with_certificates(tcp).map(Protection::Certificates),
            #[cfg(not(feature = "tls"))]
            (None, Some(_)) => Err(NO_TLS.to_owned()),
        };
        protection.map_err(|problem| ConfigError::Stack(vec![problem]))
    }
}

const NO_TLS: &str =
    "TCP.tls.enabled=true requires the cargo feature `tls` of rgroups (`standard` for the command)";

/// Returns the severity of an unclear value, which JGroups replaces by a default. It is an error if
/// that default turns security off.
pub(super) fn severity_of_fallback(attribute: &str) -> Severity {
    match attribute {
        "tls.enabled" | "tls.client_auth" | "tls.allowed_names" | "diag.passcode" => {
            Severity::Error
        }
        _ => Severity::Warning,
    }
}

/// Reports what the security settings of a stack file leave unprotected.
pub(super) fn check(session: &mut Session, assembly: &Assembly) {
    let has = |name: &str| assembly.plan.find(name).is_some();
    let mut report = |severity, code, protocol: &str, message: String| {
        let at =
            assembly.protocol_spans.iter().find(|(name, _)| *name == protocol).map(|(_, at)| *at);
        session.report(severity, code, at, message);
    };
    if tls_settings(&assembly.plan).is_some() {
        if cfg!(not(feature = "tls")) {
            report(Severity::Error, "RG0114", "TCP", NO_TLS.to_owned());
        }
        let plain = ["FD_SOCK2", "FD_SOCK", "MPING"].into_iter().filter(|name| has(name));
        let plain: Vec<&str> =
            plain.chain(assembly.plan.diag.enabled.then_some("diagnostics")).collect();
        if !plain.is_empty() {
            let message = format!(
                "TLS does not protect the sockets of {}, as in JGroups",
                plain.join(" and ")
            );
            report(Severity::Note, "RG0503", "TCP", message);
        }
    }
    let encryption = ["SYM_ENCRYPT", "ASYM_ENCRYPT"].into_iter().find(|name| has(name));
    if let Some(name) = encryption {
        let message = format!(
            "{name} hides only the payloads of the protocols above it. Headers, member names, the cluster \
             name, discovery, failure detection, STATE_SOCK and diagnostics stay in plain text, and a \
             process without the key can forge, alter and replay messages"
        );
        report(Severity::Note, "RG0503", name, message);
    }
    if encryption == Some("ASYM_ENCRYPT") && !has("AUTH") {
        let message = "ASYM_ENCRYPT without AUTH gives the group key to any process that joins";
        report(Severity::Warning, "RG0503", "ASYM_ENCRYPT", message.to_owned());
    }
    if has("AUTH") {
        let message = "AUTH checks only joins and merges. It encrypts nothing, tokens can be replayed, \
                       addresses and names can be forged, and all other messages are accepted without a token";
        report(Severity::Note, "RG0503", "AUTH", message.to_owned());
    }
}
