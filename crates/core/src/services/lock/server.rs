//! The lock server, which tracks the holders and the queue of each lock.
//!
//! The server is the first member of the view that runs LOCK (`capabilities::locks`). In each new
//! view it rebuilds its table from the members' *claims*, which describe the locks that they hold
//! or wait for, and then sends them `Ready`. A `Requester` is a member and its request id. `token`
//! is a fencing token, which increases with each grant.
//!
//! The *primary* view is the only view of a partitioned group that may act, as decided by the
//! optional PRIMARY protocol. `may_serve` holds if the stack has no PRIMARY, or if the given view
//! is currently known to be primary. A `Mutant` is a deliberate bug that tests enable to check that
//! it is detected.

use super::payload::{Claim, ClaimState, LockMessage, LockPayload};
use super::{LockHolder, LockName, LockStatus, MAX_LISTED_HOLDERS, Requester};
use crate::types::capabilities;
use crate::{Cx, Time, Uuid, View, ViewId};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Maximum number of buffered messages for views that are not installed yet. Clients retransmit
/// claims that are dropped beyond this limit.
const MAX_FUTURE_VIEW_MESSAGES: usize = 1_024;
/// The number of low bits that count fencing tokens and queue positions within a view. The high
/// bits are the view number, so values exceed those of earlier views.
const VIEW_SHIFT: u32 = 32;

/// The server state. It holds no locks unless this member is the lock server.
#[derive(Debug, Default)]
pub(super) struct Server {
    view: Option<Arc<View>>,
    role: Role,
    /// The last assigned fencing token or queue position.
    last_assigned: u64,
    /// The times of this server's grants in the previous view, by fencing token. They are carried
    /// over to the holders of the next view.
    granted_at: BTreeMap<u64, Time>,
    /// Messages for views that are not installed yet.
    future_view_messages: Vec<(Uuid, LockPayload)>,
    /// Messages for this member's own client.
    to_self: Vec<LockPayload>,
    granted: u64,
    /// The number of claims to a held lock that were rejected because it had no free permit.
    conflicts: u64,
}

#[derive(Debug, Default)]
enum Role {
    /// This member is not the lock server.
    #[default]
    None,
    /// This member is the lock server and waits for the claims of `missing`.
    Collecting { missing: Vec<Uuid>, claims: Vec<(Uuid, Claim)> },
    /// This member is the lock server and has all claims.
    Active(BTreeMap<Key, Entry>),
}

/// Whether the entry is a semaphore, and its name. The number of permits is not part of the key.
type Key = (bool, String);

/// The holders and waiters of one lock or semaphore.
#[derive(Debug)]
struct Entry {
    permits: u32,
    holders: Vec<Holder>,
    /// The waiters, by queue position.
    queue: BTreeMap<u64, Waiter>,
}

#[derive(Debug)]
struct Holder {
    token: u64,
    requester: Requester,
    /// When this server learned of the grant.
    since: Time,
    /// Whether another server made the grant.
    inherited: bool,
}

#[derive(Debug)]
struct Waiter {
    requester: Requester,
    no_wait: bool,
}

fn key(name: &LockName) -> Key {
    (name.permits.is_some(), name.name.clone())
}

impl Server {
    pub(super) fn take_loopback(&mut self) -> Vec<LockPayload> {
        core::mem::take(&mut self.to_self)
    }

    pub(super) fn close(&mut self) {
        *self = Self { granted: self.granted, conflicts: self.conflicts, ..Self::default() };
    }

    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let (mut held, mut waiting) = (0, 0);
        if let Role::Active(table) = &self.role {
            held = table.values().map(|e| e.holders.len() as u64).sum();
            waiting = table.values().map(|e| e.queue.len() as u64).sum();
        }
        out("server_held", held);
        out("server_waiting", waiting);
        out("server_granted", self.granted);
        out("server_conflicts", self.conflicts);
    }

    fn id(&self) -> Option<ViewId> {
        self.view.as_ref().map(|v| v.id)
    }

    fn send(&mut self, to: Uuid, content: LockMessage, cx: &mut Cx<'_>) {
        let Some(view) = self.id() else { return };
        let payload = LockPayload { view, content };
        if to == cx.local() {
            self.to_self.push(payload);
        } else if cx.is_member(to) {
            cx.send_down(payload.message(to));
        }
    }

    /// Installs a view. Discards the lock table, which is rebuilt from the members' claims.
    pub(super) fn install(&mut self, view: &Arc<View>, server: Option<Uuid>, cx: &mut Cx<'_>) {
        self.view = Some(Arc::clone(view));
        self.to_self.clear();
        self.last_assigned = self.last_assigned.max(view.id.id << VIEW_SHIFT);
        if let Role::Active(table) = core::mem::take(&mut self.role) {
            let own = table.values().flat_map(|e| &e.holders).filter(|h| !h.inherited);
            self.granted_at = own.map(|h| (h.token, h.since)).collect();
        }
        if server == Some(cx.local()) {
            let missing =
                view.members.iter().copied().filter(|m| capabilities::locks(*m)).collect();
            self.role = Role::Collecting { missing, claims: Vec::new() };
        }
        let (now, later): (Vec<_>, Vec<_>) = core::mem::take(&mut self.future_view_messages)
            .into_iter()
            .partition(|(_, p)| p.view.id <= view.id.id);
        self.future_view_messages = later;
        for (from, payload) in now {
            self.receive(from, payload, cx);
        }
    }

    pub(super) fn receive(&mut self, from: Uuid, payload: LockPayload, cx: &mut Cx<'_>) {
        let Some(view) = self.view.clone() else { return };
        if payload.view.id > view.id.id {
            if self.future_view_messages.len() < MAX_FUTURE_VIEW_MESSAGES {
                self.future_view_messages.push((from, payload));
            }
            return;
        }
        if payload.view != view.id {
            return;
        }
        match payload.content {
            LockMessage::Claims(list) => self.claims(from, list, cx),
            LockMessage::Acquire(claim) => {
                self.acquire(from, claim, cx);
                self.grant_waiters(cx);
            }
            LockMessage::Release(request_id) => {
                if let Role::Active(table) = &mut self.role {
                    release(table, (from, request_id));
                    self.send(from, LockMessage::Released(request_id), cx);
                    self.grant_waiters(cx);
                }
            }
            LockMessage::Query { request_id, name } => {
                if let Some(status) = self.status(&name, cx) {
                    self.send(from, LockMessage::Status { request_id, status }, cx);
                }
            }
            LockMessage::Ready
            | LockMessage::Queued { .. }
            | LockMessage::Granted { .. }
            | LockMessage::Busy(_)
            | LockMessage::Released(_)
            | LockMessage::Lost(_)
            | LockMessage::PermitMismatch { .. }
            | LockMessage::Status { .. } => {}
        }
    }

    /// Returns the status of a lock, or `None` if it is unknown or may be stale. The client then
    /// repeats its query.
    fn status(&self, name: &LockName, cx: &Cx<'_>) -> Option<LockStatus> {
        let Role::Active(table) = &self.role else { return None };
        if !cx.group().may_serve(self.view.as_deref(), cx.now) {
            return None;
        }
        let Some(entry) = table.get(&key(name)) else { return Some(LockStatus::default()) };
        let mut holders: Vec<&Holder> = entry.holders.iter().collect();
        holders.sort_by_key(|h| h.token);
        let describe = |h: &Holder| LockHolder {
            member: h.requester.0,
            token: h.token,
            known_for: cx.now.since(h.since),
            inherited: h.inherited,
        };
        Some(LockStatus {
            holders: holders.into_iter().take(MAX_LISTED_HOLDERS).map(describe).collect(),
            held: entry.holders.len() as u32,
            waiting: entry.queue.len() as u32,
        })
    }

    /// Handles the report of the locks that `from` holds and waits for in this view.
    fn claims(&mut self, from: Uuid, list: Vec<Claim>, cx: &mut Cx<'_>) {
        match &mut self.role {
            Role::None => {}
            // The client repeated its claims because it has not received `Ready`, so send that
            // again.
            Role::Active(_) => self.send(from, LockMessage::Ready, cx),
            Role::Collecting { missing, claims } => {
                let Some(at) = missing.iter().position(|m| *m == from) else { return };
                missing.swap_remove(at);
                claims.extend(list.into_iter().map(|c| (from, c)));
                #[cfg(feature = "mutants")]
                if cx.mutant(crate::stack::mutants::Mutant::ClaimsNotAwaited) {
                    missing.clear();
                }
                if missing.is_empty() {
                    let claims = core::mem::take(claims);
                    self.build_table(claims, cx);
                }
            }
        }
    }

    /// Builds the lock table once all members have reported their claims.
    fn build_table(&mut self, mut claims: Vec<(Uuid, Claim)>, cx: &mut Cx<'_>) {
        let Some(view) = self.view.clone() else { return };
        self.role = Role::Active(BTreeMap::new());
        // Enter held locks first, highest fencing token first. If two members claim the same lock,
        // the later grant thus wins, because the server that made it knew that the previous holder
        // was gone. Waiters with a queue position follow, then all others.
        let rank = |m: Uuid| view.rank(m).unwrap_or(usize::MAX);
        claims.sort_by_key(|(from, c)| match c.state {
            ClaimState::Held { token } => (0, u64::MAX - token, rank(*from), c.request_id),
            ClaimState::Waiting { queue_position: Some(queue_position) } => {
                (1, queue_position, rank(*from), c.request_id)
            }
            ClaimState::Waiting { queue_position: None } | ClaimState::NoWait => {
                (2, 0, rank(*from), c.request_id)
            }
        });
        for m in view.members.iter().copied().filter(|m| capabilities::locks(*m)) {
            self.send(m, LockMessage::Ready, cx);
        }
        for (from, claim) in claims {
            self.acquire(from, claim, cx);
        }
        self.granted_at.clear();
        self.grant_waiters(cx);
    }

    /// Returns whether a grant is pending because the view is not known to be primary.
    pub(super) fn is_waiting(&self) -> bool {
        let Role::Active(table) = &self.role else { return false };
        table.values().any(|e| !e.queue.is_empty() && e.holders.len() < e.permits as usize)
    }

    /// Assigns the next fencing token or queue position.
    fn next(&mut self) -> u64 {
        self.last_assigned += 1;
        self.last_assigned
    }

    /// Enters a claim in the table, as a holder or a waiter.
    fn acquire(&mut self, from: Uuid, claim: Claim, cx: &mut Cx<'_>) {
        let Claim { request_id, name, state } = claim;
        let permits = name.permits.unwrap_or(1);
        let position = match state {
            ClaimState::Waiting { queue_position: Some(queue_position) } => queue_position,
            ClaimState::Held { token } => token,
            ClaimState::Waiting { queue_position: None } | ClaimState::NoWait => self.next(),
        };
        // Fencing tokens and queue positions assigned from now on must exceed the claimed one, so
        // raise the counter to it. The counter is raised at most to the middle of this view's
        // range, so that a very high claim cannot use up the range.
        let highest_of_view =
            ((self.last_assigned >> VIEW_SHIFT) << VIEW_SHIFT) | u64::from(u32::MAX >> 1);
        self.last_assigned = self.last_assigned.max(position.min(highest_of_view));
        let Role::Active(table) = &mut self.role else { return };
        let entry = table.entry(key(&name)).or_insert_with(|| Entry {
            permits,
            holders: Vec::new(),
            queue: BTreeMap::new(),
        });
        if entry.permits != permits {
            let permits = entry.permits;
            let content = match state {
                ClaimState::Held { .. } => LockMessage::Lost(request_id),
                ClaimState::Waiting { .. } | ClaimState::NoWait => {
                    LockMessage::PermitMismatch { request_id, permits }
                }
            };
            return self.send(from, content, cx);
        }
        let requester = (from, request_id);
        match state {
            ClaimState::Held { token } if entry.holders.len() < permits as usize => {
                let own = self.granted_at.get(&token).copied();
                let (since, inherited) = (own.unwrap_or(cx.now), own.is_none());
                entry.holders.push(Holder { token, requester, since, inherited });
            }
            ClaimState::Held { .. } => {
                self.conflicts += 1;
                self.send(from, LockMessage::Lost(request_id), cx);
            }
            ClaimState::Waiting { .. } | ClaimState::NoWait => {
                let no_wait = state == ClaimState::NoWait;
                let free = (position..).find(|p| !entry.queue.contains_key(p)).unwrap_or(position);
                entry.queue.insert(free, Waiter { requester, no_wait });
                if state == (ClaimState::Waiting { queue_position: None }) {
                    self.send(from, LockMessage::Queued { request_id, queue_position: free }, cx);
                }
            }
        }
    }

    /// Grants free locks and permits in queue order.
    pub(super) fn grant_waiters(&mut self, cx: &mut Cx<'_>) {
        if !cx.group().may_serve(self.view.as_deref(), cx.now) {
            return;
        }
        let Role::Active(table) = &mut self.role else { return };
        let mut replies = Vec::new();
        for entry in table.values_mut() {
            while entry.holders.len() < entry.permits as usize
                && let Some((_, waiter)) = entry.queue.pop_first()
            {
                self.last_assigned += 1;
                self.granted += 1;
                entry.holders.push(Holder {
                    token: self.last_assigned,
                    requester: waiter.requester,
                    since: cx.now,
                    inherited: false,
                });
                let (to, request_id) = waiter.requester;
                replies.push((to, LockMessage::Granted { request_id, token: self.last_assigned }));
            }
            entry.queue.retain(|_, w| {
                if w.no_wait {
                    replies.push((w.requester.0, LockMessage::Busy(w.requester.1)));
                }
                !w.no_wait
            });
        }
        table.retain(|_, e| !e.holders.is_empty() || !e.queue.is_empty());
        for (to, content) in replies {
            self.send(to, content, cx);
        }
    }
}

/// Removes `requester` from all holders and queues.
fn release(table: &mut BTreeMap<Key, Entry>, requester: Requester) {
    for entry in table.values_mut() {
        entry.holders.retain(|h| h.requester != requester);
        entry.queue.retain(|_, w| w.requester != requester);
    }
    table.retain(|_, e| !e.holders.is_empty() || !e.queue.is_empty());
}
