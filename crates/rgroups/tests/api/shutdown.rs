//! Graceful shutdown: the drain of running work, the release of locks, and the end of streams.

use crate::simulated::{
    LEASE, begin, failure, join, ms, secs, simulate, size, start, start_leader_first, until, voter,
};
use futures_util::StreamExt;
use rgroups::rpc::{CallError, Method, RpcError};
use rgroups::{ChannelBuilder, CloseError, CoordinationErrorKind, LockLoss};
use std::cell::{Cell, RefCell};
use std::future::pending;
use tokio::time::{sleep, timeout};

/// Sleeps for this many milliseconds, and then increments a counter.
const WORK: Method<u64, i64> = Method::new("work");

fn worker(builder: ChannelBuilder) -> ChannelBuilder {
    voter(builder).serve(WORK, |caller, millis| async move {
        sleep(ms(millis)).await;
        caller.channel().counter("done").increment().await.map_err(|e| e.to_string())
    })
}

#[test]
fn shutdown_finishes_running_handlers_and_refuses_new_requests() {
    simulate(async |net| {
        let (_, [a, b, _c]) = start(&net, worker).await;
        let running = begin(b.call(a.address(), WORK, &2_000)).await;
        let began = net.elapsed();
        let shutdown = begin(a.shutdown(secs(60))).await;
        let refused = b.call(a.address(), WORK, &0).await;
        assert_eq!(refused, Err(RpcError::ShuttingDown(a.address()).into()));
        assert_eq!(tokio::join!(running, shutdown), (Ok(1), Ok(())));
        assert!(net.elapsed() - began < secs(3), "the shutdown ends with the last handler");
    });
}

#[test]
fn close_finishes_running_handlers_and_jobs() {
    simulate(async |net| {
        let (_, [a, b, _c]) = start(&net, worker).await;
        let lock = b.lock("l");
        drop(lock.lock().await.unwrap());
        let job = begin(lock.run(|_| sleep(secs(3)))).await;
        let call = begin(a.call(b.address(), WORK, &500)).await;
        assert_eq!(tokio::join!(call, job, b.clone().close()), (Ok(1), Ok(()), Ok(())));
    });
}

#[test]
fn shutdown_releases_locks_and_leaderships_without_a_lease_wait() {
    // Member 0 is the leading voter.
    for leaving in [0, 1] {
        simulate(async |net| {
            let (_, members) = start_leader_first::<3>(&net, voter).await;
            let (holder, next) = (&members[leaving], &members[2]);
            let guard = holder.lock("l").lock().await.unwrap();
            holder.election("e").while_leader(|_| pending()).unwrap();
            sleep(secs(1)).await;
            let (lock, election) = (next.lock("l"), next.election("e"));
            let waiting = (begin(lock.lock()).await, begin(election.campaign()).await);

            let began = net.elapsed();
            assert_eq!(holder.shutdown(secs(10)).await, Ok(()));
            assert_eq!(guard.is_lost(), Some(LockLoss::Closed));
            assert!(waiting.0.await.is_ok() && waiting.1.await.is_ok());
            let took = net.elapsed() - began;
            assert!(took < LEASE / 5, "member {leaving}: {took:?}");
        });
    }
}

#[test]
fn shutdown_abandons_stuck_work_and_lets_its_locks_expire() {
    simulate(async |net| {
        let (_, [a, b, _c]) = start(&net, worker).await;
        let lock = b.lock("l");
        drop(lock.lock().await.unwrap());
        let job = begin(lock.run(|_| pending::<()>())).await;
        let call = begin(a.call(b.address(), WORK, &100_000)).await;
        let began = net.elapsed();
        assert_eq!(b.shutdown(secs(4)).await, Err(CloseError::Abandoned { running: 2 }));
        assert!((secs(2)..=secs(4)).contains(&(net.elapsed() - began)));
        assert_eq!(call.await, Err(RpcError::Left(b.address()).into()));
        assert_eq!(failure(job.await), CoordinationErrorKind::Lost(LockLoss::Closed));
        assert_eq!(failure(a.lock("l").try_lock(LEASE / 2).await), CoordinationErrorKind::Held);
        assert!(a.lock("l").try_lock(LEASE).await.is_ok());
    });
}

#[test]
fn shutdown_keeps_its_deadline_in_a_partition() {
    for deadline in [ms(0), ms(300), secs(1)] {
        simulate(async |net| {
            let ([host_a, host_b], [_a, b]) = start(&net, voter).await;
            net.partition([&host_a], [&host_b]);
            b.topic("t").publish(&1).await.unwrap();
            let result = timeout(deadline + ms(5), b.shutdown(deadline)).await.unwrap();
            assert!(result.is_err() && !b.is_open(), "{result:?}");
        });
    }
}

#[test]
fn cancelled_shutdown_still_leaves() {
    simulate(async |net| {
        let (_, [a, b]) = start(&net, worker).await;
        let _call = begin(a.call(b.address(), WORK, &100_000)).await;
        drop(begin(b.shutdown(secs(60))).await);
        sleep(secs(1)).await;
        assert_eq!((size(&a), b.is_open()), (1, false));
    });
}

#[test]
fn all_streams_end_on_close_or_crash() {
    for crash in [false, true] {
        simulate(async |net| {
            let ([_, host], [_a, b]) = start(&net, voter).await;
            let (map, topic) = (b.map::<u8, u8>("m"), b.topic::<u8>("t"));
            let replica = map.replica().await.unwrap();
            let (changes, messages) = (replica.changes(), topic.subscribe());
            let (leaders, statuses) =
                (b.election("e").leaders().unwrap(), b.store_statuses().unwrap());
            let watching =
                begin(async { tokio::join!(b.views().count(), leaders.count(), statuses.count()) })
                    .await;
            map.put(1, 1).await.unwrap();
            topic.publish(&1).await.unwrap();
            sleep(secs(1)).await;
            match crash {
                true => host.crash(),
                false => b.clone().close().await.unwrap(),
            }
            assert_eq!(watching.await, (1, 1, 1));
            assert_eq!((changes.count().await, messages.count().await), (1, 1), "unread items");
            assert_eq!((replica.changes().count().await, topic.subscribe().count().await), (0, 0));
            assert_eq!(failure(map.put(1, 2).await), CoordinationErrorKind::Closed);
            assert!(topic.publish(&2).await.is_err());
        });
    }
}

#[test]
fn rolling_restart_under_load_abandons_no_request() {
    simulate(async |net| {
        let (hosts, members) = start::<3>(&net, worker).await;
        let client = join(net.host("client").builder()).await;
        let (is_done, results) = (Cell::new(false), RefCell::new(Vec::new()));
        let call = async |target: usize| {
            while !is_done.get() {
                let view = client.view();
                let servers = view.members().iter().filter(|m| **m != client.address());
                match client.call(*servers.cycle().nth(target).unwrap(), WORK, &50).await {
                    Ok(value) => results.borrow_mut().push(value),
                    Err(CallError::Rpc(RpcError::ShuttingDown(_) | RpcError::NotMember(_))) => {}
                    // A request that arrives after the drain is not executed; see the final check.
                    Err(CallError::Rpc(RpcError::Left(_))) => {}
                    Err(error) => panic!("{error}"),
                }
            }
        };
        let restart = async {
            let mut restarted = Vec::new();
            for (host, member) in hosts.iter().zip(members) {
                sleep(secs(1)).await;
                member.shutdown(secs(10)).await.unwrap();
                restarted.push(join(worker(host.builder())).await);
            }
            until(|| size(&client) == 4).await;
            is_done.set(true);
            restarted
        };
        let (restarted, ..) = tokio::join!(restart, call(0), call(1), call(2));
        let mut results = results.into_inner();
        results.sort_unstable();
        let executed = restarted[0].counter("done").get().await.unwrap();
        assert!(executed > 100, "{executed}");
        assert_eq!(results, Vec::from_iter(1..=executed), "each executed request got its response");
    });
}
