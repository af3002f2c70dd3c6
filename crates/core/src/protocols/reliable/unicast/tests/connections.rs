//! Opening, replacing and closing connections.

use super::*;

#[test]
fn a_connection_works_before_there_is_a_view() {
    let mut g: Vec<TestStack> = [non_member(1), non_member(2)].into();
    g[0].send(text(2, "join"), None);
    pass_time(&mut g, ROUND * 3, lose_first(1, |m| seqno_of(m).is_some()));
    assert_eq!(delivered_texts(&mut g[1]), ["join"]);
    g[1].send(text(1, "welcome"), None);
    exchange(&mut g, |_, _, _| false);
    assert_eq!(delivered_texts(&mut g[0]), ["welcome"]);
}

#[test]
fn each_peer_has_its_own_connection_id() {
    let mut a = group(&[1, 2, 3]).remove(0);
    assert_eq!(
        (conn_of_next(&mut a, 2), conn_of_next(&mut a, 3), conn_of_next(&mut a, 2)),
        (0, 1, 0)
    );
}

#[test]
fn unknown_connection_buffers_and_requests_first_once() {
    let mut b = group(&[1, 2]).remove(1);
    b.arrive(1, data(text(2, "5"), 5, 3, false));
    b.arrive(1, data(text(2, "6"), 6, 3, false));
    let sent = b.sent();
    assert_eq!(sent.len(), 1, "at most one request per sync_min_interval");
    assert!(matches!(unicast(&sent[0]), Some(UnicastHeader::SendFirstSeqno { .. })));
    assert!(delivered_texts(&mut b).is_empty());
    b.arrive(1, data(text(2, "4"), 4, 3, true));
    assert_eq!(
        delivered_texts(&mut b),
        ["4", "5", "6"],
        "delivery starts at the message marked first"
    );
}

#[test]
fn first_seqno_is_the_oldest_unacknowledged() {
    let mut a = group(&[1, 2]).remove(0);
    for n in 1..=5 {
        a.send(text(2, &n.to_string()), None);
    }
    let ack = UnicastHeader::Ack { seqno: 2, conn_id: 0, timestamp: 1 };
    a.arrive(2, control(ProtId::UNICAST3, id(1), Flags::NO_FC, ack));
    a.sent();
    let ask = UnicastHeader::SendFirstSeqno { timestamp: 2 };
    a.arrive(2, control(ProtId::UNICAST3, id(1), Flags::OOB, ask));
    let sent = a.sent();
    let first = UnicastHeader::Data { seqno: 3, conn_id: 0, first: true };
    assert_eq!(sent.iter().map(unicast).collect::<Vec<_>>(), [Some(first)]);
}

#[test]
fn only_a_newer_connection_replaces_the_current_one() {
    let mut b = group(&[1, 2]).remove(1);
    b.arrive(1, data(text(2, "old"), 1, i16::MAX, true));
    b.arrive(1, data(text(2, "new"), 1, 0, true));
    b.arrive(1, data(text(2, "late"), 1, i16::MAX, true));
    b.arrive(1, data(text(2, "later"), 2, i16::MAX, false));
    assert_eq!(delivered_texts(&mut b), ["old", "new"]);
    assert_eq!(b.stack.dropped(DropReason::Stale), 2);
    assert!(b.sent().is_empty(), "no SEND_FIRST_SEQNO for an old connection");
}

#[test]
fn older_connection_id_replaces_an_idle_connection() {
    let mut b = group(&[1, 2]).remove(1);
    b.arrive(1, data(text(2, "a"), 1, 9, true));
    b.run(Duration::from_secs(11));
    b.arrive(1, data(text(2, "b"), 1, 0, true));
    assert_eq!(delivered_texts(&mut b), ["a", "b"]);
}

#[test]
fn two_connections_in_one_batch_are_distinguished() {
    let mut b = group(&[1, 2]).remove(1);
    b.arrive_all(
        1,
        [
            data(text(2, "1"), 1, 0, true),
            data(text(2, "2"), 2, 0, false),
            data(text(2, "3"), 1, 1, true),
            data(text(2, "4"), 2, 1, false),
        ],
    );
    assert_eq!(delivered_texts(&mut b), ["1", "2", "3", "4"]);
}

#[test]
fn idle_connection_closes_and_reopens_at_seqno_one() {
    let mut g = group(&[1, 2]);
    g[0].send(text(2, "x"), None);
    pass_time(&mut g, Duration::from_secs(300), |_, _, _| false);
    assert_eq!(gauge(&g[0], "num_send_connections"), 0);
    assert_eq!(gauge(&g[1], "num_receive_connections"), 0);
    assert!(g.iter().all(|m| m.stack.poll_deadline().is_none()), "no timer is armed");
    assert_eq!(conn_of_next(&mut g[0], 2), 1);
    g[0].send(text(2, "y"), None);
    let all = g[0].sent();
    assert_eq!(all.iter().map(seqno_of).collect::<Vec<_>>(), [Some(2)]);
}

#[test]
fn a_close_of_another_connection_is_ignored() {
    let mut b = group(&[1, 2]).remove(1);
    b.arrive(1, data(text(2, "x"), 1, 5, true));
    b.arrive(
        1,
        control(ProtId::UNICAST3, id(2), Flags::NO_FC, UnicastHeader::Close { conn_id: 4 }),
    );
    assert_eq!(gauge(&b, "num_receive_connections"), 1);
    b.arrive(
        1,
        control(ProtId::UNICAST3, id(2), Flags::NO_FC, UnicastHeader::Close { conn_id: 5 }),
    );
    assert_eq!(gauge(&b, "num_receive_connections"), 0);
}

#[test]
fn messages_to_a_departed_member_are_abandoned() {
    let mut a = group(&[1, 2]).remove(0);
    a.send(text(2, "x"), None);
    a.install(view(2, &[1]));
    assert_eq!((gauge(&a, "num_unacked_messages"), gauge(&a, "given_up")), (0, 1));
    a.sent();
    a.run(Duration::from_secs(60));
    assert!(a.sent().is_empty());
}

#[test]
fn member_that_returns_stops_requesting_abandoned_messages() {
    use crate::testing::cluster::rgroups_uuid;
    let (sender, receiver) = (rgroups_uuid(1), rgroups_uuid(2));
    let both = |number| Arc::new(View::new(number, sender, [sender, receiver].to_vec()));
    let mut g: Vec<TestStack> = Vec::new();
    for (number, member) in [(1, sender), (2, receiver)] {
        let layer = ReliableUnicast::new(Unicast3Config::default());
        let mut stack =
            TestStack::with_uuid(number, member, [Box::new(layer) as Box<dyn Protocol>].into());
        stack.install(both(1));
        g.push(stack);
    }
    for _ in 0..3 {
        g[0].send(wire::Message::unicast(receiver, Body::bytes(&b"x"[..])), None);
    }
    exchange(&mut g, |_, _, m| seqno_of(m) == Some(2));
    assert_eq!(gauge(&g[1], "missing_messages"), 1);
    g[0].install(Arc::new(View::new(2, sender, [sender].to_vec())));
    g[0].install(both(3));
    traffic(&mut g, ROUND * 4);
    assert_eq!(traffic(&mut g, ROUND * 10), 0);
    assert_eq!(g[1].delivered().len(), 1);
}

#[test]
fn requests_to_a_departed_member_stop_after_grace() {
    let mut b = group(&[1, 2]).remove(1);
    b.arrive(1, data(text(2, "1"), 1, 3, true));
    b.arrive(1, data(text(2, "3"), 3, 3, false));
    b.install(view(2, &[2]));
    b.run(Duration::from_secs(4));
    assert!(!b.sent().is_empty());
    b.run(Duration::from_secs(60));
    assert!(b.sent().is_empty());
}

#[test]
fn messages_to_a_silent_member_are_kept() {
    let mut a = group(&[1, 2]).remove(0);
    a.send(text(2, "x"), None);
    a.run(Duration::from_secs(600));
    assert_eq!(gauge(&a, "num_unacked_messages"), 1);
}

#[test]
fn a_connection_that_is_closing_is_reopened_by_traffic() {
    let mut g = group(&[1, 2]);
    g[0].send(text(2, "1"), None);
    pass_time(&mut g, ROUND * 2, |_, _, _| false);
    g[1].install(view(2, &[2]));
    g[0].send(text(2, "2"), None);
    pass_time(&mut g, ROUND * 2, |_, _, _| false);
    assert_eq!(delivered_texts(&mut g[1]), ["1", "2"]);
    assert_eq!(gauge(&g[0], "num_unacked_messages"), 0);
}

#[test]
fn per_peer_state_is_released_after_peers_leave() {
    let mut a = group(&[1]).remove(0);
    for n in 2..400 {
        a.arrive(n, data(text(1, "hello"), 1, 0, true));
        a.arrive(n + 1000, data(text(1, "?"), 5, 0, false));
        a.send(text(n, "hello"), None);
    }
    a.run(Duration::from_secs(400));
    let tables = ["num_send_connections", "num_receive_connections", "num_unacked_messages"];
    assert!(tables.iter().all(|t| gauge(&a, t) == 0));
    assert!(a.stack.poll_deadline().is_none(), "no early messages remain");
}

#[test]
fn acks_for_unknown_connections_are_ignored() {
    let mut a = group(&[1, 2]).remove(0);
    a.send(text(2, "x"), None);
    let ack = |conn_id| {
        let header = UnicastHeader::Ack { seqno: 1, conn_id, timestamp: 1 };
        control(ProtId::UNICAST3, id(1), Flags::NO_FC, header)
    };
    a.arrive(2, ack(7));
    a.arrive(9, ack(0));
    assert_eq!(gauge(&a, "num_unacked_messages"), 1);
    assert_eq!(gauge(&a, "num_send_connections"), 1, "no connection is created");
}

#[test]
fn restarted_member_uses_new_connection_ids() {
    let mut g = group(&[1, 2]);
    for generation in 0..4 {
        if generation > 0 {
            let now = g[0].now;
            g[0].stack.stop(now);
            let cluster = bytes::Bytes::from_static(b"test");
            g[0].stack.submit(now, crate::Command::Connect { cluster });
            g[0].install(view(1, &[1, 2]));
        }
        for n in 1..=10 {
            g[0].send(text(2, &n.to_string()), None);
        }
        exchange(&mut g, |_, _, _| false);
        let expected: Vec<String> = (1..=10).map(|n| n.to_string()).collect();
        assert_eq!(delivered_texts(&mut g[1]), expected, "generation {generation}");
    }
}

#[test]
fn stop_acknowledges_received_messages() {
    let mut g = group(&[1, 2]);
    g[0].send(text(2, "x"), None);
    exchange(&mut g, |_, _, _| false);
    let now = g[1].now;
    g[1].stack.stop(now);
    exchange(&mut g, |_, _, _| false);
    assert_eq!(gauge(&g[0], "num_unacked_messages"), 0);
}

/// The acknowledgement of the first message is lost, and the second message is missing.
#[test]
fn sender_that_returns_after_a_one_sided_exclusion_causes_no_duplicate() {
    let mut b = group(&[1, 2]).remove(1);
    let oob = || text(2, "oob").with_flags(Flags::OOB);
    b.arrive(1, data(text(2, "1"), 1, 0, true));
    b.arrive(1, data(text(2, "3"), 3, 0, false));
    b.arrive(1, data(oob(), 4, 0, false));
    assert_eq!(delivered_texts(&mut b), ["1", "oob"]);

    b.install(view(2, &[2]));
    b.run(Duration::from_secs(10));
    assert_eq!(gauge(&b, "undelivered_bytes"), 0);
    b.sent();
    b.run(Duration::from_secs(10));
    assert!(b.sent().is_empty(), "nothing is requested from a former member");

    b.install(view(3, &[1, 2]));
    for seqno in 1..=3 {
        b.arrive(1, data(text(2, &seqno.to_string()), seqno, 0, seqno == 1));
    }
    b.arrive(1, data(oob(), 4, 0, false));
    assert_eq!(delivered_texts(&mut b), ["2", "3"]);
}

/// The sender misses the acknowledgement, and is paused for longer than the connection lasts.
#[test]
fn expired_connection_still_prevents_duplicates() {
    for is_excluded in [false, true] {
        let mut b = group(&[1, 2]).remove(1);
        b.arrive(1, data(text(2, "1"), 1, 0, true));
        if is_excluded {
            b.install(view(2, &[2]));
        }
        b.run(Duration::from_secs(600));
        assert_eq!(gauge(&b, "num_receive_connections"), 0);
        assert_eq!(b.stack.poll_deadline(), None);

        b.install(view(3, &[1, 2]));
        b.arrive(1, data(text(2, "1"), 1, 0, true));
        b.arrive(1, data(text(2, "2"), 2, 0, false));
        assert_eq!(delivered_texts(&mut b), ["1", "2"]);
    }
}

/// A rollout replaces many members while member 1 is paused.
#[test]
fn leavers_do_not_displace_the_connection_of_an_excluded_member() {
    let mut b = group(&[1, 2]).remove(1);
    b.arrive(1, data(text(2, "once"), 1, 0, true));
    b.install(view(2, &[2]));
    b.run(Duration::from_secs(600));
    assert_eq!(delivered_texts(&mut b), ["once"]);

    for leaver in 3..200 {
        b.install(view(2 * leaver, &[2, leaver]));
        b.arrive(leaver, data(text(2, "other"), 1, 0, true));
        b.event_down(MembershipEvent::LeftVoluntarily(id(leaver)).into());
        b.install(view(2 * leaver + 1, &[2]));
    }
    b.run(Duration::from_secs(600));
    assert_eq!(gauge(&b, "num_receive_connections"), 0);
    delivered_texts(&mut b);

    b.install(view(1_000, &[1, 2]));
    b.arrive(1, data(text(2, "once"), 1, 0, true));
    b.arrive(1, data(text(2, "next"), 2, 0, false));
    assert_eq!(delivered_texts(&mut b), ["next"]);
}
