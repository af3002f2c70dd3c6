//! Exceptions in Java serialisation, which JGroups uses in the response to a failed RPC.
//!
//! This module supports only two operations: writing a standard Java exception with a message, and
//! reading the class name and message of an exception for display. Nothing is instantiated from the
//! input.

use crate::Reader;
use crate::java_stream::{
    ARRAY, CLASS_DESCRIPTION, END, FIRST_HANDLE, HAS_WRITE_METHOD, NULL, OBJECT, REFERENCE,
    SERIALIZABLE, STREAM, STRING,
};
use crate::primitive::WriteExt;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// The exception classes that rgroups sends to JGroups members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JavaException {
    /// `java.lang.RuntimeException`: the handler failed.
    Runtime,
    /// `java.lang.NoSuchMethodException`: there is no handler.
    NoSuchMethod,
}

/// The parts of a serialised Java exception that can be decoded without a JVM.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JavaThrowable {
    /// The class name.
    pub class: String,
    /// The detail message, if present at its usual position in the stream.
    pub message: Option<String>,
}

/// Limits on the depth of an exception's class hierarchy and on the number of fields per class.
const MAX_CLASSES: usize = 16;
const MAX_FIELDS: usize = 64;

/// Returns the name and serial version UID of each class of `exception`, most derived first,
/// excluding `Throwable`.
fn classes(exception: JavaException) -> &'static [(&'static str, u64)] {
    const EXCEPTION: (&str, u64) = ("java.lang.Exception", 0xd0fd_1f3e_1a3b_1cc4);
    match exception {
        JavaException::Runtime => {
            &[("java.lang.RuntimeException", 0x9e5f_0647_0a34_83e5), EXCEPTION]
        }
        JavaException::NoSuchMethod => &[
            ("java.lang.NoSuchMethodException", 0x45dd_bd9e_5ec6_05db),
            ("java.lang.ReflectiveOperationException", 123_456_789),
            EXCEPTION,
        ],
    }
}

/// Encodes an exception with `message`, no cause and no stack trace as a Java serialisation stream.
#[must_use]
pub fn write(exception: JavaException, message: &str) -> Bytes {
    let classes = classes(exception);
    let mut out = Vec::with_capacity(512 + message.len());
    out.extend_from_slice(&STREAM);
    out.push(OBJECT);
    for (name, version) in classes {
        class(&mut out, name, *version, SERIALIZABLE, &[]);
        out.push(END);
    }
    let fields = [
        (b'L', "cause", "Ljava/lang/Throwable;"),
        (b'L', "detailMessage", "Ljava/lang/String;"),
        (b'[', "stackTrace", "[Ljava/lang/StackTraceElement;"),
        (b'L', "suppressedExceptions", "Ljava/util/List;"),
    ];
    class(&mut out, "java.lang.Throwable", 0xd5c6_3527_3977_b8cb, HAS_WRITE_METHOD, &fields);
    out.extend_from_slice(&[END, NULL]);
    // Java represents "no cause" as a reference to the exception itself. Its handle follows those
    // of all class descriptors and field type names.
    let self_handle = FIRST_HANDLE + classes.len() as u32 + 1 + fields.len() as u32;
    out.push(REFERENCE);
    out.extend_from_slice(&self_handle.to_be_bytes());
    out.push(STRING);
    out.utf(message);
    out.push(ARRAY);
    let version = 0x0246_2a3c_3cfd_2239;
    class(&mut out, "[Ljava.lang.StackTraceElement;", version, SERIALIZABLE, &[]);
    out.extend_from_slice(&[END, NULL, 0, 0, 0, 0]);
    out.push(OBJECT);
    let version = 0x7ab8_17b4_3ca7_9ede;
    class(&mut out, "java.util.Collections$EmptyList", version, SERIALIZABLE, &[]);
    out.extend_from_slice(&[END, NULL, END]);
    Bytes::from(out)
}

/// Writes a class descriptor up to, but excluding, its annotations.
fn class(out: &mut Vec<u8>, name: &str, version: u64, flags: u8, fields: &[(u8, &str, &str)]) {
    out.push(CLASS_DESCRIPTION);
    out.utf(name);
    out.extend_from_slice(&version.to_be_bytes());
    out.push(flags);
    out.extend_from_slice(&(fields.len() as u16).to_be_bytes());
    for (code, name, type_name) in fields {
        out.push(*code);
        out.utf(name);
        out.push(STRING);
        out.utf(type_name);
    }
}

/// Reads the class name and message of the exception in a Java serialisation stream. Returns `None`
/// if the stream does not start with an object.
#[must_use]
pub fn read(stream: &Bytes) -> Option<JavaThrowable> {
    let mut r = Reader::new(stream.clone());
    if r.take(STREAM.len(), "stream").ok()? != STREAM || r.u8("object").ok()? != OBJECT {
        return None;
    }
    if r.u8("class").ok()? != CLASS_DESCRIPTION {
        return None;
    }
    let class = r.utf("class").ok()?;
    let message = skip_classes(&mut r).and_then(|()| read_message(&mut r));
    Some(JavaThrowable { class, message })
}

/// Skips from the end of the first class name to the field values. These start with the fields of
/// the topmost class, `Throwable`.
fn skip_classes(r: &mut Reader) -> Option<()> {
    for _ in 0..MAX_CLASSES {
        r.u64("serial version").ok()?;
        r.u8("class flags").ok()?;
        let fields = usize::from(r.u16("fields").ok()?);
        if fields > MAX_FIELDS {
            return None;
        }
        for _ in 0..fields {
            let code = r.u8("field type").ok()?;
            r.utf("field name").ok()?;
            if matches!(code, b'L' | b'[') {
                match r.u8("field class").ok()? {
                    STRING => drop(r.utf("field class").ok()?),
                    REFERENCE => drop(r.u32("field class").ok()?),
                    _ => return None,
                }
            }
        }
        if r.u8("annotations").ok()? != END {
            return None;
        }
        match r.u8("super class").ok()? {
            NULL => return Some(()),
            CLASS_DESCRIPTION => drop(r.utf("class").ok()?),
            _ => return None,
        }
    }
    None
}

/// Reads the detail message, which follows the cause. Returns `None` if the exception has a cause,
/// because the message then lies after the whole nested object.
fn read_message(r: &mut Reader) -> Option<String> {
    match r.u8("cause").ok()? {
        NULL => {}
        REFERENCE => drop(r.u32("cause").ok()?),
        _ => return None,
    }
    match r.u8("text").ok()? {
        STRING => r.utf("text").ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    /// The bytes that Java 17 writes for `new RuntimeException("MSG")` without a stack trace.
    const RUNTIME: &str = "aced00057372001a6a6176612e6c616e672e52756e74696d65457863657074696f6e9e5f0\
        6470a3483e5020000787200136a6176612e6c616e672e457863657074696f6ed0fd1f3e1a3b1cc40200007872001\
        36a6176612e6c616e672e5468726f7761626c65d5c635273977b8cb0300044c000563617573657400154c6a61766\
        12f6c616e672f5468726f7761626c653b4c000d64657461696c4d6573736167657400124c6a6176612f6c616e672\
        f537472696e673b5b000a737461636b547261636574001e5b4c6a6176612f6c616e672f537461636b54726163654\
        56c656d656e743b4c001473757070726573736564457863657074696f6e737400104c6a6176612f7574696c2f4c6\
        973743b787071007e00077400034d53477572001e5b4c6a6176612e6c616e672e537461636b5472616365456c656\
        d656e743b02462a3c3cfd22390200007870000000007372001f6a6176612e7574696c2e436f6c6c656374696f6e7\
        324456d7074794c6973747ab817b43ca79ede020000787078";

    fn bytes(hex: &str) -> Bytes {
        let digits: Vec<u32> = hex.chars().filter_map(|c| c.to_digit(16)).collect();
        digits.chunks(2).map(|d| (d[0] << 4 | d[1]) as u8).collect()
    }

    #[test]
    fn exception_encoding_matches_java() {
        assert_eq!(write(JavaException::Runtime, "MSG"), bytes(RUNTIME));
    }

    #[test]
    fn class_and_message_are_decoded() {
        let thrown = read(&write(JavaException::NoSuchMethod, "no such handler: f"));
        let class = "java.lang.NoSuchMethodException".to_string();
        let message = Some("no such handler: f".to_string());
        assert_eq!(thrown, Some(JavaThrowable { class, message }));
    }

    #[test]
    fn truncated_exception_does_not_panic() {
        let whole = bytes(RUNTIME);
        let texts = (0..whole.len()).filter_map(|n| read(&whole.slice(..n))?.message);
        assert!(texts.count() > 0);
        assert_eq!(read(&Bytes::from_static(b"\xac\xed\0\x05t\0\x01x")), None);
    }
}
