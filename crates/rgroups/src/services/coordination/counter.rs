//! Replicated counters.

use std::time::Duration;

use rgroups_store::{CounterAction, DEFAULT_TIMEOUT, Execute, Outcome};

use super::{CoordinationError, CoordinationErrorKind};
use crate::Channel;

/// A 64-bit counter shared by all members. Created by [`Channel::counter`].
///
/// All operations are linearizable, and an acknowledged update is applied exactly
/// once and stored on a majority of the voters. To share a counter with Java members, use
/// `jgroups::Counter` (cargo feature `jgroups-objects`).
///
/// ```
/// use rgroups::{Channel, Config};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = Channel::builder(Config::in_process()).voters(1);
/// let channel = builder.join("tickets").await?;
/// let tickets = channel.counter("tickets");
/// assert_eq!(tickets.increment().await?, 1);
/// assert_eq!(tickets.add(10).await?, 11);
/// assert_eq!(tickets.compare_and_swap(11, 0).await?, 11);
/// # Ok(()) }
/// ```
///
/// # State loss
/// After a [recovery](Channel::recover_store) or a [restore](Channel::restore_store), a counter may
/// lack acknowledged updates. It can still be read, but additions and swaps fail with
/// [`StateLost`](CoordinationErrorKind::StateLost) until it is [`set`](Counter::set) or
/// [deleted](Counter::delete).
///
/// A counter that such a store lacks may have been lost entirely, so reading it fails as well. Set it
/// if it was in use, or [`create`](Counter::create) it if it is new. After
/// [`Channel::allow_new_counters`], counters are created on first use again.
///
/// If the store is replaced by an unrelated one, each member that had used the counter gets the error
/// once.
///
/// # Errors
/// An operation waits for a quorum until its [timeout](Counter::with_timeout).
/// [`CoordinationError::may_have_applied`] tells whether it is safe to repeat.
///
/// # Cancel safety
/// Dropping the future of an operation only cancels the wait. It may still be applied.
#[derive(Clone, Debug)]
pub struct Counter {
    channel: Channel,
    name: String,
    initial: i64,
    timeout: Duration,
}

impl Channel {
    /// Returns a handle to the counter called `name`. Nothing is sent until the first operation,
    /// which requires the [store](crate::ChannelBuilder::voters).
    pub fn counter(&self, name: &str) -> Counter {
        Counter { channel: self.clone(), name: name.into(), initial: 0, timeout: DEFAULT_TIMEOUT }
    }

    /// Lets a restored or recovered store create counters on first use again; see
    /// [state loss](Counter#state-loss).
    ///
    /// First set every counter that was in use and that the store [lacks](Channel::store_objects),
    /// because it would start again from its initial value. Counters that the store has are not
    /// affected.
    ///
    /// # Errors
    /// Fails like a counter operation. The timeout is 10 s.
    ///
    /// # Cancel safety
    /// Dropping the future only cancels the wait. The change may still be applied.
    pub async fn allow_new_counters(&self) -> Result<(), CoordinationError> {
        let result = self.execute(Execute::AllowNewCounters, DEFAULT_TIMEOUT).await;
        result.map(drop).map_err(|kind| kind.during("allow new counters".to_owned()))
    }
}

impl Counter {
    /// Sets the value with which the counter is created if it does not exist yet. Default: 0.
    #[must_use]
    pub fn initially(self, initial: i64) -> Self {
        Self { initial, ..self }
    }

    /// Sets the timeout of each operation. Default: 10 s.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Returns the counter's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Creates the counter with its [initial value](Counter::initially), unless it exists.
    ///
    /// This is needed only after a [state loss](Counter#state-loss). Call it for a name that was never
    /// used before, or for a counter that may safely start again. Unlike [`set`](Counter::set), it
    /// never changes an existing counter, so any number of members can call it.
    pub async fn create(&self) -> Result<(), CoordinationError> {
        self.execute("create", CounterAction::Create).await.map(drop)
    }

    /// Returns the current value.
    pub async fn get(&self) -> Result<i64, CoordinationError> {
        self.execute("read", CounterAction::Get).await
    }

    /// Sets the value.
    pub async fn set(&self, value: i64) -> Result<(), CoordinationError> {
        self.execute("set", CounterAction::Set(value)).await.map(drop)
    }

    /// Adds `delta`, wrapping on overflow, and returns the new value.
    pub async fn add(&self, delta: i64) -> Result<i64, CoordinationError> {
        self.execute("add to", CounterAction::AddAndGet(delta)).await
    }

    /// Adds 1 and returns the new value.
    pub async fn increment(&self) -> Result<i64, CoordinationError> {
        self.add(1).await
    }

    /// Sets the value to `update` if it equals `expected`. Returns the previous value, which equals
    /// `expected` on success.
    pub async fn compare_and_swap(
        &self,
        expected: i64,
        update: i64,
    ) -> Result<i64, CoordinationError> {
        self.execute("update", CounterAction::CompareAndSwap { expected, update }).await
    }

    /// Deletes the counter, so that its next use starts from the initial value.
    pub async fn delete(&self) -> Result<(), CoordinationError> {
        self.execute("delete", CounterAction::Delete).await.map(drop)
    }

    async fn execute(&self, verb: &str, action: CounterAction) -> Result<i64, CoordinationError> {
        let request = Execute::Counter { name: self.name.clone(), initial: self.initial, action };
        let kind = match self.channel.execute(request, self.timeout).await {
            Ok(Outcome::Counter(value)) => return Ok(value),
            Ok(_) => CoordinationErrorKind::unexpected(),
            Err(kind) => kind,
        };
        Err(kind.during(format!("{verb} counter {:?}", self.name)))
    }
}
