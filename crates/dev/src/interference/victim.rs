//! The columns of the matrix: small operations that a disturbance should not affect.

use anyhow::{Result, anyhow, ensure};
use bytes::Bytes;
use rgroups::rpc::Method;
use rgroups::{Address, Channel, LockGuard};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, timeout, timeout_at};

/// The time for which the victims are measured.
pub(super) const WINDOW: Duration = Duration::from_secs(18);
/// The first part of the window, in which the victims write to the store. It exceeds the failure timeout.
///
/// The rest exceeds a lease. Replicated writes also confirm the store leader, so continuous writes
/// would hide that its heartbeats are late.
const WRITE_WINDOW: Duration = Duration::from_secs(10);
/// The time that no operation of a passing cell takes.
const DELAY_LIMIT: Duration = Duration::from_secs(1);
/// The time after which an operation counts as failed.
const DEADLINE: Duration = Duration::from_secs(5);
/// The time between the starts of two operations.
const PERIOD: Duration = Duration::from_millis(100);

pub(super) const ECHO: Method<u32, u32> = Method::new("echo");
pub(super) const SMALL_TOPIC: &str = "small";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Victim {
    Lock,
    StoreLeader,
    StoreWrite,
    Rpc,
    Publish,
    Membership,
    /// The calls that an overloaded method has the capacity to serve. Only that row has this cell.
    Goodput,
}

impl Victim {
    pub(super) const ALL: [Self; 7] = [
        Self::Lock,
        Self::StoreLeader,
        Self::StoreWrite,
        Self::Rpc,
        Self::Publish,
        Self::Membership,
        Self::Goodput,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Lock => "lock",
            Self::StoreLeader => "store-leader",
            Self::StoreWrite => "store-write",
            Self::Rpc => "rpc",
            Self::Publish => "publish",
            Self::Membership => "membership",
            Self::Goodput => "goodput",
        }
    }
}

/// What one victim experienced in one run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Cell {
    pub(super) attempts: u32,
    pub(super) failures: u32,
    pub(super) first_error: Option<String>,
    /// The time that the slowest operation took, if the victim has timed operations.
    pub(super) max_delay: Option<Duration>,
}

impl Cell {
    /// Returns the cell of a single attempt.
    pub(super) fn of(result: Result<()>) -> Self {
        Self {
            attempts: 1,
            failures: result.is_err().into(),
            first_error: result.err().map(|error| error.to_string()),
            max_delay: None,
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.attempts += other.attempts;
        self.failures += other.failures;
        self.first_error = self.first_error.take().or(other.first_error);
        self.max_delay = self.max_delay.max(other.max_delay);
    }

    pub(super) fn passes(&self) -> bool {
        let is_fast = self.max_delay.is_none_or(|delay| delay < DELAY_LIMIT);
        self.attempts > 0 && self.failures == 0 && is_fast
    }
}

pub(super) async fn hold_lock(guard: LockGuard) -> Cell {
    match timeout(WINDOW, guard.lost()).await {
        Ok(loss) => Cell::of(Err(anyhow!("the lock was lost: {loss:?}"))),
        Err(_) => Cell::of(Ok(())),
    }
}

/// Checks once per period that the store still has its first leader.
pub(super) async fn watch_store_leader(channel: Channel) -> Cell {
    let leader = || channel.store_status().and_then(|status| status.leader);
    let first = leader();
    let end = Instant::now() + WINDOW;
    let mut ticks = interval(PERIOD);
    while ticks.tick().await < end {
        if first.is_none() || leader() != first {
            return Cell::of(Err(anyhow!("{} lost the store leader", channel.name())));
        }
    }
    Cell::of(Ok(()))
}

pub(super) async fn write_to_store(channel: Channel) -> Cell {
    repeat(channel, WRITE_WINDOW, |channel, number| async move {
        channel.map("writes").put(channel.name().to_owned(), number).await?;
        Ok(())
    })
    .await
}

pub(super) async fn call(channel: Channel, peer: Address) -> Cell {
    repeat(channel, WINDOW, move |channel, number| async move {
        let reply = channel.call(peer, ECHO, &number).await.map_err(|error| anyhow!("{error}"))?;
        ensure!(reply == number, "call {number} returned {reply}");
        Ok(())
    })
    .await
}

/// Publishes to `peer`. An outcome may list other members in `left` only if they `leave_cleanly`.
pub(super) async fn publish(channel: Channel, peer: Address, leave_cleanly: bool) -> Cell {
    repeat(channel, WINDOW, move |channel, number| async move {
        let payload = Bytes::copy_from_slice(&number.to_be_bytes());
        let outcome = channel.topic(SMALL_TOPIC).publish_and_wait(&payload).await?;
        let outcome =
            if leave_cleanly { outcome.require_survivors()? } else { outcome.require_all()? };
        ensure!(outcome.acknowledged.contains(&peer), "the subscriber did not acknowledge");
        Ok(())
    })
    .await
}

/// Checks that every view contains the `healthy` members.
pub(super) async fn watch_views(channel: Channel, healthy: Vec<Address>) -> Cell {
    let end = Instant::now() + WINDOW;
    let mut cell = Cell::default();
    let mut views = channel.views();
    while let Ok(view) = timeout_at(end, views.next()).await {
        let Some(view) = view else {
            cell.merge(Cell::of(Err(anyhow!("the channel of {} closed", channel.name()))));
            break;
        };
        let result = if healthy.iter().all(|member| view.contains(*member)) {
            Ok(())
        } else {
            Err(anyhow!("the view {} lacks a healthy member", channel.describe(&view)))
        };
        cell.merge(Cell::of(result));
    }
    cell
}

/// Starts `operation` once per period, without waiting for earlier ones. A delay counts from the
/// scheduled start, so that a stalled process cannot hide it.
async fn repeat<F>(
    channel: Channel,
    window: Duration,
    operation: impl Fn(Channel, u32) -> F,
) -> Cell
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let mut ticks = interval(PERIOD);
    let mut operations = JoinSet::new();
    for number in 0..(window.as_millis() / PERIOD.as_millis()) as u32 {
        let start = ticks.tick().await;
        let operation = timeout_at(start + DEADLINE, operation(channel.clone(), number));
        operations.spawn(async move {
            let result =
                operation.await.unwrap_or_else(|_| Err(anyhow!("no result in {DEADLINE:?}")));
            Cell { max_delay: Some(start.elapsed()), ..Cell::of(result) }
        });
    }
    let mut cell = Cell::default();
    for attempt in operations.join_all().await {
        cell.merge(attempt);
    }
    cell
}
