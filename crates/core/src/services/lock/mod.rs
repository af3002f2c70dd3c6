//! LOCK: distributed locks and semaphores.
//!
//! JGroups has removed CENTRAL_LOCK and has no replacement, so the wire format is an rgroups
//! extension (docs/reference/wire-extensions.md).
//!
//! The first member of the view that runs LOCK is the *lock server*, which grants locks
//! ([`server`]). Every member is a client ([`client`]). The server keeps no state that must survive
//! it: in each new view, every member reports the locks that it holds and waits for, and the server
//! grants nothing until all have reported. A member that has left therefore holds nothing. Clients
//! ignore messages from other views, so a former server's grant that was not received in its view
//! has no effect.
//!
//! Fencing tokens are derived from the view number, which increases with every view change and
//! merge. For the lifetime of the group, each grant of a lock has a higher token than all earlier
//! ones.
//!
//! A member loses its locks when another member may hold them. With PRIMARY, that is when it can no
//! longer trust its view to be primary. Without PRIMARY, it is when partitions merge: only the
//! largest partition keeps its locks.
//!
//! The *primary* view is the only view of a partitioned group that may act, as decided by the
//! optional PRIMARY protocol. The *lease* is the time for which a member trusts that status without
//! contact to enough other members. `capabilities::locks` reads the flag in a member's UUID that
//! advertises LOCK. An *operation* is an application request that awaits its result. A received
//! message's `receipt` records the flow control credit and acknowledgement owed to its sender.
//! `mark_consumed` releases them.

mod client;
mod payload;
mod server;
mod status;
#[cfg(test)]
mod tests;

use self::client::Client;
pub(super) use self::payload::LockPayload;
use self::server::Server;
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
    /// Settings of LOCK, which provides distributed locks and semaphores (not in JGroups).
    pub struct LockConfig for "LOCK" {
        /// Maximum number of locks and permits that this member may hold or wait for at a time.
        /// Default 10,000.
        max_requests: u32 = 10_000,
    }
}

/// Identifies a lock or semaphore. Locks and semaphores have separate namespaces.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockName {
    /// The name chosen by the application.
    pub name: String,
    /// The number of permits of a semaphore, or `None` for a lock.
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

/// The holders and waiters of a lock or semaphore, at the time that the lock server responded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockStatus {
    /// The holders, earliest grant first. At most [`MAX_LISTED_HOLDERS`] are listed.
    pub holders: Vec<LockHolder>,
    /// The total number of holders.
    pub held: u32,
    /// The number of queued requests.
    pub waiting: u32,
}

/// A holder of a lock or permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockHolder {
    /// The member that holds it.
    pub member: Uuid,
    /// The fencing token of the grant.
    pub token: u64,
    /// The time since the lock server learned of the grant, in whole milliseconds.
    pub known_for: Duration,
    /// Whether an earlier lock server made the grant. If so, it has been held for longer than
    /// `known_for`.
    pub inherited: bool,
}

/// Maximum number of holders listed in a [`LockStatus`].
pub const MAX_LISTED_HOLDERS: usize = 1_000;

/// The reason why a lock operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockFailure {
    /// The stack has no LOCK.
    NotInStack,
    /// The channel is closed.
    Closed,
    /// The view is not primary.
    NotPrimary,
    /// The lock is already held, or the semaphore has no free permit.
    Taken,
    /// The lock was not granted before the timeout.
    TimedOut,
    /// The semaphore exists with a different number of permits.
    PermitMismatch {
        /// The semaphore's actual number of permits.
        permits: u32,
    },
    /// This member has reached `max_requests`.
    TooMany {
        /// The limit.
        limit: u64,
    },
    /// The name is too long.
    NameTooLong {
        /// The limit, in bytes.
        limit: u64,
    },
    /// The lock is not held, or no longer held.
    NotHeld,
    /// The lock server did not respond to a status query in time.
    NoAnswer,
    /// The caller cancelled the operation.
    Withdrawn,
}

/// The reason why a lock was lost before it was released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockLoss {
    /// This member's view is not primary, or can no longer be trusted to be.
    NotPrimary,
    /// Partitions merged, and another partition kept its locks.
    Merged,
    /// The lock server reported a conflicting holder.
    Taken,
    /// The channel is closed.
    Closed,
}

/// Maximum length of a name, in bytes.
pub const MAX_NAME: usize = 32_768;

const DEADLINE: TimerKey = TimerKey(0);
const LEASE_EXPIRY: TimerKey = TimerKey(1);
const RETRY: TimerKey = TimerKey(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The LOCK protocol. See the module documentation.
#[derive(Debug)]
pub struct Lock {
    client: Client,
    server: Server,
    /// The number of malformed payloads received.
    unreadable: u64,
}

impl Lock {
    /// Creates the protocol with the given settings.
    #[must_use]
    pub fn new(config: LockConfig) -> Self {
        Self { client: Client::new(config.max_requests), server: Server::default(), unreadable: 0 }
    }

    /// Exchanges the messages between the local client and the local server, then updates the
    /// timers.
    fn process_loopback(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        loop {
            let (to_server, to_client) = (self.client.take_loopback(), self.server.take_loopback());
            if to_server.is_empty() && to_client.is_empty() {
                break;
            }
            for payload in to_server {
                self.server.receive(local, payload, cx);
            }
            for payload in to_client {
                self.client.receive(local, payload, cx);
            }
        }
        self.client.rearm(cx);
        if !self.client.is_waiting() && !self.server.is_waiting() {
            cx.disarm(RETRY);
        } else if cx.armed(RETRY).is_none() {
            cx.arm(RETRY, cx.now + RETRY_INTERVAL);
        }
    }

    fn install(&mut self, view: &Arc<View>, cx: &mut Cx<'_>) {
        let server = view.members.iter().copied().find(|m| capabilities::locks(*m));
        self.server.install(view, server, cx);
        self.client.install(view, server, cx);
        // State transfer may have held this view back until after PRIMARY declared it primary. No
        // further event reports that status, so check it now.
        if cx.group().is_primary(cx.now) {
            self.client.primary_status_changed(cx);
            self.server.grant_waiters(cx);
        }
        self.process_loopback(cx);
    }
}

impl Protocol for Lock {
    fn spec(&self) -> Spec {
        Spec {
            name: "LOCK",
            id: None,
            interests: Interests {
                // LOCK messages use COUNTER's header. The first payload byte distinguishes them.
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
        self.client.close(cx);
        self.server.close();
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let from = batch.src;
        let mut taken = Vec::new();
        batch.retain(|m| {
            let bytes = match m.headers.get(ProtId::COUNTER) {
                Some(_) => m.body.as_bytes().filter(|b| LockPayload::is_lock_payload(b)).cloned(),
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
                Ok(p) if p.content.is_for_server() => self.server.receive(from, p, cx),
                Ok(p) => self.client.receive(from, p, cx),
                Err(_) => {
                    self.unreadable += 1;
                    cx.drop_from_peer(DropReason::Malformed, Some(from));
                }
            }
        }
        self.process_loopback(cx);
    }

    fn on_operation(&mut self, operation: Operation, cx: &mut Cx<'_>) {
        self.client.call(&operation, cx);
        self.process_loopback(cx);
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Flow(FlowEvent::Withdraw { op, .. })) => {
                let ours = self.client.withdraw(*op, cx);
                self.process_loopback(cx);
                return if ours { Flow::Stop } else { Flow::Pass };
            }
            (
                Dir::Down,
                Event::Membership(MembershipEvent::Closing)
                | Event::Membership(MembershipEvent::Disconnect),
            ) => self.client.close(cx),
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => self.install(view, cx),
            (Dir::Up, Event::Membership(MembershipEvent::Primary(_))) => {
                self.client.primary_status_changed(cx);
                self.server.grant_waiters(cx);
                self.process_loopback(cx);
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            DEADLINE => self.client.expire(cx),
            LEASE_EXPIRY => self.client.check_lease_expiry(cx),
            _ => {
                self.client.retry(cx);
                self.server.grant_waiters(cx);
            }
        }
        self.process_loopback(cx);
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        self.client.inspect(out);
        self.server.inspect(out);
        out("unreadable", self.unreadable);
    }
}

/// The id that a client assigns to a request.
type RequestId = u64;
/// A client and the id of its request.
type Requester = (Uuid, RequestId);
