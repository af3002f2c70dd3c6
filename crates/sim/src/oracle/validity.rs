//! C5 to C8: an accepted message arrives at every member that stays with its sender, by delivery or in
//! a transferred state. It arrives within ten rounds of retransmission after the last fault, wait for
//! credit or state transfer that could delay it, and in any case before the run is at rest.

use super::bounds::Bounds;
use super::delivery::{Course, violation};
use super::faults::{Faults, is_within, position_after};
use super::timeliness::TAIL_REPAIR;
use super::transfers::Transfers;
use super::{Conditions, Limit, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId, Phase};
use rgroups_core::types::group::Minority;
use rgroups_core::{Duration, Time, Trace, Uuid, View};
use std::collections::BTreeMap;

/// A line of this member waited for credit.
pub(super) struct Wait {
    of: Incarnation,
    from: Time,
    to: Time,
}

impl Wait {
    pub(super) fn overlaps(&self, of: Incarnation, from: Time, to: Time) -> bool {
        self.of == of && self.from <= to && self.to >= from
    }
}

/// From the first line of a member that waits to the last one that goes on.
pub(super) fn waits(h: &History) -> Vec<Wait> {
    let mut waits: Vec<Wait> = Vec::new();
    for f in &h.facts {
        let (Some(of), EventKind::Trace(t)) = (f.life, &f.what) else { continue };
        match t {
            Trace::Blocked { .. } => waits.push(Wait { of, from: f.at, to: Time(u64::MAX) }),
            Trace::Unblocked { .. } => {
                let open = waits.iter_mut().find(|w| w.of == of && w.to == Time(u64::MAX));
                if let Some(w) = open {
                    w.to = f.at;
                }
            }
            _ => {}
        }
    }
    waits
}

/// A sender and its destinations; `None` for multicasts.
type Stream<'a> = (Incarnation, Option<&'a [Uuid]>);

/// Who is owed which message.
pub(super) struct Promises<'a> {
    h: &'a History,
    lives: &'a [Course],
    pub(super) accepted: &'a BTreeMap<MessageId, usize>,
    pub(super) transfers: Transfers,
    /// Where each message was first delivered to each member.
    delivered: BTreeMap<(Incarnation, MessageId), usize>,
    /// Where each member began to leave or crashed.
    departures: Vec<Option<usize>>,
    /// Where a member raised `FlushIncomplete` or `NotSynchronous`.
    disagreements: Vec<(Incarnation, usize)>,
    /// The first and last ordered message of each sender and destination.
    streams: BTreeMap<Stream<'a>, (MessageId, MessageId)>,
    /// Multicasts go through the sequencer.
    in_total_order: bool,
}

impl<'a> Promises<'a> {
    pub(super) fn new(
        h: &'a History,
        lives: &'a [Course],
        accepted: &'a BTreeMap<MessageId, usize>,
        c: &Conditions,
    ) -> Self {
        let mut delivered = BTreeMap::new();
        for course in lives {
            for d in &course.deliveries {
                delivered.entry((course.life, d.message)).or_insert(d.at);
            }
        }
        let mut streams = BTreeMap::new();
        for m in accepted.keys().filter(|m| h.message(**m).ordered) {
            let sent = h.message(*m);
            streams.entry((sent.sender, sent.to.as_deref())).or_insert((*m, *m)).1 = *m;
        }
        let disagreements = h.facts.iter().enumerate().filter_map(|(i, f)| match f.what {
            EventKind::Trace(Trace::FlushIncomplete { .. } | Trace::NotSynchronous { .. }) => {
                Some((f.life?, i))
            }
            _ => None,
        });
        Self {
            h,
            lives,
            accepted,
            transfers: Transfers::of(h),
            delivered,
            departures: h.all_lives().map(|l| h.departure_of(l)).collect(),
            disagreements: disagreements.collect(),
            streams,
            in_total_order: c.ordered,
        }
    }

    /// Checks C5 to C8, and the part of A14 that concerns messages.
    pub(super) fn check(&self, c: &Conditions) -> Vec<Violation> {
        let mut found = Vec::new();
        if let Some(rest) = self.h.phase(Phase::AtRest) {
            found.extend(self.kept_until(rest));
            found.extend(self.kept_by_leavers(rest));
        }
        if let Some(bounds) = &c.bounds {
            found.extend(self.kept_in_time(&Faults::of(self.h), bounds));
        }
        found
    }

    fn kept_until(&self, rest: usize) -> Vec<Violation> {
        let crashed = |l: Incarnation| {
            let departure = self.departures[l.0].filter(|at| *at < rest);
            departure.map(|at| matches!(self.h.facts[at].what, EventKind::Died { .. }))
        };
        let mut found = Vec::new();
        for (m, at) in self.accepted.iter().filter(|(_, at)| **at < rest) {
            let crash = match crashed(self.h.message(*m).sender) {
                Some(true) => Some(Limit::CrashedSender),
                // It left: see `kept_by_leavers`.
                Some(false) => continue,
                None => None,
            };
            let name = self.name(*m, *at);
            for to in self.addressees(*m, *at).filter(|to| self.is_present(*to, rest)) {
                let limit = crash.or_else(|| self.limit(*m, to, *at, rest));
                if tally::violates(name, self.has(to, *m, rest), limit) {
                    found.push(violation(self.h, name, to, *m, "never delivered"));
                }
            }
        }
        found
    }

    /// What a member had accepted when it closed arrives too, unless it says otherwise.
    fn kept_by_leavers(&self, rest: usize) -> Vec<Violation> {
        let h = self.h;
        let close = |life: Incarnation| {
            let asked = self.departures[life.0].filter(|at| *at < rest)?;
            let end = h.end_of(life)?;
            let reported =
                h.facts_of(life).any(|(_, f)| matches!(f.what, EventKind::Undelivered(_)));
            let limit = match h.facts[end].what {
                EventKind::Left { .. } if end == asked && h.primary.minority == Minority::Leave => {
                    Some(Limit::LeavingMinority)
                }
                EventKind::Left { confirmed } => {
                    (reported || !confirmed).then_some(Limit::IncompleteClose)
                }
                _ if end == asked => return None,
                _ => Some(Limit::CrashedSender),
            };
            Some((life, (asked, end, limit)))
        };
        let closes: BTreeMap<Incarnation, _> = h.all_lives().filter_map(close).collect();
        let mut found = Vec::new();
        for (m, at) in self.accepted {
            let sent = h.message(*m);
            let Some((asked, end, limit)) = closes.get(&sent.sender) else { continue };
            // The outcome of a synchronous send has said who lacks it.
            if sent.sync.is_some() || at > asked {
                continue;
            }
            let sender = &self.lives[sent.sender.0];
            for to in self.addressees(*m, *at).filter(|to| self.is_present(*to, rest)) {
                let to = &self.lives[to.0];
                let reaches = |s: &Incarnation| self.lives[s.0].one_epoch(to.id, *at, *end);
                let together = stay_together(sender, to, *at, *asked)
                    && self.senders(*m, *at, *end).iter().all(reaches);
                let limit = limit.or((!together).then_some(Limit::SeparatedMembers));
                let limit = limit.or_else(|| self.lost_on_the_way(*m, to.life, *at, rest));
                if tally::violates("A14", self.has(to.life, *m, rest), limit) {
                    found.push(violation(h, "A14", to.life, *m, "lost by a leave, without a word"));
                }
            }
        }
        found
    }

    /// The time begins when flow control admits the message. It begins again after each fault, each
    /// wait for credit (a fragment may still be queued) and each state transfer of the receiver.
    fn kept_in_time(&self, faults: &Faults, bounds: &Bounds) -> Vec<Violation> {
        // What was frozen or cut off a moment ago has a backlog.
        const AFTERMATH: Duration = Duration::from_secs(1);
        let h = self.h;
        let (waits, refusals) = (waits(h), super::primary::refusals(h));
        let time = |position: usize| h.facts.get(position).map_or(Time(u64::MAX), |f| f.at);
        let mut found = Vec::new();
        for (m, accepted) in self.accepted {
            let (at, sent) = (h.facts[*accepted].at, h.message(*m));
            let allowed = bounds.delivery(sent.to.is_none());
            // A sequencer that failed still has to be replaced.
            let aftermath = match self.goes_through_sequencer(*m) {
                true => AFTERMATH + bounds.view_change() + TAIL_REPAIR,
                false => AFTERMATH,
            };
            let senders = self.senders(*m, *accepted, h.facts.len());
            let waits = waits.iter().filter(|w| senders.contains(&w.of)).map(|w| (w.from, w.to));
            let faults = faults.spans().iter().map(|s| (s.from, s.to + aftermath));
            // A synchronous send counts from the call, but is accepted only in a primary view.
            let outside = refusals.iter().filter(|r| r.0 == sent.sender && sent.sync.is_some());
            let waits = waits.chain(outside.map(|r| (r.1, r.2)));
            let delays: Vec<(Time, Time)> = waits.chain(faults).filter(|d| d.1 >= at).collect();
            for to in self.addressees(*m, *accepted) {
                let fetches = self.transfers.fetches_of(to).map(|f| (time(f.start), time(f.end)));
                let deadline = restarted(at, allowed, delays.iter().copied().chain(fetches));
                let end = position_after(h, deadline);
                let present = self.is_present(sent.sender, end) && self.is_present(to, end);
                if !present || !is_within(h, deadline) {
                    continue;
                }
                let limit = self.limit(*m, to, *accepted, end);
                if tally::violates("C5/time", self.has(to, *m, end), limit) {
                    let text =
                        format!("sent at {at}, not delivered within {allowed:?}, by {deadline}");
                    found.push(violation(h, self.name(*m, *accepted), to, *m, &text));
                }
            }
        }
        found
    }

    fn goes_through_sequencer(&self, m: MessageId) -> bool {
        let sent = self.h.message(m);
        self.in_total_order && sent.to.is_none() && sent.ordered
    }

    /// Whose flow control delays this message: its sender's, in total order the sequencer's too.
    fn senders(&self, m: MessageId, from: usize, to: usize) -> Vec<Incarnation> {
        let sent = self.h.message(m);
        let mut senders = vec![sent.sender];
        if self.goes_through_sequencer(m) {
            let sender = &self.lives[sent.sender.0];
            let later = sender.views_between(from, to).iter().map(|(_, v)| v);
            let views = sender.view_at(from).into_iter().chain(later);
            senders.extend(views.filter_map(|v| self.h.life_of(v.coordinator())));
        }
        senders
    }

    /// The members that a reliable message was for: those in the sender's view when it was accepted.
    pub(super) fn addressees(
        &self,
        m: MessageId,
        accepted: usize,
    ) -> impl Iterator<Item = Incarnation> {
        let sent = self.h.message(m);
        let sender = &self.lives[sent.sender.0];
        let view = sender.view_at(accepted).filter(|_| sent.reliable);
        let members = view.into_iter().flat_map(|v| v.members.iter().copied());
        let wanted = members.filter(move |id| match sent.to {
            Some(_) => sent.names(*id),
            None => *id != sender.id || sent.loopback,
        });
        wanted.filter_map(|id| self.h.life_of(id))
    }

    fn is_present(&self, life: Incarnation, position: usize) -> bool {
        self.departures[life.0].is_none_or(|at| at > position)
    }

    /// Whether `to` had `m` before position `end`.
    pub(super) fn has(&self, to: Incarnation, m: MessageId, end: usize) -> bool {
        self.delivered.get(&(to, m)).is_some_and(|at| *at < end)
            || self.transfers.covers(to, m, end)
    }

    /// The limit under which `to` may lack `m` at position `end`.
    pub(super) fn limit(
        &self,
        m: MessageId,
        to: Incarnation,
        accepted: usize,
        end: usize,
    ) -> Option<Limit> {
        let sender = &self.lives[self.h.message(m).sender.0];
        match stay_together(sender, &self.lives[to.0], accepted, end) {
            true => self.lost_on_the_way(m, to, accepted, end),
            false => Some(Limit::SeparatedMembers),
        }
    }

    /// The limit under which `m` may be lost although `to` stayed with its sender.
    ///
    /// In total order the stream is the sequencer's. Its end may be lost to `to` alone if `to` or the
    /// sender reported a view change without agreement.
    fn lost_on_the_way(
        &self,
        m: MessageId,
        to: Incarnation,
        from: usize,
        end: usize,
    ) -> Option<Limit> {
        let concerned = [to, self.h.message(m).sender];
        let reported =
            |(by, at): &(Incarnation, usize)| concerned.contains(by) && (from..end).contains(at);
        let lost = self.goes_through_sequencer(m) && self.disagreements.iter().any(reported);
        lost.then_some(Limit::LostSequencerTail).or_else(|| self.transfers.limit(to, m, end))
    }

    /// Which promise it is: C8 to out-of-band messages; C7 to the first to this destination, sent
    /// in the sender's first view; C6 to the last one, which none follows that shows the gap; C5.
    fn name(&self, m: MessageId, accepted: usize) -> &'static str {
        let sent = self.h.message(m);
        let in_first_view = self.lives[sent.sender.0].views_before(accepted) == 1;
        match self.streams.get(&(sent.sender, sent.to.as_deref())).filter(|_| sent.ordered) {
            None => "C8",
            Some((first, _)) if *first == m && in_first_view => "C7",
            Some((_, last)) if *last == m => "C6",
            Some(_) => "C5",
        }
    }
}

/// The end of a time limit that begins at `from`, and again at the end of each delay that it meets.
fn restarted(from: Time, allowed: Duration, delays: impl Iterator<Item = (Time, Time)>) -> Time {
    let mut delays: Vec<(Time, Time)> = delays.collect();
    delays.sort_unstable();
    delays.into_iter().fold(from + allowed, |deadline, (begins, ends)| match begins <= deadline {
        true => deadline.max(ends + allowed),
        false => deadline,
    })
}

/// Whether `s` and `p` are in common views from `from` to `to`, no merge between them. When `p` is
/// in the view of `s` already and `p` is about to install it, that counts.
pub(super) fn stay_together(s: &Course, p: &Course, from: usize, to: usize) -> bool {
    if s.life == p.life {
        return s.views_between(from, to).iter().all(|(_, v)| v.contains(s.id));
    }
    // A merge joins what was apart, unless both came to it from the same view. Who still had to install
    // its part's view when the merged one came was of that part all the same.
    let apart = |v: &View| {
        v.is_merge() && (s.view_before(v.id) != p.view_before(v.id) || v.reunites(s.id, p.id))
    };
    let keeps = |course: &Course, other: Uuid, since: usize| {
        course.views_between(since, to).iter().all(|(_, v)| v.contains(other) && !apart(v))
    };
    let Some(sender_view) = s.view_at(from).filter(|v| v.contains(p.id)) else { return false };
    let joined = match p.view_at(from) {
        Some(v) if v.contains(s.id) => true,
        Some(v) => v.id.id < sender_view.id.id && !p.views_between(from, to).is_empty(),
        None => !p.views_between(from, to).is_empty(),
    };
    joined && keeps(s, p.id, from) && keeps(p, s.id, from)
}

#[cfg(test)]
mod tests {
    use super::super::made::*;
    use super::*;

    fn found(h: &History) -> Vec<&'static str> {
        names(&super::super::delivery::check(h, &conditions()))
    }

    fn at_rest(h: &mut History) {
        phase(h, Phase::AtRest);
    }

    /// A, B and C are in their second view: what is sent now is not the first of anything.
    fn settled() -> History {
        let mut h = trio();
        for (n, life) in [(2, A), (2, B), (2, C)] {
            install(&mut h, life, n, A, &[A, B, C]);
        }
        for life in [A, B, C] {
            install(&mut h, life, 3, A, &[A, B, C]);
        }
        h
    }

    #[test]
    fn a_message_that_a_leave_loses_without_a_word_breaks_a14() {
        for (says_so, broken) in [(false, &["A14"][..]), (true, &[])] {
            let mut h = together();
            send(&mut h, A, Some(B));
            push(&mut h, A, EventKind::LeaveAsked);
            if says_so {
                push(&mut h, A, EventKind::Undelivered(vec![id(B)]));
            }
            push(&mut h, A, EventKind::Left { confirmed: true });
            phase(&mut h, Phase::AtRest);
            assert_eq!(found(&h), broken);
        }
    }

    #[test]
    fn a_message_that_a_member_never_gets_breaks_c5() {
        let mut h = settled();
        let (m, later) = (send(&mut h, A, None), send(&mut h, A, None));
        for (life, m) in [(A, m), (A, later), (B, m), (B, later), (C, later)] {
            deliver(&mut h, life, m);
        }
        at_rest(&mut h);
        assert_eq!(found(&h), ["C5"]);
    }

    #[test]
    fn a_last_message_that_a_member_never_gets_breaks_c6() {
        let mut h = settled();
        let (m, last) = (send(&mut h, A, Some(B)), send(&mut h, A, Some(B)));
        deliver(&mut h, B, m);
        let _ = last;
        at_rest(&mut h);
        assert_eq!(found(&h), ["C6"]);
    }

    #[test]
    fn a_first_message_that_a_member_never_gets_breaks_c7() {
        let mut h = together();
        let (first, m) = (send(&mut h, A, None), send(&mut h, A, None));
        for (life, m) in [(A, first), (A, m), (B, first), (B, m), (C, m)] {
            deliver(&mut h, life, m);
        }
        at_rest(&mut h);
        assert_eq!(found(&h), ["C7"]);
    }

    #[test]
    fn a_lost_out_of_band_message_breaks_c8() {
        let mut h = together();
        send(&mut h, A, Some(B));
        h.messages[0].ordered = false;
        at_rest(&mut h);
        assert_eq!(found(&h), ["C8"]);
    }

    #[test]
    fn a_lost_unreliable_message_breaks_nothing() {
        let mut h = together();
        send(&mut h, A, Some(B));
        (h.messages[0].ordered, h.messages[0].reliable) = (false, false);
        at_rest(&mut h);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn a_last_message_that_comes_too_late_breaks_c6_and_during_a_fault_nothing() {
        for (fault, expected) in [(false, ["C6"].as_slice()), (true, &[])] {
            let mut h = settled();
            let (first, last) = (send(&mut h, A, Some(B)), send(&mut h, A, Some(B)));
            deliver(&mut h, B, first);
            if fault {
                push(&mut h, B, EventKind::Frozen(true));
            }
            push_at(&mut h, Time(30_000_000_000), Some(B), EventKind::Consumes(None));
            deliver(&mut h, B, last);
            at_rest(&mut h);
            assert_eq!(found(&h), expected);
        }
    }

    #[test]
    fn a_message_of_which_a_part_waits_for_credit_is_not_late() {
        use rgroups_core::Pool;
        let mut h = settled();
        let by = vec![id(B)];
        push(&mut h, A, EventKind::Trace(Trace::Blocked { pool: Pool::Unicast, by }));
        let m = send(&mut h, A, Some(B));
        push_at(&mut h, Time(30_000_000_000), Some(B), EventKind::Consumes(None));
        push(&mut h, A, EventKind::Trace(Trace::Unblocked { pool: Pool::Unicast }));
        deliver(&mut h, B, m);
        at_rest(&mut h);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn who_was_excluded_meanwhile_is_owed_nothing() {
        let mut h = together();
        send(&mut h, A, Some(B));
        install(&mut h, A, 4, A, &[A, C]);
        at_rest(&mut h);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn who_is_of_another_part_of_a_merge_is_owed_nothing_of_before() {
        for (parts, expected) in
            [([&[A][..], &[B, C][..]], [].as_slice()), ([&[A, B][..], &[C][..]], &["C6"])]
        {
            let mut h = together();
            let (first, m) = (send(&mut h, A, Some(B)), send(&mut h, A, Some(B)));
            deliver(&mut h, B, first);
            let mut merged = view(5, A, &[A, B, C]);
            merged.subgroups = parts.map(|p| view(3 + u64::from(p[0] != A), p[0], p)).into();
            for life in [A, B, C] {
                push(&mut h, life, EventKind::View(std::sync::Arc::new(merged.clone())));
            }
            at_rest(&mut h);
            let _ = m;
            assert_eq!(found(&h), expected);
        }
    }

    #[test]
    fn a_first_message_to_a_joiner_that_installs_the_view_later_is_owed() {
        let mut h = trio();
        install(&mut h, A, 1, A, &[A, B]);
        send(&mut h, A, Some(B));
        install(&mut h, B, 1, A, &[A, B]);
        at_rest(&mut h);
        assert_eq!(found(&h), ["C7"]);
    }
}
