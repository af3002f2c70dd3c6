//! Tells a slow transfer from a stalled one during [tail repair](super).
//!
//! The messages that precede a view can take longer to cross a slow link than any timeout of the repair.
//! The timeouts therefore count from the last *progress*, which is the arrival of such a message. A member
//! that still lacks some is *catching up*. It sends empty reports to the members that wait for it, which
//! count as progress there.
//!
//! A trickle of messages would prolong a view change for as long as the backlog lasts. A member therefore
//! also stops waiting if its link is *starved*, which means that the messages arrive below a minimum rate.

use super::super::ReliableMulticast;
use super::decision::Arrivals;
use super::{ActiveRepair, PEER_TIMEOUT, Repair, decision, messages};
use crate::types::capabilities::repairs_tails;
use crate::wire::envelope::repair::{DeliverySet, Report};
use crate::{Cx, Duration, Mark, Query, Time, Uuid, VecMap, ViewId};
use alloc::vec::Vec;

/// How many empty reports a member sends per timeout. All but one of them may be lost.
const EMPTY_REPORTS_PER_TIMEOUT: u32 = 10;

/// The bytes of missing messages that must arrive per [period](ActiveRepair::starvation_period). With the
/// default period, that is 50 kB/s.
const MIN_BYTES_PER_PERIOD: u64 = 750_000;
/// The period in a view change that is not synchronous.
const DEFAULT_STARVATION_PERIOD: Duration = Duration::from_secs(15);

/// The progress of one repair.
#[derive(Debug)]
pub(super) struct Progress {
    /// When the repair began or last made progress.
    pub(super) at: Time,
    /// The senders of which decided messages have been missing.
    senders: VecMap<Uuid, SenderProgress>,
    /// Present while messages are missing.
    period: Option<Period>,
    /// When this member last sent empty reports, or began the repair.
    announced_at: Time,
}

#[derive(Debug)]
struct SenderProgress {
    /// The number of missing messages at the last check.
    missing: i64,
    /// The lowest such number so far. Only a new low is progress, so differing decisions of several deciders
    /// cannot prolong the repair without end.
    fewest_missing: i64,
}

/// The time in which the next [`MIN_BYTES_PER_PERIOD`] must arrive.
#[derive(Debug)]
struct Period {
    since: Time,
    /// The bytes of decided messages that had arrived by then.
    bytes: u64,
}

impl Progress {
    pub(super) fn new(now: Time) -> Self {
        Self { at: now, senders: VecMap::new(), period: None, announced_at: now }
    }

    fn record(&mut self, arrivals: &[(Uuid, Arrivals)], now: Time) {
        for (sender, of_sender) in arrivals {
            self.record_missing(*sender, of_sender.missing, now);
        }
        let bytes = arrivals.iter().map(|(_, of_sender)| of_sender.bytes).sum();
        if arrivals.iter().all(|(_, of_sender)| of_sender.missing == 0) {
            self.period = None;
        } else if self.period.as_ref().is_none_or(|p| bytes >= p.bytes + MIN_BYTES_PER_PERIOD) {
            self.period = Some(Period { since: now, bytes });
        }
    }

    fn record_missing(&mut self, sender: Uuid, missing: i64, now: Time) {
        let lowest = SenderProgress { missing, fewest_missing: missing };
        match self.senders.get_mut(&sender) {
            Some(known) if missing < known.fewest_missing => {
                *known = lowest;
                self.at = now;
            }
            Some(known) => known.missing = missing,
            None if missing > 0 => {
                self.senders.insert(sender, lowest);
            }
            None => {}
        }
    }
}

impl ActiveRepair {
    /// Returns how long the repair waits for an unresponsive member.
    pub(super) fn timeout(&self) -> Duration {
        self.synchrony.as_ref().map_or(PEER_TIMEOUT, |synchrony| synchrony.timeout)
    }

    /// Returns the time over which the rate of arrivals is measured.
    fn starvation_period(&self) -> Duration {
        self.synchrony.as_ref().map_or(DEFAULT_STARVATION_PERIOD, |synchrony| synchrony.timeout * 3)
    }

    /// Returns whether the missing messages arrive too slowly to wait for them.
    pub(super) fn is_starved(&self, now: Time) -> bool {
        self.progress.period.as_ref().is_some_and(|p| now >= p.since + self.starvation_period())
    }

    /// Returns the survivors of which decided messages were missing at the last check.
    pub(super) fn awaited_senders(&self) -> impl Iterator<Item = Uuid> {
        let senders = self.progress.senders.iter();
        let awaited = senders.filter(|(m, sender)| sender.missing > 0 && !self.decides_on(**m));
        awaited.map(|(m, _)| *m)
    }

    /// Returns whether missing messages of `sender` are probably on their way. On a slow link, one frame or the
    /// sender's turn among others can take longer than the timeout. Its heartbeats do not wait for either.
    pub(super) fn is_receiving_from(&self, sender: Uuid, cx: &Cx<'_>) -> bool {
        let is_recent = |at: Time| cx.running_time().since(at) < self.timeout();
        self.awaited_senders().any(|m| m == sender)
            && cx.ask_below(|reply| Query::LastSeen(sender, reply)).is_some_and(is_recent)
    }

    /// Returns whether the messages that were requested at `requested_at` may still be queued on a
    /// connection. It would queue them again for each further request, which UDP does not.
    pub(super) fn awaits_queued_messages(&self, requested_at: Time, cx: &Cx<'_>) -> bool {
        cx.has_connections() && cx.now < requested_at.max(self.progress.at) + self.timeout() / 2
    }
}

impl Repair {
    /// Handles an empty report: `member` is catching up on the messages before `view`.
    ///
    /// That counts as progress only if this member has installed `view`, or needs the decision of
    /// `member`. Two members that are stuck therefore cannot keep each other waiting.
    pub(super) fn wait_for_slow_member(&mut self, member: Uuid, view: ViewId, cx: &Cx<'_>) {
        let Some(active) = &mut self.active else { return };
        let waits = if view == active.view.id {
            active.decided.is_none() && active.rank(member) == 0
        } else {
            let is_installed = cx.group().view.as_ref().is_some_and(|ours| ours.id == view);
            is_installed && active.synchrony.is_some() && active.view.contains(member)
        };
        if waits {
            active.progress.at = cx.now;
        }
    }
}

impl ReliableMulticast {
    /// Records whether a missing message has arrived since the last call.
    pub(super) fn check_progress(&mut self, now: Time) {
        let count_arrivals = |(sender, delivery_set): &(Uuid, DeliverySet)| {
            let live = self.senders.get(sender).map(|s| &s.window);
            let window = live.or(self.repair.window(*sender))?;
            Some((*sender, decision::count_arrivals(window, delivery_set)))
        };
        let delivery_sets = self.repair.decided().into_iter().flatten().chain(self.planned_sets());
        let arrivals: Vec<(Uuid, Arrivals)> = delivery_sets.filter_map(count_arrivals).collect();
        if let Some(active) = &mut self.repair.active {
            active.progress.record(&arrivals, now);
        }
    }

    /// Sends empty reports to the members that wait for this one, if it has made progress since the last ones
    /// or is [receiving](ActiveRepair::is_receiving_from) a message.
    ///
    /// All survivors wait for the decider. In a synchronous change, the decider waits for the others in turn
    /// before it creates the next view. If that view already waits behind a merged one, all members wait for
    /// this one. It then reports even without progress, because its exclusion would lose the missing messages.
    pub(super) fn report_catching_up(&mut self, cx: &mut Cx<'_>) {
        let Some(active) = &mut self.repair.active else { return };
        let is_overtaken = active.synchrony.as_ref().is_some_and(|s| s.is_overtaken());
        let Progress { at, announced_at, .. } = active.progress;
        let is_due = cx.now >= announced_at + active.timeout() / EMPTY_REPORTS_PER_TIMEOUT;
        let is_receiving = || active.awaited_senders().any(|m| active.is_receiving_from(m, cx));
        if !is_due || !(at > announced_at || is_overtaken || is_receiving()) {
            return;
        }
        active.progress.announced_at = cx.now;
        let local = cx.local();
        let waiting = match active.survivors.first() {
            _ if is_overtaken => &active.view.members[..],
            Some(decider) if *decider == local => &active.survivors[..],
            Some(decider) if active.synchrony.is_some() => core::slice::from_ref(decider),
            Some(_) | None => &[],
        };
        for &member in waiting.iter().filter(|m| **m != local && repairs_tails(**m)) {
            cx.mark(Mark::CatchingUpReported);
            cx.send_urgent(messages::report(member, active.view.id, &Report::default()));
        }
    }
}
