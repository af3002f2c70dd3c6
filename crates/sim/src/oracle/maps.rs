//! K6: all changes of a map are those of one map, each at one moment between its beginning and its end, and
//! at rest every copy in the primary view is that map. For stacks whose minorities refuse.
//!
//! A map is in memory only. Where a view goes on of which no member has had the latest copy, it has begun
//! anew, and from there on only the equality of the copies is judged.

use super::objects::{Availability, not_linearizable};
use super::{Limit, Violation, primary};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MapEnd, MapFact};
use crate::linear;
use crate::linear::Call;
use crate::linear::models::{Map, MapAnswer, MapOp};
use rgroups_core::services::map::{Change, Replica};
use rgroups_core::wire::Value;
use rgroups_core::{Time, ViewId};
use std::collections::BTreeMap;

type Calls = Vec<Call<MapOp, MapAnswer>>;

/// Checks K6.
#[must_use]
pub fn check(h: &History, members: u64) -> Vec<Violation> {
    if facts(h).next().is_none() {
        return Vec::new();
    }
    let restart = primary::began_anew(h).map(|at| (at, Limit::QuorumRestart));
    let reset =
        restart.into_iter().chain(copy_is_gone(h).map(|at| (at, Limit::LostReplicas))).min();
    let availability = Availability::of(h, members);
    let is_primary = primary::lost_majority(h, members).is_none();
    let mut wrong = Vec::new();
    let mut calls = BTreeMap::new();
    let mut copies = Vec::new();
    for (at, life, fact) in facts(h) {
        match fact {
            MapFact::Changes(n, change) => {
                calls.extend(op(change).map(|op| (n, Call { op, begun: at.0, ended: None })))
            }
            MapFact::Changed(n, how) => {
                let Some(call) = calls.get_mut(n) else { continue };
                let done = matches!(how, MapEnd::Done(_));
                if availability.violates("K6/available", Time(call.begun), done) {
                    let who = h.name(life);
                    wrong.push(format!("{who} could not make change {n}, though all is well"));
                }
                match how {
                    MapEnd::Done(answer) => call.ended = Some((at.0, had(answer))),
                    MapEnd::NotDone => drop(calls.remove(n)),
                    MapEnd::Unknown => {}
                }
            }
            MapFact::Copy(copy) if is_primary => copies.push((at, life, copy)),
            MapFact::Copy(_) | MapFact::InStep(_) => {}
        }
    }
    if let Some([(_, a, _), (_, b, _)]) = copies.windows(2).find(|pair| pair[0].2 != pair[1].2) {
        wrong.push(format!("the copies of {} and {} differ at rest", h.name(*a), h.name(*b)));
    }
    let mut by_key: BTreeMap<String, Calls> = BTreeMap::new();
    for call in calls.into_values() {
        by_key.entry(call.op.key().to_owned()).or_default().push(call);
    }
    for (key, mut calls) in by_key {
        calls.extend(copies.first().map(|(at, _, copy)| read(copy, &key, *at)));
        let why = not_linearizable("K6", reset, |end| {
            let mut before: Calls = calls.iter().filter(|c| c.begun < end.0).cloned().collect();
            for call in &mut before {
                call.ended.take_if(|(at, _)| *at >= end.0);
            }
            linear::check(&Map, &before)
        });
        wrong.extend(why.map(|why| format!("key {key} {why}")));
    }
    wrong.into_iter().map(|text| Violation::new("K6", text)).collect()
}

fn facts(h: &History) -> impl Iterator<Item = (Time, Incarnation, &MapFact)> {
    h.facts.iter().filter_map(|f| match &f.what {
        EventKind::Map(fact) => Some((f.at, f.life?, fact)),
        _ => None,
    })
}

/// When a view went on of which no member had been in step in the view of the last answer, or since.
#[must_use]
pub fn copy_is_gone(h: &History) -> Option<Time> {
    let mut in_step: BTreeMap<Incarnation, ViewId> = BTreeMap::new();
    let mut answered_in = None;
    for (at, life, fact) in facts(h) {
        match fact {
            MapFact::Changed(_, MapEnd::Done(_)) => {
                answered_in = answered_in.max(in_step.get(&life).copied())
            }
            MapFact::InStep(id) => {
                let (_, view) = h.views_of(life).into_iter().find(|(_, v)| v.id == *id)?;
                let latest = view.members.iter().filter_map(|m| in_step.get(&h.life_of(*m)?)).max();
                if latest.copied() < answered_in && Some(*id) > answered_in {
                    return Some(at);
                }
                in_step.insert(life, *id);
            }
            _ => {}
        }
    }
    None
}

/// Of the changes that swarms make.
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

fn read(copy: &Replica, key: &str, at: Time) -> Call<MapOp, MapAnswer> {
    let value = copy.iter().find(|(k, _)| text(k) == key).map_or(&Value::Null, |(_, v)| v);
    Call { op: MapOp::Get(key.to_owned()), begun: at.0, ended: Some((at.0, had(value))) }
}

fn had(answer: &Value) -> MapAnswer {
    MapAnswer::Had((*answer != Value::Null).then(|| text(answer).into()))
}

fn text(value: &Value) -> String {
    format!("{value:?}")
}

#[cfg(test)]
mod tests {
    use super::super::made::*;
    use super::*;
    use crate::history::Phase;
    use rgroups_core::{Duration, PrimaryStatus, Trace};

    fn put(n: i32) -> Change {
        Change::Put { key: Value::Int(0), value: Value::Int(n) }
    }

    fn change(h: &mut History, by: Incarnation, n: i32, end: MapEnd) {
        push(h, by, EventKind::Map(MapFact::Changes(n as usize, put(n))));
        push(h, by, EventKind::Map(MapFact::Changed(n as usize, end)));
    }

    #[test]
    fn a_change_that_was_answered_and_is_lost_breaks_k6() {
        let mut h = together();
        change(&mut h, A, 1, MapEnd::Done(Value::Null));
        change(&mut h, B, 2, MapEnd::Done(Value::Int(1)));
        assert_eq!(check(&h, 3), []);
        change(&mut h, C, 3, MapEnd::Done(Value::Int(1)));
        assert_eq!(names(&check(&h, 3)), ["K6"]);
    }

    #[test]
    fn a_change_of_unknown_end_may_show_and_one_that_was_refused_may_not() {
        for (end, fits) in [(MapEnd::Unknown, true), (MapEnd::NotDone, false)] {
            let mut h = together();
            change(&mut h, A, 1, end);
            change(&mut h, B, 2, MapEnd::Done(Value::Int(1)));
            assert_eq!(check(&h, 3).is_empty(), fits);
        }
    }

    #[test]
    fn at_rest_all_copies_are_what_the_changes_have_made() {
        for (values, fits) in [([1, 1], true), ([1, 2], false), ([2, 2], false)] {
            let mut h = together();
            change(&mut h, A, 1, MapEnd::Done(Value::Null));
            phase(&mut h, Phase::Converged);
            for (life, value) in [A, B].into_iter().zip(values) {
                let (view, lasts) = (ViewId { id: 3, creator: id(A) }, Duration::from_secs(9));
                push(
                    &mut h,
                    life,
                    EventKind::Trace(Trace::Primary {
                        view,
                        primary_status: PrimaryStatus::Yes,
                        lasts,
                    }),
                );
                let mut copy = Replica::default();
                copy.carry_out(put(value));
                push(&mut h, life, EventKind::Map(MapFact::Copy(copy)));
            }
            assert_eq!(check(&h, 3).is_empty(), fits, "{values:?}");
        }
    }
}
