//! Total order on full stacks: loss of the sequencer at each point of a burst, its tail, and
//! uniform order.

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::{Duration, Trace};
use rgroups_sim::history::{EventKind, MessageId};
use rgroups_sim::network::Link;
use rgroups_sim::swarm::node_name;
use rgroups_sim::{Cluster, Outgoing, Settings};

const SECOND: Duration = Duration::from_secs(1);

fn plan(uniform: bool) -> StackPlan {
    StackPlan::udp()
        .insert_below("FRAG2", SequencerConfig { uniform, ..SequencerConfig::default() })
}

/// Returns a group of A to D, in which the members named in `uniform` use uniform order.
fn group(uniform: &str) -> Cluster {
    let mut c = Cluster::new(Settings::new(1, plan(false)));
    for name in ["A", "B", "C", "D"] {
        c.start_with(name, &plan(uniform.contains(name)));
        c.run_for(2 * SECOND);
    }
    c
}

fn multicast(c: &mut Cluster, from: &str) -> MessageId {
    c.send(from, &Outgoing::new(None, 100)).expect("member should be running")
}

/// Returns the messages that `name` has delivered, with `None` in place of each `NotUniform` event.
fn deliveries(c: &Cluster, name: &str) -> Vec<Option<MessageId>> {
    let entries = c.history().entries_of(c.incarnation(name).expect("member should be running"));
    let each = entries.filter_map(|(_, f)| match f.event {
        EventKind::Delivered { message, .. } => Some(Some(message)),
        EventKind::NotUniform => Some(None),
        _ => None,
    });
    each.collect()
}

#[test]
fn total_order_survives_sequencer_loss_during_burst() {
    const BURST: usize = 10;
    for (how, failure_index) in ["dies", "leaves", "dies with its successor"]
        .into_iter()
        .flat_map(|h| (0..BURST).map(move |p| (h, p)))
    {
        let mut c = group("D");
        let mut sent = [Vec::new(), Vec::new()];
        for n in 0..BURST {
            sent[0].push(multicast(&mut c, "C"));
            sent[1].push(multicast(&mut c, "D"));
            match how {
                _ if n + 2 == failure_index => c.block_link("A", "D"),
                _ if n != failure_index => {}
                "leaves" => c.leave("A"),
                _ => c.crash("A"),
            }
            c.run_for(Duration::from_micros(150));
        }
        c.heal();
        if how == "dies with its successor" {
            assert!(
                c.run_until(60 * SECOND, |c| c.view("C").is_some_and(|v| v.members.len() == 3))
            );
            c.run_for(Duration::from_micros(50) * failure_index as u32);
            c.crash("B");
        }
        c.run_for(20 * SECOND);
        let order = c.contents("C").expect("member should be running");
        assert_eq!(c.contents("D"), Some(order), "sequencer {how} at {failure_index}");
        for sent_by_member in sent {
            assert!(
                order.iter().filter(|m| sent_by_member.contains(m)).eq(&sent_by_member),
                "sequencer {how} at {failure_index}"
            );
        }
    }
}

#[test]
fn only_uniform_members_wait_for_all_receivers() {
    for (uniform_member, plain_member) in [("A", "B"), ("B", "A")] {
        let mut c = group(uniform_member);
        c.freeze("D");
        let m = multicast(&mut c, "C");
        c.run_for(3 * SECOND);
        assert_eq!(
            (deliveries(&c, uniform_member), deliveries(&c, plain_member)),
            (vec![], vec![Some(m)])
        );
        c.resume("D");
        c.run_for(SECOND / 100);
        assert_eq!(deliveries(&c, uniform_member), [Some(m)]);
    }
}

#[test]
fn partition_reports_not_uniform_before_delivering() {
    let mut c = group("ABCD");
    let before_partition = Some(multicast(&mut c, "A"));
    c.run_for(SECOND);
    c.partition(&[&["A", "B"], &["C", "D"]]);
    let during_partition = Some(multicast(&mut c, "A"));
    c.run_for(90 * SECOND);
    let next = Some(multicast(&mut c, "A"));
    c.run_for(SECOND);
    assert_eq!(deliveries(&c, "B"), [before_partition, None, during_partition, next]);
    assert_eq!(deliveries(&c, "C"), [before_partition]);
}

#[test]
fn not_uniform_is_reported_once_with_jgroups_member() {
    let mut c = group("B");
    c.start_java("J");
    c.run_for(5 * SECOND);
    let first = multicast(&mut c, "C");
    c.run_for(SECOND);
    let second = multicast(&mut c, "C");
    c.run_for(SECOND);
    assert_eq!(deliveries(&c, "B"), [None, Some(first), Some(second)]);
}

#[test]
fn state_does_not_cover_messages_awaiting_uniformity() {
    let mut c = group("ABCD");
    c.freeze("D");
    let m = multicast(&mut c, "C");
    c.run_for(SECOND);
    c.fetch_state("C", Some("B"), 10 * SECOND);
    c.run_for(SECOND);
    assert!(c.history().entries.iter().any(|f| matches!(f.event, EventKind::StateApplied(_))));
    c.resume("D");
    c.run_for(SECOND);
    assert_eq!(c.contents("C"), Some(&[m][..]));
}

#[test]
fn sequencer_tail_is_unknown_with_only_jgroups_peers() {
    let mut c = Cluster::new(Settings::new(1, plan(false)));
    c.form(&["A", "B"]);
    c.start_java("J");
    c.run_for(5 * SECOND);
    c.crash("A");
    assert!(c.run_until(SECOND / 2, |c| c.view("B").is_some_and(|v| v.members.len() == 2)));
    let mut entries = c.history().entries_of(c.incarnation("B").expect("member should be running"));
    assert!(
        entries.any(|(_, f)| matches!(f.event, EventKind::Trace(Trace::FlushIncomplete { .. })))
    );
}

#[test]
fn sequencer_above_fragmentation_orders_large_messages_across_view_changes() {
    const BURST: usize = 6;
    let plan = StackPlan::udp()
        .insert_above("FRAG2", SequencerConfig::default())
        .with("FRAG2", "frag_size", "4000")
        .with("MFC", "max_credits", "20000")
        .with("UFC", "max_credits", "20000");
    for (change, step) in ["crash", "leave", "join", "leave of another"]
        .into_iter()
        .flat_map(|change| (0..12).map(move |step| (change, step)))
    {
        let mut c = Cluster::new(Settings::new(step.into(), plan.clone()));
        c.form(&["A", "B", "C", "D"]);
        let mut sent = Vec::new();
        for n in 0..BURST {
            for from in ["C", "D"] {
                // The large messages exceed the credit, so their last fragments wait for it.
                sent.extend(c.send(from, &Outgoing::new(None, [50_000, 100, 9_000][n % 3])));
            }
        }
        c.run_for(Duration::from_micros(400) * step);
        match change {
            "crash" => c.crash("A"),
            "leave" => c.leave("A"),
            "join" => c.start("E"),
            _ => c.leave("B"),
        }
        c.run_for(30 * SECOND);
        let order = deliveries(&c, "C");
        assert_eq!(order, deliveries(&c, "D"), "{change} at step {step}");
        assert_eq!((order.len(), sent.len()), (2 * BURST, 2 * BURST), "{change} at step {step}");
        assert!(sent.iter().all(|id| order.contains(&Some(*id))), "{change} at step {step}");
    }
}

#[test]
fn feedback_to_a_busy_sequencer_is_rarer_than_its_messages() {
    const MEMBERS: usize = 16;
    const EACH: usize = 150;
    let link = Link { delay: Duration::from_millis(1), ..Link::ethernet(7, 256_000) };
    let plan = plan(true).with("MFC", "max_credits", "100K").with("UFC", "max_credits", "100K");
    let mut c = Cluster::new(Settings { link, history: false, ..Settings::new(1, plan) });
    let names: Vec<String> = (0..MEMBERS).map(node_name).collect();
    c.form(&names);
    c.start_counting_messages();
    for name in names.iter().cycle().take(MEMBERS * EACH) {
        c.send(name, &Outgoing::new(None, 800));
    }
    c.run_for(20 * SECOND);
    assert_eq!(c.contents("B").unwrap().len(), MEMBERS * EACH);
    let receptions = (MEMBERS * EACH * (MEMBERS - 1)) as u64;
    let reports = c.network().message_counter().unwrap().count("SEQUENCER UniformProgress");
    assert!((1..receptions / 3).contains(&reports), "{reports} reports for {receptions} messages");
}

/// A view with a JGroups member is not synchronous, so nothing repairs a message that a leaving
/// sequencer has ordered for only some members. Its author would not forward it again.
#[test]
fn leaving_sequencer_of_a_mixed_group_loses_no_message() {
    for seed in 0..40 {
        let mut c = Cluster::new(Settings::new(seed, plan(false)));
        c.form(&["A", "B", "C"]);
        c.start_java("J");
        c.run_for(3 * SECOND);
        for name in ["B", "C", "J"] {
            c.set_link("A", name, Link { loss: 0.2, ..Link::lan() });
        }
        let mut sent = Vec::new();
        if seed % 2 == 0 {
            sent.push(multicast(&mut c, "A"));
        }
        for n in 0..200 {
            sent.push(multicast(&mut c, "C"));
            sent.push(multicast(&mut c, "J"));
            if n == 20 {
                c.leave("A");
            }
            // The successor may become the sequencer while it leaves too.
            if seed % 3 == 0 && n == 20 + seed {
                c.leave("B");
            }
            c.run_for(Duration::from_millis(2));
        }
        c.run_for(10 * SECOND);
        for name in ["C", "J"] {
            assert_eq!(deliveries(&c, name).len(), sent.len(), "seed {seed}: messages at {name}");
        }
        assert_eq!(deliveries(&c, "C"), deliveries(&c, "J"), "seed {seed}");
    }
}

/// The next sequencer orders again what the survivors lack, possibly in another order, so a leaving
/// sequencer must not deliver it.
#[test]
fn leaving_sequencer_delivers_a_prefix_of_the_survivors_order() {
    for seed in 0..60 {
        let plan = plan(false).with("FRAG2", "frag_size", "1000").with("MFC", "max_credits", "5K");
        let mut c = Cluster::new(Settings::new(seed, plan));
        c.form(&["A", "B", "C", "D"]);
        let leaver = c.incarnation("A").expect("member should be running");
        if seed % 2 == 1 {
            c.set_links(Link { loss: 0.05, ..Link::lan() });
        }
        for n in 0..100 {
            multicast(&mut c, "C");
            multicast(&mut c, "B");
            // Forwards queue up while the view without D is pending.
            if seed % 3 == 0 && n == 20 {
                c.leave("D");
            }
            if n == 20 + seed / 3 {
                if seed % 5 == 0 {
                    multicast(&mut c, "A");
                }
                c.leave("A");
            }
            c.run_for(Duration::from_micros(100));
        }
        c.run_for(20 * SECOND);
        let mut at_leaver = Vec::new();
        for (_, entry) in c.history().entries_of(leaver) {
            if let EventKind::Delivered { message, .. } = entry.event {
                at_leaver.push(Some(message));
            }
        }
        let order = deliveries(&c, "B");
        assert!(order.len() >= 200 && !at_leaver.is_empty(), "seed {seed}");
        assert_eq!(at_leaver, order[..at_leaver.len()], "seed {seed}");
    }
}

/// Returns how many members A's leave reports as unconfirmed, if J freezes after A's multicast of `bytes`.
fn unconfirmed_by_stuck_jgroups_member(names: &[&str], bytes: usize) -> usize {
    let mut c = Cluster::new(Settings::new(1, plan(false)));
    c.form(names);
    c.start_java("J");
    c.run_for(3 * SECOND);
    c.send("A", &Outgoing::new(None, bytes));
    c.run_for(SECOND);
    unconfirmed_after_freeze(&mut c)
}

/// Freezes J, lets A leave, and returns how many members A reports as unconfirmed.
fn unconfirmed_after_freeze(c: &mut Cluster) -> usize {
    let author = c.incarnation("A").expect("member should be running");
    c.freeze("J");
    c.leave("A");
    c.run_for(5 * SECOND);
    let reports = c.history().entries_of(author).map(|(_, entry)| match &entry.event {
        EventKind::Undelivered(by) => by.len(),
        _ => 0,
    });
    reports.sum()
}

/// JGroups discards the fragments of a member that a view removes.
#[test]
fn leave_waits_for_jgroups_members_only_after_a_fragmented_multicast() {
    assert_eq!(unconfirmed_by_stuck_jgroups_member(&["B", "A"], 200_000), 1);
    assert_eq!(unconfirmed_by_stuck_jgroups_member(&["B", "A"], 100), 0);
}

#[test]
fn leave_does_not_wait_for_a_jgroups_member_that_joined_after_the_fragments() {
    let mut c = Cluster::new(Settings::new(1, plan(false)));
    c.form(&["B", "A"]);
    c.send("A", &Outgoing::new(None, 200_000));
    c.run_for(SECOND);
    c.start_java("J");
    c.run_for(3 * SECOND);
    assert_eq!(unconfirmed_after_freeze(&mut c), 0);
}

#[test]
fn leave_after_a_fragmented_multicast_is_confirmed_in_a_mixed_group() {
    for names in [["J", "A", "B"], ["B", "A", "J"], ["A", "B", "J"]] {
        for seed in 1..=10 {
            let mut c = Cluster::new(Settings::new(seed, plan(false)));
            for name in names {
                if name == "J" {
                    c.start_java(name)
                } else {
                    c.start(name)
                }
                c.run_for(3 * SECOND);
            }
            c.set_links(Link { loss: 0.02, ..Link::lan() });
            let author = c.incarnation("A").expect("member should be running");
            let sent = [c.send("A", &Outgoing::new(None, 200_000)), Some(multicast(&mut c, "A"))];
            c.run_for(SECOND);
            c.leave("A");
            c.run_for(10 * SECOND);
            let mut events = c.history().entries_of(author).map(|(_, entry)| &entry.event);
            assert!(
                !events.any(|e| matches!(e, EventKind::Undelivered(_))),
                "{names:?}, seed {seed}"
            );
            for name in ["B", "J"] {
                assert_eq!(deliveries(&c, name), sent, "{names:?}, seed {seed}: {name}");
            }
        }
    }
}
