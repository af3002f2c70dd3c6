//! JSON as the text form of the values of typed topics and methods.

use crate::failure::Failure;
use crate::output;
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Number, Value};
use std::collections::BTreeSet;
use std::fmt;

/// Parses user input. `origin` names it in the error, such as "--data".
pub(crate) fn parse(text: &[u8], origin: &str) -> Result<Value, Failure> {
    serde_json::from_slice(text).map_err(|e| {
        Failure::usage(format!("{origin} is not valid JSON: {e}"))
            .hint(r#"strings need double quotes, as in '"apple"' or '{"item": "apple"}'"#)
    })
}

/// A value of a self-describing format, converted to JSON.
///
/// Unlike [`Value`], it accepts what JSON lacks. Byte strings (`bytes:0aff`), numbers out of range
/// and scalar map keys become strings. A map with other keys becomes an array of pairs.
#[derive(Debug)]
pub(crate) struct Json(pub(crate) Value);

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonVisitor).map(Json)
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value that can be shown as JSON")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i128<E>(self, value: i128) -> Result<Value, E> {
        Ok(Number::from_i128(value).map_or_else(|| value.to_string().into(), Value::Number))
    }

    fn visit_u128<E>(self, value: u128) -> Result<Value, E> {
        Ok(Number::from_u128(value).map_or_else(|| value.to_string().into(), Value::Number))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(Number::from_f64(value).map_or_else(|| value.to_string().into(), Value::Number))
    }

    fn visit_bytes<E>(self, value: &[u8]) -> Result<Value, E> {
        Ok(format!("bytes:{}", output::hex(value)).into())
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(Json(item)) = sequence.next_element()? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut keys = Vec::new();
        let mut values = Vec::new();
        while let Some((Json(key), Json(value))) = map.next_entry()? {
            keys.push(key);
            values.push(value);
        }
        if let Some(names) = field_names(&keys) {
            return Ok(Value::Object(names.into_iter().zip(values).collect()));
        }
        let pairs = keys.into_iter().zip(values);
        Ok(pairs.map(|(key, value)| Value::Array(vec![key, value])).collect())
    }
}

/// Converts map keys to field names, if they are scalars and remain distinct.
fn field_names(keys: &[Value]) -> Option<Vec<String>> {
    let mut names = Vec::new();
    for key in keys {
        match key {
            // Nested JSON would be escaped once per level, and so grow exponentially.
            Value::Array(_) | Value::Object(_) => return None,
            Value::String(name) => names.push(name.clone()),
            scalar => names.push(scalar.to_string()),
        }
    }
    let distinct = names.iter().collect::<BTreeSet<_>>().len();
    if distinct == names.len() { Some(names) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rgroups::codec::{Cbor, Codec};
    use serde_json::json;

    fn decode(bytes: &[u8]) -> Value {
        Cbor::decode::<Json>(bytes).unwrap().0
    }

    #[test]
    fn json_survives_the_default_codec() {
        let value = json!({"a": [null, true, -1, 0.5, u64::MAX], "b": {}, "c": [], "d": "é"});
        assert_eq!(decode(&Cbor::encode(&value).unwrap()), value);
    }

    #[test]
    fn null_is_accepted_for_an_option_and_for_unit() {
        let null = Cbor::encode(&Value::Null).unwrap();
        assert_eq!(Cbor::decode::<Option<u8>>(&null).unwrap(), None);
        Cbor::decode::<()>(&null).unwrap();
    }

    #[test]
    fn values_without_a_json_form_are_shown() {
        assert_eq!(decode(b"\xa1\x07\x42\x0a\xff"), json!({"7": "bytes:0aff"}));
        assert_eq!(decode(b"\xa1\x82\x01\x02\x03"), json!([[[1, 2], 3]]));
        assert_eq!(decode(b"\xa2\x01\x02\x61\x31\x03"), json!([[1, 2], ["1", 3]]));
        assert_eq!(decode(&Cbor::encode(&f64::NAN).unwrap()), json!("NaN"));
    }
}
