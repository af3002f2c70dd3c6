//! M3 and M4: what the transport keeps. One connection for each pair, and nothing of strangers.

use super::faults::by;
use super::{Violation, tally};
use crate::history::{EventKind, Fact, History};

/// Checks M3 and M4 in what was sampled at rest.
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    h.facts.iter().filter_map(|f| judge(h, f)).collect()
}

fn judge(h: &History, f: &Fact) -> Option<Violation> {
    match &f.what {
        EventKind::ConnectedTo(peers) => {
            tally::checked("M3", peers.len());
            let (_, twice) = peers.iter().enumerate().find(|(i, p)| peers[..*i].contains(p))?;
            Some(by(h, "M3", f.life?, &format!("has two connections to {}", h.name(*twice))))
        }
        EventKind::Knows(peers) => {
            tally::checked("M4", peers.len());
            let stranger = peers.iter().find(|m| h.life_of(**m).is_none())?;
            Some(by(h, "M4", f.life?, &format!("remembers {stranger}, who is not of this cluster")))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::made::*;
    use super::*;
    use crate::connections::Incarnation;

    #[test]
    fn a_second_connection_to_a_member_breaks_m3() {
        let mut h = together();
        push(&mut h, A, EventKind::ConnectedTo(vec![B, C]));
        assert_eq!(check(&h), []);
        push(&mut h, A, EventKind::ConnectedTo(vec![B, C, B]));
        assert_eq!(names(&check(&h)), ["M3"]);
    }

    #[test]
    fn an_address_of_another_cluster_breaks_m4() {
        let mut h = together();
        push(&mut h, A, EventKind::Knows(vec![id(B)]));
        assert_eq!(check(&h), []);
        push(&mut h, A, EventKind::Knows(vec![id(B), id(Incarnation(9))]));
        assert_eq!(names(&check(&h)), ["M4"]);
    }
}
