//! Joins the cluster that hosts a lock, counter or map, as a client of its store.

use crate::args::HostClusterArgs;
use crate::failure::Failure;
use crate::signals::{Signals, leave};
#[cfg(feature = "store")]
use crate::{join, members, store};
use rgroups::Channel;
use std::time::Duration;

/// Awaits `joining`, runs `operation` on the result, and leaves. A signal interrupts each step.
pub(crate) async fn session<T>(
    joining: impl Future<Output = Result<(Channel, T), Failure>>,
    operation: impl AsyncFnOnce(&Channel, T) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let (ch, joined) = signals.interruptible(joining).await?;
    let outcome = tokio::select! {
        outcome = operation(&ch, joined) => outcome,
        code = signals.next() => Ok(code),
    };
    leave(ch, &mut signals).await;
    outcome
}

/// Awaits `operation` for at most `--timeout`, if that is given.
pub(crate) async fn within(
    timeout: Option<Duration>,
    operation: impl Future<Output = Result<u8, Failure>>,
) -> Result<u8, Failure> {
    let Some(timeout) = timeout else { return operation.await };
    tokio::time::timeout(timeout, operation).await.unwrap_or_else(|_| {
        let message =
            format!("no result within {timeout:?}; a requested change may still take effect");
        Err(Failure::run(message)
            .hint("check the cluster with `rgroups status`, or raise --timeout"))
    })
}

/// Joins the cluster, runs `operation` once the group is [`ready`], and leaves.
#[cfg(feature = "store")]
pub(crate) async fn run(
    a: &HostClusterArgs,
    timeout: Duration,
    operation: impl AsyncFnOnce(&Channel) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    session(async { Ok((join(a).await?, ())) }, async |ch, ()| {
        ready(a, Some(timeout), ch).await?;
        operation(ch).await
    })
    .await
}

/// Joins as an administrative member and a client of the store.
#[cfg(feature = "store")]
pub(crate) async fn join(a: &HostClusterArgs) -> Result<Channel, Failure> {
    let builder = a.lease.apply(join::builder(&a.join)?.administrative().store_client());
    join::within_timeout(&a.cluster, &a.join, a.pin.apply(builder).join(&a.cluster)).await
}

/// Waits for `--members` members, and fails if no replica is in reach within `timeout` or a conflict
/// prevents operations.
#[cfg(feature = "store")]
pub(crate) async fn ready(
    a: &HostClusterArgs,
    timeout: Option<Duration>,
    ch: &Channel,
) -> Result<(), Failure> {
    members::wait_for(a.members.unwrap_or(1), a.join.join_timeout, ch).await?;
    store::require_replica(ch, timeout).await?;
    store::conflict::require_choice(ch).await
}

/// Waits for `--members` members of a `--jgroups` group, and fails if no other member
/// stores the `object`. That causes only a note if the command `watches`, or has `--members`.
#[cfg(feature = "jgroups-objects")]
pub(crate) async fn jgroups_ready(
    a: &HostClusterArgs,
    ch: &Channel,
    object: &str,
    watches: bool,
) -> Result<(), Failure> {
    members::wait_for(a.members.unwrap_or(1), a.join.join_timeout, ch).await?;
    if ch.view().members().len() == 1 {
        let text =
            format!("no other member holds this {object}; it vanishes when the last member exits");
        if !watches && a.members.is_none() {
            return Err(Failure::join(text)
                .hint("wait for one with --members 2, or pass --members 1 to continue alone"));
        }
        crate::output::note(&text);
    }
    Ok(())
}

/// Returns the error for `--jgroups` in a build without that feature.
#[cfg(not(feature = "jgroups-objects"))]
pub(crate) fn jgroups_unavailable() -> Failure {
    Failure::usage("--jgroups requires a build with the cargo feature `jgroups-objects`")
}
