//! Warnings of the store and its services.

use crate::{contrast, join, secs, start, wait, warnings};
use rgroups::ChannelBuilder;
use rgroups::testing::Host;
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
            assert!(a.counter("n").timeout(secs(1)).increment().await.is_err());
            if is_damaged {
                (0..30).for_each(|_| host.flip_disk_bit());
            }
            host.set_disk_full(false);
            wait(120).await;
        });
        assert_eq!(logged.iter().any(|record| record.code == "RG0960"), is_damaged, "{logged:#?}");
    }
}
