//! Concurrent leaves: every leaving member receives a confirmation, in whichever order they leave.

use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Rng};
use rgroups_sim::cluster::transport_addresses;
use rgroups_sim::history::EventKind;
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Settings};
use rgroups_test_support::SeedRange;

/// Selects one of the four presets, or the UDP or TCP preset with view synchrony.
fn plan(seed: u64) -> StackPlan {
    let tcp = || StackPlan::tcp(transport_addresses(10));
    match seed % 6 {
        0 => StackPlan::udp(),
        1 => tcp(),
        2 => StackPlan::udp_new(),
        3 => StackPlan::tcp_new(transport_addresses(10)),
        4 => StackPlan::udp().with("GMS", "view_synchrony", "true"),
        _ => tcp().with("GMS", "view_synchrony", "true"),
    }
}

/// Forms a group and makes all but `stay` random members leave within a short time. Returns a
/// description of the failure, if any.
fn run(seed: u64, loss: f64, stay: usize) -> Option<String> {
    let mut rng = Rng::new(seed);
    let members = 2 + stay + rng.below(6) as usize;
    let mut names: Vec<String> = (0..members).map(|i| format!("M{i}")).collect();
    let mut cluster = Cluster::new(Settings::new(seed, plan(seed)));
    cluster.form(&names);
    cluster.set_links(Link { loss, ..Link::lan() });
    let spread = [0, 1, 5, 50, 300][rng.below(5) as usize];
    rng.shuffle(&mut names);
    let (survivors, leavers) = names.split_at(stay);
    for name in leavers {
        cluster.leave(name);
        cluster.run_for(rng.duration(Duration::ZERO, Duration::from_millis(spread)));
    }
    cluster.run_for(Duration::from_secs(15));
    let entries = cluster.history().entries.iter();
    let confirmed =
        entries.filter(|f| matches!(f.event, EventKind::Left { confirmed: true })).count();
    let agreed = survivors.iter().all(|m| cluster.view(m).is_some_and(|v| v.members.len() == stay));
    (confirmed != leavers.len() || !agreed).then(|| {
        let requested = leavers.len();
        format!("seed {seed}, loss {loss}, {stay} stay: {confirmed} of {requested} confirmed, views agree: {agreed}")
    })
}

fn assert_all_confirmed(losses: &[f64], stay: impl Fn(u64) -> usize) {
    let runs =
        losses.iter().flat_map(|loss| SeedRange::from_env(0, 100).map(move |seed| (seed, *loss)));
    let failed: Vec<String> = runs.filter_map(|(seed, loss)| run(seed, loss, stay(seed))).collect();
    assert!(failed.is_empty(), "{} runs failed:\n{}", failed.len(), failed.join("\n"));
}

#[test]
fn simultaneous_leaves_of_whole_group_are_confirmed() {
    assert_all_confirmed(&[0.0], |_| 0);
}

#[test]
fn leaves_of_whole_group_are_confirmed_under_loss() {
    assert_all_confirmed(&[0.05, 0.2], |_| 0);
}

#[test]
fn leaves_of_several_members_are_confirmed_under_loss() {
    assert_all_confirmed(&[0.05, 0.2], |seed| 1 + (seed / 6 % 3) as usize);
}

/// Members retain the windows of departed members until a stability round completes, and every view
/// discards the round in progress.
#[test]
fn stability_rounds_complete_while_members_come_and_go() {
    let plan = StackPlan::udp();
    let mut c = Cluster::new(Settings::new(1, plan));
    let pause = Duration::from_millis(200);
    c.form(&["A", "B", "C"]);
    for number in 0..70 {
        let name = format!("V{number}");
        c.start(&name);
        c.run_for(pause);
        c.leave(&name);
        c.run_for(pause);
    }
    let mut results = 0;
    c.node("B").expect("running").inspect(&mut |_, key, value| {
        results += if key == "stability_received" { value } else { 0 };
    });
    assert!(results >= 3, "{results}");
}
