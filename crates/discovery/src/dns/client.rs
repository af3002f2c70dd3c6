//! Queries SRV records, and records on a given name server.

use super::RecordType;
use crate::blocking::Blocking;
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolverConfig};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{self, RData};
use rgroups_core::Endpoint;
use rgroups_core::stack::provider::{ProviderError, UnknownName};
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

/// Maximum time to resolve one name, including the targets of its SRV records.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum time to wait for one response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A DNS client. It keeps no cache between lookups, because members come and go within a TTL.
#[derive(Debug, Default)]
pub(super) struct Client(Blocking);

impl Client {
    /// Returns the addresses of `name`, with port 0 unless an SRV record states one. An SRV target
    /// that does not resolve is skipped with a warning.
    pub(super) fn resolve(
        &mut self,
        name: &str,
        record_type: RecordType,
        server: Option<Endpoint>,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<SocketAddr>, ProviderError> {
        let query_type = match record_type {
            RecordType::A => rr::RecordType::A,
            RecordType::Aaaa => rr::RecordType::AAAA,
            RecordType::Srv => rr::RecordType::SRV,
        };
        self.0.run(TIMEOUT, async {
            let resolver = resolver(server)?;
            let (mut found, mut failure) = (Vec::new(), None);
            for record in resolver.lookup(name, query_type).await.map_err(describe)?.answers() {
                match &record.data {
                    RData::SRV(srv) => match resolver.lookup_ip(srv.target.clone()).await {
                        Ok(ips) => found.extend(ips.iter().map(|ip| SocketAddr::new(ip, srv.port))),
                        Err(e) => {
                            let (target, e) = (&srv.target, describe(e));
                            warnings.push(format!(
                                "failed to resolve {target}, a target of {name:?}: {e}"
                            ));
                            if !e.is::<UnknownName>() {
                                failure = Some(e);
                            }
                        }
                    },
                    // The answers may also contain the addresses of the targets, without ports.
                    _ if record_type == RecordType::Srv => {}
                    data => found.extend(data.ip_addr().map(|ip| SocketAddr::new(ip, 0))),
                }
            }
            match failure {
                Some(e) if found.is_empty() => Err(e),
                _ => Ok(found),
            }
        })
    }
}

/// Creates a resolver for `server`, or else from the system's configuration.
fn resolver(server: Option<Endpoint>) -> Result<TokioResolver, ProviderError> {
    let mut builder = match server {
        None => TokioResolver::builder_tokio()?,
        Some(server) => {
            let addresses = server.to_string().to_socket_addrs();
            let addresses = addresses.map_err(|e| format!("name server {server}: {e}"))?;
            let config = ResolverConfig::from_name_servers(addresses.map(name_server).collect());
            TokioResolver::builder_with_config(config, TokioRuntimeProvider::default())
        }
    };
    builder.options_mut().timeout = RESPONSE_TIMEOUT;
    Ok(builder.build()?)
}

fn name_server(at: SocketAddr) -> NameServerConfig {
    let mut server = NameServerConfig::udp_and_tcp(at.ip());
    server.connections.iter_mut().for_each(|connection| connection.port = at.port());
    server
}

fn describe(error: NetError) -> ProviderError {
    if error.is_no_records_found() {
        UnknownName("no such record".into()).into()
    } else {
        error.to_string().into()
    }
}
