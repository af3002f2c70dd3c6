//! The logs of all members of a run, indexed for the checker.
//!
//! Each member logs a [record](crate::blackbox::record) for every call, delivery and view.
//! `run.json` names the scenario and the members.

mod coordination;
mod routes;

use crate::blackbox::record::{
    Call, CallId, CallResult, MemberId, Notice, Record, Send, Time, View, ViewId,
};
use crate::blackbox::scenario::Scenario;
use anyhow::{Context, Result};
use coordination::CoordinationLog;
pub(crate) use coordination::Operation;
use routes::RouteLog;
pub(crate) use routes::RouteMessage;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::path::Path;

const MANIFEST: &str = "run.json";

/// Identifies a non-empty message.
pub(crate) type MessageId = (MemberId, CallId);

/// The history of a run.
#[derive(Serialize, Deserialize)]
pub(crate) struct History {
    pub(crate) scenario: Scenario,
    pub(crate) start: Time,
    pub(crate) members: Vec<MemberLog>,
}

/// The history of one process. The manifest stores only what the test itself knows about it.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct MemberLog {
    pub(crate) name: String,
    /// Whether the process ran until the end and had time to receive everything.
    pub(crate) survived: bool,
    #[serde(skip)]
    pub(crate) coordination: CoordinationLog,
    #[serde(skip)]
    pub(crate) routes: RouteLog,
    #[serde(skip)]
    pub(crate) id: MemberId,
    #[serde(skip)]
    pub(crate) calls: BTreeMap<CallId, LoggedCall>,
    #[serde(skip)]
    pub(crate) deliveries: Vec<Delivery>,
    #[serde(skip)]
    pub(crate) views: Vec<LoggedView>,
    /// Whether the load has stopped and no call is in progress.
    #[serde(skip)]
    pub(crate) idle: bool,
    /// When a `close` that succeeded was called.
    #[serde(skip)]
    pub(crate) closed: Option<Time>,
    /// When `close` was called.
    #[serde(skip)]
    pub(crate) closing: Option<Time>,
    /// The index in `deliveries` of the first delivery of each message.
    #[serde(skip)]
    first_delivery: HashMap<MessageId, usize>,
    /// The time and number of each view that the channel installed, possibly ahead of `views`.
    #[serde(skip)]
    installed: Vec<(Time, u64)>,
    /// The events since the last view that weaken a guarantee, such as `FlushIncomplete`.
    #[serde(skip)]
    pub(crate) notices: Vec<Notice>,
}

/// One invocation of `send`, `send_and_wait` or `flush`.
pub(crate) struct LoggedCall {
    pub(crate) id: CallId,
    pub(crate) call: Call,
    pub(crate) view: ViewId,
    pub(crate) start: Time,
    /// `Time::MAX` if the call has not returned.
    pub(crate) end: Time,
    pub(crate) result: Option<CallResult>,
}

/// A message that the member received.
pub(crate) struct Delivery {
    /// The index of this delivery in `MemberLog::deliveries`.
    pub(crate) index: usize,
    pub(crate) time: Time,
    pub(crate) from: MemberId,
    pub(crate) id: Option<CallId>,
    pub(crate) size: usize,
    pub(crate) multicast: bool,
    /// Whether the payload is the one that its call id generates.
    pub(crate) intact: bool,
    /// The index in `MemberLog::views` of the view in which the message was delivered, if any.
    pub(crate) view: Option<usize>,
}

pub(crate) struct LoggedView {
    pub(crate) view: View,
    /// When the channel installed the view.
    pub(crate) time: Time,
    /// The events that preceded the view and weaken a guarantee, such as `FlushIncomplete`.
    pub(crate) notices: Vec<Notice>,
}

impl History {
    /// Reads the history that a run saved in `dir`.
    pub(crate) fn load(dir: &Path) -> Result<Self> {
        let read = |name: &str| {
            let path = dir.join(name);
            std::fs::read_to_string(&path)
                .with_context(|| format!("cannot read history file {}", path.display()))
        };
        let mut history: Self = serde_json::from_str(&read(MANIFEST)?)?;
        for member in &mut history.members {
            member.append_lines(&read(&format!("{}.jsonl", member.name))?)?;
        }
        Ok(history)
    }

    /// Writes the manifest. The members write their logs themselves.
    pub(crate) fn save(&self, dir: &Path) -> Result<()> {
        Ok(std::fs::write(dir.join(MANIFEST), serde_json::to_string(self)?)?)
    }

    pub(crate) fn member(&self, id: MemberId) -> Option<&MemberLog> {
        self.members.iter().find(|m| m.id == id)
    }

    /// Returns every ordered pair of members, including each member with itself.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&MemberLog, &MemberLog)> {
        self.members.iter().flat_map(|a| self.members.iter().map(move |b| (a, b)))
    }

    /// Returns the sender, call and arguments of a delivered message.
    pub(crate) fn origin(&self, delivery: &Delivery) -> Option<(&MemberLog, &LoggedCall, &Send)> {
        let sender = self.member(delivery.from)?;
        let call = sender.calls.get(&delivery.id?)?;
        Some((sender, call, call.send()?))
    }

    /// Returns the seconds since the start of the run.
    pub(crate) fn seconds(&self, time: Time) -> f64 {
        time.saturating_sub(self.start) as f64 / 1e6
    }

    /// Describes a call for a report.
    pub(crate) fn describe(&self, caller: &MemberLog, call: &LoggedCall) -> String {
        let arguments = call.send().map_or("flush".to_owned(), |send| {
            let to = send.to.and_then(|id| self.member(id)).map_or("all", |m| &m.name);
            let flags = rgroups::Flags::from_bits_retain(send.flags);
            let flags = flags.iter_names().map(|(name, _)| format!(", {name}"));
            let level = send.level.map(|level| format!(", On{level:?}"));
            format!("{} bytes to {to}{}", send.size, flags.chain(level).collect::<String>())
        });
        let (start, view) = (self.seconds(call.start), call.view.number);
        let end = call.result.as_ref().map(|_| format!("{:.3}", self.seconds(call.end)));
        let end = end.unwrap_or_default();
        format!("{}#{} ({arguments}; view {view}; {start:.3}..{end} s)", caller.name, call.id)
    }
}

impl MemberLog {
    pub(crate) fn new(name: String) -> Self {
        Self { name, ..Self::default() }
    }

    /// Appends the complete lines of `text` and returns their length in bytes.
    pub(crate) fn append_lines(&mut self, text: &str) -> Result<usize> {
        let complete = text.rfind('\n').map_or(0, |newline| newline + 1);
        for line in text[..complete].lines() {
            let (time, record) = serde_json::from_str(line).with_context(|| line.to_owned())?;
            self.append(time, record);
        }
        Ok(complete)
    }

    pub(crate) fn append(&mut self, time: Time, record: Record) {
        match record {
            Record::Connected(id) => self.id = id,
            Record::Call { id, view, call } => {
                self.idle = false;
                let call = LoggedCall { id, call, view, start: time, end: Time::MAX, result: None };
                self.calls.insert(id, call);
            }
            Record::Return { id, result } => {
                if let Some(call) = self.calls.get_mut(&id) {
                    (call.end, call.result) = (time, Some(result));
                }
            }
            Record::Deliver { from, id, size, multicast, intact } => {
                let index = self.deliveries.len();
                if let Some(id) = id {
                    self.first_delivery.entry((from, id)).or_insert(index);
                }
                let view = self.views.len().checked_sub(1);
                self.deliveries.push(Delivery {
                    index,
                    time,
                    from,
                    id,
                    size,
                    multicast,
                    intact,
                    view,
                });
            }
            Record::View(view) => {
                let installed = self.installed.iter().find(|(_, number)| *number >= view.id.number);
                let time = installed.map_or(time, |(earlier, _)| *earlier);
                let notices = std::mem::take(&mut self.notices);
                self.views.push(LoggedView { view, time, notices });
            }
            Record::Installed(number) => self.installed.push((time, number)),
            Record::Notice(notice) => self.notices.push(notice),
            Record::Coordination(record) => self.coordination.append(time, record),
            Record::Route(record) => self.routes.append(time, record),
            Record::Idle => self.idle = true,
            Record::Closing => self.closing = Some(time),
            Record::Closed { ok } => self.closed = self.closing.filter(|_| ok),
        }
    }

    /// Returns the first delivery of a message.
    pub(crate) fn delivery(&self, message: MessageId) -> Option<&Delivery> {
        self.first_delivery.get(&message).map(|index| &self.deliveries[*index])
    }

    /// Returns the index of a view in `views`.
    pub(crate) fn view_index(&self, id: ViewId) -> Option<usize> {
        self.views.iter().position(|v| v.view.id == id)
    }

    /// Returns when the channel installed a view that the member never read from its event stream.
    pub(crate) fn unread_view_time(&self) -> Option<Time> {
        let last_read = self.views.last().map(|v| v.view.id.number);
        self.installed.iter().find(|(_, number)| Some(*number) > last_read).map(|(time, _)| *time)
    }

    /// Returns the reliable sends that the channel accepted, in the order of the calls.
    pub(crate) fn accepted(&self) -> impl Iterator<Item = (&LoggedCall, &Send)> {
        self.calls.values().filter_map(|call| {
            let accepted =
                matches!(call.result, Some(CallResult::Accepted | CallResult::Outcome(_)));
            call.send().filter(|send| accepted && send.is_reliable()).map(|send| (call, send))
        })
    }
}

impl LoggedCall {
    pub(crate) fn send(&self) -> Option<&Send> {
        match &self.call {
            Call::Send(send) => Some(send),
            Call::Flush => None,
        }
    }
}
