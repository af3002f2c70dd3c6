//! Channel statistics: cheap counters and gauges, and a full inspection of the stack.

use crate::Address;
use rgroups_core as core;
use rgroups_core::Rejection;
use rgroups_core::stack::query::{CreditAccount, WindowGauge, WindowKind};
use std::net::SocketAddr;
use std::time::Duration;

/// Cumulative counters since the channel connected. See [`Channel::stats`](crate::Channel::stats).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Messages admitted by flow control.
    pub msgs_sent: u64,
    /// Messages delivered to [`Events`](crate::Events).
    pub msgs_received: u64,
    /// Payload bytes of the messages sent.
    pub payload_sent: u64,
    /// Payload bytes of the messages received.
    pub payload_received: u64,
    /// Bytes written to sockets, including headers and retransmissions.
    pub bytes_sent: u64,
    /// Bytes read from sockets.
    pub bytes_received: u64,
    /// Datagrams sent.
    pub datagrams_sent: u64,
    /// Datagrams received.
    pub datagrams_received: u64,
    /// Outgoing datagrams dropped by the kernel or by a full queue. The reliable protocols
    /// retransmit them.
    pub datagrams_dropped: u64,
    /// Incoming datagrams dropped because a socket's receive buffer was full. Linux only.
    pub datagrams_overflowed: u64,
    /// System calls that failed with a non-fatal error.
    pub socket_errors: u64,
    /// Total time during which at least one send was waiting for credit.
    pub blocked_on_credits: Duration,
    /// Views installed.
    pub views: u64,
    /// Merge views installed. They are also counted in `views`.
    pub merges: u64,
    /// Messages without flow control that were dropped because `inbound_limit` was reached.
    pub dropped_over_inbound_limit: u64,
    /// Iterations of the driver's event loop. The count grows slowly on an idle member.
    pub turns: u64,
    /// System calls that the driver made to poll, read or write its sockets.
    pub system_calls: u64,
}

impl Stats {
    /// Passes each counter to `out` with its metric name.
    pub(crate) fn each(&self, out: &mut dyn FnMut(&str, u64)) {
        out("msgs_sent", self.msgs_sent);
        out("msgs_received", self.msgs_received);
        out("payload_sent", self.payload_sent);
        out("payload_received", self.payload_received);
        out("bytes_sent", self.bytes_sent);
        out("bytes_received", self.bytes_received);
        out("datagrams_sent", self.datagrams_sent);
        out("datagrams_received", self.datagrams_received);
        out("datagrams_dropped", self.datagrams_dropped);
        out("datagrams_overflowed", self.datagrams_overflowed);
        out("socket_errors", self.socket_errors);
        out("blocked_on_credits_ms", self.blocked_on_credits.as_millis() as u64);
        out("views", self.views);
        out("merges", self.merges);
        out("dropped_over_inbound_limit", self.dropped_over_inbound_limit);
        out("turns", self.turns);
        out("system_calls", self.system_calls);
    }
}

/// Current queue sizes and backpressure. See [`Channel::gauges`](crate::Channel::gauges).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gauges {
    /// Messages and RPC requests that the application has not read yet. Of several subscriptions to
    /// one topic, the slowest counts.
    pub events_queued: u64,
    /// Size of those messages, in bytes.
    pub events_queued_bytes: u64,
    /// Bytes delivered but not yet consumed. Their credit has not been returned to the senders.
    pub unconsumed_bytes: u64,
    /// Bytes admitted but not yet processed by the driver.
    pub outbound_bytes: u64,
    /// Bytes that can be multicast without waiting.
    pub multicast_window: u64,
    /// The members whose exhausted credit has blocked a pending send for more than one second. May
    /// include this member.
    pub blocked_on: Vec<Address>,
    /// How long that send has been blocked.
    pub blocked_for: Option<Duration>,
}

impl Gauges {
    /// Passes each numeric gauge to `out` with its metric name.
    pub(crate) fn each(&self, out: &mut dyn FnMut(&str, u64)) {
        let blocked = self.blocked_for.unwrap_or_default();
        out("events_queued", self.events_queued);
        out("events_queued_bytes", self.events_queued_bytes);
        out("unconsumed_bytes", self.unconsumed_bytes);
        out("outbound_bytes", self.outbound_bytes);
        out("multicast_window", self.multicast_window);
        out("blocked_on", self.blocked_on.len() as u64);
        out("blocked_for_ms", blocked.as_millis() as u64);
    }
}

/// The available send capacity. See [`Channel::send_window`](crate::Channel::send_window).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SendWindow {
    /// Bytes that can be sent without waiting.
    pub bytes: u64,
    /// The member whose credit would block a larger message, if known.
    pub blocked_on: Option<Address>,
}

/// A snapshot of the state of all protocols. See [`Channel::inspect`](crate::Channel::inspect).
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Inspection {
    /// Counters and gauges as `(protocol, name, value)`.
    ///
    /// Besides the protocols, there are four more sources: `EDGE` (connections and frames),
    /// `CHANNEL` ([`Stats`] and [`Gauges`]), `REJECTED` (by reason) and `DROPPED` (discarded network input, by reason).
    /// <https://github.com/rgroups/rgroups/blob/main/docs/reference/metrics.md> lists all metrics.
    pub counters: Vec<(String, String, u64)>,
    /// The multicast credit account with each member (MFC).
    pub multicast_credits: Vec<Credit>,
    /// The unicast credit account with each member (UFC).
    pub unicast_credits: Vec<Credit>,
    /// The windows of the reliable protocols.
    pub windows: Vec<Window>,
    /// The progress of the stability protocol; `None` if the stack has no STABLE.
    pub stability: Option<Stability>,
    /// The members that have blocked a pending send for more than one second. The metric
    /// `CHANNEL.blocked_for_ms` gives the duration.
    pub blocked_on: Vec<Address>,
    /// Members that failure detection suspects.
    pub suspects: Vec<Address>,
    /// The details of each suspicion, with one entry per failure detection protocol that raised it.
    pub suspicions: Vec<Suspicion>,
    /// The known physical addresses of members.
    pub physical: Vec<(Address, SocketAddr)>,
    /// The protocol names, from the bottom of the stack to the top.
    pub protocols: Vec<String>,
    /// Discarded network input as `(reason, count)`. Reasons with a count of zero are omitted.
    pub dropped: Vec<(String, u64)>,
    /// Other clusters whose messages arrived at this member's address, by cluster name.
    pub foreign_clusters: Vec<ForeignTraffic>,
    /// Other protocol versions seen in received packets, such as "5.4.3".
    pub foreign_versions: Vec<ForeignTraffic>,
    /// Non-members from which messages were received.
    pub non_member_senders: Vec<ForeignTraffic>,
    /// The decoding error of the most recent input that was not a valid packet.
    pub undecodable_input: Option<ForeignTraffic>,
    /// The traffic that security or the limits on non-members rejected, with the last case of each
    /// reason.
    pub rejected: Vec<(Rejection, ForeignTraffic)>,
}

/// A suspicion raised by failure detection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Suspicion {
    /// The suspected member.
    pub member: Address,
    /// The member that first raised the suspicion, as far as this member knows.
    pub by: Address,
    /// A human-readable reason, such as "no heartbeat for 41.2 s".
    pub reason: String,
}

impl From<core::Suspicion> for Suspicion {
    fn from(s: core::Suspicion) -> Self {
        Self { member: Address(s.member), by: Address(s.by), reason: s.why.to_string() }
    }
}

/// A record of traffic from processes outside the group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ForeignTraffic {
    /// A description of the traffic. Text supplied by other processes is escaped.
    pub what: String,
    /// The number of occurrences.
    pub times: u64,
    /// The time since the last occurrence.
    pub ago: Duration,
    /// The source address of the last occurrence, if known.
    pub from: Option<SocketAddr>,
}

/// The multicasts that are not yet known to be delivered by every member (STABLE).
/// [`Inspection::windows`] shows how many bytes are retained per sender.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stability {
    /// The members that have not reported in the current round. Set only at the coordinator.
    pub waiting_for: Vec<Address>,
    /// The result of the last complete round as `(sender, first unstable seqno, member that has not
    /// delivered it)`. Set only at the coordinator.
    pub held_back: Vec<(Address, i64, Address)>,
    /// Of the multicasts that this member has received and that are not known to be stable, the one
    /// that arrived first, as `(sender, seqno, age)`. The age may be too high by up to one STABLE
    /// reporting interval.
    pub oldest: Option<(Address, i64, Duration)>,
}

/// The sending and receiving sides of a flow control account with one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Credit {
    /// The peer. For multicasts, this member also has an account with itself.
    pub peer: Address,
    /// Unused credit that the peer has granted to this member, in bytes.
    pub balance: u64,
    /// `balance` minus the bytes waiting for credit. Negative while a send is blocked.
    pub shown: i64,
    /// Bytes waiting for credit from this peer.
    pub waiting: u64,
    /// Bytes received from the peer and not yet consumed.
    pub unconsumed: u64,
    /// Bytes from the peer that this member has consumed, but has not yet returned to it as credit.
    pub ungranted: u64,
    /// The maximum credit, in bytes.
    pub max: u64,
}

/// The state of one window of a reliable protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Window {
    /// The sender, or the destination of a unicast send window.
    pub peer: Address,
    /// The kind of window: `multicast`, `unicast send` or `unicast receive`.
    pub kind: &'static str,
    /// The highest seqno that has been removed from the window because it is no longer needed.
    pub low: i64,
    /// The highest delivered seqno, or the highest acknowledged one in a send window.
    pub delivered: i64,
    /// The highest received seqno, or the highest sent one in a send window.
    pub received: i64,
    /// Payload bytes stored in the window.
    pub bytes: u64,
    /// Messages stored in the window.
    pub messages: u64,
}

impl From<CreditAccount> for Credit {
    fn from(a: CreditAccount) -> Self {
        Self {
            peer: Address(a.peer),
            balance: a.balance,
            shown: a.shown,
            waiting: a.waiting,
            unconsumed: a.unconsumed,
            ungranted: a.ungranted,
            max: a.max,
        }
    }
}

impl From<WindowGauge> for Window {
    fn from(w: WindowGauge) -> Self {
        Self {
            peer: Address(w.peer),
            kind: match w.kind {
                WindowKind::Multicast => "multicast",
                WindowKind::UnicastSend => "unicast send",
                WindowKind::UnicastReceive => "unicast receive",
            },
            low: w.low,
            delivered: w.delivered,
            received: w.received,
            bytes: w.bytes,
            messages: w.messages,
        }
    }
}
