//! Detects a reader that holds flow control credit and makes no progress, so that the member that
//! blocks the group says so in its own log.

use std::time::Duration;

use rgroups_core::Time;

use crate::driver::shared::Shared;
use crate::log::log;

/// The time without progress after which the first warning is logged.
const WARN_AFTER: Duration = Duration::from_secs(2);

/// The interval of further warnings.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct StalledReader {
    /// The total that the reader had consumed at the last check, in bytes.
    read: u64,
    /// When the stall was first seen, and when the next warning is due.
    stall: Option<(Time, Time)>,
}

impl StalledReader {
    /// Takes the bytes that the reader has consumed in total, and those that it has left unread.
    pub(super) fn check(
        &mut self,
        shared: &Shared,
        now: Time,
        (read, unread): (u64, u64),
        reader: impl FnOnce() -> String,
    ) {
        // The threshold is at most a quarter of a sender's credit.
        let is_backlogged = unread > 4 * shared.inbox_limits.report_threshold;
        if std::mem::replace(&mut self.read, read) != read || !is_backlogged {
            self.stall = None;
            return;
        }
        let (since, due) = self.stall.get_or_insert((now, now + WARN_AFTER));
        if *due <= now {
            *due = now + REPEAT_AFTER;
            log!(warn, shared, code = "RG0437";
                "the application has not read {} for {} s ({unread} bytes are unread), which blocks \
                 the senders once their credit is used up; read it or drop it",
                reader(), now.since(*since).as_secs()
            );
        }
    }
}
