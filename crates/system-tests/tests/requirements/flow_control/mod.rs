//! Tests of the flow control requirements (S0), with shared helpers for simulated groups, their
//! credit accounts and byte totals.
//!
//! The `udp` stack of these tests has `MAX_CREDITS` bytes of credit, and grants more when 10 %
//! remain.

mod config;
mod credit_limits;
mod credits;
mod policy;
mod requests;
mod streams;
mod throttling;

use rgroups_core::plan::StackPlan;
use rgroups_core::stack::query::CreditAccount;
use rgroups_core::{Duration, OpResult, Pool, Query, Time, Trace, Uuid};
use rgroups_sim::connections::Incarnation;
use rgroups_sim::history::{EventKind, HistoryEntry, MessageId};
use rgroups_sim::{Cluster, Outgoing, Settings};

/// Returns all S0 tests of the submodules.
pub(crate) fn tests() -> Vec<crate::Test> {
    let parts = [
        credits::tests(),
        requests::tests(),
        config::tests(),
        throttling::tests(),
        policy::tests(),
        credit_limits::tests(),
        streams::tests(),
    ];
    parts.into_iter().flatten().collect()
}

const SECOND: Duration = Duration::from_secs(1);
/// The `max_credits` of the `udp` and `tcp` stacks, in bytes.
const MAX_CREDITS: u64 = 1_000_000;

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Sets `max_credits` and `min_threshold` in both MFC and UFC.
fn credits(plan: StackPlan, max: u64, threshold: f64) -> StackPlan {
    ["MFC", "UFC"].into_iter().fold(plan, |plan, name| {
        let plan = plan.with(name, "max_credits", &max.to_string());
        plan.with(name, "min_threshold", &threshold.to_string())
    })
}

/// Returns the UDP stack with 1,000,000 bytes of credit and a threshold of 0.1.
fn udp() -> StackPlan {
    credits(StackPlan::udp(), MAX_CREDITS, 0.1)
}

/// Returns the TCP stack for `members` members, with the same credit as `udp`.
fn tcp(members: usize) -> StackPlan {
    credits(StackPlan::tcp(rgroups_sim::cluster::transport_addresses(members)), MAX_CREDITS, 0.1)
}

/// Starts the named members and waits for the common view.
fn group(plan: StackPlan, names: &[&str]) -> Cluster {
    group_with_settings(
        Settings { sampling: None, keep_lines: false, ..Settings::new(1, plan) },
        names,
    )
}

fn group_with_settings(settings: Settings, names: &[&str]) -> Cluster {
    let mut c = Cluster::new(settings);
    c.form(names);
    c
}

fn id(c: &Cluster, name: &str) -> Uuid {
    c.history().id(c.incarnation(name).expect("the member is running"))
}

/// Returns the credit account that `of` keeps for `peer`.
fn account(c: &Cluster, of: &str, pool: Pool, peer: &str) -> CreditAccount {
    let peer = id(c, peer);
    let stack = c.node(of).expect("the member is running").stack();
    let Some(list) = stack.ask(|reply| Query::Credits(pool, reply)) else { panic!("no credits") };
    list.into_iter().find(|a| a.peer == peer).expect("an account with every member")
}

/// Returns the sum of all gauges with this name at `of`.
fn gauge(c: &Cluster, of: &str, name: &str) -> u64 {
    let mut sum = 0;
    c.node(of).expect("the member is running").stack().inspect(&mut |_, n, value| {
        if n == name {
            sum += value;
        }
    });
    sum
}

/// Returns the traces of `of` from history index `since` on.
fn traces<'a>(c: &'a Cluster, of: &str, since: usize) -> impl Iterator<Item = (Time, &'a Trace)> {
    let incarnation = c.incarnation(of);
    c.history().entries[since..].iter().filter(move |f| f.incarnation == incarnation).filter_map(
        |f| match &f.event {
            EventKind::Trace(t) => Some((f.at, t)),
            _ => None,
        },
    )
}

/// Returns the current length of the history, for use as a `since` argument.
fn history_len(c: &Cluster) -> usize {
    c.history().entries.len()
}

/// Returns the sizes of the grants from `by` to `to`, from history index `since` on.
fn granted(c: &Cluster, by: &str, to: &str, since: usize) -> Vec<u64> {
    let to = id(c, to);
    let of = |(_, t): (Time, &Trace)| match t {
        Trace::Granted { to: m, bytes, .. } if *m == to => Some(*bytes),
        _ => None,
    };
    traces(c, by, since).filter_map(of).collect()
}

/// Returns the times at which `by` requested credit from `target`, from history index `since` on.
fn credit_requests(c: &Cluster, by: &str, target: &str, since: usize) -> Vec<Time> {
    let target = id(c, target);
    let of = |(at, t): (Time, &Trace)| {
        matches!(t, Trace::CreditRequested { of, .. } if *of == target).then_some(at)
    };
    traces(c, by, since).filter_map(of).collect()
}

/// Returns when a send queue of `of` first blocked, from history index `since` on.
fn first_blocked_at(c: &Cluster, of: &str, since: usize) -> Option<Time> {
    traces(c, of, since).find(|(_, t)| matches!(t, Trace::Blocked { .. })).map(|(at, _)| at)
}

/// Returns when and how the send of `m` completed.
fn send_result(c: &Cluster, m: MessageId) -> Option<(Time, OpResult)> {
    c.history().entries.iter().find_map(|f| match &f.event {
        EventKind::Resolved(id, op_result) if *id == m => Some((f.at, op_result.clone())),
        _ => None,
    })
}

fn is_sent(c: &Cluster, m: MessageId) -> bool {
    send_result(c, m).is_some_and(|(_, op_result)| op_result == OpResult::Sent)
}

/// Sends a regular (not out-of-band) message.
fn send(c: &mut Cluster, from: &str, to: Option<&str>, size: u64) -> MessageId {
    c.send(from, &Outgoing::new(to, size as usize)).expect("the sender runs")
}

/// Sends `count` messages of `size` bytes without waiting.
fn send_many(
    c: &mut Cluster,
    from: &str,
    to: Option<&str>,
    count: u64,
    size: u64,
) -> Vec<MessageId> {
    (0..count).map(|_| send(c, from, to, size)).collect()
}

/// Multicasts `count` messages of `size` bytes without waiting.
fn multicast(c: &mut Cluster, from: &str, count: u64, size: u64) -> Vec<MessageId> {
    send_many(c, from, None, count, size)
}

/// Sends `count` messages of `size` bytes, each after the previous one has been admitted. Calls
/// `each` after every simulated millisecond.
fn transfer(
    c: &mut Cluster,
    (from, to): (&str, Option<&str>),
    (count, size): (u64, u64),
    mut each: impl FnMut(&Cluster),
) {
    let (mut left, mut open, mut read) = (count, None, history_len(c));
    while left > 0 || open.is_some() {
        if open.is_none() {
            open = Some(send(c, from, to, size));
            left -= 1;
        }
        c.run_for(ms(1));
        for f in &c.history().entries[read..] {
            if let EventKind::Resolved(m, op_result) = &f.event {
                assert_eq!(*op_result, OpResult::Sent);
                open = open.filter(|waits| waits != m);
            }
        }
        read = history_len(c);
        each(c);
    }
}

/// A running total of bytes at a member.
#[derive(Clone, Copy)]
enum ByteTotal<'a> {
    /// Payload bytes that flow control admitted.
    Admitted(&'a str),
    /// Payload bytes delivered to the application.
    Delivered(&'a str),
    /// Payload bytes that the application consumed.
    Consumed(&'a str),
    /// Credit that the first member granted to the second.
    Granted(&'a str, &'a str),
}

impl ByteTotal<'_> {
    fn of(self, c: &Cluster, f: &HistoryEntry) -> u64 {
        let size = |m: MessageId| c.history().message(m).size as u64;
        let is = |name| f.incarnation.is_some() && f.incarnation == c.incarnation(name);
        match (self, &f.event) {
            (ByteTotal::Admitted(name), EventKind::Resolved(m, OpResult::Sent)) if is(name) => {
                size(*m)
            }
            (ByteTotal::Delivered(name), EventKind::Delivered { message, .. }) if is(name) => {
                size(*message)
            }
            (ByteTotal::Consumed(name), EventKind::Consumed(m)) if is(name) => size(*m),
            (
                ByteTotal::Granted(name, peer),
                EventKind::Trace(Trace::Granted { to, bytes, .. }),
            ) if is(name) && *to == id(c, peer) => *bytes,
            _ => 0,
        }
    }
}

/// Returns the maximum by which `ahead` exceeded `behind`, from history index `since` on.
fn max_lead(c: &Cluster, ahead: ByteTotal<'_>, behind: ByteTotal<'_>, since: usize) -> u64 {
    let (mut a, mut b, mut worst) = (0u64, 0u64, 0);
    for f in &c.history().entries[since..] {
        a += ahead.of(c, f);
        b += behind.of(c, f);
        worst = worst.max(a.saturating_sub(b));
    }
    worst
}

/// Returns the value of `sum`, counted from history index `since`.
fn total(c: &Cluster, sum: ByteTotal<'_>, since: usize) -> u64 {
    c.history().entries[since..].iter().map(|f| sum.of(c, f)).sum()
}

/// Returns the time at which `sum` reached `bytes`.
fn reached(c: &Cluster, sum: ByteTotal<'_>, bytes: u64, since: usize) -> Option<Time> {
    let mut so_far = 0;
    c.history().entries[since..].iter().find_map(|f| {
        so_far += sum.of(c, f);
        (so_far >= bytes).then_some(f.at)
    })
}

/// Returns the messages that `by` delivered, in order.
fn delivered(c: &Cluster, by: &str) -> Vec<MessageId> {
    delivered_by_incarnation(c, c.incarnation(by))
}

fn delivered_by_incarnation(c: &Cluster, incarnation: Option<Incarnation>) -> Vec<MessageId> {
    let of = |f: &HistoryEntry| match f.event {
        EventKind::Delivered { message, .. } if f.incarnation == incarnation => Some(message),
        _ => None,
    };
    c.history().entries.iter().filter_map(of).collect()
}
