//! Requests and replies take turns with other routes, and replies are bounded.

use super::direct::on_both_transports_with;
use super::routes_metric;
use crate::simulated::{begin, join, ms, secs, simulate};
use bytes::Bytes;
use futures_util::future::join_all;
use rgroups::rpc::{CallError, CallOptions, Method, RpcError, Wait};
use rgroups::{Channel, ChannelBuilder, Config, Flags};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::time::{sleep, timeout};

/// Returns this many bytes.
const DOWNLOAD: Method<usize, Bytes> = Method::new("download").limit(4);
const UPLOAD: Method<Bytes, usize> = Method::new("upload");
const PING: Method<(), ()> = Method::new("ping");

/// Serves these methods, and counts the bytes that the handlers have produced.
fn serve(builder: ChannelBuilder, produced: &Arc<AtomicUsize>) -> ChannelBuilder {
    let produced = Arc::clone(produced);
    let builder = builder.serve(UPLOAD, |_, data: Bytes| async move { Ok(data.len()) });
    builder.serve(PING, |_, ()| async { Ok(()) }).serve(DOWNLOAD, move |_, len| {
        produced.fetch_add(len, Relaxed);
        async move { Ok(Bytes::from(vec![7; len])) }
    })
}

async fn assert_prompt_ping(caller: &Channel, server: &Channel) {
    let ping = timeout(ms(100), caller.call(server.address(), PING, &())).await;
    assert_eq!(ping, Ok(Ok(())));
}

#[test]
fn replies_are_produced_at_the_rate_of_the_link_and_delay_no_other_method() {
    assert_replies_are_paced(Flags::empty());
}

#[test]
fn replies_to_unreliable_requests_are_produced_at_the_rate_of_the_link() {
    assert_replies_are_paced(Flags::NO_RELIABILITY);
}

fn assert_replies_are_paced(flags: Flags) {
    const LEN: usize = 200_000;
    let produced = Arc::default();
    on_both_transports_with(
        |builder| serve(builder, &produced),
        async |net, _, [a, b, c]| {
            net.set_link_rate(Some(100_000_000));
            produced.store(0, Relaxed);
            let (began, received) = (net.elapsed(), AtomicUsize::new(0));
            let download = async |_| {
                let options = CallOptions::default().with_flags(flags);
                let reply =
                    a.call_with(b.address(), DOWNLOAD, &LEN, options).await.expect("a reply");
                received.fetch_add(reply.len(), Relaxed);
            };
            let watch = async {
                while received.load(Relaxed) < 250 * LEN {
                    let backlog = produced.load(Relaxed) - received.load(Relaxed);
                    assert!(backlog < 8_000_000, "{backlog} bytes of replies are held");
                    assert_prompt_ping(&a, &b).await;
                    sleep(ms(100)).await;
                    let small = timeout(ms(100), c.call(b.address(), DOWNLOAD, &1)).await;
                    produced.fetch_sub(small.expect("prompt").expect("a reply").len(), Relaxed);
                }
            };
            tokio::join!(join_all((0..250).map(download)), watch);
            // The link needs 4 s.
            assert!(net.elapsed() - began < secs(5), "{:?}", net.elapsed() - began);
        },
    );
}

#[test]
fn reply_is_not_sent_after_its_deadline() {
    let produced = Arc::default();
    on_both_transports_with(
        |builder| serve(builder, &produced),
        async |net, _, [a, b, _c]| {
            net.set_link_rate(Some(10_000_000));
            let options = CallOptions::default().with_timeout(secs(1));
            assert!(a.call_with(b.address(), DOWNLOAD, &20_000_000, options).await.is_err());
            sleep(ms(200)).await;
            assert_eq!(routes_metric(&b, "unsent_reply_bytes").await, 0);
            assert_eq!(routes_metric(&b, "expired_replies").await, 1);
            assert_eq!(a.call(b.address(), DOWNLOAD, &100_000).await.unwrap().len(), 100_000);
        },
    );
}

#[test]
fn methods_with_full_windows_delay_no_other_method() {
    const STUCK: [Method<Bytes, ()>; 3] =
        [Method::new("one").limit(1), Method::new("two").limit(1), Method::new("three").limit(1)];
    let serve_all = |builder| {
        let hang = |builder: ChannelBuilder, method| {
            builder.serve(method, |_, _: Bytes| std::future::pending())
        };
        STUCK.into_iter().fold(serve(builder, &Arc::default()), hang)
    };
    on_both_transports_with(serve_all, async |_, _, [a, b, _c]| {
        let request = Bytes::from(vec![7; 50_000]);
        let options = CallOptions::default().with_timeout(secs(60));
        let methods = STUCK.into_iter().cycle().take(300);
        let calls =
            methods.map(|method| a.call_with(b.address(), method, &request, options.clone()));
        let _calls = begin(join_all(calls)).await;
        sleep(secs(2)).await;
        assert!(b.gauges().unconsumed_bytes < 5_000_000, "{:?}", b.gauges());
        assert_prompt_ping(&a, &b).await;
    });
}

#[test]
fn small_request_does_not_overtake_a_large_one_at_a_member_that_serves_in_order() {
    const LARGE: Method<Bytes, ()> = Method::new("large");
    const SMALL: Method<Bytes, ()> = Method::new("small");
    let lengths = Arc::new(Mutex::new(Vec::new()));
    let record = |builder: ChannelBuilder, method| {
        let lengths = Arc::clone(&lengths);
        builder.serve(method, move |_, request: Bytes| {
            lengths.lock().unwrap().push(request.len());
            async { Ok(()) }
        })
    };
    on_both_transports_with(
        |builder| record(record(builder, LARGE), SMALL).serve_in_order(),
        async |net, _, [a, b, _c]| {
            net.set_link_rate(Some(10_000_000));
            let one_way = CallOptions::default().with_wait(Wait::None);
            let large = Bytes::from(vec![7; 500_000]);
            a.call_many(b.address(), LARGE, &large, one_way).await.unwrap();
            a.call(b.address(), SMALL, &Bytes::new()).await.unwrap();
            assert_eq!(std::mem::take(&mut *lengths.lock().unwrap()), [500_000, 0]);
        },
    );
}

#[test]
fn request_runs_although_very_many_later_ones_have_overtaken_it() {
    on_both_transports_with(
        |builder| serve(builder, &Arc::default()),
        async |net, _, [a, b, _c]| {
            net.set_link_rate(Some(100_000_000));
            let data = Bytes::from(vec![7; 10_000_000]);
            let mut upload = begin(a.call(b.address(), UPLOAD, &data)).await;
            for _ in 0..9 {
                let pings = join_all((0..1_000).map(|_| a.call(b.address(), PING, &()))).await;
                assert!(pings.iter().all(Result::is_ok));
            }
            assert!(timeout(ms(1), &mut upload).await.is_err(), "it was not overtaken");
            assert_eq!(upload.await, Ok(data.len()));
        },
    );
}

#[test]
fn shutdown_refuses_a_request_that_a_later_one_has_overtaken() {
    on_both_transports_with(
        |builder| serve(builder, &Arc::default()),
        async |net, _, [a, b, _c]| {
            net.set_link_rate(Some(10_000_000));
            let (server, data) = (b.address(), Bytes::from(vec![7; 5_000_000]));
            let upload = begin(a.call(server, UPLOAD, &data)).await;
            a.call(server, PING, &()).await.unwrap();
            let (result, shutdown) = tokio::join!(upload, b.shutdown(secs(10)));
            shutdown.unwrap();
            assert_eq!(result, Err(CallError::Rpc(RpcError::ShuttingDown(server))));
        },
    );
}

#[test]
fn replies_to_totally_ordered_calls_are_bounded_and_keep_the_calls_in_order() {
    assert_ordered_replies_are_bounded(Config::tcp([]), 2_000_000);
    assert_ordered_replies_are_bounded(Config::udp(), 4_000_000);
}

fn assert_ordered_replies_are_bounded(config: Config, max_credits: u64) {
    const LEN: usize = 200_000;
    const NUMBERED: Method<usize, Bytes> = Method::new("numbered").limit(1);
    simulate(async |net| {
        let config = config.with_total_order().expect("valid");
        let builder = |name| net.host(name).builder_with(config.clone());
        let started = Arc::<Mutex<Vec<usize>>>::default();
        let log = Arc::clone(&started);
        let server = builder("server").serve(NUMBERED, move |_, number| {
            log.lock().expect("not poisoned").push(number);
            async {
                sleep(ms(1)).await;
                Ok(Bytes::from(vec![7; LEN]))
            }
        });
        let (server, caller) = (join(server).await, join(builder("caller")).await);
        net.set_link_rate(Some(100_000_000));
        let calls = join_all((0..200).map(async |number| caller.call_all(NUMBERED, &number).await));
        let watch = async {
            while started.lock().expect("not poisoned").len() < 200 {
                let unsent = routes_metric(&server, "unsent_reply_bytes").await;
                assert!(unsent < 2 * max_credits, "{unsent} bytes of replies are held");
                sleep(ms(50)).await;
            }
        };
        let (results, ()) = tokio::join!(calls, watch);
        for responses in results {
            let (member, reply) = responses.expect("sent").into_iter().next().expect("a target");
            assert_eq!((member, reply.expect("a reply").len()), (server.address(), LEN));
        }
        assert_eq!(*started.lock().expect("not poisoned"), Vec::from_iter(0..200));
    });
}

/// How the calls of the second half of an overload have ended.
#[derive(Debug, Default)]
struct Overload {
    succeeded: usize,
    refused: usize,
}

/// Requests replies for 30 s at twice the rate of the link, which carries 187 of them in half of that time.
fn overload_link(config: &Config, timeout_ms: u64, cancels: bool, in_order: bool) -> Overload {
    let result = Arc::<Mutex<Overload>>::default();
    simulate(async |net| {
        net.set_mtu(1_500);
        let builder = |name| net.host(name).builder_with(config.clone());
        let mut server = serve(builder("server"), &Arc::default());
        if in_order {
            server = server.serve_in_order();
        }
        let (server, caller) = (join(server).await, join(builder("caller")).await);
        net.set_link_rate(Some(10_000_000));
        let options =
            CallOptions::default().with_timeout(ms(if cancels { 10_000 } else { timeout_ms }));
        for number in 0..750 {
            if number == 375 {
                *result.lock().expect("not poisoned") = Overload::default();
            }
            let (caller, to) = (caller.clone(), server.address());
            let (result, options) = (Arc::clone(&result), options.clone());
            tokio::spawn(async move {
                let call = caller.call_with(to, DOWNLOAD, &100_000, options);
                match timeout(ms(timeout_ms), call).await {
                    Ok(Ok(_)) => result.lock().expect("not poisoned").succeeded += 1,
                    Ok(Err(error)) if !error.may_have_applied() => {
                        result.lock().expect("not poisoned").refused += 1
                    }
                    _ => {}
                }
            });
            sleep(ms(40)).await;
        }
    });
    std::mem::take(&mut result.lock().expect("not poisoned"))
}

#[test]
fn method_whose_replies_overload_the_link_works_at_its_capacity() {
    let mut results = Vec::new();
    for (timeout_ms, cancels, in_order) in [
        (500, false, false),
        (1_000, false, true),
        (3_000, false, false),
        (3_000, true, false),
        (3_000, false, true),
        (1_000, true, false),
    ] {
        for config in [Config::tcp([]), Config::udp()] {
            results.push(overload_link(&config, timeout_ms, cancels, in_order));
        }
    }
    assert!(results.iter().all(|result| result.succeeded >= 150), "{results:?}");
}

#[test]
fn requests_that_keep_waiting_for_earlier_replies_are_refused() {
    for config in [Config::tcp([]), Config::udp()] {
        let result = overload_link(&config, 10_000, false, false);
        assert!(result.succeeded >= 150 && result.refused >= 150, "{result:?}");
    }
}
