//! Buffers the messages of a connection until its first message arrives.
//!
//! Delivery can start only at the message that is flagged as the first, which the receiver requests
//! with SEND_FIRST_SEQNO.

use crate::{Message, Time, Uuid, VecMap};
use alloc::vec::Vec;
use core::time::Duration;

/// Maximum number of buffered messages per peer.
const MAX_MESSAGES: usize = 256;
/// Maximum buffered payload per peer, in bytes.
const MAX_BYTES: usize = 2_000_000;
/// Maximum number of peers with buffered messages.
const MAX_PEERS: usize = 256;

/// Maximum buffered payload of all peers, in bytes.
const MAX_TOTAL_BYTES: usize = 32_000_000;

/// The buffered messages, by peer.
#[derive(Debug, Default)]
pub(super) struct EarlyMessages {
    peers: VecMap<Uuid, Waiting>,
    bytes: usize,
}

/// The buffered messages of one peer, with their sequence numbers.
#[derive(Debug)]
struct Waiting {
    conn_id: i16,
    messages: Vec<(i64, Message)>,
    bytes: usize,
    /// When the connection's first message was last requested.
    requested_at: Option<Time>,
    /// When buffering began for this connection.
    since: Time,
}

/// The outcome of [`EarlyMessages::offer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BufferOutcome {
    /// Whether the message was dropped because the buffer is full.
    pub(super) is_dropped: bool,
    /// Whether the first message of the connection should be requested now.
    pub(super) requests_first: bool,
}

impl EarlyMessages {
    /// Offers message `seqno` of connection `conn_id`. Buffered messages of another connection of
    /// the same peer are dropped, because only the latest connection counts. `pause` is the minimum
    /// time between two requests for the first message.
    pub(super) fn offer(
        &mut self,
        peer: Uuid,
        conn_id: i16,
        seqno: i64,
        m: &mut Message,
        now: Time,
        pause: Duration,
    ) -> BufferOutcome {
        if !self.peers.contains_key(&peer) && self.peers.len() >= MAX_PEERS {
            return BufferOutcome { is_dropped: true, requests_first: false };
        }
        let new =
            || Waiting { conn_id, messages: Vec::new(), bytes: 0, requested_at: None, since: now };
        let w = self.peers.entry(peer).or_insert_with(new);
        if w.conn_id != conn_id {
            self.bytes -= w.bytes;
            *w = Waiting { requested_at: w.requested_at, ..new() };
        }
        let bytes = m.length();
        let known = w.messages.iter().any(|(n, _)| *n == seqno);
        let full = w.messages.len() >= MAX_MESSAGES || w.bytes + bytes > MAX_BYTES;
        let full = !known && (full || self.bytes + bytes > MAX_TOTAL_BYTES);
        if !known && !full {
            self.bytes += bytes;
            w.bytes += bytes;
            w.messages.push((seqno, core::mem::take(m)));
        }
        let request_due = w.requested_at.is_none_or(|at| now.since(at) >= pause);
        if request_due {
            w.requested_at = Some(now);
        }
        BufferOutcome { is_dropped: full, requests_first: request_due }
    }

    /// Removes the messages of `peer` when connection `conn_id` opens. Returns them if they belong
    /// to that connection.
    pub(super) fn take(&mut self, peer: Uuid, conn_id: i16) -> Vec<(i64, Message)> {
        let Some(w) = self.peers.remove(&peer) else { return Vec::new() };
        self.bytes -= w.bytes;
        if w.conn_id == conn_id { w.messages } else { Vec::new() }
    }

    /// Drops the messages of peers that have been buffering for `limit` or longer.
    pub(super) fn expire(&mut self, now: Time, limit: Duration) {
        self.peers.retain(|_, w| {
            let keep = now.since(w.since) < limit;
            self.bytes -= if keep { 0 } else { w.bytes };
            keep
        });
    }

    /// Returns whether no message is buffered.
    pub(super) fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.total(
            self.bytes,
            self.peers.values().map(|waiting| waiting.bytes).sum(),
            "bytes of early messages",
        );
        if check.is_at_rest() {
            check.empty(self.peers.len(), "senders of early messages");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_buffer_still_requests_the_first_message() {
        let mut early_messages = EarlyMessages::default();
        let pause = Duration::from_millis(10);
        let mut offer = |n: i64, now| {
            let mut m = Message::from(crate::wire::Message::default());
            early_messages.offer(Uuid::new(1, 1), 1, n, &mut m, now, pause)
        };
        assert_eq!(offer(2, Time::ZERO), BufferOutcome { is_dropped: false, requests_first: true });
        for n in 3..=257 {
            assert_eq!(
                offer(n, Time::ZERO),
                BufferOutcome { is_dropped: false, requests_first: false }
            );
        }
        assert_eq!(
            offer(258, Time::ZERO),
            BufferOutcome { is_dropped: true, requests_first: false }
        );
        assert_eq!(
            offer(258, Time::ZERO + pause),
            BufferOutcome { is_dropped: true, requests_first: true }
        );
        assert_eq!(
            offer(259, Time::ZERO + pause),
            BufferOutcome { is_dropped: true, requests_first: false }
        );
    }
}
