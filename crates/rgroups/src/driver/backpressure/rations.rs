//! Rations the reply reserve among [multiplexed](Inbox::concurrent_send) readers.
//!
//! A new send of such a task is either a reply or unrelated. It gets the reserve once for each message
//! that the reader handles. That suffices for a reply, and an unrelated sender gains little.

use crate::driver::delivery::{Inbox, Progress};
use rgroups_core::{OpId, Time};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The interval of further rations for one message, in case its handler sends several replies or an
/// unrelated send took the first.
const RENEW_AFTER: Duration = Duration::from_secs(1);

/// The state of a reader at its last ration.
#[derive(Debug)]
struct Ration {
    inbox: Weak<Inbox>,
    at: Time,
    progress: Progress,
    concurrent_send: OpId,
}

/// The last ration of each reader that has not read on since, by [`Inbox::id`].
#[derive(Debug, Default)]
pub(super) struct Rations(BTreeMap<u64, Ration>);

impl Rations {
    /// Ends the rations of the readers that have read on. One that did so without a concurrent send
    /// was waiting for its reply, and is no longer rationed.
    pub(super) fn review(&mut self) {
        self.0.retain(|_, ration| {
            let Some(inbox) = ration.inbox.upgrade() else { return false };
            if inbox.progress() == ration.progress {
                return true;
            }
            if inbox.concurrent_send() == Some(ration.concurrent_send) {
                inbox.forget_concurrent_send();
            }
            false
        });
    }

    /// Returns whether the sends of a reader that are newer than `concurrent_send` get the reserve now.
    pub(super) fn grant(&mut self, now: Time, inbox: &Arc<Inbox>, concurrent_send: OpId) -> bool {
        // One check may grant it to sends that wait for different things.
        let is_spent = |last: &Ration| last.at < now && now.since(last.at) < RENEW_AFTER;
        if self.0.get(&inbox.id()).is_some_and(is_spent) {
            return false;
        }
        let progress = inbox.progress();
        let ration = Ration { inbox: Arc::downgrade(inbox), at: now, progress, concurrent_send };
        self.0.insert(inbox.id(), ration);
        true
    }
}
