//! `node --http`, `status`, `evict`, and the access control of the HTTP server.

use crate::RGROUPS;
use crate::nodes::{LEASE, await_voters, three_nodes};
use crate::up::Up;
use rgroups_test_support::http::{await_response, get, get_json, send};
use rgroups_test_support::{CommandOutput, Net, Proc, TIMEOUT, eventually};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

/// Returns the address of the page that a command has printed.
pub(crate) fn page_url(command: &mut Proc) -> String {
    command.find(TIMEOUT, |v| v["type"] == "page").1["url"].as_str().expect("a URL").to_owned()
}

fn node(net: &Net, name: &str) -> (Proc, String) {
    let args = ["--voters=2", LEASE, "--http=0", "--log-format=json"];
    let mut node = net.start("node", name, &args);
    let url = page_url(&mut node);
    node.find(TIMEOUT, |v| v["type"] == "ready");
    (node, url)
}

fn status(net: &Net, options: &[&str]) -> CommandOutput {
    RGROUPS.run(&[&["status", "demo"], options, &net.options().collect::<Vec<_>>()].concat())
}

fn column(snapshot: &Value, list: &str, field: &str) -> Value {
    snapshot[list].as_array().expect("a list").iter().map(|item| item[field].clone()).collect()
}

#[test]
fn node_serves_health_metrics_and_snapshots() {
    let net = Net::tcp(RGROUPS);
    let (_a, url) = node(&net, "A");
    assert!(url.starts_with("http://127.0.0.1:"), "{url}");
    assert_eq!(get(&format!("{url}healthz")), (200, "live\n".into()));
    assert_eq!(get(&format!("{url}readyz")), (503, "no quorum\n".into()));
    assert_eq!(status(&net, &[]).code, Some(6));

    let (b, _) = node(&net, "B");
    await_response(&format!("{url}readyz"), 200, "ready");
    assert!(get(&format!("{url}metrics")).1.contains("rgroups_view_members{group=\"demo\"} 2\n"));
    let (served, printed) = (get_json(&format!("{url}api/v1/cluster")), status(&net, &["--json"]));
    assert_eq!(printed.code, Some(0), "{printed:?}");
    assert_eq!(column(&served, "members", "name"), json!(["A", "B"]));
    for field in ["agreement", "headline", "groups", "timeline"] {
        assert_eq!(served[field], printed.object("status")[field]);
    }
    assert_eq!(send("POST", &format!("{url}api/v1/actions"), &[], "{}").0, 404, "read-only");

    let address = url.trim_start_matches("http://").trim_end_matches('/');
    // Idle connections do not lock out other clients.
    let _idle: Vec<_> = (0..200).map(|_| TcpStream::connect(address).unwrap()).collect();
    let mut events = TcpStream::connect(address).unwrap();
    events.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(events, "GET /api/v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    // Nor do they displace a response in progress.
    events.peek(&mut [0]).unwrap();
    let _later: Vec<_> = (0..200).map(|_| TcpStream::connect(address).unwrap()).collect();
    let long = "a".repeat(100_000);
    assert_ne!(send("GET", &format!("{url}healthz"), &[("Cookie", &long)], "").0, 200);
    b.signal("TERM");
    assert_eq!(b.wait(TIMEOUT).code, Some(143));
    let mut lines = BufReader::new(events).lines().map(Result::unwrap).take(200);
    assert!(lines.any(|line| line.starts_with("data: {") && line.contains("B left")));
}

#[test]
fn monitor_port_serves_no_snapshot() {
    let mut node = Net::tcp(RGROUPS).start("node", "A", &["--voters=1", "--http-monitor=0"]);
    let (_, line) = node.find(TIMEOUT, |v| v["type"] == "monitor");
    let url = line["url"].as_str().unwrap();
    for (path, text) in [
        ("healthz", "live"),
        ("readyz", "ready"),
        ("metrics", "rgroups_joined{group=\"demo\"} 1\n"),
    ] {
        await_response(&format!("{url}{path}"), 200, text);
    }
    for path in ["", "api/v1", "api/v1/cluster", "api/v1/events"] {
        assert_eq!(get(&format!("{url}{path}")).0, 404, "{path}");
    }
}

#[test]
fn joining_node_exports_metrics() {
    // Discovery cannot use this directory, so the node never founds a group.
    let line = "--json node a\"b --voters=1 --http-monitor=0 --discovery=file:///dev/null/x --insecure \
                -DTCP.bind_addr=127.0.0.1 -DTCP.bind_port=0";
    let mut node = RGROUPS.start(&line.split(' ').collect::<Vec<_>>());
    let (_, line) = node.find(TIMEOUT, |v| v["type"] == "monitor");
    let url = line["url"].as_str().unwrap();
    let (status, metrics) = get(&format!("{url}metrics"));
    assert_eq!(status, 200);
    assert!(metrics.contains("\nrgroups_joined{group=\"a\\\"b\"} 0\n"), "{metrics}");
    assert_eq!(get(&format!("{url}readyz")), (503, "joining\n".into()));
}

#[test]
fn evicted_node_logs_the_reason_and_exits() {
    let net = Net::udp(RGROUPS);
    let [(a, _), (_b, _), (_c, _)] = ["A", "B", "C"].map(|name| node(&net, name));
    let evict = net.start("evict", "admin", &["A", "--reason", "disk \x1b[2J full"]).wait(TIMEOUT);
    assert_eq!((evict.code, &evict.object("evicted")["acknowledged"]), (Some(0), &json!(true)));
    let ended = a.wait(TIMEOUT);
    assert_eq!(ended.code, Some(1));
    let log: Vec<Value> = ended.stderr.lines().map(|l| serde_json::from_str(l).expect(l)).collect();
    let last = log.last().unwrap();
    assert_eq!(last["code"], "RG0315");
    assert_eq!(last["message"], r"this member was evicted by admin: disk \u{1b}[2J full");

    let text = status(&net, &[]).stdout.join("\n");
    assert!(text.contains("All 2 members agree on view"), "{text}");
    assert!(text.contains(r"A removed: evicted by admin: disk \u{1b}[2J full"), "{text}");
    assert_eq!(net.start("evict", "admin", &["A"]).wait(TIMEOUT).code, Some(1));
}

#[test]
fn frozen_member_is_evicted_by_name() {
    let net = Net::udp(RGROUPS);
    let evict = |name| net.start("evict", "admin", &[name]).wait(TIMEOUT);
    assert_eq!(evict("C").code, Some(4), "there is no cluster yet");
    let patient = ["-DFD_ALL3.timeout=60s"];
    let [_a, _b, mut c] = ["A", "B", "C"].map(|name| crate::nodes::node(&net, name, "3", &patient));
    await_voters(&mut c, &["A", "B", "C"]);
    c.signal("STOP");
    let ended = evict("C");
    assert_eq!(ended.code, Some(5), "{ended:?}");
    let text = status(&net, &[]).stdout.join("\n");
    assert!(text.contains("C removed: evicted by admin"), "{text}");
    assert!(text.contains(": available, leader ") && text.contains("voters [A, B]"), "{text}");
}

#[test]
fn status_names_a_missing_voter_and_fails_if_that_lasts() {
    let net = Net::udp(RGROUPS);
    let [_first, _second, mut third] = three_nodes(&net);
    let text = || status(&net, &[]).stdout.join("\n");
    let is_complete = || {
        let text = text();
        text.contains("3 of 3 reachable") && !text.contains("DEGRADED")
    };
    assert!(eventually(TIMEOUT, is_complete), "{}", text());

    third.kill();
    let shortage = "voter N3 is missing, and one more failure stops the store";
    let note = format!("; DEGRADED: {shortage}");
    assert!(eventually(TIMEOUT, || text().contains(&note)), "{}", text());
    let problem = format!("! The store is degraded (RG0921): {shortage}");
    assert!(eventually(TIMEOUT * 2, || text().contains(&problem)), "{}", text());
    assert_eq!(status(&net, &[]).code, Some(6));
}

#[test]
fn actions_need_the_token_and_the_same_origin() {
    let mut up = Up::start(&Net::udp(RGROUPS), "token", &["--nodes=1", "--http=0"]);
    let page = page_url(&mut up.proc);
    let (url, token) = page.split_once("#token=").unwrap();
    up.view("A", &["A"]);
    let bearer = format!("Bearer {token}");
    let (json, authorized) = (("Content-Type", "application/json"), ("Authorization", &*bearer));
    let kill = |headers: &[(&str, &str)]| {
        send("POST", &format!("{url}api/v1/actions"), headers, r#"{"action":"kill","member":"A"}"#)
            .0
    };
    assert_eq!(kill(&[json]), 401);
    assert_eq!(kill(&[json, ("Authorization", &bearer[..bearer.len() - 1])]), 401);
    assert_eq!(kill(&[json, authorized, ("Origin", "http://evil.example")]), 403);
    assert_eq!(kill(&[json, authorized, ("Origin", "null")]), 403);
    let rebound = [("Host", "evil.example"), ("Origin", "http://evil.example")];
    assert_eq!(kill(&[&[json, authorized], &rebound[..]].concat()), 421);
    assert_eq!(send("GET", &format!("{url}api/v1/cluster"), &rebound, "").0, 421);
    for body in [r#"{"action":"partition","groups":[]}"#, r#"{"action":"add","member":"--help"}"#] {
        assert_eq!(send("POST", &format!("{url}api/v1/actions"), &[json, authorized], body).0, 409);
    }
    assert_eq!(up.ctl_ok(&["status"])["data"][0]["state"], "member");
    assert_eq!(kill(&[json, authorized, ("Origin", url.trim_end_matches('/'))]), 200);
    assert_eq!(kill(&[json, authorized]), 409);
}
