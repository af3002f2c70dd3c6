//! A decoding cursor over a shared buffer.
//!
//! Payloads are returned as slices of the buffer, never as copies. Every length is checked against
//! the remaining input before anything is allocated.

use crate::Context;
use crate::error::{DecodeError, DecodeErrorKind};
use crate::foreign::{Class, Decoder, Decoders};
use alloc::boxed::Box;
use bytes::Bytes;

/// Maximum nesting depth of messages and objects (composite and batch messages, wrapped objects).
pub const MAX_DEPTH: u8 = 8;

/// Maximum number of messages in one packet, including nested messages.
///
/// Every protocol processes every message, and an empty message takes only seven bytes, so without
/// a limit one large frame could occupy the receiver for seconds. JGroups sends at most a few
/// thousand messages per list.
pub const MAX_MESSAGES: usize = 1 << 16;

/// Copy budget per input byte, in bytes. Real message lists between members with long addresses
/// need about 20.
const COPY_BUDGET_PER_BYTE: usize = 64;

/// A cursor that reads big-endian fields from a [`Bytes`].
///
/// The `field` argument of each method names the field being read, for use in errors.
#[derive(Clone, Debug)]
pub struct Reader {
    buf: Bytes,
    pos: usize,
    depth: u8,
    /// The remaining copy budget in bytes; see [`Reader::charge`].
    copy_budget: usize,
    messages_left: usize,
    context: Context,
    /// `None` on the ordinary path, which stops at the first foreign class.
    foreign: Option<Box<Foreign>>,
}

/// The state for reading [foreign](crate::foreign) classes.
#[derive(Clone, Debug)]
struct Foreign {
    decoders: Decoders,
    last_class: Option<Class>,
}

/// The result of a decoding step.
pub type Decoded<T> = Result<T, DecodeError>;

impl Reader {
    /// Creates a reader positioned at the start of `buf`.
    #[must_use]
    pub fn new(buf: Bytes) -> Self {
        let copy_budget = buf.len().saturating_mul(COPY_BUDGET_PER_BYTE);
        Self {
            buf,
            pos: 0,
            depth: 0,
            copy_budget,
            messages_left: MAX_MESSAGES,
            context: Context::default(),
            foreign: None,
        }
    }

    /// Reads the wire format that `context` selects.
    #[must_use]
    pub fn with_context(self, context: Context) -> Self {
        Self { context, ..self }
    }

    /// Reads the foreign classes that have one of `decoders`.
    #[must_use]
    pub fn with_decoders(self, decoders: Decoders) -> Self {
        Self { foreign: Some(Box::new(Foreign { decoders, last_class: None })), ..self }
    }

    pub(crate) fn decoder(&self, class: &Class) -> Option<&'static Decoder> {
        self.foreign.as_ref()?.decoders.iter().find(|decoder| decoder.class == *class)
    }

    /// Reads the body of an instance of `class`. Fails with `unknown` if the class has no decoder.
    #[cold]
    pub(crate) fn foreign_body(
        &mut self,
        class: Class,
        field: &'static str,
        unknown: DecodeErrorKind,
    ) -> Decoded<Bytes> {
        let decoder = self.decoder(&class);
        self.set_last_class(Some(class));
        let start = self.pos;
        (decoder.ok_or(self.error(field, unknown))?.read)(self)?;
        Ok(self.read_since(start))
    }

    /// Returns the foreign class that a reader [with decoders](Self::with_decoders) has met last.
    pub(crate) fn last_class(&self) -> Option<Class> {
        self.foreign.as_ref()?.last_class.clone()
    }

    pub(crate) fn set_last_class(&mut self, class: Option<Class>) {
        if let Some(foreign) = &mut self.foreign {
            foreign.last_class = class;
        }
    }

    /// Returns the whole input, including the bytes that were read.
    pub(crate) fn input(&self) -> &Bytes {
        &self.buf
    }

    pub(crate) fn seek(&mut self, position: usize) {
        self.pos = position.min(self.buf.len());
    }

    /// Returns the settings that select the wire format.
    #[must_use]
    pub fn context(&self) -> Context {
        self.context
    }

    /// Creates an error of `kind` at the current position.
    #[must_use]
    #[cold]
    pub fn error(&self, field: &'static str, kind: DecodeErrorKind) -> DecodeError {
        DecodeError { what: field, kind, at: self.pos }
    }

    /// Returns the offset of the next byte.
    #[must_use]
    #[inline]
    pub fn position(&self) -> usize {
        self.pos
    }

    /// Returns the number of unread bytes.
    #[must_use]
    #[inline]
    pub fn remaining(&self) -> usize {
        self.buf.len() - self.pos
    }

    /// Returns the unread bytes without consuming them.
    #[inline]
    pub(crate) fn unread(&self) -> &[u8] {
        &self.buf[self.pos..]
    }

    /// Consumes the next `n` bytes and returns them borrowed.
    #[inline]
    pub fn take(&mut self, n: usize, field: &'static str) -> Decoded<&[u8]> {
        if n > self.remaining() {
            return Err(self.error(field, DecodeErrorKind::Short));
        }
        let start = self.pos;
        self.pos += n;
        Ok(&self.buf[start..self.pos])
    }

    /// Consumes the next `n` bytes and returns them as a shared slice.
    #[inline]
    pub fn slice(&mut self, n: usize, field: &'static str) -> Decoded<Bytes> {
        if n > self.remaining() {
            return Err(self.error(field, DecodeErrorKind::TooLong(n as u64)));
        }
        let start = self.pos;
        self.pos += n;
        Ok(self.buf.slice(start..self.pos))
    }

    /// Consumes and returns all remaining bytes.
    pub fn rest(&mut self) -> Bytes {
        let start = self.pos;
        self.pos = self.buf.len();
        self.buf.slice(start..)
    }

    /// Consumes the next `n` bytes and returns a reader limited to them.
    pub fn child(&mut self, n: usize, field: &'static str) -> Decoded<Reader> {
        let depth = self.depth;
        let mut child = Reader::new(self.slice(n, field)?);
        (child.depth, child.context) = (depth, self.context);
        Ok(child)
    }

    /// Returns the bytes read since `start`, an earlier [`position`](Self::position), as a shared
    /// slice.
    #[must_use]
    pub fn read_since(&self, start: usize) -> Bytes {
        self.buf.slice(start.min(self.pos)..self.pos)
    }

    /// Charges `cost` heap bytes to the copy budget, and fails if the budget is exhausted.
    ///
    /// Decoders call this when they copy a value that the input contains only once, such as the
    /// source of a list, which is copied into each message. The budget is proportional to the input
    /// length, so two-byte references cannot expand into an unbounded number of kilobyte-sized
    /// copies.
    #[inline]
    pub fn charge(&mut self, cost: usize, field: &'static str) -> Decoded<()> {
        match self.copy_budget.checked_sub(cost) {
            Some(left) => {
                self.copy_budget = left;
                Ok(())
            }
            None => Err(self.error(field, DecodeErrorKind::TooLong(cost as u64))),
        }
    }

    /// Counts `n` list elements against [`MAX_MESSAGES`], and fails if the limit is exceeded.
    pub fn claim_messages(&mut self, n: usize, field: &'static str) -> Decoded<()> {
        match self.messages_left.checked_sub(n) {
            Some(left) => {
                self.messages_left = left;
                Ok(())
            }
            None => Err(self.error(field, DecodeErrorKind::TooLong(n as u64))),
        }
    }

    /// Fails unless every byte was read.
    pub fn finish(&self, field: &'static str) -> Decoded<()> {
        match self.remaining() {
            0 => Ok(()),
            n => Err(self.error(field, DecodeErrorKind::Trailing(n))),
        }
    }

    /// Runs `f` one nesting level deeper; [`MAX_DEPTH`] bounds recursion on hostile input.
    pub fn nested<T>(
        &mut self,
        field: &'static str,
        f: impl FnOnce(&mut Self) -> Decoded<T>,
    ) -> Decoded<T> {
        if self.depth >= MAX_DEPTH {
            return Err(self.error(field, DecodeErrorKind::TooDeep));
        }
        self.depth += 1;
        let r = f(self);
        self.depth -= 1;
        r
    }

    /// Reads one byte.
    #[inline]
    pub fn u8(&mut self, field: &'static str) -> Decoded<u8> {
        Ok(self.take(1, field)?[0])
    }

    /// Reads a Java boolean. Any non-zero byte is true.
    #[inline]
    pub fn bool(&mut self, field: &'static str) -> Decoded<bool> {
        Ok(self.u8(field)? != 0)
    }

    /// Reads an unsigned 16-bit integer.
    #[inline]
    pub fn u16(&mut self, field: &'static str) -> Decoded<u16> {
        let b = self.take(2, field)?;
        Ok(u16::from_be_bytes([b[0], b[1]]))
    }

    /// Reads a signed 16-bit integer.
    #[inline]
    pub fn i16(&mut self, field: &'static str) -> Decoded<i16> {
        Ok(self.u16(field)? as i16)
    }

    /// Reads an unsigned 32-bit integer.
    #[inline]
    pub fn u32(&mut self, field: &'static str) -> Decoded<u32> {
        let b = self.take(4, field)?;
        Ok(u32::from_be_bytes([b[0], b[1], b[2], b[3]]))
    }

    /// Reads a signed 32-bit integer.
    #[inline]
    pub fn i32(&mut self, field: &'static str) -> Decoded<i32> {
        Ok(self.u32(field)? as i32)
    }

    /// Reads an unsigned 64-bit integer.
    #[inline]
    pub fn u64(&mut self, field: &'static str) -> Decoded<u64> {
        let b = self.take(8, field)?;
        Ok(u64::from_be_bytes([b[0], b[1], b[2], b[3], b[4], b[5], b[6], b[7]]))
    }

    /// Reads a signed 64-bit integer.
    #[inline]
    pub fn i64(&mut self, field: &'static str) -> Decoded<i64> {
        Ok(self.u64(field)? as i64)
    }

    /// Validates a count of `n` elements that take at least `min_size` bytes each.
    ///
    /// Fails if `n` is negative or the remaining input cannot hold that many elements, so the
    /// result is safe to use as a `Vec` capacity.
    pub fn count(&mut self, n: i64, min_size: usize, field: &'static str) -> Decoded<usize> {
        let fits = (self.remaining() / min_size.max(1)) as i64;
        if n < 0 || n > fits {
            return Err(self.error(field, DecodeErrorKind::TooLong(n as u64)));
        }
        Ok(n as usize)
    }
}
