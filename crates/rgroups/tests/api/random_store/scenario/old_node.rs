//! A replica that returns with another store on its disk. It must not replace the group's store.

use super::{FAILURE_TIMEOUT, LEASE, Run};
use rgroups::testing::Host;
use rgroups::{Channel, ConnectError};
use std::error::Error;

#[derive(Clone, Copy, Debug)]
enum OldStore {
    Empty,
    Written,
    /// A backup of the group's store was tried out on the node.
    Restored,
}

impl Run {
    /// Prepares the old node in isolation, and starts it in reach of the group. It stays until the end.
    pub(super) async fn return_old_node(&mut self, source: usize) {
        let Some(source) = self.settle(source).await else { return };
        // A store without a write may yield.
        if !self.app.operate(&source, 1, true).await {
            return;
        }
        let kinds = [OldStore::Empty, OldStore::Written, OldStore::Restored];
        let kind = kinds[self.app.below(kinds.len() as u64) as usize];
        let host = self.app.net.host("old");
        self.app.net.partition([&host], &self.hosts);
        if let Err(error) = self.prepare(&host, kind, &source).await {
            return self.app.problem(format!("cannot prepare the {kind:?} store: {error}"));
        }
        host.crash();
        self.app.net.heal();
        match self.join_old_node(&host).await {
            Ok(channel) => self.app.shared().old_node = Some(channel),
            Err(error) => self.app.problem(format!("the old node cannot join: {error}")),
        }
        self.app.shared().history.count("returned old node");
        self.hosts.push(host);
    }

    async fn prepare(
        &self,
        host: &Host,
        kind: OldStore,
        source: &Channel,
    ) -> Result<(), Box<dyn Error>> {
        let channel = self.join_old_node(host).await?;
        let map = channel.map::<u8, i64>("map");
        map.get(&1).await?;
        match kind {
            OldStore::Empty => {}
            OldStore::Written => {
                map.put(1, -1).await?;
            }
            OldStore::Restored => {
                let mut backup = Vec::new();
                source.backup_store(&mut backup).await?;
                channel.restore_store(&mut &backup[..], false).await?;
            }
        }
        Ok(())
    }

    async fn join_old_node(&self, host: &Host) -> Result<Channel, ConnectError> {
        let builder = host.builder_with(self.app.network.preset_for_store());
        let builder = builder.voters(1).data_dir("store");
        builder.lease(LEASE).failure_timeout(FAILURE_TIMEOUT).join("test").await
    }
}
