//! A member sends and leaves at once (decision 048).

use rgroups_core::Duration;
use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_sim::cluster::Appetite;
use rgroups_sim::history::EventKind;
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Outgoing, Settings};

const NAMES: [&str; 3] = ["A", "B", "C"];

fn plans() -> [StackPlan; 3] {
    let credits =
        StackPlan::udp().with("MFC", "max_credits", "100000").with("UFC", "max_credits", "100000");
    let windows =
        StackPlan::udp_new().with("NAKACK4", "capacity", "30").with("UNICAST4", "capacity", "30");
    [credits.clone().insert_below("FRAG2", SequencerConfig::default()), credits, windows]
        .map(|plan| plan.with("FRAG2", "frag_size", "8000"))
}

fn group(seed: u64, plan: StackPlan) -> Cluster {
    let link = Link { loss: 0.05, reordering: 0.05, ..Link::lan() };
    let mut c = Cluster::new(Settings { rows: true, link, ..Settings::new(seed, plan) });
    c.form(&NAMES);
    c.run_for(Duration::from_secs(5));
    c
}

fn given_up(c: &Cluster) -> Option<Vec<String>> {
    c.history().facts.iter().find_map(|f| match &f.what {
        EventKind::Undelivered(by) => {
            Some(by.iter().map(|m| c.history().name_of(*m).to_string()).collect())
        }
        _ => None,
    })
}

#[test]
fn all_that_was_accepted_arrives_over_a_network_that_loses() {
    for seed in 0..24 {
        let (from, to) = [("A", None), ("B", None), ("B", Some("C"))][seed % 3];
        let (count, size) = [(20, 1_000), (1, 400_000)][seed % 2];
        for (stack, plan) in plans().into_iter().enumerate() {
            let mut c = group(seed as u64, plan);
            let sent = (0..count).filter_map(|_| c.send(from, &Outgoing::new(to, size))).count();
            c.leave(from);
            c.run_for(Duration::from_secs(15));
            let facts = c.history().facts_of(c.life("C").expect("it stays"));
            let got = facts.filter(|(_, f)| matches!(f.what, EventKind::Delivered { .. })).count();
            assert_eq!(
                (got, given_up(&c), c.life(from)),
                (sent, None, None),
                "seed {seed}, stack {stack}"
            );
        }
    }
}

#[test]
fn a_member_that_stands_still_is_named_and_does_not_keep_the_leaver() {
    for (to, size) in [(None, 10), (None, 400_000), (Some("C"), 10), (Some("C"), 400_000)] {
        for plan in plans() {
            let mut c = group(1, plan);
            c.freeze("C");
            c.send("A", &Outgoing::new(to, size)).expect("it runs");
            c.leave("A");
            assert!(c.run_until(Duration::from_secs(7), |c| c.life("A").is_none()));
            assert!(given_up(&c).is_some_and(|by| by.contains(&"C".into())), "{to:?}, {size}");
        }
    }
}

#[test]
fn a_large_message_whose_first_fragment_waits_for_a_window_is_not_forgotten() {
    let [_, _, windows] = plans();
    let mut c = group(1, windows);
    c.appetite("C", Appetite::Nothing);
    for size in [10; 30].into_iter().chain([20_000]) {
        c.send("A", &Outgoing::new(None, size)).expect("it runs");
    }
    c.leave("A");
    c.run_for(Duration::from_secs(7));
    assert_eq!(given_up(&c), Some(vec!["C".into()]));
}
