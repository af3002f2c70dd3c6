//! Test vectors: bytes written by JGroups 5.5.6, with the field values that produced them.
#![allow(dead_code, unreachable_pub, reason = "each test binary uses a subset")]
#![allow(clippy::unwrap_used, reason = "the vectors are part of the test")]

use bytes::{Bytes, BytesMut};
use rgroups_wire::address_codec::{decode_addr, encode_addr};
use rgroups_wire::tcp::{FdSock2Frame, GRACEFUL_CLOSE, Handshake};
use rgroups_wire::{
    Address, CounterPayload, Decode, DecodeErrorKind, Decoded, DeltaView, Digest, Encode,
    Exception, Frame, Header, JoinRsp, MergeId, Message, MethodCall, PingData, ProtId, Reader,
    RefDigest, SeqnoList, StablePayload, Value, Version, View, ViewDigest, ViewId, WriteExt,
    Writer, mping,
};
use serde_json::Value as Json;
use std::fmt::Debug;

/// One test vector.
pub struct Vector {
    pub name: String,
    /// The name of the encoded type, which selects the decoder in [`recode`].
    pub kind: String,
    pub fields: Json,
    pub bytes: Bytes,
}

/// Returns all 432 JGroups vectors.
pub fn vectors() -> Vec<Vector> {
    read(include_str!("../../testdata/vectors.json"))
}

/// Returns the hand-written vectors of payloads that only rgroups members send.
pub fn extension_vectors() -> Vec<Vector> {
    read(include_str!("../../testdata/vectors/stable_payload.json"))
}

/// Returns the serialization streams that `Samples.java` wrote on Java 17.
pub fn java_vectors() -> Vec<Vector> {
    read(include_str!("../../testdata/vectors/java_streams.json"))
}

/// Returns a list and a single message that JGroups 5.5.6 wrote with an application's classes: the
/// header 1900 (an int), and the object `Order` (a long and a double).
pub fn foreign_vectors() -> Vec<Vector> {
    read(include_str!("../../testdata/vectors/foreign.json"))
}

fn read(text: &str) -> Vec<Vector> {
    let list: Vec<Json> = serde_json::from_str(text).unwrap();
    let text = |v: &Json, key: &str| v[key].as_str().unwrap().to_string();
    list.iter()
        .map(|v| Vector {
            name: text(v, "name"),
            kind: text(v, "kind"),
            fields: v["fields"].clone(),
            bytes: unhex(&text(v, "hex")),
        })
        .collect()
}

pub fn unhex(hex: &str) -> Bytes {
    let digits: Vec<u8> = hex.chars().map(|c| c.to_digit(16).unwrap() as u8).collect();
    digits.chunks(2).map(|d| d[0] << 4 | d[1]).collect()
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// A value that was decoded and encoded again.
pub struct Recoded {
    /// The encoding of the value.
    pub bytes: Bytes,
    /// The `Debug` output of the value.
    pub value: String,
}

/// Decodes all of `bytes` as the type that `kind` names, and encodes the value again. Returns
/// `None` for unsupported kinds.
pub fn reencode(kind: &str, bytes: &Bytes) -> Option<Decoded<Bytes>> {
    recode(kind, bytes).map(|outcome| outcome.map(|recoded| recoded.bytes))
}

/// Like [`reencode`], but also returns the `Debug` output of the value.
pub fn recode(kind: &str, bytes: &Bytes) -> Option<Decoded<Recoded>> {
    let mut r = Reader::new(bytes.clone());
    let mut w = BytesMut::new();
    let outcome = match kind {
        "int_compressed" => reencode_with(r.cint("v"), |v| w.cint(v)),
        "long_compressed" => reencode_with(r.clong("v"), |v| w.clong(v)),
        "long_seq" => reencode_with(r.lseq("v"), |v| w.lseq(v)),
        "string" => reencode_with(r.str("v"), |v| w.str(v.as_deref())),
        "utf" => reencode_with(r.nullable_utf("v"), |v| w.nullable_utf(v.as_deref())),
        "jgstring" => reencode_with(r.jstr("v"), |v| w.jstr(&v)),
        "asciistring" => reencode_with(r.astr("v"), |v| w.astr(v.as_deref())),
        "bytebuffer" => reencode_with(r.buf("v"), |v| w.buf(v.as_ref())),
        "float" => reencode_with(r.u32("v"), |v| w.u32(v)),
        "double" => reencode_with(r.u64("v"), |v| w.u64(v)),
        "version" => round_trip::<Version>(&mut r, &mut w),
        "address" => reencode_with(decode_addr(&mut r), |v| encode_addr(v.as_ref(), &mut w)),
        "addresses" | "sorted_addresses" => reencode_with(decode_nullable_addrs(&mut r), |v| {
            encode_nullable_addrs(v.as_deref(), &mut w)
        }),
        "viewid" => round_trip::<ViewId>(&mut r, &mut w),
        "viewid_opt" => reencode_with(r.opt::<ViewId>("v"), |v| w.opt(v.as_ref())),
        "view" => round_trip::<View>(&mut r, &mut w),
        "view_presence" => reencode_with(r.opt::<View>("v"), |v| w.opt(v.as_ref())),
        "view_opt" => {
            reencode_with(decode_view_opt(&mut r), |v| encode_view_opt(v.as_ref(), &mut w))
        }
        "mergeview" => reencode_with(View::decode_merge(&mut r), |v| v.encode(&mut w)),
        "deltaview" => round_trip::<DeltaView>(&mut r, &mut w),
        "digest" => round_trip::<Digest>(&mut r, &mut w),
        "digest_nm" => round_trip::<RefDigest>(&mut r, &mut w),
        "mergeid" => round_trip::<MergeId>(&mut r, &mut w),
        "seqnolist" => round_trip::<SeqnoList>(&mut r, &mut w),
        "object_buf" => reencode_with(Value::decode_buffer(r.rest()), |v| v.encode_buffer(&mut w)),
        "object_stream" => reencode_with(Value::decode_stream(&mut r), |v| v.encode_stream(&mut w)),
        "exception" => reencode_with(Exception::decode_nullable(&mut r), |v| {
            Exception::encode_nullable(v.as_ref(), &mut w);
        }),
        "methodcall" => round_trip::<MethodCall>(&mut r, &mut w),
        "header" => reencode_with(decode_header(&mut r), |(prot, header)| {
            encode_header(prot, &header, &mut w)
        }),
        "counter" => round_trip::<CounterPayload>(&mut r, &mut w),
        "pingdata" => round_trip::<PingData>(&mut r, &mut w),
        "pingdata_list" => {
            reencode_with(PingData::decode_list(&mut r), |v| PingData::encode_list(&v, &mut w))
        }
        "joinrsp" | "joinrsp_mergeview_quirk" => round_trip::<JoinRsp>(&mut r, &mut w),
        "gms_view_digest" => round_trip::<ViewDigest>(&mut r, &mut w),
        "message" => round_trip::<Message>(&mut r, &mut w),
        "message_presence" => reencode_with(r.opt::<Message>("v"), |v| w.opt(v.as_ref())),
        "datagram" => reencode_with(Frame::decode(r.rest()), |v| v.encode(&mut w)),
        "tcp_frame" => reencode_with(decode_tcp_frame(&mut r), |v| {
            w.i32(v.encoded_len() as i32);
            v.encode(&mut w);
        }),
        "tcp_handshake" => round_trip::<Handshake>(&mut r, &mut w),
        "tcp_close" => match r.i32("v") {
            Ok(v) if v != GRACEFUL_CLOSE => Err(r.error("close", DecodeErrorKind::BadValue)),
            v => reencode_with(v, |v| w.i32(v)),
        },
        "fdsock2_payload" => round_trip::<FdSock2Frame>(&mut r, &mut w),
        "stable_payload" => round_trip::<StablePayload>(&mut r, &mut w),
        "mping" => reencode_with(mping::decode(r.rest()), |v| mping::encode(&v, &mut w)),
        _ => return None,
    };
    let recoded = |value| r.finish("vector").map(|()| Recoded { bytes: w.freeze(), value });
    Some(outcome.and_then(recoded))
}

fn round_trip<T: Decode + Encode + Debug>(r: &mut Reader, w: &mut BytesMut) -> Decoded<String> {
    reencode_with(T::decode(r), |v| v.encode(w))
}

/// Encodes a successfully decoded value and returns its `Debug` output.
fn reencode_with<T: Debug>(decoded: Decoded<T>, encode: impl FnOnce(T)) -> Decoded<String> {
    decoded.map(|value| {
        let text = format!("{value:?}");
        encode(value);
        text
    })
}

pub fn decode_view_opt(r: &mut Reader) -> Decoded<Option<View>> {
    if !r.bool("v")? {
        return Ok(None);
    }
    if r.bool("v")? { View::decode_merge(r).map(Some) } else { View::decode(r).map(Some) }
}

pub fn encode_view_opt(view: Option<&View>, w: &mut BytesMut) {
    w.bool(view.is_some());
    if let Some(view) = view {
        w.bool(view.is_merge());
        view.encode(w);
    }
}

pub fn decode_header(r: &mut Reader) -> Decoded<(ProtId, Header)> {
    let prot = ProtId(r.i16("v")?);
    let magic = r.i16("v")?;
    Header::decode(prot, magic, r).map(|header| (prot, header))
}

pub fn encode_header(prot: ProtId, header: &Header, w: &mut BytesMut) {
    w.i16(prot.0);
    header.encode(prot, w);
}

fn decode_tcp_frame(r: &mut Reader) -> Decoded<Frame> {
    let n = r.i32("v")?;
    let n = r.count(i64::from(n), 1, "v")?;
    Frame::decode(r.slice(n, "v")?)
}

/// Reads a list whose elements may be null, as JGroups' generic address lists allow.
fn decode_nullable_addrs(r: &mut Reader) -> Decoded<Option<Vec<Option<Address>>>> {
    let n = r.i16("address list")?;
    if n == -1 {
        return Ok(None);
    }
    let n = r.count(i64::from(n), 1, "address list")?;
    let mut list = Vec::new();
    for _ in 0..n {
        list.push(decode_addr(r)?);
    }
    Ok(Some(list))
}

/// Writes a list whose elements may be null.
pub fn encode_nullable_addrs(list: Option<&[Option<Address>]>, w: &mut impl Writer) {
    let Some(list) = list else { return w.i16(-1) };
    let list = &list[..list.len().min(i16::MAX as usize)];
    w.i16(list.len() as i16);
    for a in list {
        encode_addr(a.as_ref(), w);
    }
}
