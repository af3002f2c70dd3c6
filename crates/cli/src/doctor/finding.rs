//! The findings of `doctor`: one line each, with a remedy where there is one.

use crate::output;
use serde_json::{Value, json};

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The check passed.
    Ok,
    /// A potential problem.
    Warn,
    /// The check failed.
    Fail,
    /// The check could not be run, so its result is unknown.
    Skip,
    /// Additional information.
    Note,
    /// A member or cluster that was detected.
    Seen,
}

impl Kind {
    fn label(self) -> &'static str {
        match self {
            Kind::Ok => "ok",
            Kind::Warn => "warn",
            Kind::Fail => "FAIL",
            Kind::Skip => "skip",
            Kind::Note => "note",
            Kind::Seen => "seen",
        }
    }
}

/// The result of one check.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) kind: Kind,
    topic: &'static str,
    pub(crate) text: String,
    remedy: Option<String>,
    /// The code of the equivalent JGroups log message, such as `JGRP000010`.
    jgrp: Option<&'static str>,
}

impl Finding {
    /// Creates a finding. The caller must escape any part of `text` that came from a peer.
    pub(crate) fn new(kind: Kind, topic: &'static str, text: impl Into<String>) -> Self {
        Self { kind, topic, text: text.into(), remedy: None, jgrp: None }
    }

    /// Adds a remedy.
    pub(crate) fn remedy(mut self, remedy: impl Into<String>) -> Self {
        self.remedy = Some(remedy.into());
        self
    }

    /// Adds the code of the equivalent JGroups log message.
    pub(crate) fn jgrp(mut self, number: &'static str) -> Self {
        self.jgrp = Some(number);
        self
    }

    /// Formats the finding, with the remedy on a second line.
    pub(crate) fn lines(&self) -> String {
        let jgrp = self.jgrp.map(|n| format!("   [{n}]")).unwrap_or_default();
        let mut lines = format!(" {:<5} {:<12} {}{jgrp}", self.kind.label(), self.topic, self.text);
        if let Some(remedy) = &self.remedy {
            lines += &format!("\n       -> {remedy}");
        }
        lines
    }

    fn json(&self) -> Value {
        json!({
            "kind": self.kind.label().to_lowercase(), "topic": self.topic, "text": self.text,
            "remedy": self.remedy, "jgrp": self.jgrp,
        })
    }
}

/// Collects findings. In text mode, each is printed as it is added.
#[derive(Debug)]
pub(crate) struct Findings {
    json: bool,
    all: Vec<Finding>,
}

impl Findings {
    pub(crate) fn new(json: bool) -> Self {
        Self { json, all: Vec::new() }
    }

    pub(crate) fn add(&mut self, f: Finding) {
        if !self.json {
            output::line(&f.lines());
        }
        self.all.push(f);
    }

    pub(crate) fn extend(&mut self, findings: impl IntoIterator<Item = Finding>) {
        findings.into_iter().for_each(|f| self.add(f));
    }

    fn count(&self, kind: Kind) -> usize {
        self.all.iter().filter(|f| f.kind == kind).count()
    }

    /// Returns a summary such as `2 failures, 1 warning, 1 not tested`.
    pub(crate) fn verdict(&self) -> String {
        let plural = |n: usize, noun: &str| format!("{n} {noun}{}", if n == 1 { "" } else { "s" });
        let (failures, warnings) = (self.count(Kind::Fail), self.count(Kind::Warn));
        let skipped = self.count(Kind::Skip);
        format!(
            "{}, {}, {skipped} not tested",
            plural(failures, "failure"),
            plural(warnings, "warning")
        )
    }

    /// Prints the summary, or all findings as JSON. Returns whether any check failed.
    pub(crate) fn finish(&self) -> bool {
        let failures = self.count(Kind::Fail);
        if self.json {
            let lines: Vec<Value> = self.all.iter().map(Finding::json).collect();
            let o = json!({
                "schema": 1, "type": "doctor", "lines": lines,
                "failures": failures, "warnings": self.count(Kind::Warn),
                "skipped": self.count(Kind::Skip),
            });
            output::line(&o.to_string());
        } else {
            output::line(&self.verdict());
        }
        failures > 0
    }

    /// Returns all findings as text, for a bug report.
    pub(crate) fn text(&self) -> String {
        let lines: Vec<String> = self.all.iter().map(Finding::lines).collect();
        lines.join("\n")
    }
}
