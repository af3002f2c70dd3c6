//! Determines the earlier messages that an acknowledgement covers. The acknowledgement of a
//! synchronous message also confirms the messages that its sender sent before it.
//!
//! Without total order, these are the messages with a lower sequence number. With total order, a
//! sender's multicasts travel in two streams: it multicasts those flagged `OOB` or `NO_TOTAL_ORDER`
//! itself (its own stream), and the sequencer multicasts the others (the sequencer's stream). A
//! sender that uses both streams adds to each synchronous multicast its position (a sequence
//! number) in the stream that does not carry that multicast, so that receivers can wait for both
//! (docs/reference/wire-format.md).
//!
//! Positions in the sequencer's stream are comparable only within one term, which lasts until the
//! coordinator changes or views merge.

use super::consumption::Source;
use crate::protocols::reliable::{connection_id, sequence_number};
use crate::stack::query::StreamPosition;
use crate::stack::queued::Path;
use crate::wire::{Extension, Flags};
use crate::{Cx, Mark, Message, Mutant, Query, Uuid, ViewChange};

/// The last covered message in each stream of a sender.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Coverage {
    own_stream: Option<i64>,
    /// For unicasts, the connection that `own_stream` counts in. Each connection starts again at 1.
    connection: Option<i16>,
    ordered: Option<OrderedPosition>,
}

/// A sequence number in the multicasts of the sequencer of a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct OrderedPosition {
    view: u64,
    number: i64,
}

/// The state needed to locate a message in its sender's own stream or in the sequencer's.
#[derive(Debug, Default)]
pub(super) struct StreamState {
    /// The number of the installed view.
    view: u64,
    /// The coordinator, which is the sequencer under total order, and the number of the view in
    /// which its term began. A new term begins when the coordinator changes and at every merge.
    sequencer: Option<(Uuid, u64)>,
    /// The position in the sequencer's stream when its term began here, if this member had skipped
    /// views. The term may have begun in one of those, and uniform delivery may hold their messages.
    skipped_upto: Option<i64>,
    /// Whether the application has ever sent a reliable multicast that bypasses total order.
    sent_unordered: bool,
}

/// Returns whether every message of `source` up to `number` has been passed to the application.
///
/// Only reliable at the end of a turn, when no batch is on its way up.
pub(super) fn is_delivered(source: Source, number: i64, cx: &Cx<'_>) -> bool {
    let (of, multicast) = source;
    let last = cx.ask_below(|reply| Query::DeliveredUpTo { of, multicast, reply });
    let delivered = last.is_none_or(|n| n.wrapping_sub(number) >= 0);
    delivered && !cx.ask_below(|reply| Query::HeldForView(of, reply)).unwrap_or(false)
}

impl Coverage {
    /// Covers the sender's own stream up to `number`.
    pub(super) fn own_stream(number: i64) -> Self {
        Self { own_stream: Some(number), ..Self::default() }
    }

    /// Covers the stream of the sequencer of `view` up to `number`.
    pub(super) fn ordered(view: u64, number: i64) -> Self {
        Self { ordered: Some(OrderedPosition { view, number }), ..Self::default() }
    }

    /// Returns whether the coverage has a position in the stream in which `m` did not arrive.
    pub(super) fn spans_streams(&self, m: &Message) -> bool {
        if m.ordered.is_some() { self.own_stream.is_some() } else { self.ordered.is_some() }
    }

    /// Returns whether the coverage includes nothing that could still arrive.
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether this coverage extends beyond `covered` in either stream. If `covered` has no
    /// position in the sequencer's stream, that stream is ignored. This is the case for a totally
    /// ordered message, which no message of that stream can overtake.
    pub(super) fn exceeds(&self, covered: &Self) -> bool {
        self.own_stream > covered.own_stream
            || covered.ordered.is_some_and(|at| self.ordered > Some(at))
    }

    /// Extends the coverage to include `other`, the coverage of a later arrival.
    pub(super) fn extend(&mut self, other: Self) {
        if other.connection.is_some() && other.connection != self.connection {
            (self.own_stream, self.connection) = (None, other.connection);
        }
        self.own_stream = self.own_stream.max(other.own_stream);
        self.ordered = self.ordered.max(other.ordered);
    }
}

impl StreamState {
    pub(super) fn install(&mut self, view: &ViewChange, cx: &Cx<'_>) {
        let has_skipped = view.id.id.saturating_sub(self.view) > 1 && view.reunited.is_empty();
        self.view = view.id.id;
        if !view.reunited.is_empty() || self.sequencer.is_none_or(|(m, _)| m != view.coordinator())
        {
            self.sequencer = Some((view.coordinator(), self.view));
            self.skipped_upto =
                self.position(Path::Ordered, cx).filter(|_| has_skipped).map(|p| p.1);
        }
    }

    /// Returns the number of the installed view.
    pub(super) fn view(&self) -> u64 {
        self.view
    }

    /// Returns whether the sequencer has changed, or a merge has happened, with `view` or later.
    pub(super) fn term_began_since(&self, view: u64) -> bool {
        self.sequencer.is_some_and(|(_, since)| since >= view)
    }

    /// Returns a stream position at or after every multicast that this member has sent on `path`,
    /// except for those that are still queued.
    pub(super) fn position(&self, path: Path, cx: &Cx<'_>) -> Option<(Uuid, i64)> {
        let stream = if path == Path::Ordered { self.sequencer?.0 } else { cx.local() };
        let digest = cx.ask_below(|reply| Query::DigestOf(stream, reply))?;
        let pair = digest.get(stream)?;
        Some((stream, if path == Path::Ordered { pair.delivered } else { pair.received }))
    }

    /// Records an outgoing message.
    pub(super) fn note_sent(&mut self, m: &Message) {
        self.sent_unordered |= m.has(Flags::OOB | Flags::NO_TOTAL_ORDER)
            && m.is_multicast()
            && !m.has(Flags::NO_RELIABILITY);
    }

    /// Adds the position in the other stream to a synchronous multicast. The admission layer has
    /// held the message back until all earlier messages of that stream had sequence numbers.
    pub(super) fn add_other_stream_seqno(&self, m: &mut Message, cx: &Cx<'_>) {
        if cx.mutant(Mutant::AckCoversOnePath) {
            return;
        }
        if !self.sent_unordered || cx.ask_below(|reply| Query::Sequencer(reply)).is_none() {
            return;
        }
        if Path::of(m, true, cx) == Path::Ordered {
            self.add_own_stream_seqno(m, cx);
        } else if let Some((_, seqno)) = self.position(Path::Ordered, cx) {
            m.headers.put_extension(Extension::CoversOrdered { view: self.view, seqno });
            if let Some(last) = cx.ask_below(|reply| Query::LastOrdered(reply)) {
                m.headers.put_extension(Extension::Follows(last));
            }
        }
    }

    /// Adds this member's last seqno to a totally ordered multicast.
    pub(super) fn add_own_stream_seqno(&self, m: &mut Message, cx: &Cx<'_>) {
        if let Some((_, seqno)) = self.position(Path::Regular, cx) {
            m.headers.put_extension(Extension::CoversUnordered { seqno });
        }
    }

    /// Returns the coverage of the acknowledgement of `m`.
    /// `received` is the current position in the sequencer's stream.
    pub(super) fn coverage_of(&self, m: &Message, received: impl Fn() -> Option<i64>) -> Coverage {
        let mut coverage = Coverage { ordered: None, ..self.position_of(m) };
        for extension in m.headers.extensions() {
            match *extension {
                Extension::CoversUnordered { seqno } => {
                    coverage.own_stream = coverage.own_stream.max(Some(seqno));
                }
                Extension::CoversOrdered { view, seqno }
                    if !self.term_began_since(view.saturating_add(1)) =>
                {
                    coverage.ordered = Some(OrderedPosition { view, number: seqno });
                }
                // Without tail repair, messages of an earlier term can arrive in this one, where
                // uniform delivery may still hold them.
                Extension::CoversOrdered { .. } => {
                    let view = self.view;
                    coverage.ordered = received().map(|number| OrderedPosition { view, number });
                }
                _ => {}
            }
        }
        coverage
    }

    /// Returns the position of the incoming message `m` in its stream.
    pub(super) fn position_of(&self, m: &Message) -> Coverage {
        let seqno = m.ordered.as_ref().map(|m| m.sequencer_seqno);
        let ordered = seqno.map(|number| OrderedPosition { view: self.view, number });
        let connection = if m.is_multicast() { None } else { connection_id(m) };
        Coverage { own_stream: sequence_number(m), connection, ordered }
    }

    /// Returns whether `coverage` includes the incoming message `m`.
    pub(super) fn includes(&self, coverage: &Coverage, m: &Message) -> bool {
        let ordered = m.ordered.as_ref().zip(coverage.ordered).is_some_and(|(m, at)| {
            let same_term = self.sequencer.is_some_and(|(_, since)| since <= at.view);
            let last = if same_term { Some(at.number) } else { self.skipped_upto };
            self.view < at.view || Some(m.sequencer_seqno) <= last
        });
        let Coverage { own_stream, connection, .. } = self.position_of(m);
        ordered
            || (own_stream.is_some()
                && own_stream <= coverage.own_stream
                && connection == coverage.connection)
    }

    /// Returns whether all messages of `source` in `coverage` have been passed to the application.
    pub(super) fn has_delivered(&self, source: Source, coverage: &Coverage, cx: &Cx<'_>) -> bool {
        let ordered = |at: OrderedPosition| match self.sequencer {
            _ if self.view < at.view => false,
            Some((by, since)) if since <= at.view => is_delivered((by, true), at.number, cx),
            // That sequencer's term has ended. This member delivers no more of its stream after the
            // view change, so only the messages of skipped views remain.
            Some((by, _)) => {
                let has_all = self.skipped_upto.is_none_or(|n| is_delivered((by, true), n, cx));
                cx.mark_if(Mark::AckAwaitsSkippedView, || !has_all);
                has_all
            }
            None => true,
        };
        // If the sender has replaced the unicast connection, missing messages of the old one never
        // arrive, so they count as delivered. This cannot mislead the sender: it abandons a
        // connection with unacknowledged messages only when it excludes the receiver, and then it
        // no longer waits for that receiver's acknowledgements.
        let is_replaced = |conn_id| {
            let position = StreamPosition::Unicast { of: source.0, conn_id };
            let is_interrupted =
                cx.ask_below(|reply| Query::InterruptedAfter(position, reply)).unwrap_or(false);
            cx.mark_if(Mark::AckSkipsReplacedConnection, || is_interrupted);
            is_interrupted
        };
        let has_own_stream =
            |n| is_delivered(source, n, cx) || coverage.connection.is_some_and(is_replaced);
        coverage.own_stream.is_none_or(has_own_stream) && coverage.ordered.is_none_or(ordered)
    }
}
