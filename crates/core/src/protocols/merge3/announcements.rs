//! Decides who receives this member's view id, and when (docs/internals/discovery.md).

use super::{Merge3, PROBE, SEARCH, message, own_info};
use crate::types::capabilities::is_rgroups;
use crate::wire::{Body, Hints};
use crate::{Cx, Dir, DiscoveryEvent, Found, Purpose, Query, Uuid, ViewId};
use alloc::vec::Vec;
use core::time::Duration;

/// The number of members that act for a larger group, and of recipients of a unicast announcement.
const FANOUT: usize = 8;
/// The most lost members that one round probes by unicast. This bounds the traffic that crashes leave.
const PROBES_PER_ROUND: usize = 4;
/// Minimum and maximum interval between the coordinator's probes of lost members.
const PROBE_INTERVAL: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(5));
/// The first and the longest interval between the searches of a group that others may not find.
const SEARCH_INTERVAL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(4));

/// Returns true for the coordinator, and for [`FANOUT`] random other members on average.
fn acts_for_group(cx: &mut Cx<'_>) -> bool {
    let others = cx.group().members().len().saturating_sub(1);
    others <= FANOUT || cx.group().is_coordinator() || cx.rng().below(others as u64) < FANOUT as u64
}

impl Merge3 {
    /// Announces the view id by multicast, or to the non-members that discovery finds.
    #[cold]
    pub(super) fn announce(&mut self, cx: &mut Cx<'_>) {
        if cx.group().view.is_none() || cx.group().avoids_merges() {
            return;
        }
        if self.config.multicast {
            self.announced += 1;
            let mut m = message(None, own_info(cx), Body::Empty);
            m.hints |= Hints::DONT_LOOPBACK;
            cx.send_down(m);
        } else {
            let purpose = Purpose::Merge;
            cx.raise(Dir::Down, DiscoveryEvent::FindMembers { purpose, wanted: None });
        }
    }

    pub(super) fn announce_periodically(&mut self, cx: &mut Cx<'_>) {
        let Some(rank) = cx.group().rank(cx.local()) else { return };
        let acts = acts_for_group(cx);
        if acts {
            self.announce(cx);
        }
        if self.config.multicast {
            return;
        }
        // The recipients are fixed, so that an idle member needs few connections.
        let (older, younger) = cx.group().members().split_at(rank);
        let successors: Vec<Uuid> =
            younger[1..].iter().chain(older).take(FANOUT).copied().collect();
        for member in successors {
            self.send_info(member, cx);
        }
        // The coordinator may have joined after these members were lost.
        if acts && rank > 0 {
            self.probe_lost_members(cx);
        }
    }

    /// Announces a joined or merged view, whose members may lack this member's address.
    pub(super) fn announce_new_view(&mut self, cx: &mut Cx<'_>) {
        if self.config.multicast || acts_for_group(cx) {
            self.announce(cx);
        }
        let Some(view) = cx.group().view.clone().filter(|_| !self.config.multicast) else { return };
        // JGroups members may not pass addresses on.
        if !view.members.iter().copied().all(is_rgroups) {
            for member in view.members.iter() {
                self.send_info(*member, cx);
            }
        }
    }

    /// Announces the view id to the members that discovery has found or was referred to.
    pub(super) fn announce_to(&mut self, found: &[Found], cx: &mut Cx<'_>) {
        let Some(own) = cx.group().view.as_ref().map(|view| view.id) else { return };
        for f in found.iter().filter(|f| f.server && f.physical.is_some()) {
            let is_known = if f.first_hand {
                cx.is_member(f.member)
            } else {
                self.reports.get(&f.member).is_some_and(|id| *id != own)
            };
            if !is_known {
                self.send_info(f.member, cx);
            }
        }
    }

    pub(super) fn send_info(&mut self, to: Uuid, cx: &mut Cx<'_>) {
        if to != cx.local() && !cx.group().avoids_merges() {
            self.announced += 1;
            cx.send_down(message(Some(to.into()), own_info(cx), Body::Empty));
        }
    }

    /// Replies to a multicast announcement of a differing view.
    pub(super) fn reply_to_multicast(&mut self, src: Uuid, is_behind: bool, cx: &mut Cx<'_>) {
        self.storm.record(cx.now);
        if self.is_suppressed(cx) {
            if cx.group().is_coordinator() && self.lowest_coordinator() == Some(src) {
                self.send_info(src, cx);
            }
        } else if self.may_reply(cx.now) && (is_behind || acts_for_group(cx)) {
            self.announce(cx);
        }
    }

    fn lowest_coordinator(&self) -> Option<Uuid> {
        self.reports.iter().find(|(m, id)| id.creator == **m).map(|(m, _)| *m)
    }

    /// Returns whether a [storm](crate::protocols::storm) leaves multicasts to the prospective merge
    /// leader. The other coordinators reply to it by unicast.
    pub(super) fn is_suppressed(&self, cx: &Cx<'_>) -> bool {
        self.storm.is_active(cx.now)
            && (!cx.group().is_coordinator()
                || self.lowest_coordinator().is_some_and(|lowest| lowest < cx.local()))
    }

    /// Passes on that `src` has the differing view `id`, so that the prospective merge leader learns
    /// of every partition. A member tells its coordinator, and a coordinator the lowest that it knows.
    pub(super) fn refer_to_leader(&self, src: Uuid, id: ViewId, cx: &mut Cx<'_>) {
        let Some(coordinator) = cx.group().coordinator() else { return };
        if coordinator != cx.local() {
            return introduce(coordinator, src, cx);
        }
        let reports = self.reports.iter().filter(|(m, id)| id.creator == **m);
        let coordinators: Vec<Uuid> = reports.map(|(m, _)| *m).collect();
        match coordinators[..] {
            [leader, ..] if coordinator < leader || id.creator != src => {}
            [leader, ref others @ ..] if leader == src => {
                for other in others.iter().take(self.config.max_participants_in_merge as usize) {
                    introduce(leader, *other, cx);
                }
            }
            [leader, ..] => introduce(leader, src, cx),
            [] => {}
        }
    }

    /// Announces the view id to the lost members whose probe is due. A multicast reaches all of them at
    /// once, but does not replace the unicasts, because IP multicast can fail on its own.
    pub(super) fn probe_lost_members(&mut self, cx: &mut Cx<'_>) {
        let due = self.probe.take_due(cx.now, PROBES_PER_ROUND);
        if self.config.multicast && !due.is_empty() {
            self.announce(cx);
        }
        for (member, address) in due {
            if let Some(at) = cx.address_of(member).or(address) {
                cx.learn(member, None, Some(at));
                self.send_info(member, cx);
            }
        }
    }

    pub(super) fn schedule_probe(&self, cx: &mut Cx<'_>) {
        let Some(due) = self.probe.next_due().filter(|_| cx.group().is_coordinator()) else {
            return cx.disarm(PROBE);
        };
        let pause = cx.rng().duration(PROBE_INTERVAL.0, PROBE_INTERVAL.1);
        let at = due.max(cx.now + pause);
        cx.arm_by(PROBE, at);
    }

    /// Schedules the coordinator's next search for other groups, if it is alone or if no joiner can
    /// find its group.
    pub(super) fn schedule_search(&mut self, cx: &mut Cx<'_>) {
        let is_hidden = || {
            let replies = cx.ask_all_below(|reply| Query::IsDiscoverable(reply));
            !replies.is_empty() && !replies.contains(&true)
        };
        let searches =
            cx.group().is_coordinator() && (cx.group().members().len() == 1 || is_hidden());
        if !searches {
            self.search_interval = Duration::ZERO;
            cx.disarm(SEARCH);
        } else if cx.armed(SEARCH).is_none() {
            self.search_interval =
                (self.search_interval * 9 / 8).clamp(SEARCH_INTERVAL.0, SEARCH_INTERVAL.1);
            cx.arm(SEARCH, cx.now + self.search_interval);
        }
    }
}

/// Makes one of two members announce its view to the other, which replies.
fn introduce(first: Uuid, second: Uuid, cx: &mut Cx<'_>) {
    let (to, member) = if is_rgroups(first) { (first, second) } else { (second, first) };
    if to != member && is_rgroups(to) {
        cx.raise(Dir::Down, DiscoveryEvent::Refer { to, member });
    }
}
