//! Tests of STATE_TRANSFER: a member that fetches the application state ends up with exactly the
//! provider's messages.
//!
//! The requester must skip the multicasts before the cut, and deliver all others.
//!
//! A requester holds back messages and views until its transfer ends. If the state lacks a
//! multicast but contains a later one of the same sender, the earlier one can no longer be
//! delivered in order, so the requester drops it and reports `MissingFromState`.

use crate::state_common;

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::services::rpc::{Failure, Status, Wait};
use rgroups_core::stack::app::{StateEnd, StateOutcome};
use rgroups_core::types::send::AckOptions;
use rgroups_core::{OpResult, SyncLevel, Trace};
use rgroups_sim::cluster::{
    Cluster, Consumption, Outgoing, RpcHandlerMode, StatePolicy, StateTransferResult,
};
use rgroups_sim::history::{EventKind, MessageId};
use rgroups_sim::network::Link;
use state_common::{SECOND, assert_states_converge, fetch_results, id, ms, plan, traffic};

fn cluster(seed: u64, names: &[&str], link: Link) -> Cluster {
    state_common::cluster(seed, names, link, plan())
}

fn joins_while_all_send(seed: u64, link: Link) {
    assert_joiner_converges(seed, cluster(seed, &["A", "B"], link));
}

fn assert_joiner_converges(seed: u64, mut c: Cluster) {
    traffic(&mut c, &["A", "B"], ms(300 + 13 * (seed % 10)));
    c.start_with_state("C", 60 * SECOND);
    traffic(&mut c, &["A", "B"], 3 * SECOND);
    assert!(
        c.run_until(90 * SECOND, |c| !fetch_results(c, "C").is_empty()),
        "the transfer should end"
    );
    let results = fetch_results(&c, "C");
    assert!(matches!(results[..], [StateTransferResult::Received(_, n)] if n > 0), "{results:?}");
    traffic(&mut c, &["A", "B", "C"], SECOND);
    assert_states_converge(&mut c, &["A", "B", "C"]);
}

#[test]
fn joiner_has_each_message_once_under_load() {
    for seed in 1..=4 {
        joins_while_all_send(seed, Link::lan());
    }
}

#[test]
fn joiner_has_each_message_once_in_total_order() {
    let ordered = || plan().insert_below("FRAG2", SequencerConfig::default());
    for seed in 1..=4 {
        let link = Link { delay: ms(10 * seed), loss: 0.02, ..Link::lan() };
        assert_joiner_converges(seed, state_common::cluster(seed, &["A", "B"], link, ordered()));
    }
}

#[test]
fn joiner_has_each_message_once_under_loss() {
    for seed in 1..=4 {
        joins_while_all_send(seed, Link { loss: 0.1, ..Link::lan() });
    }
}

#[test]
fn slow_provider_state_excludes_later_messages() {
    let mut c = cluster(3, &["A", "B"], Link::lan());
    c.consumption("A", Consumption::Rate(200_000));
    traffic(&mut c, &["A", "B"], SECOND);
    c.start_with_state("C", 60 * SECOND);
    traffic(&mut c, &["B"], 2 * SECOND);
    c.consumption("A", Consumption::Unlimited);
    assert!(c.run_until(60 * SECOND, |c| !fetch_results(c, "C").is_empty()));
    assert!(
        matches!(fetch_results(&c, "C")[..], [StateTransferResult::Received(..)]),
        "{:?}",
        fetch_results(&c, "C")
    );
    assert_states_converge(&mut c, &["A", "B", "C"]);
}

#[test]
fn fetch_after_join_has_no_gaps_or_duplicates() {
    let mut c = cluster(4, &["A", "B"], Link::lan());
    traffic(&mut c, &["A", "B"], SECOND);
    c.start("C");
    traffic(&mut c, &["A", "B"], 2 * SECOND);
    c.fetch_state("C", Some("B"), 30 * SECOND);
    traffic(&mut c, &["A", "B", "C"], SECOND);
    assert!(c.run_until(30 * SECOND, |c| !fetch_results(c, "C").is_empty()));
    let b = id(&c, "B");
    assert!(matches!(fetch_results(&c, "C")[..], [StateTransferResult::Received(p, _)] if p == b));
    assert_states_converge(&mut c, &["A", "B", "C"]);
}

#[test]
fn provider_serves_concurrent_requesters() {
    let mut c = cluster(5, &["A"], Link::lan());
    traffic(&mut c, &["A"], SECOND);
    for name in ["B", "C", "D"] {
        c.start_with_state(name, 60 * SECOND);
    }
    traffic(&mut c, &["A"], 3 * SECOND);
    for name in ["B", "C", "D"] {
        assert!(c.run_until(60 * SECOND, |c| !fetch_results(c, name).is_empty()));
        assert!(
            matches!(fetch_results(&c, name)[..], [StateTransferResult::Received(..)]),
            "{:?}",
            fetch_results(&c, name)
        );
    }
    assert_states_converge(&mut c, &["A", "B", "C", "D"]);
}

#[test]
fn first_member_has_no_state_provider() {
    let mut c = cluster(6, &[], Link::lan());
    c.start_with_state("A", 5 * SECOND);
    assert!(c.run_until(10 * SECOND, |c| !fetch_results(c, "A").is_empty()));
    assert_eq!(fetch_results(&c, "A"), [StateTransferResult::NoOtherMember]);
}

#[test]
fn fetch_fails_over_when_provider_crashes() {
    let mut c = cluster(7, &["A", "B"], Link::lan());
    traffic(&mut c, &["A", "B"], SECOND);
    c.provide_state("A", StatePolicy::Silent);
    c.start_with_state("C", 60 * SECOND);
    traffic(&mut c, &["B"], 2 * SECOND);
    assert_eq!(fetch_results(&c, "C"), []);
    c.crash("A");
    assert!(c.run_until(20 * SECOND, |c| !fetch_results(c, "C").is_empty()));
    let b = id(&c, "B");
    assert!(matches!(fetch_results(&c, "C")[..], [StateTransferResult::Received(p, _)] if p == b));
    traffic(&mut c, &["B", "C"], SECOND);
    assert_states_converge(&mut c, &["B", "C"]);
}

#[test]
fn error_names_crashed_explicit_provider() {
    let mut c = cluster(8, &["A", "B", "C"], Link::lan());
    c.provide_state("B", StatePolicy::Silent);
    let b = id(&c, "B");
    c.fetch_state("C", Some("B"), 60 * SECOND);
    c.run_for(SECOND);
    c.crash("B");
    assert!(c.run_until(20 * SECOND, |c| !fetch_results(c, "C").is_empty()));
    let [StateTransferResult::Failed(f)] = &fetch_results(&c, "C")[..] else {
        panic!("{:?}", fetch_results(&c, "C"))
    };
    assert_eq!(f.end, StateEnd::NoProvider);
    assert_eq!((f.tried[0].provider, &f.tried[0].outcome), (b, &StateOutcome::Left));
}

#[test]
fn refused_fetch_lists_providers_and_releases_messages() {
    let mut c = cluster(9, &["A", "B", "C"], Link::lan());
    c.provide_state("A", StatePolicy::Refuses);
    c.provide_state("B", StatePolicy::Refuses);
    c.fetch_state("C", None, 60 * SECOND);
    traffic(&mut c, &["A", "B"], SECOND);
    let [StateTransferResult::Failed(f)] = &fetch_results(&c, "C")[..] else {
        panic!("{:?}", fetch_results(&c, "C"))
    };
    assert_eq!(f.end, StateEnd::NoProvider);
    let attempts: Vec<_> = f.tried.iter().map(|t| (t.provider, t.outcome.clone())).collect();
    let refused = || StateOutcome::Refused("refused by the application".into());
    assert_eq!(attempts, [(id(&c, "A"), refused()), (id(&c, "B"), refused())]);
    assert_states_converge(&mut c, &["A", "B", "C"]);
}

#[test]
fn fetch_times_out_without_losing_messages() {
    let mut c = cluster(10, &["A", "B"], Link::lan());
    c.provide_state("A", StatePolicy::Silent);
    c.fetch_state("B", None, 3 * SECOND);
    traffic(&mut c, &["A", "B"], 2 * SECOND);
    c.run_for(2 * SECOND);
    let [StateTransferResult::Failed(f)] = &fetch_results(&c, "B")[..] else {
        panic!("{:?}", fetch_results(&c, "B"))
    };
    assert_eq!(f.end, StateEnd::TimedOut { after: 3 * SECOND });
    assert_eq!(f.tried[0].outcome, StateOutcome::Unanswered);
    assert_states_converge(&mut c, &["A", "B"]);
}

#[test]
fn fetch_tolerates_view_changes_and_requester_crash() {
    let mut c = cluster(11, &["A", "B", "C"], Link::lan());
    c.provide_state("A", StatePolicy::Silent);
    c.fetch_state("C", Some("A"), 60 * SECOND);
    traffic(&mut c, &["A", "B"], SECOND);
    c.start("D");
    let of = |n: usize| move |c: &Cluster| c.view("B").is_some_and(|v| v.members.len() == n);
    assert!(c.run_until(10 * SECOND, of(4)), "a member joins during the transfer");
    c.crash("C");
    assert!(c.run_until(10 * SECOND, of(3)));
    c.fetch_state("D", Some("B"), 10 * SECOND);
    assert!(c.run_until(10 * SECOND, |c| !fetch_results(c, "D").is_empty()));
    traffic(&mut c, &["A", "B", "D"], SECOND);
    assert_states_converge(&mut c, &["A", "B", "D"]);
}

#[test]
fn held_back_view_does_not_end_rpc_to_later_joiner() {
    let mut c = cluster(1, &["A", "B", "C"], Link::lan());
    c.provide_state("A", StatePolicy::Silent);
    c.fetch_state("B", Some("A"), 10 * SECOND);
    c.run_for(SECOND);
    c.leave("C");
    c.run_for(2 * SECOND);
    c.start("D");
    c.run_for(4 * SECOND);
    c.handle("D", RpcHandlerMode::Hangs);
    c.call("B", Some(&["D"]), Wait::All, 10 * SECOND);
    c.run_for(11 * SECOND);
    let status = c.history().entries.iter().find_map(|f| match &f.event {
        EventKind::RpcEnded(_, Ok(outcome)) => Some(&outcome.responses[0].status),
        _ => None,
    });
    assert_eq!(status, Some(&Status::TimedOut { sent: true }));
}

/// The outcome of a multicast at a member that fetched a state.
#[derive(Debug, PartialEq)]
struct MulticastOutcome {
    /// Whether the member has the message, by delivery or through the state.
    has_message: bool,
    /// Whether the sender counts the member as having acknowledged the message.
    acknowledged: bool,
    /// Whether the sender counts the member as failed.
    failed: bool,
    /// Whether the member emitted `MissingFromState`.
    reported: bool,
}

const DELIVERED: MulticastOutcome =
    MulticastOutcome { has_message: true, acknowledged: true, failed: false, reported: false };
const REPORTED: MulticastOutcome =
    MulticastOutcome { has_message: false, acknowledged: false, failed: true, reported: true };

/// Returns a synchronous multicast of `size` bytes.
fn sync_multicast(size: usize) -> Outgoing {
    let sync = AckOptions { level: SyncLevel::OnDeliver, timeout: Some(60 * SECOND), to: None };
    Outgoing { sync: Some(sync), ..Outgoing::new(None, size) }
}

/// Runs until the state transfer of `name` has ended, and returns the outcome of `m` at that
/// member.
fn multicast_outcome(c: &mut Cluster, name: &str, m: MessageId) -> MulticastOutcome {
    c.run_for(20 * SECOND);
    assert!(
        matches!(fetch_results(c, name)[..], [StateTransferResult::Received(..)]),
        "{:?}",
        fetch_results(c, name)
    );
    let entries = &c.history().entries;
    let outcome = entries.iter().find_map(|f| match &f.event {
        EventKind::Resolved(of, OpResult::Synced(outcome)) if *of == m => Some(outcome),
        _ => None,
    });
    let outcome = outcome.expect("the send has ended");
    MulticastOutcome {
        has_message: c.contents(name).expect("member should be running").contains(&m),
        acknowledged: outcome.acknowledged.contains(&id(c, name)),
        failed: outcome.failed.contains(&id(c, name)),
        reported: entries.iter().any(|f| {
            f.incarnation == c.incarnation(name)
                && matches!(f.event, EventKind::Trace(Trace::MissingFromState { .. }))
        }),
    }
}

/// Makes B fetch A's state, with the request arriving after A has run `sends`.
fn provider_sends<T>(plan: StackPlan, sends: impl FnOnce(&mut Cluster) -> T) -> (Cluster, T) {
    let mut c = state_common::cluster(1, &["A", "B", "C"], Link::lan(), plan);
    c.set_link("B", "A", Link { delay: ms(200), ..Link::lan() });
    c.fetch_state("B", Some("A"), 10 * SECOND);
    c.run_for(ms(10));
    let sent = sends(&mut c);
    (c, sent)
}

#[test]
fn provider_multicast_without_loopback_is_delivered_or_reported() {
    for plan in [plan(), plan().insert_below("FRAG2", SequencerConfig::default())] {
        for (overtaken, expected) in [(false, DELIVERED), (true, REPORTED)] {
            let (mut c, m) = provider_sends(plan.clone(), |c| {
                let m = c.send("A", &Outgoing { loopback: false, ..sync_multicast(100) });
                if overtaken {
                    c.send("A", &Outgoing::new(None, 100));
                }
                m.expect("A should be running")
            });
            assert_eq!(multicast_outcome(&mut c, "B", m), expected);
        }
    }
}

#[test]
fn rpc_not_executed_by_provider_is_not_in_state() {
    for overtaken in [false, true] {
        let (mut c, ()) = provider_sends(plan(), |c| {
            c.call("A", Some(&["B", "C"]), Wait::All, 10 * SECOND);
            c.run_for(ms(10));
            if overtaken {
                c.send("A", &Outgoing::new(None, 100));
            }
        });
        c.run_for(5 * SECOND);
        let status = c.history().entries.iter().find_map(|f| match &f.event {
            EventKind::RpcEnded(_, Ok(outcome)) => Some(&outcome.responses[0].status),
            _ => None,
        });
        match overtaken {
            true => assert_eq!(status, Some(&Status::Failed(Failure::MissingFromState))),
            false => assert!(matches!(status, Some(Status::Answered(_))), "{status:?}"),
        }
    }
}

#[test]
fn multicast_before_provider_joined_is_delivered_or_reported() {
    for (overtaken, expected) in [(false, DELIVERED), (true, REPORTED)] {
        let mut c = cluster(2, &["A", "B"], Link::lan());
        // B holds back multicasts until A refuses, and then requests the state from C.
        c.provide_state("A", StatePolicy::Refuses);
        c.consumption("A", Consumption::Stopped);
        c.fetch_state("B", None, 30 * SECOND);
        c.run_for(ms(100));
        let m = c.send("A", &sync_multicast(100)).expect("A should be running");
        c.run_for(ms(100));
        c.start("C");
        assert!(c.run_until(10 * SECOND, |c| c.view("C").is_some()));
        c.run_for(ms(100));
        if overtaken {
            c.send("A", &Outgoing::new(None, 100));
        }
        c.run_for(ms(100));
        c.consumption("A", Consumption::Unlimited);
        assert_eq!(multicast_outcome(&mut c, "B", m), expected);
    }
}

/// `author` multicasts 90 MB in total order, while C keeps sending small messages and a member joins
/// with a state every second.
fn join_every_second_during_large_message(megabits: u64, author: &str) {
    let link = Link { bandwidth: Some(megabits * 125_000), ..Link::lan() };
    let plan = StackPlan::udp().insert_below("FRAG2", SequencerConfig::default());
    let mut c = state_common::cluster(1, &["A", "B", "C"], link, plan);
    // A slow reader of C's messages limits the sequencer's credit, and so prolongs the large one.
    c.consumption("C", Consumption::Rate(10_000_000));
    let large = c.send(author, &Outgoing::new(None, 90_000_000)).expect("the author is running");
    let mut joiners = Vec::new();
    while !c.contents("C").expect("C is running").contains(&large) {
        assert!(joiners.len() < 20, "the large message does not complete");
        let name = format!("J{}", joiners.len());
        c.start_with_state(&name, 30 * SECOND);
        joiners.push(name);
        for _ in 0..250 {
            c.send("C", &Outgoing::new(None, 50_000));
            c.run_for(ms(4));
        }
    }
    c.run_for(40 * SECOND);
    for name in &joiners {
        let results = fetch_results(&c, name);
        let first_provider = id(&c, "A");
        assert!(
            matches!(results[..], [StateTransferResult::Received(p, _)] if p == first_provider),
            "{name}: {results:?}"
        );
        assert!(c.contents(name) == c.contents("A"), "{name} differs from A");
    }
    assert!(joiners.len() >= 3, "only {} members joined during the message", joiners.len());
    let views = c.history().views_of(c.incarnation("A").expect("A is running"));
    assert!(views.is_sorted_by_key(|(_, view)| view.members.len()), "a member was excluded");
}

#[test]
fn large_ordered_message_completes_while_members_join() {
    join_every_second_during_large_message(300, "B");
}

/// The repetition takes longer than a member may block a view change.
#[test]
fn large_message_of_the_sequencer_completes_while_members_join_on_a_slow_link() {
    join_every_second_during_large_message(100, "A");
}

#[test]
fn rpc_ordered_before_provider_joined_is_not_in_state() {
    let plan = plan().insert_below("FRAG2", SequencerConfig::default());
    let mut c = state_common::cluster(1, &["A", "B", "C"], Link::lan(), plan);
    // C holds back multicasts until A has left and B has refused, and then asks D.
    c.provide_state("A", StatePolicy::Silent);
    c.provide_state("B", StatePolicy::Refuses);
    c.fetch_state("C", None, 30 * SECOND);
    c.run_for(ms(100));
    c.call("B", None, Wait::All, 30 * SECOND);
    c.run_for(ms(100));
    c.consumption("B", Consumption::Stopped);
    c.leave("A");
    c.run_for(3 * SECOND);
    // D never learns of the sequencer A. Its own transfer fails, and it delivers a later message of B.
    c.start_with_state("D", 2 * SECOND);
    assert!(c.run_until(10 * SECOND, |c| c.view("D").is_some()));
    c.send("B", &Outgoing::new(None, 100));
    c.run_for(ms(100));
    c.consumption("B", Consumption::Unlimited);
    c.run_for(10 * SECOND);
    assert_eq!(fetch_results(&c, "C"), [StateTransferResult::Received(id(&c, "D"), 1)]);
    let status = c.history().entries.iter().find_map(|f| match &f.event {
        EventKind::RpcEnded(_, Ok(outcome)) => Some(&outcome.responses[2].status),
        _ => None,
    });
    assert_eq!(status, Some(&Status::Failed(Failure::MissingFromState)));
}

#[test]
fn large_state_reaches_a_sequencer_that_holds_forwards() {
    for plan in [StackPlan::udp(), plan()] {
        let plan = plan.insert_below("FRAG2", SequencerConfig::default());
        let mut c = state_common::cluster(1, &["A", "C", "B"], Link::lan(), plan);
        c.pad_states(10_000_000);
        // B is asked once A's stream has stopped and B's forwards have piled up.
        c.provide_state("C", StatePolicy::Silent);
        c.fetch_state("A", None, 20 * SECOND);
        for _ in 0..500 {
            c.send("B", &Outgoing::new(None, 50_000));
            c.run_for(ms(2));
        }
        c.leave("C");
        c.run_for(20 * SECOND);
        let results = fetch_results(&c, "A");
        assert!(matches!(results[..], [StateTransferResult::Received(..)]), "{results:?}");
    }
}

/// A later unicast RPC overtakes the held multicast RPC, and the held view that removed its caller.
#[test]
fn rpc_held_behind_a_merge_is_executed_before_a_state_covers_it() {
    let plan = plan().with("FD_ALL3", "timeout", "3s").with("FD_ALL3", "interval", "1s");
    let mut c = state_common::cluster(1, &["A", "B", "C"], Link::lan(), plan);
    let view_size = |c: &Cluster| c.view("A").map(|view| view.members.len());
    c.provide_state("A", StatePolicy::Refuses);
    c.consumption("A", Consumption::Stopped);
    c.fetch_state("B", Some("A"), 60 * SECOND);
    c.partition(&[&["A", "B"], &["C"]]);
    assert!(c.run_until(20 * SECOND, |c| view_size(c) == Some(2)));
    c.heal();
    assert!(c.run_until(35 * SECOND, |c| view_size(c) == Some(3)));
    c.run_for(SECOND);
    c.fetch_state("C", Some("B"), 10 * SECOND);
    let rpc = c.call("C", None, Wait::All, 10 * SECOND);
    c.call("C", Some(&["B"]), Wait::All, 10 * SECOND);
    c.run_for(SECOND);
    // A refuses B, which then provides its own state to C.
    c.consumption("A", Consumption::Unlimited);
    c.run_for(10 * SECOND);
    let outcome = c.history().entries.iter().find_map(|f| match &f.event {
        EventKind::RpcEnded(op, Ok(outcome)) if Some(*op) == rpc => Some(outcome),
        _ => None,
    });
    let responses = &outcome.expect("the RPC has ended").responses;
    let status = |name| responses.iter().find(|r| r.member == id(&c, name)).map(|r| &r.status);
    assert_eq!(status("C"), Some(&Status::Failed(Failure::CoveredByState)));
    assert!(matches!(status("B"), Some(Status::Answered(_))), "{responses:?}");
}

/// Returns a group on a link of 1 MB/s, whose windows are so small that a repetition of 3 MB is paced.
fn group_with_small_windows(plan: StackPlan) -> Cluster {
    let plan = plan
        .with("MFC", "max_credits", "100000")
        .with("STABLE", "max_bytes", "100000")
        .with("FRAG2", "frag_size", "10000");
    let link = Link { bandwidth: Some(1_000_000), ..Link::lan() };
    state_common::cluster(1, &["A", "B"], link, plan)
}

#[test]
fn recurring_joins_do_not_restart_a_repetition() {
    let mut c = group_with_small_windows(StackPlan::udp());
    let large = c.send("B", &Outgoing::new(None, 3_000_000)).expect("B is running");
    let mut joiners = Vec::new();
    while !c.contents("A").expect("A is running").contains(&large) {
        assert!(joiners.len() < 20, "the large message does not complete");
        let name = format!("J{}", joiners.len());
        c.start(&name);
        joiners.push(name);
        c.run_for(2 * SECOND);
    }
}

/// B multicasts a large message, while one member joins and another leaves every second.
fn large_message_completes_during_restarts(plan: StackPlan) {
    let mut c = group_with_small_windows(plan);
    c.start("J0");
    c.run_for(SECOND);
    let large = c.send("B", &Outgoing::new(None, 3_000_000)).expect("B is running");
    for round in 1.. {
        if c.contents("A").expect("A is running").contains(&large) {
            break;
        }
        assert!(round < 25, "the large message does not complete");
        c.start(&format!("J{round}"));
        c.run_for(ms(500));
        c.leave(&format!("J{}", round - 1));
        c.run_for(ms(500));
    }
}

#[test]
fn repetition_advances_during_restarts() {
    large_message_completes_during_restarts(StackPlan::udp());
}

#[test]
fn ordered_repetition_advances_during_restarts() {
    large_message_completes_during_restarts(
        StackPlan::udp().insert_below("FRAG2", SequencerConfig::default()),
    );
}

fn synchronous_plan() -> StackPlan {
    StackPlan::udp().with("GMS", "view_synchrony", "true")
}

#[test]
fn synchronous_repetition_advances_during_restarts() {
    large_message_completes_during_restarts(synchronous_plan());
}

/// A NAKACK4 sender repeats the missed fragments at each view with a joiner.
#[test]
fn repetition_in_a_bounded_window_advances_during_joins() {
    let plan =
        StackPlan::udp_new().with("NAKACK4", "capacity", "16").with("FRAG2", "frag_size", "10000");
    let link = Link { bandwidth: Some(1_000_000), ..Link::lan() };
    let mut c = state_common::cluster(1, &["A", "B"], link, plan);
    let large = c.send("B", &Outgoing::new(None, 3_000_000)).expect("B is running");
    for round in 0.. {
        c.run_for(SECOND);
        if c.contents("A").expect("A is running").contains(&large) {
            break;
        }
        assert!(round < 25, "the large message does not complete");
        c.start(&format!("J{round}"));
    }
}

#[test]
fn join_outlasts_a_long_repetition() {
    let mut c = group_with_small_windows(StackPlan::udp());
    let large = c.send("A", &Outgoing::new(None, 60_000_000)).expect("A is running");
    c.run_for(55 * SECOND);
    c.start("C");
    c.run_for(25 * SECOND);
    c.start("D");
    c.run_for(32 * SECOND);
    assert!(c.view("D").is_none(), "the join was not deferred");
    assert!(c.run_until(200 * SECOND, |c| c.view("D").is_some()), "the join failed");
    assert!(c.contents("B").expect("B is running").contains(&large));
}
