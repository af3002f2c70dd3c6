//! Stable messages are purged, stability rounds are triggered by time and by volume, and a lagging
//! member is named (S0-22 to S0-25).

use crate::digests::isolated::{IsolatedMember, member_uuid, view_of};
use crate::digests::{
    SECOND, gauge, group, has_full_view, id, multicast, plan_with_stable_max_bytes,
};
use rgroups_core::protocols::stable::StableConfig;
use rgroups_core::stack::query::{StabilityGauge, WindowKind};
use rgroups_core::types::attributes::ByteSize;
use rgroups_core::wire::header::{Header, StableKind};
use rgroups_core::wire::{Message, ProtId};
use rgroups_core::{Duration, Query};
use rgroups_sim::{Cluster, Outgoing};

crate::tests![
    request_for_a_purged_message_gets_the_stability_vector => "S0-22";
    timed_reports_keep_their_average_and_are_spread_out => "S0-23";
    max_bytes_triggers_one_report_and_resets_the_count => "S0-24";
    sends_without_loopback_count_towards_max_bytes => "S0-24";
    paused_member_is_reported_and_memory_stays_bounded => "S0-25";
];

const NAMES: [&str; 3] = ["A", "B", "C"];

fn retained_messages(c: &Cluster, at: &str) -> u64 {
    gauge(c, at, "num_kept_messages")
}

fn request_for_a_purged_message_gets_the_stability_vector() {
    let mut c = group(
        plan_with_stable_max_bytes(50_000).with("STABLE", "desired_avg_gossip", "5000"),
        &NAMES,
    );
    multicast(&mut c, "A", 100, 1_000);
    c.run_for(SECOND / 10);
    assert!(c.run_until(60 * SECOND, |c| NAMES.iter().all(|n| retained_messages(c, n) == 0)));

    // Between rgroups members, a retransmission request for a purged message gets the stability
    // vector as its response, at a limited rate.
    let view = view_of(2);
    let config = StableConfig { desired_avg_gossip: Duration::ZERO, max_bytes: ByteSize(12_800) };
    let (mut a, mut b) =
        (IsolatedMember::new(1, &view, config.clone()), IsolatedMember::new(2, &view, config));
    for _ in 0..100 {
        a.multicast(100);
    }
    exchange(&mut a, &mut b);
    assert_eq!([a.gauge("num_kept_messages"), b.gauge("num_kept_messages")], [0, 0]);
    let mut responses = Vec::new();
    for _ in 0..100 {
        a.inject_xmit_request(member_uuid(2), member_uuid(1), 50);
        a.run(Duration::from_millis(10));
        responses.extend(a.sent());
    }
    assert!((1..=3).contains(&responses.len()), "{} responses in a second", responses.len());
    assert!(responses.iter().all(|m| kind(m) == Some(StableKind::Stability)));
}

fn kind(m: &Message) -> Option<StableKind> {
    match m.headers.get(ProtId::STABLE) {
        Some(Header::Stable(h)) => Some(h.kind),
        _ => None,
    }
}

fn exchange(a: &mut IsolatedMember, b: &mut IsolatedMember) {
    for _ in 0..10 {
        for m in a.sent() {
            b.inject(member_uuid(1), m);
        }
        for m in b.sent() {
            a.inject(member_uuid(2), m);
        }
    }
}

/// Runs ten members for 2,000 average intervals each.
fn timed_reports_keep_their_average_and_are_spread_out() {
    let every = 50 * SECOND;
    let config = StableConfig { desired_avg_gossip: every, max_bytes: ByteSize(0) };
    let view = view_of(11);
    let mut in_second = vec![0u32; 50 * 2_000 + 100];
    for me in 2..=11 {
        let mut member = IsolatedMember::new(me, &view, config.clone());
        let mut reports = 0u32;
        while reports < 2_000 {
            // Advances only to the next deadline, so that each report gets an exact time.
            let at = member.stack.poll_deadline().expect("a report is planned");
            member.run(at.since(member.now));
            let sent = member.sent();
            let now = sent.iter().filter(|m| kind(m) == Some(StableKind::Gossip)).count();
            reports += now as u32;
            let second = member.now.since(rgroups_core::Time::ZERO).as_secs() as usize;
            if let Some(n) = in_second.get_mut(second) {
                *n += now as u32;
            }
        }
        let mean = member.now.since(rgroups_core::Time::ZERO) / 2_000;
        let (least, peak) = (every * 95 / 100, every * 105 / 100);
        assert!((least..=peak).contains(&mean), "member {me}: {mean:?}");
    }
    let peak = in_second.iter().max().expect("seconds");
    assert!(*peak <= 6, "{peak} of ten members report in the same second");
}

fn max_bytes_triggers_one_report_and_resets_the_count() {
    let mut c = group(plan_with_stable_max_bytes(400_000), &NAMES);
    let before: Vec<u64> = NAMES.iter().map(|n| gauge(&c, n, "stable_sent")).collect();
    let reports = |c: &Cluster| -> Vec<u64> {
        NAMES.iter().zip(&before).map(|(n, b)| gauge(c, n, "stable_sent") - b).collect()
    };
    multicast(&mut c, "A", 3, 100_000);
    c.run_for(SECOND);
    assert_eq!(reports(&c), [0; 3], "no reports below max_bytes");
    multicast(&mut c, "A", 1, 110_000);
    c.run_for(SECOND);
    assert_eq!(reports(&c), [1; 3]);
    assert!(NAMES.iter().all(|n| stability(&c, n).bytes == 0), "the byte counts are reset");
    assert!(NAMES.iter().all(|n| retained_messages(&c, n) == 0));
}

fn sends_without_loopback_count_towards_max_bytes() {
    let mut c = group(plan_with_stable_max_bytes(400_000), &NAMES);
    let before = gauge(&c, "B", "stable_sent");
    let own = Outgoing { loopback: false, ..Outgoing::new(None, 100_001) };
    for _ in 0..4 {
        c.send("B", &own).expect("the member is running");
    }
    c.run_for(SECOND);
    assert_eq!(gauge(&c, "B", "stable_sent") - before, 1);
    assert!(NAMES.iter().all(|n| retained_messages(&c, n) == 0));
}

fn stability(c: &Cluster, at: &str) -> StabilityGauge {
    match c.node(at).expect("the member is running").stack().ask(|reply| Query::Stability(reply)) {
        Some(gauge) => gauge,
        _ => panic!("no STABLE"),
    }
}

/// Returns the payload bytes of the multicasts retained at `at`.
fn retained(c: &Cluster, at: &str) -> u64 {
    let responses =
        c.node(at).expect("the member is running").stack().ask_all(|reply| Query::Windows(reply));
    let lists = responses.into_iter();
    lists.flatten().filter(|w| w.kind == WindowKind::Multicast).map(|w| w.bytes).sum()
}

/// D is paused while A keeps sending.
fn paused_member_is_reported_and_memory_stays_bounded() {
    const STABLE_MAX_BYTES: u64 = 50_000;
    const CREDITS: u64 = 50_000;
    let names = ["A", "B", "C", "D"];
    let plan = plan_with_stable_max_bytes(STABLE_MAX_BYTES)
        .with("MFC", "max_credits", &CREDITS.to_string())
        .with("FD_ALL3", "timeout", "600000");
    let mut c = group(plan, &names);
    multicast(&mut c, "A", 10, 1_000);
    c.run_for(SECOND);
    c.freeze("D");
    let first = stability(&c, "A").oldest.expect("ten messages are not stable");
    // The documented size limit of the retransmission buffers, computed for four members.
    let ceiling = 4 * STABLE_MAX_BYTES * 5 + CREDITS * 4;
    let mut peak = 0;
    for _ in 0..200 {
        multicast(&mut c, "A", 2, 1_000);
        c.run_for(Duration::from_millis(100));
        peak = names[..3].iter().map(|n| retained(&c, n)).max().unwrap_or(0).max(peak);
    }
    assert!(has_full_view(&c, &names), "D is still a member");
    assert!(peak <= ceiling, "{peak} above {ceiling}");
    let gauge = stability(&c, "A");
    assert_eq!(gauge.waiting_for, [id(&c, "D")], "the member that delays stability");
    let oldest = gauge.oldest.expect("something is not stable");
    assert_eq!(oldest.sender, id(&c, "A"));
    assert_eq!(oldest, first, "the oldest is the same as twenty seconds ago");
    c.resume("D");
    let settled = |c: &Cluster| names.iter().all(|n| retained_messages(c, n) == 0);
    let done = c.run_until(120 * SECOND, settled);
    assert!(done, "{:?}", names.map(|n| retained_messages(&c, n)));
}
