//! The `slow_member` policies for senders that wait for a member that does not consume (S0-16).
//!
//! A sender waits indefinitely by default. After `slow_member_timeout`, `fail` fails the send and
//! `exclude` asks for the member's exclusion.

use super::*;
use rgroups_core::SendRefusal;
use rgroups_sim::cluster::Consumption;

crate::tests![
    default_policy_waits_and_excludes_no_member => "S0-16";
    fail_policy_fails_blocked_sends => "S0-16";
    member_that_grants_no_credit_is_excluded_and_notified => "S0-16";
    a_member_that_is_merely_slow_is_never_excluded => "S0-16";
    member_that_consumes_in_time_is_not_excluded => "S0-16";
    non_consuming_coordinator_is_excluded_by_its_successor => "S0-16";
];

const NAMES: [&str; 4] = ["A", "B", "C", "D"];

/// Starts four members with this multicast policy and a `slow_member_timeout` of `seconds`.
fn with_policy(policy: &str, seconds: u64) -> Cluster {
    let plan = udp().with("MFC", "slow_member", policy);
    group(plan.with("MFC", "slow_member_timeout", &format!("{}", seconds * 1_000)), &NAMES)
}

fn view_size(c: &Cluster, of: &str) -> usize {
    c.view(of).map_or(0, |v| v.members.len())
}

fn default_policy_waits_and_excludes_no_member() {
    let mut c = group(udp(), &NAMES);
    c.consumption("D", Consumption::Stopped);
    let sent = multicast(&mut c, "A", 21, 50_000);
    c.run_for(600 * SECOND);
    assert_eq!(send_result(&c, sent[20]), None);
    assert!(NAMES.iter().all(|n| view_size(&c, n) == 4));
}

/// The timeout runs from the send call, wherever the message is queued. The error names the member.
fn fail_policy_fails_blocked_sends() {
    let mut c = with_policy("fail", 10);
    c.consumption("D", Consumption::Stopped);
    let sent = multicast(&mut c, "A", 120, 50_000);
    let began = c.now();
    let other = send(&mut c, "A", Some("D"), 50_000);
    c.run_for(20 * SECOND);
    assert!(is_sent(&c, sent[19]) && is_sent(&c, other));
    let by = vec![id(&c, "D")];
    for m in &sent[20..] {
        let (at, op_result) = send_result(&c, *m).expect("the send has completed");
        assert_eq!(op_result, OpResult::Refused(SendRefusal::NotSent { by: by.clone() }));
        assert!(at.since(began) >= 10 * SECOND && at.since(began) < ms(10_100));
    }
    c.consumption("D", Consumption::Unlimited);
    let next = multicast(&mut c, "A", 30, 50_000);
    c.run_for(6 * SECOND);
    assert!(next.iter().all(|m| is_sent(&c, *m)), "sends succeed again with credit");
    assert_eq!(delivered(&c, "D").len(), 20 + 1 + 30, "failed messages must not be sent");
    assert_eq!(view_size(&c, "A"), 4);
}

fn member_that_grants_no_credit_is_excluded_and_notified() {
    let mut c = with_policy("exclude", 20);
    c.consumption("D", Consumption::Stopped);
    let since = history_len(&c);
    // B sends, A is the coordinator.
    let sent = multicast(&mut c, "B", 40, 50_000);
    c.run_for(ms(19_900));
    assert_eq!(send_result(&c, sent[20]), None);
    assert!(NAMES.iter().all(|n| view_size(&c, n) == 4), "no exclusion before the timeout");
    assert!(c.run_until(5 * SECOND, |c| sent.iter().all(|m| is_sent(c, *m))), "B resumes");
    assert!(["A", "B", "C"].iter().all(|n| view_size(&c, n) == 3));
    assert_eq!(total(&c, ByteTotal::Consumed("C"), since), 2 * MAX_CREDITS);
    let rejoin_events = |c: &Cluster, of: &str| {
        let incarnation = c.incarnation(of);
        let all = c.history().entries[since..].iter().filter(|f| f.incarnation == incarnation);
        all.filter(|f| matches!(f.event, EventKind::Rejoining(_))).count()
    };
    c.run_for(SECOND);
    assert_eq!(["A", "B", "C", "D"].map(|n| rejoin_events(&c, n)), [0, 0, 0, 1]);
    // D is alive, so a merge readmits it. It then stays, because it consumes again.
    c.consumption("D", Consumption::Unlimited);
    assert!(c.run_until(90 * SECOND, |c| NAMES.iter().all(|n| view_size(c, n) == 4)));
    let before = delivered(&c, "D").len();
    multicast(&mut c, "B", 100, 50_000);
    c.run_for(60 * SECOND);
    assert_eq!(delivered(&c, "D").len(), before + 100);
    assert!(NAMES.iter().all(|n| view_size(&c, n) == 4));
}

/// D needs 4 s per message, so the sender is always waiting for it.
fn a_member_that_is_merely_slow_is_never_excluded() {
    let mut c = with_policy("exclude", 10);
    c.consumption("D", Consumption::Rate(12_500));
    let since = history_len(&c);
    multicast(&mut c, "A", 100, 50_000);
    c.run_for(240 * SECOND);
    assert!(NAMES.iter().all(|n| view_size(&c, n) == 4));
    assert!(total(&c, ByteTotal::Admitted("A"), since) < 100 * 50_000, "A must still be waiting");
    assert_eq!(gauge(&c, "A", "exclusions_asked"), 0);
}

fn member_that_consumes_in_time_is_not_excluded() {
    let mut c = with_policy("exclude", 20);
    multicast(&mut c, "A", 5, 50_000);
    for _ in 0..3 {
        c.consumption("D", Consumption::Stopped);
        multicast(&mut c, "A", 40, 50_000);
        c.run_for(18 * SECOND);
        c.consumption("D", Consumption::Unlimited);
        c.run_for(ms(500));
    }
    c.consumption("D", Consumption::Stopped);
    // No sender is waiting for D, so the timeout does not run.
    c.run_for(100 * SECOND);
    assert!(NAMES.iter().all(|n| view_size(&c, n) == 4));
    assert_eq!(gauge(&c, "A", "exclusions_asked"), 0);
}

fn non_consuming_coordinator_is_excluded_by_its_successor() {
    let mut c = with_policy("exclude", 20);
    c.consumption("A", Consumption::Stopped);
    let sent = multicast(&mut c, "C", 21, 50_000);
    assert!(c.run_until(22 * SECOND, |c| is_sent(c, sent[20])));
    // Long enough for the view to arrive, but not for a merge to bring A back.
    c.run_for(SECOND / 10);
    let b = id(&c, "B");
    for n in ["B", "C", "D"] {
        let view = c.view(n).expect("the member has a view");
        assert_eq!((view.coordinator(), view.members.len()), (b, 3), "{n}");
    }
}
