//! RPC handlers: concurrency limits, deadlines and one-way calls.

use super::pair;
use crate::simulated::{begin, ms, secs, simulate, start, until};
use futures_util::future::join_all;
use rgroups::rpc::{CallOptions, Method, RpcError, Wait};
use rgroups::{ChannelBuilder, Flags, Message, SendError};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::sleep;

/// Sleeps for this many seconds.
const SLEEP: Method<u64, ()> = Method::new("sleep");

/// Counts the handlers that have started and finished.
#[derive(Default)]
struct Progress {
    started: AtomicUsize,
    finished: AtomicUsize,
}

impl Progress {
    fn serve(self: &Arc<Self>, builder: ChannelBuilder, method: Method<u64, ()>) -> ChannelBuilder {
        let progress = Arc::clone(self);
        builder.serve(method, move |_, seconds| {
            progress.started.fetch_add(1, Relaxed);
            let progress = Arc::clone(&progress);
            async move {
                sleep(secs(seconds)).await;
                progress.finished.fetch_add(1, Relaxed);
                Ok(())
            }
        })
    }
}

fn within(timeout: Duration) -> CallOptions {
    CallOptions::default().with_timeout(timeout)
}

fn one_way(timeout: Duration) -> CallOptions {
    within(timeout).with_wait(Wait::None)
}

#[test]
fn requests_beyond_the_limit_wait_and_do_not_block_other_methods() {
    const PING: Method<(), ()> = Method::new("ping");
    for (method, limit) in [(SLEEP.limit(3), 3), (SLEEP, 1_024)] {
        simulate(async |net| {
            let progress = Arc::new(Progress::default());
            let serve =
                |builder| progress.serve(builder, method).serve(PING, |_, ()| async { Ok(()) });
            let (_, [a, b]) = start(&net, serve).await;
            let calls = join_all((0..limit + 2).map(|_| a.call(b.address(), SLEEP, &2)));
            let calls = begin(calls).await;
            sleep(secs(1)).await;
            assert_eq!(a.call(b.address(), PING, &()).await, Ok(()));
            assert_eq!(progress.started.load(Relaxed), limit);
            assert!(calls.await.iter().all(Result::is_ok));
        });
    }
}

#[test]
fn handler_is_cancelled_at_the_deadline_unless_it_runs_to_completion() {
    for (method, finished) in [(SLEEP, 0), (SLEEP.run_to_completion(), 1)] {
        simulate(async |net| {
            let progress = Arc::new(Progress::default());
            let [a, b] = pair(&net, |builder| progress.serve(builder, method.limit(1))).await;
            let result = a.call_with(b.address(), SLEEP, &3, within(secs(2))).await;
            assert_eq!(result, Err(RpcError::Timeout { from: b.address(), sent: true }.into()));
            sleep(secs(5)).await;
            assert_eq!(progress.finished.load(Relaxed), finished);
            assert_eq!(a.call(b.address(), SLEEP, &0).await, Ok(()));
        });
    }
}

#[test]
fn hung_handlers_release_their_slots_and_credit_and_fail_a_flush() {
    simulate(async |net| {
        let progress = Arc::new(Progress::default());
        let [a, b] = pair(&net, |builder| progress.serve(builder, SLEEP.limit(16))).await;
        join_all((0..100).map(|_| a.call_all(SLEEP, &10_000))).await;
        assert_eq!(a.flush(Some(secs(5))).await.unwrap().failed, [b.address()]);
        assert_eq!(b.gauges().unconsumed_bytes, 0);
        assert_eq!(a.call(b.address(), SLEEP, &0).await, Ok(()));
    });
}

#[test]
fn expired_request_is_not_started() {
    for is_in_order in [false, true] {
        simulate(async |net| {
            let progress = Arc::new(Progress::default());
            let serve = |builder: ChannelBuilder| {
                if is_in_order {
                    progress.serve(builder.serve_in_order(), SLEEP)
                } else {
                    progress.serve(builder, SLEEP.limit(1).run_to_completion())
                }
            };
            let [a, b] = pair(&net, serve).await;
            let running = begin(a.call(b.address(), SLEEP, &4)).await;
            assert!(a.call_with(b.address(), SLEEP, &0, within(secs(1))).await.is_err());
            assert_eq!(running.await, Ok(()));
            assert_eq!(a.call(b.address(), SLEEP, &0).await, Ok(()));
            assert_eq!(progress.started.load(Relaxed), 2);
        });
    }
}

#[test]
fn one_way_calls_time_out_without_credit_and_all_accepted_ones_run() {
    simulate(async |net| {
        let progress = Arc::new(Progress::default());
        let [a, b] = pair(&net, |builder| progress.serve(builder, SLEEP.limit(100))).await;
        let mut accepted = 0;
        let error = loop {
            match a.call_many(b.address(), SLEEP, &12, one_way(secs(1))).await {
                Ok(_) => accepted += 1,
                Err(error) => break error,
            }
            assert!(accepted < 1_000, "the caller is never blocked");
        };
        assert_eq!(error, RpcError::Send(SendError::SlowMember { by: vec![b.address()] }));
        assert!(accepted > 500, "{accepted}");

        // With a third member, the call is not a multicast, which has its own credit.
        let _c = crate::simulated::join(net.host("C").builder_with(super::config())).await;
        let both = vec![a.address(), b.address()];
        let responses = a.call_many(both, SLEEP, &12, one_way(secs(1))).await.unwrap();
        let unsent = RpcError::Timeout { from: b.address(), sent: false };
        assert_eq!(responses.of(b.address()), Some(&Err(unsent.into())));

        until(|| progress.finished.load(Relaxed) >= accepted).await;
        assert_eq!(progress.started.load(Relaxed), accepted);
    });
}

#[test]
fn shutdown_runs_the_requests_that_wait_for_a_slot() {
    simulate(async |net| {
        let progress = Arc::new(Progress::default());
        let [a, b] = pair(&net, |builder| progress.serve(builder, SLEEP.limit(2))).await;
        for _ in 0..7 {
            a.call_many(b.address(), SLEEP, &1, one_way(secs(1))).await.unwrap();
        }
        sleep(ms(100)).await;
        assert_eq!(b.shutdown(secs(60)).await, Ok(()));
        assert_eq!(progress.finished.load(Relaxed), 7);
    });
}

#[test]
fn one_way_call_to_a_draining_member_either_runs_or_is_refused() {
    for is_multicast in [false, true] {
        simulate(async |net| {
            let progress = Arc::new(Progress::default());
            let [a, b] = pair(&net, |builder| progress.serve(builder, SLEEP)).await;
            let target = b.address();
            let closing = tokio::spawn(async {
                sleep(ms(50)).await;
                b.close().await
            });
            let mut accepted = 0;
            let mut refused = 0;
            while !closing.is_finished() {
                let to = if is_multicast { vec![a.address(), target] } else { vec![target] };
                match a.call_many(to, SLEEP, &1, one_way(secs(1))).await {
                    Ok(responses) => {
                        if responses.of(target) == Some(&Err(RpcError::NotAwaited(target).into())) {
                            accepted += 1;
                        }
                    }
                    Err(error) => {
                        assert_eq!(error, RpcError::ShuttingDown(target));
                        refused += 1;
                    }
                }
                sleep(ms(1)).await;
            }
            assert_eq!(closing.await.unwrap(), Ok(()));
            assert!(accepted > 20);
            assert_eq!(refused > 0, !is_multicast, "a call fails only if no target accepts it");
            assert_eq!(progress.finished.load(Relaxed), accepted);
        });
    }
}

#[test]
fn nested_calls_may_together_exceed_the_credit() {
    const STEPS: [Method<String, ()>; 5] =
        [Method::new("0"), Method::new("1"), Method::new("2"), Method::new("3"), Method::new("4")];
    simulate(async |net| {
        let serve = |mut builder: ChannelBuilder| {
            for (index, step) in STEPS.into_iter().enumerate() {
                builder = builder.serve(step, move |caller, text| async move {
                    let Some(next) = STEPS.get(index + 1) else { return Ok(()) };
                    let channel = caller.channel();
                    channel.call(channel.address(), *next, &text).await.map_err(|e| e.to_string())
                });
            }
            builder
        };
        let [_a, b] = pair(&net, serve).await;
        assert_eq!(b.call(b.address(), STEPS[0], &"x".repeat(55_000)).await, Ok(()));
    });
}

#[test]
fn unreliable_calls_that_wait_for_their_turn_stay_within_the_inbound_limit() {
    const LIMIT: usize = 10_000;
    simulate(async |net| {
        let progress = Arc::new(Progress::default());
        let serve = |builder: ChannelBuilder| {
            progress.serve(builder.serve_in_order().inbound_limit(LIMIT), SLEEP)
        };
        let [a, b] = pair(&net, serve).await;
        let options = one_way(secs(1)).with_flags(Flags::NO_RELIABILITY);
        for _ in 0..500 {
            a.call_many(b.address(), SLEEP, &100, options.clone()).await.unwrap();
            sleep(ms(10)).await;
        }
        let unconsumed = b.gauges().unconsumed_bytes;
        assert!(unconsumed > 0 && unconsumed <= LIMIT as u64, "{unconsumed} bytes");
        assert!(b.stats().dropped_over_inbound_limit > 400);
    });
}

#[test]
fn reliable_calls_without_flow_control_to_a_stuck_handler_are_bounded() {
    const STUCK: Method<String, ()> = Method::new("stuck").limit(1);
    const CALL_SIZE: usize = 50_000;
    /// What `ChannelBuilder::inbound_limit` reserves for each sender.
    const RESERVED: usize = 16_000_000 + 2 * super::CREDITS;
    simulate(async |net| {
        let serve = |builder: ChannelBuilder| {
            builder.inbound_limit(10_000).serve(STUCK, |_, _| std::future::pending())
        };
        let [a, b] = pair(&net, serve).await;
        let text = "x".repeat(CALL_SIZE);
        let options = one_way(secs(10)).with_flags(Flags::NO_FC);
        for _ in 0..RESERVED / CALL_SIZE + 20 {
            a.call_many(b.address(), STUCK, &text, options.clone()).await.unwrap();
            // The traffic of another route restores the caller's allowance.
            for _ in 0..5 {
                a.send(Message::unicast(b.address(), text.clone())).await.unwrap();
            }
        }
        sleep(secs(1)).await;
        let unconsumed = b.gauges().unconsumed_bytes;
        assert!(unconsumed <= RESERVED as u64, "{unconsumed} bytes");
        assert!(unconsumed >= (RESERVED - 3 * CALL_SIZE) as u64, "{unconsumed} bytes");
        assert!(b.stats().dropped_over_inbound_limit >= 20);
    });
}
