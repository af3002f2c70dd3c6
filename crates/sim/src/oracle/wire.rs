//! C12 to C16: what goes over the wire. No number without a message, nothing when all is quiet, few
//! repetitions, no request for what cannot be had, no packet that is too large.

use super::faults::{Faults, by};
use super::transfers::Transfers;
use super::{Conditions, Limit, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId, Phase};
use rgroups_core::stack::app::OpResult;
use rgroups_core::stack::query::WindowKind;
use rgroups_core::{DropReason, Duration, Time, Trace, Uuid, View};
use std::collections::{BTreeMap, BTreeSet};

/// Checks C12 to C16.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let mut found = refusals(h);
    found.extend(quiet_wire(h));
    found.extend(economy(h, c));
    found.extend(requests(h));
    found.extend(in_vain(h, c));
    found.extend(packets(h));
    found
}

/// C12: a refused message has no number, so the numbers of a sender have no holes; and it is not
/// delivered.
fn refusals(h: &History) -> Vec<Violation> {
    let mut last: BTreeMap<(Incarnation, Option<Uuid>), i64> = BTreeMap::new();
    let mut refused: BTreeSet<MessageId> = BTreeSet::new();
    let mut found = Vec::new();
    for f in &h.facts {
        let Some(life) = f.life else { continue };
        let (to, seqno) = match &f.what {
            EventKind::Trace(Trace::Multicast { seqno }) => (None, *seqno),
            EventKind::Trace(Trace::Unicast { to, seqno }) => (Some(*to), *seqno),
            EventKind::Resolved(m, OpResult::Refused(_)) => {
                refused.insert(*m);
                continue;
            }
            EventKind::Delivered { message, .. } if refused.contains(message) => {
                let text = format!("delivers #{}, which was refused", message.0);
                found.push(by(h, "C12", life, &text));
                continue;
            }
            // Who joins anew counts anew.
            EventKind::Rejoining(_) => {
                last.retain(|(l, _), _| *l != life);
                continue;
            }
            _ => continue,
        };
        let before = last.insert((life, to), seqno).unwrap_or(0);
        // A connection that begins anew counts from 1.
        let anew = to.is_some() && seqno == 1;
        if tally::violates("C12", seqno == before + 1 || anew, None) {
            let text = format!("sends {seqno} after {before} to {}", destination(h, to));
            found.push(by(h, "C12", life, &text));
        }
    }
    found
}

fn destination(h: &History, to: Option<Uuid>) -> String {
    to.map_or_else(|| "all".to_owned(), |to| h.name_of(to))
}

/// C13: with nothing sent and nothing lost, no data and no requests travel.
fn quiet_wire(h: &History) -> Vec<Violation> {
    let (Some(start), Some(end)) = (h.phase(Phase::Quiet), h.phase(Phase::End)) else {
        return Vec::new();
    };
    tally::checked("C13", 1);
    let noisy = h.facts[start..end].iter().filter_map(|f| match (&f.what, f.life) {
        (EventKind::Trace(t), Some(life)) => {
            let noise = match t {
                Trace::Multicast { .. } | Trace::Unicast { .. } => "sends a message",
                Trace::XmitRequested { .. } => "asks for a message",
                Trace::Retransmitted { .. } => "sends a message again",
                Trace::CreditAsked { .. } => "asks for credit",
                _ => return None,
            };
            Some((life, f.at, noise))
        }
        _ => None,
    });
    noisy
        .map(|(life, at, noise)| {
            by(h, "C13", life, &format!("{noise} at {at}, though all is quiet"))
        })
        .collect()
}

/// C14: few messages are sent again. Counted over whole runs without any fault but loss, and from
/// the end of all faults on in the others: what was sent before may have to be repaired. What belongs to a beginning is not counted: the first
/// message of a connection that was overtaken is asked for at once, and so is what was on its way
/// when its receiver joined. Nor is what goes to somebody who is no member: it is repeated until it
/// is given up.
fn economy(h: &History, c: &Conditions) -> Option<Violation> {
    let undisturbed = Faults::of(h).spans().is_empty();
    let (from, loss) = match undisturbed {
        true => (0, c.loss),
        false => (h.phase(Phase::Converged)?, 0.0),
    };
    let until = h.phase(Phase::End)?;
    let mut current: BTreeMap<Incarnation, &View> = BTreeMap::new();
    let mut joined: BTreeMap<Uuid, Time> = BTreeMap::new();
    let mut before: BTreeMap<(Uuid, Option<Uuid>), i64> = BTreeMap::new();
    let (mut due, mut again) = (0, 0);
    let transfers = Transfers::of(h);
    let mut slow_readers: BTreeSet<Incarnation> = BTreeSet::new();
    let mut pending_syncs: BTreeMap<Incarnation, BTreeSet<MessageId>> = BTreeMap::new();
    let mut last_control: BTreeMap<Uuid, Time> = BTreeMap::new();
    // Senders whose NO_FC or control messages have overrun the NAKACK4 window of a receiver.
    let mut overran: BTreeSet<Uuid> = BTreeSet::new();
    let mut across_joins = AcrossJoins::default();
    let counted = |exempt: bool| {
        u64::from(tally::violates("C14", false, exempt.then_some(Limit::RedundantRetransmissions)))
    };
    for (i, f) in h.facts[..until].iter().enumerate() {
        let Some(life) = f.life else { continue };
        let has_joined = |m: &Uuid| joined.get(m).is_some_and(|at| f.at.since(*at) > BEGINNING);
        let is_member = |m: &Uuid| current.get(&life).is_some_and(|v| v.contains(*m));
        across_joins.observe(h.id(life), &f.what);
        match &f.what {
            EventKind::View(v) => {
                current.insert(life, v);
                joined.entry(h.id(life)).or_insert(f.at);
            }
            EventKind::Consumes(Some(_)) => drop(slow_readers.insert(life)),
            EventKind::Consumes(None) | EventKind::Died { .. } | EventKind::Left { .. } => {
                slow_readers.remove(&life);
            }
            EventKind::Sent(m) if h.message(*m).sync.is_some() => {
                pending_syncs.entry(life).or_default().insert(*m);
            }
            EventKind::Resolved(m, _) => drop(pending_syncs.entry(life).or_default().remove(m)),
            EventKind::Trace(Trace::Control { to: None, .. }) => {
                last_control.insert(h.id(life), f.at);
            }
            EventKind::Trace(Trace::Dropped { why: DropReason::OverLimit, from: Some(sender) })
                if c.windows.is_some()
                    && (h.no_fc_bytes(*sender) > 0
                        || last_control
                            .get(sender)
                            .is_some_and(|at| f.at.since(*at) < BEGINNING)) =>
            {
                overran.insert(*sender);
            }
            EventKind::Trace(Trace::Retransmitted { of, .. }) if overran.contains(of) => {
                again += counted(true);
            }
            EventKind::Trace(Trace::Multicast { seqno }) if i < from => {
                before.insert((h.id(life), None), *seqno);
            }
            EventKind::Trace(Trace::Unicast { to, seqno }) if i < from => {
                before.insert((h.id(life), Some(*to)), *seqno);
            }
            EventKind::Trace(Trace::Retransmitted { .. }) if i < from => again += counted(true),
            EventKind::Trace(_) if i < from => {}
            EventKind::Trace(Trace::Multicast { .. }) => {
                due += current.get(&life).map_or(0, |v| v.members.len() - 1);
            }
            EventKind::Trace(Trace::Unicast { .. }) => due += 1,
            EventKind::Trace(Trace::Retransmitted { to, of, seqno })
                if across_joins.was_requested(*of, *seqno, *to) =>
            {
                again += counted(true);
            }
            EventKind::Trace(Trace::Retransmitted { to: Some(to), of, seqno }) => {
                let begins = *seqno == 1 || !has_joined(to) || !is_member(to);
                // A synchronous send is repeated while a state transfer or a slow reader delays it.
                let is_waiting = pending_syncs.get(&life).is_some_and(|s| !s.is_empty());
                let held = (is_waiting && !slow_readers.is_empty())
                    || h.life_of(*to).is_some_and(|to| transfers.is_fetching(to, i..i + 1));
                again += counted(begins || held || is_older(&before, *of, Some(*to), *seqno));
            }
            EventKind::Trace(Trace::Retransmitted { to: None, of, seqno }) => {
                let begins = !joined.keys().all(has_joined);
                again += counted(begins || is_older(&before, *of, None, *seqno));
            }
            _ => {}
        }
    }
    tally::checked("C14", due);
    // A share of few messages is less than one, but a copy is a whole one.
    let limit = ((3.0 * loss + 0.001) * due as f64).max(1.0);
    (again as f64 > limit).then(|| {
        let text = format!("{again} copies sent again, of {due} that were due; limit {limit:.1}");
        Violation::new("C14", text)
    })
}

/// Multicasts that were sent before the sender's view contained the member that requests them. They
/// were never addressed to it, and it may notice the gap long after it has joined.
#[derive(Default)]
struct AcrossJoins {
    /// The last sequence number of each sender.
    last: BTreeMap<Uuid, i64>,
    /// By sender and member: the sender's last sequence number before it had a view with the member.
    unaddressed: BTreeMap<(Uuid, Uuid), i64>,
    /// The members that have requested each such multicast.
    requested: BTreeMap<(Uuid, i64), BTreeSet<Uuid>>,
}

impl AcrossJoins {
    fn observe(&mut self, at: Uuid, what: &EventKind) {
        match what {
            EventKind::Trace(Trace::Multicast { seqno }) => {
                self.last.insert(at, *seqno);
            }
            EventKind::View(view) => {
                let last = self.last.get(&at).copied().unwrap_or(0);
                for member in view.members.iter() {
                    self.unaddressed.entry((at, *member)).or_insert(last);
                }
            }
            EventKind::Trace(Trace::XmitRequested {
                of,
                range,
                window: WindowKind::Multicast,
                ..
            }) => {
                let last = self.unaddressed.get(&(*of, at)).or(self.last.get(of));
                for seqno in range.0..=range.1.min(last.copied().unwrap_or(0)) {
                    self.requested.entry((*of, seqno)).or_default().insert(at);
                }
            }
            _ => {}
        }
    }

    /// Whether a retransmission, to one member or to all, answers a request for such a multicast.
    fn was_requested(&self, of: Uuid, seqno: i64, to: Option<Uuid>) -> bool {
        self.requested.get(&(of, seqno)).is_some_and(|by| to.is_none_or(|m| by.contains(&m)))
    }
}

/// Whether this number was used before the count began. A unicast and a multicast of the same number
/// cannot be told apart.
fn is_older(
    before: &BTreeMap<(Uuid, Option<Uuid>), i64>,
    of: Uuid,
    to: Option<Uuid>,
    seqno: i64,
) -> bool {
    let used = [before.get(&(of, None)), before.get(&(of, to))];
    used.into_iter().flatten().any(|last| seqno <= *last)
}

/// So long after its first view a member is new.
const BEGINNING: Duration = Duration::from_secs(1);

/// C15: a request names only numbers that are missing and were sent.
fn requests(h: &History) -> Vec<Violation> {
    // By sender; and by receiver, for unicasts.
    let mut highest: BTreeMap<(Uuid, Option<Uuid>), i64> = BTreeMap::new();
    let mut found = Vec::new();
    for f in &h.facts {
        let (Some(life), EventKind::Trace(t)) = (f.life, &f.what) else { continue };
        match t {
            Trace::Multicast { seqno } => {
                highest.insert((h.id(life), None), *seqno);
            }
            Trace::Unicast { to, seqno } => {
                let most = highest.entry((h.id(life), Some(*to))).or_default();
                *most = (*most).max(*seqno);
            }
            Trace::XmitRequested { of, range: (first, last), window, delivered, .. } => {
                let to = match window {
                    WindowKind::Multicast => None,
                    WindowKind::UnicastSend | WindowKind::UnicastReceive => Some(h.id(life)),
                };
                let sent = highest.get(&(*of, to)).copied().unwrap_or_default();
                if tally::violates("C15", first > delivered && *last <= sent, None) {
                    let text = format!(
                        "asks at {} for {first}-{last} of {}, has {delivered}, sent were {sent}",
                        f.at,
                        h.name_of(*of)
                    );
                    found.push(by(h, "C15", life, &text));
                }
            }
            _ => {}
        }
    }
    found
}

/// C15: where nobody fails, nobody is asked for what it does not have. A network that loses, doubles
/// and holds back packets may deliver a request after the purge of what it asks for.
fn in_vain(h: &History, c: &Conditions) -> Vec<Violation> {
    let faulty = !Faults::of(h).spans().is_empty() || c.loss > 0.0 || c.duplication;
    let limit = faulty.then_some(Limit::RedundantRetransmissions);
    let asked = h.facts.iter().filter_map(|f| match f.what {
        EventKind::Unserved(n) if tally::violates("C15", n == 0, limit) => Some((f.life?, n)),
        _ => None,
    });
    asked.map(|(l, n)| by(h, "C15", l, &format!("was asked for {n} numbers in vain"))).collect()
}

/// C16.
fn packets(h: &History) -> Vec<Violation> {
    tally::checked("C16", h.lives.len());
    let large = h.facts.iter().filter_map(|f| match f.what {
        EventKind::OversizedPacket(n) => Some((f.life?, n, f.at)),
        _ => None,
    });
    let told = |(l, n, at): (Incarnation, usize, Time)| {
        by(h, "C16", l, &format!("sends a packet of {n} bytes at {at}"))
    };
    large.map(told).collect()
}

#[cfg(test)]
mod tests {
    use super::super::made::*;
    use super::*;
    use rgroups_core::types::send::SendRefusal;

    fn found(h: &History) -> Vec<&'static str> {
        names(&check(h, &conditions()))
    }

    fn numbered(h: &mut History, seqnos: impl IntoIterator<Item = i64>) {
        for seqno in seqnos {
            push(h, A, EventKind::Trace(Trace::Multicast { seqno }));
        }
    }

    #[test]
    fn a_number_that_is_left_out_breaks_c12() {
        let mut h = together();
        numbered(&mut h, [1, 2]);
        assert!(found(&h).is_empty());
        numbered(&mut h, [4]);
        assert_eq!(found(&h), ["C12"]);
    }

    #[test]
    fn a_refused_message_that_is_delivered_breaks_c12() {
        let mut h = together();
        let m = send(&mut h, A, None);
        let refused = OpResult::Refused(SendRefusal::WouldBlock { by: vec![id(B)] });
        push(&mut h, A, EventKind::Resolved(m, refused));
        deliver(&mut h, B, m);
        assert_eq!(found(&h), ["C12"]);
    }

    #[test]
    fn traffic_in_the_quiet_phase_breaks_c13() {
        let mut h = together();
        phase(&mut h, Phase::Quiet);
        numbered(&mut h, [1]);
        phase(&mut h, Phase::End);
        assert_eq!(found(&h), ["C13"]);
    }

    #[test]
    fn too_many_repetitions_without_loss_break_c14_but_for_those_of_a_beginning() {
        let resent = |at: u64, seqno: i64, again: u32| {
            let mut h = together();
            numbered(&mut h, 1..=500);
            let (to, of) = (Some(id(B)), id(A));
            for _ in 0..again {
                let what = EventKind::Trace(Trace::Retransmitted { to, of, seqno });
                push_at(&mut h, Time(at * 1_000_000_000), Some(A), what);
            }
            phase(&mut h, Phase::End);
            found(&h)
        };
        assert!(resent(10, 7, 1).is_empty());
        assert_eq!(resent(10, 7, 2), ["C14"]);
        assert!(resent(1, 7, 2).is_empty());
        assert!(resent(10, 1, 2).is_empty());
    }

    #[test]
    fn c14_does_not_count_multicasts_sent_before_the_sender_knew_the_requester() {
        let resent = |seqno: i64| {
            let mut h = trio();
            install(&mut h, A, 1, A, &[A]);
            install(&mut h, B, 2, A, &[A, B]);
            numbered(&mut h, 1..=7);
            install(&mut h, A, 2, A, &[A, B]);
            numbered(&mut h, 8..=9);
            asks(&mut h, (5, 9), 4);
            for _ in 0..2 {
                let what = Trace::Retransmitted { to: Some(id(B)), of: id(A), seqno };
                push_at(&mut h, Time(10_000_000_000), Some(A), EventKind::Trace(what));
            }
            phase(&mut h, Phase::End);
            found(&h)
        };
        assert!(resent(7).is_empty());
        assert_eq!(resent(8), ["C14"]);
        assert_eq!(resent(4), ["C14"]);
    }

    fn asks(h: &mut History, range: (i64, i64), delivered: i64) {
        let (from, of, count) = (id(A), id(A), 1);
        let window = WindowKind::Multicast;
        let asked = Trace::XmitRequested { from, of, count, range, window, delivered };
        push(h, B, EventKind::Trace(asked));
    }

    #[test]
    fn a_request_for_what_was_never_sent_breaks_c15() {
        let mut h = together();
        numbered(&mut h, [1, 2]);
        asks(&mut h, (2, 2), 1);
        assert!(found(&h).is_empty());
        asks(&mut h, (2, 3), 1);
        assert_eq!(found(&h), ["C15"]);
    }

    #[test]
    fn a_request_for_what_was_delivered_breaks_c15() {
        let mut h = together();
        numbered(&mut h, [1, 2]);
        asks(&mut h, (2, 2), 2);
        assert_eq!(found(&h), ["C15"]);
    }

    #[test]
    fn a_request_in_vain_breaks_c15_where_nobody_failed() {
        let mut h = together();
        push(&mut h, A, EventKind::Unserved(1));
        assert_eq!(found(&h), ["C15"]);
        let mut h = together();
        push(&mut h, C, EventKind::Died { power_off: false });
        push(&mut h, A, EventKind::Unserved(1));
        assert!(found(&h).is_empty());
    }

    #[test]
    fn a_packet_that_is_too_large_breaks_c16() {
        let mut h = together();
        push(&mut h, A, EventKind::OversizedPacket(70_000));
        assert_eq!(found(&h), ["C16"]);
    }
}
