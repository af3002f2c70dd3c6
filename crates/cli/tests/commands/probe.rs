//! Members respond to diagnostics requests from `probe` and from JGroups' Probe.

use crate::RGROUPS;
use rgroups_test_support::{CommandOutput, Net, Proc, TIMEOUT};
use serde_json::Value;
use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Instant;

/// Returns a diagnostics port that no other test uses.
fn port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    30_000 + (std::process::id() % 100) as u16 * 20 + NEXT.fetch_add(2, Ordering::Relaxed)
}

/// Starts a member with diagnostics on `port`, and waits until it has joined.
fn member(net: &Net, name: &str, port: u16, extra_args: &[&str]) -> Proc {
    let transport = net.transport.to_uppercase();
    let set = |setting: &str| format!("-D{transport}.diag.{setting}");
    let mut args = vec![set("enabled=true"), set(&format!("port={port}"))];
    args.extend(extra_args.iter().map(|m| set(m)));
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let mut member = net.start("chat", name, &args);
    member.find(TIMEOUT, |v| v["type"] == "view");
    member
}

/// Repeats the probe until a member responds, because a loaded machine may drop a datagram.
fn probe(port: u16, args: &[&str]) -> CommandOutput {
    let port = port.to_string();
    let all = [&["--json", "probe", "--bind", "127.0.0.1", "--port", &port], args].concat();
    let end = Instant::now() + TIMEOUT;
    loop {
        let ended = RGROUPS.run(&all);
        if ended.code == Some(0) || Instant::now() >= end {
            return ended;
        }
    }
}

#[test]
fn member_reports_view_and_settings_over_multicast() {
    let (net, port) = (Net::udp(RGROUPS), port());
    let _a = member(&net, "A", port, &[]);
    let probed =
        probe(port, &["jmx=GMS.view,is_coord", "jmx=UDP.mcast_port", "member-addrs", "ops"]);
    let response = probed.object("member");
    assert_eq!((&response["name"], &response["cluster"]), (&"A".into(), &"demo".into()));
    assert!(response["version"].as_str().is_some_and(|v| v.starts_with("5.5.6 (rgroups")));
    let entries = &response["entries"];
    let gms = entries["GMS"].as_str().expect("a string");
    assert!(gms.starts_with("{is_coord=true, view=[A|0] (1) [A], view_ack"), "{gms}");
    assert!(entries["UDP"].as_str().is_some_and(|v| v.starts_with("{mcast_port=")), "{entries}");
    assert_eq!(entries["member-addrs"], response["physical"]);
    assert!(entries["ops"].as_str().is_some_and(|v| v.contains("MFC.printCredits()")), "{entries}");
}

#[test]
fn operations_and_digests_are_printed() {
    let (net, port) = (Net::udp(RGROUPS), port());
    let _a = member(&net, "A", port, &[]);
    let keys = ["op=MFC.printCredits", "dump-digest", "print-protocols", "keys", "op=GMS.stop[]"];
    let entries = probe(port, &keys).object("member")["entries"].clone();
    let text = |key: &str| entries[key].as_str().unwrap_or_default().to_owned();
    assert!(text("MFC.printCredits").contains("A: balance=4000000, max=4000000"), "{entries}");
    assert!(text("dump-digest").starts_with("A: ["), "{entries}");
    let protocols = text("print-protocols");
    assert!(protocols.ends_with("\nPING\nUDP"), "top first: {protocols}");
    assert!(text("keys").contains("dump-digest"), "{entries}");
    assert!(text("GMS.stop").contains("no such operation"), "{entries}");
}

#[test]
fn gc_runs_stability_and_previous_views_are_listed() {
    let (net, port) = (Net::udp(RGROUPS), port());
    let _a = member(&net, "A", port, &[]);
    let entries = |keys: &[&str]| probe(port, keys).object("member")["entries"].clone();
    let before = entries(&["jmx=STABLE.stable_sent", "op=STABLE.gc"]);
    let after = entries(&["jmx=STABLE.stable_sent", "op=GMS.printPreviousViews"]);
    assert_ne!(before["STABLE"], after["STABLE"]);
    let views = after["GMS.printPreviousViews"].as_str().unwrap();
    assert!(views.contains("[A|0] (1) joined=[A] removed=[]"), "{after}");
}

#[test]
fn tcp_probe_discovers_all_members_from_one() {
    let (net, port) = (Net::udp(RGROUPS), port());
    let _a = member(&net, "A", port, &["enable_udp=false", "enable_tcp=true"]);
    let _b = member(&net, "B", port, &["enable_udp=false", "enable_tcp=true"]);
    let end = Instant::now() + TIMEOUT;
    let names = loop {
        let probed = probe(port, &["--tcp", "--port-range", "1", "--timeout", "5s", "jmx=GMS"]);
        let members = probed.objects().into_iter().filter(|o| o["type"] == "member");
        let names: Vec<Value> = members.map(|o| o["name"].clone()).collect();
        if names.len() == 2 || Instant::now() >= end {
            break names;
        }
    };
    assert_eq!(names, ["A", "B"]);
}

#[test]
fn passcode_is_required_and_never_revealed() {
    let (net, port) = (Net::udp(RGROUPS), port());
    let _a = member(&net, "A", port, &["passcode=open-sesame"]);
    let accepted = probe(port, &["--passcode", "open-sesame", "jmx", "props"]);
    assert_eq!(accepted.object("summary")["answers"], 1);
    assert!(accepted.stdout.concat().contains("diag.passcode=(secret)"));
    assert!(!accepted.stdout.concat().contains("open-sesame"));
    let p = port.to_string();
    let refused = ["--json", "probe", "--bind", "127.0.0.1", "--port", &p, "--passcode", "wrong"];
    assert_eq!(RGROUPS.run(&refused).code, Some(4));
}

#[test]
fn only_the_matching_cluster_responds() {
    let (net, port) = (Net::udp(RGROUPS), port());
    let _a = member(&net, "A", port, &[]);
    assert_eq!(probe(port, &["--cluster", "de*"]).object("member")["name"], "A");
    let p = port.to_string();
    let other = ["--json", "probe", "--bind", "127.0.0.1", "--port", &p, "--cluster", "other"];
    assert_eq!(RGROUPS.run(&other).code, Some(4));
}

#[test]
fn diagnostics_are_disabled_by_default() {
    let (net, port) = (Net::udp(RGROUPS), port());
    let p = format!("-DUDP.diag.port={port}");
    let mut a = net.start("chat", "A", &[&p, "-DUDP.diag.enable_tcp=true"]);
    a.find(TIMEOUT, |v| v["type"] == "view");
    let p = port.to_string();
    for how in [&["--bind", "127.0.0.1"][..], &["--tcp", "--port-range", "0"]] {
        let ended = RGROUPS.run(&[&["probe", "--port", &p], how].concat());
        assert_eq!(ended.code, Some(4));
        assert!(ended.stderr.contains("diag.enabled=true"), "{}", ended.stderr);
    }
}

#[test]
fn names_in_probe_responses_are_escaped() {
    let (net, port) = (Net::udp(RGROUPS), port());
    let _a = member(&net, "evil\x1b[2J", port, &[]);
    probe(port, &[]);
    let p = port.to_string();
    let shown = RGROUPS.run(&["probe", "--bind", "127.0.0.1", "--port", &p, "--timeout", "5s"]);
    let text = shown.stdout.join("\n");
    assert!(text.contains("evil\\") && !text.contains('\x1b'), "{text}");
}

/// A Java process that is killed when dropped.
struct Java(Child);

impl Drop for Java {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn java(class_path: &str) -> Command {
    let mut java = Command::new("java");
    java.args(["-Djava.net.preferIPv4Stack=true", "-XX:TieredStopAtLevel=1", "-cp", class_path]);
    java
}

#[test]
#[ignore = "needs JGroups"]
fn probe_interoperates_with_jgroups() {
    let class_path = std::env::var("RGROUPS_JGROUPS_CP").expect("RGROUPS_JGROUPS_CP");
    let port = port();
    let group = 31_000 + port % 1000;
    let file = std::env::temp_dir().join(format!("rgroups-probe-{port}.xml"));
    let xml = format!(
        "<config xmlns=\"urn:org:jgroups\">\
         <UDP bind_addr=\"127.0.0.1\" mcast_port=\"{group}\" diag.enabled=\"true\" \
         diag.port=\"{port}\" diag.bind_interfaces=\"lo\"/><PING/><MERGE3/><FD_SOCK2/><FD_ALL3/>\
         <VERIFY_SUSPECT2/><BARRIER/><pbcast.NAKACK2/><UNICAST3/><pbcast.STABLE/><pbcast.GMS/>\
         <UFC/><MFC/><FRAG2/><pbcast.STATE_TRANSFER/></config>"
    );
    std::fs::write(&file, xml).expect("written");
    let chat = java(&class_path)
        .args(["org.jgroups.demos.Chat", "-name", "duke", "-props"])
        .arg(&file)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    let mut duke = Java(chat.expect("java starts"));
    let stdin = duke.0.stdin.as_mut().expect("piped");
    writeln!(stdin, "hello").expect("open");
    let net = Net::udp(RGROUPS);
    let _a = member(&net, "ferris", port, &[]);

    // `rgroups probe` finds both members.
    let end = Instant::now() + 2 * TIMEOUT;
    let names = loop {
        let probed = probe(port, &["--timeout", "2s", "jmx=GMS.view", "member-addrs"]);
        let members = probed.objects().into_iter().filter(|o| o["type"] == "member");
        let names: Vec<(Value, Value)> =
            members.map(|o| (o["name"].clone(), o["version"].clone())).collect();
        if names.len() == 2 || Instant::now() >= end {
            break names;
        }
    };
    assert_eq!(names.len(), 2, "{names:?}");
    assert_eq!(names[0].0, "duke");
    assert!(names[0].1.as_str().is_some_and(|v| v.contains("java")), "{names:?}");
    assert_eq!(names[1].0, "ferris");

    // JGroups' Probe finds the rgroups member.
    let port = port.to_string();
    let args = ["-bind_addr", "127.0.0.1", "-port", &port, "-timeout", "4000", "jmx=GMS.view"];
    let out = java(&class_path).arg("org.jgroups.tests.Probe").args(args).output();
    let out = out.expect("java runs");
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    assert!(text.contains("ferris [ip=127.0.0.1:"), "{out:?}");
    assert!(text.contains("GMS={view=[ferris|0] (1) [ferris], "), "{text}");
    let _ = std::fs::remove_file(file);
}
