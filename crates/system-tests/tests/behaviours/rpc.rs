//! Catalogue entries for remote procedure calls. Each row gives a behaviour's id, its description
//! and the tests that cover it.

use crate::catalogue::Coverage::Full;
use crate::catalogue::{Behaviour, row};

pub(crate) const CALLS: &[Behaviour] = &[
    row(
        "P02",
        "a view installed during an RPC determines its targets",
        Full(&[
            "target_of_queued_request_is_reported_as_left",
            "rpc_awaits_neither_departed_nor_joining_members",
            "merged_target_is_reported_as_left",
            "rpcs_end_in_time_with_correct_statuses_after_crash",
        ]),
    ),
    row(
        "P03",
        "every target gets one final status, and an RPC completes exactly when its mode is \
         satisfied",
        Full(&[
            "first_event_determines_the_status_of_a_target",
            "duplicate_response_counts_once",
            "wait_first_ends_on_a_value_but_not_on_a_failure",
            "a_majority_is_more_than_half_of_the_targets",
            "rpc_without_reachable_target_ends_immediately",
            "filter_selects_responses_and_may_reject_all",
            "a_member_can_call_itself",
        ]),
    ),
    row(
        "P04",
        "an RPC has one deadline, which includes the wait for credit and is not extended by \
         replies",
        Full(&[
            "responses_do_not_extend_the_deadline",
            "request_blocked_until_the_deadline_is_never_sent",
            "hanging_handler_delays_only_rpcs_that_await_it",
            "rpcs_end_in_time_with_correct_statuses_across_merge",
        ]),
    ),
    row(
        "P05",
        "RPCs from one member to another run concurrently, or in order on request",
        Full(&[
            "rpcs_from_one_client_run_concurrently",
            "in_order_serializes_rpcs_per_client_except_oob",
        ]),
    ),
    row(
        "P06",
        "each request gets exactly one reply, or its caller gets a view change; every failure is \
         a reply",
        Full(&[
            "rpc_failures_are_reported_per_member",
            "malformed_request_gets_a_response",
            "duplicate_rpc_request_is_executed_once",
            "request_without_flow_control_beyond_the_limit_fails_as_overloaded",
            "response_to_jgroups_uses_the_request_format",
            "nested_rpcs_complete_with_one_thread_per_member",
        ]),
    ),
];
