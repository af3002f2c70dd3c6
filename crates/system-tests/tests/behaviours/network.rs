//! Catalogue entries for concurrency, discovery and the network environment. Each row gives a
//! behaviour's id, its description and the tests that cover it.

use crate::catalogue::Coverage::{Full, Missing, Partial};
use crate::catalogue::{Behaviour, row};

pub(crate) const CONCURRENCY: &[Behaviour] = &[
    row(
        "T02",
        "two members that connect to each other simultaneously end up with one connection, also \
         after a restart",
        Full(&[
            "two_nodes_connect_to_each_other_at_once",
            "simultaneous_connects_leave_one_connection_and_lose_nothing",
            "simultaneous_connects_survive_long_delays",
            "restart_replaces_a_half_open_connection",
            "random_restarts_leave_one_connection_per_pair",
        ]),
    ),
    row(
        "T03",
        "a stopped member creates no resources and leaves no socket open",
        Full(&[
            "leave_closes_gracefully_and_stops_connecting",
            "a_closed_or_failed_member_leaves_no_descriptor",
            "closing_the_network_releases_its_port",
            "stopped_stack_has_no_timers_and_ignores_packets",
        ]),
    ),
    row(
        "T04",
        "an idle member does no work, even after a member left with messages in flight",
        Full(&[
            "an_idle_cluster_is_idle",
            "an_idle_mesh_has_no_timers",
            "idle_udp_members_sleep",
            "idle_tcp_members_sleep",
            "udp_idle_members_use_almost_no_cpu",
        ]),
    ),
    row(
        "T05",
        "unreachable hosts cost an occasional connection attempt and delay no other member",
        Full(&["unreachable_peer_gets_backoff_and_no_queue", "connect_attempt_times_out"]),
    ),
    row(
        "T10",
        "a channel can be closed at any time, twice, while joining or from its own receiver, and \
         releases its port",
        Full(&[
            "closed_channel_refuses_sends_and_ends_events",
            "dropping_all_handles_leaves",
            "cancelled_join_leaves_no_member_behind",
            "a_closed_or_failed_member_leaves_no_descriptor",
            "a_receiver_may_close_its_own_channel",
        ]),
    ),
    row(
        "T11",
        "membership, credit and acknowledgements keep working while applications do not consume \
         or send from their receive loop",
        Full(&[
            "membership_works_while_no_application_consumes",
            "sending_from_the_receive_loop_does_not_deadlock",
            "mutually_blocked_synchronous_sends_time_out",
        ]),
    ),
];

pub(crate) const DISCOVERY: &[Behaviour] = &[
    row(
        "D02",
        "members that discover each other through a store form one group",
        Full(&[
            "members_started_at_once_find_each_other_in_the_store",
            "store_is_never_empty_while_members_leave",
            "joiners_wait_for_the_end_of_an_outage",
            "swarm_passes_with_a_discovery_store",
        ]),
    ),
    row(
        "D03",
        "a failing store does not disturb a running group",
        Full(&[
            "hanging_or_failing_store_changes_no_view",
            "partitions_merge_and_clean_the_store_after_an_outage",
            "stuck_or_panicking_provider_does_not_stop_its_member",
            "failing_api_server_is_reported_once_and_survived",
        ]),
    ),
    row(
        "D04",
        "discovery responses state the role in the installed view, and a member ignores only its \
         own requests",
        Full(&[
            "responses_state_role_in_installed_view",
            "a_leaving_member_ignores_discovery",
            "targeted_discovery_gets_response_only_from_target",
            "own_datagrams_are_ignored",
            "tcpping_probes_port_range_except_own_port",
        ]),
    ),
    row(
        "D05",
        "members that are replaced one by one or all at once end up in one group",
        Partial(
            &[
                "both_members_are_killed_and_restarted",
                "a_node_comes_and_goes_and_sends_each_time",
                "killed_left_and_added_members_show_in_the_views",
                "group_without_seeds_merges_and_finds_a_restarted_seed",
                "members_converge_through_kubernetes",
            ],
            "a rolling update with a pod list that lags behind is not tested",
        ),
    ),
    row(
        "D06",
        "configured hosts that are down cost no time, and hosts that start later are discovered",
        Full(&[
            "tcp_discovery_ends_when_all_hosts_refuse_connections",
            "discovery_ends_when_all_addresses_refuse_connections",
            "tcpping_probes_port_range_except_own_port",
            "view_announcement_uses_discovery_without_multicast",
            "name_that_is_unknown_at_start_is_resolved_again",
        ]),
    ),
];

pub(crate) const ENVIRONMENT: &[Behaviour] = &[
    row(
        "T06",
        "an unknown physical address is queried, and messages for it wait in a bounded queue",
        Full(&[
            "unicast_is_queued_until_address_is_learned",
            "address_lookup_repeats_until_queue_expires",
            "unknown_view_members_are_looked_up_immediately",
            "multicast_goes_to_view_and_looks_up_unknown_members",
            "full_unresolved_queue_evicts_oldest_message",
            "unknown_address_warns_after_grace_period",
        ]),
    ),
    row(
        "T07",
        "the bind address is chosen by a reported rule; an unsuitable address is an error with a \
         remedy",
        Full(&[
            "bind_choice_reports_address_and_rule",
            "bind_error_lists_the_local_addresses",
            "bind_choice_displays_matching_rule",
            "bind_error_lists_reasons_and_addresses",
            "mixed_ip_versions_are_refused",
            "mixed_ip_versions_are_reported",
        ]),
    ),
    row(
        "T08",
        "broken multicast and small buffers are reported with a remedy, and lose no message",
        Full(&[
            "doctor_detects_a_network_without_multicast",
            "buffer_is_a_warning_only_if_the_kernel_limits_it",
            "connect_fails_without_a_multicast_route",
            "swarm_passes_with_packet_loss",
        ]),
    ),
    row(
        "T09",
        "packets of another cluster have no effect except one log line",
        Full(&[
            "address_is_not_learned_from_another_cluster",
            "request_of_other_cluster_is_ignored",
            "a_single_message_is_dropped_only_if_it_names_another_cluster",
            "foreign_cluster_on_the_same_group_warns_once",
        ]),
    ),
    row(
        "T12",
        "members on slow hosts form a stable group",
        Full(&["slow_hosts_form_a_stable_group", "swarm_passes_with_slow_and_paused_nodes"]),
    ),
    row(
        "T13",
        "a crashed router is replaced by another",
        Missing("transport through routers (TUNNEL) is not supported"),
    ),
];
