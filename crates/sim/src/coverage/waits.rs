//! Counts how waits in the stack ended, such as a send that waits for credit. A swarm should cover
//! every outcome.
//!
//! The outcomes are read from the [history](crate::history) after the run.

use crate::cluster::StateTransferResult;
use crate::history::{EventKind, History, MessageId};
use rgroups_core::stack::app::{StateEnd, SyncEnd};
use rgroups_core::{OpResult, SendRefusal};
use std::collections::{BTreeMap, BTreeSet};
use strum::VariantArray;

/// A kind of wait and its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, VariantArray)]
pub enum Wait {
    /// A send waited for credit and received it.
    CreditReceived,
    /// A send timed out waiting for credit.
    CreditDeadline,
    /// The receiver left while a send waited for credit.
    CreditReceiverLeft,
    /// The sender left while a send waited for credit.
    CreditClosed,
    /// All receivers acknowledged a synchronous send.
    SyncComplete,
    /// A synchronous send timed out or was abandoned.
    SyncTimedOut,
    /// A synchronous send completed after one of its receivers left.
    SyncReceiverLeft,
    /// The sender left during a synchronous send.
    SyncClosed,
    /// A join succeeded.
    JoinView,
    /// A join failed.
    JoinFailed,
    /// A leave was confirmed.
    LeaveConfirmed,
    /// A member left without confirmation.
    LeaveTimedOut,
    /// A state transfer succeeded.
    StateReceived,
    /// A state transfer ended without data, because the group had no other member.
    StateNoneAvailable,
    /// A state transfer failed, because none of the members asked provided the application state.
    StateNoProvider,
    /// A state transfer timed out.
    StateTimedOut,
    /// Tails were repaired before a view.
    TailRepaired,
    /// Tail repair could not be completed.
    FlushIncomplete,
    /// A merge installed its view.
    MergeInstalled,
    /// A merge was cancelled.
    MergeCancelled,
    /// A suspicion was confirmed.
    SuspicionVerified,
    /// A suspicion was withdrawn.
    SuspicionWithdrawn,
}

impl Wait {
    /// All variants.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Returns the name used in tables.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Wait::CreditReceived => "credit: received",
            Wait::CreditDeadline => "credit: deadline",
            Wait::CreditReceiverLeft => "credit: receiver left",
            Wait::CreditClosed => "credit: closed",
            Wait::SyncComplete => "synchronous send: complete",
            Wait::SyncTimedOut => "synchronous send: timed out",
            Wait::SyncReceiverLeft => "synchronous send: receiver left",
            Wait::SyncClosed => "synchronous send: closed",
            Wait::JoinView => "join: view",
            Wait::JoinFailed => "join: failed",
            Wait::LeaveConfirmed => "leave: confirmed",
            Wait::LeaveTimedOut => "leave: timed out",
            Wait::StateReceived => "state: received",
            Wait::StateNoneAvailable => "state: no other member",
            Wait::StateNoProvider => "state: no provider",
            Wait::StateTimedOut => "state: timed out",
            Wait::TailRepaired => "tail repair: done",
            Wait::FlushIncomplete => "tail repair: unknown",
            Wait::MergeInstalled => "merge: installed",
            Wait::MergeCancelled => "merge: cancelled",
            Wait::SuspicionVerified => "suspicion: verified",
            Wait::SuspicionWithdrawn => "suspicion: withdrawn",
        }
    }
}

/// Counts the wait outcomes of a run.
pub(super) fn count(h: &History, counts: &mut BTreeMap<Wait, u64>) {
    let mut blocked: BTreeSet<MessageId> = BTreeSet::new();
    let mut joined = BTreeSet::new();
    for f in &h.entries {
        let wait = match &f.event {
            EventKind::Blocked(Some(m), _) => {
                blocked.insert(*m);
                None
            }
            EventKind::Resolved(m, how) => end_of_send(how, blocked.contains(m)),
            EventKind::View(_) => joined.insert(f.incarnation).then_some(Wait::JoinView),
            EventKind::ConnectFailed(_) => Some(Wait::JoinFailed),
            EventKind::Left { confirmed: true } => Some(Wait::LeaveConfirmed),
            EventKind::Left { confirmed: false } => Some(Wait::LeaveTimedOut),
            EventKind::StateFetched(_, end) => end_of_state(end),
            EventKind::Trace(t) => end_in_trace(t),
            _ => None,
        };
        if let Some(wait) = wait {
            *counts.entry(wait).or_default() += 1;
        }
    }
}

fn end_of_send(how: &OpResult, waited: bool) -> Option<Wait> {
    match how {
        OpResult::Synced(o) => Some(match o.end {
            SyncEnd::Complete if o.left.is_empty() => Wait::SyncComplete,
            SyncEnd::Complete => Wait::SyncReceiverLeft,
            SyncEnd::TimedOut | SyncEnd::Abandoned => Wait::SyncTimedOut,
            SyncEnd::Closed => Wait::SyncClosed,
        }),
        _ if !waited => None,
        OpResult::Sent => Some(Wait::CreditReceived),
        OpResult::Refused(SendRefusal::NotSent { .. }) => Some(Wait::CreditDeadline),
        OpResult::Refused(SendRefusal::NotMember(_)) => Some(Wait::CreditReceiverLeft),
        OpResult::Refused(SendRefusal::Closed) => Some(Wait::CreditClosed),
        _ => None,
    }
}

fn end_of_state(end: &StateTransferResult) -> Option<Wait> {
    match end {
        StateTransferResult::Received(..) => Some(Wait::StateReceived),
        StateTransferResult::NoOtherMember => Some(Wait::StateNoneAvailable),
        StateTransferResult::Failed(f) => match f.end {
            StateEnd::NoProvider => Some(Wait::StateNoProvider),
            StateEnd::TimedOut { .. } => Some(Wait::StateTimedOut),
            _ => None,
        },
    }
}

fn end_in_trace(t: &rgroups_core::Trace) -> Option<Wait> {
    use rgroups_core::Trace;
    match t {
        Trace::TailRepair { step: "repaired", .. } => Some(Wait::TailRepaired),
        Trace::FlushIncomplete { .. } => Some(Wait::FlushIncomplete),
        Trace::Merge { step: "installed" } => Some(Wait::MergeInstalled),
        Trace::Merge { step: "cancelled" } => Some(Wait::MergeCancelled),
        Trace::Suspected { .. } => Some(Wait::SuspicionVerified),
        Trace::Unsuspected { .. } => Some(Wait::SuspicionWithdrawn),
        _ => None,
    }
}
