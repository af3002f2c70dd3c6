//! Discovery without joining: builds discovery requests and records the traffic that is received.
//!
//! The request is the same as that of a joining member, so members do not log errors for it. Its
//! UUID sorts after all others, so it is never elected coordinator.

use bytes::Bytes;
use rgroups_core::types::foreign_traffic::{PROBE_UUID_MSB, is_version_probe};
use rgroups_wire::Context;
use rgroups_wire::error::DecodeErrorKind;
use rgroups_wire::header::{PingHeader, PingKind, Rtt, TpHeader};
use rgroups_wire::{
    Address, Body, Encode, Flags, Frame, FrameBody, Header, IpAddress, Message, PingData, ProtId,
    Reader, Uuid, Version,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// The identity on whose behalf discovery requests are sent.
#[derive(Clone, Debug)]
pub(crate) struct Requester {
    pub(crate) identity: Uuid,
    pub(crate) physical: SocketAddr,
    pub(crate) cluster: String,
    pub(crate) protocol: ProtId,
    pub(crate) wire: Context,
}

impl Requester {
    /// Creates an identity whose UUID has the highest possible upper half and a random lower half.
    pub(crate) fn new(
        physical: SocketAddr,
        cluster: &str,
        protocol: ProtId,
        wire: Context,
    ) -> Self {
        use std::hash::{BuildHasher, Hasher, RandomState};
        // The standard library's random hash keys are sufficient to avoid collisions.
        let random = RandomState::new().build_hasher().finish();
        let identity = Uuid::new(PROBE_UUID_MSB, random);
        Self { identity, physical, cluster: cluster.to_owned(), protocol, wire }
    }

    /// Encodes a discovery request: a unicast to `to`, or a multicast if `to` is `None`.
    pub(crate) fn request(&self, to: Option<SocketAddr>) -> Bytes {
        let cluster = Some(TpHeader::cluster_bytes(&self.cluster));
        let header = Header::Tp(TpHeader { cluster, rtt: Rtt::None });
        let body = FrameBody::Single(self.message(to).with_header(ProtId::TP, header));
        Frame { version: self.wire.version, multicast: to.is_none(), body }.to_bytes()
    }

    /// Encodes a discovery request for the multicast group of MPING. It carries no version.
    pub(crate) fn mping_request(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        rgroups_wire::mping::encode(&self.message(None), &mut bytes);
        bytes
    }

    fn message(&self, to: Option<SocketAddr>) -> Message {
        let header = PingHeader {
            kind: PingKind::Request,
            cluster: Some(self.cluster.clone()),
            initial: false,
        };
        let data = PingData {
            sender: Some(Address::Uuid(self.identity)),
            server: false,
            coordinator: false,
            name: Some("rgroups doctor".into()),
            physical: Some(IpAddress::from(self.physical)),
            wanted: None,
        };
        let mut payload = Vec::new();
        PingData::encode_list(&[data], &mut payload);
        let message = Message {
            dest: to.map(|to| Address::Ip(IpAddress::from(to))),
            src: Some(Address::Uuid(self.identity)),
            flags: Flags::OOB | Flags::DONT_BUNDLE,
            body: Body::bytes(payload),
            ..Message::default()
        };
        message.with_header(self.protocol, Header::Ping(header))
    }
}

/// A member that responded to discovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) uuid: Uuid,
    pub(crate) name: String,
    pub(crate) physical: Option<SocketAddr>,
    pub(crate) coordinator: bool,
    pub(crate) version: Version,
    /// Whether the member runs rgroups rather than JGroups.
    pub(crate) rgroups: bool,
}

/// A summary of the received traffic.
#[derive(Clone, Debug, Default)]
pub(crate) struct ObservedTraffic {
    /// The members of the requested cluster, by UUID.
    pub(crate) peers: BTreeMap<String, Peer>,
    /// Traffic by cluster name.
    pub(crate) clusters: BTreeMap<String, Traffic>,
    /// Traffic from incompatible versions, by version.
    pub(crate) incompatible_versions: BTreeMap<u16, Traffic>,
    /// Datagrams that are not JGroups packets.
    pub(crate) non_jgroups: Traffic,
    /// The last peer that requires encryption.
    pub(crate) encrypted: Option<(SocketAddr, rgroups_security::Rejected)>,
}

/// The number and sources of the packets in one category.
#[derive(Clone, Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) packets: u64,
    pub(crate) from: BTreeSet<SocketAddr>,
}

/// Maximum number of recorded senders per category; also limits recorded clusters and peers.
const MAX_SENDERS: usize = 64;

impl Traffic {
    pub(super) fn record(&mut self, from: SocketAddr) {
        self.packets += 1;
        if self.from.len() < MAX_SENDERS {
            self.from.insert(from);
        }
    }

    fn join(&mut self, other: &Traffic) {
        self.packets += other.packets;
        self.from.extend(other.from.iter());
    }
}

impl ObservedTraffic {
    /// Records a packet. Returns `false` if it is the doctor's own request or a version probe.
    pub(crate) fn packet(&mut self, from: SocketAddr, bytes: Bytes, local: &Requester) -> bool {
        if let Err(rejected) = rgroups_security::datagram::require_plain_text(&bytes) {
            self.encrypted = Some((from, rejected));
            return true;
        }
        if is_version_probe(local.wire, &bytes) {
            return false;
        }
        let flags = bytes.get(2).copied();
        let frame = match Frame::decode_in(local.wire, bytes) {
            Ok(frame) => frame,
            Err(e) => {
                match e.kind {
                    DecodeErrorKind::Version(v) if looks_like_jgroups(v, flags) => {
                        self.incompatible_versions.entry(v).or_default().record(from);
                    }
                    _ => self.non_jgroups.record(from),
                }
                return true;
            }
        };
        for m in frame.messages() {
            if m.src.as_ref().and_then(Address::uuid) == Some(local.identity) {
                return false;
            }
            let listed = match &frame.body {
                FrameBody::List { cluster, .. } => cluster.clone(),
                FrameBody::Single(_) => None,
            };
            let cluster = match m.headers.get(ProtId::TP) {
                Some(Header::Tp(h)) => h.cluster.clone().or(listed),
                _ => listed,
            };
            if let Some(name) = cluster
                && self.clusters.len() < MAX_SENDERS
            {
                let name = match name == TpHeader::cluster_bytes(&local.cluster) {
                    true => local.cluster.clone(),
                    false => name.iter().copied().map(char::from).collect(),
                };
                self.clusters.entry(name).or_default().record(from);
            }
            self.record_peers(m, frame.version);
        }
        true
    }

    /// Merges in the traffic observed on another connection.
    pub(crate) fn join(&mut self, other: ObservedTraffic) {
        self.peers.extend(other.peers);
        self.encrypted = other.encrypted.or(self.encrypted.take());
        for (name, traffic) in other.clusters {
            self.clusters.entry(name).or_default().join(&traffic);
        }
        for (version, traffic) in other.incompatible_versions {
            self.incompatible_versions.entry(version).or_default().join(&traffic);
        }
        self.non_jgroups.join(&other.non_jgroups);
    }

    /// Records the members listed in `m`, if it is a discovery response.
    fn record_peers(&mut self, m: &Message, version: Version) {
        let is_response = m
            .headers
            .iter()
            .any(|(_, h)| matches!(h, Header::Ping(PingHeader { kind: PingKind::Response, .. })));
        let Some(bytes) = m.body.as_bytes().filter(|_| is_response) else { return };
        let Ok(list) = PingData::decode_list(&mut Reader::new(bytes.clone())) else { return };
        for d in list {
            let Some(uuid) = d.sender.as_ref().and_then(Address::uuid) else { continue };
            let peer = Peer {
                uuid,
                name: d.name.unwrap_or_else(|| uuid.to_string()),
                physical: d.physical.and_then(|p| p.socket_addr()),
                coordinator: d.coordinator,
                version,
                rgroups: rgroups::Address::from(uuid).is_rgroups(),
            };
            if self.peers.len() < MAX_SENDERS {
                self.peers.insert(format!("{:016x}{:016x}", uuid.msb, uuid.lsb), peer);
            }
        }
    }
}

/// Returns whether the version and flags could belong to a past or future JGroups release, as
/// opposed to unrelated traffic.
fn looks_like_jgroups(version: u16, flags: Option<u8>) -> bool {
    (2..=9).contains(&(version >> 11)) && flags.is_some_and(|f| f < 4)
}
