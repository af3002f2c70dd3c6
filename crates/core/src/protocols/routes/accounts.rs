//! The receiver's side of the [windows](super::windows): the unconsumed bytes of each route of one peer.

use crate::wire::session::RouteHash;
use alloc::collections::BTreeMap;

#[derive(Debug)]
struct Account {
    route: RouteHash,
    unconsumed: u64,
}

/// Only routes with unconsumed messages have an account. Receipts name it by an id, which no later
/// session reuses.
#[derive(Debug, Default)]
pub(super) struct Accounts {
    by_id: BTreeMap<u32, Account>,
    ids: BTreeMap<RouteHash, u32>,
    /// The consumed bytes whose credit has not been returned, and their total.
    credits: BTreeMap<RouteHash, u64>,
    unreturned: u64,
}

impl Accounts {
    /// Counts messages that are passed up, and returns the id of their account. `last_id` is that of the
    /// newest account of any session.
    pub(super) fn receive(&mut self, route: RouteHash, cost: u64, last_id: &mut u32) -> u32 {
        let id = *self.ids.entry(route).or_insert_with(|| {
            *last_id = last_id.wrapping_add(1);
            while self.by_id.contains_key(last_id) {
                *last_id = last_id.wrapping_add(1);
            }
            *last_id
        });
        self.by_id.entry(id).or_insert(Account { route, unconsumed: 0 }).unconsumed += cost;
        id
    }

    pub(super) fn consume(&mut self, id: u32, bytes: u64) {
        let Some(account) = self.by_id.get_mut(&id) else { return };
        let bytes = bytes.min(account.unconsumed);
        account.unconsumed -= bytes;
        *self.credits.entry(account.route).or_default() += bytes;
        self.unreturned += bytes;
        if account.unconsumed == 0 {
            self.ids.remove(&account.route);
            self.by_id.remove(&id);
        }
    }

    /// Adds an empty credit for each route with unconsumed messages, which shows that its readers progress.
    pub(super) fn note_progress(&mut self) {
        for route in self.ids.keys() {
            self.credits.entry(*route).or_default();
        }
    }

    pub(super) fn has_credit(&self) -> bool {
        !self.credits.is_empty()
    }

    /// Removes and returns the credit of one route.
    pub(super) fn take_credit(&mut self) -> Option<(RouteHash, u64)> {
        let (route, bytes) = self.credits.pop_first()?;
        self.unreturned -= bytes;
        Some((route, bytes))
    }

    /// Returns the consumed bytes whose credit has not been taken.
    pub(super) fn unreturned(&self) -> u64 {
        self.unreturned
    }

    pub(super) fn unconsumed(&self) -> u64 {
        self.by_id.values().map(|account| account.unconsumed).sum()
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.total(self.ids.len(), self.by_id.len(), "accounts");
        check.total(self.unreturned, self.credits.values().sum(), "unreturned credit");
        if check.is_at_rest() {
            check.empty(self.by_id.len(), "routes with unconsumed messages");
            check.empty(self.credits.len(), "routes with unreturned credit");
        }
    }
}
