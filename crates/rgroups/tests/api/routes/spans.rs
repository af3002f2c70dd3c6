//! The `tracing` span of an RPC handler.

use super::pair;
use crate::simulated::{ms, simulate};
use crate::warnings;
use rgroups::rpc::Method;
use std::cell::RefCell;
use std::fmt::Debug;
use tokio::time::sleep;
use tracing::field::Field;
use tracing::{Event, Level, Metadata, span};

thread_local! {
    /// The fields of each `rpc` span. A span's id is its index plus one.
    static SPANS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    /// The fields of the spans that are currently entered.
    static ENTERED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

struct SpanRecorder;

impl tracing::Subscriber for SpanRecorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.name() == "rpc" && *metadata.level() == Level::INFO
    }

    fn new_span(&self, span: &span::Attributes<'_>) -> span::Id {
        let mut fields = String::new();
        span.record(&mut |field: &Field, value: &dyn Debug| {
            fields += &format!("{field}={value:?} ").replace('"', "");
        });
        SPANS.with_borrow_mut(|spans| {
            spans.push(fields);
            span::Id::from_u64(spans.len() as u64)
        })
    }

    fn enter(&self, id: &span::Id) {
        let fields = SPANS.with_borrow(|spans| spans[id.into_u64() as usize - 1].clone());
        ENTERED.with_borrow_mut(|entered| entered.push(fields));
    }

    fn exit(&self, _: &span::Id) {
        ENTERED.with_borrow_mut(|entered| entered.pop());
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn event(&self, _: &Event<'_>) {}
}

#[test]
fn handler_runs_in_a_span_that_names_the_method_and_the_caller() {
    const TRACED: Method<(), String> = Method::new("traced");
    // With only one subscriber, `tracing` caches the interest of whichever thread reaches a span
    // first. The global subscriber is the second.
    warnings::start_recording();
    let traced = |_, ()| async {
        sleep(ms(1)).await;
        Ok(ENTERED.with_borrow(|entered| entered.concat()))
    };
    let _guard = tracing::subscriber::set_default(SpanRecorder);
    simulate(async |net| {
        let [a, b] = pair(&net, |builder| builder.serve(TRACED, traced)).await;
        let fields = a.call(b.address(), TRACED, &()).await.unwrap();
        assert!(fields.contains("method=traced") && fields.contains("caller="), "{fields}");
    });
}
