//! Merges during which a subgroup crashes, and merges after one-way cuts.

use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Rng, Trace};
use rgroups_sim::cluster::{Cluster, Settings};
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::history::EventKind;
use rgroups_sim::oracle::views;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a cluster whose members were started in order and share one view. A, the coordinator,
/// has the lowest UUID, so it is the merge leader.
fn cluster(names: &[&str]) -> Cluster {
    let mut clusters = (1..100).map(|seed| formed(seed, names));
    let lowest = |c: &Cluster| {
        let id = |n: &&str| c.incarnation(n).map(|l| c.history().id(l));
        names.iter().map(id).min() == Some(id(&"A"))
    };
    clusters.find(lowest).expect("no seed gives A the lowest UUID")
}

fn formed(seed: u64, names: &[&str]) -> Cluster {
    let plan = StackPlan::udp()
        .with("FD_ALL3", "interval", "1000")
        .with("FD_ALL3", "timeout", "4000")
        .with("VERIFY_SUSPECT2", "timeout", "200")
        .with("MERGE3", "min_interval", "1000")
        .with("MERGE3", "max_interval", "3000");
    let mut c = Cluster::new(Settings::new(seed, plan));
    for name in names {
        c.start(name);
        assert!(c.run_until(10 * SECOND, |c| c.view(name).is_some()));
    }
    let everywhere = |c: &Cluster| names.iter().all(|n| members(c, n) == names.len());
    assert!(c.run_until(10 * SECOND, everywhere));
    c
}

fn members(c: &Cluster, name: &str) -> usize {
    c.view(name).map_or(0, |v| v.members.len())
}

/// Returns whether `name` received a merge request.
fn received_merge_request(c: &Cluster, name: &str) -> bool {
    let incarnation = c.incarnation(name);
    let asked = |w: &EventKind| matches!(w, EventKind::Trace(Trace::Merge { step: "asked" }));
    c.history().entries.iter().any(|f| f.incarnation == incarnation && asked(&f.event))
}

#[test]
fn subgroup_suspected_during_merge_is_left_out() {
    let mut c = cluster(&["A", "B", "C", "D"]);
    // C receives nothing and forms a singleton view, while A and B still receive from C and keep it
    // in their view. D is cut off in both directions.
    for other in ["A", "B"] {
        c.block_link(other, "C");
    }
    for other in ["A", "B", "C"] {
        c.block_link(other, "D");
        c.block_link("D", other);
    }
    assert!(c.run_until(30 * SECOND, |c| members(c, "C") == 1 && members(c, "D") == 1));
    assert!(c.run_until(30 * SECOND, |c| members(c, "A") == 3), "A, B and C");
    // The merge leader waits for B's digest until half of `merge_timeout` has passed.
    let pattern = Pattern {
        from: c.host("B"),
        to: c.host("A"),
        protocol: Some("GMS".into()),
        kind: Some("GET_DIGEST_RSP".into()),
        seqno: None,
    };
    c.add_rule(Rule::new(pattern, Action::Drop, None));
    c.heal();
    assert!(c.run_until(30 * SECOND, |c| received_merge_request(c, "C")), "a merge begins");
    c.crash("C");
    let merged = |c: &Cluster| c.view("A").is_some_and(|v| v.is_merge());
    let ended = c.run_until(30 * SECOND, merged);
    assert!(ended, "A and D are merged");
    c.clear_rules();
    assert!(c.run_until(60 * SECOND, |c| members(c, "A") == 3 && members(c, "D") == 3));
    for entry in &c.history().entries {
        let EventKind::View(v) = &entry.event else { continue };
        for subgroup in v.subgroups.iter() {
            let represented = subgroup.members.iter().any(|m| v.contains(*m));
            assert!(represented, "no member of subgroup {subgroup} is in {v}");
        }
    }
}

/// One-way cuts leave members in views whose coordinator has already installed another view. Such a
/// member represents its subgroup in a merge but is not the merge leader, so it must not be the
/// creator in the merged view's id.
#[test]
fn view_ids_stay_unique_under_many_one_way_cuts() {
    let names = ["A", "B", "C", "D", "E", "F"];
    let mut violations = Vec::new();
    for seed in 0..30 {
        let (mut c, mut rng) = (formed(seed, &names), Rng::new(seed));
        for _ in 0..2 {
            for (from, to) in names.iter().flat_map(|a| names.iter().map(move |b| (a, b))) {
                if from != to && rng.chance(0.3) {
                    c.block_link(from, to);
                }
            }
            c.run_for(20 * SECOND);
            c.heal();
        }
        c.run_for(20 * SECOND);
        violations.extend(views::check(c.history()).into_iter().take(1).map(|v| (seed, v)));
    }
    assert!(violations.is_empty(), "{violations:#?}");
}
