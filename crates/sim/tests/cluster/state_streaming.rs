//! STATE: streaming state transfer under load and across membership changes.
//!
//! `pad_states` enlarges every state so that a transfer takes many chunks.

use crate::state_common;

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::state::StateConfig;
use rgroups_core::stack::app::{StateEnd, StateOutcome};
use rgroups_sim::cluster::{Cluster, Consumption, StatePolicy, StateTransferResult};
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::network::Link;
use state_common::{SECOND, assert_states_converge, fetch_results, id, ms, traffic};

/// Returns a stack with a window of 20 chunks. The states in these tests have several hundred
/// chunks.
fn plan() -> StackPlan {
    let state =
        StateConfig { buffer_size: size(1000), window: size(20_000), ..StateConfig::default() };
    state_common::plan().insert_above("STATE_TRANSFER", state).without("STATE_TRANSFER")
}

fn size(n: u64) -> rgroups_core::types::attributes::ByteSize {
    rgroups_core::types::attributes::ByteSize(n)
}

const PADDING: usize = 400_000;

fn cluster(seed: u64, names: &[&str], link: Link) -> Cluster {
    let mut c = state_common::cluster(seed, names, link, plan());
    c.pad_states(PADDING);
    c
}

/// Runs until `name` has read `percent` of its state. Returns false if the transfer ended earlier.
fn await_progress(c: &mut Cluster, name: &str, percent: usize) -> bool {
    let reached = |c: &Cluster| c.state_bytes_read(name) >= PADDING / 100 * percent;
    assert!(c.run_until(60 * SECOND, |c| reached(c) || !fetch_results(c, name).is_empty()));
    reached(c)
}

fn provided_by(c: &Cluster, name: &str, provider: &str) -> bool {
    let provider = id(c, provider);
    matches!(fetch_results(c, name)[..], [StateTransferResult::Received(p, _)] if p == provider)
}

fn await_transfer(c: &mut Cluster, name: &str) {
    assert!(
        c.run_until(120 * SECOND, |c| !fetch_results(c, name).is_empty()),
        "the transfer should end"
    );
}

fn joins_while_all_send(seed: u64, link: Link) {
    let mut c = cluster(seed, &["A", "B"], link);
    traffic(&mut c, &["A", "B"], ms(300 + 13 * (seed % 10)));
    c.start_with_state("C", 120 * SECOND);
    traffic(&mut c, &["A", "B"], 3 * SECOND);
    await_transfer(&mut c, "C");
    let results = fetch_results(&c, "C");
    assert!(matches!(results[..], [StateTransferResult::Received(_, n)] if n > 0), "{results:?}");
    traffic(&mut c, &["A", "B", "C"], SECOND);
    assert_states_converge(&mut c, &["A", "B", "C"]);
}

#[test]
fn joiner_has_each_message_once_under_load() {
    for seed in 1..=4 {
        joins_while_all_send(seed, Link::lan());
    }
}

#[test]
fn joiner_has_each_message_once_under_loss_and_reordering() {
    let lossy = Link { loss: 0.1, jitter: ms(5), reordering: 0.05, ..Link::lan() };
    for seed in 1..=4 {
        joins_while_all_send(seed, lossy);
    }
}

/// The provider crashes or leaves when the requester has read `percent` of the state. The transfer
/// restarts with another provider and keeps nothing from the first.
fn provider_departs(seed: u64, percent: usize, leaves: bool) {
    let mut c = cluster(seed, &["A", "B"], Link::lan());
    traffic(&mut c, &["A", "B"], SECOND);
    c.start("C");
    assert!(c.run_until(20 * SECOND, |c| c.view("C").is_some_and(|v| v.members.len() == 3)));
    c.consumption("C", Consumption::Rate(200_000));
    c.fetch_state("C", None, 120 * SECOND);
    assert!(await_progress(&mut c, "C", percent), "the transfer is still running");
    match leaves {
        true => c.leave("A"),
        false => c.crash("A"),
    }
    traffic(&mut c, &["B"], 2 * SECOND);
    c.consumption("C", Consumption::Unlimited);
    // C must restart the transfer as soon as a view excludes the provider. The limit of 15 s proves
    // this, because C would give up on a silent provider only after 20 s.
    assert!(
        c.run_until(15 * SECOND, |c| !fetch_results(c, "C").is_empty()),
        "the transfer should end"
    );
    assert!(provided_by(&c, "C", "B"), "{:?}", fetch_results(&c, "C"));
    traffic(&mut c, &["B", "C"], SECOND);
    assert_states_converge(&mut c, &["B", "C"]);
}

#[test]
fn stream_restarts_when_provider_crashes() {
    for (seed, percent) in [(11, 1), (12, 10), (13, 50), (14, 90)] {
        provider_departs(seed, percent, false);
    }
}

#[test]
fn stream_restarts_when_provider_leaves() {
    for (seed, percent) in [(15, 1), (16, 50), (17, 90)] {
        provider_departs(seed, percent, true);
    }
}

#[test]
fn error_reports_bytes_received_from_lost_provider() {
    let mut c = cluster(18, &["A", "B"], Link::lan());
    c.consumption("B", Consumption::Rate(500_000));
    c.fetch_state("B", None, 60 * SECOND);
    assert!(await_progress(&mut c, "B", 20));
    c.crash("A");
    await_transfer(&mut c, "B");
    let [StateTransferResult::Failed(f)] = &fetch_results(&c, "B")[..] else {
        panic!("{:?}", fetch_results(&c, "B"))
    };
    assert_eq!((&f.end, &f.tried[0].outcome), (&StateEnd::NoProvider, &StateOutcome::Left));
    assert!(f.tried[0].bytes >= PADDING as u64 / 5, "{f:?}");
}

#[test]
fn slow_requester_delays_only_its_own_transfer() {
    let mut c = cluster(19, &["A", "B", "C"], Link::lan());
    traffic(&mut c, &["A", "B"], SECOND);
    c.consumption("C", Consumption::Rate(40_000));
    c.fetch_state("C", Some("A"), 600 * SECOND);
    // C reads 400 kB at 40 kB/s. A serves a new member in the meantime.
    c.start_with_state("D", 60 * SECOND);
    await_transfer(&mut c, "D");
    assert_eq!(fetch_results(&c, "C"), []);
    assert!(provided_by(&c, "D", "A"));
    await_transfer(&mut c, "C");
    assert!(provided_by(&c, "C", "A"));
    c.consumption("C", Consumption::Unlimited);
    traffic(&mut c, &["A", "B", "D"], SECOND);
    assert_states_converge(&mut c, &["A", "B", "C", "D"]);
}

#[test]
fn unconsumed_messages_do_not_delay_state() {
    let mut c = cluster(20, &["A", "B"], Link::lan());
    c.consumption("B", Consumption::Rate(100_000));
    c.fetch_state("B", None, 60 * SECOND);
    // These unicasts exceed A's flow control credit for B, and B's application cannot consume them
    // until the state transfer ends. The transfer must not wait for that credit.
    for _ in 0..20 {
        c.send("A", &rgroups_sim::cluster::Outgoing::new(Some("B"), 20_000));
    }
    await_transfer(&mut c, "B");
    assert!(provided_by(&c, "B", "A"), "{:?}", fetch_results(&c, "B"));
}

#[test]
fn stalled_requester_times_out_and_frees_provider() {
    let mut c = cluster(21, &["A", "B", "C"], Link::lan());
    traffic(&mut c, &["A", "B"], SECOND);
    c.consumption("C", Consumption::Stopped);
    c.fetch_state("C", None, 600 * SECOND);
    c.run_for(59 * SECOND);
    assert_eq!(fetch_results(&c, "C"), []);
    c.run_for(3 * SECOND);
    let [StateTransferResult::Failed(f)] = &fetch_results(&c, "C")[..] else {
        panic!("{:?}", fetch_results(&c, "C"))
    };
    assert_eq!(f.end, StateEnd::NotTaken { after: 60 * SECOND });
    c.consumption("C", Consumption::Unlimited);
    traffic(&mut c, &["A", "B", "C"], SECOND);
    assert_states_converge(&mut c, &["A", "B", "C"]);
    c.fetch_state("C", Some("A"), 60 * SECOND);
    assert!(c.run_until(60 * SECOND, |c| fetch_results(c, "C").len() == 2));
    assert!(
        matches!(fetch_results(&c, "C")[1], StateTransferResult::Received(..)),
        "A provides the state again"
    );
}

#[test]
fn concurrent_transfers_survive_requester_crash() {
    let mut c = cluster(22, &["A"], Link::lan());
    traffic(&mut c, &["A"], SECOND);
    for name in ["B", "C", "D"] {
        c.start_with_state(name, 120 * SECOND);
        c.consumption(name, Consumption::Rate(400_000));
    }
    assert!(await_progress(&mut c, "C", 30));
    c.crash("C");
    traffic(&mut c, &["A"], 2 * SECOND);
    for name in ["B", "D"] {
        c.consumption(name, Consumption::Unlimited);
        await_transfer(&mut c, name);
        assert!(
            matches!(fetch_results(&c, name)[..], [StateTransferResult::Received(..)]),
            "{:?}",
            fetch_results(&c, name)
        );
    }
    c.start_with_state("C", 60 * SECOND);
    await_transfer(&mut c, "C");
    traffic(&mut c, &["A"], SECOND);
    assert_states_converge(&mut c, &["A", "B", "C", "D"]);
}

#[test]
fn refusing_or_silent_provider_is_skipped() {
    for silent in [false, true] {
        let mut c = cluster(23, &["A", "B", "C"], Link::lan());
        traffic(&mut c, &["A", "B"], SECOND);
        c.provide_state("A", if silent { StatePolicy::Silent } else { StatePolicy::Refuses });
        c.fetch_state("C", None, 120 * SECOND);
        traffic(&mut c, &["A", "B"], SECOND);
        await_transfer(&mut c, "C");
        assert!(provided_by(&c, "C", "B"), "{:?}", fetch_results(&c, "C"));
        assert_states_converge(&mut c, &["A", "B", "C"]);
    }
}

#[test]
fn empty_state_differs_from_no_state() {
    let mut c = cluster(24, &[], Link::lan());
    c.pad_states(0);
    c.start_with_state("A", 5 * SECOND);
    await_transfer(&mut c, "A");
    assert_eq!(fetch_results(&c, "A"), [StateTransferResult::NoOtherMember]);
    c.start_with_state("B", 5 * SECOND);
    await_transfer(&mut c, "B");
    assert_eq!(fetch_results(&c, "B"), [StateTransferResult::Received(id(&c, "A"), 0)]);
}

/// The view that contains the joiner reaches the provider two seconds later than the joiner.
#[test]
fn provider_serves_joiner_missing_from_its_view() {
    let mut c = cluster(31, &["A", "B"], Link::lan());
    traffic(&mut c, &["A", "B"], SECOND);
    let view = Pattern {
        to: c.host("B"),
        protocol: Some("GMS".into()),
        kind: Some("VIEW".into()),
        ..Pattern::default()
    };
    c.add_rule(Rule::new(view, Action::Delay(2 * SECOND), None));
    c.start("C");
    assert!(c.run_until(20 * SECOND, |c| c.view("C").is_some_and(|v| v.members.len() == 3)));
    assert_eq!(c.view("B").map(|v| v.members.len()), Some(2), "B's view lacks the joiner");
    c.fetch_state("C", Some("B"), 120 * SECOND);
    assert!(
        c.run_until(10 * SECOND, |c| !fetch_results(c, "C").is_empty()),
        "the transfer ends within 10 s"
    );
    assert!(provided_by(&c, "C", "B"), "{:?}", fetch_results(&c, "C"));
    c.clear_rules();
    traffic(&mut c, &["A", "B", "C"], SECOND);
    assert_states_converge(&mut c, &["A", "B", "C"]);
}
