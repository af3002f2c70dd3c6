//! The initial state of an exploration.

use super::input::Input;
use super::memo::Memo;
use super::world::{World, record};
use crate::history::{EventKind, Fact, History, MessageId, SentMessage};
use crate::network::Host;
use crate::{addresses, payload};
use rgroups_core::node::{Bound, NodeEnv};
use rgroups_core::plan::StackPlan;
use rgroups_core::types::capabilities;
use rgroups_core::{Duration, Rng};

/// The member that crashes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    /// A member other than the coordinator.
    Member,
    /// The coordinator, which another member must replace.
    Coordinator,
}

/// A group of four in which one member has crashed. Each survivor has received a different subset
/// of its last messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Situation {
    /// The crashed member.
    pub victim: Victim,
    /// A deliberate protocol bug to enable.
    #[cfg(feature = "mutants")]
    pub mutant: Option<rgroups_core::stack::mutants::Mutant>,
}

/// The victim's messages (1 to 6) that each survivor received. Message 4 is out of band, so the
/// third survivor delivers it immediately. No survivor received message 5.
const RECEIVED: [&[usize]; 3] = [&[1, 2, 6], &[1, 2, 3], &[1, 4]];
const OUT_OF_BAND: usize = 4;
const MESSAGES: usize = 6;

/// The state just after the victim crashed, before the survivors learn of it.
#[derive(Debug)]
pub(super) struct Scene {
    pub(super) memo: Memo,
    pub(super) world: World,
    /// The history up to this point.
    pub(super) history: History,
}

impl Situation {
    /// Creates a situation with the unmodified protocols.
    #[must_use]
    pub fn new(victim: Victim) -> Self {
        Self {
            victim,
            #[cfg(feature = "mutants")]
            mutant: None,
        }
    }

    pub(super) fn set_up(&self) -> Scene {
        let unneeded =
            ["MERGE3", "FD_SOCK2", "FD_ALL3", "VERIFY_SUSPECT2", "UFC", "MFC", "FRAG2", "RSVP"];
        let plan = unneeded.into_iter().fold(StackPlan::udp(), |plan, p| plan.without(p));
        let capabilities = plan.capabilities();
        let mut scene =
            Scene { memo: Memo::new(plan), world: World::new(), history: History::default() };
        let mut rng = Rng::new(7);
        for (i, name) in ["A", "B", "C", "D"].into_iter().enumerate() {
            scene.start(name, capabilities, &mut rng);
            let all_have_full_view = |w: &World, memo: &Memo| {
                let has = |at: usize| memo.view(w.sites[at].state).map(|v| v.members.len());
                (0..=i).all(|at| has(at) == Some(i + 1))
            };
            assert!(
                scene.run_until(Duration::from_secs(30), all_have_full_view),
                "{name} failed to join"
            );
        }
        // Let the remaining join traffic (acknowledgements, announcements) finish.
        scene.run_until(Duration::from_secs(3), |_, _| false);
        scene.world.packets.clear();
        #[cfg(feature = "mutants")]
        if let Some(mutant) = self.mutant {
            (0..scene.world.sites.len())
                .for_each(|at| scene.apply_input(at, Input::Mutant(mutant)));
        }
        let victim = match self.victim {
            Victim::Member => scene.world.sites.len() - 1,
            Victim::Coordinator => 0,
        };
        let survivors: Vec<u8> =
            (0_u8..).take(scene.world.sites.len()).filter(|i| usize::from(*i) != victim).collect();
        for n in 1..=MESSAGES {
            scene.send(victim, n == OUT_OF_BAND);
            let Scene { memo, world, .. } = &mut scene;
            world.packets.retain(|p| match memo.input(*p) {
                Input::Packet { to, .. } => {
                    let index = survivors.iter().position(|s| s == to);
                    index.is_some_and(|i| RECEIVED[i].contains(&n))
                }
                _ => false,
            });
            scene.run_until(Duration::ZERO, |w, _| w.packets.is_empty());
            scene.world.packets.clear();
        }
        let Scene { memo, world, history } = &mut scene;
        world.crash(victim, memo, &mut |at, site, event| record(history, at, site, &event));
        world.begin();
        scene
    }
}

impl Scene {
    fn start(&mut self, name: &str, capabilities: u32, rng: &mut Rng) {
        let host = Host(self.world.sites.len());
        let id = capabilities::make(rng, capabilities);
        let bound = Bound { transport: addresses::transport(host), listeners: Vec::new() };
        let seed = rng.next_u64();
        let env = NodeEnv { local: id, name: name.into(), bound, seed, tracing: true };
        let incarnation = self.history.add_incarnation(host, name.to_owned(), id);
        self.history.facts.push(Fact {
            at: self.world.now,
            incarnation: Some(incarnation),
            event: EventKind::Started,
        });
        let state = self.memo.add(env);
        let Scene { memo, world, history } = self;
        world.start(state, memo, &mut |at, site, event| record(history, at, site, &event));
    }

    fn apply_input(&mut self, at: usize, input: Input) {
        let Scene { memo, world, history } = self;
        world
            .apply_input(at, input, memo, &mut |at, site, event| record(history, at, site, &event));
    }

    fn run_until(&mut self, limit: Duration, done: impl Fn(&World, &Memo) -> bool) -> bool {
        let Scene { memo, world, history } = self;
        let mut observer = |at, site, event| record(history, at, site, &event);
        world.run_until(limit, memo, &mut observer, done)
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
            size: payload::SMALLEST,
            sync: None,
        });
        let sent =
            Fact { at: self.world.now, incarnation: Some(sender), event: EventKind::Sent(id) };
        self.history.facts.push(sent);
        self.apply_input(at, Input::Send { id, oob });
    }
}
