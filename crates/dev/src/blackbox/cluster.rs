//! The member processes of a run, and their history so far.
//!
//! Each of the `HOSTS` network addresses runs one member at a time.

use crate::blackbox::history::{History, MemberLog};
use crate::blackbox::member::{Command, Setup};
use crate::blackbox::network::{HOSTS, Network};
use crate::blackbox::record;
use crate::blackbox::scenario::Scenario;
use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) struct Cluster {
    pub(crate) history: History,
    /// In the order of `history.members`.
    processes: Vec<Process>,
    pub(crate) network: Network,
    credits: Option<u64>,
    dir: PathBuf,
}

struct Process {
    host: usize,
    child: Child,
    /// Whether the test has killed the process or ordered it to leave.
    exit_expected: bool,
    log: File,
    /// The end of the log, if it is not a complete line.
    unparsed: String,
}

impl Cluster {
    /// Creates a cluster without members that keeps its files in `dir`.
    pub(crate) fn new(
        scenario: Scenario,
        network: Network,
        credits: Option<u64>,
        dir: &Path,
    ) -> Self {
        let history = History { scenario, start: record::now(), members: Vec::new() };
        Self { history, processes: Vec::new(), network, credits, dir: dir.to_owned() }
    }

    /// Starts a new member on `host`. The members of the first host are named A0, A1 and so on.
    pub(crate) fn start(&mut self, host: usize, load_seed: u64) -> Result<()> {
        let generation = self.processes.iter().filter(|p| p.host == host).count();
        let letter = char::from(b'A' + host as u8);
        let name = format!("{letter}{generation}");
        let is_voter = self.history.scenario.is_voter(host);
        let setup = Setup {
            name: name.clone(),
            scenario: self.history.scenario,
            data_dir: is_voter.then(|| self.dir.join(format!("{letter}.store"))),
            load_seed,
            address: self.network.address(host),
            hosts: (0..HOSTS).map(|host| self.network.address(host)).collect(),
            multicast_port: self.network.multicast_port(),
            discard: self.network.discard(),
            credits: self.credits,
            log: self.dir.join(format!("{name}.jsonl")),
        };
        File::create(&setup.log)?;
        let log = File::open(&setup.log)?;
        let mut command = self.network.command(host, &std::env::current_exe()?);
        command.args(["blackbox", "member", &serde_json::to_string(&setup)?]).stdin(Stdio::piped());
        let child = command.stderr(File::create(self.stderr_path(&name))?).spawn()?;
        self.processes.push(Process {
            host,
            child,
            exit_expected: false,
            log,
            unparsed: String::new(),
        });
        self.history.members.push(MemberLog::new(name));
        Ok(())
    }

    /// Returns the log of the latest member on `host`.
    pub(crate) fn member(&self, host: usize) -> &MemberLog {
        &self.history.members[self.index(host)]
    }

    /// Returns the logs of the members that have not been killed or ordered to leave.
    pub(crate) fn live(&self) -> impl Iterator<Item = &MemberLog> {
        let all = self.processes.iter().zip(&self.history.members);
        all.filter(|(process, _)| !process.exit_expected).map(|(_, member)| member)
    }

    /// Sends a command to the member on `host`.
    pub(crate) fn send_command(&mut self, host: usize, command: &Command) -> Result<()> {
        if matches!(command, Command::Close) {
            self.process(host).exit_expected = true;
        }
        // The process may have been killed. `failures` reports one that has exited by itself.
        if let Some(stdin) = &mut self.process(host).child.stdin {
            let _ = stdin.write_all((serde_json::to_string(command)? + "\n").as_bytes());
        }
        Ok(())
    }

    pub(crate) fn signal(&mut self, host: usize, signal: Signal) -> Result<()> {
        let child = &mut self.process(host).child;
        if child.try_wait()?.is_none() {
            kill_process(Pid::from_child(child), signal)?;
        }
        Ok(())
    }

    pub(crate) fn kill(&mut self, host: usize) -> Result<()> {
        let process = self.process(host);
        process.exit_expected |= process.child.try_wait()?.is_none();
        process.child.kill()?;
        process.child.wait()?;
        Ok(())
    }

    pub(crate) fn has_exited(&mut self, host: usize) -> bool {
        !matches!(self.process(host).child.try_wait(), Ok(None))
    }

    /// Blocks the link between each two hosts for which `is_blocked` returns true in either
    /// direction, and restores all other links.
    pub(crate) fn set_blocked_links(
        &mut self,
        is_blocked: impl Fn(usize, usize) -> bool,
    ) -> Result<()> {
        for host in 0..HOSTS {
            let peers: Vec<usize> =
                (0..HOSTS).filter(|p| is_blocked(host, *p) || is_blocked(*p, host)).collect();
            if let Network::Namespaces(namespaces) = &self.network {
                namespaces.block(host, &peers)?;
            } else {
                let addresses = peers.iter().map(|peer| self.network.address(*peer)).collect();
                self.send_command(host, &Command::Block(addresses))?;
            }
        }
        Ok(())
    }

    /// Returns whether all live members have installed one view of exactly these members.
    pub(crate) fn has_converged(&self) -> bool {
        let mut last_views = self.live().map(|member| member.views.last().map(|v| &v.view));
        let Some(Some(first)) = last_views.next() else { return false };
        first.members.len() == self.live().count()
            && last_views.all(|view| view.is_some_and(|view| view.id == first.id))
    }

    /// Follows the logs until `done` holds. Returns `false` if that takes longer than `timeout`.
    pub(crate) fn wait_until(
        &mut self,
        timeout: Duration,
        mut done: impl FnMut(&mut Self) -> bool,
    ) -> Result<bool> {
        let deadline = Instant::now() + timeout;
        loop {
            self.read_logs()?;
            if done(self) {
                return Ok(true);
            } else if Instant::now() >= deadline {
                return Ok(false);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Marks the live members as survivors, which must have received every message whose delivery
    /// is guaranteed.
    pub(crate) fn mark_survivors(&mut self) {
        for (process, member) in self.processes.iter().zip(&mut self.history.members) {
            member.survived = !process.exit_expected;
        }
    }

    /// Describes each member that has panicked or exited unexpectedly.
    pub(crate) fn failures(&mut self) -> Result<Vec<String>> {
        let mut failures = Vec::new();
        for index in 0..self.processes.len() {
            let name = &self.history.members[index].name;
            let stderr = std::fs::read_to_string(self.stderr_path(name))?;
            let process = &mut self.processes[index];
            let exited = !process.exit_expected && process.child.try_wait()?.is_some();
            let panic = stderr.lines().find(|line| line.contains("panicked at"));
            if let Some(line) = panic.or(exited.then(|| stderr.lines().last().unwrap_or(""))) {
                failures.push(format!("{name} failed: {line}"));
            }
        }
        Ok(failures)
    }

    /// Kills all members and completes the history.
    pub(crate) fn shut_down(&mut self) -> Result<()> {
        // A member that saw another one die would log further views.
        (0..HOSTS).try_for_each(|host| self.signal(host, Signal::STOP))?;
        (0..HOSTS).try_for_each(|host| self.kill(host))?;
        self.read_logs()?;
        self.history.save(&self.dir)
    }

    /// Adds what the members have logged since the last call to the history.
    pub(crate) fn read_logs(&mut self) -> Result<()> {
        for (process, member) in self.processes.iter_mut().zip(&mut self.history.members) {
            process.log.read_to_string(&mut process.unparsed)?;
            let parsed = member.append_lines(&process.unparsed)?;
            process.unparsed.drain(..parsed);
        }
        Ok(())
    }

    fn index(&self, host: usize) -> usize {
        self.processes.iter().rposition(|p| p.host == host).expect("every host has a member")
    }

    fn process(&mut self, host: usize) -> &mut Process {
        let index = self.index(host);
        &mut self.processes[index]
    }

    fn stderr_path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.stderr"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
