//! A cluster whose members run flow control, fragmentation, RSVP and the admission layer, on a
//! network without delay. It tests those layers together.
//!
//! Each member is a [`TestStack`].

use crate::protocols::admission::{Admission, AdmissionConfig};
use crate::protocols::flow::{FlowControl, MfcConfig, UfcConfig};
use crate::protocols::frag::{Frag2, Frag2Config};
use crate::protocols::rsvp::{Rsvp, RsvpConfig};
use crate::protocols::sequencer::{Sequencer, SequencerConfig};
use crate::services::rpc::Requested;
use crate::stack::app::SyncOutcome;
use crate::stack::query::CreditAccount;
use crate::testing::test_stack::{TestStack, exchange};
use crate::types::capabilities;
use crate::types::send::SendRequest;
use crate::wire::{Body, Message};
use crate::{
    AppEvent, Command, MessageBatch, MessageList, OpId, OpResult, Pool, Protocol, Query,
    SendRefusal, Time, Trace, Uuid, View,
};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// Returns the UUID of rgroups member `n`, tagged with the `REFERENCE_DIGESTS` capability. The
/// UUIDs are ordered like `n`.
pub(crate) fn rgroups_uuid(n: u64) -> Uuid {
    capabilities::tagged(n << 32, n, capabilities::REFERENCE_DIGESTS)
}

/// A predicate on (sender, receiver, message) that returns `true` to drop the message.
type Loss = Box<dyn FnMut(Uuid, Uuid, &Message) -> bool>;

/// The members, and the recorded output of each. All vectors are indexed like `members`.
pub(crate) struct Cluster {
    pub(crate) members: Vec<TestStack>,
    /// Whether each member's application consumes its deliveries.
    pub(crate) consuming: Vec<bool>,
    /// The deliveries that each member has not consumed yet.
    pub(crate) unread: Vec<Vec<MessageList>>,
    /// All deliveries of each member, as (sender, payload).
    pub(crate) delivered: Vec<Vec<(Uuid, Bytes)>>,
    /// The completed operations of each member.
    pub(crate) resolved: Vec<Vec<(OpId, OpResult)>>,
    /// The incidents that each member's outcomes have reported.
    cursors: Vec<crate::types::incident::Incidents>,
    /// The RPC requests that each member's application has received.
    pub(crate) requested: Vec<Vec<Requested>>,
    /// The blocked sends of each member, with the members whose credit was exhausted.
    pub(crate) blocked: Vec<Vec<(Option<OpId>, Vec<Uuid>)>>,
    pub(crate) traces: Vec<Vec<(Time, Trace)>>,
    pub(crate) lose: Loss,
    next_op: u64,
    next_view: u64,
}

impl Cluster {
    /// Creates rgroups members 1 to `n` in one view.
    pub(crate) fn new(n: u64, mfc: &MfcConfig, ufc: &UfcConfig, frag_size: u64) -> Self {
        Self::of((1..=n).map(rgroups_uuid).collect(), mfc, ufc, frag_size)
    }

    pub(crate) fn of(ids: Vec<Uuid>, mfc: &MfcConfig, ufc: &UfcConfig, frag_size: u64) -> Self {
        Self::over(&Vec::new, ids, mfc, ufc, frag_size)
    }

    /// Creates rgroups members 1 to `n` with SEQUENCER above flow control.
    pub(crate) fn ordered(n: u64, mfc: &MfcConfig, ufc: &UfcConfig, frag_size: u64) -> Self {
        let sequencer = || -> Vec<Box<dyn Protocol>> {
            [Box::new(Sequencer::new(SequencerConfig::default())) as Box<dyn Protocol>].into()
        };
        let ids = (1..=n).map(rgroups_uuid).collect();
        Self::with_layers(&Vec::new, &sequencer, ids, mfc, ufc, frag_size)
    }

    /// Creates a cluster with the layers from `below` under all others.
    pub(crate) fn over(
        below: &dyn Fn() -> Vec<Box<dyn Protocol>>,
        ids: Vec<Uuid>,
        mfc: &MfcConfig,
        ufc: &UfcConfig,
        frag_size: u64,
    ) -> Self {
        Self::with_layers(below, &Vec::new, ids, mfc, ufc, frag_size)
    }

    /// Like [`Cluster::over`], and adds the layers from `middle` above flow control.
    pub(crate) fn with_layers(
        below: &dyn Fn() -> Vec<Box<dyn Protocol>>,
        middle: &dyn Fn() -> Vec<Box<dyn Protocol>>,
        ids: Vec<Uuid>,
        mfc: &MfcConfig,
        ufc: &UfcConfig,
        frag_size: u64,
    ) -> Self {
        let frag = Frag2Config { frag_size: crate::types::attributes::ByteSize(frag_size) };
        let layers = || -> Vec<Box<dyn Protocol>> {
            let mut layers = below();
            layers.extend([
                Box::new(FlowControl::new(ufc.clone())) as Box<dyn Protocol>,
                Box::new(FlowControl::new(mfc.clone())),
            ]);
            layers.extend(middle());
            layers.extend([
                Box::new(Frag2::new(frag.clone())) as Box<dyn Protocol>,
                Box::new(Rsvp::new(RsvpConfig::default())),
                Box::new(Admission::new(AdmissionConfig::default())),
                Box::new(crate::services::rpc::Correlator::default()),
            ]);
            layers
        };
        let start_member =
            |(i, m): (usize, &Uuid)| TestStack::without_top_probe(i as u64 + 1, *m, layers());
        let members: Vec<TestStack> = ids.iter().enumerate().map(start_member).collect();
        let n = members.len();
        let mut c = Self {
            members,
            consuming: [true].repeat(n),
            unread: (0..n).map(|_| Vec::new()).collect(),
            delivered: (0..n).map(|_| Vec::new()).collect(),
            resolved: (0..n).map(|_| Vec::new()).collect(),
            cursors: (0..n).map(|_| Default::default()).collect(),
            requested: (0..n).map(|_| Vec::new()).collect(),
            blocked: (0..n).map(|_| Vec::new()).collect(),
            traces: (0..n).map(|_| Vec::new()).collect(),
            lose: Box::new(|_, _, _| false),
            next_op: 1,
            next_view: 1,
        };
        let all: Vec<usize> = (0..n).collect();
        c.install(&all);
        c
    }

    pub(crate) fn id(&self, i: usize) -> Uuid {
        self.members[i].stack.local()
    }

    /// Installs a view of these members at each of them.
    pub(crate) fn install(&mut self, indices: &[usize]) {
        let ids: Vec<Uuid> = indices.iter().map(|i| self.id(*i)).collect();
        let view = View::new(self.next_view, ids[0], ids);
        self.install_view(indices, view);
    }

    /// Installs this view at each of these members.
    pub(crate) fn install_view(&mut self, indices: &[usize], view: View) {
        let view = Arc::new(view);
        self.next_view = view.id.id + 1;
        for i in indices {
            self.members[*i].install(Arc::clone(&view));
        }
    }

    pub(crate) fn send(&mut self, i: usize, message: Message) -> OpId {
        self.send_with(i, message, |_| {})
    }

    /// Like [`Cluster::send`], but lets `configure` set the send options.
    pub(crate) fn send_with(
        &mut self,
        i: usize,
        message: Message,
        configure: impl FnOnce(&mut SendRequest),
    ) -> OpId {
        let op = OpId(self.next_op);
        self.next_op += 1;
        let mut send =
            SendRequest { op: Some(op), message, try_only: false, deadline: None, sync: None };
        configure(&mut send);
        let now = self.members[i].now;
        self.members[i].stack.submit(now, Command::Send(send));
        op
    }

    /// Multicasts `n` bytes of value `fill` from member `i`.
    pub(crate) fn multicast_filled(&mut self, i: usize, n: usize, fill: u8) -> OpId {
        self.send(i, Message::multicast(Body::bytes([fill].repeat(n))))
    }

    pub(crate) fn unicast(&mut self, i: usize, to: usize, n: usize, fill: u8) -> OpId {
        let to = self.id(to);
        self.send(i, Message::unicast(to, Body::bytes([fill].repeat(n))))
    }

    /// Submits a command to member `i`.
    pub(crate) fn command(&mut self, i: usize, command: Command) {
        let now = self.members[i].now;
        self.members[i].stack.submit(now, command);
    }

    pub(crate) fn next_op(&mut self) -> OpId {
        self.next_op += 1;
        OpId(self.next_op - 1)
    }

    pub(crate) fn cancel(&mut self, i: usize, op: OpId) {
        let now = self.members[i].now;
        self.members[i].stack.submit(now, Command::Cancel(op));
    }

    /// Exchanges and consumes messages until the cluster is idle.
    pub(crate) fn step(&mut self) {
        for _ in 0..10_000 {
            exchange(&mut self.members, &mut self.lose);
            let mut busy = false;
            for i in 0..self.members.len() {
                busy |= self.drain(i);
            }
            if !busy {
                return;
            }
        }
        panic!("the cluster did not become idle");
    }

    /// Records the output of member `i`. Returns whether it consumed any delivery.
    fn drain(&mut self, i: usize) -> bool {
        let mut consumed = Vec::new();
        for ev in self.members[i].app_events() {
            match ev {
                AppEvent::Deliver(MessageBatch::List(d)) => {
                    let bytes = |m: &crate::Message| m.body.as_bytes().cloned().unwrap_or_default();
                    self.delivered[i].extend(d.messages.iter().map(|m| (d.from, bytes(m))));
                    if self.consuming[i] {
                        consumed.extend(d.consumed());
                    } else {
                        self.unread[i].push(d);
                    }
                }
                AppEvent::Resolved { op, mut result } => {
                    if let OpResult::Synced(outcome) = &mut result {
                        outcome.observe(&mut self.cursors[i]);
                    }
                    self.resolved[i].push((op, result));
                }
                AppEvent::Notice(notice) => self.requested[i].extend(notice.body.take()),
                AppEvent::Blocked { op, by, .. } => self.blocked[i].push((op, by)),
                _ => {}
            }
        }
        while let Some(t) = self.members[i].stack.poll_trace() {
            self.traces[i].push(t);
        }
        let busy = !consumed.is_empty();
        let now = self.members[i].now;
        self.members[i].stack.submit(now, Command::Consumed(consumed));
        busy
    }

    /// Consumes the oldest unread delivery of member `i`. Returns whether there was one.
    pub(crate) fn take_one(&mut self, i: usize) -> bool {
        if self.unread[i].is_empty() {
            return false;
        }
        let d = self.unread[i].remove(0);
        let now = self.members[i].now;
        self.members[i].stack.submit(now, Command::Consumed(d.consumed()));
        true
    }

    /// Makes member `i` consume all unread and future deliveries.
    pub(crate) fn resume(&mut self, i: usize) {
        self.consuming[i] = true;
        while self.take_one(i) {}
    }

    pub(crate) fn run(&mut self, d: Duration) {
        const STEP: Duration = Duration::from_millis(50);
        self.step();
        for _ in 0..d.as_millis() / STEP.as_millis() {
            for m in &mut self.members {
                m.run(STEP);
            }
            self.step();
        }
    }

    pub(crate) fn result(&self, i: usize, op: OpId) -> Option<&OpResult> {
        self.resolved[i].iter().find(|(o, _)| *o == op).map(|(_, r)| r)
    }

    pub(crate) fn refusal(&self, i: usize, op: OpId) -> Option<&SendRefusal> {
        match self.result(i, op)? {
            OpResult::Refused(r) => Some(r),
            _ => None,
        }
    }

    pub(crate) fn outcome(&self, i: usize, op: OpId) -> Option<&SyncOutcome> {
        match self.result(i, op)? {
            OpResult::Synced(o) => Some(o),
            _ => None,
        }
    }

    pub(crate) fn sent(&self, i: usize, op: OpId) -> bool {
        self.result(i, op) == Some(&OpResult::Sent)
    }

    /// Returns the credit account of member `i` with `peer`.
    pub(crate) fn account(&self, i: usize, pool: Pool, peer: usize) -> CreditAccount {
        let Some(list) = self.members[i].ask(|reply| Query::Credits(pool, reply)) else {
            panic!("no layer has credit accounts");
        };
        let id = self.id(peer);
        *list.iter().find(|a| a.peer == id).expect("every member has an account")
    }

    /// Returns the value of a gauge of member `i`.
    pub(crate) fn gauge(&self, i: usize, layer: &str, name: &str) -> u64 {
        let mut found = None;
        self.members[i].stack.inspect(&mut |l, n, v| {
            if l == layer && n == name {
                found = Some(v);
            }
        });
        found.expect("the gauge exists")
    }

    /// Returns the times of the trace events of member `i` that match `predicate`.
    pub(crate) fn times(&self, i: usize, predicate: impl Fn(&Trace) -> bool) -> Vec<Time> {
        self.traces[i].iter().filter(|(_, t)| predicate(t)).map(|(at, _)| *at).collect()
    }
}
