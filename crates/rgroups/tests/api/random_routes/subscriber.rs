//! The readers of a member: its subscriptions and its RPC handler.

use super::app::{App, Payload, TOPICS, WORK};
use super::history::{Kind, MessageId, Route, State};
use crate::simulated::{ms, secs};
use rgroups::topic::{Gap, Item, Overflow, StateRequest, Subscription};
use rgroups::{Channel, ChannelBuilder};
use std::collections::BTreeSet;
use std::panic::resume_unwind;
use std::time::Duration;
use tokio::time::sleep;

/// How often a subscription hangs at most, so that a run ends.
const MAX_HANGS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Behaviour {
    /// Starts from another member's state, and provides its own.
    Replica,
    /// Publishes one reply on this topic for every message that is not a reply.
    Replying(&'static str),
    Slow,
    DropOldest,
    /// Sometimes stops for longer than its `Overflow::CutOff` allows.
    Hanging,
    /// Calls `fail` for some messages.
    Failing,
    /// Panics at some message, and subscribes again later.
    Panicking,
    /// Drops the subscription during or after some message, and subscribes again later.
    Dropping,
}

/// The work that a reader does for each message.
#[derive(Clone)]
struct Worker {
    app: App,
    /// An index into the readers of the history.
    reader: usize,
    delay: Duration,
    reply_topic: Option<&'static str>,
}

impl Worker {
    async fn handle(&self, channel: &Channel, payload: &Payload) {
        let now = self.app.now();
        let unconsumed = channel.gauges().unconsumed_bytes;
        let (route, kind) = {
            let history = &mut self.app.shared().history;
            history.readers[self.reader].reads.push((now, payload.0));
            let peak = &mut history.members[self.app.index].peak_unconsumed_bytes;
            *peak = unconsumed.max(*peak);
            let message = &history.messages[payload.0];
            (message.route, message.kind)
        };
        if !self.delay.is_zero() {
            sleep(self.delay).await;
        }
        if let Some(topic) = self.reply_topic
            && kind != Kind::Reply
        {
            // The reply must not be larger than the request, although its id may be longer.
            let size = payload.1.len() - 4;
            let was_blocked = self.app.publish(channel, topic, Kind::Reply, size).await;
            if was_blocked && route == Route::Topic(topic) {
                self.app.count("blocked reply on the same topic");
            }
        }
    }

    fn record_consumed(&self, id: MessageId) {
        let now = self.app.now();
        self.app.shared().history.readers[self.reader].consumed.insert(id, now);
    }

    /// Withdraws the consumption of a message that has ended at this instant. The cut-off had failed it.
    fn forget_cut_off_message(&self) {
        let now = self.app.now();
        let reader = &mut self.app.shared().history.readers[self.reader];
        let Some((_, last)) = reader.reads.last() else { return };
        if reader.consumed.get(last).is_some_and(|time| time.elapsed == now.elapsed) {
            reader.consumed.remove(last);
        }
    }

    fn record_end(&self) {
        let now = self.app.now();
        self.app.shared().history.readers[self.reader].end = now;
    }
}

/// Registers a handler that may be slow, reply on a topic, and panic.
pub(super) fn serve(app: &App, builder: ChannelBuilder) -> ChannelBuilder {
    let delay = ms(app.pick(&[0, 5, 40]));
    let reply_topic = app.pick(&[None, None, None, Some(TOPICS[1])]);
    let reader = app.add_reader(Route::Method, format!("{delay:?}, replies on {reply_topic:?}"));
    let worker = Worker { app: app.clone(), reader, delay, reply_topic };
    builder.serve(WORK, move |caller, payload: Payload| {
        let worker = worker.clone();
        let channel = caller.channel().clone();
        async move {
            worker.handle(&channel, &payload).await;
            if worker.app.below(40) == 0 {
                worker.app.count("handler panicked");
                resume_unwind(Box::new("injected panic"));
            }
            worker.record_consumed(payload.0);
            Ok(payload.0)
        }
    })
}

pub(super) struct Subscriber {
    worker: Worker,
    topic: &'static str,
    behaviour: Behaviour,
    subscription: Subscription<Payload>,
}

impl Subscriber {
    pub(super) fn new(
        app: &App,
        topic: &'static str,
        behaviour: Behaviour,
        mut subscription: Subscription<Payload>,
    ) -> Self {
        if behaviour == Behaviour::DropOldest {
            subscription = subscription.with_overflow(Overflow::DropOldest(1 + app.below(4)));
        }
        if behaviour == Behaviour::Hanging {
            subscription = subscription.with_overflow(Overflow::CutOff(secs(1)));
        }
        let delay = match behaviour {
            Behaviour::Slow | Behaviour::DropOldest => ms(app.pick(&[10, 30])),
            _ => ms(app.pick(&[0, 0, 3])),
        };
        let reply_topic = match behaviour {
            Behaviour::Replying(topic) => Some(topic),
            _ => None,
        };
        let reader = app.add_reader(Route::Topic(topic), format!("{behaviour:?}, {delay:?}"));
        let worker = Worker { app: app.clone(), reader, delay, reply_topic };
        Self { worker, topic, behaviour, subscription }
    }

    /// Reads in a task of its own, and subscribes again whenever that task ends.
    pub(super) async fn supervise(mut self) {
        let app = self.worker.app.clone();
        let Self { topic, behaviour, .. } = self;
        loop {
            let result = app.host.spawn(self.read()).await;
            app.expect("no-panic", result.is_ok() || behaviour == Behaviour::Panicking, result);
            sleep(ms(app.pick(&[0, 50, 1_000]))).await;
            if !app.is_running() || !app.channel().is_open() {
                return;
            }
            let prefix =
                if behaviour == Behaviour::Replica { None } else { app.pick_prefix(topic) };
            let subscription = match prefix {
                Some(prefix) => app.channel().subscribe_prefix(prefix).await,
                None => app.channel().topic(topic).subscribe().await,
            };
            self = Self::new(&app, topic, behaviour, subscription);
        }
    }

    async fn read(mut self) {
        let worker = self.worker.clone();
        let app = &worker.app;
        let channel = app.channel();
        if self.behaviour == Behaviour::Replica {
            self.fetch_state().await;
        }
        let mut hangs = 0;
        while let Some(item) = self.subscription.next().await {
            let payload = match item {
                Item::Message(message) => message.value,
                Item::Gap(gap) => {
                    if gap == Gap::CutOff {
                        worker.forget_cut_off_message();
                    }
                    self.record_gap(gap);
                    continue;
                }
                Item::StateRequest(request) => {
                    self.provide_state(request);
                    continue;
                }
            };
            worker.handle(&channel, &payload).await;
            let misbehaves = app.below(15) == 0;
            match self.behaviour {
                Behaviour::Failing if misbehaves => self.subscription.fail(),
                Behaviour::Hanging if misbehaves && hangs < MAX_HANGS => {
                    hangs += 1;
                    sleep(ms(app.pick(&[500, 1_500, 3_500]))).await;
                    worker.record_consumed(payload.0);
                }
                Behaviour::Panicking if misbehaves => {
                    app.count("subscriber panicked");
                    worker.record_end();
                    // Unlike `panic!`, this prints nothing.
                    resume_unwind(Box::new("injected panic"));
                }
                Behaviour::Dropping if misbehaves => {
                    app.count("subscription dropped");
                    if app.below(2) == 0 {
                        worker.record_consumed(payload.0);
                        self.subscription.ack();
                    }
                    worker.record_end();
                    return;
                }
                _ => worker.record_consumed(payload.0),
            }
        }
        app.expect("stream-stays-open", !app.is_running(), self.behaviour);
        worker.record_end();
    }

    fn record_gap(&self, gap: Gap) {
        let app = &self.worker.app;
        let (situation, has_cause) = match gap {
            Gap::Overflow { .. } => ("gap: overflow", self.behaviour == Behaviour::DropOldest),
            Gap::CutOff => ("gap: cut off", self.behaviour == Behaviour::Hanging),
            Gap::Separated => ("gap: separated", app.is_after_fault()),
            Gap::MemberLost { .. } => ("gap: member lost", app.is_after_fault()),
            Gap::Dropped { .. } => ("gap: dropped", app.may_lose_messages()),
            // The oracles also require a hole in the state, which only the whole history shows.
            Gap::MissingFromState { .. } => ("gap: missing from state", app.may_lose_messages()),
            _ => ("gap: other", false),
        };
        app.count(situation);
        app.expect("gap-has-cause", has_cause, (self.behaviour, &gap));
        let now = app.now();
        let history = &mut app.shared().history;
        if gap == Gap::Separated {
            history.last_separation = Some(now);
        }
        history.readers[self.worker.reader].gaps.push((now, gap));
    }

    async fn fetch_state(&mut self) {
        let app = &self.worker.app;
        let fetched = loop {
            match self.subscription.fetch_state::<(BTreeSet<MessageId>, bool)>(secs(10)).await {
                Ok(fetched) => break fetched,
                Err(_) if !app.is_running() => return,
                Err(error) => app.expect("state-arrives", app.is_after_fault(), error),
            }
            sleep(ms(500)).await;
        };
        let is_first = app.shared().history.messages.is_empty();
        let (messages, is_complete) = fetched.unwrap_or((BTreeSet::new(), is_first));
        let may_be_incomplete = app.may_lose_messages() || !app.is_running();
        app.expect("state-arrives", is_complete || may_be_incomplete, "no complete state");
        if !messages.is_empty() {
            app.count("state with messages");
        }
        let state = State { messages, is_complete, arrived: app.now() };
        app.shared().history.readers[self.worker.reader].state = Some(state);
    }

    fn provide_state(&self, request: StateRequest) {
        let shared = self.worker.app.shared();
        let reader = &shared.history.readers[self.worker.reader];
        let state = reader.state.as_ref().expect("only a subscription with a state is asked");
        let messages: Vec<_> = state.messages.iter().chain(reader.consumed.keys()).collect();
        request.respond(&(messages, state.is_complete && reader.gaps.is_empty()));
    }
}
