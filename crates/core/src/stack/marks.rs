//! The coverage marks of the protocols (docs/internals/testing.md).

/// A *coverage mark*: the name of a rare branch, which a regression scenario must reach.
///
/// A stack emits it as [`Trace::Mark`](crate::Trace::Mark) if tracing is enabled, as it is in the
/// simulator. Scenarios spell the name in kebab case.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display, strum::VariantArray,
)]
#[non_exhaustive]
#[strum(serialize_all = "kebab-case")]
pub enum Mark {
    // Stack and transport
    /// A timer that is due is armed for the same deadline, and keeps its position.
    DueTimerArmedAgain,
    /// A TCP connection is rejected with unread frames, which the peer sends again.
    RejectedConnectionUnread,
    /// A view ends the connection backoff for the address of its newest member.
    ViewEndsBackoff,
    /// A multicast goes once to an address that two members of the view share.
    MulticastToSharedAddress,
    /// Likewise, for the unicast copies that replace IP multicast.
    UnicastCopyToSharedAddress,
    /// Without congestion control, a flush message closes the open bundle of multicasts.
    FlushFollowsBundledMulticasts,
    /// A flush message waits behind the multicasts that congestion control has queued.
    FlushFollowsQueuedMulticasts,
    /// A run joins a bundle of individual messages while congestion control has a backlog.
    RunSplitOnCongestedPath,
    /// The size check of a packet creates a path to a non-member, which must expire.
    SizeCheckCreatesNonMemberPath,
    /// A unicast is sent in segments before its path is known to be a black hole.
    SegmentsOnUnconfirmedPath,
    /// An unreliable multicast is sent whole only to the members that did not get its segments.
    UnreliableMulticastInSegments,
    /// One sample replaces a round-trip time estimate that a pause had inflated.
    RoundTripEstimateRestarted,
    /// A multicast request for the address of a member was not answered, so other members are asked.
    AddressRequestedByUnicast,

    // Failure detection
    /// FD_SOCK2 delays the repetition of a suspicion that may have crossed its withdrawal.
    AdoptedSuspicionDelayed,
    /// FD_SOCK2 suspects the member to which it is connecting, because an earlier connection to it broke.
    SuspicionEndsSearch,
    /// FD_SOCK2 drops another member's suspicion, which was neither repeated nor withdrawn.
    ReportedSuspicionExpired,
    /// A link check is dropped because nothing has continued it.
    LinkCheckExpired,
    /// A member responds after its verification has ended, and GMS drops the suspicion.
    VerifiedSuspicionWithdrawn,
    /// A verification ends because the pending view removes the suspect.
    SuspectRemovedByPendingView,
    /// A member doubts a suspicion because the transport has lost its connections to all other members.
    TransportShowsIsolation,

    // Membership
    /// A coordinator sends the join response that its predecessor did not.
    JoinerOfPredecessorAnswered,
    /// The leader of a merge leaves while it waits for a response, and tells the representatives.
    LeavingLeaderCancelsMerge,
    /// The leader postpones a merge, because a member has missed a view and can still receive it.
    MergeAwaitsMissedView,
    /// A merge is postponed for a member that has not responded and is not suspected.
    MergeAwaitsSilentMember,
    /// The leader of a merge is in the view of a representative, and refuses its digest request.
    LeaderRefusesSubgroup,
    /// The leader of a merge, or a representative, has not answered the probes of the other.
    MergePeerFailed,
    /// A coordinator does not wait for a member that has not acknowledged an earlier view in time.
    OverdueMemberNotAwaited,
    /// A coordinator announces a joiner that it knows only from its predecessor's pending view.
    JoinerOfPendingViewInherited,
    /// The join request of a removed member is challenged instead of granted.
    RemovedMemberChallenged,
    /// A join request is challenged because another subgroup may have removed its sender.
    JoinChallengedAfterMerge,
    /// A joiner gives up the response of a removed coordinator, and reports for tail repair.
    JoinResponseForgone,
    /// The join timer expires before discovery has ended its search.
    JoinTimerAwaitsSearch,
    /// The member that should succeed the coordinator responds that it has not joined.
    SuccessorLacksView,
    /// A member acknowledges a view for the second time.
    RetransmittedViewAcknowledged,
    /// The coordinator of a merged view drops a join request that waited during the merge.
    MergeDropsQueuedJoin,
    /// A merged view ends the suspicion of a member of another subgroup.
    MergeClearsSuspicion,
    /// A merged view ends GMS's own suspicion of a member of the same subgroup.
    MergeClearsBlocker,
    /// An excluded member starts its poll early, because it has suspects.
    SplitOffWithSuspects,
    /// An excluded member starts its poll early, because it has pending operations.
    SplitOffWithPendingOperations,
    /// Without tail repair, `FlushIncomplete` names a sequencer that a merge replaces.
    ReplacedSequencerReported,
    /// Without tail repair, `FlushIncomplete` names a sequencer that returns from another subgroup.
    ReunitedSequencerReported,

    // Reliable delivery and tail repair
    /// A member gives up on the unicasts of an excluded member, and remembers an out-of-band one beyond them.
    DormantConnectionKeepsDeliveries,
    /// A NAKACK4 receiver skips multicasts that their sender has purged.
    PurgedMulticastsSkipped,
    /// A subgroup's stability result is ignored while a merged view is pending.
    PurgeAwaitsMerge,
    /// A flush names a member whose window tail repair has frozen.
    FlushLeavesWindowFrozen,
    /// A frozen window with gaps is restored, and its missing multicasts are requested.
    WindowWithGapsRestored,
    /// A synchronous view change waits for a member that joined and multicast in a skipped view.
    JoinerOfSkippedViewAwaited,
    /// A member tells those that wait for it that it is still receiving the messages before a view.
    CatchingUpReported,
    /// A member stops waiting for the merge boundary of another.
    MergeBoundaryTimedOut,
    /// A retransmission request that the network has duplicated is ignored.
    DuplicateRetransmissionRequest,
    /// A multicast is dropped because it would take the receive window beyond its limit.
    ReceiveWindowFull,
    /// A NAKACK4 receive window stays within its limit only because it counts bytes as the sender
    /// does.
    SmallMessagesFillWindow,
    /// Several acknowledgements in one batch release the NAKACK4 backlog together.
    AcksReleaseBacklogOnce,
    /// UNICAST4 notifies the layers above only after it has released several messages.
    BacklogReleasesSeveralUnicasts,
    /// A send to a subset is withdrawn from the backlogs of several destinations.
    BacklogWithdrawsSeveralCopies,
    /// Unicasts expire that waited for the first message of their connection.
    EarlyUnicastsExpired,
    /// An overdue acknowledgement causes a probe instead of a retransmission.
    OverdueUnicastProbed,
    /// A receiver reports abandoned unicasts, because no view has marked their position.
    AbandonedUnicastsReported,
    /// UNICAST4 counts a part of a streamed state towards the next acknowledgement.
    StateCountsTowardsAck,

    // Flow control and fragmentation
    /// A credit request proves no loss, because GMS defers multicasts for a pending view.
    CreditRequestDuringPendingView,
    /// A member whose credit or acknowledgement is overdue is told the last seqno by unicast.
    OverdueMemberPolled,
    /// A message above the maximum credit is refused although it would be charged to no account.
    UnchargedMessageTooLarge,
    /// A withdrawal removes queued fragments that precede the one with the send token.
    LeadingFragmentsWithdrawn,
    /// The timeout of a send flagged `RSVP` starts before its wait for credit.
    RsvpFlagSetsDeadline,
    /// A synchronous send times out while it waits for credit.
    SyncSendExpiresWithoutCredit,
    /// A waiting send to a departed member is refused while a state transfer holds the view.
    SendToDepartedRefusedDuringFetch,
    /// A merge discards fragments that the sequencer of this member's subgroup had ordered.
    OwnSubgroupFragmentsDiscarded,
    /// A merge discards fragments that a reunited sequencer had ordered before its merge boundary.
    FragmentsBeforeBoundaryDiscarded,
    /// A merge keeps ordered fragments that were sent in the merged view and passed up before it.
    FragmentsOfMergedViewKept,
    /// An incomplete message is discarded because its stream was interrupted.
    InterruptedMessageDiscarded,
    /// A fragment is dropped, because later unicasts overtook it and were refused before a merge.
    FragmentBehindRefusedUnicasts,

    // Total order
    /// A forward is dropped because it precedes its author's restart.
    OutdatedForwardDropped,
    /// A reunited member's forward is queued while the sequencer still installs the merged view.
    ForwardPrecedesMergedView,
    /// The sequencer's credit covers the payload of a message, but not its encoding.
    EncodingExceedsOrderingBudget,
    /// The sequencer has credit, but orders one message at a time while fragments await repetition.
    RepetitionLimitsOrdering,
    /// The last messages of a replaced sequencer are discarded when it announces the end of its
    /// term.
    EndOfTermDiscardsMessages,
    /// A held message of a former sequencer is kept, but its credit is returned.
    FormerSequencerCreditReturned,
    /// A message is skipped because it was ordered for another subgroup before the merge.
    OrderedForOtherSubgroup,
    /// `FlushIncomplete` names a removed member whose ordered messages waited for the view.
    HeldOrderedTailReported,
    /// `FlushIncomplete` names an author that was a member only in skipped views.
    AuthorOfSkippedViewReported,
    /// A member delivers the stream of a sequencer all of whose views it skips.
    SkippedTermDelivered,
    /// A member reports that the others may not deliver such a term, because it has seen other views.
    DoubtfulTermReported,
    /// After a merge, a member of this partition forwards a message again that this member has delivered.
    OwnSideForwardsAgain,
    /// A message without loopback in an ordered run is reported to state transfer as skipped.
    OrderedRunSkipsLoopback,
    /// A multicast that a view has released queues behind those that must be forwarded again.
    SendQueuesBehindRestart,
    /// A position report of uniform order passes forwards that wait for credit.
    PositionReportBypassesFlowControl,

    // Acknowledgements
    /// RSVP forgets an acknowledged message that is still in a receive window.
    EarlyAckForgotten,
    /// A member that has left does not answer a pending flush.
    FlushUnansweredAfterLeave,
    /// A flush target is ignored until this member has the view that it refers to.
    FlushTargetOfLaterView,
    /// An acknowledgement is sent in order, so that it cannot overtake the report of a failure.
    AckFollowsFailure,
    /// An acknowledgement that covers an earlier term waits for messages that uniform order holds.
    AckAwaitsEarlierTerm,
    /// An acknowledgement waits for the held messages of a term that began in a skipped view.
    AckAwaitsSkippedView,
    /// An acknowledgement stops waiting for a gap in a unicast connection that was replaced.
    AckSkipsReplacedConnection,
    /// A probe shows that a member has missed an ordered synchronous multicast.
    MissedOrderedSendReported,
    /// A send to a subset completes while a copy for a member that it no longer awaits is queued.
    SendCompletesWithQueuedCopy,
    /// A send completes without a removed member, whose unicasts therefore remain unconfirmed.
    RemovedMemberStaysUnconfirmed,
    /// A multicast that was sent in a merged view, before RSVP had that view, awaits the reunited
    /// members.
    SendAwaitsReunitedMembers,
    /// A session opens after a merge, and only the subscriber knows that it may lack messages.
    ReunitedPublisherUnaware,
    /// A publisher uses another member's copy of the table of a silent peer.
    TableBorrowed,
    /// A subscribe has returned that a borrowed table lacks.
    BorrowedTableOutdated,
    /// A member that leaves withholds the frames that its close has listed as unsent.
    AbandonedFramesWithheld,
    /// A close refuses a synchronous send that flow control has not admitted.
    QueuedSyncSendClosed,
    /// A refused `RSVP_NB` message is forgotten.
    BackgroundSendRefused,

    // State transfer
    /// A snapshot is postponed while multicasts are held for a view.
    SnapshotAwaitsView,
    /// A member discards the second copy of an ordered message that its fetched state lacks.
    DiscardedCopyBecomesGap,
    /// A snapshot does not wait for an incomplete message that the requester can reassemble.
    SnapshotDividesMessage,
    /// A snapshot is postponed for messages that an out-of-band message has overtaken.
    SnapshotAwaitsOvertakenMessages,
    /// A state lists a former member's out-of-band messages beyond its digest.
    StateListsTailOfFormerMember,
    /// A state is sent at once although flow control blocks unicasts to the requester.
    StateBypassesFlowControl,
    /// A requester demands a state with a message that it has delivered out of order.
    StateMustCoverOutOfBand,
    /// The response to an earlier request arrives while the same provider is asked again.
    LateStateResponseDropped,
    /// A held ordered message is recorded as a gap, because the provider joined or merged after it.
    HeldMessagePrecedesProvider,
    /// A multicast is reported as lost, because it lies in a gap of the state's contents.
    GapInStateReported,
    /// A unicast is held behind the held view that adds its sender.
    UnicastAwaitsHeldView,
}
