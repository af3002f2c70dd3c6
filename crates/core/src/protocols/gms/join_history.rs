//! Records the discovery results and attempts of a join. The joiner bases its decisions on them,
//! and uses them to explain why a join failed or ended in a new group.
//!
//! A discovery report is *first-hand* if the member that it describes sent it. A second-hand report
//! may be stale.

use crate::stack::event::Found;
use crate::{Cx, Query, Time, Uuid, VecMap, View, ViewId};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

/// Number of consecutive discovery rounds that wait for the same joiner to form the group.
const FOUNDER_ROUNDS: u32 = 3;
/// Maximum number of discovered members that are recorded.
const MAX_REPORTS: usize = 256;
/// Maximum number of members named in an explanation.
const MAX_NAMED: usize = 8;

/// The history of the current join.
#[derive(Debug, Default)]
pub(super) struct JoinHistory {
    began: Option<Time>,
    /// The number of completed discovery rounds.
    rounds: u32,
    /// What some discovery layers have found in this round, while others are still searching.
    pub(super) partial_result: Vec<Found>,
    /// The number of join requests sent to each coordinator.
    requests: VecMap<Uuid, u32>,
    /// The view number in the latest challenge of each coordinator.
    pub(super) challenges: VecMap<Uuid, u64>,
    /// The earliest view that this member may still install.
    earliest_view: Option<ViewId>,
    /// Members that are no longer relied on: coordinators that other members reported but that have
    /// not answered repeated join requests, and joiners that failed to form the group.
    distrusted: BTreeSet<Uuid>,
    /// The total number of join requests sent since a coordinator last deferred the join.
    pub(super) attempts: u32,
    reports: VecMap<Uuid, Report>,
    /// Since when every discovery round has found a group without a coordinator.
    leaderless_since: Option<Time>,
    /// The joiner that is expected to form the group, and for how many rounds it has not.
    awaited: Option<(Uuid, u32)>,
}

/// The latest discovery report about a member.
#[derive(Debug, Default)]
struct Report {
    /// Whether the member has already joined a group.
    server: bool,
    coordinator: bool,
    physical: Option<SocketAddr>,
    /// When the member itself reported being coordinator, if its latest own report says so.
    claimed_coordinator_at: Option<Time>,
    /// When the member itself reported being in a group, if its latest own report says so.
    claimed_member_at: Option<Time>,
}

impl JoinHistory {
    /// Records the result of a discovery round.
    pub(super) fn record_discovery(&mut self, others: &[&Found], now: Time) {
        self.rounds += 1;
        for f in others {
            if self.reports.len() >= MAX_REPORTS && !self.reports.contains_key(&f.member) {
                continue;
            }
            let report = self.reports.entry(f.member).or_default();
            report.server = f.server;
            report.coordinator = f.coordinator;
            report.physical = f.physical;
            if f.first_hand {
                report.claimed_coordinator_at = f.coordinator.then_some(now);
                report.claimed_member_at = f.server.then_some(now);
            }
        }
    }

    pub(super) fn begin(&mut self, now: Time) {
        self.began.get_or_insert(now);
    }

    /// Returns the time since the join began.
    pub(super) fn elapsed(&self, now: Time) -> Duration {
        self.began.map_or(Duration::ZERO, |began| now.since(began))
    }

    /// Returns the members that reported being coordinator themselves within `max_age`. They are
    /// alive, even if most of their messages are lost.
    pub(super) fn live_coordinators(&self, now: Time, max_age: Duration) -> BTreeSet<Uuid> {
        let is_live =
            |h: &Report| h.claimed_coordinator_at.is_some_and(|at| now.since(at) <= max_age);
        self.reports.iter().filter(|(_, h)| is_live(h)).map(|(m, _)| *m).collect()
    }

    /// Returns whether any member reported being in a group itself within `max_age`.
    pub(super) fn has_live_members(&self, now: Time, max_age: Duration) -> bool {
        self.reports.values().filter_map(|r| r.claimed_member_at).any(|at| now.since(at) <= max_age)
    }

    /// Returns whether the discovery report `f` is trusted: it comes from the described member
    /// itself, or that member is not in `distrusted`.
    pub(super) fn trusts(&self, f: &Found) -> bool {
        f.first_hand || !self.distrusted.contains(&f.member)
    }

    pub(super) fn distrust(&mut self, m: Uuid) {
        self.distrusted.insert(m);
    }

    /// Returns the number of join requests sent to `m`.
    pub(super) fn requests_sent_to(&self, m: Uuid) -> u32 {
        self.requests.get(&m).copied().unwrap_or(0)
    }

    /// Records a join request to `m`. Returns the number of requests sent to it so far.
    pub(super) fn record_request(&mut self, m: Uuid) -> u32 {
        self.attempts += 1;
        self.leaderless_since = None;
        let times = self.requests.entry(m).or_insert(0);
        *times += 1;
        *times
    }

    /// Returns whether a coordinator that is not in `view` has been sent a join request.
    pub(super) fn has_asked_outside(&self, view: &View) -> bool {
        self.requests.keys().any(|coordinator| !view.contains(*coordinator))
    }

    /// Records the promise to install no view that precedes `view`.
    pub(super) fn forgo_views_before(&mut self, view: ViewId) {
        if self.earliest_view.is_none_or(|earliest| earliest.id < view.id) {
            self.earliest_view = Some(view);
        }
    }

    /// Returns whether this member has forgone `view`, or a member of it has challenged this one in that
    /// view or a later one.
    pub(super) fn is_outdated(&self, view: &View) -> bool {
        let precedes =
            |earliest: ViewId| view.contains(earliest.creator) && view.id.id < earliest.id;
        self.earliest_view.is_some_and(precedes)
            || self
                .challenges
                .iter()
                .any(|(by, number)| view.contains(*by) && view.id.id <= *number)
    }

    /// Records that discovery found a group without a coordinator. Returns how long that has been
    /// the case.
    pub(super) fn record_no_coordinator(&mut self, now: Time) -> Duration {
        now.since(*self.leaderless_since.get_or_insert(now))
    }

    /// Returns the joiner that should form the group, which is the one with the lowest UUID. A
    /// joiner that has not done so after `FOUNDER_ROUNDS` discovery rounds is skipped.
    pub(super) fn founder(&mut self, local: Uuid, others: &BTreeSet<Uuid>) -> Uuid {
        loop {
            let lowest = others.difference(&self.distrusted).chain([&local]).min();
            let lowest = lowest.copied().unwrap_or(local);
            if lowest == local {
                return local;
            }
            let before = self.awaited.filter(|(m, _)| *m == lowest).map_or(0, |(_, n)| n);
            self.awaited = Some((lowest, before + 1));
            if before < FOUNDER_ROUNDS {
                return lowest;
            }
            self.distrusted.insert(lowest);
        }
    }

    /// Describes where discovery searched, which members responded, and the outcome.
    pub(super) fn describe(&self, cx: &Cx<'_>) -> String {
        let methods = cx.ask_all_below(|reply| Query::DiscoveryMethod(reply));
        let method =
            if methods.is_empty() { String::from("by discovery") } else { methods.join(" and ") };
        let times = match self.rounds {
            1 => String::from("once"),
            n => format!("{n} times"),
        };
        let requests = format!("asked {method} {times} in {:.1?}", self.elapsed(cx.now));
        if self.reports.is_empty() {
            let versions = cx.inner.foreign_traffic.versions.iter();
            let mut incompatible = versions.filter(|(v, _)| !cx.group().wire.accepts(**v));
            return match incompatible.next() {
                Some((version, traffic)) => format!(
                    "{requests}, no response; {} uses JGroups {version} ({})",
                    traffic.from.map_or_else(|| String::from("a peer"), |at| format!("{at}")),
                    version.remedy()
                ),
                None => format!("{requests}, no response"),
            };
        }
        let mut named: Vec<String> = self
            .reports
            .iter()
            .take(MAX_NAMED)
            .map(|(m, h)| self.describe_member(*m, h, cx))
            .collect();
        if self.reports.len() > MAX_NAMED {
            named.push(format!("and {} more", self.reports.len() - MAX_NAMED));
        }
        format!("{requests}, found {}", named.join("; "))
    }

    fn describe_member(&self, m: Uuid, h: &Report, cx: &Cx<'_>) -> String {
        let mut details: Vec<String> = h.physical.map(|at| format!("{at}")).into_iter().collect();
        details.push(String::from(match (h.coordinator, h.server) {
            (true, _) => "coordinator",
            (false, true) => "member",
            (false, false) => "also joining",
        }));
        if h.coordinator && h.claimed_coordinator_at.is_none() {
            details.push(String::from("reported by others"));
        }
        match self.requests_sent_to(m) {
            0 => {}
            1 => details.push(String::from("1 join request unanswered")),
            n => details.push(format!("{n} join requests unanswered")),
        }
        format!("{} ({})", label(m, cx), details.join(", "))
    }

    /// Returns the names of the coordinators that were sent a join request.
    pub(super) fn requested_coordinator_names(&self, cx: &Cx<'_>) -> String {
        let names: Vec<String> =
            self.requests.keys().take(MAX_NAMED).map(|m| label(*m, cx)).collect();
        names.join(", ")
    }
}

/// Returns the logical name of a member if known, otherwise its UUID. Names come from the network,
/// so control characters are escaped.
pub(super) fn label(m: Uuid, cx: &Cx<'_>) -> String {
    match cx.group().addresses.name(m) {
        Some(name) => name.escape_debug().collect(),
        None => format!("{m}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_hand_report_does_not_change_coordinator_status() {
        let member = Uuid::new(1, 1);
        let report = |coordinator, first_hand| Found {
            member,
            server: true,
            coordinator,
            first_hand,
            physical: None,
        };
        let mut history = JoinHistory::default();
        let mut live_after = |found: Found| {
            history.record_discovery(&[&found], Time::ZERO);
            history.live_coordinators(Time::ZERO, Duration::from_secs(1)).contains(&member)
        };
        assert!(!live_after(report(true, false)));
        assert!(live_after(report(true, true)));
        assert!(live_after(report(true, false)));
        assert!(!live_after(report(false, true)));
    }
}
