//! Checks of the source tree: import direction, references and file layout.

mod ignored;
mod imports;
mod layout;
mod promises;
mod quotes;
mod references;

use std::path::{Path, PathBuf};

/// A text file of the repository.
struct File {
    /// The path from the root, with forward slashes.
    path: String,
    text: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Reads all files below `dir` whose names end in one of `suffixes`.
fn files(dir: &str, suffixes: &[&str]) -> Vec<File> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(root().join(dir)).expect("a directory") {
        let entry = entry.expect("a directory entry");
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = if dir.is_empty() { name.clone() } else { format!("{dir}/{name}") };
        if entry.path().is_dir() {
            if name != "target" && !name.starts_with('.') {
                found.extend(files(&path, suffixes));
            }
        } else if suffixes.iter().any(|suffix| name.ends_with(suffix)) {
            found.push(File { path, text: std::fs::read_to_string(entry.path()).expect("text") });
        }
    }
    found.sort_by(|a, b| a.path.cmp(&b.path));
    found
}

#[track_caller]
fn assert_none(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}
