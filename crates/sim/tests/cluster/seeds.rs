//! Tests groups whose discovery source lists only a few members, lists many other addresses, is slow
//! or changes (docs/internals/discovery.md). All use the default timers.

use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Rng};
use rgroups_sim::addresses;
use rgroups_sim::cluster::{Cluster, Settings, transport_addresses};
use rgroups_sim::discovery::Records;
use rgroups_sim::history::EventKind;
use rgroups_sim::network::{Host, Link};
use rgroups_sim::swarm::node_name;
use std::cell::Cell;
use std::net::SocketAddr;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a cluster of `hosts` hosts that run no process yet, and their names.
fn cluster(seed: u64, plan: StackPlan, hosts: usize) -> (Cluster, Vec<String>) {
    let settings = Settings { sampling: None, transcript: false, ..Settings::new(seed, plan) };
    let mut c = Cluster::new(settings);
    let names: Vec<String> = (0..hosts).map(node_name).collect();
    for name in &names {
        c.drift(name, 0);
    }
    (c, names)
}

fn with_seeds(seeds: usize) -> StackPlan {
    StackPlan::tcp(transport_addresses(seeds))
}

fn with_records(records: &Records) -> StackPlan {
    let mut plan = with_seeds(0);
    plan.protocols[1] = records.protocol();
    plan
}

/// Starts the nodes in order, up to 10 ms apart.
fn start(c: &mut Cluster, names: &[String], seed: u64) {
    let mut rng = Rng::new(seed);
    for name in names {
        c.start(name);
        c.run_for(rng.duration(Duration::ZERO, SECOND / 100));
    }
}

/// Asserts that the nodes form a group of their own within `seconds`, and that each knows the name
/// and address of every member of a view as soon as it installs that view.
#[track_caller]
fn assert_group(c: &mut Cluster, names: &[String], seconds: u32) {
    let size = |c: &Cluster, name: &str| c.view(name).map_or(0, |view| view.members.len());
    let checked_views = vec![Cell::new(None); names.len()];
    let formed = c.run_until(seconds * SECOND, |c| {
        for (name, checked) in names.iter().zip(&checked_views) {
            let group = c.node(name).expect("running").stack().group();
            let view = group.view.as_ref().map(|view| view.id);
            if checked.replace(view) == view {
                continue;
            }
            let book = &group.addresses;
            let is_known = |m| book.physical(m).is_some() && book.name(m).is_some();
            assert!(group.members().iter().copied().all(is_known), "{name} lacks an address");
        }
        names.iter().all(|name| size(c, name) == names.len())
    });
    assert!(formed, "view sizes {:?}", names.iter().map(|n| size(c, n)).collect::<Vec<_>>());
}

fn founders(c: &Cluster) -> usize {
    let events = c.history().entries.iter().map(|entry| &entry.event);
    events.filter(|event| matches!(event, EventKind::View(view) if view.id.id == 0)).count()
}

/// Splits the group in halves for `duration` after both have noticed, and heals the network.
fn split(c: &mut Cluster, names: &[String], duration: Duration) {
    partition_in_halves(c, names);
    c.run_for(duration);
    c.heal();
}

/// Returns the halves once each has formed a group.
fn partition_in_halves<'a>(c: &mut Cluster, names: &'a [String]) -> (&'a [String], &'a [String]) {
    let (left, right) = names.split_at(names.len() / 2);
    let sides = [left, right].map(|side| side.iter().map(String::as_str).collect::<Vec<_>>());
    c.partition(&[&sides[0], &sides[1]]);
    assert_group(c, left, 30);
    assert_group(c, right, 30);
    (left, right)
}

#[test]
#[ignore = "needs time"]
fn joiners_that_share_a_seed_found_one_group() {
    for (members, seeds, runs) in [(12, 1, 20), (12, 3, 20), (50, 3, 2), (50, 50, 2), (100, 3, 1)] {
        for seed in 0..runs {
            // A silent address keeps the first process from founding the group at once.
            let mut listed = transport_addresses(seeds);
            listed.push(addresses::transport(Host(999)));
            let (mut c, names) = cluster(seed, StackPlan::tcp(listed), members);
            start(&mut c, &names, seed);
            assert_group(&mut c, &names, 4);
            assert_eq!(founders(&c), 1, "{members} members, {seeds} seeds, run {seed}");
        }
    }
}

#[test]
fn lone_members_merge_soon_after_late_seeds_start() {
    for (members, delay, runs) in [(12, 3, 20), (12, 600, 5), (50, 1, 3), (100, 1, 1)] {
        for seed in 0..runs {
            let (mut c, names) = cluster(seed, with_seeds(3), members);
            start(&mut c, &names[3..], seed);
            c.run_for(delay * SECOND);
            start(&mut c, &names[..3], seed);
            assert_group(&mut c, &names, 12);
        }
    }
}

#[test]
fn group_without_seeds_merges_and_finds_a_restarted_seed() {
    for (members, apart, runs) in [(5, 400, 5), (12, 0, 10), (50, 0, 1)] {
        for seed in 0..runs {
            let (mut c, names) = cluster(seed, with_seeds(1), members);
            start(&mut c, &names, seed);
            assert_group(&mut c, &names, 4);
            c.crash("A");
            assert_group(&mut c, &names[1..], 15);
            split(&mut c, &names[1..], apart * SECOND);
            assert_group(&mut c, &names[1..], 12);
            c.start("A");
            assert_group(&mut c, &names, 8);
        }
    }
}

#[test]
#[ignore = "needs time"]
fn partition_without_seeds_merges_after_many_later_crashes() {
    for seed in 0..3 {
        let (mut c, names) = cluster(seed, with_seeds(1), 63);
        start(&mut c, &names, seed);
        assert_group(&mut c, &names, 4);
        c.crash("A");
        assert_group(&mut c, &names[1..], 15);
        let (left, right) = partition_in_halves(&mut c, &names[1..]);
        for side in [left, right] {
            side[1..].iter().for_each(|name| c.crash(name));
            assert_group(&mut c, &side[..1], 30);
        }
        c.heal();
        // One of the 32 tracked members is alive, and its turn comes within 15 rounds of 5 s.
        assert_group(&mut c, &[left[0].clone(), right[0].clone()], 80);
    }
}

#[test]
fn reused_address_does_not_merge_deployments() {
    let ends: [fn(&mut Cluster, &str); 3] = [Cluster::leave, Cluster::crash, Cluster::power_off];
    for seed in 0..36 {
        let listed = transport_addresses(6);
        let live = Records::new(listed[..3 + seed as usize % 2].to_vec());
        let (mut c, names) = cluster(seed, with_records(&live), 6);
        c.form(&names[..4]);
        c.run_for(70 * SECOND);
        live.set(listed[..3].to_vec());
        ends[seed as usize % 3](&mut c, "D");
        c.run_for([SECOND / 2, 10 * SECOND][seed as usize / 6 % 2]);
        let staging = with_records(&Records::new(listed[3..].to_vec()));
        for name in &names[3..] {
            c.start_with(name, &staging);
        }
        c.run_for(120 * SECOND);
        assert_group(&mut c, &names[..3], 0);
        assert_group(&mut c, &names[3..], 0);
    }
}

#[test]
fn joiner_waits_for_a_slow_lookup() {
    for millis in [1_999, 2_050, 3_999, 5_000, 30_000] {
        let (mut c, names) = cluster(1, with_records(&Records::new(transport_addresses(3))), 4);
        c.form(&names[..3]);
        c.set_lookup_delay(Duration::from_millis(millis));
        c.start("D");
        c.run_for(Duration::from_millis(millis));
        assert_group(&mut c, &names, 1);
        assert_eq!(founders(&c), 1);
    }
}

#[test]
fn joiner_finds_the_group_among_many_silent_addresses_at_a_bounded_rate() {
    for seed in 0..10 {
        let records = Records::new(transport_addresses(1));
        let (mut c, names) = cluster(seed, with_records(&records), 2);
        c.form(&["A"]);
        let ports = |at: SocketAddr| (7800..=7810).map(move |port| SocketAddr::new(at.ip(), port));
        let mut hosts = transport_addresses(500);
        hosts.remove(1);
        records.set(hosts.into_iter().rev().flat_map(ports).collect());
        c.start("B");
        c.run_for(SECOND);
        assert!(c.gauge("B", "num_discovery_requests") <= 90);
        assert_group(&mut c, &names, 10);
        assert_eq!(founders(&c), 1);
        let before = c.gauge("A", "num_discovery_requests");
        c.run_for(60 * SECOND);
        assert!(c.gauge("A", "num_discovery_requests") - before <= 90);
    }
}

#[test]
fn merge_detection_costs_a_member_no_more_in_a_larger_group() {
    for plan in [StackPlan::udp(), with_seeds(40), StackPlan::tcp_mping()] {
        // Rare heartbeats only make the simulation faster.
        let plan = plan.with("FD_ALL3", "timeout", "100s").with("FD_ALL3", "interval", "30s");
        let [small, large] = [10, 40].map(|members| {
            let (mut c, names) = cluster(1, plan.clone(), members);
            c.form(&names);
            c.run_for(10 * SECOND);
            c.start_counting_messages();
            c.run_for(300 * SECOND);
            let counts = c.network().message_counter().expect("counting").iter();
            let relevant =
                counts.filter(|(kind, _)| kind.contains("MERGE3") || kind.contains("PING"));
            relevant.map(|(_, count)| count).sum::<u64>() / members as u64
        });
        assert!(small > 0 && large <= small * 3 / 2, "{small} and {large} messages per member");
    }
}

#[test]
fn short_lived_members_leave_nothing_behind() {
    let settings = Settings { sampling: None, history: false, ..Settings::new(1, with_seeds(2)) };
    let mut c = Cluster::new(settings);
    c.form(&["A", "B"]);
    let [early, late] = [0..100, 100..2_000].map(|jobs| {
        for job in jobs {
            let name = format!("job{job}");
            c.start(&name);
            assert!(c.run_until(5 * SECOND, |c| c.view(&name).is_some()));
            c.run_for(SECOND / 10);
            if job % 4 == 0 {
                c.leave(&name);
            } else {
                c.crash(&name);
            }
            c.run_for(SECOND / 10);
        }
        c.run_for(200 * SECOND);
        let sent = |c: &Cluster| c.gauge("A", "num_msgs_sent") + c.gauge("B", "num_msgs_sent");
        let before = sent(&c);
        c.run_for(300 * SECOND);
        // The debug representations cover every collection, with a comma per element or field.
        let node = c.node("A").expect("running");
        let mut state = format!("{node:?}");
        node.stack().write_state(&mut state).expect("a string grows");
        (sent(&c) - before, state.matches(',').count())
    });
    assert!(late.0 <= early.0 * 6 / 5, "messages: {early:?}, then {late:?}");
    // GMS keeps the UUIDs of the last 1,024 former members, to reject their late messages.
    assert!(late.1 <= early.1 * 11 / 10 + 1_024, "state: {early:?}, then {late:?}");
}

#[test]
fn no_member_probes_one_that_has_left() {
    for leaver in ["A", "C"] {
        let (mut c, names) = cluster(1, with_seeds(1), 4);
        c.form(&names);
        let address = c.node(leaver).expect("running").stack().local();
        c.leave(leaver);
        c.run_for(SECOND);
        c.start(leaver);
        c.start_capturing_messages(&["MERGE3", "TCPPING"]);
        c.run_for(100 * SECOND);
        let captured = c.network().message_counter().expect("capturing").captured();
        assert!(!captured.is_empty());
        assert!(captured.iter().all(|m| m.message.dest != Some(address.into())), "{leaver}");
    }
}

#[test]
fn connections_to_listed_non_members_are_closed() {
    let records = Records::new(transport_addresses(1));
    let (mut c, names) = cluster(1, with_records(&records), 3);
    c.form(&names[..2]);
    // C accepts connections, but never responds.
    c.start_with("C", &with_seeds(0));
    c.run_for(10 * SECOND);
    c.freeze("C");
    let is_connected = |c: &Cluster| format!("{:?}", c.node("A")).contains("10.0.0.3:7800: Peer");
    records.set(transport_addresses(3));
    assert!(c.run_until(60 * SECOND, is_connected));
    records.set(transport_addresses(1));
    assert!(c.run_until(60 * SECOND, |c| !is_connected(c)));
}

#[test]
fn restarted_seed_joins_the_group_that_searches_for_it() {
    // A silent address keeps the seed from founding a group at once.
    let listed = [Host(0), Host(999)].map(addresses::transport).to_vec();
    let (mut c, names) = cluster(1, StackPlan::tcp(listed), 3);
    c.form(&names);
    c.crash("A");
    assert_group(&mut c, &names[1..], 5);
    c.start("A");
    assert_group(&mut c, &names, 5);
    assert_eq!(founders(&c), 1);
}

/// Returns the number of delivered messages whose kind contains `protocol`.
fn counted(c: &Cluster, protocol: &str) -> u64 {
    let counts = c.network().message_counter().expect("counting").iter();
    counts.filter(|(kind, _)| kind.contains(protocol)).map(|(_, count)| count).sum()
}

#[test]
fn few_members_of_a_large_group_respond_to_a_multicast_joiner() {
    let (mut c, names) = cluster(1, StackPlan::udp(), 41);
    c.form(&names[..40]);
    c.start(&names[40]);
    c.run_for(SECOND / 5);
    assert_group(&mut c, &names, 0);
    assert!(c.gauge(&names[40], "num_discovery_responses") <= 20);
}

/// The delay stands for overloaded hosts. Any further message would increase it.
#[test]
fn slow_responses_do_not_multiply_the_multicasts_of_joiners() {
    let (mut c, names) = cluster(1, StackPlan::udp(), 60);
    for from in &names {
        for to in &names {
            c.set_link(from, to, Link { delay: SECOND * 3 / 10, ..Link::lan() });
        }
    }
    c.start_counting_messages();
    start(&mut c, &names, 1);
    c.run_for(8 * SECOND);
    assert_group(&mut c, &names, 0);
    assert_eq!(founders(&c), 1);
    assert!(counted(&c, "PING") <= 4 * 60 * 60, "{}", counted(&c, "PING"));
}

#[test]
fn many_groups_that_cannot_merge_yet_do_not_flood_each_other() {
    let (mut c, names) = cluster(1, StackPlan::udp(), 40);
    let sides: Vec<[&str; 1]> = names.iter().map(|name| [name.as_str()]).collect();
    c.partition(&sides.iter().map(|side| &side[..]).collect::<Vec<_>>());
    start(&mut c, &names, 1);
    c.run_for(3 * SECOND);
    for from in &names {
        for to in &names {
            c.set_link(from, to, Link { delay: SECOND * 6 / 10, ..Link::lan() });
        }
    }
    c.heal();
    c.start_counting_messages();
    c.run_for(15 * SECOND);
    assert_group(&mut c, &names, 0);
    assert!(counted(&c, "INFO") <= 6 * 40 * 40, "{}", counted(&c, "INFO"));
}

#[test]
fn joiner_waits_for_its_slow_handshakes() {
    let (mut c, names) = cluster(1, with_seeds(2), 3);
    c.start(&names[0]);
    assert_group(&mut c, &names[..1], 3);
    c.set_handshake_time(4 * SECOND);
    start(&mut c, &names[1..], 1);
    assert!(c.run_until(30 * SECOND, |c| names.iter().all(|name| c.view(name).is_some())));
    assert_eq!(founders(&c), 1);
}

#[test]
fn handshake_that_never_ends_delays_a_founding_for_a_bounded_time() {
    let (mut c, names) = cluster(1, with_seeds(2), 2);
    c.start(&names[0]);
    c.run_for(SECOND);
    c.freeze(&names[0]);
    c.set_handshake_time(1_000 * SECOND);
    c.start(&names[1]);
    assert!(c.run_until(11 * SECOND, |c| c.view(&names[1]).is_some()));
}

#[test]
fn members_answer_any_discovery_protocol() {
    let records = Records::new(transport_addresses(1));
    let (mut c, names) = cluster(1, StackPlan::tcp_mping(), 3);
    c.start(&names[0]);
    assert_group(&mut c, &names[..1], 3);
    c.start_with(&names[1], &with_seeds(1));
    c.start_with(&names[2], &with_records(&records));
    assert_group(&mut c, &names, 1);
    assert_eq!(founders(&c), 1);
}

/// The round trips are longer than the default of `TCP.sock_conn_timeout`.
#[test]
fn joiner_connects_over_a_long_round_trip() {
    for round_trip_ms in [400, 600, 690] {
        let (mut c, names) = cluster(1, with_seeds(2), 2);
        c.set_links(Link { delay: Duration::from_millis(round_trip_ms / 2), ..Link::lan() });
        c.form(&names[..1]);
        c.start(&names[1]);
        assert_group(&mut c, &names, 30);
        assert_eq!(founders(&c), 1, "with a round trip of {round_trip_ms} ms");
    }
}

#[test]
fn partitions_merge_while_ip_multicast_is_down() {
    for (seed, members) in (0..12).zip([2, 3, 6, 20].into_iter().cycle()) {
        let (mut c, names) = cluster(seed, StackPlan::udp(), members);
        start(&mut c, &names, seed);
        assert_group(&mut c, &names, 10);
        c.drop_multicasts();
        split(&mut c, &names, 30 * SECOND);
        assert_group(&mut c, &names, 20);
    }
}

/// The paused member has lost nobody, so only the others can begin the merge.
#[test]
fn paused_member_returns_while_ip_multicast_is_down() {
    for seed in 0..12 {
        let (mut c, names) = cluster(seed, StackPlan::udp(), 4);
        start(&mut c, &names, seed);
        assert_group(&mut c, &names, 10);
        c.drop_multicasts();
        let mut others = names.clone();
        let paused = others.remove(seed as usize % names.len());
        c.freeze(&paused);
        assert_group(&mut c, &others, 30);
        c.resume(&paused);
        assert_group(&mut c, &names, 20);
    }
}
