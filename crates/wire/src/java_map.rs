//! Java serialisation of maps, which JGroups' `ReplicatedHashMap` uses for its state and for the
//! argument of `putAll`.
//!
//! Boxed primitives, strings and byte arrays become the corresponding [`Value`]. Any other key or
//! value becomes a [`Value::Java`] with a stream of its own. Nothing is instantiated from the input.

use crate::error::DecodeErrorKind;
use crate::java_stream::{
    ARRAY, BLOCK, CLASS_DESCRIPTION, Class, Collection, END, FIELD, Graph, HAS_WRITE_METHOD,
    Handle, Interface, NULL, Node, OBJECT, Part, SERIALIZABLE, STREAM, StreamWriter,
};
use crate::object::Value;
use crate::primitive::{WriteExt, decode_utf};
use crate::{Decoded, Reader, Writer};
use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// The error for a value that cannot be stored in a serialised map; see [`is_writable`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MapEncodeError;

/// The boxed types: type code, class name, serial version UID, and whether the class extends
/// `Number`.
const BOXED: [(u8, &str, u64, bool); 8] = [
    (b'Z', "java.lang.Boolean", 0xcd20_7280_d59c_faee, false),
    (b'B', "java.lang.Byte", 0x9c4e_6084_ee50_f51c, true),
    (b'C', "java.lang.Character", 0x348b_47d9_6b1a_2678, false),
    (b'D', "java.lang.Double", 0x80b3_c24a_296b_fb04, true),
    (b'F', "java.lang.Float", 0xdaed_c9a2_db3c_f0ec, true),
    (b'I', "java.lang.Integer", 0x12e2_a0a4_f781_8738, true),
    (b'J', "java.lang.Long", 0x3b8b_e490_cc8f_23df, true),
    (b'S', "java.lang.Short", 0x684d_3713_3460_da52, true),
];
const MAP: &str = "java.util.HashMap";
const MAP_FIELDS: [(u8, &str); 2] = [(b'F', "loadFactor"), (b'I', "threshold")];
const NUMBER: &str = "java.lang.Number";
const BYTES: &str = "[B";

/// Returns whether [`write()`] can encode the value. It cannot encode a JGroups object, or a Java
/// object that is malformed or nested more than 128 levels deep.
#[must_use]
pub fn is_writable(value: &Value) -> bool {
    match value {
        Value::Class(_) | Value::Streamable(_) => false,
        Value::Java(stream) => copy_stream(stream, &mut StreamWriter::new()).is_ok(),
        Value::Null
        | Value::Bool(_)
        | Value::Byte(_)
        | Value::Char(_)
        | Value::Double(_)
        | Value::Float(_)
        | Value::Int(_)
        | Value::Long(_)
        | Value::Short(_)
        | Value::Str(_)
        | Value::Bytes(_) => true,
    }
}

/// Returns the *canonical form* of a value: bytes that are equal for objects of the same class with
/// equal serialised fields.
///
/// Unlike a stream, the form does not depend on which equal objects are the same instance, on the
/// implementation and capacity of a `java.util` collection, or on the order of a set or map. It is
/// never sent. Returns `None` if a Java object is malformed, or too deep or large once its shared
/// objects are repeated.
#[must_use]
pub fn canonical_form(value: &Value) -> Option<Vec<u8>> {
    let mut form = Vec::new();
    let Value::Java(stream) = value else {
        form.u8(value.tag());
        match value {
            // The stream encoding would truncate a long non-ASCII string.
            Value::Str(text) => {
                form.u64(text.len() as u64);
                form.put(text.as_bytes());
            }
            other => other.encode_stream(&mut form),
        }
        return Some(form);
    };
    let graph = Graph::parse(stream).ok()?;
    if let Some(plain) = plain_value(&graph, graph.root?) {
        return canonical_form(&plain);
    }
    form.u8(value.tag());
    graph.write_canonical(&mut form)?;
    Some(form)
}

/// Encodes the entries as a Java serialisation stream that contains one `java.util.HashMap`.
///
/// # Errors
/// Fails if a key or value is not supported; see [`is_writable`].
pub fn write<'a>(
    entries: impl ExactSizeIterator<Item = (&'a Value, &'a Value)>,
) -> Result<Bytes, MapEncodeError> {
    let n = entries.len();
    let mut w = StreamWriter::new();
    w.begin(OBJECT, &Class::new(MAP, 0x0507_dac1_c316_60d1, HAS_WRITE_METHOD, &MAP_FIELDS, None));
    let capacity = (16..31).map(|k| 1usize << (k - 12)).find(|c| n <= c / 4 * 3).unwrap_or(1 << 30);
    w.out.u32(0.75f32.to_bits());
    w.out.i32(if n == 0 { 0 } else { (capacity / 4 * 3) as i32 });
    w.out.put(&[BLOCK, 8]);
    w.out.i32(capacity as i32);
    w.out.i32(i32::try_from(n).map_err(|_| MapEncodeError)?);
    let classes = PlainClasses::new();
    for (key, value) in entries {
        write_value(key, &classes, &mut w)?;
        write_value(value, &classes, &mut w)?;
    }
    w.out.u8(END);
    Ok(w.out.into())
}

/// The descriptors of the classes that have their own [`Value`] variant.
struct PlainClasses {
    /// The boxed types, by type code.
    boxed: BTreeMap<u8, Rc<Class>>,
    bytes: Rc<Class>,
}

impl PlainClasses {
    fn new() -> Self {
        let number = Class::new(NUMBER, 0x86ac_951d_0b94_e08b, SERIALIZABLE, &[], None);
        let boxed = BOXED.map(|(code, name, version, is_number)| {
            let superclass = is_number.then(|| Rc::clone(&number));
            (code, Class::new(name, version, SERIALIZABLE, &[(code, "value")], superclass))
        });
        let bytes = Class::new(BYTES, 0xacf3_17f8_0608_54e0, SERIALIZABLE, &[], None);
        Self { boxed: boxed.into(), bytes }
    }
}

fn write_value(
    value: &Value,
    classes: &PlainClasses,
    w: &mut StreamWriter,
) -> Result<(), MapEncodeError> {
    let mut boxed = |code: u8, bytes: &[u8]| {
        w.begin(OBJECT, &classes.boxed[&code]);
        w.out.put(bytes);
    };
    match value {
        Value::Null => w.out.u8(NULL),
        Value::Bool(v) => boxed(b'Z', &[u8::from(*v)]),
        Value::Byte(v) => boxed(b'B', &v.to_be_bytes()),
        Value::Char(v) => boxed(b'C', &v.to_be_bytes()),
        Value::Double(v) => boxed(b'D', &v.to_be_bytes()),
        Value::Float(v) => boxed(b'F', &v.to_be_bytes()),
        Value::Int(v) => boxed(b'I', &v.to_be_bytes()),
        Value::Long(v) => boxed(b'J', &v.to_be_bytes()),
        Value::Short(v) => boxed(b'S', &v.to_be_bytes()),
        Value::Str(text) => {
            let mut encoded = Vec::with_capacity(text.len());
            encoded.modified_utf8(text);
            w.string(&encoded);
        }
        Value::Bytes(bytes) => {
            w.begin(ARRAY, &classes.bytes);
            w.out.i32(i32::try_from(bytes.len()).map_err(|_| MapEncodeError)?);
            w.out.put(bytes);
        }
        Value::Java(stream) => copy_stream(stream, w)?,
        Value::Class(_) | Value::Streamable(_) => return Err(MapEncodeError),
    }
    Ok(())
}

/// Appends the object in `stream`. A serialised null is refused, as it would evade checks for
/// [`Value::Null`].
fn copy_stream(stream: &Bytes, w: &mut StreamWriter) -> Result<(), MapEncodeError> {
    let graph = Graph::parse(stream).map_err(|_| MapEncodeError)?;
    graph.root.and_then(|root| w.copy(&graph, root)).ok_or(MapEncodeError)
}

/// Decodes the entries of a `java.util` map, or of a subclass, from a Java serialisation stream.
///
/// # Errors
/// Fails if the stream is malformed, is not a known map, or exceeds a decoder limit.
pub fn read(stream: &Bytes) -> Decoded<Vec<(Value, Value)>> {
    let mut r = Reader::new(stream.clone());
    let graph = Graph::read(&mut r)?;
    r.finish(FIELD)?;
    let Some(Collection { interface: Interface::Map, elements, .. }) =
        graph.root.and_then(|root| graph.collection(root))
    else {
        return Err(r.error("map class", DecodeErrorKind::BadValue));
    };
    // Entries that refer to the same object share its stream.
    let mut streams: BTreeMap<Handle, Bytes> = BTreeMap::new();
    let mut extract = |object: Option<Handle>| -> Decoded<Value> {
        let Some(object) = object else { return Ok(Value::Null) };
        if let Some(stream) = streams.get(&object) {
            return Ok(Value::Java(stream.clone()));
        }
        if let Some(value) = plain_value(&graph, object) {
            if let Value::Str(text) = &value {
                r.charge(text.len(), "text")?;
            }
            return Ok(value);
        }
        let mut w = StreamWriter::new();
        w.copy(&graph, object).ok_or_else(|| r.error(FIELD, DecodeErrorKind::TooDeep))?;
        r.charge(w.out.len(), FIELD)?;
        let stream = Bytes::from(w.out.into_boxed_slice());
        streams.insert(object, stream.clone());
        Ok(Value::Java(stream))
    };
    let (entries, _) = elements.as_chunks();
    entries.iter().map(|&[key, value]| Ok((extract(key)?, extract(value)?))).collect()
}

/// Returns the class name of the object in a stream, even if its data is malformed.
#[must_use]
pub fn class_name(stream: &Bytes) -> Option<String> {
    let [_, CLASS_DESCRIPTION, name @ ..] = stream.strip_prefix(&STREAM)? else { return None };
    Reader::new(stream.slice_ref(name)).utf("class").ok()
}

/// Converts a string, a byte array or a boxed primitive.
fn plain_value(graph: &Graph, object: Handle) -> Option<Value> {
    let (tag, class, parts) = match &graph.nodes[object] {
        Node::String(text) => return decode_utf(text).map(Value::Str),
        Node::Instance { tag, class, parts } => (*tag, class, parts),
        Node::Incomplete | Node::Descriptor(_) => return None,
    };
    let [Part::Raw(range)] = &parts[..] else { return None };
    let mut r = Reader::new(graph.stream.slice(range.clone()));
    if tag == ARRAY && class.name == BYTES {
        return r.counted(FIELD).ok()?.map(Value::Bytes);
    }
    let value = match BOXED.iter().find(|boxed| class.name == boxed.1)?.0 {
        b'Z' => r.bool(FIELD).map(Value::Bool),
        b'B' => r.u8(FIELD).map(|v| Value::Byte(v as i8)),
        b'C' => r.u16(FIELD).map(Value::Char),
        b'D' => r.u64(FIELD).map(Value::Double),
        b'F' => r.u32(FIELD).map(Value::Float),
        b'I' => r.i32(FIELD).map(Value::Int),
        b'J' => r.i64(FIELD).map(Value::Long),
        _ => r.i16(FIELD).map(Value::Short),
    };
    value.ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::java_stream::{MAX_DEPTH, REFERENCE};
    use alloc::string::ToString;
    use alloc::{format, vec};

    /// The prefix of every map serialised by Java 17, up to the threshold field.
    const HEAD: &str = "aced0005737200116a6176612e7574696c2e486173684d61700507dac1c31660d1030002460\
        00a6c6f6164466163746f724900097468726573686f6c6478703f400000";
    const ONE: &str = "0000000c77080000001000000001";
    const VALUE: &str = "000576616c7565787";
    const NUMBER: &str = "200106a6176612e6c616e672e4e756d62657286ac951d0b94e08b0200007870";

    fn bytes(hex: &str) -> Bytes {
        let digits: Vec<u32> = hex.chars().filter_map(|c| c.to_digit(16)).collect();
        digits.chunks(2).map(|d| (d[0] << 4 | d[1]) as u8).collect()
    }

    fn text(s: &str) -> Value {
        Value::Str(s.to_string())
    }

    /// Returns Java's encoding of the empty map and of single-entry maps, with their entries.
    fn golden() -> Vec<(String, Vec<(Value, Value)>)> {
        let number = |class: &str, code: &str, first: &str, second: &str| {
            let class = format!("7372{class}020001{code}{VALUE}{NUMBER}");
            format!("{HEAD}{ONE}{class}{first}7371007e0002{second}78")
        };
        let other = |class: &str, code: &str, first: &str, second: &str| {
            let class = format!("7372{class}020001{code}{VALUE}0");
            format!("{HEAD}{ONE}{class}{first}7371007e0002{second}78")
        };
        let lang = "6a6176612e6c616e672e";
        let class =
            |length: &str, name: &str, version: &str| format!("{length}{lang}{name}{version}");
        vec![
            (format!("{HEAD}0000000077080000001000000000 78"), vec![]),
            (format!("{HEAD}{ONE}7400016b7400017678"), vec![(text("k"), text("v"))]),
            (
                number(
                    &class("0011", "496e7465676572", "12e2a0a4f7818738"),
                    "49",
                    "00000001",
                    "00000002",
                ),
                vec![(Value::Int(1), Value::Int(2))],
            ),
            (
                number(
                    &class("000e", "4c6f6e67", "3b8be490cc8f23df"),
                    "4a",
                    "0000000000000001",
                    "0000000000000002",
                ),
                vec![(Value::Long(1), Value::Long(2))],
            ),
            (
                number(&class("000f", "53686f7274", "684d37133460da52"), "53", "0001", "0002"),
                vec![(Value::Short(1), Value::Short(2))],
            ),
            (
                number(&class("000e", "42797465", "9c4e6084ee50f51c"), "42", "01", "02"),
                vec![(Value::Byte(1), Value::Byte(2))],
            ),
            (
                number(
                    &class("000f", "466c6f6174", "daedc9a2db3cf0ec"),
                    "46",
                    "3fc00000",
                    "40200000",
                ),
                vec![(Value::Float(1.5f32.to_bits()), Value::Float(2.5f32.to_bits()))],
            ),
            (
                number(
                    &class("0010", "446f75626c65", "80b3c24a296bfb04"),
                    "44",
                    "3ff8000000000000",
                    "4004000000000000",
                ),
                vec![(Value::Double(1.5f64.to_bits()), Value::Double(2.5f64.to_bits()))],
            ),
            (
                other(&class("0011", "426f6f6c65616e", "cd207280d59cfaee"), "5a", "01", "00"),
                vec![(Value::Bool(true), Value::Bool(false))],
            ),
            (
                other(
                    &class("0013", "436861726163746572", "348b47d96b1a2678"),
                    "43",
                    "0061",
                    "0062",
                ),
                vec![(Value::Char(97), Value::Char(98))],
            ),
            (
                format!(
                    "{HEAD}{ONE}7400016b757200025b42acf317f8060854e00200007870 00000003010203 78"
                ),
                vec![(text("k"), Value::Bytes(Bytes::from_static(&[1, 2, 3])))],
            ),
        ]
    }

    /// The map `{1=s, 2=s, 3=4L}`, in which both `s` are the same string object.
    const SHARED: &str = "0000000c770800000010000000037372001\
        16a6176612e6c616e672e496e746567657212e2a0a4f781873802000149000576616c7565787200106a617661\
        2e6c616e672e4e756d62657286ac951d0b94e08b02000078700000000174000473616d657371007e000200000\
        00271007e00057371007e0002000000037372000e6a6176612e6c616e672e4c6f6e673b8be490cc8f23df0200\
        014a000576616c75657871007e0003000000000000000478";

    fn encode_map(entries: &[(Value, Value)]) -> Result<Bytes, MapEncodeError> {
        write(entries.iter().map(|(k, v)| (k, v)))
    }

    #[test]
    fn map_encoding_matches_java() {
        for (hex, entries) in golden() {
            assert_eq!(encode_map(&entries), Ok(bytes(&hex)), "{entries:?}");
            assert_eq!(read(&bytes(&hex)), Ok(entries));
        }
    }

    #[test]
    fn long_superclass_chain_is_rejected() {
        let name = "6a6176612e6c616e672e496e7465676572";
        let integer = format!("720011{name}12e2a0a4f781873802000149000576616c756578");
        let stream = format!("{HEAD}{ONE}73{}", integer.repeat(100_000));
        assert!(read(&bytes(&stream)).is_err());
    }

    #[test]
    fn back_references_are_resolved() {
        let same = text("same");
        let entries = vec![
            (Value::Int(1), same.clone()),
            (Value::Int(2), same),
            (Value::Int(3), Value::Long(4)),
        ];
        assert_eq!(read(&bytes(&format!("{HEAD}{SHARED}"))), Ok(entries));
    }

    #[test]
    fn all_value_types_round_trip() {
        let long = "ü\0".repeat(20_000);
        let values = vec![
            Value::Null,
            Value::Bool(true),
            Value::Byte(-1),
            Value::Char(0xd800),
            Value::Double(7),
            Value::Float(8),
            Value::Int(-9),
            Value::Long(i64::MIN),
            Value::Short(3),
            text("grüße \0 𝄞"),
            Value::Str(long),
            Value::Str("x".repeat(u16::MAX.into())),
            Value::Bytes(Bytes::new()),
        ];
        let entries: Vec<(Value, Value)> =
            values.iter().flat_map(|k| values.iter().map(|v| (k.clone(), v.clone()))).collect();
        assert_eq!(read(&encode_map(&entries).expect("written")), Ok(entries));
    }

    #[test]
    fn unsupported_values_are_rejected() {
        for value in [
            Value::Java(Bytes::from_static(&STREAM)),
            Value::Java(bytes("aced0005 70")),
            Value::Class(1),
            Value::Streamable(Bytes::new()),
        ] {
            assert!(!is_writable(&value));
            assert!(encode_map(&[(Value::Int(1), value)]).is_err());
        }
    }

    /// Returns `levels` nested arrays. Both elements of each are the next array.
    fn nested_arrays(levels: usize) -> Value {
        let mut hex =
            String::from("aced0005 7572 0002 5b4c 0000000000000000 02 0000 7870 00000002");
        hex += &"75 71007e0000 00000002".repeat(levels - 1);
        hex += "7070";
        hex.extend((2..=levels).rev().map(|handle| format!("71007e{handle:04x}")));
        Value::Java(bytes(&hex))
    }

    #[test]
    fn nesting_is_limited() {
        let entries = vec![(Value::Int(1), nested_arrays(MAX_DEPTH))];
        assert_eq!(read(&encode_map(&entries).expect("written")), Ok(entries));
        assert!(!is_writable(&nested_arrays(MAX_DEPTH + 1)));
        assert!(!is_writable(&nested_arrays(20_000)));
    }

    #[test]
    fn canonical_form_does_not_grow_exponentially() {
        assert!(canonical_form(&nested_arrays(4)).is_some());
        assert!(canonical_form(&nested_arrays(100)).is_none());
    }

    #[test]
    fn rereading_does_not_take_exponential_time() {
        let class = "72 0001 41 0000000000000000 03 0001 4c 0001 61 74 0001 4c 7870";
        let truncated = format!("aced0005 73{class}{}", "73 71007e0000".repeat(100));
        assert!(!is_writable(&Value::Java(bytes(&truncated))));
    }

    #[test]
    fn truncated_or_corrupt_map_does_not_panic() {
        let whole = bytes(&format!("{HEAD}{SHARED}"));
        for n in 0..whole.len() {
            assert!(read(&whole.slice(..n)).is_err(), "{n}");
        }
        for i in 0..whole.len() {
            for change in [1u8, 0x80, 0xff] {
                let mut other = whole.to_vec();
                other[i] ^= change;
                let _ = read(&other.into());
            }
        }
    }

    #[test]
    fn back_references_are_charged_to_copy_budget() {
        let (long, many) = (30_000, 4_000);
        let key = Value::Str("x".repeat(long));
        let mut out = encode_map(&[(key, Value::Null)]).expect("written").to_vec();
        out.truncate(out.len() - 2);
        let head = bytes(HEAD).len() + 4 + 6;
        out[head..head + 4].copy_from_slice(&(many as u32 + 1).to_be_bytes());
        out.push(NULL);
        for _ in 0..many {
            out.extend_from_slice(&[REFERENCE, 0, 0x7e, 0, 2, NULL]);
        }
        out.push(END);
        let text = read(&out.into()).expect_err("120 MB from 54 kB").to_string();
        assert!(text.contains("text"), "{text}");
    }
}
