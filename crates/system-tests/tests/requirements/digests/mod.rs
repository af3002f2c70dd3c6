//! Tests of the digest requirements (S2), with shared helpers for simulated groups and the messages
//! captured from their network.

pub(crate) mod isolated;
mod merging;
mod sizes;
mod stability;
mod state;
mod types;
mod views;

use rgroups_core::plan::StackPlan;
use rgroups_core::wire::header::{GmsHeader, GmsKind, Header, StableKind};
use rgroups_core::wire::{Decode, Message, ProtId, SeqnoPair, ViewDigest};
use rgroups_core::{Duration, Query, Uuid};
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::message_counter::CapturedMessage;
use rgroups_sim::{Cluster, Outgoing, Settings};

/// Returns all S2 tests of the submodules.
pub(crate) fn tests() -> Vec<crate::Test> {
    let parts = [
        types::tests(),
        stability::tests(),
        views::tests(),
        merging::tests(),
        state::tests(),
        sizes::tests(),
    ];
    parts.into_iter().flatten().collect()
}

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Returns the UDP stack with this `STABLE.max_bytes` and fast merging.
pub(crate) fn plan_with_stable_max_bytes(bytes: u64) -> StackPlan {
    StackPlan::udp()
        .with("STABLE", "max_bytes", &bytes.to_string())
        .with("MERGE3", "min_interval", "2000")
        .with("MERGE3", "max_interval", "5000")
}

/// Starts the named members and waits for the common view.
pub(crate) fn group(plan: StackPlan, names: &[&str]) -> Cluster {
    let settings = Settings { sampling: None, keep_lines: false, ..Settings::new(1, plan) };
    let mut c = Cluster::new(settings);
    for name in names {
        c.start(name);
        assert!(c.run_until(20 * SECOND, |c| c.view(name).is_some()), "{name} joins");
    }
    assert!(c.run_until(60 * SECOND, |c| has_full_view(c, names)), "one view");
    c
}

/// Returns whether each of the named members has a view of `names.len()` members.
pub(crate) fn has_full_view(c: &Cluster, names: &[&str]) -> bool {
    names.iter().all(|n| c.view(n).is_some_and(|v| v.members.len() == names.len()))
}

pub(crate) fn id(c: &Cluster, name: &str) -> Uuid {
    c.history().id(c.incarnation(name).expect("the member is running"))
}

/// Returns the sum of all gauges with this name at `of`.
pub(crate) fn gauge(c: &Cluster, of: &str, name: &str) -> u64 {
    let mut sum = 0;
    c.node(of).expect("the member is running").stack().inspect(&mut |_, n, value| {
        if n == name {
            sum += value;
        }
    });
    sum
}

/// Returns the digest entry of member `at` for sender `of`.
fn digest_entry(c: &Cluster, at: &str, of: &str) -> SeqnoPair {
    let of = id(c, of);
    match c.node(at).expect("the member is running").stack().ask(|reply| Query::DigestOf(of, reply))
    {
        Some(d) => d.get(of).expect("a member"),
        _ => panic!("no digest"),
    }
}

/// Multicasts `times` messages of `bytes` bytes from `from`.
pub(crate) fn multicast(c: &mut Cluster, from: &str, times: u64, bytes: usize) {
    for _ in 0..times {
        c.send(from, &Outgoing::new(None, bytes)).expect("the member is running");
    }
}

/// Returns the messages captured from the network.
fn captured(c: &Cluster) -> &[CapturedMessage] {
    c.network().message_counter().expect("message capture was not started").captured()
}

/// Returns the names of the sender and the receiver of a captured message.
fn endpoints(c: &Cluster, k: &CapturedMessage) -> (String, String) {
    let name = |host| c.names().find(|n| c.host(n) == Some(host)).expect("a host").to_owned();
    (name(k.from), name(k.to))
}

fn gms(m: &Message) -> Option<&GmsHeader> {
    match m.headers.get(ProtId::GMS) {
        Some(Header::Gms(h)) => Some(h),
        _ => None,
    }
}

fn stable(m: &Message) -> Option<StableKind> {
    match m.headers.get(ProtId::STABLE) {
        Some(Header::Stable(h)) => Some(h.kind),
        _ => None,
    }
}

/// Returns the sender, receiver and payload of the GMS messages of this kind. Panics unless each
/// payload can be decoded from its own bytes, without any state of the receiver.
fn view_digests(c: &Cluster, kind: GmsKind) -> Vec<(String, String, ViewDigest)> {
    let of_kind = captured(c).iter().filter(|k| gms(&k.message).is_some_and(|h| h.kind == kind));
    let with_payload = of_kind.filter_map(|k| {
        let bytes = k.message.body.as_bytes()?.clone();
        let (from, to) = endpoints(c, k);
        Some((from, to, ViewDigest::from_bytes(bytes).expect("self-contained")))
    });
    with_payload.collect()
}

/// Applies `action` to the messages of this protocol and kind, optionally only to those from
/// `from`.
fn add_fault_rule(
    c: &mut Cluster,
    from: Option<&str>,
    protocol_and_kind: (&str, &str),
    action: Action,
) {
    let from = from.map(|n| c.host(n).expect("started earlier"));
    let pattern = Pattern {
        from,
        protocol: Some(protocol_and_kind.0.into()),
        kind: Some(protocol_and_kind.1.into()),
        ..Pattern::default()
    };
    c.add_rule(Rule::new(pattern, action, None));
}
