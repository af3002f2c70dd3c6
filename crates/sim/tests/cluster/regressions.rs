//! Replays the swarm failures saved in `regressions/`. See `docs/internals/simulator.md`.

use rgroups_sim::swarm;
use rgroups_sim::swarm::Configuration;
use std::collections::BTreeSet;
use std::path::Path;

/// Scenarios that still fail, with the invariants that they violate. Remove a line with its fix.
const KNOWN_FAILING: &[(&str, &str)] = &[("welcome-of-stale-leader", "K9")];

#[test]
fn saved_scenarios_pass_unless_known_to_fail() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/regressions");
    let mut failing = BTreeSet::new();
    let mut details = String::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        let text = std::fs::read_to_string(&path).unwrap();
        let scenario: Configuration = text.parse().unwrap_or_else(|e| panic!("{name}: {e}"));
        let violations = swarm::run_configuration(&scenario, false).0.violations;
        details.extend(violations.iter().map(|v| format!("{name}: {v}\n")));
        let invariants: BTreeSet<&str> = violations.iter().map(|v| v.invariant).collect();
        if !invariants.is_empty() {
            failing.insert((name, Vec::from_iter(invariants).join(" ")));
        }
    }
    let known = KNOWN_FAILING.iter().map(|(n, i)| ((*n).to_owned(), (*i).to_owned())).collect();
    assert_eq!(failing, known, "\n{details}");
}
