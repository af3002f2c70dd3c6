//! The JGroups counter under heavy use while successive coordinators crash.

use rgroups_core::Duration;
use rgroups_core::plan::StackPlan;
use rgroups_core::services::counter::{CounterAction, CounterConfig};
use rgroups_sim::history::{EventKind, HistoryEntry};
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Settings};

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
