//! The state that the tasks and the handlers of one host share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rgroups::{Channel, LockLoss};
use tokio::sync::Semaphore;

use super::holders::Holders;
use super::settings::Settings;
use super::slot::{Assignment, Slot};
use super::wait::Watched;

/// The least time between two warnings with one code. A fault usually affects many shards.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The shards of one set at one member.
pub(super) struct HostedShards<S> {
    pub(super) channel: Channel,
    pub(super) settings: Arc<Settings<S>>,
    pub(super) slots: Vec<Watched<Slot<S>>>,
    pub(super) holders: Holders,
    /// The free slots of each method.
    pub(super) methods: Vec<Semaphore>,
    /// Limits the shards that this member has claimed, and not yet loaded.
    pub(super) incoming: Semaphore,
    /// Limits the claimed shards that this member has stopped, and not yet released.
    pub(super) outgoing: Semaphore,
    /// Limits the calls of `load`, which include those for shards that needed no claim.
    pub(super) loads: Semaphore,
    /// Limits the calls of `save`, which include those for revoked shards.
    pub(super) saves: Semaphore,
    /// The shards whose changes were lost. The count restarts with the shutdown.
    pub(super) unsaved: AtomicUsize,
    /// The handlers that were cancelled at the end of the shutdown.
    pub(super) cancelled: AtomicUsize,
    warnings: Watched<BTreeMap<&'static str, Warnings>>,
}

/// The warnings with one code.
#[derive(Default)]
struct Warnings {
    next_at: Duration,
    suppressed: u64,
}

impl<S> HostedShards<S> {
    pub(super) fn new(channel: Channel, settings: Arc<Settings<S>>) -> Self {
        let semaphore = |permits: usize| Semaphore::new(permits.min(Semaphore::MAX_PERMITS));
        Self {
            slots: (0..settings.layout.count).map(|_| Watched::default()).collect(),
            holders: Holders::new(&channel, settings.layout),
            methods: settings.method_limits.iter().copied().map(semaphore).collect(),
            incoming: semaphore(settings.transfer_limit),
            outgoing: semaphore(settings.transfer_limit),
            loads: semaphore(settings.transfer_limit),
            saves: semaphore(settings.transfer_limit),
            unsaved: AtomicUsize::new(0),
            cancelled: AtomicUsize::new(0),
            warnings: Watched::default(),
            channel,
            settings,
        }
    }

    /// Records that the successor of an offered shard has room for it. `index` comes from the network.
    pub(super) fn accept_claim(&self, index: u32) {
        let Some(slot) = self.slots.get(index as usize) else { return };
        slot.modify(|slot| {
            if slot.assignment == Assignment::Offered {
                slot.assignment = Assignment::Claimed;
            }
        });
    }

    /// Logs a problem with one shard, unless the channel is closed.
    pub(super) fn warn(&self, code: &'static str, index: u32, problem: &str) {
        if self.channel.is_open() {
            let name = self.settings.layout.name;
            self.log_warning(code, &format!("shard {index} of {name:?}: {problem}"));
        }
    }

    pub(super) fn report_lost_lease(&self, index: u32, loss: LockLoss) {
        self.unsaved.fetch_add(1, Ordering::Relaxed);
        self.warn(
            "RG0915",
            index,
            &format!("lost it, and any changes since the last save: {loss}"),
        );
    }

    /// Logs every shard that could not be saved.
    pub(super) fn report_failed_save(&self, index: u32, why: &str) {
        self.unsaved.fetch_add(1, Ordering::Relaxed);
        let (cluster, member) = (self.channel.cluster(), self.channel.name());
        let name = self.settings.layout.name;
        tracing::error!(
            cluster,
            member,
            code = "RG0982",
            "failed to save shard {index} of {name:?}, so its changes are lost: {why}"
        );
    }

    pub(super) fn log_warning(&self, code: &'static str, text: &str) {
        let now = self.channel.uptime();
        let mut all = self.warnings.lock();
        let warnings = all.entry(code).or_default();
        if now < warnings.next_at {
            warnings.suppressed += 1;
            return;
        }
        warnings.next_at = now + WARNING_INTERVAL;
        let suppressed = std::mem::take(&mut warnings.suppressed);
        drop(all);
        let (cluster, member) = (self.channel.cluster(), self.channel.name());
        tracing::warn!(cluster, member, code, suppressed, "{text}");
    }
}
