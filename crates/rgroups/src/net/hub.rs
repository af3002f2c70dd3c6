//! A hub: an in-memory datagram network for members of one process, used by the `in_process`
//! preset.
//!
//! It behaves like UDP with multicast, and drops datagrams when a receiver's queue is full.

use super::NetCounters;
use super::faults::Faults;
use crate::process::PerProcess;
use bytes::Bytes;
use mio::Waker;
use rgroups_core::VecMap;
use rgroups_core::node::{DatagramDest, RawEvent};
use std::collections::{HashMap, VecDeque};
use std::io;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

/// Maximum bytes queued for one receiver. Further datagrams are dropped.
const QUEUE_LIMIT: usize = 64_000_000;
/// Maximum datagrams received per turn.
const PER_TURN: usize = 64;

type Hubs = HashMap<String, Arc<Hub>>;

fn hubs() -> MutexGuard<'static, Hubs> {
    static HUBS: PerProcess<Mutex<Hubs>> = PerProcess::new(Mutex::default);
    // Poisoning is harmless: single insertions and removals leave the map consistent.
    HUBS.get().lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug, Default)]
struct Hub {
    /// The receive queue of each member, by virtual port number.
    ports: RwLock<VecMap<u16, Arc<Mailbox>>>,
}

#[derive(Debug)]
struct Mailbox {
    queue: Mutex<Queue>,
    /// Whether `queue` is non-empty. Can be read without taking the lock.
    filled: AtomicBool,
    waker: Arc<Waker>,
}

#[derive(Debug, Default)]
struct Queue {
    datagrams: VecDeque<(SocketAddr, Bytes)>,
    bytes: usize,
}

/// The result of adding a datagram to a mailbox.
enum PutOutcome {
    /// The mailbox was empty, so its owner may need a wakeup.
    First,
    /// The owner was already woken and has not emptied the mailbox yet.
    More,
    Full,
}

/// A member's endpoint in a hub.
#[derive(Debug)]
pub(crate) struct Port {
    name: String,
    hub: Arc<Hub>,
    number: u16,
    mailbox: Arc<Mailbox>,
    /// Whether a multicast found no other member in the hub. The next `receive` reports this to the
    /// stack as `RawEvent::NoHubPeers` and clears the flag.
    found_no_peers: bool,
    /// The mailboxes whose owners the next `flush` wakes.
    to_wake: Vec<Arc<Mailbox>>,
}

/// Returns the address of a hub port: the loopback address with a virtual port number.
fn address(number: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, number).into()
}

impl Port {
    /// Opens a port in the hub `name`, and creates the hub if needed.
    pub(crate) fn open(name: &str, waker: Arc<Waker>) -> io::Result<Port> {
        // Hold the lock until the port is inserted, because an empty hub may be removed.
        let mut hubs = hubs();
        let hub = Arc::clone(hubs.entry(name.to_owned()).or_default());
        let mailbox =
            Arc::new(Mailbox { queue: Mutex::default(), filled: AtomicBool::new(false), waker });
        let mut ports = hub.ports.write().unwrap_or_else(PoisonError::into_inner);
        let number = (1..=u16::MAX).find(|n| !ports.contains_key(n));
        let number = number.ok_or_else(|| {
            io::Error::new(ErrorKind::AddrInUse, "in-process network is full (65535 members)")
        })?;
        ports.insert(number, Arc::clone(&mailbox));
        drop(ports);
        drop(hubs);
        let (name, to_wake) = (name.to_owned(), Vec::new());
        Ok(Port { name, hub, number, mailbox, found_no_peers: false, to_wake })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        address(self.number)
    }

    pub(crate) fn waker(&self) -> Arc<Waker> {
        Arc::clone(&self.mailbox.waker)
    }

    pub(crate) fn has_input(&self) -> bool {
        self.found_no_peers || self.mailbox.filled.load(Ordering::Acquire)
    }

    /// Adds a datagram to the destination mailboxes. [`Port::flush`] wakes their owners.
    #[inline(never)]
    pub(crate) fn send(&mut self, to: DatagramDest, bytes: &Bytes, counters: &mut NetCounters) {
        let from = self.address();
        let ports = self.hub.ports.read().unwrap_or_else(PoisonError::into_inner);
        let targets: Vec<&Arc<Mailbox>> = match to {
            DatagramDest::Group => {
                ports.iter().filter(|(n, _)| **n != self.number).map(|(_, m)| m).collect()
            }
            DatagramDest::Discovery => Vec::new(),
            DatagramDest::To(a) => {
                ports.get(&a.port()).filter(|_| a.ip().is_loopback()).into_iter().collect()
            }
        };
        self.found_no_peers |= to == DatagramDest::Group && targets.is_empty();
        for m in targets {
            match m.put(from, bytes.clone()) {
                PutOutcome::First => self.to_wake.push(Arc::clone(m)),
                PutOutcome::More => {}
                PutOutcome::Full => counters.datagrams_dropped += 1,
            }
        }
        counters.datagrams_sent += 1;
        counters.bytes_sent += bytes.len() as u64;
    }

    pub(crate) fn flush(&mut self) {
        for m in self.to_wake.drain(..) {
            // The waker fails only if the member is shutting down, so its datagrams do not matter.
            let _ = m.waker.wake();
        }
    }

    #[inline(never)]
    pub(crate) fn receive(
        &mut self,
        faults: &Faults,
        counters: &mut NetCounters,
        out: &mut Vec<RawEvent>,
    ) {
        if std::mem::take(&mut self.found_no_peers) {
            out.push(RawEvent::NoHubPeers);
        }
        let mut queue = self.mailbox.queue.lock().unwrap_or_else(PoisonError::into_inner);
        let n = queue.datagrams.len().min(PER_TURN);
        let taken: Vec<(SocketAddr, Bytes)> = queue.datagrams.drain(..n).collect();
        queue.bytes -= taken.iter().map(|(_, b)| b.len()).sum::<usize>();
        self.mailbox.filled.store(!queue.datagrams.is_empty(), Ordering::Release);
        drop(queue);
        for (from, bytes) in taken {
            counters.datagrams_received += 1;
            counters.bytes_received += bytes.len() as u64;
            if !faults.blocks(from) {
                out.push(RawEvent::Datagram { from, bytes });
            }
        }
    }
}

impl Mailbox {
    fn put(&self, from: SocketAddr, bytes: Bytes) -> PutOutcome {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        if queue.bytes + bytes.len() > QUEUE_LIMIT {
            return PutOutcome::Full;
        }
        queue.bytes += bytes.len();
        queue.datagrams.push_back((from, bytes));
        if self.filled.swap(true, Ordering::AcqRel) { PutOutcome::More } else { PutOutcome::First }
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        let mut hubs = hubs();
        let mut ports = self.hub.ports.write().unwrap_or_else(PoisonError::into_inner);
        ports.remove(&self.number);
        let empty = ports.is_empty();
        drop(ports);
        if empty && hubs.get(&self.name).is_some_and(|h| Arc::ptr_eq(h, &self.hub)) {
            hubs.remove(&self.name);
        }
    }
}
