//! The receiving half of a member in a multicast round.

use super::load::{Report, Round, RoundVerifier, Update};
use super::process::send_report;
use crate::args::TopicKind;
use bytes::Bytes;
use rgroups::codec::Raw;
use rgroups::topic::{Item, Subscription, TopicMessage};
use rgroups::{Address, Channel, Event, Events};
use std::time::{Duration, Instant};

/// Maximum number of messages consumed at a time.
const BATCH: usize = 512;
/// Interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// The error of a round whose event stream or subscription ended.
pub(super) const CLOSED: &str = "cannot finish the round: the channel closed";

/// Consumes and verifies a member's multicasts.
pub(super) struct Receiver {
    pub(super) ch: Channel,
    /// The addresses of all members, by index.
    pub(super) members: Vec<Address>,
    pub(super) events: Events,
    pub(super) bytes: Subscription<Bytes, Raw>,
    pub(super) updates: Subscription<Update>,
}

impl Receiver {
    /// Receives messages until every sender's final message has arrived, and sleeps for `pause`
    /// after each batch.
    pub(super) async fn receive(
        &mut self,
        round: Round,
        pause: Duration,
    ) -> Result<RoundVerifier, String> {
        let mut verifier = RoundVerifier::new(round)?;
        let mut last_report = Instant::now();
        let mut batch = Vec::with_capacity(BATCH);
        let mut payloads = Vec::with_capacity(BATCH);
        let mut updates = Vec::with_capacity(BATCH);
        while !verifier.is_complete() {
            let events = self.events.next_batch(&mut batch, BATCH);
            let consumed = match round.topic {
                None => events.await,
                Some(TopicKind::Bytes) => tokio::select! {
                    biased;
                    consumed = self.bytes.next_batch(&mut payloads, BATCH) => consumed,
                    consumed = events => consumed,
                },
                Some(TopicKind::Struct) => tokio::select! {
                    biased;
                    consumed = self.updates.next_batch(&mut updates, BATCH) => consumed,
                    consumed = events => consumed,
                },
            };
            if consumed == 0 {
                return Err(CLOSED.to_owned());
            }
            batch.drain(..).try_for_each(|event| self.on_event(event, &mut verifier))?;
            for item in payloads.drain(..) {
                let TopicMessage { source, value, .. } = message_of(item)?;
                verifier.verify(index_of(&self.members, Some(source))?, &value)?;
            }
            for item in updates.drain(..) {
                let TopicMessage { source, value, .. } = message_of(item)?;
                let from = index_of(&self.members, Some(source))?;
                verifier.verify_parts(from, value.header(), value.text.as_bytes())?;
            }
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            if last_report.elapsed() >= PROGRESS_INTERVAL {
                last_report = Instant::now();
                send_report(&Report::Progress { delivered: verifier.delivered });
            }
        }
        // The last batch would otherwise hold credit during a round that reads another stream.
        self.events.ack();
        self.bytes.ack();
        self.updates.ack();
        Ok(verifier)
    }

    fn on_event(&self, event: Event, verifier: &mut RoundVerifier) -> Result<(), String> {
        match event {
            Event::Message(m) => {
                verifier.verify(index_of(&self.members, m.source())?, m.bytes().map_or(&[], |b| b))
            }
            // Views from the startup phase are still queued, so check the current view instead of
            // the event's.
            Event::View(_) => {
                let view = self.ch.view();
                match self.members.iter().all(|m| view.contains(*m)) {
                    true => Ok(()),
                    false => Err(format!("round aborted: a member left; the view is now {view}")),
                }
            }
            _ => Ok(()),
        }
    }
}

/// Returns the message in `item`. Any other item fails the round.
pub(super) fn message_of<T>(item: Item<T>) -> Result<TopicMessage<T>, String> {
    match item {
        Item::Message(message) => Ok(message),
        Item::Gap(gap) => Err(format!("round aborted: {gap}")),
        Item::StateRequest(_) => Err("round aborted: unexpected state request".to_owned()),
    }
}

fn index_of(members: &[Address], source: Option<Address>) -> Result<usize, &'static str> {
    let index = members.iter().position(|member| Some(*member) == source);
    index.ok_or("received a message from outside the benchmark group")
}
