//! Measures whether the leader's entries are committed, and which voters lack them.

use std::time::Duration;

use super::types::{NodeId, RaftMetrics};
use crate::Time;
use crate::network::Peers;

/// The progress of the log during one epoch.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The index of the last applied entry, and for how long later ones have been waiting.
    waiting: Option<(Option<u64>, Duration)>,
    checked_at: Time,
}

impl Progress {
    /// Returns how long entries have been waiting without any of them being applied. The time in
    /// which the leader `is_sending` them does not count, because a slow link is not a stall.
    pub(super) fn stalled_for(
        &mut self,
        metrics: &RaftMetrics,
        is_sending: bool,
        now: Time,
    ) -> Duration {
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.checked_at, now));
        let applied = metrics.last_applied.map(|id| id.index);
        match &mut self.waiting {
            _ if applied >= metrics.last_log_index => self.waiting = None,
            Some((index, waited)) if *index == applied => {
                if !is_sending {
                    *waited += elapsed;
                }
                return *waited;
            }
            _ => self.waiting = Some((applied, Duration::ZERO)),
        }
        Duration::ZERO
    }
}

/// Returns the voters that have not synced all committed entries, and the number that each lacks.
pub(super) fn lags(metrics: &RaftMetrics, peers: &Peers) -> Vec<(NodeId, u64)> {
    let committed = metrics.last_applied.map_or(0, |id| id.index);
    let mut lags = Vec::new();
    for voter in metrics.membership_config.voter_ids() {
        let matched = metrics.replication.as_ref().and_then(|all| *all.get(&voter)?);
        // A voter may never have responded to this leader.
        let last = matched.or_else(|| peers.last_info(voter)?.copy()?.last_log);
        let lag = committed.saturating_sub(last.map_or(0, |id| id.index));
        if lag > 0 {
            lags.push((voter, lag));
        }
    }
    lags
}
