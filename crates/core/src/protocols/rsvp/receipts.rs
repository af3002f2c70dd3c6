//! Matches the responses to receipt requests with their sends (decision 083).
//!
//! A *receipt request* is a synchronous message that members without RSVP answer through GMS. Their
//! responses carry no id and can overtake each other. They are therefore counted, and the requests
//! to a member complete together once it has answered all of them.

use crate::Uuid;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The outstanding receipt requests, by member.
#[derive(Debug, Default)]
pub(super) struct Receipts(BTreeMap<Uuid, Outstanding>);

#[derive(Debug, Default)]
struct Outstanding {
    /// The ids of the sends that still wait for the member.
    ids: Vec<u16>,
    /// The number of missing responses, including those to sends that have ended.
    unanswered: u64,
}

impl Receipts {
    /// Records that the request `id` was sent to `member`.
    #[cold]
    pub(super) fn record_request(&mut self, member: Uuid, id: u16) {
        let outstanding = self.0.entry(member).or_default();
        outstanding.ids.push(id);
        outstanding.unanswered += 1;
    }

    /// Records a response of `member`, and returns the ids of the sends that it completes.
    pub(super) fn record_response(&mut self, member: Uuid) -> Vec<u16> {
        let Some(outstanding) = self.0.get_mut(&member) else { return Vec::new() };
        outstanding.unanswered -= 1;
        match outstanding.unanswered {
            0 => self.0.remove(&member).unwrap_or_default().ids,
            _ => Vec::new(),
        }
    }

    /// Forgets a send whose id may be reused. Its responses are still expected.
    pub(super) fn forget_send(&mut self, id: u16) {
        self.0.values_mut().for_each(|outstanding| outstanding.ids.retain(|other| *other != id));
    }

    /// Forgets the members that `keep` rejects.
    pub(super) fn retain_members(&mut self, keep: impl Fn(&Uuid) -> bool) {
        self.0.retain(|member, _| keep(member));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_response_does_not_complete_a_later_request() {
        let (mut receipts, member) = (Receipts::default(), Uuid::new(1, 1));
        receipts.record_request(member, 1);
        receipts.forget_send(1);
        receipts.record_request(member, 2);
        assert_eq!(receipts.record_response(member), []);
        assert_eq!(receipts.record_response(member), [2]);
        assert_eq!(receipts.record_response(member), []);
    }
}
