//! Fast-path codec for message runs: packets of multicasts that have consecutive seqnos and
//! otherwise differ only in payload.
//!
//! A busy sender fills its packets with such messages, and building and parsing each one separately
//! dominates the per-message cost. The encoding is identical to that of an ordinary message list
//! ([`crate::Frame`]). A packet is a run only if it has exactly this form.
//!
//! A *run* is a sequence of consecutive multicasts that is processed as a unit.

use crate::address_codec::{decode_addr, encode_addr};
use crate::header::{NakAckHeader, class};
use crate::primitive::WriteExt;
use crate::wrapped::Wrapped;
use crate::{
    Address, Context, Counter, Header, MAX_MESSAGES, ProtId, Reader, Uuid, Writer, wrapped,
};
use alloc::vec::Vec;
use bytes::Bytes;

/// The fields shared by all messages of a run, and the first seqno.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunStart {
    /// The sender.
    pub src: Uuid,
    /// The cluster name, in the list and in the transport header of every message.
    pub cluster: Bytes,
    /// The protocol whose header carries the seqnos.
    pub prot: ProtId,
    /// The seqno of the first message.
    pub first: i64,
    /// Whether every payload is a [`Wrapped`] multicast. If so, each message repeats the wrapped
    /// SEQUENCER header before its other headers.
    pub wrapped: bool,
}

/// The packet flags of a multicast list.
const MULTICAST_LIST: u8 = 3;
/// Size in bytes of the type id, leading byte, flags, header count, and the protocol id, magic id
/// and kind of the first header.
const PREFIX_LEN: usize = 12;
/// Typical per-message overhead in bytes with a short cluster name. Used for preallocation.
const TYPICAL_OVERHEAD: usize = 40;

/// Returns the bytes that precede the headers of every message.
fn message_prefix(wrapped: bool) -> [u8; 7] {
    [0, 0, 0, 0, 0, 0, 2 + u8::from(wrapped)]
}

/// Returns the bytes that precede the seqno in the reliable multicast header.
fn nakack_prefix(prot: ProtId) -> [u8; 5] {
    let magic = Header::NakAck(NakAckHeader::Msg(0)).magic(prot);
    let ([p0, p1], [m0, m1]) = (prot.0.to_be_bytes(), magic.to_be_bytes());
    [p0, p1, m0, m1, 1]
}

/// Returns the transport header, which lies between the seqno and the payload.
fn tp_header(cluster: &[u8]) -> Vec<u8> {
    let mut w = Vec::with_capacity(8 + cluster.len());
    w.i16(ProtId::TP.0);
    w.i16(class::TP);
    w.astr(Some(cluster));
    w.u8(0);
    w
}

impl RunStart {
    /// Returns the number of bytes that precede the first message in the packet.
    #[must_use]
    pub fn list_start_len(&self) -> usize {
        let mut n = Counter::default();
        self.encode_list_start(Context::default(), 0, &mut n);
        n.0
    }

    /// Returns the encoded size in bytes of the message with this seqno and payload.
    #[must_use]
    #[inline]
    pub fn listed_len(&self, seqno: i64, payload: &[u8]) -> usize {
        let mut len = Counter(PREFIX_LEN + 7 + self.cluster.len() + 4 + payload.len());
        len.clong(seqno);
        self.encode_sequencer_header(payload, &mut len);
        len.0
    }

    fn encode_sequencer_header(&self, payload: &[u8], w: &mut impl Writer) {
        if self.wrapped {
            wrapped::write_header(Wrapped::read(payload).map_or(0, |inner| inner.seqno), w);
        }
    }

    fn encode_list_start(&self, context: Context, count: usize, w: &mut impl Writer) {
        w.u16(context.version.0);
        w.u8(MULTICAST_LIST);
        encode_addr(None, w);
        encode_addr(Some(&Address::Uuid(self.src)), w);
        w.astr(Some(&self.cluster));
        w.i32(count as i32);
    }

    /// Appends a packet with one message per payload.
    pub fn encode(&self, context: Context, payloads: &[Bytes], w: &mut impl Writer) {
        self.encode_list_start(context, payloads.len(), w);
        let (nakack_prefix, tp_header) = (nakack_prefix(self.prot), tp_header(&self.cluster));
        let mut seqno = self.first;
        for payload in payloads {
            w.put(&message_prefix(self.wrapped));
            self.encode_sequencer_header(payload, w);
            w.put(&nakack_prefix);
            w.clong(seqno);
            w.put(&tp_header);
            w.i32(payload.len() as i32);
            w.put_shared(payload);
            seqno = seqno.wrapping_add(1);
        }
    }

    /// Decodes a packet that consists of exactly one run with non-empty payloads. The payloads are
    /// slices of `packet`.
    ///
    /// Returns `None` for any other packet, valid or not; use [`crate::Frame::decode`] in that
    /// case.
    #[must_use]
    pub fn decode(context: Context, packet: &Bytes) -> Option<(RunStart, Vec<Bytes>)> {
        if packet.first_chunk()? != &packet_prefix(context) {
            return None;
        }
        let mut r = Reader::new(packet.slice(3..));
        let (None, Address::Uuid(src)) = (decode_addr(&mut r).ok()?, decode_addr(&mut r).ok()??)
        else {
            return None;
        };
        let cluster = r.astr("cluster name").ok()??;
        let count = usize::try_from(r.i32("message list").ok()?).ok()?;
        let mut at = 3 + r.position();
        let rest = packet.len() - at;
        if count == 0 || count > MAX_MESSAGES || count > rest / (PREFIX_LEN + 12) {
            return None;
        }
        let wrapped = packet[at..].starts_with(&message_prefix(true));
        let prot = ProtId(i16::from_be_bytes(
            *strip_message_prefix(&packet[at..], wrapped)?.1.first_chunk()?,
        ));
        // A message keeps only the first header of each protocol, so `prot` must differ from
        // SEQUENCER and the transport, whose headers the message also carries.
        (prot != ProtId::SEQUENCER && prot != ProtId::TP).then_some(())?;
        let (nakack_prefix, tp_header) = (nakack_prefix(prot), tp_header(&cluster));
        let mut payloads = Vec::with_capacity(count.min(8 + rest / TYPICAL_OVERHEAD));
        let mut first = None;
        for _ in 0..count {
            let (ordered, m) = strip_message_prefix(&packet[at..], wrapped)?;
            let (seqno, m) = read_clong(m.strip_prefix(&nakack_prefix)?)?;
            let expected = first.get_or_insert(seqno);
            if seqno != expected.wrapping_add(payloads.len() as i64) {
                return None;
            }
            let m = m.strip_prefix(tp_header.as_slice())?;
            let (len, m) = m.split_first_chunk()?;
            let len = usize::try_from(i32::from_be_bytes(*len)).ok()?;
            if len == 0 || len > m.len() || (wrapped && Wrapped::read(&m[..len])?.seqno != ordered)
            {
                return None;
            }
            let start = packet.len() - m.len();
            at = start + len;
            payloads.push(packet.slice(start..at));
        }
        (at == packet.len()).then_some(())?;
        Some((RunStart { src, cluster, prot, first: first?, wrapped }, payloads))
    }
}

fn packet_prefix(context: Context) -> [u8; 3] {
    let [v0, v1] = context.version.0.to_be_bytes();
    [v0, v1, MULTICAST_LIST]
}

/// Strips the message prefix and, if `wrapped`, the SEQUENCER header. Returns the seqno of that
/// header (0 without one) and the remaining bytes.
#[inline(always)]
fn strip_message_prefix(m: &[u8], wrapped: bool) -> Option<(i64, &[u8])> {
    let m = m.strip_prefix(&message_prefix(wrapped))?;
    if wrapped { wrapped::read_header(m) } else { Some((0, m)) }
}

/// Reads a compressed 64-bit integer and returns it with the remaining bytes.
#[inline]
pub(crate) fn read_clong(m: &[u8]) -> Option<(i64, &[u8])> {
    let (n, m) = m.split_first().filter(|(n, _)| **n <= 8)?;
    let (bytes, rest) = m.split_at_checked(usize::from(*n))?;
    let value = match m.first_chunk() {
        Some(eight) if *n < 8 => i64::from_le_bytes(*eight) & ((1 << (8 * n)) - 1),
        Some(_) | None => bytes.iter().rfold(0, |v, b| v << 8 | i64::from(*b)),
    };
    Some((value, rest))
}
