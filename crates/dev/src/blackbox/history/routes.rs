//! One member's use of the topic and the RPC method, indexed for the checker.

use super::{LoggedCall, MessageId};
use crate::blackbox::record::{
    Call, CallId, CallResult, MemberId, RouteCall, RouteRecord, Send, Time,
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(crate) struct RouteLog {
    pub(crate) sent: BTreeMap<CallId, RouteMessage>,
    /// When each message was first consumed.
    pub(crate) consumed: BTreeMap<MessageId, Time>,
    pub(crate) duplicates: BTreeSet<MessageId>,
    pub(crate) panics: BTreeSet<MessageId>,
    pub(crate) gaps: Vec<(Time, String)>,
    pub(crate) errors: Vec<String>,
}

pub(crate) struct RouteMessage {
    pub(crate) kind: RouteCall,
    /// The equivalent raw multicast. It has a result only if it was accepted.
    pub(crate) call: LoggedCall,
    pub(crate) acknowledged: Vec<MemberId>,
}

impl RouteLog {
    pub(super) fn append(&mut self, time: Time, record: RouteRecord) {
        match record {
            RouteRecord::Call { id, view, kind } => {
                let call = Call::Send(Send::default());
                let call = LoggedCall { id, call, view, start: time, end: Time::MAX, result: None };
                self.sent.insert(id, RouteMessage { kind, call, acknowledged: Vec::new() });
            }
            RouteRecord::Accepted { id, acknowledged } => {
                if let Some(message) = self.sent.get_mut(&id) {
                    message.call.end = time;
                    message.call.result = Some(CallResult::Accepted);
                    message.acknowledged = acknowledged;
                }
            }
            RouteRecord::Error(error) => self.errors.push(error),
            RouteRecord::Consumed { from, id } => {
                if self.consumed.contains_key(&(from, id)) {
                    self.duplicates.insert((from, id));
                }
                self.consumed.entry((from, id)).or_insert(time);
            }
            RouteRecord::Panicking { from, id } => {
                self.panics.insert((from, id));
            }
            RouteRecord::Gap(gap) => self.gaps.push((time, gap)),
        }
    }
}
