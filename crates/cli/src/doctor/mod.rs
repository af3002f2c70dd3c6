//! `doctor`: diagnoses why members do not find each other. Checks the resources that a member
//! needs, in the order in which they would fail, and suggests remedies.

mod connect;
mod discovery;
mod finding;
mod host;
mod machine;
mod multicast;
mod path_mtu;
mod provider;
mod security;
mod settings;

use crate::args::DoctorArgs;
use crate::failure::Failure;
use crate::output::{escaped, printable};
use connect::Outcome;
use discovery::{ObservedTraffic, Peer, Traffic};
use finding::{Finding, Findings, Kind};
use rgroups::{BindChoice, Config};
use rgroups_wire::Version;
use settings::{Settings, Transport};
use std::net::SocketAddr;
use std::time::Duration;

/// Exit code when a check failed.
const CHECK_FAILED: u8 = 6;
/// How long [`other_version`] waits for responses.
const VERSION_SEARCH: Duration = Duration::from_millis(1200);
/// Maximum time to wait for a member's response over TCP.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the command.
pub(crate) fn run(a: &DoctorArgs, json: bool) -> Result<u8, Failure> {
    let config = crate::join::config(a.transport, &a.hosts, &a.stack)?;
    let settings = Settings::of(&config);
    let mut findings = Findings::new(json);
    match config.check() {
        Ok(()) => {
            let n = settings.protocols().len();
            let file = a.stack.config.as_deref().map(|f| format!("{}: ", escaped(f)));
            let text =
                format!("{}the stack has {n} protocols in a valid order", file.unwrap_or_default());
            findings.add(Finding::new(Kind::Ok, "config", text));
        }
        Err(e) => findings.add(Finding::new(Kind::Fail, "config", printable(&e.to_string()))),
    }
    match settings.transport() {
        Some(t) => check_network(&config, &settings, t, a, &mut findings),
        None => {
            let text = "in-process transport: no network to check";
            findings.add(Finding::new(Kind::Note, "transport", text));
        }
    }
    if settings.transport().is_some() {
        findings.extend(security::settings(&config));
    }
    let failed = findings.finish();
    if let Some(file) = &a.report {
        let text = report(&settings, &findings);
        std::fs::write(file, text).map_err(|e| {
            Failure::run(format!("cannot write {}: {e}", escaped(&file.to_string_lossy())))
        })?;
    }
    Ok(if failed { CHECK_FAILED } else { 0 })
}

/// Searches for members of `cluster` in all supported JGroups versions. If only an incompatible
/// version responds, describes it and the setting to use. Blocks for about a second, plus one
/// lookup of the discovery provider.
pub(crate) fn other_version(config: &Config, cluster: &str) -> Option<String> {
    let choice = config.bind_choice().ok().flatten().filter(|_| !security::is_encrypted(config))?;
    let settings = Settings::of(config);
    let mut observed = ObservedTraffic::default();
    if let Some(group) = settings.group(choice.ip) {
        observed =
            multicast::listen(&settings, &choice, group, Some(cluster), VERSION_SEARCH).ok()?;
    } else if settings.transport() == Some(Transport::Tcp) {
        let hosts = [settings.initial_hosts(), provider::addresses(config, cluster)].concat();
        for (_, outcome) in connect::probe(&settings, &hosts, choice.ip, cluster, VERSION_SEARCH) {
            if let Outcome::Member(traffic) = outcome {
                observed.join(traffic);
            }
        }
    }
    let (version, traffic) =
        observed.incompatible_versions.first_key_value().filter(|_| observed.peers.is_empty())?;
    let (version, from) = (Version(*version), traffic.from.first()?);
    Some(format!(
        "{from} uses JGroups {version}, and this member {}: {}",
        settings.wire.version,
        version.remedy()
    ))
}

/// Runs the host, network and discovery checks for transport `t`.
fn check_network(
    config: &Config,
    settings: &Settings,
    t: Transport,
    a: &DoctorArgs,
    findings: &mut Findings,
) {
    let (bind, choice) = host::bind(config, settings, t);
    findings.extend(bind);
    let Some(choice) = choice else { return };
    findings.extend(host::mtu(&choice));
    findings.extend(host::buffers(settings, t, choice.ip));
    let (ports, taken) = host::ports(settings, t, choice.ip);
    findings.extend(ports);
    findings.add(machine::firewall(settings, t, &choice));
    findings.extend(machine::clock_and_cpu());
    let has_provider = provider::check(config, a.cluster.as_deref(), findings);
    match (t, settings.group(choice.ip)) {
        (_, group) if security::is_encrypted(config) => {
            let group = group.or(settings.mping_group(choice.ip));
            findings.extend(group.map(|group| multicast::check_loopback(settings, &choice, group)));
            findings.extend(security::discover(
                config,
                a.cluster.as_deref(),
                a.listen.max(RESPONSE_TIMEOUT),
            ));
        }
        _ if has_provider => {}
        (Transport::Udp, Some(group)) => {
            check_multicast_discovery(settings, &choice, group, a, findings)
        }
        (Transport::Udp, None) => {
            let text = "skipped the discovery check: IP multicast is disabled (ip_mcast=false)";
            findings.add(Finding::new(Kind::Note, "multicast", text));
        }
        (Transport::Tcp, _) => {
            let mping_group = settings.mping_group(choice.ip);
            findings.extend(
                mping_group.map(|group| multicast::check_loopback(settings, &choice, group)),
            );
            check_tcp_discovery(settings, &choice, &taken, a, findings);
        }
    }
}

fn check_multicast_discovery(
    settings: &Settings,
    choice: &BindChoice,
    group: SocketAddr,
    a: &DoctorArgs,
    findings: &mut Findings,
) {
    let loopback = multicast::check_loopback(settings, choice, group);
    let loopback_failed = loopback.kind == Kind::Fail;
    findings.add(loopback);
    if loopback_failed {
        return;
    }
    match multicast::listen(settings, choice, group, a.cluster.as_deref(), a.listen) {
        Ok(observed) => {
            let listened = format!("listened to {group} for {:?}", a.listen);
            report_observed(settings, &observed, &listened, a.cluster.as_deref(), findings);
            if let Some(cluster) = &a.cluster {
                findings.extend(path_mtu::check(choice, cluster, observed.peers.values()));
            }
        }
        Err(e) => {
            let text = format!("cannot listen to multicast group {group}: {e}");
            let remedy = "another process has bound the port exclusively: set mcast_port";
            findings.add(Finding::new(Kind::Fail, "multicast", text).remedy(remedy));
        }
    }
}

/// Probes the configured discovery addresses, and the local addresses found in use (`taken`).
fn check_tcp_discovery(
    settings: &Settings,
    choice: &BindChoice,
    taken: &[SocketAddr],
    a: &DoctorArgs,
    findings: &mut Findings,
) {
    let mut addresses = settings.initial_hosts();
    // Members ignore the addresses of a name that have the other IP version.
    addresses.retain(|at| at.is_ipv4() == choice.ip.is_ipv4());
    addresses.extend(taken.iter().filter(|t| !addresses.contains(t)).copied().collect::<Vec<_>>());
    if addresses.is_empty() && settings.mping_group(choice.ip).is_some() {
        let text = "MPING discovers members by multicast; start a member to see which it finds";
        findings.add(Finding::new(Kind::Note, "discovery", text));
        return;
    }
    if addresses.is_empty() {
        let text = "no discovery addresses are configured";
        let remedy = "use --hosts, or set TCPPING.initial_hosts in the configuration";
        findings.add(Finding::new(Kind::Warn, "discovery", text).remedy(remedy));
        return;
    }
    let cluster = a.cluster.as_deref().unwrap_or_default();
    let mut all = ObservedTraffic::default();
    let mut refused = Vec::new();
    for (to, outcome) in connect::probe(settings, &addresses, choice.ip, cluster, RESPONSE_TIMEOUT)
    {
        match outcome {
            Outcome::Refused => refused.push(to.to_string()),
            Outcome::Unreachable => {
                let text = format!("{to}: TCP connect timed out or the host is unreachable");
                let remedy = "a firewall drops the packets, or the host does not exist";
                findings.add(Finding::new(Kind::Warn, "discovery", text).remedy(remedy));
            }
            Outcome::Member(observed) => all.join(observed),
            Outcome::Closed => {
                let text = format!("{to}: the peer closed the connection after the handshake");
                let remedy = format!(
                    "the peer is a member with a version before {} or after {}, or an unrelated \
                     program; check its log",
                    Version::OLDEST,
                    Version::CURRENT
                );
                let kind = if taken.contains(&to) { Kind::Warn } else { Kind::Fail };
                findings
                    .add(Finding::new(kind, "versions", text).remedy(remedy).jgrp("JGRP000010"));
            }
            Outcome::Unresponsive => findings.add(unresponsive(to, a)),
        }
    }
    if !refused.is_empty() {
        let text =
            format!("discovery connection refused: no process listens at {}", refused.join(", "));
        findings.add(Finding::new(Kind::Note, "discovery", text));
    }
    report_observed(
        settings,
        &all,
        &format!("queried {} addresses", addresses.len()),
        a.cluster.as_deref(),
        findings,
    );
}

/// Reports a listener that did not respond. Members ignore requests for other clusters.
fn unresponsive(to: SocketAddr, a: &DoctorArgs) -> Finding {
    let text = format!("{to}: accepts TCP connections but did not respond to discovery");
    let remedy = match &a.cluster {
        Some(c) => format!("not a member of cluster {c:?}, or an unrelated program"),
        None => "members respond only if you pass their --cluster NAME".to_owned(),
    };
    Finding::new(Kind::Note, "ports", text).remedy(remedy)
}

/// Reports the members, clusters and foreign traffic that were observed.
fn report_observed(
    settings: &Settings,
    observed: &ObservedTraffic,
    how: &str,
    cluster: Option<&str>,
    findings: &mut Findings,
) {
    findings.extend(observed.peers.values().map(member));
    for (name, traffic) in &observed.clusters {
        let mine = cluster == Some(name.as_str());
        let text = format!("cluster \"{}\": {}", escaped(name), sources_text(traffic));
        let other = cluster.is_some() && !mine;
        findings.add(match other {
            true => Finding::new(
                Kind::Warn,
                "clusters",
                format!("{text}; a foreign cluster shares this address"),
            )
            .remedy(
                "dropping its packets costs CPU time: give each cluster its own multicast \
                     group or port (mcast_addr, mcast_port)",
            )
            .jgrp("JGRP000012"),
            false => Finding::new(Kind::Seen, "clusters", text),
        });
    }
    for (version, traffic) in &observed.incompatible_versions {
        let text = format!(
            "JGroups wire version {} is incompatible with local version {}: {}",
            Version(*version),
            settings.wire.version,
            sources_text(traffic)
        );
        let remedy = format!(
            "to join these members, {}; if they are another cluster, use separate addresses",
            Version(*version).remedy()
        );
        findings.add(Finding::new(Kind::Fail, "versions", text).remedy(remedy).jgrp("JGRP000010"));
    }
    if let Some((from, rejected)) = &observed.encrypted {
        let kind = if observed.peers.is_empty() { Kind::Fail } else { Kind::Warn };
        findings.add(security::mismatch(kind, &from.to_string(), &rejected.detail));
    }
    if observed.non_jgroups.packets > 0 {
        let text = format!("received non-JGroups traffic: {}", sources_text(&observed.non_jgroups));
        let remedy = "another program uses the same group and port: set mcast_port";
        findings.add(Finding::new(Kind::Warn, "multicast", text).remedy(remedy));
    }
    let members = match (cluster, observed.peers.len()) {
        (None, _) => {
            let text = format!("{how}; pass --cluster NAME to discover members");
            Finding::new(Kind::Note, "discovery", text)
        }
        (Some(c), 0) => {
            let text = format!("{how}: no member of \"{}\" responded", escaped(c));
            let remedy = "if a member is running, run doctor on its host too and compare the \
                          bind and multicast lines";
            Finding::new(Kind::Note, "discovery", text).remedy(remedy)
        }
        (Some(c), n) => {
            let text = format!("{how}: {n} member(s) of \"{}\" responded", escaped(c));
            Finding::new(Kind::Ok, "discovery", text)
        }
    };
    findings.add(members);
}

fn member(p: &Peer) -> Finding {
    let at = p.physical.map_or_else(|| "unknown address".to_owned(), |a| a.to_string());
    let role = if p.coordinator { ", coordinator" } else { "" };
    let implementation = if p.rgroups { "rgroups" } else { "JGroups" };
    let text = format!("{} ({at}{role}, {implementation}, speaks {})", escaped(&p.name), p.version);
    Finding::new(Kind::Seen, "members", text)
}

/// Formats the packet count and the first few sources of `t`.
fn sources_text(t: &Traffic) -> String {
    let mut sources: Vec<String> = t.from.iter().take(4).map(ToString::to_string).collect();
    if t.from.len() > sources.len() {
        sources.push(format!("{} more", t.from.len() - sources.len()));
    }
    format!("{} packets from {}", t.packets, sources.join(", "))
}

/// Returns the text of a bug report.
fn report(settings: &Settings, findings: &Findings) -> String {
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!(
        "rgroups {} (speaks JGroups {}), {} {} {}\n\n{}\n{}\n\n{}",
        env!("CARGO_PKG_VERSION"),
        settings.wire.version,
        std::env::consts::OS,
        std::env::consts::ARCH,
        kernel.trim(),
        findings.text(),
        findings.verdict(),
        settings.lines(),
    )
}
