//! Runs `rgroups` processes on loopback, each test on its own ports.

use crate::{Proc, Program};
use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

/// Transport settings that isolate one test from the others.
#[derive(Clone, Debug)]
pub struct Net {
    program: Program,
    /// `udp` or `tcp`.
    pub transport: &'static str,
    args: Vec<String>,
}

fn unique() -> u32 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    std::process::id().wrapping_mul(31).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed) * 7)
}

impl Net {
    /// Returns a network that uses loopback multicast on a unique port.
    pub fn udp(program: Program) -> Net {
        let port = 20_000 + unique() % 10_000;
        Net {
            program,
            transport: "udp",
            args: vec![
                "-DUDP.bind_addr=127.0.0.1".into(),
                "-DUDP.ip_ttl=0".into(),
                format!("-DUDP.mcast_port={port}"),
            ],
        }
    }

    /// Returns a TCP network on loopback ports that are free for both the transport and FD_SOCK2.
    pub fn tcp(program: Program) -> Net {
        let first = (0..).map(|_| 20_000 + (unique() % 500 * 20) as u16).find(|first| {
            let wanted = (0..5).flat_map(|i| [first + i, first + 100 + i]);
            wanted.into_iter().all(|p| TcpListener::bind((Ipv4Addr::LOCALHOST, p)).is_ok())
        });
        let first = first.expect("free ports");
        Net {
            program,
            transport: "tcp",
            args: vec![
                "-DTCP.bind_addr=127.0.0.1".into(),
                format!("-DTCP.bind_port={first}"),
                "-DTCPPING.port_range=4".into(),
                format!("--hosts=127.0.0.1:{first}"),
            ],
        }
    }

    /// Starts a command that joins cluster `demo` on this network, with JSON output.
    pub fn start(&self, command: &str, name: &str, extra_args: &[&str]) -> Proc {
        self.start_subcommand(&[command], name, extra_args)
    }

    /// Like `start`, for a subcommand of several words.
    pub fn start_subcommand(&self, command: &[&str], name: &str, extra_args: &[&str]) -> Proc {
        let mut args = [&["--json"], command].concat();
        args.extend(["demo", "--transport", self.transport, "-n", name]);
        args.extend(self.args.iter().map(String::as_str));
        args.extend(extra_args);
        self.program.start(&args)
    }

    /// Returns the command-line options that select this network.
    pub fn options(&self) -> impl Iterator<Item = &str> {
        ["--transport", self.transport].into_iter().chain(self.args.iter().map(String::as_str))
    }

    /// Returns the settings without `--hosts`, for `up`.
    pub fn settings(&self) -> impl Iterator<Item = &str> {
        self.args.iter().map(String::as_str).filter(|a| !a.starts_with("--hosts"))
    }
}
