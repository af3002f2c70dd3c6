//! Runs the store of `rgroups-store` for one member, and keeps what it reports.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use rgroups_core::protocols::datagram::{DatagramsReceived, OutgoingDatagram, SendDatagrams};
use rgroups_core::protocols::observer::{LeaderRequested, SendLeader};
use rgroups_core::stack::invariants::Scope;
use rgroups_core::types::capabilities::{self, STORE_REPLICA};
use rgroups_core::{AppEvent, ServiceRequest, Time, Uuid};
use rgroups_store::{self as store, Hold, LockLoss, Notice, Store, ViewMember, WatchId};

use super::health::{VoterWarnings, log_storage_faults};
use super::{StoreRole, StoreStatus};
use crate::driver::Service;
use crate::driver::command_queue::{Caller, Request};
use crate::driver::runtime::Spawner;
use crate::driver::shared::Shared;
use crate::log::log;
use crate::types::member_report::StoreReport;
use crate::watch::Watch;
use crate::{Address, Availability, ConnectError, MemberReport, NotReady};

/// How long a join waits for the member to become ready. It succeeds regardless.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The same for an operator's tool, which must also work on a store that elects no leader.
const TOOL_JOIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a conflict may last before a warning. A store that was never written yields sooner.
const CONFLICT_GRACE: Duration = Duration::from_secs(2);
/// The interval of the warnings about a lasting conflict.
const CONFLICT_INTERVAL: Duration = Duration::from_secs(300);
/// The minimum interval of warnings about malformed datagrams.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The name of a map, and an encoded key.
pub(super) type MapKey = (Arc<str>, Bytes);

/// The queue of the updates of one key.
pub(super) type KeyQueue = tokio::sync::Mutex<()>;

#[derive(Debug)]
pub(crate) struct StoreService {
    pub(super) store: Store,
    pub(super) host: Arc<StoreHost>,
    pub(super) key_queues: Mutex<BTreeMap<MapKey, Weak<KeyQueue>>>,
    /// Whether this member is a replica without a data directory.
    is_in_memory: bool,
}

/// The member, as the store sees it.
#[derive(Debug)]
pub(super) struct StoreHost {
    shared: Arc<Shared>,
    requires_quorum: bool,
    pub(super) state: Watch<State>,
    /// The end of the lease, as a [`Time`].
    lease: AtomicU64,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) status: StoreStatus,
    phase: Phase,
    /// Where the loss of each lock is reported.
    guards: BTreeMap<Hold, Arc<Watch<Option<LockLoss>>>>,
    voter_warnings: VoterWarnings,
    next_warning: Time,
    /// When the current conflict is reported next.
    conflict_due: Option<Time>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Opening,
    /// The data directory cannot be used, for this reason.
    Failed(String),
    Running,
    /// The member leaves the group once the store has stopped.
    Leaving,
    Stopped,
}

impl State {
    pub(super) fn is_closed(&self) -> bool {
        !matches!(self.phase, Phase::Opening | Phase::Running)
    }

    /// Enters a phase in which no lock is held, and returns the previous one.
    fn close(&mut self, phase: Phase) -> Phase {
        for guard in std::mem::take(&mut self.guards).into_values() {
            guard.modify(|loss| *loss = loss.or(Some(LockLoss::Closed)));
        }
        std::mem::replace(&mut self.phase, phase)
    }
}

/// Notes the end of the store's task, even if that panics or is dropped.
struct StopOnDrop(Arc<StoreHost>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        let StoreHost { shared, state, .. } = &*self.0;
        let previous = state.modify(|state| match state.phase {
            Phase::Failed(_) => None,
            _ => Some(state.close(Phase::Stopped)),
        });
        if previous == Some(Phase::Leaving) {
            shared.commands.close();
        }
        shared.lacks_quorum.store(self.0.requires_quorum, Ordering::Relaxed);
    }
}

/// Ends a watch when it is dropped.
#[derive(Debug)]
pub(super) struct WatchGuard(pub(super) Arc<StoreService>, pub(super) WatchId);

impl Drop for WatchGuard {
    fn drop(&mut self) {
        self.0.store.unwatch(self.1);
    }
}

impl StoreService {
    /// Starts the store, on a thread of its own unless the host is simulated.
    pub(crate) fn start(
        shared: &Arc<Shared>,
        config: store::Config,
        requires_quorum: bool,
        seed: u64,
    ) -> std::io::Result<()> {
        let host = Arc::new(StoreHost {
            shared: Arc::clone(shared),
            requires_quorum,
            state: Watch::default(),
            lease: AtomicU64::new(0),
        });
        shared.lacks_quorum.store(requires_quorum, Ordering::Relaxed);
        let medium = config.replica.as_ref().map(|replica| &replica.medium);
        let is_in_memory = matches!(medium, Some(store::Medium::Memory));
        let (store, task) = Store::new(config, Arc::clone(&host) as Arc<dyn store::Host>, seed);
        let stop = StopOnDrop(Arc::clone(&host));
        let task = async move {
            let _stop = stop;
            task.await;
        };
        if let Spawner::Simulated(simulated) = &shared.tasks {
            simulated.spawn_checked(Box::pin(task));
        } else {
            let shared = Arc::clone(shared);
            std::thread::Builder::new().name("rgroups store".into()).spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
                let run = || runtime.map(|runtime| runtime.block_on(task));
                if !matches!(crate::panic::contain(run), Some(Ok(()))) {
                    log!(error, shared, code = "RG0929"; "the store has failed at this member");
                }
            })?;
        }
        shared.services.insert(Arc::new(Self {
            store,
            host,
            key_queues: Mutex::default(),
            is_in_memory,
        }));
        Ok(())
    }

    /// Waits until the data directory is open.
    pub(crate) async fn opened(&self) -> Result<(), ConnectError> {
        let cluster = &self.host.shared.cluster;
        let outcome = |state: &mut State| match &state.phase {
            Phase::Opening => None,
            Phase::Failed(reason) => {
                Some(Err(ConnectError::Store { cluster: cluster.clone(), reason: reason.clone() }))
            }
            Phase::Running | Phase::Leaving | Phase::Stopped => Some(Ok(())),
        };
        self.host.state.wait_for(outcome).await
    }

    /// Waits until this member is ready, or cannot become so without other members or a repair.
    pub(crate) async fn joined(&self, is_tool: bool) {
        let is_decided = |state: &mut State| {
            let is_blocked = matches!(
                state.status.availability,
                Availability::Founding | Availability::NoQuorum | Availability::Conflict
            );
            let is_broken = state.status.storage_fault().is_some();
            (state.is_closed() || state.status.is_ready || is_blocked || is_broken).then_some(())
        };
        let clock = self.host.shared.clock;
        let timeout = if is_tool { TOOL_JOIN_TIMEOUT } else { JOIN_TIMEOUT };
        clock.timeout_at(clock.now() + timeout, self.host.state.wait_for(is_decided)).await;
    }

    /// Returns the sync time of this member's disk, or zero without a data directory.
    #[cfg(feature = "metrics")]
    pub(crate) fn sync_time(&self) -> Duration {
        self.store.metrics().sync_time
    }

    pub(crate) fn status(&self) -> StoreStatus {
        self.host.state.borrow().status.clone()
    }

    pub(super) fn lease(&self) -> Time {
        Time(self.host.lease.load(Ordering::Acquire))
    }

    /// Returns where the loss of a lock is reported.
    pub(super) fn add_guard(&self, hold: Hold) -> Arc<Watch<Option<LockLoss>>> {
        let mut state = self.host.state.borrow();
        let loss = Arc::new(Watch::new(state.is_closed().then_some(LockLoss::Closed)));
        state.guards.insert(hold, Arc::clone(&loss));
        loss
    }

    pub(super) fn release(&self, hold: Hold) {
        self.host.state.borrow().guards.remove(&hold);
        self.store.release(hold);
    }
}

impl StoreHost {
    fn set_status(&self, status: StoreStatus) {
        let shared = &self.shared;
        let is_available = status.availability == Availability::Available;
        shared.lacks_quorum.store(self.requires_quorum && !is_available, Ordering::Relaxed);
        let before =
            self.state.modify(|state| std::mem::replace(&mut state.status, status.clone()));
        log_storage_faults(shared, &before, &status);
        if status.state_losses > before.state_losses {
            log!(warn, shared, code = "RG0923";
                "another store has replaced the previous one: acknowledged updates of counters and \
                 maps may be missing"
            );
        }
        match status.availability {
            _ if status.availability == before.availability => {}
            Availability::NoQuorum if status.id.is_some() && !shared.work.is_draining() => {
                log!(warn, shared, code = "RG0921"; "{status}");
            }
            Availability::Founding => log!(info, shared; "{status}"),
            _ => log!(debug, shared; "{status}"),
        }
    }

    /// Warns periodically about a lasting conflict between stores.
    fn check_conflict(&self) {
        let mut state = self.state.borrow();
        let now = self.shared.clock.now();
        if state.status.conflict.is_empty() {
            state.conflict_due = None;
        } else if *state.conflict_due.get_or_insert(now + CONFLICT_GRACE) <= now {
            state.conflict_due = Some(now + CONFLICT_INTERVAL);
            log!(warn, self.shared, code = "RG0940"; "{}", state.status);
        }
    }

    fn check_voters(&self) {
        let state = &mut *self.state.borrow();
        state.voter_warnings.check(&self.shared, &state.status);
    }
}

impl store::Host for StoreHost {
    fn address(&self) -> Uuid {
        self.shared.local.0
    }

    fn name(&self) -> &str {
        &self.shared.name
    }

    fn cluster(&self) -> &str {
        &self.shared.cluster
    }

    fn now(&self) -> Duration {
        self.shared.clock.now().since(Time::ZERO)
    }

    fn sleep_until(&self, at: Duration) -> Pin<Box<dyn Future<Output = ()> + Send + Sync>> {
        Box::pin(self.shared.clock.sleep_until(Time::ZERO + at))
    }

    fn wall_clock(&self) -> u64 {
        self.shared.clock.wall_clock()
    }

    fn send(&self, datagrams: Vec<store::Datagram>) {
        let outgoing = |store::Datagram { to, payload, priority }| {
            let priority = match priority {
                store::Priority::Urgent => rgroups_core::Priority::Urgent,
                store::Priority::Interactive => rgroups_core::Priority::Interactive,
                store::Priority::Bulk => rgroups_core::Priority::Bulk,
            };
            OutgoingDatagram { to, payload, priority }
        };
        let command = SendDatagrams(datagrams.into_iter().map(outgoing).collect()).detached();
        self.shared.commands.push_as(Request::Command(command), Caller::MayRunTurn);
    }

    fn check_scope(&self) -> Option<store::CheckScope> {
        let Spawner::Simulated(host) = &self.shared.tasks else { return None };
        match host.check_scope()? {
            Scope::Turn => Some(store::CheckScope::Turn),
            Scope::AtRest => Some(store::CheckScope::AtRest),
        }
    }

    fn notify(&self, notice: Notice) {
        let shared = &self.shared;
        match notice {
            Notice::Started(result) => self.state.modify(|state| match result {
                _ if state.phase != Phase::Opening => {}
                Ok(()) => state.phase = Phase::Running,
                Err(reason) => state.phase = Phase::Failed(reason),
            }),
            Notice::Status(status) => self.set_status(StoreStatus::from_store(status)),
            Notice::Tick => {
                self.check_voters();
                self.check_conflict();
            }
            Notice::Lease(until) => self.lease.store((Time::ZERO + until).0, Ordering::Release),
            Notice::LockLost(hold, why) => {
                let guard = self.state.borrow().guards.remove(&hold);
                guard.inspect(|guard| guard.modify(|loss| *loss = loss.or(Some(why))));
            }
            Notice::Info(text) => log!(info, shared; "{text}"),
            Notice::Conflict(text) => log!(warn, shared, code = "RG0928"; "{text}"),
            Notice::StorageFailed(why) => log!(error, shared, code = "RG0929";
                "this member no longer keeps a copy of the store: {why}"
            ),
            Notice::Corrupt(why) => log!(error, shared, code = "RG0960";
                "this member's copy of the store is corrupt, and is no longer used: {why}"
            ),
            Notice::Disputed(why) => log!(error, shared, code = "RG0961";
                "this member's copy of the store may be corrupt: {why}, and no majority of the \
                 voters agrees with either"
            ),
            Notice::CloseIncomplete => log!(warn, shared, code = "RG0950";
                "this member stops without waiting for its disk; the data directory stays locked \
                 until the disk responds"
            ),
            Notice::HandoverIncomplete => log!(warn, shared, code = "RG0921";
                "this voter stops before its handover is complete, so the store may lose its \
                 majority; allow more time for the shutdown, or stop one voter at a time"
            ),
            Notice::Malformed(from) => {
                let (mut state, now) = (self.state.borrow(), shared.clock.now());
                if now >= state.next_warning {
                    state.next_warning = now + WARNING_INTERVAL;
                    log!(warn, shared, code = "RG0921";
                        "ignored store traffic of {}, which is malformed or from another version",
                        shared.label(Address(from))
                    );
                }
            }
        }
    }
}

impl Service for StoreService {
    fn on_notice(
        &self,
        shared: &Arc<Shared>,
        notice: rgroups_core::Notice,
    ) -> Option<rgroups_core::Notice> {
        if notice.service == rgroups_core::protocols::datagram::SERVICE {
            let DatagramsReceived { from, payloads } = notice.body.take()?;
            self.store.receive(from, payloads);
            return None;
        }
        let Some(request) = notice.body.get::<LeaderRequested>().cloned() else {
            return Some(notice);
        };
        let shared = Arc::clone(shared);
        self.store.observe_election(request.election.clone(), move |leader| {
            shared.commands.push(Request::Command(SendLeader { request, leader }.detached()));
        });
        None
    }

    fn on_membership(&self, _shared: &Shared, event: &AppEvent) {
        let AppEvent::View(view) = event else { return };
        let users = view.members.iter().copied().filter(|member| capabilities::has_store(*member));
        let describe = |address| ViewMember {
            address,
            is_replica: capabilities::capabilities(address) & STORE_REPLICA != 0,
        };
        self.store.install_view(users.map(describe).collect());
    }

    fn report(&self, shared: &Shared, report: &mut MemberReport) {
        let (status, metrics) = (self.status(), self.store.metrics());
        let has_lasting_shortage = self.host.state.borrow().voter_warnings.has_reported_shortage();
        let missing = status.voters.iter().filter(|voter| !voter.is_reachable);
        report.missing_voters = missing.map(|voter| voter.name.clone()).collect();
        report.store = Some(StoreReport {
            availability: status.availability,
            voters: status.voters.len() as u32,
            reachable_voters: status.reachable_voters(),
            target_voters: status.target_voters,
            has_lasting_shortage,
            is_voter: status.role == StoreRole::Voter,
            is_in_memory: self.is_in_memory,
            is_leader: status.leader == Some(shared.local),
            state_losses: status.state_losses,
            has_conflict: !status.conflict.is_empty(),
            bytes: metrics.bytes,
            quota: metrics.quota,
            term: metrics.term,
            log_index: metrics.log_index,
            verified_index: metrics.verified_index,
            corrupt_replicas: status.corrupt_replicas.len() as u32,
            disputed_replicas: status.disputed_replicas.len() as u32,
            pending_requests: metrics.pending_requests,
            locks_held: metrics.locks_held,
            locks_lost: metrics.locks_lost,
        });
        report.not_ready.extend(status.storage_fault());
        report.not_ready.extend(match status.availability {
            _ if self.host.state.borrow().phase == Phase::Stopped => Some(NotReady::NoQuorum),
            _ if status.is_ready => None,
            Availability::NoQuorum | Availability::Founding | Availability::Conflict => {
                Some(NotReady::NoQuorum)
            }
            _ if status.storage_fault().is_some() => None,
            Availability::Synchronizing | Availability::Available => Some(NotReady::AwaitingState),
        });
    }

    fn delays_leave(&self, shared: &Shared, timeout: Duration) -> bool {
        let is_leaving = self.host.state.modify(|state| {
            if !state.is_closed() {
                state.close(Phase::Leaving);
            }
            state.phase == Phase::Leaving
        });
        // Application code that is still running may rely on a lock, so the locks then expire.
        self.store.leave(shared.work.running() == 0, timeout);
        is_leaving
    }

    fn close(&self) {
        self.host.state.modify(|state| state.close(Phase::Stopped));
        self.store.abort();
    }
}
