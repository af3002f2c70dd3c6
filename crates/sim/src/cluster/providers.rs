//! Runs the discovery providers of simulated members.
//!
//! Of the requests that a protocol makes to its provider, only `Refresh` has a result for the node.

use super::{Cluster, SimEvent};
use crate::connections::Incarnation;
use crate::discovery;
use rgroups_core::VecMap;
use rgroups_core::node::RawEvent;
use rgroups_core::stack::provider::{DiscoveryProvider, ProviderRequest};
use rgroups_core::wire::ProtId;
use std::fmt;

/// The providers of one process, by protocol id.
#[derive(Default)]
pub(super) struct Providers(pub(super) VecMap<ProtId, Box<dyn DiscoveryProvider>>);

impl fmt::Debug for Providers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Cluster {
    /// Sets `Settings::lookup_delay` for the lookups that start from now on.
    pub fn set_lookup_delay(&mut self, delay: rgroups_core::Duration) {
        self.settings.lookup_delay = delay;
    }

    /// Runs a request immediately. Its result reaches the node after `Settings::lookup_delay`.
    pub(super) fn run_provider(
        &mut self,
        incarnation: Incarnation,
        owner: ProtId,
        request: &ProviderRequest,
    ) {
        let hosts = self.members.len();
        let process = self.member_of(incarnation).and_then(|m| m.process.as_mut());
        let Some(provider) = process.and_then(|p| p.providers.0.get_mut(&owner)) else { return };
        let outcome = request.run(provider.as_mut(), |name| discovery::resolve(name, hosts));
        if let ProviderRequest::Refresh(_) = request {
            let result = SimEvent::Lookup(incarnation, RawEvent::Lookup(owner, outcome.addresses));
            self.event_queue.schedule(self.now + self.settings.lookup_delay, result);
        }
    }

    pub(super) fn finish_lookup(&mut self, incarnation: Incarnation, result: RawEvent) {
        if let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) {
            process.queue(result);
            self.wake(incarnation, self.settings.turn_delay);
        }
    }
}
