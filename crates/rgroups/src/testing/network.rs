//! Carries datagrams and TCP data between the members of a test network. The simulator's models of
//! links and connections decide whether and when they arrive.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Wake;

use bytes::Bytes;
use rgroups_core::node::{Bound, DatagramDest, Port, RawEvent, RawOp};
use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Rng, Time, VecMap};
use rgroups_sim::addresses;
use rgroups_sim::connections::{
    ConnectionEvent, Context, Effect, Exit, Incarnation, Kernel, Streams,
};
use rgroups_sim::event_queue::EventQueue;
use rgroups_sim::network::{self as model, Link};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::checks::Checks;
use crate::net::udp::ETHERNET_MTU;
use crate::watch::Watch;

/// The first port of UDP transports, and the number of ports that they use in turn.
const FIRST_UDP_PORT: u16 = 32_768;
const UDP_PORTS: usize = 28_000;

/// The bytes that may wait for a paused member, like a socket's receive buffer.
const RECEIVE_BUFFER: usize = 8_000_000;

#[derive(Debug)]
pub(super) struct Network {
    pub(super) origin: Instant,
    pub(super) panics: Watch<Panics>,
    pub(super) checks: Checks,
    state: Mutex<State>,
}

/// Whether a panic on a host has failed the test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Panics {
    Forbidden,
    Allowed,
    Failed { host: Arc<str>, message: String },
    BrokenInvariant { host: Arc<str>, message: String },
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) links: model::Network,
    pub(super) rng: Rng,
    hosts: usize,
    /// The link rate of new hosts, in bytes per second.
    default_rate: Option<u64>,
    /// Whether the test has set the MTU.
    has_chosen_mtu: bool,
    /// The time up to which `events` have run.
    now: Time,
    events: EventQueue<Event>,
    /// Tells [`Network::run`] that its next event is earlier than it expects.
    rescheduled: Arc<Notify>,
    streams: Streams,
    mailboxes: VecMap<Incarnation, Mailbox>,
    opened_ports: usize,
    /// Numbers the datagrams, which orders those that arrive at the same time.
    sequence: u64,
}

/// Something that happens in the network or in a kernel, even while the members are paused.
#[derive(Debug)]
enum Event {
    Connection(ConnectionEvent),
    /// A datagram has crossed its sender's link and reaches the switch.
    Departure(Datagram),
}

#[derive(Debug)]
struct Datagram {
    host: model::Host,
    from: SocketAddr,
    to: DatagramDest,
    bytes: Bytes,
}

/// The input that waits for one member.
#[derive(Debug)]
struct Mailbox {
    host: model::Host,
    bound: Bound,
    uses_tcp: bool,
    datagrams: BTreeMap<(Time, u64), (SocketAddr, Bytes)>,
    /// The total size of `datagrams`.
    bytes: usize,
    /// Unread data in these events still occupies the buffer of its connection.
    connection_events: Vec<RawEvent>,
    wakeup: Arc<Wakeup>,
}

/// Wakes the task that drives a member.
#[derive(Debug, Default)]
pub(super) struct Wakeup(pub(super) Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl Network {
    pub(super) fn new(seed: u64, origin: Instant) -> Self {
        let preset = StackPlan::tcp([] as [SocketAddr; 0]);
        let kernel = Kernel {
            min_partial_write: 16 * 1024,
            retransmit_timeout: preset.dead_connection_timeout(true),
            monitor_timeout: preset.dead_connection_timeout(false),
            ..Kernel::default()
        };
        let state = State {
            links: model::Network::new(Link::lan()),
            rng: Rng::new(seed),
            hosts: 0,
            default_rate: None,
            has_chosen_mtu: false,
            now: Time::ZERO,
            events: EventQueue::default(),
            rescheduled: Arc::default(),
            streams: Streams::new(kernel),
            mailboxes: VecMap::new(),
            opened_ports: 0,
            sequence: 0,
        };
        Self {
            origin,
            panics: Watch::new(Panics::Forbidden),
            checks: Checks::default(),
            state: Mutex::new(state),
        }
    }

    pub(super) fn report_panic(&self, host: &Arc<str>, message: String) {
        self.panics.modify(|panics| {
            if *panics == Panics::Forbidden {
                *panics = Panics::Failed { host: Arc::clone(host), message };
            }
        });
    }

    /// Returns the state, after running the events that are due.
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.advance(self.now());
        state
    }

    pub(super) fn now(&self) -> Time {
        Time::ZERO + self.origin.elapsed()
    }

    /// Runs each event at its time. Never returns.
    pub(super) async fn run(self: Arc<Self>) {
        let rescheduled = Arc::clone(&self.lock().rescheduled);
        loop {
            let next = self.lock().events.next_event_time();
            match next {
                Some(at) => {
                    let deadline = self.origin + Duration::from_nanos(at.0);
                    let _ = timeout_at(deadline, rescheduled.notified()).await;
                }
                None => rescheduled.notified().await,
            }
        }
    }
}

/// Returns all addresses on which a member listens.
fn sockets(bound: &Bound) -> impl Iterator<Item = (Port, SocketAddr)> {
    let layers = bound.listeners.iter().map(|(id, address)| (Port::Layer(*id), *address));
    layers.chain([(Port::Transport, bound.transport)])
}

impl State {
    pub(super) fn add_host(&mut self) -> model::Host {
        let host = model::Host(self.hosts);
        self.hosts += 1;
        self.streams.add_host(addresses::ip(host), host);
        self.links.set_host_rate(host, self.default_rate);
        host
    }

    /// Sets the link rate of all present and future hosts, in bytes per second.
    pub(super) fn set_rates(&mut self, rate: Option<u64>) {
        self.default_rate = rate;
        for host in 0..self.hosts {
            self.links.set_host_rate(model::Host(host), rate);
        }
    }

    pub(super) fn set_mtu(&mut self, bytes: usize) {
        self.links.default_link.mtu = bytes;
        self.has_chosen_mtu = true;
    }

    /// Returns the largest datagram that a new member on `host` sends, or `None` for loopback.
    ///
    /// Loopback has no finite links. A member that took such a link for loopback would ignore its
    /// delay, and queue seconds of data in front of heartbeats and lease renewals.
    fn datagram_size(&self, host: model::Host) -> Option<usize> {
        let mut link = self.links.default_link;
        if !self.has_chosen_mtu && (self.default_rate.is_some() || self.links.has_host_rate(host)) {
            link.mtu = ETHERNET_MTU;
        }
        link.datagram_size()
    }

    pub(super) fn heal(&mut self) {
        self.links.heal();
        self.with_streams(Streams::healed);
    }

    /// Returns the first TCP port of every host, and the addresses of all running TCP members.
    pub(super) fn seeds(&self) -> Vec<SocketAddr> {
        let mut seeds: Vec<_> =
            (0..self.hosts).map(model::Host).map(addresses::transport).collect();
        for mailbox in self.mailboxes.values() {
            if mailbox.uses_tcp && !seeds.contains(&mailbox.bound.transport) {
                seeds.push(mailbox.bound.transport);
            }
        }
        seeds
    }

    /// Binds the sockets of a new member. As with the presets, TCP takes the first free port, so a
    /// restarted member has its old address. UDP takes an ephemeral port.
    pub(super) fn bind(
        &mut self,
        host: model::Host,
        plan: &StackPlan,
        wakeup: Arc<Wakeup>,
    ) -> (Incarnation, Bound) {
        let member = Incarnation(self.opened_ports);
        self.opened_ports += 1;
        let uses_tcp = plan.find("TCP").is_some();
        let mut address = addresses::transport(host);
        if !uses_tcp {
            address.set_port(FIRST_UDP_PORT + (member.0 % UDP_PORTS) as u16);
        }
        while self.is_in_use(address) {
            address.set_port(address.port() + 1);
        }
        let mut bound = addresses::bound(address, plan, member.0 as u16);
        if uses_tcp {
            self.with_streams(|streams, cx| streams.power_on(host, cx));
            for (port, address) in sockets(&bound) {
                self.streams.listen(member, port, address);
            }
        } else {
            bound.socket.datagram_size = self.datagram_size(host);
        }
        let mailbox = Mailbox {
            host,
            bound: bound.clone(),
            uses_tcp,
            datagrams: BTreeMap::new(),
            bytes: 0,
            connection_events: Vec::new(),
            wakeup,
        };
        self.mailboxes.insert(member, mailbox);
        (member, bound)
    }

    fn is_in_use(&self, address: SocketAddr) -> bool {
        let mut used = self.mailboxes.values().flat_map(|mailbox| sockets(&mailbox.bound));
        used.any(|(_, used)| used == address)
    }

    /// Closes the sockets of a member, if they are still open.
    pub(super) fn close(&mut self, member: Incarnation, exit: Exit) {
        if let Some(mailbox) = self.mailboxes.remove(&member) {
            self.with_streams(|streams, cx| streams.exit(mailbox.host, member, exit, cx));
        }
    }

    /// Disconnects all members of a host without telling their peers.
    pub(super) fn power_off(&mut self, host: model::Host) {
        let on_host = self.mailboxes.iter().filter(|(_, mailbox)| mailbox.host == host);
        let members: Vec<Incarnation> = on_host.map(|(member, _)| *member).collect();
        for member in members {
            self.close(member, Exit::PowerOff);
        }
    }

    /// Returns the arrival time of the member's next datagram. Connection events wake it instead.
    pub(super) fn next_arrival(&self, member: Incarnation) -> Option<Time> {
        self.mailboxes.get(&member)?.datagrams.keys().next().map(|(at, _)| *at)
    }

    pub(super) fn receive(&mut self, member: Incarnation, out: &mut Vec<RawEvent>) {
        let Some(mailbox) = self.mailboxes.get_mut(&member) else { return };
        while let Some(next) = mailbox.datagrams.first_entry()
            && next.key().0 <= self.now
        {
            let (from, bytes) = next.remove();
            mailbox.bytes -= bytes.len();
            out.push(RawEvent::Datagram { from, bytes });
        }
        for event in std::mem::take(&mut mailbox.connection_events) {
            self.with_streams(|streams, cx| streams.on_read(member, &event, cx));
            out.push(event);
        }
    }

    pub(super) fn send(&mut self, member: Incarnation, to: DatagramDest, bytes: Bytes) {
        let Some(sender) = self.mailboxes.get(&member) else { return };
        let datagram = Datagram { host: sender.host, from: sender.bound.transport, to, bytes };
        if matches!(to, DatagramDest::To(target) if target.ip() == datagram.from.ip()) {
            return self.forward(&datagram);
        }
        match self.links.departure(datagram.host, datagram.bytes.len(), self.now) {
            Some(at) if at <= self.now => self.forward(&datagram),
            Some(at) => self.schedule(at, Event::Departure(datagram)),
            None => {}
        }
    }

    /// Sends a datagram from the switch to each of its receivers.
    fn forward(&mut self, datagram: &Datagram) {
        let Datagram { host, from, to, bytes } = datagram;
        for mailbox in self.mailboxes.values_mut() {
            let is_target = match to {
                DatagramDest::To(target) => mailbox.bound.transport == *target,
                DatagramDest::Group | DatagramDest::Discovery => mailbox.bound.transport != *from,
            };
            if !is_target || mailbox.uses_tcp {
                continue;
            }
            for at in self.links.arrivals(*host, mailbox.host, bytes.len(), self.now, &mut self.rng)
            {
                if mailbox.bytes < RECEIVE_BUFFER {
                    self.sequence += 1;
                    mailbox.bytes += bytes.len();
                    mailbox.datagrams.insert((at, self.sequence), (*from, bytes.clone()));
                    mailbox.wakeup.0.notify_one();
                }
            }
        }
    }

    pub(super) fn apply_to_connection(&mut self, member: Incarnation, op: RawOp) {
        let Some(host) = self.mailboxes.get(&member).map(|mailbox| mailbox.host) else { return };
        self.with_streams(|streams, cx| streams.op(host, member, op, cx));
    }

    fn advance(&mut self, now: Time) {
        while let Some((at, event)) = self.events.pop_due(now) {
            self.now = at;
            match event {
                Event::Connection(event) => {
                    self.with_streams(|streams, cx| streams.step(event, cx))
                }
                Event::Departure(datagram) => self.forward(&datagram),
            }
        }
        self.now = now;
    }

    fn schedule(&mut self, at: Time, event: Event) {
        if self.events.next_event_time().is_none_or(|next| at < next) {
            self.rescheduled.notify_one();
        }
        self.events.schedule(at, event);
    }

    /// Runs an operation of the connection model, and then its effects.
    fn with_streams(&mut self, operation: impl FnOnce(&mut Streams, &mut Context<'_>)) {
        let mut effects = Vec::new();
        let mut cx =
            Context { now: self.now, net: &mut self.links, rng: &mut self.rng, out: &mut effects };
        operation(&mut self.streams, &mut cx);
        for effect in effects {
            match effect {
                Effect::Schedule(at, event) => self.schedule(at, Event::Connection(event)),
                Effect::Notify(member, event) => {
                    if let Some(mailbox) = self.mailboxes.get_mut(&member) {
                        mailbox.connection_events.push(event);
                        mailbox.wakeup.0.notify_one();
                    }
                }
            }
        }
    }
}
