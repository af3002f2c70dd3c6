//! `map`: a member's changes are visible to readers and watchers.

use crate::RGROUPS;
use crate::nodes::node;
use rgroups::{Channel, Config, block_on};
use rgroups_test_support::{CommandOutput, Net, TIMEOUT};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

fn run(net: &Net, words: &[&str]) -> CommandOutput {
    let members = ["--members", "2"];
    net.start("map", "A", &[&["m"], words, &members].concat()).wait(TIMEOUT * 2)
}

fn of_type(ended: &CommandOutput, kind: &str) -> Vec<Value> {
    ended.objects().iter().filter(|o| o["type"] == kind).cloned().collect()
}

fn members_share_a_map(net: &Net, options: &[&str]) {
    let run = |net, words: &[&str]| run(net, &[words, options].concat());
    let mut watching = net.start("map", "W", &[&["m", "watch"], options].concat());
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
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    members_share_a_map(&net, &[]);
}

#[test]
fn members_share_a_map_over_tcp() {
    let net = Net::tcp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    members_share_a_map(&net, &[]);
}

#[test]
fn members_share_a_jgroups_map() {
    members_share_a_map(&Net::udp(RGROUPS), &["--jgroups"]);
}

#[test]
fn entry_with_a_ttl_expires() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    let mut watching = net.start("map", "W", &["m", "watch"]);
    watching.find(TIMEOUT, |v| v["type"] == "watching");
    assert_eq!(run(&net, &["put", "kept", "v"]).code, Some(0));
    assert_eq!(run(&net, &["put", "expiring", "v", "--ttl=300ms"]).code, Some(0));
    assert_eq!(watching.find(TIMEOUT, |v| v["type"] == "removed").1["key"], "expiring");
}

#[test]
fn prefix_restricts_list_and_watch() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    let put = |key| assert_eq!(run(&net, &["put", key, "v"]).code, Some(0));
    ["eu/paris", "us/austin", "int:1"].into_iter().for_each(put);
    let listed = of_type(&run(&net, &["list", "--prefix=eu/"]), "entry");
    assert_eq!(listed.iter().map(|entry| &entry["key"]).collect::<Vec<_>>(), ["eu/paris"]);

    let mut watching = net.start("map", "W", &["m", "watch", "--prefix=eu/"]);
    watching.find(TIMEOUT, |v| v["type"] == "watching");
    ["us/boston", "eu/rome"].into_iter().for_each(put);
    assert_eq!(watching.find(TIMEOUT, |_| true).1["key"], "eu/rome");
}

#[test]
fn values_are_shared_with_typed_maps() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct User {
        name: String,
        visits: u32,
    }

    let net = Net::udp(RGROUPS);
    let settings = net.settings().filter_map(|s| s.strip_prefix("-DUDP.")?.split_once('='));
    let config =
        settings.fold(Config::udp(), |c, (name, value)| c.set("UDP", name, value).unwrap());
    let joining = Channel::builder(config).voters(1).join("demo");
    let ch = block_on(joining).unwrap();
    let users = ch.map::<u64, User>("m");
    block_on(users.put(1, User { name: "Ann".into(), visits: 3 })).unwrap();

    let list: Vec<&str> = ["map", "demo", "m", "list"].into_iter().chain(net.options()).collect();
    assert_eq!(RGROUPS.run(&list).stdout, [r#"1 = {"name":"Ann","visits":3}"#]);
    assert_eq!(run(&net, &["put", "int:2", r#"{"name": "Bo", "visits": 0}"#]).code, Some(0));
    assert_eq!(block_on(users.get(&2)).unwrap(), Some(User { name: "Bo".into(), visits: 0 }));
    block_on(ch.close()).unwrap();
}

#[test]
fn invalid_map_arguments_are_rejected() {
    let net = Net::udp(RGROUPS);
    for words in [
        &["get"][..],
        &["put", "k"],
        &["get", "int:x"],
        &["list", "k"],
        &["list", "--ttl=1s"],
        &["get", "k", "--prefix=k"],
    ] {
        assert_eq!(run(&net, words).code, Some(2), "{words:?}");
    }
    let null = net
        .start("map", "A", &["m", "put", "k", "null:", "--jgroups", "--members=1"])
        .wait(TIMEOUT);
    assert_eq!(null.code, Some(1), "{null:?}");
}
