//! Application messages and their payloads.

use crate::streamable::Streamable;
use crate::{Address, Headers, SendError};
use bytes::{Bytes, BytesMut};
use rgroups_core::types::route::frame_of;
use rgroups_core::wire;
use rgroups_core::wire::foreign::ForeignHeader;
use rgroups_core::wire::route::{RAW, RouteFrame};
use rgroups_core::wire::{Body, Header, Object, ProtId, Value};

pub use rgroups_core::wire::Flags;

/// An outgoing or received message, addressed to the group or to one member (JGroups `Message`).
///
/// Cloning shares the payload. A received payload may be part of a receive buffer of 256 KiB, so copy
/// a small one that is kept for long.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    dest: Option<Address>,
    src: Option<Address>,
    flags: Flags,
    payload: Payload,
    /// `None` if there are no headers, which keeps the ordinary message small and cheap to drop.
    headers: Option<Box<AllHeaders>>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct AllHeaders {
    named: Headers,
    /// Only [`Header::Foreign`] headers.
    java: wire::Headers,
}

/// The content of a [`Message`].
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub enum Payload {
    /// No content (JGroups `EmptyMessage`).
    #[default]
    Empty,
    /// Raw bytes (JGroups `BytesMessage`).
    Bytes(Bytes),
    /// A value (JGroups `ObjectMessage`).
    Object(ObjectValue),
    /// Nested messages (JGroups `CompositeMessage`). The limits are 65,536 messages and six levels
    /// of nesting, and no part may be [`Payload::Custom`].
    Parts(Vec<Message>),
    /// A user-defined message type that is registered on the Java side.
    Custom {
        /// The type id, 32 or higher.
        type_id: i16,
        /// The undecoded body.
        body: Bytes,
    },
}

/// The content of a JGroups `ObjectMessage`: a value in one of JGroups' own encodings, or opaque
/// Java serialisation data, which is never deserialised.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the variants are named after Java types")]
pub enum ObjectValue {
    Null,
    Bool(bool),
    Byte(i8),
    Char(u16),
    Short(i16),
    Int(i32),
    Long(i64),
    Float(f32),
    Double(f64),
    /// A string. Limited to 65,534 bytes unless it is pure ASCII.
    Str(String),
    ByteArray(Bytes),
    /// A Java serialisation stream. In an RPC, an rgroups member can decode it only as the last
    /// argument.
    JavaSerialized(Bytes),
    /// An object of a [class of the Java application](crate::streamable). Every Java receiver must know
    /// the class.
    Streamable(Streamable),
    /// A text rendering of an internal JGroups object, such as a view or a digest.
    JGroups(String),
}

impl Message {
    /// Creates a message to every member of the view, including the sender.
    #[must_use]
    pub fn multicast(payload: impl Into<Payload>) -> Self {
        Self {
            dest: None,
            src: None,
            flags: Flags::empty(),
            payload: payload.into(),
            headers: None,
        }
    }

    /// Creates a message to one member.
    #[must_use]
    pub fn unicast(to: Address, payload: impl Into<Payload>) -> Self {
        Self { dest: Some(to), ..Self::multicast(payload) }
    }

    /// Adds `flags` to the message's flags.
    #[must_use]
    pub fn with_flags(mut self, flags: Flags) -> Self {
        self.flags |= flags;
        self
    }

    /// Sets the message's headers. Default: none.
    ///
    /// Only byte payloads to rgroups members can have headers; sending any other message with
    /// headers fails with [`SendError::Encode`].
    #[must_use]
    pub fn with_headers(mut self, headers: Headers) -> Self {
        if !headers.is_empty() || self.headers.is_some() {
            self.headers.get_or_insert_default().named = headers;
            self.headers.take_if(|all| all.named.is_empty() && all.java.is_empty());
        }
        self
    }

    /// Returns the headers.
    #[must_use]
    pub fn headers(&self) -> &Headers {
        static EMPTY: Headers = Headers::new();
        self.headers.as_ref().map_or(&EMPTY, |all| &all.named)
    }

    /// Sets a header of a [Java class](crate::streamable), replacing one with the same `id` (JGroups
    /// `Message.putHeader`). `bytes` are what the `readFrom` of the class with the number `magic` reads.
    ///
    /// **Every Java receiver must know the class**, or it receives nothing more from this member.
    /// Sending fails with [`SendError::Encode`] if `id` or `magic` belongs to a JGroups protocol, or if
    /// the message has more than four such headers or one of more than 1,024 bytes.
    #[must_use]
    pub fn with_java_header(mut self, id: i16, magic: i16, bytes: impl Into<Bytes>) -> Self {
        let header = ForeignHeader { magic, bytes: bytes.into(), is_inferred: false };
        self.headers.get_or_insert_default().java.put(ProtId(id), Header::Foreign(header.into()));
        self
    }

    /// Returns the bytes of the Java header with `id` (JGroups `Message.getHeader`).
    #[must_use]
    pub fn java_header(&self, id: i16) -> Option<&Bytes> {
        match self.headers.as_ref()?.java.get(ProtId(id))? {
            Header::Foreign(header) => Some(&header.bytes),
            _ => None,
        }
    }

    /// Returns the sender of a received message, or `None` for a message created locally.
    #[must_use]
    pub fn source(&self) -> Option<Address> {
        self.src
    }

    /// Returns the destination, or `None` for a multicast.
    #[must_use]
    pub fn dest(&self) -> Option<Address> {
        self.dest
    }

    /// Returns the flags.
    #[must_use]
    pub fn flags(&self) -> Flags {
        self.flags
    }

    /// Returns the payload.
    #[must_use]
    pub fn payload(&self) -> &Payload {
        &self.payload
    }

    /// Consumes the message and returns its payload.
    #[must_use]
    pub fn into_payload(self) -> Payload {
        self.payload
    }

    /// Returns the content of a byte payload, a byte array or an empty payload. Returns `None` for
    /// any other payload.
    #[must_use]
    pub fn bytes(&self) -> Option<&Bytes> {
        static EMPTY: Bytes = Bytes::new();
        match &self.payload {
            Payload::Empty => Some(&EMPTY),
            Payload::Bytes(b) | Payload::Object(ObjectValue::ByteArray(b)) => Some(b),
            Payload::Object(_) | Payload::Parts(_) | Payload::Custom { .. } => None,
        }
    }

    /// Returns the payload as text if it is a string or valid UTF-8.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        match &self.payload {
            Payload::Object(ObjectValue::Str(s)) => Some(s),
            Payload::Empty
            | Payload::Bytes(_)
            | Payload::Object(_)
            | Payload::Parts(_)
            | Payload::Custom { .. } => std::str::from_utf8(self.bytes()?).ok(),
        }
    }

    /// Returns the approximate payload size in bytes, which determines the cost in flow control.
    #[must_use]
    pub fn len(&self) -> usize {
        match &self.payload {
            Payload::Empty => 0,
            Payload::Bytes(b) | Payload::Custom { body: b, .. } => b.len(),
            Payload::Object(o) => o.len(),
            Payload::Parts(parts) => parts.iter().map(Message::len).sum(),
        }
    }

    /// Returns `true` if [`len`](Self::len) is zero.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the payload if this is a multicast of non-empty bytes that needs nothing else.
    #[inline]
    pub(crate) fn plain_payload_mut(&mut self) -> Option<&mut Bytes> {
        let is_plain = self.dest.is_none() && self.flags.is_empty() && self.headers.is_none();
        match &mut self.payload {
            Payload::Bytes(b) if is_plain && !b.is_empty() && !RouteFrame::has_magic(b) => Some(b),
            _ => None,
        }
    }

    /// Returns the flags to put on the wire.
    fn sent_flags(&self) -> Flags {
        let mut flags = self.flags;
        if self.src.is_some() {
            // A forwarded message does not inherit the original sender's request for
            // acknowledgements.
            flags -= Flags::RSVP | Flags::RSVP_NB;
        }
        if flags.contains(Flags::NO_RELIABILITY) {
            // Unreliable messages bypass flow control. If one were charged credit and then lost,
            // the receiver would never return that credit.
            flags |= Flags::NO_FC;
        }
        flags
    }

    /// Converts the message for sending. A received message is forwarded with this member as its
    /// sender.
    pub(crate) fn into_sent(mut self) -> Result<wire::Message, SendError> {
        if let Some(headers) = &self.headers {
            headers
                .java
                .check_foreign()
                .map_err(|reason| SendError::Encode { reason: reason.to_string() })?;
        }
        if !self.headers().is_empty() {
            let (Payload::Bytes(_) | Payload::Empty, Some(body)) = (&self.payload, self.bytes())
            else {
                return Err(SendError::Encode {
                    reason: "only byte payloads can have headers".into(),
                });
            };
            let headers = self.headers().encode();
            let frame = RouteFrame { route: RAW.key(), echo: true, headers: &headers, body };
            self.payload = Payload::Bytes(frame.to_bytes());
            return Ok(self.into_framed());
        }
        let mut m = self.into_framed();
        m.body.check().map_err(|reason| SendError::Encode { reason: reason.to_string() })?;
        if m.body.as_bytes().is_some_and(|payload| RouteFrame::has_magic(payload)) {
            m.headers.put_extension(wire::Extension::Unframed);
        }
        Ok(m)
    }

    /// Like [`Message::into_sent`], for a payload that is a route frame.
    pub(crate) fn into_framed(self) -> wire::Message {
        Self { src: None, flags: self.sent_flags(), ..self }.into_wire()
    }

    fn into_wire(self) -> wire::Message {
        let mut flags = self.flags;
        if matches!(self.payload, Payload::Object(_)) {
            flags |= Flags::SERIALIZED;
        }
        wire::Message {
            dest: self.dest.map(|a| wire::Address::Uuid(a.0)),
            src: self.src.map(|a| wire::Address::Uuid(a.0)),
            flags,
            hints: wire::Hints::empty(),
            headers: self.headers.map(|all| all.java).unwrap_or_default(),
            body: self.payload.into_body(),
        }
    }

    /// Creates a received message with a byte payload and no flags.
    #[inline]
    pub(crate) fn received(src: Address, dest: Option<Address>, payload: Bytes) -> Self {
        let payload = Payload::Bytes(payload);
        Self { dest, src: Some(src), flags: Flags::empty(), payload, headers: None }
    }

    /// Converts a delivered message. The frame of a raw message with headers is removed.
    pub(crate) fn delivered(src: Address, mut m: wire::Message) -> Self {
        let mut headers = Headers::new();
        if let (Some(frame), Some(payload)) = (frame_of(src.0, &m), m.body.as_bytes())
            && frame.route == RAW.key()
            && let Some(decoded) = Headers::decode(frame.headers)
        {
            headers = decoded;
            m.body = Body::bytes(payload.slice_ref(frame.body));
        }
        Self::from_wire(src, m).with_headers(headers)
    }

    pub(crate) fn from_wire(src: Address, m: wire::Message) -> Self {
        let dest = m.dest.as_ref().and_then(wire::Address::uuid).map(Address);
        let mut headers: Option<Box<AllHeaders>> = None;
        for (id, header) in m.headers.iter() {
            if let Header::Foreign(_) = header {
                headers.get_or_insert_default().java.put(id, header.clone());
            }
        }
        Self {
            dest,
            src: Some(src),
            flags: m.flags,
            payload: Payload::from_body(src, m.body),
            headers,
        }
    }
}

impl Payload {
    fn into_body(self) -> Body {
        match self {
            Payload::Empty => Body::Empty,
            Payload::Bytes(b) => Body::Bytes(Some(b)),
            Payload::Object(o) => Body::object(o.into_object()),
            Payload::Parts(parts) => {
                Body::Composite(parts.into_iter().map(Message::into_wire).collect())
            }
            Payload::Custom { type_id, body } => Body::User(type_id, body),
        }
    }

    fn from_body(src: Address, body: Body) -> Self {
        match body {
            Body::Empty | Body::Bytes(None) | Body::Nio { bytes: None, .. } => Payload::Empty,
            Body::Bytes(Some(b)) | Body::Nio { bytes: Some(b), .. } | Body::Fragment(b) => {
                Payload::Bytes(b)
            }
            Body::Long(n) => Payload::Object(ObjectValue::Long(n)),
            Body::Object(o) => Payload::Object(ObjectValue::from_object(o.map(|o| *o))),
            Body::Composite(messages) => {
                let part = |m: wire::Message| {
                    let from = m.src.as_ref().and_then(wire::Address::uuid).map_or(src, Address);
                    Message::from_wire(from, m)
                };
                Payload::Parts(messages.into_iter().map(part).collect())
            }
            Body::Batch { sender, messages } => {
                let from = sender.as_ref().and_then(wire::Address::uuid).map_or(src, Address);
                let parts = messages.into_iter().map(|m| Message::from_wire(from, m));
                Payload::Parts(parts.collect())
            }
            Body::User(type_id, body) => Payload::Custom { type_id, body },
            Body::Opaque(opaque) => Payload::Custom { type_id: opaque.type_id, body: opaque.bytes },
        }
    }
}

impl ObjectValue {
    fn len(&self) -> usize {
        match self {
            ObjectValue::Str(s) | ObjectValue::JGroups(s) => s.len(),
            ObjectValue::ByteArray(b) | ObjectValue::JavaSerialized(b) => b.len(),
            ObjectValue::Streamable(object) => object.encoded().len(),
            ObjectValue::Null
            | ObjectValue::Bool(_)
            | ObjectValue::Byte(_)
            | ObjectValue::Char(_)
            | ObjectValue::Short(_)
            | ObjectValue::Int(_)
            | ObjectValue::Long(_)
            | ObjectValue::Float(_)
            | ObjectValue::Double(_) => 8,
        }
    }

    fn into_object(self) -> Object {
        match self.into_value() {
            Value::Null => Object::Wrapped(None),
            // This form has a length, so a receiver needs no decoder.
            value @ (Value::Java(_) | Value::Streamable(_)) => {
                let mut w = BytesMut::new();
                value.encode_buffer(&mut w);
                Object::Wrapped(Some(w.freeze()))
            }
            value => Object::Primitive(value),
        }
    }

    pub(crate) fn into_value(self) -> Value {
        match self {
            ObjectValue::Null => Value::Null,
            ObjectValue::JavaSerialized(b) => Value::Java(b),
            ObjectValue::Streamable(object) => Value::Streamable(object.encoded().clone()),
            ObjectValue::Bool(v) => Value::Bool(v),
            ObjectValue::Byte(v) => Value::Byte(v),
            ObjectValue::Char(v) => Value::Char(v),
            ObjectValue::Short(v) => Value::Short(v),
            ObjectValue::Int(v) => Value::Int(v),
            ObjectValue::Long(v) => Value::Long(v),
            ObjectValue::Float(v) => Value::Float(v.to_bits()),
            ObjectValue::Double(v) => Value::Double(v.to_bits()),
            ObjectValue::Str(v) | ObjectValue::JGroups(v) => Value::Str(v),
            ObjectValue::ByteArray(v) => Value::Bytes(v),
        }
    }

    fn from_object(o: Option<Object>) -> Self {
        match o {
            None | Some(Object::Wrapped(None)) => ObjectValue::Null,
            Some(Object::Primitive(v)) => Self::from_value(v),
            // Bytes that do not decode as a JGroups value are passed through unchanged.
            Some(Object::Wrapped(Some(b))) => Value::decode_buffer(b.clone())
                .map_or(ObjectValue::JavaSerialized(b), Self::from_value),
            Some(Object::Foreign(object)) => ObjectValue::Streamable(object),
            Some(other) => ObjectValue::JGroups(format!("{other:?}")),
        }
    }

    pub(crate) fn from_value(v: Value) -> Self {
        match v {
            Value::Null => ObjectValue::Null,
            Value::Bool(v) => ObjectValue::Bool(v),
            Value::Byte(v) => ObjectValue::Byte(v),
            Value::Char(v) => ObjectValue::Char(v),
            Value::Double(v) => ObjectValue::Double(f64::from_bits(v)),
            Value::Float(v) => ObjectValue::Float(f32::from_bits(v)),
            Value::Int(v) => ObjectValue::Int(v),
            Value::Long(v) => ObjectValue::Long(v),
            Value::Short(v) => ObjectValue::Short(v),
            Value::Str(v) => ObjectValue::Str(v),
            Value::Bytes(v) => ObjectValue::ByteArray(v),
            Value::Class(tag) => ObjectValue::JGroups(format!("class of tag {tag}")),
            Value::Streamable(b) => {
                Streamable::from_encoded(b).map_or(ObjectValue::Null, ObjectValue::Streamable)
            }
            Value::Java(b) => ObjectValue::JavaSerialized(b),
        }
    }
}

impl From<Bytes> for Payload {
    fn from(b: Bytes) -> Self {
        Payload::Bytes(b)
    }
}

impl From<&'static str> for Payload {
    fn from(s: &'static str) -> Self {
        Payload::Bytes(Bytes::from_static(s.as_bytes()))
    }
}

impl From<&'static [u8]> for Payload {
    fn from(b: &'static [u8]) -> Self {
        Payload::Bytes(Bytes::from_static(b))
    }
}

impl From<String> for Payload {
    fn from(s: String) -> Self {
        Payload::Bytes(s.into())
    }
}

impl From<Vec<u8>> for Payload {
    fn from(v: Vec<u8>) -> Self {
        Payload::Bytes(v.into())
    }
}

/// Implements `From` for the Rust types that correspond to an [`ObjectValue`] variant.
macro_rules! values {
    ($($type:ty => $variant:ident),* $(,)?) => {
        $(impl From<$type> for ObjectValue {
            fn from(v: $type) -> Self {
                ObjectValue::$variant(v.into())
            }
        })*
    };
}

values! {
    bool => Bool, i8 => Byte, i16 => Short, i32 => Int, i64 => Long, f32 => Float, f64 => Double,
    &str => Str, String => Str, Vec<u8> => ByteArray, Bytes => ByteArray,
    Streamable => Streamable,
}

/// Encodes the address as JGroups' `UUID`, for a parameter of the type `org.jgroups.Address`.
impl From<Address> for ObjectValue {
    fn from(address: Address) -> Self {
        Self::from_value(Value::from(&Object::Address(address.0.into())))
    }
}

impl From<ObjectValue> for Payload {
    fn from(o: ObjectValue) -> Self {
        Payload::Object(o)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(m: Message) -> Message {
        Message::from_wire(Address::from_bits(7), m.into_wire())
    }

    #[test]
    fn bytes_text_and_objects_round_trip() {
        let m = round_trip(Message::multicast("hello"));
        assert_eq!((m.text(), m.source()), (Some("hello"), Some(Address::from_bits(7))));
        let m = round_trip(Message::multicast(ObjectValue::Str("hi".into())));
        assert_eq!(m.text(), Some("hi"));
        assert!(m.flags().contains(Flags::SERIALIZED));
        let blob = ObjectValue::JavaSerialized(Bytes::from_static(b"\xac\xed\0\x05x"));
        let m = round_trip(Message::multicast(blob.clone()));
        assert_eq!(m.payload(), &Payload::Object(blob));
    }

    #[test]
    fn unicast_keeps_its_destination() {
        let to = Address::from_bits(9);
        assert_eq!(round_trip(Message::unicast(to, "x")).dest(), Some(to));
    }
}
