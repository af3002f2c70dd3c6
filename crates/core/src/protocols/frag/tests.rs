//! Tests that fragmentation is transparent, except for memory use and packet sizes.

use super::*;
use crate::protocols::flow::{MfcConfig, UfcConfig};
use crate::protocols::reliable::{
    Nakack2Config, ReliableMulticast, ReliableUnicast, Unicast3Config,
};
use crate::testing::cluster::{Cluster, rgroups_uuid};
use crate::testing::test_stack::{TestStack, id, view};
use crate::types::attributes::ByteSize;
use crate::wire::header::{FragHeader, NakAckHeader, UnicastHeader};
use crate::wire::{Body, Flags, Header, ProtId};
use crate::{OpId, Pool, Rng, StabilityEvent, Time, Uuid};
use alloc::boxed::Box;
use bytes::Bytes;
use core::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn frag2(size: u64) -> Box<dyn Protocol> {
    Box::new(Frag2::new(Frag2Config { frag_size: ByteSize(size) }))
}

/// Returns two members with `credit` bytes of flow control credit and the given fragment size.
fn cluster(credit: u64, frag_size: u64) -> Cluster {
    let max_credits = ByteSize(credit);
    let (mfc, ufc) = (
        MfcConfig { max_credits, ..MfcConfig::default() },
        UfcConfig { max_credits, ..UfcConfig::default() },
    );
    Cluster::new(2, &mfc, &ufc, frag_size)
}

/// Returns `n` bytes of a pattern that reveals misplaced fragments.
fn pattern(n: usize) -> Bytes {
    (0..n).map(|i| (i * 31 + i / 256) as u8).collect::<Vec<u8>>().into()
}

fn fragments(m: wire::Message, size: usize) -> Vec<wire::Message> {
    split::fragments(Variant::Frag2, m, 7, size)
}

/// Returns a control unicast from member 1 to member 2.
fn control_unicast(length: usize) -> wire::Message {
    let m = wire::Message::unicast(id(2), Body::bytes(pattern(length))).into_control();
    wire::Message { src: Some(id(1).into()), ..m.with_header(ProtId::RSVP, Header::Heartbeat) }
}

#[test]
fn run_has_the_same_fragments_as_individual_messages() {
    for length in [101, 200, 201, 25_500] {
        let whole = control_unicast(length);
        let (first, run) = split::as_run(&whole, 7, 100, id(1)).expect("a run");
        let rest = run.into_messages().map(|m| wire::Message { src: whole.src.clone(), ..m.wire });
        let all: Vec<_> = core::iter::once(first).chain(rest).collect();
        assert_eq!(all, fragments(whole, 100));
    }
}

#[test]
fn only_control_unicasts_with_few_fragments_form_a_run() {
    let control = control_unicast(250);
    for (case, m) in [
        ("256 fragments", control_unicast(25_501)),
        ("out of band", control.clone().with_flags(Flags::OOB)),
        ("of the application", wire::Message { hints: Hints::default(), ..control.clone() }),
        ("multicast", wire::Message { dest: None, ..control.clone() }),
        ("to its sender", wire::Message { dest: Some(id(1).into()), ..control.clone() }),
    ] {
        assert!(split::as_run(&m, 7, 100, id(1)).is_none(), "{case}");
    }
}

#[test]
fn every_variant_restores_bytes_and_objects_in_any_order() {
    let frag_size = ByteSize(100);
    let variants: [FragSettings; 3] = [
        Frag2Config { frag_size }.into(),
        Frag3Config { frag_size }.into(),
        Frag4Config { frag_size }.into(),
    ];
    let object = Body::object(wire::Object::Primitive(wire::Value::Bytes(pattern(250))));
    for (settings, body) in
        variants.iter().flat_map(|v| [(*v, Body::bytes(pattern(250))), (*v, object.clone())])
    {
        let [mut sender, mut receiver] = [1, 2].map(|me| {
            let mut s = TestStack::new(me, [Box::new(Frag2::new(settings)) as _].into());
            s.install(view(1, &[1, 2]));
            s
        });
        sender.send(wire::Message::unicast(id(2), body.clone()).with_flags(Flags::OOB), None);
        let sent = sender.sent();
        assert!(
            sent.len() >= 3 && sent.iter().all(|m| m.headers.get(settings.variant.id()).is_some())
        );
        receiver.arrive_all(1, sent.into_iter().rev());
        let Some(crate::AppEvent::Deliver(crate::MessageBatch::List(list))) =
            receiver.app_events().pop()
        else {
            panic!("{settings:?} delivered nothing")
        };
        assert_eq!(list.messages.iter().map(|m| &m.body).collect::<Vec<_>>(), [&body]);
    }
}

#[test]
fn fragments_equal_those_of_jgroups() {
    use wire::{Decode, Encode};
    let vectors = include_str!("../../../../wire/testdata/vectors.json");
    let vector = |name: &str| {
        let line = vectors.lines().find(|line| line.contains(&std::format!("\"{name}\"")))?;
        let hex = line.split_once("\"hex\":\"")?.1.split_once('"')?.0;
        let byte = |i: usize| u8::from_str_radix(&hex[2 * i..2 * i + 2], 16).ok();
        wire::Message::from_bytes((0..hex.len() / 2).map(byte).collect::<Option<Bytes>>()?).ok()
    };
    let frag_size = ByteSize(20);
    let (frag3, frag4) = (Frag3Config { frag_size }.into(), Frag4Config { frag_size }.into());
    let cases: [(FragSettings, &str); 4] = [
        (frag3, "frag3_bytes50"),
        (frag3, "frag3_object"),
        (frag4, "frag4_bytes50"),
        (frag4, "frag4_object"),
    ];
    for (settings, name) in cases {
        let theirs: Vec<_> = (0..).map_while(|i| vector(&std::format!("{name}_frag{i}"))).collect();
        let mut s = TestStack::new(2, [Box::new(Frag2::new(settings)) as _].into());
        let sender = Uuid::new(0xa000_0000_0000_0001, 0xb000_0000_0000_0011).into();
        s.arrive_all(
            1,
            theirs.iter().map(|m| wire::Message { src: Some(Clone::clone(&sender)), ..m.clone() }),
        );
        let Some(crate::AppEvent::Deliver(crate::MessageBatch::List(list))) = s.app_events().pop()
        else {
            panic!("{name} was not reassembled")
        };
        let id = theirs[0].headers.fragment().expect("a fragment").id;
        let ours = split::fragments(settings.variant, list.messages[0].wire.clone(), id, 20);
        let content = |m: &wire::Message| (m.headers.to_bytes(), m.body.clone());
        assert!(ours.iter().map(content).eq(theirs.iter().map(content)), "{name}: {ours:?}");
    }
}

#[test]
fn only_messages_above_frag_size_are_split() {
    let mut s = TestStack::new(1, [frag2(100)].into());
    s.install(view(1, &[1, 2]));
    s.send(wire::Message::unicast(id(2), Body::bytes(pattern(100))), None);
    s.send(wire::Message::unicast(id(2), Body::bytes(pattern(101))), None);
    let lengths: Vec<usize> = s.sent().iter().map(wire::Message::length).collect();
    assert_eq!(lengths, [100, 100, 1]);
}

#[test]
fn fragments_share_buffer_and_first_has_headers() {
    let payload = pattern(250);
    let rsvp =
        crate::wire::header::RsvpHeader { kind: crate::wire::header::RsvpKind::Request, id: 3 };
    let m = wire::Message::multicast(Body::bytes(payload.clone()))
        .with_flags(Flags::OOB)
        .with_header(ProtId::RSVP, Header::Rsvp(rsvp));
    let list = fragments(m, 100);
    assert_eq!(list.len(), 3);
    for (i, f) in list.iter().enumerate() {
        let part = f.body.as_bytes().expect("a byte payload");
        assert_eq!(part.as_ptr(), payload[i * 100..].as_ptr());
        assert_eq!(f.headers.get(ProtId::RSVP).is_some(), i == 0);
        assert_eq!(f.flags, Flags::OOB);
    }
}

#[test]
fn the_send_ends_when_the_first_fragment_is_admitted() {
    let mut c = cluster(100_000, 10_000);
    c.consuming[1] = false;
    let op = c.unicast(0, 1, 1_000_000, 1);
    c.run(SECOND);
    assert!(c.sent(0, op));
    assert!(c.members[0].stack.tokens_outstanding() == 0);
}

#[test]
fn a_message_larger_than_the_credit_arrives() {
    let mut c = cluster(100_000, 10_000);
    c.multicast_filled(0, 1_000_000, 1);
    c.unicast(0, 1, 1_000_000, 2);
    c.run(SECOND);
    let sizes: Vec<(usize, u8)> = c.delivered[1].iter().map(|(_, b)| (b.len(), b[0])).collect();
    assert_eq!(sizes, [(1_000_000, 1), (1_000_000, 2)]);
    assert_eq!(c.delivered[0].len(), 1, "the loopback message");
}

#[test]
fn stalled_receiver_holds_one_message_plus_max_credits() {
    let mut c = cluster(100_000, 10_000);
    c.consuming[1] = false;
    for fill in 0..5 {
        c.unicast(0, 1, 1_000_000, fill);
    }
    c.run(20 * SECOND);
    let whole: u64 = c.delivered[1].iter().map(|(_, b)| b.len() as u64).sum();
    let held = whole + c.gauge(1, "FRAG2", "reassembly_bytes");
    assert_eq!(whole, 1_000_000);
    assert!(held <= 1_100_000, "{held}");
    // Consuming it admits exactly one more message.
    c.take_one(1);
    c.run(SECOND);
    assert_eq!(c.delivered[1].len(), 2);
    c.resume(1);
    c.run(10 * SECOND);
    assert_eq!(c.delivered[1].len(), 5);
}

#[test]
fn credit_is_restored_after_large_messages() {
    let mut c = cluster(100_000, 10_000);
    for fill in 0..3 {
        c.unicast(0, 1, 333_333, fill);
    }
    c.run(SECOND);
    let (a, b) = (c.account(0, Pool::Unicast, 1), c.account(1, Pool::Unicast, 0));
    assert_eq!((b.unconsumed, a.balance + b.ungranted), (0, 100_000));
}

#[test]
fn withdrawal_removes_all_fragments() {
    let mut c = cluster(100_000, 10_000);
    c.consuming[1] = false;
    c.unicast(0, 1, 100_000, 1);
    c.step();
    // The first message is complete and unconsumed, so the second uses up the credit and blocks.
    c.unicast(0, 1, 150_000, 2);
    let op = c.unicast(0, 1, 500_000, 3);
    c.step();
    assert_eq!(c.result(0, op), None);
    c.cancel(0, op);
    c.step();
    assert_eq!(c.refusal(0, op), Some(&SendRefusal::Withdrawn));
    assert!(c.gauge(0, "UFC", "waiting_bytes") <= 150_000);
    c.resume(1);
    c.run(10 * SECOND);
    assert_eq!(c.delivered[1].len(), 2);
}

#[test]
fn a_refused_try_sends_no_fragment() {
    let mut c = cluster(100_000, 10_000);
    c.consuming[1] = false;
    c.unicast(0, 1, 10_000, 1);
    c.unicast(0, 1, 85_000, 1);
    let to = rgroups_uuid(2);
    let m = wire::Message::unicast(to, Body::bytes(pattern(50_000)));
    let op = c.send_with(0, m, |s| s.try_only = true);
    c.step();
    assert_eq!(c.refusal(0, op), Some(&SendRefusal::WouldBlock { by: [to].into() }));
    assert_eq!(c.account(0, Pool::Unicast, 1).waiting, 0);
}

#[test]
fn non_byte_messages_survive_fragmentation() {
    let mut c = cluster(100_000, 100);
    let part = |n: usize| wire::Message { body: Body::bytes(pattern(n)), ..<_>::default() };
    let m = wire::Message::multicast(Body::Composite([part(150), part(90)].into()));
    c.consuming[1] = false;
    c.send(0, m);
    c.step();
    let got = &c.unread[1][0].messages[0].wire;
    let Body::Composite(parts) = &got.body else { panic!("a composite message was sent") };
    let lengths: Vec<usize> = parts.iter().map(wire::Message::length).collect();
    assert_eq!(lengths, [150, 90]);
    assert_eq!(got.src.as_ref().and_then(wire::Address::uuid), Some(rgroups_uuid(1)));
}

#[test]
fn message_takes_the_place_of_its_last_fragment() {
    let mut s = TestStack::new(1, [frag2(100)].into());
    s.install(view(1, &[1, 2]));
    let small = |b: u8| wire::Message::multicast(Body::bytes([b].to_vec()));
    let mut frame: Vec<wire::Message> = [small(1), small(2)].into();
    frame.extend(fragments(wire::Message::multicast(Body::bytes([3].repeat(250))), 100));
    frame.push(small(4));
    s.arrive_all(2, frame);
    let order: Vec<u8> = s.delivered().iter().map(|(_, b)| b[0]).collect();
    assert_eq!(order, [1, 2, 3, 4]);
}

#[test]
fn fragments_reassemble_in_any_order() {
    let mut rng = Rng::new(5);
    for _ in 0..50 {
        let mut s = TestStack::new(1, [frag2(100)].into());
        s.install(view(1, &[1, 2]));
        let m = wire::Message::multicast(Body::bytes(pattern(1234))).with_flags(Flags::OOB);
        let mut list = fragments(m, 100);
        rng.shuffle(&mut list);
        for f in list {
            s.arrive(2, f);
        }
        assert_eq!(s.delivered(), [(id(2), pattern(1234))]);
    }
}

#[test]
fn malformed_fragments_are_dropped_and_counted() {
    let mut s = TestStack::new(1, [frag2(100)].into());
    s.install(view(1, &[1, 2]));
    let with = |frag: i32, total: i32| {
        let h = FragHeader { id: 9, frag, total, needs_deserialization: true, original_type: 0 };
        wire::Message::multicast(Body::bytes(&b"xx"[..]))
            .with_header(ProtId::FRAG2, Header::Frag(h))
    };
    for m in [with(-1, 2), with(2, 2), with(0, 0), with(0, i32::MAX), with(1, 3)] {
        s.arrive(2, m);
    }
    assert_eq!(s.stack.dropped(DropReason::Malformed), 4);
    s.arrive(2, with(0, i32::MAX));
    assert_eq!(s.stack.dropped(DropReason::Duplicate), 1);
    assert!(s.delivered().is_empty());
}

#[test]
fn an_announced_size_costs_no_memory() {
    let mut a = Assembler::default();
    let h = FragHeader {
        id: 1,
        frag: 0,
        total: i32::MAX,
        needs_deserialization: false,
        original_type: 0,
    };
    let m = Message::from(wire::Message::multicast(Body::bytes(pattern(60_000))));
    let _ = a.add((id(2), (true, false)), h, m, None, crate::Time::ZERO, |_, _| None);
    assert_eq!(a.bytes(), 60_000);
}

#[test]
fn incomplete_messages_are_dropped_when_sender_leaves() {
    let mut s = TestStack::new(1, [frag2(100)].into());
    s.install(view(1, &[1, 2]));
    let list = fragments(wire::Message::multicast(Body::bytes(pattern(250))), 100);
    s.arrive(2, list[0].clone());
    s.install(view(2, &[1]));
    let mut left = 1;
    s.stack.inspect(&mut |_, n, v| {
        if n == "reassembly_messages" {
            left = v;
        }
    });
    assert_eq!(left, 0);
}

#[test]
fn new_connection_discards_incomplete_messages() {
    let unicast = ReliableUnicast::new(Unicast3Config::default());
    let mut s = TestStack::new(1, [Box::new(unicast) as Box<dyn Protocol>, frag2(100)].into());
    let peer = rgroups_uuid(2);
    s.install(crate::View { members: [id(1), peer].into(), ..(*view(1, &[1])).clone() }.into());
    let mut kept_after = |mut m: wire::Message, conn_id, seqno| {
        let header = UnicastHeader::Data { seqno, conn_id, first: seqno == 1 };
        m.src = Some(peer.into());
        s.arrive(2, m.with_header(ProtId::UNICAST3, Header::Unicast(header)));
        s.run(Duration::ZERO);
        match s.ask(|reply| Query::Reassembling(peer, reply)) {
            Some(bytes) => bytes,
            other => panic!("{other:?}"),
        }
    };
    let message = |size| wire::Message::unicast(id(1), Body::bytes(pattern(size)));
    assert_eq!(kept_after(fragments(message(250), 100).remove(0), 7, 1), 100);
    assert_eq!(kept_after(message(1), 7, 2), 100);
    assert_eq!(kept_after(message(1), 8, 1), 0);
}

/// Returns the messages that member 1 receives, by sender and class. Each payload holds its class,
/// its number and padding.
fn deliveries(seed: u64, frag_size: u64) -> Vec<(Uuid, Bytes)> {
    let mut rng = Rng::new(seed);
    let mut c = cluster(20_000, frag_size);
    for n in 0..80u8 {
        let from = rng.below(2) as usize;
        let (to_all, oob) = (rng.chance(0.5), rng.chance(0.2));
        let mut payload = Vec::from([u8::from(to_all) * 2 + u8::from(oob), n]);
        payload.resize(rng.between(2, 5000) as usize, n);
        let dest = (!to_all).then(|| c.id(1 - from).into());
        let mut m = wire::Message { dest, body: Body::bytes(payload), ..<_>::default() };
        if oob {
            m.flags |= Flags::OOB;
        }
        if to_all && rng.chance(0.2) {
            m.hints |= Hints::DONT_LOOPBACK;
        }
        if rng.chance(0.2) {
            m.flags |= Flags::NO_FC;
        }
        c.send(from, m);
        if rng.chance(0.1) {
            c.step();
        }
    }
    c.run(20 * SECOND);
    // The order is unspecified across senders and classes, and for the few exempt messages.
    let mut all = c.delivered[1].clone();
    all.sort_by_key(|(m, b)| (*m, b[0]));
    all
}

#[test]
fn skipped_multicasts_discard_incomplete_messages() {
    let multicast = ReliableMulticast::new(Nakack2Config::default());
    let mut s = TestStack::new(1, [Box::new(multicast) as Box<dyn Protocol>, frag2(100)].into());
    s.install(view(1, &[1, 2]));
    s.event_down(Event::Membership(MembershipEvent::BecomeServer));
    let first = fragments(wire::Message::multicast(Body::bytes(pattern(250))), 100).remove(0);
    s.arrive(2, first.with_header(ProtId::NAKACK2, Header::NakAck(NakAckHeader::Msg(1))));
    let mut kept_after_merge_at = |seqno| {
        let pair = wire::SeqnoPair { delivered: seqno, received: seqno };
        let digest = [(id(2), pair)].into_iter().collect();
        s.event_down(Event::Stability(StabilityEvent::MergeDigest(digest)));
        s.run(Duration::ZERO);
        s.ask(|reply| Query::Reassembling(id(2), reply))
    };
    assert_eq!(kept_after_merge_at(1), Some(100));
    assert_eq!(kept_after_merge_at(2), Some(0));
}

#[test]
fn deliveries_are_the_same_with_and_without_fragmentation() {
    for seed in 0..20 {
        let sorted = |mut l: Vec<(Uuid, Bytes)>| {
            l.sort_by_key(|(m, b)| (*m, b[0], b[1]));
            l
        };
        let (fragmented, whole) = (deliveries(seed, 700), deliveries(seed, 10_000));
        assert!(sorted(fragmented) == sorted(whole), "seed {seed}");
    }
}

#[test]
fn regular_messages_of_any_size_stay_in_order() {
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let mut c = cluster(20_000, 700);
        for n in 0..60u8 {
            let size = rng.between(1, 5000) as usize;
            c.unicast(0, 1, size, n);
        }
        c.run(20 * SECOND);
        let order: Vec<u8> = c.delivered[1].iter().map(|(_, b)| b[0]).collect();
        assert_eq!(order, (0..60).collect::<Vec<u8>>(), "seed {seed}");
    }
}

#[test]
fn interleaved_messages_do_not_block_each_other() {
    // Two threads of a JGroups sender interleave the fragments of two messages. Neither message is
    // complete, so credit is returned for both.
    let mut a = Assembler::default();
    let receipt = crate::Receipt { pool: Pool::Unicast, epoch: 1, bytes: 100, ..<_>::default() };
    for frag in 0..2 {
        for id in [1, 2] {
            let (needs_deserialization, original_type) = (false, 0);
            let f = FragHeader { id, frag, total: 3, needs_deserialization, original_type };
            let mut m = Message::from(wire::Message::multicast(Body::bytes(pattern(100))));
            m.receipt = receipt;
            let _ =
                a.add((rgroups_uuid(1), (false, false)), f, m, None, crate::Time::ZERO, |_, _| {
                    None
                });
        }
    }
    assert_eq!(a.freed.iter().map(|c| c.bytes).sum::<u64>(), 400);
}

#[test]
fn credit_is_withheld_behind_an_unconsumed_message() {
    let mut a = Assembler::default();
    let receipt = crate::Receipt { pool: Pool::Unicast, epoch: 1, bytes: 100, ..<_>::default() };
    let mut serial = None;
    for (id, frag) in [(1, 0), (1, 1), (2, 0), (2, 1)] {
        let (needs_deserialization, original_type) = (false, 0);
        let f = FragHeader { id, frag, total: 1 + id as i32, needs_deserialization, original_type };
        let mut m = Message::from(wire::Message::multicast(Body::bytes(pattern(100))));
        m.receipt = receipt;
        if let Ok(Some(whole)) =
            a.add((rgroups_uuid(1), (false, false)), f, m, None, crate::Time::ZERO, |_, _| None)
        {
            serial = whole.receipt.reassembled;
        }
    }
    let sum = |l: &[Consumed]| l.iter().map(|c| c.bytes).sum::<u64>();
    assert_eq!(sum(&a.freed), 100, "the message inherits the last fragment's receipt");
    a.freed.clear();
    a.release(rgroups_uuid(1), serial.expect("one is complete"));
    assert_eq!(sum(&a.freed), 200);
}

#[test]
fn deadline_applies_only_before_admission() {
    let mut c = cluster(100_000, 10_000);
    c.consuming[1] = false;
    let to = rgroups_uuid(2);
    let m = || wire::Message::unicast(to, Body::bytes(pattern(300_000)));
    let deadline = Some(Time::ZERO + SECOND);
    let first: OpId = c.send_with(0, m(), |s| s.deadline = deadline);
    let second = c.send_with(0, m(), |s| s.deadline = deadline);
    let third = c.send_with(0, m(), |s| s.deadline = deadline);
    c.run(2 * SECOND);
    assert!(c.sent(0, first));
    assert!(c.sent(0, second));
    assert_eq!(c.refusal(0, third), Some(&SendRefusal::NotSent { by: [to].into() }));
    c.resume(1);
    c.run(5 * SECOND);
    assert_eq!(c.delivered[1].len(), 2);
}

#[test]
fn unreliable_message_expires_unless_its_fragments_keep_arriving() {
    for (gap, delivered) in [(25, 1), (61, 0)] {
        let mut s = TestStack::new(1, [frag2(100)].into());
        s.install(view(1, &[1, 2]));
        let large = wire::Message::multicast(Body::bytes(pattern(550)));
        let unreliable = large.with_flags(Flags::NO_RELIABILITY);
        for fragment in split::fragments(Variant::Frag2, unreliable, 1, 100) {
            s.arrive(2, fragment);
            s.run(Duration::from_secs(gap));
        }
        assert_eq!(s.delivered().len(), delivered);
    }
}

#[test]
fn incomplete_unreliable_messages_do_not_block_others() {
    let mut s = TestStack::new(1, [frag2(100)].into());
    s.install(view(1, &[1, 2]));
    let large = wire::Message::multicast(Body::bytes(pattern(150)));
    for n in 10..2_000 {
        let unreliable = large.clone().with_flags(Flags::NO_RELIABILITY);
        s.arrive(2, split::fragments(Variant::Frag2, unreliable, n, 100).remove(0));
    }
    s.arrive_all(2, fragments(large, 100));
    assert_eq!(s.delivered().len(), 1);
}
