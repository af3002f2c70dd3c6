//! Selects the surviving replica in each view.
//!
//! Every member multicasts two announcements in total order. [`Announcement::Ready`] follows all
//! messages that the member sent before the view. The last of these announcements is delivered at
//! the same position at all members. At that position, each member computes the [`Summary`] of its
//! replica and announces it. All members receive the same summaries and therefore make the same
//! [`SurvivingReplica`].
//!
//! A *replica* is one member's copy of the map. The *surviving* replica is the one that all members
//! adopt, and its *holders* are the members that already have it. A replica is *in sync* in a view
//! once it is known to be the surviving one. Replicas are of the same *lineage* if their
//! `last_primary_view` is equal. The *primary* view is the only view of a partitioned group that
//! may act, as decided by the optional PRIMARY protocol.

use crate::wire::{Method, MethodCall, Value};
use crate::{Uuid, View, ViewId};
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Reverse;

/// The method number of an [`Announcement`]. The methods of `ReplicatedHashMap` end at 8.
pub(super) const COMPARE: i16 = crate::services::rpc::CONTROL_METHOD;

/// A member's summary of its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Summary {
    /// The number of the last primary view in which this replica, or the one that it was copied
    /// from, was in sync, plus one. 0 if there is none. The replica with the highest value is
    /// preferred.
    pub(super) last_primary_view: u64,
    /// Whether this replica gives way to others of the same lineage, because the member was
    /// excluded, or was in a partition whose replica a merge discards.
    pub(super) is_stale: bool,
    /// The hash of the replica's entries.
    pub(super) fingerprint: u64,
}

/// A member's announcement in a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Announcement {
    Ready,
    Summary(Summary),
}

impl Announcement {
    pub(super) fn to_call(self, view: ViewId) -> MethodCall {
        let mut numbers = vec![view.id, view.creator.msb, view.creator.lsb];
        if let Announcement::Summary(m) = self {
            numbers.extend([m.last_primary_view, u64::from(m.is_stale), m.fingerprint]);
        }
        let args = numbers.into_iter().map(|n| Value::Long(n.cast_signed())).collect();
        MethodCall { method: Method::Numbered(COMPARE), args }
    }

    pub(super) fn of_call(args: &[Value]) -> Option<(ViewId, Announcement)> {
        let number = |v: &Value| match v {
            Value::Long(n) => Some(n.cast_unsigned()),
            _ => None,
        };
        let numbers: Vec<u64> = args.iter().map(number).collect::<Option<_>>()?;
        let (&[id, msb, lsb], rest) = numbers.split_first_chunk()?;
        let announcement = match *rest {
            [] => Announcement::Ready,
            [last_primary_view, flag, fingerprint] => Announcement::Summary(Summary {
                last_primary_view,
                is_stale: flag != 0,
                fingerprint,
            }),
            _ => return None,
        };
        Some((ViewId { id, creator: Uuid::new(msb, lsb) }, announcement))
    }
}

/// The surviving replica.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SurvivingReplica {
    pub(super) last_primary_view: u64,
    /// The members that have it, in view order.
    pub(super) holders: Vec<Uuid>,
}

/// The latest announcement of each member. Without virtual synchrony, it may belong to a view that
/// is not installed here yet.
#[derive(Debug, Default)]
pub(super) struct Announcements(BTreeMap<Uuid, (ViewId, Announcement)>);

impl Announcements {
    pub(super) fn record(&mut self, from: Uuid, view: ViewId, announcement: Announcement) {
        self.0.insert(from, (view, announcement));
    }

    pub(super) fn remove_departed(&mut self, view: &View) {
        self.0.retain(|m, _| view.contains(*m));
    }

    fn of(&self, member: Uuid, view: &View) -> Option<Announcement> {
        self.0.get(&member).filter(|(id, _)| *id == view.id).map(|(_, announcement)| *announcement)
    }

    /// Returns the members that have made no announcement in `view`.
    pub(super) fn not_announced(&self, view: &View) -> Vec<Uuid> {
        view.members.iter().copied().filter(|m| self.of(*m, view).is_none()).collect()
    }

    /// Selects the surviving replica, once all summaries have arrived.
    ///
    /// The replica with the highest `last_primary_view` wins. Ties go to a replica whose `is_stale` is not set,
    /// then to the replica that most members have, and finally to that of the member that is first
    /// in the view.
    pub(super) fn choice(&self, view: &View) -> Option<SurvivingReplica> {
        let summary = |m: &Uuid| match self.of(*m, view)? {
            Announcement::Summary(summary) => Some((*m, summary)),
            Announcement::Ready => None,
        };
        let summaries: Vec<(Uuid, Summary)> =
            view.members.iter().map(summary).collect::<Option<_>>()?;
        let holders =
            |of: Summary| summaries.iter().filter(move |(_, m)| m.fingerprint == of.fingerprint);
        let rank =
            |m: Summary| (Reverse(m.last_primary_view), m.is_stale, Reverse(holders(m).count()));
        let (_, best) = *summaries.iter().min_by_key(|(_, m)| rank(*m))?;
        Some(SurvivingReplica {
            last_primary_view: best.last_primary_view,
            holders: holders(best).map(|(m, _)| *m).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::id;

    fn chosen(summaries: [(u64, bool, u64); 3]) -> Vec<Uuid> {
        let view = View::new(9, id(1), [id(1), id(2), id(3)]);
        let mut announcements = Announcements::default();
        for (m, (last_primary_view, is_stale, fingerprint)) in view.members.iter().zip(summaries) {
            assert_eq!(announcements.choice(&view), None);
            announcements.record(
                *m,
                view.id,
                Announcement::Summary(Summary { last_primary_view, is_stale, fingerprint }),
            );
        }
        announcements.choice(&view).expect("all summaries have arrived").holders
    }

    #[test]
    fn surviving_replica_criteria_apply_in_order() {
        assert_eq!(chosen([(3, false, 1), (3, false, 1), (4, true, 2)]), [id(3)]);
        assert_eq!(chosen([(3, true, 1), (3, true, 1), (3, false, 2)]), [id(3)]);
        assert_eq!(chosen([(3, false, 1), (3, false, 2), (3, false, 2)]), [id(2), id(3)]);
        assert_eq!(chosen([(3, false, 1), (3, false, 2), (3, false, 3)]), [id(1)]);
    }

    #[test]
    fn announcement_has_three_or_six_arguments() {
        let view = ViewId { id: 7, creator: Uuid::new(1, 2) };
        let summary = Announcement::Summary(Summary {
            last_primary_view: 5,
            is_stale: true,
            fingerprint: u64::MAX,
        });
        let args = summary.to_call(view).args;
        assert_eq!(args, [7, 1, 2, 5, 1, -1].map(Value::Long));
        let read = |n| Announcement::of_call(&args[..n]);
        assert_eq!((read(3), read(6)), (Some((view, Announcement::Ready)), Some((view, summary))));
        assert_eq!([0, 1, 2, 4, 5].map(read), [None; 5]);
    }
}
