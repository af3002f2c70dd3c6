//! COMPRESS: compresses large payloads with zlib.
//!
//! A byte payload is compressed as it is. Any other message is encoded, and its encoding is
//! compressed. A message that would not shrink is sent unchanged.

use crate::stack::size::framed_payload_len;
use crate::types::attributes::ByteSize;
use crate::wire::header::CompressHeader;
use crate::wire::route::RouteFrame;
use crate::wire::{
    self, Body, DecodeError, DecodeErrorKind, Decoded, Encode, Header, ProtId, zlib,
};
use crate::{
    Batch, Cx, DropReason, Flow, Interests, Message, MessageRun, Protocol, Rejection, RunFlow,
    Spec, Traffic,
};
use alloc::format;
use bytes::Bytes;

crate::attributes! {
    /// Compresses large payloads with zlib (JGroups `COMPRESS`).
    pub struct CompressConfig for "COMPRESS" {
        /// The compression level, from 0 (none) over 1 (fastest) to 9 (smallest). Default 9.
        compression_level: u16 = 9,
        /// The size of the smallest payload that is compressed, in bytes. Default 500.
        min_size: ByteSize = ByteSize(500),
        /// The maximum size of a received payload after decompression, in bytes. A larger message
        /// is dropped with a warning. Default 64 MB; must be the same on all members. JGroups has
        /// no such attribute.
        max_decompressed_size: ByteSize = ByteSize(64_000_000),
    }
}

/// The size of the largest payload that is compressed, in bytes. Compression runs on the member's
/// thread, so a larger payload would delay heartbeats.
const MAX_INPUT: usize = 4_000_000;

/// The encoded size of the header, with its protocol id and magic id, in bytes.
const HEADER_LEN: usize = 9;

/// The COMPRESS layer.
#[derive(Debug)]
pub struct Compress {
    level: u8,
    min_size: usize,
    max_size: usize,
    compressions: u64,
    decompressions: u64,
}

impl Compress {
    /// Creates the layer.
    #[must_use]
    pub fn new(config: CompressConfig) -> Self {
        let bytes = |size: ByteSize| usize::try_from(size.0).unwrap_or(usize::MAX);
        Self {
            level: config.compression_level.min(9) as u8,
            min_size: bytes(config.min_size).max(HEADER_LEN),
            max_size: bytes(config.max_decompressed_size),
            compressions: 0,
            decompressions: 0,
        }
    }
}

/// Replaces the payload of `m`, and keeps the message type if it has a byte payload.
fn set_payload(m: &mut wire::Message, payload: Bytes) {
    m.body = match m.body {
        Body::Nio { direct, .. } => Body::Nio { direct, bytes: Some(payload) },
        _ => Body::Bytes(Some(payload)),
    };
}

/// Restores the original of `m`, whose payload may have at most `limit` bytes. Returns that size.
fn decompress(
    m: &mut wire::Message,
    header: &Header,
    limit: usize,
    cx: &mut Cx<'_>,
) -> Decoded<usize> {
    let (Header::Compress(header), Some(compressed)) = (header, m.body.as_bytes()) else {
        return Err(DecodeError {
            what: "COMPRESS message",
            kind: DecodeErrorKind::BadValue,
            at: 0,
        });
    };
    let payload = zlib::decompress(compressed, header.original_size, limit)?;
    let size = payload.len();
    if header.needs_deserialization {
        // JGroups keeps the flags and the headers of the layers above only in the encoding.
        let inner = cx.decode_nested(payload)?;
        for (id, header) in inner.headers.iter() {
            m.headers.put_if_absent(id, header.clone());
        }
        m.flags |= inner.flags;
        m.body = inner.body;
    } else {
        set_payload(m, payload);
    }
    Ok(size)
}

impl Protocol for Compress {
    fn spec(&self) -> Spec {
        let interests = Interests { down: Traffic::Both, ..Interests::default() };
        Spec { interests, ..Spec::jgroups(ProtId::COMPRESS) }
    }

    fn down(&mut self, m: &mut Message, cx: &mut Cx<'_>) -> Flow {
        let length = framed_payload_len(m);
        if !(self.min_size..=MAX_INPUT).contains(&length) {
            return Flow::Pass;
        }
        let (original, needs_deserialization) = match m.body.as_bytes() {
            Some(payload) => (payload.clone(), false),
            None => {
                // JGroups delivers the encoded message, so that must name its sender.
                m.src.get_or_insert(cx.local().into());
                (m.to_bytes(), true)
            }
        };
        // RSVP and ROUTES must be able to read the route of a frame.
        let hides_route = RouteFrame::has_magic(&original)
            && (m.hints.contains(wire::Hints::DIRECT)
                || cx.ask_below(|reply| crate::Query::SyncDefaults(reply)).is_some());
        if original.len() > self.max_size || hides_route {
            return Flow::Pass;
        }
        let compressed = zlib::compress(&original, self.level);
        if compressed.len() + HEADER_LEN < length {
            self.compressions += 1;
            set_payload(m, compressed);
            let header =
                CompressHeader { original_size: original.len() as i32, needs_deserialization };
            m.headers.put(ProtId::COMPRESS, Header::Compress(header));
        }
        Flow::Pass
    }

    fn run_down(&mut self, run: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        if run.longest() < self.min_size { RunFlow::Pass } else { RunFlow::Split }
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let (src, mut limit) = (batch.src, self.max_size);
        // Flow control does not restrain a non-member, so its messages share one limit.
        let shares_limit = !cx.is_member(src);
        cx.retain(batch, |m, cx| {
            let Some(header) = m.headers.remove(ProtId::COMPRESS) else { return true };
            let announced = match &header {
                Header::Compress(header) => usize::try_from(header.original_size).unwrap_or(0),
                _ => 0,
            };
            let total = announced.saturating_add(self.max_size - limit);
            let result = decompress(m, &header, limit, cx);
            if shares_limit {
                limit -= result.unwrap_or(limit);
            }
            match result {
                Ok(_) => self.decompressions += 1,
                Err(_) if total > self.max_size => {
                    let detail = format!(
                        "its decompressed size of {total} bytes exceeds \
                         COMPRESS.max_decompressed_size ({} bytes)",
                        self.max_size
                    );
                    cx.reject_peer(Rejection::SizeLimit, src, detail);
                    cx.drop_from_peer(DropReason::OverLimit, Some(src));
                }
                Err(error) => cx.drop_undecodable(error, cx.address_of(src)),
            }
            result.is_ok()
        });
        batch.recompute_header_ids();
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("num_compressions", self.compressions);
        out("num_decompressions", self.decompressions);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::{TestStack, id, view};
    use crate::wire::{Flags, Object, Value};
    use crate::{AppEvent, MessageBatch, Rng};
    use alloc::boxed::Box;
    use alloc::vec;
    use alloc::vec::Vec;

    fn member(me: u64, max_size: u64) -> TestStack {
        let config =
            CompressConfig { max_decompressed_size: ByteSize(max_size), ..Default::default() };
        let mut s = TestStack::new(me, vec![Box::new(Compress::new(config))]);
        s.install(view(1, &[1, 2]));
        s
    }

    /// Returns the message that member 1 sends for a unicast of `body`.
    fn sent(body: Body, max_size: u64) -> wire::Message {
        let mut s = member(1, max_size);
        s.send(wire::Message::unicast(id(2), body).with_flags(Flags::NO_RELAY), None);
        s.sent().remove(0)
    }

    fn zeros(n: usize) -> Body {
        Body::bytes(vec![0; n])
    }

    #[test]
    fn every_kind_of_payload_is_restored() {
        let nio = Body::Nio { direct: true, bytes: Some(vec![1; 900].into()) };
        let object = Body::object(Object::Primitive(Value::Str("a".repeat(900))));
        for body in [zeros(500), nio, object] {
            let (compressed, mut receiver) = (sent(body.clone(), 1_000), member(2, 1_000));
            assert!(compressed.length() < 100, "{compressed:?}");
            receiver.arrive(1, compressed);
            let Some(AppEvent::Deliver(MessageBatch::List(list))) = receiver.app_events().pop()
            else {
                panic!("{body:?} was not delivered")
            };
            assert_eq!((&list.messages[0].body, list.messages[0].flags), (&body, Flags::NO_RELAY));
        }
    }

    #[test]
    fn small_random_and_oversized_payloads_are_sent_unchanged() {
        let mut rng = Rng::new(1);
        let random = Body::bytes((0..900).map(|_| rng.next_u64() as u8).collect::<Vec<_>>());
        for body in [zeros(499), random, zeros(1_001)] {
            let m = sent(body.clone(), 1_000);
            assert_eq!((m.body, m.headers.len()), (body, 0));
        }
    }

    #[test]
    fn message_above_the_limit_is_dropped() {
        let mut receiver = member(2, 1_000);
        receiver.arrive_all(1, [1_001, 1_000, 1_000].map(|n| sent(zeros(n), 2_000)));
        let lengths: Vec<usize> = receiver.delivered().iter().map(|(_, b)| b.len()).collect();
        assert_eq!(lengths, [1_000, 1_000]);
    }

    #[test]
    fn messages_of_a_non_member_share_the_limit() {
        let mut receiver = member(2, 1_000);
        receiver
            .arrive_all(9, [600, 600].map(|n| wire::Message { src: None, ..sent(zeros(n), 600) }));
        assert_eq!(receiver.delivered().len(), 1);
    }
}
