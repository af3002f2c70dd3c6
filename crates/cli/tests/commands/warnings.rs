//! Warnings on standard error about foreign traffic and local resources.
//!
//! RG0440 reports a packet of an incompatible version, and RG0441 one of another cluster.

use crate::RGROUPS;
use crate::forge;
use rgroups_test_support::{Net, TIMEOUT};
use std::net::{Ipv4Addr, UdpSocket};

/// Multicasts `packet` to the members of `net`, `times` times.
fn multicast(net: &Net, packet: &[u8], times: usize) {
    let port = net.settings().find_map(|s| s.strip_prefix("-DUDP.mcast_port=")).expect("set");
    let port: u16 = port.parse().expect("a number");
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
    let s = socket2::SockRef::from(&socket);
    s.set_multicast_if_v4(&Ipv4Addr::LOCALHOST).expect("loopback");
    for _ in 0..times {
        socket.send_to(packet, (Ipv4Addr::new(239, 8, 8, 8), port)).expect("sent");
    }
}

#[test]
fn incompatible_version_warns_once_per_peer() {
    let net = Net::udp(RGROUPS);
    let mut a = net.start("chat", "A", &[]);
    a.view(TIMEOUT, &["A"]);
    let mut packet = forge::multicast("demo", b"text");
    packet[..2].copy_from_slice(&[0x29, 0x00]);
    multicast(&net, &packet, 100);
    // This message loops back to the member after the forged packets, so its delivery shows that
    // the member has processed them.
    a.write("after");
    a.find(TIMEOUT, |v| v["type"] == "message");
    a.close_input();
    let ended = a.wait(TIMEOUT);
    let lines: Vec<&str> = ended.stderr.lines().filter(|l| l.contains("RG0440")).collect();
    assert_eq!(lines.len(), 1, "{}", ended.stderr);
    assert!(lines[0].contains("dropped a packet from 127.0.0.1:"), "{lines:?}");
    assert!(lines[0].contains("incompatible version 5.4.0 (local: 5.5.6)"), "{lines:?}");
    assert!(lines[0].contains("JGRP000010"), "{lines:?}");
}

#[test]
fn foreign_cluster_on_the_same_group_warns_once() {
    let net = Net::udp(RGROUPS);
    let mut a = net.start("chat", "A", &[]);
    a.view(TIMEOUT, &["A"]);
    multicast(&net, &forge::multicast("other", b"text"), 100);
    a.write("after");
    a.find(TIMEOUT, |v| v["type"] == "message");
    a.close_input();
    let ended = a.wait(TIMEOUT);
    let lines: Vec<&str> = ended.stderr.lines().filter(|l| l.contains("RG0441")).collect();
    assert_eq!(lines.len(), 1, "{}", ended.stderr);
}

/// Runs a member until it has delivered a message of its own, and returns its log.
fn log_of(net: &Net, args: &[&str], after_join: impl FnOnce()) -> String {
    let mut a = net.start("chat", "A", args);
    a.view(TIMEOUT, &["A"]);
    after_join();
    a.write("after");
    a.find(TIMEOUT, |v| v["type"] == "message");
    a.close_input();
    a.wait(TIMEOUT).stderr
}

#[test]
fn packet_is_logged_only_if_it_cannot_be_decoded() {
    let packet = forge::multicast("demo", b"text");
    for (packet, is_logged) in [(&packet[..packet.len() - 1], true), (&packet[..], false)] {
        let net = Net::udp(RGROUPS);
        let log = log_of(&net, &[], || multicast(&net, packet, 10));
        assert_eq!(log.contains("RG0442"), is_logged, "{log}");
    }
}

#[test]
#[cfg(unix)]
fn key_file_is_logged_only_if_all_users_can_read_it() {
    use std::os::unix::fs::PermissionsExt;

    let file = format!("{}/modes-{}.key", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    assert_eq!(RGROUPS.run(&["keygen", &file]).code, Some(0));
    for (mode, is_logged) in [(0o644, true), (0o640, false)] {
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
        let log = log_of(&Net::tcp(RGROUPS), &["--key-file", &file], || {});
        assert_eq!(log.contains("RG0502"), is_logged, "{log}");
    }
    std::fs::remove_file(file).unwrap();
}

#[test]
fn diagnostics_port_is_logged_only_if_it_is_taken() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for (port, is_logged) in [(taken.local_addr().unwrap().port(), true), (0, false)] {
        let options = format!(
            "-DTCP.diag.enabled=true -DTCP.diag.enable_udp=false -DTCP.diag.enable_tcp=true \
             -DTCP.diag.port_range=0 -DTCP.diag.port={port}"
        );
        let log = log_of(&Net::tcp(RGROUPS), &options.split(' ').collect::<Vec<_>>(), || {});
        assert_eq!(log.contains("RG0203"), is_logged, "{log}");
    }
}

#[test]
#[cfg(unix)]
fn discovery_directory_is_logged_only_if_it_is_unusable() {
    let usable = format!("{}/usable-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    for (directory, is_logged) in [("/dev/null/x", true), (usable.as_str(), false)] {
        let discovery = format!("--discovery=file://{directory}");
        let local = ["--insecure", "-DTCP.bind_addr=127.0.0.1", "-DTCP.bind_port=0"];
        let ended =
            RGROUPS.run(&[&["chat", "demo", "--join-timeout=5s", &discovery], &local[..]].concat());
        assert_eq!(ended.stderr.contains("RG0310"), is_logged, "{ended:?}");
    }
    std::fs::remove_dir_all(usable).unwrap();
}
