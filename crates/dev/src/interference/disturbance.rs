//! The rows of the matrix.

use clap::ValueEnum;
use std::fmt;

/// A workload or fault that should affect only those who take part in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Disturbance {
    /// Only the steady topic of 1 MB/s that every run has.
    Calm,
    /// Each voter publishes to all members as fast as it can.
    BulkTopic,
    /// The store leader multicasts raw messages as fast as it can.
    RawFlood,
    /// The store leader publishes messages of 50 MB to all members, one after another.
    LargeMessage,
    /// Each other member keeps 30 calls for 1 MB open at the store leader.
    LargeReplies,
    /// A method is called at 125 % of its capacity.
    OverloadedMethod,
    /// A member does not read 50 subscriptions, which receive 2 MB/s together.
    StuckSubscriptions,
    /// A member is stopped.
    FrozenMember,
    /// A member's link has 5 Mbit/s.
    SlowLink,
    /// A member is stopped for 80 of every 100 ms.
    ShortOfCpu,
    /// The members without victims shut down and start again, one at a time.
    RollingRestart,
    /// The store leader subscribes to 100,000 idle topics.
    IdleSubscriptions,
    /// A burst of 2,000 messages reaches 10,000 subscriptions of one topic at the store leader.
    FanOut,
    /// A member watches 10,000 prefixes of a map, all of which change every 3 s.
    Watches,
}

impl fmt::Display for Disturbance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}
