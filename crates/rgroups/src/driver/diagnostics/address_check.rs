//! Detects that a member's bind address is gone, or was chosen before the facts were known.
//!
//! A member cannot change its address, because the others know it by that. A restart chooses again, so
//! the member fails its liveness check.

use crate::Config;
use crate::driver::shared::Shared;
use crate::log::log;
use crate::net::bind::BindChoice;
use rgroups_core::{Group, Time};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

/// The interval between checks. A fault must show in two of them, so that the renewal of a lease or the
/// restart of an interface does not count.
const INTERVAL: Duration = Duration::from_secs(4);

/// The periodic check of one member's bind address.
#[derive(Debug)]
pub(crate) struct AddressCheck {
    config: Config,
    choice: BindChoice,
    /// The bound address, with port 0.
    local: SocketAddr,
    /// The index of the interface on which the member has joined multicast groups, if any.
    multicast_interface: Option<u32>,
    due: Time,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Usable,
    /// The last check has found a fault.
    Doubtful,
    Unusable,
}

impl AddressCheck {
    /// `choice` is the result of `config` by which the member is bound to `local`.
    pub(crate) fn new(config: Config, choice: BindChoice, mut local: SocketAddr) -> Self {
        local.set_port(0);
        let uses_multicast = config.protocols().iter().any(|p| matches!(*p, "PING" | "MPING"));
        let multicast_interface = if uses_multicast { interface_index(local.ip()) } else { None };
        let due = Time::ZERO + INTERVAL;
        Self { config, choice, local, multicast_interface, due, state: State::Usable }
    }

    pub(in crate::driver) fn has_failed(&self) -> bool {
        self.state == State::Unusable
    }

    /// Runs the check if it is due. `listed` are the addresses that the discovery sources list.
    pub(in crate::driver) fn run(
        &mut self,
        now: Time,
        group: &Group,
        listed: impl Iterator<Item = SocketAddr>,
        shared: &Shared,
    ) {
        if now < self.due {
            return;
        }
        self.due = now + INTERVAL;
        let address = self.choice.ip;
        let listed: Vec<SocketAddr> = listed.collect();
        self.state = match (self.find_fault(group, &listed), self.state) {
            (None, State::Unusable) => {
                log!(info, shared; "the bind address {address} is usable again");
                State::Usable
            }
            (None, _) => State::Usable,
            (Some(_), State::Usable) => State::Doubtful,
            (Some(fault), State::Doubtful) => {
                log!(warn, shared, code = "RG0219";
                    "other members cannot reach this one at {address}: {fault}. The member fails \
                     its liveness check; restart it, so that it chooses its address again"
                );
                State::Unusable
            }
            (Some(_), State::Unusable) => State::Unusable,
        };
    }

    fn find_fault(&self, group: &Group, listed: &[SocketAddr]) -> Option<String> {
        if UdpSocket::bind(self.local).is_err_and(|e| e.kind() == ErrorKind::AddrNotAvailable) {
            return Some("the host no longer has that address".to_owned());
        }
        if let Some(joined) = self.multicast_interface
            && interface_index(self.local.ip()).is_some_and(|index| index != joined)
        {
            return Some("its interface was replaced, so it receives no IP multicast".to_owned());
        }
        // An address works if another member has reached it. On loopback, that member may only have
        // made the same choice.
        let is_reached = group.members().len() > 1 && !self.local.ip().is_loopback();
        let is_listed = listed.iter().any(|at| at.ip() == group.physical.ip());
        if is_reached || is_listed {
            return None;
        }
        let better = self.config.better_bind_choice(&self.choice, listed)?;
        Some(format!("the right address is now {better}"))
    }
}

/// Returns the lowest index of the interfaces that have the address `ip`.
fn interface_index(ip: IpAddr) -> Option<u32> {
    let interfaces = if_addrs::get_if_addrs().ok()?;
    interfaces.iter().filter(|interface| interface.ip() == ip).filter_map(|i| i.index).min()
}
