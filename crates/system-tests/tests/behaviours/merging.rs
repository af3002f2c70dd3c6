//! Catalogue entries for merges, state transfer and stability. Each row gives a behaviour's id, its
//! description and the tests that cover it.

use crate::catalogue::Coverage::{Full, Partial};
use crate::catalogue::{Behaviour, row};

pub(crate) const MERGE: &[Behaviour] = &[
    row(
        "G01",
        "a crashed coordinator leads no merge, even if it is still in some members' views",
        Full(&[
            "dead_coordinator_is_not_chosen_as_merge_leader",
            "merge_starts_after_view_request_times_out",
        ]),
    ),
    row(
        "G03",
        "a merged view is the union of the participating views, which become its subgroups, and \
         one merge suffices",
        Full(&[
            "disjoint_views_map_to_partitions",
            "merge_deduplicates_members_and_keeps_highest_seqnos",
            "several_partitions_merge",
            "healed_partition_creates_one_merged_view",
            "random_partitions_heal",
            "partitions_merge_under_message_loss",
            "every_partition_heals",
        ]),
    ),
    row(
        "G04",
        "no member is left waiting if a merge loses its leader, is cancelled or collides with \
         another",
        Full(&[
            "merge_times_out_if_its_leader_never_concludes",
            "join_waits_at_most_three_seconds_for_a_merge_whose_peer_has_failed",
            "merge_omits_unresponsive_members",
            "cancellation_requires_merge_id_and_leader",
            "concurrent_merge_is_rejected",
            "survivors_converge_after_crashes_during_merges",
        ]),
    ),
    row(
        "G05",
        "a member that leaves or is suspected during a merge is not in the merged view",
        Full(&["leave_during_merge_is_forwarded", "subgroup_suspected_during_merge_is_left_out"]),
    ),
    row(
        "G06",
        "a member that missed a view receives it again instead of merging; an idle group installs \
         no views",
        Full(&[
            "missed_view_is_retransmitted_instead_of_merged",
            "stable_group_creates_no_views",
            "transient_view_difference_causes_no_merge",
        ]),
    ),
    row(
        "G08",
        "overlapping views and stale views of the same coordinator also merge, and all members \
         communicate afterwards",
        Full(&[
            "members_with_a_newer_view_leave_the_outdated_partition",
            "member_in_two_views_is_assigned_to_the_view_it_announced",
            "unaware_excluded_member_returns_by_merge",
            "excluded_sender_is_unblocked_in_singleton_view",
            "multicasts_resume_after_merge",
        ]),
    ),
    row(
        "G09",
        "total order survives a merge",
        Full(&[
            "sequencer_replaced_by_merge_stops_ordering",
            "pending_messages_are_resent_to_same_sequencer_after_merge",
            "merge_and_ordering_survive_crash_during_pending_view",
        ]),
    ),
    row(
        "G10",
        "applications are notified of the merged subgroups, and have a rule for reconciling their \
         data",
        Full(&[
            "merged_view_lists_both_subgroups",
            "minority_loses_its_locks_and_cannot_write",
            "merge_keeps_replica_of_surviving_subgroup",
            "merge_keeps_larger_partition_and_reports_lost_entries",
        ]),
    ),
];

pub(crate) const STATE: &[Behaviour] = &[
    row(
        "X02",
        "a state transfer ends promptly if the provider or requester crashes or fails; another \
         provider takes over, and memory is bounded",
        Full(&[
            "stream_restarts_when_provider_crashes",
            "stream_restarts_when_provider_leaves",
            "error_reports_bytes_received_from_lost_provider",
            "concurrent_transfers_survive_requester_crash",
            "stalled_requester_times_out_and_frees_provider",
            "refusing_or_silent_provider_is_skipped",
            "dropped_state_writer_aborts_the_transfer",
            "fetch_tolerates_view_changes_and_requester_crash",
            "chunked_state_needs_little_memory",
        ]),
    ),
    row(
        "X03",
        "every message is either included in a transferred state or delivered after it, exactly \
         once",
        Full(&[
            "joiner_has_each_message_once_under_load",
            "joiner_has_each_message_once_under_loss",
            "joiner_has_each_message_once_under_loss_and_reordering",
            "state_transfer_example_misses_no_increment",
        ]),
    ),
    row(
        "X04",
        "a provider serves a joining member that is not yet in its view",
        Full(&["provider_serves_joiner_missing_from_its_view"]),
    ),
];

pub(crate) const STABILITY: &[Behaviour] = &[
    row(
        "B01",
        "memory stays bounded while stability messages are lost, and falls afterwards",
        Full(&[
            "stability_messages_are_lost",
            "memory_stays_below_ceiling_without_stability_messages",
            "memory_stays_bounded_while_stability_results_are_lost",
            "restored_stability_delivers_and_purges_everything",
        ]),
    ),
    row(
        "B03",
        "messages sent without loopback still count towards stability",
        Full(&[
            "a_sender_without_loopback_counts_its_own_bytes",
            "sends_without_loopback_count_towards_max_bytes",
        ]),
    ),
    row(
        "B04",
        "short-lived members leave no state behind",
        Partial(
            &[
                "many_short_lived_members",
                "per_peer_state_is_released_after_peers_leave",
                "suspicions_of_departed_members_are_dropped",
                "incomplete_messages_are_dropped_when_sender_leaves",
                "swarm_passes_with_churn",
            ],
            "each run has a few short-lived members; none has ten thousand",
        ),
    ),
    row(
        "B05",
        "a crashed sender's message that one survivor has is delivered by all survivors or by \
         none",
        Full(&[
            "last_messages_of_a_crashed_sender",
            "survivors_agree_on_tail_of_crashed_sender",
            "survivors_agree_despite_more_crashes_during_repair",
            "survivors_agree_despite_any_two_lost_packets",
        ]),
    ),
];
