//! Calls to any worker.

use crate::simulated::{begin, join, ms, secs, simulate, size, until};
use bytes::Bytes;
use futures_util::future::join_all;
use rgroups::rpc::{CallError, Method, RoutedOptions, RpcError};
use rgroups::testing::{Host, TestNet};
use rgroups::{Channel, ChannelBuilder, Config, Headers};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Takes the number of a job, and returns the name of its worker.
type Job = Method<u32, String>;
const JOB: Job = Method::new("job").limit(4);
/// The same method, for a caller that does not know its limit.
const JOB_WITHOUT_LIMIT: Job = Method::new("job");

/// The jobs that have started, each with its worker.
#[derive(Clone, Default)]
struct Started(Arc<Mutex<Vec<(u32, String)>>>);

impl Started {
    fn serve(&self, builder: ChannelBuilder, time: Duration) -> ChannelBuilder {
        let started = self.clone();
        builder.serve(JOB, move |caller, number| {
            let name = caller.channel().name().to_owned();
            started.0.lock().expect("not poisoned").push((number, name.clone()));
            async move {
                sleep(time).await;
                Ok(name)
            }
        })
    }

    async fn worker(&self, host: &Host, time: Duration) -> Channel {
        join(self.serve(host.builder_with(Config::tcp([])), time)).await
    }

    fn all(&self) -> Vec<(u32, String)> {
        self.0.lock().expect("not poisoned").clone()
    }

    fn count_at(&self, worker: &str) -> usize {
        self.all().iter().filter(|(_, name)| name == worker).count()
    }
}

async fn client(net: &TestNet, name: &str) -> Channel {
    join(net.host(name).builder_with(Config::tcp([]))).await
}

fn within(time: Duration) -> RoutedOptions {
    RoutedOptions::default().with_timeout(time)
}

async fn requests_received(workers: &[Channel]) -> u64 {
    let mut total = 0;
    for worker in workers {
        let counters = worker.inspect().await.expect("the channel is open").counters;
        total +=
            counters.iter().filter(|c| c.0 == "RPC" && c.1 == "requests").map(|c| c.2).sum::<u64>();
    }
    total
}

#[test]
fn idle_workers_take_turns_and_other_members_get_nothing() {
    simulate(async |net| {
        let started = Started::default();
        let _a = started.worker(&net.host("A"), ms(1)).await;
        let b = started.worker(&net.host("B"), ms(1)).await;
        let tool = started.serve(net.host("tool").builder_with(Config::tcp([])), ms(1));
        let others = [join(tool.administrative()).await, client(&net, "other").await];
        for number in 0..20 {
            b.call_any(JOB, &number).await.unwrap();
        }
        assert_eq!([started.count_at("A"), started.count_at("B")], [10, 10]);
        assert_eq!(requests_received(&others).await, 0);
    });
}

#[test]
fn workers_of_unequal_speed_reach_their_combined_capacity() {
    for (method, callers) in [(JOB, 1), (JOB_WITHOUT_LIMIT, 1), (JOB, 5), (JOB_WITHOUT_LIMIT, 5)] {
        simulate(async |net| {
            let (started, mut workers, mut clients) = (Started::default(), Vec::new(), Vec::new());
            for (name, time) in [("A", 20), ("B", 20), ("slow", 200)] {
                workers.push(started.worker(&net.host(name), ms(time)).await);
            }
            for index in 0..callers {
                clients.push(client(&net, &format!("client {index}")).await);
            }
            let began = net.elapsed();
            let call = async |n: u32| {
                clients[n as usize % callers].call_any_with(method, &n, within(secs(60))).await
            };
            let results = join_all((0..4_200).map(call)).await;
            assert!(results.iter().all(Result::is_ok));
            assert_eq!(started.all().len(), 4_200);
            // The capacity is 420 jobs a second.
            let share = 10.0 / (net.elapsed() - began).as_secs_f64();
            println!("{callers} callers: {share:.3} of the capacity");
            assert!(share > 0.9, "{share}");
        });
    }
}

#[test]
fn new_worker_shares_the_backlog_and_a_draining_one_gets_no_more() {
    simulate(async |net| {
        let started = Started::default();
        let a = started.worker(&net.host("A"), secs(1)).await;
        let caller = client(&net, "caller").await;
        let calls =
            join_all((0..80).map(async |n| caller.call_any_with(JOB, &n, within(secs(60))).await));
        let changes = async {
            sleep(ms(1_500)).await;
            let b = started.worker(&net.host("B"), secs(1)).await;
            sleep(secs(3)).await;
            let before = started.count_at("A");
            assert_eq!(a.shutdown(secs(10)).await, Ok(()));
            assert_eq!(started.count_at("A"), before);
            b
        };
        let (results, _b) = tokio::join!(calls, changes);
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        assert_eq!(started.all().len(), 80);
        assert!(started.count_at("B") > 40);
    });
}

#[test]
fn call_avoids_a_worker_that_another_caller_keeps_busy() {
    simulate(async |net| {
        let started = Started::default();
        let slow = started.worker(&net.host("slow"), secs(8)).await;
        let _fast = started.worker(&net.host("fast"), ms(1)).await;
        let caller = client(&net, "caller").await;
        let _busy =
            begin(join_all((0..4).map(async |n| slow.call(slow.address(), JOB, &n).await))).await;
        for number in 0..10 {
            let result = timeout(ms(50), caller.call_any(JOB, &number)).await;
            assert_eq!(result, Ok(Ok("fast".to_owned())));
            sleep(ms(200)).await;
        }
        // A refusal is routine, and no failure of consumption.
        assert!(caller.flush(Some(secs(20))).await.unwrap().is_success());
    });
}

#[test]
fn caller_takes_over_the_slots_that_another_has_stopped_using() {
    simulate(async |net| {
        let started = Started::default();
        let worker = started.worker(&net.host("A"), secs(5)).await;
        let caller = client(&net, "caller").await;
        let _busy =
            begin(join_all((0..4).map(async |n| worker.call(worker.address(), JOB, &n).await)))
                .await;
        let began = net.elapsed();
        join_all(
            (0..4).map(async |n| caller.call_any_with(JOB, &n, within(secs(60))).await.unwrap()),
        )
        .await;
        assert!(net.elapsed() - began < secs(11), "{:?}", net.elapsed() - began);
    });
}

#[test]
fn overload_is_served_at_capacity_and_is_not_amplified() {
    for own_timeout in [false, true] {
        simulate(async |net| {
            let (started, mut workers, mut clients) = (Started::default(), Vec::new(), Vec::new());
            for name in ["A", "B", "C"] {
                workers.push(started.worker(&net.host(name), ms(200)).await);
                clients.push(client(&net, &format!("client of {name}")).await);
            }
            // The capacity is 60 jobs a second, and the load is 600.
            let mut calls = Vec::new();
            for number in 0..6_000 {
                let caller = clients[number as usize % 3].clone();
                let options = within(secs(if own_timeout { 30 } else { 1 }));
                calls.push(tokio::spawn(async move {
                    timeout(ms(1_001), caller.call_any_with(JOB, &number, options)).await
                }));
                if number % 3 == 2 {
                    sleep(ms(5)).await;
                }
            }
            let results: Vec<_> =
                join_all(calls).await.into_iter().filter_map(|r| r.unwrap().ok()).collect();
            let succeeded = results.iter().filter(|result| result.is_ok()).count();
            let requests = requests_received(&workers).await;
            println!("{succeeded} succeeded, with {requests} requests");
            assert!(succeeded > if own_timeout { 400 } else { 540 }, "{succeeded}");
            assert!(requests < 2_000, "{requests}");
            let busy = RpcError::WorkersBusy { method: "job".into(), workers: 3 };
            assert!(own_timeout || results.contains(&Err(busy.into())));
        });
    }
}

#[test]
fn request_of_a_crashed_worker_is_repeated_only_if_its_method_is_idempotent() {
    for (method, crashes, runs) in [(JOB, 1, 1), (JOB.idempotent(), 1, 2), (JOB.idempotent(), 3, 3)]
    {
        simulate(async |net| {
            let (started, mut workers) = (Started::default(), Vec::new());
            let caller = client(&net, "caller").await;
            let hosts = net.hosts(["A", "B", "C", "D"]);
            for host in &hosts {
                workers.push(started.worker(host, secs(1)).await);
            }
            let crash = async {
                for attempt in 0..crashes {
                    until(|| started.all().len() > attempt).await;
                    let (_, worker) = &started.all()[attempt];
                    hosts.iter().find(|host| host.name() == worker).unwrap().crash();
                }
            };
            let (result, ()) =
                tokio::join!(caller.call_any_with(method, &7, within(secs(120))), crash);
            assert_eq!(started.all().len(), runs);
            if runs > crashes {
                assert!(result.is_ok(), "{result:?}");
            } else {
                assert!(matches!(result, Err(CallError::Rpc(RpcError::Left(_)))), "{result:?}");
            }
        });
    }
}

#[test]
fn error_admits_that_an_earlier_attempt_may_have_run() {
    simulate(async |net| {
        let caller = client(&net, "caller").await;
        let host = net.host("A");
        let worker = Started::default().worker(&host, secs(1)).await;
        let call = begin(caller.call_any_with(JOB.idempotent(), &7, within(secs(40)))).await;
        host.crash();
        assert_eq!(call.await, Err(RpcError::Left(worker.address()).into()));
    });
}

#[test]
fn call_waits_for_a_worker_and_otherwise_names_the_method() {
    simulate(async |net| {
        let caller = client(&net, "caller").await;
        let error = caller.call_any(JOB, &1).await.unwrap_err();
        assert_eq!(error.to_string(), "RPC timed out: no member serves the method \"job\"");
        assert!(!error.may_have_applied());

        let call = begin(caller.call_any(JOB, &2)).await;
        let worker = Started::default().worker(&net.host("A"), ms(1)).await;
        assert_eq!(call.await, Ok("A".to_owned()));

        worker.close().await.unwrap();
        until(|| size(&caller) == 1).await;
        let call = begin(caller.call_any(JOB, &3)).await;
        caller.clone().close().await.unwrap();
        assert_eq!(timeout(ms(10), call).await, Ok(Err(RpcError::Closed.into())));
    });
}

#[test]
fn cancelled_calls_do_not_run_and_free_their_places() {
    simulate(async |net| {
        let started = Started::default();
        let _worker = started.worker(&net.host("A"), secs(1)).await;
        let caller = client(&net, "caller").await;
        drop(begin(join_all((0..100).map(async |n| caller.call_any(JOB, &n).await))).await);
        sleep(secs(5)).await;
        assert_eq!(started.all().len(), 4);
        let calls = join_all((0..4).map(async |n| caller.call_any(JOB, &n).await.unwrap()));
        timeout(ms(1_100), calls).await.expect("all run at once");
    });
}

#[test]
fn handler_gets_the_headers_and_its_error_is_final() {
    const FAILING: Method<(), (), usize> = Method::new("failing").idempotent();
    simulate(async |net| {
        let builder = net.host("A").builder();
        let member =
            join(builder.serve(FAILING, async |caller, ()| Err(caller.headers.iter().count())))
                .await;
        let mut headers = Headers::new();
        headers.insert("tenant", "a");
        let result =
            member.call_any_with(FAILING, &(), within(secs(1)).with_headers(headers)).await;
        assert_eq!(result, Err(CallError::Handler(1)));
        assert_eq!(requests_received(&[member]).await, 1);
    });
}

#[test]
fn worker_that_joins_beside_a_silent_member_causes_no_report_of_missed_messages() {
    simulate(async |net| {
        let (_coordinator, host) = (client(&net, "coordinator").await, net.host("silent"));
        let publisher = join(host.builder_with(Config::tcp([]))).await;
        host.pause(secs(6));
        let _worker = Started::default().worker(&net.host("A"), ms(1)).await;
        sleep(secs(8)).await;
        let outcome = publisher.flush(Some(secs(5))).await.unwrap();
        assert!(outcome.is_success(), "{outcome:?}");
    });
}

#[test]
fn requests_that_overload_the_link_are_served_at_its_capacity() {
    const UPLOAD: Method<Bytes, ()> = Method::new("upload");
    simulate(async |net| {
        let mut workers = Vec::new();
        for host in &net.hosts(["A", "B", "C"]) {
            let builder = host.builder_with(Config::tcp([]));
            workers.push(join(builder.serve(UPLOAD, async |_, _| Ok(()))).await);
        }
        let caller = client(&net, "caller").await;
        net.set_link_rate(Some(10_000_000));
        // The link carries 12 requests a second, and the load is 40.
        let mut calls = Vec::new();
        for _ in 0..2_400 {
            let caller = caller.clone();
            calls.push(tokio::spawn(async move {
                caller.call_any(UPLOAD, &vec![0; 100_000].into()).await
            }));
            sleep(ms(25)).await;
        }
        let last_30_seconds = join_all(calls.split_off(1_200)).await;
        let succeeded =
            last_30_seconds.iter().filter(|result| matches!(result, Ok(Ok(())))).count();
        assert!(succeeded > 320, "{succeeded}");
    });
}

#[test]
fn worker_with_another_argument_type_fails_no_job() {
    const OLD_JOB: Method<String, String> = Method::new("job");
    simulate(async |net| {
        let old = net.host("old").builder_with(Config::tcp([]));
        let old = join(old.serve(OLD_JOB, async |_, text| Ok(text))).await;
        let error = old.call_any(JOB, &1).await.unwrap_err();
        assert!(error.to_string().contains("at old: failed to decode the arguments"), "{error}");
        let _new = Started::default().worker(&net.host("new"), ms(20)).await;
        let caller = client(&net, "caller").await;
        let results = join_all((0..1_000).map(async |n| caller.call_any(JOB, &n).await)).await;
        let failed = results.iter().filter(|result| result.is_err()).count();
        assert_eq!(failed, 0);
    });
}

#[test]
fn backlog_of_a_caller_that_closes_has_not_run() {
    simulate(async |net| {
        let started = Started::default();
        let _worker = started.worker(&net.host("A"), secs(5)).await;
        let caller = client(&net, "caller").await;
        let calls = begin(join_all((0..100).map(async |n| caller.call_any(JOB, &n).await))).await;
        let (results, _) = tokio::join!(calls, caller.clone().close());
        let unknown =
            results.iter().filter(|result| result.as_ref().unwrap_err().may_have_applied()).count();
        assert_eq!((started.all().len(), unknown), (4, 5));
    });
}

#[test]
fn method_is_found_again_after_many_others_have_displaced_its_pool() {
    simulate(async |net| {
        let worker = Started::default().worker(&net.host("A"), ms(1)).await;
        worker.call_any(JOB, &1).await.unwrap();
        for number in 0..600 {
            let method = Job::new(number.to_string().leak());
            worker.call_any_with(method, &1, within(ms(1))).await.unwrap_err();
        }
        worker.call_any(JOB, &2).await.unwrap();
    });
}
