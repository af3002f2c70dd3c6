//! `status` and `evict` in a group with Java members.

use crate::test_group::TestGroup;

#[test]
#[ignore = "needs JGroups"]
fn java_member_appears_in_the_status_and_can_be_evicted() {
    let world = TestGroup::new("udp");
    let rust = world.chat("R");
    rust.expect_line("(1) [R]");
    let java = world.stock_java("J", 1, &[]);
    java.expect_line("^view 1 R,J$");
    let status = world.observe("status");
    status.expect_line("All 2 members agree on view R|1");
    status.expect_line("jgroups");

    let evict = world.command("evict", &world.cluster, "admin", &["J"]);
    evict.expect_line("J is no longer in the view, but has not acknowledged");
    rust.expect_line("(1) [R]");
}

#[test]
#[ignore = "needs JGroups"]
fn rust_member_is_evicted_under_a_java_coordinator() {
    let world = TestGroup::new("udp");
    let java = world.stock_java("J", 0, &[]);
    java.expect_line("^view 0 J$");
    let _rust = world.chat("R");
    java.expect_line("^view 1 J,R$");
    let evict = world.command("evict", &world.cluster, "admin", &["R"]);
    evict.expect_line("evicted R; it has received the reason and stopped");
    java.expect_line("^view 3 J,admin$");
}
