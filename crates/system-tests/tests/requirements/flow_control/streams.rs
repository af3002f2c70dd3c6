//! Tests flow control over TCP connections:
//!
//! - Connections open on demand, and a sender also receives its own multicasts (requirement S0-17).
//! - A broken connection loses no message (S0-20).
//! - A member that stops reading does not block the others (S0-26).

use super::*;
use rgroups_core::plan::ProtocolConfig;
use rgroups_core::protocols::discovery::TcpPingConfig;
use rgroups_core::protocols::transport::TcpConfig;
use rgroups_core::{Command, Cx, GroupChange, Interests, Protocol, Rng, Spec};
use rgroups_sim::cluster::Consumption;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

crate::tests![
    connections_open_on_demand_once_per_pair => "S0-17";
    a_slow_consumer_at_the_sender_throttles_it => "S0-17";
    messages_without_loopback_ignore_the_senders_consumer => "S0-17";
    connections_that_break_lose_nothing => "S0-20";
    paused_member_does_not_block_other_receivers => "S0-26";
];

/// The address of each member, filled in before anything is sent.
type Directory = Arc<Mutex<Vec<(Uuid, SocketAddr)>>>;

/// A protocol that registers all addresses of the directory and passes each message down.
#[derive(Debug)]
struct DirectorySender(Directory);

impl Protocol for DirectorySender {
    fn spec(&self) -> Spec {
        Spec {
            name: "DIRECTORY_SENDER",
            id: None,
            interests: Interests::default(),
            provides: &[],
            needs_below: &[],
            needs_above: &[],
        }
    }

    fn on_command(&mut self, cmd: Command, cx: &mut Cx<'_>) {
        if let Command::Send(send) = cmd {
            for (member, at) in self.0.lock().expect("no panic").iter() {
                cx.change(GroupChange::Learn { member: *member, name: None, physical: Some(*at) });
            }
            cx.send_down(send.message);
        }
    }
}

/// Returns the number of connections of each member.
fn connections(c: &mut Cluster) -> Vec<usize> {
    let since = history_len(c);
    c.sample();
    let of = |f: &HistoryEntry| match f.event {
        EventKind::Handles { connections, .. } => Some(connections),
        _ => None,
    };
    c.history().entries[since..].iter().filter_map(of).collect()
}

fn connections_open_on_demand_once_per_pair() {
    let addresses = rgroups_sim::cluster::transport_addresses(4);
    let directory = Directory::default();
    let known = directory.clone();
    let directory_sender =
        ProtocolConfig::custom("DIRECTORY_SENDER", move || DirectorySender(known.clone()));
    let discovery = TcpPingConfig {
        initial_hosts: addresses.iter().copied().map(Into::into).collect(),
        ..TcpPingConfig::default()
    };
    let plan = StackPlan::new([TcpConfig::default().into(), discovery.into(), directory_sender]);
    let mut c = Cluster::new(Settings { sampling: None, ..Settings::new(1, plan) });
    let names = ["A", "B", "C", "D"];
    names.iter().for_each(|n| c.start(n));
    *directory.lock().expect("no panic") = names.iter().map(|n| id(&c, n)).zip(addresses).collect();
    c.run_for(10 * SECOND);
    assert_eq!(connections(&mut c), [0, 0, 0, 0], "no connection before the first send");
    send(&mut c, "A", None, 100);
    c.run_for(SECOND);
    assert_eq!(connections(&mut c), [3, 1, 1, 1], "A-B, A-C, A-D");
    for _ in 0..2 {
        for n in names {
            multicast(&mut c, n, 1, 100);
        }
        c.run_for(SECOND);
        assert_eq!(connections(&mut c), [3, 3, 3, 3], "one for each pair");
    }
    for n in names {
        let distinct: BTreeSet<MessageId> = delivered(&c, n).into_iter().collect();
        assert_eq!(distinct.len(), 9, "{n} must deliver all messages");
    }
}

/// A receives its own multicasts, so its own slow consumer throttles it. While one of its sends
/// waits for credit, A may exceed the credit that it grants itself by one `max_credits`. B
/// therefore gets at most twice `max_credits` ahead of A's consumer.
fn a_slow_consumer_at_the_sender_throttles_it() {
    let mut c = group(udp(), &["A", "B"]);
    let since = history_len(&c);
    c.consumption("A", Consumption::Stopped);
    multicast(&mut c, "A", 100, 50_000);
    c.run_for(20 * SECOND);
    assert_eq!(
        total(&c, ByteTotal::Consumed("B"), since),
        2 * MAX_CREDITS,
        "B is limited by A's consumer"
    );
    c.consumption("A", Consumption::Rate(100_000));
    c.run_for(20 * SECOND);
    assert_eq!(
        max_lead(&c, ByteTotal::Consumed("B"), ByteTotal::Consumed("A"), since),
        2 * MAX_CREDITS
    );
    let taken = total(&c, ByteTotal::Consumed("B"), since);
    assert!((3 * MAX_CREDITS..=4 * MAX_CREDITS).contains(&taken), "{taken}");
}

fn messages_without_loopback_ignore_the_senders_consumer() {
    let mut c = group(udp(), &["A", "B"]);
    c.consumption("A", Consumption::Stopped);
    let m = Outgoing { loopback: false, ..Outgoing::new(None, 50_000) };
    let sent: Vec<MessageId> =
        (0..10 * MAX_CREDITS / 50_000).map(|_| c.send("A", &m).expect("A runs")).collect();
    assert!(c.run_until(5 * SECOND, |c| sent.iter().all(|m| is_sent(c, *m))));
    assert_eq!(account(&c, "A", Pool::Multicast, "A").balance, MAX_CREDITS);
}

/// A's connections are reset at 50 random points during a stream of multicasts.
fn connections_that_break_lose_nothing() {
    let messages = crate::workload_size(2_000, 10_000, "messages");
    let mut c = group(tcp(3), &["A", "B", "C"]);
    let before = c.view("A").map(|v| v.id);
    let mut rng = Rng::new(20);
    let mut breaks: Vec<u64> = (0..50).map(|_| rng.below(messages)).collect();
    breaks.sort_unstable();
    let mut sent = Vec::new();
    for i in 0..messages {
        sent.push(send(&mut c, "A", None, 500));
        c.run_for(rng.duration(Duration::ZERO, ms(2)));
        while breaks.first() == Some(&i) {
            breaks.remove(0);
            c.reset_connections("A");
        }
    }
    assert!(c.run_until(60 * SECOND, |c| {
        ["B", "C"].iter().all(|n| delivered(c, n).len() >= sent.len())
    }));
    for n in ["B", "C"] {
        assert_eq!(delivered(&c, n), sent, "{n}: all, in order, once");
    }
    assert_eq!(c.view("A").map(|v| v.id), before, "the view must not change");
}

/// D is paused and does not read its sockets, whose buffers are smaller than the credit.
fn paused_member_does_not_block_other_receivers() {
    let mut c = group(tcp(4), &["A", "B", "C", "D"]);
    c.freeze("D");
    let since = history_len(&c);
    multicast(&mut c, "A", 20, 100_000);
    c.run_for(ms(500));
    for n in ["B", "C"] {
        assert_eq!(
            total(&c, ByteTotal::Consumed(n), since),
            MAX_CREDITS,
            "{n} receives all that the credit covers"
        );
    }
    assert_eq!(total(&c, ByteTotal::Admitted("A"), since), MAX_CREDITS);
    let unicast = send(&mut c, "A", Some("B"), 500_000);
    c.run_for(ms(100));
    assert!(delivered(&c, "B").contains(&unicast), "unicasts to B are not blocked");
    c.resume("D");
    assert!(
        c.run_until(10 * SECOND, |c| total(c, ByteTotal::Consumed("D"), since) == 2 * MAX_CREDITS)
    );
}
