//! A leaving member announces the close on its TCP connections. Peers would take an unannounced
//! close for a crash.

use rgroups::{Channel, Config, block_on};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

/// The frame length with which JGroups announces a graceful close.
const GRACEFUL_CLOSE: [u8; 4] = [0xff, 0xff, 0xff, 0xfb];

/// Returns the handshake of a peer that listens on `port`: cookie, version (5.5.6) and address.
fn handshake(port: u16) -> Vec<u8> {
    let version = (5u16 << 11 | 5 << 6 | 6).to_be_bytes();
    let port = port.to_be_bytes();
    [&b"bela"[..], &version, &[0, 7], &[4, 127, 0, 0, 1], &port].concat()
}

#[test]
fn leaving_member_closes_connections_gracefully() {
    let free = || TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr());
    let port = free().expect("a port").port();
    let config = Config::tcp([])
        .set("TCP", "bind_addr", "127.0.0.1")
        .and_then(|c| c.set("TCP", "bind_port", &port.to_string()))
        .and_then(|c| c.set("TCP", "port_range", "0"))
        .expect("valid");
    let (channel, _events) = block_on(Channel::builder(config).connect("goodbye")).expect("joins");
    let mut peer = TcpStream::connect(("127.0.0.1", port)).expect("the member listens");
    peer.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
    let peer_listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    peer.write_all(&handshake(peer_listener.local_addr().expect("bound").port()))
        .expect("the handshake is written");
    // `EDGE` labels the counters of the member's network I/O layer.
    let connected = || {
        let counters = block_on(channel.inspect()).expect("open").counters;
        counters.iter().any(|(l, n, v)| l == "EDGE" && n == "connections_open" && *v == 1)
    };
    while !connected() {
        std::thread::sleep(Duration::from_millis(10));
    }
    block_on(channel.close()).expect("leaves");
    let mut received = Vec::new();
    peer.read_to_end(&mut received).expect("the connection closes");
    assert!(received.ends_with(&GRACEFUL_CLOSE), "{received:?}");
}
