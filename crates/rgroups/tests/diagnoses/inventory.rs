//! Checks `docs/internals/diagnoses.md` against the table of codes and the sources.

use rgroups::codes::ALL;
use std::collections::BTreeSet;
use std::path::Path;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

fn page() -> String {
    std::fs::read_to_string(format!("{ROOT}/docs/internals/diagnoses.md")).expect("readable")
}

/// Returns the text of all Rust files below `dir`.
fn sources(dir: &Path) -> String {
    let mut text = String::new();
    for entry in std::fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            text += &sources(&path);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            text += &std::fs::read_to_string(path).expect("text");
        }
    }
    text
}

#[test]
fn every_code_is_listed_once() {
    let page = page();
    let codes = ALL.iter().map(|code| code.code);
    let wrong: Vec<&str> = codes.filter(|code| page.matches(code).count() != 1).collect();
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn every_logged_code_has_a_row() {
    let (page, sources) = (page(), sources(&Path::new(ROOT).join("crates")));
    let after_field = sources.split("code = \"").skip(1);
    let quoted: BTreeSet<&str> = after_field.filter_map(|rest| rest.split('"').next()).collect();
    let logged = ALL.iter().map(|c| c.code).filter(|code| quoted.contains(code));
    let missing: Vec<&str> =
        logged.filter(|code| !page.contains(&format!("\n| {code} |"))).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn every_listed_test_exists() {
    let (page, sources) = (page(), sources(&Path::new(ROOT).join("crates")));
    let rows = page.lines().filter(|line| line.starts_with('|'));
    let names = rows.flat_map(|row| row.split('`').skip(1).step_by(2));
    let defined: BTreeSet<&str> =
        sources.split("fn ").filter_map(|rest| rest.split('(').next()).collect();
    let missing: Vec<&str> = names.filter(|name| !defined.contains(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}
