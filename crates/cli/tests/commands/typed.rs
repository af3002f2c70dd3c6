//! `send`, `recv` and `request` exchange JSON with the typed topics and methods of a library member.

use crate::RGROUPS;
use bytes::Bytes;
use rgroups::codec::Raw;
use rgroups::rpc::Method;
use rgroups::topic::{Item, Subscription};
use rgroups::{Channel, ChannelBuilder, Config, Headers, block_on};
use rgroups_test_support::{CommandOutput, Net, Proc, TIMEOUT, eventually};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    item: String,
    quantity: u32,
}

#[derive(Debug, Serialize, Deserialize)]
enum OrderError {
    OutOfStock { available: u32 },
}

const RESERVE: Method<Order, (u32, Option<String>), OrderError> = Method::new("reserve");
const APPLES: &str = r#"{"item": "apple", "quantity": 3}"#;

pub(crate) fn builder(net: &Net, name: &str) -> ChannelBuilder {
    let settings = net.settings().filter_map(|s| s.strip_prefix("-DUDP.")?.split_once('='));
    let config = settings.fold(Config::udp(), |c, (name, value)| {
        c.set("UDP", name, value).expect("a valid setting")
    });
    Channel::builder(config).name(name)
}

/// Joins as B, with a subscription to `orders`.
fn subscriber(net: &Net) -> (Channel, Subscription<Order>) {
    let mut builder = builder(net, "B");
    let orders = builder.subscribe::<Order>("orders");
    (block_on(builder.join("demo")).expect("joined"), orders)
}

/// Waits for the next item and acknowledges it.
fn consume(orders: &mut Subscription<Order>) -> Item<Order> {
    let mut item = None;
    eventually(TIMEOUT, || {
        item = orders.try_next();
        item.is_some()
    });
    orders.ack();
    item.expect("an item")
}

fn send(net: &Net, args: &[&str]) -> Proc {
    net.start("send", "A", &[&["--topic=orders", "--members=2"], args].concat())
}

/// Starts a command with text output.
fn start_text(net: &Net, args: &[&str]) -> Proc {
    let args: Vec<&str> = args.iter().copied().chain(net.options()).collect();
    RGROUPS.start(&args)
}

#[track_caller]
fn assert_status(ended: &CommandOutput, code: i32, status: &str) {
    assert_eq!(ended.code, Some(code), "{ended:?}");
    let summary = ended.object("summary");
    assert_eq!(summary["recipients"].as_array().map(Vec::len), Some(1), "{summary}");
    assert_eq!(summary["recipients"][0]["status"], status, "{summary}");
}

#[test]
fn send_publishes_lines_with_headers_as_an_administrative_member() {
    let net = Net::udp(RGROUPS);
    let (ch, mut orders) = subscriber(&net);
    let mut sender = send(&net, &["--header", "query=a=b"]);
    for _ in 0..2 {
        sender.write(APPLES);
        sender.write("");
        let message = consume(&mut orders).into_message().unwrap();
        assert_eq!(message.value, Order { item: "apple".into(), quantity: 3 });
        assert_eq!(message.headers.get("query"), Some("a=b"));
    }
    assert_eq!(ch.view().members(), [ch.address()]);
    sender.close_input();
    assert_status(&sender.wait(TIMEOUT), 0, "confirmed");
}

#[test]
fn send_fails_if_the_subscriber_cannot_decode_the_value() {
    let net = Net::udp(RGROUPS);
    let (_ch, mut orders) = subscriber(&net);
    let sender = send(&net, &["--", "7"]);
    assert!(matches!(consume(&mut orders), Item::Gap(_)));
    assert_status(&sender.wait(TIMEOUT), 5, "failed");
}

#[test]
fn only_the_deliver_level_waits_for_the_subscriber() {
    let net = Net::udp(RGROUPS);
    let (_ch, mut orders) = subscriber(&net);
    for level in ["--ack=receive", "--ack=contiguous"] {
        assert_status(&send(&net, &[level, "--", APPLES]).wait(TIMEOUT), 0, "confirmed");
    }
    let unconfirmed = send(&net, &["--ack=none", "--", APPLES]).wait(TIMEOUT);
    assert_eq!(unconfirmed.code, Some(0), "{unconfirmed:?}");
    assert_eq!(unconfirmed.object("summary")["confirmed"], false);
    assert_status(&send(&net, &["--timeout=1s", "--", APPLES]).wait(TIMEOUT), 5, "timed_out");
    for _ in 0..4 {
        assert!(matches!(consume(&mut orders), Item::Message(_)));
    }
}

#[test]
fn send_reports_that_no_member_is_subscribed() {
    let net = Net::udp(RGROUPS);
    let _ch = block_on(builder(&net, "B").join("demo")).unwrap();
    let to_all = send(&net, &["--", APPLES]).wait(TIMEOUT);
    assert_status(&to_all, 4, "not_subscribed");
    assert!(to_all.stderr.contains("no member is subscribed"), "{to_all:?}");
    let allowed = send(&net, &["--allow-no-receivers", "--", APPLES]).wait(TIMEOUT);
    assert_status(&allowed, 0, "not_subscribed");
    let unacknowledged = send(&net, &["--ack=none", "--", APPLES]).wait(TIMEOUT);
    assert_eq!(unacknowledged.code, Some(4), "{unacknowledged:?}");
    let to_one = send(&net, &["--to=B", "--", APPLES]).wait(TIMEOUT);
    assert_status(&to_one, 5, "not_subscribed");
    assert!(to_one.stderr.contains("is not subscribed"), "{to_one:?}");
}

#[test]
fn recv_shows_values_headers_and_gaps() {
    let net = Net::udp(RGROUPS);
    let ch = block_on(builder(&net, "B").join("demo")).unwrap();
    let mut as_json = net.start("recv", "J", &["--topic=t", "--count=2"]);
    as_json.find(TIMEOUT, |v| v["type"] == "view");
    let as_text = start_text(&net, &["recv", "demo", "--topic=t", "--count=2"]);
    assert!(eventually(TIMEOUT, || as_text.stderr().contains("** view")));
    assert_eq!(ch.view().members(), [ch.address()]);

    let binary = BTreeMap::from([(7u8, Bytes::from_static(b"\x0a\xff"))]);
    block_on(ch.topic::<BTreeMap<u8, Bytes>>("t").publish(&binary)).unwrap();
    let truncated = Bytes::from_static(b"\x82\x01");
    block_on(ch.topic::<Bytes>("t").with_codec::<Raw>().publish(&truncated)).unwrap();
    let strings = ch.topic::<String>("t").with_headers(Headers::new().with("id", "\x1b"));
    let control_sequence = "\u{9b}2J".to_owned();
    block_on(strings.publish(&control_sequence)).unwrap();

    let mut items = as_json.wait(TIMEOUT).objects();
    items.retain(|v| v["type"] != "view");
    assert_eq!(items[0]["value"], json!({"7": "bytes:0aff"}));
    assert_eq!(items[1]["reason"], "decode");
    assert_eq!(items[2]["headers"], json!({"id": "\x1b"}));
    let text = as_text.wait(TIMEOUT);
    assert_eq!(text.stdout, [r#"[B] {"7":"bytes:0aff"}"#, r#"[B id=\u{1b}] "\u009b2J""#]);
    assert!(text.stderr.contains("** gap: "), "{text:?}");
}

#[test]
fn recv_warns_of_a_wildcard() {
    let net = Net::tcp(RGROUPS);
    for (topic, warns) in [("--topic=room/*", true), ("--topic=room/1", false)] {
        let receiver = start_text(&net, &["recv", "demo", topic]);
        assert!(eventually(TIMEOUT, || receiver.stderr().contains("** view")));
        assert_eq!(receiver.stderr().contains("use --prefix"), warns, "{}", receiver.stderr());
    }
}

#[test]
fn recv_with_a_prefix_names_the_topic_of_each_message() {
    let net = Net::tcp(RGROUPS);
    let mut as_json = net.start("recv", "J", &["--prefix=room/", "--count=2"]);
    as_json.find(TIMEOUT, |v| v["type"] == "view");
    let as_text = start_text(&net, &["recv", "demo", "--prefix=room/", "--count=2"]);
    assert!(eventually(TIMEOUT, || as_text.stderr().contains("** view")));
    for (args, code) in [
        (&["--topic=room/1"][..], 0),
        (&["--topic=rooms"], 4),
        (&["--topic=room/\x1b", "--broadcast"], 0),
    ] {
        let sent = net.start("send", "A", &[args, &["--", "7"]].concat()).wait(TIMEOUT);
        assert_eq!(sent.code, Some(code), "{sent:?}");
    }
    let mut messages = as_json.wait(TIMEOUT).objects();
    messages.retain(|v| v["type"] == "message");
    assert_eq!([&messages[0]["topic"], &messages[1]["topic"]], ["room/1", "room/\x1b"]);
    assert_eq!(as_text.wait(TIMEOUT).stdout, ["room/1 [A] 7", r"room/\u{1b} [A] 7"]);
}

#[test]
fn send_reaches_recv_with_and_without_a_topic() {
    for route in [&["--topic=t"][..], &[]] {
        let net = Net::tcp(RGROUPS);
        let mut receiver = net.start("recv", "B", &[route, &["--count=1"]].concat());
        receiver.find(TIMEOUT, |v| v["type"] == "view");
        let args = [route, &["--members=2", "--header=id=1", "--", APPLES]].concat();
        let sent = net.start("send", "A", &args).wait(TIMEOUT);
        assert_status(&sent, 0, "confirmed");
        let received = receiver.wait(TIMEOUT);
        assert_eq!(received.object("message")["headers"], json!({"id": "1"}));
        assert_eq!(received.object("summary")["sha256"], sent.object("summary")["sha256"]);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn recv_does_not_acknowledge_a_value_that_it_cannot_write() {
    let net = Net::udp(RGROUPS);
    let mut receiver = net.start("recv", "B", &["--topic=orders", "--out=/dev/full"]);
    receiver.find(TIMEOUT, |v| v["type"] == "view");
    let sent = send(&net, &["--", APPLES]).wait(TIMEOUT);
    assert_eq!(sent.code, Some(5), "{sent:?}");
}

#[test]
fn request_calls_a_typed_method_on_a_role() {
    let net = Net::udp(RGROUPS);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = builder(&net, "B").role("stock").serve(RESERVE, |caller, order| async move {
        if order.quantity > 5 {
            return Err(OrderError::OutOfStock { available: 5 });
        }
        Ok((order.quantity, caller.headers.get("tenant").map(str::to_owned)))
    });
    let _server = runtime.block_on(server.join("demo")).unwrap();
    let _other = runtime.block_on(builder(&net, "C").join("demo")).unwrap();

    let args =
        ["request", "demo", "reserve", "--role=stock", "--header=tenant=x", "--data", APPLES];
    let reserved = start_text(&net, &args).wait(TIMEOUT);
    assert_eq!(reserved.code, Some(0), "{reserved:?}");
    assert_eq!(reserved.stdout, [r#"B  [3,"x"]"#]);

    let too_many = r#"--data={"item": "apple", "quantity": 9}"#;
    let refused = net.start("request", "A", &["reserve", "--role=stock", too_many]).wait(TIMEOUT);
    assert_eq!(refused.code, Some(5), "{refused:?}");
    assert_eq!(refused.object("row")["error"]["value"], json!({"OutOfStock": {"available": 5}}));

    let nobody = net.start("request", "A", &["reserve", "--role=web", too_many]).wait(TIMEOUT);
    assert_eq!(nobody.code, Some(1), "{nobody:?}");
    assert!(nobody.stderr.contains(r#"no member to call with role "web""#), "{nobody:?}");
}

#[test]
fn invalid_input_is_a_usage_error_that_names_its_origin() {
    for (command, expected) in [
        ("send demo --topic=t -- apple", "the message is not valid JSON"),
        ("send demo --topic=t --header=id", "expected NAME=VALUE"),
        ("send demo --topic=t --ack=none --to=B", "--to cannot be combined"),
        ("send demo --ack=receive", "--topic"),
        ("recv demo --prefix=room", "is empty or ends with"),
        ("request demo m --data={", "--data is not valid JSON"),
        ("request demo m --header=id=1", "only to typed methods"),
    ] {
        let ended = RGROUPS.run(&command.split(' ').collect::<Vec<_>>());
        assert_eq!(ended.code, Some(2), "{ended:?}");
        assert!(ended.stderr.contains(expected), "{ended:?}");
    }
    let mut sender = Net::udp(RGROUPS).start("send", "A", &["--topic=t"]);
    sender.write("1\n\n{");
    let ended = sender.wait(TIMEOUT);
    assert_eq!(ended.code, Some(2), "{ended:?}");
    assert!(ended.stderr.contains("line 3 of standard input is not valid JSON"), "{ended:?}");
}

#[test]
fn status_names_the_slowest_subscriber_among_many_topics() {
    let net = Net::udp(RGROUPS);
    let (_b, mut orders) = subscriber(&net);
    let c = block_on(builder(&net, "C").join("demo")).unwrap();
    let _idle: Vec<_> =
        (0..1000).map(|i| c.topic::<()>(&format!("{i:0200}")).subscribe()).collect();
    let topic = c.topic::<Order>("orders");
    let _unread = block_on(topic.subscribe());
    block_on(topic.publish(&Order { item: "x".repeat(5_000), quantity: 1 })).unwrap();
    consume(&mut orders);

    let lines = start_text(&net, &["status", "demo"]).wait(TIMEOUT).stdout;
    let header = lines.iter().position(|line| line.starts_with("TOPIC")).expect("a table");
    let first: Vec<&str> = lines[header + 1].split_whitespace().collect();
    assert_eq!(first[..4].join(" "), "orders C 5 kB");
    assert!(first[4].parse::<u64>().is_ok(), "{first:?}");
    assert_eq!(first[5..].join(" "), "s B, C");
    assert!(lines.iter().any(|line| line.starts_with("Only the 32 topics")), "{lines:?}");
}

#[test]
fn status_lists_the_subscribers_that_have_many_other_topics() {
    let net = Net::udp(RGROUPS);
    let join = |name| block_on(builder(&net, name).join("demo")).unwrap();
    let name = |number: usize| format!("{number:04}");
    let b = join("B");
    let _unread = [69, 2_999].map(|number| {
        let topic = b.topic::<()>(&name(number));
        let subscription = block_on(topic.subscribe());
        block_on(topic.publish(&())).unwrap();
        subscription
    });
    let mut idle = Vec::new();
    for (member, topics) in [(join("C"), 70), (join("D"), 3_000)] {
        idle.extend((0..topics).map(|number| member.topic::<()>(&name(number)).subscribe()));
    }

    let lines = start_text(&net, &["status", "demo"]).wait(TIMEOUT).stdout;
    for (topic, subscribers) in [("0069", " B, C, D"), ("2999", " B and possibly others")] {
        let row = lines.iter().find(|line| line.starts_with(topic)).expect("a row");
        assert!(row.trim_end().ends_with(subscribers), "{row}");
    }
}
