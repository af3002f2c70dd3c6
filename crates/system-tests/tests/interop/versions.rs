//! Groups with members of JGroups 5.3, 5.4 and 5.6, which need `wire_version`.
//! `rpc` covers the RPCs of the older ones.

use crate::RGROUPS;
use crate::field_stacks::{exchange_messages, start_pair};
use crate::report::warnings;
use crate::test_group::TestGroup;
use std::process::Command;

fn for_each_older_group(mut test: impl FnMut(TestGroup)) {
    for version in ["5.3", "5.4"] {
        for transport in ["udp", "tcp"] {
            println!("{version} over {transport}");
            test(TestGroup::of_version(transport, version));
        }
    }
}

fn join_transfer_merge_and_leave(world: &TestGroup, names: [&str; 2]) {
    let members = start_pair(world, names, &world.plan(""));
    exchange_messages(&members);
    for (provider, requester) in [(&members[0], &members[1]), (&members[1], &members[0])] {
        let state = provider.request("state 300000").into_iter().find(|l| l.starts_with("state "));
        requester.send_line(&format!("fetch {}", provider.name));
        requester.expect_line(&format!("^{}$", state.expect("a summary of the state")));
    }
    for (member, other) in members.iter().zip(names.iter().rev()) {
        member.request(&format!("ignore {other}"));
    }
    for member in &members {
        member.expect_line(&format!("^view 2 {}$", member.name));
    }
    members.iter().for_each(|member| member.send_line("ignore"));
    assert_eq!(members[0].expect_line("^merge "), members[1].expect_line("^merge "));
    for (member, other) in [(&members[0], &members[1]), (&members[1], &members[0])] {
        member.send_line("mcast merged");
        other.expect_any(&format!("^multicast {} merged$", member.name), crate::peer::TIMEOUT);
    }
    let seen = members[1].lines().len();
    members[0].send_line("leave");
    members[1].expect_line(&format!(" {}$", names[1]));
    assert!(members[1].lines()[seen..].iter().any(|line| line.starts_with("view ")));
    warnings(&members);
}

#[test]
#[ignore = "needs JGroups 5.3 and 5.4"]
fn older_java_coordinator_admits_a_rust_member() {
    for_each_older_group(|world| join_transfer_merge_and_leave(&world, ["J", "R"]));
}

#[test]
#[ignore = "needs JGroups 5.3 and 5.4"]
fn rust_coordinator_admits_an_older_java_member() {
    for_each_older_group(|world| join_transfer_merge_and_leave(&world, ["R", "J"]));
}

#[test]
#[ignore = "needs JGroups 5.3 and 5.4"]
fn other_version_is_named_with_the_setting_to_use() {
    for_each_older_group(|world| {
        let java = world.java("J");
        java.expect_line("^joined");
        let file = world.write_config("R", &world.plan(""));
        let cluster = world.cluster.as_str();
        let commands: [&[&str]; 3] = [
            &["doctor", "--cluster", cluster],
            &["recv", cluster, "-DGMS.must_join_timeout=1s"],
            &["view", cluster, "--timeout", "1s"],
        ];
        for args in commands {
            let mut rgroups = Command::new(RGROUPS.path);
            let output = rgroups.args(args).arg("-c").arg(&file).output().expect("rgroups starts");
            let text =
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            assert!(!output.status.success(), "{args:?}: {text}");
            assert!(
                text.contains(&format!("wire_version to {}.", world.version)),
                "{args:?}: {text}"
            );
        }
    });
}

#[test]
#[ignore = "needs JGroups 5.6"]
fn newer_java_member_works_under_either_coordinator() {
    for transport in ["udp", "tcp"] {
        for names in [["J", "R"], ["R", "J"]] {
            join_transfer_merge_and_leave(&TestGroup::of_version(transport, "5.6"), names);
        }
    }
}

#[test]
#[ignore = "needs JGroups 5.6"]
fn newer_stock_files_and_direct_memory_work() {
    for stack in ["udp", "udp-new", "tcp-nio"] {
        let world = TestGroup::of_version(stack, "5.6");
        let java = world.stock_java("J", 0, &[]);
        java.expect_line("^view 0 ");
        let members = [java, world.stock_rust("R", 1, &[])];
        for member in &members {
            member.expect_line("^view 1 J,R$");
        }
        exchange_messages(&members);
    }
    let world = TestGroup::of_version("udp", "5.6");
    let xml = world.plan("").replace("<UDP ", "<UDP use_direct_memory='true' ");
    exchange_messages(&start_pair(&world, ["J", "R"], &xml));
}
