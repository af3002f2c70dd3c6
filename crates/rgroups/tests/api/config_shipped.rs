//! Loads the XML files that JGroups ships. They are read from the class path in
//! `RGROUPS_JGROUPS_CP` (directories and jars).

use rgroups::{ConfigError, ConfigLoader, ConfigReport, Diagnostic, Severity};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the directories of the class path, unpacking jars into temporary directories.
fn folders() -> Vec<PathBuf> {
    let class_path = std::env::var("RGROUPS_JGROUPS_CP").expect("RGROUPS_JGROUPS_CP");
    let mut all = Vec::new();
    for (i, entry) in std::env::split_paths(&class_path).enumerate() {
        if entry.is_dir() {
            all.push(entry);
        } else if entry.extension().is_some_and(|e| e == "jar") {
            let into = std::env::temp_dir().join(format!("rgroups-jar-{}-{i}", std::process::id()));
            fs::create_dir_all(&into).expect("writable");
            let jar = fs::canonicalize(&entry).expect("exists");
            let unpacked = Command::new("jar").arg("xf").arg(jar).current_dir(&into).status();
            assert!(unpacked.expect("a JDK").success(), "{}", entry.display());
            all.push(into);
        }
    }
    all
}

/// Returns the XML files under `folder`, keyed by relative path.
fn files(folder: &Path) -> BTreeMap<String, PathBuf> {
    let mut all = BTreeMap::new();
    let mut open = vec![folder.to_path_buf()];
    while let Some(f) = open.pop() {
        for entry in fs::read_dir(&f).expect("readable") {
            let path = entry.expect("readable").path();
            if path.is_dir() {
                open.push(path);
            } else if path.extension().is_some_and(|e| e == "xml") {
                let name = path.strip_prefix(folder).expect("below").display().to_string();
                all.insert(name, path);
            }
        }
    }
    all
}

/// Returns the diagnostics for a file, or `None` if it is not a protocol stack.
fn load(path: &Path) -> Option<ConfigReport> {
    const NOT_A_STACK: [&str; 3] = [
        "<RelayConfiguration> is not a protocol stack",
        "<fork-stacks> is not a protocol stack",
        "expected the root element",
    ];
    match ConfigLoader::new().without_environment().load(path) {
        Ok(config) => Some(config.report().clone()),
        Err(ConfigError::File(report)) => {
            let first = report.findings()[0].message();
            let is_stack = !NOT_A_STACK.iter().any(|prefix| first.starts_with(prefix));
            is_stack.then_some(*report)
        }
        Err(other) => panic!("{}: {other}", path.display()),
    }
}

fn shipped() -> BTreeMap<String, Option<ConfigReport>> {
    let mut all = BTreeMap::new();
    for folder in folders() {
        for (name, path) in files(&folder) {
            all.entry(name).or_insert_with(|| load(&path));
        }
    }
    assert!(!all.is_empty(), "no XML file on the class path");
    all
}

#[test]
#[ignore = "needs JGroups"]
fn shipped_files_use_only_recognized_attributes() {
    let all = shipped();
    for (name, report) in &all {
        let Some(report) = report else { continue };
        // The only valid reasons to refuse one of these files are an unimplemented protocol (RG0105)
        // and the security settings that docs/guide/security.md lists as unsupported.
        let unsupported = ["Kerberos", "external key exchange", "shorter RSA keys"];
        let wrong: Vec<&Diagnostic> = report
            .findings()
            .iter()
            .filter(|f| f.severity() == Severity::Error && f.code() != "RG0105")
            .filter(|f| !unsupported.iter().any(|setting| f.message().contains(setting)))
            .collect();
        assert!(wrong.is_empty(), "{name}:\n{report}");
    }
}
