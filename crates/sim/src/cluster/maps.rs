//! Applications that share a map ([`Settings::map`](super::Settings::map)), with the machines that real ones have.

use super::Cluster;
use crate::connections::Incarnation;
use crate::history::{EventKind, MapEnd, MapFact};
use rgroups_core::services::map::{Change, Commit, Duty, Next, Replica, Replicator, Undone};
use rgroups_core::services::rpc::{Call, Invocation, Requested, Respond, Wait};
use rgroups_core::stack::app::StateEnd;
use rgroups_core::wire::Flags;
use rgroups_core::{AppEvent, Command, Duration, OpId, OpResult, ServiceRequest, Time};
use std::collections::BTreeMap;

/// Calls of maps are told from everything else that an application asks by their numbers.
const CALLS: u64 = 1 << 43;
/// How long a state may take.
pub(super) const STATE_WITHIN: Duration = Duration::from_secs(10);

/// The map of one application.
#[derive(Debug)]
pub(super) struct SharedMap {
    pub(super) keeper: Replicator,
    /// Its first state has come, or there was nobody to have one.
    open: bool,
    /// By the call that runs for each.
    pub(super) changes: BTreeMap<OpId, Changing>,
    calls: u64,
}

#[derive(Debug)]
pub(super) struct Changing {
    number: usize,
    commit: Commit,
    until: Time,
}

impl SharedMap {
    pub(super) fn new(keeper: Replicator) -> Self {
        Self { keeper, open: false, changes: BTreeMap::new(), calls: 0 }
    }

    fn next_call(&mut self) -> OpId {
        self.calls += 1;
        OpId(CALLS + self.calls)
    }
}

impl Cluster {
    /// The application of `name` changes the map; `None` if it has none open, or the change is not possible.
    /// Ends with a [`MapFact::Changed`] of this number.
    pub fn change(&mut self, name: &str, change: &Change, within: Duration) -> Option<usize> {
        let life = self.life(name)?;
        let standing = self.map_of(life).filter(|m| m.open)?.keeper.standing();
        let commit = Commit::new(self.history.id(life), change, standing).ok()?;
        let number = self.history.facts.len();
        self.record(Some(life), EventKind::Map(MapFact::Changes(number, change.clone())));
        self.call_for(life, Changing { number, commit, until: self.now + within });
        Some(number)
    }

    /// The copy of the application of `name`.
    #[must_use]
    pub fn copy(&self, name: &str) -> Option<&Replica> {
        Some(self.process(name)?.map.as_ref()?.keeper.replica())
    }

    /// Notes what the copy of `name` is.
    pub fn sample_copy(&mut self, name: &str) {
        if let Some(copy) = self.copy(name).cloned() {
            self.record(self.life(name), EventKind::Map(MapFact::Copy(copy)));
        }
    }

    fn map_of(&mut self, life: Incarnation) -> Option<&mut SharedMap> {
        self.member_of(life)?.process.as_mut()?.map.as_mut()
    }

    /// Shows an event to the map, if there is one; whether it concerns nobody else.
    pub(super) fn map_takes(&mut self, life: Incarnation, event: &AppEvent) -> bool {
        match event {
            AppEvent::View(view) => self.tell_map(life, |k| k.installed(view)),
            AppEvent::Primary { view, primary_status } => {
                self.tell_map(life, |k| k.primary_status(*view, *primary_status))
            }
            AppEvent::Rejoining { .. } => self.tell_map(life, Replicator::excluded),
            AppEvent::Notice(notice) => {
                let request = notice.body.get::<Requested>();
                if let Some(request) = request.filter(|r| matches!(r.ask, Invocation::Values(_))) {
                    self.tell_map(life, |k| k.requested(request.clone()));
                    return true;
                }
            }
            AppEvent::Resolved { op, result } if op.0 >= CALLS => {
                self.map_call_ended(life, *op, result);
                return true;
            }
            _ => {}
        }
        false
    }

    /// A fetch has ended with this map, with none as there is nobody, or has failed.
    pub(super) fn map_fetched(
        &mut self,
        life: Incarnation,
        state: Result<Option<bytes::Bytes>, StateEnd>,
    ) {
        let Some(map) = self.map_of(life) else { return };
        if state == Err(StateEnd::Closed) {
            return;
        }
        if state.is_err() && !map.open {
            // An application would open the map again.
            return self.ask_for_state(life, None, STATE_WITHIN);
        }
        map.open = true;
        self.tell_map(life, |k| {
            if !state.is_ok_and(|s| s.is_some_and(|s| k.take(&s).is_ok())) {
                k.not_fetched("no state".into());
            }
        });
    }

    fn tell_map(&mut self, life: Incarnation, input: impl FnOnce(&mut Replicator)) {
        let Some(map) = self.map_of(life) else { return };
        let before = map.keeper.standing().in_step;
        input(&mut map.keeper);
        if let Some(view) = map.keeper.standing().in_step.filter(|v| Some(*v) != before) {
            self.record(Some(life), EventKind::Map(MapFact::InStep(view)));
        }
        while let Some(map) = self.map_of(life)
            && let Some(duty) = map.keeper.poll()
        {
            match duty {
                Duty::Answer(request, answer) => {
                    self.submit(life, Respond { request, answer }.detached())
                }
                Duty::Call(call) => {
                    let command = call.command(map.next_call(), None);
                    self.submit(life, command);
                }
                Duty::Fetch(from) => self.ask_for_state(life, Some(from), STATE_WITHIN),
                Duty::Changed(_) | Duty::Merged(..) | Duty::Diverged(..) => {}
            }
        }
    }

    fn call_for(&mut self, life: Incarnation, changing: Changing) {
        let timeout = changing.until.since(self.now);
        let Some(map) = self.map_of(life) else { return };
        let (op, ask) = (map.next_call(), Invocation::Values(changing.commit.call()));
        map.changes.insert(op, changing);
        let call = Call { to: None, ask, wait: Wait::All, flags: Flags::empty(), filter: None };
        self.submit(life, call.command(op, Some(timeout)));
    }

    fn map_call_ended(&mut self, life: Incarnation, op: OpId, result: &OpResult) {
        let Some(map) = self.map_of(life) else { return };
        let Some(mut changing) = map.changes.remove(&op) else { return };
        let end = match result.clone().output::<Call>() {
            Ok(outcome) => match changing.commit.ended(&outcome.rows, map.keeper.standing()) {
                Next::Call => return self.call_for(life, changing),
                Next::End(Ok(answer)) => MapEnd::Done(answer),
                Next::End(Err(Undone::NotInStep)) => MapEnd::NotDone,
                Next::End(Err(_)) => MapEnd::Unknown,
            },
            Err(rgroups_core::SendRefusal::Closed) => MapEnd::Unknown,
            _ if changing.commit.was_carried_out() => MapEnd::Unknown,
            _ => MapEnd::NotDone,
        };
        self.record(Some(life), EventKind::Map(MapFact::Changed(changing.number, end)));
    }

    fn submit(&mut self, life: Incarnation, command: Command) {
        if let Some(process) = self.member_of(life).and_then(|m| m.process.as_mut()) {
            process.commands.push_back(command);
            self.wake(life, self.settings.turn_delay);
        }
    }
}
