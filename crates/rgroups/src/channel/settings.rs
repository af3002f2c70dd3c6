//! Typed builder methods for common attributes of the protocol stack.
//!
//! Each method edits the builder's [`Config`](crate::Config). An invalid value is reported by the
//! join.

use crate::security::Keyring;
use std::net::IpAddr;
use std::time::Duration;

use rgroups_core::plan::{PlanProblem, ProtocolConfig, StackPlan};
use rgroups_core::types::attributes::AttrValue;

use super::ChannelBuilder;

/// The built-in discovery protocols.
const NETWORK_PROTOCOLS: [&str; 4] = ["PING", "MPING", "TCPPING", "SHARED_LOOPBACK_PING"];

fn is_discovery(p: &ProtocolConfig) -> bool {
    p.provider().is_some() || NETWORK_PROTOCOLS.contains(&p.name())
}

/// Replaces the transport and discovery of `plan` by those of `preset`.
pub(super) fn use_network_of(plan: &mut StackPlan, preset: &StackPlan) {
    let is_network = |p: &ProtocolConfig| p.transport().is_some() || is_discovery(p);
    plan.protocols.retain(|p| !is_network(p));
    plan.protocols.splice(..0, preset.protocols.iter().filter(|p| is_network(p)).cloned());
    let dependent =
        [("MERGE3", "multicast"), ("NAKACK2", "use_mcast_xmit"), ("GMS", "join_timeout")];
    for (protocol, attribute) in dependent {
        if let Ok(value) = preset.get(protocol, attribute) {
            // A stack without the protocol has nothing to adapt.
            let _ = plan.set(protocol, attribute, &value);
        }
    }
}

impl ChannelBuilder {
    fn set(mut self, protocol: &str, attribute: &str, value: &str) -> Self {
        let plan = self.config.plan_mut();
        *plan = std::mem::take(plan).with(protocol, attribute, value);
        self
    }

    fn set_transport(self, attribute: &str, value: &str) -> Self {
        let transport = self.config.transport().unwrap_or("UDP");
        self.set(transport, attribute, value)
    }

    /// Authenticates and encrypts every socket of this member with a key that all members share.
    /// Default: the key file that `RGROUPS_KEY_FILE` names. Without a key, a preset
    /// [stays on loopback](crate::Config::is_loopback_only).
    ///
    /// Pass a [`ClusterKey`](crate::security::ClusterKey), or a [`Keyring`] to rotate keys while the
    /// member runs. Such a group cannot have Java members. A member with another key forms a group of
    /// its own, and both sides log `RG0512`. See <https://github.com/rgroups/rgroups/blob/main/docs/guide/security.md>.
    pub fn cluster_key(mut self, keyring: impl Into<Keyring>) -> Self {
        self.config = self.config.with_cluster_key(keyring);
        self
    }

    /// Lets a preset use the network without a cluster key or mutual TLS. **Any process that can reach
    /// the member can then join its group, read its messages and evict members.** Default: off, unless
    /// `RGROUPS_INSECURE` is `1`.
    ///
    /// Otherwise such a member stays on loopback, and remote seeds, a discovery source or another bind
    /// address fail with [`ConfigError::Unprotected`](crate::ConfigError::Unprotected). A key that is
    /// configured is used either way.
    pub fn insecure(mut self) -> Self {
        self.config = self.config.insecure();
        self
    }

    /// Discovers members by contacting these `host:port` addresses; one responding seed is enough.
    /// Host names are resolved again periodically.
    ///
    /// A stack without TCPPING switches to the transport and discovery of
    /// [`Config::tcp`](crate::Config::tcp), so call this before setting the address, port or
    /// wire version.
    pub fn seeds(mut self, seeds: impl IntoIterator<Item: AsRef<str>>) -> Self {
        if self.config.plan().find("TCPPING").is_none() {
            use_network_of(self.config.plan_mut(), &StackPlan::tcp([] as [crate::Endpoint; 0]));
        }
        let seeds: Vec<String> = seeds.into_iter().map(|seed| seed.as_ref().to_owned()).collect();
        self.set("TCPPING", "initial_hosts", &seeds.join(","))
    }

    /// Discovers members through the source at `url`, which replaces the stack's discovery protocol.
    ///
    /// | URL | protocol | cargo feature |
    /// |---|---|---|
    /// | `file:///shared/members` | FILE_PING | |
    /// | `dns://orders.shop.svc`, `dns://orders:7800` | DNS_PING | `dns` for SRV records or a custom server |
    /// | `postgres://user:password@host/database` | JDBC_PING2 | `postgres` |
    /// | `mysql://user:password@host/database` | JDBC_PING2 | `mysql` |
    /// | `sqlite:///shared/members.db` | JDBC_PING2 | `sqlite` |
    /// | `k8s://namespace/app=orders` | KUBE_PING | `kubernetes` |
    /// | `s3://bucket/prefix` | S3_PING | `s3` |
    ///
    /// Query parameters set attributes of the protocol, as in
    /// `dns://_members._tcp.example.org?dns_record_type=SRV`. The coordinator removes the entries of
    /// crashed members from a store. See <https://github.com/rgroups/rgroups/blob/main/docs/guide/discovery.md>.
    ///
    /// A stack without TCP, or with MPING, switches to the transport of [`Config::tcp`](crate::Config::tcp), so call
    /// this before setting the address or port.
    pub fn discovery(mut self, url: &str) -> Self {
        let plan = self.config.plan_mut();
        match rgroups_discovery::from_url(url) {
            Ok(protocol) => {
                // A source would list all ports of the wide range that multicast discovery allows.
                if plan.find("TCP").is_none() || plan.find("MPING").is_some() {
                    use_network_of(plan, &StackPlan::tcp([] as [crate::Endpoint; 0]));
                }
                let position = plan.protocols.iter().position(is_discovery).unwrap_or(1);
                plan.protocols.retain(|p| !is_discovery(p));
                plan.protocols.insert(position, protocol);
            }
            Err(what) => plan.reject(PlanProblem::error(&[], what)),
        }
        self
    }

    /// Sets the local address, which other members must be able to reach. Default:
    /// `RGROUPS_BIND_ADDR`, or an address chosen from the host's routes.
    pub fn bind_addr(self, addr: IpAddr) -> Self {
        self.set_transport("bind_addr", &addr.to_string())
    }

    /// Sets the first port that the transport tries to bind. Default: 7800 for TCP, and an ephemeral
    /// port for UDP.
    pub fn bind_port(self, port: u16) -> Self {
        self.set_transport("bind_port", &port.to_string())
    }

    /// Sets the JGroups version whose wire format this member uses: `5.3`, `5.4`, `5.5`, or a release
    /// from 5.3.8 on, such as `5.5.2`. All members need the same minor version. Default: 5.5.6.
    pub fn wire_version(self, version: &str) -> Self {
        self.set_transport("wire_version", version)
    }

    /// Sets how long a member may be silent before it is suspected (`FD_ALL3.timeout`), and sends
    /// heartbeats six times as often. Default in the presets: 6.5 s. Verification adds 1.5 s.
    ///
    /// Use the same value on all members.
    pub fn failure_timeout(self, timeout: Duration) -> Self {
        let interval = (timeout / 6).max(Duration::from_millis(1));
        let interval = Duration::from_millis(interval.as_millis() as u64);
        let protocol = self.config.plan().heartbeats();
        self.set(protocol, "timeout", &timeout.show()).set(protocol, "interval", &interval.show())
    }
}
