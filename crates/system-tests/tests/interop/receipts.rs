//! Flush, close and a full send window do not wait for the STABLE timers of Java members.

use crate::peer::{Peer, TIMEOUT};
use crate::test_group::TestGroup;
use std::time::{Duration, Instant};

/// Starts members with the stock file, in order, and returns them sorted by name. R has RSVP, and the
/// others have it if `rsvp` is set.
fn start<const N: usize>(world: &TestGroup, names: [&str; N], rsvp: bool) -> [Peer; N] {
    let mut xml = std::fs::read_to_string(world.file()).expect("the stock file");
    if rsvp {
        xml = xml.replace("</config>", "<RSVP/></config>");
    }
    let mut members = std::array::from_fn(|position| {
        let (name, offset) = (names[position], position as u16);
        let member = if name.starts_with('J') {
            world.member_with_xml(name, offset, &xml)
        } else if rsvp || name == "R" {
            world.stock_rust(name, offset, &["rsvp=true"])
        } else {
            world.stock_rust(name, offset, &[])
        };
        member.expect_line(&format!("^view {position} "));
        member
    });
    for member in &members {
        member.expect_any(&format!("^view {} ", N - 1), TIMEOUT);
    }
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

#[track_caller]
fn assert_outcome(member: &Peer, command: &str, expected: &str) {
    let began = Instant::now();
    member.send_line(command);
    assert_eq!(member.expect_line("^outcome "), format!("outcome {expected}"), "{command}");
    println!("{command}: {:?}", began.elapsed());
}

#[test]
#[ignore = "needs JGroups"]
fn flush_is_prompt_and_waits_for_the_java_application() {
    for stack in ["udp", "tcp", "udp-new"] {
        for names in [["J", "R", "S"], ["R", "J", "S"]] {
            for rsvp in [false, true] {
                println!("{stack}, {names:?}, RSVP: {rsvp}");
                let members = start(&TestGroup::new(stack), names, rsvp);
                let [java, caller, other] = &members;
                for member in &members {
                    member.request("mcast hello");
                }
                assert_outcome(caller, "flush 2000", "acknowledged=J,R,S missing=");

                java.request("pause");
                other.request("mcast unread");
                caller.expect_any("^multicast S unread", TIMEOUT);
                assert_outcome(caller, "flush 1000", "acknowledged=R,S missing=J");
                java.request("resume");
                assert_outcome(caller, "flush 2000", "acknowledged=J,R,S missing=");
                crate::report::warnings(&members);
            }
        }
    }
}

#[test]
#[ignore = "needs JGroups"]
fn receipts_of_one_stream_do_not_confirm_the_other() {
    let [java, other, rust] = start(&TestGroup::new("udp-new"), ["J", "J2", "R"], false);
    other.request("mcast hello");
    rust.request("mcast hello");
    assert_outcome(&rust, "flush 2000", "acknowledged=J,J2,R missing=");
    java.request("pause");
    rust.request("ucast J unread");
    assert_outcome(&rust, "confirm 500 J", "acknowledged= missing=J");
    assert_outcome(&rust, "confirm 2000", "acknowledged=J,J2,R missing=");
    assert_outcome(&rust, "confirm 500 J", "acknowledged= missing=J");
    java.request("resume");
    assert_outcome(&rust, "confirm 2000 J", "acknowledged=J missing=");
    java.request("pause");
    rust.request("mcast unread");
    assert_outcome(&rust, "confirm 1000", "acknowledged=J2,R missing=J");
    assert_outcome(&rust, "confirm 2000 J", "acknowledged=J missing=");
    assert_outcome(&rust, "flush 1000", "acknowledged=J2,R missing=J");
}

#[test]
#[ignore = "needs JGroups"]
fn close_repairs_a_multicast_that_a_java_member_has_lost() {
    let [java, rust, _coordinator] = start(&TestGroup::new("udp"), ["S", "J", "R"], false);
    java.request("discard on");
    rust.request("mcast last");
    rust.send_line("leave");
    assert!(!rust.prints("^left", Duration::from_millis(300)));
    java.request("discard off");
    rust.expect_any("^left", TIMEOUT);
    java.expect_any("^multicast R last", TIMEOUT);
}

#[test]
#[ignore = "needs JGroups"]
fn recurring_joins_do_not_stop_a_sender() {
    for names in [["J", "R"], ["R", "J"]] {
        let world = TestGroup::new("tcp");
        let [java, sender] = start(&world, names, false);
        java.request("expect multicast R 600");
        // No joiner receives enough to report by volume, and no view lasts until a periodic report.
        for round in 0..20 {
            let joiner = world.stock_rust(&format!("T{round}"), 2, &[]);
            joiner.expect_line("^view ");
            sender.send_line("mcastn 30 50000");
            sender.expect_within("^done mcastn", Duration::from_secs(5));
            std::thread::sleep(Duration::from_millis(500));
            joiner.send_line("leave");
            joiner.expect_line("^left");
        }
        java.expect_any("^got multicast R 600 ", TIMEOUT);
        sender.send_line("kept");
        let kept: u64 = sender.expect_line("^kept ")[5..].parse().expect("a number");
        assert!(kept < 16_000_000, "{kept} bytes are not stable");
    }
}

#[test]
#[ignore = "needs JGroups"]
fn recurring_crashes_do_not_stop_a_sender() {
    let world = TestGroup::new("tcp");
    let [java, sender] = start(&world, ["J", "R"], false);
    java.request("expect multicast R 600");
    // The multicasts are sent while the view has a dead member, which never reports.
    for round in 0..20 {
        let joiner = world.stock_rust(&format!("T{round}"), 2 + round % 6, &[]);
        joiner.expect_line("^view ");
        joiner.signal("-KILL");
        sender.send_line("mcastn 30 50000");
        sender.expect_within("^done mcastn", Duration::from_secs(15));
    }
    java.expect_any("^got multicast R 600 ", TIMEOUT);
}

#[test]
#[ignore = "needs JGroups"]
fn send_window_grows_to_a_bound_while_a_java_member_does_not_report() {
    let world = TestGroup::new("tcp");
    let java = world.stock_java("J", 0, &["STABLE.desired_avg_gossip=0", "STABLE.max_bytes=0"]);
    java.expect_line("^view 0 ");
    let sender = world.stock_rust("R", 1, &["STABLE.max_bytes=100K", "NAKACK2.own_limit=1M"]);
    sender.expect_line("^view 1 ");
    sender.request("mcastn 280 50000");
    sender.send_line("mcastn 200 50000");
    let warning = sender.expect_line("RG0410");
    assert!(warning.contains("not yet stable; waiting for STABLE at J"), "{warning}");
}
