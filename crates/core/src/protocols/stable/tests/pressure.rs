//! The loss of STABLE messages blocks the senders instead of exhausting memory.

use crate::protocols::flow::{MfcConfig, UfcConfig};
use crate::protocols::reliable::{
    Nakack2Config, ReliableMulticast, ReliableUnicast, Unicast3Config,
};
use crate::protocols::stable::*;
use crate::stack::query::{WindowGauge, WindowKind};
use crate::testing::cluster::{Cluster, rgroups_uuid};
use crate::wire::Body;
use crate::{MembershipEvent, SendRefusal, StabilityEvent, wire};
use alloc::boxed::Box;

/// The bytes of multicasts per stability round (`max_bytes`).
const ROUND: u64 = 20_000;
const CREDITS: u64 = 20_000;
/// Maximum bytes of a member's own unstable multicasts.
const OWN_LIMIT: u64 = 3 * ROUND + 2 * CREDITS;
/// The upper bound on retained messages for three members, in bytes.
const CEILING: u64 = 4 * ROUND * 4 + CREDITS * 3;

/// Returns a cluster of members 0, 1 and 2, with 0 as the coordinator.
fn three_members() -> Cluster {
    let stable =
        StableConfig { desired_avg_gossip: Duration::from_secs(5), max_bytes: ByteSize(ROUND) };
    let reliable = Nakack2Config {
        own_limit: ByteSize(OWN_LIMIT),
        retain_limit: ByteSize(2 * ROUND + CREDITS),
        ..Nakack2Config::default()
    };
    let below = || -> Vec<Box<dyn Protocol>> {
        Vec::from([
            Box::new(ReliableMulticast::new(reliable.clone())) as Box<dyn Protocol>,
            Box::new(ReliableUnicast::new(Unicast3Config::default())),
            Box::new(Stable::new(stable.clone())),
        ])
    };
    let mfc = MfcConfig {
        max_credits: ByteSize(CREDITS),
        max_blocked: ByteSize(10_000),
        ..MfcConfig::default()
    };
    let ids = (1..=3).map(rgroups_uuid).collect();
    let mut c = Cluster::over(&below, ids, &mfc, &UfcConfig::default(), 60_000);
    for m in &mut c.members {
        m.event_down(Event::Membership(MembershipEvent::BecomeServer));
    }
    c
}

fn kind(m: &wire::Message) -> Option<StableKind> {
    match m.headers.get(ProtId::STABLE) {
        Some(Header::Stable(h)) => Some(h.kind),
        _ => None,
    }
}

/// Makes the network drop every result and every second report.
fn lose_stability(c: &mut Cluster) {
    let mut reports = 0u32;
    c.lose = Box::new(move |_, _, m| match kind(m) {
        Some(StableKind::Stability) => true,
        Some(StableKind::Gossip) => {
            reports += 1;
            reports.is_multiple_of(2)
        }
        None => false,
    });
}

/// Returns the bytes of multicasts that member `i` retains.
fn retained_bytes(c: &Cluster, i: usize) -> u64 {
    let windows = c.members[i].ask(|reply| Query::Windows(reply));
    let Some(list) = windows else { panic!("no reply to the windows query") };
    let multicast = |g: &&WindowGauge| g.kind == WindowKind::Multicast;
    list.iter().filter(multicast).map(|g| g.bytes).sum()
}

/// Lets each member send 300 multicasts of 1000 bytes during one minute without stability. Returns
/// the peak bytes retained by any member.
fn run_without_stability(c: &mut Cluster) -> u64 {
    lose_stability(c);
    let mut peak = 0;
    for _ in 0..300 {
        for i in 0..3 {
            c.multicast_filled(i, 1000, i as u8);
        }
        c.run(Duration::from_millis(200));
        peak = (0..3).map(|i| retained_bytes(c, i)).max().unwrap_or(0).max(peak);
    }
    c.lose = Box::new(|_, _, _| false);
    peak
}

#[test]
fn memory_stays_below_ceiling_without_stability_messages() {
    let mut c = three_members();
    let peak = run_without_stability(&mut c);
    assert!(peak <= CEILING, "{peak} bytes are above {CEILING}");
}

#[test]
fn restored_stability_delivers_and_purges_everything() {
    let mut c = three_members();
    run_without_stability(&mut c);
    c.run(Duration::from_secs(20));
    assert_eq!([0, 1, 2].map(|i| c.delivered[i].len()), [900; 3]);
    assert_eq!([0, 1, 2].map(|i| retained_bytes(&c, i)), [0; 3]);
}

#[test]
fn member_that_never_votes_is_reported_as_blocker() {
    let mut c = three_members();
    let hung = c.id(2);
    c.lose = Box::new(move |from, _, m| from == hung && kind(m).is_some());
    let ops: Vec<_> = (0..200).map(|_| c.multicast_filled(0, 1000, 1)).collect();
    c.run(Duration::from_secs(3));
    let waiting = ops.iter().filter(|op| !c.sent(0, **op)).count();
    assert_eq!(waiting, 200 - (OWN_LIMIT / 1000) as usize);
    assert!(!c.blocked[0].is_empty());
    assert!(c.blocked[0].iter().all(|(_, by)| *by == [hung]), "{:?}", c.blocked[0]);
}

#[test]
fn messages_exempt_from_flow_control_wait_too() {
    let mut c = three_members();
    let hung = c.id(2);
    c.lose = Box::new(move |from, _, m| from == hung && kind(m).is_some());
    let exempt = |c: &mut Cluster| {
        let m = wire::Message::multicast(Body::bytes(alloc::vec![0; 1000]));
        c.send(0, m.with_flags(Flags::NO_FC))
    };
    let ops: Vec<_> = (0..200).map(|_| exempt(&mut c)).collect();
    c.run(Duration::from_secs(3));
    assert_eq!(ops.iter().filter(|op| c.sent(0, **op)).count() as u64, OWN_LIMIT / 1000);
    c.lose = Box::new(|_, _, _| false);
    c.run(Duration::from_secs(60));
    assert!(ops.iter().all(|op| c.sent(0, *op)));
}

#[test]
fn try_send_on_a_full_send_window_would_block() {
    let mut c = three_members();
    let hung = c.id(2);
    c.lose = Box::new(move |from, _, m| from == hung && kind(m).is_some());
    for _ in 0..200 {
        c.multicast_filled(0, 1000, 1);
    }
    c.run(Duration::from_secs(1));
    let m = wire::Message::multicast(Body::bytes("x"));
    let op = c.send_with(0, m, |s| s.try_only = true);
    c.step();
    assert_eq!(c.refusal(0, op), Some(&SendRefusal::WouldBlock { by: [hung].into() }));
}

#[test]
fn small_messages_cost_the_same_in_window_and_reports() {
    let mut c = three_members();
    for _ in 0..4000 {
        c.multicast_filled(1, 1, 1);
    }
    c.run(Duration::from_secs(3));
    assert_eq!(c.delivered[2].len(), 4000);
}

#[test]
fn report_due_during_a_suspension_is_sent_afterwards() {
    use crate::types::suspensions::Suspension;
    let mut c = three_members();
    // Drop all reports, so that none from another member triggers the coordinator's own.
    c.lose = Box::new(|_, _, m| kind(m).is_some());
    c.members[0].event_down(Event::Stability(StabilityEvent::SuspendStable(
        Suspension::View,
        Duration::from_secs(60),
    )));
    for _ in 0..200 {
        c.multicast_filled(0, 1000, 1);
    }
    c.run(Duration::from_millis(900));
    assert_eq!(c.gauge(0, "STABLE", "stable_sent"), 0);
    c.members[0].event_down(Event::Stability(StabilityEvent::ResumeStable(Suspension::View)));
    c.run(Duration::from_millis(200));
    assert_eq!(c.gauge(0, "STABLE", "stable_sent"), 1);
}
