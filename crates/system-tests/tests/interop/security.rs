//! Mixed groups with TLS, SYM_ENCRYPT, ASYM_ENCRYPT and AUTH, with either side as the coordinator.

use crate::matrix::compare_streams;
use crate::peer::{Peer, TIMEOUT};
use crate::test_group::TestGroup;

const CBC: &str = "sym_algorithm='AES/CBC/PKCS5Padding' sym_iv_length='16'";

fn testdata(name: &str) -> String {
    format!("{}/../security/testdata/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn with_encryption(world: &TestGroup, element: &str) -> String {
    world.plan("").replace("<pbcast.NAKACK2", &format!("{element}<pbcast.NAKACK2"))
}

fn with_auth(xml: &str, class: &str, attributes: &str) -> String {
    xml.replace(
        "<pbcast.GMS",
        &format!("<AUTH auth_class='org.jgroups.auth.{class}' {attributes}/><pbcast.GMS"),
    )
}

fn x509(value: &str) -> String {
    format!(
        "auth_token.auth_value='{value}' auth_token.keystore_path='{}' auth_token.keystore_type='PKCS12' \
         auth_token.keystore_password='store-secret' auth_token.cert_alias='member'",
        testdata("rsa.p12")
    )
}

pub(crate) fn start(world: &TestGroup, names: &[&str], xml: &str) -> Vec<Peer> {
    let mut members = Vec::new();
    for (position, name) in names.iter().enumerate() {
        members.push(world.member_with_xml(name, position as u16, xml));
        for member in &members {
            member.expect_line(&format!("^view {position} {}$", names[..=position].join(",")));
        }
    }
    members
}

/// Waits until every member has received all that the others have sent, and compares the contents.
fn await_streams(members: &[Peer]) {
    for sender in members {
        for line in sender.request("tally").iter().filter_map(|line| line.strip_prefix("sent ")) {
            let [to, count, ..] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
            let kind = if to == "all" { "multicast" } else { "unicast" };
            for receiver in members.iter().filter(|m| to == "all" || m.name == to) {
                receiver.send_line(&format!("expect {kind} {} {count}", sender.name));
                receiver.expect_any(&format!("^got {kind} {} {count} ", sender.name), TIMEOUT);
            }
        }
    }
    compare_streams(members, &mut String::new());
}

/// Sends small and fragmented messages, more than the credit of flow control allows at once.
pub(crate) fn exchange(members: &[Peer]) {
    for sender in members {
        sender.request("mcastn 300 1000");
        sender.request("mcastn 40 150000");
        for receiver in members.iter().filter(|m| m.name != sender.name) {
            sender.request(&format!("ucastn {} 100 1000", receiver.name));
        }
    }
    await_streams(members);
}

#[test]
#[ignore = "needs JGroups"]
fn tls_with_a_shared_certificate_rejects_other_peers() {
    for (names, store, other) in [
        (["J", "R"], "rsa.p12", "ec.jks"),
        (["R", "J"], "rsa.p12", "ec.jks"),
        (["R", "J"], "ec.jks", "rsa.p12"),
    ] {
        let world = TestGroup::new("tcp").with_state("STATE_SOCK");
        let xml = |store: &str| {
            let tls = format!(
                "tls.enabled='true' tls.client_auth='NEED' tls.keystore_path='{}' tls.keystore_password='store-secret'",
                testdata(store)
            );
            world.plan("").replace("<TCP ", &format!("<TCP {tls} "))
        };
        // The first handshake of a JVM can take more than a second, and the joiner must wait for it.
        let patient = xml(store).replace("join_timeout='1s'", "join_timeout='5s'");
        let members = start(&world, &names, &patient);
        exchange(&members);
        for (provider, requester) in [(&members[0], &members[1]), (&members[1], &members[0])] {
            provider.send_line("state 1000000");
            let state = provider.expect_line("^state 1 1000000");
            requester.send_line(&format!("fetch {}", provider.name));
            requester.expect_line(&format!("^{state}$"));
        }
        let outsiders = [
            ("J2", xml(other)),
            ("R2", xml(other)),
            ("J3", world.plan("")),
            ("R3", world.plan("")),
        ];
        for (name, xml) in outsiders {
            world.member_with_xml(name, 2, &xml).expect_line(&format!("^view 0 {name}$"));
        }
        let rust = members.iter().find(|m| m.name == "R").expect("a Rust member");
        assert!(rust.prints("RG0514", TIMEOUT) && rust.prints("RG0510", TIMEOUT));
        members[0].send_line("leave");
        members[1].expect_line(&format!("^view 2 {}$", names[1]));
    }
}

#[test]
#[ignore = "needs JGroups"]
fn sym_encrypt_works_in_both_modes() {
    for (transport, names, alias, mode) in [
        ("udp", ["J", "R"], "myKey", ""),
        ("udp", ["R", "J"], "other", CBC),
        ("tcp", ["J", "R"], "other", CBC),
        ("tcp", ["R", "J"], "myKey", ""),
    ] {
        let world = TestGroup::new(transport);
        let element = format!(
            "<SYM_ENCRYPT keystore_name='{}' keystore_type='PKCS12' store_password='store-secret' alias='{alias}' {mode}/>",
            testdata("aes.p12")
        );
        let members = start(&world, &names, &with_encryption(&world, &element));
        exchange(&members);
        members[0].send_line("leave");
        members[1].expect_line(&format!("^view 2 {}$", names[1]));
    }
}

#[test]
#[ignore = "needs JGroups"]
fn asym_encrypt_changes_the_key_under_load() {
    for (transport, names) in
        [("udp", ["J1", "R1", "J2", "R2", "R3"]), ("tcp", ["R1", "J1", "R2", "J2", "J3"])]
    {
        let world = TestGroup::new(transport);
        let xml =
            with_encryption(&world, &format!("<ASYM_ENCRYPT change_key_on_leave='true' {CBC}/>"));
        let mut members = start(&world, &names, &with_auth(&xml, "X509Token", &x509("value")));
        for (sender, receiver) in [(2, 3), (3, 2)] {
            members[sender].request(&format!("steady 2 1000 {}", names[receiver]));
        }
        // A member leaves, then the coordinator, and then its successor crashes. Each changes the key.
        for (number, index, crashes) in [(5, 4, false), (6, 0, false), (7, 0, true)] {
            std::thread::sleep(std::time::Duration::from_millis(500));
            let departing = members.remove(index);
            if crashes {
                departing.signal("-KILL")
            } else {
                departing.send_line("leave")
            }
            let remaining: Vec<&str> = members.iter().map(|m| m.name.as_str()).collect();
            members.iter().for_each(|m| {
                drop(m.expect_line(&format!("^view {number} {}$", remaining.join(","))))
            });
            for member in members.iter().take(1).filter(|m| m.name.starts_with('R')) {
                assert!(
                    !member.request("counter group_keys_created").contains(&"counter 0".to_owned())
                );
            }
        }
        members.iter().for_each(|m| drop(m.request("steady off")));
        await_streams(&members);
    }
}

#[test]
#[ignore = "needs JGroups"]
fn asym_encrypt_distributes_a_key_in_a_merge() {
    for names in [["J1", "R1", "J2", "R2"], ["R1", "R2", "J1", "J2"], ["J1", "J2", "R1", "R2"]] {
        let world = TestGroup::new("udp");
        let xml = with_encryption(&world, &format!("<ASYM_ENCRYPT {CBC}/>"));
        let members = start(&world, &names, &with_auth(&xml, "X509Token", &x509("value")));
        let half = |name: &str, other: bool| {
            names.iter().filter(|n| (n[1..] != name[1..]) == other).copied().collect::<Vec<_>>()
        };
        members
            .iter()
            .for_each(|m| drop(m.request(&format!("ignore {}", half(&m.name, true).join(" ")))));
        members
            .iter()
            .for_each(|m| drop(m.expect_line(&format!(" {}$", half(&m.name, false).join(",")))));
        members.iter().for_each(|m| drop(m.request("ignore")));
        members.iter().for_each(|m| while m.expect_line("^merge ").split(',').count() < 4 {});
        exchange(&members);
    }
}

#[test]
#[ignore = "needs JGroups"]
fn auth_accepts_and_rejects_with_every_token() {
    for names in [["J", "R"], ["R", "J"]] {
        for class in ["FixedMembershipToken", "RegexMembership", "X509Token"] {
            let world = TestGroup::new("tcp");
            let (first, second) = (world.port, world.port + 1);
            let xml = |value| {
                let attributes = match class {
                    "FixedMembershipToken" => format!(
                        "auth_token.fixed_members_value='127.0.0.1/{first},localhost/{second}'"
                    ),
                    "RegexMembership" => {
                        format!("auth_token.match_string='127.0.0.1:({first}|{second})'")
                    }
                    _ => x509(value),
                };
                with_auth(&world.plan(""), class, &attributes)
            };
            let members = start(&world, &names, &xml("value"));
            world
                .member_with_xml(&format!("{}2", names[1]), 2, &xml("other"))
                .expect_line("authentication failed");
            members[1].send_line("mcast hello");
            members[0].expect_line(&format!("^multicast {} hello", names[1]));
            assert!(!members[0].prints("^view 2", std::time::Duration::ZERO));
        }
    }
}

#[test]
#[ignore = "needs JGroups"]
fn tls12_works_where_the_stack_file_asks_for_it() {
    for (names, store) in [(["J", "R"], "rsa.p12"), (["R", "J"], "rsa.p12"), (["J", "R"], "ec.jks")]
    {
        let world = TestGroup::new("tcp").with_state("STATE_SOCK");
        let tls = format!(
            "<TCP tls.enabled='true' tls.protocols='TLSv1.2' tls.client_auth='NEED' \
             tls.keystore_path='{}' tls.keystore_password='store-secret' ",
            testdata(store)
        );
        let xml = world.plan("").replace("<TCP ", &tls);
        let members = start(&world, &names, &xml);
        exchange(&members);
        members[0].send_line("state 1000000");
        let state = members[0].expect_line("^state 1 1000000");
        members[1].send_line(&format!("fetch {}", names[0]));
        members[1].expect_line(&format!("^{state}$"));
        // JGroups accepts TLS 1.3 in spite of `tls.protocols`, so only the Rust member rejects it.
        let _rust = members.into_iter().find(|member| member.name == "R");
        let default = world.member_with_xml("R2", 2, &xml.replace("tls.protocols='TLSv1.2'", ""));
        default.expect_line("^view 0 R2$");
        default.expect_any("common TLS version", TIMEOUT);
    }
}
