//! Stack configuration: presets, XML and TOML files, and per-attribute overrides.
//!
//! A file is loaded in four stages:
//!
//! 1. [`files`] locates the file and its includes.
//! 2. [`xml`] or [`toml`] parses the text into elements with source spans.
//! 3. [`assemble`] builds a stack plan from the elements. It uses [`property`], [`units`],
//!    [`names`] and [`ignored_attributes`] to interpret names and values.
//! 4. [`cross`] checks the protocols and their attributes against each other.
//!
//! All stages add their diagnostics to one [`source::Session`], which becomes a [`ConfigReport`].

mod assemble;
mod bind_rule;
mod cross;
mod discovery;
mod exposure;
mod files;
mod ignored_attributes;
mod initial_hosts;
mod load;
mod names;
mod nested;
mod order;
mod presets;
mod property;
mod security;
mod source;
mod toml;
mod units;
#[cfg(feature = "unstable")]
mod write;
mod xml;

pub use load::ConfigLoader;
#[cfg(feature = "unstable")]
pub use presets::presets;
pub use security::registry;
#[cfg(feature = "unstable")]
pub use write::StackFile;

use crate::discovery::{DnsPingConfig, RecordType, look_up_before_binding};
use crate::net::bind::{BindChoice, BindOrigin, IpVersion, Peers, choose_for_peers};
use crate::net::mping::MpingPlan;
use crate::net::tcp::ListenPlan;
use crate::net::udp::UdpPlan;
use crate::net::{External, NetPlan, TransportPlan, bind};
use crate::types::error::{ConfigError, ConnectError};
use crate::{ConfigReport, Severity};
use exposure::Exposure;
use rgroups_core::{Endpoint, VecMap};

use rgroups_core::plan::{DIAG_PREFIX, PlanProblem, ProtocolConfig, StackPlan};
use rgroups_core::protocols::discovery::{LocalPingConfig, MpingConfig, PingConfig, TcpPingConfig};
use rgroups_core::protocols::reliable::Nakack2Config;
use rgroups_core::protocols::rsvp::RsvpConfig;
use rgroups_core::protocols::transport::{TransportConfig, UdpConfig};
use rgroups_core::types::attributes::{AttrError, Attributes, nearest};
use rgroups_core::types::bind_addr::BindAddr;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The protocol stack of a channel and the attributes of each protocol.
///
/// A `Config` is plain data. It is cheap to clone and can be used for any number of channels.
///
/// Unless it comes from a stack file, its members [stay on loopback](Config::is_loopback_only) until
/// they have a [cluster key](crate::ChannelBuilder::cluster_key).
#[derive(Clone, Debug)]
pub struct Config {
    plan: StackPlan,
    /// The origin of each overridden value, by protocol and attribute.
    origins: VecMap<(String, String), String>,
    /// The origin of all other values: `preset` or `default`.
    base: &'static str,
    report: Arc<ConfigReport>,
    keyring: Option<crate::security::Keyring>,
    exposure: Exposure,
}

/// The effective value of one attribute, as returned by [`Config::explain`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Setting {
    /// The protocol name.
    pub protocol: String,
    /// The attribute name.
    pub attribute: String,
    /// The value, formatted as text.
    pub value: String,
    /// The origin of the value: `preset`, `default`, `derived` (from another attribute), `set` (by
    /// the program), or a source location such as `udp.xml:9` or `-D MFC.max_credits=2M`.
    pub origin: String,
    /// The description of the attribute.
    pub doc: String,
}

impl Default for Config {
    /// Returns the stack to start with: members connect over TCP, and discover each other on the same
    /// network by IP multicast (JGroups `TCP` and `MPING`). It needs no settings on one host or on a LAN.
    ///
    /// Each member listens on the first free port from 7800 to 7899, and on that port plus 100. Without
    /// IP multicast, as in most clouds, add [`seeds`](crate::ChannelBuilder::seeds) or a
    /// [`discovery`](crate::ChannelBuilder::discovery) source.
    fn default() -> Self {
        Self::from_plan(StackPlan::tcp_mping())
    }
}

impl Config {
    /// Returns the UDP preset, in which members on the same network discover each other by IP
    /// multicast.
    ///
    /// The stack corresponds to JGroups' `udp.xml` and interoperates with it.
    #[must_use]
    pub fn udp() -> Self {
        Self::from_plan(StackPlan::udp())
    }

    /// Returns the TCP preset, for networks without IP multicast.
    ///
    /// Members discover each other by contacting `initial_hosts`; one responding host is enough.
    /// The stack corresponds to JGroups' `tcp.xml` and interoperates with it.
    ///
    /// By default, the member binds to the local address that routes to `initial_hosts`, which is
    /// loopback if they are all loopback addresses.
    #[must_use]
    pub fn tcp(initial_hosts: impl IntoIterator<Item = Endpoint>) -> Self {
        Self::from_plan(StackPlan::tcp(initial_hosts))
    }

    /// Returns a preset for tests and demonstrations, in which all members run in this process and
    /// no socket is opened.
    #[must_use]
    pub fn in_process() -> Self {
        Self::from_plan(StackPlan::in_process())
    }

    /// Creates a configuration from a hand-built plan.
    #[must_use]
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) fn from_plan(plan: StackPlan) -> Self {
        Self { plan, ..Self::empty("preset") }
    }

    fn empty(base: &'static str) -> Self {
        Self {
            plan: StackPlan::default(),
            origins: VecMap::new(),
            base,
            report: Arc::default(),
            keyring: None,
            exposure: Exposure::Loopback,
        }
    }

    /// Loads a configuration from XML text.
    pub fn from_xml(text: &str) -> Result<Self, ConfigError> {
        ConfigLoader::new().load_xml(text)
    }

    /// Loads a configuration from TOML text.
    pub fn from_toml(text: &str) -> Result<Self, ConfigError> {
        ConfigLoader::new().load_toml(text)
    }

    /// Loads the file at the path `name`, or the preset of that name (such as `udp` or `tcp.xml`)
    /// if no such file exists.
    ///
    /// A file whose name ends in `.toml` is parsed as TOML, and any other file as JGroups XML. Use
    /// [`ConfigLoader`] to define properties or override attributes while loading.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::File`] with all problems found in the file.
    pub fn load(name: impl AsRef<Path>) -> Result<Self, ConfigError> {
        ConfigLoader::new().load(name)
    }

    /// Returns the warnings and notes produced while loading this configuration.
    #[must_use]
    pub fn report(&self) -> &ConfigReport {
        &self.report
    }

    /// Returns the support tier of the stack, which determines the
    /// [guarantees](https://github.com/rgroups/rgroups/blob/main/docs/reference/compatibility.md#support-tiers)
    /// that apply. `rgroups config check` also prints the reasons.
    #[must_use]
    #[cfg(feature = "unstable")]
    pub fn tier(&self) -> crate::Tier {
        self.plan.tier()
    }

    /// Returns the stack plan.
    #[must_use]
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) fn plan(&self) -> &StackPlan {
        &self.plan
    }

    pub(crate) fn plan_mut(&mut self) -> &mut StackPlan {
        &mut self.plan
    }

    /// Sets one attribute of one protocol, for example `set("UDP", "bind_port", "7800")`.
    ///
    /// Names and units (`500ms`, `4M`) follow JGroups.
    ///
    /// # Errors
    ///
    /// Fails if the stack has no such protocol, the protocol has no such attribute, or the value
    /// cannot be parsed.
    pub fn set(
        mut self,
        protocol: &str,
        attribute: &str,
        value: &str,
    ) -> Result<Self, ConfigError> {
        let kind = self
            .plan
            .settings(protocol)
            .and_then(|s| s.list().iter().find(|a| a.name == attribute));
        let resolved = kind.and_then(|info| units::resolved(info.kind, value));
        self.plan
            .set(protocol, attribute, resolved.as_deref().unwrap_or(value))
            .map_err(|p| config_error(protocol, p))?;
        let name = self.plan.find(protocol).map_or("", ProtocolConfig::name);
        self.origins.insert((name.to_owned(), attribute.to_owned()), "set".to_owned());
        Ok(self)
    }

    /// Inserts the protocol `name` with its default attributes directly above `below`, for example
    /// `insert_above("MFC", "SEQUENCER")`.
    ///
    /// The position is validated later, by [`Config::check`].
    ///
    /// # Errors
    ///
    /// Fails if `name` is unknown or `below` is not in the stack.
    pub fn insert_above(mut self, below: &str, name: &str) -> Result<Self, ConfigError> {
        let unknown = |name: &str, all: &[ProtocolConfig]| ConfigError::UnknownProtocol {
            protocol: name.to_owned(),
            suggestion: nearest(name, all.iter().map(ProtocolConfig::name)).map(str::to_owned),
        };
        let config = crate::config::registry().get(name);
        let config = config.ok_or_else(|| {
            unknown(name, &crate::config::registry().iter().cloned().collect::<Vec<_>>())
        })?;
        if self.plan.find(below).is_none() {
            return Err(unknown(below, &self.plan.protocols));
        }
        self.plan = self.plan.insert_above(below, config);
        Ok(self)
    }

    /// Adds the protocol `name` with its default attributes at the top of the stack, for example
    /// `on_top("COUNTER")`.
    pub fn on_top(self, name: &str) -> Result<Self, ConfigError> {
        match self.plan.protocols.last().map(ProtocolConfig::name) {
            Some(top) => self.insert_above(top, name),
            None => Err(ConfigError::Stack(vec![format!("cannot add {name}: the stack is empty")])),
        }
    }

    /// Inserts SEQUENCER below FRAG2, so that all members deliver all multicasts in the same order.
    ///
    /// Every member of the cluster needs SEQUENCER. `NAKACK2.retain_limit` is doubled because one
    /// member then multicasts on behalf of all. A stack that already has SEQUENCER is returned
    /// unchanged.
    ///
    /// # Errors
    ///
    /// Fails if the stack has none of FRAG2, FRAG3 and FRAG4. Also fails if it has NAKACK4
    /// (`udp-new.xml`, `tcp-new.xml`), with which a change of sequencer can lose messages.
    pub fn with_total_order(mut self) -> Result<Self, ConfigError> {
        if self.plan.find("NAKACK4").is_some() {
            let problem = "total order needs NAKACK2: with NAKACK4, a change of sequencer can lose \
                           the messages of live senders; start from the udp or tcp preset";
            return Err(ConfigError::Stack(vec![problem.to_owned()]));
        }
        let above = self.plan.fragmentation();
        if self.plan.find("SEQUENCER").is_some() {
            return Ok(self);
        }
        let sequencer =
            crate::config::registry().get("SEQUENCER").filter(|_| self.plan.find(above).is_some());
        let Some(sequencer) = sequencer else {
            return Err(ConfigError::Stack(vec![format!(
                "cannot add SEQUENCER below {above}: the stack has no {above}"
            )]));
        };
        self.plan = self.plan.insert_below(above, sequencer);
        if let Some(c) = self.plan.find_mut("NAKACK2").and_then(|p| p.get_mut::<Nakack2Config>()) {
            c.retain_limit.0 = c.retain_limit.0.saturating_mul(2);
        }
        Ok(self)
    }

    /// Like [`Config::with_total_order`], but this member delivers a multicast only after every
    /// member has received it (`SEQUENCER.uniform`, see <https://github.com/rgroups/rgroups/blob/main/docs/guide/total-order.md>).
    ///
    /// This adds two message delays. The other members only need SEQUENCER.
    pub fn with_uniform_order(self) -> Result<Self, ConfigError> {
        self.with_total_order()?.set("SEQUENCER", "uniform", "true")
    }

    /// Adds RSVP, which synchronous sends and flushes need, unless the stack has it. The other members
    /// do not need it, and it causes no traffic unless it is used.
    #[must_use]
    pub fn with_rsvp(mut self) -> Self {
        if self.plan.config::<RsvpConfig>().is_none() {
            self.plan = self.plan.insert_above_delivery(RsvpConfig::default());
        }
        self
    }

    /// Replaces the state transfer protocol, or adds one if the stack has none.
    ///
    /// Every member of the cluster must use the same protocol. `name` is one of:
    ///
    /// - `STATE`: transfers a state of any size in chunks.
    /// - `STATE_SOCK`: transfers the state over a dedicated connection.
    /// - `STATE_TRANSFER`: transfers the state in one message. The presets use this protocol.
    pub fn with_state_protocol(mut self, name: &str) -> Result<Self, ConfigError> {
        const NAMES: [&str; 3] = ["STATE", "STATE_SOCK", "STATE_TRANSFER"];
        let known = NAMES.into_iter().find(|n| n.eq_ignore_ascii_case(name));
        let Some(config) = known.and_then(|name| crate::config::registry().get(name)) else {
            let suggestion = rgroups_core::types::attributes::nearest(name, NAMES.into_iter())
                .map(str::to_owned);
            return Err(ConfigError::UnknownProtocol { protocol: name.to_owned(), suggestion });
        };
        let old = self.plan.protocols.iter_mut().find(|p| NAMES.contains(&p.name()));
        match old {
            Some(old) if old.name() == config.name() => {}
            Some(old) => *old = config,
            None => self.plan.protocols.push(config),
        }
        Ok(self)
    }

    /// Returns the protocol names, from the bottom of the stack up.
    #[must_use]
    pub fn protocols(&self) -> Vec<&'static str> {
        self.plan.protocols.iter().map(ProtocolConfig::name).collect()
    }

    /// Returns the name of the transport: `UDP`, `TCP` or `SHARED_LOOPBACK`.
    #[must_use]
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) fn transport(&self) -> Option<&'static str> {
        self.plan.transport().map(|t| t.name())
    }

    /// Returns the effective value of every attribute, from the bottom of the stack up. The
    /// `diag.*` attributes of the transport come last.
    #[must_use]
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) fn explain(&self) -> Vec<Setting> {
        let mut all = Vec::new();
        for attributes in self.plan.protocols.iter() {
            for attr in attributes.list() {
                let protocol = attributes.protocol().to_owned();
                let attribute = attr.name.to_owned();
                let key = (protocol, attribute);
                let origin = self.origins.get(&key).map_or(self.base, String::as_str).to_owned();
                let (protocol, attribute) = key;
                let value = attributes.show(attr.name).unwrap_or_default();
                let doc = attr.doc.trim().to_owned();
                all.push(Setting { protocol, attribute, value, origin, doc });
            }
        }
        if let Some(transport) = self.plan.transport() {
            let diag = &self.plan.diag;
            for attr in diag.list() {
                let attribute = format!("{DIAG_PREFIX}{}", attr.name);
                let key = (transport.name().to_owned(), attribute);
                let origin = self.origins.get(&key).map_or(self.base, String::as_str).to_owned();
                let (protocol, attribute) = key;
                let value = diag.show(attr.name).unwrap_or_default();
                let doc = attr.doc.trim().to_owned();
                all.push(Setting { protocol, attribute, value, origin, doc });
            }
        }
        all
    }

    /// Validates the stack as far as possible without starting a member. Warnings are logged.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Stack`] if protocols or attributes conflict.
    pub fn check(&self) -> Result<(), ConfigError> {
        let (warnings, errors): (Vec<PlanProblem>, Vec<PlanProblem>) =
            self.plan.validate().into_iter().partition(PlanProblem::is_warning);
        for warning in warnings.iter().filter(|warning| !self.is_in_report(warning)) {
            tracing::warn!("{warning}");
        }
        for f in self.report.findings() {
            match f.severity() {
                Severity::Note => tracing::debug!(code = f.code(), "{}", f.one_line()),
                Severity::Warning | Severity::Error => {
                    tracing::warn!(code = f.code(), "{}", f.one_line());
                }
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(problems(&errors)) }
    }

    /// Returns whether loading has reported `warning`, with its source location. A change after
    /// loading can cause further warnings.
    fn is_in_report(&self, warning: &PlanProblem) -> bool {
        let message = warning.to_string();
        self.report.findings().iter().any(|finding| finding.message() == message)
    }

    /// Returns the address that the transport binds to and the rule that selected it, or `None` if
    /// the stack opens no sockets. Unlike [`Config::bind_choice_for`], it queries no discovery provider.
    ///
    /// # Errors
    ///
    /// Fails if no local address matches `bind_addr`, or if the configuration mixes IPv4 and IPv6.
    #[cfg(feature = "unstable")]
    pub fn bind_choice(&self) -> Result<Option<BindChoice>, ConnectError> {
        self.choose_for_transport(None)
    }

    /// Returns the address that a member of `cluster` binds to, or `None` if the stack opens no sockets.
    ///
    /// Without bind rules, a host with several addresses queries the discovery source, and prefers the
    /// address that it lists or that routes to the listed hosts. This blocks for at most 4 s.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Config::bind_choice`].
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) fn bind_choice_for(
        &self,
        cluster: &str,
    ) -> Result<Option<BindChoice>, ConnectError> {
        self.choose_for_transport(Some(cluster))
    }

    /// Returns whether discovery uses a provider, which includes host names in the initial hosts.
    pub(crate) fn has_provider(&self) -> bool {
        self.plan.protocols.iter().any(|p| p.provider().is_some())
    }

    fn choose_for_transport(
        &self,
        cluster: Option<&str>,
    ) -> Result<Option<BindChoice>, ConnectError> {
        let requested = match self.plan.transport() {
            Some(TransportConfig::Udp(c)) => c.bind_addr,
            Some(TransportConfig::Tcp(c)) => c.bind_addr,
            Some(TransportConfig::InProcess(_)) | None => return Ok(None),
        };
        let choice = self.choose(requested.as_ref(), cluster)?;
        let mixed: Vec<String> = self
            .other_addresses()
            .into_iter()
            .filter(|(_, ip)| ip.is_ipv4() != choice.ip.is_ipv4())
            .map(|(attribute, ip)| {
                format!(
                    "{attribute}={ip} and the bind address {choice} have different IP versions: \
                     use either IPv4 or IPv6 for the whole group"
                )
            })
            .collect();
        if mixed.is_empty() { Ok(Some(choice)) } else { Err(ConfigError::Stack(mixed).into()) }
    }

    /// Resolves an optional `bind_addr` attribute to an address.
    pub(crate) fn resolve_bind_addr(
        &self,
        requested: Option<&BindAddr>,
    ) -> Result<Option<IpAddr>, ConnectError> {
        let choice = requested.map(|requested| self.choose(Some(requested), None)).transpose()?;
        Ok(choice.map(|c| bind::LocalIp::from(&c).ip))
    }

    /// Resolves an optional `external_addr` attribute of a member that is bound to `bound`.
    pub(crate) fn resolve_external_addr(
        requested: Option<&BindAddr>,
        bound: IpAddr,
    ) -> Result<Option<IpAddr>, ConnectError> {
        match Self::resolve_address("external_addr", requested, bound)? {
            Some(ip) if ip.is_ipv4() != bound.is_ipv4() => Err(ConfigError::Stack(vec![format!(
                "external_addr={ip} and the bind address {bound} have different IP versions: use \
                 either IPv4 or IPv6 for the whole group"
            )])
            .into()),
            resolved => Ok(resolved),
        }
    }

    /// Resolves an optional `attribute` that takes the rules of `bind_addr`. Rules other than a
    /// literal address match only the IP version of `bound`.
    pub(crate) fn resolve_address(
        attribute: &'static str,
        requested: Option<&BindAddr>,
        bound: IpAddr,
    ) -> Result<Option<IpAddr>, ConnectError> {
        let version = Some(IpVersion::of(bound));
        let choice = requested.map(|rule| bind::choose_bind_addr(Some(rule.as_str()), version));
        Ok(choice.transpose().map_err(|e| no_address(attribute, e))?.map(|choice| choice.ip))
    }

    /// Evaluates the `requested` bind rules, or the default ones, to select a local address. With a
    /// `cluster`, the default follows its discovery source.
    fn choose(
        &self,
        requested: Option<&BindAddr>,
        cluster: Option<&str>,
    ) -> Result<BindChoice, ConnectError> {
        let version = self.ip_version(requested);
        if self.is_loopback_only() {
            return self.choose_loopback(requested.map(BindAddr::as_str), version);
        }
        let lookup = || match cluster {
            Some(cluster) if self.has_provider() => look_up_before_binding(&self.plan, cluster),
            Some(_) | None => Vec::new(),
        };
        let peers = Peers { lookup: Some(&lookup), ..self.peers() };
        choose_for_peers(requested.map(BindAddr::as_str), version, peers)
            .map_err(|e| no_address("bind_addr", e))
    }

    /// Returns the address that should replace the default choice `current`, now that the discovery
    /// sources have `listed` these addresses, or that the host has more than loopback. Does not block.
    pub(crate) fn better_bind_choice(
        &self,
        current: &BindChoice,
        listed: &[SocketAddr],
    ) -> Option<BindChoice> {
        let has_news = current.ip.is_loopback() || listed.iter().any(|at| !at.ip().is_loopback());
        if current.origin != BindOrigin::Default || self.is_loopback_only() || !has_news {
            return None;
        }
        let peers = self.peers();
        let literal = peers.hosts.iter().filter_map(Endpoint::addr);
        let hosts: Vec<Endpoint> = literal.chain(listed.iter().copied()).map(Into::into).collect();
        let peers = Peers { hosts: &hosts, ..peers };
        let choice = choose_for_peers(None, self.ip_version(None), peers).ok()?;
        (choice.ip != current.ip && !choice.ip.is_loopback()).then_some(choice)
    }

    /// Returns the IP version that the other addresses of the stack require, if any.
    fn ip_version(&self, requested: Option<&BindAddr>) -> Option<IpVersion> {
        let version = self.other_addresses().first().map(|(_, ip)| IpVersion::of(*ip));
        let dns = self.plan.config::<DnsPingConfig>().filter(|_| requested.is_none());
        version.or(dns.filter(|c| c.dns_record_type == RecordType::Aaaa).map(|_| IpVersion::V6))
    }

    /// Returns the initial hosts.
    fn peers(&self) -> Peers<'_> {
        let hosts = self.plan.config::<TcpPingConfig>().map_or(&[][..], |c| &c.initial_hosts);
        let has_other_discovery = self.plan.protocols.iter().any(|p| {
            p.get::<PingConfig>().is_some()
                || p.get::<MpingConfig>().is_some()
                || p.provider().is_some()
        });
        Peers { hosts, lookup: None, is_exhaustive: !has_other_discovery }
    }

    /// Returns the literal multicast and peer addresses. The bind address must have the same IP
    /// version.
    fn other_addresses(&self) -> Vec<(&'static str, IpAddr)> {
        let udp = self.plan.config::<UdpConfig>().filter(|c| c.ip_mcast).and_then(|c| c.mcast_addr);
        let mping = self.plan.config::<MpingConfig>().and_then(|c| c.mcast_addr);
        let hosts = self.plan.config::<TcpPingConfig>().into_iter().flat_map(|c| &c.initial_hosts);
        let hosts = hosts.filter_map(Endpoint::addr).map(|at| ("TCPPING.initial_hosts", at.ip()));
        let groups =
            [udp.map(|ip| ("UDP.mcast_addr", ip)), mping.map(|ip| ("MPING.mcast_addr", ip))];
        groups.into_iter().flatten().chain(hosts).collect()
    }

    /// Returns the sockets that the driver must bind for this configuration.
    pub(crate) fn net_plan(
        &self,
        choice: Option<&BindChoice>,
        connect_timeout: Duration,
    ) -> Result<NetPlan, ConnectError> {
        let size = |s: rgroups_core::types::attributes::ByteSize| {
            usize::try_from(s.0).unwrap_or(usize::MAX)
        };
        let local_ip = choice.map(bind::LocalIp::from);
        let endpoint = match (self.plan.transport(), local_ip) {
            (Some(TransportConfig::Udp(c)), Some(local_ip)) => TransportPlan::Udp(UdpPlan {
                local_ip,
                port: c.bind_port,
                port_range: c.port_range,
                group: c.group(local_ip.ip),
                ttl: c.ip_ttl,
                ucast_recv_buf: size(c.ucast_recv_buf_size),
                ucast_send_buf: size(c.ucast_send_buf_size),
                mcast_recv_buf: size(c.mcast_recv_buf_size),
                external: External {
                    addr: Self::resolve_external_addr(c.external_addr.as_ref(), local_ip.ip)?,
                    port: c.external_port,
                },
            }),
            (Some(TransportConfig::Tcp(c)), Some(local_ip)) => TransportPlan::Tcp(ListenPlan {
                local_ip,
                port: c.bind_port,
                port_range: c.port_range,
                recv_buf: size(c.recv_buf_size),
                send_buf: size(c.send_buf_size),
                nodelay: c.tcp_nodelay,
                external: External {
                    addr: Self::resolve_external_addr(c.external_addr.as_ref(), local_ip.ip)?,
                    port: c.external_port,
                },
            }),
            (Some(TransportConfig::InProcess(c)), _) => TransportPlan::Hub(c.hub),
            (Some(TransportConfig::Udp(_) | TransportConfig::Tcp(_)), None) | (None, _) => {
                return Err(ConnectError::Config(problems(&[PlanProblem::NoTransport])));
            }
        };
        let mping = local_ip.map(|local_ip| self.mping(local_ip)).transpose()?.flatten();
        let dead_timeouts =
            (self.plan.dead_connection_timeout(true), self.plan.dead_connection_timeout(false));
        Ok(NetPlan {
            endpoint,
            listeners: self.plan.listeners().collect(),
            mping,
            connect_timeout,
            dead_timeouts,
        })
    }

    /// Returns the socket plan of MPING, if the stack has it. MPING uses the transport's interface
    /// unless it has its own `bind_addr`.
    fn mping(&self, transport: bind::LocalIp) -> Result<Option<MpingPlan>, ConnectError> {
        let Some(c) = self.plan.config::<MpingConfig>() else { return Ok(None) };
        let local_ip = match &c.bind_addr {
            Some(requested) => bind::LocalIp::from(&self.choose(Some(requested), None)?),
            None => transport,
        };
        Ok(Some(MpingPlan { local_ip, group: c.group(local_ip.ip), ttl: c.ip_ttl }))
    }

    /// Describes, for the log, where a member bound to `local_ip` searches for other members.
    pub(crate) fn discovery_targets(&self, local_ip: IpAddr) -> String {
        let mut targets = Vec::new();
        for p in &self.plan.protocols {
            if p.get::<PingConfig>().is_some() {
                let group = self.plan.config::<UdpConfig>().and_then(|c| c.group(local_ip));
                targets.extend(group.map(|group| format!("multicast {group}")));
            } else if let Some(c) = p.get::<MpingConfig>() {
                targets.push(format!("multicast {}", c.group(local_ip)));
            } else if let Some(c) = p.get::<TcpPingConfig>() {
                let hosts = c.initial_hosts.iter().map(ToString::to_string);
                let hosts = hosts.collect::<Vec<_>>().join(", ");
                targets.push(format!("{hosts} and the {} ports above each", c.port_range));
            } else if p.get::<LocalPingConfig>().is_some() {
                targets.push("this process".into());
            } else if p.provider().is_some() {
                targets.push(p.name().into());
            }
        }
        if self.is_loopback_only() {
            targets.push(
                "on this host only, because there is no cluster key (RGROUPS_KEY_FILE)".into(),
            );
        }
        if targets.is_empty() { "none".into() } else { targets.join(", ") }
    }
}

fn no_address(attribute: &'static str, e: bind::NoBindAddress) -> ConnectError {
    ConnectError::NoAddress { attribute, asked: e.asked, reasons: e.reasons, found: e.found }
}

fn config_error(protocol: &str, p: PlanProblem) -> ConfigError {
    match p {
        PlanProblem::NoSuchProtocol { name, nearest } => {
            ConfigError::UnknownProtocol { protocol: name, suggestion: nearest.map(str::to_owned) }
        }
        PlanProblem::Attribute { protocol, error: AttrError::Unknown { name, nearest } } => {
            ConfigError::UnknownAttribute {
                protocol: protocol.to_owned(),
                attribute: name,
                suggestion: nearest.map(str::to_owned),
            }
        }
        PlanProblem::Attribute {
            protocol,
            error: AttrError::BadValue { name, value, expected },
        } => ConfigError::BadValue {
            protocol: protocol.to_owned(),
            attribute: name.to_owned(),
            value,
            expected: expected.to_owned(),
        },
        other => ConfigError::Stack(vec![format!("{protocol}: {other}")]),
    }
}

pub(crate) fn problems(list: &[PlanProblem]) -> ConfigError {
    ConfigError::Stack(list.iter().map(ToString::to_string).collect())
}

#[cfg(test)]
mod tests;
