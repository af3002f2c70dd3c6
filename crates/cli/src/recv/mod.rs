//! `recv`: prints, stores or summarizes the messages of a cluster.
//!
//! A message is acknowledged when the next event is requested, so events are requested only after
//! the previous ones have been written. See
//! `docs/internals/acknowledgements.md`.

mod pace;
mod printer;
mod sink;
mod source;
mod stop;

use crate::args::RecvArgs;
use crate::failure::Failure;
use crate::json::Json;
use crate::totals::Totals;
use crate::{confirmation, output};
use bytes::Bytes;
use pace::RateLimiter;
use printer::Printer;
use rgroups::topic::{Item, TopicMessage};
use rgroups::{Address, Channel, Event, Message};
use source::{Incoming, Source};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;
use stop::{Reason, Stop};
use tokio::time::{Instant, timeout_at};

/// The largest number of events that are written together.
const BATCH: usize = 256;

/// Minimum time to stay in the group at the end, so that senders receive the last acknowledgements
/// before this member leaves.
const MIN_LINGER: Duration = Duration::from_millis(300);

/// How long to stay after the last `--count` message if a sender has yet to request confirmation.
const MAX_LINGER: Duration = Duration::from_secs(3);

/// Runs the command.
pub(crate) async fn run(args: &RecvArgs, json: bool) -> Result<u8, Failure> {
    if args.raw && json && args.out.is_none() {
        return Err(Failure::usage("--raw and --json cannot both write to standard output")
            .hint("add --out FILE"));
    }
    let mut stop = Stop::new()?;
    let printer = Printer::open(args, json).map_err(|e| Failure::run(e.to_string()))?;
    let (ch, source) = stop.signals.interruptible(Source::join(args)).await?;
    stop.start_timer(args);
    let mut receiver = Receiver {
        args,
        ch: ch.clone(),
        source,
        printer,
        stop,
        totals: BTreeMap::new(),
        unconfirmed: BTreeSet::new(),
        first_message: None,
    };
    let outcome = receiver.run().await;
    // Keep `receiver` alive until the member has left. Dropping its source earlier would report
    // to senders that this member is not subscribed.
    if let Some(evicted) = ch.evicted() {
        return Err(evicted.clone().into());
    }
    if let Err(e) = ch.close().await {
        tracing::warn!("did not leave the group cleanly: {e}");
    }
    match outcome {
        Ok(code) | Err(Abort::Blocked(Reason::Signal(code))) => Ok(code),
        // Standard error may be the pipe that is blocked, so only the exit code reports this.
        Err(Abort::Blocked(Reason::Deadline)) => Ok(5),
        Err(Abort::Write(e)) if e.kind() == io::ErrorKind::BrokenPipe => Ok(0),
        Err(Abort::Write(e)) => Err(Failure::run(e.to_string())),
        Err(Abort::Closed) => Err(Failure::run("cannot receive messages: the channel closed")),
    }
}

/// Why the command ends without acknowledging the messages that it holds.
enum Abort {
    Write(io::Error),
    /// The output was still blocked after a signal or the deadline.
    Blocked(Reason),
    Closed,
}

/// The state of a running `recv` command.
struct Receiver<'a> {
    args: &'a RecvArgs,
    ch: Channel,
    source: Source,
    printer: Printer,
    stop: Stop,
    totals: BTreeMap<Address, Totals>,
    /// Senders that have not yet sent a confirmation request since their last data message.
    unconfirmed: BTreeSet<Address>,
    first_message: Option<Instant>,
}

impl Receiver<'_> {
    /// Returns the exit code.
    async fn run(&mut self) -> Result<u8, Abort> {
        let stopped = self.receive().await?;
        let seconds = self.first_message.map_or(0.0, |first| first.elapsed().as_secs_f64());
        for (sender, totals) in &self.totals {
            self.printer.summary(&output::member(&self.ch, *sender), totals, seconds);
        }
        self.linger(if stopped.is_none() { MAX_LINGER } else { MIN_LINGER }).await;
        self.flush().await?;
        Ok(match stopped {
            Some(Reason::Signal(code)) => code,
            Some(Reason::Deadline) if self.args.count.is_some() => 5,
            Some(Reason::Deadline) | None => 0,
        })
    }

    /// Writes messages until `--count` is reached (`None`), a signal arrives or the deadline
    /// passes.
    async fn receive(&mut self) -> Result<Option<Reason>, Abort> {
        let mut remaining = self.args.count.unwrap_or(u64::MAX);
        let mut pace = self.args.rate.map(RateLimiter::new);
        while remaining > 0 {
            let limit = if pace.is_some() { 1 } else { remaining.min(BATCH as u64) as usize };
            let batch = tokio::select! {
                biased;
                reason = self.stop.wait() => return Ok(Some(reason)),
                batch = self.source.next_batch(limit) => batch,
            };
            if batch.is_empty() {
                return Err(Abort::Closed);
            }
            let mut bytes = 0;
            for incoming in batch {
                match incoming {
                    Incoming::Event(Event::Message(message)) => {
                        if let Some(size) = self.accept(&message) {
                            remaining -= 1;
                            bytes += size;
                        }
                    }
                    Incoming::Event(event) => self.printer.event(&self.ch, &event).await,
                    Incoming::Topic(Item::Message(message)) => {
                        remaining -= 1;
                        bytes += self.accept_value(&message);
                    }
                    Incoming::Topic(Item::Gap(gap)) => self.printer.gap(&self.ch, &gap),
                    Incoming::Topic(Item::StateRequest(_)) => {}
                }
            }
            self.flush().await?;
            if remaining > 0
                && let Some(pace) = &mut pace
            {
                tokio::select! {
                    () = pace.wait(bytes) => {}
                    reason = self.stop.wait() => return Ok(Some(reason)),
                }
            }
        }
        Ok(None)
    }

    /// Adds a message to the output and returns its payload size in bytes. Returns `None` for a
    /// message that is not output: a confirmation request or probe, a message without a source, or
    /// this member's own message without `--own`.
    fn accept(&mut self, message: &Message) -> Option<usize> {
        let sender = message.source().filter(|s| self.args.own || *s != self.ch.address())?;
        if confirmation::is_request(message) {
            self.note_request(sender, message);
            return None;
        }
        let payload = message.bytes().cloned();
        let payload = payload.unwrap_or_else(|| Bytes::from(output::text(message)));
        self.first_message.get_or_insert_with(Instant::now);
        self.totals.entry(sender).or_default().add(&payload);
        if sender.is_rgroups() {
            self.unconfirmed.insert(sender);
        }
        self.printer.message(|| output::member(&self.ch, sender), message.headers(), &payload);
        Some(payload.len())
    }

    /// Adds a topic message to the output, and returns the size of its JSON text in bytes.
    fn accept_value(&mut self, message: &TopicMessage<Json>) -> usize {
        let TopicMessage { source, value: Json(value), headers, topic, .. } = message;
        let text = value.to_string();
        self.first_message.get_or_insert_with(Instant::now);
        self.totals.entry(*source).or_default().add(text.as_bytes());
        let from = output::member(&self.ch, *source);
        self.printer.value(&from, topic.as_deref(), headers, value);
        text.len()
    }

    /// Records that `sender` has requested confirmation. A probe, which only asks whether this
    /// member receives messages, does not count.
    fn note_request(&mut self, sender: Address, request: &Message) {
        if !confirmation::is_probe(request) {
            self.unconfirmed.remove(&sender);
        }
    }

    async fn flush(&mut self) -> Result<(), Abort> {
        tokio::select! {
            biased;
            written = self.printer.flush() => written.map_err(Abort::Write),
            reason = self.stop.wait_with_grace() => Err(Abort::Blocked(reason)),
        }
    }

    /// Acknowledges the senders' confirmation requests before leaving, for at most `limit`.
    /// Messages that arrive now are not written, so they are reported to their senders as failed.
    async fn linger(&mut self, limit: Duration) {
        let start = Instant::now();
        let mut deadline = start + MIN_LINGER;
        loop {
            let until = if self.unconfirmed.is_empty() { deadline } else { start + limit };
            let Ok(mut batch) = timeout_at(until, self.source.next_batch(1)).await else { return };
            match batch.pop() {
                Some(Incoming::Event(Event::Message(message))) => {
                    let Some(sender) = message.source() else { continue };
                    if confirmation::is_request(&message) {
                        self.note_request(sender, &message);
                        deadline = (Instant::now() + MIN_LINGER).min(start + limit);
                    } else {
                        self.source.fail();
                        self.unconfirmed.remove(&sender);
                    }
                }
                Some(Incoming::Event(Event::View(view))) => {
                    self.unconfirmed.retain(|s| view.contains(*s))
                }
                Some(Incoming::Topic(Item::Message(_))) => self.source.fail(),
                Some(_) => {}
                None => return,
            }
            // `timeout_at` never expires while events are ready, so check the deadline explicitly.
            if Instant::now() >= until {
                return;
            }
        }
    }
}
