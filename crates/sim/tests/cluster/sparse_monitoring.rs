//! Failure detection in groups in which each member monitors only a few others.

use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Trace};
use rgroups_sim::cluster::transport_addresses;
use rgroups_sim::history::EventKind;
use rgroups_sim::swarm::node_name;
use rgroups_sim::{Cluster, Outgoing, Settings};

const SECOND: Duration = Duration::from_secs(1);

fn tcp(members: usize) -> StackPlan {
    StackPlan::tcp(transport_addresses(members))
}

/// Returns a group and the names of its members, in the order of the view.
fn group(plan: StackPlan, members: usize) -> (Cluster, Vec<String>) {
    let mut c =
        Cluster::new(Settings { sampling: None, transcript: false, ..Settings::new(1, plan) });
    let mut names: Vec<String> = (0..members).map(node_name).collect();
    c.form(&names[..1]);
    names[1..].iter().for_each(|name| c.start(name));
    assert!(within(&mut c, 30, |c| is_view(c, &names)));
    c.run_for(10 * SECOND);
    let view = c.view("A").expect("running");
    names.sort_by_cached_key(|name| view.rank(c.node(name).expect("running").stack().local()));
    (c, names)
}

fn within(c: &mut Cluster, seconds: u32, is_done: impl Fn(&Cluster) -> bool) -> bool {
    (0..seconds * 10).any(|_| {
        c.run_for(SECOND / 10);
        is_done(c)
    })
}

fn is_view(c: &Cluster, names: &[impl AsRef<str>]) -> bool {
    names.iter().all(|n| c.view(n.as_ref()).is_some_and(|v| v.members.len() == names.len()))
}

fn total(c: &Cluster, gauge: &str) -> u64 {
    c.names().map(|name| c.gauge(name, gauge)).sum()
}

/// Asserts that no member of `names` has reported another to GMS.
fn assert_no_exclusion_among(c: &Cluster, names: &[&str]) {
    let h = c.history();
    for entry in h.entries.iter() {
        if let EventKind::Trace(Trace::Suspected { member, by, .. }) = entry.event {
            let pair = [by, member].map(|m| h.name_of(m).to_string());
            assert!(!pair.iter().all(|name| names.contains(&name.as_str())), "{pair:?}");
        }
    }
}

fn assert_split(c: &mut Cluster, names: &[String], is_left: impl Fn(usize) -> bool) {
    let mut sides = [Vec::new(), Vec::new()];
    for (rank, name) in names.iter().enumerate() {
        sides[usize::from(is_left(rank))].push(name.as_str());
    }
    c.partition(&[&sides[0], &sides[1]]);
    let start = c.now();
    assert!(within(c, 13, |c| sides.iter().all(|side| is_view(c, side))), "{:?}", sides[1]);
    println!("{} members split in {:?}", names.len(), c.now().since(start));
    sides.iter().for_each(|side| assert_no_exclusion_among(c, side));
}

fn idle_then_crash_then_split(plan: StackPlan, members: usize) {
    let (mut c, mut names) = group(plan, members);
    c.start_counting_messages();
    c.run_for(10 * SECOND);
    let counts = c.network().message_counter().expect("counting");
    let is_discovery = |label: &str| label.starts_with("MERGE3") || label.contains("PING");
    let received: u64 = counts.iter().filter(|(l, _)| !is_discovery(l)).map(|(_, n)| n).sum();
    assert!(received <= 6 * 10 * members as u64, "{counts:?}");
    for rank in (0..members).step_by(10).rev() {
        c.crash(&names.remove(rank));
    }
    assert!(within(&mut c, 2, |c| is_view(c, &names)));
    assert_split(&mut c, &names, |rank| rank % 2 == 0);
}

#[test]
fn two_hundred_udp_members_idle_cheaply_and_detect_failures() {
    idle_then_crash_then_split(StackPlan::udp(), 200);
}

#[test]
fn one_hundred_tcp_members_idle_cheaply_and_detect_failures() {
    idle_then_crash_then_split(tcp(3), 100);
}

/// None of the first recipients of the accusations survives.
#[test]
fn crash_of_the_oldest_tcp_members_is_detected_without_heartbeats() {
    let (mut c, mut names) = group(tcp(3), 30);
    for rank in [20, 9, 8, 7, 6, 5, 4, 3, 2, 1, 0] {
        c.crash(&names.remove(rank));
    }
    assert!(within(&mut c, 6, |c| is_view(c, &names)));
}

#[test]
fn every_side_of_a_partition_finds_its_coordinator() {
    for plan in [StackPlan::udp(), tcp(30)] {
        for side in [0..1, 0..15, 28..30, 29..30] {
            let (mut c, names) = group(plan.clone(), 30);
            assert_split(&mut c, &names, |rank| side.contains(&rank));
            c.heal();
            assert!(within(&mut c, 15, |c| is_view(c, &names)));
        }
    }
}

#[test]
fn pause_is_tolerated_and_power_loss_is_detected() {
    for plan in [StackPlan::udp(), tcp(20)] {
        let (mut c, mut names) = group(plan, 20);
        for rank in [19, 7, 1, 0] {
            let view = c.view("A");
            c.freeze(&names[rank]);
            c.run_for(5 * SECOND);
            c.resume(&names[rank]);
            c.run_for(SECOND * 53 / 10);
            assert!(names.iter().all(|name| c.view(name) == view), "rank {rank}");
            c.power_off(&names.remove(rank));
            assert!(within(&mut c, 11, |c| is_view(c, &names)), "rank {rank}");
        }
    }
}

/// With one ring, most of these pairs do not monitor each other.
#[test]
fn failed_link_between_any_two_members_is_resolved_once_it_is_used() {
    for plan in [StackPlan::udp(), StackPlan::udp_new(), tcp(7)] {
        for peer in ["A", "B", "C", "D", "E", "F"] {
            for (from, to, dest) in [("G", peer, None), (peer, "G", None), ("G", peer, Some(peer))]
            {
                let (mut c, _) = group(plan.clone().with("FD_ALL3", "monitors", "1"), 7);
                c.block_link(from, to);
                c.send("G", &Outgoing::new(dest, 100));
                let is_resolved = |c: &Cluster| c.view("A").is_some_and(|v| v.members.len() == 6);
                assert!(within(&mut c, 30, is_resolved), "{from} > {to}, message to {dest:?}");
            }
        }
    }
}

#[test]
fn java_member_gets_the_heartbeats_of_all_members() {
    for plan in [StackPlan::udp(), tcp(21)] {
        let (mut c, _) = group(plan, 20);
        c.start_java("Java");
        c.run_for(10 * SECOND);
        let before = c.gauge("Java", "num_heartbeats_received");
        c.run_for(20 * SECOND);
        assert!(c.gauge("Java", "num_heartbeats_received") - before >= 20 * 20);
        assert_eq!(total(&c, "num_suspect_events") + total(&c, "num_roll_calls"), 0);
    }
}

#[test]
fn members_with_different_settings_do_not_suspect_each_other() {
    let (mut c, _) = group(StackPlan::udp(), 20);
    c.start_with("X", &StackPlan::udp().with("FD_ALL3", "monitors", "0"));
    c.start_with("Y", &StackPlan::udp().with("FD_ALL3", "monitors", "1"));
    c.run_for(60 * SECOND);
    assert_eq!(c.view("A").unwrap().members.len(), 22);
    assert_eq!(total(&c, "num_suspect_events") + total(&c, "num_roll_calls"), 0);
}

#[test]
fn idle_coordinator_receives_stability_reports_at_a_bounded_rate() {
    let (mut c, _) = group(StackPlan::udp().with("STABLE", "desired_avg_gossip", "1s"), 100);
    let before = c.gauge("A", "stable_received");
    c.run_for(10 * SECOND);
    assert!(c.gauge("A", "stable_received") - before < 40 * 10);
}

#[test]
fn failure_of_ip_multicast_stops_neither_delivery_nor_detection() {
    for plan in [StackPlan::udp(), StackPlan::udp_new()] {
        let (mut c, mut names) = group(plan, 12);
        c.drop_multicasts();
        c.send("F", &Outgoing::new(None, 100));
        let is_delivered =
            |c: &Cluster| c.names().all(|n| c.contents(n).is_some_and(|all| all.len() == 1));
        assert!(within(&mut c, 12, is_delivered));
        c.power_off(&names.remove(5));
        assert!(within(&mut c, 15, |c| is_view(c, &names)));
    }
}
