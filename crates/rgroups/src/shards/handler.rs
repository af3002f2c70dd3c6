//! Admits a request at a host, and runs its handler under the shard's lock.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rgroups::{Availability, Channel};

use super::placement::shard_of;
use super::protocol::Rejection;
use super::slot::{Ownership, Phase, Slot};
use super::supervisor::HostedShards;
use super::wait::{Watched, until, within};

pub(super) fn not_assigned() -> Rejection {
    Rejection::Unavailable("it is assigned to another host".to_owned())
}

/// A request's place in the queue of its key.
struct QueuedRequest<'a, S> {
    slot: &'a Watched<Slot<S>>,
    key: Bytes,
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl<'a, S> QueuedRequest<'a, S> {
    fn new(slot: &'a Watched<Slot<S>>, key: Bytes) -> Self {
        let mut state = slot.lock();
        let queue = state.keys.entry(key.clone()).or_default();
        queue.requests += 1;
        Self { slot, key, turn: Arc::clone(&queue.turn) }
    }
}

impl<S> Drop for QueuedRequest<'_, S> {
    fn drop(&mut self) {
        let mut state = self.slot.lock();
        let Some(queue) = state.keys.get_mut(&self.key) else { return };
        queue.requests -= 1;
        if queue.requests == 0 {
            state.keys.remove(&self.key);
        }
    }
}

/// Counts a handler, for which a handover waits.
pub(super) struct RunningHandler<S> {
    hosted: Arc<HostedShards<S>>,
    index: u32,
    ownership: Arc<Ownership<S>>,
}

impl<S> RunningHandler<S> {
    /// Returns `None` if `admit` finds no ownership.
    fn start(
        hosted: &Arc<HostedShards<S>>,
        index: u32,
        admit: fn(&Slot<S>) -> Option<&Arc<Ownership<S>>>,
    ) -> Option<Self> {
        let mut slot = hosted.slots[index as usize].lock();
        let ownership = Arc::clone(admit(&slot)?);
        slot.running += 1;
        Some(Self { hosted: Arc::clone(hosted), index, ownership })
    }

    pub(super) fn start_nested(hosted: &Arc<HostedShards<S>>, index: u32) -> Option<Self> {
        Self::start(hosted, index, Slot::serving_nested)
    }
}

impl<S> Drop for RunningHandler<S> {
    fn drop(&mut self) {
        let slot = &self.hosted.slots[self.index as usize];
        let mut state = slot.lock();
        state.running -= 1;
        if state.running == 0 && state.serving().is_none() {
            drop(state);
            slot.modify(|_| ());
        }
    }
}

/// Waits for the shard of `key`, the key's turn and a slot of the method, in all for at most `max_wait`.
/// Then runs `job`. A `nested` request has been admitted to the shard already.
pub(super) async fn run<S, F: Future>(
    hosted: &Arc<HostedShards<S>>,
    method_index: usize,
    key: Bytes,
    max_wait: Duration,
    nested: Option<RunningHandler<S>>,
    job: impl FnOnce(Arc<S>) -> F,
) -> Result<F::Output, Rejection> {
    let (channel, index) = (&hosted.channel, shard_of(&key, hosted.settings.layout.count));
    let slot = &hosted.slots[index as usize];
    let queued = QueuedRequest::new(slot, key);
    let is_nested = nested.is_some();
    let has_waited_for_shard = !is_nested && is_arriving(&slot.lock());
    let admission = async {
        let turns =
            async { (queued.turn.lock().await, hosted.methods[method_index].acquire().await) };
        if is_nested {
            return Some(turns.await);
        }
        slot.wait_until(|slot| !is_arriving(slot)).await;
        until(slot.wait_until(|slot| slot.serving().is_none()), turns).await
    };
    let Some(_turns) = within(channel, max_wait, admission).await.flatten() else {
        if is_nested {
            return Err(Rejection::Overloaded);
        }
        // A request that has spent its time on a handover says nothing about the load, and is repeated.
        let otherwise = if has_waited_for_shard {
            Rejection::Unavailable("it has only just loaded the shard".to_owned())
        } else {
            Rejection::Overloaded
        };
        return Err(rejection(channel, &slot.lock(), otherwise));
    };
    let Some(running) = nested.or_else(|| RunningHandler::start(hosted, index, Slot::serving))
    else {
        return Err(rejection(channel, &slot.lock(), not_assigned()));
    };
    let Ownership { guard, state } = &*running.ownership;
    let mut has_started = false;
    let result = guard.while_held(async {
        has_started = true;
        job(Arc::clone(state)).await
    });
    match result.await {
        Ok(output) => Ok(output),
        Err(_) if has_started => Err(Rejection::Lost),
        Err(loss) => Err(Rejection::Unavailable(loss.to_string())),
    }
}

/// Returns whether the shard is on its way to this member.
fn is_arriving<S>(slot: &Slot<S>) -> bool {
    slot.is_assigned && !matches!(slot.phase, Phase::Serving(_) | Phase::Failed(_))
}

/// Explains why a request has not started. Returns `otherwise` if the shard admits requests.
fn rejection<S>(channel: &Channel, slot: &Slot<S>, otherwise: Rejection) -> Rejection {
    let reason = match &slot.phase {
        _ if !slot.is_assigned => return not_assigned(),
        Phase::Serving(_) => return otherwise,
        Phase::Failed(failure) => failure.clone(),
        Phase::Loading => "it is still loading the shard".to_owned(),
        Phase::Releasing(_) => "it is still saving the shard".to_owned(),
        Phase::Idle | Phase::Acquiring => match channel.store_status() {
            Some(status) if status.availability != Availability::Available => status.to_string(),
            _ => "it waits for the previous owner to release the shard".to_owned(),
        },
    };
    Rejection::Unavailable(reason)
}
