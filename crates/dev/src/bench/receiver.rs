//! The receiving half of a member in a multicast round.

use super::load::{Report, Round, RoundVerifier, Update};
use super::process::send_report;
use rgroups::topic::Subscription;
use rgroups::{Address, Channel, Event, Events};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// Maximum number of messages consumed at a time.
const BATCH: usize = 512;
/// Interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// The error of a round whose event stream or subscription ended.
const CLOSED: &str = "cannot finish the round: the channel closed";

/// Consumes and verifies a member's multicasts.
pub(super) struct Receiver {
    pub(super) ch: Channel,
    /// The addresses of all members, by index.
    pub(super) members: Vec<Address>,
    pub(super) events: Events,
    /// The subscription that delivers the messages instead of `events`, with `--topic`.
    pub(super) subscription: Option<Subscription<Update>>,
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
        while !verifier.is_complete() {
            let events = self.events.next_batch(&mut batch, BATCH);
            let consumed = match &mut self.subscription {
                None => events.await,
                Some(subscription) => tokio::select! {
                    biased;
                    consumed = consume_updates(subscription, &self.members, &mut verifier) => consumed?,
                    consumed = events => consumed,
                },
            };
            if consumed == 0 {
                return Err(CLOSED.to_owned());
            }
            batch.drain(..).try_for_each(|event| self.on_event(event, &mut verifier))?;
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            if last_report.elapsed() >= PROGRESS_INTERVAL {
                last_report = Instant::now();
                send_report(&Report::Progress { delivered: verifier.delivered });
            }
        }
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

/// Waits for a topic message, verifies it and those queued behind it, and returns their number.
///
/// Cancel safe, because it waits only before the first message.
async fn consume_updates(
    subscription: &mut Subscription<Update>,
    members: &[Address],
    verifier: &mut RoundVerifier,
) -> Result<usize, String> {
    let mut next = Poll::Ready(subscription.next().await);
    let mut consumed = 0;
    while let Poll::Ready(message) = next {
        let message = message.ok_or(CLOSED)?.map_err(|e| e.to_string())?;
        let Update { header, body } = message.value;
        verifier.verify_parts(index_of(members, Some(message.source))?, header, &body)?;
        consumed += 1;
        if consumed == BATCH {
            break;
        }
        next = pin!(subscription.next()).poll(&mut Context::from_waker(Waker::noop()));
    }
    Ok(consumed)
}

fn index_of(members: &[Address], source: Option<Address>) -> Result<usize, &'static str> {
    let index = members.iter().position(|member| Some(*member) == source);
    index.ok_or("received a message from outside the benchmark group")
}
