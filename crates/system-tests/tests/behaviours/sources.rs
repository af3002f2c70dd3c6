//! Finds the existing tests and scenarios by scanning the source tree.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Maximum number of lines between a test attribute and its function.
const MAX_ATTRIBUTE_LINES: usize = 4;

/// The names of all tests and scenarios.
pub(crate) struct Sources(BTreeSet<String>);

impl Sources {
    pub(crate) fn read() -> Self {
        let crates = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut found = Self(BTreeSet::new());
        for name in ["core", "wire", "sim", "store", "rgroups", "cli", "dev", "system-tests"] {
            found.search(&crates.join(name));
        }
        found
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    fn search(&mut self, folder: &Path) {
        for entry in std::fs::read_dir(folder).expect("the source tree is readable") {
            let path = entry.expect("the source tree is readable").path();
            if path.is_dir() {
                self.search(&path);
                continue;
            }
            let is_scenario = path.parent().is_some_and(|p| p.ends_with("tests/scenarios"));
            match path.extension().and_then(|e| e.to_str()) {
                Some("rs") => {
                    let text = std::fs::read_to_string(&path).expect("the sources are text");
                    self.0.extend(tests(&text).into_iter().map(str::to_owned));
                }
                Some("txt") if is_scenario => {
                    let name = path.file_stem().and_then(|s| s.to_str()).expect("a name");
                    self.0.insert(name.to_owned());
                }
                Some(_) | None => {}
            }
        }
    }
}

/// Returns the test functions of a file: those with a test attribute, and those listed in a macro.
fn tests(text: &str) -> Vec<&str> {
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let name = |line: &'_ str| -> Option<usize> { line.find("fn ").map(|at| at + 3) };
    let mut found = Vec::new();
    for (i, line) in lines.iter().enumerate() {
        let Some(rest) = name(line).map(|at| &line[at..]) else { continue };
        let Some((name, _)) = rest.split_once('(') else { continue };
        let above = &lines[i.saturating_sub(MAX_ATTRIBUTE_LINES)..i];
        let above = above.iter().rev().take_while(|l| l.starts_with("#[") || l.starts_with("//"));
        let has_attribute =
            above.into_iter().any(|l| *l == "#[test]" || l.starts_with("#[tokio::test"));
        let listed = |l: &&str| {
            l.strip_prefix(name).is_some_and(|end| end == "," || end.starts_with(" => \""))
        };
        if has_attribute || lines.iter().any(listed) {
            found.push(name);
        }
    }
    found
}

#[test]
fn tests_are_distinguished_from_other_functions() {
    let text = "list![\n    a => \"S0\";\n    b,\n];\nfn a() {}\nfn b() {}\nfn c() {}\n\n#[test]\n\
                fn d() {}\nfn e() {}\n";
    assert_eq!(tests(text), ["a", "b", "d"]);
}
