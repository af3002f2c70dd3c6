//! Runs a member, either as a child process or as a task in this process.

use super::member::{Member, serve};
use super::{Instruction, Report};
use crate::args::{StackArgs, Transport};
use crate::failure::Failure;
use crate::join;
use rgroups::Endpoint;
use rustix::process::{Pid, Signal, kill_process};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// The settings common to all members of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct ClusterSpec {
    pub(crate) cluster: String,
    pub(crate) transport: Transport,
    pub(crate) hosts: Vec<Endpoint>,
    pub(crate) stack: StackArgs,
    pub(crate) every: Duration,
}

/// A handle to a running member.
pub(crate) struct Host {
    instructions: mpsc::Sender<Instruction>,
    kind: Kind,
}

enum Kind {
    Process(Child),
    Task(JoinHandle<()>),
}

impl Host {
    /// Starts the member `name`. Its reports are sent to `reports`, tagged with that name.
    pub(crate) fn start(
        name: &str,
        spec: &ClusterSpec,
        reports: mpsc::Sender<(String, Report)>,
    ) -> Result<Host, Failure> {
        match spec.transport {
            Transport::Udp | Transport::Tcp => Self::process(name, spec, reports),
            Transport::Inproc => Self::task(name, spec, reports),
        }
    }

    fn process(
        name: &str,
        spec: &ClusterSpec,
        reports: mpsc::Sender<(String, Report)>,
    ) -> Result<Host, Failure> {
        let program = std::env::current_exe()
            .map_err(|e| Failure::run(format!("cannot locate the rgroups executable: {e}")))?;
        let mut command = Command::new(program);
        command
            .args(["up-member", "--name", name, "--cluster", &spec.cluster])
            .args(["--transport", spec.transport.name()])
            .args(["--every", &format!("{}ms", spec.every.as_millis())])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        if !spec.hosts.is_empty() {
            let list: Vec<String> = spec.hosts.iter().map(ToString::to_string).collect();
            command.args(["--hosts", &list.join(",")]);
        }
        if let Some(file) = &spec.stack.config {
            command.args(["--config", file]);
        }
        for d in &spec.stack.define {
            command.args(["-D", d]);
        }
        let mut child = command
            .spawn()
            .map_err(|e| Failure::run(format!("cannot start member {name}: {e}")))?;
        let (Some(mut stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(Failure::run(format!("member {name} has no pipes")));
        };
        let (instructions, mut instructions_out) = mpsc::channel::<Instruction>(16);
        tokio::spawn(async move {
            while let Some(o) = instructions_out.recv().await {
                let Ok(mut line) = serde_json::to_string(&o) else { return };
                line.push('\n');
                if stdin.write_all(line.as_bytes()).await.is_err() {
                    return;
                }
            }
        });
        let name = name.to_owned();
        tokio::spawn(async move {
            let mut lines = BufReader::new(stdout).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let Ok(r) = serde_json::from_str::<Report>(&line) else { continue };
                if reports.send((name.clone(), r)).await.is_err() {
                    return;
                }
            }
            let _ = reports.send((name, Report::Ended)).await;
        });
        Ok(Host { instructions, kind: Kind::Process(child) })
    }

    fn task(
        name: &str,
        spec: &ClusterSpec,
        reports: mpsc::Sender<(String, Report)>,
    ) -> Result<Host, Failure> {
        let member = Member {
            name: name.to_owned(),
            cluster: spec.cluster.clone(),
            config: join::config(spec.transport, &spec.hosts, &spec.stack)?,
            every: spec.every,
        };
        let (instructions, instructions_in) = mpsc::channel(16);
        let (own, mut own_out) = mpsc::channel(256);
        let name = name.to_owned();
        tokio::spawn(async move {
            while let Some(r) = own_out.recv().await {
                if reports.send((name.clone(), r)).await.is_err() {
                    return;
                }
            }
            let _ = reports.send((name, Report::Ended)).await;
        });
        Ok(Host {
            instructions,
            kind: Kind::Task(tokio::spawn(serve(member, instructions_in, own))),
        })
    }

    /// Sends an instruction; does nothing if the member has exited.
    pub(crate) async fn instruct(&self, o: Instruction) {
        let _ = self.instructions.send(o).await;
    }

    /// Pauses or resumes the member's process.
    pub(crate) fn set_paused(&self, paused: bool) -> Result<(), Failure> {
        let Kind::Process(child) = &self.kind else {
            return Err(Failure::run("cannot pause an in-process member"));
        };
        // There is no PID once the process has exited and been reaped.
        let pid = child.id().and_then(|id| Pid::from_raw(id as i32));
        let pid = pid.ok_or_else(|| Failure::run("the member has exited"))?;
        let signal = if paused { Signal::STOP } else { Signal::CONT };
        kill_process(pid, signal)
            .map_err(|e| Failure::run(format!("cannot signal the member: {e}")))
    }

    /// Kills the member without a graceful leave.
    pub(crate) fn kill(&mut self) -> Result<(), Failure> {
        match &mut self.kind {
            Kind::Process(child) => {
                child.start_kill().map_err(|e| Failure::run(format!("cannot kill the member: {e}")))
            }
            Kind::Task(task) => {
                task.abort();
                Ok(())
            }
        }
    }
}
