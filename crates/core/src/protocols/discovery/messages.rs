//! Builds discovery requests, responses and the coordinator's address updates (JGroups
//! `PingHeader`, `PingData`). In JGroups' terms, a *client* is still joining and a *server* has
//! joined.

use super::seeds::{SAMPLE_SIZE, member_addresses};
use super::{Discovery, DiscoveryKind, MAX_RESPONDERS, Role, coordinator_describes_members};
use crate::stack::net::NetOp;
use crate::types::capabilities::is_observer;
use crate::types::capabilities::is_rgroups;
use crate::wire::header::{Header, PingHeader, PingKind};
use crate::wire::{Address, Body, Decoded, Flags, PingData, Reader};
use crate::{Cx, Group, Mark, Message, Mutant, Uuid, ViewChange, wire};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

/// Decodes the member descriptions in a discovery message.
pub(super) fn payload(m: &Message) -> Decoded<Vec<PingData>> {
    match m.body.as_bytes() {
        Some(bytes) => PingData::decode_list(&mut Reader::new(bytes.clone())),
        None => Ok(Vec::new()),
    }
}

/// The number of random members that are asked for unknown addresses, besides the coordinator.
const ADDRESS_SOURCES: usize = 2;

/// The number of records with short names that fit one Ethernet frame.
const RECORDS_PER_DATAGRAM: usize = 20;

/// The recipient of a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Recipient {
    /// All receivers of a multicast.
    All,
    /// Whichever process listens at this [seed](super::seeds).
    Seed(SocketAddr),
    /// This member. Any other process at its address drops the request.
    Member(Uuid),
}

/// Returns whether `member` is in the installed view or in the pending one.
fn is_or_becomes_member(group: &Group, member: Uuid) -> bool {
    group.is_member(member) || group.pending_view.as_ref().is_some_and(|view| view.contains(member))
}

impl Discovery {
    /// Sends a request to a sample of the seeds outside the view, or else by multicast.
    pub(super) fn ask_seeds(&mut self, wanted: Option<&[Uuid]>, cx: &mut Cx<'_>) {
        if self.multicasts() {
            return self.request(Recipient::All, wanted, false, cx);
        }
        // An observer has only a few rounds before its timeout.
        let size = if is_observer(cx.local()) { 2 * SAMPLE_SIZE } else { SAMPLE_SIZE };
        let in_view = member_addresses(cx.group()).collect();
        for at in self.seeds.sample(size, &in_view, cx.rng()) {
            self.request(Recipient::Seed(at), wanted, false, cx);
        }
    }

    /// Requests unknown addresses and names. In a large view, the coordinator is asked before all
    /// members are.
    pub(super) fn look_up_addresses(&mut self, wanted: &[Uuid], cx: &mut Cx<'_>) {
        let group = cx.group();
        let is_first = |m: &Uuid| group.is_member(*m) && self.address_lookup.is_first_request(*m);
        if self.multicasts()
            && coordinator_describes_members(group)
            && wanted.iter().all(is_first)
            && let Some(coordinator) = group.coordinator().filter(|c| *c != group.local)
            && group.addresses.physical(coordinator).is_some()
        {
            self.request(Recipient::Member(coordinator), Some(wanted), false, cx);
        } else {
            // IP multicast may have failed, and its unicast copies cannot reach an unknown address.
            let is_repeated = |m: &Uuid| {
                is_or_becomes_member(group, *m) && !self.address_lookup.is_first_request(*m)
            };
            let doubts_multicast = self.requests_reach_all() && wanted.iter().any(is_repeated);
            self.ask_for(Some(wanted), cx);
            if doubts_multicast {
                cx.mark(Mark::AddressRequestedByUnicast);
                self.ask_members(Some(wanted), cx);
            }
        }
    }

    /// Requests the records of the `wanted` members, or of any. A JGroups member responds only for
    /// itself, so the seeds and the wanted members are asked too.
    pub(super) fn ask_for(&mut self, wanted: Option<&[Uuid]>, cx: &mut Cx<'_>) {
        self.ask_seeds(wanted, cx);
        // Members that a multicast misses are found by their own search for other groups.
        if self.requests_reach_all() || self.multicasts() && wanted.is_none() {
            return;
        }
        self.ask_members(wanted, cx);
    }

    /// Sends a request to the coordinator, a few other members, and the `wanted` ones with a known address.
    fn ask_members(&mut self, wanted: Option<&[Uuid]>, cx: &mut Cx<'_>) {
        let group = cx.group();
        let is_reachable = |m: &Uuid| *m != group.local && group.addresses.physical(*m).is_some();
        let direct: Vec<Uuid> =
            wanted.unwrap_or_default().iter().copied().filter(is_reachable).collect();
        let coordinator = group.coordinator().filter(is_reachable);
        let (mut sources, count): (Vec<Uuid>, _) = if is_observer(group.local) {
            (group.addresses.known().map(|(m, _)| m).collect(), SAMPLE_SIZE)
        } else {
            (group.members().iter().skip(1).copied().collect(), ADDRESS_SOURCES)
        };
        // A member may be alone until it has installed a merged view, for which it needs the addresses.
        if let Some(pending) = &group.pending_view {
            sources.extend(pending.members.iter().filter(|m| !group.is_member(**m)));
        }
        sources.retain(is_reachable);
        cx.rng().shuffle(&mut sources);
        for source in sources.into_iter().take(count).chain(coordinator) {
            self.request(Recipient::Member(source), wanted, false, cx);
        }
        for member in direct {
            self.ask_directly(member, cx);
        }
    }

    /// Requests the record of `member` from that member.
    pub(super) fn ask_directly(&mut self, member: Uuid, cx: &mut Cx<'_>) {
        self.request(Recipient::Member(member), Some(&[member]), false, cx);
    }

    /// Sends a request. `wanted` restricts it to the given members, and `initial` marks the request
    /// of a joining member.
    pub(super) fn request(
        &mut self,
        to: Recipient,
        wanted: Option<&[Uuid]>,
        initial: bool,
        cx: &mut Cx<'_>,
    ) {
        let group = cx.group();
        let data = PingData {
            // JGroups always describes the requester as a client, regardless of its role.
            server: false,
            coordinator: false,
            wanted: wanted.map(|w| w.iter().map(|m| (*m).into()).collect()),
            ..self.describe(group.local, cx)
        };
        let header = PingHeader {
            kind: PingKind::Request,
            cluster: Some(group.cluster_name.clone()),
            initial,
        };
        let list = core::slice::from_ref(&data);
        self.counters.requests += 1;
        match to {
            Recipient::All if matches!(self.kind, DiscoveryKind::Mping(_)) => {
                let mut request = self.message(None, header, list);
                request.src = Some(cx.local().into());
                cx.net(NetOp::Discovery(request));
            }
            Recipient::All => self.send(None, header, list, cx),
            Recipient::Seed(at) => self.send(Some(at.into()), header, list, cx),
            Recipient::Member(member) if cx.mutant(Mutant::DiscoveryUnscoped) => {
                let at = cx.address_of(member);
                self.send(Some(at.map_or(member.into(), Address::from)), header, list, cx)
            }
            Recipient::Member(member) => self.send(Some(member.into()), header, list, cx),
        }
    }

    /// Responds to a request. The response describes this member, all members of the view if so
    /// configured, and the wanted members unless they receive the request themselves.
    pub(super) fn respond_to(
        &mut self,
        to: Uuid,
        wanted: Option<&[Uuid]>,
        is_multicast: bool,
        cx: &mut Cx<'_>,
    ) {
        let local = cx.local();
        let mut descriptions = Vec::new();
        if wanted.is_none_or(|w| w.contains(&local)) {
            descriptions.push(self.describe(local, cx));
        }
        let all = self.common.return_entire_cache;
        let named = wanted.is_some() && !is_multicast;
        if all || named {
            let others: Vec<Uuid> = cx
                .group()
                .addresses
                .known()
                .map(|(m, _)| m)
                .filter(|m| *m != local && *m != to && !is_observer(*m))
                .filter(|m| wanted.is_none_or(|w| w.contains(m)))
                .filter(|m| is_or_becomes_member(cx.group(), *m))
                .collect();
            descriptions.extend(others.into_iter().map(|m| self.describe(m, cx)));
        }
        if wanted.is_none()
            && (!is_multicast || !self.requests_reach_all() && self.role == Role::Server)
            && let Some(hint) = self.hint_for(to, cx)
        {
            // The record does not name a coordinator, so the joiner asks that member directly.
            descriptions.push(PingData { coordinator: false, ..self.describe(hint, cx) });
        }
        self.respond(to, &descriptions, cx);
    }

    /// Sends each of `recipients` the names and addresses of `members`, as far as they are known.
    pub(super) fn share(&mut self, recipients: &[Uuid], members: &[Uuid], cx: &mut Cx<'_>) {
        let describe = |m: &Uuid| {
            let mut record = self.describe(*m, cx);
            // In a second-hand record, this flag would be a referral.
            record.coordinator &= *m == cx.local();
            record
        };
        let records: Vec<PingData> =
            members.iter().map(describe).filter(|record| record.physical.is_some()).collect();
        for to in recipients {
            let is_other = |record: &&PingData| record.sender != Some(Address::from(*to));
            let others: Vec<PingData> = records.iter().filter(is_other).cloned().collect();
            self.respond(*to, &others, cx);
        }
    }

    /// Sends `to` a *referral*: a second-hand record of `member` with the coordinator flag, which
    /// makes `to` announce its view to that member.
    pub(super) fn refer(&mut self, to: Uuid, member: Uuid, cx: &mut Cx<'_>) {
        self.respond(to, &[PingData { coordinator: true, ..self.describe(member, cx) }], cx);
    }

    /// On the coordinator of a new view, tells its joiners and its `old` members about each other, as
    /// far as discovery has not.
    ///
    /// With `send_cache_on_join` that covers all of them (JGroups
    /// `Discovery.disseminateDiscoveryResponse`), and with MPING all rgroups members. With PING, it covers
    /// only those that do not respond to a joiner.
    pub(super) fn introduce(&mut self, old: &[Uuid], view: &ViewChange, cx: &mut Cx<'_>) {
        // Among rgroups members, the addresses have preceded a merged view.
        if old.is_empty()
            || (!view.reunited.is_empty() && view.members.iter().copied().all(is_rgroups))
        {
            return;
        }
        let is_known = |m: &Uuid| cx.address_of(*m).is_some();
        let members: Vec<Uuid> = self.members.iter().copied().filter(is_known).collect();
        let previous: BTreeSet<&Uuid> = old.iter().collect();
        let others = members.iter().filter(|m| **m != cx.local());
        let (remaining, mut joiners): (Vec<Uuid>, Vec<Uuid>) =
            others.partition(|m| previous.contains(m));
        if matches!(&self.kind, DiscoveryKind::TcpPing(c) if c.send_cache_on_join) {
            self.share(&remaining, &joiners, cx);
            self.share(&joiners, &members, cx);
        } else if matches!(self.kind, DiscoveryKind::Mping(_)) {
            // A joiner may have used another discovery protocol, whose requests reach only a few members.
            let to_rgroups =
                |all: &[Uuid]| all.iter().copied().filter(|m| is_rgroups(*m)).collect::<Vec<_>>();
            self.share(&to_rgroups(&remaining), &joiners, cx);
            self.share(&to_rgroups(&joiners), &members, cx);
        } else if self.multicasts() && view.reunited.is_empty() {
            joiners.retain(|m| is_rgroups(*m));
            self.share(&joiners, old.get(MAX_RESPONDERS..).unwrap_or_default(), cx);
        }
    }

    fn respond(&mut self, to: Uuid, descriptions: &[PingData], cx: &mut Cx<'_>) {
        let header = PingHeader { kind: PingKind::Response, cluster: None, initial: false };
        let mut limit = self.common.max_listed();
        if matches!(self.kind, DiscoveryKind::Ping(_)) {
            limit = limit.min(RECORDS_PER_DATAGRAM);
        }
        for chunk in descriptions.chunks(limit) {
            self.send(Some(to.into()), header.clone(), chunk, cx);
        }
    }

    fn message(
        &self,
        dest: Option<Address>,
        header: PingHeader,
        descriptions: &[PingData],
    ) -> wire::Message {
        let mut bytes = Vec::new();
        PingData::encode_list(descriptions, &mut bytes);
        wire::Message { dest, body: Body::bytes(bytes), ..wire::Message::default() }
            .with_flags(Flags::OOB | Flags::DONT_BUNDLE)
            .with_header(self.id, Header::Ping(header))
    }

    fn send(
        &self,
        dest: Option<Address>,
        header: PingHeader,
        descriptions: &[PingData],
        cx: &mut Cx<'_>,
    ) {
        let mut message = Message::from(self.message(dest, header, descriptions));
        message.hints = wire::Hints::DONT_LOOPBACK;
        cx.send_down(message);
    }

    /// Returns the discovery record that describes `m`. Its `server` flag states whether this
    /// member, not `m`, has joined a group. Its `coordinator` flag states whether `m` is the
    /// coordinator of that group.
    fn describe(&self, m: Uuid, cx: &Cx<'_>) -> PingData {
        let group = cx.group();
        let server = self.role == Role::Server && group.is_member(group.local);
        PingData {
            sender: Some(m.into()),
            server,
            coordinator: server && group.coordinator() == Some(m),
            name: group.addresses.name(m).map(|n| String::from(&**n)),
            physical: group.addresses.physical(m).map(Into::into),
            wanted: None,
        }
    }
}
