//! The interface to external sources of member addresses, such as DNS, files or databases.

use crate::types::capabilities::is_observer;
use crate::{Endpoint, Uuid};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;

/// The error of a provider. The driver logs it, and discovery continues with the last result. A
/// joiner founds no group until a lookup has succeeded.
pub type ProviderError = alloc::boxed::Box<dyn core::error::Error + Send + Sync>;

/// The [`ProviderError`] for a name that has no records, with its message. The name server has
/// answered, so unlike other errors it counts as an empty result.
#[derive(Debug, derive_more::Display)]
pub struct UnknownName(pub String);

impl core::error::Error for UnknownName {}

/// A source of member addresses for discovery.
///
/// The methods may block. A driver calls them on a worker thread, one at a time, so a slow store
/// delays discovery but never a heartbeat. The simulator calls them in virtual time.
pub trait DiscoveryProvider: Send + 'static {
    /// Returns the transport endpoints of the members of `cluster`. Called at every discovery.
    /// Stale entries and the member's own address are harmless.
    fn lookup(&mut self, cluster: &str) -> Result<Vec<Endpoint>, ProviderError>;

    /// Creates or updates this member's entry. Called before every lookup.
    fn publish(&mut self, _member: &MemberRecord) -> Result<(), ProviderError> {
        Ok(())
    }

    /// Removes this member's entry when it leaves. A member that crashes leaves its entry behind.
    fn remove(&mut self, _member: &MemberRecord) -> Result<(), ProviderError> {
        Ok(())
    }

    /// Returns the problems that did not fail the last lookup, such as a malformed entry. They are
    /// logged like errors.
    fn take_warnings(&mut self) -> Vec<String> {
        Vec::new()
    }
}

/// A member's entry in a discovery store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberRecord {
    /// The cluster name.
    pub cluster: String,
    /// The member.
    pub member: Uuid,
    /// Its logical name.
    pub name: Arc<str>,
    /// The address of its transport.
    pub address: SocketAddr,
    /// Whether it is the coordinator of its view.
    pub coordinator: bool,
    /// Whether it is second in its view, and so the next coordinator.
    pub successor: bool,
    /// The other members of its view. Empty unless it is the coordinator.
    pub peers: Vec<PeerRecord>,
}

impl MemberRecord {
    /// Creates the record of a member that has not joined yet.
    #[must_use]
    pub fn new(cluster: &str, member: Uuid, name: Arc<str>, address: SocketAddr) -> Self {
        let (cluster, peers) = (cluster.into(), Vec::new());
        Self { cluster, member, name, address, coordinator: false, successor: false, peers }
    }
}

/// Another member of a coordinator's view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerRecord {
    /// The member.
    pub member: Uuid,
    /// Its logical name, if known.
    pub name: Option<Arc<str>>,
    /// The address of its transport, if known.
    pub address: Option<SocketAddr>,
}

/// A request from a layer to its discovery provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProviderRequest {
    /// Publish the record, unless it is that of an observer, then look up its cluster.
    Refresh(MemberRecord),
    /// Remove the record.
    Remove(MemberRecord),
}

/// The outcome of a [`ProviderRequest`].
#[derive(Debug, Default)]
pub struct ProviderOutcome {
    /// The addresses found, or `None` if the lookup failed or was not requested.
    pub addresses: Option<Vec<SocketAddr>>,
    /// One message for each step that failed.
    pub errors: Vec<String>,
}

impl ProviderRequest {
    /// Carries the request out, and resolves host names with `resolve`. A failed step does not
    /// prevent the others. If the resolver fails for a name, the lookup counts as failed unless it
    /// has found another host than the local one.
    pub fn run(
        &self,
        provider: &mut dyn DiscoveryProvider,
        mut resolve: impl FnMut(&str) -> Result<Vec<core::net::IpAddr>, ProviderError>,
    ) -> ProviderOutcome {
        let mut errors = Vec::new();
        let mut failed = |step: &str, e| errors.push(alloc::format!("failed to {step}: {e}"));
        let record = match self {
            Self::Refresh(record) => record,
            Self::Remove(record) if is_observer(record.member) => {
                return ProviderOutcome::default();
            }
            Self::Remove(record) => {
                provider.remove(record).unwrap_or_else(|e| failed("remove this member", e));
                return ProviderOutcome { addresses: None, errors };
            }
        };
        if !is_observer(record.member) {
            provider.publish(record).unwrap_or_else(|e| failed("publish this member", e));
        }
        let mut is_complete = true;
        let mut lookup_failed = |step: &str, e: ProviderError| {
            is_complete &= e.is::<UnknownName>();
            failed(step, e);
        };
        let endpoints = provider.lookup(&record.cluster).unwrap_or_else(|e| {
            lookup_failed("look up members", e);
            Vec::new()
        });
        let mut found = Vec::new();
        for endpoint in endpoints {
            match endpoint {
                Endpoint::Addr(addr) => found.push(addr),
                Endpoint::Name(host, port) => match resolve(&host) {
                    Ok(ips) => found.extend(ips.iter().map(|ip| SocketAddr::new(*ip, port))),
                    Err(e) => lookup_failed(&alloc::format!("resolve host {host:?}"), e),
                },
            }
        }
        let has_other_host = found.iter().any(|at| at.ip() != record.address.ip());
        let addresses = (is_complete || has_other_host).then_some(found);
        errors.append(&mut provider.take_warnings());
        ProviderOutcome { addresses, errors }
    }
}
