//! Examples of the exemptions from the bounds on time, memory, credit and traffic.

use super::Run;
use crate::cluster::StateTransferResult;
use crate::history::{EventKind, History, Phase};
use crate::oracle::fixtures::*;
use crate::oracle::{
    Conditions, Invariant, WindowCapacity, credits, sequencer, states, windows, wire,
};
use rgroups_core::stack::query::{CreditAccount, WindowGauge, WindowKind};
use rgroups_core::{Duration, OpId, Pool, Trace};

/// A send that overlaps a change of sequencer never returns.
pub(super) fn receiver_stops_reading(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    push(&mut h, C, EventKind::ConsumptionRate(excused.then_some(0)));
    send(&mut h, B, None);
    h.entries.retain(|entry| !matches!(entry.event, EventKind::Resolved(..)));
    install(&mut h, B, 4, B, &[B, C]);
    wait(&mut h, Duration::from_secs(60));
    Run::new(h, sequencer::check, Invariant::TimelyFailover).with_total_order()
}

/// Sends that overlap a change of sequencer return one per second, for 40 s.
pub(super) fn backlog_advances_on_a_slow_link(excused: bool) -> Run {
    let ends: Vec<u64> = (20..=40).collect();
    let h = backlog_across_a_sequencer_change(&ends);
    let mut run = Run::new(h, sequencer::check, Invariant::TimelyFailover).with_total_order();
    if excused {
        run.conditions.bounds.as_mut().unwrap().backlog = Duration::from_secs(1);
    }
    run
}

/// A state request of B ends one second after its timeout.
pub(super) fn requester_is_paused(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    push(&mut h, B, EventKind::StateFetchStarted(OpId(1), Duration::from_secs(1)));
    push(&mut h, if excused { B } else { A }, EventKind::Paused(true));
    wait(&mut h, Duration::from_secs(2));
    for member in [A, B] {
        push(&mut h, member, EventKind::Paused(false));
    }
    push(&mut h, B, EventKind::StateFetched(OpId(1), StateTransferResult::NoOtherMember));
    Run::new(h, |h, c| states::check(h, c.ordered), Invariant::TimelyState)
}

pub(super) fn sender_has_excluded_the_receiver(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    install(&mut h, A, 4, A, if excused { &[A, C] } else { &[A, B] });
    push(&mut h, B, EventKind::UnreadBytes(vec![(id(A), 9_000)]));
    Run::new(h, credits::check, Invariant::ReceiverMemory)
}

/// The send window from A to B holds one message more than the oracle allows.
pub(super) fn control_message_is_in_the_window(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    let to = if excused { B } else { C };
    trace(&mut h, A, Trace::Control { to: Some(id(to)), bytes: 10 });
    let window = WindowGauge {
        peer: id(B),
        kind: WindowKind::UnicastSend,
        low: 0,
        delivered: 0,
        received: 75,
        known: 75,
        bytes: 750,
        messages: 75,
    };
    push(&mut h, A, EventKind::Windows(vec![window]));
    let oracle = |h: &History, c: &Conditions| {
        windows::check(h, c, &WindowCapacity { messages: 10, bytes: 1_000 })
    };
    Run::new(h, oracle, Invariant::BoundedBuffers)
}

/// At rest, A lacks 300 bytes of its credit with B.
pub(super) fn lost_grant_covers_the_deficit(excused: bool) -> Run {
    let pool = Pool::Multicast;
    let sample = |balance_with_b: u64| {
        let accounts =
            [(A, 1_000), (B, balance_with_b), (C, 1_000)].map(|(peer, balance)| CreditAccount {
                peer: id(peer),
                balance,
                shown: balance as i64,
                waiting: 0,
                unconsumed: 0,
                ungranted: 0,
                is_peer_waiting: false,
                max: 1_000,
                charged: 0,
            });
        EventKind::Credits(pool, accounts.into())
    };
    let mut h = three_members_in_one_view();
    push(&mut h, A, sample(1_000));
    let bytes = if excused { 300 } else { 299 };
    trace(&mut h, B, Trace::Granted { to: id(A), pool, bytes });
    phase(&mut h, Phase::AtRest);
    push(&mut h, A, sample(700));
    push(&mut h, B, sample(1_000));
    Run::new(h, credits::check, Invariant::NoLostCredit)
}

/// A is asked for a message that it no longer has.
pub(super) fn fault_precedes_the_request(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    if excused {
        push(&mut h, C, EventKind::Died { power_off: false });
    } else {
        push(&mut h, C, EventKind::Left { confirmed: true });
    }
    push(&mut h, A, EventKind::SeqnosNotFound(1));
    Run::new(h, wire::check, Invariant::ValidNaks)
}
