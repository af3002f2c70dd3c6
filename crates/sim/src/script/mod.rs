//! Scenario scripts: text files of commands and their expected transcript.
//!
//! ```text
//! start A B C
//! run 5s
//!     A: view [A|0] (1) [A]
//!     …
//! cut A B | C
//! run 20s
//!     A: suspects C
//!     …
//! heal
//! expect views equal within 60s
//! ```
//!
//! The oracles also check every scenario. [`Script::run`] describes the language.
//!
//! The indented lines are the transcript expected after a command. A script may configure any
//! limits, so the byte limits passed to the oracles are too large to be reached.

mod expect;
mod parse;
mod report;

pub(crate) use parse::Words;

use crate::cluster::{Cluster, Consumption, Outgoing, Settings, transport_addresses};
use crate::filter::{Action, Pattern, Rule};
use crate::network::Link;
use crate::oracle;
use crate::oracle::Conditions;
use parse::{ConsumeMode, Line, NodeVerb, RuleLine, SendLine};
use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::frag::Frag2Config;
use rgroups_core::types::attributes::{AttrValue, ByteSize};
use rgroups_core::types::send::AckOptions;
use rgroups_core::{Duration, SyncLevel};
use std::fmt;
use std::path::Path;

/// A loaded scenario.
#[derive(Clone, Debug)]
pub struct Script {
    lines: Vec<SourceLine>,
}

/// A source line and the expected transcript below it.
#[derive(Clone, Debug)]
struct SourceLine {
    number: usize,
    text: String,
    expected: Vec<String>,
}

/// A scenario failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The one-based line number.
    pub line: usize,
    /// A description of the failure.
    pub text: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.text)
    }
}

/// The result of running a scenario.
#[derive(Clone, Debug)]
pub struct RunResult {
    /// The failures, in order. Empty if the scenario passed.
    pub failures: Vec<Failure>,
    /// The source text with the expected transcripts replaced by the actual ones.
    pub rewritten: String,
    /// The full transcript, with timestamps.
    pub transcript: Vec<String>,
}

/// Runs the scenario in a file. With `rewrite`, replaces the file's expected transcripts with the
/// actual ones, and keeps its commands, comments and expectations.
pub fn run_file(path: &Path, rewrite: bool) -> std::io::Result<RunResult> {
    let text = std::fs::read_to_string(path)?;
    let ran = Script::read(&text).run();
    if rewrite && ran.rewritten != text {
        std::fs::write(path, &ran.rewritten)?;
    }
    Ok(ran)
}

impl Script {
    /// Splits a script into commands and expected transcripts. [`Script::run`] reports syntax
    /// errors.
    #[must_use]
    pub fn read(text: &str) -> Script {
        let mut lines: Vec<SourceLine> = Vec::new();
        for (i, line) in text.lines().enumerate() {
            let indented = line.starts_with(char::is_whitespace) && !line.trim().is_empty();
            match lines.last_mut() {
                Some(above) if indented => above.expected.push(line.trim().to_owned()),
                _ => {
                    let text = line.trim_end().to_owned();
                    lines.push(SourceLine { number: i + 1, text, expected: Vec::new() });
                }
            }
        }
        Script { lines }
    }

    /// Runs the scenario.
    ///
    #[doc = include_str!("language.md")]
    #[must_use]
    pub fn run(&self) -> RunResult {
        let mut runner = ScenarioRunner::new();
        let mut failures = Vec::new();
        let mut rewritten = String::new();
        for source in &self.lines {
            let mut fail = |text: String| failures.push(Failure { line: source.number, text });
            rewritten += &source.text;
            rewritten.push('\n');
            let command = source.text.split('#').next().unwrap_or_default().trim();
            if command.is_empty() {
                continue;
            }
            let before = runner.entries();
            if let Err(why) = parse::parse(command).and_then(|line| runner.perform(line)) {
                fail(why);
            }
            let shown = runner.report(before);
            for line in &shown {
                rewritten += &format!("    {line}\n");
            }
            if shown != source.expected {
                fail(difference(&source.expected, &shown));
            }
        }
        let end = self.lines.last().map_or(0, |l| l.number);
        failures
            .extend(runner.check_invariants().into_iter().map(|text| Failure { line: end, text }));
        let transcript = runner.cluster.as_ref().map(|c| c.transcript().lines().to_vec());
        RunResult { failures, rewritten, transcript: transcript.unwrap_or_default() }
    }
}

fn difference(expected: &[String], shown: &[String]) -> String {
    let at = expected.iter().zip(shown).take_while(|(a, b)| a == b).count();
    match (expected.get(at), shown.get(at)) {
        (Some(a), Some(b)) => format!("expected transcript line {a:?}, found {b:?}"),
        (Some(a), None) => format!("expected transcript line {a:?}, found no more lines"),
        (None, Some(b)) => format!("unexpected transcript line {b:?}"),
        (None, None) => "transcripts differ".to_owned(),
    }
}

/// A running scenario: its settings, and the cluster once it has been created.
struct ScenarioRunner {
    stack: String,
    seed: u64,
    /// The settings from `set` commands, as protocol, attribute and value.
    attributes: Vec<(String, String, String)>,
    link: Link,
    cluster: Option<Cluster>,
}

/// Number of initial hosts of a TCP stack.
const INITIAL_HOSTS: usize = 8;

/// A byte limit that no script reaches, and that the oracles can multiply by the number of members
/// without an overflow.
const UNREACHABLE_BYTES: u64 = 1 << 40;

impl ScenarioRunner {
    fn new() -> Self {
        let (attributes, link) = (Vec::new(), Link::lan());
        Self { stack: "udp".into(), seed: 1, attributes, link, cluster: None }
    }

    /// Returns the number of events recorded so far.
    fn entries(&self) -> usize {
        self.cluster.as_ref().map_or(0, |c| c.history().entries.len())
    }

    fn report(&self, from: usize) -> Vec<String> {
        self.cluster.as_ref().map_or_else(Vec::new, |c| report::report(c.history(), from))
    }

    fn perform(&mut self, line: Line) -> Result<(), String> {
        match line {
            Line::Stack(name) => self.stack = name,
            Line::Seed(seed) => self.seed = seed,
            Line::Set { protocol, attribute, value } => {
                self.attributes.push((protocol, attribute, value));
            }
            Line::Link(changes) => {
                self.link = parse::change_link(self.link, &changes)?;
                if let Some(c) = &mut self.cluster {
                    c.set_links(self.link);
                }
            }
            line => {
                if self.cluster.is_none() {
                    self.cluster = Some(self.build()?);
                }
                let Some(cluster) = &mut self.cluster else { return Ok(()) };
                act(cluster, line)?;
            }
        }
        Ok(())
    }

    fn build(&self) -> Result<Cluster, String> {
        let mut plan = match self.stack.as_str() {
            "udp" => StackPlan::udp(),
            "tcp" => StackPlan::tcp(transport_addresses(INITIAL_HOSTS)),
            "mping" => StackPlan::tcp_mping(),
            "udp-new" => StackPlan::udp_new(),
            "tcp-new" => StackPlan::tcp_new(transport_addresses(INITIAL_HOSTS)),
            "inproc" => StackPlan::in_process(),
            other => return Err(format!("unknown protocol stack {other:?}")),
        };
        for (protocol, attribute, value) in &self.attributes {
            plan.set(protocol, attribute, value).map_err(|e| e.to_string())?;
        }
        let problems = plan.validate();
        if let Some(p) = problems.iter().find(|p| !p.is_warning()) {
            return Err(p.to_string());
        }
        Ok(Cluster::new(Settings { link: self.link, ..Settings::new(self.seed, plan) }))
    }

    fn frag_size(&self) -> u64 {
        let set = self.attributes.iter().rev().find(|(p, a, _)| p == "FRAG2" && a == "frag_size");
        set.and_then(|(_, _, v)| ByteSize::parse(v)).unwrap_or(Frag2Config::default().frag_size).0
    }

    fn check_invariants(&self) -> Vec<String> {
        let Some(c) = &self.cluster else { return Vec::new() };
        let conditions = Conditions {
            max_credits: UNREACHABLE_BYTES,
            stable_max_bytes: UNREACHABLE_BYTES,
            largest_message: 1 << 24,
            frag_size: self.frag_size(),
            members: c.names().count() as u64,
            loss: self.link.loss,
            duplication: self.link.duplication > 0.0,
            path_fragments: self.link.datagram_size().is_some(),
            flow_control: true,
            // The oracles check no time bounds, because a script may configure arbitrary protocol
            // timeouts. A script states its own time bounds with `expect`.
            bounds: None,
            ..Conditions::default()
        };
        oracle::check_all(c.history(), &conditions).iter().map(ToString::to_string).collect()
    }
}

fn act(c: &mut Cluster, line: Line) -> Result<(), String> {
    match line {
        Line::Nodes(verb, names) => names.iter().for_each(|n| act_on(c, verb, n)),
        Line::Slow(name, by) => c.slow(&name, by),
        Line::Drift(name, ppm) => c.drift(&name, ppm),
        Line::RandomBytes(name, times) => c.garbage(&name, times),
        Line::Consume(name, mode) => {
            let consumption = match mode {
                ConsumeMode::On => Consumption::Unlimited,
                ConsumeMode::Off => Consumption::Stopped,
                ConsumeMode::Rate(rate) => Consumption::Rate(rate),
            };
            c.consumption(&name, consumption);
        }
        Line::Partition(groups) => {
            let names: Vec<Vec<&str>> =
                groups.iter().map(|g| g.iter().map(String::as_str).collect()).collect();
            c.partition(&names.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
        Line::BlockLink(from, to) => c.block_link(&from, &to),
        Line::Heal => c.heal(),
        Line::Rule(r) => c.add_rule(rule(c, r)?),
        Line::ClearRules => c.clear_rules(),
        Line::Send(s) => send(c, &s)?,
        Line::Run(how_long) => c.run_for(how_long),
        Line::Expect(e) => return e.check(c),
        Line::Stack(_) | Line::Seed(_) | Line::Set { .. } | Line::Link(_) => {}
    }
    Ok(())
}

fn act_on(c: &mut Cluster, verb: NodeVerb, name: &str) {
    match verb {
        NodeVerb::Start => c.start(name),
        NodeVerb::Leave => c.leave(name),
        NodeVerb::Crash => c.crash(name),
        NodeVerb::PowerOff => c.power_off(name),
        NodeVerb::Restart => c.restart(name),
        NodeVerb::Freeze => c.freeze(name),
        NodeVerb::Resume => c.resume(name),
        NodeVerb::Reset => c.reset_connections(name),
    }
}

fn rule(c: &Cluster, r: RuleLine) -> Result<Rule, String> {
    let host = |name: Option<String>| match name {
        None => Ok(None),
        Some(n) => c
            .host(&n)
            .map(Some)
            .ok_or_else(|| format!("cannot add filter rule: node {n:?} was never started")),
    };
    let pattern = Pattern {
        from: host(r.from)?,
        to: host(r.to)?,
        protocol: r.protocol,
        kind: r.kind,
        seqno: r.seqno,
    };
    let action = r.delay.map_or(Action::Drop, Action::Delay);
    Ok(Rule::new(pattern, action, r.times))
}

fn send(c: &mut Cluster, s: &SendLine) -> Result<(), String> {
    let message = Outgoing {
        oob: s.oob,
        unreliable: false,
        try_only: s.try_only,
        loopback: s.loopback,
        within: s.within,
        sync: s.rsvp.then(|| AckOptions {
            level: SyncLevel::OnDeliver,
            timeout: Some(s.within.unwrap_or(Duration::from_secs(10))),
            to: None,
        }),
        ..Outgoing::new(s.to.as_deref(), s.size)
    };
    for _ in 0..s.count {
        if c.send(&s.from, &message).is_none() {
            return Err("cannot send: the sender or receiver is not running".into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_splits_into_commands_and_transcripts() {
        let script = Script::read("# title\n\nstart A\n    A: view\nrun 1s\n");
        assert_eq!(script.lines.len(), 4);
        assert_eq!(script.lines[2].expected, ["A: view"]);
        assert_eq!(script.lines[3].number, 5);
    }

    #[test]
    fn script_error_reports_its_line() {
        let ran = Script::read("seed 1\ndance A\n").run();
        assert_eq!(ran.failures[0].to_string(), "line 2: unknown command \"dance\"");
    }

    #[test]
    fn comments_and_empty_lines_survive_a_rewrite() {
        let text = "# a comment\n\nseed 3 # why not\n";
        assert_eq!(Script::read(text).run().rewritten, text);
    }
}
