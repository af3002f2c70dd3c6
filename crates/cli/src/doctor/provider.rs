//! Checks the discovery provider of a stack. The check only reads from it.

use super::RESPONSE_TIMEOUT;
use super::finding::{Finding, Findings, Kind};
use crate::output::printable;
use rgroups::{Channel, Config, Endpoint};
use rgroups_core::stack::provider::{DiscoveryProvider, ProviderError};
use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs};

/// Maximum number of listed addresses that are probed for another JGroups version.
const MAX_PROBED: usize = 64;

/// Returns the provider of the stack. That of TCPPING only resolves its host names, which have their
/// own check.
fn provider(config: &Config) -> Option<Box<dyn DiscoveryProvider>> {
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

/// Returns the addresses that the provider lists, or none if there is no provider or it fails.
pub(super) fn addresses(config: &Config, cluster: &str) -> Vec<SocketAddr> {
    let endpoints = provider(config).and_then(|provider| look_up(provider, cluster).0.ok());
    let resolve = |endpoint: Endpoint| endpoint.to_string().to_socket_addrs().ok();
    let all: BTreeSet<_> = endpoints.into_iter().flatten().filter_map(resolve).flatten().collect();
    all.into_iter().take(MAX_PROBED).collect()
}

/// Reports the result of one lookup, and the groups at the listed addresses. Returns whether the
/// stack has a provider.
pub(super) fn check(config: &Config, cluster: Option<&str>, findings: &mut Findings) -> bool {
    let Some(provider) = provider(config) else { return false };
    let mut add =
        |kind, text: String| findings.add(Finding::new(kind, "discovery", printable(&text)));
    let Some(cluster) = cluster else {
        add(Kind::Note, "pass --cluster NAME to query the discovery provider".into());
        return true;
    };
    let (found, warnings) = look_up(provider, cluster);
    warnings.into_iter().for_each(|warning| add(Kind::Warn, warning));
    match found {
        Err(e) => add(Kind::Fail, format!("failed to look up members: {e}")),
        Ok(endpoints) if endpoints.is_empty() => {
            add(Kind::Note, format!("the provider lists no address for cluster {cluster}"));
        }
        Ok(endpoints) => {
            let listed = format!("the provider lists {} addresses", endpoints.len());
            let observer = Channel::builder(config.clone()).name("rgroups doctor").observe(cluster);
            let views = observer.map_err(|e| e.to_string()).and_then(|mut observer| {
                rgroups::block_on(observer.views(RESPONSE_TIMEOUT)).map_err(|e| e.to_string())
            });
            match views {
                Ok(views) => {
                    views
                        .iter()
                        .for_each(|view| add(Kind::Ok, format!("{listed}; found view {view}")));
                }
                Err(e) => {
                    add(Kind::Warn, format!("{listed}, but {e}"));
                    let finding =
                        |text| Finding::new(Kind::Fail, "versions", text).jgrp("JGRP000010");
                    findings.extend(super::other_version(config, cluster).map(finding));
                }
            }
        }
    }
    true
}
