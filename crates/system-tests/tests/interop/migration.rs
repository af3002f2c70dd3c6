//! Follows docs/guide/migration.md: three Java members are replaced by Rust ones, one at a time and
//! under load, and back again.

use crate::examples;
use crate::peer::Peer;
use crate::test_group::TestGroup;
use std::collections::{BTreeSet, VecDeque};

/// Returns the rest of each line that starts with `label`.
fn printed(member: &Peer, label: &str) -> BTreeSet<String> {
    member.lines().iter().filter_map(|line| line.strip_prefix(label)).map(str::to_owned).collect()
}

struct Group {
    world: TestGroup,
    stack: String,
    /// Each with the orders that were confirmed before it was ready.
    members: VecDeque<(Peer, BTreeSet<String>)>,
    confirmed: BTreeSet<String>,
}

impl Group {
    /// Waits until every member has confirmed `count` further orders.
    fn work(&mut self, count: usize) {
        for (member, _) in &self.members {
            member.skip_output();
            for _ in 0..count {
                member.expect_line("^confirmed ");
            }
            self.confirmed.extend(printed(member, "confirmed "));
        }
    }

    fn unconfirmed(&self) -> BTreeSet<String> {
        self.members.iter().flat_map(|(member, _)| printed(member, "unconfirmed ")).collect()
    }

    fn start(&mut self, name: &str) {
        println!("starting {name}");
        let member = if name.starts_with('J') {
            let mut java = self.world.jvm(&[]);
            java.args(["Shop", &self.stack, name]);
            Peer::start(name, java)
        } else {
            examples::start(name, &["migration", &self.stack, name])
        };
        member.expect_line("^ready");
        // The orders that are in flight may precede the member's state.
        self.work(2);
        self.members.push_back((member, self.confirmed.clone()));
        self.work(200);
    }

    /// Stops the oldest member, and checks that it has every confirmed order.
    fn stop_oldest(&mut self) {
        let (member, earlier) = self.members.pop_front().expect("a member runs");
        member.send_line("");
        member.expect_line("^left");
        println!("unconfirmed: {:?}", printed(&member, "unconfirmed "));
        self.confirmed.extend(printed(&member, "confirmed "));
        let missing = &self.confirmed - &printed(&member, "stored ");
        assert!(missing.is_empty(), "the map of {} lacks {missing:?}", member.name);
        let missing = &(&self.confirmed - &earlier) - &printed(&member, "received ");
        assert!(missing.is_empty(), "{} did not receive {missing:?}", member.name);
        self.work(200);
    }
}

#[test]
#[ignore = "needs JGroups"]
fn rolling_replacement_loses_no_confirmed_order() {
    for transport in ["tcp", "udp"] {
        let world = TestGroup::new(transport);
        let xml = match transport {
            "tcp" => include_str!("../../../rgroups/examples/migration/shop.xml")
                .replace("7800", &world.port.to_string()),
            _ => world.plan("<RSVP timeout='3s'/>"),
        };
        let stack = world.write_config("shop", &xml).display().to_string();
        let mut group =
            Group { world, stack, members: VecDeque::new(), confirmed: BTreeSet::new() };
        for name in ["J1", "J2", "J3", "R1", "R2", "R3", "J4", "J5", "J6"] {
            let unconfirmed = group.unconfirmed();
            group.start(name);
            if name.starts_with('R') {
                assert_eq!(group.unconfirmed(), unconfirmed, "the join of {name} failed orders");
            }
            if group.members.len() > 3 {
                group.stop_oldest();
            }
        }
        while !group.members.is_empty() {
            group.stop_oldest();
        }
        println!("{transport}: {} confirmed orders", group.confirmed.len());
    }
}
