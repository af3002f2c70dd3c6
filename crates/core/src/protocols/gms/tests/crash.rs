//! Tests of the exclusion of crashed members and of coordinator succession.

use super::*;
use crate::FailureEvent;
use crate::protocols::gms::payload;

#[test]
fn the_coordinator_excludes_a_suspect() {
    let mut c = Cluster::formed(3);
    c.kill(3);
    c.suspect(1, &[3]);
    c.settle();
    assert_eq!((c.view_members(1), c.view_members(2)), (Vec::from([1, 2]), Vec::from([1, 2])));
}

#[test]
fn next_member_succeeds_crashed_coordinator() {
    let mut c = Cluster::formed(3);
    c.kill(1);
    c.suspect(2, &[1]);
    c.settle();
    let v = c.view(3);
    assert_eq!((&v.members[..], v.id.creator), (&[id(2), id(3)][..], id(2)));
}

#[test]
fn simultaneous_suspicions_create_one_view() {
    for order in [[1, 2], [2, 1]] {
        let mut c = Cluster::formed(4);
        c.kill(1);
        c.kill(2);
        for m in order {
            c.suspect(3, &[m]);
            c.suspect(4, &[m]);
        }
        c.settle();
        assert_eq!(view_numbers(&c.at(3).app_events()), [4]);
        assert_eq!((c.view_members(3), c.view(3)), (Vec::from([3, 4]), c.view(4)));
    }
}

/// Member 3 receives none of the views that 1 creates before it crashes, and 4 receives all of
/// them.
#[test]
fn successor_numbers_its_view_above_missed_views() {
    for missed in 1..=3 {
        let mut c = Cluster::formed(4 + missed);
        for n in 0..missed {
            c.kill(5 + n);
            c.suspect(1, &[5 + n]);
            c.run_losing(ms(3_000), |_, to, _| to == id(3));
        }
        assert_eq!(
            (c.view(3).members.len(), c.view_members(4)),
            (4 + missed as usize, [1, 2, 3, 4].into())
        );
        let theirs = c.view(4).id.id;
        c.kill(1);
        c.kill(2);
        let dead: Vec<u64> = [1, 2].into_iter().chain(5..5 + missed).collect();
        c.suspect(3, &dead);
        c.settle();
        let v = c.view(3);
        assert_eq!((&v.members[..], v.id.creator), (&[id(3), id(4)][..], id(3)));
        assert!(v.id.id > theirs, "{} above {theirs}", v.id.id);
        assert_eq!(c.view(4), v);
    }
}

#[test]
fn only_first_survivor_acts_on_suspicion() {
    let mut c = Cluster::formed(3);
    c.suspect(3, &[1]);
    c.settle();
    assert_eq!(c.view_members(3), [1, 2, 3]);
}

#[test]
fn withdrawn_suspicion_has_no_effect() {
    let mut c = Cluster::formed(3);
    c.suspect(1, &[3]);
    c.at(1).event_up(Event::Failure(FailureEvent::Unsuspect(Vec::from([id(3)]))));
    c.settle();
    assert_eq!(c.view_members(1), [1, 2, 3]);
}

#[test]
fn suspicions_of_self_and_non_members_are_ignored() {
    let mut c = Cluster::formed(2);
    c.suspect(1, &[1, 9]);
    c.run(ms(100));
    assert_eq!(c.view_members(1), [1, 2]);
}

#[test]
fn view_ack_of_suspect_is_not_awaited() {
    let mut c = Cluster::formed(5);
    for m in [2, 3, 4, 5] {
        c.kill(m);
    }
    c.suspect(1, &[2, 3]);
    c.run(ms(10));
    // These two are suspected while their acknowledgements of the view {1, 4, 5} are outstanding.
    c.suspect(1, &[4, 5]);
    c.run(ms(10));
    assert_eq!(c.view_members(1), [1]);
}

#[test]
fn successor_responds_to_joiner_of_crashed_coordinator() {
    let mut c = Cluster::formed(2);
    c.discovery_results.lock().unwrap().push(found(2, true, true));
    c.members.push(TestStack::new(
        9,
        Vec::from([
            Box::new(StubLayer::default()) as Box<dyn Protocol>,
            Box::new(Gms::new(GmsConfig::default())),
        ]),
    ));
    c.at(1).arrive(3, payload::join_request(id(1), id(3)).wire);
    c.settle_losing(|_, _, m| kind(m) == Some(GmsKind::JoinRsp));
    c.kill(1);
    c.suspect(2, &[1]);
    c.settle();
    // The joiner is already in the view and retries with the new coordinator.
    c.at(2).arrive(3, payload::join_request(id(2), id(3)).wire);
    let answered = c.at(2).sent().iter().any(|m| kind(m) == Some(GmsKind::JoinRsp));
    assert!(answered);
}

#[test]
fn request_during_ack_round_is_not_lost() {
    let mut c = Cluster::formed(4);
    c.kill(4);
    c.at(1).arrive(9, payload::join_request(id(1), id(9)).wire);
    c.settle();
    c.suspect(1, &[4]);
    c.at(1).arrive(8, payload::join_request(id(1), id(8)).wire);
    c.at(1).arrive(9, super::view_ack(id(1)).wire);
    c.settle();
    assert_eq!(c.view_members(1), [1, 2, 3, 9, 8]);
}
