//! Groups of one Java and one Rust member.

use crate::peer::Peer;
use crate::test_group::TestGroup;
use std::time::Duration;

/// The member that founds the group.
#[derive(Clone, Copy, PartialEq)]
enum First {
    Java,
    Rust,
}

const FIRSTS: [First; 2] = [First::Java, First::Rust];

/// Starts a Java member "J" and a Rust member "R", and waits for the common view.
fn pair(world: &TestGroup, first: First) -> (Peer, Peer) {
    let (java, rust) = match first {
        First::Java => {
            let java = world.java("J");
            java.expect_line("^joined");
            (java, world.chat("R"))
        }
        First::Rust => {
            let rust = world.chat("R");
            rust.expect_line("|0] (1) [R]");
            (world.java("J"), rust)
        }
    };
    let (in_java, in_rust) = match first {
        First::Java => ("^view 1 J,R", "[J|1] (2) [J, R]"),
        First::Rust => ("^view 1 R,J", "[R|1] (2) [R, J]"),
    };
    java.expect_line(in_java);
    rust.expect_line(in_rust);
    (java, rust)
}

fn on_every_pair(case: fn(&TestGroup, Peer, Peer)) {
    for transport in ["udp", "tcp"] {
        for first in FIRSTS {
            let world = TestGroup::new(transport);
            let (java, rust) = pair(&world, first);
            case(&world, java, rust);
        }
    }
}

#[test]
#[ignore = "needs JGroups"]
fn messages_of_every_kind_arrive_both_ways() {
    on_every_pair(|world, java, rust| {
        java.send_line("mcast hello");
        rust.expect_line("[J] hello");
        java.send_line("ucast R greetings");
        rust.expect_line("[J] greetings");
        rust.send_line("salut");
        java.expect_line("^multicast R salut");
        java.send_line("mcastn 1 150000");
        rust.expect_line("[J] <150000 bytes");
        let sender = world.command(
            "send",
            &world.cluster,
            "S",
            &["--to", "J", "--members", "3", "--", "only you"],
        );
        java.expect_line("^unicast S only you");
        drop(sender);
    });
}

#[test]
#[ignore = "needs JGroups"]
fn twenty_thousand_messages_flow_each_way() {
    for transport in ["udp", "tcp"] {
        let world = TestGroup::new(transport);
        let java = world.java("J");
        java.expect_line("^joined");
        let receiver =
            world.command("recv", &world.cluster, "R", &["--count", "20000", "--summary"]);
        java.expect_line("^view 1 J,R");
        java.send_line("mcastn 20000 1000");
        receiver.expect_line("received 20000 messages, 20000000 bytes of J");
        java.expect_line("^view 2 J$");
        java.send_line("expect multicast S 20000");
        let bulk = ["--count", "20000", "--size", "1000", "--members", "2"];
        let sender = world.command("send", &world.cluster, "S", &bulk);
        java.expect_line("^got multicast S 20000 20000000 ");
        // The stock JGroups stacks have no RSVP, so the sender requests a receipt instead.
        sender.expect_line("confirmed by the other member");
        java.expect_line("^view 4 J$");
    }
}

#[test]
#[ignore = "needs JGroups"]
fn a_stack_with_rsvp_confirms() {
    let world = TestGroup::new("udp");
    let java = world.java_with_rsvp("J");
    java.expect_line("^joined");
    let sender = world.command("send", &world.cluster, "S", &["--members", "2", "--", "sure"]);
    java.expect_line("^multicast S sure");
    sender.expect_line("confirmed by the other member");
    let rust = world.chat("R");
    rust.expect_line("[J, R]");
    java.send_line("rsvp surely");
    java.expect_line("^done rsvp surely");
}

#[test]
#[ignore = "needs JGroups"]
fn leaving_member_is_removed_promptly() {
    on_every_pair(|_, java, rust| {
        rust.signal("-TERM");
        java.expect_within("^view 2 J$", Duration::from_secs(10));
    });
    on_every_pair(|_, java, rust| {
        java.send_line("leave");
        rust.expect_within("|2] (1) [R]", Duration::from_secs(10));
    });
}

#[test]
#[ignore = "needs JGroups"]
fn a_killed_member_is_suspected_by_the_other_side() {
    on_every_pair(|_, java, rust| {
        rust.signal("-KILL");
        java.expect_line("^view 2 J$");
    });
    on_every_pair(|_, java, rust| {
        java.signal("-KILL");
        rust.expect_line("|2] (1) [R]");
    });
}

#[test]
#[ignore = "needs JGroups"]
fn a_partition_heals_with_one_merge_view() {
    for (transport, first) in [("udp", First::Java), ("tcp", First::Rust)] {
        let world = TestGroup::new(transport);
        let (java, rust) = pair(&world, first);
        java.send_line("discard on");
        java.expect_line("^view 2 J$");
        rust.expect_line("|2] (1) [R]");
        java.send_line("discard off");
        java.expect_line("^merge 3 ");
        rust.expect_line("MergeView::");
        java.send_line("mcast again");
        rust.expect_line("[J] again");
    }
}

/// As in JGroups, a joining member that gets no response founds its own group and merges later.
#[test]
#[ignore = "needs JGroups"]
fn member_joins_with_ten_percent_packet_loss() {
    for transport in ["udp", "tcp"] {
        let world = TestGroup::new(transport);
        let java = world.java("J");
        java.expect_line("^joined");
        java.request("lossy 0.1");
        for n in 1..5 {
            let rust = world.chat(&format!("R{n}"));
            rust.expect_line("(2) [");
            java.expect_line(&format!("R{n}"));
            rust.signal("-TERM");
            java.expect_line(" J$");
        }
    }
}
