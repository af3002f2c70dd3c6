//! Support for [synchronous multicasts](crate::protocols::rsvp), which are retransmitted to the
//! members that have not acknowledged them.

use super::ReliableMulticast;
use super::responder::xmit_response;
use crate::{AckEvent, Cx, Dir, Uuid};
use alloc::vec::Vec;

impl ReliableMulticast {
    /// Retransmits the synchronous message `id` to each member in `to`.
    ///
    /// For a fragmented message only the first and last fragments are sent, which lets the receiver
    /// detect and request the rest. Messages that all members have delivered are already purged and
    /// are skipped.
    pub(super) fn repeat(&mut self, id: u64, to: &[Uuid], cx: &mut Cx<'_>) {
        let Some(seqnos) = self.syncs.seqnos(id) else { return };
        let mut list = Vec::from([seqnos.first, seqnos.last]);
        list.dedup();
        let local = cx.local();
        for member in to.iter().filter(|m| self.senders.contains_key(m)) {
            for seqno in &list {
                let Some(kept) = self.send_state.window.get(*seqno) else { continue };
                if !self.budget.admits(kept.length(), cx.now) {
                    return;
                }
                let copy = xmit_response(kept, local, *seqno, *member, self.settings.id);
                let is_sent = self.requests.resend(Some(*member), local, *seqno, copy, cx);
                self.counters.xmit_rsps_sent += u64::from(is_sent);
            }
        }
    }

    /// Notifies RSVP of the synchronous sends up to `seqno`, which all members have delivered.
    pub(super) fn complete_syncs_upto(&mut self, seqno: i64, cx: &mut Cx<'_>) {
        for id in self.syncs.take_acknowledged(seqno) {
            cx.raise(Dir::Up, AckEvent::SyncCovered { id, by: None });
        }
    }
}
