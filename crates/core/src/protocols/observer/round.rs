//! One round of an observer: the requests and responses that serve one [`Observe`] operation.
//!
//! All messages are unreliable, so a round repeats its unanswered requests at every tick. Each
//! coordinator is asked for its view. Another member is asked only if no reported view contains it,
//! so a round normally transfers each view once. A round that collects reports asks every member.

use super::messages::{Request, Response};
use super::{Observation, Observe, SourceUnread, TICK};
use crate::stack::query::SearchStatus;
use crate::types::capabilities::{is_rgroups, is_store_replica};
use crate::{Cx, Dir, DiscoveryEvent, Found, Purpose, Query, SendToken, Time, Uuid, VecMap};
use crate::{View, ViewId};
use alloc::collections::BTreeSet;

use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Reverse;
use core::time::Duration;

const TICK_INTERVAL: Duration = Duration::from_millis(200);
/// After this many ticks without a view, discovery runs only once per as many ticks.
const EAGER_TICKS: u32 = 5;
/// The number of ticks from the first view until a round with complete results ends. Discovery has
/// then been repeated, so one lost packet does not hide another partition.
const MIN_SETTLE_TICKS: u32 = 2;
/// The number of ticks from the first view until a round ends although responses are missing.
const MAX_SETTLE_TICKS: u32 = 6;
/// The maximum number of members that a round records.
const MAX_MEMBERS: usize = 4096;
/// The maximum number of members in a discovery request.
const MAX_WANTED: usize = 500;

/// A running round.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) token: SendToken,
    number: u32,
    request: Observe,
    deadline: Time,
    ticks: u32,
    /// The number of ticks since the first view arrived.
    settle_ticks: u32,
    /// The members that have responded to discovery.
    members: VecMap<Uuid, Progress>,
    views: VecMap<ViewId, View>,
    /// The leader and term that each replica of the store has reported.
    leaders: VecMap<Uuid, Option<(Uuid, u64)>>,
    reports: VecMap<Uuid, Bytes>,
}

/// What a round knows about the view of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// The member is a coordinator, and has not reported its view.
    Coordinator,
    /// The member is not a coordinator, and has not reported its view.
    Participant,
    /// The member has reported this view.
    Reported(ViewId),
}

impl Round {
    pub(super) fn new(token: SendToken, number: u32, request: Observe, deadline: Time) -> Self {
        let (members, views, leaders, reports) = Default::default();
        Self {
            token,
            number,
            request,
            deadline,
            ticks: 0,
            settle_ticks: 0,
            members,
            views,
            leaders,
            reports,
        }
    }

    /// Handles a discovery response. Only a member that has responded itself is asked, because only
    /// it is known to have the observer's address.
    pub(super) fn found(&mut self, found: &Found, cx: &mut Cx<'_>) {
        let is_new = !self.members.contains_key(&found.member);
        if !found.first_hand || !found.server || !is_new || self.members.len() >= MAX_MEMBERS {
            return;
        }
        let progress =
            if found.coordinator { Progress::Coordinator } else { Progress::Participant };
        self.members.insert(found.member, progress);
        if found.coordinator || self.request.reports {
            cx.send_down(Request::View.to(found.member));
        }
        self.request_details(found.member, cx);
    }

    pub(super) fn receive(&mut self, src: Uuid, response: Response) {
        let Some(progress) = self.members.get_mut(&src) else { return };
        match response {
            Response::View(view) if !matches!(progress, Progress::Reported(_)) => {
                *progress = Progress::Reported(view.id);
                self.views.entry(view.id).or_insert(view);
            }
            Response::Leader { round, leader } if round == self.number => {
                self.leaders.insert(src, leader);
            }
            Response::Report { round, report } if round == self.number && self.request.reports => {
                self.reports.insert(src, report);
            }
            Response::View(..) | Response::Leader { .. } | Response::Report { .. } => {}
        }
    }

    /// Sends the requests that are due and returns the round, or completes its operation.
    pub(super) fn tick(mut self, cx: &mut Cx<'_>) -> Option<Self> {
        self.settle_ticks += u32::from(!self.views.is_empty());
        let (awaited, unnamed) = (self.awaited(), self.unnamed(cx));
        let undiscovered = self.undiscovered();
        let has_all_members = awaited.is_empty() && unnamed.is_empty() && undiscovered.is_empty();
        let is_complete = has_all_members && self.has_leaders() && self.has_reports();
        let enough_ticks = if is_complete { MIN_SETTLE_TICKS } else { MAX_SETTLE_TICKS };
        if self.settle_ticks >= enough_ticks || cx.now >= self.deadline {
            let result = match cx.ask_below(|reply| Query::SearchStatus(reply)) {
                Some(SearchStatus::SourceUnread) if self.views.is_empty() => Err(SourceUnread),
                _ => Ok(self.observations(cx)),
            };
            cx.complete::<Observe>(self.token, result);
            return None;
        }
        let mut find = |wanted| {
            cx.raise(Dir::Down, DiscoveryEvent::FindMembers { purpose: Purpose::Addresses, wanted })
        };
        if self.ticks < EAGER_TICKS
            || self.ticks.is_multiple_of(EAGER_TICKS)
            || self.settle_ticks > 0
        {
            find(None);
        }
        for wanted in [unnamed, undiscovered] {
            if !wanted.is_empty() {
                find(Some(wanted));
            }
        }
        awaited.into_iter().for_each(|member| cx.send_down(Request::View.to(member)));
        self.members.keys().for_each(|member| self.request_details(*member, cx));
        self.ticks = self.ticks.wrapping_add(1);
        cx.arm(TICK, self.deadline.min(cx.now + TICK_INTERVAL));
        Some(self)
    }

    /// Asks `member` for its report and for the leader, if they are wanted and have not arrived.
    fn request_details(&self, member: Uuid, cx: &mut Cx<'_>) {
        if self.lacks_report(member) {
            cx.send_down(Request::Report { round: self.number }.to(member));
        }
        if let Some(election) = &self.request.election
            && is_store_replica(member)
            && !self.leaders.contains_key(&member)
        {
            let request = Request::Leader { round: self.number, election: election.clone() };
            cx.send_down(request.to(member));
        }
    }

    /// Returns the members of all reported views.
    fn listed(&self) -> BTreeSet<Uuid> {
        self.views.values().flat_map(|view| view.members.iter().copied()).collect()
    }

    /// Returns the members whose view is still needed.
    fn awaited(&self) -> Vec<Uuid> {
        let listed = self.listed();
        let awaited = self.members.iter().filter(|(member, progress)| match progress {
            Progress::Coordinator => true,
            Progress::Participant => self.request.reports || !listed.contains(*member),
            Progress::Reported(_) => false,
        });
        awaited.map(|(member, _)| *member).collect()
    }

    /// Returns members of the reported views whose names are unknown, as many as fit in a request.
    fn unnamed(&self, cx: &Cx<'_>) -> Vec<Uuid> {
        let is_unnamed = |member: &Uuid| cx.group().addresses.name(*member).is_none();
        self.listed().into_iter().filter(is_unnamed).take(MAX_WANTED).collect()
    }

    /// Returns members of the reported views that must be asked, but have not responded to discovery.
    fn undiscovered(&self) -> Vec<Uuid> {
        let lacks_leader = !self.has_leaders();
        let is_needed = |m: &Uuid| {
            let is_coordinator = self.views.values().any(|view| view.members.first() == Some(m));
            self.request.reports || is_coordinator || lacks_leader && is_store_replica(*m)
        };
        let missing = self.listed().into_iter().filter(|m| !self.members.contains_key(m));
        missing.filter(is_needed).take(MAX_WANTED).collect()
    }

    /// Returns the report of the first replica of `view` that has responded.
    fn leader_report(&self, view: &View) -> Option<Option<(Uuid, u64)>> {
        view.members.iter().find_map(|member| self.leaders.get(member).copied())
    }

    /// Returns whether no view lacks a report of the requested election that its replicas could give.
    fn has_leaders(&self) -> bool {
        let is_known = |view: &View| {
            self.leader_report(view).is_some()
                || !view.members.iter().copied().any(is_store_replica)
        };
        self.request.election.is_none() || self.views.values().all(is_known)
    }

    fn lacks_report(&self, member: Uuid) -> bool {
        self.request.reports && is_rgroups(member) && !self.reports.contains_key(&member)
    }

    /// Returns whether every member of the reported views has been found and has sent its report.
    fn has_reports(&self) -> bool {
        let is_complete = |m: Uuid| self.members.contains_key(&m) && !self.lacks_report(m);
        !self.request.reports || self.listed().into_iter().all(is_complete)
    }

    /// Returns the results, largest view first.
    fn observations(&self, cx: &Cx<'_>) -> Vec<Observation> {
        let observe = |view: &View| {
            let leader = self.leader_report(view).flatten();
            let others = [view.id.creator].into_iter().chain(leader.map(|(member, _)| member));
            let named = view.members.iter().copied().chain(others);
            let names = named.filter_map(|m| Some((m, cx.group().addresses.name(m)?.clone())));
            let address = |m: &Uuid| Some((*m, cx.address_of(*m)?));
            let respondents =
                self.members.iter().filter(|(_, p)| **p == Progress::Reported(view.id));
            Observation {
                view: view.clone(),
                names: names.collect(),
                leader,
                addresses: view.members.iter().filter_map(address).collect(),
                respondents: respondents.map(|(m, _)| (*m, self.reports.get(m).cloned())).collect(),
            }
        };
        let mut observations: Vec<Observation> = self.views.values().map(observe).collect();
        observations.sort_by_key(|observation| Reverse(observation.view.members.len()));
        observations
    }
}
