//! Tests of MERGE3 on a single member.

use super::*;
use crate::testing::test_stack::{TestStack, id, view};
use crate::{DiscoveryEvent, Found, MembershipEvent};
use alloc::boxed::Box;
use alloc::vec::Vec;

/// Returns member 1, the coordinator of view 5 = {1, 2}.
fn member(config: Merge3Config) -> TestStack {
    let mut s = TestStack::new(1, Vec::from([Box::new(Merge3::new(config)) as Box<dyn Protocol>]));
    s.install(view(5, &[1, 2]));
    s.sent();
    s
}

/// Returns an INFO message, which announces the id of view `v`.
fn info(v: &View) -> wire::Message {
    let header = Merge3Header::Info {
        view: Some(v.id.to_wire()),
        name: Some("x".into()),
        physical: Some(SocketAddr::from(([127, 0, 0, 1], 9000)).into()),
    };
    message(None, header, Body::Empty).wire
}

fn kinds(sent: &[wire::Message]) -> Vec<&'static str> {
    let kind = |m: &wire::Message| match m.headers.get(ProtId::MERGE3)? {
        Header::Merge3(h) => Some(match **h {
            Merge3Header::Info { .. } => "info",
            Merge3Header::ViewRequest => "ask",
            Merge3Header::ViewResponse => "view",
        }),
        _ => None,
    };
    sent.iter().filter_map(kind).collect()
}

fn merges(s: &TestStack) -> usize {
    let above = s.above.lock().unwrap();
    above
        .iter()
        .filter(|(_, e)| matches!(e, Event::Membership(MembershipEvent::MergeViews { .. })))
        .count()
}

#[test]
fn view_is_announced_periodically() {
    let mut s = member(Merge3Config::default());
    s.run(Duration::from_secs(150));
    let n = kinds(&s.sent()).len();
    assert!((9..=31).contains(&n), "{n} announcements in 150 s");
}

#[test]
fn member_hides_its_view_while_merging_is_suspended() {
    for multicast in [true, false] {
        let mut s = member(Merge3Config { multicast, ..Merge3Config::default() });
        s.stack.inject_change(crate::GroupChange::SuspendMerging(true));
        s.arrive(3, info(&view(7, &[3])));
        s.arrive(3, message(None, Merge3Header::ViewRequest, Body::Empty).wire);
        s.run(Duration::from_secs(60));
        assert_eq!(kinds(&s.sent()), [""; 0]);

        s.stack.inject_change(crate::GroupChange::SuspendMerging(false));
        s.run(Duration::from_secs(60));
        assert!(kinds(&s.sent()).contains(&"info"));
    }
}

#[test]
fn reply_to_differing_view_is_rate_limited() {
    let mut s = member(Merge3Config::default());
    s.arrive(3, info(&view(7, &[3])));
    s.arrive(4, info(&view(8, &[4])));
    assert_eq!(kinds(&s.sent()), ["info"]);
}

#[test]
fn matching_view_gets_no_reply() {
    let mut s = member(Merge3Config::default());
    s.arrive(2, info(&view(5, &[1, 2])));
    assert_eq!(kinds(&s.sent()), [""; 0]);
}

#[test]
fn reply_is_unicast_without_multicast() {
    let mut s = member(Merge3Config { multicast: false, ..Merge3Config::default() });
    s.arrive(3, info(&view(7, &[3])));
    assert_eq!(s.sent()[0].dest, Some(id(3).into()));
}

#[test]
fn view_announcement_uses_discovery_without_multicast() {
    let mut s = member(Merge3Config { multicast: false, ..Merge3Config::default() });
    s.event_down(Event::Membership(MembershipEvent::AnnounceView));
    assert_eq!(s.sent()[0].dest, Some(id(2).into()), "a JGroups member may lack the address");
    let at = SocketAddr::from(([127, 0, 0, 1], 9000));
    let other = |m, physical| Found {
        member: id(m),
        server: true,
        coordinator: false,
        first_hand: true,
        physical,
    };
    let members = Vec::from([other(3, Some(at)), other(1, Some(at)), other(4, None)]);
    s.event_up(Event::Discovery(DiscoveryEvent::Found { purpose: Purpose::Merge, members }));
    let sent = s.sent();
    assert_eq!((sent.len(), &sent[0].dest), (1, &Some(id(3).into())));
}

#[test]
fn prospective_leader_fetches_and_reports_views() {
    let mut s = member(Merge3Config::default());
    s.arrive(3, info(&view(7, &[3])));
    s.run(Duration::from_millis(1100));
    assert!(kinds(&s.sent()).contains(&"ask"));
    let response = message(None, Merge3Header::ViewResponse, encode_view(&view(7, &[3]))).wire;
    s.arrive(3, wire::Message { dest: Some(id(1).into()), ..response });
    assert_eq!(merges(&s), 1);
}

/// Returns a member that knows view 5 = {1, 2} and view 7 = {3, 2}, and has requested the view of
/// member 2.
fn with_a_member_in_two_views() -> TestStack {
    let mut s = member(Merge3Config::default());
    s.arrive(3, info(&view(7, &[3, 2])));
    s.run(Duration::from_millis(1100));
    s.sent();
    report_view(&mut s, 3, &view(7, &[3, 2]));
    assert_eq!((kinds(&s.sent()), merges(&s)), (Vec::from(["ask"]), 0));
    s
}

fn report_view(s: &mut TestStack, from: u64, v: &View) {
    let response = message(None, Merge3Header::ViewResponse, encode_view(v)).wire;
    s.arrive(from, wire::Message { dest: Some(id(1).into()), ..response });
}

#[test]
fn member_in_two_views_is_queried() {
    let mut s = with_a_member_in_two_views();
    report_view(&mut s, 2, &view(5, &[1, 2]));
    assert_eq!(merges(&s), 1);
}

#[test]
fn merge_starts_after_view_request_times_out() {
    let mut s = with_a_member_in_two_views();
    s.run(FOLLOW_UP_WAIT + Duration::from_millis(10));
    assert_eq!(merges(&s), 1);
}

#[test]
fn transient_view_difference_causes_no_merge() {
    let mut s = member(Merge3Config::default());
    s.arrive(2, info(&view(4, &[1, 2])));
    s.run(Duration::from_millis(1100));
    let response = message(None, Merge3Header::ViewResponse, encode_view(&view(5, &[1, 2]))).wire;
    s.arrive(2, wire::Message { dest: Some(id(1).into()), ..response });
    s.run(Duration::from_secs(5));
    assert_eq!(merges(&s), 0);
}

#[test]
fn non_member_multicast_triggers_announcement() {
    let mut s = member(Merge3Config::default());
    s.arrive(9, wire::Message::multicast(Body::Empty));
    s.arrive(9, wire::Message::multicast(Body::Empty));
    assert_eq!(kinds(&s.sent()), ["info"]);
    s.arrive(2, wire::Message::multicast(Body::Empty));
    assert_eq!(kinds(&s.sent()), [""; 0]);
}

#[test]
fn view_request_from_non_member_is_served() {
    let mut s = member(Merge3Config::default());
    let ask = message(Some(id(1).into()), Merge3Header::ViewRequest, Body::Empty).wire;
    s.arrive(3, ask);
    let sent = s.sent();
    assert_eq!(read_view(&sent[0].body).as_ref(), Some(&*view(5, &[1, 2])));
}

#[test]
fn outdated_local_view_is_checked_early() {
    let mut s = member(Merge3Config::default());
    // Member 3 has not noticed its exclusion.
    s.arrive(3, info(&view(4, &[1, 2, 3])));
    s.run(Duration::from_millis(1100));
    assert!(kinds(&s.sent()).contains(&"ask"));
}

#[test]
fn non_leading_coordinator_delays_its_merge_check() {
    let mut s = TestStack::new(5, Vec::from([Box::new(Merge3::new(Merge3Config::default())) as _]));
    s.install(view(5, &[5, 6]));
    s.arrive(3, info(&view(7, &[3])));
    s.run(Duration::from_secs(4));
    assert!(!kinds(&s.sent()).contains(&"ask"), "member 3 leads");
    s.run(Duration::from_secs(2));
    assert!(kinds(&s.sent()).contains(&"ask"), "member 3 did not start a merge");
}

#[test]
fn lost_members_are_probed_by_unicast() {
    let mut s = member(Merge3Config { multicast: false, ..Merge3Config::default() });
    let at = SocketAddr::from(([127, 0, 0, 1], 9000));
    s.install(view(6, &[1, 2, 3]));
    s.stack.inject_change(crate::GroupChange::Learn {
        member: id(3),
        name: None,
        physical: Some(at),
    });
    s.install(view(7, &[1, 2]));
    s.sent();
    s.run(Duration::from_secs(11));
    let probes = s.sent().iter().filter(|m| m.dest == Some(id(3).into())).count();
    assert!((2..=3).contains(&probes), "{probes}");
    s.run(Duration::from_secs(3_600));
    s.sent();
    s.run(Duration::from_secs(120));
    let probes = s.sent().iter().filter(|m| m.dest == Some(id(3).into())).count();
    assert!((1..=4).contains(&probes), "{probes} probes after an hour");
}
