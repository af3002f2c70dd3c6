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
