//! Warnings of the store and its services.

use crate::{contrast, contrast_among_others, join, secs, start, wait, warnings};
use rgroups::ChannelBuilder;
use rgroups::shards::Shards;
use rgroups::testing::Host;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

fn replica(host: &Host) -> ChannelBuilder {
    host.builder().voters(3).data_dir("store")
}

#[test]
fn partition_is_logged_only_if_it_outlasts_the_leases() {
    contrast(&["RG0915", "RG0921"], async |net, lasts| {
        let (hosts, [_a, _b, c]) = start(&net, replica).await;
        let _campaign = c.election("job").while_leader(|_| std::future::pending()).unwrap();
        wait(5).await;
        net.partition(&hosts[..2], &hosts[2..]);
        tokio::time::sleep(Duration::from_millis(if lasts { 30_000 } else { 200 })).await;
        net.heal();
        wait(60).await;
    });
}

#[test]
fn job_is_logged_only_if_it_panics() {
    contrast(&["RG0916"], async |net, panics| {
        net.allow_panics();
        let (_, [a, _b, _c]) = start(&net, replica).await;
        let job = move |_| async move { assert!(!panics, "a faulty job") };
        let _campaign = a.election("job").while_leader(job).unwrap();
        wait(5).await;
    });
}

#[test]
fn restore_is_logged_but_not_a_backup() {
    contrast(&["RG0923", "RG0928"], async |net, restores| {
        let (_, [a, _b, _c]) = start(&net, replica).await;
        a.counter("n").increment().await.unwrap();
        let mut backup = Vec::new();
        a.backup_store(&mut backup).await.unwrap();
        if restores {
            a.restore_store(&mut &backup[..], true).await.unwrap();
        }
        wait(30).await;
    });
}

#[test]
fn write_is_logged_only_if_the_disk_is_full() {
    contrast(&["RG0929"], async |net, is_full| {
        let (hosts, [a, _b, _c]) = start(&net, replica).await;
        hosts[2].set_disk_full(is_full);
        let _ = a.counter("n").increment().await;
        wait(30).await;
    });
}

#[test]
fn hanging_disk_is_logged_but_not_a_slow_one() {
    contrast(&["RG0950"], async |net, hangs| {
        let (hosts, [a, _b, _c]) = start(&net, replica).await;
        hosts[2].delay_syncs(Duration::from_millis(200));
        hosts[2].hang_syncs(hangs);
        let _ = a.counter("n").increment().await;
        wait(60).await;
    });
}

#[test]
fn voters_are_logged_only_if_they_share_a_host() {
    contrast(&["RG0951"], async |net, shares| {
        let machine =
            |host: &Host| if shares && host.name() == "B" { "A" } else { host.name() }.to_owned();
        let _group = start(&net, |host| replica(host).host_id(machine(host))).await;
        wait(120).await;
    });
}

#[test]
fn replica_is_logged_only_if_it_belongs_to_another_store() {
    contrast(&["RG0940"], async |net, differs| {
        let a = join(net.host("A").builder().voters(1)).await;
        a.counter("n").increment().await.unwrap();
        let own = a.store_status().unwrap().id.unwrap();
        let id = if differs { "1-00000002".parse().unwrap() } else { own };
        let _b = join(net.host("B").builder().voters(1).store_id(id)).await;
        wait(60).await;
    });
}

#[test]
fn reopened_disk_is_logged_as_corrupt_only_if_it_is_damaged() {
    for is_damaged in [true, false] {
        let logged = warnings(async |net| {
            let host = net.host("A");
            let a = join(replica(&host).voters(1)).await;
            host.set_disk_full(true);
            assert!(a.counter("n").with_timeout(secs(1)).increment().await.is_err());
            if is_damaged {
                (0..30).for_each(|_| host.flip_disk_bit());
            }
            host.set_disk_full(false);
            wait(120).await;
        });
        assert_eq!(logged.iter().any(|record| record.code == "RG0960"), is_damaged, "{logged:#?}");
    }
}

#[test]
fn held_entry_is_logged_only_if_it_cannot_be_restored() {
    contrast_among_others("RG0971", async |net, is_fenced| {
        let (hosts, [a, _b, c]) = start(&net, replica).await;
        let lock = c.lock("job").lock().await.unwrap();
        let mut map = c.map::<u32, u32>("online");
        if is_fenced {
            map = map.fenced(lock.token());
        }
        let _entry = map.hold(1, 7).await.unwrap();
        // The lock and the entry expire with the session of C.
        net.partition(&hosts[..2], &hosts[2..]);
        wait(30).await;
        net.heal();
        wait(90).await;
        let restored = a.map::<u32, u32>("online").get(&1).await.unwrap();
        assert_eq!(restored.is_some(), !is_fenced);
    });
}

#[test]
fn failing_save_is_logged_but_not_one_that_succeeds_when_repeated() {
    contrast(&["RG0982"], async |net, keeps_failing| {
        let attempts = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&attempts);
        let save = move |_, _| {
            let is_first = counter.fetch_add(1, Ordering::Relaxed) == 0;
            let fails = is_first || keeps_failing;
            std::future::ready(if fails { Err("the database is down".into()) } else { Ok(()) })
        };
        let host = Shards::<u32>::new("counters", 1).host(async |_| Ok(()), save);
        let a = join(host.add_to(net.host("A").builder().voters(1))).await;
        wait(60).await;
        assert_eq!(a.shutdown(secs(30)).await.is_err(), keeps_failing);
        assert!(attempts.load(Ordering::Relaxed) > 1);
    });
}
