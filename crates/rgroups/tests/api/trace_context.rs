//! The cargo feature `opentelemetry`.

use crate::simulated::{simulate, start};
use opentelemetry::trace::{TraceContextExt, TraceId, TracerProvider};
use opentelemetry_sdk::trace::SdkTracerProvider;
use rgroups::Headers;
use rgroups::rpc::Method;
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, Instrument, Span, info_span};
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::layer::SubscriberExt;

const TRACE_ID: Method<(), String> = Method::new("trace id");

fn trace_id(span: &Span) -> String {
    span.context().span().span_context().trace_id().to_string()
}

#[test]
fn trace_id_crosses_a_call_and_a_topic() {
    // With a single dispatcher, `tracing` would let a concurrent test disable a shared callsite.
    let _second = Dispatch::new(NoSubscriber::new());
    let provider = SdkTracerProvider::builder().build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
    let _default = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
    simulate(async |net| {
        let (_, [a, b]) = start(&net, |builder| {
            builder.serve(TRACE_ID, |_, ()| async { Ok(trace_id(&Span::current())) })
        })
        .await;
        let request = info_span!("request");
        let expected = trace_id(&request);
        assert_ne!(expected, TraceId::INVALID.to_string());

        let traced = a.call(b.address(), TRACE_ID, &()).instrument(request.clone());
        assert_eq!(traced.await.unwrap(), expected);
        assert_ne!(a.call(b.address(), TRACE_ID, &()).await.unwrap(), expected);

        let mut subscription = b.topic::<u8>("t").subscribe().await;
        let topic = a.topic::<u8>("t").with_headers(Headers::new().with("tenant", "acme"));
        async { topic.publish(&1).await.unwrap() }.instrument(request).await;
        let message = subscription.next().await.unwrap().into_message().unwrap();
        let consumer = info_span!("consumer");
        message.headers.set_parent_of(&consumer);
        assert_eq!(trace_id(&consumer), expected);
        assert_eq!(message.headers.get("tenant"), Some("acme"));
    });
}
