//! Locks, leaders, counters and maps under partitions, crashes and changes of the voters.

use crate::common::{Kind, TIMEOUT, config};
use crate::simulated::{
    LEASE, begin, failure, is_available, join, ms, secs, simulate, size, start, until, voter,
};
use rgroups::CoordinationErrorKind::{self as ErrorKind, NoQuorum, QuorumUnfit, StateLost};
use rgroups::{
    Availability, Channel, ChannelBuilder, ConnectError, LockLoss, MapEvent, Partitions,
};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::{sleep, timeout};

fn split_brain(builder: ChannelBuilder) -> ChannelBuilder {
    builder.partitions(Partitions::AllowSplitBrain)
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
        assert_eq!(counter.compare_and_set(4, 9).await, Ok(false));
        assert_eq!(counter.compare_and_swap(3, 9).await, Ok(3));
        assert_eq!(a.counter("c").decrement().await, Ok(8));
        assert_eq!(counter.delete().await, Ok(()));
        assert_eq!(counter.get().await, Ok(7));
    });
}

#[test]
fn holders_and_leaders_survive_joins_leaves_and_crashes_of_others() {
    simulate(async |net| {
        let ([host_a, _, _], [_a, b, c]) = start(&net, voter).await;
        let client = join(net.host("client").builder().partitions(Partitions::NonVoter)).await;
        let guards = [
            b.lock("of a voter").lock().await.unwrap(),
            client.lock("of a non-voter").lock().await.unwrap(),
            c.election("e").campaign().await.unwrap(),
        ];
        let mut leaders = client.election("e").leaders().unwrap();
        assert_eq!(leaders.next().await.unwrap().unwrap().member, c.address());
        let mut check = async |after: &str| {
            let change = timeout(secs(20), leaders.next()).await;
            assert!(change.is_err(), "after {after}: {change:?}");
            assert_eq!(guards.each_ref().map(|guard| guard.is_lost()), [None; 3], "after {after}");
            assert_eq!(failure(c.lock("of a voter").try_lock(ms(0)).await), ErrorKind::Held);
        };

        let host = net.host("bystander");
        let bystander = || join(host.builder().partitions(Partitions::NonVoter));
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
            let (hosts, members) = start::<3>(&net, voter).await;
            let (minority, majority) = (&members[isolated], &members[1]);
            let map = minority.map::<u8, u8>("m").await.unwrap();
            map.put(1, 1).await.unwrap();
            minority.counter("n").set(1_000).await.unwrap();
            let old = minority.lock("l").lock().await.unwrap();

            net.partition([&hosts[isolated]], [&hosts[1], &hosts[2 - isolated]]);
            let new = majority.lock("l").lock().await.unwrap();
            assert_eq!(old.is_lost(), Some(LockLoss::Expired));
            assert!(new.token() > old.token());
            until(|| size(minority) == 1).await;
            for error in [
                minority.counter("n").increment().await.unwrap_err(),
                minority.lock("other").try_lock(secs(1)).await.unwrap_err(),
                map.put(1, 2).await.unwrap_err(),
                map.get(&1).await.unwrap_err(),
            ] {
                assert_eq!(*error.kind(), NoQuorum { voters: vec![minority.address()], quorum: 2 });
                assert!(!error.may_have_applied());
            }
            assert_eq!(map.get_local(&1), Ok(Some(1)));
            assert_eq!(majority.counter("n").increment().await, Ok(1_001));

            net.heal();
            until(|| is_available(minority)).await;
            assert_eq!(minority.counter("n").increment().await, Ok(1_002));
            assert_eq!(map.get(&1).await, Ok(Some(1)));
            assert_eq!((old.is_lost(), new.is_lost()), (Some(LockLoss::Expired), None));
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
    let builder = split_brain(Channel::builder(config(Kind::InProcess))).lease(secs(1));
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
    let channel = join(split_brain(Channel::builder(config(Kind::InProcess)))).await;
    let job = |_| {
        channel.kill();
        pending::<()>()
    };
    let result = timeout(TIMEOUT, channel.lock("l").run(job)).await.unwrap();
    assert_eq!(failure(result), ErrorKind::Lost(LockLoss::Closed));
}

#[test]
fn tokens_grow_across_restarts_of_the_whole_group() {
    for policy in [voter, split_brain] {
        simulate(async |net| {
            let mut tokens = Vec::new();
            for crash in [false, true, false] {
                let (hosts, members) = start::<2>(&net, policy).await;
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
fn group_recovers_and_reports_the_loss_when_two_of_three_voters_restart() {
    // Member 0 is the leading voter.
    for survivor in [0, 2] {
        simulate(async |net| {
            let (hosts, members) = start::<3>(&net, voter).await;
            let survivor_map = members[survivor].map::<u8, u8>("m").await.unwrap();
            survivor_map.put(1, 1).await.unwrap();
            let mut changes = survivor_map.changes();
            members[1].counter("n").set(1_000).await.unwrap();
            let old = members[survivor].lock("l").lock().await.unwrap();

            let failed = [&hosts[1], &hosts[2 - survivor]];
            failed.iter().for_each(|host| host.crash());
            let mut restarted = Vec::new();
            for host in failed {
                restarted.push(join(voter(host.builder())).await);
            }
            assert!(token(&restarted[0]).await > old.token());
            assert!(old.is_lost().is_some());
            assert_eq!(changes.next().await, Some(MapEvent::StateLost));
            assert_eq!(members[survivor].quorum_status().unwrap().state_losses, 1);
            for member in restarted.iter().chain([&members[survivor]]) {
                assert_eq!(failure(member.counter("n").increment().await), StateLost);
                assert_eq!(member.map("m").await.unwrap().get(&1).await, Ok(Some(1)));
            }
            restarted[1].counter("n").set(2_000).await.unwrap();
            assert_eq!(restarted[0].counter("n").increment().await, Ok(2_001));
        });
    }
}

#[test]
fn quorum_with_a_restarted_voter_waits_for_the_recovery_timeout() {
    simulate(async |net| {
        let patient = |builder| voter(builder).recovery_timeout(secs(20));
        let ([_, host_b, host_c], [a, _b, _c]) = start(&net, patient).await;
        a.counter("n").set(1_000).await.unwrap();
        host_b.crash();
        host_c.crash();
        until(|| size(&a) == 1).await;
        let b = join(patient(host_b.builder())).await;
        sleep(secs(19)).await;
        assert_eq!(b.quorum_status().unwrap().availability, Availability::Recovering);
        sleep(secs(2)).await;
        assert!(is_available(&b));
        assert_eq!(failure(b.counter("n").get().await), StateLost);
    });
}

#[test]
fn non_voter_reports_a_counter_that_all_voters_have_lost() {
    simulate(async |net| {
        let (hosts, _voters) = start::<2>(&net, voter).await;
        let client = join(net.host("client").builder().partitions(Partitions::NonVoter)).await;
        client.counter("n").set(1_000).await.unwrap();
        hosts.iter().for_each(|host| host.crash());
        until(|| size(&client) == 1).await;
        let _voters =
            (join(voter(hosts[0].builder())).await, join(voter(hosts[1].builder())).await);
        assert_eq!(failure(client.counter("n").increment().await), StateLost);
    });
}

#[test]
fn loss_of_the_last_copy_during_a_recovery_is_reported() {
    simulate(async |net| {
        let ([host_a, host_b], [a, b]) = start(&net, voter).await;
        a.counter("c").set(1_000).await.unwrap();
        a.close().await.unwrap();
        let a = join(voter(host_a.builder())).await;
        assert_eq!(a.quorum_status().unwrap().availability, Availability::Recovering);
        b.close().await.unwrap();
        let _b = join(voter(host_b.builder())).await;
        a.counter("other").get().await.unwrap();
        assert_eq!(a.quorum_status().unwrap().state_losses, 1);

        let later = join(net.host("later").builder().partitions(Partitions::NonVoter)).await;
        assert_eq!(later.quorum_status().unwrap().state_losses, 0);
    });
}

#[test]
fn slow_grant_is_not_reported_as_a_held_lock() {
    simulate(async |net| {
        let (_, [_a, b]) = start(&net, voter).await;
        token(&b).await;
        net.set_latency(ms(40), ms(0));
        assert!(matches!(
            failure(b.lock("free").try_lock(ms(50)).await),
            ErrorKind::NotReady { .. }
        ));
    });
}

#[test]
fn value_that_cannot_be_read_back_is_refused() {
    simulate(async |net| {
        let (_, [a, _b]) = start(&net, voter).await;
        let deep = (0..300).fold(serde_json::Value::Null, |inner, _| serde_json::json!([inner]));
        let map = a.map("m").await.unwrap();
        assert!(matches!(failure(map.put(1, deep).await), ErrorKind::Encode(_)));
        assert_eq!(map.entries(), Ok(Vec::new()));
    });
}

#[test]
fn surplus_voter_or_another_quorum_is_refused() {
    simulate(async |net| {
        let (_, [a, _b]) = start(&net, voter).await;
        let refusal = async |quorum| {
            let builder = net.host("D").builder().partitions(Partitions::Quorum(quorum));
            let error = builder.join("test").await.unwrap_err();
            assert!(matches!(error, ConnectError::VoterRefused { .. }), "{error}");
            error.to_string()
        };
        assert!(refusal(1).await.contains("has a quorum of 2"));
        let _c = join(voter(net.host("C").builder())).await;
        assert!(refusal(2).await.contains("already has 3 voters"));
        assert_eq!(a.counter("n").increment().await, Ok(1));
        assert_eq!(size(&a), 3);
    });
}

#[test]
fn growing_to_five_voters_and_shrinking_keeps_the_state() {
    simulate(async |net| {
        let (_, [a, b, c]) = start(&net, voter).await;
        let guard = c.lock("l").lock().await.unwrap();
        a.map("m").await.unwrap().put(1, 1).await.unwrap();
        assert_eq!(a.counter("n").increment().await, Ok(1));
        let generation = a.quorum_status().unwrap().generation;
        assert_eq!(failure(a.set_quorum(4).await), QuorumUnfit { voters: 3 });

        b.set_quorum(3).await.unwrap();
        let add = |name| join(net.host(name).builder().partitions(Partitions::Quorum(3)));
        let (d, e) = (add("D").await, add("E").await);
        assert_eq!(e.counter("n").increment().await, Ok(2));
        let status = e.quorum_status().unwrap();
        assert_eq!((status.quorum, status.voters.len()), (Some(3), 5));
        assert_eq!(failure(d.set_quorum(2).await), QuorumUnfit { voters: 5 });

        a.close().await.unwrap();
        b.close().await.unwrap();
        d.set_quorum(2).await.unwrap();
        d.close().await.unwrap();
        sleep(2 * LEASE).await;
        assert_eq!(e.counter("n").increment().await, Ok(3));
        assert_eq!(e.map("m").await.unwrap().get(&1).await, Ok(Some(1)));
        let status = e.quorum_status().unwrap();
        assert_eq!((status.quorum, status.generation), (Some(2), generation));
        assert_eq!(guard.is_lost(), None);
    });
}

#[test]
fn split_brain_merge_keeps_the_higher_token_and_reports_discarded_updates() {
    for minority_holds_first in [true, false] {
        simulate(async |net| {
            let ([host_a, host_b, host_c], [a, _b, c]) = start(&net, split_brain).await;
            let (first, second) = if minority_holds_first { (&c, &a) } else { (&a, &c) };
            c.counter("n").set(1_000).await.unwrap();
            let old = first.lock("l").lock().await.unwrap();
            let map = c.map::<u8, u8>("m").await.unwrap();

            net.partition([&host_a, &host_b], [&host_c]);
            until(|| size(&a) == 2 && size(&c) == 1).await;
            let new = second.lock("l").lock().await.unwrap();
            assert!(new.token() > old.token());
            assert_eq!(old.is_lost(), None, "each partition has a holder");
            assert_eq!(c.counter("n").add_and_get(5).await, Ok(1_005));
            assert_eq!(a.counter("n").increment().await, Ok(1_001));
            map.put(1, 1).await.unwrap();
            let mut changes = map.changes();

            net.heal();
            assert_eq!(old.lost().await, LockLoss::Revoked);
            sleep(2 * LEASE).await;
            assert_eq!(new.is_lost(), None);
            assert_eq!(failure(c.counter("n").get().await), StateLost);
            assert_eq!(c.counter("n").get().await, Ok(1_001));
            let events = [changes.next().await.unwrap(), changes.next().await.unwrap()];
            assert!(events.contains(&MapEvent::StateLost), "{events:?}");
            assert!(events.contains(&MapEvent::Removed { key: 1, before: 1 }), "{events:?}");

            let (lock, highest) = (first.lock("l"), new.token());
            let waiting = begin(lock.lock()).await;
            drop(new);
            assert!(waiting.await.unwrap().token() > highest);
        });
    }
}
