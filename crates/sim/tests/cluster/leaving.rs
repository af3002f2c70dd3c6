//! Concurrent leaves: every leaving member receives a confirmation, in whichever order they leave.

use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Rng};
use rgroups_sim::cluster::transport_addresses;
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::history::EventKind;
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Outgoing, Settings};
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

/// B acknowledges the unicast and then discards it, so only the leave can tell C of the loss.
#[test]
fn leave_of_a_member_that_is_unaware_of_its_exclusion_is_not_confirmed() {
    for seed in 0..6 {
        let plan = plan(seed).with("MERGE3", "min_interval", "600000").with(
            "MERGE3",
            "max_interval",
            "700000",
        );
        let mut cluster = Cluster::new(Settings::new(seed, plan));
        cluster.form(&["A", "B", "C"]);
        let leaver = cluster.incarnation("C").expect("C is running");
        // C would learn of its exclusion from the view.
        let views = Pattern { to: cluster.host("C"), ..Pattern::of_kind("GMS", "VIEW") };
        cluster.add_rule(Rule::new(views, Action::Drop, None));
        cluster.freeze("C");
        let has_excluded = |c: &Cluster| c.view("B").is_some_and(|view| view.members.len() == 2);
        assert!(cluster.run_until(Duration::from_secs(90), has_excluded), "seed {seed}");
        cluster.resume("C");
        cluster.send("C", &Outgoing::new(Some("B"), 100));
        cluster.leave("C");
        cluster.run_for(Duration::from_secs(15));
        let mut events = cluster.history().entries_of(leaver).map(|(_, entry)| &entry.event);
        let is_reported = |event: &EventKind| {
            matches!(event, EventKind::Left { confirmed: false } | EventKind::Undelivered(_))
        };
        assert!(events.any(is_reported), "seed {seed}");
    }
}
