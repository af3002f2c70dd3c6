//! What can be put into a message and has no place in the format. Encoders cannot fail, so whoever takes
//! something of an application asks here first.

use crate::Body;
use crate::MAX_MESSAGES;
use crate::Method;
use crate::MethodCall;
use crate::Object;
use crate::Value;
use crate::message_codec::FIRST_USER_TYPE;
use crate::primitive::MAX_UTF;
use crate::primitive::utf_len;
use crate::reader::MAX_DEPTH;
use core::fmt;

/// The list of a packet takes a level, and so does an object.
const MOST_LEVELS: u8 = MAX_DEPTH - 2;

/// Why something would not be read as it was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unwritable {
    /// A name, or a text that is not ASCII, of so many bytes.
    LongText(usize),
    /// This is no type for users.
    ReservedType(i16),
    /// A user's type among parts: nothing would say where it ends.
    CustomPart,
    /// Parts in parts, too often.
    TooDeep,
    /// Too many parts, on all levels together.
    TooManyParts,
    /// Too many arguments.
    TooManyArguments,
}

impl fmt::Display for Unwritable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LongText(n) => write!(
                f,
                "a text of {n} bytes; names and texts that are not ASCII have at most {MAX_UTF}"
            ),
            Self::ReservedType(id) => {
                write!(f, "type {id}; custom types begin at {FIRST_USER_TYPE}")
            }
            Self::CustomPart => f.write_str("a custom type as a part of another message"),
            Self::TooDeep => write!(f, "more than {MOST_LEVELS} levels of parts"),
            Self::TooManyParts => write!(f, "more than {MAX_MESSAGES} parts"),
            Self::TooManyArguments => f.write_str("more than 255 arguments"),
        }
    }
}

impl core::error::Error for Unwritable {}

/// Whether the name of a method can be written.
pub fn check_name(name: &str) -> Result<(), Unwritable> {
    let length = utf_len(name);
    if length > MAX_UTF { Err(Unwritable::LongText(length)) } else { Ok(()) }
}

impl Value {
    /// Whether it can be written.
    pub fn check(&self) -> Result<(), Unwritable> {
        match self {
            Value::Str(text) if !text.is_ascii() => check_name(text),
            _ => Ok(()),
        }
    }
}

impl MethodCall {
    /// Whether it can be written.
    pub fn check(&self) -> Result<(), Unwritable> {
        if !self.fits() {
            return Err(Unwritable::TooManyArguments);
        }
        if let Method::Named { name, .. } = &self.method {
            check_name(name)?;
        }
        self.args.iter().try_for_each(Value::check)
    }
}

impl Body {
    /// Whether it can be written, as the only message of a packet if it [travels alone](Self::travels_alone).
    pub fn check(&self) -> Result<(), Unwritable> {
        match self.parts(0)? > MAX_MESSAGES {
            true => Err(Unwritable::TooManyParts),
            false => Ok(()),
        }
    }

    /// A user's type ends with its packet, and parts count as messages of theirs.
    #[must_use]
    pub fn travels_alone(&self) -> bool {
        matches!(self, Body::User(..) | Body::Composite(_) | Body::Batch { .. })
    }

    /// How many it has, if it stands on this level.
    fn parts(&self, level: u8) -> Result<usize, Unwritable> {
        match self {
            Body::User(id, _) if *id < FIRST_USER_TYPE => Err(Unwritable::ReservedType(*id)),
            Body::User(..) if level > 0 => Err(Unwritable::CustomPart),
            Body::Composite(_) | Body::Batch { .. } if level == MOST_LEVELS => {
                Err(Unwritable::TooDeep)
            }
            Body::Composite(messages) | Body::Batch { messages, .. } => {
                messages.iter().map(|m| Ok(1 + m.body.parts(level + 1)?)).sum()
            }
            Body::Object(Some(object)) => match &**object {
                Object::Primitive(value) => value.check().map(|()| 0),
                _ => Ok(0),
            },
            _ => Ok(0),
        }
    }
}
