//! Every way in which five members can be split in two, whole or in one direction, with a member that
//! dies meanwhile: one view again within 15 s of the healing, never two primary views, and no oracle
//! finds anything. Prints the table; `RGROUPS_WRITE_TABLE=1` writes it to docs/reference/partition-matrix.md.

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::primary::PrimaryConfig;
use rgroups_core::{Duration, PrimaryStatus, Trace};
use rgroups_sim::cluster::{Cluster, Outgoing, Settings, transport_addresses};
use rgroups_sim::history::{EventKind, Phase};
use rgroups_sim::oracle;
use rgroups_sim::oracle::Conditions;
use std::fmt::Write as _;

const NAMES: [&str; 5] = ["A", "B", "C", "D", "E"];
const SECOND: Duration = Duration::from_secs(1);
/// As the issue of a heal is promised where all members are ours.
const HEALS_WITHIN: Duration = Duration::from_secs(15);

/// What does not reach what.
#[derive(Clone, Copy, PartialEq)]
enum Cut {
    Both,
    /// The smaller part is not heard.
    FromSmaller,
    /// The smaller part hears nothing.
    ToSmaller,
}

impl Cut {
    fn words(self) -> &'static str {
        match self {
            Cut::Both => "both ways",
            Cut::FromSmaller => "smaller part not heard",
            Cut::ToSmaller => "smaller part deaf",
        }
    }
}

/// Who dies during the split.
#[derive(Clone, Copy, PartialEq)]
enum Death {
    Nobody,
    OfSmaller,
    OfLarger,
}

struct Case {
    smaller: Vec<&'static str>,
    larger: Vec<&'static str>,
    cut: Cut,
    death: Death,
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
        let kinds = [
            (Cut::Both, Death::Nobody),
            (Cut::Both, Death::OfSmaller),
            (Cut::Both, Death::OfLarger),
            (Cut::FromSmaller, Death::Nobody),
            (Cut::ToSmaller, Death::Nobody),
        ];
        for (cut, death) in kinds {
            all.push(Case { smaller: smaller.clone(), larger: larger.clone(), cut, death });
        }
    }
    all
}

fn plan(udp: bool) -> StackPlan {
    let base = if udp { StackPlan::udp() } else { StackPlan::tcp(transport_addresses(5)) };
    base.with("FD_ALL3", "interval", "1000")
        .with("FD_ALL3", "timeout", "5000")
        .insert_above("GMS", PrimaryConfig::default())
        .with("PRIMARY", "quorum", "3")
}

fn conditions() -> Conditions {
    Conditions {
        max_credits: 4_000_000,
        stable_max_bytes: 4_000_000,
        largest_message: 1_200,
        frag_size: 60_000,
        members: 5,
        calm: false,
        loss: 0.0,
        duplication: false,
        flow_control: true,
        ordered: false,
        states: false,
        state_padding: 0,
        windows: None,
        bounds: None,
    }
}

fn one_view(c: &Cluster, of: &[&str]) -> bool {
    let first = c.view(of[0]);
    first.as_ref().is_some_and(|v| v.members.len() == of.len())
        && of.iter().all(|n| c.view(n) == first)
}

/// Whether the member takes its view for the primary one, by what it said last.
fn takes_for_primary(c: &Cluster, name: &str) -> bool {
    let life = c.life(name);
    let said = c.history().facts.iter().rev().find_map(|f| match &f.what {
        EventKind::Trace(Trace::Primary { primary_status, lasts, .. }) if f.life == life => {
            Some(*primary_status == PrimaryStatus::Yes && f.at + *lasts > c.now())
        }
        _ => None,
    });
    life.is_some() && said == Some(true)
}

/// Everybody sends for so long, something in every tenth of a second.
fn talk(c: &mut Cluster, how_long: Duration) {
    let until = c.now() + how_long;
    while c.now() < until {
        for name in NAMES {
            let _ = c.send(name, &Outgoing::new(None, 1_000));
        }
        c.run_for(SECOND / 10);
    }
}

struct Row {
    primary: &'static str,
    views: usize,
    healed: Duration,
    found: Vec<String>,
}

fn run(case: &Case, udp: bool, seed: u64) -> Row {
    let mut c = Cluster::new(Settings { keep_lines: false, ..Settings::new(seed, plan(udp)) });
    c.form(&NAMES);
    talk(&mut c, SECOND * 5);
    for (s, l) in case.smaller.iter().flat_map(|s| case.larger.iter().map(move |l| (s, l))) {
        if case.cut != Cut::ToSmaller {
            c.cut(s, l);
        }
        if case.cut != Cut::FromSmaller {
            c.cut(l, s);
        }
    }
    talk(&mut c, SECOND * 8);
    let dies = match case.death {
        Death::Nobody => None,
        Death::OfSmaller => case.smaller.last(),
        Death::OfLarger => case.larger.first(),
    };
    if let Some(name) = dies {
        c.crash(name);
    }
    talk(&mut c, SECOND * 12);
    let yes = |part: &[&str]| part.iter().any(|n| takes_for_primary(&c, n));
    let primary = match (yes(&case.smaller), yes(&case.larger)) {
        (true, true) => "one view",
        (true, false) => "smaller",
        (false, true) => "larger",
        (false, false) => "none",
    };
    c.note(EventKind::Phase(Phase::Healed));
    c.heal();
    let began = c.now();
    let live: Vec<&str> = NAMES.into_iter().filter(|n| dies.is_none_or(|d| d != n)).collect();
    let mut found = Vec::new();
    if !c.run_until(SECOND * 60, |c| one_view(c, &live)) {
        found.push("no common view within a minute".to_owned());
    }
    let healed = c.now().since(began);
    // Late suspicions of the time before may still change it.
    c.run_for(SECOND * 15);
    if !one_view(&c, &live) {
        found.push("the common view did not last".to_owned());
    }
    c.note(EventKind::Phase(Phase::Converged));
    talk(&mut c, SECOND * 2);
    c.run_for(SECOND * 5);
    c.note(EventKind::Phase(Phase::AtRest));
    c.sample();
    if healed > HEALS_WITHIN {
        found.push(format!("healed after {healed:?}"));
    }
    let views = c.history().facts.iter().filter(|f| matches!(f.what, EventKind::View(_))).count();
    found.extend(oracle::check_all(c.history(), &conditions()).iter().map(ToString::to_string));
    Row { primary, views, healed, found }
}

/// Only every so manieth case is run, each kind in its turn, unless the whole table is wanted.
fn every() -> usize {
    let whole = ["RGROUPS_WRITE_TABLE", "RGROUPS_WHOLE_MATRIX"];
    if whole.iter().any(|v| std::env::var_os(v).is_some()) { 1 } else { 11 }
}

/// The table of one transport, and what was wrong.
fn matrix(udp: bool) -> (String, Vec<String>) {
    let (mut table, mut wrong) = (String::new(), Vec::new());
    let transport = if udp { "UDP" } else { "TCP" };
    let _ =
        writeln!(table, "| {transport}: split | cut | dies | primary | views | one view after |");
    let _ = writeln!(table, "|---|---|---|---|---|---|");
    for (i, case) in cases().iter().enumerate().step_by(every()) {
        let row = run(case, udp, 100 + i as u64);
        let dies = match case.death {
            Death::Nobody => "nobody",
            Death::OfSmaller => "one of the smaller",
            Death::OfLarger => "one of the larger",
        };
        let split = format!("{} / {}", case.smaller.join(""), case.larger.join(""));
        let (cut, primary, views) = (case.cut.words(), row.primary, row.views);
        let seconds = row.healed.as_secs_f64();
        let line = format!("| {split} | {cut} | {dies} | {primary} | {views} | {seconds:.1} s |");
        wrong.extend(row.found.iter().map(|f| format!("{transport} {line} {f}")));
        let _ = writeln!(table, "{line}");
    }
    (table, wrong)
}

#[test]
fn every_split_of_five_members_heals_with_one_primary_view_at_most() {
    let (udp, mut wrong) = matrix(true);
    let (tcp, more) = matrix(false);
    wrong.extend(more);
    println!("{udp}\n{tcp}");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    if std::env::var_os("RGROUPS_WRITE_TABLE").is_some() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/partition-matrix.md");
        let text = format!("{INTRODUCTION}\n{udp}\n{tcp}");
        std::fs::write(path, text).expect("docs is writable");
    }
}

const INTRODUCTION: &str = "# Every split of five members

Written by `RGROUPS_WRITE_TABLE=1 cargo test --release -p rgroups-sim --test cluster partition_matrix::`, in the \
simulator. Five
members of the preset (failure detection after 5 s, PRIMARY with `keep_majority`) multicast all the time; \
they are split
for 20 s, a member dies after 8 s of them, the network heals. *primary* is the part that was primary at the end \
of the split,
*views* counts the views of all members, the last column is the time from the healing to one view at all of \
them. The
same test (in CI on every eleventh line) fails if that takes longer than 15 s, if two views are primary at a time, or if an oracle \
finds anything.
";

#[test]
fn there_are_fifteen_splits() {
    let cases = cases();
    let whole = cases.iter().filter(|c| c.cut == Cut::Both && c.death == Death::Nobody);
    assert_eq!(whole.count(), 15);
}
