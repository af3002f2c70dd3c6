//! Tracks the lookups of a [`DiscoveryProvider`], an external source of member addresses. Also
//! defines the provider that resolves host names.
//!
//! The layer performs no I/O. It emits a `NetOp::Provider` request, and the *driver* (the code that
//! owns the sockets and the clock) calls the provider and returns the result. `Refresh` publishes
//! this member's record and looks up the others. `owner` is the protocol id of the requesting
//! layer.

use crate::stack::net::NetOp;
use crate::stack::provider::{DiscoveryProvider, MemberRecord, ProviderError, ProviderRequest};
use crate::wire::ProtId;
use crate::{Cx, Endpoint};
use alloc::collections::BTreeSet;

use alloc::vec::Vec;
use core::net::SocketAddr;

/// The number of addresses kept from one lookup.
const MAX_ADDRESSES: usize = 4096;

/// The state of a discovery layer's provider.
#[derive(Debug, Default)]
pub(super) struct ProviderState {
    /// The result of the last successful lookup.
    pub(super) addresses: BTreeSet<SocketAddr>,
    /// The record that was last handed to the provider.
    published: Option<MemberRecord>,
    running: bool,
}

impl ProviderState {
    pub(super) fn is_running(&self) -> bool {
        self.running
    }

    /// Starts a lookup unless one is running, so a stuck provider accumulates no work.
    pub(super) fn refresh(&mut self, owner: ProtId, cx: &mut Cx<'_>) {
        if !core::mem::replace(&mut self.running, true) {
            let record = self.published.insert(record(cx)).clone();
            cx.net(NetOp::Provider(owner, ProviderRequest::Refresh(record)));
        }
    }

    /// Publishes the record again if it has changed.
    pub(super) fn update(&mut self, owner: ProtId, cx: &mut Cx<'_>) {
        if self.published.as_ref().is_some_and(|published| *published != record(cx)) {
            self.refresh(owner, cx);
        }
    }

    /// Stores the result of a lookup. Addresses of the other IP version are unreachable, and
    /// skipped.
    pub(super) fn finish(&mut self, found: Option<Vec<SocketAddr>>, own: SocketAddr) {
        self.running = false;
        if let Some(found) = found {
            let reachable = found.into_iter().filter(|at| at.is_ipv4() == own.is_ipv4());
            self.addresses = reachable.take(MAX_ADDRESSES).collect();
        }
    }

    /// Asks the provider to remove this member's published record.
    pub(super) fn remove(&mut self, owner: ProtId, cx: &mut Cx<'_>) {
        if let Some(record) = self.published.take() {
            cx.net(NetOp::Provider(owner, ProviderRequest::Remove(record)));
        }
    }
}

/// Returns the record that describes this member to the provider.
fn record(cx: &Cx<'_>) -> MemberRecord {
    let group = cx.group();
    MemberRecord {
        cluster: group.cluster_name.clone(),
        member: group.local,
        name: group.name.clone(),
        address: group.physical,
        coordinator: group.is_coordinator(),
    }
}

/// A provider that returns a fixed list of hosts. TCPPING passes the host names in `initial_hosts`
/// through it, because the driver resolves the names in every provider's result.
pub(super) struct StaticHosts(pub(super) Vec<Endpoint>);

impl DiscoveryProvider for StaticHosts {
    fn lookup(&mut self, _cluster: &str) -> Result<Vec<Endpoint>, ProviderError> {
        Ok(self.0.clone())
    }
}
