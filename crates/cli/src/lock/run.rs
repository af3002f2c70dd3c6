//! `lock run`: runs a command only while a lock is held.

use super::child::{Child, Exit};
use super::{describe, failed};
use crate::args::LockRunArgs;
use crate::failure::Failure;
use crate::signals::{Signals, leave};
use crate::{join, members, output};
use rgroups::{Channel, Diagnose, LockError, LockGuard, LockLoss};
use std::time::Duration;

/// Exit code when acquiring the lock timed out or failed.
const NOT_ACQUIRED: u8 = 121;
/// Exit code when the lock was lost while the command ran.
const LOST: u8 = 122;
/// Exit code when joining failed, or the channel closed before the command started.
const NOT_CONNECTED: u8 = 123;

/// Time spent waiting for the lock before the current holder is printed.
const NOTICE_DELAY: Duration = Duration::from_secs(1);
/// Timeout for querying the holder of a lock for use in a message.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn run(a: &LockRunArgs) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let s = &a.shared;
    let not_connected =
        |f: Failure| if f.exit_code() == 4 { f.with_exit_code(NOT_CONNECTED) } else { f };
    let joined = tokio::select! {
        joined = join::join_with_protocol(&s.cluster, &s.join, "LOCK") => joined,
        code = signals.next() => return Ok(code),
    };
    let (ch, events) = joined.map_err(not_connected)?;
    // Dropping the event stream signals to senders that this member does not receive messages.
    drop(events);
    let acquired = tokio::select! {
        acquired = async {
            let enough = members::wait_for(s.members, s.join.timeout, &ch);
            enough.await.map_err(not_connected)?;
            acquire(a, &ch).await
        } => acquired,
        code = signals.next() => {
            leave(ch, &mut signals).await;
            return Ok(code);
        }
    };
    let outcome = match acquired {
        Ok(guard) => run_locked(a, &ch, guard, &mut signals).await,
        Err(f) => Err(f),
    };
    leave(ch, &mut signals).await;
    outcome
}

/// Acquires the lock. If it is held by another member, the error names the holder.
async fn acquire(a: &LockRunArgs, ch: &Channel) -> Result<LockGuard, Failure> {
    let lock = ch.lock(&a.lock);
    let within = if a.no_wait { Some(Duration::ZERO) } else { a.wait };
    let acquiring = async {
        match within {
            Some(within) => lock.try_lock(within).await,
            None => lock.lock().await,
        }
    };
    let mut acquiring = std::pin::pin!(acquiring);
    let early = tokio::time::timeout(NOTICE_DELAY, acquiring.as_mut()).await;
    let result = match early {
        Ok(result) => result,
        Err(_) => {
            let notice = async {
                let held = describe_status(ch, &a.lock)
                    .await
                    .unwrap_or_else(|| "holder unknown".to_owned());
                anstream::eprintln!("waiting for lock {}: {held}", output::escaped(&a.lock));
                std::future::pending().await
            };
            tokio::select! {
                result = acquiring => result,
                never = notice => never,
            }
        }
    };
    match result {
        Ok(guard) => Ok(guard),
        Err(LockError::Closed) => {
            Err(failed(&a.lock, &LockError::Closed).with_exit_code(NOT_CONNECTED))
        }
        Err(e @ (LockError::Taken | LockError::Timeout)) => {
            let within = within.filter(|d| !d.is_zero());
            let when = within.map_or("immediately".to_owned(), |d| format!("within {d:?}"));
            let held = describe_status(ch, &a.lock).await.unwrap_or_else(|| e.to_string());
            let message =
                format!("could not acquire lock {} {when}: {held}", output::escaped(&a.lock));
            Err(Failure::run(message).coded(e.code()).with_exit_code(NOT_ACQUIRED))
        }
        Err(e) => Err(failed(&a.lock, &e).with_exit_code(NOT_ACQUIRED)),
    }
}

/// Describes the lock's status, or returns `None` if the query fails.
async fn describe_status(ch: &Channel, name: &str) -> Option<String> {
    let status = ch.lock(name).status(STATUS_TIMEOUT).await.ok()?;
    output::await_names(ch, &ch.view()).await;
    Some(describe(ch, &status))
}

/// Runs the command until it exits or the lock is lost.
async fn run_locked(
    a: &LockRunArgs,
    ch: &Channel,
    guard: LockGuard,
    signals: &mut Signals,
) -> Result<u8, Failure> {
    let token = guard.token().to_string();
    let mut child = Child::start(
        &a.command,
        &[("RGROUPS_LOCK", a.lock.as_str()), ("RGROUPS_LOCK_TOKEN", token.as_str())],
    )?;
    let ended = loop {
        tokio::select! {
            ended = child.ended() => break ended?,
            why = guard.lost() => {
                let stopped = child.stop(a.grace).await?;
                return Err(lost(a, ch, why, stopped).await);
            }
            code = signals.next() => child.forward_signal(code),
        }
    };
    match guard.unlock().await {
        Ok(()) => Ok(ended.code()),
        // The lock was lost while the command was exiting.
        Err(LockError::Lost) => Err(failed(&a.lock, &LockError::Lost).with_exit_code(LOST)),
        Err(e) => {
            anstream::eprintln!("warning: cannot release lock {}: {e}", output::escaped(&a.lock));
            Ok(ended.code())
        }
    }
}

async fn lost(a: &LockRunArgs, ch: &Channel, why: LockLoss, stopped: Exit) -> Failure {
    let how = match stopped {
        Exit::Code(code) => format!("was stopped and exited with {code}"),
        Exit::Signal(9) => format!("did not exit within {:?} and was killed", a.grace),
        Exit::Signal(n) => format!("was stopped by signal {n}"),
    };
    let now =
        describe_status(ch, &a.lock).await.map(|held| format!("; now {held}")).unwrap_or_default();
    let name = output::escaped(&a.lock);
    Failure::run(format!("lock {name} was lost: {why}{now}. The command {how}"))
        .coded(LockError::Lost.code())
        .with_exit_code(LOST)
}
