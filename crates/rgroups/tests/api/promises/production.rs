//! The *production setting*: default settings, a cluster key, TCP and links of 100 Mbit/s. Three voters
//! keep the store on disk, and every member uses topics, RPC and the store beside the test.
//!
//! Simulated TCP has no TLS, which [`sockets`](super::sockets) adds. An even `RGROUPS_SEED` selects UDP
//! instead, where the key encrypts each datagram.

use crate::simulated::{LEASE, has_voters, ms, secs, simulate, size, until};
use rgroups::rpc::Method;
use rgroups::security::ClusterKey;
use rgroups::testing::{Host, TestNet};
use rgroups::{Channel, ChannelBuilder, Config, Event, View};
use rgroups_test_support::number_or;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(super) const CLUSTER: &str = "production";
/// The time that an orchestrator grants a process for its shutdown.
pub(super) const GRACE_PERIOD: Duration = secs(30);
/// Every member serves this method.
pub(super) const ECHO: Method<u32, u32> = Method::new("echo");

/// Runs `test` on a new network.
pub(super) fn in_production(test: impl AsyncFnOnce(&Deployment)) {
    let uses_tcp = number_or("RGROUPS_SEED", 1) % 2 == 1;
    in_production_with(if uses_tcp { Config::tcp([]) } else { Config::udp() }, test);
}

/// Like [`in_production`], with the given stack.
pub(super) fn in_production_with(config: Config, test: impl AsyncFnOnce(&Deployment)) {
    simulate(async |net| {
        net.set_link_rate(Some(100_000_000));
        net.set_mtu(1_500);
        let deployment =
            Deployment { net, config, nodes: RefCell::default(), rounds: Arc::default() };
        test(&deployment).await;
        assert!(deployment.rounds.load(Relaxed) > 0, "the background work has never succeeded");
    });
}

/// Returns the output of `future`, and the time that it took.
pub(super) async fn timed<F: Future>(future: F) -> (F::Output, Duration) {
    let began = Instant::now();
    (future.await, began.elapsed())
}

/// Runs `load` while `change` lasts. The load must not end by itself.
pub(super) async fn under_load<T>(load: impl Future, change: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        _ = load => panic!("the load has ended"),
        output = change => output,
    }
}

/// Adds the settings and handlers of a test to a builder.
type Settings = Rc<dyn Fn(ChannelBuilder) -> ChannelBuilder>;

/// A member and its host. It dereferences to the member's channel.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) host: Host,
    pub(super) channel: Channel,
    settings: Settings,
    events: Arc<Mutex<Vec<Event>>>,
}

impl std::ops::Deref for Node {
    type Target = Channel;

    fn deref(&self) -> &Channel {
        &self.channel
    }
}

impl Node {
    /// Returns all events of this member so far.
    pub(super) fn events(&self) -> Vec<Event> {
        self.events.lock().expect("not poisoned").clone()
    }

    /// Returns all views that this member has installed.
    pub(super) fn installed_views(&self) -> Vec<View> {
        let views = self.events().into_iter().filter_map(|event| match event {
            Event::View(view) => Some(view),
            _ => None,
        });
        views.collect()
    }
}

pub(super) struct Deployment {
    pub(super) net: TestNet,
    config: Config,
    nodes: RefCell<Vec<Node>>,
    /// The rounds of background work in which all operations have succeeded.
    rounds: Arc<AtomicUsize>,
}

impl Deployment {
    /// Returns the default `max_credits` of the stack, in bytes.
    pub(super) fn max_credits(&self) -> usize {
        if self.config.protocols().contains(&"TCP") { 2_000_000 } else { 4_000_000 }
    }

    /// Returns every member that was started, including those that have stopped.
    pub(super) fn all_nodes(&self) -> Vec<Node> {
        self.nodes.borrow().clone()
    }

    /// Returns a builder for a member whose events the test reads itself. It does no background work.
    pub(super) fn builder(&self, host: &Host) -> ChannelBuilder {
        let builder = host.builder_with(self.config.clone());
        builder
            .cluster_key(ClusterKey::from_bytes([7; 32]))
            .metadata("host", host.name())
            .serve(ECHO, async |_, number| Ok(number))
    }

    /// Starts the voters A, B and C. A is the coordinator.
    pub(super) async fn voters(&self) -> [Node; 3] {
        self.voters_with(|builder| builder).await
    }

    pub(super) async fn voters_with(
        &self,
        settings: impl Fn(ChannelBuilder) -> ChannelBuilder + 'static,
    ) -> [Node; 3] {
        let settings: Settings =
            Rc::new(move |builder| settings(builder.voters(3).data_dir("store")));
        let [a, b, c] = self.net.hosts(["A", "B", "C"]);
        let voters = [
            self.start(a, Rc::clone(&settings)).await,
            self.start(b, Rc::clone(&settings)).await,
            self.start(c, settings).await,
        ];
        until(|| voters.iter().all(|voter| has_voters(voter, 3))).await;
        // A new store grants no lock for one lease.
        sleep(LEASE).await;
        voters
    }

    /// Starts a client of the store on a new host, and waits until all running members have it in their view.
    pub(super) async fn client(&self, name: &str) -> Node {
        self.client_with(name, |builder| builder).await
    }

    pub(super) async fn client_with(
        &self,
        name: &str,
        settings: impl Fn(ChannelBuilder) -> ChannelBuilder + 'static,
    ) -> Node {
        let settings = Rc::new(move |builder: ChannelBuilder| settings(builder.store_client()));
        let client = self.start(self.net.host(name), settings).await;
        self.settle().await;
        client
    }

    /// Waits until all running members have one view, which contains no stopped member.
    pub(super) async fn settle(&self) {
        let (running, stopped): (Vec<_>, Vec<_>) =
            self.all_nodes().into_iter().partition(|node| node.is_open());
        until(|| {
            let view = running[0].view();
            running.iter().all(|node| node.view().id() == view.id())
                && stopped.iter().all(|node| !view.contains(node.address()))
        })
        .await;
    }

    /// Replaces a member that has stopped by a new one on its host.
    pub(super) async fn restart(&self, node: &mut Node) {
        *node = self.start(node.host.clone(), Rc::clone(&node.settings)).await;
        assert!(size(node) > 1, "{} has founded a group of its own", node.name());
    }

    /// Restarts one member after the other, each as soon as its predecessor is ready.
    pub(super) async fn roll_out(&self, nodes: &mut [Node]) {
        for node in nodes {
            assert_eq!(node.shutdown(GRACE_PERIOD).await, Ok(()), "at {}", node.name());
            self.restart(node).await;
            until(|| has_voters(node, 3)).await;
        }
    }

    async fn start(&self, host: Host, settings: Settings) -> Node {
        let mut builder = settings(self.builder(&host));
        let mut background = builder.subscribe::<u32>("background");
        let (channel, mut stream) = builder.connect(CLUSTER).await.expect("joins");
        let events = Arc::<Mutex<Vec<Event>>>::default();
        let log = Arc::clone(&events);
        host.spawn(async move {
            while let Some(event) = stream.next().await {
                log.lock().expect("not poisoned").push(event);
            }
        });
        host.spawn(async move { while background.next().await.is_some() {} });
        host.spawn(work_in_background(channel.clone(), Arc::clone(&self.rounds)));
        let node = Node { host, channel, settings, events };
        self.nodes.borrow_mut().push(node.clone());
        node
    }
}

/// Publishes, calls and writes four times a second. The faults of a test may fail any of these.
async fn work_in_background(channel: Channel, rounds: Arc<AtomicUsize>) {
    let topic = channel.topic::<u32>("background");
    let counter = channel.counter("background");
    while channel.is_open() {
        let (published, called, written, ()) = tokio::join!(
            biased;
            topic.publish(&0),
            channel.call_any(ECHO, &0),
            counter.increment(),
            sleep(ms(250)),
        );
        if published.is_ok() && called.is_ok() && written.is_ok() {
            rounds.fetch_add(1, Relaxed);
        }
    }
}
