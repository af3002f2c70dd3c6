//! Checks whether the running groups would accept a member with this configuration.

use super::discovery::ObservedTraffic;
use super::finding::{Finding, Findings, Kind};
use super::settings::{Settings, Transport};
use super::{RESPONSE_TIMEOUT, connect, security};
use crate::args::DoctorArgs;
use crate::output::{escaped, printable};
use rgroups::security::Rejection;
use rgroups::{Channel, Config, Diagnose, ObservedView};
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
    let found = if is_encrypted { "authenticated the members of" } else { "found" };
    for view in &views {
        findings.add(Finding::new(Kind::Ok, "discovery", format!("{found} view {view}")));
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

/// Connects to the TCP addresses that members advertise, which may differ from those at which
/// discovery has found them.
pub(super) fn check_advertised(
    settings: &Settings,
    views: &[ObservedView],
    observed: &ObservedTraffic,
    local_ip: IpAddr,
) -> Vec<Finding> {
    if settings.transport() != Some(Transport::Tcp) {
        return Vec::new();
    }
    let members = views.iter().flat_map(|view| {
        let describe =
            |m: &_| Some((view.name_of(*m).unwrap_or("a member"), view.socket_addr_of(*m)?));
        view.view().members().iter().filter_map(describe)
    });
    let respondents = observed.peers.values().filter_map(|p| Some((p.name.as_str(), p.physical?)));
    let members: BTreeSet<_> = members.chain(respondents).collect();
    let (names, addresses): (Vec<&str>, Vec<SocketAddr>) = members.into_iter().unzip();
    let mut findings = Vec::new();
    for (name, (at, outcome)) in names.iter().zip(connect::find_listeners(&addresses, local_ip)) {
        if matches!(outcome, connect::Outcome::Refused | connect::Outcome::Unreachable) {
            let text = format!(
                "{} advertises {at}, which accepts no connection from {local_ip}",
                escaped(name)
            );
            let remedy = "unless that member has just stopped, correct its bind_addr or external_addr, or open the port";
            findings.push(Finding::new(Kind::Fail, "advertise", text).remedy(remedy));
        } else if matches!(outcome, connect::Outcome::Unserved) {
            let text = format!(
                "{} advertises {at}, which accepts connections from {local_ip} but does not serve them",
                escaped(name)
            );
            let remedy = "unless that member is frozen or has just stopped, a proxy cannot reach it: correct its bind_addr or external_addr";
            findings.push(Finding::new(Kind::Fail, "advertise", text).remedy(remedy));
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
