//! Converts arguments to CBOR, the encoding of the library's typed maps, and CBOR to JSON.

use crate::failure::Failure;
use crate::{output, values};
use cbor2::Value as Cbor;
use rgroups::ObjectValue;
use serde_json::{Value, json};

/// Parses an argument as `json:` followed by any JSON value, or like [`values::value`].
pub(super) fn parse(word: &str) -> Result<Cbor, Failure> {
    if let Some(text) = word.strip_prefix("json:") {
        // This keeps the order of fields, on which the equality of keys depends.
        return serde_json::from_str(text)
            .map_err(|e| Failure::usage(format!("cannot parse value: {word:?} is not JSON: {e}")));
    }
    Ok(match values::value(word)? {
        ObjectValue::Null => Cbor::Null,
        ObjectValue::Bool(v) => v.into(),
        ObjectValue::Int(v) => v.into(),
        ObjectValue::Long(v) => v.into(),
        ObjectValue::Double(v) => v.into(),
        ObjectValue::ByteArray(v) => Cbor::Bytes(v.to_vec()),
        _ => Cbor::Text(word.to_owned()),
    })
}

/// Parses the value of an entry, which needs no prefix if it is JSON. A number that would not be
/// printed as it was written, such as the version 1.10, remains a string.
pub(super) fn parse_value(word: &str) -> Result<Cbor, Failure> {
    match serde_json::from_str(word) {
        Ok(Cbor::Float(number)) if format!("{number:?}") != word => parse(word),
        Ok(value) => Ok(value),
        Err(_) => parse(word),
    }
}

/// Converts a value to JSON. A value that JSON cannot represent becomes a string.
pub(super) fn json(value: &Cbor) -> Value {
    match value {
        Cbor::Null => Value::Null,
        Cbor::Bool(v) => json!(v),
        Cbor::Integer(v) => {
            let v = i128::from(*v);
            serde_json::Number::from_i128(v).map_or_else(|| json!(v.to_string()), Value::Number)
        }
        Cbor::Float(v) if v.is_finite() => json!(v),
        Cbor::Float(v) => json!(v.to_string()),
        Cbor::Text(v) => json!(v),
        Cbor::Bytes(v) => json!(format!("bytes:{}", output::hex(v))),
        Cbor::Tag(_, v) => json(v),
        Cbor::Array(items) => items.iter().map(json).collect(),
        Cbor::Map(fields) => fields.iter().map(|(key, v)| (field_name(key), json(v))).collect(),
        other => json!(format!("{other:?}")),
    }
}

fn field_name(key: &Cbor) -> String {
    match key {
        Cbor::Text(name) => name.clone(),
        // Nested JSON would be escaped once per level, and so grow exponentially.
        Cbor::Array(_) | Cbor::Map(_) | Cbor::Tag(..) => format!("{key:?}"),
        scalar => match json(scalar) {
            Value::String(name) => name,
            other => other.to_string(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_survive_the_conversion_to_json() {
        for (word, expected) in [
            ("5", json!("5")),
            ("int:-5", json!(-5)),
            ("double:0.5", json!(0.5)),
            ("bytes:0aff", json!("bytes:0aff")),
            ("null:", json!(null)),
            ("json:18446744073709551615", json!(u64::MAX)),
            (r#"json:{"b": [true, "x"], "a": null}"#, json!({"a": null, "b": [true, "x"]})),
        ] {
            assert_eq!(json(&parse(word).unwrap()), expected, "{word}");
        }
        assert!(parse("json:{").is_err());
    }

    #[test]
    fn json_values_need_no_prefix() {
        for (word, expected) in [
            ("3", json!(3)),
            ("0.5", json!(0.5)),
            ("[true]", json!([true])),
            ("int:3", json!(3)),
            (r#""3""#, json!("3")),
            ("blue", json!("blue")),
            ("007", json!("007")),
            ("1.10", json!("1.10")),
        ] {
            assert_eq!(json(&parse_value(word).unwrap()), expected, "{word}");
        }
    }

    #[test]
    fn values_without_a_json_form_become_strings() {
        let map = Cbor::Map(vec![(7.into(), f64::NAN.into())]);
        assert_eq!(json(&map), json!({"7": "NaN"}));
    }
}
