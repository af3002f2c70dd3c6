//! A single-threaded cluster on a lossless network, under steady load.

use bytes::Bytes;
use rgroups_core::node::{Bound, DatagramDest, Node, NodeEnv, RawEvent, RawOp};
use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::types::{capabilities, send};
use rgroups_core::wire::route::{Route, RouteFrame};
use rgroups_core::wire::{Body, Message};
use rgroups_core::{
    AppEvent, Command, MessageBatch, MessageRun, OpId, RouteEvent, SocketLimits, SyncLevel, Time,
};
use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// The members, and the datagrams in flight between them.
pub(crate) struct Cluster {
    members: Vec<Member>,
    now: Time,
    /// Whether each message is submitted as a separate command.
    pub(crate) separate_commands: bool,
    /// Whether each member sends to the next one instead of the group.
    pub(crate) unicast: bool,
}

struct Member {
    node: Node,
    at: SocketAddr,
    mailbox: VecDeque<(SocketAddr, Bytes)>,
    delivered: u64,
    view: usize,
}

impl Cluster {
    /// Forms a group of `n` members from the in-process preset.
    pub(crate) fn formed(n: usize, total_order: bool) -> Self {
        let mut plan = StackPlan::in_process();
        if total_order {
            plan = plan.insert_below("FRAG2", SequencerConfig::default());
        }
        Self::with_plan(n, &plan)
    }

    /// Forms a group of `n` members that run `plan`.
    pub(crate) fn with_plan(n: usize, plan: &StackPlan) -> Self {
        Self::with_socket(n, plan, SocketLimits::default())
    }

    /// Like [`Cluster::with_plan`], for sockets with these limits.
    pub(crate) fn with_socket(n: usize, plan: &StackPlan, socket: SocketLimits) -> Self {
        let members = (1..=n as u64).map(|i| {
            let at = SocketAddr::from((Ipv4Addr::LOCALHOST, i as u16));
            let env = NodeEnv {
                local: capabilities::tagged(i << 32, i, plan.capabilities()),
                name: format!("m{i}").into(),
                bound: Bound { transport: at, listeners: Vec::new(), socket },
                seed: i,
                tracing: false,
            };
            let node = Node::new(plan, env).expect("a valid plan");
            Member { node, at, mailbox: VecDeque::new(), delivered: 0, view: 0 }
        });
        let mut c = Cluster {
            members: members.collect(),
            now: Time(0),
            separate_commands: false,
            unicast: false,
        };
        for i in 0..n {
            let cluster = Bytes::from_static(b"steady");
            c.members[i].node.submit(c.now, Command::Connect { cluster });
            for _ in 0..10_000 {
                c.turns();
                if c.members[..=i].iter().all(|m| m.view == i + 1) {
                    break;
                }
                c.now += Duration::from_millis(1);
            }
        }
        assert!(c.members.iter().all(|m| m.view == n), "the group forms");
        c
    }

    /// Multicasts `payload` `messages` times from each member, and runs until all members have
    /// consumed all messages.
    pub(crate) fn burst(&mut self, messages: usize, payload: &Bytes) {
        self.now += Duration::from_millis(1);
        for i in 0..self.members.len() {
            let next = &self.members[(i + 1) % self.members.len()];
            let dest = self.unicast.then(|| next.node.stack().local());
            let m = &mut self.members[i];
            let send = |_| {
                let message = Message::multicast(Body::bytes(payload.clone()));
                let message = Message { dest: dest.map(Into::into), ..message };
                send::SendRequest { op: None, message, try_only: false, deadline: None, sync: None }
            };
            match self.separate_commands {
                false => m.node.submit_sends(self.now, (0..messages).map(send)),
                true => (0..messages).for_each(|i| m.node.submit(self.now, Command::Send(send(i)))),
            }
        }
        self.settle();
    }

    /// Multicasts `payload` synchronously from the first member, and runs until all members have consumed
    /// it. Their acknowledgements have not been sent yet.
    #[allow(dead_code, reason = "the instruction counts do not use it")]
    pub(crate) fn deliver_synchronous(&mut self, op: u64, payload: &Bytes) {
        self.now += Duration::from_micros(100);
        let message = Message::multicast(Body::bytes(payload.clone()));
        let sync = Some(send::AckOptions { level: SyncLevel::OnDeliver, timeout: None, to: None });
        let send = send::SendRequest {
            op: Some(OpId(op)),
            message,
            try_only: false,
            deadline: None,
            sync,
        };
        self.members[0].node.submit(self.now, Command::Send(send));
        self.turns();
    }

    /// Subscribes all members but the first to the direct topic `route`.
    #[allow(dead_code, reason = "the instruction counts do not use it")]
    pub(crate) fn subscribe(&mut self, route: &Route) {
        for member in &mut self.members[1..] {
            member.node.submit(self.now, Command::Route(RouteEvent::Subscribe(route.clone())));
        }
        self.now += Duration::from_millis(10);
        self.settle();
    }

    /// Publishes `body` to `route` `messages` times from the first member, and runs until all others have
    /// consumed all messages.
    #[allow(dead_code, reason = "the instruction counts do not use it")]
    pub(crate) fn publish(&mut self, route: &Route, messages: usize, body: &[u8]) {
        let expected = self.delivered() + (messages * (self.members.len() - 1)) as u64;
        let frame = RouteFrame { route: route.key(), echo: false, headers: &[], body }.to_bytes();
        let node = &mut self.members[0].node;
        let run = MessageRun::sent(node.stack().local(), vec![frame; messages].into());
        node.submit_batch(self.now, MessageBatch::Run(MessageRun { is_direct: true, ..run }));
        let deadline = self.now + Duration::from_secs(10);
        while self.delivered() < expected {
            assert!(self.now < deadline, "all subscribers deliver all messages");
            self.now += Duration::from_millis(1);
            self.settle();
        }
    }

    /// Runs until no datagram is in flight.
    pub(crate) fn settle(&mut self) {
        while self.turns() {}
    }

    /// Returns the sum of a counter of the protocols over all members.
    #[allow(dead_code, reason = "the instruction counts do not use it")]
    pub(crate) fn counter(&self, protocol: &str, name: &str) -> u64 {
        let mut sum = 0;
        for member in &self.members {
            member.node.inspect(&mut |p, n, value| {
                sum += if (p, n) == (protocol, name) { value } else { 0 }
            });
        }
        sum
    }

    /// Returns the total number of messages delivered at all members.
    pub(crate) fn delivered(&self) -> u64 {
        self.members.iter().map(|m| m.delivered).sum()
    }

    /// Runs one turn of each member. Returns whether any datagram or delivery resulted.
    fn turns(&mut self) -> bool {
        let mut busy = false;
        for i in 0..self.members.len() {
            let now = self.now;
            let m = &mut self.members[i];
            while let Some((from, bytes)) = m.mailbox.pop_front() {
                m.node.receive(now, RawEvent::Datagram { from, bytes });
            }
            m.node.advance(now, false);
            m.node.end_turn(now);
            let from = m.at;
            while let Some(op) = self.members[i].node.poll_raw() {
                let RawOp::Datagram { to, bytes, .. } = op else { continue };
                for (j, other) in self.members.iter_mut().enumerate() {
                    if j != i && (to == DatagramDest::Group || to == DatagramDest::To(other.at)) {
                        busy = true;
                        other.mailbox.push_back((from, bytes.clone()));
                    }
                }
            }
            let m = &mut self.members[i];
            while let Some(ev) = m.node.poll_app() {
                match ev {
                    AppEvent::Deliver(MessageBatch::List(d)) => {
                        m.delivered += d.messages.len() as u64;
                        m.node.submit(now, Command::Consumed(d.consumed()));
                        busy = true;
                    }
                    AppEvent::Deliver(MessageBatch::Run(run)) => {
                        m.delivered += run.len() as u64;
                        m.node.stack_mut().submit_consumed(now, run.consumed().as_slice());
                        busy = true;
                    }
                    AppEvent::View(v) => m.view = v.members.len(),
                    _ => {}
                }
            }
        }
        busy
    }
}
