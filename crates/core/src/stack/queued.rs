//! Finds application messages that are queued in the stack and have no sequence number yet.
//!
//! Messages on different [`Path`]s can overtake each other until they get a sequence number. An
//! acknowledgement covers lower sequence numbers only, so a synchronous send or a flush first waits
//! for the earlier messages that it could overtake. The admission layer gives every application
//! message a serial number, and every layer that queues messages replies to
//! [`crate::Query::Queued`].

use crate::wire::Flags;
use crate::{Cx, Message, Query, Replied, Reply, SendToken, Uuid, wire};

/// A sequence of queues that keeps its messages in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// Multicasts that go through the sequencer. They count as queued until the sequencer has
    /// multicast them back to this member.
    Ordered,
    /// All other messages without the flag `OOB`.
    Regular,
    /// Messages with the flag `OOB`.
    OutOfBand,
}

impl Path {
    /// Returns the path that a reliable message takes from the calling layer.
    pub(crate) fn of(m: &wire::Message, multicast: bool, cx: &Cx<'_>) -> Self {
        let may_be_ordered = multicast && !m.has(Flags::OOB | Flags::NO_TOTAL_ORDER);
        match may_be_ordered && cx.ask_below(|reply| Query::Sequencer(reply)).is_some() {
            true => Path::Ordered,
            false => Path::unordered(m),
        }
    }

    /// Returns the path of a message in a queue other than the sequencer's.
    fn unordered(m: &wire::Message) -> Self {
        if m.has(Flags::OOB) { Path::OutOfBand } else { Path::Regular }
    }
}

/// The paths that a [`Filter`] selects.
#[derive(Clone, Copy, Debug)]
pub enum Paths {
    /// Every path.
    All,
    /// This path.
    Only(Path),
    /// Every other path.
    Except(Path),
}

/// Selects queued application messages.
#[derive(Clone, Copy, Debug)]
pub struct Filter {
    /// Their destination; `None` selects multicasts.
    pub dest: Option<Uuid>,
    /// Their serial numbers are lower than this one.
    pub before: u64,
    /// Their paths.
    pub paths: Paths,
    /// Whether to skip messages whose send operation is still pending.
    pub accepted_only: bool,
}

/// The properties of a queued message that a [`Filter`] examines.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    /// The position among the application's sends; 0 for messages of protocols.
    pub(crate) serial: u64,
    pub(crate) path: Path,
    /// Whether an operation waits for its admission. For a fragmented message, only the first
    /// fragment has this flag.
    pub(crate) pending: bool,
}

impl Entry {
    pub(crate) fn new(serial: u64, path: Path, token: Option<&SendToken>) -> Self {
        Self { serial, path, pending: token.and_then(SendToken::op).is_some() }
    }
}

impl From<&Message> for Entry {
    fn from(m: &Message) -> Self {
        Self::new(m.serial, Path::unordered(m), m.token.as_ref())
    }
}

impl Filter {
    /// Returns whether `queue`, which holds messages for `self.dest` in order, has a selected
    /// message.
    pub(crate) fn matches(&self, queue: impl IntoIterator<Item: Into<Entry>>) -> bool {
        let mut pending = 0;
        queue.into_iter().map(Into::into).any(|entry: Entry| {
            if entry.pending && self.accepted_only {
                pending = entry.serial;
            }
            let on_path = match self.paths {
                Paths::All => true,
                Paths::Only(path) => entry.path == path,
                Paths::Except(path) => entry.path != path,
            };
            on_path && entry.serial != pending && (1..self.before).contains(&entry.serial)
        })
    }

    /// Replies to [`Query::Queued`] for a layer. Returns `None` without a match, so that the query
    /// goes on to the next layer.
    pub(crate) fn answer(
        &self,
        reply: &Reply<()>,
        queue: impl IntoIterator<Item: Into<Entry>>,
    ) -> Option<Replied> {
        self.matches(queue).then(|| reply.send(()))?
    }

    /// Returns whether a layer below the calling one has a selected message.
    pub(crate) fn matches_below(self, cx: &Cx<'_>) -> bool {
        cx.ask_below(|reply| Query::Queued(self, reply)).is_some()
    }
}
