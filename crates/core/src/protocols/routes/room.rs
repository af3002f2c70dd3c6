//! A copy of the windows, with which the driver tells the blocked routes from the others.

use super::Routes;
use super::interest::PeerInterest;
use super::target::{Stream, Target};
use super::wait_list::Obstacle;
use super::windows::Windows;
use crate::Uuid;
use crate::stack::query::{DirectCapacity, DirectRoom};
use crate::wire::route::Route;
use crate::wire::session::RouteHash;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// A peer that has bytes outstanding. Any other has room for every route.
#[derive(Debug)]
struct BusyPeer {
    member: Uuid,
    interest: PeerInterest,
    windows: Windows,
}

#[derive(Debug)]
pub(super) struct RoomCopy {
    peers: Vec<BusyPeer>,
    /// The streams that have waiting messages, each with the peer that it waits for.
    waiting: BTreeMap<Stream, Option<Uuid>>,
    /// The windows for which a stream waits. They have no room for later ones.
    claimed: BTreeSet<(Uuid, RouteHash)>,
}

impl Routes {
    #[cold]
    pub(super) fn copy_room(&self) -> RoomCopy {
        let mut copy =
            RoomCopy { peers: Vec::new(), waiting: BTreeMap::new(), claimed: BTreeSet::new() };
        for (&member, session) in self.sessions.iter().filter(|(_, s)| !s.windows.is_empty()) {
            let (interest, windows) = (session.interest.clone(), session.windows.clone());
            copy.peers.push(BusyPeer { member, interest, windows });
        }
        for (stream, obstacle) in self.waiting.streams.obstacles() {
            if let Some(Obstacle::Window(peer, window)) = obstacle {
                copy.claimed.insert((peer, window));
                copy.waiting.insert(stream, Some(peer));
            } else {
                copy.waiting.insert(stream, None);
            }
        }
        copy
    }
}

impl RoomCopy {
    /// Returns the busy addressees of `target`, each with the window to which it is charged there.
    fn addressees<'a>(
        &'a self,
        target: &'a Target,
    ) -> impl Iterator<Item = (&'a BusyPeer, RouteHash)> {
        self.peers.iter().filter_map(|peer| {
            let window = match target.dest {
                Some(to) => (to == peer.member).then_some(target.route),
                None => peer.interest.entry_for(target),
            };
            Some((peer, window?))
        })
    }
}

impl DirectRoom for RoomCopy {
    fn capacity(&self, route: &Route, dest: Option<Uuid>) -> DirectCapacity {
        let target = Target::of_route(route.key(), dest);
        if let Some(&limited_by) = self.waiting.get(&target.stream()) {
            return DirectCapacity { limited_by, ..DirectCapacity::default() };
        }
        let mut least = DirectCapacity::UNLIMITED;
        for (peer, window) in self.addressees(&target) {
            let is_claimed = self.claimed.contains(&(peer.member, window));
            let bytes = if is_claimed { 0 } else { peer.windows.room(window) };
            if bytes < least.bytes {
                least.bytes = bytes;
                least.limited_by = Some(peer.member);
            }
            least.outstanding = least.outstanding.max(peer.windows.outstanding_on(window));
        }
        least
    }

    fn fits(&self, route: &Route, dest: Option<Uuid>, cost: u64) -> bool {
        let target = Target::of_route(route.key(), dest);
        !self.waiting.contains_key(&target.stream())
            && self.addressees(&target).all(|(peer, window)| {
                !self.claimed.contains(&(peer.member, window)) && peer.windows.fits(window, cost)
            })
    }

    fn entries(&self) -> usize {
        let of_peers = self.peers.iter().map(|peer| peer.interest.len() + peer.windows.len());
        self.waiting.len() + of_peers.sum::<usize>()
    }
}
