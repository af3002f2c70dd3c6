//! The network that connects the members of a run.

mod loopback;
mod namespaces;

use crate::blackbox::scenario::value_name;
use anyhow::{Result, bail};
use clap::ValueEnum;
use loopback::Loopback;
use namespaces::Namespaces;
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

/// The number of hosts. Each runs one member at a time.
pub(crate) const HOSTS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum NetworkKind {
    /// The loopback interface; the members drop traffic themselves. Needs no privileges.
    Loopback,
    /// A network namespace per host; the kernel drops packets. Needs root, `ip`, `nft` and `tc`.
    Namespaces,
}

impl NetworkKind {
    /// Returns `Namespaces` if this process can create them.
    pub(crate) fn detect() -> Self {
        match Namespaces::create(0) {
            Ok(_) => Self::Namespaces,
            Err(e) => {
                println!("using loopback, because network namespaces are unavailable: {e:#}");
                Self::Loopback
            }
        }
    }
}

impl fmt::Display for NetworkKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&value_name(self))
    }
}

pub(crate) enum Network {
    Loopback(Loopback),
    Namespaces(Namespaces),
}

impl Network {
    /// Creates a network that loses `loss_percent` of its traffic.
    pub(crate) fn create(kind: NetworkKind, loss_percent: u8) -> Result<Self> {
        Ok(match kind {
            NetworkKind::Loopback => Self::Loopback(Loopback::reserve(loss_percent)?),
            NetworkKind::Namespaces => Self::Namespaces(Namespaces::create(loss_percent)?),
        })
    }

    /// Returns the transport address of the member on `host`.
    pub(crate) fn address(&self, host: usize) -> SocketAddr {
        match self {
            Self::Loopback(loopback) => loopback.address(host),
            Self::Namespaces(_) => (namespaces::ip(host), 7800).into(),
        }
    }

    pub(crate) fn multicast_port(&self) -> u16 {
        match self {
            Self::Loopback(loopback) => loopback.multicast_port(),
            Self::Namespaces(_) => 45588,
        }
    }

    /// Returns the share of received messages that members must discard themselves.
    pub(crate) fn discard(&self) -> f64 {
        match self {
            Self::Loopback(loopback) => f64::from(loopback.loss_percent) / 100.0,
            Self::Namespaces(_) => 0.0,
        }
    }

    /// Limits the traffic towards each host to `megabits` per second, or removes the limit.
    pub(crate) fn set_rate(&self, megabits: Option<u32>) -> Result<()> {
        match self {
            Self::Loopback(_) => bail!("cannot limit the rate of the loopback interface"),
            Self::Namespaces(namespaces) => namespaces.set_rate(megabits),
        }
    }

    /// Returns a command that runs `program` on `host`.
    pub(crate) fn command(&self, host: usize, program: &Path) -> Command {
        match self {
            Self::Loopback(_) => Command::new(program),
            Self::Namespaces(namespaces) => namespaces.command(host, program),
        }
    }
}
