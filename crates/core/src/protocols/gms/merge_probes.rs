//! Notices the failure of a member of another subgroup during a merge.
//!
//! The merge leader and the representatives wait for each other, and create no view meanwhile. They
//! are in different views, so no failure detector monitors one for the other. If a merge is slow,
//! each therefore probes the members that it waits for. The probe is a discovery request, which a
//! JGroups member answers too.

use super::Gms;
use crate::{Cx, Dir, DiscoveryEvent, Found, Mark, Purpose, Time, Uuid, VecMap};
use alloc::vec::Vec;
use core::time::Duration;

/// `merge_timeout` divided by this is the delay before the first probe, and between probes.
const INTERVAL_DIVISOR: u32 = 10;
/// The number of consecutive probes without a response after which a member counts as failed.
const MAX_UNANSWERED: u8 = 3;

/// The probes of one merge.
#[derive(Debug)]
pub(super) struct MergeProbes {
    interval: Duration,
    /// When the next probes are sent.
    pub(super) due: Time,
    /// The number of probes that each member has been sent since its last response.
    unanswered: VecMap<Uuid, u8>,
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
    fn send(&mut self, awaited: Vec<Uuid>, cx: &mut Cx<'_>) -> Vec<Uuid> {
        self.due = cx.now + self.interval;
        let (failed, probed): (Vec<Uuid>, Vec<Uuid>) =
            awaited.into_iter().partition(|m| self.unanswered.get(m) == Some(&MAX_UNANSWERED));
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
        for member in merging.probes.send(awaited, cx) {
            cx.mark(Mark::MergePeerFailed);
            if member == leader {
                self.cancel_merge(cx);
            } else {
                self.record_merge_response(member, None, cx);
            }
        }
    }
}
