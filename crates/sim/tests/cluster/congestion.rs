//! Congestion control and path MTU discovery of the default UDP stack on switched Ethernet.
//!
//! `check_amplification` reports a violation if more than 1.25 bytes were sent per byte delivered.

use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Rng};
use rgroups_sim::history::EventKind;
use rgroups_sim::network::Link;
use rgroups_sim::oracle::transport::check_amplification;
use rgroups_sim::{Cluster, Outgoing, Settings};

const MS: Duration = Duration::from_millis(1);
const MEGABYTE: usize = 1_000_000;

fn group(seed: u64, link: Link, names: &[&str]) -> Cluster {
    let settings = Settings::new(seed, StackPlan::udp());
    let mut c = Cluster::new(Settings { link, keep_lines: false, sampling: None, ..settings });
    c.form(names);
    c
}

/// Sends `bytes` from each of `senders` in messages like `message`, and waits until `receiver` has
/// them all. Returns how long each sender's messages took.
fn transfer(
    c: &mut Cluster,
    senders: &[&str],
    message: &Outgoing,
    bytes: usize,
    receiver: &str,
) -> Vec<Duration> {
    let (began, count) = (c.now(), bytes / message.size);
    let ids: Vec<_> = senders
        .iter()
        .map(|s| c.history().id(c.incarnation(s).expect("the sender is running")))
        .collect();
    let (mut sent, mut received) = (vec![0; senders.len()], vec![0; senders.len()]);
    let mut took = vec![Duration::ZERO; senders.len()];
    let mut seen = c.history().entries.len();
    while received.iter().any(|n| *n < count) {
        for (i, sender) in senders.iter().enumerate() {
            // Stays ahead of the network, but within the capacity of the send queues.
            while sent[i] < count.min(received[i] + 4 * MEGABYTE / message.size) {
                c.send(sender, message);
                sent[i] += 1;
            }
        }
        c.run_for(5 * MS);
        for entry in &c.history().entries[seen..] {
            assert!(!matches!(entry.event, EventKind::SuspectNotified(_)), "{entry:?}");
            if let EventKind::Delivered { from, .. } = entry.event
                && entry.incarnation == c.incarnation(receiver)
                && let Some(i) = ids.iter().position(|id| *id == from)
            {
                received[i] += 1;
                took[i] = entry.at.since(began);
            }
        }
        seen = c.history().entries.len();
        assert!(c.now().since(began) < 120_000 * MS, "received {received:?} of {count}");
    }
    took
}

/// Returns the fraction of `link` that a payload of `bytes` in `time` amounts to.
fn utilization(link: Link, bytes: usize, time: Duration) -> f64 {
    bytes as f64 / time.as_secs_f64() / link.bandwidth.expect("the link has a rate") as f64
}

fn gauge(c: &Cluster, name: &str, wanted: &str) -> u64 {
    let mut found = None;
    c.node(name)
        .expect("the member is running")
        .inspect(&mut |_, key, value| found = found.or((key == wanted).then_some(value)));
    found.expect("the gauge exists")
}

/// Asserts that one sender uses at least 70 % of `link`, without excess traffic.
fn assert_fills(link: Link, to: Option<&str>, bytes: usize) {
    let mut c = group(1, link, &["A", "B", "C"]);
    let took = transfer(&mut c, &["A"], &Outgoing::new(to, 1_000), bytes, "C")[0];
    let used = utilization(link, bytes, took);
    println!(
        "{:.0} % of the link, {:.2} x the payload",
        used * 100.0,
        c.wire_bytes() as f64 / bytes as f64
    );
    assert!(used >= 0.7, "{used}");
    assert_eq!(check_amplification(c.history(), c.wire_bytes()), None);
}

#[test]
#[ignore = "needs time"]
fn one_sender_fills_a_long_path() {
    for queue in [625_000, 256_000, 128_000] {
        assert_fills(Link { delay: 25 * MS, ..Link::ethernet(100, queue) }, None, 50 * MEGABYTE);
    }
}

#[test]
fn one_sender_fills_a_port_with_a_short_queue() {
    assert_fills(Link::ethernet(100, 32_000), None, 10 * MEGABYTE);
}

#[test]
fn unicasts_fill_a_port() {
    assert_fills(Link::ethernet(100, 32_000), Some("C"), 10 * MEGABYTE);
}

#[test]
fn random_loss_does_not_reduce_the_rate() {
    assert_fills(
        Link { loss: 0.01, delay: MS, ..Link::ethernet(100, 256_000) },
        None,
        10 * MEGABYTE,
    );
}

/// Jitter is drawn for each packet, so it also reorders data, probes and responses.
#[test]
#[ignore = "needs time"]
fn jitter_and_reordering_do_not_reduce_the_rate() {
    let port = Link { delay: MS, ..Link::ethernet(100, 256_000) };
    let links = [
        Link { jitter: MS / 2, ..port },
        Link { jitter: 2 * MS, ..port },
        Link { jitter: 8 * MS, ..port },
        Link { jitter: 4 * MS, delay: 8 * MS, ..port },
        Link { jitter: 2 * MS, loss: 0.005, ..port },
        Link { reordering: 0.05, ..port },
    ];
    let mut slow = Vec::new();
    for link in links {
        for (seed, to) in
            [(1, None), (2, Some("C")), (2, None), (3, None), (6, None), (11, None), (12, None)]
        {
            let mut c = group(seed, link, &["A", "B", "C"]);
            let took = transfer(&mut c, &["A"], &Outgoing::new(to, 10_000), 15 * MEGABYTE, "C")[0];
            let used = utilization(link, 15 * MEGABYTE, took);
            println!("{:.0} % of {link:?}", used * 100.0);
            slow.extend((used < 0.7).then_some((used, seed, link)));
            assert_eq!(check_amplification(c.history(), c.wire_bytes()), None, "{link:?}");
        }
    }
    assert!(slow.is_empty(), "{slow:?}");
}

#[test]
fn congestion_is_detected_despite_jitter() {
    let jittery = |queue| Link { delay: MS, jitter: 2 * MS, ..Link::ethernet(100, queue) };
    // This queue is shorter than the jitter of a round trip, so only its overflows show it.
    // One transfer uses between 40 and 75 % of the link, depending on which packets are lost.
    let used = [1, 2, 3, 4, 5, 6].map(|seed| {
        let mut c = group(seed, jittery(32_000), &["A", "B", "C"]);
        let took = transfer(&mut c, &["A"], &Outgoing::new(None, 1_000), 10 * MEGABYTE, "C")[0];
        assert_eq!(check_amplification(c.history(), c.wire_bytes()), None);
        utilization(jittery(32_000), 10 * MEGABYTE, took)
    });
    assert!(used.iter().sum::<f64>() / used.len() as f64 >= 0.55, "{used:?}");

    let mut c = group(1, jittery(1_000_000), &["A", "B", "C"]);
    transfer(&mut c, &["A"], &Outgoing::new(None, 10_000), 20 * MEGABYTE, "C");
    // The empty path takes up to 6 ms, and a full queue 80 ms.
    assert!(gauge(&c, "A", "max_rtt_us") < 15_000, "{}", gauge(&c, "A", "max_rtt_us"));
}

/// Returns the utilization of `link` some time after its delay has risen by `rise` in each direction.
fn utilization_after_a_rise(link: Link, rise: Duration) -> f64 {
    let mut c = group(1, link, &["A", "B"]);
    let message = Outgoing::new(None, 10_000);
    transfer(&mut c, &["A"], &message, 2 * MEGABYTE, "B");
    c.set_links(Link { delay: link.delay + rise, ..link });
    transfer(&mut c, &["A"], &message, 12 * MEGABYTE, "B");
    let took = transfer(&mut c, &["A"], &message, 30 * MEGABYTE, "B")[0];
    utilization(link, 30 * MEGABYTE, took)
}

/// A route change must not be taken for a queue for ever.
#[test]
fn sender_fills_a_path_whose_latency_has_risen() {
    let link = Link::ethernet(20, 128_000);
    for rise in [10, 50, 100, 150] {
        let used = utilization_after_a_rise(link, rise * MS);
        assert!(used >= 0.75, "{rise} ms: {used}");
    }
}

/// The minimum windows of these senders fill a queue, which must not pass for a longer route.
#[test]
fn senders_do_not_mistake_their_queue_for_a_longer_route() {
    const ROUNDS: u64 = 9;
    let names = ["A", "B", "C", "D", "E", "F"];
    let mut c = group(1, Link::ethernet(2, 4 * MEGABYTE as u64), &names);
    let mut total_us = 0;
    for _ in 0..ROUNDS {
        transfer(&mut c, &names[1..], &Outgoing::new(Some("A"), 10_000), MEGABYTE, "A");
        total_us += names[1..].iter().map(|name| gauge(&c, name, "max_rtt_us")).max().unwrap();
    }
    // The minimum windows alone take 240 ms.
    assert!(total_us / ROUNDS < 350_000, "{}", total_us / ROUNDS);
}

#[test]
fn sender_follows_the_slowest_link() {
    let slow = Link::ethernet(10, 256_000);
    let mut c = group(1, Link::ethernet(1_000, 256_000), &["A", "B", "C"]);
    c.set_link("A", "C", slow);
    let took = transfer(&mut c, &["A"], &Outgoing::new(None, 1_000), 10 * MEGABYTE, "C")[0];
    assert!(utilization(slow, 10 * MEGABYTE, took) >= 0.7, "{took:?}");
    assert_eq!(check_amplification(c.history(), c.wire_bytes()), None);
}

#[test]
fn one_sender_keeps_the_queue_short() {
    let mut c = group(1, Link::ethernet(100, 256_000), &["A", "B", "C"]);
    transfer(&mut c, &["A"], &Outgoing::new(None, 10_000), 10 * MEGABYTE, "C");
    // A full queue is 20 ms.
    assert!(gauge(&c, "A", "max_rtt_us") < 4_000, "{}", gauge(&c, "A", "max_rtt_us"));
}

#[test]
#[ignore = "needs time"]
fn four_senders_share_a_port() {
    let (link, bytes) = (Link::ethernet(100, 256_000), 8 * MEGABYTE);
    let mut c = group(1, link, &["A", "B", "C", "D", "E"]);
    let took = transfer(&mut c, &["A", "B", "C", "D"], &Outgoing::new(None, 10_000), bytes, "E");
    let (first, last) = (*took.iter().min().unwrap(), *took.iter().max().unwrap());
    assert!(utilization(link, 4 * bytes, last) >= 0.75, "{took:?}");
    assert!(first >= last / 2, "{took:?}");
}

/// Makes all other `members` send `bytes` each to A or to all, through ports whose queue holds fewer
/// than three minimum windows. With `cross_traffic`, every member first sends a unicast to every member.
/// Returns the utilization of A's port, and the drops per packet.
fn overload(members: usize, to: Option<&str>, bytes: usize, cross_traffic: bool) -> (f64, f64) {
    let link = Link::ethernet(10, 32_000);
    let names: Vec<String> = (0..members).map(rgroups_sim::swarm::node_name).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut c = group(1, link, &names);
    if cross_traffic {
        for sender in &names {
            for receiver in &names {
                c.send(sender, &Outgoing::new(Some(receiver), 16_000));
            }
        }
    }
    let took = transfer(&mut c, &names[1..], &Outgoing::new(to, 10_000), bytes, "A");
    let total = (members - 1) * bytes;
    let used = utilization(link, total, *took.iter().max().expect("there are senders"));
    let ports = if to.is_some() { 1 } else { members };
    (used, c.network().path_drops() as f64 / (ports * total / link.mtu) as f64)
}

#[test]
#[ignore = "needs time"]
fn many_senders_do_not_collapse_a_port() {
    for (members, to) in [(16, None), (30, Some("A"))] {
        let (used, drops_per_packet) = overload(members, to, 400_000, false);
        assert!(used >= 0.65 && drops_per_packet < 1.0, "{to:?}: {used}, {drops_per_packet}");
    }
}

/// Unicasts between all members overflow the queues, so that many probes time out.
#[test]
#[ignore = "needs time"]
fn repeated_probes_do_not_displace_the_data() {
    let (used, drops_per_packet) = overload(40, None, 100_000, true);
    assert!(used >= 0.5 && drops_per_packet < 2.0, "{used}, {drops_per_packet}");
}

#[test]
#[ignore = "needs time"]
fn sender_that_starts_behind_a_full_queue_takes_only_its_share() {
    // The queue that the second sender finds depends on when it starts.
    [99, 100, 104, 107].into_iter().for_each(assert_fair_shares);
}

fn assert_fair_shares(second_starts_at: u32) {
    let link = Link::ethernet(100, 256_000);
    let mut c = group(1, link, &["A", "B", "C"]);
    let message = Outgoing::new(Some("C"), 50_000);
    let mut received = [0_usize; 2];
    let (mut sent, mut seen) = ([0; 2], 0);
    // B joins in after about two seconds. Shares are measured over the last five.
    let mut before = received;
    for step in 0..500 {
        for (i, name) in
            ["A", "B"].into_iter().enumerate().take(1 + usize::from(step >= second_starts_at))
        {
            while sent[i] < received[i] + 40 {
                c.send(name, &message);
                sent[i] += 1;
            }
        }
        c.run_for(20 * MS);
        for entry in &c.history().entries[seen..] {
            if let EventKind::Delivered { from, .. } = entry.event {
                received[usize::from(c.history().name_of(from) == "B")] += 1;
            }
        }
        seen = c.history().entries.len();
        if step == 249 {
            before = received;
        }
    }
    let shares = [0, 1].map(|i| utilization(link, (received[i] - before[i]) * 50_000, 5_000 * MS));
    assert!(shares.iter().all(|share| *share >= 0.2), "{shares:?}");
}

/// A window that took every loss for congestion would use about 7 % of this link.
#[test]
fn random_loss_on_a_long_path_is_recognized() {
    let link = Link { loss: 0.01, delay: 10 * MS, ..Link::ethernet(100, 256_000) };
    let mut c = group(1, link, &["A", "B", "C"]);
    let took = transfer(&mut c, &["A"], &Outgoing::new(None, 10_000), 50 * MEGABYTE, "C")[0];
    assert!(utilization(link, 50 * MEGABYTE, took) >= 0.4, "{took:?}");
}

/// STABLE's digests include multicasts that still wait in their sender's queue.
#[test]
fn queued_multicasts_are_not_requested() {
    let plan = StackPlan::udp().with("STABLE", "max_bytes", "200000");
    let link = Link::ethernet(100, 100 * MEGABYTE as u64);
    let mut c = Cluster::new(Settings { link, keep_lines: false, ..Settings::new(1, plan) });
    c.form(&["A", "B", "C"]);
    transfer(&mut c, &["A", "B"], &Outgoing::new(None, 1_000), 5 * MEGABYTE, "C");
    assert_eq!(gauge(&c, "C", "xmit_reqs_sent"), 0);
}

#[test]
#[ignore = "needs time"]
fn traffic_is_bounded_on_random_links() {
    for seed in 0..18 {
        let rng = &mut Rng::new(seed);
        let rtt = *rng.pick(&[100, 1_000, 10_000, 100_000]).unwrap();
        let link = Link {
            delay: Duration::from_micros(rtt / 2),
            jitter: Duration::from_micros(if seed < 12 { 0 } else { rng.between(100, 5_000) }),
            loss: *rng.pick(&[0.0, 0.001, 0.01]).unwrap(),
            ..Link::ethernet(*rng.pick(&[10, 100, 1_000]).unwrap(), rng.between(32_000, 256_000))
        };
        let message =
            Outgoing::new(rng.chance(0.3).then_some("C"), rng.between(2_000, 100_000) as usize);
        let mut c = group(seed, link, &["A", "B", "C"]);
        transfer(&mut c, &["A"], &message, 10 * MEGABYTE, "C");
        assert_eq!(check_amplification(c.history(), c.wire_bytes()), None, "seed {seed}: {link:?}");
    }
}

#[test]
fn datagrams_fit_the_mtu_and_use_it() {
    for (mtu, to) in [(1_500, None), (1_500, Some("B")), (9_000, None)] {
        let mut c = group(1, Link { mtu, loss: 0.02, ..Link::lan() }, &["A", "B", "C"]);
        for size in [50, mtu - 130, mtu - 100, 100_000] {
            transfer(&mut c, &["A"], &Outgoing::new(to, size), 300 * size.min(2_000), "B");
        }
        let largest = c.network().largest_datagram();
        assert_eq!(largest, mtu - 28, "{to:?}");
    }
}

#[test]
fn transfer_completes_over_a_path_that_drops_large_packets() {
    let healthy = Link::ethernet(1_000, 256_000);
    for (from_the_start, to) in [(true, None), (false, None), (false, Some("C"))] {
        let (mut c, message) = (group(1, healthy, &["A", "B", "C"]), Outgoing::new(to, 100_000));
        if !from_the_start {
            transfer(&mut c, &["A"], &Outgoing::new(None, 100_000), MEGABYTE, "C");
            assert_eq!(gauge(&c, "A", "datagram_size"), 1_472);
        }
        c.set_link("A", "C", Link { path_mtu: 1_300, ..healthy });
        transfer(&mut c, &["A"], &message, 2 * MEGABYTE, "C");
        c.run_for(5_000 * MS);
        assert!((1_250..=1_272).contains(&gauge(&c, "A", "datagram_size")));
    }
}

#[test]
fn unreliable_multicast_arrives_once_while_ip_multicast_fails_and_recovers() {
    let link = Link::ethernet(1_000, 256_000);
    let mut c = group(1, link, &["A", "B", "C"]);
    c.drop_multicasts();
    transfer(&mut c, &["A"], &Outgoing::new(None, 100_000), MEGABYTE, "C");
    c.run_for(3_000 * MS);
    for has_recovered in [false, true] {
        if has_recovered {
            c.end_all_faults(link);
        }
        assert_eq!(gauge(&c, "A", "members_without_multicast"), 2);
        let seen = c.history().entries.len();
        c.send("A", &Outgoing { unreliable: true, ..Outgoing::new(None, 100) });
        c.run_for(50 * MS);
        let events = c.history().entries[seen..].iter().map(|entry| &entry.event);
        let deliveries = events.filter(|event| matches!(event, EventKind::Delivered { .. }));
        assert_eq!(deliveries.count(), 3, "recovered: {has_recovered}");
    }
}

#[test]
fn crashed_receiver_does_not_block_queued_multicasts() {
    let mut c = group(1, Link::ethernet(100, 256_000), &["A", "B", "C"]);
    let message = Outgoing::new(None, 1_000);
    transfer(&mut c, &["A"], &message, MEGABYTE, "B");
    c.power_off("C");
    let took = transfer(&mut c, &["A"], &message, MEGABYTE, "B")[0];
    assert!(took < 1_000 * MS, "{took:?}");
}

#[test]
fn leave_waits_for_the_queue_of_a_slow_link() {
    let mut c = group(1, Link::ethernet(10, 256_000), &["A", "B"]);
    for _ in 0..390 {
        c.send("B", &Outgoing::new(None, 10_000));
    }
    c.run_for(10 * MS);
    c.leave("B");
    assert!(c.run_until(10_000 * MS, |c| c.incarnation("B").is_none()));
    assert_eq!(c.contents("A").map(<[_]>::len), Some(390));
    assert!(!c.history().entries.iter().any(|e| matches!(e.event, EventKind::Undelivered(_))));
}

#[test]
fn flush_does_not_request_queued_multicasts() {
    for caller in ["A", "B"] {
        let mut c = group(1, Link::ethernet(10, 100 * MEGABYTE as u64), &["A", "B", "C"]);
        for _ in 0..100 {
            c.send("A", &Outgoing::new(None, 10_000));
        }
        c.run_for(10 * MS);
        c.flush(caller, None);
        let is_flushed =
            |e: &rgroups_sim::history::HistoryEntry| matches!(e.event, EventKind::FlushEnded(..));
        c.run_for(1_500 * MS);
        assert!(c.history().entries.iter().any(is_flushed), "{caller}");
        assert_eq!(gauge(&c, "C", "xmit_reqs_sent"), 0, "{caller}");
    }
}

#[test]
fn delay_in_the_socket_of_a_slow_receiver_does_not_shrink_the_window() {
    let mut c = group(1, Link::ethernet(1_000, 1_000_000), &["A", "B"]);
    let message = Outgoing::new(None, 20_000);
    transfer(&mut c, &["A"], &message, MEGABYTE, "B");
    c.slow("B", 15 * MS);
    let took = transfer(&mut c, &["A"], &message, 10 * MEGABYTE, "B")[0];
    let window = gauge(&c, "A", "min_congestion_window");
    assert!(took < 1_000 * MS, "{took:?} with a window of {window} bytes");
}
