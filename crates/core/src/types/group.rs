//! Group state that every layer can read.
//!
//! Each field has a designated writer. A write is staged while a layer runs and applied before the
//! next layer runs, so the state never changes during a call.

use crate::types::extension::Extension;
use crate::{Uuid, VecMap, View, ViewChange};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;

/// This member's knowledge of the group.
#[derive(Debug)]
pub struct Group {
    /// This member.
    pub local: Uuid,
    /// This member's logical name.
    pub name: Arc<str>,
    /// The entries, such as metadata, that accompany this member's UUID in views.
    pub extension: Option<Extension>,
    /// The address on which this member's transport receives.
    pub physical: SocketAddr,
    /// The cluster name; empty until the application connects. Written by the stack.
    pub cluster_name: String,
    /// The cluster name as the transport encodes it. Written by the stack.
    pub cluster: Bytes,
    /// The installed view. Written by GMS.
    pub view: Option<Arc<View>>,
    /// The view that is accepted and waits for tail repair. Written by GMS.
    pub pending_view: Option<ViewChange>,
    /// Names and physical addresses. Written by the transport and discovery.
    pub addresses: AddressBook,
    /// Whether an operation of the local application is pending. Written by the admission layer.
    pub calls_pending: bool,
    /// Whether a blocked route may hold so much of the credit that the others never reach the grant
    /// threshold. If so, a sender requests credit as soon as it lacks it.
    pub uses_routes: bool,
    /// Whether this member hides its view from other groups, so that none merges with it. Written by
    /// the admission layer.
    pub is_merging_suspended: bool,
    /// Whether this member ignores the discovery and join requests of joiners. Written by the
    /// admission layer.
    pub is_joining_suspended: bool,
    /// Whether this member is excluded, and cannot reach a member of the group that has excluded it.
    /// Written by VERIFY_SUSPECT2.
    pub has_failed_link: bool,
    /// The wire format that this member uses.
    pub wire: crate::wire::Context,
    /// The application's decoders of Java classes.
    pub decoders: crate::wire::foreign::Decoders,
    /// The properties of this member's UDP sockets.
    pub socket: SocketLimits,
    /// The advertised addresses of the listeners of layers, by protocol id.
    pub listeners: Vec<(crate::wire::ProtId, SocketAddr)>,
    /// Whether the transport authenticates its peers, but MPING and the listeners of layers do not,
    /// as with TLS certificates. The input of those sockets may then come from any host.
    pub has_untrusted_sockets: bool,
    /// The largest payload, including the headers above the reliable layers, that fits in one
    /// packet on the path to every member, in bytes. Written by the transport.
    pub packet_payload: usize,
    /// The position of each member in the installed view.
    ranks: VecMap<Uuid, usize>,
}

/// The properties of a member's UDP sockets, as far as the driver knows them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SocketLimits {
    /// The largest UDP payload that the interface sends without IP fragmentation, in bytes. `None`
    /// if it carries any datagram, as loopback does.
    pub datagram_size: Option<usize>,
    /// The datagram bytes that fit in the receive buffer; `None` if there is no limit.
    pub receive_buffer: Option<u64>,
    /// The bytes that the driver adds to every datagram, for encryption. They count towards
    /// `datagram_size`.
    pub overhead: usize,
}

impl Group {
    /// Creates the state of a member that has no view yet.
    #[must_use]
    pub fn new(local: Uuid, name: Arc<str>, physical: SocketAddr) -> Self {
        let mut addresses = AddressBook::default();
        addresses.learn(local, Some(name.clone()), Some(physical), true);
        Self {
            local,
            name,
            extension: None,
            physical,
            cluster_name: String::new(),
            cluster: Bytes::new(),
            view: None,
            pending_view: None,
            addresses,
            calls_pending: false,
            uses_routes: false,
            is_merging_suspended: false,
            is_joining_suspended: false,
            has_failed_link: false,
            wire: crate::wire::Context::default(),
            decoders: &[],
            has_untrusted_sockets: false,
            socket: SocketLimits::default(),
            listeners: Vec::new(),
            packet_payload: usize::MAX,
            ranks: VecMap::new(),
        }
    }

    /// Returns whether `m` is in the installed view.
    #[must_use]
    pub fn is_member(&self, m: Uuid) -> bool {
        self.ranks.contains_key(&m)
    }

    /// Returns whether `m` is in the installed view, but not in the pending one.
    #[must_use]
    pub fn is_being_removed(&self, m: Uuid) -> bool {
        self.is_member(m) && self.pending_view.as_ref().is_some_and(|view| !view.contains(m))
    }

    /// Returns the [rank](crate::View::rank) of `m` in the installed view.
    #[must_use]
    pub fn rank(&self, m: Uuid) -> Option<usize> {
        self.ranks.get(&m).copied()
    }

    /// Returns the members of the installed view.
    #[must_use]
    pub fn members(&self) -> &[Uuid] {
        self.view.as_deref().map_or(&[], |v| &v.members)
    }

    /// Returns the coordinator of the installed view.
    #[must_use]
    pub fn coordinator(&self) -> Option<Uuid> {
        self.members().first().copied()
    }

    /// Returns whether this member neither reveals its view to other groups nor compares it with theirs.
    #[must_use]
    pub fn avoids_merges(&self) -> bool {
        self.is_merging_suspended || self.has_failed_link
    }

    /// Returns whether this member ignores the discovery and join requests of joiners.
    #[must_use]
    pub fn avoids_joiners(&self) -> bool {
        self.is_joining_suspended || self.has_failed_link
    }

    /// Returns whether this member is the coordinator of its installed view.
    #[must_use]
    pub fn is_coordinator(&self) -> bool {
        self.coordinator() == Some(self.local)
    }

    pub(crate) fn apply(&mut self, change: GroupChange) {
        match change {
            GroupChange::View(v) => {
                self.ranks = v
                    .as_deref()
                    .map(|v| v.members.iter().enumerate().map(|(i, m)| (*m, i)).collect())
                    .unwrap_or_default();
                if v.is_some() {
                    self.addresses.retain_for(&self.ranks, self.local);
                }
                self.view = v;
                self.pending_view = None;
            }
            GroupChange::PendingView(change) => self.pending_view = Some(change),
            GroupChange::Learn { member, name, physical } => {
                self.addresses.learn(member, name, physical, self.is_member(member));
            }
            GroupChange::ExpireAddresses => self.addresses.expire(),
            GroupChange::PacketPayload(bytes) => self.packet_payload = bytes,
            GroupChange::UsesRoutes => self.uses_routes = true,
            GroupChange::SuspendMerging(suspends) => self.is_merging_suspended = suspends,
            GroupChange::SuspendJoining(suspends) => self.is_joining_suspended = suspends,
            GroupChange::FailedLink(has_failed) => self.has_failed_link = has_failed,
            GroupChange::CallsPending(p) => self.calls_pending = p,
        }
    }
}

/// A staged write to the [`Group`].
#[derive(Clone, Debug)]
pub enum GroupChange {
    /// From GMS: installs a view; `None` after this member has left.
    View(Option<Arc<View>>),
    /// From GMS: sets [`Group::pending_view`].
    PendingView(ViewChange),
    /// From the transport, discovery or MERGE3: records a member's name or physical address.
    Learn {
        /// The member.
        member: Uuid,
        /// Its logical name, if known.
        name: Option<Arc<str>>,
        /// Its physical address, if known.
        physical: Option<SocketAddr>,
    },
    /// From discovery: forgets the non-members that were not updated since the previous such change.
    ExpireAddresses,
    /// From the admission layer: sets [`Group::calls_pending`].
    CallsPending(bool),
    /// From the admission layer: sets [`Group::uses_routes`].
    UsesRoutes,
    /// From the admission layer: sets [`Group::is_merging_suspended`].
    SuspendMerging(bool),
    /// From the admission layer: sets [`Group::is_joining_suspended`].
    SuspendJoining(bool),
    /// From VERIFY_SUSPECT2: sets [`Group::has_failed_link`].
    FailedLink(bool),
    /// From the transport: sets [`Group::packet_payload`].
    PacketPayload(usize),
}

/// The logical names and physical addresses of all members, and of up to
/// [`AddressBook::MAX_NON_MEMBERS`] non-members.
#[derive(Debug, Default)]
pub struct AddressBook {
    entries: VecMap<Uuid, Entry>,
    /// The number of entries of non-members.
    non_members: usize,
    /// The number of updates so far, which orders the entries by recency.
    clock: u64,
    /// The value of `clock` at the last expiry.
    expired_at: u64,
}

#[derive(Debug, Default, Clone)]
struct Entry {
    name: Option<Arc<str>>,
    physical: Option<SocketAddr>,
    /// The value of [`AddressBook::clock`] at the last update, or when a view removed the member.
    touched: u64,
    /// Whether the entry is exempt from eviction: this member, or a member of the view.
    member: bool,
}

impl AddressBook {
    /// The maximum number of non-members. Beyond it, the least recently updated entry is evicted.
    ///
    /// Members that join at the same time all learn of each other before the view arrives. If there
    /// are more of them than this, they have to look up each other's addresses again.
    pub const MAX_NON_MEMBERS: usize = 4096;

    /// The number of most recently updated non-members that never expire.
    const MIN_NON_MEMBERS: usize = 64;

    /// Returns the physical address of `m`.
    #[must_use]
    pub fn physical(&self, m: Uuid) -> Option<SocketAddr> {
        self.entries.get(&m)?.physical
    }

    /// Returns the logical name of `m`.
    #[must_use]
    pub fn name(&self, m: Uuid) -> Option<&Arc<str>> {
        self.entries.get(&m)?.name.as_ref()
    }

    /// Returns all entries that have a physical address.
    pub fn known(&self) -> impl Iterator<Item = (Uuid, SocketAddr)> + '_ {
        self.entries.iter().filter_map(|(m, e)| Some((*m, e.physical?)))
    }

    fn learn(
        &mut self,
        m: Uuid,
        name: Option<Arc<str>>,
        physical: Option<SocketAddr>,
        member: bool,
    ) {
        self.clock += 1;
        let e = self.entries.entry(m).or_insert_with(|| {
            self.non_members += usize::from(!member);
            Entry { member, ..Entry::default() }
        });
        e.touched = self.clock;
        if name.is_some() {
            e.name = name;
        }
        if physical.is_some() {
            e.physical = physical;
        }
        self.evict();
    }

    fn retain_for(&mut self, members: &VecMap<Uuid, usize>, local: Uuid) {
        for (m, e) in &mut self.entries {
            let is_member = *m == local || members.contains_key(m);
            if e.member && !is_member {
                self.clock += 1;
                e.touched = self.clock;
            }
            e.member = is_member;
        }
        self.non_members = self.entries.values().filter(|e| !e.member).count();
        self.evict();
    }

    fn expire(&mut self) {
        let non_members = self.entries.iter().filter(|(_, e)| !e.member);
        let mut by_age: Vec<(u64, Uuid)> = non_members.map(|(m, e)| (e.touched, *m)).collect();
        by_age.sort_unstable();
        for (touched, m) in by_age.into_iter().rev().skip(Self::MIN_NON_MEMBERS) {
            if touched <= self.expired_at {
                self.entries.remove(&m);
                self.non_members -= 1;
            }
        }
        self.expired_at = self.clock;
    }

    fn evict(&mut self) {
        while self.non_members > Self::MAX_NON_MEMBERS {
            let oldest =
                self.entries.iter().filter(|(_, e)| !e.member).min_by_key(|(_, e)| e.touched);
            let Some(m) = oldest.map(|(m, _)| *m) else { return };
            self.entries.remove(&m);
            self.non_members -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_book_evicts_only_the_oldest_non_member() {
        let id = |n: usize| Uuid::new(1, n as u64);
        let at = Some(SocketAddr::from(([10, 0, 0, 1], 7800)));
        let known = |b: &AddressBook, n| b.physical(id(n)).is_some();
        let mut book = AddressBook::default();
        (0..AddressBook::MAX_NON_MEMBERS).for_each(|n| book.learn(id(n), None, at, false));
        book.retain_for(&VecMap::from([(id(0), 0), (id(1), 1)]), id(0));
        let next = AddressBook::MAX_NON_MEMBERS;
        for n in next..next + 2 {
            book.learn(id(n), None, at, false);
            book.learn(id(n), None, at, false);
        }
        assert!((0..next + 2).all(|n| known(&book, n)), "two of them are members");
        book.learn(id(next + 2), None, at, false);
        assert!(known(&book, 0) && known(&book, 1) && !known(&book, 2) && known(&book, 3));
        // A former member becomes the most recent non-member.
        book.retain_for(&VecMap::from([(id(0), 0)]), id(0));
        assert!(known(&book, 0) && known(&book, 1) && !known(&book, 3));
        book.expire();
        assert!(known(&book, 4), "an entry lasts for a whole interval");
        book.expire();
        assert!(known(&book, 0) && known(&book, 1));
        assert_eq!(book.known().count(), 1 + AddressBook::MIN_NON_MEMBERS);
    }
}
