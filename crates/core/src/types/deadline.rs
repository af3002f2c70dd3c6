//! The deadline of an RPC.

use crate::Time;
use core::time::Duration;

/// The deadline of a request that may be shed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline {
    /// The time at which the caller stops waiting.
    pub at: Time,
    /// The timeout of the whole RPC.
    pub timeout: Duration,
}

impl Deadline {
    /// Returns the time at which the RPC began.
    #[must_use]
    pub fn start(self) -> Time {
        Time(self.at.0.saturating_sub(self.timeout.as_nanos().try_into().unwrap_or(u64::MAX)))
    }
}
