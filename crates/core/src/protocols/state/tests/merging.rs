//! Tests of states that lack multicasts from the other side of a merge.

use super::*;
use crate::StabilityEvent;
use crate::protocols::sequencer::{Sequencer, SequencerConfig};
use crate::testing::test_stack::exchange;
use crate::wire::Extension;

/// Returns how many messages were delivered, and how many were reported as missing, since the last
/// call.
fn delivered_and_missing(m: &mut TestStack) -> (usize, u64) {
    let mut delivered = 0;
    let mut missing = 0;
    for event in m.app_events() {
        match event {
            AppEvent::Deliver(MessageBatch::List(list)) => delivered += list.messages.len(),
            AppEvent::MissingFromState { count, .. } => missing += count,
            _ => {}
        }
    }
    (delivered, missing)
}

/// Returns a requester that held a multicast which its provider skipped at a merge. If `overtaken`,
/// the state contains the next multicast of the same sender.
fn fetch_across_merge(overtaken: bool) -> TestStack {
    let ids = [rgroups_uuid(1), rgroups_uuid(2), id(3)];
    let mut g = [1, 2].map(|n| {
        let mut m = TestStack::without_top_probe(n, rgroups_uuid(n), layers());
        m.install(Arc::new(View::new(1, ids[0], ids)));
        m.event_down(Event::Membership(MembershipEvent::BecomeServer));
        m
    });
    fetch(&mut g[0], Some(ids[1]));
    g[0].arrive(3, numbered(1, "skipped"));
    g[1].event_down(Event::Stability(StabilityEvent::MergeDigest(digest_of(&[(3, 1)]))));
    if overtaken {
        g[1].arrive(3, numbered(2, "in"));
    }
    exchange(&mut g, |_, _, _| false);
    let [(request, to)] = requests(&mut g[1])[..] else { panic!("one request") };
    let answer = AnswerState { op: None, request, to, answer: StateAnswer::Whole(None) };
    g[1].stack.submit(g[1].now, Command::AnswerState(answer));
    exchange(&mut g, |_, _, _| false);
    let [requester, _] = g;
    requester
}

#[test]
fn multicast_skipped_by_provider_is_delivered() {
    assert_eq!(delivered_and_missing(&mut fetch_across_merge(false)), (1, 0));
}

#[test]
fn multicast_overtaken_in_the_state_is_reported() {
    assert_eq!(delivered_and_missing(&mut fetch_across_merge(true)), (0, 1));
}

/// Returns a requester that delivered an ordered message, and received it again during or after the
/// fetch of a state.
fn order_again(during_fetch: bool, in_state: bool) -> TestStack {
    let ids = [2, 1].map(rgroups_uuid);
    let [mut sequencer, mut m] = [2, 1].map(|n| {
        let layers: [Box<dyn Protocol>; 3] = [
            Box::new(Sequencer::new(SequencerConfig::default())),
            Box::new(StateTransfer::new(StateTransferConfig::default())),
            Box::new(Admission::new(AdmissionConfig::default())),
        ];
        let mut m = TestStack::without_top_probe(n, rgroups_uuid(n), layers.into());
        m.install(Arc::new(View::new(1, ids[0], ids)));
        m
    });
    sequencer.send(wire::Message::multicast(Body::bytes("twice")), None);
    let ordered = sequencer.sent().remove(0);
    let at = |seqno| {
        ordered.clone().with_header(ProtId::NAKACK2, Header::NakAck(NakAckHeader::Msg(seqno)))
    };
    m.arrive(2, at(1));
    assert_eq!(delivered_and_missing(&mut m), (1, 0));

    fetch(&mut m, None);
    let mut state =
        response(&[(ids[0], SeqnoPair::default())].into_iter().collect(), Some("state"));
    state.src = Some(ids[0].into());
    state.dest = Some(ids[1].into());
    if in_state {
        state.headers.put_extension(Extension::StateOrdered([(ids[0], 1)].into()));
    }
    let arrivals = if during_fetch { [at(2), state] } else { [state, at(2)] };
    for message in arrivals {
        m.arrive(2, message);
    }
    m
}

#[test]
fn message_ordered_again_is_reported_unless_in_the_state() {
    for during_fetch in [false, true] {
        assert_eq!(delivered_and_missing(&mut order_again(during_fetch, false)), (0, 1));
        assert_eq!(delivered_and_missing(&mut order_again(during_fetch, true)), (0, 0));
    }
}

#[test]
fn provided_state_has_a_gap_for_a_discarded_second_copy() {
    let mut m = order_again(false, false);
    let [sequencer, local] = [2, 1].map(rgroups_uuid);
    let mut request = request(None);
    (request.src, request.dest) = (Some(sequencer.into()), Some(local.into()));
    m.arrive(2, request);
    let [(request, to)] = requests(&mut m)[..] else { panic!("one request") };
    let answer = AnswerState { op: Some(OP), request, to, answer: StateAnswer::Whole(None) };
    m.stack.submit(m.now, Command::AnswerState(answer));
    let sent = m.sent();
    let mut extensions = sent.iter().flat_map(|message| message.headers.extensions());
    let gaps = extensions.find_map(|extension| match extension {
        Extension::StateContents(contents) => Some(&contents.gaps),
        _ => None,
    });
    assert!(
        gaps.is_some_and(|gaps| gaps.iter().any(|gap| (gap.0, gap.2) == (sequencer, 2))),
        "{gaps:?}"
    );
}
