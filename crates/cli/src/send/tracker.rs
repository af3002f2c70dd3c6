//! Requests confirmations and follows view changes while a transfer runs.
//!
//! A confirmation request asks members to acknowledge all earlier messages. A probe only asks
//! whether a member receives messages at all.

use super::input::Input;
use super::recipients::{Recipients, Response, Status};
use crate::args::SendArgs;
use crate::failure::Failure;
use crate::{confirmation, members, output};
use rgroups::{AckOptions, Address, Channel, SendError, SyncLevel, SyncOutcome, View, Views};
use rgroups_core::types::capabilities;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, timeout_at};

/// Confirmation is requested whenever no message has been sent for this long, so that a receiver
/// can confirm and leave while the sender still waits for input.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum time to delay the first message while waiting for responses to the probes.
const PROBE_WAIT: Duration = Duration::from_secs(2);

/// Maximum number of outstanding requests. At this limit, a pause in the input does not trigger
/// another confirmation request.
const MAX_PENDING: usize = 32;

/// The result of a transfer for one member.
#[derive(Debug)]
pub(super) struct MemberReport {
    pub(super) address: Address,
    pub(super) name: String,
    pub(super) status: Status,
}

/// A handle to the task that tracks a transfer.
pub(super) struct Tracker {
    sent: Arc<AtomicU64>,
    end_of_input: oneshot::Sender<()>,
    task: JoinHandle<Result<Vec<MemberReport>, Failure>>,
}

impl Tracker {
    /// Starts tracking a transfer to `to`, or to all other members of the current view.
    pub(super) async fn start(
        ch: &Channel,
        to: Option<Address>,
        input: &Input,
        args: &SendArgs,
    ) -> Result<Self, Failure> {
        let mut views = ch.views();
        let view = views.latest();
        let members = to.map_or_else(|| others(ch, &view), |member| vec![member]);
        let sent = Arc::new(AtomicU64::new(0));
        let mut task = Task {
            ch: ch.clone(),
            to,
            timeout: args.timeout,
            // Whether the input is standard input, which may pause between messages.
            input_can_idle: matches!(input, Input::Lines(_)),
            sent: Arc::clone(&sent),
            views,
            view,
            recipients: Recipients::new(members.iter().copied()),
            names: BTreeMap::new(),
            pending: JoinSet::new(),
            unanswered: 0,
        };
        if to.is_none() {
            members.into_iter().for_each(|member| task.probe(member));
            task.identify_receivers(args).await?;
        }
        let (end_of_input, ended) = oneshot::channel();
        Ok(Self { sent, end_of_input, task: tokio::spawn(task.run(ended)) })
    }

    /// Records that the channel has accepted one more message.
    pub(super) fn message_sent(&self) {
        self.sent.fetch_add(1, Ordering::Release);
    }

    /// Requests the final confirmation and returns the result for each member.
    pub(super) async fn finish(self) -> Result<Vec<MemberReport>, Failure> {
        drop(self.end_of_input);
        self.task.await.map_err(|e| Failure::run(format!("cannot confirm delivery: {e}")))?
    }
}

/// The outcome of a request, and the number of messages it covers (`None` for a probe).
type Reply = (Option<u64>, Result<SyncOutcome, SendError>);

/// The state of the background task behind a [`Tracker`].
struct Task {
    ch: Channel,
    to: Option<Address>,
    timeout: Duration,
    input_can_idle: bool,
    sent: Arc<AtomicU64>,
    views: Views,
    /// The last view that was applied to `recipients`.
    view: View,
    recipients: Recipients,
    /// The names of all members seen so far. The channel forgets the names of former members, but
    /// the report needs them.
    names: BTreeMap<Address, String>,
    /// The outstanding confirmation requests and probes. They are never cancelled, because the
    /// response to any of them may report that a member failed to process a message.
    pending: JoinSet<Reply>,
    /// The number of confirmation requests in `pending`.
    unanswered: usize,
}

impl Task {
    /// Probes the members before the first message is sent, and waits up to `PROBE_WAIT` for each
    /// to respond or leave. Without this, another `send` process that is just leaving would be
    /// reported as a receiver that left without confirming.
    async fn identify_receivers(&mut self, args: &SendArgs) -> Result<(), Failure> {
        self.remember_names();
        loop {
            let deadline = Instant::now() + PROBE_WAIT;
            while let Ok(Some(reply)) = timeout_at(deadline, self.pending.join_next()).await {
                self.apply_reply(
                    reply.map_err(|e| Failure::run(format!("cannot confirm delivery: {e}")))?,
                )?;
            }
            let probes_before = self.pending.len();
            self.apply_latest_view(true);
            if self.view.members().len() < args.members {
                members::wait_for(args.members, args.join.join_timeout, &self.ch).await?;
            } else if self.pending.len() == probes_before {
                self.recipients.begin();
                return Ok(());
            }
        }
    }

    async fn run(mut self, mut ended: oneshot::Receiver<()>) -> Result<Vec<MemberReport>, Failure> {
        let mut ticks = tokio::time::interval(IDLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut sent_at_last_tick, mut requested) = (0, 0);
        let mut sending = true;
        while sending || !self.pending.is_empty() {
            tokio::select! {
                _ = &mut ended, if sending => {
                    sending = false;
                    self.request_confirmation();
                }
                _ = ticks.tick(), if sending && self.input_can_idle => {
                    let sent = self.sent();
                    let idle = std::mem::replace(&mut sent_at_last_tick, sent) == sent;
                    if idle && sent > requested && self.pending.len() < MAX_PENDING {
                        requested = self.request_confirmation();
                    }
                }
                changed = self.views.next() => {
                    changed.ok_or_else(|| Failure::closed(&self.ch, "confirm delivery"))?;
                    self.apply_latest_view(sending || self.unanswered > 0);
                }
                Some(reply) = self.pending.join_next() => {
                    // Apply the latest view first: an acknowledgement must not count if the member
                    // was excluded and merged back before it sent the acknowledgement.
                    self.apply_latest_view(sending || self.unanswered > 0);
                    self.apply_reply(reply.map_err(|e| Failure::run(format!("cannot confirm delivery: {e}")))?)?;
                }
            }
            self.remember_names();
        }
        let report = |(address, status)| {
            let name = self.names.get(&address).cloned();
            let name = name.unwrap_or_else(|| output::name(&self.ch, address));
            MemberReport { address, name, status }
        };
        Ok(self.recipients.statuses(self.sent()).map(report).collect())
    }

    fn sent(&self) -> u64 {
        self.sent.load(Ordering::Acquire)
    }

    /// Sends a confirmation request, and returns the number of messages that it covers.
    fn request_confirmation(&mut self) -> u64 {
        self.unanswered += 1;
        let sent = self.sent();
        let (ch, to, timeout) = (self.ch.clone(), self.to, Some(self.timeout));
        self.pending.spawn(async move { (Some(sent), ch.confirm_delivery(to, timeout).await) });
        sent
    }

    /// Asks whether `member` receives messages. This is done as soon as the member is known, because
    /// it cannot be asked once it has left. Members without RSVP cannot respond, and count as
    /// receivers.
    fn probe(&mut self, member: Address) {
        if !capabilities::flushes(member.into()) {
            return self.recipients.record_response(member, Response::Acknowledged(None));
        }
        let (ch, probe) = (self.ch.clone(), confirmation::probe(member));
        let sync =
            AckOptions::default().with_level(SyncLevel::OnDeliver).with_timeout(self.timeout);
        self.pending.spawn(async move { (None, ch.send_and_wait(probe, sync).await) });
    }

    fn apply_latest_view(&mut self, in_progress: bool) {
        let view = self.views.latest();
        if view.id() == self.view.id() {
            return;
        }
        // An administrative member changes the id of this member's partition without a new view.
        let is_own = |g: &View| g.id() == self.view.id() || g.members() == self.view.members();
        let other_partitions = view.subgroups().iter().filter(|g| !is_own(g));
        let separated: Vec<Address> = other_partitions.flat_map(View::members).copied().collect();
        self.recipients.view_changed(view.members(), &separated);
        // Accepted messages can be queued until the final confirmation, and reach later joiners.
        if in_progress && self.to.is_none() {
            for member in others(&self.ch, &view) {
                if self.recipients.add(member, self.sent()) {
                    self.probe(member);
                }
            }
        }
        self.view = view;
    }

    fn apply_reply(&mut self, (covers, outcome): Reply) -> Result<(), Failure> {
        self.unanswered -= usize::from(covers.is_some());
        let outcome = match outcome {
            Ok(outcome) => outcome,
            // The recipient is no longer a member. This is not an error here, because its departure
            // is recorded when the view without it is applied.
            Err(SendError::NotMember(_)) => return Ok(()),
            Err(e) => return Err(Failure::run(format!("cannot confirm delivery: {e}"))),
        };
        self.recipients.record_outcome(&outcome, covers);
        Ok(())
    }

    fn remember_names(&mut self) {
        let named = |member: &Address| Some((*member, self.ch.name_of(*member)?));
        self.names.extend(self.view.members().iter().filter_map(named));
    }
}

fn others(ch: &Channel, view: &View) -> Vec<Address> {
    view.members().iter().copied().filter(|m| *m != ch.address()).collect()
}
