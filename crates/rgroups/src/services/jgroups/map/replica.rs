//! The local replica of a map. The driver feeds it requests, views and fetched states in delivery
//! order.
//!
//! The `Replicator` makes the decisions, and returns `ReplicatorAction`s for this module to
//! perform.

use super::events::{EventQueue, LostEntry, MapEvent};
use crate::driver::Service;
use crate::driver::command_queue::Request;
use crate::driver::shared::Shared;
use crate::driver::state::{StateReader, StateResponder};
use crate::log::log;
use crate::watch::Watch;
use crate::{Address, ObjectValue, block_on};
use bytes::Bytes;
use rgroups_core::services::map::{Difference, Lost, Replica, Replicator, ReplicatorAction};
use rgroups_core::services::rpc::Respond;
use rgroups_core::wire::Value;
use rgroups_core::{AppEvent, Notice, ServiceRequest, Uuid};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, mpsc};
use std::time::Duration;

/// The local replica. Its entries change only on the driver's thread, where requests, views and
/// states arrive in order.
#[derive(Debug)]
pub(super) struct MapReplica {
    content: Mutex<Content>,
    /// The queues of the subscribers; `None` after the member has ended.
    subscribers: Mutex<Option<Subscribers>>,
    jobs: mpsc::Sender<Job>,
    /// The timeout for fetching a state.
    timeout: Duration,
}

#[derive(Debug)]
struct Content {
    /// The I/O-free state machine that holds the entries and keeps them in sync with other members.
    replicator: Replicator,
    /// The reason why the last fetched state could not be installed.
    unusable: Option<String>,
    /// The last cause of divergence that was logged in this view. Every update may repeat it.
    logged: Option<String>,
}

type Subscribers = Vec<Weak<Watch<EventQueue>>>;

/// A blocking task for the worker thread.
#[derive(Debug)]
enum Job {
    /// Sends a snapshot to the member that requested the state.
    Provide(StateResponder, Bytes),
    /// Fetches the state from the given member.
    Fetch(Address),
}

impl MapReplica {
    /// Creates the replica for a channel that is about to join, and starts its worker thread.
    pub(super) fn start(shared: &Arc<Shared>, timeout: Duration) -> std::io::Result<Arc<Self>> {
        let (jobs, work) = mpsc::channel();
        let replica = Arc::new(Self {
            content: Mutex::new(Content {
                replicator: Replicator::new(shared.local.0),
                unusable: None,
                logged: None,
            }),
            subscribers: Mutex::new(Some(Vec::new())),
            jobs,
            timeout,
        });
        let (shared, worker) = (Arc::downgrade(shared), Arc::downgrade(&replica));
        let thread = std::thread::Builder::new().name("rgroups-map".to_owned());
        thread.spawn(move || run(&work, &shared, &worker))?;
        Ok(replica)
    }

    fn lock(&self) -> MutexGuard<'_, Content> {
        // No code that can panic leaves the content inconsistent.
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn subscribers(&self) -> MutexGuard<'_, Option<Subscribers>> {
        self.subscribers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn publish(&self, event: MapEvent) {
        for queue in self.subscribers().iter().flatten().filter_map(Weak::upgrade) {
            queue.modify(|queue| queue.push(event.clone()));
        }
    }

    pub(super) fn subscribe(&self) -> Arc<Watch<EventQueue>> {
        let queue = Arc::<Watch<EventQueue>>::default();
        match &mut *self.subscribers() {
            Some(subscribers) => {
                subscribers.retain(|subscriber| subscriber.strong_count() > 0);
                subscribers.push(Arc::downgrade(&queue));
            }
            None => queue.borrow().closed = true,
        }
        queue
    }

    /// Calls `f` with the locked entries.
    pub(super) fn read<T>(&self, f: impl FnOnce(&Replica) -> T) -> T {
        f(self.lock().replicator.replica())
    }

    /// Returns the reason why the last fetched state could not be installed.
    pub(super) fn unusable(&self) -> Option<String> {
        self.lock().unusable.clone()
    }

    /// Applies an input to the replicator and performs the resulting actions. The lock is held
    /// throughout, which keeps the actions in order.
    pub(super) fn drive(&self, shared: &Shared, input: impl FnOnce(&mut Replicator)) {
        let mut content = self.lock();
        input(&mut content.replicator);
        while let Some(action) = content.replicator.poll() {
            if let ReplicatorAction::Diverged(_, reason) = &action
                && content.logged.as_ref() != Some(reason)
            {
                log!(warn, shared, code = "RG1006"; "{reason}");
                content.logged = Some(reason.clone());
            }
            self.perform(shared, action);
        }
    }

    /// Performs one action. Send failures are ignored: if the driver or worker is gone, the member
    /// has left.
    fn perform(&self, shared: &Shared, action: ReplicatorAction) {
        match action {
            ReplicatorAction::Answer(request, answer) => {
                shared.commands.push(Request::Command(Respond { request, answer }.detached()));
            }
            ReplicatorAction::Fetch(from) => drop(self.jobs.send(Job::Fetch(Address(from)))),
            ReplicatorAction::Changed(Difference { key, before, now }) => {
                let key = ObjectValue::from_value(key);
                match (now.map(ObjectValue::from_value), before.map(ObjectValue::from_value)) {
                    (Some(value), before) => self.publish(MapEvent::Set { key, value, before }),
                    (None, Some(before)) => self.publish(MapEvent::Removed { key, before }),
                    (None, None) => {}
                }
            }
            ReplicatorAction::Merged(survivors, lost) => {
                let lost = lost.into_iter().map(lost_entry).collect();
                self.publish(MapEvent::Merged { survivors: addresses(survivors), lost });
            }
            ReplicatorAction::Diverged(members, reason) => {
                self.publish(MapEvent::Diverged { members: addresses(members), reason });
            }
        }
    }

    /// Fetches a state and reports any failure to the replicator. On success, the driver installs
    /// the state.
    fn fetch(&self, shared: &Arc<Shared>, from: Address) {
        let reader = StateReader::request(shared, Some(from), self.timeout);
        let reason = match (reader.and_then(|r| block_on(r.read_to_end())), self.unusable()) {
            (Ok(Some(_)), None) => return,
            (Ok(Some(_)), Some(reason)) => reason,
            (Ok(None), _) => "the member has no state to provide".to_owned(),
            (Err(reason), _) => reason.to_string(),
        };
        self.drive(shared, |replicator| {
            replicator.fetch_failed(format!("{}: {reason}", shared.label(from)))
        });
    }
}

impl Service for MapReplica {
    fn on_notice(&self, shared: &Arc<Shared>, notice: Notice) -> Option<Notice> {
        if let Some(request) = notice.body.get() {
            self.drive(shared, |replicator| replicator.not_executed(request));
        }
        if !notice.body.get().is_some_and(Replicator::handles) {
            return Some(notice);
        }
        let request = notice.body.take()?;
        self.drive(shared, |replicator| replicator.requested(request));
        None
    }

    fn on_membership(&self, shared: &Shared, event: &AppEvent) {
        self.lock().logged = None;
        self.drive(shared, |replicator| match event {
            AppEvent::View(view) => replicator.installed(view),
            AppEvent::Rejoining { .. } => replicator.excluded(),
            _ => {}
        });
    }

    fn on_loss(&self, shared: &Shared, event: &AppEvent) {
        self.drive(shared, |replicator| match event {
            AppEvent::MissingFromState { from, .. } => replicator.missing_from_state(*from),
            _ => replicator.message_dropped(),
        });
    }

    /// The snapshot contains exactly the changes that were applied so far.
    fn provide_state(&self, responder: StateResponder) -> Option<StateResponder> {
        match self.read(Replica::snapshot) {
            // If the worker is gone, dropping the responder refuses the request.
            Ok(state) => drop(self.jobs.send(Job::Provide(responder, state))),
            Err(reason) => responder.refuse(reason.to_string()),
        }
        None
    }

    fn close(&self) {
        for queue in self.subscribers().take().iter().flatten().filter_map(Weak::upgrade) {
            queue.modify(|queue| queue.closed = true);
        }
    }

    fn install_state(&self, shared: &Shared, state: &Bytes) {
        let mut installed = Ok(());
        self.drive(shared, |replicator| installed = replicator.take(state));
        self.lock().unusable = installed.err().map(|reason| reason.to_string());
    }
}

fn addresses(members: Vec<Uuid>) -> Vec<Address> {
    members.into_iter().map(Address).collect()
}

fn lost_entry(l: Lost) -> LostEntry {
    let value = |v: Option<Value>| v.map(ObjectValue::from_value);
    LostEntry { key: ObjectValue::from_value(l.key), ours: value(l.ours), theirs: value(l.theirs) }
}

/// Runs the worker thread until the last map handle and the channel are dropped.
fn run(work: &mpsc::Receiver<Job>, shared: &Weak<Shared>, replica: &Weak<MapReplica>) {
    while let Ok(job) = work.recv() {
        match job {
            // Sending fails if the requester has left.
            Job::Provide(responder, state) => drop(block_on(responder.send(state))),
            Job::Fetch(from) => {
                if let (Some(shared), Some(replica)) = (shared.upgrade(), replica.upgrade()) {
                    replica.fetch(&shared, from);
                }
            }
        }
    }
}
