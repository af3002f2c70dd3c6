//! Message delivery around a merge, and the events that report differences in delivery, such as
//! differing tails.
//!
//! The tests stall view synchrony by dropping its decision.

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::stack::app::SyncOutcome;
use rgroups_core::types::incident::Cause;
use rgroups_core::types::send;
use rgroups_core::{Duration, OpResult, SyncLevel, Trace};
use rgroups_sim::cluster::{Consumption, StatePolicy, transport_addresses};
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::history::{EventKind, MessageId, TopicEvent};
use rgroups_sim::marks::{self, LayerMark, Mark};
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Outgoing, Settings};
use std::collections::BTreeSet;

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);
const ALL: [&str; 3] = ["A", "B", "C"];

/// Shortens the timers, and makes credits and fragments so small that `LARGE` needs many credit
/// grants.
fn with_small_limits(plan: StackPlan) -> StackPlan {
    let plan = plan
        .with("MERGE3", "min_interval", "1000")
        .with("MERGE3", "max_interval", "3000")
        .with("FD_ALL3", "interval", "1000")
        .with("FD_ALL3", "timeout", "4000")
        .with("FRAG2", "frag_size", "4000");
    match plan.find("MFC") {
        Some(_) => plan.with("MFC", "max_credits", "40000").with("UFC", "max_credits", "40000"),
        None => plan.with("NAKACK4", "capacity", "10").with("UNICAST4", "capacity", "10"),
    }
}

const LARGE: usize = 400_000;

/// Enables view synchrony.
fn with_view_synchrony(plan: StackPlan) -> StackPlan {
    plan.with("GMS", "view_synchrony", "true")
}

/// Adds total order (SEQUENCER) to `plan`.
fn ordered(plan: StackPlan) -> StackPlan {
    plan.insert_below("FRAG2", SequencerConfig::default())
}

/// Adds total order to `plan`, and disables tail repair and with it view synchrony.
fn ordered_without_repair(plan: StackPlan) -> StackPlan {
    ordered(plan).with("NAKACK2", "discard_delivered_msgs", "true")
}

fn stacks() -> [(&'static str, StackPlan); 5] {
    let (udp, udp_new) =
        (with_small_limits(StackPlan::udp()), with_small_limits(StackPlan::udp_new()));
    [
        ("udp", udp.clone()),
        ("udp vsync", with_view_synchrony(udp.clone())),
        ("udp order", ordered(udp.clone())),
        ("udp order without repair", ordered_without_repair(udp)),
        ("udp-new", udp_new),
    ]
}

fn group(seed: u64, plan: StackPlan, names: &[&str]) -> Cluster {
    let mut c = Cluster::new(Settings::new(seed, plan));
    c.form(names);
    c.run_for(SECOND);
    c
}

fn share_a_view(c: &Cluster, names: &[&str]) -> bool {
    let first = c.view(names[0]).map(|v| v.id);
    names
        .iter()
        .all(|n| c.view(n).is_some_and(|v| Some(v.id) == first && v.members.len() == names.len()))
}

fn await_view(c: &mut Cluster, names: &[&str]) {
    assert!(c.run_until(90 * SECOND, |c| share_a_view(c, names)), "no view of {names:?}");
}

fn entries<'a>(c: &'a Cluster, name: &str) -> impl Iterator<Item = &'a EventKind> {
    c.history()
        .entries_of(c.incarnation(name).expect("member should be running"))
        .map(|(_, f)| &f.event)
}

fn delivered(c: &Cluster, name: &str) -> Vec<MessageId> {
    let messages = entries(c, name).filter_map(|event| match event {
        EventKind::Delivered { message, .. } => Some(*message),
        _ => None,
    });
    messages.collect()
}

fn delivered_in_last_view(c: &Cluster, name: &str) -> BTreeSet<MessageId> {
    let mut messages = BTreeSet::new();
    for event in entries(c, name) {
        match event {
            EventKind::View(_) => messages.clear(),
            EventKind::Delivered { message, .. } => messages.extend([*message]),
            _ => {}
        }
    }
    messages
}

/// Returns whether `name` reported a view for which view synchrony does not hold.
fn not_synchronous(c: &Cluster, name: &str) -> bool {
    entries(c, name).any(|event| matches!(event, EventKind::Trace(Trace::NotSynchronous { .. })))
}

/// Returns whether `name` reported that the survivors may have delivered different tails.
fn flush_incomplete(c: &Cluster, name: &str) -> bool {
    entries(c, name).any(|event| matches!(event, EventKind::Trace(Trace::FlushIncomplete { .. })))
}

fn reassembly_bytes(c: &Cluster, name: &str) -> u64 {
    let mut bytes = 0;
    c.node(name).expect("member should be running").stack().inspect(&mut |_, gauge, value| {
        bytes += if gauge == "reassembly_bytes" { value } else { 0 };
    });
    bytes
}

fn send(c: &mut Cluster, from: &str, to: Option<&str>, size: usize) -> MessageId {
    c.send(from, &Outgoing::new(to, size)).expect("member should be running")
}

/// Makes every member multicast once per millisecond until all share a view, and for 50 ms more.
fn send_through_the_merge(c: &mut Cluster) {
    let (began, mut after) = (c.now(), 50);
    while after > 0 {
        assert!(c.now().since(began) < 30 * SECOND, "no merge");
        after -= u32::from(share_a_view(c, &ALL));
        for name in ALL {
            send(c, name, None, 20);
        }
        c.run_for(MILLISECOND);
    }
    c.run_for(5 * SECOND);
}

fn assert_synchronous(c: &Cluster, case: &str) {
    let [a, b, c_] = ALL.map(|name| delivered_in_last_view(c, name));
    assert!(!a.is_empty(), "{case}");
    for other in [b, c_] {
        let differing: Vec<_> = a.symmetric_difference(&other).collect();
        assert!(
            differing.is_empty(),
            "{case}: not delivered by all in the merged view: {differing:?}"
        );
    }
    assert!(!ALL.iter().any(|name| not_synchronous(c, name)), "{case}");
}

#[test]
fn subgroups_deliver_same_messages_in_merged_view() {
    let udp = with_small_limits(StackPlan::udp());
    for (stack, plan) in [("vsync", with_view_synchrony(udp.clone())), ("order", ordered(udp))] {
        let mut c = group(1, plan, &ALL);
        c.partition(&[&["A", "B"], &["C"]]);
        await_view(&mut c, &["A", "B"]);
        await_view(&mut c, &["C"]);
        c.heal();
        // Slow the links down, so that messages are sent after the merge leader has collected the
        // members' seqnos (the digest) but before the merged view is installed.
        c.set_links(Link { delay: 3 * MILLISECOND, ..Link::lan() });
        send_through_the_merge(&mut c);
        assert_synchronous(&c, stack);
    }
}

#[test]
fn merged_view_is_synchronous_after_sequencer_pause() {
    for seed in 1..=3 {
        let mut c = group(seed, ordered(with_small_limits(StackPlan::udp())), &ALL);
        c.freeze("A");
        send(&mut c, "B", None, 20);
        await_view(&mut c, &["B", "C"]);
        c.resume("A");
        c.set_links(Link { delay: 3 * MILLISECOND, ..Link::lan() });
        send_through_the_merge(&mut c);
        assert_synchronous(&c, &format!("seed {seed}"));
    }
}

#[test]
fn message_ordered_again_after_merge_is_reported() {
    let mut c = group(1, ordered(with_small_limits(StackPlan::udp())), &ALL);
    // C forwards a message to the sequencer and is paused before it receives the ordered copy.
    c.block_link("A", "C");
    let message = send(&mut c, "C", None, 20);
    c.run_for(10 * MILLISECOND);
    c.freeze("C");
    await_view(&mut c, &["A", "B"]);
    c.heal();
    c.resume("C");
    await_view(&mut c, &ALL);
    c.run_for(SECOND);
    assert!(ALL.iter().all(|name| delivered(&c, name) == [message]));
    let in_merged_view = ALL.map(|name| delivered_in_last_view(&c, name).len());
    assert_eq!(in_merged_view, [0, 0, 1]);
    assert_eq!(ALL.map(|name| not_synchronous(&c, name)), [true, true, false]);
}

/// Makes `sender` send a small, a large and a small message. B consumes nothing, so the large
/// message stalls.
fn stall_a_large_message(c: &mut Cluster, sender: &str, large: &Outgoing) -> [MessageId; 3] {
    let to = large.to.as_deref();
    c.consumption("B", Consumption::Stopped);
    let first = c
        .send(sender, &Outgoing { size: 5_000, ..large.clone() })
        .expect("member should be running");
    let sent =
        [first, c.send(sender, large).expect("member should be running"), send(c, sender, to, 20)];
    c.run_for(SECOND);
    assert!(reassembly_bytes(c, "B") > 0 && !delivered(c, "B").contains(&sent[1]));
    sent
}

#[test]
fn large_message_survives_exclusion_and_merge_of_sender() {
    let mut lost = Vec::new();
    for (stack, plan) in stacks() {
        for (sender, other) in [("C", "A"), ("A", "C")] {
            for (to, oob) in [(None, false), (None, true), (Some("B"), false)] {
                if to.is_some() && stack.starts_with("udp-new") {
                    // Skip this case. With UNICAST4, B acknowledges and discards the unicasts of an
                    // excluded member, so the sender finishes the message before the merge and no
                    // part of it remains to be delivered afterwards.
                    continue;
                }
                let case = format!("{stack}, from {sender} to {to:?}, oob {oob}");
                let mut c = group(1, plan.clone(), &ALL);
                let large = Outgoing { oob, ..Outgoing::new(to, LARGE) };
                let sent = stall_a_large_message(&mut c, sender, &large);
                c.freeze(sender);
                await_view(&mut c, &if sender == "C" { ["A", "B"] } else { ["B", "C"] });
                c.resume(sender);
                await_view(&mut c, &ALL);
                c.consumption("B", Consumption::Unlimited);
                c.run_for(30 * SECOND);
                let receivers = if to.is_some() { &["B"][..] } else { &["B", other, sender] };
                for name in receivers {
                    let got = delivered(&c, name);
                    let delivered_whole = got.iter().filter(|m| **m == sent[1]).count() == 1;
                    if !delivered_whole || !oob && got != sent || reassembly_bytes(&c, name) > 0 {
                        let bytes = reassembly_bytes(&c, name);
                        lost.push(format!("{case}: {name} has {got:?} and {bytes} bytes"));
                    }
                }
            }
        }
    }
    assert!(lost.is_empty(), "{lost:#?}");
}

#[test]
fn large_message_in_flight_at_merge_reaches_other_subgroup() {
    let mut lost = Vec::new();
    // The seeds differ in which side provides the sequencer of the merged view.
    for ((stack, plan), seed) in
        stacks().into_iter().flat_map(|s| [1, 2, 3].map(|n| (s.clone(), n)))
    {
        let names = ["A", "B", "C", "D"];
        let mut c = group(seed, plan, &names);
        c.partition(&[&["A", "B", "C"], &["D"]]);
        await_view(&mut c, &["A", "B", "C"]);
        await_view(&mut c, &["D"]);
        let sent = stall_a_large_message(&mut c, "C", &Outgoing::new(None, LARGE));
        c.heal();
        await_view(&mut c, &names);
        c.consumption("B", Consumption::Unlimited);
        c.run_for(30 * SECOND);
        for name in names {
            let (got, bytes) = (delivered(&c, name), reassembly_bytes(&c, name));
            if got != sent[usize::from(name == "D")..] || bytes > 0 {
                lost.push(format!("{stack}, seed {seed}: {name} has {got:?} and {bytes} bytes"));
            }
        }
    }
    assert!(lost.is_empty(), "{lost:#?}");
}

#[test]
fn joiner_delivers_message_begun_before_join() {
    for (stack, plan) in stacks() {
        for oob in [false, true] {
            let mut c = group(1, plan.clone(), &["A", "B"]);
            let large = Outgoing { oob, ..Outgoing::new(None, LARGE) };
            let sent = stall_a_large_message(&mut c, "A", &large);
            c.start("C");
            await_view(&mut c, &ALL);
            c.consumption("B", Consumption::Unlimited);
            c.run_for(30 * SECOND);
            assert!(delivered(&c, "B").contains(&sent[1]), "{stack}, oob {oob}");
            assert!(delivered(&c, "C").contains(&sent[1]), "{stack}, oob {oob}");
            assert_eq!(reassembly_bytes(&c, "C"), 0, "{stack}, oob {oob}");
        }
    }
}

/// Crashes `dead` after B has multicast five messages, which C misses if `missed` is set.
fn crash_without_repair(plan: StackPlan, dead: &str, missed: bool) -> Cluster {
    let mut c = group(1, plan, &ALL);
    if missed {
        c.block_link(dead, "C");
    }
    for _ in 0..5 {
        send(&mut c, "B", None, 20);
    }
    c.run_for(10 * MILLISECOND);
    c.crash(dead);
    c.heal();
    await_view(&mut c, &[if dead == "A" { "B" } else { "A" }, "C"]);
    c.run_for(SECOND);
    c
}

#[test]
fn unrepaired_tail_is_reported_whether_or_not_tails_differ() {
    let nakack4 = with_small_limits(StackPlan::udp_new());
    let total_order = ordered_without_repair(with_small_limits(StackPlan::udp()));
    for (plan, dead, other) in [(nakack4, "B", "A"), (total_order, "A", "B")] {
        for missed in [false, true] {
            let c = crash_without_repair(plan.clone(), dead, missed);
            assert_eq!(delivered(&c, other) != delivered(&c, "C"), missed);
            assert_eq!(
                [other, "C"].map(|name| flush_incomplete(&c, name)),
                [true; 2],
                "{dead} died"
            );
        }
    }
}

/// An operation whose acknowledgement covers B's earlier multicasts.
#[derive(Clone, Copy, Debug)]
enum Covering {
    Send(SyncLevel),
    OobSend(SyncLevel),
    FlushBy(&'static str),
}

const COVERING: [Covering; 6] = [
    Covering::Send(SyncLevel::OnDeliver),
    Covering::Send(SyncLevel::OnContiguous),
    Covering::OobSend(SyncLevel::OnDeliver),
    Covering::OobSend(SyncLevel::OnContiguous),
    Covering::FlushBy("B"),
    Covering::FlushBy("D"),
];

/// Runs `operation` to completion, and returns the names of the members that it lists as failed.
fn failed_members(c: &mut Cluster, operation: Covering) -> Vec<String> {
    let failed = outcome_of(c, operation).failed;
    failed.iter().map(|m| c.history().name_of(*m)).collect()
}

fn outcome_of(c: &mut Cluster, operation: Covering) -> SyncOutcome {
    let start = c.history().entries.len();
    match operation {
        Covering::Send(level) | Covering::OobSend(level) => {
            let mut message = Outgoing::new(None, 20);
            message.sync = Some(send::AckOptions { level, timeout: None, to: None });
            message.oob = matches!(operation, Covering::OobSend(_));
            c.send("B", &message).expect("member should be running");
        }
        Covering::FlushBy(name) => {
            c.flush(name, None).expect("member should be running");
        }
    }
    c.run_for(20 * SECOND);
    let outcome = c.history().entries[start..].iter().find_map(|entry| match &entry.event {
        EventKind::Resolved(_, OpResult::Synced(outcome))
        | EventKind::FlushEnded(_, OpResult::Synced(outcome)) => Some(outcome),
        _ => None,
    });
    outcome.expect("the operation should end").clone()
}

/// Returns a group in which only C lacks the multicasts of B that A has ordered.
fn with_unreceived_tail() -> Cluster {
    let plan = ordered_without_repair(with_small_limits(StackPlan::udp()));
    let mut c = group(1, plan, &["A", "B", "C", "D"]);
    c.block_link("A", "C");
    for _ in 0..5 {
        send(&mut c, "B", None, 20);
    }
    c.run_for(10 * MILLISECOND);
    c
}

#[test]
fn lost_sequencer_tail_fails_an_operation_that_spans_the_crash() {
    for operation in COVERING {
        let mut c = with_unreceived_tail();
        c.crash("A");
        assert_eq!(failed_members(&mut c, operation), ["C"], "{operation:?}");
        assert!(failed_members(&mut c, operation).is_empty(), "{operation:?}");
    }
}

#[test]
fn lost_sequencer_tail_fails_one_later_operation() {
    for operation in COVERING {
        for later_size in [None, Some(20), Some(10_000)] {
            let case = format!("{operation:?} after {later_size:?}");
            let mut c = with_unreceived_tail();
            c.crash("A");
            await_view(&mut c, &["B", "C", "D"]);
            // The lost messages were not addressed to a joiner.
            c.start("E");
            await_view(&mut c, &["B", "C", "D", "E"]);
            if let Some(size) = later_size {
                send(&mut c, "B", None, size);
            }
            assert_eq!(failed_members(&mut c, operation), ["C"], "{case}");
            assert!(failed_members(&mut c, operation).is_empty(), "{case}");
        }
    }
}

#[test]
fn send_without_an_outcome_does_not_hide_a_lost_sequencer_tail() {
    for operation in COVERING {
        let mut c = with_unreceived_tail();
        c.crash("A");
        await_view(&mut c, &["B", "C", "D"]);
        let flags = rgroups_core::wire::Flags::RSVP_NB;
        c.send("B", &Outgoing { flags, ..Outgoing::new(None, 20) });
        c.run_for(SECOND);
        assert_eq!(failed_members(&mut c, operation), ["C"], "{operation:?}");
    }
}

#[test]
fn messages_of_another_partition_are_no_lost_sequencer_tail() {
    for operation in COVERING {
        let mut c = with_unreceived_tail();
        c.freeze("C");
        await_view(&mut c, &["A", "B", "D"]);
        c.crash("A");
        await_view(&mut c, &["B", "D"]);
        c.resume("C");
        await_view(&mut c, &["B", "C", "D"]);
        let outcome = outcome_of(&mut c, operation);
        let causes: Vec<_> = outcome.incidents.iter().map(|incident| incident.cause).collect();
        assert!(causes.contains(&Cause::Separated), "{operation:?}");
        assert!(!causes.contains(&Cause::Failed) && outcome.accounted.is_empty(), "{operation:?}");
    }
}

#[test]
fn joiner_unicast_follows_view_held_by_state_transfer() {
    let mut c = group(1, StackPlan::udp(), &["A", "B"]);
    c.provide_state("A", StatePolicy::Silent);
    c.fetch_state("B", Some("A"), 10 * SECOND);
    c.start("C");
    c.run_for(3 * SECOND);
    let message = send(&mut c, "C", Some("B"), 20);
    c.run_for(15 * SECOND);
    assert_eq!(delivered_in_last_view(&c, "B"), [message].into());
}

fn drop_messages(c: &mut Cluster, from: &str, to: &str, protocol: &str, kind: &str) {
    let (from, to) = (c.host(from), c.host(to));
    let pattern = Pattern { from, to, ..Pattern::of_kind(protocol, kind) };
    c.add_rule(Rule::new(pattern, Action::Drop, None));
}

fn await_members(c: &mut Cluster, name: &str, count: usize) {
    let done = |c: &Cluster| c.view(name).is_some_and(|v| v.members.len() == count);
    assert!(c.run_until(30 * SECOND, done), "{name} has no view of {count}");
}

/// The member that multicasts in the view that D skips.
#[derive(Clone, Copy, Debug, PartialEq)]
enum SkippedSender {
    NoSender,
    Member,
    Joiner,
}

#[test]
fn late_delivery_from_skipped_view_is_reported() {
    use SkippedSender::{Joiner, Member, NoSender};
    let udp = with_small_limits(StackPlan::udp());
    let (order, vsync) = (ordered(udp.clone()), with_view_synchrony(udp));
    let mut failures = Vec::new();
    for (stack, plan, sender) in [
        ("order", &order, NoSender),
        ("order", &order, Member),
        ("order", &order, Joiner),
        ("vsync", &vsync, Joiner),
    ] {
        let mut c = group(1, plan.clone(), &["A", "B", "C", "D"]);
        // D misses the decision on the next view, which adds a joiner or changes the sequencer.
        let (decider, members) = if sender == Joiner { ("A", 5) } else { ("B", 3) };
        drop_messages(&mut c, decider, "D", "NAKACK2", "RepairCommit");
        match sender {
            Joiner => c.start("J"),
            Member | NoSender => c.crash("A"),
        }
        await_members(&mut c, "C", members);
        c.run_for(10 * MILLISECOND);
        let from = if sender == Joiner { "J" } else { "C" };
        let sent = (sender != NoSender).then(|| send(&mut c, from, None, 20));
        c.start("K");
        await_members(&mut c, "C", members + 1);
        c.clear_rules();
        await_members(&mut c, "D", members + 1);
        c.run_for(3 * SECOND);
        assert!(delivered_in_last_view(&c, "C").is_empty());
        assert_eq!(delivered_in_last_view(&c, "D"), sent.into_iter().collect());
        let reported = ["C", "D"].map(|name| not_synchronous(&c, name));
        if reported != [false, sent.is_some()] {
            failures.push(format!("{stack}, {sender:?}: {reported:?}"));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn reinstated_sequencer_ignores_stale_forward_without_repair() {
    let mut c = group(
        1,
        ordered_without_repair(with_small_limits(StackPlan::udp())),
        &["A", "B", "C", "D"],
    );
    c.partition(&[&["A", "B"], &["C", "D"]]);
    await_view(&mut c, &["A", "B"]);
    await_view(&mut c, &["C", "D"]);
    // B and D each forward a message to the sequencer of their side. Drop these forwards, so that
    // they arrive only after the merge.
    drop_messages(&mut c, "B", "A", "SEQUENCER", "*");
    drop_messages(&mut c, "D", "C", "SEQUENCER", "*");
    let sent = ["B", "D"].map(|name| send(&mut c, name, None, 20));
    let healed = c.history().entries.len();
    c.heal();
    c.run_until(30 * SECOND, |c| c.view("A").is_some_and(|v| v.is_merge()));
    c.clear_rules();
    await_view(&mut c, &["A", "B", "C", "D"]);
    c.run_for(3 * SECOND);
    let a_is_coordinator = c.view("A").expect("member should be running").coordinator()
        == c.history().id(c.incarnation("A").unwrap());
    let (first, [former, sender]) =
        if a_is_coordinator { (["A", "B"], ["C", "D"]) } else { (["C", "D"], ["A", "B"]) };
    assert!(sent.iter().all(|m| delivered(&c, former).contains(m)));
    // Only the subgroup whose sequencer was replaced may have missed the last messages that its
    // sequencer ordered, so only its members report an incomplete flush.
    let reports_at_merge = |name| {
        c.history().entries[healed..].iter().any(|entry| {
            entry.incarnation == c.incarnation(name)
                && matches!(entry.event, EventKind::Trace(Trace::FlushIncomplete { .. }))
        })
    };
    assert_eq!(first.map(reports_at_merge), [false; 2]);
    assert_eq!([former, sender].map(reports_at_merge), [true; 2]);

    c.start("J");
    await_members(&mut c, "J", 5);
    first.into_iter().for_each(|name| c.crash(name));
    await_view(&mut c, &[former, sender, "J"]);
    let new = send(&mut c, sender, None, 20);
    c.run_for(3 * SECOND);
    assert_eq!(delivered(&c, "J"), [new]);
}

#[test]
fn large_message_at_merge_is_delivered_or_unacknowledged() {
    for (stack, plan) in stacks() {
        let (mut delivered_count, mut lost) = (0, 0);
        // The last fragment is sent while C is excluded (`None`), or the given number of
        // milliseconds after B installs the merged view.
        for after_merge in [None, Some(0), Some(5), Some(200)] {
            for to in [None, Some("B")] {
                let case = format!("{stack}, to {to:?}, {after_merge:?} ms");
                let mut c = group(1, plan.clone(), &ALL);
                c.consumption("B", Consumption::Stopped);
                let sync =
                    send::AckOptions { level: SyncLevel::OnDeliver, timeout: None, to: None };
                send(&mut c, "C", to, 5_000);
                let large = Outgoing { sync: Some(sync), ..Outgoing::new(to, LARGE) };
                let message = c.send("C", &large).expect("member should be running");
                c.run_for(SECOND);
                c.freeze("C");
                await_view(&mut c, &["A", "B"]);
                if after_merge.is_none() {
                    c.consumption("B", Consumption::Unlimited);
                }
                c.resume("C");
                if after_merge.is_none() {
                    // C excludes the others and sends the rest.
                    c.partition(&[&["A", "B"], &["C"]]);
                    await_view(&mut c, &["C"]);
                    c.heal();
                }
                c.set_link("A", "C", Link { delay: 50 * MILLISECOND, ..Link::lan() });
                await_members(&mut c, "B", 3);
                c.run_for(after_merge.unwrap_or(0) * MILLISECOND);
                c.consumption("B", Consumption::Unlimited);
                c.run_for(30 * SECOND);

                let outcome = entries(&c, "C").find_map(|event| match event {
                    EventKind::Resolved(m, OpResult::Synced(outcome)) if *m == message => {
                        Some(outcome)
                    }
                    _ => None,
                });
                let outcome = outcome.unwrap_or_else(|| panic!("{case}: the send did not end"));
                let b = c.history().id(c.incarnation("B").expect("member should be running"));
                if delivered(&c, "B").contains(&message) {
                    delivered_count += 1;
                } else {
                    lost += 1;
                    assert!(!outcome.acknowledged.contains(&b), "{case}: {outcome:?}");
                    assert!(outcome.left.contains(&b), "{case}: {outcome:?}");
                }
                assert_eq!(reassembly_bytes(&c, "B"), 0, "{case}");
            }
        }
        assert!(
            delivered_count > 0 && lost > 0,
            "{stack}: {delivered_count} delivered, {lost} lost"
        );
    }
}

#[test]
fn event_covers_discarded_ordered_tail_without_repair() {
    for (lags, sender) in [(true, "B"), (true, "D"), (false, "B")] {
        let mut c = group(
            1,
            ordered_without_repair(with_small_limits(StackPlan::udp())),
            &["A", "B", "C", "D"],
        );
        if lags {
            // Drop the multicasts of the sequencer A to C. C then receives the next view by
            // unicast, before the messages that A ordered ahead of that view.
            drop_messages(&mut c, "A", "C", "NAKACK2", "MSG");
            drop_messages(&mut c, "A", "C", "NAKACK2", "XMIT_RSP");
        }
        let sent = [(); 2].map(|()| send(&mut c, sender, None, 20));
        c.run_for(10 * MILLISECOND);
        c.crash("B");
        await_view(&mut c, &["A", "C", "D"]);
        c.clear_rules();
        c.run_for(3 * SECOND);
        let discards = lags && sender == "B";
        assert_eq!(delivered(&c, "D"), sent);
        assert_eq!(delivered(&c, "C").is_empty(), discards);
        let events = ["A", "C", "D"].map(|name| {
            let is_event = |event: &&EventKind| {
                matches!(event, EventKind::Trace(Trace::FlushIncomplete { .. }))
            };
            entries(&c, name).filter(is_event).count()
        });
        assert_eq!(events, [1; 3], "{lags}, {sender}");
    }
}

/// The view that admits C overtakes B's ordered multicast on its way back to B.
#[test]
fn message_ordered_before_a_join_is_no_lost_sequencer_tail() {
    for operation in COVERING {
        let plan = ordered_without_repair(StackPlan::udp());
        let mut c = Cluster::new(Settings::new(1, plan));
        c.form(&["A", "B", "D"]);
        c.run_for(SECOND);
        let (from, to, protocol) = (c.host("A"), c.host("B"), Some("SEQUENCER".into()));
        let pattern = Pattern { from, to, protocol, ..Pattern::default() };
        c.add_rule(Rule::new(pattern, Action::Drop, None));
        send(&mut c, "B", None, 20);
        c.run_for(SECOND / 10);
        c.start("C");
        await_view(&mut c, &["A", "B", "D", "C"]);
        c.clear_rules();
        c.run_for(3 * SECOND);
        assert!(failed_members(&mut c, operation).is_empty(), "{operation:?}");
    }
}

/// B refuses the fragments that arrive while it has excluded A. A lost one arrives once the merge has begun.
#[test]
fn fragment_that_refused_ones_have_overtaken_is_not_kept() {
    let run = |lost_seqno| {
        let plan = with_small_limits(StackPlan::udp());
        let mut c = Cluster::new(Settings { cluster_key: true, ..Settings::new(1, plan) });
        c.form(&["A", "B"]);
        c.block_link("A", "B");
        await_members(&mut c, "B", 1);
        c.heal();

        let (from, to, seqno) = (c.host("A"), c.host("B"), Some(lost_seqno));
        let lost = Pattern { from, to, seqno, ..Pattern::of_kind("UNICAST3", "DATA") };
        c.add_rule(Rule::new(lost, Action::Drop, None));
        c.send("A", &Outgoing { oob: true, ..Outgoing::new(Some("B"), 20_000) });
        let is_merging = |event: &EventKind| matches!(event, EventKind::Trace(Trace::Merge { .. }));
        assert!(c.run_until(30 * SECOND, |c| entries(c, "B").any(is_merging)));
        c.clear_rules();
        await_members(&mut c, "B", 2);
        c.run_for(10 * SECOND);
        assert_eq!(reassembly_bytes(&c, "B"), 0, "seqno {lost_seqno}");
    };
    // Each of A's first unicasts is lost in turn, so the test need not know the seqnos of the fragments.
    let ((), reached) = marks::collect(|| (1..10).for_each(run));
    assert!(reached.contains(&Mark::Layer(LayerMark::FragmentBehindRefusedUnicasts)));
}

/// Both ends name their session after their first common view, which is not the same one here. During a state
/// transfer, the joiner's frames also overtake the event of the view.
#[test]
fn member_that_skips_the_view_of_a_joiner_receives_its_direct_topics() {
    for (stack, plan) in
        [("udp", StackPlan::udp()), ("tcp", StackPlan::tcp(transport_addresses(5)))]
    {
        for fetches_state in [false, true] {
            let plan = with_view_synchrony(plan.clone()).with_routes();
            let mut c = Cluster::new(Settings { cluster_key: true, ..Settings::new(1, plan) });
            c.form(&ALL);
            c.subscribe("C", 1);
            c.run_for(SECOND);
            if fetches_state {
                c.provide_state("A", StatePolicy::Silent);
                c.fetch_state("C", Some("A"), 10 * SECOND);
            }
            skip_the_view_of_a_publisher(&mut c);

            let count = |is_counted: fn(&TopicEvent) -> bool| {
                entries(&c, "C")
                    .filter(|e| matches!(e, EventKind::Topic(event) if is_counted(event)))
                    .count()
            };
            let delivered = count(|event| matches!(event, TopicEvent::Delivered { .. }));
            let gaps = count(|event| matches!(event, TopicEvent::Gap { .. }));
            assert_eq!((delivered, gaps), (5, 0), "{stack}, fetches a state: {fetches_state}");
        }
    }
}

/// J joins and publishes five messages. C skips that view, and installs the one with which K joins.
fn skip_the_view_of_a_publisher(c: &mut Cluster) {
    drop_messages(c, "A", "C", "NAKACK2", "RepairCommit");
    c.start("J");
    await_members(c, "J", 4);
    c.publish("J", 1, 100, 5);
    c.run_for(3 * SECOND);
    c.start("K");
    await_members(c, "K", 5);
    assert_eq!(c.view("C").map(|view| view.members.len()), Some(3));
    c.clear_rules();
    c.run_for(15 * SECOND);
}
