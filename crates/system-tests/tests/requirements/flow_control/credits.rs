//! Credit accounting at sender and receiver, and sends without credit (S0-2 to S0-6).

use super::*;
use rgroups_core::types::send::AckOptions;
use rgroups_core::{SendRefusal, SyncLevel};
use rgroups_sim::cluster::Consumption;
use rgroups_sim::filter::{Action, Pattern, Rule};

crate::tests![
    sender_and_receiver_count_the_same_credit => "S0-2";
    empty_messages_have_a_minimum_cost => "S0-2";
    multicast_debits_every_member_including_the_sender => "S0-3";
    queued_messages_do_not_count_as_consumed => "S0-4";
    receivers_send_credits_when_the_threshold_is_reached => "S0-5";
    a_send_without_credit_returns_when_credit_comes => "S0-6";
    message_above_max_credits_is_fragmented_or_refused => "S0-6";
    insufficient_remaining_credit_does_not_deadlock => "S0-6";
    blocked_send_reports_the_slow_member_once => "S0-6";
    try_send_without_credit_names_the_slow_member => "S0-6";
    sync_send_without_credit_times_out_as_not_sent => "S0-6";
];

fn drop_credit(c: &mut Cluster) {
    for protocol in ["MFC", "UFC"] {
        let pattern = Pattern {
            protocol: Some(protocol.into()),
            kind: Some("REPLENISH".into()),
            ..Pattern::default()
        };
        c.add_rule(Rule::new(pattern, Action::Drop, None));
    }
}

/// Both sides start at the maximum, and a 1,000-byte message costs 1,000 on both. Headers are not
/// counted.
fn sender_and_receiver_count_the_same_credit() {
    let mut c = group(udp(), &["A", "B"]);
    c.consumption("B", Consumption::Stopped);
    let both = |c: &Cluster, pool| {
        let (outgoing, incoming) = (account(c, "A", pool, "B"), account(c, "B", pool, "A"));
        (outgoing.balance, incoming.max - incoming.unconsumed - incoming.ungranted)
    };
    for (pool, to) in [(Pool::Multicast, None), (Pool::Unicast, Some("B"))] {
        assert_eq!(both(&c, pool), (MAX_CREDITS, MAX_CREDITS));
        send(&mut c, "A", to, 1_000);
        c.run_for(ms(50));
        assert_eq!(both(&c, pool), (MAX_CREDITS - 1_000, MAX_CREDITS - 1_000));
    }
}

/// JGroups charges no credit for empty messages, so even a million of them never block. In rgroups
/// every message costs at least 128 bytes of credit.
fn empty_messages_have_a_minimum_cost() {
    let mut c = group(credits(StackPlan::udp(), 12_800, 0.1), &["A", "B"]);
    c.consumption("B", Consumption::Stopped);
    for _ in 0..300 {
        send(&mut c, "A", Some("B"), 0);
    }
    c.run_for(20 * SECOND);
    assert_eq!(delivered(&c, "B").len(), 100);
}

fn multicast_debits_every_member_including_the_sender() {
    let mut c = group(udp(), &["A", "B", "C"]);
    multicast(&mut c, "A", 10, 10_000);
    c.run_for(ms(50));
    for peer in ["A", "B", "C"] {
        assert_eq!(
            account(&c, "A", Pool::Multicast, peer).balance,
            MAX_CREDITS - 100_000,
            "at {peer}"
        );
    }
}

/// Credit follows consumption. With the consumer stopped, the sender stalls after `max_credits`;
/// consuming k bytes admits at most k more.
fn queued_messages_do_not_count_as_consumed() {
    let mut c = group(udp(), &["A", "B"]);
    let since = history_len(&c);
    c.consumption("B", Consumption::Stopped);
    for to in [None, Some("B")] {
        send_many(&mut c, "A", to, 200, 10_000);
    }
    let arrived = |c: &Cluster| total(c, ByteTotal::Delivered("B"), since);
    c.run_for(30 * SECOND);
    assert_eq!(arrived(&c), 2 * MAX_CREDITS, "the maximum of each kind");
    c.consumption("B", Consumption::Rate(100_000));
    c.run_for(3 * SECOND);
    c.consumption("B", Consumption::Stopped);
    c.run_for(20 * SECOND);
    let taken = total(&c, ByteTotal::Consumed("B"), since);
    assert!((250_000..=300_000).contains(&taken), "{taken}");
    assert_eq!(
        max_lead(&c, ByteTotal::Delivered("B"), ByteTotal::Consumed("B"), since),
        2 * MAX_CREDITS
    );
    assert_eq!(arrived(&c), 2 * MAX_CREDITS + taken, "consumed bytes free as much credit");
}

fn receivers_send_credits_when_the_threshold_is_reached() {
    let mut c = group(udp(), &["A", "B", "C"]);
    let since = history_len(&c);
    multicast(&mut c, "A", 8, 100_000);
    c.run_for(SECOND);
    for by in ["A", "B", "C"] {
        assert_eq!(granted(&c, by, "A", since), [0u64; 0], "{by} after 800,000");
    }
    multicast(&mut c, "A", 1, 100_000);
    c.run_for(SECOND);
    for by in ["A", "B", "C"] {
        assert_eq!(granted(&c, by, "A", since), [900_000], "{by}");
    }
    assert_eq!(account(&c, "A", Pool::Multicast, "B").balance, MAX_CREDITS);
}

fn a_send_without_credit_returns_when_credit_comes() {
    let mut c = group(udp(), &["A", "B"]);
    drop_credit(&mut c);
    let sent = multicast(&mut c, "A", 10, 100_000);
    let next = send(&mut c, "A", None, 100_000);
    c.run_for(60 * SECOND);
    assert!(sent.iter().all(|m| is_sent(&c, *m)));
    assert_eq!(send_result(&c, next), None, "the send must wait for credit");
    c.clear_rules();
    let since = history_len(&c);
    assert!(c.run_until(10 * SECOND, |c| is_sent(c, next)));
    let b = id(&c, "B");
    let credit = traces(&c, "A", since)
        .find(|(_, t)| matches!(t, Trace::Credited { from, .. } if *from == b))
        .expect("credit was received");
    let (at, _) = send_result(&c, next).expect("the message was sent");
    assert!(at.since(credit.0) <= ms(1), "credit at {:?}, sent at {at:?}", credit.0);
}

fn message_above_max_credits_is_fragmented_or_refused() {
    let mut c = group(udp(), &["A", "B"]);
    let m = send(&mut c, "A", None, 3 * MAX_CREDITS + 1);
    assert!(c.run_until(5 * SECOND, |c| delivered(c, "B").contains(&m)), "must be fragmented");
    let mut c = group(tcp(2).without("FRAG2"), &["A", "B"]);
    for to in [None, Some("B")] {
        let m = send(&mut c, "A", to, MAX_CREDITS + 1);
        c.run_for(ms(1));
        let refusal = SendRefusal::TooLarge { size: MAX_CREDITS + 1, limit: MAX_CREDITS };
        let (_, op_result) = send_result(&c, m).expect("an immediate result");
        assert_eq!(op_result, OpResult::Refused(refusal));
        let largest = send(&mut c, "A", to, MAX_CREDITS);
        assert!(c.run_until(5 * SECOND, |c| delivered(c, "B").contains(&largest)));
    }
}

/// JGroups 5.5.6 blocks forever in the second send (experiment X7 in `catalogue`). Its remaining
/// 300,000 credits are too few for the 500,000-byte message but above the threshold of 200,000 for
/// a new grant, and it does not request credit.
fn insufficient_remaining_credit_does_not_deadlock() {
    let plan =
        credits(StackPlan::tcp(rgroups_sim::cluster::transport_addresses(2)), MAX_CREDITS, 0.2);
    let mut c = group(plan.without("FRAG2"), &["A", "B"]);
    let first = send(&mut c, "A", None, 700_000);
    let second = send(&mut c, "A", None, 500_000);
    c.run_for(SECOND);
    assert_eq!(delivered(&c, "B"), [first, second]);
}

fn blocked_send_reports_the_slow_member_once() {
    let mut c = group(udp(), &["A", "B", "C"]);
    c.consumption("C", Consumption::Stopped);
    let since = history_len(&c);
    let began = c.now();
    multicast(&mut c, "A", 40, 50_000);
    c.run_for(30 * SECOND);
    let reports: Vec<(Time, Vec<Uuid>)> = c.history().entries[since..]
        .iter()
        .filter_map(|f| match &f.event {
            EventKind::Blocked(_, by) => Some((f.at, by.clone())),
            _ => None,
        })
        .collect();
    let [(at, by)] = &reports[..] else { panic!("reported {} times", reports.len()) };
    assert_eq!(by[..], [id(&c, "C")]);
    assert!(at.since(began) >= SECOND && at.since(began) < 2 * SECOND);
}

fn try_send_without_credit_names_the_slow_member() {
    let mut c = group(udp(), &["A", "B", "C"]);
    c.consumption("C", Consumption::Stopped);
    multicast(&mut c, "A", 10, 100_000);
    c.run_for(SECOND);
    let attempt = Outgoing { try_only: true, ..Outgoing::new(None, 1_000) };
    let m = c.send("A", &attempt).expect("A runs");
    c.run_for(ms(1));
    let by = vec![id(&c, "C")];
    let (_, op_result) = send_result(&c, m).expect("an immediate result");
    assert_eq!(op_result, OpResult::Refused(SendRefusal::WouldBlock { by }));
}

/// A synchronous send that never gets credit must fail as not sent. With an RSVP timeout of 3 s
/// above a stalled MFC, JGroups 5.5.6 instead returns normally after 5 s, although the receiver has
/// received nothing (experiment X6 in `catalogue`).
fn sync_send_without_credit_times_out_as_not_sent() {
    let mut c = group(udp(), &["A", "B"]);
    c.consumption("B", Consumption::Stopped);
    multicast(&mut c, "A", 20, 50_000);
    c.run_for(SECOND);
    let sync = AckOptions { level: SyncLevel::OnReceive, timeout: Some(3 * SECOND), to: None };
    let call = Outgoing { sync: Some(sync), ..Outgoing::new(None, 1_000) };
    let (began, m) = (c.now(), c.send("A", &call).expect("A runs"));
    c.run_for(10 * SECOND);
    let by = vec![id(&c, "B")];
    let (at, op_result) = send_result(&c, m).expect("the send has completed");
    assert_eq!(op_result, OpResult::Refused(SendRefusal::NotSent { by }));
    assert!(at.since(began) >= 3 * SECOND && at.since(began) <= ms(3_001));
}
