//! A socket that a forked child does not keep open.

use std::ops::{Deref, DerefMut};

/// A socket whose copy in a child is released by [`after_fork`](super::after_fork).
#[derive(Debug)]
pub(crate) struct Unshared<S> {
    /// Declared before `socket`, so that it is dropped first.
    #[cfg(unix)]
    _registration: super::descriptors::Registration,
    socket: S,
}

#[cfg(unix)]
impl<S: std::os::fd::AsRawFd> Unshared<S> {
    pub(crate) fn new(socket: S) -> Self {
        Self { _registration: super::descriptors::Registration::new(socket.as_raw_fd()), socket }
    }
}

#[cfg(not(unix))]
impl<S> Unshared<S> {
    pub(crate) fn new(socket: S) -> Self {
        Self { socket }
    }
}

impl<S> Deref for Unshared<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.socket
    }
}

impl<S> DerefMut for Unshared<S> {
    fn deref_mut(&mut self) -> &mut S {
        &mut self.socket
    }
}
