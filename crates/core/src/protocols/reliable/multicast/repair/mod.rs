//! *Tail repair*: agreement on the last multicasts (the *tail*) of each member that a view
//! excludes.
//!
//! The original sender can no longer retransmit. Before the view is installed, the *survivors*,
//! which are in both the current and the new view, therefore agree on which of its messages to
//! deliver, and retransmit them to each other.
//!
//! GMS passes down the accepted view ([`FlushEvent::Freeze`](crate::FlushEvent::Freeze)) and
//! installs it on [`FlushEvent::Repaired`](crate::FlushEvent::Repaired). In between, the windows of
//! excluded members are *frozen*: they are set aside and accept only retransmissions from
//! survivors. The first survivor in the view that supports this protocol is the *decider*. The
//! others report the messages they hold. The decider computes the union, fetches the messages it
//! lacks, and answers each report with the missing messages and the decision. The decision has one
//! [`DeliverySet`] per sender.
//!
//! Every member retains a decision and its messages until the first STABLE result in a later view,
//! so a slow member, or the successor of a failed decider, learns the same decision. A member
//! shares a decision only for views that it has installed since. In a partition, each side decides
//! separately about the members that both sides lost, and the decisions may differ. After a merge,
//! members from other subgroups are not consulted.
//!
//! Every wait is bounded. After [`PEER_TIMEOUT`] without [`progress`], the next survivor
//! replaces an unresponsive decider, and a decider proceeds without an unresponsive survivor. After
//! three times that long, or on a starved link, a member installs the view with the messages it has. Such decisions are
//! marked as not [`DeliverySet::certain`], and a member that applies one counts it and emits
//! [`Trace::FlushIncomplete`].
//!
//! [`decision`] contains the rule, [`messages`] the wire format, and [`decider`] and [`survivor`]
//! the two roles. [`synchrony`] extends the agreement to the survivors' own messages.

mod boundaries;
mod decider;
mod decision;
mod messages;
mod progress;
mod survivor;
mod synchrony;
#[cfg(test)]
mod tests;

use super::{ReliableMulticast, Sender};
use crate::types::capabilities;
use crate::wire::Flags;
pub(crate) use crate::wire::envelope::ranges::Ranges;
use crate::wire::envelope::ranges::is_after;
use crate::wire::envelope::repair::Report;
pub(crate) use crate::wire::envelope::repair::{DeliverySet, WindowSummary};
use crate::{
    AppEvent, Batch, Cx, Dir, Duration, FlushEvent, Group, Mark, Time, TimerKey, Trace, Uuid,
    VecMap, View, ViewChange, ViewId,
};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use boundaries::Boundaries;
use progress::Progress;
pub(super) use survivor::report_nothing_delivered;
use synchrony::{MulticastGate, SynchronousChange};

/// Timer that repeats reports and requests while a view is pending.
pub(super) const REPAIR: TimerKey = TimerKey(5);
/// The interval of [`REPAIR`].
const REPAIR_INTERVAL: Duration = Duration::from_millis(100);
/// A survivor that has not reported for this long may have missed the view.
const VIEW_RESEND_DELAY: Duration = Duration::from_millis(200);
/// How long to wait for an unresponsive member.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of successive deciders.
const MAX_DECIDERS: usize = 3;
/// Maximum number of remembered views for which a decision is valid.
const MAX_VIEWS: usize = 64;

/// The tail repair state.
#[derive(Debug, Default)]
pub(super) struct Repair {
    /// The windows of excluded members, retained for survivors that report late.
    frozen: VecMap<Uuid, FrozenWindow>,
    /// The repair in progress.
    active: Option<ActiveRepair>,
    /// The latest report of each member. It may concern a view that this member has not accepted
    /// yet.
    reports: VecMap<Uuid, (ViewId, Report)>,
    /// The views that this member has installed while it had frozen windows. Its decisions are
    /// valid for these views.
    installed: BTreeSet<ViewId>,
    /// Holds back multicasts during a synchronous view change.
    gate: MulticastGate,
    /// The result of the last synchronous view change: the delivery set for each survivor's
    /// messages.
    survivor_sets: Option<(ViewId, Vec<(Uuid, DeliverySet)>)>,
    /// Where each sender's multicasts begin in the last synchronous merged view.
    boundaries: Option<Boundaries>,
    pub(super) counters: Counters,
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    /// Number of repairs started.
    pub(super) runs: u64,
    /// Number of messages of excluded members received from other survivors.
    pub(super) fetched: u64,
    /// Number of messages sent in response to reports.
    pub(super) pushed: u64,
    /// Number of repairs after which members may have delivered different messages.
    pub(super) unknown: u64,
}

/// The window of an excluded member.
#[derive(Debug)]
struct FrozenWindow {
    sender: Sender,
    /// The decision on this sender, or `None` while it is undecided.
    delivery_set: Option<DeliverySet>,
}

/// A repair in progress for a pending view.
#[derive(Debug)]
struct ActiveRepair {
    view: ViewChange,
    excluded: Vec<Uuid>,
    /// The participating survivors in view order, including this member. Members that a merge
    /// brings back are not included, because they lost the excluded members in another partition
    /// and decided there.
    survivors: Vec<Uuid>,
    /// The members that a merge brings back. They may have delivered more or fewer messages than
    /// the survivors.
    reunited: Vec<Uuid>,
    /// Members that joined in a view that this member never installed, and from which a multicast
    /// has since arrived.
    early_joiners: Vec<Uuid>,
    /// Whether JGroups members survive too. Their deliveries are unknown.
    has_jgroups_survivors: bool,
    /// Present if the survivors also agree on their own messages.
    synchrony: Option<SynchronousChange>,
    /// When the repair started.
    since: Time,
    progress: Progress,
    step: RepairPhase,
    /// When GMS was last asked to resend the view to the survivors that have not reported.
    view_sent_at: Time,
    /// When this member last sent its report.
    reported_at: Option<Time>,
    /// The decided delivery sets, which are applied when their messages have arrived. In a synchronous
    /// change, they include those of the survivors.
    decided: Option<Vec<(Uuid, DeliverySet)>>,
    /// The first message that was missing when the last decision arrived.
    first_missing: Option<(Uuid, i64)>,
    /// Number of times that a decision arrived while the first missing message was still
    /// `first_missing`, that is, without progress. If it is nonzero, other survivors are asked for
    /// the messages too.
    stalled_replies: usize,
}

#[derive(Debug)]
enum RepairPhase {
    /// Reporting to the decider, or waiting for reports as the decider.
    Reporting,
    /// The decider is fetching the messages of `delivery_sets` that it lacks.
    Fetching {
        delivery_sets: Vec<(Uuid, DeliverySet)>,
        since: Time,
        /// When the messages were last requested.
        requested_at: Option<Time>,
        /// The number of requests that have brought no message. After each, the next holder is asked.
        failures: usize,
    },
}

impl ActiveRepair {
    /// Returns whether this repair decides on the tail of `m`, an excluded or reunited member.
    fn decides_on(&self, m: Uuid) -> bool {
        self.excluded.contains(&m) || self.reunited_to_decide().contains(&m)
    }

    /// Returns the reunited members whose tails are decided too. View synchrony requires the
    /// survivors to deliver the same messages from every sender, including those that these members
    /// sent before the partition.
    fn reunited_to_decide(&self) -> &[Uuid] {
        if self.synchrony.is_some() { &self.reunited } else { &[] }
    }

    /// Returns the position of `m` among the survivors.
    fn rank(&self, m: Uuid) -> usize {
        self.survivors.iter().position(|s| *s == m).unwrap_or(usize::MAX)
    }

    /// Returns the rank of the survivor that is due to decide at `now`.
    fn due_decider_rank(&self, now: Time) -> usize {
        let passed = now.since(self.progress.at).as_nanos() / PEER_TIMEOUT.as_nanos();
        usize::try_from(passed).unwrap_or(usize::MAX)
    }

    /// Returns whether `local` acts as a decider at `now`.
    fn decides(&self, local: Uuid, now: Time) -> bool {
        if self.synchrony.is_some() {
            return self.rank(local) == 0;
        }
        self.rank(local) <= self.due_decider_rank(now).min(MAX_DECIDERS - 1)
    }

    /// Returns whether `local` acts as a decider in place of the first survivor at `now`.
    fn substitutes(&self, local: Uuid, now: Time) -> bool {
        self.rank(local) > 0 && self.decides(local, now)
    }

    /// Returns the member that `local` reports to.
    fn decider(&self, local: Uuid, now: Time) -> Option<Uuid> {
        if self.synchrony.is_some() {
            return self.survivors.first().copied().filter(|m| *m != local);
        }
        let last = self.rank(local).min(MAX_DECIDERS).checked_sub(1)?;
        self.survivors.get(self.due_decider_rank(now).min(last)).copied()
    }

    /// Returns when `local`, as the decider, stops waiting for reports.
    fn collects_until(&self, local: Uuid) -> Option<Time> {
        match &self.synchrony {
            Some(synchrony) => synchrony.collects_until(),
            None => Some(self.progress.at + PEER_TIMEOUT * (self.rank(local) as u32 + 1)),
        }
    }
}

impl Repair {
    /// Returns the window of an excluded member.
    pub(super) fn window(&self, of: Uuid) -> Option<&super::Window> {
        self.frozen.get(&of).map(|f| &f.sender.window)
    }

    /// Returns whether a repair is in progress.
    pub(super) fn is_running(&self) -> bool {
        self.active.is_some()
    }

    /// Returns whether a repair is in progress for a view that no installed view has superseded.
    pub(super) fn is_pending(&self, group: &Group) -> bool {
        let installed = group.view.as_ref().map(|view| view.id.id);
        self.active.as_ref().is_some_and(|active| Some(active.view.id.id) > installed)
    }

    /// Returns whether a merged view is accepted but not yet installed.
    pub(super) fn awaits_merge(&self) -> bool {
        self.active.as_ref().is_some_and(|active| !active.view.reunited.is_empty())
    }

    /// Returns the excluded members and their frozen receive state.
    pub(super) fn excluded(&self) -> impl Iterator<Item = (&Uuid, &Sender)> {
        self.frozen.iter().map(|(m, f)| (m, &f.sender))
    }

    /// Returns the payload bytes and the number of messages retained in frozen windows.
    pub(super) fn held(&self) -> (u64, u64) {
        let windows = self.frozen.values().map(|f| &f.sender.window);
        windows.fold((0, 0), |(b, n), w| (b + w.bytes(), n + w.messages()))
    }

    /// Returns this member's report on the excluded members.
    fn own_report(&self) -> Report {
        let windows =
            self.frozen.iter().map(|(m, f)| f.sender.window.summary(*m, f.delivery_set.clone()));
        Report { windows: windows.collect(), own: None }
    }

    /// Returns the senders whose tails are undecided, with their windows.
    fn undecided(&self) -> impl Iterator<Item = (Uuid, &super::Window)> {
        let undecided = self.frozen.iter().filter(|(_, f)| f.delivery_set.is_none());
        undecided.map(|(of, f)| (*of, &f.sender.window))
    }

    /// Returns the first message that `delivery_sets` adds to an undecided tail, and that its window lacks.
    fn first_lacking(&self, delivery_sets: &[(Uuid, DeliverySet)]) -> Option<(Uuid, i64)> {
        self.undecided().find_map(|(of, window)| {
            let (_, delivery_set) = delivery_sets.iter().find(|(m, _)| *m == of)?;
            Some((of, decision::lacking_in(&window.summary(of, None), delivery_set).next()?))
        })
    }

    /// Returns the other survivors that have not reported for the pending view.
    fn unreported(&self, local: Uuid) -> Vec<Uuid> {
        let Some(active) = &self.active else { return Vec::new() };
        let is_complete = |r: &Report| active.synchrony.is_none() || r.own.is_some();
        let has = |m: &Uuid| {
            self.reports.get(m).is_some_and(|(id, r)| *id == active.view.id && is_complete(r))
        };
        self.awaited().into_iter().filter(|m| *m != local && !has(m)).collect()
    }

    /// Unfreezes the window of `m` if its tail is undecided. This happens when the view that
    /// excluded `m` is replaced by one that contains it.
    fn unfreeze(&mut self, m: Uuid) -> Option<Sender> {
        let undecided = self.frozen.get(&m).is_some_and(|f| f.delivery_set.is_none());
        if undecided { self.frozen.remove(&m).map(|f| f.sender) } else { None }
    }

    /// Drops the undecided frozen windows that no repair is waiting for.
    ///
    /// They remain when a pending view is replaced by one that needs no repair, because no other
    /// survivor is left. They will never be decided, and must not be reported for a later view.
    fn forget_undecided(&mut self) {
        let waits = |m: &Uuid| self.active.as_ref().is_some_and(|r| r.decides_on(*m));
        self.frozen.retain(|m, f| f.delivery_set.is_some() || waits(m));
    }

    /// Records that the current decisions are also valid for `view`.
    fn mark_valid_for(&mut self, view: ViewId) {
        if self.frozen.is_empty() {
            return;
        }
        self.installed.insert(view);
        if self.installed.len() > MAX_VIEWS {
            self.installed.pop_first();
        }
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(self.active.is_some(), REPAIR, "tail repair");
        if check.is_at_rest() {
            check.require(self.active.is_none(), "no tail repair is running");
            check.require(matches!(self.gate, MulticastGate::Open), "multicasts are not held back");
            check.empty(self.frozen.len(), "frozen windows");
            check.only_members(self.reports.keys(), "the repair reports");
        }
    }
}

impl ReliableMulticast {
    /// Starts the repair for a view that GMS has accepted and that excludes members or is
    /// synchronous. For a synchronous view, `timeout` is how long to wait for an unresponsive
    /// member.
    #[cold]
    pub(super) fn freeze(&mut self, view: &ViewChange, timeout: Option<Duration>, cx: &mut Cx<'_>) {
        let local = cx.local();
        let Some(current) = cx.group().view.clone() else { return };
        let excluded = current.without(view);
        self.restore_windows(&view.members, cx);
        let takes_part = |m: &Uuid| *m == local || capabilities::repairs_tails(*m);
        let surviving = view.members.iter().copied().filter(|m| current.contains(*m));
        let (participants, foreign): (Vec<Uuid>, Vec<Uuid>) = surviving.partition(takes_part);
        let (survivors, reunited): (Vec<Uuid>, Vec<Uuid>) =
            participants.into_iter().partition(|m| !view.reunites(*m));
        let synchrony = timeout.map(|timeout| SynchronousChange::new(timeout, view, &survivors));
        let mut early_joiners = view.without(&current);
        early_joiners
            .retain(|m| view.skips_views && view.keeps(*m) && self.non_members.has_multicast(*m));
        cx.mark_if(Mark::JoinerOfSkippedViewAwaited, || {
            synchrony.is_some() && !early_joiners.is_empty()
        });
        let active = self.repair.active.insert(ActiveRepair {
            early_joiners,
            view: view.clone(),
            excluded,
            survivors,
            reunited,
            has_jgroups_survivors: !foreign.is_empty(),
            synchrony,
            since: cx.now,
            progress: Progress::new(cx.now),
            step: RepairPhase::Reporting,
            view_sent_at: cx.now,
            reported_at: None,
            decided: None,
            first_missing: None,
            stalled_replies: 0,
        });
        for m in active.excluded.iter().chain(active.reunited_to_decide()) {
            if let Some(sender) = self.senders.remove(m) {
                self.repair.frozen.insert(*m, FrozenWindow { sender, delivery_set: None });
            }
        }
        if timeout.is_some() && !view.reunited.is_empty() {
            self.repair.boundaries = Some(Boundaries::new(view, self.send_state.window.received()));
        }
        self.repair.counters.runs += 1;
        self.repair.reports.retain(|_, (id, _)| id.id >= view.id.id);
        cx.trace(|| Trace::TailRepair { view: view.id, step: "frozen" });
        match timeout {
            Some(_) => self.repair.gate.close(),
            // This view is not synchronous, but it may replace a pending synchronous view for which
            // multicasts were held back. Release them.
            None => self.release_held_multicasts(cx),
        }
        self.report_send_window_state(cx);
        self.advance_repair(cx);
    }

    /// Advances the repair. Called when it starts and then every [`REPAIR_INTERVAL`].
    pub(super) fn advance_repair(&mut self, cx: &mut Cx<'_>) {
        self.check_progress(cx.now);
        self.report_catching_up(cx);
        let Some(active) = &self.repair.active else { return };
        let local = cx.local();
        cx.arm(REPAIR, cx.now + REPAIR_INTERVAL);
        if active.is_starved(cx.now) {
            return self.give_up(cx);
        }
        if active.synchrony.is_some() {
            return self.advance_synchronous_change(cx);
        }
        if active.decides(local, cx.now) {
            match active.step {
                RepairPhase::Reporting => self.collect(cx),
                RepairPhase::Fetching { .. } => self.fetch(cx),
            }
        } else if active.due_decider_rank(cx.now) >= MAX_DECIDERS {
            self.give_up(cx);
        } else {
            self.send_report(cx);
        }
    }

    /// Applies a decision by delivering the messages of each delivery set. Notifies the application
    /// if members may have delivered different messages.
    fn apply_decision(&mut self, delivery_sets: &[(Uuid, DeliverySet)], cx: &mut Cx<'_>) {
        let Some(mut active) = self.repair.active.take() else { return };
        cx.disarm(REPAIR);
        let (mut unknown, mut consistent) = (Vec::new(), true);
        for (of, delivery_set) in delivery_sets {
            let Some(frozen) = self.repair.frozen.get_mut(of) else { continue };
            if frozen.delivery_set.is_some() {
                continue;
            }
            let window = &mut frozen.sender.window;
            if !delivery_set.certain || window.summary(*of, None).exceeds(delivery_set) {
                match active.reunited_to_decide().contains(of) {
                    true => consistent = false,
                    false => unknown.push(*of),
                }
            }
            frozen.delivery_set = Some(delivery_set.clone());
            self.counters.received += deliver_set(*of, window, delivery_set, cx);
        }
        // In a synchronous view change, an uncertain delivery set for an excluded member means that
        // the survivors may disagree, so the view is not reported as agreed. A merge is exempt:
        // there, delivery sets are uncertain anyway, because the deliveries of the other subgroups
        // are never known.
        consistent &=
            unknown.is_empty() || active.synchrony.is_none() || !active.reunited.is_empty();
        consistent &= self.starts_at_boundaries(active.view.id);
        let agreed = self.deliver_survivor_sets(&mut active, cx) && consistent;
        for m in active.reunited_to_decide() {
            // The merge makes this sender a member again, so it gets a normal window. The frozen
            // window is retained too, to answer survivors that report late.
            if let Some(frozen) = self.repair.frozen.get(m) {
                cx.mark_if(Mark::WindowWithGapsRestored, || !frozen.sender.window.gaps.is_empty());
                self.insert_sender(*m, frozen.sender.clone(), cx);
            }
        }
        if !unknown.is_empty() {
            self.repair.counters.unknown += 1;
            cx.trace(|| Trace::FlushIncomplete { of: unknown.clone() });
            cx.notify_app(AppEvent::FlushIncomplete { of: unknown });
        }
        self.repair.mark_valid_for(active.view.id);
        self.answer_stored_reports(active.view.id, cx);
        cx.trace(|| Trace::TailRepair { view: active.view.id, step: "repaired" });
        cx.raise(Dir::Up, FlushEvent::Repaired { view: active.view.id, agreed });
    }

    /// Stops waiting. Applies the decision as far as its messages have arrived, and decides the other tails from the
    /// local windows alone.
    fn give_up(&mut self, cx: &mut Cx<'_>) {
        let known = || self.repair.decided().into_iter().flatten().chain(self.planned_sets());
        let delivery_sets = self.repair.undecided().filter_map(|(of, window)| {
            let decided = known().find(|(m, _)| *m == of).map(|(_, delivery_set)| delivery_set);
            let delivery_set = match decided {
                Some(decided)
                    if decision::missing_from_window(window, decided).next().is_none() =>
                {
                    decided.clone()
                }
                Some(decided) => decision::shortened(window, decided),
                None => {
                    let own = window.summary(of, None);
                    decision::union_of_reports(&[&own], decision::Reporters::Some)?
                }
            };
            Some((of, delivery_set))
        });
        let delivery_sets: Vec<(Uuid, DeliverySet)> = delivery_sets.collect();
        self.apply_decision(&delivery_sets, cx);
    }

    /// Restores the windows of those `members` that a replaced pending view had excluded.
    pub(super) fn restore_windows(&mut self, members: &[Uuid], cx: &mut Cx<'_>) {
        for m in members.iter().copied() {
            if let Some(sender) = self.repair.unfreeze(m) {
                self.insert_sender(m, sender, cx);
            }
        }
    }

    /// Handles the installation of `view`, which ends the repair for that view or any older one.
    pub(super) fn repair_installed(&mut self, view: &View, cx: &mut Cx<'_>) {
        if self.repair.active.as_ref().is_some_and(|r| r.view.id.id <= view.id.id) {
            self.repair.active = None;
            cx.disarm(REPAIR);
        }
        self.repair.reports.retain(|m, _| view.contains(*m));
        self.repair.forget_undecided();
        self.repair.mark_valid_for(view.id);
        self.answer_stored_reports(view.id, cx);
    }

    /// Drops the frozen windows after a STABLE result. It proves that all members have installed
    /// the current view, so none will ask about earlier members.
    pub(super) fn repair_stable(&mut self) {
        match &self.repair.active {
            Some(active) => self.repair.frozen.retain(|m, _| active.decides_on(*m)),
            None => self.repair.frozen.clear(),
        }
        if self.repair.frozen.is_empty() {
            self.repair.installed.clear();
        }
    }
}

/// Delivers the messages of sender `of` that `delivery_set` contains, and returns their number.
fn deliver_set(
    of: Uuid,
    window: &mut super::Window,
    delivery_set: &DeliverySet,
    cx: &mut Cx<'_>,
) -> u64 {
    let mut batch = Batch::new(of, true, false);
    let mut oob = Vec::new();
    while is_after(delivery_set.upto, window.delivered()) {
        let Some(m) = window.release() else { break };
        match m.has(Flags::OOB) {
            true => oob.push(m),
            false => batch.push(m.into()),
        }
    }
    oob.extend(delivery_set.ahead.iter().filter_map(|n| window.deliver_held(n)));
    let delivered = batch.len() + oob.len();
    cx.deliver_up(batch);
    for m in oob {
        cx.deliver_up(Batch::of(of, m.into()));
    }
    delivered as u64
}
