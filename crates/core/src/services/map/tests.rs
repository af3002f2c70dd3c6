//! Tests of map changes, snapshots and the choice of the surviving partition.

use super::*;
use crate::View;
use crate::services::rpc::{Failure, NotExecuted};
use crate::testing::test_stack::id;
use crate::wire::{Method, MethodCall, Value, java_map};
use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;

fn text(s: &str) -> Value {
    Value::Str(s.to_string())
}

fn put(key: &str, value: i32) -> Change {
    Change::Put { key: text(key), value: Value::Int(value) }
}

fn with(entries: &[(&str, i32)]) -> Replica {
    let mut r = Replica::default();
    for (key, value) in entries {
        r.apply(put(key, *value));
    }
    r
}

#[test]
fn map_changes_have_java_semantics() {
    let (k, one, two) = (text("k"), Value::Int(1), Value::Int(2));
    let key = || k.clone();
    let cases = [
        (None, put("k", 1), Value::Null, Some(1)),
        (Some(1), put("k", 2), one.clone(), Some(2)),
        (Some(1), put("k", 1), one.clone(), Some(1)),
        (None, Change::PutIfAbsent { key: key(), value: one.clone() }, Value::Null, Some(1)),
        (Some(2), Change::PutIfAbsent { key: key(), value: one.clone() }, two.clone(), Some(2)),
        (None, Change::PutAll(vec![(key(), one.clone())]), Value::Null, Some(1)),
        (Some(1), Change::Remove { key: key() }, one.clone(), None),
        (None, Change::Remove { key: key() }, Value::Null, None),
        (
            Some(1),
            Change::RemoveIfEquals { key: key(), value: one.clone() },
            Value::Bool(true),
            None,
        ),
        (
            Some(2),
            Change::RemoveIfEquals { key: key(), value: one.clone() },
            Value::Bool(false),
            Some(2),
        ),
        (None, Change::RemoveIfEquals { key: key(), value: one.clone() }, Value::Bool(false), None),
        (Some(1), Change::Replace { key: key(), value: two.clone() }, one.clone(), Some(2)),
        (None, Change::Replace { key: key(), value: two.clone() }, Value::Null, None),
        (
            Some(1),
            Change::ReplaceIfEquals { key: key(), expected: one.clone(), value: two.clone() },
            Value::Bool(true),
            Some(2),
        ),
        (
            Some(2),
            Change::ReplaceIfEquals { key: key(), expected: one.clone(), value: one.clone() },
            Value::Bool(false),
            Some(2),
        ),
        (Some(1), Change::Clear, Value::Null, None),
    ];
    for (before, change, reply, after) in cases {
        let mut r = before.map_or_else(Replica::default, |v| with(&[("k", v)]));
        let applied = r.apply(change.clone());
        assert_eq!(applied.reply, reply, "{change:?} of {before:?}");
        assert_eq!(r.get(&k), after.map(Value::Int).as_ref(), "{change:?} of {before:?}");
        let (before, now) = (before.map(Value::Int), after.map(Value::Int));
        let expected = Difference { key: key(), before: before.clone(), now: now.clone() };
        let expected = if before == now { vec![] } else { vec![expected] };
        assert_eq!(applied.differences, expected, "{change:?}");
    }
}

#[test]
fn keys_of_different_types_are_different_keys() {
    let mut r = with(&[]);
    for key in [Value::Int(1), Value::Long(1), text("1")] {
        r.apply(Change::Put { key, value: Value::Bool(true) });
    }
    assert_eq!(r.len(), 3);
}

#[test]
fn change_round_trips_through_its_rpc() {
    let (key, value) = (text("k"), Value::Int(1));
    for change in [
        put("k", 1),
        Change::PutIfAbsent { key: key.clone(), value: value.clone() },
        Change::PutAll(vec![(key.clone(), value.clone())]),
        Change::Remove { key: key.clone() },
        Change::RemoveIfEquals { key: key.clone(), value: value.clone() },
        Change::Replace { key: key.clone(), value: value.clone() },
        Change::ReplaceIfEquals { key, expected: value.clone(), value },
        Change::Clear,
    ] {
        let MethodCall { method, args } = change.to_call().expect("a valid change");
        let Method::Numbered(n) = method else { panic!("{method:?}") };
        assert!(Change::methods().contains(&n));
        assert_eq!(Change::of_call(n, args), Ok(change));
    }
}

#[test]
fn invalid_entries_fail_to_encode_and_decode() {
    let java = || Value::Java(Bytes::from_static(b"\xac\xed\0\x05"));
    let long = || text(&"ü".repeat(40_000));
    for (key, value, why) in [
        (Value::Null, text("v"), Some(Unusable::Null)),
        (text("k"), Value::Null, Some(Unusable::Null)),
        (java(), text("v"), Some(Unusable::Malformed)),
        (text("k"), java(), Some(Unusable::Malformed)),
        (text("k"), Value::Class(1), Some(Unusable::Object)),
        (pair(SHARED), pair(SHARED), None),
    ] {
        let change = Change::Put { key: key.clone(), value: value.clone() };
        assert_eq!(change.to_call().err(), why);
        assert_eq!(Change::of_call(1, vec![key, value]).err(), why);
    }
    for (key, value) in [(long(), text("v")), (text("k"), long())] {
        assert_eq!(Change::Put { key, value }.to_call(), Err(Unusable::TooLong));
    }
    let one = || Value::Int(1);
    for (method, args) in [
        (0, vec![]),
        (9, vec![]),
        (1, vec![one()]),
        (8, vec![one()]),
        (7, vec![one(), one()]),
        (3, vec![one()]),
        (4, vec![one(), one(), one(), one()]),
    ] {
        assert_eq!(Change::of_call(method, args), Err(Unusable::Call), "{method}");
    }
    assert_eq!(Change::of_call(3, vec![java()]), Err(Unusable::NoMap));
}

#[test]
fn installed_snapshot_equals_the_providers_replica() {
    let provider = with(&[("a", 1), ("b", 2)]);
    let mut joiner = Replica::default();
    joiner.install(&provider.snapshot().expect("values only")).expect("a map");
    assert_eq!(joiner, provider);
}

#[test]
fn install_reports_the_entries_that_differ() {
    let mut ours = with(&[("same", 1), ("other", 1), ("mine", 1)]);
    let theirs = with(&[("same", 1), ("other", 2), ("yours", 2)]);
    let mut lost = ours.install(&theirs.snapshot().expect("values only")).expect("a map");
    lost.sort_by_key(|l| alloc::format!("{:?}", l.key));
    let int = |n: Option<i32>| n.map(Value::Int);
    let one = |key, a, b| Lost { key: text(key), ours: int(a), theirs: int(b) };
    let expected =
        [one("mine", Some(1), None), one("other", Some(1), Some(2)), one("yours", None, Some(2))];
    assert_eq!(lost, expected);
    assert_eq!(ours, theirs);
}

#[test]
fn invalid_state_leaves_the_replica_unchanged() {
    let mut r = with(&[("k", 1)]);
    let before = r.clone();
    let null: Vec<(Value, Value)> = vec![(text("k"), Value::Null)];
    let null = java_map::write(null.iter().map(|(k, v)| (k, v))).expect("written");
    assert_eq!(r.install(&null), Err(SnapshotError::Entry(Unusable::Null)));
    assert!(matches!(r.install(&Bytes::from_static(b"x")), Err(SnapshotError::Unreadable(_))));
    assert_eq!(r, before);
}

/// The second element of a [`pair`]: the same string instance as the first, or an equal one.
const SHARED: &[u8] = b"q\0\x7e\0\x02";
const REPEATED: &[u8] = b"t\0\x01x";

/// Returns a serialized array of the string "x" and `second`.
fn pair(second: &[u8]) -> Value {
    let start = b"\xac\xed\0\x05ur\0\x02[L\0\0\0\0\0\0\0\0\x02\0\0xp\0\0\0\x02t\0\x01x";
    Value::Java([&start[..], second].concat().into())
}

#[test]
fn java_objects_are_compared_by_content_after_a_state_transfer() {
    let mut provider = Replica::default();
    provider.apply(Change::Put { key: pair(SHARED), value: pair(SHARED) });
    let mut joiner = Replica::default();
    joiner.install(&provider.snapshot().expect("a state")).expect("a map");
    assert_eq!(joiner, provider);
    joiner.apply(Change::RemoveIfEquals { key: pair(REPEATED), value: pair(REPEATED) });
    assert!(joiner.is_empty());
}

/// Returns the replicator of an rgroups member that has fetched the state of the Java member 1.
fn joined() -> Replicator {
    let local = crate::testing::cluster::rgroups_uuid(2);
    let mut replicator = Replicator::new(local);
    replicator.installed(&View::new(1, id(1), [id(1), local]));
    replicator.take(&with(&[]).snapshot().expect("a state")).expect("a map");
    replicator
}

#[test]
fn update_missing_from_a_java_state_is_fetched() {
    let mut replicator = joined();
    replicator.missing_from_state(id(1));
    assert!(matches!(replicator.poll(), Some(ReplicatorAction::Fetch(from)) if from == id(1)));
}

#[test]
fn missing_update_is_not_fetched_from_the_loser_of_a_merge() {
    let mut replicator = Replicator::new(id(2));
    replicator.fetch_failed("alone".into());
    replicator.installed(&merged(&[1, 2, 3], &[&[1], &[2, 3]]));
    while replicator.poll().is_some() {}
    replicator.missing_from_state(id(1));
    assert!(matches!(replicator.poll(), Some(ReplicatorAction::Diverged(..))));
    assert!(replicator.poll().is_none());
}

#[test]
fn only_refused_changes_are_divergence() {
    let mut replicator = joined();
    let refused = |method| NotExecuted { from: id(1), method, failure: Failure::Unreadable };
    replicator.not_executed(&refused(9));
    assert!(replicator.poll().is_none());
    replicator.not_executed(&refused(8));
    assert!(matches!(replicator.poll(), Some(ReplicatorAction::Diverged(of, _)) if of == [id(1)]));
}

fn merged(members: &[u64], partitions: &[&[u64]]) -> View {
    let ids = |of: &[u64]| of.iter().map(|m| id(*m)).collect::<Vec<_>>();
    let mut v = View::new(9, id(members[0]), ids(members));
    v.subgroups = partitions.iter().map(|p| View::new(8, id(p[0]), ids(p))).collect();
    v
}

#[test]
fn surviving_partition_is_chosen_by_size_then_rank() {
    for (members, partitions, survives) in [
        (&[1, 2, 3][..], &[&[1][..], &[2, 3]][..], Some(&[2, 3][..])),
        (&[2, 1, 3, 4], &[&[1, 3], &[2, 4]], Some(&[2, 4])),
        // Members outside the merged view are not counted.
        (&[1, 2], &[&[1], &[2, 3, 4]], Some(&[1])),
        (&[1, 2], &[], None),
    ] {
        let found = surviving_partition(&merged(members, partitions)).map(|p| p.members);
        let expected = survives.map(|s| s.iter().map(|m| id(*m)).collect::<Vec<_>>());
        assert_eq!(found, expected);
    }
}
