//! The global state of an exploration: the nodes and the packets in flight. It changes only through
//! an explicit [`Choice`].

use super::input::Input;
use super::memo::{InputId, Memo, StateId, Transition};
use crate::connections::Incarnation;
use crate::history::{EventKind, Fact, History};
use rgroups_core::{Duration, Time};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

/// The time within which the surviving members must install a view of exactly themselves.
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
    Pass,
}

/// One node of the explored group.
#[derive(Clone, Debug)]
pub(super) struct Site {
    pub(super) state: StateId,
    pub(super) alive: bool,
    /// Crashes that this node has not learned of yet.
    notices: Vec<u8>,
}

/// The nodes, the packets in flight and the time.
#[derive(Clone, Debug)]
pub(super) struct World {
    pub(super) sites: Vec<Site>,
    /// Packets in flight, sorted by id.
    pub(super) packets: Vec<InputId>,
    pub(super) now: Time,
    /// The start of the convergence timeout.
    began: Time,
}

/// An observer that is called with the time, the node index and the event.
pub(super) type Observer<'a> = &'a mut dyn FnMut(Time, usize, NodeEvent);

/// An event at a node.
pub(super) enum NodeEvent {
    Stepped(Rc<Transition>),
    Died,
}

impl World {
    /// Creates a world without nodes.
    pub(super) fn new() -> Self {
        Self { sites: Vec::new(), packets: Vec::new(), now: Time::ZERO, began: Time::ZERO }
    }

    /// Adds a node and connects it.
    pub(super) fn start(&mut self, state: StateId, memo: &mut Memo, observer: Observer<'_>) {
        self.sites.push(Site { state, alive: true, notices: Vec::new() });
        self.apply_input(self.sites.len() - 1, Input::Connect, memo, observer);
    }

    /// Applies an input to a node.
    pub(super) fn apply_input(
        &mut self,
        at: usize,
        input: Input,
        memo: &mut Memo,
        observer: Observer<'_>,
    ) {
        let input = memo.id(input);
        self.step(at, input, memo, observer);
    }

    /// Delivers everything in flight and advances time until `done` holds. Returns whether it holds
    /// within `limit`.
    pub(super) fn run_until(
        &mut self,
        limit: Duration,
        memo: &mut Memo,
        observer: Observer<'_>,
        done: impl Fn(&World, &Memo) -> bool,
    ) -> bool {
        let end = self.now + limit;
        while !done(self, memo) {
            if !self.packets.is_empty() {
                self.apply(Choice::Deliver(0), memo, observer);
            } else if let Some(at) = self.sites.iter().position(|s| !s.notices.is_empty()) {
                self.apply(Choice::LearnOfCrash(at as u8), memo, observer);
            } else if self.next_timer(memo).is_some_and(|at| at <= end) {
                self.apply(Choice::Pass, memo, observer);
            } else {
                return false;
            }
        }
        true
    }

    /// Starts the convergence timeout.
    pub(super) fn begin(&mut self) {
        self.began = self.now;
    }

    /// Returns whether the convergence timeout has expired.
    pub(super) fn is_late(&self) -> bool {
        self.now.since(self.began) > CONVERGENCE_TIMEOUT
    }

    /// Returns the enabled choices, in this order: deliveries, crash notifications, losses,
    /// crashes, timers. Identical packets yield one choice.
    pub(super) fn choices(
        &self,
        memo: &Memo,
        losses: bool,
        crashes: bool,
        late: bool,
    ) -> Vec<Choice> {
        let different = |i: &u8| {
            let i = usize::from(*i);
            i == 0 || self.packets[i] != self.packets[i - 1]
        };
        let packets = (0..self.packets.len() as u8).filter(different);
        let sites = |which: fn(&Site) -> bool| {
            let all = (0_u8..).zip(&self.sites);
            all.filter(move |(_, s)| s.alive && which(s)).map(|(i, _)| i)
        };
        let mut choices: Vec<Choice> = packets.clone().map(Choice::Deliver).collect();
        choices.extend(sites(|s| !s.notices.is_empty()).map(Choice::LearnOfCrash));
        if losses {
            choices.extend(packets.map(Choice::Lose));
        }
        if crashes && sites(|_| true).count() > 1 {
            choices.extend(sites(|_| true).map(Choice::Crash));
        }
        if (self.has_nothing_in_flight() || late) && self.next_timer(memo).is_some() {
            choices.push(Choice::Pass);
        }
        choices
    }

    /// Returns whether no packet or crash notification is in flight.
    pub(super) fn has_nothing_in_flight(&self) -> bool {
        self.packets.is_empty() && self.sites.iter().all(|s| s.notices.is_empty())
    }

    /// Applies a choice.
    pub(super) fn apply(&mut self, choice: Choice, memo: &mut Memo, observer: Observer<'_>) {
        match choice {
            Choice::Deliver(i) => {
                let packet = self.packets.remove(usize::from(i));
                self.step(receiver(packet, memo), packet, memo, observer);
            }
            Choice::Lose(i) => {
                self.packets.remove(usize::from(i));
            }
            Choice::Crash(at) => self.crash(usize::from(at), memo, observer),
            Choice::LearnOfCrash(at) => {
                let at = usize::from(at);
                let crashed = memo.identity(self.sites[at].notices.remove(0).into());
                self.apply_input(at, Input::Suspect(crashed), memo, observer);
            }
            Choice::Pass => {
                let Some(time) = self.next_timer(memo) else { return };
                self.now = self.now.max(time);
                let is_due =
                    |s: &Site| s.alive && memo.deadline(s.state).is_some_and(|t| t <= time);
                let due: Vec<usize> =
                    (0..self.sites.len()).filter(|i| is_due(&self.sites[*i])).collect();
                for at in due {
                    self.apply_input(at, Input::Tick, memo, observer);
                }
            }
        }
    }

    /// Crashes a node, drops the packets in flight to it, and queues a notification for every
    /// surviving node.
    pub(super) fn crash(&mut self, at: usize, memo: &Memo, observer: Observer<'_>) {
        self.sites[at].alive = false;
        self.sites[at].notices.clear();
        observer(self.now, at, NodeEvent::Died);
        self.packets.retain(|p| receiver(*p, memo) != at);
        for s in self.sites.iter_mut().filter(|s| s.alive) {
            s.notices.push(at as u8);
        }
    }

    /// Returns the hash by which the search recognises a state that it has already visited. Two
    /// worlds have the same hash if they will behave identically and their nodes have reported the
    /// same facts to the oracles (invariant checkers).
    pub(super) fn identity(&self, memo: &Memo) -> u64 {
        let mut h = DefaultHasher::new();
        for s in &self.sites {
            match s.alive {
                true => (s.state, &s.notices).hash(&mut h),
                // A crashed node takes no more steps, so its internal state is irrelevant. Only the
                // facts that it reported before the crash can affect the verdict.
                false => (u32::MAX, memo.seen(s.state)).hash(&mut h),
            }
        }
        (&self.packets, self.now.0).hash(&mut h);
        h.finish()
    }

    /// Returns a hash of the facts that the oracles have observed.
    pub(super) fn outcome(&self, memo: &Memo) -> u64 {
        let mut h = DefaultHasher::new();
        for s in &self.sites {
            (s.alive, memo.seen(s.state)).hash(&mut h);
        }
        h.finish()
    }

    /// Describes a choice in this state.
    pub(super) fn describe(&self, choice: Choice, memo: &Memo) -> String {
        let packet = |i: u8| match memo.input(self.packets[usize::from(i)]) {
            input @ Input::Packet { from, to, .. } => {
                let (from, to) = (memo.name((*from).into()), memo.name((*to).into()));
                format!("{} from {from} to {to}", input.kinds())
            }
            input => format!("{input:?}"),
        };
        match choice {
            Choice::Deliver(i) => format!("arrives: {}", packet(i)),
            Choice::Lose(i) => format!("lost: {}", packet(i)),
            Choice::Crash(at) => format!("{} crashes", memo.name(at.into())),
            Choice::LearnOfCrash(at) => {
                let crashed = self.sites[usize::from(at)].notices[0];
                format!("{} suspects {}", memo.name(at.into()), memo.name(crashed.into()))
            }
            Choice::Pass => format!("time passes after {:?}", self.now.since(self.began)),
        }
    }

    /// Returns whether the surviving nodes share one view of exactly themselves.
    pub(super) fn is_one_group(&self, memo: &Memo) -> bool {
        let living = || self.sites.iter().enumerate().filter(|(_, s)| s.alive);
        let views = || living().map(|(_, s)| memo.view(s.state));
        let Some(Some(first)) = views().next() else { return false };
        first.members.len() == living().count()
            && views().all(|v| v.is_some_and(|v| v.id == first.id))
            && living().all(|(i, _)| first.contains(memo.identity(i)))
    }

    fn step(&mut self, at: usize, input: InputId, memo: &mut Memo, observer: Observer<'_>) {
        let step = memo.step(self.sites[at].state, input, self.now);
        self.sites[at].state = step.to;
        for packet in &step.packets {
            if self.sites.get(receiver(*packet, memo)).is_some_and(|s| s.alive) {
                let index = self.packets.partition_point(|p| p <= packet);
                self.packets.insert(index, *packet);
            }
        }
        observer(self.now, at, NodeEvent::Stepped(step));
    }

    fn next_timer(&self, memo: &Memo) -> Option<Time> {
        let living = self.sites.iter().filter(|s| s.alive);
        living.filter_map(|s| memo.deadline(s.state)).min()
    }
}

/// Appends a node's event to a history.
pub(super) fn record(h: &mut History, at: Time, site: usize, event: &NodeEvent) {
    let incarnation = Some(Incarnation(site));
    let mut push = |event| h.facts.push(Fact { at, incarnation, event });
    match event {
        NodeEvent::Stepped(step) => step.facts.iter().for_each(|fact| push(fact.clone())),
        NodeEvent::Died => push(EventKind::Died { power_off: false }),
    }
}

/// Returns the index of a packet's receiver.
fn receiver(packet: InputId, memo: &Memo) -> usize {
    match memo.input(packet) {
        Input::Packet { to, .. } => (*to).into(),
        _ => usize::MAX,
    }
}
