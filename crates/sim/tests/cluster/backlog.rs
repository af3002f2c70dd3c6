//! View changes while multicasts are queued for a slow link.
//!
//! The backlog takes longer to send than any timeout of a view change. No member may mistake that for
//! the silence of another, because an exclusion or a failed agreement would lose messages.

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::{DropReason, Duration, Rng, Trace, Uuid, View};
use rgroups_sim::cluster::transport_addresses;
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::history::{EventKind, MessageId};
use rgroups_sim::network::Link;
use rgroups_sim::oracle::{Conditions, order, synchrony, views};
use rgroups_sim::{Cluster, Outgoing, Settings};
use rgroups_test_support::SeedRange;
use std::collections::BTreeSet;

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);

/// The members that neither fail nor leave. A is their coordinator.
const HEALTHY: [&str; 3] = ["A", "B", "E"];
/// The messages of a backlog exhaust the default credit.
const MESSAGES: usize = 100;
const MESSAGE_BYTES: usize = 40_000;

type Change = fn(&mut Cluster);

/// Returns the default stacks, with and without total order. They merge soon.
fn stacks() -> Vec<(String, StackPlan)> {
    let mut stacks = Vec::new();
    for (name, plan) in [("udp", StackPlan::udp()), ("tcp", StackPlan::tcp(transport_addresses(7)))]
    {
        let plan =
            plan.with("MERGE3", "min_interval", "1000").with("MERGE3", "max_interval", "3000");
        let ordered = plan.clone().insert_below("FRAG2", SequencerConfig::default());
        stacks.push((name.to_owned(), plan));
        stacks.push((format!("{name} order"), ordered));
    }
    stacks
}

fn unordered_stacks() -> impl Iterator<Item = (String, StackPlan)> {
    stacks().into_iter().filter(|(_, plan)| plan.find("SEQUENCER").is_none())
}

fn ordered_stacks() -> impl Iterator<Item = (String, StackPlan)> {
    stacks().into_iter().filter(|(_, plan)| plan.find("SEQUENCER").is_some())
}

pub(crate) fn group(seed: u64, plan: &StackPlan, names: &[&str]) -> Cluster {
    group_with(Settings::new(seed, plan.clone()), names)
}

/// Returns a group whose fragments already fit the MTU of a slow link.
fn group_on_ethernet(plan: &StackPlan, names: &[&str]) -> Cluster {
    let link = Link::ethernet(100, 256_000);
    group_with(Settings { link, ..Settings::new(1, plan.clone()) }, names)
}

fn group_with(settings: Settings, names: &[&str]) -> Cluster {
    let mut c = Cluster::new(Settings { cluster_key: true, ..settings });
    c.form(names);
    c.run_for(SECOND);
    c
}

pub(crate) fn share_a_view(c: &Cluster, names: &[&str]) -> bool {
    let first = c.view(names[0]).map(|view| view.id);
    let has_it = |name: &&str| {
        c.view(name).is_some_and(|view| Some(view.id) == first && view.members.len() == names.len())
    };
    names.iter().all(has_it)
}

pub(crate) fn events<'a>(c: &'a Cluster, name: &str) -> impl Iterator<Item = &'a EventKind> {
    let incarnation = c.incarnation(name).expect("member should be running");
    c.history().entries_of(incarnation).map(|(_, entry)| &entry.event)
}

fn delivered(c: &Cluster, name: &str) -> BTreeSet<MessageId> {
    let messages = events(c, name).filter_map(|event| match event {
        EventKind::Delivered { message, .. } => Some(*message),
        _ => None,
    });
    messages.collect()
}

fn reports_disagreement(c: &Cluster, name: &str) -> bool {
    events(c, name).any(|event| {
        matches!(
            event,
            EventKind::Trace(Trace::NotSynchronous { .. } | Trace::FlushIncomplete { .. })
        )
    })
}

fn has_reached_merge_step(c: &Cluster, name: &str, expected: &str) -> bool {
    events(c, name)
        .any(|e| matches!(e, EventKind::Trace(Trace::Merge { step }) if *step == expected))
}

fn count_duplicates(c: &Cluster, name: &str) -> usize {
    let is_duplicate = |event: &&EventKind| {
        matches!(event, EventKind::Trace(Trace::Dropped { why: DropReason::Duplicate, .. }))
    };
    events(c, name).filter(is_duplicate).count()
}

/// Returns a cluster with the views `[A, B, E]` and `[C, D]`, which merge once it is healed.
fn partitioned_group(seed: u64, plan: &StackPlan) -> Cluster {
    let mut c = group(seed, plan, &["C", "D", "A", "B", "E"]);
    c.partition(&[&["C", "D"], &HEALTHY]);
    let is_split = |c: &Cluster| share_a_view(c, &HEALTHY) && share_a_view(c, &["C", "D"]);
    assert!(c.run_until(90 * SECOND, is_split), "seed {seed}: no partition");
    c
}

fn slow_link(megabits: u64) -> Link {
    Link::ethernet(megabits, 64_000)
}

fn multicast(c: &mut Cluster, sender: &str) -> MessageId {
    c.send(sender, &Outgoing::new(None, MESSAGE_BYTES)).expect("sender should be running")
}

/// Makes each sender multicast a backlog, and returns the messages.
fn queue_backlog(c: &mut Cluster, senders: &[&str]) -> BTreeSet<MessageId> {
    let mut sent = BTreeSet::new();
    for sender in senders {
        sent.extend((0..MESSAGES).map(|_| multicast(c, sender)));
    }
    c.run_for(100 * MILLISECOND);
    sent
}

/// Runs until the healthy members have delivered `sent`. Fails if they do not, or if one of them suspects another
/// or merges with it.
fn assert_all_delivered(c: &mut Cluster, sent: &BTreeSet<MessageId>, case: &str) {
    let count_missing = |c: &Cluster, member| sent.difference(&delivered(c, member)).count();
    for _ in 0..40 {
        c.run_for(10 * SECOND);
        if HEALTHY.iter().all(|member| count_missing(c, member) == 0) {
            break;
        }
    }
    let is_healthy = |member: &Uuid| HEALTHY.contains(&&*c.history().name_of(*member));
    for member in HEALTHY {
        assert_eq!(count_missing(c, member), 0, "{case}: {member} lacks messages");
        for event in events(c, member) {
            match event {
                EventKind::SuspectNotified(suspect) => {
                    assert!(!is_healthy(suspect), "{case}: {member} suspected {suspect}");
                }
                EventKind::View(view) => {
                    let with_healthy = |subgroup: &&View| subgroup.members.iter().any(is_healthy);
                    let sides = view.subgroups.iter().filter(with_healthy).count();
                    assert!(sides <= 1, "{case}: {member} was separated before {view:?}");
                }
                _ => {}
            }
        }
    }
}

fn assert_agreement(c: &Cluster, case: &str) {
    for member in HEALTHY {
        assert!(!reports_disagreement(c, member), "{case}: {member} reported a disagreement");
    }
}

/// Returns two joins and the departure of D in a random order.
fn shuffled_changes(rng: &mut Rng) -> [(&'static str, Change); 3] {
    let mut changes: [(&str, Change); 3] = [
        ("F joins", |c| c.start("F")),
        ("G joins", |c| c.start("G")),
        if rng.chance(0.5) {
            ("D leaves", |c| c.leave("D"))
        } else {
            ("D crashes", |c| c.crash("D"))
        },
    ];
    rng.shuffle(&mut changes);
    changes
}

/// Runs for a random time, applies `change`, and describes it.
fn apply_later(c: &mut Cluster, (name, change): (&str, Change), rng: &mut Rng) -> String {
    c.run_for(rng.duration(Duration::ZERO, 4 * SECOND));
    change(c);
    format!(", {name} at {}", c.now())
}

/// Draws the stack, the rate, the senders, and a sequence of changes that may begin with a merge.
#[test]
fn random_changes_lose_no_message_of_a_backlog() {
    for seed in SeedRange::from_env(1, 16) {
        let mut rng = Rng::new(seed);
        let stacks = stacks();
        let (stack, plan) = rng.pick(&stacks).expect("there are stacks");
        let megabits = rng.between(3, 12);
        let senders = *rng.pick(&[&["A"][..], &["B"], &HEALTHY]).expect("there are senders");
        let changes = shuffled_changes(&mut rng);
        let merges = rng.chance(0.4);

        let mut case = format!("seed {seed}, {stack}, {megabits} Mbit/s, senders {senders:?}");
        let mut c = if merges {
            partitioned_group(seed, plan)
        } else {
            group(seed, plan, &["A", "B", "D", "E"])
        };
        c.set_links(slow_link(megabits));
        let sent = queue_backlog(&mut c, senders);
        if merges {
            case += ", merge";
            c.heal();
        }
        for change in &changes[..rng.between(1, 3) as usize] {
            case += &apply_later(&mut c, *change, &mut rng);
        }
        assert_all_delivered(&mut c, &sent, &case);
    }
}

#[test]
fn single_change_behind_a_backlog_is_agreed() {
    let changes: [(&str, Change); 3] =
        [("join", |c| c.start("F")), ("crash", |c| c.crash("D")), ("leave", |c| c.leave("D"))];
    for (stack, plan) in stacks() {
        // A synchronous view change has longer timeouts.
        let megabits = if plan.find("SEQUENCER").is_some() { 2 } else { 10 };
        for (name, change) in changes {
            let case = format!("{stack}, {name}");
            let mut c = group(1, &plan, &["A", "B", "D", "E"]);
            c.set_links(slow_link(megabits));
            let sent = queue_backlog(&mut c, &["A", "B"]);
            change(&mut c);
            assert_all_delivered(&mut c, &sent, &case);
            assert_agreement(&c, &case);
        }
    }
}

/// The leave waits for the view of the join, and that for the backlog. The coordinator's notice that the
/// leave is queued must not wait too.
#[test]
fn leave_that_follows_a_join_behind_a_backlog_is_confirmed() {
    let plan =
        StackPlan::tcp(transport_addresses(5)).insert_below("FRAG2", SequencerConfig::default());
    let mut c = group(1, &plan, &["A", "B", "D", "E"]);
    c.set_links(slow_link(4));
    queue_backlog(&mut c, &["A"]);
    c.start("F");
    c.run_for(SECOND);
    let leaver = c.incarnation("D").expect("D is running");
    c.leave("D");
    c.run_for(10 * SECOND);
    let mut events = c.history().entries_of(leaver).map(|(_, entry)| &entry.event);
    assert!(events.any(|event| matches!(event, EventKind::Left { confirmed: true })));
}

/// The view and its acknowledgement share a sequence with the application's unicasts. With view synchrony, so do
/// the messages of the merges that a lagging member causes.
#[test]
fn unicasts_overtake_a_backlog_during_a_view_change() {
    for (stack, plan) in stacks() {
        for (from, to) in [("A", "E"), ("E", "A")] {
            let mut c = group_on_ethernet(&plan, &HEALTHY);
            c.set_links(slow_link(4));
            queue_backlog(&mut c, &[from]);
            c.start("F");
            for round in 0..8 {
                c.run_for(SECOND / 2);
                let unicast = c.send(from, &Outgoing::new(Some(to), 100)).expect("it is running");
                let has_arrived = c.run_until(SECOND, |c| delivered(c, to).contains(&unicast));
                // With total order, the backlog of E consists of unicasts to the sequencer.
                let is_forwarded = from == "E" && plan.find("SEQUENCER").is_some();
                assert!(has_arrived || is_forwarded, "{stack}, {from} to {to}, round {round}");
            }
        }
    }
}

/// The coordinator does not wait for E, so it would not repeat the view, whose multicast is behind the backlog.
#[test]
fn view_overtakes_a_backlog_to_an_overdue_member() {
    let mut c = group(1, &StackPlan::tcp(transport_addresses(5)), &HEALTHY);
    let pattern = Pattern { from: c.host("E"), ..Pattern::of_kind("GMS", "VIEW_ACK") };
    c.add_rule(Rule::new(pattern, Action::Drop, None));
    c.start("F");
    c.run_for(3 * SECOND);
    c.set_link("A", "E", slow_link(2));
    queue_backlog(&mut c, &["A"]);
    c.start("G");
    assert!(c.run_until(2 * SECOND, |c| share_a_view(c, &["A", "B", "E", "F", "G"])));
}

/// The joiner starts at the coordinator's digest, so it requests the backlogs of the other senders. It
/// repeats these requests until the messages arrive.
#[test]
fn joiner_is_sent_a_backlog_about_once() {
    let plan = StackPlan::tcp(transport_addresses(5));
    let mut c = group(1, &plan, &HEALTHY);
    c.set_links(slow_link(4));
    let sent = queue_backlog(&mut c, &["B", "E"]);
    c.start("F");
    assert_all_delivered(&mut c, &sent, "tcp");
    c.run_for(60 * SECOND);
    assert!(delivered(&c, "F").len() > MESSAGES);
    let duplicates = count_duplicates(&c, "F");
    assert!(duplicates < MESSAGES / 2, "{duplicates} duplicates");
}

/// E cannot tell whether the rest of the backlog is queued or lost.
#[test]
fn stall_during_a_view_change_does_not_send_the_backlog_twice() {
    let plan = StackPlan::tcp(transport_addresses(5)).with("GMS", "view_synchrony", "true");
    let mut c = group(1, &plan, &HEALTHY);
    c.set_link("B", "E", slow_link(2));
    let sent = queue_backlog(&mut c, &["B"]);
    c.start("F");
    c.run_for(2 * SECOND);
    c.block_link("B", "E");
    c.run_for(3 * SECOND);
    c.heal();
    assert_all_delivered(&mut c, &sent, "tcp");
    assert_agreement(&c, "tcp");
    let duplicates = count_duplicates(&c, "E");
    assert!(duplicates < MESSAGES / 10, "{duplicates} duplicates");
}

/// The coordinator needs the backlog of B before it installs the view, which takes longer than a joiner
/// waits for a silent coordinator. The second joiner waits for the view of the first.
#[test]
fn joiners_wait_for_a_view_change_that_makes_progress() {
    let plan = StackPlan::tcp(transport_addresses(5)).with("GMS", "view_synchrony", "true");
    let mut c = group(1, &plan, &HEALTHY);
    c.set_links(Link { bandwidth: Some(60_000), ..slow_link(1) });
    queue_backlog(&mut c, &["B"]);
    let began = c.now();
    c.start("F");
    c.run_for(SECOND);
    c.start("G");
    assert!(c.run_until(300 * SECOND, |c| share_a_view(c, &["A", "B", "E", "F", "G"])));
    assert!(c.now().since(began) > 40 * SECOND);
}

#[test]
fn merge_behind_a_backlog_keeps_the_subgroup_together() {
    for (stack, plan) in stacks() {
        let mut c = partitioned_group(1, &plan);
        c.set_links(slow_link(10));
        let sent = queue_backlog(&mut c, &HEALTHY);
        c.heal();
        assert_all_delivered(&mut c, &sent, &stack);
        assert!(share_a_view(&c, &["A", "B", "C", "D", "E"]), "{stack}");
    }
}

/// A, the decider, fetches the tail from the others. E gets it from the decider.
#[test]
fn tail_that_takes_longer_than_the_timeouts_is_repaired() {
    for (stack, plan) in stacks() {
        for slow in ["A", "E"] {
            let case = format!("{stack}, slow link to {slow}");
            // D comes first, because with total order only the sequencer has a tail.
            let mut c = group_on_ethernet(&plan, &["D", "A", "B", "E"]);
            for from in ["A", "B", "E"].into_iter().filter(|from| *from != slow) {
                c.set_link(from, slow, slow_link(2));
            }
            c.block_link("D", slow);
            queue_backlog(&mut c, &["D"]);
            c.run_for(3 * SECOND);
            c.crash("D");
            c.run_for(10 * MILLISECOND);
            let tail = delivered(&c, "B");
            assert!(
                tail.len() >= MESSAGES / 2 && delivered(&c, slow).is_empty(),
                "{case}: no tail"
            );
            c.heal();
            assert_all_delivered(&mut c, &tail, &case);
            assert_agreement(&c, &case);
        }
    }
}

/// A rate below the minimum for which a view waits, in bytes per second.
const STARVED_RATE: u64 = 30_000;

/// Limits the links from the members that have started so far to `slow`. They share one queue, so all need the same rate.
fn limit_links_to(c: &mut Cluster, slow: &str, bytes_per_second: u64) {
    let link = Link { bandwidth: Some(bytes_per_second), ..Link::ethernet(1, 16_000) };
    for other in ["A", "B", "D", "E", "F", "G"].into_iter().filter(|other| *other != slow) {
        c.set_link(other, slow, link);
    }
}

/// The backlog would take minutes. The starved member, which may be the decider, installs the view without
/// it, and delivers it afterwards.
#[test]
fn view_does_not_wait_for_a_backlog_on_a_starved_link() {
    for (stack, plan) in stacks() {
        let is_ordered = plan.find("SEQUENCER").is_some();
        let plan = plan.with("GMS", "view_synchrony", "true");
        // The sequencer has every ordered message.
        for starved in if is_ordered { &["E"][..] } else { &["A", "E"] } {
            let case = format!("{stack}, {starved} is starved");
            let mut c = group_on_ethernet(&plan, &["A", "B", "D", "E"]);
            limit_links_to(&mut c, starved, STARVED_RATE);
            let sent = queue_backlog(&mut c, &["B"]);
            c.crash("D");
            // The decider gives up after 15 s, and the others 15 s after its decision.
            assert!(c.run_until(35 * SECOND, |c| share_a_view(c, &HEALTHY)), "{case}: no view");
            assert!(reports_disagreement(&c, starved), "{case}");
            let is_incomplete = |event: &EventKind| {
                matches!(event, EventKind::Trace(Trace::FlushIncomplete { .. }))
            };
            assert!(!events(&c, starved).any(is_incomplete), "{case}: the tail of D is complete");
            c.run_for(30 * SECOND);
            c.end_all_faults(Link::ethernet(100, 256_000));
            assert_all_delivered(&mut c, &sent, &case);
        }
    }
}

/// One frame can take longer than the timeout, while heartbeats overtake it. The simulator does not slice
/// frames, so the messages are withheld instead.
#[test]
fn sender_that_is_heard_is_not_suspected_for_its_missing_messages() {
    let tcp = || StackPlan::tcp(transport_addresses(5));
    for (plan, receiver) in
        [(tcp(), "A"), (tcp(), "E"), (StackPlan::udp(), "A"), (StackPlan::udp(), "E")]
    {
        let mut c = group(1, &plan.with("GMS", "view_synchrony", "true"), &HEALTHY);
        let host = c.host(receiver);
        let multicasts = Pattern { to: host, ..Pattern::of_kind("NAKACK2", "MSG") };
        let requests = Pattern { from: host, ..Pattern::of_kind("NAKACK2", "XMIT_REQ") };
        c.add_rule(Rule::new(multicasts, Action::Drop, None));
        c.add_rule(Rule::new(requests, Action::Drop, None));
        let sent = [multicast(&mut c, "B")].into();
        c.start("F");
        c.run_for(12 * SECOND);
        assert!(delivered(&c, receiver).is_empty());
        c.clear_rules();
        assert_all_delivered(&mut c, &sent, receiver);
        assert_agreement(&c, receiver);
    }
}

/// The coordinator's own windows are then behind the start of the view.
#[test]
fn joiner_delivers_no_earlier_message_if_the_coordinator_has_given_up() {
    for (stack, plan) in stacks().into_iter().filter(|(_, plan)| plan.find("SEQUENCER").is_none()) {
        let mut c = group_on_ethernet(&plan.with("GMS", "view_synchrony", "true"), &HEALTHY);
        limit_links_to(&mut c, "A", STARVED_RATE);
        // These fit the credit, so all are sent before the join.
        let sent = (0..MESSAGES / 3).map(|_| multicast(&mut c, "B")).collect();
        c.run_for(100 * MILLISECOND);
        c.start("F");
        limit_links_to(&mut c, "A", STARVED_RATE);
        assert!(c.run_until(30 * SECOND, |c| c.view("F").is_some()), "{stack}: no join");
        assert!(reports_disagreement(&c, "A"), "{stack}");
        assert_all_delivered(&mut c, &sent, &stack);
        assert_eq!(delivered(&c, "F"), BTreeSet::new(), "{stack}");
    }
}

/// Draws rates on both sides of the minimum. A member that gives up keeps the order, and reports any difference.
#[test]
fn random_changes_on_a_starved_link_lose_no_message_of_a_survivor() {
    for seed in SeedRange::from_env(1, 8) {
        let mut rng = Rng::new(seed);
        let stacks = stacks();
        let (stack, plan) = rng.pick(&stacks).expect("there are stacks");
        let ordered = plan.find("SEQUENCER").is_some();
        let rate = rng.between(STARVED_RATE, 70_000);
        let slow = *rng.pick(&HEALTHY).expect("there are members");
        let senders = *rng.pick(&[&["A"][..], &["B"], &HEALTHY]).expect("there are senders");
        let changes = shuffled_changes(&mut rng);

        let mut case = format!("seed {seed}, {stack}, {rate} B/s to {slow}, senders {senders:?}");
        let mut plan = plan.clone().with("GMS", "view_synchrony", "true");
        if plan.find("TCP").is_some() {
            // A member with a cluster key allows this time for TLS, which the simulator lacks.
            plan = plan.with("TCP", "peer_addr_read_timeout", "5000");
        }
        let mut c = group_on_ethernet(&plan, &["A", "B", "D", "E"]);
        limit_links_to(&mut c, slow, rate);
        let sent = queue_backlog(&mut c, senders);
        for change in &changes[..rng.between(1, 3) as usize] {
            case += &apply_later(&mut c, *change, &mut rng);
            limit_links_to(&mut c, slow, rate);
        }
        c.run_for(rng.duration(20 * SECOND, 90 * SECOND));
        c.end_all_faults(Link::ethernet(100, 256_000));
        assert_all_delivered(&mut c, &sent, &case);

        let mut violations = views::check(c.history());
        violations.extend(synchrony::check(
            c.history(),
            &Conditions { ordered, ..Conditions::default() },
        ));
        if ordered {
            violations.extend(order::check(c.history()));
        }
        assert_eq!(violations, [], "{case}");
    }
}

/// The decider reports its progress, so the others would wait as long as it does.
#[test]
fn view_does_not_wait_for_a_tail_on_a_starved_link() {
    let (stack, plan) = &stacks()[0];
    let mut c = group_on_ethernet(plan, &["D", "A", "B", "E"]);
    limit_links_to(&mut c, "A", STARVED_RATE);
    c.block_link("D", "A");
    queue_backlog(&mut c, &["D"]);
    c.run_for(3 * SECOND);
    c.crash("D");
    c.heal();
    assert!(!c.run_until(10 * SECOND, |c| share_a_view(c, &HEALTHY)), "{stack}: no progress");
    assert!(c.run_until(10 * SECOND, |c| share_a_view(c, &HEALTHY)), "{stack}: no view");
    assert!(HEALTHY.iter().all(|member| reports_disagreement(&c, member)), "{stack}");
}

/// Returns when A has installed the merged view, while B and E are still receiving what A has ordered.
/// Also returns A's messages.
fn merge_with_backlog(seed: u64, plan: &StackPlan) -> (Cluster, BTreeSet<MessageId>) {
    let mut c = partitioned_group(seed, plan);
    c.set_links(slow_link(2));
    let sent = queue_backlog(&mut c, &["A"]);
    c.heal();
    let has_merged = |c: &Cluster| c.view("A").is_some_and(|view| view.is_merge());
    assert!(c.run_until(60 * SECOND, has_merged), "seed {seed}: no merge");
    assert!(delivered(&c, "B").len() < MESSAGES / 2, "seed {seed}: no backlog");
    (c, sent)
}

/// If a merged view replaces the sequencer, a member that stopped waiting for that view could never
/// deliver the rest of the sequencer's stream.
#[test]
fn backlog_of_a_replaced_sequencer_arrives_although_the_merge_is_overtaken() {
    let faults: [(&str, Change); 3] = [
        ("partition", |c| c.partition(&[&["C", "D"], &HEALTHY])),
        ("join", |c| c.start("F")),
        ("crash, and an outage that is too short for an exclusion", |c| {
            c.crash("D");
            c.run_for(3 * SECOND);
            c.block_link("A", "B");
            c.run_for(5 * SECOND);
            c.heal();
        }),
    ];
    for (stack, plan) in ordered_stacks() {
        let mut replacements = 0;
        for seed in SeedRange::from_env(2, 2) {
            for (name, fault) in faults {
                let (mut c, sent) = merge_with_backlog(seed, &plan);
                let merged = c.view("A").expect("A is running");
                replacements += u32::from(c.history().name_of(merged.coordinator()) != "A");
                fault(&mut c);
                assert_all_delivered(&mut c, &sent, &format!("{stack}, seed {seed}, {name}"));
            }
        }
        assert!(replacements > 0, "{stack}: no merge has replaced the sequencer");
    }
}

/// Members that are stuck must not keep each other, or the next view, waiting.
#[test]
fn wait_for_a_backlog_ends_when_its_sender_crashes() {
    for (stack, plan) in ordered_stacks() {
        for seed in SeedRange::from_env(1, 3) {
            let (mut c, _) = merge_with_backlog(seed, &plan);
            c.crash("A");
            let has_next_view =
                c.run_until(12 * SECOND, |c| share_a_view(c, &["B", "C", "D", "E"]));
            assert!(has_next_view, "{stack}, seed {seed}");
        }
    }
}

/// A network queue can delay even urgent messages for longer than a merge waits for a member.
#[test]
fn merge_keeps_a_live_member_whose_response_is_late() {
    let (_, plan) = &stacks()[0];
    for (slow, seed) in [("B", 1), ("D", 2), ("B", 3), ("D", 4)] {
        let mut c = partitioned_group(seed, plan);
        let pattern = Pattern { from: c.host(slow), ..Pattern::of_kind("GMS", "GET_DIGEST_RSP") };
        c.add_rule(Rule::new(pattern, Action::Delay(4 * SECOND), None));
        c.heal();
        let has_merged = |c: &Cluster| c.view("A").is_some_and(|view| view.is_merge());
        assert!(c.run_until(60 * SECOND, has_merged), "seed {seed}: no merge");
        c.run_for(SECOND);
        assert!(share_a_view(&c, &["A", "B", "C", "D", "E"]), "seed {seed}: {:?}", c.view("A"));
    }
}

/// E still reports its previous view, so it looks like a subgroup of its own, and is too busy to merge.
#[test]
fn merge_does_not_leave_out_a_member_whose_view_is_pending() {
    for (stack, plan) in ordered_stacks() {
        for seed in 1..=3 {
            let mut c = group(seed, &plan, &["C", "D", "A", "B", "E", "F"]);
            let side = ["A", "B", "E", "F"];
            c.partition(&[&["C", "D"], &side]);
            let is_split = |c: &Cluster| share_a_view(c, &side) && share_a_view(c, &["C", "D"]);
            assert!(c.run_until(90 * SECOND, is_split), "seed {seed}: no partition");
            let commits =
                Pattern { to: c.host("E"), ..Pattern::of_kind("NAKACK2", "RepairCommit") };
            c.add_rule(Rule::new(commits, Action::Drop, None));
            c.leave("F");
            c.run_for(2 * SECOND);
            c.heal();
            c.run_for(7 * SECOND);
            c.clear_rules();
            assert_all_delivered(&mut c, &BTreeSet::new(), &format!("{stack}, seed {seed}"));
            assert!(share_a_view(&c, &["A", "B", "C", "D", "E"]), "{stack}, seed {seed}");
        }
    }
}

/// Drops the views for `member`, as the queue of an overloaded link would.
fn drop_views_to(c: &mut Cluster, member: &str) {
    let views = Pattern { to: c.host(member), ..Pattern::of_kind("GMS", "VIEW") };
    c.add_rule(Rule::new(views, Action::Drop, None));
}

/// Keeps a merge leader from learning the views of `members`.
fn drop_reports_of(c: &mut Cluster, members: &[&str]) {
    for member in members {
        let protocol = Some("MERGE3".to_owned());
        let reports = Pattern { from: c.host(member), protocol, ..Pattern::default() };
        c.add_rule(Rule::new(reports, Action::Drop, None));
    }
}

/// B reports the view of its subgroup. Only A can send it the merged view.
#[test]
fn merged_view_that_is_late_at_one_member_causes_no_second_merge() {
    for (stack, plan) in stacks() {
        for seed in 1..=4 {
            let mut c = partitioned_group(seed, &plan);
            drop_views_to(&mut c, "B");
            c.heal();
            let has_merged = |c: &Cluster| has_reached_merge_step(c, "A", "installed");
            assert!(c.run_until(60 * SECOND, has_merged), "{stack}, seed {seed}: no merge");
            c.run_for(4 * SECOND);
            c.clear_rules();
            assert_all_delivered(&mut c, &BTreeSet::new(), &format!("{stack}, seed {seed}"));
            assert!(share_a_view(&c, &["A", "B", "C", "D", "E"]), "{stack}, seed {seed}");
        }
    }
}

/// Returns a cluster that has just healed. B has not received the view `[A, B, E]`, and drops all views.
fn healed_group_with_a_missed_view(seed: u64, plan: &StackPlan) -> Cluster {
    let mut c = group(seed, plan, &["C", "D", "A", "B"]);
    c.partition(&[&["C", "D"], &["A", "B"]]);
    let is_split = |c: &Cluster| share_a_view(c, &["A", "B"]) && share_a_view(c, &["C", "D"]);
    assert!(c.run_until(90 * SECOND, is_split), "seed {seed}: no partition");
    drop_views_to(&mut c, "B");
    c.start("E");
    c.partition(&[&["C", "D"], &HEALTHY]);
    assert!(c.run_until(10 * SECOND, |c| c.view("E").is_some()), "seed {seed}: no join");
    c.heal();
    c
}

/// B has no pending view, so it would accept to be merged as a subgroup of its own.
#[test]
fn merge_waits_for_a_member_that_has_missed_a_view() {
    for (stack, plan) in unordered_stacks() {
        for seed in 1..=6 {
            let mut c = healed_group_with_a_missed_view(seed, &plan);
            c.run_for(4 * SECOND);
            c.clear_rules();
            assert_all_delivered(&mut c, &BTreeSet::new(), &format!("{stack}, seed {seed}"));
            assert!(share_a_view(&c, &["A", "B", "C", "D", "E"]), "{stack}, seed {seed}");
        }
    }
}

/// The leader has no report of A or B, so E represents them. B does not know E, and refuses its digest request.
#[test]
fn merge_waits_for_a_member_that_has_missed_the_join_of_its_representative() {
    let mut races = 0;
    for (stack, plan) in unordered_stacks() {
        for seed in 1..=8 {
            let mut c = healed_group_with_a_missed_view(seed, &plan);
            drop_reports_of(&mut c, &["A", "B"]);
            c.run_for(6 * SECOND);
            races += u32::from(has_reached_merge_step(&c, "E", "asked"));
            c.clear_rules();
            assert_all_delivered(&mut c, &BTreeSet::new(), &format!("{stack}, seed {seed}"));
            assert!(share_a_view(&c, &["A", "B", "C", "D", "E"]), "{stack}, seed {seed}");
        }
    }
    assert!(races > 0);
}

/// The leader has no report of A or E, so B represents them, in a view that A has left behind.
#[test]
fn merge_waits_for_a_representative_that_has_missed_a_view() {
    let mut races = 0;
    for (stack, plan) in unordered_stacks() {
        for seed in 1..=8 {
            let mut c = healed_group_with_a_missed_view(seed, &plan);
            drop_reports_of(&mut c, &["A", "E"]);
            let requests = Pattern { from: c.host("A"), ..Pattern::of_kind("GMS", "MERGE_REQ") };
            c.add_rule(Rule::new(requests, Action::Drop, None));
            c.run_for(6 * SECOND);
            races += u32::from(has_reached_merge_step(&c, "B", "asked"));
            c.clear_rules();
            assert_all_delivered(&mut c, &BTreeSet::new(), &format!("{stack}, seed {seed}"));
            assert!(share_a_view(&c, &["A", "B", "C", "D", "E"]), "{stack}, seed {seed}");
        }
    }
    assert!(races > 0);
}

/// Draws a merge and two more changes, while one member receives no views.
#[test]
fn random_changes_do_not_separate_a_member_whose_views_are_late() {
    // A synchronous view change would exclude that member.
    let stacks: Vec<_> = unordered_stacks().collect();
    for seed in SeedRange::from_env(1, 16) {
        let mut rng = Rng::new(seed);
        let (stack, plan) = rng.pick(&stacks).expect("there are stacks");
        let late = *rng.pick(&["B", "E"]).expect("there are members");
        let mut changes = shuffled_changes(&mut rng);
        changes[rng.between(0, 2) as usize] = ("heal", |c| c.heal());

        let mut case = format!("seed {seed}, {stack}, late {late}");
        let mut c = partitioned_group(seed, plan);
        drop_views_to(&mut c, late);
        let mut sent = BTreeSet::new();
        for (name, change) in changes {
            change(&mut c);
            case += &format!(", {name} at {}", c.now());
            c.run_for(rng.duration(Duration::ZERO, 2 * SECOND));
            sent.extend(HEALTHY.map(|sender| multicast(&mut c, sender)));
        }
        c.clear_rules();
        assert_all_delivered(&mut c, &sent, &case);
    }
}

#[test]
fn merge_is_not_postponed_for_ever_for_a_member_that_receives_no_view() {
    for seed in 1..=4 {
        let mut c = healed_group_with_a_missed_view(seed, &StackPlan::udp());
        let has_merged = |c: &Cluster| share_a_view(c, &["A", "B", "C", "D", "E"]);
        assert!(c.run_until(20 * SECOND, has_merged), "seed {seed}: no merge");
    }
}

#[test]
fn merge_is_not_cancelled_for_ever_for_a_member_that_never_learns_of_its_representative() {
    let mut races = 0;
    for seed in 1..=8 {
        let mut c = healed_group_with_a_missed_view(seed, &StackPlan::udp());
        drop_reports_of(&mut c, &["A", "B"]);
        if c.run_until(10 * SECOND, |c| has_reached_merge_step(c, "E", "asked")) {
            races += 1;
            let has_merged = |c: &Cluster| c.view("C").is_some_and(|view| view.is_merge());
            assert!(c.run_until(30 * SECOND, has_merged), "seed {seed}: no merge");
        }
    }
    assert!(races > 0);
}

/// The merge request lists the members that A had when it reported its view.
#[test]
fn merge_does_not_leave_out_a_member_that_has_just_joined() {
    // These stacks have the default intervals, with 48 s between the periodic checks of MERGE3.
    for plan in [StackPlan::udp(), StackPlan::tcp(transport_addresses(7))] {
        assert_joiner_is_merged_with_its_subgroup(&plan);
    }
}

fn assert_joiner_is_merged_with_its_subgroup(plan: &StackPlan) {
    let mut races = 0;
    for seed in 1..=6 {
        let mut c = partitioned_group(seed, plan);
        c.add_rule(Rule::new(Pattern::of_kind("GMS", "MERGE_REQ"), Action::Delay(SECOND), None));
        c.heal();
        let has_started = |c: &Cluster, name| has_reached_merge_step(c, name, "started");
        assert!(c.run_until(60 * SECOND, |c| has_started(c, "A") || has_started(c, "C")));
        c.start("F");
        c.run_for(SECOND / 2);
        // The leader admits nobody during its merge.
        let Some(first_view) = c.view("F") else { continue };
        races += 1;
        let (coordinator, joiner) =
            (first_view.coordinator(), first_view.members[first_view.members.len() - 1]);
        let has_merged = |c: &Cluster| share_a_view(c, &["A", "B", "C", "D", "E", "F"]);
        assert!(c.run_until(8 * SECOND, has_merged), "seed {seed}");
        let merged = c.view("F").expect("F is running");
        assert!(merged.from_same_view(coordinator, joiner), "seed {seed}: {merged:?}");
    }
    assert!(races > 0);
}

/// The link to the representative may have failed in one direction, so the other subgroup must not wait for ever.
#[test]
fn merge_is_not_postponed_for_ever_for_a_live_member_that_never_responds() {
    for (stack, plan) in stacks() {
        let mut c = partitioned_group(1, &plan);
        let pattern = Pattern { from: c.host("B"), ..Pattern::of_kind("GMS", "GET_DIGEST_RSP") };
        c.add_rule(Rule::new(pattern, Action::Delay(1_000 * SECOND), None));
        c.heal();
        let has_merged = |c: &Cluster| c.view("C").is_some_and(|view| view.members.len() > 2);
        assert!(c.run_until(60 * SECOND, has_merged), "{stack}: no merge");
    }
}

/// E receives the unicasts of the joiner long before it installs their view.
#[test]
fn unicasts_of_a_joiner_outlast_a_long_view_change() {
    // The longer timeout lowers the minimum rate.
    let plan = StackPlan::tcp(transport_addresses(5)).with("GMS", "view_synchrony", "true").with(
        "GMS",
        "view_synchrony_timeout",
        "15000",
    );
    let mut c = group(1, &plan, &HEALTHY);
    c.set_link("A", "E", Link { bandwidth: Some(25_000), ..Link::lan() });
    queue_backlog(&mut c, &["A"]);
    c.start("F");
    assert!(c.run_until(10 * SECOND, |c| c.view("F").is_some()));
    let unicast = c.send("F", &Outgoing::new(Some("E"), 100)).expect("F is running");
    c.run_for(65 * SECOND);
    assert_eq!(c.view("E").map(|view| view.members.len()), Some(3));
    c.run_for(60 * SECOND);
    assert!(delivered(&c, "E").contains(&unicast));
}
