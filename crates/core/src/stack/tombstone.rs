//! A *tombstone* takes the place of a reliable message that a layer has dropped.
//!
//! It travels up the stack like that message, so every layer that holds or orders messages keeps its
//! position. RSVP counts it as failed, and the top of the stack turns it into [`AppEvent::Dropped`].

use crate::types::message::is_rpc_request;
use crate::types::route::{frame_of, named_route};
use crate::wire::envelope::Role;
use crate::wire::header::SequencerKind;
use crate::wire::route::{Route, RouteFrame, RouteKind};
use crate::wire::{self, Body, Flags, Header, Headers, ProtId};
use crate::{AppEvent, Batch, Cx, Message, MessageBatch, MessageList, Uuid};
use alloc::vec::Vec;

/// Returns the tombstone of multicasts that never arrived.
pub(crate) fn of_lost_multicasts() -> Message {
    let message = wire::Message::multicast(Body::Empty).with_flags(Flags::NO_FC);
    Message { is_tombstone: true, ..message.into() }
}

/// Reduces a message of `src` to its position, its route and its request for an acknowledgement.
///
/// A fragment has neither a route nor a request of its own. It stays intact, and the message that it is a part
/// of becomes the tombstone.
pub(crate) fn make(src: Uuid, m: &mut Message) {
    m.is_tombstone = true;
    if m.headers.fragment().is_some() && m.length() > 0 {
        return;
    }
    let is_multicast = m.is_multicast();
    // Only SEQUENCER can tell the author and the route of such a message.
    let is_wrapped = matches!(m.headers.get(ProtId::SEQUENCER),
        Some(Header::Sequencer(header)) if header.kind == SequencerKind::WrappedBcast);
    if !is_wrapped || !is_multicast {
        m.body = route_only(src, m);
    }
    let mut headers = Headers::default();
    for (id, header) in m.headers.iter() {
        let is_kept = match header {
            Header::NakAck(_) | Header::Unicast(_) | Header::Fork(_) => true,
            Header::Sequencer(_) => is_multicast,
            Header::Rsvp(header) => header.kind == wire::header::RsvpKind::Request,
            Header::Envelope(extension) => extension.kind().role == Role::Annotation,
            _ => false,
        };
        if is_kept {
            headers.put(id, header.clone());
        }
    }
    m.headers = headers;
}

/// Returns a payload that has the route of `m` and no content.
fn route_only(src: Uuid, m: &Message) -> Body {
    let frame = |route| RouteFrame { route, echo: true, headers: &[], body: &[] }.to_bytes();
    if is_rpc_request(m) {
        return Body::bytes(frame(Route::new(RouteKind::Method, "").key()));
    }
    match frame_of(src, m) {
        Some(original) => {
            Body::bytes(RouteFrame { headers: &[], body: &[], ..original }.to_bytes())
        }
        None => Body::Empty,
    }
}

/// Delivers a batch that has reached the top of the stack, and reports its tombstones in place.
#[cold]
pub(super) fn deliver(batch: &mut Batch, cx: &mut Cx<'_>) {
    let (from, multicast) = (batch.src, batch.multicast);
    let mut rest = batch.take_all().into_iter().peekable();
    loop {
        let messages: Vec<_> = core::iter::from_fn(|| rest.next_if(|m| !m.is_tombstone)).collect();
        if !messages.is_empty() {
            let list = MessageList { from, multicast, messages };
            cx.notify_app(AppEvent::Deliver(MessageBatch::List(list)));
        }
        let Some(tombstone) = rest.next() else { return };
        let route = named_route(from, &tombstone).map(|key| Route::from(key.into_owned()));
        cx.notify_app(AppEvent::Dropped { from, route });
        cx.mark_dropped(from, tombstone.receipt);
    }
}
