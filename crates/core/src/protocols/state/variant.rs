//! The three state transfer protocols, which differ in how the state is transported.

use crate::wire::header::{
    StateTransferHeader, StateTransferKind, StreamingHeader, StreamingKind as Kind,
};
use crate::wire::{Extension, Header, IpAddress, ProtId};
use crate::{Digest, Message, Uuid, wire};
use alloc::boxed::Box;
use core::net::SocketAddr;

/// The state transfer protocol of a stack. A stack has at most one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ProtocolVariant {
    /// STATE_TRANSFER: a single message.
    #[default]
    SingleMessage,
    /// STATE: a stream of chunks.
    Streamed,
    /// STATE_SOCK: a dedicated connection that the application reads and writes.
    Socket,
}

/// The fields of a state transfer header, independent of the protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ParsedHeader {
    pub(super) kind: Kind,
    pub(super) digest: Option<wire::Digest>,
    pub(super) socket: Option<SocketAddr>,
    /// The number of the request, if the peer is an rgroups member.
    pub(super) attempt: Option<u64>,
}

impl ProtocolVariant {
    pub(super) fn id(self) -> ProtId {
        match self {
            ProtocolVariant::SingleMessage => ProtId::STATE_TRANSFER,
            ProtocolVariant::Streamed => ProtId::STATE,
            ProtocolVariant::Socket => ProtId::STATE_SOCK,
        }
    }

    /// Builds a message of this protocol.
    pub(super) fn message(
        self,
        to: Uuid,
        kind: Kind,
        digest: Option<&Digest>,
        socket: Option<SocketAddr>,
        body: wire::Body,
    ) -> Message {
        let digest = digest.map(Digest::to_wire);
        let header = match self {
            ProtocolVariant::SingleMessage => {
                let kind = match kind {
                    Kind::Request => StateTransferKind::Request,
                    Kind::Response => StateTransferKind::Response,
                    Kind::Failure => StateTransferKind::Failure,
                    Kind::Part | Kind::Eof => unreachable!("STATE_TRANSFER sends no chunks"),
                };
                Header::StateTransfer(Box::new(StateTransferHeader { kind, digest }))
            }
            ProtocolVariant::Streamed | ProtocolVariant::Socket => {
                let address = socket.map(IpAddress::from);
                Header::Streaming(Box::new(StreamingHeader { kind, digest, address }))
            }
        };
        wire::Message::unicast(to, body).with_header(self.id(), header).into()
    }

    /// Parses a header stored under this protocol's id. Returns `None` if it has another protocol's
    /// type.
    pub(super) fn read(self, header: Header, m: &Message) -> Option<ParsedHeader> {
        let attempt = m.headers.extensions().find_map(|extension| match extension {
            Extension::StateAttempt(attempt) => Some(*attempt),
            _ => None,
        });
        match (self, header) {
            (ProtocolVariant::SingleMessage, Header::StateTransfer(h)) => {
                let kind = match h.kind {
                    StateTransferKind::Request => Kind::Request,
                    StateTransferKind::Response => Kind::Response,
                    StateTransferKind::Failure => Kind::Failure,
                };
                Some(ParsedHeader { kind, digest: h.digest, socket: None, attempt })
            }
            (ProtocolVariant::Streamed | ProtocolVariant::Socket, Header::Streaming(h)) => {
                let socket = h.address.as_ref().and_then(IpAddress::socket_addr);
                Some(ParsedHeader { kind: h.kind, digest: h.digest, socket, attempt })
            }
            _ => None,
        }
    }
}
