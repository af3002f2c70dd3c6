//! A catalogue of the behaviours that a group must show under adverse conditions, each with an id
//! and the tests that cover it. This file has the catalogue's types, its categories (`CLASSES`) and
//! the entries on membership.
//!
//! Tests named `swarm_*` run randomized simulations. A name that starts with a behaviour's id is a
//! test or simulator script written for that behaviour.

use Coverage::{Full, Partial};

/// The test coverage of a behaviour.
#[derive(Clone, Copy)]
pub(crate) enum Coverage {
    /// Fully covered by these tests and scenarios.
    Full(&'static [&'static str]),
    /// Partly covered by these tests and scenarios. The text describes the gap.
    Partial(&'static [&'static str], &'static str),
    /// Not covered, for the given reason.
    Missing(&'static str),
}

impl Coverage {
    pub(crate) fn tests(&self) -> &'static [&'static str] {
        match self {
            Coverage::Full(tests) | Coverage::Partial(tests, _) => tests,
            Coverage::Missing(_) => &[],
        }
    }
}

/// A behaviour and its test coverage.
pub(crate) struct Behaviour {
    pub(crate) id: &'static str,
    /// The required behaviour.
    pub(crate) description: &'static str,
    pub(crate) coverage: Coverage,
}

/// Creates a behaviour.
pub(crate) const fn row(
    id: &'static str,
    description: &'static str,
    coverage: Coverage,
) -> Behaviour {
    Behaviour { id, description, coverage }
}

/// A class of behaviours.
pub(crate) struct Class {
    pub(crate) name: &'static str,
    /// All ids of the class. Gaps in the numbering are unused ids.
    pub(crate) ids: &'static [&'static str],
    pub(crate) behaviours: &'static [Behaviour],
}

/// All classes.
pub(crate) const CLASSES: [Class; 11] = [
    Class {
        name: "Membership",
        ids: &[
            "M02", "M04", "M06", "M07", "M08", "M09", "M11", "M12", "M13", "M14", "M15", "M16",
            "M17", "M18", "M19", "M20", "M21", "M23", "M24", "M26", "M27",
        ],
        behaviours: MEMBERSHIP,
    },
    Class {
        name: "Merge",
        ids: &["G01", "G03", "G04", "G05", "G06", "G08", "G09", "G10"],
        behaviours: crate::merging::MERGE,
    },
    Class {
        name: "Reliability",
        ids: &[
            "R01", "R04", "R05", "R06", "R07", "R08", "R09", "R11", "R12", "R13", "R14", "R15",
            "R16", "R17", "R18", "R19", "R20", "R21",
        ],
        behaviours: crate::reliability::RELIABILITY,
    },
    Class {
        name: "Concurrency",
        ids: &["T02", "T03", "T04", "T05", "T10", "T11"],
        behaviours: crate::network::CONCURRENCY,
    },
    Class {
        name: "Discovery",
        ids: &["D02", "D03", "D04", "D05", "D06"],
        behaviours: crate::network::DISCOVERY,
    },
    Class {
        name: "Network environment",
        ids: &["T06", "T07", "T08", "T09", "T12", "T13"],
        behaviours: crate::network::ENVIRONMENT,
    },
    Class { name: "State", ids: &["X02", "X03", "X04"], behaviours: crate::merging::STATE },
    Class {
        name: "Stability",
        ids: &["B01", "B03", "B04", "B05"],
        behaviours: crate::merging::STABILITY,
    },
    Class { name: "RPC", ids: &["P02", "P03", "P04", "P05", "P06"], behaviours: crate::rpc::CALLS },
    Class {
        name: "Locks and counters",
        ids: &["L02", "L03", "L04"],
        behaviours: crate::shared::LOCKS,
    },
    Class { name: "Ordering", ids: &["O01", "O02"], behaviours: crate::shared::ORDERING },
];

const MEMBERSHIP: &[Behaviour] = &[
    row(
        "M02",
        "a leaving coordinator does not depend on one multicast: members that miss its last view \
         recover through suspicion",
        Full(&[
            "a_coordinator_leaves_and_its_last_view_is_lost",
            "survivor_recovers_view_missed_after_leave",
            "coordinator_finishes_view_before_leaving",
        ]),
    ),
    row(
        "M04",
        "an unacknowledged leave request is retried, also with the next coordinator, and \
         duplicates are harmless",
        Full(&[
            "leaves_continue_with_next_coordinator",
            "oldest_members_can_leave_concurrently",
            "leave_response_is_unreliable_and_precedes_view",
            "leave_is_retried_after_lost_response",
            "duplicate_leave_requests_create_one_view",
            "leave_times_out_without_response",
            "simultaneous_leaves_of_whole_group_are_confirmed",
        ]),
    ),
    row(
        "M06",
        "views and join responses wait neither for applications nor for a failing destination",
        Full(&[
            "membership_works_while_no_application_consumes",
            "gms_messages_bypass_the_window_and_need_no_consumption",
            "dead_destination_does_not_block_socket",
            "paused_peer_does_not_delay_other_peers",
        ]),
    ),
    row(
        "M07",
        "the first view and the join response may arrive in either order, late or twice",
        Full(&[
            "view_and_join_response_may_reorder_and_repeat",
            "the_digest_is_set_once_and_before_the_view",
            "successor_responds_to_joiner_of_crashed_coordinator",
        ]),
    ),
    row(
        "M08",
        "a joining member quickly skips an unresponsive coordinator and looks for another",
        Full(&[
            "both_members_are_killed_and_restarted",
            "unresponsive_coordinator_is_tried_twice",
            "joiner_finds_live_coordinator_beside_dead_one",
        ]),
    ),
    row(
        "M09",
        "members that start simultaneously form one group without a merge, even if the lowest one \
         never acts",
        Full(&[
            "six_nodes_start_at_once",
            "concurrent_joiners_form_one_group_without_merge",
            "joiner_forms_group_if_lowest_joiner_does_not",
            "swarm_passes_with_a_cold_start",
        ]),
    ),
    row(
        "M11",
        "no member responds for another identity, not even its successor at the same address",
        Full(&[
            "response_from_other_uuid_is_ignored",
            "new_incarnation_does_not_clear_suspicion",
            "verification_timeout_is_not_extended_for_dead_suspect",
        ]),
    ),
    row(
        "M12",
        "each suspect gets the full verification timeout",
        Full(&["each_suspect_has_its_own_timeout"]),
    ),
    row(
        "M13",
        "no member waits for an acknowledgement from a suspect, even one that is suspected during \
         the wait",
        Full(&["view_ack_of_suspect_is_not_awaited"]),
    ),
    row(
        "M14",
        "leaving or closing an idle connection causes no suspicion; crashing does, and so does \
         staying in the view after a leave",
        Full(&[
            "killed_member_is_suspected_but_leaving_member_is_not",
            "leave_causes_no_suspicion",
            "leaver_still_in_view_is_suspected_after_grace",
            "idle_connection_closes_and_reopens_on_demand",
            "leaving_member_closes_connections_gracefully",
        ]),
    ),
    row(
        "M15",
        "no membership request is lost, even one that arrives during a view change or merge",
        Full(&[
            "request_during_ack_round_is_not_lost",
            "joiners_during_ack_round_share_next_view",
            "merge_times_out_if_its_leader_never_concludes",
        ]),
    ),
    row(
        "M16",
        "concurrent suspicions, in any order, lead to one view from one member",
        Full(&[
            "simultaneous_suspicions_create_one_view",
            "successor_suspects_coordinator_and_others_in_one_event",
            "only_first_survivor_acts_on_suspicion",
        ]),
    ),
    row(
        "M17",
        "a delta view is applied only to its base; a member without the base requests the full \
         view",
        Full(&[
            "delta_with_wrong_base_triggers_view_request",
            "delta_view_on_wrong_base_is_detected",
            "a_view_without_this_member_is_ignored",
            "missed_view_is_requested_when_a_peer_announces_it",
        ]),
    ),
    row(
        "M18",
        "a paused member costs the others a bounded queue and no delay, and its state is released \
         after its exclusion",
        Full(&[
            "a_frozen_member_is_excluded_and_forgotten",
            "paused_peer_does_not_delay_other_peers",
            "paused_member_is_not_suspected_until_it_dies",
            "paused_member_resumes",
        ]),
    ),
    row(
        "M19",
        "on a view change, failure detection forgets departed members and starts new members \
         afresh",
        Full(&[
            "rejoined_member_gets_a_fresh_timeout",
            "suspicions_of_departed_members_are_dropped",
        ]),
    ),
    row(
        "M20",
        "decisions use only monotonic time, and a member that was paused suspects no other member \
         for it",
        Partial(
            &[
                "resumed_host_suspects_no_member",
                "local_pause_causes_no_suspicion",
                "stall_clock_does_not_count_stalled_time",
                "fast_clock_causes_no_busy_loop",
            ],
            "the protocols have no wall clock and their time starts at 0; no test uses another \
             origin",
        ),
    ),
    row(
        "M21",
        "a crash is detected while a send path is blocked",
        Full(&[
            "a_crash_is_found_while_another_member_reads_nothing",
            "control_frames_are_sent_before_bulk_frames",
        ]),
    ),
    row(
        "M23",
        "a starved member does not get others excluded: it reads its input before it suspects, \
         and other members verify the suspect too",
        Full(&[
            "starved_member_suspects_no_peer",
            "tick_is_deferred_while_input_is_queued",
            "local_pause_does_not_expire_verification",
            "indirect_response_extends_verification_timeout",
            "pause_shorter_than_the_timeout_causes_no_exclusion",
        ]),
    ),
    row(
        "M24",
        "a filtered failure detection port is reported once, causes no suspicion and delays no \
         view",
        Partial(
            &["filtered_port_causes_no_suspicion"],
            "connections never block a protocol in rgroups, so no test measures view changes with \
             a filtered port",
        ),
    ),
    row(
        "M26",
        "all layers agree on the next coordinator when members depart",
        Partial(
            &[
                "only_prospective_coordinator_passes_suspicion_up",
                "only_prospective_coordinator_reports_suspects",
                "next_member_succeeds_crashed_coordinator",
                "swarm_passes_with_churn",
            ],
            "succession always follows view order; the membership policy is not configurable",
        ),
    ),
    row(
        "M27",
        "a result computed for one view is not applied in another, and joining members learn the \
         current result",
        Full(&[
            "stale_foreign_and_malformed_stability_votes_are_ignored",
            "stability_result_is_accepted_only_from_current_coordinator",
            "ack_of_earlier_view_does_not_count_for_current",
            "repair_decision_is_not_sent_for_another_partitions_view",
        ]),
    ),
];
