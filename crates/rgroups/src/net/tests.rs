use super::tcp::ListenPlan;
use super::udp::UdpPlan;
use super::*;
use bytes::Bytes;
use rgroups_core::node::{Closing, Port, TrafficClass};
use rgroups_core::stack::net::ConnId;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

const LOOPBACK: LocalIp = LocalIp { ip: IpAddr::V4(Ipv4Addr::LOCALHOST), scope: 0 };
/// The listener of FD_SOCK2, which monitors peers over TCP connections.
const MONITOR: Listener = Listener::new(100, 3);

fn write(conn: ConnId, bytes: Bytes) -> RawOp {
    RawOp::Write { conn, bytes, class: TrafficClass::Ordered, may_slice: false }
}

fn udp(group: Option<SocketAddr>) -> Net {
    let plan = UdpPlan {
        local_ip: LOOPBACK,
        port: 0,
        port_range: 0,
        group,
        ttl: 0,
        ucast_recv_buf: 1 << 20,
        ucast_send_buf: 1 << 20,
        mcast_recv_buf: 1 << 20,
        external: External::default(),
    };
    bind(TransportPlan::Udp(plan))
}

fn tcp_on(port: u16, port_range: u16) -> TransportPlan {
    TransportPlan::Tcp(ListenPlan {
        local_ip: LOOPBACK,
        port,
        port_range,
        recv_buf: 0,
        send_buf: 0,
        nodelay: true,
        external: External::default(),
    })
}

fn tcp() -> Net {
    bind(tcp_on(0, 0))
}

fn hub(name: &str) -> Net {
    Net::bind(&plan(TransportPlan::Hub(name.into()), None)).expect("a hub port")
}

fn plan(endpoint: TransportPlan, monitor: Option<Listener>) -> NetPlan {
    NetPlan {
        endpoint,
        dead_timeouts: (Duration::from_secs(30), Duration::from_secs(80)),
        listeners: monitor.map(|m| (ProtId::FD_SOCK2, m)).into_iter().collect(),
        mping: None,
        connect_timeout: Duration::from_millis(300),
    }
}

fn bind(endpoint: TransportPlan) -> Net {
    Net::bind(&plan(endpoint, Some(MONITOR))).expect("loopback can be bound")
}

/// Runs both networks until `done` returns true, for at most two seconds.
fn run(a: &mut Net, b: &mut Net, mut done: impl FnMut(&[RawEvent], &[RawEvent]) -> bool) -> bool {
    let (mut events_a, mut events_b) = (Vec::new(), Vec::new());
    let end = Instant::now() + Duration::from_secs(2);
    while Instant::now() < end {
        for (net, out) in [(&mut *a, &mut events_a), (&mut *b, &mut events_b)] {
            net.wait(Some(Duration::from_millis(1)));
            net.receive(Time::ZERO, out);
            net.flush();
        }
        if done(&events_a, &events_b) {
            return true;
        }
    }
    false
}

fn datagram(to: DatagramDest, bytes: impl Into<Bytes>) -> RawOp {
    RawOp::datagram(to, bytes.into())
}

/// Returns the payloads of the received datagrams.
fn data(events: &[RawEvent]) -> Vec<Bytes> {
    let bytes = |e: &RawEvent| match e {
        RawEvent::Datagram { bytes, .. } => Some(bytes.clone()),
        _ => None,
    };
    events.iter().filter_map(bytes).collect()
}

#[test]
fn datagrams_of_all_sizes_arrive_intact() {
    let (mut a, mut b) = (udp(None), udp(None));
    let sizes: Vec<usize> = (0..100).map(|i| 1 + i * 599).collect();
    let mut got = Vec::new();
    // Send small batches that fit in the receive buffer of any system.
    for some in sizes.chunks(10) {
        for s in some {
            a.apply(
                Time::ZERO,
                datagram(DatagramDest::To(b.bound().transport), vec![*s as u8; *s]),
            );
        }
        a.flush();
        let mut batch = Vec::new();
        assert!(run(&mut a, &mut b, |_, events_b| {
            batch = data(events_b);
            batch.len() == some.len()
        }));
        got.extend(batch);
    }
    assert!(got.iter().zip(&sizes).all(|(b, s)| b.len() == *s && b.iter().all(|x| *x == *s as u8)));
}

#[test]
fn multicast_reaches_peers_but_not_sender() {
    let group = SocketAddr::from(([239, 8, 8, 8], 45_901));
    let (mut a, mut b) = (udp(Some(group)), udp(Some(group)));
    a.apply(Time::ZERO, datagram(DatagramDest::Group, "to all"));
    a.flush();
    let mut own = 0;
    assert!(run(&mut a, &mut b, |events_a, events_b| {
        own = events_a.len();
        data(events_b) == ["to all"]
    }));
    assert_eq!(own, 0);
}

#[test]
fn sending_a_datagram_does_not_wake_sender() {
    let (mut a, b) = (udp(None), udp(None));
    // Consume the initial readiness events of the new socket.
    a.wait(Some(Duration::ZERO));
    assert!(a.receive(Time::ZERO, &mut Vec::new()) || !a.has_input());
    while a.has_input() {
        a.receive(Time::ZERO, &mut Vec::new());
    }
    a.apply(Time::ZERO, datagram(DatagramDest::To(b.bound().transport), "one"));
    a.flush();
    let (began, pause) = (Instant::now(), Duration::from_millis(50));
    a.wait(Some(pause));
    assert!(began.elapsed() >= pause, "{:?}", began.elapsed());
}

#[test]
fn oversized_datagram_does_not_block_queue() {
    let (mut a, mut b) = (udp(None), udp(None));
    let to = DatagramDest::To(b.bound().transport);
    a.apply(Time::ZERO, datagram(to, vec![0; 70_000]));
    a.apply(Time::ZERO, datagram(to, "next"));
    a.flush();
    assert!(run(&mut a, &mut b, |_, events_b| data(events_b) == ["next"]));
    assert_eq!(a.counters().datagrams_dropped, 1);
}

#[test]
fn dead_destination_does_not_block_socket() {
    let (mut a, mut b) = (udp(None), udp(None));
    let gone = udp(None).bound().transport;
    for _ in 0..10 {
        a.apply(Time::ZERO, datagram(DatagramDest::To(gone), "nobody"));
        a.apply(Time::ZERO, datagram(DatagramDest::To(b.bound().transport), "somebody"));
        a.flush();
    }
    assert!(run(&mut a, &mut b, |_, events_b| data(events_b).len() == 10));
}

#[test]
fn faults_drop_datagrams_in_both_directions() {
    let (mut a, mut b) = (udp(None), udp(None));
    let (at_a, at_b) = (a.bound().transport, b.bound().transport);
    a.set_faults(Faults::new([at_b]));
    a.apply(Time::ZERO, datagram(DatagramDest::To(at_b), "x"));
    b.apply(Time::ZERO, datagram(DatagramDest::To(at_a), "y"));
    b.flush();
    assert!(!run(&mut a, &mut b, |events_a, events_b| !data(events_a).is_empty()
        || !data(events_b).is_empty()));
    a.set_faults(Faults::default());
    a.apply(Time::ZERO, datagram(DatagramDest::To(at_b), "z"));
    assert!(run(&mut a, &mut b, |_, events_b| data(events_b) == ["z"]));
}

#[test]
fn hub_delivers_multicasts_and_unicasts() {
    let (mut a, mut b) = (hub("deliver"), hub("deliver"));
    let _other_hub = hub("another");
    a.apply(Time::ZERO, datagram(DatagramDest::Group, "all"));
    a.apply(Time::ZERO, datagram(DatagramDest::To(b.bound().transport), "one"));
    a.apply(Time::ZERO, datagram(DatagramDest::To(a.bound().transport), "self"));
    a.flush();
    assert!(run(&mut a, &mut b, |events_a, events_b| {
        data(events_a) == ["self"] && data(events_b) == ["all", "one"]
    }));
}

#[test]
fn stream_write_may_exceed_kernel_buffers() {
    let (mut a, mut b) = (tcp(), tcp());
    let conn = ConnId(7);
    let to = b.bound().transport;
    a.apply(Time::ZERO, RawOp::Connect { conn, port: Port::Transport, to });
    let big = Bytes::from((0..20_000_000u32).map(|i| i as u8).collect::<Vec<u8>>());
    for chunk in big.chunks(1_000_000) {
        a.apply(Time::ZERO, write(conn, big.slice_ref(chunk)));
    }
    a.apply(Time::ZERO, write(conn, Bytes::from_static(b"end")));
    let mut got = Vec::new();
    let mut seen = 0;
    let mut written = 0;
    assert!(run(&mut a, &mut b, |events_a, events_b| {
        for e in &events_b[seen..] {
            if let RawEvent::Received { bytes, .. } = e {
                got.extend_from_slice(bytes);
            }
        }
        seen = events_b.len();
        written = events_a
            .iter()
            .map(|e| if let RawEvent::Written { bytes, .. } = e { *bytes } else { 0 })
            .sum();
        got.len() == big.len() + 3
    }));
    assert!(got.starts_with(&big) && got.ends_with(b"end"));
    assert_eq!(written, big.len() + 3);
}

#[test]
#[cfg(target_os = "linux")]
fn urgent_frame_overtakes_what_the_peer_has_no_window_for() {
    let (mut a, mut b) = (tcp(), tcp());
    let conn = ConnId(7);
    a.apply(Time::ZERO, RawOp::Connect { conn, port: Port::Transport, to: b.bound().transport });
    assert!(run(&mut a, &mut b, |events_a, _| events_a.contains(&RawEvent::Connected { conn })));
    for _ in 0..100 {
        a.apply(Time::ZERO, write(conn, vec![0; 60_000].into()));
    }
    a.flush();
    a.apply(
        Time::ZERO,
        RawOp::Write { conn, bytes: "!".into(), class: TrafficClass::Urgent, may_slice: false },
    );
    let mut position = None;
    assert!(run(&mut a, &mut b, |_, events_b| {
        let chunks = events_b.iter().filter_map(|event| match event {
            RawEvent::Received { bytes, .. } => Some(bytes),
            _ => None,
        });
        position = chunks.flatten().position(|byte| *byte == b'!');
        position.is_some()
    }));
    assert!(position.is_some_and(|at| at % 60_000 == 0 && at < 600_000), "{position:?}");
}

#[test]
fn orderly_close_flushes_write_queue() {
    let (mut a, mut b) = (tcp(), tcp());
    let conn = ConnId(7);
    let to = b.bound().listeners[0].1;
    a.apply(Time::ZERO, RawOp::Connect { conn, port: Port::MONITOR, to });
    assert!(run(&mut a, &mut b, |events_a, _| events_a.contains(&RawEvent::Connected { conn })));
    a.apply(Time::ZERO, write(conn, Bytes::from(vec![1; 3_000_000])));
    a.apply(Time::ZERO, RawOp::Close { conn, how: Closing::Orderly });
    let mut bytes = 0;
    assert!(run(&mut a, &mut b, |_, events_b| {
        let len =
            |e: &RawEvent| if let RawEvent::Received { bytes, .. } = e { bytes.len() } else { 0 };
        bytes = events_b.iter().map(len).sum();
        events_b.iter().any(|e| matches!(e, RawEvent::Closed { reset: false, .. }))
    }));
    assert_eq!(bytes, 3_000_000);
    assert!(run(&mut a, &mut b, |_, _| true) && a.is_flushed());
}

#[test]
fn close_after_peer_waits_for_peer_eof() {
    let (mut a, mut b) = (tcp(), tcp());
    let conn = ConnId(7);
    let to = b.bound().listeners[0].1;
    a.apply(Time::ZERO, RawOp::Connect { conn, port: Port::MONITOR, to });
    a.apply(Time::ZERO, write(conn, Bytes::from_static(b"the end comes")));
    let mut accepted = None;
    assert!(run(&mut a, &mut b, |events_a, events_b| {
        accepted = events_b.iter().find_map(|e| match e {
            RawEvent::Received { conn, .. } => Some(*conn),
            _ => None,
        });
        accepted.is_some() && events_a.contains(&RawEvent::Connected { conn })
    }));
    b.apply(
        Time::ZERO,
        RawOp::Close { conn: accepted.expect("accepted"), how: Closing::AfterPeer },
    );
    a.apply(Time::ZERO, write(conn, Bytes::from_static(b"one more word")));
    let ended =
        |events_a: &[RawEvent]| events_a.iter().any(|e| matches!(e, RawEvent::Closed { .. }));
    let began = Instant::now();
    assert!(run(&mut a, &mut b, |events_a, _| {
        assert!(!ended(events_a), "the peer must not close first");
        began.elapsed() > Duration::from_millis(200)
    }));
    a.apply(Time::ZERO, RawOp::Close { conn, how: Closing::Orderly });
    let began = Instant::now();
    while !(a.is_flushed() && b.is_flushed()) {
        assert!(began.elapsed() < Duration::from_millis(500), "closing must not time out");
        run(&mut a, &mut b, |_, _| true);
    }
}

#[test]
fn connect_without_listener_is_refused() {
    let (mut a, mut b) = (tcp(), tcp());
    let to = tcp().bound().transport;
    a.apply(Time::ZERO, RawOp::Connect { conn: ConnId(1), port: Port::Transport, to });
    let refused = RawEvent::ConnectFailed { conn: ConnId(1), refused: true };
    assert!(run(&mut a, &mut b, |events_a, _| events_a.contains(&refused)));
}

#[test]
fn connect_to_blocked_peer_times_out() {
    let (mut a, mut b) = (tcp(), tcp());
    a.set_faults(Faults::new([b.bound().transport]));
    let to = b.bound().listeners[0].1;
    a.apply(Time::ZERO, RawOp::Connect { conn: ConnId(1), port: Port::MONITOR, to });
    let failed = RawEvent::ConnectFailed { conn: ConnId(1), refused: false };
    assert!(
        run(&mut a, &mut b, |events_a, events_b| events_b.is_empty() && events_a.contains(&failed))
    );
}

#[test]
fn connection_to_blocked_peer_is_muted_then_reset() {
    let (mut a, mut b) = (tcp(), tcp());
    let conn = ConnId(1);
    let to = b.bound().transport;
    a.apply(Time::ZERO, RawOp::Connect { conn, port: Port::Transport, to });
    assert!(run(&mut a, &mut b, |events_a, events_b| !events_a.is_empty() && !events_b.is_empty()));
    a.set_faults(Faults::new([to]));
    a.apply(Time::ZERO, write(conn, Bytes::from_static(b"lost")));
    assert!(run(&mut a, &mut b, |events_a, events_b| {
        assert!(!events_b.iter().any(|e| matches!(e, RawEvent::Received { .. })));
        events_a.contains(&RawEvent::Closed { conn, reset: true })
    }));
}

#[test]
fn bind_skips_ports_in_use() {
    let first = tcp();
    let port = first.bound().transport.port();
    let at = |port_range| Net::bind(&plan(tcp_on(port, port_range), None));
    let e = at(0).expect_err("the port is taken");
    assert!(e.socket.as_ref().is_some_and(|s| s.contains(&port.to_string())));
    let second = at(10).expect("a free port in the range");
    assert!(second.bound().transport.port() > port);
}

/// When the members of a host restart, a transport port can be free while other members hold all
/// of its monitor ports.
#[test]
fn bind_skips_transport_ports_without_a_free_monitor_port() {
    let occupant = std::net::TcpListener::bind(LOOPBACK.at(0)).unwrap();
    let occupied = occupant.local_addr().unwrap().port();
    let port = tcp().bound().transport.port();
    let monitor = Listener::new(i32::from(occupied) - i32::from(port), 0);
    let at = |port_range| Net::bind(&plan(tcp_on(port, port_range), Some(monitor)));
    let failure = at(0).expect_err("the only monitor port is taken");
    assert_eq!(failure.socket, Some(format!("tcp 127.0.0.1:{occupied} (FD_SOCK2)")));

    let mut net = at(10).expect("a later pair of ports is free");
    let to = net.bound().transport;
    assert!(to.port() > port);
    assert_eq!(net.bound().listeners[0].1.port(), monitor.port(to.port(), 0));
    // The listener of the abandoned port has left no trace in the poller.
    let mut peer = tcp();
    peer.apply(Time::ZERO, RawOp::Connect { conn: ConnId(1), port: Port::Transport, to });
    assert!(run(&mut peer, &mut net, |_, accepted| !accepted.is_empty()));
}

#[test]
fn closing_the_network_releases_its_port() {
    let mut a = tcp();
    let at = a.bound().transport;
    a.close();
    assert!(Net::bind(&plan(tcp_on(at.port(), 0), None)).is_ok());
}

#[test]
fn repeated_client_hello_is_postponed_and_answered_later() {
    use rgroups_security::stream::{Side, TlsContext};
    use rgroups_security::{ClusterKey, Keyring};
    use std::io::Write as _;

    let tls = TlsContext::with_keyring(&Keyring::new(ClusterKey::from_bytes([1; 32])));
    let mut hello = Vec::new();
    tls.session(Side::Client).unwrap().write_to(&mut hello).unwrap();
    let mut net = tcp();
    net.protect(&Protection::ClusterKey(tls), Time::ZERO, std::task::Waker::noop()).unwrap();
    let postponed = (0..10_000).find_map(|_| {
        let mut client = std::net::TcpStream::connect(net.bound().transport).unwrap();
        client.write_all(&hello).unwrap();
        net.wait(Some(Duration::from_millis(1)));
        net.receive(Time::ZERO, &mut Vec::new());
        net.flush();
        let expected = (client.local_addr().unwrap(), rgroups_core::Rejection::Throttled);
        let is_postponed = net.rejected.drain(..).any(|(from, r)| (from, r.why) == expected);
        is_postponed.then_some(client)
    });
    let client = postponed.expect("the handshakes should be throttled");
    assert!(net.deadline().is_some());
    client.set_nonblocking(true).unwrap();
    assert!(run(&mut net, &mut tcp(), |_, _| client.peek(&mut [0]).is_ok_and(|n| n > 0)));
}

#[test]
#[cfg(target_os = "linux")]
fn one_of_two_members_that_start_at_once_gets_the_port() {
    use std::sync::atomic::{AtomicUsize, Ordering};

    // No other test uses this address.
    let at = SocketAddr::from(([127, 99, std::process::id() as u8, 1], 7800));
    let arrivals = AtomicUsize::new(0);
    // The threads have to be in `listen` within a microsecond of each other, so they cannot sleep.
    let meet = |meeting: usize| {
        arrivals.fetch_add(1, Ordering::SeqCst);
        let mut spins = 0;
        while arrivals.load(Ordering::SeqCst) < 2 * meeting {
            spins += 1;
            if spins > 10_000 {
                std::thread::yield_now();
            }
        }
    };
    let deadline = Instant::now() + Duration::from_secs(2);
    let rounds = AtomicUsize::new(usize::MAX);
    let compete = || {
        let mut wins = Vec::new();
        while wins.len() < rounds.load(Ordering::SeqCst) {
            let round = wins.len();
            meet(2 * round + 1);
            let listener = super::tcp::open_listener(at);
            wins.push(listener.is_ok());
            if Instant::now() > deadline {
                rounds.store(round + 1, Ordering::SeqCst);
            }
            meet(2 * round + 2);
        }
        wins
    };
    let (first, second) = std::thread::scope(|scope| {
        let other = scope.spawn(compete);
        (compete(), other.join().unwrap())
    });
    let without_winner = first.iter().zip(&second).filter(|(a, b)| a == b).count();
    assert_eq!(without_winner, 0, "in {} rounds", first.len());
}
