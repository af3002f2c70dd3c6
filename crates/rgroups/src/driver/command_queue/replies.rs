//! Results on their way to those who wait for them.
//!
//! Where processors are scarce, the thread that the driver wakes for the first result of a turn takes the driver's
//! place, finds nothing else to do and sleeps again: two switches for each result. So whoever is woken helps to
//! hand out the rest. Nothing depends on that: the driver goes on until none is left.

use rgroups_core::OpResult;
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use tokio::sync::oneshot;

/// Who waits, and what for.
pub(crate) type Reply = (oneshot::Sender<OpResult>, OpResult);

/// Those that were not handed out yet.
#[derive(Debug, Default)]
pub(crate) struct Replies(Mutex<VecDeque<Reply>>);

impl Replies {
    /// Hands these out.
    pub(crate) fn send(&self, replies: &mut Vec<Reply>) {
        if !replies.is_empty() {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(replies.drain(..));
            self.help();
        }
    }

    /// Hands out what is left.
    pub(crate) fn help(&self) {
        let next = || self.0.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
        while let Some((to, result)) = next() {
            // Whoever no longer waits has withdrawn the call.
            let _ = to.send(result);
        }
    }
}
