//! Carries the fields that a type does not know from a stored CBOR value into its update.
//!
//! Three values take part: the *stored* one, the *known* one that results from decoding and encoding
//! it with the type, and the *new* one. A field is unknown if only the stored value has it.

use cbor2::Value;

fn field<'a>(fields: &'a [(Value, Value)], key: &Value) -> Option<&'a Value> {
    fields.iter().find(|(other, _)| other == key).map(|(_, value)| value)
}

fn has_unknown(stored: &Value, known: &Value) -> bool {
    match (stored, known) {
        (Value::Map(stored), Value::Map(known)) => stored
            .iter()
            .any(|(key, value)| field(known, key).is_none_or(|known| has_unknown(value, known))),
        (Value::Array(stored), Value::Array(known)) => {
            stored.iter().zip(known).any(|(stored, known)| has_unknown(stored, known))
        }
        _ => false,
    }
}

/// Adds the unknown fields to `new`. Returns `None` if it is ambiguous where they belong.
pub(super) fn carry_over(stored: &Value, known: &Value, new: &mut Value) -> Option<()> {
    if !has_unknown(stored, known) {
        return Some(());
    }
    match (stored, known, new) {
        (Value::Map(stored), Value::Map(known), Value::Map(new)) => {
            for (key, value) in stored {
                match (field(known, key), new.iter_mut().find(|(other, _)| other == key)) {
                    (Some(known), Some((_, new))) => carry_over(value, known, new)?,
                    (None, None) => new.push((key.clone(), value.clone())),
                    // The update has removed the field, or has set it.
                    (Some(_), None) | (None, Some(_)) => {}
                }
            }
        }
        (Value::Array(stored), Value::Array(known), Value::Array(new)) => {
            let mut old: Vec<usize> = (0..known.len().min(stored.len())).collect();
            let mut changed = Vec::new();
            for (index, element) in new.iter_mut().enumerate() {
                match old.iter().position(|old| known[*old] == *element) {
                    Some(unchanged) => element.clone_from(&stored[old.remove(unchanged)]),
                    None => changed.push(index),
                }
            }
            if old == changed {
                for index in changed {
                    carry_over(&stored[index], &known[index], &mut new[index])?;
                }
            } else if !changed.is_empty()
                && old.iter().any(|i| has_unknown(&stored[*i], &known[*i]))
            {
                return None;
            }
        }
        // The update has replaced the whole value.
        _ => {}
    }
    Some(())
}
