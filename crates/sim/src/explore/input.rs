//! The inputs of an explored node, and the outputs that the explorer observes.

use crate::headers::kind_of;
use crate::history::{EventKind, MessageId};
use crate::network::Host;
use crate::{addresses, payload};
use bytes::Bytes;
use rgroups_core::node::{DatagramDest, Node, RawEvent, RawOp};
use rgroups_core::types::send;
use rgroups_core::wire::{Body, Flags, Frame, Message};
use rgroups_core::{
    AppEvent, Command, Dir, Event, Evidence, FailureEvent, MessageBatch, OpId, Suspicion, Time,
    Trace, Uuid,
};

/// An input to a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Input {
    /// The application connects.
    Connect,
    /// The application sends a multicast; `oob` (out of band) exempts it from FIFO order.
    Send { id: MessageId, oob: bool },
    /// A packet from another node. `from` and `to` are node indexes, and `discovery` marks a packet
    /// sent to the discovery address.
    Packet { from: u8, to: u8, discovery: bool, bytes: Bytes },
    /// Failure detection reports a verified suspicion of this member.
    Suspect(Uuid),
    /// The node's timers fire.
    Tick,
    /// Enables a deliberate protocol bug.
    #[cfg(feature = "mutants")]
    Mutant(rgroups_core::stack::mutants::Mutant),
}

impl Input {
    /// Returns the message kinds in a packet.
    pub(super) fn kinds(&self) -> String {
        let Input::Packet { discovery: false, bytes, .. } = self else { return String::new() };
        let Ok(frame) = Frame::decode(bytes.clone()) else { return String::new() };
        let headers = frame.messages().iter().flat_map(|m| m.headers.iter());
        headers.map(|(_, header)| kind_of(header).0).collect::<Vec<_>>().join(" ")
    }
}

/// Applies an input to a node. Returns the events (views, deliveries and others) that the
/// oracles (invariant checkers) examine, and the datagrams sent.
pub(super) fn process_input(
    node: &mut Node,
    input: &Input,
    now: Time,
) -> (Vec<EventKind>, Vec<(DatagramDest, Bytes)>) {
    match input.clone() {
        Input::Connect => {
            node.submit(now, Command::Connect { cluster: Bytes::from_static(b"explore") });
        }
        Input::Send { id, oob } => {
            let mut message = Message::multicast(Body::bytes(payload::make(id, payload::MIN_LEN)));
            if oob {
                message.flags |= Flags::OOB;
            }
            let op = Some(OpId(u64::from(id.0)));
            let send =
                send::SendRequest { op, message, try_only: false, deadline: None, sync: None };
            node.submit(now, Command::Send(send));
        }
        Input::Packet { discovery: true, bytes, .. } => {
            node.receive(now, RawEvent::Discovery { bytes });
        }
        Input::Packet { discovery: false, bytes, from, .. } => {
            let from = addresses::transport(Host(from.into()));
            node.receive(now, RawEvent::Datagram { from, bytes });
        }
        Input::Suspect(suspect) => {
            let (by, why) = (node.stack().local(), Evidence::NotListening);
            let suspicion = Suspicion { member: suspect, by, why };
            node.stack_mut().inject_event(
                now,
                0,
                Dir::Up,
                Event::Failure(FailureEvent::Suspect(vec![suspicion])),
            );
        }
        Input::Tick => {}
        #[cfg(feature = "mutants")]
        Input::Mutant(mutant) => node.stack_mut().enable_mutant(mutant),
    }
    node.advance(now, false);
    node.end_turn(now);
    let (mut events, mut sent) = (Vec::new(), Vec::new());
    while let Some((_, reported)) = node.poll_trace() {
        if matches!(reported, Trace::ViewReachedLayer { .. }) || reports_disagreement(&reported) {
            events.push(EventKind::Trace(reported));
        }
    }
    while let Some(event) = node.poll_app() {
        events.extend(to_history_events(event));
    }
    while let Some(op) = node.poll_raw() {
        if let RawOp::Datagram { to, bytes, .. } = op {
            // Copy the packet, so that the larger buffer that it is a slice of can be freed.
            sent.push((to, Bytes::copy_from_slice(&bytes)));
        }
    }
    (events, sent)
}

/// Returns whether `trace` records a warning to the application that the members may have delivered
/// different messages.
pub(super) fn reports_disagreement(trace: &Trace) -> bool {
    matches!(
        trace,
        Trace::FlushIncomplete { .. }
            | Trace::NotSynchronous { .. }
            | Trace::OrderedTailDiscarded { .. }
    )
}

/// Converts an application event into the events that the oracles examine.
fn to_history_events(event: AppEvent) -> Vec<EventKind> {
    match event {
        AppEvent::View(v) => vec![EventKind::View(v)],
        AppEvent::Deliver(MessageBatch::Run(run)) => to_history_events(AppEvent::Deliver(
            MessageBatch::List(MessageBatch::Run(run).into_list()),
        )),
        AppEvent::Deliver(MessageBatch::List(d)) => {
            let (from, multicast) = (d.from, d.multicast);
            let contents =
                d.messages.iter().map(|m| m.body.as_bytes().cloned().unwrap_or_default());
            let classify = |content: Bytes| match payload::read(&content) {
                Some(message) => EventKind::Delivered { message, from, multicast },
                None => EventKind::CorruptMessage { from, why: "its content is corrupted" },
            };
            contents.map(classify).collect()
        }
        AppEvent::Resolved { op, result } => {
            vec![EventKind::Resolved(MessageId(op.0 as u32), result)]
        }
        _ => Vec::new(),
    }
}
