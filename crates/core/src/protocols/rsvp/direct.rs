//! Synchronous sends on [direct topics](crate::protocols::routes).
//!
//! ROUTES fixes the addressees of a message when it admits it. All other members count as not subscribed,
//! without a response. A session loses no message unless it is reset, so these sends need no reminders or
//! probes.

use super::Rsvp;
use super::addressees::{Addressees, Status};
use super::waiting::Carrier;
use crate::stack::event::{Addressed, Unsubscribed};
use crate::types::capabilities::is_visible_to;
use crate::types::incident::Scope;
use crate::{Cx, Uuid};
use alloc::vec::Vec;

impl Rsvp {
    pub(super) fn record_addressees(&mut self, addressed: &Addressed, cx: &Cx<'_>) {
        let Addressed { route, prefixes, id, subscribers, former } = addressed;
        let sync = id.and_then(|id| self.syncs.get_mut(&id));
        match route {
            Some(route) => {
                self.ledger.record_addressees(
                    *route,
                    prefixes,
                    subscribers,
                    sync.as_ref().map(|sync| sync.position),
                );
            }
            None => self.ledger.forget_audiences(),
        }
        let Some(sync) = sync else { return };
        let members = match sync.carrier {
            Carrier::Direct { is_subset: true } => sync.addressees.members().to_vec(),
            _ => {
                let members = cx.group().members().iter().copied();
                let mut visible: Vec<Uuid> =
                    members.filter(|m| is_visible_to(*m, cx.local())).collect();
                visible.sort_unstable();
                visible
            }
        };
        // The view may have changed while the message waited.
        sync.addressees = Addressees::new(members);
        sync.addressees.settle(Status::Left, |m| !cx.is_member(m));
        sync.addressees
            .settle(Status::NotSubscribed, |m| !subscribers.contains(&m) && !former.contains(&m));
        sync.begin_incidents(&self.ledger);
    }

    /// Stops waiting for a member that was addressed only because its subscriptions were unknown.
    #[cold]
    pub(super) fn release_non_subscriber(&mut self, unsubscribed: &Unsubscribed, cx: &mut Cx<'_>) {
        let Unsubscribed { peer, topics } = unsubscribed;
        for &topic in topics {
            self.ledger.confirm_addressees(topic, [*peer].into_iter(), u64::MAX);
        }
        self.settle_direct(*peer, Status::NotSubscribed, |route| topics.contains(&route), cx);
    }

    /// Stops waiting for `peer` in the sends that its previous session has carried.
    #[cold]
    pub(super) fn handle_session_reset(
        &mut self,
        peer: Uuid,
        reunited_in: Option<u64>,
        has_lost_messages: bool,
        cx: &mut Cx<'_>,
    ) {
        match reunited_in {
            Some(view) => self.ledger.learn_of_reunion(peer, view),
            None if has_lost_messages => self.ledger.record_loss(peer, Scope::Multicasts),
            None => {}
        }
        let status = if reunited_in.is_some() { Status::Left } else { Status::Failed };
        self.settle_direct(peer, status, |_| true, cx);
    }

    /// Gives `peer` a final status in the admitted sends on the selected topics.
    fn settle_direct(
        &mut self,
        peer: Uuid,
        status: Status,
        is_selected: impl Fn(u64) -> bool,
        cx: &mut Cx<'_>,
    ) {
        for id in self.pending_ids() {
            if let Some(sync) = self.syncs.get_mut(&id)
                && matches!(sync.carrier, Carrier::Direct { .. })
                && !sync.is_queued()
                && is_selected(sync.route)
            {
                sync.addressees.settle(status, |member| member == peer);
                self.finish_if_complete(id, cx);
            }
        }
    }
}
