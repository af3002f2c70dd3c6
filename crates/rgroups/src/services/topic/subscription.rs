//! The stream of a topic's messages.

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use rgroups_core::Disposition;
use rgroups_core::wire::route::{MAX_NAME, Route, RouteFrame, RouteKind};

use super::state::{Inclusion, Progress, StateRequest};
use super::{Gap, Overflow};
use crate::codec::{Cbor, Decoder, printable};
use crate::driver::delivery::{self, Delivery, Inbox, PendingRead, Reader, Routes};
use crate::log::log;
use crate::watch::stream;
use crate::{Address, Channel, Headers, Payload, Receipt, coop};

/// An item of a [`Subscription`].
#[derive(Debug)]
pub enum Item<T> {
    /// A message.
    Message(TopicMessage<T>),
    /// The subscription may have missed messages here.
    Gap(Gap),
    /// Another member asks for the state that the earlier items have produced. This occurs only
    /// after [`Subscription::fetch_state`].
    StateRequest(StateRequest),
}

impl<T> Item<T> {
    /// Returns the message, if this is one.
    pub fn into_message(self) -> Option<TopicMessage<T>> {
        match self {
            Self::Message(message) => Some(message),
            Self::Gap(_) | Self::StateRequest(_) => None,
        }
    }
}

/// A message received from a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicMessage<T> {
    /// The publisher.
    pub source: Address,
    /// The decoded payload.
    pub value: T,
    /// The headers that the publisher attached.
    pub headers: Headers,
    /// The name of the topic, if the subscription is to a [prefix](Channel::subscribe_prefix).
    pub topic: Option<Box<str>>,
}

/// A [`Stream`](futures_core::Stream) of a topic's messages and gaps. Created by
/// [`ChannelBuilder::subscribe`](crate::ChannelBuilder::subscribe),
/// [`Topic::subscribe`](super::Topic::subscribe) or [`Channel::subscribe_prefix`].
///
/// A message is consumed when the stream is polled again, or by [`Subscription::ack`]. Until then it
/// holds its flow control credit, and synchronous publishers wait for it. Dropping the stream
/// reports it and all unread messages as [`failed`](crate::SyncOutcome::failed), so a task that
/// panics, is aborted or returns early acknowledges nothing. Call `ack` before leaving a loop after a
/// message that was handled. Use [`Subscription::defer`] if the work continues after the next poll,
/// as in another task or with `for_each_concurrent`.
///
/// The stream keeps the member in the group. It ends when the channel is closed and all messages
/// have been read.
pub struct Subscription<T, C = Cbor> {
    pub(super) reader: Reader,
    pub(super) progress: Progress,
    /// Set once the member has joined.
    pub(super) channel: Arc<OnceLock<Channel>>,
    types: PhantomData<fn() -> (T, C)>,
}

impl<T, C> Subscription<T, C> {
    pub(super) fn new(inbox: Arc<Inbox>, channel: OnceLock<Channel>) -> Self {
        Self {
            reader: Reader::new(inbox),
            progress: Progress::default(),
            channel: Arc::new(channel),
            types: PhantomData,
        }
    }

    /// Subscribes to `route`. The future waits until the other members know that.
    pub(super) fn open(channel: Channel, route: Route) -> impl Future<Output = Self> + Send {
        let shared = Arc::clone(channel.shared());
        let inbox = match check_name(&route) {
            Ok(()) => Routes::subscribe(&shared, route.clone()),
            Err(reason) => {
                log!(warn, shared; "cannot subscribe to {route}: {reason}");
                let inbox = Inbox::new(route.clone());
                inbox.end();
                inbox
            }
        };
        let subscription = Self::new(inbox, channel.into());
        async move {
            // A refusal means that the member has ended, or that its join is yet to wait for all subscriptions.
            let _ = coop::charge_error(shared.await_interest(Some(route)).await).await;
            subscription
        }
    }

    /// Returns a subscription that decodes with another codec.
    #[must_use]
    pub fn with_codec<D>(self) -> Subscription<T, D> {
        let Self { reader, progress, channel, .. } = self;
        Subscription { reader, progress, channel, types: PhantomData }
    }

    /// Sets what happens if the subscription is read too slowly. Call this before reading.
    /// Default: [`Overflow::Backpressure`].
    #[must_use]
    pub fn with_overflow(self, overflow: Overflow) -> Self {
        self.reader.inbox().set_overflow(overflow);
        self
    }

    /// Consumes the messages that the last call returned, without waiting for the next poll.
    pub fn ack(&mut self) {
        self.reader.ack();
    }

    /// Reports that the application failed to process the messages that the last call returned.
    /// They are not delivered again.
    pub fn fail(&mut self) {
        self.reader.fail();
    }

    /// Keeps the messages that the last call returned unconsumed until the receipt is used.
    pub fn defer(&mut self) -> Receipt {
        self.reader.defer()
    }
}

impl<T, C: Decoder<T>> Subscription<T, C> {
    /// Returns the next item if one is ready, without waiting.
    pub fn try_next(&mut self) -> Option<Item<T>> {
        self.reader.try_next(|reader| take::<T, C>(reader, &mut self.progress))
    }

    /// Appends up to `max` items to `items`, waiting only if none is ready. A `max` of 0 is treated
    /// as 1. Returns their number, which is 0 once the stream has ended.
    ///
    /// # Cancel safety
    /// This method is cancel safe. Items are removed from the stream only when it returns.
    pub async fn next_batch(&mut self, items: &mut Vec<Item<T>>, max: usize) -> usize {
        let before = items.len();
        let end = before.saturating_add(max.max(1));
        let mut next = self.next().await;
        while let Some(item) = next {
            // A message has passed the filter of a fetched state, and so does the rest of its run.
            let continues_run = matches!(item, Item::Message(_));
            items.push(item);
            if continues_run {
                self.take_from_run(items, end - items.len());
            }
            if items.len() == end {
                break;
            }
            next = take::<T, C>(&mut self.reader, &mut self.progress);
        }
        items.len() - before
    }

    fn take_from_run(&mut self, items: &mut Vec<Item<T>>, max: usize) {
        let names_topic = is_prefix(&self.reader);
        let before = items.len();
        let convert = |source, _, payload| decode::<T, C>(source, payload, names_topic);
        if self.reader.take_from_run(max, items, convert) == 0 {
            return;
        }
        self.progress.advance(&self.reader);
        for (index, item) in items.iter().enumerate().skip(before) {
            if let Item::Gap(_) = item {
                self.reader.fail_last();
                self.progress.note_undecodable(&self.reader, items.len() - index - 1);
            }
        }
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<Item<T>>> {
        self.reader.poll_next(cx, |reader| take::<T, C>(reader, &mut self.progress))
    }
}

/// Returns the next buffered item.
fn take<T, C: Decoder<T>>(reader: &mut Reader, progress: &mut Progress) -> Option<Item<T>> {
    loop {
        match reader.take()? {
            Delivery::Message(message) => {
                match progress.advance(reader) {
                    Inclusion::Later => {}
                    Inclusion::Included => {
                        reader.skip(Disposition::Handled);
                        continue;
                    }
                    Inclusion::Missing { is_reported } => {
                        reader.skip(Disposition::Failed);
                        if is_reported {
                            continue;
                        }
                        return Some(Item::Gap(Gap::MissingFromState { from: reader.sender() }));
                    }
                }
                let payload = match message.into_payload() {
                    Payload::Bytes(payload) => payload,
                    _ => Bytes::new(),
                };
                let item = decode::<T, C>(reader.sender(), payload, is_prefix(reader));
                if let Item::Gap(_) = &item {
                    reader.skip(Disposition::Failed);
                    progress.note_undecodable(reader, 0);
                }
                return Some(item);
            }
            Delivery::Other(delivery::Item::SnapshotRequest(request)) => {
                return Some(Item::StateRequest(progress.request(request)));
            }
            Delivery::Other(item) => {
                if let Some(gap) = item.into_gap() {
                    progress.note_gap();
                    return Some(Item::Gap(gap));
                }
            }
        }
    }
}

#[inline]
fn is_prefix(reader: &Reader) -> bool {
    reader.inbox().route.is(RouteKind::Prefix)
}

#[inline(always)]
fn decode<T, C: Decoder<T>>(source: Address, mut payload: Bytes, names_topic: bool) -> Item<T> {
    let gap = |reason: &str| Item::Gap(Gap::Decode { from: source, reason: printable(reason) });
    let Some(frame) = RouteFrame::read(&payload) else { return gap("its frame is malformed") };
    let mut headers = Headers::new();
    if !frame.headers.is_empty() {
        let Some(decoded) = Headers::decode(frame.headers) else {
            return gap("its headers are malformed");
        };
        headers = decoded;
    }
    let topic = names_topic.then(|| String::from_utf8_lossy(frame.name()).into());
    payload.advance(payload.len() - frame.body.len());
    match C::decode_value(payload) {
        Ok(value) => Item::Message(TopicMessage { source, value, headers, topic }),
        Err(reason) => gap(&reason.to_string()),
    }
}

stream!([T, C: Decoder<T>] Subscription<T, C> => Item<T>, reader: PendingRead);

impl<T, C> fmt::Debug for Subscription<T, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = self.reader.inbox().route.name();
        f.debug_struct("Subscription").field("topic", &topic).finish_non_exhaustive()
    }
}

/// Returns why a topic or a prefix cannot be subscribed to.
pub(super) fn check_name(route: &Route) -> Result<(), String> {
    let name = route.name();
    if name.len() > MAX_NAME {
        return Err(format!("its name is longer than {MAX_NAME} bytes"));
    }
    if route.is(RouteKind::Prefix) && !name.is_empty() && !name.ends_with('/') {
        return Err("a prefix must be empty or end with '/'".to_owned());
    }
    Ok(())
}
