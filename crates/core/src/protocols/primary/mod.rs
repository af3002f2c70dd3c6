//! PRIMARY: decides which partition of a group may continue (not in JGroups).
//!
//! Each member considers its view *primary*, not primary, or unknown. Regardless of network
//! behaviour, two members never consider different views primary at the same time. The primary
//! views form a single chain: by default, each contains a majority of those members of the previous
//! one that have not left.
//!
//! The protocol is dynamic voting (Yeger Lotem, Keidar and Dolev, 1997). The members of a view
//! report to its first voter, the *leader*, which views they know to have been primary and which
//! may have become primary. If the new view is a valid successor of all these, every member agrees
//! to it, and it is primary once all have. A view change can interrupt the agreement, so a member
//! remembers each attempt until it learns the outcome.
//!
//! A partitioned member must stop considering its view primary before the others continue without
//! it. Each member therefore trusts its view only for `lease` after its last contact with enough
//! members, and the leader of a view that excludes members waits that long before declaring it
//! primary. A leaving member resigns, giving up its lease, so the others need not wait for it.
//!
//! [`rules`] contains the policies, [`record`] the voting history, [`leading`] and [`following`]
//! the two roles, and [`payload`] the messages. Members without this protocol have no vote.
//!
//! The *voters* of a view are its members that advertise this protocol by a flag in their UUID
//! (`capabilities::votes`); those other than the leader are *followers*. The agreement on a view
//! starts in the stage `Collecting`, while the leader gathers the voting histories. It moves to
//! `Refused` if the view is not a valid successor. Otherwise it moves to `Agreed` when this member
//! agrees, which records an *attempt*, and to `Formed` when the view has become primary. PRIMARY
//! has no header of its own and sends its messages under RSVP's.

mod following;
mod leading;
mod payload;
mod record;
mod rules;
#[cfg(test)]
mod tests;

use self::following::FollowerState;
use self::leading::{LeaderState, whole_millis};
use self::payload::{AgreementStage, Content, PrimaryPayload};
use self::record::{Epoch, VotingRecord};
pub use self::rules::PrimaryPolicy;
use self::rules::Rules;
use crate::types::capabilities;
use crate::types::group::Minority;
use crate::wire::ProtId;
use crate::{
    AppEvent, Batch, Cx, Dir, DropReason, Event, Facility, Flow, Group, GroupChange, Interests,
    MembershipEvent, PrimaryClaim, PrimaryStatus, Protocol, Query, Replied, Spec, Time, TimerKey,
    Trace, Uuid, View,
};
use alloc::vec::Vec;
use core::time::Duration;

crate::attributes! {
    /// Decides which partition of a group may continue, and how the others behave (not in JGroups).
    pub struct PrimaryConfig for "PRIMARY" {
        /// How the primary partition is chosen: `keep_majority` (default), `static_quorum` or
        /// `keep_oldest`. Must be the same on all members.
        policy: PrimaryPolicy = PrimaryPolicy::KeepMajority,
        /// With `static_quorum`, the number of members that make a view primary. With the other
        /// policies, the minimum size of the first primary view. Required. Must be more than half
        /// of all members that are ever started, and the same on all members.
        quorum: u32 = 0,
        /// How long a member considers its view primary without contact to enough other members,
        /// and how long a view that excludes members waits before it becomes primary. Default 3 s.
        lease: Duration = Duration::from_secs(3),
        /// How a member outside the primary partition behaves: `report` the status (default),
        /// `refuse` to send, or `leave` the group.
        minority: Minority = Minority::Report,
    }
}

const HEARTBEAT: TimerKey = TimerKey(0);
const LEASE_EXPIRY: TimerKey = TimerKey(1);

/// Number of heartbeats per lease period.
const HEARTBEATS_PER_LEASE: u32 = 5;

/// The PRIMARY protocol. See the module documentation.
#[derive(Debug)]
pub struct Primary {
    config: PrimaryConfig,
    /// This member's voting history.
    record: VotingRecord,
    /// The stage that this member has reached in the installed view.
    stage: AgreementStage,
    /// When the lease on the installed view expires.
    lease_expiry: Option<Time>,
    /// Present if this member is the leader of the installed view.
    leading: Option<LeaderState>,
    /// Present if another member is the leader.
    following: Option<FollowerState>,
    /// Whether this member has announced that it is leaving.
    resigned: bool,
    /// Whether the last view that became primary at this member was the group's first primary view.
    is_first: bool,
    /// The installed view, with its voters and lease duration.
    view: Option<Epoch>,
    /// The status last reported to the application.
    published: Option<PrimaryStatus>,
    /// The claim (status and lease expiry) last emitted as a trace event.
    traced: Option<PrimaryClaim>,
    /// The number of views that became primary.
    formed: u64,
    /// The number of times that the lease expired.
    lease_expirations: u64,
    /// The number of views refused because a member has another policy or quorum.
    rules_differ: u64,
}

impl Primary {
    /// Creates the protocol with the given configuration.
    #[must_use]
    pub fn new(config: PrimaryConfig) -> Self {
        Self {
            config,
            record: VotingRecord::default(),
            stage: AgreementStage::Collecting,
            lease_expiry: None,
            leading: None,
            following: None,
            resigned: false,
            is_first: false,
            view: None,
            published: None,
            traced: None,
            formed: 0,
            lease_expirations: 0,
            rules_differ: 0,
        }
    }

    fn rules(&self) -> Rules {
        Rules { policy: self.config.policy, quorum: self.config.quorum }
    }

    fn interval(&self) -> Duration {
        self.config.lease / HEARTBEATS_PER_LEASE
    }

    /// Restarts the agreement for a newly installed view, discarding the stage and lease of the
    /// previous one.
    fn install(&mut self, view: &View, cx: &mut Cx<'_>) {
        let voters: Vec<Uuid> =
            view.members.iter().copied().filter(|m| capabilities::votes(*m)).collect();
        let local = cx.local();
        let epoch = Epoch { id: view.id, lease: whole_millis(self.config.lease), voters };
        self.stage = AgreementStage::Collecting;
        self.lease_expiry = None;
        self.leading = None;
        self.following = None;
        self.view = Some(epoch.clone());
        cx.disarm(HEARTBEAT);
        self.publish(cx);
        match epoch.voters.first() {
            // This member has resigned, so the others no longer wait for its lease to expire. It
            // must therefore neither hold a lease as a follower nor grant one as the leader.
            _ if self.resigned => {}
            Some(leader) if *leader == local => {
                self.leading = Some(LeaderState::new(epoch, local));
                self.heartbeat(cx);
            }
            Some(leader) => self.following = Some(FollowerState::new(*leader, epoch)),
            None => {}
        }
    }

    /// Extends the lease to `until` after contact with enough members.
    fn extend_lease(&mut self, until: Time, cx: &mut Cx<'_>) {
        self.lease_expiry = self.lease_expiry.max(Some(until));
        self.publish(cx);
    }

    /// Returns this member's claim: whether its view is primary, until when, and how to behave if
    /// it is not.
    fn claim(&self) -> PrimaryClaim {
        let minority = match self.config.minority {
            // Until a first primary view exists, refuse to send instead of leaving. Members join
            // one by one, so the first views are below the quorum, and if members left those, no
            // group would ever form.
            Minority::Leave if self.record.formed.is_none() => Minority::Refuse,
            configured => configured,
        };
        let (primary_status, until) = match (self.stage, self.lease_expiry) {
            (AgreementStage::Formed, Some(until)) => (PrimaryStatus::Yes, until),
            (AgreementStage::Refused, _) => (PrimaryStatus::No, Time::ZERO),
            (AgreementStage::Formed, None)
            | (AgreementStage::Collecting | AgreementStage::Agreed, _) => {
                (PrimaryStatus::Unknown, Time::ZERO)
            }
        };
        let is_first = self.stage == AgreementStage::Formed && self.is_first;
        PrimaryClaim { primary_status, until, minority, is_first }
    }

    /// Emits a trace event if the claim or the status has changed.
    fn trace_claim(&mut self, claim: PrimaryClaim, cx: &mut Cx<'_>) {
        let primary_status = claim.at(cx.now);
        let Some(view) = self.view.as_ref().map(|e| e.id) else { return };
        if self.published == Some(primary_status) && self.traced == Some(claim) {
            return;
        }
        self.traced = Some(claim);
        let lasts = claim.until.since(cx.now);
        cx.trace(|| Trace::Primary { view, primary_status, lasts });
    }

    /// Records that the installed view has become primary.
    fn record_formed(&mut self, epoch: Epoch, cx: &mut Cx<'_>) {
        let view = epoch.id;
        self.is_first = self.record.formed.is_none();
        self.record.record_formed(epoch);
        self.stage = AgreementStage::Formed;
        self.formed += 1;
        cx.trace(|| Trace::PrimaryFormed { view });
    }

    /// Publishes this member's current claim about its view.
    fn publish(&mut self, cx: &mut Cx<'_>) {
        let claim = self.claim();
        let was_primary = cx.group().is_primary(cx.now);
        cx.change(GroupChange::Primary(claim));
        let primary_status = claim.at(cx.now);
        self.trace_claim(claim, cx);
        match primary_status {
            PrimaryStatus::Yes => cx.arm(LEASE_EXPIRY, claim.until),
            PrimaryStatus::No | PrimaryStatus::Unknown => cx.disarm(LEASE_EXPIRY),
        }
        let Some(view) = self.view.as_ref().map(|epoch| epoch.id) else { return };
        let changed = self.published.replace(primary_status) != Some(primary_status);
        if changed {
            cx.notify_app(AppEvent::Primary { view, primary_status });
        }
        // Also raise the event if an expired lease was renewed without a change of the published
        // status. That happens when the process was paused and the renewal is handled before the
        // expiry timer. Operations submitted while the lease was expired are blocked until this
        // event.
        if changed || (primary_status == PrimaryStatus::Yes && !was_primary) {
            cx.raise(Dir::Up, MembershipEvent::Primary(primary_status));
        }
    }

    fn receive(&mut self, src: Uuid, payload: PrimaryPayload, cx: &mut Cx<'_>) {
        let PrimaryPayload { view, content } = payload;
        match content {
            Content::Heartbeat(heartbeat) => self.receive_heartbeat(src, view, heartbeat, cx),
            Content::Reply(reply) if self.view.as_ref().is_some_and(|e| e.id == view) => {
                self.receive_reply(src, reply, cx);
            }
            Content::Reply(_) => {}
            Content::Resign => self.note_resignation(src),
        }
    }

    fn note_resignation(&mut self, of: Uuid) {
        self.record.resigned.insert(of);
        self.record.retain_relevant_resignations(self.view.as_ref());
    }

    /// Resigns because this member is leaving. It makes no further claims about any view, so the
    /// others need not wait for its lease.
    fn resign(&mut self, cx: &mut Cx<'_>) {
        if core::mem::replace(&mut self.resigned, true) {
            return;
        }
        if let Some(epoch) = &self.view {
            let local = cx.local();
            for m in epoch.voters.iter().filter(|m| **m != local) {
                cx.send_down(
                    PrimaryPayload { view: epoch.id, content: Content::Resign }.message(*m),
                );
            }
        }
        self.close(cx);
    }

    /// Ends this member's role in the agreement and gives up its lease.
    fn close(&mut self, cx: &mut Cx<'_>) {
        (self.leading, self.following) = (None, None);
        (self.stage, self.lease_expiry) = (AgreementStage::Collecting, None);
        cx.disarm(HEARTBEAT);
        self.publish(cx);
        self.view = None;
    }

    /// Returns the members that the agreement waits for: lagging followers, or the leader.
    fn awaited(&self) -> Vec<Uuid> {
        match (&self.leading, &self.following) {
            (Some(lead), _) => lead.awaited(),
            (None, Some(f)) => [f.leader].into(),
            (None, None) => Vec::new(),
        }
    }
}

impl Protocol for Primary {
    fn spec(&self) -> Spec {
        Spec {
            name: "PRIMARY",
            id: None,
            interests: Interests {
                up_with: Some(ProtId::RSVP),
                events: true,
                ..Interests::default()
            },
            provides: &[Facility::PrimaryViews],
            needs_below: &[Facility::Membership],
            needs_above: &[],
        }
    }

    fn start(&mut self, cx: &mut Cx<'_>) {
        cx.change(GroupChange::Primary(self.claim()));
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.close(cx);
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        batch.retain(|m| match PrimaryPayload::read(m) {
            None => true,
            Some(Ok(payload)) if !m.is_multicast() => {
                self.receive(src, payload, cx);
                false
            }
            Some(Ok(_) | Err(_)) => {
                cx.drop_from_peer(DropReason::Malformed, Some(src));
                false
            }
        });
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => self.install(view, cx),
            (Dir::Down, Event::Membership(MembershipEvent::Connect)) => self.resigned = false,
            (Dir::Down, Event::Membership(MembershipEvent::Disconnect)) => self.resign(cx),
            // A member always resigns before it requests to leave, so its leave request counts as a
            // resignation even if the `Resign` message was lost.
            (Dir::Up, Event::Membership(MembershipEvent::Leaves(member))) => {
                self.note_resignation(*member)
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            HEARTBEAT => self.heartbeat(cx),
            _ => {
                self.lease_expirations += 1;
                self.publish(cx);
            }
        }
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        match query {
            Query::PrimaryAwaits(reply) => reply.send(self.awaited()),
            Query::DepartedVoters(reply) => {
                reply.send(self.record.resigned.iter().copied().collect())
            }
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out(
            "primary",
            match self.published {
                Some(PrimaryStatus::Yes) => 1,
                Some(PrimaryStatus::No | PrimaryStatus::Unknown) | None => 0,
            },
        );
        out("primary_view_id", self.record.formed.as_ref().map_or(0, |e| e.id.id));
        out("open_attempts", self.record.attempts.len() as u64);
        out("views_formed", self.formed);
        out("trust_lapsed", self.lease_expirations);
        out("rules_differ", self.rules_differ);
        out("awaited_members", self.awaited().len() as u64);
    }
}
