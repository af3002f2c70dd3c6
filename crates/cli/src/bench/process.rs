//! Worker processes and their pipes. Instructions go to standard input and reports come from
//! standard output, as one JSON object per line.
//!
//! `WorkerRole` selects the program of a worker: a group member for the multicast (`Member`),
//! latency (`Caller`, or `Pumped` if the application's thread runs the event loop), RPC (`Invoker`)
//! or view change (`Watcher`) benchmark; a baseline of plain sockets for throughput (`BareSockets`)
//! or latency (`Echo`); or a JGroups member (`Java`).

use super::java;
use super::load::{Instruction, Report};
use super::network::{self, Network};
use crate::args::{Link, MulticastOrder, StackArgs, Transport, WorkerRole};
use crate::failure::Failure;
use crate::output;
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::mpsc;

/// The time for which a worker may outlive its parent.
const EXIT_GRACE: Duration = Duration::from_secs(1);

/// Sends a report to the parent.
pub(super) fn send_report(report: &Report) {
    if let Ok(line) = serde_json::to_string(report) {
        output::line(&line);
    }
}

/// Returns the instructions from the parent. The channel closes when the parent exits, and the
/// process exits [`EXIT_GRACE`] later even if it is in the middle of a round.
pub(super) fn instructions() -> mpsc::Receiver<Instruction> {
    let (instructions, out) = mpsc::channel(16);
    tokio::spawn(async move {
        let mut lines = BufReader::new(tokio::io::stdin()).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            let Ok(instruction) = serde_json::from_str(&line) else { continue };
            if instructions.send(instruction).await.is_err() {
                return;
            }
        }
        drop(instructions);
        tokio::time::sleep(EXIT_GRACE).await;
        std::process::exit(0);
    });
    out
}

/// The settings common to all worker processes that run a benchmark together.
#[derive(Clone, Debug)]
pub(super) struct WorkerSpec {
    /// The kind of worker: a member in some role, bare sockets, or a JGroups member.
    pub(super) peer: WorkerRole,
    /// The role that the workers play if `peer` is `WorkerRole::Java`.
    pub(super) role: WorkerRole,
    pub(super) nodes: usize,
    pub(super) cluster: String,
    pub(super) transport: Transport,
    /// The addresses for TCP discovery; empty for UDP and bare sockets.
    pub(super) hosts: Vec<SocketAddr>,
    pub(super) order: MulticastOrder,
    pub(super) stack: StackArgs,
    /// The fraction of messages that members drop.
    pub(super) loss: f64,
    /// The emulated link of each worker, or `None` for the loopback interface.
    pub(super) link: Option<Link>,
}

/// A running worker process, which is killed on drop.
#[derive(Debug)]
pub(super) struct Process {
    /// The number that tags this worker's reports.
    pub(super) number: usize,
    /// The host of the emulated network on which this worker runs, if there is such a network.
    pub(super) host: usize,
    stdin: ChildStdin,
    child: Child,
}

impl Process {
    /// Starts a worker. Its reports are sent to `reports`, tagged with `number`, which must be
    /// unique. If there is a `network`, the worker runs on its host `host`.
    pub(super) fn start(
        number: usize,
        spec: &WorkerSpec,
        network: Option<&Network>,
        host: usize,
        reports: mpsc::Sender<(usize, Report)>,
    ) -> Result<Process, Failure> {
        let failed = |e: std::io::Error| Failure::run(format!("cannot start worker {number}: {e}"));
        let peer = match spec.peer {
            WorkerRole::Member => "member",
            WorkerRole::Caller => "caller",
            WorkerRole::Pumped => "pumped",
            WorkerRole::Echo => "echo",
            WorkerRole::Invoker => "invoker",
            WorkerRole::Watcher => "watcher",
            WorkerRole::BareSockets => "bare-sockets",
            WorkerRole::Java => {
                return Self::spawn_command(number, host, java::command(number, spec)?, reports);
            }
        };
        let program = std::env::current_exe().map_err(failed)?;
        let mut command = match network {
            Some(network) => Command::from(network.command(host, program)),
            None => Command::new(program),
        };
        command
            .args(["bench-member", "--peer", peer, "--cluster", &spec.cluster])
            .args(["--index", &number.to_string(), "--nodes", &spec.nodes.to_string()])
            .args(["--transport", spec.transport.name()])
            .args(["--loss", &spec.loss.to_string()])
            .args(["--order", spec.order.name()]);
        if !spec.hosts.is_empty() {
            let list: Vec<String> = spec.hosts.iter().map(ToString::to_string).collect();
            command.args(["--hosts", &list.join(",")]);
        }
        command.args(spec.stack.file_options());
        if network.is_some() {
            let protocol = spec.transport.name().to_uppercase();
            command.args(["-D", &format!("{protocol}.bind_addr={}", network::address(host))]);
        }
        for d in &spec.stack.define {
            command.args(["-D", d]);
        }
        Self::spawn_command(number, host, command, reports)
    }

    /// Spawns `command` and a task that forwards its reports to `reports`.
    fn spawn_command(
        number: usize,
        host: usize,
        mut command: Command,
        reports: mpsc::Sender<(usize, Report)>,
    ) -> Result<Process, Failure> {
        let failed = |e: std::io::Error| Failure::run(format!("cannot start worker {number}: {e}"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(failed)?;
        let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(Failure::run(format!(
                "cannot start worker {number}: failed to capture its stdin or stdout"
            )));
        };
        tokio::spawn(async move {
            let mut lines = BufReader::new(stdout).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let Ok(report) = serde_json::from_str(&line) else { continue };
                if reports.send((number, report)).await.is_err() {
                    return;
                }
            }
            let _ = reports.send((number, Report::Ended)).await;
        });
        Ok(Process { number, host, stdin, child })
    }

    /// Kills the worker with SIGKILL; anything sent to it afterwards is lost.
    pub(super) fn kill(&mut self) -> Result<(), Failure> {
        let failed = |e| Failure::run(format!("cannot kill worker {}: {e}", self.number));
        self.child.start_kill().map_err(failed)
    }

    /// Sends an instruction. A worker that has exited ignores it and is reported as ended.
    pub(super) async fn instruct(&mut self, instruction: &Instruction) {
        if let Ok(line) = serde_json::to_string(instruction) {
            let _ = self.stdin.write_all((line + "\n").as_bytes()).await;
        }
    }
}
