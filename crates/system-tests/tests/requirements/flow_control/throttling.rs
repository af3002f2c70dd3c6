//! Flow control throttles the sender to the slowest receiver (S0-1, S0-15, S0-16, S0-18, S0-19).

use super::*;
use rgroups_sim::cluster::Consumption;
use rgroups_sim::connections::Kernel;
use rgroups_sim::network::Link;

crate::tests![
    send_rate_follows_the_receiver_over_udp => "S0-1";
    send_rate_follows_the_receiver_over_tcp => "S0-15";
    multicast_rate_follows_the_slowest_receiver => "S0-16";
    buffers_of_fast_peers_do_not_let_the_sender_run_ahead => "S0-18";
    sender_outruns_slow_receiver_without_flow_control => "S0-19";
];

/// Consumption rate of the slow member, in bytes per second.
const RATE: u64 = 1_000_000;
/// Maximum size of a fragment, in bytes.
const FRAGMENT: u64 = 60_000;
/// Credit in bytes, small enough to be exhausted quickly.
const CREDIT: u64 = 200_000;

fn seconds(bytes: u64) -> f64 {
    bytes as f64 / RATE as f64
}

fn send_rate_follows_the_receiver(plan: StackPlan) {
    let mut c = group(credits(plan, CREDIT, 0.1), &["A", "B"]);
    c.consumption("B", Consumption::Rate(RATE));
    let (since, began) = (history_len(&c), c.now());
    let bytes = crate::workload_size(4_000_000, 200_000_000, "bytes");
    transfer(&mut c, ("A", Some("B")), (bytes / 10_000, 10_000), |c| {
        let held = ["unacked_bytes", "waiting_bytes"].map(|g| gauge(c, "A", g));
        let held = held[0] + held[1];
        assert!(held <= CREDIT + FRAGMENT, "{held} bytes at A");
        assert!(gauge(c, "B", "undelivered_bytes") <= CREDIT + FRAGMENT);
    });
    c.run_for(SECOND);
    assert!(
        max_lead(&c, ByteTotal::Delivered("B"), ByteTotal::Consumed("B"), since)
            <= CREDIT + FRAGMENT
    );
    let done = reached(&c, ByteTotal::Consumed("B"), bytes, since).expect("all bytes consumed");
    let rate = bytes as f64 / done.since(began).as_secs_f64();
    assert!((0.95..=1.05).contains(&(rate / RATE as f64)), "{rate} bytes per second");
    assert_eq!([gauge(&c, "A", "xmit_reqs_sent"), gauge(&c, "B", "xmit_reqs_sent")], [0, 0]);
}

/// Nothing is retransmitted, no member holds more than the credit plus one fragment, and A's
/// long-term send rate equals B's consumption rate.
fn send_rate_follows_the_receiver_over_udp() {
    send_rate_follows_the_receiver(StackPlan::udp());
}

fn send_rate_follows_the_receiver_over_tcp() {
    let hosts = rgroups_sim::cluster::transport_addresses(2);
    send_rate_follows_the_receiver(StackPlan::tcp(hosts));
}

/// Measurements of a transfer to B, C and the slow D.
struct Measurements {
    /// The time at which each had consumed everything, in seconds.
    finish: [f64; 3],
    /// Maximum lead of B over D, in bytes.
    lag: u64,
    /// Maximum lead of the admitted bytes over the bytes that D consumed.
    ahead: u64,
}

fn measure_transfer(mut c: Cluster, bytes: u64) -> Measurements {
    c.consumption("D", Consumption::Rate(RATE));
    let (since, began) = (history_len(&c), c.now());
    transfer(&mut c, ("A", None), (bytes / 10_000, 10_000), |_| {});
    let limit = Duration::from_secs_f64(seconds(bytes) * 2.0);
    assert!(
        c.run_until(limit, |c| total(c, ByteTotal::Consumed("D"), since) == bytes),
        "D must finish"
    );
    let finish = ["B", "C", "D"].map(|name| {
        let at = reached(&c, ByteTotal::Consumed(name), bytes, since).expect("all bytes consumed");
        at.since(began).as_secs_f64()
    });
    let lag = max_lead(&c, ByteTotal::Consumed("B"), ByteTotal::Consumed("D"), since);
    let ahead = max_lead(&c, ByteTotal::Admitted("A"), ByteTotal::Consumed("D"), since);
    Measurements { finish, lag, ahead }
}

const NAMES: [&str; 4] = ["A", "B", "C", "D"];

impl Measurements {
    /// Returns whether the sender or B got further ahead of D than the credit allows.
    fn exceeded_credit(&self) -> bool {
        self.lag > CREDIT || self.ahead > CREDIT
    }
}

fn multicast_rate_follows_the_slowest_receiver() {
    let bytes = crate::workload_size(2_000_000, 100_000_000, "bytes");
    let measured = measure_transfer(group(credits(StackPlan::udp(), CREDIT, 0.1), &NAMES), bytes);
    let [b, c, d] = measured.finish;
    assert!((seconds(bytes)..=seconds(bytes) * 1.05).contains(&d), "D ends after {d} s");
    let earliest = seconds(bytes - CREDIT);
    assert!(b >= earliest && c >= earliest, "B and C end after {b} and {c} s");
    assert!(!measured.exceeded_credit(), "lag {}, ahead {}", measured.lag, measured.ahead);
}

/// The socket buffers hold four times the credit for each peer, and D's link is slow as well.
fn buffers_of_fast_peers_do_not_let_the_sender_run_ahead() {
    let bytes = crate::workload_size(2_000_000, 100_000_000, "bytes");
    let plan = credits(StackPlan::tcp(rgroups_sim::cluster::transport_addresses(4)), CREDIT, 0.1);
    let kernel = Kernel { window: 4 * CREDIT as usize, ..Kernel::default() };
    let settings = Settings { sampling: None, keep_lines: false, kernel, ..Settings::new(1, plan) };
    let mut c = group_with_settings(settings, &NAMES);
    c.set_link("A", "D", Link { bandwidth: Some(2 * RATE), ..Link::lan() });
    let measured = measure_transfer(c, bytes);
    assert!(!measured.exceeded_credit(), "lag {}, ahead {}", measured.lag, measured.ahead);
    let d = measured.finish[2];
    assert!((seconds(bytes)..=seconds(bytes) * 1.05).contains(&d), "D ends after {d} s");
}

/// Negative control: without flow control, the same load must fail the same check.
fn sender_outruns_slow_receiver_without_flow_control() {
    let plan = StackPlan::udp().without("MFC").without("UFC");
    let measured = measure_transfer(group(plan, &NAMES), 2_000_000);
    assert!(measured.exceeded_credit(), "lag {}, ahead {}", measured.lag, measured.ahead);
    assert!(measured.lag > 1_000_000, "B is far ahead of D: {}", measured.lag);
}
