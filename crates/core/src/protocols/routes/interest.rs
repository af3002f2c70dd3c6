//! The *interest* of a member: the routes that it wants to receive. Each member owns its table, and the
//! others keep a copy.

use super::target::Target;
use crate::Time;
use crate::wire::route::RouteKind;
use crate::wire::session::{RouteHash, write_hashes};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use bytes::Bytes;
use core::time::Duration;

/// The entry of a member that has any prefix. It spares publishers the lookups of prefixes at all others.
pub(super) const HAS_PREFIXES: RouteHash = 3;
/// How long an entry outlasts its last subscription, so that a quick succession of them costs nothing.
const LINGER: Duration = Duration::from_secs(1);
/// The least time between two announcements. Under sustained changes, it applies to each peer's copy, so
/// that their traffic does not grow with the group.
const ANNOUNCEMENT_INTERVAL: Duration = Duration::from_millis(1);
/// The number of copies that are exempt from that after a quiet period.
const ANNOUNCEMENT_BURST: u32 = 500;
/// The number of entries beyond which a peer counts as wanting everything.
const MAX_PEER_ENTRIES: usize = if cfg!(test) { 5_000 } else { 1_000_000 };

#[derive(Debug)]
struct Entry {
    /// `None` for [`HAS_PREFIXES`].
    kind: Option<RouteKind>,
    subscriptions: u64,
    /// The version that has added it.
    version: u64,
    /// When it is removed, if it has no subscription by then.
    expires: Time,
}

/// The changes from one version of the interest to the next.
#[derive(Debug)]
pub(super) struct Announcement {
    pub(super) version: u64,
    pub(super) added: Bytes,
    pub(super) removed: Bytes,
}

/// This member's table.
#[derive(Debug)]
pub(super) struct OwnInterest {
    entries: BTreeMap<RouteHash, Entry>,
    /// The last version that was announced. The first is 1.
    version: u64,
    newest_entry_version: u64,
    /// The latest version for which a subscribe has completed.
    pub(super) promised_version: u64,
    /// The routes whose entry has been added or removed since `version`.
    changed: BTreeSet<RouteHash>,
    next_announcement: Time,
    /// When the copies of all earlier announcements would have left at the sustained rate.
    paced_until: Time,
    /// The entries that may expire, in order.
    expiries: VecDeque<(Time, RouteHash)>,
    /// The encoded table, which new sessions share.
    snapshot: Option<Bytes>,
}

impl Default for OwnInterest {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            version: 1,
            newest_entry_version: 0,
            promised_version: 0,
            changed: BTreeSet::new(),
            next_announcement: Time::ZERO,
            paced_until: Time::ZERO,
            expiries: VecDeque::new(),
            snapshot: None,
        }
    }
}

impl OwnInterest {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn subscribe(&mut self, route: RouteHash, kind: Option<RouteKind>) {
        let entry = self.entries.entry(route).or_insert_with(|| {
            self.changed.insert(route);
            self.snapshot = None;
            self.newest_entry_version = self.version + 1;
            Entry { kind, subscriptions: 0, version: self.version + 1, expires: Time::ZERO }
        });
        entry.subscriptions += 1;
    }

    pub(super) fn unsubscribe(&mut self, route: RouteHash, now: Time) {
        let Some(entry) = self.entries.get_mut(&route) else { return };
        entry.subscriptions = entry.subscriptions.saturating_sub(1);
        if entry.subscriptions == 0 {
            entry.expires = now + LINGER;
            self.expiries.push_back((entry.expires, route));
        }
    }

    /// Returns the first version that has an entry for `route`, if there is one.
    pub(super) fn version_of(&self, route: RouteHash) -> Option<u64> {
        self.entries.get(&route).map(|entry| entry.version)
    }

    /// Returns the entries that were added after `version`, each with its kind.
    pub(super) fn added_after(
        &self,
        version: u64,
    ) -> impl Iterator<Item = (RouteHash, Option<RouteKind>)> {
        let added = self.entries.iter().filter(move |(_, entry)| entry.version > version);
        added.map(|(route, entry)| (*route, entry.kind))
    }

    /// Returns the version that has added the newest entry, or 0.
    pub(super) fn newest_entry_version(&self) -> u64 {
        self.newest_entry_version
    }

    /// Returns the encoded table, and a version whose entries it includes unless they have expired.
    pub(super) fn snapshot(&mut self) -> (Bytes, u64) {
        let hashes =
            self.snapshot.get_or_insert_with(|| write_hashes(self.entries.keys().copied()));
        (hashes.clone(), self.version)
    }

    /// Returns when [`OwnInterest::announce`] is due.
    pub(super) fn next_change(&self) -> Option<Time> {
        if !self.changed.is_empty() {
            return Some(self.next_announcement);
        }
        self.expiries.front().map(|(at, _)| self.next_announcement.max(*at))
    }

    /// Removes the expired entries, and starts a new version if anything has changed.
    pub(super) fn announce(&mut self, now: Time, peers: u32) -> Option<Announcement> {
        self.next_announcement = now + ANNOUNCEMENT_INTERVAL;
        while let Some(&(_, route)) = self.expiries.front().filter(|(at, _)| *at <= now) {
            self.expiries.pop_front();
            if self.entries.get(&route).is_some_and(|e| e.subscriptions == 0 && e.expires <= now) {
                self.entries.remove(&route);
                self.changed.insert(route);
                self.snapshot = None;
            }
        }
        if self.changed.is_empty() {
            return None;
        }
        self.paced_until = self.paced_until.max(now) + ANNOUNCEMENT_INTERVAL * peers;
        let burst = ANNOUNCEMENT_INTERVAL * ANNOUNCEMENT_BURST;
        let excess = self.paced_until.since(now).saturating_sub(burst);
        self.next_announcement = self.next_announcement.max(now + excess);
        self.version += 1;
        let changed = core::mem::take(&mut self.changed);
        let select = |is_wanted| {
            let routes = changed.iter().copied();
            write_hashes(routes.filter(|route| self.entries.contains_key(route) == is_wanted))
        };
        Some(Announcement { version: self.version, added: select(true), removed: select(false) })
    }
}

/// The known entries of a peer.
#[derive(Clone, Debug, Default)]
pub(super) struct Entries {
    /// A [copy](super::room) shares them until they change.
    hashes: Arc<BTreeSet<RouteHash>>,
    /// Whether `hashes` contains [`HAS_PREFIXES`].
    has_prefixes: bool,
    /// The latest version of the peer's interest whose additions they include.
    pub(super) version: u64,
}

impl Entries {
    /// Returns the most specific entry that matches `topic`.
    #[inline]
    pub(super) fn entry_for(&self, topic: &Target) -> Option<RouteHash> {
        if self.hashes.contains(&topic.route) {
            return Some(topic.route);
        }
        if !self.has_prefixes {
            return None;
        }
        topic.prefixes.iter().copied().find(|prefix| self.hashes.contains(prefix))
    }

    /// Adds the hashes of a frame. `version` is set if the frame completes one.
    pub(super) fn add(&mut self, added: impl Iterator<Item = RouteHash>, version: Option<u64>) {
        Arc::make_mut(&mut self.hashes).extend(added);
        self.has_prefixes = self.hashes.contains(&HAS_PREFIXES);
        self.version = self.version.max(version.unwrap_or(0));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    pub(super) fn exceeds_limit(&self) -> bool {
        self.hashes.len() > MAX_PEER_ENTRIES
    }

    pub(super) fn encode(&self) -> Bytes {
        write_hashes(self.hashes.iter().copied())
    }
}

/// The copy of a peer's table.
#[derive(Clone, Debug)]
pub(super) enum PeerInterest {
    /// Its snapshot has not ended, so it may want any route, unless a table is [borrowed](super::borrowing).
    Incomplete {
        declared: Entries,
        borrowed: Option<Entries>,
    },
    Complete(Entries),
    /// Its table has exceeded [`MAX_PEER_ENTRIES`].
    Everything,
}

impl Default for PeerInterest {
    fn default() -> Self {
        Self::Incomplete { declared: Entries::default(), borrowed: None }
    }
}

impl PeerInterest {
    /// Returns the entry because of which the peer gets the messages of a topic, if it does.
    #[inline]
    pub(super) fn entry_for(&self, topic: &Target) -> Option<RouteHash> {
        match self {
            Self::Complete(routes) | Self::Incomplete { borrowed: Some(routes), .. }
                if !topic.is_opaque() =>
            {
                routes.entry_for(topic)
            }
            _ => Some(topic.route),
        }
    }

    /// Returns the entries that the peer itself has sent.
    fn declared(&self) -> Option<&Entries> {
        match self {
            Self::Incomplete { declared, .. } | Self::Complete(declared) => Some(declared),
            Self::Everything => None,
        }
    }

    fn declared_mut(&mut self) -> Option<&mut Entries> {
        match self {
            Self::Incomplete { declared, .. } | Self::Complete(declared) => Some(declared),
            Self::Everything => None,
        }
    }

    /// Returns whether the peer has declared that it wants a topic.
    pub(super) fn has_declared(&self, topic: &Target) -> bool {
        self.declared().is_none_or(|routes| routes.entry_for(topic).is_some())
    }

    pub(super) fn len(&self) -> usize {
        self.declared().map_or(0, |routes| routes.hashes.len())
    }

    /// See [`Entries::add`].
    pub(super) fn add(&mut self, added: impl Iterator<Item = RouteHash>, version: Option<u64>) {
        let Some(routes) = self.declared_mut() else { return };
        routes.add(added, version);
        if routes.exceeds_limit() {
            *self = Self::Everything;
        }
    }

    pub(super) fn remove(&mut self, removed: impl Iterator<Item = RouteHash>) {
        let Some(routes) = self.declared_mut() else { return };
        for route in removed {
            Arc::make_mut(&mut routes.hashes).remove(&route);
        }
        routes.has_prefixes = routes.hashes.contains(&HAS_PREFIXES);
    }

    pub(super) fn is_incomplete(&self) -> bool {
        matches!(self, Self::Incomplete { .. })
    }

    /// Returns whether the table is neither complete nor borrowed.
    pub(super) fn is_unknown(&self) -> bool {
        matches!(self, Self::Incomplete { borrowed: None, .. })
    }

    pub(super) fn complete(&mut self) {
        if let Self::Incomplete { declared, .. } = self {
            *self = Self::Complete(core::mem::take(declared));
        }
    }
}
