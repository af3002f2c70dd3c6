//! Queues the library's log records until Python reads them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use pyo3::prelude::*;
use rgroups::PerProcess;
use tokio::sync::Notify;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber, span};

use crate::locked;
use crate::operation::Operation;

/// The number of records that may wait for Python. Further ones are dropped and counted.
const CAPACITY: usize = 4096;

static IS_VERBOSE: AtomicBool = AtomicBool::new(false);

/// The logger, level, message and other fields of a record.
type Record = (String, u8, String, BTreeMap<&'static str, String>);

#[derive(Default)]
struct Backlog {
    records: Vec<Record>,
    dropped: u64,
}

#[derive(Default)]
struct Queue {
    backlog: Mutex<Backlog>,
    filled: Notify,
}

fn queue() -> &'static Queue {
    static QUEUE: PerProcess<Queue> = PerProcess::new(Queue::default);
    QUEUE.get()
}

fn python_level(level: Level) -> u8 {
    match level {
        Level::ERROR => 40,
        Level::WARN => 30,
        Level::INFO => 20,
        _ => 10,
    }
}

fn max_level() -> Level {
    if IS_VERBOSE.load(Ordering::Relaxed) { Level::DEBUG } else { Level::INFO }
}

#[derive(Default)]
struct Fields(BTreeMap<&'static str, String>);

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_owned());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0.insert(field.name(), format!("{value:?}"));
    }
}

fn record(event: &Event<'_>) -> Record {
    let mut fields = Fields::default();
    event.record(&mut fields);
    let Fields(mut fields) = fields;
    let mut message = fields.remove("message").unwrap_or_default();
    if let Some(member) = fields.get("member") {
        message = format!("{}: {message}", member.escape_debug());
    }
    if let Some(code) = fields.get("code") {
        message = format!("{message} [{code}]");
    }
    let logger = match event.metadata().target().strip_prefix("rgroups::") {
        Some(module) => format!("rgroups.{}", module.replace("::", ".")),
        None => "rgroups".to_owned(),
    };
    (logger, python_level(*event.metadata().level()), message, fields)
}

/// A subscriber for the events of rgroups. It disables all spans.
struct Forwarder;

impl Subscriber for Forwarder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_own = ["rgroups", "_native"].iter().any(|own| metadata.target().starts_with(own));
        metadata.is_event() && is_own && *metadata.level() <= max_level()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(max_level().into())
    }

    fn event(&self, event: &Event<'_>) {
        let (record, queue) = (record(event), queue());
        let mut backlog = locked(&queue.backlog);
        if backlog.records.len() < CAPACITY {
            backlog.records.push(record);
        } else {
            backlog.dropped += 1;
        }
        drop(backlog);
        queue.filled.notify_one();
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

/// Starts to queue records, including those of the level `DEBUG` if `is_verbose`.
#[pyfunction]
pub(crate) fn enable_logging(is_verbose: bool) {
    queue();
    let has_changed = IS_VERBOSE.swap(is_verbose, Ordering::Relaxed) != is_verbose;
    if !tracing::dispatcher::has_been_set() {
        // Nothing else in this module sets a subscriber, and the GIL excludes a second call.
        let _ = tracing::subscriber::set_global_default(Forwarder);
    } else if has_changed {
        tracing::callsite::rebuild_interest_cache();
    }
}

/// Waits until there may be records.
#[pyfunction]
pub(crate) fn log_records_ready() -> Operation {
    Operation::infallible(queue().filled.notified())
}

#[pyfunction]
pub(crate) fn take_log_records() -> Vec<Record> {
    let Backlog { mut records, dropped } = std::mem::take(&mut *locked(&queue().backlog));
    if dropped > 0 {
        let message = format!("dropped {dropped} log records because Python did not read them");
        records.push(("rgroups".to_owned(), python_level(Level::WARN), message, BTreeMap::new()));
    }
    records
}
