//! Builds a configuration from command-line options and joins a cluster.

use crate::args::{JoinArgs, StackArgs, StateProtocol, Transport};
use crate::failure::Failure;
use crate::output;
use rgroups::{
    Channel, ChannelBuilder, Config, ConfigLoader, ConnectError, Diagnose, Endpoint, Events,
};
use std::net::SocketAddr;
use std::path::Path;

/// Loads the stack file, or else the transport's preset or the default one, and applies the user's overrides and key.
pub fn config(
    transport: impl Into<Option<Transport>>,
    hosts: &[Endpoint],
    stack: &StackArgs,
) -> Result<Config, Failure> {
    let mut config = stack_config(transport.into(), hosts, stack)?;
    if stack.insecure {
        config = config.insecure();
    }
    Ok(crate::key::open(stack.key_file.as_deref())?
        .into_iter()
        .fold(config, Config::with_cluster_key))
}

fn stack_config(
    transport: Option<Transport>,
    hosts: &[Endpoint],
    stack: &StackArgs,
) -> Result<Config, Failure> {
    if let Some(url) = &stack.discovery {
        if !hosts.is_empty() {
            return Err(Failure::usage("--discovery cannot be combined with --hosts"));
        }
        if let Some(transport) = transport.filter(|t| *t != Transport::Tcp) {
            let message =
                format!("--discovery selects the tcp transport, not {}", transport.name());
            return Err(Failure::usage(message).hint(
                "omit --transport and unset RGROUPS_TRANSPORT, or name the discovery protocol in a \
                 stack file",
            ));
        }
        return discovery_config(url, stack)?.map_err(|e| Failure::config_error(&e));
    }
    let loader = loader(stack)?;
    let Some(file) = &stack.config else {
        if transport == Some(Transport::Udp) && !hosts.is_empty() {
            return Err(Failure::usage("--hosts does not apply to the udp transport")
                .hint("use --transport tcp, or omit --hosts"));
        }
        return loader.apply(preset(transport, hosts)).map_err(|e| Failure::config_error(&e));
    };
    let config = loader.load(file).map_err(|e| Failure::config_error(&e))?;
    if file.ends_with(".xml") && !Path::new(file).exists() {
        let name = output::escaped(file);
        tracing::warn!("stack file {name} not found; using the built-in preset of that name");
    }
    if hosts.is_empty() {
        return Ok(config);
    }
    if !config.protocols().contains(&"TCPPING") {
        tracing::warn!("ignoring --hosts: stack {} has no TCPPING", output::escaped(file));
        return Ok(config);
    }
    let list: Vec<String> = hosts.iter().map(ToString::to_string).collect();
    let loader = loader.set("TCPPING", "initial_hosts", &list.join(","));
    loader.load(file).map_err(|e| Failure::config_error(&e))
}

/// Returns the stack of `--discovery` with the user's overrides. The outer error is a usage error.
pub(crate) fn discovery_config(
    url: &str,
    stack: &StackArgs,
) -> Result<Result<Config, rgroups::ConfigError>, Failure> {
    if stack.config.is_some() {
        return Err(Failure::usage("--discovery cannot be combined with a stack file")
            .hint("name the discovery protocol in the file, or omit --config"));
    }
    let loader = loader(stack)?;
    Ok(Config::discovery(url).and_then(|config| loader.apply(config)))
}

/// Like [`config`], for a `command` that starts its own members and so chooses their addresses.
pub fn local_config(
    command: &str,
    transport: impl Into<Option<Transport>>,
    stack: &StackArgs,
) -> Result<Config, Failure> {
    if stack.discovery.is_some() {
        return Err(Failure::usage(format!("--discovery does not apply to `{command}`"))
            .hint("omit --discovery, and unset RGROUPS_DISCOVERY"));
    }
    config(transport, &[], stack)
}

/// Returns a loader with the `-D` options applied. A name with an upper-case `PROTOCOL.` prefix
/// sets an attribute; any other name defines a property.
pub(crate) fn loader(stack: &StackArgs) -> Result<ConfigLoader, Failure> {
    let mut loader = ConfigLoader::new();
    for d in &stack.define {
        let Some((name, value)) = d.split_once('=').filter(|(name, _)| !name.is_empty()) else {
            // The rest is not shown, because it may be a password.
            let name = d.split(|c: char| !c.is_alphanumeric() && !"._".contains(c)).next();
            let name = name.unwrap_or_default();
            return Err(Failure::usage(format!("-D {name:?} is not of the form NAME=VALUE"))
                .hint("for example: -D MFC.max_credits=2M or -D jgroups.bind_addr=loopback"));
        };
        let is_protocol_name =
            |p: &str| p.bytes().all(|b| b.is_ascii_uppercase() || b.is_ascii_digit() || b == b'_');
        loader = match name.split_once('.') {
            Some((protocol, attribute)) if is_protocol_name(protocol) => {
                loader.set(protocol, attribute, value)
            }
            Some(_) | None => loader.define(name, value),
        };
    }
    Ok(loader)
}

fn preset(transport: Option<Transport>, hosts: &[Endpoint]) -> Config {
    let Some(transport) = transport else { return Config::default() };
    match transport {
        Transport::Udp => Config::udp(),
        // Without `--hosts`, assume that all members are on this machine.
        Transport::Tcp if hosts.is_empty() => {
            Config::tcp([SocketAddr::from(([127, 0, 0, 1], 7800)).into()])
        }
        Transport::Tcp => Config::tcp(hosts.iter().cloned()),
        Transport::Inproc => Config::in_process(),
    }
}

/// Joins `cluster`.
pub(crate) async fn join(cluster: &str, a: &JoinArgs) -> Result<(Channel, Events), Failure> {
    join_for_state(cluster, a, None).await
}

/// Joins `cluster`, replacing the stack's state transfer protocol with `protocol` if given.
pub(crate) async fn join_for_state(
    cluster: &str,
    a: &JoinArgs,
    protocol: Option<StateProtocol>,
) -> Result<(Channel, Events), Failure> {
    let mut config = a.connection.config()?;
    if let Some(protocol) = protocol {
        let name = match protocol {
            StateProtocol::State => "STATE",
            StateProtocol::StateSock => "STATE_SOCK",
            StateProtocol::StateTransfer => "STATE_TRANSFER",
        };
        config = config.with_state_protocol(name).map_err(|e| Failure::config_error(&e))?;
    }
    join_with(cluster, a, config).await
}

async fn join_with(
    cluster: &str,
    a: &JoinArgs,
    config: Config,
) -> Result<(Channel, Events), Failure> {
    within_timeout(cluster, a, builder_with(a, config)?.connect(cluster)).await
}

/// Returns a builder for the stack and the member name that the options select.
pub(crate) fn builder(a: &JoinArgs) -> Result<ChannelBuilder, Failure> {
    builder_with(a, a.connection.config()?)
}

/// Like [`builder`], with a given stack.
pub(crate) fn builder_with(a: &JoinArgs, config: Config) -> Result<ChannelBuilder, Failure> {
    if config.transport() == Some("SHARED_LOOPBACK") {
        return Err(Failure::usage(
            "cannot join: the inproc transport cannot reach other processes",
        )
        .hint("use --transport udp or tcp, or run: rgroups up --transport inproc"));
    }
    // With RSVP, `send` learns whether a command has consumed its messages or receives none.
    let mut builder = Channel::builder(config.with_rsvp());
    if a.administrative {
        builder = builder.administrative();
    }
    Ok(match &a.name {
        Some(name) => builder.name(name.as_str()),
        None => builder,
    })
}

/// Awaits a join for at most `--join-timeout`.
pub(crate) async fn within_timeout<T>(
    cluster: &str,
    a: &JoinArgs,
    joining: impl Future<Output = Result<T, ConnectError>>,
) -> Result<T, Failure> {
    let joined = tokio::time::timeout(a.join_timeout, joining).await;
    joined.map_err(|_| timed_out(cluster, a))?.map_err(|e| match e {
        ConnectError::Join { .. } => {
            with_version_hint(connect_failure(cluster, &e), cluster, a.connection.config())
        }
        _ => connect_failure(cluster, &e),
    })
}

/// Replaces the hint of `failure` if `cluster` has only members of another JGroups version. Such
/// members ignore this one, so they are searched for in each supported version.
pub(crate) fn with_version_hint(
    failure: Failure,
    cluster: &str,
    config: Result<Config, Failure>,
) -> Failure {
    let hint = config.ok().and_then(|config| crate::doctor::other_version(&config, cluster));
    hint.into_iter().fold(failure, Failure::hint)
}

/// Returns the failure of a join that has exceeded `--join-timeout`.
pub(crate) fn timed_out(cluster: &str, a: &JoinArgs) -> Failure {
    Failure::join(format!("could not join {cluster:?} within {:?}", a.join_timeout))
        .coded("RG0301")
        .hint(format!("to diagnose, run: rgroups doctor --cluster {cluster:?}"))
}

/// Converts a connect error to a command failure.
pub(crate) fn connect_failure(cluster: &str, e: &ConnectError) -> Failure {
    let message = match e {
        // This error's message already says that the join failed.
        ConnectError::Join { .. }
        | ConnectError::StackMismatch { .. }
        | ConnectError::Store { .. } => e.to_string(),
        _ => format!("could not join {cluster:?}: {e}"),
    };
    let mut f = Failure::join(message).coded(e.code());
    if let Some(h) = e.hint() {
        f = f.hint(h);
    }
    f
}
