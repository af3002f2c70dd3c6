//! `send`: transmits lines, a file or generated messages, and reports which members have them.
//!
//! The design is described in `docs/internals/acknowledgements.md`.

mod input;
mod recipients;
mod summary;
mod topic;
mod tracker;

use crate::args::SendArgs;
use crate::failure::Failure;
use crate::signals::{Signals, leave};
use crate::totals::Totals;
use crate::{join, members};
use input::Input;
use rgroups::{Channel, Message, SendError};
use std::time::Instant;
use summary::Summary;
use tracker::Tracker;

/// Runs the command.
pub(crate) async fn run(args: &SendArgs, json: bool) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let input = Input::open(args)?;
    let mut builder = join::builder(&args.join)?;
    if let Some(name) = &args.topic {
        topic::check(args, &input)?;
        builder = builder.administrative();
        if args.broadcast {
            builder = builder.broadcast(name);
        }
    }
    // Without an event stream, other senders see this member as not subscribed.
    let joining = join::within_timeout(&args.cluster, &args.join, builder.join(&args.cluster));
    let ch = signals.interruptible(joining).await?;
    let outcome = tokio::select! {
        outcome = transfer(args, input, &ch) => outcome,
        code = signals.next() => {
            leave(ch, &mut signals).await;
            return Ok(code);
        }
    };
    if let Ok(summary) = &outcome {
        summary.print(json);
    }
    let is_drained = leave(ch, &mut signals).await;
    Ok(outcome?.exit_code(is_drained))
}

async fn transfer(args: &SendArgs, mut input: Input, ch: &Channel) -> Result<Summary, Failure> {
    members::wait_for(args.members, args.join.join_timeout, ch).await?;
    let to = match &args.to {
        Some(name) => Some(members::resolve(ch, name).await?),
        None => None,
    };
    if let Some(name) = &args.topic {
        return topic::publish(args, name, to, input, ch).await;
    }
    let headers = args.headers.to_headers();
    let tracker = Tracker::start(ch, to, &input, args).await?;
    let start = Instant::now();
    let mut totals = Totals::default();
    while let Some(payload) = input.next().await? {
        let message = match to {
            Some(member) => Message::unicast(member, payload.clone()),
            None => Message::multicast(payload.clone()),
        };
        match ch.send(message.with_headers(headers.clone())).await {
            Ok(()) => {
                tracker.message_sent();
                totals.add(&payload);
            }
            Err(SendError::NotMember(_)) => {
                // The only recipient is no longer a member. Count the message as sent, so that the
                // tracker reports that the recipient left without confirming all messages.
                tracker.message_sent();
                break;
            }
            Err(e) => return Err(Failure::run(format!("cannot send the message: {e}"))),
        }
    }
    let members = tracker.finish().await?;
    Ok(Summary {
        totals,
        elapsed: start.elapsed(),
        members,
        awaited: true,
        unicast: to.is_some(),
        has_known_subscriber: false,
        allow_no_receivers: args.allow_no_receivers,
        confirm_timeout: args.timeout,
    })
}
