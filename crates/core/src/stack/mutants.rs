//! Deliberate protocol bugs for mutation testing. The simulator enables one by name
//! (`Stack::enable_mutant`), and one of its invariant checks must detect it. Compiled only with the
//! `mutants` feature.

use crate::Cx;
use crate::wire::SeqnoPair;

/// A plausible protocol bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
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

impl Mutant {
    /// All mutants.
    pub const ALL: [Mutant; 25] = [
        Mutant::CreditsGrantedTwice,
        Mutant::WindowPurgedTooEarly,
        Mutant::ViewSkipped,
        Mutant::DeltaOnWrongBase,
        Mutant::TailsNotRepaired,
        Mutant::ReportsNotAwaited,
        Mutant::ReplacedViewInstalled,
        Mutant::NotHeldBackForView,
        Mutant::SurvivorsNotAsked,
        Mutant::SilentMergedIn,
        Mutant::MergeDigestTooHigh,
        Mutant::MergeDigestTooLow,
        Mutant::StateCutTooLate,
        Mutant::SuspicionKept,
        Mutant::SuspicionUnverified,
        Mutant::ForwardedOnce,
        Mutant::EverybodyOrders,
        Mutant::MergedTargetsAwaited,
        Mutant::ErrorCountsAsValue,
        Mutant::SubsetIsMulticast,
        Mutant::FragmentsNotRepeated,
        Mutant::AckCoversOnePath,
        Mutant::TailNotConfirmed,
        Mutant::StableNotResumed,
        Mutant::DiscoveryUnscoped,
    ];

    /// Returns the name used on command lines.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Mutant::CreditsGrantedTwice => "credits-granted-twice",
            Mutant::WindowPurgedTooEarly => "window-purged-too-early",
            Mutant::ViewSkipped => "view-skipped",
            Mutant::DeltaOnWrongBase => "delta-on-wrong-base",
            Mutant::TailsNotRepaired => "tails-not-repaired",
            Mutant::ReportsNotAwaited => "reports-not-awaited",
            Mutant::ReplacedViewInstalled => "replaced-view-installed",
            Mutant::NotHeldBackForView => "not-held-back-for-view",
            Mutant::SurvivorsNotAsked => "survivors-not-asked",
            Mutant::SilentMergedIn => "silent-merged-in",
            Mutant::MergeDigestTooHigh => "merge-digest-too-high",
            Mutant::MergeDigestTooLow => "merge-digest-too-low",
            Mutant::StateCutTooLate => "state-cut-too-late",
            Mutant::SuspicionKept => "suspicion-kept",
            Mutant::SuspicionUnverified => "suspicion-unverified",
            Mutant::ForwardedOnce => "forwarded-once",
            Mutant::EverybodyOrders => "everybody-orders",
            Mutant::MergedTargetsAwaited => "merged-targets-awaited",
            Mutant::ErrorCountsAsValue => "error-counts-as-value",
            Mutant::SubsetIsMulticast => "subset-is-multicast",
            Mutant::FragmentsNotRepeated => "fragments-not-repeated",
            Mutant::AckCoversOnePath => "ack-covers-one-path",
            Mutant::TailNotConfirmed => "tail-not-confirmed",
            Mutant::StableNotResumed => "stable-not-resumed",
            Mutant::DiscoveryUnscoped => "discovery-unscoped",
        }
    }

    /// Returns the mutant with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Mutant> {
        Mutant::ALL.into_iter().find(|m| m.name() == name)
    }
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
