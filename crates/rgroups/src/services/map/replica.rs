//! This member's copy, and what the driver tells it: requests, views, and states at their place among them.

use super::events::{LostEntry, MapEvent, Raw};
use crate::driver::Service;
use crate::driver::command_queue::Request;
use crate::driver::shared::Shared;
use crate::driver::state::{StateReader, StateResponder};
use crate::log::log;
use crate::{Address, ObjectValue, block_on};
use bytes::Bytes;
use rgroups_core::plan::StackPlan;
use rgroups_core::services::map::{Difference, Duty, Lost, Replica, Replicator, Standing};
use rgroups_core::services::rpc::Respond;
use rgroups_core::wire::Value;
use rgroups_core::{AppEvent, Notice, ServiceRequest, Uuid};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, mpsc};
use std::time::Duration;
use tokio::sync::broadcast;

/// Events that wait for a reader.
const EVENTS: usize = 4_096;

/// What a member has of a map. Changed on the driver's thread only, where requests, views and states come
/// in their order.
#[derive(Debug)]
pub(super) struct MapReplica {
    content: Mutex<Content>,
    told: broadcast::Sender<Raw>,
    jobs: mpsc::Sender<Job>,
    /// For a state.
    timeout: Duration,
}

#[derive(Debug)]
struct Content {
    keeper: Replicator,
    /// Why the last state could not be taken.
    unusable: Option<String>,
}

/// What takes time, and is done on a thread of its own.
#[derive(Debug)]
enum Job {
    Give(StateResponder, Bytes),
    Fetch(Address),
}

impl MapReplica {
    /// The copy of a channel that is about to join, with its thread.
    pub(super) fn start(
        shared: &Arc<Shared>,
        plan: &StackPlan,
        timeout: Duration,
    ) -> std::io::Result<Arc<Self>> {
        let (jobs, work) = mpsc::channel();
        let copy = Arc::new(Self {
            content: Mutex::new(Content {
                keeper: Replicator::new(shared.local.0, |name| plan.find(name).is_some()),
                unusable: None,
            }),
            told: broadcast::Sender::new(EVENTS),
            jobs,
            timeout,
        });
        let (shared, worker) = (Arc::downgrade(shared), Arc::downgrade(&copy));
        let thread = std::thread::Builder::new().name("rgroups-map".to_owned());
        thread.spawn(move || run(&work, &shared, &worker))?;
        Ok(copy)
    }

    fn lock(&self) -> MutexGuard<'_, Content> {
        // No code that can panic leaves the content half changed.
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn publish(&self, event: Raw) {
        // Without readers nobody wants it.
        let _ = self.told.send(event);
    }

    pub(super) fn subscribe(&self) -> broadcast::Receiver<Raw> {
        self.told.subscribe()
    }

    /// Reads the copy.
    pub(super) fn read<T>(&self, f: impl FnOnce(&Replica) -> T) -> T {
        f(self.lock().keeper.replica())
    }

    pub(super) fn standing(&self) -> Standing {
        self.lock().keeper.standing()
    }

    pub(super) fn waits_for(&self) -> Vec<Address> {
        addresses(self.lock().keeper.waits_for())
    }

    /// Why the state that came last could not be taken.
    pub(super) fn unusable(&self) -> Option<String> {
        self.lock().unusable.clone()
    }

    /// Gives the keeper an input, and does what follows: under the lock, so that all of it keeps its order.
    pub(super) fn tell(&self, shared: &Shared, input: impl FnOnce(&mut Replicator)) {
        let mut content = self.lock();
        input(&mut content.keeper);
        while let Some(duty) = content.keeper.poll() {
            self.perform(shared, duty);
        }
    }

    /// Without a driver or a thread to do it, the member has left and nobody waits for it.
    fn perform(&self, shared: &Shared, duty: Duty) {
        match duty {
            Duty::Answer(request, answer) => {
                shared.commands.push(Request::Command(Respond { request, answer }.detached()));
            }
            Duty::Call(call) => {
                shared
                    .commands
                    .submit(Request::Command(call.command(shared.commands.next_op(), None)));
            }
            Duty::Fetch(from) => drop(self.jobs.send(Job::Fetch(Address(from)))),
            Duty::Changed(Difference { key, before, now }) => {
                let key = ObjectValue::from_value(key);
                match (now.map(ObjectValue::from_value), before.map(ObjectValue::from_value)) {
                    (Some(value), before) => self.publish(MapEvent::Set { key, value, before }),
                    (None, Some(before)) => self.publish(MapEvent::Removed { key, before }),
                    (None, None) => {}
                }
            }
            Duty::Merged(survivors, lost) => {
                let lost = lost.into_iter().map(lost_entry).collect();
                self.publish(MapEvent::Merged { survivors: addresses(survivors), lost });
            }
            Duty::Diverged(members, why) => {
                log!(warn, shared, code = "RG1006"; "{why}");
                self.publish(MapEvent::Diverged { members: addresses(members), why });
            }
        }
    }

    /// Asks for a state. One that comes is taken by the driver.
    fn fetch(&self, shared: &Arc<Shared>, from: Address) {
        let reader = StateReader::ask(shared, Some(from), self.timeout);
        let why = match (reader.and_then(|r| block_on(r.whole())), self.unusable()) {
            (Ok(Some(_)), None) => return,
            (Ok(Some(_)), Some(why)) => why,
            (Ok(None), _) => "it has no state to give".to_owned(),
            (Err(why), _) => why.to_string(),
        };
        self.tell(shared, |keeper| keeper.not_fetched(format!("{}: {why}", shared.label(from))));
    }
}

impl Service for MapReplica {
    fn on_notice(&self, shared: &Arc<Shared>, notice: Notice) -> Option<Notice> {
        if !notice.body.get().is_some_and(Replicator::handles) {
            return Some(notice);
        }
        let request = notice.body.take()?;
        self.tell(shared, |replicator| replicator.requested(request));
        None
    }

    fn on_membership(&self, shared: &Shared, event: &AppEvent) {
        self.tell(shared, |replicator| match event {
            AppEvent::View(view) => replicator.installed(view),
            AppEvent::Primary { view, primary_status } => {
                replicator.primary_status(*view, *primary_status)
            }
            AppEvent::Rejoining { .. } => replicator.excluded(),
            _ => {}
        });
    }

    /// The snapshot contains exactly the changes that were applied so far.
    fn provide_state(&self, responder: StateResponder) -> Option<StateResponder> {
        match self.read(Replica::snapshot) {
            // If the worker is gone, dropping the responder refuses the request.
            Ok(state) => drop(self.jobs.send(Job::Give(responder, state))),
            Err(why) => responder.refuse(why.to_string()),
        }
        None
    }

    fn install_state(&self, shared: &Shared, state: &Bytes) {
        let mut installed = Ok(());
        self.tell(shared, |replicator| installed = replicator.take(state));
        self.lock().unusable = installed.err().map(|why| why.to_string());
    }
}

fn addresses(members: Vec<Uuid>) -> Vec<Address> {
    members.into_iter().map(Address).collect()
}

fn lost_entry(l: Lost) -> LostEntry<ObjectValue, ObjectValue> {
    let value = |v: Option<Value>| v.map(ObjectValue::from_value);
    LostEntry { key: ObjectValue::from_value(l.key), ours: value(l.ours), theirs: value(l.theirs) }
}

/// Ends with the last handle of the map, and the channel.
fn run(work: &mpsc::Receiver<Job>, shared: &Weak<Shared>, copy: &Weak<MapReplica>) {
    while let Ok(job) = work.recv() {
        match job {
            // If it cannot be sent, the member that asked has left.
            Job::Give(responder, state) => drop(block_on(responder.send(state))),
            Job::Fetch(from) => {
                if let (Some(shared), Some(copy)) = (shared.upgrade(), copy.upgrade()) {
                    copy.fetch(&shared, from);
                }
            }
        }
    }
}
