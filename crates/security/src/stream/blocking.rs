//! A blocking TCP connection that may use TLS, for state transfer and diagnostics.

use super::{Session, Side, TlsContext};
use crate::Rejected;
use bytes::{Buf as _, BytesMut};
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

/// A blocking connection that uses TLS if it was given a context.
///
/// Reads and writes observe the timeouts of the socket, and may be repeated after one. A failure of
/// TLS is an [`ErrorKind::PermissionDenied`] that contains a [`Rejected`].
#[derive(Debug)]
pub struct Stream {
    socket: TcpStream,
    session: Option<Session>,
    plaintext: BytesMut,
}

impl Stream {
    /// Performs the handshake if there is a context. This changes the timeouts of the socket.
    ///
    /// # Errors
    ///
    /// Fails if the peer is rejected, the connection ends, or the handshake exceeds `timeout`.
    pub fn new(
        socket: TcpStream,
        tls: Option<&TlsContext>,
        side: Side,
        timeout: Duration,
    ) -> io::Result<Self> {
        let session = tls.map(|tls| tls.session(side)).transpose().map_err(denied)?;
        let mut stream = Self { socket, session, plaintext: BytesMut::new() };
        let deadline = Instant::now() + timeout;
        while stream.session.as_ref().is_some_and(|session| !session.is_established()) {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(io::Error::new(ErrorKind::TimedOut, "the TLS handshake timed out"));
            }
            stream.socket.set_read_timeout(Some(left))?;
            stream.socket.set_write_timeout(Some(left))?;
            stream.receive()?;
        }
        stream.flush()?;
        Ok(stream)
    }

    /// Returns the socket, to set its options.
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Writes all pending data, and ends the outgoing direction.
    ///
    /// # Errors
    ///
    /// Returns the error of the socket. The call may be repeated after a timeout.
    pub fn finish(&mut self) -> io::Result<()> {
        self.session.iter_mut().for_each(Session::close);
        self.flush()?;
        self.socket.shutdown(Shutdown::Write)
    }

    /// Reads from the socket once.
    fn receive(&mut self) -> io::Result<()> {
        self.flush()?;
        let Some(session) = &mut self.session else { return Ok(()) };
        let mut buffer = [0; 32 << 10];
        let length = match self.socket.read(&mut buffer) {
            Ok(0) => Err(io::Error::new(
                ErrorKind::UnexpectedEof,
                "the peer closed the TLS connection abruptly",
            )),
            other => other,
        };
        let length = length.map_err(|e| match e.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset if session.is_unanswered() => {
                let text = "the peer closed the connection instead of responding to the TLS \
                            handshake; it has stopped, or does not use TLS";
                io::Error::new(e.kind(), text)
            }
            _ => e,
        })?;
        let result = session.decrypt(&buffer[..length], &mut self.plaintext);
        if result.is_err() {
            // The alert is only a courtesy.
            let _ = session.write_to(&mut self.socket);
        }
        result.map_err(denied)
    }

    /// Applies any change of the keyring. A side that only writes has not read the peer's latest key
    /// proofs, so it does that first.
    fn check_keys(&mut self) -> io::Result<()> {
        let Some(session) = self.session.as_mut().filter(|s| s.keys_changed()) else {
            return Ok(());
        };
        let mut buffer = [0; 32 << 10];
        self.socket.set_nonblocking(true)?;
        let length = self.socket.read(&mut buffer).unwrap_or(0);
        self.socket.set_nonblocking(false)?;
        session
            .decrypt(&buffer[..length], &mut self.plaintext)
            .and_then(|()| session.check_keys())
            .map_err(denied)
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.session.is_none() {
            return self.socket.read(buffer);
        }
        self.check_keys()?;
        while self.plaintext.is_empty()
            && self.session.as_ref().is_some_and(|s| !s.is_peer_closed())
        {
            self.receive()?;
        }
        let length = buffer.len().min(self.plaintext.len());
        self.plaintext.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

impl Write for Stream {
    /// With TLS, the data stays buffered until the next call of any method.
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.check_keys()?;
        self.flush()?;
        match &mut self.session {
            Some(session) => Ok(session.encrypt(&[IoSlice::new(data)])),
            None => self.socket.write(data),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(session) = self.session.as_mut().filter(|session| session.wants_write()) {
            session.write_to(&mut self.socket)?;
        }
        Ok(())
    }
}

fn denied(rejected: Rejected) -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, rejected)
}
