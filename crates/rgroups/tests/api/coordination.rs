//! Locks, leaders, counters and maps under partitions, crashes and changes of the voters.

use crate::common::{Kind, TIMEOUT, config};
use crate::simulated::{
    LEASE, failure, has_voters, is_available, join, ms, secs, simulate, size, start,
    start_leader_first, until, voter,
};
use rgroups::CoordinationErrorKind::{self as ErrorKind, StateLost};
use rgroups::{Availability, Channel, ChannelBuilder, LockLoss, MapEvent};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::{sleep, timeout};

fn sole_voter(builder: ChannelBuilder) -> ChannelBuilder {
    builder.voters(1)
}

async fn token(channel: &Channel) -> u64 {
    channel.lock("l").lock().await.expect("acquired").token()
}

#[test]
fn counter_can_be_set_swapped_and_deleted() {
    simulate(async |net| {
        let (_, [a, b]) = start(&net, voter).await;
        let counter = b.counter("c").initially(7);
        assert_eq!(counter.get().await, Ok(7));
        assert_eq!(counter.set(3).await, Ok(()));
        assert_eq!(counter.compare_and_swap(4, 9).await, Ok(3));
        assert_eq!(counter.compare_and_swap(3, 9).await, Ok(3));
        assert_eq!(a.counter("c").add(-1).await, Ok(8));
        assert_eq!(counter.delete().await, Ok(()));
        assert_eq!(counter.get().await, Ok(7));
    });
}

#[test]
fn holders_and_leaders_survive_joins_leaves_and_crashes_of_others() {
    simulate(async |net| {
        let ([host_a, _, _], [_a, b, c]) = start_leader_first(&net, voter).await;
        let client = join(net.host("client").builder().store_client()).await;
        let guards = [
            b.lock("of a voter").lock().await.unwrap(),
            client.lock("of a client").lock().await.unwrap(),
            c.election("e").campaign().await.unwrap(),
        ];
        let mut leaders = client.election("e").leaders().unwrap();
        assert_eq!(leaders.next().await.unwrap().unwrap().member, c.address());
        let mut check = async |after: &str| {
            let change = timeout(secs(20), leaders.next()).await;
            assert!(change.is_err(), "after {after}: {change:?}");
            assert_eq!(guards.each_ref().map(|guard| guard.loss()), [None; 3], "after {after}");
            assert_eq!(failure(c.lock("of a voter").try_lock(ms(0)).await), ErrorKind::Held);
        };

        let host = net.host("bystander");
        let bystander = || join(host.builder().store_client());
        bystander().await.close().await.unwrap();
        check("a join and a leave").await;
        let _bystander = bystander().await;
        host.crash();
        check("the crash of a bystander").await;
        host_a.crash();
        check("the crash of the leading voter").await;
        let _a = join(voter(host_a.builder())).await;
        check("the join of a voter").await;
        host_a.crash();
        check("the crash of another voter").await;
    });
}

#[test]
fn minority_loses_its_locks_and_cannot_write() {
    // Member 0 is the leading voter.
    for isolated in [0, 2] {
        simulate(async |net| {
            let (hosts, members) = start_leader_first::<3>(&net, voter).await;
            let (minority, majority) = (&members[isolated], &members[1]);
            let map = minority.map::<u8, u8>("m");
            map.put(1, 1).await.unwrap();
            let replica = map.replica().await.unwrap();
            minority.counter("n").set(1_000).await.unwrap();
            let old = minority.lock("l").lock().await.unwrap();

            net.partition([&hosts[isolated]], [&hosts[1], &hosts[2 - isolated]]);
            let new = majority.lock("l").lock().await.unwrap();
            assert_eq!(old.loss(), Some(LockLoss::Expired));
            assert!(new.token() > old.token());
            until(|| size(minority) == 1).await;
            for error in [
                minority.counter("n").increment().await.unwrap_err(),
                minority.lock("other").try_lock(secs(1)).await.unwrap_err(),
                map.put(1, 2).await.unwrap_err(),
                map.get(&1).await.unwrap_err(),
            ] {
                let ErrorKind::Unavailable(status) = error.kind() else { panic!("{error}") };
                assert_eq!((status.availability, status.voters.len()), (Availability::NoQuorum, 3));
                let reachable = status.voters.iter().filter(|voter| voter.is_reachable);
                assert!(reachable.map(|voter| voter.member).eq([Some(minority.address())]));
                assert!(!error.may_have_applied());
            }
            assert_eq!(replica.get(&1), Ok(Some(1)));
            assert_eq!(majority.counter("n").increment().await, Ok(1_001));

            net.heal();
            until(|| is_available(minority)).await;
            assert_eq!(minority.counter("n").increment().await, Ok(1_002));
            assert_eq!(map.get(&1).await, Ok(Some(1)));
            assert_eq!((old.loss(), new.loss()), (Some(LockLoss::Expired), None));
        });
    }
}

#[test]
fn paused_holder_is_cancelled_before_it_continues() {
    simulate(async |net| {
        let ([_, _, host_c], [a, _b, c]) = start(&net, voter).await;
        let first = token(&c).await;
        let job = host_c.spawn(async move { c.lock("l").run(|_| sleep(secs(10))).await });
        sleep(secs(1)).await;
        host_c.pause(secs(30));
        assert!(token(&a).await > first);
        assert_eq!(failure(job.await.unwrap().unwrap()), ErrorKind::Lost(LockLoss::Expired));
    });
}

/// `rgroups lock run` stops its command when 40 % of the lease remain.
#[test]
fn outage_of_two_seconds_leaves_two_fifths_of_the_lease() {
    simulate(async |net| {
        let ([host_a, host_b], [_a, b]) = start(&net, sole_voter).await;
        let guard = b.lock("l").lock().await.unwrap();
        for _ in 0..10 {
            net.partition([&host_a], [&host_b]);
            assert!(timeout(secs(2), guard.expiring(LEASE / 2)).await.is_err());
            net.heal();
            assert!(timeout(ms(5_070), guard.expiring(LEASE * 2 / 5)).await.is_err());
        }
    });
}

#[test]
fn guard_warns_before_its_lease_expires() {
    simulate(async |net| {
        let ([host_a, host_b], [_a, b]) = start(&net, voter).await;
        let guard = b.lock("l").lock().await.unwrap();
        assert!(timeout(secs(30), guard.expiring(LEASE / 2)).await.is_err());
        net.partition([&host_a], [&host_b]);
        guard.expiring(secs(2)).await;
        assert!(guard.valid_for().abs_diff(secs(2)) < ms(5), "{:?}", guard.valid_for());
        assert_eq!(timeout(secs(2) + ms(5), guard.lost()).await, Ok(LockLoss::Expired));
        assert_eq!(failure(guard.unlock().await), ErrorKind::Lost(LockLoss::Expired));
    });
}

#[tokio::test]
async fn guard_is_lost_by_the_clock_if_its_driver_is_frozen() {
    let builder = Channel::builder(config(Kind::InProcess)).lease(secs(1));
    let _voter = join(sole_voter(builder.clone())).await;
    let (mut pump, _) = builder.connect_pumped("test").unwrap();
    while pump.channel().is_none() {
        pump.pump(ms(5));
    }
    let (channel, is_frozen) = (pump.channel().unwrap(), Arc::new(AtomicBool::new(false)));
    let freeze = Arc::clone(&is_frozen);
    let driver = std::thread::spawn(move || {
        while !is_frozen.load(Ordering::Relaxed) && pump.pump(ms(5)) {}
        pump
    });
    let guard = channel.lock("l").try_lock(TIMEOUT).await.unwrap();
    freeze.store(true, Ordering::Relaxed);
    let _pump = driver.join().unwrap();
    assert_eq!(timeout(TIMEOUT, guard.lost()).await, Ok(LockLoss::Expired));
    assert!(channel.is_open() && guard.valid_for().is_zero());
}

#[tokio::test]
async fn job_is_cancelled_if_its_driver_is_killed() {
    let channel = join(sole_voter(Channel::builder(config(Kind::InProcess)))).await;
    let job = |_| {
        channel.kill();
        pending::<()>()
    };
    let result = timeout(TIMEOUT, channel.lock("l").run(job)).await.unwrap();
    assert_eq!(failure(result), ErrorKind::Lost(LockLoss::Closed));
}

#[test]
fn tokens_grow_across_restarts_of_the_whole_group() {
    for customize in [voter, sole_voter] {
        simulate(async |net| {
            let mut tokens = Vec::new();
            for crash in [false, true, false] {
                let (hosts, members) = start::<2>(&net, customize).await;
                for member in members.iter().cycle().take(20) {
                    tokens.push(token(member).await);
                }
                for (host, member) in hosts.iter().zip(members) {
                    match crash {
                        true => host.crash(),
                        false => member.close().await.unwrap(),
                    }
                }
            }
            assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
        });
    }
}

#[test]
fn recovery_reports_the_loss_after_two_of_three_voters_restart() {
    // Member 0 is the leading voter.
    for survivor in [0, 2] {
        simulate(async |net| {
            let (hosts, members) = start_leader_first::<3>(&net, voter).await;
            let survivor_map = members[survivor].map::<u8, u8>("m");
            survivor_map.put(1, 1).await.unwrap();
            let replica = survivor_map.replica().await.unwrap();
            let mut changes = replica.changes();
            members[1].counter("n").set(1_000).await.unwrap();
            let old = members[survivor].lock("l").lock().await.unwrap();

            let failed = [&hosts[1], &hosts[2 - survivor]];
            failed.iter().for_each(|host| host.crash());
            let mut restarted = Vec::new();
            for host in failed {
                restarted.push(join(voter(host.builder())).await);
            }
            until(|| !is_available(&members[survivor])).await;
            restarted[0].recover_store(false).await.unwrap();
            assert!(token(&restarted[0]).await > old.token());
            assert!(old.loss().is_some());
            assert_eq!(changes.next().await, Some(MapEvent::StateLost));
            assert_eq!(members[survivor].store_status().unwrap().state_losses, 1);
            for member in restarted.iter().chain([&members[survivor]]) {
                assert_eq!(failure(member.counter("n").increment().await), StateLost);
                assert_eq!(member.map("m").get(&1).await, Ok(Some(1)));
            }
            restarted[1].counter("n").set(2_000).await.unwrap();
            assert_eq!(restarted[0].counter("n").increment().await, Ok(2_001));
        });
    }
}

#[test]
fn client_reports_a_counter_that_all_voters_have_lost() {
    simulate(async |net| {
        let (hosts, _voters) = start::<2>(&net, voter).await;
        let client = join(net.host("client").builder().store_client()).await;
        client.counter("n").set(1_000).await.unwrap();
        hosts.iter().for_each(|host| host.crash());
        until(|| size(&client) == 1).await;
        let _voters =
            (join(voter(hosts[0].builder())).await, join(voter(hosts[1].builder())).await);
        until(|| client.store_status().unwrap().state_losses == 1).await;
        assert_eq!(failure(client.counter("n").increment().await), StateLost);

        let later = join(net.host("later").builder().store_client()).await;
        assert_eq!(later.store_status().unwrap().state_losses, 0);
    });
}

#[test]
fn dropping_a_guard_or_acquire_releases_the_lock() {
    simulate(async |net| {
        let (_, [a, b]) = start(&net, voter).await;
        let (a, b) = (a.lock("l"), b.lock("l"));
        let guard = a.lock().await.expect("acquired");
        assert_eq!(failure(b.try_lock(ms(0)).await), ErrorKind::Held);
        assert_eq!(failure(b.try_lock(ms(50)).await), ErrorKind::Held);

        // Cancel one request before the voters have queued it, and one afterwards.
        assert!(timeout(ms(0), b.lock()).await.is_err());
        assert!(timeout(ms(50), b.lock()).await.is_err());
        drop(guard);

        let guard = b.try_lock(TIMEOUT).await.expect("no cancelled request holds the lock");
        assert_eq!(guard.unlock().await, Ok(()));
    });
}

#[test]
fn slow_grant_is_not_reported_as_a_held_lock() {
    simulate(async |net| {
        let (_, [_a, b]) = start_leader_first(&net, voter).await;
        token(&b).await;
        net.set_latency(ms(40), ms(0));
        assert!(matches!(
            failure(b.lock("free").try_lock(ms(50)).await),
            ErrorKind::Unavailable(_)
        ));
    });
}

#[test]
fn value_that_cannot_be_read_back_is_refused() {
    simulate(async |net| {
        let (_, [a, _b]) = start(&net, voter).await;
        let deep = (0..300).fold(serde_json::Value::Null, |inner, _| serde_json::json!([inner]));
        let map = a.map("m");
        assert!(matches!(failure(map.put(1, deep).await), ErrorKind::Encode(_)));
        assert_eq!(map.len().await, Ok(0));
    });
}

#[test]
fn growing_to_five_voters_and_shrinking_keeps_the_state() {
    simulate(async |net| {
        let (_, [a, b, c]) = start(&net, voter).await;
        let guard = c.lock("l").lock().await.unwrap();
        a.map("m").put(1, 1).await.unwrap();
        assert_eq!(a.counter("n").increment().await, Ok(1));
        let id = a.store_status().unwrap().id;

        b.set_voters(5).await.unwrap();
        let add = |name| join(net.host(name).builder().voters(5));
        let (d, e) = (add("D").await, add("E").await);
        assert_eq!(e.counter("n").increment().await, Ok(2));
        until(|| has_voters(&e, 5)).await;
        assert_eq!(e.store_status().unwrap().target_voters, 5);

        a.close().await.unwrap();
        b.close().await.unwrap();
        d.set_voters(3).await.unwrap();
        d.close().await.unwrap();
        sleep(2 * LEASE).await;
        assert_eq!(e.counter("n").increment().await, Ok(3));
        assert_eq!(e.map("m").get(&1).await, Ok(Some(1)));
        let status = e.store_status().unwrap();
        assert_eq!((status.target_voters, status.id), (3, id));
        assert_eq!(guard.loss(), None);
    });
}
