//! The seeds of a random test, and the progress report of a long run.

use crate::simulated::setting;
use std::io::Write;
use std::ops::Range;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// An iterator over the seeds that `RGROUPS_SEED` (default 1) and `RGROUPS_SEEDS` select.
///
/// Once a minute, a thread reports the running seed and for how long it has run. That
/// distinguishes a slow run from a seed that hangs.
pub(crate) struct SeedRange {
    remaining: Range<u64>,
    total: u64,
    /// The thread ends when this is dropped.
    started: Sender<u64>,
}

impl SeedRange {
    pub(crate) fn from_env(default_total: u64) -> Self {
        let first = setting("RGROUPS_SEED", 1);
        let total = setting("RGROUPS_SEEDS", default_total);
        let test = thread::current().name().unwrap_or("random test").to_owned();
        let (started, seeds) = mpsc::channel();
        thread::spawn(move || report_progress(&test, first, total, &seeds));
        Self { remaining: first..first + total, total, started }
    }

    /// Returns the number of seeds, including those that have run.
    pub(crate) fn total(&self) -> u64 {
        self.total
    }
}

impl Iterator for SeedRange {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        let seed = self.remaining.next()?;
        self.started.send(seed).expect("the progress thread runs");
        Some(seed)
    }
}

fn report_progress(test: &str, first: u64, total: u64, started: &Receiver<u64>) {
    let mut seed = first;
    let mut running_since = Instant::now();
    let mut next_report = running_since + REPORT_INTERVAL;
    loop {
        match started.recv_timeout(next_report.saturating_duration_since(Instant::now())) {
            Ok(next) => {
                seed = next;
                running_since = Instant::now();
            }
            Err(RecvTimeoutError::Timeout) => {
                let done = seed - first;
                let seconds = running_since.elapsed().as_secs();
                let line = format!(
                    "{test}: {done} of {total} seeds done; seed {seed} has run for {seconds} s\n"
                );
                // The test harness would capture the output of `eprint!` until the test ends.
                _ = std::io::stderr().write_all(line.as_bytes());
                next_report = Instant::now() + REPORT_INTERVAL;
            }
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}
