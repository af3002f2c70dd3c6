//! The hosts on which the workers run, one per worker: this machine's loopback interface, the
//! network namespaces of `--link`, or the hosts given with `--host`.

use super::load::Measurements;
use super::machine;
use super::network::Network;
use crate::args::{Host, WorkerArgs};
use rgroups_cli::failure::Failure;
use rgroups_cli::output;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Index;

/// The default TCP transport port of the first worker on each address, except on loopback.
const TCP_PORT: u16 = 7800;

/// The hosts of a pool of workers, by index.
#[derive(Debug)]
pub(super) struct Hosts {
    all: Vec<Host>,
    placement: Placement,
}

/// The location of the hosts relative to this process.
#[derive(Debug)]
enum Placement {
    /// This machine and its network namespace.
    Loopback,
    /// Other network namespaces on this machine, which exist as long as this value.
    Emulated { _network: Network },
    /// Other machines, which share neither their clock nor their CPUs with this process.
    Remote,
}

/// Validates `--host`.
pub(super) fn check(a: &WorkerArgs) -> Result<(), Failure> {
    let count = a.hosts.len();
    if count == 0 {
        return Ok(());
    }
    if !(2..=64).contains(&count) {
        return Err(Failure::usage(format!("--host must be given 2 to 64 times, not {count}"))
            .hint("give --host once per member"));
    }
    // `ssh` passes its arguments through a shell and other launchers do not, so no quoting suits
    // all of them.
    let is_special = |c: &char| !c.is_alphanumeric() && !"-_=.,:/%+@".contains(*c);
    let files = a.stack.file_options().into_iter().map(|option| option.to_string_lossy());
    for option in files.chain(a.stack.define.iter().map(Into::into)) {
        if let Some(special) = option.chars().find(is_special) {
            return Err(Failure::usage(format!(
                "cannot pass {option:?} to a --host command: a shell may interpret {special:?}"
            ))
            .hint("move the setting to a stack file whose path has no such character"));
        }
    }
    Ok(())
}

/// Prints the emulated link or the hosts, if any, as the first line of a text result.
pub(super) fn print(a: &WorkerArgs, json: bool) {
    if let Some(link) = a.link.filter(|_| !json) {
        output::line(&format!("link:    {link}"));
    }
    if !a.hosts.is_empty() && !json {
        let addresses: Vec<String> = a.hosts.iter().map(|host| host.address.to_string()).collect();
        output::line(&format!("hosts:   {}", addresses.join(", ")));
    }
}

/// Returns the `hosts` field of a result, which is `null` without `--host`.
pub(super) fn json(a: &WorkerArgs) -> Value {
    match a.hosts.is_empty() {
        true => Value::Null,
        false => a.hosts.iter().map(|host| json!(host.address)).collect(),
    }
}

impl Hosts {
    /// Returns the hosts that the options select, and creates the emulated network, if any.
    pub(super) fn create(a: &WorkerArgs) -> Result<Hosts, Failure> {
        let nodes = usize::from(a.nodes);
        Ok(match a.link {
            Some(link) => {
                let network = Network::create(link, nodes)?;
                let all = network.hosts(&machine::executable()?);
                Hosts { all, placement: Placement::Emulated { _network: network } }
            }
            None if a.hosts.is_empty() => {
                let local = Host { address: Ipv4Addr::LOCALHOST.into(), command: Vec::new() };
                Hosts { all: vec![local; nodes], placement: Placement::Loopback }
            }
            None => Hosts { all: a.hosts.clone(), placement: Placement::Remote },
        })
    }

    /// Returns whether the workers may run on other machines.
    pub(super) fn are_remote(&self) -> bool {
        matches!(self.placement, Placement::Remote)
    }

    /// Chooses the TCP transport address of each worker. Workers that share an IP address get
    /// consecutive ports, starting at the value of `TCP.bind_port` in `define`, if any.
    pub(super) fn tcp_addresses(&self, define: &[String]) -> Result<Vec<SocketAddr>, Failure> {
        let configured = |d: &String| d.strip_prefix("TCP.bind_port=")?.parse::<u16>().ok();
        let first = match (define.iter().rev().find_map(configured), &self.placement) {
            (Some(port), _) => port,
            (None, Placement::Loopback) => free_ports(self.all.len())?,
            (None, Placement::Emulated { .. } | Placement::Remote) => TCP_PORT,
        };
        let address = |(index, host): (usize, &Host)| {
            let earlier = self.all[..index].iter().filter(|h| h.address == host.address).count();
            SocketAddr::new(host.address, first.saturating_add(earlier as u16))
        };
        Ok(self.all.iter().enumerate().map(address).collect())
    }

    /// Returns the cumulative busy CPU time of the workers' machine in microseconds, if that is
    /// this machine.
    pub(super) fn busy_us(&self) -> Option<u64> {
        if self.are_remote() { None } else { machine::busy_us() }
    }

    /// Returns the number of datagrams that full receive buffers dropped during a round, given the
    /// count in this process's network namespace and the measurements of each host's worker.
    pub(super) fn dropped(&self, local: u64, measurements: &[Measurements]) -> u64 {
        if let Placement::Loopback = self.placement {
            return local;
        }
        // Workers that share an address read the same counter.
        let mut by_address: BTreeMap<IpAddr, u64> = BTreeMap::new();
        for (host, measured) in self.all.iter().zip(measurements) {
            let dropped = by_address.entry(host.address).or_default();
            *dropped = measured.dropped_by_host.max(*dropped);
        }
        by_address.values().sum()
    }
}

impl Index<usize> for Hosts {
    type Output = Host;

    fn index(&self, index: usize) -> &Host {
        &self.all[index]
    }
}

/// Returns the first of `n` consecutive local ports that are currently free.
pub(super) fn free_ports(n: usize) -> Result<u16, Failure> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    for _ in 0..100 {
        let any = bind(0).and_then(|l| l.local_addr());
        let first = any.map_err(|e| Failure::run(format!("cannot find a free port: {e}")))?.port();
        let Some(last) = first.checked_add(n as u16) else { continue };
        // Hold all ports together to verify that they are free at the same time.
        let listeners: Result<Vec<_>, _> = (first..last).map(bind).collect();
        if listeners.is_ok() {
            return Ok(first);
        }
    }
    Err(Failure::run(format!("cannot find {n} consecutive free ports")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_on_the_first_address() -> Hosts {
        let all = ["10.0.0.1", "10.0.0.2", "10.0.0.1"].map(|a| a.parse().expect("an address"));
        Hosts { all: all.into(), placement: Placement::Remote }
    }

    #[test]
    fn workers_on_one_address_get_consecutive_ports() {
        let ports = |define: &[String]| -> Vec<u16> {
            let addresses = two_on_the_first_address().tcp_addresses(define).expect("addresses");
            addresses.iter().map(SocketAddr::port).collect()
        };
        assert_eq!(ports(&[]), [7800, 7800, 7801]);
        assert_eq!(ports(&["TCP.bind_port=9000".to_owned()]), [9000, 9000, 9001]);
    }

    #[test]
    fn dropped_datagrams_count_once_per_address() {
        let measured = |dropped_by_host| Measurements { dropped_by_host, ..Default::default() };
        assert_eq!(two_on_the_first_address().dropped(100, &[5, 2, 4].map(measured)), 7);
    }
}
