//! Tests of reliable unicast between minimal stacks.

use super::*;
use crate::testing::test_stack::{TestStack, exchange, id, pass_time, view};
use crate::{DropReason, Trace};
use alloc::boxed::Box;
use alloc::string::{String, ToString};

mod capacity;
mod connections;
mod loss;
mod order;
mod probes;

const MS: Duration = Duration::from_millis(1);
/// The default `xmit_interval`.
const ROUND: Duration = Duration::from_millis(500);

/// Returns a stack that has not installed a view.
fn non_member(me: u64) -> TestStack {
    let layer = ReliableUnicast::new(Unicast3Config::default());
    TestStack::new(me, [Box::new(layer) as Box<dyn Protocol>].into())
}

fn group(all: &[u64]) -> Vec<TestStack> {
    let v = view(1, all);
    let member = |m: &u64| {
        let mut s = non_member(*m);
        s.install(Arc::clone(&v));
        s
    };
    all.iter().map(member).collect()
}

/// Builds a unicast with a text payload.
fn text(to: u64, s: &str) -> wire::Message {
    wire::Message::unicast(id(to), Body::bytes(String::from(s).into_bytes()))
}

/// Adds a UNICAST3 data header to a message.
fn data(m: wire::Message, seqno: i64, conn_id: i16, first: bool) -> wire::Message {
    let header = UnicastHeader::Data { seqno, conn_id, first };
    m.with_header(ProtId::UNICAST3, Header::Unicast(header))
}

fn delivered_texts(s: &mut TestStack) -> Vec<String> {
    s.delivered().into_iter().map(|(_, b)| String::from_utf8_lossy(&b).into_owned()).collect()
}

fn unicast(m: &wire::Message) -> Option<UnicastHeader> {
    match m.headers.get(ProtId::UNICAST3) {
        Some(Header::Unicast(h)) => Some(*h),
        _ => None,
    }
}

/// Returns the sequence number of a data message.
fn seqno_of(m: &wire::Message) -> Option<i64> {
    match unicast(m) {
        Some(UnicastHeader::Data { seqno, .. }) => Some(seqno),
        _ => None,
    }
}

fn is_ack(m: &wire::Message) -> bool {
    matches!(unicast(m), Some(UnicastHeader::Ack { .. }))
}

fn gauge(s: &TestStack, name: &str) -> u64 {
    let mut found = None;
    s.stack.inspect(&mut |_, n, v| {
        if n == name {
            found = Some(v);
        }
    });
    found.expect("the gauge exists")
}

/// Returns a filter that drops the first `n` messages that match `predicate`.
fn lose_first(
    mut n: u32,
    predicate: impl Fn(&wire::Message) -> bool,
) -> impl FnMut(Uuid, Uuid, &wire::Message) -> bool {
    move |_, _, m| {
        let lost = n > 0 && predicate(m);
        n -= u32::from(lost);
        lost
    }
}

/// Advances time by `d` and returns the number of messages exchanged.
fn traffic(g: &mut [TestStack], d: Duration) -> u32 {
    let mut seen = 0;
    pass_time(g, d, |_, _, _| {
        seen += 1;
        false
    });
    seen
}

/// Sends a message from `s` to `to` and returns its connection id.
fn conn_of_next(s: &mut TestStack, to: u64) -> i16 {
    s.sent();
    s.send(text(to, "?"), None);
    let sent = s.sent();
    match unicast(&sent[0]) {
        Some(UnicastHeader::Data { conn_id, .. }) => conn_id,
        _ => panic!("the sent unicast has no data header"),
    }
}

/// Builds an empty unicast with `header`.
fn control(id: ProtId, to: Uuid, flags: Flags, header: UnicastHeader) -> wire::Message {
    wire::Message::unicast(to, Body::Empty)
        .with_flags(flags)
        .with_header(id, Header::Unicast(header))
}
