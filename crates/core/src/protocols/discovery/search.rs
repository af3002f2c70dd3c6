//! A joiner's search for a coordinator or, failing that, for the joiner with the lowest UUID, which
//! founds the group (docs/internals/discovery.md).
//!
//! Without multicast, the search asks [`SAMPLE_SIZE`] [seeds](super::seeds) per tick, and another one
//! for each that refuses the connection. A response may contain a *hint*: the coordinator, or the
//! lowest joiner that the responder knows. The search asks that member directly. During a
//! [storm](crate::protocols::storm), a search that would multicast follows hints too.

use super::messages::Recipient;
use super::seeds::SAMPLE_SIZE;
use super::{Discovery, JOIN_RETRY, JOIN_TIMEOUT, MAX_FOUND, Role, Source};
use crate::stack::query::SearchStatus;
use crate::types::capabilities::{is_observer, is_rgroups};
use crate::{Cx, Dir, DiscoveryEvent, Duration, Found, Purpose, Time, Uuid, VecMap};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::net::SocketAddr;

/// Number of ticks in `join_wait`. Even at 20% packet loss, one of eight round trips almost always
/// succeeds, so the joiner does not form a second group beside an existing one.
const TICKS: u32 = 8;

/// The longest that handshakes with seeds can prolong a search, as a multiple of `join_wait`. A paused
/// process, or a proxy in front of a dead one, accepts a connection and never completes its handshake.
const MAX_HANDSHAKE_WAITS: u32 = 5;

/// Maximum number of hints that are followed per tick, and of joiners that are kept for hints.
pub(super) const MAX_HINTS: usize = 4;

/// A running search.
#[derive(Debug, Default)]
pub(super) struct Search {
    started: Time,
    /// The members searched for, or `None` for all.
    wanted: Option<Vec<Uuid>>,
    found: VecMap<Uuid, Found>,
    /// During a storm, the coordinator that the previous search found.
    coordinator: Option<Uuid>,
    /// Whether a response has arrived. Requests from other members do not count.
    responded: bool,
    /// The seeds that were not asked yet, in order of preference.
    unasked: VecDeque<SocketAddr>,
    /// The other seeds, the least recently asked first.
    asked: VecDeque<SocketAddr>,
    /// The asked seeds that have not refused the connection.
    awaited: BTreeSet<SocketAddr>,
    /// The members that were asked directly in this tick.
    followed: BTreeSet<Uuid>,
    /// Whether the search lasts longer than `join_wait`.
    is_extended: bool,
}

impl Search {
    /// Returns whether `local` would found a group if the search ended now.
    fn would_found(&self, local: Uuid) -> bool {
        !self.found.values().any(|found| found.server || found.member < local)
    }
}

impl Discovery {
    pub(super) fn start_search(&mut self, wanted: Option<Vec<Uuid>>, cx: &mut Cx<'_>) {
        let unasked = self.seeds.by_preference(cx.rng()).into();
        self.search = Some(Search { started: cx.now, wanted, unasked, ..Search::default() });
        let has_recipients = self.multicasts() || self.seeds.len() > 0;
        if has_recipients || self.awaits_lookup() {
            cx.arm(JOIN_TIMEOUT, cx.now + self.common.join_wait);
        } else {
            cx.arm(JOIN_TIMEOUT, cx.now);
        }
        if self.storm.is_active(cx.now) {
            self.resume_in_storm(cx);
        }
        self.search_tick(cx);
        // The seed that led to this coordinator may be gone.
        if let Some(coordinator) = self.found_coordinator.take() {
            self.follow_hint(coordinator, cx);
        }
    }

    /// Carries the known coordinator and joiners over to a new search. They may be too busy to respond
    /// in time, which must not make this member found a group.
    fn resume_in_storm(&mut self, cx: &Cx<'_>) {
        let Some(search) = &mut self.search else { return };
        search.coordinator = self.found_coordinator;
        for &member in self.joiners.keys() {
            let physical = cx.address_of(member);
            let found =
                Found { member, physical, server: false, coordinator: false, first_hand: true };
            search.found.insert(member, found);
        }
    }

    /// Returns whether enough joiners with lower UUIDs respond to the multicast of `requester`.
    pub(super) fn leaves_response_to_others(&self, requester: Uuid, cx: &Cx<'_>) -> bool {
        let lower = self.recent_joiners(cx).filter(|m| *m < cx.local());
        is_rgroups(requester) && self.storm.is_active(cx.now) && lower.count() == MAX_HINTS
    }

    /// Sends the requests of one tick.
    pub(super) fn search_tick(&mut self, cx: &mut Cx<'_>) {
        let multicasts = self.multicasts();
        let founder = self.recent_joiners(cx).next().filter(|m| *m < cx.local());
        self.await_handshakes(cx);
        if multicasts && !self.requests_reach_all() {
            self.ask_silent_coordinators(cx);
        }
        let Some(search) = &mut self.search else { return };
        // The response of a higher joiner says nothing about those that have missed the request. Unauthenticated
        // requests reveal no joiner, so one that starts later must be asked.
        let is_answered = search.responded && !search.would_found(cx.local());
        if multicasts && is_answered && !cx.group().has_untrusted_sockets {
            return;
        }
        cx.arm(JOIN_RETRY, cx.now + self.common.join_wait / TICKS);
        let wanted = search.wanted.clone();
        if multicasts {
            let contact = search.coordinator.or(founder).filter(|_| self.storm.is_active(cx.now));
            let to = contact.map_or(Recipient::All, Recipient::Member);
            return self.request(to, wanted.as_deref(), true, cx);
        }
        // Only the prospective founder must rule out a group at every seed.
        let advances = founder.is_none() || search.asked.len() < SAMPLE_SIZE;
        let new = if advances { search.unasked.len().min(SAMPLE_SIZE) } else { 0 };
        let repeated: Vec<_> = search.asked.iter().copied().take(SAMPLE_SIZE - new).collect();
        search.asked.rotate_left(repeated.len());
        search.followed.clear();
        for at in repeated {
            self.request(Recipient::Seed(at), wanted.as_deref(), true, cx);
        }
        self.ask_further_seeds(new, cx);
        if let Some(founder) = founder {
            self.follow_hint(founder, cx);
        }
    }

    /// Asks the coordinators that other members have named, and that have not responded to the multicast.
    fn ask_silent_coordinators(&mut self, cx: &mut Cx<'_>) {
        let Some(search) = &self.search else { return };
        let hinted = search.found.values().filter(|found| found.server && !found.first_hand);
        let silent: Vec<Uuid> = hinted.map(|found| found.member).take(MAX_HINTS).collect();
        let wanted = search.wanted.clone();
        for member in silent {
            self.request(Recipient::Member(member), wanted.as_deref(), true, cx);
            cx.arm(JOIN_RETRY, cx.now + self.common.join_wait / TICKS);
        }
    }

    /// Asks up to `count` seeds for the first time. A primary seed gets half of `join_wait` to
    /// respond, even if that extends the search.
    fn ask_further_seeds(&mut self, count: usize, cx: &mut Cx<'_>) {
        for _ in 0..count {
            let Some(search) = &mut self.search else { return };
            let Some(at) = search.unasked.pop_front() else { return };
            search.asked.push_back(at);
            search.awaited.insert(at);
            let until = cx.now + self.common.join_wait / 2;
            if self.seeds.is_primary(at) && cx.armed(JOIN_TIMEOUT) < Some(until) {
                search.is_extended = true;
                cx.arm(JOIN_TIMEOUT, until);
            }
            let wanted = search.wanted.clone();
            self.request(Recipient::Seed(at), wanted.as_deref(), true, cx);
        }
    }

    /// Extends the search while a connection to a seed is in its TLS handshake, because that seed has not
    /// seen the request yet. Returns whether the search lasts beyond this instant for that reason.
    fn await_handshakes(&mut self, cx: &mut Cx<'_>) -> bool {
        let Some(search) = &mut self.search else { return false };
        let limit = search.started + self.common.join_wait * MAX_HANDSHAKE_WAITS;
        if cx.now >= limit || !cx.handshakes().iter().any(|at| self.seeds.contains(*at)) {
            return false;
        }
        let until = limit.min(cx.now + self.common.join_wait / 2);
        if cx.armed(JOIN_TIMEOUT) < Some(until) {
            search.is_extended = true;
            cx.arm(JOIN_TIMEOUT, until);
        }
        true
    }

    fn follow_hint(&mut self, member: Uuid, cx: &mut Cx<'_>) {
        if (!self.multicasts() || self.storm.is_active(cx.now))
            && let Some(search) = &mut self.search
            && search.followed.len() < MAX_HINTS
            && search.followed.insert(member)
        {
            let wanted = search.wanted.clone();
            self.request(Recipient::Member(member), wanted.as_deref(), true, cx);
        }
    }

    /// Continues the search with the seeds that a lookup has returned.
    pub(super) fn search_updated_seeds(&mut self, cx: &mut Cx<'_>) {
        let Some(search) = &mut self.search else { return };
        search.asked.retain(|at| self.seeds.contains(*at));
        search.awaited.retain(|at| self.seeds.contains(*at));
        let asked: BTreeSet<SocketAddr> = search.asked.iter().copied().collect();
        search.unasked = self.seeds.by_preference(cx.rng()).into();
        search.unasked.retain(|at| !asked.contains(at));
        let free = SAMPLE_SIZE.saturating_sub(search.awaited.len());
        self.ask_further_seeds(free, cx);
        self.end_search_if_all_refused(cx);
    }

    /// Handles a refused connection to `at`, or with `None` a hub without other members.
    pub(super) fn on_refused(&mut self, at: Option<SocketAddr>, cx: &mut Cx<'_>) {
        let multicasts = self.multicasts();
        let Some(search) = &mut self.search else { return };
        if at.map_or(multicasts, |at| search.awaited.remove(&at)) {
            self.ask_further_seeds(1, cx);
            self.end_search_if_all_refused(cx);
        }
    }

    /// Ends the search early if no response is possible.
    fn end_search_if_all_refused(&mut self, cx: &mut Cx<'_>) {
        let Some(search) = &self.search else { return };
        let all_refused = search.awaited.is_empty() && search.followed.is_empty();
        if all_refused && search.found.is_empty() && !self.awaits_lookup() {
            self.end_search(cx);
        }
    }

    fn awaits_lookup(&self) -> bool {
        self.lookups.as_ref().is_some_and(|lookups| lookups.is_running() || !lookups.has_result())
    }

    /// Ends the search. During a storm, one that has found no group first asks again, because the
    /// messages of a lower joiner may be delayed.
    pub(super) fn on_search_timeout(&mut self, cx: &mut Cx<'_>) {
        if self.await_handshakes(cx) {
            return;
        }
        if self.storm.is_active(cx.now)
            && let Some(search) = self.search.as_mut().filter(|search| !search.is_extended)
            && search.found.values().all(|found| !found.server)
        {
            search.is_extended = true;
            search.responded = false;
            cx.arm(JOIN_TIMEOUT, cx.now + self.common.join_wait * 2);
            self.search_tick(cx);
        } else {
            self.end_search(cx);
        }
    }

    /// Ends the search and reports the members found, once.
    pub(super) fn end_search(&mut self, cx: &mut Cx<'_>) {
        cx.disarm(JOIN_TIMEOUT);
        cx.disarm(JOIN_RETRY);
        if let Some(search) = self.search.take() {
            let members = search.found.into_values().collect();
            cx.raise(Dir::Up, DiscoveryEvent::Found { purpose: Purpose::Join, members });
        }
    }

    pub(super) fn search_status(&self) -> SearchStatus {
        if self.lookups.as_ref().is_some_and(|lookups| !lookups.has_result()) {
            SearchStatus::SourceUnread
        } else {
            SearchStatus::Conclusive
        }
    }

    /// Adds a member to the result of the search, if one is running.
    pub(super) fn note_found(&mut self, found: Found, source: Source, cx: &mut Cx<'_>) {
        let member = found.member;
        if source == Source::UnauthenticatedRequest {
            return;
        }
        if source == Source::OtherRequest {
            // A group without seeds can be found only through its own search for them.
            if is_rgroups(member) {
                self.follow_hint(member, cx);
            }
            return;
        }
        if self.role == Role::Client && found.first_hand && !found.server && is_rgroups(member) {
            let lifetime = self.joiner_lifetime(cx);
            self.joiners.retain(|_, heard| cx.now.since(*heard) < lifetime);
            self.joiners.insert(member, cx.now);
            if self.joiners.len() > MAX_HINTS {
                self.joiners.pop_last();
            }
        }
        let Some(search) = &mut self.search else { return };
        if search.found.len() >= MAX_FOUND && !found.coordinator {
            return;
        }
        if source == Source::JoinRequest {
            // A request does not state the role of its sender, so it never replaces a response.
            search.found.entry(member).or_insert(found);
            return;
        }
        if search.wanted.as_ref().is_some_and(|wanted| !wanted.contains(&member)) {
            return;
        }
        search.responded = true;
        let is_known = search.found.get(&member).is_some_and(|f| f.first_hand && f.server);
        if found.first_hand || found.coordinator || !is_known {
            search.found.insert(member, found.clone());
        }
        if found.coordinator {
            self.found_coordinator = Some(member);
        }
        if found.coordinator && self.common.break_on_coord_rsp {
            self.end_search(cx);
        } else if !found.first_hand && found.physical.is_some() {
            self.follow_hint(member, cx);
        }
    }

    /// Returns for how long a silent joiner is remembered. Most are silent during a storm.
    fn joiner_lifetime(&self, cx: &Cx<'_>) -> Duration {
        self.common.join_wait * if self.storm.is_active(cx.now) { 5 } else { 1 }
    }

    /// Returns the lowest joiners that this member has recently heard from, in order.
    fn recent_joiners(&self, cx: &Cx<'_>) -> impl Iterator<Item = Uuid> {
        let is_recent = |heard| cx.now.since(heard) < self.joiner_lifetime(cx);
        self.joiners.iter().filter(move |(_, heard)| is_recent(**heard)).map(|(m, _)| *m)
    }

    /// Returns the member that `joiner` should ask next, which may not be among its seeds.
    pub(super) fn hint_for(&self, joiner: Uuid, cx: &Cx<'_>) -> Option<Uuid> {
        if !is_rgroups(joiner) || is_observer(joiner) {
            return None;
        }
        let coordinator = cx.group().coordinator().or(self.found_coordinator);
        let hint = coordinator.or_else(|| self.recent_joiners(cx).find(|m| *m != joiner));
        hint.filter(|m| *m != cx.local())
    }
}
