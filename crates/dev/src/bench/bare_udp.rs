//! The UDP baseline: one multicast datagram per batch. Receivers periodically acknowledge the bytes
//! they have consumed, so that no socket buffer overflows.
//!
//! [`super::bare_sockets`] runs the benchmark over the sockets defined here.

use super::bare_sockets;
use super::bare_sockets::{BATCH, BareSockets, FRAME_HEADER_LEN, OnMessage, split};
use crate::args::BenchMemberArgs;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};

/// Requested socket buffer size, in bytes.
const BUFFER: usize = 4 << 20;
/// Allowance for kernel overhead: a queued datagram may occupy up to this multiple of its size in
/// the socket's receive buffer.
const OVERHEAD: u64 = 3;
/// Size of the datagram header in bytes. It holds the sender's index and its count of bytes sent so
/// far.
const HEADER_LEN: usize = 10;

/// Runs the worker until its parent exits.
pub(super) async fn run(a: &BenchMemberArgs) -> Result<(), String> {
    let (index, nodes, cluster) = (a.index, a.nodes, a.cluster.clone());
    let work = tokio::task::spawn_blocking(move || {
        let group = group(&cluster);
        let send_socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))
            .map_err(|e| format!("cannot bind a UDP socket: {e}"))?;
        let at = send_socket
            .local_addr()
            .map_err(|e| format!("cannot get the UDP socket address: {e}"))?;
        let open = || Udp::open(index, nodes, group, send_socket);
        let mut udp = open().map_err(|e| format!("cannot set up the UDP sockets: {e}"))?;
        bare_sockets::serve(index, Some(at), |at| {
            udp.peers = at.to_vec();
            Ok(udp)
        })
    });
    work.await.map_err(|e| format!("the UDP worker task failed: {e}"))?
}

/// Derives a multicast group for this run from the number at the end of the cluster name.
fn group(cluster: &str) -> SocketAddrV4 {
    let run = cluster.rsplit('-').next().and_then(|n| n.parse::<u32>().ok()).unwrap_or(0);
    let [_, a, b, c] = run.to_be_bytes();
    SocketAddrV4::new(Ipv4Addr::new(239, 192 | a & 3, b, c), 30_000 + (run % 2_000) as u16)
}

/// One worker's sockets and flow control state.
struct Udp {
    index: usize,
    /// Receives the multicasts of all workers.
    multicast_socket: UdpSocket,
    /// Sends multicasts, and sends and receives acknowledgements.
    send_socket: UdpSocket,
    group: SocketAddrV4,
    peers: Vec<SocketAddr>,
    /// The maximum number of unacknowledged bytes per receiver.
    window: u64,
    sent: u64,
    /// The number of this worker's bytes that each receiver has acknowledged.
    acked_by_peer: Vec<u64>,
    /// The number of bytes consumed from each sender.
    consumed: Vec<u64>,
    /// The value of `consumed` that was last acknowledged to each sender.
    acked: Vec<u64>,
    /// The number of gaps detected in the received datagrams.
    lost: u64,
    datagram: Vec<u8>,
    buffer: Vec<u8>,
}

impl Udp {
    fn open(
        index: usize,
        nodes: usize,
        group: SocketAddrV4,
        send_socket: UdpSocket,
    ) -> io::Result<Udp> {
        let multicast_socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
        multicast_socket.set_reuse_address(true)?;
        multicast_socket.set_recv_buffer_size(BUFFER)?;
        multicast_socket.bind(&SocketAddr::V4(group).into())?;
        multicast_socket.join_multicast_v4(group.ip(), &Ipv4Addr::LOCALHOST)?;
        multicast_socket.set_nonblocking(true)?;
        let send_socket = Socket::from(send_socket);
        send_socket.set_multicast_if_v4(&Ipv4Addr::LOCALHOST)?;
        send_socket.set_multicast_loop_v4(true)?;
        send_socket.set_send_buffer_size(BUFFER)?;
        send_socket.set_nonblocking(true)?;
        let share = multicast_socket.recv_buffer_size()? as u64 / OVERHEAD / nodes as u64;
        Ok(Udp {
            index,
            multicast_socket: multicast_socket.into(),
            send_socket: send_socket.into(),
            group,
            peers: Vec::new(),
            window: share.max(2 * BATCH as u64),
            sent: 0,
            acked_by_peer: vec![0; nodes],
            consumed: vec![0; nodes],
            acked: vec![0; nodes],
            lost: 0,
            datagram: Vec::with_capacity(HEADER_LEN + BATCH + FRAME_HEADER_LEN),
            buffer: vec![0; 1 << 16],
        })
    }

    fn receive_multicasts(&mut self, on_message: &mut OnMessage<'_>) -> Result<bool, String> {
        let mut any = false;
        loop {
            let n = match self.multicast_socket.recv(&mut self.buffer) {
                Ok(n) => n,
                Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(any),
                Err(e) => return Err(format!("cannot receive a UDP datagram: {e}")),
            };
            any = true;
            let datagram = &self.buffer[..n];
            let Some((head, messages)) = datagram.split_first_chunk::<HEADER_LEN>() else {
                continue;
            };
            let (from, before) = read_head(head);
            let Some(consumed) = self.consumed.get_mut(from) else { continue };
            self.lost += u64::from(before != *consumed);
            *consumed = before + messages.len() as u64;
            split(messages, |m| on_message(from, m))?;
            self.acknowledge(from)?;
        }
    }

    /// Acknowledges consumed bytes to sender `of`, once per quarter of a window.
    fn acknowledge(&mut self, of: usize) -> Result<(), String> {
        let consumed = self.consumed[of];
        if consumed - self.acked[of] < self.window / 4 {
            return Ok(());
        }
        self.acked[of] = consumed;
        let Some(to) = self.peers.get(of) else { return Ok(()) };
        let sent = self.send_socket.send_to(&head(self.index, consumed), to);
        sent.map(|_| ()).map_err(|e| format!("cannot send an acknowledgement: {e}"))
    }

    fn receive_acks(&mut self) -> Result<bool, String> {
        let mut any = false;
        loop {
            let mut ack = [0; HEADER_LEN];
            match self.send_socket.recv(&mut ack) {
                Ok(_) => any = true,
                Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(any),
                Err(e) => return Err(format!("cannot receive a UDP datagram: {e}")),
            }
            let (by, consumed) = read_head(&ack);
            if let Some(known) = self.acked_by_peer.get_mut(by) {
                *known = consumed.max(*known);
            }
        }
    }
}

fn head(index: usize, bytes: u64) -> [u8; HEADER_LEN] {
    let mut head = [0; HEADER_LEN];
    head[..2].copy_from_slice(&(index as u16).to_be_bytes());
    head[2..].copy_from_slice(&bytes.to_be_bytes());
    head
}

fn read_head(head: &[u8; HEADER_LEN]) -> (usize, u64) {
    let [a, b, bytes @ ..] = *head;
    (usize::from(u16::from_be_bytes([a, b])), u64::from_be_bytes(bytes))
}

impl BareSockets for Udp {
    fn can_send(&self) -> bool {
        let slowest = self.acked_by_peer.iter().min().copied().unwrap_or(0);
        self.sent - slowest < self.window
    }

    fn send(&mut self, batch: &[u8]) -> io::Result<()> {
        self.datagram.clear();
        self.datagram.extend_from_slice(&head(self.index, self.sent));
        self.datagram.extend_from_slice(batch);
        self.sent += batch.len() as u64;
        loop {
            match self.send_socket.send_to(&self.datagram, self.group) {
                Ok(_) => return Ok(()),
                Err(e) if e.kind() == ErrorKind::WouldBlock => {
                    bare_sockets::wait(std::iter::empty(), std::iter::once(&self.send_socket))?;
                }
                Err(e) => return Err(e),
            }
        }
    }

    fn receive(&mut self, wait: bool, on_message: &mut OnMessage<'_>) -> Result<(), String> {
        let any = self.receive_multicasts(on_message)? | self.receive_acks()?;
        if !any && wait {
            bare_sockets::wait(
                [&self.multicast_socket, &self.send_socket].into_iter(),
                std::iter::empty(),
            )
            .map_err(|e| format!("cannot poll the UDP sockets: {e}"))?;
        }
        Ok(())
    }

    fn lost(&self) -> u64 {
        self.lost
    }
}
