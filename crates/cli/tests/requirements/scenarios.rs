//! Requirements that simulator scenarios verify.

use rgroups_sim::script;
use std::path::PathBuf;

crate::tests![
    the_tail_of_a_dead_sender => "S0-21";
];

fn the_tail_of_a_dead_sender() {
    holds("s0_21_the_tail_of_a_dead_sender");
}

/// Runs the named scenario and asserts that it passes.
fn holds(name: &str) {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../sim/tests/scenarios");
    let ran =
        script::run_file(&folder.join(format!("{name}.txt")), false).expect("a readable scenario");
    assert!(ran.failures.is_empty(), "{:?}", ran.failures);
}
