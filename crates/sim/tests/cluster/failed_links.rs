//! Links that fail between members which all reach a third one, with the presets' timers.

use rgroups_core::Duration;
use rgroups_core::plan::StackPlan;
use rgroups_sim::cluster::transport_addresses;
use rgroups_sim::{Cluster, Outgoing, Settings};

const SECOND: Duration = Duration::from_secs(1);
const NAMES: [&str; 5] = ["A", "B", "C", "D", "E"];

fn groups() -> impl Iterator<Item = Cluster> {
    let plans = [StackPlan::udp(), StackPlan::tcp(transport_addresses(5)), StackPlan::tcp_mping()];
    plans.into_iter().zip(1..).map(|(plan, seed)| {
        let mut c = Cluster::new(Settings { sampling: None, ..Settings::new(seed, plan) });
        c.form(&NAMES);
        c.run_for(3 * SECOND);
        c
    })
}

fn break_link(c: &mut Cluster, a: &str, b: &str) {
    c.block_link(a, b);
    c.block_link(b, a);
}

/// Lets every member multicast once a second.
fn run_with_traffic(c: &mut Cluster, seconds: u32) {
    for _ in 0..seconds {
        for name in NAMES {
            c.send(name, &Outgoing::new(None, 100));
        }
        c.run_for(SECOND);
    }
}

fn size(c: &Cluster, name: &str) -> usize {
    c.view(name).map_or(0, |view| view.members.len())
}

fn staying_out(c: &Cluster) -> Vec<&'static str> {
    let stays_out = |name: &&str| c.node(name).is_some_and(|n| n.stack().group().has_failed_link);
    NAMES.into_iter().filter(stays_out).collect()
}

/// Waits until one member stays out, asserts that this lasts, and returns that member.
#[track_caller]
fn settle(c: &mut Cluster) -> &'static str {
    run_with_traffic(c, 60);
    let views = NAMES.map(|name| c.view(name));
    let [out] = staying_out(c)[..] else { panic!("{:?} stay out of {views:?}", staying_out(c)) };
    assert_eq!(NAMES.map(|name| size(c, name)), NAMES.map(|n| if n == out { 1 } else { 4 }));
    // This outlasts a quarantine, and the addresses of non-members.
    for _ in 0..30 {
        run_with_traffic(c, 10);
        assert_eq!(staying_out(c), [out]);
    }
    assert_eq!(NAMES.map(|name| c.view(name)), views);
    out
}

#[test]
fn one_end_stays_out_until_the_link_works() {
    for (a, b) in [("C", "E"), ("A", "D"), ("A", "B"), ("B", "C")] {
        for mut c in groups() {
            break_link(&mut c, a, b);
            let out = settle(&mut c);
            assert!(out == a || out == b, "{out} stays out for the link from {a} to {b}");
            c.heal();
            assert!(c.run_until(15 * SECOND, |c| NAMES.iter().all(|name| size(c, name) == 5)));
            assert!(staying_out(&c).is_empty());
        }
    }
}

#[test]
fn link_that_fails_in_one_direction_keeps_one_end_out() {
    for (from, to) in [("D", "C"), ("C", "A"), ("B", "A"), ("A", "B"), ("A", "D")] {
        for mut c in groups() {
            c.block_link(from, to);
            let out = settle(&mut c);
            assert!(out == from || out == to, "{out} stays out for the link from {from} to {to}");
            c.heal();
            assert!(c.run_until(15 * SECOND, |c| NAMES.iter().all(|name| size(c, name) == 5)));
        }
    }
}

/// An idle member waits for no acknowledgement, so only the coordinator notices this failure.
#[test]
fn idle_member_that_the_coordinator_cannot_hear_stays_out() {
    for mut c in groups() {
        c.block_link("C", "A");
        c.run_for(90 * SECOND);
        let views = NAMES.map(|name| c.view(name));
        assert_eq!(staying_out(&c), ["C"]);
        assert!(!c.run_until(300 * SECOND, |c| staying_out(c) != ["C"]));
        assert_eq!(NAMES.map(|name| c.view(name)), views);
    }
}

#[test]
fn member_with_several_failed_links_is_the_one_to_go() {
    for (worst, peers) in [("B", ["D", "E"]), ("E", ["B", "C"]), ("A", ["C", "D"])] {
        for mut c in groups() {
            peers.iter().for_each(|peer| break_link(&mut c, worst, peer));
            assert_eq!(settle(&mut c), worst);
        }
    }
}

#[test]
fn member_stays_out_across_a_change_of_coordinator_and_returns_when_its_peer_leaves() {
    for mut c in groups() {
        break_link(&mut c, "D", "E");
        let out = settle(&mut c);
        c.leave("A");
        run_with_traffic(&mut c, 60);
        assert_eq!((staying_out(&c), size(&c, "B")), (vec![out], 3));
        c.leave(if out == "D" { "E" } else { "D" });
        assert!(c.run_until(30 * SECOND, |c| size(c, out) == 3));
    }
}

#[test]
fn partition_keeps_no_member_out() {
    for mut c in groups() {
        c.partition(&[&["A", "B", "C", "D"], &["E"]]);
        assert!(!c.run_until(60 * SECOND, |c| !staying_out(c).is_empty()));
    }
}
