//! Distributed counters.
//!
//! The COUNTER protocol layer does the work; this module submits operations to it.

use crate::Diagnose;
use crate::types::diagnose::readable_debug;
use crate::types::names::Named;
use crate::{Address, Channel, SendError};
use rgroups_core::services::counter::CounterAction;
use rgroups_core::services::counter::{CounterCall, CounterFailure};
use std::time::Duration;

/// A 64-bit counter shared by all members of a group (JGroups `CounterService`).
///
/// Every member needs COUNTER in its stack: `config.on_top("COUNTER")`.
///
/// The coordinator stores the value, so each operation is a round trip to the coordinator. The next
/// coordinator recovers the value from the backups (`COUNTER.num_backups`) and the clients. As in
/// JGroups, an update can be lost or applied twice when the coordinator changes. A new counter
/// starts at its [initial value](Counter::initially).
///
/// ```
/// use rgroups::{Channel, Config, jgroups};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> { rgroups::block_on(async {
/// let config = Config::in_process().on_top("COUNTER")?;
/// let ch = Channel::builder(config).join("tickets").await?;
/// let tickets = jgroups::Counter::new(&ch, "tickets");
/// assert_eq!(tickets.increment().await?, 1);
/// assert_eq!(tickets.add(10).await?, 11);
/// assert_eq!(tickets.compare_and_swap(11, 0).await?, 11);
/// # ch.close().await?;
/// # Ok(()) }) }
/// ```
///
/// # Errors
/// Every operation can fail with a [`CounterError`]. Each variant states whether the operation may
/// have been applied.
///
/// # Cancel safety
/// Dropping the future of an operation only cancels the wait. The operation may still be applied.
#[derive(Clone, Debug)]
pub struct Counter {
    channel: Channel,
    name: String,
    initial: i64,
    timeout: Option<Duration>,
}

/// An error from a counter operation.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CounterError {
    /// The stack has no COUNTER. The operation had no effect.
    #[error("counter operation failed: the COUNTER protocol is not in the channel's stack")]
    NotInStack,
    /// The channel is closed. An operation in flight may have been applied.
    #[error("counter operation failed: the connection to the cluster is closed")]
    Closed,
    /// No response arrived in time. The operation may still be applied.
    #[error(
        "counter operation timed out waiting for coordinator {}; the update may have been applied",
        Named(*asked)
    )]
    Timeout {
        /// The coordinator that the request was sent to.
        asked: Address,
    },
    /// The coordinator refused the operation.
    #[error("the coordinator refused the counter operation: {reason}")]
    Refused {
        /// The coordinator's reason.
        reason: String,
    },
    /// This member has too many pending counter operations. The operation had no effect.
    #[error("counter operation was refused: too many operations are pending (limit {limit})")]
    TooMany {
        /// The maximum number of pending operations.
        limit: u64,
    },
    /// The counter name is too long. The operation had no effect.
    #[error("counter operation was refused: the counter name is longer than {limit} bytes")]
    NameTooLong {
        /// The maximum length in bytes.
        limit: u64,
    },
}

readable_debug!(CounterError: NotInStack, Closed, Timeout, Refused, TooMany, NameTooLong);

impl CounterError {
    /// Returns whether the operation may have taken effect despite the error. If not, it is safe to repeat.
    #[must_use]
    pub fn may_have_applied(&self) -> bool {
        matches!(self, Self::Closed | Self::Timeout { .. })
    }
}

impl Diagnose for CounterError {
    fn code(&self) -> &'static str {
        match self {
            CounterError::NotInStack => "RG0901",
            CounterError::Closed => SendError::Closed.code(),
            CounterError::Timeout { .. } => "RG0902",
            CounterError::Refused { .. } => "RG0904",
            CounterError::TooMany { .. } | CounterError::NameTooLong { .. } => "RG0905",
        }
    }
}

impl Counter {
    /// Returns a handle to the counter called `name`. Nothing is sent until the first operation.
    pub fn new(channel: &Channel, name: &str) -> Self {
        Self { channel: channel.clone(), name: name.to_owned(), initial: 0, timeout: None }
    }

    /// Sets the value with which the counter is created if it does not exist yet. Default: 0.
    #[must_use]
    pub fn initially(self, initial: i64) -> Self {
        Self { initial, ..self }
    }

    /// Sets the timeout of each operation. Default: `COUNTER.timeout` (60 s).
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Returns the counter's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the current value.
    pub async fn get(&self) -> Result<i64, CounterError> {
        self.execute(CounterAction::Get).await
    }

    /// Sets the value.
    pub async fn set(&self, value: i64) -> Result<(), CounterError> {
        self.execute(CounterAction::Set(value)).await.map(|_| ())
    }

    /// Adds `delta`, wrapping on overflow, and returns the new value.
    pub async fn add(&self, delta: i64) -> Result<i64, CounterError> {
        self.execute(CounterAction::AddAndGet(delta)).await
    }

    /// Adds 1 and returns the new value.
    pub async fn increment(&self) -> Result<i64, CounterError> {
        self.add(1).await
    }

    /// Sets the value to `update` if it equals `expected`. Returns the previous value, which equals
    /// `expected` on success.
    pub async fn compare_and_swap(&self, expected: i64, update: i64) -> Result<i64, CounterError> {
        self.execute(CounterAction::CompareAndSwap { expected, update }).await
    }

    /// Deletes the counter, so that its next use starts from the initial value.
    ///
    /// Other members keep their copies, which can restore the old value when the coordinator changes.
    pub async fn delete(&self) -> Result<(), CounterError> {
        self.execute(CounterAction::Delete).await.map(|_| ())
    }

    async fn execute(&self, action: CounterAction) -> Result<i64, CounterError> {
        let call = CounterCall { name: self.name.clone(), initial: self.initial, action };
        let op = self.channel.shared().commands.next_op();
        let result = self.channel.perform(op, call, self.timeout).await;
        result.unwrap_or_else(|refusal| Err(refusal.into())).map_err(failure)
    }
}

fn failure(f: CounterFailure) -> CounterError {
    match f {
        CounterFailure::NotInStack => CounterError::NotInStack,
        CounterFailure::TimedOut { asked } => CounterError::Timeout { asked: Address(asked) },
        CounterFailure::Refused { why: reason } => CounterError::Refused { reason },
        CounterFailure::TooMany { limit } => CounterError::TooMany { limit },
        CounterFailure::NameTooLong { limit } => CounterError::NameTooLong { limit },
        // The remaining failures mean that the channel closed or that the operation was cancelled.
        // A cancelled operation has no caller left to see the error.
        _ => CounterError::Closed,
    }
}
