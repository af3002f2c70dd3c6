//! What layers tell each other (events, in order, changing state) and ask each other (queries,
//! answered at once by `&self`).

use crate::stack::app::{AnswerState, FetchState, TakeState};
use crate::types::suspensions::Suspension;
use crate::wire::PingData;
use crate::{AnyValue, Digest, OpId, Suspicion, Uuid, View, ViewId, Withdrawal};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

/// Direction of travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dir {
    /// Towards the network.
    Down,
    /// Towards the application.
    Up,
}

/// Declares [`Event`] with one variant per contract, and the conversions into it.
macro_rules! contracts {
    ($($(#[$doc:meta])* $variant:ident($contract:ident),)*) => {
        /// A notification that travels layer by layer. Any layer may stop it.
        #[derive(Clone, Debug)]
        pub enum Event {
            $($(#[$doc])* $variant($contract),)*
            /// An event of a protocol defined outside this crate.
            Extension(AnyValue),
        }

        $(impl From<$contract> for Event {
            fn from(event: $contract) -> Self {
                Event::$variant(event)
            }
        })*
    };
}

contracts! {
    /// Joining, leaving, views and merges.
    Membership(MembershipEvent),
    /// Finding members and their physical addresses.
    Discovery(DiscoveryEvent),
    /// Suspecting members and verifying suspicions.
    Failure(FailureEvent),
    /// Digests, and the purging of stable multicasts.
    Stability(StabilityEvent),
    /// Agreeing on delivered messages before a view is installed.
    Flush(FlushEvent),
    /// Synchronous sends and their acknowledgements.
    Ack(AckEvent),
    /// Backpressure, and the withdrawal of queued messages.
    Flow(FlowEvent),
    /// State transfer.
    State(StateEvent),
}

/// Joining, leaving, views and merges.
#[derive(Clone, Debug)]
pub enum MembershipEvent {
    /// Down, from the application: join the group.
    Connect,
    /// Down, from the application: leave the group.
    Disconnect,
    /// Down, from the entry layer: the application closes, and its calls end. `Disconnect` follows when
    /// what it has sent has arrived.
    Closing,
    /// Down, then up, from GMS: this view is installed. `Group::view` already shows it.
    View(Arc<View>),
    /// Down, from GMS at a coordinator: this view is about to be multicast; create what joiners
    /// need.
    PendingView(Arc<View>),
    /// Down, from GMS: the join is complete, data may be delivered.
    BecomeServer,
    /// Up from MERGE3 to GMS: differing views exist.
    MergeViews {
        /// These, by the member that was asked and has told each.
        views: Vec<(Uuid, View)>,
        /// Which view others, who were not asked, announced before.
        announced: Vec<(Uuid, ViewId)>,
    },
    /// Down from GMS to MERGE3: announce the view at once.
    AnnounceView,
    /// Up, from MERGE3, STABLE and reliable multicast: this member has a newer view than ours, or
    /// sends although it is not in ours.
    NewerView(Uuid),
    /// Up and down, from GMS: this member has asked to leave. Up only, if another leaver reports that.
    Leaves(Uuid),
    /// Down, from flow control: messages wait for these members, which gave no credit for as long as
    /// the configuration bears; the coordinator is to exclude them.
    Exclude(Vec<Uuid>),
    /// Up, from PRIMARY: what is said of the installed view has changed.
    Primary(crate::PrimaryStatus),
}

/// Finding members and their physical addresses.
#[derive(Clone, Debug)]
pub enum DiscoveryEvent {
    /// Down to discovery: find members.
    FindMembers {
        /// Who asks; comes back with the answers.
        purpose: Purpose,
        /// Who is looked for; `None`: everybody.
        wanted: Option<Vec<Uuid>>,
    },
    /// Up from discovery: what was found. For [`Purpose::Join`] once, when the wait is over; for
    /// the others once per answer.
    Found {
        /// Who asked.
        purpose: Purpose,
        /// What answered.
        members: Vec<Found>,
    },
    /// Up from the transport to discovery: messages for this member wait for its address.
    WhoHas(Uuid),
    /// Down from discovery to the transport: the address book has news of this member.
    AddressLearned(Uuid),
    /// Up from the transport to discovery: nobody listens at this address; `None`: nobody else is
    /// on the hub.
    ConnectionRefused(Option<SocketAddr>),
}

/// Suspecting members and verifying suspicions.
#[derive(Clone, Debug)]
pub enum FailureEvent {
    /// Up: these members are suspected. Below VERIFY_SUSPECT unverified, above it verified.
    Suspect(Vec<Suspicion>),
    /// Down, from VERIFY_SUSPECT: these members are suspected and being asked.
    Verify(Vec<Uuid>),
    /// Up or down: these members are alive after all.
    Unsuspect(Vec<Uuid>),
    /// Up from the edge: the suspect's own address refuses connections on every port; nobody
    /// listens there any more (DECISIONS 25).
    Refuses(Uuid),
}

/// Digests, and the purging of stable multicasts.
#[derive(Clone, Debug)]
pub enum StabilityEvent {
    /// Down, from GMS: create windows for the members of this digest that have none.
    SetDigest(Digest),
    /// Down, from GMS at a merge: as `SetDigest`, and jump forward where the digest is ahead.
    MergeDigest(Digest),
    /// Down, from state transfer: replace all windows but the own one.
    OverwriteDigest(Digest),
    /// Down, from STABLE: everybody has these (delivered) numbers; `received` is the highest
    /// number anybody had.
    Stable(Digest),
    /// Down, from GMS or state transfer: nothing becomes stable until `ResumeStable` for the same
    /// reason, or for at most this long.
    SuspendStable(Suspension, core::time::Duration),
    /// Down: this is no reason any more.
    ResumeStable(Suspension),
    /// Down, from GMS at a merge: so much was sent by these members, whose windows go on where they
    /// are. What is missing of it is asked for.
    SentSoFar(Digest),
    /// Up, from STABLE in views with members of other toolkits: as `Stable`.
    StableEverywhere(Digest),
    /// Up, from reliable multicast: this member asks for multicasts that are gone here.
    AskedForStable(Uuid),
}

/// Agreeing on delivered messages before a view is installed.
#[derive(Clone, Debug)]
pub enum FlushEvent {
    /// Down, from GMS: this view is accepted, and waits until those that stay agree on the last
    /// messages of those that do not. Answered by `Repaired`.
    Freeze {
        /// The view.
        view: Arc<View>,
        /// They also agree on their own messages, and wait so long for who says nothing: the change
        /// of the view is synchronous.
        synchronous: Option<Duration>,
    },
    /// Up, from reliable multicast: the frozen view may be installed.
    Repaired {
        /// Which.
        view: ViewId,
        /// All agree, where they were to agree on everything. If not, nobody answered in time.
        agreed: bool,
    },
    /// Down, from GMS: a view was installed, and the application knows. What was held back for a
    /// synchronous change of the view goes on.
    Thaw,
    /// Down, from GMS: the frozen view is a merged one, which no other replaces, and the next is due.
    ViewOvertaken,
    /// Down, from SEQUENCER: some members deliver a message in the installed view, and others
    /// delivered it before that view.
    DeliveredInAnotherView,
    /// Up, from reliable multicast: these hold up a synchronous change of the view.
    HoldsUpView(Vec<Uuid>),
    /// Up, from reliable multicast: these survivors do not seem to know the frozen view.
    MissesView(Vec<Uuid>),
}

/// Synchronous sends and their acknowledgements.
#[derive(Clone, Debug)]
pub enum AckEvent {
    /// Down, from the entry layer, again and again before a leave: this member (`None`: every member) is
    /// asked to confirm what was sent to it until the first of these events.
    Confirm(Option<Uuid>),
    /// Down, from the entry layer: the application cancelled this call after it had ended, and so
    /// has not seen its outcome.
    OutcomeDiscarded(OpId),
    /// Down, from RSVP: these members have not acknowledged a synchronous send for a while; from
    /// flow control: they owe credit. The reliable layers remind them of what they may miss.
    Unacknowledged(Vec<Uuid>),
    /// Up, from the reliable layers: a message of `from` that asks for an acknowledgement under this
    /// id is in the window, all fragments of it, perhaps behind others that are missing.
    SyncArrived {
        /// Its sender.
        from: Uuid,
        /// The id, as it travelled.
        id: i16,
    },
    /// Down, from RSVP: these members have not acknowledged our message of this id for a while. It
    /// goes out to them again.
    RepeatSync {
        /// The id, as it travels.
        id: i16,
        /// Who is missing.
        to: Vec<Uuid>,
    },
    /// Down, from the entry layer to RSVP: the call `op` waits until everybody has delivered what
    /// anybody has multicast so far.
    Flush {
        /// The call.
        op: OpId,
        /// When the wait ends; `None`: never.
        until: Option<crate::Time>,
    },
    /// Up, from the reliable layers: our message of this id, and all before it, have arrived, though
    /// nobody acknowledged it to RSVP.
    SyncCovered {
        /// The id, as it travelled.
        id: i16,
        /// At whom; `None`: at every member of the view.
        by: Option<Uuid>,
    },
}

/// Backpressure, and the withdrawal of queued messages.
#[derive(Clone, Debug)]
pub enum FlowEvent {
    /// Down, from the stack: a call of the own application began to wait (`true`) or none waits
    /// any more (DECISIONS 16).
    CallsPending(bool),
    /// Down, from the stack: see [`crate::Command::Overrun`].
    Overrun(u64),
    /// Down, from the entry layer: whoever holds a message of this call that was not admitted yet
    /// takes it back and resolves its token.
    Withdraw {
        /// The call.
        op: OpId,
        /// Why.
        cause: Withdrawal,
    },
    /// Up, from flow control and RSVP: a line that was full takes messages again.
    Writable,
    /// Up, from reliable multicast: so much of what this member multicast is not stable that no
    /// more may follow (`full`), or again there is room.
    OwnWindow {
        /// No multicast may be admitted.
        full: bool,
    },
}

/// State transfer.
#[derive(Clone, Debug)]
pub enum StateEvent {
    /// Up, to state transfer: these multicasts do not reach the application, although the digest
    /// covers them.
    Skipped {
        /// The member whose sequence numbers they have.
        of: Uuid,
        /// The sequence number before the first one.
        after: i64,
        /// The sequence number of the last one.
        last: i64,
    },
    /// Up, from SEQUENCER to state transfer: a message was ordered again and is not delivered, because
    /// this member has delivered it before.
    OrderedAgain {
        /// The member that sent it.
        author: Uuid,
        /// The author's own sequence number.
        seqno: i64,
    },
    /// Down, from the entry layer to state transfer: fetch a state.
    FetchState(FetchState),
    /// Down, from the entry layer to state transfer: the application's answer to a request.
    AnswerState(AnswerState),
    /// Down, from the entry layer to state transfer: how far the application has taken a state.
    TakeState(TakeState),
}

/// Why members are looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Purpose {
    /// GMS, to join.
    Join,
    /// MERGE3, to announce the own view.
    Merge,
    /// The transport, to learn addresses.
    Addresses,
}

/// A member that discovery found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The member.
    pub member: Uuid,
    /// It is in a group.
    pub server: bool,
    /// It is the coordinator of its group.
    pub coordinator: bool,
    /// It said so itself; else another member did.
    pub first_hand: bool,
    /// Where it is, if it said so.
    pub physical: Option<SocketAddr>,
}

impl Found {
    /// From discovery data that `src` sent; `None` if it describes no member identity.
    #[must_use]
    pub fn from_ping(src: Uuid, p: &PingData) -> Option<Self> {
        let member = p.sender.as_ref()?.uuid()?;
        Some(Found {
            member,
            first_hand: member == src,
            server: p.server || p.coordinator,
            coordinator: p.coordinator,
            physical: p.physical.and_then(|a| a.socket_addr()),
        })
    }
}

impl Event {
    /// [`StateEvent::Skipped`] for one multicast.
    pub(crate) fn skipped(of: Uuid, seqno: i64) -> Self {
        Event::State(StateEvent::Skipped { of, after: seqno.saturating_sub(1), last: seqno })
    }
}
