//! Fast-path codec for the packets of message runs (`MessageRun` in `rgroups-core`).
//!
//! A busy sender fills its packets with messages that share all fields but seqno and payload, and
//! building and parsing each one separately dominates the per-message cost. The encoding is
//! identical to that of an ordinary [`Frame`](crate::Frame): a list, or a single message for a run
//! of one. A packet is a run only if it has exactly this form, followed by any number of zero bytes.

use crate::address_codec::{NULL, UUID, encode_uuid_addr};
use crate::frame::{LIST, MULTICAST, is_padding};
use crate::header::{FragHeader, NakAckHeader, UnicastHeader, class};
use crate::message_codec::{DEST, SRC};
use crate::primitive::WriteExt;
use crate::wrapped::Wrapped;
use crate::{Context, Counter, Encode, Flags, Header, MAX_MESSAGES, ProtId, Uuid, Writer, wrapped};
use alloc::vec::Vec;
use bytes::Bytes;
use smallvec::SmallVec;

/// The payloads of a run, one per message. A single payload needs no allocation.
pub type Payloads = SmallVec<Bytes, 1>;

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
    /// The destination of a run of unicasts; `None` for multicasts.
    pub dest: Option<RunDest>,
    /// The first message's position in a fragmented unicast, if the run consists of fragments. Each of
    /// them fills a packet, so they are never encoded or decoded as a list.
    pub fragment: Option<RunFragment>,
}

/// A fragment in a run: a unicast with the flag `NO_FC`, whose first header is that of FRAG2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunFragment {
    /// The id of the fragmented message.
    pub id: u32,
    /// The index of the fragment. It is above 0, because the first fragment has further headers.
    pub index: u8,
    /// The number of fragments of the message.
    pub total: u8,
}

impl RunFragment {
    /// The flags of a fragment.
    pub const FLAGS: Flags = Flags::NO_FC;
    /// The bytes that precede the body of its header: the number of headers, protocol id and class.
    const PREFIX: [u8; 6] = {
        let ([p0, p1], [m0, m1]) = (ProtId::FRAG2.0.to_be_bytes(), class::FRAG.to_be_bytes());
        [0, 3, p0, p1, m0, m1]
    };

    /// Returns the fragment that is `count` messages later in the run.
    #[must_use]
    #[inline]
    pub fn after(self, count: usize) -> Self {
        Self { index: self.index.wrapping_add(count as u8), ..self }
    }

    /// Returns its FRAG2 header.
    #[must_use]
    #[inline]
    pub fn header(self) -> FragHeader {
        FragHeader {
            id: self.id.into(),
            frag: self.index.into(),
            total: self.total.into(),
            needs_deserialization: false,
            original_type: 0,
        }
    }

    /// Reads the number of headers and the FRAG2 header. Returns it with the remaining bytes.
    fn read(m: &[u8]) -> Option<(Self, &[u8])> {
        let (id, m) = read_clong(m.strip_prefix(&Self::PREFIX)?)?;
        let (&[1, index, 1, total, 0, 0, 0], m) = m.split_first_chunk()? else { return None };
        let id = u32::try_from(id).ok()?;
        (1..total).contains(&index).then_some((Self { id, index, total }, m))
    }
}

/// The destination of a run of unicasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunDest {
    /// The receiver.
    pub member: Uuid,
    /// The id of the connection that the seqnos belong to. A run never contains the first message
    /// of a connection.
    pub conn_id: i16,
}

/// The bytes of a listed message before its seqno: type, leading byte, flags, number of headers,
/// and the start of the seqno header.
const PREFIX_LEN: usize = 12;
/// The typical size of a listed message without its payload.
const TYPICAL_OVERHEAD: usize = 40;
/// The start of a listed message: its type (bytes), no addresses, no flags.
const LISTED: [u8; 5] = [0; 5];
/// The start of a transport header, which the cluster name follows.
const TP_PREFIX: [u8; 4] = {
    let ([p0, p1], [m0, m1]) = (ProtId::TP.0.to_be_bytes(), class::TP.to_be_bytes());
    [p0, p1, m0, m1]
};

/// Returns the header that carries `seqno` in a run to `dest`.
#[must_use]
#[inline]
pub fn seqno_header(dest: Option<RunDest>, seqno: i64) -> Header {
    match dest {
        None => Header::NakAck(NakAckHeader::Msg(seqno)),
        Some(RunDest { conn_id, .. }) => {
            Header::Unicast(UnicastHeader::Data { seqno, conn_id, first: false })
        }
    }
}

/// Returns the bytes that precede the seqno in its header: protocol id, class and type.
fn seqno_prefix(prot: ProtId, dest: Option<RunDest>) -> [u8; 5] {
    let magic = seqno_header(dest, 0).magic(prot);
    let ([p0, p1], [m0, m1]) = (prot.0.to_be_bytes(), magic.to_be_bytes());
    [p0, p1, m0, m1, u8::from(dest.is_none())]
}

impl RunStart {
    /// Returns the number of bytes that precede the first message in a list.
    #[must_use]
    pub fn list_start_len(&self) -> usize {
        let mut n = Counter::default();
        self.encode_list_start(Context::default(), 0, &mut n);
        n.0
    }

    /// Returns the size in bytes of the message with this seqno and payload in a list.
    #[must_use]
    #[inline]
    pub fn listed_len(&self, seqno: i64, payload: &[u8]) -> usize {
        let connection = if self.dest.is_some() { 3 } else { 0 };
        let mut len = Counter(PREFIX_LEN + connection + 7 + self.cluster.len() + 4 + payload.len());
        len.clong(seqno);
        self.encode_sequencer_header(payload, &mut len);
        if let Some(fragment) = self.fragment {
            len.put(&RunFragment::PREFIX[2..]);
            fragment.header().encode(&mut len);
        }
        len.0
    }

    fn encode_sequencer_header(&self, payload: &[u8], w: &mut impl Writer) {
        if self.wrapped {
            wrapped::write_header(Wrapped::read(payload).map_or(0, |inner| inner.seqno), w);
        }
    }

    fn encode_list_start(&self, context: Context, count: usize, w: &mut impl Writer) {
        w.u16(context.version.0);
        match self.dest {
            Some(dest) => {
                w.u8(LIST);
                encode_uuid_addr(dest.member, w);
            }
            None => w.put(&[LIST | MULTICAST, NULL]),
        }
        encode_uuid_addr(self.src, w);
        w.astr(Some(&self.cluster));
        w.i32(count as i32);
    }

    /// Writes the start of a packet with one message, up to its number of headers.
    fn encode_single_start(&self, context: Context, w: &mut impl Writer) {
        w.u16(context.version.0);
        match self.dest {
            Some(dest) => {
                let flags = if self.fragment.is_some() { RunFragment::FLAGS.bits() } else { 0 };
                let [f0, f1] = flags.to_be_bytes();
                w.put(&[0, 0, 0, DEST | SRC, f0, f1]);
                encode_uuid_addr(dest.member, w);
            }
            None => w.put(&[MULTICAST, 0, 0, SRC, 0, 0]),
        }
        encode_uuid_addr(self.src, w);
    }

    /// Appends a packet with one message per payload.
    pub fn encode(&self, context: Context, payloads: &[Bytes], w: &mut impl Writer) {
        let seqno_prefix = seqno_prefix(self.prot, self.dest);
        let start = [0, 0, 0, 0, 0, 0, 2 + u8::from(self.wrapped)];
        let trailer = Trailer::new(self.dest, &self.cluster);
        if let [payload] = payloads {
            self.encode_single_start(context, w);
            if let Some(fragment) = self.fragment {
                w.put(&RunFragment::PREFIX);
                fragment.header().encode(w);
            } else {
                w.put(&start[LISTED.len()..]);
            }
            return self.encode_message(self.first, payload, &seqno_prefix, &trailer, w);
        }
        debug_assert!(self.fragment.is_none(), "a packet has only one fragment");
        self.encode_list_start(context, payloads.len(), w);
        let mut seqno = self.first;
        for payload in payloads {
            w.put(&start);
            self.encode_message(seqno, payload, &seqno_prefix, &trailer, w);
            seqno = seqno.wrapping_add(1);
        }
    }

    /// Writes the headers that all messages of the run have, and the payload.
    #[inline(always)] // Keeps the lengths of the parts constant.
    fn encode_message(
        &self,
        seqno: i64,
        payload: &Bytes,
        seqno_prefix: &[u8],
        trailer: &Trailer,
        w: &mut impl Writer,
    ) {
        self.encode_sequencer_header(payload, w);
        w.put(seqno_prefix);
        w.clong(seqno);
        w.put(&trailer.0);
        w.i32(payload.len() as i32);
        w.put_shared(payload);
    }

    /// Decodes a packet that is a run. Returns `None` for any other packet, valid or not; decode
    /// that as a [`Frame`](crate::Frame).
    #[must_use]
    pub fn decode(context: Context, packet: &Bytes) -> Option<(RunStart, Payloads)> {
        let (&flags, m) = packet.strip_prefix(&context.version.0.to_be_bytes())?.split_first()?;
        let (is_list, is_multicast) = (flags & LIST != 0, flags & MULTICAST != 0);
        (flags & !(LIST | MULTICAST) == 0).then_some(())?;
        let m = match (is_list, is_multicast) {
            (true, true) => m.strip_prefix(&[NULL])?,
            (true, false) => m,
            (false, true) => m.strip_prefix(&[0, 0, SRC, 0, 0])?,
            (false, false) => {
                let (flags, m) = m.strip_prefix(&[0, 0, DEST | SRC])?.split_first_chunk()?;
                if *flags == RunFragment::FLAGS.bits().to_be_bytes() {
                    return Self::decode_fragment(packet, m);
                }
                (*flags == [0, 0]).then_some(m)?
            }
        };
        let (member, m) =
            if is_multicast { (None, m) } else { read_uuid(m).map(|(u, m)| (Some(u), m))? };
        let (src, m) = read_uuid(m)?;
        let (list_cluster, count, mut m) = match is_list {
            true => {
                let (cluster, m) = read_name(m)?;
                let (count, m) = m.split_first_chunk()?;
                let count = usize::try_from(i32::from_be_bytes(*count)).ok()?;
                (count <= MAX_MESSAGES && count <= m.len() / (PREFIX_LEN + 12)).then_some(())?;
                (Some(cluster), count, m.strip_prefix(&LISTED)?)
            }
            false => (None, 1, m),
        };

        // The headers of the first message determine those of all others.
        let wrapped = is_multicast && m.starts_with(&[0, 3]);
        let (_, headers) = strip_sequencer_header(m, wrapped)?;
        let prot = ProtId(i16::from_be_bytes(*headers.first_chunk()?));
        let (first, after) = read_clong(headers.get(5..)?)?;
        let (dest, after) = match member {
            Some(member) => {
                let ([c0, c1, _], after) = after.split_first_chunk()?;
                (Some(RunDest { member, conn_id: i16::from_be_bytes([*c0, *c1]) }), after)
            }
            None => (None, after),
        };
        let (cluster, _) = read_name(after.strip_prefix(&TP_PREFIX)?)?;
        let is_valid = prot != ProtId::SEQUENCER && prot != ProtId::TP;
        (is_valid && count > 0 && list_cluster.is_none_or(|name| name == cluster)).then_some(())?;

        let (seqno_prefix, trailer) = (seqno_prefix(prot, dest), Trailer::new(dest, cluster));
        let mut payloads = match count {
            1 => Vec::new(),
            _ => Vec::with_capacity(count.min(8 + m.len() / TYPICAL_OVERHEAD)),
        };
        let payloads = loop {
            let (ordered, rest) = strip_sequencer_header(m, wrapped)?;
            let (seqno, rest) = read_clong(rest.strip_prefix(&seqno_prefix)?)?;
            if seqno != first.wrapping_add(payloads.len() as i64) {
                return None;
            }
            let (len, rest) = rest.strip_prefix(&*trailer.0)?.split_first_chunk()?;
            let len = usize::try_from(i32::from_be_bytes(*len)).ok()?;
            let payload = rest.get(..len).filter(|payload| !payload.is_empty())?;
            if wrapped && Wrapped::read(payload)?.seqno != ordered {
                return None;
            }
            let start = packet.len() - rest.len();
            m = &rest[len..];
            if count == 1 {
                break Payloads::from([packet.slice(start..start + len)]);
            }
            payloads.push(packet.slice(start..start + len));
            if payloads.len() == count {
                break Payloads::from_vec(payloads);
            }
            m = m.strip_prefix(&LISTED)?;
        };
        is_padding(m).then_some(())?;
        let cluster = packet.slice_ref(cluster);
        Some((RunStart { src, cluster, prot, first, wrapped, dest, fragment: None }, payloads))
    }

    /// Decodes a packet with one fragment. `m` is the part of it that follows the message's flags.
    #[inline(never)]
    fn decode_fragment(packet: &Bytes, m: &[u8]) -> Option<(RunStart, Payloads)> {
        let (member, m) = read_uuid(m)?;
        let (src, m) = read_uuid(m)?;
        let (fragment, m) = RunFragment::read(m)?;

        let prot = ProtId(i16::from_be_bytes(*m.first_chunk()?));
        let (header_start, m) = m.split_first_chunk()?;
        let (first, m) = read_clong(m)?;
        let (&[c0, c1, 0], m) = m.split_first_chunk()? else { return None };
        let dest = Some(RunDest { member, conn_id: i16::from_be_bytes([c0, c1]) });
        let is_unicast = prot == ProtId::UNICAST3 || prot == ProtId::UNICAST4;
        (is_unicast && *header_start == seqno_prefix(prot, dest)).then_some(())?;

        let (cluster, m) = read_name(m.strip_prefix(&TP_PREFIX)?)?;
        let (len, m) = m.strip_prefix(&[0])?.split_first_chunk()?;
        let (payload, rest) =
            m.split_at_checked(usize::try_from(i32::from_be_bytes(*len)).ok()?)?;
        (!payload.is_empty() && is_padding(rest)).then_some(())?;

        let cluster = packet.slice_ref(cluster);
        let fragment = Some(fragment);
        let start = RunStart { src, cluster, prot, first, wrapped: false, dest, fragment };
        Some((start, Payloads::from([packet.slice_ref(payload)])))
    }
}

/// The bytes between the seqno of a message and its payload length: the rest of a unicast header,
/// and the transport header.
struct Trailer(SmallVec<u8, 64>);

impl Trailer {
    #[inline(always)] // Builds the bytes in the caller's frame.
    fn new(dest: Option<RunDest>, cluster: &[u8]) -> Self {
        let cluster = &cluster[..cluster.len().min(i16::MAX as usize)];
        let ([p0, p1, m0, m1], [n0, n1]) = (TP_PREFIX, (cluster.len() as i16).to_be_bytes());
        let mut bytes = match dest.map(|dest| dest.conn_id.to_be_bytes()) {
            Some([c0, c1]) => SmallVec::from([c0, c1, 0, p0, p1, m0, m1, n0, n1]),
            None => SmallVec::from([p0, p1, m0, m1, n0, n1]),
        };
        bytes.extend_from_slice_copy(cluster);
        bytes.push(0);
        Self(bytes)
    }
}

fn read_uuid(m: &[u8]) -> Option<(Uuid, &[u8])> {
    let (lsb, m) = m.strip_prefix(&[UUID])?.split_first_chunk()?;
    let (msb, m) = m.split_first_chunk()?;
    Some((Uuid::new(u64::from_be_bytes(*msb), u64::from_be_bytes(*lsb)), m))
}

fn read_name(m: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, m) = m.split_first_chunk()?;
    m.split_at_checked(usize::try_from(i16::from_be_bytes(*len)).ok()?)
}

/// Strips the number of headers and, if `wrapped`, the SEQUENCER header, whose seqno it returns.
#[inline(always)]
fn strip_sequencer_header(m: &[u8], wrapped: bool) -> Option<(i64, &[u8])> {
    let m = m.strip_prefix(&[0, 2 + u8::from(wrapped)])?;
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
