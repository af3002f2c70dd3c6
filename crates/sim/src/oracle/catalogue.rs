//! Tests that the table of invariants in `invariants.md` is complete and accurate.
//!
//! Each row must name the oracle that checks the invariant, and a test in which that oracle reports
//! a violation.

use std::path::{Path, PathBuf};

/// The invariants that the simulator must check.
const REQUIRED: &str = "A1 A2 A3 A4 A5 A6 A7 A8 A9 A10 A11 A12 A13 A14 A15 A16 A17 B1 B2 B3 B4 \
    C1 C2 C3 C4 C5 C6 C7 C8 C9 C10 C11a C11b C12 C13 C14 C15 C16 C17 D1 D2 D3 D4 E1 E2 E3 E4 E5 E6 E7 E8 E9 \
    F1 F2 F3 F4 F5 F6 F7 G1 G2 G3 H1 H2 H3 H4 H5 H6 H7 I1 I2 I3 J1 J2 J3 J4 J5 J6 K1 K2 K3 K4 \
    K7 K8 K9 K10 K11 K12 K13 M3 M4 M6 N1 O1";

/// A row of the table: an invariant id, the module that checks it and a test of that check.
struct Row {
    invariant: String,
    oracle: String,
    test: String,
}

fn rows() -> Vec<Row> {
    let cells = |line: &str| -> Vec<String> {
        line.split('|').map(|c| c.trim().trim_matches('`').to_owned()).collect()
    };
    let table = include_str!("invariants.md").lines().filter(|raw_line| raw_line.starts_with('|'));
    let row =
        |c: Vec<String>| Row { invariant: c[1].clone(), oracle: c[3].clone(), test: c[4].clone() };
    table.skip(2).map(|raw_line| row(cells(raw_line))).collect()
}

/// Returns the checking code and the test code of an oracle, which is a file or a directory.
fn sources(oracle: &str) -> (String, String) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/oracle");
    let mut files: Vec<PathBuf> = vec![folder.join(format!("{oracle}.rs"))];
    let inside = std::fs::read_dir(folder.join(oracle)).into_iter().flatten();
    files.extend(inside.map(|f| f.unwrap().path()));
    let (mut checks, mut tests) = (String::new(), String::new());
    for file in files {
        let Ok(text) = std::fs::read_to_string(&file) else { continue };
        let all_tests = file.file_name().is_some_and(|n| n == "tests.rs");
        match text.split_once("#[cfg(test)]\nmod tests {") {
            _ if all_tests => tests += &text,
            Some((before, after)) => {
                checks += before;
                tests += after;
            }
            None => checks += &text,
        }
    }
    (checks, tests)
}

#[test]
fn every_invariant_has_an_oracle_and_a_test() {
    let rows = rows();
    let listed: Vec<&str> = rows.iter().map(|r| r.invariant.as_str()).collect();
    let missing: Vec<&str> =
        REQUIRED.split_whitespace().filter(|id| !listed.contains(id)).collect();
    assert!(missing.is_empty(), "no oracle for {missing:?}");
    for Row { invariant, oracle, test } in &rows {
        let (checks, tests) = sources(oracle);
        let name = format!("\"{invariant}\"");
        assert!(checks.contains(&name), "{oracle} does not check {invariant}");
        let body = tests.split_once(&format!("fn {test}()"));
        let body = body.map(|(_, rest)| rest.split("#[test]").next().unwrap_or_default());
        assert!(body.is_some_and(|b| b.contains(&name)), "{test} does not assert on {invariant}");
    }
}
