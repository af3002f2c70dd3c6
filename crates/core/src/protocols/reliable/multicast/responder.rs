//! Retransmits multicasts on request, both this member's own and those it retains for other
//! senders.
//!
//! If a multicast is a single packet, the first request for a message is answered by multicasting
//! it unchanged. This also reaches other members that miss it, so their requests in the next few
//! milliseconds are ignored. A member that repeats its request has missed the multicast and gets a
//! unicast.

use super::super::retransmit;
use super::super::retransmit::{MAX_RESENT, MAX_RESENT_BYTES};
use super::ReliableMulticast;
use crate::types::capabilities;
use crate::wire::header::{GmsKind, NakAckHeader};
use crate::wire::{Header, Hints, ProtId};
use crate::{Cx, Dir, DropReason, Duration, Mark, Message, StabilityEvent, Time, Uuid, wire};
use alloc::collections::BTreeMap;

/// How long a multicast retransmission also satisfies the requests of other members, unless their
/// round-trip time is longer.
const IN_FLIGHT: Duration = Duration::from_millis(10);
/// Maximum number of remembered retransmissions.
const MAX_REMEMBERED: usize = 8192;

/// The time and requester of the last multicast retransmission, by sequence number.
#[derive(Debug, Default)]
pub(super) struct RecentRetransmissions(BTreeMap<i64, (Time, Uuid)>);

/// How to respond to the request for one message.
enum ResendMode {
    Multicast,
    Unicast,
    /// Send nothing, because a multicast retransmission is in flight.
    InFlight,
}

impl RecentRetransmissions {
    /// Chooses how to retransmit `seqno`, and records the choice if it is a multicast.
    fn mode(
        &mut self,
        seqno: i64,
        requester: Uuid,
        now: Time,
        in_flight: Duration,
        interval: Duration,
    ) -> ResendMode {
        if let Some((at, last_requester)) = self.0.get(&seqno) {
            let ago = now.since(*at);
            if ago <= in_flight && *last_requester != requester {
                return ResendMode::InFlight;
            }
            if ago <= interval * 2 {
                return ResendMode::Unicast;
            }
        }
        if self.0.len() >= MAX_REMEMBERED {
            self.0.pop_first();
        }
        self.0.insert(seqno, (now, requester));
        ResendMode::Multicast
    }

    /// Forgets the entries up to `seqno`, whose messages have been purged.
    pub(super) fn forget_upto(&mut self, seqno: i64) {
        while self.0.first_key_value().is_some_and(|(n, _)| *n <= seqno) {
            self.0.pop_first();
        }
    }
}

impl ReliableMulticast {
    /// Handles a request from `requester` to retransmit messages of `of`.
    pub(super) fn handle_xmit_request(
        &mut self,
        requester: Uuid,
        of: Option<Uuid>,
        m: &Message,
        cx: &mut Cx<'_>,
    ) {
        self.requests.requests_received += 1;
        if !self.senders.contains_key(&requester) {
            return cx.drop_from_peer(DropReason::NotAMember, Some(requester));
        }
        let (Some(of), Some(list)) = (of, retransmit::requested(m)) else {
            return cx.drop_from_peer(DropReason::Malformed, Some(requester));
        };
        if self.budget.is_duplicate(requester, of, list, cx.now) {
            cx.mark(Mark::DuplicateRetransmissionRequest);
            return cx.drop_from_peer(DropReason::Duplicate, Some(requester));
        }
        let own = of == cx.local();
        let window = match self.senders.get(&of) {
            _ if own => &self.send_state.window,
            Some(s) => &s.window,
            None => match self.repair.window(of) {
                Some(window) => window,
                None => return cx.drop_from_peer(DropReason::Stale, Some(requester)),
            },
        };
        let to_all = self.settings.use_mcast_xmit && own && self.senders.len() > 1;
        let mut bytes = 0;
        let mut purged = false;
        retransmit::report_loss(requester, cx);
        let rtt = cx.ask_below(|reply| crate::Query::RoundTripTime(requester, reply));
        let in_flight = rtt.map_or(IN_FLIGHT, |rtt| rtt.max(IN_FLIGHT));
        for seqno in list.iter().take(MAX_RESENT) {
            let Some(kept) = window.get(seqno) else {
                // The requester's own acknowledgement can overtake its request.
                let is_late = own && self.acks.iter().any(|a| a.is_confirmed(requester, seqno));
                self.counters.not_found += u64::from(!is_late);
                purged |= seqno.wrapping_sub(window.low()) <= 0;
                continue;
            };
            if !self.budget.admits(kept.length(), cx.now) {
                return;
            }
            let mode = if to_all {
                self.resent.mode(seqno, requester, cx.now, in_flight, self.settings.xmit_interval)
            } else {
                ResendMode::Unicast
            };
            let (to, copy) = match mode {
                ResendMode::InFlight => continue,
                ResendMode::Multicast => (None, retransmission(kept, of)),
                ResendMode::Unicast => {
                    (Some(requester), xmit_response(kept, of, seqno, requester, self.settings.id))
                }
            };
            bytes += copy.length();
            let is_sent = self.requests.resend(to, of, seqno, copy, cx);
            self.counters.xmit_rsps_sent += u64::from(is_sent && to.is_some());
            if bytes > MAX_RESENT_BYTES {
                break;
            }
        }
        if purged {
            cx.raise(Dir::Up, StabilityEvent::PurgedRequested(requester));
            if own && self.acks.is_some() {
                self.report_purged(requester, list, cx);
            }
        }
    }

    /// Makes `member` skip those of the `requested` multicasts that are purged. They were sent before
    /// the local view contained `member`, which would otherwise have had to acknowledge them.
    fn report_purged(&self, member: Uuid, requested: &wire::SeqnoList, cx: &mut Cx<'_>) {
        let last = self.send_state.window.low();
        if capabilities::is_rgroups(member) {
            let notice = wire::Extension::MulticastsPurged { last };
            return cx.send_down(wire::Message::of_extension(member, notice));
        }
        // A JGroups member cannot skip. It gets placeholders.
        for seqno in requested.iter().take(MAX_RESENT).take_while(|seqno| *seqno <= last) {
            // It was a recipient of an acknowledged message, so a placeholder would hide a loss.
            if !self.acks.iter().any(|acks| acks.is_confirmed(member, seqno)) {
                let copy =
                    xmit_response(placeholder(), cx.local(), seqno, member, self.settings.id);
                retransmit::send_unless_queued(copy, cx);
            }
        }
    }
}

/// Returns a message that a JGroups member consumes without effect: an unsolicited VIEW_ACK.
fn placeholder() -> wire::Message {
    let header = Header::Gms(crate::types::message::gms_header(GmsKind::ViewAck).into());
    let flags = wire::Flags::OOB | wire::Flags::NO_FC;
    wire::Message::multicast(wire::Body::Empty).with_flags(flags).with_header(ProtId::GMS, header)
}

/// Prepares a retained message of `of` for retransmission by multicast.
fn retransmission(kept: wire::Message, of: Uuid) -> Message {
    let mut copy = Message::from(kept);
    copy.src = Some(of.into());
    copy.hints = Hints::DONT_LOOPBACK;
    copy
}

/// Prepares a retained message of `of` for retransmission by unicast.
pub(super) fn xmit_response(
    kept: wire::Message,
    of: Uuid,
    seqno: i64,
    to: Uuid,
    id: ProtId,
) -> Message {
    let mut copy = retransmission(kept, of);
    copy.dest = Some(to.into());
    copy.headers.put(id, Header::NakAck(NakAckHeader::XmitRsp(seqno)));
    copy
}
