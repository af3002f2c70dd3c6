//! What a member does about its stuck readers: it fails its liveness check, and stays out of a group
//! that has excluded it (docs/internals/flow-control.md).

use super::Member;
use crate::driver::delivery::{Excused, WaitingSenders};
use crate::driver::diagnostics::report::accounts;
use crate::log::log;
use crate::{Address, View};
use rgroups_core::protocols::routes::hash_of;
use rgroups_core::types::capabilities::excludes_slow_members;
use rgroups_core::wire::route::prefixes;
use rgroups_core::wire::session::RouteHash;
use rgroups_core::{Command, Query, Time, Uuid};
use std::collections::BTreeSet;
use std::time::Duration;

/// What a member with stuck readers knows about its exclusion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exclusion {
    None,
    /// The readers have blocked a sender that excludes slow members. The notice of that can be lost, so
    /// this member already avoids merges.
    Expected {
        by: Uuid,
    },
    /// This member has been excluded, but others may count it as a member. It asks to be removed.
    Requested,
    /// This member stays out until its readers make progress.
    Confirmed,
}

impl Member {
    /// Observes the readers, and updates the state of the exclusion from their progress.
    pub(super) fn check_readers(&mut self, now: Time) {
        let Self { shared, pending, transfers, backpressure, .. } = self;
        self.stalled_readers.check(shared, now, || {
            if transfers.is_fetching() {
                return Excused::All;
            }
            let mut tasks = BTreeSet::from_iter(shared.store_waits.tasks());
            tasks.extend(pending.iter().map(|(_, open)| open.waiter.task));
            shared.commands.with_gate(|gate| {
                tasks.extend(gate.parked.values().flat_map(|queue| queue.values()).map(|p| p.task));
            });
            // These wait for themselves, so the cause is not only at another member.
            for task in backpressure.deadlocked_tasks(now) {
                tasks.remove(&task);
            }
            Excused::Tasks(tasks)
        });
        if self.stalled_readers.take_progress(&self.shared) {
            self.node.submit(now, Command::ReadersProgressed);
        }
        let are_stuck = self.stalled_readers.are_stuck(&self.shared, Duration::ZERO);
        match self.exclusion {
            Exclusion::None if are_stuck => {
                if let Some(by) = self.blocked_excluding_sender() {
                    self.set_exclusion(now, Exclusion::Expected { by });
                }
            }
            Exclusion::Expected { .. } if !are_stuck => self.set_exclusion(now, Exclusion::None),
            Exclusion::Confirmed if !are_stuck && self.has_room_for_new_credit() => {
                self.set_exclusion(now, Exclusion::None);
            }
            Exclusion::Expected { .. } if self.has_overrun_account() => {
                self.set_exclusion(now, Exclusion::Requested);
            }
            // This continues after the readers have resumed, because the notice reports the messages
            // that were dropped meanwhile.
            Exclusion::Requested => self.node.submit(now, Command::RequestExclusion),
            Exclusion::None | Exclusion::Expected { .. } | Exclusion::Confirmed => {}
        }
    }

    /// Returns whether the backlog is small enough for a merge, which gives each sender new credit.
    fn has_room_for_new_credit(&self) -> bool {
        self.stalled_readers.largest_backlog() <= self.shared.inbox_limits.credit_per_sender
    }

    fn set_exclusion(&mut self, now: Time, exclusion: Exclusion) {
        let stayed_out = self.stays_out();
        self.exclusion = exclusion;
        let stays_out = self.stays_out();
        if stays_out && !stayed_out {
            log!(warn, self.shared, code = "RG0454";
                "staying out of the group until the application reads its messages again"
            );
            self.router.drops_others = true;
        } else if stayed_out && !stays_out {
            log!(info, self.shared; "the application reads again, so this member rejoins");
            self.reporter.returning_since = Some(now);
        }
        self.node.submit(now, Command::SuspendMerging(exclusion != Exclusion::None));
        self.node.submit(now, Command::SuspendJoining(stays_out));
    }

    /// Returns whether this member avoids the group that has excluded it.
    fn stays_out(&self) -> bool {
        matches!(self.exclusion, Exclusion::Requested | Exclusion::Confirmed)
    }

    /// Returns another member that waits for the stuck readers, and excludes slow members.
    fn blocked_excluding_sender(&self) -> Option<Uuid> {
        let local = self.shared.local.0;
        let mut members = self.node.stack().group().members().iter().copied();
        members.find(|&member| {
            if member == local || !excludes_slow_members(member) {
                return false;
            }
            // Such a sender has no route windows for its multicasts.
            let sender = WaitingSenders {
                full_routes: self.full_direct_windows(|publisher| publisher == member),
                accounts: accounts(&self.node).filter(|account| account.peer == member).collect(),
            };
            self.stalled_readers.block(&sender, &self.shared, Duration::ZERO)
        })
    }

    /// Returns the windows at this member that the selected senders of direct messages have filled.
    fn full_direct_windows(&self, is_selected: impl Fn(Uuid) -> bool) -> BTreeSet<RouteHash> {
        let blocked =
            self.node.stack().ask(|reply| Query::BlockedPublishers(reply)).unwrap_or_default();
        blocked
            .into_iter()
            .filter(|(sender, _)| is_selected(*sender))
            .map(|(_, window)| window)
            .collect()
    }

    /// Returns whether a sender has exceeded its credit and any overdraft. It then no longer counts this
    /// member, which overhears its IP multicasts.
    fn has_overrun_account(&self) -> bool {
        accounts(&self.node).any(|account| {
            excludes_slow_members(account.peer) && account.unconsumed / 3 > account.max
        })
    }

    /// Returns whether a sender waits for the readers that have been stuck for `at_least`.
    fn blocks_senders(&self, at_least: Duration) -> bool {
        let mut full_routes = self.full_direct_windows(|_| true);
        for route in self.backpressure.full_routes() {
            full_routes.insert(hash_of(route.key()));
            full_routes.extend(prefixes(route.key()).map(|prefix| hash_of(&prefix.key())));
        }
        let senders = WaitingSenders { full_routes, accounts: accounts(&self.node).collect() };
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

    /// Handles the notice of an exclusion. This member stays out if it would block the group again.
    pub(super) fn stay_out_if_stuck(&mut self, now: Time) {
        if self.exclusion != Exclusion::None || self.blocks_senders(Duration::ZERO) {
            self.set_exclusion(now, Exclusion::Confirmed);
        }
    }

    /// Updates the state of the exclusion from `view`, which the driver has not installed yet.
    pub(super) fn review_exclusion(&mut self, now: Time, view: &rgroups_core::View) {
        if self.exclusion == Exclusion::None && !self.router.drops_others {
            return;
        }
        let local = self.shared.local.0;
        let next = View::from_core(view);
        let previous = self.shared.installed_view();
        let is_alone = next.members().len() == 1;
        let has_grown =
            next.is_merge() || next.members().iter().any(|member| !previous.contains(*member));
        match self.exclusion {
            Exclusion::None if has_grown => self.router.drops_others = false,
            Exclusion::None => {}
            Exclusion::Expected { by } => {
                if is_alone && self.reporter.history.lost_in(&next).contains(&Address(by)) {
                    self.set_exclusion(now, Exclusion::Confirmed);
                } else if view.contains(by) && !view.from_same_view(local, by) {
                    // The other members of this member's subgroup have merged with the sender's.
                    self.set_exclusion(now, Exclusion::Requested);
                } else if has_grown {
                    self.router.drops_others = false;
                }
            }
            Exclusion::Requested | Exclusion::Confirmed => {
                if is_alone {
                    self.set_exclusion(now, Exclusion::Confirmed);
                } else if has_grown {
                    self.set_exclusion(now, Exclusion::Requested);
                }
            }
        }
    }
}
