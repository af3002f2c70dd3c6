//! Tests of streamed state transfer (STATE): messages, windows and timeouts.

use crate::protocols::admission::{Admission, AdmissionConfig};
use crate::protocols::reliable::{Nakack2Config, ReliableMulticast};
use crate::protocols::state::incoming::window_message;
use crate::protocols::state::*;
use crate::stack::app::{
    AnswerState, FetchState, StateAnswer, StateFailure, StateOutcome, TakeState, Taken,
};
use crate::testing::cluster::rgroups_uuid;
use crate::testing::test_stack::{TestStack, id};
use crate::types::attributes::ByteSize;
use crate::wire::header::StreamingHeader;
use crate::wire::{Body, Extension, Flags, Header, ProtId, SeqnoPair};
use crate::{AppEvent, Command, MembershipEvent, Message, OpId, OpResult, Protocol, View};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec;
use bytes::Bytes;
use core::time::Duration;

const OP: OpId = OpId(7);
const SECOND: Duration = Duration::from_secs(1);

fn layers() -> Vec<Box<dyn Protocol>> {
    let config = StateConfig {
        buffer_size: ByteSize(100),
        window: ByteSize(1000),
        max_pool: 2,
        ..StateConfig::default()
    };
    [
        Box::new(ReliableMulticast::new(Nakack2Config::default())) as Box<dyn Protocol>,
        Box::new(StateTransfer::new(config)),
        Box::new(Admission::new(AdmissionConfig::default())),
    ]
    .into()
}

/// Creates rgroups member 1 in a view with `others`.
fn member(others: &[Uuid]) -> TestStack {
    let mut m = TestStack::without_top_probe(1, rgroups_uuid(1), layers());
    install(&mut m, 1, others);
    m.event_down(Event::Membership(MembershipEvent::BecomeServer));
    m
}

fn install(m: &mut TestStack, number: u64, others: &[Uuid]) {
    let members: Vec<Uuid> = [rgroups_uuid(1)].into_iter().chain(others.iter().copied()).collect();
    m.install(Arc::new(View::new(number, rgroups_uuid(1), members)));
}

fn header(m: &wire::Message) -> Option<&StreamingHeader> {
    match m.headers.get(ProtId::STATE)? {
        Header::Streaming(h) => Some(h),
        _ => None,
    }
}

/// Returns the kind, payload length and flags of the STATE messages sent to `to`.
fn sent(m: &mut TestStack, to: Uuid) -> Vec<(StreamingKind, usize, Flags)> {
    let all = m.sent();
    let mine = all.iter().filter(|m| m.dest.as_ref().and_then(wire::Address::uuid) == Some(to));
    mine.filter_map(|m| Some((header(m)?.kind, m.body.as_bytes().map_or(0, |b| b.len()), m.flags)))
        .collect()
}

fn bytes_in(parts: &[(StreamingKind, usize, Flags)]) -> usize {
    parts.iter().filter(|p| p.0 == StreamingKind::Part).map(|p| p.1).sum()
}

/// Returns the window updates sent to `to`.
fn sent_updates(m: &mut TestStack, to: Uuid) -> Vec<Extension> {
    let all = m.sent();
    let mine =
        all.into_iter().filter(|m| m.dest.as_ref().and_then(wire::Address::uuid) == Some(to));
    let updates = mine.filter(|m| header(m).is_none());
    updates.filter_map(|m| m.headers.extension_of(ProtId::STATE).cloned()).collect()
}

fn window(attempt: u64, limit: u64) -> Extension {
    Extension::StateWindow { attempt, limit }
}

fn stop(attempt: u64) -> Extension {
    Extension::StateStop { attempt }
}

/// Receives a message of `kind` that belongs to the request `attempt`.
fn arrive_for_attempt(m: &mut TestStack, peer: Uuid, kind: StreamingKind, attempt: u64) {
    let digest = Digest::default();
    let mut msg =
        ProtocolVariant::Streamed.message(rgroups_uuid(1), kind, Some(&digest), None, Body::Empty);
    msg.headers.put_extension(Extension::StateAttempt(attempt));
    m.arrive(0, from(msg, peer));
}

fn from(m: Message, peer: Uuid) -> wire::Message {
    let mut m = m.wire;
    m.src = Some(peer.into());
    m
}

fn arrive(m: &mut TestStack, peer: Uuid, kind: StreamingKind, digest: Option<&Digest>, body: Body) {
    let msg = ProtocolVariant::Streamed.message(rgroups_uuid(1), kind, digest, None, body);
    m.arrive(0, from(msg, peer));
}

/// Receives a chunk of `n` bytes from `peer`.
fn receive_chunk(m: &mut TestStack, peer: Uuid, n: usize) {
    arrive(m, peer, StreamingKind::Part, None, Body::bytes(vec![7u8; n]));
}

fn receive_update(m: &mut TestStack, peer: Uuid, update: Extension) {
    let msg = window_message(rgroups_uuid(1), update);
    m.arrive(0, from(msg, peer));
}

/// Returns the digest of a state that contains one multicast of each of `members`.
fn state_digest(members: &[Uuid]) -> Digest {
    members.iter().map(|m| (*m, SeqnoPair { delivered: 1, received: 1 })).collect()
}

fn requests(m: &mut TestStack) -> Vec<(u64, Uuid)> {
    m.stack.end_turn(m.now);
    let request = |ev| match ev {
        AppEvent::StateRequested { request, by } => Some((request, by)),
        _ => None,
    };
    m.app_events().into_iter().filter_map(request).collect()
}

fn answer(m: &mut TestStack, request: u64, to: Uuid, op: Option<OpId>, answer: StateAnswer) {
    m.stack.submit(m.now, Command::AnswerState(AnswerState { op, request, to, answer }));
}

/// Receives a request from `peer`, and starts the response with `bytes` bytes.
fn start_providing(m: &mut TestStack, peer: Uuid, bytes: usize) -> u64 {
    arrive(m, peer, StreamingKind::Request, None, Body::Empty);
    let [(request, by)] = requests(m)[..] else { panic!("one request") };
    assert_eq!(by, peer);
    answer(m, request, peer, None, StateAnswer::Begins { socket: None });
    let chunk = Bytes::from(vec![9u8; bytes]);
    answer(m, request, peer, None, StateAnswer::Part(chunk));
    request
}

fn fetch(m: &mut TestStack, from: Option<Uuid>) {
    let call = FetchState { op: OP, from, timeout: 600 * SECOND };
    m.stack.submit(m.now, Command::FetchState(call));
}

/// Receives the STATE_RSP of `peer` to a pending fetch.
fn receive_response(m: &mut TestStack, peer: Uuid) {
    arrive(m, peer, StreamingKind::Response, Some(&state_digest(&[peer])), Body::Empty);
}

/// Reports how much of the state the application has consumed.
fn take(m: &mut TestStack, attempt: u64, taken: Taken) {
    m.stack.submit(m.now, Command::TakeState(TakeState { op: OP, attempt, taken }));
}

/// An event of the fetch operation, as seen by the application.
#[derive(Debug, PartialEq)]
enum FetchEvent {
    Begins(u64, Uuid),
    Bytes(usize),
    Ends,
    Fetched(Uuid),
    Failed(StateFailure),
}

fn fetch_events(m: &mut TestStack) -> Vec<FetchEvent> {
    let convert = |ev| match ev {
        AppEvent::StateBegins { attempt, provider, .. } => {
            Some(FetchEvent::Begins(attempt, provider))
        }
        AppEvent::StatePart { bytes, .. } => Some(FetchEvent::Bytes(bytes.len())),
        AppEvent::StateEnds { .. } => Some(FetchEvent::Ends),
        AppEvent::StateFetched { result: Ok(Some(f)), .. } => Some(FetchEvent::Fetched(f.provider)),
        AppEvent::StateFetched { result: Err(f), .. } => Some(FetchEvent::Failed(f)),
        _ => None,
    };
    m.app_events().into_iter().filter_map(convert).collect()
}

#[test]
fn provider_respects_the_requesters_window() {
    let requester = rgroups_uuid(2);
    let mut m = member(&[requester]);
    let request = start_providing(&mut m, requester, 5000);
    let first = sent(&mut m, requester);
    assert_eq!(first.iter().map(|p| p.0).collect::<Vec<_>>(), [StreamingKind::Response]);
    receive_update(&mut m, requester, window(1, 1000));
    let parts = sent(&mut m, requester);
    assert_eq!(bytes_in(&parts), 1000);
    assert!(parts.iter().all(|p| p.1 == 100 && p.2 == Flags::NO_FC), "{parts:?}");
    receive_update(&mut m, requester, window(1, 1050));
    assert_eq!(bytes_in(&sent(&mut m, requester)), 50, "data is sent exactly up to the limit");
    // A late update with a lower limit has no effect.
    receive_update(&mut m, requester, window(1, 1000));
    assert_eq!(bytes_in(&sent(&mut m, requester)), 0);
    let last = m.app_events().into_iter().rev().find_map(|ev| match ev {
        AppEvent::StateSent { request: r, bytes } if r == request => Some(bytes),
        _ => None,
    });
    assert_eq!(last, Some(1050));
}

#[test]
fn eof_follows_last_chunk_and_resolves_the_operation() {
    let requester = rgroups_uuid(2);
    let mut m = member(&[requester]);
    let request = start_providing(&mut m, requester, 150);
    answer(&mut m, request, requester, Some(OP), StateAnswer::Ends);
    receive_update(&mut m, requester, window(1, 100));
    assert!(sent(&mut m, requester).iter().all(|p| p.0 != StreamingKind::Eof));
    let done = |m: &mut TestStack| {
        let end =
            |ev: &AppEvent| matches!(ev, AppEvent::Resolved { op: OP, result: OpResult::Sent });
        m.app_events().iter().any(end)
    };
    assert!(!done(&mut m));
    receive_update(&mut m, requester, window(1, 200));
    assert_eq!(sent(&mut m, requester).last().map(|p| p.0), Some(StreamingKind::Eof));
    assert!(done(&mut m));
}

#[test]
fn chunks_to_jgroups_have_jgroups_format() {
    let requester = id(2);
    let mut m = member(&[requester]);
    let request = start_providing(&mut m, requester, 150);
    answer(&mut m, request, requester, None, StateAnswer::Ends);
    let expected = [
        (StreamingKind::Response, 0, Flags::empty()),
        (StreamingKind::Part, 100, Flags::empty()),
        (StreamingKind::Part, 50, Flags::empty()),
        (StreamingKind::Eof, 0, Flags::empty()),
    ];
    assert_eq!(sent(&mut m, requester), expected);
}

#[test]
fn window_update_of_earlier_attempt_is_ignored() {
    let requester = rgroups_uuid(2);
    let mut m = member(&[requester]);
    start_providing(&mut m, requester, 5000);
    receive_update(&mut m, requester, window(3, 1000));
    sent(&mut m, requester);
    arrive_for_attempt(&mut m, requester, StreamingKind::Request, 4);
    let [(request, _)] = requests(&mut m)[..] else { panic!("one request") };
    answer(&mut m, request, requester, None, StateAnswer::Whole(Some(vec![9; 5000].into())));
    // A request that was overtaken does not replace the newer one.
    arrive_for_attempt(&mut m, requester, StreamingKind::Request, 2);
    receive_update(&mut m, requester, window(3, 2000));
    assert_eq!(bytes_in(&sent(&mut m, requester)), 0);
    receive_update(&mut m, requester, window(4, 1000));
    assert_eq!(bytes_in(&sent(&mut m, requester)), 1000);
}

fn abandoned(m: &mut TestStack) -> Vec<u64> {
    let request = |ev| match ev {
        AppEvent::StateAbandoned { request, .. } => Some(request),
        _ => None,
    };
    m.app_events().into_iter().filter_map(request).collect()
}

#[test]
fn stop_update_aborts_the_transfer() {
    let requester = rgroups_uuid(2);
    let mut m = member(&[requester]);
    let request = start_providing(&mut m, requester, 5000);
    answer(&mut m, request, requester, Some(OP), StateAnswer::Ends);
    receive_update(&mut m, requester, stop(1));
    let events = m.app_events();
    let gave_up =
        |ev: &AppEvent| matches!(ev, AppEvent::StateAbandoned { request: r, .. } if *r == request);
    assert!(events.iter().any(gave_up));
    let why = OpResult::Refused(SendRefusal::NotMember(requester));
    assert!(
        events.iter().any(|ev| matches!(ev, AppEvent::Resolved { result, .. } if *result == why))
    );
}

#[test]
fn transfer_aborts_if_requester_leaves_or_is_silent() {
    let (requester, other) = (rgroups_uuid(2), rgroups_uuid(3));
    let mut m = member(&[requester, other]);
    let request = start_providing(&mut m, requester, 5000);
    install(&mut m, 2, &[other]);
    assert_eq!(abandoned(&mut m), [request]);
    let request = start_providing(&mut m, other, 5000);
    m.run(59 * SECOND);
    receive_update(&mut m, other, window(1, 1000));
    m.run(59 * SECOND);
    assert_eq!(abandoned(&mut m), []);
    m.run(2 * SECOND);
    assert_eq!(abandoned(&mut m), [request]);
    assert_eq!(sent(&mut m, other).last().map(|p| p.0), Some(StreamingKind::Failure));
}

#[test]
fn requests_beyond_max_pool_are_queued() {
    let requesters = [rgroups_uuid(2), rgroups_uuid(3), rgroups_uuid(4)];
    let mut m = member(&requesters);
    let first = start_providing(&mut m, requesters[0], 10);
    start_providing(&mut m, requesters[1], 10);
    arrive(&mut m, requesters[2], StreamingKind::Request, None, Body::Empty);
    m.run(10 * SECOND);
    assert_eq!(requests(&mut m), [], "the pool is full");
    receive_update(&mut m, requesters[0], window(1, 1000));
    answer(&mut m, first, requesters[0], None, StateAnswer::Ends);
    let now: Vec<Uuid> = requests(&mut m).into_iter().map(|r| r.1).collect();
    assert_eq!(now, [requesters[2]]);
}

#[test]
fn window_advances_as_chunks_are_consumed() {
    let provider = rgroups_uuid(2);
    let mut m = member(&[provider]);
    fetch(&mut m, None);
    m.sent();
    receive_response(&mut m, provider);
    assert_eq!(sent_updates(&mut m, provider), [window(1, 1000)]);
    for _ in 0..10 {
        receive_chunk(&mut m, provider, 100);
    }
    assert_eq!(sent_updates(&mut m, provider), [], "no data was consumed");
    take(&mut m, 1, Taken::Bytes(100));
    assert_eq!(sent_updates(&mut m, provider), [], "below the update threshold");
    take(&mut m, 1, Taken::Bytes(300));
    assert_eq!(sent_updates(&mut m, provider), [window(1, 1300)]);
    take(&mut m, 0, Taken::Bytes(1000));
    assert_eq!(sent_updates(&mut m, provider), [], "the report belongs to another attempt");
}

#[test]
fn window_update_is_repeated_while_idle() {
    let provider = rgroups_uuid(2);
    let mut m = member(&[provider]);
    fetch(&mut m, None);
    receive_response(&mut m, provider);
    sent_updates(&mut m, provider);
    m.run(SECOND);
    let again = sent_updates(&mut m, provider);
    assert!(again.len() >= 2 && again.iter().all(|w| *w == window(1, 1000)), "{again:?}");
}

#[test]
fn fetch_completes_when_state_is_sent_and_consumed() {
    let provider = rgroups_uuid(2);
    let mut m = member(&[provider]);
    fetch(&mut m, None);
    receive_response(&mut m, provider);
    receive_chunk(&mut m, provider, 100);
    arrive(&mut m, provider, StreamingKind::Eof, None, Body::Empty);
    assert_eq!(
        fetch_events(&mut m),
        [FetchEvent::Begins(1, provider), FetchEvent::Bytes(100), FetchEvent::Ends]
    );
    // The provider has sent everything, so its departure has no effect.
    install(&mut m, 2, &[]);
    assert_eq!(fetch_events(&mut m), []);
    take(&mut m, 1, Taken::All);
    assert_eq!(fetch_events(&mut m), [FetchEvent::Fetched(provider)]);
}

#[test]
fn transfer_restarts_when_provider_leaves() {
    let (first, second) = (rgroups_uuid(2), rgroups_uuid(3));
    let mut m = member(&[first, second]);
    fetch(&mut m, None);
    receive_response(&mut m, first);
    receive_chunk(&mut m, first, 100);
    install(&mut m, 2, &[second]);
    receive_response(&mut m, second);
    receive_chunk(&mut m, second, 70);
    take(&mut m, 1, Taken::All);
    arrive(&mut m, second, StreamingKind::Eof, None, Body::Empty);
    take(&mut m, 2, Taken::All);
    let expected = [
        FetchEvent::Begins(1, first),
        FetchEvent::Bytes(100),
        FetchEvent::Begins(2, second),
        FetchEvent::Bytes(70),
        FetchEvent::Ends,
        FetchEvent::Fetched(second),
    ];
    assert_eq!(fetch_events(&mut m), expected);
}

#[test]
fn unsolicited_chunk_is_dropped_and_sender_stopped() {
    let (first, second) = (rgroups_uuid(2), rgroups_uuid(3));
    let mut m = member(&[first, second]);
    fetch(&mut m, None);
    receive_response(&mut m, first);
    arrive(&mut m, first, StreamingKind::Failure, None, Body::Empty);
    m.sent();
    receive_chunk(&mut m, first, 100);
    assert_eq!(sent_updates(&mut m, first), [stop(2)]);
    assert_eq!(fetch_events(&mut m), [FetchEvent::Begins(1, first)]);
}

#[test]
fn chunks_of_stale_response_are_discarded() {
    let provider = id(2);
    let mut m = member(&[provider, id(3)]);
    let body = Body::bytes(b"read".as_slice());
    let n = Header::NakAck(crate::wire::header::NakAckHeader::Msg(1));
    m.arrive(3, wire::Message::multicast(body).with_header(ProtId::NAKACK2, n));
    fetch(&mut m, Some(provider));
    let nothing: Digest = [(id(3), SeqnoPair::default())].into_iter().collect();
    arrive(&mut m, provider, StreamingKind::Response, Some(&nothing), Body::Empty);
    receive_chunk(&mut m, provider, 10);
    m.run(SECOND);
    receive_chunk(&mut m, provider, 10);
    arrive(&mut m, provider, StreamingKind::Eof, None, Body::Empty);
    assert_eq!(fetch_events(&mut m), []);
    arrive(&mut m, provider, StreamingKind::Response, Some(&state_digest(&[id(3)])), Body::Empty);
    receive_chunk(&mut m, provider, 20);
    assert_eq!(fetch_events(&mut m), [FetchEvent::Begins(2, provider), FetchEvent::Bytes(20)]);
}

#[test]
fn fetch_fails_if_application_stops_reading() {
    let provider = rgroups_uuid(2);
    let mut m = member(&[provider, rgroups_uuid(3)]);
    fetch(&mut m, None);
    receive_response(&mut m, provider);
    for _ in 0..10 {
        receive_chunk(&mut m, provider, 100);
    }
    m.run(59 * SECOND);
    take(&mut m, 1, Taken::Bytes(500));
    for _ in 0..5 {
        receive_chunk(&mut m, provider, 100);
    }
    fetch_events(&mut m);
    m.run(59 * SECOND);
    assert_eq!(fetch_events(&mut m), []);
    m.run(2 * SECOND);
    let events = fetch_events(&mut m);
    let [FetchEvent::Failed(f)] = &events[..] else { panic!("{events:?}") };
    assert_eq!(f.end, StateEnd::NotTaken { after: 60 * SECOND });
    assert_eq!(sent_updates(&mut m, provider).last(), Some(&stop(1)));
}

#[test]
fn silent_provider_is_replaced_if_possible() {
    let (first, second) = (rgroups_uuid(2), rgroups_uuid(3));
    let mut m = member(&[first, second]);
    fetch(&mut m, None);
    receive_response(&mut m, first);
    receive_chunk(&mut m, first, 100);
    take(&mut m, 1, Taken::Bytes(100));
    m.run(19 * SECOND);
    receive_chunk(&mut m, first, 100);
    take(&mut m, 1, Taken::Bytes(200));
    m.run(19 * SECOND);
    fetch_events(&mut m);
    m.sent();
    m.run(2 * SECOND);
    receive_response(&mut m, second);
    assert_eq!(fetch_events(&mut m), [FetchEvent::Begins(2, second)]);
    m.run(61 * SECOND);
    let events = fetch_events(&mut m);
    let [FetchEvent::Failed(f)] = &events[..] else {
        panic!("no other provider is left: {events:?}")
    };
    let tried: Vec<_> = f.tried.iter().map(|t| (t.provider, t.bytes, &t.outcome)).collect();
    let unanswered = &StateOutcome::Unanswered;
    assert_eq!(tried, [(first, 200, unanswered), (second, 0, unanswered)]);
}

#[test]
fn cancelled_fetch_stops_the_provider() {
    let provider = rgroups_uuid(2);
    let mut m = member(&[provider]);
    fetch(&mut m, None);
    receive_response(&mut m, provider);
    m.sent();
    m.stack.submit(m.now, Command::Cancel(OP));
    assert_eq!(sent_updates(&mut m, provider), [stop(1)]);
    // The provider is also stopped if its response arrives after the cancellation.
    fetch(&mut m, None);
    m.stack.submit(m.now, Command::Cancel(OP));
    receive_response(&mut m, provider);
    assert_eq!(sent_updates(&mut m, provider), [stop(2)]);
}

#[test]
fn end_of_aborted_transfer_does_not_affect_the_next() {
    let provider = id(2);
    let mut m = member(&[provider]);
    fetch(&mut m, None);
    receive_response(&mut m, provider);
    m.stack.submit(m.now, Command::Cancel(OP));
    fetch_events(&mut m);
    fetch(&mut m, None);
    arrive(&mut m, provider, StreamingKind::Failure, None, Body::Empty);
    assert_eq!(fetch_events(&mut m), [], "the failure belongs to the first transfer");
    receive_response(&mut m, provider);
    assert_eq!(fetch_events(&mut m), [FetchEvent::Begins(2, provider)]);
    arrive(&mut m, provider, StreamingKind::Failure, None, Body::Empty);
    assert!(
        matches!(fetch_events(&mut m)[..], [FetchEvent::Failed(_)]),
        "the second transfer fails"
    );
}

#[test]
fn chunks_to_jgroups_are_sent_in_order() {
    let requester = id(2);
    let mut m = member(&[requester]);
    arrive(&mut m, requester, StreamingKind::Request, None, Body::Empty);
    let [(request, _)] = requests(&mut m)[..] else { panic!("one request") };
    // More data than may wait for flow control at once.
    let state: Vec<u8> = (0..1_000_000u32).flat_map(u32::to_be_bytes).collect();
    answer(&mut m, request, requester, Some(OP), StateAnswer::Whole(Some(state.clone().into())));
    m.run(SECOND);
    let parts = m.sent();
    let mut reassembled = Vec::new();
    for p in &parts {
        match header(p).map(|h| h.kind) {
            Some(StreamingKind::Part) => {
                reassembled.extend_from_slice(p.body.as_bytes().expect("bytes"));
            }
            Some(StreamingKind::Eof) => {
                assert_eq!(reassembled.len(), state.len(), "STATE_EOF is last")
            }
            _ => {}
        }
    }
    assert!(reassembled == state, "{} bytes in the wrong order", reassembled.len());
}

#[test]
fn answers_to_an_earlier_request_are_ignored() {
    let provider = rgroups_uuid(2);
    let mut m = member(&[provider]);
    fetch(&mut m, None);
    m.stack.submit(m.now, Command::Cancel(OP));
    fetch_events(&mut m);
    fetch(&mut m, None);
    arrive_for_attempt(&mut m, provider, StreamingKind::Response, 1);
    arrive_for_attempt(&mut m, provider, StreamingKind::Failure, 1);
    assert_eq!(fetch_events(&mut m), []);
    assert_eq!(sent_updates(&mut m, provider), []);
    arrive_for_attempt(&mut m, provider, StreamingKind::Response, 2);
    assert_eq!(fetch_events(&mut m), [FetchEvent::Begins(2, provider)]);
}
