//! Simulated groups, and helpers that observe synchronous sends in them.

use rgroups_core::plan::StackPlan;
use rgroups_core::stack::app::{SyncEnd, SyncOutcome};
use rgroups_core::types::send::AckOptions;
use rgroups_core::{Duration, OpResult, SyncLevel, Time};
use rgroups_sim::cluster::Consumption;
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::history::{EventKind, MessageId};
use rgroups_sim::{Cluster, Outgoing, Settings};

pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// Upper bound of a round trip on a quiet simulated network, including processing at both ends.
pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(2);

/// Returns the name of member `i`: A to Z, then M26 and so on.
pub(crate) fn name(i: usize) -> String {
    match u8::try_from(i) {
        Ok(n) if n < 26 => char::from(b'A' + n).to_string(),
        _ => format!("M{i}"),
    }
}

/// Starts `n` members with this stack, and runs until the group is complete and idle.
pub(crate) fn group_of(n: usize, seed: u64, plan: StackPlan) -> Cluster {
    let settings = Settings { sampling: None, keep_lines: false, ..Settings::new(seed, plan) };
    let mut c = Cluster::new(settings);
    for i in 0..n {
        c.start(&name(i));
        if i == 0 {
            c.run_for(SECOND * 5);
        }
    }
    let all_joined =
        |c: &Cluster| (0..n).all(|i| c.view(&name(i)).is_some_and(|v| v.members.len() == n));
    assert!(c.run_until(SECOND * 60, all_joined), "the group is complete");
    c.run_for(SECOND * 5);
    c
}

/// Like `group_of`, with the default UDP stack.
pub(crate) fn group(n: usize, seed: u64) -> Cluster {
    group_of(n, seed, StackPlan::udp())
}

/// Returns options that wait at this level for up to 10 s.
pub(crate) fn ack_options(level: SyncLevel) -> AckOptions {
    AckOptions { level, timeout: Some(SECOND * 10), to: None }
}

/// Multicasts `size` bytes without waiting.
pub(crate) fn multicast(c: &mut Cluster, from: &str, size: usize) -> MessageId {
    c.send(from, &Outgoing::new(None, size)).expect("the sender runs")
}

/// Submits the message that `outgoing` describes.
pub(crate) fn send(c: &mut Cluster, from: &str, outgoing: &Outgoing) -> MessageId {
    c.send(from, outgoing).expect("the sender runs")
}

/// Returns a synchronous regular multicast of 100 bytes.
pub(crate) fn sync_multicast(s: AckOptions) -> Outgoing {
    Outgoing { sync: Some(s), ..Outgoing::new(None, 100) }
}

/// Returns the history index, time and result of the completion of `m`'s send.
pub(crate) fn completion(c: &Cluster, m: MessageId) -> Option<(usize, Time, &OpResult)> {
    c.history().entries.iter().enumerate().find_map(|(i, f)| match &f.event {
        EventKind::Resolved(id, result) if *id == m => Some((i, f.at, result)),
        _ => None,
    })
}

/// Returns the outcome of the synchronous send of `m`, if it has completed.
pub(crate) fn outcome(c: &Cluster, m: MessageId) -> Option<&SyncOutcome> {
    match completion(c, m)?.2 {
        OpResult::Synced(o) => Some(o),
        _ => None,
    }
}

/// Runs until the send of `m` completes, and returns its duration.
pub(crate) fn run_until_completed(c: &mut Cluster, m: MessageId, limit: Duration) -> Duration {
    let sent = first_event_time(c, |w| matches!(w, EventKind::Sent(id) if *id == m))
        .expect("the message was sent");
    assert!(c.run_until(limit, |c| completion(c, m).is_some()), "the wait has not ended");
    completion(c, m).expect("the wait has ended").1.since(sent)
}

/// Runs until all receivers have acknowledged `m`, and returns the duration of the send.
pub(crate) fn run_until_acked(c: &mut Cluster, m: MessageId, limit: Duration) -> Duration {
    let took = run_until_completed(c, m, limit);
    let o = outcome(c, m).expect("the message was sent");
    assert_eq!(o.end, SyncEnd::Complete, "{o:?}");
    took
}

/// Returns the time of the first event that matches the predicate.
pub(crate) fn first_event_time(
    c: &Cluster,
    predicate: impl Fn(&EventKind) -> bool,
) -> Option<Time> {
    c.history().entries.iter().find(|f| predicate(&f.event)).map(|f| f.at)
}

/// Returns the history index at which `member` delivered `m`.
pub(crate) fn delivered_at(c: &Cluster, member: &str, m: MessageId) -> Option<usize> {
    let incarnation = c.incarnation(member)?;
    c.history().entries.iter().position(|f| {
        f.incarnation == Some(incarnation)
            && matches!(&f.event, EventKind::Delivered { message, .. } if *message == m)
    })
}

/// Returns the history index at which the application of `member` consumed `m`.
pub(crate) fn consumed_at(c: &Cluster, member: &str, m: MessageId) -> Option<usize> {
    let incarnation = c.incarnation(member)?;
    let taken = |w: &EventKind| matches!(w, EventKind::Consumed(id) if *id == m);
    c.history().entries.iter().position(|f| f.incarnation == Some(incarnation) && taken(&f.event))
}

/// Drops NAKACK2's MSG packets from A to `to` with this seqno, `times` times or always.
pub(crate) fn drop_multicast(c: &mut Cluster, to: &str, seqno: i64, times: Option<u32>) {
    drop_nakack_packets(c, Some(to), "MSG", Some(seqno), times);
}

/// Drops A's NAKACK2 packets of this kind.
pub(crate) fn drop_nakack_packets(
    c: &mut Cluster,
    to: Option<&str>,
    kind: &str,
    seqno: Option<i64>,
    times: Option<u32>,
) {
    let pattern = Pattern {
        from: c.host("A"),
        to: to.and_then(|to| c.host(to)),
        protocol: Some("NAKACK2".into()),
        kind: Some(kind.into()),
        seqno,
    };
    c.add_rule(Rule::new(pattern, Action::Drop, times));
}

/// Returns the seqno of A's last multicast.
pub(crate) fn last_seqno(c: &Cluster) -> i64 {
    gauge(c, "A", "NAKACK2", "current_seqno") as i64
}

/// Returns a gauge of one layer of `member`.
pub(crate) fn gauge(c: &Cluster, member: &str, layer: &str, gauge: &str) -> u64 {
    let mut found = None;
    let node = c.node(member).expect("the member is running");
    node.stack().inspect(&mut |l, n, v| {
        if l == layer && n == gauge {
            found = Some(v);
        }
    });
    found.expect("the gauge exists")
}

/// Stops (`true`) or resumes (`false`) consumption by the application of `member`.
pub(crate) fn set_consumer_stopped(c: &mut Cluster, member: &str, stopped: bool) {
    let consumption = if stopped { Consumption::Stopped } else { Consumption::Unlimited };
    c.consumption(member, consumption);
}

/// Returns the default UDP stack without failure detection.
pub(crate) fn without_failure_detection() -> StackPlan {
    StackPlan::udp().without("FD_SOCK2").without("FD_ALL3").without("VERIFY_SUSPECT2")
}
