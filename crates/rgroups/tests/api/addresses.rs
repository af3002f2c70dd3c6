//! Address selection: IPv6, a single IP version per group, and discovery on a separate multicast
//! group (MPING).

use crate::common;

use common::{Kind, Member, await_view, cluster, config, message};
use rgroups::{Channel, Config, ConnectError, Diagnose, Message, block_on, interfaces};
use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::discovery::TcpPingConfig;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};

/// Checks that a multicast reaches all members and that a unicast reaches its destination.
fn exchange_messages(members: &mut [Member]) {
    block_on(members[0].ch.send(Message::multicast("hello"))).expect("sent");
    for m in &mut *members {
        assert_eq!(message(m).text(), Some("hello"));
    }
    let to = members[0].ch.address();
    block_on(members[1].ch.send(Message::unicast(to, "you"))).expect("sent");
    assert_eq!(message(&mut members[0]).text(), Some("you"));
}

/// Returns a local address that can send IPv6 multicasts.
fn ipv6_multicast_source() -> IpAddr {
    let addresses = interfaces().into_iter().map(|i| i.ip).filter(IpAddr::is_ipv6);
    let found = addresses.rev().find(|ip| {
        let config =
            config(Kind::Udp).insecure().set("UDP", "bind_addr", &ip.to_string()).expect("valid");
        let (ch, _events) = match block_on(Channel::builder(config).connect("test")) {
            Ok(joined) => joined,
            Err(_) => return false,
        };
        block_on(ch.close()).is_ok()
    });
    found.expect("an interface with a route for IPv6 multicasts")
}

#[test]
#[ignore = "needs IPv6"]
fn udp_group_forms_over_ipv6() {
    let ip = ipv6_multicast_source();
    let config =
        config(Kind::Udp).insecure().set("UDP", "bind_addr", &ip.to_string()).expect("an address");
    let mut members = cluster(&config, 3);
    let inspection = block_on(members[0].ch.inspect()).expect("open");
    assert!(inspection.physical.iter().all(|(_, at)| at.ip() == ip), "{inspection:?}");
    exchange_messages(&mut members);
}

#[test]
#[ignore = "needs IPv6"]
fn unicast_udp_group_forms_over_ipv6_loopback() {
    let free = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).and_then(|l| l.local_addr());
    let first = free.expect("a free port");
    let mut protocols = StackPlan::udp().protocols;
    for p in &mut protocols {
        if p.name() == "PING" {
            let initial_hosts = [first.into()].into();
            *p = TcpPingConfig { initial_hosts, ..TcpPingConfig::default() }.into();
        }
    }
    let config = Config::from_plan(StackPlan::new(protocols))
        .set("UDP", "ip_mcast", "false")
        .and_then(|c| c.set("UDP", "bind_addr", "::1"))
        .and_then(|c| c.set("UDP", "bind_port", &first.port().to_string()))
        .and_then(|c| c.set("MERGE3", "multicast", "false"))
        .and_then(|c| c.set("NAKACK2", "use_mcast_xmit", "false"))
        .and_then(|c| c.set("TCPPING", "join_wait", "500ms"))
        .expect("valid");
    exchange_messages(&mut cluster(&config, 3));
}

/// On Linux, the loopback interface cannot send IPv6 multicasts.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs IPv6"]
fn connect_fails_without_a_multicast_route() {
    let config = config(Kind::Udp).set("UDP", "bind_addr", "::1").expect("an address");
    let e = block_on(Channel::builder(config).connect("test")).expect_err("no multicast route");
    assert!(e.to_string().contains("multicast [ff0e::8:8:8]"), "{e}");
    assert!(e.hint().is_some_and(|h| h.contains("IP multicast is not available")), "{e:?}");
}

#[test]
#[ignore = "needs IPv6"]
fn tcp_group_forms_over_ipv6() {
    let free = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).and_then(|l| l.local_addr());
    let first: SocketAddr = free.expect("a free port");
    // The IPv6 initial host makes `LOOPBACK` resolve to `::1`.
    let config = Config::tcp([first.into()])
        .set("TCP", "bind_addr", "LOOPBACK")
        .and_then(|c| c.set("TCP", "bind_port", &first.port().to_string()))
        .expect("valid");
    let mut members = cluster(&config, 3);
    exchange_messages(&mut members);
    members.remove(0).ch.kill();
    for m in &mut members {
        await_view(m, |v| v.members().len() == 2);
    }
}

#[test]
fn mixed_ip_versions_are_refused() {
    let refused = |c: Config| match block_on(Channel::builder(c).connect("test")) {
        Err(e @ ConnectError::Config(_)) => e.to_string(),
        Err(e) => panic!("{e}"),
        Ok(_) => panic!("joined"),
    };
    let literal = config(Kind::Udp).set("UDP", "mcast_addr", "ff0e::8:8:8").expect("an address");
    let text = refused(literal);
    assert!(text.contains("UDP.bind_addr=127.0.0.1 and UDP.mcast_addr=ff0e::8:8:8"), "{text}");
    let hosts: Vec<SocketAddr> =
        ["[::1]:7800", "127.0.0.1:7800"].iter().filter_map(|h| h.parse().ok()).collect();
    for (rule, mismatched) in [("127.0.0.1", "::1"), ("::1", "127.0.0.1")] {
        let c = Config::tcp(hosts.iter().copied().map(Into::into))
            .set("TCP", "bind_addr", rule)
            .expect("an address");
        let text = refused(c);
        assert!(text.contains(&format!("TCPPING.initial_hosts={mismatched}")), "{text}");
    }
}

#[test]
fn bind_error_lists_the_local_addresses() {
    let bind_error = |rule: &str| {
        let c = config(Kind::Udp).insecure().set("UDP", "bind_addr", rule).expect("a rule");
        block_on(Channel::builder(c).connect("test")).expect_err("cannot be bound")
    };
    let literal = bind_error("203.0.113.7");
    assert_eq!(literal.code(), "RG0201");
    let hint = literal.hint().expect("a hint");
    assert!(hint.contains("127.0.0.1") && hint.contains("match-interface:"), "{hint}");
    let rule = bind_error("custom:com.acme.Finder, match-interface:no-such.*");
    let text = rule.to_string();
    assert_eq!(rule.code(), "RG0201");
    assert!(text.contains("custom:com.acme.Finder: the Java class"), "{text}");
    assert!(text.contains("127.0.0.1"), "{text}");
}

#[test]
fn bind_choice_reports_address_and_rule() {
    let c = config(Kind::Tcp).set("TCP", "bind_addr", "match-interface:no-such,LOOPBACK");
    let choice = c.expect("a rule").bind_choice().expect("found").expect("TCP has an address");
    assert!(choice.to_string().ends_with("127.0.0.1 (rule 2 of 2: LOOPBACK)"), "{choice}");
    assert_eq!(config(Kind::InProcess).bind_choice().expect("no address is needed"), None);
}

/// Returns a TCP stack with multicast discovery, bound to `address`.
fn mping(address: &str) -> Config {
    let port = 30_000 + std::process::id() % 10_000;
    Config::from_plan(StackPlan::tcp_mping())
        .insecure()
        .set("TCP", "bind_addr", address)
        .and_then(|c| c.set("TCP", "bind_port", "0"))
        .and_then(|c| c.set("MPING", "mcast_port", &port.to_string()))
        .and_then(|c| c.set("MPING", "ip_ttl", "0"))
        .and_then(|c| c.set("MPING", "join_wait", "500ms"))
        .expect("valid")
}

#[test]
fn mping_discovers_tcp_members() {
    exchange_messages(&mut cluster(&mping("127.0.0.1"), 3));
}

#[test]
#[ignore = "needs IPv6"]
fn mping_discovers_tcp_members_over_ipv6() {
    exchange_messages(&mut cluster(&mping(&ipv6_multicast_source().to_string()), 2));
}

#[test]
fn external_address_may_be_a_rule() {
    let config = config(Kind::Tcp);
    let with_rule = |rule| config.clone().set("TCP", "external_addr", rule).expect("a rule");
    let member = common::join(&with_rule(r"match-address:127\.0\.0\.1"), "A");
    let physical = block_on(member.ch.inspect()).expect("the channel is open").physical;
    assert!(physical.iter().any(|(m, at)| *m == member.ch.address() && at.ip().is_loopback()));

    for (rule, expected) in [
        ("match-interface:absent", "external_addr=\"match-interface:absent\""),
        ("0.0.0.0", "TCP.external_addr=0.0.0.0"),
        ("::1", "external_addr=::1 and the bind address 127.0.0.1"),
    ] {
        let error = block_on(Channel::builder(with_rule(rule)).join("test")).expect_err(rule);
        assert!(error.to_string().contains(expected), "{error}");
    }
}
