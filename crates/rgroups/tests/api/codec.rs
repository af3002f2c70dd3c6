//! The serde data model and hostile input in the default codec.

use bytes::Bytes;
use rgroups::codec::{Cbor, Codec, Decoder, Encoder, Raw};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::fmt::Debug;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    price: f32,
    note: Option<String>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Tagged {
    Unit,
    Newtype(Box<Tagged>),
    Tuple(u8, char),
    Flattened {
        id: u8,
        #[serde(flatten)]
        order: Order,
    },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Unit,
    Number(i64),
    Enum(Tagged),
}

const ORDER: Order = Order { price: 0.5, note: None };

fn convert<T: DeserializeOwned>(value: &impl Serialize) -> T {
    Cbor::decode(&Cbor::encode(value).expect("encodes")).expect("decodes")
}

fn round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    assert_eq!(convert::<T>(&value), value);
}

fn error<T: DeserializeOwned + Debug>(bytes: &[u8]) -> String {
    Cbor::decode::<T>(bytes).expect_err("does not decode").to_string()
}

#[test]
fn serde_data_model_round_trips() {
    round_trip(());
    round_trip([Some(1), None]);
    round_trip((i128::MIN, -1_i128, i128::MAX, u128::MAX));
    round_trip([Tagged::Newtype(Box::new(Tagged::Unit)), Tagged::Tuple(1, 'x')]);
    round_trip(Tagged::Flattened { id: 1, order: ORDER });
    round_trip([Untagged::Unit, Untagged::Number(-1), Untagged::Enum(Tagged::Unit)]);
    round_trip(json!({"a": null, "b": [[], {}, true, -1, u64::MAX, 0.1, "x"]}));
}

#[test]
fn json_values_decode_as_typed_values_and_unknown_fields_are_ignored() {
    assert_eq!(convert::<Order>(&json!({"new": [{"x": null}], "price": 0.5})), ORDER);
    convert::<()>(&Value::Null);
}

#[test]
fn errors_name_their_cause() {
    assert_eq!(error::<Order>(b"\xa0"), "missing field `price`");
    assert_eq!(error::<u8>(b"\x01\x02\x03"), "2 trailing bytes after the value");
    assert_eq!(error::<Value>(b"\x81\x1c"), "invalid CBOR at byte 1");
    assert_eq!(error::<u8>(b"\x61x"), "invalid type: string, expected integer");
    assert_eq!(error::<u32>(b"\x20"), "unexpected negative integer in a value of type u32");
}

#[test]
fn nesting_is_limited() {
    const TOO_DEEP: &str = "the CBOR value is nested too deeply";
    for level in [&b"\x81"[..], b"\x9f", b"\xa1\x61x"] {
        assert_eq!(error::<Value>(&level.repeat(100_000)), TOO_DEEP);
        assert_eq!(error::<IgnoredAny>(&level.repeat(100_000)), TOO_DEEP);
    }
    assert_eq!(error::<Tagged>(&b"\xa1\x67Newtype".repeat(100_000)), TOO_DEEP);
    for tag_or_chunk in [0xc6, 0x7f] {
        error::<String>(&vec![tag_or_chunk; 100_000]);
        error::<IgnoredAny>(&vec![tag_or_chunk; 100_000]);
    }
}

#[test]
fn declared_lengths_are_not_allocated() {
    const TRUNCATED: &str = "the CBOR value is truncated";
    let huge = |initial| [initial, 1, 0, 0, 0, 0, 0, 0, 0];
    assert_eq!(error::<Vec<u8>>(&huge(0x5b)), TRUNCATED);
    assert_eq!(error::<String>(&huge(0x7b)), TRUNCATED);
    assert_eq!(error::<Vec<u64>>(&huge(0x9b)), TRUNCATED);
    assert_eq!(error::<HashMap<u8, u8>>(&huge(0xbb)), TRUNCATED);
}

#[test]
fn encoders_append() {
    let mut out = vec![0];
    Cbor::encode_value(&"x", &mut out).unwrap();
    Raw::encode_value(&Bytes::from_static(b"raw"), &mut out).unwrap();
    assert_eq!(out, b"\0\x61xraw");
    assert_eq!(Raw::decode_value(out.clone().into()).unwrap(), out);
}
