//! Races that randomized simulation runs found, each reproduced deliberately. A seed is not a
//! lasting regression test, because any protocol change makes it produce a different run.
//!
//! The tests drop reports and decisions to stall the agreement.

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::types::send::AckOptions;
use rgroups_core::{Duration, OpResult, SyncLevel, Trace};
use rgroups_sim::cluster::{Consumption, StateTransferResult, transport_addresses};
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::history::{EventKind, MessageId};
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Outgoing, Settings};

const SECOND: Duration = Duration::from_secs(1);
const SHORT_DELAY: Duration = Duration::from_millis(50);

/// Returns a stack that detects partitions and merges them within seconds.
fn fast_merging_stack() -> StackPlan {
    StackPlan::udp()
        .with("FD_ALL3", "interval", "1000")
        .with("FD_ALL3", "timeout", "6000")
        .with("MERGE3", "min_interval", "1000")
        .with("MERGE3", "max_interval", "3000")
}

/// Adds total order (SEQUENCER) to `plan`.
fn ordered(plan: StackPlan) -> StackPlan {
    plan.insert_below("FRAG2", SequencerConfig::default())
}

fn group(seed: u64, plan: StackPlan, names: &[&str]) -> Cluster {
    let mut c = Cluster::new(Settings::new(seed, plan));
    c.form(names);
    c.run_for(SECOND);
    c
}

/// Returns a group on UDP for an even `seed`, and on TCP for an odd one. It has a cluster key.
fn keyed_group(seed: u64, configure: impl Fn(StackPlan) -> StackPlan, names: &[&str]) -> Cluster {
    let plans = [StackPlan::udp(), StackPlan::tcp(transport_addresses(4))];
    let plan = configure(plans[seed as usize % 2].clone());
    let mut c = Cluster::new(Settings { cluster_key: true, ..Settings::new(seed, plan) });
    c.form(names);
    c.run_for(SECOND);
    c
}

#[track_caller]
fn await_view_size(c: &mut Cluster, names: &[&str], size: usize) {
    let has = |c: &Cluster, name| c.view(name).is_some_and(|v| v.members.len() == size);
    assert!(c.run_until(60 * SECOND, |c| names.iter().all(|n| has(c, n))), "{names:?}: {size}");
}

/// Drops all messages of one protocol and kind to `to`, from `from` or from any member.
fn drop_messages(c: &mut Cluster, from: Option<&str>, to: &str, protocol: &str, kind: &str) {
    let (from, to) = (from.and_then(|f| c.host(f)), c.host(to));
    c.add_rule(Rule::new(
        Pattern { from, to, ..Pattern::of_kind(protocol, kind) },
        Action::Drop,
        None,
    ));
}

/// Drops the multicasts of `from` to `to`, and all multicast retransmissions to `to`.
fn drop_multicasts(c: &mut Cluster, from: &str, to: &str) {
    drop_messages(c, Some(from), to, "NAKACK2", "MSG");
    drop_messages(c, None, to, "NAKACK2", "XMIT_RSP");
}

fn send(c: &mut Cluster, from: &str, m: &Outgoing) -> MessageId {
    let sent = c.send(from, m).expect("member should be running");
    c.run_for(SHORT_DELAY);
    sent
}

fn multicast(c: &mut Cluster, from: &str) -> MessageId {
    send(c, from, &Outgoing::new(None, 100))
}

fn events<'a>(c: &'a Cluster, name: &str) -> impl Iterator<Item = &'a EventKind> {
    c.history()
        .entries_of(c.incarnation(name).expect("member should be running"))
        .map(|(_, f)| &f.event)
}

fn delivered(c: &Cluster, name: &str) -> Vec<MessageId> {
    let message = |w: &EventKind| {
        if let EventKind::Delivered { message, .. } = w { Some(*message) } else { None }
    };
    events(c, name).filter_map(message).collect()
}

/// Returns the result of the first state transfer of `name`.
fn first_state_transfer_result<'a>(c: &'a Cluster, name: &str) -> Option<&'a StateTransferResult> {
    events(c, name)
        .find_map(|w| if let EventKind::StateFetched(_, end) = w { Some(end) } else { None })
}

#[test]
fn merge_and_ordering_survive_crash_during_pending_view() {
    for seed in 1..5 {
        let plan = ordered(fast_merging_stack()).with("GMS", "view_synchrony", "true");
        let mut c = group(seed, plan, &["A", "B", "C", "D"]);
        c.partition(&[&["A", "B", "C"], &["D"]]);
        await_view_size(&mut c, &["A", "B", "C"], 3);
        await_view_size(&mut c, &["D"], 1);
        // With view synchrony, A and B install the merged view only after C has reported which
        // multicasts it delivered. Drop these reports, so that the view is still pending when C
        // crashes.
        drop_messages(&mut c, Some("C"), "A", "NAKACK2", "RepairReport");
        drop_messages(&mut c, Some("C"), "B", "NAKACK2", "RepairReport");
        c.heal();
        await_view_size(&mut c, &["D"], 4);
        c.crash("C");
        let sent = [multicast(&mut c, "A"), multicast(&mut c, "B")];
        c.run_for(10 * SECOND);
        for name in ["A", "B", "D"] {
            assert!(
                events(&c, name).any(|w| matches!(w, EventKind::View(v) if v.is_merge())),
                "{name}"
            );
            assert!(sent.iter().all(|m| delivered(&c, name).contains(m)), "seed {seed}: {name}");
        }
    }
}

#[test]
fn missing_view_before_merge_loses_no_subgroup_message() {
    let mut c = group(1, fast_merging_stack(), &["A", "B", "C", "D"]);
    drop_multicasts(&mut c, "B", "C");
    drop_messages(&mut c, None, "C", "GMS", "VIEW");
    // Also keep MERGE3 from detecting that C has a different view.
    for other in ["A", "B", "D"] {
        drop_messages(&mut c, Some("C"), other, "MERGE3", "INFO");
        drop_messages(&mut c, Some(other), "C", "MERGE3", "INFO");
    }
    let sent = multicast(&mut c, "B");
    c.partition(&[&["A", "B", "C"], &["D"]]);
    await_view_size(&mut c, &["A", "B"], 3);
    await_view_size(&mut c, &["D"], 1);
    c.heal();
    await_view_size(&mut c, &["A"], 4);
    // The merged view reaches C, but the messages lost before it do not.
    c.clear_rules();
    drop_multicasts(&mut c, "B", "C");
    drop_messages(&mut c, Some("C"), "A", "NAKACK2", "XMIT_REQ");
    drop_messages(&mut c, Some("C"), "A", "UNICAST3", "XMIT_REQ");
    drop_messages(&mut c, Some("C"), "A", "UNICAST3", "UnicastProbe");
    assert!(c.run_until(5 * SECOND, |c| c.view("C").is_some_and(|v| v.is_merge())));
    c.clear_rules();
    c.run_for(10 * SECOND);
    assert_eq!(delivered(&c, "C"), [sent]);
}

#[test]
fn lagging_member_delivers_ordered_tail_of_crashed_sender() {
    let mut c = group(1, ordered(StackPlan::udp()), &["A", "B", "C"]);
    drop_multicasts(&mut c, "A", "C");
    let sent = multicast(&mut c, "B");
    c.crash("B");
    c.run_for(SECOND);
    c.clear_rules();
    c.run_for(10 * SECOND);
    assert_eq!((delivered(&c, "A"), delivered(&c, "C")), (vec![sent], vec![sent]));
}

#[test]
fn synchronous_unicast_ends_if_its_sender_misses_the_merged_view() {
    for seed in 1..5 {
        let mut c = group(seed, fast_merging_stack(), &["A", "B", "C"]);
        // B acknowledges the unicast in vain, and discards the acknowledgement when it excludes C.
        drop_messages(&mut c, Some("B"), "C", "UNICAST3", "DATA");
        let sync = AckOptions { level: SyncLevel::OnDeliver, timeout: None, to: None };
        let sent =
            send(&mut c, "C", &Outgoing { sync: Some(sync), ..Outgoing::new(Some("B"), 100) });
        drop_messages(&mut c, None, "C", "GMS", "VIEW");
        drop_messages(&mut c, Some("C"), "A", "MERGE3", "INFO");
        drop_messages(&mut c, Some("C"), "B", "MERGE3", "INFO");
        c.partition(&[&["A", "C"], &["B"]]);
        await_view_size(&mut c, &["B"], 1);
        c.heal();
        assert!(c.run_until(60 * SECOND, |c| c.view("B").is_some_and(|v| v.is_merge())));
        c.start("J");
        assert!(c.run_until(60 * SECOND, |c| c.view("J").is_some()));
        let has_ended = |c: &Cluster| {
            events(c, "C").any(|event| matches!(event, EventKind::Resolved(m, _) if *m == sent))
        };
        assert!(!has_ended(&c), "seed {seed}");
        c.clear_rules();
        assert!(c.run_until(60 * SECOND, has_ended), "seed {seed}");
    }
}

#[test]
fn member_skipping_join_view_delivers_ordered_messages() {
    let plan = ordered(StackPlan::udp()).with("GMS", "view_synchrony", "true");
    let mut c = group(1, plan, &["A", "B", "C"]);
    // With view synchrony, C installs the view that adds J only after A's decision on which
    // multicasts precede it. Drop that decision, so that C skips this view.
    drop_messages(&mut c, Some("A"), "C", "NAKACK2", "RepairCommit");
    c.start("J");
    await_view_size(&mut c, &["J"], 4);
    let sent = [multicast(&mut c, "J"), multicast(&mut c, "B")];
    c.start("K");
    await_view_size(&mut c, &["K"], 5);
    c.clear_rules();
    await_view_size(&mut c, &["C"], 5);
    assert_eq!(delivered(&c, "C"), sent);
}

#[test]
fn decider_unaware_of_dead_joiner_keeps_other_members() {
    let mut c = group(1, StackPlan::udp().with("GMS", "view_synchrony", "true"), &["A", "B", "C"]);
    drop_messages(&mut c, Some("A"), "B", "NAKACK2", "RepairCommit");
    c.start("J");
    await_view_size(&mut c, &["C", "J"], 4);
    c.power_off("J");
    c.crash("A");
    // J was the member that monitored A's connection, so A's crash is not reported at once. B waits
    // for two view synchrony timeouts before giving up on A, and for one more before giving up on
    // J.
    c.run_for(17 * SECOND);
    assert_eq!(c.view("B"), c.view("C"));
    assert_eq!(c.view("B").map(|v| v.members.len()), Some(2));
}

#[test]
fn oob_message_in_state_is_not_redelivered() {
    let mut c = group(1, StackPlan::udp(), &["A", "B", "C"]);
    c.block_link("B", "A");
    c.fetch_state("B", Some("A"), 20 * SECOND);
    drop_multicasts(&mut c, "C", "A");
    let first = multicast(&mut c, "C");
    c.clear_rules();
    drop_messages(&mut c, Some("A"), "C", "NAKACK2", "XMIT_REQ");
    drop_messages(&mut c, None, "A", "NAKACK2", "XMIT_RSP");
    let oob_message = send(&mut c, "C", &Outgoing { oob: true, ..Outgoing::new(None, 100) });
    c.heal();
    c.run_for(2 * SECOND);
    c.clear_rules();
    c.run_for(10 * SECOND);
    assert_eq!(c.contents("B"), Some(&[oob_message, first][..]));
}

#[test]
fn provider_with_gap_before_oob_message_yields_to_next() {
    let mut c = group(1, StackPlan::udp(), &["A", "B", "C"]);
    c.block_link("B", "A");
    c.fetch_state("B", None, 20 * SECOND);
    drop_multicasts(&mut c, "C", "A");
    let first = multicast(&mut c, "C");
    c.clear_rules();
    ["B", "C"].iter().for_each(|to| drop_messages(&mut c, Some("A"), to, "NAKACK2", "XMIT_REQ"));
    let oob_message = send(&mut c, "C", &Outgoing { oob: true, ..Outgoing::new(None, 100) });
    c.heal();
    c.run_for(10 * SECOND);
    assert_eq!(c.contents("B"), Some(&[first, oob_message][..]));
}

#[test]
fn message_of_transient_member_during_fetch_appears_once() {
    let mut c = group(1, StackPlan::udp(), &["A", "B", "C"]);
    drop_messages(&mut c, Some("B"), "C", "UNICAST3", "DATA");
    c.fetch_state("B", Some("C"), 20 * SECOND);
    c.start("J");
    await_view_size(&mut c, &["J"], 4);
    let sent = multicast(&mut c, "J");
    c.leave("J");
    await_view_size(&mut c, &["B", "C"], 3);
    c.clear_rules();
    c.run_for(5 * SECOND);
    assert!(matches!(
        first_state_transfer_result(&c, "B"),
        Some(StateTransferResult::Received(..))
    ));
    assert_eq!(c.contents("B"), Some(&[sent][..]));
}

/// J joins and requests A's state while a large message of A is blocked on B, which stays paused
/// for `pause`.
fn join_during_large_message(oob: bool, pause: Duration) -> (Cluster, MessageId) {
    let plan =
        StackPlan::udp().with("MFC", "max_credits", "20000").with("FRAG2", "frag_size", "1000");
    let mut c = group(1, plan.with("FD_ALL3", "timeout", "40s"), &["A", "B"]);
    c.freeze("B");
    let large = send(&mut c, "A", &Outgoing { oob, ..Outgoing::new(None, 50_000) });
    c.start("J");
    c.fetch_state("J", Some("A"), 20 * SECOND);
    c.run_for(pause);
    c.resume("B");
    c.run_for(10 * SECOND);
    (c, large)
}

#[test]
fn state_does_not_wait_for_large_message_in_flight_at_join() {
    for oob in [false, true] {
        // The pause exceeds the time for which a provider postpones a snapshot.
        let (c, large) = join_during_large_message(oob, 8 * SECOND);
        let result = first_state_transfer_result(&c, "J");
        assert!(matches!(result, Some(StateTransferResult::Received(_, 0))), "{result:?}");
        assert_eq!(c.contents("J"), Some(&[large][..]), "out of band: {oob}");
    }
}

/// Returns a group in which A's send queue for `to` is full, because B consumes nothing.
fn with_full_queue(to: Option<&str>) -> Cluster {
    let mut plan = StackPlan::udp().with("FRAG2", "frag_size", "1000");
    for pool in ["MFC", "UFC"] {
        plan = plan.with(pool, "max_credits", "4000").with(pool, "max_blocked_messages", "2");
    }
    let mut c = group(1, plan, &["A", "B", "C", "D"]);
    c.consumption("B", Consumption::Stopped);
    for _ in 0..10 {
        send(&mut c, "A", &Outgoing::new(to, 1000));
    }
    c
}

/// Returns a synchronous send to only the members in `names`.
fn subset_send(names: &[&str]) -> Outgoing {
    let sync = Some(AckOptions { level: SyncLevel::OnReceive, timeout: None, to: None });
    let among = Some(names.iter().map(ToString::to_string).collect());
    Outgoing { sync, among, ..Outgoing::new(None, 100) }
}

#[test]
fn subset_send_bypasses_multicasts_and_is_not_overtaken() {
    let mut c = with_full_queue(None);
    let sent = [
        send(&mut c, "A", &subset_send(&["C", "D"])),
        send(&mut c, "A", &Outgoing::new(Some("C"), 100)),
    ];
    assert!(delivered(&c, "C").ends_with(&sent));
}

#[test]
fn queued_subset_send_keeps_order_and_reports_departures() {
    let mut c = with_full_queue(Some("B"));
    let leaver = c.history().id(c.incarnation("D").expect("member should be running"));
    let sent = [
        send(&mut c, "A", &subset_send(&["B", "C", "D"])),
        send(&mut c, "A", &Outgoing::new(Some("C"), 100)),
    ];
    c.leave("D");
    await_view_size(&mut c, &["A"], 3);
    c.consumption("B", Consumption::Unlimited);
    c.run_for(5 * SECOND);
    assert_eq!(delivered(&c, "B"), (0..=10).map(MessageId).collect::<Vec<_>>());
    assert_eq!(delivered(&c, "C"), sent);
    assert!(
        events(&c, "A").any(
            |w| matches!(w, EventKind::Resolved(_, OpResult::Synced(o)) if o.left == [leaver])
        )
    );
}

#[test]
fn unicast4_retransmits_only_lost_messages_to_slow_consumer() {
    let mut c = group(1, StackPlan::udp_new(), &["A", "B"]);
    c.consumption("B", Consumption::Stopped);
    let first = send(&mut c, "A", &Outgoing::new(Some("B"), 100));
    c.block_link("A", "B");
    let lost = send(&mut c, "A", &Outgoing::new(Some("B"), 100));
    c.heal();
    c.run_for(20 * SECOND);
    assert_eq!(delivered(&c, "B"), [first, lost]);
    let retransmissions =
        events(&c, "A").filter(|w| matches!(w, EventKind::Trace(Trace::Retransmitted { .. })));
    assert_eq!(retransmissions.count(), 1);
}

#[test]
fn packets_of_another_cluster_arrive_and_are_dropped() {
    let mut c = group(1, StackPlan::udp(), &["A"]);
    let dropped = |c: &Cluster| {
        events(c, "A").filter(|w| matches!(w, EventKind::Trace(Trace::Dropped { .. }))).count()
    };
    let before = dropped(&c);
    c.foreign_discovery("A");
    c.run_for(SHORT_DELAY);
    assert!(dropped(&c) > before);
}

#[test]
fn joiner_without_join_response_gets_messages_since_failover() {
    let mut c = group(1, StackPlan::udp(), &["A", "B", "C"]);
    c.start("J");
    drop_messages(&mut c, None, "J", "GMS", "JOIN_RSP");
    drop_messages(&mut c, Some("J"), "B", "GMS", "JOIN_REQ");
    await_view_size(&mut c, &["B", "C"], 4);
    c.crash("A");
    await_view_size(&mut c, &["B", "C"], 3);
    let first = multicast(&mut c, "C");
    c.start("K");
    await_view_size(&mut c, &["K"], 4);
    let second = multicast(&mut c, "K");
    c.clear_rules();
    await_view_size(&mut c, &["J"], 4);
    c.run_for(120 * SECOND);
    let got = delivered(&c, "J");
    assert!(got.contains(&first) && got.contains(&second), "{got:?}");
}

/// K retransmits its view to J, which acknowledges it without having joined.
#[test]
fn jgroups_joiner_that_is_passed_over_gets_the_messages_since_its_admission() {
    for seed in 0..4 {
        let mut c = keyed_group(seed, |plan| plan, &["A"]);
        c.start_java("J");
        drop_messages(&mut c, Some("A"), "J", "GMS", "JOIN_RSP");
        await_view_size(&mut c, &["A"], 2);
        c.start("K");
        await_view_size(&mut c, &["K"], 3);
        let earlier = multicast(&mut c, "K");
        drop_messages(&mut c, Some("J"), "K", "GMS", "JOIN_REQ");
        c.crash("A");
        await_view_size(&mut c, &["K"], 2);
        c.run_for(SECOND);
        c.clear_rules();

        await_view_size(&mut c, &["J"], 2);
        c.run_for(5 * SECOND);
        assert!(delivered(&c, "J").contains(&earlier), "seed {seed}");
    }
}

#[test]
fn coordinator_drops_the_digests_of_jgroups_joiners_after_a_round_of_stable() {
    let mut c = keyed_group(0, |plan| plan, &["A"]);
    for (name, size) in [("I", 2), ("J", 3)] {
        c.start_java(name);
        await_view_size(&mut c, &["A", name], size);
    }
    assert!(c.gauge("A", "retained_digests") >= 2);
    // STABLE keeps one digest during a round.
    assert!(c.run_until(120 * SECOND, |c| c.gauge("A", "retained_digests") <= 1));
}

/// The joiners precede the members that have the view, but cannot succeed the coordinator.
#[test]
fn group_replaces_a_coordinator_whose_successors_lack_their_join_response() {
    let joiners: [&[&str]; 2] = [&["J"], &["I", "J"]];
    // With the longer list, heartbeats are sparse.
    let later: [&[&str]; 2] = [&["K"], &["K", "L", "M", "N", "O", "P", "Q", "R", "S"]];
    for seed in 0..32 {
        let configure = |plan: StackPlan| if seed < 16 { plan } else { plan.without("FD_ALL3") };
        let (joiners, later) = (joiners[seed / 2 % 2], later[seed / 4 % 2]);
        let mut c = keyed_group(seed as u64, configure, &["A"]);
        for name in joiners {
            c.start(name);
            drop_messages(&mut c, Some("A"), name, "GMS", "JOIN_RSP");
        }
        await_view_size(&mut c, &["A"], 1 + joiners.len());
        for name in later {
            c.start(name);
        }
        await_view_size(&mut c, later, 1 + joiners.len() + later.len());
        let earlier = multicast(&mut c, "K");
        if seed % 16 < 8 {
            c.crash("A");
        } else {
            c.leave("A");
        }

        let survivors = [joiners, later].concat();
        let has_all = |c: &Cluster, name: &str| {
            c.view(name).is_some_and(|view| view.members.len() == survivors.len())
        };
        let has_recovered = c.run_until(8 * SECOND, |c| survivors.iter().all(|m| has_all(c, m)));
        assert!(has_recovered, "seed {seed}");
        c.run_for(SECOND);
        for name in joiners {
            assert!(delivered(&c, name).contains(&earlier), "seed {seed}: {name}");
        }
    }
}

fn has_merged(c: &Cluster, name: &str) -> bool {
    events(c, name).any(|event| matches!(event, EventKind::View(view) if view.is_merge()))
}

/// K passes over J, and gives its view the number of one that only L has.
#[test]
fn member_that_passes_over_the_successor_may_have_missed_a_view() {
    for seed in 0..4 {
        let mut c = keyed_group(seed, |plan| plan, &["A"]);
        c.start("J");
        drop_messages(&mut c, Some("A"), "J", "GMS", "JOIN_RSP");
        await_view_size(&mut c, &["A"], 2);
        for (name, size) in [("K", 3), ("L", 4), ("M", 5)] {
            c.start(name);
            await_view_size(&mut c, &["K", name], size);
        }
        drop_messages(&mut c, Some("A"), "K", "GMS", "VIEW");
        c.leave("M");
        await_view_size(&mut c, &["L"], 4);
        c.crash("A");

        await_view_size(&mut c, &["J", "K", "L"], 3);
        assert!(!has_merged(&c, "L"), "seed {seed}");
    }
}

/// The response arrives after K has passed over J, while K verifies its suspicion of A.
#[test]
fn successor_whose_join_response_is_late_still_takes_over() {
    for seed in [0, 2] {
        let verifies_slowly = |plan: StackPlan| plan.with("VERIFY_SUSPECT2", "timeout", "10000");
        let mut c = keyed_group(seed, verifies_slowly, &["A"]);
        c.start("J");
        let (from, to) = (c.host("A"), c.host("J"));
        let response = Pattern { from, to, ..Pattern::of_kind("GMS", "JOIN_RSP") };
        c.add_rule(Rule::new(response, Action::Delay(14 * SECOND), None));
        await_view_size(&mut c, &["A"], 2);
        c.start("K");
        await_view_size(&mut c, &["K"], 3);
        c.power_off("A");

        await_view_size(&mut c, &["J", "K"], 2);
        let coordinator = c.view("K").unwrap().coordinator();
        assert_eq!(c.history().name_of(coordinator), "J", "seed {seed}");
        assert!(!has_merged(&c, "K"), "seed {seed}");
    }
}

/// X was cut off, and fails again when its merge begins. It leads that merge with some seeds.
#[test]
fn join_waits_at_most_three_seconds_for_a_merge_whose_peer_has_failed() {
    let has_started =
        |event: &EventKind| matches!(event, EventKind::Trace(Trace::Merge { step: "started" }));
    let mut failed_leaders = 0;
    for seed in 0..16 {
        let mut c = keyed_group(seed, |plan| plan, &["A", "B", "X"]);
        c.partition(&[&["A", "B"], &["X"]]);
        await_view_size(&mut c, &["A", "B"], 2);
        await_view_size(&mut c, &["X"], 1);
        // The merge must last long enough for the test to intervene.
        c.set_links(Link { delay: SHORT_DELAY, ..Link::lan() });
        c.heal();
        let leads = |c: &Cluster, name| events(c, name).any(has_started);
        assert!(c.run_until(60 * SECOND, |c| leads(c, "A") || leads(c, "X")));
        failed_leaders += u32::from(leads(&c, "X"));
        c.freeze("X");
        c.run_for(2 * SHORT_DELAY);

        c.start("J");
        assert!(c.run_until(3 * SECOND, |c| c.view("J").is_some()), "seed {seed}");
        c.resume("X");
        await_view_size(&mut c, &["A", "B", "J", "X"], 4);
    }
    assert!((1..16).contains(&failed_leaders));
}

/// The round trip is longer than the first merge waits for a response to its probes. Over TCP, it
/// would also exceed the connection timeout.
#[test]
fn subgroups_merge_after_few_attempts_over_a_link_with_a_round_trip_of_seconds() {
    let is_cancellation =
        |event: &&EventKind| matches!(event, EventKind::Trace(Trace::Merge { step: "cancelled" }));
    for seed in (0..14).step_by(2) {
        let tolerates_delay = |plan: StackPlan| plan.with("VERIFY_SUSPECT2", "timeout", "10000");
        let mut c = keyed_group(seed, tolerates_delay, &["A", "B", "X"]);
        c.partition(&[&["A", "B"], &["X"]]);
        await_view_size(&mut c, &["A", "B"], 2);
        await_view_size(&mut c, &["X"], 1);
        let slow = Link { delay: Duration::from_millis(1_100 + 100 * seed), ..Link::lan() };
        for name in ["A", "B"] {
            c.set_link(name, "X", slow);
            c.set_link("X", name, slow);
        }
        c.heal();
        let has_merged = c.run_until(60 * SECOND, |c| has_merged(c, "B") && has_merged(c, "X"));
        assert!(has_merged, "seed {seed}");
        let cancellations = events(&c, "A").filter(is_cancellation).count();
        assert!((1..=2).contains(&cancellations), "seed {seed}: {cancellations}");
    }
}

#[test]
fn frozen_member_delays_only_one_of_several_joins() {
    for seed in 0..2 {
        let mut c = keyed_group(seed, |plan| plan, &["A", "B", "X"]);
        let time_to_join = |c: &mut Cluster, name: &str| {
            let start = c.now();
            c.start(name);
            assert!(c.run_until(10 * SECOND, |c| c.view(name).is_some()));
            c.now().since(start)
        };
        // The second round shows that a member is awaited again once it has caught up.
        for joiners in [["C", "D", "E", "F"], ["G", "H", "I", "J"]] {
            c.freeze("X");
            let is_delayed = joiners.map(|name| time_to_join(&mut c, name) > SECOND);
            assert_eq!(is_delayed, [false, true, false, false], "seed {seed}");
            c.resume("X");
            c.run_for(3 * SECOND);
        }
    }
}

#[test]
fn survivor_supplies_tail_that_decider_did_not_retain() {
    for synchronous in ["false", "true"] {
        let plan = StackPlan::udp().with("GMS", "view_synchrony", synchronous);
        let mut c = Cluster::new(Settings::new(1, plan.clone()));
        c.start_with("A", &plan.with("NAKACK2", "retain_limit", "300"));
        for name in ["B", "C", "E", "D"] {
            c.run_for(2 * SECOND);
            c.start(name);
        }
        c.run_for(2 * SECOND);
        c.block_link("D", "B");
        c.block_link("D", "C");
        let tail: Vec<MessageId> = (0..8).map(|_| multicast(&mut c, "D")).collect();
        c.crash("D");
        await_view_size(&mut c, &["B", "C"], 4);
        assert_eq!([&delivered(&c, "B"), &delivered(&c, "C")], [&tail; 2]);
    }
}

#[test]
fn fetch_started_while_excluded_completes_after_merge() {
    let mut c = group(1, fast_merging_stack(), &["A", "B", "C"]);
    c.freeze("C");
    await_view_size(&mut c, &["A", "B"], 2);
    c.fetch_state("C", None, 60 * SECOND);
    c.resume("C");
    await_view_size(&mut c, &["A", "B"], 3);
    c.run_for(2 * SECOND);
    assert!(
        events(&c, "C")
            .any(|w| matches!(w, EventKind::StateFetched(_, StateTransferResult::Received(..))))
    );
}

/// The sequencer orders D's messages, but D does not receive the ordered copies and forwards the
/// messages again after the merge. J and K already have them through state transfer, and must not
/// deliver them a second time.
#[test]
fn message_in_state_is_skipped_when_ordered_again() {
    for (bursts, size) in [(false, 100), (true, 100), (false, 100_000)] {
        let mut c =
            Cluster::new(Settings { bursts, ..Settings::new(1, ordered(fast_merging_stack())) });
        c.form(&["A", "B", "D"]);
        c.run_for(SECOND);
        c.block_link("A", "D");
        c.block_link("B", "D");
        // D is paused before it can become a sequencer and order these messages itself.
        let old: Vec<_> = (0..5).filter_map(|_| c.send("D", &Outgoing::new(None, size))).collect();
        // D gets no feedback from A, so its congestion window delays large messages.
        c.run_for(SECOND);
        c.freeze("D");
        await_view_size(&mut c, &["A", "B"], 2);
        assert_eq!(delivered(&c, "A"), old);
        c.start_with_state("J", 10 * SECOND);
        c.start("K");
        await_view_size(&mut c, &["J", "K"], 4);
        c.run_for(SECOND);
        c.fetch_state("K", Some("J"), 10 * SECOND);
        c.run_for(SECOND);
        c.heal();
        c.resume("D");
        await_view_size(&mut c, &["D", "J", "K"], 5);
        let new = multicast(&mut c, "D");
        c.run_for(SECOND);
        assert_eq!([delivered(&c, "J"), delivered(&c, "K")], [[new]; 2], "{bursts}, {size}");
    }
}

/// A merge replaces A as the sequencer. Messages that A orders while the merged view is pending are
/// sent after that view. C has not received the view and still regards A as the sequencer, but must
/// not deliver those messages as part of the total order.
#[test]
fn replaced_sequencer_orders_nothing_for_lagging_member() {
    let mut replaced = 0;
    for seed in 1..8 {
        let mut c = group(seed, ordered(fast_merging_stack()), &["A", "B", "C", "D"]);
        c.partition(&[&["A", "C"], &["B", "D"]]);
        await_view_size(&mut c, &["A", "B", "C", "D"], 2);
        drop_messages(&mut c, None, "C", "GMS", "VIEW");
        c.heal();
        await_view_size(&mut c, &["B"], 4);
        if c.view("B").and_then(|v| c.history().incarnation_of(v.coordinator()))
            != c.incarnation("B")
        {
            continue;
        }
        replaced += 1;
        let sent = [multicast(&mut c, "B"), multicast(&mut c, "A")];
        await_view_size(&mut c, &["A"], 4);
        c.run_for(SHORT_DELAY);
        assert_eq!((delivered(&c, "A"), delivered(&c, "C")), (sent.into(), vec![]), "seed {seed}");
    }
    assert!(replaced > 0);
}

#[test]
fn joiner_receives_multicast_that_preceded_the_view_at_the_next_coordinator() {
    let mut c = group(1, StackPlan::udp(), &["A", "B", "C"]);
    drop_messages(&mut c, Some("A"), "B", "GMS", "VIEW");
    c.start("J");
    drop_messages(&mut c, Some("A"), "J", "GMS", "JOIN_RSP");
    await_view_size(&mut c, &["C"], 4);
    // C addresses this multicast to J. B delivers it before it installs the view that adds J.
    let sent = multicast(&mut c, "C");
    c.clear_rules();
    drop_messages(&mut c, Some("A"), "J", "GMS", "JOIN_RSP");
    await_view_size(&mut c, &["B"], 4);
    c.crash("A");
    await_view_size(&mut c, &["B", "C", "J"], 3);
    c.run_for(10 * SECOND);
    assert_eq!(delivered(&c, "J"), [sent]);
}

#[test]
fn member_that_missed_a_merge_is_a_subgroup_of_its_own() {
    let mut c = group(1, fast_merging_stack(), &["A", "B", "C", "D"]);
    c.partition(&[&["A", "B"], &["C"], &["D"]]);
    await_view_size(&mut c, &["A", "B"], 2);
    await_view_size(&mut c, &["C", "D"], 1);
    // B takes part in the merge with C but misses its view, and MERGE3 does not notice.
    drop_messages(&mut c, None, "B", "GMS", "VIEW");
    drop_messages(&mut c, None, "B", "NAKACK2", "XMIT_RSP");
    for other in ["A", "C", "D"] {
        drop_messages(&mut c, Some("B"), other, "MERGE3", "INFO");
        drop_messages(&mut c, Some(other), "B", "MERGE3", "INFO");
    }
    c.heal();
    c.partition(&[&["A", "B", "C"], &["D"]]);
    await_view_size(&mut c, &["A", "C"], 3);
    c.heal();
    assert!(c.run_until(60 * SECOND, |c| c.view("D").is_some_and(|v| v.is_merge())));

    // B has missed C's multicasts since the first merge, so C must not take it for a continuing peer.
    let id = |c: &Cluster, name| c.history().id(c.incarnation(name).expect("should be running"));
    let merged = c.view("D").expect("D should have a view");
    assert!(!merged.from_same_view(id(&c, "B"), id(&c, "C")), "{merged:?}");
    c.clear_rules();
    await_view_size(&mut c, &["A", "B", "C", "D"], 4);
    let sent = multicast(&mut c, "C");
    c.run_for(5 * SECOND);
    assert_eq!(delivered(&c, "B"), [sent]);
}
