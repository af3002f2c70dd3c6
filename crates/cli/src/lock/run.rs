//! `lock run`: a command that runs while the lock is had, and not longer.

use super::child::{Child, Ended};
use super::{failed, in_words};
use crate::args::LockRunArgs;
use crate::failure::Failure;
use crate::signals::{Signals, leave};
use crate::{join, members, output};
use rgroups::{Channel, Diagnose, LockError, LockGuard, LockLoss};
use std::time::Duration;

/// The lock was not obtained: not in time, or it cannot be.
const NOT_OBTAINED: u8 = 121;
/// The lock was lost while the command ran.
const LOST: u8 = 122;
/// The cluster could not be joined, or the member was closed before the command began.
const NOT_CONNECTED: u8 = 123;

/// Whoever waits for so long is told for whom.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long it may take to find out who has a lock, for a message.
const ASKING: Duration = Duration::from_secs(2);

pub(super) async fn run(a: &LockRunArgs) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let s = &a.shared;
    let not_connected = |f: Failure| if f.exit_code() == 4 { f.exits(NOT_CONNECTED) } else { f };
    let joined = tokio::select! {
        joined = join::join_on_top(&s.cluster, &s.join, "LOCK") => joined,
        code = signals.next() => return Ok(code),
    };
    let (ch, events) = joined.map_err(not_connected)?;
    // Tells senders that this member does not receive messages.
    drop(events);
    let obtained = tokio::select! {
        obtained = async {
            let enough = members::wait_for(s.members, s.join.timeout, &ch);
            enough.await.map_err(not_connected)?;
            obtain(a, &ch).await
        } => obtained,
        code = signals.next() => {
            leave(ch, &mut signals).await;
            return Ok(code);
        }
    };
    let outcome = match obtained {
        Ok(guard) => under(a, &ch, guard, &mut signals).await,
        Err(f) => Err(f),
    };
    leave(ch, &mut signals).await;
    outcome
}

/// The lock, or why it is not had and who has it.
async fn obtain(a: &LockRunArgs, ch: &Channel) -> Result<LockGuard, Failure> {
    let lock = ch.lock(&a.lock);
    let within = if a.now_or_never { Some(Duration::ZERO) } else { a.wait };
    let asked = async {
        match within {
            Some(within) => lock.try_lock(within).await,
            None => lock.lock().await,
        }
    };
    let mut asked = std::pin::pin!(asked);
    let early = tokio::time::timeout(PATIENCE, asked.as_mut()).await;
    let result = match early {
        Ok(result) => result,
        Err(_) => {
            let tell = async {
                let held = held(ch, &a.lock).await.unwrap_or_else(|| "not had yet".to_owned());
                anstream::eprintln!("waiting for lock {}: {held}", output::escaped(&a.lock));
                std::future::pending().await
            };
            tokio::select! {
                result = asked => result,
                never = tell => never,
            }
        }
    };
    match result {
        Ok(guard) => Ok(guard),
        Err(LockError::Closed) => Err(failed(&a.lock, &LockError::Closed).exits(NOT_CONNECTED)),
        Err(e @ (LockError::Taken | LockError::Timeout)) => {
            let within = within.filter(|d| !d.is_zero());
            let when = within.map_or("at once".to_owned(), |d| format!("within {d:?}"));
            let held = held(ch, &a.lock).await.unwrap_or_else(|| e.to_string());
            let what =
                format!("lock {} was not to be had {when}: {held}", output::escaped(&a.lock));
            Err(Failure::run(what).coded(e.code()).exits(NOT_OBTAINED))
        }
        Err(e) => Err(failed(&a.lock, &e).exits(NOT_OBTAINED)),
    }
}

/// Who has it, in words, if that can be found out.
async fn held(ch: &Channel, name: &str) -> Option<String> {
    let status = ch.lock(name).status(ASKING).await.ok()?;
    output::named(ch, &ch.view()).await;
    Some(in_words(ch, &status))
}

/// Runs the command, until it ends or the lock is lost.
async fn under(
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
            code = signals.next() => child.pass_on(code),
        }
    };
    match guard.unlock().await {
        Ok(()) => Ok(ended.code()),
        // It was lost while the command ended.
        Err(LockError::Lost) => Err(failed(&a.lock, &LockError::Lost).exits(LOST)),
        Err(e) => {
            anstream::eprintln!("warning: lock {}: {e}", output::escaped(&a.lock));
            Ok(ended.code())
        }
    }
}

async fn lost(a: &LockRunArgs, ch: &Channel, why: LockLoss, stopped: Ended) -> Failure {
    let how = match stopped {
        Ended::Code(code) => format!("was stopped and exited with {code}"),
        Ended::Signal(9) => format!("did not end within {:?} and was killed", a.grace),
        Ended::Signal(n) => format!("was stopped by signal {n}"),
    };
    let now = held(ch, &a.lock).await.map(|held| format!("; now {held}")).unwrap_or_default();
    let name = output::escaped(&a.lock);
    Failure::run(format!("lock {name} was lost: {why}{now}. The command {how}"))
        .coded(LockError::Lost.code())
        .exits(LOST)
}
