//! Configures a channel and joins a cluster.

use super::join_hooks::JoinHooks;
use super::{Channel, Owner, Pump};
use crate::Address;
use crate::channel::events::Events;
use crate::config::Config;
use crate::coop;
use crate::diag::Diagnostics;
use crate::driver::command_queue::size_limits::SizeLimits;
use crate::driver::command_queue::{CommandQueue, DirectWindows, Request, RouteWindows};
use crate::driver::delivery::{InboxLimits, Routes};
use crate::driver::diagnostics::address_check::AddressCheck;
use crate::driver::runners::thread;
use crate::driver::runtime::{Clock, SimulatedHost, Spawner};
use crate::driver::shared::{ChannelStatus, LatestStateDigest, Shared};
use crate::driver::state::{State, StateReader, TransferMode};
use crate::driver::{Budget, Member, Providers};
use crate::log::log;
use crate::net::Protection;
use crate::net::{Net, NetPlan, SimulatedPort};
use crate::streamable::Decoder;
use crate::types::carriers::{Carrier, Carriers};
use crate::types::error::ConnectError;
use crate::watch::Watch;
use rgroups_core::node::{Node, NodeEnv, SendWindows};
use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::routes::RoutesConfig;
use rgroups_core::types::capabilities;
use rgroups_core::{Command, Uuid};
use std::any::Any;
use std::fmt::Debug;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The maximum length of a cluster name in bytes. The wire format has a signed 16-bit length.
const CLUSTER_NAME_LIMIT: usize = 32_767;
/// A fallback timeout for outgoing connections, enforced by the socket layer. It rarely expires,
/// because the node has its own, normally shorter, connect timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Default of [`ChannelBuilder::inbound_limit`].
const INBOUND_LIMIT: u64 = 64_000_000;
/// Default of [`ChannelBuilder::stuck_reader_timeout`].
const STUCK_READER_TIMEOUT: Duration = Duration::from_secs(60);

/// Selects where a member's protocols run. See also [`ChannelBuilder::connect_pumped`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Driver {
    /// On the channel's tokio [runtime](ChannelBuilder::runtime) while the application exchanges
    /// light traffic, which saves two thread wakeups per message. A dedicated thread takes over
    /// for bulk traffic, while the member is idle, and if the runtime stalls or shuts down, so a
    /// stalled application never delays heartbeats.
    ///
    /// Outside a runtime, and on other systems than Unix, this is [`Driver::Thread`]. That is also
    /// so if the runtime's I/O driver is disabled, but tokio then reports a panic during the join.
    #[default]
    Tokio,
    /// Always on a dedicated thread.
    Thread,
}

impl Driver {
    fn spawn(self, member: Member, tasks: &Spawner) -> std::io::Result<()> {
        let lender = match (self, tasks) {
            #[cfg(unix)]
            (Driver::Tokio, Spawner::Runtime(runtime)) => {
                crate::driver::runners::task::spawn(&member, runtime)
            }
            _ => None,
        };
        thread::spawn(member, lender)
    }
}

/// The settings of a service that must be running before the member joins.
pub(crate) trait Extension: Any + Debug + Send + Sync {
    /// Returns a copy with the settings from environment variables, if any apply. It is called only for
    /// a member that has real sockets.
    fn with_environment(&self, _cluster: &str) -> Result<Option<Arc<dyn Extension>>, ConnectError> {
        Ok(None)
    }

    /// Checks the settings, and adds the layers that the service needs.
    fn configure(&self, _config: &mut Config, _cluster: &str) -> Result<(), ConnectError> {
        Ok(())
    }

    /// Starts the service. `seed` determines its random choices.
    fn start(&self, owner: &Arc<Owner>, seed: u64) -> Result<(), ConnectError>;

    /// Returns what the member waits for before it joins.
    fn startup(&self, _shared: &Shared) -> Option<Wait> {
        None
    }

    /// Returns what the join waits for after the first view.
    fn readiness(&self, _shared: &Shared) -> Option<Wait> {
        None
    }

    /// Called when the join has succeeded.
    fn joined(&self, _channel: &Channel) {}
}

pub(crate) type Wait = Pin<Box<dyn Future<Output = Result<(), ConnectError>> + Send>>;

/// What a node does in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeKind {
    Member,
    Observer,
}

/// A member that is bound to its sockets but not running yet.
struct Prepared {
    member: Member,
    /// Shared by all handles. Dropping it makes the member leave.
    owner: Arc<Owner>,
    joined: oneshot::Receiver<Result<(), ConnectError>>,
    driver: Driver,
    simulation: Option<(Arc<dyn SimulatedHost>, Arc<dyn SimulatedPort>)>,
    extensions: Vec<Arc<dyn Extension>>,
    join_hooks: JoinHooks,
    /// The listener of a TCP transport that is not on loopback.
    listener: Option<std::net::SocketAddr>,
}

impl Prepared {
    /// Starts the driver. Returns the channel, and the receiver of the outcome of its join.
    fn start(self) -> Result<(Channel, oneshot::Receiver<Result<(), ConnectError>>), ConnectError> {
        let Self { member, owner, joined, driver, simulation, .. } = self;
        match simulation {
            Some((host, port)) => host.drive(member, port),
            None => driver
                .spawn(member, &owner.shared.tasks)
                .map_err(|e| ConnectError::system("start the I/O driver", &e))?,
        }
        Ok((Channel::new(owner), joined))
    }

    /// Starts the member, and waits for its first view and for its services.
    async fn join(mut self) -> Result<Channel, ConnectError> {
        if let Some(listener) = self.listener {
            super::proxy::await_proxy(listener, &self.owner.shared).await;
        }
        let extensions = std::mem::take(&mut self.extensions);
        let join_hooks = std::mem::take(&mut self.join_hooks);
        for extension in &extensions {
            if let Some(startup) = extension.startup(&self.owner.shared) {
                startup.await?;
            }
        }
        let (channel, joined) = self.start()?;
        joined.await.map_err(|_| ConnectError::Closed)??;
        channel.shared().await_interest(None).await.map_err(|_| ConnectError::Closed)?;
        for extension in &extensions {
            if let Some(readiness) = extension.readiness(channel.shared()) {
                readiness.await?;
            }
        }
        extensions.iter().for_each(|extension| extension.joined(&channel));
        join_hooks.run(&channel).await?;
        Ok(channel)
    }
}

/// Configures a [`Channel`] and joins a cluster. Created by [`Channel::builder`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ChannelBuilder {
    pub(super) config: Config,
    name: Option<String>,
    runtime: Option<Handle>,
    host: Option<Arc<dyn SimulatedHost>>,
    /// The settings of services, and the subscriptions.
    extensions: Vec<Arc<dyn Extension>>,
    pub(super) join_hooks: JoinHooks,
    metadata: std::collections::BTreeMap<String, String>,
    pub(crate) is_administrative: bool,
    pub(crate) serves_in_order: bool,
    pub(crate) carriers: Carriers,
    driver: Driver,
    discard_own: bool,
    decoders: &'static [Decoder],
    inbound_limit: u64,
    stuck_reader_timeout: Option<Duration>,
    memory_budget: Option<u64>,
}

impl ChannelBuilder {
    pub(super) fn new(config: Config) -> Self {
        Self {
            config,
            name: None,
            runtime: None,
            host: None,
            extensions: Vec::new(),
            join_hooks: JoinHooks::default(),
            metadata: std::collections::BTreeMap::new(),
            is_administrative: false,
            serves_in_order: false,
            carriers: Carriers::default(),
            driver: Driver::default(),
            discard_own: false,
            decoders: &[],
            inbound_limit: INBOUND_LIMIT,
            stuck_reader_timeout: Some(STUCK_READER_TIMEOUT),
            memory_budget: None,
        }
    }

    /// Sets the member's logical name, which is used for display and need not be unique. Default:
    /// the host name followed by a random number.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Attaches a key-value pair to this member, replacing an earlier value of `key`. Every view
    /// that contains the member shows it: see [`View::metadata`](crate::View::metadata). It cannot
    /// change after the join. Default: no metadata.
    ///
    /// A key has 1 to 255 bytes and must not start with `rgroups.`. A value has up to 255 bytes. A
    /// member has up to 16 entries, and up to 1,024 bytes counting two more for each entry.
    /// Otherwise connecting fails with [`ConnectError::Metadata`].
    pub fn metadata(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.metadata.insert(key.into(), value.into());
        self
    }

    /// Sets the member's role, such as `"worker"`, replacing an earlier one. Default: none.
    ///
    /// [`View::with_role`](crate::View::with_role), [`Views::with_role`](crate::Views::with_role) and
    /// [`Targets::Role`](crate::rpc::Targets::Role) select members by role. The role is the
    /// [metadata](Self::metadata) entry `role`, and has its limits.
    pub fn role(self, name: impl Into<String>) -> Self {
        self.metadata(crate::types::view::ROLE_KEY, name)
    }

    /// Makes this an administrative member: a tool that acts on the group without being part of the
    /// application. Default: an application member.
    ///
    /// Application members omit it from their views, and report no view when it joins or leaves. Their
    /// synchronous sends, RPCs and state transfers involve it only if they name its address, and a flush
    /// does not list it. It still receives multicasts, is subject to flow control, and can send, call,
    /// vote and hold locks.
    ///
    /// Administrative members, [observers](crate::Observer) and JGroups members see all members. The
    /// setting is ignored for a `jgroups::ReplicatedMap`, whose replicas are updated by RPCs.
    pub fn administrative(mut self) -> Self {
        self.is_administrative = true;
        self
    }

    /// Selects where the member's protocols run. Default: [`Driver::Tokio`].
    pub fn driver(mut self, driver: Driver) -> Self {
        self.driver = driver;
        self
    }

    /// Sets whether [`Events`] omits this member's own multicasts. Default: `false`.
    pub fn discard_own_messages(mut self, yes: bool) -> Self {
        self.discard_own = yes;
        self
    }

    /// Sets the decoders of the [Java classes](crate::streamable) that this member reads, replacing
    /// earlier ones (JGroups `ClassConfigurator.add`). Default: none.
    ///
    /// If a decoder does not match the `writeTo` of its class, the member stops with an
    /// [`Event::Evicted`](crate::Event::Evicted) that names the class.
    #[cfg(feature = "unstable")]
    pub fn decoders(mut self, decoders: &'static [Decoder]) -> Self {
        self.decoders = decoders;
        self
    }

    /// Limits the bytes of messages without flow control that are queued for the reader of
    /// [`Events`]. Default: 64 MB.
    ///
    /// Beyond the limit, unreliable messages are dropped. So are reliable messages from a sender
    /// that ignores backpressure, which raises
    /// [`Event::MessagesDropped`](crate::Event::MessagesDropped). rgroups senders bound their own
    /// `NO_FC` messages, which are queued regardless of the limit: for each sender, up to 16 MB
    /// plus the configured credits or window sizes. Drops are counted in
    /// [`Stats::dropped_over_inbound_limit`](crate::Stats::dropped_over_inbound_limit).
    ///
    /// The same number of bytes limits each subscription with
    /// [`Overflow::DropOldest`](crate::topic::Overflow::DropOldest).
    pub fn inbound_limit(mut self, bytes: usize) -> Self {
        self.inbound_limit = bytes as u64;
        self
    }

    /// Sets how long a reader may make no progress before the member reports
    /// [`NotReady::ReaderStuck`](crate::NotReady::ReaderStuck) and fails its liveness check. That
    /// happens only while a sender waits for the reader's credit. Default: 60 s. `None` turns the
    /// check off.
    ///
    /// Choose a time that exceeds the longest in which the application handles one message or batch.
    pub fn stuck_reader_timeout(mut self, timeout: Option<Duration>) -> Self {
        self.stuck_reader_timeout = timeout;
        self
    }

    /// Sets how much memory, in bytes, the program can spare for unread messages. Default: 1 GB, or
    /// 20 MB for each other member if that is more, which covers the credit of the presets.
    ///
    /// If the application stops reading [`Events`], other members can still send up to their full
    /// credit. When the total credit in a view exceeds the budget, the member logs one warning
    /// (`RG0414`) with both figures. The budget is not enforced; lower `max_credits` to stay within
    /// it.
    pub fn memory_budget(mut self, bytes: u64) -> Self {
        self.memory_budget = Some(bytes);
        self
    }

    /// Sets the tokio runtime on which RPC handlers, `while_leader` jobs and [`Driver::Tokio`] run. Default: the runtime
    /// in which the join is awaited, or a shared one with 4 threads outside a runtime.
    pub fn runtime(mut self, runtime: Handle) -> Self {
        self.runtime = Some(runtime);
        self
    }

    /// Runs the member on a simulated host.
    #[cfg(feature = "testing")]
    pub(crate) fn simulated(mut self, host: Arc<dyn SimulatedHost>) -> Self {
        self.host = Some(host);
        self
    }

    pub(crate) fn add_extension(&mut self, extension: impl Extension) {
        self.extensions.push(Arc::new(extension));
    }

    /// Changes the settings of a service.
    pub(crate) fn extend<E: Extension + Clone + Default>(
        mut self,
        change: impl FnOnce(&mut E),
    ) -> Self {
        let of_type = |e: &Arc<dyn Extension>| (&**e as &dyn Any).downcast_ref::<E>().cloned();
        let mut extension = self.extensions.iter().find_map(of_type).unwrap_or_default();
        change(&mut extension);
        self.extensions.retain(|e| !(&**e as &dyn Any).is::<E>());
        self.extensions.push(Arc::new(extension));
        self
    }

    #[cfg(feature = "jgroups-objects")]
    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Joins the cluster, or creates it if no other member is found (JGroups `JChannel.connect`).
    ///
    /// Resolves once the first view is installed. A member that uses the [store](Self::voters) also
    /// waits up to 60 s until it is [ready](crate::StoreStatus::is_ready), unless the store lacks
    /// founders or a majority.
    ///
    /// The member discards raw messages, so it never blocks their senders. To receive them, use
    /// [`ChannelBuilder::connect`].
    ///
    /// # Errors
    /// Returns a [`ConnectError`] if the configuration or cluster name is invalid, a socket or other
    /// OS resource is unavailable, or the group refuses the member.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the join.
    pub async fn join(self, cluster: &str) -> Result<Channel, ConnectError> {
        coop::consume_budget().await;
        let prepared = self.prepare(cluster).await?;
        drop(Events::new(Arc::clone(&prepared.owner)));
        prepared.join().await
    }

    /// Like [`ChannelBuilder::join`], and also subscribes to raw messages and all other [`Events`],
    /// starting with the first view.
    ///
    /// The application must read or drop the events. If it only keeps them, as in
    /// `let (channel, _events)`, the other members eventually block and this one logs `RG0437`.
    pub async fn connect(self, cluster: &str) -> Result<(Channel, Events), ConnectError> {
        coop::consume_budget().await;
        let prepared = self.prepare(cluster).await?;
        let events = Events::new(Arc::clone(&prepared.owner));
        Ok((prepared.join().await?, events))
    }

    /// Joins the cluster and fetches another member's state before any message is delivered.
    ///
    /// This combines [`ChannelBuilder::connect`] and [`Channel::fetch_state`]. `timeout` applies to
    /// the state transfer and starts at the first view. The state is `None` for the first member of
    /// a cluster.
    ///
    /// # Errors
    /// Returns the errors of [`ChannelBuilder::connect`], or [`ConnectError::State`] if the
    /// transfer fails. In that case the member leaves again.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the join.
    pub async fn connect_with_state(
        self,
        cluster: &str,
        timeout: Duration,
    ) -> Result<(Channel, Events, Option<State>), ConnectError> {
        let (channel, events, reader) = self.connect_with_state_stream(cluster, timeout).await?;
        let state = reader.read_to_end().await?;
        Ok((channel, events, state))
    }

    /// Like [`ChannelBuilder::connect_with_state`], but streams the state, which may be larger than
    /// memory. See [`Channel::fetch_state_stream`].
    ///
    /// Resolves at the first view, before the state has arrived. Read the state to the end before
    /// reading events.
    ///
    /// # Errors
    /// Returns the errors of [`ChannelBuilder::connect`]. Transfer errors are returned by
    /// [`StateReader::next`].
    ///
    /// # Cancel safety
    /// Dropping the future cancels the join.
    pub async fn connect_with_state_stream(
        self,
        cluster: &str,
        timeout: Duration,
    ) -> Result<(Channel, Events, StateReader), ConnectError> {
        self.connect_prepared(cluster, timeout, |_| Ok(())).await
    }

    /// Like [`Self::connect_with_state_stream`], but calls `prepare` before the driver starts.
    pub(crate) async fn connect_prepared(
        self,
        cluster: &str,
        timeout: Duration,
        prepare: impl FnOnce(&Channel) -> std::io::Result<()>,
    ) -> Result<(Channel, Events, StateReader), ConnectError> {
        coop::consume_budget().await;
        let prepared = self.prepare(cluster).await?;
        let channel = Channel::new(Arc::clone(&prepared.owner));
        prepare(&channel).map_err(|e| ConnectError::system("start the channel's service", &e))?;
        // Request the state before the first view, so that no message is delivered ahead of it.
        let reader = StateReader::request(channel.shared(), None, timeout)?;
        let events = Events::new(Arc::clone(&prepared.owner));
        Ok((prepared.join().await?, events, reader))
    }

    /// Like [`ChannelBuilder::connect`], but without a driver thread. The caller runs the member by
    /// calling [`Pump::pump`] from its own loop.
    ///
    /// Returns before the join completes. Keep pumping until [`Pump::channel`] returns the channel.
    ///
    /// # Errors
    /// Returns a [`ConnectError`] if the configuration or cluster name is invalid, or a socket or
    /// other OS resource is unavailable.
    pub fn connect_pumped(self, cluster: &str) -> Result<(Pump, Events), ConnectError> {
        let Prepared { member, owner, extensions, join_hooks, .. } =
            self.prepare_as(NodeKind::Member, cluster, None)?;
        let channel = Channel::new(Arc::clone(&owner));
        extensions.iter().for_each(|extension| extension.joined(&channel));
        join_hooks.run_in_background(channel);
        let events = Events::new(Arc::clone(&owner));
        Ok((Pump::new(member, owner), events))
    }

    /// Starts the node of an observer. The returned channel never has a view.
    pub(crate) fn start_observer(mut self, cluster: &str) -> Result<Channel, ConnectError> {
        self.extensions.clear();
        self.metadata.clear();
        let (channel, _) = self.prepare_as(NodeKind::Observer, cluster, None)?.start()?;
        Ok(channel)
    }

    async fn prepare(self, cluster: &str) -> Result<Prepared, ConnectError> {
        let mut choice = None;
        // The choice may wait for the discovery source, which must not block the caller's executor.
        if self.host.is_none() && self.config.has_provider() {
            let (config, cluster) = (self.config.clone(), cluster.to_owned());
            let (result, chosen) = oneshot::channel();
            std::thread::Builder::new()
                .name("rgroups discovery".into())
                .spawn(move || drop(result.send(config.bind_choice_for(&cluster).ok().flatten())))
                .map_err(|e| ConnectError::system("start the discovery thread", &e))?;
            choice = chosen.await.ok().flatten();
        }
        self.prepare_as(NodeKind::Member, cluster, choice)
    }

    /// Binds the sockets and creates the member and its services. Without a `choice`, it selects the
    /// bind address itself, or returns the reason why there is none.
    fn prepare_as(
        mut self,
        kind: NodeKind,
        cluster: &str,
        mut choice: Option<crate::BindChoice>,
    ) -> Result<Prepared, ConnectError> {
        if cluster.is_empty() || cluster.len() > CLUSTER_NAME_LIMIT {
            return Err(ConnectError::ClusterName(cluster.len()));
        }
        match &self.host {
            Some(host) if self.config.plan().find("TCP").is_some() => {
                let preset = StackPlan::tcp(host.seeds());
                super::settings::use_network_of(self.config.plan_mut(), &preset);
                // The seeds are not on loopback, but no other process can reach them.
                self.config = self.config.insecure();
            }
            Some(_) => {
                let plan = self.config.plan_mut();
                super::settings::use_network_of(plan, &StackPlan::udp());
                plan.protocols.retain(|protocol| protocol.listener().is_none());
            }
            None => {
                self.config.apply_environment()?;
                if self.config.has_sockets() {
                    for extension in &mut self.extensions {
                        if let Some(changed) = extension.with_environment(cluster)? {
                            *extension = changed;
                        }
                    }
                }
            }
        }
        for extension in &self.extensions {
            extension.configure(&mut self.config, cluster)?;
        }
        self.config.check()?;
        if kind == NodeKind::Observer {
            *self.config.plan_mut() = self.config.plan().for_observer();
        }
        let simulation = self.host.take().map(|host| {
            let port = host.open_port(self.config.plan());
            (host, port)
        });
        let (clock, tasks, random, net_plan) = match &simulation {
            Some((host, port)) => {
                let (origin, wall_clock) = host.origin();
                (
                    Clock::Simulated(origin, wall_clock),
                    Spawner::Simulated(Arc::clone(host)),
                    [(); 3].map(|()| host.random()),
                    NetPlan::simulated(Arc::clone(port)),
                )
            }
            None => {
                let runtime = self.runtime.take().or_else(|| Handle::try_current().ok());
                let tasks = runtime.map_or(Spawner::Fallback, Spawner::Runtime);
                if choice.is_none() {
                    choice = self.config.bind_choice_for(cluster)?;
                }
                let net_plan = self.config.net_plan(choice.as_ref(), CONNECT_TIMEOUT)?;
                (Clock::system(), tasks, random_words()?, net_plan)
            }
        };
        let mut plan = self.config.plan().clone().with_routes();
        let [msb, lsb, seed] = random;
        let local = match kind {
            NodeKind::Member => {
                let mut bits = plan.capabilities();
                if self.serves_in_order {
                    bits |= capabilities::SERVES_IN_ORDER;
                }
                if self.is_administrative {
                    bits |= capabilities::ADMINISTRATIVE;
                }
                capabilities::tagged(msb, lsb, bits)
            }
            NodeKind::Observer => capabilities::observer(lsb),
        };
        for (key, value) in self.metadata {
            let inserted = plan.metadata.insert(&key, &value);
            inserted.map_err(|reason| ConnectError::Metadata { key, reason })?;
        }
        let name: Arc<str> = self.name.unwrap_or_else(|| default_name(local)).into();
        let protection = self.config.protection()?;
        let mut net = Net::bind(&net_plan).map_err(|f| match f.socket {
            Some(what) => ConnectError::Bind { what, source: f.source },
            None => ConnectError::System(f.source),
        })?;
        let waker =
            net.waker().map_err(|e| ConnectError::system("create the I/O poller's waker", &e))?;
        net.protect(&protection, clock.now(), &waker)
            .map_err(|e| ConnectError::system("start encryption", &e))?;
        let physical = net.bound().transport;
        let transfer_mode = TransferMode::of(&self.config, physical.ip(), &protection)?;
        let env =
            NodeEnv { local, name: name.clone(), bound: net.bound().clone(), seed, tracing: false };
        let mut node =
            Node::new(&plan, env).map_err(|problems| crate::config::problems(&problems))?;
        node.set_decoders(self.decoders);
        if !matches!(protection, Protection::None) {
            node.extend_handshake_timeout(rgroups_security::stream::HANDSHAKE_TIMEOUT);
        }
        if matches!(protection, Protection::Certificates(_)) {
            node.trust_only_transport();
        }
        let routes = plan.config::<RoutesConfig>();
        let shared = Arc::new(Shared {
            discovery_targets: self.config.discovery_targets(net.bound().transport.ip()),
            #[cfg(feature = "store")]
            ip: physical.ip(),
            local: Address(local),
            name,
            cluster: cluster.to_owned(),
            clock,
            commands: CommandQueue::new(
                local,
                waker.clone(),
                SendWindows::new(self.config.plan()),
                RouteWindows::new(self.config.plan()),
                routes.map(|config| DirectWindows::new(config.max_credits.0)).unwrap_or_default(),
            ),
            routes: Routes::default(),
            reported_incidents: crate::types::cursor::ReportedIncidents::default(),
            size_limits: SizeLimits::new(node.stack(), self.config.plan(), cluster),
            inbox_limits: InboxLimits::new(&plan, self.inbound_limit),
            stuck_reader_timeout: self.stuck_reader_timeout,
            view: Watch::default(),
            ended: Watch::new(ChannelStatus::Running),
            undelivered: std::sync::OnceLock::new(),
            eviction: std::sync::OnceLock::new(),
            timings: Default::default(),
            names: Watch::default(),
            stats: Mutex::default(),
            blocked: Mutex::default(),
            latest_state_digest: LatestStateDigest::default(),
            transfer_mode,
            acceptor: Mutex::default(),
            services: crate::driver::Services::default(),
            has_fork: self.config.plan().find("FORK").is_some(),
            has_direct_routes: routes.is_some(),
            carriers: Carriers {
                default: if plan.suits_direct_topics() {
                    Carrier::Direct
                } else {
                    Carrier::Broadcast
                },
                ..self.carriers
            },
            has_jgroups_member: false.into(),
            lacks_quorum: false.into(),
            tasks,
            work: Arc::default(),
            store_waits: Default::default(),
        });
        Routes::add(&shared, &shared.routes.events);
        let is_exposed = simulation.is_none() && !net.local_addr().ip().is_loopback();
        if is_exposed && kind == NodeKind::Member && !self.config.has_security() {
            log!(warn target "rgroups::exposed", shared, code = "RG0500";
                "{physical} has no authentication or encryption: any process that can reach it can join \
                 the group, read its messages and change its views; use a cluster key or TLS"
            );
        }
        if let Protection::Certificates(tls) = &protection {
            shared.services.insert(Arc::new(tls.clone()));
        }
        let (join, joined) = oneshot::channel();
        match Diagnostics::start(
            &self.config,
            physical,
            net.local_addr().ip(),
            &shared,
            &protection,
        ) {
            Ok(Some(diagnostics)) => shared.services.insert(Arc::new(diagnostics)),
            Ok(None) => {}
            // Diagnostics are optional, so a failure does not prevent the join.
            Err(e) => log!(warn, shared, code = "RG0203";
                "failed to start the diagnostics listener: {e}"
            ),
        }
        let providers = Providers::start(self.config.plan(), &waker)
            .map_err(|e| ConnectError::system("start the discovery thread", &e))?;
        let budget = Budget::new(self.memory_budget);
        let shared_with = Arc::clone(&shared);
        let bound = net.local_addr();
        let mut member =
            Member::new(node, net, shared_with, self.discard_own, providers, budget, join);
        let has_listener = choice.is_some() && self.config.transport() == Some("TCP");
        if let Some(choice) = choice {
            member.check_address(AddressCheck::new(self.config.clone(), choice, bound));
        }
        let cluster = bytes::Bytes::copy_from_slice(cluster.as_bytes());
        shared.commands.push(Request::Command(Command::Connect { cluster }));
        let owner = Arc::new(Owner::new(shared));
        for extension in &self.extensions {
            extension.start(&owner, seed.rotate_left(32))?;
        }
        Ok(Prepared {
            member,
            owner,
            joined,
            driver: self.driver,
            simulation,
            extensions: self.extensions,
            join_hooks: self.join_hooks,
            listener: (has_listener && is_exposed).then_some(bound),
        })
    }
}

/// Returns the random bits of the member's UUID, and the seed of its stack.
fn random_words() -> Result<[u64; 3], ConnectError> {
    let mut words = [[0u8; 8]; 3];
    getrandom::fill(words.as_flattened_mut())
        .map_err(|e| ConnectError::system("get random bytes", &std::io::Error::other(e)))?;
    Ok(words.map(u64::from_ne_bytes))
}

/// Returns the short host name followed by a number, as JGroups does.
fn default_name(local: Uuid) -> String {
    let host = dns_lookup::get_hostname().ok().filter(|host| !host.is_empty());
    let host = host.unwrap_or_else(|| "member".to_owned());
    let short = host.split('.').next().unwrap_or(&host);
    format!("{short}-{}", local.lsb >> 40 & 0xffff)
}
