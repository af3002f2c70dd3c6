//! The shards of a cluster, combined from the reports of their hosts and callers.

use super::snapshot::{Member, list};
use rgroups::ObservedView;
use serde::Serialize;
use std::collections::BTreeSet;

/// The shards with one name and one count.
#[derive(Debug, Serialize)]
pub(super) struct ShardSet {
    pub(super) name: String,
    pub(super) count: u32,
    pub(super) hosts: Vec<Host>,
    /// The indices of the shards that no responding member serves.
    pub(super) unowned: BTreeSet<u32>,
}

#[derive(Debug, Serialize)]
pub(super) struct Host {
    /// An index into the snapshot's members.
    pub(super) member: usize,
    /// The number of shards that it serves.
    pub(super) shards: usize,
    /// Why it does not serve one of the shards that it holds or should hold.
    pub(super) obstacle: Option<Obstacle>,
}

#[derive(Debug, Serialize)]
pub(super) struct Obstacle {
    /// The index of the shard.
    shard: u32,
    reason: String,
}

impl ShardSet {
    /// Returns a sentence on the shards without an owner and on a cause, if there are any.
    pub(super) fn problem(&self, members: &[Member]) -> Option<String> {
        let Self { name, count, unowned, .. } = self;
        if unowned.is_empty() {
            return None;
        }
        let indices = list(unowned.iter().map(u32::to_string));
        let mut problem =
            format!("{} of the {count} shards of {name} have no owner: {indices}", unowned.len());
        if let Some(cause) = self.cause(members) {
            problem += &format!("; {cause}");
        }
        Some(problem)
    }

    /// Explains why one of the shards has no owner.
    fn cause(&self, members: &[Member]) -> Option<String> {
        if self.hosts.is_empty() {
            return Some("no responding member hosts them".to_owned());
        }
        self.hosts.iter().find_map(|host| {
            let Obstacle { shard, reason } = host.obstacle.as_ref()?;
            let name = &members[host.member].name;
            let is_unowned = self.unowned.contains(shard);
            is_unowned.then(|| format!("{name} does not serve shard {shard}: {reason}"))
        })
    }
}

/// A build without the store cannot read the reports. They are still among the members' annotations.
#[cfg(not(feature = "store"))]
pub(super) fn build(_views: &[ObservedView], _members: &[Member]) -> Vec<ShardSet> {
    Vec::new()
}

#[cfg(feature = "store")]
pub(super) fn build(views: &[ObservedView], members: &[Member]) -> Vec<ShardSet> {
    use rgroups::shards::ShardReport;
    use std::collections::BTreeMap;

    /// The number of sets in a snapshot.
    const MAX_SETS: usize = 64;

    let mut sets = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        let Some(report) = views[member.group].report_of(member.id) else { continue };
        for (key, value) in &report.annotations {
            let Some(ShardReport { name, count, served, obstacle, .. }) =
                ShardReport::from_annotation(key, value)
            else {
                continue;
            };
            let id = (name.clone(), count);
            if sets.len() == MAX_SETS && !sets.contains_key(&id) {
                continue;
            }
            let set = sets.entry(id).or_insert_with(|| ShardSet {
                name,
                count,
                hosts: Vec::new(),
                unowned: (0..count).collect(),
            });
            let Some(served) = served else { continue };
            let obstacle = obstacle.map(|(shard, reason)| Obstacle { shard, reason });
            set.hosts.push(Host { member: index, shards: served.len(), obstacle });
            for shard in served {
                set.unowned.remove(&shard);
            }
        }
    }
    sets.into_values().collect()
}
