//! Warnings on standard error about foreign traffic.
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
