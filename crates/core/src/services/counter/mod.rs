//! COUNTER: distributed counters (JGroups `COUNTER`).
//!
//! The view's coordinator owns the counters, and members send it their requests ([`client`]). It
//! executes them one at a time, and sends each change to its backups without waiting for them
//! ([`server`]). Every client also keeps the last value that it received.
//!
//! A new coordinator first reconciles: it collects the latest version of each counter from the
//! members. It then asks them to resend their pending requests. As in JGroups, a change can
//! therefore be lost or applied twice when the coordinator changes (docs/internals/services.md).

mod client;
mod server;
mod table;
#[cfg(test)]
mod tests;

use self::client::Client;
use self::server::Server;
use crate::wire::{Body, CounterPayload, Decode, Encode, Header, Message, ProtId};
use crate::{
    Batch, Consumed, Cx, Dir, DropReason, Event, Facility, Flow, FlowEvent, Interests,
    MembershipEvent, Operation, Protocol, SendRefusal, ServiceId, ServiceRequest, Spec, TimerKey,
    Uuid, ViewChange,
};
use alloc::collections::VecDeque;
use alloc::string::String;
use core::time::Duration;

crate::attributes! {
    /// Settings of COUNTER, which provides distributed counters (JGroups `COUNTER`).
    pub struct CounterConfig for "COUNTER" {
        /// The number of members, in view order, to which the coordinator sends each change. It does
        /// not wait for them. Default 1.
        num_backups: u32 = 1,
        /// How long a new coordinator waits for the counters of the other members, which may not
        /// run COUNTER. Default 10 s.
        reconciliation_timeout: Duration = Duration::from_secs(10),
        /// The timeout of an operation that does not specify one. Default 60 s.
        timeout: Duration = Duration::from_secs(60),
        /// Accepted but has no effect, because requests are always sent at the end of a turn.
        bypass_bundling: bool = false,
    }
}

/// An action on a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

/// The reason why a counter operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CounterFailure {
    /// The stack has no COUNTER. The operation was not executed.
    NotInStack,
    /// The channel is closed. A request in flight may still be executed.
    Closed,
    /// No response arrived before the timeout.
    TimedOut {
        /// The coordinator that was sent the request and may still execute it.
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
/// The end of a new coordinator's wait for the counters of the other members.
const RECONCILIATION: TimerKey = TimerKey(1);

/// Payloads to send, each with its destination, which may be this member.
type Outbox = VecDeque<(Uuid, CounterPayload)>;

/// Maximum length of a name, in bytes.
pub const MAX_NAME: usize = 32_768;

/// The COUNTER protocol. See the module documentation.
#[derive(Debug)]
pub struct Counter {
    client: Client,
    server: Server,
    outbox: Outbox,
    /// The number of malformed payloads received.
    unreadable: u64,
}

impl Counter {
    /// Creates the protocol with the given settings.
    #[must_use]
    pub fn new(config: CounterConfig) -> Self {
        Self {
            client: Client::new(config.timeout),
            server: Server::new(config),
            outbox: Outbox::new(),
            unreadable: 0,
        }
    }

    fn install(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        self.client.install(view.coordinator(), &mut self.outbox, cx);
        self.server.install(view, &mut self.outbox, cx);
        self.flush(cx);
    }

    /// Sends the queued payloads, or handles them if they are for this member.
    fn flush(&mut self, cx: &mut Cx<'_>) {
        while let Some((to, payload)) = self.outbox.pop_front() {
            if to == cx.local() {
                self.dispatch(to, payload, cx);
            } else {
                cx.send_down(message(to, &payload));
            }
        }
        self.client.rearm(cx);
    }

    fn dispatch(&mut self, from: Uuid, payload: CounterPayload, cx: &mut Cx<'_>) {
        let Self { client, server, outbox, .. } = self;
        match payload {
            // These two can overtake the merge view that makes their sender a member.
            CounterPayload::Reconcile(theirs) => {
                let newer = server.table.newer_than(&theirs);
                outbox.push_back((from, CounterPayload::ReconcileResponse(newer)));
            }
            CounterPayload::ResendPending => client.resend(from, outbox, cx),
            // A joiner can receive its backup copy before its first view.
            _ if cx.group().view.is_some() && !cx.is_member(from) => {}
            CounterPayload::Update(counter) => server.table.update(counter),
            CounterPayload::Ask { owner, name, ask } => {
                server.on_request(from, owner, &name, ask, outbox);
            }
            CounterPayload::ReconcileResponse(newer) => {
                server.on_reconcile_response(from, newer, outbox, cx);
            }
            CounterPayload::Value { owner, value, version } => {
                let result = Ok((value, version));
                client.on_response(from, &owner, result, &mut server.table, outbox, cx);
            }
            CounterPayload::Failed { owner, error } => {
                let result = Err(error.unwrap_or_default());
                client.on_response(from, &owner, result, &mut server.table, outbox, cx);
            }
            // This member never sends a function.
            CounterPayload::FunctionResult { .. } => self.drop_malformed(from, cx),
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
            interests: Interests { events: true, ..Interests::default() },
            provides: &[Facility::Service(SERVICE)],
            needs_below: &[Facility::Membership, Facility::ReliableUnicast],
            ..Spec::jgroups(ProtId::COUNTER)
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.client.close(cx);
        self.server.close(cx);
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let from = batch.src;
        let mut taken = alloc::vec::Vec::new();
        batch.retain(|m| {
            if m.headers.get(ProtId::COUNTER).is_none() {
                return true;
            }
            taken.push(m.body.as_bytes().cloned().unwrap_or_default());
            cx.mark_consumed(Consumed::one(from, m.receipt));
            false
        });
        for bytes in taken {
            match CounterPayload::from_bytes(bytes) {
                Ok(payload) => self.dispatch(from, payload, cx),
                Err(_) => self.drop_malformed(from, cx),
            }
        }
        self.flush(cx);
    }

    fn on_operation(&mut self, operation: Operation, cx: &mut Cx<'_>) {
        match (operation.op, operation.body.get()) {
            (Some(op), Some(call)) => {
                self.client.call(op, operation.timeout, call, &mut self.outbox, cx)
            }
            (op, _) => cx.reject(op, SERVICE),
        }
        self.flush(cx);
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
                Event::Membership(MembershipEvent::Closing | MembershipEvent::Disconnect),
            ) => self.client.close(cx),
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => self.install(view, cx),
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            RECONCILIATION => self.server.serve(&mut self.outbox),
            _ => self.client.expire(cx),
        }
        self.flush(cx);
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        self.client.inspect(out);
        self.server.inspect(out);
        out("unreadable", self.unreadable);
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        self.client.check_invariants(check);
        self.server.check_invariants(check);
    }
}

/// Builds a COUNTER message. It is exempt from flow control, because the receiver consumes it on
/// arrival.
fn message(to: Uuid, payload: &CounterPayload) -> Message {
    Message::unicast(to, Body::bytes(payload.to_bytes()))
        .into_control()
        .with_header(ProtId::COUNTER, Header::Counter)
}
