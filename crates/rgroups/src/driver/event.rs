//! The events that an application receives.

use crate::{Address, Message, StateResponder, View, ViewId};

/// An event of a channel. Events are returned in delivery order.
///
/// A message is always delivered in a view that contains its sender. That need not be the view in
/// which it was sent: members install a view at different times, so it can be an earlier or a later
/// one. With view synchrony, all members deliver a reliable multicast in the same view.
///
/// An [administrative](crate::ChannelBuilder::administrative) sender is omitted from that view.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// A view was installed.
    View(View),
    /// A message was delivered.
    Message(Message),
    /// This member was excluded from the group and is rejoining. Messages sent in the meantime may
    /// be lost.
    Rejoining {
        /// A human-readable reason.
        reason: String,
    },
    /// Another member has [evicted](crate::Channel::evict) this one, or sends messages that this one
    /// can [neither decode nor skip](crate::Evicted::unreadable_class). The channel closes.
    Evicted(crate::Evicted),
    /// A member was excluded, and the surviving members may differ in its last messages: some
    /// survivors could not be queried, or only JGroups members had some of the messages.
    ///
    /// The event precedes the view that removes the member. Without it, all survivors deliver the
    /// same messages of that member.
    /// - With NAKACK4 (`udp-new.xml`, `tcp-new.xml`), and in total order with a JGroups member, the
    ///   survivors reach no agreement. Unless only one member survives, the event precedes every
    ///   removal, including a graceful leave, whether or not a message was lost.
    /// - In total order, the messages of a removed sequencer include those that it ordered for
    ///   other members. A JGroups member that survives the sequencer may deliver those in a
    ///   different order.
    /// - With `NAKACK2.discard_delivered_msgs`, the event also names a sequencer that a merge
    ///   replaces, although it remains a member. Its subgroup may differ in the last messages that
    ///   it ordered.
    /// - The event can name a member that was only in views that this member skipped. That member's
    ///   ordered messages are not delivered here.
    FlushIncomplete {
        /// The members whose messages are affected.
        of: Vec<Address>,
    },
    /// The members of a view may have delivered different messages before it, although this member
    /// has enabled `GMS.view_synchrony` (see <https://github.com/rgroups/rgroups/blob/main/docs/guide/view-synchrony.md>). Either a member of
    /// the view does not take part in view synchrony, or a member did not respond in time.
    ///
    /// The event precedes the view. If a view is not preceded by this event, its members delivered
    /// the same messages before it.
    ///
    /// In total order, the event can also follow the view that it names. This happens after a
    /// merge, if this member delivered a message before the merged view and other members deliver
    /// the same message after installing it.
    NotSynchronous {
        /// The affected view.
        view: ViewId,
    },
    /// With [uniform order](crate::Config::with_uniform_order), the multicasts from this event
    /// until the next view may not reach every member.
    ///
    /// Either they were in flight when the view changed, so only the members that enter the next
    /// view with this member are certain to deliver them; or the view contains JGroups members,
    /// which do not report the messages that they have.
    NotUniform,
    /// Reliable messages of a sender are missing. The event takes their place among that sender's
    /// messages. There are these causes:
    ///
    /// - This member read too slowly, and more than
    ///   [`inbound_limit`](crate::ChannelBuilder::inbound_limit) was queued. Only a sender that ignores
    ///   backpressure can cause that: a JGroups member that sets `NO_FC`, or a stack without flow control.
    /// - The sender had excluded this member, and no merged view marks the position of the loss.
    /// - A protocol dropped the message, for example because it exceeds
    ///   `COMPRESS.max_decompressed_size`. If its topic was unreadable, it may not have been a raw message.
    /// - A fetched state lacks the multicasts although it contains later ones of the same sender, so they
    ///   can no longer be delivered in order. The same holds for a Java member's multicast that the state
    ///   lacks and whose first fragments preceded this member's join.
    MessagesDropped {
        /// The sender of the dropped messages.
        from: Address,
        /// The number of messages dropped since the last such event. After an exclusion, it is a
        /// lower bound.
        count: u64,
    },
    /// A message was not delivered, because it contains a [Java class](crate::streamable) without a
    /// decoder. The event takes the message's place in the order.
    ///
    /// The sender's credit is returned, and the message counts as [failed](crate::Events::fail). If it
    /// was an RPC, the caller has received an exception.
    MessageSkipped {
        /// The sender.
        from: Address,
        /// The first class of the message that has no decoder.
        class: crate::streamable::Class,
    },
    /// This member is about to exclude another member.
    ///
    /// The event is raised at the member that creates the next view, before that view. No view
    /// follows if the suspect responds at the last moment.
    Suspected {
        /// The suspected member.
        member: Address,
        /// The member that first raised the suspicion.
        by: Address,
        /// A human-readable reason, such as "no heartbeat for 41.2 s". It does not mention
        /// verification, because an excluded member has always failed to respond.
        reason: String,
    },
    /// A state transfer completed, but its future or [`StateReader`](crate::StateReader) was dropped
    /// before it returned. The multicasts that the state contains are not delivered, and some may
    /// have been acknowledged. Fetch the state again.
    StateDiscarded,
    /// Another member requests this member's state. Dropping the responder refuses the request.
    StateRequested(StateResponder),
}
