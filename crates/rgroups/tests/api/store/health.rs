//! Hung, slow and full disks, and voters that share a host.

use super::*;
use crate::simulated::{is_available, secs, simulate};
use crate::warnings;

/// Returns `ready`, or the reasons against that.
async fn health(channel: &Channel) -> String {
    let health = channel.monitor().health().await;
    assert!(health.is_live(), "{health}");
    health.to_string()
}

/// Returns the value of the first series `rgroups_store_NAME` whose line contains `label`.
async fn metric(channel: &Channel, name: &str, label: &str) -> f64 {
    let text = channel.monitor().metrics().await;
    let prefix = format!("rgroups_store_{name}{{");
    let line = text.lines().find(|line| line.starts_with(&prefix) && line.contains(label));
    let (_, value) = line.and_then(|line| line.rsplit_once(' ')).expect("the series exists");
    value.parse().expect("a number")
}

#[test]
fn standby_replaces_a_voter_whose_syncs_hang() {
    for hanging in [0, 1] {
        simulate(async |net| {
            net.enable_checks();
            let mut nodes: [Node; 4] = replicas(&net, durable).await;
            nodes.swap(0, hanging);
            let [victim, b, c, standby] = nodes;
            let load = Load::start(&b);
            victim.host.hang_syncs(true);
            sleep(secs(7)).await;
            assert!(voters_are(&b, &[&b, &c, &standby]), "{}", status(&b));
            assert_eq!(health(&victim).await, "storage stalled");
            assert!(load.finish().await < secs(1));

            c.host.crash();
            write(&victim, 1, 1).await;
            victim.host.hang_syncs(false);
            until(|| voters_are(&b, &[&victim, &b, &standby])).await;
            assert_eq!(health(&victim).await, "ready");
        });
    }
}

#[test]
fn idle_leader_whose_syncs_hang_is_named_and_steps_down() {
    warnings::start_recording();
    simulate(async |net| {
        let [victim, b, c] = replicas(&net, durable).await;
        // A replica without a data directory cannot take the seat.
        let _witness = Node::start(&net, "stall witness", volatile).await;
        victim.host.hang_syncs(true);
        sleep(secs(9)).await;
        assert!(is_leader(&b) || is_leader(&c));
        let named = format!("the disk of {} has stalled", victim.name());
        let text = status(&b).to_string();
        assert!(text.contains("2 of 3 voters") && text.contains(&named), "{text}");
        assert!(warnings::repeated("stall witness", "RG0950").await.contains(&named));
    });
}

#[test]
fn sync_time_and_lag_are_exported_for_each_voter() {
    simulate(async |net| {
        let [a, b, victim] = replicas(&net, durable).await;
        sleep(secs(1)).await;
        let mut statuses = b.store_statuses().unwrap();
        statuses.next().await;
        victim.host.hang_syncs(true);
        for value in 0..20 {
            write(&a, 1, value).await;
        }
        let change = tokio::time::timeout(secs(3), statuses.next()).await;
        assert!(change.is_err(), "gauges are no change of the status: {change:?}");
        let [hung, healthy] = [&victim, &a].map(|node| format!("voter=\"{}\"", node.name()));
        assert_eq!(metric(&b, "voter_lag_entries", &hung).await, 20.0);
        assert_eq!(metric(&b, "voter_lag_entries", &healthy).await, 0.0);
        assert!((2.5..3.5).contains(&metric(&b, "voter_sync_seconds", &hung).await));
        assert!((0.001..0.01).contains(&metric(&b, "voter_sync_seconds", &healthy).await));
        assert!((2.5..3.5).contains(&metric(&victim, "sync_seconds", "").await));
        assert_eq!(metric(&victim, "storage_stalled", "").await, 0.0);
        sleep(secs(3)).await;
        assert_eq!(metric(&victim, "storage_stalled", "").await, 1.0);
    });
}

#[test]
fn uniformly_slow_disks_change_neither_leader_nor_voters() {
    simulate(async |net| {
        let [a, b, c, _standby] = replicas(&net, durable).await;
        let guard = b.lock("l").lock().await.unwrap();
        let term = metric(&a, "term", "").await;
        let delay_syncs = |delay| [&a, &b, &c].map(|node| node.host.delay_syncs(delay));
        delay_syncs(ms(1_200));
        let load = Load::start(&b);
        sleep(secs(15)).await;
        load.finish().await;

        // These disks count as stalled, but none is worse than the others.
        delay_syncs(secs(6));
        for value in 0..2 {
            b.map("m").with_timeout(secs(30)).put(1, value).await.unwrap();
        }
        delay_syncs(Duration::ZERO);
        sleep(secs(10)).await;
        assert!(voters_are(&b, &[&a, &b, &c]), "{}", status(&b));
        assert_eq!((metric(&a, "term", "").await, guard.loss()), (term, None));
    });
}

#[test]
fn pause_during_a_sync_is_no_stall() {
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| durable(builder).voters(1)).await;
        a.host.delay_syncs(ms(500));
        assert!(a.map("m").with_timeout(ms(100)).put(1, 1).await.is_err());
        a.host.pause(secs(8));
        for _ in 0..150 {
            sleep(ms(100)).await;
            assert!(!status(&a).to_string().contains("stalled"));
        }
    });
}

#[test]
fn store_that_commits_nothing_is_unavailable() {
    simulate(async |net| {
        let [a, b, c] = replicas(&net, durable).await;
        a.host.hang_syncs(true);
        c.host.crash();
        assert!(b.map("m").with_timeout(secs(6)).put(1, 1).await.is_err());
        assert!(has_no_quorum(&a) && has_no_quorum(&b), "{}", status(&b));
        assert_eq!(health(&b).await, "no quorum");

        // An operator's tool learns this at once.
        until(|| b.view().members().len() == 2).await;
        let began = net.elapsed();
        let tool = Node::client(&net).await;
        assert!(has_no_quorum(&tool), "{}", status(&tool));
        tool.leave().await;
        assert!(net.elapsed() - began < secs(2), "{:?}", net.elapsed() - began);

        a.host.hang_syncs(false);
        write(&b, 1, 2).await;
        until(|| status(&a).is_ready && status(&b).is_ready).await;
    });
}

#[test]
fn store_resumes_when_full_disks_have_space_again() {
    simulate(async |net| {
        let nodes: [Node; 3] = replicas(&net, durable).await;
        write(&nodes[0], 1, 1).await;
        nodes.iter().for_each(|node| node.host.set_disk_full(true));
        assert!(nodes[1].map("m").with_timeout(secs(40)).put(2, 2).await.is_err());
        nodes.iter().for_each(|node| node.host.set_disk_full(false));
        sleep(secs(13)).await;
        for node in &nodes {
            assert_eq!(health(node).await, "ready");
            assert_eq!((read(node, 1).await, status(node).state_losses), (Some(1), 0));
        }
    });
}

#[test]
fn failed_voter_is_not_ready_until_it_has_reopened_its_directory() {
    simulate(async |net| {
        let [a, b, c] = replicas(&net, durable).await;
        c.host.set_disk_full(true);
        write(&c, 1, 1).await;
        sleep(secs(1)).await;
        assert_eq!(health(&c).await, "storage failed");
        assert_eq!(metric(&c, "storage_failed", "").await, 1.0);
        assert!(is_available(&c) && status(&b).is_ready);
        c.host.set_disk_full(false);
        until(|| status(&c).is_ready).await;
        a.host.crash();
        assert_eq!(read(&c, 1).await, Some(1));
    });
}

#[test]
fn close_does_not_wait_for_a_hung_disk() {
    // A full disk makes the replica hang while it reopens its directory.
    for (hanging, is_full) in [(0, false), (1, false), (1, true)] {
        simulate(async |net| {
            let nodes: [Node; 3] = replicas(&net, durable).await;
            nodes[hanging].host.hang_syncs(true);
            nodes[hanging].host.set_disk_full(is_full);
            write(&nodes[2], 1, 1).await;
            sleep(secs(1)).await;
            tokio::time::timeout(secs(6), nodes[hanging].leave()).await.expect("the close ends");
            write(&nodes[2], 1, 2).await;
        });
    }
}

#[test]
fn crash_during_a_hung_sync_loses_no_acknowledged_write() {
    simulate(async |net| {
        let settings = |builder| durable(builder).voters(1);
        let mut a = Node::start(&net, "A", settings).await;
        write(&a, 1, 1).await;
        a.host.hang_syncs(true);
        assert!(a.map("m").with_timeout(secs(1)).put(2, 2).await.is_err());
        a.host.crash();
        let error = settings(a.host.builder()).join("test").await.unwrap_err();
        assert!(error.to_string().contains("did not open within"), "{error}");
        a.host.hang_syncs(false);
        a.restart(settings).await;
        assert_eq!(read(&a, 1).await, Some(1));
    });
}

#[test]
fn voters_are_spread_over_hosts() {
    warnings::start_recording();
    simulate(async |net| {
        net.enable_checks();
        let hosts = net.hosts(["X", "Y", "Z"]);
        let start = |index: usize| {
            let name = format!("spread {index}");
            join(hosts[index / 2].builder().name(&name).voters(3).data_dir(&name))
        };
        let mut channels = Vec::new();
        for index in 0..4 {
            channels.push(start(index).await);
        }
        let leader = channels.iter().find(|channel| is_leader(channel)).unwrap();
        assert_eq!(metric(leader, "voters_spread", "").await, 0.0);
        let text = warnings::repeated(leader.name(), "RG0951").await;
        assert!(text.contains("spread 0, spread 1 share the host"), "{text}");

        let last = start(4).await;
        sleep(secs(2)).await;
        assert_eq!(metric(&last, "voters_spread", "").await, 1.0);
        hosts[0].crash();
        write(&last, 1, 1).await;
    });
}
