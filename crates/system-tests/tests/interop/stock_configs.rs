//! Runs one Java and one Rust member, in both join orders, with the remaining stock JGroups files
//! that rgroups can load. The members exchange and compare messages, and then the first one leaves.

use crate::matrix::compare_streams;
use crate::peer::{Peer, TIMEOUT};
use crate::report::{Report, versions, warnings};
use crate::test_group::TestGroup;

/// The multi-process stacks that `matrix` does not cover.
const FILES: [&str; 3] = ["fast", "tcp-nio", "tcp-nio-new"];

/// Multicasts per member, and unicasts to the other member.
const MESSAGES: u64 = 1_000;
const SIZE: u64 = 1_000;

#[test]
#[ignore = "needs JGroups"]
fn remaining_stock_files_work_in_a_mixed_group() {
    let mut table = Report::new("other-files");
    table.line("| file | members in the order of joining | result |\n|---|---|---|");
    let (mut all, mut hashes) = (Vec::new(), String::new());
    for file in FILES {
        for names in [["J", "R"], ["R", "J"]] {
            let world = TestGroup::new(file);
            let members = exchange_messages(&world, names);
            hashes.push_str(&format!("| **{file}.xml, {}** | | | |\n", names.join(", ")));
            compare_streams(&members, &mut hashes);
            members[0].send_line("leave");
            members[0].expect_line("^left");
            members[1].expect_line(&format!("^view 2 {}$", names[1]));
            table.line(&format!(
                "| {file}.xml | {} | one view; {MESSAGES} multicasts and {MESSAGES} unicasts of \
                 each, all intact; {} leaves |",
                names.join(", "),
                names[0],
            ));
            all.extend(members);
        }
    }
    table.line("\n| warnings | |\n|---|---|");
    for (kind, count) in warnings(&all) {
        table.line(&format!("| {kind} | {count} |"));
    }
    table.line("\n| stream | messages | bytes | SHA-256 of the contents, the same everywhere |");
    table.line("|---|---|---|---|");
    table.line(hashes.trim_end());
    table.print(&versions(&all));
}

fn exchange_messages(world: &TestGroup, names: [&str; 2]) -> Vec<Peer> {
    let mut members: Vec<Peer> = Vec::new();
    for (position, name) in names.iter().enumerate() {
        members.push(match *name {
            "J" => world.stock_java(name, position as u16, &[]),
            _ => world.stock_rust(name, position as u16, &[]),
        });
        for m in &members {
            m.expect_line(&format!("^view {position} {}$", names[..=position].join(",")));
        }
    }
    for (m, other) in [(0, 1), (1, 0)] {
        members[m].send_line(&format!("expect multicast {} {MESSAGES}", names[other]));
        members[m].send_line(&format!("expect multicast {} {MESSAGES}", names[m]));
        members[m].send_line(&format!("expect unicast {} {MESSAGES}", names[other]));
    }
    for (m, other) in [(0, 1), (1, 0)] {
        members[m].send_line(&format!("mcastn {MESSAGES} {SIZE}"));
        members[m].send_line(&format!("ucastn {} {MESSAGES} {SIZE}", names[other]));
    }
    for (m, other) in [(0, 1), (1, 0)] {
        for kind in [format!("multicast {}", names[m]), format!("multicast {}", names[other])] {
            members[m].expect_any(&format!("^got {kind} {MESSAGES} "), TIMEOUT);
        }
        members[m].expect_any(&format!("^got unicast {} {MESSAGES} ", names[other]), TIMEOUT);
    }
    members
}
