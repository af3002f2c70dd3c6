//! Requirements that the scripts in crates/sim/tests/scenarios verify.

use rgroups_sim::script;
use std::path::PathBuf;

crate::tests![
    last_multicasts_of_a_crashed_sender_are_repaired => "S0-21";
];

fn last_multicasts_of_a_crashed_sender_are_repaired() {
    assert_scenario_passes("last_messages_of_a_crashed_sender");
}

/// Runs the named scenario and asserts that it passes.
fn assert_scenario_passes(name: &str) {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../sim/tests/scenarios");
    let ran =
        script::run_file(&folder.join(format!("{name}.txt")), false).expect("a readable scenario");
    assert!(ran.failures.is_empty(), "{:?}", ran.failures);
}
