//! What a member does about its stuck readers: it fails its liveness check, and stays out of a group
//! that has excluded it (docs/internals/flow-control.md).

use super::Member;
use crate::View;
use crate::driver::delivery::{Excused, WaitingSenders};
use crate::driver::report::accounts;
use crate::log::log;
use rgroups_core::{Command, Time};
use std::collections::BTreeSet;
use std::time::Duration;

impl Member {
    /// Observes the readers, and resumes merging once they read again.
    pub(super) fn check_readers(&mut self, now: Time) {
        let Self { shared, pending, transfers, .. } = self;
        self.stalled_readers.check(shared, now, || {
            if transfers.is_fetching() {
                return Excused::All;
            }
            let mut tasks = BTreeSet::from_iter(shared.store_waits.tasks());
            tasks.extend(pending.iter().map(|(_, open)| open.waiter.task));
            shared.commands.with_gate(|gate| {
                tasks.extend(gate.parked.values().flat_map(|queue| queue.values()).map(|p| p.task));
            });
            Excused::Tasks(tasks)
        });
        if self.stays_out() && !self.stalled_readers.are_stuck(&self.shared, Duration::ZERO) {
            log!(info, self.shared; "the application reads again, so this member rejoins");
            self.node.submit(now, Command::SuspendMerging(false));
        }
    }

    /// Returns whether this member avoids merging with the group that has excluded it.
    pub(super) fn stays_out(&self) -> bool {
        self.node.stack().group().is_merging_suspended
    }

    /// Returns whether a sender waits for the readers that have been stuck for `at_least`.
    fn blocks_senders(&self, at_least: Duration) -> bool {
        let senders = WaitingSenders {
            full_routes: self.backpressure.full_routes(),
            accounts: accounts(&self.node).collect(),
        };
        self.stalled_readers.block(&senders, &self.shared, at_least)
    }

    /// Returns whether the member must report [`NotReady::ReaderStuck`](crate::NotReady).
    pub(super) fn has_stuck_reader(&self) -> bool {
        let Some(timeout) = self.shared.stuck_reader_timeout else { return false };
        if self.stays_out() {
            return self.stalled_readers.are_stuck(&self.shared, timeout);
        }
        self.blocks_senders(timeout)
    }

    /// Suspends merging after an exclusion if this member would block the group again.
    pub(super) fn stay_out_if_stuck(&mut self, now: Time) {
        if !self.stays_out() && self.blocks_senders(Duration::ZERO) {
            log!(warn, self.shared, code = "RG0454";
                "staying out of the group until the application reads its messages again"
            );
            self.node.submit(now, Command::SuspendMerging(true));
            self.router.drops_others = true;
        }
    }

    /// Ends the separation if `view`, which is not installed yet, is a merge or adds a member. Staying
    /// out would keep that member from the group too.
    pub(super) fn end_separation(&mut self, now: Time, view: &View) {
        if !self.router.drops_others {
            return;
        }
        let previous = self.shared.installed_view();
        if view.is_merge() || view.members().iter().any(|member| !previous.contains(*member)) {
            self.router.drops_others = false;
            self.node.submit(now, Command::SuspendMerging(false));
        }
    }
}
