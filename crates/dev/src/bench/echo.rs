//! The bare-socket baseline for `rtt` and `rsvp`. Each process has one thread, which polls for
//! readiness and then reads. Process 0 has a connected socket to every other process, writes to
//! those it calls, and reads their replies.

use super::bare_sockets::wait;
use super::load::{Instruction, LatencyRound, Measurements, Report, histogram, recorded};
use super::machine;
use super::process::send_report;
use crate::args::{BenchMemberArgs, Transport};
use socket2::{Domain, Socket, Type};
use std::io;
use std::io::{BufRead, Read, Write};
use std::iter::{empty, once};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Runs the worker until its parent exits.
pub(super) fn run(a: &BenchMemberArgs) -> io::Result<()> {
    let kind = if a.transport == Transport::Udp { Type::DGRAM } else { Type::STREAM };
    let local_socket = Socket::new(Domain::IPV4, kind, None)?;
    local_socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())?;
    if kind == Type::STREAM {
        local_socket.listen(1)?;
    }
    send_report(&Report::Ready { at: local_socket.local_addr()?.as_socket() });
    let mut links = Vec::new();
    for line in io::stdin().lock().lines() {
        match serde_json::from_str(&line?)? {
            Instruction::Peers { at } if a.index == 0 => {
                links = at.iter().skip(1).map(|to| dial(kind, *to)).collect::<io::Result<_>>()?;
            }
            Instruction::Peers { .. } => links = vec![accept(kind, &local_socket)?],
            Instruction::LatencyRound(calls) => {
                send_report(&Report::Done(run_round(a.index, calls, &links)?))
            }
            _ => {}
        }
    }
    Ok(())
}

/// Connects to `to` and sends one byte, from which the peer learns the caller's address.
fn dial(kind: Type, to: SocketAddr) -> io::Result<Socket> {
    let mut link = Socket::new(Domain::IPV4, kind, None)?;
    link.connect(&to.into())?;
    if kind == Type::STREAM {
        link.set_tcp_nodelay(true)?;
    }
    link.write_all(&[0])?;
    Ok(link)
}

fn accept(kind: Type, local_socket: &Socket) -> io::Result<Socket> {
    let mut link = if kind == Type::STREAM {
        let (link, _) = local_socket.accept()?;
        link.set_tcp_nodelay(true)?;
        link
    } else {
        local_socket.connect(&local_socket.peek_sender()?)?;
        local_socket.try_clone()?
    };
    link.read_exact(&mut [0])?;
    Ok(link)
}

/// Runs the round trips of one round: process 0 sends and times them, and the others echo.
fn run_round(index: usize, calls: LatencyRound, links: &[Socket]) -> io::Result<Measurements> {
    // Without an acknowledgement level, the round is the baseline for a unicast round trip, which
    // involves only processes 0 and 1. Those two use one socket each, and the others use none.
    let links = if calls.level.is_some() {
        links
    } else {
        &links[..links.len().min(usize::from(index < 2))]
    };
    for link in links {
        link.set_read_timeout(Some(Duration::from_millis(calls.timeout_ms)))?;
    }
    let mut latencies = histogram().ok_or(io::ErrorKind::OutOfMemory)?;
    let mut message = vec![0; calls.size];
    let (cpu, began) = (machine::process_cpu_micros(), Instant::now());
    for _ in 0..calls.count {
        let called = Instant::now();
        for mut link in links.iter().filter(|_| index == 0) {
            link.write_all(&message)?;
        }
        for mut link in links {
            wait(once(link), empty())?;
            link.read_exact(&mut message)?;
            if index > 0 {
                link.write_all(&message)?;
            }
        }
        if index == 0 {
            latencies.saturating_record(called.elapsed().as_nanos() as u64);
        }
    }
    let (wall_us, cpu_us) =
        (began.elapsed().as_micros() as u64, machine::process_cpu_micros() - cpu);
    Ok(Measurements { wall_us, cpu_us, latency: recorded(&latencies), ..Measurements::default() })
}
