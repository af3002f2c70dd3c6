//! Repeated requests, and the encoding of snapshots.

use std::time::Duration;

use bytes::Bytes;
use rgroups_wire::Uuid;

use super::*;
use crate::message::Identity;
use crate::{Lifetime, StoreId};

/// Applies `op` as request `id` of the only session, and returns its result.
fn request(state: &mut State, id: RequestId, execute: Execute) -> Result<Outcome, Rejection> {
    let session = state.open(Uuid::new(1, 1), Duration::from_secs(1));
    let commands =
        vec![Command::Request { session, id, floor: 0, op: Operation::Execute(execute) }];
    let mut effects = Vec::new();
    state.apply(&Batch { term: 1, time: 1, quota: u64::MAX, commands }, &mut effects);
    match effects.pop() {
        Some(Effect::Result(_, _, result)) => result,
        other => panic!("{other:?}"),
    }
}

#[test]
fn repeated_request_is_applied_once() {
    let mut state = State::default();
    let add =
        Execute::Counter { name: "c".into(), initial: 0, action: CounterAction::AddAndGet(1) };
    let results = [1, 2, 1, 3].map(|id| request(&mut state, id, add.clone()));
    assert_eq!(results, [1, 2, 1, 3].map(|value| Ok(Outcome::Counter(value))));
}

fn apply(state: &mut State, commands: Vec<Command>) -> Vec<Effect> {
    let mut effects = Vec::new();
    state.apply(&Batch { term: 1, time: 1, quota: u64::MAX, commands }, &mut effects);
    effects
}

#[test]
fn only_the_first_of_a_write_and_a_yield_takes_effect() {
    let mut empty = State::default();
    let session = empty.open(Uuid::new(1, 1), Duration::from_secs(1));
    let set = Execute::Counter { name: "c".into(), initial: 0, action: CounterAction::Set(1) };
    let write = Command::Request { session, id: 1, floor: 0, op: Operation::Execute(set) };
    let successor = Identity::new(StoreId { created: 1, nonce: 2 }, &[]);

    let mut written = empty.clone();
    let effects = apply(&mut written, vec![write.clone(), Command::Yield(successor.clone())]);
    assert_eq!((effects.len(), written.lineage.yielded_to), (1, None));

    let effects = apply(&mut empty, vec![Command::Yield(successor.clone()), write]);
    assert_eq!((effects.len(), empty.lineage.yielded_to), (0, Some(successor)));
}

/// Returns a consistent state in which request 1 holds a lock and request 2 waits for it.
fn contended_lock() -> (State, SessionId) {
    let mut state = State::default();
    let session = state.open(Uuid::new(1, 1), Duration::from_secs(1));
    let mut commands = vec![Command::EnableGrants];
    for id in [1, 2] {
        let name = LockName { kind: LockKind::Election, name: "e".into() };
        let op = Operation::Acquire(Acquire { name, permits: 1, wait: true });
        commands.push(Command::Request { session, id, floor: 0, op });
    }
    state.apply(&Batch { term: 1, time: 1, quota: u64::MAX, commands }, &mut Vec::new());
    state.check_invariants();
    (state, session)
}

#[test]
#[should_panic(expected = "has a request of a closed session")]
fn lock_that_outlives_its_session_fails_the_check() {
    let (mut state, session) = contended_lock();
    state.sessions.remove(&session);
    state.check_invariants();
}

#[test]
#[should_panic(expected = "has a waiter and a free permit")]
fn release_without_the_next_grant_fails_the_check() {
    let (mut state, session) = contended_lock();
    state.locks.release((session, 1));
    state.check_invariants();
}

fn decode(bytes: &[u8]) -> Result<Snapshot, SnapshotError> {
    let mut decoder = Decoder::default();
    bytes.chunks(70_001).try_for_each(|piece| decoder.push(piece))?;
    decoder.finish()
}

#[test]
fn snapshot_survives_its_encoding_and_any_damage_is_noticed() {
    let mut state = State::default();
    let lifetimes = [Lifetime::Unlimited, Lifetime::Session, Lifetime::Ttl(Duration::from_secs(9))];
    for (id, lifetime) in (1..).zip(lifetimes) {
        let entry = |n: u16| (n.to_le_bytes().to_vec().into(), Bytes::from(vec![id as u8; 500]));
        let action = MapAction::PutAll((0..1_000).map(entry).collect());
        let put = Execute::Map { name: id.to_string(), action, lifetime, fence: None };
        request(&mut state, id, put).unwrap();
    }
    let identity = Identity::new(StoreId { created: 1, nonce: 2 }, &[]);
    let snapshot = Snapshot { identity, state };
    let bytes = Encoder::new(snapshot.clone()).collect::<Vec<_>>().concat();
    assert!(decode(&bytes) == Ok(snapshot));
    for at in (0..40).chain((40..bytes.len()).step_by(99_991)).chain([bytes.len() - 1]) {
        let mut damaged = bytes.clone();
        damaged[at] ^= 4;
        assert!(decode(&damaged).is_err(), "a flipped bit at {at}");
        assert!(decode(&bytes[..at]).is_err(), "an end at {at}");
    }
    assert!(decode(&[&bytes[..], b"x"].concat()).is_err());
}

/// Applies a batch that begins with a sweep, and returns its effects.
fn sweep_and_apply(state: &mut State, mut commands: Vec<Command>) -> Vec<Effect> {
    commands.insert(0, Command::Sweep);
    let mut effects = Vec::new();
    state.apply(&Batch { term: 1, time: 1, quota: u64::MAX, commands }, &mut effects);
    state.check_invariants();
    effects
}

fn ephemeral(action: MapAction) -> Operation {
    Operation::Execute(Execute::Map {
        name: "m".into(),
        action,
        lifetime: Lifetime::Session,
        fence: None,
    })
}

#[test]
fn closed_session_is_cleared_in_slices_across_a_snapshot() {
    let (mut state, session) = contended_lock();
    let key = |n: u16| Bytes::from(n.to_be_bytes().to_vec());
    let op = ephemeral(MapAction::PutAll((0..2_500).map(|n| (key(n), key(n))).collect()));
    let mut commands = vec![Command::Request { session, id: 3, floor: 0, op }];
    for id in 4..1_000 {
        let name = LockName { kind: LockKind::Lock, name: id.to_string() };
        let op = Operation::Acquire(Acquire { name, permits: 1, wait: true });
        commands.push(Command::Request { session, id, floor: 0, op });
    }
    commands.push(Command::Close(session));
    sweep_and_apply(&mut state, commands);
    let left = |state: &State| (state.maps.entries("m").len(), state.locks.of(session).len());
    assert_eq!(left(&state), (1_500, 998));

    let identity = Identity::new(StoreId { created: 1, nonce: 2 }, &[]);
    let chunks = Vec::from_iter(Encoder::new(Snapshot { identity, state }));
    let mut state = decode(&chunks.concat()).unwrap().state;
    let reader = state.open(Uuid::new(2, 2), Duration::from_secs(1));
    let op = ephemeral(MapAction::Get(key(2_499)));
    assert_eq!(state.read(&op, state.time), None);
    let read = Command::Request { session: reader, id: 1, floor: 0, op };
    let absent = Ok(Outcome::Map { applied: true, previous: None });
    assert_eq!(
        sweep_and_apply(&mut state, vec![read]).pop(),
        Some(Effect::Result(reader, 1, absent))
    );
    assert_eq!(left(&state), (499, 998));
    sweep_and_apply(&mut state, Vec::new());
    assert_eq!(left(&state), (0, 497));
    sweep_and_apply(&mut state, vec![Command::Close(reader)]);
    assert_eq!(state.used_bytes(), 0);
    assert!(!state.needs_sweep(u64::MAX));
}

#[test]
fn first_ephemeral_entry_also_pays_for_its_map_and_its_expiry() {
    for (free, stored) in [(1_953, 0), (1_954, 1)] {
        let (mut state, session) = contended_lock();
        let op = ephemeral(MapAction::PutAll(vec![("k".into(), "v".into())]));
        let commands = vec![Command::Request { session, id: 3, floor: 0, op }];
        let quota = state.used_bytes() + free;
        state.apply(&Batch { term: 1, time: 1, quota, commands }, &mut Vec::new());
        assert_eq!(state.maps.entries("m").len(), stored);
    }
}
