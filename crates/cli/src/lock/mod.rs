//! `lock`: distributed locks for shell scripts.

#[cfg_attr(windows, path = "job_object.rs")]
mod child;
#[cfg(unix)]
mod descendants;
mod run;
#[cfg(unix)]
pub(crate) mod supervisor;

use crate::args::{LockAction, LockArgs, LockStatusArgs};
use crate::failure::Failure;
use crate::{host_cluster, output};
use rgroups::{Channel, LockHolder, LockStatus};
use serde_json::json;
use std::io;
use std::time::Duration;

/// Exit codes by shell convention.
const CANNOT_RUN: u8 = 126;
const NOT_FOUND: u8 = 127;

/// The interval between checks for the exit of processes that cannot be awaited.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs the command.
pub(crate) async fn run(a: &LockArgs, json: bool) -> Result<u8, Failure> {
    match &a.action {
        LockAction::Run(a) => run::run(a, json).await,
        LockAction::Status(a) => status(a, json).await,
    }
}

/// Splits a command into its program and its arguments.
fn split_command(command: &[String]) -> Result<(&String, &[String]), Failure> {
    command
        .split_first()
        .ok_or_else(|| Failure::usage("cannot run under the lock: no command given"))
}

fn cannot_run(program: &str, error: &io::Error) -> Failure {
    let code = if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { CANNOT_RUN };
    Failure::run(format!("cannot run {}: {error}", output::escaped(program))).with_exit_code(code)
}

async fn status(a: &LockStatusArgs, json: bool) -> Result<u8, Failure> {
    host_cluster::run(&a.shared, a.timeout, async |ch| {
        let status = ch.lock(&a.lock).status(a.timeout).await?;
        output::await_names(ch, &ch.view()).await;
        print_status(ch, &a.lock, &status, json);
        Ok(0)
    })
    .await
}

fn print_status(ch: &Channel, name: &str, status: &LockStatus, json: bool) {
    if !json {
        return output::line(&format!("{}: {}", output::escaped(name), describe(ch, status)));
    }
    let holder = |h: &LockHolder| {
        json!({
            "member": output::name(ch, h.member), "token": h.token,
            "held_ms": u64::try_from(h.held_for.as_millis()).unwrap_or(u64::MAX),
        })
    };
    let holders: Vec<_> = status.holders.iter().map(holder).collect();
    output::object("lock", json!({"name": name, "holders": holders, "waiting": status.waiting}));
}

/// Formats a lock's status: `held by C for 12.3 s (token 1798309249000001), 2 waiting`.
fn describe(ch: &Channel, status: &LockStatus) -> String {
    match (status.holders.first(), status.waiting) {
        (None, 0) => "free".to_owned(),
        (None, n) => format!("free, {n} waiting"),
        (Some(h), n) => {
            let (holder, seconds) = (output::member(ch, h.member), h.held_for.as_secs_f64());
            format!("held by {holder} for {seconds:.1} s (token {}), {n} waiting", h.token)
        }
    }
}
