//! Member metadata in a group with a Java coordinator.
//!
//! The setting `zone=VALUE` gives a Rust member that metadata entry, and the command `zones` prints
//! the entry of each member of the view, or `-`.

use crate::test_group::TestGroup;

#[test]
#[ignore = "needs JGroups"]
fn java_coordinator_relays_metadata() {
    for transport in ["udp", "tcp"] {
        let world = TestGroup::new(transport);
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

#[test]
#[ignore = "needs JGroups"]
fn rust_coordinator_keeps_the_keys_of_java_members() {
    let world = TestGroup::new("tcp");
    let fast = [
        "FD_ALL3.timeout=4000",
        "FD_ALL3.interval=1000",
        "MERGE3.min_interval=1000",
        "MERGE3.max_interval=3000",
    ];
    let java = |name: &str, offset, zone: &str| {
        // These members never lead a merge, because they check for partitions only once an hour.
        let settings = [&fast[..], &["MERGE3.check_interval=3600000"]].concat();
        world.stock_java_of(
            &world.cluster,
            name,
            offset,
            &settings,
            &[&format!("-Dpeer.zone={zone}")],
        )
    };
    let rust = world.stock_rust("R", 0, &[&fast[..], &["zone=north"]].concat());
    rust.expect_line("^view 0 R$");
    let first = java("J1", 1, "east");
    first.expect_line("^zones J1=east,R=north$");
    let second = java("J2", 2, "west");
    for member in [&first, &second] {
        member.expect_line("^zones J1=east,J2=west,R=north$");
    }
    let other = world.stock_rust("S", 3, &[&fast[..], &["zone=south"]].concat());
    let all = "^zones J1=east,J2=west,R=north,S=south$";
    for member in [&first, &second] {
        member.expect_line(all);
    }
    second.send_line("leave");
    first.expect_line("^zones J1=east,R=north,S=south$");

    other.expect_line("^view 4 R,J1,S$");
    other.request("ignore R J1");
    rust.request("ignore S");
    first.request("ignore S");
    first.expect_line("^zones J1=east,R=north$");
    other.expect_line(" S$");
    for member in [&rust, &first, &other] {
        member.request("ignore");
    }
    first.expect_line("^merge ");
    assert_eq!(first.expect_line("^zones "), "zones J1=east,R=north,S=south");
    rust.send_line("leave");
    first.expect_line("^zones J1=east,S=south$");
}
