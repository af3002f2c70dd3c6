//! Delivery of operation results to the waiting callers.
//!
//! When CPUs are scarce, the thread that the driver wakes for the first result of a batch preempts
//! the driver, finds no other work and sleeps again, which costs two context switches per result.
//! Each woken caller therefore helps to deliver the remaining results. This is only an
//! optimization: the driver continues until the queue is empty.

use rgroups_core::OpResult;
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use tokio::sync::oneshot;

/// A caller's reply channel and its result.
pub(crate) type Reply = (oneshot::Sender<OpResult>, OpResult);

/// The results that have not been delivered yet.
#[derive(Debug, Default)]
pub(crate) struct Replies(Mutex<VecDeque<Reply>>);

impl Replies {
    /// Queues `replies` and delivers them.
    pub(crate) fn send(&self, replies: &mut Vec<Reply>) {
        if replies.len() == 1 {
            replies.drain(..).for_each(|(to, result)| drop(to.send(result)));
        } else if !replies.is_empty() {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(replies.drain(..));
            self.deliver_all();
        }
    }

    /// Delivers all queued results.
    pub(crate) fn deliver_all(&self) {
        let next = || self.0.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
        while let Some((to, result)) = next() {
            // A dropped receiver means that the caller cancelled the operation.
            let _ = to.send(result);
        }
    }
}
