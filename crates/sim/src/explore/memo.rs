//! Memoized execution of real nodes.
//!
//! A node's response to an input is computed once per state and time, regardless of the path that
//! led to that state.

use super::input::{Input, feed};
use crate::addresses;
use crate::history::EventKind;
use crate::network::Host;
use bytes::Bytes;
use rgroups_core::node::{Cast, Node, NodeEnv};
use rgroups_core::plan::StackPlan;
use rgroups_core::{Time, Trace, Uuid, View};
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::sync::Arc;

/// Identifies an interned input.
pub(super) type InputId = u32;
/// Identifies a node state.
pub(super) type StateId = u32;

/// A node state. All input sequences that lead to it are equivalent.
#[derive(Debug)]
struct State {
    /// The index of the node.
    site: usize,
    /// One transition into this state: the previous state, the input and the time.
    origin: Option<(StateId, InputId, Time)>,
    /// The node's next timer deadline.
    deadline: Option<Time>,
    view: Option<Arc<View>>,
    /// Hash of the sequence of facts (views, deliveries and other events) that the node has
    /// reported so far. The oracles (invariant checkers) base their verdict on these facts.
    seen: u64,
}

/// A node's response to an input.
#[derive(Debug)]
pub(super) struct Transition {
    pub(super) to: StateId,
    /// The facts for the oracles.
    pub(super) facts: Vec<EventKind>,
    /// The packets sent, one per receiver.
    pub(super) packets: Vec<InputId>,
}

/// The explored states and steps of all nodes.
#[derive(Debug)]
pub(super) struct Memo {
    plan: StackPlan,
    nodes: Vec<NodeEnv>,
    states: Vec<State>,
    /// States keyed by the hash of the node's serialized state and the hash of its observed facts.
    known: HashMap<(u64, u64), StateId>,
    inputs: Vec<Input>,
    ids: HashMap<Input, InputId>,
    /// The memoized transitions, by state, input and time.
    steps: HashMap<(StateId, InputId, Time), Rc<Transition>>,
    /// Cache of node instances by their current state. The newest states are kept.
    live: BTreeMap<StateId, Node>,
    /// Transitions that reached a known state by a different path.
    alternative_paths: Vec<(StateId, StateId, InputId, Time)>,
}

/// Maximum number of cached node instances.
const MAX_LIVE: usize = 256;

impl Memo {
    pub(super) fn new(plan: StackPlan) -> Self {
        Self {
            plan,
            nodes: Vec::new(),
            states: Vec::new(),
            known: HashMap::new(),
            inputs: Vec::new(),
            ids: HashMap::new(),
            steps: HashMap::new(),
            live: BTreeMap::new(),
            alternative_paths: Vec::new(),
        }
    }

    /// Adds a node and returns its initial state.
    pub(super) fn add(&mut self, env: NodeEnv) -> StateId {
        let site = self.nodes.len();
        self.nodes.push(env);
        let node = self.build(site);
        self.state_of(site, node, None, 0)
    }

    /// Interns an input and returns its id.
    pub(super) fn id(&mut self, input: Input) -> InputId {
        if let Some(id) = self.ids.get(&input) {
            return *id;
        }
        let id = self.inputs.len() as InputId;
        self.inputs.push(input.clone());
        self.ids.insert(input, id);
        id
    }

    pub(super) fn input(&self, id: InputId) -> &Input {
        &self.inputs[id as usize]
    }

    /// Returns the response of a node in `state` to `input` at time `now`.
    pub(super) fn step(&mut self, state: StateId, input: InputId, now: Time) -> Rc<Transition> {
        if let Some(step) = self.steps.get(&(state, input, now)) {
            return Rc::clone(step);
        }
        let node = self.live.remove(&state).unwrap_or_else(|| self.replay(state));
        let step = Rc::new(self.execute(node, state, input, now));
        self.steps.insert((state, input, now), Rc::clone(&step));
        step
    }

    /// Returns the next timer deadline of a state.
    pub(super) fn deadline(&self, state: StateId) -> Option<Time> {
        self.states[state as usize].deadline
    }

    /// Returns the view installed in a state.
    pub(super) fn view(&self, state: StateId) -> Option<&Arc<View>> {
        self.states[state as usize].view.as_ref()
    }

    /// Returns the hash of the facts observed up to a state.
    pub(super) fn seen(&self, state: StateId) -> u64 {
        self.states[state as usize].seen
    }

    /// Returns the UUID of a node.
    pub(super) fn identity(&self, site: usize) -> Uuid {
        self.nodes[site].local
    }

    /// Returns the name of a node.
    pub(super) fn name(&self, site: usize) -> &str {
        &self.nodes[site].name
    }

    /// Returns the number of distinct node states and the number of node steps executed.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.states.len() as u64, self.steps.len() as u64)
    }

    fn execute(&mut self, mut node: Node, from: StateId, input: InputId, now: Time) -> Transition {
        let (facts, sent) = feed(&mut node, &self.inputs[input as usize], now);
        let State { site, seen, .. } = self.states[from as usize];
        let seen = facts.iter().fold(seen, |seen, fact| seen_after(seen, fact, now));
        let to = self.state_of(site, node, Some((from, input, now)), seen);
        let packets = sent.into_iter().flat_map(|(cast, bytes)| self.packets(site, cast, &bytes));
        let packets = packets.collect();
        Transition { to, facts, packets }
    }

    /// Expands a sent datagram into one packet per receiver.
    fn packets(&mut self, from: usize, cast: Cast, bytes: &Bytes) -> Vec<InputId> {
        let is_receiver = |to: &usize| match cast {
            Cast::Group | Cast::Discovery => *to != from,
            Cast::To(address) => address == addresses::transport(Host(*to)),
        };
        let receivers: Vec<usize> = (0..self.nodes.len()).filter(is_receiver).collect();
        let discovery = matches!(cast, Cast::Discovery);
        let packet = |to| {
            let (from, to, bytes) = (from as u8, to as u8, bytes.clone());
            self.id(Input::Packet { from, to, discovery, bytes })
        };
        receivers.into_iter().map(packet).collect()
    }

    /// Returns the id of the node's current state, and caches the node.
    fn state_of(
        &mut self,
        site: usize,
        node: Node,
        origin: Option<(StateId, InputId, Time)>,
        seen: u64,
    ) -> StateId {
        let key = (state_hash(&node), seen);
        let id = match self.known.get(&key) {
            Some(id) => {
                self.alternative_paths
                    .extend(origin.map(|(from, input, now)| (*id, from, input, now)));
                *id
            }
            None => {
                let id = self.states.len() as StateId;
                let view = node.stack().group().view.clone();
                self.states.push(State {
                    site,
                    origin,
                    deadline: node.poll_deadline(),
                    view,
                    seen,
                });
                self.known.insert(key, id);
                id
            }
        };
        self.live.insert(id, node);
        if self.live.len() > MAX_LIVE {
            self.live.pop_first();
        }
        id
    }

    fn build(&self, site: usize) -> Node {
        match Node::new(&self.plan, self.nodes[site].clone()) {
            Ok(node) => node,
            Err(problems) => panic!("failed to build the stack: {problems:?}"),
        }
    }

    /// Rebuilds a node by replaying the inputs that led to `state`.
    fn replay(&self, state: StateId) -> Node {
        let mut path = Vec::new();
        let mut at = &self.states[state as usize];
        while let Some((from, input, now)) = at.origin {
            path.push((input, now));
            at = &self.states[from as usize];
        }
        let mut node = self.build(at.site);
        for (input, now) in path.into_iter().rev() {
            feed(&mut node, &self.inputs[input as usize], now);
        }
        node
    }

    /// Checks the assumption behind memoization: a node that reaches a known state by a different
    /// path behaves identically afterwards.
    ///
    /// Replays each such path, and follows one continuation for each of the state's next steps.
    /// Panics on a difference. Returns the number of steps compared.
    #[cfg(test)]
    pub(super) fn compare(&mut self) -> usize {
        let mut transitions: BTreeMap<StateId, Vec<(InputId, Time, Rc<Transition>)>> =
            BTreeMap::new();
        for ((state, input, now), step) in &self.steps {
            transitions.entry(*state).or_default().push((*input, *now, Rc::clone(step)));
        }
        let alternative_paths = std::mem::take(&mut self.alternative_paths);
        let mut compared = 0;
        for (joined, from, by, at) in alternative_paths {
            for first in transitions.get(&joined).into_iter().flatten() {
                let mut node = self.replay(from);
                feed(&mut node, &self.inputs[by as usize], at);
                let mut on = Some(first);
                while let Some((input, now, step)) = on {
                    let (facts, sent) = feed(&mut node, &self.inputs[*input as usize], *now);
                    let site = self.states[step.to as usize].site;
                    let sent = sent.into_iter().flat_map(|(c, b)| self.packets(site, c, &b));
                    let sent: Vec<InputId> = sent.collect();
                    assert_eq!(sent, step.packets, "{:?}", self.input(*input));
                    assert_eq!(format!("{facts:?}"), format!("{:?}", step.facts));
                    compared += 1;
                    on = transitions.get(&step.to).and_then(|all| all.get(compared % all.len()));
                }
            }
        }
        compared
    }
}

/// Returns the hash `seen` extended by `fact`. The hash must distinguish all histories that the
/// oracles could judge differently, so it covers the order of the facts and, for a
/// `FlushIncomplete`, also its time.
fn seen_after(seen: u64, fact: &EventKind, now: Time) -> u64 {
    let mut h = DefaultHasher::new();
    (seen, format!("{fact:?}")).hash(&mut h);
    if matches!(fact, EventKind::Trace(Trace::FlushIncomplete { .. })) {
        now.0.hash(&mut h);
    }
    h.finish()
}

/// Returns the hash of a node's serialized state.
fn state_hash(node: &Node) -> u64 {
    struct Hashed(DefaultHasher);
    impl Write for Hashed {
        fn write_str(&mut self, s: &str) -> fmt::Result {
            self.0.write(s.as_bytes());
            Ok(())
        }
    }
    let mut h = Hashed(DefaultHasher::new());
    let written = node.write_state(&mut h);
    debug_assert!(written.is_ok(), "writing to a hasher cannot fail");
    h.0.finish()
}
