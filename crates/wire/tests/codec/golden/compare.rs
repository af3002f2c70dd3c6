//! Compares decoded packets and messages with the fields of their test vectors.

use rgroups_wire::{
    Body, Decode, Encode, Frame, FrameBody, Header, Message, PingData, Reader, mping,
};
use serde_json::Value as Json;

use crate::common::{Vector, hex};
use crate::golden::parse::{addr, int, text};

type Outcome = Result<(), String>;

/// Compares the fields of vector kinds that describe their value only partially. Returns `None` for
/// other kinds.
pub(crate) fn fields(v: &Vector) -> Option<Outcome> {
    let f = &v.fields;
    let bytes = v.bytes.clone();
    Some(match v.kind.as_str() {
        "message" => message(f, &Message::from_bytes(bytes).unwrap()),
        "datagram" => frame(f, &Frame::decode(bytes).unwrap()),
        "mping" => expect_eq("src", &mping::decode(bytes).unwrap().src, &addr(&f["src"])),
        "message_presence" => {
            let mut r = Reader::new(bytes);
            let m: Message = r.opt("message").unwrap().unwrap();
            expect_eq("src", &m.src, &addr(&f["src"]))
        }
        "pingdata_list" => {
            let list = PingData::decode_list(&mut Reader::new(bytes)).unwrap();
            expect_eq("count", &(list.len() as i64), &int(&f["count"]))
        }
        "tcp_frame" => {
            let frame = Frame::decode(bytes.slice(4..)).unwrap();
            expect_eq("length", &(frame.encoded_len() as i64), &int(&f["length"]))
        }
        "header" => {
            let mut r = Reader::new(bytes);
            let prot = rgroups_wire::ProtId(r.i16("prot").unwrap());
            let magic = r.i16("magic").unwrap();
            let header = Header::decode(prot, magic, &mut r).unwrap();
            expect_eq("prot", &i64::from(prot.0), &int(&f["prot"])).and_then(|()| {
                expect_eq("magic", &i64::from(header.magic(prot)), &int(&f["magic"]))
            })
        }
        _ => return None,
    })
}

fn expect_eq<T: PartialEq + std::fmt::Debug>(name: &str, decoded: &T, field: &T) -> Outcome {
    match decoded == field {
        true => Ok(()),
        false => Err(format!("{name}: decoded {decoded:?}, expected {field:?}")),
    }
}

fn frame(f: &Json, frame: &Frame) -> Outcome {
    expect_eq("version", &Some(frame.version.to_string()), &text(&f["version"]))?;
    expect_eq("multicast", &frame.multicast, &(f["multicast"] == true))?;
    match &frame.body {
        FrameBody::Single(m) => {
            expect_eq("list", &Json::Bool(false), &f["list"])?;
            message(&f["message"], m)
        }
        FrameBody::List { dest, src, cluster, messages } => {
            let cluster = cluster.as_ref().map(|c| String::from_utf8(c.to_vec()).unwrap());
            expect_eq("list", &Json::Bool(true), &f["list"])?;
            expect_eq("dest", dest, &addr(&f["dest"]))?;
            expect_eq("src", src, &addr(&f["src"]))?;
            expect_eq("cluster", &cluster, &text(&f["cluster"]))?;
            expect_eq("count", &(messages.len() as i64), &int(&f["count"]))
        }
    }
}

fn message(f: &Json, m: &Message) -> Outcome {
    expect_eq("type", &i64::from(m.body.type_id()), &int(&f["type"]))?;
    expect_eq("flags", &i64::from(m.flags.bits()), &int(&f["flags"]))?;
    expect_eq("dest", &m.dest, &addr(&f["dest"]))?;
    expect_eq("src", &m.src, &addr(&f["src"]))?;
    let ids = |h: &Json| (int(&h["prot"]), int(&h["magic"]));
    let expected: Vec<_> = f["headers"].as_array().unwrap().iter().map(ids).collect();
    let decoded: Vec<_> =
        m.headers.iter().map(|(prot, h)| (i64::from(prot.0), i64::from(h.magic(prot)))).collect();
    expect_eq("headers", &decoded, &expected)?;
    // The payload is the part of the encoding that follows the headers.
    let mut bare = m.clone();
    bare.body = Body::Empty;
    let payload = hex(&m.to_bytes()[bare.encoded_len()..]);
    expect_eq("payload", &Some(payload), &text(&f["payload_hex"]))
}
