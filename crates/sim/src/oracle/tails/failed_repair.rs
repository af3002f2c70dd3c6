//! The situations in which tail repair can fail although the survivors have delivered the same
//! messages. They excuse a `FlushIncomplete`, but never its absence.

use super::run::Run;
use super::transition::{FlushIncompleteEvent, Transition};
use crate::addresses;
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId};
use crate::marks::SimMark;
use crate::network::Host;
use crate::oracle::Exemption;
use crate::oracle::faults::{FaultKind, Faults, LinkOutage};
use crate::oracle::views::merge_start;
use rgroups_core::types::capabilities;
use rgroups_core::{Duration, Evidence, OpResult, Time, Trace, Uuid, View, ViewId};
use std::collections::BTreeSet;

/// The maximum time for which a pending view waits to be installed.
pub(super) const LONGEST_WAIT: Duration = Duration::from_secs(3);

/// The minimum wait that counts as a timeout. The member that collects the survivors' reports waits
/// one second for each.
pub(in crate::oracle) const MIN_REPORT_WAIT: Duration = Duration::from_millis(750);

/// The maximum time to re-establish connections after a fault has ended.
pub(super) const RECOVERY: Duration = Duration::from_secs(2);

/// Returns the exemption under which `p` may raise `incomplete` although the survivors
/// delivered the same messages.
pub(super) fn exemption(
    run: &Run<'_>,
    p: &Transition,
    incomplete: &FlushIncompleteEvent,
) -> Option<Exemption> {
    let (h, local) = (run.h, run.h.id(p.incarnation));
    let incarnations: Vec<Incarnation> =
        p.survivors().filter_map(|m| h.incarnation_of(m)).collect();
    let timed_out = incomplete.at >= incomplete.since + MIN_REPORT_WAIT;
    // A JGroups joiner also prevents the view synchrony that total order needs.
    let is_java = |m: Uuid| !capabilities::is_rgroups(m);
    if p.survivors().any(is_java) || run.ordered && p.to.members.iter().copied().any(is_java) {
        Some(Exemption::JavaMembers)
    } else if p.survivors().any(|m| !p.to.from_same_view(local, m)) {
        Some(Exemption::TailInMerge)
    } else if timed_out
        && was_unreachable(h, &run.faults, &incarnations, incomplete.since, incomplete.at)
        || was_reported_before(run, p, incomplete, &incarnations)
    {
        Some(Exemption::FlushIncompleteReported)
    } else if timed_out && followed_another_view(run, p, incomplete, &incarnations) {
        Some(Exemption::ConcurrentViews)
    } else if lacks_common_start(run, p, incomplete, &incarnations) {
        Some(Exemption::TailWithoutCommonStart)
    } else {
        None
    }
}

/// Returns whether a survivor raised `FlushIncomplete` for the same departed member before an
/// earlier view. A tail that was declared incomplete stays incomplete, so `p` may repeat the
/// event.
fn was_reported_before(
    run: &Run<'_>,
    p: &Transition,
    incomplete: &FlushIncompleteEvent,
    incarnations: &[Incarnation],
) -> bool {
    let earlier =
        |q: &&Transition| incarnations.contains(&q.incarnation) && q.to.id.id < p.to.id.id;
    // Only skipped views count. If `p` installed a later view that contains the member, the
    // member has returned since.
    let skipped = |q: &&Transition| q.to.id.id > p.from.id.id;
    let events = run.transitions.iter().filter(earlier).filter(skipped);
    events
        .flat_map(|q| &q.incomplete)
        .any(|flush_event| flush_event.of.iter().any(|m| incomplete.of.contains(m)))
}

/// Returns whether a survivor could not report because it was in, or waited for, another view.
fn followed_another_view(
    run: &Run<'_>,
    p: &Transition,
    incomplete: &FlushIncompleteEvent,
    incarnations: &[Incarnation],
) -> bool {
    // A pending merged view is never superseded by a later view. A survivor that
    // was still waiting to install it therefore could not report for the next view in time.
    let still_merging = |q: &Transition| {
        incarnations.contains(&q.incarnation)
            && q.to.id == p.from.id
            && q.to.is_merge()
            && run.h.entries[q.at].at >= incomplete.since + MIN_REPORT_WAIT
    };
    // A merge that a partition interrupts may proceed without another coordinator.
    let start = merge_start(run.h, &p.to, incomplete.since)
        .map_or(incomplete.since, |i| run.h.entries[i].at);
    run.transitions.iter().any(still_merging)
        || (incarnations.iter().copied().chain(joined_by_skipped_merge(run, p)))
            .any(|q| was_in_competing_view(run.h, &run.faults, q, p, incomplete, start))
}

/// Returns the members that are both in the view that `p` installs and in a merged view that
/// `p` waited for but never installed. `p` expects tail reports from these members too.
fn joined_by_skipped_merge(run: &Run<'_>, p: &Transition) -> Vec<Incarnation> {
    let waited_for = |id: ViewId| {
        run.h.entries_of(p.incarnation).take_while(|(i, _)| *i < p.at).any(|(_, f)| {
                matches!(f.event, EventKind::Trace(Trace::TailRepair { view, step: "frozen" }) if view == id)
            })
    };
    let is_skipped = |v: &View| v.id.id > p.from.id.id && v.id != p.to.id && waited_for(v.id);
    let merges = run.transitions.iter().map(|q| &q.to).filter(|v| v.is_merge() && is_skipped(v));
    let members = merges.flat_map(|v| v.members.iter()).filter(|m| p.to.contains(**m));
    members.filter_map(|m| run.h.incarnation_of(*m)).collect()
}

/// Returns whether the survivors may have begun to receive a removed member's multicasts at
/// different seqnos, in which case repair can fail although they delivered the same messages.
fn lacks_common_start(
    run: &Run<'_>,
    p: &Transition,
    incomplete: &FlushIncompleteEvent,
    incarnations: &[Incarnation],
) -> bool {
    let h = run.h;
    // Find when the member began to wait for this particular view. `incomplete.since` may be
    // earlier, because it includes the wait for a superseded view.
    let announced = h.entries_of(p.incarnation).find_map(|(_, f)| match f.event {
        EventKind::Trace(Trace::TailRepair { view, step: "frozen" }) if view == p.to.id => {
            Some(f.at)
        }
        _ => None,
    });
    let had_excluded = |sender: &Uuid| {
        let views = h.incarnation_of(*sender).map(|s| h.views_of(s)).unwrap_or_default();
        let last = views.into_iter().rfind(|(i, _)| Some(h.entries[*i].at) <= announced);
        last.is_some_and(|(_, v)| !v.contains(h.id(p.incarnation)))
    };
    // Windows start at different points only if a survivor joined or merged while messages were
    // being lost. Otherwise a repair fails only by a timeout.
    let started_late = |q: &Incarnation| {
        let views =
            h.views_of(*q).into_iter().take_while(|(i, _)| h.entries[*i].at <= incomplete.at);
        let start = views.enumerate().filter(|(n, (_, v))| *n == 0 || v.is_merge()).last();
        start.is_some_and(|(_, (i, _))| {
            run.faults
                .link_outages(h)
                .iter()
                .any(|c| c.0 <= h.entries[i].at && c.1 + RECOVERY >= h.entries[i].at)
        })
    };
    let may_fail = incomplete.at >= incomplete.since + MIN_REPORT_WAIT
        || incarnations.iter().any(started_late);
    let lost_in_partition = |s: &Uuid| {
        was_lost_in_partition(h, run.faults.link_outages(h), *s, incarnations, incomplete.at)
    };
    let all_had_excluded = || !incomplete.of.is_empty() && incomplete.of.iter().all(had_excluded);
    let none_reached_a_joiner = || {
        let joined = |q: Incarnation| h.views_of(q).first().map(|(i, _)| *i);
        let mut earlier = incarnations.iter().filter(|q| joined(**q) < joined(p.incarnation));
        let is_unreached = |q: &Incarnation| {
            incomplete.of.iter().all(|s| has_never_heard(h, *q, *s, incomplete.at))
        };
        !incomplete.of.is_empty() && earlier.any(is_unreached)
    };
    let all_abandoned_a_backlog = || {
        let has_abandoned = |s: &Uuid| abandoned_backlog(h, *s, incarnations);
        !incomplete.of.is_empty() && incomplete.of.iter().all(has_abandoned)
    };
    incarnations.iter().any(|q| {
        missed_a_merge(h, *q, p, incomplete) || skipped_previous_view(h, *q, p, incomplete)
    }) || may_fail && (all_had_excluded() || incomplete.of.iter().any(lost_in_partition))
        || SimMark::JoinerNeverReached.reach_if(none_reached_a_joiner())
        || SimMark::BacklogAbandonedAfterStart.reach_if(all_abandoned_a_backlog())
}

/// Returns whether `s` has given up on a multicast that no survivor has, and one of the `survivors` has joined or merged
/// since it was sent. The start of that survivor can then lie beyond everything that the others have.
fn abandoned_backlog(h: &History, s: Uuid, survivors: &[Incarnation]) -> bool {
    let Some(sender) = h.incarnation_of(s) else { return false };
    let entries = || h.entries_of(sender);
    let gave_up = entries().find(|(_, entry)| matches!(entry.event, EventKind::Undelivered(_)));
    let Some((_, gave_up)) = gave_up else { return false };
    let is_delivered = |m: MessageId| {
        survivors.iter().flat_map(|q| h.entries_of(*q)).any(
            |(_, entry)| matches!(entry.event, EventKind::Delivered { message, .. } if message == m),
        )
    };
    let is_abandoned = |m: MessageId| h.message(m).to.is_none() && !is_delivered(m);
    let first_abandoned = entries().find(|(_, entry)| {
        let is_recent = entry.at + LONGEST_WAIT >= gave_up.at;
        matches!(entry.event, EventKind::Sent(m) if is_recent && is_abandoned(m))
    });
    let Some((sent, _)) = first_abandoned else { return false };
    survivors.iter().any(|q| {
        h.views_of(*q).iter().enumerate().any(|(n, (i, view))| {
            let is_start = n == 0 || view.is_merge() && !view.from_same_view(h.id(*q), s);
            is_start && view.contains(s) && *i > sent
        })
    })
}

/// Returns whether `joiner` has suspected `s` by `until`, without ever having heard from it. It then lacks
/// everything before the start of a later joiner.
fn has_never_heard(h: &History, joiner: Incarnation, s: Uuid, until: Time) -> bool {
    // The member measures the silence with its own clock.
    const DRIFT: Duration = Duration::from_millis(10);
    let Some((first_view, _)) = h.views_of(joiner).first().cloned() else { return false };
    let joined_at = h.entries[first_view].at;
    h.entries_of(joiner).any(|(_, entry)| match entry.event {
        EventKind::Trace(Trace::UnverifiedSuspicion {
            member,
            why: Evidence::Silence(silence),
            ..
        }) => member == s && entry.at <= until && entry.at <= joined_at + silence + DRIFT,
        _ => false,
    })
}

/// Returns whether one of `members` had departed, or was paused, slow, connecting slowly or cut off from another one,
/// while a view was pending from `since` to `until`.
pub(in crate::oracle) fn was_unreachable(
    h: &History,
    faults: &Faults,
    members: &[Incarnation],
    since: Time,
    until: Time,
) -> bool {
    let departed =
        |process: &Incarnation| h.departure_of(*process).is_some_and(|i| h.entries[i].at <= until);
    let overlaps = |from: Time, to: Time| from <= until && to + RECOVERY >= since;
    let stopped = faults.spans().iter().any(|s| {
        matches!(s.kind, FaultKind::Paused | FaultKind::Slow | FaultKind::ProxyDown)
            && s.of.is_some_and(|process| members.contains(&process))
            && overlaps(s.from, s.to)
    });
    let hosts: BTreeSet<Host> =
        members.iter().map(|process| h.incarnations[process.0].host).collect();
    let is_between =
        |(from, to, a, b)| hosts.contains(&a) && hosts.contains(&b) && overlaps(from, to);
    let awaits_handshake = |opened: Time| {
        (opened + handshake_time(h, opened)).min(until) >= opened.max(since) + MIN_REPORT_WAIT
    };
    let was_reconnecting = || {
        faults.spans().iter().any(|s| {
            s.kind == FaultKind::Reset
                && s.of.is_some_and(|process| members.contains(&process))
                && awaits_handshake(s.from)
        })
    };
    let was_connecting = || {
        let mut entries = members.iter().flat_map(|process| h.entries_of(*process));
        entries.any(|(_, entry)| match entry.event {
            EventKind::Trace(Trace::Link { peer, what: "connected" }) => {
                hosts.iter().any(|host| addresses::transport(*host) == peer)
                    && awaits_handshake(entry.at)
            }
            _ => false,
        })
    };
    stopped
        || members.iter().any(departed)
        || faults.link_outages(h).iter().copied().any(is_between)
        || SimMark::ViewMeetsSlowReconnection.reach_if(was_reconnecting())
        || was_connecting()
}

/// Returns the time that the handshake of a connection takes if it is opened `at` this time.
fn handshake_time(h: &History, at: Time) -> Duration {
    let changes = h.entries.faults().filter_map(|entry| match entry.event {
        EventKind::HandshakeTime(time) if entry.at <= at => Some(time),
        _ => None,
    });
    changes.last().unwrap_or_default()
}

/// Returns whether the survivor `q` was following a competing view while the member of `p` waited
/// for its report. That is the case if:
/// - `q` was in a view that does not contain that member, or
/// - during a partition, `q` installed or waited for a view of another coordinator.
fn was_in_competing_view(
    h: &History,
    faults: &Faults,
    q: Incarnation,
    p: &Transition,
    incomplete: &FlushIncompleteEvent,
    change_start: Time,
) -> bool {
    let local = h.id(p.incarnation);
    let member = |host: Host| {
        p.from
            .members
            .iter()
            .chain(p.to.members.iter().filter(|_| p.to.is_merge()))
            .filter_map(|m| h.incarnation_of(*m))
            .any(|process| h.incarnations[process.0].host == host)
    };
    // The partition must overlap the view change, or the arrival of the other coordinator's view.
    let is_partitioned = |competing_view_time: Time| {
        faults.link_outages(h).iter().copied().any(|(from, to, a, b)| {
            from <= incomplete.at
                && to >= change_start.min(competing_view_time)
                && member(a)
                && member(b)
        })
    };
    let views = h.views_of(q);
    let end_of = |i: usize| views.get(i + 1).map_or(Time(u64::MAX), |(at, _)| h.entries[*at].at);
    // The awaited view may have been announced again with a higher number, so a competing view is
    // recognized by its creator, not by its number.
    let is_competing = |v: ViewId| v.id > p.from.id.id && v.creator != p.to.id.creator;
    let waits_for_competing_view = h.entries_of(q).any(|(_, f)| {
        let EventKind::Trace(Trace::TailRepair { view, step: "frozen" }) = f.event else {
            return false;
        };
        q != p.incarnation
            && f.at <= incomplete.at
            && view.id >= p.to.id.id
            && is_competing(view)
            && is_partitioned(f.at)
    });
    waits_for_competing_view
        || views.iter().enumerate().any(|(i, (at, v))| {
            let installed_at = h.entries[*at].at;
            let current =
                installed_at <= incomplete.at + LONGEST_WAIT && end_of(i) >= incomplete.since;
            current && (!v.contains(local) || is_competing(v.id) && is_partitioned(installed_at))
        })
}

/// Returns whether the survivor `q` was still in a view from before a merge that united it with
/// `p`'s member. Its report on the departed member then has a different starting point.
fn missed_a_merge(
    h: &History,
    q: Incarnation,
    p: &Transition,
    incomplete: &FlushIncompleteEvent,
) -> bool {
    let current =
        h.views_of(q).into_iter().take_while(|(i, _)| h.entries[*i].at <= incomplete.at).last();
    let Some((_, current)) = current else { return false };
    let merges = h.views_of(p.incarnation).into_iter().filter(|(i, v)| *i < p.at && v.is_merge());
    let missed = |v: &View| v.contains(h.id(q)) && v.id.id > current.id.id;
    merges.into_iter().any(|(_, v)| missed(&v))
}

/// Returns whether the survivor `q` never installed the view that `p` comes from. It then cannot
/// report on members that joined with that view, or on messages sent in it.
fn skipped_previous_view(
    h: &History,
    q: Incarnation,
    p: &Transition,
    incomplete: &FlushIncompleteEvent,
) -> bool {
    let mut before =
        h.views_of(q).into_iter().take_while(|(i, _)| h.entries[*i].at <= incomplete.at);
    incomplete.of.iter().any(|s| p.from.contains(*s)) && before.all(|(_, v)| v.id != p.from.id)
}

/// Returns whether a survivor missed a multicast of `s` because it was cut off from `s`, and no
/// other survivor has the multicast either: only `s` or other departed members had it.
fn was_lost_in_partition(
    h: &History,
    link_outages: &[LinkOutage],
    s: Uuid,
    survivors: &[Incarnation],
    until: Time,
) -> bool {
    let Some(sender) = h.incarnation_of(s) else { return false };
    let host = |process: Incarnation| h.incarnations[process.0].host;
    let unreached = |at: Time| {
        let hosts = || survivors.iter().map(|q| host(*q));
        // An outage in either direction stalls the connection and prevents retransmission requests.
        let is_link =
            |c: &(Time, Time, Host, Host), q| [(c.2, c.3), (c.3, c.2)].contains(&(host(sender), q));
        link_outages.iter().any(|c| c.0 <= at && at <= c.1 && hosts().any(|q| is_link(c, q)))
    };
    let before = || h.entries.iter().take_while(|f| f.at <= until);
    let mut unreached_sends: BTreeSet<MessageId> = before()
        .filter(|f| f.incarnation == Some(sender) && unreached(f.at))
        .filter_map(|f| match f.event {
            EventKind::Sent(m) => Some(m),
            _ => None,
        })
        .collect();
    let mut multicasts = BTreeSet::new();
    for f in before() {
        // A multicast that the sender accepted counts even if no member delivered it, because a
        // large message may have been transmitted only in part.
        if let EventKind::Resolved(m, OpResult::Sent) = f.event
            && h.message(m).to.is_none()
            && h.message(m).reliable
        {
            multicasts.insert(m);
        }
        if let EventKind::Delivered { message, from, multicast: true } = f.event
            && from == s
            && h.message(message).reliable
        {
            multicasts.insert(message);
            if f.incarnation.is_some_and(|process| survivors.contains(&process)) {
                unreached_sends.remove(&message);
            }
        }
    }
    unreached_sends.intersection(&multicasts).next().is_some()
}
