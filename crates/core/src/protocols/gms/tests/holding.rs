//! Tests of messages from senders that are not in the view. GMS holds their unicasts until a view
//! contains the sender.
//!
//! A held message counts as at least 128 bytes against the limits.

use super::*;
use crate::protocols::gms::payload;
use crate::testing::test_stack::view;
use crate::types::attributes::ByteSize;

/// Returns a unicast to member `m` whose payload is the byte `n`.
fn to(m: u64, n: u8) -> wire::Message {
    wire::Message::unicast(id(m), wire::Body::bytes(Vec::from([n])))
}

fn payloads(c: &mut Cluster, m: u64) -> Vec<u8> {
    c.at(m).delivered().iter().map(|(_, b)| b[0]).collect()
}

#[test]
fn early_unicasts_are_held_in_order() {
    let mut c = Cluster::formed(2);
    for n in 1..=3 {
        c.at(2).arrive(3, to(2, n));
    }
    assert!(payloads(&mut c, 2).is_empty());
    c.at(2).arrive(1, payload::view_multicast(&view(2, &[1, 2, 3]), None).wire);
    c.at(2).arrive(3, to(2, 4));
    assert_eq!(payloads(&mut c, 2), [1, 2, 3, 4]);
}

#[test]
fn view_precedes_held_unicasts() {
    let mut c = Cluster::formed(2);
    c.at(2).arrive(3, to(2, 1));
    c.at(2).arrive(1, payload::view_multicast(&view(2, &[1, 2, 3]), None).wire);
    let events = c.at(2).app_events();
    assert!(matches!(&events[..], [AppEvent::View(_), AppEvent::Deliver(_)]));
}

#[test]
fn joiner_holds_unicasts_until_first_view() {
    let mut c = Cluster::idle(0);
    c.discovery_results.lock().unwrap().push(found(1, true, true));
    c.add(9, GmsConfig::default());
    c.at(9).arrive(1, to(9, 1));
    assert!(payloads(&mut c, 9).is_empty());
    let v = view(4, &[1, 9]);
    let digest = v.members.iter().map(|m| (*m, SeqnoPair::default())).collect();
    let answer = payload::join_response(id(9), &v, &digest, wire::Flags::empty()).unwrap();
    c.at(9).arrive(1, answer.wire);
    assert_eq!(payloads(&mut c, 9), [1]);
}

#[test]
fn newest_unicast_is_dropped_at_hold_limit() {
    let config = GmsConfig { max_held_bytes: ByteSize(3 * 128), ..GmsConfig::default() };
    let mut c = Cluster::formed_with(2, &config);
    for n in 1..=4 {
        c.at(2).arrive(3, to(2, n));
    }
    c.at(2).arrive(1, payload::view_multicast(&view(2, &[1, 2, 3]), None).wire);
    assert_eq!(payloads(&mut c, 2), [1, 2, 3]);
}

#[test]
fn held_unicasts_expire_after_a_minute() {
    let mut c = Cluster::formed(1);
    c.at(1).arrive(3, to(1, 1));
    c.at(1).run(ms(60_000));
    c.at(1).arrive(3, payload::join_request(id(1), id(3)).wire);
    c.settle();
    assert_eq!(c.view_members(1), [1, 3]);
    assert!(payloads(&mut c, 1).is_empty());
}

#[test]
fn unicast_from_excluded_member_is_dropped() {
    let mut c = Cluster::formed(3);
    c.kill(3);
    c.suspect(1, &[3]);
    c.settle();
    c.at(1).arrive(3, to(1, 1));
    assert_eq!(c.at(1).stack.dropped(crate::DropReason::NotAMember), 1);
}

/// A completed merge must not cause messages to be held for a member that is excluded after it.
#[test]
fn unicast_from_member_excluded_after_merge_is_dropped() {
    let mut c = Cluster::formed(3);
    c.split(&[3]);
    c.suspect(1, &[3]);
    c.suspect(3, &[1, 2]);
    c.settle();
    c.blocked_links.clear();
    while c.view_members(1) != [1, 2, 3] {
        c.run(ms(100));
    }
    c.kill(3);
    c.suspect(1, &[3]);
    c.settle();
    c.at(1).arrive(3, to(1, 1));
    assert_eq!(c.at(1).stack.dropped(crate::DropReason::NotAMember), 1);
}

#[test]
fn unicasts_from_remote_sites_pass() {
    let mut c = Cluster::formed(1);
    let base = wire::address::FlagsUuid { uuid: id(7), flags: 0 };
    let base = wire::address::ExtendedUuid { base, entries: Vec::new() };
    let site = wire::address::SiteUuid { base, site: Some("lon".into()), name: None };
    let mut m = to(1, 1);
    m.src = Some(wire::Address::Site(Box::new(site)));
    c.at(1).arrive(7, m);
    assert_eq!(payloads(&mut c, 1), [1]);
}

#[test]
fn unreliable_multicast_from_non_member_is_dropped() {
    let mut c = Cluster::formed(2);
    let m = wire::Message::multicast(wire::Body::bytes(Vec::from([1])));
    c.at(2).arrive(3, m.with_flags(wire::Flags::NO_RELIABILITY));
    assert!(payloads(&mut c, 2).is_empty());
    assert_eq!(c.at(2).stack.dropped(crate::DropReason::NotAMember), 1);
}

#[test]
fn unreliable_multicast_from_member_is_delivered() {
    let mut c = Cluster::formed(2);
    let m = wire::Message::multicast(wire::Body::bytes(Vec::from([1])));
    c.at(2).arrive(1, m.with_flags(wire::Flags::NO_RELIABILITY));
    assert_eq!(payloads(&mut c, 2), [1]);
}

/// Returns the unicast with seqno `n` on the first connection of member 3.
fn numbered(n: i64) -> wire::Message {
    let header = wire::header::UnicastHeader::Data { seqno: n, conn_id: 0, first: n == 1 };
    to(1, n as u8).with_header(ProtId::UNICAST3, Header::Unicast(header))
}

/// Returns a cluster over UNICAST3 whose coordinator can hold three messages from a non-member and
/// was sent five.
fn overfull() -> Cluster {
    let config = GmsConfig { max_held_bytes: ByteSize(3 * 128), ..GmsConfig::default() };
    let mut c = Cluster::formed_over(Layers::Reliable, 2, &config);
    for n in 1..=5 {
        c.at(1).arrive(3, numbered(n));
    }
    c
}

#[test]
fn unicasts_over_hold_limit_are_not_acknowledged() {
    let mut c = overfull();
    c.at(1).run(ms(600));
    let sent = c.at(1).sent();
    let to_3 = sent.iter().filter(|m| m.dest == Some(id(3).into()));
    let acked = |m: &wire::Message| match m.headers.get(ProtId::UNICAST3) {
        Some(Header::Unicast(wire::header::UnicastHeader::Ack { seqno, .. })) => Some(*seqno),
        _ => None,
    };
    let acks: Vec<i64> = to_3.filter_map(acked).collect();
    assert_eq!(acks, [3]);
}

#[test]
fn unicasts_over_hold_limit_arrive_by_retransmission() {
    let mut c = overfull();
    c.at(1).arrive(3, payload::join_request(id(1), id(3)).wire);
    c.at(1).run(ms(10));
    for n in 4..=5 {
        c.at(1).arrive(3, numbered(n));
    }
    assert_eq!(payloads(&mut c, 1), [1, 2, 3, 4, 5]);
}
