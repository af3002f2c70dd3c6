//! Applies [`Protocol::on_payload`] to messages, batches and message runs alike.
//!
//! Dropping a received payload consumes its [receipt](crate::Receipt), so that the sender regains
//! the credit.

use crate::types::message_run::Order;
use crate::wire::Body;
use crate::{
    Batch, Cx, Dir, Flow, Message, MessageRun, Pool, Protocol, RunFlow, SendRefusal, Uuid,
};
use alloc::vec::Vec;

fn visit(layer: &mut dyn Protocol, dir: Dir, src: Uuid, m: &mut Message, cx: &mut Cx<'_>) -> Flow {
    match &mut m.body {
        Body::Bytes(Some(payload)) => layer.on_payload(dir, src, payload, cx),
        _ => Flow::Pass,
    }
}

#[inline(never)]
pub(super) fn down(layer: &mut dyn Protocol, m: &mut Message, cx: &mut Cx<'_>) -> Flow {
    let flow = visit(layer, Dir::Down, cx.local(), m, cx);
    if flow == Flow::Stop {
        cx.discard(m, SendRefusal::Dropped);
    }
    flow
}

pub(super) fn up(layer: &mut dyn Protocol, batch: &mut Batch, cx: &mut Cx<'_>) {
    let src = batch.src;
    cx.retain(batch, |m, cx| visit(layer, Dir::Up, src, m, cx) == Flow::Pass);
}

/// A payload that the layer dropped or resized.
struct Changed {
    index: usize,
    original_len: usize,
    flow: Flow,
}

/// Visits the payloads of a run. If the result is no longer a valid run, its messages are emitted
/// individually and `run` is left empty.
pub(super) fn run(
    layer: &mut dyn Protocol,
    dir: Dir,
    run: &mut MessageRun,
    cx: &mut Cx<'_>,
) -> RunFlow {
    if run.order == Order::Wrapped {
        // SEQUENCER's header for each of these messages is read from its payload when the run is
        // split. Split the run first, so that the layer cannot modify a payload before that.
        return RunFlow::Split;
    }
    let (src, mut changes) = (run.src, Vec::new());
    for (index, payload) in run.payloads.iter_mut().enumerate() {
        let original_len = payload.len();
        let flow = layer.on_payload(dir, src, payload, cx);
        if flow == Flow::Stop || payload.len() != original_len {
            changes.push(Changed { index, original_len, flow });
        }
    }
    // The run stays valid only if no message was dropped, no payload became empty, and no credit is
    // owed for a resized payload. A run computes the credit to return from its payload lengths, so
    // resizing would change the amount.
    let is_intact = |c: &Changed| {
        c.flow == Flow::Pass
            && run.account.pool == Pool::Exempt
            && !run.payloads[c.index].is_empty()
    };
    if !changes.iter().all(is_intact) {
        split(dir, run, changes, cx);
    }
    RunFlow::Pass
}

/// Emits the messages of a run individually, with tombstones for those that the layer dropped.
#[cold]
fn split(dir: Dir, run: &mut MessageRun, changes: Vec<Changed>, cx: &mut Cx<'_>) {
    let whole = MessageRun { payloads: core::mem::take(&mut run.payloads), ..*run };
    let mut changes = changes.into_iter().peekable();
    let mut batch = Batch::new(run.src, run.is_multicast(), false);
    for (index, mut m) in whole.into_messages().enumerate() {
        if let Some(change) = changes.next_if(|c| c.index == index) {
            m.receipt = run.account.receipt_for(change.original_len);
            if change.flow == Flow::Stop && dir == Dir::Down {
                cx.mark_dropped(run.src, m.receipt);
                continue;
            }
            if change.flow == Flow::Stop && !cx.drop_received(run.src, &mut m) {
                continue;
            }
        }
        match dir {
            Dir::Down => cx.send_down(m),
            Dir::Up => {
                m.src = Some(run.src.into());
                batch.push(m);
            }
        }
    }
    cx.deliver_up(batch);
}
