//! Resolves the failure of the link between two members that both reach the coordinator.
//!
//! The coordinator sees nothing wrong in that case, but neither member can get credit or
//! acknowledgements from the other, which in time blocks the whole group. A member that receives
//! nothing from a peer, or waits for its credit, therefore probes it and then asks others to. If
//! the peer keeps responding to them, the member has one of the two removed from the view. A member
//! with several failed links goes first, because its removal resolves all of them. Rapid also removes the
//! member that most others cannot reach (Suresh et al., 2018).
//!
//! A broken TCP connection also starts a check. On a path with a small MTU, each new connection
//! carries small packets until the first large one stalls it. Such a check therefore ends only when
//! a padded probe is acknowledged. Padded probes to other members show at which end
//! the fault lies.

use super::indirect_probe::HELPERS;
use super::{EXPIRE_LINK_CHECKS, REPEAT_LINK_CHECKS, VerifySuspect2, probe};
use crate::stack::app::NetworkNotice;
use crate::types::capabilities::{is_rgroups, probes_indirectly};
use crate::wire::{Body, Extension, Message};
use crate::{
    AppEvent, Cx, Dir, DropReason, Evidence, FailureEvent, MembershipEvent, Query, Suspicion, Time,
    Trace, Uuid, ViewChange,
};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

/// The number of verification timeouts after which a member has the peer removed, and after which
/// it has itself removed. Both ends may see the failure, so the older one waits one timeout less
/// in the first case and one more in the second; then only one of them is removed.
const TIMEOUTS_TO_REMOVE: (u32, u32) = (5, 7);
/// The number of timeouts after which a member with several failed links has itself removed. It waits one
/// more if it is older than the peer, in case both have several.
const TIMEOUTS_WITH_SEVERAL_LINKS: u32 = 4;
/// The number of timeouts after which the helpers get padded probes. If the fault is local, these stall
/// the connections on which this member answers the peer's indirect probes.
const TIMEOUTS_TO_LOCATE: u32 = 2;

/// A check that has not been continued for this long is dropped. It exceeds the heartbeat
/// interval of JGroups' stack files.
const CHECK_EXPIRY: Duration = Duration::from_secs(15);

/// The interval at which the peer of a check is probed.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The payload of a padded probe. It fills a packet even with jumbo frames.
static PADDING: [u8; 9_216] = [0; 9_216];

/// What has happened to the transport's connection during a check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Connection {
    /// It has not broken, or the transport has no connections.
    #[default]
    Intact,
    Broken,
    /// It broke, and a new one has carried small packets.
    Replaced,
    /// In addition, another member has acknowledged a padded probe, so the fault is not local.
    FaultyAtPeer,
}

/// A peer that does not respond to this member.
#[derive(Debug, Default)]
pub(super) struct LinkCheck {
    /// When the check began, in running time.
    since: Time,
    /// When the peer was last probed, in running time.
    probed_at: Time,
    /// When another member first reported that the peer responds to it, in running time.
    alive_since: Option<Time>,
    /// This member's last multicast sequence number when the check began.
    last_seqno: Option<i64>,
    /// The end that is a [newcomer](super::recent_joins), if either is.
    newcomer: Option<Uuid>,
    /// The member whose removal this member has requested.
    removed: Option<Uuid>,
    connection: Connection,
}

impl LinkCheck {
    pub(super) fn needs_padded_probe(&self) -> bool {
        self.connection != Connection::Intact
    }

    /// Returns whether the transport's connection has broken, and no new one has carried a response during
    /// this check.
    pub(super) fn is_broken(&self) -> bool {
        self.connection == Connection::Broken
    }
}

/// Returns the member that installs a view without `member`: the coordinator, or its successor.
fn remover_of(member: Uuid, cx: &Cx<'_>) -> Option<Uuid> {
    cx.group().members().iter().copied().find(|m| *m != member)
}

pub(super) fn send_padded_probe(to: Uuid, cx: &mut Cx<'_>) {
    let mut probe = Message::of_extension(to, Extension::PaddedProbe);
    probe.body = Body::bytes(&PADDING[..]);
    cx.send_urgent(probe);
}

fn last_seqno(cx: &Cx<'_>) -> Option<i64> {
    let (of, multicast) = (cx.local(), true);
    cx.ask_above(|reply| Query::DeliveredUpTo { of, multicast, reply })
}

impl VerifySuspect2 {
    /// Probes `peer`, and also has it probed by others if it did not answer the previous probe.
    pub(super) fn check_link(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        if peer == cx.local() || !cx.is_member(peer) {
            return;
        }
        probe(self.config.id, peer, cx);
        let now = cx.running_time();
        self.link_checks.retain(|_, check| now.since(check.probed_at) < CHECK_EXPIRY);
        cx.arm(EXPIRE_LINK_CHECKS, cx.now + CHECK_EXPIRY);
        cx.arm_if_idle(REPEAT_LINK_CHECKS, cx.now + REPEAT_INTERVAL);
        match self.link_checks.get_mut(&peer) {
            Some(check) => {
                check.probed_at = now;
                let locates_fault = check.connection == Connection::Replaced
                    && now.since(check.since) >= self.config.timeout * TIMEOUTS_TO_LOCATE;
                // Further probes keep a lossy link from being taken for a failed one.
                (1..self.config.num_msgs).for_each(|_| probe(self.config.id, peer, cx));
                for helper in self.probe_indirectly(peer, cx) {
                    // A helper's own check must keep the start of each connection for small packets.
                    if locates_fault && !self.link_checks.contains_key(&helper) {
                        send_padded_probe(helper, cx);
                    }
                }
            }
            None => {
                let check = LinkCheck {
                    since: now,
                    probed_at: now,
                    last_seqno: last_seqno(cx),
                    newcomer: self.recent_joins.newcomer_of_link(peer, cx),
                    ..LinkCheck::default()
                };
                self.link_checks.insert(peer, check);
            }
        }
    }

    pub(super) fn on_connection_lost(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        if !probes_indirectly(peer) {
            return;
        }
        if self.link_checks.get(&peer).is_some_and(LinkCheck::needs_padded_probe) {
            return self.leave_if_all_paths_stall(peer, cx);
        }
        self.check_link(peer, cx);
        if let Some(check) = self.link_checks.get_mut(&peer) {
            check.connection = Connection::Broken;
        }
    }

    pub(super) fn repeat_link_checks(&mut self, cx: &mut Cx<'_>) {
        // A link can recover while nothing continues its check, and only a response ends the check.
        for (peer, _) in self.link_checks.iter().filter(|(_, check)| !check.needs_padded_probe()) {
            probe(self.config.id, *peer, cx);
        }
        if !self.link_checks.is_empty() {
            cx.arm(REPEAT_LINK_CHECKS, cx.now + REPEAT_INTERVAL);
        }
        let broken = self.link_checks.iter().filter(|(_, check)| check.needs_padded_probe());
        for peer in broken.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            self.leave_if_all_paths_stall(peer, cx);
            // Reports about a faulty peer end once its connections to the helpers stall too.
            let earlier = self.link_checks.get(&peer).and_then(|check| check.removed);
            if earlier.or_else(|| self.choose_removal(peer, cx)) == Some(peer) {
                self.request_removal(peer, peer, peer, cx);
            }
            self.check_link(peer, cx);
        }
    }

    /// Has this member removed if its connections to the helpers stall too. No report of theirs can
    /// then arrive, and only the first packet of a new connection reaches `peer`.
    fn leave_if_all_paths_stall(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        let is_stalled = |check: &LinkCheck| {
            check.connection == Connection::Replaced
                && cx.running_time().since(check.since)
                    >= self.config.timeout * TIMEOUTS_TO_REMOVE.0
        };
        let needed = cx.group().members().len().saturating_sub(1).clamp(2, HELPERS + 1);
        if self.link_checks.get(&peer).is_some_and(is_stalled)
            && self.link_checks.values().filter(|check| is_stalled(check)).count() >= needed
        {
            self.request_removal(cx.local(), peer, peer, cx);
        }
    }

    /// Handles a sign of life from `peer`, which may have been a small packet.
    pub(super) fn on_link_response(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        let Some(check) = self.link_checks.get_mut(&peer) else { return };
        if check.needs_padded_probe() {
            if check.connection == Connection::Broken {
                check.connection = Connection::Replaced;
            }
            send_padded_probe(peer, cx);
        } else {
            self.link_checks.remove(&peer);
        }
    }

    pub(super) fn on_padded_probe_acknowledged(&mut self, by: Uuid) {
        self.link_checks.remove(&by);
        for check in self.link_checks.values_mut().filter(|c| c.connection == Connection::Replaced)
        {
            check.connection = Connection::FaultyAtPeer;
        }
        if let Some(quarantine) = self.quarantined.get_mut(&by) {
            quarantine.on_padded_probe_acknowledged();
        }
    }

    /// Handles the report that `peer` has responded to `witness`.
    pub(super) fn on_alive_elsewhere(&mut self, peer: Uuid, witness: Uuid, cx: &mut Cx<'_>) {
        let Some(check) = self.link_checks.get_mut(&peer) else { return };
        check.alive_since.get_or_insert(cx.running_time());
        let (earlier, since) = (check.removed, check.since);
        self.note_failed_link(peer, witness, since, cx);
        if let Some(removed) = earlier.or_else(|| self.choose_removal(peer, cx)) {
            self.request_removal(removed, peer, witness, cx);
        }
    }

    /// Has this member removed if it is the coordinator, and would otherwise exclude several members that
    /// are alive. `peer` is one of them, and has been suspected since `since`.
    pub(super) fn step_down_if_worst_connected(
        &mut self,
        peer: Uuid,
        witness: Uuid,
        since: Time,
        cx: &mut Cx<'_>,
    ) {
        let local = cx.local();
        let wait = self.config.timeout * (TIMEOUTS_WITH_SEVERAL_LINKS + 1);
        let steps_down = cx.group().is_coordinator()
            && remover_of(local, cx).is_some_and(is_rgroups)
            && self.suspects.values().filter(|s| s.is_alive_elsewhere).count() > 1
            && cx.running_time().since(since) >= wait;
        if !steps_down {
            return;
        }
        let view = cx.group().view.as_ref().map(|view| view.id);
        if core::mem::replace(&mut self.stepped_down_in, view) != view {
            let notice = NetworkNotice::LinkFailed { member: peer, removed: local };
            cx.notify_app(AppEvent::Network(notice));
        }
        cx.send_down(Message::of_extension(witness, Extension::RemoveMember(local)));
    }

    /// Requests the removal of one end of the link to `peer`. If this member cannot reach the member that
    /// must act, the request goes to `relay`.
    fn request_removal(&mut self, removed: Uuid, peer: Uuid, relay: Uuid, cx: &mut Cx<'_>) {
        let Some(check) = self.link_checks.get_mut(&peer) else { return };
        let (earlier, connection) = (check.removed.replace(removed), check.connection);
        if earlier.is_none() {
            let notice = if matches!(connection, Connection::Replaced | Connection::FaultyAtPeer) {
                self.links_without_progress += 1;
                NetworkNotice::LinkWithoutProgress { member: peer, removed }
            } else {
                NetworkNotice::LinkFailed { member: peer, removed }
            };
            cx.notify_app(AppEvent::Network(notice));
        }
        // The request is unreliable, so that it cannot arrive after the link has recovered. The
        // next report repeats it.
        match remover_of(removed, cx) {
            Some(coordinator) if is_rgroups(coordinator) => {
                let is_unreachable = coordinator == peer
                    || removed == cx.local()
                        && self
                            .link_checks
                            .get(&coordinator)
                            .is_some_and(|c| c.alive_since.is_some());
                let to = if is_unreachable { relay } else { coordinator };
                cx.send_down(Message::of_extension(to, Extension::RemoveMember(removed)));
            }
            _ if earlier.is_none() => cx.raise(Dir::Up, MembershipEvent::Exclude([removed].into())),
            _ => {}
        }
    }

    /// Returns the member to remove, `peer` or this member, once the link has failed for long
    /// enough.
    fn choose_removal(&self, peer: Uuid, cx: &Cx<'_>) -> Option<Uuid> {
        let check = self.link_checks.get(&peer)?;
        let is_sending = check.last_seqno != last_seqno(cx)
            || cx.group().calls_pending
            || cx.ask_above(|reply| Query::Unsent(reply)).is_some();
        // A JGroups coordinator accepts a leave request only from the leaving member.
        let can_remove_peer = remover_of(peer, cx).is_some_and(is_rgroups);
        let is_older = u32::from(cx.group().rank(cx.local()) < cx.group().rank(peer));
        let (early, late) = (TIMEOUTS_TO_REMOVE.0 - is_older, TIMEOUTS_TO_REMOVE.1 + is_older);
        let is_preferred = match check.newcomer {
            Some(newcomer) => newcomer == peer,
            // A sender stays, so that the others keep receiving its messages.
            None => is_sending,
        };
        let stays = is_preferred && cx.group().coordinator() != Some(peer);
        let (removed, timeouts) = match check.connection {
            Connection::FaultyAtPeer if can_remove_peer => {
                (peer, if is_sending { early } else { late })
            }
            Connection::Replaced => (cx.local(), late),
            _ if self.count_failed_links(cx) > 1 => {
                (cx.local(), TIMEOUTS_WITH_SEVERAL_LINKS + is_older)
            }
            _ if cx.group().is_coordinator() || stays && can_remove_peer => (peer, early),
            _ => (cx.local(), late),
        };
        let failed_for = cx.running_time().since(check.alive_since?);
        (failed_for >= self.config.timeout * timeouts).then_some(removed)
    }

    /// Returns the number of this member's failed links. Those to the newcomers of one host count as
    /// one, so that concurrent commands on that host do not make this member the worst connected.
    fn count_failed_links(&self, cx: &Cx<'_>) -> usize {
        let mut lasting_peers = 0;
        let mut hosts_of_newcomers = BTreeSet::new();
        for (&peer, check) in self.link_checks.iter().filter(|(_, c)| c.alive_since.is_some()) {
            if check.newcomer == Some(peer) {
                hosts_of_newcomers.insert(cx.address_of(peer).map(|address| address.ip()));
            } else {
                lasting_peers += 1;
            }
        }
        lasting_peers + hosts_of_newcomers.len()
    }

    /// Drops the checks of departed members. A merge restarts those that are undecided, because the
    /// merge's own multicasts would make this member look like a sender.
    pub(super) fn update_link_checks(&mut self, view: &ViewChange) {
        self.link_checks
            .retain(|m, c| view.contains(*m) && (c.removed.is_some() || view.reunited.is_empty()));
    }

    /// Handles the notice of `by` that it has put `member` in quarantine.
    pub(super) fn on_quarantined(&mut self, member: Uuid, by: Uuid, cx: &mut Cx<'_>) {
        if remover_of(member, cx) != Some(by) {
            return cx.drop_from_peer(DropReason::Stale, Some(by));
        }
        self.adopt_quarantine(member, cx);
    }

    /// Handles the request of `by` to remove `member`. That needs no verification, because `member`
    /// is known to be alive.
    pub(super) fn on_removal_request(&mut self, member: Uuid, by: Uuid, cx: &mut Cx<'_>) {
        // The requester cannot reach the member that must act.
        let remover = remover_of(member, cx).filter(|m| *m != cx.local() && is_rgroups(*m));
        if let Some(remover) = remover.filter(|_| member == by) {
            return cx.send_down(Message::of_extension(remover, Extension::RemoveMember(member)));
        }
        let is_removed = |m| cx.group().is_being_removed(m);
        let is_current = cx.is_member(member) && !is_removed(member) && !is_removed(by);
        if remover_of(member, cx) != Some(cx.local()) || !is_current {
            return cx.drop_from_peer(DropReason::Stale, Some(by));
        }
        self.quarantine(member, by, cx);
        let why = Evidence::LinkFailed;
        cx.trace(|| Trace::Suspected { member, by, why });
        cx.raise(Dir::Up, FailureEvent::Suspect([Suspicion { member, by, why }].into()));
    }
}
