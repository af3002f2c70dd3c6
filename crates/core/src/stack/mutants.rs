//! Deliberate protocol bugs for mutation testing. The simulator enables one by name
//! (`Stack::enable_mutant`), and one of its invariant checks must detect it. Without the `mutants`
//! feature, `Cx::mutant` is the constant `false`, so the compiler removes them.

use crate::Cx;
use crate::wire::SeqnoPair;

/// A plausible protocol bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::Display, strum::EnumString)]
#[non_exhaustive]
#[strum(serialize_all = "kebab-case")]
pub enum Mutant {
    /// MFC and UFC grant twice the consumed bytes, so receivers are overrun.
    CreditsGrantedTwice,
    /// NAKACK2 purges all delivered messages on each stability event, instead of only the stable
    /// ones.
    WindowPurgedTooEarly,
    /// GMS acknowledges every third view without installing it.
    ViewSkipped,
    /// GMS applies a delta view to its current view, even if that is not the delta's base.
    DeltaOnWrongBase,
    /// GMS installs views immediately, without tail repair.
    TailsNotRepaired,
    /// The member that decides the outcome of a tail repair does so immediately, without the other
    /// members' reports.
    ReportsNotAwaited,
    /// GMS installs a view that is waiting for tail repair when another view replaces it.
    ReplacedViewInstalled,
    /// With view synchrony, messages of other members are delivered while a view is pending.
    NotHeldBackForView,
    /// With view synchrony, the member that decides which messages precede the view assumes that it
    /// already has all messages of the surviving members.
    SurvivorsNotAsked,
    /// A merge includes the members of a partition even if they did not respond to the merge
    /// request.
    SilentMergedIn,
    /// Members contribute a merge digest that is ahead of the messages they sent.
    MergeDigestTooHigh,
    /// Members contribute a merge digest that does not cover the messages they sent before it.
    MergeDigestTooLow,
    /// A state provider sends its current digest with the state, instead of the digest taken when
    /// the state was requested from the application.
    StateCutTooLate,
    /// VERIFY_SUSPECT2 does not withdraw the suspicion of a member that responds.
    SuspicionKept,
    /// VERIFY_SUSPECT2 does not wait for a response.
    SuspicionUnverified,
    /// SEQUENCER does not forward again the messages that the previous sequencer left unordered.
    ForwardedOnce,
    /// With SEQUENCER, every member multicasts its own messages, and all deliver them in arrival
    /// order.
    EverybodyOrders,
    /// An RPC keeps waiting for members that a merge brought back.
    MergedTargetsAwaited,
    /// An error response counts as one of the values that an RPC waits for.
    ErrorCountsAsValue,
    /// An RPC to most of the members is sent as a multicast, which joining members receive too.
    SubsetIsMulticast,
    /// The first fragments of a message that straddles a merge are not retransmitted.
    FragmentsNotRepeated,
    /// The acknowledgement of a synchronous send covers only the earlier messages of the same class
    /// (ordered, regular or out of band).
    AckCoversOnePath,
    /// A sender announces the sequence number of its last multicast only three times, even if a
    /// member has not confirmed it, so that member may never notice that it lost the message.
    TailNotConfirmed,
    /// STABLE stays suspended after a view change, until the suspension expires.
    StableNotResumed,
    /// Discovery addresses its request for a member to whichever process is at that address.
    DiscoveryUnscoped,
}

/// Returns a member's entry in a merge digest, as distorted by the enabled mutant.
pub(crate) fn merge_digest(e: SeqnoPair, cx: &Cx<'_>) -> SeqnoPair {
    const AHEAD: i64 = 3;
    if cx.mutant(Mutant::MergeDigestTooHigh) {
        return SeqnoPair { delivered: e.delivered + AHEAD, received: e.received + AHEAD };
    }
    match cx.mutant(Mutant::MergeDigestTooLow) {
        true => SeqnoPair::default(),
        false => e,
    }
}
