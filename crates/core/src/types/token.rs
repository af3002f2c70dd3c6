//! Who waits for a message to leave (tokens, on the way down) and who counts that it was taken
//! (receipts, on the way up).

use crate::{SendRefusal, Uuid};
use alloc::vec::Vec;

/// Why the message of a call is taken back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Withdrawal {
    /// Its time is over.
    Expired,
    /// The caller gave it up.
    Cancelled,
    /// The application has closed.
    Closed,
}

impl Withdrawal {
    /// How the call ends; `by` says who has held its message up.
    pub(crate) fn refusal(self, by: impl FnOnce() -> Vec<Uuid>) -> SendRefusal {
        match self {
            Withdrawal::Expired => SendRefusal::NotSent { by: by() },
            Withdrawal::Cancelled => SendRefusal::Withdrawn,
            Withdrawal::Closed => SendRefusal::Closed,
        }
    }
}

/// A call of the application, numbered by the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpId(pub u64);

/// Identifies a service, such as RPC or locks. By convention, the name of the layer that provides it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServiceId(pub &'static str);

/// The promise that somebody will be told when a message was admitted or refused. It rides in the
/// message; whoever keeps the message keeps it, whoever lets go of the message resolves it through
/// [`crate::Cx::resolve`]. Copies of a message carry none. The stack counts tokens made and
/// resolved: at rest the two are equal.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a token that is dropped leaves its owner waiting for ever"]
pub struct SendToken {
    pub(crate) owner: Owner,
    pub(crate) key: u64,
    pub(crate) op: Option<OpId>,
}

impl SendToken {
    /// The application's call behind this token: its own, or one that a layer rides in place of it.
    #[must_use]
    pub fn op(&self) -> Option<OpId> {
        self.op
    }
}

/// Who is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    App,
    Layer(u8),
}

/// Which flow-control account a received message was counted in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Pool {
    /// Not counted.
    #[default]
    Exempt,
    /// Multicast flow control (MFC).
    Multicast,
    /// Unicast flow control (UFC).
    Unicast,
    /// That of the member that has ordered it; SEQUENCER knows whose.
    Ordered,
}

/// When a synchronous send counts as received by a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SyncLevel {
    /// The message is in the member's window, perhaps behind others that are missing.
    OnReceive,
    /// It and everything that its sender sent before it (to all, or to this member) is there, also
    /// if it is out of band.
    OnContiguous,
    /// The application has consumed it, and everything that its sender sent before it.
    #[default]
    OnDeliver,
}

/// A synchronous send that the consumption of a message must acknowledge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RsvpTag {
    /// The id as it travelled.
    pub id: i16,
}

/// What is owed when a received message is consumed. Attached by flow control and RSVP on the way
/// up, summed into a [`Consumed`] by whoever takes the message out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Receipt {
    /// The account.
    pub pool: Pool,
    /// Which incarnation of the account: a receipt of an earlier one returns no credit.
    pub epoch: u32,
    /// Bytes to return.
    pub bytes: u32,
    /// A synchronous send to acknowledge.
    pub rsvp: Option<RsvpTag>,
    /// Where RSVP counts the message until it is consumed; 0: nowhere.
    pub place: u32,
    /// The message was put together by fragmentation, which numbers such messages and waits for
    /// their consumption (DECISIONS 15).
    pub reassembled: Option<u32>,
}

/// What became of consumed messages. Every disposition returns their credit; only `Handled` lets
/// them be reported as delivered. The greater of two dispositions describes both messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Disposition {
    /// The application, or a service acting for it, processed them.
    #[default]
    Handled,
    /// They were discarded because the application has chosen not to receive messages.
    NotReceiving,
    /// The application failed to process them, or they were dropped.
    Failed,
}

/// The application, or a layer that absorbs messages, is done with messages of `from`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consumed {
    /// The sender.
    pub from: Uuid,
    /// The account.
    pub pool: Pool,
    /// Its incarnation.
    pub epoch: u32,
    /// Bytes consumed.
    pub bytes: u64,
    /// Messages consumed.
    pub messages: u32,
    /// A synchronous send to acknowledge.
    pub rsvp: Option<RsvpTag>,
    /// Where RSVP counted them; 0: nowhere.
    pub place: u32,
    /// Reported to the synchronous sends and flushes that cover these messages.
    pub disposition: Disposition,
    /// The number of the message, if it was put together by fragmentation.
    pub reassembled: Option<u32>,
}

impl Consumed {
    /// One consumed message.
    #[must_use]
    pub fn one(from: Uuid, r: Receipt) -> Self {
        Self {
            from,
            pool: r.pool,
            epoch: r.epoch,
            bytes: u64::from(r.bytes),
            messages: 1,
            rsvp: r.rsvp,
            place: r.place,
            disposition: Disposition::Handled,
            reassembled: r.reassembled,
        }
    }

    /// Adds `other` if it is of the same account and nobody waits for it in particular.
    pub fn absorb(&mut self, other: &Consumed) -> bool {
        let account = |c: &Consumed| (c.from, c.pool, c.epoch, c.place, c.disposition);
        let same = account(self) == account(other);
        if !same || other.rsvp.is_some() || other.reassembled.is_some() {
            return false;
        }
        self.bytes += other.bytes;
        self.messages += other.messages;
        true
    }
}
