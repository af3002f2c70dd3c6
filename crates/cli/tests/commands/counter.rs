//! `counter`: a value persists across processes while a node, or with `--jgroups` any member, holds it.
//!
//! Exit code 6 means that a compare-and-swap failed, and RG0902 that an operation timed out.

use crate::RGROUPS;
use crate::nodes::node;
use rgroups_test_support::{CommandOutput, Net, Proc, TIMEOUT};

fn start(net: &Net, name: &str, extra_args: &[&str]) -> Proc {
    let mut args = vec!["--json", "counter", "demo", "tickets"];
    args.extend(extra_args);
    args.extend(["-n", name]);
    args.extend(net.options());
    RGROUPS.start(&args)
}

fn counter(net: &Net, extra_args: &[&str]) -> CommandOutput {
    let mut all = extra_args.to_vec();
    all.extend(["--members", "2"]);
    start(net, "B", &all).wait(TIMEOUT * 2)
}

/// Returns the value that the command printed.
fn value(ended: &CommandOutput) -> i64 {
    ended.objects()[0]["value"].as_i64().unwrap_or_else(|| panic!("{ended:?}"))
}

fn counter_persists_across_processes(net: &Net, options: &[&str]) {
    let mut watcher = start(net, "A", &[&["watch", "--every", "100ms"], options].concat());
    watcher.find(TIMEOUT, |v| v["type"] == "counter" && v["value"] == 0);

    for (words, after, code) in [
        (&["add", "5"][..], 5, 0),
        (&["add", "-7"][..], -2, 0),
        (&["cas", "-2", "40"][..], 40, 0),
        (&["cas", "-2", "50"][..], 40, 6),
        (&["add"][..], 41, 0),
        (&["set", "100"][..], 100, 0),
        (&["get"][..], 100, 0),
    ] {
        let ended = counter(net, &[words, options].concat());
        assert_eq!((value(&ended), ended.code), (after, Some(code)), "{words:?}: {ended:?}");
    }
    watcher.find(TIMEOUT, |v| v["type"] == "counter" && v["value"] == 100);
}

#[test]
fn counter_persists_across_processes_over_udp() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    counter_persists_across_processes(&net, &[]);
}

#[test]
fn counter_persists_across_processes_over_tcp() {
    let net = Net::tcp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    counter_persists_across_processes(&net, &[]);
}

#[test]
fn jgroups_counter_persists_across_processes() {
    counter_persists_across_processes(&Net::udp(RGROUPS), &["--jgroups"]);
}

#[test]
fn jgroups_counter_names_a_coordinator_without_counter() {
    let net = Net::udp(RGROUPS);
    let mut other = net.start("chat", "A", &[]);
    other.view(TIMEOUT, &["A"]);
    let ended = counter(&net, &["add", "1", "--timeout=1s", "--jgroups"]);
    assert_eq!(ended.code, Some(1), "{ended:?}");
    let error = &ended.objects()[0]["error"];
    assert_eq!(error["code"], "RG0902", "{error}");
    let message = error["message"].as_str().unwrap();
    assert!(
        message.contains("tickets") && message.contains("waiting for coordinator A"),
        "{message}"
    );
}

#[test]
fn lone_jgroups_counter_fails_unless_that_is_allowed() {
    for (args, code) in [(&["add", "--jgroups"][..], 4), (&["add", "--jgroups", "--members=1"], 0)]
    {
        let ended = start(&Net::tcp(RGROUPS), "A", args).wait(TIMEOUT);
        assert_eq!(ended.code, Some(code), "{ended:?}");
    }
}

#[test]
fn invalid_counter_arguments_exit_with_2() {
    for words in [&["add", "five"][..], &["cas", "1"], &["get", "1"], &["double"]] {
        let ended = start(&Net::udp(RGROUPS), "B", words).wait(TIMEOUT);
        assert_eq!(ended.code, Some(2), "{words:?}: {ended:?}");
    }
}
