//! What a scenario shows of a run: the facts that a reader cares about, node by node, without
//! times, so that a change of no importance changes nothing here.

use crate::connections::Incarnation;
use crate::history::{EventKind, Fact, History};
use crate::transcript;
use rgroups_core::{OpResult, Trace};
use std::collections::BTreeMap;

/// The significant facts among `facts[from..]`: per node in order of names what happened to it,
/// then how many messages of whom it got.
pub(super) fn report(h: &History, from: usize) -> Vec<String> {
    let mut lives: Vec<Incarnation> = h.all_lives().collect();
    lives.sort_by_key(|l| h.name(*l).to_owned());
    let mut lines = Vec::new();
    for life in lives {
        let facts = || h.facts[from..].iter().filter(|f| f.life == Some(life));
        let name = h.name(life);
        lines.extend(
            facts()
                .filter(|f| is_significant(f))
                .map(|f| format!("{name}: {}", transcript::describe(&f.what, h))),
        );
        let mut delivered: BTreeMap<String, usize> = BTreeMap::new();
        for f in facts() {
            if let EventKind::Delivered { from, .. } = &f.what {
                *delivered.entry(h.name_of(*from)).or_default() += 1;
            }
        }
        lines.extend(delivered.iter().map(|(who, n)| format!("{name}: delivers {n} of {who}")));
    }
    lines
}

fn is_significant(f: &Fact) -> bool {
    match &f.what {
        EventKind::View(_)
        | EventKind::Left { .. }
        | EventKind::ConnectFailed(_)
        | EventKind::Rejoining(_)
        | EventKind::Garbled { .. }
        | EventKind::PurgedTooEarly { .. }
        | EventKind::Panicked(_)
        | EventKind::Livelock
        | EventKind::OversizedPacket(_)
        | EventKind::SentAgain(_)
        | EventKind::CallEnded(..)
        | EventKind::Used(..)
        | EventKind::LockLost(..)
        | EventKind::StateRequested(_)
        | EventKind::StateFetched(..) => true,
        EventKind::Resolved(_, how) => !matches!(how, OpResult::Sent),
        EventKind::Trace(t) => matches!(
            t,
            Trace::Suspected { .. } | Trace::Unsuspected { .. } | Trace::FlushIncomplete { .. }
        ),
        EventKind::Started
        | EventKind::Calls(_)
        | EventKind::Map(_)
        | EventKind::NotUniform
        | EventKind::Flushes(..)
        | EventKind::Flushed(..)
        | EventKind::Failing(_)
        | EventKind::Uses(_)
        | EventKind::FetchesState(..)
        | EventKind::StateTaken(_)
        | EventKind::GivesBack(_)
        | EventKind::CarriedOut(..)
        | EventKind::AnswersCall(..)
        | EventKind::Died { .. }
        | EventKind::LeaveAsked
        | EventKind::Undelivered(_)
        | EventKind::Frozen(_)
        | EventKind::Slowed(_)
        | EventKind::Consumes(_)
        | EventKind::Sent(_)
        | EventKind::Blocked(..)
        | EventKind::Delivered { .. }
        | EventKind::Network(_)
        | EventKind::Split(_)
        | EventKind::Credits(..)
        | EventKind::Windows(_)
        | EventKind::Unread(_)
        | EventKind::Taken(_)
        | EventKind::Unserved(_)
        | EventKind::Assembling(_)
        | EventKind::Handles { .. }
        | EventKind::RequestsPending(_)
        | EventKind::ToldOfSuspect(_)
        | EventKind::StateUnread { .. }
        | EventKind::ConnectedTo(_)
        | EventKind::Knows(_)
        | EventKind::TokensOutstanding(_)
        | EventKind::Phase(_) => false,
    }
}
