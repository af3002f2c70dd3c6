//! The send and receive sides of a credit account with one peer in one pool.
//!
//! Invariant: the sender's `balance`, the bytes in flight, and the receiver's unconsumed and
//! ungranted bytes add up to the maximum credit plus the overdraft. This module sends nothing: its
//! methods return the amount to request or grant, and the layer sends the message.
//!
//! The *overdraft* is credit granted ahead of consumption while a reader awaits an operation, so
//! that receive loops that await each other's responses do not deadlock.

use crate::Time;
use core::time::Duration;

/// Minimum cost of a message between two rgroups members, in bytes, so that a flood of empty
/// messages is bounded too. With a JGroups member, the cost is the payload length.
pub(crate) const MIN_MESSAGE_COST: u64 = 128;

/// The parameters that all accounts of a layer share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CreditLimits {
    /// Credit of a new account, in bytes.
    pub(super) max: u64,
    /// The sender's remaining credit, in bytes, at which a receiver grants again.
    pub(super) min: u64,
    /// Whether credit requests are granted unconditionally, as in JGroups.
    pub(super) lenient: bool,
}

impl CreditLimits {
    /// Returns the number of consumed bytes at which a receiver grants without a request.
    fn threshold(&self) -> u64 {
        self.max.saturating_sub(self.min).max(1)
    }
}

/// Both sides of the account with one peer.
#[derive(Debug)]
pub(super) struct Account {
    /// The incarnation of the account. Receipts of an earlier one return no credit.
    pub(super) epoch: u32,
    /// Minimum cost of a message on this account, in bytes: [`MIN_MESSAGE_COST`] or 0.
    min_cost: u64,
    /// The send side.
    pub(super) outgoing: Outgoing,
    /// The receive side.
    pub(super) incoming: Incoming,
    /// Whether the peer has acknowledged this member's credit requests.
    pub(super) requests: AckState,
}

impl Account {
    /// Creates an account with full credit. `both_rgroups` is true if both ends are rgroups
    /// members.
    pub(super) fn new(limits: &CreditLimits, epoch: u32, both_rgroups: bool) -> Self {
        let threshold_floor = if both_rgroups { limits.threshold() / 4 } else { 0 };
        Self {
            epoch,
            requests: AckState::Acknowledged,
            min_cost: if both_rgroups { MIN_MESSAGE_COST } else { 0 },
            outgoing: Outgoing {
                balance: limits.max,
                grants_unconditionally: !both_rgroups,
                min_eager_request: threshold_floor,
                ..Outgoing::default()
            },
            incoming: Incoming { threshold_floor, ..Incoming::default() },
        }
    }

    /// Resets the state learned from requests when the account continues in a new view.
    pub(super) fn enter_view(&mut self) {
        self.outgoing.requests_eagerly = false;
        self.outgoing.refilled_at = 0;
        self.incoming.learned_threshold = None;
    }

    /// Returns the cost of a message with `length` bytes of payload.
    pub(super) fn cost(&self, length: u64) -> u64 {
        length.max(self.min_cost)
    }
}

/// The send side of an account.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    /// Unused credit, in bytes.
    balance: u64,
    /// Total cost of all messages sent.
    charged: u64,
    /// The value of `charged` at the last [refill](Outgoing::request).
    refilled_at: u64,
    /// Bytes requested and not yet granted; 0 if no request is pending.
    requested_bytes: u64,
    /// Set once a request was granted in full, which suggests that the peer does not grant soon
    /// enough without being asked. Credit is then requested as soon as a message blocks, without
    /// waiting for `max_block_time`.
    requests_eagerly: bool,
    /// The least that an eager request asks for. Requests for single messages would be repeated with
    /// every member in every round trip.
    min_eager_request: u64,
    /// Set for a JGroups peer, which grants any requested amount regardless of consumption.
    grants_unconditionally: bool,
}

impl Outgoing {
    /// Returns the unused credit.
    pub(super) fn balance(&self) -> u64 {
        self.balance
    }

    /// Charges an outgoing message. Panics if the balance is insufficient.
    pub(super) fn spend(&mut self, cost: u64) {
        assert!(self.balance >= cost, "message cost {cost} exceeds the balance {}", self.balance);
        self.balance -= cost;
        self.charged += cost;
    }

    /// Requests credit from an rgroups peer as soon as a message blocks, and only as much as it needs,
    /// because a stalled route may hold the rest.
    pub(super) fn request_eagerly(&mut self) {
        self.min_eager_request = 0;
        self.requests_eagerly |= !self.grants_unconditionally;
    }

    /// Returns whether a credit request is pending.
    pub(super) fn has_pending_request(&self) -> bool {
        self.requested_bytes > 0
    }

    /// Returns the total cost of the messages sent since the account was opened.
    pub(super) fn charged(&self) -> u64 {
        self.charged
    }

    /// Adds a grant. The balance is capped at the maximum, even if grants are duplicated.
    pub(super) fn credit(&mut self, amount: u64, limits: &CreditLimits) {
        self.balance = self.balance.saturating_add(amount).min(limits.max);
        if self.grants_unconditionally && amount > limits.max.max(self.requested_bytes) {
            // This grant answers no request. The peer's grant threshold exceeds this sender's
            // credit, and was reached only because a request overtook data.
            return;
        }
        if self.requested_bytes > 0 {
            self.requested_bytes = self.requested_bytes.saturating_sub(amount);
            self.requests_eagerly |= self.requested_bytes == 0;
        } else if self.grants_unconditionally {
            // The peer granted without a request, so this sender's traffic does reach the peer's
            // grant threshold, and early requests are no longer needed.
            self.requests_eagerly = false;
        }
    }

    /// Returns the amount to request now, if any, and whether it is a refill. `need` is the cost of
    /// the messages at the front of the send queue.
    ///
    /// A *refill* is an eager request to a JGroups peer, for the bytes charged since the previous
    /// refill. That peer grants any amount, so asking for the same bytes twice would defeat flow control.
    ///
    /// `due` means that `max_block_time` has elapsed. Before that, a request is sent only if the
    /// peer is not expected to grant without one: either this sender has too much credit left for
    /// the peer's grant threshold to be reached, or the peer has needed a request before.
    pub(super) fn request(
        &mut self,
        need: u64,
        due: bool,
        limits: &CreditLimits,
    ) -> Option<(u64, bool)> {
        let shortfall = need.checked_sub(self.balance).filter(|n| *n > 0)?;
        let below_grant_threshold = self.balance > limits.min;
        let used = limits.max - self.balance;
        let is_first = self.requested_bytes == 0;
        let is_refill = self.grants_unconditionally && self.requests_eagerly && is_first;
        let refill = is_refill.then(|| used.min(self.charged - self.refilled_at));
        let is_eager = self.requests_eagerly && refill.is_none_or(|bytes| bytes >= shortfall);
        let at_once = is_first && (is_eager || below_grant_threshold);
        if !(due || at_once) {
            return None;
        }
        let least = if due || below_grant_threshold { 0 } else { self.min_eager_request };
        if is_refill {
            self.refilled_at = self.charged;
        }
        self.requested_bytes = refill.unwrap_or(least).max(shortfall);
        Some((self.requested_bytes, is_refill))
    }
}

/// The receive side of an account.
#[derive(Debug, Default)]
pub(super) struct Incoming {
    /// Bytes received and not yet consumed by the application.
    unconsumed: u64,
    /// Bytes consumed and not yet granted back.
    ungranted: u64,
    /// Bytes granted ahead of consumption and not yet repaid.
    overdraft: u64,
    pending: Option<PendingRequest>,
    /// A lower grant threshold, learned from a request.
    learned_threshold: Option<u64>,
    /// The lower bound of `learned_threshold`. A request that overtakes data understates its sender's
    /// credit, and would lead to a grant per message (silly window syndrome, RFC 813). There is no
    /// bound for a JGroups sender, which would wait `max_block_time` between its requests.
    threshold_floor: u64,
    pub(super) last_grant: Option<Time>,
    /// Whether the peer has acknowledged this member's grants.
    pub(super) grants: AckState,
}

/// A credit request that has not been granted in full.
#[derive(Clone, Copy, Debug)]
struct PendingRequest {
    /// Requested bytes that have not been granted yet.
    remaining: u64,
    /// Whether a part of the request was granted. The remainder is then granted in one piece, once
    /// that many bytes or the grant threshold have been consumed.
    partly_granted: bool,
    evidence: LossEvidence,
}

/// Whether a credit request proves that credit was lost, so that the sender has less than this
/// receiver assumes.
///
/// A request from a sender with no unconsumed data here has two harmless explanations: a grant was
/// still on its way to the sender, or the request overtook data. It proves a loss only if both are
/// ruled out: no grant is in flight or was sent in the preceding [`QUIET_PERIOD`], and no data
/// arrives in the following [`QUIET_PERIOD`].
#[derive(Clone, Copy, Debug)]
enum LossEvidence {
    /// The request is no evidence of lost credit.
    Inconclusive,
    /// The peer has not acknowledged a grant. The request is checked again at this time.
    GrantInFlight(Time),
    /// The request becomes proof at this time, unless data arrives or credit is granted first.
    ConfirmedAt(Time),
}

/// The time without grants before a request, and without data after it, that is needed to conclude
/// that credit was lost. It equals the longest default interval between retransmission requests.
const QUIET_PERIOD: Duration = Duration::from_secs(1);

/// The interval at which an inconclusive request is checked again.
const RECHECK: Duration = Duration::from_millis(500);

/// Tracks whether the peer has acknowledged the grants, or the credit requests, that this member
/// sent to it. A one-way partition can delay them for as long as it lasts. While a grant is
/// delayed, the peer keeps requesting that credit, which must not be mistaken for a loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum AckState {
    /// The peer has acknowledged all of them.
    #[default]
    Acknowledged,
    /// One was sent, and its seqno is not known yet.
    SeqnoUnknown,
    /// All have arrived once the peer acknowledges this seqno.
    AwaitingAck(i64),
}

impl AckState {
    /// Updates the state and returns whether all have arrived. `connection` holds the highest
    /// acknowledged and the highest sent seqno of the connection to the peer, if there is one.
    pub(super) fn poll(&mut self, connection: Option<(i64, i64)>) -> bool {
        *self = match (*self, connection) {
            (AckState::SeqnoUnknown, Some((_, sent))) => AckState::AwaitingAck(sent),
            (same, Some(_)) => same,
            // Without a connection, the messages that were in flight are lost, so there is nothing
            // left to wait for.
            (_, None) => AckState::Acknowledged,
        };
        if let (AckState::AwaitingAck(n), Some((acknowledged, sent))) = (*self, connection) {
            // If `sent < n`, the connection has been replaced.
            if acknowledged >= n || sent < n {
                *self = AckState::Acknowledged;
            }
        }
        *self == AckState::Acknowledged
    }
}

impl Incoming {
    /// Returns the bytes received and not yet consumed.
    pub(super) fn unconsumed(&self) -> u64 {
        self.unconsumed
    }

    /// Returns the bytes consumed and not yet granted back.
    pub(super) fn ungranted(&self) -> u64 {
        self.ungranted
    }

    /// Returns the bytes granted ahead of consumption and not yet repaid.
    pub(super) fn overdraft(&self) -> u64 {
        self.overdraft
    }

    /// Records the arrival of a flow-controlled message.
    pub(super) fn arrived(&mut self, cost: u64) {
        self.unconsumed += cost;
        if let Some(p) = &mut self.pending {
            p.evidence = LossEvidence::Inconclusive;
        }
    }

    /// Records consumed bytes, and returns the amount to grant now, if any.
    pub(super) fn consumed(&mut self, bytes: u64, now: Time, limits: &CreditLimits) -> Option<u64> {
        let bytes = bytes.min(self.unconsumed);
        self.unconsumed -= bytes;
        let repaid = bytes.min(self.overdraft);
        self.overdraft -= repaid;
        self.ungranted += bytes - repaid;
        let wanted = match self.pending {
            Some(p) if p.partly_granted => p.remaining.min(self.threshold(limits)),
            Some(_) => 1,
            None => self.threshold(limits),
        };
        (self.ungranted >= wanted).then(|| self.grant(0, now))
    }

    /// Handles a request for `amount` bytes, and returns the amount to grant now, if any.
    pub(super) fn requested(
        &mut self,
        amount: u64,
        now: Time,
        limits: &CreditLimits,
    ) -> Option<u64> {
        let amount = amount.min(limits.max);
        if limits.lenient {
            self.ungranted = self.ungranted.saturating_sub(amount);
            return Some(amount);
        }
        let available = self.ungranted;
        // If the sender is blocked although consuming all its data would not reach the grant
        // threshold, it has a smaller `max_credits` or a large message at the head of its queue.
        // Lower the threshold, so that it gets credit without a request next time. If the threshold
        // was reachable, the request merely came early, and the threshold stays.
        if available > 0 && available + self.unconsumed < self.threshold(limits) {
            self.learned_threshold = Some((available / 2).max(self.threshold_floor).max(1));
        }
        let crosses = self.last_grant.is_some_and(|at| now.since(at) < QUIET_PERIOD);
        let evidence = match self.pending.map(|p| p.evidence) {
            _ if self.unconsumed > 0 || crosses => LossEvidence::Inconclusive,
            // Keep the deadline, so that frequent requests do not postpone it indefinitely.
            Some(same @ (LossEvidence::ConfirmedAt(_) | LossEvidence::GrantInFlight(_))) => same,
            Some(LossEvidence::Inconclusive) | None => match self.grants {
                AckState::Acknowledged => LossEvidence::ConfirmedAt(now + QUIET_PERIOD),
                AckState::SeqnoUnknown | AckState::AwaitingAck(_) => {
                    LossEvidence::GrantInFlight(now + RECHECK)
                }
            },
        };
        self.pending = Some(PendingRequest { remaining: amount, partly_granted: false, evidence });
        (available > 0).then(|| self.grant(0, now))
    }

    /// Returns when the pending request must be checked again.
    pub(super) fn resync_at(&self) -> Option<Time> {
        match self.pending?.evidence {
            LossEvidence::Inconclusive => None,
            LossEvidence::GrantInFlight(at) | LossEvidence::ConfirmedAt(at) => Some(at),
        }
    }

    /// Returns whether the pending request proves that the two sides disagree. Call it at
    /// [`Incoming::resync_at`]. `gap` means that an earlier message of the peer is still missing.
    pub(super) fn confirms_lost_credit(&mut self, gap: bool, now: Time) -> bool {
        let arrived = self.grants == AckState::Acknowledged;
        let Some(p) = &mut self.pending else { return false };
        p.evidence = match p.evidence {
            LossEvidence::Inconclusive => LossEvidence::Inconclusive,
            _ if !arrived => LossEvidence::GrantInFlight(now + RECHECK),
            LossEvidence::GrantInFlight(_) => LossEvidence::ConfirmedAt(now + QUIET_PERIOD),
            LossEvidence::ConfirmedAt(_) if gap => LossEvidence::ConfirmedAt(now + RECHECK),
            LossEvidence::ConfirmedAt(_) => return true,
        };
        false
    }

    /// Repairs lost credit by granting the pending request in full. None of the peer's data is
    /// buffered here or in flight, so the grant cannot cause excessive buffering. Any overdraft is
    /// cancelled: the peer is blocked despite it, so it lost more credit than the overdraft gave
    /// it.
    pub(super) fn resynchronise(&mut self, now: Time) -> Option<u64> {
        let remaining = self.pending?.remaining;
        self.overdraft = 0;
        Some(self.grant(remaining, now))
    }

    /// Returns whether the sender waits for credit.
    pub(super) fn is_requested(&self) -> bool {
        self.pending.is_some()
    }

    /// Grants the pending request as overdraft. Used while a local operation is waiting.
    pub(super) fn overdraw_pending(&mut self, now: Time, limits: &CreditLimits) -> Option<u64> {
        let remaining = self.pending?.remaining;
        let ahead = self.overdraw(remaining.saturating_sub(self.ungranted), limits);
        (self.ungranted + ahead > 0).then(|| self.grant(ahead, now))
    }

    /// Grants a waiting sender the consumed bytes, or else one byte of overdraft.
    pub(super) fn minimal_grant(&mut self, now: Time, limits: &CreditLimits) -> Option<u64> {
        self.pending?;
        let ahead = self.overdraw(u64::from(self.ungranted == 0), limits);
        (self.ungranted + ahead > 0).then(|| self.grant(ahead, now))
    }

    /// Extends the overdraft by up to `shortfall` bytes, and returns the increase.
    ///
    /// The overdraft is limited to the maximum credit, and to the unconsumed data that has arrived.
    /// Data still in flight does not count. A larger grant could raise the sender's balance above
    /// the maximum; the sender would discard the excess, and that part of the overdraft could never
    /// be repaid.
    fn overdraw(&mut self, shortfall: u64, limits: &CreditLimits) -> u64 {
        let buffered = self.unconsumed.saturating_sub(self.overdraft);
        let ahead = shortfall.min(buffered).min(limits.max.saturating_sub(self.overdraft));
        self.overdraft += ahead;
        ahead
    }

    /// Records a grant of the consumed bytes plus `ahead` bytes of overdraft, and returns the sum.
    fn grant(&mut self, ahead: u64, now: Time) -> u64 {
        self.last_grant = Some(now);
        let amount = core::mem::take(&mut self.ungranted) + ahead;
        self.pending = self.pending.and_then(|p| {
            let remaining = p.remaining.saturating_sub(amount);
            (remaining > 0).then_some(PendingRequest {
                remaining,
                partly_granted: true,
                evidence: LossEvidence::Inconclusive,
            })
        });
        amount
    }

    fn threshold(&self, limits: &CreditLimits) -> u64 {
        self.learned_threshold.map_or(limits.threshold(), |l| l.min(limits.threshold()))
    }
}
