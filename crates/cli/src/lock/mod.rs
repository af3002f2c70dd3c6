//! `lock`: distributed locks for shell scripts.

mod child;
mod run;

use crate::args::{LockAction, LockArgs, LockShowArgs};
use crate::failure::Failure;
use crate::signals::{Signals, leave};
use crate::{join, members, output};
use rgroups::{Channel, Diagnose, LockError, LockHolder, LockStatus};
use serde_json::json;
use std::time::Duration;

/// Runs the command.
pub(crate) async fn run(a: &LockArgs, json: bool) -> Result<u8, Failure> {
    match &a.action {
        LockAction::Run(a) => run::run(a).await,
        LockAction::Show(a) => show(a, json).await,
    }
}

async fn show(a: &LockShowArgs, json: bool) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let s = &a.shared;
    let (ch, events) = join::join_with_protocol(&s.cluster, &s.join, "LOCK").await?;
    // Dropping the event stream signals to senders that this member does not receive messages.
    drop(events);
    let outcome = tokio::select! {
        code = async {
            members::wait_for(s.members, s.join.timeout, &ch).await?;
            let status = ch.lock(&a.lock).status(a.within).await;
            let status = status.map_err(|e| failed(&a.lock, &e))?;
            output::await_names(&ch, &ch.view()).await;
            print_status(&ch, &a.lock, &status, json);
            Ok(0)
        } => code,
        code = signals.next() => Ok(code),
    };
    leave(ch, &mut signals).await;
    outcome
}

fn print_status(ch: &Channel, name: &str, status: &LockStatus, json: bool) {
    if !json {
        return output::line(&format!("{}: {}", output::escaped(name), describe(ch, status)));
    }
    let holder = |h: &LockHolder| {
        json!({
            "member": output::name(ch, h.member), "token": h.token,
            "held_ms": u64::try_from(h.known_for.as_millis()).unwrap_or(u64::MAX),
            "at_least": h.inherited,
        })
    };
    let holders: Vec<_> = status.holders.iter().map(holder).collect();
    output::object("lock", json!({"name": name, "holders": holders, "waiting": status.waiting}));
}

/// Formats a lock's status: `held by C for 12.3 s (token 8589934593), 2 waiting`.
fn describe(ch: &Channel, status: &LockStatus) -> String {
    let of = |h: &LockHolder| {
        let at_least = if h.inherited { "at least " } else { "" };
        let (holder, time) = (output::member(ch, h.member), seconds(h.known_for));
        format!("held by {holder} for {at_least}{time} (token {})", h.token)
    };
    match (status.holders.first(), status.waiting) {
        (None, 0) => "free".to_owned(),
        (None, n) => format!("free, {n} waiting"),
        (Some(h), n) => format!("{}, {n} waiting", of(h)),
    }
}

fn seconds(d: Duration) -> String {
    format!("{:.1} s", d.as_secs_f64())
}

fn failed(name: &str, e: &LockError) -> Failure {
    let f = Failure::run(format!("cannot use lock {}: {e}", output::escaped(name))).coded(e.code());
    match e.hint() {
        Some(hint) => f.hint(hint),
        None => f,
    }
}
