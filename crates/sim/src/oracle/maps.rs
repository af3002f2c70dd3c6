//! Checks that every member responds to the changes of a JGroups-compatible map once the group has
//! converged. The entries are not checked, because faults can leave replicas different.

use super::objects::Availability;
use super::{Invariant, Violation};
use crate::history::{EventKind, History, MapChangeResult, MapHistoryEvent};
use std::collections::BTreeMap;

/// Checks the changes that began after convergence.
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    let availability = Availability::of(h);
    let mut started = BTreeMap::new();
    let mut found = Vec::new();
    for entry in &h.entries {
        let (EventKind::Map(event), Some(by)) = (&entry.event, entry.incarnation) else { continue };
        match event {
            MapHistoryEvent::ChangeStarted(id, _) => {
                started.insert(id, entry.at);
            }
            MapHistoryEvent::ChangeReceived(..) => {}
            MapHistoryEvent::ChangeEnded(id, result) => {
                if availability.violates(
                    Invariant::RpcExecution,
                    started[id],
                    *result != MapChangeResult::Unanswered,
                ) {
                    let text =
                        format!("{} failed to make change {id} after convergence", h.name(by));
                    found.push(Violation::new(Invariant::RpcExecution, text));
                }
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::history::Phase;
    use rgroups_core::services::map::Change;

    #[test]
    fn map_must_be_available_after_convergence() {
        for converged in [true, false] {
            let mut h = three_members_in_one_view();
            if converged {
                phase(&mut h, Phase::Converged);
            }
            push(&mut h, A, EventKind::Map(MapHistoryEvent::ChangeStarted(1, Change::Clear)));
            let ended = MapHistoryEvent::ChangeEnded(1, MapChangeResult::Unanswered);
            push(&mut h, A, EventKind::Map(ended));
            assert_eq!(
                names(&check(&h)),
                if converged { vec![Invariant::RpcExecution] } else { vec![] }
            );
        }
    }
}
