//! The events that an application receives.

use crate::{Address, Message, PrimaryStatus, StateResponder, View, ViewId};

/// Something that happened, in order of delivery.
///
/// A message is always delivered in a view that contains its sender. That need not be the view in
/// which it was sent: members install a view at different times, so it can be an earlier or a later
/// one. With view synchrony, all members deliver a reliable multicast in the same view.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// A view was installed.
    View(View),
    /// A message arrived.
    Message(Message),
    /// We were excluded from the group and are joining anew; messages sent in between may be lost.
    Rejoining {
        /// Why, in words.
        reason: String,
    },
    /// A member was excluded, and whether all that survived it deliver the same of its last messages
    /// is not known: not all of them could be asked, or only JGroups members had some. Comes before
    /// the view without that member. Without this event they do deliver the same.
    ///
    /// With NAKACK4 (`udp-new`, `tcp-new`) the survivors cannot give each other messages. They compare
    /// what they have delivered, and all of them get this event if it differs. In total order, the
    /// messages of a removed sequencer include those that it ordered for other members.
    /// A Java member that survives the sequencer may deliver those in a different order. With NAKACK4,
    /// the ordered messages of any other removed member are not compared. A survivor that lags behind
    /// the sequencer discards them and gets this event at that moment, after the view. The event also
    /// names a sequencer that a merge replaces, although it stays a member: its subgroup may differ
    /// in the last messages that it ordered. It can also name a member that was only in views that
    /// this member skipped; its ordered messages are not delivered here.
    FlushIncomplete {
        /// The former members whose messages are meant.
        of: Vec<Address>,
    },
    /// The members that come into this view may not have delivered the same before it, although this
    /// member wants that (`GMS.view_synchrony`, docs/guide/view-synchrony.md): a member of the view does
    /// not take part, or somebody did not answer in time. Comes before the view. Without this event
    /// they did deliver the same.
    ///
    /// In total order it can also follow the view that it names: after a merge, when other members
    /// deliver a message in that view which this member had delivered before it.
    NotSynchronous {
        /// The view.
        view: ViewId,
    },
    /// With [uniform order](crate::Config::with_uniform_order): the multicasts from here until the next view are
    /// not known to be at every member. Either they were on their way when the view changed, and only those who
    /// come into the next view with this member deliver them for certain; or the view has members of JGroups, which
    /// do not say what they have.
    NotUniform,
    /// Reliable messages were dropped because this member read too slowly and more than
    /// [`inbound_limit`](crate::ChannelBuilder::inbound_limit) was queued. Only a sender that ignores
    /// backpressure can cause it: a JGroups member that sets `NO_FC`, or a stack without flow
    /// control. The event follows the messages that were queued at the time.
    ///
    /// It is also raised for multicasts that a fetched state lacks although it contains later ones
    /// of the same sender, because they can no longer be delivered in order.
    MessagesDropped {
        /// Their sender.
        from: Address,
        /// How many messages were dropped since the last such event.
        count: u64,
    },
    /// This member is about to exclude another one. Comes before the view without it, at the member
    /// that makes that view; no view follows if the suspect is heard in the last moment.
    Suspected {
        /// Who.
        member: Address,
        /// Who accused it first.
        by: Address,
        /// Why, in words: "no heartbeat for 41.2 s". What verified the suspicion is not part of it:
        /// whoever is excluded has not answered.
        reason: String,
    },
    /// Whether the installed view is the primary one is known now, or not known any more. Only where
    /// the stack has PRIMARY. A view begins as [`PrimaryStatus::Unknown`].
    Primary {
        /// The view.
        view: ViewId,
        /// What is said of it.
        primary_status: PrimaryStatus,
    },
    /// A state transfer completed, but its future or [`StateReader`](crate::StateReader) was dropped
    /// before it returned. The multicasts that the state contains are not delivered, and some may
    /// have been acknowledged. Fetch the state again.
    StateDiscarded,
    /// A member asks for our state. Ignoring it tells that member that there is none.
    StateRequested(StateResponder),
}
