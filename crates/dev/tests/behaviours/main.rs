//! Generates `docs/reference/behaviours.md`, which lists the behaviour of a group under adverse
//! conditions with the tests and scenarios that cover it.
//!
//! A catalogued name is a test function in any crate, or a file in `crates/sim/tests/scenarios`.
//! Those tests run in their own crates. This binary checks that they exist, that no behaviour is
//! omitted, and that the page is up to date. To regenerate the page:
//!
//! ```text
//! RGROUPS_REWRITE=1 cargo test -p rgroups-dev --test behaviours
//! ```

mod catalogue;
mod leader_crashes;
mod merging;
mod network;
mod reliability;
mod rpc;
mod shared;
mod sources;

use catalogue::{Behaviour, Class, Coverage};
use sources::Sources;
use std::fmt::Write as _;
use std::path::PathBuf;

const HEAD: &str = "\
# Behaviours

This page lists, by class, how a group behaves under adverse conditions and which tests cover each
behaviour. Flow control, digests and synchronous sends are under [Requirements](requirements.md).

A test is a function in the crate given in parentheses (`grep -rn NAME crates`). A scenario is the
file `crates/sim/tests/scenarios/NAME.txt`. The tests in `rgroups` and most of those in `cli` use
real sockets; all others run in virtual time. Where coverage is partial or missing, the last column
explains the gap.

This page is generated; do not edit it. To update it:

```sh
RGROUPS_REWRITE=1 cargo test -p rgroups-dev --test behaviours
```
";

fn render(classes: &[Class], sources: &Sources) -> String {
    let mut text = HEAD.to_owned();
    let (mut full, mut partial, mut missing) = (0, 0, 0);
    for class in classes {
        let name = class.name;
        let _ =
            write!(text, "\n## {name}\n\n| id | behaviour | tests and scenarios | coverage |\n");
        text += "|---|---|---|---|\n";
        for Behaviour { id, description, coverage } in class.behaviours {
            let (count, how) = match coverage {
                Coverage::Full(_) => (&mut full, "full".to_owned()),
                Coverage::Partial(_, gap) => (&mut partial, format!("partial: {gap}")),
                Coverage::Missing(why) => (&mut missing, format!("missing: {why}")),
            };
            *count += 1;
            let tests = coverage.tests().iter().map(|t| {
                let locations = sources.locations(t).unwrap_or_default();
                format!("`{t}` ({})", locations.join(", "))
            });
            let tests = tests.collect::<Vec<_>>().join("<br>");
            let _ = writeln!(text, "| {id} | {description} | {tests} | {how} |");
        }
    }
    let all = full + partial + missing;
    let _ = writeln!(
        text,
        "\n{all} behaviours: {full} fully covered, {partial} partly covered, {missing} missing."
    );
    text
}

#[test]
fn catalogue_lists_every_behaviour() {
    for class in &catalogue::CLASSES {
        let listed: Vec<&str> = class.behaviours.iter().map(|b| b.id).collect();
        assert_eq!(listed, class.ids, "{}", class.name);
    }
}

#[test]
fn catalogued_tests_and_scenarios_exist() {
    let sources = Sources::read();
    let rows = catalogue::CLASSES.iter().flat_map(|c| c.behaviours);
    let named = rows.flat_map(|b| b.coverage.tests().iter().map(|t| (b.id, *t)));
    let absent: Vec<_> = named.filter(|(_, t)| sources.locations(t).is_none()).collect();
    assert!(absent.is_empty(), "unknown tests or scenarios: {absent:?}");
}

#[test]
fn coverage_gaps_are_explained() {
    for b in catalogue::CLASSES.iter().flat_map(|c| c.behaviours) {
        match b.coverage {
            Coverage::Full(tests) => assert!(!tests.is_empty(), "{}", b.id),
            Coverage::Partial(tests, gap) => {
                assert!(!tests.is_empty() && !gap.is_empty(), "{}", b.id);
            }
            Coverage::Missing(why) => assert!(!why.is_empty(), "{}", b.id),
        }
    }
}

#[test]
fn page_is_up_to_date() {
    let page = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/behaviours.md");
    let text = render(&catalogue::CLASSES, &Sources::read());
    if std::env::var_os("RGROUPS_REWRITE").is_some() {
        std::fs::write(&page, &text).expect("the page is writable");
    }
    let written = std::fs::read_to_string(&page).expect("the page exists");
    assert!(
        written == text,
        "docs/reference/behaviours.md is stale; regenerate it with RGROUPS_REWRITE=1"
    );
}
