//! BARRIER: the timeouts of state transfer.
//!
//! In JGroups this layer holds messages back from the application while the application produces a
//! snapshot of its state. rgroups does not need that. The provider records which seqnos the
//! snapshot must include at the end of an event-loop iteration, when no message is in transit
//! through the stack. It then places the state request in the event queue directly after those
//! messages, so the application has processed exactly those when it takes the snapshot.
//! The layer only provides two timeouts to [`StateTransfer`](super::state::StateTransfer),
//! which uses the defaults if the stack has no BARRIER.

use crate::stack::protocol::{Facility, Protocol, Spec};
use crate::{Group, Query, Replied};
use core::time::Duration;

crate::attributes! {
    /// Timeouts of state transfer (`org.jgroups.protocols.BARRIER`).
    pub struct BarrierConfig for "BARRIER" {
        /// Maximum time for which a state requester holds back incoming messages. A transfer that
        /// takes longer times out, regardless of its own timeout. Default 60 s.
        max_close_time: Duration = Duration::from_secs(60),
        /// Maximum time for which a state provider waits for partly received large messages to
        /// complete. Default 5 s.
        flush_timeout: Duration = Duration::from_secs(5),
    }
}

/// The BARRIER layer. It only replies to [`Query::Barrier`].
#[derive(Debug)]
pub struct Barrier {
    config: BarrierConfig,
}

impl Barrier {
    /// Creates the layer.
    #[must_use]
    pub fn new(config: BarrierConfig) -> Self {
        Self { config }
    }
}

impl Protocol for Barrier {
    fn spec(&self) -> Spec {
        Spec { provides: &[Facility::Barrier], ..Spec::new("BARRIER") }
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        let Query::Barrier(reply) = query else { return None };
        reply.send((self.config.flush_timeout, self.config.max_close_time))
    }
}
