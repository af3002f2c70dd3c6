//! The task that lists a member as a host, assigns it its shards, and hands them over at its shutdown.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rgroups::{Channel, Diagnose, LockLoss};
use tokio::sync::Semaphore;

use super::directory::Directory;
use super::host::{Members, Settings};
use super::owner::Owner;
use super::placement::Hosts;
use super::slot::{Phase, Slot};
use super::wait::{Watched, until, within};
use super::{ShardError, final_save, report};

/// How often the leases of the shards are checked, and the member's report is updated.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The pause before the member tries again to become a host.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The least time between two warnings with one code. A fault usually affects many shards.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The shards of one set at one member.
pub(super) struct HostedShards<S> {
    pub(super) channel: Channel,
    pub(super) settings: Arc<Settings<S>>,
    pub(super) slots: Vec<Watched<Slot<S>>>,
    /// The free slots of each method.
    pub(super) methods: Vec<Semaphore>,
    pub(super) loads: Semaphore,
    pub(super) saves: Semaphore,
    /// The shards whose changes were lost. The count restarts with the drain.
    unsaved: AtomicUsize,
    warnings: Watched<BTreeMap<&'static str, Warnings>>,
}

/// The warnings with one code.
#[derive(Default)]
struct Warnings {
    next_at: Duration,
    suppressed: u64,
}

/// Removes a member from [`Members`], also if its task is dropped.
struct Registration<S>(Members<S>, Arc<HostedShards<S>>);

impl<S> Drop for Registration<S> {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1.channel.address());
    }
}

pub(super) fn start<S: Send + Sync + 'static>(
    channel: Channel,
    settings: Arc<Settings<S>>,
    members: Members<S>,
) {
    let semaphore = |permits: usize| Semaphore::new(permits.min(Semaphore::MAX_PERMITS));
    let hosted = Arc::new(HostedShards {
        channel: channel.clone(),
        slots: (0..settings.layout.count).map(|_| Watched::default()).collect(),
        methods: settings.methods.iter().map(|method| semaphore(method.limit)).collect(),
        loads: semaphore(settings.transfer_limit),
        saves: semaphore(settings.transfer_limit),
        unsaved: AtomicUsize::new(0),
        warnings: Watched::default(),
        settings,
    });
    members.lock().insert(channel.address(), Arc::clone(&hosted));
    let registration = Registration(members, Arc::clone(&hosted));
    let shutdown_guard = channel.delay_shutdown();
    channel.spawn(async move {
        let _registration = registration;
        until(hosted.check_periodically(), hosted.host_until_shutdown()).await;
        let (unsaved, name) = (hosted.unsaved.load(Ordering::Relaxed), hosted.settings.layout.name);
        if unsaved > 0 {
            shutdown_guard.fail(format!("{unsaved} shards of {name:?} were not saved"));
        }
    });
}

impl<S: Send + Sync + 'static> HostedShards<S> {
    async fn host_until_shutdown(self: &Arc<Self>) {
        // Ending the hosting removes the member from the directory, so successors queue for the locks.
        until(self.channel.draining(), self.host()).await;
        self.unsaved.store(0, Ordering::Relaxed);
        self.assign(&Hosts::default());
        for slot in &self.slots {
            slot.wait_until(|slot| matches!(slot.phase, Phase::Idle)).await;
        }
        // If the store fails first, the hosts that could not save log that themselves.
        let final_save = final_save::before_leaving(&self.channel, self.settings.layout);
        within(&self.channel, self.settings.transfer_timeout, final_save).await;
    }

    async fn host(self: &Arc<Self>) {
        let directory = Directory::new(&self.channel, self.settings.layout);
        loop {
            let result = self.follow(&directory).await;
            self.assign(&Hosts::default());
            // The store logs why it is unavailable.
            if let Err(error) = result
                && self.channel.is_open()
                && (error.is_permanent() || self.channel.store_status().is_some_and(|s| s.is_ready))
            {
                self.log_warning(error.code(), &format!("this member hosts no shard: {error}"));
            }
            self.channel.sleep(RETRY_DELAY).await;
        }
    }

    /// Lists this member in the directory, and follows its hosts for as long as it has this member's count.
    async fn follow(self: &Arc<Self>, directory: &Directory) -> Result<(), ShardError> {
        directory.record_count().await?;
        let mut replica = directory.replica().await?;
        let _entry = directory.enlist().await?;
        while let Some(hosts) = replica.hosts()? {
            self.assign(&hosts);
            if !replica.changed().await {
                break;
            }
        }
        Ok(())
    }

    /// Starts the tasks of the shards that belong to this member, and lets those of all others end.
    fn assign(self: &Arc<Self>, hosts: &Hosts) {
        for (index, slot) in (0..).zip(&self.slots) {
            let is_assigned = hosts.assignee(index) == Some(self.channel.address());
            if slot.lock().is_assigned == is_assigned {
                continue;
            }
            let needs_task = slot.modify(|slot| {
                slot.is_assigned = is_assigned;
                let needs_task = is_assigned && matches!(slot.phase, Phase::Idle);
                if needs_task {
                    slot.phase = Phase::Acquiring;
                }
                needs_task
            });
            if needs_task {
                self.channel.spawn(Owner { hosted: Arc::clone(self), index }.run());
            }
        }
    }

    /// Wakes the tasks whose lease has expired, and reports the shards that are served.
    async fn check_periodically(&self) {
        let mut reported = Vec::new();
        loop {
            let mut is_served = Vec::with_capacity(self.slots.len());
            for slot in &self.slots {
                let is_lost =
                    slot.lock().serving().map(|ownership| ownership.guard.is_lost().is_some());
                if is_lost == Some(true) {
                    slot.modify(|_| ());
                }
                is_served.push(is_lost == Some(false));
            }
            if is_served != reported {
                report::publish_host(&self.channel, self.settings.layout, &is_served);
                reported = is_served;
            }
            self.channel.sleep(CHECK_INTERVAL).await;
        }
    }
}

impl<S> HostedShards<S> {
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
            &format!("lost it, and its changes since the last save: {loss}"),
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

    fn log_warning(&self, code: &'static str, text: &str) {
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
