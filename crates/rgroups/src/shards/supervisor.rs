//! The task that lists a member as a host, assigns it its shards, and hands them over at its shutdown.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rgroups::{Availability, Channel, Diagnose, DrainGuard, NotReady};

use super::directory::Directory;
use super::hosted::HostedShards;
use super::members::Members;
use super::owner::Owner;
use super::placement::Hosts;
use super::report::{self, HostState};
use super::settings::Settings;
use super::slot::{Assignment, Phase};
use super::wait::{until, within};
use super::{ShardError, final_save};

/// How often the leases of the shards are checked, and the member's report is updated.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The pause before the member tries again to become a host.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often a host checks whether the group has excluded it.
const EXCLUSION_INTERVAL: Duration = Duration::from_secs(1);
/// The most time for which the idle shards of a suspended directory wait for the handlers of others. The voter
/// that has suspended it is shutting down, and waits for the saves. Handlers that run for as long again are
/// cancelled.
const SUSPENSION_GRACE: Duration = Duration::from_secs(3);

pub(super) fn start<S: Send + Sync + 'static>(
    channel: Channel,
    settings: Arc<Settings<S>>,
    members: Members<S>,
) {
    let hosted = Arc::new(HostedShards::new(channel.clone(), settings));
    let registration = members.register(&hosted);
    let (drain_guard, shutdown_guard) = (channel.delay_drain(), channel.delay_shutdown());
    channel.spawn(async move {
        let _registration = registration;
        until(hosted.check_periodically(), hosted.host_until_shutdown(drain_guard)).await;
        let (unsaved, name) = (hosted.unsaved.load(Ordering::Relaxed), hosted.settings.layout.name);
        let cancelled = hosted.cancelled.load(Ordering::Relaxed);
        if unsaved > 0 {
            shutdown_guard.fail(format!("{unsaved} shards of {name:?} were not saved"));
        } else if cancelled > 0 {
            shutdown_guard.fail(format!(
                "{cancelled} handlers of {name:?} were cancelled so that their shards could be saved"
            ));
        }
    });
}

impl<S: Send + Sync + 'static> HostedShards<S> {
    async fn host_until_shutdown(self: &Arc<Self>, drain_guard: DrainGuard) {
        // Ending the hosting removes the member from the directory, so successors claim its shards.
        let until_drain = until(self.host(), drain_guard.shutdown_requested()).await;
        self.unsaved.store(0, Ordering::Relaxed);
        self.cancelled.store(0, Ordering::Relaxed);
        self.give_up_all(Assignment::Offered);
        let released = async {
            for slot in &self.slots {
                slot.wait_until(|slot| matches!(slot.phase, Phase::Idle)).await;
            }
        };
        until(self.escalate(until_drain.unwrap_or_default()), released).await;
        drop(drain_guard);
        // If the store fails first, the hosts that could not save log that themselves.
        let final_save = final_save::before_leaving(&self.channel, self.settings.layout);
        within(&self.channel, self.settings.transfer_timeout, final_save).await;
    }

    /// Makes the handovers of a shutdown wait for less as its time runs out, because saving the shards is more
    /// important than serving them. Never returns.
    async fn escalate(&self, until_drain: Duration) {
        let began = self.channel.uptime();
        let orderly = async {
            within(&self.channel, until_drain / 2, self.store_unavailable()).await;
            self.give_up_all(Assignment::Claimed);
            self.channel.draining().await;
        };
        if until(self.no_successor(), orderly).await.is_none() {
            let remaining = (until_drain / 2).saturating_sub(self.channel.uptime() - began);
            within(&self.channel, remaining, self.wait_until_all_are_idle()).await;
        }
        self.give_up_all(Assignment::Revoked);
        if !until_drain.is_zero() {
            // The member now refuses the calls for which its handlers may be waiting. They get half of the
            // time that is left, and the saves get the rest.
            self.channel.draining().await;
            self.channel.sleep(until_drain / 4).await;
            self.give_up_all(Assignment::Overdue);
        }
        pending().await
    }

    /// Waits until the store is unavailable, in which case no successor can claim a shard.
    async fn store_unavailable(&self) {
        while self.channel.store_status().is_some_and(|s| s.availability == Availability::Available)
        {
            self.channel.sleep(CHECK_INTERVAL).await;
        }
    }

    /// Waits until the directory has no other host, or cannot be read.
    async fn no_successor(&self) {
        let directory = Directory::new(&self.channel, self.settings.layout);
        let Ok(mut replica) = directory.replica().await else { return };
        while let Ok(Some(hosts)) = replica.hosts()
            && hosts.has_other_than(self.channel.address())
        {
            if !replica.changed().await {
                return;
            }
        }
    }

    /// Advances the assignment of each shard to at least `stage`.
    fn give_up_all(&self, stage: Assignment) {
        for slot in &self.slots {
            slot.modify(|slot| slot.assignment = slot.assignment.max(stage));
        }
    }

    async fn host(self: &Arc<Self>) {
        let directory = Directory::new(&self.channel, self.settings.layout);
        loop {
            let result = self.follow(&directory).await;
            self.give_up_all(Assignment::Revoked);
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

    /// Lists this member in the directory, and follows its hosts for as long as it has this member's count
    /// and the member is not [excluded](Self::is_excluded).
    async fn follow(self: &Arc<Self>, directory: &Directory) -> Result<(), ShardError> {
        directory.record_count().await?;
        let mut replica = directory.replica().await?;
        while let Some(hosts) = replica.hosts()?
            && self.is_excluded(&hosts).await
        {
            self.channel.sleep(EXCLUSION_INTERVAL).await;
        }
        let _entry = directory.enlist().await?;
        while let Some(hosts) = replica.hosts()? {
            if hosts.is_empty() && self.slots.iter().any(|slot| slot.lock().serving().is_some()) {
                self.give_up_all(Assignment::Offered);
                within(&self.channel, SUSPENSION_GRACE, self.wait_until_all_are_idle()).await;
            }
            self.assign(&hosts);
            if hosts.is_empty() {
                self.cancel_handlers_after(SUSPENSION_GRACE).await;
            }
            match until(self.wait_until_excluded(&hosts), replica.changed()).await {
                Some(true) => {}
                Some(false) => break,
                None => {
                    let text = "this member gives up its shards until it is back in the group";
                    self.log_warning("RG0221", text);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns whether the group has excluded this member, and other `hosts` can take its shards. Callers do not
    /// reach such a member, although it may still reach the store and keep its locks.
    async fn is_excluded(&self, hosts: &Hosts) -> bool {
        let view = self.channel.view();
        // A health check is too expensive to be repeated all the time.
        if hosts.addresses().all(|host| view.contains(host)) {
            return false;
        }
        let health = self.channel.monitor().health().await;
        health.not_ready().iter().any(|reason| match reason {
            NotReady::LinkFailed | NotReady::Rejoining => true,
            NotReady::ReaderStuck => view.members().len() == 1,
            _ => false,
        })
    }

    async fn wait_until_excluded(&self, hosts: &Hosts) {
        while !self.is_excluded(hosts).await {
            self.channel.sleep(EXCLUSION_INTERVAL).await;
        }
    }

    /// Lets the revoked shards be saved after `grace`, even if their load never ends.
    async fn cancel_handlers_after(&self, grace: Duration) {
        let stopped = async {
            for slot in &self.slots {
                slot.wait_until(|slot| slot.running.is_empty() && slot.serving().is_none()).await;
            }
        };
        if within(&self.channel, grace, stopped).await.is_none() {
            self.give_up_all(Assignment::Overdue);
        }
    }

    /// Starts the tasks of the shards that belong to this member, and offers all others to their assignees.
    fn assign(self: &Arc<Self>, hosts: &Hosts) {
        let local = self.channel.address();
        for (index, slot) in (0..).zip(&self.slots) {
            let assignee = hosts.assignee(index);
            let needs_task = slot.modify(|slot| {
                slot.assignment = match assignee {
                    Some(host) if host == local => Assignment::Assigned,
                    Some(_) => slot.assignment.max(Assignment::Offered),
                    None => slot.assignment.max(Assignment::Revoked),
                };
                if slot.is_assigned() {
                    slot.min_depth = 0;
                }
                let needs_task = slot.is_assigned() && matches!(slot.phase, Phase::Idle);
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

    /// Wakes the tasks whose lease has expired, and reports the state of the shards.
    async fn check_periodically(&self) {
        let mut reported = HostState::default();
        loop {
            let state = self.check_slots();
            if state != reported {
                report::publish_host(&self.channel, self.settings.layout, &state);
                reported = state;
            }
            self.channel.sleep(CHECK_INTERVAL).await;
        }
    }

    fn check_slots(&self) -> HostState {
        let mut is_served = Vec::with_capacity(self.slots.len());
        let (mut obstacle, mut highest_severity) = (None, 0);
        for (index, slot) in (0..).zip(&self.slots) {
            let state = slot.lock();
            let is_lost = state.serving().map(|ownership| ownership.guard.loss().is_some());
            is_served.push(is_lost == Some(false));
            if severity(&state.phase) > highest_severity
                && let Some(reason) = state.obstacle(&self.channel)
            {
                obstacle = Some((index, reason));
                highest_severity = severity(&state.phase);
            }
            drop(state);
            if is_lost == Some(true) {
                slot.modify(|_| ());
            }
        }
        HostState { is_served, obstacle }
    }
}

/// Ranks the phases for the report, which explains only one shard.
fn severity<S>(phase: &Phase<S>) -> u8 {
    match phase {
        Phase::Idle | Phase::Serving(_) | Phase::Resumed(_) => 0,
        // The previous owner probably still serves the shard.
        Phase::Acquiring => 1,
        Phase::Loading | Phase::Releasing(_) => 2,
        Phase::Failed(_) => 3,
    }
}
