//! Members that use the library run as child processes: this test binary, started again with its
//! arguments in an environment variable.

use crate::{growth, load_generator};
use rgroups_test_support::CHILD_ENV;

/// Runs the member and exits the process if `CHILD_ENV` is set. Otherwise returns immediately.
pub(crate) fn run_if_requested() {
    let Ok(arguments) = std::env::var(CHILD_ENV) else { return };
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .init();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().expect("a runtime");
    let words: Vec<&str> = arguments.split(' ').collect();
    match &words[..] {
        ["load", words @ ..] => runtime.block_on(load_generator::run(words)),
        ["instance", name, data_dir @ ..] => {
            runtime.block_on(growth::run_instance(name, &data_dir.join(" ")));
        }
        ["visitor", name, port] => {
            runtime.block_on(growth::run_visitor(name, port.parse().expect("a port")));
        }
        _ => panic!("invalid arguments: {arguments}"),
    }
    std::process::exit(0);
}
