//! Members as processes in network namespaces. A member reads instructions from its standard input and
//! writes replies to its standard output, as one JSON value per line.

use super::Transport;
use super::member::{Instruction, Member, NAMES, Reply};
use super::scenario::Cluster;
use crate::args::Link;
use crate::bench::network::{Network, address};
use anyhow::{Context, Result, anyhow};
use rgroups::security::ClusterKey;
use rgroups::{Channel, Config};
use rgroups_cli::failure::Failure;
use rgroups_cli::output;
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines, stdin};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::sleep;

/// The hosts and members of one run. Dropping the value removes them, and their data.
pub(super) struct Processes {
    members: BTreeMap<usize, Process>,
    network: Network,
    transport: Transport,
    key: ClusterKey,
    data: PathBuf,
}

struct Process {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Process {
    async fn request(&mut self, line: String) -> Result<Reply> {
        self.input.write_all((line + "\n").as_bytes()).await?;
        let reply = self.output.next_line().await?.context("the process exited")?;
        Ok(serde_json::from_str(&reply)?)
    }
}

impl Processes {
    pub(super) fn create(transport: Transport) -> Result<Self, Failure> {
        let network = Network::create(Link { bits_per_s: None, loss: 0.0 }, NAMES.len())?;
        let key = ClusterKey::generate().map_err(|error| Failure::run(error.to_string()))?;
        let data =
            std::env::temp_dir().join(format!("rgroups-interference-{:x}", fastrand::u64(..)));
        std::fs::create_dir(&data)
            .map_err(|error| Failure::run(format!("cannot create {}: {error}", data.display())))?;
        Ok(Self { members: BTreeMap::new(), network, transport, key, data })
    }

    fn process(&mut self, member: usize) -> Result<&mut Process> {
        self.members.get_mut(&member).context("the member was not started")
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        self.members.clear();
        let _ = std::fs::remove_dir_all(&self.data);
    }
}

impl Cluster for Processes {
    async fn start(&mut self, member: usize) -> Result<()> {
        if let Some(mut previous) = self.members.remove(&member) {
            previous.child.kill().await?;
        }
        let launcher = &self.network.hosts(&std::env::current_exe()?)[member].command;
        let mut command = Command::new(&launcher[0]);
        command.args(&launcher[1..]);
        command.args(["interference-member", &member.to_string(), self.transport.name()]);
        command.arg(&self.data).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().context("cannot start the process")?;
        let input = child.stdin.take().context("the process has no standard input")?;
        let output = child.stdout.take().context("the process has no standard output")?;
        let mut process = Process { child, input, output: BufReader::new(output).lines() };
        process.request(self.key.reveal()).await?;
        self.members.insert(member, process);
        Ok(())
    }

    async fn execute(&mut self, member: usize, instruction: Instruction) -> Result<Reply> {
        self.process(member)?.request(serde_json::to_string(&instruction)?).await
    }

    async fn freeze(&mut self, member: usize, duration: Duration) -> Result<()> {
        let id = self.process(member)?.child.id();
        let pid = id.and_then(|id| Pid::from_raw(id as i32)).context("the process exited")?;
        kill_process(pid, Signal::STOP)?;
        sleep(duration).await;
        Ok(kill_process(pid, Signal::CONT)?)
    }

    fn set_link_rate(&mut self, member: usize, bits_per_second: u64) -> Result<()> {
        let result = self.network.set_duplex_rate(member, bits_per_second);
        result.map_err(|failure| anyhow!("{}", failure.message()))
    }
}

/// The arguments of a member process. The first line of its input is the cluster key.
#[derive(clap::Args)]
pub(crate) struct MemberArgs {
    index: usize,
    transport: Transport,
    data: PathBuf,
}

/// Runs a member until its input ends.
pub(crate) async fn run_member(args: &MemberArgs) -> Result<u8, Failure> {
    serve(args).await.map_err(|error| Failure::run(format!("{error:#}")))?;
    Ok(0)
}

async fn serve(args: &MemberArgs) -> Result<()> {
    // A frozen member would not notice the end of its input.
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let mut lines = BufReader::new(stdin()).lines();
    let key: ClusterKey = lines.next_line().await?.context("the input has no key")?.parse()?;
    let mut builder = Channel::builder(Config::udp()).cluster_key(key);
    if args.transport == Transport::Tcp {
        builder = builder.seeds((0..NAMES.len()).map(|host| format!("{}:7800", address(host))));
    }
    let builder = builder.bind_addr(address(args.index).into());
    let mut member = Member::join(builder, args.index, &args.data).await?;
    output::line(&serde_json::to_string(&Reply::Done)?);
    while let Some(line) = lines.next_line().await? {
        let reply = member.execute(serde_json::from_str(&line)?).await?;
        output::line(&serde_json::to_string(&reply)?);
    }
    Ok(())
}
