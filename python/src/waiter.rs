//! The way in which a Rust thread wakes Python: it queues an integer, and signals a socket.

use std::io::Read;
use std::sync::{Arc, Mutex};

use pyo3::prelude::*;
use socket2::Socket;

use crate::fork::Owned;
use crate::locked;

#[cfg(unix)]
type Descriptor = std::os::fd::RawFd;
#[cfg(windows)]
type Descriptor = std::os::windows::io::RawSocket;

/// The tokens of the operations that were woken.
pub(crate) struct WakeQueue {
    tokens: Mutex<Vec<u64>>,
    /// The queue owns both ends, so that a late wakeup cannot write to a closed socket.
    reader: Socket,
    writer: Socket,
}

impl WakeQueue {
    pub(crate) fn push(&self, token: u64) {
        let mut tokens = locked(&self.tokens);
        tokens.push(token);
        let is_first = tokens.len() == 1;
        drop(tokens);
        if is_first {
            // If the buffer is full, the socket is already readable.
            let _ = self.writer.send(&[0]);
        }
    }
}

/// The wake queue of one event loop, or of one blocking wait.
#[pyclass(frozen, module = "rgroups._native")]
pub(crate) struct Waiter {
    pub(crate) queue: Owned<Arc<WakeQueue>>,
    descriptor: Descriptor,
}

#[expect(unsafe_code, reason = "only Python can create a socket pair on all systems")]
fn adopt(descriptor: Descriptor) -> std::io::Result<Socket> {
    // SAFETY: the package passes only sockets that it has detached from their Python objects.
    #[cfg(unix)]
    let socket = unsafe { <Socket as std::os::fd::FromRawFd>::from_raw_fd(descriptor) };
    // SAFETY: as above.
    #[cfg(windows)]
    let socket =
        unsafe { <Socket as std::os::windows::io::FromRawSocket>::from_raw_socket(descriptor) };
    socket.set_nonblocking(true)?;
    // On Windows, the pair is a TCP connection.
    #[cfg(windows)]
    socket.set_tcp_nodelay(true)?;
    Ok(socket)
}

#[pymethods]
impl Waiter {
    /// Takes ownership of a connected pair of sockets.
    #[new]
    fn new(reader: Descriptor, writer: Descriptor) -> PyResult<Self> {
        let queue =
            WakeQueue { tokens: Mutex::default(), reader: adopt(reader)?, writer: adopt(writer)? };
        Ok(Self { queue: Owned::new(Arc::new(queue)), descriptor: reader })
    }

    /// Returns the socket that is readable while there are tokens.
    fn fileno(&self) -> Descriptor {
        self.descriptor
    }

    fn take_tokens(&self) -> PyResult<Vec<u64>> {
        let queue = self.queue.get()?;
        // Reading first ensures that a token which is not taken here signals again.
        let _ = (&queue.reader).read(&mut [0; 64]);
        Ok(std::mem::take(&mut locked(&queue.tokens)))
    }

    fn is_inherited(&self) -> bool {
        self.queue.is_inherited()
    }
}
