//! Reassembles fragmented messages. Memory grows with the bytes received, never with the size that
//! a header announces.
//!
//! A message whose last fragment was sent before its sender knew of this member may never be
//! completed. Its last fragment has the highest sequence number, so it is discarded once the
//! reliable layer has delivered everything up to that fragment. A message whose remaining fragments
//! will never arrive is discarded once the receiver skips part of the multicast stream or
//! connection that carried it, or replaces it. For a totally ordered message, that
//! is the stream of the [sequencer].
//!
//! The [credit] for a fragment is withheld while the application has not consumed an earlier
//! complete message, which bounds memory.
//!
//! [credit]: crate::protocols::flow
//! [sequencer]: crate::protocols::sequencer

use crate::protocols::reliable::{connection_id, copy_seqno_headers, sequence_number};
use crate::stack::query::StreamPosition;
use crate::stack::tombstone;
use crate::types::capabilities;
use crate::types::message::is_rpc_request;
use crate::types::route::named_route;
use crate::wire::header::FragHeader;
use crate::wire::{Body, Flags};
use crate::{
    Consumed, Disposition, DropReason, Message, MessageRun, Pool, Time, Uuid, VecMap, wire,
};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;

/// Maximum number of incomplete messages per sender. A well-behaved sender has only a few.
const MAX_INCOMPLETE: usize = 1024;

/// Maximum number of out-of-band messages, of all senders, whose last fragment is tracked.
const MAX_LAST_FRAGMENTS: usize = 1 << 16;

/// Maximum number of incomplete unreliable messages per sender. Their fragments may never arrive,
/// so only the latest are kept.
const MAX_UNRELIABLE: usize = 16;

/// The pair (multicast, out of band), which selects one of a sender's message streams.
pub(super) type StreamKind = (bool, bool);

/// All messages in reassembly.
#[derive(Debug, Default)]
pub(super) struct Assembler {
    senders: VecMap<Uuid, Sender>,
    /// The last serial assigned. A serial identifies a message locally, until it is consumed.
    next_serial: u32,
    /// Out-of-band messages whose last fragment has arrived, by sender and id. Earlier fragments,
    /// or repeated ones, may still follow.
    last_fragments: BTreeMap<(Uuid, i64), LastFragment>,
    /// Whether an unreliable message may be incomplete.
    pub(super) has_unreliable: bool,
    /// Whether other members may have installed a merged view that this member has not.
    pub(super) merge_imminent: bool,
    /// The reassembled multicasts that SEQUENCER, above this layer, may still hold.
    ordered: Vec<OrderedSpan>,
    /// The credit that has been freed, and that the layer must return.
    pub(super) freed: Vec<Consumed>,
}

/// The seqnos of the first and last fragment of a message in the sequencer's stream.
#[derive(Clone, Copy, Debug)]
struct OrderedSpan {
    sequencer: Uuid,
    first: i64,
    last: i64,
}

/// The position of a message's last fragment in its sender's multicasts or unicasts.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastFragment {
    pub(super) multicast: bool,
    pub(super) seqno: i64,
}

/// The stream or connection through which the latest fragment of a message arrived. The remaining
/// fragments must arrive the same way, so the message is discarded if this route is interrupted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    pub(super) position: StreamPosition,
    /// The sequencer, if the fragment was totally ordered.
    pub(super) sequencer: Option<Uuid>,
}

impl Route {
    /// Returns the route of fragment `m`. Returns `None` if it has no sequence number, or if its
    /// sender is a JGroups member that may send the remaining fragments through another sequencer
    /// or connection.
    fn of(src: Uuid, m: &Message) -> Option<Self> {
        let sequencer = m.ordered.as_ref().map(|o| o.by);
        let position = match m.numbered(src) {
            Some((of, seqno)) => StreamPosition::Multicast { of, seqno },
            None => StreamPosition::Unicast { of: src, conn_id: connection_id(m)? },
        };
        let fixed = sequencer.is_none() && matches!(position, StreamPosition::Multicast { .. });
        (fixed || capabilities::is_rgroups(src)).then_some(Self { position, sequencer })
    }

    /// Returns whether this position is earlier in the same multicast stream than `other`.
    /// Out-of-band fragments can arrive after later ones.
    fn precedes(&self, other: &Self) -> bool {
        use StreamPosition::Multicast;
        match (self.position, other.position) {
            (Multicast { of: a, seqno: m }, Multicast { of: b, seqno: n }) => {
                a == b && m.wrapping_sub(n) < 0
            }
            _ => false,
        }
    }
}

/// The reassembly state for one sender.
#[derive(Debug, Default)]
struct Sender {
    /// The incomplete messages, by id.
    incomplete: BTreeMap<i64, Assembly>,
    /// The ids of the latest unreliable messages, oldest first.
    unreliable: VecDeque<i64>,
    /// Flow-controlled messages in the order of their first fragments. Each stays until the
    /// application has consumed it.
    slots: VecMap<StreamKind, VecDeque<CreditSlot>>,
}

/// A flow-controlled large message, from its first fragment until it is consumed. The order of the
/// slots determines which messages are behind an unconsumed one and have their credit withheld.
#[derive(Debug)]
struct CreditSlot {
    serial: u32,
    /// The announced size of the message, in bytes.
    size: u64,
    state: SlotState,
    /// The credit withheld for fragments that arrived behind an unconsumed message.
    withheld: Vec<Consumed>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SlotState {
    Incomplete,
    /// The message waits for the reader of raw messages.
    Raw,
    /// The message waits for the readers of a named route, or for an RPC handler.
    Routed,
}

/// The size in bytes above which a message may not fit the credit that a blocked route leaves.
const OVERSIZE: u64 = 400_000;
/// The size in bytes above which the repetition of a multicast's fragments defers joins.
pub(crate) const LARGE_REPETITION: u64 = 400_000;

impl CreditSlot {
    /// Returns whether this message withholds the credit of a later one. An oversize message could
    /// never complete without its credit, so smaller messages of a named route let it pass.
    fn holds_up(&self, later: &CreditSlot) -> bool {
        match self.state {
            SlotState::Incomplete => false,
            SlotState::Raw => true,
            SlotState::Routed => self.size > OVERSIZE || later.size <= OVERSIZE,
        }
    }
}

/// A message in reassembly.
#[derive(Debug, Default)]
struct Assembly {
    class: StreamKind,
    serial: u32,
    /// Whether a flow-controlled fragment has arrived. Repeated fragments are exempt.
    is_charged: bool,
    /// Whether a lower layer has dropped a fragment, which makes the message a [`tombstone`].
    is_dropped: bool,
    /// The announced number of fragments.
    total: i32,
    /// The first fragment without its payload. It provides the message's headers, flags and type.
    first: Option<wire::Message>,
    /// The multicast stream and seqno of the latest copy of the first fragment. Every member that
    /// receives that copy can reassemble the message.
    first_seqno: Option<(Uuid, i64)>,
    /// The last fragment without its payload, if it overtook others. The message takes its seqno.
    last: Option<Box<wire::Message>>,
    /// The index of the first missing fragment. All earlier ones are in `assembled`.
    next: i32,
    assembled: Vec<u8>,
    /// Fragments above a gap.
    out_of_order: BTreeMap<i32, Bytes>,
    out_of_order_bytes: u64,
    /// Whether the latest fragment may have been sent in a merged view that is not installed here
    /// yet.
    precedes_merge: bool,
    route: Option<Route>,
    /// When a fragment of this large multicast last arrived a second time.
    repeated_at: Option<Time>,
    /// Whether this unreliable message has got no fragment since the last check for expiry.
    is_stalled: bool,
}

impl Assembler {
    /// Adds the fragments of `run` that continue a message in order and do not complete it. Returns their
    /// number. The caller passes the others to [`Assembler::add`].
    pub(super) fn add_run(&mut self, run: &MessageRun) -> usize {
        let (Some(first), Some(dest)) = (run.fragment, run.dest) else { return 0 };
        let header = first.header();
        let sender = self.senders.get_mut(&run.src);
        let Some(assembly) = sender.and_then(|s| s.incomplete.get_mut(&header.id)) else {
            return 0;
        };
        let is_same_connection = assembly.route.is_some_and(|route| {
            matches!(route.position, StreamPosition::Unicast { conn_id, .. } if conn_id == dest.conn_id)
        });
        let is_next = (assembly.next, assembly.total) == (header.frag, header.total);
        if !is_next
            || !is_same_connection
            || assembly.class != (false, false)
            || !assembly.out_of_order.is_empty()
        {
            return 0;
        }
        assembly.precedes_merge = self.merge_imminent;
        assembly.reserve(run.cost(0) as usize, run.longest());
        let count = run.len().min(usize::from(first.total - 1 - first.index));
        run.payloads[..count].iter().for_each(|part| assembly.append(part));
        count
    }

    /// Adds a fragment, and returns the message that it completes, if any. `original` is the
    /// unfragmented message if this member sent it. `decode` reads a message that was fragmented in
    /// its encoded form. The caller frees a dropped fragment's credit.
    pub(super) fn add(
        &mut self,
        (src, class): (Uuid, StreamKind),
        f: FragHeader,
        mut m: Message,
        original: Option<&wire::Message>,
        now: Time,
        decode: impl FnOnce(Option<i16>, Bytes) -> Option<wire::Message>,
    ) -> Result<Option<Message>, DropReason> {
        let mut receipt = Consumed::one(src, m.receipt);
        if m.is_tombstone {
            receipt.disposition = Disposition::Failed;
        }
        let part = match &m.body {
            Body::Fragment(part) => Some(part.clone()),
            body => body.as_bytes().cloned(),
        };
        let (Some(part), true) = (part, 0 <= f.frag && f.frag < f.total) else {
            return Err(DropReason::Malformed);
        };
        let sender = self.senders.entry(src).or_default();
        if super::is_cancellation(f, &m) && capabilities::is_rgroups(src) {
            receipt.add_to(&mut self.freed);
            sender.discard(f.id, &mut self.freed);
            return Ok(None);
        }
        let (in_order, is_last) = (arrives_in_order(src, &m), f.frag + 1 == f.total);
        if !sender.incomplete.contains_key(&f.id) {
            if in_order && f.frag > 0 || self.last_fragments.contains_key(&(src, f.id)) {
                return Err(DropReason::Stale);
            }
            if m.has(Flags::NO_RELIABILITY) {
                sender.track_unreliable(f.id, &mut self.freed);
                self.has_unreliable = true;
            }
            if sender.incomplete.len() >= MAX_INCOMPLETE {
                return Err(DropReason::OverLimit);
            }
            self.next_serial = self.next_serial.wrapping_add(1);
            let serial = self.next_serial;
            let assembly = Assembly { class, serial, total: f.total, ..Assembly::default() };
            sender.incomplete.insert(f.id, assembly);
        }
        let Some(assembly) = sender.incomplete.get_mut(&f.id) else {
            unreachable!("the entry was inserted above")
        };
        if assembly.total != f.total || assembly.class != class {
            return Err(DropReason::Malformed);
        }
        assembly.precedes_merge = self.merge_imminent;
        assembly.is_stalled = false;
        let route = Route::of(src, &m).filter(|r| assembly.route.is_none_or(|o| !r.precedes(&o)));
        assembly.route = route.or(assembly.route);
        if f.frag == 0
            && let Some((of, seqno)) = m.numbered(src)
        {
            let in_same_stream = assembly.first_seqno.filter(|(stream, _)| *stream == of);
            assembly.first_seqno = in_same_stream.max(Some((of, seqno)));
        }
        if assembly.has(f.frag) {
            // The first fragment is repeated at every view, before any repetition of the others.
            if class.0 && f.frag > 0 && assembly.bytes() > LARGE_REPETITION {
                assembly.repeated_at = Some(now);
            }
            return Err(DropReason::Duplicate);
        }
        if is_last && in_order && assembly.next < f.frag {
            sender.discard(f.id, &mut self.freed);
            return Err(DropReason::Stale);
        }
        assembly.is_dropped |= m.is_tombstone;
        if let Some(seqno) = sequence_number(&m).filter(|_| is_last && m.has(Flags::OOB))
            && self.last_fragments.len() < MAX_LAST_FRAGMENTS
        {
            self.last_fragments.insert((src, f.id), LastFragment { multicast: class.0, seqno });
        }
        if receipt.pool != Pool::Exempt && !assembly.is_charged {
            assembly.is_charged = true;
            sender.slots.entry(class).or_default().push_back(CreditSlot {
                serial: assembly.serial,
                size: f.total as u64 * part.len() as u64,
                state: SlotState::Incomplete,
                withheld: Vec::new(),
            });
        }
        // The reassembled message takes `NO_FC` from its last fragment. Earlier fragments may have
        // been resent with `NO_FC` added, so only the last one shows whether the sender set the
        // flag.
        let no_fc = m.flags & Flags::NO_FC;
        if f.frag == 0 {
            let mut first = core::mem::take(&mut m.wire);
            first.body = match first.body {
                Body::Nio { direct, .. } => Body::Nio { direct, bytes: None },
                Body::Fragment(_) => Body::Fragment(Bytes::new()),
                _ => Body::Bytes(None),
            };
            assembly.first = Some(first);
        }
        assembly.put(f.frag, if original.is_some() { Bytes::new() } else { part });
        if assembly.next < assembly.total {
            if is_last {
                m.body = Body::Empty;
                assembly.last = Some(Box::new(m.wire));
            }
            let serial = assembly.serial;
            sender.return_or_withhold_credit(class, serial, receipt, &mut self.freed);
            return Ok(None);
        }
        let Some(mut assembly) = sender.incomplete.remove(&f.id) else {
            unreachable!("the entry was accessed above")
        };
        let (serial, last) = (assembly.serial, assembly.last.take());
        let first_seqno = assembly.first_seqno;
        let is_dropped = assembly.is_dropped;
        match assembly.finish(f, original, decode) {
            Some(mut wire) => {
                copy_seqno_headers(&mut wire, last.as_deref().unwrap_or(&m.wire));
                let no_fc = last.map_or(no_fc, |last| last.flags & Flags::NO_FC);
                wire.flags = (wire.flags - Flags::NO_FC) | no_fc;
                // The message inherits the receipt of the fragment that completed it.
                let mut assembled = Message::from(wire);
                assembled.receipt = m.receipt;
                assembled.ordered = m.ordered.take();
                if assembled.headers.get(wire::ProtId::SEQUENCER).is_some()
                    && let Some((sequencer, first)) = first_seqno
                    && let Some((_, last)) = assembled.numbered(src)
                {
                    self.ordered.push(OrderedSpan { sequencer, first, last });
                }
                let is_routed =
                    is_rpc_request(&assembled) || named_route(src, &assembled).is_some();
                let state = if is_routed { SlotState::Routed } else { SlotState::Raw };
                if sender.completed(class, serial, state) {
                    assembled.receipt.reassembled = Some(serial);
                }
                if is_dropped {
                    tombstone::make(src, &mut assembled);
                }
                Ok(Some(assembled))
            }
            None => {
                sender.remove_slot(class, serial, &mut self.freed);
                Err(DropReason::Undecodable)
            }
        }
    }

    /// Records the consumption of a message, and frees the credit withheld behind it.
    #[inline(never)]
    pub(super) fn release(&mut self, from: Uuid, serial: u32) {
        let Some(sender) = self.senders.get_mut(&from) else { return };
        let holds = |q: &VecDeque<CreditSlot>| q.iter().any(|t| t.serial == serial);
        let class = sender.slots.iter().find(|(_, q)| holds(q)).map(|(c, _)| *c);
        if let Some(class) = class {
            sender.remove_slot(class, serial, &mut self.freed);
        }
    }

    /// Forgets the incomplete messages of the senders that `keep` rejects, and frees their
    /// withheld credit.
    pub(super) fn retain(&mut self, keep: impl Fn(Uuid) -> bool) {
        self.senders.retain(|m, sender| {
            let kept = keep(*m);
            if !kept {
                sender.return_all_credit(&mut self.freed);
            }
            kept
        });
        self.last_fragments.retain(|(m, _), _| keep(*m));
        self.ordered.retain(|span| keep(span.sequencer));
    }

    /// Forgets the incomplete messages of senders that `view` reunites with this member,
    /// except those that they may be sending in the merged view.
    /// `is_outdated` tells whether a fragment was ordered for an earlier view.
    pub(super) fn merge(&mut self, view: &crate::ViewChange, is_outdated: impl Fn(Route) -> bool) {
        for (_, sender) in self.senders.iter_mut().filter(|(m, _)| view.reunites(**m)) {
            sender.return_all_credit(&mut self.freed);
            sender.incomplete.retain(|_, assembly| {
                core::mem::take(&mut assembly.precedes_merge)
                    && !assembly.route.is_some_and(&is_outdated)
            });
        }
    }

    /// Discards the unreliable messages that have got no fragment since the last call.
    #[cold]
    pub(super) fn expire_unreliable(&mut self) {
        self.has_unreliable = false;
        for sender in self.senders.values_mut() {
            for id in core::mem::take(&mut sender.unreliable) {
                let Some(assembly) = sender.incomplete.get_mut(&id) else { continue };
                if assembly.is_stalled {
                    sender.discard(id, &mut self.freed);
                } else {
                    assembly.is_stalled = true;
                    sender.unreliable.push_back(id);
                    self.has_unreliable = true;
                }
            }
        }
    }

    /// Discards the out-of-band messages that are still incomplete although everything up to their
    /// last fragment has `arrived`.
    #[cold]
    pub(super) fn discard_uncompletable(&mut self, arrived: impl Fn(Uuid, LastFragment) -> bool) {
        self.last_fragments.retain(|(src, id), last| {
            let over = arrived(*src, *last);
            if let Some(sender) = self.senders.get_mut(src).filter(|_| over) {
                sender.discard(*id, &mut self.freed);
            }
            !over
        });
    }

    /// Discards the incomplete messages whose route is `interrupted`. A sender that has not
    /// finished such a message resends it from its first fragment.
    #[cold]
    pub(super) fn discard_interrupted(&mut self, interrupted: impl Fn(Route) -> bool) {
        for sender in self.senders.values_mut().filter(|s| !s.incomplete.is_empty()) {
            let orphans =
                sender.incomplete.iter().filter(|(_, a)| a.route.is_some_and(&interrupted));
            for id in orphans.map(|(id, _)| *id).collect::<Vec<_>>() {
                sender.discard(id, &mut self.freed);
            }
        }
    }

    /// Forgets the reassembled ordered multicasts, except those that `is_held` accepts by their
    /// sequencer and last seqno.
    pub(super) fn retain_ordered(&mut self, is_held: impl Fn(Uuid, i64) -> bool) {
        self.ordered.retain(|span| is_held(span.sequencer, span.last));
    }

    /// Returns whether no message is in reassembly or held by SEQUENCER.
    pub(super) fn is_idle(&self) -> bool {
        self.last_fragments.is_empty()
            && self.ordered.is_empty()
            && self.senders.values().all(|s| s.incomplete.is_empty())
    }

    /// Returns whether the first fragment of the message that `f` belongs to has not arrived.
    pub(super) fn lacks_first_fragment(&self, src: Uuid, f: FragHeader) -> bool {
        let assembly = self.senders.get(&src).and_then(|sender| sender.incomplete.get(&f.id));
        f.frag > 0 && assembly.is_none_or(|assembly| assembly.first.is_none())
    }

    /// Returns the buffered bytes of one sender's incomplete messages.
    pub(super) fn bytes_of(&self, m: Uuid) -> u64 {
        self.senders.get(&m).map_or(0, |s| s.incomplete.values().map(Assembly::bytes).sum())
    }

    /// Answers [`Query::FragmentRepeatedAt`](crate::Query::FragmentRepeatedAt).
    pub(super) fn repeated_at(&self) -> Option<Time> {
        self.senders.values().flat_map(|s| s.incomplete.values()).map(|a| a.repeated_at).max()?
    }

    /// Returns the buffered bytes of all incomplete messages.
    pub(super) fn bytes(&self) -> u64 {
        self.senders.keys().map(|m| self.bytes_of(*m)).sum()
    }

    /// Returns the lowest first seqno in each stream, among the incomplete multicasts and the
    /// reassembled ones that end after `ordered_up_to` in the sequencer's stream.
    pub(super) fn partly_received(&self, ordered_up_to: Option<(Uuid, i64)>) -> VecMap<Uuid, i64> {
        let incomplete = self.senders.values().flat_map(|s| s.incomplete.values());
        let is_held = |span: &&OrderedSpan| {
            ordered_up_to.is_some_and(|(of, seqno)| span.sequencer == of && span.last > seqno)
        };
        let held = self.ordered.iter().filter(is_held).map(|span| (span.sequencer, span.first));
        let mut lowest = VecMap::new();
        for (of, first) in incomplete.filter_map(|a| a.first_seqno).chain(held) {
            lowest.entry(of).and_modify(|seqno| *seqno = first.min(*seqno)).or_insert(first);
        }
        lowest
    }

    /// Returns the number of incomplete messages.
    pub(super) fn messages(&self) -> u64 {
        self.senders.values().map(|s| s.incomplete.len() as u64).sum()
    }
}

/// Returns whether the fragments of this message arrive in the order in which they were sent. A
/// JGroups sender's forwards can overtake each other when the sequencer changes.
fn arrives_in_order(src: Uuid, m: &Message) -> bool {
    match m.ordered {
        Some(_) => capabilities::is_rgroups(src),
        None => !m.has(Flags::OOB) && sequence_number(m).is_some(),
    }
}

impl Sender {
    fn discard(&mut self, id: i64, freed: &mut Vec<Consumed>) {
        if let Some(assembly) = self.incomplete.remove(&id) {
            self.remove_slot(assembly.class, assembly.serial, freed);
        }
    }

    /// Removes all slots, and appends their withheld credit to `freed`.
    fn return_all_credit(&mut self, freed: &mut Vec<Consumed>) {
        let slots = core::mem::take(&mut self.slots).into_values().flatten();
        slots.flat_map(|t| t.withheld).for_each(|c| c.add_to(freed));
    }

    /// Records a new unreliable message, and discards the oldest one at the limit.
    fn track_unreliable(&mut self, id: i64, freed: &mut Vec<Consumed>) {
        self.unreliable.retain(|id| self.incomplete.contains_key(id));
        if self.unreliable.len() >= MAX_UNRELIABLE
            && let Some(oldest) = self.unreliable.pop_front()
        {
            self.discard(oldest, freed);
        }
        self.unreliable.push_back(id);
    }

    /// Returns the credit of a stored fragment, or withholds it if an earlier message is complete
    /// and unconsumed. An incomplete earlier message withholds nothing, because its own fragments
    /// may need the credit (the threads of a JGroups sender interleave their fragments).
    fn return_or_withhold_credit(
        &mut self,
        class: StreamKind,
        serial: u32,
        credit: Consumed,
        freed: &mut Vec<Consumed>,
    ) {
        if credit.pool == Pool::Exempt {
            return;
        }
        let queue = self.slots.entry(class).or_default();
        let own = queue.iter().position(|t| t.serial == serial);
        let held_up = |at: &usize| queue.iter().take(*at).any(|t| t.holds_up(&queue[*at]));
        match own.filter(held_up) {
            Some(at) => credit.add_to(&mut queue[at].withheld),
            None => credit.add_to(freed),
        }
    }

    /// Marks a message as complete, and returns whether its consumption must be reported.
    fn completed(&mut self, class: StreamKind, serial: u32, state: SlotState) -> bool {
        let slot =
            self.slots.get_mut(&class).and_then(|q| q.iter_mut().find(|t| t.serial == serial));
        slot.map(|t| t.state = state).is_some()
    }

    /// Removes a consumed or dropped message. Returns its credit, and that of the messages that no
    /// longer follow an unconsumed one.
    fn remove_slot(&mut self, class: StreamKind, serial: u32, freed: &mut Vec<Consumed>) {
        let Some(queue) = self.slots.get_mut(&class) else { return };
        if let Some(at) = queue.iter().position(|t| t.serial == serial) {
            let withheld = queue.remove(at).map(|t| t.withheld).unwrap_or_default();
            withheld.into_iter().for_each(|c| c.add_to(freed));
        }
        for slot in queue.iter_mut() {
            slot.withheld.drain(..).for_each(|c| c.add_to(freed));
            if slot.state != SlotState::Incomplete {
                break;
            }
        }
        if let Some(mut newest) = queue.pop_back() {
            if !queue.iter().any(|earlier| earlier.holds_up(&newest)) {
                newest.withheld.drain(..).for_each(|c| c.add_to(freed));
            }
            queue.push_back(newest);
        }
    }
}

impl Assembly {
    fn has(&self, frag: i32) -> bool {
        frag < self.next || self.out_of_order.contains_key(&frag)
    }

    fn bytes(&self) -> u64 {
        self.assembled.len() as u64 + self.out_of_order_bytes
    }

    fn put(&mut self, frag: i32, part: Bytes) {
        if frag != self.next {
            self.out_of_order_bytes += part.len() as u64;
            // Copy the fragment, so that it does not keep the whole receive buffer alive.
            self.out_of_order.insert(frag, Bytes::copy_from_slice(&part));
            return;
        }
        self.append(&part);
        while let Some(part) = self.out_of_order.remove(&self.next) {
            self.out_of_order_bytes -= part.len() as u64;
            self.append(&part);
        }
    }

    /// Appends the next fragment.
    fn append(&mut self, part: &Bytes) {
        self.reserve(part.len(), part.len());
        self.assembled.extend_from_slice(part);
        self.next += 1;
    }

    /// Makes room for `additional` bytes. The buffer grows by doubling, which for large buffers remaps
    /// pages without copying, but never beyond the announced number of fragments of this size.
    fn reserve(&mut self, additional: usize, fragment_size: usize) {
        let (len, needed) = (self.assembled.len(), self.assembled.len() + additional);
        if needed > self.assembled.capacity() {
            let announced = (self.total as usize).saturating_mul(fragment_size).max(needed);
            let want = needed.max(2 * len).min(announced);
            self.assembled.reserve_exact(want - len);
        }
    }

    /// Returns the reassembled message, or `None` if it cannot be decoded. `f` is the header of any
    /// of its fragments.
    fn finish(
        self,
        f: FragHeader,
        original: Option<&wire::Message>,
        decode: impl FnOnce(Option<i16>, Bytes) -> Option<wire::Message>,
    ) -> Option<wire::Message> {
        let mut first = self.first?;
        if let Some(original) = original {
            first.body = original.body.clone();
            return Some(first);
        }
        let payload = Bytes::from(self.assembled);
        let is_untyped = matches!(first.body, Body::Fragment(_));
        if is_untyped || f.needs_deserialization {
            // The dropped bytes may be damaged.
            if self.is_dropped {
                return Some(wire::Message { body: Body::Empty, ..first });
            }
            let mut assembled = decode(is_untyped.then_some(f.original_type), payload)?;
            (assembled.dest, assembled.src) = (first.dest, first.src);
            return Some(assembled);
        }
        first.body = match first.body {
            Body::Nio { direct, .. } => Body::Nio { direct, bytes: Some(payload) },
            _ => Body::Bytes(Some(payload)),
        };
        Some(first)
    }
}
