//! Lets the handlers of all hosts end before a shard without a successor is released.
//!
//! No host would load such a shard again, so a handler that calls it would wait until its deadline. The shards
//! of a host therefore [pause](super::pause) together, and wait for the other hosts that are stopping too.

use std::time::Duration;

use rgroups::Address;
use rgroups::codec::{Cbor, Codec};
use rgroups::rpc::CallOptions;

use super::directory::METADATA_PREFIX;
use super::hosted::HostedShards;
use super::pause::{Activity, CHECK_INTERVAL, Pauses};
use super::protocol::{activity_method, decode_activity};
use super::slot::Phase;

/// A host that does not respond within this time counts as idle.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

/// One set of shards at one member.
struct Peer {
    member: Address,
    name: String,
}

impl<S> HostedShards<S> {
    /// Admits only nested calls until no handler runs here, or in a stopping shard of any other host.
    pub(super) async fn wait_until_all_are_idle(&self) {
        let mut pauses = Pauses::new(self.channel.address().to_bits() as u64);
        let mut peers = self.peers();
        let mut min_depth = 1;
        self.set_min_depth(min_depth);
        loop {
            let remote = self.activity_of_first_busy(&mut peers).await;
            let now = self.channel.uptime();
            let local = self.slots.iter().filter_map(|slot| slot.lock().activity(now));
            let next = match local.chain(remote).reduce(Activity::merge) {
                None if min_depth > 0 => return,
                None => 1,
                Some(activity) if pauses.update(activity, self.take_held_until(), now) => {
                    activity.least_depth.saturating_add(1)
                }
                Some(_) => 0,
            };
            if min_depth == 0 && next > 0 {
                // The other hosts may have resumed too.
                peers = self.peers();
            }
            if next != min_depth {
                min_depth = next;
                self.set_min_depth(min_depth);
            }
            self.channel.sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns what another host must wait for. One of another set waits only for the shards that are stopping.
    pub(super) fn activity_for_peer(&self, is_same_set: bool) -> Option<Activity> {
        let now = self.channel.uptime();
        let activities = self.slots.iter().flat_map(|slot| {
            let slot = slot.lock();
            if slot.is_assigned() && !is_same_set {
                return [None, None];
            }
            [slot.activity(now), slot.admitting(0).map(|_| Activity::IMMINENT)]
        });
        activities.flatten().reduce(Activity::merge)
    }

    /// Returns the hosts of all sets in the view, without this one.
    fn peers(&self) -> Vec<Peer> {
        let (view, mut peers) = (self.channel.view(), Vec::new());
        for &member in view.members() {
            for (key, _) in view.metadata_of(member) {
                let Some(name) = key.strip_prefix(METADATA_PREFIX) else { continue };
                if member != self.channel.address() || name != self.settings.layout.name {
                    peers.push(Peer { member, name: name.to_owned() });
                }
            }
        }
        peers
    }

    /// Returns the activity of the first peer with a running handler. Removes the idle peers before it, which
    /// run only the calls of busy ones from then on.
    async fn activity_of_first_busy(&self, peers: &mut Vec<Peer>) -> Option<Activity> {
        let mut imminent = None;
        for index in (0..peers.len()).rev() {
            match self.activity_of(&peers[index]).await {
                None => drop(peers.remove(index)),
                Some(Activity::IMMINENT) => imminent = Some(Activity::IMMINENT),
                busy => return busy,
            }
        }
        imminent
    }

    async fn activity_of(&self, Peer { member, name }: &Peer) -> Option<Activity> {
        let is_same_set = name == self.settings.layout.name;
        let args = Cbor::encode(&is_same_set).ok()?;
        let options = CallOptions::default().with_timeout(QUERY_TIMEOUT);
        let method = activity_method(name);
        let responses = self.channel.call_bytes(*member, &method, args, options).await.ok()?;
        decode_activity(responses.of(*member)?.as_ref().ok()?)
    }

    fn set_min_depth(&self, min_depth: u32) {
        for slot in &self.slots {
            slot.modify(|slot| slot.min_depth = min_depth);
        }
    }

    /// Leaves the requests of a shard whose own handover has begun to that handover.
    fn take_held_until(&self) -> Option<Duration> {
        let limits = self.slots.iter().filter_map(|slot| {
            let mut slot = slot.lock();
            if matches!(slot.phase, Phase::Serving(_)) { slot.held_until.take() } else { None }
        });
        limits.min()
    }
}
