//! Parses and prints JGroups object values.

use crate::failure::Failure;
use rgroups::ObjectValue;
use rgroups::streamable::Class;
use serde_json::{Value, json};

/// Parses an argument as text, or as `int:5`, `long:5`, `double:0.5`, `bool:true`, `bytes:0aff` or
/// `null:`.
pub(crate) fn value(word: &str) -> Result<ObjectValue, Failure> {
    let invalid =
        |expected: &str| Failure::usage(format!("cannot parse value: {word:?} is not {expected}"));
    Ok(match word.split_once(':') {
        Some(("int", n)) => n.parse::<i32>().map_err(|_| invalid("an int"))?.into(),
        Some(("long", n)) => n.parse::<i64>().map_err(|_| invalid("a long"))?.into(),
        Some(("double", n)) => n.parse::<f64>().map_err(|_| invalid("a double"))?.into(),
        Some(("bool", b)) => b.parse::<bool>().map_err(|_| invalid("a bool"))?.into(),
        Some(("bytes", hex)) => bytes(hex).ok_or_else(|| invalid("bytes in hex"))?.into(),
        Some(("null", "")) => ObjectValue::Null,
        Some(_) | None => ObjectValue::Str(word.to_owned()),
    })
}

fn bytes(hex: &str) -> Option<Vec<u8>> {
    let digits: Vec<u32> = hex.chars().map(|c| c.to_digit(16)).collect::<Option<_>>()?;
    let (pairs, []) = digits.as_chunks() else { return None };
    Some(pairs.iter().map(|[high, low]| (high << 4 | low) as u8).collect())
}

/// Converts a value to JSON.
pub(crate) fn json(value: &ObjectValue) -> Value {
    let hex = |b: &[u8]| b.iter().map(|b| format!("{b:02x}")).collect::<String>();
    match value {
        ObjectValue::Null => Value::Null,
        ObjectValue::Bool(v) => json!(v),
        ObjectValue::Byte(v) => json!(v),
        ObjectValue::Char(v) => json!(String::from_utf16_lossy(&[*v])),
        ObjectValue::Short(v) => json!(v),
        ObjectValue::Int(v) => json!(v),
        ObjectValue::Long(v) => json!(v),
        ObjectValue::Float(v) => json!(v),
        ObjectValue::Double(v) => json!(v),
        ObjectValue::Str(v) | ObjectValue::JGroups(v) => json!(v),
        ObjectValue::ByteArray(v) => json!(format!("bytes:{}", hex(v))),
        ObjectValue::JavaSerialized(v) => json!(format!("java:{}", hex(v))),
        ObjectValue::Streamable(v) => {
            let class = match v.class() {
                Class::Name(name) => json!(name),
                Class::Magic(number) | Class::MessageType(number) => json!(number),
            };
            json!({"class": class, "bytes": hex(&v.bytes())})
        }
        other => json!(format!("{other:?}")),
    }
}
