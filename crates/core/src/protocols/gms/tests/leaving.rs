//! Tests of leaving a group.

use super::*;
use crate::MembershipEvent;
use crate::protocols::gms::payload;
use crate::protocols::gms::{MAX_REASON, eviction};
use crate::wire::Flags;

#[test]
fn a_member_leaves() {
    let mut c = Cluster::formed(3);
    c.leave(3);
    c.settle();
    assert_eq!(c.left(3), Some(true));
    assert_eq!((c.view_members(1), c.view_members(2)), (Vec::from([1, 2]), Vec::from([1, 2])));
}

#[test]
fn next_member_succeeds_leaving_coordinator() {
    let mut c = Cluster::formed(3);
    c.leave(1);
    c.settle();
    assert_eq!(c.left(1), Some(true));
    let v = c.view(3);
    assert_eq!((&v.members[..], v.id.creator), (&[id(2), id(3)][..], id(2)));
}

#[test]
fn last_member_leaves_immediately() {
    let mut c = Cluster::formed(1);
    c.leave(1);
    assert_eq!(c.left(1), Some(true));
}

#[test]
fn leave_response_is_unreliable_and_precedes_view() {
    let mut c = Cluster::formed(3);
    c.at(1).arrive(3, payload::leave_request(id(1), id(3)).wire);
    let sent = c.at(1).sent();
    let kinds: Vec<_> = sent.iter().filter_map(kind).collect();
    assert_eq!(kinds, [GmsKind::LeaveRsp, GmsKind::View]);
    assert!(sent[0].has(Flags::NO_RELIABILITY));
}

#[test]
fn leave_is_retried_after_lost_response() {
    let mut c = Cluster::formed(3);
    c.leave(3);
    let mut lost = false;
    c.settle_losing(|_, _, m| {
        let first = !lost && kind(m) == Some(GmsKind::LeaveRsp);
        lost |= first;
        first || kind(m) == Some(GmsKind::View)
    });
    assert_eq!(c.left(3), None);
    c.run(ms(250));
    assert_eq!(c.left(3), Some(true));
}

#[test]
fn leave_times_out_without_response() {
    let mut c = Cluster::formed(2);
    c.kill(1);
    c.leave(2);
    c.run(ms(1010));
    assert_eq!(c.left(2), Some(false));
}

#[test]
fn leaves_continue_with_next_coordinator() {
    let mut c = Cluster::formed(10);
    for m in 6..=10 {
        c.leave(m);
    }
    // The coordinator removes the leavers, but its responses and views do not reach them.
    c.settle_losing(|_, to, m| {
        to > id(5) && matches!(kind(m), Some(GmsKind::LeaveRsp | GmsKind::View))
    });
    c.leave(1);
    c.run(ms(300));
    for m in 6..=10 {
        assert_eq!(c.left(m), Some(true), "member {m}");
    }
    assert_eq!(c.view_members(2), [2, 3, 4, 5]);
}

#[test]
fn oldest_members_can_leave_concurrently() {
    for n in 2..=5 {
        for k in 1..=n {
            let mut c = Cluster::formed(n);
            for m in 1..=k {
                c.leave(m);
            }
            c.run(ms(500));
            for m in 1..=k {
                assert_eq!(c.left(m), Some(true), "{k} of {n} leave: member {m}");
            }
            for m in k + 1..=n {
                let rest: Vec<u64> = (k + 1..=n).collect();
                assert_eq!(c.view_members(m), rest, "{k} of {n} leave");
            }
        }
    }
}

#[test]
fn last_coordinator_confirms_pending_leaves() {
    let mut c = Cluster::formed(3);
    c.leave(2);
    c.leave(3);
    // The requests arrive in the turn in which the coordinator starts its own leave.
    for m in [2, 3] {
        c.at(1).arrive(m, payload::leave_request(id(1), id(m)).wire);
    }
    c.leave(1);
    assert_eq!(c.left(1), Some(true), "no member remains");
    c.settle();
    assert_eq!([2, 3].map(|m| c.left(m)), [Some(true); 2]);
}

#[test]
fn consecutive_leaves_are_confirmed_in_any_order() {
    for order in [[1, 3, 2], [3, 1, 2], [2, 1, 3], [2, 3, 1]] {
        let mut c = Cluster::formed(4);
        for m in order {
            c.leave(m);
            c.run(ms(10));
        }
        c.run(ms(500));
        for m in order {
            assert_eq!(c.left(m), Some(true), "order {order:?}, member {m}");
        }
        assert_eq!(c.view_members(4), [4]);
    }
}

#[test]
fn coordinator_finishes_view_before_leaving() {
    let mut c = Cluster::formed(3);
    c.at(1).arrive(4, payload::join_request(id(1), id(4)).wire);
    c.at(1).run(ms(1));
    c.leave(1);
    // The successor receives the leave request after the coordinator's last view, and creates a
    // later one.
    c.at(1).arrive(4, super::view_ack(id(1)).wire);
    c.settle();
    assert_eq!((c.view(2).id.id, c.view_members(3)), (4, Vec::from([2, 3, 4])));
}

#[test]
fn duplicate_leave_requests_create_one_view() {
    let mut c = Cluster::formed(3);
    for _ in 0..3 {
        c.at(1).arrive(3, payload::leave_request(id(1), id(3)).wire);
    }
    c.settle();
    assert_eq!(view_numbers(&c.at(1).app_events()), [3]);
}

#[test]
fn leave_request_of_non_member_is_confirmed() {
    let mut c = Cluster::formed(2);
    c.at(1).arrive(9, payload::leave_request(id(1), id(9)).wire);
    assert_eq!(c.at(1).sent().iter().filter_map(kind).next(), Some(GmsKind::LeaveRsp));
}

#[test]
fn non_member_cannot_remove_members() {
    let mut c = Cluster::formed(3);
    c.at(1).arrive(9, payload::leave_request(id(1), id(3)).wire);
    c.settle();
    assert_eq!(c.view_members(1), [1, 2, 3]);
}

#[test]
fn survivor_recovers_view_missed_after_leave() {
    let mut c = Cluster::formed(3);
    c.leave(1);
    c.settle_losing(|from, to, m| from == id(2) && to == id(3) && kind(m) == Some(GmsKind::View));
    assert_eq!(c.view_members(3), [1, 2, 3]);
    c.run(ms(1100));
    assert_eq!(c.view_members(3), [2, 3]);
}

#[test]
fn exclusion_reaches_jgroups_coordinator_as_suspicion() {
    // These UUIDs carry no capability flags, so all members count as JGroups members.
    let mut c = Cluster::formed(3);
    let s = c.at(3);
    s.sent();
    s.event_down(Event::Membership(MembershipEvent::Exclude([id(2)].into())));
    assert_eq!(s.sent().iter().filter_map(kind).count(), 0, "JGroups ignores forwarded leaves");
    let below = s.below.lock().unwrap();
    assert!(below.iter().any(|(_, e)| matches!(e, Event::Membership(MembershipEvent::Exclude(list)) if list[..] == [id(2)])));
}

#[test]
fn coordinator_excludes_directly_and_notifies_member() {
    let mut c = Cluster::formed(3);
    c.at(1).event_down(Event::Membership(MembershipEvent::Exclude([id(3), id(77)].into())));
    c.settle();
    assert_eq!((c.view_members(1), c.view_members(2)), (Vec::from([1, 2]), Vec::from([1, 2])));
    let events = c.at(3).app_events();
    assert!(events.iter().any(|e| matches!(e, AppEvent::Rejoining { .. })), "{events:?}");
}

#[test]
fn queued_leave_waits_up_to_five_timeouts() {
    let mut c = Cluster::formed(2);
    c.kill(1);
    c.leave(2);
    for _ in 0..9 {
        c.run(ms(500));
        c.at(2).arrive(1, wire::Message::of_extension(id(2), wire::Extension::LeaveQueued));
    }
    assert_eq!(c.left(2), None);
    c.run(ms(510));
    assert_eq!(c.left(2), Some(false));
}

#[test]
fn non_coordinator_does_not_confirm_unknown_leaver() {
    let mut c = Cluster::formed(2);
    c.at(2).sent();
    c.at(2).arrive(9, payload::leave_retry(id(2), id(9)).wire);
    assert_eq!(c.at(2).sent().iter().filter_map(kind).next(), None);
}

#[test]
fn eviction_needs_a_valid_reason() {
    let mut c = Cluster::formed(2);
    let long = [b'x'; MAX_REASON + 1];
    for (reason, expected) in [(&b"\xff"[..], 0), (&long, 0), (&long[1..], 1)] {
        let body = wire::Body::bytes(reason.to_vec());
        c.at(2).app_events();
        c.at(2).arrive(1, wire::Message { body, ..eviction::notice(id(2), id(2), "") });
        let events = c.at(2).app_events();
        assert_eq!(events.iter().filter(|e| matches!(e, AppEvent::Notice(_))).count(), expected);
    }
}

#[test]
fn only_members_can_evict() {
    let mut c = Cluster::formed(2);
    for (sender, expected) in [(9, 0), (1, 1)] {
        c.at(2).app_events();
        c.at(2).arrive(sender, eviction::notice(id(2), id(2), "slow"));
        let events = c.at(2).app_events();
        assert_eq!(events.iter().filter(|e| matches!(e, AppEvent::Notice(_))).count(), expected);
    }
}
