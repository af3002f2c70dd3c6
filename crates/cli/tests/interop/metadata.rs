//! Member metadata in a group with a Java coordinator.
//!
//! A `TestGroup` (`world`) reserves the ports of one group and starts its members, or is `None` if
//! JGroups is not installed. The setting `zone=VALUE` gives a Rust member that metadata entry, and
//! the command `zones` prints the entry of each member of the view, or `-`.

use crate::test_group::TestGroup;

#[test]
fn java_coordinator_relays_metadata() {
    for transport in ["udp", "tcp"] {
        let Some(world) = TestGroup::new(transport) else { return };
        let java = world.stock_java("J", 0, &[]);
        java.expect_line("^view 0 J$");
        let first = world.stock_rust("R", 1, &["zone=east"]);
        first.expect_line("^view 1 J,R$");
        let second = world.stock_rust("S", 2, &["zone=west"]);
        // R learns of S from a delta view, and S learns of R from the join response.
        for member in [&first, &second] {
            member.expect_line("^view 2 J,R,S$");
            member.send_line("zones");
            member.expect_line("^zones -,east,west$");
        }
        // Java addresses its unicasts with the extended address from the view.
        java.expect_line("^view 2 J,R,S$");
        java.send_line("ucast S hello");
        second.expect_line("^unicast J hello");
    }
}
