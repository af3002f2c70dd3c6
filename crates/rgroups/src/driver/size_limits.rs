//! Up to which size the stack never refuses a message. Only such are accepted before it has seen them.

use rgroups_core::node::QueueId;
use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::flow::{MfcConfig, UfcConfig};
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::stack::size;
use rgroups_core::{Query, Stack};

/// Payload bytes, by line.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SizeLimits {
    free: u64,
    multicast: u64,
    unicast: u64,
}

impl SizeLimits {
    /// What is not cut must fit a packet, and the credit of its line.
    pub(crate) fn new(stack: &Stack, plan: &StackPlan, cluster: &str) -> Self {
        // The stack does not know its cluster yet.
        let free = stack
            .ask(|reply| Query::MaxPayload(reply))
            .unwrap_or(size::LARGEST)
            .saturating_sub(cluster.len() as u64);
        let mut multicast = plan.config::<MfcConfig>().map_or(u64::MAX, |c| c.max_credits.0);
        let unicast = plan.config::<UfcConfig>().map_or(u64::MAX, |c| c.max_credits.0);
        if plan.config::<SequencerConfig>().is_some() {
            // An ordered multicast goes to the sequencer as a unicast first.
            multicast = multicast.min(unicast).saturating_sub(size::WRAPPING);
        }
        let fragment = stack.ask(|reply| Query::FragmentSize(reply)).unwrap_or(size::LARGEST);
        let within = |credit: u64| if fragment <= credit { free } else { free.min(credit) };
        Self { free, multicast: within(multicast), unicast: within(unicast) }
    }

    #[inline]
    pub(crate) fn of(&self, line: QueueId) -> usize {
        (match line {
            QueueId::Free => self.free,
            QueueId::Multicast => self.multicast,
            QueueId::Unicast(_) => self.unicast,
        }) as usize
    }
}
