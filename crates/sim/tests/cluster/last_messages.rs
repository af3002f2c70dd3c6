//! Delivery of the messages that a member sends immediately before it leaves
//! (docs/internals/acknowledgements.md).
//!
//! A leaving member waits a limited time for the others to receive its accepted messages. If it
//! gives up, it emits `Undelivered` with the members that may lack them. The tests cover
//! credit-based flow control, with and without total order, and the bounded send windows of NAKACK4
//! (`udp_new`).

use rgroups_core::Duration;
use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_sim::cluster::Consumption;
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
    let mut c = Cluster::new(Settings { bursts: true, link, ..Settings::new(seed, plan) });
    c.form(&NAMES);
    c.run_for(Duration::from_secs(5));
    c
}

/// Returns the members that a leaving member stopped waiting for, if it reported any.
fn unconfirmed_receivers(c: &Cluster) -> Option<Vec<String>> {
    c.history().entries.iter().find_map(|f| match &f.event {
        EventKind::Undelivered(by) => {
            Some(by.iter().map(|m| c.history().name_of(*m).to_string()).collect())
        }
        _ => None,
    })
}

#[test]
fn accepted_messages_arrive_before_leave_under_loss() {
    for seed in 0..24 {
        let (from, to) = [("A", None), ("B", None), ("B", Some("C"))][seed % 3];
        let (count, size) = [(20, 1_000), (1, 400_000)][seed % 2];
        for (stack, plan) in plans().into_iter().enumerate() {
            let mut c = group(seed as u64, plan);
            let sent = (0..count).filter_map(|_| c.send(from, &Outgoing::new(to, size))).count();
            c.leave(from);
            c.run_for(Duration::from_secs(15));
            let entries = c.history().entries_of(c.incarnation("C").expect("C is running"));
            let got =
                entries.filter(|(_, f)| matches!(f.event, EventKind::Delivered { .. })).count();
            assert_eq!(
                (got, unconfirmed_receivers(&c), c.incarnation(from)),
                (sent, None, None),
                "seed {seed}, stack {stack}"
            );
        }
    }
}

#[test]
fn paused_receiver_is_reported_and_does_not_block_leave() {
    for (to, size) in [(None, 10), (None, 400_000), (Some("C"), 10), (Some("C"), 400_000)] {
        for plan in plans() {
            let mut c = group(1, plan);
            c.freeze("C");
            c.send("A", &Outgoing::new(to, size)).expect("member should be running");
            c.leave("A");
            assert!(c.run_until(Duration::from_secs(7), |c| c.incarnation("A").is_none()));
            assert!(
                unconfirmed_receivers(&c).is_some_and(|by| by.contains(&"C".into())),
                "{to:?}, {size}"
            );
        }
    }
}

#[test]
fn large_message_blocked_by_window_is_reported_on_leave() {
    let [_, _, windows] = plans();
    let mut c = group(1, windows);
    c.consumption("C", Consumption::Stopped);
    for size in [10; 30].into_iter().chain([20_000]) {
        c.send("A", &Outgoing::new(None, size)).expect("member should be running");
    }
    c.leave("A");
    c.run_for(Duration::from_secs(7));
    assert_eq!(unconfirmed_receivers(&c), Some(vec!["C".into()]));
}
