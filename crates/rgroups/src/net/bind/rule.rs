//! Parsing and evaluation of a single bind rule.

use super::interfaces::{NetInterface, Scope};
use super::{IpVersion, LocalIp};
use regex_lite::Regex;
use std::net::{IpAddr, ToSocketAddrs};

/// A rule that selects a local address.
#[derive(Debug)]
pub(super) enum Rule {
    /// A literal address. An IPv6 address may name its interface, as in `fe80::1%eth0`.
    Literal(IpAddr, Option<String>),
    /// The first address of this scope.
    Scope(Scope),
    /// An address of an interface whose name matches.
    Interface(Regex),
    /// An address whose host name matches.
    Host(Regex),
    /// An address whose text form matches.
    Address(Regex),
    /// An address of the interface or host with this name.
    Name(String),
}

/// The reason why a rule failed, or `None` if it simply matched no address.
type NoMatch = Option<String>;

impl Rule {
    /// Parses a rule.
    pub(super) fn parse(text: &str) -> Result<Rule, NoMatch> {
        if let Some(scope) = Scope::named(text) {
            return Ok(Rule::Scope(scope));
        }
        let (ip, zone) = match text.split_once('%') {
            Some((ip, zone)) => (ip, Some(zone.to_owned())),
            None => (text, None),
        };
        if let Ok(ip) = ip.trim_matches(['[', ']']).parse() {
            return Ok(Rule::Literal(ip, zone));
        }
        if let Some(class) = text.strip_prefix("custom:") {
            return Err(Some(format!(
                "the Java class {class} cannot be loaded by rgroups; use another rule"
            )));
        }
        let pattern = |p: &str| {
            // As in JGroups, a pattern must match the whole name.
            Regex::new(&format!("^(?:{p})$")).map_err(|e| Some(format!("invalid regex: {e}")))
        };
        match text.split_once(':') {
            Some(("match-interface", p)) => Ok(Rule::Interface(pattern(p)?)),
            Some(("match-host", p)) => Ok(Rule::Host(pattern(p)?)),
            Some(("match-address", p)) => Ok(Rule::Address(pattern(p)?)),
            Some((other, _)) => Err(Some(format!(
                "unknown rule {other:?}; expected match-interface:, match-host: or match-address:"
            ))),
            None => Ok(Rule::Name(text.to_owned())),
        }
    }

    /// Returns the first matching address.
    ///
    /// If `is_only_rule` is set, a literal address is accepted unchecked. In a list, it
    /// must be an address of this host.
    pub(super) fn find(
        &self,
        all: &[NetInterface],
        version: Option<IpVersion>,
        is_only_rule: bool,
    ) -> Result<LocalIp, NoMatch> {
        let wanted = |ip: IpAddr| version.is_none_or(|v| v == IpVersion::of(ip));
        let first = |matches: &dyn Fn(&NetInterface) -> bool| {
            let found = all.iter().filter(|i| wanted(i.ip)).find(|i| matches(i));
            found.map(local_ip).ok_or(None)
        };
        match self {
            Rule::Literal(ip, zone) => {
                let listed = all.iter().find(|i| {
                    i.ip == *ip
                        && zone.as_ref().is_none_or(|z| i.name == *z || i.index.to_string() == *z)
                });
                match listed {
                    Some(i) => Ok(local_ip(i)),
                    None if is_only_rule || ip.is_loopback() => Ok((*ip).into()),
                    None => Err(Some("no local interface has this address".into())),
                }
            }
            Rule::Scope(scope) => first(&|i| scope.covers(i.ip)),
            Rule::Interface(pattern) => first(&|i| pattern.is_match(&i.name)),
            Rule::Address(pattern) => first(&|i| pattern.is_match(&i.ip.to_string())),
            Rule::Host(pattern) => first(&|i| {
                // As in Java, an address without a host name is matched by its text form.
                let name = dns_lookup::lookup_addr(&i.ip).unwrap_or_else(|_| i.ip.to_string());
                pattern.is_match(&name)
            }),
            Rule::Name(name) => first(&|i| i.name == *name).or_else(|_: NoMatch| {
                let known = match (name.as_str(), 0).to_socket_addrs() {
                    Ok(list) => list.map(|a| a.ip()).filter(|ip| wanted(*ip)).collect(),
                    Err(_) => Vec::new(),
                };
                let local = known.iter().find_map(|ip| all.iter().find(|i| i.ip == *ip));
                match (local, known.first()) {
                    (Some(i), _) => Ok(local_ip(i)),
                    (None, Some(ip)) if is_only_rule || ip.is_loopback() => Ok((*ip).into()),
                    (None, Some(ip)) => Err(Some(format!("resolves to non-local address {ip}"))),
                    (None, None) => Err(Some("unknown interface or host name".into())),
                }
            }),
        }
    }
}

fn local_ip(i: &NetInterface) -> LocalIp {
    LocalIp {
        ip: i.ip,
        scope: if Scope::LinkLocal.covers(i.ip) && i.ip.is_ipv6() { i.index } else { 0 },
    }
}
