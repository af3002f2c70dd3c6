//! Memoized execution of real nodes.
//!
//! A node's response to an input is computed once per state and time, regardless of the path that
//! led to that state.
//!
//! A node cannot be cloned, so a state whose node is not cached is rebuilt by replaying its inputs.

use super::input::{Input, process_input};
use crate::addresses;
use crate::history::EventKind;
use crate::network::Host;
use bytes::Bytes;
use rgroups_core::node::{DatagramDest, Node, NodeEnv};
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
struct NodeState {
    /// The index of the node.
    node_index: usize,
    /// One transition into this state: the previous state, the input and the time.
    origin: Option<(StateId, InputId, Time)>,
    /// The node's next timer deadline.
    deadline: Option<Time>,
    /// The view that the node has installed.
    view: Option<Arc<View>>,
    /// Hash of the sequence of events (views, deliveries and other events) that the node has
    /// reported so far. The oracles (invariant checkers) base their verdict on these events.
    events_hash: u64,
}

/// A node's response to an input.
#[derive(Debug)]
pub(super) struct Transition {
    /// The node's state after the input.
    pub(super) to: StateId,
    /// The events that the node reported, for the oracles (invariant checkers).
    pub(super) events: Vec<EventKind>,
    /// The packets sent, one per receiver.
    pub(super) packets: Vec<InputId>,
}

/// Runs the nodes and caches every node state and transition, so that each is computed once.
#[derive(Debug, Default)]
pub(super) struct StateCache {
    /// The protocol stack that every node runs.
    plan: StackPlan,
    /// The identity, address and random seed of each node, by node index.
    envs: Vec<NodeEnv>,
    /// All distinct node states, indexed by `StateId`.
    states: Vec<NodeState>,
    /// States keyed by the hash of the node's serialized state and the hash of its reported events.
    state_ids: HashMap<(u64, u64), StateId>,
    /// All distinct inputs, indexed by `InputId`.
    inputs: Vec<Input>,
    /// The reverse index of `inputs`.
    input_ids: HashMap<Input, InputId>,
    /// The memoized transitions, by state, input and time.
    steps: HashMap<(StateId, InputId, Time), Rc<Transition>>,
    /// Cache of node instances by their current state. The newest states are kept.
    cached_nodes: BTreeMap<StateId, Node>,
    /// Transitions that reached a known state by a different path, as (state reached, previous
    /// state, input, time).
    alternative_paths: Vec<(StateId, StateId, InputId, Time)>,
}

/// Maximum number of cached node instances.
const MAX_CACHED_NODES: usize = 256;

impl StateCache {
    pub(super) fn new(plan: StackPlan) -> Self {
        Self { plan, ..Self::default() }
    }

    /// Adds a node and returns its initial state.
    pub(super) fn add(&mut self, env: NodeEnv) -> StateId {
        let node_index = self.envs.len();
        self.envs.push(env);
        let node = self.build(node_index);
        self.state_of(node_index, node, None, 0)
    }

    /// Interns an input and returns its id.
    pub(super) fn id(&mut self, input: Input) -> InputId {
        if let Some(id) = self.input_ids.get(&input) {
            return *id;
        }
        let id = self.inputs.len() as InputId;
        self.inputs.push(input.clone());
        self.input_ids.insert(input, id);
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
        let node = self.cached_nodes.remove(&state).unwrap_or_else(|| self.replay(state));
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

    /// Returns the hash of the events reported up to a state.
    pub(super) fn events_hash(&self, state: StateId) -> u64 {
        self.states[state as usize].events_hash
    }

    /// Returns the UUID of a node.
    pub(super) fn identity(&self, node_index: usize) -> Uuid {
        self.envs[node_index].local
    }

    /// Returns the name of a node.
    pub(super) fn name(&self, node_index: usize) -> &str {
        &self.envs[node_index].name
    }

    /// Returns the number of distinct node states and the number of node steps executed.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.states.len() as u64, self.steps.len() as u64)
    }

    /// Applies an input to a real node that is in state `from`, and returns the transition.
    fn execute(&mut self, mut node: Node, from: StateId, input: InputId, now: Time) -> Transition {
        let (events, sent) = process_input(&mut node, &self.inputs[input as usize], now);
        let NodeState { node_index, events_hash, .. } = self.states[from as usize];
        let events_hash = events.iter().fold(events_hash, |events_hash, reported| {
            extend_events_hash(events_hash, reported, now)
        });
        let to = self.state_of(node_index, node, Some((from, input, now)), events_hash);
        let packets =
            sent.into_iter().flat_map(|(cast, bytes)| self.packets(node_index, cast, &bytes));
        let packets = packets.collect();
        Transition { to, events, packets }
    }

    /// Expands a sent datagram into one packet per receiver.
    fn packets(&mut self, from: usize, cast: DatagramDest, bytes: &Bytes) -> Vec<InputId> {
        let is_receiver = |to: &usize| match cast {
            DatagramDest::Group | DatagramDest::Discovery => *to != from,
            DatagramDest::To(address) => address == addresses::transport(Host(*to)),
        };
        let receivers: Vec<usize> = (0..self.envs.len()).filter(is_receiver).collect();
        let discovery = matches!(cast, DatagramDest::Discovery);
        let packet = |to| {
            let (from, to, bytes) = (from as u8, to as u8, bytes.clone());
            self.id(Input::Packet { from, to, discovery, bytes })
        };
        receivers.into_iter().map(packet).collect()
    }

    /// Returns the id of the node's current state, and caches the node.
    fn state_of(
        &mut self,
        node_index: usize,
        node: Node,
        origin: Option<(StateId, InputId, Time)>,
        events_hash: u64,
    ) -> StateId {
        let key = (state_hash(&node), events_hash);
        let id = match self.state_ids.get(&key) {
            Some(id) => {
                self.alternative_paths
                    .extend(origin.map(|(from, input, now)| (*id, from, input, now)));
                *id
            }
            None => {
                let id = self.states.len() as StateId;
                let view = node.stack().group().view.clone();
                self.states.push(NodeState {
                    node_index,
                    origin,
                    deadline: node.poll_deadline(),
                    view,
                    events_hash,
                });
                self.state_ids.insert(key, id);
                id
            }
        };
        self.cached_nodes.insert(id, node);
        if self.cached_nodes.len() > MAX_CACHED_NODES {
            self.cached_nodes.pop_first();
        }
        id
    }

    fn build(&self, node_index: usize) -> Node {
        match Node::new(&self.plan, self.envs[node_index].clone()) {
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
        let mut node = self.build(at.node_index);
        for (input, now) in path.into_iter().rev() {
            process_input(&mut node, &self.inputs[input as usize], now);
        }
        node
    }

    /// Checks the assumption behind memoization: a node that reaches a known state by a different
    /// path behaves identically afterwards.
    ///
    /// Replays each such path, and follows one continuation for each of the state's next steps.
    /// Panics on a difference. Returns the number of steps compared.
    #[cfg(test)]
    pub(super) fn check_equivalence(&mut self) -> usize {
        let mut transitions: BTreeMap<StateId, Vec<(InputId, Time, Rc<Transition>)>> =
            BTreeMap::new();
        for ((state, input, now), step) in &self.steps {
            transitions.entry(*state).or_default().push((*input, *now, Rc::clone(step)));
        }
        let alternative_paths = std::mem::take(&mut self.alternative_paths);
        let mut compared = 0;
        for (reached, from, last_input, at) in alternative_paths {
            for first in transitions.get(&reached).into_iter().flatten() {
                let mut node = self.replay(from);
                process_input(&mut node, &self.inputs[last_input as usize], at);
                let mut next = Some(first);
                while let Some((input, now, step)) = next {
                    let (events, sent) =
                        process_input(&mut node, &self.inputs[*input as usize], *now);
                    let node_index = self.states[step.to as usize].node_index;
                    let sent = sent.into_iter().flat_map(|(c, b)| self.packets(node_index, c, &b));
                    let sent: Vec<InputId> = sent.collect();
                    assert_eq!(sent, step.packets, "{:?}", self.input(*input));
                    assert_eq!(format!("{events:?}"), format!("{:?}", step.events));
                    compared += 1;
                    next = transitions.get(&step.to).and_then(|all| all.get(compared % all.len()));
                }
            }
        }
        compared
    }
}

/// Returns the hash `events_hash` extended by `reported`. The hash must distinguish all histories that the
/// oracles could judge differently, so it covers the order of the events and, for a
/// `FlushIncomplete`, also its time.
fn extend_events_hash(events_hash: u64, reported: &EventKind, now: Time) -> u64 {
    let mut h = DefaultHasher::new();
    (events_hash, format!("{reported:?}")).hash(&mut h);
    if matches!(reported, EventKind::Trace(Trace::FlushIncomplete { .. })) {
        now.0.hash(&mut h);
    }
    h.finish()
}

/// Returns the hash of a node's serialized state.
fn state_hash(node: &Node) -> u64 {
    struct HashWriter(DefaultHasher);
    impl Write for HashWriter {
        fn write_str(&mut self, s: &str) -> fmt::Result {
            self.0.write(s.as_bytes());
            Ok(())
        }
    }
    let mut h = HashWriter(DefaultHasher::new());
    node.write_state(&mut h).expect("writing to a hasher cannot fail");
    h.0.finish()
}
