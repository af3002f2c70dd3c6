//! `node`, `quorum` and `--quorum`: the partition policy of the commands.

use crate::common::{CommandOutput, Net, Proc, TIMEOUT, run};
use crate::nodes::{error, node, three_nodes};
use serde_json::json;
use std::time::{Duration, Instant};

fn increment(net: &Net, options: &[&str]) -> CommandOutput {
    net.start("counter", "C", &[&["tickets", "add"], options].concat()).wait(TIMEOUT)
}

#[test]
fn node_without_a_policy_names_both_choices() {
    let ended = run(&["--json", "node", "demo"]);
    assert_eq!(ended.code, Some(2), "{ended:?}");
    let message = error(&ended);
    assert!(message.contains("--quorum N") && message.contains("--quorum none"), "{message}");
    for invalid in ["0", "65", "all"] {
        assert_eq!(run(&["node", "demo", "--quorum", invalid]).code, Some(2), "{invalid}");
    }
}

#[test]
fn commands_without_voters_name_both_choices() {
    let commands: [(&[&str], &[&str], i32); 5] = [
        (&["lock", "run"], &["l", "--", "true"], 123),
        (&["lock", "status"], &["l"], 4),
        (&["counter"], &["c", "get"], 4),
        (&["map"], &["m", "list"], 4),
        (&["quorum"], &[], 4),
    ];
    let net = Net::udp();
    let started =
        commands.map(|(words, args, code)| (net.start_subcommand(words, "A", args), code));
    for (command, code) in started {
        let ended = command.wait(TIMEOUT);
        assert_eq!(ended.code, Some(code), "{ended:?}");
        let message = error(&ended);
        assert!(message.contains("`rgroups node demo --quorum N`"), "{message}");
        assert!(message.contains("`--quorum none`"), "{message}");
    }
}

#[test]
fn command_with_a_quorum_waits_for_voters_and_does_not_vote() {
    let net = Net::udp();
    let alone = increment(&net, &["--quorum=1", "--timeout=4s"]);
    assert_eq!(alone.code, Some(4), "{alone:?}");
    assert!(error(&alone).contains("waiting for voters"), "{alone:?}");

    let waiting = net.start("counter", "C", &["tickets", "add", "--quorum=1"]);
    let deadline = Instant::now() + TIMEOUT;
    while !waiting.stderr().contains("waiting up to 60s for voters") {
        assert!(Instant::now() < deadline, "{}", waiting.stderr());
        std::thread::sleep(Duration::from_millis(10));
    }
    let _node = node(&net, "N", "1", &[]);
    assert_eq!(waiting.wait(TIMEOUT).object("counter")["value"], 1);
}

#[test]
fn quorum_none_yields_to_the_quorum_of_the_group() {
    let net = Net::udp();
    let _node = node(&net, "N", "1", &[]);
    assert_eq!(increment(&net, &[]).object("counter")["value"], 1);
    let ended = increment(&net, &["--quorum=none"]);
    assert_eq!(ended.object("counter")["value"], 2);
    assert!(ended.stderr.contains("joined as a non-voter"), "{ended:?}");
    assert!(!ended.stderr.contains("vanishes"), "{ended:?}");
}

#[test]
fn split_brain_value_is_volatile_without_a_node() {
    let net = Net::udp();
    let args: Vec<&str> =
        ["counter", "demo", "tickets", "add", "5"].into_iter().chain(net.options()).collect();
    let alone = Proc::start_with_env(&args, &[("RGROUPS_QUORUM", "none")]).wait(TIMEOUT);
    assert_eq!(alone.stdout, ["5"], "{alone:?}");
    assert!(alone.stderr.contains("vanishes when the last member exits"), "{alone:?}");

    let _node = node(&net, "N", "none", &[]);
    let held = increment(&net, &["--quorum=none"]);
    assert_eq!(held.object("counter")["value"], 1);
    assert!(!held.stderr.contains("vanishes"), "{held:?}");
    let expecting_more = increment(&net, &["--quorum=2"]);
    assert_eq!(expecting_more.object("counter")["value"], 2);
    assert!(expecting_more.stderr.contains("split brain accepted"), "{expecting_more:?}");
}

#[test]
fn nodes_report_their_quorum_and_leave_on_a_signal() {
    let net = Net::udp();
    let [mut first, second, third] = three_nodes(&net);
    first.view(TIMEOUT, &["N1", "N2", "N3"]);
    assert_eq!(increment(&net, &[]).object("counter")["value"], 1);

    third.signal("TERM");
    assert_eq!(third.wait(TIMEOUT).code, Some(143));
    assert_eq!(increment(&net, &[]).object("counter")["value"], 2);

    second.signal("INT");
    assert_eq!(second.wait(TIMEOUT).code, Some(130));
    first.find(TIMEOUT, |v| v["availability"] == "no_quorum" && v["voters"] == json!(["N1"]));
    let refused = increment(&net, &["--within=500ms"]);
    assert!(error(&refused).contains("1 of the 2 required voters (N1)"), "{refused:?}");
    assert_eq!(net.start("quorum", "Q", &[]).wait(TIMEOUT).code, Some(6));
}

#[test]
fn quorum_is_shown_and_changed() {
    let net = Net::udp();
    let _nodes = three_nodes(&net);
    let args: Vec<&str> = ["quorum", "demo"].into_iter().chain(net.options()).collect();
    assert_eq!(run(&args).stdout, ["available, quorum 2, voters [N1, N2, N3]"]);
    let unfit = net.start("quorum", "Q", &["1"]).wait(TIMEOUT);
    assert!(error(&unfit).contains("allows a quorum of 2 to 3"), "{unfit:?}");
    let changed = net.start("quorum", "Q", &["3"]).wait(TIMEOUT);
    assert_eq!((changed.code, &changed.object("quorum")["quorum"]), (Some(0), &json!(3)));
}
