//! Tests the credit requests of a sender that flow control has blocked:
//!
//! - The sender requests credit after it has been blocked for `min_block_time` (requirement S0-11).
//! - It asks exactly the members whose credit is exhausted (S0-12).
//! - It repeats the request until all have responded, and gains no credit for bytes that they have
//!   not consumed (S0-13).

use super::*;
use rgroups_sim::cluster::Consumption;
use rgroups_sim::filter::{Action, Pattern, Rule};

crate::tests![
    credit_is_first_requested_after_the_block_time => "S0-11";
    min_block_time_is_an_alias_of_max_block_time => "S0-11";
    credit_is_requested_only_from_exhausted_members => "S0-12";
    credit_below_the_next_message_triggers_a_request => "S0-12";
    credit_requests_repeat_only_to_silent_members => "S0-13";
    credit_requests_grant_nothing_for_unconsumed_bytes => "S0-13";
    delayed_credit_request_grants_nothing_for_lost_bytes => "S0-13";
];

fn lose_credit_and_block(plan: StackPlan) -> (Cluster, usize) {
    let mut c = group(plan, &["A", "B"]);
    let pattern = Pattern {
        protocol: Some("MFC".into()),
        kind: Some("REPLENISH".into()),
        ..Pattern::default()
    };
    c.add_rule(Rule::new(pattern, Action::Drop, None));
    let since = history_len(&c);
    multicast(&mut c, "A", 11, 100_000);
    (c, since)
}

fn credit_is_first_requested_after_the_block_time() {
    let (mut c, since) = lose_credit_and_block(udp());
    c.start_counting_messages();
    c.run_for(ms(9_900));
    let began = first_blocked_at(&c, "A", since).expect("the sender is blocked");
    assert_eq!(credit_requests(&c, "A", "B", since), [began + 5 * SECOND]);
    let requests =
        |c: &Cluster| c.network().message_counter().expect("counted").count("MFC CREDIT_REQUEST");
    assert_eq!(requests(&c), 1);
    c.run_for(SECOND);
    assert_eq!(credit_requests(&c, "A", "B", since).len(), 2, "again after another 5 s");
}

fn min_block_time_is_an_alias_of_max_block_time() {
    for (name, seconds) in [("min_block_time", 3), ("max_block_time", 2)] {
        let time = format!("{}", seconds * 1_000);
        let (mut c, since) = lose_credit_and_block(udp().with("MFC", name, &time));
        c.run_for(4 * SECOND);
        let began = first_blocked_at(&c, "A", since).expect("the sender is blocked");
        let first = credit_requests(&c, "A", "B", since)[0];
        assert_eq!(first.since(began), seconds as u32 * SECOND, "{name}");
    }
}

fn credit_is_requested_only_from_exhausted_members() {
    let mut c = group(udp(), &["A", "B", "C", "D"]);
    c.consumption("C", Consumption::Stopped);
    c.consumption("D", Consumption::Stopped);
    let since = history_len(&c);
    multicast(&mut c, "A", 21, 50_000);
    c.run_for(14 * SECOND);
    let times = |target| credit_requests(&c, "A", target, since).len();
    assert_eq!([times("A"), times("B"), times("C"), times("D")], [0, 0, 2, 2]);
    for (peer, below) in [("B", false), ("C", true), ("D", true)] {
        assert_eq!(account(&c, "A", Pool::Multicast, peer).shown < 0, below, "{peer}");
    }
}

/// C has credit left, but less than the next message costs, so A requests credit after the block
/// time.
fn credit_below_the_next_message_triggers_a_request() {
    let mut c = group(udp(), &["A", "B", "C"]);
    c.consumption("C", Consumption::Stopped);
    let since = history_len(&c);
    multicast(&mut c, "A", 19, 50_000);
    c.run_for(SECOND);
    assert_eq!(credit_requests(&c, "A", "C", since), []);
    multicast(&mut c, "A", 1, 60_000);
    c.run_for(6 * SECOND);
    assert_eq!(account(&c, "A", Pool::Multicast, "C").shown, -10_000);
    assert_eq!(credit_requests(&c, "A", "C", since).len(), 1);
    assert_eq!(credit_requests(&c, "A", "B", since), []);
}

/// C responds to the first request. D is paused for 12 s.
fn credit_requests_repeat_only_to_silent_members() {
    // D is paused for less than the failure detection timeout.
    let mut c = group(udp().with("FD_ALL3", "timeout", "40s"), &["A", "B", "C", "D"]);
    c.consumption("C", Consumption::Stopped);
    c.freeze("D");
    let since = history_len(&c);
    let sent = multicast(&mut c, "A", 21, 50_000);
    c.run_for(ms(5_500));
    c.consumption("C", Consumption::Unlimited);
    c.run_for(ms(6_500));
    let began = first_blocked_at(&c, "A", since).expect("the sender is blocked");
    assert_eq!(credit_requests(&c, "A", "C", since), [began + 5 * SECOND]);
    assert_eq!(credit_requests(&c, "A", "D", since), [began + 5 * SECOND, began + 10 * SECOND]);
    assert!(!granted(&c, "C", "A", since).is_empty(), "C has granted credit");
    assert_eq!(send_result(&c, sent[20]), None, "A waits for D");
    c.resume("D");
    assert!(c.run_until(2 * SECOND, |c| is_sent(c, sent[20])), "A resumes with D");
    assert_eq!(credit_requests(&c, "A", "B", since), []);
}

/// A JGroups receiver grants whatever credit is requested. An rgroups receiver grants credit only
/// for consumed bytes, so requests to a stopped consumer repeat indefinitely, and the bytes
/// delivered to it never exceed `max_credits`.
fn credit_requests_grant_nothing_for_unconsumed_bytes() {
    let mut c = group(udp(), &["A", "B", "C", "D"]);
    c.consumption("D", Consumption::Stopped);
    let since = history_len(&c);
    multicast(&mut c, "A", 60, 50_000);
    send_many(&mut c, "A", Some("D"), 60, 50_000);
    c.run_for(60 * SECOND);
    assert!(credit_requests(&c, "A", "D", since).len() >= 20);
    assert_eq!(total(&c, ByteTotal::Delivered("D"), since), 2 * MAX_CREDITS);
}

/// A one-way partition drops B's multicasts and its announcements of its highest seqno. B's credit
/// request is retransmitted and arrives after healing, when the receiver A does not yet know that
/// it has missed messages. A must not grant credit for those messages.
fn delayed_credit_request_grants_nothing_for_lost_bytes() {
    for tenths in 170..180 {
        let mut c = group(udp(), &["A", "B"]);
        let since = history_len(&c);
        c.block_link("B", "A");
        let sent = multicast(&mut c, "B", 21, 50_000);
        c.run_for(ms(tenths * 100));
        c.heal();
        while !is_sent(&c, sent[20]) {
            c.run_for(ms(20));
            assert!(c.now().since(Time::ZERO) < 60 * SECOND);
        }
        // Check the whole history instead of the final state. After a premature grant, B's next
        // message would reveal the gap, and A would receive and consume the missing messages, which
        // would hide the error.
        let ahead = max_lead(&c, ByteTotal::Granted("A", "B"), ByteTotal::Consumed("A"), since);
        assert_eq!(ahead, 0, "granted credit for unconsumed messages");
    }
}
