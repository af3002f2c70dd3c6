//! Worker processes and their pipes. Instructions go to standard input and reports come from
//! standard output, as one JSON object per line.
//!
//! `WorkerRole` selects the program of a worker. A worker on another host is the child of a
//! launcher such as `ssh`, which forwards the pipes.

use super::load::{Instruction, Report};
use super::{clock, java, machine};
use crate::args::{Host, MulticastOrder, StackArgs, Transport, WorkerRole};
use rgroups_cli::failure::Failure;
use rgroups_cli::output;
#[cfg(unix)]
use rustix::process::{Signal, getpid, kill_process};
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
///
/// `ReadClock` and `Crash` are executed by the reading thread, so that they never wait for the
/// runtime.
pub(super) fn instructions() -> mpsc::Receiver<Instruction> {
    let (instructions, out) = mpsc::channel(16);
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            match serde_json::from_str(&line) {
                Ok(Instruction::ReadClock) => send_report(&Report::Clock { at: clock::now() }),
                #[cfg(windows)]
                Ok(Instruction::Crash) => std::process::abort(),
                #[cfg(unix)]
                Ok(Instruction::Crash) => {
                    if let Err(e) = kill_process(getpid(), Signal::KILL) {
                        send_report(&Report::Failed { reason: format!("cannot crash: {e}") });
                    }
                }
                Ok(instruction) => {
                    if instructions.blocking_send(instruction).is_err() {
                        return;
                    }
                }
                Err(e) => send_report(&Report::Failed {
                    reason: format!("cannot parse an instruction; the versions may differ: {e}"),
                }),
            }
        }
        drop(instructions);
        std::thread::sleep(EXIT_GRACE);
        std::process::exit(0);
    });
    out
}

/// The settings common to all worker processes that run a benchmark together.
#[derive(Clone, Debug)]
pub(super) struct WorkerSpec {
    /// The kind of worker: a member in some role, or a JGroups member.
    pub(super) peer: WorkerRole,
    /// The role that the workers play if `peer` is `WorkerRole::Java`.
    pub(super) role: WorkerRole,
    pub(super) nodes: usize,
    pub(super) cluster: String,
    pub(super) transport: Transport,
    /// The addresses for TCP discovery; empty for UDP.
    pub(super) hosts: Vec<SocketAddr>,
    pub(super) order: MulticastOrder,
    pub(super) stack: StackArgs,
    /// The fraction of messages that members drop.
    pub(super) loss: f64,
}

/// A running worker process, which is killed on drop.
#[derive(Debug)]
pub(super) struct Process {
    /// The number that tags this worker's reports.
    pub(super) number: usize,
    /// The index of the host on which this worker runs.
    pub(super) host: usize,
    stdin: ChildStdin,
    child: Child,
}

impl Process {
    /// Starts a worker. Its reports are sent to `reports`, tagged with `number`, which must be
    /// unique. The worker runs on `place`, the host with index `host`.
    pub(super) fn start(
        number: usize,
        spec: &WorkerSpec,
        host: usize,
        place: &Host,
        reports: mpsc::Sender<(usize, Report)>,
    ) -> Result<Process, Failure> {
        let peer = match spec.peer {
            WorkerRole::Member => "member",
            WorkerRole::Caller => "caller",
            WorkerRole::Pumped => "pumped",
            WorkerRole::Invoker => "invoker",
            WorkerRole::InlineInvoker => "inline-invoker",
            WorkerRole::Store => "store",
            WorkerRole::Watcher => "watcher",
            WorkerRole::Java => {
                return Self::spawn_command(number, host, java::command(number, spec)?, reports);
            }
        };
        let mut command = match place.command.first() {
            Some(program) => Command::new(program),
            None => Command::new(machine::executable()?),
        };
        command
            .args(place.command.iter().skip(1))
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
        let protocol = spec.transport.name().to_uppercase();
        command.args(["-D", &format!("{protocol}.bind_addr={}", place.address)]);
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
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(|e| {
            let program = command.as_std().get_program().display();
            Failure::run(format!("cannot start worker {number}: cannot run `{program}`: {e}"))
        })?;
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

    /// Kills the child process with SIGKILL; anything sent to it afterwards is lost.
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
