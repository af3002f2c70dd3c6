//! Overloaded methods under cancellations, outages and a shutdown.
//!
//! See `docs/internals/testing.md`. `RGROUPS_SEEDS` sets the number of seeds (default 8),
//! and `RGROUPS_SEED` the first one (default 1).

use crate::random_network::Network;
use crate::simulated::{join, ms, secs, size, until};
use futures_util::future::join_all;
use rgroups::rpc::{CallError, CallOptions, Method, RpcError, Wait};
use rgroups::testing::TestNet;
use rgroups::{Address, Channel};
use rgroups_core::Rng;
use rgroups_test_support::SeedRange;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Takes the index of the call, the milliseconds for which the handler waits, and padding.
const JOB: Method<(usize, u64, String), ()> = Method::new("job");
const CALLS: usize = 300;
const DURATION: Duration = secs(6);
/// The bound on the transit of a small message without a fault, which is also the margin of a deadline.
const TRANSIT: Duration = ms(100);

#[derive(Clone, Copy, Debug)]
struct Plan {
    caller: usize,
    target: usize,
    due: Instant,
    millis: u64,
    size: usize,
    timeout: Duration,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Awaited,
    CancelledAfter(Duration),
    OneWay,
}

/// The result of a call, or `None` if it was cancelled.
type Outcome = Option<Result<(), CallError<String>>>;

/// The index of each call whose handler has started, and when it did.
type Starts = Vec<(usize, Instant)>;

impl Plan {
    fn draw(rng: &mut Rng, due: Instant) -> Self {
        let kind = match rng.below(8) {
            0 => Kind::OneWay,
            1 | 2 => Kind::CancelledAfter(rng.duration(ms(1), ms(300))),
            _ => Kind::Awaited,
        };
        Self {
            caller: rng.below(2) as usize,
            target: 1 + rng.below(2) as usize,
            due,
            millis: rng.between(20, 250),
            size: if rng.chance(0.05) { 20_000 } else { 10 },
            timeout: rng.duration(ms(300), secs(2)),
            kind,
        }
    }

    async fn execute(self, index: usize, from: Channel, to: Address) -> Outcome {
        sleep_until(self.due).await;
        let job = (index, self.millis, "x".repeat(self.size));
        let wait = if self.kind == Kind::OneWay { Wait::None } else { Wait::All };
        let options = CallOptions::default().with_timeout(self.timeout).with_wait(wait);
        let call = from.call_with(to, JOB, &job, options);
        match self.kind {
            Kind::CancelledAfter(patience) => timeout(patience, call).await.ok(),
            Kind::Awaited | Kind::OneWay => Some(call.await),
        }
    }
}

struct Run {
    plans: Vec<Plan>,
    outcomes: Vec<Outcome>,
    starts: Starts,
    is_in_order: bool,
    has_outage: bool,
}

async fn run(net: TestNet, seed: u64) -> Run {
    let mut rng = Rng::new(seed);
    let network = Network::of(seed);
    network.prepare(&net);
    let is_in_order = seed.is_multiple_of(3);
    let has_outage = seed.is_multiple_of(2);
    let hosts = net.hosts(["A", "B", "C"]);
    let starts = Arc::new(Mutex::new(Starts::new()));
    let mut members = Vec::new();
    for host in &hosts {
        let starts = Arc::clone(&starts);
        let method = JOB.limit(rng.between(1, 3) as usize);
        let mut builder = host.builder_with(network.preset_for_store()).serve(
            method,
            move |_, (index, millis, _)| {
                starts.lock().expect("not poisoned").push((index, Instant::now()));
                async move {
                    sleep(ms(millis)).await;
                    Ok(())
                }
            },
        );
        if is_in_order {
            builder = builder.serve_in_order();
        }
        members.push(join(builder).await);
    }
    until(|| members.iter().all(|member| size(member) == 3)).await;
    sleep(secs(1)).await;

    let began = Instant::now();
    let due = |index: usize| began + DURATION * index as u32 / CALLS as u32;
    let plans: Vec<Plan> = (0..CALLS).map(|index| Plan::draw(&mut rng, due(index))).collect();
    let calls = plans.iter().enumerate().map(|(index, plan)| {
        let to = members[plan.target].address();
        tokio::spawn(plan.execute(index, members[plan.caller].clone(), to))
    });
    let calls = join_all(calls);
    if has_outage {
        sleep(rng.duration(ms(0), secs(1))).await;
        net.partition([&hosts[0]], [&hosts[1]]);
        sleep(rng.duration(ms(200), secs(2))).await;
        net.heal();
    }
    sleep_until(began + rng.duration(DURATION / 2, DURATION)).await;
    assert_eq!(members[2].shutdown(secs(60)).await, Ok(()));
    let outcomes = calls.await.into_iter().map(Result::unwrap).collect();
    net.check_at_rest().await;
    let starts = starts.lock().expect("not poisoned").clone();
    Run { plans, outcomes, starts, is_in_order, has_outage }
}

impl Run {
    fn check(&self, coverage: &mut BTreeMap<&'static str, u64>) {
        let started: BTreeMap<usize, Instant> = self.starts.iter().copied().collect();
        assert_eq!(started.len(), self.starts.len(), "a call ran twice");
        for (index, (plan, outcome)) in self.plans.iter().zip(&self.outcomes).enumerate() {
            let start = started.get(&index).map(|at| *at - plan.due);
            let call = format!("call {index}, started after {start:?}: {plan:?}, {outcome:?}");
            if let (Some(start), false) = (start, plan.kind == Kind::OneWay) {
                assert!(start <= plan.timeout + TRANSIT, "started late: {call}");
            }
            let situation = match (plan.kind, outcome) {
                (Kind::CancelledAfter(patience), None) => {
                    let is_timely = start.is_none_or(|start| start <= patience + TRANSIT);
                    assert!(is_timely || self.has_outage, "started although cancelled: {call}");
                    if start.is_none() { "discarded" } else { "cancelled too late" }
                }
                (_, Some(Ok(()) | Err(CallError::Rpc(RpcError::NotAwaited(_))))) => {
                    assert!(start.is_some(), "never started: {call}");
                    "served"
                }
                (_, Some(Err(error))) => {
                    assert!(error.may_have_applied() || start.is_none(), "falsely refused: {call}");
                    match error {
                        CallError::Rpc(RpcError::Overloaded(_)) => "overloaded",
                        CallError::Rpc(RpcError::ShuttingDown(_)) => "shutting down",
                        CallError::Rpc(RpcError::Left(_)) => panic!("unknown outcome: {call}"),
                        _ => "other failure",
                    }
                }
                (Kind::Awaited | Kind::OneWay, None) => unreachable!("it cannot be cancelled"),
            };
            *coverage.entry(situation).or_default() += 1;
        }
        if self.is_in_order {
            let mut last = BTreeMap::new();
            for (index, _) in &self.starts {
                let Plan { caller, target, .. } = self.plans[*index];
                let previous = last.insert((caller, target), *index);
                assert!(previous < Some(*index), "call {index} started after {previous:?}");
            }
        }
    }
}

#[test]
fn results_tell_the_truth_and_no_request_starts_late() {
    let seeds = SeedRange::from_env(1, 8);
    let total = seeds.total();
    let mut coverage = BTreeMap::new();
    for seed in seeds {
        println!("seed {seed}");
        TestNet::run(seed, async |net| run(net, seed).await).check(&mut coverage);
    }
    println!("coverage: {coverage:?}");
    for situation in ["served", "overloaded", "discarded", "shutting down"] {
        let count = coverage.get(situation).copied().unwrap_or(0);
        assert!(count >= total / 8 * 8, "`{situation}` occurred {count} times");
    }
}
