//! Seeded tests of the reliable layers and STABLE on a faulty network.
//!
//! Despite loss, duplication and delay, every message is delivered exactly once, and regular
//! messages in order. No message is purged before all members have delivered it, and all windows
//! are empty at the end.

mod large;

use super::*;
use crate::protocols::faults::{Discard, DiscardConfig};
use crate::protocols::stable::{Stable, StableConfig};
use crate::stack::query::{WindowGauge, WindowKind};
use crate::testing::test_stack::{TestStack, id, view};
use crate::wire::{Body, Flags, Hints};
use crate::{
    AppEvent, Command, Consumed, Duration, Event, MembershipEvent, MessageBatch, Protocol, Query,
    Rng, Time, Uuid, VecMap, wire,
};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

const MEMBERS: [u64; 4] = [1, 2, 3, 4];
const MS: Duration = Duration::from_millis(1);

/// The fault rates and maximum delay of the network.
#[derive(Clone, Copy)]
struct Network {
    loss: f64,
    duplication: f64,
    max_delay: Duration,
}

const LOSSY: Network =
    Network { loss: 0.2, duplication: 0.1, max_delay: Duration::from_millis(40) };
const LOSSLESS: Network =
    Network { loss: 0.0, duplication: 0.0, max_delay: Duration::from_millis(2) };

/// A group of members on a simulated network.
struct TestGroup {
    members: Vec<TestStack>,
    /// The messages in transit as (sender, receiver index, message), by arrival time and serial.
    in_flight: BTreeMap<(Time, u64), (u64, usize, wire::Message)>,
    transmitted: u64,
    rng: Rng,
    /// The expected deliveries by receiver, sender and whether they are multicasts.
    expected: BTreeMap<(u64, u64, bool), Vec<String>>,
    got: BTreeMap<(u64, u64, bool), Vec<String>>,
    /// The receipts of each member's delivered but unconsumed messages.
    unread: Vec<Vec<Consumed>>,
    /// Whether receivers retain delivered messages for retransmission.
    receivers_retain: bool,
}

/// The layers of one member, bottom first.
type Layers = [Box<dyn Protocol>; 3];

/// Returns NAKACK2, UNICAST3 and STABLE. `udp` enables retransmission by multicast.
fn nakack2_layers(udp: bool) -> Layers {
    let nakack = Nakack2Config { use_mcast_xmit: udp, ..Nakack2Config::default() };
    [
        Box::new(ReliableMulticast::new(nakack)),
        Box::new(ReliableUnicast::new(Unicast3Config::default())),
        Box::new(Stable::new(StableConfig {
            desired_avg_gossip: Duration::from_secs(2),
            ..StableConfig::default()
        })),
    ]
}

/// The NAKACK4 window capacity, in messages.
const CAPACITY: u32 = 20;

/// Returns NAKACK4 and UNICAST4, plus an inactive filler layer.
fn nakack4_layers(udp: bool) -> Layers {
    let nakack =
        Nakack4Config { capacity: CAPACITY, use_mcast_xmit: udp, ..Nakack4Config::default() };
    [
        Box::new(ReliableMulticast::new(nakack)),
        Box::new(ReliableUnicast::new(Unicast4Config { capacity: 10, ..Default::default() })),
        Box::new(Discard::new(DiscardConfig::default())),
    ]
}

impl TestGroup {
    fn new(seed: u64, udp: bool) -> Self {
        Self::over(seed, true, || nakack2_layers(udp))
    }

    fn over(seed: u64, receivers_retain: bool, layers: impl Fn() -> Layers) -> Self {
        let v = view(1, &MEMBERS);
        let member = |me: &u64| {
            let mut s = TestStack::new(*me, layers().into());
            s.install(v.clone());
            s.event_down(Event::Membership(MembershipEvent::BecomeServer));
            s
        };
        TestGroup {
            members: MEMBERS.iter().map(member).collect(),
            in_flight: BTreeMap::new(),
            transmitted: 0,
            rng: Rng::new(seed),
            expected: BTreeMap::new(),
            got: BTreeMap::new(),
            unread: MEMBERS.iter().map(|_| Vec::new()).collect(),
            receivers_retain,
        }
    }

    /// Lets each member consume its delivered messages with the given probability.
    fn consume(&mut self, probability: f64) {
        for (m, unread) in self.members.iter_mut().zip(&mut self.unread) {
            if self.rng.chance(probability) {
                m.stack.submit(m.now, Command::Consumed(core::mem::take(unread)));
            }
        }
    }

    fn send_random(&mut self, n: u32) {
        let from = *self.rng.pick(&MEMBERS).expect("there are members");
        let to = self.rng.chance(0.3).then(|| *self.rng.pick(&MEMBERS).expect("there are members"));
        let oob = self.rng.chance(0.2);
        let kind = if oob { "oob" } else { "ordered" };
        let text = format!("{n} {kind}");
        let mut m = wire::Message::multicast(Body::bytes(text.clone().into_bytes()));
        m.dest = to.map(|t| id(t).into());
        if oob {
            m.flags |= Flags::OOB;
        }
        if self.rng.chance(0.1) && to.is_none() {
            m.hints |= Hints::DONT_LOOPBACK;
        }
        let skip = m.hints.contains(Hints::DONT_LOOPBACK).then_some(from);
        for receiver in MEMBERS.into_iter().filter(|r| to.is_none_or(|t| t == *r)) {
            if Some(receiver) != skip {
                let key = (receiver, from, to.is_none());
                self.expected.entry(key).or_default().push(text.clone());
            }
        }
        self.members[from as usize - 1].send(m, None);
    }

    /// Advances time by `d` in steps of one millisecond.
    fn pass(&mut self, d: Duration, w: Network) {
        for _ in 0..d.as_millis() {
            for i in 0..self.members.len() {
                self.members[i].run(MS);
                self.transmit(i, w);
            }
            self.deliver_due();
            self.collect();
        }
    }

    fn transmit(&mut self, i: usize, w: Network) {
        let now = self.members[i].now;
        let from = MEMBERS[i];
        for m in self.members[i].sent() {
            let dest = m.dest.as_ref().and_then(wire::Address::uuid);
            for (to, member) in MEMBERS.iter().enumerate() {
                if to == i || dest.is_some_and(|d| d != id(*member)) {
                    continue;
                }
                let copies = u32::from(!self.rng.chance(w.loss));
                let copies = copies + u32::from(self.rng.chance(w.duplication));
                for _ in 0..copies {
                    self.transmitted += 1;
                    let at = now + self.rng.duration(Duration::ZERO, w.max_delay);
                    self.in_flight.insert((at, self.transmitted), (from, to, m.clone()));
                }
            }
        }
    }

    fn deliver_due(&mut self) {
        let now = self.members[0].now;
        while let Some(next) = self.in_flight.first_entry().filter(|e| e.key().0 <= now) {
            let (from, to, m) = next.remove();
            // A multicast that another member retransmits is not delivered to its original sender.
            if m.src != Some(id(MEMBERS[to]).into()) {
                self.members[to].arrive(from, m);
            }
        }
    }

    /// Records the messages delivered to each member.
    fn collect(&mut self) {
        for ((m, unread), me) in self.members.iter_mut().zip(&mut self.unread).zip(MEMBERS) {
            for ev in m.app_events() {
                let AppEvent::Deliver(MessageBatch::List(d)) = ev else { continue };
                unread.extend(d.consumed());
                let from = MEMBERS.into_iter().find(|x| id(*x) == d.from).expect("a member");
                let list = self.got.entry((me, from, d.multicast)).or_default();
                for m in &d.messages {
                    let bytes = m.body.as_bytes().expect("test messages have a byte payload");
                    list.push(String::from_utf8_lossy(bytes).into_owned());
                }
            }
        }
    }

    fn windows(&self, i: usize) -> VecMap<Uuid, WindowGauge> {
        let Some(all) = self.members[i].stack.ask_all(|reply| Query::Windows(reply)).pop() else {
            panic!("no reply to the windows query");
        };
        all.into_iter().map(|w| (w.peer, w)).collect()
    }

    /// Returns the sender and low watermark of a window that purged a message before all members
    /// delivered it.
    fn purged_too_early(&self) -> Option<(Uuid, i64)> {
        let all: Vec<_> = (0..self.members.len()).map(|i| self.windows(i)).collect();
        // Receivers that retain nothing purge messages as soon as they deliver them.
        let kept = |i: usize, g: &WindowGauge| self.receivers_retain || g.peer == id(MEMBERS[i]);
        let lows = all
            .iter()
            .enumerate()
            .flat_map(|(i, w)| w.values().filter(move |g| kept(i, g)).map(|g| (g.peer, g.low)));
        let early = |(m, low): &(Uuid, i64)| all.iter().any(|w| w[m].delivered < *low);
        lows.into_iter().find(early)
    }

    fn check_nothing_is_kept(&self) {
        for (i, m) in self.members.iter().enumerate() {
            assert!(
                self.windows(i).values().all(|g| g.messages == 0),
                "messages are still retained after two rounds"
            );
            let Some(unicast) = m.ask(|reply| Query::Windows(reply)) else { panic!() };
            let mut sends = unicast.iter().filter(|g| g.kind == WindowKind::UnicastSend);
            assert!(sends.all(|g| g.messages == 0));
        }
    }

    fn check_deliveries(&self) {
        for (key, expected) in &self.expected {
            let got = self.got.get(key).cloned().unwrap_or_default();
            let sorted = |list: &[String]| -> Vec<String> {
                let set: BTreeSet<&String> = list.iter().collect();
                assert_eq!(set.len(), list.len(), "{key:?}: delivered twice");
                set.into_iter().cloned().collect()
            };
            assert_eq!(sorted(&got), sorted(expected), "{key:?}");
            let ordered = |list: &[String]| -> Vec<String> {
                list.iter().filter(|t| t.ends_with("ordered")).cloned().collect()
            };
            assert_eq!(ordered(&got), ordered(expected), "{key:?}: order");
        }
    }
}

#[test]
fn nakack2_delivers_once_in_order_and_purges() {
    for seed in 0..6 {
        let mut w = TestGroup::new(seed, seed % 2 == 0);
        for n in 0..300 {
            for k in 0..w.rng.below(4) as u32 {
                w.send_random(n * 10 + k);
            }
            w.pass(MS * 5, LOSSY);
            assert_eq!(w.purged_too_early(), None, "seed {seed}");
        }
        w.pass(Duration::from_secs(12), LOSSLESS);
        w.check_deliveries();
        assert_eq!(w.purged_too_early(), None, "seed {seed}");
        w.check_nothing_is_kept();
    }
}

#[test]
fn nakack4_delivers_once_in_order_to_slow_consumers() {
    for seed in 0..6 {
        let mut w = TestGroup::over(seed, false, || nakack4_layers(seed % 2 == 0));
        for n in 0..200 {
            for k in 0..w.rng.below(4) as u32 {
                w.send_random(n * 10 + k);
            }
            w.pass(MS * 5, LOSSY);
            w.consume(0.05);
            assert_eq!(w.purged_too_early(), None, "seed {seed}");
            for (i, m) in MEMBERS.iter().enumerate() {
                let own = w.windows(i)[&id(*m)];
                assert!(own.received - own.low <= i64::from(CAPACITY), "seed {seed}");
            }
        }
        for _ in 0..120 {
            w.pass(MS * 100, LOSSLESS);
            w.consume(1.0);
        }
        w.check_deliveries();
        assert_eq!(w.purged_too_early(), None, "seed {seed}");
        w.check_nothing_is_kept();
    }
}

#[cfg(feature = "mutants")]
#[test]
fn premature_purge_mutant_is_detected() {
    let mut w = TestGroup::new(1, false);
    for m in &mut w.members {
        m.stack.enable_mutant(crate::stack::mutants::Mutant::WindowPurgedTooEarly);
    }
    let noticed = (0..10_000).any(|n| {
        w.send_random(n);
        w.pass(MS * 2, LOSSY);
        w.purged_too_early().is_some()
    });
    assert!(noticed);
}

/// Sends `n` multicasts and `n` unicasts, and returns the number of retransmissions.
fn retransmissions(n: u32, udp: bool, network: Network) -> u64 {
    let mut w = TestGroup::new(5, udp);
    for i in 0..n {
        let body = || Body::bytes(format!("{i} ordered").into_bytes());
        w.members[0].send(wire::Message::multicast(body()), None);
        w.members[1].send(wire::Message::unicast(id(3), body()), None);
        if i % 4 == 0 {
            w.pass(MS, network);
        }
    }
    w.pass(Duration::from_secs(8), network);
    let mut count = 0;
    for m in &w.members {
        m.stack.inspect(&mut |_, name, value| {
            if name == "retransmissions" || name == "num_xmits" {
                count += value;
            }
        });
    }
    assert!(w.got.values().all(|list| list.len() == n as usize));
    count
}

#[test]
fn retransmissions_are_proportional_to_loss() {
    let network = Network { loss: 0.1, duplication: 0.0, max_delay: MS * 3 };
    for udp in [true, false] {
        let (n, receivers) = (2000, 4);
        let resent = retransmissions(n, udp, network);
        let limit = 0.301 * f64::from(n * receivers);
        assert!((resent as f64) < limit, "{resent} of {n} messages to {receivers}");
    }
}

#[test]
fn without_loss_reordering_causes_almost_no_retransmissions() {
    let network = Network { loss: 0.0, duplication: 0.0, max_delay: MS * 20 };
    for udp in [true, false] {
        let resent = retransmissions(4000, udp, network);
        assert!(resent <= 16, "{resent} of 4000 messages to 4: at most one in a thousand");
    }
}
