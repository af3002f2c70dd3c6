//! Send tokens, which track the admission of outgoing messages, and receipts, which track the
//! consumption of incoming ones.

use crate::{SendRefusal, Uuid};
use alloc::vec::Vec;

/// The reason why the message of an operation is withdrawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Withdrawal {
    /// The deadline has passed.
    Expired,
    /// The caller cancelled the operation.
    Cancelled,
    /// The application closed the channel.
    Closed,
}

impl Withdrawal {
    /// Returns the refusal that completes the operation. `by` lists the members that blocked its
    /// message.
    pub(crate) fn refusal(self, by: impl FnOnce() -> Vec<Uuid>) -> SendRefusal {
        match self {
            Withdrawal::Expired => SendRefusal::NotSent { by: by() },
            Withdrawal::Cancelled => SendRefusal::Withdrawn,
            Withdrawal::Closed => SendRefusal::Closed,
        }
    }
}

/// Identifies an *operation*: a request whose result the application awaits. The driver assigns the
/// ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpId(pub u64);

/// Identifies a *service*: a layer that handles typed requests, such as RPC or locks. By
/// convention, the id is the name of that layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServiceId(pub &'static str);

/// The obligation to notify an owner when a message is refused or *admitted*, that is, let through
/// by flow control to be sent.
///
/// The token travels in the message. A layer that queues the message keeps the token, and a layer
/// that sends or drops it must call [`crate::Cx::resolve`]. Clones of a message have no token. The
/// stack counts created and resolved tokens; the counts are equal when it is idle.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "the owner of a dropped token is never notified"]
pub struct SendToken {
    pub(crate) owner: Owner,
    /// The operation id for the application, or a value that the owning layer chose.
    pub(crate) key: u64,
    pub(crate) op: Option<OpId>,
}

impl SendToken {
    /// Returns the application's operation behind this token. A layer's token that replaces a token
    /// of the application has the same operation.
    #[must_use]
    pub fn op(&self) -> Option<OpId> {
        self.op
    }
}

/// The party that is notified when a token is resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    App,
    Layer(u8),
}

/// The kind of flow-control account in which a received message was counted. A member has one
/// credit account per peer and pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Pool {
    /// The message is exempt from flow control, so no credit is charged or returned for it.
    #[default]
    Exempt,
    /// Multicast flow control (MFC).
    Multicast,
    /// Unicast flow control (UFC).
    Unicast,
    /// The message was totally ordered, and is counted in the account of the sequencer that
    /// multicast it rather than that of its original sender. SEQUENCER returns the credit to that
    /// member.
    Ordered,
    /// The window of a direct route (ROUTES). The epoch identifies the route.
    Direct,
}

/// The credit and acknowledgement that are due when a received message is consumed.
///
/// Flow control and RSVP fill it in on the way up. The consumer of the message sums receipts into a
/// [`Consumed`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Receipt {
    /// The pool of the account.
    pub pool: Pool,
    /// The incarnation of the account. A receipt of an earlier incarnation returns no credit.
    pub epoch: u32,
    /// The credit to return, in bytes.
    pub bytes: u32,
    /// Whether a synchronous send waits for the consumption.
    pub rsvp: bool,
    /// The id of the counter with which RSVP tracks the message until it is consumed, so that it
    /// can acknowledge synchronous sends that follow it; 0 if there is none.
    pub segment_id: u32,
    /// The number that fragmentation gave the message, if it was reassembled. Fragmentation waits
    /// for the consumption of such messages.
    pub reassembled: Option<u32>,
}

/// The outcome of consuming messages.
///
/// Every disposition returns their credit, but only `Handled` lets them be reported as delivered.
/// Two dispositions combine to the greater one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Disposition {
    /// The application, or a service acting for it, processed them.
    #[default]
    Handled,
    /// They were discarded because the application has chosen not to receive messages.
    NotSubscribed,
    /// The application failed to process them, or they were dropped.
    Failed,
}

/// A report that messages of one sender are *consumed*: the application, or a layer that absorbs
/// messages, has finished with them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consumed {
    /// The sender.
    pub from: Uuid,
    /// The pool of the account.
    pub pool: Pool,
    /// The incarnation of the sender's credit account when the messages were received. If the
    /// account has been replaced since, no credit is returned.
    pub epoch: u32,
    /// Bytes consumed.
    pub bytes: u64,
    /// Messages consumed.
    pub messages: u32,
    /// Whether a synchronous send waits for the consumption.
    pub rsvp: bool,
    /// The id of the counter with which RSVP tracks the unconsumed messages, copied from
    /// [`Receipt::segment_id`]; 0 if there is none.
    pub segment_id: u32,
    /// Reported to the synchronous sends and flushes that cover these messages.
    pub disposition: Disposition,
    /// The number that fragmentation gave the message, if it was reassembled.
    pub reassembled: Option<u32>,
}

impl Consumed {
    /// Creates the report for one message.
    #[must_use]
    pub fn one(from: Uuid, r: Receipt) -> Self {
        Self {
            from,
            pool: r.pool,
            epoch: r.epoch,
            bytes: u64::from(r.bytes),
            messages: 1,
            rsvp: r.rsvp,
            segment_id: r.segment_id,
            disposition: Disposition::Handled,
            reassembled: r.reassembled,
        }
    }

    /// Adds `other` to this report and returns `true`, unless it belongs to another account or must
    /// be reported individually.
    pub fn absorb(&mut self, other: &Consumed) -> bool {
        let account = |c: &Consumed| (c.from, c.pool, c.epoch, c.segment_id, c.disposition);
        let same = account(self) == account(other);
        if !same || other.rsvp || other.reassembled.is_some() {
            return false;
        }
        self.bytes += other.bytes;
        self.messages += other.messages;
        true
    }

    /// Adds this consumption to the last entry of `list` if possible, or else appends it.
    #[inline]
    pub(crate) fn add_to(self, list: &mut Vec<Consumed>) {
        if !list.last_mut().is_some_and(|last| last.absorb(&self)) {
            list.push(self);
        }
    }
}
