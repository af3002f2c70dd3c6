//! Keeps cleanup away from the items of running processes.
//!
//! A member outside the view may be alive and merely unable to join, because it has another key,
//! wire version or stack. Whatever the difference is, its transport serves TCP connections.

use super::Item;
use crate::listener::is_served;
use rgroups_core::Endpoint;
use rgroups_core::stack::provider::MemberRecord;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

/// How long an item must have been stale before its addresses are probed. A joiner enters the view
/// within this time, and so is not probed.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The time after which an address counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of items that one lookup probes, each on its own thread.
const MAX_PROBES: usize = 64;

/// Finds the stale items at whose addresses no process listens.
#[derive(Debug)]
pub(super) struct ListenerProbe {
    grace_period: Duration,
    /// For the key of each stale item, when it was last probed or else first seen.
    checked: BTreeMap<String, Instant>,
}

impl ListenerProbe {
    pub(super) fn new(grace_period: Duration) -> Self {
        Self { grace_period, checked: BTreeMap::new() }
    }

    /// Returns those of the `stale` items that the coordinator with `record` may delete now.
    pub(super) fn abandoned<'a>(
        &mut self,
        record: &MemberRecord,
        stale: Vec<&'a Item>,
    ) -> Vec<&'a Item> {
        let peers = record.peers.iter().filter_map(|peer| peer.address);
        // A stored address has no IPv6 scope.
        let in_view: BTreeSet<SocketAddr> =
            peers.chain([record.address]).map(|at| SocketAddr::new(at.ip(), at.port())).collect();
        let (now, previous) = (Instant::now(), std::mem::take(&mut self.checked));
        let (mut abandoned, mut due) = (Vec::new(), Vec::new());
        for item in stale {
            let is_known = |at: &Endpoint| at.addr().is_some_and(|at| in_view.contains(&at));
            if item.entries.iter().all(|entry| is_known(&entry.address)) {
                abandoned.push(item);
                continue;
            }
            let since = previous.get(&item.key).copied().unwrap_or(now);
            self.checked.insert(item.key.clone(), since);
            if now.duration_since(since) >= self.grace_period {
                due.push((since, item));
            }
        }
        due.sort_by_key(|(since, _)| *since);
        due.truncate(MAX_PROBES);
        std::thread::scope(|scope| {
            let in_view = &in_view;
            let start = |(_, item): (Instant, &'a Item)| {
                let probe = move || has_listener(item, in_view);
                (item, std::thread::Builder::new().spawn_scoped(scope, probe))
            };
            for (item, probe) in due.into_iter().map(start).collect::<Vec<_>>() {
                self.checked.insert(item.key.clone(), now);
                if probe.is_ok_and(|thread| matches!(thread.join(), Ok(false))) {
                    abandoned.push(item);
                }
            }
        });
        abandoned
    }
}

/// Returns whether one of the first two addresses of `item` outside the view serves a connection.
/// In a list, those are the coordinator and its successor.
fn has_listener(item: &Item, in_view: &BTreeSet<SocketAddr>) -> bool {
    let addresses = item.entries.iter().filter_map(|entry| match &entry.address {
        Endpoint::Addr(at) => Some(*at),
        Endpoint::Name(host, port) => (&**host, *port).to_socket_addrs().ok()?.next(),
    });
    let mut outside = addresses.filter(|at| !in_view.contains(at)).take(2);
    outside.any(|at| TcpStream::connect_timeout(&at, CONNECT_TIMEOUT).is_ok_and(is_served))
}
