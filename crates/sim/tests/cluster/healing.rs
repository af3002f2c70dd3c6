//! Further faults while a partition heals. They must not separate members of the same side, and must not hide a loss.

use crate::backlog::{events, group, share_a_view};
use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Rng, Uuid};
use rgroups_sim::cluster::transport_addresses;
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::history::{EventKind, MessageId};
use rgroups_sim::network::Link;
use rgroups_sim::oracle::{Conditions, delivery};
use rgroups_sim::{Cluster, Outgoing, Settings};
use rgroups_test_support::SeedRange;

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);

fn stacks() -> [(&'static str, StackPlan); 4] {
    [
        ("udp", StackPlan::udp()),
        ("tcp", StackPlan::tcp(transport_addresses(7))),
        ("udp-new", StackPlan::udp_new()),
        ("tcp-new", StackPlan::tcp_new(transport_addresses(7))),
    ]
}

/// Partitions the network, and waits until each side has a view of its own.
fn split(c: &mut Cluster, sides: &[&[&str]]) {
    c.partition(sides);
    let is_split = |c: &Cluster| sides.iter().all(|side| share_a_view(c, side));
    assert!(c.run_until(90 * SECOND, is_split), "no partition");
}

fn id(c: &Cluster, name: &str) -> Uuid {
    c.history().id(c.incarnation(name).expect("member should be running"))
}

/// Asserts that no member of `side` has been separated from another since they first shared a view.
fn assert_stayed_together(c: &Cluster, side: &[&str], case: &str) {
    let ids: Vec<Uuid> = side.iter().map(|name| id(c, name)).collect();
    for name in side {
        let views = events(c, name).filter_map(|event| match event {
            EventKind::View(view) => Some(view),
            _ => None,
        });
        for view in views.skip_while(|view| !ids.iter().all(|m| view.contains(*m))) {
            let is_whole = ids.iter().all(|m| view.contains(*m));
            let sides = view.subgroups.iter().filter(|s| ids.iter().any(|m| s.contains(*m)));
            assert!(is_whole && sides.count() <= 1, "{case}: {name} installed {view:?}");
        }
    }
}

/// The presets promise that a pause of 5 s excludes no member.
#[test]
fn random_pause_during_a_merge_separates_no_member() {
    let (left, right) = (["A", "B", "C"], ["D", "E"]);
    for seed in SeedRange::from_env(1, 24) {
        let mut rng = Rng::new(seed);
        let (stack, plan) = rng.pick(&stacks()).cloned().expect("there are stacks");
        let mut c = group(seed, &plan, &["A", "B", "C", "D", "E"]);
        split(&mut c, &[&left, &right]);
        let paused = *rng.pick(&["A", "B", "C", "C", "D", "E"]).expect("there are members");
        let delay = rng.duration(Duration::ZERO, 2 * SECOND);
        let pause = rng.duration(3 * SECOND, 5 * SECOND);
        let case = format!("seed {seed}, {stack}, {paused} pauses after {delay:?} for {pause:?}");

        c.heal();
        c.run_for(delay);
        c.freeze(paused);
        c.run_for(pause);
        c.resume(paused);
        let has_merged = |c: &Cluster| share_a_view(c, &["A", "B", "C", "D", "E"]);
        assert!(c.run_until(15 * SECOND, has_merged), "{case}: no merge");
        assert_stayed_together(&c, &left, &case);
        assert_stayed_together(&c, &right, &case);
    }
}

#[test]
fn short_outage_of_one_link_during_a_merge_separates_no_member() {
    for (stack, plan) in stacks() {
        for (from, to) in [("A", "C"), ("C", "A")] {
            let mut c = group(1, &plan, &["A", "B", "C", "D", "E"]);
            split(&mut c, &[&["A", "B", "C"], &["D", "E"]]);
            c.heal();
            c.block_link(from, to);
            c.run_for(5 * SECOND);
            c.heal();
            let case = format!("{stack}, {from} > {to}");
            let has_merged = |c: &Cluster| share_a_view(c, &["A", "B", "C", "D", "E"]);
            assert!(c.run_until(15 * SECOND, has_merged), "{case}: no merge");
            assert_stayed_together(&c, &["A", "B", "C"], &case);
        }
    }
}

#[test]
fn merge_waits_for_a_dead_member_only_until_it_is_suspected() {
    for (stack, plan) in stacks() {
        let mut c = group(1, &plan, &["A", "B", "C", "D", "E"]);
        split(&mut c, &[&["A", "B", "C"], &["D", "E"]]);
        c.power_off("C");
        c.heal();
        let has_merged = |c: &Cluster| share_a_view(c, &["A", "B", "D", "E"]);
        assert!(c.run_until(15 * SECOND, has_merged), "{stack}: no merge");
    }
}

/// The leader has no report of A or B, so C represents them. The merge waits for A, until B is about to remove it.
#[test]
fn random_takeover_during_a_merge_separates_no_member() {
    for seed in SeedRange::from_env(1, 100) {
        let mut rng = Rng::new(seed);
        let (stack, plan) = rng.pick(&stacks()).cloned().expect("there are stacks");
        let mut c = group(seed, &plan, &["A", "B", "C", "D"]);
        split(&mut c, &[&["A", "B", "C"], &["D"]]);
        for (from, protocol, kind) in [
            ("A", "MERGE3", "VIEW_RSP"),
            ("B", "MERGE3", "VIEW_RSP"),
            ("A", "GMS", "MERGE_REQ"),
            ("A", "GMS", "GET_DIGEST_RSP"),
        ] {
            let pattern = Pattern { from: c.host(from), ..Pattern::of_kind(protocol, kind) };
            c.add_rule(Rule::new(pattern, Action::Drop, None));
        }
        let views = Pattern { to: c.host("B"), ..Pattern::of_kind("GMS", "VIEW") };
        c.add_rule(Rule::new(views, Action::Delay(700 * MILLISECOND), None));
        c.heal();
        c.run_for(rng.duration(SECOND, 6 * SECOND));
        c.power_off("A");
        c.run_for(15 * SECOND);
        c.clear_rules();
        let case = format!("seed {seed}, {stack}");
        assert!(c.run_until(60 * SECOND, |c| share_a_view(c, &["B", "C", "D"])), "{case}");
        assert_stayed_together(&c, &["B", "C"], &case);
    }
}

/// Makes A and B exclude `unaware`, which keep their view, and then lets all packets pass except those of merges.
fn exclude_unnoticed(c: &mut Cluster, unaware: &[&str]) {
    c.add_rule(Rule::new(Pattern::of_kind("GMS", "MERGE_REQ"), Action::Drop, None));
    for from in unaware {
        c.block_link(from, "A");
        c.block_link(from, "B");
    }
    assert!(c.run_until(30 * SECOND, |c| share_a_view(c, &["A", "B"])), "no exclusion");
    c.heal();
}

#[test]
fn members_that_were_excluded_together_continue_together() {
    let side = ["C", "D", "E"];
    for (stack, plan) in stacks() {
        for seed in SeedRange::from_env(1, 3) {
            let mut c = group(seed, &plan, &["A", "B", "C", "D", "E"]);
            exclude_unnoticed(&mut c, &side);
            let case = format!("{stack}, seed {seed}");
            c.run_for(80 * SECOND);
            assert_stayed_together(&c, &side, &case);
            assert!(share_a_view(&c, &side), "{case}: {:?}", c.view("C"));
        }
    }
}

/// C learns of no newer view, or is a JGroups member, which never removes the others.
#[test]
fn exclusion_ends_although_the_first_excluded_member_does_not_notice_it() {
    for is_java in [false, true] {
        let mut c = Cluster::new(Settings::new(1, StackPlan::udp()));
        c.form(&["A", "B"]);
        if is_java {
            c.start_java("C");
        } else {
            c.start("C");
        }
        assert!(c.run_until(10 * SECOND, |c| share_a_view(c, &["A", "B", "C"])));
        c.start("D");
        assert!(c.run_until(10 * SECOND, |c| share_a_view(c, &["A", "B", "C", "D"])));
        let reports = Pattern { to: c.host("C"), ..Pattern::of_kind("MERGE3", "INFO") };
        c.add_rule(Rule::new(reports, Action::Drop, None));
        if is_java {
            let requests =
                Pattern { from: c.host("C"), ..Pattern::of_kind("GMS", "GET_CURRENT_VIEW") };
            c.add_rule(Rule::new(requests, Action::Drop, None));
        }
        exclude_unnoticed(&mut c, &["C", "D"]);
        let has_continued = |c: &Cluster| c.view("D").is_some_and(|view| view.members.len() < 4);
        assert!(c.run_until(90 * SECOND, has_continued), "Java: {is_java}");
        let remaining = c.view("D").expect("D is running").members.len();
        assert_eq!(remaining, if is_java { 1 } else { 2 });
    }
}

/// The first member of one side crashes before it creates a view, and so does the coordinator of the other side.
#[test]
fn random_crashes_of_both_first_members_separate_no_survivors() {
    let survivors = ["C", "D", "E", "F"];
    for seed in SeedRange::from_env(1, 24) {
        let mut rng = Rng::new(seed);
        let (stack, plan) = rng.pick(&stacks()).cloned().expect("there are stacks");
        let mut c = group(seed, &plan, &["A", "B", "C", "D", "E", "F"]);
        let run_with_traffic = |c: &mut Cluster, time: Duration| {
            let end = c.now() + time;
            while c.now() < end {
                for sender in survivors {
                    c.send(sender, &Outgoing::new(None, 1_000));
                }
                for (sender, receiver) in [("C", "E"), ("E", "C"), ("D", "F"), ("F", "D")] {
                    c.send(sender, &Outgoing::new(Some(receiver), 100));
                }
                c.run_for(200 * MILLISECOND);
            }
        };
        c.partition(&[&["A", "C", "D"], &["B", "E", "F"]]);
        run_with_traffic(&mut c, rng.duration(5 * SECOND, 7 * SECOND));
        c.crash("B");
        run_with_traffic(&mut c, rng.duration(3 * SECOND, 5 * SECOND));
        c.heal();
        run_with_traffic(&mut c, rng.duration(Duration::ZERO, 2 * SECOND));
        if rng.chance(0.5) {
            c.crash("A");
        } else {
            c.leave("A");
        }
        run_with_traffic(&mut c, 40 * SECOND);

        let case = format!("seed {seed}, {stack}");
        assert!(share_a_view(&c, &survivors), "{case}: no merge");
        assert_stayed_together(&c, &["C", "D"], &case);
        assert_stayed_together(&c, &["E", "F"], &case);
        assert_eq!(delivery::check(c.history(), &Conditions::default()), [], "{case}");
    }
}

/// Nobody limits the rate of a member that is alone, so its multicasts would fill its link.
#[test]
fn multicasts_of_a_lone_member_do_not_delay_its_merge() {
    for (stack, plan) in stacks() {
        let mut c = group(1, &plan, &["A", "B"]);
        c.set_links(Link::ethernet(1, 16_000_000));
        split(&mut c, &[&["A"], &["B"]]);
        c.heal();
        for _ in 0..100 {
            c.send("A", &Outgoing::new(None, 50_000));
        }
        assert!(c.run_until(10 * SECOND, |c| share_a_view(c, &["A", "B"])), "{stack}");
    }
}

/// B has not noticed its exclusion, and still sends its backlog to A.
#[test]
fn backlog_of_unicasts_does_not_delay_a_merge() {
    for (stack, plan) in stacks() {
        for seed in SeedRange::from_env(1, 4) {
            let mut c = group(seed, &plan, &["A", "B", "C"]);
            c.set_links(Link::ethernet(1, 64_000));
            for _ in 0..100 {
                c.send("B", &Outgoing::new(Some("A"), 40_000));
            }
            c.run_for(SECOND);
            c.freeze("B");
            assert!(
                c.run_until(60 * SECOND, |c| share_a_view(c, &["A", "C"])),
                "{stack}, seed {seed}"
            );
            c.resume("B");
            let has_merged = |c: &Cluster| share_a_view(c, &["A", "B", "C"]);
            assert!(c.run_until(6 * SECOND, has_merged), "{stack}, seed {seed}");
        }
    }
}

/// What an application learns about one sender.
#[derive(Debug, PartialEq)]
enum Observed {
    Message(MessageId),
    Loss,
    MergedView,
}

fn observed(c: &Cluster, name: &str) -> Vec<Observed> {
    let observe = |event: &EventKind| match event {
        EventKind::Delivered { message, .. } => Some(Observed::Message(*message)),
        EventKind::Dropped(_) => Some(Observed::Loss),
        EventKind::View(view) if view.is_merge() => Some(Observed::MergedView),
        _ => None,
    };
    events(c, name).filter_map(observe).collect()
}

fn unicast(c: &mut Cluster, from: &str, to: &str) -> Observed {
    Observed::Message(c.send(from, &Outgoing::new(Some(to), 100)).expect("sender is running"))
}

/// Makes A and B exclude C and D, and D's unicasts from B get lost if `loses`. Returns what D has observed once B
/// has sent it another unicast, which overtakes the merged view, and the unicasts that arrive.
fn unicast_overtakes_merged_view(plan: &StackPlan, loses: bool) -> (Vec<Observed>, [Observed; 2]) {
    let mut c = group(1, plan, &["A", "B", "C", "D"]);
    let first = unicast(&mut c, "B", "D");
    c.run_for(2 * SECOND);
    if loses {
        let data = Pattern { from: c.host("B"), ..Pattern::of_kind("UNICAST3", "DATA") };
        c.add_rule(Rule::new(Pattern { to: c.host("D"), ..data }, Action::Drop, None));
        unicast(&mut c, "B", "D");
    }
    exclude_unnoticed(&mut c, &["C", "D"]);
    c.clear_rules();
    for member in ["C", "D"] {
        for kind in ["INSTALL_MERGE_VIEW", "VIEW"] {
            let views = Pattern { to: c.host(member), ..Pattern::of_kind("GMS", kind) };
            c.add_rule(Rule::new(views, Action::Drop, None));
        }
    }
    let has_merged = |c: &Cluster| c.view("B").is_some_and(|view| view.is_merge());
    assert!(c.run_until(60 * SECOND, has_merged), "no merge");
    let last = unicast(&mut c, "B", "D");
    c.run_for(SECOND / 2);
    (observed(&c, "D"), [first, last])
}

#[test]
fn unicast_that_overtakes_the_merged_view_follows_the_report_of_a_loss() {
    for (stack, plan) in &stacks()[..2] {
        let (observed, [first, last]) = unicast_overtakes_merged_view(plan, true);
        assert_eq!(observed, [first, Observed::Loss, last], "{stack}");

        let (observed, messages) = unicast_overtakes_merged_view(plan, false);
        assert_eq!(observed, messages, "{stack}");
    }
}

/// The views already show where the unicasts are missing.
#[test]
fn loss_of_unicasts_in_a_partition_is_not_reported_twice() {
    for (stack, plan) in stacks() {
        let mut c = group(1, &plan, &["A", "B", "C", "D"]);
        let first = unicast(&mut c, "B", "D");
        c.run_for(2 * SECOND);
        c.partition(&[&["A", "B"], &["C", "D"]]);
        unicast(&mut c, "B", "D");
        split(&mut c, &[&["A", "B"], &["C", "D"]]);
        c.heal();
        assert!(c.run_until(60 * SECOND, |c| share_a_view(c, &["A", "B", "C", "D"])), "{stack}");
        let last = unicast(&mut c, "B", "D");
        c.run_for(2 * SECOND);
        assert_eq!(observed(&c, "D"), [first, Observed::MergedView, last], "{stack}");
    }
}

/// The queue of a link holds one unicast of the abandoned connection until after the merge.
#[test]
fn hole_after_the_merged_view_is_reported() {
    // The replay protection of a cluster key would discard such an old packet.
    let mut c = Cluster::new(Settings::new(1, StackPlan::udp()));
    c.form(&["A", "B", "C", "D"]);
    let first = unicast(&mut c, "B", "D");
    c.run_for(2 * SECOND);
    let data =
        Pattern { from: c.host("B"), to: c.host("D"), ..Pattern::of_kind("UNICAST3", "DATA") };
    c.add_rule(Rule::new(data.clone(), Action::Delay(25 * SECOND), Some(1)));
    let late = unicast(&mut c, "B", "D");
    c.run_for(5 * MILLISECOND);
    // A probe would reveal the gap to D.
    c.add_rule(Rule::new(Pattern { kind: None, ..data }, Action::Drop, None));
    unicast(&mut c, "B", "D");
    exclude_unnoticed(&mut c, &["C", "D"]);
    c.clear_rules();
    c.run_for(20 * SECOND);
    let last = unicast(&mut c, "B", "D");
    c.run_for(2 * SECOND);
    assert_eq!(observed(&c, "D"), [first, Observed::MergedView, late, Observed::Loss, last]);
}
