//! Tests of RPC completion and request execution, in virtual time.

use super::client::correlator;
use super::*;
use crate::protocols::flow::{MfcConfig, UfcConfig};
use crate::testing::cluster::{Cluster, rgroups_uuid};
use crate::testing::test_stack::id;
use crate::types::attributes::ByteSize;
use crate::types::time::Time;
use crate::wire::header::CorrelatorKind;
use crate::wire::{Body, Header, Method, Object, ProtId};
use crate::{Command, OpId, Rng, SendRefusal, ServiceRequest, View, wire};
use alloc::boxed::Box;
use alloc::vec;
use core::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn cluster(n: u64) -> Cluster {
    Cluster::new(n, &MfcConfig::default(), &UfcConfig::default(), 60_000)
}

/// Creates a cluster with these UUIDs. Members with JGroups UUIDs also run the rgroups stack.
fn cluster_of(ids: Vec<Uuid>) -> Cluster {
    Cluster::of(ids, &MfcConfig::default(), &UfcConfig::default(), 60_000)
}

fn bytes(args: &'static [u8]) -> Invocation {
    Invocation::Bytes { method: "m".into(), args: Bytes::from_static(args) }
}

fn done(reply: &'static [u8]) -> CallAnswer {
    CallAnswer::Done(Reply::Bytes(Bytes::from_static(reply)))
}

fn answered(reply: &'static [u8]) -> Status {
    Status::Answered(Reply::Bytes(Bytes::from_static(reply)))
}

struct CallSpec {
    to: Option<Vec<Uuid>>,
    invocation: Invocation,
    wait: Wait,
    timeout: Duration,
    flags: Flags,
}

impl Default for CallSpec {
    fn default() -> Self {
        Self {
            to: None,
            invocation: bytes(b"x"),
            wait: Wait::All,
            timeout: 10 * SECOND,
            flags: Flags::empty(),
        }
    }
}

/// Starts an RPC at member `i`.
fn call(c: &mut Cluster, i: usize, spec: CallSpec) -> OpId {
    let op = c.next_op();
    let CallSpec { to, invocation, wait, timeout, flags } = spec;
    let call = Call {
        to,
        invocation,
        wait,
        flags,
        filter: None,
        headers: Default::default(),
        only_unicasts: false,
        began: None,
        is_refused_in_drain: true,
        queueing: Default::default(),
    };
    c.command(i, call.command(op, Some(timeout)));
    c.step();
    op
}

fn call_one(c: &mut Cluster, from: usize, to: usize) -> OpId {
    let to = Some(vec![c.id(to)]);
    call(c, from, CallSpec { to, ..CallSpec::default() })
}

/// Responds to the oldest pending request of member `i`.
fn answer(c: &mut Cluster, i: usize, answer: CallAnswer) {
    let request = c.requested[i].remove(0).request;
    c.command(i, Respond { request, answer }.detached());
    c.step();
}

/// Returns the status of each target, if the RPC `op` of member `i` has ended.
fn ended(c: &Cluster, i: usize, op: OpId) -> Option<Vec<Status>> {
    let outcome = c.result(i, op)?.clone().output::<Call>().expect("the RPC was not refused");
    Some(outcome.responses.into_iter().map(|r| r.status).collect())
}

/// Injects a message from `from` at member `to`.
fn arrive(c: &mut Cluster, from: Uuid, to: usize, header: Header, body: Body) {
    let mut m = wire::Message::unicast(c.id(to), body);
    m.src = Some(from.into());
    m.headers.put(ProtId::REQUEST_CORRELATOR, header);
    c.members[to].arrive(0, m);
    c.step();
}

/// Returns a merge view of the partitions `a` and `b`.
fn merge(id: u64, a: &[Uuid], b: &[Uuid]) -> View {
    let all: Vec<Uuid> = a.iter().chain(b).copied().collect();
    let mut view = View::new(id, a[0], all);
    let partition = |id, members: &[Uuid]| View::new(id, members[0], members.to_vec());
    view.subgroups = vec![partition(id - 1, a), partition(id - 1, b)].into();
    view
}

#[test]
fn rpc_to_all_lists_responses_in_view_order() {
    let mut c = cluster(3);
    let op = call(&mut c, 1, CallSpec::default());
    answer(&mut c, 2, done(b"two"));
    answer(&mut c, 0, CallAnswer::NoSuchMethod);
    assert_eq!(ended(&c, 1, op), None, "one response is missing");
    let failure = Failure::Error { class: Some("E".into()), message: "why".into() };
    answer(&mut c, 1, CallAnswer::Failed(failure.clone()));
    let statuses = [Status::NoSuchMethod, Status::Failed(failure), answered(b"two")];
    assert_eq!(ended(&c, 1, op), Some(statuses.into()));
}

#[test]
fn request_carries_caller_invocation_and_deadline() {
    let mut c = cluster(2);
    c.run(SECOND);
    call(&mut c, 0, CallSpec { timeout: 3 * SECOND, ..CallSpec::default() });
    let r = &c.requested[1][0];
    assert_eq!((r.from, &r.invocation, r.awaited), (c.id(0), &bytes(b"x"), true));
    assert_eq!(r.until, Some(Time::ZERO + 4 * SECOND));
}

#[test]
fn wait_first_ends_on_a_value_but_not_on_a_failure() {
    let mut c = cluster(3);
    let op = call(&mut c, 0, CallSpec { wait: Wait::First, ..CallSpec::default() });
    answer(&mut c, 1, CallAnswer::NoSuchMethod);
    assert_eq!(ended(&c, 0, op), None);
    answer(&mut c, 2, done(b"v"));
    let statuses = [Status::NotAwaited, Status::NoSuchMethod, answered(b"v")];
    assert_eq!(ended(&c, 0, op), Some(statuses.into()));
}

#[test]
fn a_majority_is_more_than_half_of_the_targets() {
    let mut c = cluster(4);
    let op = call(&mut c, 0, CallSpec { wait: Wait::Majority, ..CallSpec::default() });
    answer(&mut c, 1, done(b"1"));
    answer(&mut c, 2, done(b"2"));
    assert_eq!(ended(&c, 0, op), None, "half is not a majority");
    answer(&mut c, 3, done(b"3"));
    let statuses = [Status::NotAwaited, answered(b"1"), answered(b"2"), answered(b"3")];
    assert_eq!(ended(&c, 0, op), Some(statuses.into()));
}

#[test]
fn wait_none_ends_when_the_request_is_sent() {
    let mut c = cluster(2);
    let op = call(&mut c, 0, CallSpec { wait: Wait::None, ..CallSpec::default() });
    assert_eq!(ended(&c, 0, op), Some([Status::NotAwaited, Status::NotAwaited].into()));
    assert!(!c.requested[1][0].awaited);
    answer(&mut c, 1, done(b"nobody wants it"));
    assert_eq!(c.gauge(0, "RPC", "answers_foreign"), 0, "no response is sent");
}

#[test]
fn responses_do_not_extend_the_deadline() {
    let mut c = cluster(4);
    let op = call(&mut c, 0, CallSpec { timeout: 2 * SECOND, ..CallSpec::default() });
    for i in [0, 1] {
        c.run(SECOND - Duration::from_millis(100));
        answer(&mut c, i, done(b"v"));
    }
    assert_eq!(ended(&c, 0, op), None);
    c.run(Duration::from_millis(250));
    let late = Status::TimedOut { sent: true };
    assert_eq!(ended(&c, 0, op), Some([answered(b"v"), answered(b"v"), late.clone(), late].into()));
}

#[test]
fn response_after_the_deadline_is_not_sent() {
    let mut c = cluster(2);
    let to = Some(vec![c.id(1)]);
    call(&mut c, 0, CallSpec { to, timeout: SECOND, ..CallSpec::default() });
    c.run(2 * SECOND);
    answer(&mut c, 1, done(b"late"));
    assert_eq!(c.gauge(1, "RPC", "requests_answered_late"), 1);
    assert_eq!(c.gauge(0, "RPC", "answers_late"), 0);
    assert_eq!(c.gauge(1, "RPC", "requests_running"), 0);
}

#[test]
fn request_blocked_until_the_deadline_is_never_sent() {
    let max_credits = ByteSize(1000);
    let ufc = UfcConfig { max_credits, max_blocked_messages: 2, ..UfcConfig::default() };
    let mut c = Cluster::new(2, &MfcConfig::default(), &ufc, 60_000);
    c.consuming[1] = false;
    for fill in 0..2 {
        c.unicast(0, 1, 1000, fill);
    }
    // One request is queued in flow control, the other above it.
    let to = || Some(vec![rgroups_uuid(2)]);
    let held = call(&mut c, 0, CallSpec { to: to(), timeout: SECOND, ..CallSpec::default() });
    let waiting = call(&mut c, 0, CallSpec { to: to(), timeout: SECOND, ..CallSpec::default() });
    c.run(SECOND * 3 / 2);
    for op in [held, waiting] {
        assert_eq!(ended(&c, 0, op), Some([Status::TimedOut { sent: false }].into()));
    }
    c.resume(1);
    c.run(SECOND);
    assert!(c.requested[1].is_empty());
    let rest = c.members[0].stack.tokens_outstanding();
    assert_eq!((c.gauge(0, "ADMISSION", "waiting_messages"), rest), (0, 0));
}

#[test]
fn rpc_awaits_neither_departed_nor_joining_members() {
    let mut c = cluster(4);
    c.install(&[0, 1, 2]);
    c.step();
    let op = call(&mut c, 0, CallSpec::default());
    answer(&mut c, 0, done(b"0"));
    answer(&mut c, 1, done(b"1"));
    c.install(&[0, 1, 3]);
    c.step();
    assert_eq!(ended(&c, 0, op), Some([answered(b"0"), answered(b"1"), Status::Left].into()));
}

#[test]
fn target_of_queued_request_is_reported_as_left() {
    let max_credits = ByteSize(1000);
    let ufc = UfcConfig { max_credits, max_blocked_messages: 2, ..UfcConfig::default() };
    let mut c = Cluster::new(3, &MfcConfig::default(), &ufc, 60_000);
    c.consuming[1] = false;
    for fill in 0..2 {
        c.unicast(0, 1, 1000, fill);
    }
    // One request is queued in flow control, the other above it.
    let ops = [call_one(&mut c, 0, 1), call_one(&mut c, 0, 1)];
    c.install(&[0, 2]);
    c.step();
    for op in ops {
        assert_eq!(ended(&c, 0, op), Some([Status::Left].into()));
    }
    assert_eq!(c.members[0].stack.tokens_outstanding(), 0);
}

#[test]
fn response_is_kept_when_its_sender_leaves() {
    let mut c = cluster(3);
    let op = call(&mut c, 0, CallSpec::default());
    answer(&mut c, 1, done(b"1"));
    c.install(&[0, 2]);
    c.step();
    answer(&mut c, 0, done(b"0"));
    answer(&mut c, 2, done(b"2"));
    assert_eq!(ended(&c, 0, op), Some([answered(b"0"), answered(b"1"), answered(b"2")].into()));
}

#[test]
fn merged_target_is_reported_as_left() {
    let mut c = cluster(2);
    let op = call_one(&mut c, 0, 1);
    let view = merge(9, &[c.id(0)], &[c.id(1)]);
    c.install_view(&[0, 1], view);
    c.step();
    assert_eq!(ended(&c, 0, op), Some([Status::Left].into()));
}

#[test]
fn rpc_without_reachable_target_ends_immediately() {
    let mut c = cluster(2);
    let non_member = Status::Unreachable(Unreachable::NotMember);
    let op = call(&mut c, 0, CallSpec { to: Some(vec![rgroups_uuid(77)]), ..CallSpec::default() });
    assert_eq!(ended(&c, 0, op), Some([non_member.clone()].into()));
    let op = call(&mut c, 0, CallSpec { to: Some(vec![]), ..CallSpec::default() });
    assert_eq!(ended(&c, 0, op), Some(vec![]));
    let both = Some(vec![rgroups_uuid(77), rgroups_uuid(2), rgroups_uuid(77)]);
    let op = call(&mut c, 0, CallSpec { to: both, ..CallSpec::default() });
    assert_eq!(ended(&c, 0, op), None);
    answer(&mut c, 1, done(b"v"));
    assert_eq!(ended(&c, 0, op), Some([non_member, answered(b"v")].into()));
}

#[test]
fn a_member_can_call_itself() {
    let mut c = cluster(2);
    let op = call_one(&mut c, 0, 0);
    assert!(c.requested[1].is_empty());
    answer(&mut c, 0, done(b"me"));
    assert_eq!(ended(&c, 0, op), Some([answered(b"me")].into()));
}

#[test]
fn rpc_to_subset_reaches_only_its_targets() {
    for (n, to) in [(5, vec![1, 2]), (4, vec![1, 2, 3])] {
        let mut c = cluster(n);
        let targets = to.iter().map(|i| c.id(*i)).collect();
        let op = call(&mut c, 0, CallSpec { to: Some(targets), ..CallSpec::default() });
        for (i, requests) in c.requested[..n as usize].iter().enumerate() {
            assert_eq!(requests.len(), usize::from(to.contains(&i)), "{i} of {n}");
        }
        to.iter().for_each(|i| answer(&mut c, *i, done(b"v")));
        assert_eq!(ended(&c, 0, op), Some(vec![answered(b"v"); to.len()]));
    }
}

#[test]
fn duplicate_response_counts_once() {
    let mut c = cluster(3);
    let op = call(&mut c, 0, CallSpec { wait: Wait::Majority, ..CallSpec::default() });
    let from = c.id(1);
    for _ in 0..2 {
        let header = correlator(CorrelatorKind::Response, 1, None);
        arrive(&mut c, from, 0, header, Body::bytes(&b"\x01v"[..]));
    }
    assert_eq!(ended(&c, 0, op), None);
    assert_eq!(c.gauge(0, "RPC", "answers_late"), 1);
}

#[test]
fn late_foreign_and_malformed_responses_are_counted() {
    let mut c = cluster(3);
    let op = call_one(&mut c, 0, 1);
    let response = |id| correlator(CorrelatorKind::Response, id, None);
    let (target, other) = (c.id(1), c.id(2));
    arrive(&mut c, other, 0, response(1), Body::bytes(&b"\x01v"[..]));
    arrive(&mut c, target, 0, response(99), Body::bytes(&b"\x01v"[..]));
    for garbage in [Body::Empty, Body::bytes(&b"\x07"[..]), Body::bytes(&b"\x02\xff"[..])] {
        arrive(&mut c, target, 0, response(1), garbage);
    }
    assert_eq!(ended(&c, 0, op), None);
    answer(&mut c, 1, done(b"v"));
    arrive(&mut c, target, 0, response(1), Body::bytes(&b"\x01w"[..]));
    assert_eq!(ended(&c, 0, op), Some([answered(b"v")].into()));
    let count = |name| c.gauge(0, "RPC", name);
    assert_eq!((count("answers_foreign"), count("answers_unreadable")), (2, 3));
    assert_eq!((count("answers_late"), count("answers")), (1, 1));
}

#[test]
fn duplicate_rpc_request_is_executed_once() {
    let mut c = cluster(2);
    let from = c.id(0);
    for _ in 0..3 {
        let header = correlator(CorrelatorKind::Request, 5, None);
        arrive(&mut c, from, 1, header, Body::bytes(&b"\x01\x00\x00\x01\x00\x01mx"[..]));
    }
    assert_eq!(c.requested[1].len(), 1);
    assert_eq!(c.gauge(1, "RPC", "requests_duplicate"), 2);
}

#[test]
fn malformed_request_gets_a_response() {
    let mut c = cluster(2);
    let op = call_one(&mut c, 0, 1);
    let from = c.id(0);
    let header = correlator(CorrelatorKind::Request, 5, None);
    arrive(&mut c, from, 1, header, Body::bytes(&b"\x09"[..]));
    assert_eq!(c.gauge(1, "RPC", "requests_unreadable"), 1);
    assert_eq!(c.gauge(0, "RPC", "answers_foreign"), 1, "the response matches no RPC");
    assert_eq!(ended(&c, 0, op), None);
}

#[test]
fn excluded_member_ignores_the_request() {
    let mut c = cluster(2);
    let from = c.id(0);
    let header = correlator(CorrelatorKind::Request, 5, Some(vec![c.id(1).into()]));
    arrive(&mut c, from, 1, header, Body::bytes(&b"\x01\x00\x00\x01\x00\x01mx"[..]));
    assert!(c.requested[1].is_empty());
}

#[test]
fn response_to_cancelled_rpc_counts_as_late() {
    let mut c = cluster(2);
    let op = call_one(&mut c, 0, 1);
    c.cancel(0, op);
    // The response crosses the cancellation.
    answer(&mut c, 1, done(b"v"));
    assert_eq!(c.refusal(0, op), Some(&SendRefusal::Withdrawn));
    assert_eq!(c.gauge(0, "RPC", "answers_late"), 1);
    assert_eq!(c.gauge(0, "RPC", "calls_pending"), 0);
}

#[test]
fn target_does_not_respond_to_a_cancelled_rpc() {
    let mut c = cluster(2);
    let op = call_one(&mut c, 0, 1);
    c.cancel(0, op);
    c.step();
    assert_eq!(c.gauge(1, "RPC", "requests_abandoned"), 1);
    answer(&mut c, 1, done(b"v"));
    assert_eq!(c.gauge(0, "RPC", "answers_late"), 0);
}

#[test]
fn close_fails_all_pending_rpcs() {
    let mut c = cluster(2);
    let op = call_one(&mut c, 0, 1);
    c.command(0, Command::Disconnect);
    c.step();
    assert_eq!(c.refusal(0, op), Some(&SendRefusal::Closed));
    let op = call_one(&mut c, 0, 1);
    assert_eq!(c.refusal(0, op), Some(&SendRefusal::Closed));
    assert_eq!(c.members[0].stack.tokens_outstanding(), 0);
}

#[test]
fn request_without_flow_control_beyond_the_limit_fails_as_overloaded() {
    let mut c = cluster(2);
    let exempt = |wait| CallSpec {
        to: Some(vec![rgroups_uuid(2)]),
        wait,
        flags: Flags::NO_FC,
        ..CallSpec::default()
    };
    for _ in 0..MAX_RUNNING {
        call(&mut c, 0, exempt(Wait::None));
    }
    assert_eq!(c.requested[1].len(), MAX_RUNNING, "accepted at the limit");
    let op = call(&mut c, 0, exempt(Wait::All));
    assert_eq!(ended(&c, 0, op), Some([Status::Failed(Failure::Overloaded)].into()));
    answer(&mut c, 1, done(b"v"));
    let op = call(&mut c, 0, exempt(Wait::All));
    assert_eq!(ended(&c, 0, op), None, "capacity is available again");
    let op = call_one(&mut c, 0, 1);
    assert_eq!(ended(&c, 0, op), None, "a request that holds credit has no such limit");
}

#[test]
fn rpc_beyond_the_limit_is_refused() {
    let mut c = cluster(2);
    c.lose = Box::new(|_, _, _| true);
    let ops: Vec<OpId> = (0..=MAX_CALLS).map(|_| call_one(&mut c, 0, 1)).collect();
    assert_eq!(c.result(0, ops[MAX_CALLS - 1]), None, "accepted at the limit");
    let limit = MAX_CALLS as u64;
    assert_eq!(c.refusal(0, ops[MAX_CALLS]), Some(&SendRefusal::TooManyCalls { limit }));
    c.cancel(0, ops[0]);
    let again = call_one(&mut c, 0, 1);
    assert_eq!(c.result(0, again), None, "capacity is available again");
}

#[test]
fn deeply_nested_rpcs_complete() {
    const DEPTH: usize = 50;
    let mut c = cluster(2);
    let ops: Vec<OpId> = (0..DEPTH).map(|d| call_one(&mut c, d % 2, (d + 1) % 2)).collect();
    for (d, op) in ops.iter().enumerate().rev() {
        let callee = (d + 1) % 2;
        let request = c.requested[callee].pop().expect("the request was emitted").request;
        c.command(callee, Respond { request, answer: done(b"v") }.detached());
        c.step();
        assert_eq!(ended(&c, d % 2, *op), Some([answered(b"v")].into()));
    }
}

#[test]
fn pending_rpc_counts_as_a_pending_operation() {
    let mut c = cluster(2);
    let _op = call_one(&mut c, 0, 1);
    assert!(c.members[0].stack.group().calls_pending);
    answer(&mut c, 1, done(b"v"));
    assert!(!c.members[0].stack.group().calls_pending);
}

fn values() -> MethodCall {
    let method = Method::Named { name: "add".into(), types: vec![Value::Class(11)] };
    MethodCall { method, args: vec![Value::Int(1)] }
}

#[test]
fn jgroups_members_are_called_with_values_only() {
    let mut c = cluster_of(vec![rgroups_uuid(1), rgroups_uuid(2), id(3)]);
    let op = call(&mut c, 0, CallSpec::default());
    assert!(c.requested[2].is_empty());
    answer(&mut c, 0, done(b"0"));
    answer(&mut c, 1, done(b"1"));
    let only_values = Status::Unreachable(Unreachable::OnlyValues);
    assert_eq!(ended(&c, 0, op), Some([answered(b"0"), answered(b"1"), only_values].into()));
    call(&mut c, 0, CallSpec { invocation: Invocation::Values(values()), ..CallSpec::default() });
    for (i, requests) in c.requested[..3].iter().enumerate() {
        assert_eq!(requests[0].invocation, Invocation::Values(values()), "{i}");
    }
}

#[test]
fn covered_by_state_survives_the_jgroups_format() {
    let format = super::forms::PayloadFormat::Object;
    let covered = CallAnswer::Failed(Failure::CoveredByState);
    let (kind, body) = super::forms::write_response(&covered, format);
    assert_eq!(super::forms::read_response(format, kind, &body), Some(covered));
}

#[test]
fn native_request_is_not_multicast_in_a_mixed_view() {
    for (third, multicast) in [(id(3), false), (rgroups_uuid(3), true)] {
        let mut c = cluster_of(vec![rgroups_uuid(1), rgroups_uuid(2), third]);
        let op = c.next_op();
        let (invocation, wait, timeout) = (bytes(b"x"), Wait::All, SECOND);
        let call = Call {
            to: None,
            invocation,
            wait,
            flags: Flags::empty(),
            filter: None,
            headers: Default::default(),
            only_unicasts: false,
            began: None,
            is_refused_in_drain: true,
            queueing: Default::default(),
        };
        c.command(0, call.command(op, Some(timeout)));
        let sent = c.members[0].sent();
        assert!(!sent.is_empty());
        assert!(sent.iter().all(|m| m.is_multicast() == multicast));
    }
}

#[test]
fn only_rpc_to_all_or_all_others_is_multicast() {
    let non_member = rgroups_uuid(9);
    for (to, multicasts) in [
        (None, true),
        (Some(vec![rgroups_uuid(1), rgroups_uuid(2), rgroups_uuid(3)]), true),
        (Some(vec![rgroups_uuid(2), rgroups_uuid(3)]), true),
        (Some(vec![rgroups_uuid(1), rgroups_uuid(3)]), false),
        (Some(vec![rgroups_uuid(2), rgroups_uuid(3), non_member]), false),
    ] {
        let mut c = cluster(3);
        let op = c.next_op();
        let (invocation, wait, timeout) = (bytes(b"x"), Wait::All, SECOND);
        let call = Call {
            to: to.clone(),
            invocation,
            wait,
            flags: Flags::empty(),
            filter: None,
            headers: Default::default(),
            only_unicasts: false,
            began: None,
            is_refused_in_drain: true,
            queueing: Default::default(),
        };
        c.command(0, call.command(op, Some(timeout)));
        let sent = c.members[0].sent();
        assert!(!sent.is_empty());
        assert!(sent.iter().all(|m| m.is_multicast() == multicasts), "{to:?}");
    }
}

#[test]
fn jgroups_response_is_a_value_or_an_exception() {
    use wire::throwable::{
        JavaException, {self},
    };
    let mut c = cluster_of(vec![rgroups_uuid(1), id(3)]);
    let wrapped = |exception, text| {
        let mut buffer = Vec::new();
        Value::Java(throwable::write(exception, text)).encode_buffer(&mut buffer);
        Body::object(Object::Wrapped(Some(buffer.into())))
    };
    let class = Some("java.lang.RuntimeException".into());
    let failure = Failure::Error { class, message: "oops".into() };
    let (value, thrown) = (CorrelatorKind::Response, CorrelatorKind::Failure);
    let cases = [
        (value, Body::object(Object::Primitive(Value::Int(7))), Value::Int(7).into()),
        (value, Body::Object(None), Value::Null.into()),
        (thrown, wrapped(JavaException::Runtime, "oops"), Status::Failed(failure)),
        (thrown, wrapped(JavaException::NoSuchMethod, "add"), Status::NoSuchMethod),
    ];
    for (n, (kind, body, status)) in cases.into_iter().enumerate() {
        let spec = CallSpec {
            to: Some(vec![id(3)]),
            invocation: Invocation::Values(values()),
            ..CallSpec::default()
        };
        let op = call(&mut c, 0, spec);
        arrive(&mut c, id(3), 0, correlator(kind, n as i64 + 1, None), body);
        assert_eq!(ended(&c, 0, op), Some([status].into()));
    }
}

impl From<Value> for Status {
    fn from(value: Value) -> Self {
        Status::Answered(Reply::Value(value))
    }
}

#[test]
fn response_to_jgroups_uses_the_request_format() {
    let mut c = cluster_of(vec![rgroups_uuid(1), id(3)]);
    let answers = [
        (CallAnswer::Done(Reply::Value(Value::Int(7))), CorrelatorKind::Response),
        (CallAnswer::Done(Reply::Value(Value::Null)), CorrelatorKind::Response),
        (CallAnswer::NoSuchMethod, CorrelatorKind::Failure),
    ];
    for (n, (answer, kind)) in answers.into_iter().enumerate() {
        let header = correlator(CorrelatorKind::Request, n as i64 + 1, None);
        arrive(&mut c, id(3), 0, header, Body::object(values().to_object()));
        let request = c.requested[0].remove(0);
        assert_eq!((request.invocation, request.until), (Invocation::Values(values()), None));
        let null = answer == CallAnswer::Done(Reply::Value(Value::Null));
        c.command(0, Respond { request: request.request, answer }.detached());
        let sent = c.members[0].sent();
        let m = sent.last().expect("a response");
        let expected = correlator(kind, n as i64 + 1, None);
        assert_eq!(m.headers.get(ProtId::REQUEST_CORRELATOR), Some(&expected));
        assert_eq!(m.body.type_id(), 3, "an ObjectMessage");
        assert_eq!(m.has(Flags::SERIALIZED), !null);
        assert!(m.has(Flags::NO_FC));
    }
}

/// For any order of events, each target's status is determined by the first event that affects it.
#[test]
fn first_event_determines_the_status_of_a_target() {
    let mut rng = Rng::new(7);
    for round in 0..200 {
        let mut c = cluster(4);
        let op = call(&mut c, 0, CallSpec { timeout: 5 * SECOND, ..CallSpec::default() });
        let mut expected: [Option<Status>; 4] = [const { None }; 4];
        let mut members = vec![0, 1, 2, 3];
        for _ in 0..rng.below(12) {
            let i = rng.below(4) as usize;
            match rng.below(4) {
                0 if i != 0 && members.contains(&i) => {
                    members.retain(|m| *m != i);
                    c.install(&members);
                    c.step();
                    expected[i].get_or_insert(Status::Left);
                }
                1 => {
                    let header = correlator(CorrelatorKind::Failure, 1, None);
                    let from = c.id(i);
                    arrive(&mut c, from, 0, header, Body::bytes(&b"\x02"[..]));
                    expected[i].get_or_insert(Status::Failed(Failure::Overloaded));
                }
                2 if ended(&c, 0, op).is_none() => c.run(Duration::from_millis(100)),
                _ => {
                    let header = correlator(CorrelatorKind::Response, 1, None);
                    let from = c.id(i);
                    arrive(&mut c, from, 0, header, Body::bytes(&b"\x01v"[..]));
                    expected[i].get_or_insert(answered(b"v"));
                }
            }
            let open = expected.iter().any(Option::is_none);
            assert_eq!(ended(&c, 0, op).is_none(), open, "round {round}");
        }
        c.run(6 * SECOND);
        let statuses: Vec<Status> =
            expected.into_iter().map(|s| s.unwrap_or(Status::TimedOut { sent: true })).collect();
        assert_eq!(ended(&c, 0, op), Some(statuses), "round {round}");
    }
}
