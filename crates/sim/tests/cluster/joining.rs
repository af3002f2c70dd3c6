//! Discovery of an existing group under packet loss.

use rgroups_core::Duration;
use rgroups_core::plan::StackPlan;
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Settings};
use rgroups_test_support::SeedRange;

/// Returns the duration of the join, or `None` if the joiner founded a group of its own.
fn joins(seed: u64, plan: StackPlan, loss: f64) -> Option<Duration> {
    let mut cluster = Cluster::new(Settings::new(seed, plan));
    cluster.start("A");
    let alone = cluster.run_until(Duration::from_secs(10), |c| c.view("A").is_some());
    assert!(alone, "seed {seed}: A installed no view");
    cluster.set_links(Link { loss, ..Link::lan() });
    let began = cluster.now();
    cluster.start("B");
    let joined = cluster.run_until(Duration::from_secs(30), |c| c.view("B").is_some());
    assert!(joined, "seed {seed}: B installed no view");
    let members = cluster.view("B").map_or(0, |v| v.members.len());
    (members == 2).then(|| cluster.now().since(began))
}

#[test]
fn joiner_finds_group_under_20_percent_loss() {
    let seeds = SeedRange::from_env(0, 200);
    let runs = seeds.total();
    let alone = seeds.filter(|s| joins(*s, StackPlan::udp(), 0.2).is_none()).count() as u64;
    // A request and its response both arrive with probability 0.64, so eight consecutive attempts
    // fail once in 3,500 runs.
    assert!(alone * 100 <= runs, "{alone} of {runs} joiners founded a group of their own");
}
