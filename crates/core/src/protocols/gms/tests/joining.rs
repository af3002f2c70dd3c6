//! Tests of joining a group and of forming a new one.

use super::*;
use crate::protocols::gms::payload;
use crate::testing::test_stack::view;
use crate::wire::Flags;
use crate::{Digest, MembershipEvent, StabilityEvent};

fn join_rsp(v: &View, digest: &Digest) -> wire::Message {
    payload::join_response(id(9), v, digest, Flags::empty()).unwrap().wire
}

fn digest_of(v: &View) -> Digest {
    v.members.iter().map(|m| (*m, SeqnoPair::default())).collect()
}

/// Returns a cluster in which member 9 has sent a join request to member 1.
fn joiner() -> Cluster {
    let mut c = Cluster::idle(0);
    c.discovery_results.lock().unwrap().push(found(1, true, true));
    c.add(9, GmsConfig::default());
    c
}

#[test]
fn first_member_forms_group() {
    let mut c = Cluster::idle(1);
    let v = c.view(1);
    assert_eq!((v.id.id, v.id.creator, &v.members[..]), (0, id(1), &[id(1)][..]));
    assert_eq!(view_numbers(&c.at(1).app_events()), [0]);
}

#[test]
fn a_joiner_and_the_members_install_the_same_view() {
    let mut c = Cluster::formed(3);
    let v = c.view(1);
    assert_eq!(v.members[..], [id(1), id(2), id(3)]);
    assert_eq!((c.view(2), c.view(3)), (Arc::clone(&v), v));
}

#[test]
fn joiners_of_one_turn_share_one_view() {
    let mut c = Cluster::idle(1);
    c.at(1).app_events();
    for m in [5, 6, 7] {
        let m = payload::join_request(id(1), id(m)).wire;
        let from = wire::Message { src: Some(joiner_address(&m)), ..m };
        c.at(1).arrive(from.src.as_ref().unwrap().uuid().unwrap().lsb, from.clone());
    }
    c.settle();
    assert_eq!(c.view_members(1), [1, 5, 6, 7]);
    assert_eq!(view_numbers(&c.at(1).app_events()), [1]);
}

fn joiner_address(m: &wire::Message) -> wire::Address {
    match m.headers.get(ProtId::GMS) {
        Some(Header::Gms(h)) => h.member.clone().unwrap(),
        _ => unreachable!("a request names its joiner"),
    }
}

#[test]
fn joiners_during_ack_round_share_next_view() {
    let mut c = Cluster::formed(2);
    for m in [5, 6] {
        c.at(1).arrive(m, payload::join_request(id(1), id(m)).wire);
        c.at(1).run(ms(1));
        c.at(1).arrive(m + 10, payload::join_request(id(1), id(m + 10)).wire);
        c.at(1).run(ms(1));
    }
    assert_eq!(c.view_members(1), [1, 2, 5]);
    c.run(ms(2100));
    assert_eq!(c.view_members(1), [1, 2, 5, 15, 6, 16]);
}

#[test]
fn view_and_join_response_may_reorder_and_repeat() {
    for view_first in [true, false] {
        let mut c = joiner();
        let v = view(4, &[1, 9]);
        let announcement = payload::view_unicast(id(9), &v, None).wire;
        let response = join_rsp(&v, &digest_of(&v));
        let order =
            if view_first { [&announcement, &response] } else { [&response, &announcement] };
        for m in order.into_iter().chain(order) {
            c.at(9).arrive(1, m.clone());
        }
        assert_eq!(view_numbers(&c.at(9).app_events()), [4], "view first: {view_first}");
    }
}

#[test]
fn the_digest_is_set_once_and_before_the_view() {
    let mut c = joiner();
    let v = view(4, &[1, 9]);
    let response = join_rsp(&v, &digest_of(&v));
    c.at(9).arrive(1, response.clone());
    c.at(9).arrive(1, response);
    let below = c.at(9).below.lock().unwrap().clone();
    let steps: Vec<&str> = below
        .iter()
        .filter_map(|(_, e)| match e {
            Event::Stability(StabilityEvent::SetDigest(_)) => Some("digest"),
            Event::Membership(MembershipEvent::View(_)) => Some("view"),
            Event::Membership(MembershipEvent::BecomeServer) => Some("server"),
            _ => None,
        })
        .collect();
    // The test layer that records these events is at the bottom of the stack, so it sees the view
    // only once, on its way down.
    assert_eq!(steps, ["digest", "view", "server"]);
}

#[test]
fn join_response_without_joiner_is_rejected() {
    let mut c = joiner();
    let v = view(4, &[1, 2]);
    c.at(9).arrive(1, join_rsp(&v, &digest_of(&v)));
    assert!(c.at(9).stack.group().view.is_none());
}

#[test]
fn unsolicited_join_response_is_ignored() {
    let mut c = joiner();
    let v = view(4, &[2, 9]);
    c.at(9).arrive(2, join_rsp(&v, &digest_of(&v)));
    assert!(c.at(9).stack.group().view.is_none());
}

#[test]
fn rejection_fails_join() {
    let mut c = joiner();
    let refusal = wire::JoinRsp::reject("authentication failed");
    let v = view(4, &[1, 9]);
    let mut m = join_rsp(&v, &digest_of(&v));
    m.body = wire::Body::bytes(wire::Encode::to_bytes(&refusal));
    c.at(9).arrive(1, m);
    let events = c.at(9).app_events();
    let failed = |e: &AppEvent| matches!(e, AppEvent::ConnectFailed { reason, stack_mismatch: false } if reason.ends_with("rejected the join: authentication failed"));
    assert!(events.iter().any(failed));
}

#[test]
fn late_join_response_is_accepted() {
    let mut c = joiner();
    c.run(ms(2100));
    let v = view(4, &[1, 9]);
    c.at(9).arrive(1, join_rsp(&v, &digest_of(&v)));
    assert_eq!(c.view_members(9), [1, 9]);
}

#[test]
fn unresponsive_coordinator_is_tried_twice() {
    let mut c = joiner();
    c.run(ms(6500));
    let asked = c.traces(9).iter().filter(|t| matches!(t, Trace::JoinAttempt { .. })).count();
    assert_eq!(asked, 2);
    assert_eq!(c.view_members(9), [9]);
}

#[test]
fn live_coordinator_is_retried_until_join_succeeds() {
    let mut c = Cluster::idle(0);
    c.discovery_results.lock().unwrap().push(responder(1, true, true));
    c.add(9, GmsConfig::default());
    c.run(ms(25_000));
    assert!(c.at(9).stack.group().view.is_none(), "a second group must not be formed");
    let v = view(4, &[1, 9]);
    c.at(9).arrive(1, join_rsp(&v, &digest_of(&v)));
    assert_eq!(c.view_members(9), [1, 9]);
}

#[test]
fn recently_seen_coordinator_is_retried() {
    let mut c = Cluster::idle(0);
    c.discovery_results.lock().unwrap().push(responder(1, true, true));
    c.add(9, GmsConfig::default());
    c.discovery_results.lock().unwrap().clear();
    c.run(ms(9_000));
    assert!(c.at(9).stack.group().view.is_none(), "the responses may have been lost");
    let asked = c.traces(9).iter().filter(|t| matches!(t, Trace::JoinAttempt { .. })).count();
    assert!(asked >= 4, "{asked}");
    c.run(ms(5_000));
    assert_eq!(c.view_members(9), [9], "the coordinator now counts as dead");
}

#[test]
fn join_failure_lists_discovered_members() {
    let mut c = Cluster::idle(0);
    c.discovery_results
        .lock()
        .unwrap()
        .extend([responder(1, true, true), responder(2, true, false)]);
    c.add(9, GmsConfig::default());
    c.run(ms(35_000));
    let failed = c.at(9).app_events().into_iter().find_map(|e| match e {
        AppEvent::ConnectFailed { reason, .. } => Some(reason),
        _ => None,
    });
    let reason = failed.expect("join fails");
    let fragments = ["responds to discovery, but not to", "coordinator", "member", "times"];
    assert!(fragments.iter().all(|s| reason.contains(s)), "{reason}");
}

#[test]
fn founded_event_describes_discovery() {
    let mut c = Cluster::idle(0);
    c.discovery_results.lock().unwrap().push(found(1, true, true));
    c.add(9, GmsConfig::default());
    c.run(ms(6_500));
    let events = c.at(9).app_events();
    let how = events.iter().find_map(|e| match e {
        AppEvent::Founded { how } => Some(how.clone()),
        _ => None,
    });
    let how = how.expect("a group is founded");
    assert!(
        how.contains("reported by others") && how.contains("2 join requests unanswered"),
        "{how}"
    );
    let first = |e: &AppEvent| matches!(e, AppEvent::Founded { .. });
    assert!(first(&events[0]), "Founded precedes the view");
}

#[test]
fn view_without_join_response_triggers_early_retry() {
    let mut c = joiner();
    c.at(9).arrive(1, payload::view_unicast(id(9), &view(4, &[1, 9]), None).wire);
    c.at(9).sent();
    c.run(ms(600));
    let asked = c.traces(9).iter().filter(|t| matches!(t, Trace::JoinAttempt { .. })).count();
    assert_eq!(asked, 2);
}

#[test]
fn joiner_finds_live_coordinator_beside_dead_one() {
    let mut c = Cluster::idle(1);
    *c.discovery_results.lock().unwrap() = Vec::from([found(7, true, true), found(1, true, true)]);
    c.add(2, GmsConfig::default());
    c.run(ms(2100));
    assert_eq!(c.view_members(2), [1, 2]);
}

#[test]
fn concurrent_joiners_form_one_group_without_merge() {
    let mut c = Cluster::idle(0);
    *c.discovery_results.lock().unwrap() = (1..=4).map(|m| found(m, false, false)).collect();
    for m in (1..=4).rev() {
        c.add(m, GmsConfig::default());
    }
    *c.discovery_results.lock().unwrap() = Vec::from([found(1, true, true)]);
    c.run(ms(500));
    for m in 1..=4 {
        assert_eq!(c.view(m).members.len(), 4);
        assert!(!c.view(m).is_merge());
    }
}

#[test]
fn joiner_forms_group_if_lowest_joiner_does_not() {
    let mut c = Cluster::idle(0);
    *c.discovery_results.lock().unwrap() = Vec::from([found(1, false, false)]);
    c.add(2, GmsConfig::default());
    c.run(ms(250));
    assert!(c.at(2).stack.group().view.is_none(), "the lower joiner may form the group");
    c.run(ms(150));
    assert_eq!(c.view_members(2), [2]);
}

#[test]
fn joiner_forms_group_if_no_coordinator_is_reachable() {
    let mut c = Cluster::idle(0);
    *c.discovery_results.lock().unwrap() = Vec::from([found(1, true, false)]);
    c.add(2, GmsConfig::default());
    c.run(ms(2300));
    assert_eq!(c.view_members(2), [2]);
}

#[test]
fn slow_coordinator_still_admits_joiner() {
    let mut c = joiner();
    c.run(ms(5500));
    let v = view(4, &[1, 9]);
    c.at(9).arrive(1, join_rsp(&v, &digest_of(&v)));
    assert_eq!(c.view_members(9), [1, 9]);
}

#[test]
fn repeated_join_response_is_oob() {
    let mut c = Cluster::formed(2);
    c.at(1).arrive(2, payload::join_request(id(1), id(2)).wire);
    let sent = c.at(1).sent();
    let response = sent.iter().find(|m| kind(m) == Some(GmsKind::JoinRsp)).unwrap();
    assert!(response.has(Flags::OOB));
    assert_eq!(c.view(1).id.id, 1, "no new view is created");
}

#[test]
fn only_coordinator_admits_members() {
    let mut c = Cluster::formed(2);
    c.at(2).arrive(9, payload::join_request(id(2), id(9)).wire);
    c.settle();
    assert_eq!(c.view_members(2), [1, 2]);
}

#[test]
fn view_multicast_precedes_join_response() {
    let mut c = Cluster::idle(1);
    c.at(1).arrive(9, payload::join_request(id(1), id(9)).wire);
    let kinds: Vec<_> = c.at(1).sent().iter().filter_map(kind).collect();
    assert_eq!(kinds, [GmsKind::View, GmsKind::JoinRsp]);
}

#[test]
fn a_join_can_be_abandoned() {
    let mut c = joiner();
    c.leave(9);
    c.run(ms(1100));
    assert_eq!(c.left(9), Some(false));
}
