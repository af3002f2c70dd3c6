//! Requests that exceed the rate of the link to their target.

use crate::simulated::{LEASE, join, ms, secs, simulate};
use bytes::Bytes;
use futures_util::future::join_all;
use rgroups::rpc::{CallOptions, Method, RoutedOptions, Wait};
use rgroups::security::ClusterKey;
use rgroups::shards::Shards;
use rgroups::testing::TestNet;
use rgroups::{Channel, ChannelBuilder, Config};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Takes the number of the call, and data.
const UPLOAD: Method<(usize, Bytes), ()> = Method::new("upload");
/// The link carries 12 requests of this size a second.
const LEN: usize = 100_000;
const CALLS: usize = 500;
/// Gives a load of twice the link's rate, for 20 s.
const INTERVAL: Duration = ms(40);
/// Four fifths of what the link carries during the second half of the calls.
const MIN_SUCCESSES: usize = 100;

/// The numbers of the calls that have started, in order.
type Started = Arc<Mutex<Vec<usize>>>;

fn request(number: usize) -> (usize, Bytes) {
    (number, vec![7; LEN].into())
}

fn builder(net: &TestNet, name: &str, config: &Config) -> ChannelBuilder {
    net.host(name).builder_with(config.clone()).cluster_key(ClusterKey::from_bytes([7; 32]))
}

/// Runs `test` with a caller and a server on TCP and on UDP, with a key and links of 10 Mbit/s.
fn on_slow_link(in_order: bool, test: impl AsyncFn(Channel, Channel, Started)) {
    for config in [Config::tcp([]), Config::udp()] {
        simulate(async |net| {
            net.enable_checks();
            net.set_mtu(1_500);
            let started = Started::default();
            let log = Arc::clone(&started);
            let mut server =
                builder(&net, "server", &config).serve(UPLOAD, move |_, (number, _)| {
                    log.lock().expect("not poisoned").push(number);
                    async { Ok(()) }
                });
            if in_order {
                server = server.serve_in_order();
            }
            let (server, caller) =
                (join(server).await, join(builder(&net, "caller", &config)).await);
            net.set_link_rate(Some(10_000_000));
            test(caller, server, started).await;
        });
    }
}

/// Starts the calls at a steady rate, and returns their results.
async fn overload<F: Future<Output: Send> + Send + 'static>(
    call: impl Fn(usize) -> F,
) -> Vec<F::Output> {
    let mut calls = Vec::new();
    for number in 0..CALLS {
        calls.push(tokio::spawn(call(number)));
        sleep(INTERVAL).await;
    }
    join_all(calls).await.into_iter().map(|result| result.expect("no panic")).collect()
}

#[test]
fn requests_that_overload_the_link_are_served_at_its_capacity_and_in_order() {
    for (timeout_ms, cancels, in_order) in
        [(1_000, false, false), (4_000, false, true), (2_000, true, false)]
    {
        on_slow_link(in_order, async |caller, server, started| {
            let options =
                CallOptions::default().with_timeout(ms(if cancels { 60_000 } else { timeout_ms }));
            let results = overload(|number| {
                let (caller, to, options) = (caller.clone(), server.address(), options.clone());
                async move {
                    let args = request(number);
                    timeout(ms(timeout_ms + 1), caller.call_with(to, UPLOAD, &args, options)).await
                }
            })
            .await;
            let started = started.lock().unwrap();
            assert!(started.is_sorted());
            let mut succeeded = 0;
            for (number, result) in results.iter().enumerate().skip(CALLS / 2) {
                match result {
                    Ok(Ok(())) => succeeded += 1,
                    Ok(Err(error)) if !error.may_have_applied() => {
                        assert!(!started.contains(&number))
                    }
                    _ => {}
                }
            }
            println!("timeout {timeout_ms}, {cancels}, {in_order}: {succeeded} succeeded");
            assert!(succeeded >= MIN_SUCCESSES, "{succeeded}");
        });
    }
}

#[test]
fn burst_of_requests_may_use_all_of_its_timeout() {
    on_slow_link(false, async |caller, server, _| {
        // The link needs more than 8 s of the 10.
        let calls =
            (0..100).map(async |n| caller.call(server.address(), UPLOAD, &request(n)).await);
        let results = join_all(calls).await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
    });
}

#[test]
fn one_way_calls_among_overloading_requests_all_run_in_order() {
    on_slow_link(true, async |caller, server, started| {
        let results = overload(|number| {
            let (caller, to) = (caller.clone(), server.address());
            async move {
                if number % 10 == 0 {
                    let one_way = CallOptions::default().with_wait(Wait::None);
                    let args = (number, Bytes::new());
                    caller.call_many(to, UPLOAD, &args, one_way).await.expect("accepted");
                    return false;
                }
                let options = CallOptions::default().with_timeout(secs(3));
                caller.call_with(to, UPLOAD, &request(number), options).await.is_ok()
            }
        })
        .await;
        sleep(secs(5)).await;
        let started = started.lock().unwrap();
        assert!(started.is_sorted(), "{started:?}");
        assert_eq!(started.iter().filter(|number| *number % 10 == 0).count(), CALLS / 10);
        let succeeded = results[CALLS / 2..].iter().filter(|is_ok| **is_ok).count();
        assert!(succeeded >= MIN_SUCCESSES, "{succeeded}");
    });
}

#[test]
fn calls_by_key_that_overload_the_link_are_served_at_its_capacity() {
    const FILES: Shards<usize> = Shards::new("files", 8);
    for config in [Config::tcp([]), Config::udp()] {
        simulate(async |net| {
            net.set_mtu(1_500);
            let host = FILES.host(async |_| Ok(()), async |_, _| Ok(()));
            let host = host.serve(UPLOAD, async |_, _, _, _| Ok(()));
            let _host = join(host.add_to(builder(&net, "host", &config).voters(1))).await;
            let client = FILES.client(&join(builder(&net, "caller", &config).store_client()).await);
            sleep(LEASE * 2).await;
            net.set_link_rate(Some(10_000_000));
            let results = overload(|number| {
                let (client, options) =
                    (client.clone(), RoutedOptions::default().with_timeout(secs(3)));
                async move { client.call_with(&number, UPLOAD, &request(number), options).await }
            })
            .await;
            let succeeded = results[CALLS / 2..].iter().filter(|result| result.is_ok()).count();
            assert!(succeeded >= MIN_SUCCESSES, "{succeeded}");
        });
    }
}
