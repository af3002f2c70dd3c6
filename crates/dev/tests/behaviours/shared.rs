//! Catalogue entries for locks, counters and total order. Each row gives a behaviour's id, its
//! description and the tests that cover it.

use crate::catalogue::Coverage::Full;
use crate::catalogue::{Behaviour, row};

pub(crate) const LOCKS: &[Behaviour] = &[
    row(
        "L02",
        "a lock has one holder at a time; a cancelled wait leaves no lock behind, even if the \
         leading voter changes",
        Full(&[
            "timed_out_acquire_is_not_granted_later",
            "cancelled_waiter_is_skipped",
            "grant_from_another_view_is_ignored",
            "lock_timeouts_leak_no_lock_across_coordinator_crashes",
        ]),
    ),
    row(
        "L03",
        "the lock of a departed holder passes to the next waiter; a holder that returns learns \
         that it lost the lock",
        Full(&[
            "lock_of_crashed_holder_passes_to_next_waiter",
            "smaller_partition_loses_its_locks_in_a_merge",
            "paused_holder_loses_lock_when_its_lease_expires",
            "minority_loses_its_locks_and_cannot_write",
            "expiring_lease_terminates_and_then_kills_the_command",
            "paused_holder_kills_the_command_when_it_resumes",
        ]),
    ),
    row(
        "L04",
        "an acknowledged operation counts once, even if the coordinator fails; a merge keeps the \
         value of one partition",
        Full(&[
            "increments_apply_once_across_coordinator_crashes",
            "repeated_request_is_executed_once",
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
