//! Connects a member to the threads of its discovery providers.
//!
//! The methods of a [provider](crate::discovery::DiscoveryProvider) may block, so each provider
//! runs on its own thread.

use crate::discovery::Worker;
use crate::driver::shared::Shared;
use crate::log::log;
use rgroups_core::node::RawEvent;
use rgroups_core::plan::StackPlan;
use rgroups_core::stack::provider::ProviderRequest;
use rgroups_core::wire::ProtId;
use rgroups_core::{Time, VecMap};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::task::Waker;
use std::time::Duration;

/// The interval at which the same error is logged again.
const REPEAT_WARNING: Duration = Duration::from_secs(60);

/// The providers of one member, by protocol id.
#[derive(Debug, Default)]
pub(crate) struct Providers {
    workers: VecMap<ProtId, Worker>,
    /// The result of each provider's last successful lookup.
    results: VecMap<ProtId, Vec<SocketAddr>>,
    /// When each recent error was logged.
    logged: BTreeMap<String, Time>,
}

impl Providers {
    pub(crate) fn start(plan: &StackPlan, waker: &Waker) -> io::Result<Self> {
        let spawn = |(id, provider)| Ok((id, Worker::spawn(provider, waker.clone())?));
        let workers = plan.providers().map(spawn).collect::<io::Result<_>>()?;
        Ok(Self { workers, ..Self::default() })
    }

    #[cold]
    pub(super) fn submit(&mut self, owner: ProtId, request: ProviderRequest) {
        if let Some(worker) = self.workers.get_mut(&owner) {
            worker.submit(request);
        }
    }

    /// Appends the results of finished lookups to `out`, and logs their errors.
    pub(super) fn receive(&mut self, shared: &Shared, now: Time, out: &mut Vec<RawEvent>) {
        for (owner, worker) in &mut self.workers {
            while let Some((request, outcome)) = worker.poll() {
                self.logged.retain(|_, at| now.since(*at) < REPEAT_WARNING);
                for error in outcome.errors {
                    self.logged.entry(error).or_insert_with_key(|error| {
                        let error = error.replace(char::is_control, " ");
                        log!(warn, shared, code = "RG0310"; "discovery {error}");
                        now
                    });
                }
                if let ProviderRequest::Refresh(_) = request {
                    if let Some(addresses) = &outcome.addresses {
                        self.results.insert(*owner, addresses.clone());
                    }
                    out.push(RawEvent::Lookup(*owner, outcome.addresses));
                }
            }
        }
    }

    /// Returns the addresses that the providers have last listed.
    pub(super) fn listed(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.results.values().flatten().copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.workers.is_empty()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.workers.values().all(Worker::is_idle)
    }
}
