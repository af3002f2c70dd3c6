//! Every partition of five members into two sides, symmetric or one-way, optionally with a crash.
//! The group must converge to one view within 15 s of healing, and
//! pass all oracles.
//!
//! By default every eleventh case runs. `RGROUPS_FULL_SIZE=1` runs all cases and compares the
//! result with `docs/reference/verification.md`; `RGROUPS_REWRITE=1` regenerates its table.

use rgroups_core::Duration;
use rgroups_core::plan::StackPlan;
use rgroups_sim::cluster::{Cluster, Outgoing, Settings, transport_addresses};
use rgroups_sim::history::{EventKind, Phase};
use rgroups_sim::oracle;
use rgroups_sim::oracle::Conditions;
use rgroups_system_tests::verification_page;
use rgroups_test_support::is_full_size;
use std::fmt::Write as _;

const NAMES: [&str; 5] = ["A", "B", "C", "D", "E"];
const SECOND: Duration = Duration::from_secs(1);
/// The guaranteed convergence time after healing, for a group of rgroups members only.
const CONVERGENCE_LIMIT: Duration = Duration::from_secs(15);

/// The direction in which packets are dropped.
#[derive(Clone, Copy, PartialEq)]
enum DropDirection {
    Both,
    /// Packets from the smaller side are dropped.
    FromSmaller,
    /// Packets to the smaller side are dropped.
    ToSmaller,
}

impl DropDirection {
    fn label(self) -> &'static str {
        match self {
            DropDirection::Both => "both ways",
            DropDirection::FromSmaller => "from smaller side",
            DropDirection::ToSmaller => "to smaller side",
        }
    }
}

/// The side on which a member crashes during the partition.
#[derive(Clone, Copy, PartialEq)]
enum Crash {
    None,
    OnSmaller,
    OnLarger,
}

/// The faults that are applied to each partition.
const KINDS: [(DropDirection, Crash); 5] = [
    (DropDirection::Both, Crash::None),
    (DropDirection::Both, Crash::OnSmaller),
    (DropDirection::Both, Crash::OnLarger),
    (DropDirection::FromSmaller, Crash::None),
    (DropDirection::ToSmaller, Crash::None),
];

struct Case {
    smaller: Vec<&'static str>,
    larger: Vec<&'static str>,
    cut: DropDirection,
    crash: Crash,
}

fn cases() -> Vec<Case> {
    let mut all = Vec::new();
    for bits in 1..(1u32 << NAMES.len()) {
        let of = |side: bool| -> Vec<&'static str> {
            let names = NAMES.iter().enumerate();
            names.filter(|(i, _)| (bits >> i & 1 == 1) == side).map(|(_, n)| *n).collect()
        };
        let (smaller, larger) = (of(true), of(false));
        if smaller.len() >= larger.len() {
            continue;
        }
        for (cut, crash) in KINDS {
            all.push(Case { smaller: smaller.clone(), larger: larger.clone(), cut, crash });
        }
    }
    all
}

fn plan(udp: bool) -> StackPlan {
    let base = if udp { StackPlan::udp() } else { StackPlan::tcp(transport_addresses(5)) };
    base.with("FD_ALL3", "interval", "1000").with("FD_ALL3", "timeout", "5000")
}

fn conditions() -> Conditions {
    Conditions {
        max_credits: 4_000_000,
        stable_max_bytes: 4_000_000,
        largest_message: 1_200,
        frag_size: 60_000,
        members: 5,
        lossless_and_timely: false,
        loss: 0.0,
        duplication: false,
        path_fragments: false,
        dropped_by_path: 0,
        flow_control: true,
        ordered: false,
        states: false,
        state_padding: 0,
        stale_seeds: 0,
        unlisted_hosts: Vec::new(),
        proxied_hosts: Vec::new(),
        windows: None,
        bounds: None,
    }
}

fn share_a_view(c: &Cluster, of: &[&str]) -> bool {
    let first = c.view(of[0]);
    first.as_ref().is_some_and(|v| v.members.len() == of.len())
        && of.iter().all(|n| c.view(n) == first)
}

/// Makes every member multicast once every 100 ms for `duration`.
fn run_traffic(c: &mut Cluster, duration: Duration) {
    let until = c.now() + duration;
    while c.now() < until {
        for name in NAMES {
            let _ = c.send(name, &Outgoing::new(None, 1_000));
        }
        c.run_for(SECOND / 10);
    }
}

/// The result of one case.
struct Outcome {
    /// Number of view installations, summed over all members.
    views: usize,
    /// Time from the heal until all members share one view.
    convergence: Duration,
    problems: Vec<String>,
}

fn run(case: &Case, udp: bool, seed: u64) -> Outcome {
    let mut c = Cluster::new(Settings { keep_lines: false, ..Settings::new(seed, plan(udp)) });
    c.form(&NAMES);
    run_traffic(&mut c, SECOND * 5);
    for (s, l) in case.smaller.iter().flat_map(|s| case.larger.iter().map(move |l| (s, l))) {
        if case.cut != DropDirection::ToSmaller {
            c.block_link(s, l);
        }
        if case.cut != DropDirection::FromSmaller {
            c.block_link(l, s);
        }
    }
    run_traffic(&mut c, SECOND * 8);
    let victim = match case.crash {
        Crash::None => None,
        Crash::OnSmaller => case.smaller.last(),
        Crash::OnLarger => case.larger.first(),
    };
    if let Some(name) = victim {
        c.crash(name);
    }
    run_traffic(&mut c, SECOND * 12);
    c.note(EventKind::Phase(Phase::Healed));
    c.heal();
    let began = c.now();
    let live: Vec<&str> = NAMES.into_iter().filter(|n| victim.is_none_or(|d| d != n)).collect();
    let mut problems = Vec::new();
    if !c.run_until(SECOND * 60, |c| share_a_view(c, &live)) {
        problems.push("no common view within a minute".to_owned());
    }
    let convergence = c.now().since(began);
    // Late suspicions from the time of the partition may still change the view.
    c.run_for(SECOND * 15);
    if !share_a_view(&c, &live) {
        problems.push("the common view did not last".to_owned());
    }
    c.note(EventKind::Phase(Phase::Converged));
    run_traffic(&mut c, SECOND * 2);
    c.run_for(SECOND * 5);
    c.note(EventKind::Phase(Phase::AtRest));
    c.sample();
    if convergence > CONVERGENCE_LIMIT {
        problems.push(format!("converged after {convergence:?}"));
    }
    let views =
        c.history().entries.iter().filter(|f| matches!(f.event, EventKind::View(_))).count();
    problems.extend(oracle::check_all(c.history(), &conditions()).iter().map(ToString::to_string));
    Outcome { views, convergence, problems }
}

/// Returns whether all cases run, which is needed to generate the page.
fn whole_matrix() -> bool {
    is_full_size() || std::env::var_os("RGROUPS_REWRITE").is_some()
}

/// Returns the step between the cases that run. A step of 11 cycles through all kinds of case.
fn stride() -> usize {
    if whole_matrix() { 1 } else { 11 }
}

/// Runs the cases for one transport. Returns a table row for each kind of case, and the failures.
fn matrix(udp: bool) -> (String, Vec<String>) {
    let (mut table, mut failures) = (String::new(), Vec::new());
    let transport = if udp { "UDP" } else { "TCP" };
    for (cut, crash) in KINDS {
        let victim = match crash {
            Crash::None => "none",
            Crash::OnSmaller => "smaller side",
            Crash::OnLarger => "larger side",
        };
        let kind = format!("{transport} | {} | {victim}", cut.label());
        let (mut views, mut seconds) = (0, Vec::new());
        let selected = cases().into_iter().enumerate().step_by(stride());
        for (i, case) in selected.filter(|(_, case)| (case.cut, case.crash) == (cut, crash)) {
            let outcome = run(&case, udp, 100 + i as u64);
            let partition = format!("{} / {}", case.smaller.join(""), case.larger.join(""));
            failures.extend(outcome.problems.iter().map(|p| format!("{kind} | {partition}: {p}")));
            views += outcome.views;
            seconds.push(outcome.convergence.as_secs_f64());
        }
        let mean = seconds.iter().sum::<f64>() / seconds.len() as f64;
        let slowest = seconds.into_iter().fold(0.0, f64::max);
        let _ = writeln!(table, "| {kind} | {views} | {mean:.3} | {slowest:.3} |");
    }
    (table, failures)
}

const HEAD: &str = "\
| transport | packets dropped | crash | views | mean | slowest |
|---|---|---|---|---|---|
";

#[test]
fn every_partition_heals() {
    let (udp, mut failures) = matrix(true);
    let (tcp, more) = matrix(false);
    failures.extend(more);
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    if whole_matrix() {
        verification_page::check("partitions", &format!("{HEAD}{udp}{tcp}"));
    }
}

#[test]
fn five_members_have_fifteen_partitions() {
    let cases = cases();
    let whole = cases.iter().filter(|c| c.cut == DropDirection::Both && c.crash == Crash::None);
    assert_eq!(whole.count(), 15);
}
