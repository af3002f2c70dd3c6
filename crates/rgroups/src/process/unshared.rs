//! A socket that a forked child does not keep open.

use super::ForkGuard;
use std::ops::{Deref, DerefMut};

/// A socket whose copy in a child is released by [`after_fork`](super::after_fork).
///
/// Hold a [`ForkGuard`] from before the socket is opened until it is passed to `new`.
#[derive(Debug)]
pub(crate) struct Unshared<S>(
    /// `None` only during the drop.
    Option<Registered<S>>,
);

#[derive(Debug)]
struct Registered<S> {
    /// Declared before `socket`, so that it is dropped first.
    #[cfg(unix)]
    _registration: super::descriptors::Registration,
    socket: S,
}

#[cfg(unix)]
impl<S: std::os::fd::AsRawFd> Unshared<S> {
    pub(crate) fn new(socket: S) -> Self {
        let registration = super::descriptors::Registration::new(socket.as_raw_fd());
        Self(Some(Registered { _registration: registration, socket }))
    }
}

#[cfg(not(unix))]
impl<S> Unshared<S> {
    pub(crate) fn new(socket: S) -> Self {
        Self(Some(Registered { socket }))
    }
}

impl<S> Drop for Unshared<S> {
    fn drop(&mut self) {
        let _guard = ForkGuard::new();
        self.0 = None;
    }
}

impl<S> Deref for Unshared<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.0.as_ref().expect("only the drop takes the socket").socket
    }
}

impl<S> DerefMut for Unshared<S> {
    fn deref_mut(&mut self) -> &mut S {
        &mut self.0.as_mut().expect("only the drop takes the socket").socket
    }
}
