//! `lock run`: runs a command only while a lock, or the leadership of an election, is held.
//!
//! The command is ended before the lock's lease runs out.

use super::child::{Child, is_from_keyboard, listen};
use super::describe;
use crate::args::LockRunArgs;
use crate::failure::Failure;
use crate::signals::{Signal, Signals, leave};
use crate::{host_cluster, output};
use rgroups::{Availability, Channel, CoordinationError, CoordinationErrorKind as Kind, LockGuard};
use std::time::Duration;
use tokio::time::Instant;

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

/// The remaining shares of the lease at which the command receives SIGTERM and SIGKILL. A healthy
/// holder has at least 80 % left.
const TERMINATE_AT: f64 = 0.4;
const KILL_AT: f64 = 0.1;

pub(super) async fn run(a: &LockRunArgs, json: bool) -> Result<u8, Failure> {
    let mut signals = listen()?;
    let not_connected =
        |f: Failure| if f.exit_code() == 4 { f.with_exit_code(NOT_CONNECTED) } else { f };
    let ch = signals.interruptible(host_cluster::join(&a.shared)).await.map_err(not_connected)?;
    let acquiring = async {
        host_cluster::ready(&a.shared, a.timeout, &ch).await.map_err(not_connected)?;
        acquire(a, &ch).await
    };
    let acquired = tokio::select! {
        acquired = acquiring => acquired,
        code = signals.next() => {
            leave(ch, &mut signals).await;
            return Ok(code);
        }
    };
    let outcome = match acquired {
        Ok(guard) => run_locked(a, &ch, guard, &mut signals, json).await,
        Err(f) => Err(f),
    };
    leave(ch, &mut signals).await;
    outcome
}

/// Names the lock in a message.
fn subject(a: &LockRunArgs) -> String {
    let kind = if a.election { "the leadership of election" } else { "lock" };
    format!("{kind} {:?}", a.lock)
}

/// Acquires the lock. If it is held by another member, the error names the holder.
async fn acquire(a: &LockRunArgs, ch: &Channel) -> Result<LockGuard, Failure> {
    let wait = if a.no_wait { Some(Duration::ZERO) } else { a.timeout };
    // `None` stands for a lock that was not granted in time.
    let acquiring = async {
        let (lock, election) = (ch.lock(&a.lock), ch.election(&a.lock));
        let result = match (a.election, wait) {
            (false, None) => lock.lock().await,
            (false, Some(wait)) => lock.try_lock(wait).await,
            (true, None) => election.campaign().await,
            (true, Some(wait)) => tokio::time::timeout(wait, election.campaign()).await.ok()?,
        };
        Some(result).filter(|result| !result.as_ref().is_err_and(|e| *e.kind() == Kind::Held))
    };
    let notice = async {
        tokio::time::sleep(NOTICE_DELAY).await;
        anstream::eprintln!("waiting for {}: {}", subject(a), describe_obstacle(a, ch).await);
        std::future::pending().await
    };
    let result = tokio::select! {
        result = acquiring => result,
        never = notice => never,
    };
    let Some(result) = result else {
        let message = match wait.filter(|wait| !wait.is_zero()) {
            Some(wait) => {
                let obstacle = describe_obstacle(a, ch).await;
                format!("timed out after {wait:?} acquiring {}: {obstacle}", subject(a))
            }
            None => {
                let holder = describe_holder(a, ch).await;
                format!("{} is {}", subject(a), holder.as_deref().unwrap_or("held"))
            }
        };
        return Err(Failure::run(message).coded("RG0912").with_exit_code(NOT_ACQUIRED));
    };
    result.map_err(|e: CoordinationError| {
        let code = if *e.kind() == Kind::Closed { NOT_CONNECTED } else { NOT_ACQUIRED };
        Failure::from(e).with_exit_code(code)
    })
}

/// Describes the holder as "held by …". Returns `None` if there is none, or if the query fails.
async fn describe_holder(a: &LockRunArgs, ch: &Channel) -> Option<String> {
    output::await_names(ch, &ch.view()).await;
    if a.election {
        let leader = tokio::time::timeout(STATUS_TIMEOUT, ch.election(&a.lock).leader()).await;
        let leader = leader.ok()?.ok()??;
        return Some(format!(
            "held by {} (term {})",
            output::member(ch, leader.member),
            leader.term
        ));
    }
    let status = ch.lock(&a.lock).status(STATUS_TIMEOUT).await.ok()?;
    (!status.holders.is_empty()).then(|| describe(ch, &status))
}

/// Describes why the lock has not been granted.
async fn describe_obstacle(a: &LockRunArgs, ch: &Channel) -> String {
    match ch.store_status() {
        Some(status) if status.availability != Availability::Available => {
            output::printable(&status.to_string())
        }
        _ => describe_holder(a, ch).await.unwrap_or_else(|| {
            "no holder is known; a new store waits one lease before its first grant".to_owned()
        }),
    }
}

/// Runs the command, and releases the lock after it has ended.
async fn run_locked(
    a: &LockRunArgs,
    ch: &Channel,
    guard: LockGuard,
    signals: &mut Signals,
    json: bool,
) -> Result<u8, Failure> {
    // The store's leader may have a shorter lease than this member, so it is measured.
    let lease = guard.valid_for();
    let mut child = Child::start(a, guard.token(), json)?;
    let (mut is_expiring, mut is_killed, mut kill_at) = (false, false, None);
    // Nothing is printed in this loop, because a full pipe would block it.
    let code = loop {
        let overdue = async {
            match kill_at {
                Some(at) => {
                    drop(tokio::time::timeout_at(at, guard.expiring(lease.mul_f64(KILL_AT))).await)
                }
                None => guard.expiring(lease.mul_f64(KILL_AT)).await,
            }
        };
        let signal = tokio::select! {
            biased;
            code = child.ended() => break code?,
            () = overdue, if !is_killed => {
                is_expiring |= guard.valid_for() <= lease.mul_f64(TERMINATE_AT);
                is_killed = true;
                child.kill();
                continue;
            }
            () = guard.expiring(lease.mul_f64(TERMINATE_AT)), if !is_expiring => {
                is_expiring = true;
                Signal::TERM
            }
            signal = signals.received() => signal,
        };
        if !is_from_keyboard(signal) {
            child.terminate(signal);
            kill_at.get_or_insert(Instant::now() + a.grace);
        }
    };
    if is_expiring || guard.loss().is_some() {
        let why = match guard.loss() {
            Some(loss) => loss.to_string(),
            None => {
                "the lease was about to expire because this member did not reach the store".into()
            }
        };
        drop(guard);
        let now = describe_holder(a, ch).await.map(|held| format!("; now {held}"));
        let how = if is_killed { "was killed".to_owned() } else { format!("exited with {code}") };
        let message =
            format!("lost {}: {why}{}. The command {how}", subject(a), now.unwrap_or_default());
        return Err(Failure::run(message).coded("RG0915").with_exit_code(LOST));
    }
    // The command has ended under a valid lease, so a failed release does not affect its result.
    if let Err(e) = guard.unlock().await {
        anstream::eprintln!("warning: {e}");
    }
    Ok(code)
}
