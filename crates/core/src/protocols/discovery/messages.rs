//! Builds discovery requests, responses and the coordinator's address updates (JGroups
//! `PingHeader`, `PingData`). In JGroups' terms, a *client* is still joining and a *server* has
//! joined.

use super::{Discovery, DiscoveryKind, Recipients, Role};
use crate::stack::net::{NetOp, without_scope};
use crate::types::capabilities::is_observer;
use crate::types::capabilities::is_rgroups;
use crate::wire::header::{Header, PingHeader, PingKind};
use crate::wire::{Address, Body, Decoded, Flags, PingData, Reader};
use crate::{Cx, Message, Uuid, wire};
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

impl Discovery {
    /// Sends a discovery request, by multicast or to every candidate address. `wanted` restricts it
    /// to the given members, and `initial` marks the request of a joining member.
    pub(super) fn request(
        &mut self,
        wanted: Option<&[Uuid]>,
        initial: bool,
        cx: &mut Cx<'_>,
    ) -> Recipients {
        self.request_from(None, wanted, initial, cx)
    }

    /// Like [`Discovery::request`], but sends only to `hosts` if they are given.
    pub(super) fn request_from(
        &mut self,
        hosts: Option<BTreeSet<SocketAddr>>,
        wanted: Option<&[Uuid]>,
        initial: bool,
        cx: &mut Cx<'_>,
    ) -> Recipients {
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
        match &self.kind {
            DiscoveryKind::Ping(_) | DiscoveryKind::InProcess(_) => {
                self.counters.requests += 1;
                self.send(None, header, list, cx);
                Recipients::All
            }
            DiscoveryKind::Mping(_) => {
                self.counters.requests += 1;
                let mut request = self.message(None, header, list);
                request.src = Some(cx.local().into());
                cx.net(NetOp::Discovery(request));
                Recipients::All
            }
            DiscoveryKind::TcpPing(_) => {
                let hosts = hosts.unwrap_or_else(|| self.hosts(cx));
                for at in &hosts {
                    self.counters.requests += 1;
                    self.send(Some((*at).into()), header.clone(), list, cx);
                }
                Recipients::Hosts(hosts.into_iter().map(without_scope).collect())
            }
        }
    }

    /// Returns the candidate addresses: the configured hosts with their port ranges, the same ports
    /// on the local host, and all known member addresses. Excludes this member's own address.
    pub(super) fn hosts(&self, cx: &Cx<'_>) -> BTreeSet<SocketAddr> {
        let DiscoveryKind::TcpPing(c) = &self.kind else { return BTreeSet::new() };
        let own = cx.group().physical;
        let mut hosts = BTreeSet::new();
        for host in &c.initial_hosts {
            for port in host.port()..=host.port().saturating_add(c.port_range) {
                hosts.extend(host.addr().map(|at| SocketAddr::new(at.ip(), port)));
                hosts.insert(SocketAddr::new(own.ip(), port));
            }
        }
        for at in self.lookups.iter().flat_map(|lookups| &lookups.addresses) {
            let ports = at.port()..=at.port().saturating_add(c.port_range);
            hosts.extend(ports.map(|port| SocketAddr::new(at.ip(), port)));
        }
        hosts.extend(self.dynamic_hosts.iter());
        let known = cx.group().addresses.known().filter(|(m, _)| !is_observer(*m));
        hosts.extend(known.map(|(_, at)| at));
        hosts.retain(|at| without_scope(*at) != without_scope(own));
        hosts
    }

    /// Responds to a request. The response describes this member, all known members if so
    /// configured, and the wanted members if this member responds on their behalf.
    pub(super) fn respond_to(&mut self, to: Uuid, wanted: Option<&[Uuid]>, cx: &mut Cx<'_>) {
        let local = cx.local();
        let mut descriptions = Vec::new();
        if wanted.is_none_or(|w| w.contains(&local)) {
            descriptions.push(self.describe(local, cx));
        }
        let all = self.common.return_entire_cache;
        let named = wanted.is_some() && self.responds_for_others_to(to, cx);
        if all || named {
            let others: Vec<Uuid> = cx
                .group()
                .addresses
                .known()
                .map(|(m, _)| m)
                .filter(|m| *m != local && *m != to && !is_observer(*m))
                .filter(|m| wanted.is_none_or(|w| w.contains(m)))
                .filter(|m| all || cx.is_member(*m))
                .collect();
            descriptions.extend(others.into_iter().map(|m| self.describe(m, cx)));
        } else if wanted.is_none() {
            descriptions.extend(self.coordinator_hint(to, cx));
        }
        self.respond(to, &descriptions, cx);
    }

    /// Tells a joiner of a TCP stack the address of the coordinator, which may not be among its
    /// seeds. The record does not name it as the coordinator, so the joiner asks it directly.
    fn coordinator_hint(&self, to: Uuid, cx: &Cx<'_>) -> Option<PingData> {
        let is_joiner = is_rgroups(to) && !is_observer(to) && !cx.is_member(to);
        let is_needed = is_joiner && self.role == Role::Server && !self.requests_reach_all();
        let coordinator = cx.group().coordinator().filter(|c| is_needed && *c != cx.local())?;
        Some(PingData { coordinator: false, ..self.describe(coordinator, cx) })
    }

    /// Sends new members the addresses of all others, and existing members the addresses of the new
    /// ones (JGroups `Discovery.disseminateDiscoveryResponse` with `send_cache_on_join`). Called on
    /// the coordinator of a new view. Receivers accept lists, so one message describes many
    /// members.
    pub(super) fn disseminate(&mut self, old: &[Uuid], cx: &mut Cx<'_>) {
        let local = cx.local();
        let known = |m: &&Uuid| cx.group().addresses.physical(**m).is_some();
        let members: Vec<Uuid> = self.members.iter().filter(known).copied().collect();
        let all: Vec<PingData> = members.iter().map(|m| self.describe(*m, cx)).collect();
        let is_new = |d: &&PingData| {
            d.sender.as_ref().and_then(Address::uuid).is_some_and(|m| !old.contains(&m))
        };
        let new: Vec<PingData> = all.iter().filter(is_new).cloned().collect();
        if new.is_empty() || old.is_empty() {
            return;
        }
        for to in members.into_iter().filter(|m| *m != local) {
            let list = if old.contains(&to) { &new } else { &all };
            let to_address = Some(Address::from(to));
            let descriptions: Vec<PingData> =
                list.iter().filter(|d| d.sender != to_address).cloned().collect();
            self.respond(to, &descriptions, cx);
        }
    }

    fn respond(&mut self, to: Uuid, descriptions: &[PingData], cx: &mut Cx<'_>) {
        let header = PingHeader { kind: PingKind::Response, cluster: None, initial: false };
        for chunk in descriptions.chunks(self.common.max_listed()) {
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
