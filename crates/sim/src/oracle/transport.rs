//! Checks the state of the transport: one connection per pair of members (M3), and no state for
//! foreign traffic (M4).

use super::faults::member_violation;
use super::{Violation, tally};
use crate::history::{EventKind, History, HistoryEntry};

/// Checks the samples taken after faults and sends have ended for duplicate connections (M3) and
/// for addresses that belong to no process of the run (M4).
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    h.entries.iter().filter_map(|f| check_sample(h, f)).collect()
}

fn check_sample(h: &History, f: &HistoryEntry) -> Option<Violation> {
    match &f.event {
        EventKind::ConnectedTo(peers) => {
            tally::checked("M3", peers.len());
            let (_, duplicate) = peers.iter().enumerate().find(|(i, p)| peers[..*i].contains(p))?;
            Some(member_violation(
                h,
                "M3",
                f.incarnation?,
                &format!("has two connections to {}", h.name(*duplicate)),
            ))
        }
        EventKind::KnownPeers(peers) => {
            tally::checked("M4", peers.len());
            let foreign = peers.iter().find(|m| h.incarnation_of(**m).is_none())?;
            Some(member_violation(
                h,
                "M4",
                f.incarnation?,
                &format!("keeps state for the foreign address {foreign}"),
            ))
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
    fn duplicate_connection_violates_m3() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::ConnectedTo(vec![B, C]));
        assert_eq!(check(&h), []);
        push(&mut h, A, EventKind::ConnectedTo(vec![B, C, B]));
        assert_eq!(names(&check(&h)), ["M3"]);
    }

    #[test]
    fn foreign_address_violates_m4() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::KnownPeers(vec![id(B)]));
        assert_eq!(check(&h), []);
        push(&mut h, A, EventKind::KnownPeers(vec![id(B), id(Incarnation(9))]));
        assert_eq!(names(&check(&h)), ["M4"]);
    }
}
