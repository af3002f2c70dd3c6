//! The building blocks for services: join hooks, background tasks and annotations.

use crate::simulated::{begin, join, ms, secs, simulate, size, until};
use rgroups::rpc::{CallError, Method, RpcError};
use rgroups::{Channel, CloseError, ConnectError};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use tokio::time::sleep;

/// Starts a task that keeps the member in the group until it drains.
async fn keep_alive(channel: Channel) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    channel.clone().spawn(async move {
        channel.draining().await;
        drop(channel);
    });
    Ok(())
}

#[test]
fn member_leaves_if_a_hook_fails_or_is_cancelled() {
    simulate(async |net| {
        let a = join(net.host("A").builder()).await;
        let builder = net.host("B").builder().on_join(keep_alive);
        let failing = builder.clone().on_join(async |_| Err("no licence".into()));
        let error = failing.join("test").await.unwrap_err();
        assert!(matches!(error, ConnectError::Hook { .. }));
        assert_eq!(error.to_string(), "failed to join cluster \"test\": no licence");
        until(|| size(&a) == 1).await;

        let hanging = builder.on_join(|_| std::future::pending());
        tokio::select! {
            biased;
            _ = hanging.join("test") => panic!("the join has not waited for its hook"),
            () = async { until(|| size(&a) == 2).await; sleep(secs(2)).await } => {}
        }
        until(|| size(&a) == 1).await;
    });
}

#[test]
fn shutdown_waits_for_a_guard_until_its_timeout() {
    simulate(async |net| {
        let a = join(net.host("A").builder()).await;
        let guard = a.delay_shutdown();
        let draining = begin(a.draining()).await;
        let shutdown = begin(a.shutdown(secs(10))).await;
        draining.await;
        assert!(a.is_open());
        drop(guard);
        assert_eq!(shutdown.await, Ok(()));

        let b = join(net.host("B").builder()).await;
        let _guard = b.delay_shutdown();
        assert_eq!(b.shutdown(secs(4)).await, Err(CloseError::Abandoned { running: 1 }));
    });
}

#[test]
fn member_accepts_calls_while_a_guard_delays_its_drain() {
    const PING: Method<(), ()> = Method::new("ping");
    for drops_guard in [true, false] {
        simulate(async |net| {
            let caller = join(net.host("caller").builder()).await;
            let a = join(net.host("A").builder().serve(PING, async |_, ()| Ok(()))).await;
            let (drain_guard, shutdown_guard) = (a.delay_drain(), a.delay_shutdown());
            drop(begin(drain_guard.shutdown_requested()).await);

            // The drain has 9 s, of which the guard can take 6 s.
            let shutdown = tokio::spawn({
                let a = a.clone();
                async move { a.shutdown(secs(11)).await }
            });
            assert_eq!(drain_guard.shutdown_requested().await, secs(6));
            sleep(secs(5)).await;
            assert_eq!(caller.call(a.address(), PING, &()).await, Ok(()));

            if drops_guard {
                drop(drain_guard);
                sleep(ms(100)).await;
            } else {
                sleep(ms(1_100)).await;
                assert_eq!(drain_guard.shutdown_requested().await, secs(0));
            }
            let refusal = CallError::Rpc(RpcError::ShuttingDown(a.address()));
            assert_eq!(caller.call(a.address(), PING, &()).await, Err(refusal));
            drop(shutdown_guard);
            assert_eq!(shutdown.await.unwrap(), Ok(()));
        });
    }
}

#[test]
fn delayed_drain_does_not_extend_the_timeout() {
    simulate(async |net| {
        let a = join(net.host("A").builder()).await;
        let (_guards, began) = ((a.delay_drain(), a.delay_shutdown()), net.elapsed());
        assert_eq!(a.shutdown(secs(11)).await, Err(CloseError::Abandoned { running: 1 }));
        assert!((secs(9)..secs(10)).contains(&(net.elapsed() - began)));
    });
}

#[test]
fn task_pauses_and_crashes_with_its_host() {
    simulate(async |net| {
        let host = net.host("A");
        let channel = join(host.builder()).await;
        let (ticks, began) = (Arc::<AtomicU32>::default(), channel.uptime());
        let (counter, own) = (Arc::clone(&ticks), channel.clone());
        channel.spawn(async move {
            loop {
                own.sleep(secs(1)).await;
                counter.fetch_add(1, SeqCst);
            }
        });
        sleep(ms(2_500)).await;
        assert_eq!(channel.uptime() - began, ms(2_500));
        host.pause(secs(5));
        sleep(secs(4)).await;
        host.crash();
        sleep(secs(5)).await;
        assert_eq!(ticks.load(SeqCst), 2);
    });
}

#[test]
fn annotations_are_reported_and_bounded() {
    simulate(async |net| {
        let a = join(net.host("A").builder()).await;
        let large = "x".repeat(9_000);
        for value in ["old", &large, &large] {
            a.annotate("first", Some(value)).unwrap();
        }
        a.annotate("second", Some(&large)).unwrap_err();
        a.annotate("first", None).unwrap();
        a.annotate("second", Some("new")).unwrap();
        let annotations = a.monitor().report().await.unwrap().annotations;
        assert_eq!(annotations, [("second".to_owned(), "new".to_owned())].into());
    });
}
