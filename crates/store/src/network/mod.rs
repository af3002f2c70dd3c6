//! Messages between members, over the datagrams of the [`Host`](crate::Host).
//!
//! Every member pings the voters, and so learns their [`Presence`]. If a peer does not answer, a
//! voter that does relays the traffic, so one broken link affects nobody.

mod choice;
mod fuzzing;
mod peers;
mod round_trip;
mod stores;
mod stream;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use rgroups_wire::Uuid;

pub use self::fuzzing::fuzz_network;
pub(crate) use self::peers::{Live, Peers};
pub(crate) use self::stores::{KnownStore, Standing};
pub(crate) use self::stream::Position;
use self::stream::{Receiver, Sender};
use crate::message::{Frame, Lane, Message, Presence, Timing, decode, encode};
use crate::{Config, Datagram, Priority, Time, ViewMember};

/// The connection to one peer.
#[derive(Debug, Default)]
struct Link {
    senders: BTreeMap<Lane, Sender>,
    receivers: BTreeMap<Lane, Receiver>,
    /// The member that relays the datagrams to the peer.
    via: Option<Uuid>,
    pinged_at: Option<Time>,
    /// When the first direct ping was sent that has no answer.
    unanswered_since: Option<Time>,
    /// When a ping was last answered, directly or not. Other datagrams of the peer say nothing about
    /// `via`, because the peer chooses its own relay.
    answered_at: Option<Time>,
}

#[derive(Debug)]
pub(crate) struct Network {
    local: Uuid,
    ping_interval: Duration,
    silence: Duration,
    pub(crate) peers: Peers,
    links: BTreeMap<Uuid, Link>,
    /// The links whose streams have something to send, now or later.
    busy: BTreeSet<Uuid>,
    last_stream: u64,
    /// Selects among the possible relays.
    relay_turn: usize,
    datagrams: Vec<Datagram>,
    /// The replicas of the view that have not been heard since they entered it.
    newcomers: BTreeSet<Uuid>,
}

impl Network {
    pub(crate) fn new(local: Uuid, config: &Config) -> Self {
        Self {
            local,
            ping_interval: config.ping_interval(),
            silence: config.silence(),
            peers: Peers::new(local, config.silence()),
            links: BTreeMap::new(),
            busy: BTreeSet::new(),
            last_stream: 0,
            relay_turn: 0,
            datagrams: Vec::new(),
            newcomers: BTreeSet::new(),
        }
    }

    /// Sends a message on a reliable stream, or once if there is no `lane`.
    pub(crate) fn send(&mut self, to: Uuid, lane: Option<Lane>, message: Message) {
        let Some(lane) = lane else { return self.transmit(to, &Frame::Message(message)) };
        let sender = self.links.entry(to).or_default().senders.entry(lane).or_insert_with(|| {
            self.last_stream += 1;
            Sender::new(self.last_stream)
        });
        sender.push(&encode(&message));
        self.busy.insert(to);
    }

    /// Returns the bytes that wait for the window of a stream.
    pub(crate) fn backlog(&self, to: Uuid, lane: Lane) -> usize {
        self.links.get(&to).and_then(|link| link.senders.get(&lane)).map_or(0, Sender::backlog)
    }

    /// Returns the end of the last message on a stream.
    pub(crate) fn end(&self, to: Uuid, lane: Lane) -> Option<Position> {
        Some(self.links.get(&to)?.senders.get(&lane)?.end())
    }

    /// Returns whether the message that ends at `end` is still on its way. A stream that makes no
    /// progress is [reset](Self::reset_stalled).
    pub(crate) fn is_in_transit(&self, to: Uuid, end: Position) -> bool {
        self.links.get(&to).is_some_and(|link| link.senders.values().any(|s| s.is_before(end)))
    }

    fn transmit(&mut self, to: Uuid, frame: &Frame) {
        self.transmit_via(to, self.links.get(&to).and_then(|link| link.via), frame);
    }

    fn transmit_via(&mut self, to: Uuid, via: Option<Uuid>, frame: &Frame) {
        let priority = frame.priority();
        self.datagrams.push(match via {
            None => Datagram { to, payload: frame.encode(), priority },
            Some(via) => {
                Datagram { to: via, payload: Frame::Relay(to, frame.encode()).encode(), priority }
            }
        });
    }

    /// Changes this member's presence, and tells its peers of a significant change.
    pub(crate) fn announce(&mut self, now: Time, change: impl FnOnce(&mut Presence)) {
        if self.peers.update_own(change) {
            let frame = Frame::Presence(self.peers.own().clone());
            for member in self.peers.audience(now) {
                self.transmit(member, &frame);
            }
        }
    }

    /// Handles a datagram, and returns its author and the messages that it completes. Returns `None`
    /// if it is malformed.
    pub(crate) fn receive(
        &mut self,
        from: Uuid,
        datagram: &[u8],
        now: Time,
    ) -> Option<(Uuid, Vec<Message>)> {
        let (from, via, frame) = match Frame::decode(datagram)? {
            Frame::Relay(to, datagram) => {
                self.relay(from, to, datagram, now);
                return Some((from, Vec::new()));
            }
            Frame::Relayed(author, datagram) => (author, Some(from), Frame::decode(&datagram)?),
            frame => (from, None, frame),
        };
        if from == self.local || !self.peers.hear(from, now) {
            return Some((from, Vec::new()));
        }
        let link = self.links.entry(from).or_default();
        let is_pinged = link.pinged_at.is_some_and(|at| now < at + self.silence);
        if !is_pinged && !matches!(frame, Frame::Ping(..) | Frame::Pong(..)) {
            // Only the peer tests the link, so its choice of the route applies.
            link.via = via;
        }
        let mut messages = Vec::new();
        match frame {
            Frame::Ping(presence, timing) => {
                self.peers.update(from, presence);
                if !is_pinged && let Some(round_trip) = self.peers.round_trip_mut(from) {
                    round_trip.adopt(timing.round_trip);
                }
                self.transmit_via(from, via, &Frame::Pong(self.peers.own().clone(), timing.sent));
            }
            Frame::Pong(presence, sent) => {
                if let Some(round_trip) = self.peers.round_trip_mut(from) {
                    round_trip.record(sent, now);
                }
                link.answered_at = Some(now);
                if via.is_none() {
                    link.unanswered_since = None;
                    link.via = None;
                } else if link.unanswered_since.is_some_and(|at| now >= at + self.ping_interval) {
                    // A relay is used once it has overtaken the direct path, which may only be slow.
                    link.via = via;
                }
                self.peers.update(from, presence);
            }
            Frame::Presence(presence) => self.peers.update(from, presence),
            Frame::Message(message) => messages.push(message),
            Frame::Chunk(lane, chunk) => {
                self.busy.insert(from);
                for bytes in link.receivers.entry(lane).or_default().receive(chunk, now) {
                    messages.push(decode(&bytes)?);
                }
            }
            Frame::Ack(lane, ack) => {
                if let Some(sender) = link.senders.get_mut(&lane) {
                    sender.acknowledge(&ack, now);
                }
            }
            Frame::Relay(..) | Frame::Relayed(..) => return None,
        }
        Some((from, messages))
    }

    fn relay(&mut self, from: Uuid, to: Uuid, datagram: Bytes, now: Time) {
        if to != self.local && !self.peers.is_silent(to, now) {
            let priority =
                Frame::decode(&datagram).map_or(Priority::Bulk, |frame| frame.priority());
            let payload = Frame::Relayed(from, datagram).encode();
            self.datagrams.push(Datagram { to, payload, priority });
        }
    }

    /// Arranges to ping the replicas that the next `view` adds, because they may hold another store.
    pub(crate) fn note_newcomers(&mut self, view: &[ViewMember]) {
        let replicas = view.iter().filter(|member| member.is_replica).map(|member| member.address);
        let is_new =
            |member: &Uuid| self.newcomers.contains(member) || !self.peers.is_in_view(*member);
        self.newcomers = replicas.filter(is_new).collect();
    }

    /// Sends the pings that are due: to the voters, and with `is_searching` also to the other replicas
    /// of the view, which may hold another store or a later membership.
    pub(crate) fn ping(&mut self, is_searching: bool, now: Time) {
        let mut relays = self.peers.voters(now);
        let mut targets = relays.clone();
        self.newcomers.retain(|member| !self.peers.knows_holding(*member, now));
        for member in self.peers.view.iter().filter(|member| member.is_replica) {
            let address = member.address;
            if !is_searching && !self.newcomers.contains(&address) {
                continue;
            }
            let is_quiet = self.peers.quiet_for(address, now).is_none_or(|quiet| {
                quiet > self.silence / 3 || !self.peers.knows_holding(address, now)
            });
            if is_quiet && address != self.local && !self.peers.has_stopped(address) {
                targets.push(address);
            }
        }
        relays.retain(|voter| {
            let has_direct_path = self.links.get(voter).is_some_and(|link| link.via.is_none());
            has_direct_path && !self.peers.is_silent(*voter, now)
        });
        for member in targets {
            let link = self.links.entry(member).or_default();
            if link.pinged_at.is_some_and(|at| now < at + self.ping_interval) {
                continue;
            }
            link.pinged_at = Some(now);
            let unanswered_for = now - *link.unanswered_since.get_or_insert(now);
            let is_unanswered = link.answered_at.is_none_or(|at| now > at + self.silence / 2);
            let mut via = link.via;
            if unanswered_for >= self.ping_interval && (link.via.is_none() || is_unanswered) {
                self.relay_turn += 1;
                let others: Vec<Uuid> = relays.iter().copied().filter(|r| *r != member).collect();
                via = others.get(self.relay_turn % others.len().max(1)).copied();
                link.via = link.via.and(via);
            }
            let timing = Timing { sent: now, round_trip: self.peers.round_trip(member) };
            let frame = Frame::Ping(self.peers.own().clone(), timing);
            self.transmit_via(member, None, &frame);
            if via.is_some() {
                self.transmit_via(member, via, &frame);
            }
        }
    }

    /// Drops the streams that make no progress, and returns their peers. Messages to those are lost.
    pub(crate) fn reset_stalled(&mut self, now: Time) -> Vec<Uuid> {
        let mut reset = self.peers.forget(now);
        for member in &reset {
            self.links.remove(member);
        }
        self.links.retain(|member, link| {
            let before = link.senders.len();
            let timeout = self.silence * 3 + self.peers.round_trip(*member) * 2;
            link.senders.retain(|_, sender| sender.stalled_for(now) < timeout);
            if link.senders.len() < before {
                reset.push(*member);
            }
            let is_pinged = link.pinged_at.is_some_and(|at| now < at + self.silence * 3);
            is_pinged || !link.senders.is_empty() || self.peers.quiet_for(*member, now).is_some()
        });
        reset
    }

    /// Returns the datagrams to send, and when this method is due again.
    pub(crate) fn flush(&mut self, now: Time) -> (Vec<Datagram>, Option<Time>) {
        let mut next = None;
        for member in std::mem::take(&mut self.busy) {
            let Some(link) = self.links.get_mut(&member) else { continue };
            let mut frames = Vec::new();
            for (lane, sender) in &mut link.senders {
                frames.extend(sender.poll(now).into_iter().map(|chunk| Frame::Chunk(*lane, chunk)));
            }
            // The transport bundles an acknowledgement with the chunks.
            let until = if frames.is_empty() { now } else { Time::MAX };
            for (lane, receiver) in &mut link.receivers {
                frames.extend(receiver.poll(until).map(|ack| Frame::Ack(*lane, ack)));
            }
            let probes = link.senders.values().filter_map(Sender::deadline);
            let acks = link.receivers.values().filter_map(Receiver::deadline);
            if let Some(deadline) = probes.chain(acks).min() {
                self.busy.insert(member);
                next = Some(next.map_or(deadline, |next: Time| next.min(deadline)));
            }
            frames.iter().for_each(|frame| self.transmit(member, frame));
        }
        (std::mem::take(&mut self.datagrams), next)
    }
}
