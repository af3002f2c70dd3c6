//! The global state of an exploration: the nodes and the packets in flight. It changes only through
//! an explicit [`Choice`].
//!
//! Node states and packets are held as ids that the [cache](super::cache) has interned. In the
//! history of an exploration, a node's index serves as its `Incarnation`.

use super::cache::{InputId, StateCache, StateId, Transition};
use super::input::Input;
use crate::connections::Incarnation;
use crate::history::{EventKind, History, HistoryEntry};
use rgroups_core::{Duration, OpResult, Time};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

/// The time within which the surviving members must install a view of exactly themselves and
/// deliver each other's multicasts.
pub const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(20);

/// A transition. Packets are identified by their index among the packets in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Choice {
    /// This packet arrives.
    Deliver(u8),
    /// This packet is lost.
    Lose(u8),
    /// The node with this index crashes.
    Crash(u8),
    /// The node with this index learns of the oldest crash that it does not know of yet.
    LearnOfCrash(u8),
    /// Time advances to the earliest timer of any node.
    AdvanceTime,
}

/// The status of one node of the explored group.
#[derive(Clone, Debug)]
pub(super) struct NodeStatus {
    /// The node's protocol state, which is stored in the `StateCache`.
    pub(super) state: StateId,
    /// Whether the node is running; `false` after it crashes.
    pub(super) alive: bool,
    /// The indexes of the crashed nodes that this node has not learned of yet, oldest first.
    unseen_crashes: Vec<u8>,
    /// The multicasts that the node has accepted for sending, with one bit per message id.
    accepted: u64,
    /// The multicasts that the node has delivered, with one bit per message id.
    delivered: u64,
}

/// The nodes, the packets in flight and the time.
#[derive(Clone, Debug)]
pub(super) struct GlobalState {
    /// The nodes in start order. A node index (`at` in the methods) is a position in this list.
    pub(super) nodes: Vec<NodeStatus>,
    /// Packets in flight, sorted by id.
    pub(super) packets: Vec<InputId>,
    pub(super) now: Time,
    /// The start of the convergence timeout.
    timeout_start: Time,
}

/// An observer that is called with the time, the node index and the event.
pub(super) type Observer<'a> = &'a mut dyn FnMut(Time, usize, NodeEvent);

/// An event at a node.
pub(super) enum NodeEvent {
    /// The node processed an input.
    Stepped(Rc<Transition>),
    /// The node crashed.
    Died,
}

impl GlobalState {
    /// Creates a state without nodes.
    pub(super) fn new() -> Self {
        Self { nodes: Vec::new(), packets: Vec::new(), now: Time::ZERO, timeout_start: Time::ZERO }
    }

    /// Adds a node and connects it.
    pub(super) fn start(&mut self, state: StateId, cache: &mut StateCache, observer: Observer<'_>) {
        self.nodes.push(NodeStatus {
            state,
            alive: true,
            unseen_crashes: Vec::new(),
            accepted: 0,
            delivered: 0,
        });
        self.apply_input(self.nodes.len() - 1, Input::Connect, cache, observer);
    }

    /// Applies an input to a node.
    pub(super) fn apply_input(
        &mut self,
        at: usize,
        input: Input,
        cache: &mut StateCache,
        observer: Observer<'_>,
    ) {
        let input = cache.id(input);
        self.step(at, input, cache, observer);
    }

    /// Delivers everything in flight and advances time until `done` holds. Returns whether it holds
    /// within `limit`.
    pub(super) fn run_until(
        &mut self,
        limit: Duration,
        cache: &mut StateCache,
        observer: Observer<'_>,
        done: impl Fn(&GlobalState, &StateCache) -> bool,
    ) -> bool {
        let end = self.now + limit;
        while !done(self, cache) {
            if !self.packets.is_empty() {
                self.apply(Choice::Deliver(0), cache, observer);
            } else if let Some(at) = self.nodes.iter().position(|s| !s.unseen_crashes.is_empty()) {
                self.apply(Choice::LearnOfCrash(at as u8), cache, observer);
            } else if self.next_timer(cache).is_some_and(|at| at <= end) {
                self.apply(Choice::AdvanceTime, cache, observer);
            } else {
                return false;
            }
        }
        true
    }

    /// Starts the convergence timeout.
    pub(super) fn start_timeout(&mut self) {
        self.timeout_start = self.now;
    }

    /// Returns whether the convergence timeout has expired.
    pub(super) fn has_timed_out(&self) -> bool {
        self.now.since(self.timeout_start) > CONVERGENCE_TIMEOUT
    }

    /// Returns the enabled choices, in this order: deliveries, crash notifications, losses,
    /// crashes, timers. Identical packets yield one choice. The flags allow each kind of fault:
    /// losing a packet, crashing a node, and firing timers while packets are in flight.
    pub(super) fn choices(
        &self,
        cache: &StateCache,
        losses: bool,
        crashes: bool,
        delays: bool,
    ) -> Vec<Choice> {
        let different = |i: &u8| {
            let i = usize::from(*i);
            i == 0 || self.packets[i] != self.packets[i - 1]
        };
        let packets = (0..self.packets.len() as u8).filter(different);
        let nodes = |which: fn(&NodeStatus) -> bool| {
            let all = (0_u8..).zip(&self.nodes);
            all.filter(move |(_, s)| s.alive && which(s)).map(|(i, _)| i)
        };
        let mut choices: Vec<Choice> = packets.clone().map(Choice::Deliver).collect();
        choices.extend(nodes(|s| !s.unseen_crashes.is_empty()).map(Choice::LearnOfCrash));
        if losses {
            choices.extend(packets.map(Choice::Lose));
        }
        if crashes && nodes(|_| true).count() > 1 {
            choices.extend(nodes(|_| true).map(Choice::Crash));
        }
        if (self.has_nothing_in_flight() || delays) && self.next_timer(cache).is_some() {
            choices.push(Choice::AdvanceTime);
        }
        choices
    }

    /// Returns whether no packet or crash notification is in flight.
    pub(super) fn has_nothing_in_flight(&self) -> bool {
        self.packets.is_empty() && self.nodes.iter().all(|s| s.unseen_crashes.is_empty())
    }

    /// Applies a choice.
    pub(super) fn apply(&mut self, choice: Choice, cache: &mut StateCache, observer: Observer<'_>) {
        match choice {
            Choice::Deliver(i) => {
                let packet = self.packets.remove(usize::from(i));
                self.step(receiver(packet, cache), packet, cache, observer);
            }
            Choice::Lose(i) => {
                self.packets.remove(usize::from(i));
            }
            Choice::Crash(at) => self.crash(usize::from(at), cache, observer),
            Choice::LearnOfCrash(at) => {
                let at = usize::from(at);
                let crashed = cache.identity(self.nodes[at].unseen_crashes.remove(0).into());
                self.apply_input(at, Input::Suspect(crashed), cache, observer);
            }
            Choice::AdvanceTime => {
                let Some(time) = self.next_timer(cache) else { return };
                self.now = self.now.max(time);
                let is_due =
                    |s: &NodeStatus| s.alive && cache.deadline(s.state).is_some_and(|t| t <= time);
                let due: Vec<usize> =
                    (0..self.nodes.len()).filter(|i| is_due(&self.nodes[*i])).collect();
                for at in due {
                    self.apply_input(at, Input::Tick, cache, observer);
                }
            }
        }
    }

    /// Crashes a node, drops the packets in flight to it, and queues a notification for every
    /// surviving node.
    pub(super) fn crash(&mut self, at: usize, cache: &StateCache, observer: Observer<'_>) {
        self.nodes[at].alive = false;
        self.nodes[at].unseen_crashes.clear();
        observer(self.now, at, NodeEvent::Died);
        self.packets.retain(|p| receiver(*p, cache) != at);
        for s in self.nodes.iter_mut().filter(|s| s.alive) {
            s.unseen_crashes.push(at as u8);
        }
    }

    /// Returns the hash by which the search recognises a state that it has already visited. Two
    /// states have the same hash if they will behave identically and their nodes have reported the
    /// same events to the oracles (invariant checkers).
    pub(super) fn identity(&self, cache: &StateCache) -> u64 {
        let mut h = DefaultHasher::new();
        for s in &self.nodes {
            match s.alive {
                true => (s.state, &s.unseen_crashes).hash(&mut h),
                // A crashed node takes no more steps, so its internal state is irrelevant. Only the
                // events that it reported before the crash can affect the verdict.
                false => (u32::MAX, cache.events_hash(s.state)).hash(&mut h),
            }
        }
        (&self.packets, self.now.0).hash(&mut h);
        h.finish()
    }

    /// Returns a hash of the events that the oracles have observed.
    pub(super) fn outcome(&self, cache: &StateCache) -> u64 {
        let mut h = DefaultHasher::new();
        for s in &self.nodes {
            (s.alive, cache.events_hash(s.state)).hash(&mut h);
        }
        h.finish()
    }

    /// Describes a choice in this state.
    pub(super) fn describe(&self, choice: Choice, cache: &StateCache) -> String {
        let packet = |i: u8| match cache.input(self.packets[usize::from(i)]) {
            input @ Input::Packet { from, to, .. } => {
                let (from, to) = (cache.name((*from).into()), cache.name((*to).into()));
                format!("{} from {from} to {to}", input.kinds())
            }
            input => format!("{input:?}"),
        };
        match choice {
            Choice::Deliver(i) => format!("arrives: {}", packet(i)),
            Choice::Lose(i) => format!("lost: {}", packet(i)),
            Choice::Crash(at) => format!("{} crashes", cache.name(at.into())),
            Choice::LearnOfCrash(at) => {
                let crashed = self.nodes[usize::from(at)].unseen_crashes[0];
                format!("{} suspects {}", cache.name(at.into()), cache.name(crashed.into()))
            }
            Choice::AdvanceTime => {
                format!("time passes after {:?}", self.now.since(self.timeout_start))
            }
        }
    }

    /// Returns whether the surviving nodes share one view of exactly themselves.
    pub(super) fn has_converged(&self, cache: &StateCache) -> bool {
        let running = || self.nodes.iter().enumerate().filter(|(_, s)| s.alive);
        let views = || running().map(|(_, s)| cache.view(s.state));
        let Some(Some(first)) = views().next() else { return false };
        first.members.len() == running().count()
            && views().all(|v| v.is_some_and(|v| v.id == first.id))
            && running().all(|(i, _)| first.contains(cache.identity(i)))
    }

    /// Returns whether every surviving node has delivered the multicasts of all surviving nodes.
    pub(super) fn has_delivered_all(&self) -> bool {
        let running = || self.nodes.iter().filter(|node| node.alive);
        let accepted = running().fold(0, |all, node| all | node.accepted);
        running().all(|node| node.delivered & accepted == accepted)
    }

    /// Applies an interned input to a node, and puts the packets that it sends in flight.
    fn step(&mut self, at: usize, input: InputId, cache: &mut StateCache, observer: Observer<'_>) {
        let step = cache.step(self.nodes[at].state, input, self.now);
        let node = &mut self.nodes[at];
        node.state = step.to;
        for event in &step.events {
            match event {
                EventKind::Resolved(message, OpResult::Sent) => node.accepted |= 1 << message.0,
                EventKind::Delivered { message, .. } => node.delivered |= 1 << message.0,
                _ => {}
            }
        }
        for packet in &step.packets {
            if self.nodes.get(receiver(*packet, cache)).is_some_and(|s| s.alive) {
                let index = self.packets.partition_point(|p| p <= packet);
                self.packets.insert(index, *packet);
            }
        }
        observer(self.now, at, NodeEvent::Stepped(step));
    }

    /// Returns the earliest timer deadline of any running node.
    fn next_timer(&self, cache: &StateCache) -> Option<Time> {
        let running = self.nodes.iter().filter(|s| s.alive);
        running.filter_map(|s| cache.deadline(s.state)).min()
    }
}

/// Appends a node's event to a history.
pub(super) fn record(h: &mut History, at: Time, node_index: usize, event: &NodeEvent) {
    let incarnation = Some(Incarnation(node_index));
    let mut push = |event| h.entries.push(HistoryEntry { at, incarnation, event });
    match event {
        NodeEvent::Stepped(step) => step.events.iter().for_each(|event| push(event.clone())),
        NodeEvent::Died => push(EventKind::Died { power_off: false }),
    }
}

/// Returns the index of a packet's receiver.
fn receiver(packet: InputId, cache: &StateCache) -> usize {
    match cache.input(packet) {
        Input::Packet { to, .. } => (*to).into(),
        _ => usize::MAX,
    }
}
