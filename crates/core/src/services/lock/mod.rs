//! LOCK: locks and semaphores that all members share. JGroups had CENTRAL_LOCK and has nothing now;
//! the wire format is ours (docs/reference/wire-extensions.md).
//!
//! The first member of the view that has LOCK is the *keeper*: it says who has what ([`server`]). All
//! others tell it what they want, and what they have ([`client`]). The keeper has no memory that must
//! survive it: whenever a view is installed, every member tells the keeper of that view what it holds
//! and waits for, and nobody is granted anything before all have. So who is not in the view any more
//! holds nothing, and what a former keeper had said and nobody has heard was never said: a member takes
//! nothing from a keeper of another view than its own.
//!
//! Tokens grow with the number of the view, which grows at every change and every merge: each grant of a
//! lock has a higher one than all before it, as far as the group lives.
//!
//! A member loses what it holds when it may be somebody else's: with PRIMARY when it can no longer trust
//! its view to be the primary one, without it when a merge brings its part under another one. Among
//! parts that merge, the largest keeps what it has.

mod client;
mod payload;
mod server;
mod status;
#[cfg(test)]
mod tests;

use self::client::Holding;
pub(super) use self::payload::LockPayload;
use self::server::Keeping;
use crate::types::capabilities;
use crate::wire::{Decode, ProtId};
use crate::{
    Batch, Consumed, Cx, Dir, DropReason, Event, Facility, Flow, FlowEvent, Interests,
    MembershipEvent, OpId, Operation, Protocol, SendRefusal, ServiceId, ServiceRequest, Spec,
    TimerKey, Uuid, View,
};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

crate::attributes! {
    /// Locks and semaphores that all members share (not in JGroups).
    pub struct LockConfig for "LOCK" {
        /// Locks and permits that this member may hold and wait for at a time. Default 10,000.
        max_requests: u32 = 10_000,
    }
}

/// Names a lock, or a semaphore: they have nothing to do with each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockName {
    /// As the application calls it.
    pub name: String,
    /// How many may have it at a time; `None`: it is a lock, which one has.
    pub permits: Option<u32>,
}

/// The id of the lock service.
pub const SERVICE: ServiceId = ServiceId("LOCK");

/// Acquires a lock or a permit, and yields its fencing token. The operation's id identifies the
/// grant from then on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquire {
    /// The lock or semaphore.
    pub name: LockName,
    /// Whether to queue for it. Otherwise a held lock fails with [`LockFailure::Taken`].
    pub wait: bool,
}

impl ServiceRequest for Acquire {
    const SERVICE: ServiceId = SERVICE;
    type Output = Result<u64, LockFailure>;
}

/// Releases a grant. Completes when the lock server has confirmed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The operation that acquired it.
    pub hold: OpId,
}

impl ServiceRequest for Release {
    const SERVICE: ServiceId = SERVICE;
    type Output = Result<(), LockFailure>;
}

/// Queries the lock server for the holders of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GetStatus {
    /// The lock or semaphore.
    pub name: LockName,
}

impl ServiceRequest for GetStatus {
    const SERVICE: ServiceId = SERVICE;
    type Output = Result<LockStatus, LockFailure>;
}

/// The notice that a grant was lost before it was released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockLost {
    /// The operation that acquired it.
    pub hold: OpId,
    /// The cause.
    pub why: LockLoss,
}

impl From<SendRefusal> for LockFailure {
    fn from(why: SendRefusal) -> Self {
        match why {
            SendRefusal::NoService(_) => Self::NotInStack,
            _ => Self::Closed,
        }
    }
}

/// Who has a lock, or permits of a semaphore, as its keeper saw it when it answered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockStatus {
    /// Those who have it, who had it first in front; of very many the first [`MOST_NAMED`].
    pub holders: Vec<LockHolder>,
    /// How many have it.
    pub held: u32,
    /// How many requests wait for it.
    pub waiting: u32,
}

/// Somebody who has a lock or a permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockHolder {
    /// Who.
    pub member: Uuid,
    /// The token of the grant.
    pub token: u64,
    /// For how long the keeper has known, in whole milliseconds.
    pub known_for: Duration,
    /// Somebody else granted it, and this keeper learnt of it when it took over: it has been had for
    /// longer than that.
    pub inherited: bool,
}

/// An answer names so many holders at most.
pub const MOST_NAMED: usize = 1_000;

/// Why a lock is not had, or not given back.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockFailure {
    /// The stack has no LOCK.
    NotInStack,
    /// The channel is closed.
    Closed,
    /// The view is not the primary one.
    NotPrimary,
    /// Somebody else has it.
    Taken,
    /// The time was over.
    TimedOut,
    /// It is a semaphore with another number of permits.
    OtherPermits {
        /// This many.
        permits: u32,
    },
    /// This member holds and waits for as much as it may.
    TooMany {
        /// The limit.
        limit: u64,
    },
    /// The name is too long.
    NameTooLong {
        /// The limit, in bytes.
        limit: u64,
    },
    /// It is not had (any more).
    NotHeld,
    /// The keeper did not say in time who has it.
    NoAnswer,
    /// The caller gave it up.
    Withdrawn,
}

/// Why something is not had any more that was not given back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockLoss {
    /// This member's view is not, or may not be, the primary one.
    NotPrimary,
    /// A merge brought this member's part of the group under another one.
    Merged,
    /// The keeper says that somebody else has it.
    Taken,
    /// The channel is closed.
    Closed,
}

/// The longest name, in bytes.
pub const MAX_NAME: usize = 32_768;

const DEADLINE: TimerKey = TimerKey(0);
const TRUST: TimerKey = TimerKey(1);
const AGAIN: TimerKey = TimerKey(2);
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The protocol. See the module documentation.
#[derive(Debug)]
pub struct Lock {
    holding: Holding,
    keeping: Keeping,
    unreadable: u64,
}

impl Lock {
    /// With these settings.
    #[must_use]
    pub fn new(config: LockConfig) -> Self {
        Self {
            holding: Holding::new(config.max_requests),
            keeping: Keeping::default(),
            unreadable: 0,
        }
    }

    /// What this member and its keeper say to each other if it is its own.
    fn settle_own(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        loop {
            let (to_keeper, to_member) = (self.holding.take_own(), self.keeping.take_own());
            if to_keeper.is_empty() && to_member.is_empty() {
                break;
            }
            for payload in to_keeper {
                self.keeping.receive(local, payload, cx);
            }
            for payload in to_member {
                self.holding.receive(local, payload, cx);
            }
        }
        self.holding.rearm(cx);
        if !self.holding.waits() && !self.keeping.waits() {
            cx.disarm(AGAIN);
        } else if cx.armed(AGAIN).is_none() {
            cx.arm(AGAIN, cx.now + AGAIN_AFTER);
        }
    }

    fn install(&mut self, view: &Arc<View>, cx: &mut Cx<'_>) {
        let keeper = view.members.iter().copied().find(|m| capabilities::locks(*m));
        self.keeping.install(view, keeper, cx);
        self.holding.install(view, keeper, cx);
        // A view that was held back may be primary already.
        if cx.group().is_primary(cx.now) {
            self.holding.primacy_changed(cx);
            self.keeping.pump(cx);
        }
        self.settle_own(cx);
    }
}

impl Protocol for Lock {
    fn spec(&self) -> Spec {
        Spec {
            name: "LOCK",
            id: None,
            interests: Interests {
                // Its messages have the header of COUNTER, and say by their first byte whose they are.
                up_with: Some(ProtId::COUNTER),
                events: true,
                ..Interests::default()
            },
            provides: &[Facility::Service(SERVICE)],
            needs_below: &[Facility::Membership, Facility::ReliableUnicast],
            needs_above: &[],
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.holding.close(cx);
        self.keeping.close();
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let from = batch.src;
        let mut taken = Vec::new();
        batch.retain(|m| {
            let bytes = match m.headers.get(ProtId::COUNTER) {
                Some(_) => m.body.as_bytes().filter(|b| LockPayload::is_ours(b)).cloned(),
                None => None,
            };
            let Some(bytes) = bytes else { return true };
            taken.push(bytes);
            cx.mark_consumed(Consumed::one(from, m.receipt));
            false
        });
        if taken.is_empty() || !cx.is_member(from) {
            return;
        }
        for bytes in taken {
            match LockPayload::from_bytes(bytes) {
                Ok(p) if p.step.is_for_keeper() => self.keeping.receive(from, p, cx),
                Ok(p) => self.holding.receive(from, p, cx),
                Err(_) => {
                    self.unreadable += 1;
                    cx.drop_from_peer(DropReason::Malformed, Some(from));
                }
            }
        }
        self.settle_own(cx);
    }

    fn on_operation(&mut self, operation: Operation, cx: &mut Cx<'_>) {
        self.holding.call(&operation, cx);
        self.settle_own(cx);
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Flow(FlowEvent::Withdraw { op, .. })) => {
                let ours = self.holding.withdraw(*op, cx);
                self.settle_own(cx);
                return if ours { Flow::Stop } else { Flow::Pass };
            }
            (
                Dir::Down,
                Event::Membership(MembershipEvent::Closing)
                | Event::Membership(MembershipEvent::Disconnect),
            ) => self.holding.close(cx),
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => self.install(view, cx),
            (Dir::Up, Event::Membership(MembershipEvent::Primary(_))) => {
                self.holding.primacy_changed(cx);
                self.keeping.pump(cx);
                self.settle_own(cx);
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            DEADLINE => self.holding.expire(cx),
            TRUST => self.holding.check_trust(cx),
            _ => {
                self.holding.again(cx);
                self.keeping.pump(cx);
            }
        }
        self.settle_own(cx);
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        self.holding.inspect(out);
        self.keeping.inspect(out);
        out("unreadable", self.unreadable);
    }
}

/// A request of a member, by its own number.
type Number = u64;
/// Who asked, and its number for it.
type Asker = (Uuid, Number);
