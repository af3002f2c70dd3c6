//! Rate-limited warnings about [foreign traffic](rgroups_core::types::foreign_traffic), grouped by
//! cause.
//!
//! The first occurrence of a cause is logged immediately, or after a grace period if it is normal
//! during a view change. Later occurrences are counted and logged once a minute ("317 similar in
//! the last minute").

use crate::driver::diagnostics::report::escaped;
use crate::types::codes;
use bytes::Bytes;
use rgroups_core::Rejection;
use rgroups_core::types::foreign_traffic::{ForeignTraffic, ForeignTrafficLog};
use rgroups_core::wire::{Context, ProtId, Version};
use rgroups_core::{Time, Uuid, VecMap};
use std::time::Duration;

/// Minimum interval between two warnings for the same cause.
const PERIOD: Duration = Duration::from_secs(60);
/// After this long without a warning, the next occurrence is treated as the first.
const RESET_AFTER: Duration = Duration::from_secs(600);
/// Time for which a condition that is normal during a view change must persist before it is logged.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The rate-limiting state of each cause. Its size is bounded by that of the [`ForeignTrafficLog`].
#[derive(Debug, Default)]
pub(in crate::driver) struct Warnings {
    trackers: VecMap<Cause, Tracker>,
    /// The wire format of this member.
    wire: Context,
}

/// The cause of a warning.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Version(Version),
    Cluster(Bytes),
    NonMember(Uuid),
    UnknownAddress(Uuid),
    Undecodable,
    AbsentProtocol(ProtId),
    IncompatibleGroup(String),
    Rejected(Rejection),
}

/// The rate-limiting state of one cause.
#[derive(Clone, Copy, Debug)]
struct Tracker {
    /// The number of occurrences at the last check.
    seen: u64,
    /// The number of occurrences that have not been logged.
    suppressed: u64,
    state: State,
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// Not logged unless the condition persists.
    Pending { since: Time },
    /// Last logged at this time.
    Logged { at: Time },
}

/// A warning to log.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::driver) struct Warning {
    pub(in crate::driver) code: &'static str,
    pub(in crate::driver) jgrp: Option<&'static str>,
    pub(in crate::driver) text: String,
}

impl Warnings {
    pub(in crate::driver) fn new(wire: Context) -> Self {
        Self { wire, ..Self::default() }
    }

    /// Returns the warnings that are due. `name` returns a member's name, escaped for display.
    pub(in crate::driver) fn lines(
        &mut self,
        now: Time,
        log: &ForeignTrafficLog,
        name: impl Fn(Uuid) -> String,
    ) -> Vec<Warning> {
        let mut lines = Vec::new();
        // Packets of compatible versions are processed normally and need no warning.
        let wire = self.wire;
        for (v, traffic) in log.versions.iter().filter(|(v, _)| !wire.accepts(**v)) {
            lines.extend(self.update(now, Cause::Version(*v), traffic, &name));
        }
        for (cluster, traffic) in &log.clusters {
            lines.extend(self.update(now, Cause::Cluster(cluster.clone()), traffic, &name));
        }
        for (member, traffic) in &log.non_member_senders {
            lines.extend(self.update(now, Cause::NonMember(*member), traffic, &name));
        }
        for (member, traffic) in &log.unresolved {
            lines.extend(self.update(now, Cause::UnknownAddress(*member), traffic, &name));
        }
        for (id, traffic) in &log.absent_protocols {
            lines.extend(self.update(now, Cause::AbsentProtocol(*id), traffic, &name));
        }
        for (text, traffic) in &log.incompatible_groups {
            lines.extend(self.update(now, Cause::IncompatibleGroup(text.clone()), traffic, &name));
        }
        // Networks duplicate datagrams, a group key arrives a moment after its first use, and health
        // probes and port scanners connect to every listener.
        let is_normal = |why: &Rejection| {
            matches!(
                why,
                Rejection::Replayed | Rejection::GroupKeyMissing | Rejection::UnknownProtocol
            )
        };
        for (why, (detail, traffic)) in log.rejected.iter().filter(|(why, _)| !is_normal(why)) {
            let warning = self.update(now, Cause::Rejected(*why), traffic, &name);
            lines.extend(warning.map(|w| Warning { text: format!("{}: {detail}", w.text), ..w }));
        }
        if let Some((_, traffic)) = &log.garbage {
            lines.extend(self.update(now, Cause::Undecodable, traffic, &name));
        }
        lines
    }

    fn update(
        &mut self,
        now: Time,
        cause: Cause,
        traffic: &ForeignTraffic,
        name: impl Fn(Uuid) -> String,
    ) -> Option<Warning> {
        let pending = State::Pending { since: now };
        let tracker = self.trackers.entry(cause.clone()).or_insert(Tracker {
            seen: 0,
            suppressed: 0,
            state: pending,
        });
        let new = traffic.times - tracker.seen;
        tracker.seen = traffic.times;
        // The grace period starts with the first occurrence.
        if matches!(tracker.state, State::Pending { .. }) && tracker.suppressed == 0 {
            tracker.state = pending;
        }
        // After a long silence, start over.
        if let State::Logged { at } = tracker.state
            && tracker.suppressed == 0
            && new > 0
            && now.since(at) >= RESET_AFTER
        {
            tracker.state = pending;
        }
        tracker.suppressed += new;
        let text = match tracker.state {
            State::Pending { since } if new > 0 && now.since(since) >= grace_period(&cause) => {
                message(&cause, traffic, self.wire, name)
            }
            // The condition was transient, so forget it.
            State::Pending { since } if now.since(since) >= PERIOD && new == 0 => {
                *tracker = Tracker { seen: traffic.times, suppressed: 0, state: pending };
                return None;
            }
            State::Logged { at } if tracker.suppressed > 0 && now.since(at) >= PERIOD => {
                let (n, minutes) = (tracker.suppressed, now.since(at).as_secs() / 60);
                let within =
                    if minutes < 2 { "minute".into() } else { format!("{minutes} minutes") };
                format!(
                    "{} ({n} similar in the last {within})",
                    message(&cause, traffic, self.wire, name)
                )
            }
            State::Pending { .. } | State::Logged { .. } => return None,
        };
        *tracker = Tracker { seen: traffic.times, suppressed: 0, state: State::Logged { at: now } };
        // Occurrences that arrived together with the logged one count towards the next warning.
        if new > 1 {
            tracker.suppressed = new - 1;
        }
        let code = code(&cause);
        Some(Warning { code, jgrp: codes::find(code).and_then(|c| c.jgrp), text })
    }
}

fn grace_period(cause: &Cause) -> Duration {
    match cause {
        Cause::NonMember(_) | Cause::UnknownAddress(_) => GRACE_PERIOD,
        // Many members that start at once exceed the share until their handshakes complete.
        Cause::Rejected(Rejection::Throttled) => GRACE_PERIOD,
        Cause::Version(_) | Cause::Cluster(_) | Cause::Undecodable => Duration::ZERO,
        Cause::AbsentProtocol(_) | Cause::IncompatibleGroup(_) => Duration::ZERO,
        Cause::Rejected(_) => Duration::ZERO,
    }
}

fn code(cause: &Cause) -> &'static str {
    match cause {
        Cause::Version(_) => "RG0440",
        Cause::Cluster(_) => "RG0441",
        Cause::NonMember(_) => "RG0420",
        Cause::UnknownAddress(_) => "RG0402",
        Cause::Undecodable => "RG0442",
        Cause::AbsentProtocol(_) => "RG0444",
        Cause::IncompatibleGroup(_) => "RG0313",
        Cause::Rejected(why) => codes::of_rejection(*why),
    }
}

/// Formats the warning for a cause.
fn message(
    cause: &Cause,
    traffic: &ForeignTraffic,
    wire: Context,
    name: impl Fn(Uuid) -> String,
) -> String {
    let from = traffic.from.map_or_else(|| "an unknown peer".to_owned(), |at| at.to_string());
    match cause {
        Cause::Version(v) => {
            format!(
                "dropped a packet from {from}: incompatible version {v} (local: {}); {}",
                wire.version,
                v.remedy()
            )
        }
        Cause::Cluster(c) => {
            format!("dropped a message from {from} for a different cluster, \"{}\"", escaped(c))
        }
        Cause::NonMember(m) => {
            format!("dropped a message from {}: the sender is not in the view", name(*m))
        }
        Cause::UnknownAddress(m) => format!(
            "no physical address known for {}: queueing its messages and querying the group",
            name(*m)
        ),
        Cause::Rejected(Rejection::NonMemberLimit) => {
            format!("closed the connection of non-member {from}")
        }
        Cause::Rejected(Rejection::Throttled) => format!("postponed a connection from {from}"),
        Cause::Rejected(Rejection::SizeLimit) => format!("dropped a message from {from}"),
        Cause::Rejected(_) => format!("rejected traffic from {from}"),
        Cause::Undecodable => format!("dropped undecodable data from {from}"),
        Cause::AbsentProtocol(id) => {
            let protocol = id.name().map_or_else(|| format!("protocol {}", id.0), str::to_owned);
            format!("dropped a message from {from}: this member does not run {protocol}")
        }
        Cause::IncompatibleGroup(text) => format!("not merging with the group of {from}: {text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Version = Version(0x2900);

    fn traffic(times: u64) -> ForeignTraffic {
        let from = Some(([10, 0, 0, 9], 45588).into());
        ForeignTraffic { times, last: Time::ZERO, from }
    }

    fn version(times: u64) -> ForeignTrafficLog {
        ForeignTrafficLog {
            versions: [(OLD, traffic(times))].into(),
            ..ForeignTrafficLog::default()
        }
    }

    fn non_member(times: u64) -> ForeignTrafficLog {
        ForeignTrafficLog {
            non_member_senders: [(Uuid::new(1, 2), traffic(times))].into(),
            ..ForeignTrafficLog::default()
        }
    }

    #[test]
    fn unknown_address_warns_after_grace_period() {
        let nowhere = |times| ForeignTrafficLog {
            unresolved: [(Uuid::new(1, 2), traffic(times))].into(),
            ..ForeignTrafficLog::default()
        };
        let mut c = Warnings::default();
        assert_eq!(logged(&mut c, 1, &nowhere(1)), []);
        let lines = logged(&mut c, 7, &nowhere(5));
        assert_eq!((lines[0].code, lines[0].jgrp), ("RG0402", Some("JGRP000032")));
        assert!(lines[0].text.starts_with("no physical address known for B"), "{lines:?}");
    }

    #[test]
    fn stack_differences_are_logged_once_per_period() {
        let log = |times| ForeignTrafficLog {
            absent_protocols: [(ProtId::MFC, traffic(times))].into(),
            incompatible_groups: [("a difference".to_owned(), traffic(times))].into(),
            ..ForeignTrafficLog::default()
        };
        let mut warnings = Warnings::default();
        let lines = logged(&mut warnings, 0, &log(1));
        assert_eq!(lines.iter().map(|l| l.code).collect::<Vec<_>>(), ["RG0444", "RG0313"]);
        assert!(
            lines[0].text.ends_with("does not run MFC") && lines[1].text.ends_with("a difference")
        );
        assert_eq!(logged(&mut warnings, 30, &log(2)), []);
    }

    fn logged(c: &mut Warnings, seconds: u64, s: &ForeignTrafficLog) -> Vec<Warning> {
        c.lines(Time(seconds * 1_000_000_000), s, |_| "B".to_owned())
    }

    #[test]
    fn repeated_warnings_are_logged_once_a_minute() {
        let mut c = Warnings::default();
        let first = logged(&mut c, 1, &version(1));
        assert_eq!((first[0].code, first[0].jgrp), ("RG0440", Some("JGRP000010")));
        let text = "dropped a packet from 10.0.0.9:45588: incompatible version 5.4.0 (local: 5.5.6); \
             set the transport's wire_version to 5.4.0";
        assert_eq!(first[0].text, text);
        assert_eq!(logged(&mut c, 2, &version(301)), []);
        assert_eq!(logged(&mut c, 60, &version(318)), []);
        let again = logged(&mut c, 61, &version(318));
        assert!(again[0].text.ends_with("(317 similar in the last minute)"), "{again:?}");
        assert_eq!(logged(&mut c, 122, &version(318)), [], "no new occurrences");
    }

    #[test]
    fn initial_burst_counts_towards_next_warning() {
        let mut c = Warnings::default();
        assert_eq!(logged(&mut c, 1, &version(100)).len(), 1);
        let again = logged(&mut c, 61, &version(100));
        assert!(again[0].text.ends_with("(99 similar in the last minute)"), "{again:?}");
    }

    #[test]
    fn non_member_traffic_warns_only_if_persistent() {
        let mut c = Warnings::default();
        assert_eq!(logged(&mut c, 1, &non_member(3)), []);
        assert_eq!(logged(&mut c, 3, &non_member(6)), []);
        let lasting = logged(&mut c, 7, &non_member(7));
        assert_eq!((lasting.len(), lasting[0].code), (1, "RG0420"));
        assert!(lasting[0].text.contains("a message from B"), "{lasting:?}");
    }

    #[test]
    fn postponed_connections_warn_only_if_persistent() {
        let postponed = |times| ForeignTrafficLog {
            rejected: [(Rejection::Throttled, (String::new(), traffic(times)))].into(),
            ..ForeignTrafficLog::default()
        };
        let mut c = Warnings::default();
        assert_eq!(logged(&mut c, 1, &postponed(30)), []);
        assert_eq!(logged(&mut c, 7, &postponed(30)), []);
        let lasting = logged(&mut c, 8, &postponed(60));
        assert_eq!((lasting.len(), lasting[0].code), (1, "RG0533"));
    }

    #[test]
    fn compatible_version_does_not_warn() {
        let near = Version(Version::CURRENT.0 - 1);
        let s = ForeignTrafficLog {
            versions: [(near, traffic(9))].into(),
            ..ForeignTrafficLog::default()
        };
        assert_eq!(logged(&mut Warnings::default(), 1, &s), []);
    }

    #[test]
    fn warning_state_resets_after_long_silence() {
        let mut c = Warnings::default();
        assert_eq!(logged(&mut c, 1, &version(1)).len(), 1);
        assert_eq!(logged(&mut c, 700, &version(1)), []);
        let fresh = logged(&mut c, 701, &version(2));
        assert!(!fresh[0].text.contains("similar"), "{fresh:?}");
    }
}
