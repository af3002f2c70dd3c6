//! Tests of the simulator itself, using a minimal stack without membership or reliability.

use super::*;
use rgroups_core::plan::ProtocolConfig;
use rgroups_core::protocols::discovery::PingConfig;
use rgroups_core::protocols::transport::UdpConfig;
use rgroups_core::{Cx, Interests, Protocol, Spec};

/// A layer that passes the application's messages down.
#[derive(Debug)]
struct RawMulticast;

impl Protocol for RawMulticast {
    fn spec(&self) -> Spec {
        Spec {
            name: "SHOUT",
            id: None,
            interests: Interests::default(),
            provides: &[],
            needs_below: &[],
            needs_above: &[],
        }
    }

    fn on_command(&mut self, cmd: Command, cx: &mut Cx<'_>) {
        if let Command::Send(send) = cmd {
            cx.send_down(send.message);
        }
    }
}

fn raw_multicast_stack(transport: impl Into<ProtocolConfig>) -> StackPlan {
    let sender = ProtocolConfig::custom("SHOUT", || RawMulticast);
    StackPlan::new([transport.into(), PingConfig::default().into(), sender])
}

fn three_nodes(seed: u64, plan: StackPlan, link: Link) -> Cluster {
    let mut cluster = Cluster::new(Settings { link, ..Settings::new(seed, plan) });
    for name in ["A", "B", "C"] {
        cluster.start(name);
    }
    cluster.run_for(Duration::from_secs(1));
    cluster
}

fn delivered(cluster: &Cluster, name: &str) -> usize {
    let incarnation = cluster.incarnation(name);
    let delivered = |f: &&HistoryEntry| {
        f.incarnation == incarnation && matches!(f.event, EventKind::Delivered { .. })
    };
    cluster.history().entries.iter().filter(delivered).count()
}

fn multicast_ten_times(cluster: &mut Cluster) {
    for _ in 0..10 {
        cluster.send("A", &Outgoing::new(None, 100));
        cluster.run_for(Duration::from_millis(10));
    }
}

#[test]
fn multicast_datagram_reaches_all_nodes() {
    let mut cluster = three_nodes(1, raw_multicast_stack(UdpConfig::default()), Link::lan());
    multicast_ten_times(&mut cluster);
    assert_eq!((delivered(&cluster, "B"), delivered(&cluster, "C")), (10, 10));
}

#[test]
fn partition_blocks_datagrams_until_healed() {
    let mut cluster = three_nodes(1, raw_multicast_stack(UdpConfig::default()), Link::lan());
    cluster.partition(&[&["A", "B"], &["C"]]);
    multicast_ten_times(&mut cluster);
    assert_eq!((delivered(&cluster, "B"), delivered(&cluster, "C")), (10, 0));
    cluster.heal();
    multicast_ten_times(&mut cluster);
    assert_eq!(delivered(&cluster, "C"), 10);
}

#[test]
fn paused_node_receives_datagrams_on_resume() {
    let mut cluster = three_nodes(1, raw_multicast_stack(UdpConfig::default()), Link::lan());
    cluster.freeze("B");
    multicast_ten_times(&mut cluster);
    assert_eq!(delivered(&cluster, "B"), 0);
    cluster.resume("B");
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(delivered(&cluster, "B"), 10);
}

#[test]
fn restarted_node_has_a_new_name_and_receives() {
    let mut cluster = three_nodes(1, raw_multicast_stack(UdpConfig::default()), Link::lan());
    cluster.restart("B");
    multicast_ten_times(&mut cluster);
    let incarnation = cluster.incarnation("B").unwrap();
    assert_eq!(cluster.history().name(incarnation), "B.2");
    assert_eq!(delivered(&cluster, "B"), 10);
}

#[test]
fn seed_determines_the_transcript() {
    let run = |seed| {
        let mut cluster =
            three_nodes(seed, raw_multicast_stack(UdpConfig::default()), Link::lossy());
        for name in ["A", "B", "C"] {
            cluster.send(name, &Outgoing::new(None, 500));
            multicast_ten_times(&mut cluster);
        }
        cluster.transcript().hash()
    };
    assert_eq!(run(3), run(3));
    assert_ne!(run(3), run(4));
}

#[test]
fn fast_clock_causes_no_busy_loop() {
    let mut cluster = Cluster::new(Settings::new(1, raw_multicast_stack(UdpConfig::default())));
    cluster.drift("A", 200_000);
    cluster.start("A");
    cluster.run_for(Duration::from_secs(10));
    assert!(cluster.turns() < 1_000, "{} turns", cluster.turns());
}

fn pair_with_total_order() -> Cluster {
    let sequencer = rgroups_core::protocols::sequencer::SequencerConfig::default();
    let mut cluster =
        Cluster::new(Settings::new(1, StackPlan::udp().insert_below("FRAG2", sequencer)));
    cluster.form(&["A", "B"]);
    cluster.run_for(Duration::from_secs(60));
    cluster
}

#[test]
fn layers_that_miss_a_view_are_reported() {
    let mut cluster = pair_with_total_order();
    assert!(cluster.inconsistent.is_empty());
    let stack = cluster.members[0].process.as_mut().unwrap().node.stack_mut();
    let view = View::new(9, stack.local(), [stack.local()]);
    stack.inject_change(rgroups_core::GroupChange::View(Some(Arc::new(view))));
    cluster.send("A", &Outgoing { oob: true, ..Outgoing::new(None, 100) });
    cluster.send("A", &Outgoing::new(None, 100));
    cluster.run_for(Duration::from_millis(1));

    let transcript = cluster.transcript().lines().join("\n");
    for layer in ["UDP", "STABLE", "MFC", "SEQUENCER"] {
        assert!(transcript.contains(&format!("A: breaks an invariant of {layer}: ")), "{layer}");
    }
}

#[test]
fn unfinished_work_is_reported_at_rest() {
    let mut cluster = pair_with_total_order();
    assert_eq!(cluster.check_layers_at_rest("B"), []);
    cluster.freeze("A");
    let sync = send::AckOptions { level: SyncLevel::OnDeliver, timeout: None, to: None };
    cluster.send("B", &Outgoing { sync: Some(sync), ..Outgoing::new(None, 100) });
    cluster.run_for(Duration::from_millis(1));

    let broken = cluster.check_layers_at_rest("B");
    for layer in ["UNICAST3", "SEQUENCER", "RSVP", "ADMISSION"] {
        assert!(broken.iter().any(|b| b.layer == layer), "{layer}: {broken:?}");
    }
    assert!(cluster.inconsistent.is_empty());
}

#[test]
fn purge_before_a_merged_view_ignores_reunited_members() {
    let mut cluster = Cluster::new(Settings::new(1, StackPlan::udp()));
    cluster.form(&["A", "B"]);
    let [a, b] = ["A", "B"].map(|name| cluster.history.id(cluster.incarnation(name).unwrap()));
    let subgroups = [View::new(8, a, [a]), View::new(8, b, [b])].into();
    let merged = Arc::new(View { subgroups, ..View::new(9, a, [a, b]) });
    let reached = rgroups_core::Trace::ViewReachedLayer { layer: 1, view: merged.id };
    let process = cluster.members[0].process.as_mut().unwrap();
    process.node.stack_mut().inject_change(rgroups_core::GroupChange::View(Some(merged)));
    let purger = process.incarnation;

    // The stack already has the view when the traces of the turn are read.
    assert_eq!(cluster.lagging_members(purger, a, 100), []);
    cluster.record(Some(purger), EventKind::Trace(reached));
    assert_eq!(cluster.lagging_members(purger, a, 100).len(), 1);
}
