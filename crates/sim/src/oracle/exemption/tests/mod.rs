//! Checks that every exemption is documented, and that it excuses one history but not a nearly
//! identical one.

mod agreement;
mod delivery;
mod membership;
mod resources;
mod topics;

use super::Exemption;
use crate::history::History;
use crate::oracle::{Conditions, Invariant, Violation, fixtures, tally};

/// Builds a run that needs an exemption if the argument is `true`. Otherwise it changes one history
/// entry, or the conditions, so that the exemption no longer applies.
type Example = fn(excused: bool) -> Run;

type Oracle = fn(&History, &Conditions) -> Vec<Violation>;

/// Returns the examples of an exemption. A change that widens an exemption adds one for the new
/// case.
fn examples(exemption: Exemption) -> &'static [Example] {
    match exemption {
        Exemption::SeparatedMembers => &[
            delivery::receiver_is_excluded,
            agreement::survivor_missed_the_senders_merge,
            topics::publisher_excludes_the_subscriber,
        ],
        Exemption::CrashedSender => &[delivery::sender_crashes, topics::publisher_crashes],
        Exemption::IncompleteClose => &[
            delivery::close_reports_the_loss,
            topics::close_of_the_publisher_reports_the_loss,
            agreement::leaving_sequencer_gives_up,
            agreement::leave_of_the_sequencer_is_unconfirmed,
        ],
        Exemption::UnconfirmedLeave => {
            &[membership::fault_precedes_the_leave, membership::suspect_left_without_confirmation]
        }
        Exemption::CrashDuringLeave => &[membership::coordinator_crashes_after_the_leave],
        Exemption::LostSuspicion => &[membership::network_loses_packets],
        Exemption::FlushIncompleteReported => &[
            agreement::different_tail_is_reported,
            agreement::survivor_is_paused,
            agreement::survivors_connect_slowly,
            delivery::tail_after_a_state_is_reported,
        ],
        Exemption::NoTailRepair => &[agreement::reporting_member_keeps_no_copies],
        Exemption::LostSequencerTail => &[
            delivery::report_names_the_sequencer,
            delivery::unsynchronized_view_replaces_the_sequencer,
            delivery::lost_message_was_ordered,
            agreement::all_differences_precede_the_sequencer_change,
        ],
        Exemption::UnsynchronizedView => &[
            agreement::different_deliveries_are_reported,
            agreement::both_members_report_the_reordered_view,
        ],
        Exemption::TailInMerge => &[agreement::survivor_is_in_another_subgroup],
        Exemption::TailWithoutCommonStart => &[agreement::survivor_skipped_the_previous_view],
        Exemption::OrderedTwiceAcrossMerge => &[agreement::late_warning_follows_a_merge],
        Exemption::OrderedInSkippedView => &[
            agreement::discarded_message_may_be_an_rpc,
            delivery::report_names_the_departed_author,
        ],
        Exemption::JavaMembers => &[agreement::joiner_runs_jgroups],
        Exemption::NonUniformDelivery => &[agreement::deliverer_raises_not_uniform],
        Exemption::SentBeforeJoin => &[
            agreement::send_precedes_the_joiners_view,
            delivery::failure_precedes_the_join_of_the_flush_caller,
        ],
        Exemption::UnreliableDuplicates => &[delivery::network_duplicates_packets],
        Exemption::DeadlinesDuringFaults => &[membership::coordinator_is_paused_during_the_join],
        Exemption::GroupWithoutSeed => &[membership::coordinator_is_unlisted],
        Exemption::Backpressure => &[resources::receiver_stops_reading],
        Exemption::SlowLinks => &[resources::backlog_advances_on_a_slow_link],
        Exemption::PausedProcess => &[resources::requester_is_paused],
        Exemption::UnresponsiveMember => &[membership::suspect_is_paused],
        Exemption::ConcurrentViews => &[
            membership::partition_precedes_two_successors,
            agreement::survivor_has_excluded_the_member,
        ],
        Exemption::PartialConnectivity => &[membership::link_fails_in_one_direction],
        Exemption::ExcludedReceiver => &[resources::sender_has_excluded_the_receiver],
        Exemption::ControlTraffic => &[resources::control_message_is_in_the_window],
        Exemption::CreditDrift => &[resources::lost_grant_covers_the_deficit],
        Exemption::RedundantRetransmissions => &[resources::fault_precedes_the_request],
        Exemption::IncompleteProvider => &[delivery::requester_reports_the_missing_sender],
        Exemption::DelayedByStateTransfer => &[delivery::acknowledging_member_awaits_a_state],
    }
}

/// A history in which `invariant` does not hold, with the oracle that judges it.
struct Run {
    history: History,
    conditions: Conditions,
    oracle: Oracle,
    invariant: Invariant,
}

impl Run {
    fn new(history: History, oracle: Oracle, invariant: Invariant) -> Self {
        Self { history, conditions: fixtures::conditions(), oracle, invariant }
    }

    fn with_total_order(mut self) -> Self {
        self.conditions.ordered = true;
        self
    }

    fn violations(&self) -> Vec<Violation> {
        (self.oracle)(&self.history, &self.conditions)
    }

    /// Returns one line for the setting, and one for each history entry. The lines omit the time,
    /// because an inserted entry delays all later ones.
    fn lines(&self) -> Vec<String> {
        let h = &self.history;
        let mut lines = vec![format!("{:?}", (&self.conditions, &h.incarnations, &h.messages))];
        lines.extend(h.entries.iter().map(|e| format!("{:?} {:?}", e.incarnation, e.event)));
        lines
    }
}

/// Calls `check` with each example, its exemption, and a name for failure messages.
fn for_each_example(check: impl Fn(Example, Exemption, &str)) {
    for &exemption in Exemption::ALL {
        assert!(!examples(exemption).is_empty(), "{exemption} has no example");
        for (i, &example) in examples(exemption).iter().enumerate() {
            check(example, exemption, &format!("example {i} of {exemption}"));
        }
    }
}

#[test]
fn every_exemption_excuses_its_examples() {
    for_each_example(|example, exemption, name| {
        let (violations, tally) = tally::collect(|| example(true).violations());
        assert_eq!(violations, [], "{name}");
        let mut uses = tally.rows().filter_map(|(_, counts)| counts.exemptions.get(&exemption));
        assert!(uses.any(|exempted| exempted.needed > 0), "{name} does not need it: {tally:?}");
    });
}

#[test]
fn every_example_is_rejected_without_its_excuse() {
    for_each_example(|example, _, name| {
        let run = example(false);
        assert_eq!(fixtures::names(&run.violations()), [run.invariant], "{name}");
    });
}

#[test]
fn excused_and_rejected_runs_differ_in_one_line() {
    for_each_example(|example, _, name| {
        let excused = example(true).lines();
        let rejected = example(false).lines();
        let prefix = excused.iter().zip(&rejected).take_while(|(a, b)| a == b).count();
        let from_end = excused[prefix..].iter().rev().zip(rejected[prefix..].iter().rev());
        let suffix = from_end.take_while(|(a, b)| a == b).count();
        assert_eq!(excused.len().max(rejected.len()) - prefix - suffix, 1, "{name}");
    });
}

/// Returns the anchor that Markdown renderers derive from a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

#[test]
fn every_exemption_is_documented() {
    let pages = concat!(
        include_str!("../../../../../../docs/reference/guarantees.md"),
        include_str!("../../../../../../docs/reference/compatibility.md"),
    );
    let headings = pages.lines().filter_map(|line| line.strip_prefix("##")?.split_once(' '));
    let cases = pages.lines().filter_map(|line| line.strip_prefix("- **")?.split_once(".**"));
    let names = headings.map(|(_, name)| name).chain(cases.map(|(name, _)| name));
    let anchors: Vec<String> = names.map(anchor).collect();
    for exemption in Exemption::ALL {
        let n = anchors.iter().filter(|a| *a == exemption.anchor()).count();
        assert_eq!(n, 1, "exactly one limit or case must be named {exemption}");
    }
}
