//! Tracks the lookups of a [`DiscoveryProvider`], an external source of member addresses. Also
//! defines the provider that resolves host names.
//!
//! The layer performs no I/O. It emits a `NetOp::Provider` request, and the driver calls the
//! provider and returns the result.

use crate::stack::net::NetOp;
use crate::stack::provider::{
    DiscoveryProvider, MemberRecord, PeerRecord, ProviderError, ProviderRequest,
};
use crate::wire::ProtId;
use crate::{Cx, Endpoint};
use alloc::vec::Vec;
use core::time::Duration;

/// Delay before a failed lookup is repeated. It doubles with each consecutive failure.
const FIRST_RETRY: Duration = Duration::from_secs(1);
/// Maximum delay before a failed lookup is repeated.
const MAX_RETRY: Duration = Duration::from_secs(16);
/// Delay before a coordinator checks the entries of a new view. The coordinator of a merged
/// partition may have deleted them just before it installed that view.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(2);
/// Maximum time between lookups. MERGE3 requests them more often, unless it uses multicast.
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// The state of a discovery layer's provider.
#[derive(Debug, Default)]
pub(super) struct ProviderState {
    /// Whether a lookup has succeeded.
    has_result: bool,
    /// The record that was last handed to the provider.
    published: Option<MemberRecord>,
    running: bool,
    /// Whether the provider is the layer's source of members, rather than the resolver of TCPPING.
    is_source: bool,
    /// The number of consecutive failed lookups.
    failures: u32,
    /// Whether the last lookup was the first with a coordinator's record of several members.
    needs_confirmation: bool,
}

impl ProviderState {
    /// Creates the state of a provider that is the layer's source of members.
    pub(super) fn source() -> Self {
        Self { is_source: true, ..Self::default() }
    }

    pub(super) fn is_source(&self) -> bool {
        self.is_source
    }

    /// Returns the time from the end of a lookup until the next one is due.
    pub(super) fn next_lookup(&self) -> Duration {
        match self.failures.checked_sub(1) {
            Some(doublings) => FIRST_RETRY.saturating_mul(1 << doublings.min(31)).min(MAX_RETRY),
            None if self.needs_confirmation => CONFIRMATION_DELAY,
            None => MAX_INTERVAL,
        }
    }

    pub(super) fn has_result(&self) -> bool {
        self.has_result
    }

    pub(super) fn is_running(&self) -> bool {
        self.running
    }

    /// Starts a lookup unless one is running, so a stuck provider accumulates no work.
    pub(super) fn refresh(&mut self, owner: ProtId, cx: &mut Cx<'_>) {
        if !core::mem::replace(&mut self.running, true) {
            let record = self.record(cx);
            let previous = self.published.replace(record.clone());
            self.needs_confirmation =
                !record.peers.is_empty() && previous.as_ref() != Some(&record);
            cx.net(NetOp::Provider(owner, ProviderRequest::Refresh(record)));
        }
    }

    /// Publishes the record again if it has changed.
    pub(super) fn update(&mut self, owner: ProtId, cx: &mut Cx<'_>) {
        if self.published.as_ref().is_some_and(|published| *published != self.record(cx)) {
            self.refresh(owner, cx);
        }
    }

    /// Records the end of a lookup.
    pub(super) fn finish(&mut self, has_succeeded: bool) {
        self.running = false;
        self.has_result |= has_succeeded;
        self.failures = if has_succeeded { 0 } else { self.failures.saturating_add(1) };
    }

    /// Asks the provider to remove this member's published record.
    pub(super) fn remove(&mut self, owner: ProtId, cx: &mut Cx<'_>) {
        self.has_result = false;
        if let Some(record) = self.published.take() {
            cx.net(NetOp::Provider(owner, ProviderRequest::Remove(record)));
        }
    }

    /// Returns the record that describes this member to the provider.
    fn record(&self, cx: &Cx<'_>) -> MemberRecord {
        let group = cx.group();
        let peer = |m: &crate::Uuid| PeerRecord {
            member: *m,
            name: group.addresses.name(*m).cloned(),
            address: group.addresses.physical(*m),
        };
        let coordinator = group.is_coordinator();
        let peers = if coordinator && self.is_source { &group.members()[1..] } else { &[] };
        MemberRecord {
            cluster: group.cluster_name.clone(),
            member: group.local,
            name: group.name.clone(),
            address: group.physical,
            coordinator,
            successor: self.is_source && group.rank(group.local) == Some(1),
            peers: peers.iter().map(peer).collect(),
        }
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
