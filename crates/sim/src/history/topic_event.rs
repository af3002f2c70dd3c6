//! What applications do and observe on direct topics.

use rgroups_core::{OpId, Uuid};

/// A message of a direct topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Publication {
    /// The topic.
    pub topic: u8,
    /// A number that is unique in the run, and higher for a later publish.
    pub number: u64,
}

/// An event of a direct topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum TopicEvent {
    SubscribeStarted {
        topic: u8,
        op: OpId,
    },
    SubscribeEnded {
        op: OpId,
        is_success: bool,
    },
    Unsubscribed {
        topic: u8,
    },
    PublishStarted(Publication),
    /// Ends the publish of this message, and of the earlier ones on its topic.
    PublishEnded {
        number: u64,
        is_success: bool,
    },
    /// A message was passed to the application. `None` if it is corrupt.
    Delivered {
        from: Uuid,
        publication: Option<Publication>,
    },
    /// The application was told that it may lack messages on this topic, or on all.
    Gap {
        from: Uuid,
        topic: Option<u8>,
    },
    /// The application was given a new list of the members that want this route. `Server` events follow.
    ServersListed {
        topic: u8,
    },
    Server {
        topic: u8,
        member: Uuid,
    },
    /// Like `Gap`, for messages that the publisher gave up on when it left.
    Abandoned {
        from: Uuid,
        topic: Option<u8>,
    },
    /// The member has learned that this publisher leaves gracefully, or what it has given up on. Its removal
    /// causes no further gap.
    GracefulLeave(Uuid),
}

impl TopicEvent {
    /// The topic number of a subscription to the empty prefix, which matches all topics.
    pub const ALL_TOPICS: u8 = u8::MAX;
}
