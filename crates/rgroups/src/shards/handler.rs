//! Admits a request at a host, and runs its handler under the shard's lock.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use rgroups::Channel;

use super::hosted::HostedShards;
use super::placement::shard_of;
use super::protocol::Rejection;
use super::slot::{Assignment, HandlerId, HandlerTimes, Ownership, Phase, Slot};
use super::wait::{Watched, first, until, within};
use super::{holders, nesting};

pub(super) fn not_assigned() -> Rejection {
    Rejection::Unavailable("it is assigned to another host".to_owned())
}

/// What decides when a request may start.
pub(super) struct Admission {
    pub(super) method_index: usize,
    pub(super) key: Bytes,
    pub(super) depth: u32,
    /// The time until the caller's deadline. All waits together may take half of it.
    pub(super) remaining: Duration,
}

/// A request's place in the queue of its key.
struct QueuedRequest<'a, S> {
    slot: &'a Watched<Slot<S>>,
    key: Bytes,
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl<'a, S> QueuedRequest<'a, S> {
    /// `state` is the locked `slot`.
    fn new(slot: &'a Watched<Slot<S>>, state: &mut Slot<S>, key: Bytes) -> Self {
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
struct RunningHandler<'a, S> {
    slot: &'a Watched<Slot<S>>,
    id: HandlerId,
    ownership: Arc<Ownership<S>>,
}

impl<'a, S> RunningHandler<'a, S> {
    /// Returns `None` if the shard does not admit the request.
    fn start(slot: &'a Watched<Slot<S>>, depth: u32, times: HandlerTimes) -> Option<Self> {
        let mut state = slot.lock();
        let ownership = Arc::clone(state.admitting(depth)?);
        state.last_handler += 1;
        let id = (depth, state.last_handler);
        state.running.insert(id, times);
        Some(Self { slot, id, ownership })
    }
}

impl<S> Drop for RunningHandler<'_, S> {
    fn drop(&mut self) {
        let mut state = self.slot.lock();
        state.running.remove(&self.id);
        if state.running.is_empty() && !matches!(state.phase, Phase::Serving(_)) {
            drop(state);
            self.slot.modify(|_| ());
        }
    }
}

/// Waits for the shard, the key's turn and a slot of the method. Then runs `job`.
pub(super) async fn run<S, F: Future>(
    hosted: &HostedShards<S>,
    Admission { method_index, key, depth, remaining }: Admission,
    job: impl FnOnce(Arc<S>) -> F,
) -> Result<F::Output, Rejection> {
    let (channel, index) = (&hosted.channel, shard_of(&key, hosted.settings.layout.count));
    let slot = &hosted.slots[index as usize];
    let arrival = channel.uptime();
    let (max_wait, deadline) = (remaining / 2, arrival.saturating_add(remaining));
    let (queued, has_waited_for_shard) = {
        let mut state = slot.lock();
        (QueuedRequest::new(slot, &mut state, key), state.admitting(depth).is_none())
    };
    let admission = async {
        if has_waited_for_shard {
            // Boxing keeps the future of all other requests small.
            let limit = arrival.saturating_add(max_wait);
            Box::pin(wait_for_shard(hosted, index, depth, limit)).await?;
        }
        let turns =
            async { (queued.turn.lock().await, hosted.methods[method_index].acquire().await) };
        let stopped = slot.wait_until(|slot| slot.admitting(depth).is_none());
        let turns = until(stopped, turns).await.ok_or_else(handing_over)?;
        let times = HandlerTimes { started: channel.uptime(), deadline };
        let running = RunningHandler::start(slot, depth, times).ok_or_else(handing_over)?;
        Ok((turns, running))
    };
    let Some(admitted) = within(channel, max_wait, admission).await else {
        let slot = slot.lock();
        return Err(match slot.admitting(depth) {
            None => unavailable(channel, &slot),
            // A request that has spent its time on a handover says nothing about the load, and is repeated.
            Some(_) if has_waited_for_shard => {
                Rejection::Unavailable("it has only just loaded the shard".to_owned())
            }
            Some(_) => Rejection::Overloaded,
        });
    };
    let (_turns, running) = admitted?;
    let Ownership { guard, state } = &*running.ownership;
    let mut has_started = false;
    let handling = async {
        has_started = true;
        job(Arc::clone(state)).await
    };
    let overdue = slot.wait_until(|slot| slot.assignment == Assignment::Overdue);
    match until(overdue, guard.while_held(nesting::scope(depth, handling))).await {
        Some(Ok(output)) => Ok(output),
        Some(Err(_)) if has_started => Err(Rejection::Lost),
        Some(Err(loss)) => Err(Rejection::Unavailable(loss.to_string())),
        None => {
            hosted.cancelled.fetch_add(1, Ordering::Relaxed);
            Err(Rejection::Lost)
        }
    }
}

/// Waits while the shard moves. Fails if it then does not admit the request, or if another host still owns it.
/// The request is refused at the time `limit`.
async fn wait_for_shard<S>(
    hosted: &HostedShards<S>,
    index: u32,
    depth: u32,
    limit: Duration,
) -> Result<(), Rejection> {
    let (channel, slot) = (&hosted.channel, &hosted.slots[index as usize]);
    let other_holder = async {
        loop {
            slot.wait_until(Slot::is_acquiring).await;
            if let Some(holder) = hosted.holders.get(index).await
                && holder != channel.address()
                && slot.lock().is_acquiring()
            {
                return Err(Rejection::Redirect(holder.to_bits()));
            }
            channel.sleep(holders::MAX_AGE).await;
        }
    };
    let settled = slot.wait_for(|slot| match slot.admitting(depth) {
        Some(_) => Some(Ok(())),
        None if slot.is_paused() => {
            slot.held_until = Some(slot.held_until.map_or(limit, |other| other.min(limit)));
            None
        }
        None if slot.is_acquiring() || matches!(slot.phase, Phase::Loading) => None,
        None => Some(Err(unavailable(channel, slot))),
    });
    first(settled, other_holder).await
}

fn handing_over() -> Rejection {
    Rejection::Unavailable("it is handing the shard over".to_owned())
}

/// Explains why a shard does not admit a request.
fn unavailable<S>(channel: &Channel, slot: &Slot<S>) -> Rejection {
    slot.obstacle(channel).map_or_else(not_assigned, Rejection::Unavailable)
}
