//! COUNTER: distributed counters (JGroups `COUNTER`).
//!
//! The view's coordinator owns the counters, and members send it their requests ([`client`]). It
//! executes them one at a time, replicates the changes to its backups, and responds once the
//! backups have acknowledged them ([`server`]). A change that got a response therefore survives the
//! coordinator.
//!
//! A new coordinator first merges the members' tables, then asks the members to resend their
//! pending requests. Backups record which requests were executed, so none is executed twice. With
//! PRIMARY, every member is a backup, and requests are executed only in the primary view.
//!
//! Acknowledgements and request deduplication are an rgroups extension ([`payload`]); JGroups
//! members do neither. A JGroups backup is sent a reconciliation request, whose response implies
//! that it has all earlier updates. A JGroups coordinator may execute a duplicate request twice, so
//! it is sent each change only once. If a former coordinator may have executed such a change, its
//! outcome is [`CounterFailure::Unknown`].
//!
//! The *primary* view is the only view of a partitioned group that may act, as decided by the
//! optional PRIMARY protocol. A member's *table* holds its copy of the counters. An *operation* is
//! an application request that awaits its result. A received message's `receipt` records the flow
//! control credit and acknowledgement owed to its sender. `mark_consumed` releases them. STORE
//! shares COUNTER's header, so its payloads are passed on.

mod client;
mod payload;
mod server;
mod table;
#[cfg(test)]
mod tests;

use self::client::Client;
use self::payload::{ExtensionMessage, ExtensionPayload};
use self::server::Server;
use crate::services::store::is_store_payload;
use crate::wire::{CounterPayload, Decode, ProtId};
use crate::{
    Batch, Consumed, Cx, Dir, DropReason, Event, Facility, Flow, FlowEvent, Interests,
    MembershipEvent, Operation, PrimaryStatus, Protocol, SendRefusal, ServiceId, ServiceRequest,
    Spec, TimerKey, Uuid, View,
};
use alloc::string::String;
use alloc::sync::Arc;
use core::time::Duration;

crate::attributes! {
    /// Settings of COUNTER, which provides distributed counters (JGroups `COUNTER`).
    pub struct CounterConfig for "COUNTER" {
        /// The number of members, in view order, that replicate the coordinator's counters. A
        /// change completes when all of them have it. With PRIMARY, all members are backups
        /// regardless of this setting. Default 1.
        num_backups: u32 = 1,
        /// How long a new coordinator waits for the counters of JGroups members, which may not run
        /// COUNTER. It waits for rgroups members as long as they are in the view. Default 10 s.
        reconciliation_timeout: Duration = Duration::from_secs(10),
        /// The timeout of an operation that does not specify one. Default 60 s.
        timeout: Duration = Duration::from_secs(60),
        /// Accepted but has no effect, because requests are always sent at the end of a turn (one
        /// event-loop iteration).
        bypass_bundling: bool = false,
    }
}

/// An operation on a counter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CounterCall {
    /// The name of the counter.
    pub name: String,
    /// The initial value, used if the counter does not exist yet.
    pub initial: i64,
    /// The action to perform.
    pub action: CounterAction,
}

/// The id of the counter service.
pub const SERVICE: ServiceId = ServiceId("COUNTER");

impl ServiceRequest for CounterCall {
    const SERVICE: ServiceId = SERVICE;
    type Output = Result<i64, CounterFailure>;
}

impl From<SendRefusal> for CounterFailure {
    fn from(why: SendRefusal) -> Self {
        match why {
            SendRefusal::NoService(_) => Self::NotInStack,
            _ => Self::Closed,
        }
    }
}

/// An action on a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum CounterAction {
    /// Returns the value.
    Get,
    /// Sets the value.
    Set(i64),
    /// Adds to the value, wrapping at 64 bits, and returns the new value.
    AddAndGet(i64),
    /// Sets the value to `update` if it equals `expected`. Returns the previous value.
    CompareAndSwap {
        /// The value that the counter must have.
        expected: i64,
        /// The new value.
        update: i64,
    },
    /// Deletes the counter.
    Delete,
}

/// The reason why a counter operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CounterFailure {
    /// The stack has no COUNTER. The operation was not executed.
    NotInStack,
    /// The channel is closed. A request in flight may still be executed.
    Closed,
    /// The view is not primary. The operation was not executed.
    NotPrimary,
    /// No response arrived before the timeout.
    TimedOut {
        /// The coordinator that was sent the request and may still execute it, or `None` if the
        /// request was not sent.
        asked: Option<Uuid>,
    },
    /// The coordinator became unavailable, and it is unknown whether it executed the request.
    Unknown {
        /// The coordinator that was sent the request.
        asked: Uuid,
    },
    /// The coordinator refused the request.
    Refused {
        /// The coordinator's error message.
        why: String,
    },
    /// This member has too many pending requests. The operation was not executed.
    TooMany {
        /// The limit.
        limit: u64,
    },
    /// The name is too long. The operation was not executed.
    NameTooLong {
        /// The limit, in bytes.
        limit: u64,
    },
    /// The caller cancelled the operation.
    Withdrawn,
}

/// The earliest deadline of a pending request.
const DEADLINE: TimerKey = TimerKey(0);
/// Retransmits messages that have no response yet.
const RETRY: TimerKey = TimerKey(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum length of a name, in bytes.
pub const MAX_NAME: usize = 32_768;

/// The COUNTER protocol. See the module documentation.
#[derive(Debug)]
pub struct Counter {
    client: Client,
    server: Server,
    /// The number of malformed payloads received.
    unreadable: u64,
}

impl Counter {
    /// Creates the protocol with the given settings.
    #[must_use]
    pub fn new(config: CounterConfig) -> Self {
        Self { client: Client::new(config.timeout), server: Server::new(config), unreadable: 0 }
    }

    fn install(&mut self, view: &Arc<View>, cx: &mut Cx<'_>) {
        self.client.install(view, cx);
        self.server.install(view, cx);
        // State transfer may have held this view back until after PRIMARY declared it primary. No
        // further event reports that status, so check it now.
        if cx.group().is_primary(cx.now) {
            self.server.primary_status_changed(cx);
        }
        self.process_loopback(cx);
    }

    /// Exchanges the messages between the local client and the local server, then updates the
    /// timers.
    fn process_loopback(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        loop {
            if self.server.take_resend() {
                self.client.resend(local, cx);
            }
            let (requests, responses) = (self.client.take_loopback(), self.server.take_loopback());
            if requests.is_empty() && responses.is_empty() {
                break;
            }
            for (owner, name, ask) in requests {
                self.server.request(local, owner, name, ask, cx);
            }
            for response in responses {
                self.client.on_response(response, cx);
            }
        }
        self.client.rearm(cx);
        if cx.armed(RETRY).is_none() && (self.server.is_waiting() || self.client.is_waiting()) {
            cx.arm(RETRY, cx.now + RETRY_INTERVAL);
        }
    }

    fn dispatch(&mut self, from: Uuid, bytes: &bytes::Bytes, cx: &mut Cx<'_>) {
        if ExtensionPayload::is_extension(bytes) {
            match ExtensionPayload::from_bytes(bytes.clone()) {
                Ok(payload) => self.server.on_extension_message(from, payload, cx),
                Err(_) => self.drop_malformed(from, cx),
            }
            return;
        }
        match CounterPayload::from_bytes(bytes.clone()) {
            Ok(CounterPayload::Ask { owner, name, ask }) => {
                self.server.request(from, owner, name, ask, cx);
            }
            Ok(CounterPayload::Update(c)) => self.server.update(from, &c, cx),
            Ok(CounterPayload::Reconcile(list)) => self.server.reconcile(from, &list, cx),
            Ok(CounterPayload::ReconcileResponse(list)) => {
                self.server.on_reconcile_response(from, list, cx)
            }
            Ok(CounterPayload::ResendPending) => self.client.resend(from, cx),
            Ok(
                response @ (CounterPayload::Value { .. }
                | CounterPayload::Failed { .. }
                | CounterPayload::FunctionResult { .. }),
            ) => {
                if Some(from) == cx.group().coordinator() {
                    self.client.on_response(response, cx);
                }
            }
            Err(_) => self.drop_malformed(from, cx),
        }
    }

    fn drop_malformed(&mut self, from: Uuid, cx: &mut Cx<'_>) {
        self.unreadable += 1;
        cx.drop_from_peer(DropReason::Malformed, Some(from));
    }
}

impl Protocol for Counter {
    fn spec(&self) -> Spec {
        Spec {
            name: "COUNTER",
            id: Some(ProtId::COUNTER),
            interests: Interests { events: true, ..Interests::default() },
            provides: &[Facility::Service(SERVICE)],
            needs_below: &[Facility::Membership, Facility::ReliableUnicast],
            needs_above: &[],
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.client.close(cx);
        self.server.close();
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let from = batch.src;
        let mut taken = alloc::vec::Vec::new();
        batch.retain(|m| {
            let is_store = || m.body.as_bytes().is_some_and(is_store_payload);
            if m.headers.get(ProtId::COUNTER).is_none() || is_store() {
                return true;
            }
            taken.push(m.body.as_bytes().cloned().unwrap_or_default());
            cx.mark_consumed(Consumed::one(from, m.receipt));
            false
        });
        if !cx.is_member(from) {
            return;
        }
        for bytes in &taken {
            self.dispatch(from, bytes, cx);
        }
        self.server.acknowledge(cx);
        self.process_loopback(cx);
    }

    fn on_operation(&mut self, operation: Operation, cx: &mut Cx<'_>) {
        match (operation.op, operation.body.get()) {
            (Some(op), Some(call)) => self.client.call(op, operation.timeout, call, cx),
            (op, _) => cx.reject(op, SERVICE),
        }
        self.process_loopback(cx);
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Flow(FlowEvent::Withdraw { op, .. }))
                if self.client.withdraw(*op, cx) =>
            {
                return Flow::Stop;
            }
            (
                Dir::Down,
                Event::Membership(MembershipEvent::Closing)
                | Event::Membership(MembershipEvent::Disconnect),
            ) => self.client.close(cx),
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => self.install(view, cx),
            (Dir::Up, Event::Membership(MembershipEvent::Primary(primary_status))) => {
                if *primary_status == PrimaryStatus::No {
                    self.client.fail_not_primary(cx);
                }
                self.server.primary_status_changed(cx);
                self.process_loopback(cx);
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            RETRY => {
                self.server.retry(cx);
                self.client.retry(cx);
            }
            _ => self.client.expire(cx),
        }
        self.process_loopback(cx);
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        self.client.inspect(out);
        self.server.inspect(out);
        out("unreadable", self.unreadable);
    }
}

impl ExtensionMessage {
    /// Returns whether the message is addressed to a coordinator.
    fn is_for_coordinator(&self) -> bool {
        match self {
            ExtensionMessage::SnapshotResponse(_) | ExtensionMessage::Acked(_) => true,
            ExtensionMessage::SnapshotRequest
            | ExtensionMessage::FullSync { .. }
            | ExtensionMessage::Replicate { .. } => false,
        }
    }
}
