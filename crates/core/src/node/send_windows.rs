//! Send windows, with which a driver accepts messages for sending without waiting for the stack.
//!
//! After each turn, a driver publishes a window for each queue: the number of bytes that flow
//! control would let through immediately. A message that fits in the window is admitted on the
//! sender's thread, and its send completes immediately. If the stack later refused such a message,
//! the sender could not be notified, so a window admits only messages that the stack has no reason
//! to refuse.
//!
//! A one-way message that does not fit is submitted as an operation and waits for its result. Later
//! messages of its queue wait behind it, which preserves the order of submission.

use super::Node;
use crate::plan::StackPlan;
use crate::protocols::flow::{MfcConfig, UfcConfig};
use crate::protocols::reliable::MIN_MESSAGE_COST;
use crate::protocols::sequencer::MAX_WAITING_BYTES;
use crate::stack::query::SendCapacity;
use crate::{Pool, Query, Uuid, VecMap};

/// The window of a queue without flow control, in bytes per turn.
const UNLIMITED: u64 = 8_000_000;

/// Returns the most credit, in bytes, that flow control charges for a payload of `len` bytes. Every
/// message costs at least `MIN_MESSAGE_COST`, so that a window also limits the number of small messages.
#[inline]
#[must_use]
pub fn send_cost(len: usize) -> u64 {
    (len as u64).max(MIN_MESSAGE_COST)
}

/// Identifies messages that wait for the same credit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QueueId {
    /// All multicasts.
    Multicast,
    /// The unicasts to one member.
    Unicast(Uuid),
    /// Messages that are exempt from flow control.
    Free,
}

/// The admission state of one queue.
#[derive(Clone, Debug, Default)]
struct Window {
    /// Bytes that can be admitted now.
    available: u64,
    /// Bytes that were accepted but not yet submitted to the stack.
    queued: u64,
    /// One-way sends that wait for their result. While there are any, nothing is admitted.
    waiting: u32,
    /// The upper bound of `available`.
    max: u64,
    /// Whether the stack currently stops this queue's messages before they reach flow control. Even
    /// messages that need no credit then have to wait.
    held: bool,
    /// The member whose credit limits `available`, if known.
    limited_by: Option<Uuid>,
}

impl Window {
    fn may_never_fit(&self, cost: u64, min_credits: Option<u64>) -> bool {
        let exceeds_maximum = self.available > 0 && cost > self.max;
        let expects_no_grant = min_credits.is_some_and(|min| self.available > min);
        exceeds_maximum || expects_no_grant
    }
}

/// The state of one queue at the end of a turn; see [`Node::window_update`].
#[derive(Debug)]
pub struct WindowUpdate {
    /// The queue.
    pub queue: QueueId,
    /// Its capacity; `None` if the stack has no flow control.
    pub capacity: Option<SendCapacity>,
    /// Whether the destination is in the view. If not, the window admits nothing, so that every
    /// send goes to the stack and its sender receives the stack's refusal.
    pub reachable: bool,
    /// The most credit that the queue can have in this view, in bytes.
    pub max: u64,
    /// The number of waiting sends that have completed since the last update.
    pub completed: u32,
}

/// The credit that senders may use without waiting for the stack.
#[derive(Debug, Default)]
pub struct SendWindows {
    multicast: Window,
    unicast: VecMap<Uuid, Window>,
    /// The `min_credits` of MFC and UFC. Receivers grant no credit while a sender has more.
    multicast_min_credits: Option<u64>,
    unicast_min_credits: Option<u64>,
}

impl SendWindows {
    /// Creates the windows of a member that runs `plan`.
    #[must_use]
    pub fn new(plan: &StackPlan) -> Self {
        Self {
            multicast_min_credits: plan.config::<MfcConfig>().map(MfcConfig::effective_min_credits),
            unicast_min_credits: plan.config::<UfcConfig>().map(UfcConfig::effective_min_credits),
            ..Self::default()
        }
    }

    /// Takes `cost` bytes from the window of `queue`. If `oversize` is set, a message that might
    /// never fit is admitted too, and uses up the rest of the window: one that exceeds the maximum
    /// size of a window that is not empty, or any one while the window is too large for a grant.
    ///
    /// # Errors
    ///
    /// Returns the member that limits the queue, if known, when the message has to wait.
    #[inline]
    pub fn admit(&mut self, queue: QueueId, cost: u64, oversize: bool) -> Result<(), Option<Uuid>> {
        let min_credits = match queue {
            QueueId::Multicast => self.multicast_min_credits,
            QueueId::Unicast(_) => self.unicast_min_credits,
            QueueId::Free => return Ok(()),
        };
        let Some(w) = self.get_mut(queue) else { return Err(None) };
        let fits = cost <= w.available || oversize && w.may_never_fit(cost, min_credits);
        if w.waiting > 0 || !fits {
            return Err(w.limited_by);
        }
        w.available = w.available.saturating_sub(cost);
        w.queued += cost;
        Ok(())
    }

    /// Records a message that is accepted whether or not it fits, and leaves the window open.
    pub fn exceed(&mut self, queue: QueueId, cost: u64) {
        if let Some(w) = self.get_or_insert(queue) {
            w.available = w.available.saturating_sub(cost);
            w.queued += cost;
        }
    }

    /// Records a one-way send that waits for its result, and closes its queue until it has completed.
    pub fn enqueue_waiting(&mut self, queue: QueueId, cost: u64) {
        if let Some(w) = self.get_or_insert(queue) {
            w.waiting += 1;
            w.queued += cost;
        }
    }

    /// Records that messages of `cost` bytes were submitted to the stack.
    pub fn submitted(&mut self, queue: QueueId, cost: u64) {
        if let Some(w) = self.get_mut(queue) {
            w.queued = w.queued.saturating_sub(cost);
        }
    }

    /// Applies the state of a queue at the end of a turn.
    pub fn update(&mut self, update: WindowUpdate) {
        let WindowUpdate { queue, capacity, reachable, max, completed } = update;
        let Some(w) = self.get_or_insert(queue) else { return };
        w.waiting = w.waiting.saturating_sub(completed);
        w.held = capacity.as_ref().is_some_and(|c| !c.queue_open);
        if reachable {
            w.available =
                capacity.as_ref().map_or(UNLIMITED, |c| c.credit).saturating_sub(w.queued);
            w.max = if capacity.is_some() { max } else { u64::MAX };
            w.limited_by = capacity.and_then(|c| c.limited_by.first().copied());
        } else if let (QueueId::Unicast(to), 0, 0) = (queue, w.waiting, w.queued) {
            self.unicast.remove(&to);
        } else {
            w.available = 0;
        }
    }

    /// Drops the idle windows of members that are not in `view`.
    pub fn install(&mut self, view: &crate::View) {
        self.unicast.retain(|to, w| view.contains(*to) || w.waiting > 0 || w.queued > 0);
    }

    /// Returns the bytes that a queue admits now, and the member that limits it.
    #[must_use]
    pub fn available(&self, queue: QueueId) -> (u64, Option<Uuid>) {
        match self.get(queue) {
            Some(w) if w.waiting > 0 => (0, w.limited_by),
            Some(w) => (w.available, w.limited_by),
            None => (0, None),
        }
    }

    /// Returns whether the stack holds messages to `dest` even if they need no credit.
    #[must_use]
    pub fn is_held(&self, dest: Option<Uuid>) -> bool {
        self.get(dest.map_or(QueueId::Multicast, QueueId::Unicast)).is_some_and(|w| w.held)
    }

    fn get(&self, queue: QueueId) -> Option<&Window> {
        match queue {
            QueueId::Multicast => Some(&self.multicast),
            QueueId::Unicast(to) => self.unicast.get(&to),
            QueueId::Free => None,
        }
    }

    fn get_or_insert(&mut self, queue: QueueId) -> Option<&mut Window> {
        match queue {
            QueueId::Unicast(to) => Some(self.unicast.entry(to).or_default()),
            QueueId::Multicast | QueueId::Free => self.get_mut(queue),
        }
    }

    #[inline]
    fn get_mut(&mut self, queue: QueueId) -> Option<&mut Window> {
        match queue {
            QueueId::Multicast => Some(&mut self.multicast),
            QueueId::Unicast(to) => self.unicast.get_mut(&to),
            QueueId::Free => None,
        }
    }
}

impl Node {
    /// Returns a counter that changes whenever flow control receives credit.
    #[must_use]
    pub fn grants_received(&self) -> u64 {
        self.stack().inner.grants_received
    }

    /// Returns whether the multicast window also grows without a credit grant: under total order, when
    /// the sequencer has ordered a message.
    #[must_use]
    pub fn window_grows_without_grant(&self) -> bool {
        self.stack().has_total_order()
    }

    /// Returns the state of the queue to `dest` (`None`: multicasts). `max` is the value of
    /// [`Node::max_send_credit`], which changes only with the view.
    #[must_use]
    pub fn window_update(&self, dest: Option<Uuid>, max: u64, completed: u32) -> WindowUpdate {
        let group = self.stack().group();
        WindowUpdate {
            queue: dest.map_or(QueueId::Multicast, QueueId::Unicast),
            capacity: self.send_capacity(dest),
            reachable: dest.map_or(group.view.is_some(), |to| group.is_member(to)),
            max,
            completed,
        }
    }

    /// Returns the capacity of the queue to `dest` (`None`: multicasts), or `None` if it is
    /// unlimited. Messages with a total cost of up to `credit` will not have to wait, so the driver
    /// may submit them without an operation that reports their result.
    #[must_use]
    pub fn send_capacity(&self, dest: Option<Uuid>) -> Option<SendCapacity> {
        let stack = self.stack();
        let mut capacity =
            stack.ask(|reply| Query::SendCapacity { dest, oob: false, bytes: 0, reply });
        if stack.ask_admission(|reply| Query::HeldByAdmission(dest, reply)).is_some() {
            return Some(SendCapacity {
                credit: 0,
                queue_open: false,
                ..capacity.unwrap_or_default()
            });
        }
        if let (None, Some(capacity)) = (dest, &mut capacity)
            && stack.has_total_order()
        {
            // SEQUENCER reports the free space of its own queue, which can exceed the maximum
            // credit of the flow control below it. Report no more than that maximum.
            capacity.credit = capacity.credit.min(self.max_send_credit(None));
        }
        capacity
    }

    /// Returns the most credit that [`Node::send_capacity`] can report for this queue in this view,
    /// in bytes.
    #[must_use]
    pub fn max_send_credit(&self, dest: Option<Uuid>) -> u64 {
        let max_credit = |to: Option<Uuid>| {
            let pool = if to.is_some() { Pool::Unicast } else { Pool::Multicast };
            let accounts = self.stack().ask(|reply| Query::Credits(pool, reply))?;
            accounts.iter().filter(|a| to.is_none_or(|to| a.peer == to)).map(|a| a.max).min()
        };
        match self.ordered_first_hop().filter(|_| dest.is_none()) {
            Some(next) => {
                max_credit(next).map_or(u64::MAX, ordered_payload_credit).min(MAX_WAITING_BYTES)
            }
            None => max_credit(dest).unwrap_or(u64::MAX),
        }
    }

    /// Returns the first hop of an ordered multicast: the sequencer, or `Some(None)` for the group
    /// if this member is the sequencer. Returns `None` without total order.
    fn ordered_first_hop(&self) -> Option<Option<Uuid>> {
        let sequencer = self.stack().ask(|reply| Query::Sequencer(reply))?;
        Some(sequencer.filter(|s| *s != self.stack().local()))
    }
}

/// Converts credit to the payload bytes that it is sure to cover with total order. SEQUENCER wraps
/// each message in another one, which adds up to 50% to the cost of a small message, so only two
/// thirds of the credit count.
fn ordered_payload_credit(credit: u64) -> u64 {
    credit / 3 * 2
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: QueueId = QueueId::Multicast;

    fn update(queue: QueueId, credit: u64, completed: u32) -> WindowUpdate {
        let capacity = Some(SendCapacity { queue_open: true, credit, ..SendCapacity::default() });
        WindowUpdate { queue, capacity, reachable: true, max: 1000, completed }
    }

    #[test]
    fn admits_up_to_the_published_credit() {
        let mut windows = SendWindows::default();
        assert!(windows.admit(ALL, 1, false).is_err(), "nothing is published yet");
        windows.update(update(ALL, 1000, 0));
        assert!(windows.admit(ALL, 600, false).is_ok());
        assert!(windows.admit(ALL, 400, false).is_ok());
        assert!(windows.admit(ALL, 1, false).is_err());
    }

    #[test]
    fn queued_bytes_are_not_published_again() {
        let mut windows = SendWindows::default();
        windows.update(update(ALL, 1000, 0));
        assert!(windows.admit(ALL, 600, false).is_ok());
        windows.update(update(ALL, 1000, 0));
        assert_eq!(windows.available(ALL).0, 400);
        windows.submitted(ALL, 600);
        windows.update(update(ALL, 400, 0));
        assert_eq!(windows.available(ALL).0, 400);
    }

    #[test]
    fn no_message_overtakes_a_waiting_send() {
        let mut windows = SendWindows::default();
        windows.update(update(ALL, 1000, 0));
        windows.enqueue_waiting(ALL, 2000);
        assert!(windows.admit(ALL, 1, false).is_err());
        windows.submitted(ALL, 2000);
        windows.update(update(ALL, 1000, 1));
        assert!(windows.admit(ALL, 1, false).is_ok());
    }

    #[test]
    fn queue_to_a_non_member_admits_nothing_and_is_dropped() {
        let mut windows = SendWindows::default();
        let queue = QueueId::Unicast(Uuid::new(1, 1));
        windows.enqueue_waiting(queue, 128);
        windows.submitted(queue, 128);
        windows.update(WindowUpdate { reachable: false, capacity: None, ..update(queue, 0, 1) });
        assert!(windows.admit(queue, 128, false).is_err());
        assert!(windows.unicast.is_empty());
    }

    #[test]
    fn oversize_message_takes_the_whole_window() {
        let mut windows = SendWindows::default();
        windows.update(update(ALL, 500, 0));
        assert!(windows.admit(ALL, 900, true).is_err(), "it would fit a full window");
        assert!(windows.admit(ALL, 5000, true).is_ok());
        assert!(windows.admit(ALL, 1, true).is_err());
    }
}
