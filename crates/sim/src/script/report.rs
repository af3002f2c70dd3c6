//! The transcript of a [scenario](super), grouped by node: membership changes, suspicions, errors
//! and the results of most operations. A send that simply succeeds is omitted.
//!
//! Timestamps are omitted, so that irrelevant timing changes do not alter it.

use crate::connections::Incarnation;
use crate::history::{EventKind, History, HistoryEntry};
use crate::transcript;
use rgroups_core::{OpResult, Trace};
use std::collections::BTreeMap;

/// Returns the significant events in `entries[from..]`. For each node, in name order, lists its events
/// and then its delivery count per sender.
pub(super) fn report(h: &History, from: usize) -> Vec<String> {
    let mut incarnations: Vec<Incarnation> = h.all_incarnations().collect();
    incarnations.sort_by_key(|l| h.name(*l).to_owned());
    let mut lines = Vec::new();
    for incarnation in incarnations {
        let entries = || h.entries[from..].iter().filter(|f| f.incarnation == Some(incarnation));
        let name = h.name(incarnation);
        lines.extend(
            entries()
                .filter(|f| is_significant(f))
                .map(|f| format!("{name}: {}", transcript::describe(&f.event, h))),
        );
        let mut delivered: BTreeMap<String, usize> = BTreeMap::new();
        for f in entries() {
            if let EventKind::Delivered { from, .. } = &f.event {
                *delivered.entry(h.name_of(*from)).or_default() += 1;
            }
        }
        lines.extend(
            delivered.iter().map(|(sender, n)| format!("{name}: delivers {n} of {sender}")),
        );
    }
    lines
}

fn is_significant(f: &HistoryEntry) -> bool {
    match &f.event {
        EventKind::View(_)
        | EventKind::Left { .. }
        | EventKind::ConnectFailed(_)
        | EventKind::Rejoining(_)
        | EventKind::CorruptMessage { .. }
        | EventKind::PurgedTooEarly { .. }
        | EventKind::InvariantBroken(_)
        | EventKind::EvictionNotified(_)
        | EventKind::Panicked(_)
        | EventKind::Livelock
        | EventKind::OversizedPacket(_)
        | EventKind::UnreliableRepeated(_)
        | EventKind::RpcEnded(..)
        | EventKind::ObjectOpEnded(..)
        | EventKind::StateRequested(_)
        | EventKind::StateFetched(..) => true,
        EventKind::Resolved(_, how) => !matches!(how, OpResult::Sent),
        EventKind::Trace(t) => matches!(
            t,
            Trace::Suspected { .. } | Trace::Unsuspected { .. } | Trace::FlushIncomplete { .. }
        ),
        EventKind::Started
        | EventKind::RpcStarted(_)
        | EventKind::Topic(_)
        | EventKind::Map(_)
        | EventKind::NotUniform
        | EventKind::Dropped(_)
        | EventKind::FlushStarted(..)
        | EventKind::FlushEnded(..)
        | EventKind::ProcessingFails(_)
        | EventKind::ObjectOpStarted(_)
        | EventKind::StateFetchStarted(..)
        | EventKind::StateApplied(_)
        | EventKind::RpcExecuted(..)
        | EventKind::RpcResponded(..)
        | EventKind::Died { .. }
        | EventKind::LeaveRequested
        | EventKind::Undelivered(_)
        | EventKind::Paused(_)
        | EventKind::Slowed(_)
        | EventKind::ProxyDown(..)
        | EventKind::MulticastDown(_)
        | EventKind::HandshakeTime(_)
        | EventKind::ConsumptionRate(_)
        | EventKind::Sent(_)
        | EventKind::Blocked(..)
        | EventKind::Delivered { .. }
        | EventKind::Network(_)
        | EventKind::Partitioned(_)
        | EventKind::Credits(..)
        | EventKind::Windows(_)
        | EventKind::UnreadBytes(_)
        | EventKind::Consumed(_)
        | EventKind::SeqnosNotFound(_)
        | EventKind::ReassemblyBytes(_)
        | EventKind::Handles { .. }
        | EventKind::RequestsPending(_)
        | EventKind::SuspectNotified(_)
        | EventKind::StateUnread { .. }
        | EventKind::ConnectedTo(_)
        | EventKind::KnownPeers(_)
        | EventKind::SendsPending(_)
        | EventKind::Phase(_) => false,
    }
}
