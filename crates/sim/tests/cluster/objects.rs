//! Locks and counters under heavy use while successive coordinators crash.
//!
//! *Object* is the common term for a cluster-wide lock or counter, and `ObjectResult` is the result
//! of an operation on one. `Cluster::lock` takes a timeout and a hold time. `oracle::locks::check`
//! checks the recorded events against the lock invariants, such as mutual exclusion.

use rgroups_core::Duration;
use rgroups_core::plan::{ProtocolConfig, StackPlan};
use rgroups_core::services::counter::{CounterAction, CounterConfig};
use rgroups_core::services::lock::LockConfig;
use rgroups_sim::history::{EventKind, ObjectResult};
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Settings, oracle};

const MS: Duration = Duration::from_millis(1);
const NAMES: [&str; 3] = ["A", "B", "C"];

/// Runs ten rounds. In each, the two younger members call `act` fifty times each, and the oldest
/// member crashes halfway through.
fn run_with_coordinator_crashes(
    protocol: impl Into<ProtocolConfig>,
    act: impl Fn(&mut Cluster, &str),
) -> Cluster {
    let mut c =
        Cluster::new(Settings::new(1, StackPlan::udp().insert_above("STATE_TRANSFER", protocol)));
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

fn outcomes(c: &Cluster) -> impl Iterator<Item = &ObjectResult> {
    c.history().entries.iter().filter_map(|f| match &f.event {
        EventKind::ObjectOpEnded(_, how) => Some(how),
        _ => None,
    })
}

#[test]
fn lock_timeouts_leak_no_lock_across_coordinator_crashes() {
    let mut c = run_with_coordinator_crashes(LockConfig::default(), |c, member| {
        c.lock(member, "door", 50 * MS, 5 * MS);
    });
    let acquired = |end: &&ObjectResult| matches!(end, ObjectResult::Locked(Ok(_)));
    let before = outcomes(&c).filter(acquired).count();
    assert!((50..950).contains(&before), "grants must race with deadlines: {before} of 1,000");
    c.lock("A", "door", Duration::ZERO, MS);
    c.run_for(1_000 * MS);
    assert_eq!(outcomes(&c).filter(acquired).count(), before + 1, "the lock is free immediately");
    assert_eq!(oracle::locks::check(c.history(), 3), []);
}

#[test]
fn increments_apply_once_across_coordinator_crashes() {
    let c = run_with_coordinator_crashes(CounterConfig::default(), |c, member| {
        c.count(member, "visits", CounterAction::AddAndGet(1), 10_000 * MS);
    });
    let number = |end: &ObjectResult| match end {
        ObjectResult::Counted(Ok(n)) => *n,
        other => panic!("{other:?}"),
    };
    let mut numbers: Vec<i64> = outcomes(&c).map(number).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, (1..=1_000).collect::<Vec<_>>());
}
