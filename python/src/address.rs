//! Member identities.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use rgroups::codec::{Cbor, Codec, CodecError};

use crate::value::Plain;

/// The identity of a member, which differs for every join.
///
/// `str` gives a short form for display. `Address(address.hex)` is the same address.
#[pyclass(frozen, eq, ord, hash, from_py_object, module = "rgroups")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Address(pub(crate) rgroups::Address);

pub(crate) fn addresses(members: Vec<rgroups::Address>) -> Vec<Address> {
    members.into_iter().map(Address).collect()
}

fn invalid(error: CodecError) -> PyErr {
    PyValueError::new_err(error.to_string())
}

#[pymethods]
impl Address {
    #[new]
    fn new(hex: &str) -> PyResult<Self> {
        let is_valid = hex.len() == 32 && hex.bytes().all(|digit| digit.is_ascii_hexdigit());
        match u128::from_str_radix(hex, 16) {
            Ok(bits) if is_valid => Ok(Self(rgroups::Address::from_bits(bits))),
            _ => Err(PyValueError::new_err(format!(
                "the address is {hex:?}: expected 32 hexadecimal digits"
            ))),
        }
    }

    /// The 32 hexadecimal digits of the identity.
    #[getter]
    fn hex(&self) -> String {
        format!("{:032x}", self.0.to_bits())
    }

    fn _to_plain(&self) -> PyResult<Plain> {
        Cbor::encode(&self.0).and_then(|bytes| Cbor::decode(&bytes)).map(Plain).map_err(invalid)
    }

    #[staticmethod]
    fn _from_plain(plain: Plain) -> PyResult<Self> {
        Cbor::encode(&plain.0).and_then(|bytes| Cbor::decode(&bytes)).map(Self).map_err(invalid)
    }

    fn __getnewargs__(&self) -> (String,) {
        (self.hex(),)
    }

    fn __str__(&self) -> String {
        self.0.to_string()
    }

    fn __repr__(&self) -> String {
        format!("Address('{}')", self.hex())
    }
}
