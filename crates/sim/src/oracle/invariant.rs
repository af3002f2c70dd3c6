//! The invariants that the simulator checks.

use std::fmt;
use std::str::FromStr;

macro_rules! invariants {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// A property that every simulated run must have.
        ///
        /// A name with a slash, such as `delivery/time`, is an aspect of another invariant. Its
        /// cases are counted separately, but its violations are reported under that invariant.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Invariant {
            $($(#[$doc])* $variant,)*
        }

        impl Invariant {
            /// Every invariant.
            pub const ALL: &[Invariant] = &[$(Invariant::$variant,)*];

            /// Returns the name used in reports, in `.ci/floors` and in the documentation.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Invariant::$variant => $name,)*
                }
            }
        }
    };
}

invariants! {
    // Views
    /// Every view contains the member that installs it.
    SelfInclusion = "self-inclusion",
    /// View numbers increase.
    ViewOrder = "view-order",
    /// Views with equal ids are equal.
    ViewAgreement = "view-agreement",
    /// A view's creator is one of its members, and a merged view's creator is the merge leader.
    ViewCreator = "view-creator",
    /// A view has no duplicate members, and none that never asked to join.
    ValidMembers = "valid-members",
    /// All layers see the same views.
    LayerAgreement = "layer-agreement",
    /// A coordinator has only one successor.
    SingleSuccessor = "single-successor",
    /// The subgroups of a merged view are views that existed.
    MergeSubgroups = "merge-subgroups",
    /// A dead member never reappears in a view.
    NoResurrection = "no-resurrection",
    /// At rest, no view contains a departed member.
    NoStaleMembers = "no-stale-members",
    /// Every view change has a cause.
    ViewCause = "view-cause",
    /// A live, reachable member is not suspected.
    SuspicionAccuracy = "suspicion-accuracy",
    /// A failed member is excluded from all views in time.
    TimelyExclusion = "timely-exclusion",
    /// A witnessed crash does not wait for the heartbeat timeout.
    PromptExclusion = "timely-exclusion/prompt",
    /// A leave completes. The member's accepted messages arrive, or the close reports the loss.
    CleanLeave = "clean-leave",
    /// A leave is confirmed.
    ConfirmedLeave = "clean-leave/confirmed",
    /// A join completes in time.
    TimelyJoin = "timely-join",
    /// There is one coordinator, the first member of its view.
    SingleCoordinator = "single-coordinator",
    /// Every view shows the metadata of its members.
    ViewMetadata = "view-metadata",

    // Convergence
    /// All live members converge on one view.
    Convergence = "convergence",
    /// No membership change is in progress at rest.
    SettledMembership = "settled-membership",
    /// Each side of a long partition converges on a view of itself.
    PartitionViews = "partition-views",
    /// The number of views is bounded.
    BoundedViews = "bounded-views",

    // Delivery
    /// Only sent messages are delivered, at most once.
    Integrity = "integrity",
    /// Delivery is FIFO.
    FifoOrder = "fifo-order",
    /// Delivery has no gaps.
    NoGaps = "no-gaps",
    /// Only messages from members are delivered.
    SenderInView = "sender-in-view",
    /// An accepted message is delivered.
    Delivery = "delivery",
    /// An accepted message is delivered in time.
    DeliveryTime = "delivery/time",
    /// The last message of a burst is delivered.
    LastDelivery = "last-delivery",
    /// The first message after a join is delivered.
    FirstDelivery = "first-delivery",
    /// Out-of-band messages are delivered.
    OobDelivery = "oob-delivery",
    /// Unreliable messages are delivered at most once and never retransmitted.
    UnreliableOnce = "unreliable-once",
    /// Regular messages are consumed one at a time.
    SerialConsumption = "serial-consumption",
    /// Survivors agree on the tails of departed members.
    TailAgreement = "tail-agreement",
    /// `FlushIncomplete` is not raised without cause.
    TailWarning = "tail-agreement/event",
    /// With view synchrony, members that install the same two views deliver the same messages in
    /// between.
    ViewSynchrony = "view-synchrony",
    /// A view is not reported as unsynchronized without cause.
    SynchronyWarning = "view-synchrony/event",
    /// A refused message uses no seqno and is never delivered.
    CleanRefusal = "clean-refusal",
    /// An idle group is quiet.
    Quiescence = "quiescence",
    /// Retransmissions are bounded.
    BoundedResends = "bounded-resends",
    /// Only available messages are requested for retransmission.
    ValidNaks = "valid-naks",
    /// No packet exceeds the maximum size.
    PacketSize = "packet-size",
    /// Bundling and fragmentation do not change deliveries.
    TransparentFraming = "transparent-framing",

    // Total order
    /// With total order, members deliver common messages in the same order.
    TotalOrder = "total-order",
    /// A sequencer change loses and duplicates nothing.
    SequencerFailover = "sequencer-failover",
    /// A sequencer change delays no send for long.
    TimelyFailover = "timely-failover",
    /// With uniform order, a message that any member delivers is delivered by all survivors in
    /// every partition.
    UniformDelivery = "uniform-delivery",

    // Flow control
    /// Credit stays within its bounds.
    CreditBounds = "credit-bounds",
    /// Credit is never duplicated.
    NoExcessCredit = "no-excess-credit",
    /// Only members have credit accounts.
    MemberAccounts = "member-accounts",
    /// Credit is never lost.
    NoLostCredit = "no-lost-credit",
    /// New accounts are full, and no sender waits for a departed member.
    AccountLifecycle = "account-lifecycle",
    /// Protocol messages use no credit.
    FreeControl = "free-control",
    /// Only application data passes flow control.
    OnlyDataCharged = "free-control/message",
    /// Receiver memory is bounded.
    ReceiverMemory = "receiver-memory",
    /// Every send of a live member completes.
    SendCompletion = "send-completion",
    /// Duplicate grants and credit requests have no effect.
    IdempotentGrants = "idempotent-grants",

    // Resources
    /// Retransmission buffers are bounded, and only control traffic exceeds a send window.
    BoundedBuffers = "bounded-buffers",
    /// Total buffer memory is bounded.
    BoundedMemory = "bounded-memory",
    /// Buffers are empty once all messages are stable.
    DrainedBuffers = "drained-buffers",
    /// Only members have windows.
    MemberWindows = "member-windows",
    /// No connection or timer is leaked.
    NoLeaks = "no-leaks",
    /// At rest, a stack holds no send that was neither admitted nor refused.
    ResolvedTokens = "resolved-tokens",
    /// Time advances after a bounded number of steps.
    NoLivelock = "no-livelock",
    /// No member panics.
    NoPanic = "no-panic",
    /// After every turn, each layer passes its own
    /// [checks](rgroups_core::Protocol::check_invariants).
    LayerState = "layer-state",

    // Stability
    /// Only messages that all members have are purged.
    SafePurge = "safe-purge",
    /// The seqnos of each window are consistent.
    ConsistentDigests = "consistent-digests",
    /// Stability never regresses.
    MonotonicStability = "monotonic-stability",
    /// Rounds of STABLE complete although members keep restarting.
    TimelyStability = "timely-stability",

    // Synchronous sends
    /// Synchronous sends return in time.
    SyncDeadline = "sync-deadline",
    /// A member that acknowledged a message has it.
    TruthfulAck = "truthful-ack",
    /// An outcome lists every addressed member, and no later joiner.
    CompleteOutcome = "complete-outcome",
    /// A synchronous send ends when no member is left to wait for.
    SyncCompletion = "sync-completion",
    /// An acknowledgement or a flush covers all earlier messages.
    CumulativeAck = "cumulative-ack",
    /// A failure to process a covered message is reported.
    ReportedFailure = "reported-failure",
    /// Every flush ends.
    FlushCompletion = "flush-completion",

    // State transfer
    /// A state request ends in time, and succeeds without faults.
    TimelyState = "timely-state",
    /// A state matches its provider's deliveries, and later messages follow without gap or
    /// duplicate. A member reports a multicast as missing from its state only if it is.
    ConsistentState = "consistent-state",
    /// Buffered state data never exceeds its window.
    StateWindow = "state-window",

    // RPC
    /// RPCs and operations on JGroups-compatible counters end by their deadline.
    CallDeadline = "call-deadline",
    /// An RPC has one accurate result per target.
    RpcResults = "rpc-results",
    /// A target that left, or returned by a merge, is not awaited.
    RpcTargetRemoval = "rpc-target-removal",
    /// Only successful responses end an RPC early.
    RpcEarlyReturn = "rpc-early-return",
    /// An RPC executes at most once, only at its targets, and its response arrives.
    /// After convergence, so does the response of a JGroups-compatible counter or map.
    RpcExecution = "rpc-execution",
    /// Without faults, a response arrives in time.
    RpcResponseTime = "rpc-execution/time",
    /// Nested RPCs complete with values.
    NestedRpc = "nested-rpc",

    // Direct topics
    /// A publisher's messages on a topic are delivered intact, at most once and in order.
    TopicOrder = "topic-order",
    /// A publish that starts after a subscribe has returned is delivered, or the subscription gets a gap.
    TopicDelivery = "topic-delivery",
    /// There is no gap without a fault or a merge, and none from an incomplete close without a missing message.
    TopicGap = "topic-gap",
    /// At rest, a member that watches a route knows exactly the members that want it.
    WatchedServers = "watched-servers",

    // Transport and discovery
    /// Each pair of members has one connection.
    SingleConnection = "single-connection",
    /// Foreign traffic leaves no state behind.
    NoForeignState = "no-foreign-state",
    /// A bulk transfer sends at most 1.25 bytes per byte delivered. Only the `congestion` tests
    /// check this, on random Ethernet links.
    BoundedOverhead = "bounded-overhead",
    /// After the faults, a discovery store lists exactly the running members.
    DiscoveryEntries = "discovery-entries",
    /// A message to an address that the discovery source does not list names its recipient.
    ScopedDiscovery = "scoped-discovery",
    /// At rest, the bookkeeping of the layers and the time of a view change are those of a new group.
    NoAgeing = "no-ageing",
    /// The probes of UDP congestion control are bounded by the data and the time.
    BoundedProbes = "bounded-probes",

    // Reporting
    /// Exclusions, merges and long waits for credit are reported to the application.
    Observability = "observability",

    // The simulator
    /// A seed determines its run.
    Determinism = "determinism",
    /// The stack configuration of a run is valid.
    ValidPlan = "valid-plan",
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Invariant {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.iter().find(|invariant| invariant.name() == name);
        found.copied().ok_or_else(|| format!("unknown invariant {name:?}"))
    }
}
