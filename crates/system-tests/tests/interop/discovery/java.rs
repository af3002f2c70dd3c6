//! Java and Rust members that share a directory, a DNS name or a table.
//!
//! A member whose name begins with J runs JGroups.

use super::services::Services;
use super::{eventually, scratch};
use crate::peer::{Peer, TIMEOUT};
use crate::test_group::TestGroup;

/// The JDBC driver of Debian's `libpostgresql-jdbc-java`.
const POSTGRES_DRIVER: &str = "/usr/share/java/postgresql.jar";

const ORDERS: [[&str; 3]; 2] = [["J1", "R2", "J3"], ["R1", "J2", "R3"]];

/// Replaces TCPPING by `discovery`. The second member joins the first and becomes the coordinator
/// when that one leaves, and then the third joins. `check` receives the members of each view.
fn hand_over(group: &TestGroup, names: [&str; 3], discovery: &str, check: impl Fn(&[&str])) {
    let plan = group.plan("");
    let (transport, rest) = plan.split_once("<TCPPING").expect("a TCP stack");
    let xml = format!("{transport}{discovery}{}", rest.split_once("/>").expect("an element").1);
    let start = |name: &str| {
        let member = group.member_with_xml(name, 0, &xml);
        member.expect_any("^joined", TIMEOUT);
        member
    };
    let (first, second) = (start(names[0]), start(names[1]));
    exchange(&first, &second, 1);
    check(&names[..2]);
    first.send_line("leave");
    first.expect_line("^left");
    second.expect_line(&format!("^view 2 {}$", second.name));
    check(&names[1..2]);
    let third = start(names[2]);
    exchange(&second, &third, 3);
    check(&names[1..]);
}

/// Asserts that `joiner` has joined without a merge, and that large messages pass both ways.
fn exchange(coordinator: &Peer, joiner: &Peer, view: u64) {
    for member in [coordinator, joiner] {
        member.expect_line(&format!("^view {view} {},{}$", coordinator.name, joiner.name));
    }
    for (from, to) in [(coordinator, joiner), (joiner, coordinator)] {
        to.request(&format!("expect unicast {} 1", from.name));
        from.request(&format!("ucastn {} 1 300000", to.name));
        to.expect_any(&format!("^got unicast {} 1 ", from.name), TIMEOUT);
        from.request(&format!("mcast hello{view}"));
        to.expect_any(&format!("^multicast {} hello{view}$", from.name), TIMEOUT);
    }
}

#[test]
#[ignore = "needs JGroups"]
fn java_and_rust_members_share_a_directory() {
    for names in ORDERS {
        let group = TestGroup::new("tcp");
        let location = scratch();
        let files = location.join(&group.cluster);
        std::fs::create_dir(&files).expect("writable");
        std::fs::write(files.join("half.list"), "X \t7 \t127.0.").expect("writable");
        if names[0] == "R1" {
            // A Java member would spend ten join attempts on this coordinator.
            std::fs::write(files.join("8.Y.list"), "Y \t8 \t127.0.0.1:9 \tT\n").expect("writable");
        }
        let location = location.display();
        let xml =
            format!("<FILE_PING location='{location}' remove_all_data_on_view_change='true'/>");
        hand_over(&group, names, &xml, |members| {
            eventually(|| {
                let files = std::fs::read_dir(&files).expect("readable").flatten();
                let text: String = files.flat_map(|f| std::fs::read_to_string(f.path())).collect();
                let name = |line| str::split(line, ' ').next().unwrap_or_default();
                let is_exact = members.iter().all(|m| text.lines().any(|line| name(line) == *m))
                    && text.lines().all(|line| members.contains(&name(line)))
                    && text.lines().filter(|l| l.ends_with('T')).map(name).eq([members[0]]);
                if is_exact { Ok(()) } else { Err(format!("the files contain {text:?}")) }
            });
        });
    }
}

#[test]
#[ignore = "needs JGroups"]
fn java_and_rust_members_share_a_dns_name() {
    for names in ORDERS {
        let group = TestGroup::new("tcp");
        hand_over(
            &group,
            names,
            "<dns.DNS_PING dns_query='localhost' dns_record_type='A'/>",
            |_| (),
        );
    }
}

#[test]
#[ignore = "needs JGroups and servers"]
fn java_and_rust_members_share_a_table() {
    let services = Services::get();
    for names in ORDERS {
        let group = TestGroup::new("tcp");
        let group = group.with_jar(POSTGRES_DRIVER);
        // In a schema of its own, the first member has to create the table.
        let schema = &group.cluster;
        services.psql(&format!("DROP SCHEMA IF EXISTS {schema} CASCADE; CREATE SCHEMA {schema}"));
        let xml = format!(
            "<JDBC_PING2 connection_url='jdbc:postgresql://127.0.0.1:{}/postgres?currentSchema={schema}' \
             connection_driver='org.postgresql.Driver' connection_username='member' \
             connection_password='example' remove_all_data_on_view_change='true' \
             write_data_on_find='true'/>",
            services.postgres
        );
        hand_over(&group, names, &xml, |members| {
            let rows = members.iter().zip(["t", "f"]).map(|(name, role)| format!("{name}|{role}"));
            let expected = rows.collect::<Vec<_>>().join("\n");
            let query = format!("SELECT name, coord FROM {schema}.jgroups ORDER BY coord DESC");
            eventually(|| match services.psql(&query) {
                rows if rows == expected => Ok(()),
                rows => Err(format!("the table contains {rows:?} instead of {expected:?}")),
            });
        });
    }
}
