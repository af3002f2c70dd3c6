//! Checks the state of the transport: one connection per pair of members, and no state for foreign
//! traffic.
//!
//! Both checks read samples taken at rest. An address counts as foreign if it belongs to no process
//! of the run.

use super::faults::member_violation;
use super::{Invariant, Violation, tally};
use crate::history::{EventKind, History, HistoryEntry};

/// Checks the samples taken after faults and sends have ended for duplicate connections and for
/// addresses that belong to no process of the run.
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    h.entries.iter().filter_map(|f| check_sample(h, f)).collect()
}

/// The most datagram bytes that may be sent per payload byte delivered.
const MAX_AMPLIFICATION: f64 = 1.25;

/// Checks that `wire_bytes` of datagrams are justified by the delivered messages. A multicast
/// counts once on both sides. The bound applies to bulk transfers of messages of about 1 kB or
/// more, with at most 1 % random loss.
#[must_use]
pub fn check_amplification(h: &History, wire_bytes: u64) -> Option<Violation> {
    let delivered = h.entries.iter().filter_map(|f| match f.event {
        EventKind::Delivered { message, .. } => Some(message.0 as usize)
            .filter(|index| f.incarnation != Some(h.messages[*index].sender)),
        _ => None,
    });
    let delivered: std::collections::BTreeSet<usize> = delivered.collect();
    let payload: u64 = delivered.into_iter().map(|index| h.messages[index].size as u64).sum();
    tally::checked(Invariant::BoundedOverhead, 1);
    (wire_bytes as f64 > MAX_AMPLIFICATION * payload as f64).then(|| {
        let text = format!("{wire_bytes} bytes were sent to deliver {payload} bytes");
        Violation::new(Invariant::BoundedOverhead, text)
    })
}

fn check_sample(h: &History, f: &HistoryEntry) -> Option<Violation> {
    match &f.event {
        EventKind::ConnectedTo(peers) => {
            tally::checked(Invariant::SingleConnection, peers.len());
            let (_, duplicate) = peers.iter().enumerate().find(|(i, p)| peers[..*i].contains(p))?;
            let text = format!("has two connections to {}", h.name(*duplicate));
            Some(member_violation(h, Invariant::SingleConnection, f.incarnation?, &text))
        }
        EventKind::KnownPeers(peers) => {
            tally::checked(Invariant::NoForeignState, peers.len());
            let foreign = peers.iter().find(|m| h.incarnation_of(**m).is_none())?;
            let text = format!("keeps state for the foreign address {foreign}");
            Some(member_violation(h, Invariant::NoForeignState, f.incarnation?, &text))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::connections::Incarnation;

    #[test]
    fn duplicate_connection_violates_single_connection() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::ConnectedTo(vec![B, C]));
        assert_eq!(check(&h), []);
        push(&mut h, A, EventKind::ConnectedTo(vec![B, C, B]));
        assert_eq!(names(&check(&h)), [Invariant::SingleConnection]);
    }

    #[test]
    fn excess_traffic_violates_bounded_overhead() {
        let mut c =
            crate::Cluster::new(crate::Settings::new(1, rgroups_core::plan::StackPlan::udp()));
        c.form(&["A", "B", "C"]);
        c.send("A", &crate::Outgoing::new(None, 10_000));
        c.run_for(rgroups_core::Duration::from_secs(1));
        assert_eq!(check_amplification(c.history(), 12_000), None);
        assert_eq!(
            check_amplification(c.history(), 13_000).map(|v| v.invariant),
            Some(Invariant::BoundedOverhead)
        );
    }

    #[test]
    fn foreign_address_violates_no_foreign_state() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::KnownPeers(vec![id(B)]));
        assert_eq!(check(&h), []);
        push(&mut h, A, EventKind::KnownPeers(vec![id(B), id(Incarnation(9))]));
        assert_eq!(names(&check(&h)), [Invariant::NoForeignState]);
    }
}
