//! Calls to one member, to any worker, and by key.

use super::production::{Deployment, Node, in_production, under_load};
use crate::simulated::{ms, secs};
use futures_util::future::join_all;
use rgroups::rpc::{CallOptions, Method};
use rgroups::shards::{Shard, Shards};
use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::time::sleep;

/// Returns the number of the job after 100 ms, so a worker completes 40 jobs a second.
const JOB: Method<u32, u32> = Method::new("job").limit(4);

/// The numbers of the jobs that have started.
type Started = Arc<Mutex<Vec<u32>>>;

async fn start_workers(deployment: &Deployment) -> ([Node; 3], Started) {
    let started = Started::default();
    let log = Arc::clone(&started);
    let workers = deployment.voters_with(move |builder| {
        let log = Arc::clone(&log);
        builder.serve(JOB, move |_, number| {
            log.lock().expect("not poisoned").push(number);
            async move {
                sleep(ms(100)).await;
                Ok(number)
            }
        })
    });
    (workers.await, started)
}

#[test]
fn overloaded_workers_that_restart_and_crash_run_a_request_at_most_once_and_admit_it() {
    in_production(async |deployment| {
        let (mut workers, started) = start_workers(deployment).await;
        let caller = deployment.client("caller").await;
        let calls = RefCell::new(Vec::new());
        // This is ten times the capacity of the first worker.
        let load = async {
            for number in 0..u32::MAX {
                let caller = caller.channel.clone();
                calls.borrow_mut().push(tokio::spawn(async move {
                    if number % 4 == 0 {
                        return caller.call_any(JOB, &number).await;
                    }
                    let options = CallOptions::default().with_timeout(secs(1));
                    caller.call_with(caller.view().coordinator(), JOB, &number, options).await
                }));
                sleep(ms(2)).await;
            }
        };
        let changes = async {
            sleep(secs(2)).await;
            deployment.roll_out(&mut workers[..2]).await;
            workers[2].host.crash();
            deployment.restart(&mut workers[2]).await;
        };
        under_load(load, changes).await;
        let results = join_all(calls.into_inner()).await;
        sleep(secs(5)).await;

        let mut started = started.lock().unwrap();
        started.sort_unstable();
        assert!(started.is_sorted_by(|a, b| a < b), "a job has run twice");
        let mut refused = 0;
        for (number, result) in (0..).zip(results) {
            let has_run = started.binary_search(&number).is_ok();
            match result.unwrap() {
                Ok(value) => assert!(value == number && has_run),
                Err(error) if error.may_have_applied() => {}
                Err(error) => {
                    assert!(!has_run, "job {number} has run despite {error:?}");
                    refused += 1;
                }
            }
        }
        assert!(started.len() > 200 && refused > 200, "{} and {refused}", started.len());
    });
}

#[test]
fn rollout_of_busy_workers_fails_no_call() {
    in_production(async |deployment| {
        let (mut workers, started) = start_workers(deployment).await;
        let callers = [deployment.client("D").await, deployment.client("E").await];
        let next = Cell::new(0);
        let call = async |task: usize| {
            loop {
                let number = next.replace(next.get() + 1);
                assert_eq!(callers[task % 2].call_any(JOB, &number).await, Ok(number));
            }
        };
        let changes = async {
            for _ in 0..2 {
                sleep(secs(1)).await;
                deployment.roll_out(&mut workers).await;
            }
        };
        under_load(join_all((0..120).map(call)), changes).await;
        let mut started = started.lock().unwrap();
        started.sort_unstable();
        assert!(started.len() > 200 && started.is_sorted_by(|a, b| a < b));
    });
}

#[test]
fn rollout_of_hosts_that_save_in_the_store_fails_no_call_and_loses_no_update() {
    const COUNTERS: Shards<u32> = Shards::new("counters", 32);
    const INCREMENT: Method<(), u32> = Method::new("increment");
    fn saved(shard: &Shard) -> rgroups::Map<u32, u32> {
        shard.channel().map("saved").fenced(shard.token())
    }
    in_production(async |deployment| {
        let hosts = deployment.voters_with(|builder| {
            let host = COUNTERS.host(
                async |shard| {
                    Ok(AtomicU32::new(saved(&shard).get(&shard.index()).await?.unwrap_or(0)))
                },
                async |shard, count: Arc<AtomicU32>| {
                    saved(&shard).put(shard.index(), count.load(Relaxed)).await?;
                    Ok(())
                },
            );
            let host = host.serve(INCREMENT, async |count: Arc<AtomicU32>, _, _, ()| {
                sleep(ms(20)).await;
                Ok(count.fetch_add(1, Relaxed) + 1)
            });
            host.add_to(builder)
        });
        let mut hosts = hosts.await;
        let client = COUNTERS.client(&deployment.client("caller").await.channel);
        let count = async |index| {
            let key = (0..).find(|key| COUNTERS.shard_of(key).unwrap() == index).unwrap();
            for expected in 1.. {
                assert_eq!(client.call(&key, INCREMENT, &()).await, Ok(expected));
                sleep(ms(50)).await;
            }
        };
        let changes = async {
            for _ in 0..2 {
                sleep(secs(1)).await;
                deployment.roll_out(&mut hosts).await;
            }
            sleep(secs(1)).await;
        };
        under_load(join_all((0..COUNTERS.count()).map(count)), changes).await;
    });
}
