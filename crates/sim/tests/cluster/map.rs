//! A map that all members share, in total order: copies stay equal and races have one winner while the
//! sequencer dies, members join and the group splits and merges.

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::primary::PrimaryConfig;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::services::map::{Change, surviving_part};
use rgroups_core::wire::Value;
use rgroups_core::{Duration, Uuid};
use rgroups_sim::cluster::{Cluster, Settings};
use rgroups_sim::history::{EventKind, MapEnd, MapFact};
use rgroups_sim::network::Link;

const SECOND: Duration = Duration::from_secs(1);
const WITHIN: Duration = Duration::from_secs(5);
const NAMES: [&str; 4] = ["A", "B", "C", "D"];

fn key(n: usize) -> Value {
    Value::Str(format!("key {n}"))
}

fn group(seed: u64, names: &[&str]) -> Cluster {
    group_with(StackPlan::udp(), seed, names)
}

fn group_with(plan: StackPlan, seed: u64, names: &[&str]) -> Cluster {
    let link = Link { loss: 0.02, ..Link::lan() };
    let plan = plan.insert_below("FRAG2", SequencerConfig::default());
    let mut c = Cluster::new(Settings { link, map: true, ..Settings::new(seed, plan) });
    for name in names {
        c.start(name);
        assert!(c.run_until(20 * SECOND, |c| c.view(name).is_some()));
    }
    together(&mut c, names);
    c.run_for(WITHIN);
    c
}

fn together(c: &mut Cluster, names: &[&str]) {
    let whole = |n: &&str, c: &Cluster| c.view(n).is_some_and(|v| v.members.len() == names.len());
    assert!(c.run_until(180 * SECOND, |c| names.iter().all(|n| whole(n, c))), "no common view");
}

/// What the next value of a key depends on, so that order matters.
fn change(copy: Option<&Value>, n: usize, by: usize) -> Change {
    let value = Value::Int((n * 10 + by) as i32);
    match (n % 4, copy) {
        (1, _) => Change::Put { key: key(n % 3), value },
        (2, _) => Change::Remove { key: key(n % 3) },
        (0, _) | (_, None) => Change::PutIfAbsent { key: key(n % 3), value },
        (_, Some(was)) => Change::ReplaceIfEquals { key: key(n % 3), expected: was.clone(), value },
    }
}

/// Everybody who runs changes the same three keys, for so long.
fn all_change(c: &mut Cluster, names: &[&str], how_long: Duration) {
    let end = c.now() + how_long;
    let mut n = 0;
    while c.now() < end {
        for (by, name) in names.iter().enumerate() {
            let was = c.copy(name).and_then(|r| r.get(&key(n % 3)).cloned());
            c.change(name, &change(was.as_ref(), n, by), WITHIN);
        }
        n += 1;
        c.run_for(Duration::from_millis(7));
    }
}

fn all_equal(c: &Cluster, names: &[&str], why: &str) {
    let first = c.copy(names[0]).expect("it runs");
    assert!(!first.is_empty(), "{why}: nothing was put");
    for name in names {
        assert_eq!(c.copy(name), Some(first), "{why}: {name} beside {}", names[0]);
    }
}

/// How changes have ended, by their numbers.
fn ends(c: &Cluster) -> impl Iterator<Item = (usize, &MapEnd)> {
    c.history().facts.iter().filter_map(|f| match &f.what {
        EventKind::Map(MapFact::Changed(n, end)) => Some((*n, end)),
        _ => None,
    })
}

/// A death or a join is no reason for a change to fail.
fn all_are_done(c: &Cluster) {
    assert!(ends(c).count() > 500);
    assert_eq!(ends(c).find(|(_, end)| !matches!(end, MapEnd::Done(_))), None);
}

#[test]
fn copies_are_equal_and_all_changes_are_done_when_the_sequencer_dies() {
    for seed in 0..4 {
        let mut c = group(seed, &NAMES);
        all_change(&mut c, &NAMES, 2 * SECOND);
        c.crash("A");
        all_change(&mut c, &NAMES[1..], SECOND);
        together(&mut c, &NAMES[1..]);
        all_change(&mut c, &NAMES[1..], 2 * SECOND);
        c.run_for(WITHIN + SECOND);
        all_equal(&c, &NAMES[1..], &format!("seed {seed}"));
        all_are_done(&c);
    }
}

#[test]
fn of_those_who_put_an_absent_key_at_once_one_does() {
    let mut c = group(1, &NAMES);
    for n in 0..30 {
        let ops: Vec<_> = NAMES
            .iter()
            .enumerate()
            .map(|(by, name)| {
                let put = Change::PutIfAbsent { key: key(n), value: Value::Int(by as i32) };
                c.change(name, &put, WITHIN).expect("it runs")
            })
            .collect();
        c.run_for(3 * SECOND);
        let won = |op| ends(&c).any(|end| end == (op, &MapEnd::Done(Value::Null)));
        assert_eq!(ops.into_iter().filter(|op| won(*op)).count(), 1, "key {n}");
    }
    all_equal(&c, &NAMES, "at the end");
}

#[test]
fn who_joins_while_others_change_has_what_they_have() {
    for seed in 0..4 {
        let mut c = group(seed, &NAMES[..3]);
        all_change(&mut c, &NAMES[..3], SECOND);
        c.start("D");
        all_change(&mut c, &NAMES[..3], 4 * SECOND);
        together(&mut c, &NAMES);
        all_change(&mut c, &NAMES, SECOND);
        c.run_for(WITHIN + SECOND);
        all_equal(&c, &NAMES, &format!("seed {seed}"));
        all_are_done(&c);
    }
}

#[test]
fn after_a_merge_all_have_the_copy_of_the_part_that_all_compute() {
    for seed in 0..3 {
        let mut c = group(seed, &NAMES);
        all_change(&mut c, &NAMES, SECOND);
        c.partition(&[&["A", "B", "C"], &["D"]]);
        let apart =
            |c: &Cluster| NAMES.iter().all(|n| c.view(n).is_some_and(|v| v.members.len() < 4));
        assert!(c.run_until(90 * SECOND, apart));
        all_change(&mut c, &NAMES, SECOND);
        c.run_for(WITHIN + SECOND);
        let kept = c.copy("A").cloned();
        assert_ne!(c.copy("D").cloned(), kept, "seed {seed}: the parts differ");
        c.heal();
        together(&mut c, &NAMES);
        let view = c.view("D").expect("it runs");
        let part = surviving_part(&view).expect("it is a merge");
        let ids: Vec<Uuid> =
            ["A", "B", "C"].map(|n| c.history().id(c.life(n).expect("it runs"))).into();
        assert!(part.members.len() == 3 && ids.iter().all(|id| part.members.contains(id)));
        c.run_for(WITHIN);
        assert_eq!(c.copy("D").cloned(), kept);
        all_change(&mut c, &NAMES[..3], SECOND);
        c.run_for(WITHIN + SECOND);
        all_change(&mut c, &NAMES, SECOND);
        c.run_for(WITHIN + SECOND);
        all_equal(&c, &NAMES, &format!("seed {seed}"));
    }
}

fn five_with_primary() -> (Cluster, [&'static str; 5]) {
    let names = ["A", "B", "C", "D", "E"];
    let plan = StackPlan::udp().insert_above("GMS", PrimaryConfig::default());
    let plan = plan.with("PRIMARY", "quorum", "3").with("PRIMARY", "minority", "refuse");
    (group_with(plan, 1, &names), names)
}

/// Waits for the end of a change.
fn put(c: &mut Cluster, by: &str, value: i32) -> MapEnd {
    let change = Change::Put { key: key(0), value: Value::Int(value) };
    let number = c.change(by, &change, 100 * SECOND).expect("it runs");
    c.run_for(101 * SECOND);
    ends(c).find(|(n, _)| *n == number).expect("it has ended").1.clone()
}

#[test]
fn a_sequencer_that_is_cut_off_does_not_take_its_change_for_done() {
    let (mut c, names) = five_with_primary();
    c.partition(&[&names[..1], &names[1..]]);
    assert_eq!(put(&mut c, "A", 1), MapEnd::Unknown);
    assert_eq!(put(&mut c, "A", 2), MapEnd::NotDone);
    assert_eq!(put(&mut c, "B", 3), MapEnd::Done(Value::Null));
}

#[test]
fn the_copy_of_the_primary_part_goes_on_though_the_other_one_is_larger() {
    let (mut c, names) = five_with_primary();
    c.partition(&[&names[..3], &names[3..]]);
    c.run_for(100 * SECOND);
    c.partition(&[&names[..2], &names[2..]]);
    together(&mut c, &names[2..]);
    assert_eq!(put(&mut c, "A", 1), MapEnd::Done(Value::Null));
    c.heal();
    together(&mut c, &names);
    assert_eq!(put(&mut c, "E", 2), MapEnd::Done(Value::Int(1)));
    all_equal(&c, &names, "merged");
}
