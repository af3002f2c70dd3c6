//! Converts between Python's plain data and the values of the library's CBOR codec.

use std::collections::BTreeMap;

use cbor2::Value;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyInt, PyList, PyString, PyTuple};
use rgroups::Headers;
use rgroups::codec::{Cbor, Codec};

use crate::failure::Failure;

/// The deepest nesting that is encoded. It is below that of the decoder, and stops at a cycle.
const MAX_DEPTH: usize = 128;

/// The CBOR tags of integers beyond 64 bits.
const POSITIVE_BIGNUM: u64 = 2;
const NEGATIVE_BIGNUM: u64 = 3;

/// Headers as Python passes them. `None` stands for no headers.
pub(crate) type HeaderMap = Option<BTreeMap<String, String>>;

pub(crate) fn to_headers(headers: HeaderMap) -> Headers {
    headers.into_iter().flatten().collect()
}

pub(crate) fn from_headers(headers: &Headers) -> BTreeMap<String, String> {
    headers.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// A value that is passed from or to Python.
pub(crate) struct Plain(pub(crate) Value);

impl FromPyObject<'_, '_> for Plain {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        from_python(&object, 0).map(Self)
    }
}

impl<'py> IntoPyObject<'py> for Plain {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        to_python(py, self.0, Position::Value)
    }
}

fn unencodable(reason: &str) -> PyErr {
    Failure::new("EncodeError", format!("failed to encode a value: {reason}")).into()
}

fn from_python(object: &Bound<'_, PyAny>, depth: usize) -> PyResult<Value> {
    if depth > MAX_DEPTH {
        return Err(unencodable(&format!("it is nested deeper than {MAX_DEPTH} levels")));
    }
    let nested = |item: Bound<'_, PyAny>| from_python(&item, depth + 1);
    if let Ok(bytes) = object.cast::<PyBytes>() {
        Ok(Value::Bytes(bytes.as_bytes().to_vec()))
    } else if let Ok(text) = object.cast::<PyString>() {
        let text = text.to_str().map_err(|_| unencodable("a str contains a lone surrogate"))?;
        Ok(Value::Text(text.to_owned()))
    } else if object.is_none() {
        Ok(Value::Null)
    } else if let Ok(boolean) = object.cast::<PyBool>() {
        Ok(Value::Bool(boolean.is_true()))
    } else if object.is_instance_of::<PyInt>() {
        let integer = object.extract::<i64>().map(Value::from);
        let integer = integer.or_else(|_| object.extract::<i128>().map(Value::from));
        let integer = integer.or_else(|_| object.extract::<u128>().map(Value::from));
        integer.map_err(|_| unencodable("an int has more than 128 bits"))
    } else if let Ok(float) = object.cast::<PyFloat>() {
        Ok(Value::Float(float.value()))
    } else if let Ok(dict) = object.cast::<PyDict>() {
        let entries = dict.iter().map(|(key, value)| Ok((nested(key)?, nested(value)?)));
        entries.collect::<PyResult<_>>().map(Value::Map)
    } else if let Ok(list) = object.cast::<PyList>() {
        list.iter().map(nested).collect::<PyResult<_>>().map(Value::Array)
    } else if let Ok(tuple) = object.cast::<PyTuple>() {
        tuple.iter().map(nested).collect::<PyResult<_>>().map(Value::Array)
    } else {
        Err(unencodable(&format!(
            "expected None, bool, int, float, str, bytes, list, tuple or dict, found {}; \
             other types must be declared",
            object.get_type().name()?
        )))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    Value,
    /// Within the key of a dict, where containers become tuples, so that they are hashable.
    Key,
}

fn to_python(py: Python<'_>, value: Value, position: Position) -> PyResult<Bound<'_, PyAny>> {
    match value {
        Value::Bytes(bytes) => Ok(PyBytes::new(py, &bytes).into_any()),
        Value::Text(text) => text.into_bound_py_any(py),
        Value::Bool(boolean) => boolean.into_bound_py_any(py),
        Value::Float(float) => float.into_bound_py_any(py),
        Value::Integer(integer) => match i64::try_from(integer) {
            Ok(small) => small.into_bound_py_any(py),
            Err(_) => i128::from(integer).into_bound_py_any(py),
        },
        Value::Array(items) => {
            let items = items.into_iter().map(|item| to_python(py, item, position));
            let items = items.collect::<PyResult<Vec<_>>>()?;
            match position {
                Position::Value => PyList::new(py, items).map(Bound::into_any),
                Position::Key => PyTuple::new(py, items).map(Bound::into_any),
            }
        }
        Value::Map(entries) if position == Position::Key => {
            let pairs = entries.into_iter().map(|(key, value)| Value::Array(vec![key, value]));
            to_python(py, Value::Array(pairs.collect()), position)
        }
        Value::Map(entries) => {
            let dict = PyDict::new(py);
            for (key, value) in entries {
                dict.set_item(to_python(py, key, Position::Key)?, to_python(py, value, position)?)?;
            }
            Ok(dict.into_any())
        }
        Value::Tag(tag, content) => match (tag, *content) {
            (POSITIVE_BIGNUM | NEGATIVE_BIGNUM, Value::Bytes(digits)) => {
                let arguments = (PyBytes::new(py, &digits), "big");
                let magnitude = py.get_type::<PyInt>().call_method1("from_bytes", arguments)?;
                if tag == NEGATIVE_BIGNUM { magnitude.bitnot() } else { Ok(magnitude) }
            }
            // serde produces no other tags.
            (_, content) => to_python(py, content, position),
        },
        _ => Ok(py.None().into_bound(py)),
    }
}

/// Returns the CBOR encoding of plain data.
#[pyfunction]
pub(crate) fn encode(plain: Plain) -> PyResult<Vec<u8>> {
    Cbor::encode(&plain.0).map_err(|error| unencodable(&error.to_string()))
}

/// Returns the plain data that `encoded` contains.
#[pyfunction]
pub(crate) fn decode(encoded: &[u8]) -> PyResult<Plain> {
    let failure = |error| Failure::new("DecodeError", format!("failed to decode a value: {error}"));
    Ok(Plain(Cbor::decode(encoded).map_err(failure)?))
}
