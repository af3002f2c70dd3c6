//! Tests of merging partitions.

use super::*;
use crate::protocols::gms::payload;
use crate::testing::test_stack::view;
use crate::wire::MergeId;

/// Returns members 1 to `n`, split into `partition` and the rest, after both sides have installed
/// their views.
fn split(n: u64, partition: &[u64]) -> Cluster {
    let mut c = Cluster::formed(n);
    let others: Vec<u64> = (1..=n).filter(|m| !partition.contains(m)).collect();
    c.split(partition);
    c.suspect(partition[0], &others);
    c.suspect(others[0], partition);
    c.run(ms(20));
    for (m, side) in [(partition[0], partition), (others[0], &others[..])] {
        assert_eq!(c.view_members(m), side);
        c.at(m).app_events();
    }
    c
}

fn merge_views(events: &[AppEvent]) -> Vec<Arc<View>> {
    events
        .iter()
        .filter_map(|e| match e {
            AppEvent::View(v) if v.is_merge() => Some(Arc::clone(v)),
            _ => None,
        })
        .collect()
}

#[test]
fn merged_view_lists_both_subgroups() {
    let mut c = split(4, &[3, 4]);
    c.blocked_links.clear();
    c.run(ms(8000));
    let v = c.view(1);
    assert_eq!(v.members[..], [id(1), id(2), id(3), id(4)]);
    let sides: Vec<&[Uuid]> = v.subgroups.iter().map(|s| &s.members[..]).collect();
    assert_eq!(sides, [&[id(1), id(2)][..], &[id(3), id(4)][..]]);
    for m in 2..=4 {
        assert_eq!(c.view(m), v);
    }
}

#[test]
fn healed_partition_creates_one_merged_view() {
    let mut c = split(3, &[3]);
    c.blocked_links.clear();
    c.run(ms(60_000));
    for m in 1..=3 {
        assert_eq!(merge_views(&c.at(m).app_events()).len(), 1, "member {m}");
    }
}

#[test]
fn partition_heals_within_seconds() {
    let mut c = split(3, &[3]);
    c.blocked_links.clear();
    c.run(ms(6500));
    assert_eq!(c.view_members(3), [1, 2, 3]);
}

#[test]
fn several_partitions_merge() {
    let mut c = Cluster::formed(5);
    c.split(&[2]);
    c.split(&[5]);
    c.split(&[3, 4]);
    c.suspect(1, &[2, 3, 4, 5]);
    c.suspect(2, &[1, 3, 4, 5]);
    c.suspect(3, &[1, 2, 5]);
    c.suspect(5, &[1, 2, 3, 4]);
    c.run(ms(3000));
    assert_eq!((c.view_members(2), c.view_members(4)), (Vec::from([2]), Vec::from([3, 4])));
    c.blocked_links.clear();
    c.run(ms(20_000));
    let v = c.view(1);
    assert_eq!(v.members.len(), 5);
    for m in 2..=5 {
        assert_eq!(c.view(m), v);
    }
}

#[test]
fn merged_view_has_highest_number() {
    let mut c = split(3, &[3]);
    let before = [c.view(1).id.id, c.view(3).id.id];
    c.blocked_links.clear();
    c.run(ms(8000));
    assert!(before.iter().all(|n| *n < c.view(1).id.id));
}

#[test]
fn merge_omits_unresponsive_members() {
    let mut c = split(4, &[3, 4]);
    c.blocked_links.clear();
    c.kill(4);
    // No failure detector suspects it, so merges wait for 10 s.
    c.run(ms(30_000));
    assert_eq!(
        (c.view_members(1), c.view_members(3)),
        (Vec::from([1, 2, 3]), Vec::from([1, 2, 3]))
    );
}

#[test]
fn merge_times_out_if_its_leader_never_concludes() {
    let mut c = split(4, &[3, 4]);
    let merge = MergeId { initiator: id(1).into(), id: 7 };
    c.at(3)
        .arrive(1, payload::merge_request(id(3), &merge, id(1), [3, 4].map(|m| id(m).into())).wire);
    c.settle();
    c.at(3).arrive(9, payload::join_request(id(3), id(9)).wire);
    c.run(ms(5000));
    assert_eq!(c.view_members(3), [3, 4], "requests wait for the merge");
    for _ in 0..6 {
        c.at(3).arrive(9, payload::join_request(id(3), id(9)).wire);
        c.run(ms(1000));
    }
    assert_eq!(c.view_members(3), [3, 4, 9]);
}

#[test]
fn stale_join_request_is_discarded() {
    let mut c = split(4, &[3, 4]);
    let merge = MergeId { initiator: id(1).into(), id: 7 };
    c.at(3)
        .arrive(1, payload::merge_request(id(3), &merge, id(1), [3, 4].map(|m| id(m).into())).wire);
    c.settle();
    c.at(3).arrive(9, payload::join_request(id(3), id(9)).wire);
    c.run(ms(11_000));
    assert_eq!(c.view_members(3), [3, 4], "the joiner may be in another group by now");
}

#[test]
fn concurrent_merge_is_rejected() {
    let mut c = split(4, &[3, 4]);
    for n in [7, 8] {
        let merge = MergeId { initiator: id(n).into(), id: 1 };
        c.at(3).arrive(
            n,
            payload::merge_request(id(3), &merge, id(n), [3, 4].map(|m| id(m).into())).wire,
        );
    }
    let refused = c.at(3).sent().into_iter().any(|m| match m.headers.get(ProtId::GMS) {
        Some(Header::Gms(h)) => h.merge_rejected && m.dest == Some(id(8).into()),
        _ => false,
    });
    assert!(refused);
}

#[test]
fn leader_cancels_its_merge_if_another_member_represents_its_subgroup() {
    for (is_same_view, is_cancelled) in [(true, true), (false, false)] {
        let mut c = split(3, &[3]);
        let views = [(id(3), View::clone(&c.view(3)))].into();
        let announced = Default::default();
        c.at(1).event_up(Event::Membership(MembershipEvent::MergeViews { views, announced }));
        c.settle();
        let own = c.view(1);
        let subgroup = crate::ViewId { id: own.id.id + u64::from(!is_same_view), ..own.id };
        let other = MergeId { initiator: id(7).into(), id: 1 };
        let mut request = payload::digest_request(Some(id(1)), &other);
        request.headers.put_extension(wire::Extension::Subgroup(subgroup.into()));
        c.at(1).arrive(2, crate::protocols::gms::ancestry::with_origin(request, &own).wire);
        assert_eq!(c.traces(1).contains(&Trace::Merge { step: "cancelled" }), is_cancelled);
    }
}

#[test]
fn late_copy_of_a_merge_request_starts_no_merge() {
    let mut c = split(4, &[3, 4]);
    let merge = MergeId { initiator: id(1).into(), id: 7 };
    let request = payload::merge_request(id(3), &merge, id(1), [3, 4].map(|m| id(m).into())).wire;
    c.at(3).arrive(1, request.clone());
    c.at(3).arrive(1, payload::merge_cancellation(id(3), &merge).wire);
    c.at(3).arrive(1, request);
    let is_asked = |trace: &&Trace| **trace == Trace::Merge { step: "asked" };
    assert_eq!(c.traces(3).iter().filter(is_asked).count(), 1);
}

#[test]
fn cancellation_requires_merge_id_and_leader() {
    let mut c = split(4, &[3, 4]);
    let merge = MergeId { initiator: id(1).into(), id: 7 };
    c.at(3)
        .arrive(1, payload::merge_request(id(3), &merge, id(1), [3, 4].map(|m| id(m).into())).wire);
    let other = MergeId { initiator: id(1).into(), id: 8 };
    c.at(3).arrive(1, payload::merge_cancellation(id(3), &other).wire);
    c.at(3).arrive(2, payload::merge_cancellation(id(3), &merge).wire);
    assert!(is_merging(&mut c, 3));
    c.at(3).arrive(1, payload::merge_cancellation(id(3), &merge).wire);
    assert!(!is_merging(&mut c, 3));
}

fn is_merging(c: &mut Cluster, m: u64) -> bool {
    let mut is_merging = false;
    c.at(m)
        .stack
        .inspect(&mut |_, name, value| is_merging |= name == "merge_in_progress" && value > 0);
    is_merging
}

/// A view change during a merge makes the view that the partition submitted to the merge leader
/// outdated. A merged view built from it would merge members that are already together, and make
/// them skip messages that they could still receive.
#[test]
fn new_view_cancels_merge() {
    let mut c = split(4, &[3, 4]);
    let merge = MergeId { initiator: id(1).into(), id: 7 };
    c.at(3)
        .arrive(1, payload::merge_request(id(3), &merge, id(1), [3, 4].map(|m| id(m).into())).wire);
    assert!(is_merging(&mut c, 3));
    c.at(3).arrive(4, payload::view_unicast(id(3), &view(20, &[4, 3]), None).wire);
    assert!(!is_merging(&mut c, 3));
}

#[test]
fn merged_view_with_wrong_merge_id_is_ignored() {
    let mut c = split(4, &[3, 4]);
    let v = View { subgroups: Arc::new([]), ..View::clone(&view(9, &[1, 2, 3, 4])) };
    let digest = v.members.iter().map(|m| (*m, SeqnoPair::default())).collect();
    let stray = MergeId { initiator: id(1).into(), id: 99 };
    c.at(3).arrive(1, payload::merge_installation(id(3), &stray, &v, &digest).wire);
    assert_eq!(c.view_members(3), [3, 4]);
}

#[test]
fn leave_during_merge_is_forwarded() {
    let mut c = split(4, &[3, 4]);
    let merge = MergeId { initiator: id(1).into(), id: 7 };
    c.at(3)
        .arrive(1, payload::merge_request(id(3), &merge, id(1), [3, 4].map(|m| id(m).into())).wire);
    c.settle();
    c.leave(4);
    c.settle();
    // The leader received the merge response before the leave.
    let subgroups: Arc<[View]> =
        [View::clone(&view(4, &[1, 2])), View::clone(&view(4, &[3, 4]))].into();
    let v = View { subgroups, ..View::clone(&view(9, &[1, 2, 3, 4])) };
    let digest = v.members.iter().map(|m| (*m, SeqnoPair::default())).collect();
    c.at(3).arrive(1, payload::merge_installation(id(3), &merge, &v, &digest).wire);
    let sent = c.at(3).sent();
    let passed_on =
        sent.iter().any(|m| kind(m) == Some(GmsKind::LeaveReq) && m.dest == Some(id(1).into()));
    assert!(passed_on);
}

#[test]
fn missed_view_is_retransmitted_instead_of_merged() {
    let mut c = Cluster::formed(3);
    c.at(1).arrive(4, payload::join_request(id(1), id(4)).wire);
    c.run_losing(ms(2500), |_, to, m| to == id(3) && matches!(kind(m), Some(GmsKind::View)));
    assert_eq!(c.view_members(3), [1, 2, 3]);
    c.run(ms(10_000));
    assert_eq!(c.view_members(3), [1, 2, 3, 4]);
    assert!(!c.view(3).is_merge());
}

#[test]
fn stable_group_creates_no_views() {
    let mut c = Cluster::formed(3);
    c.run(ms(60_000));
    for m in 1..=3 {
        assert!(view_numbers(&c.at(m).app_events()).is_empty());
    }
}

#[test]
fn unaware_excluded_member_returns_by_merge() {
    let mut c = Cluster::formed(3);
    c.suspect(1, &[3]);
    c.settle();
    assert_eq!((c.view_members(1), c.view_members(3)), (Vec::from([1, 2]), Vec::from([1, 2, 3])));
    c.run(ms(10_000));
    assert_eq!((c.view(1).members.len(), c.view(3)), (3, c.view(1)));
}

/// Returns a cluster in which {1, 2} and {3, 4} have merged and 5 has joined since. Member 4 has
/// missed both views.
fn merge_missed_by_four() -> Cluster {
    let mut c = split(4, &[3, 4]);
    c.blocked_links.clear();
    let views_to_4 =
        |_: Uuid, to: Uuid, m: &wire::Message| to == id(4) && kind(m) == Some(GmsKind::View);
    while !c.view(1).is_merge() {
        c.run_losing(ms(50), views_to_4);
    }
    c.at(1).arrive(5, payload::join_request(id(1), id(5)).wire);
    c.run_losing(ms(20), views_to_4);
    assert_eq!((c.view_members(1).len(), c.view_members(4)), (5, Vec::from([3, 4])));
    c.at(4).app_events();
    c
}

#[test]
fn missed_merged_view_precedes_its_successor() {
    let mut c = merge_missed_by_four();
    // Member 1 is not in the view of 4, so 4 accepts views only from 3.
    let merge = payload::view_request(id(3), Some(c.view(4).id)).wire;
    c.at(3).arrive(4, merge);
    let sent: Vec<_> =
        c.at(3).sent().into_iter().filter(|m| m.dest == Some(id(4).into())).collect();
    assert!(
        sent.iter().all(|m| !m.flags.contains(wire::Flags::OOB)),
        "OOB views could be reordered"
    );
    c.at(4).arrive_all(3, sent);
    let events = c.at(4).app_events();
    assert_eq!(merge_views(&events).len(), 1, "{events:?}");
    assert_eq!(view_numbers(&events).len(), 2);
    assert_eq!(c.view(4), c.view(1));
}

#[test]
fn known_merged_view_is_not_retransmitted() {
    let mut c = merge_missed_by_four();
    let merge = c.at(3).app_events().iter().find_map(|e| match e {
        AppEvent::View(v) if v.is_merge() => Some(v.id),
        _ => None,
    });
    c.at(3).arrive(4, payload::view_request(id(3), Some(merge.unwrap())).wire);
    let sent = c.at(3).sent().into_iter().filter(|m| m.dest == Some(id(4).into()));
    assert_eq!(sent.count(), 1);
}

/// Member 1 leads merges of its view, of member 3, and of member 2, which has reported an older view. Member 2
/// gives `response` to each, and they are a second apart. Returns how many are cancelled before one succeeds, up to 200.
fn count_cancelled_merges(response: impl Fn(&MergeId) -> crate::Message) -> usize {
    let mut c = split(3, &[3]);
    c.blocked_links.clear();
    let reports = [(id(2), View::clone(&view(1, &[2]))), (id(3), View::clone(&c.view(3)))];
    for cancelled in 0..200 {
        let (views, announced) = (reports.clone().into(), Default::default());
        c.at(1).event_up(Event::Membership(MembershipEvent::MergeViews { views, announced }));
        let mut merge = None;
        c.settle_losing(|_, to, m| match m.headers.get(ProtId::GMS) {
            Some(Header::Gms(h)) if h.kind == GmsKind::MergeReq && to == id(2) => {
                merge.clone_from(&h.merge_id);
                true
            }
            _ => false,
        });
        c.at(1).arrive(2, response(&merge.expect("a merge has started")).wire);
        c.settle();
        if c.view(1).is_merge() {
            return cancelled;
        }
        c.run_losing(ms(1_000), |_, _, m| m.headers.get(ProtId::MERGE3).is_some());
    }
    200
}

#[test]
fn merges_are_not_cancelled_for_ever_for_a_view_that_has_changed() {
    let digest = [(id(2), SeqnoPair::default())].into_iter().collect();
    let changed = |merge: &MergeId| payload::merge_response(id(1), merge, &view(2, &[2]), &digest);
    assert_eq!(count_cancelled_merges(changed), 10);
}

#[test]
fn merges_are_not_cancelled_for_ever_for_a_lagging_member_that_rejects_them() {
    assert_eq!(count_cancelled_merges(|merge| payload::merge_rejection(id(1), merge)), 120);
}

#[test]
fn malformed_response_of_a_lagging_member_cancels_no_merge() {
    let digest = [(id(9), SeqnoPair::default())].into_iter().collect();
    let foreign = |merge: &MergeId| payload::merge_response(id(1), merge, &view(2, &[9]), &digest);
    assert_eq!(count_cancelled_merges(foreign), 0);
}
