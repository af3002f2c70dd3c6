//! The *seeds*: the addresses that the configuration or the provider lists.
//!
//! The lowest listed port of a host is a *primary* seed. It is preferred, because most hosts run one
//! member, and the rest of a port range is unused.

use super::TcpPingConfig;
use crate::stack::net::without_scope;
use crate::{Endpoint, Group, Rng, VecMap};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::net::SocketAddr;

/// The maximum number of seeds that one round of requests contacts.
pub(super) const SAMPLE_SIZE: usize = 16;
/// The maximum number of seeds that are kept. The highest ports of each host are dropped first.
const MAX_SEEDS: usize = 4096;

/// The seeds, without this member's own address.
#[derive(Debug, Default)]
pub(super) struct Seeds {
    seeds: VecMap<SocketAddr, Seed>,
    /// Whether the source lists this member.
    lists_local: bool,
    /// The number of samples taken.
    samples: u64,
}

#[derive(Clone, Copy, Debug)]
struct Seed {
    /// The number of lower ports that are seeds on the same host.
    rank: u16,
    /// The number of the last sample that contained it, or 0.
    sampled: u64,
    /// False for the ports of the local host that TCPPING probes although they are not listed.
    is_listed: bool,
}

impl Seeds {
    /// Replaces the seeds by the configured hosts and the result of a lookup, each with its port
    /// range. Returns whether a seed was added.
    pub(super) fn update(
        &mut self,
        config: &TcpPingConfig,
        looked_up: &[SocketAddr],
        own: SocketAddr,
    ) -> bool {
        let own = without_scope(own);
        let range = |at: SocketAddr| {
            let ports = at.port()..=at.port().saturating_add(config.port_range);
            ports.map(move |port| SocketAddr::new(at.ip(), port))
        };
        let reachable = looked_up.iter().copied().filter(|at| at.is_ipv4() == own.is_ipv4());
        let configured = config.initial_hosts.iter().filter_map(Endpoint::addr);
        let listed: BTreeSet<SocketAddr> = configured.chain(reachable).flat_map(range).collect();
        let mut all = listed.clone();
        for host in &config.initial_hosts {
            all.extend(range(SocketAddr::new(own.ip(), host.port())));
        }
        all.remove(&own);
        let mut ranked: Vec<(SocketAddr, Seed)> = Vec::new();
        for at in all {
            let rank = match ranked.last() {
                Some((previous, seed)) if previous.ip() == at.ip() => seed.rank + 1,
                _ => 0,
            };
            let sampled = self.seeds.get(&at).map_or(0, |seed| seed.sampled);
            ranked.push((at, Seed { rank, sampled, is_listed: listed.contains(&at) }));
        }
        ranked.sort_by_key(|(_, seed)| seed.rank);
        ranked.truncate(MAX_SEEDS);
        let has_grown = ranked.iter().any(|(at, _)| !self.seeds.contains_key(at));
        self.seeds = ranked.into_iter().collect();
        self.lists_local = listed.contains(&own);
        has_grown
    }

    pub(super) fn len(&self) -> usize {
        self.seeds.len()
    }

    pub(super) fn contains(&self, at: SocketAddr) -> bool {
        self.seeds.contains_key(&at)
    }

    pub(super) fn is_primary(&self, at: SocketAddr) -> bool {
        self.seeds.get(&at).is_some_and(|seed| seed.rank == 0)
    }

    /// Returns whether the source lists a member of the view.
    pub(super) fn list_a_member(&self, group: &Group) -> bool {
        let is_listed = |at| self.seeds.get(&at).is_some_and(|seed| seed.is_listed);
        self.lists_local || member_addresses(group).any(is_listed)
    }

    /// Returns all seeds, the lowest ports of each host first. If there are more than a sample, the
    /// order is otherwise random.
    pub(super) fn by_preference(&self, rng: &mut Rng) -> Vec<SocketAddr> {
        let mut all: Vec<SocketAddr> = self.seeds.keys().copied().collect();
        if all.len() > SAMPLE_SIZE {
            rng.shuffle(&mut all);
        }
        all.sort_by_cached_key(|at| self.seeds[at].rank);
        all
    }

    /// Returns up to `size` seeds that are not in `skipped`, those that have waited longest. Three
    /// quarters of the places are reserved for primary seeds.
    pub(super) fn sample(
        &mut self,
        size: usize,
        skipped: &BTreeSet<SocketAddr>,
        rng: &mut Rng,
    ) -> Vec<SocketAddr> {
        let mut all = self.by_preference(rng);
        all.retain(|at| !skipped.contains(at));
        all.sort_by_cached_key(|at| self.seeds[at].sampled);
        let (mut sample, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|at| self.is_primary(*at));
        sample.truncate(size - others.len().min(size / 4));
        sample.extend(others);
        sample.truncate(size);
        self.samples += 1;
        for at in &sample {
            self.seeds.entry(*at).and_modify(|seed| seed.sampled = self.samples);
        }
        sample
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.require(self.seeds.len() <= MAX_SEEDS, "the seeds are bounded");
    }
}

/// Returns the known addresses of the members of the view.
pub(super) fn member_addresses(group: &Group) -> impl Iterator<Item = SocketAddr> {
    group.members().iter().filter_map(|m| group.addresses.physical(*m)).map(without_scope)
}
