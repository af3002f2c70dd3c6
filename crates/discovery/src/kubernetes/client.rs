//! Fetches the pod list from the API server.

use super::pods::PodList;
use super::{KubePingConfig, SERVICE_ACCOUNT};
use crate::blocking::Blocking;
use crate::settings::{non_blank, ports};
use reqwest::{Certificate, Identity, RequestBuilder, Url, redirect};
use rgroups_core::Endpoint;
use rgroups_core::stack::provider::{DiscoveryProvider, MemberRecord, ProviderError};
use rgroups_core::types::secret::{self, CredentialPath};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// Maximum size of a response, in bytes.
const MAX_RESPONSE: usize = 64_000_000;
/// Maximum number of characters of an error response that are reported.
const MAX_MESSAGE: usize = 400;

/// The provider of KUBE_PING.
#[derive(Debug)]
pub(super) struct Client {
    config: KubePingConfig,
    runtime: Blocking,
    /// This member's address, which identifies its pod. An observer has none.
    own_ip: Option<IpAddr>,
    warnings: Vec<String>,
}

impl Client {
    pub(super) fn new(config: KubePingConfig) -> Self {
        Self { config, runtime: Blocking::default(), own_ip: None, warnings: Vec::new() }
    }

    /// Fetches the pods, with up to `operationAttempts` requests.
    fn fetch(&mut self) -> Result<PodList, ProviderError> {
        let config = &self.config;
        let url = url(config)?;
        let timeout = config.connect_timeout.saturating_add(config.read_timeout);
        let mut attempt =
            || self.runtime.run(timeout, async { send(request(config, &url)?).await });
        let mut result = attempt();
        for _ in 1..config.operation_attempts {
            if result.is_err() {
                std::thread::sleep(config.operation_sleep);
                result = attempt();
            }
        }
        result.map_err(|e| format!("GET {url}: {e}").into())
    }
}

fn url(config: &KubePingConfig) -> Result<Url, ProviderError> {
    let variable = |name| std::env::var(name).ok();
    let host = non_blank(&config.master_host).map(str::to_owned);
    let host = host.or_else(|| variable("KUBERNETES_SERVICE_HOST")).ok_or(
        "KUBE_PING.masterHost and the environment variable KUBERNETES_SERVICE_HOST are both unset",
    )?;
    let host = if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]") } else { host };
    let port = config.master_port.map(|port| port.to_string());
    let port = port.or_else(|| variable("KUBERNETES_SERVICE_PORT")).unwrap_or_default();
    let server = format!("{}://{host}:{port}", config.master_protocol);
    let mut url = Url::parse(&server).map_err(|e| format!("invalid API server {server:?}: {e}"))?;
    let namespace = non_blank(&config.namespace).unwrap_or("default");
    url.set_path(&format!("api/{}/namespaces/{namespace}/pods", config.api_version));
    if let Some(labels) = non_blank(&config.labels) {
        url.query_pairs_mut().append_pair("labelSelector", labels);
    }
    Ok(url)
}

/// Builds a request. The files are read each time, because Kubernetes rotates them.
fn request(config: &KubePingConfig, url: &Url) -> Result<RequestBuilder, ProviderError> {
    let mut client = reqwest::Client::builder()
        .no_proxy()
        .redirect(redirect::Policy::none())
        .connect_timeout(config.connect_timeout);
    if url.scheme() == "http" {
        // Do not load the system's certificates, which a minimal image may lack.
        client = client.tls_certs_only([]);
    } else if let Some(pem) = account_file(&config.ca_cert_file, "ca.crt")? {
        client = client.tls_certs_only(Certificate::from_pem_bundle(&pem)?);
    }
    let mut token = None;
    match non_blank(&config.client_cert_file).zip(non_blank(&config.client_key_file)) {
        Some((certificate, key)) => {
            let pem = [read(certificate)?, read(key)?].join(&b'\n');
            client = client.identity(Identity::from_pem(&pem)?);
        }
        None => token = account_file(&config.sa_token_file, "token")?,
    }
    let request = client.build()?.get(url.clone());
    Ok(match token {
        Some(token) => request.bearer_auth(String::from_utf8_lossy(&token).trim()),
        None => request,
    })
}

async fn send(request: RequestBuilder) -> Result<PodList, ProviderError> {
    let mut response = request.send().await.map_err(reqwest::Error::without_url)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > MAX_RESPONSE {
            return Err(format!("the response exceeds {MAX_RESPONSE} bytes; set labels").into());
        }
        body.extend_from_slice(&chunk);
    }
    if !response.status().is_success() {
        let status: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let message = status["message"].as_str().unwrap_or_default();
        let message: String = message.chars().take(MAX_MESSAGE).collect();
        return Err(format!("the server responded with {}: {message:?}", response.status()).into());
    }
    serde_json::from_slice(&body).map_err(|e| format!("invalid pod list: {e}").into())
}

fn read(path: &str) -> Result<Vec<u8>, std::io::Error> {
    std::fs::read(path).map_err(|e| {
        std::io::Error::new(e.kind(), format!("cannot read {}: {e}", secret::mask(path)))
    })
}

/// Reads the `configured` file, or else the service account's file `name` if that exists.
fn account_file(
    configured: &Option<CredentialPath>,
    name: &str,
) -> std::io::Result<Option<Vec<u8>>> {
    match non_blank(configured) {
        Some(path) => read(path).map(Some),
        None => match read(&format!("{SERVICE_ACCOUNT}/{name}")) {
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            content => content.map(Some),
        },
    }
}

impl DiscoveryProvider for Client {
    fn publish(&mut self, member: &MemberRecord) -> Result<(), ProviderError> {
        self.own_ip = Some(member.address.ip());
        Ok(())
    }

    fn lookup(&mut self, _cluster: &str) -> Result<Vec<Endpoint>, ProviderError> {
        let pods = self.fetch()?;
        let config = &self.config;
        let own_ip = self.own_ip.filter(|_| config.split_clusters_during_rolling_update);
        let revision = own_ip.and_then(|ip| pods.revision_of(ip));
        if let (Some(ip), None) = (own_ip, revision) {
            self.warnings.push(format!(
                "probes the pods of all revisions: no pod has address {ip} and a revision label"
            ));
        }
        let ports = ports(config.port, config.port_range);
        let endpoints = |ip| ports.clone().map(move |port| SocketAddr::new(ip, port).into());
        let ips = pods.ips(!config.use_not_ready_addresses, revision);
        Ok(ips.into_iter().flat_map(endpoints).collect())
    }

    fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rgroups_core::types::attributes::Attributes;

    #[test]
    fn key_in_place_of_its_path_is_not_shown() {
        let pem = "-----BEGIN PRIVATE KEY-----\nS3CRET\n-----END PRIVATE KEY-----";
        let mut config = KubePingConfig::default();
        config.set("clientKeyFile", pem).unwrap();
        let error = read(pem).unwrap_err().to_string();
        for text in [error, format!("{config:?}"), config.show("clientKeyFile").unwrap()] {
            assert!(text.contains("PRIVATE KEY") && !text.contains("S3CRET"), "{text}");
        }
    }
}
