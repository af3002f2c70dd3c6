//! The builder's settings for the store.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rgroups_core::protocols::datagram::DatagramConfig;
use rgroups_store::{Config, Founders, LOCKED_FILES, Medium, ReplicaConfig};

use super::service::StoreService;
use crate::channel::{Extension, Owner, Wait};
use crate::driver::shared::Shared;
use crate::{ChannelBuilder, ConnectError, StoreId};

const PIN_VARIABLE: &str = "RGROUPS_STORE_ID";

/// The store settings of a member that uses the store.
#[derive(Clone, Debug, Default)]
struct StoreSettings {
    config: Config,
    /// Whether [`ChannelBuilder::voters`] was called.
    has_voters: bool,
    requires_quorum: bool,
}

/// Parses the value of `RGROUPS_STORE_ID`. An empty one counts as unset.
fn parse_pin(value: Option<OsString>) -> Result<Option<StoreId>, String> {
    let value = value.unwrap_or_default();
    let text = value.to_string_lossy();
    if text.trim().is_empty() {
        return Ok(None);
    }
    match text.trim().parse::<StoreId>() {
        Ok(id) => Ok(Some(id)),
        Err(error) => Err(format!("{PIN_VARIABLE} is {text:?}: {error}")),
    }
}

impl Extension for StoreSettings {
    fn with_environment(&self, cluster: &str) -> Result<Option<Arc<dyn Extension>>, ConnectError> {
        if self.config.pin.is_some() {
            return Ok(None);
        }
        let mut settings = self.clone();
        settings.config.pin = parse_pin(std::env::var_os(PIN_VARIABLE))
            .map_err(|reason| ConnectError::Store { cluster: cluster.into(), reason })?;
        let settings: Arc<dyn Extension> = Arc::new(settings);
        Ok(Some(settings))
    }

    fn configure(&self, config: &mut crate::Config, cluster: &str) -> Result<(), ConnectError> {
        let checked = match self.config.replica {
            Some(_) if !self.has_voters => {
                Err("data_dir, founders, zone, host_id, store_quota and \
                 recover_after apply only to a replica; call voters too"
                    .to_owned())
            }
            _ => self.config.check(),
        };
        checked.map_err(|reason| ConnectError::Store { cluster: cluster.into(), reason })?;
        let plan = config.plan_mut();
        *plan = std::mem::take(plan).with_datagrams(DatagramConfig { replica: self.has_voters });
        Ok(())
    }

    fn start(&self, owner: &Arc<Owner>, seed: u64) -> Result<(), ConnectError> {
        let mut config = self.config.clone();
        // A cluster on loopback is for development, and needs no warning that it has only one host.
        if let Some(replica) = &mut config.replica
            && !owner.shared.ip.is_loopback()
        {
            replica.host.get_or_insert_with(|| owner.shared.ip.to_string());
        }
        #[cfg(feature = "testing")]
        if let crate::driver::runtime::Spawner::Simulated(host) = &owner.shared.tasks
            && let Some(replica) = &mut config.replica
            && let Medium::Directory(path) = &replica.medium
        {
            replica.medium = Medium::Simulated(host.disk(path));
        }
        if let Some(replica) = &mut config.replica
            && let Medium::Directory(path) = &mut replica.medium
        {
            // The directory is opened again after a failure and at a takeover, when the process may
            // have another working directory.
            *path = std::path::absolute(&*path).map_err(|error| ConnectError::Store {
                cluster: owner.shared.cluster.clone(),
                reason: format!("cannot use the data directory {path:?}: {error}"),
            })?;
            for file in LOCKED_FILES {
                crate::process::unshare_file(&path.join(file));
            }
        }
        StoreService::start(&owner.shared, config, self.requires_quorum, seed)
            .map_err(|error| ConnectError::system("start the store's thread", &error))
    }

    fn startup(&self, shared: &Shared) -> Option<Wait> {
        let store = shared.services.get::<StoreService>()?;
        Some(Box::pin(async move { store.opened().await }))
    }

    fn readiness(&self, shared: &Shared) -> Option<Wait> {
        let store = shared.services.get::<StoreService>()?;
        let is_tool = shared.local.is_administrative() && !self.has_voters;
        Some(Box::pin(async move {
            store.joined(is_tool).await;
            Ok(())
        }))
    }
}

/// Settings of the store behind locks, elections, counters and maps. The
/// [guide](https://github.com/rgroups/rgroups/blob/main/docs/guide/coordination.md) explains them.
/// An invalid one fails the join with [`ConnectError::Store`].
impl ChannelBuilder {
    fn with_store(self, change: impl FnOnce(&mut StoreSettings)) -> Self {
        self.extend(change)
    }

    fn with_replica(self, change: impl FnOnce(&mut ReplicaConfig)) -> Self {
        self.with_store(|store| change(store.config.replica.get_or_insert_default()))
    }

    /// Makes this member a *replica* of a store with `count` voters, from 1 to 15. Default: the member
    /// does not use the store.
    ///
    /// Give all replicas the same setting, and run any number of them. An operation succeeds once a
    /// majority of the voters has it. The other replicas work as clients, and take the seat of a voter
    /// that leaves or fails. `voters(1)` founds a store alone, and is meant for development.
    ///
    /// The count applies when the store is founded, recovered or restored.
    /// [`Channel::set_voters`](crate::Channel::set_voters) changes it later.
    pub fn voters(self, count: u32) -> Self {
        self.with_replica(|replica| replica.voters = count).with_store(|s| s.has_voters = true)
    }

    /// Lets this member use the store without ever holding a copy. A [replica](Self::voters) is a
    /// client too.
    pub fn store_client(self) -> Self {
        self.with_store(|_| {})
    }

    /// Keeps this replica's copy in `path`, which is created if necessary. Default: in memory only.
    ///
    /// A write is then acknowledged once a majority of the voters has synced it, and the store survives
    /// the restart of all members. Each replica needs its own directory, which must never be copied.
    /// The worker processes of one host use [`Self::shared_data_dir`] instead. A relative path is resolved
    /// once, by the join.
    pub fn data_dir(self, path: impl Into<PathBuf>) -> Self {
        self.with_replica(|replica| {
            replica.medium = Medium::Directory(path.into());
            replica.is_shared = false;
        })
    }

    /// Like [`Self::data_dir`], for a directory that several members of one host share, such as the
    /// worker processes of a web server.
    ///
    /// The directory is one replica, so [`Self::voters`] counts directories and not members. The member
    /// that holds the directory's file lock runs the replica, and the others are
    /// [clients](crate::StoreRole::Client). When that member leaves or its process ends, another one
    /// gets the lock within a fifth of the [election timeout](Self::election_timeout). It then loads the
    /// directory like a restarted replica, and operations that need this voter wait for that.
    ///
    /// The directory must be on a local file system. A join fails if its member gets the lock and cannot
    /// use the directory. A member that finds this out at a takeover logs RG0929, and continues as a
    /// [failed](crate::StoreRole::Failed) replica.
    pub fn shared_data_dir(self, path: impl Into<PathBuf>) -> Self {
        self.data_dir(path).with_replica(|replica| replica.is_shared = true)
    }

    /// Pins this member to the store `id` and its successors. Default: the id in the environment
    /// variable `RGROUPS_STORE_ID`. If that is unset or empty, the member uses the store that it finds.
    /// In-process and simulated members ignore the variable.
    ///
    /// A pinned replica never founds a store, so a deployment that starts without its data directories
    /// stays unavailable instead of serving an empty store. Its join fails if its directory holds a
    /// copy of another store. In a [conflict](crate::StoreStatus::conflict), the pin selects the store
    /// that a client uses. Take `id` from [`StoreStatus::id`](crate::StoreStatus::id), or parse the
    /// one that `rgroups store status` prints. Implies [`Self::store_client`].
    pub fn store_id(self, id: StoreId) -> Self {
        self.with_store(|store| store.config.pin = Some(id))
    }

    /// Sets how many empty replicas must agree to found the store. Default: the number of voters.
    ///
    /// Twice as many, if they start in two partitions, can found two stores.
    pub fn founders(self, count: u32) -> Self {
        self.with_replica(|replica| replica.founders = Founders::Count(count))
    }

    /// Lets only the replicas with these [names](Self::name), all together, found the store. That rules
    /// out a second store while one of them keeps its data directory.
    pub fn named_founders(self, names: impl IntoIterator<Item: Into<String>>) -> Self {
        let names = names.into_iter().map(Into::into).collect();
        self.with_replica(|replica| replica.founders = Founders::Named(names))
    }

    /// Declares this replica's failure domain. The voters are spread over as many zones as possible,
    /// and then over [hosts](Self::host_id). Default: none.
    pub fn zone(self, zone: impl Into<String>) -> Self {
        self.with_replica(|replica| replica.zone = Some(zone.into()))
    }

    /// Names the machine on which this replica runs, in 1 to 255 bytes. The voters are spread over as
    /// many machines as their [zones](Self::zone) allow. Default: the member's IP address, unless that
    /// is a loopback address.
    ///
    /// Set it where the replicas on one machine have different addresses, as containers do. In
    /// Kubernetes, pass the name of the node.
    pub fn host_id(self, id: impl Into<String>) -> Self {
        self.with_replica(|replica| replica.host = Some(id.into()))
    }

    /// Limits the size of the store, in bytes. Each map entry and counter counts with its key, its value
    /// and 200 bytes. Maps, expiries, locks and sessions count with an estimate of their memory too. Locks
    /// may always use a tenth of the quota. The leader's setting applies. Default: 1 GB.
    pub fn store_quota(self, bytes: u64) -> Self {
        self.with_replica(|replica| replica.quota = bytes)
    }

    /// [Recovers](crate::Channel::recover_store) the store automatically once it has had no majority
    /// for `timeout`. Default: never.
    ///
    /// **This is unsafe in a network partition**: the minority starts a second store, which replaces
    /// that of the majority when they meet.
    pub fn recover_after(self, timeout: Duration) -> Self {
        self.with_replica(|replica| replica.recover_after = Some(timeout))
    }

    /// Sets how long this member keeps its locks and leaderships without reaching the store. It is also
    /// the least delay before they are granted again after this member has failed. At least 100 ms.
    /// Default: 5 s.
    ///
    /// The shorter of this member's and the leader's setting applies. Implies [`Self::store_client`].
    pub fn lease(self, lease: Duration) -> Self {
        self.with_store(|store| store.config.lease = lease)
    }

    /// Sets the time scale of the store's failure detection. A silent leader is replaced after three to
    /// four times this. At least 100 ms. The store adds the measured round trip to its timeouts, and
    /// in elections also the sync time. Default: 500 ms.
    ///
    /// A disk has stalled if a sync takes ten times this.
    ///
    /// Use the same value on all members. Implies [`Self::store_client`].
    pub fn election_timeout(self, timeout: Duration) -> Self {
        self.with_store(|store| store.config.election_timeout = timeout)
    }

    /// Makes sends, publishes and RPCs fail with [`SendError::NoQuorum`](crate::SendError::NoQuorum)
    /// while the store is not [available](crate::Availability) to this member. Default: a minority
    /// continues to send.
    ///
    /// A member notices a partition after about two election timeouts, or six with
    /// [shared directories](Self::shared_data_dir), so this is no substitute for a lock. Implies
    /// [`Self::store_client`].
    pub fn require_quorum(self) -> Self {
        self.with_store(|store| store.requires_quorum = true)
    }
}

#[cfg(test)]
mod tests {
    use super::parse_pin;

    #[test]
    fn pin_variable_is_an_id_or_empty() {
        let id = "6640f1c2a9b3e-5f0c21d7";
        let pin = parse_pin(Some(format!("{id}\n").into())).unwrap();
        assert_eq!(pin.unwrap().to_string(), id);
        assert_eq!(parse_pin(None), Ok(None));
        assert_eq!(parse_pin(Some("".into())), Ok(None));
        let error = parse_pin(Some("shop".into())).unwrap_err();
        assert!(error.starts_with("RGROUPS_STORE_ID is \"shop\": expected a store id"), "{error}");
    }
}
