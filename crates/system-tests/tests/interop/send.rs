//! `rgroups send` to a Java member, on stacks without RSVP.

use crate::RGROUPS;
use crate::peer::Peer;
use crate::test_group::TestGroup;
use std::process::{Command, Output};

fn send(world: &TestGroup, xml: &str, options: &[&str]) -> Output {
    let mut send = Command::new(RGROUPS.path);
    send.args(["send", &world.cluster, "-n", "S", "--members", "2", "-c"]);
    send.arg(world.write_config("S", xml)).args(options).output().expect("rgroups starts")
}

fn start_receiver(world: &TestGroup, xml: &str) -> Peer {
    let java = world.member_with_xml("J", 0, xml);
    java.expect_line("^joined");
    java
}

#[test]
#[ignore = "needs JGroups"]
fn java_receiver_has_every_message_when_send_succeeds() {
    let cases: [(_, _, &[&str]); 4] = [
        ("udp", "", &[]),
        ("tcp", "", &[]),
        ("udp", "", &["--to", "J"]),
        ("tcp", "<SEQUENCER/>", &[]),
    ];
    for (transport, order, to) in cases {
        let world = TestGroup::new(transport);
        let xml = world.plan("").replace("<FRAG2", &format!("{order}<FRAG2"));
        let java = start_receiver(&world, &xml);
        let output = send(&world, &xml, &[&["--count", "100", "--size", "200000"], to].concat());
        assert!(output.status.success(), "{output:?}");
        if !order.is_empty() {
            // A JGroups sequencer delivers ordered multicasts in its own stream, on another thread
            // than the one that answers the sender's receipt request.
            java.send_line("expect multicast S 100");
            java.expect_line("^got multicast S 100 ");
        }
        let tally = java.request("tally");
        let is_complete = tally.iter().any(|line| line.contains(" S 100 20000000 "));
        assert!(is_complete, "{transport} {order} {to:?}: {tally:?}");
    }
}

#[test]
#[ignore = "needs JGroups"]
fn send_fails_if_the_java_application_consumes_nothing() {
    let world = TestGroup::new("tcp");
    let xml = world.plan("");
    let java = start_receiver(&world, &xml);
    java.request("pause");
    let output = send(&world, &xml, &["--count", "3", "--size", "1000", "--timeout", "2s"]);
    assert_eq!(output.status.code(), Some(5), "{output:?}");
}
