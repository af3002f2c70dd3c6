//! Graceful shutdown: the drain of running work, the release of locks, and the end of streams.

use crate::simulated::{
    LEASE, begin, failure, join, ms, secs, simulate, size, start, start_leader_first, until, voter,
};
use futures_util::StreamExt;
use futures_util::future::join_all;
use rgroups::rpc::{CallError, CallOptions, Method, RpcError, Targets};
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
fn shutdown_refuses_the_requests_that_have_not_started() {
    for is_in_order in [false, true] {
        simulate(async |net| {
            let serve = |builder: ChannelBuilder| {
                let builder = if is_in_order { builder.serve_in_order() } else { builder };
                builder.serve(WORK.limit(1), |_, millis| async move {
                    sleep(ms(millis)).await;
                    Ok(1)
                })
            };
            let (_, [a, b]) = start(&net, serve).await;
            let calls = begin(join_all((0..5).map(|_| a.call(b.address(), WORK, &1_500)))).await;
            assert_eq!(b.shutdown(secs(4)).await, Ok(()));
            let results = calls.await;
            let refused = Err(RpcError::ShuttingDown(b.address()).into());
            assert_eq!(results[0], Ok(1));
            assert!(results[1..].iter().all(|result| *result == refused), "{results:?}");
        });
    }
}

#[test]
fn requests_in_flight_during_a_shutdown_have_a_known_outcome() {
    for loss in [0.0, 0.1] {
        simulate(async |net| {
            let serve = |builder: ChannelBuilder| builder.serve(WORK, |_, _| async { Ok(1) });
            let (_, [_a, b, c]) = start(&net, serve).await;
            net.set_latency(ms(20), ms(10));
            net.set_loss(loss);
            let calls = join_all((0..400).map(async |number| {
                sleep(ms(number)).await;
                b.call(c.address(), WORK, &0).await
            }));
            let shutdown = async {
                sleep(ms(150)).await;
                c.shutdown(secs(20)).await
            };
            let (results, closed) = tokio::join!(calls, shutdown);
            assert_eq!(closed, Ok(()));
            let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
            assert!(errors.len() > 200, "{}", errors.len());
            assert_eq!(errors.iter().find(|error| error.may_have_applied()), None);
        });
    }
}

#[test]
fn draining_member_loses_its_role_at_once_even_for_a_joiner() {
    simulate(async |net| {
        let (_, [a, b, c]) = start(&net, |builder| worker(builder).role("worker")).await;
        let mut workers = a.views().with_role("worker");
        assert_eq!(workers.next().await.unwrap().len(), 3);
        let _running = begin(a.call(b.address(), WORK, &8_000)).await;
        let _shutdown = begin(b.shutdown(secs(60))).await;
        let remaining = vec![a.address(), c.address()];
        assert_eq!(workers.next().await.as_ref(), Some(&remaining));

        let joiner = join(net.host("D").builder()).await;
        sleep(ms(100)).await;
        let role = Targets::Role("worker".into());
        let responses = joiner.call_many(role, WORK, &0, CallOptions::default()).await.unwrap();
        assert_eq!(Vec::from_iter(responses.iter().map(|(member, _)| member)), remaining);
        assert!(joiner.view().contains(b.address()));
    });
}

#[test]
fn leadership_passes_after_the_last_handler() {
    simulate(async |net| {
        let (_, [a, b, _c]) = start(&net, worker).await;
        // A new store grants nothing for one lease.
        drop(b.lock("l").lock().await.unwrap());
        b.election("e").while_leader(|_| pending()).unwrap();
        sleep(secs(1)).await;
        let began = net.elapsed();
        let running = begin(a.call(b.address(), WORK, &3_000)).await;
        let successor = async {
            let _guard = a.election("e").campaign().await.unwrap();
            net.elapsed() - began
        };
        let (result, closed, took) = tokio::join!(running, b.shutdown(secs(60)), successor);
        assert_eq!((result, closed), (Ok(1), Ok(())));
        assert!((secs(3)..secs(4)).contains(&took), "{took:?}");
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
            assert_eq!(guard.loss(), Some(LockLoss::Closed));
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
            let (changes, messages) = (replica.changes(), topic.subscribe().await);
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
            assert_eq!(
                (replica.changes().count().await, topic.subscribe().await.count().await),
                (0, 0)
            );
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
                    Err(CallError::Rpc(RpcError::ShuttingDown(_) | RpcError::NotMember(_))) => {
                        sleep(ms(1)).await;
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        };
        let restart = async {
            let mut restarted = Vec::new();
            for (host, member) in hosts.iter().zip(members) {
                sleep(secs(1)).await;
                let began = net.elapsed();
                member.shutdown(secs(10)).await.unwrap();
                assert!(net.elapsed() - began < secs(2), "{:?}", net.elapsed() - began);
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
