//! The receive side of flow control: counts incoming messages, grants credit for consumed bytes,
//! and handles credit requests.
//!
//! Consumption is reported through each message's [receipt]. An account that was reset ignores
//! older receipts. While a reader awaits an operation, it consumes nothing, so requests
//! are granted as [overdraft]. A request that proves that credit was lost is granted in full, which
//! resynchronises the account.
//!
//! [overdraft]: crate::protocols::flow::credits
//! [receipt]: crate::Receipt

use super::control::{EXPEDITED, FlowControl, RESYNC};
use super::credits::{Account, AckState};
use crate::stack::query::{WindowGauge, WindowKind};
use crate::types::capabilities;
use crate::wire::header::FcHeader;
use crate::wire::{Body, Flags, Header, ProtId};
use crate::{
    Batch, Consumed, Cx, DropReason, Mark, Message, Mutant, Pool, Query, Receipt, Trace, Uuid, wire,
};
use alloc::vec::Vec;

impl FlowControl {
    pub(super) fn receive_batch(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        if batch.may_have(self.id) {
            self.handle_credit_messages(batch, cx);
        }
        if batch.multicast == (self.pool == Pool::Multicast) {
            self.count(batch, cx);
        }
    }

    /// Attaches a receipt to every message that its sender was charged for.
    fn count(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let (src, now, pool) = (batch.src, cx.now, self.pool);
        let Some(account) = self.accounts.get_mut(&src) else { return };
        let mut control_bytes = 0;
        let has_controls = batch.may_have(ProtId::MFC) || batch.may_have(ProtId::UFC);
        for m in batch.messages_mut() {
            let length = m.wire.length() as u64;
            if m.has(Flags::NO_FC) || (has_controls && FlowControl::is_exempt(m)) {
                // A JGroups sender's UFC charges the credit messages of the MFC above it, so their
                // bytes must be granted back, although the application never consumes them.
                let charged = !capabilities::is_rgroups(src) && !m.has(Flags::NO_FC);
                if charged {
                    control_bytes += length;
                }
                continue;
            }
            let cost = account.cost(length);
            if cost == 0 {
                continue;
            }
            account.incoming.arrived(cost);
            cx.trace(|| Trace::Counted { from: src, pool, bytes: length });
            let bytes = u32::try_from(cost).unwrap_or(u32::MAX);
            m.receipt = Receipt { pool, epoch: account.epoch, bytes, ..m.receipt };
        }
        if control_bytes > 0 {
            account.incoming.arrived(control_bytes);
            let grant = account.incoming.consumed(control_bytes, now, &self.settings.limits);
            self.grant_and_resume(src, grant, cx);
        }
        self.grant_on_arrival(src, cx);
    }

    /// If a local operation is waiting, grants a pending request of `src` as overdraft, which the
    /// data that has just arrived may allow.
    pub(super) fn grant_on_arrival(&mut self, src: Uuid, cx: &mut Cx<'_>) {
        if cx.group().calls_pending {
            self.overdraw(src, cx);
        }
    }

    pub(super) fn handle_consumed(&mut self, consumed: &Consumed, cx: &mut Cx<'_>) {
        if consumed.pool != self.pool {
            return;
        }
        let Some(account) = self.accounts.get_mut(&consumed.from) else { return };
        if account.epoch != consumed.epoch {
            return;
        }
        let grant = account.incoming.consumed(consumed.bytes, cx.now, &self.settings.limits);
        self.grant_and_resume(consumed.from, grant, cx);
    }

    /// Grants all pending requests, including this member's own, as overdraft. Called when a local
    /// operation starts waiting.
    pub(super) fn overdraw_all(&mut self, cx: &mut Cx<'_>) {
        let requesting = self.accounts.iter().filter(|(_, a)| a.incoming.is_requested());
        for m in requesting.map(|(m, _)| *m).collect::<Vec<_>>() {
            self.overdraw(m, cx);
        }
    }

    /// Restarts the timeout of each waiting sender that excludes slow members.
    pub(super) fn show_progress(&mut self, cx: &mut Cx<'_>) {
        let senders = self.accounts.keys().filter(|m| capabilities::excludes_slow_members(**m));
        for sender in senders.copied().collect::<Vec<_>>() {
            let Some(account) = self.accounts.get_mut(&sender) else { continue };
            let grant = account.incoming.minimal_grant(cx.now, &self.settings.limits);
            self.grant_and_resume(sender, grant, cx);
        }
    }

    fn overdraw(&mut self, m: Uuid, cx: &mut Cx<'_>) {
        let Some(a) = self.accounts.get_mut(&m) else { return };
        let grant = a.incoming.overdraw_pending(cx.now, &self.settings.limits);
        self.grant_and_resume(m, grant, cx);
    }

    /// Grants `amount` to `m`. If that is this member, sends the messages that waited for it.
    #[inline]
    fn grant_and_resume(&mut self, m: Uuid, amount: Option<u64>, cx: &mut Cx<'_>) {
        if self.grant(m, amount, cx) {
            self.send_queued(self.queue_of(m), cx);
        }
    }

    /// Grants credit to `m`. Returns true if `m` is this member, which is credited immediately.
    pub(super) fn grant(&mut self, m: Uuid, amount: Option<u64>, cx: &mut Cx<'_>) -> bool {
        let Some(bytes) = amount else { return false };
        cx.trace(|| Trace::Granted { to: m, pool: self.pool, bytes });
        self.counters.grants_sent += 1;
        if m == cx.local() {
            self.credit(m, bytes, cx);
            return true;
        }
        if let Some(a) = self.accounts.get_mut(&m) {
            a.incoming.grants = AckState::SeqnoUnknown;
        }
        self.send_control(m, FcHeader::Replenish, bytes, EXPEDITED, cx);
        if cx.mutant(Mutant::CreditsGrantedTwice) {
            self.send_control(m, FcHeader::Replenish, bytes, EXPEDITED, cx);
        }
        false
    }

    fn credit(&mut self, from: Uuid, bytes: u64, cx: &mut Cx<'_>) {
        cx.trace(|| Trace::Credited { from, pool: self.pool, bytes });
        self.counters.grants_received += 1;
        cx.inner.grants_received += 1;
        if let Some(a) = self.accounts.get_mut(&from) {
            a.outgoing.credit(bytes, &self.settings.limits);
        }
        if let Some(d) = &mut self.slow_receivers {
            d.restart(from, cx.now);
        }
    }

    /// Requests credit from `m`. Returns true if `m` is this member and granted some.
    pub(super) fn request_credit(
        &mut self,
        m: Uuid,
        bytes: u64,
        flags: Flags,
        cx: &mut Cx<'_>,
    ) -> bool {
        cx.trace(|| Trace::CreditRequested { of: m, pool: self.pool, bytes });
        self.counters.requests_sent += 1;
        if m == cx.local() {
            return self.handle_request(m, bytes, cx);
        }
        if let Some(a) = self.accounts.get_mut(&m) {
            a.requests = AckState::SeqnoUnknown;
        }
        self.send_control(m, FcHeader::CreditRequest, bytes, flags, cx);
        false
    }

    fn handle_request(&mut self, from: Uuid, bytes: u64, cx: &mut Cx<'_>) -> bool {
        let ahead = cx.group().calls_pending;
        self.poll_grants(from, cx);
        let Some(a) = self.accounts.get_mut(&from) else { return false };
        let limits = &self.settings.limits;
        let consumed = a.incoming.requested(bytes, cx.now, limits);
        let ahead = if ahead { a.incoming.overdraw_pending(cx.now, limits) } else { None };
        self.await_resync(from, cx);
        let total = consumed.unwrap_or(0) + ahead.unwrap_or(0);
        self.grant(from, (total > 0).then_some(total), cx)
    }

    /// Arms the timer for the time at which a pending request may prove a lost grant.
    fn await_resync(&mut self, from: Uuid, cx: &mut Cx<'_>) {
        let Some(at) = self.accounts.get(&from).and_then(|a| a.incoming.resync_at()) else {
            return;
        };
        cx.arm_by(RESYNC, at);
    }

    pub(super) fn resynchronise(&mut self, cx: &mut Cx<'_>) {
        let due = |a: &Account| a.incoming.resync_at().is_some_and(|at| at <= cx.now);
        let due: Vec<Uuid> =
            self.accounts.iter().filter(|(_, a)| due(a)).map(|(m, _)| *m).collect();
        for m in due {
            self.poll_grants(m, cx);
            let gap = self.has_undelivered(m, cx);
            let Some(a) = self.accounts.get_mut(&m) else { continue };
            if !a.incoming.confirms_lost_credit(gap, cx.now) {
                continue;
            }
            let grant = a.incoming.resynchronise(cx.now);
            self.grant_and_resume(m, grant, cx);
        }
        let next = self.accounts.values().filter_map(|a| a.incoming.resync_at()).min();
        if let Some(at) = next {
            cx.arm(RESYNC, at);
        }
    }

    /// Checks whether `m` has acknowledged the grants in flight.
    fn poll_grants(&mut self, m: Uuid, cx: &Cx<'_>) {
        let Some(a) = self.accounts.get_mut(&m) else { return };
        if a.incoming.grants == AckState::Acknowledged {
            return;
        }
        a.incoming.grants.poll(connection(m, cx));
    }

    /// Returns whether messages of `from` are still held below this layer by a gap or a view
    /// change. Such messages explain why `from` lacks credit, so its request then proves no loss.
    ///
    /// Fragments in reassembly are deliberately ignored. Those whose credit has not been returned
    /// already count as unconsumed, and waiting for the message to complete would block
    /// indefinitely if the sender lacks credit for the rest of it.
    fn has_undelivered(&self, from: Uuid, cx: &Cx<'_>) -> bool {
        let kind = match self.pool {
            Pool::Unicast => WindowKind::UnicastReceive,
            Pool::Multicast | Pool::Exempt | Pool::Ordered | Pool::Direct => {
                // GMS defers the multicasts that follow a pending view. With view synchrony, reliable
                // multicast holds them instead, and releases them only after the view is installed.
                if cx.group().pending_view.is_some() || are_multicasts_held(cx) {
                    cx.mark_if(Mark::CreditRequestDuringPendingView, || !are_multicasts_held(cx));
                    return true;
                }
                WindowKind::Multicast
            }
        };
        windows(cx).any(|w| w.peer == from && w.kind == kind && w.known > w.delivered)
    }

    /// Sends a credit message. Its body is a long, and it is never charged.
    fn send_control(
        &mut self,
        to: Uuid,
        kind: FcHeader,
        bytes: u64,
        flags: Flags,
        cx: &mut Cx<'_>,
    ) {
        let amount = i64::try_from(bytes).unwrap_or(i64::MAX);
        let msg = wire::Message::unicast(to, Body::Long(amount))
            .with_flags(flags)
            .with_header(self.id, Header::Fc(kind));
        cx.send_down(msg);
    }

    #[inline(never)]
    fn handle_credit_messages(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let from = batch.src;
        let mut taken: Vec<(FcHeader, i64)> = Vec::new();
        let id = self.id;
        batch.retain(|m: &mut Message| {
            let Some(header) = m.headers.get(id) else { return true };
            match (header, &m.wire.body) {
                (Header::Fc(kind), Body::Long(n)) if *n > 0 => taken.push((*kind, *n)),
                _ => cx.drop_from_peer(DropReason::Malformed, Some(from)),
            }
            false
        });
        for (kind, n) in taken {
            if !self.accounts.contains_key(&from) {
                cx.drop_from_peer(DropReason::NotAMember, Some(from));
                continue;
            }
            match kind {
                FcHeader::Replenish => {
                    self.credit(from, n.unsigned_abs(), cx);
                    self.send_queued(self.queue_of(from), cx);
                }
                FcHeader::CreditRequest => {
                    self.counters.requests_received += 1;
                    self.handle_request(from, n.unsigned_abs(), cx);
                }
            }
        }
    }
}

/// Returns whether this member's admitted multicasts, and those received from others, are held for
/// a view change.
pub(super) fn are_multicasts_held(cx: &Cx<'_>) -> bool {
    cx.ask_below(|reply| Query::MulticastsBlocked(reply)).unwrap_or(false)
}

/// Returns the highest acknowledged and the highest sent seqno of the connection to `m`.
pub(super) fn connection(m: Uuid, cx: &Cx<'_>) -> Option<(i64, i64)> {
    let window = windows(cx).find(|w| w.peer == m && w.kind == WindowKind::UnicastSend);
    window.map(|w| (w.delivered, w.received))
}

fn windows(cx: &Cx<'_>) -> impl Iterator<Item = WindowGauge> + use<> {
    let lists = cx.ask_all_below(|reply| Query::Windows(reply)).into_iter();
    lists.flatten()
}
