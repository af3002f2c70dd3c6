//! Many datagrams in one system call, and reads into memory that was not cleared first: the only
//! unsafe code of the workspace outside of tests. Where `sendmmsg` does not exist, one call per
//! datagram does the same.
//!
//! On Linux small datagrams of one length to one address pass the kernel as one (`UDP_SEGMENT`, `UDP_GRO`).
//! On the wire each is a datagram of its own.

#![allow(unsafe_code)]

use bytes::{Bytes, BytesMut};
use mio::net::{TcpStream, UdpSocket};
use socket2::SockRef;
use std::io;
use std::net::SocketAddr;

/// Datagrams per system call.
pub(crate) const BATCH: usize = 64;
/// Room for one received datagram of any size.
pub(crate) const SLOT: usize = 65_536;
/// A datagram below this is copied out, so that its slot can be used again: keeping a slice of it
/// would pin [`SLOT`] bytes.
const COPY_BELOW: usize = SLOT / 2;

/// What one call has received.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Received {
    /// How many of the slots were filled.
    pub(crate) slots: usize,
    /// How many datagrams have found no room in this socket so far, if the kernel says.
    pub(crate) overflowed: Option<u32>,
}

/// Buffers that are received into.
#[derive(Debug)]
pub(crate) struct Slots {
    buffers: Box<[BytesMut; BATCH / 4]>,
}

impl Slots {
    /// Allocates nothing yet.
    pub(crate) fn new() -> Self {
        Self { buffers: Box::default() }
    }

    fn prepare(&mut self) {
        for b in self.buffers.iter_mut() {
            if b.capacity() < SLOT {
                *b = BytesMut::with_capacity(SLOT);
            }
        }
    }

    /// The first `n` bytes of buffer `i`, whose length has been set to `n`.
    fn take(&mut self, i: usize) -> Bytes {
        let b = &mut self.buffers[i];
        if b.len() < COPY_BELOW {
            let copy = Bytes::copy_from_slice(b);
            b.clear();
            copy
        } else {
            std::mem::take(b).freeze()
        }
    }
}

/// Reads up to `buffer`'s free room from a connection. `Ok(0)` is the end of the stream.
pub(crate) fn read_stream(stream: &TcpStream, buffer: &mut BytesMut) -> io::Result<usize> {
    let n = SockRef::from(stream).recv(buffer.spare_capacity_mut())?;
    // SAFETY: the kernel initialised the first `n` bytes of the spare capacity.
    unsafe { buffer.set_len(buffer.len() + n) };
    Ok(n)
}

#[cfg(target_os = "linux")]
mod imp {
    use super::*;
    use socket2::{SockAddr, SockAddrStorage};
    use std::mem::MaybeUninit;
    use std::os::fd::AsRawFd;

    /// The largest payload that fits a frame of Ethernet, with IPv6 too.
    const LARGEST_SEGMENT: usize = 1_452;
    /// What the kernel takes as one: datagrams, and bytes.
    const MOST_SEGMENTS: usize = 64;
    const MOST_JOINED: usize = 65_000;

    /// A control message with a number of up to 32 bits, laid out as `CMSG_SPACE` has it.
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

    /// Asks for joined datagrams, and for the count of those that find no room. Tells whether the kernel
    /// can join what is sent: one that cannot would send it as one large datagram.
    pub(crate) fn offload(socket: &UdpSocket) -> bool {
        let set = |level, name, value: libc::c_int| {
            let length = size_of_val(&value) as libc::socklen_t;
            // SAFETY: the kernel reads `length` bytes of `value`, which outlives the call.
            unsafe {
                libc::setsockopt(socket.as_raw_fd(), level, name, (&raw const value).cast(), length)
                    == 0
            }
        };
        set(libc::SOL_SOCKET, libc::SO_RXQ_OVFL, 1);
        set(libc::SOL_UDP, libc::UDP_GRO, 1);
        set(libc::SOL_UDP, libc::UDP_SEGMENT, 0)
    }

    /// How many datagrams at the front of `list` can leave as one.
    pub(crate) fn joinable(list: &[(SocketAddr, Bytes)]) -> usize {
        let small = list.first().filter(|(_, b)| (1..=LARGEST_SEGMENT).contains(&b.len()));
        let Some((to, first)) = small else { return 1 };
        let most = MOST_SEGMENTS.min(MOST_JOINED / first.len());
        list.iter().take(most).take_while(|(t, b)| t == to && b.len() == first.len()).count()
    }

    /// Sends from the front of `list`, with `join` several as one; tells how many the kernel took (at
    /// least one) or why it took none.
    pub(crate) fn send(
        socket: &UdpSocket,
        list: &[(SocketAddr, Bytes)],
        join: bool,
    ) -> io::Result<usize> {
        let mut runs: Vec<(SockAddr, usize, Control)> = Vec::with_capacity(list.len().min(BATCH));
        let mut taken = 0;
        while let Some((to, first)) = list.get(taken).filter(|_| runs.len() < BATCH) {
            let count = if join { joinable(&list[taken..]) } else { 1 };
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
        // SAFETY: `headers` holds `n` entries whose addresses, controls and parts point into `runs`,
        // `parts` and `list`, all of which outlive the call; the kernel only reads through them.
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

    /// Receives up to a quarter of [`BATCH`] datagrams without blocking.
    pub(crate) fn receive(
        socket: &UdpSocket,
        slots: &mut Slots,
        mut sink: impl FnMut(SocketAddr, Bytes),
    ) -> io::Result<Received> {
        slots.prepare();
        let n = slots.buffers.len();
        let mut names: [_; BATCH / 4] = std::array::from_fn(|_| SockAddrStorage::zeroed());
        let mut parts = slots.buffers.each_mut().map(|b| {
            let room: &mut [MaybeUninit<u8>] = b.spare_capacity_mut();
            libc::iovec { iov_base: room.as_mut_ptr().cast(), iov_len: room.len() }
        });
        // SAFETY: all-zero is a valid value of these plain C structures.
        let mut headers: [libc::mmsghdr; BATCH / 4] = unsafe { std::mem::zeroed() };
        let mut controls = [[Control::empty(); 2]; BATCH / 4];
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
                n as libc::c_uint,
                libc::MSG_DONTWAIT,
                std::ptr::null_mut(),
            )
        };
        let got = usize::try_from(got).map_err(|_| io::Error::last_os_error())?;
        let mut overflowed = None;
        for (i, (h, name)) in headers.iter().zip(names).take(got).enumerate() {
            let b = &mut slots.buffers[i];
            // SAFETY: the buffer was empty and the kernel initialised its first `msg_len` bytes,
            // which is at most the capacity it was given.
            unsafe { b.set_len((h.msg_len as usize).min(b.capacity())) };
            // SAFETY: the kernel wrote an address of this length into `name`.
            let from = unsafe { SockAddr::new(name, h.msg_hdr.msg_namelen) };
            let told = |what| {
                let control =
                    controls[i].iter().find(|c| (c.header.cmsg_level, c.header.cmsg_type) == what);
                control.map(|c| u32::from_ne_bytes(c.data))
            };
            overflowed = told((libc::SOL_SOCKET, libc::SO_RXQ_OVFL)).or(overflowed);
            let each = told((libc::SOL_UDP, libc::UDP_GRO))
                .filter(|n| *n > 0)
                .map_or(SLOT, |n| n as usize);
            let mut bytes = slots.take(i);
            if let Some(from) = from.as_socket() {
                while bytes.len() > each {
                    sink(from, bytes.split_to(each));
                }
                sink(from, bytes);
            }
        }
        Ok(Received { slots: got, overflowed })
    }
}

#[cfg(not(target_os = "linux"))]
mod imp {
    use super::*;

    /// Nothing is joined here.
    pub(crate) fn offload(_: &UdpSocket) -> bool {
        false
    }

    pub(crate) fn joinable(_: &[(SocketAddr, Bytes)]) -> usize {
        1
    }

    /// Sends from the front of `list`; tells how many the kernel took (at least one) or why it
    /// took none.
    pub(crate) fn send(
        socket: &UdpSocket,
        list: &[(SocketAddr, Bytes)],
        _join: bool,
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

    /// Receives up to a quarter of [`BATCH`] datagrams without blocking.
    pub(crate) fn receive(
        socket: &UdpSocket,
        slots: &mut Slots,
        mut sink: impl FnMut(SocketAddr, Bytes),
    ) -> io::Result<Received> {
        slots.prepare();
        let mut got = 0;
        while got < slots.buffers.len() {
            let b = &mut slots.buffers[got];
            b.resize(SLOT, 0);
            match socket.recv_from(b) {
                Ok((n, from)) => {
                    b.truncate(n);
                    let bytes = slots.take(got);
                    sink(from, bytes);
                    got += 1;
                }
                Err(e) => {
                    b.clear();
                    return if got == 0 {
                        Err(e)
                    } else {
                        Ok(Received { slots: got, overflowed: None })
                    };
                }
            }
        }
        Ok(Received { slots: got, overflowed: None })
    }
}

pub(crate) use imp::{joinable, offload, receive, send};

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    fn socket() -> (UdpSocket, SocketAddr) {
        let socket = UdpSocket::bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let at = socket.local_addr().expect("its address");
        (socket, at)
    }

    /// All that is there, and what the calls have said.
    fn drain(socket: &UdpSocket) -> (Vec<Bytes>, Vec<Received>) {
        // Loopback delivers within the call that sends, unless the machine is very busy.
        std::thread::sleep(std::time::Duration::from_millis(100));
        let (mut all, mut slots) = (Vec::new(), Slots::new());
        let calls =
            std::iter::from_fn(|| receive(socket, &mut slots, |_, b| all.push(b)).ok()).collect();
        (all, calls)
    }

    #[test]
    fn datagrams_that_leave_as_one_arrive_as_they_were_whether_the_receiver_knows_of_that_or_not() {
        for knows in [true, false] {
            let ((from, _), (to, at)) = (socket(), socket());
            let joins = offload(&from);
            let joined = knows && offload(&to);
            let lengths = [1_400; 50].into_iter().chain([7, 7, 0, 2_000, 2_000]);
            let sent: Vec<Bytes> = lengths.zip(0..).map(|(n, fill)| vec![fill; n].into()).collect();
            let list: Vec<_> = sent.iter().map(|b| (at, b.clone())).collect();
            assert_eq!(send(&from, &list, joins).expect("sent"), 55);
            let (got, calls) = drain(&to);
            assert_eq!(got, sent);
            assert_eq!(calls.iter().map(|c| c.slots).sum::<usize>(), if joined { 6 } else { 55 });
        }
    }

    #[test]
    fn what_finds_no_room_in_a_socket_is_counted() {
        let ((from, _), (to, at)) = (socket(), socket());
        offload(&to);
        SockRef::from(&to).set_recv_buffer_size(10_000).expect("a small buffer");
        let list = vec![(at, Bytes::from(vec![0; 5_000])); 20];
        send(&from, &list, false).expect("sent");
        let arrived = drain(&to).0.len() as u32;
        send(&from, &list[..1], false).expect("sent");
        assert_eq!(drain(&to).1[0].overflowed, Some(20 - arrived));
    }
}
