//! The discovery source of the feature `few-seeds`: it lists few members and stale addresses, and
//! responds slowly. Its properties follow from the run's seed, so a saved scenario keeps them.

use super::{Configuration, Profile};
use crate::addresses;
use crate::cluster::{Cluster, transport_addresses};
use crate::discovery::Records;
use crate::marks::SimMark;
use crate::network::Host;
use crate::oracle::convergence::alive_at;
use crate::oracle::{Invariant, Violation};
use rgroups_core::Duration;
use std::net::SocketAddr;

/// The protocols that may send to a physical address. The source's own has no JGroups name.
pub(super) const PROTOCOLS: [&str; 2] = ["MERGE3", "?"];

/// The source of one run.
pub(super) struct FewSeeds {
    pub(super) records: Records,
    pub(super) lookup_delay: Duration,
    /// The number of listed addresses without a host.
    pub(super) stale: usize,
    listed: Vec<SocketAddr>,
}

impl FewSeeds {
    /// Returns the source of `c`, if it has this feature and would otherwise use TCPPING.
    pub(super) fn of(c: &Configuration) -> Option<Self> {
        let spec = &c.run_spec;
        if !spec.few_seeds || spec.ping_store || c.stack_params.transport != super::Transport::Tcp {
            return None;
        }
        let mut listed = transport_addresses(spec.members);
        // The first host starts first, so the others are late seeds.
        if c.seed.is_multiple_of(2) {
            listed.reverse();
        }
        // In this profile each side must converge, so a restarted member needs a seed on its side.
        if spec.profile != Profile::LongPartition {
            listed.truncate(1 + (c.seed / 2 % 3) as usize);
        }
        let stale = [0, 2, 30][(c.seed / 6 % 3) as usize];
        listed.extend((0..stale).map(|i| addresses::transport(Host(1_000 + i))));
        let lookup_delay = Duration::from_millis([2, 300, 2_500][(c.seed / 18 % 3) as usize]);
        Some(Self { records: Records::new(listed.clone()), lookup_delay, stale, listed })
    }

    /// Returns those of the first `hosts` hosts that are not listed.
    pub(super) fn unlisted(&self, hosts: usize) -> Vec<Host> {
        (0..hosts)
            .map(Host)
            .filter(|host| !self.listed.contains(&addresses::transport(*host)))
            .collect()
    }

    /// Lists a live member if all listed ones are gone. Otherwise no protocol could find a process
    /// that has started since.
    pub(super) fn catch_up(&mut self, cluster: &Cluster) {
        let h = cluster.history();
        let hosts = alive_at(h, h.entries.len()).into_iter().map(|i| h.incarnations[i.0].host);
        let live: Vec<SocketAddr> = hosts.map(addresses::transport).collect();
        if !live.iter().any(|at| self.listed.contains(at)) {
            let healed_at = h.phase(crate::history::Phase::Healed).map(|i| h.entries[i].at);
            SimMark::LastSeedEndsAfterFaults
                .reach_if(!live.is_empty() && healed_at.is_some_and(|at| at < cluster.now()));
            self.listed.extend(live.first());
            self.records.set(self.listed.clone());
        }
    }

    /// Checks that a process of another deployment, at any unlisted address, would have dropped every
    /// message of [`PROTOCOLS`].
    pub(super) fn check_scope(&self, cluster: &Cluster) -> Option<Violation> {
        cluster.network().message_counter()?.captured().iter().find_map(|captured| {
            let to = captured.message.dest.as_ref()?.socket_addr();
            let to = to.filter(|to| !self.listed.contains(to))?;
            let text = format!("host {} addressed whichever process is at {to}", captured.from.0);
            Some(Violation::new(Invariant::ScopedDiscovery, text))
        })
    }
}
