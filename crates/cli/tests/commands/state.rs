//! `state`: transfers a file between two processes.
//!
//! RG0602 means that no member provided a state.

use crate::RGROUPS;
use rgroups_test_support::{Net, TIMEOUT};
use std::path::PathBuf;

const PROTOCOLS: [&str; 3] = ["STATE", "STATE_SOCK", "STATE_TRANSFER"];

/// A temporary file that is removed when dropped.
struct File(PathBuf);

impl File {
    fn new(name: &str) -> File {
        File(std::env::temp_dir().join(format!("rgroups-state-{}-{name}", std::process::id())))
    }

    fn path(&self) -> &str {
        self.0.to_str().expect("a name in ASCII")
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

fn transfer_file(net: &Net, protocol: &str) {
    let source = File::new(&format!("{}-{protocol}-given", net.transport));
    let fetched = File::new(&format!("{}-{protocol}-fetched", net.transport));
    let with = ["--protocol", protocol];
    let content: Vec<u8> = (0..300_000u32).map(|n| (n >> 3) as u8).collect();
    std::fs::write(&source.0, &content).expect("written");
    let mut put = net.start_subcommand(
        &["state", "put"],
        "A",
        &[&[source.path(), "--count", "1"], &with[..]].concat(),
    );
    put.view(TIMEOUT, &["A"]);
    let get =
        net.start_subcommand(&["state", "get"], "B", &[&[fetched.path()], &with[..]].concat());
    let get = get.wait(TIMEOUT);
    assert_eq!(get.code, Some(0), "{}", get.stderr);
    let report = get.object("state");
    assert_eq!((&report["from"], &report["bytes"]), (&"A".into(), &300_000.into()));
    assert!(std::fs::read(&fetched.0).expect("written") == content);
    let put = put.wait(TIMEOUT);
    assert_eq!(put.code, Some(0), "{}", put.stderr);
    assert_eq!(put.object("state")["to"], "B");
}

#[test]
fn udp_file_is_transferred_as_state() {
    for protocol in PROTOCOLS {
        transfer_file(&Net::udp(RGROUPS), protocol);
    }
}

#[test]
fn tcp_file_is_transferred_as_state() {
    for protocol in PROTOCOLS {
        transfer_file(&Net::tcp(RGROUPS), protocol);
    }
}

#[test]
fn state_get_fails_without_another_member() {
    let file = File::new("none");
    let get =
        Net::udp(RGROUPS).start_subcommand(&["state", "get"], "A", &[file.path()]).wait(TIMEOUT);
    assert_eq!(get.code, Some(4), "{}", get.stderr);
    assert!(!file.0.exists());
}

#[test]
fn refusing_state_provider_is_named() {
    let net = Net::udp(RGROUPS);
    let file = File::new("refused");
    let mut a = net.start("recv", "A", &[]);
    a.view(TIMEOUT, &["A"]);
    let get = net.start_subcommand(&["state", "get"], "B", &[file.path()]).wait(TIMEOUT);
    assert_eq!(get.code, Some(4), "{}", get.stderr);
    assert!(get.stderr.contains("error[RG0602]") && get.stderr.contains("A: "), "{}", get.stderr);
}
