//! Tests with JGroups members, which drop forwards that arrive before their view.

use super::*;
use crate::testing::test_stack::{id, view as jgroups_view};
use core::time::Duration;

/// Feeds `m` the multicast with which JGroups member 1 orders `forward`.
fn receive_ordered(m: &mut TestStack, forward: &Wire, acknowledged: bool) {
    let (_, seqno, _) = header(forward);
    let h = Sequencer::header(SequencerKind::WrappedBcast, seqno, acknowledged);
    let ordered = Wire::multicast(forward.body.clone()).with_header(ProtId::SEQUENCER, h);
    m.arrive(1, ordered);
}

#[test]
fn jgroups_sequencer_gets_first_ten_forwards_singly() {
    let mut m = member(2, id(2));
    m.install(jgroups_view(1, &[1, 2]));
    for _ in 0..12 {
        multicast_text(&mut m, "x");
    }
    for n in 1..=10 {
        let sent = m.sent();
        assert_eq!(sent.len(), 1, "{n}");
        assert_eq!(header(&sent[0]), (SequencerKind::Flush, n, false));
        assert!(sent[0].has(Flags::DONT_BUNDLE));
        receive_ordered(&mut m, &sent[0], true);
    }
    let sent = m.sent();
    assert_eq!(
        sent.iter().map(header).map(|h| (h.0, h.1)).collect::<Vec<_>>(),
        [(SequencerKind::Forward, 11), (SequencerKind::Forward, 12)]
    );
    assert_eq!(gauge(&m, "ack_mode"), 0);
}

#[test]
fn unacknowledged_forward_is_repeated() {
    let mut m = member(2, id(2));
    m.install(jgroups_view(1, &[1, 2]));
    multicast_text(&mut m, "x");
    assert_eq!(m.sent().len(), 1);
    m.run(Duration::from_millis(499));
    assert_eq!(m.sent().len(), 0);
    m.run(Duration::from_millis(1));
    let again = m.sent();
    assert_eq!(header(&again[0]), (SequencerKind::Flush, 1, false));
    receive_ordered(&mut m, &again[0], true);
    m.run(Duration::from_secs(2));
    assert_eq!((m.sent().len(), gauge(&m, "forwards_repeated")), (0, 1));
    assert_eq!(texts(&mut m), ["x"]);
}

#[test]
fn flush_forward_is_ordered_with_flush_ack() {
    let mut g = group(2);
    multicast_text(&mut g[1], "b1");
    let forward = g[1].sent().remove(0);
    let flush =
        forward.with_header(ProtId::SEQUENCER, Sequencer::header(SequencerKind::Flush, 1, false));
    g[0].arrive(2, Wire { src: Some(rgroups_uuid(2).into()), ..flush });
    let ordered = g[0].sent().remove(0);
    assert_eq!(header(&ordered), (SequencerKind::WrappedBcast, 1, true));
    assert!(ordered.has(Flags::DONT_BUNDLE) && ordered.is_multicast());
}

#[test]
fn late_messages_of_former_jgroups_sequencer_are_delivered() {
    let mut m = member(3, id(3));
    m.install(jgroups_view(1, &[1, 3]));
    let ordered = |n| {
        Wire::multicast(Body::bytes("late"))
            .with_header(ProtId::SEQUENCER, Sequencer::header(SequencerKind::Bcast, n, false))
    };
    let members = [2, 1, 3].map(id);
    m.install(Arc::new(View::new(2, members[0], members)));
    m.arrive(1, ordered(1));
    assert_eq!(texts(&mut m), ["late"]);
    m.arrive(3, ordered(1));
    assert_eq!(texts(&mut m), [""; 0]);
}

#[test]
fn leave_waits_until_a_jgroups_sequencer_has_dequeued_a_duplicate_of_the_last_fragment() {
    use crate::wire::header::{FragHeader, NakAckHeader};
    let order = |m: &mut TestStack, forward: &Wire, position| {
        let h = Sequencer::header(SequencerKind::WrappedBcast, header(forward).1, false);
        let ordered = Wire::multicast(forward.body.clone()).with_header(ProtId::SEQUENCER, h);
        m.arrive(
            1,
            ordered.with_header(ProtId::NAKACK2, Header::NakAck(NakAckHeader::Msg(position))),
        );
    };
    let dequeue = |m: &mut TestStack, last| {
        let event = Event::Ack(AckEvent::Dequeued { by: id(1), last });
        m.stack.inject_event(m.now, 0, Dir::Up, event);
        m.sent()
    };
    let is_waiting = |m: &TestStack| m.ask(|reply| Query::Unconfirmed(reply)).is_some();
    let mut m = member(2, rgroups_uuid(2));
    m.install(Arc::new(View::new(1, id(1), [id(1), rgroups_uuid(2)])));
    let last =
        FragHeader { id: 1, frag: 1, total: 2, needs_deserialization: false, original_type: 0 };
    m.send(
        Wire::multicast(Body::bytes(&b"x"[..])).with_header(ProtId::FRAG2, Header::Frag(last)),
        None,
    );
    let forward = m.sent().remove(0);
    order(&mut m, &forward, 5);
    assert!(dequeue(&mut m, 6).is_empty(), "only a leaving member forwards a duplicate");

    m.event_down(Event::Membership(MembershipEvent::Closing));
    assert!(dequeue(&mut m, 4).is_empty());
    let duplicate = dequeue(&mut m, 6).remove(0);
    assert_eq!((header(&duplicate).1, &duplicate.body), (1, &forward.body));
    // An earlier repetition is in the fragment's batch, and so proves nothing.
    order(&mut m, &forward, 6);
    dequeue(&mut m, 7);
    order(&mut m, &duplicate, 8);
    dequeue(&mut m, 7);
    assert!(is_waiting(&m));
    dequeue(&mut m, 8);
    assert!(!is_waiting(&m));
}
