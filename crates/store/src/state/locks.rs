//! The lock table of the replicated state: the holders and the FIFO queue of each lock.
//!
//! Locks belong to [sessions](super::Session). Each grant uses its log time as the fencing
//! token.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rgroups_wire::Uuid;
use serde::{Deserialize, Serialize};

use super::expiry::Slice;
use super::quota::lock_cost;
use super::{Effect, RequestId, SessionId};
use crate::api::{
    Acquire, LockHolder, LockKind, LockName, LockStatus, MAX_LISTED_HOLDERS, Rejection,
};

/// Identifies a request for a lock.
type Owner = (SessionId, RequestId);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Locks {
    /// `false` while holders that an earlier store has admitted may still have a lease.
    granting: bool,
    table: BTreeMap<LockName, Lock>,
    /// The lock of each request, and its token once it is granted.
    requests: BTreeMap<Owner, (LockName, Option<u64>)>,
    /// The tokens of all held grants.
    tokens: BTreeSet<u64>,
    /// The locks that [`Locks::grant`] has to examine.
    changed: BTreeSet<LockName>,
    /// The cost of `requests`.
    #[serde(skip)]
    bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Lock {
    permits: u32,
    /// The token and owner of each grant.
    holders: BTreeSet<(u64, Owner)>,
    /// The waiting requests, and whether each stays queued if the lock is held.
    queue: VecDeque<(Owner, bool)>,
}

impl Locks {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    fn cost(&self) -> u64 {
        self.requests.values().map(|(name, _)| lock_cost(name)).sum()
    }

    /// Restores the size after decoding.
    pub(super) fn recount(&mut self) {
        self.bytes = self.cost();
    }

    /// Returns the session of each request.
    pub(super) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.requests.keys().map(|(session, _)| *session)
    }

    pub(crate) fn is_granting(&self) -> bool {
        self.granting
    }

    pub(super) fn has_holders(&self) -> bool {
        !self.tokens.is_empty()
    }

    pub(crate) fn enable_grants(&mut self) {
        self.granting = true;
    }

    fn lock(&mut self, request: &Acquire) -> Result<&mut Lock, Rejection> {
        self.changed.insert(request.name.clone());
        let new = || Lock { permits: request.permits, ..Lock::default() };
        match self.table.entry(request.name.clone()).or_insert_with(new) {
            lock if lock.permits == request.permits => Ok(lock),
            lock => Err(Rejection::PermitMismatch(lock.permits)),
        }
    }

    pub(crate) fn enqueue(&mut self, owner: Owner, request: &Acquire) -> Result<(), Rejection> {
        if !self.requests.contains_key(&owner) {
            self.lock(request)?.queue.push_back((owner, request.wait));
            self.requests.insert(owner, (request.name.clone(), None));
            self.bytes += lock_cost(&request.name);
        }
        Ok(())
    }

    /// Removes a granted or queued request.
    pub(crate) fn release(&mut self, owner: Owner) {
        let Some((name, token)) = self.requests.remove(&owner) else { return };
        self.bytes = self.bytes.saturating_sub(lock_cost(&name));
        let Some(lock) = self.table.get_mut(&name) else { return };
        match token {
            Some(token) => {
                lock.holders.remove(&(token, owner));
                self.tokens.remove(&token);
            }
            None => {
                if let Some(index) = lock.queue.iter().rposition(|(waiter, _)| *waiter == owner) {
                    lock.queue.remove(index);
                }
            }
        }
        self.changed.insert(name);
    }

    /// Returns the requests of a session, with the tokens of those that are granted.
    pub(crate) fn of(&self, session: SessionId) -> Vec<(RequestId, Option<u64>)> {
        let requests = self.requests.range((session, 0)..=(session, RequestId::MAX));
        requests.map(|((_, id), (_, token))| (*id, *token)).collect()
    }

    /// Removes a slice of the requests of a session, and returns whether none is left. The latest go
    /// first, so that the session's waiters do not succeed its holders.
    pub(super) fn release_all(&mut self, session: SessionId, slice: &mut Slice) -> bool {
        while let Some((&owner, (lock, _))) =
            self.requests.range((session, 0)..=(session, RequestId::MAX)).next_back()
        {
            if !slice.take(lock.name.len()) {
                return false;
            }
            self.release(owner);
        }
        true
    }

    /// Returns whether the grant with this token is held.
    pub(crate) fn is_held(&self, token: u64) -> bool {
        self.tokens.contains(&token)
    }

    /// Grants the free permits in queue order, and advances `time` once for each token.
    pub(crate) fn grant(&mut self, time: &mut u64, effects: &mut Vec<Effect>) {
        if !self.granting {
            return;
        }
        for name in core::mem::take(&mut self.changed) {
            let Some(lock) = self.table.get_mut(&name) else { continue };
            while lock.holders.len() < lock.permits as usize
                && let Some((owner, _)) = lock.queue.pop_front()
            {
                *time = time.saturating_add(1);
                lock.holders.insert((*time, owner));
                self.requests.insert(owner, (name.clone(), Some(*time)));
                self.tokens.insert(*time);
                effects.push(Effect::Grant(owner.0, owner.1, Some(*time)));
            }
            lock.queue.retain(|(owner, waits)| {
                if !waits {
                    self.requests.remove(owner);
                    self.bytes = self.bytes.saturating_sub(lock_cost(&name));
                    effects.push(Effect::Grant(owner.0, owner.1, None));
                }
                *waits
            });
            if lock.holders.is_empty() && lock.queue.is_empty() {
                self.table.remove(&name);
            }
            if name.kind == LockKind::Election {
                effects.push(Effect::ElectionChanged(name.name));
            }
        }
    }

    /// Returns the session and token of the oldest grant.
    pub(crate) fn first_holder(&self, name: &LockName) -> Option<(SessionId, u64)> {
        self.table.get(name)?.holders.first().map(|(token, (session, _))| (*session, *token))
    }

    /// Returns the locks from `start` on, each with its number of permits.
    pub(super) fn starting_at(&self, start: LockName) -> impl Iterator<Item = (&LockName, u32)> {
        self.table.range(start..).map(|(name, lock)| (name, lock.permits))
    }

    pub(crate) fn status(
        &self,
        name: &LockName,
        now: u64,
        member: impl Fn(SessionId) -> Option<Uuid>,
    ) -> LockStatus {
        let Some(lock) = self.table.get(name) else { return LockStatus::default() };
        let describe = |(token, (session, _)): &(u64, Owner)| {
            let held_for = Duration::from_micros(now.saturating_sub(*token));
            Some(LockHolder { member: member(*session)?, token: *token, held_for })
        };
        LockStatus {
            holders: lock.holders.iter().filter_map(describe).take(MAX_LISTED_HOLDERS).collect(),
            held: lock.holders.len() as u32,
            waiting: lock.queue.len() as u32,
        }
    }

    /// Panics if the table contradicts its indexes, the open sessions or the log time `now`.
    pub(super) fn check_invariants(&self, now: u64, is_open: impl Fn(SessionId) -> bool) {
        let mut requests = BTreeMap::new();
        let mut tokens = BTreeSet::new();
        for (name, lock) in &self.table {
            let permits = lock.permits as usize;
            assert!(lock.holders.len() <= permits, "{name:?} has more holders than permits");
            if !self.granting {
                assert!(lock.holders.is_empty(), "{name:?} is held before grants are enabled");
            } else if lock.queue.is_empty() {
                assert!(!lock.holders.is_empty(), "{name:?} is unused, but still listed");
            } else {
                assert_eq!(lock.holders.len(), permits, "{name:?} has a waiter and a free permit");
            }
            for (token, _) in &lock.holders {
                assert!(*token <= now, "the token {token} is ahead of the log time");
                assert!(tokens.insert(*token), "two grants have the token {token}");
            }
            let holders = lock.holders.iter().map(|(token, owner)| (*owner, Some(*token)));
            let waiters = lock.queue.iter().map(|(owner, _)| (*owner, None));
            for (owner @ (session, _), token) in holders.chain(waiters) {
                assert!(is_open(session), "{name:?} has a request of a closed session");
                let earlier = requests.insert(owner, (name.clone(), token));
                assert!(earlier.is_none(), "the request {owner:?} is listed twice");
            }
        }
        assert_eq!(self.requests, requests, "the index of requests differs from the lock table");
        assert_eq!(self.bytes, self.cost(), "the size of the locks is miscounted");
        assert_eq!(self.tokens, tokens, "the index of tokens differs from the lock table");
    }
}
