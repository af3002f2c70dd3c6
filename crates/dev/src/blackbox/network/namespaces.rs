//! Hosts in Linux network namespaces, connected by a bridge.
//!
//! The namespaces have no names. Each is held by a process that exits with the test, so nothing is
//! left behind even if the test is killed.

use super::HOSTS;
use anyhow::{Context, Result, ensure};
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

pub(super) fn ip(host: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 9, 0, host as u8 + 1)
}

pub(crate) struct Namespaces {
    hosts: Vec<Namespace>,
    loss_percent: u8,
    /// The namespace that contains the bridge.
    switch: Namespace,
}

impl Namespaces {
    pub(super) fn create(loss_percent: u8) -> Result<Self> {
        let switch = Namespace::create()?;
        switch.ip("link add br0 type bridge mcast_snooping 0\nlink set br0 up\n")?;
        let mut hosts = Vec::new();
        for index in 0..HOSTS {
            let host = Namespace::create()?;
            switch.ip(&format!(
                "link add port{index} type veth peer name eth0 netns {}\n\
                 link set port{index} master br0 up\n",
                host.anchor_process.id()
            ))?;
            host.ip(&format!(
                "link set lo up\naddr add {}/24 dev eth0\nlink set eth0 up\n",
                ip(index)
            ))?;
            hosts.push(host);
        }
        let network = Self { hosts, loss_percent, switch };
        (0..HOSTS).try_for_each(|host| network.block(host, &[]))?;
        network.set_rate(None)?;
        Ok(network)
    }

    /// Limits the traffic towards each host to `megabits` per second, with a queue of 256 KiB.
    /// `None` removes the limit.
    pub(crate) fn set_rate(&self, megabits: Option<u32>) -> Result<()> {
        let discipline = match megabits {
            Some(rate) => format!("tbf rate {rate}mbit burst 64k limit 256k"),
            None => "pfifo".to_owned(),
        };
        let mut script = String::new();
        for host in 0..HOSTS {
            writeln!(script, "qdisc replace dev port{host} root {discipline}")?;
        }
        self.switch.run("tc", "-batch", &script)
    }

    /// Makes `host` drop all packets from `peers`, and a random share of the others.
    pub(crate) fn block(&self, host: usize, peers: &[usize]) -> Result<()> {
        let mut rules = String::new();
        for peer in peers {
            writeln!(rules, "ip saddr {} drop", ip(*peer))?;
        }
        if self.loss_percent > 0 {
            let (local_ip, loss) = (ip(host), self.loss_percent);
            writeln!(rules, "ip saddr != {local_ip} numgen random mod 100 < {loss} drop")?;
        }
        let script = format!(
            "flush ruleset\ntable ip faults {{\nchain input {{\n\
             type filter hook input priority 0;\n{rules}}}\n}}\n"
        );
        self.hosts[host].run("nft", "-f", &script)
    }

    pub(super) fn command(&self, host: usize, program: &Path) -> Command {
        self.hosts[host].command(program)
    }
}

/// A network namespace.
struct Namespace {
    /// The process that keeps the namespace alive.
    anchor_process: Child,
}

impl Namespace {
    fn create() -> Result<Self> {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "echo; exec cat"]).stderr(Stdio::null());
        let anchor_process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut namespace = Self {
            anchor_process: anchor_process
                .context("cannot create a network namespace: failed to start unshare")?,
        };
        // Waits until the child has created its namespace. A command started earlier would enter
        // the namespace of the test process instead.
        let ready =
            namespace.anchor_process.stdout.as_mut().context("cannot capture stdout of unshare")?;
        ready.read_exact(&mut [0]).context("`unshare --net` failed")?;
        Ok(namespace)
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &self.anchor_process.id().to_string()]).arg(program);
        command
    }

    fn ip(&self, script: &str) -> Result<()> {
        self.run("ip", "-batch", script)
    }

    /// Runs `program option -` with `script` on its standard input.
    fn run(&self, program: &str, option: &str, script: &str) -> Result<()> {
        let mut command = self.command(program);
        command.args([option, "-"]).stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut child =
            command.spawn().context("cannot enter a network namespace: failed to start nsenter")?;
        let written = child
            .stdin
            .take()
            .context("cannot open stdin of nsenter")?
            .write_all(script.as_bytes());
        let output = child.wait_with_output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{program} failed: {}", error.trim());
        Ok(written?)
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.anchor_process.kill();
        let _ = self.anchor_process.wait();
    }
}
