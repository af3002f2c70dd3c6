//! Checks that every receipt that the stack hands out returns exactly once.
//!
//! The ledger watches only the border between the stack and the driver, so it does not depend on how
//! inboxes work. Receipts are merged and split on their way, so it compares sums.

use crate::driver::command_queue::Request;
use rgroups_core::{Consumed, MessageBatch, Pool, Uuid};
use std::collections::BTreeMap;

/// What a receipt counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Account {
    /// Bytes of flow control credit.
    Credit { from: Uuid, pool: Pool, epoch: u32 },
    /// Messages that a flush or a synchronous send may wait for.
    Segment { from: Uuid, id: u32 },
}

/// The receipts that the driver and the application hold.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) is_enabled: bool,
    /// Only the accounts whose balance is not 0.
    outstanding: BTreeMap<Account, u64>,
}

impl Ledger {
    pub(super) fn record_delivery(&mut self, batch: &MessageBatch) {
        if !self.is_enabled {
            return;
        }
        for (account, amount) in batch.consumed().iter().flat_map(amounts) {
            *self.outstanding.entry(account).or_default() += amount;
        }
    }

    /// Records what the application has reported in `requests`, and what the router has `released`.
    /// Panics if that is more than was delivered.
    pub(super) fn record_returns(&mut self, requests: &[Request], released: &[Consumed]) {
        if !self.is_enabled {
            return;
        }
        let reported = requests.iter().filter_map(|request| match request {
            Request::Consumed(consumed) => Some(consumed),
            _ => None,
        });
        for (account, amount) in reported.chain(released).flat_map(amounts) {
            let balance = self.outstanding.remove(&account).unwrap_or(0);
            let what = match account {
                Account::Credit { .. } => "credit was returned",
                Account::Segment { .. } => "messages were acknowledged",
            };
            assert!(amount <= balance, "{what} twice: {amount} of {balance} in {account:?}");
            if amount < balance {
                self.outstanding.insert(account, balance - amount);
            }
        }
    }

    /// Panics unless all receipts have returned.
    pub(super) fn check_settled(&self) {
        assert!(self.outstanding.is_empty(), "receipts have leaked: {:?}", self.outstanding);
    }
}

fn amounts(consumed: &Consumed) -> Vec<(Account, u64)> {
    let Consumed { from, pool, epoch, bytes, messages, segment_id, .. } = *consumed;
    let mut amounts = Vec::new();
    if pool != Pool::Exempt && bytes > 0 {
        amounts.push((Account::Credit { from, pool, epoch }, bytes));
    }
    if segment_id != 0 {
        amounts.push((Account::Segment { from, id: segment_id }, u64::from(messages)));
    }
    amounts
}
