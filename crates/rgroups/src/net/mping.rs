//! The sockets of MPING, which multicasts discovery requests to a separate group when the transport
//! is TCP.
//!
//! Requests are small and infrequent, and may be lost like any datagram.

use super::bind::LocalIp;
use super::mmsg::Slots;
use super::udp::{bind_multicast, open_sender, with_interface_scope};
use super::{BindFailure, MPING, NetCounters, mmsg};
use crate::process::Unshared;
use bytes::Bytes;
use mio::net::UdpSocket;
use mio::{Interest, Registry};
use rgroups_core::stack::net::without_scope;
use rgroups_security::datagram::{Datagram, Via};
use std::io::ErrorKind;
use std::net::SocketAddr;

/// Requested receive buffer size in bytes, enough for the requests of a large group at startup.
const RECV_BUF: usize = 500_000;

/// Socket parameters from the attributes of MPING.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MpingPlan {
    /// The local address that selects the interface.
    pub(crate) local_ip: LocalIp,
    pub(crate) group: SocketAddr,
    pub(crate) ttl: u32,
}

/// A sending socket on an ephemeral port, and a receiving socket on the group's port.
#[derive(Debug)]
pub(crate) struct MpingSocket {
    sender: Unshared<UdpSocket>,
    local: SocketAddr,
    group: SocketAddr,
    receiver: Unshared<UdpSocket>,
    readable: bool,
    slots: Slots,
}

impl MpingSocket {
    pub(crate) fn bind(plan: &MpingPlan, registry: &Registry) -> Result<MpingSocket, BindFailure> {
        let (sender, local) = open_sender(plan.local_ip, 0, plan.ttl)
            .map_err(|e| BindFailure::new(format!("udp {} (MPING)", plan.local_ip.at(0)), e))?;
        let receiver = bind_multicast(plan.local_ip, plan.group, RECV_BUF)?;
        let mut receiver = UdpSocket::from_std(receiver.into());
        registry
            .register(&mut receiver, MPING, Interest::READABLE)
            .map_err(|e| BindFailure::system("register the MPING socket for polling", e))?;
        // The challenges of members with a cluster key arrive at the sending socket.
        let mut sender = UdpSocket::from_std(sender.into());
        registry
            .register(&mut sender, MPING, Interest::READABLE)
            .map_err(|e| BindFailure::system("register the MPING socket for polling", e))?;
        Ok(MpingSocket {
            sender: Unshared::new(sender),
            local: without_scope(local),
            group: with_interface_scope(plan.local_ip, plan.group),
            receiver: Unshared::new(receiver),
            readable: true,
            slots: Slots::new(),
        })
    }

    pub(crate) fn ready(&mut self) {
        self.readable = true;
    }

    pub(crate) fn has_input(&self) -> bool {
        self.readable
    }

    /// Sends a datagram to the group or to `peer`, or drops it if the send buffer is full. Discovery retries as needed.
    pub(crate) fn send(&self, peer: Option<SocketAddr>, bytes: &Bytes, counters: &mut NetCounters) {
        let to = peer.unwrap_or(self.group);
        match self.sender.send_to(bytes, to) {
            Ok(n) => {
                counters.datagrams_sent += 1;
                counters.bytes_sent += n as u64;
            }
            Err(e) => {
                counters.record("send a discovery request to", Some(to), &e);
                counters.datagrams_dropped += 1;
            }
        }
    }

    /// Appends the datagrams received in one system call on each socket to `out`.
    #[inline(never)]
    pub(crate) fn receive(&mut self, counters: &mut NetCounters, out: &mut Vec<Datagram>) {
        if !std::mem::take(&mut self.readable) {
            return;
        }
        for socket in [&self.receiver, &self.sender] {
            let received =
                mmsg::receive::<{ mmsg::MAX_SLOTS }>(socket, &mut self.slots, |from, bytes| {
                    counters.datagrams_received += 1;
                    counters.bytes_received += bytes.len() as u64;
                    // Multicast loopback is enabled for other processes on this host, so filter out this
                    // member's own requests.
                    if without_scope(from) != self.local {
                        out.push(Datagram { via: Via::Discovery, peer: from, bytes });
                    }
                });
            match received {
                Err(e) if e.kind() == ErrorKind::WouldBlock => continue,
                Err(e) if e.kind() != ErrorKind::Interrupted => {
                    counters.record("receive a discovery request", None, &e)
                }
                Ok(_) | Err(_) => {}
            }
            self.readable = true;
        }
    }
}
