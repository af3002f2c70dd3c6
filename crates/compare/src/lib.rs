//! The load generator of the members that are written in Rust. `peers/c/load.c` is its counterpart in C.
//!
//! A member connects its [`System`], and then calls [`serve`] to execute the commands of the runner.
//! The crate's README describes those commands.

#![cfg(target_os = "linux")]

mod args;
mod clock;
mod job;
mod tally;

pub use args::{Args, host};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use job::{Job, Operation};
use tally::Tally;

/// The number of topics.
pub const TOPICS: usize = 64;

/// The id of the line which says that a member accepts commands.
const READY: u64 = 0;
/// The id of the line which says that other members can join this one.
const JOINED: u64 = 1;

/// The messages that have arrived on each topic.
static RECEIVED: [Tally; TOPICS] = [const { Tally::new() }; TOPICS];

/// The system under test. Each method returns whether it has succeeded.
pub trait System: Sync + 'static {
    /// Publishes a message, whose subscribers pass `due` to [`record_message`].
    fn publish(&self, topic: usize, due: u64, data: Bytes) -> impl Future<Output = bool> + Send;

    /// Sends a request to the member with this rank, and waits until it has returned the data.
    fn call(&self, rank: usize, data: Bytes) -> impl Future<Output = bool> + Send;

    /// Sends a message to all other members, and waits until each has acknowledged it.
    fn publish_and_wait(&self, data: Bytes) -> impl Future<Output = bool> + Send;
}

/// Counts a message that has arrived, and records its latency unless `due` is 0.
pub fn record_message(topic: usize, due: u64) {
    RECEIVED[topic].record(true);
    if due != 0 {
        RECEIVED[topic].record_latency(due);
    }
}

/// Counts a gap in a subscription, or a message that could not be decoded.
pub fn record_loss(topic: usize) {
    RECEIVED[topic].record(false);
}

/// Tells the runner that it can start the other members.
pub fn report_joined() {
    println!("{JOINED}");
}

/// Executes the commands on standard input until it ends.
///
/// This blocks the calling thread, which must be inside a tokio runtime but not one of its workers.
///
/// # Errors
///
/// Fails if standard input cannot be read, or if a command is invalid.
pub fn serve(system: impl System) -> Result<()> {
    let system = &*Box::leak(Box::new(system));
    println!("{READY}");
    for line in std::io::stdin().lines() {
        let line = line.context("cannot read a command")?;
        execute(system, &line).with_context(|| format!("cannot execute {line:?}"))?;
    }
    Ok(())
}

fn execute(system: &'static impl System, line: &str) -> Result<()> {
    let (command, arguments) = line.split_once(' ').context("it has no id")?;
    let numbers: Vec<u64> = arguments.split(' ').map(str::parse).collect::<Result<_, _>>()?;
    match (command, &numbers[..]) {
        ("count", [id]) => println!("{id} {}", RECEIVED.iter().map(Tally::count).sum::<u64>()),
        ("take", [id, topic]) => {
            RECEIVED.get(*topic as usize).context("no such topic")?.report(*id);
        }
        ("pub", _) => Job::new(Operation::Publish, &numbers)?.spawn(system),
        ("call", _) => Job::new(Operation::Call, &numbers)?.spawn(system),
        ("ack", _) => Job::new(Operation::PublishAndWait, &numbers)?.spawn(system),
        _ => bail!("unknown command, or wrong number of arguments"),
    }
    Ok(())
}
