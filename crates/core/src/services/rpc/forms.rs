//! The payload formats of RPC requests and responses.
//!
//! Between rgroups members, both are the payload of a BytesMessage. Like an application's payload,
//! it is opaque to everything but its receiver (docs/reference/wire-format.md). With JGroups
//! members, a request is an ObjectMessage with a MethodCall, or the bytes that a
//! `MessageDispatcher` sends. A response has the format of its request.
//!
//! | bytes | request in the rgroups format |
//! |-------|-------|
//! | 1 | 1 byte arguments, 2 value arguments; plus 128 with headers, 64 if the RPC may end before this target responds, and 16 or 32 if it may wait for a handler only briefly or not at all |
//! | clong | the caller's timeout, in milliseconds |
//! | clong | the start of the RPC on the caller's monotonic clock, in microseconds |
//! | 4 + n | with headers: their length and their encoding |
//! | … | 1: str method, then the argument bytes; 2: a MethodCall |
//!
//! | bytes | response in the rgroups format |
//! |-------|-------|
//! | 1 | RSP: 1 bytes, 2 value; EXC_RSP: 0 error, 1 no such method, 2 overloaded, 3 malformed, 4 covered by the state, 5 missing from the state, 6 shutting down, 7 typed error, 8 busy |
//! | … | 1: the bytes; 2: the value in stream encoding; error: str kind, str message; typed error: its bytes |
//!
//! docs/reference/wire-format.md describes the notation. Error codes 4 and 5 answer requests that
//! state transfer marked with `Hints::IN_STATE` and `Hints::MISSING_FROM_STATE`.

use super::{CallAnswer, Failure, Invocation, Queueing, Reply};
use crate::Time;
use crate::wire::foreign::Decoders;
use crate::wire::header::CorrelatorKind;
use crate::wire::throwable::JavaException;
use crate::wire::{
    Body, Decode, Encode, MethodCall, Object, Reader, Value, WriteExt, Writer, throwable,
};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// The format of a request, which its response also uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PayloadFormat {
    /// The rgroups format.
    Rgroups,
    /// A MethodCall in an ObjectMessage.
    Object,
    /// The bytes of a `MessageDispatcher`.
    DispatcherBytes,
}

const BYTES: u8 = 1;
const VALUES: u8 = 2;
const BRIEF_QUEUEING: u8 = 16;
const NO_QUEUEING: u8 = 32;
const MAY_END_EARLY: u8 = 64;
const HAS_HEADERS: u8 = 128;
const ERROR: u8 = 0;
const NO_SUCH_METHOD: u8 = 1;
const OVERLOADED: u8 = 2;
const UNREADABLE: u8 = 3;
const IN_STATE: u8 = 4;
const MISSING_FROM_STATE: u8 = 5;
const SHUTTING_DOWN: u8 = 6;
const TYPED_ERROR: u8 = 7;
const BUSY: u8 = 8;
/// The exception message that stands for [`Failure::CoveredByState`] in the JGroups formats, which
/// rgroups members also use with each other when an RPC has a JGroups target.
const IN_STATE_TEXT: &str =
    "not executed: the state that this member fetched already contains the effect";

/// How long a caller waits for a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timing {
    /// The start of the RPC, on the caller's clock.
    pub(crate) began: Time,
    pub(crate) timeout: Duration,
    /// Whether the responses of other targets can end the RPC.
    pub(crate) may_end_early: bool,
    pub(crate) queueing: Queueing,
}

pub(super) fn write_time(time: Time, out: &mut Vec<u8>) {
    out.clong((time.0 / 1_000) as i64);
}

pub(super) fn read_time(r: &mut Reader) -> Option<Time> {
    let micros = u64::try_from(r.clong("time").ok()?).ok()?;
    Some(Time(micros.checked_mul(1_000)?))
}

/// Encodes the payload of a request. The caller must have checked that `payload_format` can express `invocation`.
pub(crate) fn write_request(
    invocation: &Invocation,
    headers: &[u8],
    payload_format: PayloadFormat,
    timing: Timing,
) -> Body {
    let head = |mut kind: u8, capacity: usize| {
        let mut out = Vec::with_capacity(26 + headers.len() + capacity);
        if !headers.is_empty() {
            kind |= HAS_HEADERS;
        }
        if timing.may_end_early {
            kind |= MAY_END_EARLY;
        }
        kind |= match timing.queueing {
            Queueing::Unlimited => 0,
            Queueing::Brief => BRIEF_QUEUEING,
            Queueing::None => NO_QUEUEING,
        };
        out.u8(kind);
        out.clong(i64::try_from(timing.timeout.as_millis()).unwrap_or(i64::MAX));
        write_time(timing.began, &mut out);
        if !headers.is_empty() {
            out.u32(headers.len() as u32);
            out.put(headers);
        }
        out
    };
    match (invocation, payload_format) {
        (Invocation::Bytes { method, args }, PayloadFormat::Rgroups) => {
            let mut out = head(BYTES, method.len() + args.len());
            out.str(Some(method));
            out.put(args);
            Body::bytes(out)
        }
        (Invocation::Values(call), PayloadFormat::Rgroups) => {
            let mut out = head(VALUES, 64);
            call.encode(&mut out);
            Body::bytes(out)
        }
        (Invocation::Values(call), _) => Body::object(call.to_object()),
        (Invocation::Bytes { args, .. }, _) => Body::Bytes(Some(args.clone())),
    }
}

/// A decoded request.
pub(crate) struct Request {
    pub(crate) invocation: Invocation,
    /// `None` in the JGroups formats.
    pub(crate) timing: Option<Timing>,
    pub(crate) headers: Bytes,
}

impl From<Invocation> for Request {
    fn from(invocation: Invocation) -> Self {
        Self { invocation, timing: None, headers: Bytes::new() }
    }
}

/// Decodes a request, or returns `None` if it is malformed. The format for the response is returned
/// in either case.
pub(crate) fn read_request(
    from_rgroups: bool,
    body: &Body,
    decoders: Decoders,
) -> (PayloadFormat, Option<Request>) {
    match body {
        Body::Bytes(Some(bytes)) | Body::Nio { bytes: Some(bytes), .. } if from_rgroups => {
            (PayloadFormat::Rgroups, read_rgroups_request(bytes, decoders))
        }
        Body::Bytes(_) | Body::Nio { .. } | Body::Empty => {
            let args = body.as_bytes().cloned().unwrap_or_default();
            let invocation = Invocation::Bytes { method: String::new(), args };
            (PayloadFormat::DispatcherBytes, Some(invocation.into()))
        }
        Body::Object(Some(object)) => {
            let call = match MethodCall::from_object(object, decoders) {
                Some(call) => call.ok(),
                None => unnamed_call(body),
            };
            (PayloadFormat::Object, call.map(|call| Invocation::Values(call).into()))
        }
        Body::Object(None)
        | Body::Long(_)
        | Body::Composite(_)
        | Body::Fragment(_)
        | Body::Batch { .. }
        | Body::User(..)
        | Body::Opaque(_) => (PayloadFormat::Object, None),
    }
}

/// Converts a `Streamable` request of another class than `MethodCall`, such as a subclass with an
/// encoding of its own, into the only argument of the method with the empty name.
fn unnamed_call(body: &Body) -> Option<MethodCall> {
    let request = value_of(body).filter(|value| matches!(value, Value::Streamable(_)))?;
    let method = crate::wire::Method::Named { name: String::new(), types: Vec::new() };
    Some(MethodCall { method, args: [request].into() })
}

fn read_rgroups_request(bytes: &Bytes, decoders: Decoders) -> Option<Request> {
    let mut r = Reader::new(bytes.clone());
    let kind = r.u8("request").ok()?;
    let timeout = Duration::from_millis(u64::try_from(r.clong("timeout").ok()?).ok()?);
    let began = read_time(&mut r)?;
    let queueing = match kind & (BRIEF_QUEUEING | NO_QUEUEING) {
        0 => Queueing::Unlimited,
        BRIEF_QUEUEING => Queueing::Brief,
        NO_QUEUEING => Queueing::None,
        _ => return None,
    };
    let timing = Timing { began, timeout, may_end_early: kind & MAY_END_EARLY != 0, queueing };
    let mut headers = Bytes::new();
    if kind & HAS_HEADERS != 0 {
        let length = r.u32("headers").ok()? as usize;
        headers = Bytes::copy_from_slice(r.take(length, "headers").ok()?);
    }
    let invocation = match kind & !(HAS_HEADERS | MAY_END_EARLY | BRIEF_QUEUEING | NO_QUEUEING) {
        BYTES => {
            let method = r.str("method").ok()??;
            Invocation::Bytes { method, args: r.rest() }
        }
        VALUES => {
            let mut r = r.with_decoders(decoders);
            let call = MethodCall::decode(&mut r).ok()?;
            r.finish("request").ok()?;
            Invocation::Values(call)
        }
        _ => return None,
    };
    Some(Request { invocation, timing: Some(timing), headers })
}

/// Encodes a response into its header kind and payload.
pub(crate) fn write_response(
    answer: &CallAnswer,
    payload_format: PayloadFormat,
) -> (CorrelatorKind, Body) {
    let kind = match answer {
        CallAnswer::Done(_) => CorrelatorKind::Response,
        CallAnswer::Failed(_) | CallAnswer::NoSuchMethod => CorrelatorKind::Failure,
    };
    let body = match (answer, payload_format) {
        (CallAnswer::Done(reply), PayloadFormat::Rgroups) => Body::bytes(encode_reply(reply)),
        (CallAnswer::Done(Reply::Value(value)), PayloadFormat::Object) => value_body(value),
        (CallAnswer::Done(Reply::Bytes(bytes)), PayloadFormat::Object) => {
            value_body(&Value::Bytes(bytes.clone()))
        }
        (
            CallAnswer::Done(Reply::Bytes(bytes) | Reply::Value(Value::Bytes(bytes))),
            PayloadFormat::DispatcherBytes,
        ) => Body::Bytes(Some(bytes.clone())),
        (CallAnswer::Done(Reply::Value(value)), PayloadFormat::DispatcherBytes) => {
            Body::Bytes(Some(buffer(value)))
        }
        (CallAnswer::Failed(failure), PayloadFormat::Rgroups) => {
            Body::bytes(encode_failure(failure))
        }
        (CallAnswer::NoSuchMethod, PayloadFormat::Rgroups) => {
            Body::bytes([NO_SUCH_METHOD].to_vec())
        }
        (_, PayloadFormat::Object) => value_body(&exception(answer)),
        (_, PayloadFormat::DispatcherBytes) => Body::Bytes(Some(buffer(&exception(answer)))),
    };
    (kind, body)
}

/// Returns whether JGroups must treat a response's payload as a serialized object. This applies to
/// non-null ObjectMessages, and to `MessageDispatcher` responses other than plain bytes.
pub(crate) fn is_serialized(
    answer: &CallAnswer,
    payload_format: PayloadFormat,
    body: &Body,
) -> bool {
    let plain = matches!(answer, CallAnswer::Done(Reply::Bytes(_) | Reply::Value(Value::Bytes(_))));
    match payload_format {
        PayloadFormat::Rgroups => false,
        PayloadFormat::Object => matches!(body, Body::Object(Some(_))),
        PayloadFormat::DispatcherBytes => !plain,
    }
}

fn encode_reply(reply: &Reply) -> Vec<u8> {
    match reply {
        Reply::Bytes(bytes) => {
            let mut out = Vec::with_capacity(1 + bytes.len());
            out.u8(BYTES);
            out.put(bytes);
            out
        }
        Reply::Value(value) => {
            let mut out = Vec::new();
            out.u8(VALUES);
            value.encode_stream(&mut out);
            out
        }
    }
}

#[cold]
fn encode_failure(failure: &Failure) -> Vec<u8> {
    let mut out = Vec::new();
    match failure {
        Failure::Error { class, message } => {
            out.u8(ERROR);
            out.str(class.as_deref());
            out.str(Some(message));
        }
        Failure::Typed(error) => {
            out.u8(TYPED_ERROR);
            out.put(error);
        }
        Failure::ShuttingDown => out.u8(SHUTTING_DOWN),
        Failure::Overloaded => out.u8(OVERLOADED),
        Failure::Busy => out.u8(BUSY),
        Failure::Unreadable => out.u8(UNREADABLE),
        Failure::CoveredByState => out.u8(IN_STATE),
        Failure::MissingFromState => out.u8(MISSING_FROM_STATE),
    }
    out
}

/// Converts a failure into a serialized exception of the Java standard library.
#[cold]
fn exception(answer: &CallAnswer) -> Value {
    let CallAnswer::Failed(failure) = answer else {
        let text = "no handler is registered for this method";
        return Value::Java(throwable::write(JavaException::NoSuchMethod, text));
    };
    let text = match failure {
        Failure::Error { message, .. } => message.as_str(),
        Failure::Typed(_) => "the handler failed",
        Failure::ShuttingDown => "not executed: the member is shutting down",
        Failure::Overloaded | Failure::Busy => "overloaded: too many concurrent requests",
        Failure::Unreadable => "failed to decode the request: not a MethodCall with values",
        Failure::CoveredByState => IN_STATE_TEXT,
        Failure::MissingFromState => {
            "not executed: the state that this member fetched lacks the RPC"
        }
    };
    Value::Java(throwable::write(JavaException::Runtime, text))
}

/// Builds the ObjectMessage body for a value, wrapped as by JGroups `ObjectMessage`.
fn value_body(value: &Value) -> Body {
    match value {
        Value::Null => Body::Object(None),
        Value::Java(_) | Value::Streamable(_) => Body::object(Object::Wrapped(Some(buffer(value)))),
        plain => Body::object(Object::Primitive(plain.clone())),
    }
}

fn buffer(value: &Value) -> Bytes {
    let mut out = Vec::new();
    value.encode_buffer(&mut out);
    out.into()
}

/// Decodes a response. Returns `None` if it is not valid for a request in the format `payload_format`.
pub(crate) fn read_response(
    payload_format: PayloadFormat,
    kind: CorrelatorKind,
    body: &Body,
) -> Option<CallAnswer> {
    if let Body::Opaque(payload) = body {
        let message =
            alloc::format!("the caller has no decoder for {} in the response", payload.class);
        return Some(CallAnswer::Failed(Failure::Error { class: None, message }));
    }
    let thrown = match (payload_format, kind) {
        (_, CorrelatorKind::Request) => return None,
        (PayloadFormat::Rgroups, CorrelatorKind::Response) => {
            let mut r = Reader::new(body.as_bytes()?.clone());
            return Some(CallAnswer::Done(match r.u8("response").ok()? {
                BYTES => Reply::Bytes(r.rest()),
                VALUES => {
                    let value = Value::decode_stream(&mut r).ok()?;
                    r.finish("response").ok()?;
                    Reply::Value(value)
                }
                _ => return None,
            }));
        }
        (PayloadFormat::Rgroups, CorrelatorKind::Failure) => return read_failure(body.as_bytes()?),
        (_, CorrelatorKind::Response) => {
            return value_of(body).map(|v| CallAnswer::Done(Reply::Value(v)));
        }
        (_, CorrelatorKind::Failure) => value_of(body)?,
    };
    let thrown = match &thrown {
        Value::Java(stream) => throwable::read(stream),
        _ => None,
    };
    let class = thrown.as_ref().map(|t| t.class.clone());
    if class.as_deref() == Some("java.lang.NoSuchMethodException") {
        return Some(CallAnswer::NoSuchMethod);
    }
    let message = thrown.and_then(|t| t.message).unwrap_or_else(|| "no message".to_string());
    if message == IN_STATE_TEXT {
        return Some(CallAnswer::Failed(Failure::CoveredByState));
    }
    Some(CallAnswer::Failed(Failure::Error { class, message }))
}

#[cold]
fn read_failure(bytes: &Bytes) -> Option<CallAnswer> {
    let mut r = Reader::new(bytes.clone());
    let answer = match r.u8("failure").ok()? {
        ERROR => CallAnswer::Failed(Failure::Error {
            class: r.str("error kind").ok()?,
            message: r.str("error").ok()?.unwrap_or_default(),
        }),
        NO_SUCH_METHOD => CallAnswer::NoSuchMethod,
        TYPED_ERROR => CallAnswer::Failed(Failure::Typed(r.rest())),
        SHUTTING_DOWN => CallAnswer::Failed(Failure::ShuttingDown),
        OVERLOADED => CallAnswer::Failed(Failure::Overloaded),
        BUSY => CallAnswer::Failed(Failure::Busy),
        UNREADABLE => CallAnswer::Failed(Failure::Unreadable),
        IN_STATE => CallAnswer::Failed(Failure::CoveredByState),
        MISSING_FROM_STATE => CallAnswer::Failed(Failure::MissingFromState),
        _ => return None,
    };
    r.finish("failure").ok()?;
    Some(answer)
}

/// Decodes the value in a JGroups member's response. An object that is not a JGroups value remains
/// an opaque blob.
fn value_of(body: &Body) -> Option<Value> {
    Some(match body {
        Body::Empty | Body::Object(None) | Body::Bytes(None) | Body::Nio { bytes: None, .. } => {
            Value::Null
        }
        Body::Bytes(Some(b)) | Body::Nio { bytes: Some(b), .. } => Value::Bytes(b.clone()),
        Body::Long(n) => Value::Long(*n),
        Body::Object(Some(object)) => match &**object {
            Object::Primitive(value) => value.clone(),
            Object::Wrapped(None) => Value::Null,
            Object::Wrapped(Some(buffer)) => Value::decode_buffer(buffer.clone()).ok()?,
            other => Value::from(other),
        },
        Body::Composite(_)
        | Body::Fragment(_)
        | Body::Batch { .. }
        | Body::User(..)
        | Body::Opaque(_) => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_match_their_vectors() {
        let invocation = Invocation::Bytes { method: "m".into(), args: "a".into() };
        let timeout = Duration::from_millis(5);
        for (headers, may_end_early, queueing, vector) in [
            (&b""[..], false, Queueing::Unlimited, &b"\x01\x01\x05\x01\x07\x01\x00\x01ma"[..]),
            (b"", false, Queueing::Brief, b"\x11\x01\x05\x01\x07\x01\x00\x01ma"),
            (b"", false, Queueing::None, b"\x21\x01\x05\x01\x07\x01\x00\x01ma"),
            (
                b"h",
                true,
                Queueing::Unlimited,
                b"\xc1\x01\x05\x01\x07\x00\x00\x00\x01h\x01\x00\x01ma",
            ),
        ] {
            let timing = Timing { began: Time(7_000), timeout, may_end_early, queueing };
            let body = write_request(&invocation, headers, PayloadFormat::Rgroups, timing);
            assert_eq!(body, Body::bytes(vector));
            let request = read_rgroups_request(&vector.into(), Decoders::default()).unwrap();
            assert_eq!(request.invocation, invocation);
            assert_eq!((request.timing, &request.headers[..]), (Some(timing), headers));
        }
    }

    #[test]
    fn responses_match_their_vectors() {
        use CallAnswer::{Done, Failed, NoSuchMethod};
        for (answer, vector) in [
            (Done(Reply::Bytes("r".into())), &b"\x01r"[..]),
            (Done(Reply::Value(Value::Null)), b"\x02\x00"),
            (Failed(Failure::Error { class: None, message: "e".into() }), b"\x00\x00\x01\x00\x01e"),
            (NoSuchMethod, b"\x01"),
            (Failed(Failure::Overloaded), b"\x02"),
            (Failed(Failure::Unreadable), b"\x03"),
            (Failed(Failure::CoveredByState), b"\x04"),
            (Failed(Failure::MissingFromState), b"\x05"),
            (Failed(Failure::ShuttingDown), b"\x06"),
            (Failed(Failure::Typed("t".into())), b"\x07t"),
            (Failed(Failure::Busy), b"\x08"),
        ] {
            let (kind, body) = write_response(&answer, PayloadFormat::Rgroups);
            assert_eq!(body, Body::bytes(vector));
            assert_eq!(read_response(PayloadFormat::Rgroups, kind, &body), Some(answer));
        }
    }
}
