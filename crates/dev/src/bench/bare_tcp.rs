//! The TCP baseline: one connection per pair of workers, and one write per batch and receiver. A
//! batch is sent once the previous one has been written to all receivers.
//!
//! [`super::bare_sockets`] runs the benchmark over the sockets defined here.

use super::bare_sockets;
use super::bare_sockets::{BATCH, BareSockets, OnMessage, split};
use crate::args::BenchMemberArgs;
use std::io;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};

/// Runs the worker until its parent exits.
pub(super) async fn run(a: &BenchMemberArgs) -> Result<(), String> {
    let index = a.index;
    let work = tokio::task::spawn_blocking(move || {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .map_err(|e| format!("cannot bind a TCP listener: {e}"))?;
        let at = listener
            .local_addr()
            .map_err(|e| format!("cannot get the TCP listener address: {e}"))?;
        bare_sockets::serve(index, Some(at), |at| Tcp::connect(index, &listener, at))
    });
    work.await.map_err(|e| format!("the TCP worker task failed: {e}"))?
}

/// One worker's connections to all other workers.
struct Tcp {
    index: usize,
    peers: Vec<Peer>,
    /// The batch that is being sent.
    batch: Vec<u8>,
    /// Whether the current batch has been delivered locally.
    delivered_locally: bool,
    buffer: Vec<u8>,
}

/// The connection to another worker.
struct Peer {
    index: usize,
    stream: TcpStream,
    /// The number of bytes of the current batch that have been written.
    written: usize,
    /// A partially received message.
    partial_message: Vec<u8>,
}

impl Tcp {
    /// Connects to the workers with lower indices and accepts those with higher ones.
    fn connect(index: usize, listener: &TcpListener, at: &[SocketAddr]) -> io::Result<Tcp> {
        let mut peers = Vec::new();
        for (other, at) in at.iter().enumerate().take(index) {
            let mut stream = TcpStream::connect(at)?;
            stream.write_all(&(index as u16).to_be_bytes())?;
            peers.push(Peer::new(other, stream)?);
        }
        for _ in index + 1..at.len() {
            let (mut stream, _) = listener.accept()?;
            let mut other = [0; 2];
            stream.read_exact(&mut other)?;
            peers.push(Peer::new(usize::from(u16::from_be_bytes(other)), stream)?);
        }
        Ok(Tcp {
            index,
            peers,
            batch: Vec::new(),
            delivered_locally: true,
            buffer: vec![0; 1 << 18],
        })
    }

    /// Writes as much as the connections accept. Returns whether anything was written.
    fn write(&mut self) -> io::Result<bool> {
        let mut any = false;
        for peer in &mut self.peers {
            while peer.written < self.batch.len() {
                match peer.stream.write(&self.batch[peer.written..]) {
                    Ok(n) => {
                        peer.written += n;
                        any = true;
                    }
                    Err(e) if e.kind() == ErrorKind::WouldBlock => break,
                    Err(e) => return Err(e),
                }
            }
        }
        Ok(any)
    }
}

impl Peer {
    fn new(index: usize, stream: TcpStream) -> io::Result<Peer> {
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(Peer { index, stream, written: 0, partial_message: Vec::with_capacity(2 * BATCH) })
    }

    /// Reads at most one buffer, for fairness between peers. Returns whether anything was read.
    fn receive(&mut self, buffer: &mut [u8], take: &mut OnMessage<'_>) -> Result<bool, String> {
        let n = match self.stream.read(buffer) {
            Ok(0) => return Err(format!("cannot receive: worker {} disconnected", self.index)),
            Ok(n) => n,
            Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(false),
            Err(e) => return Err(format!("cannot receive over TCP: {e}")),
        };
        let mut new = &buffer[..n];
        // Complete the partial message first, then parse the remainder in place.
        while !self.partial_message.is_empty() && !new.is_empty() {
            let missing = bare_sockets::missing(&self.partial_message).min(new.len());
            let (head, tail) = new.split_at(missing);
            self.partial_message.extend_from_slice(head);
            new = tail;
            if split(&self.partial_message, |m| take(self.index, m))? > 0 {
                self.partial_message.clear();
            }
        }
        let taken = split(new, |m| take(self.index, m))?;
        self.partial_message.extend_from_slice(&new[taken..]);
        Ok(true)
    }
}

impl BareSockets for Tcp {
    fn can_send(&self) -> bool {
        self.delivered_locally && self.peers.iter().all(|p| p.written == self.batch.len())
    }

    fn send(&mut self, batch: &[u8]) -> io::Result<()> {
        self.batch.clear();
        self.batch.extend_from_slice(batch);
        self.peers.iter_mut().for_each(|p| p.written = 0);
        self.delivered_locally = false;
        self.write().map(|_| ())
    }

    fn receive(&mut self, wait: bool, take: &mut OnMessage<'_>) -> Result<(), String> {
        let mut any = self.write().map_err(|e| format!("cannot send over TCP: {e}"))?;
        if !self.delivered_locally {
            self.delivered_locally = true;
            any = true;
            split(&self.batch, |m| take(self.index, m))?;
        }
        for peer in &mut self.peers {
            any |= peer.receive(&mut self.buffer, take)?;
        }
        if !any && wait {
            let full = self.peers.iter().filter(|p| p.written < self.batch.len());
            bare_sockets::wait(self.peers.iter().map(|p| &p.stream), full.map(|p| &p.stream))
                .map_err(|e| format!("cannot poll the TCP sockets: {e}"))?;
        }
        Ok(())
    }

    fn lost(&self) -> u64 {
        0
    }
}
