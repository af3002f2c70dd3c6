//! STATE_SOCK: state transfer over a dedicated TCP connection.
//!
//! The provider listens and announces its address. The requester connects, sends its own address
//! and reads until the connection closes. The state is known to be complete only when the provider
//! confirms it through the stack.
//!
//! Each connection has its own thread, because blocking reads and writes provide the backpressure.

use super::mode::SocketSettings;
use super::provider::{MAX_BUFFERED, RequestHandle, SendProgress};
use super::requester::ChunkQueue;
use crate::driver::command_queue::Request;
use crate::driver::shared::Shared;
use crate::process::{ForkGuard, Unshared};
use bytes::Bytes;
use rgroups_core::node::eviction_candidate;
use rgroups_core::stack::app::{StateAnswer, TakeState, Taken};
use rgroups_core::wire::address_codec::{decode_addr, encode_addr};
use rgroups_core::wire::{Address as WireAddress, Reader};
use rgroups_core::{Command, OpId, Uuid};
use rgroups_security::stream::{Side, Stream, TlsContext};
use socket2::{Domain, Protocol, Socket, Type};
use std::collections::{HashMap, VecDeque};
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, mpsc};
use std::time::{Duration, Instant};
use std::{io, thread};
use tokio::sync::oneshot;

/// The timeout for connecting, and for the requester to send its address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which an idle connection checks for cancellation and timeouts.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of connections that have not sent their address yet. A new one replaces the
/// oldest, so idle connections cannot keep a requester out.
const MAX_UNIDENTIFIED: usize = 16;
/// The minimum interval between two warnings about that limit.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The length of an encoded address in bytes: a type byte and a UUID.
const ADDRESS_LEN: usize = 17;

/// The listening socket of a provider.
#[derive(Debug)]
pub(crate) struct Acceptor {
    bound: SocketAddr,
    /// The address given to requesters; differs from `bound` if an external one is configured.
    announced: SocketAddr,
    tls: Option<TlsContext>,
    stopped: AtomicBool,
    /// The requesters that are expected to connect.
    expected: Mutex<HashMap<Uuid, mpsc::Sender<Stream>>>,
}

impl Acceptor {
    fn open(settings: &SocketSettings) -> io::Result<Arc<Self>> {
        let at = SocketAddr::new(settings.ip, settings.port);
        let _guard = ForkGuard::new();
        let socket = crate::net::tcp::listen(at, |socket| match settings.recv_buf {
            0 => Ok(()),
            bytes => socket.set_recv_buffer_size(bytes),
        })?;
        let listener = Unshared::new(TcpListener::from(socket));
        let bound = listener.local_addr()?;
        let acceptor = Arc::new(Self {
            bound,
            announced: settings.external.announced(bound),
            tls: settings.tls.clone(),
            stopped: AtomicBool::new(false),
            expected: Mutex::default(),
        });
        let accepting = Arc::clone(&acceptor);
        let name = "rgroups state socket".to_owned();
        thread::Builder::new().name(name).spawn(move || accepting.accept(&listener))?;
        Ok(acceptor)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Uuid, mpsc::Sender<Stream>>> {
        // No code that can panic leaves the map inconsistent.
        self.expected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn accept(self: &Arc<Self>, listener: &TcpListener) {
        // Oldest first. The thread that identifies a connection owns the second handle to it.
        let mut unidentified: VecDeque<(SocketAddr, Weak<TcpStream>)> = VecDeque::new();
        let mut next_warning = Instant::now();
        while !self.stopped.load(Ordering::Acquire) {
            let accepted =
                listener.accept().and_then(|(s, from)| Ok((Arc::new(s.try_clone()?), s, from)));
            let Ok((handle, stream, from)) = accepted else {
                // A failed connection must not end the loop.
                thread::sleep(POLL_INTERVAL);
                continue;
            };
            // JGroups takes an orderly close for the end of the state, so any other end is a reset.
            let _ = socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO));
            unidentified.retain(|(_, handle)| handle.strong_count() > 0);
            if unidentified.len() >= MAX_UNIDENTIFIED
                && let Some(index) =
                    eviction_candidate(unidentified.iter().map(|(at, _)| (at.ip(), 1)))
                && let Some((peer, oldest)) = unidentified.remove(index)
                && let Some(oldest) = oldest.upgrade()
            {
                if Instant::now() >= next_warning {
                    next_warning = Instant::now() + WARNING_INTERVAL;
                    tracing::warn!(
                        code = "RG0516",
                        "STATE_SOCK closed the connection of {peer}: more than {MAX_UNIDENTIFIED} \
                         connections have not identified themselves"
                    );
                }
                // This wakes its thread, which resets it. Shutting down the write direction would
                // be an orderly close. The peer may have closed the connection already.
                let _ = oldest.shutdown(Shutdown::Read);
            }
            unidentified.push_back((from, Arc::downgrade(&handle)));
            let acceptor = Arc::clone(self);
            // If no thread can be started, the connection is closed.
            let _ = thread::Builder::new().spawn(move || {
                acceptor.identify(stream);
                drop(handle);
            });
        }
    }

    /// Reads the peer's address and passes the connection to the writer that expects it. Closes any
    /// other connection.
    fn identify(&self, socket: TcpStream) {
        let mut name = [0u8; ADDRESS_LEN];
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let received = Stream::new(socket, self.tls.as_ref(), Side::Server, CONNECT_TIMEOUT)
            .and_then(|mut stream| {
                // The deadline applies to the whole address, however slowly its bytes arrive.
                for byte in name.chunks_mut(1) {
                    stream.socket().set_read_timeout(Some(
                        deadline.saturating_duration_since(Instant::now()),
                    ))?;
                    stream.read_exact(byte)?;
                }
                Ok(stream)
            });
        let Ok(stream) = received else { return };
        let address = decode_addr(&mut Reader::new(Bytes::copy_from_slice(&name)));
        let peer = address.ok().flatten().and_then(|a| a.uuid());
        let stream_tx = peer.and_then(|peer| self.lock().remove(&peer));
        if let Some(stream_tx) = stream_tx {
            // If the writer has stopped waiting, the connection is closed.
            let _ = stream_tx.send(stream);
        }
    }

    /// Stops accepting connections. Running transfers continue.
    pub(crate) fn stop(&self) {
        if !self.stopped.swap(true, Ordering::AcqRel) {
            let ip = match self.bound.ip() {
                IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
                IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
                ip => ip,
            };
            // Wake the accepting thread so that it checks `stopped`.
            let at = SocketAddr::new(ip, self.bound.port());
            let _ = TcpStream::connect_timeout(&at, CONNECT_TIMEOUT);
            self.lock().clear();
        }
    }
}

/// The handle to the thread that writes a state to a connection.
pub(super) struct SocketWriter {
    /// The size of each write, in bytes.
    pub(super) buffer: usize,
    /// Passes chunks to the thread. Dropping it marks the end of the state.
    chunk_tx: Option<mpsc::Sender<Bytes>>,
    done: Option<oneshot::Receiver<()>>,
}

impl SocketWriter {
    pub(super) fn write(&self, bytes: Bytes) {
        if let Some(chunk_tx) = &self.chunk_tx {
            // This fails only if the thread has ended, which [`SendProgress`] reports.
            let _ = chunk_tx.send(bytes);
        }
    }

    /// Waits until all chunks are written or the connection has failed.
    pub(super) async fn finish(&mut self) {
        self.chunk_tx = None;
        if let Some(done) = self.done.take() {
            let _ = done.await;
        }
    }
}

/// Announces the socket address to the requester, and starts the thread that writes the chunks.
pub(super) fn offer(
    handle: &RequestHandle,
    settings: &SocketSettings,
    progress: Arc<SendProgress>,
) -> SocketWriter {
    let (chunk_tx, chunks) = mpsc::channel();
    let (done, finished) = oneshot::channel();
    let conn =
        SocketWriter { buffer: settings.buffer, chunk_tx: Some(chunk_tx), done: Some(finished) };
    let fail = |why: String| {
        progress.abort(why.as_str().into());
        handle.respond(StateAnswer::Refused(why.into()));
    };
    let acceptor = match handle.shared.acceptor(|| Acceptor::open(settings)) {
        Ok(acceptor) => acceptor,
        Err(e) => {
            fail(format!("failed to listen on {}:{}: {e}", settings.ip, settings.port));
            return conn;
        }
    };
    let (stream_tx, stream_rx) = mpsc::channel();
    acceptor.lock().insert(handle.by.0, stream_tx);
    let begins = StateAnswer::Begins { socket: Some(acceptor.announced) };
    let (answer, for_driver) = (handle.answer(begins), Arc::clone(&progress));
    handle.shared.commands.push(Request::ProvideState { answer, progress: for_driver });
    let (idle_timeout, responder, writer_progress) =
        (settings.idle_timeout, handle.clone(), Arc::clone(&progress));
    let (buffer, requester) = (settings.buffer, handle.by.0);
    let spawned = thread::Builder::new().name("rgroups state out".to_owned()).spawn(move || {
        if let Err(e) =
            write_state(&stream_rx, &chunks, &writer_progress, idle_timeout, buffer, requester)
        {
            let why = format!("failed to write the state to the connection: {e}");
            writer_progress.abort(why.as_str().into());
            responder.respond(StateAnswer::Refused(why.into()));
        }
        let _ = done.send(());
    });
    if let Err(e) = spawned {
        fail(format!("failed to spawn the state transfer thread: {e}"));
    }
    conn
}

fn write_state(
    stream_rx: &mpsc::Receiver<Stream>,
    chunks: &mpsc::Receiver<Bytes>,
    progress: &SendProgress,
    idle_timeout: Duration,
    buffer: usize,
    requester: Uuid,
) -> io::Result<()> {
    let timed_out = || io::Error::new(io::ErrorKind::TimedOut, "the requester did not connect");
    let mut stream = stream_rx.recv_timeout(idle_timeout).map_err(|_| timed_out())?;
    socket2::SockRef::from(stream.socket())
        .set_send_buffer_size(buffer.max(MAX_BUFFERED as usize / 4))?;
    stream.socket().set_write_timeout(Some(POLL_INTERVAL))?;
    let mut sent = 0u64;
    for piece in chunks {
        write_all(&mut stream, &piece, progress, idle_timeout)?;
        sent += piece.len() as u64;
        progress.record_sent(sent);
    }
    // An rgroups requester is told about an abort, with the reason, which a reset would preempt.
    let is_aborted = progress.abort_reason().is_some();
    if !is_aborted || rgroups_core::types::capabilities::is_rgroups(requester) {
        socket2::SockRef::from(stream.socket()).set_linger(None)?;
    }
    if is_aborted {
        return Ok(());
    }
    retry(progress, idle_timeout, || stream.finish())
}

/// Writes all bytes; see [`retry`].
fn write_all(
    stream: &mut Stream,
    mut bytes: &[u8],
    progress: &SendProgress,
    idle_timeout: Duration,
) -> io::Result<()> {
    while !bytes.is_empty() {
        match retry(progress, idle_timeout, || stream.write(bytes))? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            n => bytes = bytes.get(n..).unwrap_or_default(),
        }
    }
    retry(progress, idle_timeout, || stream.flush())
}

/// Repeats a write that times out. Fails if the peer stalls and either the transfer was aborted or
/// the timeout has expired.
fn retry<T>(
    progress: &SendProgress,
    idle_timeout: Duration,
    mut write: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let started = Instant::now();
    loop {
        match write() {
            Err(e) if is_retryable(&e) => {
                if progress.abort_reason().is_some()
                    || started.elapsed() >= idle_timeout.max(MIN_WRITE_TIMEOUT)
                {
                    return Err(io::Error::new(
                        io::ErrorKind::TimedOut,
                        "the requester stopped reading",
                    ));
                }
            }
            result => return result,
        }
    }
}

/// The minimum timeout of a stalled write. It is long because the requester's own stack ends the
/// transfer if its application stops reading.
const MIN_WRITE_TIMEOUT: Duration = Duration::from_secs(90);

fn is_retryable(e: &io::Error) -> bool {
    use io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
    matches!(e.kind(), WouldBlock | TimedOut | Interrupted)
}

/// Reads the state of one attempt from `at`, on a dedicated thread.
pub(crate) fn fetch(
    shared: &Arc<Shared>,
    chunk_queue: &Arc<ChunkQueue>,
    settings: &SocketSettings,
    (op, attempt): (OpId, u64),
    at: SocketAddr,
) {
    let (reader, into, settings) = (Arc::clone(shared), Arc::clone(chunk_queue), settings.clone());
    let fail = move |shared: &Shared, why: String| {
        let take = TakeState { op, attempt, taken: Taken::Failed(why.into()) };
        shared.commands.push(Request::Command(Command::TakeState(take)));
    };
    let spawned = thread::Builder::new().name("rgroups state in".to_owned()).spawn(move || {
        if let Err(e) = read(&reader, &into, &settings, attempt, at) {
            fail(&reader, format!("the connection to {at} failed: {e}"));
        }
    });
    if let Err(e) = spawned {
        fail(shared, format!("failed to spawn the state transfer thread: {e}"));
    }
}

fn read(
    shared: &Shared,
    chunk_queue: &ChunkQueue,
    settings: &SocketSettings,
    attempt: u64,
    at: SocketAddr,
) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(at), Type::STREAM, Some(Protocol::TCP))?;
    if settings.ip.is_ipv4() == at.is_ipv4() {
        socket.bind(&SocketAddr::new(settings.ip, 0).into())?;
    }
    socket.connect_timeout(&at.into(), CONNECT_TIMEOUT)?;
    let mut stream =
        Stream::new(socket.into(), settings.tls.as_ref(), Side::Client, CONNECT_TIMEOUT)?;
    let mut name = bytes::BytesMut::new();
    encode_addr(Some(&WireAddress::Uuid(shared.local.0)), &mut name);
    stream.write_all(&name)?;
    stream.flush()?;
    stream.socket().set_read_timeout(Some(POLL_INTERVAL))?;
    let mut buffer = vec![0u8; settings.buffer];
    let mut last_progress = Instant::now();
    loop {
        match stream.read(&mut buffer) {
            Ok(0) => {
                chunk_queue.push_blocking(attempt, None, usize::MAX);
                return Ok(());
            }
            Ok(n) => {
                let bytes = Bytes::copy_from_slice(buffer.get(..n).unwrap_or_default());
                if !chunk_queue.push_blocking(attempt, Some(bytes), MAX_BUFFERED as usize) {
                    return Ok(());
                }
                last_progress = Instant::now();
            }
            Err(e) if is_retryable(&e) => {
                if chunk_queue.is_over(attempt) {
                    return Ok(());
                }
                if last_progress.elapsed() >= settings.idle_timeout {
                    return Err(io::Error::new(
                        io::ErrorKind::TimedOut,
                        "the provider stopped sending",
                    ));
                }
            }
            Err(e) => return Err(e),
        }
    }
}
