//! Views, failure detection, joins and leaves.

use super::production::{
    CLUSTER, Deployment, GRACE_PERIOD, Node, in_production, in_production_with, timed,
};
use crate::simulated::{ms, secs, size, until};
use futures_util::future::join_all;
use rgroups::{Address, Config, ConnectError, Event, ViewId};
use std::collections::HashMap;
use tokio::time::sleep;

/// Checks what holds for every view that any member has installed.
fn assert_consistent_views(deployment: &Deployment) {
    let nodes = deployment.all_nodes();
    let mut lists = HashMap::<ViewId, Vec<Address>>::new();
    for node in &nodes {
        let views = node.installed_views();
        assert!(views.is_sorted_by(|a, b| a.id().id < b.id().id), "{views:?}");
        for view in views {
            assert!(view.contains(node.address()), "{view:?}");
            assert_eq!(lists.entry(view.id()).or_insert(view.members().to_vec()), view.members());
            for member in nodes.iter().filter(|member| view.contains(member.address())) {
                assert_eq!(view.metadata(member.address(), "host"), Some(member.host.name()));
            }
        }
    }
}

/// Returns the members that any member has reported as suspected.
fn suspects(deployment: &Deployment) -> Vec<Address> {
    let events = deployment.all_nodes().into_iter().flat_map(|node| node.events());
    let suspects = events.filter_map(|event| match event {
        Event::Suspected { member, .. } => Some(member),
        _ => None,
    });
    suspects.collect()
}

#[test]
fn each_leave_join_and_crash_is_one_view_and_only_the_crash_is_suspected() {
    in_production(async |deployment| {
        let mut voters = deployment.voters().await;
        let witness = deployment.client("witness").await;
        deployment.roll_out(&mut voters).await;
        sleep(secs(10)).await;
        assert_eq!(suspects(deployment), []);

        voters[0].host.crash();
        deployment.settle().await;
        sleep(secs(10)).await;
        assert_eq!(suspects(deployment), [voters[0].address()]);
        let sizes = witness.installed_views().into_iter().map(|view| view.members().len());
        assert_eq!(Vec::from_iter(sizes), [4, 3, 4, 3, 4, 3, 4, 3]);
        assert_consistent_views(deployment);
    });
}

#[test]
fn sides_of_a_partition_merge_in_one_view_although_a_member_restarts_meanwhile() {
    in_production(async |deployment| {
        let [a, b, mut c] = deployment.voters().await;
        let client = deployment.client("client").await;
        deployment.net.partition([&a.host, &client.host], [&b.host, &c.host]);
        until(|| [&a, &b, &c, &client].iter().all(|node| size(node) == 2)).await;
        c.shutdown(GRACE_PERIOD).await.unwrap();
        deployment.restart(&mut c).await;
        until(|| b.view().id() == c.view().id()).await;
        let sides = [a.view(), b.view()];
        assert_eq!(sides[0].members(), [a.address(), client.address()]);
        assert_eq!(sides[1].members(), [b.address(), c.address()]);

        deployment.net.heal();
        deployment.settle().await;
        sleep(secs(10)).await;
        for node in [&a, &b, &c, &client] {
            let [.., before, merged] = &node.installed_views()[..] else { panic!("too few views") };
            assert!(sides.iter().any(|side| side.id() == before.id()), "{before:?}");
            assert_eq!((merged.members().len(), merged.subgroups().len()), (4, 2));
            for side in &sides {
                assert!(merged.subgroups().iter().any(|known| known.members() == side.members()));
            }
        }
        assert_consistent_views(deployment);
    });
}

#[test]
fn killed_member_is_removed_without_heartbeats_although_its_monitor_stops_too() {
    for is_monitor_killed in [false, true] {
        for delay in [ms(0), ms(1), ms(10)] {
            in_production_with(Config::tcp([]), async |deployment| {
                let voters = deployment.voters().await;
                let monitor = deployment.client("monitor").await;
                let victim = deployment.client("victim").await;
                sleep(secs(1)).await;
                victim.kill();
                sleep(delay).await;
                if is_monitor_killed {
                    monitor.kill();
                } else {
                    tokio::spawn(monitor.channel.close());
                }
                let is_removed = |node: &Node| !node.view().contains(victim.address());
                let ((), took) = timed(until(|| voters.iter().all(is_removed))).await;
                // Heartbeats would take 8 s.
                assert!(took < secs(3), "{took:?} after a delay of {delay:?}");
            });
        }
    }
}

#[test]
fn joiner_waits_for_the_successor_of_a_frozen_coordinator() {
    in_production(async |deployment| {
        let [coordinator, b, _c] = deployment.voters().await;
        coordinator.host.pause(secs(120));
        let builder = deployment.builder(&deployment.net.host("joiner"));
        let (_joiner, mut events) = builder.connect(CLUSTER).await.unwrap();
        let Some(Event::View(first)) = events.next().await else { panic!("not a view") };
        assert_eq!((first.coordinator(), first.members().len()), (b.address(), 3));
    });
}

#[test]
fn joiner_that_reaches_all_but_the_coordinator_fails_after_a_minute() {
    in_production(async |deployment| {
        let [coordinator, _b, _c] = deployment.voters().await;
        let host = deployment.net.host("joiner");
        deployment.net.partition([&host], [&coordinator.host]);
        let (result, took) = timed(deployment.builder(&host).join(CLUSTER)).await;
        assert!(matches!(result, Err(ConnectError::Join { .. })), "{result:?}");
        assert!((secs(60)..secs(75)).contains(&took), "{took:?}");
    });
}

#[test]
fn all_members_leave_at_once_on_lossy_links() {
    for loss in [0.0, 0.05, 0.1] {
        in_production(async |deployment| {
            deployment.voters().await;
            for name in ["D", "E", "F"] {
                deployment.client(name).await;
            }
            deployment.net.set_loss(loss);
            sleep(secs(1)).await;
            let nodes = deployment.all_nodes();
            let results = join_all(nodes.iter().map(|node| node.shutdown(GRACE_PERIOD))).await;
            assert!(results.iter().all(Result::is_ok), "with a loss of {loss}: {results:?}");
            assert_eq!(suspects(deployment), []);
        });
    }
}
