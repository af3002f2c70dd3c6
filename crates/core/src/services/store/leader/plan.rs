//! Decides, from the logs of all voters in the view, whether and from which log an epoch starts.
//!
//! A voter has the state only once it has copied the log of a leader; a restarted voter is a new
//! member and has not. With a quorum of N, at most 2N − 1 voters are alive at a time. Any N voters
//! that have the state of one [generation](crate::services::store::Status::generation) therefore
//! include one that has each committed entry. Fewer cannot prove that, so they start a new
//! generation and report a state loss.

use alloc::vec::Vec;

use crate::Uuid;
use crate::services::store::api::VoterRefusal;
use crate::services::store::log::Summary;

/// The decision for one epoch.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::services::store) struct Plan {
    pub(in crate::services::store) start: Start,
    pub(super) quorum: u32,
    /// The voter whose log the epoch adopts, and the index up to which it is known to be committed.
    pub(in crate::services::store) source: Option<(Uuid, u64)>,
    /// The voters of the epoch, the leader first.
    pub(super) admitted: Vec<Uuid>,
    pub(in crate::services::store) refused: Vec<(Uuid, VoterRefusal)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::services::store) enum Start {
    /// The generation continues.
    Continue,
    /// A new generation starts, because a quorum of voters has no state.
    Restart,
    /// A new generation can start, but absent voters may still complete a quorum of the old one.
    RestartAfterTimeout,
    /// There are too few voters.
    Never,
}

/// Plans an epoch. `voters` is in view order, so the leader is first.
pub(in crate::services::store) fn plan(
    voters: &[(Uuid, Summary)],
    counts_empty_voters: bool,
) -> Plan {
    let configured = voters.first().map_or(0, |(_, leader)| leader.configured);
    if configured == 0 {
        return plan_split_brain(voters);
    }
    let with_state = || voters.iter().filter(|(_, s)| s.ballot > 0);
    let holders = |generation| with_state().filter(move |(_, s)| s.generation == generation);
    // Of equal logs, `max_by_key` takes the last, so reverse the order to prefer the leader's.
    let best_of = |generation| {
        holders(generation).rev().max_by_key(|(_, s)| (s.ballot, s.last, s.applied.index))
    };
    let is_complete = |s: &Summary| {
        holders(s.generation).count() >= s.quorum.1 as usize
            || counts_empty_voters && voters.len() >= s.quorum.1 as usize
    };
    let best = with_state()
        .filter_map(|(_, s)| best_of(s.generation))
        .max_by_key(|(_, s)| (is_complete(s), s.generation));
    let ((low, quorum), previous) =
        best.map_or(((configured, configured), configured), |(_, s)| (s.quorum, s.previous_quorum));
    let is_holder =
        |s: &Summary| s.ballot > 0 && best.is_some_and(|b| b.1.generation == s.generation);

    let mut ranked: Vec<&(Uuid, Summary)> = voters.iter().collect();
    // A voter that has missed epochs ranks behind the voters that replaced it.
    ranked[1..]
        .sort_by_key(|(_, s)| (core::cmp::Reverse(is_holder(s).then_some(s.ballot)), s.standby));
    let (mut admitted, mut refused, mut empty, mut eligible) = (Vec::new(), Vec::new(), 0, 0);
    for (member, s) in ranked {
        let configured = s.configured;
        // A voter of an older generation uses the quorum in its log, not the configured one.
        let agrees = is_holder(s)
            || s.ballot > 0 && s.quorum.1 == quorum
            || [low, quorum, previous].contains(&configured);
        if !admitted.is_empty() && !agrees {
            refused.push((*member, VoterRefusal::QuorumDiffers { quorum, configured }));
        } else if admitted.len() >= max_voters(low) {
            refused.push((*member, VoterRefusal::TooManyVoters { quorum: low }));
        } else {
            admitted.push(*member);
            eligible += u32::from(!s.standby);
            empty += u32::from(!s.standby && !is_holder(s));
        }
    }
    let start = match best {
        Some((_, s)) if is_complete(s) && admitted.len() >= quorum as usize => Start::Continue,
        _ if empty >= quorum => Start::Restart,
        _ if eligible >= quorum => Start::RestartAfterTimeout,
        _ => Start::Never,
    };
    let committed = |s: &Summary| holders(s.generation).map(|(_, s)| s.applied.index).max();
    let source = best.map(|(member, s)| (*member, committed(s).unwrap_or(0)));
    Plan { start, quorum, source, admitted, refused }
}

/// Returns the number of voters that a quorum allows.
pub(super) fn max_voters(quorum: u32) -> usize {
    (quorum as usize).saturating_mul(2).saturating_sub(1).max(1)
}

/// Adopts the log of the largest partition that has data. Ties go to the most recent write.
fn plan_split_brain(voters: &[(Uuid, Summary)]) -> Plan {
    let with_state = || voters.iter().filter(|(_, s)| s.ballot > 0);
    let size =
        |of: &Summary| with_state().filter(|(_, s)| s.applied.epoch == of.applied.epoch).count();
    let rank = |s: &Summary| (s.written.is_some(), size(s), s.written, s.ballot, s.last);
    let source = with_state().rev().max_by_key(|(_, s)| rank(s)).map(|(m, _)| (*m, u64::MAX));
    let start = if source.is_some() { Start::Continue } else { Start::Restart };
    let admitted = voters.iter().map(|(member, _)| *member).collect();
    Plan { start, quorum: 0, source, admitted, refused: Vec::new() }
}
