//! Collects [traffic](crate::traffic) and [coverage](crate::coverage) counters during a run.

use super::{Cluster, InFlight};
use crate::coverage::MessageFault;
use crate::network::Host;
use bytes::Bytes;
use rgroups_core::{Time, View, ViewId};
use std::sync::Arc;

impl Cluster {
    /// Counts a packet that a node sent.
    pub(super) fn count_packet(&mut self, packet: &Bytes) {
        if let Some(traffic) = &mut self.traffic {
            traffic.packet(packet);
        }
    }

    /// Counts whether a datagram from `from` to `to` is lost, blocked, duplicated or reordered,
    /// given its arrival times (none if it is lost). Returns the data that `count_arrival` needs,
    /// or `None` if the datagram is not counted.
    pub(super) fn count_departure(
        &mut self,
        from: Host,
        to: Host,
        packet: &Bytes,
        arrivals: &[Time],
    ) -> Option<InFlight> {
        if !self.settings.coverage || from == to || self.members[to.0].process.is_none() {
            return None;
        }
        let fate = match arrivals.len() {
            0 if self.network.reaches(from, to) => Some(MessageFault::Dropped),
            0 => Some(MessageFault::Partitioned),
            1 => None,
            _ => Some(MessageFault::Duplicated),
        };
        if let Some(fate) = fate {
            self.coverage.packet(fate, packet);
        }
        if let Some(first) = arrivals.iter().min() {
            // This datagram arrives before one that was sent earlier. It is counted as `Reordered`
            // although it is the overtaking one, because the receiver sees the same reordering
            // either way.
            let newest = self.newest_arrival.entry((from, to)).or_insert(*first);
            if *first < *newest {
                self.coverage.packet(MessageFault::Reordered, packet);
            }
            *newest = (*newest).max(*first);
        }
        let sender = self.members[from.0].process.as_ref()?.incarnation;
        Some(InFlight { packet: packet.clone(), sender, view: self.view_at(to).map(|v| v.id) })
    }

    /// Counts whether an arriving datagram crossed a view change, or came from a non-member or a
    /// departed member.
    pub(super) fn count_arrival(&mut self, to: Host, in_flight: &InFlight) {
        let Some(view) = self.view_at(to) else { return };
        let sender = &self.history.incarnations[in_flight.sender.0];
        let sender_departed = self.members[sender.host.0]
            .process
            .as_ref()
            .is_none_or(|p| p.incarnation != in_flight.sender);
        let late = |before: ViewId| before != view.id;
        for (applies, fate) in [
            (in_flight.view.is_some_and(late), MessageFault::ViewChangedInFlight),
            (!view.contains(sender.id), MessageFault::FromNonMember),
            (sender_departed, MessageFault::FromDeparted),
        ] {
            if applies {
                self.coverage.packet(fate, &in_flight.packet);
            }
        }
    }

    fn view_at(&self, host: Host) -> Option<Arc<View>> {
        self.members[host.0].process.as_ref()?.node.stack().group().view.clone()
    }
}
