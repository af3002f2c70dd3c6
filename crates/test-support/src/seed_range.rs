//! The seeds of a random test, and the progress report of a long run.

use crate::workload::number_or;
use std::io::Write;
use std::ops::Range;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// An iterator over the seeds of a random test.
///
/// In a run with more seeds than the default, a thread reports once a minute which seed is running,
/// and for how long. That distinguishes a slow run from a seed that hangs.
#[derive(Debug)]
pub struct SeedRange {
    remaining: Range<u64>,
    total: u64,
    /// Passes each seed to the progress thread, which ends when this is dropped.
    progress: Option<Sender<u64>>,
}

impl SeedRange {
    /// Returns `RGROUPS_SEEDS` seeds, starting with `RGROUPS_SEED`. The arguments are the defaults
    /// of these variables.
    pub fn from_env(default_first: u64, default_total: u64) -> Self {
        let first = number_or("RGROUPS_SEED", default_first);
        let total = number_or("RGROUPS_SEEDS", default_total);
        let mut seeds = Self { remaining: first..first + total, total, progress: None };
        if total > default_total {
            let test = thread::current().name().unwrap_or("random test").to_owned();
            seeds.report_every(REPORT_INTERVAL, move |report| {
                // The test harness would capture the output of `eprint!` until the test ends.
                _ = std::io::stderr().write_all(format!("{test}: {report}\n").as_bytes());
            });
        }
        seeds
    }

    /// Returns the number of seeds, including those that have run.
    pub fn total(&self) -> u64 {
        self.total
    }

    fn report_every(&mut self, interval: Duration, print: impl Fn(String) + Send + 'static) {
        let (progress, started) = mpsc::channel();
        let seeds = self.remaining.clone();
        thread::spawn(move || report_progress(seeds, &started, interval, print));
        self.progress = Some(progress);
    }
}

impl Iterator for SeedRange {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        let seed = self.remaining.next()?;
        if let Some(progress) = &self.progress {
            progress.send(seed).expect("the progress thread runs");
        }
        Some(seed)
    }
}

fn report_progress(
    seeds: Range<u64>,
    started: &Receiver<u64>,
    interval: Duration,
    print: impl Fn(String),
) {
    let total = seeds.end - seeds.start;
    let mut seed = seeds.start;
    let mut running_since = Instant::now();
    let mut next_report = running_since + interval;
    loop {
        match started.recv_timeout(next_report.saturating_duration_since(Instant::now())) {
            Ok(next) => {
                seed = next;
                running_since = Instant::now();
            }
            Err(RecvTimeoutError::Timeout) => {
                let done = seed - seeds.start;
                let seconds = running_since.elapsed().as_secs();
                print(format!("{done} of {total} seeds done; seed {seed} has run for {seconds} s"));
                next_report = Instant::now() + interval;
            }
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TIMEOUT;

    #[test]
    fn seed_that_hangs_is_reported_until_the_range_is_dropped() {
        let (sender, reports) = mpsc::channel();
        let mut seeds = SeedRange { remaining: 70..75, total: 5, progress: None };
        seeds.report_every(Duration::from_millis(1), move |report| _ = sender.send(report));
        assert_eq!(seeds.nth(2), Some(72));

        let deadline = Instant::now() + TIMEOUT;
        let next_report = || {
            assert!(Instant::now() < deadline, "the expected report did not arrive");
            reports.recv_timeout(TIMEOUT)
        };
        for _ in 0..2 {
            while !next_report().unwrap().starts_with("2 of 5 seeds done; seed 72 has run for") {}
        }

        drop(seeds);
        while next_report() != Err(RecvTimeoutError::Disconnected) {}
    }
}
