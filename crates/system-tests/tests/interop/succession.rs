//! The replacement of a coordinator in a mixed group.

use crate::test_group::TestGroup;

#[test]
#[ignore = "needs JGroups"]
fn rust_member_passes_over_a_java_joiner_that_lacks_its_response() {
    for transport in ["udp", "tcp"] {
        let world = TestGroup::new(transport);
        let coordinator = world.stock_rust("A", 0, &[]);
        coordinator.expect_line("^joined");
        let properties = ["-Dpeer.dropJoinResponsesOf=A"];
        let joiner = world.stock_java_of(&world.cluster, "J", 1, &[], &properties);
        coordinator.expect_line("^view 1 A,J$");
        let successor = world.stock_rust("R", 2, &[]);
        successor.expect_line("^view 2 A,");
        successor.request("mcast early");

        coordinator.signal("-KILL");
        successor.expect_line("^view 3 R,J$");
        joiner.expect_line("^view 3 R,J$");
        joiner.expect_line("^multicast R early$");
    }
}

/// JGroups acknowledges the retransmitted view, although it has not joined.
#[test]
#[ignore = "needs JGroups"]
fn java_joiner_that_repeats_its_request_gets_the_multicasts_since_its_admission() {
    for transport in ["udp", "tcp"] {
        let world = TestGroup::new(transport);
        let coordinator = world.stock_rust("A", 0, &[]);
        coordinator.expect_line("^joined");
        let properties = ["-Dpeer.dropJoinResponsesOf=A", "-Dpeer.dropLimit=2"];
        let joiner = world.stock_java_of(&world.cluster, "J", 1, &[], &properties);
        coordinator.expect_line("^view 1 A,J$");
        coordinator.request("mcast early");

        joiner.expect_line("^view 1 A,J$");
        joiner.expect_line("^multicast A early$");
    }
}
