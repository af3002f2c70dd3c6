//! Decides when each request of a member starts, or that it is refused.
//!
//! A request needs a slot of its method. If requests run in order, it first needs the only slot of its
//! caller. Both kinds of slot have a [`Queue`] with admission control. While too many replies of the method
//! to the caller are unsent, a request must also pass a [`ReplyGate`]. Later requests would overtake it there, so
//! a totally ordered one starts anyway, and keeps its slots until those replies have left.

use std::collections::{BTreeMap, VecDeque};

use rgroups_core::{Time, Uuid};

use super::queue::{Deadline, Queue, Ticket, Verdict, Verdicts};
use super::reply_gate::ReplyGate;

/// What the scheduler knows about a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    /// The index that [`Scheduler::add_method`] returned.
    pub(super) method: usize,
    /// The caller, if the request must follow its earlier ones.
    pub(super) after: Option<Uuid>,
    pub(super) reply: ReplyControl,
    /// The stack's id of the request, unless it must run once it has arrived.
    pub(super) refusable: Option<u64>,
    /// Set only if the request is refusable.
    pub(super) deadline: Option<Deadline>,
}

/// What a request does while too many replies of its method to this caller are unsent.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReplyControl {
    /// It has no reply.
    None,
    WaitAtGate(Uuid),
    KeepSlots(Uuid),
}

/// The slots of a running request, and when it took them.
#[derive(Debug)]
pub(super) struct Slots {
    method: (usize, Time),
    caller: Option<(Uuid, Time)>,
    /// The gate that the request has passed.
    gate: Option<GateKey>,
    reply: ReplyControl,
}

/// A caller, and the index of a method.
type GateKey = (Uuid, usize);

#[derive(Debug)]
pub(super) enum Decision {
    /// The request runs, and must return its slots to [`Scheduler::finish`].
    Start(Slots),
    Refuse(Refusal),
}

/// Why a request is not started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    Shed,
    /// It has not got a slot as soon as its caller has asked.
    Busy,
    /// Its deadline had passed when it arrived.
    Expired,
    /// Its caller has cancelled it, or has left.
    Abandoned,
    ShuttingDown,
}

#[derive(Debug)]
struct Waiting<T> {
    request: T,
    demand: Demand,
    stage: Stage,
    /// The gate that it has passed.
    gate: Option<GateKey>,
}

/// The queue in which a request waits.
#[derive(Clone, Copy, Debug)]
enum Stage {
    Caller(Uuid),
    /// That of its method. It may hold its caller's slot, since the given time.
    Method(Option<(Uuid, Time)>),
    /// A reply gate. It may hold its caller's slot likewise.
    Gate(GateKey, Option<(Uuid, Time)>),
}

#[derive(Debug)]
pub(super) struct Scheduler<T> {
    methods: Vec<Queue>,
    callers: BTreeMap<Uuid, Queue>,
    /// The number of callers beyond which the idle ones are removed. It is twice the number that
    /// remained the last time, so the cost per caller is constant.
    max_callers: usize,
    gates: BTreeMap<GateKey, ReplyGate>,
    waiting: BTreeMap<Ticket, Waiting<T>>,
    /// The tickets of the refusable requests in `waiting`.
    refusable: BTreeMap<u64, Ticket>,
    last_ticket: Ticket,
    /// The output of the queues. It is empty between calls.
    verdicts: Verdicts,
    decisions: VecDeque<(T, Decision)>,
}

impl<T> Default for Scheduler<T> {
    fn default() -> Self {
        Self {
            methods: Vec::new(),
            callers: BTreeMap::new(),
            max_callers: 0,
            gates: BTreeMap::new(),
            waiting: BTreeMap::new(),
            refusable: BTreeMap::new(),
            last_ticket: 0,
            verdicts: Verdicts::new(),
            decisions: VecDeque::new(),
        }
    }
}

impl<T> Scheduler<T> {
    /// Adds a method that runs up to `slots` requests at once, and returns its index.
    pub(super) fn add_method(&mut self, slots: usize) -> usize {
        self.methods.push(Queue::new(slots));
        self.methods.len() - 1
    }

    /// Returns the next request that has been decided.
    pub(super) fn poll(&mut self) -> Option<(T, Decision)> {
        self.decisions.pop_front()
    }

    /// Adds a request that has arrived.
    pub(super) fn submit(&mut self, request: T, demand: Demand, is_draining: bool, now: Time) {
        if is_draining && demand.refusable.is_some() {
            return self.decisions.push_back((request, Decision::Refuse(Refusal::ShuttingDown)));
        }
        if demand.deadline.is_some_and(|deadline| deadline.at <= now) {
            return self.decisions.push_back((request, Decision::Refuse(Refusal::Expired)));
        }
        let is_free = demand.after.is_none() && self.gate_of(&demand).is_none();
        if is_free && self.methods[demand.method].try_start(now) {
            let Demand { method, reply, .. } = demand;
            let slots = Slots { method: (method, now), caller: None, gate: None, reply };
            return self.decisions.push_back((request, Decision::Start(slots)));
        }
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let stage = demand.after.map_or(Stage::Method(None), Stage::Caller);
        self.waiting.insert(ticket, Waiting { request, demand, stage, gate: None });
        self.refusable.extend(demand.refusable.map(|id| (id, ticket)));
        let queue = match demand.after {
            Some(caller) => {
                if self.callers.len() > self.max_callers && !self.callers.contains_key(&caller) {
                    self.callers.retain(|_, queue| !queue.is_idle(now));
                    self.max_callers = 2 * self.callers.len();
                }
                self.callers.entry(caller).or_insert_with(|| Queue::new(1))
            }
            None => &mut self.methods[demand.method],
        };
        queue.arrive(ticket, demand.deadline, now, &mut self.verdicts);
        self.apply_verdicts(now);
    }

    /// Frees the slots of a request that has ended.
    pub(super) fn finish(&mut self, slots: Slots, now: Time) {
        let (method, started) = slots.method;
        if let ReplyControl::KeepSlots(caller) = slots.reply
            && let Some(gate) = self.gates.get_mut(&(caller, method))
            && gate.is_closed()
        {
            return gate.keep(slots);
        }
        self.methods[method].finish(Some(started), now, &mut self.verdicts);
        if let Some((caller, started)) = slots.caller {
            self.free_caller(caller, Some(started), now);
        }
        if let Some(key) = slots.gate {
            self.update_gate(key, now, ReplyGate::finish);
        }
        self.apply_verdicts(now);
    }

    /// Records whether the unsent replies of a method to `caller` exceed their budget.
    pub(super) fn set_replies_full(
        &mut self,
        caller: Uuid,
        method: usize,
        is_full: bool,
        now: Time,
    ) {
        self.gates.entry((caller, method)).or_default();
        let mut kept_slots = Vec::new();
        self.update_gate((caller, method), now, |gate| {
            if is_full {
                gate.close();
            } else {
                kept_slots = gate.reopen();
            }
        });
        for slots in kept_slots {
            self.finish(slots, now);
        }
        self.apply_verdicts(now);
    }

    /// Returns the gate that a request must pass, if there is one.
    fn gate_of(&self, demand: &Demand) -> Option<GateKey> {
        let ReplyControl::WaitAtGate(caller) = demand.reply else { return None };
        Some((caller, demand.method)).filter(|key| self.gates.contains_key(key))
    }

    fn update_gate(&mut self, key: GateKey, now: Time, change: impl FnOnce(&mut ReplyGate)) {
        let Some(gate) = self.gates.get_mut(&key) else { return };
        change(gate);
        gate.release(now, &mut self.verdicts);
        if gate.is_idle() {
            self.gates.remove(&key);
        }
    }

    /// Refuses the request with this id, if it is waiting.
    pub(super) fn abandon(&mut self, id: u64, now: Time) {
        if let Some(ticket) = self.refusable.get(&id).copied() {
            self.note_cancellation(ticket, now);
            self.refuse(ticket, Refusal::Abandoned, now);
            self.apply_verdicts(now);
        }
    }

    /// Returns whether the request with this id is waiting.
    pub(super) fn is_waiting(&self, id: u64) -> bool {
        self.refusable.contains_key(&id)
    }

    /// Returns the request with this id to its caller, if it is waiting.
    pub(super) fn refuse_as_busy(&mut self, id: u64, now: Time) {
        if let Some(ticket) = self.refusable.get(&id).copied() {
            self.refuse(ticket, Refusal::Busy, now);
            self.apply_verdicts(now);
        }
    }

    fn note_cancellation(&mut self, ticket: Ticket, now: Time) {
        let Some(waiting) = self.waiting.get(&ticket) else { return };
        match waiting.stage {
            Stage::Caller(caller) => {
                if let Some(queue) = self.callers.get_mut(&caller) {
                    queue.note_cancellation(ticket, now);
                }
            }
            Stage::Method(_) => self.methods[waiting.demand.method].note_cancellation(ticket, now),
            Stage::Gate(key, _) => {
                if let Some(gate) = self.gates.get_mut(&key) {
                    gate.waiting.note_cancellation(ticket, now);
                }
            }
        }
    }

    /// Refuses all waiting requests that are refusable.
    pub(super) fn drain(&mut self, now: Time) {
        let refusable =
            self.waiting.iter().filter(|(_, waiting)| waiting.demand.refusable.is_some());
        self.refuse_all(refusable.map(|(ticket, _)| *ticket).collect(), now);
    }

    /// Refuses all waiting requests, because the member has ended.
    pub(super) fn close(&mut self, now: Time) {
        self.refuse_all(self.waiting.keys().copied().collect(), now);
    }

    fn refuse_all(&mut self, tickets: Vec<Ticket>, now: Time) {
        // The latest go first, so that none of them inherits a caller's slot and starts.
        for ticket in tickets.into_iter().rev() {
            self.refuse(ticket, Refusal::ShuttingDown, now);
            self.apply_verdicts(now);
        }
    }

    fn take(&mut self, ticket: Ticket) -> Option<Waiting<T>> {
        let waiting = self.waiting.remove(&ticket)?;
        if let Some(id) = waiting.demand.refusable {
            self.refusable.remove(&id);
        }
        Some(waiting)
    }

    fn refuse(&mut self, ticket: Ticket, refusal: Refusal, now: Time) {
        let Some(Waiting { request, demand, stage, gate }) = self.take(ticket) else { return };
        match stage {
            Stage::Caller(caller) => {
                if let Some(queue) = self.callers.get_mut(&caller) {
                    queue.remove(ticket);
                }
            }
            Stage::Method(_) => self.methods[demand.method].remove(ticket),
            Stage::Gate(key, _) => self.update_gate(key, now, |gate| {
                gate.waiting.remove(ticket);
            }),
        }
        if let Stage::Method(Some((caller, _))) | Stage::Gate(_, Some((caller, _))) = stage {
            self.free_caller(caller, None, now);
        }
        if let Some(key) = gate {
            self.update_gate(key, now, ReplyGate::finish);
        }
        self.decisions.push_back((request, Decision::Refuse(refusal)));
    }

    fn free_caller(&mut self, caller: Uuid, started: Option<Time>, now: Time) {
        if let Some(queue) = self.callers.get_mut(&caller) {
            queue.finish(started, now, &mut self.verdicts);
        }
    }

    fn apply_verdicts(&mut self, now: Time) {
        while let Some((ticket, verdict)) = self.verdicts.pop_front() {
            match verdict {
                Verdict::Start => self.advance(ticket, now),
                Verdict::Shed => self.refuse(ticket, Refusal::Shed, now),
            }
        }
    }

    /// Moves a request that has been given a slot or has passed a gate to its next queue, or starts it.
    fn advance(&mut self, ticket: Ticket, now: Time) {
        let ahead = self.waiting.get(&ticket).filter(|waiting| waiting.gate.is_none());
        let gate_ahead = ahead.and_then(|waiting| self.gate_of(&waiting.demand));
        let Some(waiting) = self.waiting.get_mut(&ticket) else { return };
        let Demand { method, deadline, reply, .. } = waiting.demand;
        match waiting.stage {
            Stage::Caller(caller) => {
                waiting.stage = Stage::Method(Some((caller, now)));
                self.methods[method].arrive(ticket, deadline, now, &mut self.verdicts);
            }
            Stage::Gate(key, caller) => {
                waiting.stage = Stage::Method(caller);
                waiting.gate = Some(key);
                self.methods[method].arrive(ticket, deadline, now, &mut self.verdicts);
            }
            Stage::Method(caller) => {
                if let Some(key) = gate_ahead {
                    // The slot goes to another caller.
                    waiting.stage = Stage::Gate(key, caller);
                    self.methods[method].finish(None, now, &mut self.verdicts);
                    return self
                        .update_gate(key, now, |gate| gate.waiting.push(ticket, deadline, ()));
                }
                let Some(Waiting { request, gate, .. }) = self.take(ticket) else { return };
                let slots = Slots { method: (method, now), caller, gate, reply };
                self.decisions.push_back((request, Decision::Start(slots)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::queue::STEPS;
    use super::*;
    use std::time::Duration;

    const SERVICE_TIME: Duration = Duration::from_millis(100);

    fn demand(after: Option<Uuid>, timeout: Duration) -> Demand {
        let deadline = Some(Deadline { at: Time::ZERO + timeout, timeout });
        Demand { method: 0, after, reply: ReplyControl::None, refusable: None, deadline }
    }

    /// Submits a burst to a method with one slot. Returns when each request started or was refused.
    fn serve_burst(timeouts: &[Duration]) -> Vec<Result<Time, Time>> {
        let mut scheduler = Scheduler::default();
        scheduler.add_method(1);
        let mut now = Time::ZERO;
        for (index, timeout) in timeouts.iter().enumerate() {
            scheduler.submit(index, demand(None, *timeout), false, now);
        }
        let mut results = vec![Err(now); timeouts.len()];
        loop {
            let mut running = None;
            while let Some((index, decision)) = scheduler.poll() {
                match decision {
                    Decision::Start(slots) => {
                        results[index] = Ok(now);
                        running = Some(slots);
                    }
                    Decision::Refuse(_) => results[index] = Err(now),
                }
            }
            let Some(slots) = running else { return results };
            now += SERVICE_TIME;
            scheduler.finish(slots, now);
        }
    }

    #[test]
    fn cost_per_request_does_not_grow_with_the_queue() {
        const REQUESTS: usize = 2_000;
        STEPS.set(0);
        let results = serve_burst(&[Duration::from_secs(3_600); REQUESTS]);
        assert!(results.iter().all(Result::is_ok));
        assert!(STEPS.get() <= 100 * REQUESTS, "{} steps", STEPS.get());
    }

    #[test]
    fn hopeless_requests_of_a_long_queue_are_refused_early() {
        let timeout = Duration::from_secs(20);
        let mut timeouts = vec![timeout; 5_000];
        // This one can meet its deadline only if the hopeless ones do not count against it.
        timeouts.push(2 * timeout);
        let results = serve_burst(&timeouts);
        assert!(results[..190].iter().all(Result::is_ok));
        for result in &results[400..5_000] {
            assert!(result.is_err_and(|at| at < Time::ZERO + timeout / 4), "{result:?}");
        }
        assert!(results[5_000].is_ok());
    }

    #[test]
    fn cost_per_caller_does_not_grow_with_their_number_and_idle_ones_are_forgotten() {
        const CALLERS: usize = 2_000;
        STEPS.set(0);
        let mut scheduler = Scheduler::default();
        scheduler.add_method(usize::MAX);
        let mut running = VecDeque::new();
        for number in 0..10 * CALLERS {
            let demand = demand(Some(Uuid::new(0, number as u64)), Duration::from_secs(1));
            scheduler.submit((), demand, false, Time::ZERO);
            let Some(((), Decision::Start(slots))) = scheduler.poll() else {
                panic!("not started")
            };
            running.push_back(slots);
            if running.len() > CALLERS {
                scheduler.finish(running.pop_front().unwrap(), Time::ZERO);
            }
            assert!(scheduler.callers.len() <= 2 * CALLERS + 1);
        }
        assert!(STEPS.get() <= 100 * CALLERS, "{} steps", STEPS.get());
    }
}
