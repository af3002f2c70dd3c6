//! The amount of control traffic that acknowledgements and flow control cause.

use rgroups_core::Duration;
use rgroups_core::plan::StackPlan;
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Outgoing, Settings};

const SECOND: Duration = Duration::from_secs(1);

/// Returns a group of A, which runs `plan`, and B, which has default settings.
fn pair(plan: &StackPlan, delay: Duration) -> Cluster {
    let link = Link { delay, ..Link::ethernet(1000, 1_000_000) };
    let mut c = Cluster::new(Settings { link, history: false, ..Settings::new(1, plan.clone()) });
    for (name, plan) in [("A", plan), ("B", &StackPlan::udp())] {
        c.start_with(name, plan);
        c.run_for(5 * SECOND);
    }
    c.start_counting_messages();
    c
}

fn count(c: &Cluster, label: &str) -> u64 {
    c.network().message_counter().expect("messages should be counted").count(label)
}

#[test]
fn tail_loss_probe_is_not_repeated_within_a_round_trip() {
    let mut c = pair(&StackPlan::udp(), Duration::from_millis(100));
    // Congestion control measures the round trip during this transfer.
    c.send("A", &Outgoing::new(Some("B"), 200_000));
    c.run_for(5 * SECOND);
    c.start_counting_messages();
    c.send("A", &Outgoing::new(Some("B"), 100));
    c.run_for(SECOND);
    assert_eq!(count(&c, "UNICAST3 UnicastProbe"), 1);
}

#[test]
fn credit_requests_that_are_answered_at_once_rarely_check_the_link() {
    let plan = StackPlan::udp().with("MFC", "max_credits", "100K");
    let mut c = pair(&plan, Duration::from_millis(1));
    for _ in 0..300 {
        c.send("A", &Outgoing::new(None, 10_000));
    }
    // Only the first request waits for `max_block_time`.
    c.run_for(7 * SECOND);
    assert_eq!(c.contents("B").unwrap().len(), 300);
    let requests = count(&c, "MFC CREDIT_REQUEST");
    let probes = count(&c, "VERIFY_SUSPECT2 ARE_YOU_DEAD");
    assert!(probes < requests / 4, "{probes} probes for {requests} requests");
}
