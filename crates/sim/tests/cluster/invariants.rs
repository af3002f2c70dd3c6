//! Tests that every [`Invariant`] has an oracle, and a test in which that oracle reports it.

use rgroups_sim::oracle::Invariant;
use std::path::{Path, PathBuf};

/// The invariants that the swarm checks itself, because they are not properties of a history.
const WITHOUT_ORACLE: [Invariant; 5] = [
    Invariant::DiscoveryEntries,
    Invariant::ScopedDiscovery,
    Invariant::NoAgeing,
    Invariant::BoundedProbes,
    Invariant::ValidPlan,
];

fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).expect("the directory exists");
    entries.map(|entry| entry.expect("the directory is readable").path()).collect()
}

/// Returns the files at or below `path`.
fn files(path: &Path) -> Vec<PathBuf> {
    if path.is_dir() {
        entries(path).iter().flat_map(|entry| files(entry)).collect()
    } else {
        vec![path.to_owned()]
    }
}

/// Returns the checking code and the test code of an oracle, which is a file or a directory.
fn sources(oracle: &Path) -> (String, String) {
    let mut checks = String::new();
    let mut tests = String::new();
    for file in files(oracle) {
        let text = std::fs::read_to_string(&file).expect("the file is readable");
        match text.split_once("#[cfg(test)]\nmod tests {") {
            _ if file.ends_with("tests.rs")
                || file.parent().is_some_and(|dir| dir.ends_with("tests")) =>
            {
                tests += &text
            }
            Some((before, after)) => {
                checks += before;
                tests += after;
            }
            None => checks += &text,
        }
    }
    (checks, tests)
}

/// Returns whether `source` names `invariant` outside comments.
fn mentions(source: &str, invariant: Invariant) -> bool {
    let path = format!("Invariant::{invariant:?}");
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != ':'))
        .any(|word| word == path)
}

#[test]
fn every_invariant_has_an_oracle_and_a_test() {
    let oracles = entries(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src/oracle"));
    let mut unchecked = Invariant::ALL.to_vec();
    for oracle in oracles {
        let (checks, tests) = sources(&oracle);
        for &invariant in Invariant::ALL.iter().filter(|i| mentions(&checks, **i)) {
            unchecked.retain(|other| *other != invariant);
            let reported = match invariant.name().split_once('/') {
                Some((whole, _aspect)) => whole.parse().unwrap(),
                None => invariant,
            };
            assert!(mentions(&tests, reported), "no test of {oracle:?} asserts on {reported}");
        }
    }
    assert_eq!(unchecked, WITHOUT_ORACLE);
}

#[test]
fn names_are_unique() {
    for invariant in Invariant::ALL {
        assert_eq!(invariant.name().parse(), Ok(*invariant));
    }
}
