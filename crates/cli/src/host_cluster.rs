//! Joins the cluster that hosts a lock, counter or map, under the partition policy of `--quorum`.
//!
//! The commands that use this module are short-lived, so they vote only in a group that accepts
//! split brain.

use crate::args::{HostClusterArgs, Quorum};
use crate::failure::Failure;
use crate::signals::{Signals, leave};
use crate::{join, members, output, quorum};
use rgroups::{Availability, Channel, ConnectError, Partitions, QuorumStatus};

/// The metadata key that marks a voter as a short-lived command.
const SHORT_LIVED: &str = "cli.short_lived";

/// Awaits `joining`, runs `operation` on the result, and leaves. A signal interrupts each step.
pub(crate) async fn session<T>(
    joining: impl Future<Output = Result<(Channel, T), Failure>>,
    operation: impl AsyncFnOnce(&Channel, T) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let (ch, joined) = tokio::select! {
        joined = joining => joined?,
        code = signals.next() => return Ok(code),
    };
    let outcome = tokio::select! {
        outcome = operation(&ch, joined) => outcome,
        code = signals.next() => Ok(code),
    };
    leave(ch, &mut signals).await;
    outcome
}

/// Joins the cluster, runs `operation` once the group is [`ready`], and leaves.
pub(crate) async fn run(
    a: &HostClusterArgs,
    operation: impl AsyncFnOnce(&Channel) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    session(async { Ok((join(a).await?, ())) }, async |ch, ()| {
        ready(a, ch).await?;
        operation(ch).await
    })
    .await
}

/// Joins as a non-voter or, with `--quorum none`, as a voter that accepts split brain.
pub(crate) async fn join(a: &HostClusterArgs) -> Result<Channel, Failure> {
    let builder = a.lease.apply(join::builder(&a.join)?.administrative());
    let non_voter = builder.clone().partitions(Partitions::NonVoter).join(&a.cluster);
    join::within_timeout(&a.cluster, &a.join, async {
        if a.quorum != Some(Quorum::None) {
            return non_voter.await;
        }
        let voter = builder.partitions(Partitions::AllowSplitBrain).metadata(SHORT_LIVED, "");
        match voter.join(&a.cluster).await {
            // The second join differs only in the policy, so it fails again on any other mismatch.
            Err(ConnectError::StackMismatch { .. }) => non_voter.await.inspect(|_| {
                output::note(&format!(
                    "cluster {:?} has a quorum, so --quorum none does not apply; joined as a \
                     non-voter",
                    a.cluster
                ));
            }),
            joined => joined,
        }
    })
    .await
}

/// Waits for `--members` members and, with `--quorum N`, until the voters are available.
pub(crate) async fn ready(a: &HostClusterArgs, ch: &Channel) -> Result<(), Failure> {
    await_voters(a, ch, |status| status.availability == Availability::Available).await
}

/// Like [`ready`], with another condition on the voters.
pub(crate) async fn await_voters(
    a: &HostClusterArgs,
    ch: &Channel,
    is_ready: impl Fn(&QuorumStatus) -> bool,
) -> Result<(), Failure> {
    members::wait_for(a.members, a.join.timeout, ch).await?;
    let mut statuses = ch.quorum_statuses()?;
    let closed = || Failure::join("cannot wait for voters: the channel closed");
    let mut status = statuses.next().await.ok_or_else(closed)?;
    let (cluster, timeout) = (&a.cluster, a.join.timeout);
    let expected = match a.quorum {
        Some(Quorum::Voters(expected)) => expected,
        None if status.voters.is_empty() => return Err(no_voter(cluster)),
        None | Some(Quorum::None) => return Ok(()),
    };
    if !is_ready(&status) {
        let now = quorum::describe(ch, &status);
        output::note(&format!(
            "waiting up to {timeout:?} for voters in cluster {cluster:?}: {now}"
        ));
    }
    let deadline = tokio::time::Instant::now() + timeout;
    while !is_ready(&status) {
        let Ok(next) = tokio::time::timeout_at(deadline, statuses.next()).await else {
            let now = quorum::describe(ch, &status);
            let message = format!(
                "timed out after {timeout:?} waiting for voters in cluster {cluster:?}: {now}"
            );
            let node = format!("rgroups node {} --quorum {expected}", output::escaped(cluster));
            let hint = format!("start the missing voters with `{node}`, or repair the network");
            return Err(Failure::join(message).coded("RG0921").hint(hint));
        };
        status = next.ok_or_else(closed)?;
    }
    if status.availability == Availability::Available && status.quorum != Some(expected) {
        let now = quorum::describe(ch, &status);
        anstream::eprintln!(
            "warning: the policy of cluster {cluster:?} applies instead of --quorum {expected}: {now}"
        );
    }
    Ok(())
}

fn no_voter(cluster: &str) -> Failure {
    Failure::join(format!(
        "cluster {cluster:?} has no voter: start voters with `rgroups node {} --quorum N`, or pass \
         `--quorum none` to accept split brain",
        output::escaped(cluster)
    ))
    .coded("RG0920")
    .hint("with --quorum N, this command waits for the voters")
}

/// Tells the user if only short-lived commands store the `object`, such as "counter".
pub(crate) fn note_if_volatile(ch: &Channel, object: &str) {
    let (view, voters) = (ch.view(), ch.quorum_status().map(|status| status.voters));
    let is_short_lived = |voter| view.metadata(voter, SHORT_LIVED).is_some();
    if voters.is_some_and(|all| !all.is_empty() && all.into_iter().all(is_short_lived)) {
        output::note(&format!(
            "no node holds this {object}, so it vanishes when the last member exits; to keep it, \
             run `rgroups node {} --quorum none`",
            output::escaped(ch.cluster())
        ));
    }
}

/// Returns a builder for `--jgroups`, whose objects have no voters.
#[cfg(feature = "jgroups-objects")]
pub(crate) fn jgroups_builder(
    a: &HostClusterArgs,
    config: rgroups::Config,
) -> Result<rgroups::ChannelBuilder, Failure> {
    let builder = join::builder_with(&a.join, config)?.administrative();
    match a.quorum {
        Some(Quorum::None) => Ok(builder.partitions(Partitions::AllowSplitBrain)),
        Some(Quorum::Voters(_)) | None => Err(Failure::usage(
            "--jgroups cannot use voters: pass `--quorum none` to accept split brain",
        )
        .coded("RG0920")),
    }
}

/// Waits for `--members` members of a `--jgroups` group, and tells the user if no other member
/// stores the `object`.
#[cfg(feature = "jgroups-objects")]
pub(crate) async fn jgroups_ready(
    a: &HostClusterArgs,
    ch: &Channel,
    object: &str,
) -> Result<(), Failure> {
    members::wait_for(a.members, a.join.timeout, ch).await?;
    if ch.view().members().len() == 1 {
        output::note(&format!(
            "no other member holds this {object}; it vanishes when the last member exits"
        ));
    }
    Ok(())
}

/// Returns the error for `--jgroups` in a build without that feature.
#[cfg(not(feature = "jgroups-objects"))]
pub(crate) fn jgroups_unavailable() -> Failure {
    Failure::usage("--jgroups requires a build with the cargo feature `jgroups-objects`")
}
