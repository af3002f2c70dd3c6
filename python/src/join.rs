//! Turns the arguments of `rgroups.join` into a channel.

use std::collections::BTreeMap;
use std::path::PathBuf;

use pyo3::prelude::*;
use rgroups::security::{ClusterKey, Keyring};
use rgroups::{ChannelBuilder, Config, StoreId};

use crate::channel::Channel;
use crate::failure::Failure;
use crate::operation::Operation;
use crate::requests::Requests;
use crate::{duration, optional_duration, runtime};

/// The number of ports above a seed's that are probed: all of the TCP preset. After a reload, the new
/// workers of a host have higher ports than the old ones had, and the lowest are unused.
const PROBED_PORTS: &str = "63";

/// `rgroups.join` documents the fields.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Options {
    name: Option<String>,
    role: Option<String>,
    metadata: BTreeMap<String, String>,
    key_file: Option<PathBuf>,
    cluster_key: Option<String>,
    insecure: bool,
    seeds: Option<Vec<String>>,
    discovery: Option<String>,
    bind_addr: Option<String>,
    bind_port: Option<u16>,
    config: Option<PathBuf>,
    settings: Vec<(String, String)>,
    failure_timeout: Option<f64>,
    interests: Vec<String>,
    broadcast: Vec<String>,
    store_client: bool,
    store_id: Option<String>,
    voters: Option<u32>,
    data_dir: Option<PathBuf>,
    zone: Option<String>,
    host_id: Option<String>,
    lease: Option<f64>,
    stuck_reader_timeout: Option<f64>,
}

fn invalid(message: impl Into<String>) -> Failure {
    Failure::new("ConfigError", message)
}

impl Options {
    fn config(&self) -> Result<Config, Failure> {
        let mut config = match &self.config {
            Some(name) => Config::load(name)?,
            None if self.seeds.is_none() && self.discovery.is_none() => Config::default(),
            None => Config::tcp([]).set("TCPPING", "port_range", PROBED_PORTS)?,
        };
        for (name, value) in &self.settings {
            let Some((protocol, attribute)) = name.split_once('.') else {
                return Err(invalid(format!(
                    "the setting is {name:?}: expected PROTOCOL.attribute"
                )));
            };
            config = config.set(protocol, attribute, value)?;
        }
        Ok(config)
    }

    fn with_network(&self, mut builder: ChannelBuilder) -> PyResult<ChannelBuilder> {
        builder = match (&self.seeds, &self.discovery) {
            (Some(_), Some(_)) => Err(invalid("seeds and discovery exclude each other"))?,
            (Some(seeds), None) => builder.seeds(seeds),
            (None, Some(url)) => builder.discovery(url),
            (None, None) => builder,
        };
        if let Some(text) = &self.bind_addr {
            let failure = |_| invalid(format!("bind_addr is {text:?}: expected an IP address"));
            builder = builder.bind_addr(text.parse().map_err(failure)?);
        }
        if let Some(port) = self.bind_port {
            builder = builder.bind_port(port);
        }
        if let Some(timeout) = self.failure_timeout {
            builder = builder.failure_timeout(duration("failure_timeout", timeout)?);
        }
        Ok(builder)
    }

    fn with_security(&self, mut builder: ChannelBuilder) -> Result<ChannelBuilder, Failure> {
        if self.insecure {
            builder = builder.insecure();
        }
        Ok(match (&self.key_file, &self.cluster_key) {
            (Some(_), Some(_)) => Err(invalid("key_file and cluster_key exclude each other"))?,
            (Some(path), None) => builder.cluster_key(Keyring::from_file(path)?),
            (None, Some(key)) => builder.cluster_key(key.trim().parse::<ClusterKey>()?),
            (None, None) => builder,
        })
    }

    fn with_store(&self, mut builder: ChannelBuilder) -> PyResult<ChannelBuilder> {
        if self.store_client {
            builder = builder.store_client();
        }
        if let Some(text) = &self.store_id {
            let parsed = text.parse::<StoreId>();
            let id = parsed.map_err(|error| invalid(format!("store_id is {text:?}: {error}")))?;
            builder = builder.store_id(id);
        }
        if let Some(count) = self.voters {
            builder = builder.voters(count);
        }
        if let Some(path) = &self.data_dir {
            builder = builder.shared_data_dir(path);
        }
        if let Some(zone) = &self.zone {
            builder = builder.zone(zone);
        }
        if let Some(id) = &self.host_id {
            builder = builder.host_id(id);
        }
        if let Some(lease) = self.lease {
            builder = builder.lease(duration("lease", lease)?);
        }
        Ok(builder)
    }

    fn builder(&self) -> PyResult<ChannelBuilder> {
        let mut builder = rgroups::Channel::builder(self.config()?);
        builder = self.with_network(builder)?;
        builder = self.with_security(builder)?;
        builder = self.with_store(builder)?;
        if let Some(name) = &self.name {
            builder = builder.name(name);
        }
        for (key, value) in &self.metadata {
            builder = builder.metadata(key, value);
        }
        if let Some(role) = &self.role {
            builder = builder.role(role);
        }
        for prefix in &self.interests {
            builder = builder.interest(prefix);
        }
        for topics in &self.broadcast {
            builder = builder.broadcast(topics);
        }
        let timeout = optional_duration("stuck_reader_timeout", self.stuck_reader_timeout)?;
        Ok(builder.stuck_reader_timeout(timeout))
    }
}

#[pyfunction]
pub(crate) fn join(
    cluster: String,
    options: Options,
    queues: Vec<PyRef<'_, Requests>>,
) -> PyResult<Operation> {
    // The Rust part of a handler only queues its request.
    let mut builder =
        options.builder()?.runtime(runtime::handle()?.clone()).serve_on_driver_thread();
    for queue in queues {
        builder = queue.register(builder)?;
    }
    Ok(Operation::new(async move { builder.join(&cluster).await.map(Channel::new) }))
}
