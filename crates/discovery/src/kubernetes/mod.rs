//! KUBE_PING: discovery through the pod list of the Kubernetes API server.

#[cfg(feature = "kubernetes")]
mod client;
#[cfg(feature = "kubernetes")]
mod pods;

use crate::settings::{
    discovery_attributes, join_timeout, missing_feature, no_fixed_port, non_blank, transport_ports,
};
use rgroups_core::Protocol;
use rgroups_core::plan::{PlanProblem, ProtocolFactory, StackPlan};
use rgroups_core::types::secret::CredentialPath;
use std::time::Duration;

/// The directory in which Kubernetes mounts the files of a pod's service account.
pub(crate) const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

discovery_attributes! {
    /// Discovery through the Kubernetes API server (JGroups `kubernetes.KUBE_PING`).
    pub struct KubePingConfig for "KUBE_PING" as KUBE_PING {
        /// The namespace of the pods. Default `default`.
        namespace: Option<String> = None,
        /// The label selector of the pods, such as `app=orders`. Default: all pods.
        labels: Option<String> = None,
        /// The first port that is probed on each pod. Default: the transport's `bind_port`.
        port: Option<u16> = None,
        /// Number of additional ports probed above `port`. Default 1.
        port_range: u16 = 1,
        /// Whether pods that are not ready are probed. Default true.
        use_not_ready_addresses as "useNotReadyAddresses": bool = true,
        /// Whether only the pods of this member's revision are probed, so that the old and new
        /// pods of a rolling update form separate groups. Default false.
        split_clusters_during_rolling_update: bool = false,
        /// `https` or `http`. Default `https`.
        master_protocol as "masterProtocol": String = "https".into(),
        /// The host of the API server. Default: the variable `KUBERNETES_SERVICE_HOST`.
        master_host as "masterHost": Option<String> = None,
        /// The port of the API server. Default: the variable `KUBERNETES_SERVICE_PORT`, or the
        /// default port of the protocol.
        master_port as "masterPort": Option<u16> = None,
        /// The version of the API. Default `v1`.
        api_version as "apiVersion": String = "v1".into(),
        /// The file with the bearer token, which is read at every lookup. Default: that of the
        /// pod's service account, if it exists.
        sa_token_file as "saTokenFile": Option<CredentialPath> = None,
        /// The PEM file with the certificate authorities of the API server. Default: that of the
        /// pod's service account if it exists, or else the system's authorities.
        ca_cert_file as "caCertFile": Option<CredentialPath> = None,
        /// The PEM file with a client certificate, which replaces the token. Default: none.
        client_cert_file as "clientCertFile": Option<CredentialPath> = None,
        /// The PEM file with the unencrypted key of the client certificate. Default: none.
        client_key_file as "clientKeyFile": Option<CredentialPath> = None,
        /// Maximum time to connect to the API server. In milliseconds, default 5 s.
        connect_timeout as "connectTimeout": Duration = Duration::from_secs(5),
        /// Maximum time to receive the pod list. In milliseconds, default 30 s.
        read_timeout as "readTimeout": Duration = Duration::from_secs(30),
        /// Number of requests before a lookup fails. Default 3.
        operation_attempts as "operationAttempts": u32 = 3,
        /// The pause between these requests. In milliseconds, default 1 s.
        operation_sleep as "operationSleep": Duration = Duration::from_secs(1),
    }
}

impl ProtocolFactory for KubePingConfig {
    fn build(&self) -> Box<dyn Protocol> {
        self.layer()
    }

    fn derive(&mut self, plan: &StackPlan) {
        self.join_wait = self.join_wait.or(join_timeout(plan));
        self.port = self.port.or(transport_ports(plan).map(|(port, _)| port));
    }

    fn check(&self, plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
        if cfg!(not(feature = "kubernetes")) {
            problems.push(missing_feature("KUBE_PING", "it", "kubernetes"));
        }
        if self.port.is_none() && transport_ports(plan).is_none() {
            problems.push(no_fixed_port("KUBE_PING"));
        }
        if !["https", "http"].contains(&self.master_protocol.as_str()) {
            let protocol = &self.master_protocol;
            let what = format!("KUBE_PING.masterProtocol={protocol:?}: expected https or http");
            problems.push(PlanProblem::error(&[("KUBE_PING", "masterProtocol")], what));
        }
        if non_blank(&self.client_cert_file).is_some() != non_blank(&self.client_key_file).is_some()
        {
            let what = "KUBE_PING.clientCertFile and KUBE_PING.clientKeyFile must be set together";
            let causes = [("KUBE_PING", "clientCertFile"), ("KUBE_PING", "clientKeyFile")];
            problems.push(PlanProblem::error(&causes, what));
        }
    }

    #[cfg(feature = "kubernetes")]
    fn provider(&self) -> Option<Box<dyn rgroups_core::stack::provider::DiscoveryProvider>> {
        Some(Box::new(client::Client::new(self.clone())))
    }
}
