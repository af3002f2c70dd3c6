//! No test is switched off: a script in `.ci` runs every ignored test.

use crate::{assert_none, files};

/// Marks a function that other tests run as a process, and that tests nothing by itself.
const ENTRY_POINT: &str = r#"#[ignore = "entry point of child processes"]"#;

#[test]
fn every_ignored_test_is_run_by_a_script() {
    let scripts: String = files(".ci", &["run", "long"]).into_iter().map(|f| f.text).collect();
    let mut problems = Vec::new();
    for file in files("crates", &[".rs"]) {
        let segments: Vec<&str> = file.path.split('/').collect();
        let is_test_module =
            matches!(segments[..], [_, _, "tests", _, .., name] if name != "main.rs");
        for (line, next) in file.text.lines().zip(file.text.lines().skip(1)) {
            if !line.trim_start().starts_with("#[ignore") || line == ENTRY_POINT {
                continue;
            }
            let peer = line.trim_start_matches("#[ignore = \"needs ").trim_end_matches("\"]");
            if !scripts.contains(&format!(".ci/needs '{peer}'")) {
                problems.push(format!("{}: no script runs {line}", file.path));
            }
            if !is_test_module || !next.trim_start_matches("async ").starts_with("fn ") {
                problems.push(format!(
                    "{}: {line} must directly precede a function in a module of an integration test",
                    file.path
                ));
            }
        }
    }
    assert_none(&problems);
}
