//! FORK: lets the messages of fork channels pass to the driver, which routes them like those of
//! topics.
//!
//! A *fork channel* is a named stream of messages that shares the membership of the main channel.

use crate::types::message::fork_of;
use crate::wire::ProtId;
use crate::{Batch, Cx, DropReason, Protocol, Spec};

crate::attributes! {
    /// Fork channels, which share the membership of the main channel (JGroups `FORK`).
    pub struct ForkConfig for "FORK" {
        /// Whether JGroups members combine the states of all channels when they use STATE or
        /// STATE_SOCK. rgroups transfers only the state of the main channel. Default true.
        process_state_events: bool = true,
    }
}

/// The FORK layer.
#[derive(Debug)]
pub struct Fork;

impl Fork {
    /// Creates the layer.
    #[must_use]
    pub fn new(_config: ForkConfig) -> Self {
        Self
    }
}

impl Protocol for Fork {
    fn spec(&self) -> Spec {
        Spec::jgroups(ProtId::FORK)
    }

    /// Drops the RPCs of fork channels, which the handlers of the main channel would execute.
    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        cx.retain(batch, |m, cx| {
            let is_rpc =
                fork_of(m).is_some() && m.headers.get(ProtId::REQUEST_CORRELATOR).is_some();
            if is_rpc {
                let (now, from) = (cx.now, cx.address_of(src));
                cx.foreign_traffic().absent_protocol(ProtId::REQUEST_CORRELATOR, now, from);
                cx.drop_from_peer(DropReason::AbsentProtocol, Some(src));
            }
            !is_rpc
        });
    }
}
