//! Futures and streams use tokio's cooperative budget, and cancellation does not depend on it.

use crate::simulated::{LEASE, ms, secs, simulate, start, voter};
use futures_util::FutureExt;
use futures_util::future::select;
use rgroups::rpc::{CallOptions, Method, Targets, Wait};
use rgroups::{Config, Message};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::task::coop::{consume_budget, has_budget_remaining};
use tokio::task::yield_now;
use tokio::time::{advance, sleep};

/// Lets virtual time pass without yielding, as a computation does.
fn compute(duration: Duration) {
    advance(duration).now_or_never();
}

/// Returns whether a loop over `operation`, which must be ready at once, yields to the runtime.
async fn yields<T>(mut operation: impl AsyncFnMut() -> T) -> bool {
    yield_now().await;
    assert!(operation().now_or_never().is_some(), "the operation is not ready at once");
    (0..1000).any(|_| operation().now_or_never().is_none())
}

#[test]
fn operations_that_are_ready_at_once_yield() {
    simulate(async |net| {
        let (_, [a, b]) = start(&net, voter).await;
        let map = a.map::<u8, u8>("m");
        assert!(yields(async || a.views().next().await).await);
        assert!(yields(async || a.names_known(&a.view()).await).await);
        assert!(yields(async || a.evict(b.address(), &"x".repeat(100_000)).await).await);

        let mut leaders = a.election("e").leaders().unwrap();
        a.shutdown(secs(10)).await.unwrap();
        assert!(yields(async || leaders.next().await).await);
        assert!(yields(async || map.put(1, 1).await).await);
        assert!(yields(async || map.replica().await).await);
        assert!(yields(async || a.lock("l").lock().await).await);
        assert!(yields(async || a.counter("c").get().await).await);
        assert!(yields(async || a.fetch_state(None, secs(1)).await).await);
        assert!(yields(async || a.flush(None).await).await);
        assert!(yields(async || a.inspect().await).await);
        assert!(yields(async || a.monitor().health().await).await);
        assert!(yields(async || a.shutdown(secs(1)).await).await);
    });
}

#[test]
fn sends_and_reads_that_are_ready_at_once_yield() {
    const NOTE: Method<(), ()> = Method::new("note");
    simulate(async |net| {
        let config = Config::udp().on_top("FORK").unwrap();
        let mut builder = net.host("A").builder_with(config).serve(NOTE, |_, ()| async { Ok(()) });
        let mut subscription = builder.subscribe::<()>("t");
        let mut before_join = net.host("B").builder_with(Config::udp());
        let mut early = before_join.subscribe::<()>("t");
        let (a, mut events) = builder.connect("test").await.unwrap();
        let fork = a.fork("stack", "f").unwrap();
        let mut forked = fork.subscribe();
        let topic = a.topic::<()>("t");
        let one_way = || CallOptions::default().with_wait(Wait::None);

        assert!(yields(async || early.fetch_state::<()>(secs(1)).await).await);
        // Each round leaves at least one budget of messages to read.
        for _ in 0..3 {
            assert!(yields(async || a.send(Message::multicast("x")).await).await);
            assert!(yields(async || topic.publish(&()).await).await);
            assert!(yields(async || fork.send(Message::multicast("x")).await).await);
            assert!(yields(async || a.call_many(Targets::All, NOTE, &(), one_way()).await).await);
        }
        sleep(secs(1)).await;
        let unread = a.gauges().events_queued;
        assert!(yields(async || events.next().await).await);
        assert!(yields(async || events.next_batch(&mut Vec::new(), 1).await).await);
        assert!(yields(async || subscription.next().await).await);
        assert!(yields(async || subscription.next_batch(&mut Vec::new(), 1).await).await);
        assert!(yields(async || forked.next().await).await);
        assert!(events.try_next().is_some(), "the budget ended the loops; {unread} were unread");
        assert!(subscription.try_next().is_some());
    });
}

#[test]
fn block_on_completes_in_a_task_without_budget() {
    simulate(async |net| {
        let (_, [a]) = start(&net, |builder| builder).await;
        while has_budget_remaining() {
            consume_budget().await;
        }
        assert!(rgroups::block_on(async { a.views().next().now_or_never() }).is_some());
    });
}

#[test]
fn busy_job_stops_with_its_lease_and_before_the_next_leader() {
    for cost in [ms(1), ms(100)] {
        simulate(async |net| {
            let ([host_a, host_b, host_c], [a, _b, c]) = start(&net, voter).await;
            let mut backlog = Some(c.topic::<()>("jobs").subscribe().await);
            for _ in 0..8000 {
                a.topic::<()>("jobs").publish(&()).await.unwrap();
            }
            let handled = Arc::new(AtomicU32::new(0));
            let counter = Arc::clone(&handled);
            let job = move |_| {
                let mut backlog = backlog.take().unwrap();
                let counter = Arc::clone(&counter);
                async move {
                    sleep(secs(3)).await;
                    while backlog.next().await.is_some() {
                        compute(cost);
                        counter.fetch_add(1, Relaxed);
                    }
                }
            };
            c.election("e").while_leader(job).unwrap();
            while c.election("e").leader().await.unwrap().is_none() {
                sleep(ms(10)).await;
            }
            sleep(secs(1)).await;
            net.partition([&host_c], [&host_a, &host_b]);

            let _leader = a.election("e").campaign().await.unwrap();
            let before = handled.load(Relaxed);
            assert!(before > 0 && cost * before < LEASE, "{before} messages of {cost:?}");
            sleep(secs(5)).await;
            assert_eq!(handled.load(Relaxed), before);
        });
    }
}

#[test]
fn lease_expiry_wins_against_a_future_that_exhausts_the_budget() {
    simulate(async |net| {
        let ([host, _], [a, _b]) = start(&net, voter).await;
        let guard = a.lock("l").lock().await.unwrap();
        host.pause(secs(60));
        let began = net.elapsed();
        let busy = async {
            for _ in 0..30_000 {
                consume_budget().await;
                compute(ms(1));
            }
        };
        select(pin!(busy), pin!(guard.lost())).await;
        assert!(net.elapsed() - began < LEASE + secs(1));
    });
}
