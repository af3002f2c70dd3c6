//! The part of a shutdown in which streams consume the messages that had arrived.

use super::Inbox;
use crate::driver::app_tasks::task_id::TaskId;
use crate::driver::shared::Shared;
use crate::log::log;
use rgroups_core::Time;
use rgroups_core::wire::route::RouteKind;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which the readers are observed.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a drain waits for the first poll of a stream, whose task may just have been spawned.
const START_PATIENCE: Duration = Duration::from_millis(100);

/// A reader that has not consumed its backlog yet.
#[derive(Debug)]
struct Draining {
    inbox: Arc<Inbox>,
    /// The total number of consumed messages at which it is done.
    target: u64,
}

impl Draining {
    /// Returns the number of messages up to `target` that are unconsumed.
    fn remaining(&self) -> u64 {
        let (consumed, unconsumed) = self.inbox.message_counts();
        self.target.saturating_sub(consumed).min(unconsumed)
    }
}

/// The backlogs of a member's streams at the start of its shutdown.
#[derive(Debug)]
pub(crate) struct ReaderDrain {
    readers: Vec<Draining>,
}

impl ReaderDrain {
    /// Records the backlogs. Call it on the task that shuts the member down.
    pub(crate) fn begin(shared: &Shared) -> Self {
        let mut readers = Vec::new();
        for inbox in shared.routes.backlogged() {
            // This task cannot read while it waits, but can finish its streams afterwards.
            let is_own = inbox.task() == TaskId::current();
            // An application that never reads its events has not subscribed to raw messages.
            let is_unused = inbox.route.is(RouteKind::Raw) && !inbox.was_polled();
            // RPC handlers have a drain of their own.
            if is_own || is_unused || inbox.route.is(RouteKind::Method) {
                continue;
            }
            let (consumed, unconsumed) = inbox.message_counts();
            let target = consumed + unconsumed;
            readers.push(Draining { inbox, target });
        }
        Self { readers }
    }

    /// Waits until each reader has consumed its backlog, at most until `deadline`. Returns
    /// the number of messages that remain, summed over the streams that have been polled.
    pub(crate) async fn finish(mut self, shared: &Shared, deadline: Time) -> u64 {
        let start_by = shared.clock.now() + START_PATIENCE;
        loop {
            let now = shared.clock.now();
            self.readers.retain(|reader| reader.remaining() > 0);
            let is_any_reading =
                self.readers.iter().any(|reader| reader.inbox.was_polled() || now < start_by);
            if !is_any_reading || now >= deadline {
                return self.abandon(shared);
            }
            shared.clock.sleep_until(deadline.min(now + POLL_INTERVAL)).await;
        }
    }

    fn abandon(self, shared: &Shared) -> u64 {
        let messages: u64 = self.readers.iter().map(Draining::remaining).sum();
        if let Some(worst) = self.readers.iter().max_by_key(|reader| reader.remaining())
            && messages > 0
        {
            log!(warn, shared, code = "RG0455";
                "leaving with {messages} messages that the application has not consumed, of which {} \
                 are in {}",
                worst.remaining(), worst.inbox.describe()
            );
        }
        // An application may start to read a subscription after the shutdown.
        let polled = self.readers.iter().filter(|reader| reader.inbox.was_polled());
        polled.map(Draining::remaining).sum()
    }
}
