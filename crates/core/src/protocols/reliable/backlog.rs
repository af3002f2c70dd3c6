//! Messages that wait for capacity in a send window, in one FIFO queue per destination.
//!
//! Queued messages have no sequence number yet, so they can still be withdrawn: by the caller, by
//! their deadline, because the destination left, or because the channel closes. Otherwise they wait
//! until an acknowledgement frees capacity. After one second the application is notified of the
//! members that block them. Unlike flow control, the backlog treats regular and out-of-band
//! messages alike, because both need a sequence number.
//!
//! NAKACK4 and UNICAST4 use the backlog. While it is full, the admission layer holds further sends
//! until `FlowEvent::Writable`.

use crate::protocols::flow::{FragmentRefusal, fragment_of, message_range};
use crate::stack::query::{Outstanding, SendCapacity};
use crate::wire::Hints;
use crate::{
    AppEvent, Cx, Dir, Flow, FlowEvent, Mark, Message, OpId, Pool, SendRefusal, SendToken, Time,
    TimerKey, Trace, Uuid, VecMap, Withdrawal,
};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

/// Timer for notifying the application of blocked messages.
pub(super) const REPORT: TimerKey = TimerKey(4);

/// How long a message waits before the application is notified of the members that block it.
const REPORT_AFTER: Duration = Duration::from_secs(1);
/// Maximum queued payload, in bytes. Further messages wait in the admission layer.
const MAX_BYTES: u64 = 2_000_000;
/// Maximum number of queued messages.
const MAX_MESSAGES: u64 = 2_000;

/// The send queues of one layer.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The flow control pool that identifies this backlog in traces.
    pool: Pool,
    /// The non-empty queues by destination. `None` is the multicast queue.
    queues: VecMap<Option<Uuid>, Queue>,
    /// Payload bytes in all queues.
    bytes: u64,
    messages: u64,
    /// Discards the remaining fragments of a refused message.
    refused: FragmentRefusal,
    /// The tokens of the messages released since [`Backlog::release`] last returned `None`.
    released: Vec<SendToken>,
    /// Whether the backlog was full before those messages were released.
    was_full: bool,
    /// Number of times that a destination became blocked.
    blockings: u64,
    /// Total time that destinations spent blocked, excluding those that are still blocked.
    blocked_time: Duration,
}

/// The messages that wait for one destination.
#[derive(Debug)]
struct Queue {
    list: VecDeque<QueuedMessage>,
    /// When the destination became blocked.
    since: Time,
    /// Whether the application has been notified of a blocked message that belongs to no
    /// application operation. Such messages are reported only once for as long as the queue exists.
    reported_unowned: bool,
}

impl Queue {
    fn new(since: Time) -> Self {
        Self { list: VecDeque::new(), since, reported_unowned: false }
    }
}

#[derive(Debug)]
struct QueuedMessage {
    msg: Message,
    /// When the message was queued.
    since: Time,
    /// Whether the wait has been reported to the application.
    reported: bool,
}

impl QueuedMessage {
    /// Returns the application operation that sent the message, if any.
    fn op(&self) -> Option<OpId> {
        self.msg.token.as_ref().and_then(|t| t.op())
    }
}

impl Backlog {
    /// Creates an empty backlog. `pool` identifies it in traces.
    pub(super) fn new(pool: Pool) -> Self {
        Self { pool, ..Self::default() }
    }

    /// Returns whether no message is queued for `dest`.
    pub(super) fn is_empty(&self, dest: Option<Uuid>) -> bool {
        !self.queues.contains_key(&dest)
    }

    /// Summarizes the queued messages, if there are any. `by` returns the members that block a
    /// queue.
    pub(super) fn unsent(&self, by: impl FnOnce(Option<Uuid>) -> Vec<Uuid>) -> Option<Outstanding> {
        let dest = self.queues.keys().next()?;
        Some(Outstanding { count: self.messages, by: by(*dest) })
    }

    /// Returns the messages queued for `dest`, in order.
    pub(super) fn queued(&self, dest: Option<Uuid>) -> impl Iterator<Item = &Message> {
        self.queues.get(&dest).into_iter().flat_map(|queue| &queue.list).map(|w| &w.msg)
    }

    /// Returns whether the backlog has reached its byte or message limit.
    fn is_full(&self) -> bool {
        self.bytes >= MAX_BYTES || self.messages >= MAX_MESSAGES
    }

    /// Passes `msg` if it `fits` into the window and nothing is queued for `dest`. Otherwise queues
    /// it, or refuses it if it must not block. `by` returns the members that block `dest`.
    ///
    /// A message is refused or sent as a whole: only its first fragment can be refused.
    #[inline(never)]
    pub(super) fn offer(
        &mut self,
        dest: Option<Uuid>,
        msg: &mut Message,
        fits: bool,
        by: impl Fn() -> Vec<Uuid>,
        cx: &mut Cx<'_>,
    ) -> Flow {
        if self.refused.discard_if_refused(msg, cx) {
            return Flow::Stop;
        }
        if fits && self.is_empty(dest) {
            return Flow::Pass;
        }
        let begins_message = fragment_of(msg).is_none_or(|(_, n)| n == 0);
        if begins_message && msg.hints.contains(Hints::DONT_BLOCK) {
            self.refused.refuse(msg, SendRefusal::WouldBlock { by: by() }, cx);
            return Flow::Stop;
        }
        if self.is_empty(dest) {
            self.blockings += 1;
            cx.trace(|| Trace::Blocked { pool: self.pool, by: by() });
        }
        let msg = core::mem::take(msg);
        self.bytes += msg.length() as u64;
        self.messages += 1;
        let queue = self.queues.entry(dest).or_insert_with(|| Queue::new(cx.now));
        queue.list.push_back(QueuedMessage { msg, since: cx.now, reported: false });
        self.rearm(cx);
        Flow::Stop
    }

    /// Queues `messages`, in order, ahead of everything that waits for `dest`.
    pub(super) fn prepend(&mut self, dest: Option<Uuid>, messages: Vec<Message>, cx: &mut Cx<'_>) {
        for msg in messages.into_iter().rev() {
            self.bytes += msg.length() as u64;
            self.messages += 1;
            let queue = self.queues.entry(dest).or_insert_with(|| Queue::new(cx.now));
            queue.list.push_front(QueuedMessage { msg, since: cx.now, reported: false });
        }
        self.rearm(cx);
    }

    /// Dequeues the first message for `dest` if it `fits` into the window.
    ///
    /// Call it until it returns `None`. Only then are the layers above notified, because the messages
    /// that they send in response would overtake released ones, which would then appear lost.
    pub(super) fn release(
        &mut self,
        dest: Option<Uuid>,
        fits: impl FnOnce(&Message) -> bool,
        cx: &mut Cx<'_>,
    ) -> Option<Message> {
        if !self.queued(dest).next().is_some_and(fits) {
            cx.mark_if(Mark::BacklogReleasesSeveralUnicasts, || {
                dest.is_some() && self.released.len() > 1
            });
            for token in self.released.drain(..) {
                cx.resolve(token, Ok(()));
            }
            let was_full = core::mem::take(&mut self.was_full);
            self.signal_if_writable(was_full, cx);
            return None;
        }
        self.was_full |= self.is_full();
        let mut w = self.queues.get_mut(&dest)?.list.pop_front()?;
        self.forget(&w);
        self.end_if_empty(dest, cx);
        self.released.extend(w.msg.token.take());
        Some(w.msg)
    }

    /// Withdraws the messages of operation `op` from every queue, each with all its fragments. A
    /// send to a subset of the view has one copy per destination. `by` returns the members that
    /// block a queue.
    pub(super) fn withdraw(
        &mut self,
        op: OpId,
        cause: Withdrawal,
        by: impl Fn(Option<Uuid>) -> Vec<Uuid>,
        cx: &mut Cx<'_>,
    ) {
        cx.mark_if(Mark::BacklogWithdrawsSeveralCopies, || {
            let has_copy = |queue: &&Queue| queue.list.iter().any(|w| w.op() == Some(op));
            self.queues.values().filter(has_copy).count() > 1
        });
        let was_full = self.is_full();
        for dest in self.queues.keys().copied().collect::<Vec<_>>() {
            let Some(queue) = self.queues.get_mut(&dest) else { continue };
            let Some(index) = queue.list.iter().position(|w| w.op() == Some(op)) else { continue };
            let range = message_range(index, |i| Some(&queue.list.get(i)?.msg.wire));
            let taken: Vec<QueuedMessage> = queue.list.drain(range).collect();
            for mut w in taken {
                self.forget(&w);
                let reason = cause.refusal(|| by(dest));
                cx.discard(&mut w.msg, reason);
            }
            self.end_if_empty(dest, cx);
        }
        self.signal_if_writable(was_full, cx);
    }

    /// Refuses all queued messages to the destinations for which `refusal_for` returns a reason.
    pub(super) fn refuse(
        &mut self,
        refusal_for: impl Fn(Option<Uuid>) -> Option<SendRefusal>,
        cx: &mut Cx<'_>,
    ) {
        let was_full = self.is_full();
        for dest in self.queues.keys().copied().collect::<Vec<_>>() {
            let Some(reason) = refusal_for(dest) else { continue };
            let Some(queue) = self.queues.get_mut(&dest) else { continue };
            for mut w in core::mem::take(&mut queue.list) {
                self.forget(&w);
                cx.discard(&mut w.msg, reason.clone());
            }
            self.end_if_empty(dest, cx);
        }
        self.signal_if_writable(was_full, cx);
    }

    /// Emits [`AppEvent::Blocked`] once for each queue head that has waited for [`REPORT_AFTER`].
    pub(super) fn report(&mut self, by: impl Fn(Option<Uuid>) -> Vec<Uuid>, cx: &mut Cx<'_>) {
        for (dest, queue) in &mut self.queues {
            let unowned_reported = queue.reported_unowned;
            let Some(w) = queue.list.front_mut() else { continue };
            if w.reported || w.since + REPORT_AFTER > cx.now {
                continue;
            }
            w.reported = true;
            let (op, since) = (w.op(), w.since);
            queue.reported_unowned |= op.is_none();
            if op.is_some() || !unowned_reported {
                cx.notify_app(AppEvent::Blocked { op, by: by(*dest), since });
            }
        }
        self.rearm(cx);
    }

    /// Returns the send capacity towards `dest`, given the free `messages` and `bytes` of its
    /// window.
    pub(super) fn send_capacity(
        &self,
        dest: Option<Uuid>,
        (messages, bytes): (u64, u64),
        length: u64,
        by: impl FnOnce() -> Vec<Uuid>,
    ) -> SendCapacity {
        let waits = !self.is_empty(dest);
        let immediate = !waits && messages > 0 && length <= bytes;
        SendCapacity {
            queue_open: !waits || !self.is_full(),
            immediate,
            credit: if waits || messages == 0 { 0 } else { bytes },
            free_bytes: MAX_BYTES.saturating_sub(self.bytes).saturating_add(bytes),
            free_messages: MAX_MESSAGES.saturating_sub(self.messages).saturating_add(messages),
            limited_by: if immediate { Vec::new() } else { by() },
        }
    }

    /// Subtracts a dequeued message from the totals.
    fn forget(&mut self, w: &QueuedMessage) {
        self.bytes -= w.msg.length() as u64;
        self.messages -= 1;
    }

    /// Removes the queue of `dest` if it is empty, which ends the blocking.
    fn end_if_empty(&mut self, dest: Option<Uuid>, cx: &mut Cx<'_>) {
        if let Some(queue) = self.queues.get(&dest).filter(|l| l.list.is_empty()) {
            self.blocked_time += cx.now.since(queue.since);
            self.queues.remove(&dest);
            cx.trace(|| Trace::Unblocked { pool: self.pool });
        }
        self.rearm(cx);
    }

    fn signal_if_writable(&self, was_full: bool, cx: &mut Cx<'_>) {
        if was_full && !self.is_full() {
            cx.raise(Dir::Up, FlowEvent::Writable);
        }
    }

    /// Arms [`REPORT`] for the oldest unreported queue head, or disarms it if there is none.
    fn rearm(&self, cx: &mut Cx<'_>) {
        let heads = self.queues.values().filter_map(|l| l.list.front());
        cx.set_timer(REPORT, heads.filter(|w| !w.reported).map(|w| w.since + REPORT_AFTER).min());
    }

    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let average = self.blocked_time.as_micros() as u64 / self.blockings.max(1);
        out("num_blockings", self.blockings);
        out("average_time_blocked_us", average);
        out("waiting_bytes", self.bytes);
        out("waiting_messages", self.messages);
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.total(
            self.messages,
            self.queues.values().map(|queue| queue.list.len() as u64).sum(),
            "backlog messages",
        );
        check.require(self.messages > 0 || self.bytes == 0, "an empty backlog has no bytes");
        check.require(
            self.queues.values().all(|queue| !queue.list.is_empty()),
            "empty queues are removed",
        );
        check.empty(self.released.len(), "unresolved tokens of released messages");
        if check.is_at_rest() {
            check.empty(self.queues.len(), "backlogs");
        }
    }
}
