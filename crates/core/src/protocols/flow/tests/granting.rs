//! Tests of when credit is granted and requested.

use super::*;
use crate::{AckEvent, Event};

#[test]
fn receivers_grant_once_when_the_threshold_is_reached() {
    let mut c = cluster(3, 1_000_000, 0.1);
    for _ in 0..8 {
        c.multicast_filled(0, 100_000, 1);
    }
    c.step();
    let sender = c.id(0);
    assert_eq!(granted(&c, 1, sender), []);
    c.multicast_filled(0, 100_000, 1);
    c.step();
    assert_eq!(granted(&c, 1, sender), [900_000]);
    assert_eq!(granted(&c, 2, sender), [900_000]);
}

#[test]
fn insufficient_credit_is_requested_immediately() {
    let mut c = cluster(2, 1_000_000, 0.2);
    c.multicast_filled(0, 700_000, 1);
    let second = c.multicast_filled(0, 500_000, 2);
    c.step();
    assert!(c.sent(0, second));
}

#[test]
fn min_threshold_overrides_min_credits() {
    let mut config = MfcConfig::default();
    for (name, value) in [("max_credits", "1000000"), ("min_credits", "500000")] {
        config.set(name, value).expect("a known attribute");
    }
    assert_eq!(config.effective_min_credits(), 500_000);
    config.set("min_threshold", "0.10").expect("a known attribute");
    assert_eq!(config.effective_min_credits(), 100_000);
    assert_eq!(config.overridden(), ["min_credits 500000 overridden by min_threshold 0.1"]);
}

#[test]
fn min_credits_alone_is_the_threshold() {
    let config = MfcConfig {
        max_credits: ByteSize(1_000_000),
        min_credits: Some(ByteSize(300_000)),
        ..MfcConfig::default()
    };
    let mut c = Cluster::new(2, &config, &ufc(1_000_000, 0.1), 10_000_000);
    for _ in 0..7 {
        c.multicast_filled(0, 100_000, 1);
    }
    c.step();
    assert_eq!(granted(&c, 1, c.id(0)), [700_000]);
}

#[test]
fn min_block_time_is_an_alias_of_max_block_time() {
    let mut config = MfcConfig::default();
    config.set("min_block_time", "3000").expect("a known attribute");
    assert_eq!(config.effective_block_time(), 3 * SECOND);
    assert!(config.overridden().is_empty());
    config.set("max_block_time", "4000").expect("a known attribute");
    assert_eq!(config.effective_block_time(), 4 * SECOND);
    assert_eq!(config.overridden().len(), 1);
}

#[test]
fn first_request_is_sent_after_max_block_time() {
    let mut c = cluster(2, 1_000_000, 0.1);
    c.lose = Box::new(|_, _, m| is_fc(m, FcHeader::Replenish));
    for _ in 0..11 {
        c.multicast_filled(0, 100_000, 1);
    }
    c.run(6 * SECOND);
    let b = c.id(1);
    assert_eq!(request_times(&c, b), [Time::ZERO + 5 * SECOND]);
}

#[test]
fn requests_repeat_until_each_blocker_grants() {
    let mut c = cluster(4, 1_000_000, 0.1);
    let ids: Vec<Uuid> = (0..4).map(|i| c.id(i)).collect();
    (c.consuming[2], c.consuming[3]) = (false, false);
    for _ in 0..11 {
        c.multicast_filled(0, 100_000, 1);
    }
    c.run(6 * SECOND);
    c.resume(2);
    c.run(5 * SECOND);
    assert_eq!(request_times(&c, ids[1]), [], "its credit is not exhausted");
    assert_eq!(request_times(&c, ids[2]).len(), 1, "it has granted credit");
    assert_eq!(request_times(&c, ids[3]), [Time::ZERO + 5 * SECOND, Time::ZERO + 10 * SECOND]);
}

#[test]
fn requests_do_not_bypass_a_stalled_consumer() {
    let mut c = cluster(2, 1_000_000, 0.1);
    c.consuming[1] = false;
    for _ in 0..40 {
        c.unicast(0, 1, 100_000, 1);
    }
    c.run(60 * SECOND);
    let bytes: usize = c.delivered[1].iter().map(|(_, b)| b.len()).sum();
    assert_eq!(bytes, 1_000_000);
    c.take_one(1);
    c.run(10 * SECOND);
    let bytes: usize = c.delivered[1].iter().map(|(_, b)| b.len()).sum();
    assert_eq!(bytes, 1_100_000);
}

#[test]
fn sending_from_the_receive_loop_does_not_deadlock() {
    // Neither application consumes anything before its own large sends complete.
    let mut c = cluster(2, 100_000, 0.1);
    (c.consuming[0], c.consuming[1]) = (false, false);
    let mut ops = Vec::new();
    for i in [0, 1] {
        for _ in 0..3 {
            ops.push((i, c.unicast(i, 1 - i, 60_000, 1)));
        }
    }
    c.run(30 * SECOND);
    assert!(ops.iter().all(|(i, op)| c.sent(*i, *op)));
}

#[test]
fn no_overdraft_without_a_pending_operation() {
    let mut c = cluster(2, 100_000, 0.1);
    c.consuming[1] = false;
    c.unicast(0, 1, 100_000, 1);
    let op = c.unicast(0, 1, 1_000, 1);
    c.run(30 * SECOND);
    assert_eq!(c.result(0, op), None);
    assert_eq!(c.gauge(1, "UFC", "overdraft_bytes"), 0);
}

#[test]
fn java_mode_grants_the_requested_amount() {
    let config = UfcConfig {
        max_credits: ByteSize(100_000),
        credit_requests: CreditRequests::Java,
        ..UfcConfig::default()
    };
    let mut c = Cluster::new(2, &mfc(100_000, 0.4), &config, 1_000_000);
    c.consuming[1] = false;
    c.unicast(0, 1, 100_000, 1);
    let op = c.unicast(0, 1, 1_000, 1);
    c.run(6 * SECOND);
    assert!(c.sent(0, op));
}

#[test]
fn foreign_and_malformed_credit_messages_are_ignored() {
    let mut c = cluster(2, 100_000, 0.4);
    let (me, peer) = (c.id(0), c.id(1));
    c.consuming[1] = false;
    c.unicast(0, 1, 90_000, 1);
    c.step();
    let control = |from: Uuid, kind: FcHeader, body: Body| {
        let mut m = Message::unicast(me, body)
            .with_flags(Flags::OOB)
            .with_header(ProtId::UFC, Header::Fc(kind));
        m.src = Some(from.into());
        m
    };
    let non_member = crate::testing::cluster::rgroups_uuid(9);
    for m in [
        control(non_member, FcHeader::Replenish, Body::Long(50_000)),
        control(non_member, FcHeader::CreditRequest, Body::Long(50_000)),
        control(peer, FcHeader::Replenish, Body::Long(-50_000)),
        control(peer, FcHeader::Replenish, Body::Empty),
        control(peer, FcHeader::CreditRequest, Body::Long(0)),
    ] {
        c.members[0].arrive(2, m);
    }
    c.step();
    assert_eq!(c.account(0, Pool::Unicast, 1).balance, 10_000);
    let huge = control(peer, FcHeader::Replenish, Body::Long(i64::MAX));
    c.members[0].arrive(2, huge);
    c.step();
    assert_eq!(c.account(0, Pool::Unicast, 1).balance, 100_000, "never above the maximum");
}

#[cfg(feature = "mutants")]
#[test]
fn double_grant_mutant_is_visible_in_the_accounts() {
    let mut c = cluster(2, 100_000, 0.4);
    c.members[1].stack.enable_mutant(crate::stack::mutants::Mutant::CreditsGrantedTwice);
    c.unicast(0, 1, 60_000, 1);
    c.consuming[1] = false;
    c.unicast(0, 1, 39_000, 1);
    c.resume(1);
    c.step();
    c.unicast(0, 1, 1_000, 1);
    c.step();
    let (out, incoming) = (c.account(0, Pool::Unicast, 1), c.account(1, Pool::Unicast, 0));
    assert_ne!(out.balance + incoming.ungranted, 100_000);
}

#[test]
fn unneeded_overdraft_is_not_lost() {
    let mut c = cluster(2, 100_000, 0.4);
    // A send of member 1 is blocked by its unconsumed loopback messages while member 0 sends.
    let own = c.multicast_filled(1, 100_000, 1);
    c.consuming[1] = false;
    c.multicast_filled(1, 10, 1);
    c.multicast_filled(0, 50_000, 2);
    c.multicast_filled(0, 60_000, 2);
    c.step();
    assert!(c.sent(1, own));
    c.resume(1);
    c.run(20 * SECOND);
    for (s, r) in [(0, 1), (1, 0), (0, 0), (1, 1)] {
        let (out, incoming) = (c.account(s, Pool::Multicast, r), c.account(r, Pool::Multicast, s));
        assert_eq!(out.balance + incoming.ungranted, 100_000, "{s} to {r}");
    }
}

/// Returns the members that member 0 has reminded of its multicasts since the previous call.
fn take_reminders(c: &Cluster) -> Vec<Uuid> {
    let mut events = c.members[0].below.lock().expect("the event log mutex is not poisoned");
    let mut reminded = Vec::new();
    for (_, event) in events.drain(..) {
        if let Event::Ack(AckEvent::Unacknowledged(members)) = event {
            reminded.extend(members);
        }
    }
    reminded
}

#[test]
fn blocker_is_reminded_of_multicasts_until_it_grants_the_request() {
    let mut c = cluster(3, 1_000_000, 0.1);
    c.consuming[2] = false;
    for _ in 0..11 {
        c.multicast_filled(0, 100_000, 1);
    }
    c.run(5 * SECOND);
    assert_eq!(request_times(&c, c.id(2)).len(), 1);
    assert_eq!(take_reminders(&c), [], "the request has only just been sent");
    for _ in 0..3 {
        c.run(SECOND);
        assert_eq!(take_reminders(&c), [c.id(2)]);
    }
    c.resume(2);
    c.run(5 * SECOND);
    assert_eq!(take_reminders(&c), []);
}
