//! The limits of the delivery path, which follow from the stack's flow control.

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::admission::NO_FC_ALLOWANCE;
use rgroups_core::protocols::flow::{MfcConfig, UfcConfig};
use rgroups_core::protocols::reliable::{Nakack4Config, Unicast4Config};
use rgroups_core::protocols::routes::RoutesConfig;

/// The limits that all inboxes of a member share, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InboxLimits {
    /// The queued messages without flow control beyond which further ones are dropped.
    pub(crate) exempt: u64,
    /// The credit or window of one sender, for multicasts and unicasts together.
    pub(crate) credit_per_sender: u64,
    /// The credit that the direct routes of one sender share, or 0 without ROUTES.
    pub(crate) direct_credit: u64,
    /// A reader reports consumed messages once they total this much, or none are left. It is a
    /// small fraction of the credit, so that withholding it does not stall a sender.
    pub(crate) report_threshold: u64,
}

impl InboxLimits {
    pub(crate) fn new(plan: &StackPlan, exempt: u64) -> Self {
        let credits = [
            plan.config::<MfcConfig>().map(|c| c.max_credits.0),
            plan.config::<UfcConfig>().map(|c| c.max_credits.0),
        ];
        let windows = [
            plan.config::<Nakack4Config>().map(|c| c.capacity_bytes.0),
            plan.config::<Unicast4Config>().map(|c| c.capacity_bytes.0),
        ];
        let all = credits.into_iter().chain(windows).flatten();
        let thresholds = credits.into_iter().flatten().map(|credit| credit / 16);
        let direct_credit = plan.config::<RoutesConfig>().map_or(0, |c| c.max_credits.0);
        Self {
            exempt,
            credit_per_sender: all.fold(0, u64::saturating_add),
            direct_credit,
            report_threshold: thresholds.fold(64_000, u64::min),
        }
    }

    /// Returns the backlog beyond which stalled readers may block a sender. It is at most a quarter
    /// of a sender's credit.
    pub(super) fn substantial_backlog(&self) -> u64 {
        4 * self.report_threshold
    }

    /// Returns how much each rgroups sender may queue in reliable messages without flow control,
    /// even beyond `exempt`. The sender throttles itself before that, so none is dropped.
    ///
    /// It may send [`NO_FC_ALLOWANCE`] bytes without flow control, plus one for every four with
    /// flow control, of which at most twice its credit are unread. The factor is a margin for large
    /// messages and for those in the sender's own queues.
    pub(super) fn reserved_per_sender(&self) -> u64 {
        self.credit_per_sender.saturating_add(8 * NO_FC_ALLOWANCE)
    }
}
