//! Members retain exactly the messages that are not stable (S0-21, S0-22).

use super::*;
use crate::StabilityEvent;

#[test]
fn receivers_retain_and_retransmit_delivered_messages() {
    let mut g = group(&[1, 2, 3], &tcp());
    for n in 1..=3 {
        g[0].send(text(&n.to_string()), None);
    }
    exchange(&mut g, |_, to, m| to == id(3) && seqno_of(m) == Some(2));
    assert_eq!(windows(&g[1], 1).messages, 3);
    // Member 3 asks member 2 for a message of member 1.
    let list: wire::SeqnoList = [2].into_iter().collect();
    let header = Header::NakAck(NakAckHeader::XmitReq(Some(id(1).into())));
    g[1].arrive(3, retransmit::request(id(2).into(), ProtId::NAKACK2, header, list));
    let response = g[1].sent().remove(0);
    assert_eq!(response.src, Some(id(1).into()));
    g[2].arrive(1, response);
    assert_eq!(delivered_texts(&mut g[2]), ["1", "2", "3"]);
}

#[test]
fn stability_empties_every_window() {
    let mut g = group(&[1, 2], &tcp());
    for n in 1..=100 {
        g[0].send(text(&n.to_string()), None);
    }
    exchange(&mut g, |_, _, _| false);
    for m in &mut g {
        m.event_down(Event::Stability(StabilityEvent::Stable(digest_from(&[
            (1, 100, 100),
            (2, 0, 0),
        ]))));
        assert_eq!((gauge(m, "num_kept_messages"), gauge(m, "size_of_all_messages")), (0, 0));
    }
}

#[test]
fn purge_stops_at_the_delivered_watermark() {
    let mut b = member(2, &[1, 2], tcp());
    for n in [1, 2, 4] {
        b.arrive(1, numbered(n, text("")));
    }
    b.event_down(Event::Stability(StabilityEvent::Stable(digest_from(&[(1, 4, 4), (2, 0, 0)]))));
    assert_eq!((windows(&b, 1).low, windows(&b, 1).messages), (2, 1));
    b.arrive(1, numbered(3, text("3")));
    assert_eq!(windows(&b, 1).delivered, 4);
}

#[test]
fn request_for_a_stable_message_is_counted_and_ignored() {
    let mut a = member(1, &[1, 2], tcp());
    a.send(text("x"), None);
    a.event_down(Event::Stability(StabilityEvent::Stable(digest_from(&[(1, 1, 1), (2, 0, 0)]))));
    a.sent();
    let list: wire::SeqnoList = [1].into_iter().collect();
    let header = Header::NakAck(NakAckHeader::XmitReq(Some(id(1).into())));
    a.arrive(2, retransmit::request(id(1).into(), ProtId::NAKACK2, header, list));
    assert!(a.sent().is_empty());
    assert_eq!(gauge(&a, "not_found"), 1);
}

#[test]
fn retained_messages_are_bounded() {
    let config = Nakack2Config { retain_limit: ByteSize(10_000), ..tcp() };
    let mut b = member(2, &[1, 2], config);
    for n in 1..=30 {
        let m = wire::Message::multicast(Body::bytes(alloc::vec![0u8; 1000]));
        b.arrive(1, numbered(n, m));
    }
    assert_eq!(windows(&b, 1).bytes, 10_000);
    assert_eq!(gauge(&b, "evicted_unstable_messages"), 20);
}

#[test]
fn discard_delivered_msgs_retains_nothing() {
    let config = Nakack2Config { discard_delivered_msgs: true, ..tcp() };
    let mut b = member(2, &[1, 2], config);
    b.arrive_all(1, [numbered(1, text("1")), numbered(2, text("2"))]);
    assert_eq!(delivered_texts(&mut b), ["1", "2"]);
    assert_eq!(windows(&b, 1).messages, 0);
}

#[cfg(feature = "mutants")]
#[test]
fn mutant_purges_unstable_messages() {
    let mut a = member(1, &[1, 2], tcp());
    a.stack.enable_mutant(crate::stack::mutants::Mutant::WindowPurgedTooEarly);
    a.send(text("x"), None);
    a.event_down(Event::Stability(StabilityEvent::Stable(digest_from(&[(1, 0, 1), (2, 0, 0)]))));
    assert_eq!(windows(&a, 1).messages, 0);
}
