//! Deduplicates requests, so that each is executed at most once.
//!
//! A caller's request ids increase, but they arrive in any order, because OOB messages and the
//! threads of a JGroups caller overtake each other. They also have gaps for RPCs to other members.
//! The last [`WINDOW`] ids are therefore retained, and any older id counts as seen. Such a late
//! request is not executed, and its RPC times out at the caller.
//!
//! Direct requests can overtake each other without limit, but never arrive twice. Only their
//! [last ids](super::last_ids) are retained.

use super::last_ids::{DirectIds, method_key};
use crate::wire::session::RouteHash;
use crate::{Uuid, VecMap, View};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

/// The number of request ids retained per caller.
const WINDOW: usize = 8_192;
/// Maximum number of former callers whose highest id is retained, in case they return in a merge.
/// The most recently departed are kept.
const MAX_FORMER: usize = 256;

/// The request ids seen from all callers.
#[derive(Debug, Default)]
pub(crate) struct RequestDeduplicator {
    callers: VecMap<Uuid, SeenIds>,
    /// The highest request id of each departed caller.
    former: VecMap<Uuid, i64>,
    /// The keys of `former`, in order of departure.
    left: VecDeque<Uuid>,
}

/// The request ids seen from one caller.
#[derive(Debug, Default)]
struct SeenIds {
    /// All ids up to and including this one count as seen.
    seen_up_to: i64,
    /// The seen ids above `seen_up_to`, in ascending order. Nearly all insertions are at the end.
    above: VecDeque<i64>,
    /// See [`DirectIds::by_method`].
    by_method: BTreeMap<u16, i64>,
}

impl SeenIds {
    fn highest(&self) -> i64 {
        let ids = self.above.back().into_iter().chain(self.by_method.values());
        ids.copied().fold(self.seen_up_to, i64::max)
    }

    fn insert_if_new(&mut self, request_id: i64) -> bool {
        let index = match self.above.back() {
            Some(last) if *last >= request_id => self.above.binary_search(&request_id).err(),
            Some(_) | None => Some(self.above.len()),
        };
        let Some(index) = index.filter(|_| request_id > self.seen_up_to) else { return false };
        self.above.insert(index, request_id);
        if self.above.len() > WINDOW
            && let Some(oldest) = self.above.pop_front()
        {
            self.seen_up_to = oldest;
        }
        true
    }
}

impl RequestDeduplicator {
    /// Records request `request_id` of `caller`. Returns whether it is new.
    pub(crate) fn insert_if_new(&mut self, caller: Uuid, request_id: i64) -> bool {
        self.ids_of(caller).insert_if_new(request_id)
    }

    /// Records the direct request `request_id` of `caller`.
    pub(super) fn record_direct(&mut self, caller: Uuid, method: RouteHash, request_id: i64) {
        let last = self.ids_of(caller).by_method.entry(method_key(method)).or_default();
        *last = request_id.max(*last);
    }

    /// Returns the last ids of the direct requests of `caller`.
    pub(super) fn direct_ids(&self, caller: Uuid) -> DirectIds {
        match self.callers.get(&caller) {
            Some(ids) => DirectIds { earlier: ids.seen_up_to, by_method: ids.by_method.clone() },
            None => DirectIds { earlier: self.highest(caller), by_method: BTreeMap::new() },
        }
    }

    fn ids_of(&mut self, caller: Uuid) -> &mut SeenIds {
        let Self { callers, former, left } = self;
        callers.entry(caller).or_insert_with(|| {
            let seen_up_to = former.remove(&caller);
            if seen_up_to.is_some() {
                left.retain(|m| *m != caller);
            }
            SeenIds { seen_up_to: seen_up_to.unwrap_or(0), ..SeenIds::default() }
        })
    }

    /// Returns the highest request id of `caller`, or 0 if it has made no request.
    pub(crate) fn highest(&self, caller: Uuid) -> i64 {
        match self.callers.get(&caller) {
            Some(ids) => ids.highest(),
            None => self.former.get(&caller).copied().unwrap_or(0),
        }
    }

    /// Installs a view. Retains only the highest id of each caller that has left.
    pub(crate) fn install(&mut self, view: &View) {
        let left = |m: &&Uuid| !view.contains(**m);
        let left: Vec<Uuid> = self.callers.keys().filter(left).copied().collect();
        for caller in left {
            let Some(ids) = self.callers.remove(&caller) else { continue };
            self.former.insert(caller, ids.highest());
            self.left.push_back(caller);
        }
        while self.left.len() > MAX_FORMER {
            if let Some(first) = self.left.pop_front() {
                self.former.remove(&first);
            }
        }
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.total(self.left.len(), self.former.len(), "departed callers");
        if check.is_at_rest() {
            check.only_members(self.callers.keys(), "the callers");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::id;

    #[test]
    fn request_id_is_new_once_in_any_order() {
        let mut seen = RequestDeduplicator::default();
        for n in [5, 2, 9, 3] {
            assert!(seen.insert_if_new(id(1), n));
        }
        for n in [2, 3, 5, 9] {
            assert!(!seen.insert_if_new(id(1), n));
        }
        assert!(seen.insert_if_new(id(2), 5), "callers are tracked separately");
    }

    #[test]
    fn request_id_below_the_window_counts_as_seen() {
        let mut seen = RequestDeduplicator::default();
        for n in 0..WINDOW as i64 {
            assert!(seen.insert_if_new(id(1), 2 * n + 10));
        }
        assert!(seen.insert_if_new(id(1), 9), "accepted at the limit");
        assert!(!seen.insert_if_new(id(1), 8), "the window is full now");
    }

    #[test]
    fn requests_of_returning_caller_are_deduplicated() {
        let mut seen = RequestDeduplicator::default();
        assert!(seen.insert_if_new(id(1), 7));
        seen.install(&View::new(1, id(2), [id(2)]));
        assert!(!seen.insert_if_new(id(1), 7));
        assert!(seen.insert_if_new(id(1), 8));
    }

    #[test]
    fn former_callers_are_forgotten_beyond_a_limit() {
        let mut seen = RequestDeduplicator::default();
        for caller in 0..2 * MAX_FORMER as u64 {
            assert!(seen.insert_if_new(id(caller + 10), 1));
        }
        seen.install(&View::new(1, id(2), [id(2)]));
        assert_eq!((seen.callers.len(), seen.former.len()), (0, MAX_FORMER));
    }

    #[test]
    fn earliest_departed_caller_is_evicted_first() {
        let mut seen = RequestDeduplicator::default();
        let alone = View::new(1, id(1), [id(1)]);
        // The member that leaves last has the lowest UUID. The member that left first returns and
        // leaves again in between.
        let rest: Vec<u64> = (100..100 + MAX_FORMER as u64 - 1).collect();
        for caller in [900, 901].into_iter().chain(rest).chain([900, 2]) {
            assert!(seen.insert_if_new(id(caller), i64::try_from(seen.left.len()).unwrap() + 1));
            seen.install(&alone);
        }
        assert!(!seen.insert_if_new(id(2), 1), "the last to leave is retained");
        assert!(!seen.insert_if_new(id(900), 1), "the latest departure counts");
        assert!(seen.insert_if_new(id(901), 1), "one beyond the limit is forgotten");
    }
}
