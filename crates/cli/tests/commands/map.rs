//! `map`: a member's changes are visible to readers and watchers.
//!
//! `Net` holds transport settings that isolate a test's group, and starts `rgroups` subcommands in
//! it. A `Proc` is such a process: `find` waits for a matching line of its JSON output, and `view`
//! for a view of the given members.

use crate::common;

use common::{CommandOutput, Net, TIMEOUT};
use serde_json::{Value, json};

fn run(net: &Net, words: &[&str]) -> CommandOutput {
    let members = ["--members", "2"];
    net.start("map", "A", &[words, &members].concat()).wait(TIMEOUT * 2)
}

fn of_type(ended: &CommandOutput, kind: &str) -> Vec<Value> {
    ended.objects().iter().filter(|o| o["type"] == kind).cloned().collect()
}

fn members_share_a_map(net: &Net) {
    let mut watching = net.start("map", "W", &["watch"]);
    watching.find(TIMEOUT, |v| v["type"] == "watching");

    assert_eq!(run(net, &["put", "colour", "blue"]).code, Some(0));
    assert_eq!(run(net, &["put", "int:1", "long:2"]).code, Some(0));
    watching.find(TIMEOUT, |v| v["type"] == "set" && v["key"] == "colour" && v["value"] == "blue");

    let got = run(net, &["get", "colour"]);
    assert_eq!((got.code, &of_type(&got, "value")[0]["value"]), (Some(0), &json!("blue")));
    let none = run(net, &["get", "1"]);
    assert_eq!((none.code, &of_type(&none, "value")[0]["value"]), (Some(5), &Value::Null));
    let listed = run(net, &["list"]);
    let entries = of_type(&listed, "entry");
    assert_eq!(entries.len(), 2, "{listed:?}");
    assert!(entries.iter().any(|e| e["key"] == 1 && e["value"] == 2), "{entries:?}");

    let deleted = run(net, &["del", "colour"]);
    assert_eq!((deleted.code, &of_type(&deleted, "value")[0]["value"]), (Some(0), &json!("blue")));
    watching.find(TIMEOUT, |v| v["type"] == "removed" && v["key"] == "colour");
}

#[test]
fn members_share_a_map_over_udp() {
    members_share_a_map(&Net::udp());
}

#[test]
fn members_share_a_map_over_tcp() {
    members_share_a_map(&Net::tcp());
}

#[test]
fn invalid_map_arguments_are_rejected() {
    let net = Net::udp();
    for words in [&["get"][..], &["put", "k"], &["get", "int:x"], &["list", "k"]] {
        assert_eq!(net.start("map", "A", words).wait(TIMEOUT).code, Some(2), "{words:?}");
    }
    let null = net.start("map", "A", &["put", "k", "null:"]).wait(TIMEOUT);
    assert_eq!(null.code, Some(1), "{null:?}");
}
