//! Loss recovery takes round trips rather than timer intervals.
//!
//! A receiver cannot detect the loss of the last unicast on its own, so that case depends on the
//! sender's probe.

use rgroups_core::Duration;
use rgroups_core::plan::StackPlan;
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::history::EventKind;
use rgroups_sim::network::{Host, Link};
use rgroups_sim::{Cluster, Outgoing, Settings};

const MS: Duration = Duration::from_millis(1);

fn group(plan: StackPlan) -> Cluster {
    let mut c = Cluster::new(Settings::new(1, plan));
    c.form(&["A", "B", "C"]);
    c.run_for(2_000 * MS);
    c
}

#[test]
fn probe_recovers_lost_last_unicast() {
    let mut c = group(StackPlan::udp());
    c.add_rule(Rule::new(Pattern::of_kind("UNICAST3", "DATA"), Action::Drop, Some(1)));
    c.send("A", &Outgoing::new(Some("B"), 100));
    let delivered = |c: &Cluster| {
        c.history().entries.iter().any(|f| matches!(f.event, EventKind::Delivered { .. }))
    };
    assert!(!c.run_until(5 * MS, delivered));
    assert!(c.run_until(20 * MS, delivered));
}

/// Sends fifty times the flow control credit with 5 % packet loss. Almost every time the sender
/// uses up its credit, a retransmission request, a retransmission or a credit grant is lost too.
/// The test exceeds its time limit if recovering from such losses waits for a periodic timer.
#[test]
fn flood_under_loss_does_not_wait_for_timers() {
    let plan = StackPlan::udp().with("UDP", "max_size", "1400").with("FRAG2", "frag_size", "1200");
    let mut c = group(plan.with("MFC", "max_credits", "100000"));
    c.set_links(Link { loss: 0.05, ..Link::lan() });
    let began = c.now();
    for sent in (1..=10).map(|n| n * 500) {
        for _ in 0..500 {
            c.send("A", &Outgoing::new(None, 1_000));
        }
        let nearly_caught_up =
            |c: &Cluster| c.contents("C").is_some_and(|all| all.len() + 200 >= sent);
        assert!(c.run_until(60_000 * MS, nearly_caught_up));
    }
    let took = c.now().since(began);
    assert!(took < 3_000 * MS, "{took:?}");
}

/// A member that misses a joiner's discovery request may still learn the joiner's address from the
/// source of another packet, but not its name. MERGE3 is slowed, because it also announces names.
#[test]
fn names_of_members_are_learned_under_loss() {
    const NAMES: [&str; 5] = ["A", "B", "C", "D", "E"];
    let plan = StackPlan::udp().with("MERGE3", "min_interval", "100s");
    let plan = plan.with("MERGE3", "max_interval", "200s");
    for seed in 0..50 {
        let mut c = Cluster::new(Settings::new(seed, plan.clone()));
        c.set_links(Link { loss: 0.1, ..Link::lan() });
        c.form(&NAMES);
        let knows_all_names = |c: &Cluster, name| {
            let group = c.node(name).expect("a running member").stack().group();
            group.members().iter().all(|m| group.addresses.name(*m).is_some())
        };
        let is_done = |c: &Cluster| NAMES.iter().all(|name| knows_all_names(c, name));
        assert!(c.run_until(10_000 * MS, is_done), "seed {seed}");
    }
}

#[test]
fn repeated_requests_for_queued_messages_are_not_counted_as_retransmissions() {
    // The retransmissions take five seconds on this link, and B repeats its request meanwhile.
    let link = Link { delay: MS, ..Link::ethernet(1, 1_000_000) };
    let mut c = Cluster::new(Settings { link, ..Settings::new(1, StackPlan::udp()) });
    c.form(&["A", "B"]);
    let to_b = Pattern { to: Some(Host(1)), ..Pattern::of_kind("NAKACK2", "MSG") };
    c.add_rule(Rule::new(to_b, Action::Drop, Some(600)));
    for _ in 0..700 {
        c.send("A", &Outgoing::new(None, 1_000));
    }
    c.run_for(30_000 * MS);
    assert_eq!(c.contents("B").map(<[_]>::len), Some(700));
    let counted = c.gauge("A", "retransmissions");
    assert!((600..1_000).contains(&counted), "{counted}");
}
