//! The coordinator's role: collects reports and distributes the [stability vector](super).
//!
//! The vector is resent to members that appear to have missed it. Any member that has the vector
//! can resend it.

use super::round::Round;
use super::wire_format::WireFormat;
use super::{REPEAT, REPEAT_AFTER, RESEND_PAUSE, Stable, wire_format};
use crate::types::capabilities::is_rgroups;
use crate::wire::Hints;
use crate::wire::header::StableKind;
use crate::{Cx, ReferenceDigest, Time, Uuid, View, wire};

impl Stable {
    /// Adds the vote of `by`, based on vector `base`, and completes the round if it was the last.
    /// Coordinator only.
    pub(super) fn vote(
        &mut self,
        view: &View,
        by: Uuid,
        base: u64,
        digest: &ReferenceDigest,
        cx: &mut Cx<'_>,
    ) {
        let (Some(round), Some(rank)) = (&mut self.round, view.rank(by)) else { return };
        if !round.vote(rank, base, digest) || !round.is_complete() {
            return;
        }
        // Start the next round before sending the result, so that a report that arrives in the
        // meantime counts towards it (JGRP-1638).
        let round = core::mem::replace(round, Round::new(view.members.len()));
        self.held_back = round.held_back(&view.members);
        let Some(stable) = round.result(view) else { return };
        let number = self.vectors.number() + 1;
        if view.members.len() > 1 {
            self.send_result(view, &round, number, &stable, cx);
        }
        self.vectors.add(number, stable.clone(), true);
        self.apply_stability(view, &stable, cx);
    }

    /// Sends the stability vector to all other members.
    fn send_result(
        &mut self,
        view: &View,
        round: &Round,
        number: u64,
        stable: &ReferenceDigest,
        cx: &mut Cx<'_>,
    ) {
        match self.wire_format {
            WireFormat::JGroups => {
                let Some(full) = stable.resolve(view) else { return };
                let mut m = wire_format::jgroups_message(StableKind::Stability, view, &full);
                m.hints |= Hints::DONT_LOOPBACK;
                self.count_result(&m);
                cx.send_down(m);
            }
            WireFormat::Reference => {
                // Encode the result once per base vector. There are at most three payloads, because
                // a report is based on one of the two retained vectors or on none.
                let mut payloads = alloc::collections::BTreeMap::new();
                let local = cx.local();
                let others = view.members.iter().enumerate().filter(|(_, m)| **m != local);
                for (rank, m) in others {
                    // A member that voted against an older vector may have replaced it since.
                    let base = match round.base_of(rank) {
                        base if base == self.vectors.number() => base,
                        _ => 0,
                    };
                    let encode = || wire_format::vector(number, self.vectors.changes(base, stable));
                    let payload = payloads.entry(base).or_insert_with(encode).clone();
                    let m =
                        wire_format::reference_message(*m, StableKind::Stability, view, payload);
                    self.count_result(&m);
                    cx.send_down(m);
                }
            }
        }
    }

    fn count_result(&mut self, m: &wire::Message) {
        self.counters.stability_sent += 1;
        self.counters.digest_bytes += m.length() as u64;
    }

    /// Handles a second report from a member in the same round, based on vector `base`. A member
    /// repeats its report if it gets no result. It may have missed the last result, which is then
    /// resent. Or the round is still waiting for a vote, so this member casts its own if it has not
    /// yet.
    fn handle_repeated_report(&mut self, view: &View, from: Uuid, base: u64, cx: &mut Cx<'_>) {
        if self.wire_format == WireFormat::JGroups || base != self.vectors.number() {
            self.resend_vector(view, from, base, cx);
        }
        let own = view.rank(cx.local());
        if own.is_some_and(|rank| self.round.as_ref().is_some_and(|r| !r.has_voted(rank))) {
            self.report(cx);
        }
    }

    /// Asks the rgroups members that have not voted in the running round to report. A member that
    /// joined recently has received too little to report by volume, and its periodic report may
    /// never precede the next view.
    ///
    /// A member whose send window is full asks all of them, because it cannot see the round. So does
    /// the oldest rgroups member on behalf of a JGroups coordinator.
    pub(super) fn solicit_votes(&self, cx: &mut Cx<'_>) {
        let Some(view) = &self.view else { return };
        let is_oldest = view.members.iter().find(|m| is_rgroups(**m)) == Some(&cx.local());
        let is_missing = |rank| match &self.round {
            Some(round) => round.voted() > 0 && !round.has_voted(rank),
            None => self.window_full || is_oldest,
        };
        for (rank, member) in view.members.iter().enumerate() {
            if is_missing(rank) && *member != cx.local() && is_rgroups(*member) {
                cx.send_down(wire_format::solicitation(*member, view));
            }
        }
    }

    /// Resends the last vector to `to`, as a delta against `base` if that is still retained.
    pub(super) fn resend_vector(&mut self, view: &View, to: Uuid, base: u64, cx: &mut Cx<'_>) {
        let recently = |at: &Time| cx.now.since(*at) < RESEND_PAUSE;
        let Some(last) = self.vectors.last() else { return };
        if self.resent_at.get(&to).is_some_and(recently) {
            return;
        }
        let m = match self.wire_format {
            WireFormat::JGroups => {
                let Some(full) = last.resolve(view) else { return };
                let mut m = wire_format::jgroups_message(StableKind::Stability, view, &full);
                m.dest = Some(to.into());
                m
            }
            WireFormat::Reference => {
                let number = self.vectors.number();
                let base = if base < number { base } else { 0 };
                let payload = wire_format::vector(number, self.vectors.changes(base, last));
                wire_format::reference_message(to, StableKind::Stability, view, payload)
            }
        };
        self.resent_at.insert(to, cx.now);
        self.counters.vectors_resent += 1;
        self.counters.digest_bytes += m.length() as u64;
        cx.send_down(m);
    }

    /// Handles a request from `from` for multicasts that were purged as stable. If the view uses
    /// the reference format, replies with the last vector. Otherwise sends no reply, like JGroups.
    pub(super) fn answer_late_request(&mut self, from: Uuid, cx: &mut Cx<'_>) {
        self.counters.requests_for_purged += 1;
        let Some(view) = self.view.clone() else { return };
        if self.wire_format == WireFormat::Reference && view.contains(from) {
            self.resend_vector(&view, from, 0, cx);
        }
    }

    /// Handles a report from `from`, based on vector `base`.
    pub(super) fn handle_report(
        &mut self,
        view: &View,
        from: Uuid,
        base: u64,
        digest: &ReferenceDigest,
        cx: &mut Cx<'_>,
    ) {
        self.counters.reports_received += 1;
        let voted = |rank| self.round.as_ref().is_some_and(|r| r.has_voted(rank));
        if !view.rank(from).is_some_and(voted) {
            return self.vote(view, from, base, digest, cx);
        }
        // The member waits for a result, so solicit the missing votes even if no report is due here.
        if cx.armed(REPEAT).is_none() && self.vectors.last().is_none_or(|last| last != digest) {
            cx.arm(REPEAT, cx.now + REPEAT_AFTER);
        }
        self.handle_repeated_report(view, from, base, cx);
    }
}
