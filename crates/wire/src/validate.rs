//! Validation of values that can be placed in a message but cannot be represented on the wire.
//!
//! Encoders are infallible, so code that accepts values from the application must run these checks
//! first.

use crate::message_codec::FIRST_USER_TYPE;
use crate::primitive::{MAX_UTF, utf_len};
use crate::reader::MAX_DEPTH;
use crate::{Body, MAX_MESSAGES, Method, MethodCall, Object, Value};
use core::fmt;

/// Maximum nesting depth of messages. The packet's message list and an object each use one more
/// level.
const MAX_LEVELS: u8 = MAX_DEPTH - 2;

/// The reason why a value would not decode to the value that was encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncodeError {
    /// A method name or non-ASCII string is too long. Holds the encoded length in bytes.
    StringTooLong(usize),
    /// A user-defined message uses a reserved type id.
    ReservedType(i16),
    /// A user-defined message is nested in another message, where its end cannot be determined.
    NestedCustomType,
    /// Messages are nested too deeply.
    TooDeep,
    /// There are too many nested messages, counted over all levels.
    TooManyMessages,
    /// A method call has more than 255 arguments or parameter types.
    TooManyArguments,
}

impl fmt::Display for EncodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StringTooLong(n) => write!(
                f,
                "string of {n} bytes exceeds the limit of {MAX_UTF} for names and non-ASCII strings"
            ),
            Self::ReservedType(id) => {
                write!(f, "message type {id} is reserved; custom types start at {FIRST_USER_TYPE}")
            }
            Self::NestedCustomType => {
                f.write_str("a custom message type cannot be nested in a message")
            }
            Self::TooDeep => write!(f, "messages are nested more than {MAX_LEVELS} levels deep"),
            Self::TooManyMessages => {
                write!(f, "message contains more than {MAX_MESSAGES} nested messages")
            }
            Self::TooManyArguments => f.write_str("method call has more than 255 arguments"),
        }
    }
}

impl core::error::Error for EncodeError {}

/// Checks that a method name is short enough to be encoded.
pub fn check_name(name: &str) -> Result<(), EncodeError> {
    let length = utf_len(name);
    if length > MAX_UTF { Err(EncodeError::StringTooLong(length)) } else { Ok(()) }
}

impl Value {
    /// Checks that the value can be encoded.
    pub fn check(&self) -> Result<(), EncodeError> {
        match self {
            Value::Str(text) if !text.is_ascii() => check_name(text),
            _ => Ok(()),
        }
    }
}

impl MethodCall {
    /// Checks that the call can be encoded.
    pub fn check(&self) -> Result<(), EncodeError> {
        if !self.fits() {
            return Err(EncodeError::TooManyArguments);
        }
        if let Method::Named { name, .. } = &self.method {
            check_name(name)?;
        }
        self.args.iter().try_for_each(Value::check)
    }
}

impl Body {
    /// Checks that the body can be encoded. A body for which [`needs_own_packet`](Self::needs_own_packet)
    /// is true is assumed to be the only message in its packet.
    pub fn check(&self) -> Result<(), EncodeError> {
        match self.count_nested(0)? > MAX_MESSAGES {
            true => Err(EncodeError::TooManyMessages),
            false => Ok(()),
        }
    }

    /// Returns whether a message with this body must be sent in a packet of its own.
    ///
    /// A user-defined payload extends to the end of the packet, and nested messages count towards
    /// the packet's message limit.
    #[must_use]
    pub fn needs_own_packet(&self) -> bool {
        matches!(self, Body::User(..) | Body::Composite(_) | Body::Batch { .. })
    }

    /// Validates a body at nesting depth `level` and returns the total number of messages nested in
    /// it.
    fn count_nested(&self, level: u8) -> Result<usize, EncodeError> {
        match self {
            Body::User(id, _) if *id < FIRST_USER_TYPE => Err(EncodeError::ReservedType(*id)),
            Body::User(..) if level > 0 => Err(EncodeError::NestedCustomType),
            Body::Composite(_) | Body::Batch { .. } if level == MAX_LEVELS => {
                Err(EncodeError::TooDeep)
            }
            Body::Composite(messages) | Body::Batch { messages, .. } => {
                messages.iter().map(|m| Ok(1 + m.body.count_nested(level + 1)?)).sum()
            }
            Body::Object(Some(object)) => match &**object {
                Object::Primitive(value) => value.check().map(|()| 0),
                _ => Ok(0),
            },
            _ => Ok(0),
        }
    }
}
