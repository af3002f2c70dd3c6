//! The run loop and its ordering rule.
//!
//! What a layer emits is processed depth-first: its emissions in order, then what it let pass, then
//! older work. That is the order in which direct calls would happen when a layer emits before it
//! passes on, without recursion and without re-entering a running layer. A first-in-first-out queue
//! would let a later message overtake one whose layer emitted something. Copies of our own messages
//! wait until all of it is done; those of several multicasts come back in one batch.

use super::{Stack, payloads};
use crate::stack::net::NetEvent;
use crate::types::message_run;
use crate::wire::ProtId;
use crate::{
    AppEvent, Batch, Command, Consumed, Cx, Dir, Event, Flow, MembershipEvent, Message,
    MessageBatch, MessageList, MessageRun, Operation, RunFlow, SendRefusal, Time, TimerKey, Trace,
};
use alloc::boxed::Box;

/// Copies of our own messages, on their way back.
#[derive(Debug)]
pub(crate) enum Loopback {
    Batch(Batch),
    Run(MessageRun),
}

/// Something to be done. The number is the layer it comes from (exclusive), or the layer to enter.
/// It is moved often, so nothing large is in it.
#[derive(Debug)]
pub(crate) enum Work {
    Down(usize, Box<Message>),
    Up(usize, Batch),
    /// A row of the application's, for the top layer.
    Sends(MessageRun),
    RunDown(usize, MessageRun),
    RunUp(usize, MessageRun),
    Event(usize, Dir, Event),
    Operation(usize, Operation),
    Consumed(usize, Consumed),
    Sent(usize, u64, Result<(), SendRefusal>),
    Timer(usize, TimerKey),
    /// A payload of a row that the top layer wants by itself.
    Send(bytes::Bytes),
    EndTurn(usize),
    Start(usize),
    Stop(usize),
}

/// More steps than this for one input is a loop between layers: our bug. A frame of 64 MB in which
/// a peer packs what makes most work for its bytes takes a tenth of it.
const STEP_BUDGET: u32 = 64_000_000;

impl Stack {
    pub(super) fn start_layers(&mut self, now: Time) {
        for i in 0..self.layers.len() {
            self.work.push(Work::Start(i));
            self.run(now);
        }
    }

    /// Stops every layer, top first: tokens are resolved, timers disarmed.
    pub fn stop(&mut self, now: Time) {
        if !self.started {
            return;
        }
        for i in (0..self.layers.len()).rev() {
            self.work.push(Work::Stop(i));
            self.run(now);
        }
        self.inner.timers.clear();
        self.started = false;
    }

    /// Processes work until none is left, then copies of our own messages, batch by batch.
    pub(super) fn run(&mut self, now: Time) {
        let mut steps = 0;
        loop {
            self.work_off(now, &mut steps);
            match self.inner.loopback.pop_front() {
                Some((layer, Loopback::Batch(batch))) => self.work.push(Work::Up(layer, batch)),
                Some((layer, Loopback::Run(row))) => self.work.push(Work::RunUp(layer, row)),
                None => return,
            }
        }
    }

    /// Processes work until none is left. `steps`: what this input has taken so far.
    pub(super) fn work_off(&mut self, now: Time, steps: &mut u32) {
        while let Some(work) = self.work.pop() {
            *steps += 1;
            assert!(*steps < STEP_BUDGET, "layers feed each other without end");
            self.step(now, work);
        }
    }

    fn step(&mut self, now: Time, work: Work) {
        match work {
            Work::Down(from, msg) => self.walk_down(now, from, msg),
            Work::Up(from, batch) => self.walk_up(now, from, batch),
            Work::Sends(row) => self.enter_run(now, row),
            Work::RunDown(from, row) => self.walk_run_down(now, from, row),
            Work::RunUp(from, row) => self.walk_run_up(now, from, row),
            Work::Event(from, dir, ev) => self.walk_event(now, from, dir, ev),
            Work::Operation(layer, op) => self.enter(now, layer, |p, cx| p.on_operation(op, cx)),
            Work::Consumed(from, c) => self.walk_consumed(now, from, c),
            Work::Sent(layer, key, how) => self.enter(now, layer, |p, cx| p.on_sent(key, how, cx)),
            Work::Timer(layer, key) => self.enter(now, layer, |p, cx| p.on_timer(key, cx)),
            Work::Send(payload) => {
                self.enter_command(now, Command::Send(message_run::send_of(payload)))
            }
            Work::EndTurn(layer) => self.enter(now, layer, |p, cx| p.end_turn(cx)),
            Work::Start(layer) => self.enter(now, layer, |p, cx| p.start(cx)),
            Work::Stop(layer) => self.enter(now, layer, |p, cx| p.stop(cx)),
        }
    }

    pub(super) fn enter_command(&mut self, now: Time, cmd: Command) {
        self.enter(now, self.inner.admission, |p, cx| p.on_command(cmd, cx));
    }

    pub(super) fn enter_net(&mut self, now: Time, ev: NetEvent) {
        self.enter(now, self.net_layer(&ev), |p, cx| p.on_net(ev, cx));
    }

    /// Returns the layer that owns an event: the one with its protocol id, or else the transport.
    fn net_layer(&self, ev: &NetEvent) -> usize {
        let owner = match ev {
            NetEvent::Frame { .. }
            | NetEvent::Run { .. }
            | NetEvent::Undecodable { .. }
            | NetEvent::ConnectionRefused(_) => return 0,
            NetEvent::Discovery(_) => ProtId::MPING,
            NetEvent::Stream(owner, _) | NetEvent::Lookup(owner, _) => *owner,
        };
        self.info.iter().position(|i| i.id == Some(owner)).unwrap_or(0)
    }

    /// Runs `f` on a layer, then queues what it emitted.
    #[inline(always)]
    fn enter(
        &mut self,
        now: Time,
        layer: usize,
        f: impl FnOnce(&mut dyn crate::Protocol, &mut Cx<'_>),
    ) {
        self.call(now, layer, f);
        self.queue_emissions();
    }

    #[inline(always)]
    fn call<R>(
        &mut self,
        now: Time,
        layer: usize,
        f: impl FnOnce(&mut dyn crate::Protocol, &mut Cx<'_>) -> R,
    ) -> R {
        let (below, rest) = self.layers.split_at_mut(layer);
        let Some((me, above)) = rest.split_first_mut() else {
            unreachable!("layer {layer} is not in the stack");
        };
        let me: &mut Box<dyn crate::Protocol> = me;
        let mut cx = Cx { now, me: layer, below, above, inner: &mut self.inner };
        let r = f(me.as_mut(), &mut cx);
        if !self.inner.changes.is_empty() {
            self.apply_changes();
        }
        r
    }

    #[cold]
    fn apply_changes(&mut self) {
        self.inner.changes.drain(..).for_each(|c| self.inner.group.apply(c));
    }

    /// What a layer emitted is done next, in order.
    fn queue_emissions(&mut self) {
        while let Some(work) = self.inner.out.pop() {
            self.work.push(work);
        }
    }

    /// `from`: the layer above the first one to visit.
    fn walk_down(&mut self, now: Time, from: usize, mut msg: Box<Message>) {
        let multicast = msg.is_multicast();
        for layer in (0..from).rev() {
            let interests = &self.info[layer].interests;
            let flow = if interests.down.wants(multicast) {
                self.call(now, layer, |p, cx| p.down(&mut msg, cx))
            } else if interests.payloads.wants(multicast) {
                self.call(now, layer, |p, cx| payloads::down(p, &mut msg, cx))
            } else {
                continue;
            };
            match flow {
                Flow::Stop => {
                    debug_assert!(
                        msg.token.is_none() && msg.headers.is_empty(),
                        "{} stopped a message without taking it",
                        self.info[layer].name
                    );
                    self.inner.spare = Some(msg);
                    return self.queue_emissions();
                }
                Flow::Pass if self.inner.out.is_empty() => {}
                Flow::Pass => {
                    self.work.push(Work::Down(layer, msg));
                    return self.queue_emissions();
                }
            }
        }
        debug_assert!(false, "a message fell through the transport");
    }

    /// `first`: the first layer to visit.
    fn walk_up(&mut self, now: Time, first: usize, mut batch: Batch) {
        for layer in first..self.layers.len() {
            if batch.is_empty() {
                return;
            }
            let info = &self.info[layer];
            if info.interests.up.wants(batch.multicast) || batch.marks().meets(info.marks) {
                self.call(now, layer, |p, cx| p.up(&mut batch, cx));
            } else if info.interests.payloads.wants(batch.multicast) {
                self.call(now, layer, |p, cx| payloads::up(p, &mut batch, cx));
            } else {
                continue;
            }
            if !self.inner.out.is_empty() {
                self.work.push(Work::Up(layer + 1, batch));
                return self.queue_emissions();
            }
        }
        if batch.is_empty() {
            return;
        }
        self.inner.app.push_back(AppEvent::Deliver(MessageBatch::List(MessageList {
            from: batch.src,
            multicast: batch.multicast,
            messages: batch.take_all(),
        })));
    }

    /// The top layer lets all of the row down, or gets its messages as commands.
    fn enter_run(&mut self, now: Time, mut row: MessageRun) {
        let top = self.inner.admission;
        match self.call(now, top, |p, cx| p.run_down(&mut row, cx)) {
            RunFlow::Pass => {
                self.work.push(Work::RunDown(top, row));
                self.queue_emissions();
            }
            RunFlow::Split => self.send_apart(row),
        }
    }

    pub(super) fn send_apart(&mut self, row: MessageRun) {
        self.work.extend(row.payloads.into_iter().rev().map(Work::Send));
    }

    /// `from`: the layer above the first one to visit.
    fn walk_run_down(&mut self, now: Time, from: usize, mut row: MessageRun) {
        for layer in (0..from).rev() {
            let interests = &self.info[layer].interests;
            let flow = if interests.down.wants(true) {
                self.call(now, layer, |p, cx| p.run_down(&mut row, cx))
            } else if interests.payloads.wants(true) {
                self.call(now, layer, |p, cx| payloads::run(p, Dir::Down, &mut row, cx))
            } else {
                continue;
            };
            match flow {
                RunFlow::Split => {
                    debug_assert!(self.inner.out.is_empty(), "a row that was treated comes apart");
                    let messages = row.into_messages().rev();
                    return self.work.extend(messages.map(|m| Work::Down(layer + 1, Box::new(m))));
                }
                RunFlow::Pass if row.is_empty() => return self.queue_emissions(),
                RunFlow::Pass if self.inner.out.is_empty() => {}
                RunFlow::Pass => {
                    self.work.push(Work::RunDown(layer, row));
                    return self.queue_emissions();
                }
            }
        }
        debug_assert!(false, "a row fell through the transport");
    }

    /// `first`: the first layer to visit.
    fn walk_run_up(&mut self, now: Time, first: usize, mut row: MessageRun) {
        for layer in first..self.layers.len() {
            let info = &self.info[layer];
            let flow = if info.interests.up.wants(true) || row.marks().meets(info.marks) {
                self.call(now, layer, |p, cx| p.run_up(&mut row, cx))
            } else if info.interests.payloads.wants(true) {
                self.call(now, layer, |p, cx| payloads::run(p, Dir::Up, &mut row, cx))
            } else {
                continue;
            };
            match flow {
                RunFlow::Split => {
                    debug_assert!(self.inner.out.is_empty(), "a row that was treated comes apart");
                    return self.work.push(Work::Up(layer, row.into_batch()));
                }
                RunFlow::Pass if row.is_empty() => return self.queue_emissions(),
                RunFlow::Pass if self.inner.out.is_empty() => {}
                RunFlow::Pass => {
                    self.work.push(Work::RunUp(layer + 1, row));
                    return self.queue_emissions();
                }
            }
        }
        self.inner.app.push_back(AppEvent::Deliver(MessageBatch::Run(row)));
    }

    /// Down: `from` is the layer above the first one. Up: the first one.
    fn walk_event(&mut self, now: Time, from: usize, dir: Dir, ev: Event) {
        let mut next = from;
        loop {
            let layer = match dir {
                Dir::Down if next == 0 => return,
                Dir::Down => next - 1,
                Dir::Up if next == self.layers.len() => return self.event_at_top(ev),
                Dir::Up => next,
            };
            next = match dir {
                Dir::Down => layer,
                Dir::Up => layer + 1,
            };
            if let (Dir::Up, Event::Membership(MembershipEvent::View(v)), true) =
                (dir, &ev, self.inner.tracing)
            {
                let fact = Trace::ViewPassed { layer: layer as u8, view: v.id };
                self.inner.traces.push_back((now, fact));
            }
            if !self.info[layer].interests.events {
                continue;
            }
            let flow = self.call(now, layer, |p, cx| p.on_event(dir, &ev, cx));
            if flow == Flow::Stop {
                return self.queue_emissions();
            }
            if !self.inner.out.is_empty() {
                self.work.push(Work::Event(next, dir, ev));
                return self.queue_emissions();
            }
        }
    }

    fn event_at_top(&mut self, ev: Event) {
        if let Event::Membership(MembershipEvent::View(v)) = ev {
            self.inner.app.push_back(AppEvent::View(v));
        }
    }

    /// `from`: the layer above the first one to visit.
    fn walk_consumed(&mut self, now: Time, from: usize, c: Consumed) {
        for layer in (0..from).rev() {
            if !self.info[layer].interests.consumed {
                continue;
            }
            self.call(now, layer, |p, cx| p.on_consumed(&c, cx));
            if !self.inner.out.is_empty() {
                self.work.push(Work::Consumed(layer, c));
                return self.queue_emissions();
            }
        }
    }
}
