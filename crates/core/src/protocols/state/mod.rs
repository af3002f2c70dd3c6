//! State transfer: STATE_TRANSFER, STATE and STATE_SOCK (WIRE §21).
//!
//! A member that is asked *cuts* its history: at the end of a turn it takes the digest of what was
//! delivered and puts the request into the application's queue, so that the application has seen
//! exactly what the digest says when it reads the request ([`serve`]). The member that asks holds
//! back multicasts and views from its question on; of those that the state contains it drops what is
//! held and what still comes, the others go up after the state ([`fetch`]). No window is moved, so
//! nothing has to be sent again, and the cut is exact; [`cut`] says when it can be made.
//!
//! The state travels in one message (STATE_TRANSFER), in parts of which no more are on their way
//! than the reader has room for (STATE: [`outgoing`], [`receive`]), or over a connection that the
//! applications' side opens and reads (STATE_SOCK).
//!
//! JGroups members are served and asked in the same way; they replace their windows by the digest.

mod applied;
mod config;
mod cut;
mod dialect;
mod fetch;
mod held;
mod incoming;
mod outgoing;
mod receive;
mod room;
mod serve;

pub use self::config::{StateConfig, StateSettings, StateSockConfig, StateTransferConfig};
pub use crate::types::state_contents::{Contents, Inclusion};

use self::dialect::Dialect;
use self::fetch::Fetch;
use self::room::RoomPayload;
use self::serve::Serving;
use crate::stack::app::StateEnd;
use crate::stack::protocol::{Facility, Interests, Protocol, Spec, Traffic};
use crate::stack::size::LARGEST;
use crate::types::batch::Marks;
use crate::wire::Flags;
use crate::wire::header::StreamingKind;
use crate::{
    Batch, Consumed, Cx, Digest, Dir, DropReason, Event, Flow, FlowEvent, Group, MembershipEvent,
    MessageRun, Query, Replied, RunFlow, SendRefusal, StateEvent, TimerKey, Uuid, wire,
};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The wait of [`fetch`] is over.
const FETCH: TimerKey = TimerKey(0);
/// The wait of [`serve`] is over.
const FLUSH: TimerKey = TimerKey(1);
/// Somebody who reads a state may have been silent for too long.
const STREAMS: TimerKey = TimerKey(2);
/// Parts have left: more may follow.
const MORE: TimerKey = TimerKey(3);

/// The layer. See the module documentation.
#[derive(Debug)]
pub struct StateTransfer {
    settings: StateSettings,
    fetch: Fetch,
    /// How often a member was asked for a state.
    attempts: u64,
    /// Members of other toolkits whose states were given up in the middle. They do not know, and
    /// say yet how that ended; it says nothing of what they are asked for next.
    unfinished: BTreeSet<Uuid>,
    /// What the last state contains and may still arrive.
    contained: fetch::Contained,
    serving: Serving,
    counters: Counters,
}

#[derive(Debug, Default)]
struct Counters {
    requests_sent: u64,
    requests_received: u64,
    states_sent: u64,
    states_received: u64,
    refused: u64,
    left_out: u64,
    bytes_sent: u64,
    bytes_received: u64,
}

impl StateTransfer {
    /// With the settings of one of the three protocols.
    #[must_use]
    pub fn new(config: impl Into<StateSettings>) -> Self {
        Self {
            settings: config.into(),
            fetch: Fetch::Idle,
            attempts: 0,
            unfinished: BTreeSet::new(),
            contained: fetch::Contained::default(),
            serving: Serving::default(),
            counters: Counters::default(),
        }
    }

    /// Takes the messages of this layer out of a batch.
    fn receive(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let id = self.settings.dialect.id();
        let mut taken = Vec::new();
        batch.retain(|m| match m.headers.remove(id) {
            None => true,
            Some(header) => {
                taken.push((header, core::mem::take(m)));
                false
            }
        });
        for (header, m) in taken {
            let Some(said) = self.settings.dialect.read(header) else {
                cx.mark_consumed(Consumed::one(src, m.receipt));
                cx.drop_from_peer(DropReason::Malformed, Some(src));
                continue;
            };
            if said.kind == StreamingKind::Part && !m.has(Flags::NO_RELIABILITY) {
                // Whoever takes a part settles it.
                self.part(src, &m, cx);
                continue;
            }
            cx.mark_consumed(Consumed::one(src, m.receipt));
            if said.kind == StreamingKind::Failure && m.has(Flags::NO_RELIABILITY) {
                self.cut_delayed(src, cx);
                continue;
            }
            let end = matches!(said.kind, StreamingKind::Eof | StreamingKind::Failure);
            if end && self.unfinished.remove(&src) {
                cx.drop_from_peer(DropReason::Stale, Some(src));
                continue;
            }
            match said.kind {
                StreamingKind::Request => self.requested(src, &said, &m, cx),
                StreamingKind::Response => self.answered(src, &said, &m, cx),
                StreamingKind::Part => match RoomPayload::read(&m) {
                    Some(room) => self.told_room(src, room, cx),
                    None => cx.drop_from_peer(DropReason::Malformed, Some(src)),
                },
                StreamingKind::Eof => self.all_sent(src, cx),
                StreamingKind::Failure => self.refused(src, &m, cx),
            }
        }
    }

    fn close(&mut self, cx: &mut Cx<'_>) {
        self.end_fetch(StateEnd::Closed, cx);
        self.unfinished.clear();
        let open: Vec<Uuid> = self.serving.open.keys().copied().collect();
        for to in open {
            self.abandon(to, "the channel is closed", cx);
        }
        for token in self.serving.close() {
            cx.resolve(token, Err(SendRefusal::Closed));
        }
        for timer in [FETCH, FLUSH, STREAMS, MORE] {
            cx.disarm(timer);
        }
    }
}

impl Protocol for StateTransfer {
    fn spec(&self) -> Spec {
        Spec {
            name: self.settings.dialect.name(),
            id: Some(self.settings.dialect.id()),
            interests: Interests {
                up: Traffic::Both,
                events: true,
                end_turn: true,
                ..Interests::default()
            },
            provides: &[Facility::StateTransfer],
            needs_below: &[
                Facility::ReliableMulticast,
                Facility::ReliableUnicast,
                Facility::Membership,
            ],
            needs_above: &[],
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.contained.clear();
        self.close(cx);
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        if batch.marks().meets(Marks::of(self.settings.dialect.id())) {
            self.receive(batch, cx);
        }
        if batch.multicast || self.fetch.holds_view_of(batch.src) {
            self.hold(batch, cx);
        }
    }

    fn run_up(&mut self, row: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        let passes = !self.concerns(row.numbered_by())
            && row
                .own_span()
                .is_none_or(|(first, last)| self.contained.applied.advance(row.src, first, last));
        if !passes {
            return RunFlow::Split;
        }
        if let Some((_, _, last)) = row.span() {
            self.contained.contents.add(row.numbered_by(), last);
        }
        RunFlow::Pass
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::State(StateEvent::FetchState(f))) => {
                self.begin_fetch(f, cx);
                Flow::Stop
            }
            (Dir::Down, Event::State(StateEvent::AnswerState(a))) => {
                self.answer_request(a, cx);
                Flow::Stop
            }
            (Dir::Down, Event::State(StateEvent::TakeState(t))) => {
                self.take(t, cx);
                Flow::Stop
            }
            (Dir::Down, Event::Flow(FlowEvent::Withdraw { op, .. })) => {
                self.withdraw_fetch(*op, cx)
            }
            (
                Dir::Down,
                Event::Membership(MembershipEvent::Closing)
                | Event::Membership(MembershipEvent::Disconnect),
            ) => {
                self.close(cx);
                Flow::Pass
            }
            (Dir::Up, Event::State(StateEvent::Skipped { of, after, last })) => {
                self.contained.skip(*of, *after, *last);
                Flow::Stop
            }
            (Dir::Up, Event::State(StateEvent::OrderedAgain { author, seqno })) => {
                self.ordered_again(*author, *seqno, cx);
                Flow::Stop
            }
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => {
                self.contained.contents.enter(view);
                self.contained.applied.enter(view);
                self.unfinished.retain(|m| view.contains(*m));
                for gone in self.serving.gone(view) {
                    self.abandon(gone, "the other member has left", cx);
                }
                self.fetch_in_view(view, cx)
            }
            _ => Flow::Pass,
        }
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            FETCH => self.fetch_timer(cx),
            STREAMS => self.watch_streams(cx),
            MORE => self.pump_all(cx),
            // FLUSH only makes sure that there is a turn, which ends with a look at the requests.
            _ => {}
        }
    }

    fn on_sent(&mut self, key: u64, how: Result<(), SendRefusal>, cx: &mut Cx<'_>) {
        self.answer_sent(key, how, cx);
    }

    /// Nothing is on its way through the stack now: the one moment at which it is known exactly
    /// what the application was given.
    fn end_turn(&mut self, cx: &mut Cx<'_>) {
        self.contained.end_turn();
        self.cut_where_possible(cx);
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        match query {
            Query::StateLimit(reply) => reply.send(match self.settings.dialect {
                Dialect::Whole => LARGEST,
                Dialect::Streamed | Dialect::Socket => u64::MAX,
            }),
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let c = &self.counters;
        out("num_state_reqs", c.requests_received);
        out("state_reqs_sent", c.requests_sent);
        out("states_sent", c.states_sent);
        out("states_received", c.states_received);
        out("state_reqs_refused", c.refused);
        out("messages_left_out", c.left_out);
        if self.settings.dialect != Dialect::Whole {
            out("num_bytes_sent", c.bytes_sent);
            out("num_bytes_received", c.bytes_received);
        }
        out("open_requests", self.serving.len() as u64);
        out("held_messages", self.fetch.held_messages());
    }
}

/// What this member has delivered.
fn own_digest(cx: &Cx<'_>) -> Digest {
    let Some(mut digest) = cx.ask_below(|reply| Query::Digest(reply)) else {
        return Digest::default();
    };
    // In uniform order the last multicasts of the sequencer may wait between the windows and here.
    if let Some(&of) = cx.group().members().first()
        && let Some(pair) = digest.get(of)
        && let Some(delivered) =
            cx.ask_below(|reply| Query::DeliveredUpTo { of, multicast: true, reply })
    {
        digest.set(of, wire::SeqnoPair { delivered, ..pair });
    }
    digest
}

#[cfg(test)]
mod tests;
