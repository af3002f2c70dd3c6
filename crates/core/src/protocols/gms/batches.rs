//! Processes incoming batches: extracts GMS messages and splits a batch at each view change.
//!
//! Multicasts that belong to a [pending] view are deferred until it is installed, as are views that
//! follow a pending merged view. Unicasts from non-members go to [`super::holding`].
//!
//! [pending]: crate::protocols::gms::pending

use super::Gms;
use crate::types::message::is_receipt_request;
use crate::wire::{Address, Extension, Header, ProtId};
use crate::{Batch, Cx, DropReason, Message};

/// Returns whether `m` comes from a member of another site. Such a sender is never in a local view.
pub(super) fn is_from_remote_site(m: &Message) -> bool {
    matches!(m.src, Some(Address::Site(_)))
}

/// Drops the multicasts of a sender that is not in the view, except those from other sites. NAKACK2
/// has already dropped such a sender's reliable multicasts, so only unreliable ones, which have no
/// seqno, get this far.
#[cold]
pub(super) fn drop_multicasts(batch: &mut Batch, cx: &mut Cx<'_>) {
    let src = batch.src;
    batch.retain(|m| {
        let pass = is_from_remote_site(m);
        if !pass {
            cx.drop_from_peer(DropReason::NotAMember, Some(src));
        }
        pass
    });
}

impl Gms {
    /// Extracts the GMS messages from a batch and splits the batch at a view change. Messages that
    /// precede the view are passed up before it, the others after it.
    #[cold]
    pub(super) fn split(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let mut pass = batch.like();
        let mut rest = batch.take_all().into_iter();
        while let Some(mut m) = rest.next() {
            if is_receipt_request(&m) {
                m.headers.remove(ProtId::GMS);
                self.receive_receipt_request(src, cx);
            }
            let Some(header) = m.headers.remove(ProtId::GMS) else {
                if let Some(extension) = m.headers.extension_of(ProtId::GMS) {
                    self.receive_extension(src, extension, &m, cx);
                } else if self.defers_batch(&pass) {
                    self.defer_until_view(src, m);
                } else {
                    pass.push(m);
                }
                continue;
            };
            let Header::Gms(h) = header else {
                cx.drop_from_peer(DropReason::Malformed, Some(src));
                continue;
            };
            if self.follows_pending_merge(src, &h, &m) {
                m.headers.put(ProtId::GMS, Header::Gms(h));
                self.defer_until_merge(src, m, cx);
                continue;
            }
            let before = self.view.as_deref().map(|v| v.id);
            let mut earlier = core::mem::replace(&mut pass, batch.like());
            if !earlier.is_empty() && !self.is_member(src) {
                match batch.multicast {
                    true => drop_multicasts(&mut earlier, cx),
                    false => self.hold(&mut earlier, cx),
                }
            }
            cx.deliver_up(earlier);
            for extension in m.headers.extensions() {
                if let Extension::LeftVoluntarily(members) = extension {
                    self.receive_voluntary_leavers(members, cx);
                } else if let Extension::MessagesAbandoned(list) = extension {
                    self.receive_incomplete_leavers(list, cx);
                }
            }
            self.receive(src, &h, &m, cx);
            if self.view.as_deref().map(|v| v.id) != before {
                return self.after_view(batch, rest, cx);
            }
        }
        batch.replace(pass.take_all());
    }

    /// Passes up the messages that follow a view in their batch. Multicasts are dropped if their
    /// sender is not in the new view.
    fn after_view(&mut self, batch: &Batch, rest: impl Iterator<Item = Message>, cx: &mut Cx<'_>) {
        let mut later = batch.like();
        rest.for_each(|m| later.push(m));
        if batch.multicast && !self.is_member(batch.src) && !later.is_empty() {
            return cx.drop_from_peer(DropReason::NotAMember, Some(batch.src));
        }
        cx.up_again(later);
    }
}
