//! Applies changes to one replica, and replaces the replica after a merge or an exclusion.

use super::change::PUT_ALL;
use super::{Change, Difference, Lost, Replica, SnapshotError, Unusable, surviving_partition};
use crate::services::rpc::{CallAnswer, Failure, Invocation, NotExecuted, Reply, Requested};
use crate::types::capabilities;
use crate::wire::{Method, MethodCall, Value, java_map};
use crate::{Uuid, View};
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;
use core::mem::take;

/// An action that the driver of a [`Replicator`] must perform, in the order returned.
#[derive(Debug)]
pub enum ReplicatorAction {
    /// Respond to this request.
    Answer(u64, CallAnswer),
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

/// The progress of adopting the surviving replica in the current view.
#[derive(Debug, Default)]
enum SyncPhase {
    /// A view was installed, or a change was missed. The replica is chosen when
    /// any running fetch has ended.
    #[default]
    ViewInstalled,
    /// Fetching the state from each source in succession, with the reasons for the failures so far.
    Fetching(Vec<String>),
    InSync,
}

/// A member's replica and the state machine that keeps it equal to the others.
///
/// It is created for a member that is about to join and has requested a state.
#[derive(Debug, Default)]
pub struct Replicator {
    local: Uuid,
    replica: Replica,
    view: Option<View>,
    stage: SyncPhase,
    /// Whether a fetch is in progress, possibly from an earlier view.
    fetch_running: bool,
    /// Whether the replica must be replaced, because this member was excluded, lost a merge or
    /// missed a change.
    is_stale: bool,
    /// Whether this member has seen a merge, after which not every member has the surviving replica.
    has_merged: bool,
    /// The surviving partition of a merge that has not been reported to the application yet.
    merged: Option<Vec<Uuid>>,
    /// The members that have the surviving replica. Empty during the initial fetch.
    sources: Vec<Uuid>,
    /// The actions that [`Replicator::poll`] has yet to return.
    pending_actions: VecDeque<ReplicatorAction>,
}

impl Replicator {
    /// Creates an empty replica for the member `local`.
    #[must_use]
    pub fn new(local: Uuid) -> Self {
        Self { local, fetch_running: true, ..Self::default() }
    }

    /// Returns the replica.
    #[must_use]
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Returns the next action. After every input, call this until it returns `None`.
    pub fn poll(&mut self) -> Option<ReplicatorAction> {
        self.pending_actions.pop_front()
    }

    /// Returns whether a request is for the map.
    #[must_use]
    pub fn handles(r: &Requested) -> bool {
        r.invocation.number().is_some_and(|n| Change::methods().contains(&n))
    }

    /// Handles a request from any member.
    pub fn requested(&mut self, r: Requested) {
        let answer = match r.invocation {
            Invocation::Values(MethodCall { method: Method::Numbered(n), args })
                if Change::methods().contains(&n) =>
            {
                self.execute(n, args)
            }
            Invocation::Values(_) | Invocation::Bytes { .. } => CallAnswer::NoSuchMethod,
        };
        self.pending_actions.push_back(ReplicatorAction::Answer(r.request, answer));
    }

    /// Reports divergence if the request that this member did not execute was a change.
    pub fn not_executed(&mut self, request: &NotExecuted) {
        if !Change::methods().contains(&request.method) {
            return;
        }
        let cause = match request.failure {
            Failure::Unreadable => "cannot decode a key or value, such as a Streamable",
            Failure::MissingFromState => "the fetched state lacks it, but has later updates",
            _ => "too many requests are in progress",
        };
        self.report_divergence(|_| true, format!("failed to apply a map update: {cause}"));
    }

    /// Reports that the replicas of the other members that `differs` selects may differ from this one.
    fn report_divergence(&mut self, differs: impl Fn(Uuid) -> bool, why: String) {
        let members = self.view.iter().flat_map(|view| view.members.iter().copied());
        let members = members.filter(|m| *m != self.local && differs(*m)).collect();
        self.pending_actions.push_back(ReplicatorAction::Diverged(members, why));
    }

    fn execute(&mut self, method: i16, args: Vec<Value>) -> CallAnswer {
        let mut streams = Vec::new();
        for arg in &args {
            if let Value::Java(stream) = arg {
                streams.push(stream.clone());
            }
        }
        let cause = match Change::of_call(method, args) {
            Ok(change) => return self.apply(change),
            // Java rejects null too, but keeps the entries of a `putAll` that precede it.
            Err(Unusable::Null) if method != PUT_ALL => return failed(Unusable::Null),
            Err(cause) => cause,
        };
        let mut why = format!("failed to apply a map update: {cause}");
        why.extend(
            streams.iter().filter_map(java_map::class_name).map(|c| format!(" (class {c:?})")),
        );
        self.report_divergence(is_java, why);
        failed(cause)
    }

    fn apply(&mut self, change: Change) -> CallAnswer {
        if change.compares_byte_array()
            && self.view.as_ref().is_some_and(|view| view.members.iter().copied().any(is_java))
        {
            let why = "a map update compares byte arrays, which Java members compare by identity";
            self.report_divergence(is_java, why.into());
        }
        let applied = self.replica.apply(change);
        self.pending_actions.extend(applied.differences.into_iter().map(ReplicatorAction::Changed));
        CallAnswer::Done(Reply::Value(applied.reply))
    }

    /// Handles the installation of a view.
    pub fn installed(&mut self, view: &View) {
        if let Some(partition) = surviving_partition(view) {
            self.is_stale |= !partition.members.contains(&self.local);
            let keeps = |m: &Uuid| !partition.members.contains(m) && is_java(*m);
            let java: Vec<Uuid> = view.members.iter().copied().filter(keeps).collect();
            if !java.is_empty() {
                let why = "JGroups members keep their own map in a merge";
                self.pending_actions.push_back(ReplicatorAction::Diverged(java, why.into()));
            }
            self.has_merged = true;
            self.merged = Some(partition.members);
        }
        self.view = Some(view.clone());
        self.stage = SyncPhase::ViewInstalled;
        self.advance();
    }

    /// Marks the replica as stale, because this member was excluded and is rejoining.
    pub fn excluded(&mut self) {
        self.is_stale = true;
    }

    /// Handles a multicast of `author` that is neither in the fetched state nor delivered. If the
    /// author is a JGroups member, which repeats nothing for new members, fetches the state again.
    /// Otherwise, or after a merge, reports divergence.
    pub fn missing_from_state(&mut self, author: Uuid) {
        if !is_java(author) || self.has_merged {
            return self.message_dropped();
        }
        self.is_stale = true;
        self.stage = SyncPhase::ViewInstalled;
        self.advance();
    }

    /// Reports divergence, because a message that this member never gets may have been a change.
    pub fn message_dropped(&mut self) {
        self.report_divergence(|_| true, "missed a message that may be a map update".into());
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
        if !self.sources.is_empty() {
            self.pending_actions.push_back(ReplicatorAction::Merged(take(&mut self.sources), lost));
        }
        if let SyncPhase::Fetching(_) = self.stage {
            self.enter_sync();
        }
        self.advance();
        Ok(())
    }

    /// Ends the running fetch without a state.
    pub fn fetch_failed(&mut self, why: String) {
        self.fetch_running = false;
        if let SyncPhase::Fetching(failures) = &mut self.stage {
            let mut failures = take(failures);
            failures.push(why);
            self.fetch(failures);
        }
        self.advance();
    }

    /// Chooses the surviving replica for a new view, and fetches it unless this member has it.
    fn advance(&mut self) {
        let Some(view) = &self.view else { return };
        if self.fetch_running || !matches!(self.stage, SyncPhase::ViewInstalled) {
            return;
        }
        let mut holders = self.merged.clone().unwrap_or_else(|| view.members.to_vec());
        holders.retain(|m| view.contains(*m) && !(self.is_stale && *m == self.local));
        if holders.is_empty() {
            holders.push(self.local);
        }
        if !holders.contains(&self.local) {
            self.sources = holders;
            return self.fetch(Vec::new());
        }
        if self.merged.is_some() {
            self.pending_actions.push_back(ReplicatorAction::Merged(holders, Vec::new()));
        }
        self.enter_sync();
    }

    /// Fetches the state from the first source that has not failed yet.
    fn fetch(&mut self, failures: Vec<String>) {
        if let Some(next) = self.sources.get(failures.len()) {
            self.pending_actions.push_back(ReplicatorAction::Fetch(*next));
            self.fetch_running = true;
            self.is_stale = true;
            self.stage = SyncPhase::Fetching(failures);
            return;
        }
        let why = format!("failed to fetch the surviving replica: {}", failures.join("; "));
        self.pending_actions.push_back(ReplicatorAction::Diverged(take(&mut self.sources), why));
        // Continue with the local replica, as JGroups members do.
        self.enter_sync();
    }

    fn enter_sync(&mut self) {
        self.merged = None;
        self.is_stale = false;
        self.stage = SyncPhase::InSync;
    }
}

fn is_java(member: Uuid) -> bool {
    !capabilities::is_rgroups(member)
}

fn failed(why: impl ToString) -> CallAnswer {
    CallAnswer::Failed(Failure::Error { class: None, message: why.to_string() })
}
