//! One run: three members send batches, while one of them is cut off, crashes or leaves.

use super::history::{self, Confirmation, HEALTHY, Handle, History, ROUTES, Route, Time};
use crate::random_network::Network;
use crate::simulated::{ms, secs, size, until};
use rgroups::security::ClusterKey;
use rgroups::testing::{Host, TestNet};
use rgroups::topic::{Item, Subscription, Topic};
use rgroups::{
    AckOptions, Address, Channel, ChannelBuilder, Config, Event, Events, Flags, Message, SyncEnd,
};
use rgroups_core::Rng;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const MEMBERS: usize = 3;
const TASKS: usize = 4;
/// How long the tasks send.
const DURATION: Duration = secs(14);

/// Runs the scenario of `seed`. Multiples of three use total order, and three of four have a fault.
pub(super) fn run(seed: u64) -> History {
    TestNet::run(seed, async |net| {
        let network = Network::of(seed);
        network.prepare(&net);
        let has_total_order = seed.is_multiple_of(3);
        let history = History { has_total_order, ..History::default() };
        let state = Arc::new(Mutex::new((history, Rng::new(seed))));
        let run = Run { net: net.clone(), state, retired: Arc::default() };
        let hosts: Vec<Host> = (0..MEMBERS).map(|index| net.host(&format!("M{index}"))).collect();
        let mut channels = Vec::new();
        for host in &hosts {
            let builder = host.builder_with(config(network, has_total_order));
            channels.push(run.join(host, network.declare_topics(builder)).await);
        }
        until(|| channels.iter().all(|channel| size(channel) == MEMBERS)).await;

        let end = net.elapsed() + DURATION;
        let mut tasks = Vec::new();
        for (host, channel) in hosts.iter().zip(&channels) {
            for _ in 0..TASKS {
                tasks.push(host.spawn(Publisher::new(&run, channel).publish_until(end)));
            }
        }
        if !seed.is_multiple_of(4) {
            run.disturb(&hosts, &channels).await;
        }
        for task in tasks {
            timeout(secs(120), task).await.expect("no task hangs").expect("no task panics");
        }
        hosts.iter().for_each(Host::crash);
        run.retired.lock().expect("not poisoned").clear();
        std::mem::take(&mut run.state().0)
    })
}

/// Returns a stack that excludes a silent member after about 2 s and merges within seconds.
fn config(network: Network, has_total_order: bool) -> Config {
    let mut config = network.preset();
    for (protocol, attribute, value) in [
        ("FD_ALL3", "timeout", "1500ms"),
        ("FD_ALL3", "interval", "300ms"),
        ("VERIFY_SUSPECT2", "timeout", "500ms"),
        ("MERGE3", "min_interval", "500ms"),
        ("MERGE3", "max_interval", "1500ms"),
    ] {
        config = config.set(protocol, attribute, value).expect("valid");
    }
    // The test network has no TLS.
    if !network.uses_tcp() {
        config = config.with_cluster_key(ClusterKey::from_bytes([7; 32]));
    }
    if has_total_order { config.with_total_order().expect("valid") } else { config }
}

/// Returns the flags of the raw message with this index.
fn raw_flags(index: usize) -> Flags {
    [Flags::empty(), Flags::OOB, Flags::NO_TOTAL_ORDER][index % 3]
}

#[derive(Clone)]
struct Run {
    net: TestNet,
    state: Arc<Mutex<(History, Rng)>>,
    retired: Arc<Mutex<Vec<Publisher>>>,
}

impl Run {
    fn state(&self) -> MutexGuard<'_, (History, Rng)> {
        self.state.lock().expect("not poisoned")
    }

    fn now(&self) -> Time {
        let history = &mut self.state().0;
        history.sequence += 1;
        (self.net.elapsed(), history.sequence)
    }

    fn below(&self, n: u64) -> u64 {
        self.state().1.below(n)
    }

    /// Joins with a reader on each route.
    async fn join(&self, host: &Host, mut builder: ChannelBuilder) -> Channel {
        let mut subscriptions = Vec::new();
        for route in ROUTES {
            if let Route::Topic(name) = route {
                subscriptions.push(builder.subscribe::<usize>(name));
            }
        }
        let (channel, events) = builder.connect("test").await.expect("joins");
        let member = channel.address();
        self.state().0.members.push(member);
        host.spawn(self.clone().read_events(member, events));
        for subscription in subscriptions {
            host.spawn(self.clone().read_topic(member, subscription));
        }
        let (run, mut views) = (self.clone(), channel.views());
        host.spawn(async move {
            while let Some(view) = views.next().await {
                let now = run.now();
                run.state().0.views.push((member, now, view.members().to_vec()));
            }
        });
        channel
    }

    async fn read_events(self, member: Address, mut events: Events) {
        while let Some(event) = events.next().await {
            if let Event::Message(message) = event {
                let index = std::str::from_utf8(message.bytes().expect("bytes")).expect("text");
                if !self.handle(member, index.parse().expect("a number")).await {
                    events.fail();
                }
            }
        }
    }

    async fn read_topic(self, member: Address, mut subscription: Subscription<usize>) {
        while let Some(item) = subscription.next().await {
            if let Item::Message(message) = item
                && !self.handle(member, message.value).await
            {
                subscription.fail();
            }
        }
    }

    /// Handles a message, and returns whether that has succeeded.
    async fn handle(&self, member: Address, index: usize) -> bool {
        if self.below(8) == 0 {
            sleep(ms(self.below(40))).await;
        }
        let (now, may_fail) = (self.now(), self.below(25) == 0);
        let message = &mut self.state().0.messages[index];
        let is_success = !may_fail || message.route == HEALTHY;
        message.handled.insert(member, (now, is_success));
        is_success
    }

    async fn disturb(&self, hosts: &[Host], channels: &[Channel]) {
        for round in 0..2 {
            sleep(ms(self.below(2_500))).await;
            let victim = self.below(MEMBERS as u64) as usize;
            let duration = ms(self.below(4_500));
            // A member departs only at the end.
            let step = ["partition", "partition", "pause", "loss", "crash", "leave"]
                [self.below(if round == 0 { 4 } else { 6 }) as usize];
            let now = self.now();
            self.state().0.steps.push(format!("{now:?}: {step} M{victim}, {duration:?}"));
            self.state().0.first_fault.get_or_insert(now);
            let host = &hosts[victim];
            match step {
                "partition" => {
                    let others = (0..MEMBERS).filter(|index| *index != victim);
                    self.net.partition([host], others.map(|index| &hosts[index]));
                }
                "pause" => host.pause(duration),
                "loss" => self.net.set_loss(0.15),
                "crash" => host.crash(),
                _ => drop(host.spawn(channels[victim].clone().close())),
            }
            sleep(duration).await;
            self.net.heal();
            self.net.set_loss(0.0);
        }
    }
}

/// A task with its own handles.
struct Publisher {
    run: Run,
    route: Route,
    channel: Channel,
    /// `None` on the raw route.
    topic: Option<Topic<usize>>,
    /// The indices of `channel` and `topic` in the history.
    channel_index: usize,
    topic_index: usize,
    /// The originals of the clones. A dropped one would pass its reports on to later clones.
    originals: Vec<(Channel, Option<Topic<usize>>)>,
}

impl Publisher {
    fn new(run: &Run, channel: &Channel) -> Self {
        let route = ROUTES[run.below(ROUTES.len() as u64) as usize];
        let mut publisher = Self {
            run: run.clone(),
            route,
            channel: channel.clone(),
            topic: None,
            channel_index: 0,
            topic_index: 0,
            originals: Vec::new(),
        };
        publisher.channel_index = publisher.record_handle(None);
        publisher.open_topic();
        publisher
    }

    fn record_handle(&self, original: Option<usize>) -> usize {
        let created = self.run.now();
        let handles = &mut self.run.state().0.handles;
        handles.push(Handle { created, original });
        handles.len() - 1
    }

    fn open_topic(&mut self) {
        if let Route::Topic(name) = self.route {
            self.topic = Some(self.channel.topic(name));
            self.topic_index = self.record_handle(None);
        }
    }

    fn switch_to_clones(&mut self) {
        let (channel, topic) = (self.channel.clone(), self.topic.clone());
        let channel = std::mem::replace(&mut self.channel, channel);
        self.originals.push((channel, std::mem::replace(&mut self.topic, topic)));
        self.channel_index = self.record_handle(Some(self.channel_index));
        self.topic_index = self.record_handle(Some(self.topic_index));
    }

    async fn publish_until(mut self, end: Duration) {
        while self.run.net.elapsed() < end && self.channel.is_open() {
            for _ in 0..self.run.below(5) {
                self.publish().await;
                sleep(ms(self.run.below(300))).await;
            }
            match self.run.below(10) {
                0 => self.open_topic(),
                1 => self.switch_to_clones(),
                _ => {}
            }
            let is_flush = self.run.below(5) == 0;
            let short = ms(self.run.below(20));
            match self.run.below(8) {
                0 => {
                    let is_cancelled =
                        timeout(short, self.confirm(is_flush, secs(30))).await.is_err();
                    self.run.state().0.cancelled_waits += u64::from(is_cancelled);
                }
                1 => self.confirm(is_flush, short).await,
                _ => self.confirm(is_flush, secs(30)).await,
            }
            sleep(ms(self.run.below(600))).await;
        }
        // A dropped clone would pass its reports on to later clones, which the oracles do not model.
        self.run.clone().retired.lock().expect("not poisoned").push(self);
    }

    fn begin_message(&self, is_synchronous: bool) -> usize {
        let (sender, route, start) = (self.channel.address(), self.route, self.run.now());
        let messages = &mut self.run.state().0.messages;
        let handled = BTreeMap::new();
        let flags = if route == Route::Raw { raw_flags(messages.len()) } else { Flags::empty() };
        let (is_unordered, is_oob) = (!flags.is_empty(), flags == Flags::OOB);
        let accepted = None;
        messages.push(history::Message {
            sender,
            route,
            is_unordered,
            is_oob,
            is_synchronous,
            start,
            accepted,
            handled,
        });
        messages.len() - 1
    }

    /// Returns a raw message, which may overtake others.
    fn raw_message(&self, index: usize) -> Message {
        Message::multicast(index.to_string()).with_flags(raw_flags(index))
    }

    fn accept(&self, index: usize) {
        let now = self.run.now();
        self.run.state().0.messages[index].accepted = Some(now);
    }

    async fn publish(&self) {
        let index = self.begin_message(false);
        let is_sent = match &self.topic {
            Some(topic) => topic.publish(&index).await.is_ok(),
            None => self.channel.send(self.raw_message(index)).await.is_ok(),
        };
        assert!(is_sent || !self.channel.is_open());
        if is_sent {
            self.accept(index);
        }
    }

    async fn confirm(&self, is_flush: bool, limit: Duration) {
        let start = self.run.now();
        let options = AckOptions::default().with_timeout(limit);
        let message = if is_flush { None } else { Some((self.route, self.begin_message(true))) };
        let (handle, outcome) = match (message, &self.topic) {
            (None, _) => (self.channel_index, self.channel.flush(Some(limit)).await.ok()),
            (Some((_, index)), Some(topic)) => {
                (self.topic_index, topic.publish_and_wait_with(&index, options).await.ok())
            }
            (Some((_, index)), None) => {
                let message = self.raw_message(index);
                (self.channel_index, self.channel.send_and_wait(message, options).await.ok())
            }
        };
        let Some(outcome) = outcome else { return assert!(!self.channel.is_open()) };
        if let (Some((_, index)), SyncEnd::Complete | SyncEnd::TimedOut) = (message, outcome.end) {
            self.accept(index);
        }
        let (caller, end) = (self.channel.address(), self.run.now());
        let confirmation = Confirmation { caller, handle, message, start, end, outcome };
        self.run.state().0.confirmations.push(confirmation);
    }
}
