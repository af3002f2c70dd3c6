//! Checks the keys and certificates, locally and against the running members.

use super::finding::{Finding, Kind};
use crate::output::{escaped, printable};
use rgroups::security::Rejection;
use rgroups::{Channel, Config};
use std::time::Duration;

/// Returns whether the transport is encrypted, so that members ignore plain discovery requests.
pub(super) fn is_encrypted(config: &Config) -> bool {
    config.keyring().is_some()
        || config.plan().get("TCP", "tls.enabled").is_ok_and(|on| on == "true")
}

/// Describes the security settings, and loads the keystores of the stack's protocols.
pub(super) fn settings(config: &Config) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(keyring) = config.keyring() {
        let ids: Vec<String> = keyring.keys().iter().map(|key| key.id().to_string()).collect();
        let text = format!(
            "cluster key {} encrypts; accepted keys: {}",
            keyring.primary(),
            ids.join(", ")
        );
        findings.push(Finding::new(Kind::Ok, "crypto", text));
    } else if !config.has_security() {
        let text =
            "the stack has no encryption or authentication: any host can join and read messages";
        findings.push(
            Finding::new(Kind::Note, "crypto", text)
                .remedy("create a key with `rgroups keygen`, and use --key-file"),
        );
    }
    if config.plan().validate().iter().all(|problem| problem.is_warning()) {
        let problems = config.plan().build().err().unwrap_or_default();
        findings.extend(
            problems.iter().map(|p| Finding::new(Kind::Fail, "crypto", printable(&p.to_string()))),
        );
    }
    findings
}

/// Queries the members through an encrypted transport, and reports every rejection.
pub(super) fn discover(config: &Config, cluster: Option<&str>, timeout: Duration) -> Vec<Finding> {
    // Handshakes do not depend on the cluster name, so any name reveals a wrong key.
    let observer = Channel::builder(config.clone())
        .name("rgroups doctor")
        .observe(cluster.unwrap_or("rgroups doctor"));
    let mut observer = match observer {
        Ok(observer) => observer,
        Err(e) => return vec![Finding::new(Kind::Fail, "crypto", printable(&e.to_string()))],
    };
    let views = rgroups::block_on(observer.views(timeout)).unwrap_or_default();
    let mut findings: Vec<_> = views
        .iter()
        .map(|view| {
            Finding::new(Kind::Ok, "discovery", format!("authenticated the members of view {view}"))
        })
        .collect();
    // Next to a working group, rejected traffic probably comes from another cluster.
    let kind = if views.is_empty() { Kind::Fail } else { Kind::Warn };
    for (why, traffic) in rgroups::block_on(observer.rejected()) {
        if why != Rejection::Replayed {
            let from = traffic.from.map_or_else(|| "a peer".to_owned(), |at| at.to_string());
            findings.push(mismatch(kind, &from, &traffic.what));
        }
    }
    if findings.is_empty() {
        let text = match cluster {
            Some(cluster) => {
                format!("no member of \"{}\" responded within {timeout:?}", escaped(cluster))
            }
            None => {
                "no peer rejected this host; pass --cluster NAME to discover members".to_owned()
            }
        };
        findings.push(Finding::new(Kind::Note, "discovery", text));
    }
    findings
}

/// Reports a peer whose security settings differ.
pub(super) fn mismatch(kind: Kind, from: &str, detail: &str) -> Finding {
    Finding::new(kind, "crypto", format!("{from}: {detail}")).remedy(
        "all members need the same cluster key (--key-file), or certificates that they trust",
    )
}
