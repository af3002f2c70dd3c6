//! Emits a member's log records from a separate thread.
//!
//! A `tracing` subscriber runs on the thread that logs. It may block on a full pipe or panic on a
//! closed one, and neither must affect a member. Records that do not fit the queue are dropped and
//! counted.

use crate::panic::contain;
use crate::process::PerProcess;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::Duration;

/// The number of records that may wait for the subscriber.
const CAPACITY: usize = 1024;
/// How long a terminating member waits for its last records to be emitted.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(100);

/// A queued log record: a closure that emits it.
type Record = Box<dyn FnOnce() + Send>;

/// The number of records dropped since the last warning about them.
static DROPPED: AtomicU64 = AtomicU64::new(0);

static QUEUE: PerProcess<mpsc::SyncSender<Record>> = PerProcess::new(|| {
    let (queue, records) = mpsc::sync_channel::<Record>(CAPACITY);
    let emit_all = move || records.iter().for_each(|emit| contain(emit).unwrap_or(()));
    // Without the thread the queue is closed, and every record is dropped.
    let _ = std::thread::Builder::new().name("rgroups log".into()).spawn(emit_all);
    queue
});

/// Runs `emit` on the log thread, under the caller's subscriber. Never blocks.
pub(crate) fn defer(emit: impl FnOnce() + Send + 'static) {
    let subscriber = tracing::dispatcher::get_default(Clone::clone);
    // If a subscriber were installed while this record waits, `tracing` would still ask the absent one
    // whether the call site is enabled, and cache its answer.
    if subscriber.is::<tracing::subscriber::NoSubscriber>() {
        return;
    }
    let record = move || {
        tracing::dispatcher::with_default(&subscriber, || {
            emit();
            let dropped = DROPPED.swap(0, Ordering::Relaxed);
            if dropped > 0 {
                tracing::warn!("dropped {dropped} log records because the log sink was blocked");
            }
        });
    };
    if QUEUE.get().try_send(Box::new(record)).is_err() {
        DROPPED.fetch_add(1, Ordering::Relaxed);
    }
}

/// Waits until all earlier records are emitted, for at most [`FLUSH_TIMEOUT`].
pub(crate) fn flush() {
    let (done, flushed) = mpsc::channel::<()>();
    if QUEUE.get().try_send(Box::new(move || drop(done))).is_ok() {
        let _ = flushed.recv_timeout(FLUSH_TIMEOUT);
    }
}

/// Logs through [`defer`]: `log!(warn, shared, code = "RG0410"; "format", args)`.
///
/// `shared` supplies the fields `cluster` and `member`; write `_` if there is no member. Further
/// fields must be `Copy` and `'static`.
macro_rules! log {
    (debug, _; $($format:tt)+) => {
        if tracing::level_filters::LevelFilter::current() >= tracing::Level::DEBUG {
            let text = format!($($format)+);
            $crate::log::defer(move || tracing::debug!("{text}"));
        }
    };
    ($level:ident, _ $(, $field:ident = $value:expr)*; $($format:tt)+) => {{
        let (text, $($field,)*) = (format!($($format)+), $($value,)*);
        $crate::log::defer(move || tracing::$level!($($field,)* "{text}"));
    }};
    ($level:ident $(target $target:literal)?, $shared:expr $(, $field:ident = $value:expr)*; $($format:tt)+) => {{
        let (cluster, member) = ($shared.cluster.clone(), $shared.name.clone());
        let (text, $($field,)*) = (format!($($format)+), $($value,)*);
        $crate::log::defer(move || {
            let (cluster, member) = (cluster.as_str(), &*member);
            tracing::$level!($(target: $target,)? cluster, member, $($field,)* "{text}");
        });
    }};
}

pub(crate) use log;

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use tracing::subscriber::{NoSubscriber, with_default};

    #[test]
    fn record_without_a_subscriber_is_not_emitted() {
        let (emitted, emissions) = mpsc::channel();
        let emit = move || emitted.send(()).unwrap();
        with_default(NoSubscriber::new(), || super::defer(emit));
        assert_eq!(emissions.recv(), Err(mpsc::RecvError));
    }
}
