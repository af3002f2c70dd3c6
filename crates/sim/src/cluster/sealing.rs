//! The cluster key in a simulation: the datagrams are sealed by the real code, and the key is rotated.
//!
//! Sender ids come from the operating system. They change the bytes of a packet but not its length
//! or its fate, so a seed still determines the run. TLS on connections is not simulated.

use super::{Cluster, SimEvent};
use crate::addresses;
use crate::connections::Incarnation;
use crate::network::Host;
use bytes::Bytes;
use rgroups_core::node::RawEvent;
use rgroups_core::{Duration, Time};
use rgroups_security::datagram::{Datagram, Output, Sealer, Via};
use rgroups_security::{ClusterKey, Keyring, Service};
use std::collections::VecDeque;
use std::net::SocketAddr;

/// The interval at which the next key becomes the primary one. Hosts switch at different times.
const ROTATION_INTERVAL: Duration = Duration::from_secs(2);
/// The number of keys before the primary one that a keyring keeps.
const OLD_KEYS: usize = 12;
/// The port from which MPING sends.
const DISCOVERY_PORT: u16 = 7_555;

/// The keys of one process.
#[derive(Debug)]
pub(super) struct Sealing {
    pub(super) sealer: Sealer,
    keyring: Keyring,
    /// The index of the primary key among all keys of the run.
    primary: usize,
}

/// Returns the source address of a sealed datagram.
pub(super) fn source(host: Host, via: Via) -> SocketAddr {
    let transport = addresses::transport(host);
    SocketAddr::new(
        transport.ip(),
        if via == Via::Discovery { DISCOVERY_PORT } else { transport.port() },
    )
}

/// Returns the same key in every run. Random keys could have equal ids, which a keyring refuses.
fn numbered_key(index: usize) -> ClusterKey {
    let mut secret = [1; 32];
    secret[..8].copy_from_slice(&(index as u64).to_be_bytes());
    ClusterKey::from_bytes(secret)
}

impl Cluster {
    /// Returns the index of the key that `host` should use now, and generates all keys up to the next.
    fn due_key(&mut self, host: Host) -> usize {
        let skew = ROTATION_INTERVAL * (host.0 % 4) as u32 / 4;
        let due = ((self.now.since(Time::ZERO) + skew).as_nanos() / ROTATION_INTERVAL.as_nanos())
            as usize;
        while self.keys.len() < due + 2 {
            self.keys.push(numbered_key(self.keys.len()));
        }
        due
    }

    /// Creates the keys of a new process, if the cluster has a key.
    pub(super) fn start_sealing(&mut self, host: Host) -> Option<Sealing> {
        self.settings.cluster_key.then(|| {
            let due = self.due_key(host);
            let keyring = Keyring::new(self.keys[due].clone());
            let now = self.members[host.0].drift.local(self.now);
            let sealer = Sealer::new(&keyring, Service::Transport, now)
                .expect("the system should provide random bytes");
            Sealing { sealer, keyring, primary: usize::MAX }
        })
    }

    /// Rotates the keys of a process, and replaces its sealed `inputs` by their plaintext.
    pub(super) fn open_datagrams(
        &mut self,
        incarnation: Incarnation,
        local: Time,
        inputs: &mut VecDeque<RawEvent>,
    ) {
        if !self.settings.cluster_key {
            return;
        }
        let host = self.history.incarnations[incarnation.0].host;
        let due = self.due_key(host);
        let Some(process) = self.members[host.0].process.as_mut() else { return };
        let Some(Sealing { sealer, keyring, primary }) = &mut process.sealing else { return };
        if std::mem::replace(primary, due) != due {
            let wanted = &self.keys[due.saturating_sub(OLD_KEYS)..due + 2];
            let rotated = (|| {
                keyring.use_key(keyring.add(self.keys[due].clone())?)?;
                let keys = keyring.keys();
                let mut retired =
                    keys.iter().filter(|key| !wanted.iter().any(|w| w.id() == key.id()));
                retired.try_for_each(|key| keyring.remove(key.id()))?;
                wanted.iter().try_for_each(|key| keyring.add(key.clone()).map(drop))
            })();
            rotated.expect("the keyring should have space");
        }
        for input in std::mem::take(inputs) {
            let RawEvent::Datagram { from, bytes } = input else {
                inputs.push_back(input);
                continue;
            };
            let via = if from.port() == DISCOVERY_PORT { Via::Discovery } else { Via::Transport };
            sealer.open(local, Datagram { via, peer: from, bytes });
        }
        sealer.advance(local);
        let mut control = Vec::new();
        while let Some(output) = sealer.poll() {
            match output {
                Output::Deliver(Datagram { via: Via::Discovery, bytes, .. }) => {
                    inputs.push_back(RawEvent::Discovery { bytes })
                }
                Output::Deliver(Datagram { peer, bytes, .. }) => {
                    inputs.push_back(RawEvent::Datagram { from: peer, bytes })
                }
                Output::Transmit(datagram) => control.push(datagram),
                Output::Reject(from, rejected) => {
                    process.node.reject(local, rejected.why, from, rejected.detail)
                }
            }
        }
        for Datagram { via, peer, bytes } in control {
            let Some(to) = self.streams.host_at(peer.ip()) else { continue };
            for at in self.network.arrivals(host, to, bytes.len(), self.now, &mut self.rng) {
                let event = RawEvent::Datagram { from: source(host, via), bytes: bytes.clone() };
                let datagram =
                    SimEvent::Datagram { to, event, plaintext: Bytes::new(), in_flight: None };
                self.event_queue.schedule(at, datagram);
            }
        }
    }

    /// Seals a datagram of `host`. Returns `None` if the cluster has no key.
    pub(super) fn seal(&mut self, host: Host, multicast: bool, packet: &Bytes) -> Option<Bytes> {
        let member = &mut self.members[host.0];
        let sealer = &mut member.process.as_mut()?.sealing.as_mut()?.sealer;
        Some(sealer.seal(member.drift.local(self.now), multicast, packet.clone()))
    }
}
