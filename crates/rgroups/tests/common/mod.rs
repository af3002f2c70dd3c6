//! Test clusters on the loopback interface or in process. Each test gets an isolated network.

#![allow(dead_code, reason = "each test file uses a part of it")]

use rgroups::{Address, Channel, ChannelBuilder, Config, Event, Events, Message, View, block_on};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Udp,
    Tcp,
    InProcess,
}

/// A member's channel and event stream.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) ch: Channel,
    pub(crate) events: Events,
}

/// Returns a configuration that is isolated from other tests.
pub(crate) fn config(kind: Kind) -> Config {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let n = NEXT.fetch_add(1, Ordering::Relaxed);
    let unique = std::process::id().wrapping_mul(61).wrapping_add(n * 7);
    match kind {
        Kind::Udp => Config::udp()
            .set("UDP", "bind_addr", "127.0.0.1")
            .and_then(|c| c.set("UDP", "ip_ttl", "0"))
            .and_then(|c| c.set("UDP", "mcast_port", &(20_000 + unique % 10_000).to_string()))
            .and_then(|c| c.set("PING", "join_wait", "300ms"))
            .expect("valid"),
        Kind::Tcp => {
            let first = reserve_tcp_ports();
            Config::tcp([first.into()])
                .set("TCP", "bind_addr", "127.0.0.1")
                .and_then(|c| c.set("TCP", "bind_port", &first.port().to_string()))
                .and_then(|c| c.set("TCPPING", "port_range", "3"))
                .and_then(|c| c.set("TCPPING", "join_wait", "300ms"))
                .expect("valid")
        }
        Kind::InProcess => {
            Config::in_process().set("SHARED_LOOPBACK", "hub", &format!("test {n}")).expect("valid")
        }
    }
}

/// Returns the first of ten ports that no concurrent test of this process uses. They are below the
/// ephemeral range, and the ports 100 higher are left to FD_SOCK2.
fn reserve_tcp_ports() -> SocketAddr {
    const BLOCKS: u32 = 400;
    static NEXT: AtomicU32 = AtomicU32::new(0);
    for _ in 0..BLOCKS {
        let block =
            (std::process::id() % BLOCKS * 61 + NEXT.fetch_add(1, Ordering::Relaxed)) % BLOCKS;
        let port = 12_000 + block / 10 * 200 + block % 10 * 10;
        let first = SocketAddr::from(([127, 0, 0, 1], port as u16));
        if TcpListener::bind(first).is_ok() {
            return first;
        }
    }
    panic!("no free ports");
}

/// Starts `n` members named A, B, C and D, and waits until each has installed the full view.
pub(crate) fn cluster(config: &Config, n: usize) -> Vec<Member> {
    cluster_with(config, n, |_, builder| builder)
}

/// Like [`cluster`], and passes each member's index and builder through `customize`.
pub(crate) fn cluster_with(
    config: &Config,
    n: usize,
    customize: impl Fn(usize, ChannelBuilder) -> ChannelBuilder,
) -> Vec<Member> {
    let mut members: Vec<Member> = Vec::new();
    for (i, name) in ["A", "B", "C", "D"].into_iter().take(n).enumerate() {
        members.push(connect(customize(i, Channel::builder(config.clone()).name(name))));
    }
    for m in &mut members {
        assert_eq!(await_view(m, |v| v.members().len() == n).members().len(), n);
    }
    members
}

pub(crate) fn join(config: &Config, name: &str) -> Member {
    connect(Channel::builder(config.clone()).name(name))
}

fn connect(builder: ChannelBuilder) -> Member {
    let (ch, events) = block_on(builder.connect("test")).expect("joins");
    Member { ch, events }
}

/// Returns the next event, or `None` if there is none `within` the given time.
pub(crate) fn next(events: &mut Events, within: Duration) -> Option<Event> {
    let end = Instant::now() + within;
    loop {
        match events.try_next() {
            Some(ev) => return Some(ev),
            None if Instant::now() >= end => return None,
            None => std::thread::sleep(Duration::from_millis(1)),
        }
    }
}

pub(crate) fn await_view(m: &mut Member, wanted: impl Fn(&View) -> bool) -> View {
    loop {
        match next(&mut m.events, TIMEOUT) {
            Some(Event::View(v)) if wanted(&v) => return v,
            Some(_) => {}
            None => panic!("{} timed out in view {}", m.ch.name(), m.ch.describe(&m.ch.view())),
        }
    }
}

/// Returns the next message, skipping other events.
pub(crate) fn message(m: &mut Member) -> Message {
    loop {
        match next(&mut m.events, TIMEOUT) {
            Some(Event::Message(msg)) => return msg,
            Some(_) => {}
            None => panic!("{} received no message", m.ch.name()),
        }
    }
}

/// Receives `count` messages and returns the sender and test number of each.
pub(crate) fn numbers(m: &mut Member, count: usize) -> Vec<(Address, u32)> {
    (0..count).map(|_| number(&message(m))).collect()
}

/// Returns the sender of a message and the test number that [`numbered`] put in its payload.
pub(crate) fn number(m: &Message) -> (Address, u32) {
    let bytes = m.bytes().expect("bytes");
    let head: [u8; 4] = bytes[..4].try_into().expect("a number");
    (m.source().expect("a source"), u32::from_be_bytes(head))
}

/// Returns a payload of `len` bytes (at least 4) that starts with the test number `n`.
pub(crate) fn numbered(n: u32, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len.max(4)];
    bytes[..4].copy_from_slice(&n.to_be_bytes());
    bytes
}
