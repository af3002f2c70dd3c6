//! Keeps a member without authentication off the network, unless its user asks for that
//! (docs/internals/security.md).

use super::{Config, presets};
use crate::net::bind::{self, BindChoice, BindOrigin, IpVersion};
use crate::security::Keyring;
use crate::types::error::{ConfigError, ConnectError};
use rgroups_core::Endpoint;
use rgroups_core::protocols::discovery::TcpPingConfig;
use rgroups_core::protocols::transport::{ClientAuth, TcpConfig};
use std::ffi::OsString;

const KEY_FILE_VARIABLE: &str = "RGROUPS_KEY_FILE";
const INSECURE_VARIABLE: &str = "RGROUPS_INSECURE";

/// Where a member may listen if it has neither a cluster key nor mutual TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exposure {
    Loopback,
    AnyAddress,
}

impl Config {
    /// Lets a preset use the network without a cluster key or mutual TLS; see
    /// [`ChannelBuilder::insecure`](crate::ChannelBuilder::insecure).
    #[must_use]
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) fn insecure(self) -> Self {
        Self { exposure: Exposure::AnyAddress, ..self }
    }

    /// Returns whether a member stays on loopback, because this is a preset without a cluster key,
    /// mutual TLS or [`insecure`](crate::ChannelBuilder::insecure). `RGROUPS_KEY_FILE` and `RGROUPS_INSECURE` count too.
    #[must_use]
    pub fn is_loopback_only(&self) -> bool {
        let tcp = self.plan.config::<TcpConfig>();
        let has_mutual_tls =
            tcp.is_some_and(|c| c.tls_enabled && c.tls_client_auth == ClientAuth::Need);
        let has_key = self.keyring.is_some() || std::env::var_os(KEY_FILE_VARIABLE).is_some();
        let is_insecure = is_on(std::env::var_os(INSECURE_VARIABLE)) == Ok(true);
        self.exposure == Exposure::Loopback
            && self.has_sockets()
            && !has_key
            && !has_mutual_tls
            && !is_insecure
    }

    pub(crate) fn has_sockets(&self) -> bool {
        matches!(self.transport(), Some("UDP" | "TCP"))
    }

    /// Loads the key file that the environment names, and validates `RGROUPS_INSECURE`.
    pub(crate) fn apply_environment(&mut self) -> Result<(), ConfigError> {
        is_on(std::env::var_os(INSECURE_VARIABLE))?;
        self.load_default_key(std::env::var_os(KEY_FILE_VARIABLE))
    }

    fn load_default_key(&mut self, file: Option<OsString>) -> Result<(), ConfigError> {
        if let Some(file) = file
            && self.keyring.is_none()
            && self.has_sockets()
        {
            let keyring = Keyring::from_file(file);
            self.keyring = Some(keyring.map_err(|e| ConfigError::KeyFile(e.to_string()))?);
        }
        Ok(())
    }

    /// Selects the address of a member that [stays on loopback](Config::is_loopback_only), or returns
    /// the setting that would need the network.
    pub(super) fn choose_loopback(
        &self,
        requested: Option<&str>,
        version: Option<IpVersion>,
    ) -> Result<BindChoice, ConnectError> {
        let choose = |rules| {
            bind::choose_bind_addr(rules, version).map_err(|e| super::no_address("bind_addr", e))
        };
        let diag = &self.plan.diag;
        if diag.enabled {
            if let Some(rules) = &diag.bind_addr
                && !choose(Some(rules.as_str()))?.ip.is_loopback()
            {
                return Err(ConfigError::Unprotected { setting: "diag.bind_addr".into() }.into());
            }
            let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
            if interfaces.iter().any(|i| !i.is_loopback() && diag.names_interface(&i.name)) {
                let setting = "diag.bind_interfaces".into();
                return Err(ConfigError::Unprotected { setting }.into());
            }
        }
        let choice = choose(requested.filter(|rules| *rules != presets::DEFAULT_BIND_ADDR))?;
        let setting = if choice.origin == BindOrigin::Default {
            match self.remote_discovery() {
                Some(setting) => setting,
                None => {
                    let rule = "there is no cluster key".to_owned();
                    return Ok(BindChoice {
                        rule,
                        origin: BindOrigin::Default,
                        ..choose(Some("LOOPBACK"))?
                    });
                }
            }
        } else if choice.ip.is_loopback() {
            return Ok(choice);
        } else {
            format!("the bind address {choice}")
        };
        Err(ConfigError::Unprotected { setting }.into())
    }

    /// Describes the seed or the discovery source that is meant for other hosts, if there is one.
    fn remote_discovery(&self) -> Option<String> {
        let seeds = self.plan.config::<TcpPingConfig>().map_or(&[][..], |c| &c.initial_hosts);
        let is_remote = |seed: &&Endpoint| seed.addr().is_none_or(|at| !at.ip().is_loopback());
        if let Some(seed) = seeds.iter().find(is_remote) {
            return Some(format!("the seed {seed}"));
        }
        let source = self.plan.protocols.iter().find(|protocol| protocol.provider().is_some())?;
        Some(format!("discovery through {}", source.name()))
    }
}

/// Parses the value of `RGROUPS_INSECURE`.
fn is_on(value: Option<OsString>) -> Result<bool, ConfigError> {
    match value.unwrap_or_default().to_str() {
        Some("1" | "true") => Ok(true),
        Some("" | "0" | "false") => Ok(false),
        _ => Err(ConfigError::Stack(vec![format!(
            "{INSECURE_VARIABLE} must be 1, true, 0 or false"
        )])),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Diagnose;
    use crate::security::{ClusterKey, key_file};

    const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

    #[test]
    fn presets_stay_on_loopback() {
        let named = ["udp", "udp.xml", "udp-new", "tcp"].map(|name| Config::load(name).unwrap());
        for config in named.into_iter().chain([Config::udp(), Config::tcp([])]) {
            let choice = config.bind_choice().unwrap().unwrap();
            assert!(choice.ip.is_loopback() && choice.rule.contains("no cluster key"), "{choice}");
        }
    }

    #[test]
    fn network_needs_a_key_mutual_tls_or_consent() {
        let seeded = |seed: &str| Config::tcp([seed.parse().unwrap()]);
        let diagnostics = Config::tcp([]).set("TCP", "diag.enabled", "true").unwrap();
        for (config, setting) in [
            (diagnostics.set("TCP", "diag.bind_addr", "192.0.2.2").unwrap(), "diag.bind_addr"),
            (seeded("192.0.2.1:7800"), "192.0.2.1"),
            (seeded("node1:7800"), "node1"),
            (Config::discovery("dns://orders").unwrap(), "DNS_PING"),
            (Config::tcp([]).set("TCP", "bind_addr", "192.0.2.2").unwrap(), "192.0.2.2"),
        ] {
            let error = config.bind_choice().unwrap_err();
            assert_eq!(error.code(), "RG0530");
            for text in [setting, "RGROUPS_KEY_FILE", "RGROUPS_INSECURE=1"] {
                assert!(error.to_string().contains(text), "{error}");
            }
            let tls = config.clone().set("TCP", "tls.enabled", "true").unwrap();
            assert!(tls.is_loopback_only(), "any client could connect");
            assert!(!tls.set("TCP", "tls.client_auth", "NEED").unwrap().is_loopback_only());
            assert!(!config.clone().insecure().is_loopback_only());
            assert!(
                !config.with_cluster_key(KEY.parse::<ClusterKey>().unwrap()).is_loopback_only()
            );
        }
        let file = Config::from_xml("<config><include file='udp.xml'/></config>").unwrap();
        assert!(!file.is_loopback_only());
        assert!(is_on(Some("no".into())).is_err());
    }

    #[test]
    fn key_file_of_the_environment_is_used_or_refused() {
        let file = std::env::temp_dir().join(format!("rgroups-exposure-{}", std::process::id()));
        let mut config = Config::udp();
        for unusable in [file.as_os_str(), "".as_ref(), KEY.as_ref()] {
            let error = config.load_default_key(Some(unusable.into())).unwrap_err();
            assert_eq!(error.code(), "RG0501");
            assert!(!error.to_string().contains(KEY), "{error}");
        }
        let key: ClusterKey = KEY.parse().unwrap();
        key_file::create(&file, &key.clone().into()).unwrap();
        config.load_default_key(Some(file.clone().into())).unwrap();
        std::fs::remove_file(file).unwrap();
        assert_eq!(config.keyring().unwrap().primary(), key.id());
    }
}
