//! The documented exemptions that an oracle may cite when it exempts a [case](super::tally).

use std::fmt;

macro_rules! exemptions {
    ($($(#[$doc:meta])* $name:ident = $anchor:literal,)*) => {
        /// A documented exemption from an invariant: a limit, or a named case of one, in
        /// `docs/reference/guarantees.md` or `compatibility.md`.
        ///
        /// An oracle cannot exempt a case without naming one; see [`tally`](super::tally).
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Exemption {
            $($(#[$doc])* $name,)*
        }

        impl Exemption {
            /// Every exemption.
            pub const ALL: &[Exemption] = &[$(Exemption::$name,)*];

            /// Returns the name of the limit or case, in the form of a Markdown anchor.
            #[must_use]
            pub fn anchor(self) -> &'static str {
                match self {
                    $(Exemption::$name => $anchor,)*
                }
            }
        }
    };
}

exemptions! {
    /// Sender and receiver did not stay in a common view.
    SeparatedMembers = "separated-members",
    /// The sender crashed, so its last messages may not reach any member.
    CrashedSender = "crashed-sender",
    /// `close` reported that some of the member's messages had not reached their receivers, or the
    /// leave was not confirmed.
    IncompleteClose = "incomplete-close",
    /// A fault kept the confirmation from reaching a leaving member, or the member had not finished
    /// joining.
    UnconfirmedLeave = "unconfirmed-leave",
    /// The coordinator confirmed a leave and crashed before the others installed the next view.
    CrashDuringLeave = "coordinator-crash-during-a-leave",
    /// The network dropped the announcement of a crash.
    LostSuspicion = "lost-suspicion",
    /// A survivor raised `FlushIncomplete`: it may lack the last multicasts of a departed member.
    FlushIncompleteReported = "unknown-tail",
    /// The receivers keep no copies, so survivors cannot repair a tail.
    NoTailRepair = "no-tail-repair-with-nakack4",
    /// The last messages that a departed sequencer had ordered were lost, and an event reported the
    /// loss.
    LostSequencerTail = "lost-sequencer-tail",
    /// A member raised `NotSynchronous`.
    UnsynchronizedView = "unsynchronized-view",
    /// A merge removed a member, and the other subgroups cannot be asked about its tail.
    TailInMerge = "tail-of-a-member-removed-by-a-merge",
    /// The survivors began to receive a removed member's multicasts at different seqnos, so they
    /// cannot agree on its tail.
    TailWithoutCommonStart = "tail-without-a-common-start",
    /// A multicast was ordered by the sequencer of one partition before a merge, and ordered again
    /// after the merge.
    OrderedTwiceAcrossMerge = "ordered-on-both-sides-of-a-merge",
    /// The member skipped the view in which a multicast was ordered.
    OrderedInSkippedView = "ordered-in-a-skipped-view",
    /// The view contains a JGroups member.
    JavaMembers = "java-members",
    /// A member raised `NotUniform`.
    NonUniformDelivery = "non-uniform-delivery",
    /// The message was sent before the receiver joined or merged.
    SentBeforeJoin = "messages-sent-before-a-join",
    /// The network duplicated an unreliable message.
    UnreliableDuplicates = "duplicated-unreliable-messages",
    /// A time bound does not hold while a fault is active.
    DeadlinesDuringFaults = "time-bounds-during-faults",
    /// The discovery source lists no member of the group.
    GroupWithoutSeed = "group-without-a-seed",
    /// Flow control delayed the message.
    Backpressure = "backpressure",
    /// A send waited for the transmission of earlier ones on a link with a finite rate.
    SlowLinks = "slow-links",
    /// A paused process cannot notice that a timeout has expired.
    PausedProcess = "paused-process",
    /// A fault kept a live member from responding while a suspicion of it was being verified.
    UnresponsiveMember = "unresponsive-member",
    /// Members that could not reach each other installed different views.
    ConcurrentViews = "concurrent-views",
    /// The network was cut in one direction only, or between some pairs only.
    PartialConnectivity = "partial-connectivity",
    /// A sender that has excluded a receiver no longer waits for it, so the receiver's buffers can
    /// exceed their bounds.
    ExcludedReceiver = "memory-of-an-excluded-receiver",
    /// Control messages do not wait for capacity in a send window.
    ControlTraffic = "control-traffic-in-a-full-window",
    /// The two ends of a new credit account disagree about traffic that was in flight.
    CreditDrift = "credit-drift",
    /// Faults cause retransmissions and requests that turn out to be unnecessary.
    RedundantRetransmissions = "redundant-retransmissions",
    /// The receiver fetched its state from a provider that never had the message, and reported the
    /// loss.
    IncompleteProvider = "incomplete-state-provider",
    /// The member was waiting for a state transfer, during which multicasts and views are withheld
    /// from its application.
    DelayedByStateTransfer = "delivery-during-a-state-transfer",
}

impl fmt::Display for Exemption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.anchor())
    }
}

#[cfg(test)]
mod tests;
