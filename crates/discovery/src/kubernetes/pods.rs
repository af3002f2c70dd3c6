//! The parts of a Kubernetes `PodList` that discovery uses.
//!
//! The *revision* of a pod identifies the version of the template that it was created from.

use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The labels that may hold a pod's revision. The first one present applies.
const REVISION_LABELS: [&str; 3] = ["pod-template-hash", "deployment", "controller-revision-hash"];

#[derive(Debug, Deserialize)]
pub(super) struct PodList {
    items: Vec<Pod>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Pod {
    metadata: Metadata,
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Metadata {
    labels: BTreeMap<String, String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
    #[serde(rename = "podIP")]
    ip: String,
    /// One address per IP version, in a dual-stack cluster.
    #[serde(rename = "podIPs")]
    ips: Vec<PodIp>,
    conditions: Vec<Condition>,
}

#[derive(Debug, Deserialize)]
struct PodIp {
    ip: String,
}

#[derive(Debug, Deserialize)]
struct Condition {
    r#type: String,
    status: String,
}

impl Pod {
    /// Returns no address for a terminated pod, because another pod may have it by now.
    fn ips(&self) -> impl Iterator<Item = IpAddr> {
        let status = &self.status;
        let is_terminated = ["Succeeded", "Failed"].contains(&status.phase.as_str());
        let others = status.ips.iter().map(|pod| &pod.ip).filter(|ip| **ip != status.ip);
        let all = [&status.ip].into_iter().chain(others).filter(move |_| !is_terminated);
        all.filter_map(|ip| ip.parse().ok())
    }

    fn is_ready(&self) -> bool {
        self.status.conditions.iter().any(|c| c.r#type == "Ready" && c.status == "True")
    }

    fn revision(&self) -> Option<&str> {
        REVISION_LABELS.iter().find_map(|l| self.metadata.labels.get(*l)).map(String::as_str)
    }
}

impl PodList {
    /// Returns the revision of the pod that has the address `ip`.
    pub(super) fn revision_of(&self, ip: IpAddr) -> Option<&str> {
        self.items.iter().find(|pod| pod.ips().any(|own| own == ip))?.revision()
    }

    /// Returns the addresses of the pods, optionally only the ready ones or those of one revision.
    pub(super) fn ips(&self, only_ready: bool, revision: Option<&str>) -> Vec<IpAddr> {
        let pods = self.items.iter().filter(|pod| !only_ready || pod.is_ready());
        let pods = pods.filter(|pod| revision.is_none() || pod.revision() == revision);
        pods.flat_map(Pod::ips).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PODS: &str = r#"{"items": [
        {"metadata": {"labels": {"deployment": "d", "pod-template-hash": "old"}},
         "status": {"podIP": "10.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]}},
        {"metadata": {"labels": {"deployment": "d", "pod-template-hash": "new"}},
         "status": {"podIP": "10.0.0.2", "podIPs": [{"ip": "10.0.0.2"}, {"ip": "fd00::2"}]}},
        {"status": {"phase": "Failed", "podIP": "10.0.0.3"}},
        {"status": {"phase": "Pending"}}
    ]}"#;

    #[test]
    fn pods_are_selected_by_phase_readiness_and_revision() {
        let pods: PodList = serde_json::from_str(PODS).unwrap();
        let ips = |only_ready, revision| format!("{:?}", pods.ips(only_ready, revision));
        assert_eq!(ips(false, None), "[10.0.0.1, 10.0.0.2, fd00::2]");
        assert_eq!(ips(true, None), "[10.0.0.1]");
        assert_eq!(ips(false, pods.revision_of("fd00::2".parse().unwrap())), "[10.0.0.2, fd00::2]");
    }
}
