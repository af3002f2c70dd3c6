//! FD_SOCK, the predecessor of FD_SOCK2. It differs only in how a member is located.
//!
//! With FD_SOCK, a member announces its [monitor port] instead of deriving it from the transport's.
//! The connection carries no request, so a member is taken to listen if its port accepts.
//!
//! [monitor port]: crate::protocols::failure::fd_sock2

use super::{FdSock2, FdSock2Config};
use crate::wire::header::{FdSock2Header, FdSock2Kind, FdSockCache, FdSockHeader};
use crate::wire::{Address, Body, Decode, Encode, Header, IpAddress, Message, ProtId};
use crate::{Cx, DropReason, Uuid, VecMap, attributes};
use alloc::boxed::Box;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

attributes! {
    /// Failure detection through a ring of TCP connections to announced ports (JGroups `FD_SOCK`).
    pub struct FdSockConfig for "FD_SOCK" {
        /// The first port on which to try to listen. Default 0, for an ephemeral port.
        start_port: u16 = 0,
        /// Number of additional ports tried after `start_port`. Default 50.
        port_range: u16 = 50,
        /// The address that is announced to other members. Default: the one that the transport
        /// announces.
        external_addr: Option<IpAddr> = None,
        /// The port that is announced to other members. Default 0, for the listening port.
        external_port: u16 = 0,
        /// Interval at which suspicions are repeated until the view changes, and at which an
        /// unresponsive neighbour is retried. Default 5 s.
        suspect_msg_interval: Duration = Duration::from_secs(5),
        /// The timeout for connecting to a member. Default 1 s.
        sock_conn_timeout: Duration = Duration::from_secs(1),
    }
}

/// The maximum number of addresses of non-members. A joiner may announce its address before this
/// member has installed the view that contains it.
const MAX_NON_MEMBERS: usize = 256;

/// The maximum number of addresses in a response, which must fit in a datagram.
const MAX_RESPONSE_ENTRIES: usize = 1_000;

impl FdSock2 {
    /// Creates the layer for FD_SOCK.
    #[must_use]
    pub fn with_announced_ports(config: FdSockConfig) -> Self {
        let FdSockConfig { external_addr, external_port, suspect_msg_interval, .. } = config;
        let ring = FdSock2Config {
            port_range: 0,
            suspect_msg_interval,
            connect_timeout: config.sock_conn_timeout,
            ..FdSock2Config::default()
        };
        let announced = AnnouncedPorts { external_addr, external_port, known: VecMap::new() };
        Self { announced: Some(announced), ..Self::new(ring) }
    }
}

/// The addresses of the monitor ports that members have announced.
#[derive(Debug)]
pub(super) struct AnnouncedPorts {
    external_addr: Option<IpAddr>,
    external_port: u16,
    known: VecMap<Uuid, SocketAddr>,
}

impl AnnouncedPorts {
    pub(super) fn of(&self, member: Uuid, cx: &Cx<'_>) -> Option<SocketAddr> {
        if member != cx.local() {
            return self.known.get(&member).copied();
        }
        let (_, bound) = cx.group().listeners.iter().find(|(id, _)| *id == ProtId::FD_SOCK)?;
        let port = if self.external_port == 0 { bound.port() } else { self.external_port };
        Some(SocketAddr::new(self.external_addr.unwrap_or(bound.ip()), port))
    }

    /// Asks `member` for its address.
    pub(super) fn request(&self, member: Uuid, cx: &mut Cx<'_>) {
        let (kind, wanted) = (FdSockHeader::WHO_HAS_SOCK, Some(member.into()));
        send(
            Some(member),
            FdSockHeader { kind, member: wanted, ..Default::default() },
            Body::Empty,
            cx,
        );
    }

    /// Forgets departed members. After a join or a merge, which an unknown coordinator indicates,
    /// announces this member's address and requests those of the others.
    pub(super) fn on_view(&mut self, cx: &mut Cx<'_>) {
        self.known.retain(|m, _| cx.is_member(*m));
        let coordinator = cx.group().members().first().copied();
        if coordinator.is_some_and(|m| m != cx.local() && !self.known.contains_key(&m)) {
            self.announce(cx.local(), None, cx);
            let request = FdSockHeader { kind: FdSockHeader::GET_CACHE, ..Default::default() };
            send(coordinator, request, Body::Empty, cx);
        }
    }

    /// Sends the address of `member`, if it is known, to one member or to all.
    fn announce(&self, member: Uuid, to: Option<Uuid>, cx: &mut Cx<'_>) {
        let Some(socket) = self.of(member, cx) else { return };
        let (member, socket) = (Some(member.into()), Some(socket.into()));
        let header =
            FdSockHeader { kind: FdSockHeader::I_HAVE_SOCK, member, socket, ..Default::default() };
        send(to, header, Body::Empty, cx);
    }

    fn learn(&mut self, member: Option<&Address>, socket: Option<IpAddress>, cx: &Cx<'_>) {
        let has_capacity = self.known.len() < cx.group().members().len() + MAX_NON_MEMBERS;
        if let Some(member) = member.and_then(Address::uuid)
            && let Some(socket) = socket.and_then(|socket| socket.socket_addr())
            && (has_capacity || cx.is_member(member))
        {
            self.known.insert(member, socket);
        }
    }

    /// Handles a message about addresses. For a message about suspects, returns the equivalent
    /// header of FD_SOCK2 instead.
    pub(super) fn receive(
        &mut self,
        src: Uuid,
        header: FdSockHeader,
        body: &Body,
        cx: &mut Cx<'_>,
    ) -> Option<FdSock2Header> {
        let FdSockHeader { kind, member, socket, members } = header;
        let uuid = member.as_ref().and_then(Address::uuid);
        match kind {
            FdSockHeader::SUSPECT | FdSockHeader::UNSUSPECT => {
                let is_suspect = kind == FdSockHeader::SUSPECT;
                let kind = if is_suspect { FdSock2Kind::Suspect } else { FdSock2Kind::Unsuspect };
                return Some(FdSock2Header { kind, members, cluster: None, server: None });
            }
            FdSockHeader::I_HAVE_SOCK if uuid == Some(src) || cx.is_member(src) => {
                self.learn(member.as_ref(), socket, cx);
            }
            // The requester may have installed a view that has not arrived here.
            FdSockHeader::WHO_HAS_SOCK if uuid == Some(cx.local()) || cx.is_member(src) => {
                self.announce(uuid?, Some(src), cx);
            }
            _ if !cx.is_member(src) => cx.drop_from_peer(DropReason::NotAMember, Some(src)),
            FdSockHeader::GET_CACHE => {
                let entry = |m: &Uuid| Some((Some((*m).into()), Some(self.of(*m, cx)?.into())));
                let entries = cx.group().members().iter().filter_map(entry);
                let cache = FdSockCache(entries.take(MAX_RESPONSE_ENTRIES).collect());
                let header =
                    FdSockHeader { kind: FdSockHeader::GET_CACHE_RSP, ..Default::default() };
                send(Some(src), header, Body::bytes(cache.to_bytes()), cx);
            }
            FdSockHeader::GET_CACHE_RSP => {
                match FdSockCache::from_bytes(body.as_bytes().cloned().unwrap_or_default()) {
                    Ok(cache) => cache.0.iter().for_each(|(m, at)| self.learn(m.as_ref(), *at, cx)),
                    Err(error) => cx.drop_undecodable(error, cx.address_of(src)),
                }
            }
            _ => cx.drop_from_peer(DropReason::Malformed, Some(src)),
        }
        None
    }
}

/// Returns the FD_SOCK equivalent of an FD_SOCK2 header about suspects.
pub(super) fn equivalent_header(header: FdSock2Header) -> Header {
    let is_suspect = header.kind == FdSock2Kind::Suspect;
    let kind = if is_suspect { FdSockHeader::SUSPECT } else { FdSockHeader::UNSUSPECT };
    let header = FdSockHeader { kind, member: None, socket: None, members: header.members };
    Header::FdSock(Box::new(header))
}

fn send(to: Option<Uuid>, header: FdSockHeader, body: Body, cx: &mut Cx<'_>) {
    let message = Message { dest: to.map(Address::from), body, ..Message::default() };
    cx.send_down(message.with_header(ProtId::FD_SOCK, Header::FdSock(Box::new(header))));
}
