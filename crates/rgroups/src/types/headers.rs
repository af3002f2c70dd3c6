//! The application's headers on messages and calls.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use rgroups_wire::header_block;

/// Names and values that accompany a message or a call, such as a tenant or a trace context.
///
/// Names are unique and case-sensitive. Clones are cheap, and empty headers do not allocate. Lookups
/// and insertions take linear time.
///
/// ```
/// let headers = rgroups::Headers::new().with("tenant", "acme");
/// assert_eq!(headers.get("tenant"), Some("acme"));
/// ```
///
/// # Trace context
/// With the cargo feature `opentelemetry`, topics and calls send the context of the current span as
/// `traceparent` and `tracestate` ([W3C Trace Context](https://www.w3.org/TR/trace-context/)). The
/// application must install the layer of `tracing-opentelemetry` 0.34. RPC handlers continue the
/// trace automatically; a subscriber calls [`Headers::set_parent_of`].
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Headers {
    /// A valid, non-empty header block.
    block: Option<Arc<Bytes>>,
}

impl Headers {
    /// Creates empty headers.
    pub const fn new() -> Self {
        Self { block: None }
    }

    /// Like [`Headers::insert`], for chaining.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.insert(name, value);
        self
    }

    /// Sets a header, replacing its previous value.
    pub fn insert(&mut self, name: impl Into<String>, value: impl Into<String>) {
        let name = name.into();
        let value = value.into();
        let block = header_block::encode(self.iter().chain([(name.as_str(), value.as_str())]));
        *self = Self::from_block(block);
    }

    /// Returns the value of a header.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(candidate, _)| *candidate == name).map(|(_, value)| value)
    }

    /// Returns the names and values, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.block.iter().flat_map(|block| header_block::entries(block))
    }

    /// Returns whether there are no headers.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.block.is_none()
    }

    /// Makes the sender's span the parent of `span`, which must not have been entered yet.
    ///
    /// Does nothing without a valid [trace context](Self#trace-context), or without the cargo feature
    /// `opentelemetry`.
    pub fn set_parent_of(&self, span: &tracing::Span) {
        #[cfg(feature = "opentelemetry")]
        super::trace_context::set_parent(span, self);
        #[cfg(not(feature = "opentelemetry"))]
        let _ = span;
    }

    /// Adds the trace context of the current span, if it has one.
    #[inline]
    pub(crate) fn with_trace_context(&self) -> Cow<'_, Self> {
        #[cfg(feature = "opentelemetry")]
        if let Some(headers) = super::trace_context::inject(self) {
            return Cow::Owned(headers);
        }
        Cow::Borrowed(self)
    }

    /// Returns the header block, which is empty if there are no headers.
    #[inline]
    pub(crate) fn encode(&self) -> Bytes {
        self.block.as_deref().cloned().unwrap_or_default()
    }

    /// Copies a header block. Returns `None` if it is malformed.
    #[inline]
    pub(crate) fn decode(block: &[u8]) -> Option<Self> {
        if block.is_empty() {
            return Some(Self::new());
        }
        header_block::is_valid(block).then(|| Self::from_block(block.to_vec()))
    }

    fn from_block(block: Vec<u8>) -> Self {
        if block.is_empty() {
            return Self::new();
        }
        Self { block: Some(Arc::new(block.into())) }
    }
}

impl<N: Into<String>, V: Into<String>> FromIterator<(N, V)> for Headers {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(pairs: I) -> Self {
        let owned: Vec<(String, String)> =
            pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        let borrowed = owned.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        Self::from_block(header_block::encode(borrowed))
    }
}

impl fmt::Debug for Headers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_value_wins_and_order_is_irrelevant() {
        let headers = Headers::new().with("b", "0").with("a", "1").with("b", "2");
        assert_eq!(headers, Headers::from_iter([("a", "1"), ("b", "2")]));
        assert_eq!(headers.get("b"), Some("2"));
        assert_eq!(headers.get("B"), None);
        assert_eq!(Headers::decode(&headers.encode()), Some(headers));
        assert_eq!(Headers::decode(b"malformed"), None);
    }

    #[test]
    fn empty_headers_take_one_pointer_and_no_bytes() {
        assert_eq!(size_of::<Headers>(), size_of::<usize>());
        assert!(Headers::new().with_trace_context().encode().is_empty());
        assert!(Headers::new().iter().collect::<Headers>().is_empty());
    }
}
