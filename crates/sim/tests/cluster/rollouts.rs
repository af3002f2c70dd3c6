//! Measures how the wait for view acknowledgements affects a rollout on slow links, for
//! `docs/internals/trade-offs.md`. `--nocapture` shows the counts.

use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Trace};
use rgroups_sim::cluster::transport_addresses;
use rgroups_sim::history::{EventKind, History};
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Outgoing, Settings};
use rgroups_test_support::SeedRange;

const STEP: Duration = Duration::from_millis(300);

/// The numbers of runs with each outcome.
#[derive(Debug, Default)]
struct Counts {
    skipped_view: u64,
    flush_incomplete: u64,
}

/// Replaces three of four members, including the coordinator, one every 600 ms.
fn roll_out(seed: u64, plan: &StackPlan, loss: f64) -> Cluster {
    let mut cluster =
        Cluster::new(Settings { cluster_key: true, ..Settings::new(seed, plan.clone()) });
    cluster.form(&["A", "B", "C", "D"]);
    let (delay, jitter) = (Duration::from_millis(150), Duration::from_millis(20));
    cluster.set_links(Link { delay, jitter, loss, ..Link::lan() });
    for (old, new) in [("C", "E"), ("A", "F"), ("B", "G")] {
        cluster.start(new);
        cluster.run_for(STEP);
        for _ in 0..5 {
            cluster.send(old, &Outgoing::new(None, 100));
        }
        cluster.leave(old);
        cluster.run_for(STEP);
    }
    cluster.run_for(Duration::from_secs(30));
    cluster
}

/// Returns whether a member installed views before and after one that contains it, but not that
/// view, which another member did install.
fn has_skipped_view(history: &History) -> bool {
    let installed_anywhere: Vec<_> =
        history.all_incarnations().flat_map(|member| history.views_of(member)).collect();
    for member in history.all_incarnations() {
        for [(_, before), (_, after)] in history.views_of(member).array_windows() {
            let skipped_numbers = before.id.id + 1..after.id.id;
            for (_, view) in &installed_anywhere {
                if skipped_numbers.contains(&view.id.id) && view.contains(history.id(member)) {
                    return true;
                }
            }
        }
    }
    false
}

fn has_incomplete_flush(history: &History) -> bool {
    let mut entries = history.entries.iter();
    entries.any(|entry| matches!(entry.event, EventKind::Trace(Trace::FlushIncomplete { .. })))
}

fn measure(plan: &StackPlan, loss: f64, wait_ms: &str) -> Counts {
    let plan = plan.clone().with("GMS", "view_ack_collection_timeout", wait_ms);
    let mut counts = Counts::default();
    for seed in SeedRange::from_env(1, 20) {
        let cluster = roll_out(seed, &plan, loss);
        counts.skipped_view += u64::from(has_skipped_view(cluster.history()));
        counts.flush_incomplete += u64::from(has_incomplete_flush(cluster.history()));
    }
    counts
}

#[test]
fn shorter_wait_for_view_acknowledgements_makes_members_skip_views() {
    let plans = [("TCP", StackPlan::tcp(transport_addresses(8))), ("UDP", StackPlan::udp())];
    for (transport, plan) in plans {
        for loss in [0.05, 0.2] {
            let [default, _, shortest] = ["2000", "600", "200"].map(|wait_ms| {
                let counts = measure(&plan, loss, wait_ms);
                println!("{transport}, loss {loss}, wait {wait_ms} ms: {counts:?}");
                counts
            });
            assert!(default.skipped_view < shortest.skipped_view);
        }
    }
}
