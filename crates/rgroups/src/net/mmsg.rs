//! Batched datagram I/O (`sendmmsg`, `recvmmsg`) and reads into uninitialized memory.
//!
//! Systems other than Linux make one system call per datagram, as does `--cfg rgroups_portable`.
//!
//! On Linux, small datagrams with the same length and destination pass through the kernel as one
//! buffer, using generic segmentation offload (GSO, `UDP_SEGMENT`) and generic receive offload
//! (GRO, `UDP_GRO`). They are still separate datagrams on the wire.

#![allow(unsafe_code)]

use bytes::{Bytes, BytesMut};
use mio::net::{TcpStream, UdpSocket};
use socket2::SockRef;
use std::io;
use std::net::SocketAddr;
use std::time::SystemTime;

/// The most datagrams that one call sends.
const BATCH: usize = 64;
/// The most datagrams that one call receives.
pub(crate) const MAX_SLOTS: usize = 16;
/// Size of a slot (one receive buffer) in bytes, enough for any datagram.
pub(crate) const SLOT: usize = 65_536;
/// Datagrams smaller than this many bytes are copied out of their slot, so that the slot can be
/// reused. Without the copy, a small datagram would keep all [`SLOT`] bytes allocated for as long
/// as it is referenced.
const COPY_BELOW: usize = SLOT / 2;

/// The result of one receive call.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Received {
    /// The number of slots filled.
    pub(crate) slots: usize,
    /// The socket's cumulative count of receive buffer drops, if the kernel reports it.
    pub(crate) overflowed: Option<u32>,
    /// When the first datagram reached the host, if the socket has [timestamps](enable_timestamps).
    pub(crate) arrived_at: Option<SystemTime>,
}

/// Reusable receive buffers.
#[derive(Debug)]
pub(crate) struct Slots {
    buffers: Box<[BytesMut; MAX_SLOTS]>,
    copier: crate::copier::Copier,
}

impl Slots {
    /// Creates the slots. The buffers are allocated on first use.
    pub(crate) fn new() -> Self {
        Self { buffers: Box::default(), copier: Default::default() }
    }

    fn prepare(&mut self, count: usize) {
        for b in &mut self.buffers[..count] {
            if b.capacity() < SLOT {
                *b = BytesMut::with_capacity(SLOT);
            }
        }
    }

    /// Takes the contents of buffer `i`, whose length must be that of the received data.
    fn take(&mut self, i: usize) -> Bytes {
        let b = &mut self.buffers[i];
        if b.len() < COPY_BELOW { self.copier.take(b) } else { std::mem::take(b).freeze() }
    }
}

/// Reads from a connection into the spare capacity of `buffer`. `Ok(0)` means EOF.
pub(crate) fn read_stream(stream: &TcpStream, buffer: &mut BytesMut) -> io::Result<usize> {
    // On Windows, mio rearms a socket only if it sees the `WouldBlock`.
    let n = stream.try_io(|| SockRef::from(stream).recv(buffer.spare_capacity_mut()))?;
    // SAFETY: the kernel initialised the first `n` bytes of the spare capacity.
    unsafe { buffer.set_len(buffer.len() + n) };
    Ok(n)
}

#[cfg(all(target_os = "linux", not(rgroups_portable)))]
mod linux {
    use super::*;
    use crate::net::sockopt;
    use socket2::{SockAddr, SockAddrStorage};
    use std::mem::MaybeUninit;
    use std::os::fd::AsRawFd;

    /// Limits of one GSO buffer, in datagrams and in bytes.
    const MAX_SEGMENTS: usize = 64;
    const MAX_GSO_BYTES: usize = 65_000;

    /// A control message with up to 32 bits of data, padded as by `CMSG_SPACE`.
    #[repr(C)]
    #[derive(Clone, Copy)]
    struct Control {
        header: libc::cmsghdr,
        data: [u8; 4],
        _aligned: [usize; 0],
    }

    impl Control {
        fn empty() -> Self {
            // SAFETY: all-zero is a valid value of these plain C structures.
            unsafe { std::mem::zeroed() }
        }

        fn segments_of(length: u16) -> Self {
            let mut c = Self::empty();
            c.header.cmsg_len = (size_of::<libc::cmsghdr>() + size_of::<u16>()) as _;
            (c.header.cmsg_level, c.header.cmsg_type) = (libc::SOL_UDP, libc::UDP_SEGMENT);
            c.data[..2].copy_from_slice(&length.to_ne_bytes());
            c
        }
    }

    /// Enables GRO and the reporting of receive buffer drops. Returns whether the kernel supports
    /// GSO; a kernel that does not would send a segmented buffer as one large datagram.
    pub(crate) fn offload(socket: &UdpSocket) -> bool {
        let set =
            |level, name, value| sockopt::set(&SockRef::from(socket), level, name, value).is_ok();
        set(libc::SOL_SOCKET, libc::SO_RXQ_OVFL, 1);
        set(libc::SOL_UDP, libc::UDP_GRO, 1);
        set(libc::SOL_UDP, libc::UDP_SEGMENT, 0)
    }

    /// Makes the kernel report the arrival time of datagrams, if it can.
    pub(crate) fn enable_timestamps(socket: &UdpSocket) {
        let _ = sockopt::set(&SockRef::from(socket), libc::SOL_SOCKET, libc::SO_TIMESTAMPNS, 1);
    }

    /// Room for the control messages of a received datagram: two integers and a timestamp.
    type ReceivedControls = [u64; 12];

    /// Returns the data of the control message with this level and type, if it has the size of `T`.
    ///
    /// # Safety
    ///
    /// The kernel must have filled `header`, whose control buffer must still exist. Any bits must be a
    /// valid `T`.
    unsafe fn control_data<T>(
        header: &libc::msghdr,
        kind: (libc::c_int, libc::c_int),
    ) -> Option<T> {
        // SAFETY: these macros return null or a complete control message within the buffer, and the
        // length of its data is checked.
        unsafe {
            let mut control = libc::CMSG_FIRSTHDR(header);
            while let Some(found) = control.as_ref() {
                if (found.cmsg_level, found.cmsg_type) == kind
                    && found.cmsg_len as u64 == u64::from(libc::CMSG_LEN(size_of::<T>() as u32))
                {
                    return Some(libc::CMSG_DATA(control).cast::<T>().read_unaligned());
                }
                control = libc::CMSG_NXTHDR(header, control);
            }
        }
        None
    }

    fn system_time(at: libc::timespec) -> Option<SystemTime> {
        let seconds = std::time::Duration::from_secs(at.tv_sec.try_into().ok()?);
        let nanos = std::time::Duration::from_nanos(at.tv_nsec.try_into().ok()?);
        SystemTime::UNIX_EPOCH.checked_add(seconds + nanos)
    }

    /// Returns how many datagrams at the front of `list` can be sent as one GSO buffer with segments
    /// of up to `max_segment` bytes. They have the same length, but the last may be shorter.
    pub(crate) fn gso_batch_len(list: &[(SocketAddr, Bytes)], max_segment: usize) -> usize {
        let max_segment = max_segment.min(MAX_GSO_BYTES / 4);
        let small = list.first().filter(|(_, b)| (1..=max_segment).contains(&b.len()));
        let Some((to, first)) = small else { return 1 };
        let list = &list[..list.len().min(MAX_SEGMENTS).min(MAX_GSO_BYTES / first.len())];
        let full = list.iter().take_while(|(t, b)| t == to && b.len() == first.len()).count();
        let is_tail = |(t, b): &(SocketAddr, Bytes)| t == to && (1..first.len()).contains(&b.len());
        full + usize::from(list.get(full).is_some_and(is_tail))
    }

    /// Returns whether a send failed because the device lacks GSO.
    pub(crate) fn is_gso_unsupported(error: &io::Error) -> bool {
        error.raw_os_error() == Some(libc::EIO)
    }

    /// Sends datagrams from the front of `list`, with GSO for those of up to
    /// `max_segment` bytes. Returns the number
    /// sent (at least one), or an error if none was sent.
    pub(crate) fn send(
        socket: &UdpSocket,
        list: &[(SocketAddr, Bytes)],
        max_segment: usize,
    ) -> io::Result<usize> {
        if let [(to, bytes)] = list {
            return socket.send_to(bytes, *to).map(|_| 1);
        }
        send_many(socket, list, max_segment)
    }

    #[inline(never)]
    fn send_many(
        socket: &UdpSocket,
        list: &[(SocketAddr, Bytes)],
        max_segment: usize,
    ) -> io::Result<usize> {
        let mut runs: Vec<(SockAddr, usize, Control)> = Vec::with_capacity(list.len().min(BATCH));
        let mut taken = 0;
        while let Some((to, first)) = list.get(taken).filter(|_| runs.len() < BATCH) {
            let count = gso_batch_len(&list[taken..], max_segment);
            runs.push((SockAddr::from(*to), count, Control::segments_of(first.len() as u16)));
            taken += count;
        }
        let n = runs.len();
        let mut parts: Vec<libc::iovec> = list[..taken]
            .iter()
            .map(|(_, b)| libc::iovec { iov_base: b.as_ptr() as *mut _, iov_len: b.len() })
            .collect();
        let mut rest = parts.as_mut_slice();
        let mut headers: Vec<libc::mmsghdr> = Vec::with_capacity(n);
        for (addr, count, control) in &mut runs {
            let own;
            (own, rest) = rest.split_at_mut(*count);
            // SAFETY: all-zero is a valid value of this plain C structure.
            let mut h: libc::mmsghdr = unsafe { std::mem::zeroed() };
            h.msg_hdr.msg_name = addr.as_ptr() as *mut _;
            h.msg_hdr.msg_namelen = addr.len();
            h.msg_hdr.msg_iov = own.as_mut_ptr();
            h.msg_hdr.msg_iovlen = *count as _;
            if *count > 1 {
                h.msg_hdr.msg_control = std::ptr::from_mut(control).cast();
                h.msg_hdr.msg_controllen = size_of::<Control>() as _;
            }
            headers.push(h);
        }
        // SAFETY: `headers` holds `n` entries whose addresses, controls and parts point into
        // `runs`, `parts` and `list`, all of which outlive the call; the kernel only reads through
        // them.
        let sent = unsafe {
            libc::sendmmsg(
                socket.as_raw_fd(),
                headers.as_mut_ptr(),
                n as libc::c_uint,
                libc::MSG_NOSIGNAL,
            )
        };
        let sent = usize::try_from(sent).map_err(|_| io::Error::last_os_error())?;
        Ok(runs[..sent].iter().map(|(_, count, _)| count).sum())
    }

    /// Receives up to `N` datagrams without blocking. `N` is at most [`MAX_SLOTS`].
    #[inline(never)]
    pub(crate) fn receive<const N: usize>(
        socket: &UdpSocket,
        slots: &mut Slots,
        mut sink: impl FnMut(SocketAddr, Bytes),
    ) -> io::Result<Received> {
        slots.prepare(N);
        let mut names: [_; N] = std::array::from_fn(|_| SockAddrStorage::zeroed());
        let mut parts: [_; N] = std::array::from_fn(|i| {
            let spare: &mut [MaybeUninit<u8>] = slots.buffers[i].spare_capacity_mut();
            libc::iovec { iov_base: spare.as_mut_ptr().cast(), iov_len: spare.len() }
        });
        // SAFETY: all-zero is a valid value of these plain C structures.
        let mut headers: [libc::mmsghdr; N] = unsafe { std::mem::zeroed() };
        let mut controls = [ReceivedControls::default(); N];
        for (((name, part), control), h) in
            names.iter_mut().zip(&mut parts).zip(&mut controls).zip(&mut headers)
        {
            h.msg_hdr.msg_namelen = name.size_of();
            h.msg_hdr.msg_name = std::ptr::from_mut(name).cast();
            h.msg_hdr.msg_controllen = size_of_val(control) as _;
            h.msg_hdr.msg_control = control.as_mut_ptr().cast();
            h.msg_hdr.msg_iov = part;
            h.msg_hdr.msg_iovlen = 1;
        }
        // SAFETY: the kernel writes into `names`, `controls` and the spare capacity of the
        // buffers, each within the length given; all outlive the call.
        let got = unsafe {
            libc::recvmmsg(
                socket.as_raw_fd(),
                headers.as_mut_ptr(),
                N as libc::c_uint,
                libc::MSG_DONTWAIT,
                std::ptr::null_mut(),
            )
        };
        let got = usize::try_from(got).map_err(|_| io::Error::last_os_error())?;
        let (mut overflowed, mut arrived_at) = (None, None);
        for (i, (h, name)) in headers.iter().zip(names).take(got).enumerate() {
            let b = &mut slots.buffers[i];
            // SAFETY: the buffer was empty and the kernel initialised its first `msg_len` bytes,
            // which is at most the capacity it was given.
            unsafe { b.set_len((h.msg_len as usize).min(b.capacity())) };
            // SAFETY: the kernel wrote an address of this length into `name`.
            let from = unsafe { SockAddr::new(name, h.msg_hdr.msg_namelen) };
            // SAFETY: the kernel has filled the header, `controls` still exists, and the data are integers.
            let control_value = |kind| unsafe { control_data::<u32>(&h.msg_hdr, kind) };
            if i == 0 {
                // SAFETY: as above.
                let at =
                    unsafe { control_data(&h.msg_hdr, (libc::SOL_SOCKET, libc::SCM_TIMESTAMPNS)) };
                arrived_at = at.and_then(system_time);
            }
            overflowed = control_value((libc::SOL_SOCKET, libc::SO_RXQ_OVFL)).or(overflowed);
            let segment_size = control_value((libc::SOL_UDP, libc::UDP_GRO))
                .filter(|n| *n > 0)
                .map_or(SLOT, |n| n as usize);
            let mut bytes = slots.take(i);
            if let Some(from) = from.as_socket() {
                while bytes.len() > segment_size {
                    sink(from, bytes.split_to(segment_size));
                }
                sink(from, bytes);
            }
        }
        Ok(Received { slots: got, overflowed, arrived_at })
    }
}

#[cfg_attr(all(target_os = "linux", not(rgroups_portable)), allow(dead_code))]
mod portable {
    use super::*;

    /// Returns false: this platform has no segmentation offload.
    pub(crate) fn offload(_: &UdpSocket) -> bool {
        false
    }

    pub(crate) fn enable_timestamps(_: &UdpSocket) {}

    pub(crate) fn gso_batch_len(_: &[(SocketAddr, Bytes)], _max_segment: usize) -> usize {
        1
    }

    pub(crate) fn is_gso_unsupported(_: &io::Error) -> bool {
        true
    }

    /// Sends datagrams from the front of `list`. Returns the number sent (at least one), or an
    /// error if none was sent.
    pub(crate) fn send(
        socket: &UdpSocket,
        list: &[(SocketAddr, Bytes)],
        _max_segment: usize,
    ) -> io::Result<usize> {
        let mut sent = 0;
        for (to, bytes) in list.iter().take(BATCH) {
            match socket.send_to(bytes, *to) {
                Ok(_) => sent += 1,
                Err(e) if sent == 0 => return Err(e),
                Err(_) => break,
            }
        }
        Ok(sent)
    }

    /// Receives up to `N` datagrams without blocking. `N` is at most [`MAX_SLOTS`].
    pub(crate) fn receive<const N: usize>(
        socket: &UdpSocket,
        slots: &mut Slots,
        mut sink: impl FnMut(SocketAddr, Bytes),
    ) -> io::Result<Received> {
        for filled in 0..N {
            slots.prepare(1);
            let buffer = &mut slots.buffers[0];
            match socket.try_io(|| SockRef::from(socket).recv_from(buffer.spare_capacity_mut())) {
                Ok((length, from)) => {
                    // SAFETY: the buffer was empty, and the kernel initialised `length` bytes of it.
                    unsafe { buffer.set_len(length) };
                    let bytes = slots.take(0);
                    if let Some(from) = from.as_socket() {
                        sink(from, bytes);
                    }
                }
                // Windows reports here that an earlier datagram was sent to a closed port.
                Err(e) if e.kind() == io::ErrorKind::ConnectionReset => {}
                Err(e) if e.kind() == io::ErrorKind::WouldBlock && filled > 0 => {
                    return Ok(Received { slots: filled, ..Received::default() });
                }
                // A short batch would tell the caller that the socket is drained.
                Err(e) => return Err(e),
            }
        }
        Ok(Received { slots: N, ..Received::default() })
    }
}

#[cfg(all(target_os = "linux", not(rgroups_portable)))]
pub(crate) use linux::{
    enable_timestamps, gso_batch_len, is_gso_unsupported, offload, receive, send,
};
#[cfg(any(not(target_os = "linux"), rgroups_portable))]
pub(crate) use portable::{
    enable_timestamps, gso_batch_len, is_gso_unsupported, offload, receive, send,
};

#[cfg(test)]
mod tests {
    use super::*;

    fn socket() -> (UdpSocket, SocketAddr) {
        let socket = UdpSocket::bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let at = socket.local_addr().expect("its address");
        (socket, at)
    }

    /// Receives all pending datagrams. Returns them with the result of each receive call.
    fn drain(socket: &UdpSocket) -> (Vec<Bytes>, Vec<Received>) {
        // Loopback delivers during the send call, unless the machine is heavily loaded.
        std::thread::sleep(std::time::Duration::from_millis(100));
        let (mut all, mut slots) = (Vec::new(), Slots::new());
        let calls = std::iter::from_fn(|| {
            receive::<MAX_SLOTS>(socket, &mut slots, |_, b| all.push(b)).ok()
        })
        .collect();
        (all, calls)
    }

    #[test]
    fn gso_preserves_datagrams_with_and_without_gro() {
        for receiver_uses_gro in [true, false] {
            let ((from, _), (to, at)) = (socket(), socket());
            SockRef::from(&to).set_recv_buffer_size(200_000).expect("a buffer");
            let gso = offload(&from);
            let coalesced = receiver_uses_gro && offload(&to);
            let lengths = [1_400; 50].into_iter().chain([7, 7, 0, 2_000, 2_000]);
            let sent: Vec<Bytes> = lengths.zip(0..).map(|(n, fill)| vec![fill; n].into()).collect();
            let list: Vec<_> = sent.iter().map(|b| (at, b.clone())).collect();
            assert_eq!(send(&from, &list, if gso { 1_472 } else { 0 }).expect("sent"), 55);
            let (got, calls) = drain(&to);
            assert_eq!(got, sent);
            assert_eq!(
                calls.iter().map(|c| c.slots).sum::<usize>(),
                if coalesced { 6 } else { 55 }
            );
        }
    }

    #[test]
    #[cfg(all(target_os = "linux", not(rgroups_portable)))]
    fn timestamp_is_the_arrival_and_not_the_read() {
        let ((from, _), (to, at)) = (socket(), socket());
        offload(&to);
        enable_timestamps(&to);
        // The kernel starts to take timestamps a moment after the first socket has asked for them.
        drain(&to);
        let before = SystemTime::now();
        send(&from, &[(at, Bytes::from("a"))], 0).expect("sent");
        let arrived_at = drain(&to).1[0].arrived_at.expect("a timestamp");
        assert!(arrived_at >= before && arrived_at.elapsed().unwrap().as_millis() >= 50);
    }

    #[test]
    fn error_within_a_batch_does_not_hide_datagrams() {
        let ((from, peer), (to, at)) = (socket(), socket());
        to.connect(peer).expect("connected");
        send(&from, &vec![(at, Bytes::from("a")); 2], 0).expect("sent");
        drop(from);
        std::thread::sleep(std::time::Duration::from_millis(100));
        let mut count = 0;
        let result = portable::receive::<MAX_SLOTS>(&to, &mut Slots::new(), |_, _| {
            count += 1;
            // The port is closed, so the next system call on the socket fails.
            let _ = to.send(b"reply");
        });
        if result.is_err() {
            count += drain(&to).0.len();
        }
        assert_eq!(count, 2);
    }

    #[test]
    #[cfg(all(target_os = "linux", not(rgroups_portable)))]
    fn receive_buffer_drops_are_counted() {
        let ((from, _), (to, at)) = (socket(), socket());
        offload(&to);
        SockRef::from(&to).set_recv_buffer_size(10_000).expect("a small buffer");
        let list = vec![(at, Bytes::from(vec![0; 5_000])); 20];
        send(&from, &list, 0).expect("sent");
        let arrived = drain(&to).0.len() as u32;
        send(&from, &list[..1], 0).expect("sent");
        assert_eq!(drain(&to).1[0].overflowed, Some(20 - arrived));
    }
}
