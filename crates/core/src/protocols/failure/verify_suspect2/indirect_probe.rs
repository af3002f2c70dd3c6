//! Probes a suspect through other members. Only members with the verification capability take part
//! (docs/reference/wire-format.md).
//!
//! A helper sends `AreYouDead` to the suspect on behalf of the requester and reports a response,
//! which shows that only the path between the requester and the suspect has failed.

use super::failed_link::report_membership;
use super::{VerifySuspect2, probe};
use crate::types::capabilities;
use crate::wire::{Extension, Message};
use crate::{Cx, DropReason, Time, Uuid, VecMap};
use alloc::vec::Vec;

/// Number of members asked to probe a suspect. A single one may be busy, or behind the same faulty
/// switch.
pub(super) const HELPERS: usize = 3;

/// The probes that this member runs for others: for each suspect, the requesters and the time of
/// their request. Suspects and requesters are members of the view.
#[derive(Debug, Default)]
pub(super) struct IndirectProbes {
    requesters_by_suspect: VecMap<Uuid, VecMap<Uuid, Time>>,
}

impl IndirectProbes {
    pub(super) fn retain(&mut self, is_member: impl Fn(Uuid) -> bool) {
        self.requesters_by_suspect.retain(|suspect, requesters| {
            requesters.retain(|requester, _| is_member(*requester));
            is_member(*suspect) && !requesters.is_empty()
        });
    }
}

impl VerifySuspect2 {
    pub(super) fn can_help(&self, m: Uuid, cx: &Cx<'_>) -> bool {
        m != cx.local()
            && capabilities::probes_indirectly(m)
            && !self.suspects.contains_key(&m)
            && !cx.group().is_being_removed(m)
    }

    /// Returns the next members after the suspect that have the capability and are not suspected
    /// themselves.
    pub(super) fn helpers_for(&self, suspect: Uuid, cx: &Cx<'_>) -> Vec<Uuid> {
        let Some(rank) = cx.group().rank(suspect) else { return Vec::new() };
        let (before, after) = cx.group().members().split_at(rank);
        let candidates = after[1..].iter().chain(before).copied();
        candidates.filter(|m| self.can_help(*m, cx)).take(HELPERS).collect()
    }

    /// Requests an indirect probe from the [helpers](Self::helpers_for), and returns them.
    pub(super) fn probe_indirectly(&self, suspect: Uuid, cx: &mut Cx<'_>) -> Vec<Uuid> {
        let helpers = self.helpers_for(suspect, cx);
        for helper in &helpers {
            cx.send_urgent(Message::of_extension(*helper, Extension::ProbeSuspect(suspect)));
        }
        helpers
    }

    pub(super) fn receive_extension(&mut self, src: Uuid, extension: &Extension, cx: &mut Cx<'_>) {
        // A member that was excluded must not take that for a failed link.
        if *extension == Extension::PaddedProbe {
            return cx.send_urgent(Message::of_extension(src, Extension::PaddedProbeAck));
        }
        if *extension == Extension::PaddedProbeAck {
            self.on_link_recovered(src, cx);
            return self.on_padded_probe_acknowledged(src);
        }
        if let Extension::StillMember { member, view } = *extension {
            return self.on_still_member(member, view, src, cx);
        }
        if !cx.is_member(src) {
            if let Extension::ProbeSuspect(peer) = *extension {
                return report_membership(peer, src, cx);
            }
            return cx.drop_from_peer(DropReason::NotAMember, Some(src));
        }
        match *extension {
            Extension::ProbeSuspect(suspect) => {
                if suspect == cx.local() || suspect == src || !cx.is_member(suspect) {
                    return cx.drop_from_peer(DropReason::Stale, Some(src));
                }
                self.helper.requesters_by_suspect.entry(suspect).or_default().insert(src, cx.now);
                probe(self.config.id, suspect, cx);
            }
            Extension::Quarantined(member) => self.on_quarantined(member, src, cx),
            Extension::RemoveMember(member) => self.on_removal_request(member, src, cx),
            Extension::SuspectAlive(suspect) => {
                self.extend_timeout(suspect, src, cx);
                self.on_alive_elsewhere(suspect, src, cx);
            }
            _ => cx.drop_from_peer(DropReason::Malformed, Some(src)),
        }
    }

    /// Notifies the members that recently requested a probe that `suspect` has responded.
    pub(super) fn notify_requesters(&mut self, suspect: Uuid, cx: &mut Cx<'_>) {
        let Some(requesters) = self.helper.requesters_by_suspect.remove(&suspect) else { return };
        for (requester, since) in requesters {
            if cx.now.since(since) <= self.config.timeout {
                cx.send_urgent(Message::of_extension(requester, Extension::SuspectAlive(suspect)));
            }
        }
    }
}
