//! The scenario to explore, and the construction of the state from which the search starts.
//!
//! A `Scenario` is only a description: it selects the member that crashes. `Scenario::set_up` runs
//! real nodes up to that crash and returns the resulting `InitialState`.
//!
//! The search enumerates all interleavings from that state, to check that the survivors agree on
//! the crashed member's last multicasts, and lose none of their own.

use super::cache::StateCache;
use super::global::{GlobalState, record};
use super::input::Input;
use crate::history::{EventKind, History, HistoryEntry, MessageId, SentMessage};
use crate::network::Host;
use crate::oracle::Conditions;
use crate::{addresses, payload};
use rgroups_core::node::{Bound, NodeEnv};
use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::types::capabilities;
use rgroups_core::{Duration, Rng};

/// The member that crashes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    /// A member other than the coordinator.
    Member,
    /// The coordinator, which another member must replace.
    Coordinator,
    /// The coordinator of a group with total order. It has ordered only some of the multicasts that
    /// the survivors have forwarded to it.
    Sequencer,
}

/// A group of four in which one member has crashed. Each survivor has received a different subset
/// of its last messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// The crashed member.
    pub victim: Victim,
    /// A deliberate protocol bug to enable.
    #[cfg(feature = "mutants")]
    pub mutant: Option<rgroups_core::stack::mutants::Mutant>,
}

/// The victim's messages (1 to 6) that each survivor received. Message 4 is out of band, so the
/// third survivor delivers it immediately. No survivor received message 5.
const RECEIVED: [&[usize]; 3] = [&[1, 2, 6], &[1, 2, 3], &[1, 4]];
/// The position (from 1) of the message that is sent out of band, exempt from FIFO order.
const OUT_OF_BAND: usize = 4;
/// Number of multicasts that the victim sends before it crashes.
const MESSAGES: usize = 6;

/// An ordered multicast of a survivor, and how far it gets before the sequencer crashes.
struct Forward {
    /// The index of the sending node.
    author: usize,
    /// The survivors that receive the sequencer's multicast, or `None` if the forward is lost.
    received_by: Option<&'static [u8]>,
}

/// The multicasts that are in progress when the sequencer, node 0, crashes. Node 1 succeeds it.
const FORWARDS: [Forward; 3] = [
    // Tail repair returns this one to its author, and it must not be delivered twice.
    Forward { author: 2, received_by: Some(&[3]) },
    // The successor must order these two, which can reach it in either order.
    Forward { author: 3, received_by: Some(&[]) },
    Forward { author: 2, received_by: None },
];

/// The starting point of the search: the state just after the victim crashed, before the survivors
/// learn of it.
#[derive(Debug)]
pub(super) struct InitialState {
    /// Runs the nodes and caches their states and transitions. The search keeps adding to it.
    pub(super) cache: StateCache,
    /// The current state of each node, the packets in flight and the simulated time.
    pub(super) global: GlobalState,
    /// The events recorded during setup, as input for the oracles (invariant checkers).
    pub(super) history: History,
    /// The group's configuration, for the oracles.
    pub(super) conditions: Conditions,
}

impl Scenario {
    /// Creates a scenario with the unmodified protocols.
    #[must_use]
    pub fn new(victim: Victim) -> Self {
        Self {
            victim,
            #[cfg(feature = "mutants")]
            mutant: None,
        }
    }

    /// Forms the group, sends the last multicasts, and crashes the victim.
    pub(super) fn set_up(&self) -> InitialState {
        let unneeded =
            ["MERGE3", "FD_SOCK2", "FD_ALL3", "VERIFY_SUSPECT2", "UFC", "MFC", "FRAG2", "RSVP"];
        let ordered = self.victim == Victim::Sequencer;
        let mut plan = StackPlan::udp();
        if ordered {
            plan = plan.insert_below("FRAG2", SequencerConfig::default());
        }
        let plan = unneeded.into_iter().fold(plan, |plan, p| plan.without(p));
        let capabilities = plan.capabilities();
        let mut initial = InitialState {
            cache: StateCache::new(plan),
            global: GlobalState::new(),
            history: History::default(),
            conditions: Conditions {
                max_credits: u64::MAX,
                stable_max_bytes: u64::MAX,
                largest_message: 1_000,
                frag_size: 60_000,
                members: 4,
                ordered,
                ..Conditions::default()
            },
        };
        let mut rng = Rng::new(7);
        for (i, name) in ["A", "B", "C", "D"].into_iter().enumerate() {
            initial.start(name, capabilities, &mut rng);
            let all_have_full_view = |w: &GlobalState, cache: &StateCache| {
                let has = |at: usize| cache.view(w.nodes[at].state).map(|v| v.members.len());
                (0..=i).all(|at| has(at) == Some(i + 1))
            };
            assert!(
                initial.run_until(Duration::from_secs(30), all_have_full_view),
                "{name} failed to join"
            );
        }
        // Let the remaining join traffic (acknowledgements, announcements) finish.
        initial.run_until(Duration::from_secs(3), |_, _| false);
        initial.global.packets.clear();
        #[cfg(feature = "mutants")]
        if let Some(mutant) = self.mutant {
            (0..initial.global.nodes.len())
                .for_each(|at| initial.apply_input(at, Input::Mutant(mutant)));
        }
        let victim = match self.victim {
            Victim::Member => initial.global.nodes.len() - 1,
            Victim::Coordinator | Victim::Sequencer => 0,
        };
        match self.victim {
            Victim::Member | Victim::Coordinator => initial.send_tail(victim),
            Victim::Sequencer => initial.send_forwards(),
        }
        let InitialState { cache, global, history, .. } = &mut initial;
        global.crash(victim, cache, &mut |at, node_index, event| {
            record(history, at, node_index, &event)
        });
        global.start_timeout();
        initial
    }
}

impl InitialState {
    /// Creates a node and starts connecting it to the group.
    fn start(&mut self, name: &str, capabilities: u32, rng: &mut Rng) {
        let host = Host(self.global.nodes.len());
        let id = capabilities::make(rng, capabilities);
        let bound = Bound {
            transport: addresses::transport(host),
            listeners: Vec::new(),
            socket: Default::default(),
        };
        let seed = rng.next_u64();
        let env = NodeEnv { local: id, name: name.into(), bound, seed, tracing: true };
        let incarnation = self.history.add_incarnation(host, name.to_owned(), id);
        self.history.entries.push(HistoryEntry {
            at: self.global.now,
            incarnation: Some(incarnation),
            event: EventKind::Started,
        });
        let state = self.cache.add(env);
        let InitialState { cache, global, history, .. } = self;
        global.start(state, cache, &mut |at, node_index, event| {
            record(history, at, node_index, &event)
        });
    }

    /// Applies `input` to the node with index `at`, and records the resulting events.
    fn apply_input(&mut self, at: usize, input: Input) {
        let InitialState { cache, global, history, .. } = self;
        global.apply_input(at, input, cache, &mut |at, node_index, event| {
            record(history, at, node_index, &event)
        });
    }

    /// Runs without faults until `done` holds. Returns whether it holds within `limit`.
    fn run_until(
        &mut self,
        limit: Duration,
        done: impl Fn(&GlobalState, &StateCache) -> bool,
    ) -> bool {
        let InitialState { cache, global, history, .. } = self;
        let mut observer = |at, node_index, event| record(history, at, node_index, &event);
        global.run_until(limit, cache, &mut observer, done)
    }

    /// Sends the multicasts of `victim`, and delivers them as listed in [`RECEIVED`].
    fn send_tail(&mut self, victim: usize) {
        let survivors: Vec<u8> =
            (0_u8..).take(self.global.nodes.len()).filter(|i| usize::from(*i) != victim).collect();
        for n in 1..=MESSAGES {
            self.send(victim, n == OUT_OF_BAND);
            let InitialState { cache, global, .. } = self;
            global.packets.retain(|p| match cache.input(*p) {
                Input::Packet { to, .. } => {
                    let index = survivors.iter().position(|s| s == to);
                    index.is_some_and(|i| RECEIVED[i].contains(&n))
                }
                _ => false,
            });
            self.run_until(Duration::ZERO, |w, _| w.packets.is_empty());
            self.global.packets.clear();
        }
    }

    /// Sends the multicasts in [`FORWARDS`].
    fn send_forwards(&mut self) {
        for forward in FORWARDS {
            self.send(forward.author, false);
            if let Some(receivers) = forward.received_by {
                self.deliver_only_to(&[0]);
                self.deliver_only_to(receivers);
            }
            self.global.packets.clear();
        }
    }

    /// Delivers the packets in flight to `receivers`, and drops the others. The packets that the
    /// receivers send in response remain in flight.
    fn deliver_only_to(&mut self, receivers: &[u8]) {
        for packet in std::mem::take(&mut self.global.packets) {
            let input = self.cache.input(packet).clone();
            if let Input::Packet { to, .. } = input
                && receivers.contains(&to)
            {
                self.apply_input(to.into(), input);
            }
        }
    }

    /// Sends a multicast from node `at`.
    fn send(&mut self, at: usize, oob: bool) {
        let id = MessageId(self.history.messages.len() as u32);
        let sender = crate::connections::Incarnation(at);
        self.history.messages.push(SentMessage {
            sender,
            to: None,
            ordered: !oob,
            reliable: true,
            no_fc: false,
            loopback: true,
            size: payload::MIN_LEN,
            sync: None,
        });
        let sent = HistoryEntry {
            at: self.global.now,
            incarnation: Some(sender),
            event: EventKind::Sent(id),
        };
        self.history.entries.push(sent);
        self.apply_input(at, Input::Send { id, oob });
    }
}
