//! What members share: locks, counters, and one order.

use crate::catalogue::Shown::By;
use crate::catalogue::{Behaviour, row};

pub(crate) const LOCKS: &[Behaviour] = &[
    row(
        "L02",
        "one owner at a time; a wait that is given up leaves no lock behind, also when the keeper changes",
        By(&[
            "a_wait_ends_at_its_deadline_and_is_granted_to_nobody_later",
            "who_gives_up_waiting_is_passed_over",
            "what_a_keeper_of_another_view_granted_is_not_had",
            "short_waits_on_slow_links_leave_no_lock_behind_while_keepers_die",
        ]),
    ),
    row(
        "L03",
        "the lock of an owner that is gone goes to the next; one that comes back knows that it has lost it",
        By(&[
            "the_next_one_gets_what_a_dead_holder_had",
            "in_a_merge_the_larger_part_keeps_what_it_has_and_the_other_is_told",
            "a_holder_that_stood_still_learns_of_its_loss_before_it_says_that_it_has_it",
            "a_command_whose_lock_is_lost_is_stopped_with_all_that_it_has_started",
        ]),
    ),
    row(
        "L04",
        "what was answered counts once, whatever becomes of the coordinator; a merge picks one part",
        By(&[
            "every_increment_counts_once_while_coordinators_die",
            "what_was_carried_out_and_not_answered_is_not_carried_out_again",
            "of_two_parts_the_counter_that_was_changed_more_often_is_kept",
            "copies_are_equal_and_all_changes_are_done_when_the_sequencer_dies",
            "the_copy_of_the_primary_part_goes_on_though_the_other_one_is_larger",
        ]),
    ),
];

pub(crate) const ORDERING: &[Behaviour] = &[
    row(
        "O01",
        "one order, that of each sender in it, each message once, wherever the sequencer fails",
        By(&[
            "wherever_in_a_burst_the_sequencer_goes_all_deliver_all_of_it_in_one_order",
            "a_sequencer_that_changes_many_times_loses_and_repeats_nothing",
        ]),
    ),
    row(
        "O02",
        "messages come between the views that have their sender; with view synchrony the same everywhere",
        By(&[
            "all_deliver_a_message_in_the_same_view_when_a_member_joins_under_load",
            "all_deliver_a_message_in_the_same_view_when_the_coordinator_leaves_under_load",
            "what_waits_for_a_view_goes_up_after_the_view",
            "in_total_order_who_skips_the_view_of_a_joiner_delivers_what_that_sent",
            "seeds_in_which_views_wait_long_and_joiners_get_parts_are_sound",
        ]),
    ),
];
