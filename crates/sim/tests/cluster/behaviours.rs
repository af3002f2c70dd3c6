//! Behaviours that no other test covers: mixed message flags, returning senders and slow hosts.

use rgroups_core::plan::StackPlan;
use rgroups_core::types::send::AckOptions;

use rgroups_core::stack::query::{Query, WindowKind};
use rgroups_core::{Duration, Rng, SyncLevel};
use rgroups_sim::cluster::{Cluster, Consumption, Outgoing, Settings};
use rgroups_sim::history::{EventKind, MessageId};

const NAMES: [&str; 3] = ["A", "B", "C"];
const SECOND: Duration = Duration::from_secs(1);

fn formed(seed: u64, plan: StackPlan) -> Cluster {
    let mut c = Cluster::new(Settings { keep_lines: false, ..Settings::new(seed, plan) });
    c.form(&NAMES);
    c.run_for(SECOND * 5);
    c
}

fn has_full_view(c: &Cluster) -> bool {
    NAMES.iter().all(|n| c.view(n).is_some_and(|v| v.members.len() == NAMES.len()))
}

/// Returns the messages delivered to the application of `name`, in order.
fn delivered(c: &Cluster, name: &str) -> Vec<MessageId> {
    let as_delivery = |w: &EventKind| match w {
        EventKind::Delivered { message, .. } => Some(*message),
        _ => None,
    };
    let incarnation = c.incarnation(name).expect("member should be running");
    c.history().entries_of(incarnation).filter_map(|(_, f)| as_delivery(&f.event)).collect()
}

/// Returns the payload bytes in the multicast windows of `name`, for all senders including itself.
fn retained_bytes(c: &Cluster, name: &str) -> u64 {
    let replies = c
        .node(name)
        .expect("member should be running")
        .stack()
        .ask_all(|reply| Query::Windows(reply));
    let lists = replies.into_iter();
    lists.flatten().filter(|w| w.kind == WindowKind::Multicast).map(|w| w.bytes).sum()
}

/// Returns a random message. Each flag is set with a probability of one half.
fn random_message(rng: &mut Rng) -> Outgoing {
    let to = rng.chance(0.3).then_some("B");
    let unreliable = rng.chance(0.5);
    let oob = rng.chance(0.5);
    let sync = AckOptions { level: SyncLevel::OnReceive, timeout: None, to: None };
    Outgoing {
        oob,
        unreliable,
        loopback: rng.chance(0.5),
        sync: (!unreliable && rng.chance(0.5)).then_some(sync),
        ..Outgoing::new(to, if unreliable { 100 } else { rng.below(20_000) as usize })
    }
}

/// Sends bursts of messages with random flags, so that messages with different flags are bundled
/// into one packet and arrive in one batch.
#[test]
fn messages_with_mixed_flags_arrive_once_and_are_purged() {
    for seed in 0..4 {
        let plan = StackPlan::udp().with("STABLE", "max_bytes", "200000");
        let mut c = formed(seed, plan);
        let mut rng = Rng::new(seed);
        let mut expected: [Vec<MessageId>; 3] = Default::default();
        for _ in 0..20 {
            for _ in 0..20 {
                let m = random_message(&mut rng);
                let id = c.send("A", &m).expect("member should be running");
                for (name, list) in NAMES.iter().zip(&mut expected) {
                    let is_receiver = m.to.as_ref().is_none_or(|to| to == name);
                    if is_receiver && (*name != "A" || m.loopback) {
                        list.push(id);
                    }
                }
            }
            c.run_for(SECOND);
        }
        let empty = |c: &Cluster| NAMES.iter().all(|n| retained_bytes(c, n) == 0);
        // Messages are purged by STABLE, whose rounds take up to 100 s each. A round purges nothing
        // at a member whose report was in transit at the same time as the previous round's result,
        // so the timeout allows for several rounds.
        assert!(c.run_until(SECOND * 600, empty), "seed {seed}: all messages become stable");
        for (name, expected) in NAMES.iter().zip(&expected) {
            let mut got = delivered(&c, name);
            got.sort();
            assert_eq!(got, *expected, "seed {seed}: {name} delivers each message once");
        }
    }
}

/// B's application consumes nothing while A is excluded and merges back.
#[test]
fn fifo_order_holds_across_exclusion_of_sender() {
    let mut c = formed(1, StackPlan::udp());
    c.consumption("B", Consumption::Stopped);
    let mut sent: Vec<_> = (0..5).filter_map(|_| c.send("A", &Outgoing::new(None, 100))).collect();
    c.run_for(SECOND);
    c.partition(&[&["A"], &["B", "C"]]);
    let without_a = |c: &Cluster| c.view("B").is_some_and(|v| v.members.len() == 2);
    assert!(c.run_until(SECOND * 120, without_a), "A is excluded");
    c.heal();
    assert!(c.run_until(SECOND * 120, has_full_view), "A is back");
    sent.extend((0..3).filter_map(|_| c.send("A", &Outgoing::new(None, 100))));
    c.run_for(SECOND * 5);
    let taken = |c: &Cluster| -> Vec<MessageId> {
        let incarnation = c.incarnation("B").expect("member should be running");
        let taken = |w: &EventKind| match w {
            EventKind::Consumed(m) => Some(*m),
            _ => None,
        };
        c.history().entries_of(incarnation).filter_map(|(_, f)| taken(&f.event)).collect()
    };
    assert_eq!(taken(&c), [], "the application is paused");
    c.consumption("B", Consumption::Unlimited);
    c.run_for(SECOND * 5);
    assert_eq!(taken(&c), sent);
}

/// Each event-loop iteration runs a third of a second late, as on a host with a small CPU share.
#[test]
fn slow_hosts_form_a_stable_group() {
    for plan in [StackPlan::udp(), StackPlan::tcp(rgroups_sim::cluster::transport_addresses(3))] {
        let mut c = Cluster::new(Settings { keep_lines: false, ..Settings::new(5, plan) });
        for name in NAMES {
            c.start(name);
            c.slow(name, Duration::from_millis(333));
        }
        assert!(c.run_until(SECOND * 120, has_full_view), "one group");
        let view = c.view("A");
        let mut sent = Vec::new();
        for i in 0..600 {
            sent.extend(c.send(NAMES[i % 3], &Outgoing::new(None, 100)));
            c.run_for(SECOND);
        }
        assert!(NAMES.iter().all(|n| c.view(n) == view), "no member is excluded");
        c.run_for(SECOND * 10);
        for name in NAMES {
            let mut got = delivered(&c, name);
            got.sort();
            assert_eq!(got, sent, "{name}");
        }
    }
}
