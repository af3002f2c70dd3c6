//! A test group whose members run STORE on a zero-delay network with scripted message loss.
//!
//! Members are identified by their index.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::protocols::admission::{Admission, AdmissionConfig};
use crate::services::store::message::Payload;
use crate::services::store::*;
use crate::stack::net::NetEvent;
use crate::testing::test_stack::{TestStack, exchange, pass_time};
use crate::wire::{Body, Frame, FrameBody, Header, Message, Version};
use crate::{Command, OpId, OpResult, ServiceRequest};

pub(super) const LEASE: Duration = Duration::from_secs(5);

/// Decides from its sender, receiver and payload whether a message is dropped.
type Loss = Box<dyn FnMut(Uuid, Uuid, &Bytes) -> bool>;

pub(super) struct Members {
    pub(super) stacks: Vec<TestStack>,
    pub(super) notices: Vec<Vec<StoreNotice>>,
    pub(super) lose: Loss,
    results: BTreeMap<OpId, OpResult>,
    last_op: u64,
    last_view: u64,
}

pub(super) fn acquire(wait: bool) -> Acquire {
    Acquire { name: LockName { kind: LockKind::Lock, name: "l".into() }, permits: 1, wait }
}

pub(super) fn put(key: &'static str, value: impl Into<Bytes>) -> Execute {
    let (key, value) = (key.into(), Some(value.into()));
    let action = MapAction::Write { key, expected: Expected::Any, value };
    Execute::Map { name: "m".into(), action, ttl: None }
}

impl Members {
    /// Creates members with these policies in one view, and waits until locks can be granted.
    pub(super) fn new(policies: &[Partitions]) -> Self {
        let start = |(i, quorum): (u64, &Partitions)| {
            let config = StoreConfig { quorum: *quorum, lease: LEASE, ..StoreConfig::default() };
            let id = capabilities::tagged(i << 32, i, config.capability_bits());
            let admission = Box::new(Admission::new(AdmissionConfig::default()));
            let layers: [Box<dyn Protocol>; 2] = [Box::new(Store::new(config)), admission];
            TestStack::without_top_probe(i, id, layers.into())
        };
        let mut group = Self {
            stacks: (1..).zip(policies).map(start).collect(),
            notices: alloc::vec![Vec::new(); policies.len()],
            lose: Box::new(|_, _, _| false),
            results: BTreeMap::new(),
            last_op: 0,
            last_view: 0,
        };
        group.install(&[&(0..policies.len()).collect::<Vec<_>>()]);
        group.run(LEASE * 2);
        group
    }

    /// Creates three voters with a quorum of two.
    pub(super) fn three_voters() -> Self {
        Self::new(&[Partitions::Quorum(2); 3])
    }

    pub(super) fn id(&self, i: usize) -> Uuid {
        self.stacks[i].stack.local()
    }

    /// Installs a view of all `subgroups`, which is a merge if there are several.
    pub(super) fn install(&mut self, subgroups: &[&[usize]]) {
        self.last_view += 1;
        let view_of = |indices: &[usize]| {
            let ids: Vec<Uuid> = indices.iter().map(|i| self.id(*i)).collect();
            View::new(self.last_view, ids[0], ids)
        };
        let mut view = view_of(&subgroups.concat());
        if subgroups.len() > 1 {
            view.subgroups = subgroups.iter().map(|indices| view_of(indices)).collect();
        }
        let view = Arc::new(view);
        subgroups.concat().into_iter().for_each(|i| self.stacks[i].install(Arc::clone(&view)));
        self.step();
    }

    /// Drops the messages for which `lose` holds from now on.
    pub(super) fn lose_if(&mut self, lose: impl Fn(&Payload) -> bool + 'static) {
        self.lose = Box::new(move |_, _, bytes| Payload::decode(bytes).is_some_and(|p| lose(&p)));
    }

    pub(super) fn submit(&mut self, i: usize, command: Command) {
        let now = self.stacks[i].now;
        self.stacks[i].stack.submit(now, command);
        self.step();
    }

    pub(super) fn call(
        &mut self,
        i: usize,
        request: impl ServiceRequest,
        timeout: Option<Duration>,
    ) -> OpId {
        self.last_op += 1;
        let op = OpId(self.last_op);
        self.submit(i, request.command(op, timeout));
        op
    }

    /// Takes the result of an operation, if it has ended.
    pub(super) fn result<R: ServiceRequest>(&mut self, op: OpId) -> Option<R::Output> {
        Some(self.results.remove(&op)?.output::<R>().expect("the stack has STORE"))
    }

    /// Takes the token of an acquisition, if it was granted.
    pub(super) fn token(&mut self, op: OpId) -> Option<u64> {
        self.result::<Acquire>(op)?.ok()
    }

    /// Delivers a payload to the member `to` as if `from` had sent it.
    pub(super) fn inject(&mut self, from: Uuid, to: Uuid, payload: Bytes) {
        let mut message = Message::unicast(to, Body::bytes(payload))
            .with_header(ProtId::COUNTER, Header::Counter);
        message.src = Some(from.into());
        let body = FrameBody::Single(message);
        let frame = Frame { version: Version::CURRENT, multicast: false, body };
        let member = self.stacks.iter_mut().find(|m| m.stack.local() == to).expect("a member");
        member.stack.receive(member.now, NetEvent::Frame { frame, from: None });
        self.step();
    }

    fn step(&mut self) {
        exchange(&mut self.stacks, |from, to, m| is_lost(&mut self.lose, from, to, m));
        self.drain();
    }

    pub(super) fn run(&mut self, time: Duration) {
        pass_time(&mut self.stacks, time, |from, to, m| is_lost(&mut self.lose, from, to, m));
        self.drain();
    }

    fn drain(&mut self) {
        for (member, notices) in self.stacks.iter_mut().zip(&mut self.notices) {
            for event in member.app_events() {
                match event {
                    AppEvent::Resolved { op, result } => drop(self.results.insert(op, result)),
                    AppEvent::Notice(notice) => notices.extend(notice.body.take::<StoreNotice>()),
                    _ => {}
                }
            }
        }
    }
}

fn is_lost(lose: &mut Loss, from: Uuid, to: Uuid, message: &Message) -> bool {
    message.body.as_bytes().is_some_and(|bytes| lose(from, to, bytes))
}
