//! The result of a transfer, as text and as JSON.

use super::recipients::Status;
use super::tracker::MemberReport;
use crate::failure::Failure;
use crate::output;
use crate::totals::Totals;
use serde_json::{Value, json};
use std::time::Duration;

/// The totals of a transfer and the status of each recipient.
pub(super) struct Summary {
    pub(super) totals: Totals,
    pub(super) elapsed: Duration,
    pub(super) members: Vec<MemberReport>,
    /// Whether acknowledgements were awaited. If not, `members` is empty.
    pub(super) awaited: bool,
    /// Whether the messages went to one member, which must then be a receiver.
    pub(super) unicast: bool,
    /// Whether a message that was sent without acknowledgement had a subscriber.
    pub(super) has_known_subscriber: bool,
    /// Whether the transfer succeeds although it reaches no member.
    pub(super) allow_no_receivers: bool,
    pub(super) confirm_timeout: Duration,
}

impl Summary {
    /// Returns the exit code of the command. `is_drained` is whether the leave confirmed the
    /// delivery of all accepted messages, which matters only if no acknowledgement was awaited.
    pub(super) fn exit_code(&self, is_drained: bool) -> u8 {
        if !self.is_success() {
            return 5;
        }
        if self.reached_nobody() && !self.allow_no_receivers {
            return 4;
        }
        let may_be_lost = !self.awaited && !is_drained;
        u8::from(may_be_lost)
    }

    /// Returns whether every addressed member has the data.
    fn is_success(&self) -> bool {
        !self.members.iter().any(|m| self.is_failure(m.status))
    }

    /// Prints the summary to standard output and a line per problem to standard error.
    pub(super) fn print(&self, json: bool) {
        self.problems().for_each(|line| anstream::eprintln!("{line}"));
        if self.reached_nobody() {
            let text = "no member is subscribed, so the messages were discarded";
            if self.allow_no_receivers {
                output::warning(text);
            } else {
                let hint = "wait for the receivers with --members, or pass --allow-no-receivers";
                Failure::join(text).hint(hint).report(false);
            }
        }
        if json {
            output::object("summary", self.to_json());
        } else {
            output::line(&self.to_text());
        }
    }

    /// Returns whether messages were sent to all members, and none of them is a receiver.
    fn reached_nobody(&self) -> bool {
        self.totals.messages > 0 && !self.unicast && !self.has_subscriber()
    }

    fn has_subscriber(&self) -> bool {
        self.has_known_subscriber || self.members.iter().any(|m| m.status != Status::NotSubscribed)
    }

    fn confirmed(&self) -> usize {
        self.members.iter().filter(|m| m.status == Status::Confirmed).count()
    }

    fn is_failure(&self, status: Status) -> bool {
        match status {
            Status::Confirmed | Status::JoinedLate => false,
            Status::NotSubscribed => self.unicast,
            Status::Left | Status::Failed | Status::TimedOut => true,
        }
    }

    fn problems(&self) -> impl Iterator<Item = String> {
        self.members.iter().filter_map(|member| {
            let name = format!("{} ({})", output::escaped(&member.name), member.address);
            Some(match member.status {
                Status::Confirmed => return None,
                Status::NotSubscribed if !self.unicast => return None,
                Status::NotSubscribed => format!("error: {name} is not subscribed"),
                Status::JoinedLate => {
                    format!("warning: {name} joined during the transfer and missed its start")
                }
                Status::Left => {
                    format!("error: {name} left or was excluded before confirming all messages")
                }
                Status::Failed => format!("error: {name} did not process all messages"),
                Status::TimedOut => {
                    format!("error: not confirmed within {:?} by {name}", self.confirm_timeout)
                }
            })
        })
    }

    fn to_json(&self) -> Value {
        let member = |m: &MemberReport| {
            let status = match m.status {
                Status::Confirmed => "confirmed",
                Status::JoinedLate => "joined_late",
                Status::NotSubscribed => "not_subscribed",
                Status::Left => "left",
                Status::Failed => "failed",
                Status::TimedOut => "timed_out",
            };
            json!({"name": m.name, "address": m.address.to_string(), "status": status})
        };
        json!({
            "messages": self.totals.messages,
            "bytes": self.totals.bytes,
            "sha256": self.totals.sha256(),
            "confirmed": self.awaited && self.is_success() && !self.reached_nobody(),
            "others": self.confirmed(),
            "recipients": self.members.iter().map(member).collect::<Vec<_>>(),
            "seconds": self.elapsed.as_secs_f64(),
            "peak_memory": output::peak_memory(),
        })
    }

    fn to_text(&self) -> String {
        let confirmed = self.confirmed();
        let result = if !self.awaited {
            "no acknowledgement requested".to_owned()
        } else if !self.is_success() {
            let failed = self.members.iter().filter(|m| self.is_failure(m.status));
            let names: Vec<String> = failed.map(|m| output::escaped(&m.name)).collect();
            format!("not confirmed by {}", names.join(", "))
        } else if self.members.is_empty() {
            "no other member in the group".to_owned()
        } else if !self.has_subscriber() {
            "no member is subscribed".to_owned()
        } else if confirmed < self.members.len() {
            format!("confirmed by {confirmed} of {} other members", self.members.len())
        } else if confirmed == 1 {
            "confirmed by the other member".to_owned()
        } else {
            format!("confirmed by all {confirmed} others")
        };
        let Totals { messages, bytes, .. } = self.totals;
        format!(
            "sent {messages} {}, {bytes} bytes in {:.2} s, {result}; sha256 {}",
            if messages == 1 { "message" } else { "messages" },
            self.elapsed.as_secs_f64(),
            self.totals.sha256()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rgroups::Address;

    fn summary(statuses: &[Status]) -> Summary {
        let member = |(status, name): (&Status, char)| MemberReport {
            address: Address::from_bits(1),
            name: name.into(),
            status: *status,
        };
        let mut totals = Totals::default();
        totals.add(b"message");
        Summary {
            totals,
            elapsed: Duration::ZERO,
            members: statuses.iter().zip('B'..).map(member).collect(),
            awaited: true,
            unicast: false,
            has_known_subscriber: false,
            allow_no_receivers: false,
            confirm_timeout: Duration::ZERO,
        }
    }

    fn text(statuses: &[Status]) -> String {
        summary(statuses).to_text()
    }

    #[test]
    fn undrained_leave_fails_only_an_unacknowledged_transfer() {
        assert_eq!(summary(&[Status::Confirmed]).exit_code(false), 0);
        assert_eq!(summary(&[Status::Left]).exit_code(true), 5);
        let unacknowledged = Summary { awaited: false, has_known_subscriber: true, ..summary(&[]) };
        assert_eq!([unacknowledged.exit_code(true), unacknowledged.exit_code(false)], [0, 1]);
    }

    #[test]
    fn unconfirmed_send_is_not_reported_as_confirmed() {
        assert!(!text(&[]).contains("confirmed"));
        assert!(text(&[Status::Confirmed, Status::Left]).contains("not confirmed by C;"));
        assert!(text(&[Status::Confirmed, Status::JoinedLate]).contains("by 1 of 2 other"));
        assert!(text(&[Status::NotSubscribed]).contains("no member is subscribed"));
        assert!(text(&[Status::Confirmed; 2]).contains("confirmed by all 2 others"));
    }
}
