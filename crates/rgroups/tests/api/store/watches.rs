//! Local copies and streams of changes.

use super::*;
use crate::simulated::{change, secs, simulate};
use rgroups::MapEvent;
use tokio::time::timeout;

#[test]
fn watch_of_a_prefix_resumes_from_a_revision() {
    simulate(async |net| {
        let [leader, b, _c] = replicas(&net, durable).await;
        let client = Node::client(&net).await;
        let all = b.map::<String, u8>("m");
        let put = async |key: &str, value| all.put(key.into(), value).await.unwrap();
        put("a/1", 1).await;
        let part = client.map::<String, u8>("m").with_prefix("a/");
        let listed = part.list().await.unwrap().revision;
        put("a/1", 2).await;
        put("b/1", 3).await;
        put("a/2", 4).await;

        let mut changes = part.changes_after(listed).unwrap();
        let first = changes.next().await;
        let Some(MapEvent::Set { revision, .. }) = first else { panic!("{first:?}") };
        assert!(revision > listed);
        assert_eq!(change(first), ("a/1".into(), Some(1), Some(2)));
        drop(changes);

        // The next leader has the same history.
        leader.host.crash();
        all.remove("a/1".into()).await.unwrap();
        let mut changes = part.changes_after(revision).unwrap();
        assert_eq!(change(changes.next().await), ("a/2".into(), None, Some(4)));
        assert_eq!(change(changes.next().await), ("a/1".into(), Some(2), None));
        assert!(timeout(secs(1), changes.next()).await.is_err());
    });
}

#[test]
fn watchers_get_each_change_once_across_leader_changes_and_loss() {
    simulate(async |net| {
        let nodes: [Node; 3] = replicas(&net, durable).await;
        let client = Node::client(&net).await;
        let map = client.map::<u32, u32>("m");
        let replica = map.replica().await.unwrap();
        let streams = [replica.changes(), map.changes_after(replica.revision()).unwrap()];
        net.set_loss(0.05);
        for key in 0..90 {
            if key % 30 == 15 {
                until(|| nodes.iter().all(|node| has_voters(node, 3))).await;
                nodes.iter().find(|node| is_leader(node)).unwrap().host.pause(secs(3));
            }
            write(&client, key, key).await;
        }
        for mut changes in streams {
            for key in 0..90 {
                assert_eq!(change(changes.next().await), (key, None, Some(key)));
            }
            assert!(timeout(secs(1), changes.next()).await.is_err());
        }
        assert_eq!(replica.len(), 90);
    });
}

#[test]
fn watch_reports_changes_that_are_no_longer_kept() {
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| builder.voters(1)).await;
        let map = a.map::<u8, String>("m");
        let revision = map.list().await.unwrap().revision;
        for _ in 0..20 {
            map.put(1, "x".repeat(900_000)).await.unwrap();
        }
        let mut changes = map.changes_after(revision).unwrap();
        assert!(changes.next().await == Some(MapEvent::Missed));
    });
}

#[test]
fn state_loss_reaches_a_slow_watcher() {
    simulate(async |net| {
        let a = Node::start(&net, "A", |builder| builder.voters(1)).await;
        let client = Node::client(&net).await;
        let mut empty = Vec::new();
        a.backup_store(&mut empty).await.unwrap();
        let map = client.map::<u32, u32>("m");
        let replica = map.replica().await.unwrap();
        let mut changes = replica.changes();
        map.put_all((0..10_000).map(|key| (key, key))).await.unwrap();
        until(|| replica.len() == 10_000).await;
        a.restore_store(&mut &empty[..], true).await.unwrap();
        until(|| replica.is_empty()).await;

        let mut losses = 0;
        while let Ok(event) = timeout(secs(1), changes.next()).await {
            losses += usize::from(event.unwrap() == MapEvent::StateLost);
        }
        assert_eq!(losses, 1);
    });
}

#[test]
fn large_batch_reaches_a_watcher_completely() {
    simulate(async |net| {
        let [_a, b, c] = replicas(&net, volatile).await;
        let replica = c.map::<u32, u32>("m").replica().await.unwrap();
        let mut changes = replica.changes();
        b.map("m").put_all((0..20_000).map(|key| (key, key))).await.unwrap();
        until(|| replica.len() == 20_000).await;
        for key in 0..20_000 {
            assert_eq!(change(changes.next().await), (key, None, Some(key)));
        }
    });
}
