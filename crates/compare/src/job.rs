//! Repeats one operation for a given time.

use crate::System;
use crate::clock::{Ticker, now};
use crate::tally::Tally;
use anyhow::{Result, bail};
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use tokio::task::JoinSet;

/// The bytes of a message that hold its due time.
const DUE_LEN: u64 = 8;
/// The bytes that an unpaced publisher sends between two readings of the clock.
const BYTES_PER_CLOCK_READING: u64 = 4096;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Publish,
    Call,
    PublishAndWait,
}

/// The arguments of the commands `pub`, `call` and `ack`. Times are in nanoseconds.
#[derive(Clone, Copy)]
pub(crate) struct Job {
    operation: Operation,
    id: u64,
    /// The topic, or the rank of the member that is called.
    target: usize,
    /// The size of a message with its due time, in bytes.
    size: u64,
    /// The number of concurrent operations of an unpaced job.
    tasks: u64,
    /// The time between two operations, or 0 for an unpaced job.
    interval: u64,
    start: u64,
    end: u64,
    /// An unpaced message is shorter than `size` by a random number of bytes below this.
    spread: u64,
}

impl Job {
    pub(crate) fn new(operation: Operation, numbers: &[u64]) -> Result<Self> {
        let &[id, target, size, tasks, interval, start, end, spread] = numbers else {
            bail!("expected 8 numbers");
        };
        if size < DUE_LEN + spread {
            bail!("a message must have at least {DUE_LEN} bytes");
        }
        let target = target as usize;
        Ok(Self { operation, id, target, size, tasks, interval, start, end, spread })
    }

    /// Runs the job in the background, and prints its result at the end.
    pub(crate) fn spawn(self, system: &'static impl System) {
        tokio::spawn(async move {
            let tally = Arc::new(Tally::new());
            if let Err(error) = self.run(system, &tally).await {
                eprintln!("cannot use a timer: {error}");
                tally.record(false);
            }
            tally.report(self.id);
        });
    }

    async fn run(self, system: &'static impl System, tally: &Arc<Tally>) -> io::Result<()> {
        // Cloning static bytes costs nothing, like the pointer that the C members pass.
        let data = Bytes::from_static(vec![7; (self.size - DUE_LEN) as usize].leak());
        let mut tasks = JoinSet::new();
        let ticker = Ticker::new(self.start, self.interval)?;
        ticker.wait_until(self.start).await?;
        if self.interval == 0 {
            for seed in 0..self.tasks {
                tasks.spawn(self.repeat(system, Arc::clone(tally), data.clone(), seed));
            }
        } else {
            for due in (self.start..self.end).step_by(self.interval as usize) {
                ticker.wait_until(due).await?;
                let data = data.clone();
                if self.operation == Operation::Publish {
                    tally.record(system.publish(self.target, due, data).await);
                } else {
                    // A slow response must not delay the next request.
                    let tally = Arc::clone(tally);
                    tasks.spawn(async move { self.request(system, &tally, data, due).await });
                }
            }
        }
        drop(ticker);
        tasks.join_all().await;
        Ok(())
    }

    /// Starts each operation as soon as the previous one has ended.
    async fn repeat(self, system: &impl System, tally: Arc<Tally>, data: Bytes, mut random: u64) {
        // The same generator as in the C members, so that all systems send the same sizes.
        let mut next_data = || {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let shorter_by = ((random >> 32) * self.spread) >> 32;
            data.slice(shorter_by as usize..)
        };
        loop {
            let time = now();
            if time >= self.end {
                return;
            }
            if self.operation == Operation::Publish {
                for _ in 0..=BYTES_PER_CLOCK_READING / self.size {
                    tally.record(system.publish(self.target, 0, next_data()).await);
                }
            } else {
                self.request(system, &tally, next_data(), time).await;
            }
        }
    }

    async fn request(&self, system: &impl System, tally: &Tally, data: Bytes, due: u64) {
        let is_success = if self.operation == Operation::Call {
            system.call(self.target, data).await
        } else {
            system.publish_and_wait(data).await
        };
        tally.record_latency(due);
        tally.record(is_success);
    }
}
