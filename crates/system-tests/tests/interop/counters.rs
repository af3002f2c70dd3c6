//! COUNTER between a JGroups `CounterService` and rgroups. Every increment counts with either side
//! as coordinator, and the value survives the coordinator's leave.

use crate::peer::{Peer, TIMEOUT};
use crate::report::{Report, versions};
use crate::test_group::TestGroup;
use rgroups::jgroups::Counter;
use rgroups::{Channel, Config, block_on};

const INCREMENTS: i64 = 10_000;

fn rust_member(world: &TestGroup) -> Channel {
    let config =
        Config::from_xml(&world.plan("<COUNTER num_backups='1'/>")).expect("JGroups' file");
    let builder = Channel::builder(config).name("R");
    block_on(builder.join(&world.cluster)).expect("joins")
}

fn java(world: &TestGroup) -> Peer {
    let java = world.java_with_counters("J", "<COUNTER num_backups='1'/>");
    java.expect_any("^joined", TIMEOUT);
    java
}

/// Runs a counter command at the Java member and returns the printed value.
fn java_value(java: &Peer, command: &str) -> i64 {
    let value = java
        .request(command)
        .into_iter()
        .find_map(|l| l.strip_prefix("value orders ").and_then(|v| v.parse().ok()));
    value.unwrap_or_else(|| panic!("{command}: {:?}", java.lines().last()))
}

fn increment_on_both(java: &Peer, channel: &Channel) {
    let counter = Counter::new(channel, "orders");
    java.send_line(&format!("increment orders {INCREMENTS}"));
    block_on(async {
        for _ in 0..INCREMENTS {
            counter.increment().await.expect("the coordinator replies");
        }
    });
    java.expect_line(&format!("^done increment orders {INCREMENTS}"));
    assert_eq!(block_on(counter.get()), Ok(2 * INCREMENTS), "the value at the Rust member");
    assert_eq!(java_value(java, "get orders"), 2 * INCREMENTS, "the value at the Java member");
}

#[test]
#[ignore = "needs JGroups"]
fn mixed_counter_is_exact_and_survives_the_coordinator() {
    let mut table = Report::new("counters");
    let mut member_versions = None;
    for transport in ["udp", "tcp"] {
        let world = TestGroup::new(transport);
        table.line(&format!("\n## {}.xml with COUNTER\n\n| | |\n|---|---|", world.stack));
        member_versions = Some(java_first(&world, &mut table));
        let world = TestGroup::new(transport);
        rust_first(&world, &mut table);
    }
    if let Some(mut member_versions) = member_versions {
        member_versions.push(format!("rgroups {}", env!("CARGO_PKG_VERSION")));
        table.print(&member_versions);
    }
}

fn java_first(world: &TestGroup, table: &mut Report) -> Vec<String> {
    let java = java(world);
    let channel = rust_member(world);
    java.expect_line("^view 1 J,R");
    increment_on_both(&java, &channel);
    table.timed(&format!(
        "Java is coordinator; both increment one counter {INCREMENTS} times, giving {}",
        2 * INCREMENTS
    ));
    let counter = Counter::new(&channel, "orders");
    assert_eq!(block_on(counter.compare_and_swap(2 * INCREMENTS, 5)), Ok(2 * INCREMENTS));
    assert_eq!(java_value(&java, "cas orders 5 6"), 5);
    assert_eq!(java_value(&java, "cas orders 5 7"), 6, "the swap must fail");
    table.timed("each member compares and swaps the value that the other wrote");
    java.send_line("stop");
    java.expect_line("^stopped");
    assert_eq!(block_on(counter.increment()), Ok(7));
    table.timed("Java leaves; the Rust member continues from the same value");
    block_on(channel.close()).expect("leaves");
    versions(&[java])
}

fn rust_first(world: &TestGroup, table: &mut Report) {
    let channel = rust_member(world);
    let java = java(world);
    java.expect_line("^view 1 R,J");
    increment_on_both(&java, &channel);
    table.timed(&format!(
        "Rust is coordinator; both increment one counter {INCREMENTS} times, giving {}",
        2 * INCREMENTS
    ));
    block_on(channel.close()).expect("leaves");
    java.expect_line("^view 2 J");
    assert_eq!(java_value(&java, "increment orders 1"), 2 * INCREMENTS + 1);
    table.timed("Rust leaves; the Java member continues from the same value");
}

#[test]
#[ignore = "needs JGroups"]
fn store_commands_suggest_the_jgroups_option() {
    let world = TestGroup::new("tcp");
    let _java = java(&world);
    for (command, action) in [("counter", "get"), ("map", "list")] {
        world
            .command(command, &world.cluster, command, &["orders", action])
            .expect_line("--jgroups");
    }
}
