//! The lock table of the replicated state: the holders and the FIFO queue of each lock.
//!
//! Locks belong to [sessions](super::state::Session). Each grant uses its log time as the fencing
//! token.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::api::{Acquire, LockHolder, LockName, LockStatus, MAX_LISTED_HOLDERS, Rejection};
use super::state::{Claim, Effect, RequestId, SessionId};
use crate::{Duration, Uuid};

/// Identifies a request for a lock.
type Owner = (SessionId, RequestId);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Locks {
    /// `false` while holders of an earlier generation of the state may still have a lease.
    granting: bool,
    table: BTreeMap<LockName, Lock>,
    /// The lock of each request, and its token once it is granted.
    requests: BTreeMap<Owner, (LockName, Option<u64>)>,
    /// The locks that [`Locks::grant`] has to examine.
    changed: BTreeSet<LockName>,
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
    pub(super) fn new(granting: bool) -> Self {
        Self { granting, ..Self::default() }
    }

    pub(super) fn is_granting(&self) -> bool {
        self.granting
    }

    pub(super) fn enable_grants(&mut self) {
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

    pub(super) fn enqueue(&mut self, owner: Owner, request: &Acquire) -> Result<(), Rejection> {
        if !self.requests.contains_key(&owner) {
            self.lock(request)?.queue.push_back((owner, request.wait));
            self.requests.insert(owner, (request.name.clone(), None));
        }
        Ok(())
    }

    /// Enters a grant from another partition. If the lock has too many holders, the lowest token
    /// loses.
    pub(super) fn restore(&mut self, session: SessionId, claim: &Claim, effects: &mut Vec<Effect>) {
        let (owner, name) = ((session, claim.id), &claim.request.name);
        let Ok(lock) = self.lock(&claim.request) else { return };
        lock.holders.insert((claim.token, owner));
        let evicted = lock.holders.first().filter(|_| lock.holders.len() > lock.permits as usize);
        let evicted = evicted.map(|(_, owner)| *owner);
        self.requests.insert(owner, (name.clone(), Some(claim.token)));
        effects.push(Effect::Holders(name.clone()));
        if let Some(evicted) = evicted {
            self.release(evicted, effects);
            effects.push(Effect::Grant(evicted.0, evicted.1, None));
        }
    }

    /// Removes a granted or queued request.
    pub(super) fn release(&mut self, owner: Owner, effects: &mut Vec<Effect>) {
        let Some((name, token)) = self.requests.remove(&owner) else { return };
        let Some(lock) = self.table.get_mut(&name) else { return };
        match token {
            Some(token) => {
                lock.holders.remove(&(token, owner));
                effects.push(Effect::Holders(name.clone()));
            }
            None => lock.queue.retain(|(waiter, _)| *waiter != owner),
        }
        self.changed.insert(name);
    }

    /// Returns the requests of a session, with the tokens of those that are granted.
    pub(super) fn of(&self, session: SessionId) -> Vec<(RequestId, Option<u64>)> {
        let requests = self.requests.range((session, 0)..=(session, RequestId::MAX));
        requests.map(|((_, id), (_, token))| (*id, *token)).collect()
    }

    pub(super) fn release_all(&mut self, session: SessionId, effects: &mut Vec<Effect>) {
        self.of(session).into_iter().for_each(|(id, _)| self.release((session, id), effects));
    }

    /// Removes the queued requests of a session. Returns whether it holds any lock.
    pub(super) fn withdraw_all(&mut self, session: SessionId, effects: &mut Vec<Effect>) -> bool {
        let mut holds = false;
        for (id, _) in self.of(session) {
            match self.requests.get(&(session, id)) {
                Some((name, Some(_))) => {
                    holds = true;
                    effects.push(Effect::Holders(name.clone()));
                }
                _ => self.release((session, id), effects),
            }
        }
        holds
    }

    /// Grants the free permits in queue order, and advances `time` once for each token.
    pub(super) fn grant(&mut self, time: &mut u64, effects: &mut Vec<Effect>) {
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
                effects.push(Effect::Holders(name.clone()));
                effects.push(Effect::Grant(owner.0, owner.1, Some(*time)));
            }
            lock.queue.retain(|(owner, waits)| {
                if !waits {
                    self.requests.remove(owner);
                    effects.push(Effect::Grant(owner.0, owner.1, None));
                }
                *waits
            });
            if lock.holders.is_empty() && lock.queue.is_empty() {
                self.table.remove(&name);
            }
        }
    }

    /// Returns the session and token of the oldest grant.
    pub(super) fn first_holder(&self, name: &LockName) -> Option<(SessionId, u64)> {
        self.table.get(name)?.holders.first().map(|(token, (session, _))| (*session, *token))
    }

    pub(super) fn status(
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
}
