//! Tests that members find each other through discovery providers (a shared address store, or host
//! names that must be resolved), and that only members with the same wire version form a group.
//!
//! `Store` is an in-memory address store that can be made to fail. `named_endpoint` gives the name
//! of a simulated host, which resolves only once that host exists; hosts are numbered in start
//! order. A `StackPlan` is the configuration of a protocol stack. The *wire version* is the JGroups
//! version that packets carry.

use rgroups_core::Duration;
use rgroups_core::plan::StackPlan;

use rgroups_sim::addresses;
use rgroups_sim::cluster::{Cluster, Outgoing, Settings};
use rgroups_sim::discovery::{Store, named_endpoint};
use rgroups_sim::history::EventKind;
use rgroups_sim::network::Host;

const SECOND: Duration = Duration::from_secs(1);
const NAMES: [&str; 5] = ["A", "B", "C", "D", "E"];

fn settings(seed: u64, store: &Store) -> Settings {
    let mut plan = StackPlan::tcp([named_endpoint(Host(0))]);
    plan.protocols[1] = store.protocol();
    Settings::new(seed, plan)
}

/// Returns the view size of each running member.
fn sizes(c: &Cluster) -> Vec<usize> {
    c.views().map(|view| view.map_or(0, |v| v.members.len())).collect()
}

fn start_all(c: &mut Cluster) {
    NAMES.iter().for_each(|name| c.start(name));
}

#[test]
fn members_started_at_once_find_each_other_in_the_store() {
    for seed in 0..10 {
        let store = Store::default();
        let mut c = Cluster::new(settings(seed, &store));
        start_all(&mut c);
        assert!(c.run_until(120 * SECOND, |c| sizes(c) == [5; 5]), "seed {seed}: {:?}", sizes(&c));
        c.leave("B");
        c.run_for(5 * SECOND);
        assert_eq!(store.records().len(), 4, "a leaving member removes its record");
    }
}

#[test]
fn groups_formed_during_an_outage_merge_afterwards() {
    let store = Store::default();
    store.set_down(true);
    let mut c = Cluster::new(settings(1, &store));
    start_all(&mut c);
    c.run_for(10 * SECOND);
    assert_eq!(sizes(&c), [1; 5]);
    store.set_down(false);
    assert!(c.run_until(300 * SECOND, |c| sizes(c) == [5; 5]), "{:?}", sizes(&c));
}

#[test]
fn store_slower_than_join_timeout_still_converges() {
    let mut c =
        Cluster::new(Settings { lookup_delay: 7 * SECOND, ..settings(1, &Store::default()) });
    start_all(&mut c);
    assert!(c.run_until(300 * SECOND, |c| sizes(c) == [5; 5]), "{:?}", sizes(&c));
}

#[test]
fn name_that_is_unknown_at_start_is_resolved_again() {
    let listing = |host| StackPlan::tcp([named_endpoint(Host(host))]);
    let mut c = Cluster::new(Settings::new(1, listing(1)));
    c.form(&["A"]);
    // B's host list contains only itself, so A has to discover B.
    c.start_with("B", &listing(1));
    assert!(c.run_until(300 * SECOND, |c| sizes(c) == [2, 2]), "{:?}", sizes(&c));
}

#[test]
fn only_members_of_one_wire_version_form_a_group() {
    for current in [StackPlan::udp(), StackPlan::tcp([addresses::transport(Host(0))])] {
        let older = current.clone().with(current.protocols[0].name(), "wire_version", "5.4");
        let mut c = Cluster::new(Settings { bursts: true, ..Settings::new(1, older) });
        c.form(&["A", "B"]);
        c.start_with("C", &current);
        for _ in 0..10 {
            c.send("A", &Outgoing::new(None, 100));
        }
        c.run_for(10 * SECOND);
        assert_eq!(sizes(&c), [2, 2, 1]);
        let delivered =
            c.history().entries.iter().filter(|f| matches!(f.event, EventKind::Delivered { .. }));
        assert_eq!(delivered.count(), 20);
    }
}

#[test]
fn joiner_finds_a_coordinator_that_is_not_among_its_seeds() {
    let mut c =
        Cluster::new(Settings::new(1, StackPlan::tcp([0, 2].map(|h| named_endpoint(Host(h))))));
    for name in ["A", "B", "C"] {
        c.start(name);
        c.run_for(3 * SECOND);
    }
    c.leave("A");
    c.run_for(SECOND);
    c.start("D");
    assert!(c.run_until(SECOND, |c| sizes(c) == [3; 3]), "{:?}", sizes(&c));
}
