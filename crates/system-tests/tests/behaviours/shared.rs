//! Catalogue entries for locks, counters and total order. Each row gives a behaviour's id, its
//! description and the tests that cover it.

use crate::catalogue::Coverage::Full;
use crate::catalogue::{Behaviour, row};

pub(crate) const LOCKS: &[Behaviour] = &[
    row(
        "L02",
        "a lock has one holder at a time; a cancelled wait leaves no lock behind, even if the \
         leader of the store changes",
        Full(&[
            "dropping_a_guard_or_acquire_releases_the_lock",
            "store_is_linearizable_and_never_has_two_holders",
            "lock_timeouts_leak_no_lock_across_leader_crashes",
        ]),
    ),
    row(
        "L03",
        "the lock of a departed holder passes to the next waiter; a holder that returns learns \
         that it lost the lock",
        Full(&[
            "lock_of_killed_holder_can_be_reacquired",
            "paused_holder_is_cancelled_before_it_continues",
            "minority_loses_its_locks_and_cannot_write",
            "expiring_lease_terminates_and_then_kills_the_command",
            "paused_holder_kills_the_command_when_it_resumes",
        ]),
    ),
    row(
        "L04",
        "an acknowledged operation counts once, even if the leader fails; a merge keeps one \
         partition's value of a JGroups counter",
        Full(&[
            "increments_apply_once_across_leader_crashes",
            "repeated_request_is_applied_once",
            "merge_keeps_the_counter_with_the_higher_version",
            "replicas_agree_and_changes_succeed_after_sequencer_crash",
        ]),
    ),
];

pub(crate) const ORDERING: &[Behaviour] = &[
    row(
        "O01",
        "all members deliver each message once in one order that preserves sender order, whenever \
         the sequencer fails",
        Full(&[
            "total_order_survives_sequencer_loss_during_burst",
            "repeated_sequencer_changes_deliver_exactly_once",
        ]),
    ),
    row(
        "O02",
        "messages are delivered in views that contain their sender; with view synchrony, in the \
         same view at all members",
        Full(&[
            "join_under_load_is_view_synchronous",
            "coordinator_leave_under_load_is_view_synchronous",
            "held_message_is_delivered_after_the_view",
            "member_skipping_join_view_delivers_ordered_messages",
            "seeds_with_long_pending_views_and_partial_messages_pass",
        ]),
    ),
];
