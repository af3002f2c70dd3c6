//! Socket options that differ between operating systems.

#![allow(unsafe_code)]

use super::backlog_limit::SocketState;
use socket2::Socket;
use std::ffi::c_int;
use std::io;
use std::net::IpAddr;
use std::time::Duration;
#[cfg(windows)]
use windows_sys::Win32::Networking::WinSock;

/// Sets an integer option that socket2 does not wrap.
pub(super) fn set(socket: &Socket, level: c_int, name: c_int, value: c_int) -> io::Result<()> {
    #[cfg(unix)]
    let (setsockopt, raw) = (libc::setsockopt, std::os::fd::AsRawFd::as_raw_fd(socket));
    #[cfg(windows)]
    let (setsockopt, raw) = (WinSock::setsockopt, raw_socket(socket));
    // SAFETY: the socket is open, and the kernel reads only `value`, which outlives the call.
    match unsafe {
        setsockopt(raw, level, name, (&raw const value).cast(), size_of::<c_int>() as _)
    } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(windows)]
fn raw_socket(socket: &Socket) -> WinSock::SOCKET {
    std::os::windows::io::AsRawSocket::as_raw_socket(socket) as WinSock::SOCKET
}

/// Forbids or allows the fragmentation of the datagrams that `socket` sends. `ip` selects the IP
/// version. While it is forbidden, Linux also ignores the path MTU that it has learned.
///
/// # Errors
///
/// Fails if the system does not support the option.
pub fn set_dont_fragment(socket: &Socket, ip: IpAddr, forbid: bool) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    let option = Some((
        (libc::IPPROTO_IP, libc::IP_MTU_DISCOVER),
        (libc::IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER),
        // IPv6 uses the same values.
        if forbid { libc::IP_PMTUDISC_PROBE } else { libc::IP_PMTUDISC_WANT },
    ));
    #[cfg(target_os = "macos")]
    let option = Some((
        (libc::IPPROTO_IP, libc::IP_DONTFRAG),
        (libc::IPPROTO_IPV6, libc::IPV6_DONTFRAG),
        c_int::from(forbid),
    ));
    #[cfg(windows)]
    let option = Some((
        (WinSock::IPPROTO_IP, WinSock::IP_DONTFRAGMENT),
        (WinSock::IPPROTO_IPV6, WinSock::IPV6_DONTFRAG),
        c_int::from(forbid),
    ));
    #[cfg(not(any(target_os = "linux", target_os = "macos", windows)))]
    let option = None;
    let Some((v4, v6, value)) = option else { return Err(io::ErrorKind::Unsupported.into()) };
    let (level, name) = if ip.is_ipv4() { v4 } else { v6 };
    set(socket, level, name, value)
}

/// Makes the kernel abort a TCP connection whose data stays unacknowledged for `timeout`. macOS and
/// Windows round it up to whole seconds.
pub(super) fn set_user_timeout(socket: &Socket, timeout: Duration) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    let option = Some((libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT, 1));
    // 0x80 is `TCP_RXT_CONNDROPTIME`, which libc does not define.
    #[cfg(target_os = "macos")]
    let option = Some((libc::IPPROTO_TCP, 0x80, 1_000));
    #[cfg(windows)]
    let option = Some((WinSock::IPPROTO_TCP, WinSock::TCP_MAXRT, 1_000));
    #[cfg(not(any(target_os = "linux", target_os = "macos", windows)))]
    let option = None;
    let Some((level, name, unit_ms)) = option else {
        return Err(io::ErrorKind::Unsupported.into());
    };
    set(socket, level, name, timeout.as_millis().div_ceil(unit_ms).try_into().unwrap_or(c_int::MAX))
}

/// Makes the kernel take writes to a TCP connection only while fewer than `bytes` are unsent
/// (`TCP_NOTSENT_LOWAT`). Unacknowledged bytes do not count. Only Linux applies such a limit to writes.
/// A failure is ignored, because the connection works without it.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(super) fn limit_unsent(stream: &mio::net::TcpStream, bytes: usize) {
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(stream).set_tcp_notsent_lowat(bytes as u32);
}

/// Returns what the kernel knows about the output of a TCP connection. Needs Linux 4.10.
#[cfg(all(target_os = "linux", not(rgroups_portable)))]
pub(super) fn output_state(stream: &mio::net::TcpStream) -> Option<SocketState> {
    let raw = std::os::fd::AsRawFd::as_raw_fd(stream);
    // SAFETY: the structure consists of integers.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = size_of_val(&info) as libc::socklen_t;
    let mut backlog: c_int = 0;
    // SAFETY: the socket is open. The kernel writes at most `length` bytes to `info`, and one integer
    // to each of `length` and `backlog`.
    let has_failed = unsafe {
        let info = (&raw mut info).cast();
        libc::getsockopt(raw, libc::IPPROTO_TCP, libc::TCP_INFO, info, &raw mut length) != 0
            || libc::ioctl(raw, libc::TIOCOUTQ, &raw mut backlog) != 0
    };
    let needed = std::mem::offset_of!(libc::tcp_info, tcpi_sndbuf_limited);
    if has_failed || (length as usize) < needed {
        return None;
    }
    Some(SocketState {
        acked: info.tcpi_bytes_acked,
        backlog: backlog as usize,
        unsent: info.tcpi_notsent_bytes as usize,
        min_rtt: Duration::from_micros(info.tcpi_min_rtt.into()),
        waited_for_receiver: Duration::from_micros(info.tcpi_rwnd_limited),
    })
}

#[cfg(any(not(target_os = "linux"), rgroups_portable))]
pub(super) fn output_state(_: &mio::net::TcpStream) -> Option<SocketState> {
    None
}

/// Makes `socket` receive only the multicast groups that it has joined, which is the default except
/// on Linux. A failure is ignored: emulators lack the option, and members discard foreign packets.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(crate) fn receive_joined_groups_only(socket: &Socket, group: IpAddr) {
    #[cfg(target_os = "linux")]
    let _ = match group {
        IpAddr::V4(_) => socket.set_multicast_all_v4(false),
        IpAddr::V6(_) => socket.set_multicast_all_v6(false),
    };
}

/// Makes a connection to a closed loopback port fail immediately. By default, Windows repeats a
/// refused attempt for two seconds, which exceeds the connect timeouts.
#[cfg_attr(not(windows), expect(unused_variables))]
pub fn report_refusal_immediately(socket: &Socket, peer: IpAddr) {
    #[cfg(windows)]
    if peer.is_loopback() {
        let parameters = WinSock::TCP_INITIAL_RTO_PARAMETERS {
            Rtt: WinSock::TCP_INITIAL_RTO_DEFAULT_RTT as u16,
            MaxSynRetransmissions: WinSock::TCP_INITIAL_RTO_NO_SYN_RETRANSMISSIONS as u8,
        };
        // SAFETY: the call is synchronous, reads only `parameters`, and has no output buffer.
        unsafe {
            WinSock::WSAIoctl(
                raw_socket(socket),
                WinSock::SIO_TCP_INITIAL_RTO,
                (&raw const parameters).cast(),
                size_of_val(&parameters) as u32,
                std::ptr::null_mut(),
                0,
                &mut 0,
                std::ptr::null_mut(),
                None,
            );
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn user_timeout_is_set_in_milliseconds() {
        let socket = Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        let timeout = Duration::from_millis(1_500);
        set_user_timeout(&socket, timeout).unwrap();
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(timeout));
    }
}
