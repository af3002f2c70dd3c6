//! Tests that members find each other through discovery providers (a shared address store, or host
//! names that must be resolved), and that only members with the same wire version form a group.
//!
//! The name of a simulated host resolves only once that host exists. Hosts are numbered in start
//! order.

use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Rng, View};
use rgroups_sim::addresses;
use rgroups_sim::cluster::{Cluster, Outgoing, Settings};
use rgroups_sim::discovery::{Store, named_endpoint};
use rgroups_sim::history::EventKind;
use rgroups_sim::network::Host;
use std::collections::BTreeSet;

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

/// Asserts that the running members end in one view, and that the store lists exactly them.
#[track_caller]
fn assert_converges(c: &mut Cluster, store: &Store, limit: Duration, seed: u64) {
    let is_done = |c: &Cluster| {
        let live = c.names().filter_map(|n| c.incarnation(n)).map(|i| c.history().id(i));
        let live: BTreeSet<_> = live.collect();
        let has_all = |view: &View| view.members.iter().copied().collect::<BTreeSet<_>>() == live;
        let mut running = c.names().filter(|n| c.incarnation(n).is_some());
        running.all(|n| c.view(n).is_some_and(|v| has_all(&v))) && store.members() == live
    };
    assert!(c.run_until(limit, is_done), "seed {seed}: {:?}, {:?}", sizes(c), store.members());
}

/// Returns the views that were installed so far.
fn installed(c: &Cluster) -> impl Iterator<Item = &View> {
    c.history().entries.iter().filter_map(|entry| match &entry.event {
        EventKind::View(view) => Some(&**view),
        _ => None,
    })
}

#[test]
fn members_started_at_once_find_each_other_in_the_store() {
    for seed in 0..200 {
        let (store, mut rng) = (Store::for_seed(seed), Rng::new(seed));
        let lookup_delay = rng.duration(Duration::ZERO, SECOND / 2);
        let mut c = Cluster::new(Settings { lookup_delay, ..settings(seed, &store) });
        // The second generation runs on new hosts, and finds the entries of the killed first one.
        for names in [NAMES, ["F", "G", "H", "I", "J"]] {
            let names = &names[..2 + seed as usize / 2 % 4];
            for name in names {
                c.start(name);
                c.run_for(rng.duration(Duration::ZERO, SECOND / 40));
            }
            assert_converges(&mut c, &store, 10 * SECOND, seed);
            let kill = if rng.chance(0.5) { Cluster::crash } else { Cluster::power_off };
            names.iter().for_each(|name| kill(&mut c, name));
        }
        let founded: BTreeSet<_> = installed(&c).filter(|v| v.id.id == 0).map(|v| v.id).collect();
        assert_eq!(founded.len(), 2, "seed {seed}: each generation must form only one group");
    }
}

#[test]
fn store_is_never_empty_while_members_leave() {
    for seed in 0..2 {
        let store = Store::for_seed(seed);
        let mut c = Cluster::new(Settings { lookup_delay: SECOND / 4, ..settings(seed, &store) });
        c.form(&NAMES);
        c.run_for(60 * SECOND);
        for name in ["A", "D", "B", "C"] {
            c.leave(name);
            assert!(!c.run_until(5 * SECOND, |_| store.members().is_empty()), "{name} has left");
            assert_converges(&mut c, &store, SECOND, seed);
        }
        c.leave("E");
        assert!(c.run_until(5 * SECOND, |_| store.members().is_empty()));
    }
}

#[test]
fn partitions_merge_and_clean_the_store_after_an_outage() {
    for seed in 0..10 {
        let store = Store::for_seed(seed);
        let mut c = Cluster::new(settings(seed, &store));
        c.form(&NAMES);
        store.set_down(true);
        c.partition(&[&["A", "B"], &["C", "D", "E"]]);
        c.run_for(20 * SECOND);
        c.crash("E");
        c.start("F");
        c.run_for(20 * SECOND);
        c.heal();
        store.set_down(false);
        assert_converges(&mut c, &store, 90 * SECOND, seed);
    }
}

#[test]
fn hanging_or_failing_store_changes_no_view() {
    for seed in 0..4 {
        let store = Store::for_seed(seed);
        let mut c = Cluster::new(settings(seed, &store));
        c.form(&["A", "B", "C"]);
        c.run_for(SECOND);
        let before = installed(&c).count();
        store.set_down(true);
        for delay in [60 * SECOND, SECOND / 100] {
            c.set_lookup_delay(delay);
            for _ in 0..90 {
                let from = c.history().entries.len();
                c.send("A", &Outgoing::new(None, 100));
                c.run_for(SECOND / 50);
                let is_delivery = |event: &&EventKind| matches!(event, EventKind::Delivered { .. });
                let events = c.history().entries[from..].iter().map(|entry| &entry.event);
                assert_eq!(events.filter(is_delivery).count(), 3, "seed {seed}");
                c.run_for(SECOND);
            }
        }
        assert_eq!(installed(&c).count(), before, "seed {seed}");
        c.start("D");
        c.run_for(5 * SECOND);
        assert_eq!(sizes(&c), [3, 3, 3, 0]);
        store.set_down(false);
        assert_converges(&mut c, &store, 10 * SECOND, seed);
    }
}

#[test]
fn joiners_wait_for_the_end_of_an_outage() {
    let store = Store::for_seed(1);
    store.set_down(true);
    let mut c = Cluster::new(settings(1, &store));
    start_all(&mut c);
    c.run_for(10 * SECOND);
    assert_eq!(sizes(&c), [0; 5]);
    store.set_down(false);
    assert!(c.run_until(8 * SECOND, |c| sizes(c) == [5; 5]), "{:?}", sizes(&c));
}

#[test]
fn join_fails_if_the_store_stays_down() {
    let store = Store::for_seed(1);
    store.set_down(true);
    let mut c = Cluster::new(settings(1, &store));
    c.start("A");
    c.run_for(65 * SECOND);
    assert_eq!(installed(&c).count(), 0);
    assert!(c.transcript().lines().iter().any(|line| line.contains("no lookup of the discovery")));
}

#[test]
fn store_slower_than_join_timeout_still_converges() {
    let mut c =
        Cluster::new(Settings { lookup_delay: 7 * SECOND, ..settings(1, &Store::for_seed(1)) });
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

#[test]
fn joiner_waits_for_all_discovery_protocols() {
    let mping = rgroups_core::protocols::discovery::MpingConfig::default;
    for uses_multicast in [true, false] {
        let seeds = rgroups_sim::cluster::transport_addresses(usize::from(!uses_multicast));
        let plan = StackPlan::tcp(seeds);
        for plan in
            [plan.clone().insert_below("TCPPING", mping()), plan.insert_above("TCPPING", mping())]
        {
            let mut c = Cluster::new(Settings::new(1, plan));
            if !uses_multicast {
                c.drop_multicasts();
            }
            for name in ["A", "B"] {
                c.start(name);
                assert!(c.run_until(5 * SECOND, |c| c.view(name).is_some()));
            }
            assert_eq!(sizes(&c), [2, 2]);
        }
    }
}
