//! Records, at the sender, which messages are unconfirmed and which [incidents](crate::types::incident)
//! concern them.
//!
//! A failure is reported by the member at which it happened. A departure or a separation is an incident
//! only for the streams that have messages which that member has not confirmed.

use super::forgotten::ForgottenStreams;
use crate::types::capabilities::is_visible_to;
use crate::types::incident::{Cause, Incident, Incidents, Scope};
use crate::{PeerChange, SyncLevel, Uuid, VecMap, ViewChange};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use smallvec::SmallVec;

/// The number of streams that are tracked exactly. Once it is exceeded, a stream with a failure counts twice.
const MAX_STREAMS: usize = if cfg!(test) { 256 } else { 131_072 };
/// The number of former members that are remembered. Any other is taken to have missed all messages.
const MAX_DEPARTED: usize = 64;

/// This member's multicasts on one route, or its unicasts to one member on that route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stream {
    /// The [hash](super::lane::Lane::route) of the route.
    pub(super) route: u64,
    pub(super) dest: Option<Uuid>,
}

impl Stream {
    fn scope(self) -> Scope {
        if self.dest.is_some() { Scope::Unicasts } else { Scope::Multicasts }
    }

    fn reaches(self, member: Uuid) -> bool {
        self.dest.is_none_or(|dest| dest == member)
    }
}

/// The position up to which a member has consumed a stream, although other members have not confirmed it.
pub(super) type EarlyConfirmations = BTreeMap<(Stream, Uuid), u64>;

/// The installation of a view.
#[derive(Clone, Copy, Debug, Default)]
struct Installation {
    /// The number of the view.
    view: u64,
    /// The reading of [`Ledger::clock`].
    time: u64,
}

/// The progress of a stream, in readings of [`Ledger::clock`].
#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    /// When its latest message passed this layer.
    last_sent: u64,
    /// The number of the latest view in which flow control has admitted a multicast that had passed this
    /// layer in an earlier view. That multicast is addressed to the members of the later view.
    admitted_in: Option<u64>,
    /// Every addressee has confirmed the arrival of the messages up to here.
    arrived: u64,
    /// Every addressee has consumed them, or has reported its failure.
    consumed: u64,
    incidents: Incidents,
    /// Set for a direct topic, whose messages do not go to all members.
    audience: Option<Box<Audience>>,
}

/// The members that have got messages of a direct topic.
#[derive(Clone, Debug, Default)]
struct Audience {
    /// An entry is removed once the member's last message is consumed.
    addressees: VecMap<Uuid, Addressee>,
    /// When ROUTES admitted the latest message, or 0.
    last_admitted: u64,
    /// The hashes of the topic's prefixes, which are known from then on.
    prefixes: Option<SmallVec<u64, 2>>,
    /// Any member may have got the messages up to here, because the ledger had forgotten the stream.
    forgotten_until: u64,
}

/// When the latest message of a direct topic went to a member, and when the latest one did not.
#[derive(Clone, Copy, Debug)]
struct Addressee {
    last_addressed: u64,
    last_skipped: u64,
}

impl Audience {
    /// Records that the messages admitted at `at` go to `members`, which are sorted.
    fn admit(&mut self, members: &[Uuid], at: u64) {
        for &member in members {
            let first = Addressee { last_addressed: at, last_skipped: self.last_admitted };
            self.addressees.entry(member).or_insert(first).last_addressed = at;
        }
        self.last_admitted = self.last_admitted.max(at);
        if self.addressees.len() > members.len() {
            for (member, addressee) in &mut self.addressees {
                if members.binary_search(member).is_err() {
                    addressee.last_skipped = self.last_admitted;
                }
            }
        }
    }
}

impl Record {
    /// Returns the audience, which makes this the record of a direct topic.
    fn audience(&mut self) -> &mut Audience {
        let forgotten_until = self.last_sent;
        self.audience
            .get_or_insert_with(|| Box::new(Audience { forgotten_until, ..Audience::default() }))
    }

    fn has_failure(&self) -> bool {
        self.incidents.iter().any(|incident| incident.cause == Cause::Failed)
    }

    /// Returns when the latest message that `member` is owed was sent.
    fn last_sent_to(&self, member: Uuid, peer: &Peer) -> Option<u64> {
        let Some(audience) = &self.audience else { return self.last_sent_since(peer.joined) };
        let forgotten = Some(audience.forgotten_until).filter(|until| *until > peer.joined.time);
        audience.addressees.get(&member).map(|to| to.last_addressed).max(forgotten)
    }

    /// Extends the record, so that it errs towards failure for the stream of `other` too.
    pub(super) fn absorb(&mut self, other: &Self) {
        self.last_sent = self.last_sent.max(other.last_sent);
        self.admitted_in = self.admitted_in.max(other.admitted_in);
        self.incidents.add(&other.incidents);
    }

    /// Returns when the latest message was sent, if that was after `installation`.
    fn last_sent_since(&self, installation: Installation) -> Option<u64> {
        if self.last_sent > installation.time {
            return Some(self.last_sent);
        }
        let is_admitted_since = self.admitted_in.is_some_and(|view| view >= installation.view);
        is_admitted_since.then_some(installation.time + 1)
    }

    /// For a direct topic, returns when the latest message was sent that `member` has not got, although it
    /// would be owed that message as a subscriber. Unless the ledger `tracks_audiences`, that may be any message.
    fn last_skipped(&self, member: Uuid, peer: &Peer, tracks_audiences: bool) -> Option<u64> {
        if !tracks_audiences {
            return self.last_sent_since(peer.joined);
        }
        let audience = self.audience.as_ref()?;
        let addressee = audience.addressees.get(&member);
        let skipped = addressee.map_or(audience.last_admitted, |to| to.last_skipped);
        Some(skipped.max(audience.forgotten_until)).filter(|at| *at > peer.joined.time)
    }

    /// Returns the cause to report if `peer` leaves now.
    fn cause_of_departure(&self, member: Uuid, peer: &Peer) -> Option<Cause> {
        let last_sent = self.last_sent_to(member, peer)?;
        if last_sent <= self.consumed.max(peer.flushed) {
            None
        } else if last_sent <= self.arrived {
            Some(Cause::LeftUnread)
        } else {
            Some(Cause::Left)
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    /// It is not owed the multicasts that were sent before this view.
    joined: Installation,
    /// A flush has confirmed that it has consumed the multicasts up to here.
    flushed: u64,
    /// The number of the latest view in which, as far as this member knows, the two have come together.
    together_since: u64,
    /// The number of the latest view that this member has installed after a separation from the peer.
    reunited_in: u64,
    /// Its latest [failure count](crate::wire::envelope::ConsumptionStatus::failures).
    flush_failures: u64,
}

/// An event at one member, which may be an incident for some streams.
#[derive(Clone, Copy, Debug)]
enum Change {
    Departure(Peer),
    /// It stayed in this member's view, but was separated.
    Separation(Peer),
    /// It is back. This view had removed it.
    Return(Installation),
    /// It lacks a multicast, or a unicast, on an unknown route.
    Loss(Peer, Scope),
}

impl Change {
    /// Returns the incident for `record`. `consumed` is the member's [early confirmation](EarlyConfirmations).
    fn cause(
        self,
        member: Uuid,
        scope: Scope,
        record: &Record,
        consumed: Option<u64>,
    ) -> Option<Cause> {
        let unconfirmed = |mut peer: Peer| {
            // Neither a join nor a flush concerns unicasts.
            if scope == Scope::Unicasts {
                peer = Peer::default();
            }
            peer.flushed = peer.flushed.max(consumed.unwrap_or(0));
            record.cause_of_departure(member, &peer)
        };
        match self {
            Self::Departure(peer) => unconfirmed(peer),
            Self::Separation(peer) => unconfirmed(peer).and(Some(Cause::Separated)),
            Self::Return(removed) => {
                let has_missed = record.last_sent_since(removed).is_some()
                    || record.incidents.may_have_departure(member);
                has_missed.then_some(Cause::Separated)
            }
            Self::Loss(peer, lost) if lost == scope => unconfirmed(peer).and(Some(Cause::Failed)),
            Self::Loss(..) => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Ledger {
    /// Orders the messages relative to confirmations, views and failures. It starts at 1, and advances
    /// at each of those, but not at a message.
    clock: u64,
    records: BTreeMap<Stream, Record>,
    /// The number of records at which some are forgotten.
    capacity: usize,
    /// The stream of the latest message, if the clock has not advanced since.
    latest: Option<Stream>,
    forgotten: Option<ForgottenStreams>,
    /// Whether ROUTES can tell the topics apart. Otherwise their messages go to all members.
    tracks_audiences: bool,
    /// The multicasts of all senders, as far as flushes are concerned. `last_sent` is unused.
    flushes: Record,
    /// The last two other members from which a multicast has arrived, and when.
    arrivals: [(Uuid, u64); 2],
    peers: VecMap<Uuid, Peer>,
    /// The former members, each with the view that has removed it.
    departed: VecDeque<(Uuid, Peer, Installation)>,
    /// The number of this member's first view.
    first_view: u64,
    /// The number of the latest view that has reunited this member with any other, or 0.
    merged_in: u64,
}

impl Default for Ledger {
    fn default() -> Self {
        Self {
            clock: 1,
            records: BTreeMap::new(),
            capacity: MAX_STREAMS,
            latest: None,
            forgotten: None,
            tracks_audiences: true,
            flushes: Record::default(),
            arrivals: [(Uuid::new(0, 0), 0); 2],
            peers: VecMap::new(),
            departed: VecDeque::new(),
            first_view: 0,
            merged_in: 0,
        }
    }
}

impl Ledger {
    /// Returns a position that follows all messages so far, and precedes all later ones.
    pub(super) fn tick(&mut self) -> u64 {
        self.latest = None;
        self.clock += 1;
        self.clock - 1
    }

    pub(super) fn stream_count(&self) -> usize {
        self.records.len()
    }

    /// Records an outgoing message.
    #[inline]
    pub(super) fn record_sent(&mut self, stream: Stream, is_direct: bool) {
        if self.latest != Some(stream) {
            let now = self.clock;
            let has_audience = is_direct && stream.dest.is_none() && self.tracks_audiences;
            let record = self.record(stream);
            if has_audience {
                record.audience();
            } else {
                record.audience = None;
            }
            record.last_sent = now;
            self.latest = Some(stream);
        }
    }

    /// Records that `members` get messages of a direct topic. `position` is that of a synchronous one.
    pub(super) fn record_addressees(
        &mut self,
        route: u64,
        prefixes: &[u64],
        members: &[Uuid],
        position: Option<u64>,
    ) {
        if !self.tracks_audiences {
            return;
        }
        // A synchronous message follows all that were admitted before, although they may have later readings.
        let at = position.unwrap_or(self.clock);
        let record = self.record(Stream { route, dest: None });
        let audience = record.audience();
        audience.prefixes.get_or_insert_with(|| prefixes.into());
        audience.admit(members, at);
        record.last_sent = record.last_sent.max(at);
    }

    /// Returns the hashes of the prefixes of a direct topic, if they are known.
    pub(super) fn prefixes(&self, route: u64) -> Option<&[u64]> {
        self.records.get(&Stream { route, dest: None })?.audience.as_ref()?.prefixes.as_deref()
    }

    /// Treats all topics as broadcast from now on.
    pub(super) fn forget_audiences(&mut self) {
        if core::mem::take(&mut self.tracks_audiences) {
            self.records.values_mut().for_each(|record| record.audience = None);
        }
    }

    /// Returns the members that have not confirmed the consumption of all they got on a direct topic.
    pub(super) fn unconfirmed_addressees(&self, route: u64) -> Vec<Uuid> {
        let Some(record) = self.records.get(&Stream { route, dest: None }) else {
            return Vec::new();
        };
        let is_unconfirmed = |(member, peer): &(&Uuid, &Peer)| {
            record.last_sent_to(**member, peer) > Some(record.consumed.max(peer.flushed))
        };
        self.peers.iter().filter(is_unconfirmed).map(|(member, _)| *member).collect()
    }

    /// Records that `members` have consumed the messages of a direct topic up to `position`.
    pub(super) fn confirm_addressees(
        &mut self,
        route: u64,
        members: impl Iterator<Item = Uuid>,
        position: u64,
    ) {
        let record = self.records.get_mut(&Stream { route, dest: None });
        let Some(audience) = record.and_then(|record| record.audience.as_mut()) else { return };
        for member in members {
            if audience.addressees.get(&member).is_some_and(|to| to.last_addressed <= position) {
                audience.addressees.remove(&member);
            }
        }
    }

    /// Records that a multicast on `route` has waited for credit until the view with the number `view`.
    #[cold]
    pub(super) fn record_late_admission(&mut self, route: u64, view: u64) {
        self.record(Stream { route, dest: None }).admitted_in = Some(view);
    }

    /// Records the arrival of a multicast of another member.
    #[inline]
    pub(super) fn record_arrival(&mut self, sender: Uuid) {
        if self.arrivals[0].0 != sender {
            self.arrivals[1] = self.arrivals[0];
        }
        self.arrivals[0] = (sender, self.clock);
    }

    fn record(&mut self, stream: Stream) -> &mut Record {
        if self.records.len() >= self.capacity && !self.records.contains_key(&stream) {
            self.forget_streams();
        }
        self.records.entry(stream).or_insert_with(|| untracked_record(&self.forgotten, stream))
    }

    /// Forgets about a quarter of the streams. Those with a failure go last, because it would spread to others.
    #[cold]
    fn forget_streams(&mut self) {
        // A list of all streams would take several megabytes.
        const SAMPLE_SIZE: usize = 1_024;
        let rank =
            |stream: &Stream, record: &Record| (record.has_failure(), record.last_sent, *stream);
        let sample = self.records.iter().step_by(MAX_STREAMS.div_ceil(SAMPLE_SIZE));
        let mut ranks: Vec<_> = sample.map(|(stream, record)| rank(stream, record)).collect();
        let quartile = ranks.len() / 4;
        let (_, &mut first_kept, _) = ranks.select_nth_unstable(quartile);
        let forgotten = self.forgotten.get_or_insert_default();
        self.records.retain(|stream, record| {
            let is_kept = rank(stream, record) >= first_kept;
            if !is_kept {
                forgotten.insert(*stream, record);
            }
            is_kept
        });
        // A record with a failure is about twice as large. As these outlast the others, a fixed capacity would
        // let the memory grow until no other is left.
        self.capacity = MAX_STREAMS - self.records.values().filter(|r| r.has_failure()).count();
        self.latest = None;
    }

    pub(super) fn incidents(&self, stream: Stream) -> Incidents {
        match self.records.get(&stream) {
            Some(record) => record.incidents.clone(),
            None => untracked_record(&self.forgotten, stream).incidents,
        }
    }

    /// Records that every addressee has answered the message at `position`.
    pub(super) fn confirm(&mut self, stream: Stream, position: u64, level: SyncLevel) {
        let Some(record) = self.records.get_mut(&stream) else { return };
        record.arrived = record.arrived.max(position);
        if level == SyncLevel::OnDeliver {
            record.consumed = record.consumed.max(position);
            if let Some(audience) = &mut record.audience {
                audience.addressees.retain(|_, to| to.last_addressed > position);
            }
        }
    }

    /// Records that `member` has failed a message of `stream`.
    #[cold]
    pub(super) fn record_failure(&mut self, stream: Stream, member: Uuid) -> Incident {
        let position = self.tick();
        let incident = Incident { scope: stream.scope(), cause: Cause::Failed, member, position };
        self.record(stream).incidents.add(&incident.into());
        incident
    }

    /// Records that `member` lacks a message on an unknown route.
    #[cold]
    pub(super) fn record_loss(&mut self, member: Uuid, scope: Scope) {
        let Some(&peer) = self.peers.get(&member) else { return };
        let position = self.tick();
        self.apply(&[(member, Change::Loss(peer, scope))], position, &BTreeMap::new());
    }

    /// Records that `member` subscribed to the direct topic `route` before this member knew that. Returns
    /// whether it may have missed a message. That is a failure unless the message is confirmed.
    #[cold]
    pub(super) fn record_late_topic(&mut self, member: Uuid, route: u64) -> bool {
        let peer = self.peers.get(&member).copied();
        let stream = Stream { route, dest: None };
        let (skipped, consumed) = match self.records.get(&stream) {
            Some(record) => {
                let peer = peer.unwrap_or_default();
                (record.last_skipped(member, &peer, self.tracks_audiences), record.consumed)
            }
            None => {
                let record = untracked_record(&self.forgotten, stream);
                (record.last_sent_since(peer.unwrap_or_default().joined), 0)
            }
        };
        if peer.is_some() && skipped > Some(consumed) {
            self.record_failure(stream, member);
        }
        skipped.is_some()
    }

    /// Like [`Ledger::record_late_topic`], for the topics under `prefixes`. Returns the prefixes under which
    /// `member` may have missed a message.
    #[cold]
    pub(super) fn record_late_prefixes(
        &mut self,
        member: Uuid,
        prefixes: &BTreeSet<u64>,
    ) -> BTreeSet<u64> {
        let mut failure = Incidents::default();
        if self.peers.contains_key(&member) {
            let (scope, position) = (Scope::Multicasts, self.tick());
            failure = Incident { scope, cause: Cause::Failed, member, position }.into();
        }
        let peer = self.peers.get(&member).copied().unwrap_or_default();
        let mut missed = BTreeSet::new();
        for record in self.records.values_mut() {
            let Some(skipped) = record.last_skipped(member, &peer, self.tracks_audiences) else {
                continue;
            };
            let matching: Vec<u64> =
                match record.audience.as_ref().and_then(|audience| audience.prefixes.as_ref()) {
                    Some(own) => own.iter().copied().filter(|p| prefixes.contains(p)).collect(),
                    None => prefixes.iter().copied().collect(),
                };
            if !matching.is_empty() && skipped > record.consumed {
                record.incidents.add(&failure);
            }
            missed.extend(matching);
        }
        if let Some(forgotten) = &mut self.forgotten
            && forgotten.record.last_sent_since(peer.joined).is_some()
        {
            forgotten.record.incidents.add(&failure);
            missed.extend(prefixes);
        }
        missed
    }

    /// Returns the number of the latest view that has reunited this member with `member`, or 0.
    pub(super) fn reunited_in(&self, member: Uuid) -> u64 {
        self.peers.get(&member).map_or(0, |peer| peer.reunited_in)
    }

    /// Records that `member` was separated from this one until `view`, unless that is known. This member
    /// may have skipped that view, and never have noticed the separation.
    pub(super) fn learn_of_reunion(&mut self, member: Uuid, view: u64) {
        let Some(peer) = self.peers.get_mut(&member) else { return };
        if view > peer.together_since {
            peer.together_since = view;
            let change = Change::Separation(*peer);
            self.apply(&[(member, change)], view, &BTreeMap::new());
        }
    }

    #[cold]
    pub(super) fn install(&mut self, view: &ViewChange, local: Uuid, early: &EarlyConfirmations) {
        let number = view.id.id;
        let now = Installation { view: number, time: self.tick() };
        if view.previous.is_none() {
            self.first_view = number;
        }
        let mut changes = Vec::new();
        let removed: Vec<Uuid> =
            self.peers.keys().copied().filter(|m| !view.contains(*m)).collect();
        for member in removed {
            let Some(peer) = self.peers.remove(&member) else { continue };
            changes.push((member, Change::Departure(peer)));
            self.departed.push_back((member, peer, now));
        }
        for &member in view.members.iter().filter(|m| is_visible_to(**m, local)) {
            if let Some(change) = self.admit(member, view, now) {
                changes.push((member, change));
                self.merged_in = number;
            }
        }
        self.departed.drain(..self.departed.len().saturating_sub(MAX_DEPARTED));
        if !changes.is_empty() {
            self.apply(&changes, number, early);
            self.apply_to_flushes(&changes, number);
            self.records.retain(|stream, record| {
                if let Some(audience) = &mut record.audience {
                    audience.addressees.retain(|member, _| view.contains(*member));
                }
                stream.dest.is_none_or(|dest| view.contains(dest)) || !record.incidents.is_empty()
            });
        }
    }

    /// Updates the entry of a member of `view`. Returns the change if the member was separated.
    fn admit(&mut self, member: Uuid, view: &ViewChange, now: Installation) -> Option<Change> {
        let number = view.id.id;
        let is_reunited = view.peer(member) == PeerChange::Reunited && view.previous.is_some();
        let departed = self.departed.iter().position(|(former, ..)| *former == member);
        let (peer, change) = match self.peers.get(&member) {
            Some(peer) if is_reunited => (*peer, Change::Separation(*peer)),
            Some(_) => return None,
            None => match departed.and_then(|index| self.departed.remove(index)) {
                Some((_, peer, removed)) => (peer, Change::Return(removed)),
                None if is_reunited => (Peer::default(), Change::Return(Installation::default())),
                None => {
                    let peer = Peer { joined: now, together_since: number, ..Peer::default() };
                    self.peers.insert(member, peer);
                    return None;
                }
            },
        };
        let together_since = peer.together_since.max(number);
        self.peers.insert(member, Peer { together_since, reunited_in: number, ..peer });
        Some(change)
    }

    /// Adds the incidents that `changes` cause to all streams.
    fn apply(&mut self, changes: &[(Uuid, Change)], position: u64, early: &EarlyConfirmations) {
        // Most streams have the same incidents, and keep sharing them.
        let mut results = BTreeMap::<(Incidents, Vec<Incident>), Incidents>::new();
        let mut update = |stream: Option<Stream>, scope: Scope, record: &mut Record| {
            let mut new = Vec::new();
            for &(member, change) in changes {
                let consumed = stream.and_then(|stream| early.get(&(stream, member)));
                if stream.is_none_or(|stream| stream.reaches(member))
                    && let Some(cause) = change.cause(member, scope, record, consumed.copied())
                {
                    new.push(Incident { scope, cause, member, position });
                }
            }
            if new.is_empty() {
                return;
            }
            let key = (core::mem::take(&mut record.incidents), new);
            let result = results.entry(key).or_insert_with_key(|(old, new)| {
                let mut incidents = old.clone();
                incidents.add(&new.iter().copied().collect());
                incidents
            });
            record.incidents = result.clone();
        };
        for (stream, record) in &mut self.records {
            update(Some(*stream), stream.scope(), record);
        }
        if let Some(forgotten) = &mut self.forgotten {
            update(None, Scope::Multicasts, &mut forgotten.record);
            update(None, Scope::Unicasts, &mut forgotten.record);
        }
    }

    fn apply_to_flushes(&mut self, changes: &[(Uuid, Change)], position: u64) {
        let multicasts = self.records.iter().filter(|(stream, _)| stream.dest.is_none());
        let own = multicasts.map(|(_, record)| record);
        let own = own.chain(self.forgotten.as_ref().map(|forgotten| &forgotten.record));
        let (mut last_own, mut admitted_in) = (0, None);
        // A failure confirms a message for its route, but only the member's reply tells a flush about it.
        let mut last_failures = BTreeMap::<Uuid, u64>::new();
        for record in own {
            if record.last_sent > record.consumed {
                last_own = last_own.max(record.last_sent);
                admitted_in = admitted_in.max(record.admitted_in);
            }
            for failure in record.incidents.iter().filter(|i| i.cause == Cause::Failed) {
                let last = last_failures.entry(failure.member).or_default();
                *last = failure.position.max(*last);
            }
        }

        let mut incidents = Vec::new();
        for &(member, change) in changes {
            let cause = match change {
                Change::Departure(peer) => {
                    let others = self.arrivals.iter().filter(|(sender, _)| *sender != member);
                    let failure = last_failures.get(&member).copied();
                    let last_sent =
                        others.map(|(_, at)| *at).chain(failure).fold(last_own, u64::max);
                    let record = Record { last_sent, admitted_in, ..self.flushes.clone() };
                    record.cause_of_departure(member, &peer)
                }
                // This member cannot know whether the other side has sent anything.
                Change::Separation(_) | Change::Return(_) => Some(Cause::Separated),
                Change::Loss(..) => None,
            };
            let scope = Scope::Flushes;
            incidents.extend(cause.map(|cause| Incident { scope, cause, member, position }));
        }
        self.flushes.incidents.add(&incidents.into_iter().collect());
    }

    /// Returns the number of the latest view that has reunited this member with any other, or 0.
    pub(super) fn merged_in(&self) -> u64 {
        self.merged_in
    }

    pub(super) fn flush_incidents(&self) -> &Incidents {
        &self.flushes.incidents
    }

    /// Records the reply of `member` to the flush that began at `position`.
    pub(super) fn record_flush_reply(
        &mut self,
        member: Uuid,
        position: u64,
        failures: u64,
        merged_in: u64,
    ) {
        let scope = Scope::Flushes;
        if merged_in > self.first_view {
            let incident = Incident { scope, cause: Cause::Separated, member, position: merged_in };
            self.flushes.incidents.add(&incident.into());
        }
        let Some(peer) = self.peers.get_mut(&member) else { return };
        // After a failure, the member may still owe its report to a route.
        if failures == 0 && merged_in <= peer.together_since {
            peer.flushed = peer.flushed.max(position);
        }
        if failures > peer.flush_failures {
            peer.flush_failures = failures;
            let incident = Incident { scope, cause: Cause::Failed, member, position: self.tick() };
            self.flushes.incidents.add(&incident.into());
        }
    }

    /// Records that every member has answered the flush that began at `position`.
    pub(super) fn confirm_flush(&mut self, position: u64) {
        self.flushes.consumed = self.flushes.consumed.max(position);
    }
}

/// Returns the record of a stream that the ledger does not track.
fn untracked_record(forgotten: &Option<ForgottenStreams>, stream: Stream) -> Record {
    let Some(record) = forgotten.as_ref().and_then(|all| all.record_of(stream)) else {
        return Record::default();
    };
    let applies = |i: &Incident| i.scope == stream.scope() && stream.reaches(i.member);
    Record { incidents: record.incidents.filter(applies), audience: None, ..*record }
}
