//! Discovers members and their physical addresses (JGroups `PING`, `MPING`, `TCPPING`,
//! `SHARED_LOOPBACK_PING`).
//!
//! Requests and responses are single unreliable messages. Discovery only reports the records that
//! it receives. GMS decides whether a record is stale and which coordinator to join. Responses
//! state this member's role in the installed view, never a cached role.
//!
//! Without multicast, only [`seeds`] are contacted by address. Every other message names the UUID of
//! its recipient, so a process that has inherited an address drops it
//! (docs/internals/discovery.md). [`lookups`] gets seeds from an external source such as DNS,
//! whereas [`address_lookup`] asks the group for the address of a known UUID.
//!
//! A stack may have several discovery layers. All of them search, and GMS combines their results.
//! The highest one also handles the messages of rgroups members that use any other discovery protocol.

mod address_lookup;
mod config;
mod lookups;
mod messages;
mod search;
mod seeds;

pub use config::{DiscoveryKind, LocalPingConfig, MpingConfig, PingConfig, TcpPingConfig};

use super::observer::{REPORTS, Responder};
use super::storm::StormDetector;
use crate::stack::net::NetEvent;
use crate::types::capabilities::{is_observer, is_rgroups};
use crate::wire::header::{Header, PingHeader, PingKind};
use crate::wire::{Address, PingData, ProtId};
use crate::{
    Batch, Cx, Dir, DiscoveryEvent, DropReason, Event, Facility, Flow, Found, Group, GroupChange,
    Interests, MembershipEvent, Message, Protocol, Purpose, Query, Replied, Spec, Time, TimerKey,
    Uuid, VecMap, ViewChange,
};
use address_lookup::AddressLookup;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;
use lookups::ProviderState;
use search::{MAX_HINTS, Search};
use seeds::Seeds;

/// Ends a joiner's wait for responses.
const JOIN_TIMEOUT: TimerKey = TimerKey(1);
/// Sends a joiner's next requests.
const JOIN_RETRY: TimerKey = TimerKey(2);
/// Requests unknown physical addresses.
const ADDRESS_LOOKUP: TimerKey = TimerKey(3);
/// Sends the delayed responses to other joiners.
const RESPOND: TimerKey = TimerKey(4);
/// Repeats the lookup of a provider.
const REFRESH: TimerKey = TimerKey(5);
/// Publishes this member's record again, once a newly learned address is visible.
const REPUBLISH: TimerKey = TimerKey(6);
/// Expires the addresses of non-members.
const EXPIRE: TimerKey = TimerKey(7);

/// The minimum time for which the address of a non-member is kept. It exceeds the time for which
/// UNICAST3 retransmits to one by default.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(90);

/// How long a joiner delays its response to another joiner. On a local network, a coordinator has
/// responded to both by then, so concurrent joiners need not respond to each other.
const JOINER_RESPONSE_DELAY: Duration = Duration::from_millis(50);

/// Maximum number of responses that a joiner records.
const MAX_FOUND: usize = 4096;

/// Maximum length of a logical name, in bytes. Longer names indicate an error or an attack and are
/// not stored.
const MAX_NAME: usize = 1024;

/// Delay before a TCP stack requests the unknown address of a member of a new view. The coordinator
/// sends the members' addresses along with the view, so the request is needed only if that message
/// is lost. Every stack also waits this long before it requests an unknown name.
const UNKNOWN_GRACE: Duration = Duration::from_secs(1);

/// The number of members that respond to the multicast of an rgroups joiner. In a larger view, the
/// coordinator describes the others to it.
const MAX_RESPONDERS: usize = 16;

/// Returns whether the view is too large for all members to respond, and its coordinator knows that.
fn coordinator_describes_members(group: &Group) -> bool {
    group.members().len() > MAX_RESPONDERS && group.coordinator().is_some_and(is_rgroups)
}

/// The discovery protocol.
#[derive(Debug, Default)]
pub struct Discovery {
    kind: DiscoveryKind,
    name: &'static str,
    id: ProtId,
    /// Present if addresses come from a provider.
    lookups: Option<ProviderState>,
    /// The settings that all discovery protocols share.
    common: PingConfig,
    role: Role,
    /// The discovery round in progress, while this member is joining.
    search: Option<Search>,
    /// The coordinator that the last search found, which also responds to other joiners.
    found_coordinator: Option<Uuid>,
    /// The other joiners with the lowest UUIDs, and when each was last heard from.
    joiners: VecMap<Uuid, Time>,
    /// Counts the multicast requests of other joiners.
    storm: StormDetector,
    /// Joiners that await a delayed response, each with the members that it asked for.
    requesters: VecMap<Uuid, Option<Vec<Uuid>>>,
    /// For each purpose other than joining, the time until which responses are reported.
    report_until: VecMap<Purpose, Time>,
    address_lookup: AddressLookup,
    seeds: Seeds,
    /// The round of requests that starts when the running lookup ends.
    deferred_round: Option<Purpose>,
    /// Members of the last view.
    members: Vec<Uuid>,
    /// Responds to the view and leader requests of observers.
    responder: Responder,
    counters: Counters,
}

/// The membership state of this member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Role {
    /// Not joined yet.
    #[default]
    Client,
    /// Joined.
    Server,
    /// Leaving or left. Discovery traffic is ignored, so that no member tries to join through this
    /// one.
    Leaving,
}

#[derive(Debug, Default)]
struct Counters {
    requests: u64,
    responses: u64,
}

impl Discovery {
    /// Creates the discovery protocol that `config` selects.
    #[must_use]
    pub fn new(config: impl Into<DiscoveryKind>) -> Self {
        let kind = config.into();
        let has_names = matches!(&kind, DiscoveryKind::TcpPing(c) if c.resolver().is_some());
        Self {
            name: kind.id().name().unwrap_or_default(),
            id: kind.id(),
            lookups: has_names.then(ProviderState::default),
            common: kind.common(),
            kind,
            ..Self::default()
        }
    }

    /// Creates a layer that works like TCPPING, with the addresses that the
    /// [`provider`](crate::plan::ProtocolFactory::provider) of its configuration finds. `name` must
    /// be the name of that configuration, and `id` is the protocol id of the layer's header.
    #[must_use]
    pub fn with_provider(name: &'static str, id: ProtId) -> Self {
        let config = TcpPingConfig { port_range: 0, ..TcpPingConfig::default() };
        Self::with_provider_and_settings(name, id, config)
    }

    /// Like [`Discovery::with_provider`], with these settings of TCPPING.
    #[must_use]
    pub fn with_provider_and_settings(
        name: &'static str,
        id: ProtId,
        settings: TcpPingConfig,
    ) -> Self {
        Self { name, id, lookups: Some(ProviderState::source()), ..Self::new(settings) }
    }

    /// Returns the provider's state, unless the provider only resolves the names of TCPPING.
    fn source(&mut self) -> Option<&mut ProviderState> {
        self.lookups.as_mut().filter(|lookups| lookups.is_source())
    }

    /// Starts a lookup if a provider is the source of members.
    fn refresh_source(&mut self, cx: &mut Cx<'_>) {
        let (id, is_leaving) = (self.id, self.role == Role::Leaving);
        if let Some(source) = self.source().filter(|_| !is_leaving) {
            source.refresh(id, cx);
        }
    }

    /// Publishes this member's record if it has changed.
    fn update_source(&mut self, cx: &mut Cx<'_>) {
        let id = self.id;
        if let Some(source) = self.source() {
            source.update(id, cx);
        }
    }

    /// Recomputes the seeds from the result of a lookup. Returns whether one was added.
    fn update_seeds(&mut self, looked_up: &[SocketAddr], cx: &Cx<'_>) -> bool {
        let DiscoveryKind::TcpPing(config) = &self.kind else { return false };
        self.seeds.update(config, looked_up, cx.group().physical)
    }

    /// Handles the end of a lookup. If it has failed, the previous seeds remain.
    fn on_lookup_finished(&mut self, found: Option<Vec<SocketAddr>>, cx: &mut Cx<'_>) {
        let Some(lookups) = &mut self.lookups else { return };
        lookups.finish(found.is_some());
        let deferred_round = self.deferred_round.take();
        let has_new_seeds = found.is_some_and(|found| self.update_seeds(&found, cx));
        if self.role == Role::Leaving {
            return;
        }
        if let Some(delay) = self.source().map(|source| source.next_lookup()) {
            cx.arm(REFRESH, cx.now + delay);
            // The view may have changed during the lookup.
            self.update_source(cx);
        }
        self.search_updated_seeds(cx);
        // A new seed may belong to another group.
        let purpose = if self.role == Role::Server { Purpose::Merge } else { Purpose::Addresses };
        let is_looking = self.role == Role::Server || is_observer(cx.local());
        if let Some(purpose) = deferred_round.or((has_new_seeds && is_looking).then_some(purpose)) {
            self.report_until.insert(purpose, cx.now + self.common.join_wait);
            self.ask_seeds(None, cx);
        }
    }

    /// Sends discovery requests and starts collecting responses for `purpose`.
    fn find(&mut self, purpose: Purpose, wanted: Option<Vec<Uuid>>, cx: &mut Cx<'_>) {
        if let Some(lookups) = self.lookups.as_mut().filter(|_| purpose != Purpose::Probe) {
            lookups.refresh(self.id, cx);
            // An address in the last result may belong to another deployment by now.
            if purpose == Purpose::Merge {
                self.deferred_round = Some(purpose);
                return;
            }
        }
        match purpose {
            Purpose::Join => return self.start_search(wanted, cx),
            Purpose::Merge => self.ask_seeds(wanted.as_deref(), cx),
            Purpose::Addresses => self.ask_for(wanted.as_deref(), cx),
            Purpose::Probe => {
                for member in wanted.unwrap_or_default() {
                    self.ask_directly(member, cx);
                }
            }
        }
        self.report_until.insert(purpose, cx.now + self.common.join_wait);
    }

    fn install_view(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        let old = core::mem::replace(&mut self.members, view.members.to_vec());
        let is_described = coordinator_describes_members(cx.group());
        let unknown_due =
            if self.multicasts() && !is_described { cx.now } else { cx.now + UNKNOWN_GRACE };
        for m in view.members.iter().filter(|m| **m != cx.local()) {
            let addresses = &cx.group().addresses;
            if addresses.physical(*m).is_none() {
                self.address_lookup.start_lookup(*m, unknown_due);
            } else if addresses.name(*m).is_none() {
                // The address was learned from the source of a packet, which carries no name.
                self.address_lookup.start_lookup(*m, cx.now + UNKNOWN_GRACE);
            }
        }
        self.arm_address_lookup(cx);
        if let Some(lookups) = &mut self.lookups {
            lookups.update(self.id, cx);
        }
        if self.role == Role::Server && cx.group().is_coordinator() {
            self.introduce(&old, view, cx);
        }
    }

    fn arm_address_lookup(&self, cx: &mut Cx<'_>) {
        cx.set_timer(ADDRESS_LOOKUP, self.address_lookup.next());
    }

    /// Records the description of a member in the address book and reports it to running searches.
    fn record_member(&mut self, src: Uuid, data: &PingData, source: Source, cx: &mut Cx<'_>) {
        let Some(found) = Found::from_ping(src, data) else {
            return cx.drop_from_peer(DropReason::Malformed, None);
        };
        let member = found.member;
        if member == cx.local() {
            return;
        }
        let name = data.name.as_deref().filter(|n| n.len() <= MAX_NAME).map(Into::into);
        cx.learn(member, name, found.physical);
        cx.arm_if_idle(EXPIRE, cx.now + EXPIRY_INTERVAL);
        if cx.group().is_coordinator() && cx.is_member(member) && self.source().is_some() {
            cx.arm(REPUBLISH, cx.now);
        }
        if is_observer(member) {
            // An observer's address is only for responses: it is not a candidate for any search.
            return;
        }
        if found.physical.is_some() {
            if data.name.is_some() || found.first_hand {
                self.address_lookup.found(member);
            }
            cx.raise(Dir::Down, DiscoveryEvent::AddressLearned(member));
        }
        let now = cx.now;
        self.report_until.retain(|_, until| *until > now);
        for purpose in [Purpose::Merge, Purpose::Addresses, Purpose::Probe] {
            let is_reported = if purpose == Purpose::Merge && !found.first_hand {
                // A referral needs no request.
                found.coordinator && cx.group().coordinator().is_some_and(|own| own != member)
            } else {
                self.report_until.contains_key(&purpose)
            };
            if is_reported && source == Source::Response {
                let members = [found.clone()].into();
                cx.raise(Dir::Up, DiscoveryEvent::Found { purpose, members });
            }
        }
        self.note_found(found, source, cx);
    }

    /// Returns the discovery header of `m`, if this layer handles it.
    ///
    /// A JGroups member must use the same protocol, because it would deliver the messages of any other
    /// to its application.
    fn header_of<'m>(&self, src: Uuid, m: &'m Message, cx: &Cx<'_>) -> Option<&'m Header> {
        if let Some(own) = m.headers.get(self.id) {
            return Some(own);
        }
        let (_, header) = m.headers.iter().find(|(_, header)| matches!(header, Header::Ping(_)))?;
        let is_highest = cx.ask_above(|reply| Query::IsSearching(reply)).is_none();
        (is_highest && is_rgroups(src)).then_some(header)
    }

    fn receive(&mut self, src: Uuid, m: &Message, trust: Trust, cx: &mut Cx<'_>) {
        let Some(Header::Ping(h)) = self.header_of(src, m, cx) else {
            return cx.drop_from_peer(DropReason::Malformed, Some(src));
        };
        let Ok(list) = messages::payload(m) else {
            return cx.drop_from_peer(DropReason::Malformed, Some(src));
        };
        match h.kind {
            // An observer must not appear in the search of a joiner.
            PingKind::Request if is_observer(cx.local()) => {}
            PingKind::Request => {
                let is_multicast = m.is_multicast() && self.multicasts();
                self.on_request(src, h, &list, is_multicast, trust, cx);
            }
            PingKind::Response => {
                self.counters.responses += 1;
                list.iter().for_each(|data| self.record_member(src, data, Source::Response, cx));
            }
        }
    }

    /// Handles a discovery request.
    fn on_request(
        &mut self,
        src: Uuid,
        h: &PingHeader,
        list: &[PingData],
        is_multicast: bool,
        trust: Trust,
        cx: &mut Cx<'_>,
    ) {
        if h.cluster.as_ref() != Some(&cx.group().cluster_name) {
            let from = list.first().and_then(|d| d.physical.as_ref()?.socket_addr());
            let (name, now) = (h.cluster.as_deref().unwrap_or_default().as_bytes(), cx.now);
            cx.foreign_traffic().cluster(name, now, from);
            return cx.drop_from_peer(DropReason::WrongCluster, Some(src));
        }
        let source = match trust {
            Trust::Unauthenticated => Source::UnauthenticatedRequest,
            Trust::Trusted if h.initial => Source::JoinRequest,
            Trust::Trusted => Source::OtherRequest,
        };
        for data in list {
            self.record_member(src, data, source, cx);
        }
        let wanted = list.first().and_then(|d| d.wanted.as_ref()).filter(|w| !w.is_empty());
        let wanted: Option<Vec<Uuid>> =
            wanted.map(|w| w.iter().filter_map(Address::uuid).collect());
        let addressed = wanted.as_ref().is_none_or(|w| w.contains(&cx.local()))
            || self.common.return_entire_cache
            || !is_multicast;
        let mut max_rank = self.common.max_rank_to_reply as usize;
        if h.initial && is_multicast {
            if trust == Trust::Trusted {
                self.storm.record(cx.now);
            }
            if max_rank == 0 && is_rgroups(src) && coordinator_describes_members(cx.group()) {
                max_rank = MAX_RESPONDERS;
            }
        }
        let ranked_out =
            h.initial && max_rank > 0 && cx.group().rank(cx.local()).is_some_and(|r| r >= max_rank);
        // An rgroups member that looks for other groups needs no response from its own.
        let is_from_own_group =
            !h.initial && wanted.is_none() && is_rgroups(src) && cx.is_member(src);
        let is_hidden = h.initial && cx.group().avoids_joiners();
        if !addressed || ranked_out || is_hidden || is_from_own_group && self.multicasts() {
            return;
        }
        match h.initial && self.role == Role::Client && is_multicast {
            // This member is a joiner that has found a coordinator. That coordinator has received
            // the multicast request too and responds, so this member need not.
            true if self.found_coordinator.is_some() => {}
            true if self.search.is_some() => self.respond_later(src, wanted, cx),
            true if self.leaves_response_to_others(src, cx) => {}
            true | false => self.respond_to(src, wanted.as_deref(), is_multicast, cx),
        }
    }

    /// Returns whether requests are multicast, rather than sent to the addresses that this member
    /// knows.
    fn multicasts(&self) -> bool {
        !matches!(self.kind, DiscoveryKind::TcpPing(_))
    }

    /// Returns whether one request reaches all members. MPING multicasts on a socket of its own, so it
    /// misses the members that use seeds.
    fn requests_reach_all(&self) -> bool {
        matches!(self.kind, DiscoveryKind::Ping(_) | DiscoveryKind::InProcess(_))
    }

    fn respond_later(&mut self, src: Uuid, wanted: Option<Vec<Uuid>>, cx: &mut Cx<'_>) {
        if self.requesters.is_empty() {
            cx.arm(RESPOND, cx.now + JOINER_RESPONSE_DELAY);
        }
        if self.requesters.len() < MAX_FOUND {
            self.requesters.insert(src, wanted);
        }
    }

    fn send_delayed_responses(&mut self, cx: &mut Cx<'_>) {
        let requesters = core::mem::take(&mut self.requesters);
        if self.role == Role::Leaving || self.found_coordinator.is_some() {
            return;
        }
        for (requester, wanted) in requesters {
            if !self.leaves_response_to_others(requester, cx) {
                self.respond_to(requester, wanted.as_deref(), true, cx);
            }
        }
    }
}

/// Returns whether a request of `src` gives a process another address than its known one.
fn contradicts_known_address(src: Uuid, request: &Message, cx: &Cx<'_>) -> bool {
    messages::payload(request).unwrap_or_default().iter().any(|data| {
        let member = data.sender.as_ref().and_then(Address::uuid).unwrap_or(src);
        let known = cx.address_of(member);
        let claimed = data.physical.as_ref().and_then(|at| at.socket_addr());
        known.zip(claimed).is_some_and(|(a, b)| (a.ip(), a.port()) != (b.ip(), b.port()))
    })
}

/// The kind of message that described a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Response,
    JoinRequest,
    /// A request from a member that has already joined. Its description is not used in a joiner's
    /// result, because a request always describes its sender as not yet joined.
    OtherRequest,
    /// A request that any host may have sent. It gets a response, but has no effect on a search.
    UnauthenticatedRequest,
}

/// Whether a message is as well authenticated as those of the transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trust {
    Trusted,
    /// See [`Group::has_untrusted_sockets`].
    Unauthenticated,
}

impl Protocol for Discovery {
    fn spec(&self) -> Spec {
        Spec {
            name: self.name,
            id: Some(self.id),
            // The requests of observers belong to MERGE3.
            interests: Interests {
                up_with: Some(ProtId::MERGE3),
                events: true,
                ..Interests::default()
            },
            provides: &[Facility::Discovery, Facility::Service(REPORTS)],
            needs_below: &[Facility::Transport],
            needs_above: &[],
        }
    }

    fn start(&mut self, cx: &mut Cx<'_>) {
        self.update_seeds(&[], cx);
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        if let Some(lookups) = &mut self.lookups {
            lookups.remove(self.id, cx);
        }
        self.role = Role::Leaving;
        self.search = None;
        self.found_coordinator = None;
        self.joiners.clear();
        self.requesters.clear();
        self.report_until.clear();
        self.address_lookup.clear();
        self.members.clear();
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        batch.retain(|m| {
            let is_discovery = self.header_of(src, m, cx).is_some();
            let is_query =
                is_observer(src) && m.headers.by_owner().any(|(id, _)| id == ProtId::MERGE3);
            if !is_discovery && !is_query {
                return true;
            }
            if self.role == Role::Leaving {
                cx.drop_from_peer(DropReason::NotConnected, Some(src));
            } else if is_query {
                self.responder.receive(src, m, cx);
            } else if src != cx.local() {
                self.receive(src, m, Trust::Trusted, cx);
            }
            false
        });
    }

    fn on_operation(&mut self, operation: crate::Operation, cx: &mut Cx<'_>) {
        Responder::respond(operation, cx);
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Discovery(DiscoveryEvent::FindMembers { purpose, wanted })) => {
                self.find(*purpose, wanted.clone(), cx)
            }
            (Dir::Down, Event::Discovery(DiscoveryEvent::ShareAddresses { to, members })) => {
                // Where the transport multicasts, members announce their own addresses.
                if matches!(self.kind, DiscoveryKind::TcpPing(_) | DiscoveryKind::Mping(_)) {
                    self.share(to, members, cx);
                }
                return Flow::Stop;
            }
            (Dir::Down, Event::Discovery(DiscoveryEvent::Refer { to, member })) => {
                self.refer(*to, *member, cx);
                return Flow::Stop;
            }
            (Dir::Up, Event::Discovery(DiscoveryEvent::AddressNeeded(m)))
                if cx.address_of(*m).is_none() =>
            {
                self.address_lookup.start_lookup(*m, cx.now);
                if self.multicasts() {
                    self.address_lookup.expedite(*m, cx.now);
                }
                self.arm_address_lookup(cx);
            }
            (Dir::Up, Event::Discovery(DiscoveryEvent::ConnectionRefused(at))) => {
                self.on_refused(*at, cx)
            }
            (Dir::Down, Event::Membership(MembershipEvent::View(v))) => self.install_view(v, cx),
            (Dir::Down, Event::Membership(MembershipEvent::Connect)) => self.role = Role::Client,
            (Dir::Down, Event::Membership(MembershipEvent::BecomeServer)) => {
                self.role = Role::Server;
                self.joiners.clear();
            }
            (Dir::Down, Event::Membership(MembershipEvent::Disconnect)) => {
                self.role = Role::Leaving
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_net(&mut self, ev: NetEvent, cx: &mut Cx<'_>) {
        let request = match ev {
            NetEvent::Discovery(request) => request,
            NetEvent::Lookup(_, found) => return self.on_lookup_finished(found, cx),
            _ => return,
        };
        let Some(src) = request.src.as_ref().and_then(Address::uuid) else {
            return cx.drop_from_peer(DropReason::BadSender, None);
        };
        let header = request.headers.get(self.id);
        if src == cx.local() {
            // The socket also receives its own multicasts.
        } else if self.role == Role::Leaving {
            cx.drop_from_peer(DropReason::NotConnected, Some(src));
        } else if matches!(header, Some(Header::Ping(h)) if h.kind == PingKind::Request) {
            let request = request.into();
            if !cx.group().has_untrusted_sockets {
                self.receive(src, &request, Trust::Trusted, cx);
            } else if contradicts_known_address(src, &request, cx) {
                cx.drop_from_peer(DropReason::BadSender, Some(src));
            } else {
                self.receive(src, &request, Trust::Unauthenticated, cx);
            }
        } else {
            // Responses must arrive through the transport, which checks their cluster name.
            cx.drop_from_peer(DropReason::Malformed, Some(src));
        }
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            JOIN_TIMEOUT => self.on_search_timeout(cx),
            JOIN_RETRY => self.search_tick(cx),
            EXPIRE => {
                cx.change(GroupChange::ExpireAddresses);
                cx.arm(EXPIRE, cx.now + EXPIRY_INTERVAL);
            }
            RESPOND => self.send_delayed_responses(cx),
            REFRESH => self.refresh_source(cx),
            REPUBLISH => self.update_source(cx),
            ADDRESS_LOOKUP => {
                let wanted = self.address_lookup.take_due(cx.now, self.common.max_listed());
                if !wanted.is_empty() && self.role != Role::Leaving {
                    // A JGroups member may have announced its address only in the store.
                    self.refresh_source(cx);
                    self.look_up_addresses(&wanted, cx);
                }
                self.arm_address_lookup(cx);
            }
            _ => {}
        }
    }

    fn answer(&self, query: &Query<'_>, group: &Group) -> Option<Replied> {
        match query {
            Query::SearchStatus(reply) => reply.send(self.search_status()),
            Query::IsSearching(reply) => reply.send(self.search.is_some()),
            Query::IsDiscoverable(reply) => {
                reply.send(self.multicasts() || self.seeds.list_a_member(group))
            }
            Query::DiscoveryMethod(reply) if self.id != self.kind.id() => {
                reply.send(alloc::format!("through {}", self.name))
            }
            Query::DiscoveryMethod(reply) => reply.send(self.kind.describe_method()),
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("num_discovery_requests", self.counters.requests);
        out("num_discovery_responses", self.counters.responses);
        out("seeds", self.seeds.len() as u64);
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(self.search.is_some(), JOIN_TIMEOUT, "the search");
        check.timer(!self.requesters.is_empty(), RESPOND, "delayed responses");
        check.only_members(&self.members, "the known members");
        self.address_lookup.check_invariants(check);
        self.seeds.check_invariants(check);
        check.require(self.joiners.len() <= MAX_HINTS, "the known joiners are bounded");
        check.require(
            self.deferred_round.is_none()
                || self.lookups.as_ref().is_some_and(ProviderState::is_running),
            "a deferred round has a running lookup",
        );
        if check.is_at_rest() {
            check.require(self.search.is_none(), "no search is running");
            check.require(matches!(self.role, Role::Server), "a member responds to discovery");
            check.empty(self.joiners.len(), "known joiners");
            check.empty(self.requesters.len(), "delayed responses");
        }
    }
}

#[cfg(test)]
mod tests;
