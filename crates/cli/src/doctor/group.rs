//! Checks whether the running groups would accept a member with this configuration.

use super::connect::{self, Outcome};
use super::discovery::ObservedTraffic;
use super::finding::{Finding, Findings, Kind};
use super::settings::Settings;
use super::{RESPONSE_TIMEOUT, query, security};
use crate::args::DoctorArgs;
use crate::output::{escaped, printable};
use rgroups::security::Rejection;
use rgroups::{BindChoice, Channel, Config, Diagnose, ObservedView};
use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The logical name of the observer and of the trial member.
const NAME: &str = "rgroups doctor";
/// The time after which a trial member stops looking for a group.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the cluster name for lookups and handshakes. Any name reveals a wrong key, and finds the
/// records of DNS and Kubernetes.
pub(super) fn cluster_or_placeholder(a: &DoctorArgs) -> &str {
    a.cluster.as_deref().unwrap_or(NAME)
}

/// Queries the members through the stack's own transport and discovery, and reports their views and
/// all rejected traffic.
pub(super) fn observe(
    config: &Config,
    a: &DoctorArgs,
    findings: &mut Findings,
) -> Vec<ObservedView> {
    let is_encrypted = security::is_encrypted(config);
    let cluster = cluster_or_placeholder(a);
    let mut observer = match Channel::builder(config.clone()).name(NAME).observe(cluster) {
        Ok(observer) => observer,
        Err(e) => {
            let topic = if is_encrypted { "crypto" } else { "discovery" };
            findings.add(Finding::new(Kind::Fail, topic, printable(&e.to_string())));
            return Vec::new();
        }
    };
    let views =
        rgroups::block_on(observer.views(a.listen.max(RESPONSE_TIMEOUT))).unwrap_or_default();
    let found = if is_encrypted { "authenticated members of" } else { "found" };
    for view in &views {
        findings.add(Finding::new(Kind::Ok, "discovery", format!("{found} view {view}")));
        let coordinator = view.view().coordinator();
        if !views.iter().flat_map(ObservedView::respondents).any(|member| member == coordinator) {
            let name = view.name_of(coordinator).map_or_else(|| coordinator.to_string(), printable);
            let text = format!("the coordinator {name} does not respond, so this host cannot join");
            let remedy = "if this lasts, check the firewall and the routes between the two hosts";
            findings.add(Finding::new(Kind::Warn, "groups", text).remedy(remedy));
        }
        if let Some(difference) = view.stack_difference(config, cluster) {
            let text = format!("view {view} would reject this stack: {}", printable(&difference));
            let remedy =
                "use the same protocols on all members; `rgroups config diff` compares two files";
            findings.add(Finding::new(Kind::Fail, "stack", text).remedy(remedy));
        }
    }
    if views.len() > 1 {
        let text = format!("the members report {} different views", views.len());
        let remedy = "if this lasts, the groups cannot merge: run doctor --join with the options and on the host of \
                      the smallest one";
        findings.add(Finding::new(Kind::Warn, "groups", text).remedy(remedy));
    }
    // Next to a working group, rejected traffic probably comes from another cluster.
    let kind = if views.is_empty() { Kind::Fail } else { Kind::Warn };
    for (why, traffic) in rgroups::block_on(observer.rejected()) {
        let from = traffic.from.map_or_else(|| "a peer".to_owned(), |at| at.to_string());
        if why == Rejection::UnknownProtocol {
            findings.add(Finding::new(Kind::Note, "ports", format!("{from}: {}", traffic.what)));
        } else if why != Rejection::Replayed {
            findings.add(security::mismatch(kind, &from, &traffic.what));
        }
    }
    views
}

/// The names of members, with the addresses that they advertise.
type Advertised = BTreeSet<(String, SocketAddr)>;

/// Returns the members of `views`, and those that have answered a plain request.
pub(super) fn advertised_addresses(
    views: &[ObservedView],
    observed: &ObservedTraffic,
) -> Advertised {
    let mut members = Advertised::new();
    for view in views {
        for &member in view.view().members() {
            let name = view.name_of(member).unwrap_or("a member");
            members.extend(view.socket_addr_of(member).map(|at| (name.to_owned(), at)));
        }
    }
    for peer in observed.peers.values() {
        members.extend(peer.physical.map(|at| (peer.name.clone(), at)));
    }
    members
}

/// Repeats the discovery without reporting anything.
pub(super) fn current_members(
    config: &Config,
    settings: &Settings,
    choice: &BindChoice,
    a: &DoctorArgs,
) -> Advertised {
    let cluster = cluster_or_placeholder(a);
    let mut observed = ObservedTraffic::default();
    if !security::is_encrypted(config) {
        observed = query(config, settings, choice, cluster).unwrap_or_default();
    }
    let views = match Channel::builder(config.clone()).name(NAME).observe(cluster) {
        Ok(mut observer) => rgroups::block_on(observer.views(RESPONSE_TIMEOUT)).unwrap_or_default(),
        Err(_) => Vec::new(),
    };
    advertised_addresses(&views, &observed)
}

/// Connects to the TCP addresses that members advertise, which may differ from those at which
/// discovery has found them. An address also stops working when its member leaves, so it is a failure only
/// if `look_again` still finds that member afterwards.
pub(super) fn check_advertised(
    members: Advertised,
    local_ip: IpAddr,
    look_again: impl FnOnce() -> Advertised,
) -> Vec<Finding> {
    let addresses: Vec<SocketAddr> = members.iter().map(|(_, at)| *at).collect();
    let outcomes = connect::find_listeners(&addresses, local_ip);
    let remaining = LazyCell::new(look_again);
    let mut findings = Vec::new();
    for (member, (at, outcome)) in members.iter().zip(outcomes) {
        let (problem, remedy) = match outcome {
            Outcome::Refused | Outcome::Unreachable => (
                format!("accepts no connection from {local_ip}"),
                "unless that member has just crashed, correct its bind_addr or external_addr, or open the port",
            ),
            Outcome::Unserved => (
                format!("accepts connections from {local_ip} but does not serve them"),
                "unless that member is frozen or has just crashed, a proxy cannot reach it: correct its bind_addr or external_addr",
            ),
            _ => continue,
        };
        let name = escaped(&member.0);
        if remaining.contains(member) {
            let text = format!("{name} advertises {at}, which {problem}");
            findings.push(Finding::new(Kind::Fail, "advertise", text).remedy(remedy));
        } else {
            let text = format!("{name} at {at} has left during this check");
            findings.push(Finding::new(Kind::Note, "advertise", text));
        }
    }
    findings
}

/// With `--join`, joins the group and leaves it again. Otherwise names what only a join can test.
pub(super) fn check_join(config: &Config, a: &DoctorArgs) -> Finding {
    let Some(cluster) = a.cluster.as_deref().filter(|_| a.join) else {
        let text = "not tested: admission to the group, including AUTH, SYM_ENCRYPT and ASYM_ENCRYPT on either side";
        return Finding::new(Kind::Skip, "join", text)
            .remedy("pass --cluster NAME --join to join the group briefly");
    };
    let fail = |text: String| Finding::new(Kind::Fail, "join", printable(&text));
    // The trial member must never found a group.
    let timeout = JOIN_TIMEOUT.as_millis().to_string();
    let config = match config.clone().set("GMS", "must_join_timeout", &timeout) {
        Ok(config) => config,
        Err(e) => return fail(e.to_string()),
    };
    let builder = Channel::builder(config).name(a.name.as_deref().unwrap_or(NAME)).administrative();
    let trial = async {
        let channel = builder.join(cluster).await?;
        let others = channel.view().members().len() - 1;
        // The group removes this member even if it does not confirm the leave.
        let _ = channel.close().await;
        Ok::<_, rgroups::ConnectError>(others)
    };
    // The member must not depend on the runtime of this thread, which is blocked.
    let joined = std::thread::scope(|scope| scope.spawn(|| rgroups::block_on(trial)).join());
    match joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
        Ok(0) => fail("the member stayed alone".to_owned()),
        Ok(others) => {
            Finding::new(Kind::Ok, "join", format!("joined {others} member(s), and left again"))
        }
        Err(e) => e.hint().into_iter().fold(fail(format!("{e} ({})", e.code())), Finding::remedy),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, TcpListener};

    #[test]
    fn proxy_without_its_member_is_a_failure_only_if_the_member_remains() {
        let proxy = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
        let at = proxy.local_addr().expect("bound");
        std::thread::spawn(move || proxy.incoming().for_each(drop));
        let members = Advertised::from([("A".to_owned(), at)]);
        let kinds = |remaining: Advertised| -> Vec<Kind> {
            let findings = check_advertised(members.clone(), at.ip(), || remaining);
            findings.iter().map(|finding| finding.kind).collect()
        };
        assert_eq!(kinds(members.clone()), [Kind::Fail]);
        assert_eq!(kinds(Advertised::new()), [Kind::Note]);
    }
}
