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

/// Passes all known suspicions up if this member is the [`acting_coordinator`]. Returns whether it did.
///
/// `own` are the suspicions of the calling detector.
pub(crate) fn report_suspects(own: &VecMap<Uuid, Suspicion>, cx: &mut Cx<'_>) -> bool {
    let suspects = all_suspects(own, cx);
    if suspects.is_empty() {
        return false;
    }
    let acting = acting_coordinator(&suspects, |m| can_coordinate(m, cx), cx);
    if acting == cx.local() {
        cx.raise(Dir::Up, FailureEvent::Suspect(suspects.into_values().collect()));
        return true;
    }
    if cx.group().coordinator() != Some(acting) {
        cx.raise(Dir::Up, FailureEvent::SuccessorAwaited);
    }
    false
}

/// Returns the calling layer's `own` suspicions with those of the other detectors. If each detector
/// acted on its own, and suspected only some of the members before this one, none would ever report.
pub(crate) fn all_suspects(own: &VecMap<Uuid, Suspicion>, cx: &Cx<'_>) -> VecMap<Uuid, Suspicion> {
    let mut suspects = own.clone();
    let mut others = cx.ask_all_below(|reply| Query::Suspects(reply));
    others.extend(cx.ask_above(|reply| Query::Suspects(reply)));
    for suspicion in others.into_iter().flatten().filter(|s| cx.is_member(s.member)) {
        suspects.entry(suspicion.member).or_insert(suspicion);
    }
    suspects
}

/// Returns the member that must act on the `suspects`: the first one of the view that is not among
/// them and `can_coordinate`, or else the local member if that comes earlier.
pub(crate) fn acting_coordinator(
    suspects: &VecMap<Uuid, Suspicion>,
    can_coordinate: impl Fn(Uuid) -> bool,
    cx: &Cx<'_>,
) -> Uuid {
    let mut before = cx.group().members().iter().copied().take_while(|m| *m != cx.local());
    before.find(|m| !suspects.contains_key(m) && can_coordinate(*m)).unwrap_or(cx.local())
}

/// Returns whether GMS expects `member` to stay, and does not know it to lack a view.
fn can_coordinate(member: Uuid, cx: &Cx<'_>) -> bool {
    cx.ask_above(|reply| Query::CanCoordinate(member, reply)).unwrap_or(true)
}
