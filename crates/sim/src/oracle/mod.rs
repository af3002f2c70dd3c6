//! The *oracles*: functions that check the history of a simulated run against the invariants.
//!
//! Each oracle reads the [`History`] and reports each violation of an [`Invariant`]. No oracle
//! depends on the internals of a protocol.
//!
//! [`Conditions`] tells the oracles which guarantees and bounds apply to the run. They report each
//! case to [`tally`], with the [`Exemption`] that excuses it, if any.
//!
//! Swarms run all oracles on every seed, and must detect the deliberate bugs in
//! `rgroups_core::stack::mutants`.

pub mod accuracy;
pub mod calls;
pub mod convergence;
pub mod counters;
pub mod credits;
mod cumulative_acks;
pub mod delivery;
pub mod departures;
pub mod determinism;
mod exclusions;
mod exemption;
mod faults;
mod invariant;
pub mod maps;
pub mod memory;
mod objects;
pub mod observability;
pub mod order;
pub mod progress;
pub mod roles;
pub mod sequencer;
pub mod stability;
pub mod states;
pub mod sync;
pub mod synchrony;
pub mod tails;
pub mod tally;
pub mod thresholds;
pub mod time_bounds;
pub mod timeliness;
pub mod topics;
mod transfers;
pub mod transport;
pub mod uniform;
mod validity;
pub mod views;
pub mod windows;
pub mod wire;

pub use exemption::Exemption;
pub use invariant::Invariant;

use crate::history::{EventKind, History, Phase};
use std::fmt;
use time_bounds::TimeBounds;
use transfers::{ViewFilter, in_stack_order};

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The violated invariant.
    pub invariant: Invariant,
    /// A description of the violation that names the members involved.
    pub text: String,
}

impl Violation {
    pub(crate) fn new(invariant: Invariant, text: String) -> Self {
        Self { invariant, text }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.text)
    }
}

/// The configuration of a run, which determines the guarantees and bounds that apply to it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Conditions {
    /// `max_credits` of both credit pools, in bytes.
    pub max_credits: u64,
    /// `STABLE.max_bytes`.
    pub stable_max_bytes: u64,
    /// The size of the largest message sent, in bytes, including its headers.
    pub largest_message: u64,
    /// The largest payload that is never fragmented: `FRAG2.frag_size`, or less with `path_fragments`.
    pub frag_size: u64,
    /// Whether the fragment size follows the path MTU, and so varies during the run.
    pub path_fragments: bool,
    /// The number of messages that full queues, a small path MTU or half-open connections have dropped.
    pub dropped_by_path: u64,
    /// The maximum number of nodes that run at the same time.
    pub members: u64,
    /// Whether the run is free of loss, delays and paused processes, so that no live member may be
    /// suspected.
    pub lossless_and_timely: bool,
    /// The fraction of packets that the network drops until the faults end.
    pub loss: f64,
    /// Whether the network duplicates packets.
    pub duplication: bool,
    /// Whether the stack has flow control.
    pub flow_control: bool,
    /// Whether multicasts are totally ordered.
    pub ordered: bool,
    /// Whether applications receive state transfers, which replace earlier multicasts.
    pub states: bool,
    /// The size of every state beyond its list of messages, in bytes.
    pub state_padding: u64,
    /// The number of addresses that the discovery source lists besides those of the nodes.
    pub stale_seeds: usize,
    /// The hosts that the discovery source does not list.
    pub unlisted_hosts: Vec<crate::network::Host>,
    /// The hosts behind a proxy, whose crashes only heartbeats reveal.
    pub proxied_hosts: Vec<crate::network::Host>,
    /// The window sizes that bound the data in flight, if the stack has such windows.
    pub windows: Option<WindowCapacity>,
    /// The time bounds of the run. If `None`, the checks that need them are skipped.
    pub bounds: Option<TimeBounds>,
}

/// The capacity of a NAKACK4 or UNICAST4 window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WindowCapacity {
    /// `capacity`, in messages.
    pub messages: u64,
    /// `capacity_bytes`.
    pub bytes: u64,
}

/// Runs the oracles and returns the violations, at most three per invariant.
#[must_use]
pub fn check_all(h: &History, c: &Conditions) -> Vec<Violation> {
    // A state transfer withholds views from the application. These two histories have each such
    // view at the history index at which the stack installed it; `installed` also has the views
    // that the application never saw. Without state transfers, both are `h` itself.
    let (seen, installed) =
        (&in_stack_order(h, ViewFilter::Seen), &in_stack_order(h, ViewFilter::Installed));
    let mut found = Vec::new();
    found.extend(recorded_violations(h));
    found.extend(views::check(h));
    found.extend(accuracy::check(h, c));
    found.extend(departures::check(installed, c));
    found.extend(roles::check(installed, c));
    found.extend(timeliness::check(installed, c));
    found.extend(convergence::check(h));
    found.extend(progress::check(installed, c));
    found.extend(transport::check(h));
    found.extend(observability::check(h));
    found.extend(states::check(h, c.ordered));
    found.extend(delivery::check_with(h, installed, c));
    found.extend(tails::check_deliveries(seen, c));
    found.extend(tails::check_events(installed, c));
    found.extend(sync::check(installed, c));
    found.extend(synchrony::check(h, c));
    found.extend(synchrony::check_events(installed, c));
    if c.ordered {
        found.extend(order::check(h));
        found.extend(sequencer::check(seen, c));
    }
    found.extend(counters::check(h));
    found.extend(maps::check(h));
    found.extend(topics::check(installed, c));
    found.extend(wire::check(h, c));
    if c.flow_control {
        found.extend(credits::check(installed, c));
    }
    found.extend(memory::check(h, c));
    if let Some(w) = &c.windows {
        found.extend(windows::check(installed, c, w));
    }
    found.extend(stability::check(h));
    found.extend(calls::check(installed, c));
    limit_per_invariant(found)
}

/// Reports the history entries that are violations in themselves: livelocks, panics and broken
/// invariants of layers.
fn recorded_violations(h: &History) -> Vec<Violation> {
    tally::checked(Invariant::NoLivelock, 1);
    let of = |event: &EventKind| match event {
        EventKind::Livelock => {
            Some((Invariant::NoLivelock, "too many steps without time passing".to_owned()))
        }
        EventKind::InvariantBroken(broken) => Some((Invariant::LayerState, broken.to_string())),
        EventKind::Panicked(why) => Some((Invariant::NoPanic, why.clone())),
        _ => None,
    };
    let found = h.entries.iter().filter_map(|f| {
        let (invariant, text) = of(&f.event)?;
        let name = f.incarnation.map_or("-", |member| h.name(member));
        Some(Violation::new(invariant, format!("{name} at {}: {text}", f.at)))
    });
    found.collect()
}

/// Keeps the first few violations of each invariant, because later ones add no information.
fn limit_per_invariant(found: Vec<Violation>) -> Vec<Violation> {
    const MAX_PER_INVARIANT: usize = 3;
    let mut kept: Vec<Violation> = Vec::new();
    for v in found {
        if kept.iter().filter(|k| k.invariant == v.invariant).count() < MAX_PER_INVARIANT {
            kept.push(v);
        }
    }
    kept
}

/// Returns whether the history entry at `index` comes after the start of `phase`.
pub(crate) fn is_after(h: &History, phase: Phase, index: usize) -> bool {
    h.phase(phase).is_some_and(|start| index > start)
}

#[cfg(test)]
pub(crate) mod fixtures {
    //! Helpers that build histories for tests.

    use super::{Conditions, Invariant, TimeBounds};
    use crate::connections::Incarnation;
    use crate::history::{EventKind, History, HistoryEntry, MessageId, Phase, SentMessage};
    use crate::network::Host;
    use rgroups_core::types::capabilities;
    use rgroups_core::{Duration, OpResult, Time, Trace, Uuid, View};
    use std::sync::Arc;

    pub(crate) const A: Incarnation = Incarnation(0);
    pub(crate) const B: Incarnation = Incarnation(1);
    pub(crate) const C: Incarnation = Incarnation(2);
    pub(crate) const D: Incarnation = Incarnation(3);

    pub(crate) fn conditions() -> Conditions {
        Conditions {
            max_credits: 1_000,
            stable_max_bytes: 1_000,
            largest_message: 500,
            frag_size: 400,
            members: 3,
            lossless_and_timely: true,
            flow_control: true,
            bounds: Some(TimeBounds {
                one_way_latency: Duration::from_millis(1),
                detection: Duration::from_secs(10),
                verification: Duration::from_secs(1),
                reconnection: Duration::from_secs(1),
                view_ack_timeout: Duration::from_secs(2),
                join: Duration::from_secs(1),
                merge_interval: Duration::from_secs(6),
                merge_timeout: Duration::from_secs(5),
                retransmission: Duration::from_secs(1),
                backlog: Duration::ZERO,
                max_multicast_hold: Duration::ZERO,
            }),
            ..Conditions::default()
        }
    }

    /// Returns a history in which three nodes have started and installed no view.
    pub(crate) fn three_started_nodes() -> History {
        let mut h = History::default();
        for (i, name) in ["A", "B", "C"].into_iter().enumerate() {
            add(&mut h, Incarnation(i), name);
        }
        h
    }

    /// Starts a node.
    pub(crate) fn add(h: &mut History, incarnation: Incarnation, name: &str) {
        h.add_incarnation(Host(incarnation.0), name.into(), id(incarnation));
        push(h, incarnation, EventKind::Started);
    }

    /// Returns a history in which three nodes have installed the same view.
    pub(crate) fn three_members_in_one_view() -> History {
        let mut h = three_started_nodes();
        for incarnation in [A, B, C] {
            install(&mut h, incarnation, 3, A, &[A, B, C]);
        }
        h
    }

    /// Returns the UUID of an incarnation, with the tail repair capability.
    pub(crate) fn id(incarnation: Incarnation) -> Uuid {
        capabilities::tagged((incarnation.0 as u64 + 1) << 32, 7, capabilities::TAIL_REPAIR)
    }

    /// Returns the time of the next history entry: one millisecond after the last one.
    pub(crate) fn now(h: &History) -> Time {
        h.entries.last().map_or(Time::ZERO, |f| f.at + Duration::from_millis(1))
    }

    pub(crate) fn push(h: &mut History, incarnation: Incarnation, event: EventKind) {
        push_at(h, now(h), Some(incarnation), event);
    }

    pub(crate) fn push_at(
        h: &mut History,
        at: Time,
        incarnation: Option<Incarnation>,
        event: EventKind,
    ) {
        h.entries.push(HistoryEntry { at, incarnation, event });
    }

    pub(crate) fn trace(h: &mut History, incarnation: Incarnation, trace: Trace) {
        push(h, incarnation, EventKind::Trace(trace));
    }

    /// Advances the time with an entry that no oracle reads.
    pub(crate) fn wait(h: &mut History, duration: Duration) {
        push_at(h, now(h) + duration, None, EventKind::Network("unchanged".into()));
    }

    pub(crate) fn phase(h: &mut History, p: Phase) {
        push_at(h, now(h), None, EventKind::Phase(p));
    }

    pub(crate) fn view(n: u64, creator: Incarnation, members: &[Incarnation]) -> View {
        let members: Vec<Uuid> = members.iter().map(|member| id(*member)).collect();
        View::new(n, id(creator), members)
    }

    pub(crate) fn install(
        h: &mut History,
        at: Incarnation,
        n: u64,
        creator: Incarnation,
        members: &[Incarnation],
    ) {
        push(h, at, EventKind::View(Arc::new(view(n, creator, members))));
    }

    /// Records a message from `from` to `to` (a multicast if `None`) that is admitted at once.
    pub(crate) fn send(h: &mut History, from: Incarnation, to: Option<Incarnation>) -> MessageId {
        let m = MessageId(h.messages.len() as u32);
        h.messages.push(SentMessage {
            sender: from,
            to: to.map(|member| vec![id(member)]),
            ordered: true,
            reliable: true,
            no_fc: false,
            loopback: true,
            size: 100,
            sync: None,
        });
        push(h, from, EventKind::Sent(m));
        push(h, from, EventKind::Resolved(m, OpResult::Sent));
        m
    }

    pub(crate) fn deliver(h: &mut History, at: Incarnation, m: MessageId) {
        let sent = h.message(m).clone();
        let from = h.id(sent.sender);
        let multicast = sent.to.is_none();
        push(h, at, EventKind::Delivered { message: m, from, multicast });
    }

    /// The sequencer A crashes, and the pending sends of B return after these numbers of seconds.
    pub(crate) fn backlog_across_a_sequencer_change(ends: &[u64]) -> History {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::Died { power_off: false });
        let mut backlog = Vec::new();
        for seconds in ends {
            backlog.push((send(&mut h, B, None), Duration::from_secs(*seconds)));
            h.entries.pop();
        }
        install(&mut h, B, 4, B, &[B, C]);
        let start = now(&h);
        for (m, delay) in backlog {
            push_at(&mut h, start + delay, Some(B), EventKind::Resolved(m, OpResult::Sent));
        }
        let end = start + Duration::from_secs(120);
        push_at(&mut h, end, Some(B), EventKind::ConsumptionRate(None));
        h
    }

    /// Returns the violated invariants.
    pub(crate) fn names(found: &[super::Violation]) -> Vec<Invariant> {
        let mut names: Vec<Invariant> = found.iter().map(|v| v.invariant).collect();
        names.dedup();
        names
    }
}

#[cfg(test)]
mod tests {
    use super::fixtures::*;
    use super::*;

    #[test]
    fn livelock_is_reported_and_panic_keeps_its_message() {
        let mut h = three_started_nodes();
        push(&mut h, A, EventKind::Livelock);
        push(&mut h, B, EventKind::Panicked("boom".into()));
        let found = recorded_violations(&h);
        assert_eq!(names(&found), [Invariant::NoLivelock, Invariant::NoPanic]);
        assert!(found[1].text.contains("boom"));
    }

    #[test]
    fn broken_invariant_names_member_and_layer() {
        use rgroups_core::stack::invariants::BrokenInvariant;
        let mut h = three_started_nodes();
        let broken = BrokenInvariant { layer: "GMS", description: "no timer".into() };
        push(&mut h, B, EventKind::InvariantBroken(broken));
        let found = recorded_violations(&h);
        assert_eq!(names(&found), [Invariant::LayerState]);
        assert!(found[0].text.starts_with("B at ") && found[0].text.ends_with("GMS: no timer"));
    }

    #[test]
    fn violations_are_limited_per_invariant() {
        let many = vec![Violation::new(Invariant::FifoOrder, String::new()); 10];
        assert_eq!(limit_per_invariant(many).len(), 3);
    }
}
