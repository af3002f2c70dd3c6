//! The printed report of a test run, and the check for unexpected warnings.

use crate::peer::Peer;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Instant;

/// A Markdown report that a test builds as it runs.
pub(crate) struct Report {
    name: String,
    rows: String,
    began: Instant,
    /// The start of the step that the next timed row reports.
    step_began: Instant,
}

impl Report {
    pub(crate) fn new(name: &str) -> Self {
        let now = Instant::now();
        Self { name: name.into(), rows: String::new(), began: now, step_began: now }
    }

    /// Appends a line of text.
    pub(crate) fn line(&mut self, text: &str) {
        self.rows.push_str(text);
        self.rows.push('\n');
    }

    /// Appends a table row with the time elapsed since the previous timed row.
    pub(crate) fn timed(&mut self, step: &str) {
        let seconds = self.step_began.elapsed().as_secs_f64();
        let _ = writeln!(self.rows, "| {step} | {seconds:.1} s |");
        self.step_began = Instant::now();
    }

    /// Prints the report.
    pub(crate) fn print(&self, versions: &[String]) {
        let seconds = self.began.elapsed().as_secs();
        let versions = versions.join("; ");
        println!("# {}\n\n{versions}; {seconds} s\n\n{}", self.name, self.rows);
    }
}

/// Returns the distinct versions that these members reported.
pub(crate) fn versions(peers: &[Peer]) -> Vec<String> {
    let line = |p: &Peer| {
        p.lines()
            .into_iter()
            .find_map(|l| l.strip_prefix("versions ").map(|v| v.replace(" (${codename})", "")))
    };
    let mut all: Vec<String> = peers.iter().filter_map(line).collect();
    all.sort();
    all.dedup();
    all
}

/// Warnings that are expected in these tests: a fragment of the text, and its meaning.
const KNOWN_WARNINGS: [(&str, &str); 16] = [
    ("timed out (after", "a join timed out on a busy machine and was retried"),
    ("is in preview state", "NAKACK4 is a preview feature in JGroups"),
    ("JGRP000015", "a socket buffer is smaller than JGroups requested"),
    ("JGRP000026", "the host has only a loopback address, which is the one the tests bind to"),
    ("dropped duplicate message", "SEQUENCER ordered a message again and dropped the second copy"),
    ("buffer of", "a socket buffer is smaller than rgroups requested"),
    ("JGRP000011", "a message from a non-member"),
    ("JGRP000032", "the physical address of a departed member is unknown"),
    ("JGRP000012", "a packet from another cluster on the same port"),
    ("different cluster", "a packet from another cluster on the same port"),
    ("RG0308", "a partitioned or crashed member is excluded"),
    ("RG0410", "a send waits for a slow receiver"),
    ("RG0437", "the application has stopped reading"),
    ("RG0415", "a crashed sequencer's tail cannot be fetched from JGroups members"),
    ("JGRP000041", "a message to retransmit is no longer in the table"),
    ("no physical address", "the physical address of a departed member is unknown"),
];

/// Messages that JGroups logs when two of its threads, or both ends, close a connection at the same
/// time: a fragment of the line, a fragment of the next line, and the meaning. A Java-only group
/// (`RGROUPS_SOAK_CONTROL=1`) also logs each of them when members leave under load.
const CONCURRENT_CLOSE_MESSAGES: [(&str, &str, &str); 3] = [
    ("failed sending graceful close", "", "a connection was closed by two threads at once"),
    ("failed handling message", STREAM_CLOSED, "a connection was read while it was closed"),
    ("JGRP000030", STREAM_CLOSED, "a message was read while its connection was closed"),
];

/// Java's SEQUENCER logs this error when a member forwards a message to the next sequencer before
/// that sequencer has installed the new view. It is harmless, because the sender retries.
const FORWARDED_EARLY: (&str, &str) =
    ("non-coord; dropping FORWARD", "a message reached the next sequencer before its view did");

/// Java's NAKACK4 logs this warning when an acknowledgement arrives just after the view that removes
/// its sender. It also does so between two Java members.
const LATE_ACK: (&str, &str) = ("JGRP000293", "an acknowledgement from a departed member");

/// Java's GMS logs this warning if the view without it arrives just after the response to its leave request:
/// `Leaver.leave` clears its flag before the member stops accepting views.
const VIEW_AFTER_LEAVE: (&str, &str) =
    ("not member of view", "a leaver received the view that removes it");

/// The Java exception for a read from a stream that was closed concurrently.
const STREAM_CLOSED: &str = "java.io.IOException: Stream closed";

/// Returns whether `lines[index]` is a [`LATE_ACK`] whose sender the logging member has removed.
fn is_late_ack(lines: &[String], index: usize) -> bool {
    let line = &lines[index];
    if !line.contains(LATE_ACK.0) {
        return false;
    }
    let sender = line.split([' ', ',']).skip_while(|word| *word != "from").nth(1);
    // The application prints a view after NAKACK4 has installed it, so the warning can come first.
    let is_view = |line: &&String| line.starts_with("view ");
    let view = lines[index..].iter().find(is_view).or(lines.iter().rfind(is_view));
    match (sender, view) {
        (Some(sender), Some(view)) => !view.split([' ', ',']).any(|member| member == sender),
        _ => false,
    }
}

/// Returns whether `lines[index]` is a [`VIEW_AFTER_LEAVE`] at the very end of a leave.
fn is_view_after_leave(lines: &[String], index: usize) -> bool {
    lines[index].contains(VIEW_AFTER_LEAVE.0) && lines.get(index + 1).is_some_and(|l| l == "left")
}

/// Counts the warnings by kind. Panics on an unexpected error, warning or exception.
pub(crate) fn warnings(peers: &[Peer]) -> BTreeMap<String, u64> {
    let mut kinds = BTreeMap::new();
    for p in peers {
        let (java, lines) = (p.name.starts_with('J'), p.lines());
        for (i, line) in lines.iter().enumerate() {
            let starts = |levels: &[&str]| levels.iter().any(|l| line.trim_start().starts_with(l));
            let error = starts(&["SEVERE", "ERROR"]);
            if !error && !starts(&["WARN"]) {
                let exception = line.contains("Exception") && !line.contains(STREAM_CLOSED);
                assert!(!exception, "{} logged:\n{line}", p.name);
                continue;
            }
            let closing = CONCURRENT_CLOSE_MESSAGES.iter().find(|(text, cause, _)| {
                let next = lines.get(i + 1).map_or("", String::as_str);
                java && line.contains(text) && next.contains(cause)
            });
            let known = KNOWN_WARNINGS.iter().find(|k| !error && line.contains(k.0));
            let known = known.or(Some(&FORWARDED_EARLY).filter(|k| java && line.contains(k.0)));
            let known = known.or(is_late_ack(&lines, i).then_some(&LATE_ACK));
            let known = known.or(is_view_after_leave(&lines, i).then_some(&VIEW_AFTER_LEAVE));
            let kind = closing.map(|k| k.2).or(known.map(|k| k.1)).unwrap_or_else(|| {
                let around = &lines[i.saturating_sub(5)..lines.len().min(i + 20)];
                panic!("{} logged:\n{line}\namong\n{}", p.name, around.join("\n"))
            });
            let side = if java { "Java" } else { "Rust" };
            let level = if error { " (SEVERE)" } else { "" };
            *kinds.entry(format!("{side}: {kind}{level}")).or_default() += 1;
        }
    }
    kinds
}

#[test]
fn only_a_departed_member_may_acknowledge_late() {
    let warning = "WARNING JGRP000293: J2: received ACK(10,001) from J1, but ...";
    let accepts =
        |before: &str, after: &str| is_late_ack(&[before, warning, after].map(String::from), 1);
    assert!(accepts("view 5 J1,J2", "view 6 J2"));
    assert!(accepts("view 6 J2", ""));
    assert!(!accepts("view 5 J1,J2", ""));
    assert!(!accepts("view 4 R1,J1,J2", "view 5 J1,J2"));
}

#[test]
fn only_a_leaver_may_receive_a_view_without_itself() {
    let warning = "WARNING J2: not member of view [J1|89]; discarding it";
    let accepts = |next: &str| is_view_after_leave(&[warning, next].map(String::from), 0);
    assert!(accepts("left"));
    assert!(!accepts("done tally"));
}
