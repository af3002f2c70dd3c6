//! The protocol stack of one member, and the loop that runs it.
//!
//! A driver calls a stack in *turns* (event-loop iterations). A turn consists of any number of
//! inputs ([`Stack::submit`], [`Stack::receive`]), then [`Stack::advance`] to fire timers, then
//! [`Stack::end_turn`], and finally draining [`Stack::poll_net`] and [`Stack::poll_app`]. The
//! stack's behaviour depends only on these calls and their order.

mod absent_protocols;
pub mod app;
pub mod context;
pub mod event;
pub mod invariants;
pub mod marks;
pub mod mutants;
pub mod net;
pub mod operation;
mod payloads;
pub mod protocol;
pub mod provider;
pub mod query;
pub mod queued;
mod routes;
mod run;
pub mod size;
pub(crate) mod spare_lists;
mod stall_clock;
#[cfg(test)]
mod tests;
pub mod timers;
pub(crate) mod tombstone;
pub mod trace;
pub(crate) mod wire_ids;

pub(crate) use run::{Loopback, Work};

use crate::types::send;
use crate::{Facility, MembershipEvent, MessageBatch, Mutant, ServiceId, Spec};
use stall_clock::StallClock;

use crate::stack::net::{NetEvent, NetOp};
use crate::stack::protocol::Interests;
use crate::stack::timers::Timers;
use crate::types::batch::ProtIdSet;
use crate::types::foreign_traffic::ForeignTrafficLog;
use crate::types::{message_run, signature};
use crate::wire::Payloads;
use crate::{
    AppEvent, Command, Dir, DropReason, Event, Group, GroupChange, MessageRun, Protocol, Query,
    Reply, Rng, Time, Trace, Uuid,
};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::RefCell;
use core::net::SocketAddr;
use core::time::Duration;

/// The environment in which a stack runs.
#[derive(Clone, Debug)]
pub struct Env {
    /// The member's UUID, which must be new for every incarnation.
    pub local: Uuid,
    /// Its logical name.
    pub name: Arc<str>,
    /// The address on which its transport receives.
    pub physical: SocketAddr,
    /// The seed for all randomness of the stack.
    pub seed: u64,
    /// Whether to collect trace events for [`Stack::poll_trace`].
    pub tracing: bool,
}

/// The protocols, timers and queues of one member.
pub struct Stack {
    /// The protocols, bottom first.
    layers: Vec<Box<dyn Protocol>>,
    info: Vec<LayerInfo>,
    routes: routes::Routes,
    /// `None` in a partial stack, which has no membership or no admission layer.
    filter: Option<absent_protocols::AbsentProtocolFilter>,
    /// The pending work, last in first out.
    work: Vec<Work>,
    pub(crate) inner: Inner,
    started: bool,
}

/// The parts of a layer's [`Spec`] that the run loop uses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LayerInfo {
    name: &'static str,
    id: Option<crate::wire::ProtId>,
    interests: Interests,
    /// The protocol ids whose headers cause the layer to be called for an incoming batch.
    header_ids: ProtIdSet,
}

/// The state that a layer accesses through [`crate::Cx`].
pub(crate) struct Inner {
    pub(crate) group: Group,
    /// The layer that takes the application's commands: admission, or else the top layer.
    pub(crate) admission: usize,
    /// The layer that provides each service.
    pub(crate) services: Vec<(ServiceId, usize)>,
    /// The writes to `group` that the running layer has staged.
    pub(crate) changes: Vec<GroupChange>,
    /// The output of the running layer, in order of emission.
    pub(crate) out: Vec<Work>,
    /// The allocation of the last message that went down, kept for reuse.
    pub(crate) spare: Option<Box<crate::Message>>,
    pub(crate) spare_lists: spare_lists::SpareLists,
    /// The lists of outgoing frames. They are kept apart because these always return, whereas an incoming
    /// list may pass to the application.
    pub(crate) spare_frames: spare_lists::SpareLists,
    /// This member's messages to itself, each with the layer at which they start upwards.
    pub(crate) loopback: VecDeque<(usize, Loopback)>,
    pub(crate) timers: Timers,
    called: invariants::CalledLayers,
    pub(crate) stall_clock: StallClock,
    pub(crate) rng: Rng,
    /// The output for [`Stack::poll_net`].
    pub(crate) net: VecDeque<NetOp>,
    /// The output for [`Stack::poll_app`].
    pub(crate) app: VecDeque<AppEvent>,
    pub(crate) tracing: bool,
    pub(crate) traces: VecDeque<(Time, Trace)>,
    /// The marks that were reached. The cell lets a function without side effects emit one.
    pub(crate) marks: RefCell<VecDeque<(Time, Trace)>>,
    /// The number of dropped inputs, indexed by [`DropReason`].
    pub(crate) dropped: [u64; DropReason::COUNT],
    pub(crate) foreign_traffic: ForeignTrafficLog,
    pub(crate) wire_ids: wire_ids::WireIds,
    pub(crate) tokens_made: u64,
    pub(crate) tokens_resolved: u64,
    /// The number of credit grants that flow control has received.
    pub(crate) grants_received: u64,
    /// The unwritten bytes of the TCP connections to the members that a layer [watches](Cx::watch_unsent).
    /// The node updates them in each turn.
    pub(crate) unwritten: crate::VecMap<Uuid, u64>,
    /// See [`Cx::handshakes`]. The node updates them in each turn.
    pub(crate) handshakes: Vec<core::net::SocketAddr>,
    /// See [`Cx::input_delay`].
    pub(crate) input_delay: crate::Duration,
    pub(crate) mutant: Option<Mutant>,
}

impl core::fmt::Debug for Stack {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let names: Vec<&str> = self.info.iter().map(|i| i.name).collect();
        f.debug_struct("Stack").field("layers", &names).field("group", &self.inner.group).finish()
    }
}

impl Stack {
    /// Creates a stack of these layers, bottom first.
    ///
    /// # Panics
    ///
    /// Panics unless there are 1 to 255 layers.
    #[must_use]
    pub fn new(layers: Vec<Box<dyn Protocol>>, env: Env) -> Stack {
        assert!(!layers.is_empty() && layers.len() < 256, "a stack has 1 to 255 layers");
        let (mut admission, mut services, mut info) = (layers.len() - 1, Vec::new(), Vec::new());
        for (index, layer) in layers.iter().enumerate() {
            let Spec { name, id, interests, provides, .. } = layer.spec();
            let mut header_ids = id.map(ProtIdSet::of).unwrap_or_default();
            header_ids.add(interests.up_with.map(ProtIdSet::of).unwrap_or_default());
            if provides.contains(&Facility::Discovery) {
                header_ids.add(ProtIdSet::of(crate::wire::ProtId::PING));
            }
            info.push(LayerInfo { name, id, interests, header_ids });
            for facility in provides {
                match facility {
                    Facility::Admission => admission = index,
                    Facility::Service(id) => services.push((*id, index)),
                    _ => {}
                }
            }
        }
        let interests: Vec<Interests> = info.iter().map(|i| i.interests).collect();
        let provides = |f: &Facility| layers.iter().any(|l| l.spec().provides.contains(f));
        let is_complete = [Facility::Membership, Facility::Admission].iter().all(provides);
        Stack {
            layers,
            filter: is_complete.then(|| absent_protocols::AbsentProtocolFilter::new(&info)),
            routes: routes::Routes::new(&interests),
            info,
            work: Vec::new(),
            inner: Inner {
                group: Group::new(env.local, env.name, env.physical),
                admission,
                services,
                changes: Vec::new(),
                out: Vec::new(),
                spare: None,
                spare_lists: spare_lists::SpareLists::default(),
                spare_frames: spare_lists::SpareLists::default(),
                loopback: VecDeque::new(),
                timers: Timers::default(),
                called: invariants::CalledLayers::default(),
                stall_clock: StallClock::default(),
                rng: Rng::new(env.seed),
                net: VecDeque::new(),
                app: VecDeque::new(),
                tracing: env.tracing,
                traces: VecDeque::new(),
                marks: RefCell::default(),
                dropped: [0; DropReason::COUNT],
                foreign_traffic: ForeignTrafficLog::default(),
                wire_ids: wire_ids::WireIds::default(),
                tokens_made: 0,
                tokens_resolved: 0,
                grants_received: 0,
                unwritten: crate::VecMap::new(),
                handshakes: Vec::new(),
                input_delay: crate::Duration::ZERO,
                mutant: None,
            },
            started: false,
        }
    }

    /// Processes a command of the application.
    pub fn submit(&mut self, now: Time, cmd: Command) {
        self.wake(now);
        match cmd {
            Command::Connect { cluster } => self.connect(now, &cluster),
            Command::Disconnect => self.push_event(MembershipEvent::Disconnect),
            Command::ReportStability => self.push_event(crate::StabilityEvent::ReportNow),
            Command::Consumed(list) => self.push_consumed(&list),
            cmd => self.enter_command(now, cmd),
        }
        self.run(now);
    }

    /// Like [`Command::Consumed`], without an allocation.
    pub fn submit_consumed(&mut self, now: Time, consumed: &[crate::Consumed]) {
        self.wake(now);
        self.push_consumed(consumed);
        self.run(now);
    }

    fn push_consumed(&mut self, consumed: &[crate::Consumed]) {
        let top = self.layers.len();
        self.work.extend(consumed.iter().rev().map(|c| Work::Consumed(top, *c)));
    }

    /// Sends these messages in order. Equivalent to calling [`Stack::submit`] for each, except that
    /// loopback is deferred until all are sent, and is batched.
    pub fn submit_sends(&mut self, now: Time, sends: impl IntoIterator<Item = send::SendRequest>) {
        let (mut dest, mut payloads) = (None, Payloads::new());
        self.wake(now);
        for mut send in sends {
            let plain = message_run::take_plain(&mut send);
            if plain.as_ref().is_none_or(|(to, _)| *to != dest) {
                self.send_run(now, dest, core::mem::take(&mut payloads));
            }
            match plain {
                Some((to, payload)) => {
                    dest = to;
                    payloads.push(payload);
                }
                None => {
                    self.enter_command(now, Command::Send(send));
                    self.drain_work(now, &mut 0);
                }
            }
        }
        self.send_run(now, dest, payloads);
        self.run(now);
    }

    /// Sends messages that the driver has already admitted, as [`Stack::submit_sends`] does.
    pub fn submit_batch(&mut self, now: Time, batch: MessageBatch) {
        match batch {
            MessageBatch::List(list) => {
                self.submit_sends(now, list.messages.into_iter().map(|m| m.wire.into()));
            }
            MessageBatch::Run(run) => {
                self.wake(now);
                if run.is_direct {
                    self.enter_run(now, run);
                } else {
                    self.send_run(now, run.to(), run.payloads);
                }
                self.run(now);
            }
        }
    }

    /// Sends plain messages as a run.
    fn send_run(&mut self, now: Time, dest: Option<Uuid>, payloads: Payloads) {
        if payloads.is_empty() {
            return;
        }
        self.enter_run(now, MessageRun::sent_to(self.inner.group.local, dest, payloads));
        self.drain_work(now, &mut 0);
    }

    #[cold]
    fn connect(&mut self, now: Time, cluster: &[u8]) {
        if !self.started {
            self.started = true;
            let name = alloc::string::String::from_utf8_lossy(cluster).into_owned();
            self.inner.group.cluster = crate::wire::header::TpHeader::cluster_bytes(&name);
            let extension = self.inner.group.extension.take();
            self.inner.group.extension = signature::with_cluster(extension, &name);
            self.inner.group.cluster_name = name;
            self.start_layers(now);
        }
        self.push_event(MembershipEvent::Connect);
    }

    /// Queues an event that enters the stack at the top.
    fn push_event(&mut self, event: impl Into<Event>) {
        self.work.push(Work::Event(self.layers.len(), Dir::Down, event.into()));
    }

    /// Processes input from the network.
    pub fn receive(&mut self, now: Time, mut ev: NetEvent) {
        if !self.started {
            return;
        }
        if !self.inner.wire_ids.0.is_empty() {
            self.inner.wire_ids.apply_to_input(&mut ev);
        }
        self.wake(now);
        self.enter_net(now, ev);
        self.run(now);
    }

    /// Injects an event at layer index `from` (exclusive going down, inclusive going up), as if a
    /// layer had raised it. For tests and fault injection.
    #[doc(hidden)]
    pub fn inject_event(&mut self, now: Time, from: usize, dir: Dir, ev: Event) {
        self.wake(now);
        self.work.push(Work::Event(from, dir, ev));
        self.run(now);
    }

    /// Applies a write to the group state directly. For tests and fault injection.
    #[doc(hidden)]
    pub fn inject_change(&mut self, change: GroupChange) {
        self.inner.group.apply(change);
    }

    /// Fires the timers that are due. Set `input_left` if received input is still queued; this
    /// defers the timers of layers with [`Interests::deferrable_timers`].
    pub fn advance(&mut self, now: Time, input_left: bool) {
        self.wake(now);
        let horizon = self.inner.timers.horizon();
        loop {
            let info = &self.info;
            let due = self.inner.timers.take_due(now, horizon, |layer| {
                !(input_left && info[layer].interests.deferrable_timers)
            });
            let Some((layer, key)) = due else { break };
            self.enter(now, layer, |p, cx| p.on_timer(key, cx));
            self.run(now);
        }
    }

    /// Records the time of an input, and traces a preceding stall.
    fn wake(&mut self, now: Time) {
        let Inner { stall_clock, timers, tracing, traces, .. } = &mut self.inner;
        let stalled = stall_clock.wake(now, timers.next_deadline());
        if let Some(time) = stalled.filter(|_| *tracing) {
            traces.push_back((now, Trace::Stalled { time }));
        }
    }

    /// Returns the total time for which this process did not run although a timer was due, because
    /// the host was overloaded or the process was suspended. Delays below 250 ms are not counted.
    #[must_use]
    pub fn stalled(&self) -> Duration {
        self.inner.stall_clock.stalled()
    }

    /// Ends the turn: layers send the acknowledgements and reports that they have deferred, and the
    /// transport closes its frames. Call it before draining [`Stack::poll_net`].
    pub fn end_turn(&mut self, now: Time) {
        let mut from = self.layers.len();
        while let Some(&routes::Hop { layer, .. }) = self.routes.end_turn.below(from).first() {
            from = layer;
            self.enter(now, layer, |p, cx| p.end_turn(cx));
            if !self.work.is_empty() || !self.inner.loopback.is_empty() {
                self.run(now);
            }
        }
    }

    /// Returns the next network operation.
    pub fn poll_net(&mut self) -> Option<NetOp> {
        if !self.inner.wire_ids.0.is_empty() {
            self.inner.wire_ids.apply_to_output(self.inner.net.front_mut()?);
        }
        self.inner.net.pop_front()
    }

    /// Returns the next event for the application.
    pub fn poll_app(&mut self) -> Option<AppEvent> {
        self.inner.app.pop_front()
    }

    /// Like [`Stack::poll_app`], but only if `wanted` accepts the next event.
    pub fn poll_app_if(&mut self, wanted: impl FnOnce(&AppEvent) -> bool) -> Option<AppEvent> {
        self.inner.app.front().is_some_and(wanted).then(|| self.poll_app())?
    }

    /// Returns the next trace event, if tracing is enabled.
    pub fn poll_trace(&mut self) -> Option<(Time, Trace)> {
        self.inner.traces.pop_front().or_else(|| self.inner.marks.get_mut().pop_front())
    }

    /// Returns the time at which [`Stack::advance`] must be called next.
    #[must_use]
    pub fn poll_deadline(&self) -> Option<Time> {
        self.inner.timers.next_deadline()
    }

    /// Returns the group state.
    #[must_use]
    pub fn group(&self) -> &Group {
        &self.inner.group
    }

    /// Returns this member's UUID.
    #[must_use]
    pub fn local(&self) -> Uuid {
        self.inner.group.local
    }

    /// Returns the reply of the topmost layer that has one.
    #[inline]
    pub fn ask<T>(&self, query: impl FnOnce(&Reply<T>) -> Query<'_>) -> Option<T> {
        Reply::collect(query, |q| {
            self.layers.iter().rev().find_map(|p| p.answer(q, &self.inner.group))
        })
    }

    pub(crate) fn has_total_order(&self) -> bool {
        self.info.iter().any(|layer| layer.id == Some(crate::wire::ProtId::SEQUENCER))
    }

    /// Returns the reply of the admission layer.
    pub(crate) fn ask_admission<T>(&self, query: impl FnOnce(&Reply<T>) -> Query<'_>) -> Option<T> {
        Reply::collect(query, |q| self.layers[self.inner.admission].answer(q, &self.inner.group))
    }

    /// Returns the replies of all layers, top first.
    pub fn ask_all<T>(&self, query: impl Fn(&Reply<T>) -> Query<'_>) -> Vec<T> {
        let layers = self.layers.iter().rev();
        layers.filter_map(|p| Reply::collect(&query, |q| p.answer(q, &self.inner.group))).collect()
    }

    /// Writes, as text, all state that determines the stack's future behaviour. Call it between
    /// turns.
    ///
    /// Two stacks of the same configuration that write the same text behave identically from then
    /// on. Timers are written in firing order. Drop counters and the foreign traffic log do not
    /// affect behaviour, and are omitted.
    ///
    /// # Errors
    ///
    /// Returns any error of `out`.
    pub fn write_state(&self, out: &mut dyn core::fmt::Write) -> core::fmt::Result {
        let Inner { group, changes, out: emitted, loopback, timers, rng, net, app, mutant, .. } =
            &self.inner;
        for layer in &self.layers {
            writeln!(out, "{layer:?}")?;
        }
        writeln!(out, "{group:?} {:?}", timers.in_order().collect::<Vec<_>>())?;
        writeln!(out, "{rng:?} {} {:?} {:?}", self.started, self.work, self.stalled())?;
        writeln!(out, "{changes:?} {emitted:?} {loopback:?} {net:?} {app:?} {mutant:?}")
    }

    /// Reports every counter and gauge as (layer, name, value).
    pub fn inspect(&self, out: &mut dyn FnMut(&'static str, &str, u64)) {
        for (layer, info) in self.layers.iter().zip(&self.info) {
            layer.inspect(&mut |name, value| out(info.name, name, value));
        }
    }

    /// Enables a deliberate bug, for mutation testing.
    #[cfg(feature = "mutants")]
    pub fn enable_mutant(&mut self, m: Mutant) {
        self.inner.mutant = Some(m);
    }

    /// Returns the number of drops for this reason.
    #[must_use]
    pub fn dropped(&self, why: DropReason) -> u64 {
        self.inner.dropped[why as usize]
    }

    /// Returns the foreign traffic log.
    #[must_use]
    pub fn foreign_traffic(&self) -> &ForeignTrafficLog {
        &self.inner.foreign_traffic
    }

    /// Returns the number of unresolved [`SendToken`](crate::SendToken)s.
    #[must_use]
    pub fn tokens_outstanding(&self) -> u64 {
        self.inner.tokens_made - self.inner.tokens_resolved
    }

    /// Returns the names of the layers, bottom first.
    pub fn layer_names(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.info.iter().map(|i| i.name)
    }
}
