//! Checks the assumption behind the state cache.

use super::search::Search;
use super::*;

#[test]
fn nodes_with_equal_state_behave_identically() {
    let limits = Limits { losses: 0, crashes: 1, delays: 0, max_states: None };
    let mut search = Search::new(Scenario::new(Victim::Member).set_up(), limits);
    search.run(&mut |_| {});
    let compared = search.initial.cache.check_equivalence();
    println!("{compared} steps compared");
    assert!(compared > 1000, "{compared}");
}
