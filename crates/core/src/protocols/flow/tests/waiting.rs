//! Tests of blocked messages: reporting, overtaking and the end of the wait.

use super::*;

#[test]
fn send_blocks_until_credit_arrives() {
    let mut c = cluster(2, 1_000_000, 0.1);
    c.lose = Box::new(|_, _, m| is_fc(m, FcHeader::Replenish));
    for _ in 0..10 {
        c.multicast_filled(0, 100_000, 1);
    }
    let waiting = c.multicast_filled(0, 100_000, 2);
    c.run(60 * SECOND);
    assert_eq!(c.result(0, waiting), None);
    // Nothing is queued or in flight, so a request that gets through repairs the loss.
    c.lose = Box::new(|_, _, _| false);
    c.run(7 * SECOND);
    assert!(c.sent(0, waiting));
}

#[test]
fn slowest_member_blocks_the_group_and_is_reported() {
    let mut c = cluster(3, 1_000_000, 0.1);
    c.consuming[2] = false;
    let ops: Vec<_> = (0..20).map(|_| c.multicast_filled(0, 100_000, 1)).collect();
    c.run(2 * SECOND);
    assert_eq!(c.delivered[1].len(), 10);
    assert_eq!(c.blocked[0], [(Some(ops[10]), [c.id(2)].into())]);
    assert!(c.blocked[1].is_empty());
    let other = c.unicast(0, 1, 100_000, 2);
    c.step();
    assert!(c.sent(0, other), "unicasts to others are not affected");
    c.resume(2);
    c.run(SECOND);
    assert_eq!(c.delivered[1].len(), 21);
}

#[test]
fn unconsumed_loopback_blocks_the_sender() {
    let mut c = cluster(2, 1_000_000, 0.1);
    c.consuming[0] = false;
    for _ in 0..11 {
        c.multicast_filled(0, 100_000, 1);
    }
    c.run(2 * SECOND);
    assert_eq!(c.blocked[0][0].1, [c.id(0)]);
}

#[test]
fn blocked_try_send_reports_blockers_and_sends_nothing() {
    let mut c = cluster(2, 100_000, 0.1);
    c.consuming[1] = false;
    c.unicast(0, 1, 90_000, 1);
    let to = c.id(1);
    let m = |n: usize| Message::unicast(to, Body::bytes([2].repeat(n)));
    let beyond = c.send_with(0, m(10_001), |s| s.try_only = true);
    let at_limit = c.send_with(0, m(10_000), |s| s.try_only = true);
    c.step();
    assert_eq!(c.refusal(0, beyond), Some(&SendRefusal::WouldBlock { by: [to].into() }));
    assert!(c.sent(0, at_limit));
    assert_eq!(c.delivered[1].len(), 2);
}

#[test]
fn expired_send_reports_the_blocker() {
    let mut c = cluster(2, 100_000, 0.1);
    c.consuming[1] = false;
    c.unicast(0, 1, 100_000, 1);
    let to = c.id(1);
    let m = Message::unicast(to, Body::bytes([2].repeat(10)));
    let op = c.send_with(0, m, |s| s.deadline = Some(Time::ZERO + SECOND));
    c.run(SECOND);
    assert_eq!(c.refusal(0, op), Some(&SendRefusal::NotSent { by: [to].into() }));
    c.resume(1);
    c.run(SECOND);
    assert_eq!(c.delivered[1].len(), 1, "it is not sent later");
}

#[test]
fn cancelled_send_unblocks_later_messages() {
    let mut c = cluster(2, 100_000, 0.1);
    c.consuming[1] = false;
    c.unicast(0, 1, 60_000, 1);
    let large = c.unicast(0, 1, 60_000, 2);
    let small = c.unicast(0, 1, 30_000, 3);
    c.step();
    assert_eq!(c.result(0, small), None, "it does not overtake");
    c.cancel(0, large);
    c.step();
    assert_eq!(c.refusal(0, large), Some(&SendRefusal::Withdrawn));
    assert!(c.sent(0, small));
}

#[test]
fn oob_messages_overtake_a_blocked_head() {
    let mut c = cluster(2, 100_000, 0.1);
    c.consuming[1] = false;
    let to = c.id(1);
    let oob = |n: usize| Message::unicast(to, Body::bytes([9].repeat(n))).with_flags(Flags::OOB);
    c.unicast(0, 1, 60_000, 1);
    c.unicast(0, 1, 50_000, 2);
    let first = c.send(0, oob(30_000));
    c.step();
    assert!(c.sent(0, first), "it overtakes the waiting head");
    let second = c.send(0, oob(9_000));
    let third = c.send(0, oob(1_000));
    let fourth = c.send(0, oob(1_000));
    c.step();
    assert!(c.sent(0, second));
    assert!(c.sent(0, third));
    assert_eq!(c.result(0, fourth), None, "credit is used up");
    c.resume(1);
    c.run(6 * SECOND);
    assert!(c.sent(0, fourth));
}

#[test]
fn overtaking_is_bounded_by_the_cost_of_the_head() {
    let mut c = cluster(2, 100_000, 0.1);
    c.consuming[1] = false;
    let to = c.id(1);
    let oob = |n: usize| Message::unicast(to, Body::bytes([9].repeat(n))).with_flags(Flags::OOB);
    c.unicast(0, 1, 90_000, 1);
    let head = c.unicast(0, 1, 11_000, 2);
    let at_limit = c.send(0, oob(8_000));
    let beyond = c.send(0, oob(3_001));
    c.step();
    assert_eq!(c.result(0, head), None);
    assert!(c.sent(0, at_limit));
    assert_eq!(c.result(0, beyond), None);
}

#[test]
fn stop_refuses_blocked_sends() {
    let mut c = cluster(2, 100_000, 0.1);
    c.consuming[1] = false;
    c.unicast(0, 1, 100_000, 1);
    let waiting = c.unicast(0, 1, 10, 2);
    c.step();
    c.members[0].stack.stop(Time::ZERO);
    c.step();
    assert_eq!(c.refusal(0, waiting), Some(&SendRefusal::Closed));
    assert_eq!(c.members[0].stack.tokens_outstanding(), 0);
}

#[test]
fn queue_overflow_waits_in_admission_in_order() {
    let config = MfcConfig { max_blocked_messages: 3, ..mfc(100_000, 0.1) };
    let mut c = Cluster::new(2, &config, &ufc(100_000, 0.1), 1_000_000);
    c.consuming[1] = false;
    for fill in 0..30 {
        c.multicast_filled(0, 50_000, fill);
    }
    c.step();
    assert_eq!(c.gauge(0, "MFC", "waiting_messages"), 3);
    assert_eq!(c.gauge(0, "ADMISSION", "waiting_messages"), 25);
    c.resume(1);
    c.run(6 * SECOND);
    let fills: Vec<u8> = c.delivered[1].iter().map(|(_, b)| b[0]).collect();
    assert_eq!(fills, (0..30).collect::<Vec<u8>>());
}

#[test]
fn progressing_queue_is_not_reported() {
    let mut c = cluster(2, 10_000, 0.1);
    c.consuming[1] = false;
    for _ in 0..8 {
        c.unicast(0, 1, 10_000, 1);
    }
    // Each head waits for less than a second, although the last message waits for more than six.
    for _ in 0..6 {
        c.run(Duration::from_millis(900));
        c.take_one(1);
    }
    assert_eq!(c.blocked[0], []);
    c.run(SECOND + Duration::from_millis(100));
    assert_eq!(c.blocked[0].len(), 1, "the head is blocked now");
}

#[test]
fn backlog_above_a_progressing_queue_is_not_reported() {
    let config = UfcConfig { max_blocked_messages: 1, ..ufc(10_000, 0.1) };
    let mut c = Cluster::new(2, &mfc(10_000, 0.1), &config, 10_000_000);
    c.consuming[1] = false;
    for _ in 0..8 {
        c.unicast(0, 1, 10_000, 1);
    }
    for _ in 0..6 {
        c.run(Duration::from_millis(900));
        c.take_one(1);
    }
    assert_eq!(c.blocked[0], []);
}

#[test]
fn multicast_without_loopback_is_blocked_only_by_other_members() {
    let mut c = cluster(2, 100_000, 0.1);
    c.consuming.fill(false);
    c.multicast_filled(0, 100_000, 1);
    let mut m = Message::multicast(Body::bytes([2].repeat(10_000)));
    m.hints = Hints::DONT_LOOPBACK;
    let op = c.send(0, m);
    c.run(6 * SECOND);
    assert_eq!(c.blocked[0], [(Some(op), [c.id(1)].into())]);
    assert_eq!(request_times(&c, c.id(0)), []);
    assert_eq!(request_times(&c, c.id(1)).len(), 1);
    c.resume(1);
    c.step();
    assert!(c.sent(0, op));
}
