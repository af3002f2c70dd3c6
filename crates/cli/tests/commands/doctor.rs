//! `doctor`: diagnoses forged traffic on the loopback interface, and misconfigured network
//! namespaces.
//!
//! Each output line has a `topic` and a `kind` (`ok`, `note`, `seen`, `skip`, `warn` or `fail`),
//! and exit code 6 means that a check failed.

use crate::RGROUPS;
use crate::forge;
use rgroups_test_support::{CommandOutput, Net, Proc, TIMEOUT, eventually};
use serde_json::Value;
use std::io::Read;
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

const GROUP: Ipv4Addr = Ipv4Addr::new(239, 8, 8, 8);

fn port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    36_000 + (std::process::id() % 100) as u16 * 20 + NEXT.fetch_add(2, Ordering::Relaxed)
}

/// Runs `doctor` for UDP on the loopback interface with this multicast port.
fn on_loopback(port: u16, extra_args: &[&str]) -> CommandOutput {
    let port = format!("-DUDP.mcast_port={port}");
    let udp = ["--transport=udp", "-DUDP.bind_addr=127.0.0.1", "-DUDP.ip_ttl=0", &port];
    RGROUPS.run(&[&["--json", "doctor"], &udp[..], extra_args].concat())
}

/// Runs `doctor` for the default stack, which stays on loopback, with this multicast port.
fn with_default_stack(port: u16, extra_args: &[&str]) -> CommandOutput {
    let port = format!("-DMPING.mcast_port={port}");
    RGROUPS.run(&[&["--json", "doctor", "--listen=2s", &port], extra_args].concat())
}

/// Starts member A of cluster `demo` with the default stack and this multicast port.
fn start_default_member(port: u16, extra_args: &[&str]) -> Proc {
    let port = format!("-DMPING.mcast_port={port}");
    let args = ["--json", "chat", "demo", "-n", "A", &port];
    let mut member = RGROUPS.start(&[&args, extra_args].concat());
    member.view(TIMEOUT, &["A"]);
    member
}

fn lines(e: &CommandOutput) -> Vec<Value> {
    let objects = e.objects();
    let o = objects.first().unwrap_or_else(|| panic!("nothing printed: {e:?}"));
    o["lines"].as_array().unwrap_or_else(|| panic!("no lines: {e:?}")).clone()
}

/// Returns the texts of the lines of this kind and topic.
fn texts(e: &CommandOutput, kind: &str, topic: &str) -> Vec<String> {
    let all = lines(e);
    let wanted = all.iter().filter(|l| l["kind"] == kind && l["topic"] == topic);
    wanted.map(|l| l["text"].as_str().expect("a string").to_owned()).collect()
}

fn remedy(e: &CommandOutput, kind: &str, topic: &str) -> String {
    let all = lines(e);
    let line = all.iter().find(|l| l["kind"] == kind && l["topic"] == topic);
    line.and_then(|l| l["remedy"].as_str()).unwrap_or_default().to_owned()
}

/// Multicasts a packet repeatedly on the loopback interface until dropped.
struct Multicaster {
    stop: Arc<AtomicBool>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Multicaster {
    fn start(port: u16, packet: Vec<u8>) -> Multicaster {
        let stop = Arc::new(AtomicBool::new(false));
        let ended = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
            let s = socket2::SockRef::from(&socket);
            s.set_multicast_if_v4(&Ipv4Addr::LOCALHOST).expect("loopback");
            while !ended.load(Ordering::Relaxed) {
                let _ = socket.send_to(&packet, (GROUP, port));
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        Multicaster { stop, thread: Some(thread) }
    }
}

impl Drop for Multicaster {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(t) = self.thread.take() {
            let _ = t.join();
        }
    }
}

#[test]
fn absent_cluster_is_the_only_failure_on_a_working_network() {
    let ended = on_loopback(port(), &["--cluster", "demo", "--listen", "500ms"]);
    assert_eq!(ended.code, Some(6), "{ended:?}");
    assert_eq!(lines(&ended).iter().filter(|line| line["kind"] == "fail").count(), 1);
    let multicast = texts(&ended, "ok", "multicast");
    assert!(multicast[0].contains("20 of 20 looped back"), "{multicast:?}");
    let bind = texts(&ended, "ok", "bind");
    assert!(bind[0].starts_with("lo 127.0.0.1 (rule 1 of 1"), "{bind:?}");
    assert!(texts(&ended, "fail", "discovery")[0].contains("no member of \"demo\" responded"));
}

#[test]
fn responding_members_are_listed_with_their_role() {
    let net = Net::udp(RGROUPS);
    let mut a = net.start("chat", "evil\x1b[2J", &[]);
    a.find(TIMEOUT, |v| v["type"] == "view");
    let options: Vec<&str> = net.options().collect();
    let ended = RGROUPS.run(
        &[&["--json", "doctor", "--cluster", "demo", "--listen", "5s"], options.as_slice()]
            .concat(),
    );
    let seen = texts(&ended, "seen", "members");
    assert!(seen[0].contains("coordinator, rgroups, speaks 5.5.6"), "{seen:?}");
    assert!(seen[0].starts_with("evil\\u{1b}"), "{seen:?}");
    assert!(texts(&ended, "ok", "discovery")[0].contains("1 member(s) of \"demo\" responded"));
    assert!(texts(&ended, "seen", "clusters")[0].starts_with("cluster \"demo\": "));
    if cfg!(target_os = "linux") {
        assert!(texts(&ended, "ok", "path-mtu")[0].ends_with("bytes arrive"), "{ended:?}");
    }
    assert_eq!(texts(&ended, "skip", "multicast"), ["not tested: multicast between hosts"]);
    assert_eq!(ended.code, Some(0));
}

#[test]
fn a_foreign_cluster_on_the_same_port_is_named() {
    let port = port();
    let _other = Multicaster::start(port, forge::multicast("other", b"text"));
    let ended = on_loopback(port, &["--cluster", "demo", "--listen", "3s"]);
    let found = texts(&ended, "warn", "clusters");
    assert!(
        found[0].contains("cluster \"other\"") && found[0].contains("foreign cluster"),
        "{found:?}"
    );
    assert!(remedy(&ended, "warn", "clusters").contains("mcast_port"));
}

#[test]
fn a_member_of_another_version_is_a_failure() {
    let port = port();
    let mut packet = forge::multicast("demo", b"text");
    packet[..2].copy_from_slice(&[0x29, 0x00]);
    let _old = Multicaster::start(port, packet);
    let ended = on_loopback(port, &["--cluster", "demo", "--listen", "3s"]);
    let found = texts(&ended, "fail", "versions");
    assert!(
        found[0].contains("version 5.4.0 is incompatible with local version 5.5.6"),
        "{found:?}"
    );
    assert!(found[0].contains("127.0.0.1:"), "{found:?}");
    assert_eq!(ended.code, Some(6));
}

/// A Java process that is killed when dropped.
struct Java(std::process::Child);

impl Drop for Java {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a Java member that reports `version`. JGroups reads its version from a file on the
/// class path, which this function shadows.
fn old_java(name: &str, version: &str, stack_xml: &str) -> Java {
    let class_path = std::env::var("RGROUPS_JGROUPS_CP").expect("RGROUPS_JGROUPS_CP");
    let folder = std::env::temp_dir().join(format!("rgroups-old-{name}-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("writable");
    let version = format!("jgroups.version={version}.Final\njgroups.codename=old\n");
    std::fs::write(folder.join("JGROUPS_VERSION.properties"), version).expect("written");
    let file = folder.join("plan.xml");
    std::fs::write(&file, format!("<config xmlns=\"urn:org:jgroups\">{stack_xml}</config>"))
        .expect("written");
    let mut java = Command::new("java");
    java.args(["-Djava.net.preferIPv4Stack=true", "-XX:TieredStopAtLevel=1", "-cp"]);
    java.arg(format!("{}:{class_path}", folder.display()));
    java.args(["org.jgroups.demos.Chat", "-name", name, "-props"]).arg(file);
    java.stdin(std::process::Stdio::piped());
    java.stdout(std::process::Stdio::null()).stderr(std::process::Stdio::null());
    Java(java.spawn().expect("java starts"))
}

/// Repeats `run_doctor` until it reports a version mismatch, because Java is slow to start.
fn retry_until_version_mismatch(run_doctor: impl Fn() -> CommandOutput) -> CommandOutput {
    let end = std::time::Instant::now() + 2 * TIMEOUT;
    loop {
        let ended = run_doctor();
        if !texts(&ended, "fail", "versions").is_empty() || std::time::Instant::now() >= end {
            return ended;
        }
    }
}

#[test]
#[ignore = "needs JGroups"]
fn a_java_member_of_another_version_is_found_by_multicast() {
    let port = port();
    let stack_xml = format!(
        "<UDP bind_addr=\"127.0.0.1\" mcast_port=\"{port}\" ip_ttl=\"0\"/><PING/>\
         <FD_ALL3 interval=\"500\"/><pbcast.NAKACK2/><UNICAST3/><pbcast.STABLE/><pbcast.GMS/>"
    );
    let _old = old_java("udp", "5.4.8", &stack_xml);
    let ended = retry_until_version_mismatch(|| {
        on_loopback(port, &["--cluster", "chat", "--listen", "3s"])
    });
    let found = texts(&ended, "fail", "versions");
    assert!(
        found[0].contains("version 5.4.8 is incompatible with local version 5.5.6"),
        "{found:?}"
    );
    assert_eq!(ended.code, Some(6));
}

/// Runs `doctor` over TCP against a Java member that reports `version`.
fn probe_java_over_tcp(version: &str) -> CommandOutput {
    let port = port();
    let stack_xml = format!(
        "<TCP bind_addr=\"127.0.0.1\" bind_port=\"{port}\" port_range=\"0\"/>\
         <TCPPING initial_hosts=\"127.0.0.1[{port}]\"/><pbcast.NAKACK2/><UNICAST3/>\
         <pbcast.STABLE/><pbcast.GMS/>"
    );
    let _old = old_java(&format!("tcp-{version}"), version, &stack_xml);
    let hosts = format!("--hosts=127.0.0.1:{port}");
    let own = format!("-DTCP.bind_port={}", port + 1);
    let args = ["--json", "doctor", "--transport", "tcp", "-DTCP.bind_addr=127.0.0.1", &own];
    let extra_args = ["-DTCPPING.port_range=0", "--cluster", "chat", &hosts];
    retry_until_version_mismatch(|| RGROUPS.run(&[&args[..], &extra_args].concat()))
}

/// `doctor` repeats a rejected handshake in each supported version, so this member responds.
#[test]
#[ignore = "needs JGroups"]
fn a_java_member_of_another_version_is_found_over_tcp() {
    let ended = probe_java_over_tcp("5.4.8");
    let found = texts(&ended, "fail", "versions");
    assert!(
        found[0].contains("version 5.4.8 is incompatible with local version 5.5.6"),
        "{found:?}"
    );
    assert!(remedy(&ended, "fail", "versions").contains("wire_version to 5.4.8"));
    assert_eq!(ended.code, Some(6));
}

#[test]
#[ignore = "needs JGroups"]
fn a_java_member_of_an_unsupported_version_is_found_over_tcp() {
    let ended = probe_java_over_tcp("5.1.0");
    let found = texts(&ended, "fail", "versions");
    assert!(found[0].contains("closed the connection after the handshake"), "{found:?}");
    assert!(remedy(&ended, "fail", "versions").contains("or after 5.5.6"));
    assert_eq!(ended.code, Some(6));
}

#[test]
fn non_jgroups_traffic_is_a_warning() {
    let port = port();
    let _other = Multicaster::start(port, b"HELLO?".to_vec());
    let ended = on_loopback(port, &["--listen", "3s"]);
    assert!(texts(&ended, "warn", "multicast")[0].contains("non-JGroups traffic"), "{ended:?}");
    assert_eq!(ended.code, Some(0));
}

#[test]
fn unknown_interface_fails_and_lists_the_available_ones() {
    for (rule, is_literal) in [("match-interface:no-such-interface", false), ("203.0.113.7", true)]
    {
        let rule = format!("-DTCP.bind_addr={rule}");
        let ended = RGROUPS.run(&["--json", "--insecure", "doctor", &rule]);
        let found = texts(&ended, "fail", "bind");
        assert!(found[0].contains("127.0.0.1"), "{found:?}");
        assert_eq!(found[0].starts_with("cannot bind"), is_literal, "{found:?}");
        assert_eq!(ended.code, Some(6));
    }
}

#[test]
fn text_output_and_report_file_list_each_check() {
    let file = std::env::temp_dir().join(format!("rgroups-doctor-{}.txt", std::process::id()));
    let path = file.to_str().expect("a string");
    let port = format!("-DMPING.mcast_port={}", port());
    let args = ["doctor", &port, "--listen", "100ms"];
    let ended = RGROUPS.run(&[&args[..], &["--report", path]].concat());
    assert!(ended.stdout[0].starts_with(" ok    config       "), "{:?}", ended.stdout);
    assert!(ended.stdout.last().is_some_and(|l| l.contains("failures, ")), "{:?}", ended.stdout);
    let report = std::fs::read_to_string(&file).expect("written");
    assert!(report.starts_with("rgroups ") && report.contains("\nMPING.mcast_port="), "{report}");
    assert!(report.contains(&ended.stdout[1]), "{report}");
    let _ = std::fs::remove_file(file);
}

/// Runs `doctor` with a member and another listener as the seeds. Returns the address of that
/// listener, which passes each connection to `serve`.
fn beside_listener(serve: fn(TcpStream)) -> (CommandOutput, String) {
    let net = Net::tcp(RGROUPS);
    let mut a = net.start("chat", "A", &[]);
    a.find(TIMEOUT, |v| v["type"] == "view");
    let foreign = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
    let at = foreign.local_addr().expect("bound");
    std::thread::spawn(move || foreign.incoming().flatten().for_each(serve));
    let member = net.settings().find_map(|s| s.strip_prefix("-DTCP.bind_port=")).expect("set");
    let hosts = format!("--hosts=127.0.0.1:{member},{at}");
    let settings: Vec<&str> = net.settings().filter(|s| !s.contains("port_range")).collect();
    let args = ["--json", "doctor", "--transport", "tcp", "--cluster", "demo", &hosts];
    let ended =
        RGROUPS.run(&[&args[..], &["-DTCPPING.port_range=0"], settings.as_slice()].concat());
    assert!(texts(&ended, "seen", "members")[0].starts_with("A (127.0.0.1:"), "{ended:?}");
    (ended, at.to_string())
}

#[test]
fn tcp_members_are_distinguished_from_other_programs() {
    // A member of another version closes the connection after the handshake.
    let (ended, at) = beside_listener(|mut connection| drop(connection.read(&mut [0; 64])));
    let closed = texts(&ended, "fail", "versions");
    assert!(closed[0].starts_with(&at), "{closed:?}");
    assert_eq!(ended.code, Some(6));
}

#[test]
fn proxy_without_a_member_is_not_taken_for_another_version() {
    let (ended, at) = beside_listener(drop);
    let is_named = |text: &String| text.starts_with("no process serves") && text.contains(&at);
    assert!(texts(&ended, "note", "discovery").iter().any(is_named), "{ended:?}");
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

#[test]
fn healthy_group_has_no_warning_or_failure() {
    for net in [Net::udp(RGROUPS), Net::tcp(RGROUPS)] {
        let mut a = net.start("chat", "A", &[]);
        a.view(TIMEOUT, &["A"]);
        let mut problems = lines(&on_net(&net, &[]));
        // These warnings depend on the machine that runs the test.
        let is_about_host =
            |line: &Value| ["bind", "buffers", "clock", "cpu"].iter().any(|t| line["topic"] == *t);
        problems.retain(|line| {
            line["kind"] == "fail" || line["kind"] == "warn" && !is_about_host(line)
        });
        assert!(problems.is_empty(), "{problems:?}");
    }
}

#[test]
fn port_is_a_failure_only_if_it_is_taken() {
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
    for (port, fails) in [(taken.local_addr().expect("bound").port(), true), (0, false)] {
        let line = format!(
            "--json doctor --transport=tcp -DTCP.bind_addr=127.0.0.1 -DTCP.port_range=0 \
             -DTCP.bind_port={port} -DTCPPING.port_range=0 --hosts=127.0.0.1:9"
        );
        let ended = RGROUPS.run(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(texts(&ended, "fail", "ports").len(), usize::from(fails), "{ended:?}");
    }
}

#[test]
fn monitor_port_is_a_failure_only_if_no_transport_port_has_a_free_one() {
    let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
    let port_of = |listener: &TcpListener| listener.local_addr().expect("bound").port();
    let mut listeners = [bind(), bind()];
    listeners.sort_by_key(port_of);
    let [transport, monitor] = listeners;
    let bind_port = format!("-DTCP.bind_port={}", port_of(&transport));
    let offset = format!("-DFD_SOCK2.offset={}", port_of(&monitor) - port_of(&transport));
    drop(transport);
    for (transport_range, monitor_range, kind) in [(0, 0, "fail"), (0, 9, "ok"), (9, 0, "ok")] {
        let transport_range = format!("-DTCP.port_range={transport_range}");
        let monitor_range = format!("-DFD_SOCK2.port_range={monitor_range}");
        let ended =
            with_default_stack(port(), &[&bind_port, &offset, &transport_range, &monitor_range]);
        assert!(texts(&ended, kind, "ports").concat().contains("FD_SOCK2"), "{ended:?}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn buffer_is_a_warning_only_if_the_kernel_limits_it() {
    // Linux never grants more than 1 GiB.
    let ended = with_default_stack(port(), &["-DTCP.recv_buf_size=2000000000"]);
    let found = texts(&ended, "warn", "buffers");
    assert!(found.concat().starts_with("recv_buf_size: requested 2000000000"), "{ended:?}");
    assert_eq!(remedy(&ended, "warn", "buffers"), "sysctl -w net.core.rmem_max=2000000000");

    let ended = with_default_stack(port(), &["-DTCP.recv_buf_size=8192"]);
    assert!(texts(&ended, "ok", "buffers").concat().contains("recv_buf_size 8192"), "{ended:?}");
    assert!(texts(&ended, "warn", "buffers").is_empty(), "{ended:?}");
}

#[test]
#[cfg(target_os = "linux")]
fn multicast_port_that_is_bound_exclusively_is_a_failure() {
    let udp = UdpSocket::bind((GROUP, 0)).expect("bound");
    let mping = UdpSocket::bind("232.5.6.7:0").expect("bound");
    for ended in [
        on_loopback(udp.local_addr().expect("bound").port(), &[]),
        with_default_stack(mping.local_addr().expect("bound").port(), &["--cluster=demo"]),
    ] {
        let found = texts(&ended, "fail", "multicast");
        assert!(found.concat().starts_with("cannot listen to multicast group"), "{ended:?}");
    }
}

#[test]
fn provider_fails_only_if_its_source_cannot_be_read() {
    let file = write("not-a-directory", "");
    let directory = format!("{file}-empty");
    std::fs::create_dir_all(&directory).expect("created");
    for (source, fails) in [(&file, true), (&directory, false)] {
        let url = format!("--discovery=file://{source}");
        let args =
            ["--json", "doctor", "--cluster=demo", "--listen=1s", "-DTCP.bind_addr=127.0.0.1"];
        let ended = RGROUPS.run(&[&args[..], &[&url, "-DTCP.bind_port=0"]].concat());
        let failures = texts(&ended, "fail", "discovery").concat();
        assert_eq!(failures.contains("failed to look up members"), fails, "{ended:?}");
        let notes = texts(&ended, "note", "discovery").concat();
        assert_eq!(notes.contains("the provider lists no address"), !fails, "{ended:?}");
    }
}

#[test]
fn two_members_are_a_warning_only_if_their_views_differ() {
    // Without initial hosts, the members cannot find each other.
    let isolated = ["-DTCPPING.initial_hosts="];
    for (args, view, expected) in [
        (&isolated[..], &["B"][..], &["the members report 2 different views"][..]),
        (&[], &["A", "B"], &[]),
    ] {
        let net = Net::tcp(RGROUPS);
        let mut a = net.start("chat", "A", args);
        a.view(TIMEOUT, &["A"]);
        let mut b = net.start("chat", "B", args);
        b.view(TIMEOUT, view);
        let ended = on_net(&net, &[]);
        assert_eq!(texts(&ended, "seen", "members").len(), 2, "{ended:?}");
        assert_eq!(texts(&ended, "warn", "groups"), expected, "{ended:?}");
    }
}

#[test]
fn member_that_is_still_joining_responds_without_a_view() {
    let net = Net::udp(RGROUPS);
    let _joiner = net.start("chat", "A", &["-DGMS.must_join_timeout=600s", "--join-timeout=600s"]);
    // The member prints nothing until it has joined.
    assert!(eventually(TIMEOUT, || !texts(&on_net(&net, &[]), "seen", "members").is_empty()));
    let ended = on_net(&net, &[]);
    assert_eq!(texts(&ended, "warn", "groups"), ["members responded, but discovery found no view"]);
    assert!(texts(&ended, "fail", "discovery").is_empty(), "{ended:?}");
}

#[test]
fn default_stack_finds_a_member_without_a_complaint_on_either_side() {
    let port = port();
    let mut a = start_default_member(port, &[]);
    let ended = with_default_stack(port, &["--cluster=demo"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert!(texts(&ended, "seen", "members").concat().starts_with("A (127.0.0.1:"), "{ended:?}");
    assert!(texts(&ended, "ok", "discovery").concat().contains("found view [A|0]"), "{ended:?}");
    assert!(texts(&ended, "note", "ports").is_empty(), "{ended:?}");
    assert_eq!(texts(&ended, "skip", "multicast"), ["not tested: multicast between hosts"]);

    assert_eq!(with_default_stack(port, &[]).code, Some(0));
    a.close_input();
    assert_eq!(a.wait(TIMEOUT).warnings(), "");
}

#[test]
fn default_stack_names_a_member_of_another_version() {
    let port = port();
    let _a = start_default_member(port, &["-DTCP.wire_version=5.4"]);
    let ended = with_default_stack(port, &["--cluster=demo"]);
    assert!(remedy(&ended, "fail", "versions").contains("wire_version to 5.4.12"), "{ended:?}");

    let port = format!("-DMPING.mcast_port={port}");
    let view = RGROUPS.run(&["view", "demo", "--timeout=1s", &port]);
    assert!(view.stderr.contains("uses JGroups 5.4.12, and this member"), "{view:?}");
}

#[test]
fn doctor_causes_no_warning_at_a_member() {
    let net = Net::tcp(RGROUPS);
    let mut a = net.start("chat", "A", &[]);
    a.view(TIMEOUT, &["A"]);
    assert_eq!(on_net(&net, &[]).code, Some(0));
    a.close_input();
    let log = a.wait(TIMEOUT).stderr;
    assert!(log.lines().all(|line| !line.contains("RG0") || line.contains("RG0302")), "{log}");
}

#[test]
fn advertised_address_of_a_proxy_without_the_member_is_a_failure() {
    let proxy = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
    let external = format!("-DTCP.external_port={}", proxy.local_addr().expect("bound").port());
    std::thread::spawn(move || proxy.incoming().for_each(drop));
    let net = Net::tcp(RGROUPS);
    let mut a = net.start("chat", "A", &["-DTCP.external_addr=127.0.0.1", &external]);
    a.view(TIMEOUT, &["A"]);
    let ended = on_net(&net, &[]);
    let found = texts(&ended, "fail", "advertise");
    assert!(found.iter().any(|text| text.ends_with("does not serve them")), "{ended:?}");
}

/// Runs `doctor` for the cluster of `net`.
fn on_net(net: &Net, extra_args: &[&str]) -> CommandOutput {
    let options: Vec<&str> = net.options().collect();
    RGROUPS.run(
        &[&["--json", "doctor", "--cluster=demo", "--listen=1s"], &options[..], extra_args]
            .concat(),
    )
}

/// Writes a temporary file, and returns its path.
fn write(name: &str, content: &str) -> String {
    let path = format!("{}/doctor-{}-{name}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    std::fs::write(&path, content).expect("written");
    path
}

/// Writes a UDP stack with further protocols below NAKACK2, below GMS and at the top.
fn stack_file(name: &str, port: u16, [low, middle, top]: [&str; 3]) -> String {
    let stack = format!(
        "<config xmlns='urn:org:jgroups'><UDP bind_addr='127.0.0.1' ip_ttl='0' mcast_port='{port}'/>\
         <PING/><MERGE3/><FD_ALL3/><VERIFY_SUSPECT2/>{low}<pbcast.NAKACK2/><UNICAST3/><pbcast.STABLE/>\
         {middle}<pbcast.GMS join_timeout='500'/>{top}</config>"
    );
    write(&format!("{port}-{name}.xml"), &stack)
}

/// Starts a member with the protocols `theirs`, and runs `doctor` with `ours`; see [`stack_file`].
fn against(theirs: [&str; 3], ours: [&str; 3], extra_args: &[&str]) -> CommandOutput {
    let port = port();
    let (theirs, ours) = (stack_file("theirs", port, theirs), stack_file("ours", port, ours));
    let mut member = RGROUPS.start(&["--json", "chat", "demo", "-n", "A", "-c", &theirs]);
    member.view(TIMEOUT, &["A"]);
    let doctor = ["--json", "doctor", "--cluster=demo", "--listen=1s", "-c", &ours];
    RGROUPS.start(&[&doctor, extra_args].concat()).wait(TIMEOUT)
}

#[test]
fn incompatible_stack_is_named_without_a_join() {
    for name in ["MFC", "COMPRESS"] {
        let stack = ["", "", &format!("<{name}/>")];
        let ended = against(stack, [""; 3], &[]);
        assert!(
            texts(&ended, "fail", "stack").concat().contains(&format!("the group runs {name}")),
            "{ended:?}"
        );
        assert_eq!(against(stack, stack, &[]).code, Some(0));
    }
}

#[test]
fn auth_is_untested_until_a_join_is_requested() {
    let auth = "<AUTH auth_class='org.jgroups.auth.RegexMembership' auth_token.match_string='[AB]' \
                auth_token.match_logical_name='true'/>";
    let stack = ["", auth, ""];
    let ended = against(stack, stack, &[]);
    assert!(texts(&ended, "skip", "join").concat().contains("AUTH"), "{ended:?}");
    for (ours, name, kind, expected) in [
        (stack, "B", "ok", "joined 1 member"),
        (stack, "X", "fail", "authentication failed"),
        ([""; 3], "B", "fail", "no AUTH token"),
    ] {
        let ended = against(stack, ours, &["--join", "-n", name]);
        assert!(texts(&ended, kind, "join").concat().contains(expected), "{ended:?}");
    }
}

#[test]
#[ignore = "needs time"]
fn join_names_a_security_protocol_that_only_one_side_runs() {
    let encrypt = format!(
        "<SYM_ENCRYPT keystore_name='{}/../security/testdata/aes.p12' store_password='store-secret' alias='MYKEY'/>",
        env!("CARGO_MANIFEST_DIR")
    );
    let other_key = encrypt.replace("MYKEY", "other");
    let auth = "<AUTH auth_class='org.jgroups.auth.RegexMembership' auth_token.match_string='.*'/>";
    let cases = [
        ([&*encrypt, "", ""], [""; 3], "the group runs SYM_ENCRYPT"),
        ([&*encrypt, "", ""], [&*other_key, "", ""], "another key"),
        ([""; 3], [&*encrypt, "", ""], "SYM_ENCRYPT"),
        ([""; 3], ["", auth, ""], "no AUTH token"),
    ];
    std::thread::scope(|scope| {
        for (theirs, ours, expected) in cases {
            scope.spawn(move || {
                let ended = against(theirs, ours, &["--join"]);
                assert!(texts(&ended, "fail", "join").concat().contains(expected), "{ended:?}");
            });
        }
    });
}

#[test]
fn keystore_is_a_failure_only_if_it_cannot_be_opened() {
    for (password, fails) in [("wrong", true), ("store-secret", false)] {
        let encrypt = format!(
            "<SYM_ENCRYPT keystore_name='{}/../security/testdata/aes.p12' store_password='{password}' alias='MYKEY'/>",
            env!("CARGO_MANIFEST_DIR")
        );
        let stack = stack_file("keystore", port(), [&encrypt, "", ""]);
        let ended = RGROUPS.run(&["--json", "doctor", "--listen=100ms", "-c", &stack]);
        assert_eq!(
            texts(&ended, "fail", "crypto").concat().contains("aes.p12"),
            fails,
            "{ended:?}"
        );
        assert_eq!(ended.code, Some(if fails { 6 } else { 0 }), "{ended:?}");
    }
}

#[test]
fn certificate_for_only_one_side_is_a_failure() {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, "authority");
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let truststore =
        format!("-DTCP.tls.truststore_path={}", write("authority.pem", &authority.pem()));
    for (usages, kind, expected) in [
        (vec![ClientAuth, ServerAuth], "ok", "both directions"),
        (vec![ClientAuth], "fail", "both serverAuth and clientAuth"),
        (vec![ServerAuth], "fail", "both serverAuth and clientAuth"),
    ] {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.extended_key_usages = usages;
        let pem = key.serialize_pem() + &params.signed_by(&key, &authority).unwrap().pem();
        let keystore = format!("-DTCP.tls.keystore_path={}", write("member.pem", &pem));
        let tls = ["-DTCP.tls.enabled=true", "-DTCP.tls.client_auth=NEED", &keystore, &truststore];
        let ended = on_net(&Net::tcp(RGROUPS), &tls);
        assert!(texts(&ended, kind, "crypto").concat().contains(expected), "{ended:?}");
        assert!(
            texts(&ended, "note", "discovery").concat().contains("no process listens"),
            "{ended:?}"
        );
    }
}

#[test]
fn unreachable_advertised_address_is_a_failure() {
    let net = Net::tcp(RGROUPS);
    let mut a = net.start("chat", "A", &["-DTCP.external_port=9"]);
    a.view(TIMEOUT, &["A"]);
    let ended = on_net(&net, &[]);
    assert!(
        texts(&ended, "fail", "advertise").concat().contains("A advertises 127.0.0.1:9,"),
        "{ended:?}"
    );
}

#[test]
#[ignore = "needs user namespaces"]
fn host_name_that_does_not_resolve_is_a_failure() {
    let ended = in_namespace(INTERFACE, &["--hosts=seed.invalid:7800"]);
    assert!(texts(&ended, "fail", "discovery")[0].contains("resolve seed.invalid"), "{ended:?}");
}

/// Runs `doctor` in a new network namespace that `setup` prepares.
fn in_namespace(setup: &str, args: &[&str]) -> CommandOutput {
    // Mount sysfs again, because /sys lists the interfaces of the network namespace in which it was
    // mounted, not those of the new namespace.
    let script = format!(
        "set -e; mount -t sysfs none /sys || true; ip link set lo up; {setup}; exec \"$@\""
    );
    let mut command = Command::new("unshare");
    command.args([
        "-rnm",
        "sh",
        "-c",
        &script,
        "sh",
        RGROUPS.path,
        "--json",
        "--insecure",
        "doctor",
    ]);
    let out =
        command.args(args).env_remove("RGROUPS_TRANSPORT").output().expect("unshare is installed");
    let stderr = String::from_utf8_lossy(&out.stderr).into_owned();
    assert!(!out.stdout.is_empty(), "cannot create a network namespace: {stderr}");
    let stdout = String::from_utf8_lossy(&out.stdout).lines().map(str::to_owned).collect();
    CommandOutput { code: out.status.code(), stdout, stderr }
}

/// Defines the shell function `add` and creates interface `card0`: a dummy interface, or one end of
/// a veth pair if the kernel has no dummy driver.
const INTERFACE: &str = "add() { ip link add $1 type dummy 2>/dev/null || { \
                    ip link add $1 type veth peer name $1-far; ip link set $1-far up; }; \
                    ip addr add $2/24 dev $1; ip link set $1 up; }; add card0 10.7.7.1";

#[test]
#[ignore = "needs user namespaces"]
fn doctor_detects_a_network_without_multicast() {
    let setup = format!("{INTERFACE}; echo 0 > /proc/sys/net/ipv4/igmp_max_memberships");
    let ended = in_namespace(&setup, &["--listen", "100ms"]);
    assert!(texts(&ended, "ok", "bind")[0].starts_with("card0 10.7.7.1 (default"), "{ended:?}");
    let found = texts(&ended, "fail", "multicast");
    assert!(found[0].contains("cannot be joined on card0"), "{found:?}");
    assert!(remedy(&ended, "fail", "multicast").contains("--hosts"));
    assert_eq!(ended.code, Some(6));
}

/// Blocks the port with a `prohibit` routing rule, so that the test needs no packet filter.
#[test]
#[ignore = "needs user namespaces"]
fn blocked_port_is_detected() {
    let setup = format!(
        "{INTERFACE}; ip rule add pref 100 lookup local; ip rule del pref 0; \
         ip rule add pref 10 to 10.7.7.1 ipproto tcp dport 7900 prohibit"
    );
    let args = ["--transport", "tcp", "-DTCP.bind_port=7800", "--hosts=10.7.7.1:7800"];
    let ended = in_namespace(&setup, &args);
    let found = texts(&ended, "fail", "firewall");
    assert!(found[0].contains("tcp 7900: Permission denied"), "{found:?}");
    assert!(remedy(&ended, "fail", "firewall").contains("nft list ruleset"));
    assert_eq!(ended.code, Some(6));
}

#[test]
fn firewall_clock_and_cpu_are_checked() {
    let ended = on_loopback(port(), &["--listen", "100ms"]);
    let firewall_lines = texts(&ended, "ok", "firewall");
    assert!(firewall_lines[0].contains("arrive on 127.0.0.1: udp "), "{firewall_lines:?}");
    let cpu_lines: Vec<String> =
        ["ok", "warn"].iter().flat_map(|k| texts(&ended, k, "cpu")).collect();
    assert!(cpu_lines[0].contains("processors"), "{cpu_lines:?}");
    assert!(lines(&ended).iter().any(|l| l["topic"] == "clock"), "{ended:?}");
}

#[test]
#[ignore = "needs user namespaces"]
fn interface_without_multicast_is_detected() {
    let setup = format!("{INTERFACE}; ip link set card0 multicast off");
    for args in [&[][..], &["--transport=udp", "--listen=100ms"]] {
        let ended = in_namespace(&setup, args);
        assert_eq!(texts(&ended, "fail", "interface"), ["card0 has multicast disabled"]);
        assert_eq!(ended.code, Some(6));
    }
    let ended = in_namespace(&setup, &["--hosts=10.7.7.1:7800"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

#[test]
#[ignore = "needs user namespaces"]
fn second_interface_is_a_warning() {
    let setup = format!("{INTERFACE}; add card1 10.8.8.1");
    let ended = in_namespace(&setup, &["--listen", "100ms"]);
    let found = texts(&ended, "warn", "bind");
    assert!(found[0].contains("card1"), "{found:?}");
    assert!(remedy(&ended, "warn", "bind").contains("match-interface:card1"));
}

#[test]
#[ignore = "needs user namespaces"]
fn container_bridge_is_not_an_unused_interface() {
    let ended = in_namespace(&format!("{INTERFACE}; add docker0 172.17.0.1"), &[]);
    assert!(texts(&ended, "ok", "bind")[0].starts_with("card0 "), "{ended:?}");
    assert!(texts(&ended, "warn", "bind").is_empty(), "{ended:?}");
}

#[test]
#[ignore = "needs user namespaces"]
fn interface_that_is_down_is_a_failure() {
    let setup = format!("{INTERFACE}; ip link set card0 down");
    let args = ["-DTCP.bind_addr=10.7.7.1", "--listen", "100ms"];
    let ended = in_namespace(&setup, &args);
    let found = [texts(&ended, "fail", "interface"), texts(&ended, "fail", "multicast")].concat();
    assert!(!found.is_empty(), "{ended:?}");
    assert_eq!(ended.code, Some(6));
}

#[test]
fn tcp_without_initial_hosts_is_a_warning() {
    let net = Net::tcp(RGROUPS);
    let settings: Vec<&str> = net.settings().collect();
    let args = ["--json", "doctor", "--transport", "tcp", "-DTCPPING.initial_hosts="];
    let ended = RGROUPS.run(&[&args[..], settings.as_slice()].concat());
    assert!(texts(&ended, "warn", "discovery")[0].contains("no discovery addresses"), "{ended:?}");
    assert!(texts(&ended, "ok", "ports")[0].contains("is free"), "{ended:?}");
    assert_eq!(ended.code, Some(0));
}

#[test]
#[ignore = "needs user namespaces"]
fn default_bind_address_follows_the_routes() {
    let setup = format!(
        "{INTERFACE}; add docker0 172.17.0.1; add card1 100.64.0.1; ip link set card1 mtu 1400; \
         ip route add default via 100.64.0.254; sleep 1"
    );
    let ended = in_namespace(&setup, &["--listen", "100ms"]);
    assert!(texts(&ended, "ok", "bind")[0].starts_with("card1 100.64.0.1 (default"), "{ended:?}");
    assert_eq!(texts(&ended, "ok", "mtu"), ["1400 bytes on card1"]);

    let args = ["--transport", "tcp", "-DTCPPING.initial_hosts=10.7.7.2[7800]"];
    let ended = in_namespace(&setup, &args);
    assert_eq!(texts(&ended, "ok", "bind"), ["card0 10.7.7.1 (default: route to 10.7.7.2)"]);

    let ended = in_namespace(&setup, &["--transport", "tcp"]);
    assert!(texts(&ended, "ok", "bind")[0].starts_with("lo 127.0.0.1 (default"), "{ended:?}");
    assert!(remedy(&ended, "warn", "bind").contains("--hosts"), "{ended:?}");
}

/// Returns a script that leaves `card0` with an IPv6 address only.
fn ipv6_only() -> String {
    format!(
        "{INTERFACE}; ip -4 addr flush dev card0; ip addr add fd00::1/64 dev card0 nodad; sleep 1"
    )
}

#[test]
#[ignore = "needs user namespaces"]
fn ipv6_only_host_uses_its_ipv6_address() {
    let udp = ["--transport=udp", "--listen=100ms"];
    for (args, group) in [(&[][..], "ff0e::5:6:7"), (&udp, "ff0e::8:8:8")] {
        let ended = in_namespace(&ipv6_only(), args);
        assert!(texts(&ended, "ok", "bind")[0].starts_with("card0 fd00::1 (default"), "{ended:?}");
        assert!(texts(&ended, "ok", "multicast")[0].contains(group), "{ended:?}");
        assert_eq!(ended.code, Some(0));
    }
}

#[test]
#[ignore = "needs user namespaces"]
fn loopback_bind_address_is_a_warning() {
    let args = ["-DTCP.bind_addr=127.0.0.1", "--listen", "100ms"];
    let ended = in_namespace(&ipv6_only(), &args);
    let found = texts(&ended, "warn", "bind");
    assert!(found[0].contains("loopback") && found[0].contains("card0 fd00::1"), "{found:?}");
}

#[test]
#[ignore = "needs user namespaces"]
fn loopback_is_no_warning_on_a_host_without_a_network() {
    let ended = in_namespace("true", &["-DTCP.bind_addr=127.0.0.1"]);
    assert!(texts(&ended, "ok", "bind")[0].starts_with("lo 127.0.0.1"), "{ended:?}");
    assert!(texts(&ended, "warn", "bind").is_empty(), "{ended:?}");
}

#[test]
#[ignore = "needs user namespaces"]
fn multicast_loss_is_a_warning_only_if_some_probes_arrive() {
    for (selection, kind, expected) in [
        ("numgen inc mod 2 0", "warn", "10 of 20 looped back"),
        ("", "fail", " 0 of 20 looped back"),
        ("udp dport 9", "ok", "20 of 20 looped back"),
    ] {
        let setup = format!(
            "{INTERFACE}; nft 'add table ip filter; \
             add chain ip filter input {{ type filter hook input priority 0; }}; \
             add rule ip filter input ip daddr 232.5.6.7 ip protocol udp {selection} drop'"
        );
        let ended = in_namespace(&setup, &[]);
        assert!(texts(&ended, kind, "multicast").concat().contains(expected), "{ended:?}");
        assert_eq!(texts(&ended, "warn", "multicast").len(), usize::from(kind == "warn"));
    }
}

#[test]
#[ignore = "needs user namespaces"]
fn host_is_unreachable_only_if_it_does_not_refuse() {
    let ended = in_namespace(INTERFACE, &["--hosts=10.7.7.2:7800"]);
    let found = texts(&ended, "warn", "discovery");
    assert!(found.concat().contains("unreachable: 10.7.7.2:7800"), "{ended:?}");

    let ended = in_namespace(INTERFACE, &["--hosts=10.7.7.1:7800"]);
    assert!(texts(&ended, "note", "discovery").concat().contains("refused"), "{ended:?}");
    assert!(texts(&ended, "warn", "discovery").is_empty(), "{ended:?}");
}

/// Runs `doctor` with the default stack and a cluster key, while a member runs in another network
/// namespace. The interface of `doctor` drops the incoming packets that match `blocked`.
fn with_keyed_member_on_another_host(blocked: &str) -> CommandOutput {
    // The script's first argument is the binary.
    let script = format!(
        "dir=$(mktemp -d); trap 'kill $!; wait; rm -r $dir' EXIT; mount -t tmpfs none /run; \
         \"$1\" keygen $dir/key >&2; export RGROUPS_KEY_FILE=$dir/key; \
         ip netns add far; ip link add card0 type veth peer name card1 netns far; \
         ip addr add 10.7.7.1/24 dev card0; ip link set card0 up; \
         ip -n far addr add 10.7.7.2/24 dev card1; ip -n far link set card1 up; \
         ip netns exec far timeout 60 \"$1\" recv demo -n A -DTCP.bind_addr=10.7.7.2 >&2 & \
         \"$1\" view demo --timeout=30s -DTCP.bind_addr=10.7.7.1 >&2; \
         nft 'add table ip filter; \
         add chain ip filter input {{ type filter hook input priority 0; }}; \
         add rule ip filter input iifname card0 {blocked} drop'; \
         \"$1\" --json doctor --cluster=demo; exit"
    );
    in_namespace(&script, &[])
}

#[test]
#[ignore = "needs user namespaces"]
fn default_stack_needs_connections_from_the_other_host() {
    let ended = with_keyed_member_on_another_host("tcp dport 9");
    let works = "multicast works between this host and 10.7.7.2";
    assert!(texts(&ended, "ok", "multicast").concat().contains(works), "{ended:?}");
    assert_eq!(ended.code, Some(0), "{ended:?}");

    let ended = with_keyed_member_on_another_host("tcp flags syn / syn,ack");
    assert_eq!(texts(&ended, "skip", "multicast"), ["not tested: multicast between hosts"]);
    let remedy = remedy(&ended, "fail", "discovery");
    assert!(remedy.contains("firewall") && remedy.contains("--hosts"), "{ended:?}");
}

#[test]
#[ignore = "needs user namespaces"]
fn probe_finds_a_member_on_an_ipv6_only_host() {
    // The script's first argument is the binary. It ends with the probe and never runs `doctor`.
    let script = format!(
        "{}; timeout 30 \"$1\" recv demo -n A --insecure -DTCP.diag.enabled=true >/dev/null 2>&1 & \
         for i in $(seq 20); do \"$1\" --json probe | grep physical && break; done; \
         echo '{{}}'; kill $!; exit",
        ipv6_only()
    );
    let ended = in_namespace(&script, &[]);
    let physical = ended.objects()[0]["physical"].to_string();
    assert!(physical.starts_with("\"[fd00::1]:"), "{ended:?}");
}

#[test]
#[ignore = "needs user namespaces"]
fn keyed_command_finds_a_keyed_up() {
    let script = format!(
        "{INTERFACE}; dir=$(mktemp -d); trap 'kill $!; wait; rm -r $dir' EXIT; \
         \"$1\" keygen $dir/key; export XDG_RUNTIME_DIR=$dir RGROUPS_KEY_FILE=$dir/key; \
         \"$1\" up --nodes=1 --no-http --for=30s & \"$1\" view demo --timeout=20s; exit"
    );
    let ended = in_namespace(&script, &[]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

#[test]
#[ignore = "needs user namespaces"]
fn members_warn_of_an_open_network_and_clients_do_not() {
    let script = format!(
        "{INTERFACE}; export RGROUPS_INSECURE=1; trap 'kill $!; wait' EXIT; \
         timeout 30 \"$1\" node demo --voters=1 2>&1 & \
         \"$1\" view demo --timeout=20s; \"$1\" counter demo c add; exit"
    );
    let ended = in_namespace(&script, &[]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert!(ended.stdout.concat().contains("RG0500"), "{ended:?}");
    assert!(!ended.stderr.contains("RG0500"), "{ended:?}");
}
