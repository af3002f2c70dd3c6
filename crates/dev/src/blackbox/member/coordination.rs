//! The load on locks, counters and maps: random operations, each of which is logged.

use super::log::Log;
use super::member_id;
use crate::blackbox::record::{
    self, CoordinationRecord, Entry, OperationId, Record, Request, Response, Status, Time, Value,
};
use fastrand::Rng;
use rgroups::{Channel, CoordinationError, CoordinationErrorKind, LockGuard, Map, StoreStatuses};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The timeout of each operation. Short, so that some of them expire.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How often a holder asks its guard for the remaining lease.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(40);

/// The numbers of locks and of keys. Small, so that members contend for them.
const LOCKS: u8 = 2;
const KEYS: u8 = 2;

type TestMap = Map<u8, Value>;

pub(super) struct CoordinationLoad {
    channel: Channel,
    log: Rc<Log>,
    next_id: Cell<OperationId>,
}

/// Logs the release before the guard is dropped, also if its task is cancelled.
struct LoggedGuard<'a> {
    load: &'a CoordinationLoad,
    id: OperationId,
    guard: LockGuard,
}

impl Drop for LoggedGuard<'_> {
    fn drop(&mut self) {
        self.load.write(CoordinationRecord::Releasing { id: self.id });
    }
}

/// Logs every status of the store.
pub(super) async fn watch_store(mut statuses: StoreStatuses, log: Rc<Log>) {
    while let Some(status) = statuses.next().await {
        log.write(&Record::Coordination(CoordinationRecord::Status(Status {
            id: status.id.map(|id| id.to_string()),
            state_losses: status.state_losses,
            is_ready: status.is_ready,
        })));
    }
}

impl CoordinationLoad {
    /// Starts one task each for the locks, the counter and the map. They run until cancelled.
    pub(super) fn spawn(channel: Channel, log: Rc<Log>, seed: u64) -> JoinSet<()> {
        let load = Rc::new(Self { channel, log, next_id: Cell::new(0) });
        let mut rng = Rng::with_seed(seed);
        let mut tasks = JoinSet::new();
        tasks.spawn_local(Rc::clone(&load).use_locks(rng.fork()));
        tasks.spawn_local(Rc::clone(&load).use_counter(rng.fork()));
        tasks.spawn_local(load.use_map(rng.fork()));
        tasks
    }

    async fn use_locks(self: Rc<Self>, mut rng: Rng) {
        loop {
            pause(&mut rng).await;
            let lock = rng.u8(..LOCKS);
            let timeout = if rng.f64() < 0.2 { Duration::ZERO } else { TIMEOUT };
            let id = self.invoke(Request::Lock { lock });
            match self.channel.lock(&lock.to_string()).try_lock(timeout).await {
                Ok(guard) => {
                    self.complete(id, Ok(Response::Granted { token: guard.token() }));
                    let longest = if rng.f64() < 0.1 { 1000 } else { 100 };
                    let duration = Duration::from_millis(rng.u64(..longest));
                    self.hold(LoggedGuard { load: &self, id, guard }, duration).await;
                }
                Err(error) => self.complete(id, Err(error)),
            }
        }
    }

    /// Keeps a lock for `duration` or until it is lost, and logs what its guard promises.
    async fn hold(&self, held: LoggedGuard<'_>, duration: Duration) {
        let end = Instant::now() + duration;
        loop {
            // The clock is read first, so that a pause in between cannot extend the promise.
            let from = record::now();
            let remaining = held.guard.valid_for();
            if remaining.is_zero() {
                return;
            }
            let until = from + remaining.as_micros() as Time;
            self.write(CoordinationRecord::Held { id: held.id, from, until });
            if Instant::now() >= end {
                return;
            }
            sleep(LEASE_POLL_INTERVAL).await;
        }
    }

    async fn use_counter(self: Rc<Self>, mut rng: Rng) {
        let counter = self.channel.counter("counter").with_timeout(TIMEOUT);
        loop {
            pause(&mut rng).await;
            let (id, value) = if rng.f64() < 0.7 {
                (self.invoke(Request::Increment), counter.increment().await)
            } else {
                (self.invoke(Request::ReadCounter), counter.get().await)
            };
            self.complete(id, value.map(Response::Counter));
        }
    }

    async fn use_map(self: Rc<Self>, mut rng: Rng) {
        let map: TestMap = self.channel.map("map").with_timeout(TIMEOUT);
        loop {
            pause(&mut rng).await;
            let key = rng.u8(..KEYS);
            if rng.f64() < 0.3 {
                let value = self.unique_value();
                let id = self.invoke(Request::Put { key, value });
                let previous = map.put(key, value).await;
                self.complete(id, previous.map(|previous| Response::Written { previous }));
                continue;
            }
            let id = self.invoke(Request::Get { key });
            let entry = get(&map, key).await;
            self.complete(id, entry.clone().map(Response::Read));
            if let Ok(entry) = entry
                && rng.bool()
            {
                self.replace(&map, key, entry).await;
            }
        }
    }

    /// Writes the key if it is unchanged since it was `read`. Otherwise reads it again, which shows
    /// whether the refusal was justified.
    async fn replace(&self, map: &TestMap, key: u8, read: Option<Entry>) {
        let (expected, value) = (read.map(|entry| entry.value), self.unique_value());
        let id = self.invoke(Request::Replace { key, expected, value });
        let written = match read {
            Some(entry) => map.replace_if(key, entry.version, value).await,
            None => map.put_if_absent(key, value).await.map(|existing| existing.is_none()),
        };
        let response = match written {
            Ok(true) => Ok(Response::Written { previous: expected }),
            Ok(false) => Ok(get(map, key).await.map_or(Response::NotApplied, Response::Read)),
            Err(error) => Err(error),
        };
        self.complete(id, response);
    }

    /// Returns the value that the next operation writes.
    fn unique_value(&self) -> Value {
        Value::from(member_id(self.channel.address())) << 32 | Value::from(self.next_id.get())
    }

    fn invoke(&self, request: Request) -> OperationId {
        let id = self.next_id.replace(self.next_id.get() + 1);
        self.write(CoordinationRecord::Invoke { id, request });
        id
    }

    fn complete(&self, id: OperationId, result: Result<Response, CoordinationError>) {
        let response = result.unwrap_or_else(|error| match error.kind() {
            CoordinationErrorKind::StateLost => Response::StateLost,
            _ if error.may_have_applied() => Response::MaybeApplied,
            _ => Response::NotApplied,
        });
        self.write(CoordinationRecord::Complete { id, response });
    }

    fn write(&self, record: CoordinationRecord) {
        self.log.write(&Record::Coordination(record));
    }
}

async fn pause(rng: &mut Rng) {
    sleep(Duration::from_millis(rng.u64(..120))).await;
}

async fn get(map: &TestMap, key: u8) -> Result<Option<Entry>, CoordinationError> {
    let entry = map.get_versioned(&key).await?;
    Ok(entry.map(|entry| Entry { value: entry.value, version: entry.version }))
}
