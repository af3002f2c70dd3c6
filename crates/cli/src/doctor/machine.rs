//! Checks of the machine: local packet filtering, clock jumps and scheduling latency.

use super::finding::{Finding, Kind};
use super::settings::{Settings, Transport};
use rgroups::BindChoice;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant, SystemTime};

/// Payload of the test packets; a member cannot mistake it for a protocol message.
const TEST_PAYLOAD: &[u8] = b"rgroups doctor";
/// Timeout for a test packet. Local delivery takes microseconds, but a filter drops silently.
const ARRIVAL_TIMEOUT: Duration = Duration::from_millis(500);
/// Duration of the clock and scheduling check.
const SAMPLE_PERIOD: Duration = Duration::from_secs(1);
/// Sleep between two samples.
const SAMPLE_SLEEP: Duration = Duration::from_millis(5);
/// Maximum divergence of the wall clock from the monotonic clock before a jump is reported.
const MAX_DRIFT: Duration = Duration::from_millis(100);
/// Maximum acceptable wake-up latency. A longer one indicates CPU starvation, which would delay a
/// member's responses to failure detection.
const MAX_WAKE_LATENCY: Duration = Duration::from_millis(50);

/// Checks for packet filtering by sending a packet to each local port that a member would use. The
/// filter rules cannot be read without privileges, so this tests their effect instead. The test
/// covers only traffic that originates on this host.
pub(crate) fn firewall(settings: &Settings, t: Transport, choice: &BindChoice) -> Vec<Finding> {
    let ip = choice.ip;
    let mut ports = Vec::new();
    let bind_port: u16 = settings.value(t.name(), "bind_port").unwrap_or(0);
    ports.push((t, bind_port));
    if let Some(monitor) = settings.monitor_ports {
        // If the transport's port is ephemeral, so is that of FD_SOCK2.
        ports.push((Transport::Tcp, if bind_port == 0 { 0 } else { monitor.port(bind_port, 0) }));
    }
    let (mut open, mut blocked) = (Vec::new(), Vec::new());
    let mut untested = "packets from other hosts".to_owned();
    for (kind, port) in ports {
        let name = kind.name().to_lowercase();
        match test_port(kind, SocketAddr::new(ip, port)) {
            PortTest::Arrived(at) => open.push(format!("{name} {}", at.port())),
            PortTest::InUse => untested += &format!(", and {name} {port}, which is in use"),
            PortTest::Refused(at, why) => blocked.push(format!("{name} {}: {why}", at.port())),
        }
    }
    if !blocked.is_empty() {
        let text = format!("local packets are blocked on {ip}: {}", blocked.join("; "));
        let remedy = "check the packet filter as root: nft list ruleset, or iptables -L";
        return vec![Finding::new(Kind::Fail, "firewall", text).remedy(remedy)];
    }
    let mut findings = Vec::new();
    if !open.is_empty() {
        let text = format!("local packets arrive on {ip}: {}", open.join(", "));
        findings.push(Finding::new(Kind::Ok, "firewall", text));
    }
    let remedy = "run doctor --cluster on another host while a member runs here";
    findings.push(
        Finding::new(Kind::Skip, "firewall", format!("not tested: {untested}")).remedy(remedy),
    );
    findings
}

/// The result of sending a packet to a local port.
enum PortTest {
    /// The packet arrived at this address.
    Arrived(SocketAddr),
    /// Another process uses the UDP port, so no packet was sent.
    InUse,
    /// The packet did not arrive, for the given reason.
    Refused(SocketAddr, String),
}

fn test_port(kind: Transport, at: SocketAddr) -> PortTest {
    let done = match kind {
        Transport::Udp => datagram(at),
        Transport::Tcp => stream(at),
    };
    match done {
        Ok(at) => PortTest::Arrived(at),
        Err(e) if e.kind() == ErrorKind::AddrInUse => match kind {
            // A test datagram would disturb the process that owns the port.
            Transport::Udp => PortTest::InUse,
            Transport::Tcp => match TcpStream::connect_timeout(&at, ARRIVAL_TIMEOUT) {
                Ok(_) => PortTest::Arrived(at),
                Err(e) => PortTest::Refused(at, e.to_string()),
            },
        },
        Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
            PortTest::Refused(at, "the test packet did not arrive".to_owned())
        }
        Err(e) => PortTest::Refused(at, e.to_string()),
    }
}

fn datagram(at: SocketAddr) -> std::io::Result<SocketAddr> {
    let receiver = UdpSocket::bind(at)?;
    let at = receiver.local_addr()?;
    receiver.set_read_timeout(Some(ARRIVAL_TIMEOUT))?;
    UdpSocket::bind((at.ip(), 0))?.send_to(TEST_PAYLOAD, at)?;
    let mut buffer = [0; 64];
    let n = receiver.recv(&mut buffer)?;
    if buffer[..n] == *TEST_PAYLOAD { Ok(at) } else { Err(ErrorKind::TimedOut.into()) }
}

fn stream(at: SocketAddr) -> std::io::Result<SocketAddr> {
    let listener = TcpListener::bind(at)?;
    let at = listener.local_addr()?;
    let mut client = TcpStream::connect_timeout(&at, ARRIVAL_TIMEOUT)?;
    client.write_all(TEST_PAYLOAD)?;
    let (mut server, _) = listener.accept()?;
    server.set_read_timeout(Some(ARRIVAL_TIMEOUT))?;
    let mut buffer = [0; TEST_PAYLOAD.len()];
    server.read_exact(&mut buffer)?;
    Ok(at)
}

/// Sleeps repeatedly to measure wake-up latency, and compares the wall clock with the monotonic
/// clock.
pub(crate) fn clock_and_cpu() -> Vec<Finding> {
    let (began, wall) = (Instant::now(), SystemTime::now());
    let mut late = Vec::new();
    while began.elapsed() < SAMPLE_PERIOD {
        let before = Instant::now();
        std::thread::sleep(SAMPLE_SLEEP);
        late.push(before.elapsed().saturating_sub(SAMPLE_SLEEP));
    }
    let passed = began.elapsed();
    let drift = match wall.elapsed() {
        Ok(by_wall) => by_wall.abs_diff(passed),
        Err(back) => passed + back.duration(),
    };
    late.sort_unstable();
    // `late` is not empty, because the check lasts longer than one sleep.
    let p99 = late.get(late.len() * 99 / 100).or(late.last()).copied().unwrap_or_default();
    vec![clock(drift), cpu(p99)]
}

fn clock(drift: Duration) -> Finding {
    if drift <= MAX_DRIFT {
        return Finding::new(
            Kind::Ok,
            "clock",
            format!("wall clock was steady for {SAMPLE_PERIOD:?}"),
        );
    }
    let text = format!("the wall clock jumped by {drift:?} within {SAMPLE_PERIOD:?}");
    Finding::new(Kind::Warn, "clock", text).remedy(
        "members use a monotonic clock, but logs become hard to compare across hosts and \
         certificates may appear expired: configure NTP to slew instead of step",
    )
}

/// Reports the number of processors, any CPU quota, and the wake-up latency.
fn cpu(p99: Duration) -> Finding {
    let online = std::thread::available_parallelism().map_or(1, usize::from);
    let quota = quota().map_or_else(String::new, |q| format!(", quota {q:.1}"));
    let ms = p99.as_secs_f64() * 1e3;
    let text = format!("{online} processors{quota}; a thread wakes at most {ms:.1} ms late (p99)");
    if p99 <= MAX_WAKE_LATENCY {
        return Finding::new(Kind::Ok, "cpu", text);
    }
    Finding::new(Kind::Warn, "cpu", text).remedy(
        "members on this host will respond slowly: reduce the load, raise the cgroup's cpu.max, \
         or increase FD_ALL3.timeout",
    )
}

/// Returns the CPU quota of the cgroup (v2 or v1) in processors, if there is one.
fn quota() -> Option<f64> {
    let number =
        |file: &str| -> Option<f64> { std::fs::read_to_string(file).ok()?.trim().parse().ok() };
    let v1 = || {
        let of = |name: &str| number(&format!("/sys/fs/cgroup/cpu/cpu.cfs_{name}_us"));
        Some((of("quota")?, of("period")?))
    };
    let v2 = || {
        let text = std::fs::read_to_string("/sys/fs/cgroup/cpu.max").ok()?;
        parse_quota(&text)
    };
    let (quota, period) = v2().or_else(v1)?;
    (quota > 0.0 && period > 0.0).then_some(quota / period)
}

/// Parses `cpu.max`: `200000 100000`, or `max 100000` if there is no limit.
fn parse_quota(text: &str) -> Option<(f64, f64)> {
    let (quota, period) = text.trim().split_once(' ')?;
    Some((quota.parse().ok()?, period.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn high_wake_latency_is_a_warning() {
        assert_eq!(cpu(Duration::from_millis(1)).kind, Kind::Ok);
        let slow = cpu(Duration::from_millis(80));
        assert_eq!(slow.kind, Kind::Warn);
        assert!(slow.text.contains("80.0 ms late"), "{}", slow.text);
    }

    #[test]
    fn clock_jump_is_a_warning() {
        assert_eq!(clock(Duration::from_millis(1)).kind, Kind::Ok);
        assert_eq!(clock(Duration::from_secs(3)).kind, Kind::Warn);
    }

    #[test]
    fn parses_cpu_quota() {
        assert_eq!(parse_quota("150000 100000\n"), Some((150_000.0, 100_000.0)));
        assert_eq!(parse_quota("max 100000\n"), None);
    }

    #[test]
    fn packet_to_free_port_arrives() {
        let at = SocketAddr::from(([127, 0, 0, 1], 0));
        assert!(matches!(test_port(Transport::Udp, at), PortTest::Arrived(_)));
        assert!(matches!(test_port(Transport::Tcp, at), PortTest::Arrived(_)));
    }
}
