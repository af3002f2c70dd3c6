//! J2 to J4: what a call says of its targets is true, and they are why it ended.

use super::super::faults::{imprecision, position_after};
use super::super::transfers::Transfers;
use super::{Course, Limit, Violation, Work, first_views, tally, violation};
use crate::cluster::{StateEnded, value};
use crate::history::{EventKind, Given, History};
use rgroups_core::services::rpc::{Failure, MemberResponse, Status, Unreachable, Wait};
use rgroups_core::{Time, Uuid, View};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A call that ended with rows.
pub(super) struct Ended<'a> {
    pub(super) course: &'a Course<'a>,
    pub(super) rows: &'a [MemberResponse],
    pub(super) to: usize,
    pub(super) transfers: &'a Transfers,
}

impl Ended<'_> {
    pub(super) fn violations(&self, h: &History, work: &Work) -> Vec<Violation> {
        let views = self.views(h);
        let mut found: Vec<Violation> = Vec::new();
        let mut broken = |invariant, text: Option<String>| {
            found.extend(text.map(|t| violation(h, self.course, invariant, &t)));
        };
        tally::checked("J2", self.rows.len());
        tally::checked("J4", 1);
        broken("J2", self.names_the_right_ones(h));
        for row in self.rows {
            broken("J2", self.untrue(h, row, work, &views));
            broken("J3", self.awaited_though_gone(h, row, work, &views));
        }
        broken("J3", self.waits_for_nobody(h, &views));
        broken("J4", self.too_early());
        found
    }

    fn began(&self, h: &History) -> Time {
        h.facts[self.course.began].at
    }

    fn ended(&self, h: &History) -> Time {
        h.facts[self.to].at
    }

    /// The view in which it began, and those until it ended. What is installed in the turn in which it
    /// began may be its first or its second one.
    fn views(&self, h: &History) -> Vec<(Time, Arc<View>)> {
        let all = h.views_of(self.course.made.caller);
        let before = all.iter().filter(|(i, _)| *i < self.course.began).count();
        let until = self.ended(h);
        let known = all.into_iter().skip(before.saturating_sub(1));
        known.map(|(i, v)| (h.facts[i].at, v)).take_while(|(at, _)| *at <= until).collect()
    }

    /// Views that came when it ran for certain, and those that may have come then.
    fn later<'v>(
        &self,
        h: &History,
        views: &'v [(Time, Arc<View>)],
        certain: bool,
    ) -> impl Iterator<Item = &'v (Time, Arc<View>)> {
        let (began, ended) = (self.began(h), self.ended(h));
        let during = move |at: Time| match certain {
            true => at > began && at < ended,
            false => at >= began,
        };
        views.iter().filter(move |(at, _)| during(*at))
    }

    fn is_out(&self, h: &History, m: Uuid, v: &View) -> bool {
        !v.contains(m) || v.reunites(h.id(self.course.made.caller), m)
    }

    /// Rows are those who were named, each once, or the members of the view in which it began.
    fn names_the_right_ones(&self, h: &History) -> Option<String> {
        let rows: Vec<Uuid> = self.rows.iter().map(|r| r.member).collect();
        let right = match &self.course.made.to {
            Some(to) => {
                let mut once = BTreeSet::new();
                rows == to.iter().copied().filter(|m| once.insert(*m)).collect::<Vec<_>>()
            }
            None => first_views(h, self.course).iter().any(|v| *v.members == *rows),
        };
        let names: Vec<String> = rows.iter().map(|m| h.name_of(*m)).collect();
        (!right).then(|| format!("has the rows {}", names.join(", ")))
    }

    fn untrue(
        &self,
        h: &History,
        row: &MemberResponse,
        work: &Work,
        views: &[(Time, Arc<View>)],
    ) -> Option<String> {
        let (op, m) = (self.course.op, row.member);
        let given = work.given.get(&(op, m)).filter(|(i, _)| *i < self.to).map(|(_, g)| *g);
        let done = work.carried_out.contains_key(&(op, m));
        let out = |certain| self.later(h, views, certain).any(|(_, v)| self.is_out(h, m, v));
        let right = match &row.status {
            Status::Answered(reply) => given == Some(Given::Value) && *reply == value(op, m),
            Status::Failed(Failure::Error { message, .. }) => {
                given == Some(Given::Error) && message == "asked for"
            }
            Status::Failed(Failure::CoveredByState) => {
                !done && self.is_in_state(h, m, self.to, work)
            }
            Status::Failed(Failure::MissingFromState) => !done && self.is_reported(h, m),
            Status::Failed(Failure::Overloaded | Failure::Unreadable) => false,
            Status::NoSuchMethod => given == Some(Given::NoSuchMethod),
            Status::Left => out(false),
            Status::Unreachable(Unreachable::NotMember) => {
                !done && first_views(h, self.course).iter().any(|v| !v.contains(m))
            }
            Status::Unreachable(Unreachable::OnlyValues) | Status::Rejected => false,
            Status::TimedOut { sent } => {
                let within = self.course.made.within;
                let early = self.ended(h) + imprecision(within) < self.began(h) + within;
                !early && (*sent || !done)
            }
            Status::NotAwaited => true,
        };
        (!right).then(|| format!("{} is said to be {:?}, gave {given:?}", h.name_of(m), row.status))
    }

    /// Whether a state that `target` took before `end` includes the call: its provider had run
    /// the call by then, or had such a state itself.
    fn is_in_state(&self, h: &History, target: Uuid, end: usize, work: &Work) -> bool {
        let during = self.course.began..end;
        let Some(life) = h.life_of(target) else { return false };
        h.facts_of(life).filter(|(i, _)| during.contains(i)).any(|(taken, f)| {
            let EventKind::StateFetched(_, StateEnded::Given(provider, _)) = f.what else {
                return false;
            };
            let runs = work.carried_out.get(&(self.course.op, provider));
            runs.is_some_and(|runs| runs.iter().any(|(i, _)| *i < taken))
                || self.is_in_state(h, provider, taken, work)
        })
    }

    /// Whether `target` reported during the call that its state lacks messages of the caller.
    fn is_reported(&self, h: &History, target: Uuid) -> bool {
        let caller = h.id(self.course.made.caller);
        let report = |life| self.transfers.report(life, caller, self.course.began);
        h.life_of(target).and_then(report).is_some_and(|at| at < self.to)
    }

    /// A caller that waits for a state learns of views only afterwards.
    fn held_back(&self, h: &History, view_installed: Time) -> Option<Limit> {
        let turn =
            h.facts.partition_point(|f| f.at < view_installed)..position_after(h, view_installed);
        self.transfers.is_fetching(self.course.made.caller, turn).then_some(Limit::HeldBackByState)
    }

    /// J3: who is out of the view is decided with it.
    fn awaited_though_gone(
        &self,
        h: &History,
        row: &MemberResponse,
        work: &Work,
        views: &[(Time, Arc<View>)],
    ) -> Option<String> {
        let mut later = self.later(h, views, true);
        let (at, _) = later.find(|(_, v)| self.is_out(h, row.member, v))?;
        let since = |given: &(usize, Given)| h.facts[given.0].at > *at;
        let late = match row.status {
            Status::TimedOut { .. } | Status::NotAwaited => true,
            Status::Answered(_) | Status::Rejected | Status::Failed(_) | Status::NoSuchMethod => {
                work.given.get(&(self.course.op, row.member)).is_some_and(since)
            }
            Status::Left | Status::Unreachable(_) => false,
        };
        let late = tally::violates("J3", !late, self.held_back(h, *at));
        late.then(|| format!("{} was out at {at} and is {:?}", h.name_of(row.member), row.status))
    }

    /// J3: when all are out, the call is over.
    fn waits_for_nobody(&self, h: &History, views: &[(Time, Arc<View>)]) -> Option<String> {
        let mut open: BTreeSet<Uuid> = self.rows.iter().map(|r| r.member).collect();
        for (at, v) in self.later(h, views, true) {
            open.retain(|m| !self.is_out(h, *m, v));
            if open.is_empty() {
                let late = tally::violates("J3", false, self.held_back(h, *at));
                return late.then(|| format!("nobody was left at {at}, and it went on"));
            }
        }
        None
    }

    /// J4: as many values as its mode asks for, each of another member, and nothing else ends a call
    /// while somebody is awaited.
    fn too_early(&self) -> Option<String> {
        if self.rows.iter().all(|r| r.status != Status::NotAwaited) {
            return None;
        }
        let value = |r: &&MemberResponse| matches!(r.status, Status::Answered(_));
        let from: BTreeSet<Uuid> = self.rows.iter().filter(value).map(|r| r.member).collect();
        let satisfied = match self.course.made.wait {
            Wait::None => true,
            Wait::First => !from.is_empty(),
            Wait::Majority => 2 * from.len() > self.rows.len(),
            Wait::All => false,
        };
        let of = self.rows.len();
        (!satisfied).then(|| {
            format!("ended with {} values of {of} for {:?}", from.len(), self.course.made.wait)
        })
    }
}
