//! Generates the list of behaviours under adverse conditions in `docs/reference/verification.md`.
//!
//! A catalogued name is a test function in any crate, or a file in `crates/sim/tests/scenarios`.
//! Those tests run in their own crates. This binary checks that they exist, that no behaviour is
//! omitted, and that the page is up to date. To regenerate the page:
//!
//! ```text
//! RGROUPS_REWRITE=1 cargo test -p rgroups-system-tests --test behaviours
//! ```

mod catalogue;
mod leader_crashes;
mod merging;
mod network;
mod partition_matrix;
mod reliability;
mod rpc;
mod shared;
mod sources;

use catalogue::{Behaviour, Class, Coverage};
use rgroups_system_tests::verification_page;
use sources::Sources;
use std::fmt::Write as _;

fn render(classes: &[Class]) -> String {
    let mut sections = Vec::new();
    for class in classes {
        let mut text = format!("### {}\n\n", class.name);
        for Behaviour { id, description, coverage } in class.behaviours {
            let gap = match coverage {
                Coverage::Full(_) => String::new(),
                Coverage::Partial(_, gap) => format!(" **Partly covered:** {gap}."),
                Coverage::Missing(why) => format!(" **Missing:** {why}."),
            };
            let _ = writeln!(text, "- {id}: {description}.{gap}");
        }
        sections.push(text);
    }
    sections.join("\n")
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
    let absent: Vec<_> = named.filter(|(_, t)| !sources.contains(t)).collect();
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
    verification_page::check("behaviours", &render(&catalogue::CLASSES));
}
