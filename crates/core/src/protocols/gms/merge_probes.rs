//! Notices the failure of a member of another subgroup during a merge.
//!
//! The merge leader and the representatives wait for each other, and create no view meanwhile. They
//! are in different views, so no failure detector monitors one for the other. If a merge is slow,
//! each therefore probes the members that it waits for. The probe is a discovery request, which a
//! JGroups member answers too.
//!
//! The round trip to such a member is unknown, and may exceed the wait for a response. Each merge
//! therefore waits longer for a member that earlier merges have given up.

use super::Gms;
use crate::{Cx, Dir, DiscoveryEvent, Found, Mark, Purpose, Time, Uuid, VecMap, View};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

/// `merge_timeout` divided by this is the delay before the first probe, and between probes.
const INTERVAL_DIVISOR: u32 = 10;
/// The number of intervals without a response after which the first merge gives up a member. Each later
/// merge waits as many more.
const PATIENCE: usize = 4;
/// The number of failures that [`MergeBackoff`] remembers.
const MAX_FAILURES: usize = 256;

/// The members that merges have given up, once for each time and oldest first.
#[derive(Debug, Default)]
pub(super) struct MergeBackoff(VecDeque<Uuid>);

impl MergeBackoff {
    /// Returns the number of consecutive probes without a response after which `member` counts as failed.
    fn max_unanswered(&self, member: Uuid) -> usize {
        let failures = self.0.iter().filter(|m| **m == member).count();
        // The first interval precedes the first probe.
        PATIENCE * (failures + 1) - 1
    }

    fn record_failure(&mut self, member: Uuid) {
        if self.0.len() == MAX_FAILURES {
            self.0.pop_front();
        }
        self.0.push_back(member);
    }

    /// Forgets the members that have merged into `view`.
    pub(super) fn on_view(&mut self, view: &View) {
        if view.is_merge() {
            self.0.retain(|m| !view.contains(*m));
        }
    }
}

/// The probes of one merge.
#[derive(Debug)]
pub(super) struct MergeProbes {
    interval: Duration,
    /// When the next probes are sent.
    pub(super) due: Time,
    /// The number of probes that each member has been sent since its last response.
    unanswered: VecMap<Uuid, usize>,
}

impl MergeProbes {
    pub(super) fn new(merge_timeout: Duration, now: Time) -> Self {
        let interval = merge_timeout / INTERVAL_DIVISOR;
        Self { interval, due: now + interval, unanswered: VecMap::new() }
    }

    pub(super) fn record_responses(&mut self, responses: &[Found]) {
        for response in responses.iter().filter(|response| response.first_hand) {
            self.unanswered.remove(&response.member);
        }
    }

    /// Probes the `awaited` members. Returns those that count as failed, which are not probed.
    fn send(&mut self, awaited: Vec<Uuid>, backoff: &MergeBackoff, cx: &mut Cx<'_>) -> Vec<Uuid> {
        self.due = cx.now + self.interval;
        let has_failed =
            |m: &Uuid| self.unanswered.get(m).is_some_and(|n| *n >= backoff.max_unanswered(*m));
        let (failed, probed): (Vec<Uuid>, Vec<Uuid>) = awaited.into_iter().partition(has_failed);
        for member in &probed {
            *self.unanswered.entry(*member).or_default() += 1;
        }
        if !probed.is_empty() {
            let wanted = Some(probed);
            cx.raise(Dir::Down, DiscoveryEvent::FindMembers { purpose: Purpose::Probe, wanted });
        }
        failed
    }
}

impl Gms {
    /// Sends the probes if they are due. The leader continues without a representative that has failed, and
    /// a representative cancels the merge if the leader has.
    pub(super) fn probe_merge_peers(&mut self, cx: &mut Cx<'_>) {
        let Some(merging) = self.merging.as_mut().filter(|m| m.probes.due <= cx.now) else {
            return;
        };
        let leader = merging.leader;
        let awaited = merging.awaited_peers(cx.local());
        for member in merging.probes.send(awaited, &self.merge_backoff, cx) {
            cx.mark(Mark::MergePeerFailed);
            self.merge_backoff.record_failure(member);
            if member == leader {
                self.cancel_merge(cx);
            } else {
                self.record_merge_response(member, None, cx);
            }
        }
    }
}
