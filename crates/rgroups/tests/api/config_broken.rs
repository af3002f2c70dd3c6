//! Configuration files with one fault each. The diagnostic must give the location and the fix.
//! `RGROUPS_REWRITE=1` regenerates the `.expected` files.

use rgroups::{ConfigError, ConfigLoader};
use std::fs;
use std::path::PathBuf;

/// Returns the paths of the broken files, relative to the package.
fn broken() -> Vec<PathBuf> {
    let folder = fs::read_dir("tests/config/broken").expect("exists");
    let mut all: Vec<PathBuf> = folder
        .map(|e| e.expect("readable").path())
        .filter(|p| p.extension().is_some_and(|e| e == "xml" || e == "toml"))
        .collect();
    all.sort();
    all
}

fn diagnostics(path: &str) -> String {
    match ConfigLoader::new().without_environment().load(path) {
        Ok(config) => config.report().to_string(),
        Err(ConfigError::File(report)) => report.to_string(),
        Err(other) => panic!("{path}: {other}"),
    }
}

#[test]
fn diagnostics_give_location_and_fix() {
    let rewrite = std::env::var_os("RGROUPS_REWRITE").is_some();
    let mut wrong = Vec::new();
    let files = broken();
    for path in &files {
        let output = diagnostics(path.to_str().expect("ASCII"));
        let expected = path.with_extension("expected");
        if rewrite {
            fs::write(&expected, &output).expect("writable");
        } else if fs::read_to_string(&expected).unwrap_or_default() != output {
            wrong.push(format!("{}:\n{output}", path.display()));
        }
    }
    assert!(files.len() >= 20, "{}", files.len());
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn each_fault_is_reported_once() {
    for path in broken() {
        let output = diagnostics(path.to_str().expect("ASCII"));
        let heads = output.lines().filter(|l| l.starts_with("error[") || l.starts_with("warning["));
        assert_eq!(heads.count(), 1, "{}:\n{output}", path.display());
    }
}

#[test]
fn all_faults_of_a_file_are_reported_together() {
    let text = "<config>\n<UDP colour=\"blue\" mcast_port=\"x\"/>\n<PNIG/>\n<MFC/>\n</config>";
    let Err(ConfigError::File(report)) = ConfigLoader::new().load_xml(text) else {
        panic!("refused");
    };
    let codes: Vec<&str> = report.findings().iter().map(rgroups::Diagnostic::code).collect();
    assert_eq!(codes[..3], ["RG0101", "RG0102", "RG0100"], "{report}");
}
