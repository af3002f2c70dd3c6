//! Tests with a single sequencer.

use super::*;
use crate::OpId;
use crate::wire::{Encode, Hints};

#[test]
fn all_members_deliver_in_sequencer_order() {
    let mut g = group(3);
    // The forwards of 2 and 3 are concurrent; the message of 1 is ordered after them.
    multicast_text(&mut g[2], "c1");
    multicast_text(&mut g[1], "b1");
    multicast_text(&mut g[2], "c2");
    exchange(&mut g, no_loss);
    multicast_text(&mut g[0], "a1");
    exchange(&mut g, no_loss);
    let first = delivered(&mut g[0]);
    assert_eq!(first.len(), 4);
    assert_eq!(first.last(), Some(&(1, "a1".into())));
    assert_eq!(delivered(&mut g[1]), first);
    assert_eq!(delivered(&mut g[2]), first);
    assert!(g.iter().all(|m| gauge(m, "forward_table_size") == 0));
}

#[test]
fn own_message_is_delivered_once_it_is_ordered() {
    let mut g = group(2);
    multicast_text(&mut g[1], "b1");
    assert_eq!(texts(&mut g[1]), [""; 0]);
    assert_eq!(gauge(&g[1], "forward_table_size"), 1);
    exchange(&mut g, no_loss);
    assert_eq!(delivered(&mut g[1]), [(2, "b1".into())]);
}

#[test]
fn forward_payload_matches_jgroups() {
    // The wire test vector "sequencer_forward", with seqno 1.
    let me = Uuid::new(0xa000_0000_0000_0002, 0xb000_0000_0000_0022);
    let coordinator = Uuid::new(0xa000_0000_0000_0001, 0xb000_0000_0000_0011);
    let mut m = member(2, me);
    m.install(Arc::new(View::new(1, coordinator, [coordinator, me])));
    multicast_text(&mut m, "seq");
    let sent = m.sent();
    let payload = "000002000002b000000000000022a00000000000000200010013003d040101000000000\
                   3736571";
    let hex: String =
        sent[0].body.as_bytes().expect("a payload").iter().fold(String::new(), |mut hex, b| {
            use core::fmt::Write;
            write!(hex, "{b:02x}").expect("text");
            hex
        });
    assert_eq!(hex, payload);
    assert_eq!(sent[0].dest, Some(coordinator.into()));
}

#[test]
fn unordered_multicasts_and_unicasts_bypass_the_sequencer() {
    let mut g = group(2);
    for flags in [Flags::OOB, Flags::NO_TOTAL_ORDER, Flags::NO_RELIABILITY] {
        g[1].send(Wire::multicast(Body::bytes("past")).with_flags(flags), None);
    }
    g[1].send(Wire::unicast(rgroups_uuid(1), Body::bytes("one")), None);
    let sent = g[1].sent();
    assert_eq!(sent.len(), 4);
    assert!(sent.iter().all(|m| m.headers.get(ProtId::SEQUENCER).is_none()));
    g[0].arrive(2, Wire { src: Some(rgroups_uuid(2).into()), ..sent[0].clone() });
    assert_eq!(texts(&mut g[0]), ["past"]);
}

#[test]
fn sequencer_multicasts_own_messages_unwrapped() {
    let mut g = group(2);
    multicast_text(&mut g[0], "a1");
    let sent = g[0].sent();
    assert_eq!(header(&sent[0]), (SequencerKind::Bcast, 1, false));
    assert_eq!(sent[0].body, Body::bytes("a1"));
}

#[test]
fn unordered_message_keeps_its_place_in_a_batch() {
    let mut g = group(2);
    multicast_text(&mut g[0], "a1");
    let ordered = g[0].sent().remove(0);
    let plain = Wire::multicast(Body::bytes("plain")).with_flags(Flags::NO_TOTAL_ORDER);
    let src = Some(rgroups_uuid(1).into());
    let all = [ordered, plain].map(|m| Wire { src: src.clone(), ..m });
    g[1].arrive_all(1, all);
    assert_eq!(texts(&mut g[1]), ["a1", "plain"]);
}

#[test]
fn ordered_message_honours_dont_loopback() {
    let mut g = group(2);
    for i in 0..2 {
        let mut m = Wire::multicast(Body::bytes("x"));
        m.hints |= Hints::DONT_LOOPBACK;
        g[i].send(m, None);
        exchange(&mut g, no_loss);
        assert_eq!(delivered(&mut g[i]), []);
        assert_eq!(texts(&mut g[1 - i]), ["x"]);
        assert_eq!(gauge(&g[i], "forward_table_size"), 0);
    }
}

#[test]
fn single_member_delivers_ordered_messages_immediately() {
    let mut g = group(1);
    multicast_text(&mut g[0], "a1");
    multicast_text(&mut g[0], "a2");
    assert_eq!(texts(&mut g[0]), ["a1", "a2"]);
}

#[test]
fn ordered_send_completes_when_forwarded() {
    let mut g = group(2);
    for m in &mut g {
        m.send(Wire::multicast(Body::bytes("x")), Some(OpId(1)));
        assert_eq!(m.stack.tokens_outstanding(), 0);
    }
}

#[test]
fn malformed_ordered_messages_are_dropped() {
    let mut g = group(2);
    multicast_text(&mut g[1], "b1");
    let forward = g[1].sent().remove(0);
    let payload = forward.body.as_bytes().expect("a payload").clone();
    let mut encoded = Vec::new();
    forward.encode(&mut encoded);
    for kind in [SequencerKind::Forward, SequencerKind::Flush, SequencerKind::WrappedBcast] {
        for cut in 0..payload.len() {
            let m = Wire { src: Some(rgroups_uuid(1).into()), ..Wire::default() }
                .with_header(ProtId::SEQUENCER, Sequencer::header(kind, 1, false));
            let m = Wire { body: Body::bytes(payload.slice(..cut)), ..m };
            g[1].arrive(1, m.clone());
            g[1].arrive(1, Wire { dest: Some(rgroups_uuid(2).into()), ..m });
        }
        let m = Wire { src: Some(rgroups_uuid(1).into()), ..Wire::default() };
        g[1].arrive(1, m.with_header(ProtId::SEQUENCER, Sequencer::header(kind, 1, true)));
    }
    assert_eq!(delivered(&mut g[1]), []);
    // The sequencer names a non-member as the author, or orders a message repeatedly.
    let non_member = Wire { src: Some(rgroups_uuid(9).into()), ..Wire::default() }
        .with_header(ProtId::SEQUENCER, Sequencer::header(SequencerKind::WrappedBcast, 1, false));
    for (inner, times) in
        [(non_member.clone(), 1), (Wire { src: Some(rgroups_uuid(2).into()), ..non_member }, 3)]
    {
        let mut bytes = Vec::new();
        inner.encode(&mut bytes);
        let m =
            Wire { src: Some(rgroups_uuid(1).into()), body: Body::bytes(bytes), ..Wire::default() };
        let h = Sequencer::header(SequencerKind::WrappedBcast, 1, false);
        for _ in 0..times {
            g[1].arrive(1, m.clone().with_header(ProtId::SEQUENCER, h.clone()));
        }
    }
    assert_eq!(delivered(&mut g[1]).len(), 1);
    assert_eq!(gauge(&g[1], "duplicates"), 2);
}

#[test]
fn stop_clears_tokens_and_forward_table() {
    let mut g = group(3);
    g[2].send(Wire::multicast(Body::bytes("x")), Some(OpId(1)));
    let now = g[2].now;
    g[2].stack.stop(now);
    assert_eq!(g[2].stack.tokens_outstanding(), 0);
    assert_eq!(gauge(&g[2], "forward_table_size"), 0);
}
