//! Keeps one replica in sync with the others.
//!
//! Changes are always applied as they arrive. After a view change, their responses are held until
//! this replica is known to be the surviving one. Until then they may be wrong, and a response
//! tells the caller that the change is safe at this member.
//!
//! In each view the members compare their replicas. Each multicasts two *announcements* (RPCs to
//! the method `COMPARE`): that it is ready, and then a `Summary` with a hash of its entries. From
//! these, all choose the same *surviving* replica. Its *holders* already have it, and the other
//! members *fetch* it by state transfer. The choice prefers the replica that was in sync in the
//! latest primary view, and then one that is not *stale* (from an excluded member, or a partition
//! that a merge discards).
//!
//! The *primary* view is the only view of a partitioned group that may act, as decided by the
//! optional PRIMARY protocol. The *driver* is the code that passes events to the `Replicator` and
//! performs its actions. `Requested` is an incoming RPC request.

use super::comparison::{Announcement, Announcements, COMPARE, Summary, SurvivingReplica};
use super::{Change, Difference, Lost, Replica, SnapshotError, Unusable, surviving_partition};
use crate::services::rpc::{
    Call, CallAnswer, Failure, Invocation, MAX_RUNNING, Reply, Requested, Wait,
};
use crate::types::capabilities;
use crate::wire::{Flags, Method, MethodCall, Value};
use crate::{PrimaryStatus, Uuid, View, ViewId};
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;
use core::mem::take;

/// Maximum number of held responses. Their requests count towards the RPC layer's `MAX_RUNNING`.
/// Only half of that is used, so that the RPCs with which members compare their replicas are still
/// accepted.
const MAX_HELD_RESPONSES: usize = MAX_RUNNING / 2;

/// An action that the driver of a [`Replicator`] must perform, in the order returned.
#[derive(Debug)]
pub enum ReplicatorAction {
    /// Respond to this request.
    Answer(u64, CallAnswer),
    /// Make this RPC without a timeout: it is not repeated. Its outcome is ignored.
    Call(Call),
    /// Fetch this member's state, then call [`Replicator::take`] or [`Replicator::fetch_failed`].
    Fetch(Uuid),
    /// Notify the application that a key has changed.
    Changed(Difference),
    /// Notify the application that the replica of these members survives, and which local entries
    /// were lost.
    Merged(Vec<Uuid>, Vec<Lost>),
    /// Notify the application that the replicas of these members may differ from this one, and why.
    Diverged(Vec<Uuid>, String),
}

/// The synchronization status of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncStatus {
    /// The current view, if the replica is known to be the surviving one in that view.
    pub in_sync_view: Option<ViewId>,
    /// The number of times that the replica, or its history, was replaced by another member's.
    pub generation: u64,
}

/// The progress of the replica comparison in the current view. The surviving replica is the one
/// that all members adopt, and its holders are the members that already have it.
#[derive(Debug)]
enum SyncPhase {
    /// A view was installed. Announcements wait until any running fetch has ended and it is known
    /// whether the view is primary.
    ViewInstalled,
    /// Waiting for all members to announce that they are ready.
    Ready,
    /// Waiting for the summaries of all members.
    AwaitingSummaries,
    /// Fetching the state from each member that has the surviving replica in succession, with the
    /// reasons for the failures so far.
    Fetching(SurvivingReplica, Vec<String>),
    /// No holder provided the state. The fetch is retried on the next change.
    FetchFailed(SurvivingReplica),
    InSync,
}

/// A member's replica and the state machine that keeps it equal to the others.
///
/// It is created for a member that is about to join and has requested a state.
#[derive(Debug)]
pub struct Replicator {
    local: Uuid,
    has_sequencer: bool,
    has_primary: bool,
    replica: Replica,
    view: Option<View>,
    /// The last view whose primary status is known, and that status.
    primary_status: Option<(ViewId, PrimaryStatus)>,
    stage: SyncPhase,
    announcements: Announcements,
    /// Whether a fetch is in progress, possibly from an earlier view.
    fetch_running: bool,
    /// See [`Summary`] for this field and the next.
    last_primary_view: u64,
    is_stale: bool,
    generation: u64,
    /// The surviving partition of a merge that has not been reported to the application yet.
    merged: Option<Vec<Uuid>>,
    /// The holders from which the running fetch gets its state. Empty for the initial fetch.
    sources: Vec<Uuid>,
    held_responses: VecDeque<(u64, CallAnswer)>,
    /// The actions that [`Replicator::poll`] has yet to return.
    pending_actions: VecDeque<ReplicatorAction>,
}

impl Replicator {
    /// Creates an empty replica for the member `local`. `has` reports whether its stack contains
    /// the protocol of a given name.
    #[must_use]
    pub fn new(local: Uuid, has: impl Fn(&str) -> bool) -> Self {
        Self {
            local,
            has_sequencer: has("SEQUENCER"),
            has_primary: has("PRIMARY"),
            replica: Replica::default(),
            view: None,
            primary_status: None,
            stage: SyncPhase::ViewInstalled,
            announcements: Announcements::default(),
            fetch_running: true,
            last_primary_view: 0,
            is_stale: false,
            generation: 0,
            merged: None,
            sources: Vec::new(),
            held_responses: VecDeque::new(),
            pending_actions: VecDeque::new(),
        }
    }

    /// Returns the replica.
    #[must_use]
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Returns the replica's synchronization status.
    #[must_use]
    pub fn sync_status(&self) -> SyncStatus {
        let view = self.view.as_ref().filter(|_| matches!(self.stage, SyncPhase::InSync));
        SyncStatus { in_sync_view: view.map(|v| v.id), generation: self.generation }
    }

    /// Returns the members that the replica is known to be waiting for before it is in sync.
    #[must_use]
    pub fn waits_for(&self) -> Vec<Uuid> {
        match (&self.stage, &self.view) {
            (SyncPhase::Ready, Some(view)) => self.announcements.not_announced(view),
            (SyncPhase::Fetching(choice, _) | SyncPhase::FetchFailed(choice), _) => {
                choice.holders.clone()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the next action. After every input, call this until it returns `None`.
    pub fn poll(&mut self) -> Option<ReplicatorAction> {
        self.pending_actions.pop_front()
    }

    /// Returns whether a request is for the map.
    #[must_use]
    pub fn handles(r: &Requested) -> bool {
        r.invocation.number().is_some_and(|n| n == COMPARE || Change::methods().contains(&n))
    }

    /// Handles a request from any member.
    pub fn requested(&mut self, r: Requested) {
        let answer = match r.invocation {
            Invocation::Values(MethodCall { method: Method::Numbered(COMPARE), args }) => {
                Announcement::of_call(&args).map_or(
                    failed(Unusable::Call),
                    |(view, announcement)| {
                        self.announcements.record(r.from, view, announcement);
                        self.advance();
                        CallAnswer::Done(Reply::Value(Value::Null))
                    },
                )
            }
            Invocation::Values(MethodCall { method: Method::Numbered(n), args })
                if Change::methods().contains(&n) =>
            {
                let is_object = |v: &Value| matches!(v, Value::Class(_) | Value::Streamable(_));
                match (args.iter().any(is_object), Change::of_call(n, args)) {
                    (true, _) => failed("a map cannot store JGroups objects"),
                    (false, Ok(change)) => return self.apply(r.request, change),
                    (false, Err(why)) => failed(why),
                }
            }
            Invocation::Values(_) | Invocation::Bytes { .. } => CallAnswer::NoSuchMethod,
        };
        self.pending_actions.push_back(ReplicatorAction::Answer(r.request, answer));
    }

    fn apply(&mut self, request: u64, change: Change) {
        let applied = self.replica.apply(change);
        self.pending_actions.extend(applied.differences.into_iter().map(ReplicatorAction::Changed));
        self.held_responses.push_back((request, CallAnswer::Done(Reply::Value(applied.reply))));
        if self.held_responses.len() > MAX_HELD_RESPONSES
            && let Some((oldest, _)) = self.held_responses.pop_front()
        {
            self.pending_actions.push_back(ReplicatorAction::Answer(
                oldest,
                failed("the replica is not in sync yet"),
            ));
        }
        self.stage = match core::mem::replace(&mut self.stage, SyncPhase::ViewInstalled) {
            SyncPhase::FetchFailed(choice) => self.fetch(choice, Vec::new()),
            other => other,
        };
        self.advance();
    }

    /// Handles the installation of a view.
    pub fn installed(&mut self, view: &View) {
        if let Some(partition) = surviving_partition(view) {
            self.is_stale |= !partition.members.contains(&self.local);
            let keeps = |m: &Uuid| !partition.members.contains(m) && !capabilities::is_rgroups(*m);
            let java: Vec<Uuid> = view.members.iter().copied().filter(keeps).collect();
            if !java.is_empty() {
                let why = "JGroups members keep their own map in a merge";
                self.pending_actions.push_back(ReplicatorAction::Diverged(java, why.into()));
            }
            self.merged = Some(partition.members);
        }
        self.announcements.remove_departed(view);
        self.view = Some(view.clone());
        self.stage = SyncPhase::ViewInstalled;
        self.advance();
    }

    /// Handles the status that PRIMARY reports for a view.
    pub fn primary_status(&mut self, view: ViewId, primary_status: PrimaryStatus) {
        if primary_status != PrimaryStatus::Unknown {
            self.primary_status = Some((view, primary_status));
            self.advance();
        }
    }

    /// Marks the replica as stale, because this member was excluded and is rejoining.
    pub fn excluded(&mut self) {
        self.is_stale = true;
    }

    /// Installs the fetched state. Call this at the state's position among the requests and views.
    ///
    /// # Errors
    ///
    /// Fails if the state is not a valid map. The replica is then unchanged, and the caller must
    /// still end the fetch.
    pub fn take(&mut self, state: &Bytes) -> Result<(), SnapshotError> {
        let lost = self.replica.install(state)?;
        self.fetch_running = false;
        self.generation += 1;
        for (_, answer) in &mut self.held_responses {
            *answer = CallAnswer::Failed(Failure::CoveredByState);
        }
        if !self.sources.is_empty() {
            self.pending_actions.push_back(ReplicatorAction::Merged(take(&mut self.sources), lost));
        }
        if let SyncPhase::Fetching(choice, _) = &self.stage {
            self.merged = None;
            self.stage = self.enter_sync(choice.last_primary_view);
        }
        self.advance();
        Ok(())
    }

    /// Ends the running fetch without a state.
    pub fn fetch_failed(&mut self, why: String) {
        self.fetch_running = false;
        if let SyncPhase::Fetching(choice, mut failures) =
            core::mem::replace(&mut self.stage, SyncPhase::ViewInstalled)
        {
            failures.push(why);
            self.stage = self.fetch(choice, failures);
        }
        self.advance();
    }

    /// Returns whether replicas are compared. That requires total order, for a common point of
    /// comparison, and a view without JGroups members, which do not take part.
    fn compares_replicas(&self) -> bool {
        self.has_sequencer
            && self.view.iter().flat_map(|v| v.members.iter()).all(|m| capabilities::is_rgroups(*m))
    }

    fn advance(&mut self) {
        let Some(view) = self.view.clone().filter(|_| !self.fetch_running) else { return };
        let decided = !self.has_primary || self.primary_status.is_some_and(|(of, _)| of == view.id);
        match self.stage {
            SyncPhase::ViewInstalled if !self.compares_replicas() => {
                self.stage = self.adopt(self.choice_from_views(&view))
            }
            SyncPhase::ViewInstalled if decided => {
                self.announce(Announcement::Ready, &view);
                self.stage = SyncPhase::Ready;
            }
            SyncPhase::Ready if self.announcements.not_announced(&view).is_empty() => {
                let Self { last_primary_view, is_stale, .. } = *self;
                let fingerprint = self.replica.fingerprint();
                self.announce(
                    Announcement::Summary(Summary { last_primary_view, is_stale, fingerprint }),
                    &view,
                );
                self.stage = SyncPhase::AwaitingSummaries;
            }
            SyncPhase::AwaitingSummaries => {
                if let Some(choice) = self.announcements.choice(&view) {
                    self.stage = self.adopt(choice);
                }
            }
            _ => {}
        }
        if matches!(self.stage, SyncPhase::InSync) {
            self.pending_actions.extend(
                self.held_responses
                    .drain(..)
                    .map(|(to, answer)| ReplicatorAction::Answer(to, answer)),
            );
        }
    }

    fn announce(&mut self, announcement: Announcement, view: &View) {
        let invocation = Invocation::Values(announcement.to_call(view.id));
        let call =
            Call { to: None, invocation, wait: Wait::None, flags: Flags::empty(), filter: None };
        self.pending_actions.push_back(ReplicatorAction::Call(call));
    }

    /// Derives the choice from the views alone, for groups that do not compare replicas.
    fn choice_from_views(&self, view: &View) -> SurvivingReplica {
        let mut holders = self.merged.clone().unwrap_or_else(|| view.members.to_vec());
        holders.retain(|m| view.contains(*m) && !(self.is_stale && *m == self.local));
        if holders.is_empty() {
            holders.push(self.local);
        }
        SurvivingReplica { last_primary_view: self.last_primary_view, holders }
    }

    /// Adopts the chosen replica, and fetches it unless this member already has it.
    fn adopt(&mut self, choice: SurvivingReplica) -> SyncPhase {
        if !choice.holders.contains(&self.local) {
            return self.fetch(choice, Vec::new());
        }
        // This member already has the chosen entries, but may have reached them through a different
        // sequence of changes. Its earlier responses may then contradict the surviving history, so
        // this counts as a replacement of the replica, which makes pending commits uncertain.
        self.generation +=
            u64::from(self.is_stale || self.last_primary_view < choice.last_primary_view);
        if self.merged.take().is_some() {
            self.pending_actions.push_back(ReplicatorAction::Merged(choice.holders, Vec::new()));
        }
        self.enter_sync(choice.last_primary_view)
    }

    fn fetch(&mut self, choice: SurvivingReplica, failures: Vec<String>) -> SyncPhase {
        if let Some(next) = choice.holders.get(failures.len()) {
            self.pending_actions.push_back(ReplicatorAction::Fetch(*next));
            self.sources.clone_from(&choice.holders);
            (self.fetch_running, self.is_stale) = (true, true);
            return SyncPhase::Fetching(choice, failures);
        }
        let why = format!("failed to fetch the surviving replica: {}", failures.join("; "));
        self.pending_actions.push_back(ReplicatorAction::Diverged(choice.holders.clone(), why));
        if self.compares_replicas() {
            return SyncPhase::FetchFailed(choice);
        }
        // Continue with the local replica, as JGroups members do.
        (self.merged, self.is_stale) = (None, false);
        SyncPhase::InSync
    }

    fn enter_sync(&mut self, last_primary_view: u64) -> SyncPhase {
        let primary =
            self.view.as_ref().filter(|v| self.primary_status == Some((v.id, PrimaryStatus::Yes)));
        self.last_primary_view = last_primary_view.max(primary.map_or(0, |v| v.id.id + 1));
        self.is_stale = false;
        SyncPhase::InSync
    }
}

fn failed(why: impl ToString) -> CallAnswer {
    CallAnswer::Failed(Failure::Error { class: None, message: why.to_string() })
}
