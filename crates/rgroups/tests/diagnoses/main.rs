//! Each warning appears in its fault, and not in a similar situation without the fault.
//!
//! These tests have their own binary and run one at a time, because all members of a process share one
//! queue of log records, which drops records when it is full.

mod inventory;
mod java;
mod membership;
mod messaging;
mod network;
mod store;

use rgroups::testing::{Host, TestNet};
use rgroups::{Channel, ChannelBuilder};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tracing::field::{Field, Visit};
use tracing::span;

/// The code of the notice that a member has founded a group, which is not a warning.
const FOUNDED: &str = "RG0302";

/// A warning, an error or the [`FOUNDED`] notice in the log.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Record {
    code: String,
    message: String,
}

impl Visit for Record {
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "code" {
            value.clone_into(&mut self.code);
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "message" {
            self.message = format!("{value:?}");
        }
    }
}

struct Recorder(mpsc::Sender<Record>);

impl tracing::Subscriber for Recorder {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        let target = metadata.target();
        let is_warning = target.starts_with("rgroups") && *metadata.level() <= tracing::Level::WARN;
        metadata.is_event() && (is_warning || target == "rgroups::founded")
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut record = Record::default();
        event.record(&mut record);
        let _ = self.0.send(record);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// Runs `scenario` on a new network, and returns all that its members have logged.
fn records(scenario: impl AsyncFnOnce(TestNet)) -> BTreeSet<Record> {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let (sender, receiver) = mpsc::channel();
    tracing::subscriber::with_default(Recorder(sender), || {
        let limited = async |net| tokio::time::timeout(secs(900), scenario(net)).await;
        TestNet::run(1, limited).expect("the scenario finishes");
    });
    // Each queued record keeps the recorder alive.
    let mut records = BTreeSet::new();
    loop {
        match receiver.recv_timeout(secs(60)) {
            Ok(record) => records.insert(record),
            Err(RecvTimeoutError::Disconnected) => return records,
            Err(RecvTimeoutError::Timeout) => panic!("the log has not ended: {records:#?}"),
        };
    }
}

/// Like [`records`], without the [`FOUNDED`] notices.
fn warnings(scenario: impl AsyncFnOnce(TestNet)) -> BTreeSet<Record> {
    let mut logged = records(scenario);
    logged.retain(|record| record.code != FOUNDED);
    logged
}

/// Runs `scenario` with its fault, which must cause all of `codes`, and without it, which must cause
/// no warning at all.
#[track_caller]
fn contrast(codes: &[&str], scenario: impl AsyncFn(TestNet, bool)) {
    let faulty = warnings(async |net| scenario(net, true).await);
    for code in codes {
        assert!(faulty.iter().any(|record| record.code == *code), "no {code} in {faulty:#?}");
    }
    let healthy = warnings(async |net| scenario(net, false).await);
    assert!(healthy.is_empty(), "without the fault: {healthy:#?}");
}

/// Like [`contrast`], for a scenario that causes other warnings even without its fault.
#[track_caller]
fn contrast_among_others(code: &str, scenario: impl AsyncFn(TestNet, bool)) {
    for is_faulty in [true, false] {
        let logged = warnings(async |net| scenario(net, is_faulty).await);
        assert_eq!(has_code(&logged, code), is_faulty, "{code} in {logged:#?}");
    }
}

fn has_code(logged: &BTreeSet<Record>, code: &str) -> bool {
    logged.iter().any(|record| record.code == code)
}

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

async fn wait(seconds: u64) {
    tokio::time::sleep(secs(seconds)).await;
}

async fn join(builder: ChannelBuilder) -> Channel {
    builder.join("test").await.expect("joins")
}

/// Starts one member on each of the hosts A, B and C, and lets the group settle.
async fn start(
    net: &TestNet,
    builder: impl Fn(&Host) -> ChannelBuilder,
) -> ([Host; 3], [Channel; 3]) {
    let hosts = net.hosts(["A", "B", "C"]);
    let mut channels = Vec::new();
    for host in &hosts {
        channels.push(join(builder(host)).await);
    }
    wait(5).await;
    (hosts, channels.try_into().expect("one channel per host"))
}
