//! Routes the messages of topics and fork channels to this member's subscriptions.
//!
//! Both carry the header of FORK, which names a fork stack and a fork channel. A topic is a channel
//! of a reserved stack. A message's flow control credit returns to its sender once every
//! subscription has consumed it, and immediately if there is none.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};

use rgroups_core::types::message::{TOPIC_STACK, fork_of};
use rgroups_core::{Consumed, MessageList, Pool, Time};

use super::command_queue::Caller;
use super::event_queue::{record_consumed, weight};
use super::shared::Shared;
use super::stalled_reader::StalledReader;
use crate::watch::{Listener, Watch};
use crate::{Address, Message};

/// The first byte of a topic message that is also delivered to its publisher.
pub(crate) const ECHO: u8 = 0;

/// The first byte of a topic message that is not delivered to its publisher.
pub(crate) const NO_ECHO: u8 = 1;

/// A message that one or more subscriptions have yet to consume.
#[derive(Debug)]
pub(crate) struct Published {
    pub(crate) source: Address,
    pub(crate) message: Message,
    weight: u64,
    receipt: Consumed,
    shared: Weak<Shared>,
}

impl Drop for Published {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.upgrade() {
            shared.commands.push_consumed(
                &[self.receipt],
                shared.consumed_report_threshold,
                Caller::OnlyQueues,
            );
        }
    }
}

/// The unread messages of one subscription.
#[derive(Debug, Default)]
struct Inbox {
    messages: VecDeque<Arc<Published>>,
    unread_bytes: u64,
    read_bytes: u64,
    /// The number of dropped messages that the reader has not been told of.
    dropped: u64,
    closed: bool,
    stall: StalledReader,
}

impl Inbox {
    fn pop(&mut self) -> Option<Arc<Published>> {
        let message = self.messages.pop_front()?;
        self.unread_bytes -= message.weight;
        self.read_bytes += message.weight;
        Some(message)
    }
}

/// The reading end of a subscription. Dropping it unsubscribes.
#[derive(Debug)]
pub(crate) struct Subscriber {
    shared: Arc<Shared>,
    pub(crate) stack: Arc<str>,
    pub(crate) channel: Arc<str>,
    inbox: Arc<Watch<Inbox>>,
    listener: Listener,
}

impl Subscriber {
    pub(crate) fn new(shared: &Arc<Shared>, stack: Arc<str>, channel: Arc<str>) -> Self {
        let inbox = Arc::<Watch<Inbox>>::default();
        match &mut *shared.subscriptions.lock() {
            Some(all) => {
                let channels = all.entry(Arc::clone(&stack)).or_default();
                channels.entry(Arc::clone(&channel)).or_default().push(Arc::clone(&inbox));
            }
            None => inbox.borrow().closed = true,
        }
        Self { shared: Arc::clone(shared), stack, channel, inbox, listener: Listener::default() }
    }

    /// Returns the next message or the number of dropped messages, and `None` after the member has
    /// ended.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Arc<Published>, u64>>> {
        self.listener.poll(&self.inbox, cx, |inbox| match inbox.pop() {
            Some(message) => Some(Some(Ok(message))),
            None if inbox.dropped > 0 => Some(Some(Err(std::mem::take(&mut inbox.dropped)))),
            None => inbox.closed.then_some(None),
        })
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        if let Some(all) = &mut *self.shared.subscriptions.lock()
            && let Some(channels) = all.get_mut(&self.stack)
            && let Some(inboxes) = channels.get_mut(&self.channel)
        {
            inboxes.retain(|other| !Arc::ptr_eq(other, &self.inbox));
            if inboxes.is_empty() {
                channels.remove(&self.channel);
            }
            if channels.is_empty() {
                all.remove(&self.stack);
            }
        }
    }
}

/// The inboxes by fork stack and fork channel.
type Inboxes = BTreeMap<Arc<str>, BTreeMap<Arc<str>, Vec<Arc<Watch<Inbox>>>>>;

/// The subscriptions of one member. `None` after the member has ended.
#[derive(Debug)]
pub(crate) struct Subscriptions {
    inboxes: Mutex<Option<Inboxes>>,
    /// The unread bytes of a subscription beyond which messages without flow control are dropped.
    exempt_limit: u64,
    /// Whether the stack has FORK, without which only the messages of topics arrive.
    pub(crate) has_fork: bool,
}

impl Subscriptions {
    pub(crate) fn new(exempt_limit: u64, has_fork: bool) -> Self {
        Self { inboxes: Mutex::new(Some(Inboxes::new())), exempt_limit, has_fork }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Inboxes>> {
        self.inboxes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the messages with a FORK header from `list` and queues them. Those without a
    /// subscription are added to `released`.
    pub(super) fn route(
        shared: &Arc<Shared>,
        list: &mut MessageList,
        released: &mut Vec<Consumed>,
    ) {
        let Self { exempt_limit, .. } = shared.subscriptions;
        let (all, from) = (shared.subscriptions.lock(), list.from);
        list.messages.retain_mut(|message| {
            let Some((stack, channel)) = fork_of(message) else { return true };
            let is_wanted = stack != TOPIC_STACK
                || match message.body.as_bytes().and_then(|body| body.first()) {
                    Some(&NO_ECHO) => from != shared.local.0,
                    first => first.is_some(),
                };
            let inboxes = all.as_ref().and_then(|all| all.get(stack)?.get(channel));
            let Some(inboxes) = inboxes.filter(|_| is_wanted) else {
                record_consumed(released, from, message.receipt);
                return false;
            };
            let published = Arc::new(Published {
                source: Address(from),
                weight: weight(message),
                message: Message::from_wire(Address(from), std::mem::take(&mut message.wire)),
                receipt: Consumed::one(from, message.receipt),
                shared: Arc::downgrade(shared),
            });
            for inbox in inboxes {
                inbox.modify(|inbox| {
                    if message.receipt.pool == Pool::Exempt && inbox.unread_bytes > exempt_limit {
                        inbox.dropped += 1;
                    } else {
                        inbox.unread_bytes += published.weight;
                        inbox.messages.push_back(Arc::clone(&published));
                    }
                });
            }
            false
        });
    }

    /// Warns about subscriptions that the application has stopped reading.
    pub(super) fn check_readers(shared: &Shared, now: Time) {
        for (stack, channels) in shared.subscriptions.lock().iter().flatten() {
            let inboxes =
                channels.iter().flat_map(|(name, all)| all.iter().map(move |i| (name, i)));
            for (name, inbox) in inboxes {
                let Inbox { unread_bytes, read_bytes, stall, .. } = &mut *inbox.borrow();
                let reader = || match &**stack {
                    TOPIC_STACK => format!("a subscription to topic {name:?}"),
                    _ => format!("a subscription to fork channel {name:?} of stack {stack:?}"),
                };
                stall.check(shared, now, (*read_bytes, *unread_bytes), reader);
            }
        }
    }

    /// Ends all subscriptions after their unread messages.
    pub(super) fn close(&self) {
        let all = self.lock().take().unwrap_or_default();
        let inboxes = all.values().flat_map(BTreeMap::values).flatten();
        inboxes.for_each(|inbox| inbox.modify(|inbox| inbox.closed = true));
    }
}
