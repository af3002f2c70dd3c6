//! GMS: group membership. Handles joins, leaves, the exclusion of suspected members, and merges.
//!
//! There is no election. The coordinator's role passes over members that are leaving or suspected,
//! and every member derives that from the same view. The coordinator combines all queued requests
//! into one view, installs it, multicasts it, and collects acknowledgements before it creates the
//! next. A member accepts a view that is newer than its own, continues it and contains the member.
//! Invalid or stale messages are dropped and counted, and every wait for a peer has a timeout.
//!
//! - [`joining`], [`join_history`]: the client side of a join.
//! - [`coordinator`], [`requests`]: queueing requests, creating views, collecting acknowledgements.
//! - [`admissions`]: joiners that a crashed coordinator may not have responded to.
//! - [`compatibility`]: rejecting joins and merges of incompatible stacks.
//! - [`member`]: receiving and installing views.
//! - [`ancestry`]: which views are accepted, and what they mean for each peer.
//! - [`view_recovery`], [`succession`]: recovery from missed views.
//! - [`exclusion`]: continuing without the members that have excluded this one.
//! - [`successor_check`]: passing over a successor that has no view.
//! - [`leaving`], [`leave_responses`]: leaving the group.
//! - [`eviction`]: removing another member on request.
//! - [`merging`], [`merge_plan`], [`merge_probes`], [`subgroup`], [`slow_responders`],
//!   [`postponements`]: merging partitions.
//! - [`pending`]: views that wait for tail repair.
//! - [`synchrony`]: view synchrony.
//! - [`unrepaired`]: reporting view changes that tail repair does not cover.
//! - [`batches`], [`holding`]: incoming batches, and unicasts that arrive before their sender's
//!   view.
//! - [`urgent`]: messages that overtake queued data.
//! - [`payload`]: message encoding.

mod admissions;
mod ancestry;
mod batches;
mod compatibility;
mod coordinator;
mod eviction;
mod exclusion;
mod holding;
mod join_history;
mod joining;
mod leave_responses;
mod leaving;
mod member;
mod merge_plan;
mod merge_probes;
mod merging;
mod payload;
mod pending;
mod postponements;
mod requests;
mod slow_responders;
mod subgroup;
mod succession;
mod successor_check;
mod synchrony;
#[cfg(test)]
mod tests;
mod unrepaired;
mod urgent;
mod view_recovery;

use self::admissions::Admissions;
use self::ancestry::MergeHistory;
use self::batches::{drop_multicasts, is_from_remote_site};
use self::coordinator::AckRound;
use self::eviction::Eviction;
pub use self::eviction::{Departing, Evict, EvictOutcome, MAX_REASON, SERVICE};
use self::exclusion::Exclusion;
pub(crate) use self::holding::cost as holding_cost;
use self::holding::{Limits, NonMemberUnicasts};
use self::join_history::JoinHistory;
use self::leave_responses::LeaveResponses;
use self::leaving::Leave;
use self::merge_probes::MergeBackoff;
use self::merging::MergeState;
use self::pending::PendingView;
use self::postponements::Postponements;
use self::requests::Requests;
use self::slow_responders::SlowResponders;
pub(crate) use self::synchrony::is_synchronous;
use self::view_recovery::ViewRecovery;
use crate::stack::protocol::{Facility, Interests, Protocol, Spec, Traffic};
use crate::types::attributes::ByteSize;
use crate::wire::ProtId;
use crate::wire::header::{GmsHeader, GmsKind};
use crate::{
    AppEvent, Batch, Cx, Digest, Dir, DiscoveryEvent, DropReason, Event, Evidence, FailureEvent,
    Flow, FlowEvent, FlushEvent, Group, GroupChange, MembershipEvent, Message, MessageRun,
    Operation, Purpose, Query, Replied, RunFlow, SendRefusal, Suspicion, Time, TimerKey, Trace,
    Uuid, VecMap, View, ViewId, attributes,
};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

attributes! {
    /// Group membership: joins, leaves, views and merges (JGroups `GMS`).
    pub struct GmsConfig for "GMS" {
        /// How long a joining member waits for the coordinator's response. Default 2 s; the udp
        /// preset uses 1 s.
        join_timeout: Duration = Duration::from_secs(2),
        /// How long a leaving member waits for a response. Default 1 s. The wait restarts when
        /// another member takes over or reports the request as queued, up to five times this value
        /// in total.
        leave_timeout: Duration = Duration::from_secs(1),
        /// How long the merge leader waits for the subgroups. Each subgroup waits half as long for
        /// its members, and a merge is cancelled after twice this time. A participant that answers
        /// no probe is given up after 0.4 times this time, or later if that has happened before. Default 5 s.
        merge_timeout: Duration = Duration::from_secs(5),
        /// How long the coordinator waits for the members to acknowledge a view before it proceeds.
        /// A member that exceeds it is not awaited again until it has caught up. Default 2 s.
        view_ack_collection_timeout: Duration = Duration::from_secs(2),
        /// Number of unanswered join requests after which a member forms its own group, to be
        /// merged later; 0 means unlimited. Default 10. If a coordinator responds to discovery
        /// itself, the join fails instead, after at least 30 s. A coordinator that is only reported
        /// by other members is tried twice.
        max_join_attempts: u32 = 10,
        /// If not 0, the member never forms a new group, and the join fails if it finds no group to
        /// join within this time. Default 0: the member forms a new group if it finds none.
        must_join_timeout: Duration = Duration::ZERO,
        /// Delay before discovery is repeated when it found only other joining members. Default 100
        /// ms.
        all_clients_retry_timeout: Duration = Duration::from_millis(100),
        /// How long the coordinator waits for further requests to include in the same view.
        /// Default 0. Requests that arrive in one turn, or while a view is being acknowledged,
        /// are always combined.
        max_bundling_time: Duration = Duration::ZERO,
        /// Whether views are announced as a delta to the previous view. Default true.
        use_delta_views: bool = true,
        /// Interval at which an unanswered leave request is retransmitted. Default 50 ms. Keep it
        /// below `leave_timeout`, because the response is sent unreliably.
        leave_retry_interval: Duration = Duration::from_millis(50),
        /// Whether members that install the same two consecutive views deliver the same multicasts
        /// between them, from every sender; see docs/guide/view-synchrony.md. Applies only if all
        /// members of the new view enable it. Requires NAKACK2. Default false; a stack with
        /// SEQUENCER always enables it. Not in JGroups, which had FLUSH until version 4.
        view_synchrony: bool = false,
        /// How long an unresponsive member may block a synchronous view change before it is
        /// suspected. After three times this value, the view is installed without agreement. The
        /// same happens if less than 750 kB of the missing messages arrive in that time. Default 5 s.
        view_synchrony_timeout: Duration = Duration::from_secs(5),
        /// Maximum bytes of unicasts buffered from one sender that is not in the view yet. Default
        /// 4M.
        max_held_bytes: ByteSize = ByteSize(4_000_000),
        /// Maximum bytes of unicasts buffered from all senders that are not in the view yet.
        /// Default 16M.
        max_held_bytes_total: ByteSize = ByteSize(16_000_000),
    }
}

/// The membership state of this member. The installed view decides between [`Role::Member`] and
/// [`Role::Coordinator`].
#[derive(Debug, Default, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
enum Role {
    /// Not connected.
    #[default]
    Idle,
    /// Discovery is running. The [`JOIN`] timer bounds this state and the next two.
    Discovering,
    /// Waiting to repeat discovery, which found no coordinator to join.
    #[strum(serialize = "waiting for other joiners")]
    Pausing,
    /// A join request was sent to `coordinator`.
    Joining { coordinator: Uuid },
    /// In a view whose coordinator is another member.
    Member,
    /// The first member of the view.
    Coordinator,
    /// A leave is in progress.
    Leaving(Leave),
    /// Has left the group.
    Left,
}

/// Ends the current step of a join.
const JOIN: TimerKey = TimerKey(0);
/// Retransmits an unacknowledged view.
const ACKS: TimerKey = TimerKey(1);
/// Retransmits or times out a leave.
const LEAVE: TimerKey = TimerKey(2);
/// Ends the wait for further requests (`max_bundling_time`).
const BUNDLE: TimerKey = TimerKey(3);
/// Fires at the next timeout of a merge.
const MERGE: TimerKey = TimerKey(4);
/// Expires held unicasts.
const HELD: TimerKey = TimerKey(5);
/// Requests a missed view.
const VIEW_RECOVERY: TimerKey = TimerKey(6);
const EVICT: TimerKey = TimerKey(7);
/// Asks the successor of a failed coordinator whether it has a view.
const SUCCESSOR: TimerKey = TimerKey(8);
/// Ends the poll of a member that may have been excluded.
const EXCLUSION: TimerKey = TimerKey(9);

/// The GMS protocol. See the module documentation.
#[derive(Debug, Default)]
pub struct Gms {
    config: GmsConfig,
    role: Role,
    /// The installed view. Other layers see a new value in `Group::view` only after the current
    /// call into GMS has returned.
    view: Option<Arc<View>>,
    /// A newer view that is accepted but waits for tail repair.
    pending: Option<PendingView>,
    join: JoinHistory,
    /// Joins, leaves and suspicions queued for the next view.
    requests: Requests,
    leave_responses: LeaveResponses,
    /// The members that left at their own request in the last view change that had any.
    voluntary_leavers: Vec<Uuid>,
    /// What the members that this member's last view has removed had given up on.
    incomplete_leavers: Vec<crate::wire::envelope::Abandoned>,
    /// What this member has given up on, which its leave request reports.
    abandoned: Option<crate::wire::envelope::Abandoned>,
    /// The evictions that this member has requested.
    evictions: Vec<Eviction>,
    merges: MergeHistory,
    /// Outstanding acknowledgements of the last view that this member announced.
    acks: Option<AckRound>,
    /// The members that have let a round of acknowledgements time out, and have not caught up since.
    /// Later rounds do not wait for them.
    overdue: BTreeSet<Uuid>,
    /// As coordinator: the digest sent to each joiner. It is kept until an rgroups joiner acknowledges a
    /// view, and until a JGroups joiner takes part in a round of STABLE or leaves.
    joiner_digests: VecMap<Uuid, Arc<Digest>>,
    /// The same for the latest joiners of other coordinators.
    admissions: Admissions,
    /// With view synchrony: the digest at the start of the installed view. A join response that is
    /// sent later carries this digest, so that the joiner still receives every multicast of the
    /// view.
    view_start_digest: Option<Digest>,
    /// The last view that was reported as not synchronous.
    unsynchronized: Option<ViewId>,
    /// Joiners in a pending view that this member created. Their responses are sent when it is
    /// installed.
    deferred_joiners: BTreeSet<Uuid>,
    /// Members that are suspected only because they block the pending view, or have a newer view.
    blockers: BTreeSet<Uuid>,
    /// The merge in which this member currently participates.
    merging: Option<MergeState>,
    merge_counter: i32,
    /// The ids of the latest merge requests, oldest first.
    merge_requests: VecDeque<crate::wire::MergeId>,
    merge_backoff: MergeBackoff,
    slow_responders: SlowResponders,
    postponements: Postponements,
    /// The latest time at which a merge that this member contributed to can complete.
    merge_expected_until: Time,
    /// Until this time, another member may be representing the installed view in a merge.
    views_deferred_until: Time,
    /// Unicasts from senders that are not in the view yet.
    held: NonMemberUnicasts,
    /// Members that a view excluded and no later one contains, oldest first.
    excluded: Vec<Uuid>,
    /// The latest of them that this member has removed as suspects, or is about to, oldest first.
    removed_as_suspects: Vec<Uuid>,
    /// The highest view number seen.
    highest_id: u64,
    /// As coordinator: whether this member has already announced a view, so that it can announce
    /// the next one as a delta to that view.
    full_view_sent: bool,
    /// When the full view was last requested.
    view_requested_at: Option<Time>,
    /// State of the search for a missed view.
    recovery: ViewRecovery,
    exclusion: Exclusion,
    counters: Counters,
}

#[derive(Debug, Default)]
struct Counters {
    views: u64,
    join_attempts: u64,
    merges_started: u64,
    merges_installed: u64,
    held_dropped: u64,
    views_refused: u64,
    not_synchronous: u64,
    /// The number of leave responses received without having requested to leave.
    forced_leaves: u64,
    /// The number of digests sent to joiners.
    join_digests: u64,
    /// The number of digests of any kind sent for merges.
    merge_digests: u64,
}

/// Maximum number of excluded members that are tracked.
const MAX_EXCLUDED: usize = 1024;
/// Maximum number of them whose leave is refused. A live one soon notices its exclusion by itself.
const MAX_REMOVED_SUSPECTS: usize = 64;

impl Gms {
    /// Creates the protocol with the given configuration.
    #[must_use]
    pub fn new(config: GmsConfig) -> Self {
        let limits =
            Limits { per_sender: config.max_held_bytes.0, total: config.max_held_bytes_total.0 };
        Self { config, held: NonMemberUnicasts::new(limits), ..Self::default() }
    }

    fn enter(&mut self, role: Role, cx: &mut Cx<'_>) {
        if core::mem::discriminant(&role) != core::mem::discriminant(&self.role) {
            cx.trace(|| Trace::Membership { state: (&role).into() });
        }
        self.role = role;
    }

    /// Returns whether this member is in a view and not leaving.
    fn in_group(&self) -> bool {
        matches!(self.role, Role::Member | Role::Coordinator)
    }

    fn is_member(&self, m: Uuid) -> bool {
        self.view.as_deref().is_some_and(|v| v.contains(m))
    }

    /// Clears all group state, before a join and after a leave. Keeps the role and the counters.
    fn reset(&mut self, cx: &mut Cx<'_>) {
        for key in
            [JOIN, ACKS, LEAVE, BUNDLE, MERGE, HELD, VIEW_RECOVERY, EVICT, SUCCESSOR, EXCLUSION]
        {
            cx.disarm(key);
        }
        self.abandon_evictions(None, &SendRefusal::Closed, cx);
        let config = self.config.clone();
        let counters = core::mem::take(&mut self.counters);
        let role = core::mem::replace(&mut self.role, Role::Idle);
        *self = Gms { counters, role, ..Gms::new(config) };
    }

    /// Dispatches one GMS message.
    fn receive(&mut self, src: Uuid, h: &GmsHeader, msg: &Message, cx: &mut Cx<'_>) {
        match h.kind {
            // Whether the joiner will request state is irrelevant to membership.
            GmsKind::JoinReq | GmsKind::JoinReqWithState => self.receive_join(src, h, msg, cx),
            GmsKind::JoinRsp => self.receive_join_response(src, msg, cx),
            GmsKind::LeaveReq => self.receive_leave(src, h, msg, cx),
            GmsKind::LeaveRsp if h.merge_rejected => self.on_leave_refused(src, cx),
            GmsKind::LeaveRsp => self.on_leave_confirmed(src, cx),
            GmsKind::View => self.receive_view(src, msg, cx),
            GmsKind::ViewAck => self.receive_ack(src, msg, cx),
            GmsKind::GetCurrentView => self.receive_view_request(src, msg, cx),
            GmsKind::MergeReq
            | GmsKind::MergeRsp
            | GmsKind::InstallMergeView
            | GmsKind::CancelMerge
            | GmsKind::GetDigestReq
            | GmsKind::GetDigestRsp => self.receive_merge(src, h, msg, cx),
            // Obsolete: JGroups 5.5 never sends INSTALL_DIGEST.
            GmsKind::InstallDigest => cx.drop_from_peer(DropReason::Stale, Some(src)),
        }
    }

    /// Holds a batch of unicasts from a sender that is not in the view. Messages from other sites
    /// remain in the batch.
    #[cold]
    fn hold(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let mut kept = batch.like();
        let mut pass = batch.like();
        for m in batch.take_all() {
            let to = if is_from_remote_site(&m) { &mut pass } else { &mut kept };
            to.push(m);
        }
        batch.replace(pass.take_all());
        if kept.is_empty() {
            return;
        }
        let may_merge_back = cx.now < self.merge_expected_until
            || self.pending_merge().is_some_and(|v| v.contains(src));
        let sender_excluded = self.excluded.contains(&src) && !may_merge_back;
        let refused = match self.role {
            Role::Idle | Role::Left => true,
            _ => sender_excluded,
        };
        // If the sender is refused, its messages that were held during a merge that then failed are
        // dropped too. Otherwise a later merge would pass those old messages up, although the ones
        // that followed them have been dropped.
        let dropped = match refused {
            true => {
                cx.raise(Dir::Down, MembershipEvent::UnicastsRefused(src));
                kept.len() + self.held.forget(src)
            }
            false => {
                self.on_newer_view(src, cx);
                self.held.hold(kept, cx.now)
            }
        };
        if dropped > 0 {
            self.counters.held_dropped += dropped as u64;
            let reason = if refused { DropReason::NotAMember } else { DropReason::OverLimit };
            cx.drop_from_peer(reason, Some(src));
        }
        self.schedule_expiry(cx);
    }

    fn schedule_expiry(&self, cx: &mut Cx<'_>) {
        cx.set_timer(HELD, self.held.expires_at());
    }

    fn suspect(&mut self, list: &[Suspicion], cx: &mut Cx<'_>) {
        let local = cx.local();
        for s in list.iter().filter(|s| s.member != local) {
            // Check the suspect against the pending view if there is one, not the installed view.
            // The pending view may add members, and those that it removes may have left cleanly and
            // need no suspicion.
            let stays = self.latest_view().is_some_and(|v| v.contains(s.member));
            if stays && self.requests.suspect(s.member, cx.now) {
                cx.notify_app(AppEvent::Suspected(*s));
                self.stop_waiting_for(s.member, cx);
                self.unblock_pending_view(s.member, cx);
            }
        }
        self.retarget_leave(cx);
    }

    /// Stops waiting for `member`, which is leaving or suspected.
    fn stop_waiting_for(&mut self, member: Uuid, cx: &mut Cx<'_>) {
        self.stop_awaiting_ack(member, cx);
        self.stop_awaiting_digest(member, cx);
    }

    /// Completes a leave: clears the view and notifies the application.
    fn finish(&mut self, confirmed: bool, cx: &mut Cx<'_>) {
        self.reset(cx);
        self.enter(Role::Left, cx);
        cx.change(GroupChange::View(None));
        cx.notify_app(AppEvent::Disconnected { confirmed });
    }
}

impl Protocol for Gms {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests {
                up: Traffic::Both,
                fragment_runs: true,
                events: true,
                end_turn: true,
                ..Interests::default()
            },
            provides: &[Facility::Membership, Facility::Service(SERVICE)],
            needs_below: &[
                Facility::Discovery,
                Facility::ReliableMulticast,
                Facility::ReliableUnicast,
            ],
            ..Spec::jgroups(ProtId::GMS)
        }
    }

    fn start(&mut self, cx: &mut Cx<'_>) {
        self.reset(cx);
        self.enter(Role::Idle, cx);
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.reset(cx);
        self.enter(Role::Left, cx);
        cx.change(GroupChange::View(None));
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let non_member = !self.is_member(batch.src);
        if batch.may_have(ProtId::GMS) {
            self.split(batch, cx);
        } else if self.defers_batch(batch) {
            batch.take_all().into_iter().for_each(|m| self.defer_until_view(batch.src, m));
        }
        if !non_member || self.is_member(batch.src) || batch.is_empty() {
            return;
        }
        if batch.multicast {
            drop_multicasts(batch, cx);
        } else {
            self.hold(batch, cx);
        }
    }

    fn run_up(&mut self, run: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        let is_deferred = run.is_multicast() && self.defers_multicasts_of(run.src);
        let passes = self.is_member(run.src) && !is_deferred;
        if passes { RunFlow::Pass } else { RunFlow::Split }
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Membership(MembershipEvent::Connect)) => {
                // The layers below must see `Connect` before they are asked to find members.
                cx.raise(Dir::Down, MembershipEvent::Connect);
                self.connect(cx);
            }
            (Dir::Down, Event::Membership(MembershipEvent::MessagesAbandoned(abandoned))) => {
                self.abandoned = Some((**abandoned).clone());
                return Flow::Pass;
            }
            (Dir::Down, Event::Membership(MembershipEvent::Disconnect)) => {
                cx.raise(Dir::Down, MembershipEvent::Disconnect);
                self.disconnect(cx);
            }
            (
                Dir::Up,
                Event::Discovery(DiscoveryEvent::Found { purpose: Purpose::Join, members }),
            ) => self.found(members, cx),
            (
                Dir::Up,
                Event::Discovery(DiscoveryEvent::Found { purpose: Purpose::Probe, members }),
            ) => {
                if let Some(merging) = &mut self.merging {
                    merging.probes.record_responses(members);
                }
                self.on_successor_responses(members, cx);
            }
            (Dir::Up, Event::Stability(crate::StabilityEvent::StableEverywhere(stable))) => {
                self.on_stability(stable);
                return Flow::Pass;
            }
            (Dir::Up, Event::Failure(FailureEvent::SuccessorAwaited)) => {
                self.schedule_successor_check(cx)
            }
            (Dir::Up, Event::Failure(FailureEvent::Suspect(list))) => {
                self.blockers.retain(|m| !list.iter().any(|s| s.member == *m));
                self.suspect(list, cx);
                return Flow::Pass;
            }
            (Dir::Up, Event::Failure(FailureEvent::Unsuspect(list))) => {
                list.iter().for_each(|m| self.requests.unsuspect(*m));
                return Flow::Pass;
            }
            (_, Event::Membership(MembershipEvent::Exclude(list))) => self.exclude(list, cx),
            (Dir::Down, Event::Flow(FlowEvent::Withdraw { op, cause })) => {
                self.abandon_evictions(Some(*op), &cause.refusal(Vec::new), cx);
                return Flow::Pass;
            }
            (Dir::Up, Event::Ack(crate::AckEvent::ReceiptRequestDue(to))) => {
                cx.send_down(payload::receipt_request(*to))
            }
            (Dir::Up, Event::Membership(MembershipEvent::NewerView(from))) => {
                self.on_newer_view(*from, cx)
            }
            (Dir::Up, Event::Flush(FlushEvent::Repaired { view, agreed })) => {
                self.on_tail_repair_finished(*view, *agreed, cx)
            }
            (Dir::Down, Event::Flush(FlushEvent::DeliveredInAnotherView)) => {
                if let Some(view) = self.view.clone().filter(|v| is_synchronous(v)) {
                    self.report_not_synchronous(view.id, cx);
                }
            }
            (Dir::Up, Event::Flush(FlushEvent::ViewBlockedBy(members))) => {
                self.suspect_blockers(members, Evidence::BlocksView, cx)
            }
            (Dir::Up, Event::Flush(FlushEvent::CatchingUp { member, view })) => {
                self.prolong_round(*member, *view, cx.now)
            }
            (Dir::Up, Event::Flush(FlushEvent::ViewMissingAt(members))) => {
                members.iter().for_each(|m| self.send_full_view(*m, None, cx));
            }
            (Dir::Up, Event::Membership(MembershipEvent::MergeViews { views, announced })) => {
                self.merge(views, announced, cx)
            }
            _ => return Flow::Pass,
        }
        Flow::Stop
    }

    fn on_operation(&mut self, operation: Operation, cx: &mut Cx<'_>) {
        self.begin_eviction(operation, cx);
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            JOIN => self.join_timer(cx),
            ACKS => self.ack_timer(cx),
            LEAVE => self.leave_timer(cx),
            MERGE => self.merge_timer(cx),
            VIEW_RECOVERY => self.request_newer_view(cx),
            EVICT => self.advance_evictions(cx),
            SUCCESSOR => self.check_successor(cx),
            EXCLUSION => self.end_poll(cx),
            HELD => {
                let pending = self.pending.as_ref().map(|pending| pending.view());
                self.counters.held_dropped += self.held.expire(pending, cx.now) as u64;
                self.schedule_expiry(cx);
            }
            // BUNDLE only triggers a turn, after which `end_turn` processes the requests.
            _ => {}
        }
    }

    /// Processes the queued requests at the end of every turn. Requests of the same turn thus share
    /// one view, and no handler has to trigger the processing itself.
    fn end_turn(&mut self, cx: &mut Cx<'_>) {
        self.process_requests(cx);
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        match query {
            Query::MergeImminent(now, reply) => {
                // This includes the instant of the installation, at which layers release held messages.
                reply.send(*now <= self.merge_expected_until || self.pending_merge().is_some())
            }
            Query::CanCoordinate(m, reply) => reply.send(self.requests.can_coordinate(*m)),
            Query::HoldCapacity { from, coming, total_buffered, reply } => {
                reply.send(self.held.capacity(*from, *coming, *total_buffered))
            }
            Query::InSkippedView(m, reply) => {
                reply.send(!self.excluded.contains(m) && self.skips_view_of(*m))
            }
            Query::HeldForView(from, reply) => {
                reply.send(self.held.holds(*from) || self.has_deferred(*from))
            }
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let c = &self.counters;
        let members = self.view.as_deref().map_or(0, |v| v.members.len());
        out("number_of_views", c.views);
        out("view_id", self.view.as_deref().map_or(0, |v| v.id.id));
        out("num_members", members as u64);
        out("is_coord", u64::from(matches!(self.role, Role::Coordinator)));
        out("view_handler_size", self.requests.len() as u64);
        out("missing_acks", self.acks.as_ref().map_or(0, |a| a.missing.len() as u64));
        out("merge_in_progress", u64::from(self.merging.is_some()));
        out("join_attempts", c.join_attempts);
        out("merges_started", c.merges_started);
        out("merges_installed", c.merges_installed);
        out("views_refused", c.views_refused);
        out("views_not_synchronous", c.not_synchronous);
        out("join_digests_sent", c.join_digests);
        out("merge_digests_sent", c.merge_digests);
        let waiting = self.pending.as_ref().map_or(0, PendingView::digests);
        out("retained_digests", self.joiner_digests.len() as u64 + waiting);
        out("held_bytes", self.held.bytes());
        out("held_dropped", c.held_dropped);
        out("let_go_by_others", c.forced_leaves);
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.view(self.view.as_deref());
        let published = check.group().pending_view.as_ref().map(|view| view.id);
        check.require(
            published == self.pending.as_ref().map(|p| p.view().id),
            "all layers see the pending view",
        );
        let is_joining =
            matches!(self.role, Role::Discovering | Role::Pausing | Role::Joining { .. });
        check.timer(is_joining, JOIN, "the join");
        check.timer(matches!(self.role, Role::Leaving(_)), LEAVE, "the leave");
        check.timer(self.acks.is_some(), ACKS, "view acknowledgements");
        check.timer(self.merging.is_some(), MERGE, "the merge");
        check.timer(self.exclusion.is_polling(), EXCLUSION, "the poll for the same view");
        check.timer(self.held.bytes() > 0, HELD, "unicasts of non-members");
        check.timer(!self.evictions.is_empty(), EVICT, "evictions");
        if let Some(view) = &self.view {
            let local = check.group().local;
            check.require(view.contains(local), "the view contains this member");
            check.require(view.id.id <= self.highest_id, "no view exceeds the highest view number");
            if matches!(self.role, Role::Member | Role::Coordinator) {
                let is_coordinator = matches!(self.role, Role::Coordinator);
                check.require(
                    is_coordinator == (view.coordinator() == local),
                    "the role matches the view",
                );
            }
            if let Some(pending) = &self.pending {
                check.require(
                    pending.view().id.id > view.id.id,
                    "a pending view is newer than the installed one",
                );
            }
        }
        if check.is_at_rest() {
            check.require(self.pending.is_none(), "no view is pending");
            check.require(self.acks.is_none(), "the view is acknowledged");
            check.require(self.merging.is_none(), "no merge is running");
            check.require(self.held.bytes() == 0, "no unicast is held");
            check.empty(self.requests.len(), "membership requests");
            let joiners = || self.joiner_digests.keys();
            check.only_members(joiners(), "joiners with a digest");
            let rgroups_joiners = joiners().filter(|m| crate::types::capabilities::is_rgroups(**m));
            check.empty(rgroups_joiners.count(), "digests of rgroups joiners");
            check.empty(self.deferred_joiners.len(), "deferred joiners");
            check.empty(self.requests.viewless.len(), "members without a view");
            check.only_members(self.overdue.iter(), "members with overdue acknowledgements");
            check.empty(self.blockers.len(), "blockers of a view");
            check.empty(self.evictions.len(), "evictions");
        }
    }
}
