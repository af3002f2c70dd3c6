//! A log sink that panics or blocks does not affect a member.

mod common;

use common::{Kind, cluster, config, message};
use rgroups::{Message, block_on};
use std::sync::atomic::{AtomicU32, Ordering};
use tracing::span;

static EVENTS: AtomicU32 = AtomicU32::new(0);

/// Panics on the first event, and blocks indefinitely on the second.
struct BrokenSink;

impl tracing::Subscriber for BrokenSink {
    fn enabled(&self, _: &tracing::Metadata<'_>) -> bool {
        true
    }

    fn event(&self, _: &tracing::Event<'_>) {
        assert!(EVENTS.fetch_add(1, Ordering::Relaxed) > 0, "the sink is closed");
        loop {
            std::thread::park();
        }
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[test]
fn members_join_send_and_leave_with_a_broken_sink() {
    tracing::subscriber::set_global_default(BrokenSink).expect("the only subscriber");
    let mut members = cluster(&config(Kind::InProcess), 3);
    block_on(members[0].ch.send(Message::multicast("hello"))).expect("sent");
    assert_eq!(message(&mut members[2]).text(), Some("hello"));
    for member in members {
        block_on(member.ch.close()).expect("leaves");
    }
    // The log thread may still be printing the backtrace of the panic.
    let deadline = std::time::Instant::now() + common::TIMEOUT;
    while EVENTS.load(Ordering::Relaxed) < 2 && std::time::Instant::now() < deadline {
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    assert_eq!(EVENTS.load(Ordering::Relaxed), 2, "the sink panicked, then blocked");
}
