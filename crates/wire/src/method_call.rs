//! RPC invocations by method name or id, as sent by JGroups' `RpcDispatcher`.

use crate::error::DecodeErrorKind;
use crate::foreign::{self, Decoders};
use crate::java_stream::{self, Class, Graph, StreamWriter};
use crate::object::{Object, Value};
use crate::primitive::WriteExt;
use crate::{Decode, Decoded, Encode, Reader, Writer};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// A method invocation with its arguments (JGroups `MethodCall`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MethodCall {
    /// The method to invoke.
    pub method: Method,
    /// The arguments.
    pub args: Vec<Value>,
}

/// The identification of the method in a [`MethodCall`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Method {
    /// A method name and parameter types.
    Named {
        /// The method name.
        name: String,
        /// One class per parameter: a [`Value::Class`], or a [`Value::Java`] for a class without a
        /// tag. JGroups looks up the method by these types.
        types: Vec<Value>,
    },
    /// A method id agreed between client and server.
    Numbered(i16),
}

/// The magic id of `MethodCall` inside an object buffer.
const MAGIC: i16 = 18;
/// The tag of a streamable object.
const STREAMABLE: u8 = 50;
/// The tag of a class.
const CLASS: u8 = 19;
/// The tag of an object in Java serialisation.
const JAVA: u8 = 51;
/// Maximum number of arguments or parameter types. Both counts are encoded in one byte.
const MAX_ARGS: usize = u8::MAX as usize;

/// Returns the parameter type `java.lang.Object`.
#[must_use]
pub fn object_class() -> Value {
    let mut w = StreamWriter::new();
    w.begin(java_stream::CLASS, &Class::new("java.lang.Object", 0, 0, &[], None));
    Value::Java(w.out.into())
}

impl MethodCall {
    /// Converts the call to an `ObjectMessage` payload: an object buffer wrapped with magic 20.
    #[must_use]
    pub fn to_object(&self) -> Object {
        let mut out = Vec::new();
        out.u8(STREAMABLE);
        out.bool(true);
        out.i16(MAGIC);
        self.encode(&mut out);
        Object::Wrapped(Some(Bytes::from(out)))
    }

    /// Decodes a call from an `ObjectMessage` payload. Returns `None` if the object is not a
    /// `MethodCall`.
    #[must_use]
    pub fn from_object(object: &Object, decoders: Decoders) -> Option<Decoded<MethodCall>> {
        let mut r = Self::body_of(object)?.with_decoders(decoders);
        Some(MethodCall::decode(&mut r).and_then(|call| r.finish("method call").map(|()| call)))
    }

    /// Returns the method id of the call in an `ObjectMessage` payload, even if its arguments cannot
    /// be decoded.
    #[must_use]
    pub fn number_of(object: &Object) -> Option<i16> {
        let mut r = Self::body_of(object)?;
        if r.bool("method id flag").ok()? { r.i16("method id").ok() } else { None }
    }

    /// Returns the last foreign class in a call that [`MethodCall::from_object`] fails to decode.
    #[must_use]
    pub fn unreadable_class(object: &Object, decoders: Decoders) -> Option<foreign::Class> {
        let mut r = Self::body_of(object)?.with_decoders(decoders);
        MethodCall::decode(&mut r).and_then(|_| r.finish("method call")).err()?;
        r.last_class()
    }

    fn body_of(object: &Object) -> Option<Reader> {
        let Object::Wrapped(Some(buffer)) = object else { return None };
        let mut r = Reader::new(buffer.clone());
        let tag = r.u8("object tag").ok()?;
        let present = r.bool("object presence").ok()?;
        let magic = r.i16("object class").ok()?;
        ((tag, present, magic) == (STREAMABLE, true, MAGIC)).then_some(r)
    }

    /// Returns whether the call has at most 255 parameter types and 255 arguments.
    #[must_use]
    pub fn fits(&self) -> bool {
        let types = match &self.method {
            Method::Named { types, .. } => types.len(),
            Method::Numbered(_) => 0,
        };
        types <= MAX_ARGS && self.args.len() <= MAX_ARGS
    }
}

/// Matches `MethodCall.writeTo`. Parameter types and arguments beyond the first 255 are not
/// written; see [`MethodCall::fits`].
///
/// | bytes | field |
/// |-------|-------|
/// | 1 | 01: by id, followed by the i16 id |
/// | … | 00: str name, u8 number of types, each a class in object stream encoding |
/// | 1 | number of arguments, each in object stream encoding |
impl Encode for MethodCall {
    fn encode(&self, w: &mut impl Writer) {
        match &self.method {
            Method::Numbered(id) => {
                w.bool(true);
                w.i16(*id);
            }
            Method::Named { name, types } => {
                w.bool(false);
                w.str(Some(name));
                let types = &types[..types.len().min(MAX_ARGS)];
                w.u8(types.len() as u8);
                types.iter().for_each(|class| class.encode_stream(w));
            }
        }
        let args = &self.args[..self.args.len().min(MAX_ARGS)];
        w.u8(args.len() as u8);
        args.iter().for_each(|value| value.encode_stream(w));
    }
}

/// Matches `MethodCall.readFrom`.
///
/// A Java-serialised value has no length, so it is parsed to find its end, unless it is the last
/// argument.
impl Decode for MethodCall {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let method = match r.bool("method id flag")? {
            true => Method::Numbered(r.i16("method id")?),
            false => {
                let name = r.str("method name")?;
                let name = name.ok_or_else(|| r.error("method name", DecodeErrorKind::BadValue))?;
                let n = r.u8("parameter classes")?;
                let n = r.count(i64::from(n), 2, "parameter classes")?;
                let mut types = Vec::with_capacity(n);
                for _ in 0..n {
                    match r.u8("parameter class")? {
                        CLASS => types.push(Value::Class(r.u8("parameter class")?)),
                        JAVA => types.push(Value::Java(Graph::read(r)?.stream)),
                        tag => {
                            let kind = DecodeErrorKind::BadTag(u32::from(tag));
                            return Err(r.error("parameter class", kind));
                        }
                    }
                }
                Method::Named { name, types }
            }
        };
        let n = r.u8("arguments")?;
        let n = r.count(i64::from(n), 1, "arguments")?;
        let mut args = Vec::with_capacity(n);
        for i in 1..=n {
            if i < n && r.unread().first() == Some(&JAVA) {
                r.u8("object tag")?;
                args.push(Value::Java(Graph::read(r)?.stream));
            } else {
                args.push(Value::decode_stream(r)?);
            }
        }
        Ok(MethodCall { method, args })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn call_round_trips_through_object_payload() {
        let call = MethodCall {
            method: Method::Named {
                name: "add".into(),
                types: vec![Value::Class(11), object_class()],
            },
            args: vec![Value::Int(1), Value::Long(2)],
        };
        assert_eq!(MethodCall::from_object(&call.to_object(), &[]), Some(Ok(call)));
    }

    #[test]
    fn from_object_ignores_other_objects() {
        assert_eq!(MethodCall::from_object(&Object::Primitive(Value::Int(1)), &[]), None);
        assert_eq!(
            MethodCall::from_object(&Object::Wrapped(Some(Bytes::from_static(&[0]))), &[]),
            None
        );
    }

    #[test]
    fn truncated_parameter_class_is_an_error() {
        let bytes = Bytes::from_static(b"\0\x01\0\x01m\x01\x33\xac\xed\0\x05");
        let read = MethodCall::decode(&mut Reader::new(bytes));
        assert_eq!(read.unwrap_err().kind, DecodeErrorKind::Short);
    }

    #[test]
    fn at_most_255_arguments_are_written() {
        let call = |n| MethodCall { method: Method::Numbered(1), args: vec![Value::Null; n] };
        let written = |n| {
            let mut out = Vec::new();
            call(n).encode(&mut out);
            MethodCall::decode(&mut Reader::new(out.into())).unwrap().args.len()
        };
        assert!(call(255).fits() && !call(256).fits());
        assert_eq!((written(255), written(256)), (255, 255));
    }
}
