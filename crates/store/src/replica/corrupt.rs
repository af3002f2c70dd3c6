//! Takes a corrupt replica out of service.

use super::Replica;
use crate::Notice;
use crate::corruption::Corruption;
use crate::message::{Holding, ReplicaInfo};
use crate::storage::quarantine;

impl Replica {
    /// Reports `corruption`, stops the Raft node, and keeps later runs from using the data directory.
    pub(super) async fn stop_as_corrupt(&mut self, corruption: Corruption) {
        self.cx.notify(Notice::Corrupt(corruption.to_string()));
        let store = self.cx.network().peers.store.clone();
        self.cx.announce(ReplicaInfo { is_corrupt: true, ..self.describe(Holding::Failed(store)) });
        let mut salvaged = None;
        if let Some(mut node) = self.node.take() {
            node.stop().await;
            // If the damage is in a file, the memory may hold the only intact copy of the store.
            if self.storage.failure().is_some_and(|error| Corruption::of(&error).is_some()) {
                salvaged = node.fullest_copy().ok();
            }
        }
        if let Err(error) = quarantine(&self.config.medium, corruption, salvaged).await {
            let why = format!("cannot record that in its data directory: {error}");
            self.cx.notify(Notice::Corrupt(why));
        }
    }
}
