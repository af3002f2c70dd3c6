//! Admission control of RPC, and the requests that a target discards.

use crate::random_network::Network;
use crate::simulated::{begin, join, ms, secs, simulate, size, start, until};
use futures_util::future::join_all;
use rgroups::rpc::{CallError, CallOptions, Method, RpcError, Wait};
use rgroups::{Address, Channel, ChannelBuilder, Config};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Takes a number, the milliseconds for which the handler waits, and padding.
const JOB: Method<(u64, u64, String), ()> = Method::new("job");
/// Calls [`JOB`] at its own member, and then waits for 30 ms.
const FRONT: Method<(u64, u64, String), ()> = Method::new("front");

/// The numbers of the jobs that have started, in order.
#[derive(Clone, Default)]
struct Started(Arc<Mutex<Vec<u64>>>);

impl Started {
    fn serve(&self, builder: ChannelBuilder, limit: usize) -> ChannelBuilder {
        let started = self.clone();
        let builder = builder.serve(JOB.limit(limit), move |_, (number, millis, _)| {
            started.0.lock().expect("not poisoned").push(number);
            async move {
                sleep(ms(millis)).await;
                Ok(())
            }
        });
        builder.serve(FRONT, |caller, job| async move {
            let channel = caller.channel();
            let options = within(caller.remaining());
            let result = channel.call_with(channel.address(), JOB, &job, options).await;
            result.map_err(|error| error.to_string())?;
            sleep(ms(30)).await;
            Ok(())
        })
    }

    fn numbers(&self) -> Vec<u64> {
        self.0.lock().expect("not poisoned").clone()
    }
}

fn within(timeout: Duration) -> CallOptions {
    CallOptions::default().with_timeout(timeout)
}

async fn call(
    from: &Channel,
    to: Address,
    number: u64,
    millis: u64,
    timeout: Duration,
) -> Result<(), CallError<String>> {
    from.call_with(to, JOB, &(number, millis, String::new()), within(timeout)).await
}

/// A method with a capacity of `slots` calls per `millis`, and the load on it.
#[derive(Clone, Copy, Debug)]
struct Load {
    slots: u64,
    millis: u64,
    percent: u64,
    attempts: u64,
    is_nested: bool,
    is_in_order: bool,
    /// Whether the handlers' times range from a fifth of their mean to almost twice that.
    is_variable: bool,
}

impl Load {
    const BASE: Self = Self {
        slots: 3,
        millis: 120,
        percent: 150,
        attempts: 1,
        is_nested: false,
        is_in_order: false,
        is_variable: false,
    };
    const TIMEOUT: Duration = ms(900);
    const DURATION: Duration = secs(12);

    /// Requires 80 % of the capacity during the load, early refusals, and normal service two timeouts later.
    fn check(self) {
        simulate(async |net| {
            let started = Started::default();
            let serve = |builder: ChannelBuilder| {
                if self.is_in_order {
                    started.serve(builder.serve_in_order(), 1_024)
                } else {
                    started.serve(builder, self.slots as usize)
                }
            };
            let (_, [a, b]) = start(&net, serve).await;
            let began = Instant::now();
            let capacity = Self::DURATION.as_millis() as u64 * self.slots / self.millis;
            let count = capacity * self.percent / 100;
            let calls = (0..count).map(|number| {
                let due = began + Self::DURATION * number as u32 / count as u32;
                tokio::spawn(self.offer(a.clone(), b.address(), number, due))
            });
            let results: Vec<_> = join_all(calls).await.into_iter().map(Result::unwrap).collect();

            let end = began + Self::DURATION;
            let served = results.iter().filter(|(result, _, at)| result.is_ok() && *at <= end);
            let served = served.count() as u64;
            assert!(served * 100 >= capacity * 80, "{self:?}: {served} of {capacity}");
            let steady = &results[results.len() * 3 / 4..];
            let failed = steady.iter().filter(|(result, ..)| result.is_err());
            let late = failed.clone().filter(|(_, took, _)| *took > Self::TIMEOUT / 2).count();
            assert!(late * 10 <= failed.count(), "{self:?}: {late} late failures");
            if self.is_in_order {
                assert!(started.numbers().is_sorted());
            }

            sleep_until(end + Self::TIMEOUT * 2).await;
            let rounds = Self::TIMEOUT.as_millis() as u64 * 9 / 10 / self.millis;
            let burst = (0..rounds * self.slots)
                .map(|number| call(&a, b.address(), number, self.millis, Self::TIMEOUT));
            assert!(join_all(burst).await.iter().all(Result::is_ok), "{self:?}");
        });
    }

    /// Returns the result of the last attempt, its duration and its end.
    async fn offer(
        self,
        from: Channel,
        to: Address,
        number: u64,
        due: Instant,
    ) -> (Result<(), CallError<String>>, Duration, Instant) {
        let method = if self.is_nested { FRONT } else { JOB };
        let fifths = if self.is_variable { 1 + number * number / 7 % 9 } else { 5 };
        let job = (number, self.millis * fifths / 5, String::new());
        sleep_until(due).await;
        let mut attempts = 0;
        loop {
            let began = Instant::now();
            let result = from.call_with(to, method, &job, within(Self::TIMEOUT)).await;
            attempts += 1;
            if result.is_ok() || attempts == self.attempts {
                return (result, began.elapsed(), Instant::now());
            }
        }
    }
}

#[test]
fn overloaded_method_works_at_its_capacity() {
    for percent in [110, 200, 1_000] {
        Load { percent, ..Load::BASE }.check();
        Load { percent, is_variable: true, ..Load::BASE }.check();
        Load { percent, slots: 1, millis: 400, ..Load::BASE }.check();
    }
}

#[test]
fn retries_do_not_reduce_the_work_of_an_overloaded_method() {
    for percent in [110, 1_000] {
        Load { percent, attempts: 3, ..Load::BASE }.check();
    }
}

#[test]
fn overloaded_method_serves_nested_calls_in_time() {
    for (percent, attempts) in [(110, 1), (110, 3), (1_000, 1), (1_000, 2)] {
        Load { percent, attempts, is_nested: true, ..Load::BASE }.check();
    }
}

#[test]
fn overloaded_caller_keeps_its_order() {
    for percent in [110, 1_000] {
        Load { percent, slots: 1, is_in_order: true, ..Load::BASE }.check();
    }
}

#[test]
fn burst_that_fits_its_deadlines_is_not_refused() {
    simulate(async |net| {
        let started = Started::default();
        let (_, [a, b]) = start(&net, |builder| started.serve(builder, 2)).await;
        // Slow calls before the burst, and a hasty caller beside it, must not count against it.
        join_all((0..20).map(|number| call(&a, b.address(), number, 3_000, secs(60)))).await;
        let burst = join_all((0..390).map(|number| call(&a, b.address(), number, 50, secs(10))));
        let hasty = async {
            sleep(secs(3)).await;
            call(&a, b.address(), 0, 50, ms(500)).await
        };
        let (burst, hasty) = tokio::join!(burst, hasty);
        assert!(burst.iter().all(Result::is_ok));
        assert_eq!(hasty, Err(RpcError::Overloaded(b.address()).into()));
    });
}

#[test]
fn burst_that_waits_for_credit_is_not_refused() {
    simulate(async |net| {
        let started = Started::default();
        let (_, [a, b]) = start(&net, |builder| started.serve(builder, 1)).await;
        let job = (0, 1_000, "x".repeat(700_000));
        let burst = join_all((0..9).map(|_| a.call(b.address(), JOB, &job))).await;
        assert!(burst.iter().all(Result::is_ok), "{burst:?}");
    });
}

#[test]
fn running_requests_return_their_credit_up_to_a_budget() {
    simulate(async |net| {
        let started = Started::default();
        let (_, [a, b]) = start(&net, |builder| started.serve(builder, 1_024)).await;
        let job = (0, 20_000, "x".repeat(2_000_000));
        let calls = (0..40).map(|_| a.call_with(b.address(), JOB, &job, within(secs(60))));
        let calls = begin(join_all(calls)).await;
        sleep(secs(10)).await;
        // The budget of 64 MB has room for 31, and the route window for one more.
        assert_eq!(started.numbers().len(), 32);
        assert!(calls.await.iter().all(Result::is_ok));
    });
}

#[test]
fn running_one_way_calls_return_their_credit_up_to_a_budget() {
    // The budget has room for 31. The route window has room for one more, which runs or waits.
    for (limit, running, accepted) in [(1_024, 32, 32), (5, 5, 6)] {
        simulate(async |net| {
            let started = Started::default();
            let (_, [a, b]) = start(&net, |builder| started.serve(builder, limit)).await;
            let job = (0, 600_000, "x".repeat(2_000_000));
            let one_way = within(secs(5)).with_wait(Wait::None);
            let mut count = 0;
            while a.call_many(b.address(), JOB, &job, one_way.clone()).await.is_ok() {
                count += 1;
                assert!(count <= accepted, "the caller is not blocked");
            }
            assert_eq!((started.numbers().len(), count), (running, accepted));
        });
    }
}

#[test]
fn flush_awaits_the_result_of_a_one_way_call_that_has_returned_its_credit() {
    const CHECK: Method<(bool, String), ()> = Method::new("check");
    simulate(async |net| {
        net.enable_checks();
        let serve = |builder: ChannelBuilder| {
            builder.serve(CHECK, |_, (succeeds, _)| async move {
                sleep(secs(10)).await;
                if succeeds { Ok(()) } else { Err("deliberate failure".to_owned()) }
            })
        };
        let config = Network::default().preset_for_store();
        let a = join(net.host("A").builder_with(config.clone())).await;
        let b = join(serve(net.host("B").builder_with(config))).await;
        until(|| size(&a) == 2).await;
        let one_way = within(secs(1)).with_wait(Wait::None);
        for (succeeds, failed) in [(true, vec![]), (false, vec![b.address()])] {
            let began = Instant::now();
            for succeeds in [true, true, succeeds, true] {
                let args = (succeeds, "x".repeat(2_000_000));
                let all = rgroups::rpc::Targets::All;
                a.call_many(all, CHECK, &args, one_way.clone()).await.unwrap();
            }
            assert_eq!(a.flush(Some(secs(30))).await.unwrap().failed, failed);
            assert!((secs(10)..secs(12)).contains(&began.elapsed()), "{:?}", began.elapsed());
        }
        net.check_at_rest().await;
    });
}

#[test]
fn waiting_request_is_discarded_if_its_caller_cancels_leaves_or_crashes() {
    for ending in ["cancel", "leave", "crash"] {
        simulate(async |net| {
            let started = Started::default();
            let ([host, _, _], [a, b, c]) = start(&net, |builder| started.serve(builder, 1)).await;
            let running = begin(call(&c, b.address(), 0, 30_000, secs(100))).await;
            let calls = (1..6).map(|number| call(&a, b.address(), number, 0, secs(100)));
            let calls = begin(join_all(calls)).await;
            let one_way = within(secs(1)).with_wait(Wait::None);
            a.call_many(b.address(), JOB, &(6, 0, String::new()), one_way).await.unwrap();
            let other = begin(call(&c, b.address(), 7, 0, secs(100))).await;
            match ending {
                "cancel" => drop(calls),
                "leave" => a.shutdown(secs(5)).await.unwrap(),
                _ => host.crash(),
            }
            assert_eq!(tokio::join!(running, other), (Ok(()), Ok(())));
            let mut numbers = started.numbers();
            numbers.sort_unstable();
            assert_eq!(numbers, [0, 6, 7], "{ending}");
        });
    }
}

#[test]
fn call_that_returns_early_still_runs_at_slower_targets() {
    simulate(async |net| {
        let (slow, fast) = (Started::default(), Started::default());
        let b = join(slow.serve(net.host("B").builder(), 1)).await;
        let c = join(fast.serve(net.host("C").builder(), 1)).await;
        let a = join(net.host("A").builder()).await;
        let _running = begin(call(&c, b.address(), 0, 3_000, secs(10))).await;
        let first = within(secs(10)).with_wait(Wait::First);
        let targets = vec![b.address(), c.address()];
        a.call_many(targets, JOB, &(1, 0, String::new()), first).await.unwrap();
        a.close().await.unwrap();
        sleep(secs(5)).await;
        assert_eq!(slow.numbers(), [0, 1]);
    });
}

#[test]
fn totally_ordered_calls_run_at_every_member_despite_overload_and_cancellation() {
    simulate(async |net| {
        let (slow, fast) = (Started::default(), Started::default());
        let builder = |name| net.host(name).builder_with(Config::udp().with_total_order().unwrap());
        let a = join(fast.serve(builder("A"), 1_024)).await;
        let _b = join(slow.serve(builder("B"), 1)).await;
        until(|| size(&a) == 2).await;
        for number in 0..60 {
            let job = (number, 300, String::new());
            let call = a.call_many(rgroups::rpc::Targets::All, JOB, &job, within(secs(1)));
            assert!(timeout(ms(50), call).await.is_err());
        }
        sleep(secs(30)).await;
        assert_eq!(fast.numbers(), Vec::from_iter(0..60));
        assert_eq!(slow.numbers(), fast.numbers());
    });
}

#[test]
fn time_in_transit_counts_against_the_deadline_even_of_a_first_call() {
    for config in [Config::udp(), Config::tcp([])] {
        simulate(async |net| {
            let started = Started::default();
            let [host_a, host_b] = net.hosts(["A", "B"]);
            let b = join(started.serve(host_b.builder_with(config.clone()), 1_024)).await;
            sleep(secs(100)).await;
            let a = join(host_a.builder_with(config.clone())).await;
            sleep(secs(30)).await;
            net.partition([&host_a], [&host_b]);
            let patient = begin(call(&a, b.address(), 0, 0, secs(10))).await;
            let error = call(&a, b.address(), 1, 0, secs(2)).await.unwrap_err();
            assert!(error.may_have_applied(), "{error}");
            sleep(ms(100)).await;
            net.heal();
            assert_eq!(patient.await, Ok(()));
            sleep(secs(5)).await;
            assert_eq!(started.numbers(), [0]);
        });
    }
}

#[test]
fn method_works_at_its_capacity_for_callers_that_cancel_before_their_deadline() {
    for percent in [110, 300, 1_000] {
        simulate(async |net| {
            let started = Started::default();
            let (_, [a, b]) = start(&net, |builder| started.serve(builder, 4)).await;
            let (began, duration, capacity) = (Instant::now(), secs(20), 800);
            let count = capacity * percent / 100;
            let calls = (0..count).map(|number| {
                let (from, to) = (a.clone(), b.address());
                tokio::spawn(async move {
                    sleep_until(began + duration * number / count).await;
                    let result = timeout(ms(500), call(&from, to, 0, 100, secs(30))).await;
                    result.is_ok_and(|result| result.is_ok())
                })
            });
            let results = join_all(calls).await;
            let second_half = &results[results.len() / 2..];
            let served = second_half.iter().filter(|result| matches!(result, Ok(true))).count();
            assert!(served as u32 >= capacity / 2 * 8 / 10, "{percent} %: {served} calls");

            sleep(secs(1)).await;
            let burst = (0..400).map(|number| call(&a, b.address(), number, 100, secs(30)));
            assert!(join_all(burst).await.iter().all(Result::is_ok));
        });
    }
}
