//! Carries datagrams between the members of a test network. The simulator's link model decides
//! whether and when each one arrives.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Wake, Waker};

use bytes::Bytes;
use rgroups_core::node::{DatagramDest, RawEvent};
use rgroups_core::{Rng, Time, VecMap};
use rgroups_sim::network::{self as model, Link};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::net::SimulatedPort;
use crate::watch::Watch;

/// The address of the first port. Each further port has the next IP address.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

/// The bytes that may wait for a paused member, like a socket's receive buffer.
const RECEIVE_BUFFER: usize = 8_000_000;

#[derive(Debug)]
pub(super) struct Network {
    pub(super) origin: Instant,
    pub(super) panics: Watch<Panics>,
    state: Mutex<State>,
}

/// Whether a panic on a host has failed the test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Panics {
    Forbidden,
    Allowed,
    Failed { host: Arc<str>, message: String },
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) links: model::Network,
    pub(super) rng: Rng,
    pub(super) hosts: usize,
    mailboxes: VecMap<SocketAddr, Mailbox>,
    opened_ports: u32,
    /// Numbers the datagrams, which orders those that arrive at the same time.
    sequence: u64,
}

#[derive(Debug)]
struct Mailbox {
    host: model::Host,
    datagrams: BTreeMap<(Time, u64), (SocketAddr, Bytes)>,
    bytes: usize,
    wakeup: Arc<Wakeup>,
}

/// Wakes the task that drives a member.
#[derive(Debug, Default)]
struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl Network {
    pub(super) fn new(seed: u64, origin: Instant) -> Self {
        let state = State {
            links: model::Network::new(Link::lan()),
            rng: Rng::new(seed),
            hosts: 0,
            mailboxes: VecMap::new(),
            opened_ports: 0,
            sequence: 0,
        };
        Self { origin, panics: Watch::new(Panics::Forbidden), state: Mutex::new(state) }
    }

    pub(super) fn report_panic(&self, host: &Arc<str>, message: String) {
        self.panics.modify(|panics| {
            if *panics == Panics::Forbidden {
                *panics = Panics::Failed { host: Arc::clone(host), message };
            }
        });
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn now(&self) -> Time {
        Time::ZERO + self.origin.elapsed()
    }

    pub(super) fn open_port(self: &Arc<Self>, host: model::Host) -> Port {
        let mut state = self.lock();
        let ip = Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + state.opened_ports);
        state.opened_ports += 1;
        let (address, wakeup) = (SocketAddr::from((ip, 7800)), Arc::<Wakeup>::default());
        let mailbox =
            Mailbox { host, datagrams: BTreeMap::new(), bytes: 0, wakeup: wakeup.clone() };
        state.mailboxes.insert(address, mailbox);
        Port { network: Arc::clone(self), address, wakeup }
    }

    /// Disconnects all members of a host.
    pub(super) fn close_ports(&self, host: model::Host) {
        self.lock().mailboxes.retain(|_, mailbox| mailbox.host != host);
    }
}

/// A member's socket.
#[derive(Debug)]
pub(super) struct Port {
    network: Arc<Network>,
    address: SocketAddr,
    wakeup: Arc<Wakeup>,
}

impl SimulatedPort for Port {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn waker(&self) -> Waker {
        Arc::clone(&self.wakeup).into()
    }

    fn wakeup(&self) -> &Notify {
        &self.wakeup.0
    }

    fn next_arrival(&self) -> Option<Time> {
        let state = self.network.lock();
        state.mailboxes.get(&self.address)?.datagrams.keys().next().map(|(at, _)| *at)
    }

    fn receive(&self, out: &mut Vec<RawEvent>) {
        let (now, mut state) = (self.network.now(), self.network.lock());
        let Some(mailbox) = state.mailboxes.get_mut(&self.address) else { return };
        while let Some(next) = mailbox.datagrams.first_entry().filter(|next| next.key().0 <= now) {
            let (from, bytes) = next.remove();
            mailbox.bytes -= bytes.len();
            out.push(RawEvent::Datagram { from, bytes });
        }
    }

    fn send(&self, to: DatagramDest, bytes: &Bytes) {
        let now = self.network.now();
        let State { links, rng, mailboxes, sequence, .. } = &mut *self.network.lock();
        let Some(from) = mailboxes.get(&self.address).map(|own| own.host) else { return };
        let is_target = |address: &SocketAddr| match to {
            DatagramDest::To(target) => *address == target,
            DatagramDest::Group | DatagramDest::Discovery => *address != self.address,
        };
        for (_, mailbox) in mailboxes.iter_mut().filter(|(address, _)| is_target(address)) {
            for at in links.arrivals(from, mailbox.host, bytes.len(), now, rng) {
                if mailbox.bytes < RECEIVE_BUFFER {
                    *sequence += 1;
                    mailbox.bytes += bytes.len();
                    mailbox.datagrams.insert((at, *sequence), (self.address, bytes.clone()));
                    mailbox.wakeup.0.notify_one();
                }
            }
        }
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        self.network.lock().mailboxes.remove(&self.address);
    }
}
