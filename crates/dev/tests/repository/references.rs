//! References resolve inside the repository.

use crate::{File, assert_none, files, root};
use std::path::Path;

/// Documents that are not part of the repository.
const EXTERNAL: &[&str] = &[
    "DECISIONS",
    "WIRE §",
    "WIRE.md",
    "PROTOCOL-NOTES",
    "INVARIANTS",
    "BEHAVIOURS",
    "LAYOUT.md",
    "REQUIREMENTS.md",
    "REDESIGN",
    "UX.md",
    "PERF.md",
    "TAIL-REPAIR",
    "../shared",
];

fn documents() -> Vec<File> {
    let mut all = files("", &[".rs", ".md", ".toml", ".xml", ".java", ".lua"]);
    all.retain(|f| !f.path.ends_with("repository/references.rs"));
    all
}

/// Applies `check` to every line, and prefixes its findings with their position.
fn scan(check: impl Fn(&File, &str) -> Vec<String>) -> Vec<String> {
    let mut problems = Vec::new();
    for file in &documents() {
        for (i, line) in file.text.lines().enumerate() {
            let found = check(file, line).into_iter();
            problems.extend(found.map(|problem| format!("{}:{}: {problem}", file.path, i + 1)));
        }
    }
    problems
}

fn is_path_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '/' | '.' | '-' | '_')
}

#[test]
fn no_external_document_is_cited() {
    assert_none(&scan(|_, line| {
        let is_cited = |name: &&&str| {
            line.match_indices(**name).any(|(at, _)| {
                // `REQUIREMENTS` and the like are also names of constants.
                let rest = &line[at + name.len()..];
                !line[..at].ends_with('_') && !rest.starts_with([':', '_'])
            })
        };
        EXTERNAL.iter().filter(is_cited).map(|name| format!("cites {name}")).collect()
    }));
}

#[test]
fn cited_files_and_decisions_exist() {
    let decisions = files("docs/internals/decisions", &[".md"]);
    let has_decision = |n: &str| decisions.iter().any(|d| d.path.contains(&format!("/{n}")));
    assert_none(&scan(|file, line| {
        let mut missing = Vec::new();
        let is_markdown = file.path.ends_with(".md");
        for word in line.split(|c| !is_path_char(c)).map(|word| word.trim_end_matches('.')) {
            let from_root = word.starts_with("docs/") || is_markdown && word.starts_with("crates/");
            let is_pattern = word.contains("NAME") || word.ends_with(['-', '_']);
            if from_root && !is_pattern && !root().join(word).exists() {
                missing.push(word.to_owned());
            }
        }
        let dir = root().join(Path::new(&file.path).parent().unwrap_or(Path::new("")));
        for link in line.split("](").skip(1).filter(|_| is_markdown) {
            let target = link.split([')', '#']).next().unwrap_or_default();
            if !target.contains(':') && !dir.join(target).exists() {
                missing.push(target.to_owned());
            }
        }
        for rest in line.to_lowercase().split("decision ").skip(1) {
            let number = rest.get(..3).filter(|n| n.bytes().all(|b| b.is_ascii_digit()));
            missing.extend(number.filter(|n| !has_decision(n)).map(|n| format!("decision {n}")));
        }
        missing.iter().map(|name| format!("{name} does not exist")).collect()
    }));
}

#[test]
fn contributing_lists_every_test_switch() {
    let read = |path| std::fs::read_to_string(root().join(path)).expect("the document exists");
    let listed = read("CONTRIBUTING.md");
    let product: String = files("crates", &[".rs"])
        .iter()
        .filter(|f| f.path.contains("/src/") && !f.path.starts_with("crates/sim/"))
        .map(|f| f.text.as_str())
        .collect();
    assert_none(&scan(|file, line| {
        let names = line.split(|c: char| !c.is_ascii_uppercase() && c != '_');
        let names = names.filter(|name| file.path.ends_with(".rs") && name.starts_with("RGROUPS_"));
        let unlisted = names.filter(|name| !listed.contains(name) && !product.contains(name));
        unlisted.map(|name| format!("{name} is not listed in CONTRIBUTING.md")).collect()
    }));
}
