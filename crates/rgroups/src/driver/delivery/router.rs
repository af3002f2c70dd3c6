//! Passes delivered messages to the queues of their routes.

use super::item::{Item, shareable_parts, singles, slice};
use super::queue::{SharedQueue, has_exempt};
use super::share::JointReceipt;
use crate::Address;
use crate::copier::COPY_BELOW;
use crate::driver::shared::Shared;
use crate::log::log;
use crate::streamable::Class;
use crate::types::gap::Gap;
use crate::types::stats::Stats;
use bytes::{Bytes, BytesMut};
use rgroups_core::node::send_cost;
use rgroups_core::types::capabilities::is_rgroups;
use rgroups_core::types::route::{frame_of, named_route};
use rgroups_core::wire::route::{Route, RouteControl, RouteFrame, RouteKind, same_route_len};
use rgroups_core::wire::{Body, ProtId};
use rgroups_core::{Consumed, Disposition, Message, MessageBatch, MessageList, Time, Uuid, VecMap};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

/// The minimum interval of warnings about discarded calls, and about each skipped class.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of classes that are named in one [`WARNING_INTERVAL`].
const MAX_SKIPPED_CLASSES: usize = 16;

/// The driver's end of the delivery path.
#[derive(Debug)]
pub(crate) struct Router {
    shared: Arc<Shared>,
    /// Whether this member's own raw multicasts are discarded.
    discard_own: bool,
    /// Whether the messages of other members are dropped. An excluded member may still overhear IP
    /// multicasts, which no longer wait for its credit.
    pub(crate) drops_others: bool,
    /// The raw messages and events of this turn, which are queued together at its end.
    pub(crate) events: Vec<Item>,
    /// The messages that no reader gets, to be reported to the stack.
    pub(crate) released: Vec<Consumed>,
    /// The control messages of this turn, with their senders.
    pub(crate) controls: Vec<(Uuid, RouteControl)>,
    /// Whether receive buffers have held messages of named routes.
    has_named_routes: bool,
    /// The arrival time and the route of the batch that is being delivered, and the readers to wake
    /// for it.
    now: Time,
    key: Vec<u8>,
    wakers: Vec<Waker>,
    next_warning: Time,
    /// The classes of skipped messages, each with the time of its next warning.
    skipped_classes: VecMap<Class, Time>,
}

impl Router {
    pub(crate) fn new(shared: Arc<Shared>, discard_own: bool) -> Self {
        Self {
            shared,
            discard_own,
            drops_others: false,
            events: Vec::new(),
            released: Vec::new(),
            controls: Vec::new(),
            has_named_routes: false,
            now: Time::ZERO,
            key: Vec::new(),
            wakers: Vec::new(),
            next_warning: Time::ZERO,
            skipped_classes: VecMap::new(),
        }
    }

    pub(crate) fn has_named_routes(&self) -> bool {
        self.has_named_routes
    }

    #[inline]
    pub(crate) fn deliver(&mut self, now: Time, batch: MessageBatch, stats: &mut Stats) {
        self.now = now;
        if self.drops_others && batch.sender() != self.shared.local.0 {
            return self.release(&batch, Disposition::Failed);
        }
        let from = batch.sender();
        let is_routed = match &batch {
            MessageBatch::Run(run) => {
                is_rgroups(from) && run.payloads.iter().any(|p| RouteFrame::has_magic(p))
            }
            MessageBatch::List(list) => {
                if let Some(class) = list.messages.iter().find_map(|m| m.unknown_class()) {
                    self.warn_of_skipped_message(from, class);
                }
                list.messages.iter().any(|m| named_route(from, m).is_some())
            }
        };
        if is_routed { self.split_by_route(batch, stats) } else { self.deliver_raw(batch, stats) }
    }

    fn deliver_raw(&mut self, mut batch: MessageBatch, stats: &mut Stats) {
        let is_own = batch.sender() == self.shared.local.0;
        if self.discard_own && batch.is_multicast() && is_own {
            return self.release(&batch, Disposition::Handled);
        }
        let bytes = batch.payload_bytes();
        stats.msgs_received += batch.len() as u64;
        stats.payload_received += bytes;
        // Other traffic, such as RPC responses, may fill the rest of the buffer.
        let may_wait = !is_own && self.shared.routes.events.route_holds_credit();
        if is_small(&batch, bytes) && (self.has_named_routes || may_wait) {
            copy_out(&mut batch, bytes);
        }
        self.events.push(Item::Messages(batch, None));
    }

    #[inline(never)]
    fn split_by_route(&mut self, batch: MessageBatch, stats: &mut Stats) {
        self.has_named_routes = true;
        match batch {
            MessageBatch::Run(run) if same_route_len(&run.payloads) < run.len() => {
                for part in run.split_by_route() {
                    self.deliver_route(MessageBatch::Run(part), stats);
                }
            }
            MessageBatch::List(MessageList { from, multicast, messages }) if messages.len() > 1 => {
                let mut rest = messages.into_iter();
                while let Some(first) = rest.as_slice().first() {
                    let route = (named_route(from, first), is_echoed(from, first));
                    let is_same =
                        |m: &&Message| (named_route(from, m), is_echoed(from, m)) == route;
                    let count = rest.as_slice().iter().take_while(is_same).count();
                    let messages = rest.by_ref().take(count).collect();
                    let list = MessageList { from, multicast, messages };
                    self.deliver_route(MessageBatch::List(list), stats);
                }
            }
            batch => self.deliver_route(batch, stats),
        }
    }

    /// Delivers messages that have one route.
    fn deliver_route(&mut self, batch: MessageBatch, stats: &mut Stats) {
        let from = batch.sender();
        let (key, echo) = match &batch {
            MessageBatch::Run(run) => match RouteFrame::read(&run.payloads[0]) {
                Some(frame) => (Some(frame.route.into()), frame.echo),
                None => (None, true),
            },
            MessageBatch::List(list) => {
                (named_route(from, &list.messages[0]), is_echoed(from, &list.messages[0]))
            }
        };
        let Some(key) = key else { return self.deliver_raw(batch, stats) };
        self.key.clear();
        self.key.extend_from_slice(&key);
        match RouteKind::of(&self.key) {
            // Readers unframe the messages of a list only.
            Some(RouteKind::Raw) => self.deliver_raw(MessageBatch::List(batch.into_list()), stats),
            Some(RouteKind::Control) => self.receive_controls(batch),
            _ if !echo && from == self.shared.local.0 => {
                self.release(&batch, Disposition::NotSubscribed);
            }
            Some(RouteKind::Method)
                if batch.is_multicast() && self.shared.local.is_administrative() =>
            {
                self.release(&batch, Disposition::NotSubscribed);
            }
            // During the drain, such calls were sent before their callers learned of it, and still run.
            Some(RouteKind::Method)
                if self.shared.work.is_draining() && !self.shared.commands.is_open() =>
            {
                self.warn_of_discarded_call(from, "this member is shutting down");
                self.release(&batch, Disposition::Failed);
            }
            _ => self.deliver_to_readers(batch, stats),
        }
    }

    fn deliver_to_readers(&mut self, mut batch: MessageBatch, stats: &mut Stats) {
        let table = self.shared.routes.lock();
        let queues = table.queues_of(&self.key);
        if queues.is_empty() {
            drop(queues);
            drop(table);
            if RouteKind::of(&self.key) == Some(RouteKind::Method) {
                self.warn_of_discarded_call(batch.sender(), "it has no handler");
            }
            return self.release(&batch, Disposition::NotSubscribed);
        }
        let bytes = batch.payload_bytes();
        stats.msgs_received += batch.len() as u64;
        stats.payload_received += bytes;
        if is_small(&batch, bytes) {
            copy_out(&mut batch, bytes);
        }
        match queues[..] {
            [only] => only.deliver(self.now, batch, None, &mut self.wakers),
            _ => deliver_jointly(&self.shared, &queues, self.now, batch, &mut self.wakers),
        }
        drop(queues);
        drop(table);
        self.wakers.drain(..).for_each(Waker::wake);
    }

    fn receive_controls(&mut self, batch: MessageBatch) {
        self.release(&batch, Disposition::Handled);
        let MessageList { from, messages, .. } = batch.into_list();
        for message in &messages {
            match frame_of(from, message).and_then(|frame| RouteControl::read(frame.body)) {
                Some(control) => self.controls.push((from, control)),
                None => self.shared.routes.report_gap(&Gap::Dropped { from: Address(from) }),
            }
        }
    }

    fn release(&mut self, batch: &MessageBatch, disposition: Disposition) {
        self.released.extend(batch.consumed().into_iter().map(|c| Consumed { disposition, ..c }));
    }

    #[cold]
    fn warn_of_skipped_message(&mut self, from: Uuid, class: Class) {
        let now = self.shared.clock.now();
        let warned = &mut self.skipped_classes;
        warned.retain(|_, next_warning| now < *next_warning);
        if warned.len() < MAX_SKIPPED_CLASSES && !warned.contains_key(&class) {
            log!(warn, self.shared, code = "RG0451";
                "skipping messages of {}: {class} has no decoder", self.shared.label(Address(from))
            );
            warned.insert(class, now + WARNING_INTERVAL);
        }
    }

    #[cold]
    fn warn_of_discarded_call(&mut self, from: Uuid, why: &str) {
        let now = self.shared.clock.now();
        if now >= self.next_warning {
            self.next_warning = now + WARNING_INTERVAL;
            log!(warn, self.shared, code = "RG0448";
                "discarded a one-way call of {} to {}: {why}",
                self.shared.label(Address(from)), Route::from(self.key.clone())
            );
        }
    }
}

/// Delivers messages to several queues. They are consumed once the readers of all have finished.
#[inline(never)]
fn deliver_jointly(
    shared: &Arc<Shared>,
    queues: &[&SharedQueue],
    now: Time,
    batch: MessageBatch,
    wakers: &mut Vec<Waker>,
) {
    let parts = if has_exempt(&batch) {
        singles(batch).collect()
    } else {
        shareable_parts(batch, shared.inbox_limits.report_threshold)
    };
    for part in parts {
        let joint = JointReceipt::of(shared, &part);
        for queue in queues {
            queue.deliver(now, slice(&part, 0..part.len()), Some(&joint), wakers);
        }
    }
}

fn is_echoed(from: Uuid, message: &Message) -> bool {
    frame_of(from, message).is_none_or(|frame| frame.echo)
}

/// Returns whether a batch with `bytes` bytes of payload may cost less than [`COPY_BELOW`].
fn is_small(batch: &MessageBatch, bytes: u64) -> bool {
    bytes.max(batch.len() as u64 * send_cost(0)) < COPY_BELOW
}

/// Moves the payloads, which have `bytes` bytes in total, to a buffer of their own.
fn copy_out(batch: &mut MessageBatch, bytes: u64) {
    match batch {
        MessageBatch::Run(run) if run.len() == 1 => {
            run.payloads[0] = Bytes::copy_from_slice(&run.payloads[0]);
        }
        MessageBatch::Run(run) => {
            let mut copies = BytesMut::with_capacity(bytes as usize);
            run.payloads.iter().for_each(|payload| copies.extend_from_slice(payload));
            let mut copies = copies.freeze();
            run.payloads.iter_mut().for_each(|payload| *payload = copies.split_to(payload.len()));
        }
        MessageBatch::List(list) => {
            list.messages.shrink_to_fit();
            for message in &mut list.messages {
                // The cluster name in this header points into the buffer too.
                message.headers.remove(ProtId::TP);
                if let Body::Bytes(Some(payload)) = &mut message.body {
                    *payload = Bytes::copy_from_slice(payload);
                }
            }
        }
    }
}
