//! After `close` returns, no socket of the member remains open. This test has its own binary
//! because it counts the file descriptors of the process.
#![cfg(target_os = "linux")]

mod common;

use common::{Kind, TIMEOUT, config, join};
use rgroups::{Channel, Config, block_on};
use std::net::TcpListener;
use std::thread;
use std::time::{Duration, Instant};

fn descriptors() -> usize {
    // A thread that has just ended may take a moment to close its poll descriptor.
    thread::sleep(Duration::from_millis(100));
    std::fs::read_dir("/proc/self/fd").expect("Linux").count()
}

/// Returns the numbers of descriptors and threads.
fn resources() -> (usize, usize) {
    (descriptors(), std::fs::read_dir("/proc/self/task").expect("Linux").count())
}

/// Checks that a member that stays keeps nothing of the members that have come and gone.
async fn reconnect_repeatedly() {
    let builder = Channel::builder(config(Kind::Tcp));
    let a = builder.clone().join("test").await.expect("joins");
    let before = resources();
    for _ in 0..20 {
        let b = builder.clone().join("test").await.expect("joins");
        assert_eq!(b.view().members().len(), 2);
        b.close().await.expect("leaves");
    }
    let end = Instant::now() + TIMEOUT;
    while resources() != before {
        assert!(Instant::now() < end, "{:?} instead of {before:?}", resources());
    }
    a.close().await.expect("leaves");
}

#[test]
fn a_closed_or_failed_member_leaves_no_descriptor() {
    let before = descriptors();
    for kind in [Kind::Udp, Kind::Tcp, Kind::InProcess] {
        let config = config(kind);
        let (a, b) = (join(&config, "A"), join(&config, "B"));
        assert!(descriptors() > before);
        let at = block_on(a.ch.inspect()).expect("open").physical;
        block_on(a.ch.close()).expect("leaves");
        if matches!(kind, Kind::Tcp) {
            let port = at.iter().map(|(_, at)| at.port()).min().expect("two");
            TcpListener::bind(("127.0.0.1", port)).expect("the port is free immediately");
        }
        block_on(b.ch.close()).expect("leaves");
    }
    assert_eq!(descriptors(), before);

    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("bound").port().to_string();
    let config = Config::tcp([])
        .set("TCP", "bind_addr", "127.0.0.1")
        .and_then(|c| c.set("TCP", "bind_port", &port))
        .and_then(|c| c.set("TCP", "port_range", "0"))
        .expect("valid");
    for _ in 0..10 {
        block_on(Channel::builder(config.clone()).connect("test")).expect_err("the port is taken");
    }
    drop(taken);
    assert_eq!(descriptors(), before);

    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("starts");
    runtime.block_on(reconnect_repeatedly());
}
