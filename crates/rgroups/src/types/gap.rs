//! The notice that a subscription may have missed messages.

use super::names::Named;
use crate::types::diagnose::readable_debug;
use crate::{Address, Diagnose};
use std::time::Duration;

/// The reason why a subscription may have missed messages at this position in its stream.
///
/// The stream continues. State that is derived from its messages, such as a cache, must be cleared
/// or [fetched again](crate::topic::Subscription::fetch_state).
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Gap {
    /// This member was excluded, or has merged with members from which it was separated.
    #[error("messages may be missing: this member was separated from others")]
    Separated,
    /// A member was removed without a graceful leave, it gave up on messages for this subscription when it
    /// left, or the others could not agree on its last messages. It may still be publishing.
    ///
    /// A member that is still in the view causes this gap if it was silent during a
    /// [subscribe](crate::topic::Topic::subscribe), or if its direct messages were lost in transit.
    #[error("messages may be missing: contact with {} was lost", Named(*member))]
    MemberLost {
        /// The member whose messages may be missing.
        member: Address,
    },
    /// The subscription was read too slowly for [`Overflow::DropOldest`], or exceeded
    /// [`inbound_limit`](crate::ChannelBuilder::inbound_limit) with messages that have no flow
    /// control.
    #[error("dropped {count} messages: the subscription is read too slowly")]
    Overflow {
        /// The number of dropped messages.
        count: u64,
    },
    /// A protocol layer dropped a message, a failed sequencer lost it, or its sender purged it while
    /// this member was not in its view (NAKACK4). It may have been for this subscription.
    #[error("a message of {} may be missing: a protocol layer dropped it", Named(*from))]
    Dropped {
        /// Its sender, or the sequencer that relayed it.
        from: Address,
    },
    /// The [fetched state](crate::topic::Subscription::fetch_state) may lack messages that this
    /// subscription has received. They are discarded, because the state contains later ones.
    #[error("the fetched state may lack messages of {}: its provider missed them", Named(*from))]
    MissingFromState {
        /// The publisher.
        from: Address,
    },
    /// A message does not have the subscription's type.
    #[error("failed to decode a message of {}: {reason}", Named(*from))]
    Decode {
        /// The publisher.
        from: Address,
        /// The decoding error.
        reason: String,
    },
    /// The subscription made no progress for the time of [`Overflow::CutOff`]. Its unread messages,
    /// and those that arrived until this poll, were dropped.
    #[error("messages may be missing: the subscription was cut off because it was not read")]
    CutOff,
}

readable_debug!(Gap: Separated, MemberLost, Overflow, Dropped, MissingFromState, Decode, CutOff);

impl Diagnose for Gap {
    fn code(&self) -> &'static str {
        match self {
            Self::Decode { .. } => "RG0439",
            _ => "RG0447",
        }
    }
}

/// What happens when a subscription is read more slowly than its messages arrive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Overflow {
    /// The publishers wait, and no message is lost.
    #[default]
    Backpressure,
    /// At most this many unread messages are kept (at least one), and publishers never wait for
    /// them. Older ones are replaced by [`Gap::Overflow`], and count as failed for synchronous
    /// publishers and flushes. So are those beyond the newest
    /// [`inbound_limit`](crate::ChannelBuilder::inbound_limit) bytes, which is 64 MB by default.
    DropOldest(usize),
    /// The publishers wait for a slow reader, but not for one that is stuck.
    ///
    /// A subscription is *cut off* if it has unconsumed messages, and has neither yielded nor consumed
    /// one for this long. That is checked once a second. All its unconsumed messages then count as
    /// failed and return their credit, including the one being handled and deferred ones. So do further
    /// messages, until the next poll yields [`Gap::CutOff`]. The member logs `RG0453`.
    ///
    /// The time does not run while the task that reads the subscription waits in an operation of its
    /// channel, such as a publish, an RPC or a lock request.
    CutOff(Duration),
}
