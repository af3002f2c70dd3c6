//! The calling side of RPC.

use cbor2::Value;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use rgroups::rpc::{self, CallError, Responses, Targets, Wait};

use crate::address::Address;
use crate::failure::Failure;
use crate::value::Plain;

/// Python checks the types.
pub(crate) type UntypedMethod = rpc::Method<Value, Value, Value>;

#[pyclass(frozen, module = "rgroups._native")]
pub(crate) struct Method(pub(crate) UntypedMethod);

#[pymethods]
impl Method {
    #[new]
    fn new(name: &str, limit: usize, idempotent: bool, run_to_completion: bool) -> Self {
        let mut method = UntypedMethod::from_name(name).limit(limit);
        if idempotent {
            method = method.idempotent();
        }
        if run_to_completion {
            method = method.run_to_completion();
        }
        Self(method)
    }
}

/// Returns whether the handler has succeeded, with its result or its typed error.
pub(crate) fn response(result: Result<Value, CallError<Value>>) -> Result<(bool, Plain), Failure> {
    match result {
        Ok(value) => Ok((true, Plain(value))),
        Err(CallError::Handler(error)) => Ok((false, Plain(error))),
        Err(CallError::Rpc(error)) => Err(error.into()),
    }
}

/// The result of one of several targets.
#[derive(IntoPyObject)]
pub(crate) enum Response {
    Handled((bool, Plain)),
    Failed(Failure),
}

pub(crate) fn responses(responses: Responses<Value, CallError<Value>>) -> Vec<(Address, Response)> {
    let convert = |(member, result)| {
        (Address(member), response(result).map_or_else(Response::Failed, Response::Handled))
    };
    responses.into_iter().map(convert).collect()
}

pub(crate) fn targets(members: Option<Vec<Address>>, role: Option<String>) -> PyResult<Targets> {
    match (members, role) {
        (Some(_), Some(_)) => Err(PyValueError::new_err("members and role exclude each other")),
        (Some(members), None) => Ok(Targets::These(members.iter().map(|m| m.0).collect())),
        (None, Some(role)) => Ok(Targets::Role(role)),
        (None, None) => Ok(Targets::All),
    }
}

pub(crate) fn wait(name: &str) -> PyResult<Wait> {
    match name {
        "all" => Ok(Wait::All),
        "majority" => Ok(Wait::Majority),
        "first" => Ok(Wait::First),
        "none" => Ok(Wait::None),
        _ => Err(PyValueError::new_err(format!(
            "wait_for is {name:?}: expected \"all\", \"majority\", \"first\" or \"none\""
        ))),
    }
}
