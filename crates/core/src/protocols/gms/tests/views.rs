//! Tests of announcing, accepting, acknowledging and recovering views.

use super::*;
use crate::MembershipEvent;
use crate::protocols::gms::payload;
use crate::testing::test_stack::view;

#[test]
fn later_views_are_sent_as_deltas() {
    let mut c = Cluster::formed(2);
    let is_delta: Vec<bool> = [3, 4]
        .map(|m| {
            c.at(1).arrive(m, payload::join_request(id(1), id(m)).wire);
            let sent = c.at(1).sent();
            let v = sent.iter().find(|m| m.is_multicast() && kind(m).is_some()).unwrap();
            for m in [2, 3, 4] {
                c.at(1).arrive(m, super::view_ack(id(1)).wire);
            }
            matches!(payload::read_view(&v.body), Some(payload::ViewAnnouncement::Delta(_)))
        })
        .into();
    assert_eq!(is_delta, [true, true]);
}

#[test]
fn view_without_higher_number_is_ignored() {
    let mut c = Cluster::formed(2);
    for n in [0, 1] {
        c.at(2).arrive(1, payload::view_multicast(&view(n, &[1, 2, 7]), None).wire);
    }
    assert_eq!(c.view_members(2), [1, 2]);
}

#[test]
fn a_view_without_this_member_is_ignored() {
    let mut c = Cluster::formed(3);
    c.at(3).arrive(1, payload::view_multicast(&view(9, &[1, 2]), None).wire);
    assert_eq!(c.view_members(3), [1, 2, 3]);
}

#[test]
fn view_from_non_member_is_ignored() {
    let mut c = Cluster::formed(2);
    c.at(2).arrive(7, payload::view_multicast(&view(9, &[7, 2]), None).wire);
    assert_eq!(c.view_members(2), [1, 2]);
}

#[test]
fn delta_with_wrong_base_triggers_view_request() {
    let mut c = Cluster::formed(2);
    c.add(3, GmsConfig::default());
    c.at(1).arrive(4, payload::join_request(id(1), id(4)).wire);
    // Member 2 misses the view that adds 4, and receives the view that adds 5 as a delta to it.
    c.settle_losing(|_, to, m| to == id(2) && kind(m) == Some(GmsKind::View));
    for m in [2, 3, 4] {
        c.at(1).arrive(m, super::view_ack(id(1)).wire);
    }
    assert_eq!(c.view_members(2), [1, 2, 3]);
    c.at(1).arrive(5, payload::join_request(id(1), id(5)).wire);
    c.settle();
    assert_eq!(c.view_members(2), [1, 2, 3, 4, 5]);
}

#[test]
fn unacknowledged_view_is_retransmitted() {
    let mut c = Cluster::formed(2);
    c.at(1).arrive(3, payload::join_request(id(1), id(3)).wire);
    c.settle_losing(|_, to, m| to == id(2) && kind(m) == Some(GmsKind::View));
    assert_eq!(c.view_members(2), [1, 2]);
    c.run(ms(1100));
    assert_eq!(c.view_members(2), [1, 2, 3]);
}

#[test]
fn view_without_its_sender_is_acknowledged_first() {
    let mut c = Cluster::formed(3);
    c.at(3).arrive(1, payload::view_multicast(&view(9, &[2, 3]), None).wire);
    let sent = c.at(3).sent();
    let ack = sent.iter().find(|m| kind(m) == Some(GmsKind::ViewAck)).unwrap();
    assert_eq!(ack.dest, Some(id(1).into()));
    assert_eq!(c.view_members(3), [2, 3]);
}

/// A gap in the view numbers may mean that the member missed a merged view. Only that view
/// specifies at which seqnos the receive windows for members from other partitions start.
#[test]
fn view_number_gap_triggers_view_request() {
    let mut c = Cluster::formed(2);
    c.at(2).arrive(1, payload::view_multicast(&view(3, &[1, 2, 3]), None).wire);
    let asked = c.at(2).sent().iter().filter_map(kind).collect::<Vec<_>>();
    assert_eq!((asked, c.view(2).id.id), (Vec::from([GmsKind::GetCurrentView]), 1));
    c.at(2).arrive(1, payload::view_unicast(id(2), &view(3, &[1, 2, 3]), None).wire);
    assert_eq!(c.view(2).id.id, 3);
    c.at(2).arrive(1, payload::view_multicast(&view(4, &[1, 2, 3]), None).wire);
    assert_eq!(c.view(2).id.id, 4, "the next view is accepted immediately");
}

#[test]
fn divergent_view_is_rejected_unless_from_jgroups() {
    let [ours, theirs] = [crate::types::capabilities::tagged(3, 9, 0), id(9)];
    let (one, two) = (id(1), id(2));
    for (creator, members, number) in [
        (ours, [ours, one, two], 1),
        (ours, [two, one, ours], 1),
        (ours, [one, two, ours], 2),
        (theirs, [theirs, one, two], 2),
    ] {
        let mut c = Cluster::formed(2);
        let v = View::new(2, creator, Vec::from(members));
        c.at(2).arrive(1, payload::view_unicast(two, &v, None).wire);
        assert_eq!(c.view(2).id.id, number, "{members:?}");
    }
}

#[test]
fn a_batch_is_split_at_a_view() {
    let mut c = Cluster::formed(2);
    let data = |n: u8| wire::Message::multicast(wire::Body::bytes(Vec::from([n])));
    let v = payload::view_multicast(&view(2, &[1, 2, 3]), None).wire;
    c.at(2).arrive_all(1, [data(1), v, data(2)]);
    let order: Vec<&str> = c
        .at(2)
        .app_events()
        .iter()
        .map(|e| match e {
            AppEvent::View(_) => "view",
            AppEvent::Deliver(_) => "data",
            _ => "other",
        })
        .collect();
    assert_eq!(order, ["data", "view", "data"]);
}

#[test]
fn views_in_one_batch_are_installed_in_order() {
    let mut c = Cluster::formed(2);
    let one = payload::view_multicast(&view(2, &[1, 2, 3]), None).wire;
    let two = payload::view_multicast(&view(3, &[1, 2]), Some(&view(2, &[1, 2, 3]))).wire;
    c.at(2).arrive_all(1, [one, two]);
    assert_eq!(view_numbers(&c.at(2).app_events()), [2, 3]);
}

#[test]
fn malformed_gms_payloads_are_ignored() {
    let mut c = Cluster::formed(2);
    for body in [wire::Body::Empty, wire::Body::bytes(Vec::from([0xff; 40]))] {
        for kind in [
            super::view_ack(id(2)),
            payload::view_request(id(2), Some(view(0, &[1]).id)),
            payload::view_multicast(&view(9, &[1]), None),
        ] {
            let mut m = kind.wire;
            m.body = body.clone();
            c.at(2).arrive(1, m);
        }
    }
    assert_eq!(c.view_members(2), [1, 2]);
}

#[test]
fn huge_view_number_is_rejected() {
    let mut c = Cluster::formed(2);
    c.at(2).arrive(1, payload::view_multicast(&view(u64::MAX >> 1, &[1, 2]), None).wire);
    assert_eq!(c.view(2).id.id, 1);
}

/// The `ViewSkipped` mutant must leave the members with different views, so that the simulator has
/// a disagreement to detect.
#[cfg(feature = "mutants")]
#[test]
fn view_skipped_mutant_diverges() {
    let mut c = Cluster::formed(2);
    c.at(2).stack.enable_mutant(crate::stack::mutants::Mutant::ViewSkipped);
    c.add(3, GmsConfig::default());
    assert_ne!(c.view(1), c.view(2));
}

#[cfg(feature = "mutants")]
#[test]
fn delta_on_wrong_base_mutant_diverges() {
    let mut c = Cluster::formed(2);
    c.at(2).stack.enable_mutant(crate::stack::mutants::Mutant::DeltaOnWrongBase);
    c.at(1).arrive(4, payload::join_request(id(1), id(4)).wire);
    c.settle_losing(|_, to, m| to == id(2) && kind(m) == Some(GmsKind::View));
    for m in [2, 4] {
        c.at(1).arrive(m, super::view_ack(id(1)).wire);
    }
    c.at(1).arrive(5, payload::join_request(id(1), id(5)).wire);
    c.settle();
    assert_eq!(c.view(1).id, c.view(2).id);
    assert_ne!(c.view(1), c.view(2));
}

fn missing_acks(c: &mut Cluster) -> u64 {
    let mut found = 0;
    c.at(1).stack.inspect(&mut |_, name, v| {
        if name == "missing_acks" {
            found = v;
        }
    });
    found
}

/// Returns a cluster in which 2 has not acknowledged the view that added 3 for `delay`, and 4 has
/// asked to join.
fn with_outstanding_acks(delay: Duration) -> Cluster {
    let mut c = Cluster::formed(2);
    c.at(1).arrive(3, payload::join_request(id(1), id(3)).wire);
    c.at(1).run(ms(1));
    c.at(1).arrive(3, super::view_ack(id(1)).wire);
    c.at(1).run(delay);
    c.at(1).arrive(4, payload::join_request(id(1), id(4)).wire);
    c.at(1).run(ms(1));
    c
}

fn ack_of(view: u64) -> wire::Message {
    super::view_ack(id(1)).wire.with_extension(wire::Extension::AcknowledgedView { view })
}

#[test]
fn ack_of_earlier_view_does_not_count_for_current() {
    let mut c = with_outstanding_acks(ms(1900));
    c.at(1).arrive(2, ack_of(2));
    c.at(1).run(ms(1));
    for m in [3, 4] {
        c.at(1).arrive(m, super::view_ack(id(1)).wire);
    }
    // The earlier view was retransmitted three times. Each copy is now acknowledged.
    for _ in 0..3 {
        c.at(1).arrive(2, ack_of(2));
        assert_eq!(missing_acks(&mut c), 1);
    }
    c.at(1).arrive(2, ack_of(3));
    assert_eq!(missing_acks(&mut c), 0);
}

#[test]
fn overdue_member_is_not_awaited_until_it_acknowledges_the_latest_view() {
    for (acknowledged, awaited) in [(2, 0), (3, 1)] {
        let mut c = with_outstanding_acks(ms(2100));
        for m in [3, 4] {
            c.at(1).arrive(m, ack_of(3));
        }
        assert_eq!(missing_acks(&mut c), 0);

        c.at(1).arrive(2, ack_of(acknowledged));
        c.at(1).arrive(5, payload::join_request(id(1), id(5)).wire);
        c.at(1).run(ms(1));
        for m in [3, 4, 5] {
            c.at(1).arrive(m, ack_of(4));
        }
        assert_eq!(missing_acks(&mut c), awaited);
    }
}

/// Returns the members from which `m` requests the current view within the given time.
fn view_requests(c: &mut Cluster, m: u64, duration: Duration) -> Vec<Uuid> {
    c.at(m).run(duration);
    let sent = c.at(m).sent();
    let is_view_request = |s: &&wire::Message| kind(s) == Some(GmsKind::GetCurrentView);
    sent.iter().filter(is_view_request).filter_map(|s| s.dest.as_ref()?.uuid()).collect()
}

#[test]
fn newer_view_is_requested_from_its_reporter() {
    let mut c = Cluster::formed(3);
    c.at(2).event_up(Event::Membership(MembershipEvent::NewerView(id(3))));
    assert_eq!(view_requests(&mut c, 2, ms(400)), [], "the view may be in flight");
    assert_eq!(view_requests(&mut c, 2, ms(200)), [id(3)]);
    c.at(2).event_up(Event::Membership(MembershipEvent::NewerView(id(7))));
    assert_eq!(view_requests(&mut c, 2, ms(1100)), [id(1)], "a non-member cannot respond");
}

#[test]
fn view_requests_back_off() {
    let mut c = Cluster::formed(3);
    let mut asked = 0;
    for _ in 0..100 {
        c.at(2).event_up(Event::Membership(MembershipEvent::NewerView(id(7))));
        asked += view_requests(&mut c, 2, ms(1000)).len();
    }
    assert!((5..=10).contains(&asked), "{asked}");
}

#[test]
fn missed_view_is_recovered_promptly() {
    let mut c = Cluster::formed(2);
    c.at(1).arrive(5, payload::join_request(id(1), id(5)).wire);
    let lost = |_, to, m: &wire::Message| to == id(2) && kind(m) == Some(GmsKind::View);
    c.settle_losing(lost);
    assert_eq!(c.view_members(2), [1, 2]);
    c.at(2).event_up(Event::Membership(MembershipEvent::NewerView(id(1))));
    c.run(ms(600));
    assert_eq!(c.view_members(2), [1, 2, 5]);
}

#[test]
fn coordinator_does_not_request_views() {
    let mut c = Cluster::formed(2);
    c.at(1).event_up(Event::Membership(MembershipEvent::NewerView(id(2))));
    assert_eq!(view_requests(&mut c, 1, ms(5000)), []);
}
