//! Machine-readable layouts of the header bodies, for decoders written in other languages.
//!
//! The Wireshark dissector is generated from this table. Tests check the table against the codecs
//! with every header in the test vectors and captures.

use crate::error::DecodeErrorKind;
use crate::header::{
    CorrelatorKind, EncryptKind, FcHeader, FdSock2Kind, GmsKind, PingKind, RsvpKind, SequencerKind,
    StableKind, StateTransferKind, StreamingKind, VerifyKind, class,
};
use crate::{Body, Decoded, ProtId, Reader};

/// The body layout of one header class.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// The magic id of the class.
    pub magic: i16,
    /// The fields in wire order.
    pub fields: &'static [Field],
}

/// One field of a header body.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// The display name.
    pub name: &'static str,
    /// The encoding.
    pub form: FieldEncoding,
    /// The condition under which the field is present.
    pub when: Presence,
}

/// A table of numeric values and their names.
pub type ValueNames = &'static [(i64, &'static str)];

/// The encoding of a field. Primitive encodings correspond to the [`Reader`] methods of the same
/// names.
#[derive(Clone, Copy, Debug)]
pub enum FieldEncoding {
    /// One byte, with value names if the field is a kind.
    U8(ValueNames),
    /// Two bytes, with value names if the field is a kind.
    U16(ValueNames),
    /// Four bytes.
    I32,
    /// Eight bytes.
    I64,
    /// One byte, 0 or 1.
    Bool,
    /// A compressed integer of at most four bytes.
    Cint,
    /// A compressed integer of at most eight bytes.
    Clong,
    /// An optional string.
    Str,
    /// A byte string with an i16 length.
    Astr,
    /// Optional bytes.
    Buf,
    /// Bytes with an i32 length.
    Counted,
    /// Any address.
    Addr,
    /// A list of addresses with an i16 count.
    Addrs,
    /// An IpAddress without the flags byte.
    IpBody,
    /// A view id: creator and counter.
    ViewId,
    /// A merge id: initiator and counter.
    MergeId,
    /// A digest: the members, then one seqno pair per member.
    Digest,
    /// An AUTH token.
    Token,
    /// A header list, encoded as in a message.
    Headers,
    /// A presence byte, followed by the inner form if present.
    Opt(&'static FieldEncoding),
    /// An i32 count, followed by that many repetitions of the inner forms.
    List(&'static [FieldEncoding]),
}

/// The condition under which a field is present.
#[derive(Clone, Copy, Debug)]
pub enum Presence {
    /// Always present.
    Always,
    /// Present if the header's one-byte kind field has one of these values.
    Kind(&'static [i64]),
    /// Present if the most recently read numeric field has this bit set.
    Bit(i64),
}

const fn field(name: &'static str, form: FieldEncoding) -> Field {
    Field { name, form, when: Presence::Always }
}

const fn if_kind(kinds: &'static [i64], name: &'static str, form: FieldEncoding) -> Field {
    Field { name, form, when: Presence::Kind(kinds) }
}

macro_rules! layouts {
    ($($magic:ident: [$($field:expr),* $(,)?]),* $(,)?) => {
        /// The layouts of all classes in [`class::ALL`], in the same order.
        pub const LAYOUTS: &[Layout] =
            &[$(Layout { magic: class::$magic, fields: &[$($field),*] }),*];
    };
}

use FieldEncoding::{
    Addr, Addrs, Astr, Bool, Buf, Cint, Clong, Counted, Digest, Headers, I32, I64, IpBody, List,
    MergeId, Opt, Str, Token, U8, U16, ViewId,
};

const NAKACK: ValueNames =
    &[(1, "MSG"), (2, "XMIT_REQ"), (3, "XMIT_RSP"), (4, "HIGHEST_SEQNO"), (5, "ACK")];
const UNICAST: ValueNames =
    &[(0, "DATA"), (1, "ACK"), (2, "SEND_FIRST_SEQNO"), (3, "XMIT_REQ"), (4, "CLOSE")];
const VERIFY: &[Field] = &[field("kind", U16(VerifyKind::ALL)), field("from", Addr)];
const NAKACK_FIELDS: &[Field] = &[
    field("kind", U8(NAKACK)),
    if_kind(&[1, 3, 4, 5], "seqno", Clong),
    if_kind(&[2], "sender", Addr),
];
const UNICAST_FIELDS: &[Field] = &[
    field("kind", U8(UNICAST)),
    if_kind(&[0, 1], "seqno", Clong),
    if_kind(&[0, 1, 4], "conn_id", U16(&[])),
    if_kind(&[0], "first", Bool),
    if_kind(&[1, 2], "timestamp", Cint),
];
const CORRELATOR_FIELDS: [Field; 3] = [
    field("kind", U8(CorrelatorKind::ALL)),
    field("request", Clong),
    field("correlator", U16(&[])),
];

layouts! {
    FD_SOCK: [
        field("kind", U8(&[
            (10, "SUSPECT"), (11, "UNSUSPECT"), (12, "WHO_HAS_SOCK"), (13, "I_HAVE_SOCK"),
            (14, "GET_CACHE"), (15, "GET_CACHE_RSP"),
        ])),
        field("member", Addr),
        field("socket", Opt(&IpBody)),
        field("members", List(&[Addr])),
    ],
    FRAG: [
        field("id", Clong),
        field("fragment", Cint),
        field("fragments", Cint),
        field("needs deserialization", Bool),
        field("original type", U16(Body::TYPES)),
    ],
    PING: [field("kind", U8(PingKind::ALL)), field("cluster", Str), field("initial", Bool)],
    VERIFY_SUSPECT: [VERIFY[0], VERIFY[1]],
    GMS: [
        field("kind", U8(GmsKind::ALL)),
        field("flags", U16(&[])),
        // An address is not numeric, so `Presence::Bit` below still tests the flags.
        field("member", Addr),
        Field { name: "merge id", form: MergeId, when: Presence::Bit(1 << 2) },
    ],
    STABLE: [field("kind", U8(StableKind::ALL)), field("view", Opt(&ViewId))],
    STATE_TRANSFER: [field("kind", U8(StateTransferKind::ALL)), field("digest", Opt(&Digest))],
    COMPRESS: [field("original size", I32), field("needs deserialization", Bool)],
    FLOW_CONTROL: [field("kind", U8(FcHeader::ALL))],
    TP: [
        field("cluster", Astr),
        field("kind", U8(&[(0, "MESSAGE"), (1, "RTT_REQ"), (2, "RTT_RSP")])),
        if_kind(&[1, 2], "index", I32),
    ],
    SEQUENCER: [
        field("kind", U8(SequencerKind::ALL)),
        field("seqno", Clong),
        field("flush_ack", Bool),
    ],
    HEARTBEAT: [],
    STREAMING_STATE: [
        field("kind", U8(StreamingKind::ALL)),
        field("digest", Opt(&Digest)),
        field("address", Opt(&IpBody)),
    ],
    AUTH: [field("token", Opt(&Token))],
    CORRELATOR: [CORRELATOR_FIELDS[0], CORRELATOR_FIELDS[1], CORRELATOR_FIELDS[2]],
    CORRELATOR_EXCLUDING: [
        CORRELATOR_FIELDS[0],
        CORRELATOR_FIELDS[1],
        CORRELATOR_FIELDS[2],
        field("excluded", Addrs),
    ],
    DAISYCHAIN: [field("original sender", Addr)],
    COUNTER: [],
    MERGE3: [
        field("kind", U8(&[(0, "INFO"), (1, "VIEW_REQ"), (2, "VIEW_RSP")])),
        field("view", Opt(&ViewId)),
        field("name", Str),
        field("physical address", Addr),
    ],
    RSVP: [field("kind", U8(RsvpKind::ALL)), field("id", U16(&[]))],
    NAKACK2: [NAKACK_FIELDS[0], NAKACK_FIELDS[1], NAKACK_FIELDS[2]],
    RELAY: [
        field("kind", U8(&[])),
        field("entire cache", Bool),
        field("final destination", Addr),
        field("original sender", Addr),
        field("sites", List(&[Str])),
        field("visited sites", List(&[Str])),
        field("original headers", Headers),
        field("original flags", U16(&[])),
    ],
    UNICAST3: [
        UNICAST_FIELDS[0], UNICAST_FIELDS[1], UNICAST_FIELDS[2], UNICAST_FIELDS[3],
        UNICAST_FIELDS[4],
    ],
    FORK: [field("stack", Str), field("channel", Str)],
    PERF: [field("start time", I64)],
    SEQUENCER2: [
        field("kind", U8(&[(1, "REQUEST"), (2, "BCAST"), (3, "RESPONSE")])),
        field("seqno", Clong),
        field("count", U16(&[])),
    ],
    ENCRYPT: [
        field("kind", U8(EncryptKind::ALL)),
        field("needs deserialization", Bool),
        field("key version", Buf),
        field("server", Addr),
        field("initialisation vector", Buf),
    ],
    FRAG3: [
        field("id", Cint),
        field("fragment", Cint),
        field("fragments", Cint),
        field("original length", Cint),
        field("offset", Cint),
        field("needs deserialization", Bool),
    ],
    DH_KEY_EXCHANGE: [
        field("kind", U8(&[(0, "SECRET_KEY_REQ"), (1, "SECRET_KEY_RSP")])),
        field("public key", Counted),
        if_kind(&[1], "secret key", Counted),
        if_kind(&[1], "key version", Counted),
    ],
    FD_SOCK2: [
        field("kind", U8(FdSock2Kind::ALL)),
        field("members", List(&[Addr])),
        field("cluster", Str),
        field("server", Addr),
    ],
    VERIFY_SUSPECT2: [VERIFY[0], VERIFY[1]],
    BATCH2: [],
    ROUND_TRIP: [
        field("time 1", I64), field("time 2", I64), field("time 3", I64), field("time 4", I64),
        field("time 5", I64), field("time 6", I64), field("time 7", I64), field("time 8", I64),
    ],
    NAKACK4: [NAKACK_FIELDS[0], NAKACK_FIELDS[1], NAKACK_FIELDS[2]],
    UNICAST4: [
        UNICAST_FIELDS[0], UNICAST_FIELDS[1], UNICAST_FIELDS[2], UNICAST_FIELDS[3],
        UNICAST_FIELDS[4],
    ],
    INFO: [field("entries", List(&[Str, Str]))],
    CUSTOM: [field("body", Counted)],
}

/// Returns the layout of the header class with this magic id.
#[must_use]
pub fn layout(magic: i16) -> Option<&'static Layout> {
    LAYOUTS.iter().find(|l| l.magic == magic)
}

impl Layout {
    /// Skips a header body using only its layout.
    pub fn skip(&self, r: &mut Reader) -> Decoded<()> {
        let mut kind = 0;
        let mut last = 0;
        for (i, field) in self.fields.iter().enumerate() {
            let present = match field.when {
                Presence::Always => true,
                Presence::Kind(kinds) => kinds.contains(&kind),
                Presence::Bit(bit) => last & bit != 0,
            };
            if !present {
                continue;
            }
            if let Some(n) = skip(field.form, r)? {
                last = n;
                if matches!(field.form, FieldEncoding::U8(_)) && (i == 0 || field.name == "kind") {
                    kind = n;
                }
            }
        }
        Ok(())
    }
}

/// Skips one field. Returns the value of a fixed-width integer field.
fn skip(form: FieldEncoding, r: &mut Reader) -> Decoded<Option<i64>> {
    const FIELD: &str = "header field";
    match form {
        U8(_) => return Ok(Some(i64::from(r.u8(FIELD)?))),
        U16(_) => return Ok(Some(i64::from(r.u16(FIELD)?))),
        I32 => return Ok(Some(i64::from(r.i32(FIELD)?))),
        I64 => return Ok(Some(r.i64(FIELD)?)),
        Bool => drop(r.bool(FIELD)?),
        Cint => drop(r.cint(FIELD)?),
        Clong => drop(r.clong(FIELD)?),
        Str => drop(r.str(FIELD)?),
        Astr => drop(r.astr(FIELD)?),
        Buf => drop(r.buf(FIELD)?),
        Counted => drop(r.counted(FIELD)?),
        Addr => addr(r)?,
        Addrs => drop(addrs(r)?),
        IpBody => ip(r)?,
        ViewId => {
            addr(r)?;
            r.clong(FIELD)?;
        }
        MergeId => {
            addr(r)?;
            r.i32(FIELD)?;
        }
        Digest => {
            for _ in 0..addrs(r)? {
                r.lseq(FIELD)?;
            }
        }
        Token => match r.i16(FIELD)? {
            // FixedMembershipToken, X509Token, and tokens identified by class name.
            16 => drop(r.str(FIELD)?),
            17 => drop(r.buf(FIELD)?),
            _ => {
                if r.utf(FIELD)?.ends_with("Krb5Token") {
                    r.str(FIELD)?;
                }
            }
        },
        Headers => {
            for _ in 0..r.i16(FIELD)? {
                let (_prot, magic) = (ProtId(r.i16(FIELD)?), r.i16(FIELD)?);
                let unknown = r.error(FIELD, DecodeErrorKind::UnknownHeader(magic));
                r.nested(FIELD, |r| layout(magic).ok_or(unknown)?.skip(r))?;
            }
        }
        Opt(inner) => {
            if r.bool(FIELD)? {
                skip(*inner, r)?;
            }
        }
        List(inner) => {
            for _ in 0..r.i32(FIELD)? {
                for form in inner {
                    skip(*form, r)?;
                }
            }
        }
    }
    Ok(None)
}

fn addr(r: &mut Reader) -> Decoded<()> {
    crate::address_codec::decode_addr(r).map(drop)
}

fn addrs(r: &mut Reader) -> Decoded<usize> {
    Ok(crate::address_codec::decode_addrs(r, "addresses")?.map_or(0, |list| list.len()))
}

fn ip(r: &mut Reader) -> Decoded<()> {
    <crate::IpAddress as crate::Decode>::decode(r).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_class_has_a_layout() {
        let classes = class::ALL.iter().map(|(magic, _)| *magic);
        assert!(classes.eq(LAYOUTS.iter().map(|l| l.magic)));
    }
}
