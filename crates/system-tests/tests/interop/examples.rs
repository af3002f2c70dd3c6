//! Runs the library's examples as members in child processes.

#[path = "../../../rgroups/examples/jgroups_perf/main.rs"]
#[allow(dead_code, reason = "its `main`")]
mod jgroups_perf;
#[path = "../../../rgroups/examples/migration/main.rs"]
#[allow(dead_code, reason = "its `main`")]
mod migration;

use crate::peer::Peer;
use rgroups_test_support::CHILD_ENV;
use std::process::Command;

pub(crate) fn start(name: &str, example_and_args: &[&str]) -> Peer {
    let mut rust = Command::new(std::env::current_exe().expect("the path of the test binary"));
    rust.args(["--exact", "examples::example_process", "--ignored", "--nocapture", "--quiet"]);
    rust.env(CHILD_ENV, example_and_args.join("\n"));
    Peer::start(name, rust)
}

/// Runs the example that [`CHILD_ENV`] names in its first line. The other lines are its arguments.
#[test]
#[ignore = "entry point of child processes"]
fn example_process() {
    let Ok(words) = std::env::var(CHILD_ENV) else { return };
    let words: Vec<String> = words.lines().map(str::to_owned).collect();
    let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    let result = match words[0].as_str() {
        "migration" => runtime.block_on(migration::run(&words[1..])),
        _ => runtime.block_on(jgroups_perf::run(&words[1..])),
    };
    result.expect("the example succeeds");
}
