//! Interactive use: a command exits on a signal while it waits for input.
#![cfg(unix)]

use crate::RGROUPS;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// Starts a lone `chat` member whose standard input stays open and empty.
fn chat(mcast_port: &str) -> Child {
    let mut child = Command::new(RGROUPS.path)
        .args(["chat", "alone", "-n", "A", "-D", "UDP.bind_addr=127.0.0.1", "-D", mcast_port])
        .args(["--transport", "udp"])
        .args(["-D", "GMS.join_timeout=100ms", "-D", "PING.join_wait=100ms"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the command starts");
    let mut first = String::new();
    let out = child.stdout.as_mut().expect("stdout is piped");
    BufReader::new(out).read_line(&mut first).expect("the command prints its view");
    assert!(first.contains("[A|0]"), "{first}");
    child
}

fn wait_for_exit(child: &mut Child, timeout: Duration) -> Option<ExitStatus> {
    let began = Instant::now();
    while began.elapsed() < timeout {
        if let Some(status) = child.try_wait().expect("the child can be polled") {
            return Some(status);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    None
}

#[test]
fn a_signal_ends_a_chat_that_waits_for_a_line() {
    let mut child = chat("UDP.mcast_port=45711");
    let signalled = Command::new("kill").args(["-TERM", &child.id().to_string()]).status();
    assert!(signalled.expect("kill runs").success());
    let status = wait_for_exit(&mut child, Duration::from_secs(10));
    let _ = child.kill();
    assert_eq!(status.and_then(|s| s.code()), Some(143));
}
