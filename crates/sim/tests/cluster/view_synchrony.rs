//! Tests of view synchrony (docs/internals/view-synchrony.md). Where the option changes the
//! outcome, a scenario also runs with it disabled.
//!
//! A is the coordinator, the other members follow in alphabetical order, and J joins. One link is
//! slow, so a view overtakes the messages sent before it unless its installation is delayed.
//!
//! The tests drop reports and decisions to stall the agreement. The agreement extends tail
//! repair, so the metric `tail_repair_running` shows a pending view.

use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Trace, View, ViewId};
use rgroups_sim::cluster::Consumption;
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::history::{EventKind, MessageId};
use rgroups_sim::network::Link;
use rgroups_sim::swarm::{Profile, RunSpec};
use rgroups_sim::{Cluster, Outgoing, Settings, swarm};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);
/// `GMS.view_synchrony_timeout`.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the members enable `GMS.view_synchrony`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ViewMode {
    Plain,
    Synchronous,
}

fn plan(views: ViewMode) -> StackPlan {
    let plan = StackPlan::udp().with("MERGE3", "min_interval", "1000").with(
        "MERGE3",
        "max_interval",
        "3000",
    );
    match views {
        ViewMode::Plain => plan,
        ViewMode::Synchronous => plan.with("GMS", "view_synchrony", "true"),
    }
}

struct Group {
    c: Cluster,
}

impl Group {
    /// Forms a group of `names`, in that order.
    fn of(plan: StackPlan, names: &[&str]) -> Self {
        let mut c = Cluster::new(Settings::new(29, plan));
        c.form(names);
        c.run_for(SECOND);
        Self { c }
    }

    /// Sets the delay of the link from `from` to `to`.
    fn slow_link(&mut self, from: &str, to: &str, by: Duration) {
        self.c.set_link(from, to, Link { delay: by, ..Link::lan() });
    }

    /// Makes each sender multicast one message per millisecond until `done` returns true.
    fn under_load(&mut self, senders: &[&str], done: impl Fn(&Cluster) -> bool) {
        let began = self.c.now();
        while !done(&self.c) {
            assert!(self.c.now().since(began) < 30 * SECOND, "timed out waiting for the condition");
            self.under_load_for(senders, 1);
        }
    }

    /// Makes each sender multicast `times` messages, one per millisecond.
    fn under_load_for(&mut self, senders: &[&str], times: usize) {
        for _ in 0..times {
            for s in senders {
                self.c.send(s, &Outgoing::new(None, 100));
            }
            self.c.run_for(MILLISECOND);
        }
    }

    /// Runs until `names` share a view that contains no other member.
    fn await_view(&mut self, names: &[&str]) {
        assert!(
            self.c.run_until(60 * SECOND, |c| share_a_view(c, names)),
            "no common view of {names:?}"
        );
    }

    fn drop(&mut self, from: &str, to: &str, protocol: &str, kind: &str) {
        let (from, to) = (self.c.host(from), self.c.host(to));
        let pattern = Pattern { from, to, ..Pattern::of_kind(protocol, kind) };
        self.c.add_rule(Rule::new(pattern, Action::Drop, None));
    }

    /// Drops the reports that `from` sends to `to`.
    fn drop_reports(&mut self, from: &str, to: &str) {
        self.drop(from, to, "NAKACK2", "RepairReport");
    }

    /// Drops the decisions that `from` sends to `to`.
    fn drop_decisions(&mut self, from: &str, to: &str) {
        self.drop(from, to, "NAKACK2", "RepairCommit");
    }

    fn gauge(&self, name: &str, metric: &str) -> u64 {
        gauge(&self.c, name, metric)
    }

    fn views(&self, name: &str) -> Vec<Arc<View>> {
        let incarnation = self.c.incarnation(name).expect("member should be running");
        self.c.history().views_of(incarnation).into_iter().map(|(_, v)| v).collect()
    }

    /// Returns the size of each view that `name` has installed.
    fn sizes(&self, name: &str) -> Vec<usize> {
        self.views(name).iter().map(|v| v.members.len()).collect()
    }

    /// Returns the member and view of each `NotSynchronous` event.
    fn not_synchronous(&self) -> Vec<(&str, ViewId)> {
        let h = self.c.history();
        let events = h.entries.iter().filter_map(|f| match f.event {
            EventKind::Trace(Trace::NotSynchronous { view }) => {
                Some((h.name(f.incarnation?), view))
            }
            _ => None,
        });
        events.collect()
    }

    /// Returns the multicasts that two members delivered in different views.
    fn in_different_views(&self) -> BTreeSet<MessageId> {
        let h = self.c.history();
        let mut first: BTreeMap<MessageId, ViewId> = BTreeMap::new();
        let mut different = BTreeSet::new();
        for incarnation in h.all_incarnations() {
            for (m, view) in delivered_in(&self.c, incarnation) {
                if *first.entry(m).or_insert(view) != view {
                    different.insert(m);
                }
            }
        }
        different
    }

    /// Returns the violations of view synchrony: members that installed the same two consecutive
    /// views as another member, but delivered different multicasts between them.
    fn synchrony_violations(&self) -> Vec<String> {
        let h = self.c.history();
        let mut first: BTreeMap<(ViewId, ViewId), BTreeSet<MessageId>> = BTreeMap::new();
        let mut synchrony_violations = Vec::new();
        for incarnation in h.all_incarnations() {
            let delivered = delivered_in(&self.c, incarnation);
            // A joiner's first view is not exempt from the comparison. The joiner is a member from
            // the start of that view, so it must deliver the same multicasts in it as the others.
            for pair in h.views_of(incarnation).windows(2) {
                let (from, to) = (pair[0].1.id, pair[1].1.id);
                let here = delivered.iter().filter(|(_, v)| **v == from).map(|(m, _)| *m);
                let here: BTreeSet<MessageId> = here.collect();
                if *first.entry((from, to)).or_insert_with(|| here.clone()) != here {
                    synchrony_violations
                        .push(format!("{} from {from} to {to}", h.name(incarnation)));
                }
            }
        }
        synchrony_violations
    }
}

/// Returns the multicasts that a member delivered, each with the view in which it was delivered.
fn delivered_in(
    c: &Cluster,
    incarnation: rgroups_sim::connections::Incarnation,
) -> BTreeMap<MessageId, ViewId> {
    let mut view = None;
    let mut delivered = BTreeMap::new();
    for (_, f) in c.history().entries_of(incarnation) {
        match &f.event {
            EventKind::View(v) => view = Some(v.id),
            EventKind::Delivered { message, multicast: true, .. } => {
                delivered.extend(view.map(|v| (*message, v)));
            }
            _ => {}
        }
    }
    delivered
}

fn share_a_view(c: &Cluster, names: &[&str]) -> bool {
    let first = c.view(names[0]).map(|v| v.id);
    let has = |v: Arc<View>| Some(v.id) == first && v.members.len() == names.len();
    names.iter().all(|m| c.view(m).is_some_and(has))
}

fn gauge(c: &Cluster, name: &str, metric: &str) -> u64 {
    let mut sum = 0;
    if let Some(node) = c.node(name) {
        node.stack().inspect(&mut |_, n, value| sum += if n == metric { value } else { 0 });
    }
    sum
}

fn has_pending_view(c: &Cluster, name: &str) -> bool {
    gauge(c, name, "tail_repair_running") == 1
}

/// J joins while all members send, and B's messages reach C late.
fn join_under_load(views: ViewMode) -> Group {
    let mut g = Group::of(plan(views), &["A", "B", "C"]);
    g.slow_link("B", "C", 20 * MILLISECOND);
    g.c.start("J");
    g.under_load(&["A", "B", "C", "J"], |c| share_a_view(c, &["A", "B", "C", "J"]));
    g.c.run_for(SECOND);
    g
}

#[test]
fn join_under_load_is_view_synchronous() {
    let g = join_under_load(ViewMode::Synchronous);
    assert_eq!(g.in_different_views(), BTreeSet::new());
    assert_eq!(g.not_synchronous(), []);
    assert_eq!(g.sizes("C"), [3, 4], "C joined last of three");
}

#[test]
fn join_under_load_diverges_without_view_synchrony() {
    assert!(!join_under_load(ViewMode::Plain).in_different_views().is_empty());
}

/// A leaves while all members send, and C's messages reach D late.
fn coordinator_leave_under_load(views: ViewMode) -> Group {
    let mut g = Group::of(plan(views), &["A", "B", "C", "D"]);
    g.slow_link("C", "D", 20 * MILLISECOND);
    g.under_load_for(&["A", "B", "C", "D"], 10);
    g.c.leave("A");
    g.under_load(&["B", "C", "D"], |c| share_a_view(c, &["B", "C", "D"]));
    g.c.run_for(SECOND);
    g
}

#[test]
fn coordinator_leave_under_load_is_view_synchronous() {
    let g = coordinator_leave_under_load(ViewMode::Synchronous);
    assert_eq!(g.in_different_views(), BTreeSet::new());
    assert_eq!(g.not_synchronous(), []);
    let h = g.c.history();
    let confirmed =
        h.entries.iter().any(|f| matches!(f.event, EventKind::Left { confirmed: true }));
    assert!(confirmed, "A's leave is confirmed");
}

#[test]
fn coordinator_leave_diverges_without_view_synchrony() {
    assert!(!coordinator_leave_under_load(ViewMode::Plain).in_different_views().is_empty());
}

/// B's report is lost, so the view with J is still pending at A when A crashes.
#[test]
fn undecided_view_of_crashed_decider_is_dropped() {
    let mut g = Group::of(plan(ViewMode::Synchronous), &["A", "B", "C", "D"]);
    g.slow_link("C", "D", 20 * MILLISECOND);
    g.drop_reports("B", "A");
    g.c.start("J");
    g.under_load(&["A", "B", "C", "D"], |c| {
        ["A", "B", "C", "D"].iter().all(|n| has_pending_view(c, n))
    });
    g.c.run_for(100 * MILLISECOND);
    assert!(has_pending_view(&g.c, "A"), "A has not decided yet");
    g.c.crash("A");
    g.under_load(&["B", "C", "D"], |c| share_a_view(c, &["B", "C", "D", "J"]));
    g.c.run_for(SECOND);
    assert_eq!(g.in_different_views(), BTreeSet::new());
    assert_eq!(g.not_synchronous(), []);
    let with_both = |v: &Arc<View>| v.members.len() == 5;
    assert!(!g.views("C").iter().any(with_both), "A's last view is not installed");
}

/// A's decision on the view with J reaches only `informed`, and A crashes.
fn decider_crash_after_informing(informed: &str) -> Group {
    let mut g = Group::of(plan(ViewMode::Synchronous), &["A", "B", "C", "D"]);
    g.slow_link("C", "D", 20 * MILLISECOND);
    for other in ["B", "C", "D"].into_iter().filter(|n| *n != informed) {
        g.drop_decisions("A", other);
    }
    g.c.start("J");
    let here = |c: &Cluster| {
        ["A", "J", informed].iter().all(|n| c.view(n).is_some_and(|v| v.members.len() == 5))
    };
    g.under_load(&["A", "B", "C", "D"], here);
    g.under_load_for(&["A", "J", informed], 20);
    g.c.crash("A");
    g.under_load(&["B", "C", "D", "J"], |c| share_a_view(c, &["B", "C", "D", "J"]));
    g.c.run_for(SECOND);
    g
}

/// Returns, for each of `names`, whether it skipped the view that contains both A and J.
fn skipped(g: &Group, names: &[&str]) -> Vec<bool> {
    names.iter().map(|n| !g.sizes(n).contains(&5)).collect()
}

/// Returns the members that emitted `NotSynchronous`. They deliver J's messages one view later than
/// the others.
fn reported_late_messages(g: &Group) -> Vec<&str> {
    let (h, joiner) = (g.c.history(), g.c.incarnation("J"));
    assert!(g.in_different_views().iter().any(|m| Some(h.message(*m).sender) == joiner));
    // The members report independently of each other, in any order.
    let mut reporters: Vec<&str> = g.not_synchronous().into_iter().map(|(name, _)| name).collect();
    reporters.sort_unstable();
    reporters
}

#[test]
fn decision_reaching_only_next_decider_keeps_synchrony() {
    let g = decider_crash_after_informing("B");
    assert_eq!(skipped(&g, &["B", "C", "D", "J"]), [false, true, true, false]);
    assert_eq!(g.synchrony_violations(), [""; 0]);
    assert_eq!(reported_late_messages(&g), ["C", "D"]);
}

/// The next decider has skipped a view that two other members, including J, have installed.
#[test]
fn decider_that_skipped_a_view_handles_unknown_joiner() {
    let g = decider_crash_after_informing("C");
    assert_eq!(skipped(&g, &["B", "C", "D", "J"]), [true, false, true, false]);
    assert_eq!(g.synchrony_violations(), [""; 0]);
    assert_eq!(reported_late_messages(&g), ["B", "D"]);
}

/// J joins while D is paused. Returns the group, the duration of the join and the size of J's first
/// view.
fn join_with_paused_member(views: ViewMode) -> (Group, Duration, usize) {
    let mut g = Group::of(plan(views), &["A", "B", "C", "D"]);
    g.slow_link("B", "C", 20 * MILLISECOND);
    g.c.freeze("D");
    g.c.start("J");
    let began = g.c.now();
    g.under_load(&["A", "B", "C"], |c| c.view("J").is_some());
    let (took, with) = (g.c.now().since(began), g.views("J")[0].members.len());
    (g, took, with)
}

#[test]
fn paused_member_blocking_a_view_is_excluded_after_timeout() {
    let (mut g, took, with) = join_with_paused_member(ViewMode::Synchronous);
    assert!(took >= TIMEOUT && took < TIMEOUT * 3 / 2, "{took:?}");
    assert_eq!(with, 4, "without D");
    g.under_load(&["A", "B", "C"], |c| share_a_view(c, &["A", "B", "C", "J"]));
    assert_eq!(g.in_different_views(), BTreeSet::new());
    assert_eq!(g.not_synchronous(), []);
    g.c.resume("D");
    g.await_view(&["A", "B", "C", "D", "J"]);
    assert_eq!(g.synchrony_violations(), [""; 0]);
}

#[test]
fn paused_member_is_not_awaited_without_view_synchrony() {
    let (_, took, with) = join_with_paused_member(ViewMode::Plain);
    assert!(took < TIMEOUT, "{took:?}");
    assert_eq!(with, 5, "the view contains D");
}

/// D needs 50 ms for each event-loop iteration. All members wait for it, and none is excluded.
#[test]
fn view_change_waits_for_slow_member() {
    let mut g = Group::of(plan(ViewMode::Synchronous), &["A", "B", "C", "D"]);
    g.c.slow("D", 50 * MILLISECOND);
    g.c.start("J");
    g.under_load(&["A", "B", "C", "D"], |c| has_pending_view(c, "A"));
    let began = g.c.now();
    g.under_load(&["A", "B", "C", "D"], |c| !has_pending_view(c, "A"));
    assert!(g.c.now().since(began) >= 50 * MILLISECOND, "{:?}", g.c.now().since(began));
    g.under_load(&["A", "B", "C", "D"], |c| share_a_view(c, &["A", "B", "C", "D", "J"]));
    g.c.run_for(2 * SECOND);
    assert_eq!(g.sizes("B").last(), Some(&5));
    assert_eq!(g.in_different_views(), BTreeSet::new());
    assert_eq!(g.not_synchronous(), []);
}

/// Two partitions merge while all members send. One partition has a slow link.
fn merge_under_load(views: ViewMode) -> Group {
    let mut g = Group::of(plan(views), &["A", "B", "C", "D", "E"]);
    g.c.partition(&[&["A", "B", "C"], &["D", "E"]]);
    g.await_view(&["A", "B", "C"]);
    g.await_view(&["D", "E"]);
    g.c.heal();
    g.slow_link("B", "C", 20 * MILLISECOND);
    let all = ["A", "B", "C", "D", "E"];
    g.under_load(&all, |c| share_a_view(c, &all));
    g.c.run_for(SECOND);
    g
}

#[test]
fn each_subgroup_agrees_on_deliveries_before_merge() {
    let g = merge_under_load(ViewMode::Synchronous);
    assert!(g.views("C").last().is_some_and(|v| v.is_merge()));
    assert_eq!(g.synchrony_violations(), [""; 0]);
    assert_eq!(g.not_synchronous(), []);
}

#[test]
fn subgroup_diverges_before_merge_without_view_synchrony() {
    assert_ne!(merge_under_load(ViewMode::Plain).synchrony_violations(), [""; 0]);
}

/// A receives nothing from the others and forms a singleton view, while they still receive from A
/// and keep it in their view. A's earlier multicast reached only B. A merge then brings A back.
fn isolated_coordinator_returns(views: ViewMode) -> Group {
    let mut g = Group::of(plan(views), &["A", "B", "C"]);
    let (from, to) = (g.c.host("A"), g.c.host("C"));
    let once = Pattern { from, to, ..Pattern::of_kind("NAKACK2", "MSG") };
    g.c.add_rule(Rule::new(once, Action::Drop, Some(1)));
    g.drop("A", "C", "NAKACK2", "XMIT_RSP");
    g.drop("C", "B", "NAKACK2", "XMIT_REQ");
    g.c.send("A", &Outgoing::new(None, 100));
    g.c.run_for(10 * MILLISECOND);
    ["B", "C"].into_iter().for_each(|m| g.c.block_link(m, "A"));
    g.await_view(&["A"]);
    assert_eq!((g.sizes("B").last(), g.sizes("C").last()), (Some(&3), Some(&3)));
    g.c.heal();
    g.await_view(&["A", "B", "C"]);
    g.c.run_for(SECOND);
    g
}

#[test]
fn messages_of_returning_member_reach_all_or_none() {
    let g = isolated_coordinator_returns(ViewMode::Synchronous);
    assert!(g.views("B").last().is_some_and(|v| v.is_merge()));
    assert_eq!(g.synchrony_violations(), [""; 0]);
    assert_eq!(g.not_synchronous(), []);
    assert_ne!(isolated_coordinator_returns(ViewMode::Plain).synchrony_violations(), [""; 0]);
}

#[test]
fn member_without_option_suspends_view_synchrony() {
    let mut g = Group::of(plan(ViewMode::Synchronous), &["A", "B", "C"]);
    g.c.start_with("P", &plan(ViewMode::Plain));
    g.await_view(&["A", "B", "C", "P"]);
    let mixed = g.views("A").last().map(|v| v.id).expect("A has a view");
    let all = BTreeSet::from([("A", mixed), ("B", mixed), ("C", mixed)]);
    assert_eq!(
        g.not_synchronous().into_iter().collect::<BTreeSet<_>>(),
        all,
        "members with the option report the view"
    );
    g.c.leave("P");
    g.await_view(&["A", "B", "C"]);
    assert_eq!(
        g.not_synchronous().len(),
        3,
        "without P views are synchronous again: {:?}",
        g.not_synchronous()
    );
    assert_eq!(g.gauge("B", "views_not_synchronous"), 1);
}

/// C's report on the view with J is lost and C crashes, so a view without C replaces the pending
/// one.
#[test]
fn replaced_pending_view_is_never_installed() {
    let mut g = Group::of(plan(ViewMode::Synchronous), &["A", "B", "C", "D"]);
    g.slow_link("B", "D", 20 * MILLISECOND);
    g.drop_reports("C", "A");
    g.c.start("J");
    g.under_load(&["A", "B", "C", "D"], |c| has_pending_view(c, "B") && has_pending_view(c, "D"));
    g.c.crash("C");
    g.under_load(&["A", "B", "D"], |c| share_a_view(c, &["A", "B", "D", "J"]));
    g.c.run_for(SECOND);
    for name in ["A", "B", "D"] {
        assert!(g.sizes(name).ends_with(&[4, 4]), "{name} skips the view with C and J");
    }
    assert_eq!(g.in_different_views(), BTreeSet::new());
    assert_eq!(g.not_synchronous(), []);
}

/// B exhausts its flow control credit while a view is pending, and its multicasts are held back
/// until the view is installed. The receivers have not seen those multicasts, so to them the credit
/// looks lost in transit. If B requested credit now and the receivers replaced the apparently lost
/// amount, B would end up with twice its credit. The test checks that A, which consumes nothing,
/// receives no more than the configured credit.
#[test]
fn held_back_multicasts_do_not_count_as_lost_credit() {
    const CREDIT: usize = 20_000;
    let plan = plan(ViewMode::Synchronous).with("MFC", "max_credits", "20000").with(
        "MFC",
        "max_block_time",
        "500",
    );
    let mut g = Group::of(plan, &["A", "B", "C"]);
    g.drop_reports("C", "A");
    g.c.start("J");
    assert!(g.c.run_until(20 * SECOND, |c| ["A", "B", "C"].iter().all(|n| has_pending_view(c, n))));
    g.c.consumption("A", Consumption::Stopped);
    for _ in 0..5 * CREDIT / 1000 {
        g.c.send("B", &Outgoing::new(None, 1000));
    }
    g.c.run_for(4 * SECOND);
    assert!(g.gauge("B", "multicasts_waiting_for_view") > 0, "multicasts are held back");
    g.c.clear_rules();
    g.await_view(&["A", "B", "C", "J"]);
    g.c.run_for(5 * SECOND);
    let incarnation = g.c.incarnation("A").expect("member should be running");
    let delivered = delivered_in(&g.c, incarnation).len();
    assert!(delivered > 0, "held multicasts are released");
    assert!(delivered * 1000 <= CREDIT, "{delivered} messages delivered although A consumes none");
}

/// Regression seeds: a member leaves while a view is waiting for a crashed member, and a member
/// joins while large messages are partly sent.
#[test]
fn seeds_with_long_pending_views_and_partial_messages_pass() {
    for (profile, seed) in [(Profile::Churn, 177), (Profile::OneWay, 114), (Profile::OneWay, 119)] {
        let run_spec = RunSpec { vsync: true, ..RunSpec::new(profile, 5) };
        let summary = swarm::run(seed..seed + 1, &[run_spec], 1, &|_| true);
        assert!(summary.failures.is_empty(), "{:?}", summary.failures[0].violations);
    }
}
