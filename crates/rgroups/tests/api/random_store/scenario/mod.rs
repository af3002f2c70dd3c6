//! One run: founds a store, disturbs it under load, and lets it recover.

mod disks;
mod old_node;
mod traffic;
mod transactions;

use super::history::{Call, Grant, History, Record, Tick};
use crate::random_network::Network;
use crate::simulated::{check_at_rest_after_crashes, ms, secs};
use rgroups::testing::{Host, TestNet};
use rgroups::{Channel, ConnectError, CoordinationErrorKind, MapEvent, StoreId, StoreStatus};
use rgroups_core::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::sleep;

/// Object 0 is a counter, the last is the register of the [`transactions`], and the others are
/// entries of a map.
pub(super) const OBJECTS: u8 = 5;
const MOVING_OBJECT: u8 = OBJECTS - 1;
const FOUNDERS: [&str; 3] = ["R0", "R1", "R2"];
const MAX_REPLICAS: usize = 9;
const ROUNDS: u64 = 5;
const OPERATION_TIMEOUT: Duration = secs(6);
const LEASE: Duration = secs(2);
const FAILURE_TIMEOUT: Duration = secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disks {
    Honest,
    /// They stop making writes durable once the store is in use.
    Lying,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    PowerCut,
    PowerCutOfAll,
    /// Blocks random links, some in one direction only.
    Links,
    Isolate,
    Loss,
    Pause,
    Grow,
    Shrink,
    /// Writes so much that the log is compacted, and new voters need a snapshot.
    Flood,
    TopicFlood,
    HungDisk,
    FullDisk,
    BitFlip,
    OldNode,
}

struct Shared {
    history: History,
    rng: Rng,
    /// The channel of each host that has joined since it was started.
    channels: BTreeMap<usize, Channel>,
    store: Option<StoreId>,
    voters: BTreeSet<String>,
    /// Whether links are blocked or lossy.
    has_network_fault: bool,
    /// The end of each host's latest pause.
    paused_until: BTreeMap<String, Duration>,
    /// The end of the latest period in which each host's disk hung or was full.
    disk_faulty_until: BTreeMap<usize, Duration>,
    /// The host whose disk has a flipped bit.
    damaged: Option<usize>,
    /// The hosts whose directories name the store.
    informed: BTreeSet<usize>,
    /// The [returned replica](old_node) of another store.
    old_node: Option<Channel>,
    /// Whether the members start no further operations.
    is_resting: bool,
}

#[derive(Clone)]
struct App {
    net: TestNet,
    network: Network,
    shared: Arc<Mutex<Shared>>,
}

impl App {
    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("no task panics")
    }

    fn below(&self, limit: u64) -> u64 {
        self.shared().rng.below(limit)
    }

    fn problem(&self, text: String) {
        self.shared().history.problems.push(format!("{:?}: {text}", self.net.elapsed()));
    }

    async fn run_member(self, index: usize, host: Host) {
        let channel = loop {
            let start = self.net.elapsed();
            let builder = host.builder_with(self.network.preset_for_store());
            let mut builder = builder.voters(3).named_founders(FOUNDERS).data_dir("store");
            if let Some(store) = self.pin_for(index) {
                builder = builder.store_id(store);
            }
            match builder.lease(LEASE).failure_timeout(FAILURE_TIMEOUT).join("test").await {
                Ok(channel) => break channel,
                // A join fails if the coordinator is unreachable for a minute. A supervisor retries it.
                Err(ConnectError::Join { reason, .. })
                    if self.shared().has_network_fault
                        && reason.contains("no coordinator does")
                        && self.net.elapsed() >= start + secs(60) =>
                {
                    self.shared().history.count("repeated join");
                }
                Err(ConnectError::Store { .. }) if self.had_disk_fault(index, start) => {
                    sleep(secs(1)).await;
                }
                // The operator replaces a damaged directory.
                Err(ConnectError::Store { .. }) if self.shared().damaged == Some(index) => {
                    host.erase_disk();
                    let mut shared = self.shared();
                    shared.damaged = None;
                    shared.informed.remove(&index);
                    shared.history.count("refused directory");
                }
                Err(error) => return self.problem(format!("R{index}: {error}")),
            }
        };
        self.shared().channels.insert(index, channel.clone());
        host.spawn(self.clone().use_lock(host.clone(), channel.clone()));
        host.spawn(self.clone().watch(index, channel.clone()));
        host.spawn(traffic::read(channel.clone()));
        let presence = channel.map::<u64, usize>("members").ephemeral();
        let key = self.shared().history.tick() as u64;
        host.spawn(async move { presence.put(key, index).await });
        while channel.store_status().is_some() && !self.shared().is_resting {
            self.operate(&channel, self.below(OBJECTS.into()) as u8, self.below(2) == 0).await;
            self.check_status(index, &channel);
            sleep(ms(self.below(400))).await;
        }
    }

    /// Returns the store to pin. Only a new replica beside a second store needs that, because it
    /// cannot know which of the two is meant.
    fn pin_for(&self, index: usize) -> Option<StoreId> {
        let shared = self.shared();
        shared.store.filter(|_| shared.old_node.is_some() && !shared.informed.contains(&index))
    }

    fn had_disk_fault(&self, index: usize, since: Duration) -> bool {
        self.shared().disk_faulty_until.get(&index).is_some_and(|until| *until >= since)
    }

    fn check_status(&self, index: usize, channel: &Channel) {
        let Some(status) = channel.store_status().filter(|status| status.is_ready) else { return };
        let mut shared = self.shared();
        for voter in &status.voters {
            if shared.voters.insert(voter.name.clone()) {
                shared.history.count("new voter");
            }
        }
        shared.store = shared.store.or(status.id);
        let is_lost = status.id != shared.store || status.state_losses > 0;
        drop(shared);
        if is_lost {
            self.problem(format!("R{index} uses another store: {status:?}"));
        }
    }

    /// Returns whether the operation has succeeded.
    async fn operate(&self, channel: &Channel, object: u8, is_write: bool) -> bool {
        let counter = channel.counter("counter").with_timeout(OPERATION_TIMEOUT);
        let map = channel.map::<u8, i64>("map").with_timeout(OPERATION_TIMEOUT);
        let began = self.net.elapsed();
        let expected = if object == MOVING_OBJECT { self.guess_moving() } else { 0 };
        // A write is recorded first, because its host may crash before it returns.
        let (index, start) = {
            let history = &mut self.shared().history;
            let start = history.tick();
            let call = match object {
                0 => Call::Increment(None),
                MOVING_OBJECT => Call::Swap { expected, new: start, succeeded: None },
                _ => Call::Put(start, None),
            };
            history.records.push(is_write.then_some(Record {
                object,
                call,
                start,
                end: Tick::MAX,
            }));
            (history.records.len() - 1, start)
        };
        let result = match (object, is_write) {
            (0, true) => counter.increment().await.map(|value| Call::Increment(Some(value))),
            (0, false) => counter.get().await.map(Call::Get),
            (MOVING_OBJECT, true) => {
                let result = self.swap_moving(channel, expected, start).await;
                result.map(|succeeded| Call::Swap {
                    expected,
                    new: start,
                    succeeded: Some(succeeded),
                })
            }
            (MOVING_OBJECT, false) => self.read_moving(channel).await.map(Call::Get),
            (_, true) => {
                let previous = map.put(object, start).await;
                previous.map(|previous| Call::Put(start, Some(previous.unwrap_or(0))))
            }
            (_, false) => map.get(&object).await.map(|value| Call::Get(value.unwrap_or(0))),
        };
        let resumed = self.shared().paused_until.get(channel.name()).copied().unwrap_or_default();
        if self.net.elapsed() > resumed.max(began + OPERATION_TIMEOUT) + ms(10) {
            self.problem(format!(
                "{} has missed the deadline of its call at {began:?}",
                channel.name()
            ));
        }
        let history = &mut self.shared().history;
        match &result {
            Ok(call) => {
                let end = history.tick();
                history.records[index] = Some(Record { object, call: call.clone(), start, end });
                history.count("completed operation");
            }
            Err(error) if error.may_have_applied() => history.count("uncertain operation"),
            Err(_) => history.records[index] = None,
        }
        result.is_ok()
    }

    /// Follows the map, and requires that each change starts from the value that the last one left.
    async fn watch(self, index: usize, channel: Channel) {
        let map = channel.map::<u8, i64>("map");
        while channel.store_status().is_some() {
            let Ok(listing) = map.list().await else {
                sleep(ms(100)).await;
                continue;
            };
            let mut last = listing.revision;
            let entries = listing.entries.into_iter().map(|(key, entry)| (key, entry.value));
            let mut copy: BTreeMap<u8, i64> = entries.collect();
            let Ok(mut changes) = map.changes_after(last) else { return };
            loop {
                match changes.next().await {
                    Some(MapEvent::Set { key, value, before, revision })
                        if revision > last && before == copy.get(&key).copied() =>
                    {
                        last = revision;
                        copy.insert(key, value);
                        self.shared().history.count("watched change");
                    }
                    Some(MapEvent::Missed) => break,
                    Some(event) => {
                        return self.problem(format!("R{index} has {copy:?}, and got {event:?}"));
                    }
                    None => return,
                }
            }
        }
    }

    /// Writes with a token whose grant may have ended. No write may follow that of a later grant.
    async fn write_fenced(self, channel: Channel, token: u64) {
        sleep(ms(self.below(1_000))).await;
        match channel.map::<u8, u64>("tokens").fenced(token).put(0, token).await {
            Ok(Some(later)) if later > token => {
                self.problem(format!("the write with token {token} followed that with {later}"));
            }
            Err(error) if matches!(error.kind(), CoordinationErrorKind::Fenced { .. }) => {
                self.shared().history.count("fenced write");
            }
            Ok(_) | Err(_) => {}
        }
    }

    /// Holds the lock now and then. A grant counts for as long as its guard has promised, even if the
    /// holder then pauses or crashes.
    async fn use_lock(self, host: Host, channel: Channel) {
        while let Ok(guard) = channel.lock("lock").lock().await {
            if self.shared().is_resting {
                return;
            }
            let from = self.net.elapsed();
            if guard.loss().is_some() {
                continue;
            }
            let index = {
                let history = &mut self.shared().history;
                history.count("grant");
                history.grants.push(Grant { token: guard.token(), from, until: from });
                history.grants.len() - 1
            };
            host.spawn(self.clone().write_fenced(channel.clone(), guard.token()));
            for _ in 0..=self.below(8) {
                if guard.loss().is_none() {
                    self.shared().history.grants[index].until =
                        self.net.elapsed() + guard.valid_for();
                    tokio::select! {
                        biased;
                        _ = guard.lost() => {}
                        () = sleep(ms(100)) => {}
                    }
                }
            }
            let until = &mut self.shared().history.grants[index].until;
            *until = self.net.elapsed().min(*until);
        }
    }
}

async fn flood(channel: Channel) {
    let map = channel.map::<u8, String>("flood");
    for _ in 0..10 {
        let _ = map.put_all([(0, "x".repeat(900_000))]).await;
    }
}

struct Run {
    app: App,
    hosts: Vec<Host>,
    /// The hosts that should run a member.
    wanted: BTreeSet<usize>,
    /// The stopped members that may have been unable to hand over. See [`Run::is_healthy`].
    stopped_while_unhealthy: BTreeSet<String>,
}

pub(super) fn run(seed: u64, disks: Disks) -> History {
    TestNet::run(seed, async |net| {
        let network = Network::of(seed);
        network.prepare(&net);
        // Any host may get a link rate later, for a flood.
        net.set_mtu(1_500);
        let shared = Arc::new(Mutex::new(Shared {
            history: History::default(),
            rng: Rng::new(seed),
            channels: BTreeMap::new(),
            store: None,
            has_network_fault: false,
            paused_until: BTreeMap::new(),
            disk_faulty_until: BTreeMap::new(),
            damaged: None,
            informed: BTreeSet::new(),
            old_node: None,
            is_resting: false,
            voters: FOUNDERS.map(String::from).into(),
        }));
        let hosts = (0..MAX_REPLICAS).map(|index| net.host(&format!("R{index}"))).collect();
        let mut run = Run {
            app: App { net, network, shared },
            hosts,
            wanted: BTreeSet::new(),
            stopped_while_unhealthy: BTreeSet::new(),
        };
        (0..FOUNDERS.len()).for_each(|index| run.start(index));
        // In some runs, the first fault hits the founding.
        sleep(ms(if disks == Disks::Lying { 4_000 } else { 900 + run.app.below(3_000) })).await;
        run.hosts.iter().for_each(|host| host.ignore_syncs(disks == Disks::Lying));
        // Every few seeds cover these steps, whatever the timing makes them draw.
        let mut first = [Some(Step::PowerCutOfAll), Some(Step::Grow), Some(Step::Pause), None]
            [seed as usize % 4];
        // Each run has one or two of these, between its other steps.
        let extras =
            [Step::OldNode, Step::BitFlip, Step::HungDisk, Step::FullDisk, Step::TopicFlood];
        let mut schedule = vec![(run.app.below(ROUNDS), extras[seed as usize / 3 % 4])];
        let second = extras.get(run.app.below(8) as usize).filter(|step| **step != schedule[0].1);
        schedule.extend(second.map(|step| (run.app.below(ROUNDS), *step)));
        for round in 0..ROUNDS {
            run.step(first.take()).await;
            for &(after, step) in &schedule {
                if after == round && disks == Disks::Honest {
                    run.step(Some(step)).await;
                }
            }
        }
        run.finish().await;
        // A store that has lost synced writes need not settle.
        if disks == Disks::Honest {
            run.rest().await;
        }
        run.hosts.iter().for_each(Host::crash);
        let mut shared = run.app.shared();
        shared.channels.clear();
        shared.old_node = None;
        std::mem::take(&mut shared.history)
    })
}

impl Run {
    fn start(&mut self, index: usize) {
        let host = &self.hosts[index];
        host.spawn(self.app.clone().run_member(index, host.clone()));
        self.wanted.insert(index);
        self.stopped_while_unhealthy.remove(&format!("R{index}"));
    }

    fn cut_power(&self, index: usize) {
        self.hosts[index].crash();
        self.app.shared().channels.remove(&index);
    }

    /// Picks a host, and half of the time the leader's.
    fn victim(&self) -> usize {
        let mut shared = self.app.shared();
        let leads = |channel: &Channel| {
            channel.store_status().is_some_and(|status| status.leader == Some(channel.address()))
        };
        let leader = shared.channels.iter().find(|(_, c)| leads(c)).map(|(index, _)| *index);
        let all: Vec<usize> = self.wanted.iter().copied().collect();
        let any = *shared.rng.pick(&all).expect("a host is wanted");
        leader.filter(|_| shared.rng.chance(0.5)).unwrap_or(any)
    }

    async fn step(&mut self, given: Option<Step>) {
        use Step::{Flood, Grow, Isolate, Links, Loss, Pause, PowerCut, PowerCutOfAll, Shrink};
        let mut steps = vec![PowerCut, PowerCut, PowerCutOfAll, Links, Links, Isolate, Loss, Pause];
        if !self.app.shared().history.counts.contains_key("Flood") {
            steps.push(Flood);
        }
        if self.wanted.len() < MAX_REPLICAS {
            steps.extend([Grow, Grow]);
        }
        // Voters that leave could make a damaged one half of the rest.
        let may_shrink = {
            let shared = self.app.shared();
            shared.store.is_some() && !shared.history.counts.contains_key("flipped bit")
        };
        if self.wanted.len() > FOUNDERS.len() && may_shrink {
            steps.extend([Shrink; 3]);
        }
        let step = given.unwrap_or(steps[self.app.below(steps.len() as u64) as usize]);
        let (victim, net) = (self.victim(), self.app.net.clone());
        let duration = ms(self.app.below(if self.wanted.len() > 3 { 13_000 } else { 5_000 }));
        {
            let history = &mut self.app.shared().history;
            history.steps.push(format!("{:?}: {step:?} R{victim}, {duration:?}", net.elapsed()));
            history.count(&format!("{step:?}"));
        }
        let wanted: Vec<usize> = self.wanted.iter().copied().collect();
        match step {
            PowerCut | PowerCutOfAll => {
                let victims = if step == PowerCut { vec![victim] } else { wanted };
                // A cut is most harmful while a write is being synced.
                let channel = self.app.shared().channels.get(&victim).cloned();
                if let Some(channel) = channel {
                    let app = self.app.clone();
                    self.hosts[victim].spawn(async move { app.operate(&channel, 1, true).await });
                    sleep(ms(self.app.below(10))).await;
                }
                victims.iter().for_each(|index| self.cut_power(*index));
                sleep(if step == PowerCut { duration } else { duration / 10 }).await;
                victims.into_iter().for_each(|index| self.start(index));
            }
            Links | Isolate | Loss => {
                self.app.shared().has_network_fault = true;
                for &a in &wanted {
                    for &b in wanted.iter().filter(|b| **b != a) {
                        let is_isolated = step == Isolate && (a == victim || b == victim);
                        if is_isolated || step == Links && self.app.below(5) < 2 {
                            net.block(&self.hosts[a], &self.hosts[b]);
                        }
                    }
                }
                net.set_loss(if step == Loss { 0.2 } else { 0.0 });
                sleep(duration).await;
            }
            Pause => {
                self.hosts[victim].pause(duration);
                let mut shared = self.app.shared();
                let until = shared.paused_until.entry(format!("R{victim}")).or_default();
                *until = (net.elapsed() + duration).max(*until);
            }
            Grow => {
                let idle: Vec<usize> = (0..MAX_REPLICAS).filter(|i| !wanted.contains(i)).collect();
                let count = 1 + self.app.below(idle.len() as u64) as usize;
                idle[..count].iter().for_each(|index| self.start(*index));
            }
            Step::TopicFlood => self.flood_topic(victim, duration),
            Step::HungDisk => {
                self.hang_disks(victim);
                sleep(duration * 2).await;
            }
            Step::FullDisk => {
                self.fill_disks(victim);
                sleep(duration).await;
            }
            Step::BitFlip => self.flip_bit(victim).await,
            Step::OldNode => self.return_old_node(victim).await,
            Shrink => self.shrink(victim).await,
            Flood => {
                let channel = self.app.shared().channels.get(&victim).cloned();
                // The next fault may hit the flood, or the snapshot.
                if let Some(channel) = channel {
                    self.hosts[victim].spawn(flood(channel));
                }
            }
        }
        // Otherwise the next fault adds to this one.
        if self.app.below(4) > 0 {
            self.heal();
        }
        sleep(ms(self.app.below(2_500))).await;
    }

    fn heal(&self) {
        self.app.shared().has_network_fault = false;
        self.app.net.heal();
        self.app.net.set_loss(0.0);
        self.repair_disks();
    }

    /// Ends all faults, and returns the channel of host `index` once the group has been healthy for a
    /// second. Returns `None` if that does not happen, for example because a stopped voter is needed.
    async fn settle(&self, index: usize) -> Option<Channel> {
        self.heal();
        for _ in 0..20 {
            let was_healthy = self.is_healthy();
            sleep(secs(1)).await;
            if was_healthy && self.is_healthy() {
                let mut shared = self.app.shared();
                shared.informed.extend(&self.wanted);
                return shared.channels.get(&index).cloned();
            }
        }
        None
    }

    /// Returns whether no fault is active and every member is ready. A voter that stops now must
    /// complete its handover.
    fn is_healthy(&self) -> bool {
        let shared = self.app.shared();
        let is_any_paused = shared.paused_until.values().any(|end| *end > self.app.net.elapsed());
        let is_ready = |index| {
            let status = shared.channels.get(index).and_then(Channel::store_status);
            status.is_some_and(|status| status.is_ready)
        };
        let has_disk_fault = shared.disk_faulty_until.values().any(|end| *end == Duration::MAX);
        !shared.has_network_fault
            && !has_disk_fault
            && !is_any_paused
            && self.wanted.iter().all(is_ready)
    }

    /// Stops some replicas gracefully, all at once.
    async fn shrink(&mut self, first: usize) {
        let mut leavers = BTreeSet::from([first]);
        for _ in 0..self.app.below((self.wanted.len() - FOUNDERS.len()) as u64) {
            leavers.insert(self.victim());
        }
        if !self.is_healthy() {
            self.stopped_while_unhealthy.extend(leavers.iter().map(|index| format!("R{index}")));
        }
        let mut tasks = Vec::new();
        for index in &leavers {
            let Some(channel) = self.app.shared().channels.remove(index) else { continue };
            tasks.push(self.hosts[*index].spawn(channel.close()));
        }
        for task in tasks {
            // A leave may fail behind a partition.
            let _ = task.await;
        }
        for index in leavers {
            self.cut_power(index);
            self.wanted.remove(&index);
        }
    }

    /// Requires that every member works again.
    async fn finish(&mut self) {
        self.heal();
        let start = self.app.net.elapsed();
        let mut pending = self.wanted.clone();
        let mut has_called_back = false;
        while let Some(&index) = pending.first() {
            let channel = self.app.shared().channels.get(&index).cloned();
            let status = channel.as_ref().and_then(Channel::store_status);
            let mut works = status.as_ref().is_some_and(|status| status.is_ready);
            for object in 0..OBJECTS {
                if let Some(channel) = channel.as_ref().filter(|_| works) {
                    works = self.app.operate(channel, object, false).await;
                }
            }
            if works {
                pending.remove(&index);
                continue;
            }
            let waited = self.app.net.elapsed() - start;
            if waited > secs(120) {
                return self.app.problem(format!("R{index} does not recover: {status:?}"));
            }
            if waited > secs(20) && status.is_some_and(|status| self.needs_stopped_voter(&status)) {
                has_called_back = true;
                let absent: Vec<usize> =
                    (0..MAX_REPLICAS).filter(|i| !self.wanted.contains(i)).collect();
                absent.into_iter().for_each(|index| self.start(index));
            }
            sleep(ms(250)).await;
        }
        if has_called_back {
            self.app.shared().history.count("voter called back");
        }
        self.await_end_of_stopped_members().await;
        self.check_lock_retention().await;
    }

    /// Ends the load, and checks the invariants at rest.
    async fn rest(&self) {
        self.app.shared().is_resting = true;
        // A broken invariant panics, which would hide the report of an earlier problem.
        if self.app.shared().history.problems.is_empty() {
            check_at_rest_after_crashes(&self.app.net).await;
        }
    }

    /// Returns whether a member waits for a voter that was stopped while the group was unhealthy.
    fn needs_stopped_voter(&self, status: &StoreStatus) -> bool {
        let is_stopped = |name: &str| self.wanted.iter().all(|index| name != format!("R{index}"));
        let is_excused = |name: &String| self.stopped_while_unhealthy.contains(name);
        if status.voters.is_empty() {
            // The member cannot name the voters if all of them stopped before it met one. A restarted
            // standby then still knows the store's id.
            let voters = &self.app.shared().voters;
            return voters.iter().all(|name| is_stopped(name)) && voters.iter().any(is_excused);
        }
        status.voters.iter().any(|voter| is_excused(&voter.name))
    }

    /// Requires that a lock outlasts its lease while there is no fault, although a member floods
    /// its link. An unlimited link that carries UDP gets no flood.
    async fn check_lock_retention(&self) {
        let Some(channel) = self.app.shared().channels.values().last().cloned() else { return };
        match channel.lock("retained").try_lock(secs(10)).await {
            Ok(guard) => {
                // The flood would cut an unlimited link's rate, which is a fault on UDP: the congestion
                // windows that are in flight then take more than a second to pass.
                if self.app.network.uses_tcp() || self.app.network.has_link_rate() {
                    self.flood_topic(self.victim(), LEASE);
                }
                sleep(LEASE + ms(500)).await;
                if let Some(loss) = guard.loss() {
                    self.app.problem(format!("{} has lost a lock: {loss:?}", channel.name()));
                }
            }
            Err(error) => self.app.problem(error.to_string()),
        }
    }

    /// Requires that the ephemeral entries of stopped and restarted members disappear.
    async fn await_end_of_stopped_members(&self) {
        let Some(channel) = self.app.shared().channels.values().next().cloned() else { return };
        let mut owners = Vec::new();
        for _ in 0..60 {
            if let Ok(listing) = channel.map::<u64, usize>("members").list().await {
                owners = listing.entries.into_iter().map(|(_, entry)| entry.value).collect();
                let distinct: BTreeSet<usize> = owners.iter().copied().collect();
                if distinct.len() == owners.len() && distinct.is_subset(&self.wanted) {
                    return;
                }
            }
            sleep(ms(500)).await;
        }
        self.app.problem(format!("the hosts {owners:?} still have ephemeral entries"));
    }
}
