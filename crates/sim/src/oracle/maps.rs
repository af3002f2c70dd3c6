//! Checks replicated maps (K6), in stacks in which members outside the primary view refuse
//! operations.
//!
//! The changes of a map are linearizable. At rest (after faults and operations have ended), every
//! replica in the primary view equals the result of those changes.
//!
//! A map exists only in memory. If the group continues in a view in which no member has had the
//! latest replica, the map is reset, and from then on only the equality of the replicas is checked.
//!
//! A *primary* view is the one that the PRIMARY protocol allows to make progress during a
//! partition, by default the majority. Each primary view succeeds the previous one, in a *chain*; a
//! quorum of restarted processes may begin a new chain, which also resets the map. A replica is *in
//! sync* in a view once it is known to be current there. `Availability` requires success once the
//! group has converged after the last fault, unless no primary view can form.
//!
//! The input is a `History`, the event log of a simulated run. An *incarnation* is one lifetime of
//! a member's process. An `Exemption` is a documented exception to an invariant.

use super::objects::{Availability, not_linearizable};
use super::{Exemption, Violation, primary};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MapChangeResult, MapHistoryEvent};
use crate::linearizability;
use crate::linearizability::Call;
use crate::linearizability::models::{Map, MapOp, MapResponse};
use rgroups_core::services::map::{Change, Replica};
use rgroups_core::wire::Value;
use rgroups_core::{Time, ViewId};
use std::collections::BTreeMap;

type Calls = Vec<Call<MapOp, MapResponse>>;

/// Checks that map changes are linearizable and that all replicas are equal at rest (K6).
#[must_use]
pub fn check(h: &History, members: u64) -> Vec<Violation> {
    if entries(h).next().is_none() {
        return Vec::new();
    }
    let restart = primary::new_chain_start(h).map(|at| (at, Exemption::QuorumRestart));
    let reset = restart
        .into_iter()
        .chain(replicas_lost_at(h).map(|at| (at, Exemption::LostReplicas)))
        .min();
    let availability = Availability::of(h, members);
    let is_primary = primary::lost_majority(h, members).is_none();
    let mut problems = Vec::new();
    let mut calls = BTreeMap::new();
    let mut replicas = Vec::new();
    for (at, incarnation, entry) in entries(h) {
        match entry {
            MapHistoryEvent::ChangeStarted(n, change) => {
                calls.extend(op(change).map(|op| (n, Call { op, begun: at.0, ended: None })))
            }
            MapHistoryEvent::ChangeEnded(n, outcome) => {
                let Some(call) = calls.get_mut(n) else { continue };
                let done = matches!(outcome, MapChangeResult::Done(_));
                if availability.violates("K6/available", Time(call.begun), done) {
                    let name = h.name(incarnation);
                    problems.push(format!("{name} failed to make change {n} after convergence"));
                }
                match outcome {
                    MapChangeResult::Done(response) => {
                        call.ended = Some((at.0, to_response(response)))
                    }
                    MapChangeResult::NotDone => drop(calls.remove(n)),
                    MapChangeResult::Unknown => {}
                }
            }
            MapHistoryEvent::ReplicaSampled(replica) if is_primary => {
                replicas.push((at, incarnation, replica))
            }
            MapHistoryEvent::ReplicaSampled(_) | MapHistoryEvent::InSync(_) => {}
        }
    }
    if let Some([(_, a, _), (_, b, _)]) = replicas.windows(2).find(|pair| pair[0].2 != pair[1].2) {
        problems.push(format!("the replicas of {} and {} differ at rest", h.name(*a), h.name(*b)));
    }
    let mut by_key: BTreeMap<String, Calls> = BTreeMap::new();
    for call in calls.into_values() {
        by_key.entry(call.op.key().to_owned()).or_default().push(call);
    }
    for (key, mut calls) in by_key {
        calls.extend(replicas.first().map(|(at, _, replica)| read(replica, &key, *at)));
        let why = not_linearizable("K6", reset, |end| {
            let mut before: Calls = calls.iter().filter(|c| c.begun < end.0).cloned().collect();
            for call in &mut before {
                call.ended.take_if(|(at, _)| *at >= end.0);
            }
            linearizability::check(&Map, &before)
        });
        problems.extend(why.map(|why| format!("key {key} {why}")));
    }
    problems.into_iter().map(|text| Violation::new("K6", text)).collect()
}

fn entries(h: &History) -> impl Iterator<Item = (Time, Incarnation, &MapHistoryEvent)> {
    h.entries.iter().filter_map(|f| match &f.event {
        EventKind::Map(entry) => Some((f.at, f.incarnation?, entry)),
        _ => None,
    })
}

/// Returns the time at which all up-to-date replicas were lost: the group continued in a view in
/// which no member had been in sync in the view of the last acknowledged change, or in a later one.
#[must_use]
pub fn replicas_lost_at(h: &History) -> Option<Time> {
    let mut in_sync: BTreeMap<Incarnation, ViewId> = BTreeMap::new();
    let mut acknowledged_in = None;
    for (at, incarnation, entry) in entries(h) {
        match entry {
            MapHistoryEvent::ChangeEnded(_, MapChangeResult::Done(_)) => {
                acknowledged_in = acknowledged_in.max(in_sync.get(&incarnation).copied())
            }
            MapHistoryEvent::InSync(id) => {
                let (_, view) = h.views_of(incarnation).into_iter().find(|(_, v)| v.id == *id)?;
                let latest =
                    view.members.iter().filter_map(|m| in_sync.get(&h.incarnation_of(*m)?)).max();
                // No member of this newer view has a replica as recent as the last acknowledged
                // change.
                if latest.copied() < acknowledged_in && Some(*id) > acknowledged_in {
                    return Some(at);
                }
                in_sync.insert(incarnation, *id);
            }
            _ => {}
        }
    }
    None
}

/// Converts a change for the linearizability checker. Only the changes that swarms (randomized
/// simulation runs) make are supported.
fn op(change: &Change) -> Option<MapOp> {
    match change {
        Change::Put { key, value } => Some(MapOp::Put(text(key), text(value).into())),
        Change::PutIfAbsent { key, value } => {
            Some(MapOp::PutIfAbsent(text(key), text(value).into()))
        }
        Change::Remove { key } => Some(MapOp::Remove(text(key))),
        _ => None,
    }
}

fn read(replica: &Replica, key: &str, at: Time) -> Call<MapOp, MapResponse> {
    let value = replica.iter().find(|(k, _)| text(k) == key).map_or(&Value::Null, |(_, v)| v);
    Call { op: MapOp::Get(key.to_owned()), begun: at.0, ended: Some((at.0, to_response(value))) }
}

fn to_response(response: &Value) -> MapResponse {
    MapResponse::Previous((*response != Value::Null).then(|| text(response).into()))
}

fn text(value: &Value) -> String {
    format!("{value:?}")
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::history::Phase;
    use rgroups_core::{Duration, PrimaryStatus, Trace};

    fn put(n: i32) -> Change {
        Change::Put { key: Value::Int(0), value: Value::Int(n) }
    }

    fn change(h: &mut History, by: Incarnation, n: i32, end: MapChangeResult) {
        push(h, by, EventKind::Map(MapHistoryEvent::ChangeStarted(n as usize, put(n))));
        push(h, by, EventKind::Map(MapHistoryEvent::ChangeEnded(n as usize, end)));
    }

    #[test]
    fn lost_map_change_violates_k6() {
        let mut h = three_members_in_one_view();
        change(&mut h, A, 1, MapChangeResult::Done(Value::Null));
        change(&mut h, B, 2, MapChangeResult::Done(Value::Int(1)));
        assert_eq!(check(&h, 3), []);
        change(&mut h, C, 3, MapChangeResult::Done(Value::Int(1)));
        assert_eq!(names(&check(&h, 3)), ["K6"]);
    }

    #[test]
    fn unknown_change_may_apply_but_refused_may_not() {
        for (end, valid) in [(MapChangeResult::Unknown, true), (MapChangeResult::NotDone, false)] {
            let mut h = three_members_in_one_view();
            change(&mut h, A, 1, end);
            change(&mut h, B, 2, MapChangeResult::Done(Value::Int(1)));
            assert_eq!(check(&h, 3).is_empty(), valid);
        }
    }

    #[test]
    fn replicas_at_rest_must_match_the_changes() {
        for (values, valid) in [([1, 1], true), ([1, 2], false), ([2, 2], false)] {
            let mut h = three_members_in_one_view();
            change(&mut h, A, 1, MapChangeResult::Done(Value::Null));
            phase(&mut h, Phase::Converged);
            for (incarnation, value) in [A, B].into_iter().zip(values) {
                let (view, lasts) = (ViewId { id: 3, creator: id(A) }, Duration::from_secs(9));
                push(
                    &mut h,
                    incarnation,
                    EventKind::Trace(Trace::Primary {
                        view,
                        primary_status: PrimaryStatus::Yes,
                        lasts,
                    }),
                );
                let mut replica = Replica::default();
                replica.apply(put(value));
                push(&mut h, incarnation, EventKind::Map(MapHistoryEvent::ReplicaSampled(replica)));
            }
            assert_eq!(check(&h, 3).is_empty(), valid, "{values:?}");
        }
    }
}
