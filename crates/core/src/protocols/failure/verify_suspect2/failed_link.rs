//! Keeps the excluded end of a failed link out of the group until the link works.
//!
//! The excluded member keeps this state, so that a change of coordinator does not lose it. It probes
//! the other end, and asks a few members, its *witnesses*, whether that end is still in their view.
//! While they say so, it avoids merges and joiners. A member that knows of a failed link does not know
//! which end will be excluded, so both ends ask, and only the excluded one gets an answer.

use super::link_check::send_padded_probe;
use super::{PROBE_FAILED_LINKS, VerifySuspect2, probe};
use crate::stack::app::NetworkNotice;
use crate::types::capabilities::probes_indirectly;
use crate::wire::{Extension, Message};
use crate::{AppEvent, Cx, Dir, DropReason, GroupChange, MembershipEvent, Time, Uuid, ViewChange};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

/// The number of verification timeouts after which a link counts as failed. It is less than any wait
/// before a removal.
const TIMEOUTS_TO_FAIL: u32 = 3;
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// How long the answer of a witness keeps this member out. It covers the loss of two rounds.
const ANSWER_VALIDITY: Duration = Duration::from_secs(7);
/// A link is forgotten after this long without news of its other end.
const EXPIRY: Duration = Duration::from_secs(20);
/// The maximum number of links that are probed. Any one of them keeps this member out.
pub(super) const MAX_FAILED_LINKS: usize = 8;

/// The link to a peer that is alive and does not respond to this member.
#[derive(Debug)]
pub(super) struct FailedLink {
    /// The peer's address, which the address book forgets some time after the peer has left the view.
    address: Option<SocketAddr>,
    witnesses: Vec<Uuid>,
    /// When a witness has last reported on the peer.
    heard_at: Time,
    standing: Standing,
}

/// This member's relation to the group of the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Unknown,
    /// That group has excluded this member, as was first reported at `since`.
    Excluded {
        since: Time,
    },
    /// In addition, the link has stayed silent, and the application has been told.
    StayingOut,
}

impl VerifySuspect2 {
    /// Handles the report of `witness` that `peer`, which has been silent since `since`, is alive.
    pub(super) fn note_failed_link(
        &mut self,
        peer: Uuid,
        witness: Uuid,
        since: Time,
        cx: &mut Cx<'_>,
    ) {
        if cx.running_time().since(since) >= self.config.timeout * TIMEOUTS_TO_FAIL {
            self.track_failed_link(peer, witness, cx);
        }
    }

    fn track_failed_link(&mut self, peer: Uuid, witness: Uuid, cx: &mut Cx<'_>) {
        if let Some(link) = self.failed_links.get_mut(&peer) {
            link.heard_at = cx.now;
        } else if self.failed_links.len() < MAX_FAILED_LINKS {
            let mut witnesses = self.helpers_for(peer, cx);
            if !witnesses.contains(&witness) {
                witnesses.push(witness);
            }
            let (address, standing) = (cx.address_of(peer), Standing::Unknown);
            let link = FailedLink { address, witnesses, heard_at: cx.now, standing };
            self.failed_links.insert(peer, link);
            probe(self.config.id, peer, cx);
            cx.arm_if_idle(PROBE_FAILED_LINKS, cx.now + PROBE_INTERVAL);
        }
    }

    /// Handles the report that the view of `witness`, with the number `view`, has `peer` and lacks this
    /// member.
    pub(super) fn on_still_member(
        &mut self,
        peer: Uuid,
        view: u64,
        witness: Uuid,
        cx: &mut Cx<'_>,
    ) {
        let Some(own) = cx.group().view.as_ref().map(|own| own.id.id) else { return };
        let was_asked =
            self.failed_links.get(&peer).is_some_and(|l| l.witnesses.contains(&witness));
        // A witness with an older view may be about to admit this member. But an excluded member also
        // creates views that no other member installs, so the numbers do not matter for a known link.
        let is_excluded = match cx.is_member(witness) {
            true => was_asked || view > own,
            false => was_asked && cx.group().members().len() == 1,
        };
        if peer == cx.local() || !is_excluded {
            return cx.drop_from_peer(DropReason::Stale, Some(witness));
        }
        if cx.is_member(witness) {
            cx.raise(Dir::Up, MembershipEvent::NewerView(witness));
        }
        self.track_failed_link(peer, witness, cx);
        if let Some(link) = self.failed_links.get_mut(&peer)
            && link.standing == Standing::Unknown
        {
            link.standing = Standing::Excluded { since: cx.now };
            self.publish_standing(cx);
        }
    }

    pub(super) fn probe_failed_links(&mut self, cx: &mut Cx<'_>) {
        for (&peer, link) in &mut self.failed_links {
            if cx.now.since(link.heard_at) >= ANSWER_VALIDITY {
                link.stop_staying_out(peer, cx);
            }
            if let Standing::Excluded { since } = link.standing
                && cx.now.since(since) >= PROBE_INTERVAL
            {
                link.standing = Standing::StayingOut;
                cx.notify_app(AppEvent::Network(NetworkNotice::StayingOut { member: peer }));
            }
        }
        self.failed_links.retain(|_, link| cx.now.since(link.heard_at) < EXPIRY);
        self.publish_standing(cx);
        for (&peer, link) in &self.failed_links {
            cx.learn(peer, None, cx.address_of(peer).or(link.address));
            probe(self.config.id, peer, cx);
            // If only the direction from the peer has failed, the peer may have noticed nothing.
            if link.standing == Standing::Unknown && cx.group().members().len() > 1 {
                report_membership(cx.local(), peer, cx);
            }
            for &witness in &link.witnesses {
                // This keeps the address of a non-member from expiring.
                cx.learn(witness, None, cx.address_of(witness));
                cx.send_urgent(Message::of_extension(witness, Extension::ProbeSuspect(peer)));
            }
            cx.arm(PROBE_FAILED_LINKS, cx.now + PROBE_INTERVAL);
        }
    }

    /// Handles the response of `peer` to a small probe. A TCP link must also carry a padded one.
    pub(super) fn on_failed_link_response(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        if !self.failed_links.contains_key(&peer) {
            return;
        }
        let is_tcp = cx.has_connections();
        if is_tcp && probes_indirectly(peer) {
            send_padded_probe(peer, cx);
        } else {
            self.on_link_recovered(peer, cx);
        }
    }

    pub(super) fn on_link_recovered(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        if let Some(mut link) = self.failed_links.remove(&peer) {
            link.stop_staying_out(peer, cx);
            self.publish_standing(cx);
        }
    }

    /// Handles a new view. A merge ends an exclusion. Any other view may be the first sign of one.
    pub(super) fn update_failed_links(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        if !view.reunited.is_empty() {
            for (&peer, link) in &mut self.failed_links {
                link.stop_staying_out(peer, cx);
            }
            self.publish_standing(cx);
        } else if !self.failed_links.is_empty() {
            cx.arm(PROBE_FAILED_LINKS, cx.now);
        }
    }

    pub(super) fn publish_standing(&self, cx: &mut Cx<'_>) {
        let is_out = self.failed_links.values().any(|link| link.standing != Standing::Unknown);
        if is_out != cx.group().has_failed_link {
            cx.change(GroupChange::FailedLink(is_out));
        }
    }
}

impl FailedLink {
    fn stop_staying_out(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        if core::mem::replace(&mut self.standing, Standing::Unknown) == Standing::StayingOut {
            cx.notify_app(AppEvent::Network(NetworkNotice::Returning { member: peer }));
        }
    }
}

/// Tells the non-member `to` that `member` is in the view, if that is so.
pub(super) fn report_membership(member: Uuid, to: Uuid, cx: &mut Cx<'_>) {
    let Some(view) = cx.group().view.as_ref().map(|view| view.id.id) else { return };
    if cx.is_member(member) && !cx.is_member(to) && probes_indirectly(to) {
        cx.send_urgent(Message::of_extension(to, Extension::StillMember { member, view }));
    }
}
