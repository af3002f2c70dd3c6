//! Replays the swarm failures saved in `regressions/`. See `docs/internals/testing.md`.

use rgroups_sim::oracle::Invariant;
use rgroups_sim::swarm;
use rgroups_sim::swarm::Configuration;
use std::collections::BTreeSet;
use std::path::Path;

/// Scenarios that still fail, once for each invariant that they violate. Remove an entry with its
/// fix.
const KNOWN_FAILING: &[(&str, Invariant)] = &[];

#[test]
fn saved_scenarios_pass_unless_known_to_fail() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/regressions");
    let mut failing: BTreeSet<(String, Invariant)> = BTreeSet::new();
    let mut details = String::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        let text = std::fs::read_to_string(&path).unwrap();
        let scenario: Configuration = text.parse().unwrap_or_else(|e| panic!("{name}: {e}"));
        let violations = swarm::run_configuration(&scenario, false).0.violations;
        details.extend(violations.iter().map(|v| format!("{name}: {v}\n")));
        failing.extend(violations.iter().map(|v| (name.clone(), v.invariant)));
    }
    let known = KNOWN_FAILING.iter().map(|(n, i)| ((*n).to_owned(), *i)).collect();
    assert_eq!(failing, known, "\n{details}");
}
