//! Translates the library's errors to the classes of `rgroups._errors`.

use pyo3::prelude::*;
use rgroups::rpc::RpcError;
use rgroups::security::KeyError;
use rgroups::topic::TopicError;
use rgroups::{
    CloseError, ConfigError, ConnectError, CoordinationError, CoordinationErrorKind, Diagnose,
    SendError,
};

/// An exception that holds no Python object yet.
pub(crate) struct Failure {
    class: &'static str,
    message: String,
    code: Option<&'static str>,
    hint: Option<String>,
    may_have_applied: bool,
}

impl Failure {
    pub(crate) fn new(class: &'static str, message: impl Into<String>) -> Self {
        Self { class, message: message.into(), code: None, hint: None, may_have_applied: false }
    }

    pub(crate) fn closed(message: impl Into<String>) -> Self {
        Self::new("ClosedError", message).with_code("RG0411")
    }

    pub(crate) fn with_code(self, code: &'static str) -> Self {
        Self { code: Some(code), ..self }
    }

    pub(crate) fn with_hint(self, hint: &str) -> Self {
        Self { hint: Some(hint.to_owned()), ..self }
    }

    fn of(class: &'static str, error: &impl Diagnose) -> Self {
        Self { hint: error.hint(), ..Self::new(class, error.to_string()).with_code(error.code()) }
    }
}

impl<'py> IntoPyObject<'py> for Failure {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        let class = py.import("rgroups._errors")?.getattr(self.class)?;
        class.call1((self.message, self.code, self.hint, self.may_have_applied))
    }
}

/// Only the threads of Python use this conversion, while they hold the GIL.
impl From<Failure> for PyErr {
    fn from(failure: Failure) -> Self {
        Python::attach(|py| match failure.into_pyobject(py) {
            Ok(exception) => PyErr::from_value(exception),
            Err(error) => error,
        })
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        let failure = Self::of("ConfigError", &error);
        match error {
            ConfigError::Unprotected { .. } => failure.with_hint(
                "create a key with `rgroups keygen` and pass key_file, or pass insecure=True",
            ),
            _ => failure,
        }
    }
}

impl From<KeyError> for Failure {
    fn from(error: KeyError) -> Self {
        Self::of("ConfigError", &error)
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Config(error) => error.into(),
            ConnectError::ClusterName(_) | ConnectError::Metadata { .. } => {
                Self::of("ConfigError", &error)
            }
            _ => Self::of("JoinError", &error),
        }
    }
}

impl From<CloseError> for Failure {
    fn from(error: CloseError) -> Self {
        Self::of("CloseError", &error)
    }
}

impl From<TopicError> for Failure {
    fn from(error: TopicError) -> Self {
        let class = match error {
            TopicError::Send(SendError::Closed) => "ClosedError",
            TopicError::Encode { .. } => "EncodeError",
            _ => "PublishError",
        };
        Self::of(class, &error)
    }
}

impl From<RpcError> for Failure {
    fn from(error: RpcError) -> Self {
        let class = match error {
            RpcError::Closed | RpcError::Send(SendError::Closed) => "ClosedError",
            RpcError::Timeout { .. }
            | RpcError::NotServed { .. }
            | RpcError::WorkersBusy { .. } => "RpcTimeoutError",
            RpcError::NoSuchMethod { .. } => "NoSuchMethodError",
            RpcError::Remote { .. } => "RemoteError",
            RpcError::Encode { .. } => "EncodeError",
            RpcError::Decode { .. } => "DecodeError",
            _ => "RpcError",
        };
        Self { may_have_applied: error.may_have_applied(), ..Self::of(class, &error) }
    }
}

impl From<CoordinationError> for Failure {
    fn from(error: CoordinationError) -> Self {
        use CoordinationErrorKind as Kind;
        let class = match error.kind() {
            Kind::NoStore => {
                return Self::new("StoreError", "this member does not use the store")
                    .with_code(error.code())
                    .with_hint("join with voters and data_dir, or with store_client=True");
            }
            Kind::Closed => "ClosedError",
            Kind::Unavailable(_) | Kind::Timeout { .. } | Kind::Conflict => "StoreTimeoutError",
            Kind::StateLost => "StateLostError",
            Kind::Held => "LockHeldError",
            Kind::Lost(_) | Kind::Fenced { .. } => "LockLostError",
            Kind::Encode(_) => "EncodeError",
            Kind::Decode(_) => "DecodeError",
            _ => "StoreError",
        };
        Self { may_have_applied: error.may_have_applied(), ..Self::of(class, &error) }
    }
}
