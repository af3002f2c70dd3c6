//! The registration of a UDP socket with the tokio runtime that has borrowed its member.
//!
//! Only Linux has it, because only there can the socket stay in the member's own poller without raising
//! events. Taking it back therefore needs no resource, and cannot fail.

pub(super) use imp::Watch;

#[cfg(all(target_os = "linux", not(rgroups_portable)))]
mod imp {
    use mio::net::UdpSocket;
    use std::os::fd::{AsRawFd, RawFd};
    use std::task::{Context, Poll};
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    /// Must be dropped before its socket.
    #[derive(Debug)]
    pub(in crate::net) struct Watch(AsyncFd<RawFd>);

    impl Watch {
        /// The interest of a watched socket in the member's poller. UDP has no such events.
        pub(in crate::net) const MUTED: mio::Interest = mio::Interest::PRIORITY;

        /// Registers `socket` with the current runtime, which must have an I/O driver.
        #[expect(unsafe_code, reason = "tokio has no safe way to register a descriptor")]
        pub(in crate::net) fn new(socket: &UdpSocket) -> Option<Self> {
            // SAFETY: `SocketState` owns both, never replaces the socket, and drops the watch first.
            unsafe { AsyncFd::register_with_interest(socket.as_raw_fd(), Interest::READABLE) }
                .ok()
                .map(Self)
        }

        /// Returns whether a datagram has arrived since the last call, and otherwise arranges a wakeup.
        pub(in crate::net) fn take_readable(&self, cx: &mut Context<'_>) -> bool {
            let Poll::Ready(Ok(mut guard)) = self.0.poll_read_ready(cx) else { return false };
            guard.clear_ready();
            true
        }
    }
}

#[cfg(any(not(target_os = "linux"), rgroups_portable))]
#[cfg_attr(not(unix), expect(dead_code))]
mod imp {
    #[derive(Debug)]
    pub(in crate::net) enum Watch {}

    impl Watch {
        pub(in crate::net) const MUTED: mio::Interest = mio::Interest::READABLE;

        pub(in crate::net) fn new(_socket: &mio::net::UdpSocket) -> Option<Self> {
            None
        }

        pub(in crate::net) fn take_readable(&self, _cx: &mut std::task::Context<'_>) -> bool {
            match *self {}
        }
    }
}
