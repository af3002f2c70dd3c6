//! Validation of values that can be placed in a message but cannot be represented on the wire.
//!
//! Encoders are infallible, so code that accepts values from the application must run these checks
//! first.

use crate::header::class;
use crate::message_codec::FIRST_USER_TYPE;
use crate::primitive::{MAX_UTF, utf_len};
use crate::reader::MAX_DEPTH;
use crate::{Body, Header, Headers, MAX_MESSAGES, Method, MethodCall, Object, ProtId, Value};
use core::fmt;

/// Maximum nesting depth of messages. The packet's message list and an object each use one more
/// level.
const MAX_LEVELS: u8 = MAX_DEPTH - 2;

/// The limits of the foreign headers that a member sends. Headers are not fragmented, so they must fit
/// into a datagram beside a fragment.
const MAX_FOREIGN_HEADERS: usize = 4;
const MAX_FOREIGN_HEADER_LEN: usize = 1024;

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
    /// A foreign header has a protocol id or a magic id that is not available to applications.
    ReservedHeader(ProtId, i16),
    /// A message has too many foreign headers, or one that is too long.
    HeadersTooLarge,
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
            Self::ReservedHeader(ProtId(id), magic) => write!(
                f,
                "header id {id} or magic number {magic} is reserved; use numbers from 1024"
            ),
            Self::HeadersTooLarge => write!(
                f,
                "a message can have {MAX_FOREIGN_HEADERS} Java headers of {MAX_FOREIGN_HEADER_LEN} bytes each"
            ),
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

impl Headers {
    /// Checks the foreign headers that an application has set.
    pub fn check_foreign(&self) -> Result<(), EncodeError> {
        for (id, header) in self.iter() {
            let Header::Foreign(header) = header else { continue };
            let is_reserved_class = header.magic < class::FD_SOCK
                || class::ALL.iter().any(|(magic, _)| *magic == header.magic);
            if id.0 <= 0 || id.name().is_some() || is_reserved_class {
                return Err(EncodeError::ReservedHeader(id, header.magic));
            }
            if self.len() > MAX_FOREIGN_HEADERS || header.bytes.len() > MAX_FOREIGN_HEADER_LEN {
                return Err(EncodeError::HeadersTooLarge);
            }
        }
        Ok(())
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
        matches!(self, Body::User(..) | Body::Opaque(_) | Body::Composite(_) | Body::Batch { .. })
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
                messages.iter().try_for_each(|m| m.headers.check_foreign())?;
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
