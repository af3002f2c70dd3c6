//! Total order over whole stacks: the sequencer goes at every point of a burst; and the uniform level.

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::{Duration, Trace};
use rgroups_sim::history::{EventKind, MessageId};
use rgroups_sim::{Cluster, Outgoing, Settings};

const SECOND: Duration = Duration::from_secs(1);

fn plan(uniform: bool) -> StackPlan {
    StackPlan::udp()
        .insert_below("FRAG2", SequencerConfig { uniform, ..SequencerConfig::default() })
}

/// A to D, of which these want uniform order.
fn group(uniform: &str) -> Cluster {
    let mut c = Cluster::new(Settings::new(1, plan(false)));
    for name in ["A", "B", "C", "D"] {
        c.start_with(name, &plan(uniform.contains(name)));
        c.run_for(2 * SECOND);
    }
    c
}

fn cast(c: &mut Cluster, from: &str) -> MessageId {
    c.send(from, &Outgoing::new(None, 100)).expect("it runs")
}

/// What `name` has delivered; `None` where it was told that the rest is not uniform.
fn seen(c: &Cluster, name: &str) -> Vec<Option<MessageId>> {
    let facts = c.history().facts_of(c.life(name).expect("it runs"));
    let each = facts.filter_map(|(_, f)| match f.what {
        EventKind::Delivered { message, .. } => Some(Some(message)),
        EventKind::NotUniform => Some(None),
        _ => None,
    });
    each.collect()
}

#[test]
fn wherever_in_a_burst_the_sequencer_goes_all_deliver_all_of_it_in_one_order() {
    const BURST: usize = 10;
    for (how, point) in ["dies", "leaves", "dies, and the next"]
        .into_iter()
        .flat_map(|h| (0..BURST).map(move |p| (h, p)))
    {
        let mut c = group("D");
        let mut sent = [Vec::new(), Vec::new()];
        for n in 0..BURST {
            sent[0].push(cast(&mut c, "C"));
            sent[1].push(cast(&mut c, "D"));
            match how {
                _ if n + 2 == point => c.cut("A", "D"),
                _ if n != point => {}
                "leaves" => c.leave("A"),
                _ => c.crash("A"),
            }
            c.run_for(Duration::from_micros(150));
        }
        c.heal();
        if how == "dies, and the next" {
            assert!(
                c.run_until(60 * SECOND, |c| c.view("C").is_some_and(|v| v.members.len() == 3))
            );
            c.run_for(Duration::from_micros(50) * point as u32);
            c.crash("B");
        }
        c.run_for(20 * SECOND);
        let order = c.contents("C").expect("it runs");
        assert_eq!(c.contents("D"), Some(order), "it {how} at {point}");
        for own in sent {
            assert!(order.iter().filter(|m| own.contains(m)).eq(&own), "it {how} at {point}");
        }
    }
}

#[test]
fn who_wants_uniform_order_waits_until_the_last_member_has_a_message_and_the_others_do_not() {
    for (waits, does_not) in [("A", "B"), ("B", "A")] {
        let mut c = group(waits);
        c.freeze("D");
        let m = cast(&mut c, "C");
        c.run_for(3 * SECOND);
        assert_eq!((seen(&c, waits), seen(&c, does_not)), (vec![], vec![Some(m)]));
        c.resume("D");
        c.run_for(SECOND / 100);
        assert_eq!(seen(&c, waits), [Some(m)]);
    }
}

#[test]
fn a_part_that_is_cut_off_is_told_before_it_delivers_what_the_others_lack() {
    let mut c = group("ABCD");
    let everywhere = Some(cast(&mut c, "A"));
    c.run_for(SECOND);
    c.partition(&[&["A", "B"], &["C", "D"]]);
    let here = Some(cast(&mut c, "A"));
    c.run_for(90 * SECOND);
    let next = Some(cast(&mut c, "A"));
    c.run_for(SECOND);
    assert_eq!(seen(&c, "B"), [everywhere, None, here, next]);
    assert_eq!(seen(&c, "C"), [everywhere]);
}

#[test]
fn beside_a_member_of_jgroups_nothing_is_uniform_and_that_is_said_once() {
    let mut c = group("B");
    c.start_java("J");
    c.run_for(5 * SECOND);
    let first = cast(&mut c, "C");
    c.run_for(SECOND);
    let second = cast(&mut c, "C");
    c.run_for(SECOND);
    assert_eq!(seen(&c, "B"), [None, Some(first), Some(second)]);
}

#[test]
fn a_state_does_not_claim_what_still_waits_to_be_uniform() {
    let mut c = group("ABCD");
    c.freeze("D");
    let m = cast(&mut c, "C");
    c.run_for(SECOND);
    c.fetch_state("C", Some("B"), 10 * SECOND);
    c.run_for(SECOND);
    assert!(c.history().facts.iter().any(|f| matches!(f.what, EventKind::StateTaken(_))));
    c.resume("D");
    c.run_for(SECOND);
    assert_eq!(c.contents("C"), Some(&[m][..]));
}

#[test]
fn alone_among_members_of_jgroups_the_tail_of_a_sequencer_is_said_to_be_unknown() {
    let mut c = Cluster::new(Settings::new(1, plan(false)));
    c.form(&["A", "B"]);
    c.start_java("J");
    c.run_for(5 * SECOND);
    c.crash("A");
    assert!(c.run_until(SECOND / 2, |c| c.view("B").is_some_and(|v| v.members.len() == 2)));
    let mut facts = c.history().facts_of(c.life("B").expect("it runs"));
    assert!(facts.any(|(_, f)| matches!(f.what, EventKind::Trace(Trace::FlushIncomplete { .. }))));
}
