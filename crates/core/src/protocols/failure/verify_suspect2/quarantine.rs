//! Keeps a member that was removed for a [failed link](super::link_check) from merging back at once.
//!
//! The link has probably not recovered yet, and each merge would block the senders again. Over TCP,
//! the *quarantine* continues for as long as the member answers small probes but no padded one.
//! The coordinator tells the other members, because a merge leader may ask any of them. It also names
//! the other end of the link to the removed member, which then [stays out](super::failed_link) by itself.

use super::failed_link::report_membership;
use super::link_check::send_padded_probe;
use super::{PROBE_QUARANTINED, VerifySuspect2, probe};
use crate::types::capabilities::probes_indirectly;
use crate::wire::{Extension, Message};
use crate::{Cx, Dir, Flow, MembershipEvent, Time, Uuid, View, ViewId};
use alloc::vec::Vec;
use core::time::Duration;

/// The duration of a quarantine that is not extended.
const DURATION: Duration = Duration::from_secs(20);
/// The extension after a response. Responses are rare, because most are stuck behind large packets.
const EXTENSION: Duration = Duration::from_secs(120);
/// How long another member upholds the quarantine after the coordinator's last notice.
const NOTICE_VALIDITY: Duration = Duration::from_secs(3);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum number of quarantines that notices may create.
const MAX_ADOPTED: usize = 1024;

#[derive(Debug)]
pub(super) struct Quarantine {
    /// The member that has requested the removal, at the member that has carried it out.
    requester: Option<Uuid>,
    earliest_end: Time,
    /// The extended end, while no padded probe has been acknowledged.
    probed_until: Option<Time>,
}

impl Quarantine {
    pub(super) fn end(&self) -> Time {
        self.probed_until.unwrap_or(self.earliest_end)
    }

    pub(super) fn on_padded_probe_acknowledged(&mut self) {
        self.probed_until = None;
    }
}

impl VerifySuspect2 {
    pub(super) fn quarantine(&mut self, member: Uuid, requester: Uuid, cx: &mut Cx<'_>) {
        let earliest_end = cx.now + DURATION;
        let is_tcp = cx.has_connections();
        let probed_until = (is_tcp && probes_indirectly(member)).then_some(earliest_end);
        self.quarantined
            .insert(member, Quarantine { requester: Some(requester), earliest_end, probed_until });
        announce(member, cx);
        cx.arm(PROBE_QUARANTINED, cx.now + PROBE_INTERVAL);
    }

    /// Handles the coordinator's notice of a quarantine.
    pub(super) fn adopt_quarantine(&mut self, member: Uuid, cx: &mut Cx<'_>) {
        if self.quarantined.len() < MAX_ADOPTED || self.quarantined.contains_key(&member) {
            let quarantine = Quarantine {
                requester: None,
                earliest_end: cx.now + NOTICE_VALIDITY,
                probed_until: None,
            };
            self.quarantined.insert(member, quarantine);
        }
        cx.arm_if_idle(PROBE_QUARANTINED, cx.now + PROBE_INTERVAL);
    }

    pub(super) fn probe_quarantined(&mut self, cx: &mut Cx<'_>) {
        self.quarantined.retain(|_, quarantine| cx.now < quarantine.end());
        for (member, quarantine) in &self.quarantined {
            if quarantine.probed_until.is_some() {
                probe(self.config.id, *member, cx);
            }
            if let Some(requester) = quarantine.requester {
                report_membership(requester, *member, cx);
            }
            if cx.group().is_coordinator() && cx.now + NOTICE_VALIDITY <= quarantine.end() {
                announce(*member, cx);
            }
            cx.arm(PROBE_QUARANTINED, cx.now + PROBE_INTERVAL);
        }
    }

    /// Handles a small probe of `member`, or its response to one.
    pub(super) fn extend_quarantine(&mut self, member: Uuid, cx: &mut Cx<'_>) {
        if !cx.is_member(member)
            && let Some(Quarantine { probed_until: Some(until), .. }) =
                self.quarantined.get_mut(&member)
        {
            *until = cx.now + EXTENSION;
            send_padded_probe(member, cx);
        }
    }

    /// Removes the views with a quarantined member from a proposed merge.
    pub(super) fn restrict_merge(
        &self,
        views: &[(Uuid, View)],
        announced: &[(Uuid, ViewId)],
        cx: &mut Cx<'_>,
    ) -> Flow {
        let is_barred = |(reporter, view): &(Uuid, View)| {
            self.quarantined.iter().any(|(member, quarantine)| {
                // An extension must not keep out healthy members whose view is outdated.
                let end =
                    if member == reporter { quarantine.end() } else { quarantine.earliest_end };
                cx.now < end && !cx.is_member(*member) && view.contains(*member)
            })
        };
        if !views.iter().any(is_barred) {
            return Flow::Pass;
        }
        let views: Vec<_> = views.iter().filter(|report| !is_barred(report)).cloned().collect();
        if views.iter().any(|(_, view)| view.id != views[0].1.id) {
            cx.raise(Dir::Up, MembershipEvent::MergeViews { views, announced: announced.to_vec() });
        }
        Flow::Stop
    }
}

/// Tells the other members that `member` is in quarantine.
fn announce(member: Uuid, cx: &mut Cx<'_>) {
    let is_recipient = |m: &Uuid| *m != member && *m != cx.local() && probes_indirectly(*m);
    let recipients: Vec<Uuid> = cx.group().members().iter().copied().filter(is_recipient).collect();
    for to in recipients {
        cx.send_down(Message::of_extension(to, Extension::Quarantined(member)));
    }
}
