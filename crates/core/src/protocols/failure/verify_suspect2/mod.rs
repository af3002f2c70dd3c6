//! VERIFY_SUSPECT2: probes a suspect before it is excluded. VERIFY_SUSPECT is the same exchange
//! under another protocol id.
//!
//! A suspicion from below is held while the suspect is probed, repeatedly, because probes and
//! responses may be lost. A response clears the suspicion. Otherwise it is passed up when its own
//! timeout expires, together with all others that are due. The wait ends early if the suspect's
//! address refuses connections on every [monitor port]. Responses are matched by UUID, so a new
//! process at the same address cannot respond for its predecessor.
//!
//! A suspect that does not respond immediately is also probed through other members, because only
//! the network path may have failed. If it responds to them, its timeout is extended, but only a
//! limited number of times: a member that the coordinator cannot reach blocks the whole group
//! (docs/internals/failure-detection.md). Timeouts are measured in [`Cx::running_time`].
//!
//! Verification also takes longer if the fault may be local or that of a proxy (module `doubt`).
//!
//! A member that cannot reach a peer, but is not the one to exclude it, runs a [`link_check`]. The end
//! that is removed stays out until its [`failed_link`] works.
//!
//! [monitor port]: crate::protocols::failure::fd_sock2

mod doubt;
mod failed_link;
mod indirect_probe;
mod link_check;
mod quarantine;
mod recent_joins;
#[cfg(test)]
mod tests;

use crate::AckEvent;
use crate::stack::protocol::{Facility, Interests, Protocol, Spec};
use crate::types::capabilities::is_rgroups;
use crate::wire::header::{VerifyHeader, VerifyKind};
use crate::wire::{Body, Header, Message as WireMessage, ProtId};
use crate::{
    Batch, Cx, Dir, DropReason, Event, Evidence, FailureEvent, Flow, Mark, MembershipEvent, Mutant,
    Query, Suspicion, Time, TimerKey, Trace, Uuid, VecMap, attributes,
};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;
use doubt::{Doubt, LocalHealth};
use failed_link::{FailedLink, MAX_FAILED_LINKS};
use indirect_probe::IndirectProbes;
use link_check::LinkCheck;
use quarantine::Quarantine;
use recent_joins::RecentJoins;

attributes! {
    /// Verifies that a suspected member is unresponsive before it is excluded (JGroups
    /// `VERIFY_SUSPECT2`).
    pub struct VerifySuspect2Config for "VERIFY_SUSPECT2" {
        /// How long a suspect may take to respond. Default 1 s; the presets use 1.5 s.
        timeout: Duration = Duration::from_secs(1),
        /// Number of probes sent within `timeout`, to tolerate message loss. Default 3 (JGroups
        /// sends one).
        num_msgs: u32 = 3,
    }
}

attributes! {
    /// Like VERIFY_SUSPECT2, for groups that use the older protocol (JGroups `VERIFY_SUSPECT`).
    pub struct VerifySuspectConfig for "VERIFY_SUSPECT" {
        /// How long a suspect may take to respond. Default 2 s.
        timeout: Duration = Duration::from_secs(2),
        /// Number of probes sent within `timeout`, to tolerate message loss. Default 3 (JGroups
        /// sends one).
        num_msgs: u32 = 3,
    }
}

/// The configuration, name and protocol id of VERIFY_SUSPECT2 or VERIFY_SUSPECT.
#[derive(Clone, Debug, Default)]
pub struct Verification {
    id: ProtId,
    timeout: Duration,
    num_msgs: u32,
}

impl From<VerifySuspect2Config> for Verification {
    fn from(c: VerifySuspect2Config) -> Self {
        Self { id: ProtId::VERIFY_SUSPECT2, timeout: c.timeout, num_msgs: c.num_msgs }
    }
}

impl From<VerifySuspectConfig> for Verification {
    fn from(c: VerifySuspectConfig) -> Self {
        Self { id: ProtId::VERIFY_SUSPECT, timeout: c.timeout, num_msgs: c.num_msgs }
    }
}

const CHECK: TimerKey = TimerKey(0);
/// Fires when the latest link check expires.
const EXPIRE_LINK_CHECKS: TimerKey = TimerKey(1);
/// Repeats the probes of the link checks.
const REPEAT_LINK_CHECKS: TimerKey = TimerKey(2);
const PROBE_REPORTED: TimerKey = TimerKey(3);
const PROBE_QUARANTINED: TimerKey = TimerKey(4);
const PROBE_FAILED_LINKS: TimerKey = TimerKey(5);

/// How long a suspicion is still held after all ports have refused, so that members that crashed
/// together are excluded in one view.
const GATHER_DELAY: Duration = Duration::from_millis(20);

/// Number of extra timeouts granted to a suspect that responds to other members. After that it is
/// excluded although it is alive, because none of its messages, multicasts included, reach this
/// member.
const MAX_EXTENSIONS: u32 = 5;

/// A suspicion under verification. All times are in running time.
#[derive(Debug)]
struct Suspect {
    /// The member that raised the suspicion.
    by: Uuid,
    why: Evidence,
    since: Time,
    deadline: Time,
    next_probe: Time,
    /// When all monitor ports of the suspect refused a connection.
    refused_at: Option<Time>,
    /// Whether it has responded to another member.
    is_alive_elsewhere: bool,
    doubt: Option<Doubt>,
    local_health: LocalHealth,
}

impl Suspect {
    /// Returns when the suspicion is confirmed, unless the suspect responds. After a refusal that
    /// is immediately, or at `together_at` if it is set.
    fn expires_at(&self, together_at: Option<Time>) -> Time {
        match (self.refused_at, together_at) {
            (None, _) => self.deadline,
            (Some(_), Some(at)) => at.min(self.deadline + GATHER_DELAY),
            (Some(at), None) => self.deadline.min(at + GATHER_DELAY),
        }
    }
}

/// The VERIFY_SUSPECT2 or VERIFY_SUSPECT protocol. See the module documentation.
#[derive(Debug, Default)]
pub struct VerifySuspect2 {
    config: Verification,
    suspects: VecMap<Uuid, Suspect>,
    /// The suspects that were passed up and are still in the view. This member may no longer be the
    /// one to exclude them, so they are probed until GMS can be told that they are alive.
    reported: BTreeSet<Uuid>,
    /// The view from which this member, as the coordinator, has last asked to be removed.
    stepped_down_in: Option<crate::ViewId>,
    /// The probes that this member runs on behalf of other members.
    helper: IndirectProbes,
    /// The members that do not respond to this one, although it does not act on suspicions.
    link_checks: VecMap<Uuid, LinkCheck>,
    /// The links that have failed for so long that one of their ends is removed.
    failed_links: VecMap<Uuid, FailedLink>,
    recent_joins: RecentJoins,
    /// The members that were recently removed for a failed link.
    quarantined: VecMap<Uuid, Quarantine>,
    /// The number of suspicions that were confirmed and passed up.
    verified: u64,
    /// The number of suspects that responded.
    cleared: u64,
    /// The number of reports that a suspect responded to another member.
    indirect_responses: u64,
    /// The number of failed links that carried small packets but no large ones.
    links_without_progress: u64,
}

impl VerifySuspect2 {
    /// Creates the protocol with the given configuration.
    #[must_use]
    pub fn new(config: impl Into<Verification>) -> Self {
        Self { config: config.into(), ..Self::default() }
    }

    fn probe_interval(&self) -> Duration {
        self.config.timeout / self.config.num_msgs.max(1)
    }

    fn suspect(&mut self, list: &[Suspicion], cx: &mut Cx<'_>) {
        let mut probed = Vec::new();
        let since = cx.running_time();
        for Suspicion { member, by, why } in list.iter().copied() {
            if let Some(known) = self.suspects.get_mut(&member) {
                // Missing heartbeats settle any doubt about a connection.
                if matches!(why, Evidence::Silence(_)) && known.doubt.take().is_some() {
                    known.deadline = known.deadline.min(since + self.config.timeout);
                }
                continue;
            }
            if member == cx.local() || !cx.is_member(member) {
                continue;
            }
            let skips_verification = cx.mutant(Mutant::SuspicionUnverified);
            let deadline = if skips_verification { since } else { since + self.config.timeout };
            let next_probe = since + self.probe_interval();
            self.suspects.insert(
                member,
                Suspect {
                    by,
                    why,
                    since,
                    deadline,
                    next_probe,
                    refused_at: None,
                    is_alive_elsewhere: false,
                    doubt: None,
                    local_health: LocalHealth::Untested,
                },
            );
            probe(self.config.id, member, cx);
            probed.push(member);
        }
        if !probed.is_empty() {
            self.doubt_if_isolated(cx);
            cx.raise(Dir::Down, FailureEvent::Verify(probed));
            self.schedule(cx);
        }
    }

    /// Clears the suspicion of `m`. Notifies the detectors below, and GMS in case it already
    /// suspects `m`.
    fn clear(&mut self, m: Uuid, cx: &mut Cx<'_>) {
        if cx.mutant(Mutant::SuspicionKept) {
            return;
        }
        let was_reported = self.reported.remove(&m);
        cx.mark_if(Mark::VerifiedSuspicionWithdrawn, || {
            was_reported && !self.suspects.contains_key(&m)
        });
        if self.suspects.remove(&m).is_none() && !was_reported {
            return;
        }
        self.cleared += 1;
        cx.trace(|| Trace::Unsuspected { member: m });
        cx.raise(Dir::Down, FailureEvent::Unsuspect([m].into()));
        cx.raise(Dir::Up, FailureEvent::Unsuspect([m].into()));
        self.schedule(cx);
    }

    fn check(&mut self, cx: &mut Cx<'_>) {
        cx.mark_if(Mark::SuspectRemovedByPendingView, || {
            self.suspects.keys().any(|m| cx.group().is_being_removed(*m))
        });
        // Drop the suspects that GMS has already removed in a view that is not installed yet. A
        // member whose leave is confirmed stops responding at once, and must not be reported as
        // failed.
        self.suspects.retain(|m, _| !cx.group().is_being_removed(*m));
        let now = cx.running_time();
        // A message that arrived after the refusal contradicts it. It may also have been in flight
        // when the suspect crashed, so the ports are checked again.
        let mut contradicted = Vec::new();
        for (m, s) in &mut self.suspects {
            let seen = cx.ask_below(|reply| Query::LastSeen(*m, reply));
            if s.refused_at.take_if(|refused| seen.is_some_and(|at| at > *refused)).is_some() {
                contradicted.push(*m);
            }
        }
        if !contradicted.is_empty() {
            cx.raise(Dir::Down, FailureEvent::Verify(contradicted));
        }
        self.postpone_while_unhealthy(cx);
        let together_at = self.together_at();
        let expired = self.suspects.iter().filter(|(_, s)| s.expires_at(together_at) <= now);
        let due: Vec<_> =
            expired.map(|(&member, s)| Suspicion { member, by: s.by, why: s.why }).collect();
        for Suspicion { member, by, why } in due.iter().copied() {
            self.suspects.remove(&member);
            self.reported.insert(member);
            cx.arm(PROBE_REPORTED, cx.now + self.config.timeout);
            self.verified += 1;
            cx.trace(|| Trace::Suspected { member, by, why });
        }
        let interval = self.probe_interval();
        let mut silent = Vec::new();
        for (m, s) in &mut self.suspects {
            if s.next_probe <= now {
                s.next_probe = now + interval;
                probe(self.config.id, *m, cx);
                silent.push(*m);
            }
        }
        // The helpers' own responses show that this member is healthy.
        let mut witnesses = BTreeSet::new();
        for m in silent {
            let helpers = self.probe_indirectly(m, cx);
            if let Some(s) = self.suspects.get_mut(&m)
                && s.local_health != LocalHealth::Healthy
            {
                s.local_health = LocalHealth::Testing;
                witnesses.extend(helpers);
            }
        }
        for witness in witnesses {
            probe(self.config.id, witness, cx);
        }
        if !due.is_empty() {
            cx.raise(Dir::Up, FailureEvent::Suspect(due));
        }
        self.schedule(cx);
    }

    fn probe_reported(&self, cx: &mut Cx<'_>) {
        for member in &self.reported {
            probe(self.config.id, *member, cx);
            cx.arm(PROBE_REPORTED, cx.now + self.config.timeout);
        }
    }

    /// Returns the time until which suspects with refused ports wait, so that members that crashed
    /// together are excluded in one view.
    ///
    /// If two neighbours crash, the first was the only member connected to the second. The refusal
    /// of the second then proves nothing, and it is verified for the full timeout.
    fn together_at(&self) -> Option<Time> {
        let is_unproven = |s: &&Suspect| {
            s.refused_at.is_none()
                && matches!(s.why, Evidence::NotListening | Evidence::ReportedByPeer)
        };
        self.suspects.values().filter(is_unproven).map(|s| s.deadline).min()
    }

    fn schedule(&self, cx: &mut Cx<'_>) {
        let together_at = self.together_at();
        match self.suspects.values().map(|s| s.expires_at(together_at).min(s.next_probe)).min() {
            Some(at) => cx.arm(CHECK, cx.now + at.since(cx.running_time())),
            None => cx.disarm(CHECK),
        }
    }

    /// Extends the timeout of a suspect that has responded to `by` but not to this member.
    fn extend_timeout(&mut self, member: Uuid, by: Uuid, cx: &mut Cx<'_>) {
        let (now, timeout) = (cx.running_time(), self.config.timeout);
        let Some(s) = self.suspects.get_mut(&member) else { return };
        self.indirect_responses += 1;
        cx.trace(|| Trace::SuspectSeenAlive { member, by });
        s.deadline = s.deadline.max((now + timeout).min(s.since + timeout * (1 + MAX_EXTENSIONS)));
        s.is_alive_elsewhere = true;
        let since = s.since;
        self.note_failed_link(member, by, since, cx);
        self.step_down_if_worst_connected(member, by, since, cx);
        self.schedule(cx);
    }

    fn receive(&mut self, src: Uuid, h: &VerifyHeader, cx: &mut Cx<'_>) {
        let Some(from) = h.from.as_ref().and_then(crate::wire::Address::uuid) else {
            return cx.drop_from_peer(DropReason::Malformed, Some(src));
        };
        self.extend_quarantine(src, cx);
        match h.kind {
            VerifyKind::AreYouDead => {
                let me = Some(cx.local().into());
                let header = VerifyHeader { kind: VerifyKind::IAmNotDead, from: me };
                cx.send_urgent(
                    WireMessage::unicast(from, Body::Empty)
                        .with_header(self.config.id, Header::Verify(header)),
                );
                if is_rgroups(src) {
                    cx.raise(Dir::Down, FailureEvent::ProbedBy(src));
                }
            }
            VerifyKind::IAmNotDead if from == src => {
                if !is_rgroups(src) {
                    cx.raise(Dir::Down, FailureEvent::ProbeAnswered(src));
                }
                self.on_round_trip();
                self.on_link_response(src, cx);
                self.on_failed_link_response(src, cx);
                self.clear(src, cx);
                self.notify_requesters(src, cx);
            }
            VerifyKind::IAmNotDead => cx.drop_from_peer(DropReason::Stale, Some(src)),
        }
    }
}

fn probe(id: ProtId, m: Uuid, cx: &mut Cx<'_>) {
    let header = VerifyHeader { kind: VerifyKind::AreYouDead, from: Some(cx.local().into()) };
    cx.send_urgent(WireMessage::unicast(m, Body::Empty).with_header(id, Header::Verify(header)));
}

impl Protocol for VerifySuspect2 {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests {
                up_with: Some(ProtId::VERIFY_SUSPECT2),
                events: true,
                deferrable_timers: true,
                ..Interests::default()
            },
            provides: &[Facility::Verification],
            needs_below: &[Facility::FailureDetection],
            needs_above: &[Facility::Membership],
            ..Spec::jgroups(self.config.id)
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.failed_links.clear();
        self.publish_standing(cx);
        self.suspects.clear();
        self.reported.clear();
        self.link_checks.clear();
        self.helper = IndirectProbes::default();
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        batch.retain(|m| {
            if let Some(extension) = m.headers.extension_of(ProtId::VERIFY_SUSPECT2) {
                self.receive_extension(src, extension, cx);
                return false;
            }
            match m.headers.get(self.config.id) {
                Some(Header::Verify(header)) => self.receive(src, header, cx),
                Some(_) => cx.drop_from_peer(DropReason::Malformed, Some(src)),
                None => return true,
            }
            false
        });
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Up, Event::Failure(FailureEvent::Suspect(list))) => {
                self.suspect(list, cx);
                return Flow::Stop;
            }
            (Dir::Up, Event::Failure(FailureEvent::Unsuspect(list))) => {
                for m in list {
                    self.suspects.remove(m);
                    self.on_link_response(*m, cx);
                }
                self.schedule(cx);
            }
            (Dir::Up, Event::Membership(MembershipEvent::MergeViews { views, announced })) => {
                return self.restrict_merge(views, announced, cx);
            }
            (Dir::Up, Event::Failure(FailureEvent::Probe(list))) => {
                list.iter().for_each(|m| probe(self.config.id, *m, cx));
                return Flow::Stop;
            }
            (Dir::Up, Event::Failure(FailureEvent::CheckLinks(list))) => {
                list.iter().for_each(|m| self.check_link(*m, cx));
                return Flow::Stop;
            }
            // Heartbeats do not reveal that only unicasts are lost, and a JGroups member that
            // receives nothing from this one does not act on that itself.
            (Dir::Down, Event::Ack(AckEvent::Unacknowledged(list))) => {
                list.iter().for_each(|m| self.check_link(*m, cx));
            }
            (Dir::Up, Event::Failure(FailureEvent::AllPortsRefused(m))) => {
                if let Some(s) = self.suspects.get_mut(m)
                    && s.doubt != Some(Doubt::AllConnectionsLost)
                {
                    s.refused_at.get_or_insert(cx.running_time());
                    self.schedule(cx);
                }
                return Flow::Stop;
            }
            (Dir::Up, Event::Failure(FailureEvent::ConnectionInconclusive(m))) => {
                self.doubt(*m, Doubt::Proxy);
                return Flow::Stop;
            }
            (Dir::Up, Event::Failure(FailureEvent::ConnectionLost(m))) => {
                self.on_connection_lost(*m, cx);
                self.doubt_if_isolated(cx);
                return Flow::Stop;
            }
            (Dir::Down, Event::Membership(MembershipEvent::View(v))) => {
                self.suspects.retain(|m, _| v.contains(*m));
                self.reported.retain(|m| v.contains(*m));
                self.recent_joins.update(v, cx);
                self.update_link_checks(v);
                self.update_failed_links(v, cx);
                self.helper.retain(|m| v.contains(m));
                self.schedule(cx);
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            EXPIRE_LINK_CHECKS => {
                cx.mark_if(Mark::LinkCheckExpired, || !self.link_checks.is_empty());
                self.link_checks.clear();
            }
            REPEAT_LINK_CHECKS => self.repeat_link_checks(cx),
            PROBE_REPORTED => self.probe_reported(cx),
            PROBE_QUARANTINED => self.probe_quarantined(cx),
            PROBE_FAILED_LINKS => self.probe_failed_links(cx),
            _ => self.check(cx),
        }
    }

    fn answer(&self, query: &Query<'_>, group: &crate::Group) -> Option<crate::Replied> {
        if let Query::QuarantinedUntil(member, reply) = query {
            return reply.send(self.quarantined.get(member)?.end());
        }
        let Query::ProbeHeader { needs_response: true, reply } = query else { return None };
        let header = VerifyHeader { kind: VerifyKind::AreYouDead, from: Some(group.local.into()) };
        reply.send((self.config.id, Header::Verify(header)))
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("num_suspects", self.suspects.len() as u64);
        out("num_verified", self.verified);
        out("num_cleared", self.cleared);
        out("num_vouched_for", self.indirect_responses);
        out("num_links_without_progress", self.links_without_progress);
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(!self.suspects.is_empty(), CHECK, "verification");
        check.only_members(self.suspects.keys(), "the suspects");
        check.only_members(&self.reported, "the reported suspects");
        check.timer(!self.reported.is_empty(), PROBE_REPORTED, "the reported suspects");
        check.only_members(self.link_checks.keys(), "the checked links");
        check.timer(!self.quarantined.is_empty(), PROBE_QUARANTINED, "the quarantines");
        check.timer(!self.failed_links.is_empty(), PROBE_FAILED_LINKS, "the failed links");
        check.require(self.failed_links.len() <= MAX_FAILED_LINKS, "the failed links are bounded");
        check.timer(!self.link_checks.is_empty(), REPEAT_LINK_CHECKS, "the link checks");
        check.require(
            !self.suspects.contains_key(&check.group().local),
            "a member does not suspect itself",
        );
        if check.is_at_rest() {
            check.empty(self.suspects.len(), "suspects");
            check.empty(self.reported.len(), "reported suspects");
            check.empty(self.link_checks.len(), "link checks");
            check.require(!check.group().has_failed_link, "no member stays out");
        }
    }
}
