//! A worker's part in a round of `bench rsvp --topic`. Process 0 publishes strings synchronously,
//! and all processes, including that one, consume them. An empty string ends the round.

use super::load::{LatencyRound, histogram};
use super::receiver::{CLOSED, message_of};
use hdrhistogram::Histogram;
use rgroups::topic::{Subscription, Topic};
use rgroups::{AckOptions, SyncLevel};
use std::time::{Duration, Instant};

/// Publishes the messages of a round one at a time, and returns their latencies.
pub(super) async fn publish(
    calls: LatencyRound,
    members: usize,
    topic: &Topic<String>,
) -> Result<Histogram<u64>, String> {
    let options = AckOptions::default()
        .with_level(calls.level.map_or(SyncLevel::OnDeliver, SyncLevel::from))
        .with_timeout(Duration::from_millis(calls.timeout_ms));
    let mut latencies = histogram().ok_or("cannot allocate the latency histogram")?;
    let mut text = " ".repeat(calls.size);
    for n in 0..calls.count {
        let began = Instant::now();
        let outcome = topic.publish_and_wait_with(&text, options.clone()).await;
        let outcome = outcome.map_err(|e| format!("synchronous publish {n} failed: {e}"))?;
        if outcome.acknowledged.len() != members {
            return Err(format!("message {n} was not acknowledged by all members: {outcome:?}"));
        }
        latencies.saturating_record(began.elapsed().as_nanos() as u64);
    }
    text.clear();
    topic.publish(&text).await.map_err(|e| format!("cannot send the end-of-round message: {e}"))?;
    Ok(latencies)
}

/// Consumes messages until the round ends.
pub(super) async fn consume(subscription: &mut Subscription<String>) -> Result<(), String> {
    loop {
        let item = subscription.next().await.ok_or(CLOSED)?;
        if message_of(item)?.value.is_empty() {
            subscription.ack();
            return Ok(());
        }
    }
}
