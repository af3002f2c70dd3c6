//! Notifies lock guards that their lock is lost.
//!
//! A *guard* is the application's handle to a held lock. The LOCK layer reports a revoked lock with
//! a `LockLost` notice (an unsolicited notification), which the member's event loop passes to each
//! registered `Service`. `LockLoss::Taken` means that the lock was granted to another holder.

use crate::driver::Service;
use crate::driver::shared::Shared;
use rgroups_core::services::lock::{LockLoss, LockLost};
use rgroups_core::{Notice, OpId};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// The loss notification channels of a member's lock guards, keyed by the operation that acquired
/// the lock.
#[derive(Debug, Default)]
pub(super) struct LossNotifier(Mutex<Watchers>);

#[derive(Debug, Default)]
struct Watchers {
    senders: HashMap<OpId, watch::Sender<Option<LockLoss>>>,
    /// The size at which the entries of dropped guards are pruned next.
    prune_at: usize,
}

impl LossNotifier {
    fn lock(&self) -> MutexGuard<'_, Watchers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a receiver for the loss of the lock that `op` acquires.
    pub(super) fn watch(&self, op: OpId) -> watch::Receiver<Option<LockLoss>> {
        let (sender, receiver) = watch::channel(None);
        let mut watchers = self.lock();
        watchers.senders.insert(op, sender);
        if watchers.senders.len() > watchers.prune_at {
            watchers.senders.retain(|_, sender| !sender.is_closed());
            watchers.prune_at = 64 + watchers.senders.len() * 2;
        }
        receiver
    }

    /// Notifies the guard of a lost lock. `hold` is the operation that acquired the lock.
    fn lose(&self, LockLost { hold, why }: LockLost) {
        if let Some(sender) = self.lock().senders.remove(&hold) {
            sender.send_replace(Some(why));
        }
    }
}

impl Service for LossNotifier {
    fn on_notice(&self, _shared: &Arc<Shared>, notice: Notice) -> Option<Notice> {
        let Some(lost) = notice.body.get() else { return Some(notice) };
        self.lose(*lost);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_reaches_its_guard_and_dropped_guards_are_pruned() {
        let holds = LossNotifier::default();
        let lost = holds.watch(OpId(0));
        (1..1_000).for_each(|op| drop(holds.watch(OpId(op))));
        assert!(holds.lock().senders.len() < 200);
        holds.lose(LockLost { hold: OpId(0), why: LockLoss::Taken });
        assert_eq!(*lost.borrow(), Some(LockLoss::Taken));
    }
}
