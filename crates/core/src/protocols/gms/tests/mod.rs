//! Tests of GMS over a lossless network, with a stub for reliable multicast that only provides
//! digests.

mod churn;
mod crash;
mod extensions;
mod holding;
mod joining;
mod leaving;
mod merging;
mod reliable;
mod views;
mod waiting;

use super::{Gms, GmsConfig};
use crate::protocols::merge3::{Merge3, Merge3Config};
use crate::protocols::reliable::{
    Nakack2Config, ReliableMulticast, ReliableUnicast, Unicast3Config,
};
use crate::protocols::stable::{Stable, StableConfig};
use crate::stack::event::{Event, Found, Purpose};
use crate::stack::protocol::{Interests, Protocol, Spec};
use crate::stack::query::Query;
use crate::testing::test_stack::{TestStack, exchange, id};
use crate::wire::header::GmsKind;
use crate::wire::{Header, ProtId, SeqnoPair};
use crate::{
    AppEvent, Cx, Dir, DiscoveryEvent, Evidence, FailureEvent, Flow, Group, MembershipEvent,
    Replied, Suspicion, Trace, Uuid, View, wire,
};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;
use std::sync::Mutex;

/// Builds a VIEW_ACK that counts for any view.
fn view_ack(to: Uuid) -> crate::Message {
    super::payload::view_ack(to, u64::MAX)
}

/// The members that every joiner's discovery finds.
type DiscoveryResults = Arc<Mutex<Vec<Found>>>;

/// A stub for discovery, which responds immediately, and for reliable multicast, in whose digests
/// every member has sent `sent` messages.
#[derive(Debug, Default)]
struct StubLayer {
    discovery_results: DiscoveryResults,
    sent: Arc<Mutex<i64>>,
}

impl Protocol for StubLayer {
    fn spec(&self) -> Spec {
        let interests = Interests { events: true, ..Interests::default() };
        let (provides, needs_below, needs_above) = (&[][..], &[][..], &[][..]);
        Spec { name: "BELOW", id: None, interests, provides, needs_below, needs_above }
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        if let (Dir::Down, Event::Discovery(DiscoveryEvent::FindMembers { purpose, wanted })) =
            (dir, ev)
        {
            let members = match purpose {
                Purpose::Join => self.discovery_results.lock().unwrap().clone(),
                // Every member answers a probe, so only the timeouts of GMS end its waits.
                Purpose::Probe => {
                    let response = |m: &Uuid| Found { member: *m, ..responder(0, true, false) };
                    wanted.iter().flatten().map(response).collect()
                }
                Purpose::Merge | Purpose::Addresses => return Flow::Pass,
            };
            cx.raise(Dir::Up, DiscoveryEvent::Found { purpose: *purpose, members });
        }
        Flow::Pass
    }

    fn answer(&self, query: &Query<'_>, group: &Group) -> Option<Replied> {
        let n = *self.sent.lock().unwrap();
        let pair = |m: Uuid| (m, SeqnoPair { delivered: n, received: n });
        match query {
            Query::Digest(reply) | Query::DigestAtView(_, reply) => {
                reply.send(group.members().iter().copied().map(pair).collect())
            }
            Query::DigestOf(m, reply) => reply.send([pair(*m)].into_iter().collect()),
            _ => None,
        }
    }
}

/// Returns a second-hand discovery report about member `m`. `server` means that it has joined a
/// group.
fn found(m: u64, server: bool, coordinator: bool) -> Found {
    Found { member: id(m), server, coordinator, first_hand: false, physical: None }
}

/// Like `found`, but reported by the member itself.
fn responder(m: u64, server: bool, coordinator: bool) -> Found {
    Found { first_hand: true, ..found(m, server, coordinator) }
}

/// The layers between GMS and the network.
#[derive(Clone, Copy, PartialEq)]
enum Layers {
    /// No reliability layers. The network is lossless unless a test drops messages.
    Plain,
    /// NAKACK2, UNICAST3 and STABLE.
    Reliable,
}

/// Members numbered from 1, on a network that can be partitioned.
struct Cluster {
    layers: Layers,
    members: Vec<TestStack>,
    discovery_results: DiscoveryResults,
    /// The (sender, receiver) pairs between which all messages are lost.
    blocked_links: BTreeSet<(Uuid, Uuid)>,
    /// The crashed members.
    dead: BTreeSet<Uuid>,
}

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

impl Cluster {
    /// Starts `n` members with no coordinator for discovery to find.
    fn idle(n: u64) -> Self {
        Self::with(n, &GmsConfig::default())
    }

    fn with(n: u64, config: &GmsConfig) -> Self {
        let mut c = Self::over(Layers::Plain);
        for m in 1..=n {
            c.add(m, config.clone());
        }
        c
    }

    /// Creates an empty cluster.
    fn over(layers: Layers) -> Self {
        Cluster {
            layers,
            members: Vec::new(),
            discovery_results: DiscoveryResults::default(),
            blocked_links: BTreeSet::new(),
            dead: BTreeSet::new(),
        }
    }

    fn add(&mut self, m: u64, config: GmsConfig) {
        let merge3 = Merge3Config {
            min_interval: ms(1000),
            max_interval: ms(3000),
            ..Merge3Config::default()
        };
        let mut layers: Vec<Box<dyn Protocol>> = Vec::from([Box::new(StubLayer {
            discovery_results: Arc::clone(&self.discovery_results),
            ..StubLayer::default()
        }) as Box<dyn Protocol>]);
        layers.push(Box::new(Merge3::new(merge3)));
        if self.layers == Layers::Reliable {
            layers.push(Box::new(ReliableMulticast::new(Nakack2Config::default())));
            layers.push(Box::new(ReliableUnicast::new(Unicast3Config::default())));
            layers.push(Box::new(Stable::new(StableConfig::default())));
        }
        layers.push(Box::new(Gms::new(config)));
        self.members.push(TestStack::new(m, layers));
        self.settle();
    }

    /// Starts members 1 to `n` in one view, with 1 as coordinator.
    fn formed(n: u64) -> Self {
        Self::formed_with(n, &GmsConfig::default())
    }

    fn formed_with(n: u64, config: &GmsConfig) -> Self {
        Self::formed_over(Layers::Plain, n, config)
    }

    fn formed_over(layers: Layers, n: u64, config: &GmsConfig) -> Self {
        let mut c = Self::over(layers);
        c.add(1, config.clone());
        c.discovery_results.lock().unwrap().push(found(1, true, true));
        for m in 2..=n {
            c.add(m, config.clone());
        }
        for m in 1..=n {
            assert_eq!(c.view(m).members.len(), n as usize);
            c.at(m).app_events();
        }
        c
    }

    /// Returns the stack of member `m`.
    fn at(&mut self, m: u64) -> &mut TestStack {
        self.members.iter_mut().find(|s| s.stack.local() == id(m)).unwrap()
    }

    fn view(&mut self, m: u64) -> Arc<View> {
        self.at(m).stack.group().view.clone().expect("the member is in a view")
    }

    /// Returns the members of `m`'s view.
    fn view_members(&mut self, m: u64) -> Vec<u64> {
        let view = self.at(m).stack.group().view.clone();
        view.iter().flat_map(|v| v.members.iter().map(|m| m.lsb)).collect()
    }

    /// Delivers messages until none are in flight.
    fn settle(&mut self) {
        self.settle_losing(|_, _, _| false);
    }

    /// Like `settle`, but drops the messages for which `lose` returns true.
    fn settle_losing(&mut self, mut lose: impl FnMut(Uuid, Uuid, &wire::Message) -> bool) {
        let (blocked_links, dead) = (&self.blocked_links, &self.dead);
        exchange(&mut self.members, |from, to, m| {
            let silent = dead.contains(&from) || dead.contains(&to);
            silent || blocked_links.contains(&(from, to)) || lose(from, to, m)
        });
    }

    fn run(&mut self, d: Duration) {
        self.run_losing(d, |_, _, _| false);
    }

    fn run_losing(
        &mut self,
        d: Duration,
        mut lose: impl FnMut(Uuid, Uuid, &wire::Message) -> bool,
    ) {
        let step = ms(10);
        let mut left = d;
        while !left.is_zero() {
            let dead = self.dead.clone();
            for s in self.members.iter_mut().filter(|s| !dead.contains(&s.stack.local())) {
                s.run(step);
            }
            self.settle_losing(&mut lose);
            left = left.saturating_sub(step);
        }
    }

    /// Partitions the given members from the others.
    fn split(&mut self, partition: &[u64]) {
        for s in &self.members {
            let other = s.stack.local();
            for m in partition.iter().map(|m| id(*m)).filter(|_| !partition.contains(&other.lsb)) {
                self.blocked_links.extend([(m, other), (other, m)]);
            }
        }
    }

    fn kill(&mut self, m: u64) {
        self.dead.insert(id(m));
    }

    /// Injects a verified suspicion of `suspects` at `m`.
    fn suspect(&mut self, m: u64, suspects: &[u64]) {
        let by = id(m);
        let why = Evidence::NotListening;
        let list = suspects.iter().map(|s| Suspicion { member: id(*s), by, why }).collect();
        self.at(m).event_up(Event::Failure(FailureEvent::Suspect(list)));
    }

    fn leave(&mut self, m: u64) {
        self.at(m).event_down(Event::Membership(MembershipEvent::Disconnect));
    }

    /// Returns whether the leave of `m` was confirmed, or `None` if `m` has not left.
    fn left(&mut self, m: u64) -> Option<bool> {
        self.at(m).app_events().into_iter().find_map(|e| match e {
            AppEvent::Disconnected { confirmed } => Some(confirmed),
            _ => None,
        })
    }

    fn traces(&mut self, m: u64) -> Vec<Trace> {
        let stack = &mut self.at(m).stack;
        core::iter::from_fn(|| stack.poll_trace()).map(|(_, t)| t).collect()
    }
}

/// Returns the view numbers of the view events in `events`.
fn view_numbers(events: &[AppEvent]) -> Vec<u64> {
    events
        .iter()
        .filter_map(|e| match e {
            AppEvent::View(v) => Some(v.id.id),
            _ => None,
        })
        .collect()
}

/// Returns the GMS message type of `m`.
fn kind(m: &wire::Message) -> Option<GmsKind> {
    match m.headers.get(ProtId::GMS) {
        Some(Header::Gms(h)) => Some(h.kind),
        _ => None,
    }
}
