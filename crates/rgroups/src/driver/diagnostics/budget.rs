//! Compares the credit granted to other members with the application's memory budget.

use crate::Address;
use crate::driver::diagnostics::report::accounts;
use crate::driver::shared::Shared;
use crate::log::log;
use rgroups_core::node::Node;
use rgroups_core::types::capabilities::has_direct_routes;

/// The default budget of a small group, in bytes.
const MIN_DEFAULT: u64 = 1_000_000_000;
/// The default budget for each other member, in bytes. It covers the credit of every preset, so that
/// the size of a group alone causes no warning.
const DEFAULT_PER_MEMBER: u64 = 20_000_000;

/// The memory that the application allows for buffered incoming messages.
#[derive(Debug)]
pub(crate) struct Budget {
    /// `None` selects the default.
    bytes: Option<u64>,
    exceeded: bool,
}

impl Budget {
    pub(crate) fn new(bytes: Option<u64>) -> Self {
        Self { bytes, exceeded: false }
    }

    /// Logs a warning when the total credit of the other members starts to exceed the budget.
    pub(in crate::driver) fn check(&mut self, shared: &Shared, node: &Node) {
        let others = accounts(node).filter(|a| Address(a.peer) != shared.local);
        let members = node.stack().group().members().iter();
        let sessions =
            members.filter(|m| **m != shared.local.0 && has_direct_routes(**m)).count() as u64;
        // A session has a pool, and a reserve of the same size.
        let direct_credit = shared.inbox_limits.direct_credit.saturating_mul(2 * sessions);
        let total_credit =
            others.fold(direct_credit, |total, account| total.saturating_add(account.max));
        let other_members = node.stack().group().members().len().saturating_sub(1) as u64;
        let budget = self.bytes.unwrap_or(MIN_DEFAULT.max(DEFAULT_PER_MEMBER * other_members));
        let exceeds = total_credit > budget;
        if exceeds && !self.exceeded {
            log!(warn, shared, code = "RG0414";
                "other members have credit to queue {total_credit} bytes at this member, which \
                 exceeds the memory budget of {budget} bytes: lower MFC.max_credits and \
                 UFC.max_credits on all members, or raise the budget"
            );
        }
        self.exceeded = exceeds;
    }
}
