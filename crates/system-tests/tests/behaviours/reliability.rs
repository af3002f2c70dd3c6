//! Catalogue entries for reliable delivery. Each row gives a behaviour's id, its description and
//! the tests that cover it.

use crate::catalogue::Coverage::{Full, Partial};
use crate::catalogue::{Behaviour, row};

pub(crate) const RELIABILITY: &[Behaviour] = &[
    row(
        "R01",
        "the loss of a first message, a last message or an acknowledgement is repaired, and \
         traffic then stops",
        Full(&[
            "the_last_message_of_a_burst_is_lost",
            "a_lost_last_message_is_repaired_soon_after_the_burst",
            "a_lost_last_message_is_repaired_within_two_rounds",
            "single_lost_unicast_is_retransmitted",
            "lost_first_message_is_requested",
            "lost_acks_are_repeated_and_then_traffic_stops",
            "traffic_and_timers_stop_after_recovery",
        ]),
    ),
    row(
        "R04",
        "regular and out-of-band messages are delivered once in any arrival order, singly or in \
         batches, even if one is lost",
        Full(&["mixed_messages_with_one_lost", "any_arrival_order_delivers_once_and_in_order"]),
    ),
    row(
        "R05",
        "retransmission requests and responses are split to fit packets",
        Full(&[
            "a_big_burst_of_gaps_is_repaired_with_bounded_packets",
            "a_long_gap_is_split_into_lists_of_bounded_size",
            "retransmissions_per_event_loop_iteration_are_bounded",
        ]),
    ),
    row(
        "R06",
        "reordered messages that are not lost cause no retransmission request",
        Full(&[
            "reordering_causes_no_retransmission_requests",
            "without_loss_reordering_causes_almost_no_retransmissions",
            "seqnos_of_an_earlier_incarnation_are_not_requested",
        ]),
    ),
    row(
        "R07",
        "an endpoint that leaves and rejoins restarts at seqno 1, and the messages of every \
         incarnation arrive",
        Full(&[
            "a_node_comes_and_goes_and_sends_each_time",
            "reconnected_member_restarts_at_seqno_one",
            "restarted_member_uses_new_connection_ids",
        ]),
    ),
    row(
        "R08",
        "messages that a joining member sends before the others have its view are delivered after \
         that view, in order",
        Full(&[
            "a_joiner_sends_before_the_others_have_its_view",
            "non_member_multicasts_are_requested_after_its_join",
            "early_unicasts_are_held_in_order",
            "unicasts_to_non_members_are_not_limited",
        ]),
    ),
    row(
        "R09",
        "messages that arrive before the first view are delivered after it, and a receiver may \
         reply immediately",
        Full(&[
            "early_multicasts_are_delivered_from_the_join_digest",
            "view_precedes_held_unicasts",
            "joiner_receives_multicasts_sent_after_its_view",
            "sending_from_the_receive_loop_does_not_hang",
        ]),
    ),
    row(
        "R11",
        "messages that a sender sends after it rejoins are consumed after its earlier messages",
        Full(&[
            "fifo_order_holds_across_exclusion_of_sender",
            "consumption_receipts_of_an_earlier_epoch_are_ignored",
        ]),
    ),
    row(
        "R12",
        "messages with any combination of flags arrive once, also when bundled",
        Full(&[
            "messages_with_mixed_flags_arrive_once_and_are_purged",
            "oob_is_delivered_first_and_unbundled_individually",
        ]),
    ),
    row(
        "R13",
        "deliveries are the same with and without fragmentation",
        Full(&[
            "large_messages_are_fragmented_and_reassembled",
            "deliveries_are_the_same_with_and_without_fragmentation",
            "regular_messages_of_any_size_stay_in_order",
            "fragments_reassemble_in_any_order",
            "incomplete_messages_are_dropped_when_sender_leaves",
            "large_message_to_self_without_loopback",
        ]),
    ),
    row(
        "R14",
        "malformed input affects only its own connection and costs no memory",
        Full(&[
            "garbage_from_non_members_is_ignored",
            "mutated_vectors_decode_within_the_memory_bound",
            "garbage_closes_its_own_connection_only",
            "huge_frame_length_closes_the_connection",
            "handshake_times_out_after_one_second",
            "truncated_test_vectors_fail_to_decode",
        ]),
    ),
    row(
        "R15",
        "windows match a reference model from any initial seqno",
        Full(&[
            "window_matches_model_from_any_start",
            "seqno_beyond_max_ahead_is_refused",
            "wrapped_connection_id_is_newer",
        ]),
    ),
    row(
        "R16",
        "a non-blocking send is refused before it gets a seqno, so receivers see no gap",
        Full(&[
            "try_send_on_a_full_send_window_would_block",
            "nonblocking_send_is_refused_with_its_blockers",
            "blocked_try_send_reports_blockers_and_sends_nothing",
            "skipped_seqno_violates_clean_refusal",
            "swarm_passes_with_synchronous_sends",
        ]),
    ),
    row(
        "R17",
        "acknowledgements from non-members are ignored and leave no state",
        Full(&[
            "acks_from_non_members_or_for_unsent_seqnos_are_ignored",
            "acks_for_unknown_connections_are_ignored",
            "departed_member_no_longer_blocks_the_sender",
            "foreign_and_malformed_credit_messages_are_ignored",
        ]),
    ),
    row(
        "R18",
        "every blocked send ends when its receiver departs, the channel closes or its timeout \
         expires",
        Full(&[
            "blocked_sender_is_released_when_the_receiver_is_removed",
            "multicast_unblocks_when_slow_receiver_leaves_the_view",
            "a_unicast_to_a_member_that_left_is_refused",
            "expired_send_reports_the_blocker",
            "stop_refuses_blocked_sends",
            "a_connection_that_is_closing_is_reopened_by_traffic",
            "unicast_to_non_member_is_always_refused",
        ]),
    ),
    row(
        "R19",
        "messages without loopback are released and advance the window, in any mix with other \
         messages",
        Full(&[
            "messages_with_mixed_flags_arrive_once_and_are_purged",
            "messages_without_loopback_count_as_delivered_at_once",
            "messages_without_loopback_count_as_consumed",
            "credit_accounts_balance_at_quiescence_for_any_flags",
        ]),
    ),
    row(
        "R20",
        "views and digests of large groups are not lost because of their size",
        Partial(
            &[
                "later_views_are_sent_as_deltas",
                "stability_report_of_100_members_fits_in_600_bytes",
                "message_larger_than_a_datagram_is_refused",
                "oversized_datagram_is_dropped",
            ],
            "no test joins 300 members where packets above 1,400 bytes are dropped: as in \
             JGroups, a first view is sent as one message and relies on IP fragmentation",
        ),
    ),
    row(
        "R21",
        "no OS error terminates reading, sending or accepting",
        Partial(
            &["dead_destination_does_not_block_socket", "oversized_datagram_does_not_block_queue"],
            "tests provoke ECONNREFUSED and EMSGSIZE, but not resource exhaustion (ENOBUFS, EMFILE)",
        ),
    ),
];
