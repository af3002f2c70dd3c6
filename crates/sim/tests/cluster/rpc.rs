//! RPCs while members crash, hang, are partitioned and merge. Every RPC must end by its deadline,
//! with a status for each target that matches the events at that target.

use rgroups_core::plan::StackPlan;
use rgroups_core::services::rpc::{MemberResponse, Status, Wait};
use rgroups_core::{Duration, OpId, Time, Uuid};
use rgroups_sim::cluster::{Cluster, RpcHandlerMode, Settings};
use rgroups_sim::connections::Incarnation;
use rgroups_sim::history::{EventKind, RpcResult};
use rgroups_sim::network::Link;
use std::collections::{BTreeMap, BTreeSet};

const SECOND: Duration = Duration::from_secs(1);
const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// Allowance for the delay between a deadline and the event-loop iteration that handles it, and for
/// clock drift.
const TOLERANCE: Duration = Duration::from_millis(50);
const NAMES: [&str; 4] = ["A", "B", "C", "D"];
const WAITS: [Wait; 4] = [Wait::All, Wait::First, Wait::Majority, Wait::None];

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn group(seed: u64) -> Cluster {
    let link = Link { loss: 0.02, ..Link::lan() };
    let mut c = Cluster::new(Settings { link, ..Settings::new(seed, StackPlan::udp()) });
    for name in NAMES {
        c.start(name);
        assert!(c.run_until(20 * SECOND, |c| c.view(name).is_some()));
    }
    await_view(&mut c, &NAMES);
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

/// Makes every member repeatedly send an RPC to the group and one to a single other member, for
/// `duration`.
fn run_rpcs(c: &mut Cluster, duration: Duration) {
    let end = c.now() + duration;
    let mut n = 0;
    while c.now() < end {
        for (i, name) in NAMES.iter().enumerate() {
            c.call(name, None, WAITS[n % 4], RPC_TIMEOUT);
            c.call(name, Some(&[NAMES[(i + 1 + n % 3) % 4]]), Wait::All, RPC_TIMEOUT);
            n += 1;
        }
        c.run_for(ms(97));
    }
}

/// The record of one RPC.
struct RpcRecord {
    /// The caller.
    by: Incarnation,
    /// The start time.
    at: Time,
    ended: Option<(Time, RpcResult)>,
}

/// Returns all RPCs in the history, and how often each member executed each of them.
fn read(c: &Cluster) -> (BTreeMap<OpId, RpcRecord>, BTreeMap<(OpId, Uuid), usize>) {
    let mut rpcs = BTreeMap::new();
    let mut executions = BTreeMap::new();
    for f in &c.history().entries {
        let Some(incarnation) = f.incarnation else { continue };
        match &f.event {
            EventKind::RpcStarted(op) => {
                rpcs.insert(*op, RpcRecord { by: incarnation, at: f.at, ended: None });
            }
            EventKind::RpcEnded(op, result) => {
                let call = rpcs.get_mut(op).expect("the RPC was started");
                assert!(call.ended.is_none(), "an RPC ends only once");
                call.ended = Some((f.at, result.clone()));
            }
            EventKind::RpcExecuted(op, by) => {
                assert_eq!(c.history().id(rpcs[op].by), *by, "the handler sees the actual caller");
                *executions.entry((*op, c.history().id(incarnation))).or_default() += 1;
            }
            _ => {}
        }
    }
    (rpcs, executions)
}

/// Returns the status of each target, or an empty slice if the RPC has not ended.
fn rows(rpc: &RpcRecord) -> &[MemberResponse] {
    match &rpc.ended {
        Some((_, Ok(outcome))) => &outcome.responses,
        Some((_, other)) => panic!("{other:?}"),
        None => &[],
    }
}

/// Checks all RPCs in the history. Returns the names of the statuses that occurred, so that a test
/// can assert that it exercised the intended cases.
fn check(c: &Cluster, seed: u64) -> BTreeSet<&'static str> {
    let (rpcs, executions) = read(c);
    let mut seen = BTreeSet::new();
    for ((op, member), times) in &executions {
        assert_eq!(*times, 1, "seed {seed}: {op:?} at {member}");
    }
    for (op, call) in &rpcs {
        if let Some((at, _)) = &call.ended {
            assert!(
                at.since(call.at) <= RPC_TIMEOUT + TOLERANCE,
                "seed {seed}: {op:?} took too long"
            );
        } else {
            let died = c.incarnation(&c.history().incarnations[call.by.0].name) != Some(call.by);
            assert!(died, "seed {seed}: {op:?} has not ended");
        }
        for row in rows(call) {
            let done = executions.contains_key(&(*op, row.member));
            seen.insert(match row.status {
                Status::Answered(_) => {
                    assert!(done, "seed {seed}: {op:?} has a response but was not executed");
                    "answered"
                }
                Status::TimedOut { sent: true } => "timed out",
                Status::TimedOut { sent: false } | Status::Unreachable(_) => {
                    assert!(!done, "seed {seed}: {op:?} was executed but reported as not sent");
                    "not sent"
                }
                Status::Left => "left",
                Status::Rejected => "rejected",
                Status::NotAwaited => "not awaited",
                Status::Failed(_) | Status::NoSuchMethod => {
                    panic!("no handler returns this status")
                }
            });
        }
    }
    seen
}

/// Asserts that every awaited target responded to the RPCs that started at or after `from`.
fn assert_all_responded(c: &Cluster, from: Time, targets: usize) {
    let (rpcs, _) = read(c);
    let late: Vec<&RpcRecord> = rpcs.values().filter(|m| m.at >= from).collect();
    assert!(!late.is_empty());
    for call in late {
        let rows = rows(call);
        let good =
            |r: &MemberResponse| matches!(r.status, Status::Answered(_) | Status::NotAwaited);
        assert!(rows.iter().all(good), "{rows:?}");
        assert!(rows.len() == targets || rows.len() <= 1);
    }
}

#[test]
fn rpcs_end_in_time_with_correct_statuses_after_crash() {
    for seed in 0..6 {
        let mut c = group(seed);
        run_rpcs(&mut c, 3 * SECOND);
        c.crash("D");
        run_rpcs(&mut c, SECOND);
        await_view(&mut c, &NAMES[..3]);
        let stable_since = c.now();
        run_rpcs(&mut c, 3 * SECOND);
        c.run_for(RPC_TIMEOUT + SECOND);
        let seen = check(&c, seed);
        for status in ["answered", "left", "not awaited"] {
            assert!(seen.contains(status), "seed {seed}: {seen:?}");
        }
        assert_all_responded(&c, stable_since, 3);
    }
}

#[test]
fn rpcs_end_in_time_with_correct_statuses_across_merge() {
    for seed in 0..3 {
        let mut c = group(seed);
        run_rpcs(&mut c, 2 * SECOND);
        c.partition(&[&["A", "B"], &["C", "D"]]);
        run_rpcs(&mut c, 60 * SECOND);
        assert!(NAMES.iter().all(|n| c.view(n).is_some_and(|v| v.members.len() == 2)));
        c.heal();
        run_rpcs(&mut c, 2 * SECOND);
        await_view(&mut c, &NAMES);
        // RPCs that started just before the merge may still end without a response. Let them finish
        // before the period in which every RPC must succeed.
        c.run_for(SECOND);
        let stable_since = c.now();
        run_rpcs(&mut c, 3 * SECOND);
        c.run_for(RPC_TIMEOUT + SECOND);
        let seen = check(&c, seed);
        for status in ["answered", "timed out", "not awaited"] {
            assert!(seen.contains(status), "seed {seed}: {seen:?}");
        }
        assert_all_responded(&c, stable_since, 4);
    }
}

#[test]
fn hanging_handler_delays_only_rpcs_that_await_it() {
    let mut c = group(1);
    c.handle("D", RpcHandlerMode::Hangs);
    let from = c.now();
    run_rpcs(&mut c, 3 * SECOND);
    c.run_for(RPC_TIMEOUT + SECOND);
    check(&c, 1);
    let (rpcs, _) = read(&c);
    let d = c.history().id(c.incarnation("D").expect("member should be running"));
    for call in rpcs.values().filter(|m| m.at >= from) {
        for row in rows(call) {
            let late = row.status == Status::TimedOut { sent: true };
            assert!(!late || row.member == d, "{row:?}");
        }
        let at = call.ended.as_ref().expect("the RPC has ended").0;
        let waits = rows(call).iter().any(|r| r.status == Status::TimedOut { sent: true });
        assert!(waits || at.since(call.at) < RPC_TIMEOUT);
    }
}
