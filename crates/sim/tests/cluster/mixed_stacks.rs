//! Members whose protocol stacks or metadata differ.

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::reliable::Unicast4Config;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::types::send::{AckOptions, SendRequest};
use rgroups_core::wire::{Body, Extension, Message};
use rgroups_core::{Command, Duration, OpId, SyncLevel};
use rgroups_sim::history::EventKind;
use rgroups_sim::{Cluster, Settings};

const SECOND: Duration = Duration::from_secs(1);

fn ordered() -> StackPlan {
    StackPlan::udp().insert_below("FRAG2", SequencerConfig::default())
}

fn size(c: &Cluster, name: &str) -> usize {
    c.view(name).map_or(0, |view| view.members.len())
}

/// Returns why a member with the stack `joiner` fails to join a group with the stack `group`.
fn join_failure(group: StackPlan, joiner: &StackPlan) -> Option<String> {
    let mut c = Cluster::new(Settings::new(1, group));
    c.form(&["A", "B"]);
    let before = c.view("A");
    c.start_with("C", joiner);
    c.run_for(5 * SECOND);
    let failure = c.history().entries.iter().find_map(|entry| match &entry.event {
        EventKind::ConnectFailed(reason) => Some(reason.to_string()),
        _ => None,
    });
    match failure {
        Some(_) => assert_eq!(c.view("A"), before, "a failed join must not change the group"),
        None => assert_eq!(size(&c, "C"), 3),
    }
    failure
}

#[test]
fn incompatible_joiner_is_rejected_with_the_difference() {
    for name in ["MFC", "UFC", "FRAG2", "STABLE", "FD_ALL3", "SEQUENCER"] {
        let (full, less) = (ordered(), ordered().without(name));
        let missing = format!("the group runs {name}, but this member does not");
        assert_eq!(join_failure(full.clone(), &less), Some(missing));
        let extra = format!("this member runs {name}, but the group does not");
        assert_eq!(join_failure(less, &full), Some(extra));
    }
    let above = StackPlan::udp().insert_above("FRAG2", SequencerConfig::default());
    assert_eq!(
        join_failure(ordered(), &above).as_deref(),
        Some("this member runs SEQUENCER above fragmentation, but the group does not")
    );
    let unicast4 = StackPlan::udp().insert_above("UNICAST3", Unicast4Config::default());
    assert_eq!(
        join_failure(StackPlan::udp(), &unicast4.without("UNICAST3")).as_deref(),
        Some("the group runs UNICAST3, but this member runs UNICAST4 instead")
    );
    let failure = join_failure(StackPlan::udp_new(), &StackPlan::udp()).unwrap();
    assert!(failure.starts_with("the group runs NAKACK4, UNICAST4, but"), "{failure}");
}

#[test]
fn optional_protocols_may_differ() {
    for name in ["RSVP", "STATE_TRANSFER", "FD_SOCK2", "MERGE3"] {
        assert_eq!(join_failure(StackPlan::udp(), &StackPlan::udp().without(name)), None);
        assert_eq!(join_failure(StackPlan::udp().without(name), &StackPlan::udp()), None);
    }
}

#[test]
fn only_compatible_groups_merge() {
    // The seeds vary which member has the lowest UUID, and would thus lead the merge.
    for seed in 0..6 {
        let mut c = Cluster::new(Settings::new(seed, StackPlan::udp()));
        c.start("A");
        c.start("B");
        c.start_with("S", &ordered());
        c.partition(&[&["A"], &["B"], &["S"]]);
        c.run_for(10 * SECOND);
        c.heal();
        c.run_for(120 * SECOND);
        assert_eq!(["A", "B", "S"].map(|name| size(&c, name)), [2, 2, 1], "seed {seed}");
        let log = &c.node("S").unwrap().stack().foreign_traffic().incompatible_groups;
        assert!(log.contains_key("this group runs SEQUENCER, but that group does not"), "{log:?}");
    }
}

#[test]
fn metadata_survives_a_new_coordinator_and_a_merge() {
    let plan = |name: &str| {
        let mut plan = StackPlan::udp();
        plan.metadata.insert("name", name).expect("valid");
        plan
    };
    let mut c = Cluster::new(Settings::new(1, StackPlan::udp()));
    for name in ["A", "B", "C", "D"] {
        c.start_with(name, &plan(name));
        c.run_for(5 * SECOND);
    }
    c.crash("A");
    c.partition(&[&["B", "C"], &["D"]]);
    assert!(c.run_until(60 * SECOND, |c| size(c, "C") == 2 && size(c, "D") == 1));
    c.heal();
    assert!(c.run_until(120 * SECOND, |c| size(c, "C") == 3 && size(c, "D") == 3));
    let history = c.history();
    for entry in &history.entries {
        let EventKind::View(view) = &entry.event else { continue };
        for (m, extension) in view.members_with_extensions() {
            let name = history.name(history.incarnation_of(m).unwrap());
            assert_eq!(extension, plan(name).extension().as_ref(), "{name} in {view}");
        }
    }
}

#[test]
fn message_with_an_extension_of_a_later_version_is_reported_as_failed() {
    let mut c = Cluster::new(Settings::new(1, StackPlan::udp()));
    c.form(&["A", "B"]);
    let to = c.history().id(c.incarnation("B").unwrap());
    let message =
        Message::unicast(to, Body::bytes("x")).with_extension(Extension::from_contents(&[2, 0]));
    let sync = Some(AckOptions { level: SyncLevel::OnDeliver, timeout: None, to: None });
    let send =
        SendRequest { op: Some(OpId(10_000_000)), message, try_only: false, deadline: None, sync };
    c.command("A", Command::Send(send));
    c.run_for(SECOND);
    let mut failures = 0;
    c.node("A").unwrap().stack().inspect(&mut |_, name, value| {
        if name == "failures_told" {
            failures = value;
        }
    });
    assert_eq!(failures, 1);
}
