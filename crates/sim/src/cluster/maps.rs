//! Simulated applications that share a map ([`Settings::map`](super::Settings::map)), using the
//! same state machines as real applications.

use super::Cluster;
use crate::connections::Incarnation;
use crate::history::{EventKind, MapChangeResult, MapHistoryEvent};
use rgroups_core::services::map::{Change, Replica, Replicator, ReplicatorAction};
use rgroups_core::services::rpc::{
    Call, Failure, Invocation, MemberResponse, Reply, Requested, Respond, Status, Wait,
};
use rgroups_core::stack::app::StateEnd;
use rgroups_core::wire::Flags;
use rgroups_core::{AppEvent, Command, Duration, OpId, OpResult, ServiceRequest, Uuid};
use std::collections::BTreeMap;

/// The base operation id of map RPCs. Each kind of operation has its own id range.
const MAP_RPC_OP_BASE: u64 = 1 << 43;
/// Timeout of the map's state transfers.
pub(super) const STATE_TIMEOUT: Duration = Duration::from_secs(10);

/// One application's replica of the map, and its pending changes.
#[derive(Debug)]
pub(super) struct SharedMap {
    pub(super) replicator: Replicator,
    /// Whether the map accepts changes. It does once its initial state transfer has completed, or
    /// has found that no other member exists.
    open: bool,
    /// The ids of the pending changes, keyed by their RPC.
    pub(super) changes: BTreeMap<OpId, usize>,
    /// Number of RPCs issued, from which the next operation id is derived.
    calls: u64,
}

impl SharedMap {
    pub(super) fn new(replicator: Replicator) -> Self {
        Self { replicator, open: false, changes: BTreeMap::new(), calls: 0 }
    }

    fn next_rpc_op(&mut self) -> OpId {
        self.calls += 1;
        OpId(MAP_RPC_OP_BASE + self.calls)
    }
}

impl Cluster {
    /// Starts a map change at `name` and returns its id, which [`MapHistoryEvent::ChangeEnded`] repeats.
    /// Returns `None` if the map is not open or the change is invalid.
    pub fn change(&mut self, name: &str, change: &Change, within: Duration) -> Option<usize> {
        let incarnation = self.incarnation(name)?;
        let invocation = Invocation::Values(change.to_call().ok()?);
        let change_id = self.history.entries.len();
        let map = self.map_of(incarnation).filter(|m| m.open)?;
        let op = map.next_rpc_op();
        map.changes.insert(op, change_id);
        self.record(
            Some(incarnation),
            EventKind::Map(MapHistoryEvent::ChangeStarted(change_id, change.clone())),
        );
        let call = Call {
            to: None,
            invocation,
            wait: Wait::All,
            flags: Flags::empty(),
            filter: None,
            headers: Default::default(),
            only_unicasts: false,
            began: None,
            is_refused_in_drain: false,
            queueing: Default::default(),
        };
        self.submit(incarnation, call.command(op, Some(within)));
        Some(change_id)
    }

    /// Returns the map replica of `name`.
    #[must_use]
    pub fn replica(&self, name: &str) -> Option<&Replica> {
        Some(self.process(name)?.map.as_ref()?.replicator.replica())
    }

    fn map_of(&mut self, incarnation: Incarnation) -> Option<&mut SharedMap> {
        self.member_of(incarnation)?.process.as_mut()?.map.as_mut()
    }

    /// Passes an event to the map, if there is one. Returns whether the event concerns only the
    /// map.
    pub(super) fn dispatch_to_map(&mut self, incarnation: Incarnation, event: &AppEvent) -> bool {
        match event {
            AppEvent::View(view) => {
                self.update_map(incarnation, |replicator| replicator.installed(view))
            }
            AppEvent::Rejoining { .. } => self.update_map(incarnation, Replicator::excluded),
            AppEvent::Notice(notice) => {
                let request = notice.body.get::<Requested>();
                if let Some(request) =
                    request.filter(|r| matches!(r.invocation, Invocation::Values(_)))
                {
                    let received =
                        MapHistoryEvent::ChangeReceived(request.from, request.invocation.clone());
                    self.record(Some(incarnation), EventKind::Map(received));
                    self.update_map(incarnation, |replicator| {
                        replicator.requested(request.clone())
                    });
                    return true;
                }
            }
            AppEvent::Resolved { op, result } if op.0 >= MAP_RPC_OP_BASE => {
                self.map_call_ended(incarnation, *op, result);
                return true;
            }
            _ => {}
        }
        false
    }

    /// Handles the result of a state transfer: a snapshot, `None` if there is no other member, or
    /// an error.
    pub(super) fn on_map_state_fetched(
        &mut self,
        incarnation: Incarnation,
        state: Result<Option<bytes::Bytes>, StateEnd>,
    ) {
        let Some(map) = self.map_of(incarnation) else { return };
        if state == Err(StateEnd::Closed) {
            return;
        }
        if state.is_err() && !map.open {
            // A real application would retry opening the map.
            return self.request_state(incarnation, None, STATE_TIMEOUT);
        }
        map.open = true;
        self.update_map(incarnation, |replicator| {
            if !state.is_ok_and(|s| s.is_some_and(|s| replicator.take(&s).is_ok())) {
                replicator.fetch_failed("no state".into());
            }
        });
    }

    /// Applies `input` to the replicator, and performs the actions that it requests.
    fn update_map(&mut self, incarnation: Incarnation, input: impl FnOnce(&mut Replicator)) {
        let Some(map) = self.map_of(incarnation) else { return };
        input(&mut map.replicator);
        while let Some(map) = self.map_of(incarnation)
            && let Some(action) = map.replicator.poll()
        {
            match action {
                ReplicatorAction::Answer(request, answer) => {
                    self.submit(incarnation, Respond { request, answer }.detached())
                }
                ReplicatorAction::Fetch(from) => {
                    self.request_state(incarnation, Some(from), STATE_TIMEOUT)
                }
                ReplicatorAction::Changed(_)
                | ReplicatorAction::Merged(..)
                | ReplicatorAction::Diverged(..) => {}
            }
        }
    }

    fn map_call_ended(&mut self, incarnation: Incarnation, op: OpId, result: &OpResult) {
        let Some(map) = self.map_of(incarnation) else { return };
        let Some(change_id) = map.changes.remove(&op) else { return };
        let end = match result.clone().output::<Call>() {
            Ok(outcome) => change_result(self.history.id(incarnation), &outcome.responses),
            Err(_) => MapChangeResult::Unanswered,
        };
        self.record(
            Some(incarnation),
            EventKind::Map(MapHistoryEvent::ChangeEnded(change_id, end)),
        );
    }

    pub(super) fn submit(&mut self, incarnation: Incarnation, command: Command) {
        if let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) {
            process.commands.push_back(command);
            self.wake(incarnation, self.settings.turn_delay);
        }
    }
}

fn change_result(local: Uuid, responses: &[MemberResponse]) -> MapChangeResult {
    let mut result = MapChangeResult::Unknown;
    for response in responses {
        match &response.status {
            Status::Answered(Reply::Value(value)) if response.member == local => {
                result = MapChangeResult::Done(value.clone());
            }
            Status::Answered(_) | Status::Left | Status::Failed(Failure::CoveredByState) => {}
            Status::Failed(Failure::MissingFromState) => return MapChangeResult::Unknown,
            _ => return MapChangeResult::Unanswered,
        }
    }
    result
}
