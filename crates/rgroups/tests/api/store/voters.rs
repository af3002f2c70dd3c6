//! How the leader maintains the set of voters.

use super::*;
use crate::simulated::{is_available, secs, simulate};

/// The longest time for which a planned change may delay a write.
const HANDOVER: Duration = secs(1);

#[test]
fn standby_takes_the_seat_of_a_voter_that_leaves() {
    for (settings, leaving) in
        [(volatile as Settings, 0), (volatile, 1), (durable, 0), (durable, 1)]
    {
        simulate(async |net| {
            let nodes: [Node; 4] = replicas(&net, settings).await;
            let standby = &nodes[3];
            assert_eq!(role(standby), StoreRole::Standby);
            write(standby, 1, 1).await;
            let load = Load::start(standby);
            nodes[leaving].leave().await;
            assert!(load.finish().await < HANDOVER);
            // The handover is complete, so the store survives another failure.
            nodes[1 - leaving].host.crash();
            assert_eq!(read(standby, 1).await, Some(1));
            assert_eq!(role(standby), StoreRole::Voter);
        });
    }
}

#[test]
fn dropping_the_last_handle_hands_the_seat_over() {
    simulate(async |net| {
        let [leader, b, c, standby] = replicas(&net, durable).await;
        drop(leader);
        sleep(secs(2)).await;
        assert!(voters_are(&standby, &[&b, &c, &standby]), "{}", status(&standby));
    });
}

#[test]
fn standby_replaces_a_voter_that_crashes() {
    for (settings, crashing) in [(volatile as Settings, 0), (durable, 0), (durable, 1)] {
        simulate(async |net| {
            let mut nodes: [Node; 4] = replicas(&net, settings).await;
            nodes.swap(0, crashing);
            let [mut victim, b, c, standby] = nodes;
            let (load, began) = (Load::start(&standby), net.elapsed());
            victim.host.crash();
            until(|| voters_are(&standby, &[&b, &c, &standby])).await;
            assert!(net.elapsed() - began < secs(15), "{:?}", net.elapsed() - began);

            victim.restart(settings).await;
            until(|| voters_are(&victim, &[&b, &c, &standby])).await;
            assert_eq!(role(&victim), StoreRole::Standby);
            // The former voter can be promoted again.
            b.leave().await;
            until(|| voters_are(&victim, &[&victim, &c, &standby])).await;
            load.finish().await;
        });
    }
}

#[test]
fn standby_replaces_a_voter_whose_disk_fails() {
    for failing in [0, 1] {
        simulate(async |net| {
            let mut nodes: [Node; 4] = replicas(&net, durable).await;
            nodes.swap(0, failing);
            let [victim, b, c, standby] = nodes;
            let (load, began) = (Load::start(&b), net.elapsed());
            victim.host.set_disk_full(true);
            until(|| voters_are(&victim, &[&b, &c, &standby])).await;
            assert!(net.elapsed() - began < secs(5), "{:?}", net.elapsed() - began);
            assert_eq!(role(&victim), StoreRole::Failed);
            assert!(!status(&victim).is_ready);
            write(&victim, 1, 1).await;
            load.finish().await;
        });
    }
}

#[test]
fn voter_whose_disk_is_replaced_joins_as_a_new_voter() {
    simulate(async |net| {
        let [a, b, mut c] = replicas(&net, durable).await;
        write(&a, 1, 1).await;
        c.host.crash();
        c.host.erase_disk();
        c.restart(durable).await;
        until(|| role(&c) == StoreRole::Voter && voters_are(&c, &[&a, &b, &c])).await;
        sleep(secs(1)).await;
        a.host.crash();
        assert_eq!((read(&c, 1).await, status(&c).state_losses), (Some(1), 0));
    });
}

#[test]
fn failures_never_shrink_the_set() {
    simulate(async |net| {
        let [a, _b, c] = replicas(&net, volatile).await;
        c.host.crash();
        sleep(secs(20)).await;
        assert_eq!(voter_names(&a), ["A", "B", "C"]);
        let missing = status(&a).voters.into_iter().filter(|voter| !voter.is_reachable);
        assert!(missing.map(|voter| voter.name).eq([c.name()]));
        assert!(is_available(&a));
    });
}

#[test]
fn stopped_cluster_with_directories_resumes_with_any_majority() {
    simulate(async |net| {
        let [mut a, mut b, c] = replicas(&net, durable).await;
        a.leave().await;
        write(&c, 1, 1).await;
        assert_eq!(voter_names(&c), ["A", "B", "C"]);
        b.leave().await;
        c.leave().await;

        a.restart(durable).await;
        assert!(has_no_quorum(&a));
        let text = status(&a).to_string();
        assert!(text.contains(b.name()) && text.contains(c.name()), "{text}");
        b.restart(durable).await;
        until(|| is_available(&a)).await;
        assert_eq!((read(&a, 1).await, status(&a).state_losses), (Some(1), 0));
    });
}

#[test]
fn durable_store_promotes_only_durable_standbys() {
    simulate(async |net| {
        let [a, b, c] = replicas(&net, durable).await;
        let without = Node::start(&net, "D", volatile).await;
        c.host.crash();
        sleep(secs(15)).await;
        assert_eq!(role(&without), StoreRole::Standby);
        let with = Node::start(&net, "E", durable).await;
        until(|| voters_are(&a, &[&a, &b, &with])).await;
        assert!(status(&a).voters.iter().all(|voter| voter.is_durable));
    });
}

/// Starts replicas until there are `n`.
async fn scale_up(net: &TestNet, nodes: &mut Vec<Node>, n: usize, settings: Settings) {
    while nodes.len() < n {
        nodes.push(Node::start(net, &format!("N{}", nodes.len()), settings).await);
    }
}

#[test]
fn scaling_to_ten_replicas_and_back_disturbs_no_remaining_replica() {
    for settings in [volatile, durable] {
        simulate(async |net| {
            let mut nodes = Vec::from(replicas::<3>(&net, settings).await);
            scale_up(&net, &mut nodes, 10, settings).await;
            assert_eq!(nodes.iter().filter(|node| role(node) == StoreRole::Voter).count(), 3);
            // All voters leave, at the same time as four standbys.
            let (leaving, staying) = nodes.split_at(7);
            let loads = Vec::from_iter(staying.iter().map(|node| Load::start(node)));
            futures_util::future::join_all(leaving.iter().map(|node| node.shutdown(secs(20))))
                .await;
            until(|| voters_are(&staying[0], &Vec::from_iter(staying))).await;
            for load in loads {
                load.finish().await;
            }
        });
    }
}

#[test]
fn leaving_voters_wait_for_standbys_that_are_briefly_silent() {
    simulate(async |net| {
        let [a, b, c, d, e] = replicas(&net, durable).await;
        d.host.pause(secs(4));
        e.host.pause(secs(4));
        sleep(secs(2)).await;
        tokio::join!(a.leave(), b.leave());
        until(|| voters_are(&c, &[&c, &d, &e])).await;
        write(&c, 1, 1).await;
    });
}

#[test]
fn scaling_to_one_replica_and_back_disturbs_no_remaining_replica() {
    for is_simultaneous in [false, true] {
        simulate(async |net| {
            let [a, b, c] = replicas(&net, volatile).await;
            let load = Load::start(&c);
            if is_simultaneous {
                let _ = tokio::join!(a.shutdown(secs(20)), b.shutdown(secs(20)));
            } else {
                a.leave().await;
                b.leave().await;
            }
            until(|| voters_are(&c, &[&c])).await;
            sleep(secs(4)).await;
            let mut nodes = vec![c];
            scale_up(&net, &mut nodes, 3, volatile).await;
            until(|| has_voters(&nodes[0], 3)).await;
            assert!(load.finish().await < HANDOVER);
        });
    }
}

#[test]
fn rollout_with_surge_fails_no_operation() {
    for settings in [volatile, durable] {
        simulate(async |net| {
            let old: [Node; 3] = replicas(&net, settings).await;
            let client = Node::client(&net).await;
            let guard = client.lock("l").lock().await.unwrap();
            let (mut loads, mut new) = (vec![Load::start(&client)], Vec::new());
            for node in &old {
                let name = format!("new {}", node.name());
                let replacement = Node::start(&net, &name, settings).await;
                loads.push(Load::start(&replacement));
                new.push(replacement);
                node.shutdown(secs(20)).await.unwrap();
            }
            until(|| voters_are(&client, &Vec::from_iter(&new))).await;
            for load in loads {
                assert!(load.finish().await < HANDOVER);
            }
            assert_eq!((guard.loss(), status(&client).state_losses), (None, 0));
        });
    }
}

#[test]
fn voters_spread_over_the_zones() {
    simulate(async |net| {
        let [a, _b, _c] = replicas(&net, |builder| durable(builder).zone("east")).await;
        let load = Load::start(&a);
        let mut others = Vec::new();
        for (name, zone) in [("D", "west"), ("E", "west"), ("F", "north")] {
            others.push(Node::start(&net, name, |builder| durable(builder).zone(zone)).await);
        }
        let is_spread = || {
            let mut zones = Vec::from_iter(status(&a).voters.into_iter().filter_map(|v| v.zone));
            zones.sort_unstable();
            zones == ["east", "north", "west"]
        };
        until(is_spread).await;

        // The replacement comes from the zone that would otherwise lose its voter.
        let leaving = others.iter().find(|node| role(node) == StoreRole::Voter).unwrap();
        leaving.leave().await;
        sleep(secs(1)).await;
        assert!(is_spread(), "{:?}", status(&a));
        load.finish().await;
    });
}

#[test]
fn number_of_voters_can_be_changed_while_the_store_runs() {
    simulate(async |net| {
        let nodes: [Node; 5] = replicas(&net, durable).await;
        let client = Node::client(&net).await;
        let load = Load::start(&client);
        for n in [5, 1, 3] {
            client.set_voters(n).await.unwrap();
            until(|| nodes.iter().all(|node| has_voters(node, n as usize))).await;
            assert_eq!(status(&client).target_voters, n);
            let voters = nodes.iter().filter(|node| role(node) == StoreRole::Voter);
            assert_eq!(voters.count(), n as usize);
        }
        assert!(client.set_voters(0).await.is_err() && client.set_voters(16).await.is_err());
        assert!(load.finish().await < HANDOVER);
    });
}

#[test]
fn late_joiner_catches_up_from_a_snapshot() {
    const ENTRIES: u8 = 44;
    let value = |key: u8| char::from(b'0' + key).to_string().repeat(500_000);
    simulate(async |net| {
        let settings = |builder| durable(builder).founders(1);
        let a = Node::start(&net, "A", settings).await;
        for key in 0..ENTRIES {
            a.map("large").put(key, value(key)).await.unwrap();
        }
        let load = Load::start(&a);
        let mut b = Node::start(&net, "B", settings).await;
        load.finish().await;
        b.set_voters(1).await.unwrap();
        a.leave().await;
        until(|| voters_are(&b, &[&b])).await;

        // The copy is on the joiner's disk.
        b.host.crash();
        b.restart(settings).await;
        let listing = b.map::<u8, String>("large").list().await.unwrap();
        let entries = listing.entries.into_iter().map(|(key, entry)| (key, entry.value));
        assert!(entries.eq((0..ENTRIES).map(|key| (key, value(key)))));
    });
}

/// Fills the store, and slows a standby so that its copy takes longer than a usual handover.
async fn delay_copy(standby: &Node) -> JoinHandle<()> {
    for key in 0..4 {
        standby.map("large").put(key, "x".repeat(900_000)).await.expect("the write succeeds");
    }
    let host = standby.host.clone();
    tokio::spawn(async move {
        for _ in 0..22 {
            host.pause(ms(699));
            sleep(ms(700)).await;
        }
    })
}

#[test]
fn leaving_voters_keep_the_store_available_if_the_copy_is_slow() {
    for (settings, do_all_leave) in [(durable as Settings, false), (volatile, true)] {
        simulate(async |net| {
            let [a, b, c, standby] = replicas(&net, settings).await;
            write(&a, 1, 1).await;
            let _delay = delay_copy(&standby).await;
            let began = net.elapsed();
            if do_all_leave {
                tokio::join!(a.leave(), b.leave(), c.leave());
                assert!(net.elapsed() - began > secs(12), "{:?}", net.elapsed() - began);
            } else {
                // The slow standby may delay the confirmation of the leaves.
                let _ = tokio::join!(b.shutdown(secs(5)), c.shutdown(secs(5)));
                assert_eq!(voter_names(&a), [a.name()]);
                write(&a, 2, 2).await;
            }
            until(|| role(&standby) == StoreRole::Voter).await;
            assert_eq!((read(&standby, 1).await, status(&standby).state_losses), (Some(1), 0));
        });
    }
}
