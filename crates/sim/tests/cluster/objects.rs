//! Locks and counters in heavy use while one coordinator after the other dies.

use rgroups_core::Duration;
use rgroups_core::plan::{ProtocolConfig, StackPlan};
use rgroups_core::services::counter::{CounterAction, CounterConfig};
use rgroups_core::services::lock::LockConfig;
use rgroups_sim::history::{EventKind, UseEnd};
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Settings, oracle};

const MS: Duration = Duration::from_millis(1);
const NAMES: [&str; 3] = ["A", "B", "C"];

/// Ten times: the two younger members do something fifty times each, and meanwhile the oldest dies.
fn while_coordinators_die(
    top: impl Into<ProtocolConfig>,
    act: impl Fn(&mut Cluster, &str),
) -> Cluster {
    let mut c =
        Cluster::new(Settings::new(1, StackPlan::udp().insert_above("STATE_TRANSFER", top)));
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

fn ends(c: &Cluster) -> impl Iterator<Item = &UseEnd> {
    c.history().facts.iter().filter_map(|f| match &f.what {
        EventKind::Used(_, how) => Some(how),
        _ => None,
    })
}

#[test]
fn short_waits_on_slow_links_leave_no_lock_behind_while_keepers_die() {
    let mut c = while_coordinators_die(LockConfig::default(), |c, by| {
        c.lock(by, "door", 50 * MS, 5 * MS);
    });
    let had = |end: &&UseEnd| matches!(end, UseEnd::Locked(Ok(_)));
    let before = ends(&c).filter(had).count();
    assert!((50..950).contains(&before), "grants and deadlines are to race: {before} of 1,000");
    c.lock("A", "door", Duration::ZERO, MS);
    c.run_for(1_000 * MS);
    assert_eq!(ends(&c).filter(had).count(), before + 1, "it is free at once");
    assert_eq!(oracle::locks::check(c.history(), 3), []);
}

#[test]
fn every_increment_counts_once_while_coordinators_die() {
    let c = while_coordinators_die(CounterConfig::default(), |c, by| {
        c.count(by, "visits", CounterAction::AddAndGet(1), 10_000 * MS);
    });
    let number = |end: &UseEnd| match end {
        UseEnd::Counted(Ok(n)) => *n,
        other => panic!("{other:?}"),
    };
    let mut numbers: Vec<i64> = ends(&c).map(number).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, (1..=1_000).collect::<Vec<_>>());
}
