//! Decides whether a flush lists this member as not subscribed: since the caller's previous flush,
//! the member has discarded multicasts for lack of a reader, and has read none on any route.

use super::lane::Lane;
use crate::{Disposition, Uuid, VecMap, View};

/// When multicasts were last read and discarded, on a clock that counts reports of consumption.
#[derive(Debug, Default)]
pub(super) struct Readership {
    clock: u64,
    raw: LastUse,
    named: LastUse,
    replies: VecMap<Uuid, LastReply>,
}

#[derive(Debug, Default)]
struct LastUse {
    read: u64,
    discarded: u64,
}

#[derive(Debug, Default)]
struct LastReply {
    flush: u64,
    at: u64,
    is_unsubscribed: bool,
}

impl Readership {
    pub(super) fn record(&mut self, lane: Lane, disposition: Disposition) {
        self.clock += 1;
        let last = if lane.is_named() { &mut self.named } else { &mut self.raw };
        match disposition {
            Disposition::Handled | Disposition::Failed => last.read = self.clock,
            Disposition::NotSubscribed => last.discarded = self.clock,
        }
    }

    /// Returns the answer for a flush of `caller`. A repeated request, and a flush without new
    /// multicasts, get the previous answer.
    pub(super) fn is_unsubscribed(&mut self, caller: Uuid, flush: u64, is_local: bool) -> bool {
        let reply = self.replies.entry(caller).or_default();
        if reply.flush == flush {
            return reply.is_unsubscribed;
        }
        // Once raw messages are discarded, their reader is gone for good.
        let reads_raw = self.raw.read > reply.at && self.raw.discarded == 0;
        let discards_raw = self.raw.discarded > reply.at && !is_local;
        if reads_raw || self.named.read > reply.at {
            reply.is_unsubscribed = false;
        } else if discards_raw || self.named.discarded > reply.at {
            reply.is_unsubscribed = true;
        }
        reply.flush = flush;
        reply.at = self.clock;
        reply.is_unsubscribed
    }

    pub(super) fn install(&mut self, view: &View) {
        self.replies.retain(|caller, _| view.contains(*caller));
    }
}
