//! Tests that all members deliver each message once and in the same order, even if the sequencer
//! changes.

mod changes;
mod credits;
mod foreign;
mod order;

use super::*;
use crate::View;
use crate::testing::cluster::rgroups_uuid;
use crate::testing::test_stack::{TestStack, exchange};
use crate::wire::{Body, Message as Wire};
use alloc::boxed::Box;
use alloc::string::String;

/// Creates a member whose only protocol is SEQUENCER.
fn member(n: u64, local: Uuid) -> TestStack {
    let sequencer = Sequencer::new(SequencerConfig::default());
    let probe = crate::testing::test_stack::Probe(Arc::default());
    TestStack::without_top_probe(
        n,
        local,
        [Box::new(sequencer) as Box<dyn Protocol>, Box::new(probe)].into(),
    )
}

/// Creates rgroups members 1 to `n` in one view.
fn group(n: u64) -> Vec<TestStack> {
    let mut all: Vec<TestStack> = (1..=n).map(|i| member(i, rgroups_uuid(i))).collect();
    let members: Vec<u64> = (1..=n).collect();
    for m in &mut all {
        m.install(view(1, &members));
    }
    all
}

fn view(n: u64, members: &[u64]) -> Arc<View> {
    let m: Vec<Uuid> = members.iter().map(|m| rgroups_uuid(*m)).collect();
    Arc::new(View::new(n, m[0], m))
}

/// Multicasts `text` from `m`.
fn multicast_text(m: &mut TestStack, text: &'static str) {
    m.send(Wire::multicast(Body::bytes(text.as_bytes())), None);
}

/// Returns the sender and text of the messages delivered since the last call.
fn delivered(m: &mut TestStack) -> Vec<(u64, String)> {
    let text = |b: bytes::Bytes| String::from_utf8_lossy(&b).into_owned();
    m.delivered().into_iter().map(|(from, b)| (from.msb >> 32 & 0xffff, text(b))).collect()
}

fn texts(m: &mut TestStack) -> Vec<String> {
    delivered(m).into_iter().map(|(_, t)| t).collect()
}

fn header(m: &Wire) -> (SequencerKind, i64, bool) {
    match m.headers.get(ProtId::SEQUENCER) {
        Some(Header::Sequencer(h)) => (h.kind, h.seqno, h.flush_ack),
        other => panic!("missing SEQUENCER header: {other:?}"),
    }
}

fn gauge(m: &TestStack, name: &str) -> u64 {
    let mut found = None;
    m.stack.inspect(&mut |layer, n, value| {
        if layer == "SEQUENCER" && n == name {
            found = Some(value);
        }
    });
    found.expect("the gauge exists")
}

/// A loss filter that drops nothing.
fn no_loss(_: Uuid, _: Uuid, _: &Wire) -> bool {
    false
}
