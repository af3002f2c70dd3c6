//! What the applications of one run did and observed.

use crate::random_network::Network;
use rgroups::topic::Gap;
use rgroups::{Address, SyncOutcome, View, ViewId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// An index into [`History::messages`].
pub(super) type MessageId = usize;

/// A virtual time, with a sequence number that orders the events of one instant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Time {
    pub(super) elapsed: Duration,
    pub(super) sequence: u64,
}

/// The time of an event that has not happened. It is later than all others.
pub(super) const NEVER: Time = Time { elapsed: Duration::MAX, sequence: 0 };

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == NEVER {
            return f.write_str("never");
        }
        write!(f, "{:.3}s/{}", self.elapsed.as_secs_f64(), self.sequence)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Settings {
    pub(super) network: Network,
    pub(super) has_faults: bool,
    /// Whether the stack has a [`Filter`](super::filter::Filter).
    pub(super) drops_messages: bool,
    pub(super) total_order: bool,
    pub(super) max_credits: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Topic(&'static str),
    Method,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Publish,
    Reply,
    OneWayMulticast,
    OneWayUnicast,
    Call,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Status {
    #[default]
    Joining,
    Running,
    /// `shutdown` has been called, and has not succeeded.
    Leaving,
    Left,
    Crashed,
}

#[derive(Debug, Default)]
pub(super) struct Member {
    pub(super) address: Option<Address>,
    pub(super) status: Status,
    /// When this member first sent a message with each other member in its view.
    pub(super) first_seen: BTreeMap<Address, Time>,
    pub(super) peak_unconsumed_bytes: u64,
}

/// A topic message or an RPC request.
#[derive(Debug)]
pub(super) struct Message {
    pub(super) id: MessageId,
    pub(super) sender: usize,
    pub(super) route: Route,
    pub(super) kind: Kind,
    pub(super) size: usize,
    /// The sender's view at `start`.
    pub(super) view: ViewId,
    pub(super) targets: Vec<Address>,
    pub(super) start: Time,
    pub(super) accepted: Time,
    pub(super) is_refused: bool,
}

impl Message {
    /// Returns whether this message must be delivered before `other`, which has the same route.
    pub(super) fn precedes(&self, other: &Message) -> bool {
        self.sender == other.sender && self.accepted < other.start
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, sender, route, kind, start, accepted, .. } = self;
        write!(f, "#{id} ({kind:?} of M{sender} on {route:?}, {start:?}..{accepted:?})")
    }
}

/// A subscription, or the handlers of the method at one member.
pub(super) struct Reader {
    pub(super) member: usize,
    pub(super) route: Route,
    pub(super) description: String,
    pub(super) start: Time,
    pub(super) end: Time,
    /// The earlier members that were not in the view at `start`.
    pub(super) absent: Vec<Address>,
    pub(super) state: Option<State>,
    pub(super) reads: Vec<(Time, MessageId)>,
    /// When the application had finished with each message that it did not fail.
    pub(super) consumed: BTreeMap<MessageId, Time>,
    pub(super) gaps: Vec<(Time, Gap)>,
}

/// The result of `fetch_state`.
#[derive(Debug)]
pub(super) struct State {
    pub(super) messages: BTreeSet<MessageId>,
    /// Whether its providers had subscribed from the start and seen no gap.
    pub(super) is_complete: bool,
    pub(super) arrived: Time,
}

impl Reader {
    pub(super) fn has_in_state(&self, id: MessageId) -> bool {
        self.state.as_ref().is_some_and(|state| state.messages.contains(&id))
    }

    pub(super) fn has_consumed(&self, id: MessageId, before: Time) -> bool {
        self.consumed.get(&id).is_some_and(|time| *time < before) || self.has_in_state(id)
    }

    pub(super) fn has_read(&self, id: MessageId, before: Time) -> bool {
        self.reads.iter().any(|(time, read)| *read == id && *time < before)
    }
}

impl fmt::Display for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { member, route, description, start, end, .. } = self;
        write!(f, "M{member}'s reader of {route:?} ({description}, {start:?}..{end:?})")
    }
}

/// A `publish_and_wait` that covers earlier messages, or a flush.
#[derive(Debug)]
pub(super) struct SyncCall {
    pub(super) caller: usize,
    /// `None` for a flush.
    pub(super) message: Option<MessageId>,
    pub(super) awaits_consumption: bool,
    pub(super) start: Time,
    pub(super) end: Time,
    /// The outcome, and the caller's view at `end`.
    pub(super) result: Option<(SyncOutcome, View)>,
}

impl fmt::Display for SyncCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { caller, start, end, .. } = self;
        match self.message {
            Some(id) => write!(f, "M{caller}'s publish_and_wait of #{id} ({start:?}..{end:?})"),
            None => write!(f, "M{caller}'s flush ({start:?}..{end:?})"),
        }
    }
}

#[derive(Default)]
pub(super) struct History {
    pub(super) settings: Settings,
    /// The joins, leaves and faults.
    pub(super) steps: Vec<String>,
    pub(super) first_fault: Option<Time>,
    /// When any subscription last reported [`Gap::Separated`].
    pub(super) last_separation: Option<Time>,
    pub(super) members: Vec<Member>,
    pub(super) messages: Vec<Message>,
    pub(super) readers: Vec<Reader>,
    pub(super) sync_calls: Vec<SyncCall>,
}

impl History {
    pub(super) fn is_listed(&self, member: usize, list: &[Address]) -> bool {
        self.members[member].address.is_some_and(|address| list.contains(&address))
    }

    /// Returns whether members may have been separated at some time between `start` and `end`.
    pub(super) fn may_be_separated(&self, start: Time, end: Time) -> bool {
        self.last_separation > Some(start) && self.first_fault.is_some_and(|fault| fault < end)
    }

    /// Returns whether `by` has excluded `member` since `start`. No merge follows if `by` then leaves.
    pub(super) fn has_excluded(&self, by: usize, member: usize, start: Time) -> bool {
        let Some(member) = self.members[member].address else { return false };
        let readers = self.readers.iter().filter(|reader| reader.member == by);
        readers
            .flat_map(|reader| &reader.gaps)
            .any(|(at, gap)| *at > start && *gap == Gap::MemberLost { member })
    }

    /// Returns whether the state of `reader` lacks a message of `publisher` and has a later one.
    /// Limit: incomplete state provider.
    ///
    /// A message that the reader gets after the state was only in flight, so the run must have ended.
    pub(super) fn state_has_hole(&self, reader: &Reader, publisher: Address) -> bool {
        let (included, missing): (Vec<_>, Vec<_>) = self
            .messages
            .iter()
            .filter(|message| message.route == reader.route && !message.is_refused)
            .filter(|message| self.is_listed(message.sender, &[publisher]))
            .filter(|message| !reader.has_read(message.id, NEVER))
            .partition(|message| reader.has_in_state(message.id));
        missing
            .iter()
            .any(|message| included.iter().any(|other| self.was_sent_before(message, other)))
    }

    /// Returns whether a publisher sent `message` before `other`.
    ///
    /// The ends of their calls do not tell, because `publish_and_wait` returns long after it has sent
    /// its message. A reader of both has seen the order. Without one, the earlier call counts as first.
    fn was_sent_before(&self, message: &Message, other: &Message) -> bool {
        for reader in &self.readers {
            let position = |id| reader.reads.iter().position(|(_, read)| *read == id);
            if let (Some(first), Some(second)) = (position(message.id), position(other.id)) {
                return first < second;
            }
        }
        message.start < other.start
    }

    pub(super) fn print(&self) {
        for (index, member) in self.members.iter().enumerate() {
            println!("M{index}: {member:?}");
        }
        for message in &self.messages {
            println!("{message}: {} bytes in {:?}", message.size, message.view);
        }
        for reader in &self.readers {
            let Reader { state, reads, gaps, .. } = reader;
            println!("{reader}\n  state: {state:?}\n  reads: {reads:?}\n  gaps: {gaps:?}");
        }
        for call in &self.sync_calls {
            println!("{call}: {:?}", call.result);
        }
    }
}
