//! Corner cases of tail repair (docs/internals/view-synchrony.md).
//!
//! Each check runs with rgroups members only, and with a JGroups coordinator, which does not take
//! part in the repair.
//!
//! K is the coordinator, A, B and C follow it in the view, and S is the departed member.
//!
//! The tests drop reports and decisions to stall the agreement.

use rgroups_core::plan::StackPlan;
use rgroups_core::wire::Encode;
use rgroups_core::{Duration, Trace, View};
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::history::{EventKind, MessageId};
use rgroups_sim::network::Link;
use rgroups_sim::oracle::{tails, views};
use rgroups_sim::swarm::{Profile, RunSpec};
use rgroups_sim::{Cluster, Outgoing, Settings, swarm};
use std::sync::Arc;

const SECOND: Duration = Duration::from_secs(1);
const TAIL: usize = 3;

/// The implementation that the coordinator runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Coordinator {
    Rgroups,
    JGroups,
}

/// Defines two tests for each check, one per kind of coordinator.
macro_rules! checks {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        mod rgroups_only {
            $($(#[$doc])* #[test] fn $name() { super::$name(super::Coordinator::Rgroups); })*
        }
        mod jgroups_coordinator {
            $($(#[$doc])* #[test] fn $name() { super::$name(super::Coordinator::JGroups); })*
        }
    };
}

checks! {
    tail_is_dropped_when_its_only_holder_crashes,
    installed_decision_survives_crash_of_holding_decider,
    decision_that_overtakes_its_messages_is_applied,
    substitute_decider_adopts_the_decision_of_a_later_member,
    tails_of_two_simultaneous_crashes_are_repaired,
    merged_view_awaits_tail_within_senders_subgroup,
    paused_decider_is_replaced_after_a_second,
    repair_costs_two_small_messages_per_non_decider,
    messages_after_unrecoverable_gap_are_dropped,
    tail_held_only_by_coordinator_is_repaired_or_reported,
    returning_member_continues_with_new_windows,
    replaced_pending_view_is_never_installed,
    view_in_tail_of_crashed_sender_is_never_installed,
}

struct Group {
    c: Cluster,
    coordinator: Coordinator,
}

impl Group {
    /// Forms a group of K followed by `others`, in that order.
    fn of(coordinator: Coordinator, others: &[&str]) -> Self {
        let plan = StackPlan::udp().with("MERGE3", "min_interval", "1000").with(
            "MERGE3",
            "max_interval",
            "3000",
        );
        let mut g = Self { c: Cluster::new(Settings::new(21, plan)), coordinator };
        match coordinator {
            Coordinator::Rgroups => g.c.start("K"),
            Coordinator::JGroups => g.c.start_java("K"),
        }
        assert!(g.c.run_until(20 * SECOND, |c| c.view("K").is_some()));
        let mut names = vec!["K"];
        for name in others {
            g.c.start(name);
            names.push(name);
            g.await_view(&names);
        }
        g.c.run_for(SECOND);
        g
    }

    /// Returns the decider: the first member of the view that takes part in tail repair.
    fn decider(&self) -> &'static str {
        if self.coordinator == Coordinator::Rgroups { "K" } else { "A" }
    }

    /// Runs until `names` share a view that contains no other member.
    fn await_view(&mut self, names: &[&str]) {
        let all = |c: &Cluster| {
            let first = c.view(names[0]).map(|v| v.id);
            let has = |v: Arc<View>| Some(v.id) == first && v.members.len() == names.len();
            names.iter().all(|m| c.view(m).is_some_and(has))
        };
        assert!(self.c.run_until(60 * SECOND, all), "no common view of {names:?}");
    }

    fn drop(&mut self, from: &str, to: &str, protocol: &str, kind: &str) {
        let (from, to) = (self.c.host(from), self.c.host(to));
        let pattern = Pattern { from, to, ..Pattern::of_kind(protocol, kind) };
        self.c.add_rule(Rule::new(pattern, Action::Drop, None));
    }

    /// Makes `s` multicast `n` messages that reach only `receivers`.
    fn multicast_only_to(&mut self, s: &str, n: usize, receivers: &[&str]) -> Vec<MessageId> {
        let names: Vec<String> = self.c.names().map(str::to_owned).collect();
        for other in names.iter().filter(|o| *o != s && !receivers.contains(&o.as_str())) {
            self.drop(s, other, "NAKACK2", "MSG");
            self.drop(s, other, "NAKACK2", "HIGHEST_SEQNO");
            self.drop(s, other, "NAKACK2", "ConfirmDelivery");
        }
        let sent = (0..n).filter_map(|_| self.c.send(s, &Outgoing::new(None, 100))).collect();
        self.c.run_for(Duration::from_millis(3));
        sent
    }

    /// Runs until a view is pending at `name`, waiting for tail repair.
    fn await_repair(&mut self, name: &str) {
        let began = self.c.now();
        while self.gauge(name, "tail_repair_running") == 0 {
            assert!(self.c.now().since(began) < 20 * SECOND, "{name} did not start a repair");
            self.c.run_for(Duration::from_micros(20));
        }
    }

    fn gauge(&self, name: &str, metric: &str) -> u64 {
        let mut sum = 0;
        if let Some(node) = self.c.node(name) {
            node.stack().inspect(&mut |_, n, value| sum += if n == metric { value } else { 0 });
        }
        sum
    }

    /// Returns how many of the given messages `name` has delivered.
    fn delivered(&self, name: &str, of: &[MessageId]) -> usize {
        let h = self.c.history();
        let incarnation = self.c.incarnation(name).expect("member should be running");
        let one = |w: &EventKind| matches!(w, EventKind::Delivered { message, .. } if of.contains(message));
        h.entries_of(incarnation).filter(|(_, f)| one(&f.event)).count()
    }

    fn assert_delivered(&self, names: &[&str], of: &[MessageId], n: usize) {
        for name in names {
            assert_eq!(self.delivered(name, of), n, "{name}");
        }
    }

    fn views(&self, name: &str) -> Vec<Arc<View>> {
        let incarnation = self.c.incarnation(name).expect("member should be running");
        self.c.history().views_of(incarnation).into_iter().map(|(_, v)| v).collect()
    }

    /// Returns the members that emitted `FlushIncomplete`.
    fn incomplete_flushes(&self) -> Vec<&str> {
        let h = self.c.history();
        let events = h
            .entries
            .iter()
            .filter(|f| matches!(f.event, EventKind::Trace(Trace::FlushIncomplete { .. })));
        events.filter_map(|f| f.incarnation).map(|l| h.name(l)).collect()
    }

    /// Asserts that the tail and view oracles find no violation.
    fn assert_no_violations(&self) {
        let violations = tails::check(self.c.history());
        assert!(violations.is_empty(), "{violations:?}");
        let violations = views::check(self.c.history());
        assert!(violations.is_empty(), "{violations:?}");
    }
}

fn tail_is_dropped_when_its_only_holder_crashes(coordinator: Coordinator) {
    let mut g = Group::of(coordinator, &["A", "B", "C", "S"]);
    let tail = g.multicast_only_to("S", TAIL, &["C"]);
    g.assert_delivered(&["C"], &tail, TAIL);
    for other in ["K", "A", "B"] {
        g.drop("C", other, "NAKACK2", "XMIT_RSP");
    }
    g.c.crash("S");
    g.await_repair(g.decider());
    g.c.run_for(Duration::from_millis(2));
    g.c.crash("C");
    g.await_view(&["K", "A", "B"]);
    g.assert_delivered(&["A", "B"], &tail, 0);
    g.assert_no_violations();
}

fn installed_decision_survives_crash_of_holding_decider(coordinator: Coordinator) {
    let mut g = Group::of(coordinator, &["A", "B", "C", "S"]);
    let decider = g.decider();
    let tail = g.multicast_only_to("S", TAIL, &[decider]);
    g.drop(decider, "C", "NAKACK2", "XMIT_RSP");
    g.drop(decider, "C", "NAKACK2", "RepairCommit");
    g.c.crash("S");
    g.await_repair(decider);
    let without = |c: &Cluster| c.view("B").is_some_and(|v| v.members.len() == 4);
    assert!(g.c.run_until(SECOND, without), "B should install the view");
    assert_eq!(g.views("C").last().map(|v| v.members.len()), Some(5), "C should keep the old view");
    g.c.crash(decider);
    let survivors: Vec<&str> = ["K", "A", "B", "C"].into_iter().filter(|n| *n != decider).collect();
    g.await_view(&survivors);
    g.assert_delivered(&["B", "C"], &tail, TAIL);
    assert!(g.incomplete_flushes().is_empty(), "{:?}", g.incomplete_flushes());
    g.assert_no_violations();
}

/// The decider loses power after it has sent its decision, which arrives before the messages.
fn decision_that_overtakes_its_messages_is_applied(coordinator: Coordinator) {
    let mut g = Group::of(coordinator, &["A", "B", "C", "S"]);
    let decider = g.decider();
    let tail = g.multicast_only_to("S", TAIL, &[decider]);
    g.c.crash("S");
    let has_decided = |c: &Cluster| c.view(decider).is_some_and(|v| v.members.len() == 4);
    assert!(g.c.run_until(20 * SECOND, has_decided));
    g.c.run_for(Duration::from_millis(2));
    g.c.power_off(decider);
    g.c.run_for(SECOND / 2);
    for name in ["B", "C"] {
        assert_eq!(g.views(name).last().map(|v| v.members.len()), Some(4), "{name}");
    }
    g.assert_delivered(&["B", "C"], &tail, TAIL);
    assert_eq!(g.incomplete_flushes(), [""; 0]);
    g.assert_no_violations();
}

/// Only the last survivor has the decision when the decider loses power. It sends no more reports.
fn substitute_decider_adopts_the_decision_of_a_later_member(coordinator: Coordinator) {
    let mut g = Group::of(coordinator, &["A", "B", "C", "D", "S"]);
    let decider = g.decider();
    let tail = g.multicast_only_to("S", TAIL, &[decider]);
    let waiting: Vec<&str> = ["A", "B", "C"].into_iter().filter(|n| *n != decider).collect();
    for name in &waiting {
        g.drop(decider, name, "NAKACK2", "XMIT_RSP");
        g.drop(decider, name, "NAKACK2", "RepairCommit");
    }
    g.c.crash("S");
    let has_installed = |c: &Cluster, name| c.view(name).is_some_and(|v| v.members.len() == 5);
    assert!(g.c.run_until(20 * SECOND, |c| has_installed(c, "D")));
    g.c.power_off(decider);
    g.c.run_for(4 * SECOND);
    assert!(waiting.iter().all(|name| has_installed(&g.c, name)));
    g.assert_delivered(&waiting, &tail, TAIL);
    assert_eq!(g.incomplete_flushes(), [""; 0]);
    g.assert_no_violations();
}

/// R and S crash at the same time. A JGroups coordinator excludes them in two separate views. The
/// first of these views still contains one of the crashed members, whose report never reaches the
/// decider, so an incomplete flush may be reported in that case.
fn tails_of_two_simultaneous_crashes_are_repaired(coordinator: Coordinator) {
    let mut g = Group::of(coordinator, &["A", "B", "C", "R", "S"]);
    let first = g.multicast_only_to("R", TAIL, &["A"]);
    let second = g.multicast_only_to("S", TAIL, &["C"]);
    g.c.crash("R");
    g.c.crash("S");
    g.await_view(&["K", "A", "B", "C"]);
    for tail in [&first, &second] {
        g.assert_delivered(&["A", "B", "C"], tail, TAIL);
    }
    if coordinator == Coordinator::Rgroups {
        assert!(g.incomplete_flushes().is_empty(), "{:?}", g.incomplete_flushes());
    }
    g.assert_no_violations();
}

/// S's host loses power, so no member suspects S before the two partitions merge without it.
fn merged_view_awaits_tail_within_senders_subgroup(coordinator: Coordinator) {
    let mut g = Group::of(coordinator, &["A", "B", "C", "S"]);
    g.c.partition(&[&["K", "A", "B", "S"], &["C"]]);
    let partitioned = |c: &Cluster| {
        [("A", 4), ("S", 4), ("B", 4), ("C", 1)]
            .iter()
            .all(|(m, n)| c.view(m).is_some_and(|v| v.members.len() == *n))
    };
    assert!(g.c.run_until(90 * SECOND, partitioned), "two partitions form");
    g.c.run_for(5 * SECOND);
    let tail = g.multicast_only_to("S", TAIL, &["A"]);
    g.c.power_off("S");
    g.c.heal();
    g.await_view(&["K", "A", "B", "C"]);
    let merged = g.views("A").last().cloned().expect("member has a view");
    assert!(merged.is_merge(), "the merge excludes S: {merged:?}");
    g.assert_delivered(&["A", "B"], &tail, TAIL);
    g.assert_delivered(&["C"], &tail, 0);
    if coordinator == Coordinator::Rgroups {
        g.assert_delivered(&["K"], &tail, TAIL);
    }
    g.assert_no_violations();
}

fn paused_decider_is_replaced_after_a_second(coordinator: Coordinator) {
    let mut g = Group::of(coordinator, &["A", "B", "C", "S"]);
    let decider = g.decider();
    let tail = g.multicast_only_to("S", TAIL, &["C"]);
    g.c.crash("S");
    g.await_repair("B");
    g.c.freeze(decider);
    let began = g.c.now();
    let survivors: Vec<&str> = ["A", "B", "C"].into_iter().filter(|n| *n != decider).collect();
    let without =
        |c: &Cluster| survivors.iter().all(|n| c.view(n).is_some_and(|v| v.members.len() == 4));
    assert!(g.c.run_until(10 * SECOND, without), "the other survivors should install the view");
    let took = g.c.now().since(began);
    assert!(
        took > SECOND / 2 && took < SECOND * 5 / 2,
        "the next member takes over as decider: {took:?}"
    );
    g.assert_delivered(&survivors, &tail, TAIL);
    g.c.resume(decider);
    g.c.run_for(20 * SECOND);
    g.assert_delivered(&[decider], &tail, TAIL);
    g.assert_no_violations();
}

fn repair_costs_two_small_messages_per_non_decider(coordinator: Coordinator) {
    let mut g = Group::of(coordinator, &["A", "B", "C", "S"]);
    g.c.start_capturing_messages(&["NAKACK2"]);
    g.multicast_only_to("S", TAIL, &["K", "A", "B", "C"]);
    g.c.run_for(5 * SECOND);
    assert_eq!(repair_messages(&g.c), Vec::<usize>::new(), "no repair without a departure");
    g.c.crash("S");
    g.await_view(&["K", "A", "B", "C"]);
    g.c.run_for(5 * SECOND);
    let sizes = repair_messages(&g.c);
    let participants = if coordinator == Coordinator::Rgroups { 4 } else { 3 };
    assert_eq!(sizes.len(), 2 * (participants - 1), "{sizes:?}");
    assert!(sizes.iter().all(|bytes| *bytes < 200), "{sizes:?}");
}

/// Returns the sizes of the reports and decisions that were sent, in bytes.
fn repair_messages(c: &Cluster) -> Vec<usize> {
    let captured = c.network().message_counter().expect("message capture was started").captured();
    let extensions = captured.iter().flat_map(|k| k.message.headers.extensions());
    extensions.filter(|e| e.kind().name.starts_with("Repair")).map(Encode::encoded_len).collect()
}

fn messages_after_unrecoverable_gap_are_dropped(coordinator: Coordinator) {
    let mut g = Group::of(coordinator, &["A", "B", "C", "S"]);
    let before = g.multicast_only_to("S", TAIL, &["A", "B"]);
    let lost = g.multicast_only_to("S", 1, &[]);
    let names: Vec<String> = g.c.names().map(str::to_owned).collect();
    g.c.clear_rules();
    for other in &names {
        g.drop(other, "S", "NAKACK2", "XMIT_REQ");
    }
    let after_gap = g.multicast_only_to("S", TAIL, &["A", "C"]);
    g.c.crash("S");
    g.await_view(&["K", "A", "B", "C"]);
    g.assert_delivered(&["A", "B", "C"], &before, TAIL);
    g.assert_delivered(&["A", "B", "C"], &lost, 0);
    g.assert_delivered(&["A", "B", "C"], &after_gap, 0);
    assert!(g.incomplete_flushes().is_empty(), "{:?}", g.incomplete_flushes());
    g.assert_no_violations();
}

/// Only the coordinator K has the last two multicasts of S. D then joins with a digest that already
/// counts those multicasts, and S crashes. An rgroups coordinator sends A the missing messages. A
/// JGroups coordinator gets no request for them, and A reports an incomplete flush.
fn tail_held_only_by_coordinator_is_repaired_or_reported(coordinator: Coordinator) {
    let mut g = Group::of(coordinator, &["A", "S"]);
    let known = g.multicast_only_to("S", TAIL, &["K", "A"]);
    let tail = g.multicast_only_to("S", 2, &["K"]);
    g.drop("A", "S", "NAKACK2", "XMIT_REQ");
    g.drop("A", "K", "NAKACK2", "XMIT_REQ");
    g.c.start("D");
    g.await_view(&["K", "A", "S", "D"]);
    g.c.crash("S");
    g.await_view(&["K", "A", "D"]);
    g.assert_delivered(&["A"], &known, TAIL);
    match coordinator {
        Coordinator::Rgroups => {
            g.assert_delivered(&["A"], &tail, 2);
            assert!(g.incomplete_flushes().is_empty(), "{:?}", g.incomplete_flushes());
        }
        Coordinator::JGroups => {
            g.assert_delivered(&["A"], &tail, 0);
            assert!(g.incomplete_flushes().contains(&"A"), "{:?}", g.incomplete_flushes());
        }
    }
    g.assert_no_violations();
}

fn returning_member_continues_with_new_windows(coordinator: Coordinator) {
    let mut g = Group::of(coordinator, &["A", "B", "C", "S"]);
    let tail = g.multicast_only_to("S", TAIL, &["C"]);
    g.c.partition(&[&["K", "A", "B", "C"], &["S"]]);
    g.await_view(&["K", "A", "B", "C"]);
    g.assert_delivered(&["A", "B", "C"], &tail, TAIL);
    g.c.clear_rules();
    g.c.heal();
    g.await_view(&["K", "A", "B", "C", "S"]);
    g.assert_delivered(&["A", "B", "C"], &tail, TAIL);
    let again: Vec<MessageId> =
        (0..TAIL).filter_map(|_| g.c.send("S", &Outgoing::new(None, 100))).collect();
    g.c.run_for(SECOND);
    g.assert_delivered(&["K", "A", "B", "C"], &again, TAIL);
    g.assert_no_violations();
}

/// The view without S is pending when C crashes, and C's report never arrives. With an rgroups
/// coordinator, a view without both members replaces the pending one, which must never be
/// installed.
///
/// A JGroups coordinator creates the next view only after all members have acknowledged the current
/// one, or after two seconds. The decider A decides before that, without C's report. The pending
/// view is then not replaced, so only the deliveries are checked.
fn replaced_pending_view_is_never_installed(coordinator: Coordinator) {
    let mut g = Group::of(coordinator, &["A", "B", "C", "S"]);
    let tail = g.multicast_only_to("S", TAIL, &["A"]);
    let decider = g.decider();
    g.drop("C", decider, "NAKACK2", "RepairReport");
    g.c.crash("S");
    g.await_repair("B");
    g.c.crash("C");
    g.await_view(&["K", "A", "B"]);
    g.assert_delivered(&["A", "B"], &tail, TAIL);
    if coordinator == Coordinator::Rgroups {
        for name in ["K", "A", "B"] {
            let sizes: Vec<usize> = g.views(name).iter().map(|v| v.members.len()).collect();
            assert!(sizes.ends_with(&[5, 3]), "{name} skips the view that lacks only S: {sizes:?}");
        }
        assert!(g.incomplete_flushes().is_empty(), "{:?}", g.incomplete_flushes());
    }
    g.assert_no_violations();
}

/// K admits J and crashes. Its view reaches only A, as part of K's tail.
fn view_in_tail_of_crashed_sender_is_never_installed(coordinator: Coordinator) {
    let mut g = Group::of(coordinator, &["A", "B", "C"]);
    for other in ["A", "B", "C"] {
        g.drop("K", other, "GMS", "VIEW");
    }
    g.c.start("J");
    let installed = |c: &Cluster| c.view("K").is_some_and(|v| v.members.len() == 5);
    assert!(g.c.run_until(10 * SECOND, installed), "K installs a view with J");
    let lost = g.views("K").last().cloned().expect("member has a view").id;
    g.c.clear_rules();
    g.drop("K", "B", "NAKACK2", "XMIT_RSP");
    g.drop("K", "C", "NAKACK2", "XMIT_RSP");
    let last = g.multicast_only_to("K", 1, &["A"]);
    g.c.run_for(SECOND / 50);
    g.c.crash("K");
    g.await_view(&["A", "B", "C", "J"]);
    for name in ["B", "C"] {
        assert!(g.views(name).iter().all(|v| v.id != lost), "{name} never installs {lost:?}");
    }
    let first = g.delivered("A", &last);
    g.assert_delivered(&["B", "C"], &last, first);
    g.assert_no_violations();
}

/// Replays seeds that once failed when a view that was waiting for tail repair was replaced by a
/// newer view.
#[test]
fn seeds_with_replaced_pending_view_pass() {
    let seeds =
        [(Profile::Mixed, 231), (Profile::Mixed, 265), (Profile::Churn, 88), (Profile::OneWay, 34)];
    for (profile, seed) in seeds {
        let summary = swarm::run(seed..seed + 1, &[RunSpec::new(profile, 5)], 1, &|_| true);
        assert!(summary.failures.is_empty(), "{:?}", summary.failures[0].violations);
    }
}

#[test]
fn flush_does_not_disturb_running_repair() {
    let mut g = Group::of(Coordinator::Rgroups, &["A", "B", "S"]);
    let tail = g.multicast_only_to("S", TAIL, &["A"]);
    // A flush takes two rounds of messages, and the second begins when all members have replied in
    // the first. S replies at once. Delay the link to B, so that the second round begins only after
    // S has crashed.
    g.c.set_link("A", "B", Link { delay: Duration::from_millis(350), ..Link::lan() });
    g.c.flush("A", None);
    g.c.run_for(Duration::from_millis(10));
    // When the second round begins, the repair is still waiting for B's report.
    g.drop("B", "K", "NAKACK2", "RepairReport");
    g.c.crash("S");
    g.c.run_for(SECOND / 2);
    assert_eq!(g.gauge("K", "tail_repair_running"), 1);
    g.c.clear_rules();
    // Wait less than the timeout after which a survivor gives up on the decider, so that the
    // assertions pass only if the original repair completes.
    g.c.run_for(SECOND / 4);
    for name in ["K", "A", "B"] {
        assert_eq!(g.c.view(name).expect("member should be running").members.len(), 3, "{name}");
    }
    g.assert_delivered(&["K", "A", "B"], &tail, TAIL);
    assert_eq!(g.incomplete_flushes(), [""; 0]);
    g.assert_no_violations();
}
