//! Carries the W3C trace context of a span in [`Headers`].

use opentelemetry::Context;
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator};
use opentelemetry::trace::TraceContextExt;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

use super::headers::Headers;

/// Keeps OpenTelemetry's traits out of the public API.
struct Carrier(Headers);

impl Injector for Carrier {
    fn set(&mut self, name: &str, value: String) {
        // An empty `tracestate` is needed only to replace that of another trace.
        if !value.is_empty() || self.0.get(name).is_some() {
            self.0.insert(name, value);
        }
    }
}

impl Extractor for Carrier {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)
    }

    fn keys(&self) -> Vec<&str> {
        self.0.iter().map(|(name, _)| name).collect()
    }
}

/// Returns `headers` with the context of the current span, or `None` if there is no span.
pub(super) fn inject(headers: &Headers) -> Option<Headers> {
    let span = Span::current();
    if span.is_disabled() {
        return None;
    }
    let mut carrier = Carrier(headers.clone());
    TraceContextPropagator::new().inject_context(&span.context(), &mut carrier);
    Some(carrier.0)
}

pub(super) fn set_parent(span: &Span, headers: &Headers) {
    if headers.is_empty() || span.is_disabled() {
        return;
    }
    let carrier = Carrier(headers.clone());
    let parent = TraceContextPropagator::new().extract_with_context(&Context::new(), &carrier);
    if parent.span().span_context().is_valid() {
        // This fails if the span has started or there is no OpenTelemetry layer.
        let _ = span.set_parent(parent);
    }
}
