//! Maps, keys and method calls with streams that Java's `ObjectOutputStream` wrote.

use crate::common::{Vector, java_vectors, unhex};
use rgroups_wire::java_map::{canonical_form, read, write};
use rgroups_wire::method_call::object_class;
use rgroups_wire::{Decode, Encode, Method, MethodCall, Value};
use std::collections::BTreeSet;

fn of_kind(kind: &str) -> Vec<Vector> {
    let vectors: Vec<Vector> = java_vectors().into_iter().filter(|v| v.kind == kind).collect();
    assert!(!vectors.is_empty(), "no vectors of kind {kind}");
    vectors
}

fn object(hex: &serde_json::Value) -> Value {
    Value::Java(unhex(hex.as_str().expect("a string")))
}

/// Returns the stream of a Java object, or the canonical form of a plain value.
fn bytes_of(value: &Value) -> Vec<u8> {
    let form = canonical_form(value).expect("a valid object");
    match value {
        Value::Java(stream) if form[0] == value.tag() => stream.to_vec(),
        _ => form,
    }
}

#[test]
fn entries_equal_the_streams_that_java_writes_for_them_alone() {
    for v in of_kind("java_map") {
        let entries = read(&v.bytes).unwrap_or_else(|e| panic!("{}: {e}", v.name));
        let actual: BTreeSet<_> = entries.iter().map(|(k, v)| [k, v].map(bytes_of)).collect();
        let expected = v.fields["entries"].as_array().unwrap().iter();
        let expected: BTreeSet<_> =
            expected.map(|e| [0, 1].map(|i| bytes_of(&object(&e[i])))).collect();
        let differences: Vec<_> = actual
            .symmetric_difference(&expected)
            .flatten()
            .map(|b| b.escape_ascii().to_string())
            .collect();
        assert!(differences.is_empty(), "{}: {differences:#?}", v.name);
        let state = write(entries.iter().map(|(k, v)| (k, v))).unwrap();
        assert_eq!(read(&state), Ok(entries), "{}", v.name);
    }
}

#[test]
fn canonical_forms_agree_with_java_equality() {
    let mut forms = BTreeSet::new();
    for v in of_kind("java_key") {
        let form = canonical_form(&Value::Java(v.bytes)).unwrap();
        assert_eq!(canonical_form(&object(&v.fields["equal"])).unwrap(), form, "{}", v.name);
        assert!(forms.insert(form), "{} equals another key", v.name);
    }
}

#[test]
fn serialized_values_are_delimited_in_a_call() {
    assert_eq!(object_class(), Value::Java(of_kind("java_class").remove(0).bytes));
    let args: Vec<Value> = java_vectors().into_iter().map(|v| Value::Java(v.bytes)).collect();
    let method = Method::Named { name: "m".into(), types: vec![object_class(); args.len()] };
    let call = MethodCall { method, args };
    assert_eq!(MethodCall::from_bytes(call.to_bytes()), Ok(call));
}
