//! The replicated map on total order. Replicas stay equal and each race has one winner while the
//! sequencer crashes, members join, and the group is partitioned and merges.
//!
//! After a merge, all members must adopt the replica of the subgroup that `surviving_partition`
//! selects.

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::services::map::{Change, surviving_partition};
use rgroups_core::wire::Value;
use rgroups_core::{Duration, Uuid};
use rgroups_sim::cluster::{Cluster, Settings};
use rgroups_sim::history::{EventKind, MapChangeResult, MapHistoryEvent};
use rgroups_sim::network::Link;

const SECOND: Duration = Duration::from_secs(1);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
const NAMES: [&str; 4] = ["A", "B", "C", "D"];

fn key(n: usize) -> Value {
    Value::Str(format!("key {n}"))
}

fn group(seed: u64, names: &[&str]) -> Cluster {
    let link = Link { loss: 0.02, ..Link::lan() };
    let plan = StackPlan::udp().insert_below("FRAG2", SequencerConfig::default());
    let mut c = Cluster::new(Settings { link, map: true, ..Settings::new(seed, plan) });
    for name in names {
        c.start(name);
        assert!(c.run_until(20 * SECOND, |c| c.view(name).is_some()));
    }
    await_view(&mut c, names);
    c.run_for(CHANGE_TIMEOUT);
    c
}

fn await_view(c: &mut Cluster, names: &[&str]) {
    let has_full_view =
        |n: &&str, c: &Cluster| c.view(n).is_some_and(|v| v.members.len() == names.len());
    assert!(
        c.run_until(180 * SECOND, |c| names.iter().all(|n| has_full_view(n, c))),
        "no common view"
    );
}

/// Returns a change whose effect depends on the key's current value, so that order matters.
fn change(current: Option<&Value>, n: usize, writer: usize) -> Change {
    let value = Value::Int((n * 10 + writer) as i32);
    match (n % 4, current) {
        (1, _) => Change::Put { key: key(n % 3), value },
        (2, _) => Change::Remove { key: key(n % 3) },
        (0, _) | (_, None) => Change::PutIfAbsent { key: key(n % 3), value },
        (_, Some(previous)) => {
            Change::ReplaceIfEquals { key: key(n % 3), expected: previous.clone(), value }
        }
    }
}

/// Makes each of `names` repeatedly change the same three keys for `duration`.
fn run_changes(c: &mut Cluster, names: &[&str], duration: Duration) {
    let end = c.now() + duration;
    let mut n = 0;
    while c.now() < end {
        for (writer, name) in names.iter().enumerate() {
            let previous = c.replica(name).and_then(|r| r.get(&key(n % 3)).cloned());
            c.change(name, &change(previous.as_ref(), n, writer), CHANGE_TIMEOUT);
        }
        n += 1;
        c.run_for(Duration::from_millis(7));
    }
}

fn assert_replicas_equal(c: &Cluster, names: &[&str], case: &str) {
    let first = c.replica(names[0]).expect("member should be running");
    assert!(!first.is_empty(), "{case}: the map is empty");
    for name in names {
        assert_eq!(c.replica(name), Some(first), "{case}: {name} differs from {}", names[0]);
    }
}

/// Returns the id and outcome of each completed change.
fn outcomes(c: &Cluster) -> impl Iterator<Item = (usize, &MapChangeResult)> {
    c.history().entries.iter().filter_map(|f| match &f.event {
        EventKind::Map(MapHistoryEvent::ChangeEnded(n, end)) => Some((*n, end)),
        _ => None,
    })
}

/// Asserts that all changes succeeded. A crash or a join must not fail a change.
fn assert_all_succeeded(c: &Cluster) {
    assert!(outcomes(c).count() > 500);
    assert_eq!(outcomes(c).find(|(_, end)| !matches!(end, MapChangeResult::Done(_))), None);
}

#[test]
fn replicas_agree_and_changes_succeed_after_sequencer_crash() {
    for seed in 0..4 {
        let mut c = group(seed, &NAMES);
        run_changes(&mut c, &NAMES, 2 * SECOND);
        c.crash("A");
        run_changes(&mut c, &NAMES[1..], SECOND);
        await_view(&mut c, &NAMES[1..]);
        run_changes(&mut c, &NAMES[1..], 2 * SECOND);
        c.run_for(CHANGE_TIMEOUT + SECOND);
        assert_replicas_equal(&c, &NAMES[1..], &format!("seed {seed}"));
        assert_all_succeeded(&c);
    }
}

#[test]
fn concurrent_put_if_absent_has_one_winner() {
    let mut c = group(1, &NAMES);
    for n in 0..30 {
        let ops: Vec<_> = NAMES
            .iter()
            .enumerate()
            .map(|(writer, name)| {
                let put = Change::PutIfAbsent { key: key(n), value: Value::Int(writer as i32) };
                c.change(name, &put, CHANGE_TIMEOUT).expect("member should be running")
            })
            .collect();
        c.run_for(3 * SECOND);
        let won = |op| outcomes(&c).any(|end| end == (op, &MapChangeResult::Done(Value::Null)));
        assert_eq!(ops.into_iter().filter(|op| won(*op)).count(), 1, "key {n}");
    }
    assert_replicas_equal(&c, &NAMES, "at the end");
}

#[test]
fn replica_of_joiner_converges_under_load() {
    for seed in 0..4 {
        let mut c = group(seed, &NAMES[..3]);
        run_changes(&mut c, &NAMES[..3], SECOND);
        c.start("D");
        run_changes(&mut c, &NAMES[..3], 4 * SECOND);
        await_view(&mut c, &NAMES);
        run_changes(&mut c, &NAMES, SECOND);
        c.run_for(CHANGE_TIMEOUT + SECOND);
        assert_replicas_equal(&c, &NAMES, &format!("seed {seed}"));
        assert_all_succeeded(&c);
    }
}

#[test]
fn merge_keeps_replica_of_surviving_subgroup() {
    for seed in 0..3 {
        let mut c = group(seed, &NAMES);
        run_changes(&mut c, &NAMES, SECOND);
        c.partition(&[&["A", "B", "C"], &["D"]]);
        let partitioned =
            |c: &Cluster| NAMES.iter().all(|n| c.view(n).is_some_and(|v| v.members.len() < 4));
        assert!(c.run_until(90 * SECOND, partitioned));
        run_changes(&mut c, &NAMES, SECOND);
        c.run_for(CHANGE_TIMEOUT + SECOND);
        let kept = c.replica("A").cloned();
        assert_ne!(c.replica("D").cloned(), kept, "seed {seed}: the partitions diverge");
        c.heal();
        await_view(&mut c, &NAMES);
        let view = c.view("D").expect("member should be running");
        let subgroup = surviving_partition(&view).expect("the view is a merged view");
        let ids: Vec<Uuid> = ["A", "B", "C"]
            .map(|n| c.history().id(c.incarnation(n).expect("member should be running")))
            .into();
        assert!(subgroup.members.len() == 3 && ids.iter().all(|id| subgroup.members.contains(id)));
        c.run_for(CHANGE_TIMEOUT);
        assert_eq!(c.replica("D").cloned(), kept);
        run_changes(&mut c, &NAMES[..3], SECOND);
        c.run_for(CHANGE_TIMEOUT + SECOND);
        run_changes(&mut c, &NAMES, SECOND);
        c.run_for(CHANGE_TIMEOUT + SECOND);
        assert_replicas_equal(&c, &NAMES, &format!("seed {seed}"));
    }
}
