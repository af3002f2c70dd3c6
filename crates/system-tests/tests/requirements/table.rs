//! Generates the requirement tables of `docs/reference/verification.md`, and prints the report of a
//! full-size run.

use rgroups_system_tests::catalogue::{EXPERIMENTS, Experiment, REQUIREMENTS};
use rgroups_system_tests::verification_page::check;
use std::fmt::Write as _;
use std::time::Duration;

/// The result of a test.
pub(crate) struct Outcome {
    pub(crate) name: &'static str,
    pub(crate) passed: bool,
    pub(crate) took: Duration,
    /// The amounts that the test used, if they depend on the size of the run.
    pub(crate) amounts: Vec<String>,
}

/// Checks the page against the catalogue and the list of tests. It does not depend on results.
pub(crate) fn check_page(tests: &[(&'static str, &'static [&'static str])]) {
    let cell =
        |names: &[&str]| names.iter().map(|n| format!("`{n}`")).collect::<Vec<_>>().join("<br>");
    let mut text = "| id | requirement | tests |\n|---|---|---|\n".to_owned();
    for (id, description) in REQUIREMENTS {
        let of_id = tests.iter().filter(|(_, ids)| ids.contains(id));
        let names: Vec<&str> = of_id.map(|(name, _)| *name).collect();
        let _ = writeln!(text, "| {id} | {description} | {} |", cell(&names));
    }
    check("requirements", &text);

    let mut text = "| test | requirements |\n|---|---|\n".to_owned();
    for module in ["flow_control", "sync_sends", "flush"] {
        text += &route_suite_rows(module);
    }
    check("routes", &text);

    let mut text =
        "| id | scenario | JGroups 5.5.6 | rgroups | tests |\n|---|---|---|---|---|\n".to_owned();
    for Experiment { id, scenario, jgroups, rgroups, tests } in EXPERIMENTS {
        let _ = writeln!(text, "| {id} | {scenario} | {jgroups} | {rgroups} | {} |", cell(tests));
    }
    check("experiments", &text);
}

/// Returns one row for each test in a module of the route suite that names its requirements.
fn route_suite_rows(module: &str) -> String {
    let path = format!("{}/../rgroups/tests/api/routes/{module}.rs", env!("CARGO_MANIFEST_DIR"));
    let source = std::fs::read_to_string(path).expect("the module exists");
    let mut rows = String::new();
    for test in source.split("/// Requirements: ").skip(1) {
        let ids = test.lines().next().expect("a list of ids");
        for id in ids.split(", ") {
            assert!(REQUIREMENTS.iter().any(|(known, _)| *known == id), "unknown requirement {id}");
        }
        let (_, signature) = test.split_once("fn ").expect("a function");
        let (name, _) = signature.split_once('(').expect("a parameter list");
        let _ = writeln!(rows, "| `{module}::{name}` | {ids} |");
    }
    rows
}

/// Prints the amounts and run times of the tests whose size varies.
pub(crate) fn print_amounts(ran: &[Outcome]) {
    println!("| test | amount | seconds | result |\n|---|---|---|---|");
    let mut sized: Vec<&Outcome> = ran.iter().filter(|o| !o.amounts.is_empty()).collect();
    sized.sort_by_key(|o| o.name);
    for o in sized {
        // A test that loops over several variants records the same amount for each.
        let mut amounts = o.amounts.clone();
        amounts.dedup();
        let (name, amounts, seconds) = (o.name, amounts.join(", "), o.took.as_secs_f64());
        let result = if o.passed { "passed" } else { "FAILED" };
        println!("| `{name}` | {amounts} | {seconds:.0} | {result} |");
    }
    let (all, passed) = (ran.len(), ran.iter().filter(|o| o.passed).count());
    let seconds = ran.iter().map(|o| o.took).sum::<Duration>().as_secs_f64();
    println!("\n{passed} of {all} tests passed; their run times add up to {seconds:.0} s.");
}

/// Formats a number with thousands separators.
pub(crate) fn grouped(n: u64) -> String {
    let digits = n.to_string();
    let groups: Vec<&str> = digits
        .as_bytes()
        .rchunks(3)
        .rev()
        .map(|c| std::str::from_utf8(c).expect("digits"))
        .collect();
    groups.join(",")
}
