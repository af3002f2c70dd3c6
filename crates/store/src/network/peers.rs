//! What a member knows about the other members, from their [`Presence`].

use std::collections::BTreeMap;
use std::time::Duration;

use rgroups_wire::Uuid;

use super::choice::Tie;
use super::round_trip::RoundTrip;
use crate::message::{CopyInfo, Holding, Identity, Leading, Life, Presence, ReplicaInfo, Seat};
use crate::replica::types::NodeId;
use crate::{Time, ViewMember};

/// The maximum number of peers.
const MAX_PEERS: usize = 4096;
/// How long a silent peer is remembered, unless it is a voter or may take one over.
const FORGET_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
struct Peer {
    presence: Presence,
    /// When its last datagram arrived.
    heard: Time,
    round_trip: RoundTrip,
}

/// A replica that is not silent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Live<'a> {
    pub(crate) member: Uuid,
    pub(crate) info: &'a ReplicaInfo,
    pub(crate) is_leaving: bool,
    /// See [`Life::Overdue`].
    pub(crate) is_overdue: bool,
}

impl ReplicaInfo {
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.holding, Holding::Failed(_))
    }

    pub(crate) fn copy(&self) -> Option<&CopyInfo> {
        match &self.holding {
            Holding::Copy(copy) => Some(copy),
            Holding::Nothing { .. } | Holding::Standby(_) | Holding::Failed(_) => None,
        }
    }

    /// Returns the established store that the replica holds or knows of.
    pub(crate) fn known_store(&self) -> Option<&Identity> {
        match &self.holding {
            Holding::Copy(copy) => copy.is_established.then_some(&copy.identity),
            Holding::Standby(identity) => Some(identity),
            Holding::Failed(identity) => identity.as_ref(),
            Holding::Nothing { .. } => None,
        }
    }
}

/// All known members, including this one.
#[derive(Debug)]
pub(crate) struct Peers {
    local: Uuid,
    silence: Duration,
    peers: BTreeMap<Uuid, Peer>,
    /// Empty until the member has joined.
    pub(crate) view: Vec<ViewMember>,
    /// The store that this member uses.
    pub(crate) store: Option<Identity>,
    /// Whether a change may affect the status, or the replica's decisions.
    pub(crate) has_changed: bool,
    pub(super) tie: Tie,
    /// Whether this member knew of several stores when it last chose one.
    pub(crate) has_rivals: bool,
}

/// Returns whether two states of a member differ in more than their gauges.
fn differs(old: &Presence, new: &Presence) -> bool {
    let without_gauges = |presence: &Presence| {
        let mut replica = presence.replica.clone();
        if let Some(ReplicaInfo { holding: Holding::Copy(copy), .. }) = &mut replica {
            copy.last_log = None;
            copy.bytes = 0;
            if let Some(leading) = &mut copy.leading {
                leading.lags.clear();
            }
        }
        if let Some(replica) = &mut replica {
            replica.disk.sync_time = Duration::ZERO;
        }
        (presence.life, replica)
    };
    without_gauges(old) != without_gauges(new)
}

impl Peers {
    pub(crate) fn new(local: Uuid, silence: Duration) -> Self {
        let peers = BTreeMap::from([(local, Peer::default())]);
        Self {
            local,
            silence,
            peers,
            view: Vec::new(),
            store: None,
            has_changed: false,
            tie: Tie::default(),
            has_rivals: false,
        }
    }

    /// Records that a datagram of `member` has arrived. Returns false if there are too many peers.
    pub(super) fn hear(&mut self, member: Uuid, now: Time) -> bool {
        if self.peers.len() >= MAX_PEERS && !self.peers.contains_key(&member) {
            return false;
        }
        self.has_changed |= self.is_silent(member, now);
        self.peers.entry(member).or_default().heard = now;
        true
    }

    pub(super) fn update(&mut self, member: Uuid, presence: Presence) {
        if let Some(peer) = self.peers.get_mut(&member)
            && presence.version > peer.presence.version
        {
            self.has_changed |= differs(&peer.presence, &presence);
            peer.presence = presence;
        }
    }

    pub(crate) fn own(&self) -> &Presence {
        &self.peers[&self.local].presence
    }

    pub(crate) fn holds_copy(&self) -> bool {
        self.own().replica.as_ref().is_some_and(|own| own.copy().is_some())
    }

    /// Changes this member's presence. Returns whether its peers should be told at once.
    pub(super) fn update_own(&mut self, change: impl FnOnce(&mut Presence)) -> bool {
        let mut presence = self.own().clone();
        change(&mut presence);
        if presence == *self.own() {
            return false;
        }
        let is_urgent = differs(self.own(), &presence);
        presence.version += 1;
        self.update(self.local, presence);
        is_urgent
    }

    /// Returns the time since the last datagram of `member`, or `None` if it has sent none.
    pub(crate) fn quiet_for(&self, member: Uuid, now: Time) -> Option<Duration> {
        match self.peers.get(&member)? {
            _ if member == self.local => Some(Duration::ZERO),
            peer => Some(now.saturating_sub(peer.heard)),
        }
    }

    /// Returns the estimated round trip to `member`, or zero if it is unknown.
    pub(crate) fn round_trip(&self, member: Uuid) -> Duration {
        self.peers.get(&member).map_or(Duration::ZERO, |peer| peer.round_trip.estimate())
    }

    /// Returns the longest round trip to a voter. A silent one counts for [`FORGET_AFTER`], because all seem
    /// silent after a pause of this process. Its estimate then no longer changes.
    pub(crate) fn longest_round_trip(&self, now: Time) -> Duration {
        let voters = self.latest().into_iter().flat_map(|(_, copy)| &copy.voters);
        let members = voters.filter_map(|seat| self.member_of(seat.id));
        let recent = members.filter(|member| self.quiet_for(*member, now) <= Some(FORGET_AFTER));
        recent.map(|member| self.round_trip(member)).max().unwrap_or_default()
    }

    pub(super) fn round_trip_mut(&mut self, member: Uuid) -> Option<&mut RoundTrip> {
        self.peers.get_mut(&member).map(|peer| &mut peer.round_trip)
    }

    /// Returns whether `member` has stopped, or has sent nothing for the [silence](crate::Config::silence)
    /// and a round trip. What makes a round trip long also makes the arrivals irregular.
    pub(crate) fn is_silent(&self, member: Uuid, now: Time) -> bool {
        let Some(peer) = self.peers.get(&member) else { return true };
        let is_quiet = now > peer.heard + self.silence + peer.round_trip.estimate();
        peer.presence.life == Life::Stopped || is_quiet && member != self.local
    }

    pub(crate) fn has_stopped(&self, member: Uuid) -> bool {
        self.peers.get(&member).is_some_and(|peer| peer.presence.life == Life::Stopped)
    }

    pub(crate) fn is_in_view(&self, member: Uuid) -> bool {
        self.view.iter().any(|other| other.address == member)
    }

    /// Returns whether this member is only a client, because another one uses its data directory.
    pub(crate) fn awaits_directory(&self) -> bool {
        self.own().life.awaits_directory()
    }

    /// Returns whether `member` was last known to wait for a shared directory, or to be opening it.
    fn is_successor(&self, member: Uuid) -> bool {
        let Some(Peer { presence, .. }) = self.peers.get(&member) else { return false };
        let is_opening =
            presence.life == Life::Running && presence.version > 0 && presence.replica.is_none();
        (presence.life.awaits_directory() || is_opening)
            && self.view.iter().any(|other| other.address == member && other.is_replica)
    }

    /// Returns whether a member of the view may take over the shared directory of a voter that stops.
    pub(crate) fn has_successors(&self) -> bool {
        self.peers.keys().any(|member| self.is_successor(*member))
    }

    /// Returns the members that are silent, although a live member finds that they still hold the lock
    /// of its shared directory. Their processes exist, and so do their copies.
    pub(crate) fn silent_holders(&self, now: Time) -> Vec<Uuid> {
        let mut holders = Vec::new();
        for (member, peer) in &self.peers {
            if let Life::AwaitingDirectory { holder: Some(holder) } = peer.presence.life
                && !self.is_silent(*member, now)
                && self.is_silent(holder, now)
                && !holders.contains(&holder)
            {
                holders.push(holder);
            }
        }
        holders
    }

    /// Returns whether a replica of the view is not silent, and has announced what it holds. One that
    /// awaits its directory holds nothing.
    pub(super) fn knows_holding(&self, member: Uuid, now: Time) -> bool {
        let Some(Peer { presence, .. }) = self.peers.get(&member) else { return false };
        let has_announced = presence.replica.is_some() || presence.life.awaits_directory();
        has_announced && !self.is_silent(member, now)
    }

    /// Returns whether this member has joined, and hears all replicas of its view.
    pub(crate) fn hears_view(&self, now: Time) -> bool {
        let mut replicas = self.view.iter().filter(|member| member.is_replica);
        let is_known = |member| self.knows_holding(member, now) || self.has_stopped(member);
        !self.view.is_empty() && replicas.all(|member| is_known(member.address))
    }

    /// Returns the other members that are not silent.
    pub(super) fn audience(&self, now: Time) -> Vec<Uuid> {
        let others = self.peers.keys().copied().filter(|member| *member != self.local);
        others.filter(|member| !self.is_silent(*member, now)).collect()
    }

    pub(crate) fn live(&self, member: Uuid, now: Time) -> Option<Live<'_>> {
        let presence = &self.peers.get(&member).filter(|_| !self.is_silent(member, now))?.presence;
        let is_leaving = presence.life != Life::Running;
        let is_overdue = presence.life == Life::Overdue;
        Some(Live { member, info: presence.replica.as_ref()?, is_leaving, is_overdue })
    }

    pub(crate) fn replicas(&self, now: Time) -> impl Iterator<Item = Live<'_>> {
        let replicas = self.peers.iter().filter(|(_, peer)| peer.presence.replica.is_some());
        replicas.filter_map(move |(member, _)| self.live(*member, now))
    }

    /// Returns the live replicas that hold a copy of this member's store.
    pub(crate) fn copies(&self, now: Time) -> impl Iterator<Item = (Live<'_>, &CopyInfo)> {
        let copies = self.replicas(now).filter_map(|live| Some((live, live.info.copy()?)));
        copies.filter(|(_, copy)| Some(copy.identity.id) == self.store_id())
    }

    /// Returns the live leader of this member's store.
    pub(crate) fn leader(&self, now: Time) -> Option<(Uuid, &CopyInfo, &Leading)> {
        let leaders = self.copies(now).filter(|(_, copy)| copy.leading.is_some());
        let (leader, copy) = leaders.max_by_key(|(replica, copy)| (copy.term, replica.info.id))?;
        Some((leader.member, copy, copy.leading.as_ref()?))
    }

    /// Returns the copy of this member's store with the latest membership, even of a silent peer.
    pub(crate) fn latest(&self) -> Option<(Uuid, &CopyInfo)> {
        let copies = self.peers.iter().filter_map(|(member, peer)| {
            let copy = peer.presence.replica.as_ref()?.copy()?;
            (Some(copy.identity.id) == self.store_id()).then_some((*member, copy))
        });
        copies.max_by_key(|(_, copy)| (copy.membership, copy.last_log))
    }

    /// Returns the leader's copy, or else the [latest](Self::latest) one.
    pub(crate) fn authority(&self, now: Time) -> Option<&CopyInfo> {
        self.leader(now).map(|(_, copy, _)| copy).or_else(|| Some(self.latest()?.1))
    }

    /// Returns the address under which the replica `id` was last heard.
    pub(crate) fn member_of(&self, id: NodeId) -> Option<Uuid> {
        let has_id = |peer: &Peer| peer.presence.replica.as_ref().is_some_and(|r| r.id == id);
        let incarnations = self.peers.iter().filter(|(_, peer)| has_id(peer));
        let latest = incarnations.max_by_key(|(member, peer)| (**member == self.local, peer.heard));
        latest.map(|(member, _)| *member)
    }

    /// Returns the latest announcement of the replica `id`, even if it is silent.
    pub(crate) fn last_info(&self, id: NodeId) -> Option<&ReplicaInfo> {
        self.peers.get(&self.member_of(id)?)?.presence.replica.as_ref()
    }

    /// Returns whether this member is a replica whose disk has stalled.
    pub(crate) fn has_own_disk_stalled(&self) -> bool {
        self.own().replica.as_ref().is_some_and(ReplicaInfo::has_stalled)
    }

    /// Returns an older member of the view that uses the replica id of this one, and is none of the
    /// `predecessors` that have used its directory.
    pub(crate) fn duplicate(
        &self,
        id: NodeId,
        predecessors: &[Uuid],
        now: Time,
    ) -> Option<Live<'_>> {
        let older = self.view.iter().take_while(|member| member.address != self.local);
        older
            .filter(|member| !predecessors.contains(&member.address))
            .filter_map(|member| self.live(member.address, now))
            .find(|live| live.info.id == id && !live.info.has_failed())
    }

    /// Returns the replica `id` if it is live, and its storage works.
    pub(crate) fn reachable(&self, id: NodeId, now: Time) -> Option<Live<'_>> {
        self.live(self.member_of(id)?, now).filter(|live| !live.info.has_failed())
    }

    /// Returns whether this member reaches a leader, or voters that can elect one.
    pub(crate) fn has_majority(&self, now: Time) -> bool {
        if self.leader(now).is_some() {
            return true;
        }
        self.latest().is_some_and(|(_, copy)| self.can_elect(copy, now))
    }

    /// Returns whether this member reaches a majority of the voters that `copy` knows of.
    pub(crate) fn can_elect(&self, copy: &CopyInfo, now: Time) -> bool {
        let is_majority = |is_in_set: fn(&Seat) -> bool| {
            let voters = || copy.voters.iter().filter(|seat| is_in_set(seat));
            let reachable = voters().filter(|seat| self.reachable(seat.id, now).is_some());
            reachable.count() > voters().count() / 2
        };
        is_majority(|seat| seat.is_old) && is_majority(|seat| seat.is_new)
    }

    /// Returns whether a replica stays, but has no majority without the voters that are leaving.
    pub(crate) fn depends_on_leavers(&self, now: Time) -> bool {
        let Some(copy) = self.authority(now) else { return false };
        let stays = |live: Live<'_>| !live.is_leaving && !live.info.has_failed();
        let staying =
            copy.voters.iter().filter(|seat| self.reachable(seat.id, now).is_some_and(stays));
        staying.count() <= copy.voters.len() / 2 && self.replicas(now).any(stays)
    }

    /// Returns the addresses that the other voters may have.
    pub(super) fn voters(&self, now: Time) -> Vec<Uuid> {
        let mut voters = Vec::new();
        for seat in self.authority(now).iter().flat_map(|copy| &copy.voters) {
            match self.member_of(seat.id) {
                Some(member) if !self.is_silent(member, now) => voters.push(member),
                known => voters.extend(known.into_iter().chain(seat.member)),
            }
        }
        voters.retain(|member| *member != self.local && !self.has_stopped(*member));
        voters.sort_unstable();
        voters.dedup();
        voters
    }

    /// Forgets the peers that have been silent for long, and returns them.
    pub(super) fn forget(&mut self, now: Time) -> Vec<Uuid> {
        let mut forgotten: Vec<Uuid> = self.peers.keys().copied().collect();
        forgotten.retain(|member| self.quiet_for(*member, now) > Some(FORGET_AFTER));
        forgotten.retain(|member| !self.is_successor(*member));
        if !forgotten.is_empty()
            && let Some((latest, copy)) = self.latest()
        {
            let is_voter = |m| copy.voters.iter().any(|seat| self.member_of(seat.id) == Some(m));
            forgotten.retain(|member| *member != latest && !is_voter(*member));
        }
        for member in &forgotten {
            self.peers.remove(member);
        }
        forgotten
    }
}
