//! Lost messages are recovered in time, after which traffic stops (S1-3, S1-4).
//!
//! The members of `group` have plain UUIDs, and so count as JGroups members.

use super::*;
use crate::{AckEvent, MembershipEvent, StabilityEvent};

/// Returns a filter that drops the first `n` messages that match `predicate`.
fn lose_first(
    mut n: u32,
    predicate: impl Fn(&wire::Message) -> bool,
) -> impl FnMut(Uuid, Uuid, &wire::Message) -> bool {
    move |_, _, m| {
        let lost = n > 0 && predicate(m);
        n -= u32::from(lost);
        lost
    }
}

fn is_announcement(m: &wire::Message) -> bool {
    matches!(nak(m), Some(NakAckHeader::HighestSeqno(_)))
}

#[test]
fn a_lost_last_message_is_repaired_soon_after_the_burst() {
    let mut g = group(&[1, 2], &tcp());
    for n in 1..=5 {
        g[0].send(text(&n.to_string()), None);
    }
    let mut drop = lose_first(1, |m| seqno_of(m) == Some(5));
    pass_time(&mut g, MS * 60, &mut drop);
    assert_eq!(delivered_texts(&mut g[1]), ["1", "2", "3", "4", "5"]);
}

#[test]
fn last_message_survives_two_lost_announcements() {
    let mut g = group(&[1, 2], &tcp());
    g[0].send(text("x"), None);
    let mut last = lose_first(1, |m| seqno_of(m) == Some(1));
    let mut announcements = lose_first(2, is_announcement);
    pass_time(&mut g, ROUND * 3, |a, b, m| last(a, b, m) || announcements(a, b, m));
    assert_eq!(delivered_texts(&mut g[1]), ["x"]);
}

/// Like [`group`], but with rgroups members, which support delivery confirmation.
fn rgroups_group(n: u64) -> Vec<TestStack> {
    let ids: Vec<Uuid> = (1..=n).map(crate::testing::cluster::rgroups_uuid).collect();
    let view = alloc::sync::Arc::new(crate::View::new(1, ids[0], ids.clone()));
    let member = |(seed, local): (u64, &Uuid)| {
        let layer: Box<dyn Protocol> = Box::new(ReliableMulticast::new(tcp()));
        let probe = Box::new(crate::testing::test_stack::Probe(Default::default()));
        let mut s = TestStack::without_top_probe(seed, *local, [layer, probe].into());
        s.install(view.clone());
        s.event_down(Event::Membership(MembershipEvent::BecomeServer));
        s
    };
    (1..).zip(&ids).map(member).collect()
}

#[test]
fn a_last_message_is_repaired_in_the_round_after_any_outage() {
    for mut g in [group(&[1, 2], &tcp()), rgroups_group(2)] {
        g[0].send(text("x"), None);
        pass_time(&mut g, ROUND * 30, |_, _, _| true);
        pass_time(&mut g, ROUND + MS * 100, |_, _, _| false);
        assert_eq!(delivered_texts(&mut g[1]), ["x"]);
    }
}

#[test]
fn overdue_response_triggers_an_announcement() {
    let mut g = group(&[1, 2], &tcp());
    g[0].send(text("x"), None);
    pass_time(&mut g, ROUND * 5 + ROUND / 4, |_, _, _| true);
    g[0].event_down(Event::Ack(AckEvent::Unacknowledged([id(2)].into())));
    pass_time(&mut g, ROUND / 4, |_, _, _| false);
    assert_eq!(delivered_texts(&mut g[1]), ["x"]);
}

fn assert_quiet(g: &mut [TestStack]) {
    let mut later = 0;
    pass_time(g, ROUND * 10, |_, _, _| {
        later += 1;
        false
    });
    assert_eq!(later, 0);
    assert!(g.iter().all(|m| m.stack.poll_deadline().is_none()));
}

#[test]
fn traffic_and_timers_stop_after_recovery() {
    let mut g = rgroups_group(3);
    g[0].send(text("x"), None);
    pass_time(&mut g, ROUND * 4, lose_first(2, |m| seqno_of(m) == Some(1)));
    assert_quiet(&mut g);
}

#[test]
fn announcements_to_jgroups_members_stop_at_stability() {
    let mut g = group(&[1, 2, 3], &tcp());
    g[0].send(text("x"), None);
    pass_time(&mut g, ROUND * 4, |_, _, _| false);
    g[0].event_down(Event::Stability(StabilityEvent::Stable(digest_from(&[(1, 1, 1)]))));
    assert_quiet(&mut g);
}

#[test]
fn a_steady_sender_announces_nothing() {
    let mut g = group(&[1, 2], &tcp());
    for n in 0..40 {
        g[0].send(text(&n.to_string()), None);
        pass_time(&mut g, MS * 50, |_, _, _| false);
    }
    assert!(gauge(&g[0], "announcements") <= 2, "{}", gauge(&g[0], "announcements"));
}

#[test]
fn lost_request_or_response_is_retried_next_round() {
    let mut g = group(&[1, 2], &tcp());
    for n in 1..=3 {
        g[0].send(text(&n.to_string()), None);
    }
    let mut data = lose_first(1, |m| seqno_of(m) == Some(2));
    let mut request = lose_first(1, |m| matches!(nak(m), Some(NakAckHeader::XmitReq(_))));
    let mut response = lose_first(1, |m| matches!(nak(m), Some(NakAckHeader::XmitRsp(_))));
    pass_time(&mut g, ROUND * 4, |a, b, m| data(a, b, m) || request(a, b, m) || response(a, b, m));
    assert_eq!(delivered_texts(&mut g[1]), ["1", "2", "3"]);
    assert_eq!(gauge(&g[1], "xmit_reqs_sent"), 3);
}

#[test]
fn gap_is_requested_early() {
    let mut g = group(&[1, 2], &tcp());
    for n in 1..=3 {
        g[0].send(text(&n.to_string()), None);
    }
    pass_time(&mut g, MS * 6, lose_first(1, |m| seqno_of(m) == Some(2)));
    assert_eq!(delivered_texts(&mut g[1]), ["1", "2", "3"]);
}

#[test]
fn a_big_burst_of_gaps_is_repaired_with_bounded_packets() {
    let config = Nakack2Config { max_xmit_req_size: 8000, ..tcp() };
    let mut g = group(&[1, 2], &config);
    let total = 20_000;
    for n in 1..=total {
        g[0].send(text(&n.to_string()), None);
    }
    let mut largest = 0;
    let mut requests = 0;
    pass_time(&mut g, ROUND * 2, |_, _, m| {
        largest = largest.max(m.listed_len(None));
        requests += u32::from(matches!(nak(m), Some(NakAckHeader::XmitReq(_))));
        seqno_of(m).is_some_and(|n| n % 2 == 0)
    });
    let expected: Vec<String> = (1..=total).map(|n| n.to_string()).collect();
    assert_eq!(delivered_texts(&mut g[1]), expected);
    assert!(largest <= 1200, "{largest}");
    assert!(requests <= 10, "{requests}");
}

#[test]
fn a_message_lost_by_all_is_multicast_again_once() {
    let all = [1, 2, 3, 4, 5, 6, 7, 8, 9];
    let mut g = group(&all, &Nakack2Config::default());
    for n in 1..=3 {
        g[0].send(text(&n.to_string()), None);
    }
    pass_time(&mut g, MS * 10, lose_first(8, |m| seqno_of(m) == Some(2)));
    for m in &mut g[1..] {
        assert_eq!(delivered_texts(m), ["1", "2", "3"]);
    }
    assert_eq!(gauge(&g[0], "retransmissions"), 1);
}

#[test]
fn repeated_request_is_answered_by_unicast() {
    let mut g = group(&[1, 2, 3], &Nakack2Config::default());
    for n in 1..=3 {
        g[0].send(text(&n.to_string()), None);
    }
    // Member 2 loses both the original and the multicast retransmission.
    let lose = |_, to, m: &wire::Message| to == id(2) && seqno_of(m) == Some(2);
    pass_time(&mut g, ROUND * 2, lose);
    assert_eq!(delivered_texts(&mut g[1]), ["1", "2", "3"]);
    assert_eq!(delivered_texts(&mut g[2]), ["1", "2", "3"]);
    assert_eq!(gauge(&g[0], "xmit_rsps_sent"), 1);
}

#[test]
fn request_falls_back_to_another_member() {
    let mut g = group(&[1, 2, 3], &tcp());
    for n in 1..=3 {
        g[0].send(text(&n.to_string()), None);
    }
    let lose = |from, to, m: &wire::Message| {
        to == id(2) && from == id(1) && (seqno_of(m) == Some(2) || seqno_of(m).is_none())
    };
    pass_time(&mut g, ROUND * 5, lose);
    assert_eq!(delivered_texts(&mut g[1]), ["1", "2", "3"]);
    assert_eq!(gauge(&g[2], "xmit_rsps_sent"), 1);
}

#[test]
fn stability_reveals_a_lost_last_message_one_round_later() {
    let config = Nakack2Config { resend_last_seqno: false, ..tcp() };
    let mut g = group(&[1, 2], &config);
    g[0].send(text("x"), None);
    exchange(&mut g, |_, _, _| true);
    let stable = digest_from(&[(1, 0, 1), (2, 0, 0)]);
    g[1].event_down(Event::Stability(StabilityEvent::Stable(stable.clone())));
    pass_time(&mut g, ROUND, |_, _, _| false);
    assert!(delivered_texts(&mut g[1]).is_empty(), "the message may still be in flight");
    g[1].event_down(Event::Stability(StabilityEvent::Stable(stable)));
    pass_time(&mut g, MS * 10, |_, _, _| false);
    assert_eq!(delivered_texts(&mut g[1]), ["x"]);
}

#[test]
fn reordering_causes_no_retransmission_requests() {
    let all = [1, 2];
    let mut b = member(2, &all, tcp());
    let mut rng = crate::Rng::new(3);
    let mut in_flight: Vec<(Time, i64)> = Vec::new();
    let mut requests = 0;
    for n in 1..=4000i64 {
        in_flight.push((b.now + rng.duration(Duration::ZERO, MS * 20), n));
        in_flight.sort_unstable();
        b.run(Duration::from_micros(500));
        while in_flight.first().is_some_and(|(at, _)| *at <= b.now) {
            let (_, n) = in_flight.remove(0);
            b.arrive(1, numbered(n, text("")));
        }
        requests += b.sent().iter().filter(|m| nak(m).is_some()).count();
    }
    assert!(requests <= 8, "{requests} requests for 4000 messages");
}

/// One packet may contain any number of requests, each for thousands of messages.
#[test]
fn retransmissions_per_event_loop_iteration_are_bounded() {
    let mut a = member(1, &[1, 2], tcp());
    const KEPT: i64 = 1000;
    for _ in 0..KEPT {
        a.send(text("x"), None);
    }
    a.sent();
    // Each request also names a different unsent sequence number, so that none is a duplicate.
    let request = |n: usize| {
        let list: wire::SeqnoList = (1..=KEPT).chain([KEPT + 1 + n as i64]).collect();
        let header = Header::NakAck(NakAckHeader::XmitReq(Some(id(1).into())));
        retransmit::request(id(1).into(), ProtId::NAKACK2, header, list)
    };
    let flood = RetransmitBudget::MESSAGES / KEPT as usize + 1;
    a.arrive_all(2, (0..flood).map(request));
    assert_eq!(a.sent().len(), RetransmitBudget::MESSAGES);
    a.run(MS);
    a.sent();
    a.arrive(2, request(0));
    assert_eq!(a.sent().len(), KEPT as usize, "the budget resets in a later turn");
    a.arrive(2, request(0));
    assert!(a.sent().is_empty(), "a duplicate is not answered");
    a.run(MS);
    a.sent();
    a.arrive(2, request(0));
    assert_eq!(a.sent().len(), KEPT as usize, "a later repetition is answered");
}
