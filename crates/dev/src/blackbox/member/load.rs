//! The load generator of a member: random calls to `send`, `send_and_wait` and `flush`, each of
//! which is logged.

use super::log::Log;
use super::{member_id, member_ids, payload, view_id};
use crate::blackbox::record::{Call, CallId, CallResult, Level, Outcome, Record, Send};
use fastrand::Rng;
use rgroups::{
    AckOptions, Address, Channel, Flags, Message, SendError, SyncEnd, SyncLevel, SyncOutcome,
    ViewId,
};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// The timeout of synchronous calls under load. Short, so that some of them expire.
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout of the calls that must succeed after the faults have ended.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(15);

/// The number of call ids that the load leaves unused, for the final calls of [`Load::confirm`].
const RESERVED_IDS: CallId = 1000;

/// The size of a multicast of the bulk load, in bytes.
const BULK_SIZE: usize = 40_000;

/// The pause between two multicasts of the bulk load. Each member offers about 30 Mbit/s.
const BULK_INTERVAL: Duration = Duration::from_millis(10);

/// Each flag, and the share of sends that have it.
const FLAGS: [(Flags, f64); 4] = [
    (Flags::OOB, 0.1),
    (Flags::NO_FC, 0.08),
    (Flags::NO_TOTAL_ORDER, 0.08),
    (Flags::DONT_BUNDLE, 0.05),
];

pub(super) struct Load {
    channel: Channel,
    log: Rc<Log>,
    next_id: Cell<CallId>,
    stopped: Cell<bool>,
    is_bulk_enabled: Cell<bool>,
}

impl Load {
    pub(super) fn new(channel: Channel, log: Rc<Log>) -> Self {
        Self {
            channel,
            log,
            next_id: Cell::new(0),
            stopped: Cell::new(false),
            is_bulk_enabled: Cell::new(false),
        }
    }

    /// Makes random calls, one at a time, until [`Load::stop`].
    pub(super) async fn run(self: Rc<Self>, seed: u64) {
        let mut rng = Rng::with_seed(seed);
        while self.is_running() {
            match rng.u8(..100) {
                0..2 => {
                    // A call that directly follows a burst must cover messages still in flight.
                    for _ in 0..rng.u8(5..40) {
                        let burst = Send { size: rng.usize(10..2000), ..Send::default() };
                        self.send(None, burst, LOAD_TIMEOUT).await;
                    }
                    if rng.bool() {
                        self.flush(LOAD_TIMEOUT).await;
                    } else {
                        let send = random_send(&mut rng, Some(Level::Deliver));
                        self.send(None, send, LOAD_TIMEOUT).await;
                    }
                }
                2..4 => self.flush(LOAD_TIMEOUT).await,
                kind => {
                    let levels =
                        [Level::Receive, Level::Contiguous, Level::Deliver, Level::Deliver];
                    let level = rng.choice(levels).filter(|_| kind < 14);
                    let member = rng.choice(self.channel.view().members()).copied();
                    let to = member.filter(|_| rng.f64() < 0.3);
                    self.send(to, random_send(&mut rng, level), LOAD_TIMEOUT).await;
                }
            }
            tokio::time::sleep(Duration::from_millis(rng.u64(..120))).await;
        }
    }

    /// Sends a steady stream of multicasts while [`Load::set_bulk`] enables it, until
    /// [`Load::stop`].
    pub(super) async fn run_bulk(self: Rc<Self>) {
        while self.is_running() {
            if self.is_bulk_enabled.get() {
                self.send(None, Send { size: BULK_SIZE, ..Send::default() }, LOAD_TIMEOUT).await;
            }
            tokio::time::sleep(BULK_INTERVAL).await;
        }
    }

    pub(super) fn set_bulk(&self, is_enabled: bool) {
        self.is_bulk_enabled.set(is_enabled);
    }

    fn is_running(&self) -> bool {
        !self.stopped.get() && self.next_id.get() < CallId::MAX - RESERVED_IDS
    }

    pub(super) fn stop(&self) {
        self.stopped.set(true);
    }

    /// Sends a synchronous multicast and flushes, to confirm that the group works after the faults.
    pub(super) async fn confirm(&self) {
        // The first round reports the separations, and the failures of temporary subscriptions.
        for _ in 0..2 {
            let send = Send { size: 100, level: Some(Level::Deliver), ..Send::default() };
            self.send(None, send, CONFIRM_TIMEOUT).await;
            self.flush(CONFIRM_TIMEOUT).await;
        }
    }

    async fn send(&self, to: Option<Address>, send: Send, timeout: Duration) {
        let (id, view) = self.begin(Call::Send(Send { to: to.map(member_id), ..send }));
        let payload = payload::generate(id, send.size);
        let message = match to {
            Some(member) => Message::unicast(member, payload),
            None => Message::multicast(payload),
        };
        let message = message.with_flags(Flags::from_bits_retain(send.flags));
        let result = match send.level {
            None => self.channel.send(message).await.map(|()| CallResult::Accepted),
            Some(level) => {
                let level = match level {
                    Level::Receive => SyncLevel::OnReceive,
                    Level::Contiguous => SyncLevel::OnContiguous,
                    Level::Deliver => SyncLevel::OnDeliver,
                };
                let sync = AckOptions::default().with_level(level).with_timeout(timeout);
                self.channel.send_and_wait(message, sync).await.map(|o| self.result(&o, view))
            }
        };
        self.end(id, result);
    }

    async fn flush(&self, timeout: Duration) {
        let (id, view) = self.begin(Call::Flush);
        self.end(id, self.channel.flush(Some(timeout)).await.map(|o| self.result(&o, view)));
    }

    fn begin(&self, call: Call) -> (CallId, ViewId) {
        let id = self.next_id.replace(self.next_id.get() + 1);
        let view = self.channel.view().id();
        self.log.write(&Record::Call { id, view: view_id(view), call });
        (id, view)
    }

    fn end(&self, id: CallId, result: Result<CallResult, SendError>) {
        let result = result.unwrap_or_else(|error| match error {
            SendError::Closed => CallResult::Closed,
            refusal => CallResult::Refused(refusal.to_string()),
        });
        self.log.write(&Record::Return { id, result });
    }

    fn result(&self, outcome: &SyncOutcome, view_at_call: ViewId) -> CallResult {
        let unacknowledged = [&outcome.left[..], &outcome.failed, &outcome.missing].concat();
        match outcome.end {
            SyncEnd::NotSent => {
                CallResult::Refused("send timed out waiting for flow control".to_owned())
            }
            SyncEnd::Closed => CallResult::Closed,
            _ => CallResult::Outcome(Outcome {
                success: outcome.is_success(),
                acknowledged: member_ids(&outcome.acknowledged),
                unacknowledged: member_ids(&unacknowledged),
                failed: member_ids(&outcome.failed),
                not_subscribed: member_ids(&outcome.not_subscribed),
                view_unchanged: self.channel.view().id() == view_at_call,
            }),
        }
    }
}

fn random_send(rng: &mut Rng, level: Option<Level>) -> Send {
    let size = match rng.u8(..100) {
        0..3 => 0,
        3..80 => rng.usize(payload::MIN_SIZE..200),
        80..94 => rng.usize(200..10_000),
        // Around the fragment size.
        94..97 => rng.usize(59_900..60_100),
        _ => rng.usize(60_000..=payload::MAX_SIZE),
    };
    let chosen = FLAGS.iter().filter(|(_, share)| rng.f64() < *share);
    let mut flags: Flags = chosen.map(|(flag, _)| *flag).collect();
    match rng.u8(..30) {
        // Empty messages are only counted, so an unreliable one could hide the loss of another.
        0 if level.is_none() && size > 0 => flags |= Flags::NO_RELIABILITY,
        1 if level.is_none() => flags |= Flags::RSVP_NB,
        _ => {}
    }
    Send { to: None, size, flags: flags.bits(), level }
}
