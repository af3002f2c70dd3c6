//! A host without credentials floods every port of a secured group with idle connections,
//! handshakes, replays and garbage. `RGROUPS_DURATION` sets the duration (default 20 s).

use crate::group::{GROUP_FORMATION_TIMEOUT, NAMES, Testbed};
use crate::members::{self, form_group};
use rgroups_core::protocols::transport::TcpConfig;
use rgroups_security::stream::{Side, TlsContext};
use rgroups_security::{ClusterKey, Keyring, Service};
use rgroups_test_support::{Proc, duration_or, names};
use rgroups_wire::tcp::Handshake;
use rgroups_wire::{Encode, ProtId, Version};
use socket2::{Domain, Socket, Type};
use std::collections::VecDeque;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

crate::tests![
    flood_does_not_disturb_keyed_udp,
    flood_does_not_disturb_keyed_tcp,
    flood_does_not_disturb_certificates
];

const CONNECTIONS_PER_SECOND: u32 = 500;
const PACKETS_PER_SECOND: u32 = 5_000;
/// The number of connections that the attacker keeps open, which exceeds all budgets together.
const OPEN_CONNECTIONS: usize = 3_000;
const ATTACKER: usize = 5;
const TRANSPORT_PORT: u16 = 7800;
const MONITOR_PORT: u16 = 7900;
const MULTICAST: (Ipv4Addr, u16) = (Ipv4Addr::new(239, 8, 8, 8), 45588);

const MAX_JOIN_TIME: Duration = Duration::from_secs(3);
const MAX_GROWTH_KB: u64 = 64_000;
const MAX_WARNINGS_PER_MINUTE: u64 = 12;

fn flood_does_not_disturb_keyed_udp() {
    flood_keyed_group("udp");
}

fn flood_does_not_disturb_keyed_tcp() {
    flood_keyed_group("tcp");
}

fn flood_does_not_disturb_certificates() {
    let file = temporary_path("member.pem");
    let own = rcgen::generate_simple_self_signed([]).expect("a certificate");
    std::fs::write(&file, own.signing_key.serialize_pem() + &own.cert.pem()).expect("written");
    let keystore = format!("-DTCP.tls.keystore_path={file}");
    // The attacker sends only the ClientHello, which does not depend on the certificate.
    let config = TcpConfig { tls_keystore_path: Some(file.into()), ..TcpConfig::default() };
    let tls = TlsContext::with_certificates(&config).expect("a valid keystore");
    flood(
        &Testbed::without_key("tcp"),
        &["-DTCP.tls.enabled=true", "-DTCP.tls.client_auth=NEED", &keystore],
        &tls,
    );
}

fn flood_keyed_group(transport: &'static str) {
    let wrong_key = TlsContext::with_keyring(&Keyring::new(ClusterKey::from_bytes([1; 32])));
    let port = format!("-D{}.bind_port={TRANSPORT_PORT}", transport.to_uppercase());
    flood(&Testbed::new(transport), &[&port], &wrong_key);
}

fn temporary_path(name: &str) -> String {
    format!("{}/flood-{}-{name}", env!("CARGO_TARGET_TMPDIR"), std::process::id())
}

/// Floods three voters, while host 4 holds a lock and joins repeatedly.
fn flood(world: &Testbed, options: &[&str], attacker_tls: &TlsContext) {
    let duration = duration_or(Duration::from_secs(20));
    let transport = world.transport;
    let recorder = world.on_host(ATTACKER, || join_multicast_group().expect("a socket"));
    let start = |host, command: &[&str]| members::start(world, host, command, options);
    let mut voters = form_group(3, |host| start(host, &["node", "demo", "--voters", "3"]));
    let script = ["--", "sh", "-c", r#"echo '{"held": true}'; read line"#];
    let mut holder =
        members::start(world, 4, &["lock", "run", "demo", "l"], &[options, &script].concat());
    holder.find(GROUP_FORMATION_TIMEOUT, |v| v["held"] == true);
    let before: Vec<u64> = voters.iter().map(resident_kb).collect();

    let end = Instant::now() + duration;
    scope(|scope| {
        scope.spawn(|| world.on_host(ATTACKER, || open_connections(end, transport, attacker_tls)));
        scope.spawn(|| world.on_host(ATTACKER, || send_packets(end, &recorder)));
        let mut slowest = Duration::ZERO;
        while Instant::now() < end {
            let started = Instant::now();
            let mut joiner = start(4, &["chat", "demo"]);
            let (at, view) = joiner.find(MAX_JOIN_TIME, |v| v["type"] == "view");
            assert_eq!(view["creator"], "A", "{view}: {}", joiner.stderr());
            slowest = slowest.max(at - started);
            joiner.signal("TERM");
            joiner.wait(GROUP_FORMATION_TIMEOUT);
            sleep(Duration::from_millis(500));
        }
        println!("the slowest join took {slowest:?}");
    });

    assert!(holder.is_running(), "the lock was lost: {}", holder.stderr());
    for (voter, before) in voters.iter_mut().zip(before) {
        let (log, after) = (voter.stderr(), resident_kb(voter));
        let warnings = log.lines().filter(|line| line.contains("10.77.0.5")).count() as u64;
        println!(
            "resident: {before} kB, then {after} kB; {warnings} of {} log lines name the attacker",
            log.lines().count()
        );
        assert!(after < before + MAX_GROWTH_KB);
        let max_warnings = MAX_WARNINGS_PER_MINUTE * (1 + duration.as_secs() / 60);
        assert!((1..=max_warnings).contains(&warnings), "{log}");
        assert!(!log.contains("RG0308"), "a member was excluded: {log}");
        for line in voter.lines() {
            let event: serde_json::Value = serde_json::from_str(&line).expect("JSON");
            assert!(
                event["type"] != "view" || names(&event).starts_with(&NAMES[..3]),
                "{event}: {log}"
            );
        }
    }
}

fn resident_kb(member: &Proc) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", member.id())).expect("running");
    let value = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("VmRSS");
    value.trim_end_matches("kB").trim().parse().expect("a number")
}

fn ip(host: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, host as u8)
}

/// Calls `attempt` with a counter, `rate` times per second until `end`. Most calls must succeed.
fn repeat(rate: u32, end: Instant, mut attempt: impl FnMut(usize) -> bool) {
    let start = Instant::now();
    let (mut count, mut succeeded) = (0, 0);
    while Instant::now() < end {
        succeeded += u32::from(attempt(count as usize));
        count += 1;
        sleep((Duration::from_secs(1) * count / rate).saturating_sub(start.elapsed()));
    }
    let achieved = f64::from(succeeded) / start.elapsed().as_secs_f64();
    println!("the attacker achieved {achieved:.0} of {rate} per second");
    assert!(achieved > 0.9 * f64::from(rate));
}

fn open_connections(end: Instant, transport: &str, tls: &TlsContext) {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("a higher limit");
    }
    let hello = |service| {
        let mut bytes = Vec::new();
        let mut session = tls.for_service(service).session(Side::Client).expect("a session");
        session.write_to(&mut bytes).expect("written");
        bytes
    };
    let mut listeners = vec![(MONITOR_PORT, hello(Service::Layer(ProtId::FD_SOCK2)))];
    if transport == "tcp" {
        listeners.push((TRANSPORT_PORT, hello(Service::Transport)));
    }
    // A plain handshake that names an address, and a frame of one byte.
    let claim = |host, port| {
        let peer = SocketAddr::from((ip(host), port)).into();
        [&Handshake { version: Version::CURRENT, peer }.to_bytes()[..], &[0, 0, 0, 1, 0]].concat()
    };
    let mut open = VecDeque::new();
    repeat(CONNECTIONS_PER_SECOND, end, |n| {
        let (host, (port, hello)) = (1 + n % 3, &listeners[n % listeners.len()]);
        let bytes = match n % 7 {
            0 => claim(host + 1, *port),
            1 => claim(ATTACKER, n as u16),
            2 => vec![n as u8; 500],
            3 | 4 => hello.clone(),
            _ => Vec::new(),
        };
        let to = (ip(host), *port).into();
        let Ok(mut stream) = TcpStream::connect_timeout(&to, Duration::from_millis(50)) else {
            return false;
        };
        // The member may have closed the connection already.
        let _ = stream.write_all(&bytes);
        open.push_front(stream);
        open.truncate(OPEN_CONNECTIONS);
        true
    });
}

fn join_multicast_group() -> std::io::Result<UdpSocket> {
    let socket = UdpSocket::bind(MULTICAST)?;
    socket.join_multicast_v4(&MULTICAST.0, &ip(ATTACKER))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Replays the multicasts that `recorder` receives, intact and damaged, to the group and to each host.
fn send_packets(end: Instant, recorder: &UdpSocket) {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, None).expect("a socket");
    socket.set_multicast_if_v4(&ip(ATTACKER)).expect("an interface");
    socket.set_multicast_loop_v4(false).expect("supported");
    let socket = UdpSocket::from(socket);
    let mut recorded = vec![vec![0x29; 100]];
    let mut buffer = vec![0; 65_536];
    let mut rng = rgroups_core::Rng::new(1);
    repeat(PACKETS_PER_SECOND, end, |n| {
        if let Ok(length) = recorder.recv(&mut buffer) {
            recorded.push(buffer[..length].to_vec());
        }
        let mut packet = recorded[rng.below(recorded.len() as u64) as usize].clone();
        if rng.chance(0.25) {
            let at = rng.below(packet.len() as u64) as usize;
            packet[at] ^= 1;
        }
        let to = match n % 7 {
            host @ 1..=4 => (ip(host), TRANSPORT_PORT),
            _ => MULTICAST,
        };
        socket.send_to(&packet, to).is_ok()
    });
}
