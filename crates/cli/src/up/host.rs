//! Runs a member, either as a child process or as a task in this process.

use super::member::{MemberSettings, serve};
use super::{Instruction, Report};
use crate::args::{StackArgs, Transport};
use crate::failure::Failure;
use crate::join;
use rgroups::Endpoint;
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
    pub(crate) transport: Option<Transport>,
    pub(crate) hosts: Vec<Endpoint>,
    pub(crate) stack: StackArgs,
    /// The interval between each member's multicasts; zero disables sending.
    pub(crate) every: Duration,
    /// The number of voters of the store.
    pub(crate) voters: u32,
}

/// A handle to a running member.
pub(crate) struct MemberHandle {
    instructions: mpsc::Sender<Instruction>,
    kind: Kind,
}

enum Kind {
    Process(Child),
    Task(JoinHandle<()>),
}

impl MemberHandle {
    /// Starts the member `name`. Its reports are sent to `reports`, tagged with that name.
    pub(crate) fn start(
        name: &str,
        spec: &ClusterSpec,
        reports: mpsc::Sender<(String, Report)>,
    ) -> Result<MemberHandle, Failure> {
        match spec.transport {
            None | Some(Transport::Udp | Transport::Tcp) => {
                Self::spawn_process(name, spec, reports)
            }
            Some(Transport::Inproc) => Self::spawn_task(name, spec, reports),
        }
    }

    fn spawn_process(
        name: &str,
        spec: &ClusterSpec,
        reports: mpsc::Sender<(String, Report)>,
    ) -> Result<MemberHandle, Failure> {
        let program = std::env::current_exe()
            .map_err(|e| Failure::run(format!("cannot locate the rgroups executable: {e}")))?;
        let mut command = crate::launcher::embedded().unwrap_or_else(|| Command::new(program));
        command
            .args(["up-member", "--name", name, "--cluster", &spec.cluster])
            .args(["--every", &format!("{}ms", spec.every.as_millis())])
            .args(["--voters", &spec.voters.to_string()])
            // This cluster founds a store of its own, which a pin would prevent.
            .env_remove("RGROUPS_STORE_ID")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        if let Some(transport) = spec.transport {
            command.args(["--transport", transport.name()]);
        }
        if !spec.hosts.is_empty() {
            let list: Vec<String> = spec.hosts.iter().map(ToString::to_string).collect();
            command.args(["--hosts", &list.join(",")]);
        }
        command.args(spec.stack.file_options());
        for d in &spec.stack.define {
            command.args(["-D", d]);
        }
        let mut child = command
            .spawn()
            .map_err(|e| Failure::run(format!("cannot start member {name}: {e}")))?;
        let (Some(mut stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(Failure::run(format!(
                "cannot start member {name}: failed to capture its stdin or stdout"
            )));
        };
        let (instructions, mut instruction_rx) = mpsc::channel::<Instruction>(16);
        tokio::spawn(async move {
            while let Some(instruction) = instruction_rx.recv().await {
                let Ok(mut line) = serde_json::to_string(&instruction) else { return };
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
        Ok(MemberHandle { instructions, kind: Kind::Process(child) })
    }

    fn spawn_task(
        name: &str,
        spec: &ClusterSpec,
        reports: mpsc::Sender<(String, Report)>,
    ) -> Result<MemberHandle, Failure> {
        let member = MemberSettings {
            name: name.to_owned(),
            cluster: spec.cluster.clone(),
            config: join::config(spec.transport, &spec.hosts, &spec.stack)?,
            every: spec.every,
            voters: spec.voters,
        };
        let (instructions, instruction_rx) = mpsc::channel(16);
        let (member_tx, mut member_rx) = mpsc::channel(256);
        let name = name.to_owned();
        tokio::spawn(async move {
            while let Some(r) = member_rx.recv().await {
                if reports.send((name.clone(), r)).await.is_err() {
                    return;
                }
            }
            let _ = reports.send((name, Report::Ended)).await;
        });
        Ok(MemberHandle {
            instructions,
            kind: Kind::Task(tokio::spawn(serve(member, instruction_rx, member_tx))),
        })
    }

    /// Sends an instruction; does nothing if the member has exited.
    pub(crate) async fn instruct(&self, instruction: Instruction) {
        let _ = self.instructions.send(instruction).await;
    }

    /// Pauses or resumes the member's process.
    pub(crate) fn set_paused(&self, paused: bool) -> Result<(), Failure> {
        let Kind::Process(child) = &self.kind else {
            return Err(Failure::run("cannot pause an in-process member"));
        };
        crate::suspend::set_suspended(child, paused)
            .map_err(|e| Failure::run(format!("cannot pause or resume the member: {e}")))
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
