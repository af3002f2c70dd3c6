//! Checks network traffic.
//!
//! Seqnos have no gaps, an idle group is quiet, retransmissions are few, only available messages
//! are requested, and no packet exceeds the maximum size.
//!
//! Control traffic and `NO_FC` messages ignore flow control, so a NAKACK4 receiver may drop them as
//! beyond its window (`OverLimit`).

use super::faults::{Faults, member_violation};
use super::transfers::Transfers;
use super::{Conditions, Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId, Phase};
use crate::marks::SimMark;
use rgroups_core::stack::app::OpResult;
use rgroups_core::stack::query::WindowKind;
use rgroups_core::{DropReason, Duration, Time, Trace, Uuid, VecMap, View};
use std::collections::{BTreeMap, BTreeSet};

/// Checks seqnos, idle traffic, the number of retransmissions, retransmission requests and packet
/// sizes.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let mut found = seqno_gaps(h);
    found.extend(traffic_while_idle(h));
    found.extend(retransmissions(h, c));
    found.extend(requests(h));
    found.extend(unavailable_requests(h, c));
    found.extend(packets(h));
    found
}

/// [`Invariant::CleanRefusal`]: a refused message uses no seqno, so a sender's seqnos have no gaps.
/// A refused message is never delivered.
fn seqno_gaps(h: &History) -> Vec<Violation> {
    let mut last: BTreeMap<(Incarnation, Option<Uuid>), i64> = BTreeMap::new();
    let mut refused: BTreeSet<MessageId> = BTreeSet::new();
    let mut found = Vec::new();
    for f in &h.entries {
        let Some(incarnation) = f.incarnation else { continue };
        let (to, seqno) = match &f.event {
            EventKind::Trace(Trace::Multicast { seqno }) => (None, *seqno),
            EventKind::Trace(Trace::Unicast { to, seqno }) => (Some(*to), *seqno),
            EventKind::Resolved(m, OpResult::Refused(_)) => {
                refused.insert(*m);
                continue;
            }
            EventKind::Delivered { message, .. } if refused.contains(message) => {
                let text = format!("delivered #{}, which was refused", message.0);
                found.push(member_violation(h, Invariant::CleanRefusal, incarnation, &text));
                continue;
            }
            _ => continue,
        };
        let before = last.insert((incarnation, to), seqno).unwrap_or(0);
        // A new unicast connection starts at seqno 1.
        let new_connection = to.is_some() && seqno == 1;
        if tally::violates(Invariant::CleanRefusal, seqno == before + 1 || new_connection, None) {
            let text = format!("sent seqno {seqno} after {before} to {}", destination(h, to));
            found.push(member_violation(h, Invariant::CleanRefusal, incarnation, &text));
        }
    }
    found
}

fn destination(h: &History, to: Option<Uuid>) -> String {
    to.map_or_else(|| "all".to_owned(), |to| h.name_of(to))
}

/// [`Invariant::Quiescence`]: while applications send nothing and no packets are lost, there are no
/// data messages and no requests.
fn traffic_while_idle(h: &History) -> Vec<Violation> {
    let (Some(start), Some(end)) = (h.phase(Phase::Quiet), h.phase(Phase::End)) else {
        return Vec::new();
    };
    tally::checked(Invariant::Quiescence, 1);
    let activities = h.entries[start..end].iter().filter_map(|f| match (&f.event, f.incarnation) {
        (EventKind::Trace(t), Some(incarnation)) => {
            let activity = match t {
                Trace::Multicast { .. } | Trace::Unicast { .. } => "sent a message",
                Trace::XmitRequested { .. } => "requested a retransmission",
                Trace::Retransmitted { .. } => "retransmitted a message",
                Trace::CreditRequested { .. } => "requested credit",
                _ => return None,
            };
            Some((incarnation, f.at, activity))
        }
        _ => None,
    });
    activities
        .map(|(incarnation, at, activity)| {
            let text = format!("{activity} at {at}, in the quiet phase");
            member_violation(h, Invariant::Quiescence, incarnation, &text)
        })
        .collect()
}

/// [`Invariant::BoundedResends`]: few messages are retransmitted.
///
/// If loss is the only fault, the whole run counts. Otherwise the count starts at convergence, and
/// excludes earlier messages, which may need repair. It also excludes:
/// - The first message of a connection, which is requested at once if it was overtaken.
/// - Messages that were in flight when their receiver joined, which are requested at once too.
/// - Messages to a non-member, which are retransmitted until the sender gives up.
fn retransmissions(h: &History, c: &Conditions) -> Option<Violation> {
    let undisturbed = Faults::of(h).spans().is_empty();
    let (from, loss) = match undisturbed {
        true => (0, c.loss),
        false => (h.phase(Phase::Converged)?, 0.0),
    };
    let until = h.phase(Phase::End)?;
    let mut current: VecMap<Incarnation, &View> = VecMap::new();
    let mut joined: VecMap<Uuid, Time> = VecMap::new();
    let mut before: BTreeMap<(Uuid, Option<Uuid>), i64> = BTreeMap::new();
    let (mut transmissions, mut retransmitted) = (0, 0);
    let transfers = Transfers::of(h);
    let mut slow_readers: BTreeSet<Incarnation> = BTreeSet::new();
    let mut pending_syncs: VecMap<Incarnation, BTreeSet<MessageId>> = VecMap::new();
    let mut last_control: VecMap<Uuid, Time> = VecMap::new();
    // Senders whose NO_FC or control messages have overrun the NAKACK4 window of a receiver.
    let mut overran: BTreeSet<Uuid> = BTreeSet::new();
    let mut pre_join = PreJoinMulticasts::default();
    let counted = |exempt: bool| {
        u64::from(tally::violates(
            Invariant::BoundedResends,
            false,
            exempt.then_some(Exemption::RedundantRetransmissions),
        ))
    };
    for (i, f) in h.entries[..until].iter().enumerate() {
        let Some(incarnation) = f.incarnation else { continue };
        let has_joined = |m: &Uuid| joined.get(m).is_some_and(|at| f.at.since(*at) > JOIN_GRACE);
        let is_member = |m: &Uuid| current.get(&incarnation).is_some_and(|v| v.contains(*m));
        pre_join.observe(h.id(incarnation), &f.event);
        match &f.event {
            EventKind::View(v) => {
                current.insert(incarnation, v);
                joined.entry(h.id(incarnation)).or_insert(f.at);
            }
            EventKind::ConsumptionRate(Some(_)) => drop(slow_readers.insert(incarnation)),
            EventKind::ConsumptionRate(None) | EventKind::Died { .. } | EventKind::Left { .. } => {
                slow_readers.remove(&incarnation);
            }
            EventKind::Sent(m) if h.message(*m).sync.is_some() => {
                pending_syncs.entry(incarnation).or_default().insert(*m);
            }
            EventKind::Resolved(m, _) => {
                pending_syncs.entry(incarnation).or_default().remove(m);
            }
            EventKind::Trace(Trace::Control { to: None, .. }) => {
                last_control.insert(h.id(incarnation), f.at);
            }
            EventKind::Trace(Trace::Dropped { why: DropReason::OverLimit, from: Some(sender) })
                if c.windows.is_some()
                    && (h.no_fc_bytes(*sender) > 0
                        || last_control
                            .get(sender)
                            .is_some_and(|at| f.at.since(*at) < JOIN_GRACE)) =>
            {
                overran.insert(*sender);
            }
            EventKind::Trace(Trace::Retransmitted { of, .. }) if overran.contains(of) => {
                SimMark::RetransmissionAfterOverrun.reach_if(i >= from);
                retransmitted += counted(true);
            }
            EventKind::Trace(Trace::Multicast { seqno }) if i < from => {
                before.insert((h.id(incarnation), None), *seqno);
            }
            EventKind::Trace(Trace::Unicast { to, seqno }) if i < from => {
                before.insert((h.id(incarnation), Some(*to)), *seqno);
            }
            EventKind::Trace(Trace::Retransmitted { .. }) if i < from => {
                retransmitted += counted(true)
            }
            EventKind::Trace(_) if i < from => {}
            EventKind::Trace(Trace::Multicast { .. }) => {
                transmissions += current.get(&incarnation).map_or(0, |v| v.members.len() - 1);
            }
            EventKind::Trace(Trace::Unicast { .. }) => transmissions += 1,
            EventKind::Trace(Trace::Retransmitted { to, of, seqno })
                if pre_join.was_requested(*of, *seqno, *to) =>
            {
                SimMark::RetransmissionLongAfterJoin.reach_if(joined.keys().all(has_joined));
                retransmitted += counted(true);
            }
            EventKind::Trace(Trace::Retransmitted { to: Some(to), of, seqno }) => {
                let begins = *seqno == 1 || !has_joined(to) || !is_member(to);
                // A synchronous send is retransmitted until it is acknowledged. Retransmissions are
                // therefore exempt while a state transfer or a slow reader delays the
                // acknowledgement.
                let is_waiting = pending_syncs.get(&incarnation).is_some_and(|s| !s.is_empty());
                let held = SimMark::RetransmissionForSlowReader
                    .reach_if(is_waiting && !slow_readers.is_empty())
                    || h.incarnation_of(*to).is_some_and(|to| transfers.is_fetching(to, i..i + 1));
                SimMark::RetransmissionDuringFetch
                    .reach_if(held && is_waiting && !begins && slow_readers.is_empty());
                retransmitted +=
                    counted(begins || held || is_older(&before, *of, Some(*to), *seqno));
            }
            EventKind::Trace(Trace::Retransmitted { to: None, of, seqno }) => {
                let begins = !joined.keys().all(has_joined);
                retransmitted += counted(begins || is_older(&before, *of, None, *seqno));
            }
            _ => {}
        }
    }
    tally::checked(Invariant::BoundedResends, transmissions);
    // With few messages the allowed share is below one, so always allow one retransmission.
    let limit =
        ((3.0 * loss + 0.001) * transmissions as f64 + 3.0 * c.dropped_by_path as f64).max(1.0);
    (retransmitted as f64 > limit).then(|| {
        let text = format!(
            "{retransmitted} retransmissions for {transmissions} transmissions, limit {limit:.1}"
        );
        Violation::new(Invariant::BoundedResends, text)
    })
}

/// Tracks multicasts that were sent before the sender's view contained the member that requests
/// them. They were never addressed to that member, which may notice the gap long after it has
/// joined.
#[derive(Default)]
struct PreJoinMulticasts {
    /// The last sequence number of each sender.
    last: VecMap<Uuid, i64>,
    /// By sender and member: the sender's last sequence number before it had a view with the
    /// member.
    unaddressed: BTreeMap<(Uuid, Uuid), i64>,
    /// The members that have requested each such multicast.
    requested: BTreeMap<(Uuid, i64), BTreeSet<Uuid>>,
}

impl PreJoinMulticasts {
    fn observe(&mut self, at: Uuid, event: &EventKind) {
        match event {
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

    /// Returns whether a retransmission, to one member or to all, responds to a request for such a
    /// multicast.
    fn was_requested(&self, of: Uuid, seqno: i64, to: Option<Uuid>) -> bool {
        self.requested.get(&(of, seqno)).is_some_and(|by| to.is_none_or(|m| by.contains(&m)))
    }
}

/// Returns whether `seqno` was used before the period in which retransmissions are counted. The
/// trace does not show whether a retransmission to one member is of a unicast or a multicast, so
/// both are considered.
fn is_older(
    before: &BTreeMap<(Uuid, Option<Uuid>), i64>,
    of: Uuid,
    to: Option<Uuid>,
    seqno: i64,
) -> bool {
    let used = [before.get(&(of, None)), before.get(&(of, to))];
    used.into_iter().flatten().any(|last| seqno <= *last)
}

/// The time after its first view for which a member counts as newly joined.
const JOIN_GRACE: Duration = Duration::from_secs(1);

/// [`Invariant::ValidNaks`]: a retransmission request names only seqnos that were sent and are
/// missing.
fn requests(h: &History) -> Vec<Violation> {
    // The highest seqno sent, by sender and, for unicasts, by receiver.
    let mut highest: BTreeMap<(Uuid, Option<Uuid>), i64> = BTreeMap::new();
    let mut found = Vec::new();
    for f in &h.entries {
        let (Some(incarnation), EventKind::Trace(t)) = (f.incarnation, &f.event) else { continue };
        match t {
            Trace::Multicast { seqno } => {
                highest.insert((h.id(incarnation), None), *seqno);
            }
            Trace::Unicast { to, seqno } => {
                let top = highest.entry((h.id(incarnation), Some(*to))).or_default();
                *top = (*top).max(*seqno);
            }
            Trace::XmitRequested { of, range: (first, last), window, delivered, .. } => {
                let to = match window {
                    WindowKind::Multicast => None,
                    WindowKind::UnicastSend | WindowKind::UnicastReceive => Some(h.id(incarnation)),
                };
                let sent = highest.get(&(*of, to)).copied().unwrap_or_default();
                if tally::violates(Invariant::ValidNaks, first > delivered && *last <= sent, None) {
                    let text = format!(
                        "at {} requested seqnos {first}-{last} of {} \
                         (highest delivered {delivered}, highest sent {sent})",
                        f.at,
                        h.name_of(*of)
                    );
                    found.push(member_violation(h, Invariant::ValidNaks, incarnation, &text));
                }
            }
            _ => {}
        }
    }
    found
}

/// [`Invariant::ValidNaks`]: without faults, no member receives a request for a message that it
/// does not have. A network that drops, duplicates or delays packets may deliver a request after
/// the message was purged.
fn unavailable_requests(h: &History, c: &Conditions) -> Vec<Violation> {
    let faulty = !Faults::of(h).spans().is_empty() || c.loss > 0.0 || c.duplication;
    let exemption = faulty.then_some(Exemption::RedundantRetransmissions);
    let asked = h.entries.iter().filter_map(|f| match f.event {
        EventKind::SeqnosNotFound(n)
            if tally::violates(Invariant::ValidNaks, n == 0, exemption) =>
        {
            Some((f.incarnation?, n))
        }
        _ => None,
    });
    asked
        .map(|(process, n)| {
            let text = format!("was asked for {n} unavailable seqnos");
            member_violation(h, Invariant::ValidNaks, process, &text)
        })
        .collect()
}

/// [`Invariant::PacketSize`]: no packet exceeds the maximum size.
fn packets(h: &History) -> Vec<Violation> {
    tally::checked(Invariant::PacketSize, h.incarnations.len());
    let large = h.entries.iter().filter_map(|f| match f.event {
        EventKind::OversizedPacket(n) => Some((f.incarnation?, n, f.at)),
        _ => None,
    });
    let describe = |(process, n, at): (Incarnation, usize, Time)| {
        let text = format!("sent an oversized packet of {n} bytes at {at}");
        member_violation(h, Invariant::PacketSize, process, &text)
    };
    large.map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::oracle::WindowCapacity;
    use rgroups_core::types::send::SendRefusal;

    fn found(h: &History) -> Vec<Invariant> {
        names(&check(h, &conditions()))
    }

    fn send_seqnos(h: &mut History, seqnos: impl IntoIterator<Item = i64>) {
        for seqno in seqnos {
            push(h, A, EventKind::Trace(Trace::Multicast { seqno }));
        }
    }

    #[test]
    fn skipped_seqno_violates_clean_refusal() {
        let mut h = three_members_in_one_view();
        send_seqnos(&mut h, [1, 2]);
        assert!(found(&h).is_empty());
        send_seqnos(&mut h, [4]);
        assert_eq!(found(&h), [Invariant::CleanRefusal]);
    }

    #[test]
    fn removed_member_continues_its_seqnos() {
        let mut h = three_members_in_one_view();
        send_seqnos(&mut h, [1, 2]);
        push(&mut h, A, EventKind::Rejoining("removed".into()));
        send_seqnos(&mut h, [3]);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn delivery_of_refused_message_violates_clean_refusal() {
        let mut h = three_members_in_one_view();
        let m = send(&mut h, A, None);
        let refused = OpResult::Refused(SendRefusal::WouldBlock { by: vec![id(B)] });
        push(&mut h, A, EventKind::Resolved(m, refused));
        deliver(&mut h, B, m);
        assert_eq!(found(&h), [Invariant::CleanRefusal]);
    }

    #[test]
    fn traffic_in_quiet_phase_violates_quiescence() {
        let mut h = three_members_in_one_view();
        phase(&mut h, Phase::Quiet);
        send_seqnos(&mut h, [1]);
        phase(&mut h, Phase::End);
        assert_eq!(found(&h), [Invariant::Quiescence]);
    }

    #[test]
    fn excess_retransmissions_after_startup_violate_bounded_resends() {
        let resent = |at: u64, seqno: i64, retransmitted: u32| {
            let mut h = three_members_in_one_view();
            send_seqnos(&mut h, 1..=500);
            let (to, of) = (Some(id(B)), id(A));
            for _ in 0..retransmitted {
                let event = EventKind::Trace(Trace::Retransmitted { to, of, seqno });
                push_at(&mut h, Time(at * 1_000_000_000), Some(A), event);
            }
            phase(&mut h, Phase::End);
            found(&h)
        };
        assert!(resent(10, 7, 1).is_empty());
        assert_eq!(resent(10, 7, 2), [Invariant::BoundedResends]);
        assert!(resent(1, 7, 2).is_empty());
        assert!(resent(10, 1, 2).is_empty());
    }

    #[test]
    fn retransmissions_of_pre_join_multicasts_are_exempt() {
        let resent = |seqno: i64| {
            let mut h = three_started_nodes();
            install(&mut h, A, 1, A, &[A]);
            install(&mut h, B, 2, A, &[A, B]);
            send_seqnos(&mut h, 1..=7);
            install(&mut h, A, 2, A, &[A, B]);
            send_seqnos(&mut h, 8..=9);
            request_range(&mut h, (5, 9), 4);
            for _ in 0..2 {
                let event = Trace::Retransmitted { to: Some(id(B)), of: id(A), seqno };
                push_at(&mut h, Time(10_000_000_000), Some(A), EventKind::Trace(event));
            }
            phase(&mut h, Phase::End);
            found(&h)
        };
        assert!(resent(7).is_empty());
        assert_eq!(resent(8), [Invariant::BoundedResends]);
        assert_eq!(resent(4), [Invariant::BoundedResends]);
    }

    #[test]
    fn retransmissions_after_a_control_burst_are_exempt() {
        let dropped_after = |delay: Duration| {
            let mut h = three_members_in_one_view();
            send_seqnos(&mut h, 1..=9);
            let burst = Time::ZERO + Duration::from_secs(10);
            let control = Trace::Control { to: None, bytes: 100 };
            push_at(&mut h, burst, Some(A), EventKind::Trace(control));
            let dropped = Trace::Dropped { why: DropReason::OverLimit, from: Some(id(A)) };
            push_at(&mut h, burst + delay, Some(B), EventKind::Trace(dropped));
            for _ in 0..2 {
                let event = Trace::Retransmitted { to: Some(id(B)), of: id(A), seqno: 9 };
                push(&mut h, A, EventKind::Trace(event));
            }
            phase(&mut h, Phase::End);
            let windows = Some(WindowCapacity { messages: 8, bytes: 1_000 });
            names(&check(&h, &Conditions { windows, ..conditions() }))
        };
        assert!(dropped_after(JOIN_GRACE - Duration::from_millis(1)).is_empty());
        assert_eq!(dropped_after(JOIN_GRACE), [Invariant::BoundedResends]);
    }

    fn request_range(h: &mut History, range: (i64, i64), delivered: i64) {
        let (from, of, count) = (id(A), id(A), 1);
        let window = WindowKind::Multicast;
        let asked = Trace::XmitRequested { from, of, count, range, window, delivered };
        push(h, B, EventKind::Trace(asked));
    }

    #[test]
    fn request_for_unsent_seqno_violates_valid_naks() {
        let mut h = three_members_in_one_view();
        send_seqnos(&mut h, [1, 2]);
        request_range(&mut h, (2, 2), 1);
        assert!(found(&h).is_empty());
        request_range(&mut h, (2, 3), 1);
        assert_eq!(found(&h), [Invariant::ValidNaks]);
    }

    #[test]
    fn request_for_delivered_seqno_violates_valid_naks() {
        let mut h = three_members_in_one_view();
        send_seqnos(&mut h, [1, 2]);
        request_range(&mut h, (2, 2), 2);
        assert_eq!(found(&h), [Invariant::ValidNaks]);
    }

    #[test]
    fn unavailable_seqno_without_faults_violates_valid_naks() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::SeqnosNotFound(1));
        assert_eq!(found(&h), [Invariant::ValidNaks]);
        let mut h = three_members_in_one_view();
        push(&mut h, C, EventKind::Died { power_off: false });
        push(&mut h, A, EventKind::SeqnosNotFound(1));
        assert!(found(&h).is_empty());
    }

    #[test]
    fn oversized_packet_violates_packet_size() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::OversizedPacket(70_000));
        assert_eq!(found(&h), [Invariant::PacketSize]);
    }
}
