//! What members deliver around a merge, and what they are told when their deliveries differ.

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::{Duration, Trace};
use rgroups_sim::cluster::{Appetite, Provision};
use rgroups_sim::history::{MessageId, What};
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Outgoing, Settings};
use std::collections::BTreeSet;

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);
const ALL: [&str; 3] = ["A", "B", "C"];

/// Short timers, and credits and fragments small enough that `LARGE` needs many rounds of credit.
fn tuned(plan: StackPlan) -> StackPlan {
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

fn synchronous(plan: StackPlan) -> StackPlan {
    plan.with("GMS", "view_synchrony", "true")
}

fn ordered(plan: StackPlan) -> StackPlan {
    plan.insert_below("FRAG2", SequencerConfig::default())
}

fn stacks() -> [(&'static str, StackPlan); 5] {
    let (udp, udp_new) = (tuned(StackPlan::udp()), tuned(StackPlan::udp_new()));
    [
        ("udp", udp.clone()),
        ("udp vsync", synchronous(udp.clone())),
        ("udp order", ordered(udp)),
        ("udp-new", udp_new.clone()),
        ("udp-new order", ordered(udp_new)),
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

fn facts<'a>(c: &'a Cluster, name: &str) -> impl Iterator<Item = &'a What> {
    c.history().facts_of(c.life(name).expect("running")).map(|(_, f)| &f.what)
}

fn delivered(c: &Cluster, name: &str) -> Vec<MessageId> {
    let messages = facts(c, name).filter_map(|what| match what {
        What::Delivered { message, .. } => Some(*message),
        _ => None,
    });
    messages.collect()
}

fn delivered_in_last_view(c: &Cluster, name: &str) -> BTreeSet<MessageId> {
    let mut messages = BTreeSet::new();
    for what in facts(c, name) {
        match what {
            What::View(_) => messages.clear(),
            What::Delivered { message, .. } => messages.extend([*message]),
            _ => {}
        }
    }
    messages
}

fn not_synchronous(c: &Cluster, name: &str) -> bool {
    facts(c, name).any(|what| matches!(what, What::Trace(Trace::NotSynchronous { .. })))
}

fn tail_unknown(c: &Cluster, name: &str) -> bool {
    facts(c, name).any(|what| matches!(what, What::Trace(Trace::TailUnknown { .. })))
}

fn reassembly_bytes(c: &Cluster, name: &str) -> u64 {
    let mut bytes = 0;
    c.node(name).expect("running").stack().inspect(&mut |_, gauge, value| {
        bytes += if gauge == "reassembly_bytes" { value } else { 0 };
    });
    bytes
}

fn send(c: &mut Cluster, from: &str, to: Option<&str>, size: usize) -> MessageId {
    c.send(from, &Outgoing::new(to, size)).expect("running")
}

/// Everybody multicasts once per millisecond until all share a view, and for a little longer.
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
fn both_sides_of_a_merge_under_load_deliver_the_same_in_the_merged_view() {
    let udp = tuned(StackPlan::udp());
    for (stack, plan) in [("vsync", synchronous(udp.clone())), ("order", ordered(udp))] {
        let mut c = group(1, plan, &ALL);
        c.partition(&[&["A", "B"], &["C"]]);
        await_view(&mut c, &["A", "B"]);
        await_view(&mut c, &["C"]);
        c.heal();
        // Messages are sent between the merge digest and the merged view.
        c.set_links(Link { delay: 3 * MILLISECOND, ..Link::lan() });
        send_through_the_merge(&mut c);
        assert_synchronous(&c, stack);
    }
}

#[test]
fn a_paused_sequencer_returns_into_a_synchronous_view() {
    for seed in 1..=3 {
        let mut c = group(seed, ordered(tuned(StackPlan::udp())), &ALL);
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
fn a_message_that_is_ordered_again_after_a_merge_is_reported_where_it_was_delivered_before() {
    let mut c = group(1, ordered(tuned(StackPlan::udp())), &ALL);
    // C forwards a message and is paused before it comes back.
    c.cut("A", "C");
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

/// `sender` sends a small, a large and a small message. B does not read, so the large one stalls.
fn stall_a_large_message(c: &mut Cluster, sender: &str, large: &Outgoing) -> [MessageId; 3] {
    let to = large.to.as_deref();
    c.appetite("B", Appetite::Nothing);
    let first = c.send(sender, &Outgoing { size: 5_000, ..large.clone() }).expect("running");
    let sent = [first, c.send(sender, large).expect("running"), send(c, sender, to, 20)];
    c.run_for(SECOND);
    assert!(reassembly_bytes(c, "B") > 0 && !delivered(c, "B").contains(&sent[1]));
    sent
}

#[test]
fn a_large_message_of_a_member_that_is_excluded_and_merges_back_is_delivered_whole() {
    let mut lost = Vec::new();
    for (stack, plan) in stacks() {
        for (sender, other) in [("C", "A"), ("A", "C")] {
            for (to, oob) in [(None, false), (None, true), (Some("B"), false)] {
                if to.is_some() && stack.starts_with("udp-new") {
                    // B acknowledges and discards the unicasts of an excluded member, so the
                    // whole message is sent before the merge.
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
                c.appetite("B", Appetite::Everything);
                c.run_for(30 * SECOND);
                let receivers = if to.is_some() { &["B"][..] } else { &["B", other, sender] };
                for name in receivers {
                    let got = delivered(&c, name);
                    let whole = got.iter().filter(|m| **m == sent[1]).count() == 1;
                    if !whole || !oob && got != sent || reassembly_bytes(&c, name) > 0 {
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
fn a_large_message_that_is_half_sent_at_a_merge_reaches_the_other_side() {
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
        c.appetite("B", Appetite::Everything);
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
fn a_joiner_frees_the_fragments_of_a_message_that_began_before_it_joined() {
    for (stack, plan) in stacks() {
        for oob in [false, true] {
            let mut c = group(1, plan.clone(), &["A", "B"]);
            let large = Outgoing { oob, ..Outgoing::new(None, LARGE) };
            let sent = stall_a_large_message(&mut c, "A", &large);
            c.start("C");
            await_view(&mut c, &ALL);
            c.appetite("B", Appetite::Everything);
            c.run_for(30 * SECOND);
            assert!(delivered(&c, "B").contains(&sent[1]), "{stack}, oob {oob}");
            assert_eq!(reassembly_bytes(&c, "C"), 0, "{stack}, oob {oob}");
        }
    }
}

/// `dead` crashes after B has multicast five messages, which C misses if `missed`.
fn crash_on_nakack4(plan: StackPlan, dead: &str, missed: bool) -> Cluster {
    let mut c = group(1, plan, &ALL);
    if missed {
        c.cut(dead, "C");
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
fn on_nakack4_survivors_are_told_exactly_when_they_differ_in_the_last_messages() {
    let plan = tuned(StackPlan::udp_new());
    for (plan, dead, other) in [(plan.clone(), "B", "A"), (ordered(plan), "A", "B")] {
        for missed in [false, true] {
            let c = crash_on_nakack4(plan.clone(), dead, missed);
            assert_eq!(delivered(&c, other) != delivered(&c, "C"), missed);
            assert_eq!([other, "C"].map(|name| tail_unknown(&c, name)), [missed; 2], "{dead} died");
        }
    }
}

#[test]
fn a_unicast_of_a_joiner_follows_the_view_that_a_state_transfer_holds_back() {
    let mut c = group(1, StackPlan::udp(), &["A", "B"]);
    c.provide_state("A", Provision::Silent);
    c.fetch_state("B", Some("A"), 10 * SECOND);
    c.start("C");
    c.run_for(3 * SECOND);
    let message = send(&mut c, "C", Some("B"), 20);
    c.run_for(15 * SECOND);
    assert_eq!(delivered_in_last_view(&c, "B"), [message].into());
}
