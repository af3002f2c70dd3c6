//! Tests of COUNTER with several members.
//!
//! A, B and C are members 0, 1 and 2. `g.block_link(from, to)` drops the messages in that
//! direction.
//!
//! The coordinator (the first member of the view) executes the requests, and the next member is its
//! *backup*. `g.add(i)` starts an increment at member `i`, and `g.value(i, op)` is its result, or
//! `None` while it is pending. `g.install(n, members)` installs view number `n` at those members.
//! `CounterPayload::Ask` is the request message, and a `CounterOwner` identifies a request by
//! member and id.

mod group;

use super::payload::{ExtensionMessage, ExtensionPayload, Snapshot};
use super::table::{Change, State, Table};
use super::*;
use crate::protocols::admission::{Admission, AdmissionConfig};
use crate::testing::test_stack::{TestStack, exchange, id, pass_time};
use crate::types::capabilities;
use crate::types::group::Minority;
use crate::wire::{
    Body, CounterOperation, CounterOwner, Encode, Flags, Header, Message, NamedCounter,
};
use crate::{AppEvent, Command, GroupChange, OpId, PrimaryClaim, Time, View, ViewId, wire};
use alloc::boxed::Box;
use alloc::vec::Vec;
use group::Group;

const SECOND: Duration = Duration::from_secs(1);

/// Returns the UUID of an rgroups member that runs COUNTER.
fn rgroups_id(n: u64) -> Uuid {
    capabilities::tagged(n << 32, n, capabilities::COUNTER_REPLICATION)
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
fn response_waits_for_backup_acknowledgement() {
    let mut g = Group::new(3);
    g.get(0);
    g.block_link(0, 1);
    let (remote, local) = (g.add(2), g.add(0));
    let read = g.start(0, CounterAction::Get);
    g.run(3 * SECOND);
    assert_eq!((g.result(2, remote), g.result(0, local), g.result(0, read)), (None, None, None));
    g.heal();
    g.run(2 * SECOND);
    assert_eq!(
        (g.value(2, remote), g.value(0, local), g.value(0, read)),
        (Some(1), Some(2), Some(2))
    );
}

#[test]
fn executed_request_is_not_repeated_after_failover() {
    let mut g = Group::new(3);
    g.add(2);
    // The backup B receives the second increment, but C does not receive the response.
    g.block_link(0, 2);
    let op = g.add(2);
    assert_eq!(g.result(2, op), None);
    g.heal();
    g.install(2, &[1, 2]);
    assert_eq!(g.value(2, op), Some(2));
    assert_eq!(g.get(1), 2);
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
fn duplicate_counter_request_is_executed_once() {
    let mut g = Group::new(2);
    let owner = CounterOwner { member: Some(g.id(1).into()), request: 77 };
    let ask = |ask| CounterPayload::Ask { owner: owner.clone(), name: "c".into(), ask };
    g.start(0, CounterAction::Set(3));
    for _ in 0..3 {
        let m = payload::message(g.id(0), ask(CounterOperation::AddAndGet(1)).to_bytes());
        let mut m = m;
        m.src = Some(g.id(1).into());
        g.members[0].arrive(0, m);
        g.step();
    }
    assert_eq!(g.get(0), 4);
    assert_eq!(g.gauge(0, "requests_known"), 2);
}

#[test]
fn late_duplicate_after_not_found_is_executed_once() {
    let mut g = Group::new(3);
    g.block_link(1, 0);
    let op = g.add(1);
    let owner = CounterOwner { member: Some(g.id(1).into()), request: 1 };
    let (a, b) = (g.id(0), g.id(1));
    let inject = |g: &mut Group, from: Uuid, to: usize, payload: &CounterPayload| {
        let mut m = payload::message(g.id(to), payload.to_bytes());
        m.src = Some(from.into());
        g.members[to].arrive(0, m);
        g.step();
    };
    // The first request found no counter. On this response, B tries to create it.
    let error = Some(client::not_found("c"));
    inject(&mut g, a, 1, &CounterPayload::Failed { owner: owner.clone(), error });
    let other = g.add(2);
    // A duplicate arrives after C has created the counter.
    let ask = CounterOperation::AddAndGet(1);
    inject(&mut g, b, 0, &CounterPayload::Ask { owner, name: "c".into(), ask });
    g.heal();
    g.run(3 * SECOND);
    assert_eq!((g.value(1, op), g.value(2, other)), (Some(1), Some(2)));
    assert_eq!(g.get(2), 2);
}

#[test]
fn deleted_counter_stays_deleted_after_failover() {
    let mut g = Group::new(3);
    g.start(2, CounterAction::Set(9));
    let op = g.start(2, CounterAction::Delete);
    assert_eq!(g.value(2, op), Some(9));
    g.install(2, &[1, 2]);
    assert_eq!(g.get(2), 0, "the counter restarts at its initial value");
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
fn new_coordinator_waits_for_all_snapshots() {
    let mut g = Group::new(4);
    g.add(3);
    g.block_link(2, 1);
    g.install(2, &[1, 2, 3]);
    let op = g.add(3);
    g.run(3 * SECOND);
    assert_eq!(g.result(3, op), None);
    g.heal();
    g.run(2 * SECOND);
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
    assert_eq!(g.result(1, op), Some(&Err(CounterFailure::TimedOut { asked: Some(g.id(0)) })));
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
fn pending_requests_are_limited_to_retained_outcomes() {
    let mut g = Group::new(2);
    g.block_link(1, 0);
    for _ in 0..table::MAX_OUTCOMES {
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

#[test]
fn counter_operations_require_primary_view() {
    let mut g = Group::new(3);
    for i in 0..3 {
        g.claim(i, PrimaryStatus::Unknown);
    }
    let op = g.add(2);
    assert_eq!(g.result(2, op), None, "the view is not known to be primary");
    for i in 0..3 {
        g.claim(i, PrimaryStatus::Yes);
    }
    g.step();
    assert_eq!(g.value(2, op), Some(1));
    g.block_link(0, 2);
    let executed = g.add(2);
    g.claim(2, PrimaryStatus::No);
    g.step();
    let unknown = CounterFailure::Unknown { asked: g.id(0) };
    assert_eq!(g.result(2, executed), Some(&Err(unknown)));
    let op = g.add(2);
    assert_eq!(g.result(2, op), Some(&Err(CounterFailure::NotPrimary)));
}

#[test]
fn unacknowledged_minority_changes_are_discarded() {
    let mut g = Group::new(3);
    let all = |g: &mut Group, indices: &[usize], primary_status| {
        indices.iter().for_each(|i| g.claim(*i, primary_status))
    };
    all(&mut g, &[0, 1, 2], PrimaryStatus::Yes);
    g.add(1);
    // A executes three increments that reach no other member.
    let a = g.id(0);
    g.lose = Box::new(move |f, t, _| f == a || t == a);
    let lost: Vec<OpId> = (0..3).map(|_| g.add(0)).collect();
    all(&mut g, &[1, 2], PrimaryStatus::Unknown);
    g.install(2, &[1, 2]);
    all(&mut g, &[1, 2], PrimaryStatus::Yes);
    let op = g.start(2, CounterAction::AddAndGet(100));
    assert_eq!(g.value(2, op), Some(101));
    assert!(lost.iter().all(|op| g.result(0, *op).is_none()));
    g.heal();
    let subgroups = [g.view(1, &[0, 1, 2]), g.view(2, &[1, 2])];
    let merged = View { subgroups: subgroups.into(), ..g.view(3, &[0, 1, 2]) };
    all(&mut g, &[0, 1, 2], PrimaryStatus::Unknown);
    g.install_view(merged, &[0, 1, 2]);
    all(&mut g, &[0, 1, 2], PrimaryStatus::Yes);
    g.step();
    // A's three requests never got a response, and are now executed exactly once.
    assert_eq!(g.get(1), 104);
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
fn jgroups_backup_acknowledges_by_reconciling() {
    let (mut g, a) = mixed(false);
    assert!(
        matches!(sent_to_java(&mut g, a)[..], [CounterPayload::Reconcile(_)]),
        "expected a reconciliation request"
    );
    from_java(&mut g, a, &CounterPayload::ReconcileResponse(Vec::new()));
    let ready = sent_to_java(&mut g, a);
    assert!(ready.contains(&CounterPayload::ResendPending), "{ready:?}");
    from_java(&mut g, a, &CounterPayload::ReconcileResponse(Vec::new()));
    let op = OpId(50);
    let action = CounterAction::AddAndGet(1);
    let call = CounterCall { name: "c".into(), initial: 4, action }.command(op, None);
    g.members[a].stack.submit(Time::ZERO, call);
    // The counter is created and then incremented. Each step waits for the backup's response.
    for value in [4, 5] {
        let payloads = sent_to_java(&mut g, a);
        let version = value - 3;
        let c = NamedCounter { name: "c".into(), value, version };
        let all = CounterPayload::Reconcile([c.clone()].into());
        assert_eq!(payloads, [CounterPayload::Update(c), all]);
        g.drain();
        assert_eq!(g.result(a, op), None);
        from_java(&mut g, a, &CounterPayload::ReconcileResponse(Vec::new()));
    }
    g.drain();
    assert_eq!(g.value(a, op), Some(5));
}

#[test]
fn silent_jgroups_backup_is_skipped() {
    let (mut g, a) = mixed(false);
    let op = OpId(50);
    let action = CounterAction::AddAndGet(1);
    let call = CounterCall { name: "c".into(), initial: 0, action }.command(op, None);
    g.members[a].stack.submit(Time::ZERO, call);
    g.run(9 * SECOND);
    assert_eq!(g.result(a, op), None);
    g.run(14 * SECOND);
    assert_eq!(g.value(a, op), Some(1));
    assert_eq!(g.gauge(a, "backups_silent"), 1);
}

#[test]
fn change_is_not_resent_to_jgroups_coordinator() {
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
    assert_eq!(sent_to_java(&mut g, a), asked[..1], "only the read is resent");
    // The next coordinator cannot know whether the change was executed.
    g.install_view(View::new(2, rgroups_id(1), [rgroups_id(1)]), &[0]);
    assert_eq!(g.value(a, OpId(50)), Some(0));
    let answer = g.result(a, OpId(51)).cloned();
    assert_eq!(answer, Some(Err(CounterFailure::Unknown { asked: id(9) })));
}

#[test]
fn requests_wait_until_jgroups_coordinator_is_ready() {
    let mut g = Group::of(&[rgroups_id(1), rgroups_id(3)], 1);
    g.install_view(View::new(1, rgroups_id(1), [rgroups_id(1), id(9), rgroups_id(3)]), &[0, 1]);
    g.members.remove(0);
    g.results.remove(0);
    g.install_view(View::new(2, id(9), [id(9), rgroups_id(3)]), &[0]);
    let call = CounterCall { name: "c".into(), initial: 0, action: CounterAction::AddAndGet(1) }
        .command(OpId(50), None);
    g.members[0].stack.submit(Time::ZERO, call);
    assert_eq!(sent_to_java(&mut g, 0), []);
    from_java(&mut g, 0, &CounterPayload::ResendPending);
    assert!(matches!(sent_to_java(&mut g, 0)[..], [CounterPayload::Ask { .. }]));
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

/// Returns one payload of each message type of the rgroups extension.
fn sample_payloads() -> Vec<ExtensionPayload> {
    let state = State { value: Some(-5), version: 3 };
    let change = Change { name: "c".into(), state, owner: rgroups_id(1), request: 2, value: 7 };
    let mut table = Table::default();
    table.apply(&change);
    let gone = State { value: None, version: 9 };
    table.apply(&Change { name: "d".into(), state: gone, ..change.clone() });
    let snapshot = Snapshot { complete: true, changed_in_view: 4, table };
    let view = ViewId { creator: rgroups_id(2), id: 12 };
    let step = |content| ExtensionPayload { view, content };
    [
        step(ExtensionMessage::SnapshotRequest),
        step(ExtensionMessage::SnapshotResponse(snapshot.clone())),
        step(ExtensionMessage::FullSync { seq: 5, snapshot }),
        step(ExtensionMessage::Replicate { seq: 6, change }),
        step(ExtensionMessage::Acked(6)),
    ]
    .into()
}

#[test]
fn counter_payloads_round_trip_and_reject_truncation() {
    for step in sample_payloads() {
        let bytes = step.to_bytes();
        assert_eq!(ExtensionPayload::from_bytes(bytes.clone()).as_ref(), Ok(&step));
        for n in 0..bytes.len() {
            assert!(ExtensionPayload::from_bytes(bytes.slice(..n)).is_err(), "{step:?} cut at {n}");
        }
    }
    let hex: std::string::String =
        sample_payloads()[4].to_bytes().iter().map(|b| std::format!("{b:02x}")).collect();
    // The vector of docs/reference/wire-extensions.md, with member 2 as the view's creator.
    assert_eq!(&hex[..4], "0305");
    assert_eq!(&hex[36..], "000000000000000c0000000000000006");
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
