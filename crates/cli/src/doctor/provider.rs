//! Reads the addresses that discovery contacts by unicast: the initial hosts, or those of a provider.

use super::finding::{Finding, Kind};
use crate::output::printable;
use rgroups::{Config, Endpoint};
use rgroups_core::protocols::discovery::TcpPingConfig;
use rgroups_core::stack::provider::{DiscoveryProvider, ProviderError};
use std::net::{SocketAddr, ToSocketAddrs};

/// Returns the provider of the stack. That of TCPPING only resolves its host names, which have their
/// own check.
pub(super) fn provider(config: &Config) -> Option<Box<dyn DiscoveryProvider>> {
    let found = config.plan().providers().find(|_| config.plan().find("TCPPING").is_none());
    found.map(|(_, provider)| provider)
}

/// Runs one lookup. Returns its result and its warnings.
fn look_up(
    mut provider: Box<dyn DiscoveryProvider>,
    cluster: &str,
) -> (Result<Vec<Endpoint>, ProviderError>, Vec<String>) {
    // A provider blocks on its own runtime, which is not allowed on a thread of this one.
    let lookup = std::thread::scope(|scope| {
        scope.spawn(move || (provider.lookup(cluster), provider.take_warnings())).join()
    });
    lookup.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Returns the listed addresses, and the findings of the lookup. The lowest ports come first, because
/// the rest of a port range is rarely in use.
pub(super) fn addresses(config: &Config, cluster: Option<&str>) -> (Vec<SocketAddr>, Vec<Finding>) {
    let mut findings = Vec::new();
    let mut add =
        |kind, text: String| findings.push(Finding::new(kind, "discovery", printable(&text)));
    let tcp_ping = config.plan().config::<TcpPingConfig>();
    let (mut endpoints, port_range) =
        tcp_ping.map(|c| (c.initial_hosts.clone(), c.port_range)).unwrap_or_default();
    if let (Some(provider), Some(cluster)) = (provider(config), cluster) {
        let (found, warnings) = look_up(provider, cluster);
        warnings.into_iter().for_each(|warning| add(Kind::Warn, warning));
        match found {
            Err(e) => add(Kind::Fail, format!("failed to look up members: {e}")),
            Ok(found) if found.is_empty() => {
                add(Kind::Note, format!("the provider lists no address for cluster {cluster}"))
            }
            Ok(found) => {
                add(Kind::Note, format!("the provider lists {} addresses", found.len()));
                endpoints = found;
            }
        }
    }
    let (mut addresses, mut errors) = (Vec::new(), Vec::new());
    for endpoint in endpoints {
        match endpoint.to_string().to_socket_addrs() {
            Ok(resolved) => addresses.extend(resolved.flat_map(|first| {
                let ports = first.port()..=first.port().saturating_add(port_range);
                ports.map(move |port| SocketAddr::new(first.ip(), port))
            })),
            Err(e) => errors.push(format!("failed to resolve {endpoint}: {e}")),
        }
    }
    let kind = if addresses.is_empty() { Kind::Fail } else { Kind::Warn };
    errors.into_iter().for_each(|error| add(kind, error));
    addresses.sort_unstable_by_key(|at| (at.port(), at.ip()));
    addresses.dedup();
    (addresses, findings)
}
