//! Tests of the credit oracle, with hand-built histories that each violate one invariant.

use super::super::fixtures::*;
use super::*;
use crate::history::MessageId;
use rgroups_core::stack::trace::Admitted;
use rgroups_core::wire::ProtId;
use rgroups_core::{OpId, Trace};

const MULTICAST: Pool = Pool::Multicast;

fn account(peer: Incarnation) -> CreditAccount {
    CreditAccount {
        peer: id(peer),
        balance: 1_000,
        shown: 1_000,
        waiting: 0,
        unconsumed: 0,
        ungranted: 0,
        is_peer_waiting: false,
        max: 1_000,
        charged: 0,
    }
}

/// Records a sample in which all accounts are full, except that `change` modifies the one with
/// `peer`.
fn sample(
    h: &mut History,
    at: Incarnation,
    peer: Incarnation,
    change: impl Fn(&mut CreditAccount),
) {
    let mut list: Vec<CreditAccount> = [A, B, C].map(account).into();
    change(&mut list[peer.0]);
    list[peer.0].shown = list[peer.0].balance as i64;
    push(h, at, EventKind::Credits(MULTICAST, list));
}

fn sample_full(h: &mut History, at: Incarnation) {
    sample(h, at, A, |_| {});
}

fn grant(h: &mut History, at: Incarnation, to: Incarnation, bytes: u64) {
    trace(h, at, Trace::Granted { to: id(to), pool: MULTICAST, bytes });
}

fn credit(h: &mut History, at: Incarnation, from: Incarnation, bytes: u64) {
    trace(h, at, Trace::Credited { from: id(from), pool: MULTICAST, bytes });
}

/// Records an admitted multicast of `size` bytes.
fn multicast(h: &mut History, from: Incarnation, size: usize) -> MessageId {
    let m = send(h, from, None);
    h.messages[m.0 as usize].size = size;
    admit(h, from, size as u64, &[]);
    m
}

fn meter(h: &mut History, at: Incarnation, trace: Trace) {
    let time = h.entries.last().expect("a started run").at;
    h.flow_control_entries.push(HistoryEntry {
        at: time,
        incarnation: Some(at),
        event: EventKind::Trace(trace),
    });
}

/// Records that flow control admitted a multicast with these headers.
fn admit(h: &mut History, from: Incarnation, bytes: u64, headers: &[ProtId]) {
    let headers = headers.to_vec();
    let m = Admitted { to: None, loopback: true, bytes, headers, fragment_of: None };
    meter(h, from, Trace::Admitted(m));
}

fn count(h: &mut History, at: Incarnation, from: Incarnation, bytes: u64) {
    meter(h, at, Trace::Counted { from: id(from), pool: MULTICAST, bytes });
}

/// Returns a history in which A makes an RPC, and a merge then restarts the accounts between A and
/// B.
fn merged_after_an_rpc() -> History {
    let mut h = three_members_in_one_view();
    push(&mut h, A, EventKind::RpcStarted(OpId(1)));
    admit(&mut h, A, 300, &[ProtId::REQUEST_CORRELATOR]);
    count(&mut h, B, A, 300);
    merge(&mut h, A, 5);
    merge(&mut h, B, 5);
    h
}

/// Records a sample in which all accounts have full credit, as newly opened accounts must. Then
/// enters the at-rest phase, in which the oracle assumes that no message is in flight.
fn come_to_rest(h: &mut History) {
    for incarnation in [A, B, C] {
        sample_full(h, incarnation);
    }
    phase(h, Phase::AtRest);
}

/// Installs a view of all three members that merges A with the others.
fn merge(h: &mut History, at: Incarnation, n: u64) {
    let mut v = view(n, A, &[A, B, C]);
    v.subgroups = vec![view(n - 1, A, &[A]), view(n - 1, B, &[B, C])].into();
    push(h, at, EventKind::View(Arc::new(v)));
}

fn found(h: &History) -> Vec<Invariant> {
    names(&check(h, &conditions()))
}

#[test]
fn full_accounts_pass() {
    let mut h = three_members_in_one_view();
    phase(&mut h, Phase::AtRest);
    for incarnation in [A, B, C] {
        sample_full(&mut h, incarnation);
    }
    assert!(found(&h).is_empty());
}

#[test]
fn balance_above_maximum_violates_credit_bounds() {
    let mut h = three_members_in_one_view();
    sample(&mut h, A, B, |a| a.balance = 1_001);
    assert_eq!(found(&h), [Invariant::CreditBounds]);
}

#[test]
fn duplicated_credit_violates_no_excess_credit() {
    let mut h = three_members_in_one_view();
    come_to_rest(&mut h);
    sample_full(&mut h, A);
    sample(&mut h, B, A, |a| a.ungranted = 1);
    assert_eq!(found(&h), [Invariant::NoExcessCredit]);
}

#[test]
fn excess_credit_is_bounded_by_traffic_in_flight() {
    let mut h = three_members_in_one_view();
    let crossing = multicast(&mut h, A, 300);
    merge(&mut h, A, 5);
    merge(&mut h, B, 5);
    deliver(&mut h, B, crossing);
    count(&mut h, B, A, 300);
    come_to_rest(&mut h);
    sample_full(&mut h, A);
    let end = h.entries.len();
    sample(&mut h, B, A, |a| a.ungranted = 300);
    assert!(found(&h).is_empty());
    h.entries.truncate(end);
    sample(&mut h, B, A, |a| a.ungranted = 301);
    assert_eq!(found(&h), [Invariant::NoExcessCredit]);
}

#[test]
fn extra_or_missing_account_violates_member_accounts() {
    let mut h = three_started_nodes();
    install(&mut h, A, 1, A, &[A]);
    phase(&mut h, Phase::AtRest);
    push(&mut h, A, EventKind::Credits(MULTICAST, vec![account(A), account(B)]));
    assert_eq!(found(&h), [Invariant::MemberAccounts]);
    h.entries.pop();
    push(&mut h, A, EventKind::Credits(MULTICAST, Vec::new()));
    assert_eq!(found(&h), [Invariant::MemberAccounts]);
}

#[test]
fn lost_credit_violates_no_lost_credit() {
    let mut h = three_members_in_one_view();
    let m = multicast(&mut h, A, 300);
    for incarnation in [A, B, C] {
        count(&mut h, incarnation, A, 300);
        deliver(&mut h, incarnation, m);
    }
    phase(&mut h, Phase::AtRest);
    let end = h.entries.len();
    for ungranted_bytes in [300, 299] {
        h.entries.truncate(end);
        sample(&mut h, A, B, |a| (a.balance, a.charged) = (700, 300));
        sample(&mut h, B, A, |a| a.ungranted = ungranted_bytes);
        assert_eq!(
            found(&h),
            if ungranted_bytes == 300 { vec![] } else { vec![Invariant::NoLostCredit] }
        );
    }
}

#[test]
fn lost_grant_does_not_violate_no_lost_credit() {
    let mut h = three_members_in_one_view();
    let m = multicast(&mut h, A, 300);
    deliver(&mut h, B, m);
    grant(&mut h, B, A, 300);
    phase(&mut h, Phase::AtRest);
    sample(&mut h, A, B, |a| (a.balance, a.charged) = (700, 300));
    sample_full(&mut h, B);
    assert!(found(&h).is_empty());
}

#[test]
fn partly_used_new_account_violates_account_lifecycle() {
    let mut h = three_members_in_one_view();
    let m = multicast(&mut h, A, 300);
    deliver(&mut h, B, m);
    merge(&mut h, A, 5);
    sample(&mut h, A, B, |a| a.balance = 700);
    assert_eq!(found(&h), [Invariant::AccountLifecycle], "the sender's end");
    h.entries.pop();
    merge(&mut h, B, 5);
    sample(&mut h, B, A, |a| a.ungranted = 300);
    assert_eq!(found(&h), [Invariant::AccountLifecycle], "the receiver's end");
}

#[test]
fn waiting_for_a_departed_member_violates_account_lifecycle() {
    let mut h = three_members_in_one_view();
    let m = send(&mut h, A, Some(C));
    let resolved = h.entries.pop();
    install(&mut h, A, 4, A, &[A, B]);
    assert_eq!(found(&h), [Invariant::AccountLifecycle]);
    h.entries.extend(resolved);
    assert!(found(&h).is_empty(), "#{} ended immediately", m.0);
}

#[test]
fn charged_protocol_message_violates_free_control() {
    let mut h = three_members_in_one_view();
    let m = multicast(&mut h, A, 300);
    deliver(&mut h, B, m);
    admit(&mut h, A, 200, &[]);
    come_to_rest(&mut h);
    sample(&mut h, A, B, |a| (a.balance, a.charged) = (500, 500));
    sample(&mut h, B, A, |a| a.ungranted = 500);
    assert_eq!(found(&h), [Invariant::FreeControl]);
}

#[test]
fn admitted_protocol_header_violates_free_control() {
    let mut h = three_members_in_one_view();
    admit(&mut h, A, 0, &[ProtId::GMS]);
    assert_eq!(found(&h), [Invariant::FreeControl]);
}

#[test]
fn account_with_rpc_traffic_is_checked() {
    let mut h = merged_after_an_rpc();
    sample(&mut h, A, B, |a| a.balance = 700);
    assert_eq!(found(&h), [Invariant::AccountLifecycle]);

    let cases: [(u64, u64, &[Invariant]); 4] = [
        (200, 200, &[]),
        (200, 201, &[Invariant::NoExcessCredit]),
        (200, 199, &[Invariant::NoLostCredit]),
        (201, 201, &[Invariant::FreeControl]),
    ];
    for (charged, ungranted, expected) in cases {
        let mut h = merged_after_an_rpc();
        come_to_rest(&mut h);
        admit(&mut h, A, 200, &[ProtId::REQUEST_CORRELATOR]);
        count(&mut h, B, A, 200);
        sample(&mut h, A, B, |a| (a.balance, a.charged) = (1_000 - charged, charged));
        sample(&mut h, B, A, |a| a.ungranted = ungranted);
        assert_eq!(found(&h), expected);
    }
}

#[test]
fn message_counted_twice_is_not_drift() {
    let mut h = merged_after_an_rpc();
    count(&mut h, B, A, 300);
    come_to_rest(&mut h);
    sample_full(&mut h, A);
    sample(&mut h, B, A, |a| a.ungranted = 300);
    assert_eq!(found(&h), [Invariant::NoExcessCredit]);
}

#[test]
fn only_messages_before_account_start_may_be_uncounted() {
    for early in [true, false] {
        let mut h = three_members_in_one_view();
        merge(&mut h, A, 5);
        if early {
            multicast(&mut h, A, 300);
        }
        merge(&mut h, B, 5);
        if !early {
            multicast(&mut h, A, 300);
        }
        come_to_rest(&mut h);
        sample(&mut h, A, B, |a| (a.balance, a.charged) = (700, 300));
        sample_full(&mut h, B);
        assert_eq!(found(&h), if early { vec![] } else { vec![Invariant::NoLostCredit] });
    }
}

#[test]
fn merge_after_two_missed_views_explains_lost_credit() {
    for (missed_views, expected) in [(1, &[Invariant::NoLostCredit][..]), (2, &[])] {
        let mut h = three_members_in_one_view();
        // B and C are in one subgroup, so their account continues.
        multicast(&mut h, C, 300);
        merge(&mut h, B, 4 + missed_views);
        merge(&mut h, C, 4 + missed_views);
        come_to_rest(&mut h);
        sample(&mut h, C, B, |a| (a.balance, a.charged) = (700, 300));
        sample_full(&mut h, B);
        assert_eq!(found(&h), expected);
    }
}

#[test]
fn too_many_unread_bytes_violate_receiver_memory() {
    let mut h = three_members_in_one_view();
    push(&mut h, A, EventKind::UnreadBytes(vec![(id(B), 6_000)]));
    assert!(found(&h).is_empty());
    push(&mut h, A, EventKind::UnreadBytes(vec![(id(B), 6_001)]));
    assert_eq!(found(&h), [Invariant::ReceiverMemory]);
}

#[test]
fn grant_applied_twice_violates_idempotent_grants() {
    let mut h = three_members_in_one_view();
    grant(&mut h, B, A, 300);
    credit(&mut h, A, B, 300);
    assert!(found(&h).is_empty());
    credit(&mut h, A, B, 300);
    assert_eq!(found(&h), [Invariant::IdempotentGrants]);
}

#[test]
fn credit_from_non_member_violates_idempotent_grants() {
    let mut h = three_members_in_one_view();
    install(&mut h, A, 4, A, &[A, B]);
    trace(&mut h, A, Trace::ViewReachedLayer { layer: 10, view: view(4, A, &[A, B]).id });
    grant(&mut h, C, A, 300);
    credit(&mut h, A, C, 300);
    assert_eq!(found(&h), [Invariant::IdempotentGrants]);
}
