//! One TCP connection: its phase, write queue and reads.

use super::mmsg;
use bytes::{Buf, Bytes, BytesMut};
use mio::net::TcpStream;
use rgroups_core::node::Port;
use std::collections::VecDeque;
use std::io;
use std::io::{ErrorKind, IoSlice};
use std::net::{Shutdown, SocketAddr};
use std::time::Instant;

/// Slices per system call.
const SLICES: usize = 64;
/// Maximum bytes read from one connection per turn (event-loop iteration).
pub(crate) const READ_CHUNK: usize = 256 * 1024;
/// Reads smaller than this many bytes are copied out of the shared read buffer, so that they do not
/// keep the whole buffer allocated.
const COPY_BELOW: usize = 4096;

/// The lifecycle phase of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Phase {
    /// An outgoing connection attempt, which times out at `until`.
    Connecting { until: Instant },
    /// Fault injection: a connection attempt that is never answered and fails at `until`.
    Blackholed { until: Instant },
    /// Both directions are open.
    Open,
    /// Fault injection: all data is discarded, and the connection is reset at `until`.
    Muted { until: Instant },
    /// This member has closed the connection. Closing the socket immediately could lose data in
    /// flight, so the queue is flushed, EOF is sent, and the peer's EOF is awaited up to the
    /// deadline `until`.
    ///
    /// `write_closed` is set once EOF was sent, or from the start if the peer is to close first.
    Draining { until: Instant, write_closed: bool },
}

/// A TCP connection.
#[derive(Debug)]
pub(crate) struct Conn {
    pub(crate) stream: Option<TcpStream>,
    pub(crate) token: usize,
    pub(crate) phase: Phase,
    /// The transport or protocol that owns the connection.
    #[allow(dead_code, reason = "read only through Debug, for diagnostics")]
    pub(crate) port: Port,
    /// The address dialled. `None` for an accepted connection, whose source port does not identify
    /// the peer.
    pub(crate) peer: Option<SocketAddr>,
    queue: VecDeque<Bytes>,
    /// The total size of `queue`, in bytes.
    queued: usize,
    writable: bool,
}

/// The result of a read: data, no data available, EOF (`End`) or an I/O error (`Broken`).
pub(crate) enum Read {
    Bytes(Bytes),
    Nothing,
    End,
    Broken(io::Error),
}

impl Conn {
    pub(crate) fn new(
        stream: Option<TcpStream>,
        token: usize,
        phase: Phase,
        port: Port,
        peer: Option<SocketAddr>,
    ) -> Self {
        let queue = VecDeque::new();
        Self { stream, token, phase, port, peer, queue, queued: 0, writable: true }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self.phase {
            Phase::Connecting { until }
            | Phase::Blackholed { until }
            | Phase::Muted { until }
            | Phase::Draining { until, .. } => Some(until),
            Phase::Open => None,
        }
    }

    pub(crate) fn queued(&self) -> usize {
        self.queued
    }

    pub(crate) fn push(&mut self, bytes: Bytes) {
        if !bytes.is_empty() && !matches!(self.phase, Phase::Muted { .. }) {
            self.queued += bytes.len();
            self.queue.push_back(bytes);
        }
    }

    /// Discards all queued output.
    pub(crate) fn drop_queue(&mut self) {
        self.queue.clear();
        self.queued = 0;
    }

    /// Records that the socket has become writable.
    pub(crate) fn set_writable(&mut self) {
        self.writable = true;
    }

    /// Returns whether output is queued although the socket is writable. No writable event will
    /// follow, so the caller must retry the flush.
    pub(crate) fn may_write(&self) -> bool {
        let open = matches!(self.phase, Phase::Open | Phase::Draining { .. });
        open && self.writable && !self.queue.is_empty()
    }

    /// Writes as much as the kernel accepts, and returns the number of bytes written.
    pub(crate) fn flush(&mut self, system_calls: &mut u64) -> io::Result<usize> {
        let Some(stream) = self.stream.as_mut() else { return Ok(0) };
        match self.phase {
            Phase::Open | Phase::Draining { .. } => {}
            Phase::Connecting { .. } | Phase::Blackholed { .. } => return Ok(0),
            Phase::Muted { .. } => {
                self.drop_queue();
                return Ok(0);
            }
        }
        let mut written = 0;
        while self.writable && !self.queue.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES];
            let n = self.queue.len().min(SLICES);
            for (slice, bytes) in slices.iter_mut().zip(&self.queue) {
                *slice = IoSlice::new(bytes);
            }
            *system_calls += 1;
            match write_slices(stream, &slices[..n]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(n) => {
                    written += n;
                    self.queued -= n;
                    advance(&mut self.queue, n);
                }
                Err(e) if e.kind() == ErrorKind::WouldBlock => self.writable = false,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                // The kernel is out of memory. Treat it as a full buffer; see `may_write`.
                Err(e) if e.raw_os_error() == Some(ENOBUFS) => return Ok(written),
                Err(e) => return Err(e),
            }
        }
        if let (Phase::Draining { write_closed, .. }, true) =
            (&mut self.phase, self.queue.is_empty())
            && !*write_closed
        {
            *write_closed = true;
            // An error means that the peer is already gone.
            let _ = stream.shutdown(Shutdown::Write);
        }
        Ok(written)
    }

    /// Reads one chunk.
    pub(crate) fn read(&mut self, chunk: &mut BytesMut) -> Read {
        let Some(stream) = self.stream.as_ref() else { return Read::Nothing };
        if chunk.capacity() - chunk.len() < READ_CHUNK / 4 {
            *chunk = BytesMut::with_capacity(READ_CHUNK);
        }
        match mmsg::read_stream(stream, chunk) {
            Ok(0) => Read::End,
            Ok(n) if n < COPY_BELOW => {
                let copy = Bytes::copy_from_slice(chunk);
                chunk.clear();
                Read::Bytes(copy)
            }
            Ok(_) => Read::Bytes(chunk.split().freeze()),
            Err(e) => match e.kind() {
                ErrorKind::WouldBlock => Read::Nothing,
                ErrorKind::Interrupted => Read::Bytes(Bytes::new()),
                _ if e.raw_os_error() == Some(ENOBUFS) => Read::Bytes(Bytes::new()),
                _ => Read::Broken(e),
            },
        }
    }

    /// Returns the result of the connection attempt, or `None` while it is in progress.
    pub(crate) fn connect_result(&self) -> Option<io::Result<()>> {
        let stream = self.stream.as_ref()?;
        match stream.take_error() {
            Ok(Some(e)) | Err(e) => return Some(Err(e)),
            Ok(None) => {}
        }
        match (stream.peer_addr(), stream.local_addr()) {
            // Connecting to a local port without a listener can connect the socket to itself, if
            // the kernel picks that port as the source port. Treat this as a refused connection.
            (Ok(peer), Ok(local)) if peer == local => {
                Some(Err(ErrorKind::ConnectionRefused.into()))
            }
            (Ok(_), _) => Some(Ok(())),
            (Err(e), _) if e.kind() == ErrorKind::NotConnected => None,
            (Err(e), _) if e.raw_os_error() == Some(EINPROGRESS) => None,
            (Err(e), _) => Some(Err(e)),
        }
    }
}

fn advance(queue: &mut VecDeque<Bytes>, mut n: usize) {
    while let Some(front) = queue.front_mut() {
        if n < front.len() {
            front.advance(n);
            return;
        }
        n -= front.len();
        queue.pop_front();
    }
}

#[cfg(target_os = "linux")]
const ENOBUFS: i32 = libc::ENOBUFS;
#[cfg(not(target_os = "linux"))]
const ENOBUFS: i32 = 55;
#[cfg(target_os = "linux")]
pub(crate) const EINPROGRESS: i32 = libc::EINPROGRESS;
#[cfg(not(target_os = "linux"))]
pub(crate) const EINPROGRESS: i32 = 36;

/// Writes to a connection without raising SIGPIPE, which the application may not ignore.
#[cfg(target_os = "linux")]
fn write_slices(stream: &TcpStream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    socket2::SockRef::from(stream).send_vectored_with_flags(slices, libc::MSG_NOSIGNAL)
}

#[cfg(not(target_os = "linux"))]
fn write_slices(mut stream: &TcpStream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    io::Write::write_vectored(&mut stream, slices)
}
