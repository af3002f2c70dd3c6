//! Executes one randomized simulation run and checks its history with the oracles.
//!
//! The phases are: scheduled load and faults, convergence on one view, a final round of traffic
//! without faults, an idle period, and the departure of all members.
//!
//! An invalid stack configuration is reported as a violation with the id `PLAN`.

use super::draw::{Action, COUNTERS, Configuration, KEYS, max_nesting};
use super::few_seeds::{self, FewSeeds};
use super::plan::{FAILURE_TIMEOUT, HEARTBEAT, MERGE_INTERVAL, STABLE_INTERVAL, VERIFICATION};
use super::{Profile, RunSpec};
use crate::cluster::{Cluster, Outgoing, OutgoingRpc, RpcBehaviour, Settings};
use crate::coverage::Coverage;
use crate::discovery::Store;
use crate::history::{EventKind, MessageId, Phase};
use crate::marks::{self, Mark, SimMark};
use crate::network::Link;
use crate::oracle;
use crate::oracle::tally::Tally;
use crate::oracle::time_bounds::TimeBounds;
use crate::oracle::{Conditions, Invariant, Violation, determinism, tally};
use rgroups_core::plan::Tier;
use rgroups_core::services::counter::CounterAction;
use rgroups_core::services::map::Change;
use rgroups_core::services::rpc::Wait;
use rgroups_core::wire::Value;
use rgroups_core::{Duration, Uuid};
use std::collections::BTreeSet;

/// The seeds that are multiples of this number run twice, to check determinism.
const RERUN_EVERY: u64 = 20;

/// The result of one seed.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The support tier of the stack. Violations fail the run in either tier.
    pub tier: Tier,
    /// The violations. Empty if the seed passed.
    pub violations: Vec<Violation>,
    /// The hash of the transcript, used to check determinism. The transcript is written only if its
    /// lines are requested, and for every twentieth seed.
    pub transcript_hash: u64,
    /// The statistics of the run.
    pub stats: Stats,
    /// The situations that the run exercised.
    pub coverage: Coverage,
    /// The cases that the oracles checked and exempted.
    pub tally: Tally,
    /// The coverage marks that the run reached.
    pub marks: BTreeSet<Mark>,
}

/// The statistics of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Messages sent by applications.
    pub messages: u64,
    /// Messages delivered to applications.
    pub deliveries: u64,
    /// Views installed.
    pub views: u64,
    /// Turns of all nodes.
    pub turns: u64,
    /// Simulated time.
    pub time: Duration,
}

/// Runs one seed.
#[must_use]
pub fn run_seed(seed: u64, run_spec: &RunSpec) -> Outcome {
    run_and_compare(seed, run_spec, false).0
}

/// Runs one seed and also returns its transcript.
#[must_use]
pub fn replay(seed: u64, run_spec: &RunSpec) -> (Outcome, Vec<String>) {
    run_and_compare(seed, run_spec, true)
}

/// Runs a seed. Every twentieth seed, if it passes, runs a second time to check that the transcript
/// is identical. With the `lan` profile, such a seed also runs with small and with large fragments
/// and packets, to check that the deliveries are the same.
fn run_and_compare(seed: u64, run_spec: &RunSpec, keep_lines: bool) -> (Outcome, Vec<String>) {
    let c = Configuration::draw(seed, run_spec);
    let (mut outcome, lines) = run_configuration(&c, keep_lines);
    if seed.is_multiple_of(RERUN_EVERY) && outcome.violations.is_empty() {
        let again = run_configuration(&c, false).0.transcript_hash;
        let ((), tally) = tally::collect(|| {
            outcome.violations.extend(determinism::check_same_transcript(
                seed,
                outcome.transcript_hash,
                again,
            ));
            if run_spec.profile == Profile::Lan {
                outcome.violations.extend(check_packet_size_independence(&c));
            }
        });
        outcome.tally.add(&tally);
    }
    (outcome, lines)
}

/// Checks that deliveries are the same with large packets and fragments as with small ones.
#[must_use]
pub fn check_packet_size_independence(c: &Configuration) -> Vec<Violation> {
    let run_with_sizes = |small| {
        let stack_params = c.stack_params.with_packet_sizes(small);
        execute(&Configuration { stack_params, ..c.clone() }, false).cluster
    };
    determinism::check_same_deliveries(
        run_with_sizes(true).history(),
        run_with_sizes(false).history(),
    )
}

/// Runs a configuration. The returned transcript is empty unless `keep_lines` is set.
#[must_use]
pub fn run_configuration(c: &Configuration, keep_lines: bool) -> (Outcome, Vec<String>) {
    let ((outcome, lines), marks) = marks::collect(|| run_and_check(c, keep_lines));
    (Outcome { marks, ..outcome }, lines)
}

/// Like [`run_configuration`], but leaves [`Outcome::marks`] empty.
fn run_and_check(c: &Configuration, keep_lines: bool) -> (Outcome, Vec<String>) {
    let tier = c.plan().tier();
    if let Err(why) = c.validate() {
        let violations = vec![Violation::new(Invariant::ValidPlan, why)];
        return (Outcome { seed: c.seed, tier, violations, ..Outcome::default() }, Vec::new());
    }
    crate::panics::silence();
    let Run { cluster, violations: at_rest, .. } = execute(c, keep_lines);
    let (violations, tally) = tally::collect(|| {
        let mut violations = oracle::check_all(cluster.history(), &conditions(c, &cluster));
        violations.extend(at_rest);
        if c.run_spec.profile == Profile::Restarts && c.stack_params.windows.is_none() {
            let max_bytes = c.stack_params.stable_max_bytes;
            violations.extend(oracle::stability::check_progress(cluster.history(), max_bytes));
        }
        if c.stack_params.uniform {
            violations.extend(oracle::uniform::check(cluster.history()));
        }
        violations
    });
    marks::record_exemptions(&tally);
    let stats = stats(&cluster);
    let hash = cluster.transcript().hash();
    let lines = cluster.transcript().lines().to_vec();
    let coverage = cluster.coverage();
    (
        Outcome {
            seed: c.seed,
            tier,
            violations,
            transcript_hash: hash,
            stats,
            coverage,
            tally,
            marks: BTreeSet::new(),
        },
        lines,
    )
}

/// Runs all phases. Those after convergence are skipped if the members do not converge.
fn execute(c: &Configuration, keep_lines: bool) -> Run {
    let mut run = Run::new(c, keep_lines);
    run.load_and_faults(c);
    if run.converge() {
        run.final_round(c);
        run.idle();
        run.check_ping_store();
        run.check_bookkeeping();
        run.check_probe_traffic();
        run.check_view_change_time();
        run.leave_all();
    }
    run.violations.extend(run.few_seeds.as_ref().and_then(|s| s.check_scope(&run.cluster)));
    run
}

/// Returns the size in bytes of the final round's multicasts, which exhaust each sender's credit
/// twice.
fn final_round_message_size(c: &Configuration) -> usize {
    usize::try_from(c.stack_params.max_credits / 5).unwrap_or(10_000)
}

/// Returns the parameters of the run that the oracles need to know.
fn conditions(c: &Configuration, cluster: &Cluster) -> Conditions {
    /// A payload that fits the base datagram size with the headers of any swarm stack, in bytes.
    const ALWAYS_FITS: u64 = 800;
    let path_fragments =
        c.link.datagram_size().is_some() && c.stack_params.transport == super::Transport::Udp;
    Conditions {
        max_credits: c.stack_params.max_credits,
        stable_max_bytes: c.stack_params.stable_max_bytes,
        largest_message: c.largest.max(final_round_message_size(c)) as u64 + 200,
        frag_size: c.stack_params.frag_size.min(if path_fragments {
            ALWAYS_FITS
        } else {
            u64::MAX
        }),
        path_fragments,
        dropped_by_path: cluster.dropped_by_path(),
        members: c.run_spec.members as u64,
        lossless_and_timely: matches!(c.run_spec.profile, Profile::Lan | Profile::Foreign),
        loss: c.link.loss,
        duplication: c.link.duplication > 0.0,
        flow_control: c.stack_params.windows.is_none(),
        ordered: c.run_spec.is_ordered(),
        states: c.run_spec.states || c.run_spec.maps,
        state_padding: c.padding as u64,
        stale_seeds: FewSeeds::of(c).map_or(0, |source| source.stale),
        unlisted_hosts: FewSeeds::of(c)
            .map_or(Vec::new(), |source| source.unlisted(c.run_spec.members)),
        proxied_hosts: cluster.proxied_hosts(),
        windows: c.stack_params.windows.clone(),
        bounds: Some(bounds(c)),
    }
}

/// The default of `GMS.view_synchrony_timeout`.
const VIEW_SYNCHRONY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the time bounds of the swarm stacks, with a margin for slow clocks.
fn bounds(c: &Configuration) -> TimeBounds {
    let reordering_factor = if c.link.reordering > 0.0 { 11 } else { 1 };
    let turns = Duration::from_millis(1);
    let queueing =
        c.link.queue.zip(c.link.bandwidth).map_or(0.0, |(queue, rate)| queue as f64 / rate as f64);
    let in_flight = c.run_spec.members as u64 * c.stack_params.max_credits;
    let backlog = c.link.bandwidth.map_or(0.0, |rate| in_flight as f64 / rate as f64);
    TimeBounds {
        backlog: Duration::from_secs_f64(backlog),
        one_way_latency: (c.link.delay + c.link.jitter) * reordering_factor
            + turns
            + Duration::from_secs_f64(queueing),
        detection: FAILURE_TIMEOUT + HEARTBEAT * 2 + VERIFICATION * 2,
        verification: VERIFICATION,
        reconnection: Duration::from_secs(1),
        view_ack_timeout: Duration::from_secs(2),
        join: Duration::from_millis(2_100)
            + FewSeeds::of(c).map_or(Duration::ZERO, |s| s.lookup_delay),
        merge_interval: MERGE_INTERVAL,
        merge_timeout: Duration::from_secs(5),
        retransmission: Duration::from_secs(1),
        max_multicast_hold: if c.run_spec.vsync || c.run_spec.is_ordered() {
            VIEW_SYNCHRONY_TIMEOUT * 3
        } else {
            Duration::ZERO
        },
    }
}

/// Returns whether a multicast waits at its author for the sequencer.
fn has_unforwarded_messages(cluster: &Cluster) -> bool {
    let mut found = false;
    for node in cluster.names().filter_map(|name| cluster.node(name)) {
        node.inspect(&mut |layer, gauge, value| {
            found |= layer == "SEQUENCER" && gauge == "waiting_messages" && value > 0;
        });
    }
    found
}

fn stats(cluster: &Cluster) -> Stats {
    let entries = &cluster.history().entries;
    let count =
        |wanted: fn(&EventKind) -> bool| entries.iter().filter(|f| wanted(&f.event)).count() as u64;
    Stats {
        messages: cluster.history().messages.len() as u64,
        deliveries: count(|w| matches!(w, EventKind::Delivered { .. })),
        views: count(|w| matches!(w, EventKind::View(_))),
        turns: cluster.turns(),
        time: cluster.now().since(rgroups_core::Time::ZERO),
    }
}

/// `UNICAST3.max_retransmit_time`, after which unicasts to a non-member are abandoned.
const MAX_RETRANSMIT_TIME: Duration = Duration::from_secs(60);

/// A configuration that is being executed.
struct Run {
    cluster: Cluster,
    /// The link to use after the fault phase: no loss, duplication or reordering.
    healthy: Link,
    /// The discovery store, if the stack has one.
    ping_store: Option<Store>,
    few_seeds: Option<FewSeeds>,
    /// The violations that the history does not show.
    violations: Vec<Violation>,
}

impl Run {
    fn new(c: &Configuration, keep_lines: bool) -> Self {
        let mut plan = c.plan();
        let ping = plan.find_mut("TCPPING").filter(|_| c.run_spec.ping_store);
        let ping_store = ping.map(|ping| {
            let store = Store::for_seed(c.seed);
            *ping = store.protocol();
            store
        });
        let few_seeds = FewSeeds::of(c);
        if let (Some(source), Some(ping)) = (&few_seeds, plan.find_mut("TCPPING")) {
            *ping = source.records.protocol();
        }
        let settings = Settings {
            link: c.link,
            map: c.run_spec.maps,
            bursts: c.run_spec.bursts,
            metadata: c.metadata,
            cluster_key: c.run_spec.keyed,
            transcript: keep_lines || c.seed.is_multiple_of(RERUN_EVERY),
            keep_lines,
            coverage: true,
            ..Settings::new(c.seed, plan)
        };
        #[cfg(feature = "mutants")]
        let settings = Settings {
            mutant: c.run_spec.mutant.as_deref().and_then(|name| name.parse().ok()),
            ..settings
        };
        let mut cluster = Cluster::new(settings);
        cluster.pad_states(c.padding);
        if let Some(source) = &few_seeds {
            cluster.set_lookup_delay(source.lookup_delay);
            cluster.start_capturing_messages(&few_seeds::PROTOCOLS);
        }
        for (i, ppm) in c.drift.iter().enumerate() {
            cluster.drift(&super::node_name(i), *ppm);
        }
        let healthy = Link { loss: 0.0, duplication: 0.0, reordering: 0.0, ..c.link };
        Run { cluster, healthy, ping_store, few_seeds, violations: Vec::new() }
    }

    fn set_ping_store_down(&self, is_down: bool) {
        self.ping_store.iter().for_each(|store| store.set_down(is_down));
    }

    /// Checks that the discovery store lists exactly the running members.
    fn check_ping_store(&mut self) {
        let Some(listed) = self.ping_store.as_ref().map(Store::members) else { return };
        let c = &self.cluster;
        let live = c.names().filter_map(|n| c.incarnation(n)).map(|i| c.history().id(i));
        let live: BTreeSet<Uuid> = live.collect();
        // Only a running member can remove the entries of crashed ones (docs/guide/discovery.md).
        if listed != live && !live.is_empty() {
            let what = format!("the discovery store lists {listed:?} instead of {live:?}");
            self.violations.push(Violation::new(Invariant::DiscoveryEntries, what));
        }
    }

    /// Checks that the faults have left nothing behind in any layer.
    fn check_bookkeeping(&mut self) {
        for name in self.running() {
            for broken in self.cluster.check_layers_at_rest(&name) {
                let text = format!("{name} at rest: {broken}");
                self.violations.push(Violation::new(Invariant::NoAgeing, text));
            }
        }
    }

    /// Checks that the probes of congestion control are a fraction of the data, apart from a low rate of
    /// repetitions per peer.
    fn check_probe_traffic(&mut self) {
        const BYTES_PER_PROBE: u64 = 1_000;
        const REPETITIONS_PER_SECOND: u64 = 2;
        let names = self.running();
        let c = &self.cluster;
        let repetitions =
            REPETITIONS_PER_SECOND * c.now().since(rgroups_core::Time::ZERO).as_secs();
        for name in &names {
            let probes = c.gauge(name, "num_probes_sent");
            let bound = c.gauge(name, "num_bytes_sent") / BYTES_PER_PROBE
                + repetitions * c.names().count() as u64;
            if probes > bound {
                let text = format!("{name} has sent {probes} probes, more than {bound}");
                self.violations.push(Violation::new(Invariant::BoundedProbes, text));
            }
        }
    }

    /// Makes the newest member leave, and checks that the view change needs no retransmission, as in a
    /// new group.
    fn check_view_change_time(&mut self) {
        /// Less than the delay of the first retransmission of a view.
        const LIMIT: Duration = Duration::from_millis(150);
        let c = &mut self.cluster;
        let Some(view) = c.views().flatten().next().cloned() else { return };
        let name_of = |member| {
            let has_address =
                |name: &&str| c.node(name).is_some_and(|n| n.stack().local() == member);
            c.names().find(has_address).map(str::to_owned)
        };
        let [first, .., last] = view.members[..] else { return };
        let (Some(coordinator), Some(newest)) = (name_of(first), name_of(last)) else { return };
        c.leave(&newest);
        c.run_for(LIMIT);
        let behind = c.views().flatten().filter(|view| view.contains(last)).count();
        let missing = c.gauge(&coordinator, "missing_acks");
        if behind > 0 || missing > 0 {
            let text = format!(
                "{LIMIT:?} after {newest} began to leave, {behind} views still contain it, \
                 and {coordinator} lacks {missing} acknowledgements"
            );
            self.violations.push(Violation::new(Invariant::NoAgeing, text));
        }
    }

    /// Applies each scheduled event at its time.
    fn load_and_faults(&mut self, c: &Configuration) {
        let mut elapsed = Duration::ZERO;
        for (when, action) in &c.schedule {
            self.cluster.run_for(when.saturating_sub(elapsed));
            elapsed = elapsed.max(*when);
            // This profile checks that each side converges during the partition. A restarted member
            // knows no address, so it needs the store for that.
            let is_outage = matches!(action, Action::Partition(_))
                && c.run_spec.profile != Profile::LongPartition;
            if is_outage || matches!(action, Action::Heal) {
                self.set_ping_store_down(is_outage);
            }
            self.apply_action(action);
        }
    }

    /// Applies one event to the cluster.
    fn apply_action(&mut self, action: &Action) {
        let c = &mut self.cluster;
        match action {
            Action::Start(name) => c.start(name),
            Action::Leave(name) => c.leave(name),
            Action::Linger(name, time) => c.linger(name, *time),
            Action::Crash(name) => c.crash(name),
            Action::PowerOff(name) => c.power_off(name),
            Action::Restart(name) => c.restart(name),
            Action::Evict(name, member) => c.evict(name, member),
            Action::Freeze(name) => c.freeze(name),
            Action::Resume(name) => c.resume(name),
            Action::Slow(name, by) => c.slow(name, *by),
            Action::Consumption(name, consumption) => c.consumption(name, *consumption),
            Action::BlockLink(from, to) => c.block_link(from, to),
            Action::Heal => c.heal(),
            Action::Await(trigger, timeout) => trigger.wait(c, *timeout),
            Action::Reset(name) => c.reset_connections(name),
            Action::Proxy(name, proxy) => c.set_proxy(name, *proxy),
            Action::MulticastDown(is_down) => c.set_multicast_down(*is_down),
            Action::SmallMtu(name, limit) => c.drop_large_segments(name, *limit),
            Action::HandshakeTime(time) => c.set_handshake_time(*time),
            Action::ForeignTraffic(name, times) => {
                c.garbage(name, *times);
                c.foreign_discovery(name);
            }
            Action::Partition(groups) => {
                let names: Vec<Vec<&str>> =
                    groups.iter().map(|g| g.iter().map(String::as_str).collect()).collect();
                let groups: Vec<&[&str]> = names.iter().map(Vec::as_slice).collect();
                c.partition(&groups);
            }
            Action::CounterOp(name, counter, action, within) => {
                let _ = c.count(name, counter, *action, *within);
            }
            Action::UpdateMap(name, change, within) => {
                let _ = c.change(name, change, *within);
            }
            Action::Send(from, message) => {
                // A node that is not running sends nothing.
                let _ = c.send(from, message);
            }
            Action::FetchState(name, from, within) => c.fetch_state(name, from.as_deref(), *within),
            Action::Subscribe(name, topic) => c.subscribe(name, *topic),
            Action::Unsubscribe(name, topic) => c.unsubscribe(name, *topic),
            Action::Watch(name, topic) => c.watch(name, *topic),
            Action::Publish(name, topic, size, count) => c.publish(name, *topic, *size, *count),
            Action::Flush(name, timeout) => drop(c.flush(name, *timeout)),
            Action::SetFailing(name, failing) => c.failing(name, *failing),
            Action::SetStatePolicy(name, how) => c.provide_state(name, *how),
            Action::Rpc(from, call) => {
                let _ = c.start_rpc(from, call);
            }
        }
    }

    /// Ends all faults. Returns whether all live members converge on one view in time.
    fn converge(&mut self) -> bool {
        self.cluster.note(EventKind::Phase(Phase::Healed));
        self.cluster.end_all_faults(self.healthy);
        self.set_ping_store_down(false);
        // The time limit allows for one round of failure detection, three merge intervals and the
        // merge itself.
        let bound = MERGE_INTERVAL * 3 + FAILURE_TIMEOUT + Duration::from_secs(2 + 5 + 4);
        self.cluster.run_until(bound, |cluster| {
            // A listed member can still end now, when it learns of its eviction.
            if let Some(source) = &mut self.few_seeds {
                source.catch_up(cluster);
            }
            is_one_group(cluster)
        });
        // A suspicion that arose before the faults ended can still change the view, so wait for one
        // more round of failure detection.
        self.cluster.run_for(FAILURE_TIMEOUT + Duration::from_secs(4));
        SimMark::ConvergenceAwaitsState.reach_if(self.cluster.fetches_are_pending());
        // A member delivers no views while its state transfer is pending, so also wait until all
        // transfers have completed or timed out.
        self.cluster.run_until(bound, |c| is_one_group(c) && !c.fetches_are_pending());
        self.cluster.note(EventKind::Phase(Phase::Converged));
        is_one_group(&self.cluster)
    }

    /// Makes every member multicast twice as many bytes as its flow control credit, and send
    /// unicasts to every member. Also issues the final operations of each enabled feature, waits
    /// for the results and samples the nodes for the oracles.
    fn final_round(&mut self, c: &Configuration) {
        const MULTICASTS: usize = 10;
        const MAX_UNICAST_CALLEES: usize = 20;
        const RPC_TIMEOUT: Duration = Duration::from_secs(60);
        if c.link.bandwidth.is_some() {
            // The round would take the sequencer's bandwidth from sends whose time is still measured.
            self.cluster.run_until(Duration::from_secs(60), |c| !has_unforwarded_messages(c));
        }
        self.cluster.note(EventKind::Phase(Phase::FinalRound));
        let names = self.running();
        let size = final_round_message_size(c);
        // All of the round's multicasts must pass each receiver's link.
        let bytes = (names.len() * MULTICASTS * size) as u64;
        let transmission = c.link.bandwidth.map_or(0, |rate| bytes.div_ceil(rate));
        // Limit: head-of-line blocking. A nested request follows the multicasts of its caller.
        let loaded_timeout = RPC_TIMEOUT + Duration::from_secs(transmission);
        if c.run_spec.calls {
            let nested = RpcBehaviour::Nest(max_nesting(names.len()).min(2));
            self.call_from_all(&names, None, RpcBehaviour::Respond, loaded_timeout);
            self.call_from_all(&names, None, nested, loaded_timeout);
        }
        if let Some(last) = names.last().filter(|_| c.run_spec.states && !c.run_spec.maps) {
            // No faults remain, so the transfer must succeed despite the concurrent sends.
            self.cluster.fetch_state(last, None, Duration::from_secs(30));
        }
        let first = self.cluster.history().messages.len();
        for round in 0..MULTICASTS {
            for from in &names {
                let _ = self.cluster.send(from, &Outgoing::new(None, size));
                for to in names.iter().filter(|_| round < 2) {
                    let _ = self.cluster.send(from, &Outgoing::new(Some(to), size / 4 + 8));
                }
            }
        }
        if c.run_spec.counters {
            self.final_reads(&names);
        }
        if c.run_spec.maps {
            self.final_changes(&names);
        }
        let sent = first..self.cluster.history().messages.len();
        let ids: Vec<MessageId> = sent.map(|i| MessageId(i as u32)).collect();
        let mut seen = 0;
        let mut open: BTreeSet<MessageId> = ids.into_iter().collect();
        // A flush also waits for the handlers of RPCs, and a hanging one can outlast its caller's wait.
        let has_calls = c.run_spec.calls;
        let mut flushes = BTreeSet::new();
        self.cluster.run_until(loaded_timeout, |c| {
            for f in &c.history().entries[seen..] {
                match f.event {
                    EventKind::Resolved(m, _) => {
                        open.remove(&m);
                    }
                    EventKind::FlushStarted(op, _) if has_calls => {
                        flushes.insert((f.incarnation, op));
                    }
                    EventKind::FlushEnded(op, _) => {
                        flushes.remove(&(f.incarnation, op));
                    }
                    EventKind::Died { .. } => flushes.retain(|(by, _)| *by != f.incarnation),
                    _ => {}
                }
            }
            seen = c.history().entries.len();
            let others_ended = open.is_empty() && !c.operations_are_pending();
            SimMark::FinalRoundAwaitsFlush.reach_if(others_ended && !flushes.is_empty());
            others_ended && flushes.is_empty()
        });
        // Every member may still have a queue of accepted messages, and all share the network.
        let further_queues = names.len().saturating_sub(10) as u64;
        // All of the round's multicasts may still be in these queues.
        let queueing = 2 + 2 * further_queues;
        SimMark::FinalRoundAwaitsSlowLinks.reach_if(transmission > queueing);
        self.cluster.run_for(Duration::from_secs(transmission.max(queueing)));
        if c.run_spec.calls {
            // These RPCs meet no backpressure, so their response times are checked too.
            self.call_from_all(&names, None, RpcBehaviour::Respond, RPC_TIMEOUT);
            for callee in names.iter().take(MAX_UNICAST_CALLEES) {
                self.call_from_all(&names, Some(callee), RpcBehaviour::Respond, RPC_TIMEOUT);
            }
        }
        self.cluster.run_for(Duration::from_secs(3));
        self.cluster.note(EventKind::Phase(Phase::AtRest));
        self.cluster.sample();
        self.cluster.sample_quiescent();
    }

    /// Makes every member issue an RPC to `callee`, or else to all members. No faults remain, so
    /// all must succeed.
    fn call_from_all(
        &mut self,
        names: &[String],
        callee: Option<&str>,
        behaviour: RpcBehaviour,
        within: Duration,
    ) {
        let to = callee.map(|name| vec![name.to_owned()]);
        let call = OutgoingRpc { to, wait: Wait::All, within, size: 0, behaviour };
        for from in names {
            let _ = self.cluster.start_rpc(from, &call);
        }
    }

    /// Reads every key of the replicated map with a put-if-absent, cycling through the members.
    fn final_changes(&mut self, names: &[String]) {
        for (key, name) in (0..KEYS).zip(names.iter().cycle()) {
            let change = Change::PutIfAbsent { key: Value::Int(key), value: Value::Int(-1) };
            self.cluster.change(name, &change, Duration::from_secs(50));
        }
    }

    /// Makes every member read every counter.
    fn final_reads(&mut self, names: &[String]) {
        for name in names {
            for counter in COUNTERS {
                self.cluster.count(name, counter, CounterAction::Get, Duration::from_secs(30));
            }
        }
    }

    /// Waits until all retained messages can have been purged and all retransmissions abandoned,
    /// then runs for ten seconds in which the network must be quiet. Those also cover the 7.5 s by
    /// which the expiry of early unicasts can be late.
    fn idle(&mut self) {
        self.cluster.run_for((STABLE_INTERVAL * 4).max(MAX_RETRANSMIT_TIME));
        self.cluster.note(EventKind::Phase(Phase::Quiet));
        self.cluster.run_for(Duration::from_secs(10));
        self.cluster.sample();
        self.cluster.note(EventKind::Phase(Phase::End));
    }

    fn leave_all(&mut self) {
        for name in self.running() {
            self.cluster.leave(&name);
        }
        self.cluster
            .run_until(Duration::from_secs(30), |c| !c.names().any(|n| c.incarnation(n).is_some()));
        self.cluster.note(EventKind::Phase(Phase::Closed));
    }

    /// Returns the names of the running nodes.
    fn running(&self) -> Vec<String> {
        let running = self.cluster.names().filter(|n| self.cluster.incarnation(n).is_some());
        running.map(str::to_owned).collect()
    }
}

/// Returns whether all running nodes share one view of exactly themselves.
pub(crate) fn is_one_group(c: &Cluster) -> bool {
    let running: Vec<&str> = c.names().filter(|n| c.incarnation(n).is_some()).collect();
    let expected: BTreeSet<Uuid> =
        running.iter().filter_map(|n| c.incarnation(n)).map(|l| c.history().id(l)).collect();
    let mut views = running.iter().map(|n| c.view(n));
    let Some(first) = views.next() else { return true };
    let Some(first) = first else { return false };
    let members: BTreeSet<Uuid> = first.members.iter().copied().collect();
    members == expected && views.all(|v| v.is_some_and(|v| v.id == first.id))
}
