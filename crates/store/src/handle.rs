//! The application's side of the store.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use rgroups_wire::Uuid;
use tokio::sync::{mpsc, oneshot};

use crate::client::{Caller, ClientInput, SharedStage};
use crate::context::Context;
use crate::engine::{Engine, Input};
use crate::{
    Acquire, Config, DEFAULT_TIMEOUT, Execute, Failure, Hold, Host, Metrics, Outcome, Update,
    ViewMember, Watch, WatchId, lock, runtime,
};

/// How long after its deadline a caller waits for the store's own report, whose status is more recent.
const TIMEOUT_GRACE: Duration = Duration::from_millis(20);

/// One member's access to the store.
#[derive(Debug)]
pub struct Store {
    pub(crate) cx: Arc<Context>,
    last_id: AtomicU64,
}

impl Store {
    /// Returns the store and the future that runs it, which needs tokio's timers. The future ends
    /// after [`Store::leave`] or [`Store::abort`]. `seed` determines all its random choices.
    pub fn new(
        config: Config,
        host: Arc<dyn Host>,
        seed: u64,
    ) -> (Self, Pin<Box<dyn Future<Output = ()> + Send>>) {
        let (sender, inputs) = mpsc::unbounded_channel();
        let cx = Arc::new(Context::new(config, host, sender));
        let task = runtime::run(seed, Engine::new(Arc::clone(&cx), inputs).run());
        (Self { cx, last_id: AtomicU64::new(0) }, Box::pin(task))
    }

    /// Passes on datagrams from the store of another member.
    pub fn receive(&self, from: Uuid, datagrams: Vec<Bytes>) {
        self.cx.submit(Input::Datagrams(from, datagrams));
    }

    /// Reports the members of a new view that use the store, in view order.
    pub fn install_view(&self, members: Vec<ViewMember>) {
        self.cx.submit(Input::View(members));
    }

    /// Calls `respond` with the leader of an election and its term, if this member is a voter that
    /// follows the log.
    pub fn observe_election(
        &self,
        name: String,
        respond: impl FnOnce(Option<(Uuid, u64)>) + Send + 'static,
    ) {
        self.cx.submit(Input::ObserveElection(name, Box::new(respond)));
    }

    /// Returns the current gauges and counters.
    pub fn metrics(&self) -> Metrics {
        *lock(&self.cx.metrics)
    }

    /// Ends the session and hands the seat over, for at most `timeout`. Unless `releases_locks`, the
    /// session expires later instead.
    pub fn leave(&self, releases_locks: bool, timeout: Duration) {
        self.cx.submit(Input::Leave { releases_locks, timeout });
    }

    /// Stops without telling anyone.
    pub fn abort(&self) {
        self.cx.submit(Input::Abort);
    }

    async fn request<T>(
        &self,
        timeout: Option<Duration>,
        input: impl FnOnce(Caller<T>) -> ClientInput,
    ) -> Result<T, Failure> {
        let (reply, result) = oneshot::channel();
        let deadline = timeout.and_then(|timeout| self.cx.now().checked_add(timeout));
        let stage = SharedStage::default();
        self.cx.submit(Input::Client(input(Caller { reply, deadline, stage: stage.clone() })));
        let Some(deadline) = deadline else { return result.await.unwrap_or(Err(Failure::Closed)) };
        let timer = self.cx.host.sleep_until(deadline.saturating_add(TIMEOUT_GRACE));
        match select(result, timer).await {
            Either::Left((result, _)) => result.unwrap_or(Err(Failure::Closed)),
            // A task that has exhausted its budget is not given a result that has arrived.
            Either::Right(((), mut result)) => result.try_recv().unwrap_or_else(|_| {
                let status = lock(&self.cx.status).clone();
                Err(stage.abandon(status))
            }),
        }
    }

    /// Executes an operation.
    ///
    /// # Errors
    /// See [`Failure`].
    ///
    /// # Cancel safety
    /// Dropping the future only cancels the wait.
    pub async fn execute(&self, execute: Execute, timeout: Duration) -> Result<Outcome, Failure> {
        self.request(Some(timeout), |caller| ClientInput::Execute(execute, caller)).await
    }

    fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the id for one call of [`Store::acquire`].
    pub fn new_hold(&self) -> Hold {
        Hold(self.next_id())
    }

    /// Acquires a lock, and returns its fencing token.
    ///
    /// # Errors
    /// See [`Failure`].
    ///
    /// # Cancel safety
    /// After dropping the future, call [`Store::release`].
    pub async fn acquire(
        &self,
        hold: Hold,
        request: Acquire,
        timeout: Option<Duration>,
    ) -> Result<u64, Failure> {
        let timeout = timeout.or((!request.wait).then_some(DEFAULT_TIMEOUT));
        let result =
            self.request(timeout, |caller| ClientInput::Acquire(hold, request, caller)).await;
        // The grant may have crossed the timeout.
        result.inspect_err(|_| self.release(hold))
    }

    /// Releases a grant or withdraws its request, without waiting.
    pub fn release(&self, hold: Hold) {
        self.cx.submit(Input::Client(ClientInput::Release(hold, None)));
    }

    /// Releases a grant, and waits until that is committed.
    ///
    /// # Errors
    /// See [`Failure`]. After a timeout, the release is still repeated.
    pub async fn unlock(&self, hold: Hold) -> Result<(), Failure> {
        let input = |caller| ClientInput::Release(hold, Some(caller));
        self.request(Some(DEFAULT_TIMEOUT), input).await.map(drop)
    }

    /// Passes updates to `sink`, which must not block. It is dropped when the watch ends.
    pub fn watch(&self, watch: Watch, sink: impl FnMut(Update) + Send + 'static) -> WatchId {
        let id = WatchId(self.next_id());
        self.cx.submit(Input::Client(ClientInput::Watch(id, watch, Box::new(sink))));
        id
    }

    /// Returns a revision up to which the sink of a watch has been given all changes. The revision of
    /// its last update may be higher.
    pub fn watch_progress(&self, id: WatchId) -> Option<u64> {
        lock(&self.cx.watch_progress).of(id)
    }

    /// Ends a watch.
    pub fn unwatch(&self, id: WatchId) {
        self.cx.submit(Input::Client(ClientInput::Unwatch(id)));
    }
}
