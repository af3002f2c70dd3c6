//! The requester's accounting for a streamed state: bytes received, bytes consumed by the
//! application, and the window granted to the provider. Only rgroups members exchange window
//! updates. They are unreliable, and repeated while no data arrives.
//!
//! A chunk's flow-control credit is returned once the application has read the chunk.

use super::boundary::SnapshotBoundary;
use crate::types::capabilities;
use crate::wire::{self, Extension, Flags};
use crate::{Consumed, Message, Time, Uuid};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

/// The idle time after which a window update is repeated, because it may have been lost.
pub(super) const REPEAT_INTERVAL: Duration = Duration::from_millis(300);
/// An update is sent once the application has consumed `window / UPDATE_DIVISOR` bytes.
const UPDATE_DIVISOR: u64 = 4;

/// One attempt to fetch a state from one provider.
#[derive(Debug, Default)]
pub(super) struct IncomingStream {
    pub(super) provider: Uuid,
    pub(super) attempt: u64,
    /// The messages that the state contains.
    pub(super) boundary: SnapshotBoundary,
    /// Bytes received. With STATE_SOCK, the application reads the connection and reports this
    /// count.
    arrived: u64,
    /// Bytes that the application has consumed.
    consumed: u64,
    /// The byte offset up to which the provider was allowed to send.
    granted: u64,
    /// The flow-control credit to return for each unconsumed chunk, with the chunk's end offset.
    pending_credit: VecDeque<(u64, Consumed)>,
    /// Whether STATE_EOF has arrived.
    pub(super) eof_received: bool,
    /// Whether the application has consumed the whole state.
    pub(super) fully_consumed: bool,
    /// The last time that data arrived or was consumed.
    pub(super) last_progress: Time,
    last_update: Time,
}

impl IncomingStream {
    pub(super) fn new(provider: Uuid, attempt: u64, boundary: SnapshotBoundary, now: Time) -> Self {
        Self {
            provider,
            attempt,
            boundary,
            last_progress: now,
            last_update: now,
            ..Self::default()
        }
    }

    pub(super) fn arrived(&self) -> u64 {
        self.arrived
    }

    /// Records the arrival of a chunk of `bytes` bytes.
    pub(super) fn record_chunk(&mut self, bytes: u64, pending_credit: Consumed, now: Time) {
        self.arrived += bytes;
        self.pending_credit.push_back((self.arrived, pending_credit));
        self.last_progress = now;
    }

    /// Records that the application has consumed the state up to offset `upto`, and returns the
    /// credit that this frees. With `by_socket`, the application received the bytes itself.
    pub(super) fn on_consumed_up_to(
        &mut self,
        upto: u64,
        by_socket: bool,
        now: Time,
    ) -> Vec<Consumed> {
        if by_socket {
            self.arrived = self.arrived.max(upto);
        }
        let upto = upto.min(self.arrived);
        if upto > self.consumed {
            (self.consumed, self.last_progress) = (upto, now);
        }
        let done = self.pending_credit.iter().take_while(|(end, _)| *end <= upto).count();
        self.pending_credit.drain(..done).map(|(_, pending_credit)| pending_credit).collect()
    }

    /// Abandons the attempt and returns the credit of all unconsumed chunks.
    pub(super) fn abort_attempt(self) -> impl Iterator<Item = Consumed> {
        self.pending_credit.into_iter().map(|(_, pending_credit)| pending_credit)
    }

    /// Returns whether progress depends on the provider rather than on the application.
    pub(super) fn awaits_provider(&self) -> bool {
        if self.eof_received {
            return false;
        }
        let idle = self.arrived == self.consumed;
        // An rgroups provider can also send while part of its window is unused. A JGroups provider
        // is limited by flow control, whose credit is not visible here, so it counts as the cause
        // of a delay only once the application has consumed everything that arrived.
        idle || capabilities::is_rgroups(self.provider) && self.arrived < self.granted
    }

    /// Returns whether the whole state was sent and consumed.
    pub(super) fn complete(&self) -> bool {
        self.eof_received && self.fully_consumed
    }

    /// Returns when the window update must be repeated, or `None` if the provider needs no updates.
    pub(super) fn repeat_at(&self) -> Option<Time> {
        let needs_updates = capabilities::is_rgroups(self.provider) && !self.eof_received;
        needs_updates.then(|| self.last_update.max(self.last_progress) + REPEAT_INTERVAL)
    }

    /// Returns a window update, if one is due.
    pub(super) fn window_update(&mut self, window: u64, now: Time) -> Option<Message> {
        let due = self.repeat_at()? <= now || self.granted == 0;
        let upto = self.consumed + window;
        if !due && upto < self.granted + window / UPDATE_DIVISOR {
            return None;
        }
        (self.granted, self.last_update) = (upto, now);
        let update = Extension::StateWindow { attempt: self.attempt, limit: upto };
        Some(window_message(self.provider, update))
    }
}

/// Builds the message that carries a `StateWindow` or `StateStop` to the provider.
pub(super) fn window_message(provider: Uuid, update: Extension) -> Message {
    wire::Message::of_extension(provider, update).with_flags(Flags::DONT_BUNDLE).into()
}
