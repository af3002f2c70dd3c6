//! Dependencies between the top-level modules of a crate run in one direction.

use crate::{File, assert_none, files};
use std::collections::BTreeMap;

/// The modules of `rgroups-core`, lowest first. A module may use only earlier ones.
const CORE: &[&str] = &["types", "stack", "protocols", "services", "plan", "node", "testing"];

/// The modules of `rgroups`, likewise.
const LIBRARY: &[&str] = &[
    "sync",
    "coop",
    "panic",
    "process",
    "log",
    "watch",
    "copier",
    "codec",
    "streamable",
    "net",
    "types",
    "protocol",
    "security",
    "discovery",
    "config",
    "driver",
    "diag",
    "channel",
    "services",
    "shards",
    "testing",
];

fn identifiers(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// Returns the source without comments and without its inline tests.
fn code(text: &str) -> String {
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(text);
    text.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// Returns the first segment of every path that follows `prefix`, looking into `{...}` groups.
fn first_segments<'a>(code: &'a str, prefix: &str) -> Vec<&'a str> {
    let mut found = Vec::new();
    for (at, _) in code.match_indices(prefix) {
        let rest = &code[at + prefix.len()..];
        if !rest.starts_with('{') {
            found.extend(identifiers(rest).next());
            continue;
        }
        let mut depth = 0;
        for (i, c) in rest.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (0, _) => break,
                (1, '{' | ',') if !rest[i + 1..].trim_start().starts_with('}') => {
                    found.extend(identifiers(&rest[i..]).next());
                }
                _ => {}
            }
        }
    }
    found
}

/// Returns the imports of `sources` that point upwards. `sources` includes `lib.rs`.
fn violations(dir: &str, sources: &[File], order: &[&str]) -> Vec<String> {
    let rank = |module: &str| order.iter().position(|m| *m == module);
    let lib = sources.iter().find(|f| f.path == format!("{dir}/lib.rs")).expect("a lib.rs");
    let lib = code(&lib.text).replace("pub(crate) use ", "pub use ");
    // Names that the root re-exports count as uses of the module that defines them.
    let mut origin = BTreeMap::new();
    for export in lib.split("pub use ").skip(1).filter_map(|rest| rest.split(';').next()) {
        let mut names = identifiers(export);
        if let Some(module) = names.next().filter(|m| rank(m).is_some()) {
            origin.extend(names.map(|name| (name, module)));
        }
    }
    let mut problems = Vec::new();
    for File { path, text } in sources {
        let segments: Vec<&str> =
            path[dir.len() + 1..].trim_end_matches(".rs").split('/').collect();
        if segments == ["lib"] || segments.contains(&"tests") {
            continue;
        }
        let Some(own) = rank(segments[0]) else {
            problems.push(format!("{path}: add its module to the order in this test"));
            continue;
        };
        let code = code(text);
        let to_root = "super::".repeat(segments.len() - usize::from(segments.contains(&"mod")));
        for name in [first_segments(&code, "crate::"), first_segments(&code, &to_root)].concat() {
            let module =
                if rank(name).is_some() { name } else { origin.get(name).unwrap_or(&name) };
            if rank(module).is_some_and(|used| used > own) {
                problems.push(format!("{path} uses `{name}` of the higher module `{module}`"));
            }
        }
    }
    problems
}

#[test]
fn core_imports_run_downwards() {
    let dir = "crates/core/src";
    assert_none(&violations(dir, &files(dir, &[".rs"]), CORE));
}

#[test]
fn library_imports_run_downwards() {
    let dir = "crates/rgroups/src";
    assert_none(&violations(dir, &files(dir, &[".rs"]), LIBRARY));
}

/// A mistake in the simulator's oracles must not hide the same mistake in the black-box checker.
#[test]
fn black_box_test_uses_only_the_public_api() {
    let dir = "crates/dev/src/blackbox";
    let mut problems = Vec::new();
    for File { path, text } in files(dir, &[".rs"]) {
        let code = code(&text);
        let depth = path[dir.len()..].trim_end_matches("/mod.rs").split('/').count();
        let mut used = first_segments(&code, "crate::");
        used.extend(first_segments(&code, &"super::".repeat(depth)));
        used.retain(|module| *module != "blackbox");
        used.extend(identifiers(&code).filter(|name| name.starts_with("rgroups_")));
        problems.extend(used.iter().map(|name| format!("{path} uses `{name}`")));
    }
    assert_none(&problems);
}

#[test]
fn upward_imports_are_detected_in_every_form() {
    let file = |path: &str, text: &str| File { path: path.into(), text: text.into() };
    for (text, expected) in [
        ("use crate::high::Top;", 1),
        ("use crate::{low::{A, B}, Top};", 1),
        ("fn f() { super::super::high::run() }", 1),
        ("use crate::{low::{A, Top}}; // crate", 0),
    ] {
        let sources = [file("src/lib.rs", "pub use high::{Top};"), file("src/low/a.rs", text)];
        assert_eq!(violations("src", &sources, &["low", "high"]).len(), expected, "{text}");
    }
}
