//! Checks of the host's network resources: bind address, interface, MTU, socket buffers and ports.

use super::finding::{Finding, Kind};
use super::settings::{Settings, Transport};
use crate::output::{escaped, printable};
use rgroups::{BindChoice, BindOrigin, Config, Diagnose, NetInterface, interfaces};
use rgroups_core::stack::net::Listener;
use socket2::{Domain, Socket, Type};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};

/// The remedy for "No route to host" on macOS, which reports a missing permission that way.
pub(super) const LOCAL_NETWORK_REMEDY: &str = "macOS 15 and later may deny access to the local network: \
    allow your terminal or application in System Settings > Privacy & Security > Local Network";

/// Selects the bind address the way a member does, and checks that it is usable.
pub(crate) fn bind(
    config: &Config,
    settings: &Settings,
    t: Transport,
    cluster: &str,
) -> (Vec<Finding>, Option<BindChoice>) {
    let choice = match config.bind_choice_for(cluster) {
        Ok(Some(choice)) => choice,
        Ok(None) => return (Vec::new(), None),
        Err(e) => {
            let remedy = e.hint().unwrap_or_else(|| {
                format!("set {}.bind_addr to an address of this host", t.name())
            });
            let text = printable(&e.to_string());
            return (vec![Finding::new(Kind::Fail, "bind", text).remedy(remedy)], None);
        }
    };
    let mut findings = Vec::new();
    // `bind_choice` accepts a literal IP address without checking that this host has it, so try to
    // bind to the address.
    match UdpSocket::bind((choice.ip, 0)) {
        Ok(_) => findings.push(Finding::new(Kind::Ok, "bind", choice.to_string())),
        Err(e) => {
            let all: Vec<String> =
                interfaces().iter().map(|i| format!("{} {}", i.name, i.ip)).collect();
            let text = format!("cannot bind {choice}: {e}; this host has: {}", all.join(", "));
            let remedy = "set bind_addr to an address of this host";
            findings.push(Finding::new(Kind::Fail, "bind", text).remedy(remedy));
            return (findings, None);
        }
    }
    findings.extend(advertised(settings, t));
    // The security check reports a member that is on loopback for lack of a key.
    if !(config.is_loopback_only() && choice.origin == BindOrigin::Default) {
        findings.extend(check_loopback_bind(&choice).or_else(|| check_unused_interfaces(&choice)));
    }
    let multicast_group = settings.group(choice.ip).or(settings.mping_group(choice.ip));
    findings.extend(interface(&choice, multicast_group.is_some()));
    (findings, Some(choice))
}

fn advertised(settings: &Settings, t: Transport) -> Option<Finding> {
    let external = settings.text(t.name(), "external_addr")?;
    let port = settings.value::<u16>(t.name(), "external_port").filter(|p| *p != 0);
    let port = port.map_or_else(String::new, |p| format!(":{p}"));
    let text =
        format!("advertising external_addr {}{port}, not the bind address", escaped(external));
    Some(Finding::new(Kind::Note, "advertise", text))
}

/// Warns about a loopback bind address on a host that other hosts could reach.
fn check_loopback_bind(choice: &BindChoice) -> Option<Finding> {
    if !choice.ip.is_loopback() {
        return None;
    }
    let mut usable = interfaces();
    usable.retain(|i| !i.ip.is_loopback() && !i.is_container_bridge());
    let name = &usable.first()?.name;
    let list: Vec<String> = usable.iter().map(|i| format!("{} {}", i.name, i.ip)).collect();
    let text = format!(
        "{} is a loopback address, which members on other hosts cannot reach; this host has: {}",
        choice.ip,
        list.join(", ")
    );
    let remedy = match choice.origin {
        BindOrigin::Default => {
            "list the other hosts in --hosts or TCPPING.initial_hosts".to_owned()
        }
        BindOrigin::Attribute | BindOrigin::Variable => {
            format!("to bind to {name}: -D jgroups.bind_addr=match-interface:{name}")
        }
    };
    Some(Finding::new(Kind::Warn, "bind", text).remedy(remedy))
}

/// Warns about other interfaces that are up but would not be used, except container bridges.
fn check_unused_interfaces(choice: &BindChoice) -> Option<Finding> {
    let mut names: Vec<String> = interfaces()
        .into_iter()
        .filter(|i: &NetInterface| i.ip != choice.ip && i.ip.is_ipv4() == choice.ip.is_ipv4())
        .filter(|i| Some(&i.name) != choice.interface.as_ref() && !i.ip.is_loopback())
        .filter(|i| !i.is_container_bridge())
        .map(|i| i.name)
        .collect();
    names.dedup();
    let name = names.first()?;
    let text = if names.len() == 1 {
        format!("interface {name} is up but unused; discovery will not find members on it")
    } else {
        format!(
            "{} interfaces are up but unused ({}); discovery will not find members on them",
            names.len(),
            names.join(", ")
        )
    };
    let remedy = format!("to bind to {name}: -D jgroups.bind_addr=match-interface:{name}");
    Some(Finding::new(Kind::Warn, "bind", text).remedy(remedy))
}

/// Checks that the selected interface is up, and supports multicast if the stack uses it.
fn interface(choice: &BindChoice, uses_multicast: bool) -> Vec<Finding> {
    const UP: u32 = 1;
    const MULTICAST: u32 = 1 << 12;
    let Some(name) = &choice.interface else { return Vec::new() };
    let mut findings = Vec::new();
    let flags =
        read(name, "flags").and_then(|f| u32::from_str_radix(f.trim_start_matches("0x"), 16).ok());
    if flags.is_some_and(|f| f & UP == 0) {
        let text = format!("network interface {name} is down");
        findings.push(
            Finding::new(Kind::Fail, "interface", text).remedy(format!("ip link set {name} up")),
        );
    }
    // The loopback interface supports multicast without this flag.
    if uses_multicast && !choice.ip.is_loopback() && flags.is_some_and(|f| f & MULTICAST == 0) {
        let text = format!("{name} has multicast disabled");
        let remedy = format!("ip link set {name} multicast on, or use --hosts or --discovery");
        findings.push(Finding::new(Kind::Fail, "interface", text).remedy(remedy));
    }
    findings
}

fn read(interface: &str, file: &str) -> Option<String> {
    // Interface names contain no slashes. An alias such as eth0:1 belongs to eth0.
    let name = interface.split(':').next()?;
    let text = std::fs::read_to_string(format!("/sys/class/net/{name}/{file}")).ok()?;
    Some(text.trim().to_owned())
}

/// Reports the MTU of the selected interface.
pub(crate) fn mtu(choice: &BindChoice) -> Option<Finding> {
    let interface = choice.interface.clone().unwrap_or_else(|| choice.ip.to_string());
    Some(Finding::new(Kind::Ok, "mtu", format!("{} bytes on {interface}", choice.mtu()?)))
}

/// Compares the configured socket buffer sizes with those that the kernel grants.
pub(crate) fn buffers(settings: &Settings, t: Transport, ip: IpAddr) -> Vec<Finding> {
    let (kind, wanted): (Type, &[(&str, bool)]) = match t {
        Transport::Udp => (
            Type::DGRAM,
            &[
                ("ucast_recv_buf_size", true),
                ("mcast_recv_buf_size", true),
                ("ucast_send_buf_size", false),
            ],
        ),
        Transport::Tcp => (Type::STREAM, &[("recv_buf_size", true), ("send_buf_size", false)]),
    };
    let mut findings = Vec::new();
    let mut granted_in_full = Vec::new();
    for (attribute, receive) in wanted {
        let Some(want) = settings.value::<usize>(t.name(), attribute).filter(|n| *n > 0) else {
            continue;
        };
        let Some(got) = granted(ip, kind, want, *receive) else { continue };
        let credits = settings.value::<usize>("MFC", "max_credits").filter(|n| *n > 0);
        if let ("mcast_recv_buf_size", Some(credits)) = (*attribute, credits) {
            let text = format!(
                "the multicast receive buffer fits the flow control credit (MFC.max_credits) of \
                 {:.1} senders; more senders at full speed may overflow it (see the \
                 datagrams_overflowed counter)",
                got as f64 / credits as f64
            );
            findings.push(Finding::new(Kind::Note, "credits", text));
        }
        if got >= want {
            granted_in_full.push(format!("{attribute} {want}"));
            continue;
        }
        let sysctl = if *receive { "rmem_max" } else { "wmem_max" };
        let text = format!("{attribute}: requested {want} bytes, the kernel granted {got}");
        findings.push(
            Finding::new(Kind::Warn, "buffers", text)
                .remedy(format!("sysctl -w net.core.{sysctl}={want}"))
                .jgrp("JGRP000015"),
        );
    }
    if !granted_in_full.is_empty() {
        findings.insert(0, Finding::new(Kind::Ok, "buffers", granted_in_full.join(", ")));
    }
    findings
}

/// Returns the buffer size in bytes that the kernel grants when `want` bytes are requested.
fn granted(ip: IpAddr, kind: Type, want: usize, receive: bool) -> Option<usize> {
    let s = Socket::new(Domain::for_address(SocketAddr::new(ip, 0)), kind, None).ok()?;
    // Linux reports twice the granted size; the other half is for its own bookkeeping.
    let reported = if receive {
        s.set_recv_buffer_size(want).ok()?;
        s.recv_buffer_size().ok()?
    } else {
        s.set_send_buffer_size(want).ok()?;
        s.send_buffer_size().ok()?
    };
    Some(if cfg!(target_os = "linux") { reported / 2 } else { reported })
}

/// Checks that the configured port ranges have a free port. Also returns the addresses found in
/// use.
pub(crate) fn ports(
    settings: &Settings,
    t: Transport,
    ip: IpAddr,
) -> (Vec<Finding>, Vec<SocketAddr>) {
    let mut findings = Vec::new();
    let mut taken = Vec::new();
    let port: u16 = settings.value(t.name(), "bind_port").unwrap_or(0);
    let range: u16 = settings.value(t.name(), "port_range").unwrap_or(0);

    if port == 0 {
        findings.push(Finding::new(Kind::Ok, "ports", format!("any free {} port", t.name())));
        return (findings, taken);
    }
    let free = |p: u16| match t {
        Transport::Udp => UdpSocket::bind((ip, p)).is_ok(),
        Transport::Tcp => TcpListener::bind((ip, p)).is_ok(),
    };
    let free_monitor_port = |monitor: Listener, transport: u16| {
        monitor.ports(transport).find(|p| TcpListener::bind((ip, *p)).is_ok())
    };
    // Like a member, this prefers a port that has a free FD_SOCK2 port too.
    let mut chosen = None;
    for p in port..=port.saturating_add(range) {
        if !free(p) {
            taken.push(SocketAddr::new(ip, p));
        } else if settings.monitor_ports.is_none_or(|m| free_monitor_port(m, p).is_some()) {
            chosen = Some(p);
            break;
        } else {
            chosen.get_or_insert(p);
        }
    }
    let name = t.name().to_lowercase();
    match chosen {
        Some(p) => findings.push(Finding::new(Kind::Ok, "ports", format!("{name} {p} is free"))),
        None => {
            let text = format!(
                "cannot bind: {name} ports {port} to {} are all in use",
                port.saturating_add(range)
            );
            let remedy = "stop the processes that use them, or set bind_port or port_range";
            findings.push(Finding::new(Kind::Fail, "ports", text).remedy(remedy));
        }
    }
    if let (Some(monitor), Some(p)) = (settings.monitor_ports, chosen) {
        let (m, last) = (monitor.port(p, 0), monitor.port(p, monitor.port_range));
        findings.push(match free_monitor_port(monitor, p) {
            Some(p) => Finding::new(Kind::Ok, "ports", format!("tcp {p} (FD_SOCK2) is free")),
            None => {
                let text = format!("cannot bind FD_SOCK2: tcp ports {m} to {last} are all in use");
                let remedy = "stop the processes that use them, or set FD_SOCK2.offset";
                Finding::new(Kind::Fail, "ports", text).remedy(remedy)
            }
        });
    }
    (findings, taken)
}
