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
    c.is_ascii_alphanumeric() || matches!(c, '/' | '.' | '-' | '_' | '#')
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

/// Design reasons belong in the subsystem's page in `docs/internals`.
#[test]
fn no_decision_record_is_cited() {
    let mut problems = Vec::new();
    for file in &documents() {
        // A citation can continue on the next line of a comment.
        let words = file.text.split([' ', '\n', '/', '!', '(', '[']);
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        for pair in words.windows(2) {
            let is_numbered = pair[1].bytes().take_while(u8::is_ascii_digit).count() == 3;
            if is_numbered && pair[0].trim_end_matches('s').eq_ignore_ascii_case("decision") {
                problems.push(format!("{} cites {}", file.path, pair.join(" ")));
            }
        }
    }
    assert_none(&problems);
}

/// Returns the anchors that GitHub and mdBook derive from the headings of a page.
fn anchors(markdown: &str) -> Vec<String> {
    let mut anchors = Vec::new();
    let mut in_code = false;
    for line in markdown.lines() {
        if line.trim_start().starts_with("```") {
            in_code = !in_code;
        }
        if in_code || !line.starts_with('#') {
            continue;
        }
        let mut base = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        base.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
        let mut anchor = base.clone();
        let mut repetitions = 0;
        while anchors.contains(&anchor) {
            repetitions += 1;
            anchor = format!("{base}-{repetitions}");
        }
        anchors.push(anchor);
    }
    anchors
}

#[test]
fn anchors_follow_the_headings() {
    let page = "# The `try_send` call, again\n```sh\n# comment\n```\n## Limits\n### Limits\n";
    assert_eq!(anchors(page), ["the-try_send-call-again", "limits", "limits-1"]);
}

/// Returns whether the file of `target` exists relative to `dir`, and has its `#anchor` if any.
fn resolves(dir: &Path, target: &str) -> bool {
    match target.split_once('#') {
        Some((path, anchor)) => std::fs::read_to_string(dir.join(path))
            .is_ok_and(|page| anchors(&page).iter().any(|known| known == anchor)),
        None => dir.join(target).exists(),
    }
}

#[test]
fn cited_files_and_anchors_exist() {
    assert_none(&scan(|file, line| {
        let mut missing = Vec::new();
        let is_markdown = file.path.ends_with(".md");
        for word in line.split(|c| !is_path_char(c)).map(|word| word.trim_end_matches('.')) {
            let from_root = word.starts_with("docs/") || is_markdown && word.starts_with("crates/");
            let is_pattern = word.contains("NAME") || word.ends_with(['-', '_', '#']);
            if from_root && !is_pattern && !resolves(&root(), word) {
                missing.push(word);
            }
        }
        if is_markdown {
            let (dir, name) = file.path.rsplit_once('/').unwrap_or(("", &file.path));
            for link in line.split("](").skip(1) {
                let target = link.split(')').next().unwrap_or_default();
                let page = if target.starts_with('#') { name } else { "" };
                let is_local = !target.contains(':');
                if is_local && !resolves(&root().join(dir), &format!("{page}{target}")) {
                    missing.push(target);
                }
            }
        }
        missing.iter().map(|name| format!("{name} does not exist")).collect()
    }));
}

#[test]
fn contributing_lists_every_test_switch() {
    let read = |path| std::fs::read_to_string(root().join(path)).expect("the document exists");
    let listed = read("CONTRIBUTING.md");
    let test_crates = ["crates/sim/", "crates/system-tests/", "crates/test-support/"];
    let product: String = files("crates", &[".rs"])
        .iter()
        .filter(|f| f.path.contains("/src/") && !test_crates.iter().any(|c| f.path.starts_with(c)))
        .map(|f| f.text.as_str())
        .collect();
    assert_none(&scan(|file, line| {
        let names = line.split(|c: char| !c.is_ascii_uppercase() && c != '_');
        let names = names.filter(|name| file.path.ends_with(".rs") && name.starts_with("RGROUPS_"));
        let unlisted = names.filter(|name| !listed.contains(name) && !product.contains(name));
        unlisted.map(|name| format!("{name} is not listed in CONTRIBUTING.md")).collect()
    }));
}
