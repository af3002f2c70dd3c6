//! Tests of COUNTER with several members.
//!
//! A, B and C are members 0, 1 and 2. `g.block_link(from, to)` drops the messages in that
//! direction.
//!
//! `g.add(i)` starts an increment at member `i`, and `g.value(i, op)` is its result, or `None`
//! while it is pending. `g.install(n, members)` installs view number `n` at those members.
//! `CounterPayload::Ask` is the request message, and a `CounterOwner` identifies a request by
//! member and id.

mod group;

use super::*;
use crate::protocols::admission::{Admission, AdmissionConfig};
use crate::testing::test_stack::{TestStack, exchange, id, pass_time};
use crate::types::capabilities;
use crate::wire::{
    Body, CounterOperation, CounterOwner, Encode, Flags, Header, Message, NamedCounter,
};
use crate::{AppEvent, Command, OpId, Time, View, wire};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use group::Group;

const SECOND: Duration = Duration::from_secs(1);

/// Returns the UUID of an rgroups member.
fn rgroups_id(n: u64) -> Uuid {
    capabilities::tagged(n << 32, n, 0)
}

#[test]
fn increments_from_all_members_share_one_counter() {
    let mut g = Group::new(3);
    for round in 0..5 {
        for i in 0..3 {
            let op = g.add(i);
            assert_eq!(g.value(i, op), Some(round * 3 + i as i64 + 1));
        }
    }
    assert_eq!(g.get(2), 15);
}

#[test]
fn first_operation_sets_the_initial_value() {
    let mut g = Group::new(2);
    let call = |op, initial| {
        CounterCall { name: "c".into(), initial, action: CounterAction::Get }
            .command(OpId(op), None)
    };
    for (op, i, initial) in [(100, 1, 40), (101, 0, 7)] {
        g.members[i].stack.submit(Time::ZERO, call(op, initial));
        g.step();
        assert_eq!(g.value(i, OpId(op)), Some(40));
    }
}

#[test]
fn compare_and_swap_requires_the_expected_value() {
    let mut g = Group::new(2);
    let swap = |expected, update| CounterAction::CompareAndSwap { expected, update };
    let set = g.start(1, CounterAction::Set(5));
    let (fails, succeeds) = (g.start(1, swap(4, 9)), g.start(0, swap(5, 8)));
    assert_eq!(
        (g.value(1, set), g.value(1, fails), g.value(0, succeeds)),
        (Some(5), Some(5), Some(5))
    );
    assert_eq!(g.get(1), 8);
}

#[test]
fn new_coordinator_recovers_the_value_from_a_client() {
    let mut g = Group::new(3);
    g.block_link(0, 1);
    let op = g.start(2, CounterAction::CompareAndSwap { expected: 0, update: 7 });
    assert_eq!(g.value(2, op), Some(0), "the response does not wait for the backup");
    g.install(2, &[1, 2]);
    assert_eq!(g.get(1), 7);
}

#[test]
fn new_backup_receives_all_counters() {
    let mut g = Group::new(3);
    g.add(0);
    g.install(2, &[0, 2]);
    g.install(3, &[2]);
    assert_eq!(g.get(2), 1);
}

#[test]
fn resend_request_may_overtake_its_view() {
    let mut g = Group::new(3);
    g.block_link(2, 0);
    let op = g.add(2);
    g.install_view(g.view(2, &[1, 2]), &[1]);
    assert_eq!(g.result(2, op), None);
    g.install_view(g.view(2, &[1, 2]), &[2]);
    assert_eq!(g.value(2, op), Some(1));
    assert_eq!(g.get(1), 1);
}

#[test]
fn unanswered_request_is_executed_again_after_failover() {
    let mut g = Group::new(3);
    g.add(2);
    // The backup B receives the second increment, but C does not receive the response.
    g.block_link(0, 2);
    let op = g.add(2);
    assert_eq!(g.result(2, op), None);
    g.heal();
    g.install(2, &[1, 2]);
    assert_eq!(g.value(2, op), Some(3));
}

#[test]
fn lost_request_is_executed_by_the_next_coordinator() {
    let mut g = Group::new(3);
    g.add(2);
    g.block_link(2, 0);
    let op = g.add(2);
    g.heal();
    g.install(2, &[1, 2]);
    assert_eq!(g.value(2, op), Some(2));
}

#[test]
fn merge_keeps_the_counter_with_the_higher_version() {
    let mut g = Group::new(4);
    g.install(2, &[0, 1]);
    g.install(2, &[2, 3]);
    for _ in 0..2 {
        g.add(1);
    }
    for _ in 0..3 {
        g.start(3, CounterAction::AddAndGet(10));
    }
    let subgroups = [g.view(2, &[0, 1]), g.view(2, &[2, 3])];
    let merged = View { subgroups: subgroups.into(), ..g.view(5, &[0, 1, 2, 3]) };
    g.install_view(merged, &[0, 1, 2, 3]);
    for i in 0..4 {
        assert_eq!(g.get(i), 30);
    }
}

#[test]
fn new_coordinator_waits_for_all_members() {
    let mut g = Group::new(4);
    g.add(3);
    g.block_link(2, 1);
    g.install(2, &[1, 2, 3]);
    let op = g.add(3);
    g.run(3 * SECOND);
    assert_eq!(g.result(3, op), None);
    g.install(3, &[1, 3]);
    assert_eq!(g.value(3, op), Some(2));
}

#[test]
fn counter_request_times_out() {
    let mut g = Group::new(2);
    g.block_link(1, 0);
    let op = g.add(1);
    g.run(Duration::from_millis(4_999));
    assert_eq!(g.result(1, op), None);
    g.run(Duration::from_millis(1));
    assert_eq!(g.result(1, op), Some(&Err(CounterFailure::TimedOut { asked: g.id(0) })));
}

#[test]
fn cancelled_counter_request_ends_immediately() {
    let mut g = Group::new(2);
    g.block_link(0, 1);
    let op = g.add(1);
    let now = g.members[1].now;
    g.members[1].stack.submit(now, Command::Cancel(op));
    g.step();
    assert_eq!(g.result(1, op), Some(&Err(CounterFailure::Withdrawn)));
    assert_eq!(g.gauge(1, "requests_pending"), 0);
}

#[test]
fn pending_requests_are_limited() {
    let mut g = Group::new(2);
    g.block_link(1, 0);
    for _ in 0..client::MAX_PENDING {
        let op = g.add(1);
        assert_eq!(g.result(1, op), None);
    }
    let op = g.add(1);
    assert_eq!(g.result(1, op), Some(&Err(CounterFailure::TooMany { limit: 1_024 })));
}

#[test]
fn counter_name_length_is_limited() {
    let mut g = Group::new(1);
    for (op, length, fits) in [(1, MAX_NAME, true), (2, MAX_NAME + 1, false)] {
        let name = "n".repeat(length);
        let action = CounterAction::Get;
        let call = CounterCall { name, initial: 0, action }.command(OpId(op), None);
        g.members[0].stack.submit(Time::ZERO, call);
        g.step();
        assert_eq!(g.result(0, OpId(op)).expect("the operation has ended").is_ok(), fits);
    }
}

#[test]
fn operation_fails_without_counter_protocol() {
    let layers: Vec<Box<dyn Protocol>> =
        [Box::new(Admission::new(AdmissionConfig::default())) as _].into();
    let mut g = Group::new(1);
    g.members = [TestStack::without_top_probe(1, rgroups_id(1), layers)].into();
    g.install(1, &[0]);
    let op = g.add(0);
    assert_eq!(g.result(0, op), Some(&Err(CounterFailure::NotInStack)));
}

/// Creates a group of one rgroups member and one JGroups member, which the test simulates.
fn mixed(java_leads: bool) -> (Group, usize) {
    let mut g = Group::of(&[rgroups_id(1)], 1);
    let order = if java_leads { [id(9), rgroups_id(1)] } else { [rgroups_id(1), id(9)] };
    g.members[0].install(Arc::new(View::new(1, order[0], order)));
    (g, 0)
}

/// Returns the payloads that member `i` has sent to the JGroups member since the last call.
fn sent_to_java(g: &mut Group, i: usize) -> Vec<CounterPayload> {
    let sent = g.members[i].sent();
    let to_java = |m: &Message| m.dest.as_ref().and_then(wire::Address::uuid) == Some(id(9));
    let read = |m: Message| CounterPayload::from_bytes(m.body.as_bytes().expect("bytes").clone());
    sent.into_iter().filter(to_java).map(|m| read(m).expect("a valid JGroups payload")).collect()
}

fn from_java(g: &mut Group, i: usize, payload: &CounterPayload) {
    let body = Body::bytes(payload.to_bytes());
    let to = g.id(i);
    let m = Message::unicast(to, body).with_header(ProtId::COUNTER, Header::Counter);
    g.members[i].arrive(9, m);
}

#[test]
fn jgroups_backup_receives_every_change() {
    let (mut g, a) = mixed(false);
    assert!(
        matches!(sent_to_java(&mut g, a)[..], [CounterPayload::Reconcile(_)]),
        "expected a reconciliation request"
    );
    from_java(&mut g, a, &CounterPayload::ReconcileResponse(Vec::new()));
    let ready = sent_to_java(&mut g, a);
    assert!(ready.contains(&CounterPayload::ResendPending), "{ready:?}");
    let op = OpId(50);
    let action = CounterAction::AddAndGet(1);
    let call = CounterCall { name: "c".into(), initial: 4, action }.command(op, None);
    g.members[a].stack.submit(Time::ZERO, call);
    // The counter is created and then incremented.
    let update =
        |value, version| CounterPayload::Update(NamedCounter { name: "c".into(), value, version });
    assert_eq!(sent_to_java(&mut g, a), [update(4, 1), update(5, 2)]);
    g.drain();
    assert_eq!(g.value(a, op), Some(5));
}

#[test]
fn reconciliation_skips_a_silent_member() {
    let (mut g, a) = mixed(false);
    let op = OpId(50);
    let action = CounterAction::AddAndGet(1);
    let call = CounterCall { name: "c".into(), initial: 0, action }.command(op, None);
    g.members[a].stack.submit(Time::ZERO, call);
    g.run(9 * SECOND);
    assert_eq!(g.result(a, op), None);
    g.run(SECOND);
    assert_eq!(g.value(a, op), Some(1));
}

#[test]
fn pending_requests_are_resent_when_a_jgroups_coordinator_asks() {
    let (mut g, a) = mixed(true);
    let call = |op, action| {
        let timeout = Some(60 * SECOND);
        CounterCall { name: "c".into(), initial: 0, action }.command(OpId(op), timeout)
    };
    g.members[a].stack.submit(Time::ZERO, call(50, CounterAction::Get));
    g.members[a].stack.submit(Time::ZERO, call(51, CounterAction::Set(3)));
    let asked = sent_to_java(&mut g, a);
    assert_eq!(asked.len(), 2);
    from_java(&mut g, a, &CounterPayload::ResendPending);
    assert_eq!(sent_to_java(&mut g, a), asked);
}

#[test]
fn java_function_is_refused_with_a_message() {
    let (mut g, a) = mixed(false);
    g.run(25 * SECOND);
    let owner = CounterOwner { member: Some(id(9).into()), request: 1 };
    let ask = CounterPayload::Ask { owner, name: "c".into(), ask: CounterOperation::Function };
    let mut bytes = ask.to_bytes().to_vec();
    bytes.extend_from_slice(&[1, 2, 3]);
    let m = Message::unicast(g.id(a), Body::bytes(bytes))
        .with_flags(Flags::empty())
        .with_header(ProtId::COUNTER, Header::Counter);
    g.members[a].arrive(9, m);
    let payloads = sent_to_java(&mut g, a);
    let [CounterPayload::Failed { error: Some(why), .. }] = &payloads[..] else {
        panic!("{payloads:?}");
    };
    assert!(why.contains("Java function"), "{why}");
}

#[test]
fn garbage_is_dropped_and_counted() {
    let mut g = Group::new(2);
    for bytes in [&[][..], &[9], &[3, 9], &[1, 4], &[3, 4, 1], &[1, 6, 0x7f, 0xff, 0xff, 0xff]] {
        let m = Message::unicast(g.id(0), Body::bytes(bytes.to_vec()))
            .with_header(ProtId::COUNTER, Header::Counter);
        let mut m = m;
        m.src = Some(g.id(1).into());
        g.members[0].arrive(0, m);
        g.step();
    }
    assert_eq!(g.gauge(0, "unreadable"), 6);
    let op = g.add(1);
    assert_eq!(g.value(1, op), Some(1));
}
