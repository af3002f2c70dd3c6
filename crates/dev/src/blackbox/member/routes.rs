//! The load on one topic and one RPC method.
//!
//! A permanent subscription exists from before the join, and replies on the same topic. Temporary
//! subscriptions end by a panic or by being dropped.

use super::log::Log;
use super::{member_id, member_ids, view_id};
use crate::blackbox::record::{CallId, Record, RouteCall, RouteRecord};
use fastrand::Rng;
use rgroups::rpc::{CallError, CallOptions, Method, RpcError, Targets, Wait};
use rgroups::topic::{Item, Subscription, Topic, TopicError};
use rgroups::{AckOptions, Address, Channel, ChannelBuilder, SendError, SyncEnd};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::sleep;

pub(super) const TOPIC: &str = "topic";
const WORK: Method<CallId, ()> = Method::new("work").limit(4);

/// The timeout of synchronous publishes and RPCs. Short, so that some of them expire.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The id of the call, whether it asks for replies, and padding.
pub(super) type Payload = (CallId, bool, String);

/// Registers the handler, which takes a few milliseconds.
pub(super) fn serve(builder: ChannelBuilder, log: Log) -> ChannelBuilder {
    let log = Arc::new(log);
    builder.serve(WORK, move |caller, id: CallId| {
        let log = Arc::clone(&log);
        let from = member_id(caller.source);
        async move {
            sleep(Duration::from_millis(u64::from(id % 8))).await;
            log.write(&Record::Route(RouteRecord::Consumed { from, id }));
            Ok(())
        }
    })
}

pub(super) struct RouteLoad {
    channel: Channel,
    topic: Topic<Payload>,
    log: Rc<Log>,
    next_id: Cell<CallId>,
    stopped: Cell<bool>,
}

impl RouteLoad {
    pub(super) fn new(channel: Channel, log: Rc<Log>) -> Self {
        let topic = channel.topic::<Payload>(TOPIC);
        Self { channel, topic, log, next_id: Cell::new(0), stopped: Cell::new(false) }
    }

    /// Ends the calls, the replies and the failures. The subscriptions keep reading.
    pub(super) fn stop(&self) {
        self.stopped.set(true);
    }

    /// Makes random calls, one at a time, until [`RouteLoad::stop`].
    pub(super) async fn run(self: Rc<Self>, seed: u64) {
        let mut rng = Rng::with_seed(seed);
        while !self.stopped.get() {
            match rng.u16(..300) {
                0 => {
                    // More than the topic's window, in a run with reduced credit.
                    for _ in 0..20 {
                        self.publish(true, 50_000).await;
                    }
                }
                1..10 => {
                    for _ in 0..20 {
                        self.call(RouteCall::OneWay).await;
                    }
                }
                10..40 => self.call(RouteCall::Request).await,
                40..100 => self.publish_and_wait().await,
                _ => self.publish(rng.f64() < 0.2, rng.usize(10..2000)).await,
            }
            sleep(Duration::from_millis(rng.u64(..200))).await;
        }
    }

    /// Reads the permanent subscription, and spends `delay` on each message.
    pub(super) async fn read(
        self: Rc<Self>,
        mut subscription: Subscription<Payload>,
        delay: Rc<Cell<Duration>>,
    ) {
        while let Some(item) = subscription.next().await {
            match item {
                Item::Message(message) => {
                    let (id, wants_reply, padding) = message.value;
                    if !delay.get().is_zero() {
                        sleep(delay.get()).await;
                    }
                    if wants_reply {
                        // No larger than the request, although its id may be longer.
                        self.publish(false, padding.len() - 2).await;
                    }
                    self.write(RouteRecord::Consumed { from: member_id(message.source), id });
                }
                Item::Gap(gap) => self.write(RouteRecord::Gap(gap.to_string())),
                Item::StateRequest(_) => {}
            }
        }
    }

    /// Runs one temporary subscription after another.
    pub(super) async fn resubscribe(self: Rc<Self>, seed: u64) {
        let mut rng = Rng::with_seed(seed);
        while !self.stopped.get() {
            // The error is the injected panic. Any other panic is found on the standard error.
            let _ = spawn_local(Rc::clone(&self).read_briefly(rng.fork())).await;
            sleep(Duration::from_millis(rng.u64(..4000))).await;
        }
    }

    async fn read_briefly(self: Rc<Self>, mut rng: Rng) {
        let mut subscription = self.topic.subscribe().await;
        while let Some(item) = subscription.next().await {
            let Item::Message(message) = item else { continue };
            if self.stopped.get() || rng.u8(..30) > 0 {
                continue;
            }
            if rng.bool() {
                return;
            }
            self.write(RouteRecord::Panicking {
                from: member_id(message.source),
                id: message.value.0,
            });
            // Unlike `panic!`, this prints nothing.
            std::panic::resume_unwind(Box::new("injected panic"));
        }
    }

    async fn publish(&self, wants_reply: bool, size: usize) {
        let Some(id) = self.begin(RouteCall::Publish) else { return };
        match self.topic.publish(&(id, wants_reply, "x".repeat(size))).await {
            Ok(()) => self.accept(id, &[]),
            Err(error) => self.fail(&error),
        }
    }

    async fn publish_and_wait(&self) {
        let Some(id) = self.begin(RouteCall::Publish) else { return };
        let options = AckOptions::default().with_timeout(TIMEOUT);
        match self.topic.publish_and_wait_with(&(id, false, String::new()), options).await {
            Ok(outcome) if matches!(outcome.end, SyncEnd::NotSent | SyncEnd::Closed) => {}
            Ok(outcome) => self.accept(id, &outcome.acknowledged),
            Err(error) => self.fail(&error),
        }
    }

    async fn call(&self, kind: RouteCall) {
        let Some(id) = self.begin(kind) else { return };
        let wait = if kind == RouteCall::OneWay { Wait::None } else { Wait::All };
        let options = CallOptions::default().with_wait(wait).with_timeout(TIMEOUT);
        let Ok(responses) = self.channel.call_many(Targets::All, WORK, &id, options).await else {
            return;
        };
        let mut responded = Vec::new();
        for (target, result) in responses {
            match result {
                Ok(()) => responded.push(target),
                Err(CallError::Rpc(RpcError::Timeout { sent: false, .. })) => return,
                Err(_) => {}
            }
        }
        self.accept(id, &responded);
    }

    /// Logs a call and returns its id, unless the load has stopped or has used up the ids.
    fn begin(&self, kind: RouteCall) -> Option<CallId> {
        if self.stopped.get() {
            return None;
        }
        let id = self.next_id.get();
        self.next_id.set(id.checked_add(1)?);
        self.write(RouteRecord::Call { id, view: view_id(self.channel.view().id()), kind });
        Some(id)
    }

    fn accept(&self, id: CallId, acknowledged: &[Address]) {
        self.write(RouteRecord::Accepted { id, acknowledged: member_ids(acknowledged) });
    }

    fn fail(&self, error: &TopicError) {
        if !matches!(error, TopicError::Send(SendError::Closed)) {
            self.write(RouteRecord::Error(error.to_string()));
        }
    }

    fn write(&self, record: RouteRecord) {
        self.log.write(&Record::Route(record));
    }
}
