//! Broken links, failed leaders, power cuts and partitions.

use super::*;
use crate::simulated::{failure, is_available, secs, simulate};
use crate::warnings;
use rgroups::rpc::Method;
use rgroups::{CoordinationErrorKind, Diagnose, Message, SendError};

/// The longest time for which the failure of a leader may delay a write.
const FAILOVER: Duration = secs(3);

#[test]
fn one_broken_link_does_not_stop_writes() {
    // Node 0 is the leader, nodes 1 and 2 are followers, and node 3 is a standby.
    for (from, to, is_two_way) in
        [(0, 1, true), (0, 1, false), (1, 0, false), (1, 2, true), (0, 3, true)]
    {
        simulate(async |net| {
            let nodes: [Node; 4] = replicas(&net, durable).await;
            let loads = nodes.each_ref().map(|node| Load::start(node));
            net.block(&nodes[from].host, &nodes[to].host);
            if is_two_way {
                net.block(&nodes[to].host, &nodes[from].host);
            }
            // This includes the changes of the view that the failure detection causes.
            sleep(secs(15)).await;
            for load in loads {
                let outage = load.finish().await;
                assert!(outage < secs(2), "link {from} to {to}: {outage:?}");
            }
        });
    }
}

/// The two ends of the link choose their relays independently, so one may go on hearing the other.
#[test]
fn relay_that_stops_is_replaced() {
    for stopped in 2..5 {
        simulate(async |net| {
            let nodes: [Node; 5] = replicas(&net, durable).await;
            nodes[0].set_voters(5).await.unwrap();
            until(|| nodes.iter().all(|node| has_voters(node, 5))).await;
            net.partition([&nodes[0].host], [&nodes[1].host]);
            sleep(secs(5)).await;
            nodes[stopped].host.crash();
            sleep(secs(5)).await;
            for node in &nodes[..2] {
                node.counter("c").with_timeout(secs(3)).increment().await.unwrap();
            }
        });
    }
}

/// Reads and renewals wait for a heartbeat, which is not retransmitted.
#[test]
fn lost_heartbeats_neither_stop_reads_nor_end_locks() {
    simulate(async |net| {
        let [leader, b, _c] = replicas(&net, durable).await;
        let guard = b.lock("l").lock().await.unwrap();
        net.set_loss(0.1);
        for _ in 0..100 {
            let began = net.elapsed();
            read(&b, 1).await;
            assert!(net.elapsed() - began < ms(700), "{:?}", net.elapsed() - began);
            assert!(is_leader(&leader));
            sleep(ms(200)).await;
        }
        assert_eq!(guard.loss(), None);
    });
}

#[test]
fn failed_disk_is_logged_with_its_cause() {
    warnings::start_recording();
    simulate(async |net| {
        let node = Node::start(&net, "full disk", |builder| durable(builder).voters(1)).await;
        node.host.set_disk_full(true);
        assert!(node.map("m").with_timeout(secs(1)).put(1, 1).await.is_err());
        let text = warnings::repeated("full disk", "RG0929").await;
        assert!(text.contains("cannot write") && text.contains("no storage space"), "{text}");
    });
}

/// Checks that writes resume after `fault` has hit the leader, and that locks are kept.
fn check_failover(fault: fn(&TestNet, &Host, [&Host; 3])) {
    simulate(async |net| {
        let [leader, b, c] = replicas(&net, durable).await;
        let client = Node::client(&net).await;
        let guard = client.lock("l").lock().await.expect("acquired");
        let loads = [&b, &c, &client].map(|node| Load::start(node));
        sleep(ms(220)).await;
        fault(&net, &leader.host, [&b.host, &c.host, &client.host]);
        sleep(secs(6)).await;
        assert!(is_leader(&b) || is_leader(&c));
        net.heal();
        sleep(secs(3)).await;
        for load in loads {
            let outage = load.finish().await;
            assert!(outage < FAILOVER, "{outage:?}");
        }
        assert_eq!(guard.loss(), None);
    });
}

#[test]
fn writes_resume_after_the_leader_is_killed() {
    check_failover(|_, leader, _| leader.crash());
}

#[test]
fn writes_resume_while_the_leader_is_frozen() {
    check_failover(|_, leader, _| leader.pause(secs(7)));
}

#[test]
fn writes_resume_while_the_leader_receives_nothing() {
    check_failover(|net, leader, others| others.iter().for_each(|other| net.block(other, leader)));
}

#[test]
fn writes_resume_while_the_leader_sends_nothing() {
    check_failover(|net, leader, others| others.iter().for_each(|other| net.block(leader, other)));
}

#[test]
fn returning_follower_does_not_depose_the_leader() {
    simulate(async |net| {
        let [leader, b, c] = replicas(&net, durable).await;
        let load = Load::start(&b);
        net.partition([&c.host], [&leader.host, &b.host]);
        sleep(secs(5)).await;
        net.heal();
        until(|| has_voters(&c, 3)).await;
        sleep(secs(2)).await;
        assert!(load.finish().await < ms(100) && is_leader(&leader));
    });
}

#[test]
fn isolated_leader_serves_no_stale_read() {
    simulate(async |net| {
        let [leader, b, c] = replicas(&net, durable).await;
        write(&leader, 1, 1).await;
        leader.host.pause(secs(4));
        net.partition([&leader.host], [&b.host, &c.host]);
        write(&b, 1, 2).await;
        assert!(leader.map::<u32, u32>("m").get(&1).await.is_err());
    });
}

#[test]
fn power_cuts_of_all_voters_lose_no_acknowledged_write() {
    simulate(async |net| {
        let mut nodes: [Node; 3] = replicas(&net, durable).await;
        let (id, mut highest) = (status(&nodes[0]).id, token(&nodes[0]).await);
        for round in 0..5 {
            let counter = nodes[round % 3].counter("n");
            let mut acknowledged = 0;
            let writes = async {
                loop {
                    acknowledged = counter.increment().await.unwrap();
                }
            };
            let _: Result<(), _> = tokio::time::timeout(ms(100 + round as u64), writes).await;
            assert!(acknowledged > 0);
            nodes.iter().for_each(|node| node.host.crash());
            for node in &mut nodes {
                node.restart(durable).await;
            }
            let value = nodes[2].counter("n").get().await.unwrap();
            assert!((acknowledged..=acknowledged + 1).contains(&value), "{value}, {acknowledged}");
            let previous = std::mem::replace(&mut highest, token(&nodes[1]).await);
            assert!(highest > previous);
            assert_eq!(status(&nodes[2]).id, id);
        }
    });
}

#[test]
fn full_disks_at_all_voters_lose_no_acknowledged_write() {
    simulate(async |net| {
        let mut nodes: [Node; 3] = replicas(&net, durable).await;
        write(&nodes[0], 1, 1).await;
        nodes.iter().for_each(|node| node.host.set_disk_full(true));
        assert!(nodes[1].map("m").with_timeout(secs(4)).put(2, 2).await.is_err());
        for node in &nodes {
            node.host.crash();
            node.host.set_disk_full(false);
        }
        for node in &mut nodes {
            node.restart(durable).await;
        }
        assert_eq!(read(&nodes[2], 1).await, Some(1));
    });
}

#[test]
fn replicas_with_failed_disks_are_named_and_prevent_a_second_founding() {
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| durable(builder).voters(1)).await;
        write(&a, 1, 1).await;
        sleep(secs(1)).await;
        a.host.set_disk_full(true);
        assert!(a.map("m").with_timeout(secs(1)).put(2, 2).await.is_err());
        let b = Node::start(&net, "B", |builder| durable(builder).voters(1)).await;
        sleep(secs(3)).await;
        let text = status(&b).to_string();
        assert!(text.contains("(missing: A); the storage of A has failed"), "{text}");
    });
}

#[test]
fn follower_whose_disk_has_lost_entries_catches_up() {
    simulate(async |net| {
        let [leader, b, mut c] = replicas(&net, durable).await;
        sleep(secs(1)).await;
        c.host.ignore_syncs(true);
        for value in 0..50 {
            write(&leader, 1, value).await;
        }
        c.host.crash();
        c.host.ignore_syncs(false);
        c.restart(durable).await;
        b.host.crash();
        write(&leader, 2, 2).await;
        assert_eq!(read(&c, 1).await, Some(49));
    });
}

#[test]
fn sole_voter_continues_after_a_shutdown_or_crash() {
    simulate(async |net| {
        let settings = |builder| durable(builder).voters(1);
        let mut a = Node::start(&net, "A", settings).await;
        let client = Node::client(&net).await;
        let id = status(&a).id;
        for (value, is_crash) in [(1, false), (2, true)] {
            write(&client, 1, value).await;
            let began = net.elapsed();
            if is_crash {
                a.host.crash();
            } else {
                a.shutdown(secs(20)).await.unwrap();
            }
            assert!(net.elapsed() - began < secs(1), "there is nobody to hand over to");
            until(|| has_no_quorum(&client)).await;
            a.restart(settings).await;
            until(|| is_available(&client)).await;
            assert_eq!(read(&client, 1).await, Some(value));
        }
        assert_eq!((status(&client).id, status(&client).state_losses), (id, 0));
    });
}

#[test]
fn member_that_requires_a_quorum_sends_nothing_in_a_minority() {
    const PING: Method<(), ()> = Method::new("ping");
    simulate(async |net| {
        let settings =
            |builder| volatile(builder).require_quorum().serve(PING, |_, ()| async { Ok(()) });
        let [a, b, c] = replicas(&net, settings).await;
        c.send(Message::multicast("x")).await.unwrap();
        net.partition([&a.host, &b.host], [&c.host]);
        until(|| has_no_quorum(&c)).await;

        let error = c.send(Message::multicast("x")).await.unwrap_err();
        assert!(matches!(error, SendError::NoQuorum), "{error}");
        assert_eq!(error.code(), "RG0921");
        assert_eq!(c.topic("t").publish(&1).await.unwrap_err().code(), "RG0921");
        assert_eq!(c.call(c.address(), PING, &()).await.unwrap_err().code(), "RG0921");
        let kind = failure(c.counter("n").with_timeout(secs(1)).get().await);
        assert!(matches!(kind, CoordinationErrorKind::Unavailable(_)), "{kind}");
        assert_eq!(a.call(b.address(), PING, &()).await, Ok(()));

        net.heal();
        until(|| is_available(&c)).await;
        assert_eq!(c.call(c.address(), PING, &()).await, Ok(()));
    });
}
