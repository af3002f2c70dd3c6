//! Starts and coordinates the worker processes that run a benchmark together.

use super::clock::{self, ClockOffsets};
use super::hosts::{self, Hosts};
use super::load::{Instruction, Report};
use super::machine;
use super::process::{Process, WorkerSpec};
use crate::args::{MulticastOrder, Transport, WorkerArgs, WorkerRole};
use rgroups::{Config, ConfigError};
use rgroups_cli::failure::Failure;
use rgroups_cli::{join, output};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Maximum time for the workers to find each other.
pub(super) const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Number of round trips from which a worker's clock offset is estimated.
const CLOCK_SAMPLES: usize = 10;

/// A set of worker processes with the same role.
pub(super) struct WorkerPool {
    /// The noun that messages use for one of these workers, such as "member".
    pub(super) label: &'static str,
    pub(super) processes: Vec<Process>,
    spec: WorkerSpec,
    pub(super) hosts: Hosts,
    /// The number of workers started so far, including killed ones.
    started: usize,
    /// The sending side of `reports`, which is cloned for each worker.
    sender: mpsc::Sender<(usize, Report)>,
    /// The workers' reports, each with the number of its worker.
    reports: mpsc::Receiver<(usize, Report)>,
}

/// Validates the options before any process is started.
pub(super) fn check(a: &WorkerArgs) -> Result<(), Failure> {
    if a.transport == Transport::Inproc {
        return Err(Failure::usage(
            "cannot benchmark the inproc transport: members are separate processes",
        )
        .hint("use --transport udp or tcp"));
    }
    hosts::check(a)?;
    let config = join::local_config("bench", a.transport, &a.stack)?;
    with_order(config, a.order).map(|_| ()).map_err(|e| Failure::config_error(&e))
}

/// Adds the protocols required for `order` to the stack.
pub(super) fn with_order(config: Config, order: MulticastOrder) -> Result<Config, ConfigError> {
    match order {
        MulticastOrder::Total => config.with_total_order(),
        MulticastOrder::Uniform => config.with_uniform_order(),
        MulticastOrder::Fifo => Ok(config),
    }
}

impl WorkerPool {
    /// Creates a pool and its emulated network, if any, without starting any worker.
    pub(super) fn new(a: &WorkerArgs, peer: WorkerRole) -> Result<WorkerPool, Failure> {
        let (sender, reports) = mpsc::channel(1024);
        let label = match peer {
            WorkerRole::Member
            | WorkerRole::Caller
            | WorkerRole::Pumped
            | WorkerRole::Invoker
            | WorkerRole::InlineInvoker
            | WorkerRole::Store
            | WorkerRole::Watcher => "member",
            WorkerRole::Java => "Java member",
        };
        if peer == WorkerRole::Java && (a.link.is_some() || !a.hosts.is_empty()) {
            let message = "--link and --host support only rgroups members, not JGroups";
            return Err(Failure::usage(message).hint("omit --peer"));
        }
        let hosts = Hosts::create(a)?;
        let spec = spec(a, peer, &hosts)?;
        Ok(WorkerPool { label, processes: Vec::new(), spec, hosts, started: 0, sender, reports })
    }

    /// Creates a pool, starts all workers and waits until they have found each other.
    pub(super) async fn start(a: &WorkerArgs, peer: WorkerRole) -> Result<WorkerPool, Failure> {
        let mut workers = WorkerPool::new(a, peer)?;
        workers.start_all().await?;
        Ok(workers)
    }

    /// Creates a pool of JGroups members that play `role`, without starting any process.
    pub(super) fn of_java(a: &WorkerArgs, role: WorkerRole) -> Result<WorkerPool, Failure> {
        let mut workers = WorkerPool::new(a, WorkerRole::Java)?;
        workers.spec.role = role;
        Ok(workers)
    }

    /// Starts the workers, and waits until all are ready.
    pub(super) async fn start_all(&mut self) -> Result<(), Failure> {
        let mut ready = BTreeMap::new();
        let end = Instant::now() + READY_TIMEOUT;
        for _ in 0..self.spec.nodes {
            self.add()?;
        }
        while ready.len() < self.processes.len() {
            let (number, report) = self.next(end, &ready).await?;
            if let Report::Ready = report {
                ready.insert(number, ());
            }
        }
        Ok(())
    }

    /// Starts another worker and returns its number.
    pub(super) fn add(&mut self) -> Result<usize, Failure> {
        let number = self.started;
        self.started += 1;
        // A worker that replaces a killed one takes over its host.
        let is_free = |host: &usize| self.processes.iter().all(|p| p.host != *host);
        let host = (0..self.spec.nodes).find(is_free).ok_or_else(|| {
            Failure::run(format!("cannot start worker {number}: all hosts are in use"))
        })?;
        let process =
            Process::start(number, &self.spec, host, &self.hosts[host], self.sender.clone())?;
        self.processes.push(process);
        Ok(number)
    }

    /// Kills a worker that was removed from `processes`, with SIGKILL.
    pub(super) async fn kill(&self, victim: &mut Process) -> Result<(), Failure> {
        if !self.hosts.are_remote() {
            return victim.kill();
        }
        // Killing the launcher would only close the worker's input, and it would leave gracefully.
        victim.instruct(&Instruction::Crash).await;
        Ok(())
    }

    /// Measures the clock offsets of remote workers. Discards other reports, so it must be called
    /// between rounds.
    pub(super) async fn measure_clocks(
        &mut self,
        timeout: Duration,
    ) -> Result<ClockOffsets, Failure> {
        let mut offsets = ClockOffsets::default();
        if !self.hosts.are_remote() {
            return Ok(offsets);
        }
        for index in 0..self.processes.len() {
            let number = self.processes[index].number;
            let others = self.processes.iter().filter(|p| p.number != number);
            let others = others.map(|p| (p.number, ())).collect();
            for _ in 0..CLOCK_SAMPLES {
                let (end, asked) = (Instant::now() + timeout, clock::now());
                self.processes[index].instruct(&Instruction::ReadClock).await;
                loop {
                    if let (_, Report::Clock { at }) = self.next(end, &others).await? {
                        offsets.record(number, asked, at, clock::now());
                        break;
                    }
                }
            }
        }
        Ok(offsets)
    }

    /// Returns a worker's number for an error message, with its address if it is remote.
    fn describe(&self, number: usize) -> String {
        match self.processes.iter().find(|p| p.number == number && self.hosts.are_remote()) {
            Some(process) => format!("{number} on {}", self.hosts[process.host].address),
            None => number.to_string(),
        }
    }

    /// Waits after a round until background work of the JVMs has finished.
    pub(super) async fn wait_for_idle_jvms(&self) {
        if self.spec.peer == WorkerRole::Java {
            machine::wait_until_idle().await;
        }
    }

    /// Sends an instruction to all workers.
    pub(super) async fn instruct(&mut self, instruction: &Instruction) {
        for process in &mut self.processes {
            process.instruct(instruction).await;
        }
    }

    /// Returns the next report from a worker. Fails if any worker fails or exits, or if `end`
    /// passes. `finished` holds the workers that have already finished, which a timeout error does
    /// not list.
    pub(super) async fn next<T>(
        &mut self,
        end: Instant,
        finished: &BTreeMap<usize, T>,
    ) -> Result<(usize, Report), Failure> {
        let label = self.label;
        loop {
            let next = tokio::time::timeout_at(end.into(), self.reports.recv()).await;
            let known = |n: usize| self.processes.iter().any(|p| p.number == n);
            return match next {
                // A late report from a worker that was killed.
                Ok(Some((n, _))) if !known(n) => continue,
                Ok(Some((n, Report::Failed { reason }))) => {
                    let (n, reason) = (self.describe(n), output::escaped(&reason));
                    Err(Failure::run(format!("benchmark failed in {label} {n}: {reason}")))
                }
                Ok(Some((n, Report::Ended))) => {
                    let n = self.describe(n);
                    Err(Failure::run(format!("benchmark failed: {label} {n} exited unexpectedly")))
                }
                Ok(Some(report)) => Ok(report),
                Ok(None) => Err(Failure::run(format!(
                    "benchmark failed: every {label} exited before reporting a result"
                ))),
                Err(_) => {
                    let late = self.processes.iter().map(|p| p.number);
                    let late = late.filter(|n| !finished.contains_key(n));
                    let late: Vec<String> = late.map(|n| self.describe(n)).collect();
                    Err(Failure::run(format!(
                        "benchmark failed: timed out waiting for a report from {label} {}",
                        late.join(", ")
                    )))
                }
            };
        }
    }
}

/// Returns the name of the cluster that this run's workers join.
pub(super) fn cluster_name() -> String {
    format!("bench-{}", std::process::id())
}

/// Builds the workers' settings, with addresses and ports specific to this run.
fn spec(a: &WorkerArgs, peer: WorkerRole, hosts: &Hosts) -> Result<WorkerSpec, Failure> {
    let tcp = a.transport == Transport::Tcp;
    let hosts = if tcp { hosts.tcp_addresses(&a.stack.define)? } else { Vec::new() };
    // The bind address depends on the host, so `Process::start` sets it.
    let mut define = Vec::new();
    if let Some(first) = hosts.first() {
        define.push(format!("TCP.bind_port={}", first.port()));
        define.push(format!("TCP.port_range={}", a.nodes));
    }
    if a.transport == Transport::Udp {
        // Use a multicast port derived from the process id, so that the workers do not receive the
        // traffic of other programs that use the preset's multicast group.
        define.push(format!("UDP.mcast_port={}", 20_000 + std::process::id() % 10_000));
    }
    define.extend(a.stack.define.iter().cloned());
    let mut stack = a.stack.clone();
    stack.define = define;
    Ok(WorkerSpec {
        peer,
        role: peer,
        nodes: usize::from(a.nodes),
        cluster: cluster_name(),
        transport: a.transport,
        hosts,
        order: a.order,
        stack,
        loss: a.loss,
    })
}
