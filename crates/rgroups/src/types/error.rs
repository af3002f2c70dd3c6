//! Error types, one per operation. Each error has a stable code and may have a hint.

use crate::net::bind::{NetInterface, interfaces};
use crate::net::failed_to;
use crate::types::diagnose::{Diagnose, readable_debug};
use crate::types::names::{Named, list};
use crate::{Address, ConfigReport, Diagnostic, Message};
use rgroups_core::SendRefusal;
use std::io;
use std::time::Duration;

/// An invalid configuration.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The stack has no such protocol.
    #[error("the stack has no protocol {protocol:?}{}", did_you_mean(.suggestion))]
    UnknownProtocol {
        /// The requested protocol name.
        protocol: String,
        /// The most similar valid name.
        suggestion: Option<String>,
    },
    /// The protocol has no such attribute.
    #[error("{protocol} has no attribute {attribute:?}{}", did_you_mean(.suggestion))]
    UnknownAttribute {
        /// The protocol name.
        protocol: String,
        /// The requested attribute name.
        attribute: String,
        /// The most similar valid name.
        suggestion: Option<String>,
    },
    /// The value is invalid for the attribute.
    #[error("invalid value {protocol}.{attribute}={value:?}: expected {expected}")]
    BadValue {
        /// The protocol name.
        protocol: String,
        /// The attribute name.
        attribute: String,
        /// The rejected value.
        value: String,
        /// A description of the valid values.
        expected: String,
    },
    /// The protocols do not form a valid stack. Contains one message per problem.
    #[error("invalid protocol stack configuration: {}", .0.join("; "))]
    Stack(Vec<String>),
    /// A configuration file or its property definitions are invalid. The report lists every problem
    /// with its location.
    #[error("invalid configuration:\n{0}")]
    File(Box<ConfigReport>),
    /// A setting needs the network, but the member [stays on loopback](crate::Config::is_loopback_only).
    #[error(
        "{setting} would open this member to every host that can reach it; give it a cluster key \
         (RGROUPS_KEY_FILE), or accept that with insecure(), --insecure or RGROUPS_INSECURE=1"
    )]
    Unprotected {
        /// A description of the setting, such as `the seed 10.0.0.1:7800`.
        setting: String,
    },
    /// The key file that `RGROUPS_KEY_FILE` names is unusable. Contains the reason.
    #[error("RGROUPS_KEY_FILE: {0}")]
    KeyFile(String),
}

fn did_you_mean(s: &Option<String>) -> String {
    s.as_ref().map(|s| format!(" (did you mean {s:?}?)")).unwrap_or_default()
}

readable_debug!(
    ConfigError:
    UnknownProtocol, UnknownAttribute, BadValue, Stack, File, Unprotected, KeyFile
);

impl Diagnose for ConfigError {
    fn code(&self) -> &'static str {
        match self {
            ConfigError::UnknownProtocol { .. } => "RG0100",
            ConfigError::UnknownAttribute { .. } => "RG0101",
            ConfigError::BadValue { .. } => "RG0102",
            ConfigError::Stack(_) => "RG0104",
            ConfigError::Unprotected { .. } => "RG0530",
            ConfigError::KeyFile(_) => "RG0501",
            ConfigError::File(report) => {
                report.findings().first().map_or("RG0106", Diagnostic::code)
            }
        }
    }

    fn hint(&self) -> Option<String> {
        match self {
            ConfigError::UnknownProtocol { .. } => None,
            ConfigError::UnknownAttribute { protocol, .. } => {
                Some(format!("run `rgroups config explain {protocol}` to list its attributes"))
            }
            ConfigError::Unprotected { .. } | ConfigError::KeyFile(_) => Some(
                "create a key file with `rgroups keygen FILE`, and copy it to all hosts".to_owned(),
            ),
            ConfigError::BadValue { .. } | ConfigError::Stack(_) | ConfigError::File(_) => None,
        }
    }
}

/// An error from joining a cluster.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// No network interface has an address that matches `bind_addr`, or another attribute that
    /// takes its rules.
    #[error(
        "no address matches {attribute}={asked:?}{}; this host has: {}",
        .reasons.iter().map(|r| format!("; {r}")).collect::<String>(),
        .found.join(", ")
    )]
    NoAddress {
        /// The name of the attribute.
        attribute: &'static str,
        /// The value of the attribute.
        asked: String,
        /// The reasons why a rule failed, other than that no address matched it.
        reasons: Vec<String>,
        /// The host's interfaces and their addresses.
        found: Vec<String>,
    },
    /// A socket could not be bound.
    #[error("failed to bind {what}: {source}")]
    Bind {
        /// A description of the socket.
        what: String,
        /// The OS error.
        source: io::Error,
    },
    /// An OS resource, such as a thread or random bytes, was unavailable.
    #[error("cannot start the member: {0}")]
    System(#[source] io::Error),
    /// The cluster name is empty or longer than 32,767 bytes. Contains its length in bytes.
    #[error("invalid cluster name: its length is {0} bytes, expected 1 to 32767")]
    ClusterName(usize),
    /// The join failed permanently.
    #[error("failed to join cluster {cluster:?}: {reason}")]
    Join {
        /// The cluster name.
        cluster: String,
        /// A human-readable reason.
        reason: String,
    },
    /// A setting of the store is invalid, or its data directory cannot be used.
    #[error("failed to join cluster {cluster:?}: {reason}")]
    Store {
        /// The cluster name.
        cluster: String,
        /// A human-readable reason.
        reason: String,
    },
    /// The group runs a protocol stack that this member's stack cannot work with.
    #[error("failed to join cluster {cluster:?}: {difference}")]
    StackMismatch {
        /// The cluster name.
        cluster: String,
        /// A human-readable description, such as "the group runs SEQUENCER, but this member does
        /// not".
        difference: String,
    },
    /// An entry of [`ChannelBuilder::metadata`](crate::ChannelBuilder::metadata) is invalid.
    #[error("invalid metadata entry {key:?}: {reason}")]
    Metadata {
        /// The key of the entry.
        key: String,
        /// The rule that the entry violates.
        reason: crate::MetadataError,
    },
    /// A [join hook](crate::ChannelBuilder::on_join) failed, so the member has left again.
    #[error("failed to join cluster {cluster:?}: {source}")]
    Hook {
        /// The cluster name.
        cluster: String,
        /// The hook's error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The member joined, but failed to fetch the state.
    #[error(transparent)]
    State(#[from] crate::StateError),
    /// The channel was closed during the join.
    #[error("failed to join the cluster: the channel was closed before the join completed")]
    Closed,
}

readable_debug!(
    ConnectError:
    Config, NoAddress, Bind, System, ClusterName, Join, Store, StackMismatch, Metadata, Hook, State,
    Closed
);

impl Diagnose for ConnectError {
    fn code(&self) -> &'static str {
        match self {
            ConnectError::Config(e) => e.code(),
            ConnectError::State(e) => e.code(),
            ConnectError::NoAddress { .. } | ConnectError::Bind { .. } => "RG0201",
            ConnectError::System(_) => "RG0202",
            ConnectError::Store { .. } => "RG0922",
            ConnectError::ClusterName(_) => "RG0103",
            ConnectError::Join { .. } | ConnectError::Closed => "RG0301",
            ConnectError::StackMismatch { .. } => "RG0311",
            ConnectError::Metadata { .. } => "RG0312",
            ConnectError::Hook { .. } => "RG0321",
        }
    }

    fn hint(&self) -> Option<String> {
        match self {
            ConnectError::Config(e) => e.hint(),
            ConnectError::State(e) => e.hint(),
            ConnectError::NoAddress { attribute: "bind_addr", .. } => {
                Some("set RGROUPS_BIND_ADDR or the transport's bind_addr attribute".into())
            }
            ConnectError::NoAddress { attribute, .. } => {
                Some(format!("set {attribute} to an IP address, or to a rule that matches one"))
            }
            ConnectError::Bind { what, .. } if what.starts_with("multicast") => Some(
                "IP multicast is not available on this host: use TCP with seeds (--hosts) or a \
                 discovery source (--discovery)"
                    .into(),
            ),
            ConnectError::Bind { source, .. }
                if source.kind() == io::ErrorKind::AddrNotAvailable =>
            {
                Some(bind_address_hint(&interfaces()))
            }
            ConnectError::Bind { .. } => {
                Some("set RGROUPS_BIND_ADDR, or change bind_port or port_range".into())
            }
            ConnectError::Join { .. } => Some(
                "common causes: AUTH or encryption is configured on one side only; the \
                 coordinator cannot connect to this member (see the transport's external_addr); \
                 the coordinator is overloaded"
                    .into(),
            ),
            ConnectError::StackMismatch { .. } => {
                Some("use the same configuration as the group, or another cluster name".into())
            }
            ConnectError::System(_)
            | ConnectError::Hook { .. }
            | ConnectError::ClusterName(_)
            | ConnectError::Metadata { .. }
            | ConnectError::Store { .. } => crate::codes::remedy(self.code()),
            ConnectError::Closed => None,
        }
    }
}

impl ConnectError {
    /// Creates the error for a join that the stack reported as failed.
    pub(crate) fn join_failed(cluster: &str, reason: &str, stack_mismatch: bool) -> Self {
        let (cluster, reason) = (cluster.to_owned(), reason.to_owned());
        match stack_mismatch {
            true => ConnectError::StackMismatch { cluster, difference: reason },
            false => ConnectError::Join { cluster, reason },
        }
    }

    /// Creates a [`ConnectError::System`] that names the failed `operation`.
    pub(crate) fn system(operation: &str, source: &io::Error) -> Self {
        ConnectError::System(failed_to(operation, source))
    }
}

/// Lists the host's addresses and suggests one to bind to.
fn bind_address_hint(all: &[NetInterface]) -> String {
    let list: Vec<String> = all.iter().map(|i| format!("{} {}", i.name, i.ip)).collect();
    let non_loopback = all.iter().find(|i| !i.ip.is_loopback());
    let name = non_loopback.or(all.first()).map_or("lo", |i| i.name.as_str());
    format!("this host has: {}; try bind_addr=match-interface:{name}", list.join(", "))
}

/// An error from sending a message.
///
/// Unless [`SendError::may_have_applied`] says otherwise, nothing was sent and no sequence number was consumed.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The channel is closed. If it stopped during the call, the message may have been sent.
    #[error("failed to send: the connection to the cluster is closed")]
    Closed,
    /// The channel [requires a quorum](crate::ChannelBuilder::require_quorum), and has none.
    #[error("message was not sent: this member reaches no quorum of the store's voters")]
    NoQuorum,
    /// The destination is not in the view.
    #[error("message was not sent: {} is not a current member of the cluster", Named(*.0))]
    NotMember(Address),
    /// [`AckOptions::to`](crate::AckOptions::to) is empty, or is set for a unicast.
    #[error("message was not sent: AckOptions::to {reason}")]
    InvalidReceivers {
        /// The rule that the list violates.
        reason: &'static str,
    },
    /// The message exceeds the size limit of the stack.
    #[error("message was not sent: its size of {size} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The message size in bytes.
        size: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// A message with the RSVP flag was sent, but not every member acknowledged it. It may still be
    /// delivered.
    #[error("message was sent but not acknowledged by {}", list(.by))]
    Unacknowledged {
        /// The members that did not acknowledge in time, failed to process the message, or left.
        by: Vec<Address>,
    },
    /// The message cannot be represented in the wire format.
    #[error("failed to encode the message: {reason}")]
    Encode {
        /// A description of the part that cannot be encoded.
        reason: String,
    },
    /// The operation needs acknowledgements, but the stack has no RSVP.
    #[error(
        "cannot wait for acknowledgements: the RSVP protocol, which collects them, is not \
         configured"
    )]
    NoRsvp,
    /// A custom protocol layer dropped the message.
    #[error("message was not sent: a custom protocol layer dropped it")]
    Dropped,
    /// No layer of the stack provides the requested service. Contains the service name.
    #[error("request was not sent: no configured protocol provides the {0} service")]
    NoService(&'static str),
    /// The service refused the request because too many of this member's requests are pending.
    #[error("request was not sent: this member has too many pending requests (limit {limit})")]
    TooManyRequests {
        /// The maximum number of pending requests.
        limit: u64,
    },
    /// The send waited `slow_member_timeout` for credit, and flow control is configured with
    /// `slow_member="fail"`; or it waited until its own timeout. No part of the message was sent.
    #[error(
        "message was not sent: timed out in flow control waiting for {} to process earlier \
         messages",
        list(by)
    )]
    SlowMember {
        /// The members whose credit is exhausted. May include this member.
        by: Vec<Address>,
    },
}

readable_debug!(
    SendError:
    Closed, NoQuorum, NotMember, InvalidReceivers, TooLarge, Unacknowledged, Encode, NoRsvp,
    Dropped, NoService, TooManyRequests, SlowMember
);

impl SendError {
    /// Returns whether the message may be delivered despite the error. If not, it is safe to repeat.
    #[must_use]
    pub fn may_have_applied(&self) -> bool {
        matches!(self, Self::Unacknowledged { .. } | Self::Closed)
    }
}

impl Diagnose for SendError {
    fn code(&self) -> &'static str {
        match self {
            SendError::Closed => "RG0411",
            SendError::NoQuorum => "RG0921",
            SendError::NotMember(_) => "RG0412",
            SendError::InvalidReceivers { .. } => "RG0450",
            SendError::TooLarge { .. } => "RG0413",
            SendError::Encode { .. } => "RG0421",
            SendError::Unacknowledged { .. } => "RG0433",
            SendError::NoRsvp => "RG0431",
            SendError::Dropped | SendError::NoService(_) => "RG0436",
            SendError::TooManyRequests { .. } => "RG0801",
            SendError::SlowMember { .. } => "RG0417",
        }
    }

    fn hint(&self) -> Option<String> {
        match self {
            SendError::TooLarge { .. } => {
                Some("add FRAG2 to the stack to fragment messages".into())
            }
            SendError::NoRsvp => Some("add RSVP to the stack; the presets include it".into()),
            SendError::SlowMember { .. } => Some(
                "the listed members read too slowly: speed them up, or change slow_member in \
                 MFC and UFC"
                    .into(),
            ),
            _ => crate::codes::remedy(self.code()),
        }
    }
}

/// An error from [`Channel::try_send`](crate::Channel::try_send).
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum TrySendError {
    /// The send would have to wait.
    #[error("send would block: {}", .blocked_on.map_or(
        "a receiver is slow, the send queue is full, or this member may be cut off by a network \
         split".to_owned(),
        |a| format!("flow control is waiting for {} to process earlier messages", Named(a)),
    ))]
    Full {
        /// The member whose credit is exhausted, if known.
        blocked_on: Option<Address>,
        /// The unsent message.
        message: Box<Message>,
    },
    /// The send failed for a reason other than backpressure.
    #[error(transparent)]
    Other(#[from] SendError),
}

readable_debug!(TrySendError: Full, Other);

impl Diagnose for TrySendError {
    fn code(&self) -> &'static str {
        match self {
            TrySendError::Full { .. } => "RG0410",
            TrySendError::Other(e) => e.code(),
        }
    }

    fn hint(&self) -> Option<String> {
        match self {
            TrySendError::Full { .. } => {
                Some("use send to wait for credit, or drop the message".into())
            }
            TrySendError::Other(e) => e.hint(),
        }
    }
}

/// An error from [`Channel::close`](crate::Channel::close). The channel is closed nevertheless.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CloseError {
    /// The coordinator did not confirm the leave in time. The other members will remove this member
    /// through failure detection, or have done so already. Contains the time waited.
    #[error("left the cluster without confirmation from the coordinator after {0:?}")]
    Unconfirmed(Duration),
    /// The drain timed out. The callers of the running RPC handlers get no response.
    #[error(
        "left the cluster while {running} RPC handlers, jobs under a lock or handovers of shards were still running"
    )]
    Abandoned {
        /// The number of handlers and jobs.
        running: usize,
    },
    /// A task has [failed](crate::ShutdownGuard::fail) to finish its work, such as a host that could not save
    /// its shards. The member has left.
    #[error("left the cluster, but {reason}")]
    Failed {
        /// The reason that the task has given.
        reason: String,
    },
    /// Accepted messages may be lost, because a member granted no credit or sent no acknowledgement in time.
    #[error(
        "this member left the cluster, but its last messages may not have been delivered: timed \
         out waiting for {blocked_on} to accept or acknowledge them"
    )]
    Undelivered {
        /// The names of the members that blocked delivery.
        blocked_on: String,
    },
    /// A stream that another task reads did not consume the messages that had arrived before the
    /// shutdown. The member has left cleanly.
    ///
    /// The stream still yields them, but their senders no longer learn the result.
    #[error("left the cluster before the application had consumed {messages} received messages")]
    Unconsumed {
        /// The number of messages. One counts once for each stream that has not consumed it.
        messages: u64,
    },
}

readable_debug!(CloseError: Unconfirmed, Abandoned, Failed, Undelivered, Unconsumed);

impl Diagnose for CloseError {
    fn code(&self) -> &'static str {
        match self {
            CloseError::Unconfirmed(_) => "RG0303",
            CloseError::Abandoned { .. } => "RG0320",
            CloseError::Failed { .. } => "RG0322",
            CloseError::Undelivered { .. } => "RG0309",
            CloseError::Unconsumed { .. } => "RG0455",
        }
    }
}

/// An error from a query of an [`Observer`](crate::Observer).
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ObserveError {
    /// No member reported a view in time.
    #[error("no member of cluster {cluster:?} responded within {timeout:?}; searched: {searched}")]
    NoMembers {
        /// The cluster name.
        cluster: String,
        /// A description of where discovery searched.
        searched: String,
        /// The time waited.
        timeout: Duration,
    },
    /// No lookup of the discovery source succeeded in time, so it is unknown whether members exist.
    #[error("no lookup of the discovery source succeeded within {timeout:?}; searched: {searched}")]
    LookupFailed {
        /// A description of the source.
        searched: String,
        /// The time waited.
        timeout: Duration,
    },
    /// The observer's driver has ended, for example because its runtime was shut down.
    #[error("failed to query the cluster: the observer is closed")]
    Closed,
}

readable_debug!(ObserveError: NoMembers, LookupFailed, Closed);

impl Diagnose for ObserveError {
    fn code(&self) -> &'static str {
        match self {
            ObserveError::NoMembers { .. } => "RG0314",
            ObserveError::LookupFailed { .. } => "RG0310",
            ObserveError::Closed => "RG0411",
        }
    }
}

/// Converts the stack's reason for refusing a message into the public error.
pub(crate) fn refusal(r: SendRefusal) -> SendError {
    match r {
        SendRefusal::NotMember(m) => SendError::NotMember(Address(m)),
        SendRefusal::TooLarge { size, limit } => SendError::TooLarge { size, limit },
        SendRefusal::Dropped => SendError::Dropped,
        SendRefusal::NoService(id) => SendError::NoService(id.0),
        SendRefusal::TooManyCalls { limit } => SendError::TooManyRequests { limit },
        SendRefusal::NoRsvp => SendError::NoRsvp,
        SendRefusal::NotSent { by } => {
            SendError::SlowMember { by: by.into_iter().map(Address).collect() }
        }
        // The remaining refusals belong to requests that this crate does not make (non-blocking
        // attempts), or to operations withdrawn while still awaited, which happens only when the
        // channel closes.
        _ => SendError::Closed,
    }
}
