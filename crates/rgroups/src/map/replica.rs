//! This member's copy, and what the driver tells it: requests, views, and states at their place among them.

use super::events::LostEntry;
use super::events::MapEvent;
use super::events::Raw;
use crate::Address;
use crate::ObjectValue;
use crate::block_on;
use crate::command_queue::Request;
use crate::shared::Shared;
use crate::state::StateReader;
use crate::state::StateResponder;
use bytes::Bytes;
use rgroups_core::Command;
use rgroups_core::Uuid;
use rgroups_core::plan::StackPlan;
use rgroups_core::services::map::Difference;
use rgroups_core::services::map::Duty;
use rgroups_core::services::map::Lost;
use rgroups_core::services::map::Replica;
use rgroups_core::services::map::Replicator;
use rgroups_core::services::map::Standing;
use rgroups_core::services::rpc::Call;
use rgroups_core::wire::Value;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::sync::Weak;
use std::sync::mpsc;
use std::time::Duration;
use tokio::sync::broadcast;
use tokio::sync::oneshot;

/// Events that wait for a reader.
const EVENTS: usize = 4_096;

/// What a member has of a map. Changed on the driver's thread only, where requests, views and states come
/// in their order.
#[derive(Debug)]
pub(crate) struct MapReplica {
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
                keeper: Replicator::new(shared.local.0, plan),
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
    pub(crate) fn tell(&self, shared: &Shared, input: impl FnOnce(&mut Replicator)) {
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
                shared.commands.push(Request::Command(Command::AnswerRequest { request, answer }));
            }
            Duty::Call(call) => {
                let (by, reply) = (shared.clock.now() + call.timeout, oneshot::channel().0);
                shared.commands.ask(|op| Request::Call {
                    call: Box::new(Call { op, ..call }),
                    by,
                    reply,
                });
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
                let (cluster, member) = (shared.cluster.as_str(), &*shared.name);
                tracing::warn!(cluster, member, code = "RG1006", "{why}");
                self.publish(MapEvent::Diverged { members: addresses(members), why });
            }
        }
    }

    /// Somebody asks for the state: what was carried out so far is in it, what comes is not.
    pub(crate) fn give(&self, responder: StateResponder) {
        match self.read(Replica::snapshot) {
            Ok(state) => {
                // Without a thread the member that asks hears of it when the responder is dropped.
                let _ = self.jobs.send(Job::Give(responder, state));
            }
            Err(why) => responder.refuse(why.to_string()),
        }
    }

    /// A state came, and belongs here.
    pub(crate) fn take(&self, shared: &Shared, state: &Bytes) {
        let mut taken = Ok(());
        self.tell(shared, |keeper| taken = keeper.take(state));
        self.lock().unusable = taken.err().map(|why| why.to_string());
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
