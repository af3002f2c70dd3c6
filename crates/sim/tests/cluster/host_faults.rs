//! Faults of hosts and firewalls, with the presets' timers.

use rgroups_core::Duration;
use rgroups_core::plan::StackPlan;
use rgroups_sim::cluster::transport_addresses;
use rgroups_sim::connections::Proxy;
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::history::EventKind;
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Outgoing, Settings};

const SECOND: Duration = Duration::from_secs(1);

fn presets() -> [StackPlan; 4] {
    let hosts = || transport_addresses(4);
    [StackPlan::udp(), StackPlan::udp_new(), StackPlan::tcp(hosts()), StackPlan::tcp_new(hosts())]
}

fn group(seed: u64, plan: StackPlan) -> Cluster {
    let mut c = Cluster::new(Settings::new(seed, plan));
    c.form(&["A", "B", "C"]);
    // The faults then start at a different phase of the heartbeats for each seed.
    c.run_for(3 * SECOND + SECOND * seed as u32 / 5);
    c
}

fn size(c: &Cluster, name: &str) -> usize {
    c.view(name).map_or(0, |view| view.members.len())
}

fn delivered(c: &Cluster, name: &str) -> usize {
    c.contents(name).map_or(0, |all| all.len())
}

#[test]
fn partition_is_detected_within_ten_seconds() {
    for (seed, plan) in (0..5).flat_map(|seed| presets().map(|plan| (seed, plan))) {
        let mut c = group(seed, plan);
        c.partition(&[&["A"], &["B", "C"]]);
        let split = |c: &Cluster| ["A", "B", "C"].map(|name| size(c, name)) == [1, 2, 2];
        assert!(c.run_until(10 * SECOND, split), "seed {seed}");
    }
}

#[test]
fn pause_of_five_seconds_excludes_no_member() {
    for (seed, plan) in (0..5).flat_map(|seed| presets().map(|plan| (seed, plan))) {
        let mut c = group(seed, plan);
        let view = c.view("A");
        for name in ["A", "C"] {
            // A multicast replaces the next heartbeat, so the silence begins before the pause.
            c.send(name, &Outgoing::new(None, 10));
            c.run_for(SECOND * 9 / 10);
            c.freeze(name);
            c.run_for(5 * SECOND);
            c.resume(name);
            c.run_for(5 * SECOND);
        }
        assert!(["A", "B", "C"].iter().all(|name| c.view(name) == view), "seed {seed}");
    }
}

#[test]
fn member_with_a_longer_heartbeat_interval_is_not_suspected() {
    let mut c = group(1, StackPlan::udp());
    let stock =
        StackPlan::udp().with("FD_ALL3", "timeout", "40s").with("FD_ALL3", "interval", "8s");
    c.start_with("D", &stock);
    c.run_for(120 * SECOND);
    let is_suspicion = |event: &EventKind| {
        matches!(event, EventKind::Trace(rgroups_core::Trace::UnverifiedSuspicion { .. }))
    };
    assert!(!c.history().entries.iter().any(|entry| is_suspicion(&entry.event)));
    assert_eq!(size(&c, "A"), 4);
}

#[test]
fn black_holed_connections_are_replaced() {
    for name in ["A", "B", "C"] {
        let mut c = group(1, StackPlan::tcp(transport_addresses(3)));
        let view = c.view("A");
        c.black_hole_connections(name);
        c.send(name, &Outgoing::new(None, 1_000));
        assert!(c.run_until(10 * SECOND, |c| ["A", "B", "C"].iter().all(|n| delivered(c, n) == 1)));
        c.run_for(30 * SECOND);
        assert_eq!(c.view("A"), view);
        c.crash("B");
        assert!(c.run_until(SECOND / 5, |c| size(c, "A") == 2), "the monitor connection is back");
    }
}

#[test]
fn one_way_failure_does_not_block_a_sender() {
    for (from, to) in [("C", "B"), ("B", "C")] {
        for plan in presets() {
            let mut c = group(1, plan);
            c.block_link(from, to);
            // 30 MB, which is more than any credit or window.
            let (deadline, mut sent) = (c.now() + 60 * SECOND, 0);
            while delivered(&c, "A") < 600 && c.now() < deadline {
                while sent < 600.min(delivered(&c, "A") + 20) {
                    c.send("C", &Outgoing::new(None, 50_000));
                    sent += 1;
                }
                c.run_for(SECOND / 2);
            }
            let complete = delivered(&c, "A") == 600;
            assert!(complete, "{from} > {to}: A has {} in {:?}", delivered(&c, "A"), c.view("A"));
        }
    }
}

#[test]
fn joiner_waits_for_a_paused_coordinator() {
    for plan in presets() {
        let mut c = group(1, plan);
        c.freeze("A");
        c.start("D");
        assert!(!c.run_until(5 * SECOND, |c| c.view("D").is_some()));
        c.resume("A");
        assert!(c.run_until(10 * SECOND, |c| c.view("D").is_some()));
        assert_eq!(size(&c, "D"), 4);
    }
}

#[test]
fn joiner_waits_until_a_silent_coordinator_is_replaced() {
    for timeout in ["6500", "40s", "120s"] {
        let mut c = group(1, StackPlan::udp().with("FD_ALL3", "timeout", timeout));
        c.freeze("A");
        c.start("D");
        assert!(c.run_until(150 * SECOND, |c| c.view("D").is_some()), "timeout {timeout}");
        assert_eq!(size(&c, "D"), 3, "timeout {timeout}");
    }
}

/// Sends 5 MB from C, which is more than its credit, and returns whether all sends complete.
fn sends_complete(c: &mut Cluster, within: Duration) -> bool {
    let last = (0..100).filter_map(|_| c.send("C", &Outgoing::new(None, 50_000))).last();
    let is_last =
        |event: &EventKind| matches!(event, EventKind::Resolved(m, _) if Some(*m) == last);
    let deadline = c.now() + within;
    while c.now() < deadline && !c.history().entries.iter().any(|entry| is_last(&entry.event)) {
        c.run_for(SECOND);
    }
    c.now() < deadline
}

#[test]
fn sender_is_not_blocked_by_a_one_way_failure_with_the_coordinator() {
    for (from, to) in [("C", "A"), ("A", "C")] {
        let mut c = group(1, StackPlan::udp());
        c.block_link(from, to);
        assert!(sends_complete(&mut c, 90 * SECOND), "{from} > {to}");
    }
}

#[test]
fn sender_is_not_blocked_if_only_unicasts_are_lost() {
    for (from, to) in [("C", "B"), ("B", "C"), ("C", "A"), ("A", "C")] {
        let mut c = group(1, StackPlan::udp());
        // Credit grants are unicasts, and so are their acknowledgements and all probes.
        for protocol in ["UNICAST3", "VERIFY_SUSPECT2", "GMS"] {
            let (from, to, protocol) = (c.host(from), c.host(to), Some(protocol.into()));
            c.add_rule(Rule::new(
                Pattern { from, to, protocol, ..Pattern::default() },
                Action::Drop,
                None,
            ));
        }
        assert!(sends_complete(&mut c, 90 * SECOND), "{from} > {to}");
    }
}

#[test]
fn nakack4_sender_is_not_blocked_if_only_acknowledgements_are_lost() {
    let mut c = group(1, StackPlan::udp_new().with("NAKACK4", "capacity", "16"));
    for protocol in ["NAKACK4", "UNICAST4", "VERIFY_SUSPECT2", "GMS"] {
        let (from, to, protocol) = (c.host("B"), c.host("C"), Some(protocol.into()));
        let pattern = Pattern { from, to, protocol, ..Pattern::default() };
        c.add_rule(Rule::new(pattern, Action::Drop, None));
    }
    assert!(sends_complete(&mut c, 90 * SECOND));
}

const FOUR: [&str; 4] = ["A", "B", "C", "D"];

fn group_with_proxies(plan: StackPlan, names: &[&str], proxied: &[&str], proxy: Proxy) -> Cluster {
    let mut c = Cluster::new(Settings::new(1, plan));
    proxied.iter().for_each(|name| c.set_proxy(name, proxy));
    c.form(names);
    c.run_for(3 * SECOND);
    c
}

fn assert_proxy_restart_is_harmless(c: &mut Cluster, name: &str, proxy: Proxy) {
    let view = c.view("A");
    // Members detect a local proxy, and then rely on heartbeats alone.
    let is_detected = c.gauge(name, "behind_proxy") == 1;
    for outage in [2, if is_detected { 4 } else { 2 }] {
        c.set_proxy(name, Proxy::Down);
        c.run_for(outage * SECOND);
        c.set_proxy(name, proxy);
        c.run_for(40 * SECOND);
        assert!(c.names().all(|n| c.view(n) == view), "{name}, {proxy:?}, {outage} s");
    }
}

#[test]
fn proxy_restart_excludes_no_member() {
    let tcp = || StackPlan::tcp(transport_addresses(4));
    let by_transport = tcp().without("FD_SOCK2").with("TCP", "enable_suspect_events", "true");
    for plan in [tcp(), StackPlan::udp(), by_transport] {
        for proxy in [Proxy::Local, Proxy::Transparent] {
            for name in FOUR {
                let mut c = group_with_proxies(plan.clone(), &FOUR, &FOUR, proxy);
                assert_proxy_restart_is_harmless(&mut c, name, proxy);
                c.crash("B");
                assert!(c.run_until(10 * SECOND, |c| size(c, "A") == 3), "{name}, {proxy:?}");
            }
        }
    }
}

/// Connections are refused in these cases, exactly as after a crash.
#[test]
fn restart_of_the_only_proxy_or_in_a_pair_excludes_no_member() {
    for name in ["A", "B"] {
        for (names, proxied) in [(&FOUR[..], &[name][..]), (&FOUR[..2], &FOUR[..2])] {
            let plan = StackPlan::tcp(transport_addresses(4));
            let mut c = group_with_proxies(plan, names, proxied, Proxy::Local);
            assert_proxy_restart_is_harmless(&mut c, name, Proxy::Local);
        }
    }
}

#[test]
fn tcp_path_that_drops_large_packets_does_not_block_the_group() {
    for plan in [StackPlan::tcp(transport_addresses(4)), StackPlan::tcp_new(transport_addresses(4))]
    {
        for (seed, sender, faulty) in [(1, "A", "C"), (2, "D", "C"), (3, "D", "C"), (4, "D", "A")] {
            let mut c = Cluster::new(Settings::new(seed, plan.clone()));
            c.form(&FOUR);
            c.drop_large_segments(faulty, 1_400);
            let (deadline, mut sent) = (c.now() + 20 * SECOND, 0);
            while delivered(&c, "B") < 600 && c.now() < deadline {
                while sent < 600.min(delivered(&c, "B") + 20) {
                    c.send(sender, &Outgoing::new(None, 50_000));
                    sent += 1;
                }
                c.run_for(SECOND / 20);
            }
            assert_eq!(delivered(&c, "B"), 600, "seed {seed}");
            assert_eq!(c.gauge(sender, "num_links_without_progress"), 1, "seed {seed}");
        }
    }
}

#[test]
fn only_members_behind_a_small_mtu_are_removed_and_stay_out_until_it_is_repaired() {
    let names = ["A", "B", "C", "D", "E"];
    for faulty in [&["A"][..], &["C"], &["E"], &["C", "D"], &["A", "C"]] {
        for seed in 0..6 {
            let mut c = Cluster::new(Settings::new(seed, StackPlan::tcp(transport_addresses(5))));
            c.form(&names);
            faulty.iter().for_each(|name| c.drop_large_segments(name, 1_400));
            let healthy: Vec<_> = names.into_iter().filter(|name| !faulty.contains(name)).collect();
            let ids: Vec<_> = healthy.iter().map(|n| c.node(n).unwrap().stack().local()).collect();
            for second in 0..150 {
                c.send("E", &Outgoing::new(None, 3_000));
                c.run_for(SECOND);
                let view = c.view("B").unwrap();
                let is_settled = second < 30 || view.members.len() == ids.len();
                let is_right = is_settled && ids.iter().all(|id| view.contains(*id));
                assert!(is_right, "{faulty:?}, seed {seed}, {second} s");
            }
            faulty.iter().for_each(|name| c.drop_large_segments(name, usize::MAX));
            assert!(c.run_until(60 * SECOND, |c| size(c, "B") == 5), "{faulty:?}, seed {seed}");
        }
    }
}

/// The coordinator's timers fire on time, but its input is seconds old, as behind a full queue.
#[test]
fn member_with_delayed_input_doubts_its_suspicion() {
    let mut c = group(1, StackPlan::udp());
    let view = c.view("A");
    for from in ["B", "C"] {
        c.set_link(from, "A", Link { delay: 3 * SECOND, ..Link::lan() });
    }
    c.reset_connections("B");
    c.run_for(20 * SECOND);
    assert!(c.gauge("A", "num_cleared") > 0);
    assert_eq!(c.view("A"), view);
}
