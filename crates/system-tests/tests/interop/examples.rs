//! Runs the library's examples as members in child processes.

#[path = "../../../rgroups/examples/jgroups_perf/main.rs"]
#[allow(dead_code, reason = "its `main`")]
mod jgroups_perf;
#[path = "../../../rgroups/examples/migration/main.rs"]
#[allow(dead_code, reason = "its `main`")]
mod migration;

use crate::peer::Peer;
use std::process::Command;

/// The variable with the name of the example and its arguments, one per line.
const EXAMPLE_ENV: &str = "RGROUPS_TEST_EXAMPLE";

pub(crate) fn start(name: &str, example_and_args: &[&str]) -> Peer {
    let mut rust = Command::new(std::env::current_exe().expect("the path of the test binary"));
    rust.args(["--exact", "member_process", "--ignored", "--nocapture", "--quiet"]);
    rust.env(EXAMPLE_ENV, example_and_args.join("\n"));
    Peer::start(name, rust)
}

pub(crate) fn run_if_requested() {
    let Ok(words) = std::env::var(EXAMPLE_ENV) else { return };
    let words: Vec<String> = words.lines().map(str::to_owned).collect();
    let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    let result = match words[0].as_str() {
        "migration" => runtime.block_on(migration::run(&words[1..])),
        _ => runtime.block_on(jgroups_perf::run(&words[1..])),
    };
    result.expect("the example succeeds");
}
