//! `up`: runs a local cluster for experiments and demonstrations. With UDP and TCP, each member is
//! a separate process, so killing one is a real crash. In-process members are tasks. Every member
//! is a replica of the store, in memory, if the cargo feature `store` is enabled.
//!
//! `up-ctl` sends requests, such as to kill or pause a member, over the [`control`] socket. The
//! [`parent`] process sends `Instruction`s to its members and receives `Report`s from them.

pub(crate) mod control;
pub(crate) mod host;
pub(crate) mod member;
pub(crate) mod parent;
#[cfg_attr(windows, path = "named_pipe.rs")]
mod socket;

use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::Duration;

/// The maximum value of `--nodes`.
pub(crate) const MAX_MEMBERS: u8 = 64;

/// An instruction from the parent to a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "lowercase")]
pub(crate) enum Instruction {
    /// Block all traffic to and from these addresses.
    Block {
        /// The transport addresses of the members in other partitions.
        peers: Vec<SocketAddr>,
    },
    /// Read events and the topic `bulk` slowly.
    Slow {
        /// The duration of the fault.
        time: Duration,
    },
    /// Multicast large messages, as fast as a slow member allows.
    Load {
        /// The duration of the load.
        time: Duration,
    },
    /// Leave the group and exit.
    Leave,
}

/// A report from a member to the parent.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "lowercase")]
pub(crate) enum Report {
    /// The member joined.
    Joined {
        /// The member's physical address.
        address: Option<SocketAddr>,
        /// The duration of the join, in milliseconds.
        ms: u64,
    },
    /// The member failed to join.
    Failed {
        /// The error message.
        reason: String,
    },
    /// The member installed a view.
    View(ResolvedView),
    /// The member's role in the store has changed.
    Role {
        /// The role, such as `leader` or `standby`.
        role: String,
    },
    /// The member's cumulative message counts.
    Traffic {
        /// Messages multicast.
        sent: u64,
        /// Messages delivered, including the member's own.
        delivered: u64,
    },
    /// The member is about to exclude another member.
    Suspected {
        /// The suspected member.
        suspect: String,
        /// The member that first raised the suspicion.
        by: String,
        /// The reason for the suspicion.
        reason: String,
    },
    /// The member left the group.
    Left {
        /// Whether the coordinator confirmed the leave.
        clean: bool,
    },
    /// The member's process or task has exited.
    Ended,
}

/// A view with its member names resolved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ResolvedView {
    /// The formatted view.
    pub(crate) text: String,
    /// The view number.
    pub(crate) id: u64,
    /// Member names in order.
    pub(crate) members: Vec<String>,
    /// Whether this is a merge view.
    pub(crate) merge: bool,
}
