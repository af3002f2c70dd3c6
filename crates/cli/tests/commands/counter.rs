//! `counter`: a value persists across processes while at least one member holds it.
//!
//! `Net` holds transport settings that isolate a test's group, and starts `rgroups` subcommands in
//! it. A `Proc` is such a process: `find` waits for a matching line of its JSON output, and `view`
//! for a view of the given members. Exit code 6 means that a compare-and-swap failed, and RG0902
//! that a counter operation timed out.

use crate::common;

use common::{CommandOutput, Net, Proc, TIMEOUT};

fn start(net: &Net, name: &str, extra_args: &[&str]) -> Proc {
    let mut args = vec!["--json", "counter", "tickets"];
    args.extend(extra_args);
    args.extend(["-n", name]);
    args.extend(net.options());
    Proc::start(&args)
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

fn counter_persists_across_processes(net: &Net) {
    let mut watcher = start(net, "A", &["watch", "--every", "100ms"]);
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
        let ended = counter(net, words);
        assert_eq!((value(&ended), ended.code), (after, Some(code)), "{words:?}: {ended:?}");
    }
    watcher.find(TIMEOUT, |v| v["type"] == "counter" && v["value"] == 100);
}

#[test]
fn counter_persists_across_processes_over_udp() {
    counter_persists_across_processes(&Net::udp());
}

#[test]
fn counter_persists_across_processes_over_tcp() {
    counter_persists_across_processes(&Net::tcp());
}

#[test]
fn coordinator_without_counter_causes_a_timeout() {
    let net = Net::udp();
    let mut args = vec!["--json", "view", "shared", "--follow", "-n", "A"];
    args.extend(net.options());
    let mut other = Proc::start(&args);
    other.view(TIMEOUT, &["A"]);
    let ended = counter(&net, &["add", "1", "--within", "1s"]);
    assert_eq!(ended.code, Some(1), "{ended:?}");
    let error = &ended.objects()[0]["error"];
    assert_eq!(error["code"], "RG0902", "{error}");
    assert!(error["message"].as_str().is_some_and(|m| m.contains("tickets")), "{error}");
}

#[test]
fn invalid_counter_arguments_exit_with_2() {
    for words in [&["add", "five"][..], &["cas", "1"], &["get", "1"], &["double"]] {
        let ended = start(&Net::udp(), "B", words).wait(TIMEOUT);
        assert_eq!(ended.code, Some(2), "{words:?}: {ended:?}");
    }
}
