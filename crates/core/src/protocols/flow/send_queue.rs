//! The queue of messages that wait for credit from the same members.
//!
//! Regular and out-of-band messages are queued separately, each in submission order. The first
//! message of each class is its *head*. Out-of-band messages may overtake a blocked regular head
//! until their total cost equals the cost of that head; after that, the two heads are sent in order
//! of arrival. A large regular message therefore cannot starve, and an out-of-band reply is not
//! stuck behind bulk data.

use super::credits::MIN_MESSAGE_COST;
use super::message_range;
use crate::wire::Hints;
use crate::{Message, OpId, Time};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

/// The two classes of messages in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// Ordered.
    Regular,
    /// Out of band.
    Oob,
}

impl Class {
    pub(super) const ALL: [Class; 2] = [Class::Regular, Class::Oob];
}

/// A queued message.
#[derive(Debug)]
pub(super) struct QueuedMessage {
    pub(super) msg: Message,
    /// Payload length in bytes.
    pub(super) length: u64,
    /// When the message became the head of its class. Only from then on does it wait for credit.
    pub(super) head_since: Time,
    /// Whether the application was notified that the message is blocked.
    pub(super) reported: bool,
    /// Position in the order of arrival, across both classes.
    arrival: u64,
}

impl QueuedMessage {
    /// Returns the cost in bytes that counts towards the overtaking limit.
    fn weight(&self) -> u64 {
        self.length.max(MIN_MESSAGE_COST)
    }
}

/// The queue of one class.
#[derive(Debug, Default)]
struct ClassQueue {
    /// How long the head waits between credit requests.
    block_time: Duration,
    list: VecDeque<QueuedMessage>,
    /// When credit for the head is next requested.
    request_at: Time,
}

impl ClassQueue {
    /// Starts the wait of the new head, if there is one.
    fn new_head(&mut self, now: Time) {
        self.request_at = now + self.block_time;
        if let Some(head) = self.list.front_mut() {
            head.head_since = now;
        }
    }
}

/// The messages that wait for the same targets.
#[derive(Debug, Default)]
pub(super) struct SendQueue {
    regular: ClassQueue,
    oob: ClassQueue,
    /// Total cost of the messages that overtook the current regular head.
    overtaken: u64,
    /// The number of messages queued so far; the source of `QueuedMessage::arrival`.
    arrivals: u64,
    /// When the queue became blocked; meaningless while it is empty.
    pub(super) blocked_since: Time,
    /// Whether `Blocked` was emitted for a message that belongs to no application operation. For
    /// such messages it is emitted only once, until the queue has been empty again.
    pub(super) reported_without_op: bool,
}

impl SendQueue {
    pub(super) fn new(block_time: Duration) -> Self {
        let queue = || ClassQueue { block_time, ..ClassQueue::default() };
        Self { regular: queue(), oob: queue(), ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.regular.list.is_empty() && self.oob.list.is_empty()
    }

    /// Returns whether a new message of this class and length would be the next to be sent.
    pub(super) fn is_open_to(&self, class: Class, length: u64) -> bool {
        match class {
            Class::Regular => self.is_empty(),
            Class::Oob => {
                self.oob.list.is_empty() && self.may_overtake(length.max(MIN_MESSAGE_COST))
            }
        }
    }

    fn may_overtake(&self, weight: u64) -> bool {
        self.head(Class::Regular).is_none_or(|r| self.overtaken + weight <= r.weight())
    }

    /// Records that a message overtook the regular head without being queued.
    pub(super) fn note_overtaking(&mut self, length: u64) {
        self.overtaken += length.max(MIN_MESSAGE_COST);
    }

    /// Appends a message.
    pub(super) fn push(&mut self, class: Class, msg: Message, length: u64, now: Time) {
        if self.is_empty() {
            self.blocked_since = now;
            self.reported_without_op = false;
        }
        self.arrivals += 1;
        let arrival = self.arrivals;
        let queue = self.queue_mut(class);
        queue.list.push_back(QueuedMessage {
            msg,
            length,
            head_since: now,
            reported: false,
            arrival,
        });
        if queue.list.len() == 1 {
            queue.new_head(now);
        }
    }

    /// Returns the first message of a class.
    pub(super) fn head(&self, class: Class) -> Option<&QueuedMessage> {
        self.queue(class).list.front()
    }

    pub(super) fn head_mut(&mut self, class: Class) -> Option<&mut QueuedMessage> {
        self.queue_mut(class).list.front_mut()
    }

    /// Returns the first message of each class.
    pub(super) fn heads(&self) -> impl Iterator<Item = &QueuedMessage> {
        Class::ALL.into_iter().filter_map(|c| self.head(c))
    }

    /// Returns all queued messages.
    pub(super) fn all(&self) -> impl Iterator<Item = &QueuedMessage> {
        self.regular.list.iter().chain(&self.oob.list)
    }

    /// Returns the class whose head is sent next, if `fits` finds credit for it.
    pub(super) fn next(&self, fits: impl Fn(&QueuedMessage) -> bool) -> Option<Class> {
        let (regular, oob) = (self.head(Class::Regular), self.head(Class::Oob));
        if let Some(o) = oob {
            let oob_is_older = regular.is_some_and(|r| o.arrival < r.arrival);
            if (oob_is_older || self.may_overtake(o.weight())) && fits(o) {
                return Some(Class::Oob);
            }
            if oob_is_older {
                return None;
            }
        }
        regular.filter(|r| fits(r)).map(|_| Class::Regular)
    }

    /// Removes the head of a class, and starts the wait of the next message.
    pub(super) fn take(&mut self, class: Class, now: Time) -> Option<QueuedMessage> {
        let overtakes = match (class, self.head(Class::Regular), self.head(Class::Oob)) {
            (Class::Oob, Some(r), Some(o)) => r.arrival < o.arrival,
            (Class::Oob, _, _) | (Class::Regular, _, _) => false,
        };
        let queue = self.queue_mut(class);
        let taken = queue.list.pop_front()?;
        queue.new_head(now);
        match class {
            Class::Regular => self.overtaken = 0,
            Class::Oob if overtakes => self.overtaken += taken.weight(),
            Class::Oob => {}
        }
        Some(taken)
    }

    /// Returns when credit for the head of a class is next requested.
    pub(super) fn request_at(&self, class: Class) -> Option<Time> {
        self.head(class).map(|_| self.queue(class).request_at)
    }

    /// Schedules the next credit request `block_time` after the last one.
    pub(super) fn schedule_next_request(&mut self, class: Class) {
        let queue = self.queue_mut(class);
        queue.request_at += queue.block_time;
    }

    /// Removes the message of operation `op`, with all its queued fragments.
    pub(super) fn withdraw(&mut self, op: OpId, now: Time) -> Vec<QueuedMessage> {
        let mut out = Vec::new();
        for class in Class::ALL {
            let queue = self.queue_mut(class);
            let of_op = |w: &QueuedMessage| w.msg.token.as_ref().and_then(|t| t.op()) == Some(op);
            let Some(index) = queue.list.iter().position(of_op) else { continue };
            let range = message_range(index, |i| Some(&queue.list.get(i)?.msg.wire));
            out.extend(queue.list.drain(range.clone()));
            if range.start == 0 {
                queue.new_head(now);
                if class == Class::Regular {
                    self.overtaken = 0;
                }
            }
        }
        out
    }

    /// Removes the messages that are valid only in the current view.
    pub(super) fn take_view_bound(&mut self, now: Time) -> Vec<QueuedMessage> {
        let is_view_bound = |w: &QueuedMessage| w.msg.hints.contains(Hints::IN_THIS_VIEW);
        let mut out = Vec::new();
        for class in Class::ALL {
            let queue = self.queue_mut(class);
            let removes_head = queue.list.front().is_some_and(is_view_bound);
            let (gone, stays) =
                core::mem::take(&mut queue.list).into_iter().partition(is_view_bound);
            queue.list = stays;
            if removes_head {
                queue.new_head(now);
                if class == Class::Regular {
                    self.overtaken = 0;
                }
            }
            out.extend::<VecDeque<QueuedMessage>>(gone);
        }
        out
    }

    /// Removes all messages.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = QueuedMessage> + '_ {
        self.overtaken = 0;
        self.regular.list.drain(..).chain(self.oob.list.drain(..))
    }

    fn queue(&self, class: Class) -> &ClassQueue {
        match class {
            Class::Regular => &self.regular,
            Class::Oob => &self.oob,
        }
    }

    fn queue_mut(&mut self, class: Class) -> &mut ClassQueue {
        match class {
            Class::Regular => &mut self.regular,
            Class::Oob => &mut self.oob,
        }
    }
}
