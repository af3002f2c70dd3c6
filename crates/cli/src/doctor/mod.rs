//! `doctor`: diagnoses why members do not find each other. Checks the resources that a member
//! needs, in the order in which they would fail, and suggests remedies.

mod connect;
mod discovery;
mod finding;
mod group;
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
/// How long [`query`] waits for responses.
const QUERY_TIME: Duration = Duration::from_millis(1200);
/// Maximum time to wait for a member's response over TCP.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the command.
pub(crate) fn run(a: &DoctorArgs, json: bool) -> Result<u8, Failure> {
    let config = a.connection.config()?;
    let settings = Settings::of(&config);
    let mut findings = Findings::new(json);
    findings.add(check_stack(&config, &settings, a.connection.stack.config.as_deref()));
    match settings.transport() {
        Some(t) => check_network(&config, &settings, t, a, &mut findings),
        None => {
            let text = "in-process transport: no network to check";
            findings.add(Finding::new(Kind::Note, "transport", text));
        }
    }
    if settings.transport().is_some() {
        findings.extend(security::settings(&config));
        findings.add(group::check_join(&config, a));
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

/// Validates the stack, which may have been loaded from `file`.
fn check_stack(config: &Config, settings: &Settings, file: Option<&str>) -> Finding {
    if let Err(e) = config.check() {
        return Finding::new(Kind::Fail, "config", printable(&e.to_string()));
    }
    let n = settings.protocols().len();
    let file = file.map(|f| format!("{}: ", escaped(f))).unwrap_or_default();
    Finding::new(Kind::Ok, "config", format!("{file}the stack has {n} protocols in a valid order"))
}

/// Searches for members of `cluster` in all supported JGroups versions. If only an incompatible
/// version responds, describes it and the setting to use. Blocks for about a second, plus one
/// lookup of the discovery provider.
pub(crate) fn other_version(config: &Config, cluster: &str) -> Option<String> {
    let choice = config
        .bind_choice_for(cluster)
        .ok()
        .flatten()
        .filter(|_| !security::is_encrypted(config))?;
    let settings = Settings::of(config);
    let observed = query(config, &settings, &choice, cluster)?;
    let (version, traffic) =
        observed.incompatible_versions.first_key_value().filter(|_| observed.peers.is_empty())?;
    let (version, from) = (Version(*version), traffic.from.first()?);
    Some(format!(
        "{from} uses JGroups {version}, and this member {}: {}",
        settings.wire.version,
        version.remedy()
    ))
}

/// Sends plain discovery requests in all supported versions, and reports no findings. Returns `None` if a
/// socket cannot be opened.
fn query(
    config: &Config,
    settings: &Settings,
    choice: &BindChoice,
    cluster: &str,
) -> Option<ObservedTraffic> {
    if let Some(group) = settings.group(choice.ip) {
        return multicast::listen(settings, choice, group, Some(cluster), QUERY_TIME).ok();
    }
    if let Some(group) = settings.mping_group(choice.ip) {
        return multicast::query_mping(settings, choice, group, cluster, QUERY_TIME).ok();
    }
    let mut observed = ObservedTraffic::default();
    if settings.transport() == Some(Transport::Tcp) {
        let (hosts, _) = provider::addresses(config, Some(cluster));
        for (_, outcome) in connect::probe(settings, &hosts, choice.ip, cluster, QUERY_TIME) {
            if let Outcome::Member(traffic) = outcome {
                observed.join(traffic);
            }
        }
    }
    Some(observed)
}

/// Runs the host, network and discovery checks for transport `t`.
fn check_network(
    config: &Config,
    settings: &Settings,
    t: Transport,
    a: &DoctorArgs,
    findings: &mut Findings,
) {
    let (bind, choice) = host::bind(config, settings, t, group::cluster_or_placeholder(a));
    findings.extend(bind);
    let Some(choice) = choice else { return };
    findings.extend(host::mtu(&choice));
    findings.extend(host::buffers(settings, t, choice.ip));
    let (ports, taken) = host::ports(settings, t, choice.ip);
    findings.extend(ports);
    findings.extend(machine::firewall(settings, t, &choice));
    findings.extend(machine::clock_and_cpu());
    let (mut listed, lookup) = provider::addresses(config, a.cluster.as_deref());
    let is_unconfigured = listed.is_empty() && lookup.is_empty();
    findings.extend(lookup);
    let conflict = choice
        .conflict_with(&listed)
        .filter(|_| settings.text(t.name(), "external_addr").is_none());
    // Members ignore the addresses that have the other IP version.
    listed.retain(|at| at.is_ipv4() == choice.ip.is_ipv4());

    let (is_encrypted, has_provider) =
        (security::is_encrypted(config), provider::provider(config).is_some());
    let multicast_group = settings.group(choice.ip).or(settings.mping_group(choice.ip));
    if is_unconfigured && !has_provider && multicast_group.is_none() {
        let text = "no discovery addresses are configured";
        let remedy = "use --hosts, or set TCPPING.initial_hosts in the configuration";
        findings.add(Finding::new(Kind::Warn, "discovery", text).remedy(remedy));
    }
    let loopback = multicast_group.map(|group| multicast::check_loopback(settings, &choice, group));
    let loops_back = loopback.as_ref().is_some_and(|finding| finding.kind != Kind::Fail);
    findings.extend(loopback);

    let is_only_discovery = listed.is_empty() && !has_provider;
    let mping_group = settings.mping_group(choice.ip).filter(|_| is_only_discovery);
    // Plain requests also reveal other versions, clusters and programs, which an observer ignores.
    let observed = match (settings.group(choice.ip), mping_group) {
        _ if is_encrypted => ObservedTraffic::default(),
        (Some(group), _) | (None, Some(group)) if loops_back => {
            check_multicast_discovery(settings, &choice, group, a, findings)
        }
        (None, None) if t == Transport::Tcp => {
            check_tcp_discovery(settings, &choice, &listed, &taken, a, findings)
        }
        _ => ObservedTraffic::default(),
    };
    let mut views = Vec::new();
    if is_encrypted || a.cluster.is_some() {
        views = group::observe(config, a, findings);
        if t == Transport::Tcp {
            let members = group::advertised_addresses(&views, &observed);
            if is_encrypted {
                // Handshakes and views are small enough to cross a path that drops large packets.
                let addresses: Vec<SocketAddr> = members.iter().map(|(_, at)| *at).collect();
                let mut outcomes = connect::reach(&addresses, choice.ip);
                outcomes.retain(|(_, outcome)| matches!(outcome, Outcome::Stalled));
                report_outcomes(outcomes, &taken, a, findings);
            }
            let look_again = || group::current_members(config, settings, &choice, a);
            findings.extend(group::check_advertised(members, choice.ip, look_again));
        }
    }
    if loops_back {
        let views = if is_only_discovery { &views[..] } else { &[] };
        // Responses to unicast requests are no evidence of multicast.
        let by_multicast = settings.group(choice.ip).or(mping_group).map(|_| &observed);
        findings.add(multicast::check_other_hosts(by_multicast, views));
    }
    if is_encrypted && views.is_empty() && t == Transport::Tcp {
        report_outcomes(connect::reach(&listed, choice.ip), &taken, a, findings);
    }
    // A member that reaches the others can join them although they would not find it.
    let kind = if views.is_empty() { Kind::Fail } else { Kind::Warn };
    findings.extend(conflict.map(|text| Finding::new(kind, "bind", text)));
    if views.is_empty() {
        findings.add(no_view(
            a.cluster.as_deref(),
            !observed.peers.is_empty(),
            multicast_group.map(|_| t),
        ));
    }
}

/// Reports that no member has sent its view. `responded` is whether one answered a plain request.
/// `multicast_transport` is the transport of the stack, if that uses IP multicast.
fn no_view(
    cluster: Option<&str>,
    responded: bool,
    multicast_transport: Option<Transport>,
) -> Finding {
    match cluster {
        None => Finding::new(Kind::Skip, "discovery", "not tested: whether members respond")
            .remedy("pass --cluster NAME to discover members"),
        Some(_) if responded => Finding::new(
            Kind::Warn,
            "groups",
            "members responded, but discovery found no view",
        )
        .remedy(
            "they are still joining, are not listed, advertise an address that this host cannot \
                 reach, or are JGroups members without MERGE3",
        ),
        Some(cluster) => {
            let text = format!("no member of \"{}\" responded", escaped(cluster));
            let lines = match multicast_transport {
                Some(Transport::Udp) => {
                    "multicast lines. Most cloud networks do not forward multicast: use --hosts or \
                     --discovery there"
                }
                Some(Transport::Tcp) => {
                    "multicast lines. Most cloud networks do not forward multicast: use --hosts or \
                     --discovery there. A firewall must pass MPING.mcast_port (UDP 7555 by \
                     default), even between members on one host, and the TCP connections by which \
                     members respond. Members that use UDP need --transport udp"
                }
                None => "discovery lines",
            };
            Finding::new(Kind::Fail, "discovery", text).remedy(format!(
                "a member would stay alone; if one is running, run doctor on its host too and compare \
                 the bind and {lines}"
            ))
        }
    }
}

/// Sends discovery requests to the multicast group of PING or MPING. That of PING also carries all other
/// traffic, so it is worth listening to without a cluster name.
fn check_multicast_discovery(
    settings: &Settings,
    choice: &BindChoice,
    group: SocketAddr,
    a: &DoctorArgs,
    findings: &mut Findings,
) -> ObservedTraffic {
    let cluster = a.cluster.as_deref();
    let is_udp = settings.group(choice.ip).is_some();
    let (result, action) = match cluster {
        _ if is_udp => {
            (multicast::listen(settings, choice, group, cluster, a.listen), "listened to")
        }
        Some(cluster) => {
            (multicast::query_mping(settings, choice, group, cluster, a.listen), "queried")
        }
        None => return ObservedTraffic::default(),
    };
    let observed = match result {
        Ok(observed) => observed,
        Err(e) => {
            let text = format!("cannot listen to multicast group {group}: {e}");
            let remedy = "another process has bound the port exclusively: set mcast_port";
            findings.add(Finding::new(Kind::Fail, "multicast", text).remedy(remedy));
            return ObservedTraffic::default();
        }
    };
    let how = format!("{action} {group} for {:?}", a.listen);
    report_observed(settings, &observed, &how, cluster, findings);
    if is_udp && let Some(cluster) = cluster {
        findings.extend(path_mtu::check(choice, cluster, observed.peers.values()));
    }
    observed
}

/// Probes the `listed` addresses, and the local addresses found in use (`taken`).
fn check_tcp_discovery(
    settings: &Settings,
    choice: &BindChoice,
    listed: &[SocketAddr],
    taken: &[SocketAddr],
    a: &DoctorArgs,
    findings: &mut Findings,
) -> ObservedTraffic {
    let mut addresses = listed.to_vec();
    addresses.extend(taken.iter().filter(|at| !listed.contains(at)));
    let cluster = a.cluster.as_deref();
    let outcomes = connect::probe(
        settings,
        &addresses,
        choice.ip,
        cluster.unwrap_or_default(),
        RESPONSE_TIMEOUT,
    );
    let queried = format!("queried {} of {} addresses", outcomes.len(), addresses.len());
    let observed = report_outcomes(outcomes, taken, a, findings);
    report_observed(settings, &observed, &queried, cluster, findings);
    observed
}

/// Reports the addresses at which no member responded, and returns the traffic of the others.
fn report_outcomes(
    outcomes: Vec<(SocketAddr, Outcome)>,
    taken: &[SocketAddr],
    a: &DoctorArgs,
    findings: &mut Findings,
) -> ObservedTraffic {
    let mut all = ObservedTraffic::default();
    let (mut refused, mut unreachable, mut unserved) = (Vec::new(), Vec::new(), Vec::new());
    for (to, outcome) in outcomes {
        match outcome {
            Outcome::Refused => refused.push(to),
            Outcome::Unreachable => unreachable.push(to),
            Outcome::Unserved => unserved.push(to),
            Outcome::Member(observed) => all.join(observed),
            Outcome::Closed => {
                let text = format!("{to}: the peer closed the connection after the handshake");
                let remedy = format!(
                    "the peer is a member with a version before {} or after {}, a proxy without a \
                     member behind it, or an unrelated program; check its log",
                    Version::OLDEST,
                    Version::CURRENT
                );
                let kind = if taken.contains(&to) { Kind::Warn } else { Kind::Fail };
                findings
                    .add(Finding::new(kind, "versions", text).remedy(remedy).jgrp("JGRP000010"));
            }
            Outcome::Stalled => {
                let text = format!("{to}: the path drops large packets, so connections stall");
                let remedy = "lower the MTU of the interface to that of the path";
                findings.add(Finding::new(Kind::Fail, "mtu", text).remedy(remedy));
            }
            Outcome::Unresponsive => findings.add(unresponsive(to, a)),
        }
    }
    if !refused.is_empty() {
        let text = format!(
            "discovery connection refused: no process listens at {}",
            first_few(refused.iter())
        );
        findings.add(Finding::new(Kind::Note, "discovery", text));
    }
    if !unserved.is_empty() {
        let text =
            format!("no process serves the accepted connections at {}", first_few(unserved.iter()));
        let remedy = "a proxy has no member behind it, or the process is frozen";
        findings.add(Finding::new(Kind::Note, "discovery", text).remedy(remedy));
    }
    if !unreachable.is_empty() {
        let text = format!(
            "TCP connect timed out or the host is unreachable: {}",
            first_few(unreachable.iter())
        );
        let mut remedy = "a firewall drops the packets, the host does not exist, or it has no route to the bind address".to_owned();
        if cfg!(target_os = "macos") {
            remedy = format!("{remedy}; {}", host::LOCAL_NETWORK_REMEDY);
        }
        findings.add(Finding::new(Kind::Warn, "discovery", text).remedy(remedy));
    }
    all
}

/// Reports a listener that did not respond. Members ignore requests for other clusters.
fn unresponsive(to: SocketAddr, a: &DoctorArgs) -> Finding {
    let text = format!("{to}: accepts TCP connections but did not respond to discovery");
    let remedy = match &a.cluster {
        Some(c) => format!(
            "not a member of cluster {c:?}, a member that advertises another address, a proxy \
             without a member behind it, or an unrelated program"
        ),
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
    if let (Some(c), n @ 1..) = (cluster, observed.peers.len()) {
        let text = format!("{how}: {n} member(s) of \"{}\" responded", escaped(c));
        findings.add(Finding::new(Kind::Ok, "discovery", text));
    }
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
    format!("{} packets from {}", t.packets, first_few(t.from.iter()))
}

/// Lists the first few addresses, and the number of the others.
fn first_few<'a>(mut addresses: impl ExactSizeIterator<Item = &'a SocketAddr>) -> String {
    let mut shown: Vec<String> = addresses.by_ref().take(4).map(ToString::to_string).collect();
    if addresses.len() > 0 {
        shown.push(format!("{} more", addresses.len()));
    }
    shown.join(", ")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stack_is_a_failure_only_if_it_is_invalid() {
        let check = |config: &Config| check_stack(config, &Settings::of(config), None);
        let valid = Config::default();
        assert_eq!(check(&valid).kind, Kind::Ok);

        let invalid = check(&Config::from_plan(valid.plan().clone().without("UNICAST3")));
        assert_eq!(invalid.kind, Kind::Fail);
        assert!(invalid.text.contains("GMS needs a protocol"), "{invalid:?}");
    }
}
