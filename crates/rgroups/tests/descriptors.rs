//! After `close` returns, no socket of the member remains open, and none does in a forked child. This
//! test has its own binary because it counts the file descriptors of the process, and forks it.
#![cfg(target_os = "linux")]

mod common;

use common::{Kind, TIMEOUT, config, join};
use rgroups::rpc::Method;
use rgroups::{Channel, Config, block_on};
use std::net::TcpListener;
use std::panic::{AssertUnwindSafe, catch_unwind};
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

/// Returns the targets of the descriptors that are sockets or files of a store.
fn sockets_and_store_files() -> Vec<String> {
    let entries = std::fs::read_dir("/proc/self/fd").expect("Linux");
    let targets = entries.filter_map(|entry| entry.ok()?.path().read_link().ok());
    let targets = targets.map(|target| target.display().to_string());
    targets.filter(|target| target.starts_with("socket:") || target.contains("/store.")).collect()
}

/// Runs `child` in a forked process, and asserts that it neither panics nor hangs.
fn in_forked_child(child: impl FnOnce()) {
    // SAFETY: the child ends with `_exit`, and glibc keeps its allocator usable there.
    unsafe {
        let process = libc::fork();
        if process == 0 {
            libc::alarm(120);
            libc::_exit(i32::from(catch_unwind(AssertUnwindSafe(child)).is_err()));
        }
        let mut status = -1;
        assert_eq!(libc::waitpid(process, &raw mut status, 0), process);
        assert_eq!(status, 0, "the child has failed");
    }
}

/// Checks that a child releases the descriptors of its parent's members, and can run its own.
fn fork_beside_running_members() {
    const ECHO: Method<u32, u32> = Method::new("echo");
    let builder = |kind| Channel::builder(config(kind)).serve(ECHO, |_, n| async move { Ok(n) });
    // These start the threads that all members of a process share.
    let exercise = |from: &Channel, to: &Channel| {
        assert_eq!(block_on(from.call(to.address(), ECHO, &1)), Ok(1));
        block_on(from.sleep(Duration::from_millis(1)));
    };
    let local = block_on(builder(Kind::InProcess).join("test")).expect("joins");
    exercise(&local, &local);
    let others = sockets_and_store_files();

    let directory = std::env::temp_dir().join(format!("rgroups-fork-{}", std::process::id()));
    let tcp = builder(Kind::Tcp);
    let a = block_on(tcp.clone().voters(1).data_dir(&directory).join("test")).expect("joins");
    let b = block_on(tcp.join("test")).expect("joins");
    let udp = block_on(builder(Kind::Udp).join("test")).expect("joins");
    exercise(&b, &a);
    assert!(sockets_and_store_files().iter().any(|target| target.ends_with("store.redb")));

    in_forked_child(|| {
        rgroups::after_fork();
        assert_eq!(sockets_and_store_files(), others);
        let own = block_on(builder(Kind::InProcess).join("test")).expect("joins");
        exercise(&own, &own);
        block_on(own.close()).expect("leaves");
    });

    // This must do nothing in the parent.
    rgroups::after_fork();
    exercise(&b, &a);
    for channel in [b, a, udp, local] {
        block_on(channel.close()).expect("leaves");
    }
    std::fs::remove_dir_all(directory).expect("removes");
}

/// Returns whether a descriptor of this process is a TCP socket.
fn has_tcp_socket() -> bool {
    (0..256).any(|descriptor| {
        let mut protocol: libc::c_int = 0;
        let mut length = size_of_val(&protocol) as libc::socklen_t;
        let value = (&raw mut protocol).cast();
        // SAFETY: both pointers are valid, and the call fails for anything but a socket.
        unsafe {
            libc::getsockopt(
                descriptor,
                libc::SOL_SOCKET,
                libc::SO_PROTOCOL,
                value,
                &raw mut length,
            );
        }
        protocol == libc::IPPROTO_TCP
    })
}

/// Checks that a child keeps none of the sockets that are being opened or closed during its fork.
fn fork_beside_joining_members() {
    let builder = Channel::builder(config(Kind::Tcp));
    let founder = block_on(builder.clone().join("test")).expect("joins");
    let churn = thread::spawn(move || {
        for _ in 0..100 {
            let member = block_on(builder.clone().join("test")).expect("joins");
            block_on(member.close()).expect("leaves");
        }
    });
    while !churn.is_finished() {
        in_forked_child(|| {
            rgroups::after_fork();
            assert!(!has_tcp_socket());
        });
    }
    churn.join().expect("the members come and go");
    block_on(founder.close()).expect("leaves");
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

    fork_beside_running_members();
    fork_beside_joining_members();
}
