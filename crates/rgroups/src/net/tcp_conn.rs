//! One TCP connection: its phase, write queue and reads.

use super::backlog_limit::{BacklogLimit, Sample};
use super::throttle::Throttle;
use super::unsent_limit::UnsentLimit;
use super::{mmsg, sockopt};
use crate::copier::Copier;
use crate::process::Unshared;
use bytes::{Bytes, BytesMut};
#[cfg(unix)]
use libc::{EINPROGRESS, ENOBUFS};
use mio::net::TcpStream;
use rgroups_core::node::{Port, TrafficClass, WriteQueue};
use rgroups_security::Rejected;
use rgroups_security::stream::{self, Session, Side};
use std::io;
use std::io::{ErrorKind, IoSlice};
use std::net::{Shutdown, SocketAddr};
use std::time::{Duration, Instant};
#[cfg(windows)]
use windows_sys::Win32::Networking::WinSock::{
    WSAEINPROGRESS as EINPROGRESS, WSAENOBUFS as ENOBUFS,
};

/// Slices per system call.
const SLICES: usize = 64;
/// Maximum bytes read from one connection per turn.
pub(crate) const READ_CHUNK: usize = 256 * 1024;
/// Reads smaller than this many bytes are copied out of the shared read buffer, so that they do not
/// keep the whole buffer allocated.
const COPY_BELOW: usize = 4096;
/// The maximum plaintext of a TLS record, in bytes.
const MAX_TLS_RECORD: usize = 16 << 10;
/// The maximum charge for one read of a handshake. A longer one was probably preempted.
const MAX_HANDSHAKE_COST: Duration = Duration::from_millis(20);
/// The charge for a byte of plain text, an estimate of the time that the node needs for tiny frames.
const PLAIN_BYTE_COST: Duration = Duration::from_nanos(250);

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

/// The encryption of a connection.
#[derive(Debug)]
pub(crate) enum Layer {
    /// Plain text. The first bytes have not arrived, so the peer may yet turn out to use TLS.
    PlainUnchecked,
    Plain,
    Tls(Box<Session>),
}

/// A TCP connection.
#[derive(Debug)]
pub(crate) struct Conn {
    pub(crate) stream: Option<Unshared<TcpStream>>,
    pub(crate) token: usize,
    pub(crate) phase: Phase,
    /// The transport or protocol that owns the connection.
    pub(crate) port: Port,
    /// The address dialled. `None` for an accepted connection, whose source port does not identify
    /// the peer.
    pub(crate) peer: Option<SocketAddr>,
    /// The remote address of the socket.
    pub(crate) remote: SocketAddr,
    layer: Layer,
    /// The plaintext that is neither written nor encrypted yet.
    queue: WriteQueue,
    unsent_limit: UnsentLimit,
    backlog_limit: BacklogLimit,
    /// Whether the last flush has ended at the backlog limit. No event tells when to continue.
    is_held: bool,
    /// See [`RawOp::Write::may_slice`](rgroups_core::node::RawOp::Write::may_slice).
    may_slice: bool,
    writable: bool,
    input: Input,
    /// Set for an incoming connection of a protected member, until its peer is authenticated.
    pub(super) unauthenticated: Option<Unauthenticated>,
}

/// The state of a connection to which the [`Throttle`] applies.
#[derive(Debug, Default)]
pub(super) struct Unauthenticated {
    /// The time that a successful handshake refunds.
    charged: Duration,
    pub(super) was_postponed: bool,
}

/// The knowledge about a socket's unread input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Input {
    Unknown,
    /// The last read was short, so further input will raise an event.
    Drained,
    /// The peer has closed or reset the connection, which raises no further event.
    Closed,
}

/// The result of a read: data, no data available, EOF (`End`) or an I/O error (`Broken`).
pub(crate) enum Read {
    Bytes(Bytes),
    Nothing,
    End,
    Broken(io::Error),
    /// The peer is not authentic, or disagrees on the use of TLS.
    Rejected(Rejected),
}

impl Conn {
    pub(crate) fn new(
        stream: Option<TcpStream>,
        token: usize,
        phase: Phase,
        port: Port,
        (remote, side): (SocketAddr, Side),
        layer: Layer,
    ) -> Self {
        let peer = (side == Side::Client).then_some(remote);
        if let Some(stream) = &stream {
            sockopt::limit_unsent(stream, UnsentLimit::MIN);
        }
        Self {
            stream: stream.map(Unshared::new),
            token,
            phase,
            port,
            peer,
            remote,
            layer,
            queue: WriteQueue::default(),
            unsent_limit: UnsentLimit::new(Instant::now()),
            backlog_limit: BacklogLimit::default(),
            is_held: false,
            may_slice: false,
            writable: true,
            input: Input::Unknown,
            unauthenticated: None,
        }
    }

    /// Returns whether TLS has output to write, such as a handshake message.
    pub(crate) fn has_tls_output(&self) -> bool {
        matches!(&self.layer, Layer::Tls(session) if session.wants_write())
    }

    /// Stops writing after an error. Returns whether the connection uses TLS and was still writing.
    pub(crate) fn stop_writing_tls(&mut self) -> bool {
        matches!(self.layer, Layer::Tls(_)) && std::mem::take(&mut self.writable)
    }

    /// Applies a change of the keyring; see [`Session::check_keys`].
    pub(crate) fn check_keys(&mut self) -> Result<(), Rejected> {
        match &mut self.layer {
            Layer::Tls(session) => session.check_keys(),
            Layer::PlainUnchecked | Layer::Plain => Ok(()),
        }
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
        self.queue.len()
    }

    pub(crate) fn push(&mut self, bytes: Bytes, class: TrafficClass, may_slice: bool) {
        self.may_slice |= may_slice;
        if !matches!(self.phase, Phase::Muted { .. }) {
            self.queue.push(bytes, class);
        }
    }

    /// Lets the kernel take the queue of a closing connection, because it continues to send after
    /// the socket is closed.
    pub(crate) fn lift_limits(&mut self) {
        self.backlog_limit = BacklogLimit::default();
        if let Some(stream) = self.stream.as_deref() {
            sockopt::limit_unsent(stream, UnsentLimit::MAX);
            self.writable = true;
        }
    }

    /// Discards all queued output.
    pub(crate) fn drop_queue(&mut self) {
        self.queue.clear();
    }

    /// Records that the socket has become writable.
    pub(crate) fn set_writable(&mut self) {
        self.writable = true;
    }

    /// Records that the input ends with EOF or an error.
    pub(crate) fn set_closed_by_peer(&mut self) {
        self.input = Input::Closed;
    }

    /// Returns whether the connection must be read again without waiting for an event.
    pub(crate) fn may_have_input(&self) -> bool {
        self.input != Input::Drained
            || matches!(&self.layer, Layer::Tls(session) if session.is_peer_closed())
    }

    /// Returns whether output is queued although the socket is writable. No writable event will
    /// follow, so the caller must retry the flush.
    pub(crate) fn may_write(&self) -> bool {
        let open = matches!(self.phase, Phase::Open | Phase::Draining { .. });
        let has_output = match &self.layer {
            Layer::Tls(session) if !session.is_established() => session.wants_write(),
            _ => !self.queue.is_empty() && !self.is_held || self.has_tls_output(),
        };
        open && self.writable && has_output
    }

    /// Returns whether the [`BacklogLimit`] holds output back, so that the caller must flush again later.
    pub(crate) fn is_held(&self) -> bool {
        self.is_held
    }

    /// Writes as much as the kernel accepts, and returns the number of plaintext bytes that have left the queue.
    pub(crate) fn flush(&mut self, system_calls: &mut u64) -> io::Result<usize> {
        self.is_held = false;
        let Some(stream) = self.stream.as_deref_mut() else { return Ok(0) };
        match self.phase {
            Phase::Open | Phase::Draining { .. } => {}
            Phase::Connecting { .. } | Phase::Blackholed { .. } => return Ok(0),
            Phase::Muted { .. } => {
                self.drop_queue();
                return Ok(0);
            }
        }
        if matches!(self.phase, Phase::Open)
            && self.unsent_limit.needs_update(self.queue.len())
            && self.unsent_limit.update(Instant::now())
        {
            sockopt::limit_unsent(stream, self.unsent_limit.bytes());
        }
        if self.backlog_limit.needs_trial(self.queue.len())
            && self.writable
            && matches!(self.phase, Phase::Open)
            && !matches!(&self.layer, Layer::Tls(session) if !session.is_established())
        {
            self.backlog_limit.begin_trial(sample(stream, system_calls));
        }
        let mut written = 0;
        while self.writable && (!self.queue.is_empty() || matches!(self.layer, Layer::Tls(_))) {
            if self.backlog_limit.slice_size().is_some()
                && !self.queue.is_empty()
                && !matches!(&self.layer, Layer::Tls(session) if session.wants_write())
            {
                if !self.queue.is_next_urgent()
                    && let Some(sample) = sample(stream, system_calls)
                    && !self.backlog_limit.admit(sample, self.queue.len())
                {
                    self.is_held = true;
                    break;
                }
                if self.may_slice
                    && let Some(size) = self.backlog_limit.slice_size()
                {
                    self.queue.slice_next(size);
                }
            }
            let mut slices = [IoSlice::new(&[]); SLICES];
            let batch_size = match &self.layer {
                Layer::Tls(session) if session.wants_write() => 0,
                // One frame or slice.
                _ if self.backlog_limit.slice_size().is_some() => 1,
                // TLS takes what it is offered, whether or not the kernel does.
                Layer::Tls(_) => self.unsent_limit.bytes(),
                Layer::PlainUnchecked | Layer::Plain => usize::MAX,
            };
            let n = fill_slices(&mut slices, &self.queue, batch_size);
            let result = match &mut self.layer {
                Layer::Tls(session) if session.wants_write() && !session.is_established() => {
                    *system_calls += 1;
                    session.write_to(&mut SmallSegments(stream)).map(|_| 0)
                }
                Layer::Tls(session) if session.wants_write() => {
                    *system_calls += 1;
                    session.write_to(&mut NoSignal(stream)).map(|_| 0)
                }
                _ if n == 0 => break,
                // The peer may have only a removed key. `check_keys` decides in the next turn.
                Layer::Tls(session) if session.keys_changed() => break,
                Layer::Tls(session) => match session.encrypt(&slices[..n]) {
                    0 => break,
                    taken => Ok(taken),
                },
                Layer::PlainUnchecked | Layer::Plain => {
                    *system_calls += 1;
                    match write_slices(stream, &slices[..n]) {
                        Ok(0) => Err(ErrorKind::WriteZero.into()),
                        other => other,
                    }
                }
            };
            match result {
                Ok(n) => {
                    written += self.queue.advance(n);
                    self.unsent_limit.record_write(n);
                }
                Err(e) if e.kind() == ErrorKind::WouldBlock => self.writable = false,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                // The kernel is out of memory. Treat it as a full buffer; see `may_write`.
                Err(e) if e.raw_os_error() == Some(ENOBUFS) => return Ok(written),
                Err(e) => return Err(e),
            }
        }
        if matches!(self.phase, Phase::Open)
            && self.backlog_limit.record_flush(written, !self.writable)
            && let Some(sample) = sample(stream, system_calls)
        {
            self.backlog_limit.update(sample);
        }
        if let Phase::Draining { write_closed: write_closed @ false, .. } = &mut self.phase
            && self.queue.is_empty()
        {
            if let Layer::Tls(session) = &mut self.layer {
                session.close();
                while session.wants_write() {
                    if session.write_to(&mut NoSignal(stream)).is_err() {
                        self.writable = false;
                        return Ok(written);
                    }
                }
            }
            *write_closed = true;
            // An error means that the peer is already gone.
            let _ = stream.shutdown(Shutdown::Write);
        }
        Ok(written)
    }

    /// Reads one chunk into `chunk`. With TLS, the plaintext is cut from `plaintext` and may be empty.
    pub(crate) fn read(
        &mut self,
        chunk: &mut BytesMut,
        plaintext: &mut BytesMut,
        copier: &mut Copier,
    ) -> Read {
        if matches!(&self.layer, Layer::Tls(session) if session.is_peer_closed()) {
            return Read::End;
        }
        match (self.read_socket(chunk, copier), &mut self.layer) {
            (Read::Bytes(bytes), Layer::PlainUnchecked) if !bytes.is_empty() => {
                self.layer = Layer::Plain;
                let Err(rejected) = stream::require_plain_text(&bytes) else {
                    return Read::Bytes(bytes);
                };
                if let (Some(socket), None) = (self.stream.as_deref(), self.peer) {
                    // The notice only tells the peer why, so it may be lost.
                    let _ = write_slices(socket, &[IoSlice::new(stream::PLAIN_TEXT_NOTICE)]);
                }
                Read::Rejected(rejected)
            }
            (Read::Bytes(bytes), Layer::Tls(session)) if !bytes.is_empty() => {
                if plaintext.capacity() < bytes.len() + MAX_TLS_RECORD {
                    plaintext.reserve(READ_CHUNK + MAX_TLS_RECORD);
                }
                let Err(rejected) = session.decrypt(&bytes, plaintext) else {
                    return take(plaintext, copier);
                };
                plaintext.clear();
                // The alert only tells the peer why, so it may be lost.
                let _ =
                    self.stream.as_deref().map(|stream| session.write_to(&mut NoSignal(stream)));
                Read::Rejected(rejected)
            }
            (Read::End, Layer::Tls(session)) if session.is_unanswered() => {
                Read::Broken(ErrorKind::UnexpectedEof.into())
            }
            (read, _) => read,
        }
    }

    /// Charges an unauthenticated connection for a read that began at `started`, or refunds all its
    /// charges if the read has completed the handshake.
    #[cold]
    pub(super) fn account(&mut self, throttle: &mut Throttle, started: Instant, read: &Read) {
        let Some(state) = &mut self.unauthenticated else { return };
        let cost = match (&self.layer, read) {
            (Layer::Tls(session), Read::Bytes(_)) if session.is_established() => {
                throttle.refund(started, self.port, self.remote.ip(), state.charged);
                self.unauthenticated = None;
                return;
            }
            (Layer::Plain, Read::Bytes(bytes)) => PLAIN_BYTE_COST * bytes.len() as u32,
            _ => started.elapsed().min(MAX_HANDSHAKE_COST),
        };
        state.charged += cost;
        throttle.charge(started, self.port, self.remote.ip(), cost);
    }

    fn read_socket(&mut self, chunk: &mut BytesMut, copier: &mut Copier) -> Read {
        let Some(stream) = self.stream.as_deref() else { return Read::Nothing };
        if chunk.capacity() - chunk.len() < READ_CHUNK / 4 {
            *chunk = BytesMut::with_capacity(READ_CHUNK);
        }
        let space = chunk.capacity() - chunk.len();
        let result = mmsg::read_stream(stream, chunk);
        if self.input != Input::Closed {
            // Only epoll and kqueue guarantee an event for input that follows a short read.
            let is_drained =
                cfg!(all(unix, not(rgroups_portable))) && result.as_ref().is_ok_and(|n| *n < space);
            self.input = if is_drained { Input::Drained } else { Input::Unknown };
        }
        match result {
            Ok(0) => Read::End,
            Ok(_) => take(chunk, copier),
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
        let stream = self.stream.as_deref()?;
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

#[cold]
fn sample(stream: &TcpStream, system_calls: &mut u64) -> Option<Sample> {
    let state = sockopt::output_state(stream)?;
    *system_calls += 2;
    Some(Sample::now(state))
}

/// Removes the content of a shared buffer.
fn take(buffer: &mut BytesMut, copier: &mut Copier) -> Read {
    if buffer.len() >= COPY_BELOW {
        return Read::Bytes(buffer.split().freeze());
    }
    Read::Bytes(copier.take(buffer))
}

/// Gives rustls access to [`write_slices`].
struct NoSignal<'a>(&'a TcpStream);

impl io::Write for NoSignal<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        write_slices(self.0, slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes a TLS handshake in small TCP segments.
///
/// A path that drops large packets then admits the same connections as without TLS. Failure detection
/// needs those to find out which member is behind that path.
struct SmallSegments<'a>(&'a TcpStream);

impl SmallSegments<'_> {
    /// The largest write, in bytes. With its headers it fits the 576 bytes that every IPv4 host accepts.
    const SIZE: usize = 512;
}

impl io::Write for SmallSegments<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        write_segment(self.0, &bytes[..bytes.len().min(Self::SIZE)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes bytes that the kernel does not merge with later ones, even in a retransmission.
#[cfg(all(target_os = "linux", not(rgroups_portable)))]
fn write_segment(stream: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
    socket2::SockRef::from(stream).send_with_flags(bytes, libc::MSG_NOSIGNAL | libc::MSG_EOR)
}

#[cfg(any(not(target_os = "linux"), rgroups_portable))]
fn write_segment(stream: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
    write_slices(stream, &[IoSlice::new(bytes)])
}

/// Points `slices` at the next frames of `queue`, until they hold at least `batch_size`. Returns the
/// number of slices used. No frame is cut, because nothing could overtake its rest.
fn fill_slices<'a>(slices: &mut [IoSlice<'a>], queue: &'a WriteQueue, batch_size: usize) -> usize {
    let mut chunks = queue.chunks();
    let mut count = 0;
    let mut bytes = 0;
    while count < slices.len()
        && bytes < batch_size
        && let Some(chunk) = chunks.next()
    {
        slices[count] = IoSlice::new(chunk);
        count += 1;
        bytes += chunk.len();
    }
    count
}

/// Writes to a connection without raising SIGPIPE, which the application may not ignore.
#[cfg(all(target_os = "linux", not(rgroups_portable)))]
fn write_slices(stream: &TcpStream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    let socket = socket2::SockRef::from(stream);
    match slices {
        [only] => socket.send_with_flags(only, libc::MSG_NOSIGNAL),
        _ => socket.send_vectored_with_flags(slices, libc::MSG_NOSIGNAL),
    }
}

#[cfg(any(not(target_os = "linux"), rgroups_portable))]
fn write_slices(mut stream: &TcpStream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    io::Write::write_vectored(&mut stream, slices)
}
