//! State shared between a channel's handles and its driver.

use super::Services;
use super::app_tasks::waiting_tasks::WaitingTasks;
use super::app_tasks::work::Work;
use super::runtime::{Clock, Spawner};
use crate::driver::command_queue::size_limits::SizeLimits;
use crate::driver::command_queue::{CommandQueue, Request};
use crate::driver::delivery::{InboxLimits, Routes};
use crate::driver::state::{Acceptor, StateDigest, TransferMode};
use crate::types::cursor::ReportedIncidents;
use crate::types::error::CloseError;
use crate::types::stats::{Gauges, Stats};
use crate::types::view::ROLE_KEY;
use crate::watch::Watch;
use crate::{Address, Evicted, View};
use rgroups_core::node::QueueId;
use rgroups_core::services::rpc::Serve;
use rgroups_core::types::state_contents::Contents;
use rgroups_core::wire::route::Route;
use rgroups_core::{Command, OpResult, RouteEvent};
use rgroups_core::{ServiceRequest, Uuid};
use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Instant;

/// Whether the channel is running, and if not, how it stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChannelStatus {
    /// The channel is still running.
    Running,
    /// The member left, and either the coordinator confirmed it or the member was alone.
    Confirmed,
    /// The member ended without a confirmation.
    Unconfirmed,
}

/// The value published to view watchers.
#[derive(Clone, Debug, Default)]
pub(crate) struct ViewState {
    /// The installed view, with all members. `None` before the first view.
    pub(crate) view: Option<View>,
    /// The last view that was reported to the application.
    pub(crate) visible: Option<View>,
    /// The members that were not in the largest subgroup of the last merge.
    pub(crate) merged_minority: Vec<Address>,
    /// The members that have announced that they are shutting down.
    pub(crate) draining: Arc<[Uuid]>,
    /// Whether the channel has ended.
    pub(crate) closed: bool,
}

impl ViewState {
    /// Returns the members that have this role and are not draining, in view order.
    pub(crate) fn with_role(&self, role: &str) -> Vec<Address> {
        let mut members =
            self.visible.as_ref().map(|view| view.with_role(role)).unwrap_or_default();
        members.retain(|member| !self.draining.contains(&member.0));
        members
    }

    /// Records `view`. Returns the view to report to the application of `local`, or `None` if the
    /// change concerns only members that are hidden from it.
    pub(crate) fn install(&mut self, view: &View, local: Address, is_rejoin: bool) -> Option<View> {
        let previous = self.view.replace(view.clone());
        // The view number breaks a tie against a group that was founded during the separation.
        let rank = |group: &&View| (group.members().len(), group.id().id);
        if let Some(largest) = view.subgroups().iter().max_by_key(rank) {
            self.merged_minority = view.members().to_vec();
            self.merged_minority.retain(|member| !largest.contains(*member));
        }
        let hides_members = !local.is_administrative()
            && previous.iter().chain([view]).any(View::has_administrative_members);
        if !hides_members {
            self.visible = Some(view.clone());
            return self.visible.clone();
        }
        let next = view.without_administrative_members()?;
        let has_same_members = self
            .visible
            .as_ref()
            .is_some_and(|last| last.diff(&next) == crate::ViewDiff::default());
        if has_same_members && !next.is_merge() && !is_rejoin {
            return None;
        }
        self.visible = Some(next);
        self.visible.clone()
    }
}

/// The state shared by all handles and the driver.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) local: Address,
    pub(crate) name: Arc<str>,
    pub(crate) cluster: String,
    pub(crate) clock: Clock,
    pub(crate) commands: CommandQueue,
    pub(crate) routes: Routes,
    pub(crate) reported_incidents: ReportedIncidents,
    pub(crate) size_limits: SizeLimits,
    pub(crate) inbox_limits: InboxLimits,
    /// See [`ChannelBuilder::stuck_reader_timeout`](crate::ChannelBuilder::stuck_reader_timeout).
    pub(crate) stuck_reader_timeout: Option<std::time::Duration>,
    /// A description of where discovery searches for members, for the log.
    pub(crate) discovery_targets: String,
    /// The IP address at which other members reach the transport.
    #[cfg(feature = "store")]
    pub(crate) ip: std::net::IpAddr,
    pub(crate) view: Watch<ViewState>,
    pub(crate) ended: Watch<ChannelStatus>,
    /// Set if the leave abandoned undelivered messages.
    pub(crate) undelivered: OnceLock<CloseError>,
    /// Set if another member has evicted this one.
    pub(crate) eviction: OnceLock<Evicted>,
    pub(crate) timings: super::diagnostics::timings::Timings,
    /// The logical names of members, updated as they become known.
    pub(crate) names: Watch<HashMap<Uuid, Arc<str>>>,
    pub(crate) stats: Mutex<Stats>,
    /// The members that block a send, set once it has been blocked for a second.
    pub(crate) blocked: Mutex<Option<Blocked>>,
    pub(crate) latest_state_digest: LatestStateDigest,
    /// How states are transferred. With STATE_SOCK, requesters connect to `acceptor`.
    pub(crate) transfer_mode: TransferMode,
    pub(crate) acceptor: Mutex<ListenerState>,
    pub(crate) services: Services,
    /// Whether the stack has FORK.
    pub(crate) has_fork: bool,
    /// Whether the stack has ROUTES, and so announces this member's topics.
    pub(crate) has_direct_routes: bool,
    pub(crate) carriers: crate::types::carriers::Carriers,
    /// Whether the view contains a JGroups member.
    pub(crate) has_jgroups_member: AtomicBool,
    /// Whether sends are refused, because they require a quorum and the store has none.
    pub(crate) lacks_quorum: AtomicBool,
    pub(crate) tasks: Spawner,
    pub(crate) work: Arc<Work>,
    /// The tasks that wait for the store.
    pub(crate) store_waits: WaitingTasks,
}

/// The state of the STATE_SOCK listener.
#[derive(Debug, Default)]
pub(crate) enum ListenerState {
    /// No member has requested the state yet.
    #[default]
    Unopened,
    Open(Arc<Acceptor>),
    /// The channel has ended.
    Ended,
}

/// The set of multicasts that the most recently fetched state includes. The event reader checks
/// only `generation` until it changes, which avoids taking the lock.
#[derive(Debug, Default)]
pub(crate) struct LatestStateDigest {
    generation: AtomicU64,
    last: Mutex<Option<Arc<StateDigest>>>,
}

impl LatestStateDigest {
    /// Records the contents of a fetched state, and returns its generation.
    pub(crate) fn add(&self, contains: Contents) -> u64 {
        let generation = self.generation() + 1;
        let digest = Arc::new(StateDigest::new(generation, contains));
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Some(digest);
        self.generation.store(generation, Ordering::Release);
        generation
    }

    /// Returns the current generation, which is the number of states fetched so far.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(crate) fn last(&self) -> Option<Arc<StateDigest>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// A blocked send that the stack has reported.
#[derive(Clone, Debug)]
pub(crate) struct Blocked {
    pub(crate) by: Vec<Address>,
    pub(crate) since: Instant,
}

impl Shared {
    /// Waits until the other members know that this one wants `route`, or all its topics. A silent member
    /// delays this by at most a second.
    pub(crate) async fn await_interest(
        &self,
        route: Option<Route>,
    ) -> Result<(), crate::SendError> {
        if !self.has_direct_routes {
            return Ok(());
        }
        let op = self.commands.next_op();
        let command = Command::Route(RouteEvent::AwaitInterest { route, op });
        match self.commands.call(op, command, None, None, None).await {
            OpResult::Refused(reason) => Err(crate::types::error::refusal(reason)),
            _ => Ok(()),
        }
    }

    /// Begins the drain of a shutdown. Returns whether it will be announced, which only a member with a
    /// role or with handlers needs.
    pub(crate) fn start_draining(&self) -> bool {
        self.work.start_draining();
        let mut is_announced = self.installed_view().metadata(self.local, ROLE_KEY).is_some();
        for service in self.services.all().iter() {
            is_announced |= service.drain();
        }
        if is_announced {
            self.commands.push(Request::Command(Serve::Drain.detached()));
        }
        is_announced
    }

    /// Waits until the driver has announced the drain. It has then responded to every request that
    /// the announcement does not refuse, or has passed it to a handler.
    pub(crate) async fn drain_announced(&self) {
        let is_done = |state: &ViewState| state.closed || state.draining.contains(&self.local.0);
        self.view.wait_for(|state| is_done(state).then_some(())).await;
    }

    /// Makes the member leave, after its services have prepared for at most `timeout`.
    pub(crate) fn leave(&self, timeout: std::time::Duration) {
        if !self.services.all().iter().any(|service| service.delays_leave(self, timeout)) {
            self.commands.close();
        }
    }

    /// Records that the current task waits for the store, until the guard is dropped.
    #[cfg(feature = "store")]
    pub(crate) fn wait_for_store(&self) -> super::app_tasks::waiting_tasks::WaitGuard<'_> {
        self.store_waits.begin(self.commands.next_op())
    }

    /// Fails if sends require a quorum, and the store has none.
    #[inline]
    pub(crate) fn check_quorum(&self) -> Result<(), crate::SendError> {
        if self.lacks_quorum.load(Ordering::Relaxed) && self.commands.is_open() {
            return Err(crate::SendError::NoQuorum);
        }
        Ok(())
    }

    /// Returns the counters as of the driver's last event-loop iteration.
    pub(crate) fn stats(&self) -> Stats {
        let mut s = *self.stats.lock().unwrap_or_else(PoisonError::into_inner);
        s.dropped_over_inbound_limit = self.routes.dropped_over_limit.load(Ordering::Relaxed);
        s
    }

    pub(crate) fn gauges(&self) -> Gauges {
        let inboxes = self.routes.slowest_readers();
        let blocked = self.blocked.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Gauges {
            events_queued: inboxes.iter().map(|inbox| inbox.queued().0).sum(),
            events_queued_bytes: inboxes.iter().map(|inbox| inbox.queued().1).sum(),
            unconsumed_bytes: inboxes.iter().map(|inbox| inbox.unconsumed()).sum(),
            outbound_bytes: self.commands.bytes(),
            multicast_window: self.commands.window(QueueId::Multicast).0,
            blocked_for: blocked.as_ref().map(|b| b.since.elapsed()),
            blocked_on: blocked.map(|b| b.by).unwrap_or_default(),
        }
    }

    /// Returns the STATE_SOCK listener, and opens it on first use.
    pub(crate) fn acceptor(
        &self,
        open: impl FnOnce() -> io::Result<Arc<Acceptor>>,
    ) -> io::Result<Arc<Acceptor>> {
        let mut listening = self.acceptor.lock().unwrap_or_else(PoisonError::into_inner);
        match &*listening {
            ListenerState::Open(acceptor) => Ok(Arc::clone(acceptor)),
            ListenerState::Ended => Err(io::Error::other("the channel is closed")),
            ListenerState::Unopened => {
                let acceptor = open()?;
                *listening = ListenerState::Open(Arc::clone(&acceptor));
                Ok(acceptor)
            }
        }
    }

    /// Closes the STATE_SOCK listener permanently.
    pub(crate) fn stop_listening(&self) {
        let mut listening = self.acceptor.lock().unwrap_or_else(PoisonError::into_inner);
        if let ListenerState::Open(acceptor) =
            std::mem::replace(&mut *listening, ListenerState::Ended)
        {
            drop(listening);
            acceptor.stop();
        }
    }

    /// Returns the last view that was reported to the application.
    pub(crate) fn visible_view(&self) -> View {
        self.view.borrow().visible.clone().expect("a connected channel has a view")
    }

    /// Returns the installed view, including administrative members.
    pub(crate) fn installed_view(&self) -> View {
        // A channel is handed out only after its first view, and the view is never cleared.
        self.view.borrow().view.clone().expect("a connected channel has a view")
    }

    /// Returns a JGroups member of the view, if there is one.
    #[inline]
    pub(crate) fn jgroups_member(&self) -> Option<Address> {
        if !self.has_jgroups_member.load(Ordering::Relaxed) {
            return None;
        }
        self.installed_view().members().iter().copied().find(|member| !member.is_rgroups())
    }

    pub(crate) fn name_of(&self, member: Address) -> Option<Arc<str>> {
        self.names.borrow().get(&member.0).cloned()
    }

    /// Returns the member's logical name, or else its short address. Control characters are escaped
    /// because names come from the network.
    pub(crate) fn label(&self, member: Address) -> String {
        match self.name_of(member) {
            Some(n) => n.escape_debug().to_string(),
            None => member.to_string(),
        }
    }

    pub(crate) fn labels(&self, members: &[Address]) -> String {
        members.iter().map(|m| self.label(*m)).collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn describe(&self, v: &View) -> String {
        crate::types::view::describe(v, |m| self.label(m))
    }
}
