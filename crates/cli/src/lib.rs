//! The `rgroups` command-line tool.
//!
//! Data goes to standard output, diagnostics to standard error. Exit codes: 0 success; 1 runtime
//! failure; 2 invalid usage; 3 invalid configuration; 4 could not join or found no member; 5 partial success; 6 a
//! check failed; 130 and 143 stopped by a signal, after leaving gracefully. `lock run` passes on
//! the exit code of its command and defines some additional codes.
//!
//! The library target exists so that `rgroups-dev` can share the options and the output format, and so
//! that the Python package can embed the command. It is not a stable API.

// Without `standard`, the options of the missing commands and their helpers are unused.
#![cfg_attr(not(feature = "standard"), allow(dead_code, unused_imports))]

pub mod args;
mod chat;
mod config;
mod confirmation;
#[cfg(feature = "store")]
mod counter;
#[cfg(feature = "decode")]
mod decode;
mod doctor;
mod evict;
pub mod failure;
mod host_cluster;
pub mod join;
mod json;
mod key;
mod launcher;
#[cfg(feature = "store")]
mod leader;
#[cfg(feature = "store")]
mod lock;
mod manual;
#[cfg(feature = "store")]
mod map;
pub mod members;
#[cfg(feature = "store")]
mod node;
mod observe;
pub mod output;
mod probe;
mod recv;
mod request;
mod send;
mod serve;
pub mod signals;
mod state;
mod status;
mod status_page;
#[cfg(feature = "store")]
mod store;
mod store_terms;
mod suspend;
mod totals;
mod up;
mod values;
mod view;
mod web;

use args::{Cli, Command, LogFormat, OutputArgs};
use failure::Failure;
use std::ffi::OsString;
use std::process::ExitCode;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

/// Runs the `rgroups` command.
pub fn main() -> ExitCode {
    let cli = Cli::from_command_line(std::env::args_os());
    execute(&cli.global.output, default_log(&cli.command), || run(&cli))
}

/// Runs the `rgroups` command inside another program, and returns its exit code. `launcher` is the
/// program and the first arguments with which the command can start another copy of itself.
pub fn main_embedded(launcher: Vec<OsString>, arguments: Vec<OsString>) -> u8 {
    launcher::set(launcher);
    let cli = Cli::from_command_line(std::iter::once("rgroups".into()).chain(arguments));
    exit_code_of(&cli.global.output, default_log(&cli.command), || run(&cli))
}

/// Sets up colour and logging, runs `command` and reports its failure, if any. `default_log` is the
/// log filter that applies without `--log`.
pub fn execute(
    options: &OutputArgs,
    default_log: &str,
    command: impl FnOnce() -> Result<u8, Failure>,
) -> ExitCode {
    ExitCode::from(exit_code_of(options, default_log, command))
}

fn exit_code_of(
    options: &OutputArgs,
    default_log: &str,
    command: impl FnOnce() -> Result<u8, Failure>,
) -> u8 {
    options.color.apply();
    let default_log = default_log.parse().expect("the default filter is valid");
    start_log(options.log.clone().unwrap_or(default_log), options.log_format);
    match command() {
        Ok(code) => code,
        Err(failure) => {
            failure.report(options.json);
            failure.exit_code()
        }
    }
}

/// Runs the subcommand and returns its exit code.
fn run(cli: &Cli) -> Result<u8, Failure> {
    let json = cli.global.output.json;
    match &cli.command {
        #[cfg(not(feature = "decode"))]
        Command::Decode(_) => Err(not_built("decode")),
        #[cfg(feature = "decode")]
        Command::Decode(a) => decode::run(a, json),
        Command::Probe(a) => probe::run(a, &cli.global.stack, json),
        Command::Keygen { file } => key::generate(file, json),
        Command::Key { action } => key::run(action, json),
        Command::Doctor(a) => doctor::run(a, json),
        Command::Config(a) => config::run(a, &cli.global.stack, json),
        Command::Version => {
            output::version(json);
            Ok(0)
        }
        Command::Completions { shell } => manual::completions(*shell),
        Command::Man { dir } => manual::pages(dir, json),
        Command::Chat(a) => block_on(chat::run(a, json)),
        Command::Send(a) => block_on(send::run(a, json)),
        Command::Recv(a) => block_on(recv::run(a, json)),
        Command::Request(a) => block_on(request::run(a, json)),
        Command::Serve(a) => block_on(serve::run(a, json)),
        #[cfg(feature = "store")]
        Command::Node(a) => block_on(node::run(a, json)),
        #[cfg(feature = "store")]
        Command::Store(a) => block_on(store::run(a, json)),
        #[cfg(feature = "store")]
        Command::Map(a) => block_on(map::run(a, json)),
        #[cfg(feature = "store")]
        Command::Counter(a) => block_on(counter::run(a, json)),
        #[cfg(feature = "store")]
        Command::Lock(a) => block_on(lock::run(a, json)),
        #[cfg(feature = "store")]
        Command::Leader(a) => block_on(leader::run(a, json)),
        #[cfg(all(feature = "store", windows))]
        Command::LockSupervisor(_) => Err(Failure::usage("Windows uses no supervisor process")),
        #[cfg(all(feature = "store", unix))]
        Command::LockSupervisor(a) => {
            run_on(tokio::runtime::Builder::new_current_thread(), lock::supervisor::run(a))
        }
        #[cfg(not(feature = "store"))]
        Command::Node(_)
        | Command::Store(_)
        | Command::Map(_)
        | Command::Counter(_)
        | Command::Lock(_)
        | Command::Leader(_)
        | Command::LockSupervisor(_) => Err(not_built("store")),
        Command::State(a) => block_on(state::run(a, json)),
        Command::Status(a) => match a.http {
            Some(address) => block_on(status_page::run(a, address, json)),
            None => block_on(status::run(a, json)),
        },
        Command::Evict(a) => block_on(evict::run(a, json)),
        Command::View(a) => block_on(view::run(a, json)),
        Command::Up(a) => block_on(up::parent::run(a, json)),
        Command::UpCtl(a) => block_on(up::control::send(a, json)),
        Command::UpMember(a) => block_on(up::member::run(a)),
    }
}

/// Returns the error for a command whose cargo feature is disabled.
#[cfg(not(all(feature = "decode", feature = "store")))]
fn not_built(feature: &str) -> Failure {
    Failure::usage(format!("this build of rgroups lacks the cargo feature `{feature}`")).hint(
        "install all commands with: cargo install --locked --path crates/cli --features standard",
    )
}

/// Runs an asynchronous command on a runtime with two worker threads.
pub fn block_on(command: impl Future<Output = Result<u8, Failure>>) -> Result<u8, Failure> {
    let mut threads = tokio::runtime::Builder::new_multi_thread();
    threads.worker_threads(2);
    run_on(threads, command)
}

fn run_on(
    mut runtime: tokio::runtime::Builder,
    command: impl Future<Output = Result<u8, Failure>>,
) -> Result<u8, Failure> {
    let runtime = runtime
        .enable_all()
        .build()
        .map_err(|e| Failure::run(format!("cannot start the async runtime: {e}")))?;
    let outcome = runtime.block_on(command);
    // A thread blocked on standard input cannot be cancelled, and the program must not wait for
    // another line before it exits.
    runtime.shutdown_background();
    outcome
}

/// Returns the default log filter. Commands that join a cluster also log when discovery found no
/// other member. Clients that join for one operation leave it to the members to warn that the
/// cluster has no security.
fn default_log(command: &Command) -> &'static str {
    match command {
        Command::Chat(_)
        | Command::Send(_)
        | Command::Recv(_)
        | Command::Serve(_)
        | Command::Node(_)
        | Command::State(_) => "warn,rgroups::founded=info",
        Command::Request(_)
        | Command::Evict(_)
        | Command::Store(_)
        | Command::Map(_)
        | Command::Counter(_)
        | Command::Lock(_) => "warn,rgroups::founded=info,rgroups::exposed=off",
        Command::Up(_)
        | Command::UpCtl(_)
        | Command::UpMember(_)
        | Command::LockSupervisor(_)
        | Command::Config(_)
        | Command::Decode(_)
        | Command::Doctor(_)
        | Command::Leader(_)
        | Command::View(_)
        | Command::Status(_)
        | Command::Probe(_)
        | Command::Keygen { .. }
        | Command::Key { .. }
        | Command::Completions { .. }
        | Command::Man { .. }
        | Command::Version => "warn",
    }
}

fn start_log(filter: Targets, format: LogFormat) {
    let registry = tracing_subscriber::registry().with(filter);
    let log = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    match format {
        LogFormat::Text => {
            registry.with(log.with_ansi(false).without_time().with_target(false)).init()
        }
        LogFormat::Json => {
            output::log_diagnostics();
            registry.with(log.json().flatten_event(true)).init();
        }
    }
}
