//! The monotonic clock, in nanoseconds. All members share it, because they run on one machine.

use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, clock_gettime,
    timerfd_create, timerfd_settime,
};
use std::io;
use std::os::fd::OwnedFd;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

const SECOND: u64 = 1_000_000_000;

pub(crate) fn now() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as u64 * SECOND + time.tv_nsec as u64
}

fn timespec(nanos: u64) -> Timespec {
    Timespec { tv_sec: (nanos / SECOND) as i64, tv_nsec: (nanos % SECOND) as _ }
}

/// A timer that wakes a task as a socket would. Tokio's own timers round to a millisecond.
pub(crate) struct Ticker(AsyncFd<OwnedFd>);

impl Ticker {
    /// Creates a timer that fires at `start`, and then after every `interval` unless that is 0.
    pub(crate) fn new(start: u64, interval: u64) -> io::Result<Self> {
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK)?;
        let times = Itimerspec { it_interval: timespec(interval), it_value: timespec(start) };
        timerfd_settime(&timer, TimerfdTimerFlags::ABSTIME, &times)?;
        // SAFETY: an `OwnedFd` keeps its descriptor open, and never replaces it.
        Ok(Self(unsafe { AsyncFd::register_with_interest(timer, Interest::READABLE) }?))
    }

    /// Waits until `tick`, which must be one of the times at which the timer fires.
    pub(crate) async fn wait_until(&self, tick: u64) -> io::Result<()> {
        while now() < tick {
            self.0.readable().await?.clear_ready();
            // The read rearms the timer. It fails if the wakeup was for a tick that is already read.
            let _ = rustix::io::read(self.0.get_ref(), &mut [0; 8]);
        }
        Ok(())
    }
}
