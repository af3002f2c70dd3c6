//! Routes topic messages to this member's subscriptions.
//!
//! A message's flow control credit returns to its sender once every subscription has consumed it,
//! and immediately if the topic has none.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use rgroups_core::types::message::topic_of;
use rgroups_core::{Command, Consumed, MessageList, Pool, Time};

use super::command_queue::Request;
use super::event_queue::{record_consumed, weight};
use super::shared::Shared;
use super::stalled_reader::StalledReader;
use crate::Address;
use crate::watch::Watch;

/// The first byte of a topic message that is also delivered to its publisher.
pub(crate) const ECHO: u8 = 0;

/// The first byte of a topic message that is not delivered to its publisher.
pub(crate) const NO_ECHO: u8 = 1;

/// A message that one or more subscriptions have yet to consume.
#[derive(Debug)]
pub(crate) struct Published {
    pub(crate) source: Address,
    pub(crate) payload: Bytes,
    weight: u64,
    receipt: Consumed,
    shared: Weak<Shared>,
}

impl Drop for Published {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.upgrade() {
            shared.commands.push(Request::Command(Command::Consumed(vec![self.receipt])));
        }
    }
}

/// The unread messages of one subscription.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    messages: VecDeque<Arc<Published>>,
    unread_bytes: u64,
    read_bytes: u64,
    /// The number of dropped messages that the reader has not been told of.
    pub(crate) dropped: u64,
    pub(crate) closed: bool,
    stall: StalledReader,
}

impl Inbox {
    pub(crate) fn pop(&mut self) -> Option<Arc<Published>> {
        let message = self.messages.pop_front()?;
        self.unread_bytes -= message.weight;
        self.read_bytes += message.weight;
        Some(message)
    }
}

type Inboxes = BTreeMap<String, Vec<Arc<Watch<Inbox>>>>;

/// The subscriptions of one member, by topic. `None` after the member has ended.
#[derive(Debug)]
pub(crate) struct Subscriptions {
    inboxes: Mutex<Option<Inboxes>>,
    /// The unread bytes of a subscription beyond which messages without flow control are dropped.
    exempt_limit: u64,
}

impl Subscriptions {
    pub(crate) fn new(exempt_limit: u64) -> Self {
        Self { inboxes: Mutex::new(Some(Inboxes::new())), exempt_limit }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Inboxes>> {
        self.inboxes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn subscribe(&self, topic: &str) -> Arc<Watch<Inbox>> {
        let inbox = Arc::<Watch<Inbox>>::default();
        match &mut *self.lock() {
            Some(all) => all.entry(topic.to_owned()).or_default().push(Arc::clone(&inbox)),
            None => inbox.borrow().closed = true,
        }
        inbox
    }

    pub(crate) fn unsubscribe(&self, topic: &str, inbox: &Arc<Watch<Inbox>>) {
        if let Some(all) = &mut *self.lock()
            && let Some(inboxes) = all.get_mut(topic)
        {
            inboxes.retain(|other| !Arc::ptr_eq(other, inbox));
            if inboxes.is_empty() {
                all.remove(topic);
            }
        }
    }

    /// Removes the topic messages from `list` and queues them. Those without a subscription are
    /// added to `released`.
    pub(super) fn route(
        shared: &Arc<Shared>,
        list: &mut MessageList,
        released: &mut Vec<Consumed>,
    ) {
        let Self { exempt_limit, .. } = shared.subscriptions;
        let (all, from) = (shared.subscriptions.lock(), list.from);
        list.messages.retain(|message| {
            let Some(topic) = topic_of(message) else { return true };
            let is_wanted = |body: &&Bytes| match body.first() {
                Some(&NO_ECHO) => from != shared.local.0,
                first => first.is_some(),
            };
            let body = message.body.as_bytes().filter(is_wanted);
            let Some((inboxes, body)) = all.as_ref().and_then(|all| all.get(topic)).zip(body)
            else {
                record_consumed(released, from, message.receipt);
                return false;
            };
            let published = Arc::new(Published {
                source: Address(from),
                payload: body.slice(1..),
                weight: weight(message),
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
        for (topic, inboxes) in shared.subscriptions.lock().iter().flatten() {
            for inbox in inboxes {
                let Inbox { unread_bytes, read_bytes, stall, .. } = &mut *inbox.borrow();
                let reader = || format!("a subscription to topic {topic:?}");
                stall.check(shared, now, (*read_bytes, *unread_bytes), reader);
            }
        }
    }

    /// Ends all subscriptions after their unread messages.
    pub(super) fn close(&self) {
        let all = self.lock().take().unwrap_or_default();
        all.values().flatten().for_each(|inbox| inbox.modify(|inbox| inbox.closed = true));
    }
}
