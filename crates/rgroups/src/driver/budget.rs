//! Compares the credit granted to other members with the application's memory budget.

use super::report::accounts;
use crate::Address;
use crate::driver::shared::Shared;
use crate::log::log;
use rgroups_core::node::Node;

/// The memory that the application allows for buffered incoming messages.
#[derive(Debug)]
pub(crate) struct Budget {
    bytes: u64,
    exceeded: bool,
}

impl Budget {
    pub(crate) fn new(bytes: u64) -> Self {
        Self { bytes, exceeded: false }
    }

    /// Logs a warning when the total credit of the other members starts to exceed the budget.
    pub(super) fn check(&mut self, shared: &Shared, node: &Node) {
        let others = accounts(node).filter(|a| Address(a.peer) != shared.local);
        let total_credit: u64 = others.map(|a| a.max).sum();
        let exceeds = total_credit > self.bytes;
        if exceeds && !self.exceeded {
            log!(warn, shared, code = "RG0414";
                "other members have credit to queue {total_credit} bytes at this member, which \
                 exceeds the memory budget of {} bytes: lower MFC.max_credits and \
                 UFC.max_credits on all members, or raise the budget",
                self.bytes
            );
        }
        self.exceeded = exceeds;
    }
}
