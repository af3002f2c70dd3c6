//! Seals whole datagrams with a cluster key, and rejects forged and replayed ones.
//!
//! Each [`Sealer`] has a random *sender id*, from which it derives its own AES-256-GCM keys, so a
//! counter is a safe nonce (SFrame, RFC 9605). A receiver keeps a replay window for each sender. A
//! restart empties those windows, so the packets of an unknown sender are *held* until it has
//! responded to a *challenge* (Babel, RFC 8967). The response gives the *floors*: the lowest
//! counters that were used after the receiver started. Held packets above them are then delivered,
//! so that the first discovery request of a joining member is not lost.
//!
//! Any host can replay an authentic packet, so its source address proves nothing. Each address
//! therefore gets its own challenge, and a replay cannot redirect or postpone that of another.

mod packet;
mod sending;
mod socket;
mod window;

pub use socket::SealedSocket;

use crate::keyring::Snapshot;
use crate::{KeyError, KeyId, Keyring, Rejected, Service};
use bytes::{Bytes, BytesMut};
use packet::{
    Control, HEADER_LEN, Header, Kind, MAGIC, NOTICE, PacketKey, PerKind, SenderId, TAG_LEN,
};
use rgroups_core::node::eviction_candidate;
use rgroups_core::{Duration, Rejection, Time};
use sending::Sending;
use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use window::ReplayWindow;

/// The bytes that sealing adds to a datagram.
pub const OVERHEAD: usize = HEADER_LEN + TAG_LEN;

/// How long packets are held, and how far into the past a challenge can reach.
const MAX_AGE: Duration = Duration::from_secs(2);
/// The delay before the first repetition of a challenge. Each further one doubles it.
const FIRST_RETRY: Duration = Duration::from_millis(20);
/// The time that each other known sender adds to that delay, up to [`MAX_FIRST_RETRY`]. All members
/// challenge a new one at once, and repetitions would only delay its responses further.
const RETRY_PER_SENDER: Duration = Duration::from_millis(4);
const MAX_FIRST_RETRY: Duration = Duration::from_millis(600);
/// The maximum number of outstanding challenges. A new one replaces the oldest of the host that has
/// the most.
const MAX_PENDING: usize = 256;
/// The maximum bytes held for all of them, counting [`HELD_PACKET_COST`] more for each packet.
const MAX_HELD_BYTES: usize = 4 << 20;
const HELD_PACKET_COST: usize = 128;
/// An unanswered challenge is reported if its address has sent this many packets. A few are normal
/// from a process that has just exited.
const REPORTED_PACKETS: usize = 16;
/// The maximum number of verified senders, which take up to 8 kB each.
const MAX_VERIFIED: usize = 4096;
/// A verified sender is forgotten after this much silence. It exceeds [`MAX_AGE`], so a new
/// challenge cannot reach back to a packet that was accepted before.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The minimum interval between two notices.
const NOTICE_INTERVAL: Duration = Duration::from_millis(10);
/// The size of the buffers that packets are cut from, in bytes.
const CHUNK_SIZE: usize = 128 << 10;

/// Checks a datagram that a process without a cluster key has received.
///
/// # Errors
///
/// Returns [`Rejection::Encrypted`] if it appears to come from a process with a cluster key.
#[inline]
pub fn require_plain_text(datagram: &[u8]) -> Result<(), Rejected> {
    let key = match *datagram {
        [MAGIC, NOTICE, a, b, c, d] => Some(KeyId([a, b, c, d])),
        [MAGIC, ..] => Header::decode(datagram).map(|header| header.key),
        _ => None,
    };
    key.map_or(Ok(()), |key| {
        let detail = format!("the peer uses cluster key {key}, and this member has no cluster key");
        Err(Rejected::new(Rejection::Encrypted, detail))
    })
}

/// Tells the senders of sealed datagrams that this process has no cluster key.
#[derive(Debug, Default)]
pub struct NoKeyNotices {
    next: Time,
}

impl NoKeyNotices {
    /// Returns the response to a datagram that [`require_plain_text`] has rejected, unless that is a
    /// notice itself or the previous response was too recent.
    pub fn respond(&mut self, now: Time, rejected: &Datagram) -> Option<Datagram> {
        Header::decode(&rejected.bytes).filter(|_| now >= self.next)?;
        self.next = now + NOTICE_INTERVAL;
        Some(Datagram { bytes: Bytes::from_static(&[MAGIC, NOTICE]), ..*rejected })
    }
}

/// The socket on which a datagram arrived or is to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    /// A socket of the transport.
    Transport,
    /// A socket of MPING.
    Discovery,
}

/// A datagram and its remote socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Datagram {
    /// The local socket.
    pub via: Via,
    /// The source or the destination.
    pub peer: SocketAddr,
    /// The content.
    pub bytes: Bytes,
}

/// An output of a [`Sealer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// The plaintext of an authentic, new datagram.
    Deliver(Datagram),
    /// A challenge, a response or a notice to send as it is.
    Transmit(Datagram),
    /// A datagram from this address was dropped.
    Reject(SocketAddr, Rejected),
}

/// A sender that has responded to a challenge.
struct Verified {
    /// The source of the response, if it arrived on a socket of the transport.
    host: Option<IpAddr>,
    windows: PerKind<ReplayWindow>,
    keys: PerKind<Option<Box<PacketKey>>>,
    last_heard: Time,
    /// See [`Pending::local_counters`].
    local_counters: PerKind<u64>,
}

/// An outstanding challenge to one of the addresses from which packets of a sender have arrived.
struct Pending {
    sender: SenderId,
    since: Time,
    /// This sealer's counters when the first packet of the sender arrived. Later packets of this
    /// sealer are younger than that sender.
    local_counters: PerKind<u64>,
    via: Via,
    peer: SocketAddr,
    /// The key of the latest packet, which the challenge uses.
    key: KeyId,
    retry_at: Time,
    held: Vec<(Header, Datagram)>,
    /// The share of `held` in [`Sealer::held_bytes`].
    held_bytes: usize,
}

/// Seals and opens the datagrams of one member. It performs no I/O.
pub struct Sealer {
    keys: Snapshot,
    sending: Sending,
    /// The plaintext and the packet of the last call to [`Sealer::seal`].
    last_sealed: Option<(Bytes, Bytes)>,
    started: Time,
    verified: HashMap<SenderId, Box<Verified>>,
    /// The oldest comes first.
    pending: VecDeque<Pending>,
    held_bytes: usize,
    next_notice: Time,
    buffer: BytesMut,
    output: VecDeque<Output>,
}

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealer").field("keys", &self.keys.keys).finish_non_exhaustive()
    }
}

impl Sealer {
    /// Creates a sealer for `service` that accepts no datagram sealed before `now`.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::System`] if the operating system provides no random bytes.
    pub fn new(keyring: &Keyring, service: Service, now: Time) -> Result<Self, KeyError> {
        Ok(Self {
            keys: keyring.snapshot(),
            sending: Sending::new(crate::key::random()?, service),
            last_sealed: None,
            started: now,
            verified: HashMap::new(),
            pending: VecDeque::new(),
            held_bytes: 0,
            next_notice: now,
            buffer: BytesMut::new(),
            output: VecDeque::new(),
        })
    }

    /// Seals a datagram with the primary key.
    ///
    /// Consecutive calls with clones of one buffer return the same packet until [`Sealer::advance`].
    /// The copies of a multicast thus cost one encryption, and none can be replayed to the
    /// recipient of another.
    pub fn seal(&mut self, now: Time, multicast: bool, plaintext: Bytes) -> Bytes {
        if let Some((last, packet)) = &self.last_sealed
            && std::ptr::eq(&**last, &*plaintext)
        {
            return packet.clone();
        }
        self.refresh_keys();
        let kind = if multicast { Kind::Multicast } else { Kind::Unicast };
        let packet = self.sending.seal(now, &self.keys.keys[0], kind, &plaintext);
        self.last_sealed = Some((plaintext, packet.clone()));
        packet
    }

    /// Processes a received datagram. The results are available from [`Sealer::poll`].
    pub fn open(&mut self, now: Time, datagram: Datagram) {
        self.refresh_keys();
        let from = datagram.peer;
        if let Err(rejected) = self.try_open(now, datagram) {
            self.output.push_back(Output::Reject(from, rejected));
        }
    }

    /// Repeats and abandons challenges. Call it in every iteration of the event loop.
    pub fn advance(&mut self, now: Time) {
        self.last_sealed = None;
        while self.pending.front().is_some_and(|p| now.since(p.since) >= MAX_AGE) {
            self.abandon(0);
        }
        for index in 0..self.pending.len() {
            if self.pending[index].retry_at <= now {
                self.challenge(now, index);
            }
        }
    }

    /// Returns the time at which [`Sealer::advance`] has work.
    pub fn deadline(&self) -> Option<Time> {
        self.pending.iter().map(|p| p.retry_at.min(p.since + MAX_AGE)).min()
    }

    /// Returns the next output.
    pub fn poll(&mut self) -> Option<Output> {
        self.output.pop_front()
    }

    fn refresh_keys(&mut self) {
        if self.keys.refresh() {
            self.sending.forget_keys();
            self.verified.values_mut().for_each(|sender| sender.keys = Default::default());
        }
    }

    fn try_open(&mut self, now: Time, datagram: Datagram) -> Result<(), Rejected> {
        let header = self.check_header(now, &datagram)?;
        let datagram = Datagram { bytes: self.decrypt(&header, &datagram.bytes)?, ..datagram };
        if header.sender == self.sending.id {
            return Err(Rejected::new(Rejection::Replayed, "it is a datagram of this member"));
        }
        if let Some(sender) = self.verified.get_mut(&header.sender) {
            if !sender.windows[header.kind as usize].insert(header.counter) {
                // MPING may send one packet from several interfaces.
                if datagram.via == Via::Transport
                    && let Some(host) = sender.host.filter(|host| *host != datagram.peer.ip())
                {
                    let detail = format!("it replays datagrams of {host}");
                    return Err(Rejected::new(Rejection::UnconfirmedSource, detail));
                }
                return Err(Rejected::new(Rejection::Replayed, "it is a duplicate or too old"));
            }
            sender.last_heard = now;
            if header.kind != Kind::Control {
                self.output.push_back(Output::Deliver(datagram));
                return Ok(());
            }
        }
        match header.kind {
            Kind::Control => self.on_control(now, header, &datagram),
            Kind::Unicast | Kind::Multicast => self.hold(now, header, datagram),
        }
    }

    /// Returns the header of a packet that is sealed with a known key.
    fn check_header(&mut self, now: Time, datagram: &Datagram) -> Result<Header, Rejected> {
        let wrong_key = |theirs: KeyId, keys: &Snapshot| {
            let detail =
                format!("the peer uses cluster key {theirs}, and this member has {}", keys.ids());
            Rejected::new(Rejection::WrongKey, detail)
        };
        let rejected = match (Header::decode(&datagram.bytes), &*datagram.bytes) {
            (Some(header), _) if self.keys.find(header.key).is_some() => return Ok(header),
            (Some(header), _) => wrong_key(header.key, &self.keys),
            // A notice is not authenticated. It is only logged, and never answered.
            (None, &[MAGIC, NOTICE, a, b, c, d]) => {
                let (theirs, ours) = (KeyId([a, b, c, d]), self.keys.keys[0].id());
                let detail =
                    format!("the peer does not accept cluster key {ours}, and uses {theirs}");
                return Err(Rejected::new(Rejection::WrongKey, detail));
            }
            (None, [MAGIC, NOTICE]) => {
                return Err(Rejected::new(Rejection::PlainText, "the peer has no cluster key"));
            }
            (None, [MAGIC, ..]) => {
                return Err(Rejected::new(Rejection::Forged, "its header is invalid"));
            }
            (None, _) => Rejected::new(Rejection::PlainText, "the peer has no cluster key"),
        };
        // A notice has 6 bytes, and is never larger than its cause.
        if now >= self.next_notice && datagram.bytes.len() >= 6 {
            self.next_notice = now + NOTICE_INTERVAL;
            let bytes = [&[MAGIC, NOTICE][..], &self.keys.keys[0].id().0].concat().into();
            self.output.push_back(Output::Transmit(Datagram { bytes, ..*datagram }));
        }
        Err(rejected)
    }

    fn decrypt(&mut self, header: &Header, packet: &[u8]) -> Result<Bytes, Rejected> {
        let forged = || Rejected::new(Rejection::Forged, "it failed authentication");
        let cluster_key = self.keys.find(header.key).ok_or_else(forged)?;
        let slot = self.verified.get_mut(&header.sender).map(|s| &mut s.keys[header.kind as usize]);
        reserve(&mut self.buffer, packet.len());
        let cached =
            slot.as_ref().and_then(|slot| slot.as_ref()).filter(|key| key.applies_to(header));
        if let Some(key) = cached {
            key.open(header, packet, &mut self.buffer).then_some(()).ok_or_else(forged)?;
        } else {
            let key = PacketKey::derive(cluster_key, self.sending.service, header);
            key.open(header, packet, &mut self.buffer).then_some(()).ok_or_else(forged)?;
            if let Some(slot) = slot {
                *slot = Some(key);
            }
        }
        Ok(self.buffer.split().freeze())
    }

    /// Holds an authentic packet of a sender that is not verified.
    fn hold(&mut self, now: Time, header: Header, datagram: Datagram) -> Result<(), Rejected> {
        let index = self.pending_index(now, header, &datagram);
        let cost = datagram.bytes.len() + HELD_PACKET_COST;
        while self.held_bytes + cost > MAX_HELD_BYTES {
            // The host that holds the most bytes makes room for the others.
            let costs = self.pending.iter().map(|p| (p.peer.ip(), p.held_bytes));
            let host = eviction_candidate(costs).map(|index| self.pending[index].peer.ip());
            let host = host.filter(|host| *host != datagram.peer.ip()).ok_or_else(unconfirmed)?;
            let evicted = self.pending.iter_mut().find(|p| p.peer.ip() == host && p.held_bytes > 0);
            let evicted = evicted.ok_or_else(unconfirmed)?;
            evicted.held_bytes = 0;
            let held = std::mem::take(&mut evicted.held);
            self.release(held, |_| false);
        }
        self.held_bytes += cost;
        self.pending[index].held_bytes += cost;
        // The copy releases the shared buffer.
        let bytes = Bytes::copy_from_slice(&datagram.bytes);
        self.pending[index].held.push((header, Datagram { bytes, ..datagram }));
        Ok(())
    }

    /// Finds or creates the challenge for the sender and the source of a packet. It is sent on the next
    /// call to [`Sealer::advance`].
    fn pending_index(&mut self, now: Time, header: Header, datagram: &Datagram) -> usize {
        let Header { sender, key, .. } = header;
        let Datagram { via, peer, .. } = *datagram;
        let is_same = |p: &Pending| (p.sender, p.via, p.peer) == (sender, via, peer);
        if let Some(index) = self.pending.iter().position(is_same) {
            self.pending[index].key = key;
            return index;
        }
        if self.pending.len() == MAX_PENDING
            && let Some(index) = eviction_candidate(self.pending.iter().map(|p| (p.peer.ip(), 1)))
        {
            self.abandon(index);
        }
        self.pending.push_back(Pending {
            sender,
            since: now,
            local_counters: self.sending.next,
            via,
            peer,
            key,
            retry_at: now,
            held: Vec::new(),
            held_bytes: 0,
        });
        self.pending.len() - 1
    }

    fn challenge(&mut self, now: Time, index: usize) {
        let others = (self.verified.len() + self.pending.len() - 1) as u32;
        let delay = MAX_FIRST_RETRY.min(FIRST_RETRY + RETRY_PER_SENDER * others);
        let pending = &mut self.pending[index];
        pending.retry_at = now + delay + now.since(pending.since);
        let age_us = now.since(self.started).min(MAX_AGE).as_micros() as u64;
        let Pending { sender, via, peer, key, .. } = *pending;
        self.transmit(now, key, via, peer, Control::Challenge { to: sender, age_us });
    }

    /// Sends a control message with `key`, which the peer is known to have.
    fn transmit(&mut self, now: Time, key: KeyId, via: Via, peer: SocketAddr, control: Control) {
        let key = self.keys.find(key).unwrap_or(&self.keys.keys[0]);
        let bytes = self.sending.seal(now, key, Kind::Control, &control.encode());
        self.output.push_back(Output::Transmit(Datagram { via, peer, bytes }));
    }

    fn on_control(
        &mut self,
        now: Time,
        header: Header,
        datagram: &Datagram,
    ) -> Result<(), Rejected> {
        let local = self.sending.id;
        match Control::decode(&datagram.bytes) {
            Some(Control::Challenge { to, age_us }) if to == local => {
                let age = Duration::from_micros(age_us).min(MAX_AGE);
                let first_contact = match self.verified.get(&header.sender) {
                    Some(sender) => sender.local_counters,
                    None => {
                        let index = self.pending_index(now, header, datagram);
                        self.pending[index].local_counters
                    }
                };
                let mut floors = self.sending.floors(now, age);
                // The delay of the challenge makes `age` too short for a challenger that has just
                // started. Such a challenger has forgotten no sender yet, so all packets since its
                // own first one are safe too.
                if age < MAX_AGE {
                    floors = floors.min(first_contact);
                }
                let response =
                    Control::Response { to: header.sender, challenge: header.counter, floors };
                self.transmit(now, header.key, datagram.via, datagram.peer, response);
                Ok(())
            }
            Some(Control::Response { to, challenge, floors }) if to == local => {
                let answers = |p: &Pending| {
                    p.sender == header.sender
                        && challenge >= p.local_counters[Kind::Control as usize]
                };
                let pending =
                    self.pending.iter().position(answers).and_then(|i| self.pending.remove(i));
                let stale =
                    || Rejected::new(Rejection::Replayed, "it responds to no open challenge");
                self.verify(now, pending.ok_or_else(stale)?, datagram, floors);
                Ok(())
            }
            Some(_) => Err(Rejected::new(Rejection::Replayed, "it is addressed to another member")),
            None => Err(Rejected::new(Rejection::Forged, "it is an unknown control message")),
        }
    }

    /// Starts the replay windows of a sender, and delivers its held packets that are recent.
    fn verify(
        &mut self,
        now: Time,
        mut pending: Pending,
        response: &Datagram,
        floors: PerKind<u64>,
    ) {
        for other in self.pending.iter_mut().filter(|p| p.sender == pending.sender) {
            pending.held.append(&mut other.held);
        }
        self.pending.retain(|p| p.sender != pending.sender);
        // Of several copies of a packet, the one from the responding address is delivered.
        pending.held.sort_by_key(|(_, datagram)| datagram.peer != response.peer);
        let host = (response.via == Via::Transport).then(|| response.peer.ip());
        let timeout = if self.verified.len() < MAX_VERIFIED { IDLE_TIMEOUT } else { 2 * MAX_AGE };
        self.verified.retain(|_, sender| now.since(sender.last_heard) < timeout);
        // Most silent senders have left, and the keys of the others can be derived again.
        for sender in self.verified.values_mut().filter(|s| now.since(s.last_heard) >= MAX_AGE) {
            sender.keys = Default::default();
        }
        if self.verified.len() >= MAX_VERIFIED {
            return self.release(pending.held, |_| false);
        }
        let mut windows = floors.map(ReplayWindow::new);
        let keys = std::sync::Arc::clone(&self.keys.keys);
        self.release(pending.held, |header| {
            keys.iter().any(|key| key.id() == header.key)
                && windows[header.kind as usize].insert(header.counter)
        });
        let (keys, local_counters) = (Default::default(), pending.local_counters);
        self.verified.insert(
            pending.sender,
            Box::new(Verified { host, windows, keys, last_heard: now, local_counters }),
        );
    }

    fn abandon(&mut self, index: usize) {
        let Some(pending) = self.pending.remove(index) else { return };
        if pending.held.len() >= REPORTED_PACKETS {
            let detail = "it sends sealed datagrams but does not respond to challenges";
            let rejected = Rejected::new(Rejection::UnconfirmedSource, detail);
            self.output.push_back(Output::Reject(pending.peer, rejected));
        }
        self.release(pending.held, |_| false);
    }

    /// Delivers the held packets that `accept` selects, and rejects the others.
    fn release(&mut self, held: Vec<(Header, Datagram)>, mut accept: impl FnMut(&Header) -> bool) {
        for (header, datagram) in held {
            self.held_bytes -= datagram.bytes.len() + HELD_PACKET_COST;
            self.output.push_back(match accept(&header) {
                true => Output::Deliver(datagram),
                false => Output::Reject(datagram.peer, unconfirmed()),
            });
        }
    }
}

fn unconfirmed() -> Rejected {
    Rejected::new(Rejection::Replayed, "its sender has not confirmed that it is recent")
}

fn reserve(buffer: &mut BytesMut, length: usize) {
    if buffer.capacity() < length {
        buffer.reserve(length.max(CHUNK_SIZE));
    }
}

#[cfg(test)]
mod tests;
