//! Tests of sequencer changes.

use super::*;

#[test]
fn unordered_messages_go_to_next_sequencer_in_order() {
    let mut g = group(3);
    // The first message comes back before 1 crashes; the others are lost.
    multicast_text(&mut g[2], "c1");
    exchange(&mut g, no_loss);
    multicast_text(&mut g[2], "c2");
    multicast_text(&mut g[2], "c3");
    multicast_text(&mut g[1], "b1");
    g.remove(0);
    exchange(&mut g, no_loss);
    assert_eq!(gauge(&g[1], "forward_table_size"), 2);
    for m in &mut g {
        m.install(view(2, &[2, 3]));
    }
    multicast_text(&mut g[1], "c4");
    exchange(&mut g, no_loss);
    let order = texts(&mut g[0]);
    assert_eq!(texts(&mut g[1]), order);
    let of_c: Vec<&String> = order.iter().filter(|t| t.starts_with('c')).collect();
    assert_eq!(of_c, ["c1", "c2", "c3", "c4"]);
    assert_eq!(order.len(), 5);
}

#[test]
fn partly_delivered_message_is_delivered_once() {
    let mut g = group(3);
    multicast_text(&mut g[2], "c1");
    // 1 orders the message, but only 2 receives it before 1 crashes.
    let to_3 = |from: Uuid, to: Uuid, _: &Wire| from == rgroups_uuid(1) && to == rgroups_uuid(3);
    exchange(&mut g, to_3);
    g.remove(0);
    for m in &mut g {
        m.install(view(2, &[2, 3]));
    }
    exchange(&mut g, no_loss);
    assert_eq!(texts(&mut g[0]), ["c1"]);
    assert_eq!(texts(&mut g[1]), ["c1"]);
    assert_eq!(gauge(&g[0], "duplicates"), 1);
}

#[test]
fn early_forward_waits_for_its_view() {
    let mut g = group(3);
    g.remove(0);
    g[1].install(view(2, &[2, 3]));
    multicast_text(&mut g[1], "c1");
    exchange(&mut g, no_loss);
    assert_eq!(gauge(&g[0], "held_forwards"), 1);
    g[0].install(view(2, &[2, 3]));
    exchange(&mut g, no_loss);
    assert_eq!((texts(&mut g[0]), texts(&mut g[1])), (["c1".into()].into(), ["c1".into()].into()));
}

#[test]
fn early_ordered_message_follows_previous_stream() {
    let mut g = group(3);
    // 1 leaves. Its last message and the first of 2 reach 3 in the wrong order.
    multicast_text(&mut g[0], "a1");
    let last = g[0].sent().remove(0);
    g[1].arrive(1, last.clone());
    g.remove(0);
    g[0].install(view(2, &[2, 3]));
    multicast_text(&mut g[0], "b1");
    exchange(&mut g, no_loss);
    assert_eq!(gauge(&g[1], "held_bcasts"), 1);
    g[1].arrive(1, last);
    assert_eq!(texts(&mut g[1]), ["a1"]);
    g[1].install(view(2, &[2, 3]));
    assert_eq!(texts(&mut g[1]), ["b1"]);
    assert_eq!(texts(&mut g[0]), ["a1", "b1"]);
}

#[test]
fn held_message_is_delivered_after_the_view() {
    let mut g = group(2);
    g.remove(0);
    let m = Wire { src: Some(rgroups_uuid(2).into()), ..Wire::multicast(Body::bytes("early")) }
        .with_header(ProtId::SEQUENCER, Sequencer::header(SequencerKind::Bcast, 1, false));
    let mut late = member(3, rgroups_uuid(3));
    late.install(view(1, &[1, 2, 3]));
    late.arrive(2, m);
    late.app_events();
    late.install(view(2, &[2, 3]));
    let kinds: Vec<&str> = late
        .app_events()
        .iter()
        .map(|ev| match ev {
            crate::AppEvent::View(_) => "view",
            crate::AppEvent::Deliver(_) => "message",
            _ => "other",
        })
        .collect();
    assert_eq!(kinds, ["view", "message"]);
}

#[test]
fn sequencer_replaced_by_merge_stops_ordering() {
    let mut g: Vec<TestStack> = (1..=4).map(|i| member(i, rgroups_uuid(i))).collect();
    let (left, right) = (view(1, &[1, 2]), view(1, &[3, 4]));
    for (i, m) in g.iter_mut().enumerate() {
        m.install(Arc::clone(if i < 2 { &left } else { &right }));
    }
    // 4 forwards to 3, which does not receive the forward before the merge.
    multicast_text(&mut g[3], "d1");
    let forward = g[3].sent().remove(0);
    let members = [1, 2, 3, 4].map(rgroups_uuid);
    let merged = View {
        subgroups: [(*left).clone(), (*right).clone()].into(),
        ..View::new(2, members[0], members)
    };
    let merged = Arc::new(merged);
    for m in &mut g {
        m.install(Arc::clone(&merged));
    }
    g[2].arrive(4, forward);
    exchange(&mut g, no_loss);
    for m in &mut g {
        assert_eq!(texts(m), ["d1"]);
    }
    // If 3 becomes the sequencer again, it must not order the forward, which was delivered already.
    g[2].install(view(3, &[3, 4]));
    g[3].install(view(3, &[3, 4]));
    g.drain(..2);
    exchange(&mut g, no_loss);
    assert_eq!(gauge(&g[0], "held_forwards"), 0);
    assert_eq!(g.iter_mut().map(delivered).collect::<Vec<_>>(), [[], []]);
}

#[test]
fn pending_messages_are_resent_to_same_sequencer_after_merge() {
    let mut g = group(2);
    multicast_text(&mut g[1], "b1");
    // 1 has excluded 2 by the time the forward arrives.
    g[1].sent();
    let subgroups = [(*view(2, &[1])).clone(), (*view(1, &[1, 2])).clone()];
    g[0].install(view(2, &[1]));
    let members = [1, 2].map(rgroups_uuid);
    let merged = View { subgroups: subgroups.into(), ..View::new(3, members[0], members) };
    for m in &mut g {
        m.install(Arc::new(merged.clone()));
    }
    exchange(&mut g, no_loss);
    assert_eq!((texts(&mut g[0]), texts(&mut g[1])), (["b1".into()].into(), ["b1".into()].into()));
}

#[test]
fn self_ordered_message_is_not_redelivered_to_author() {
    let mut g = group(2);
    let mut m = Wire::multicast(Body::bytes("x"));
    m.hints |= crate::wire::Hints::DONT_LOOPBACK;
    g[1].send(m, None);
    let forward = g[1].sent().remove(0);
    // 2 orders the message itself while alone; then 1 returns and orders the old forward.
    g[1].install(view(2, &[2]));
    g[1].install(view(3, &[1, 2]));
    g[1].sent();
    g[0].install(view(3, &[1, 2]));
    g[0].arrive(2, Wire { src: Some(rgroups_uuid(2).into()), ..forward });
    exchange(&mut g, no_loss);
    assert_eq!(texts(&mut g[0]), ["x"]);
    assert_eq!(texts(&mut g[1]), [""; 0]);
}

#[test]
fn without_forward_table_only_in_flight_messages_are_lost() {
    let config = SequencerConfig { flush_forward_table: false, ..SequencerConfig::default() };
    let probe = crate::testing::test_stack::Probe(Arc::default());
    let layers: Vec<Box<dyn Protocol>> =
        [Box::new(Sequencer::new(config)) as Box<dyn Protocol>, Box::new(probe)].into();
    let mut m = TestStack::without_top_probe(2, rgroups_uuid(2), layers);
    m.install(view(1, &[1, 2]));
    multicast_text(&mut m, "lost");
    m.install(view(2, &[2]));
    multicast_text(&mut m, "kept");
    assert_eq!(texts(&mut m), ["kept"]);
}

#[test]
fn repeated_sequencer_changes_deliver_exactly_once() {
    let mut g = group(5);
    for n in 0..4u64 {
        for m in &mut g {
            multicast_text(m, "x");
        }
        // The sequencer crashes, losing all its forwards.
        g.remove(0);
        let left: Vec<u64> = (n + 2..=5).collect();
        for m in &mut g {
            m.install(view(n + 2, &left));
        }
    }
    exchange(&mut g, no_loss);
    assert_eq!(texts(&mut g[0]), ["x"; 4]);
}

#[test]
fn message_counts_as_unsent_until_it_is_ordered() {
    let mut g = group(2);
    multicast_text(&mut g[1], "b1");
    assert!(g[1].ask(|reply| Query::Unsent(reply)).is_some());
    exchange(&mut g, no_loss);
    assert!(g[1].ask(|reply| Query::Unsent(reply)).is_none());
}

#[test]
fn outdated_forward_does_not_overtake_lost_forwards() {
    let mut g = group(2);
    multicast_text(&mut g[1], "lost");
    g[1].sent();
    g[0].install(view(2, &[1]));
    multicast_text(&mut g[1], "late");
    let late = g[1].sent().remove(0);
    let subgroups = [(*view(2, &[1])).clone(), (*view(1, &[1, 2])).clone()];
    let members = [1, 2].map(rgroups_uuid);
    let merged = View { subgroups: subgroups.into(), ..View::new(3, members[0], members) };
    // The forward arrives when 1 has installed the merged view and 2 has not.
    g[0].install(Arc::new(merged.clone()));
    g[0].arrive(2, Wire { src: Some(rgroups_uuid(2).into()), ..late });
    assert_eq!(gauge(&g[0], "outdated_forwards"), 1);
    g[1].install(Arc::new(merged));
    multicast_text(&mut g[1], "new");
    exchange(&mut g, no_loss);
    assert_eq!(texts(&mut g[0]), ["lost", "late", "new"]);
    assert_eq!(texts(&mut g[1]), ["lost", "late", "new"]);
}

#[test]
fn forward_for_a_merged_view_is_not_ordered_before_that_view() {
    let mut g = group(2);
    g[1].install(view(2, &[2]));
    let subgroups = [(*view(1, &[1, 2])).clone(), (*view(2, &[2])).clone()];
    let members = [1, 2].map(rgroups_uuid);
    let merged = View { subgroups: subgroups.into(), ..View::new(3, members[0], members) };
    g[1].install(Arc::new(merged.clone()));
    multicast_text(&mut g[1], "early");
    exchange(&mut g, no_loss);
    assert_eq!(texts(&mut g[0]), [""; 0]);
    g[0].install(view(2, &[1, 2]));
    exchange(&mut g, no_loss);
    assert_eq!(texts(&mut g[0]), [""; 0], "an intermediate view released the forward");
    g[0].install(Arc::new(merged));
    exchange(&mut g, no_loss);
    assert_eq!(texts(&mut g[0]), ["early"]);
    assert_eq!(texts(&mut g[1]), ["early"]);
}

#[test]
fn member_that_skips_a_whole_term_delivers_its_messages() {
    let id = |n: u64| capabilities::tagged(n << 32, n, capabilities::VIEW_SYNCHRONY);
    let synchronous_view = |number: u64, members: &[u64]| {
        let members: Vec<Uuid> = members.iter().copied().map(id).collect();
        Arc::new(View::new(number, members[0], members))
    };
    let mut g: Vec<TestStack> = (2..=5).map(|n| member(n, id(n))).collect();
    for m in &mut g[..3] {
        m.install(synchronous_view(1, &[1, 2, 3, 4]));
    }
    // Member 3 skips the view in which 2 is the sequencer and 5 joins.
    for i in [0, 2, 3] {
        g[i].install(synchronous_view(2, &[2, 3, 4, 5]));
    }
    for (i, text) in [(0, "sequencer"), (2, "survivor"), (3, "joiner"), (2, "last")] {
        multicast_text(&mut g[i], text);
        exchange(&mut g, no_loss);
    }
    g.remove(0);
    assert_eq!(texts(&mut g[0]), [""; 0]);
    for m in &mut g {
        m.install(synchronous_view(3, &[3, 4, 5]));
    }
    exchange(&mut g, no_loss);
    for m in &mut g {
        assert_eq!(texts(m), ["sequencer", "survivor", "joiner", "last"]);
    }
}
