//! How joins, leaves, rejoins and merges create and position windows.

use super::*;
use crate::{MembershipEvent, StabilityEvent};

/// Returns a member that has not joined yet.
fn joining_member(me: u64) -> TestStack {
    TestStack::new(me, [Box::new(ReliableMulticast::new(tcp())) as Box<dyn Protocol>].into())
}

#[test]
fn early_multicasts_are_delivered_from_the_join_digest() {
    let mut c = joining_member(3);
    for n in 4..=7 {
        c.arrive(1, numbered(n, text(&n.to_string())));
    }
    assert!(delivered_texts(&mut c).is_empty());
    c.event_down(Event::Stability(StabilityEvent::SetDigest(digest_from(&[(1, 5, 5), (3, 0, 0)]))));
    c.install(view(2, &[1, 3]));
    c.event_down(Event::Membership(MembershipEvent::BecomeServer));
    assert_eq!(delivered_texts(&mut c), ["6", "7"]);
}

#[test]
fn early_multicasts_are_limited_per_sender() {
    let mut c = joining_member(3);
    for n in 1..=51 {
        c.arrive(1, numbered(n, text(&n.to_string())));
    }
    assert_eq!(c.stack.dropped(DropReason::OverLimit), 1);
    c.install(view(2, &[1, 3]));
    c.event_down(Event::Membership(MembershipEvent::BecomeServer));
    assert_eq!(delivered_texts(&mut c).len(), 50);
}

#[test]
fn undelivered_messages_in_the_digest_are_requested() {
    let mut c = joining_member(3);
    c.event_down(Event::Stability(StabilityEvent::SetDigest(digest_from(&[(1, 5, 7)]))));
    c.install(view(2, &[1, 3]));
    c.event_down(Event::Membership(MembershipEvent::BecomeServer));
    c.run(MS * 10);
    let lists: Vec<i64> = c
        .sent()
        .iter()
        .filter_map(|m| retransmit::requested(m).map(|l| l.iter().collect::<Vec<_>>()))
        .flatten()
        .collect();
    assert_eq!(lists, [6, 7]);
}

#[test]
fn pending_view_creates_windows_for_joining_members() {
    let mut a = member(1, &[1], tcp());
    a.event_down(Event::Membership(MembershipEvent::PendingView(a.change_to(view(2, &[1, 3])))));
    a.arrive(3, numbered(1, text("early")));
    assert_eq!(delivered_texts(&mut a), ["early"]);
}

#[test]
fn non_member_multicasts_are_requested_after_its_join() {
    let mut g: Vec<TestStack> = [member(2, &[1, 2], tcp()), member(3, &[1, 2, 3], tcp())].into();
    for n in 1..=10 {
        g[1].send(text(&n.to_string()), None);
    }
    exchange(&mut g, |_, _, _| false);
    assert!(delivered_texts(&mut g[0]).is_empty());
    assert_eq!(g[0].stack.dropped(DropReason::NotAMember), 10);
    g[0].install(view(2, &[1, 2, 3]));
    pass_time(&mut g, MS * 20, |_, _, _| false);
    let expected: Vec<String> = (1..=10).map(|n| n.to_string()).collect();
    assert_eq!(delivered_texts(&mut g[0]), expected);
}

#[test]
fn multicasts_of_a_former_member_are_dropped() {
    let mut b = member(2, &[1, 2, 3], tcp());
    b.arrive(1, numbered(2, text("2")));
    b.install(view(2, &[2, 3]));
    b.arrive(1, numbered(1, text("1")));
    assert!(delivered_texts(&mut b).is_empty());
    b.run(ROUND * 3);
    assert!(b.sent().is_empty(), "no retransmission is requested");
}

#[test]
fn reconnected_member_restarts_at_seqno_one() {
    let mut g = group(&[1, 2], &tcp());
    for generation in 0..4u64 {
        if generation > 0 {
            let now = g[0].now;
            g[0].stack.stop(now);
            g[1].install(view(10 * generation, &[2]));
            let cluster = bytes::Bytes::from_static(b"test");
            g[0].stack.submit(now, crate::Command::Connect { cluster });
            let v = view(10 * generation + 1, &[2, 1]);
            let two = windows(&g[1], 2).delivered;
            g[0].event_down(Event::Stability(StabilityEvent::SetDigest(digest_from(&[
                (2, two, two),
                (1, 0, 0),
            ]))));
            g.iter_mut().for_each(|m| m.install(v.clone()));
            g[0].event_down(Event::Membership(MembershipEvent::BecomeServer));
        }
        for n in 1..=10 {
            g[0].send(text(&n.to_string()), None);
        }
        pass_time(&mut g, ROUND * 2, |_, _, m| seqno_of(m) == Some(10) && m.dest.is_none());
        let expected: Vec<String> = (1..=10).map(|n| n.to_string()).collect();
        assert_eq!(delivered_texts(&mut g[1]), expected, "generation {generation}");
        assert_eq!(gauge(&g[0], "not_found"), 0);
    }
}

#[test]
fn merge_digest_only_advances_receive_windows() {
    let mut b = member(2, &[1, 2], tcp());
    b.send(text("own"), None);
    for n in 1..=3 {
        b.arrive(1, numbered(n, text("")));
    }
    b.event_down(Event::Stability(StabilityEvent::MergeDigest(digest_from(&[
        (1, 2, 2),
        (2, 70, 70),
        (3, 9, 9),
    ]))));
    assert_eq!((windows(&b, 1).delivered, windows(&b, 3).delivered), (3, 9));
    assert_eq!(windows(&b, 2).received, 1);
    b.event_down(Event::Stability(StabilityEvent::MergeDigest(digest_from(&[(1, 8, 8)]))));
    assert_eq!(windows(&b, 1).delivered, 8);
}

#[test]
fn reported_last_seqno_opens_gaps_without_moving_the_window() {
    let mut b = member(2, &[1, 2], tcp());
    b.arrive(1, numbered(1, text("")));
    b.event_down(Event::Stability(StabilityEvent::HighestSent(digest_from(&[
        (1, 4, 4),
        (3, 9, 9),
    ]))));
    assert_eq!((windows(&b, 1).delivered, gauge(&b, "xmit_table_missing_messages")), (1, 3));
}

#[test]
fn set_digest_creates_only_missing_windows() {
    let mut b = member(2, &[1, 2], tcp());
    b.arrive(1, numbered(1, text("")));
    b.event_down(Event::Stability(StabilityEvent::SetDigest(digest_from(&[
        (1, 0, 0),
        (3, 4, 4),
        (2, 9, 9),
    ]))));
    assert_eq!((windows(&b, 1).delivered, windows(&b, 3).delivered), (1, 4));
    assert_eq!(windows(&b, 2).delivered, 0);
}

#[test]
fn the_digest_names_the_members_in_view_order() {
    let mut b = member(2, &[3, 1, 2], tcp());
    b.send(text("x"), None);
    b.arrive(3, numbered(2, text("")));
    let Some(d) = b.ask(|reply| Query::Digest(reply)) else { panic!("no digest") };
    assert_eq!(d, digest_from(&[(3, 0, 2), (1, 0, 0), (2, 1, 1)]));
    let Some(one) = b.ask(|reply| Query::DigestOf(id(2), reply)) else {
        panic!("no reply to the digest query")
    };
    assert_eq!(one, digest_from(&[(2, 1, 1)]));
}

#[test]
fn seqnos_of_an_earlier_incarnation_are_not_requested() {
    let mut b = member(2, &[1, 2], tcp());
    b.arrive(1, numbered(1, text("")));
    b.install(view(2, &[2]));
    b.arrive(1, numbered(2, text("late")));
    b.install(view(3, &[2, 1]));
    b.run(ROUND * 2);
    assert!(b.sent().is_empty());
}

#[test]
fn first_fragment_is_repeated_for_a_joiner() {
    use crate::testing::cluster::rgroups_uuid;
    use crate::wire::header::FragHeader;
    let ids = [1, 2, 3].map(rgroups_uuid);
    let mut a = TestStack::without_top_probe(
        1,
        ids[0],
        [
            Box::new(ReliableMulticast::new(tcp())) as _,
            Box::new(crate::testing::test_stack::Probe(Default::default())) as _,
        ]
        .into(),
    );
    a.install(crate::View::new(1, ids[0], &ids[..2]).into());
    a.event_down(Event::Membership(MembershipEvent::BecomeServer));
    let first =
        FragHeader { id: 1, frag: 0, total: 2, needs_deserialization: false, original_type: 0 };
    a.send(text("part").with_header(ProtId::FRAG2, Header::Frag(first)), None);
    a.sent();
    a.install(crate::View::new(2, ids[0], ids).into());
    let sent = a.sent();
    let repeated =
        sent.iter().find(|m| m.headers.fragment().is_some()).expect("a fragment is sent");
    assert_eq!(seqno_of(repeated), Some(2));
    assert!(repeated.has(Flags::NO_FC));
}
