//! No test is switched off: a script in `.ci` runs every ignored test.

use crate::{assert_none, files};

/// Marks a function that other tests run as a process, and that tests nothing by itself.
const ENTRY_POINT: &str = r#"#[ignore = "entry point of child processes"]"#;

#[test]
fn every_ignored_test_is_run_by_a_script() {
    let scripts: String = files(".ci", &["run", "long"]).into_iter().map(|f| f.text).collect();
    let mut problems = Vec::new();
    for file in files("crates", &[".rs"]) {
        for line in file.text.lines().map(str::trim) {
            if !line.starts_with("#[ignore") || line == ENTRY_POINT {
                continue;
            }
            let peer = line.trim_start_matches("#[ignore = \"needs ").trim_end_matches("\"]");
            if !scripts.contains(&format!(".ci/needs '{peer}'")) {
                problems.push(format!("{}: no script runs {line}", file.path));
            }
        }
    }
    assert_none(&problems);
}
