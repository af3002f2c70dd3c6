//! A member's recent views, with the reason for each removal.

use crate::{Address, Removal, View, ViewChange};
use rgroups_core::{Time, VecMap};
use std::collections::VecDeque;
use std::time::Duration;

/// The number of view changes that are kept.
const MAX_CHANGES: usize = 64;
/// The number of joined and of removed members that are kept for each change.
const MAX_LISTED: usize = 64;
/// A reason that no view has followed within this time is void, as after a false suspicion.
const REASON_LIFETIME: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(in crate::driver) struct History {
    view: Option<View>,
    changes: VecDeque<ViewChange>,
    /// The reasons for removals that no view has carried out yet.
    announced: VecMap<Address, (Removal, Time)>,
}

/// Returns whether this member knows of a fault behind the change.
fn is_fault(change: &ViewChange) -> bool {
    change.merged_groups > 0 || change.removed.iter().any(|(_, why)| why.by().is_some())
}

impl History {
    /// Records that `member` is about to be removed. Returns whether the reason is new.
    pub(in crate::driver) fn announce(&mut self, now: Time, member: Address, why: Removal) -> bool {
        self.announced.retain(|_, (_, at)| now.since(*at) < REASON_LIFETIME);
        let is_new = self.announced.get(&member).is_none_or(|(known, _)| match (known, &why) {
            // The earlier suspicion may have been false.
            (Removal::Suspected { .. }, Removal::Suspected { evidence: Some(_), .. }) => true,
            _ => why > *known,
        });
        if is_new {
            self.announced.insert(member, (why, now));
        }
        is_new
    }

    /// Returns the members that `next` removes although they have not asked to leave.
    pub(in crate::driver) fn lost_in(&self, next: &View) -> Vec<Address> {
        let mut lost = self.view.as_ref().map(|view| view.diff(next).left).unwrap_or_default();
        lost.retain(|member| !matches!(self.announced.get(member), Some((Removal::Left, _))));
        lost
    }

    pub(in crate::driver) fn install(
        &mut self,
        now: Time,
        unix_ms: u64,
        local: Address,
        view: &View,
    ) {
        self.announced.retain(|_, (_, at)| now.since(*at) < REASON_LIFETIME);
        let (mut joined, left) = match self.view.replace(view.clone()).map(|old| old.diff(view)) {
            Some(diff) => (diff.joined, diff.left),
            None => (vec![local], Vec::new()),
        };
        joined.truncate(MAX_LISTED);
        let reason = |m| (m, self.announced.remove(&m).map_or(Removal::Unknown, |(why, _)| why));
        self.changes.push_back(ViewChange {
            view: view.id(),
            unix_ms,
            size: view.members().len() as u32,
            merged_groups: view.subgroups().len() as u32,
            joined,
            removed: left.into_iter().take(MAX_LISTED).map(reason).collect(),
        });
        if self.changes.len() > MAX_CHANGES {
            // Short-lived members must not displace the record of faults.
            let mut older = self.changes.iter().take(MAX_CHANGES / 2);
            self.changes.remove(older.position(|change| !is_fault(change)).unwrap_or(0));
        }
    }

    pub(in crate::driver) fn changes(&self) -> impl Iterator<Item = &ViewChange> {
        self.changes.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn install(history: &mut History, now: Time, id: u64, members: &[u128]) {
        let members: Vec<_> = members.iter().map(|m| Address::from_bits(*m).0).collect();
        let view = View::from_core(&rgroups_core::View::new(id, members[0], members));
        history.install(now, 0, Address::from_bits(1), &view);
    }

    #[test]
    fn faults_outlive_routine_changes() {
        let (mut history, by) = (History::default(), Address::from_bits(1));
        install(&mut history, Time::ZERO, 0, &[1, 2]);
        history.announce(Time::ZERO, Address::from_bits(2), Removal::Excluded { by });
        (1..500).for_each(|id| install(&mut history, Time::ZERO, id, &[1, 2 + u128::from(id)]));
        let ids: Vec<u64> = history.changes().map(|change| change.view.id).collect();
        assert_eq!((ids.len(), ids[0], ids.last()), (MAX_CHANGES, 1, Some(&499)));
    }

    #[test]
    fn old_suspicion_does_not_explain_a_later_removal() {
        let (mut history, by) = (History::default(), Address::from_bits(1));
        let member = Address::from_bits(2);
        install(&mut history, Time::ZERO, 0, &[1, 2]);
        history.announce(Time::ZERO, member, Removal::Suspected { by, evidence: None });
        install(&mut history, Time::ZERO + REASON_LIFETIME, 1, &[1]);
        assert_eq!(history.changes().last().unwrap().removed, [(member, Removal::Unknown)]);
    }
}
