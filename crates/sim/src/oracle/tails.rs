//! C11a: the survivors of a view change have delivered the same last multicasts of the members that
//! are gone, or raise `FlushIncomplete`.
//!
//! The event is checked too, as `C11a/event`: it is a violation unless deliveries differed or a
//! documented limit applied. Every removal counts as a case, with or without the event, so the
//! exempted share is the share of removals in which a false event would be accepted.

use super::faults::{Faults, Kind};
use super::transfers::Transfers;
use super::{Conditions, Limit, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, Fact, History, MessageId};
use crate::network::Host;
use rgroups_core::types::capabilities;
use rgroups_core::{Duration, OpResult, Time, Trace, Uuid, View, ViewId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// One member's step from a view to the next.
struct Passage {
    life: Incarnation,
    from: Arc<View>,
    to: Arc<View>,
    /// The position at which it installed `to`.
    at: usize,
    waited_since: Time,
    /// It said that it does not know whether all have the same.
    unknown: Option<Unknown>,
}

/// "I do not know", before a view.
struct Unknown {
    at: Time,
    /// Since when anybody has waited for that view, or this member for one that it replaced.
    since: Time,
    of: Vec<Uuid>,
}

impl Passage {
    /// Who had to be asked, this member among them.
    fn survivors(&self) -> impl Iterator<Item = Uuid> + '_ {
        self.to.members.iter().copied().filter(|m| self.from.contains(*m))
    }
}

/// After so long every view is installed.
const LONGEST_WAIT: Duration = Duration::from_secs(3);

/// A decider waits a second for a report.
pub(super) const NEARLY_A_SECOND: Duration = Duration::from_millis(750);

/// Connections that broke while nobody could be reached are made again within this time.
const AFTERMATH: Duration = Duration::from_secs(2);

/// Checks C11a for a stack without total order.
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    let run = Run::of(h, false);
    [run.disagreements(), run.false_events()].concat()
}

/// Checks what the survivors delivered.
pub(super) fn check_deliveries(h: &History, c: &Conditions) -> Vec<Violation> {
    Run::of(h, c.ordered).disagreements()
}

/// Checks `FlushIncomplete` events. Views must be where the stack installed them.
pub(super) fn check_events(h: &History, c: &Conditions) -> Vec<Violation> {
    Run::of(h, c.ordered).false_events()
}

/// What the checks need to know about a run.
struct Run<'a> {
    h: &'a History,
    passages: Vec<Passage>,
    /// The position at which each message was handed to the stack.
    sent: BTreeMap<MessageId, usize>,
    transfers: Transfers,
    faults: Faults,
    cuts: Vec<(Time, Time, Host, Host)>,
    /// The tail of a coordinator has messages of all members.
    ordered: bool,
}

impl<'a> Run<'a> {
    fn of(h: &'a History, ordered: bool) -> Self {
        let ours = h.all_lives().filter(|l| capabilities::is_rgroups(h.id(*l)));
        let passages = ours.flat_map(|l| passages(h, l)).collect();
        let (sent, transfers) = (sent(h), Transfers::of(h));
        Self { h, passages, sent, transfers, faults: Faults::of(h), cuts: cuts(h), ordered }
    }

    /// The passages into the same view as `p`, which is one of them.
    fn together(&self, p: &Passage) -> Vec<&Passage> {
        self.passages.iter().filter(|q| q.to.id == p.to.id).collect()
    }

    fn disagreements(&self) -> Vec<Violation> {
        let mut found = Vec::new();
        for p in &self.passages {
            for s in p.from.without(&p.to) {
                let others = self.together(p).into_iter().filter(|q| q.life < p.life);
                found.extend(others.filter_map(|q| self.disagreement(p, q, s)));
            }
        }
        found
    }

    fn false_events(&self) -> Vec<Violation> {
        let cases = self.passages.iter().filter_map(|p| {
            let gone = p.from.without(&p.to);
            let is_case = p.unknown.is_some() || !gone.is_empty() && p.survivors().count() > 1;
            is_case.then_some((p, gone))
        });
        let discards = self.h.facts.iter().enumerate().filter_map(|(at, f)| {
            self.false_discard(f.life?, at, self.h.life_of(discarded_tail(&f.what)?)?)
        });
        let events = cases.filter_map(|(p, gone)| self.false_event(p, gone, &self.together(p)));
        events.chain(discards).collect()
    }

    /// Compares what two survivors delivered of `s` before the same view.
    fn disagreement(&self, p: &Passage, q: &Passage, s: Uuid) -> Option<Violation> {
        let h = self.h;
        if !q.from.contains(s) {
            return None;
        }
        let sender = h.life_of(s)?;
        let since = start(h, p, sender).zip(start(h, q, sender)).map(|(a, b)| a.max(b));
        let difference = self.difference(p, q, sender, since.unwrap_or(0), true);
        let told = |p: &Passage| {
            let mut of = p.unknown.iter().flat_map(|u| &u.of);
            of.any(|m| *m == s || self.ordered && *m == p.from.coordinator())
        };
        let knows = |p: &Passage, q: &Passage| !p.to.is_merge() || p.from.contains(h.id(q.life));
        let limit = if !capabilities::share_tails(h.id(p.life), h.id(q.life)) {
            Some(Limit::NoTailRepair)
        } else if told(p) || told(q) {
            Some(Limit::UnknownTail)
        } else if since.is_none() || !knows(p, q) && !knows(q, p) {
            Some(Limit::SeparatedMembers)
        } else if difference.is_some_and(|(m, ..)| self.lost_with_sequencer(m, [p, q])) {
            Some(Limit::LostSequencerTail)
        } else if difference.is_some_and(|(.., lacks)| {
            self.lagged_behind_sequencer(if lacks == p.life { p } else { q }, s)
        }) {
            Some(Limit::NoTailRepair)
        } else {
            None
        };
        let violated = tally::violates("C11a", difference.is_none(), limit);
        let (m, has, lacks) = difference.filter(|_| violated)?;
        let (has, sender, lacks) = (h.name(has), h.name(sender), h.name(lacks));
        let (view, m) = (p.to.id.id, m.0);
        let text =
            format!("before view {view} {has} delivered #{m} of {sender}, and {lacks} did not");
        Some(Violation::new("C11a", text))
    }

    /// Whether a survivor without view synchrony reported that it discarded ordered messages of `s`,
    /// or may have lost the sequencer before it received them.
    fn lagged_behind_sequencer(&self, p: &Passage, s: Uuid) -> bool {
        let (h, sequencer) = (self.h, p.from.coordinator());
        if !self.ordered || capabilities::repairs_tails(h.id(p.life)) || s == sequencer {
            return false;
        }
        let later = || h.facts_of(p.life).filter(|(i, _)| *i >= p.at).map(|(_, f)| &f.what);
        let same_stream = |what: &&EventKind| match what {
            EventKind::View(v) => v.coordinator() == sequencer && !v.is_merge(),
            _ => true,
        };
        let caught_up = later().take_while(same_stream).any(|what| match what {
            EventKind::Delivered { message, multicast: true, .. } => {
                h.message(*message).ordered && self.sent.get(message).is_some_and(|at| *at > p.at)
            }
            _ => false,
        });
        !caught_up || h.facts_of(p.life).any(|(_, f)| discarded_tail(&f.what) == Some(s))
    }

    /// Checks the `FlushIncomplete` that `life` raised after a view, for an ordered message of `sender`.
    fn false_discard(
        &self,
        life: Incarnation,
        at: usize,
        sender: Incarnation,
    ) -> Option<Violation> {
        let h = self.h;
        let delivered_by = |life: Incarnation| -> BTreeSet<MessageId> {
            let delivered = h.facts_of(life).filter_map(|(i, f)| match f.what {
                EventKind::Delivered { message, .. } => Some(message).filter(|_| i < at),
                _ => None,
            });
            delivered.collect()
        };
        let own = delivered_by(life);
        let missed = |m: &MessageId| {
            let message = h.message(*m);
            message.sender == sender && message.to.is_none() && message.ordered && !own.contains(m)
        };
        let holds = h.all_lives().any(|other| delivered_by(other).iter().any(missed));
        // The discarded multicast may be one that is not recorded as a delivery.
        let may_be_hidden = h.facts_of(sender).any(|(_, f)| match &f.what {
            EventKind::Sent(m) => missed(m) || h.message(*m).sync.is_some(),
            EventKind::Calls(_)
            | EventKind::Map(_)
            | EventKind::Flushes(..)
            | EventKind::Uses(_) => true,
            _ => false,
        });
        tally::violates("C11a/event", holds, may_be_hidden.then(|| discard_limit(h, life))).then(
            || {
                let (who, sender) = (h.name(life), h.name(sender));
                let text =
                    format!("{who} raised FlushIncomplete for {sender}, but has all its messages");
                Violation::new("C11a", text)
            },
        )
    }

    /// Whether one of `survivors` raised the event for a sequencer after `m` was sent.
    fn lost_with_sequencer(&self, m: MessageId, survivors: [&Passage; 2]) -> bool {
        let since_sent = |q: &Passage| {
            self.sent.get(&m).is_some_and(|sent| *sent < q.at)
                && survivors.iter().any(|p| p.life == q.life && q.at <= p.at)
        };
        let names_sequencer =
            |q: &Passage| q.unknown.as_ref().is_some_and(|u| u.of.contains(&q.from.coordinator()));
        self.ordered && self.passages.iter().any(|q| since_sent(q) && names_sequencer(q))
    }

    /// A multicast that `sender` sent after `since` and only one delivered; who has it, and
    /// who lacks it.
    fn difference(
        &self,
        p: &Passage,
        q: &Passage,
        sender: Incarnation,
        since: usize,
        addressed_to_both: bool,
    ) -> Option<(MessageId, Incarnation, Incarnation)> {
        let h = self.h;
        let views = h.views_of(sender);
        let for_both = |at: usize| {
            let current = views.iter().take_while(|(i, _)| *i < at).last();
            current.is_some_and(|(_, v)| [p, q].iter().all(|p| v.contains(h.id(p.life))))
        };
        let (ours, theirs) = (delivered(h, p, h.id(sender)), delivered(h, q, h.id(sender)));
        ours.symmetric_difference(&theirs).find_map(|m| {
            let (has, lacks) = if ours.contains(m) { (p.life, q.life) } else { (q.life, p.life) };
            let message = h.message(*m);
            let owed = message.reliable
                && (message.loopback || lacks != sender)
                && self
                    .sent
                    .get(m)
                    .is_some_and(|at| *at > since && (!addressed_to_both || for_both(*at)));
            (owed && !self.transfers.replaces(lacks, *m)).then_some((*m, has, lacks))
        })
    }

    /// Checks the `FlushIncomplete` of `p`, or counts whether one about `gone` would be accepted.
    fn false_event(
        &self,
        p: &Passage,
        gone: Vec<Uuid>,
        together: &[&Passage],
    ) -> Option<Violation> {
        let h = self.h;
        let imagined = Unknown { at: h.facts[p.at].at, since: p.waited_since, of: gone };
        let unknown = p.unknown.as_ref().unwrap_or(&imagined);
        let holds = p.unknown.is_none() || self.deliveries_differ(p, unknown, together);
        tally::violates("C11a/event", holds, self.limit(p, unknown)).then(|| {
            let (who, view) = (h.name(p.life), p.to.id.id);
            let text = format!("{who} raised FlushIncomplete before view {view} without a reason");
            Violation::new("C11a", text)
        })
    }

    /// The members whose multicasts are in the tails that `unknown` names.
    fn authors(&self, p: &Passage, unknown: &Unknown) -> Vec<Incarnation> {
        let sequencer = self.ordered && unknown.of.contains(&p.from.coordinator());
        let authors = if sequencer { &p.from.members[..] } else { &unknown.of[..] };
        authors.iter().filter_map(|m| self.h.life_of(*m)).collect()
    }

    fn deliveries_differ(&self, p: &Passage, unknown: &Unknown, together: &[&Passage]) -> bool {
        let h = self.h;
        let pairs = together.iter().flat_map(|a| together.iter().map(move |b| (*a, *b)));
        let mut pairs = pairs.filter(|(a, b)| a.life < b.life);
        let authors = self.authors(p, unknown);
        pairs.any(|(a, b)| {
            authors.iter().any(|s| {
                let since = start(h, a, *s).max(start(h, b, *s));
                self.difference(a, b, *s, since.unwrap_or(0), false).is_some()
            })
        })
    }

    /// The limit under which `p` may raise `unknown` although the survivors delivered the same.
    fn limit(&self, p: &Passage, unknown: &Unknown) -> Option<Limit> {
        let (h, own) = (self.h, self.h.id(p.life));
        let lives: Vec<Incarnation> = p.survivors().filter_map(|m| h.life_of(m)).collect();
        let timed_out = unknown.at >= unknown.since + NEARLY_A_SECOND;
        if p.survivors().any(|m| !capabilities::is_rgroups(m)) {
            Some(Limit::JavaMembers)
        } else if p.survivors().any(|m| p.to.reunites(own, m)) {
            Some(Limit::TailInMerge)
        } else if timed_out && was_unreachable(h, &self.faults, &lives, unknown.since, unknown.at)
            || self.was_unknown_before(p, unknown, &lives)
        {
            Some(Limit::UnknownTail)
        } else if timed_out && self.followed_another_view(p, unknown, &lives) {
            Some(Limit::ConcurrentViews)
        } else if self.began_elsewhere(p, unknown, &lives) {
            Some(Limit::TailWithoutCommonStart)
        } else if self.positions_differ(p, unknown, &lives) || self.merge_relieved(p, unknown) {
            Some(Limit::NoTailRepair)
        } else {
            None
        }
    }

    /// Whether a survivor raised the event for the same member before an earlier view. That
    /// decision stands.
    fn was_unknown_before(&self, p: &Passage, unknown: &Unknown, lives: &[Incarnation]) -> bool {
        let earlier = |q: &&Passage| lives.contains(&q.life) && q.to.id.id < p.to.id.id;
        // Who installed the view that `p` comes from has had the member back since.
        let skipped = |q: &&Passage| q.to.id.id > p.from.id.id;
        let events = self.passages.iter().filter(earlier).filter(skipped);
        events.flat_map(|q| &q.unknown).any(|u| u.of.iter().any(|m| unknown.of.contains(m)))
    }

    /// Whether a survivor could not report because it was in, or waited for, another view.
    fn followed_another_view(&self, p: &Passage, unknown: &Unknown, lives: &[Incarnation]) -> bool {
        // No view replaces a merged one (decision 041).
        let still_merging = |q: &Passage| {
            lives.contains(&q.life)
                && q.to.id == p.from.id
                && q.to.is_merge()
                && self.h.facts[q.at].at >= unknown.since + NEARLY_A_SECOND
        };
        self.passages.iter().any(still_merging)
            || (lives.iter().copied().chain(self.joined_by_skipped_merge(p)))
                .any(|q| went_with_others(self.h, q, p, unknown))
    }

    /// The members of a merged view that `p` waited for and never installed, as far as they are in
    /// its next view. It expects their reports too.
    fn joined_by_skipped_merge(&self, p: &Passage) -> Vec<Incarnation> {
        let waited_for = |id: ViewId| {
            self.h.facts_of(p.life).take_while(|(i, _)| *i < p.at).any(|(_, f)| {
                matches!(f.what, EventKind::Trace(Trace::TailRepair { view, step: "frozen" }) if view == id)
            })
        };
        let is_skipped = |v: &View| v.id.id > p.from.id.id && v.id != p.to.id && waited_for(v.id);
        let merges = self.passages.iter().map(|q| &q.to).filter(|v| v.is_merge() && is_skipped(v));
        let members = merges.flat_map(|v| v.members.iter()).filter(|m| p.to.contains(**m));
        members.filter_map(|m| self.h.life_of(*m)).collect()
    }

    /// Whether the survivors' windows of a removed member may not join up.
    fn began_elsewhere(&self, p: &Passage, unknown: &Unknown, lives: &[Incarnation]) -> bool {
        let h = self.h;
        // The wait may have begun for another view, which this one has replaced.
        let announced = h.facts_of(p.life).find_map(|(_, f)| match f.what {
            EventKind::Trace(Trace::TailRepair { view, step: "frozen" }) if view == p.to.id => {
                Some(f.at)
            }
            _ => None,
        });
        let had_gone_on = |sender: &Uuid| {
            let views = h.life_of(*sender).map(|s| h.views_of(s)).unwrap_or_default();
            let last = views.into_iter().rfind(|(i, _)| Some(h.facts[*i].at) <= announced);
            last.is_some_and(|(_, v)| !v.contains(h.id(p.life)))
        };
        // Windows start at different points only if a survivor joined or merged while messages were
        // being lost. Otherwise a repair fails only by a timeout.
        let started_late = |q: &Incarnation| {
            let views =
                h.views_of(*q).into_iter().take_while(|(i, _)| h.facts[*i].at <= unknown.at);
            let start = views.enumerate().filter(|(n, (_, v))| *n == 0 || v.is_merge()).last();
            start.is_some_and(|(_, (i, _))| {
                self.cuts.iter().any(|c| c.0 <= h.facts[i].at && c.1 + AFTERMATH >= h.facts[i].at)
            })
        };
        let may_fail =
            unknown.at >= unknown.since + NEARLY_A_SECOND || lives.iter().any(started_late);
        let unheard = |s: &Uuid| was_unheard(h, &self.cuts, *s, lives, unknown.at);
        let gone_on = || !unknown.of.is_empty() && unknown.of.iter().all(had_gone_on);
        lives
            .iter()
            .any(|q| missed_a_merge(h, *q, p, unknown) || was_never_there(h, *q, p, unknown))
            || may_fail && (gone_on() || unknown.of.iter().any(unheard))
    }

    /// Whether a member that keeps no copies names its sequencer, which a merge has replaced or brought
    /// back from another subgroup.
    fn merge_relieved(&self, p: &Passage, unknown: &Unknown) -> bool {
        let sequencer = p.from.coordinator();
        self.ordered
            && !capabilities::repairs_tails(self.h.id(p.life))
            && p.to.is_merge()
            && p.to.contains(sequencer)
            && (p.to.coordinator() != sequencer || p.to.reunites(self.h.id(p.life), sequencer))
            && unknown.of.contains(&sequencer)
    }

    /// Whether survivors that keep no copies stopped at different sequence numbers of a removed
    /// member. Those also count multicasts that are not recorded as deliveries, such as fragments
    /// and RPCs.
    fn positions_differ(&self, p: &Passage, unknown: &Unknown, lives: &[Incarnation]) -> bool {
        let position = |life: Incarnation, member: Uuid| {
            let before = self.h.facts_of(life).take_while(|(_, f)| f.at <= unknown.at);
            let positions = before.filter_map(|(_, f)| match &f.what {
                EventKind::Trace(Trace::TailPosition { view, of, delivered, ahead })
                    if *of == member && view.id > p.from.id.id =>
                {
                    Some((*delivered, ahead))
                }
                _ => None,
            });
            positions.last()
        };
        unknown.of.iter().any(|member| {
            let positions = lives.iter().filter_map(|life| position(*life, *member));
            positions.collect::<BTreeSet<_>>().len() > 1
        })
    }
}

/// The limit under which `life` discards the ordered messages of a removed member.
pub(super) fn discard_limit(h: &History, life: Incarnation) -> Limit {
    if capabilities::repairs_tails(h.id(life)) {
        Limit::OrderedInSkippedView
    } else {
        Limit::NoTailRepair
    }
}

/// The removed member whose ordered message was discarded, if `what` reports that.
fn discarded_tail(what: &EventKind) -> Option<Uuid> {
    match what {
        EventKind::Trace(Trace::OrderedTailDiscarded { of }) => Some(*of),
        _ => None,
    }
}

/// Whether one of `members` had departed, or was paused, slow or cut off from another one, while a
/// view waited from `since` to `until`.
pub(super) fn was_unreachable(
    h: &History,
    faults: &Faults,
    members: &[Incarnation],
    since: Time,
    until: Time,
) -> bool {
    let departed = |l: &Incarnation| h.departure_of(*l).is_some_and(|i| h.facts[i].at <= until);
    let overlaps = |from: Time, to: Time| from <= until && to + AFTERMATH >= since;
    let stopped = faults.spans().iter().any(|s| {
        matches!(s.kind, Kind::Frozen | Kind::Slow)
            && s.of.is_some_and(|l| members.contains(&l))
            && overlaps(s.from, s.to)
    });
    let hosts: BTreeSet<Host> = members.iter().map(|l| h.lives[l.0].host).collect();
    let is_between =
        |(from, to, a, b)| hosts.contains(&a) && hosts.contains(&b) && overlaps(from, to);
    stopped || members.iter().any(departed) || cuts(h).into_iter().any(is_between)
}

/// When anybody began to wait for `view`, or `life` for a view that it replaced. Looks at the
/// facts before `end`; `life` installed its previous view at `entered`.
pub(super) fn waited_since(
    h: &History,
    life: Incarnation,
    view: ViewId,
    entered: usize,
    end: usize,
) -> Time {
    let began = |(n, f): &(usize, &Fact)| match &f.what {
        EventKind::Trace(Trace::TailRepair { view: pending, step: "frozen" }) => {
            *pending == view || f.life == Some(life) && *n > entered
        }
        _ => false,
    };
    h.facts[..end].iter().enumerate().find(began).map_or(h.facts[end].at, |(_, f)| f.at)
}

/// Whether anybody said that it does not know.
#[must_use]
pub(crate) fn is_unknown(h: &History) -> bool {
    h.facts.iter().any(|f| matches!(f.what, EventKind::Trace(Trace::FlushIncomplete { .. })))
}

/// Whether the survivor `q` had a view without this member while it waited, or, where the group was
/// cut, obeyed another coordinator's view instead of the one that this member waited for.
fn went_with_others(h: &History, q: Incarnation, p: &Passage, unknown: &Unknown) -> bool {
    let own = h.id(p.life);
    let member = |host: Host| {
        p.from.members.iter().filter_map(|m| h.life_of(*m)).any(|l| h.lives[l.0].host == host)
    };
    // While it waited, or when the other coordinator's view came.
    let is_cut = |rival: Time| {
        cuts(h).into_iter().any(|(from, to, a, b)| {
            from <= unknown.at && to >= unknown.since.min(rival) && member(a) && member(b)
        })
    };
    let views = h.views_of(q);
    let end_of = |i: usize| views.get(i + 1).map_or(Time(u64::MAX), |(at, _)| h.facts[*at].at);
    // The view that this member waits for may have been announced again, with a higher number.
    let is_rival = |v: ViewId| v.id > p.from.id.id && v.creator != p.to.id.creator;
    let waits_for_rival = h.facts_of(q).any(|(_, f)| {
        let EventKind::Trace(Trace::TailRepair { view, step: "frozen" }) = f.what else {
            return false;
        };
        q != p.life && f.at <= unknown.at && view.id >= p.to.id.id && is_rival(view) && is_cut(f.at)
    });
    waits_for_rival
        || views.iter().enumerate().any(|(i, (at, v))| {
            let came = h.facts[*at].at;
            let current = came <= unknown.at + LONGEST_WAIT && end_of(i) >= unknown.since;
            current && (!v.contains(own) || is_rival(v.id) && is_cut(came))
        })
}

/// Whether the survivor `q` was still in a view from before a merge that had brought both together: what it
/// could say of the one who is gone counted from elsewhere.
fn missed_a_merge(h: &History, q: Incarnation, p: &Passage, unknown: &Unknown) -> bool {
    let current =
        h.views_of(q).into_iter().take_while(|(i, _)| h.facts[*i].at <= unknown.at).last();
    let Some((_, current)) = current else { return false };
    let merges = h.views_of(p.life).into_iter().filter(|(i, v)| *i < p.at && v.is_merge());
    let missed = |v: &View| v.contains(h.id(q)) && v.id.id > current.id.id;
    merges.into_iter().any(|(_, v)| missed(&v))
}

/// Whether the survivor `q` never had the view that this member comes from, because nobody could tell it:
/// of who came with that view, and of what was sent in it, it has nothing to say.
fn was_never_there(h: &History, q: Incarnation, p: &Passage, unknown: &Unknown) -> bool {
    let mut before = h.views_of(q).into_iter().take_while(|(i, _)| h.facts[*i].at <= unknown.at);
    unknown.of.iter().any(|s| p.from.contains(*s)) && before.all(|(_, v)| v.id != p.from.id)
}

/// Whether one of the survivors did not get a multicast of `s` because nothing of `s` reached it then, and
/// no other survivor has it either: those who could have told it are gone, or `s` is all there was.
fn was_unheard(
    h: &History,
    cuts: &[(Time, Time, Host, Host)],
    s: Uuid,
    survivors: &[Incarnation],
    until: Time,
) -> bool {
    let Some(sender) = h.life_of(s) else { return false };
    let host = |l: Incarnation| h.lives[l.0].host;
    let unreached = |at: Time| {
        let hosts = || survivors.iter().map(|q| host(*q));
        // A connection stands still, and nothing can be asked for, if either direction is cut.
        let way =
            |c: &(Time, Time, Host, Host), q| [(c.2, c.3), (c.3, c.2)].contains(&(host(sender), q));
        cuts.iter().any(|c| c.0 <= at && at <= c.1 && hosts().any(|q| way(c, q)))
    };
    let before = || h.facts.iter().take_while(|f| f.at <= until);
    let mut unreached_sends: BTreeSet<MessageId> = before()
        .filter(|f| f.life == Some(sender) && unreached(f.at))
        .filter_map(|f| match f.what {
            EventKind::Sent(m) => Some(m),
            _ => None,
        })
        .collect();
    let mut multicasts = BTreeSet::new();
    for f in before() {
        // Of a large one only the beginning may have left.
        if let EventKind::Resolved(m, OpResult::Sent) = f.what
            && h.message(m).to.is_none()
            && h.message(m).reliable
        {
            multicasts.insert(m);
        }
        if let EventKind::Delivered { message, from, multicast: true } = f.what
            && from == s
            && h.message(message).reliable
        {
            multicasts.insert(message);
            if f.life.is_some_and(|l| survivors.contains(&l)) {
                unreached_sends.remove(&message);
            }
        }
    }
    unreached_sends.intersection(&multicasts).next().is_some()
}

/// From when to when nothing got from one host to another.
fn cuts(h: &History) -> Vec<(Time, Time, Host, Host)> {
    let mut cuts: Vec<(Time, Time, Host, Host)> = Vec::new();
    for f in &h.facts {
        let EventKind::Split(ways) = &f.what else { continue };
        for cut in cuts.iter_mut().filter(|c| c.1 == Time(u64::MAX)) {
            cut.1 = f.at;
        }
        cuts.extend(ways.iter().map(|(a, b)| (f.at, Time(u64::MAX), *a, *b)));
    }
    cuts
}

fn passages(h: &History, life: Incarnation) -> Vec<Passage> {
    let views = h.views_of(life);
    let said = h.facts_of(life).filter_map(|(i, f)| match &f.what {
        EventKind::Trace(Trace::FlushIncomplete { of }) => Some((i, f.at, of)),
        _ => None,
    });
    let said: Vec<(usize, Time, &Vec<Uuid>)> = said.collect();
    let passage = |w: &[(usize, Arc<View>)]| {
        let (between, to) = (w[0].0..w[1].0, Arc::clone(&w[1].1));
        let since = waited_since(h, life, to.id, w[0].0, w[1].0);
        let mut events = said.iter().filter(|(i, _, _)| between.contains(i)).peekable();
        let at = events.peek().map(|(_, at, _)| *at);
        let of = events.flat_map(|(_, _, of)| of.iter().copied()).collect();
        let unknown = at.map(|at| Unknown { at, since: since.min(at), of });
        let from = Arc::clone(&w[0].1);
        Passage { life, from, to, at: w[1].0, waited_since: since, unknown }
    };
    views.windows(2).map(passage).collect()
}

/// Where each message was handed to the stack.
fn sent(h: &History) -> BTreeMap<MessageId, usize> {
    let sent = h.facts.iter().enumerate().filter_map(|(i, f)| match f.what {
        EventKind::Sent(m) => Some((m, i)),
        _ => None,
    });
    sent.collect()
}

/// From where on `p` must have what `s` sent: since both were in a view of `s` and the last merge
/// that `s` took part in. `None` if that cannot be told: `s` never installed such a view.
fn start(h: &History, p: &Passage, s: Incarnation) -> Option<usize> {
    let me = h.id(p.life);
    let of_s = h.views_of(s);
    let joined = of_s.iter().find(|(i, v)| v.contains(me) && *i < p.at).map(|(i, _)| *i)?;
    let merges = |views: Vec<(usize, Arc<View>)>| {
        let merged = views.into_iter().filter(|(i, v)| v.is_merge() && *i < p.at);
        merged.last().map(|(i, v)| (i, v.id))
    };
    let (ours, theirs) = (merges(h.views_of(p.life)), merges(of_s.clone()));
    match (ours, theirs) {
        (None, None) => Some(joined),
        (Some((_, a)), Some((i, b))) if a == b => Some(joined.max(i)),
        _ => None,
    }
}

/// Multicasts of `s` that the member had delivered when it installed the view.
fn delivered(h: &History, p: &Passage, s: Uuid) -> BTreeSet<MessageId> {
    h.facts_of(p.life)
        .take_while(|(i, _)| *i < p.at)
        .filter_map(|(_, f)| match f.what {
            EventKind::Delivered { message, from, multicast: true } if from == s => {
                Some(message).filter(|m| h.message(*m).reliable)
            }
            _ => None,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::made::{
        A, B, C, deliver, id, install, names, now, push, push_at, send, together, view,
    };
    use super::*;

    /// A sends one message and is gone; B has it, and C if `both`. C is frozen for a while, or does
    /// not know whether it has the same as B, or both.
    fn a_is_gone(both: bool, frozen: bool, unknown: bool) -> Vec<Violation> {
        let mut h = together();
        let m = send(&mut h, A, None);
        deliver(&mut h, B, m);
        if both {
            deliver(&mut h, C, m);
        }
        if frozen {
            push(&mut h, C, EventKind::Frozen(true));
            push(&mut h, C, EventKind::Frozen(false));
        }
        if unknown {
            push(&mut h, C, EventKind::Trace(Trace::FlushIncomplete { of: vec![id(A)] }));
        }
        for l in [B, C] {
            install(&mut h, l, 9, B, &[B, C]);
        }
        check(&h)
    }

    #[test]
    fn survivors_with_the_same_messages_agree() {
        assert!(a_is_gone(true, false, false).is_empty());
    }

    #[test]
    fn a_survivor_without_a_message_that_another_delivered_breaks_c11a() {
        assert_eq!(names(&a_is_gone(false, false, false)), ["C11a"]);
    }

    /// A sends one message in a view of A and `others`, is gone, and B has the message.
    fn sent_in_a_view_of_a_and(others: &[Incarnation]) -> Vec<Violation> {
        let mut h = together();
        let members: Vec<Incarnation> = core::iter::once(A).chain(others.iter().copied()).collect();
        install(&mut h, A, 8, A, &members);
        let m = send(&mut h, A, None);
        deliver(&mut h, B, m);
        for l in [B, C] {
            install(&mut h, l, 9, B, &[B, C]);
        }
        check(&h)
    }

    #[test]
    fn what_was_sent_in_a_view_without_a_member_is_nothing_that_it_lacks() {
        assert_eq!(names(&sent_in_a_view_of_a_and(&[B, C])), ["C11a"]);
        assert!(sent_in_a_view_of_a_and(&[B]).is_empty());
    }

    #[test]
    fn a_survivor_that_was_out_of_reach_may_say_that_it_does_not_know() {
        assert!(a_is_gone(false, true, true).is_empty());
    }

    fn wait_for_view(h: &mut History, since: Time) {
        let frozen = Trace::TailRepair { view: view(9, B, &[B, C]).id, step: "frozen" };
        push_at(h, since, Some(B), EventKind::Trace(frozen));
    }

    #[test]
    fn a_fault_excuses_the_event_only_if_the_view_waited_for_a_timeout() {
        assert_eq!(names(&a_is_gone(true, true, true)), ["C11a"]);
    }

    #[test]
    fn a_difference_in_deliveries_justifies_the_event() {
        assert!(a_is_gone(false, false, true).is_empty());
    }

    /// B and C do not know what the other has of A, which is gone; before it something `happens`.
    fn nobody_knows(happens: impl FnOnce(&mut History)) -> Vec<Violation> {
        let mut h = together();
        happens(&mut h);
        let later = now(&h) + AFTERMATH;
        wait_for_view(&mut h, later);
        let later = later + NEARLY_A_SECOND;
        for l in [B, C] {
            let of = vec![id(A)];
            push_at(&mut h, later, Some(l), EventKind::Trace(Trace::FlushIncomplete { of }));
            install(&mut h, l, 9, B, &[B, C]);
        }
        check(&h)
    }

    #[test]
    fn a_survivor_that_does_not_know_although_all_could_be_asked_breaks_c11a() {
        assert_eq!(names(&nobody_knows(|_| {})), ["C11a"]);
    }

    #[test]
    fn only_who_had_to_be_asked_is_a_reason_not_to_know() {
        let cut = |a: usize, b: usize| {
            move |h: &mut History| push(h, A, EventKind::Split([(Host(a), Host(b))].into()))
        };
        assert!(nobody_knows(cut(1, 2)).is_empty());
        assert_eq!(nobody_knows(cut(0, 2)).len(), 2, "A is the one who is gone");
        assert!(nobody_knows(|h| push(h, C, EventKind::Frozen(true))).is_empty());
        assert_eq!(nobody_knows(|h| push(h, A, EventKind::Frozen(true))).len(), 2);
    }

    #[test]
    fn a_survivor_that_obeys_another_coordinator_is_a_reason_only_where_the_group_was_cut() {
        let rival = |cut: bool| {
            nobody_knows(move |h| {
                if cut {
                    push(h, A, EventKind::Split([(Host(0), Host(1))].into()));
                }
                install(h, C, 9, C, &[C, B]);
            })
        };
        // What C says itself has no reason in either case.
        assert_eq!((rival(false).len(), rival(true).len()), (2, 1));
    }

    #[test]
    fn a_survivor_that_has_missed_the_merge_of_both_is_a_reason_not_to_know() {
        let merged = |c_too: bool| {
            nobody_knows(move |h| {
                let parts = [view(3, A, &[A, B]), view(3, C, &[C])];
                let v = rgroups_core::View { subgroups: parts.into(), ..view(5, A, &[A, B, C]) };
                for l in if c_too { vec![A, B, C] } else { vec![A, B] } {
                    push(h, l, EventKind::View(Arc::new(v.clone())));
                }
            })
        };
        // What C says itself has no reason in either case.
        assert_eq!((merged(true).len(), merged(false).len()), (2, 1));
    }

    #[test]
    fn a_survivor_that_never_had_the_view_before_is_a_reason_not_to_know() {
        let grown = |c_too: bool| {
            nobody_knows(move |h| {
                for l in if c_too { vec![A, B, C] } else { vec![A, B] } {
                    install(h, l, 5, A, &[A, B, C]);
                }
            })
        };
        assert_eq!((grown(true).len(), grown(false).len()), (2, 1));
    }

    #[test]
    fn a_rival_view_made_during_a_cut_is_a_reason_after_it_too() {
        let waits_later = |cut: bool| {
            let mut h = together();
            push(
                &mut h,
                A,
                EventKind::Split(if cut { [(Host(0), Host(1))].into() } else { [].into() }),
            );
            install(&mut h, C, 9, C, &[C, B]);
            push(&mut h, A, EventKind::Split([].into()));
            let later = now(&h) + LONGEST_WAIT;
            wait_for_view(&mut h, later);
            let later = later + NEARLY_A_SECOND;
            push_at(
                &mut h,
                later,
                Some(B),
                EventKind::Trace(Trace::FlushIncomplete { of: vec![id(A)] }),
            );
            install(&mut h, B, 9, B, &[B, C]);
            check(&h).len()
        };
        assert_eq!((waits_later(true), waits_later(false)), (0, 1));
    }

    #[test]
    fn what_a_survivor_could_not_hear_and_no_other_one_has_is_a_reason_not_to_know() {
        let unheard = |to: usize, had_by: Option<Incarnation>| {
            nobody_knows(move |h| {
                push(h, A, EventKind::Split([(Host(0), Host(to))].into()));
                let m = send(h, A, None);
                deliver(h, A, m);
                push(h, A, EventKind::Split([].into()));
                if let Some(l) = had_by {
                    deliver(h, l, m);
                }
            })
        };
        assert!(unheard(2, None).is_empty());
        assert_eq!(unheard(9, Some(A)).len(), 2, "A's own copy counts for nothing");
        assert_eq!(unheard(9, None).len(), 2, "both could hear it");
    }

    #[test]
    fn what_was_over_when_the_view_came_is_no_reason_not_to_know() {
        let found = nobody_knows(|h| {
            push(h, C, EventKind::Frozen(true));
            push(h, C, EventKind::Frozen(false));
            push(h, C, EventKind::Consumes(None));
        });
        assert_eq!(names(&found), ["C11a"]);
    }

    #[test]
    fn without_copies_the_event_is_accepted_only_if_sequence_numbers_differed() {
        let violations = |of_c: (i64, Vec<i64>)| {
            let mut h = together();
            let view = view(9, B, &[B, C]).id;
            for (life, (delivered, ahead)) in [(B, (5, Vec::new())), (C, of_c)] {
                let position = Trace::TailPosition { view, of: id(A), delivered, ahead };
                push(&mut h, life, EventKind::Trace(position));
            }
            push(&mut h, B, EventKind::Trace(Trace::FlushIncomplete { of: vec![id(A)] }));
            [B, C].into_iter().for_each(|l| install(&mut h, l, 9, B, &[B, C]));
            check(&h).len()
        };
        assert_eq!([(5, vec![]), (4, vec![]), (5, vec![7])].map(violations), [1, 0, 0]);
    }

    #[test]
    fn a_survivor_must_report_the_ordered_tail_that_it_discards_and_no_other() {
        let violations = |discards: bool, reports: bool| {
            let mut h = History::default();
            let ids = [1, 2, 3].map(|n| capabilities::tagged(n << 32, 7, 0));
            for (i, id) in ids.into_iter().enumerate() {
                h.add_life(Host(i), format!("M{i}"), id);
            }
            let install = |h: &mut History, number, lives: &[Incarnation]| {
                let members: Vec<Uuid> = lives.iter().map(|l| ids[l.0]).collect();
                let view = Arc::new(View::new(number, ids[0], members));
                lives.iter().for_each(|l| push(h, *l, EventKind::View(Arc::clone(&view))));
            };
            install(&mut h, 3, &[A, B, C]);
            let tail = send(&mut h, B, None);
            deliver(&mut h, A, tail);
            if !discards {
                deliver(&mut h, C, tail);
            }
            install(&mut h, 4, &[A, C]);
            if reports {
                push(&mut h, C, EventKind::Trace(Trace::OrderedTailDiscarded { of: ids[1] }));
            }
            let next = send(&mut h, A, None);
            deliver(&mut h, C, next);
            let run = Run::of(&h, true);
            run.disagreements().len() + run.false_events().len()
        };
        assert_eq!([violations(true, true), violations(false, false)], [0, 0]);
        assert_eq!([violations(true, false), violations(false, true)], [1, 1]);
    }

    #[test]
    fn who_did_not_know_an_earlier_view_does_not_know_the_next_one() {
        let unknown = |h: &mut History, l| {
            push(h, l, EventKind::Trace(Trace::FlushIncomplete { of: vec![id(A)] }));
        };
        let mut h = together();
        push(&mut h, C, EventKind::Frozen(true));
        let frozen = Trace::TailRepair { view: view(8, B, &[B, C]).id, step: "frozen" };
        push(&mut h, B, EventKind::Trace(frozen));
        let timeout = now(&h) + NEARLY_A_SECOND;
        push_at(&mut h, timeout, Some(B), EventKind::Consumes(None));
        unknown(&mut h, B);
        install(&mut h, B, 8, B, &[B, C]);
        push(&mut h, C, EventKind::Frozen(false));
        let later = now(&h) + AFTERMATH * 2;
        push_at(&mut h, later, Some(C), EventKind::Consumes(None));
        unknown(&mut h, C);
        install(&mut h, C, 9, B, &[B, C]);
        assert!(check(&h).is_empty());
    }
}
