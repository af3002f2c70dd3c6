//! Generates the configuration of one randomized simulation run: the stack parameters, the network
//! conditions, and a schedule of application load and faults.
//!
//! To *draw* a value is to choose it with a random number generator that is seeded with the run's
//! seed, so a seed always yields the same run. The [`RunSpec`] selects the kinds of faults and the
//! optional features. The whole schedule is generated before the run starts.

mod bursts;
mod cascades;
mod path_faults;
mod proxies;
mod second_faults;
mod shared;
mod topics;
mod variety;

use super::plan::StackParams;
use super::{Profile, RunSpec, Trigger, node_name};
use crate::cluster::{Consumption, Outgoing, OutgoingRpc, RpcBehaviour, StatePolicy};
use crate::connections::Proxy;
use crate::marks::Mark;
use crate::network::Link;
use rgroups_core::services::counter::CounterAction;
use rgroups_core::services::map::Change;
use rgroups_core::services::rpc::Wait;
use rgroups_core::types::send::AckOptions;
use rgroups_core::{Duration, Rng, SyncLevel};
use std::collections::BTreeSet;

/// A complete run, ready to be executed.
#[derive(Clone, Debug)]
pub struct Configuration {
    /// The seed of the configuration, which also seeds the network and the nodes.
    pub seed: u64,
    /// The fault profile, stack and features that the configuration was drawn for.
    pub run_spec: RunSpec,
    /// The stack parameters.
    pub stack_params: StackParams,
    /// The delay, loss, duplication and reordering of the network during the fault phase.
    pub link: Link,
    /// The clock rate error of each node, in parts per million.
    pub drift: Vec<i32>,
    /// The events and their times, in chronological order.
    pub schedule: Vec<(Duration, Action)>,
    /// Size of the largest payload, in bytes.
    pub largest: usize,
    /// Padding added to the application state in every state transfer, in bytes.
    pub padding: usize,
    /// Whether each process draws metadata. Its size affects the timing of the run.
    pub metadata: bool,
    /// The coverage marks that a saved scenario must reach.
    pub reaches: BTreeSet<Mark>,
}

/// A scheduled event. The first field of most variants is the name of the node.
#[derive(Clone, Debug)]
pub enum Action {
    /// Starts or restarts the node.
    Start(String),
    /// Makes the node leave.
    Leave(String),
    /// Limits the wait of the node's leave for its accepted messages to this time from now, as a shutdown does.
    Linger(String, Duration),
    /// Kills the node's process.
    Crash(String),
    /// Powers off the node's host.
    PowerOff(String),
    /// Kills the node and restarts it immediately.
    Restart(String),
    /// Makes the first node evict the second.
    Evict(String, String),
    /// Pauses the node.
    Freeze(String),
    /// Resumes the node.
    Resume(String),
    /// Delays the node's turns.
    Slow(String, Duration),
    /// Sets the consumption rate of the node's application.
    Consumption(String, Consumption),
    /// Partitions the network into these groups of nodes.
    Partition(Vec<Vec<String>>),
    /// Drops all packets from the first node to the second (a one-way cut).
    BlockLink(String, String),
    /// Ends all partitions and unblocks all links.
    Heal,
    /// Waits for a protocol event, with this timeout. All later events are delayed by the wait.
    Await(Trigger, Duration),
    /// Resets the node's connections.
    Reset(String),
    /// Starts or stops the proxy of the node's host.
    Proxy(String, Proxy),
    /// Stops (`true`) or restores IP multicast.
    MulticastDown(bool),
    /// Drops the node's TCP segments above this many bytes, until all faults end.
    SmallMtu(String, usize),
    /// Sets the time that the handshakes of new connections take.
    HandshakeTime(Duration),
    /// Sends the node random bytes this many times, and a packet from another cluster.
    ForeignTraffic(String, u32),
    /// Sends a message.
    Send(String, Outgoing),
    /// Calls `flush`, with an optional timeout.
    Flush(String, Option<Duration>),
    /// Makes the application fail to process messages (`true`), or recover.
    SetFailing(String, bool),
    /// Issues an RPC.
    Rpc(String, OutgoingRpc),
    /// Runs an operation on the named counter, with this timeout.
    CounterOp(String, &'static str, CounterAction, Duration),
    /// Updates the replicated map, with this timeout.
    UpdateMap(String, Change, Duration),
    /// Subscribes to this direct topic.
    Subscribe(String, u8),
    /// Ends the subscription to this direct topic.
    Unsubscribe(String, u8),
    /// Follows the members that want this route, as a caller follows the servers of a method.
    Watch(String, u8),
    /// Publishes to this direct topic: messages of this size in bytes, and this many.
    Publish(String, u8, usize, usize),
    /// Fetches the state from this member, or from any provider, with this timeout.
    FetchState(String, Option<String>, Duration),
    /// Sets how the application responds to state requests.
    SetStatePolicy(String, StatePolicy),
}

/// The message load during the fault phase.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    /// Number of messages.
    pub messages: u64,
    /// Start of the sending period.
    pub from: Duration,
    /// End of the sending period.
    pub until: Duration,
}

/// The names of the shared counters.
pub(super) const COUNTERS: [&str; 8] =
    ["orders", "stock", "visits", "seats", "errors", "clicks", "cups", "doors"];

/// Number of map keys.
pub(super) const KEYS: i32 = 12;

/// Returns the maximum nesting depth of RPCs. An RPC of depth `d` causes `members` to the power of
/// `d` RPCs.
pub(super) fn max_nesting(members: usize) -> u8 {
    if members <= 5 { 3 } else { 1 }
}

/// Start of the window for load and faults. Nodes start before it.
const FAULTS_FROM: Duration = Duration::from_secs(6);
/// End of the window for load and faults.
const FAULTS_UNTIL: Duration = Duration::from_secs(36);

impl Configuration {
    /// Draws the configuration of `seed`.
    #[must_use]
    pub fn draw(seed: u64, run_spec: &RunSpec) -> Self {
        // The run uses the same seed, so derive a different random stream here.
        let mut rng = Rng::new(seed ^ 0x5eed_0000_0000_0001);
        let mut stack_params = StackParams::draw(&mut rng, run_spec.stack);
        // The in-process transport has no congestion control, so it cannot use a slow link.
        if run_spec.profile.has_slow_links()
            && stack_params.transport == super::Transport::InProcess
        {
            stack_params.transport = super::Transport::Udp;
        }
        stack_params.transport = run_spec.transport.unwrap_or(stack_params.transport);
        let names: Vec<String> = (0..run_spec.members).map(node_name).collect();
        let mut draw = ScheduleBuilder { rng, names, schedule: Vec::new() };
        let link = draw.link(run_spec.profile);
        let drift = draw.drift(run_spec.profile);
        draw.starts(run_spec.profile);
        let mut largest = draw.messages(Workload {
            messages: 120,
            from: Duration::from_secs(2),
            until: FAULTS_UNTIL,
        });
        draw.faults(run_spec, &stack_params);
        if matches!(run_spec.profile, Profile::OneWay | Profile::Triggered | Profile::Mixed) {
            draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_0090);
            if draw.rng.chance(0.2) {
                draw.founder_fails_during_a_join();
            }
        }
        if matches!(run_spec.profile, Profile::Lan | Profile::Lossy) {
            // A separate random stream leaves the seed's other draws unchanged.
            draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_0002);
            draw.unreliable_messages();
        }
        if run_spec.sends {
            draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_0003);
            draw.synchronous_sends();
            stack_params = stack_params.with_unaligned_limits(&mut draw.rng);
            draw.subsets();
        }
        if run_spec.calls {
            draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_0004);
            draw.calls();
        }
        if run_spec.counters {
            draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_0005);
            draw.counter_ops();
        }
        let mut padding = 0;
        if run_spec.states {
            draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_0006);
            padding = draw.states();
            if run_spec.maps {
                // A channel transfers only one application state, and here that is the replicated
                // map. The map requests and serves its own transfers, so the scheduled ones are
                // removed.
                draw.schedule.retain(|(_, a)| {
                    !matches!(a, Action::FetchState(..) | Action::SetStatePolicy(..))
                });
            }
            stack_params.state_window =
                draw.rng.chance(0.5).then(|| draw.rng.between(10_000, 100_000));
            if stack_params.state_window.is_none() {
                // Without STATE, STATE_TRANSFER sends the whole application state in a single
                // message, so keep the padding below half of the flow control credit.
                padding %= stack_params.max_credits as usize / 2;
            }
        }
        draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_0008);
        stack_params.uniform = run_spec.is_ordered() && draw.rng.chance(0.5);
        stack_params.uniform =
            run_spec.is_ordered() && run_spec.uniform.unwrap_or(stack_params.uniform);
        if run_spec.maps {
            draw.map_changes();
        }
        if run_spec.bursts {
            draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_0009);
            draw.bursts();
        }
        if run_spec.flags {
            draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_000a);
            draw.flags();
        }
        if run_spec.payloads {
            draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_000b);
            largest = largest.max(draw.payloads(stack_params.frag_size));
        }
        if run_spec.sends {
            draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_0020);
            draw.flushes_and_failures();
        }
        if run_spec.cascades {
            draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_0030);
            draw.correlated_faults(run_spec.profile);
        }
        if run_spec.proxies {
            draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_0060);
            draw.proxies(run_spec);
        }
        if run_spec.topics {
            draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_0070);
            draw.topics(stack_params.max_credits);
        }
        if run_spec.path_faults {
            draw.rng = Rng::new(seed ^ 0x5eed_0000_0000_0080);
            draw.path_faults(run_spec.profile, stack_params.transport);
        }
        let mut link = link;
        if run_spec.ethernet && stack_params.transport != super::Transport::InProcess {
            let rng = &mut Rng::new(seed ^ 0x5eed_0000_0000_0040);
            let port = Link::ethernet(rng.between(50, 1_000), rng.between(32_000, 256_000));
            let path_mtu = if rng.chance(0.25) { 1_300 } else { port.path_mtu };
            link = Link {
                bandwidth: if run_spec.profile.has_slow_links() {
                    link.bandwidth
                } else {
                    port.bandwidth
                },
                queue: port.queue,
                mtu: port.mtu,
                path_mtu,
                ..link
            };
        }
        let mut schedule = draw.schedule;
        schedule.sort_by_key(|(at, _)| *at);
        let run_spec = run_spec.clone();
        Configuration {
            seed,
            run_spec,
            stack_params,
            link,
            drift,
            schedule,
            largest,
            padding,
            metadata: true,
            reaches: BTreeSet::new(),
        }
    }
}

/// Builds a random schedule of events. Faults are scheduled between [`FAULTS_FROM`] and
/// [`FAULTS_UNTIL`].
struct ScheduleBuilder {
    rng: Rng,
    /// The names of the nodes.
    names: Vec<String>,
    schedule: Vec<(Duration, Action)>,
}

impl ScheduleBuilder {
    /// Schedules `event` at time `when`.
    fn at(&mut self, when: Duration, event: Action) {
        self.schedule.push((when, event));
    }

    /// Returns a random duration between `from` and `until`.
    fn random_duration(&mut self, from: Duration, until: Duration) -> Duration {
        self.rng.duration(from, until)
    }

    fn random_node(&mut self) -> String {
        self.rng.pick(&self.names).cloned().unwrap_or_default()
    }

    /// Draws the delay, jitter, loss, duplication and reordering of the network.
    fn link(&mut self, profile: Profile) -> Link {
        let lan = Link {
            delay: self.random_duration(Duration::from_micros(50), Duration::from_micros(2_000)),
            jitter: self.random_duration(Duration::ZERO, Duration::from_micros(1_000)),
            ..Link::lan()
        };
        let lossy = |share: f64| Link {
            loss: 0.05 * share,
            duplication: 0.02 * share,
            reordering: 0.05 * share,
            ..lan
        };
        match profile {
            Profile::Lan
            | Profile::Slow
            | Profile::ColdStart
            | Profile::Partition
            | Profile::Outages
            | Profile::Frozen
            | Profile::Star
            | Profile::LongPartition
            | Profile::Foreign
            | Profile::Restarts
            | Profile::OneWay => lan,
            Profile::Flapping | Profile::Triggered => {
                Link { delay: lan.delay, ..Link::ethernet(self.rng.between(5, 20), 256_000) }
            }
            Profile::Lossy => lossy(1.0),
            Profile::Churn | Profile::Mixed if self.rng.chance(0.5) => lossy(0.4),
            Profile::Churn | Profile::Mixed => lan,
        }
    }

    /// Draws the clock rate error of each node, in parts per million.
    fn drift(&mut self, profile: Profile) -> Vec<i32> {
        let most = if profile == Profile::Slow { 20_000 } else { 100 };
        let one =
            |rng: &mut Rng| i32::try_from(rng.between(0, 2 * most)).unwrap_or(0) - most as i32;
        (0..self.names.len()).map(|_| one(&mut self.rng)).collect()
    }

    /// Schedules the first start of each node.
    fn starts(&mut self, profile: Profile) {
        let together = profile == Profile::ColdStart || self.rng.chance(0.1);
        for (i, name) in self.names.clone().into_iter().enumerate() {
            let when = if together {
                self.random_duration(Duration::ZERO, Duration::from_millis(50))
            } else if i == 0 {
                Duration::ZERO
            } else {
                self.random_duration(Duration::from_millis(1_500), Duration::from_millis(4_500))
            };
            self.at(when, Action::Start(name));
        }
    }

    /// Draws messages of all kinds. Returns the largest size in bytes.
    fn messages(&mut self, load: Workload) -> usize {
        let mut largest = 0;
        for _ in 0..load.messages {
            let when = self.random_duration(load.from, load.until);
            let from = self.random_node();
            let to = if self.rng.chance(0.4) { Some(self.random_node()) } else { None };
            let size = match self.rng.below(20) {
                0..=7 => self.rng.between(8, 200),
                8..=14 => self.rng.between(200, 3_000),
                15..=18 => self.rng.between(3_000, 12_000),
                _ => self.rng.between(12_000, 70_000),
            } as usize;
            largest = largest.max(size);
            let mut message = Outgoing::new(to.as_deref(), size);
            message.oob = self.rng.chance(0.25);
            message.loopback = !self.rng.chance(0.2);
            message.try_only = self.rng.chance(0.05);
            if self.rng.chance(0.05) {
                message.within = Some(self.random_duration(Duration::ZERO, Duration::from_secs(5)));
            }
            if self.rng.chance(0.05) {
                message.sync = Some(self.sync());
            }
            // Send some messages in bursts, to test full send windows and packets that bundle
            // several messages. Isolated messages exercise neither.
            let burst = if self.rng.chance(0.1) { self.rng.between(2, 8) } else { 1 };
            for _ in 0..burst {
                self.at(when, Action::Send(from.clone(), message.clone()));
            }
        }
        largest
    }

    fn unreliable_messages(&mut self) {
        const MESSAGES: usize = 10;
        for _ in 0..MESSAGES {
            let when = self.random_duration(FAULTS_FROM, FAULTS_UNTIL);
            let from = self.random_node();
            let to = if self.rng.chance(0.4) { Some(self.random_node()) } else { None };
            let mut message = Outgoing::new(to.as_deref(), self.rng.between(8, 500) as usize);
            message.unreliable = true;
            self.at(when, Action::Send(from, message));
        }
    }

    /// Makes half of the reliable sends synchronous, with or without a timeout.
    fn synchronous_sends(&mut self) {
        let levels = [SyncLevel::OnReceive, SyncLevel::OnContiguous, SyncLevel::OnDeliver];
        for (_, action) in &mut self.schedule {
            let Action::Send(_, message) = action else { continue };
            if message.unreliable || self.rng.chance(0.5) {
                continue;
            }
            let level = self.rng.pick(&levels).copied().unwrap_or_default();
            let most = Duration::from_secs(20);
            let some = self.rng.duration(Duration::from_millis(1), most);
            let timeout = self.rng.chance(0.7).then_some(some);
            message.sync = Some(AckOptions { level, timeout, to: None });
        }
    }

    /// Adds flushes that closely follow sends, and periods in which an application fails.
    fn flushes_and_failures(&mut self) {
        let sends = self.schedule.iter().filter(|(_, a)| matches!(a, Action::Send(..)));
        let event_times: Vec<Duration> = sends.map(|(at, _)| *at).collect();
        for _ in 0..self.rng.between(2, 10) {
            let after = self.rng.pick(&event_times).copied().unwrap_or(FAULTS_FROM);
            let when = self.random_duration(after, after + Duration::from_millis(3));
            let timeout = self.random_duration(Duration::from_millis(1), Duration::from_secs(20));
            let flush = Action::Flush(self.random_node(), self.rng.chance(0.7).then_some(timeout));
            self.at(when, flush);
        }
        for _ in 0..self.rng.between(0, 2) {
            let (when, name) =
                (self.random_duration(FAULTS_FROM, FAULTS_UNTIL), self.random_node());
            let until = self.random_duration(when, when + Duration::from_secs(3));
            self.at(when, Action::SetFailing(name.clone(), true));
            self.at(until.min(FAULTS_UNTIL), Action::SetFailing(name, false));
        }
    }

    /// Restricts some synchronous multicasts to a subset of the members.
    fn subsets(&mut self) {
        for (_, action) in &mut self.schedule {
            let Action::Send(_, message) = action else { continue };
            let one = message.to.is_some() || message.sync.is_none();
            if one || !self.rng.chance(0.2) {
                continue;
            }
            let mut some = self.names.clone();
            self.rng.shuffle(&mut some);
            some.truncate(self.rng.between(1, some.len() as u64) as usize);
            message.among = Some(some);
        }
    }

    /// Adds RPCs of all kinds, including nested ones, to all members, a subset or one member.
    fn calls(&mut self) {
        const CALLS: usize = 80;
        for _ in 0..CALLS {
            let when = self.random_duration(Duration::from_secs(2), FAULTS_UNTIL);
            let from = self.random_node();
            let call = self.outgoing_rpc();
            // Simultaneous RPCs share packets, and their responses interleave.
            let burst = if self.rng.chance(0.1) { self.rng.between(2, 5) } else { 1 };
            for _ in 0..burst {
                self.at(when, Action::Rpc(from.clone(), call.clone()));
            }
        }
    }

    fn outgoing_rpc(&mut self) -> OutgoingRpc {
        let to = match self.rng.below(10) {
            0..=4 => None,
            5..=7 => Some(vec![self.random_node()]),
            _ => {
                let mut some = self.names.clone();
                self.rng.shuffle(&mut some);
                some.truncate(self.rng.between(1, some.len() as u64) as usize);
                Some(some)
            }
        };
        let wait = match self.rng.below(10) {
            0..=4 => Wait::All,
            5 | 6 => Wait::First,
            7 | 8 => Wait::Majority,
            _ => Wait::None,
        };
        let (shortest, longest) = match self.rng.below(10) {
            0 | 1 => (1, 200),
            2..=6 => (200, 3_000),
            _ => (3_000, 20_000),
        };
        let within =
            self.random_duration(Duration::from_millis(shortest), Duration::from_millis(longest));
        let size = match self.rng.below(10) {
            0..=6 => self.rng.between(8, 500),
            7 | 8 => self.rng.between(500, 5_000),
            _ => self.rng.between(5_000, 15_000),
        } as usize;
        let behaviour = match self.rng.below(20) {
            0..=8 => RpcBehaviour::Respond,
            9..=12 => {
                RpcBehaviour::After(self.random_duration(Duration::ZERO, Duration::from_secs(3)))
            }
            13..=15 => RpcBehaviour::Fail,
            16 => RpcBehaviour::Unknown,
            17 => RpcBehaviour::Hang,
            _ => RpcBehaviour::Nest(
                (self.rng.between(1, 3) as u8).min(max_nesting(self.names.len())),
            ),
        };
        OutgoingRpc { to, wait, within, size, behaviour }
    }

    /// Draws the acknowledgement options of a synchronous send.
    fn sync(&mut self) -> AckOptions {
        let levels = [SyncLevel::OnReceive, SyncLevel::OnContiguous, SyncLevel::OnDeliver];
        let level = self.rng.pick(&levels).copied().unwrap_or_default();
        AckOptions { level, timeout: Some(Duration::from_secs(5)), to: None }
    }

    /// Schedules the faults of the run's profile.
    fn faults(&mut self, run_spec: &RunSpec, stack_params: &StackParams) {
        match run_spec.profile {
            Profile::Lan | Profile::Lossy | Profile::ColdStart => {}
            Profile::Churn => self.churn(3, 8),
            Profile::Partition => self.partitions(),
            Profile::Slow => self.slowness(2, 5),
            Profile::Flapping => self.flapping(),
            Profile::Triggered => self.triggered_faults(run_spec),
            Profile::Restarts => self.continuous_restarts(stack_params.stable_max_bytes),
            Profile::Outages => self.outages(),
            Profile::Frozen => self.frozen(),
            Profile::Star => self.star_partitions(),
            Profile::LongPartition => {
                self.long_partition();
                self.churn(0, 2);
            }
            Profile::Foreign => self.foreign_traffic(),
            Profile::OneWay => {
                self.one_way_cuts();
                self.churn(2, 5);
            }
            Profile::Mixed => {
                self.churn(1, 4);
                self.slowness(0, 2);
                if self.rng.chance(0.6) {
                    self.partitions();
                }
            }
        }
    }

    /// Adds between `low` and `high` departures. Most of the nodes start again later.
    fn churn(&mut self, low: u64, high: u64) {
        for _ in 0..self.rng.between(low, high) {
            let when = self.random_duration(FAULTS_FROM, FAULTS_UNTIL - Duration::from_secs(2));
            let name = self.random_node();
            let back = self.random_duration(Duration::from_millis(200), Duration::from_secs(12));
            let down = match self.rng.below(5) {
                0 | 1 => Action::Crash(name.clone()),
                2 => Action::PowerOff(name.clone()),
                3 => Action::Leave(name.clone()),
                _ => Action::Restart(name.clone()),
            };
            self.at(when, down);
            if self.rng.chance(0.8) {
                self.at((when + back).min(FAULTS_UNTIL), Action::Start(name));
            }
        }
    }

    /// Adds a series of partitions and one-way cuts, each of which heals before the next.
    fn partitions(&mut self) {
        let mut when = FAULTS_FROM + self.random_duration(Duration::ZERO, Duration::from_secs(4));
        while when < FAULTS_UNTIL - Duration::from_secs(2) {
            if self.rng.chance(0.3) {
                let (a, b) = (self.random_node(), self.random_node());
                self.at(when, Action::BlockLink(a, b));
            } else {
                let groups = self.groups();
                self.at(when, Action::Partition(groups));
            }
            // Some partitions heal before any member can be suspected, others long after.
            let lasts = self.random_duration(Duration::from_secs(1), Duration::from_secs(18));
            let heal = (when + lasts).min(FAULTS_UNTIL);
            self.at(heal, Action::Heal);
            when = heal + self.random_duration(Duration::from_millis(100), Duration::from_secs(12));
        }
    }

    /// Adds a partition that heals one to five minutes after the fault window ends.
    fn long_partition(&mut self) {
        let (when, groups) = (self.random_duration(FAULTS_FROM, FAULTS_UNTIL), self.groups());
        self.at(when, Action::Partition(groups));
        let lasts = self.random_duration(Duration::from_secs(60), Duration::from_secs(300));
        self.at(FAULTS_UNTIL + lasts, Action::Heal);
    }

    /// Adds random bytes and packets from another cluster, sent to random nodes.
    fn foreign_traffic(&mut self) {
        for _ in 0..self.rng.between(1, 20) {
            let (when, name) =
                (self.random_duration(Duration::ZERO, FAULTS_UNTIL), self.random_node());
            let times = self.rng.between(1, 30) as u32;
            self.at(when, Action::ForeignTraffic(name, times));
        }
    }

    /// Adds one-way cuts that outlast failure detection.
    fn one_way_cuts(&mut self) {
        let when = FAULTS_FROM + self.random_duration(Duration::ZERO, Duration::from_secs(4));
        for _ in 0..self.rng.between(1, 2) {
            let (a, b) = (self.random_node(), self.random_node());
            self.at(when, Action::BlockLink(a, b));
        }
        let lasts = self.random_duration(Duration::from_secs(12), Duration::from_secs(24));
        self.at((when + lasts).min(FAULTS_UNTIL), Action::Heal);
    }

    /// Adds periods in which every node is isolated.
    fn outages(&mut self) {
        let mut when = FAULTS_FROM + self.random_duration(Duration::ZERO, Duration::from_secs(4));
        while when < FAULTS_UNTIL - Duration::from_secs(1) {
            let alone: Vec<Vec<String>> = self.names.iter().map(|n| vec![n.clone()]).collect();
            self.at(when, Action::Partition(alone));
            let lasts = self.random_duration(Duration::from_millis(200), Duration::from_secs(10));
            let heal = (when + lasts).min(FAULTS_UNTIL);
            self.at(heal, Action::Heal);
            when = heal + self.random_duration(Duration::from_secs(1), Duration::from_secs(10));
        }
    }

    /// Adds periods in which a process is paused or its application stops consuming.
    fn frozen(&mut self) {
        for _ in 0..self.rng.between(1, 4) {
            let when = self.random_duration(FAULTS_FROM, FAULTS_UNTIL - Duration::from_secs(1));
            let lasts = self.random_duration(Duration::from_millis(200), Duration::from_secs(20));
            let (name, until) = (self.random_node(), (when + lasts).min(FAULTS_UNTIL));
            let (begin, end) = if self.rng.chance(0.6) {
                (Action::Freeze(name.clone()), Action::Resume(name))
            } else {
                let (nothing, everything) = (Consumption::Stopped, Consumption::Unlimited);
                (Action::Consumption(name.clone(), nothing), Action::Consumption(name, everything))
            };
            self.at(when, begin);
            self.at(until, end);
        }
    }

    /// Cuts all links except those of one hub node, for 3 to 20 s.
    fn star_partitions(&mut self) {
        let when = FAULTS_FROM + self.random_duration(Duration::ZERO, Duration::from_secs(8));
        let hub = self.random_node();
        let outer: Vec<String> = self.names.iter().filter(|n| **n != hub).cloned().collect();
        for a in &outer {
            for b in outer.iter().filter(|b| *b != a) {
                self.at(when, Action::BlockLink(a.clone(), b.clone()));
            }
        }
        let lasts = self.random_duration(Duration::from_secs(3), Duration::from_secs(20));
        self.at((when + lasts).min(FAULTS_UNTIL), Action::Heal);
    }

    /// Divides the nodes at random into two or three groups.
    fn groups(&mut self) -> Vec<Vec<String>> {
        let mut shuffled = self.names.clone();
        self.rng.shuffle(&mut shuffled);
        let count = if self.rng.chance(0.2) { 3 } else { 2 };
        let mut groups = vec![Vec::new(); count];
        for (i, name) in shuffled.into_iter().enumerate() {
            let g = if i < count { i } else { self.rng.below(count as u64) as usize };
            groups[g].push(name);
        }
        groups
    }

    /// Adds between `low` and `high` pauses, delays, consumption limits or connection resets.
    fn slowness(&mut self, low: u64, high: u64) {
        for _ in 0..self.rng.between(low, high) {
            let when = self.random_duration(FAULTS_FROM, FAULTS_UNTIL - Duration::from_secs(1));
            let lasts = self.random_duration(Duration::from_millis(500), Duration::from_secs(15));
            let until = (when + lasts).min(FAULTS_UNTIL);
            let name = self.random_node();
            let (begin, end) = match self.rng.below(5) {
                0 => (Action::Freeze(name.clone()), Action::Resume(name)),
                1 => {
                    let by =
                        self.random_duration(Duration::from_millis(5), Duration::from_millis(200));
                    (Action::Slow(name.clone(), by), Action::Slow(name, Duration::ZERO))
                }
                2 => (
                    Action::Consumption(name.clone(), Consumption::Stopped),
                    Action::Consumption(name, Consumption::Unlimited),
                ),
                3 => {
                    let rate = Consumption::Rate(self.rng.between(2_000, 50_000));
                    (
                        Action::Consumption(name.clone(), rate),
                        Action::Consumption(name, Consumption::Unlimited),
                    )
                }
                _ => (Action::Reset(name.clone()), Action::Reset(name)),
            };
            self.at(when, begin);
            self.at(until, end);
        }
    }
}
