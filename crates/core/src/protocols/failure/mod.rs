//! Failure detection: heartbeats, monitored connections, verification of suspects.
//!
//! A *suspect* is a member that a failure detector considers dead. It is verified before GMS
//! excludes it.

pub mod fd_all3;
pub mod fd_sock2;
pub mod verify_suspect2;

pub use fd_all3::{FdAll3, FdAll3Config, FdAllConfig, HeartbeatSettings};
pub use fd_sock2::{FdSock2, FdSock2Config, FdSockConfig};
pub use verify_suspect2::{
    Verification, VerifySuspect2, VerifySuspect2Config, VerifySuspectConfig,
};

use crate::{Cx, Dir, FailureEvent, Query, Suspicion, Uuid, VecMap};

/// Passes all known suspicions up if this member is the one to act on them, that is, if every
/// member before it in the view is suspected, is leaving or lacks a view. GMS applies the same rule.
/// Returns whether the suspicions were passed up.
///
/// `own` are the suspicions of the calling detector (FD_ALL3 or FD_SOCK2). Those of the other
/// detector in the stack are added. Otherwise, if each detector suspected only some of the members
/// before this one, neither would ever report.
pub(crate) fn report_suspects(own: &VecMap<Uuid, Suspicion>, cx: &mut Cx<'_>) -> bool {
    let mut suspects = own.clone();
    for result in
        [cx.ask_below(|reply| Query::Suspects(reply)), cx.ask_above(|reply| Query::Suspects(reply))]
    {
        let Some(others) = result else { continue };
        for s in others.into_iter().filter(|s| cx.is_member(s.member)) {
            suspects.entry(s.member).or_insert(s);
        }
    }
    if suspects.is_empty() {
        return false;
    }
    let is_passed_over = |m: Uuid| {
        suspects.contains_key(&m)
            || cx.ask_above(|reply| Query::IsPassedOver(m, reply)).unwrap_or(false)
    };
    let mut before = cx.group().members().iter().copied().take_while(|m| *m != cx.local());
    let Some(acting) = before.find(|m| !is_passed_over(*m)) else {
        cx.raise(Dir::Up, FailureEvent::Suspect(suspects.into_values().collect()));
        return true;
    };
    if cx.group().coordinator() != Some(acting) {
        cx.raise(Dir::Up, FailureEvent::SuccessorAwaited);
    }
    false
}
