//! Mixed groups on stacks that differ from the stock files in ways that deployed files do.

use crate::peer::{Peer, TIMEOUT};
use crate::test_group::TestGroup;

/// Starts two members with the stack `xml`, in order. The name of a Java member begins with J.
pub(crate) fn start_pair(world: &TestGroup, names: [&str; 2], xml: &str) -> [Peer; 2] {
    let first = world.member_with_xml(names[0], 0, xml);
    first.expect_line("^view 0 ");
    let members = [first, world.member_with_xml(names[1], 1, xml)];
    for member in &members {
        member.expect_line(&format!("^view 1 {}$", names.join(",")));
    }
    members
}

/// Makes both members send small and fragmented multicasts and unicasts that exceed the credit, and
/// checks that they arrive intact.
pub(crate) fn exchange_messages(members: &[Peer; 2]) {
    let pairs = [(&members[0], &members[1]), (&members[1], &members[0])];
    for (member, other) in pairs {
        member.request(&format!("expect multicast {} 121", other.name));
        member.request(&format!("expect unicast {} 121", other.name));
    }
    for (member, other) in pairs {
        for (count, size) in [(20, 300_000), (1, 5_000_000), (100, 1_000)] {
            member.send_line(&format!("mcastn {count} {size}"));
            member.send_line(&format!("ucastn {} {count} {size}", other.name));
        }
    }
    for (member, other) in pairs {
        for (kind, to) in [("multicast", "all"), ("unicast", &other.name)] {
            let prefix = format!("got {kind} {} ", member.name);
            let got = other.expect_any(&format!("^{prefix}"), TIMEOUT);
            let sent = got.replacen(&prefix, &format!("sent {to} "), 1);
            assert!(member.request("tally").contains(&sent), "{got}");
        }
    }
}

/// Runs `test` on a Java and a Rust member in both join orders, with the stack that `edit` derives
/// from the stock one.
fn in_both_orders(
    transport: &'static str,
    edit: impl Fn(String) -> String,
    test: impl Fn(&[Peer; 2]),
) {
    for names in [["J", "R"], ["R", "J"]] {
        let world = TestGroup::new(transport);
        let xml = edit(world.plan(""));
        assert_ne!(xml, world.plan(""), "the edit changes the stack");
        test(&start_pair(&world, names, &xml));
    }
}

/// Sets a heartbeat timeout that no test waits for.
fn without_heartbeat_timeout(xml: String) -> String {
    assert!(xml.contains("timeout='6s'"));
    xml.replace("timeout='6s'", "timeout='1h'")
}

fn survivor_excludes_killed_member([survivor, killed]: &[Peer; 2]) {
    killed.signal("-KILL");
    survivor.expect_line(&format!("^view 2 {}$", survivor.name));
}

#[test]
#[ignore = "needs JGroups"]
fn monitor_ports_wrap_around() {
    let edit = |xml: String| {
        without_heartbeat_timeout(xml.replace("<FD_SOCK2/>", "<FD_SOCK2 offset='50000'/>"))
    };
    in_both_orders("udp", edit, survivor_excludes_killed_member);
}

#[test]
#[ignore = "needs JGroups"]
fn broken_transport_connection_raises_a_suspicion() {
    let edit = |xml: String| {
        let xml =
            xml.replace("<FD_SOCK2/>", "").replace("<TCP ", "<TCP enable_suspect_events='true' ");
        without_heartbeat_timeout(xml)
    };
    in_both_orders("tcp", edit, survivor_excludes_killed_member);
}

#[test]
#[ignore = "needs JGroups"]
fn flow_control_works_below_membership() {
    let edit = |xml: String| {
        let gms = "<pbcast.GMS print_local_addr='false' join_timeout='1s'/>";
        xml.replace(gms, "").replace("<FRAG2", &format!("{gms}<FRAG2"))
    };
    in_both_orders("tcp", edit, exchange_messages);
}

#[test]
#[ignore = "needs JGroups"]
fn cluster_name_may_have_letters_outside_ascii() {
    for (transport, names) in [("udp", ["J", "R"]), ("tcp", ["R", "J"])] {
        let mut world = TestGroup::new(transport);
        world.cluster = "büro-集群-🦀".into();
        let members = start_pair(&world, names, &without_heartbeat_timeout(world.plan("")));
        members[0].send_line("mcast hello");
        members[1].expect_line(&format!("^multicast {} hello$", names[0]));
        survivor_excludes_killed_member(&members);
    }
}

#[test]
#[ignore = "needs JGroups"]
fn sequencer_above_fragmentation_orders_large_and_small_messages() {
    let edit = |xml: String| {
        xml.replace("<FRAG2 frag_size='60K'/>", "<FRAG2 frag_size='60K'/><SEQUENCER/>")
    };
    in_both_orders("udp", edit, exchange_messages);
    in_both_orders("tcp", edit, |members| {
        const ROUNDS: usize = 30;
        // Each large message completes one expectation, and so prints a line.
        for (member, from) in members.iter().flat_map(|m| members.iter().map(move |f| (m, f))) {
            for count in 1..=ROUNDS {
                member.request(&format!("expect multicast {} {count}", from.name));
            }
        }
        for (round, member) in (1..=ROUNDS).flat_map(|r| members.iter().map(move |m| (r, m))) {
            member.send_line("mcastn 1 300000");
            member.send_line(&format!("mcast round{round}"));
        }
        let [first, second] = members.each_ref().map(|member| {
            for from in members {
                member.expect_any(&format!("^multicast {} round{ROUNDS}$", from.name), TIMEOUT);
            }
            let is_delivery = |l: &String| l.starts_with("got ") || l.starts_with("multicast ");
            member.lines().into_iter().filter(is_delivery).collect::<Vec<_>>()
        });
        assert_eq!(first.len(), 4 * ROUNDS);
        assert_eq!(first, second);
    });
}

#[test]
#[ignore = "needs JGroups"]
fn either_of_two_discovery_protocols_forms_the_group() {
    for uses_multicast in [true, false] {
        for names in [["J", "R"], ["R", "J"]] {
            let world = TestGroup::new("tcp");
            let start = |position: u16| {
                let port = world.port;
                let (mcast_port, seed) =
                    if uses_multicast { (port, port + 5) } else { (port + position, port) };
                let mping =
                    format!("<MPING bind_addr='127.0.0.1' mcast_port='{mcast_port}'/><TCPPING");
                let xml = world
                    .plan("")
                    .replace("<TCPPING", &mping)
                    .replace(&format!("[{port}]"), &format!("[{seed}]"));
                let member = world.member_with_xml(names[usize::from(position)], position, &xml);
                // The first view shows that the member has joined without a merge.
                let view = member.expect_line("^view ");
                assert!(view.starts_with(&format!("view {position} ")), "{names:?}, {xml}: {view}");
                member
            };
            let members = [start(0), start(1)];
            members[0].expect_line("^view 1 ");
            exchange_messages(&members);
        }
    }
}
