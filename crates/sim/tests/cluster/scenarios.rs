//! Runs every scenario in `scenarios/`. `RGROUPS_REWRITE=1` replaces the transcripts in the files
//! with the actual ones; review the diff before committing it.

use rgroups_sim::script;
use std::path::PathBuf;

#[test]
fn scenarios_match_their_transcripts() {
    let rewrite = std::env::var_os("RGROUPS_REWRITE").is_some();
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(&folder).unwrap().map(|e| e.unwrap().path()).collect();
    files.sort();
    let mut mismatches = Vec::new();
    for file in files.iter().filter(|f| f.extension().is_some_and(|e| e == "txt")) {
        let ran = script::run_file(file, rewrite).unwrap();
        let name = file.file_stem().unwrap().to_string_lossy();
        mismatches.extend(ran.failures.iter().map(|f| format!("{name}, {f}")));
    }
    assert!(mismatches.is_empty(), "\n{}", mismatches.join("\n"));
}

/// The oracles multiply the byte limits of a script by the number of members.
#[test]
fn script_with_many_members_is_checked() {
    let text = "start A B C D E F G H I J\nexpect views equal within 60s\nrun 5s\n";
    let with_transcript = script::Script::read(text).run().rewritten;
    assert_eq!(script::Script::read(&with_transcript).run().failures, []);
}
