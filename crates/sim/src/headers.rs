//! Names of message kinds, as used in [filter rules](crate::filter) and
//! [transcripts](crate::transcript).

use rgroups_core::wire::header::{FcHeader, Header, Merge3Header, NakAckHeader, UnicastHeader};

/// Returns the JGroups name of a header's type, and its sequence number or id if it has one.
#[must_use]
pub fn kind_of(header: &Header) -> (&'static str, Option<i64>) {
    match header {
        Header::NakAck(h) => match h {
            NakAckHeader::Msg(n) => ("MSG", Some(*n)),
            NakAckHeader::XmitReq(_) => ("XMIT_REQ", None),
            NakAckHeader::XmitRsp(n) => ("XMIT_RSP", Some(*n)),
            NakAckHeader::HighestSeqno(n) => ("HIGHEST_SEQNO", Some(*n)),
            NakAckHeader::Ack(n) => ("ACK", Some(*n)),
        },
        Header::Unicast(h) => match h {
            UnicastHeader::Data { seqno, .. } => ("DATA", Some(*seqno)),
            UnicastHeader::Ack { seqno, .. } => ("ACK", Some(*seqno)),
            UnicastHeader::SendFirstSeqno { .. } => ("SEND_FIRST_SEQNO", None),
            UnicastHeader::XmitReq => ("XMIT_REQ", None),
            UnicastHeader::Close { .. } => ("CLOSE", None),
        },
        Header::Gms(h) => (h.kind.name(), None),
        Header::Stable(h) => (h.kind.name(), None),
        Header::Fc(FcHeader::Replenish) => ("REPLENISH", None),
        Header::Fc(FcHeader::CreditRequest) => ("CREDIT_REQUEST", None),
        Header::Merge3(h) => match **h {
            Merge3Header::Info { .. } => ("INFO", None),
            Merge3Header::ViewRequest => ("VIEW_REQ", None),
            Merge3Header::ViewResponse => ("VIEW_RSP", None),
        },
        Header::Ping(h) => (h.kind.name(), None),
        Header::Verify(h) => (h.kind.name(), None),
        Header::FdSock2(h) => (h.kind.name(), None),
        Header::Rsvp(h) => (h.kind.name(), Some(i64::from(h.id))),
        Header::Frag(h) => ("FRAG", Some(i64::from(h.frag))),
        Header::Frag3(h) => ("FRAG", Some(i64::from(h.frag))),
        Header::Envelope(extension) => (extension.kind().name, None),
        Header::Heartbeat => ("HEARTBEAT", None),
        // Other headers have a single type, or none that rules need to distinguish.
        _ => ("*", None),
    }
}
