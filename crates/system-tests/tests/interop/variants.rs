//! Mixed groups with FRAG3, FRAG4, COMPRESS, FD_ALL, FD_SOCK, FORK, NON_BLOCKING_SENDS and the
//! attribute `id`, with either side as the coordinator.

use crate::peer::{Peer, TIMEOUT};
use crate::report::warnings;
use crate::security::{exchange, start};
use crate::test_group::TestGroup;
use rgroups::{Channel, Config, Event, Events, Message, ObjectValue, Payload, block_on};
use std::time::Duration;

const FRAG2: &str = "<FRAG2 frag_size='60K'/>";

/// Starts a Java member in its own process and a Rust member in this one.
fn pair(world: &TestGroup, xml: &str, is_java_first: bool) -> (Peer, Channel, Events) {
    let java = || {
        let java = world.member_with_xml("J", u16::from(!is_java_first), xml);
        java.expect_any("^joined", TIMEOUT);
        java
    };
    let early = is_java_first.then(java);
    let builder = Channel::builder(Config::from_xml(xml).expect("a valid stack")).name("R");
    let (channel, events) = block_on(builder.connect(&world.cluster)).expect("joins");
    let java = early.unwrap_or_else(java);
    java.expect_line(if is_java_first { "^view 1 J,R$" } else { "^view 1 R,J$" });
    (java, channel, events)
}

/// Returns the output of `future`, which must complete within the timeout.
fn within_timeout<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let limited = async { tokio::time::timeout(TIMEOUT, future).await };
    runtime.expect("a runtime").block_on(limited).expect("completes in time")
}

/// Exchanges small and large byte and object messages, with `top` in place of FRAG2.
fn exchange_all_payloads(cases: [(&'static str, bool, &str); 2]) {
    for (transport, is_java_first, top) in cases {
        let world = TestGroup::new(transport);
        let xml = world.plan("").replace(FRAG2, top);
        let members = start(&world, if is_java_first { &["J", "R"] } else { &["R", "J"] }, &xml);
        exchange(&members);
        for member in members.iter().filter(|m| m.name == "R" && top.contains("COMPRESS")) {
            for counter in ["counter num_compressions", "counter num_decompressions"] {
                assert!(!member.request(counter).contains(&"counter 0".to_owned()), "{counter}");
            }
        }
        warnings(&members);
        drop(members);

        let world = TestGroup::new(transport);
        let (java, rust, mut events) =
            pair(&world, &world.plan("").replace(FRAG2, top), !is_java_first);
        for count in [100, 43_000] {
            let object = ObjectValue::Str("abcdefg".repeat(count));
            java.request(&format!("object abcdefg {count}"));
            let received = loop {
                match within_timeout(events.next()).expect("the channel is open") {
                    Event::Message(m) if m.source() != Some(rust.address()) => break m,
                    _ => {}
                }
            };
            assert!(received.payload() == &Payload::Object(object.clone()), "{top}: {count}");
            block_on(rust.send(Message::multicast(object))).expect("sent");
            java.expect_line(&format!("^multicast R {}$", "abcdefg".repeat(count)));
        }
    }
}

#[test]
#[ignore = "needs JGroups"]
fn frag4_carries_bytes_and_objects() {
    exchange_all_payloads([("udp", true, "<FRAG4/>"), ("tcp", false, "<FRAG4 frag_size='48k'/>")]);
}

#[test]
#[ignore = "needs JGroups"]
fn frag3_carries_bytes_and_objects() {
    exchange_all_payloads([("tcp", true, "<FRAG3/>"), ("udp", false, "<FRAG3 frag_size='8k'/>")]);
}

#[test]
#[ignore = "needs JGroups"]
fn compress_carries_bytes_and_objects() {
    exchange_all_payloads([
        ("udp", true, "<FRAG4/><COMPRESS/>"),
        ("tcp", false, "<COMPRESS compression_level='1'/><FRAG2/>"),
    ]);
}

#[test]
#[ignore = "needs JGroups"]
fn changed_ids_and_non_blocking_sends_work() {
    for (transport, names) in [("udp", ["J", "R"]), ("tcp", ["R", "J"])] {
        let world = TestGroup::new(transport);
        let mut xml = world.plan("<NON_BLOCKING_SENDS/>").replace("<PING/>", "<PING />");
        let changed = ["PING", "TCPPING", "MERGE3", "FD_ALL3", "UFC", "MFC", "pbcast.GMS", "FRAG2"];
        for (protocol, id) in changed.iter().zip(1025..) {
            xml = xml.replace(&format!("<{protocol} "), &format!("<{protocol} id='{id}' "));
        }
        let members = start(&world, &names, &xml);
        exchange(&members);
        warnings(&members);
    }
}

/// Without heartbeats, only the monitored connections can reveal a crash.
#[test]
#[ignore = "needs JGroups"]
fn fd_sock_detects_crashes_but_no_leaves() {
    for (transport, names) in [
        ("udp", ["J1", "R1", "J2", "R2", "J3", "R3"]),
        ("tcp", ["R1", "J1", "R2", "J2", "R3", "J3"]),
    ] {
        let world = TestGroup::new(transport);
        let xml = world
            .plan("")
            .replace("<FD_SOCK2/>", "<FD_SOCK/>")
            .replace("port_range='4'", "port_range='5'");
        let xml = xml.replace("<FD_ALL3 timeout='6s' interval='1s' />", "");
        assert!(!xml.contains("FD_ALL"));
        let mut members = start(&world, &names, &xml);
        // A member of each kind leaves, and then one of each crashes, the second as coordinator.
        // Each is watched by a member of the other kind.
        for (number, index, crashes) in [(6, 5, false), (7, 4, false), (8, 1, true), (9, 0, true)] {
            let departing = members.remove(index);
            if crashes {
                departing.signal("-KILL")
            } else {
                departing.send_line("leave")
            }
            let remaining: Vec<&str> = members.iter().map(|m| m.name.as_str()).collect();
            for member in &members {
                member.expect_line(&format!("^view {number} {}$", remaining.join(",")));
            }
            for rust in members.iter().filter(|m| !crashes && m.name.starts_with('R')) {
                assert!(
                    rust.request("counter num_suspect_events").contains(&"counter 0".to_owned())
                );
            }
        }
    }
}

#[test]
#[ignore = "needs JGroups"]
fn fd_all_keeps_idle_members_and_excludes_paused_ones() {
    for (transport, names) in [("udp", ["J", "R"]), ("tcp", ["R", "J"])] {
        let world = TestGroup::new(transport);
        let xml = world.plan("").replace("<FD_SOCK2/>", "<FD_SOCK/>");
        let xml = xml.replace("<FD_ALL3 ", "<FD_ALL timeout_check_interval='500' ");
        // Without verification, a single suspicion excludes a member.
        let members = start(&world, &names, &xml.replace("<VERIFY_SUSPECT2 timeout='1.5s'/>", ""));
        assert!(!members[0].prints("^view 2", Duration::from_secs(9)), "{:?}", members[0].lines());
        assert!(!members[1].prints("^view 2", Duration::ZERO), "{:?}", members[1].lines());
        members[1].signal("-STOP");
        members[0].expect_line(&format!("^view 2 {}$", names[0]));
    }
}

#[test]
#[ignore = "needs JGroups"]
fn fork_channels_exchange_messages() {
    for (transport, is_java_first) in [("udp", true), ("tcp", false)] {
        let world = TestGroup::new(transport);
        let (java, rust, _events) = pair(&world, &world.plan("<FORK/>"), is_java_first);
        let fork = |name| rust.fork("side-stack", name).expect("the stack has FORK");
        let (mut side, mut echoes) = (fork("side-channel").subscribe(), fork("echo").subscribe());
        java.request("fork R hello");
        let mut received = [(); 2].map(|()| {
            let message = within_timeout(side.next()).expect("open").expect("not dropped");
            assert_eq!(message.text(), Some("hello"));
            message.dest()
        });
        received.sort();
        assert_eq!(received, [None, Some(rust.address())]);

        java.request("echo");
        let address = rust.view().members()[usize::from(!is_java_first)];
        for message in [Message::multicast("small"), Message::unicast(address, vec![7; 300_000])] {
            block_on(fork("echo").send(message.clone())).expect("sent");
            let echo = loop {
                let next = within_timeout(echoes.next()).expect("open").expect("not dropped");
                if next.source() == Some(address) {
                    break next;
                }
            };
            assert!(echo.payload() == message.payload());
        }
        let tally = java.request("tally");
        assert!(tally.is_empty() && !java.prints("small", Duration::ZERO), "{:?}", java.lines());
        warnings(&[java]);
    }
}
