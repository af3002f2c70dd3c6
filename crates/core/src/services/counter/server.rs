//! The server side of COUNTER: the coordinator and its backups.
//!
//! The coordinator executes requests and replicates each change to the members chosen as *backups*.
//! A new coordinator first *gathers* and merges the members' tables. A *table* holds the counters
//! and the results of recent requests. A `Snapshot` is a table with the number of the view in which
//! it last changed. It is `complete` if it derives from a coordinator that had the whole state.
//!
//! `capabilities::replicates_counters` tells whether a member runs the rgroups extension with
//! acknowledged backups. JGroups members (`java`) are sent a *reconciliation* request instead,
//! which they answer with their newer counters. A `CounterOwner` identifies a request by member and
//! request id. The *primary* view is the only view of a partitioned group that may act, as decided
//! by the optional PRIMARY protocol. `may_serve` holds if the stack has no PRIMARY, or if the given
//! view is currently known to be primary.

use super::CounterConfig;
use super::client::not_found;
use super::payload::{ExtensionMessage, ExtensionPayload, Snapshot, message};
use super::table::{Change, Outcome, State};
#[cfg(feature = "mutants")]
use crate::stack::mutants::Mutant;
use crate::types::capabilities;
use crate::wire::{Address, CounterOperation, CounterOwner, CounterPayload, Encode, NamedCounter};
use crate::{Cx, Time, Uuid, View, ViewId};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Maximum number of requests held until the coordinator is ready. Further requests are dropped,
/// and their clients resend them.
const MAX_HELD: usize = 4_096;
/// Maximum number of buffered messages for views that are not installed yet. Further messages are
/// dropped and later retransmitted.
const MAX_FUTURE_VIEW_MESSAGES: usize = 256;

/// A member's counter table and its role in replication.
#[derive(Debug)]
pub(super) struct Server {
    config: CounterConfig,
    snapshot: Snapshot,
    view: Option<Arc<View>>,
    role: Role,
    /// Requests held until the coordinator is ready.
    held: VecDeque<(Uuid, CounterOwner, String, CounterOperation)>,
    /// Messages for views that are not installed yet.
    future_view_messages: Vec<(Uuid, ExtensionPayload)>,
    local_responses: Vec<CounterPayload>,
    /// Whether the local client must resend its pending requests.
    local_resend: bool,
    counters: Counters,
}

#[derive(Debug, Default)]
struct Counters {
    executed: u64,
    duplicates: u64,
    dropped: u64,
    /// The number of times that this member collected the tables as a new coordinator.
    gathered: u64,
    backups_silent: u64,
}

#[derive(Debug)]
enum Role {
    /// Another member is the coordinator. `applied` is the seqno of its last change applied here.
    Backup { applied: Option<u64>, ack_pending: bool },
    /// This member is the coordinator and waits for the tables of the listed members.
    Gathering { rgroups: Vec<Uuid>, java: Vec<Uuid>, java_deadline: Time, snapshots: Vec<Snapshot> },
    /// This member is the coordinator and serves requests.
    Serving(Coordinator),
}

/// The replication state of a coordinator that serves requests.
#[derive(Debug, Default)]
struct Coordinator {
    /// The seqno of the last change.
    seq: u64,
    backups: BTreeMap<Uuid, Backup>,
    /// Responses, each held until the backups have acknowledged the given seqno.
    responses: VecDeque<(u64, Uuid, CounterPayload)>,
}

#[derive(Debug)]
struct Backup {
    /// The seqno of the last change that the backup has acknowledged.
    acked: u64,
    kind: BackupKind,
}

#[derive(Clone, Copy, Debug)]
enum BackupKind {
    /// An rgroups backup, which acknowledges changes.
    Rgroups,
    /// A JGroups backup. `pending_reconcile` is the seqno and time of its pending reconciliation request.
    /// `silent` is set once that request has timed out; responses then no longer wait for it.
    Java { pending_reconcile: Option<(u64, Time)>, silent: bool },
}

impl Coordinator {
    /// Returns the highest seqno that all backups have acknowledged, ignoring silent JGroups
    /// backups.
    fn replicated_seqno(&self) -> u64 {
        let silent = |b: &&Backup| matches!(b.kind, BackupKind::Java { silent: true, .. });
        let acked = self.backups.values().filter(|b| !silent(b)).map(|b| b.acked);
        acked.min().unwrap_or(self.seq)
    }
}

impl Server {
    pub(super) fn new(config: CounterConfig) -> Self {
        Self {
            config,
            snapshot: Snapshot::default(),
            view: None,
            role: Role::Backup { applied: None, ack_pending: false },
            held: VecDeque::new(),
            future_view_messages: Vec::new(),
            local_responses: Vec::new(),
            local_resend: false,
            counters: Counters::default(),
        }
    }

    pub(super) fn take_loopback(&mut self) -> Vec<CounterPayload> {
        core::mem::take(&mut self.local_responses)
    }

    /// Returns and clears the flag that tells the local client to resend its pending requests.
    pub(super) fn take_resend(&mut self) -> bool {
        core::mem::take(&mut self.local_resend)
    }

    /// Returns whether the retry timer is needed.
    pub(super) fn is_waiting(&self) -> bool {
        match &self.role {
            Role::Backup { .. } => false,
            Role::Gathering { rgroups, java, .. } => !rgroups.is_empty() || !java.is_empty(),
            Role::Serving(c) => c.replicated_seqno() < c.seq || !c.responses.is_empty(),
        }
    }

    fn id(&self) -> Option<ViewId> {
        self.view.as_ref().map(|v| v.id)
    }

    fn send(&self, to: Uuid, content: ExtensionMessage, cx: &mut Cx<'_>) {
        if let Some(view) = self.id() {
            cx.send_down(ExtensionPayload { view, content }.message(to));
        }
    }

    pub(super) fn install(&mut self, view: &Arc<View>, cx: &mut Cx<'_>) {
        let first = self.view.is_none();
        self.view = Some(Arc::clone(view));
        let local = cx.local();
        if first && view.members.len() == 1 {
            self.snapshot.complete = true;
        }
        self.snapshot.table.prune(|m| view.contains(m));
        // JGroups has no notion of an incomplete table, so under a JGroups coordinator this
        // member's table always counts as complete.
        self.snapshot.complete |= !capabilities::is_rgroups(view.coordinator());
        if view.coordinator() != local {
            self.role = Role::Backup { applied: None, ack_pending: false };
            self.held.clear();
        } else if matches!(self.role, Role::Serving(_)) && !view.is_merge() {
            self.choose_backups(cx);
        } else {
            self.gather(cx);
        }
        let (now, later): (Vec<_>, Vec<_>) = core::mem::take(&mut self.future_view_messages)
            .into_iter()
            .partition(|(_, p)| p.view.id <= view.id.id);
        self.future_view_messages = later;
        for (from, payload) in now {
            self.on_extension_message(from, payload, cx);
        }
        self.acknowledge(cx);
    }

    /// Starts collecting the other members' tables, as a new coordinator.
    fn gather(&mut self, cx: &mut Cx<'_>) {
        let Some(view) = self.view.clone() else { return };
        let local = cx.local();
        let others = || view.members.iter().copied().filter(|m| *m != local);
        let rgroups: Vec<Uuid> =
            others().filter(|m| capabilities::replicates_counters(*m)).collect();
        let java: Vec<Uuid> = others().filter(|m| !capabilities::is_rgroups(*m)).collect();
        let java_deadline = cx.now + self.config.reconciliation_timeout;
        self.counters.gathered += 1;
        self.role = Role::Gathering { rgroups, java, java_deadline, snapshots: Vec::new() };
        self.request_snapshots(cx);
        self.end_gathering(cx);
    }

    fn request_snapshots(&mut self, cx: &mut Cx<'_>) {
        let Role::Gathering { rgroups, java, .. } = &self.role else { return };
        let reconcile_request =
            CounterPayload::Reconcile(self.snapshot.table.to_named_counters()).to_bytes();
        for m in java {
            cx.send_down(message(*m, reconcile_request.clone()));
        }
        for m in rgroups {
            self.send(*m, ExtensionMessage::SnapshotRequest, cx);
        }
    }

    /// Merges the collected tables and starts serving, once all members have responded or timed
    /// out.
    fn end_gathering(&mut self, cx: &mut Cx<'_>) {
        let Role::Gathering { rgroups, java, java_deadline, snapshots } = &mut self.role else {
            return;
        };
        if !rgroups.is_empty() || (!java.is_empty() && cx.now < *java_deadline) {
            return;
        }
        let mut snapshots = core::mem::take(snapshots);
        snapshots.push(core::mem::take(&mut self.snapshot));
        let primary = cx.group().primary.is_some();
        let newest = snapshots.iter().map(|p| p.changed_in_view).max().unwrap_or(0);
        let mut snapshot =
            Snapshot { complete: false, changed_in_view: newest, table: Default::default() };
        for other in &snapshots {
            snapshot.complete |= other.complete;
            // With PRIMARY, merge only the tables that changed in the most recent view. The others
            // are stale, even if their counters have higher versions.
            if !primary || other.changed_in_view == newest {
                snapshot.table.merge(&other.table);
            }
        }
        self.snapshot = snapshot;
        if primary && !self.snapshot.complete {
            // No member has a complete table: all of them joined under a coordinator that left
            // before it had sent them one. Do not serve requests yet, because a later view may add
            // a member that has a complete table.
            return;
        }
        self.snapshot.complete = true;
        self.role = Role::Serving(Coordinator::default());
        self.choose_backups(cx);
        self.local_resend = true;
        let local = cx.local();
        let others: Vec<Uuid> =
            cx.group().members().iter().copied().filter(|m| *m != local).collect();
        for m in others
            .into_iter()
            .filter(|m| capabilities::replicates_counters(*m) || !capabilities::is_rgroups(*m))
        {
            cx.send_down(message(m, CounterPayload::ResendPending.to_bytes()));
        }
        self.serve_held(cx);
    }

    /// Selects the backups for this view and sends them the full table.
    fn choose_backups(&mut self, cx: &mut Cx<'_>) {
        let Some(view) = self.view.clone() else { return };
        let local = cx.local();
        // With a partition policy, any member may continue the counters and so needs a copy.
        let replicate_to_all = cx.group().primary.is_some() || capabilities::has_store(local);
        let mut remaining = self.config.num_backups as usize;
        let mut chosen = Vec::new();
        for m in view.members.iter().copied().filter(|m| *m != local) {
            let acknowledges = capabilities::replicates_counters(m);
            if !acknowledges && capabilities::is_rgroups(m) {
                continue;
            }
            if remaining > 0 || (replicate_to_all && acknowledges) {
                remaining = remaining.saturating_sub(1);
                chosen.push(m);
            }
        }
        let Role::Serving(c) = &mut self.role else { return };
        c.backups.retain(|m, _| chosen.contains(m));
        // Messages from the previous view are invalid in this one, so every backup is
        // resynchronized.
        c.seq += 1;
        for m in chosen {
            let java = BackupKind::Java { pending_reconcile: None, silent: false };
            let kind =
                if capabilities::replicates_counters(m) { BackupKind::Rgroups } else { java };
            c.backups.entry(m).or_insert(Backup { acked: 0, kind }).acked = 0;
        }
        let to: Vec<Uuid> = c.backups.keys().copied().collect();
        for m in to {
            self.send_table(m, cx);
        }
        self.send_replicated_responses(cx);
    }

    /// Sends the full table to a backup.
    fn send_table(&mut self, to: Uuid, cx: &mut Cx<'_>) {
        let Role::Serving(c) = &self.role else { return };
        let seq = c.seq;
        if capabilities::replicates_counters(to) {
            self.send(to, ExtensionMessage::FullSync { seq, snapshot: self.snapshot.clone() }, cx);
            return;
        }
        for c in self.snapshot.table.to_named_counters() {
            cx.send_down(message(to, CounterPayload::Update(c).to_bytes()));
        }
        self.request_java_ack(to, cx);
    }

    /// Sends a reconciliation request to a JGroups backup. The request follows all earlier updates,
    /// so the response acknowledges them.
    fn request_java_ack(&mut self, to: Uuid, cx: &mut Cx<'_>) {
        let Role::Serving(c) = &mut self.role else { return };
        let seq = c.seq;
        let Some(Backup { kind: BackupKind::Java { pending_reconcile, .. }, acked }) =
            c.backups.get_mut(&to)
        else {
            return;
        };
        if pending_reconcile.is_none() && *acked < seq {
            *pending_reconcile = Some((seq, cx.now));
            let all = CounterPayload::Reconcile(self.snapshot.table.to_named_counters());
            cx.send_down(message(to, all.to_bytes()));
        }
    }

    /// Executes, holds or drops a request from `from`.
    pub(super) fn request(
        &mut self,
        from: Uuid,
        owner: CounterOwner,
        name: String,
        ask: CounterOperation,
        cx: &mut Cx<'_>,
    ) {
        let ready = cx.group().may_serve(self.view.as_deref(), cx.now)
            && matches!(self.role, Role::Serving(_));
        if self.view.as_ref().is_none_or(|v| v.coordinator() != cx.local()) {
            self.counters.dropped += 1;
        } else if ready {
            self.execute_request(from, owner, &name, ask, cx);
        } else if self.held.len() < MAX_HELD {
            self.held.push_back((from, owner, name, ask));
        } else {
            self.counters.dropped += 1;
        }
    }

    fn execute_request(
        &mut self,
        from: Uuid,
        owner: CounterOwner,
        name: &str,
        ask: CounterOperation,
        cx: &mut Cx<'_>,
    ) {
        let client_id = owner.member.as_ref().and_then(Address::uuid).unwrap_or(from);
        let known = self.snapshot.table.outcome(client_id, owner.request);
        #[cfg(feature = "mutants")]
        let known = known.filter(|_| !cx.mutant(Mutant::RequestsForgotten));
        let outcome = match known {
            Some(known) => {
                self.counters.duplicates += 1;
                known
            }
            None => {
                let (outcome, change) =
                    self.snapshot.table.execute(client_id, owner.request, name, ask);
                if let Some(change) = change {
                    self.change(change, cx);
                }
                outcome
            }
        };
        if ask == CounterOperation::Delete && !capabilities::is_rgroups(from) {
            return;
        }
        let response = match outcome {
            _ if ask == CounterOperation::Function => {
                let error = "the coordinator is an rgroups member and cannot run a Java function";
                CounterPayload::Failed { owner, error: Some(error.into()) }
            }
            Outcome::Done { value, version } => CounterPayload::Value { owner, value, version },
            Outcome::NotFound => CounterPayload::Failed { owner, error: Some(not_found(name)) },
        };
        self.respond_when_replicated(from, response, cx);
    }

    fn respond_when_replicated(&mut self, to: Uuid, response: CounterPayload, cx: &mut Cx<'_>) {
        let Role::Serving(c) = &mut self.role else { return };
        let after = c.seq;
        #[cfg(feature = "mutants")]
        let after = if cx.mutant(Mutant::AnsweredBeforeBackup) { 0 } else { after };
        c.responses.push_back((after, to, response));
        self.send_replicated_responses(cx);
    }

    fn change(&mut self, change: Change, cx: &mut Cx<'_>) {
        self.counters.executed += 1;
        self.snapshot.table.apply(&change);
        self.snapshot.changed_in_view = self.id().map_or(0, |v| v.id);
        let Role::Serving(c) = &mut self.role else { return };
        c.seq += 1;
        let seq = c.seq;
        let to: Vec<Uuid> = c.backups.keys().copied().collect();
        for m in to {
            if capabilities::replicates_counters(m) {
                self.send(m, ExtensionMessage::Replicate { seq, change: change.clone() }, cx);
                continue;
            }
            if let Some(value) = change.state.value {
                let (name, version) = (change.name.clone(), change.state.version);
                let update = CounterPayload::Update(NamedCounter { name, value, version });
                cx.send_down(message(m, update.to_bytes()));
            }
            self.request_java_ack(m, cx);
        }
    }

    /// Sends the responses whose changes the backups have acknowledged.
    fn send_replicated_responses(&mut self, cx: &mut Cx<'_>) {
        if !cx.group().may_serve(self.view.as_deref(), cx.now) {
            return;
        }
        let local = cx.local();
        let Role::Serving(c) = &mut self.role else { return };
        let replicated_seqno = c.replicated_seqno();
        while let Some((seq, to, response)) = c.responses.pop_front() {
            if seq > replicated_seqno {
                c.responses.push_front((seq, to, response));
                return;
            }
            if to == local {
                self.local_responses.push(response);
            } else if cx.is_member(to) {
                cx.send_down(message(to, response.to_bytes()));
            }
        }
    }

    fn serve_held(&mut self, cx: &mut Cx<'_>) {
        if cx.group().may_serve(self.view.as_deref(), cx.now)
            && matches!(self.role, Role::Serving(_))
        {
            for (from, owner, name, ask) in core::mem::take(&mut self.held) {
                self.execute_request(from, owner, &name, ask, cx);
            }
        }
    }

    pub(super) fn primary_status_changed(&mut self, cx: &mut Cx<'_>) {
        // The first view of a new chain of primary views has no earlier state to wait for. Its
        // members' tables therefore count as complete, even if the member that founded the group is
        // gone.
        self.snapshot.complete |= cx.group().primary.is_some_and(|claim| claim.is_first);
        self.end_gathering(cx);
        self.serve_held(cx);
        self.send_replicated_responses(cx);
    }

    /// Handles an extension message from `from`.
    pub(super) fn on_extension_message(
        &mut self,
        from: Uuid,
        payload: ExtensionPayload,
        cx: &mut Cx<'_>,
    ) {
        let Some(view) = self.view.clone() else { return };
        if payload.view.id > view.id.id {
            if self.future_view_messages.len() < MAX_FUTURE_VIEW_MESSAGES {
                self.future_view_messages.push((from, payload));
            }
            return;
        }
        let to_coordinator = payload.content.is_for_coordinator();
        let has_valid_roles = to_coordinator == (view.coordinator() == cx.local())
            && (to_coordinator || view.coordinator() == from);
        if payload.view != view.id || !has_valid_roles {
            self.counters.dropped += 1;
            return;
        }
        match payload.content {
            ExtensionMessage::SnapshotRequest => {
                let snapshot = self.snapshot.clone();
                self.send(from, ExtensionMessage::SnapshotResponse(snapshot), cx);
            }
            ExtensionMessage::SnapshotResponse(snapshot) => {
                if let Role::Gathering { rgroups, snapshots, .. } = &mut self.role
                    && let Some(at) = rgroups.iter().position(|m| *m == from)
                {
                    rgroups.swap_remove(at);
                    snapshots.push(snapshot);
                    self.end_gathering(cx);
                }
            }
            ExtensionMessage::FullSync { seq, snapshot } => {
                self.snapshot = snapshot;
                self.role = Role::Backup { applied: Some(seq), ack_pending: true };
            }
            ExtensionMessage::Replicate { seq, change } => {
                if let Role::Backup { applied: Some(applied), ack_pending } = &mut self.role {
                    *ack_pending = true;
                    if seq == *applied + 1 {
                        *applied = seq;
                        self.snapshot.table.apply(&change);
                        self.snapshot.changed_in_view = view.id.id;
                    }
                }
            }
            ExtensionMessage::Acked(seq) => {
                if let Role::Serving(c) = &mut self.role
                    && let Some(backup) = c.backups.get_mut(&from)
                {
                    backup.acked = backup.acked.max(seq);
                    self.send_replicated_responses(cx);
                }
            }
        }
    }

    /// Sends one cumulative acknowledgement for the changes received since the last one.
    pub(super) fn acknowledge(&mut self, cx: &mut Cx<'_>) {
        let Role::Backup { applied: Some(seq), ack_pending } = &mut self.role else { return };
        if !core::mem::take(ack_pending) {
            return;
        }
        let seq = *seq;
        if let Some(coordinator) = self.view.as_ref().map(|v| v.coordinator()) {
            self.send(coordinator, ExtensionMessage::Acked(seq), cx);
        }
    }

    /// Applies a JGroups-format update, if it comes from the current coordinator.
    pub(super) fn update(&mut self, from: Uuid, c: &NamedCounter, _cx: &mut Cx<'_>) {
        if self.view.as_ref().is_some_and(|v| v.coordinator() == from) {
            self.snapshot
                .table
                .store_if_newer(&c.name, State { value: Some(c.value), version: c.version });
        }
    }

    /// Responds to the reconciliation request of a new JGroups coordinator.
    pub(super) fn reconcile(&mut self, from: Uuid, theirs: &[NamedCounter], cx: &mut Cx<'_>) {
        let newer = self.snapshot.table.newer_than(theirs);
        cx.send_down(message(from, CounterPayload::ReconcileResponse(newer).to_bytes()));
    }

    /// Handles a JGroups member's reconciliation response, which lists its newer counters.
    pub(super) fn on_reconcile_response(
        &mut self,
        from: Uuid,
        list: Vec<NamedCounter>,
        cx: &mut Cx<'_>,
    ) {
        match &mut self.role {
            Role::Gathering { java, .. } => {
                let Some(at) = java.iter().position(|m| *m == from) else { return };
                java.swap_remove(at);
                if cx.group().primary.is_none() {
                    for c in &list {
                        let state = State { value: Some(c.value), version: c.version };
                        self.snapshot.table.store_if_newer(&c.name, state);
                    }
                }
                self.end_gathering(cx);
            }
            Role::Serving(c) => {
                let Some(backup) = c.backups.get_mut(&from) else { return };
                if let BackupKind::Java { pending_reconcile, silent } = &mut backup.kind {
                    *silent = false;
                    if let Some((seq, _)) = pending_reconcile.take() {
                        backup.acked = backup.acked.max(seq);
                    }
                }
                self.request_java_ack(from, cx);
                self.send_replicated_responses(cx);
            }
            Role::Backup { .. } => self.counters.dropped += 1,
        }
    }

    /// Retransmits unacknowledged messages, and stops waiting for JGroups members that have timed
    /// out.
    pub(super) fn retry(&mut self, cx: &mut Cx<'_>) {
        if let Role::Gathering { rgroups, .. } = &self.role {
            for m in rgroups.clone() {
                self.send(m, ExtensionMessage::SnapshotRequest, cx);
            }
            return self.end_gathering(cx);
        }
        let timeout = self.config.reconciliation_timeout;
        let Role::Serving(c) = &mut self.role else { return };
        let mut behind = Vec::new();
        for (m, backup) in &mut c.backups {
            match &mut backup.kind {
                BackupKind::Rgroups if backup.acked < c.seq => behind.push(*m),
                BackupKind::Rgroups => {}
                BackupKind::Java { pending_reconcile: Some((_, at)), silent }
                    if *at + timeout <= cx.now =>
                {
                    self.counters.backups_silent += u64::from(!*silent);
                    *silent = true;
                }
                BackupKind::Java { .. } => {}
            }
        }
        for m in behind {
            self.send_table(m, cx);
        }
        self.send_replicated_responses(cx);
    }

    pub(super) fn close(&mut self) {
        self.view = None;
        self.snapshot = Snapshot::default();
        self.role = Role::Backup { applied: None, ack_pending: false };
        self.held.clear();
        self.future_view_messages.clear();
    }

    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let c = &self.counters;
        out("counters", self.snapshot.table.to_named_counters().len() as u64);
        out("changes", c.executed);
        out("requests_known", c.duplicates);
        out("requests_held", self.held.len() as u64);
        out("messages_dropped", c.dropped);
        out("reconciliations", c.gathered);
        out("backups_silent", c.backups_silent);
    }
}
