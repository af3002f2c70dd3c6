//! DNS_PING: discovery through the address or SRV records of DNS names.
//!
//! The C library's resolver also consults the hosts file, but cannot query SRV records or a given
//! server; `client` does that.

#[cfg(feature = "dns")]
mod client;

use crate::settings::{
    discovery_attributes, join_timeout, missing_feature, no_fixed_port, non_blank, ports,
    transport_ports,
};
use rgroups_core::plan::{PlanProblem, ProtocolFactory, StackPlan};
use rgroups_core::stack::provider::{DiscoveryProvider, ProviderError, UnknownName};
use rgroups_core::types::attributes::AttrValue;
use rgroups_core::{Endpoint, Protocol};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

const DNS_PORT: u16 = 53;

discovery_attributes! {
    /// Discovery through DNS records (JGroups `dns.DNS_PING`).
    pub struct DnsPingConfig for "DNS_PING" as DNS_PING {
        /// The names to resolve at every discovery, separated by commas. Required.
        dns_query: String = String::new(),
        /// The type of the records: `A`, `AAAA` or `SRV`. Without `dns_address`, `A` gives the
        /// addresses of both IP versions. Default `A`.
        dns_record_type: RecordType = RecordType::A,
        /// The name server to query, as `host` or `host:port`. Default: those of the system.
        dns_address: Option<String> = None,
        /// Whether `port` and `port_range` are probed in addition to the port of an SRV record.
        /// Default false.
        probe_transport_ports: bool = false,
        /// The first port that is probed at each address. Default: the transport's `bind_port`.
        port: Option<u16> = None,
        /// Number of additional ports probed above `port`. Default: the transport's `port_range`.
        port_range: Option<u16> = None,
    }
}

/// The type of the DNS records that list the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordType {
    /// IPv4 addresses.
    A,
    /// IPv6 addresses.
    Aaaa,
    /// Host names with ports.
    Srv,
}

impl AttrValue for RecordType {
    const KIND: &'static str = "A, AAAA or SRV";

    fn parse(text: &str) -> Option<Self> {
        [Self::A, Self::Aaaa, Self::Srv].into_iter().find(|t| t.show().eq_ignore_ascii_case(text))
    }

    fn show(&self) -> String {
        format!("{self:?}").to_uppercase()
    }
}

impl DnsPingConfig {
    fn names(&self) -> impl Iterator<Item = &str> {
        self.dns_query.split(',').map(str::trim).filter(|name| !name.is_empty())
    }

    /// Returns the name server in `dns_address`, if that is set.
    fn server(&self) -> Result<Option<Endpoint>, String> {
        let Some(text) = non_blank(&self.dns_address) else { return Ok(None) };
        match text.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) => Ok(Some(SocketAddr::new(ip, DNS_PORT).into())),
            Err(_) if text.contains(':') => text.parse().map(Some),
            Err(_) => format!("{text}:{DNS_PORT}").parse().map(Some),
        }
    }

    fn needs_client(&self) -> bool {
        self.dns_record_type == RecordType::Srv || non_blank(&self.dns_address).is_some()
    }
}

impl ProtocolFactory for DnsPingConfig {
    fn build(&self) -> Box<dyn Protocol> {
        self.layer()
    }

    fn derive(&mut self, plan: &StackPlan) {
        self.join_wait = self.join_wait.or(join_timeout(plan));
        let (port, range) = transport_ports(plan).unzip();
        (self.port, self.port_range) = (self.port.or(port), self.port_range.or(range));
    }

    fn check(&self, plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
        if self.names().next().is_none() {
            let what = "DNS_PING.dns_query is empty; set it to the members' name";
            problems.push(PlanProblem::error(&[("DNS_PING", "dns_query")], what));
        }
        if let Err(why) = self.server() {
            let what = format!("DNS_PING.dns_address is invalid: {why}");
            problems.push(PlanProblem::error(&[("DNS_PING", "dns_address")], what));
        }
        let has_port = self.port.is_some() || transport_ports(plan).is_some();
        if !has_port && self.dns_record_type != RecordType::Srv {
            problems.push(no_fixed_port("DNS_PING"));
        }
        if self.needs_client() && cfg!(not(feature = "dns")) {
            problems.push(missing_feature("DNS_PING", "an SRV query or dns_address", "dns"));
        }
    }

    fn provider(&self) -> Option<Box<dyn DiscoveryProvider>> {
        Some(Box::new(Resolver {
            config: self.clone(),
            #[cfg(feature = "dns")]
            client: client::Client::default(),
            warnings: Vec::new(),
        }))
    }
}

/// Resolves a host name with the system's resolver. Blocks.
///
/// # Errors
///
/// Returns [`UnknownName`] if the name has no address, and another error if the resolver has failed.
pub fn resolve_host(name: &str) -> Result<Vec<IpAddr>, ProviderError> {
    Ok((name, 0).to_socket_addrs().map_err(classify)?.map(|at| at.ip()).collect())
}

/// Recognizes `EAI_NONAME` and `EAI_NODATA`. On Unix, the standard library exposes only their text.
fn classify(error: std::io::Error) -> ProviderError {
    const TEXTS: [&str; 4] = ["not known", "does not resolve", "No address", "no usable address"];
    let text = error.to_string();
    let is_windows_code = matches!(error.raw_os_error(), Some(11_001 | 11_004));
    if is_windows_code || TEXTS.iter().any(|known| text.contains(known)) {
        UnknownName(text).into()
    } else {
        error.into()
    }
}

/// The provider of DNS_PING.
struct Resolver {
    config: DnsPingConfig,
    #[cfg(feature = "dns")]
    client: client::Client,
    warnings: Vec<String>,
}

impl Resolver {
    /// Returns the addresses of `name`. The port is 0 unless a record states one.
    fn resolve(&mut self, name: &str) -> Result<Vec<SocketAddr>, ProviderError> {
        let record_type = self.config.dns_record_type;
        #[cfg(feature = "dns")]
        if self.config.needs_client() {
            let server = self.config.server()?;
            return self.client.resolve(name, record_type, server, &mut self.warnings);
        }
        let addresses = resolve_host(name)?.into_iter().map(|ip| SocketAddr::new(ip, 0));
        Ok(addresses.filter(|at| record_type == RecordType::A || at.is_ipv6()).collect())
    }
}

impl DiscoveryProvider for Resolver {
    fn lookup(&mut self, _cluster: &str) -> Result<Vec<Endpoint>, ProviderError> {
        let config = self.config.clone();
        let (mut records, mut failures) = (Vec::new(), Vec::new());
        let mut is_answered = true;
        for name in config.names() {
            match self.resolve(name) {
                Ok(found) => records.extend(found),
                Err(e) => {
                    is_answered &= e.is::<UnknownName>();
                    failures.push(format!("failed to resolve {name:?}: {e}"));
                }
            }
        }
        if records.is_empty() && !failures.is_empty() {
            let text = failures.join("; ");
            return Err(if is_answered { UnknownName(text).into() } else { text.into() });
        }
        self.warnings.append(&mut failures);
        let mut endpoints = Vec::new();
        for record in records {
            let stated = Some(record.port()).filter(|port| *port != 0);
            let first = config.port.filter(|_| stated.is_none() || config.probe_transport_ports);
            let ports = stated.into_iter().chain(ports(first, config.port_range.unwrap_or(0)));
            endpoints.extend(ports.map(|port| Endpoint::Addr(SocketAddr::new(record.ip(), port))));
        }
        Ok(endpoints)
    }

    fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn provider(query: &str) -> Box<dyn DiscoveryProvider> {
        let config = DnsPingConfig { dns_query: query.into(), ..DnsPingConfig::default() };
        let plan =
            StackPlan::tcp([] as [Endpoint; 0]).without("TCPPING").insert_above("TCP", config);
        let plan = plan.with("TCP", "bind_port", "7900").with("TCP", "port_range", "1");
        // An observer binds an ephemeral port, but must probe the ports of the members.
        plan.for_observer().providers().next().expect("a provider").1
    }

    #[test]
    fn transport_ports_are_probed_at_each_address() {
        let expected = Endpoint::parse_list("10.0.0.1:7900,10.0.0.1:7901,[::1]:7900,[::1]:7901");
        assert_eq!(provider("10.0.0.1, ::1").lookup("c").unwrap(), expected.unwrap());
    }

    #[test]
    fn invalid_name_is_reported_without_hiding_the_others() {
        let mut partly = provider("a\0b,10.0.0.1");
        assert_eq!(partly.lookup("c").unwrap().len(), 2);
        assert!(partly.take_warnings()[0].starts_with(r#"failed to resolve "a\0b""#));
        assert!(provider("a\0b").lookup("c").is_err());
    }

    #[test]
    fn only_an_answer_of_the_name_server_is_an_unknown_name() {
        let is_unknown = |text: &str| classify(std::io::Error::other(text)).is::<UnknownName>();
        assert!(is_unknown("Name or service not known") && is_unknown("Name does not resolve"));
        assert!(!is_unknown("Temporary failure in name resolution") && !is_unknown("Try again"));
    }

    #[test]
    fn server_port_defaults_to_53() {
        for (text, expected) in [
            ("::1", "[::1]:53"),
            ("[::1]:54", "[::1]:54"),
            ("ns", "ns:53"),
            ("10.0.0.1:54", "10.0.0.1:54"),
        ] {
            let config = DnsPingConfig { dns_address: Some(text.into()), ..Default::default() };
            assert_eq!(config.server().unwrap().unwrap().to_string(), expected);
        }
    }
}
