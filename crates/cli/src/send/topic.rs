//! `send --topic`: publishes JSON values to a typed topic.
//!
//! A subscriber could not decode an empty confirmation request, so each message is itself
//! published synchronously.

use super::input::Input;
use super::recipients::Recipients;
use super::summary::Summary;
use super::tracker::MemberReport;
use crate::args::{AckLevel, SendArgs};
use crate::failure::Failure;
use crate::totals::Totals;
use crate::{json, output};
use rgroups::{AckOptions, Address, Channel, SyncEnd, SyncLevel, SyncOutcome};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Instant;

/// Reports the usage errors that can be found before the join.
pub(super) fn check(args: &SendArgs, input: &Input) -> Result<(), Failure> {
    if args.to.is_some() && args.ack == AckLevel::None {
        return Err(Failure::usage("--to cannot be combined with --ack none"));
    }
    if let Input::Single(Some(text)) = input {
        match &args.file {
            Some(path) => json::parse(text, &path.display().to_string())?,
            None => json::parse(text, "the message")?,
        };
    }
    Ok(())
}

/// Publishes `input`, which has passed [`check`], until it ends or an acknowledgement times out.
pub(super) async fn publish(
    args: &SendArgs,
    name: &str,
    to: Option<Address>,
    mut input: Input,
    ch: &Channel,
) -> Result<Summary, Failure> {
    let topic = ch.topic::<Value>(name).with_headers(args.headers.to_headers());
    let options = ack_options(args, to);
    output::await_names(ch, &ch.view()).await;
    let start = Instant::now();
    let mut totals = Totals::default();
    let mut acknowledgements =
        Acknowledgements { recipients: Recipients::new(to), names: BTreeMap::new() };
    let mut has_known_subscriber = false;
    let mut line = 0u64;
    while let Some(text) = input.next().await? {
        line += 1;
        if text.trim_ascii().is_empty() {
            continue;
        }
        let value = json::parse(&text, &format!("line {line} of standard input"))?;
        totals.add(value.to_string().as_bytes());
        let Some(options) = &options else {
            if !has_known_subscriber {
                has_known_subscriber = !topic.subscribers().await.is_empty();
            }
            topic.publish(&value).await?;
            continue;
        };
        acknowledgements.remember_names(ch);
        let outcome = topic.publish_and_wait_with(&value, options.clone()).await?;
        let number = totals.messages;
        match outcome.end {
            SyncEnd::Complete | SyncEnd::TimedOut => acknowledgements.record(ch, &outcome, number),
            SyncEnd::NotSent => return Err(blocked(ch, &outcome, number)),
            _ => return Err(Failure::closed(ch, "confirm delivery")),
        }
        if !outcome.is_complete() {
            break;
        }
    }
    let awaited = options.is_some() && totals.messages > 0;
    let members = if awaited { acknowledgements.reports(ch, totals.messages) } else { Vec::new() };
    Ok(Summary {
        totals,
        elapsed: start.elapsed(),
        members,
        awaited,
        unicast: to.is_some(),
        has_known_subscriber,
        allow_no_receivers: args.allow_no_receivers,
        confirm_timeout: args.timeout,
    })
}

fn ack_options(args: &SendArgs, to: Option<Address>) -> Option<AckOptions> {
    let level = match args.ack {
        AckLevel::None => return None,
        AckLevel::Receive => SyncLevel::OnReceive,
        AckLevel::Contiguous => SyncLevel::OnContiguous,
        AckLevel::Deliver => SyncLevel::OnDeliver,
    };
    let mut options = AckOptions::default().with_level(level).with_timeout(args.timeout);
    options.to = to.map(|member| vec![member]);
    Some(options)
}

/// Returns the failure of a message that flow control did not admit in time.
fn blocked(ch: &Channel, outcome: &SyncOutcome, number: u64) -> Failure {
    let names: Vec<String> = outcome.missing.iter().map(|m| output::member(ch, *m)).collect();
    let names = names.join(", ");
    Failure::run(format!(
        "message {number} was not sent: timed out waiting for credit from {names}"
    ))
    .with_exit_code(5)
}

/// The other members' responses to the messages so far.
struct Acknowledgements {
    recipients: Recipients,
    /// The names of all members seen so far, because the channel forgets those of former members.
    names: BTreeMap<Address, String>,
}

impl Acknowledgements {
    fn remember_names(&mut self, ch: &Channel) {
        let named = |member: &Address| Some((*member, ch.name_of(*member)?));
        self.names.extend(ch.view().members().iter().filter_map(named));
    }

    /// Records the outcome of message `number`, counted from 1.
    fn record(&mut self, ch: &Channel, outcome: &SyncOutcome, number: u64) {
        let SyncOutcome { acknowledged, failed, not_subscribed, missing, left, .. } = outcome;
        let present: Vec<Address> = [acknowledged, failed, not_subscribed, missing]
            .into_iter()
            .flatten()
            .copied()
            .collect();
        for member in present.iter().chain(left) {
            if *member != ch.address() {
                self.recipients.add(*member, number - 1);
            }
        }
        if number == 1 {
            self.recipients.begin();
        }
        self.recipients.view_changed(&present, &[]);
        self.recipients.record_outcome(outcome, Some(number));
    }

    fn reports(&self, ch: &Channel, sent: u64) -> Vec<MemberReport> {
        let mut reports = Vec::new();
        for (address, status) in self.recipients.statuses(sent) {
            let name = self.names.get(&address).cloned();
            let name = name.unwrap_or_else(|| output::name(ch, address));
            reports.push(MemberReport { address, name, status });
        }
        reports
    }
}
