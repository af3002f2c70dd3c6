//! Checks the assumption behind the state cache, and the initial state of a sequencer change.

use super::search::Search;
use super::*;
use crate::history::EventKind;

#[test]
fn nodes_with_equal_state_behave_identically() {
    let limits = Limits { losses: 0, crashes: 1, delays: 0, max_states: None };
    let mut search = Search::new(Scenario::new(Victim::Member).set_up(), limits);
    search.run(&mut |_| {});
    let compared = search.initial.cache.check_equivalence();
    println!("{compared} steps compared");
    assert!(compared > 1000, "{compared}");
}

#[test]
fn sequencer_crashes_with_ordered_and_unordered_multicasts() {
    let h = Scenario::new(Victim::Sequencer).set_up().history;
    let deliveries = h.entries.iter().filter_map(|entry| match entry.event {
        EventKind::Delivered { message, .. } => Some((h.name(entry.incarnation?), message.0)),
        _ => None,
    });
    assert_eq!(deliveries.collect::<Vec<_>>(), [("A", 0), ("D", 0), ("A", 1)]);
    assert_eq!(h.messages.len(), 3);
}
