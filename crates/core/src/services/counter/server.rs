//! The server side of COUNTER, which is active on the coordinator.

use super::table::{Executed, Table};
use super::{CounterConfig, Outbox, RECONCILIATION};
use crate::wire::{CounterOperation, CounterOwner, CounterPayload, NamedCounter};
use crate::{Cx, Uuid, ViewChange};
use alloc::vec::Vec;

/// A member's counters and its role.
#[derive(Debug, Default)]
pub(super) struct Server {
    config: CounterConfig,
    pub(super) table: Table,
    /// The members of the view, starting with the coordinator.
    members: Vec<Uuid>,
    role: Role,
    changes: u64,
    dropped: u64,
    reconciliations: u64,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Role {
    /// Another member is the coordinator.
    #[default]
    Member,
    /// This member is the coordinator, and drops requests until these members have sent their
    /// counters.
    Reconciling { awaited: Vec<Uuid> },
    /// This member is the coordinator and executes requests.
    Serving,
}

impl Server {
    pub(super) fn new(config: CounterConfig) -> Self {
        Self { config, ..Self::default() }
    }

    fn backups(&self) -> impl Iterator<Item = Uuid> {
        self.members.iter().copied().skip(1).take(self.config.num_backups as usize)
    }

    pub(super) fn install(&mut self, view: &ViewChange, outbox: &mut Outbox, cx: &mut Cx<'_>) {
        let old_backups: Vec<Uuid> = self.backups().collect();
        self.members = view.members.to_vec();
        if view.coordinator() != cx.local() {
            self.role = Role::Member;
            cx.disarm(RECONCILIATION);
        } else if self.role == Role::Member || !view.reunited.is_empty() {
            self.start_reconciliation(outbox, cx);
        } else if let Role::Reconciling { awaited } = &mut self.role {
            awaited.retain(|member| view.contains(*member));
        } else {
            for backup in self.backups().filter(|member| !old_backups.contains(member)) {
                self.send_table(backup, outbox);
            }
        }
        self.serve_if_reconciled(outbox, cx);
    }

    /// Asks the other members for the counters that they have in a later version.
    fn start_reconciliation(&mut self, outbox: &mut Outbox, cx: &mut Cx<'_>) {
        let awaited: Vec<Uuid> = self.members.iter().copied().skip(1).collect();
        let request = CounterPayload::Reconcile(self.table.iter().cloned().collect());
        outbox.extend(awaited.iter().map(|member| (*member, request.clone())));
        self.role = Role::Reconciling { awaited };
        self.reconciliations += 1;
        cx.arm(RECONCILIATION, cx.now + self.config.reconciliation_timeout);
    }

    pub(super) fn on_reconcile_response(
        &mut self,
        from: Uuid,
        newer: Vec<NamedCounter>,
        outbox: &mut Outbox,
        cx: &mut Cx<'_>,
    ) {
        let Role::Reconciling { awaited } = &mut self.role else {
            self.dropped += 1;
            return;
        };
        awaited.retain(|member| *member != from);
        for counter in newer {
            self.table.update(counter);
        }
        self.serve_if_reconciled(outbox, cx);
    }

    fn serve_if_reconciled(&mut self, outbox: &mut Outbox, cx: &mut Cx<'_>) {
        if matches!(&self.role, Role::Reconciling { awaited } if awaited.is_empty()) {
            cx.disarm(RECONCILIATION);
            self.serve(outbox);
        }
    }

    /// Ends the reconciliation, and asks all members to resend their pending requests.
    pub(super) fn serve(&mut self, outbox: &mut Outbox) {
        self.role = Role::Serving;
        for backup in self.backups() {
            self.send_table(backup, outbox);
        }
        outbox.extend(self.members.iter().map(|member| (*member, CounterPayload::ResendPending)));
    }

    fn send_table(&self, to: Uuid, outbox: &mut Outbox) {
        outbox.extend(self.table.iter().map(|c| (to, CounterPayload::Update(c.clone()))));
    }

    /// Executes a request, or drops it if this member is not serving.
    pub(super) fn on_request(
        &mut self,
        from: Uuid,
        owner: CounterOwner,
        name: &str,
        operation: CounterOperation,
        outbox: &mut Outbox,
    ) {
        if self.role != Role::Serving {
            self.dropped += 1;
            return;
        }
        let response = match self.table.execute(name, operation) {
            Ok(Some(Executed { value, version, changed })) => {
                if let Some(counter) = changed {
                    self.changes += 1;
                    let update = CounterPayload::Update(counter);
                    outbox.extend(self.backups().map(|backup| (backup, update.clone())));
                }
                CounterPayload::Value { owner, value, version }
            }
            Ok(None) => return,
            Err(why) => CounterPayload::Failed { owner, error: Some(why) },
        };
        outbox.push_back((from, response));
    }

    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        self.table = Table::default();
        self.members.clear();
        self.role = Role::Member;
        cx.disarm(RECONCILIATION);
    }

    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("counters", self.table.iter().len() as u64);
        out("changes", self.changes);
        out("messages_dropped", self.dropped);
        out("reconciliations", self.reconciliations);
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(
            matches!(self.role, Role::Reconciling { .. }),
            super::RECONCILIATION,
            "reconciliation",
        );
        let is_coordinator = self.members.first() == Some(&check.group().local);
        check.require(
            is_coordinator != matches!(self.role, Role::Member),
            "exactly the coordinator serves counters",
        );
        if check.is_at_rest() {
            check.require(
                self.members == check.group().members(),
                "the server has the installed view",
            );
        }
    }
}
