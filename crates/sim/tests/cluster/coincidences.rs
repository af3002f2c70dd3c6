//! Things that happen at the same time and that swarms found to go wrong, each made to happen on purpose:
//! a seed stands for another run as soon as any protocol changes.

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::stack::app::StateEnd;
use rgroups_core::types::send::AckOptions;
use rgroups_core::{Duration, OpResult, SyncLevel, Trace};
use rgroups_sim::cluster::{Appetite, StateEnded};
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::history::{EventKind, MessageId};
use rgroups_sim::{Cluster, Outgoing, Settings};

const SECOND: Duration = Duration::from_secs(1);
const MOMENT: Duration = Duration::from_millis(50);

/// Splits are noticed and mended within seconds.
fn quick() -> StackPlan {
    StackPlan::udp()
        .with("FD_ALL3", "interval", "1000")
        .with("FD_ALL3", "timeout", "6000")
        .with("MERGE3", "min_interval", "1000")
        .with("MERGE3", "max_interval", "3000")
}

fn ordered(plan: StackPlan) -> StackPlan {
    plan.insert_below("FRAG2", SequencerConfig::default())
}

fn group(seed: u64, plan: StackPlan, names: &[&str]) -> Cluster {
    let mut c = Cluster::new(Settings::new(seed, plan));
    c.form(names);
    c.run_for(SECOND);
    c
}

#[track_caller]
fn until_sizes(c: &mut Cluster, names: &[&str], size: usize) {
    let has = |c: &Cluster, name| c.view(name).is_some_and(|v| v.members.len() == size);
    assert!(c.run_until(60 * SECOND, |c| names.iter().all(|n| has(c, n))), "{names:?}: {size}");
}

fn lose(c: &mut Cluster, from: Option<&str>, to: &str, protocol: &str, kind: &str) {
    let (from, to) = (from.and_then(|f| c.host(f)), c.host(to));
    c.add_rule(Rule::new(
        Pattern { from, to, ..Pattern::of_kind(protocol, kind) },
        Action::Drop,
        None,
    ));
}

/// No numbered multicast of `from` reaches `to`, and nobody else can give it.
fn lose_multicasts(c: &mut Cluster, from: &str, to: &str) {
    lose(c, Some(from), to, "NAKACK2", "MSG");
    lose(c, None, to, "NAKACK2", "XMIT_RSP");
}

fn send(c: &mut Cluster, from: &str, m: &Outgoing) -> MessageId {
    let sent = c.send(from, m).expect("it runs");
    c.run_for(MOMENT);
    sent
}

fn cast(c: &mut Cluster, from: &str) -> MessageId {
    send(c, from, &Outgoing::new(None, 100))
}

fn facts<'a>(c: &'a Cluster, name: &str) -> impl Iterator<Item = &'a EventKind> {
    c.history().facts_of(c.life(name).expect("it runs")).map(|(_, f)| &f.what)
}

fn delivered(c: &Cluster, name: &str) -> Vec<MessageId> {
    let message = |w: &EventKind| {
        if let EventKind::Delivered { message, .. } = w { Some(*message) } else { None }
    };
    facts(c, name).filter_map(message).collect()
}

fn fetched<'a>(c: &'a Cluster, name: &str) -> Option<&'a StateEnded> {
    facts(c, name)
        .find_map(|w| if let EventKind::StateFetched(_, end) = w { Some(end) } else { None })
}

#[test]
fn a_merge_is_told_and_orders_on_although_a_member_dies_while_it_waits() {
    for seed in 1..5 {
        let plan = ordered(quick()).with("GMS", "view_synchrony", "true");
        let mut c = group(seed, plan, &["A", "B", "C", "D"]);
        c.partition(&[&["A", "B", "C"], &["D"]]);
        until_sizes(&mut c, &["A", "B", "C"], 3);
        until_sizes(&mut c, &["D"], 1);
        // The reports of C, for which the merged view waits.
        lose(&mut c, Some("C"), "A", "STABLE", "STABLE_GOSSIP");
        lose(&mut c, Some("C"), "B", "STABLE", "STABLE_GOSSIP");
        c.heal();
        until_sizes(&mut c, &["D"], 4);
        c.crash("C");
        let sent = [cast(&mut c, "A"), cast(&mut c, "B")];
        c.run_for(10 * SECOND);
        for name in ["A", "B", "D"] {
            assert!(
                facts(&c, name).any(|w| matches!(w, EventKind::View(v) if v.is_merge())),
                "{name}"
            );
            assert!(sent.iter().all(|m| delivered(&c, name).contains(m)), "seed {seed}: {name}");
        }
    }
}

#[test]
fn who_missed_the_view_before_a_merge_loses_nothing_of_its_own_part() {
    let mut c = group(1, quick(), &["A", "B", "C", "D"]);
    lose_multicasts(&mut c, "B", "C");
    lose(&mut c, None, "C", "GMS", "VIEW");
    // Nor does it come out that it has another view.
    for other in ["A", "B", "D"] {
        lose(&mut c, Some("C"), other, "MERGE3", "INFO");
        lose(&mut c, Some(other), "C", "MERGE3", "INFO");
    }
    let sent = cast(&mut c, "B");
    c.partition(&[&["A", "B", "C"], &["D"]]);
    until_sizes(&mut c, &["A", "B"], 3);
    until_sizes(&mut c, &["D"], 1);
    c.heal();
    until_sizes(&mut c, &["A"], 4);
    // The merged view comes, and what was lost before it does not.
    c.clear_rules();
    lose_multicasts(&mut c, "B", "C");
    lose(&mut c, Some("C"), "A", "NAKACK2", "XMIT_REQ");
    lose(&mut c, Some("C"), "A", "UNICAST3", "XMIT_REQ");
    assert!(c.run_until(5 * SECOND, |c| c.view("C").is_some_and(|v| v.is_merge())));
    c.clear_rules();
    c.run_for(10 * SECOND);
    assert_eq!(delivered(&c, "C"), [sent]);
}

#[test]
fn in_total_order_who_is_behind_delivers_what_a_dead_member_had_sent() {
    let mut c = group(1, ordered(StackPlan::udp()), &["A", "B", "C"]);
    lose_multicasts(&mut c, "A", "C");
    let sent = cast(&mut c, "B");
    c.crash("B");
    c.run_for(SECOND);
    c.clear_rules();
    c.run_for(10 * SECOND);
    assert_eq!((delivered(&c, "A"), delivered(&c, "C")), (vec![sent], vec![sent]));
}

#[test]
fn in_total_order_who_skips_the_view_of_a_joiner_delivers_what_that_sent() {
    let plan = ordered(StackPlan::udp()).with("GMS", "view_synchrony", "true");
    let mut c = group(1, plan, &["A", "B", "C"]);
    // The decision, for which the view waits.
    lose(&mut c, Some("A"), "C", "STABLE", "STABILITY");
    c.start("J");
    until_sizes(&mut c, &["J"], 4);
    let sent = [cast(&mut c, "J"), cast(&mut c, "B")];
    c.start("K");
    until_sizes(&mut c, &["K"], 5);
    c.clear_rules();
    until_sizes(&mut c, &["C"], 5);
    assert_eq!(delivered(&c, "C"), sent);
}

#[test]
fn a_decider_that_never_had_a_dead_joiner_keeps_those_who_had_it() {
    let mut c = group(1, StackPlan::udp().with("GMS", "view_synchrony", "true"), &["A", "B", "C"]);
    lose(&mut c, Some("A"), "B", "STABLE", "STABILITY");
    c.start("J");
    until_sizes(&mut c, &["C", "J"], 4);
    c.power_off("J");
    c.crash("A");
    // J watched A: so B waits for A twice the timeout, and then once for J.
    c.run_for(17 * SECOND);
    assert_eq!(c.view("B"), c.view("C"));
    assert_eq!(c.view("B").map(|v| v.members.len()), Some(2));
}

#[test]
fn a_state_has_what_was_delivered_out_of_band_and_that_does_not_come_again() {
    let mut c = group(1, StackPlan::udp(), &["A", "B", "C"]);
    c.cut("B", "A");
    c.fetch_state("B", Some("A"), 20 * SECOND);
    lose_multicasts(&mut c, "C", "A");
    let first = cast(&mut c, "C");
    c.clear_rules();
    lose(&mut c, Some("A"), "C", "NAKACK2", "XMIT_REQ");
    lose(&mut c, None, "A", "NAKACK2", "XMIT_RSP");
    let ahead = send(&mut c, "C", &Outgoing { oob: true, ..Outgoing::new(None, 100) });
    c.heal();
    c.run_for(2 * SECOND);
    c.clear_rules();
    c.run_for(10 * SECOND);
    assert_eq!(c.contents("B"), Some(&[ahead, first][..]));
}

#[test]
fn a_provider_that_stays_ahead_out_of_band_leaves_the_state_to_another() {
    let mut c = group(1, StackPlan::udp(), &["A", "B", "C"]);
    c.cut("B", "A");
    c.fetch_state("B", None, 20 * SECOND);
    lose_multicasts(&mut c, "C", "A");
    let first = cast(&mut c, "C");
    c.clear_rules();
    ["B", "C"].iter().for_each(|to| lose(&mut c, Some("A"), to, "NAKACK2", "XMIT_REQ"));
    let ahead = send(&mut c, "C", &Outgoing { oob: true, ..Outgoing::new(None, 100) });
    c.heal();
    c.run_for(10 * SECOND);
    assert_eq!(c.contents("B"), Some(&[first, ahead][..]));
}

#[test]
fn what_a_member_sent_that_came_and_went_while_a_state_was_asked_for_is_known_once() {
    let mut c = group(1, StackPlan::udp(), &["A", "B", "C"]);
    lose(&mut c, Some("B"), "C", "UNICAST3", "DATA");
    c.fetch_state("B", Some("C"), 20 * SECOND);
    c.start("J");
    until_sizes(&mut c, &["J"], 4);
    let sent = cast(&mut c, "J");
    c.leave("J");
    until_sizes(&mut c, &["B", "C"], 3);
    c.clear_rules();
    c.run_for(5 * SECOND);
    assert!(matches!(fetched(&c, "B"), Some(StateEnded::Given(..))));
    assert_eq!(c.contents("B"), Some(&[sent][..]));
}

/// J joins, and asks A for its state, while a large message of A waits for B, which stands still so long.
fn joins_within_a_message(oob: bool, pause: Duration) -> (Cluster, MessageId) {
    let plan =
        StackPlan::udp().with("MFC", "max_credits", "20000").with("FRAG2", "frag_size", "1000");
    let mut c = group(1, plan, &["A", "B"]);
    c.freeze("B");
    let large = send(&mut c, "A", &Outgoing { oob, ..Outgoing::new(None, 50_000) });
    c.start("J");
    c.fetch_state("J", Some("A"), 20 * SECOND);
    c.run_for(pause);
    c.resume("B");
    c.run_for(10 * SECOND);
    (c, large)
}

#[test]
fn who_joins_within_a_large_message_has_it_in_its_state() {
    for oob in [false, true] {
        let (c, large) = joins_within_a_message(oob, 3 * SECOND);
        assert_eq!(c.contents("J"), Some(&[large][..]), "out of band: {oob}");
    }
}

#[test]
fn a_state_that_would_lack_a_large_message_is_refused() {
    let (c, _) = joins_within_a_message(false, 8 * SECOND);
    let Some(StateEnded::Failed(failure)) = fetched(&c, "J") else { panic!("it has a state") };
    assert_eq!(failure.end, StateEnd::NoProvider);
    assert!(format!("{failure:?}").contains("is not complete"), "{failure:?}");
}

/// So much of A waits for B, which reads nothing, that the line to `to` is full.
fn crowded(to: Option<&str>) -> Cluster {
    let mut plan = StackPlan::udp().with("FRAG2", "frag_size", "1000");
    for pool in ["MFC", "UFC"] {
        plan = plan.with(pool, "max_credits", "4000").with(pool, "max_blocked_messages", "2");
    }
    let mut c = group(1, plan, &["A", "B", "C", "D"]);
    c.appetite("B", Appetite::Nothing);
    for _ in 0..10 {
        send(&mut c, "A", &Outgoing::new(to, 1000));
    }
    c
}

fn among(names: &[&str]) -> Outgoing {
    let sync = Some(AckOptions { level: SyncLevel::OnReceive, timeout: None, to: None });
    let among = Some(names.iter().map(ToString::to_string).collect());
    Outgoing { sync, among, ..Outgoing::new(None, 100) }
}

#[test]
fn a_send_to_a_subset_does_not_wait_for_multicasts_and_is_not_overtaken() {
    let mut c = crowded(None);
    let sent =
        [send(&mut c, "A", &among(&["C", "D"])), send(&mut c, "A", &Outgoing::new(Some("C"), 100))];
    assert!(delivered(&c, "C").ends_with(&sent));
}

#[test]
fn a_send_to_a_subset_overtakes_no_unicast_and_names_who_left_while_it_waited() {
    let mut c = crowded(Some("B"));
    let leaver = c.history().id(c.life("D").expect("it runs"));
    let sent = [
        send(&mut c, "A", &among(&["B", "C", "D"])),
        send(&mut c, "A", &Outgoing::new(Some("C"), 100)),
    ];
    c.leave("D");
    until_sizes(&mut c, &["A"], 3);
    c.appetite("B", Appetite::Everything);
    c.run_for(5 * SECOND);
    assert_eq!(delivered(&c, "B"), (0..=10).map(MessageId).collect::<Vec<_>>());
    assert_eq!(delivered(&c, "C"), sent);
    assert!(
        facts(&c, "A").any(
            |w| matches!(w, EventKind::Resolved(_, OpResult::Synced(o)) if o.left == [leaver])
        )
    );
}

#[test]
fn unicast4_repeats_to_a_member_that_does_not_read_only_what_was_lost() {
    let mut c = group(1, StackPlan::udp_new(), &["A", "B"]);
    c.appetite("B", Appetite::Nothing);
    let first = send(&mut c, "A", &Outgoing::new(Some("B"), 100));
    c.cut("A", "B");
    let lost = send(&mut c, "A", &Outgoing::new(Some("B"), 100));
    c.heal();
    c.run_for(20 * SECOND);
    assert_eq!(delivered(&c, "B"), [first, lost]);
    let again =
        facts(&c, "A").filter(|w| matches!(w, EventKind::Trace(Trace::Retransmitted { .. })));
    assert_eq!(again.count(), 1);
}

#[test]
fn packets_of_another_cluster_arrive_and_are_dropped() {
    let mut c = group(1, StackPlan::udp(), &["A"]);
    let dropped = |c: &Cluster| {
        facts(c, "A").filter(|w| matches!(w, EventKind::Trace(Trace::Dropped { .. }))).count()
    };
    let before = dropped(&c);
    c.foreigner("A");
    c.run_for(MOMENT);
    assert!(dropped(&c) > before);
}

#[test]
fn a_joiner_whose_coordinator_dies_before_answering_gets_all_since_the_successor_took_over() {
    let mut c = group(1, StackPlan::udp(), &["A", "B", "C"]);
    c.start("J");
    lose(&mut c, None, "J", "GMS", "JOIN_RSP");
    lose(&mut c, Some("J"), "B", "GMS", "JOIN_REQ");
    until_sizes(&mut c, &["B", "C"], 4);
    c.crash("A");
    until_sizes(&mut c, &["B", "C"], 3);
    let first = cast(&mut c, "C");
    c.start("K");
    until_sizes(&mut c, &["K"], 4);
    let second = cast(&mut c, "K");
    c.clear_rules();
    until_sizes(&mut c, &["J"], 4);
    c.run_for(120 * SECOND);
    let got = delivered(&c, "J");
    assert!(got.contains(&first) && got.contains(&second), "{got:?}");
}

#[test]
fn what_the_decider_cannot_give_of_a_tail_comes_from_another_survivor() {
    for together in ["false", "true"] {
        let plan = StackPlan::udp().with("GMS", "view_synchrony", together);
        let mut c = Cluster::new(Settings::new(1, plan.clone()));
        c.start_with("A", &plan.with("NAKACK2", "retain_limit", "300"));
        for name in ["B", "C", "E", "D"] {
            c.run_for(2 * SECOND);
            c.start(name);
        }
        c.run_for(2 * SECOND);
        c.cut("D", "B");
        c.cut("D", "C");
        let tail: Vec<MessageId> = (0..8).map(|_| cast(&mut c, "D")).collect();
        c.crash("D");
        until_sizes(&mut c, &["B", "C"], 4);
        assert_eq!([&delivered(&c, "B"), &delivered(&c, "C")], [&tail; 2]);
    }
}

#[test]
fn who_was_excluded_unawares_does_not_wait_for_a_state_that_it_asked_for_meanwhile() {
    let mut c = group(1, quick(), &["A", "B", "C"]);
    c.freeze("C");
    until_sizes(&mut c, &["A", "B"], 2);
    c.fetch_state("C", None, 60 * SECOND);
    c.resume("C");
    until_sizes(&mut c, &["A", "B"], 3);
    c.run_for(2 * SECOND);
    assert!(facts(&c, "C").any(|w| matches!(w, EventKind::StateFetched(_, StateEnded::Given(..)))));
}

/// D's message was ordered, but D did not hear of that, and forwards it again after the merge.
#[test]
fn what_a_state_contains_is_left_out_when_it_is_ordered_once_more() {
    for (rows, size) in [(false, 100), (true, 100), (false, 100_000)] {
        let mut c = Cluster::new(Settings { rows, ..Settings::new(1, ordered(quick())) });
        c.form(&["A", "B", "D"]);
        c.run_for(SECOND);
        c.cut("A", "D");
        c.cut("B", "D");
        // It does not order them itself meanwhile.
        let old: Vec<_> = (0..5).filter_map(|_| c.send("D", &Outgoing::new(None, size))).collect();
        c.run_for(MOMENT);
        c.freeze("D");
        until_sizes(&mut c, &["A", "B"], 2);
        assert_eq!(delivered(&c, "A"), old);
        c.start_with_state("J", 10 * SECOND);
        c.start("K");
        until_sizes(&mut c, &["J", "K"], 4);
        c.run_for(SECOND);
        c.fetch_state("K", Some("J"), 10 * SECOND);
        c.run_for(SECOND);
        c.heal();
        c.resume("D");
        until_sizes(&mut c, &["D", "J", "K"], 5);
        let new = cast(&mut c, "D");
        c.run_for(SECOND);
        assert_eq!([delivered(&c, "J"), delivered(&c, "K")], [[new]; 2], "{rows}, {size}");
    }
}

/// What A orders while the merged view waits leaves after that view. C, which lacks the view, must not take it for the order.
#[test]
fn a_sequencer_that_a_merge_relieves_orders_nothing_for_who_lags_behind() {
    let mut relieved = 0;
    for seed in 1..8 {
        let mut c = group(seed, ordered(quick()), &["A", "B", "C", "D"]);
        c.partition(&[&["A", "C"], &["B", "D"]]);
        until_sizes(&mut c, &["A", "B", "C", "D"], 2);
        lose(&mut c, None, "C", "GMS", "VIEW");
        c.heal();
        until_sizes(&mut c, &["B"], 4);
        if c.view("B").and_then(|v| c.history().life_of(v.coordinator())) != c.life("B") {
            continue;
        }
        relieved += 1;
        let sent = [cast(&mut c, "B"), cast(&mut c, "A")];
        until_sizes(&mut c, &["A"], 4);
        c.run_for(MOMENT);
        assert_eq!((delivered(&c, "A"), delivered(&c, "C")), (sent.into(), vec![]), "seed {seed}");
    }
    assert!(relieved > 0);
}
