//! The coverage marks of the simulator and its oracles.

use super::{Mark, record};

/// A rare branch of the simulator or of an oracle.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display, strum::VariantArray,
)]
#[strum(serialize_all = "kebab-case")]
pub enum SimMark {
    // Network and hosts
    /// Keepalive resets a half-open monitor connection.
    HalfOpenConnectionExpired,
    /// A kernel forgets a connection whose FIN has not arrived.
    ClosedConnectionForgotten,
    /// An urgent frame overtakes the queued data of an established TCP connection.
    UrgentFrameOvertakesData,
    /// A reliable unicast joins the queue of an established TCP connection while multicasts wait.
    UnicastCompetesWithMulticasts,
    /// Packets are queued on a link when all faults end.
    LinkQueueSurvivesHeal,
    /// A restarted process gets another ephemeral port for FD_SOCK.
    RestartChangesMonitorPort,
    /// A `NO_FC` message is exempt from FIFO order, because an earlier send has not returned.
    NoFcOverlapsPendingSend,

    // Phases of a run
    /// The last member that discovery lists ends after the faults, and another one is listed.
    LastSeedEndsAfterFaults,
    /// Convergence waits for a pending state request.
    ConvergenceAwaitsState,
    /// The final round waits only for a flush.
    FinalRoundAwaitsFlush,
    /// The final round is extended for the transmission time of its multicasts.
    FinalRoundAwaitsSlowLinks,

    // Oracles
    /// An exclusion is late because the coordinator has crashed behind a proxy.
    ExclusionFollowsHiddenCrash,
    /// A view that excluded a live member is installed after that member has returned and departed.
    LateViewIsNoExclusion,
    /// Fragments flagged `NO_FC` explain why a send window exceeds its capacity.
    NoFcExceedsWindowCapacity,
    /// A state explains why a UNICAST4 window exceeds its byte limit.
    StateExceedsWindowBytes,
    /// A retransmission follows the overrun of a NAKACK4 receive window.
    RetransmissionAfterOverrun,
    /// A multicast from before a join is retransmitted after the grace period of that join.
    RetransmissionLongAfterJoin,
    /// A synchronous send is repeated while a slow reader delays it.
    RetransmissionForSlowReader,
    /// A synchronous send is repeated while a state transfer delays it.
    RetransmissionDuringFetch,
    /// State transfer held a view back until all its members had ended.
    ViewSeenByNoApplication,
    /// An RPC is not executed, because the target's state includes it.
    RpcCoveredByState,
    /// A member that is alone requests a state in the final round.
    SoleMemberGetsNoState,
    /// Only a joiner has the message that justifies a `FlushIncomplete`.
    JoinerHasDiscardedTail,
    /// A view change times out while a slow handshake delays the replacement of a reset connection.
    ViewMeetsSlowReconnection,
    /// A removed member has never reached a survivor, which therefore lacks the start of a later joiner.
    JoinerNeverReached,
    /// A member leaves without its queued multicasts, behind which a new member has started.
    BacklogAbandonedAfterStart,
    /// A missed map change justifies a `FlushIncomplete`.
    TailDiffersInMapChange,
    /// A missed RPC justifies a `FlushIncomplete`.
    TailDiffersInRpc,
    /// A process whose join has failed is checked for open connections and timers.
    FailedJoinerIsCheckedForLeaks,
    /// A joiner was admitted and removed before it installed a view.
    JoinerRemovedBeforeFirstView,
    /// `FlushIncomplete` is raised while state transfer holds the previous view.
    WarningFollowsHeldView,
    /// `FlushIncomplete` is raised between two views of one turn.
    WarningBetweenViewsOfOneTurn,
}

impl SimMark {
    /// Records that the current run has reached this mark.
    pub(crate) fn reach(self) {
        record(Mark::Simulator(self));
    }

    /// Records this mark if `condition` holds, and returns `condition`.
    pub(crate) fn reach_if(self, condition: bool) -> bool {
        if condition {
            self.reach();
        }
        condition
    }
}
