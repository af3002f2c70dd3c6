//! Tests of STATE_TRANSFER messages and of the conditions that delay a snapshot. The simulator
//! verifies that each snapshot's digest lists exactly the messages that it includes.

mod merging;
mod stream;

use super::*;
use crate::protocols::admission::{Admission, AdmissionConfig};
use crate::protocols::frag::{Frag2, Frag2Config};
use crate::protocols::reliable::{Nakack2Config, ReliableMulticast};
use crate::stack::app::{
    AnswerState, FetchState, FetchedState, StateAnswer, StateFailure, StateOutcome,
};
use crate::testing::cluster::rgroups_uuid;
use crate::testing::test_stack::{TestStack, id, view};
use crate::wire::header::{FragHeader, NakAckHeader, StateTransferHeader, StateTransferKind};
use crate::wire::{Body, Flags, Header, ProtId, SeqnoPair};
use crate::{AppEvent, Command, MembershipEvent, MessageBatch, OpId, Protocol, View};
use alloc::boxed::Box;
use alloc::sync::Arc;
use bytes::Bytes;
use core::time::Duration;

const OP: OpId = OpId(7);
const SECOND: Duration = Duration::from_secs(1);

fn layers() -> Vec<Box<dyn Protocol>> {
    [
        Box::new(ReliableMulticast::new(Nakack2Config::default())) as Box<dyn Protocol>,
        Box::new(Frag2::new(Frag2Config::default())),
        Box::new(StateTransfer::new(StateTransferConfig::default())),
        Box::new(Admission::new(AdmissionConfig::default())),
    ]
    .into()
}

fn message(
    to: Uuid,
    kind: StreamingKind,
    digest: Option<&Digest>,
    body: wire::Body,
) -> crate::Message {
    ProtocolVariant::SingleMessage.message(to, kind, digest, None, body)
}

/// Creates member 1 in a view of members 1, 2 and 3, all with JGroups identities.
fn member() -> TestStack {
    let mut m = TestStack::without_top_probe(1, id(1), layers());
    m.install(view(1, &[1, 2, 3]));
    m.event_down(Event::Membership(MembershipEvent::BecomeServer));
    m
}

fn fetch(m: &mut TestStack, from: Option<Uuid>) {
    let call = FetchState { op: OP, from, timeout: 10 * SECOND };
    m.stack.submit(m.now, Command::FetchState(call));
}

fn state_header(m: &wire::Message) -> Option<&StateTransferHeader> {
    match m.headers.get(ProtId::STATE_TRANSFER)? {
        Header::StateTransfer(h) => Some(h),
        _ => None,
    }
}

fn fetched(m: &mut TestStack) -> Option<Result<Option<FetchedState>, StateFailure>> {
    m.app_events().into_iter().find_map(|ev| match ev {
        AppEvent::StateFetched { op: OP, result } => Some(result),
        _ => None,
    })
}

/// Ends the turn, and returns the id and requester of each `StateRequested` event.
fn requests(m: &mut TestStack) -> Vec<(u64, Uuid)> {
    m.stack.end_turn(m.now);
    let request = |ev| match ev {
        AppEvent::StateRequested { request, by } => Some((request, by)),
        _ => None,
    };
    m.app_events().into_iter().filter_map(request).collect()
}

fn request(digest: Option<&Digest>) -> wire::Message {
    let mut m = message(id(1), StreamingKind::Request, digest, Body::Empty).wire;
    m.flags |= Flags::DONT_BUNDLE | Flags::OOB | Flags::SKIP_BARRIER;
    m
}

fn response(digest: &Digest, state: Option<&'static str>) -> wire::Message {
    let body = Body::Bytes(state.map(|s| Bytes::from_static(s.as_bytes())));
    message(id(1), StreamingKind::Response, Some(digest), body).wire
}

/// Returns a multicast with seqno `n`.
fn numbered(n: i64, text: &'static str) -> wire::Message {
    let body = Body::bytes(text.as_bytes());
    let header = Header::NakAck(NakAckHeader::Msg(n));
    wire::Message::multicast(body).with_header(ProtId::NAKACK2, header)
}

fn fragment(n: i64, frag: i32, total: i32) -> wire::Message {
    let header = FragHeader { id: 1, frag, total, needs_deserialization: false, original_type: 0 };
    numbered(n, "part").with_header(ProtId::FRAG2, Header::Frag(header))
}

fn digest_of(entries: &[(u64, i64)]) -> Digest {
    let pair = |n| SeqnoPair { delivered: n, received: n };
    entries.iter().map(|(m, n)| (id(*m), pair(*n))).collect()
}

#[test]
fn state_request_to_jgroups_has_jgroups_format() {
    let mut m = member();
    fetch(&mut m, None);
    let sent = m.sent();
    let req = sent.iter().find(|m| state_header(m).is_some()).expect("a request");
    assert_eq!(req.dest.as_ref().and_then(wire::Address::uuid), Some(id(2)));
    assert_eq!(req.flags, Flags::DONT_BUNDLE | Flags::OOB | Flags::SKIP_BARRIER);
    assert_eq!(req.body, Body::Empty);
    let expected = StateTransferHeader { kind: StateTransferKind::Request, digest: None };
    assert_eq!(state_header(req), Some(&expected));
}

#[test]
fn state_request_to_rgroups_carries_digest() {
    let mut m = TestStack::without_top_probe(1, rgroups_uuid(1), layers());
    let members: Vec<Uuid> = [rgroups_uuid(1), rgroups_uuid(2)].into();
    m.install(Arc::new(View::new(1, rgroups_uuid(1), members)));
    fetch(&mut m, None);
    let sent = m.sent();
    let digest = sent.iter().find_map(state_header).and_then(|h| h.digest.as_ref());
    assert_eq!(digest.map(|d| d.entries.len()), Some(2));
}

#[test]
fn only_messages_after_the_state_are_delivered() {
    let mut m = member();
    fetch(&mut m, None);
    m.arrive_all(2, [numbered(1, "in"), numbered(2, "in"), numbered(3, "after")]);
    assert_eq!(m.delivered(), []);
    m.arrive(2, response(&digest_of(&[(1, 0), (2, 2), (3, 1)]), Some("state")));
    m.arrive_all(3, [numbered(1, "in"), numbered(2, "after")]);
    let mut seen = Vec::new();
    for ev in m.app_events() {
        match ev {
            AppEvent::StateFetched { result: Ok(Some(f)), .. } => {
                assert_eq!(f.provider, id(2));
                seen.push(f.state.expect("a state"));
            }
            AppEvent::Deliver(MessageBatch::List(d)) => {
                seen.extend(d.messages.iter().filter_map(|m| m.body.as_bytes().cloned()));
            }
            _ => {}
        }
    }
    assert_eq!(seen, ["state", "after", "after"]);
}

#[test]
fn stale_state_is_requested_again() {
    let mut m = member();
    m.arrive(3, numbered(1, "read already"));
    assert_eq!(m.delivered().len(), 1);
    fetch(&mut m, Some(id(2)));
    m.sent();
    m.arrive(2, response(&digest_of(&[(1, 0), (2, 0), (3, 0)]), Some("old")));
    assert!(fetched(&mut m).is_none());
    m.run(SECOND);
    assert!(m.sent().iter().any(|m| state_header(m).is_some()), "the request is repeated");
    m.arrive(2, response(&digest_of(&[(1, 0), (2, 0), (3, 1)]), Some("new")));
    let got = fetched(&mut m).expect("the fetch ends").expect("a state").expect("a state");
    assert_eq!(got.state, Some(Bytes::from_static(b"new")));
}

#[test]
fn jgroups_exception_message_is_reported() {
    let mut m = member();
    fetch(&mut m, Some(id(3)));
    let exception = "000001001f6a6176612e6c616e672e496c6c6567616c5374617465457863657074696f6e\
                     010004626f6f6d0002010007706b672e436c730100046d657468010008436c732e6a6176\
                     61012a010007706b672e4e61740100036e61740004feffffff00";
    let digits: Vec<u8> =
        exception.bytes().filter_map(|b| char::from(b).to_digit(16)).map(|d| d as u8).collect();
    let bytes: Vec<u8> = digits.chunks(2).map(|d| d[0] << 4 | d[1]).collect();
    m.arrive(3, message(id(1), StreamingKind::Failure, None, Body::bytes(bytes)).wire);
    let failure = fetched(&mut m).expect("the fetch ends").expect_err("no state");
    assert_eq!(failure.tried[0].outcome, StateOutcome::Refused("boom".into()));
}

#[test]
fn response_carries_the_snapshot_digest() {
    let mut m = member();
    m.arrive_all(3, [numbered(1, "a"), numbered(2, "b")]);
    m.arrive(2, request(None));
    let [(request, by)] = requests(&mut m)[..] else { panic!("one request") };
    m.arrive(3, numbered(3, "after the cut"));
    let answer = StateAnswer::Whole(Some(Bytes::from_static(b"ab")));
    let answer = AnswerState { op: Some(OP), request, to: by, answer };
    m.stack.submit(m.now, Command::AnswerState(answer));
    let sent = m.sent();
    let rsp = sent.iter().find(|m| state_header(m).is_some()).expect("a response");
    assert_eq!(
        (rsp.flags, rsp.body.as_bytes().map(|b| &b[..])),
        (Flags::empty(), Some(&b"ab"[..]))
    );
    let digest = state_header(rsp).and_then(|h| h.digest.as_ref()).and_then(Digest::from_wire);
    assert_eq!(digest.and_then(|d| d.get(id(3))).map(|p| p.delivered), Some(2));
    let resolved = |ev: &AppEvent| matches!(ev, AppEvent::Resolved { op: OP, .. });
    assert!(
        m.app_events().iter().any(resolved),
        "the operation is resolved once the state is sent"
    );
}

#[test]
fn snapshot_waits_for_partially_received_message() {
    let mut m = member();
    m.arrive(3, fragment(1, 0, 2));
    m.arrive(2, request(None));
    assert_eq!(requests(&mut m), []);
    m.arrive(3, fragment(2, 1, 2));
    assert_eq!(requests(&mut m), [(1, id(2))]);
}

#[test]
fn wait_for_partial_message_times_out() {
    let mut m = member();
    m.arrive(3, fragment(1, 0, 2));
    m.arrive(2, request(None));
    m.run(4 * SECOND);
    assert_eq!(requests(&mut m), []);
    m.run(2 * SECOND);
    assert_eq!(requests(&mut m), [(1, id(2))]);
}

#[test]
fn fetching_member_defers_state_requests() {
    let mut m = member();
    fetch(&mut m, Some(id(2)));
    m.arrive(3, numbered(1, "held back"));
    m.arrive(3, request(None));
    assert_eq!(requests(&mut m), [], "the application lacks the held messages");
    m.arrive(2, response(&digest_of(&[(1, 0), (2, 0), (3, 0)]), Some("state")));
    assert_eq!(requests(&mut m), [(1, id(3))]);
}

#[test]
fn fetching_member_refuses_requests_after_timeout() {
    let mut m = member();
    fetch(&mut m, Some(id(2)));
    m.arrive(3, request(None));
    m.sent();
    let refusals = |m: &mut TestStack| {
        m.stack.end_turn(m.now);
        m.sent().iter().filter(|m| m.dest == Some(id(3).into())).count()
    };
    m.run(4 * SECOND);
    assert_eq!(refusals(&mut m), 0);
    m.run(2 * SECOND);
    assert_eq!((refusals(&mut m), requests(&mut m)), (1, Vec::new()));
}

#[test]
fn repeated_request_gets_a_new_snapshot() {
    let mut m = member();
    m.arrive(2, request(None));
    assert_eq!(requests(&mut m), [(1, id(2))]);
    m.arrive(2, request(None));
    m.stack.end_turn(m.now);
    let events = m.app_events();
    let abandoned = |ev: &AppEvent| matches!(ev, AppEvent::StateAbandoned { request: 1, .. });
    let requests = |ev: &AppEvent| matches!(ev, AppEvent::StateRequested { request: 2, .. });
    assert!(events.iter().any(abandoned) && events.iter().any(requests), "{events:?}");
}

#[test]
fn state_contains_messages_of_former_members() {
    let mut m = member();
    m.arrive(3, numbered(1, "read"));
    fetch(&mut m, Some(id(2)));
    m.arrive(3, numbered(2, "in"));
    m.install(view(2, &[1, 2]));
    m.app_events();
    m.arrive(2, numbered(1, "after"));
    m.arrive(2, response(&digest_of(&[(1, 0), (2, 0)]), Some("state")));
    let seen = m.delivered();
    assert_eq!(seen.len(), 1, "{seen:?}");
}

#[test]
fn provided_digest_covers_the_fetched_state() {
    let mut m = member();
    fetch(&mut m, Some(id(2)));
    m.arrive(2, response(&digest_of(&[(1, 0), (2, 0), (3, 5)]), Some("state")));
    m.arrive(2, request(None));
    let [(request, by)] = requests(&mut m)[..] else { panic!("one request") };
    let answer = AnswerState { op: Some(OP), request, to: by, answer: StateAnswer::Whole(None) };
    m.stack.submit(m.now, Command::AnswerState(answer));
    let sent = m.sent();
    let rsp = sent.iter().filter_map(state_header).filter_map(|h| h.digest.as_ref());
    let digest = rsp.last().and_then(Digest::from_wire);
    assert_eq!(digest.and_then(|d| d.get(id(3))).map(|p| p.delivered), Some(5));
}

#[test]
fn contained_oob_messages_are_dropped_when_filling_a_gap() {
    let mut m = member();
    fetch(&mut m, None);
    m.arrive(2, response(&digest_of(&[(1, 0), (2, 0), (3, 2)]), Some("state")));
    m.app_events();
    m.arrive(3, numbered(3, "after"));
    let in_it = |n| numbered(n, "in").with_flags(Flags::OOB);
    m.arrive_all(3, [in_it(1), in_it(2)]);
    assert_eq!(m.delivered().len(), 1);
    m.stack.end_turn(m.now);
    m.arrive(3, numbered(4, "after"));
    assert_eq!(m.delivered().len(), 1);
}

#[test]
fn response_to_departed_requester_is_refused() {
    let mut m = member();
    m.arrive(2, request(None));
    let [(request, by)] = requests(&mut m)[..] else { panic!("one request") };
    m.install(view(2, &[1, 3]));
    let answer = AnswerState { op: Some(OP), request, to: by, answer: StateAnswer::Whole(None) };
    m.stack.submit(m.now, Command::AnswerState(answer));
    let refused = |ev: &AppEvent| {
        let why = crate::OpResult::Refused(SendRefusal::NotMember(id(2)));
        matches!(ev, AppEvent::Resolved { result, .. } if *result == why)
    };
    assert!(m.app_events().iter().any(refused));
}

#[test]
fn fetch_fails_without_state_transfer_protocol() {
    let mut m = TestStack::without_top_probe(
        1,
        id(1),
        [Box::new(Admission::new(AdmissionConfig::default())) as _].into(),
    );
    m.install(view(1, &[1, 2]));
    fetch(&mut m, None);
    let failure = fetched(&mut m).expect("the fetch ends").expect_err("no state");
    assert_eq!(failure.end, StateEnd::NotInStack);
}

#[test]
fn overflow_fails_the_fetch_and_delivers_held_messages() {
    let mut m = member();
    fetch(&mut m, None);
    for n in 1..=20 {
        let large =
            wire::Message { body: Body::bytes(alloc::vec![0; 1_000_000]), ..numbered(n, "") };
        m.arrive(3, large);
    }
    let events = m.app_events();
    let overflow = StateEnd::Overflow { limit: 16_000_000 };
    assert!(events.iter().any(
        |ev| matches!(ev, AppEvent::StateFetched { result: Err(f), .. } if f.end == overflow)
    ));
    assert_eq!(events.iter().filter(|ev| matches!(ev, AppEvent::Deliver(_))).count(), 20);
}
