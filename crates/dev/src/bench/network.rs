//! The emulated Ethernet of `--link`: one Linux network namespace per worker, and one more for the
//! bridge that connects them.
//!
//! The namespaces have no names. Each is held by a process that exits when its standard input
//! closes, so the kernel removes the whole network even if this process is killed.

use crate::args::{Host, Link};
use rgroups_cli::failure::Failure;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::io::{ErrorKind, Read};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The MTU of every link, in bytes.
const MTU: u32 = 1_500;
/// The queue of a rate-limited switch port, in bytes.
const QUEUE_BYTES: u32 = 256 * 1024;
/// The token bucket size of a rate-limited switch port, in bytes.
const BURST_BYTES: u32 = 64 * 1024;

/// Returns the address of a host.
pub(crate) fn address(host: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 78, 0, host as u8 + 1)
}

/// Returns the `link` field of a result, which is `null` for the loopback interface.
pub(super) fn json(link: Option<Link>) -> Value {
    let Some(Link { bits_per_s, loss }) = link else { return Value::Null };
    let queue_bytes = bits_per_s.map(|_| QUEUE_BYTES);
    json!({"bits_per_s": bits_per_s, "loss": loss, "mtu": MTU, "queue_bytes": queue_bytes})
}

/// Hosts on a bridge. Dropping the value removes the network.
#[derive(Debug)]
pub(crate) struct Network {
    hosts: Vec<Namespace>,
    switch: Namespace,
}

impl Network {
    /// Creates `hosts` hosts, each behind its own `link`.
    ///
    /// Fails on systems other than Linux, and if a program or a privilege is missing.
    pub(crate) fn create(link: Link, hosts: usize) -> Result<Network, Failure> {
        if !cfg!(target_os = "linux") {
            return Err(Failure::usage("cannot emulate a link: --link requires Linux"));
        }
        require("unshare", "util-linux")?;
        require("nsenter", "util-linux")?;
        require("ip", "iproute2")?;
        if link.bits_per_s.is_some() {
            require("tc", "iproute2")?;
        }
        if link.loss_per_million() > 0 {
            require("nft", "nftables")?;
        }
        let switch = Namespace::create()?;
        switch.run("ip link add switch up type bridge mcast_snooping 0")?;
        // If br_netfilter is loaded, the bridge may reassemble IP fragments, which a switch does
        // not do. The setting does not exist otherwise.
        let _ = switch.run("sysctl -w net.bridge.bridge-nf-call-iptables=0");
        let mut network = Network { hosts: Vec::new(), switch };
        (0..hosts).try_for_each(|_| network.add_host(link))?;
        Ok(network)
    }

    fn add_host(&mut self, link: Link) -> Result<(), Failure> {
        let (host, index) = (Namespace::create()?, self.hosts.len());
        let (port, address, pid) = (format!("port{index}"), address(index), host.holder.id());
        self.switch.run(&format!("ip link add {port} type veth peer name eth0 netns {pid}"))?;
        self.switch.run(&format!("ip link set {port} mtu {MTU} master switch up"))?;
        host.run("ip link set lo up")?;
        host.run(&format!("ip address add {address}/24 dev eth0"))?;
        // Without the segment limit, a GSO batch would cross the link as one large packet.
        host.run(&format!("ip link set eth0 mtu {MTU} gso_max_segs 1 up"))?;
        host.run("ip route add 224.0.0.0/4 dev eth0")?;
        if let Some(rate) = link.bits_per_s {
            self.switch.limit_rate(&port, rate)?;
        }
        let loss = link.loss_per_million();
        if loss > 0 {
            // Priority -450 precedes IP reassembly. The host's own multicasts are looped back
            // without crossing the link, so the rule exempts them.
            host.run(&format!(
                "nft -- add table ip emulation ; \
                 add chain ip emulation loss {{ type filter hook prerouting priority -450 ; }} ; \
                 add rule ip emulation loss iifname eth0 ip saddr != {address} \
                 numgen random mod 1000000 < {loss} drop"
            ))?;
        }
        self.hosts.push(host);
        Ok(())
    }

    /// Limits both directions of a host's link to `bits_per_s`.
    #[cfg(target_os = "linux")]
    pub(crate) fn set_duplex_rate(&self, host: usize, bits_per_s: u64) -> Result<(), Failure> {
        self.switch.limit_rate(&format!("port{host}"), bits_per_s)?;
        self.hosts[host].limit_rate("eth0", bits_per_s)
    }

    /// Returns the hosts, with commands that run `program` on them under the command's process id.
    pub(crate) fn hosts(&self, program: &Path) -> Vec<Host> {
        let host = |(index, namespace): (usize, &Namespace)| {
            let arguments = namespace.nsenter_arguments().map(OsString::from);
            let command = [&["nsenter".into()], &arguments[..], &[program.into()]].concat();
            Host { address: address(index).into(), command }
        };
        self.hosts.iter().enumerate().map(host).collect()
    }
}

/// Fails unless `program` is installed.
fn require(program: &str, package: &str) -> Result<(), Failure> {
    match Command::new(program).arg("-V").output() {
        Ok(_) => Ok(()),
        Err(e) if e.kind() == ErrorKind::NotFound => {
            Err(failure(&format!("`{program}` is not in PATH"))
                .hint(format!("install the {package} package")))
        }
        Err(e) => Err(failure(&format!("cannot run `{program}`: {e}"))),
    }
}

fn failure(reason: &str) -> Failure {
    Failure::run(format!("cannot set up the emulated network: {reason}"))
}

/// An unnamed network namespace.
#[derive(Debug)]
struct Namespace {
    /// The process that keeps the namespace alive.
    holder: Child,
}

impl Namespace {
    fn create() -> Result<Namespace, Failure> {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "echo; read -r line"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut holder =
            command.spawn().map_err(|e| failure(&format!("cannot run `unshare`: {e}")))?;
        // Until the holder has printed its line, it may still be in the caller's namespace.
        if holder.stdout.as_mut().is_some_and(|out| out.read_exact(&mut [0]).is_ok()) {
            return Ok(Namespace { holder });
        }
        let stderr = holder.wait_with_output().map(|output| output.stderr).unwrap_or_default();
        let reason = String::from_utf8_lossy(&stderr);
        Err(failure(&format!("cannot create a network namespace: {}", reason.trim()))
            .hint("run as root; namespaces require CAP_SYS_ADMIN and CAP_NET_ADMIN"))
    }

    /// Returns the arguments with which `nsenter` runs a program in this namespace.
    fn nsenter_arguments(&self) -> [String; 4] {
        ["--net", "--target", &self.holder.id().to_string(), "--"].map(str::to_owned)
    }

    /// Limits the rate at which `device` sends.
    fn limit_rate(&self, device: &str, bits_per_s: u64) -> Result<(), Failure> {
        self.run(&format!(
            "tc qdisc replace dev {device} root tbf rate {bits_per_s}bit burst {BURST_BYTES} \
             limit {QUEUE_BYTES}"
        ))
    }

    /// Runs a command, given as words separated by spaces, in this namespace.
    fn run(&self, line: &str) -> Result<(), Failure> {
        let mut command = Command::new("nsenter");
        let output = command.args(self.nsenter_arguments()).args(line.split_whitespace()).output();
        let output = output.map_err(|e| failure(&format!("cannot run `nsenter`: {e}")))?;
        if output.status.success() {
            return Ok(());
        }
        let reason = String::from_utf8_lossy(&output.stderr);
        Err(failure(&format!("`{line}` failed: {}", reason.trim())))
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
