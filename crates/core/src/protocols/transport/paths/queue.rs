//! The packets that wait for one destination, and the limits that release them.
//!
//! They wait for the receivers' congestion windows, and for the pacer, which spreads packets over
//! the round-trip time.

use super::probe::Probe;
use crate::protocols::reliable::id_of;
use crate::protocols::transport::bundler::Content;
use crate::protocols::transport::packet::Packet;
use crate::stack::query::MessageId;
use crate::types::fair_share::FairShare;
use crate::{Priority, Time};
use alloc::collections::{BTreeSet, VecDeque};
use core::time::Duration;

/// The capacity of a queue in bytes. Flow control normally keeps a queue far below it.
const CAPACITY: usize = 32_000_000;
/// The further bytes that only interactive and bulk packets may use.
const RESERVE: usize = 4_000_000;
/// How far the pacer may run ahead of its schedule. It covers the resolution of OS timers.
const PACING_BURST: Duration = Duration::from_millis(2);

/// Cumulative amounts sent to one destination.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    /// The bytes of the packets that congestion control applies to.
    pub(super) bytes: u64,
    /// The number of all packets, including control traffic.
    pub(super) packets: u64,
}

/// The position of a probe in the packets sent to one destination. Its response acknowledges that
/// all earlier packets have left the network.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Checkpoint {
    pub(super) seq: u32,
    pub(super) at: Time,
    pub(super) sent: Totals,
}

/// The limits that the receivers' windows impose on a queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The value of [`Totals::bytes`] up to which packets may be sent.
    pub(super) send_upto: u64,
    /// The number of bytes between two probes.
    pub(super) probe_interval: u64,
    /// The pacing rate in bytes per second; `None` until the round-trip time is known.
    pub(super) rate: Option<f64>,
}

/// The send queue of the group or of one member.
#[derive(Debug, Default)]
pub(super) struct SendQueue {
    retransmissions: VecDeque<Packet>,
    /// The messages in `retransmissions`.
    retransmitting: BTreeSet<MessageId>,
    data: VecDeque<Packet>,
    interactive: VecDeque<Packet>,
    bulk: VecDeque<Packet>,
    /// The shares of `interactive`, of `bulk`, and of `data` with its `retransmissions`.
    shares: FairShare<3>,
    queued_bytes: usize,
    pub(super) sent: Totals,
    pub(super) last_probe: Checkpoint,
    /// The current limits, or `None` if they must be recomputed.
    pub(super) limits: Option<Limits>,
    /// The time at which the packets sent so far are due to have left at the pacing rate.
    paced_until: Time,
    pub(super) bursts: Bursts,
}

/// The numbers of packets that a queue has sent in its last two turns.
#[derive(Debug, Default)]
pub(super) struct Bursts {
    at: Time,
    current: u32,
    previous: u32,
}

impl Bursts {
    /// The number of packets from which segmentation offload saves more than padding costs.
    const LONG: u32 = 8;

    /// Counts a packet. Returns whether its burst is long, or probably will be.
    pub(super) fn record(&mut self, now: Time) -> bool {
        if now != self.at {
            *self = Self { at: now, current: 0, previous: self.current };
        }
        self.current = self.current.saturating_add(1);
        self.current.max(self.previous) >= Self::LONG
    }
}

impl SendQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.queued_bytes == 0
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Appends a packet whose messages all have this priority. Returns `false` if the queue is
    /// full.
    pub(super) fn push(&mut self, packet: Packet, priority: Priority) -> bool {
        let (queue, capacity) = match priority {
            Priority::Interactive => (&mut self.interactive, CAPACITY + RESERVE),
            Priority::Bulk => (&mut self.bulk, CAPACITY + RESERVE),
            Priority::Retransmission => (&mut self.retransmissions, CAPACITY),
            Priority::Data | Priority::AfterMulticasts | Priority::Control | Priority::Urgent => {
                (&mut self.data, CAPACITY)
            }
        };
        if self.queued_bytes + packet.frame.size > capacity {
            return false;
        }
        self.queued_bytes += packet.frame.size;
        if priority == Priority::Retransmission {
            self.retransmitting.extend(packet.frame.content.individual().iter().filter_map(id_of));
        }
        queue.push_back(packet);
        true
    }

    /// Removes the next packet. Retransmissions precede other data.
    pub(super) fn pop(&mut self) -> Option<Packet> {
        let has_retransmissions = !self.retransmissions.is_empty();
        let data = if has_retransmissions { &mut self.retransmissions } else { &mut self.data };
        let (index, queue) = [&mut self.interactive, &mut self.bulk, data]
            .into_iter()
            .enumerate()
            .filter(|(_, queue)| !queue.is_empty())
            .min_by_key(|(index, _)| self.shares.start(*index))?;
        let packet = queue.pop_front()?;
        self.shares.charge(index, packet.frame.size);
        self.queued_bytes -= packet.frame.size;
        if has_retransmissions {
            for id in packet.frame.content.individual().iter().filter_map(id_of) {
                self.retransmitting.remove(&id);
            }
        }
        Some(packet)
    }

    /// Discards the retransmissions, and the data packets that `keep` rejects.
    pub(super) fn retain(&mut self, keep: impl FnMut(&Packet) -> bool) {
        self.retransmissions.clear();
        self.retransmitting.clear();
        self.data.retain(keep);
        let packets = self.data.iter().chain(&self.interactive).chain(&self.bulk);
        self.queued_bytes = packets.map(|packet| packet.frame.size).sum();
    }

    /// Returns whether the reliable message `id`, or a retransmission of it, is still queued.
    pub(super) fn holds(&self, id: MessageId) -> bool {
        let (sender, connection, seqno) = id;
        let oldest = self.data.iter().find_map(|packet| match &packet.frame.content {
            Content::Messages(messages) => messages.iter().find_map(id_of),
            Content::Run(start, _) => {
                Some((Some(start.src), start.dest.map(|dest| dest.conn_id), start.first))
            }
        });
        self.retransmitting.contains(&id)
            || oldest.is_some_and(|(s, c, first)| {
                (s, c) == (sender, connection) && seqno.wrapping_sub(first) >= 0
            })
    }

    /// Returns the time at which the pacer allows more packets, if it does not at `now`.
    pub(super) fn paced_until(&self, now: Time) -> Option<Time> {
        let ahead = self.paced_until.since(now);
        (ahead > PACING_BURST).then(|| now + (ahead - PACING_BURST / 2))
    }

    /// Charges `bytes` to the window and the pacer.
    pub(super) fn charge(&mut self, bytes: usize, limits: &Limits, now: Time) {
        self.sent.bytes += bytes as u64;
        if let Some(rate) = limits.rate {
            let nanos = (bytes as f64 * 1e9 / rate) as u64;
            self.paced_until = Time(self.paced_until.max(now).0.saturating_add(nanos));
        }
    }

    /// Returns the bytes sent since the last probe.
    pub(super) fn unprobed_bytes(&self) -> u64 {
        self.sent.bytes - self.last_probe.sent.bytes
    }

    /// Returns the checkpoint of a probe that is the next packet.
    pub(super) fn next_checkpoint(&self, now: Time) -> Checkpoint {
        let sent = Totals { packets: self.sent.packets + 1, ..self.sent };
        Checkpoint { seq: (self.last_probe.seq + 1) % Probe::SEQ_LIMIT, at: now, sent }
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        let packets = [&self.retransmissions, &self.data, &self.interactive, &self.bulk]
            .into_iter()
            .flatten();
        check.total(
            self.queued_bytes,
            packets.map(|packet| packet.frame.size).sum(),
            "queued bytes",
        );
        if self.retransmissions.is_empty() {
            check.empty(self.retransmitting.len(), "ids without a queued retransmission");
        }
        if check.is_at_rest() {
            check.empty(self.data.len(), "queued packets");
        }
    }
}
