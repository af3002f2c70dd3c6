//! A record of foreign traffic: packets of another cluster or version on the same address, messages
//! of non-members or of protocols that the stack lacks, incompatible groups, and undecodable bytes.
//!
//! The record is only for operators; no protocol acts on it. Its size is bounded for any input.

use super::rejection::Rejection;
use crate::wire::{Address, Context, DecodeError, Frame, ProtId, Version};
use crate::{Time, Uuid, VecMap};
use alloc::string::String;
use bytes::Bytes;
use core::net::SocketAddr;

/// The upper half of the UUID with which diagnostic commands send discovery requests. It sorts after
/// that of every member.
pub const PROBE_UUID_MSB: u64 = i64::MAX as u64;

/// Returns whether `packet` is a request of a diagnostic command in a version that `wire` does not
/// accept. Such a command tries every supported version, so the packet shows no member of that one.
#[must_use]
#[inline]
pub fn is_version_probe(wire: Context, packet: &Bytes) -> bool {
    let Some(version) = packet.first_chunk().map(|v| Version(u16::from_be_bytes(*v))) else {
        return false;
    };
    !wire.accepts(version) && version.is_supported() && is_probe(version, packet)
}

#[cold]
fn is_probe(version: Version, packet: &Bytes) -> bool {
    Frame::decode_in(Context { version }, packet.clone()).is_ok_and(|frame| {
        let sender = frame.messages().first().and_then(|m| m.src.as_ref()).and_then(Address::uuid);
        sender.is_some_and(|uuid| uuid.msb == PROBE_UUID_MSB)
    })
}

/// Statistics for one source of foreign traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForeignTraffic {
    /// The number of occurrences.
    pub times: u64,
    /// The time of the last occurrence.
    pub last: Time,
    /// The last known source address.
    pub from: Option<SocketAddr>,
}

/// The foreign traffic that a stack has received, by kind.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ForeignTrafficLog {
    /// Other clusters, keyed by the first [`ForeignTrafficLog::MAX_NAME`] bytes of the name as
    /// received.
    pub clusters: VecMap<Bytes, ForeignTraffic>,
    /// Other wire versions, whether or not their packets could be decoded.
    pub versions: VecMap<Version, ForeignTraffic>,
    /// Senders that are not in the view.
    pub non_member_senders: VecMap<Uuid, ForeignTraffic>,
    /// Destinations whose physical address was unknown when a message was to be sent.
    pub unresolved: VecMap<Uuid, ForeignTraffic>,
    /// Protocols that the stack lacks, and whose messages were dropped.
    pub absent_protocols: VecMap<ProtId, ForeignTraffic>,
    /// Groups of the same cluster that were not merged, keyed by the first
    /// [`ForeignTrafficLog::MAX_DIFFERENCE`] characters of the difference between the stacks.
    pub incompatible_groups: VecMap<String, ForeignTraffic>,
    /// Bytes that are not a packet of any version, with the last decode error.
    pub garbage: Option<(DecodeError, ForeignTraffic)>,
    /// Traffic that security or a resource limit rejected, with a description of the last case.
    pub rejected: VecMap<Rejection, (String, ForeignTraffic)>,
    /// The number of occurrences that were not recorded because a map was full.
    pub overflow: u64,
    /// The time of the latest record.
    pub last_recorded: Time,
}

impl ForeignTrafficLog {
    /// The maximum number of entries of each kind. The earliest entries are kept.
    pub const MAX: usize = 32;
    /// The maximum length of a stored cluster name, in bytes.
    pub const MAX_NAME: usize = 128;
    /// The maximum length of a stored difference between two stacks, in characters.
    pub const MAX_DIFFERENCE: usize = 400;

    /// Records a message of another cluster.
    #[cold]
    pub(crate) fn cluster(&mut self, name: &[u8], now: Time, from: Option<SocketAddr>) {
        // Store a copy of the name, so that the log does not keep the packet's buffer alive.
        self.last_recorded = now;
        let name = &name[..name.len().min(Self::MAX_NAME)];
        match self.clusters.get_mut(name) {
            Some(entry) => entry.record(now, from),
            None => {
                let name = Bytes::copy_from_slice(name);
                self.overflow += add(&mut self.clusters, name, now, from);
            }
        }
    }

    /// Records a packet of another version.
    #[cold]
    pub(crate) fn version(&mut self, version: Version, now: Time, from: Option<SocketAddr>) {
        self.last_recorded = now;
        self.overflow += add(&mut self.versions, version, now, from);
    }

    /// Records a message of a non-member.
    pub(crate) fn outsider(&mut self, member: Uuid, now: Time) {
        self.last_recorded = now;
        self.overflow += add(&mut self.non_member_senders, member, now, None);
    }

    /// Records a send to a member whose physical address is unknown.
    pub(crate) fn unresolved(&mut self, member: Uuid, now: Time) {
        self.last_recorded = now;
        self.overflow += add(&mut self.unresolved, member, now, None);
    }

    /// Records a message of a protocol that the stack lacks.
    pub(crate) fn absent_protocol(&mut self, id: ProtId, now: Time, from: Option<SocketAddr>) {
        self.last_recorded = now;
        self.overflow += add(&mut self.absent_protocols, id, now, from);
    }

    /// Records a merge that was refused because of this `difference` between the stacks.
    pub(crate) fn incompatible_group(
        &mut self,
        difference: &str,
        now: Time,
        from: Option<SocketAddr>,
    ) {
        let difference = difference.chars().take(Self::MAX_DIFFERENCE).collect();
        self.last_recorded = now;
        self.overflow += add(&mut self.incompatible_groups, difference, now, from);
    }

    /// Records rejected traffic. Any text of the peer in `detail` must be escaped.
    pub(crate) fn reject(
        &mut self,
        why: Rejection,
        detail: String,
        now: Time,
        from: Option<SocketAddr>,
    ) {
        self.last_recorded = now;
        let first = || (String::new(), ForeignTraffic { times: 0, last: now, from });
        let (last, entry) = self.rejected.entry(why).or_insert_with(first);
        *last = detail;
        *entry = ForeignTraffic { times: entry.times + 1, last: now, from };
    }

    /// Records undecodable bytes.
    pub(crate) fn garbage(&mut self, error: DecodeError, now: Time, from: Option<SocketAddr>) {
        self.last_recorded = now;
        let first = ForeignTraffic { times: 0, last: now, from };
        let (last, entry) = self.garbage.get_or_insert((error, first));
        *last = error;
        entry.record(now, from);
    }
}

impl ForeignTraffic {
    fn record(&mut self, now: Time, from: Option<SocketAddr>) {
        self.times += 1;
        self.last = now;
        self.from = from.or(self.from);
    }
}

/// Records one occurrence. Returns 1 if the map is full and lacks the key, otherwise 0.
fn add<K: Ord>(
    list: &mut VecMap<K, ForeignTraffic>,
    key: K,
    now: Time,
    from: Option<SocketAddr>,
) -> u64 {
    if let Some(entry) = list.get_mut(&key) {
        entry.record(now, from);
    } else if list.len() < ForeignTrafficLog::MAX {
        list.insert(key, ForeignTraffic { times: 1, last: now, from });
    } else {
        return 1;
    }
    0
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    #[test]
    fn foreign_traffic_is_counted_and_bounded() {
        let mut s = ForeignTrafficLog::default();
        let from = Some(([127, 0, 0, 1], 7800).into());
        for n in 0..100 {
            s.cluster(format!("{n:03}").as_bytes(), Time::ZERO, from);
            s.version(Version(n), Time::ZERO, None);
        }
        s.cluster(b"001", Time::ZERO, None);
        assert_eq!(
            (s.clusters.len(), s.versions.len()),
            (ForeignTrafficLog::MAX, ForeignTrafficLog::MAX)
        );
        let entry = s.clusters[&b"001"[..]];
        assert_eq!((entry.times, entry.from), (2, from));
        assert_eq!(s.overflow, 2 * (100 - ForeignTrafficLog::MAX as u64));
        s.cluster(&[b'x'; 10_000], Time::ZERO, None);
        assert!(s.clusters.keys().all(|name| name.len() <= ForeignTrafficLog::MAX_NAME));
    }
}
