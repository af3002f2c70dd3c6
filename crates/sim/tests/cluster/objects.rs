//! Locks and counters under heavy use while successive coordinators crash.

use rgroups_core::Duration;
use rgroups_core::plan::StackPlan;
use rgroups_core::services::counter::CounterConfig;
use rgroups_core::services::store::CounterAction;
use rgroups_sim::history::{EventKind, HistoryEntry};
use rgroups_sim::network::Link;
use rgroups_sim::store::{Lock, StoreCall, StoreEvent, StoreReply, StoreRequest, StoreSetup};
use rgroups_sim::{Cluster, Settings, oracle};

const MS: Duration = Duration::from_millis(1);
const NAMES: [&str; 3] = ["A", "B", "C"];

/// Runs ten rounds. In each, the two younger members call `act` fifty times each, and the oldest
/// member crashes halfway through.
fn run_with_coordinator_crashes(settings: Settings, act: impl Fn(&mut Cluster, &str)) -> Cluster {
    let mut c = Cluster::new(settings);
    c.form(&NAMES);
    c.set_links(Link { jitter: 40 * MS, ..Link::lan() });
    for oldest in NAMES.into_iter().cycle().take(10) {
        for n in 0..50 {
            NAMES.into_iter().filter(|m| *m != oldest).for_each(|m| act(&mut c, m));
            c.run_for(50 * MS);
            if n == 25 {
                c.crash(oldest);
            }
        }
        c.run_for(5_000 * MS);
        c.start(oldest);
        c.run_for(5_000 * MS);
    }
    c
}

#[test]
fn lock_timeouts_leak_no_lock_across_coordinator_crashes() {
    let lock = |wait| {
        let request = StoreRequest::Acquire { lock: Lock::DOOR, wait, hold: 5 * MS };
        StoreCall { request, within: if wait { 150 * MS } else { 1_000 * MS }, cancels: false }
    };
    let settings =
        Settings { store: Some(StoreSetup::new(2)), ..Settings::new(1, StackPlan::udp()) };
    let mut c = run_with_coordinator_crashes(settings, |c, member| {
        c.store_call(member, lock(true));
    });
    let grants = |c: &Cluster| {
        let events = c.history().entries.iter().map(|f| &f.event);
        events.filter(|e| matches!(e, EventKind::Store(StoreEvent::Ended(_, Ok(_))))).count()
    };
    let before = grants(&c);
    assert!((50..950).contains(&before), "grants must race with deadlines: {before} of 1,000");
    c.store_call("A", lock(false));
    c.run_for(1_000 * MS);
    assert_eq!(grants(&c), before + 1, "the lock is free immediately");
    assert_eq!(oracle::store::check(c.history(), true), []);
}

#[test]
fn increments_apply_once_across_coordinator_crashes() {
    let settings =
        Settings { store: Some(StoreSetup::new(2)), ..Settings::new(1, StackPlan::udp()) };
    let c = run_with_coordinator_crashes(settings, |c, member| {
        let request = StoreRequest::Count(0, CounterAction::AddAndGet(1));
        c.store_call(member, StoreCall { request, within: 10_000 * MS, cancels: false });
    });
    let number = |f: &HistoryEntry| match f.event {
        EventKind::Store(StoreEvent::Ended(_, Ok(StoreReply::Count(n)))) => Some(n),
        _ => None,
    };
    let mut numbers: Vec<i64> = c.history().entries.iter().filter_map(number).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, (1..=1_000).collect::<Vec<_>>());
}

#[test]
fn jgroups_counter_continues_across_coordinator_crashes() {
    let plan = StackPlan::udp().insert_above("STATE_TRANSFER", CounterConfig::default());
    let c = run_with_coordinator_crashes(Settings::new(1, plan), |c, member| {
        c.count(member, "visits", CounterAction::AddAndGet(1), 10_000 * MS);
    });
    let number = |f: &HistoryEntry| match &f.event {
        EventKind::ObjectOpEnded(_, result) => Some(result.clone().unwrap()),
        _ => None,
    };
    let mut numbers: Vec<i64> = c.history().entries.iter().filter_map(number).collect();
    numbers.sort_unstable();
    // An increment that is resent to the next coordinator can be applied twice, and leaves a gap.
    numbers.dedup();
    assert_eq!(numbers.len(), 1_000);
}
