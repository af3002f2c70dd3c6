//! Tracks which members a transfer addresses and how much of it each has confirmed.
//!
//! The outcome of the last confirmation request is not enough: it says nothing about members that
//! were excluded, or excluded and merged back, before that request.

use rgroups::{Address, SyncOutcome};
use std::collections::BTreeMap;

/// A member's response to a confirmation request or probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Response {
    /// The member has consumed this many messages; `None` for a probe, which covers no message.
    Acknowledged(Option<u64>),
    /// It could not process a message.
    Failed,
    /// It is not subscribed.
    NotSubscribed,
}

/// The result of a transfer for one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// It confirmed every message.
    Confirmed,
    /// It joined during the transfer and confirmed every message from then on.
    JoinedLate,
    /// It is not subscribed.
    NotSubscribed,
    /// It left or was excluded before it had confirmed every message.
    Left,
    /// It could not process a message, or stopped receiving.
    Failed,
    /// It is still a member but did not confirm in time.
    TimedOut,
}

/// How a member handles messages, according to its responses so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Role {
    #[default]
    Unknown,
    Receiver,
    NotSubscribed,
    Failed,
}

/// A member's membership history during the transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Presence {
    #[default]
    Member,
    Left,
    /// It is a member again after an exclusion, and may have missed messages in between.
    Returned,
}

#[derive(Debug, Default)]
struct Recipient {
    /// The number of messages sent before it joined; `None` if it was there from the start.
    joined_after: Option<u64>,
    role: Role,
    presence: Presence,
    /// The number of messages covered by its latest acknowledgement.
    confirmed: Option<u64>,
}

/// The members that a transfer addresses.
#[derive(Debug)]
pub(super) struct Recipients {
    members: BTreeMap<Address, Recipient>,
}

impl Recipients {
    /// Starts a transfer to `members`.
    pub(super) fn new(members: impl IntoIterator<Item = Address>) -> Self {
        Self { members: members.into_iter().map(|m| (m, Recipient::default())).collect() }
    }

    /// Adds a member that joined after `sent` messages. Returns `false` if it is already known.
    pub(super) fn add(&mut self, member: Address, sent: u64) -> bool {
        let is_new = !self.members.contains_key(&member);
        if is_new {
            let joiner = Recipient { joined_after: Some(sent), ..Recipient::default() };
            self.members.insert(member, joiner);
        }
        is_new
    }

    /// Addresses the transfer to the current members, and forgets those that have already left.
    pub(super) fn begin(&mut self) {
        self.members.retain(|_, recipient| recipient.presence != Presence::Left);
        for recipient in self.members.values_mut() {
            (recipient.joined_after, recipient.presence) = (None, Presence::Member);
        }
    }

    /// Applies a new view. `separated` lists the members that it merges in from other partitions.
    pub(super) fn view_changed(&mut self, view: &[Address], separated: &[Address]) {
        for (address, recipient) in &mut self.members {
            recipient.presence = match (recipient.presence, view.contains(address)) {
                (Presence::Member | Presence::Left, false) => Presence::Left,
                (Presence::Member, true) if !separated.contains(address) => Presence::Member,
                _ => Presence::Returned,
            };
        }
    }

    /// Records the responses to a request that `covers` this many messages.
    pub(super) fn record_outcome(&mut self, outcome: &SyncOutcome, covers: Option<u64>) {
        for (members, response) in [
            (&outcome.acknowledged, Response::Acknowledged(covers)),
            // A separation shows in the views.
            (&outcome.failed_own, Response::Failed),
            (&outcome.failed_earlier, Response::Failed),
            (&outcome.not_subscribed, Response::NotSubscribed),
        ] {
            members.iter().for_each(|member| self.record_response(*member, response));
        }
    }

    /// Records a response from `member`.
    pub(super) fn record_response(&mut self, member: Address, response: Response) {
        let Some(recipient) = self.members.get_mut(&member) else { return };
        recipient.role = match (recipient.role, response) {
            (Role::Unknown | Role::Receiver, Response::Acknowledged(_)) => Role::Receiver,
            (Role::Unknown | Role::NotSubscribed, Response::NotSubscribed) => Role::NotSubscribed,
            // Any other combination is a failure, including a member that first acknowledged
            // messages and later responded that it is not subscribed.
            _ => Role::Failed,
        };
        if let Response::Acknowledged(covered) = response
            && recipient.presence != Presence::Returned
        {
            recipient.confirmed = recipient.confirmed.max(covered);
        }
    }

    /// Returns the status of every member that any of the `sent` messages was addressed to.
    pub(super) fn statuses(&self, sent: u64) -> impl Iterator<Item = (Address, Status)> {
        self.members.iter().filter_map(move |(address, r)| Some((*address, r.status(sent)?)))
    }
}

impl Recipient {
    fn status(&self, sent: u64) -> Option<Status> {
        let joined_late = self.joined_after.is_some_and(|missed| missed > 0);
        Some(match (self.role, self.presence) {
            // The last messages may have been queued when the member joined, and then reach it.
            (Role::Receiver, _) if self.joined_after == Some(sent) && joined_late => {
                Status::JoinedLate
            }
            _ if self.joined_after == Some(sent) => return None,
            (Role::NotSubscribed, _) => Status::NotSubscribed,
            (Role::Failed, _) => Status::Failed,
            _ if self.confirmed == Some(sent) && joined_late => Status::JoinedLate,
            _ if self.confirmed == Some(sent) => Status::Confirmed,
            // Omit a member that joined and left during the transfer without ever responding. It is
            // assumed to be a short-lived command such as `rgroups request`, not a receiver.
            (Role::Unknown, Presence::Left) if self.joined_after.is_some() => return None,
            (_, Presence::Left | Presence::Returned) => Status::Left,
            (_, Presence::Member) => Status::TimedOut,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn b() -> Address {
        Address::from_bits(2)
    }

    fn status(recipients: &Recipients, sent: u64) -> Option<Status> {
        recipients.statuses(sent).next().map(|(_, status)| status)
    }

    #[test]
    fn member_that_left_before_start_is_not_addressed() {
        let mut recipients = Recipients::new([b()]);
        recipients.view_changed(&[], &[]);
        recipients.begin();
        assert_eq!(status(&recipients, 5), None);
    }

    #[test]
    fn departed_member_is_confirmed_up_to_its_last_ack() {
        let mut recipients = Recipients::new([b()]);
        recipients.view_changed(&[], &[]);
        recipients.record_response(b(), Response::Acknowledged(Some(5)));
        assert_eq!(status(&recipients, 5), Some(Status::Confirmed));
        assert_eq!(status(&recipients, 6), Some(Status::Left));
    }

    #[test]
    fn ack_after_return_does_not_cover_the_gap() {
        let mut recipients = Recipients::new([b()]);
        recipients.view_changed(&[], &[]);
        recipients.view_changed(&[b()], &[]);
        recipients.record_response(b(), Response::Acknowledged(Some(5)));
        assert_eq!(status(&recipients, 5), Some(Status::Left));
    }

    #[test]
    fn merge_reveals_one_sided_exclusion() {
        let mut recipients = Recipients::new([b()]);
        recipients.view_changed(&[b()], &[b()]);
        recipients.record_response(b(), Response::Acknowledged(Some(5)));
        assert_eq!(status(&recipients, 5), Some(Status::Left));
    }

    #[test]
    fn later_ack_does_not_clear_failure() {
        let mut recipients = Recipients::new([b()]);
        recipients.record_response(b(), Response::Failed);
        recipients.record_response(b(), Response::Acknowledged(Some(5)));
        assert_eq!(status(&recipients, 5), Some(Status::Failed));
    }

    #[test]
    fn receiver_that_stops_receiving_fails() {
        let mut recipients = Recipients::new([b()]);
        recipients.record_response(b(), Response::Acknowledged(None));
        recipients.record_response(b(), Response::NotSubscribed);
        assert_eq!(status(&recipients, 5), Some(Status::Failed));
    }

    #[test]
    fn departed_joiner_is_reported_only_if_it_was_a_receiver() {
        let mut recipients = Recipients::new([]);
        assert!(recipients.add(b(), 2));
        recipients.view_changed(&[], &[]);
        assert_eq!(status(&recipients, 5), None);
        recipients.record_response(b(), Response::Acknowledged(None));
        assert_eq!(status(&recipients, 5), Some(Status::Left));
    }

    #[test]
    fn receiver_that_joins_before_the_confirmation_is_reported() {
        let mut recipients = Recipients::new([]);
        recipients.add(b(), 5);
        recipients.record_response(b(), Response::Acknowledged(None));
        assert_eq!(status(&recipients, 5), Some(Status::JoinedLate));
    }

    #[test]
    fn late_joiner_is_not_reported_as_complete() {
        let mut recipients = Recipients::new([]);
        recipients.add(b(), 2);
        assert_eq!(status(&recipients, 2), None);
        assert_eq!(status(&recipients, 5), Some(Status::TimedOut));
        recipients.record_response(b(), Response::Acknowledged(Some(5)));
        assert_eq!(status(&recipients, 5), Some(Status::JoinedLate));
    }
}
