//! `serve` and `request`: a program handles RPCs, and the output has a result row for each member.
//!
//! RG0806 means that the member has no such method, and RG0807 that its handler failed. Exit code 5
//! means partial success.

use crate::RGROUPS;
use rgroups_test_support::{CommandOutput, Net, Proc, TIMEOUT, names};
use serde_json::Value;

/// Returns the result rows of a request with their member names.
fn rows(ended: &CommandOutput) -> Vec<(String, Value)> {
    let objects = ended.objects();
    let rows = objects.iter().filter(|o| o["type"] == "row");
    rows.map(|o| (o["member"].as_str().unwrap_or_default().to_owned(), o.clone())).collect()
}

fn start_server(net: &Net, name: &str, view: &[&str], extra_args: &[&str]) -> Proc {
    let mut p = net.start("serve", name, extra_args);
    p.view(TIMEOUT, view);
    p
}

fn request(net: &Net, extra_args: &[&str]) -> CommandOutput {
    net.start("request", "A", extra_args).wait(TIMEOUT * 2)
}

fn serve_and_request(net: &Net) {
    let mut b = start_server(net, "B", &["B"], &["greet", "--", "echo", "hello from B to"]);
    let _c =
        start_server(net, "C", &["B", "C"], &["greet", "--", "sh", "-c", "echo no >&2; exit 3"]);
    b.view(TIMEOUT, &["B", "C"]);

    let all = request(net, &["greet", "you", "--members", "3"]);
    assert_eq!(all.code, Some(5), "{all:?}");
    let mut of_all = rows(&all);
    of_all.sort_by(|a, b| a.0.cmp(&b.0));
    let [(first, reply), (second, failure)] = &of_all[..] else { panic!("two rows: {all:?}") };
    assert_eq!((first.as_str(), &reply["value"]), ("B", &"hello from B to you".into()));
    assert_eq!((second.as_str(), &failure["error"]["message"]), ("C", &"no".into()));
    assert_eq!(failure["error"]["code"], "RG0807");

    let one = request(net, &["greet", "you", "int:7", "--to", "B", "--members", "3"]);
    assert_eq!(one.code, Some(0), "{one:?}");
    let [(name, row)] = &rows(&one)[..] else { panic!("one row: {one:?}") };
    assert_eq!((name.as_str(), &row["value"]), ("B", &"hello from B to you 7".into()));
    let expected = "hello from B to you 7";
    b.find(TIMEOUT, |v| v["type"] == "served" && v["value"] == expected);

    let unknown = request(net, &["absent", "--to", "B", "--members", "3"]);
    assert_eq!(unknown.code, Some(5), "{unknown:?}");
    assert_eq!(rows(&unknown)[0].1["error"]["code"], "RG0806");
}

#[test]
fn request_reports_each_members_reply_over_udp() {
    serve_and_request(&Net::udp(RGROUPS));
}

#[test]
fn request_reports_each_members_reply_over_tcp() {
    serve_and_request(&Net::tcp(RGROUPS));
}

#[test]
fn invalid_typed_argument_exits_with_2() {
    let ended = request(&Net::udp(RGROUPS), &["m", "int:x"]);
    assert_eq!(ended.code, Some(2), "{ended:?}");
}

#[test]
fn administrative_commands_are_neither_targets_nor_in_views() {
    let net = Net::udp(RGROUPS);
    let greet = ["greet", "--", "echo", "hello"];
    let mut server = start_server(&net, "B", &["B"], &greet);
    let mut tap = net.start("recv", "T", &["--administrative"]);
    tap.view(TIMEOUT, &["B", "T"]);

    let all = request(&net, &["greet"]);
    assert_eq!((all.code, rows(&all).len()), (Some(0), 1), "{all:?}");
    let nobody = request(&net, &["greet", "--role=worker"]);
    assert_eq!(nobody.code, Some(1), "{nobody:?}");
    assert!(crate::nodes::error(&nobody).contains("worker"), "{nobody:?}");

    let _second = start_server(&net, "C", &["B", "C"], &greet);
    let (_, next) = server.find(TIMEOUT, |v| v["type"] == "view");
    assert_eq!(names(&next), ["B", "C"]);
}
