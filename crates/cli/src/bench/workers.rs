//! Starts and coordinates the worker processes that run a benchmark together.
//!
//! `WorkerRole` selects the program of a worker: a group member for the multicast (`Member`),
//! latency (`Caller`, or `Pumped` if the application's thread runs the event loop), RPC (`Invoker`)
//! or view change (`Watcher`) benchmark; a baseline of plain sockets for throughput (`BareSockets`)
//! or latency (`Echo`); or a JGroups member (`Java`).

use super::load::{Instruction, Report};
use super::machine;
use super::network::{self, Network};
use super::process::{Process, WorkerSpec};
use crate::args::{Implementation, MulticastOrder, StackArgs, Transport, WorkerArgs, WorkerRole};
use crate::failure::Failure;
use crate::{join, output};
use rgroups::{Config, ConfigError};
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Maximum time for the workers to find each other.
pub(super) const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The TCP transport port on each host of an emulated network.
const LINK_TCP_PORT: u16 = 7800;

/// A set of worker processes with the same role.
pub(super) struct WorkerPool {
    /// The noun that messages use for one of these workers, such as "member".
    pub(super) label: &'static str,
    pub(super) processes: Vec<Process>,
    spec: WorkerSpec,
    /// The emulated network, if `--link` is given.
    network: Option<Network>,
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
    let config = join::local_config("bench", a.transport, &a.stack)?;
    with_order(config, a.order).map(|_| ()).map_err(|e| Failure::config_error(&e))
}

/// Prints the emulated link, if any, as the first line of a text result.
pub(super) fn print_link(a: &WorkerArgs, json: bool) {
    if let Some(link) = a.link.filter(|_| !json) {
        output::line(&format!("link:    {link}"));
    }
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
            | WorkerRole::Watcher => "member",
            WorkerRole::BareSockets | WorkerRole::Echo => "bare-socket worker",
            WorkerRole::Java => "Java member",
        };
        let spec = spec(a, peer)?;
        let network = spec.link.map(|link| Network::create(link, spec.nodes)).transpose()?;
        Ok(WorkerPool { label, processes: Vec::new(), spec, network, started: 0, sender, reports })
    }

    /// Starts all workers and waits until they have found each other.
    pub(super) async fn start(a: &WorkerArgs, peer: WorkerRole) -> Result<WorkerPool, Failure> {
        WorkerPool::start_and_await_ready(WorkerPool::new(a, peer)?).await
    }

    /// Creates a pool of JGroups members that play `role`, without starting any process.
    pub(super) fn of_java(a: &WorkerArgs, role: WorkerRole) -> Result<WorkerPool, Failure> {
        let mut workers = WorkerPool::new(a, WorkerRole::Java)?;
        workers.spec.role = role;
        Ok(workers)
    }

    /// Like [`WorkerPool::start`], but for the implementation selected by `--peer`, if any.
    pub(super) async fn start_comparison(
        a: &WorkerArgs,
        other: Option<Implementation>,
        role: WorkerRole,
    ) -> Result<Option<WorkerPool>, Failure> {
        let Some(Implementation::Java) = other else { return Ok(None) };
        WorkerPool::start_and_await_ready(WorkerPool::of_java(a, role)?).await.map(Some)
    }

    /// Starts the workers, waits until all are ready, and sends bare-socket workers the addresses
    /// of their peers.
    async fn start_and_await_ready(mut workers: WorkerPool) -> Result<WorkerPool, Failure> {
        let mut ready = BTreeMap::new();
        let end = Instant::now() + READY_TIMEOUT;
        for _ in 0..workers.spec.nodes {
            workers.add()?;
        }
        while ready.len() < workers.processes.len() {
            let (number, report) = workers.next(end, &ready).await?;
            if let Report::Ready { at } = report {
                ready.insert(number, at);
            }
        }
        let at: Vec<SocketAddr> = ready.into_values().flatten().collect();
        if !at.is_empty() {
            workers.instruct(&Instruction::Peers { at }).await;
        }
        Ok(workers)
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
            Process::start(number, &self.spec, self.network.as_ref(), host, self.sender.clone())?;
        self.processes.push(process);
        Ok(number)
    }

    /// Returns the cumulative count of datagrams dropped because a receive buffer was full, on all
    /// hosts of the workers.
    pub(super) fn dropped_by_sockets(&self) -> u64 {
        match &self.network {
            Some(network) => network.process_ids().map(machine::dropped_by_sockets).sum(),
            None => machine::dropped_by_sockets(std::process::id()),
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
                    let reason = output::escaped(&reason);
                    Err(Failure::run(format!("benchmark failed in {label} {n}: {reason}")))
                }
                Ok(Some((n, Report::Ended))) => {
                    Err(Failure::run(format!("benchmark failed: {label} {n} exited unexpectedly")))
                }
                Ok(Some(report)) => Ok(report),
                Ok(None) => Err(Failure::run(format!(
                    "benchmark failed: every {label} exited before reporting a result"
                ))),
                Err(_) => {
                    let late = self.processes.iter().map(|p| p.number);
                    let late = late.filter(|n| !finished.contains_key(n));
                    let late: Vec<String> = late.map(|n| n.to_string()).collect();
                    Err(Failure::run(format!(
                        "benchmark failed: timed out waiting for a report from {label} {}",
                        late.join(", ")
                    )))
                }
            };
        }
    }
}

/// Builds the workers' settings, with addresses and ports specific to this run.
fn spec(a: &WorkerArgs, peer: WorkerRole) -> Result<WorkerSpec, Failure> {
    if a.link.is_some()
        && matches!(peer, WorkerRole::BareSockets | WorkerRole::Echo | WorkerRole::Java)
    {
        return Err(Failure::usage(
            "--link supports only rgroups members, not bare sockets or JGroups",
        )
        .hint("use `bench mcast`, `rtt` or another member benchmark without --floor and --peer"));
    }
    let tcp = a.transport == Transport::Tcp
        && !matches!(peer, WorkerRole::BareSockets | WorkerRole::Echo);
    let nodes = usize::from(a.nodes);
    let hosts = match (tcp, a.link) {
        (false, _) => Vec::new(),
        (true, None) => free_ports(nodes)?,
        (true, Some(_)) => {
            (0..nodes).map(|i| (network::address(i), LINK_TCP_PORT).into()).collect()
        }
    };
    let mut define = Vec::new();
    match (a.transport, hosts.first()) {
        // The bind address depends on the host, so `Process::start` sets it.
        (Transport::Tcp, _) if a.link.is_some() => {
            define.push(format!("TCP.bind_port={LINK_TCP_PORT}"))
        }
        _ if a.link.is_some() => {}
        (Transport::Tcp, Some(first)) => {
            define.push("TCP.bind_addr=127.0.0.1".to_owned());
            define.push(format!("TCP.bind_port={}", first.port()));
            define.push(format!("TCP.port_range={}", a.nodes));
        }
        (Transport::Udp, _) => {
            // Use a multicast port derived from the process id, so that the workers do not receive
            // the traffic of other programs on this machine that use the preset's multicast group.
            let port = 20_000 + std::process::id() % 10_000;
            define.push("UDP.bind_addr=127.0.0.1".to_owned());
            define.push(format!("UDP.mcast_port={port}"));
        }
        _ => {}
    }
    define.extend(a.stack.define.iter().cloned());
    let stack = StackArgs { define, ..a.stack.clone() };
    Ok(WorkerSpec {
        peer,
        role: peer,
        nodes,
        cluster: format!("bench-{}", std::process::id()),
        transport: a.transport,
        hosts,
        order: a.order,
        stack,
        loss: a.loss,
        link: a.link,
    })
}

/// Finds `n` consecutive local ports that are currently free.
fn free_ports(n: usize) -> Result<Vec<SocketAddr>, Failure> {
    let here = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let bind = |port| TcpListener::bind(here(port));
    for _ in 0..100 {
        let any = bind(0).and_then(|l| l.local_addr());
        let first = any.map_err(|e| Failure::run(format!("cannot find a free port: {e}")))?.port();
        let Some(last) = first.checked_add(n as u16) else { continue };
        // Hold all ports together to verify that they are free at the same time.
        let listeners: Result<Vec<_>, _> = (first..last).map(bind).collect();
        if listeners.is_ok() {
            return Ok((first..last).map(here).collect());
        }
    }
    Err(Failure::run(format!("cannot find {n} consecutive free ports")))
}
