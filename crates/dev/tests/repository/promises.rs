//! Every promise has an entry in `docs/reference/verification.md`, which names tests that exist.
//!
//! An entry is a table row that quotes a few words of its promise, so the other words may change.

use crate::{File, assert_none, files, root};
use rgroups_sim::oracle::Invariant;

const GUARANTEES: &str = "docs/reference/guarantees.md";
const VERIFICATION: &str = "docs/reference/verification.md";
/// The header of the table that summarizes the guarantees, on whichever page.
const SUMMARY_HEADER: &str = "| feature | guarantee |";

/// The statements that one table of entries must cover.
#[derive(Debug)]
struct Promises {
    /// The heading of that table.
    heading: String,
    statements: Vec<String>,
}

#[derive(Debug)]
struct Entry {
    quote: String,
    /// Tests, as `module::function`, and invariants of the simulator.
    checks: Vec<String>,
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).expect("the page exists")
}

/// Returns the heading and the text of each subsection of the section `heading`.
fn subsections<'a>(page: &'a str, heading: &str) -> Vec<(&'a str, &'a str)> {
    let (_, rest) = page.split_once(&format!("\n## {heading}\n")).expect("the section exists");
    let section = rest.split("\n## ").next().unwrap_or_default();
    section.split("\n### ").skip(1).filter_map(|text| text.split_once('\n')).collect()
}

/// Splits text into its paragraphs and top-level bullets.
fn blocks(text: &str) -> Vec<String> {
    let text = text.replace("\n- ", "\n\n- ");
    text.split("\n\n").map(str::trim).filter(|block| !block.is_empty()).map(String::from).collect()
}

/// Removes link targets, emphasis, capitals and line breaks.
fn plain(markdown: &str) -> String {
    let mut parts = markdown.split("](");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        text += part.split_once(')').map_or(part, |(_target, rest)| rest);
    }
    text.retain(|c| !matches!(c, '[' | '*' | '`'));
    text.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase()
}

/// Returns the contents of the code spans in `markdown`.
fn code_spans(markdown: &str) -> impl Iterator<Item = &str> {
    markdown.split('`').skip(1).step_by(2)
}

fn entries(table: &str) -> Vec<Entry> {
    let rows = table.lines().filter(|line| line.starts_with('|')).skip(2);
    let entry = |row: &str| {
        let (quote, checks) = row[1..].split_once('|').expect("a row has two cells");
        Entry { quote: plain(quote), checks: code_spans(checks).map(String::from).collect() }
    };
    rows.map(entry).collect()
}

fn all_promises() -> Vec<Promises> {
    let mut all = Vec::new();
    for (heading, text) in subsections(&read(GUARANTEES), "Promises") {
        let mut statements = blocks(text);
        statements.retain(|block| !block.starts_with("Limits:"));
        all.push(Promises { heading: heading.to_owned(), statements });
    }

    let readme = read("README.md");
    let mut statements = blocks(readme.split("\n## ").next().unwrap_or_default());
    statements.retain(|block| block.starts_with("- "));
    all.push(Promises { heading: "Claims of the README".to_owned(), statements });

    let pages = files("", &[".md"]);
    let table = pages.iter().find_map(|page| page.text.split_once(SUMMARY_HEADER));
    let (_, table) = table.expect("a page summarizes the guarantees");
    let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
    let statements = rows.map(String::from).collect();
    all.push(Promises { heading: "Summary of the guarantees".to_owned(), statements });
    all
}

/// Reports the statements without an entry, and the entries without a statement or a check.
fn mismatches(promises: &Promises, entries: &[Entry]) -> Vec<String> {
    let heading = &promises.heading;
    let statements: Vec<String> = promises.statements.iter().map(|text| plain(text)).collect();
    let mut problems = Vec::new();
    for statement in &statements {
        if !entries.iter().any(|entry| statement.contains(&entry.quote)) {
            problems.push(format!("{heading}: {VERIFICATION} has no entry for {statement:?}"));
        }
    }
    for Entry { quote, checks } in entries {
        let count = statements.iter().filter(|statement| statement.contains(quote)).count();
        if count != 1 {
            problems.push(format!("{heading}: {quote:?} quotes {count} promises instead of one"));
        }
        if checks.is_empty() {
            problems.push(format!("{heading}: {quote:?} names no test"));
        }
    }
    problems
}

/// Returns whether `file` is the module of `path`, and has its function as a test.
fn defines_test(file: &File, path: &str) -> bool {
    let Some((module, function)) = path.rsplit_once("::") else { return false };
    let file_module = file.path.trim_end_matches(".rs").trim_end_matches("/mod");
    if !file_module.ends_with(&format!("/{}", module.replace("::", "/"))) {
        return false;
    }
    file.text.match_indices(&format!("fn {function}(")).any(|(at, _)| {
        let above = file.text[..at].rsplit('\n').skip(1).map(str::trim);
        let mut attributes = above.take_while(|line| line.starts_with("#["));
        attributes.any(|line| line == "#[test]" || line.starts_with("#[tokio::test"))
    })
}

#[test]
fn every_promise_has_an_entry() {
    let page = read(VERIFICATION);
    let tables = subsections(&page, "Promises");
    let promises = all_promises();
    let mut problems = Vec::new();
    for promises in &promises {
        let table = tables.iter().find(|(heading, _)| *heading == promises.heading);
        problems.extend(mismatches(promises, &entries(table.map_or("", |(_, table)| table))));
    }
    for (heading, _) in tables {
        if !promises.iter().any(|promises| promises.heading == heading) {
            problems.push(format!("{heading}: {GUARANTEES} has no such section"));
        }
    }
    assert_none(&problems);
}

#[test]
fn every_named_test_and_invariant_exists() {
    let sources = files("crates", &[".rs"]);
    let page = read(VERIFICATION);
    let mut names = Vec::new();
    for (_, table) in subsections(&page, "Promises") {
        names.extend(entries(table).into_iter().flat_map(|entry| entry.checks));
    }
    // The promises name their invariants in parentheses.
    for statement in all_promises().into_iter().flat_map(|promises| promises.statements) {
        for (at, _) in statement.match_indices("(`") {
            let list = statement[at..].split(')').next().unwrap_or_default();
            names.extend(code_spans(list).map(String::from));
        }
    }
    names.retain(|name| {
        name.parse::<Invariant>().is_err() && !sources.iter().any(|file| defines_test(file, name))
    });
    let problems = names.iter().map(|name| format!("{name} is neither a test nor an invariant"));
    assert_none(&problems.collect::<Vec<_>>());
}

#[test]
fn new_and_reworded_promises_are_noticed() {
    let table = "| promise | tests |\n|---|---|\n| a `send` is\tprompt | `a::b` |\n";
    let problems = |text| {
        let promises = Promises { heading: String::new(), statements: blocks(text) };
        mismatches(&promises, &entries(table)).len()
    };
    assert_eq!(problems("- A [`send`](#send) is\n  **prompt**, always."), 0);
    assert_eq!(problems("- A `send` is prompt.\n- So is a flush."), 1);
    assert_eq!(problems("A `send` is slow."), 2);
}

#[test]
fn only_a_test_in_the_named_module_counts() {
    let text = "#[test]\n#[ignore]\nfn checks() {}\n\nfn helps() {}\n".to_owned();
    let file = File { path: "tests/store/faults.rs".to_owned(), text };
    assert!(defines_test(&file, "faults::checks") && defines_test(&file, "store::faults::checks"));
    for path in ["faults::helps", "faults::check", "routes::faults::checks", "checks"] {
        assert!(!defines_test(&file, path), "{path}");
    }
}
