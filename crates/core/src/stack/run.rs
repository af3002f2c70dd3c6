//! The run loop and its ordering rule.
//!
//! A layer's output is processed depth-first: its emissions in order, then the input that it passed
//! on, then older work. This is the order that direct calls would produce if a layer emitted before
//! passing its input on, but it needs no recursion and never re-enters a running layer. With a FIFO
//! queue, a later message could overtake one that caused an emission.
//!
//! Loopback messages wait until all other work is done. Consecutive multicasts loop back in one
//! batch.

use super::routes::Hop;
use super::{Inner, Stack, payloads, tombstone};
use crate::stack::net::NetEvent;
use crate::types::message_run;
use crate::wire::ProtId;
use crate::{
    AppEvent, Batch, Command, Consumed, Cx, Dir, Event, Flow, MembershipEvent, Message,
    MessageBatch, MessageList, MessageRun, Operation, RunFlow, SendRefusal, Time, Trace,
};
use alloc::boxed::Box;

/// Messages of this member that wait to be looped back.
#[derive(Debug)]
pub(crate) enum Loopback {
    Batch(Batch),
    Run(MessageRun),
}

/// An item of work. The index is the layer that it comes from (exclusive), or the layer to enter.
/// Items are moved often, so the variants must stay small.
#[derive(Debug)]
pub(crate) enum Work {
    Down(usize, Box<Message>),
    Up(usize, Batch),
    RunDown(usize, Box<MessageRun>),
    RunUp(usize, Box<MessageRun>),
    Event(usize, Dir, Event),
    Operation(usize, Operation),
    Consumed(usize, Consumed),
    /// The key and result of a resolved send token, for the layer that owns it.
    Sent(usize, u64, Result<(), SendRefusal>),
    /// The destination and one payload of a run that the admission layer has split.
    Send(Option<crate::Uuid>, bytes::Bytes),
}

/// The maximum number of steps for one input. Exceeding it indicates a bug: a loop between layers.
/// Network input cannot reach the limit: a 64 MB frame crafted to cause the most work per byte
/// needs only a tenth of it.
const STEP_BUDGET: u32 = 64_000_000;

impl Stack {
    pub(super) fn start_layers(&mut self, now: Time) {
        for i in 0..self.layers.len() {
            self.enter(now, i, |p, cx| p.start(cx));
            self.run(now);
        }
    }

    /// Stops every layer, top first. Resolves all tokens and disarms all timers.
    pub fn stop(&mut self, now: Time) {
        if !self.started {
            return;
        }
        for i in (0..self.layers.len()).rev() {
            self.enter(now, i, |p, cx| p.stop(cx));
            self.run(now);
        }
        self.inner.timers.clear();
        self.started = false;
    }

    /// Processes all work, then the loopback messages, one batch at a time.
    pub(super) fn run(&mut self, now: Time) {
        let mut steps = 0;
        loop {
            self.drain_work(now, &mut steps);
            match self.inner.loopback.pop_front() {
                Some((layer, Loopback::Batch(batch))) => self.work.push(Work::Up(layer, batch)),
                Some((layer, Loopback::Run(run))) => {
                    steps += 1;
                    self.walk_run_up(now, layer, run)
                }
                None => return,
            }
        }
    }

    /// Processes work until none is left. `steps` counts the steps taken for the current input.
    pub(super) fn drain_work(&mut self, now: Time, steps: &mut u32) {
        while let Some(work) = self.work.pop() {
            *steps += 1;
            assert!(*steps < STEP_BUDGET, "step budget exceeded: loop between layers");
            self.step(now, work);
        }
    }

    fn step(&mut self, now: Time, work: Work) {
        match work {
            Work::Down(from, msg) => self.walk_down(now, from, msg),
            Work::Up(from, batch) => self.walk_up(now, from, batch),

            Work::RunDown(from, run) => {
                let run = self.inner.spare_lists.unbox_run(run);
                self.walk_run_down(now, from, run)
            }
            Work::RunUp(from, run) => {
                let run = self.inner.spare_lists.unbox_run(run);
                self.walk_run_up(now, from, run)
            }
            Work::Event(from, dir, ev) => self.walk_event(now, from, dir, ev),
            Work::Operation(layer, op) => self.enter(now, layer, |p, cx| p.on_operation(op, cx)),
            Work::Consumed(from, c) => self.walk_consumed(now, from, c),
            Work::Sent(layer, key, result) => {
                self.enter(now, layer, |p, cx| p.on_sent(key, result, cx))
            }
            Work::Send(dest, payload) => self.enter_send(now, dest, payload),
        }
    }

    #[inline(always)] // Saves a copy of the command.
    pub(super) fn enter_command(&mut self, now: Time, cmd: Command) {
        self.enter(now, self.inner.admission, |p, cx| p.on_command(cmd, cx));
    }

    #[inline(never)]
    fn enter_send(&mut self, now: Time, dest: Option<crate::Uuid>, payload: bytes::Bytes) {
        self.enter_command(now, Command::Send(message_run::send_of(dest, payload)));
    }

    #[inline(always)] // Saves a copy of the event.
    pub(super) fn enter_net(&mut self, now: Time, ev: NetEvent) {
        self.enter(now, self.net_layer(&ev), |p, cx| p.on_net(ev, cx));
    }

    /// Returns the layer that owns an event: the one with its protocol id, or else the transport.
    fn net_layer(&self, ev: &NetEvent) -> usize {
        let owner = match ev {
            NetEvent::Discovery(_) => ProtId::MPING,
            NetEvent::Stream(owner, _) | NetEvent::Lookup(owner, _) => *owner,
            NetEvent::Frame { .. }
            | NetEvent::Run { .. }
            | NetEvent::Foreign { .. }
            | NetEvent::Undecodable { .. }
            | NetEvent::ConnectionLost(_)
            | NetEvent::ConnectionOpened(_)
            | NetEvent::ConnectionRefused(_) => return 0,
        };
        self.info.iter().position(|i| i.id == Some(owner)).unwrap_or(0)
    }

    /// Runs `f` on a layer, then queues what it emitted.
    #[inline(always)]
    pub(super) fn enter(
        &mut self,
        now: Time,
        layer: usize,
        f: impl FnOnce(&mut dyn crate::Protocol, &mut Cx<'_>),
    ) {
        self.inner.call(&mut self.layers, now, layer, f);
        self.queue_emissions();
    }

    /// Runs `f` above the highest layer, then queues what it emitted.
    #[cold]
    fn enter_top(&mut self, now: Time, f: impl FnOnce(&mut Cx<'_>)) {
        let me = self.layers.len();
        f(&mut Cx { now, me, below: &self.layers, above: &[], inner: &mut self.inner });
        self.queue_emissions();
    }

    /// Schedules a layer's emissions to be processed next, in order.
    fn queue_emissions(&mut self) {
        while let Some(work) = self.inner.out.pop() {
            self.work.push(work);
        }
    }

    /// Passes a message down, starting at the layer below `from`.
    #[inline(never)]
    fn walk_down(&mut self, now: Time, from: usize, mut msg: Box<Message>) {
        let multicast = msg.is_multicast();
        for &Hop { layer, payload_only } in self.routes.down(multicast).below(from) {
            let flow = if payload_only {
                self.inner
                    .call(&mut self.layers, now, layer, |p, cx| payloads::down(p, &mut msg, cx))
            } else {
                self.inner.call(&mut self.layers, now, layer, |p, cx| p.down(&mut msg, cx))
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

    /// Passes a batch up, starting at layer `first`.
    #[inline(never)]
    fn walk_up(&mut self, now: Time, first: usize, mut batch: Batch) {
        for layer in first..self.layers.len() {
            if batch.is_empty() {
                break;
            }
            let info = &self.info[layer];
            if info.interests.up.wants(batch.multicast)
                || batch.header_ids().intersects(info.header_ids)
            {
                self.inner.call(&mut self.layers, now, layer, |p, cx| p.up(&mut batch, cx));
            } else if info.interests.payloads.wants(batch.multicast) {
                self.inner
                    .call(&mut self.layers, now, layer, |p, cx| payloads::up(p, &mut batch, cx));
            } else {
                continue;
            }
            if !self.inner.out.is_empty() {
                self.work.push(Work::Up(layer + 1, batch));
                return self.queue_emissions();
            }
        }
        if let Some(filter) =
            self.filter.as_ref().filter(|f| !batch.is_empty() && f.applies_to(&batch))
        {
            let top = self.layers.len() - 1;
            self.inner.call(&mut self.layers, now, top, |_, cx| filter.apply(&mut batch, cx));
            self.queue_emissions();
        }
        if batch.is_empty() {
            return self.inner.spare_lists.recycle(batch.take_all());
        }
        // Unlike `any`, this has no branch per message.
        if batch.messages().iter().fold(false, |found, m| found | m.is_tombstone) {
            return self.enter_top(now, |cx| tombstone::deliver(&mut batch, cx));
        }
        self.inner.app.push_back(AppEvent::Deliver(MessageBatch::List(MessageList {
            from: batch.src,
            multicast: batch.multicast,
            messages: batch.take_all(),
        })));
    }

    /// Offers a run to the admission layer, which either passes it down or receives its messages as
    /// individual commands.
    pub(super) fn enter_run(&mut self, now: Time, mut run: MessageRun) {
        let top = self.inner.admission;
        match self.inner.call(&mut self.layers, now, top, |p, cx| p.run_down(&mut run, cx)) {
            RunFlow::Pass if self.inner.out.is_empty() => self.walk_run_down(now, top, run),
            RunFlow::Pass => {
                self.work.push(Work::RunDown(top, self.inner.spare_lists.box_run(run)));
                self.queue_emissions();
            }
            RunFlow::Split => self.send_individually(run),
        }
    }

    fn send_individually(&mut self, run: MessageRun) {
        let dest = run.to();
        self.work.extend(run.payloads.into_iter().rev().map(|payload| Work::Send(dest, payload)));
    }

    /// Passes a run down, starting at the layer below `from`.
    #[inline(never)]
    fn walk_run_down(&mut self, now: Time, from: usize, mut run: MessageRun) {
        for &Hop { layer, payload_only } in self.routes.down(run.is_multicast()).below(from) {
            let flow = if run.fragment.is_some() && !self.info[layer].interests.fragment_runs {
                RunFlow::Split
            } else if payload_only {
                self.inner.call(&mut self.layers, now, layer, |p, cx| {
                    payloads::run(p, Dir::Down, &mut run, cx)
                })
            } else {
                self.inner.call(&mut self.layers, now, layer, |p, cx| p.run_down(&mut run, cx))
            };
            match flow {
                RunFlow::Split => {
                    debug_assert!(
                        self.inner.out.is_empty(),
                        "a layer emitted and then split a run"
                    );
                    let messages = run.into_messages().rev();
                    return self.work.extend(messages.map(|m| Work::Down(layer + 1, Box::new(m))));
                }
                RunFlow::Pass if run.is_empty() => return self.queue_emissions(),
                RunFlow::Pass if self.inner.out.is_empty() => {}
                RunFlow::Pass => {
                    self.work.push(Work::RunDown(layer, self.inner.spare_lists.box_run(run)));
                    return self.queue_emissions();
                }
            }
        }
        debug_assert!(false, "a run fell through the transport");
    }

    /// Passes a run up, starting at layer `first`.
    #[inline(never)]
    fn walk_run_up(&mut self, now: Time, first: usize, mut run: MessageRun) {
        let (multicast, header_ids) = (run.is_multicast(), run.header_ids());
        for layer in first..self.layers.len() {
            let info = &self.info[layer];
            let wants_messages =
                info.interests.up.wants(multicast) || header_ids.intersects(info.header_ids);
            if !wants_messages && !info.interests.payloads.wants(multicast) {
                continue;
            }
            let flow = if run.fragment.is_some() && !info.interests.fragment_runs {
                RunFlow::Split
            } else if wants_messages {
                self.inner.call(&mut self.layers, now, layer, |p, cx| p.run_up(&mut run, cx))
            } else {
                self.inner.call(&mut self.layers, now, layer, |p, cx| {
                    payloads::run(p, Dir::Up, &mut run, cx)
                })
            };
            match flow {
                RunFlow::Split => {
                    debug_assert!(
                        self.inner.out.is_empty(),
                        "a layer emitted and then split a run"
                    );
                    return self.work.push(Work::Up(layer, run.into_batch()));
                }
                RunFlow::Pass if run.is_empty() => return self.queue_emissions(),
                RunFlow::Pass if self.inner.out.is_empty() => {}
                RunFlow::Pass => {
                    self.work.push(Work::RunUp(layer + 1, self.inner.spare_lists.box_run(run)));
                    return self.queue_emissions();
                }
            }
        }
        if run.fragment.is_some() {
            // This stack lacks FRAG2, which the general path reports.
            return self.work.push(Work::Up(self.layers.len(), run.into_batch()));
        }
        self.inner.app.push_back(AppEvent::Deliver(MessageBatch::Run(run)));
    }

    /// Passes an event along, starting at the layer below `from` going down, or at `from` going up.
    #[inline(never)]
    fn walk_event(&mut self, now: Time, from: usize, dir: Dir, ev: Event) {
        let flag = ev.frequency_flag();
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
                let trace = Trace::ViewReachedLayer { layer: layer as u8, view: v.id };
                self.inner.traces.push_back((now, trace));
            }
            let interests = &self.info[layer].interests;
            if !interests.events || !interests.frequent_events.contains(flag) {
                continue;
            }
            let flow =
                self.inner.call(&mut self.layers, now, layer, |p, cx| p.on_event(dir, &ev, cx));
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
            self.inner.app.push_back(AppEvent::View(v.view));
        }
    }

    /// Reports consumed messages, starting at the layer below `from`.
    fn walk_consumed(&mut self, now: Time, from: usize, c: Consumed) {
        for &Hop { layer, .. } in self.routes.consumed.below(from) {
            self.inner.call(&mut self.layers, now, layer, |p, cx| p.on_consumed(&c, cx));
            if !self.inner.out.is_empty() {
                self.work.push(Work::Consumed(layer, c));
                return self.queue_emissions();
            }
        }
    }
}

impl Inner {
    /// Runs `f` on a layer, then applies the group changes that the layer requested.
    #[inline(always)]
    fn call<R>(
        &mut self,
        layers: &mut [Box<dyn crate::Protocol>],
        now: Time,
        layer: usize,
        f: impl FnOnce(&mut dyn crate::Protocol, &mut Cx<'_>) -> R,
    ) -> R {
        self.called.insert(layer);
        let (below, rest) = layers.split_at_mut(layer);
        let Some((me, above)) = rest.split_first_mut() else {
            unreachable!("layer {layer} is not in the stack");
        };
        let result = f(me.as_mut(), &mut Cx { now, me: layer, below, above, inner: self });
        if !self.changes.is_empty() {
            self.apply_changes();
        }
        result
    }

    #[cold]
    fn apply_changes(&mut self) {
        self.changes.drain(..).for_each(|c| self.group.apply(c));
    }
}
