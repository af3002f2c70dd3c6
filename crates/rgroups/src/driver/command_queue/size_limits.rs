//! Payload sizes that the stack is guaranteed to accept.
//!
//! A send within these limits may return `Ok` as soon as the message is queued. A larger message
//! has to wait for the stack's reply, because the stack may refuse it as too large.

use rgroups_core::node::QueueId;
use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::flow::{MfcConfig, UfcConfig};
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::stack::size;
use rgroups_core::{Query, Stack};

/// Maximum payload size of each kind of send queue, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SizeLimits {
    /// The limit for messages without flow control.
    without_flow_control: u64,
    multicast: u64,
    unicast: u64,
}

impl SizeLimits {
    /// Computes the limits. An unfragmented message must fit in a packet and in the maximum credit
    /// of its queue.
    pub(crate) fn new(stack: &Stack, plan: &StackPlan, cluster: &str) -> Self {
        // The cluster name takes up space in every packet. The stack does not know the name yet, so
        // subtract its length here.
        let without_flow_control = stack
            .ask(|reply| Query::MaxPayload(reply))
            .unwrap_or(size::MAX_PAYLOAD_LEN)
            .saturating_sub(cluster.len() as u64);
        let mut multicast = plan.config::<MfcConfig>().map_or(u64::MAX, |c| c.max_credits.0);
        let unicast = plan.config::<UfcConfig>().map_or(u64::MAX, |c| c.max_credits.0);
        if plan.config::<SequencerConfig>().is_some() {
            // In total order, a multicast is first forwarded to the sequencer as a unicast. It must
            // therefore also fit the unicast credit, including the bytes added by wrapping it.
            multicast = multicast.min(unicast).saturating_sub(size::TOTAL_ORDER_OVERHEAD);
        }
        let fragment =
            stack.ask(|reply| Query::FragmentSize(reply)).unwrap_or(size::MAX_PAYLOAD_LEN);
        let within = |credit: u64| {
            if fragment <= credit { without_flow_control } else { without_flow_control.min(credit) }
        };
        Self { without_flow_control, multicast: within(multicast), unicast: within(unicast) }
    }

    #[inline]
    pub(crate) fn of(&self, queue: QueueId) -> usize {
        (match queue {
            QueueId::Free => self.without_flow_control,
            QueueId::Multicast => self.multicast,
            QueueId::Unicast(_) => self.unicast,
        }) as usize
    }
}
