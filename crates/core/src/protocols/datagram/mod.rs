//! DATAGRAM: unreliable unicasts that do not depend on views.
//!
//! The replicated store has its own membership, retransmission and flow control. Its traffic must
//! not wait for a view change or behind the application's messages, and must reach processes that
//! the view has excluded. This layer therefore lies below reliable unicast and membership. A
//! datagram may be lost, duplicated or reordered, and is not fragmented.

#[cfg(test)]
mod tests;

use crate::types::capabilities::has_store;
use crate::wire::{self, Body, Extension, Flags, ProtId};
use crate::{
    AppEvent, Batch, Cx, DropReason, Facility, Interests, Message, Notice, Operation, Priority,
    Protocol, ServiceId, ServiceRequest, Spec, Uuid,
};
use alloc::vec::Vec;
use bytes::Bytes;

/// The service of the [`Datagram`] layer.
pub const SERVICE: ServiceId = ServiceId("DATAGRAM");

crate::attributes! {
    /// Settings of DATAGRAM, which carries the traffic of the replicated store.
    pub struct DatagramConfig for "DATAGRAM" {
        /// Whether this member can hold a copy of the store. Default false.
        replica: bool = false,
    }
}

/// Sends datagrams. Submit it [detached](ServiceRequest::detached).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendDatagrams(pub Vec<OutgoingDatagram>);

impl ServiceRequest for SendDatagrams {
    const SERVICE: ServiceId = SERVICE;
    type Output = ();
}

/// One datagram to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutgoingDatagram {
    /// The destination, which need not be a member. The datagram is dropped if the destination
    /// lacks [`STORE`](crate::types::capabilities::STORE), or is a non-member whose physical
    /// address is unknown.
    pub to: Uuid,
    /// The payload, which must fit one packet of the transport.
    pub payload: Bytes,
    /// How the datagram is scheduled on a congested path: [`Priority::Urgent`],
    /// [`Priority::Interactive`] or [`Priority::Bulk`].
    pub priority: Priority,
}

/// The body of a [`Notice`]: datagrams of one sender have arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatagramsReceived {
    /// The sender, which has [`STORE`](crate::types::capabilities::STORE) and need not be a member.
    pub from: Uuid,
    /// The payloads, in the order of arrival. They share the buffer of their packet.
    pub payloads: Vec<Bytes>,
}

/// The DATAGRAM layer. See the module documentation.
#[derive(Debug, Default)]
pub struct Datagram {
    sent: u64,
    received: u64,
    /// The number of outgoing datagrams that were dropped because of their destination.
    unroutable: u64,
}

impl Datagram {
    fn send(&mut self, datagram: OutgoingDatagram, cx: &mut Cx<'_>) {
        let OutgoingDatagram { to, payload, priority } = datagram;
        // The store addresses departed voters indefinitely. The transport would queue those
        // messages, and would keep asking discovery for an address that no process has.
        let is_routable = cx.is_member(to) || cx.address_of(to).is_some();
        if !has_store(to) || !is_routable {
            self.unroutable += 1;
            return;
        }
        let mut message = wire::Message::unicast(to, Body::bytes(payload));
        message.flags |= Flags::OOB | Flags::NO_RELIABILITY | Flags::NO_FC;
        cx.send_down(Message { priority, ..message.with_extension(Extension::Datagram).into() });
        self.sent += 1;
    }
}

impl Protocol for Datagram {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests { up_with: Some(ProtId::UNICAST3), ..Interests::default() },
            provides: &[Facility::Service(SERVICE)],
            needs_below: &[Facility::Transport],
            ..Spec::new(SERVICE.0)
        }
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        // Datagrams are out of band, so batches of regular unicasts need no scan.
        if !batch.oob {
            return;
        }
        let from = batch.src;
        let mut payloads = Vec::new();
        batch.retain(|m| {
            if !matches!(m.headers.extension_of(ProtId::UNICAST3), Some(Extension::Datagram)) {
                return true;
            }
            match m.body.as_bytes() {
                _ if !has_store(from) => cx.drop_from_peer(DropReason::BadSender, Some(from)),
                Some(payload) if !m.is_multicast() => payloads.push(payload.clone()),
                _ => cx.drop_from_peer(DropReason::Malformed, Some(from)),
            }
            false
        });
        if !payloads.is_empty() {
            self.received += payloads.len() as u64;
            let received = DatagramsReceived { from, payloads };
            cx.notify_app(AppEvent::Notice(Notice::new(SERVICE, received)));
        }
    }

    fn on_operation(&mut self, operation: Operation, cx: &mut Cx<'_>) {
        let (None, Some(SendDatagrams(datagrams))) = (operation.op, operation.body.take()) else {
            return cx.reject(operation.op, operation.service);
        };
        for datagram in datagrams {
            self.send(datagram, cx);
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("sent", self.sent);
        out("received", self.received);
        out("unroutable", self.unroutable);
    }
}
