//! The Prometheus metrics of a [`Monitor`]. Counters and gauges are computed during a scrape, so they
//! add no work per message.

use super::Monitor;
use crate::driver::command_queue::Request;
use crate::driver::shared::Shared;
use crate::types::member_report::{Directions, PeerReport, TopicReport};
use crate::{Availability, Inspection, MemberReport};
use prometheus::proto::MetricFamily;
use prometheus::{CounterVec, GaugeVec, Opts, Registry, Result, TextEncoder};
use rgroups_core::DropReason;
use rgroups_security::stream::TlsContext;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};
use tokio::sync::oneshot;

const VALID: &str = "the metric names and labels are valid and unique";

impl Monitor {
    /// Returns the member's metrics in the Prometheus text format 0.0.4. Requires the cargo feature
    /// `metrics`. The [reference](https://github.com/rgroups/rgroups/blob/main/docs/reference/metrics.md)
    /// lists them. A member that does not respond reports `rgroups_live 0` and omits most others.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It has no side effects.
    pub async fn metrics(&self) -> String {
        TextEncoder::new().encode_to_string(&self.gather().await).expect(VALID)
    }

    /// Like [`Monitor::metrics`], for appending to the families of the application's own
    /// [`prometheus::Registry`].
    pub async fn gather(&self) -> Vec<MetricFamily> {
        let shared = &*self.0;
        // Requests are served in order, so the inspection is complete once the report is.
        let (reply, mut inspection) = oneshot::channel();
        shared.commands.push(Request::Inspect(reply));
        let began = shared.clock.now();
        let report = self.report().await.ok();
        let lag = shared.clock.now().since(began);
        collect(shared, report.zip(inspection.try_recv().ok()), lag).expect(VALID).gather()
    }
}

/// The registry of one scrape.
struct Scrape(Registry);

/// The label values and the value of one series.
type Series<'a, const N: usize> = ([&'a str; N], f64);

impl Scrape {
    fn counters<'a, const N: usize>(
        &self,
        (name, help): (&str, &str),
        labels: [&str; N],
        series: impl IntoIterator<Item = Series<'a, N>>,
    ) -> Result<()> {
        let family = CounterVec::new(Opts::new(name, help), &labels)?;
        series.into_iter().for_each(|(labels, n)| family.with_label_values(&labels).inc_by(n));
        self.0.register(Box::new(family))
    }

    fn gauges<'a, const N: usize>(
        &self,
        (name, help): (&str, &str),
        labels: [&str; N],
        series: impl IntoIterator<Item = Series<'a, N>>,
    ) -> Result<()> {
        let family = GaugeVec::new(Opts::new(name, help), &labels)?;
        series.into_iter().for_each(|(labels, n)| family.with_label_values(&labels).set(n));
        self.0.register(Box::new(family))
    }

    fn counter(&self, name: &str, help: &str, value: f64) -> Result<()> {
        self.counters((name, help), [], [([], value)])
    }

    fn gauge(&self, name: &str, help: &str, value: impl Into<f64>) -> Result<()> {
        self.gauges((name, help), [], [([], value.into())])
    }
}

fn collect(
    shared: &Shared,
    state: Option<(MemberReport, Inspection)>,
    lag: Duration,
) -> Result<Registry> {
    let group = [("group".to_owned(), shared.cluster.clone())];
    let scrape = Scrape(Registry::new_custom(Some("rgroups".to_owned()), Some(group.into()))?);
    let identity = [([env!("CARGO_PKG_VERSION"), &*shared.name], 1.0)];
    scrape.gauges(("build_info", "Always 1."), ["version", "member"], identity)?;
    let is_live = state.as_ref().is_some_and(|(report, _)| report.is_live());
    scrape.gauge("live", "0 if the member should be restarted.", is_live)?;
    let is_ready = state.as_ref().is_some_and(|(report, _)| report.not_ready.is_empty());
    scrape.gauge("ready", "1 if the member is ready for work.", is_ready)?;
    // `rgroups node` exports 0 until it has a monitor.
    scrape.gauge("joined", "1 if the first join has completed.", true)?;
    shared.timings.register(&scrape.0)?;
    if let Some((report, inspection)) = state {
        let help = "Time that the event loop took to respond to this scrape.";
        scrape.gauge("driver_lag_seconds", help, lag.as_secs_f64())?;
        membership(&scrape, shared, &report)?;
        #[cfg(feature = "store")]
        store_health(&scrape, shared)?;
        traffic(&scrape, &report, &inspection)?;
        topics(&scrape, &report)?;
        peers(&scrape, shared, &report)?;
        certificate(&scrape, shared)?;
    }
    Ok(scrape.0)
}

#[cfg(feature = "store")]
fn store_health(scrape: &Scrape, shared: &Shared) -> Result<()> {
    use crate::services::coordination::{StoreRole, StoreService, Voter};

    let Some(service) = shared.services.get::<StoreService>() else { return Ok(()) };
    let status = service.status();
    let id = status.id.map(|id| id.to_string());
    let series = id.iter().map(|id| ([id.as_str()], 1.0));
    scrape.gauges(("store_info", "Always 1."), ["id"], series)?;
    let help = "Duration of this member's last sync, or of a longer one in progress.";
    scrape.gauge("store_sync_seconds", help, service.sync_time().as_secs_f64())?;
    let has_failed = status.role == StoreRole::Failed;
    scrape.gauge("store_storage_failed", "1 if this replica's storage has failed.", has_failed)?;
    let help = "1 if this replica's disk has stalled.";
    scrape.gauge("store_storage_stalled", help, status.is_storage_stalled)?;
    let help = "0 if the failure of one host or zone would leave no majority of the voters.";
    scrape.gauge("store_voters_spread", help, status.placement_warning().is_none())?;

    let mut named = BTreeMap::new();
    for (index, voter) in status.voters.iter().enumerate() {
        // A voter and its replacement can have the same name.
        let name = crate::codec::printable(&voter.name);
        let label = if named.contains_key(&name) { format!("{name} {index}") } else { name };
        named.insert(label, voter);
    }
    let family = |description, value: fn(&Voter) -> Option<f64>| {
        let series = named.iter().filter_map(|(name, v)| Some(([name.as_str()], value(v)?)));
        scrape.gauges(description, ["voter"], series)
    };
    let help = "Committed log entries that the voter lacks.";
    family(("store_voter_lag_entries", help), |voter| Some(voter.lag? as f64))?;
    let help = "Duration of the voter's last sync, or of a longer one in progress.";
    family(("store_voter_sync_seconds", help), |voter| Some(voter.sync_time?.as_secs_f64()))
}

fn certificate(scrape: &Scrape, shared: &Shared) -> Result<()> {
    let Some(validity) = shared.services.get::<TlsContext>().and_then(|tls| tls.validity()) else {
        return Ok(());
    };
    let expiry = validity.not_after.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let help = "Unix time at which this member's certificate chain expires.";
    scrape.gauge("certificate_expiry_timestamp_seconds", help, expiry.as_secs_f64())?;
    let is_overdue = validity.is_renewal_overdue(SystemTime::now());
    scrape.gauge("certificate_renewal_overdue", "1 if the expiry is near or past.", is_overdue)
}

fn membership(scrape: &Scrape, shared: &Shared, report: &MemberReport) -> Result<()> {
    let (view, stats) = (shared.installed_view(), shared.stats());
    let id = view.id();
    scrape.gauge("view_id", "Number of the installed view.", id.id as f64)?;
    // The two sides of a partition can reach the same view number, but not with the same creator.
    let fingerprint = ((id.creator.0.msb >> 32) as u32).wrapping_add(id.id as u32);
    let help = "Equal at members that have installed the same view.";
    scrape.gauge("view_fingerprint", help, fingerprint)?;
    let help = "Equal at members that have the same coordinator.";
    scrape.gauge("coordinator_fingerprint", help, (view.coordinator().0.msb >> 32) as u32)?;
    scrape.gauge("view_members", "Members in the view.", view.members().len() as f64)?;
    let is_coordinator = view.coordinator() == shared.local;
    scrape.gauge("is_coordinator", "1 if this member is the coordinator.", is_coordinator)?;
    scrape.counter("views_total", "Views installed.", stats.views as f64)?;
    scrape.counter("merges_total", "Merge views installed.", stats.merges as f64)?;
    scrape.counter("suspects_total", "Verified suspicions.", report.suspicions as f64)?;
    let Some(store) = report.store else { return Ok(()) };
    let is_available = store.availability == Availability::Available;
    scrape.gauge("store_available", "1 if this member can use the store.", is_available)?;
    scrape.gauge(
        "store_conflict",
        "1 if this member knows of several stores.",
        store.has_conflict,
    )?;
    scrape.gauge("store_voters", "Voters of the store.", store.voters)?;
    scrape.gauge("store_reachable_voters", "Voters that can sync.", store.reachable_voters)?;
    scrape.gauge("store_target_voters", "Voters that the store keeps.", store.target_voters)?;
    scrape.gauge("store_is_voter", "1 if this member is a voter.", store.is_voter)?;
    scrape.gauge("store_is_leader", "1 if this member leads the store.", store.is_leader)?;
    scrape.gauge("store_bytes", "Size that counts against the quota.", store.bytes as f64)?;
    scrape.gauge("store_quota_bytes", "Maximum size of the store.", store.quota as f64)?;
    scrape.gauge("store_term", "Raft term.", store.term as f64)?;
    scrape.gauge("store_log_index", "Last entry of the leader's log.", store.log_index as f64)?;
    let help = "Last entry at which this replica's state equalled the majority's.";
    scrape.gauge("store_verified_index", help, store.verified_index as f64)?;
    scrape.gauge(
        "store_corrupt_replicas",
        "Replicas with a damaged copy.",
        store.corrupt_replicas,
    )?;
    let help = "Replicas whose states differ without a majority.";
    scrape.gauge("store_disputed_replicas", help, store.disputed_replicas)?;
    let pending = store.pending_requests as f64;
    scrape.gauge("store_pending_requests", "Operations without a result.", pending)?;
    scrape.gauge("store_locks_held", "Locks that this member holds.", store.locks_held as f64)?;
    scrape.counter("store_locks_lost_total", "Locks lost while held.", store.locks_lost as f64)?;
    let help = "Times that acknowledged updates may have been lost.";
    scrape.counter("state_losses_total", help, store.state_losses as f64)
}

fn traffic(scrape: &Scrape, report: &MemberReport, inspection: &Inspection) -> Result<()> {
    let by_dir = |d: Directions| [(["sent"], d.sent as f64), (["received"], d.received as f64)];
    let kinds = [("multicast", report.multicasts), ("unicast", report.unicasts)];
    let messages = kinds.into_iter().flat_map(|(kind, d)| by_dir(d).map(|([d], n)| ([d, kind], n)));
    scrape.counters(("messages_total", "Reliable messages."), ["dir", "kind"], messages)?;
    scrape.counters(("bytes_total", "Bytes on the sockets."), ["dir"], by_dir(report.bytes))?;
    let requests = ("retransmit_requests_total", "Retransmission requests.");
    scrape.counters(requests, ["dir"], by_dir(report.retransmit_requests))?;
    let retransmissions = report.retransmissions as f64;
    scrape.counter("retransmissions_total", "Messages retransmitted.", retransmissions)?;
    let help = "Time during which at least one send was waiting.";
    scrape.counter("blocked_seconds_total", help, report.blocked.as_secs_f64())?;
    let help = "Delivered payload that the application has not consumed.";
    scrape.gauge("unread_bytes", help, report.unread_bytes as f64)?;
    let by_reason = |source: &'static str| {
        let counters = inspection.counters.iter().filter(move |(layer, ..)| layer == source);
        counters.map(|(_, reason, n)| ([reason.as_str()], *n as f64))
    };
    // A member's own multicasts return from the network in normal operation.
    let dropped =
        by_reason("DROPPED").filter(|([why], _)| *why != DropReason::OwnMulticast.as_str());
    scrape.counters(("dropped_total", "Discarded network input."), ["reason"], dropped)?;
    let rejected = ("rejected_total", "Input that security or the limits on non-members refused.");
    scrape.counters(rejected, ["reason"], by_reason("REJECTED"))
}

fn topics(scrape: &Scrape, report: &MemberReport) -> Result<()> {
    scrape.gauge("topics", "Topics with a subscription.", report.topic_count as f64)?;
    let omitted = report.backlogged_topics.saturating_sub(report.topics.len() as u64);
    let help = "Topics that have unread messages, but no series.";
    scrape.gauge("topics_omitted", help, omitted as f64)?;
    let family = |description, value: fn(&TopicReport) -> f64| {
        let series = report.topics.iter().map(|(name, topic)| ([name.as_str()], value(topic)));
        scrape.gauges(description, ["topic"], series)
    };
    let help = "Bytes that the topic's slowest subscription has not consumed.";
    family(("topic_unread_bytes", help), |topic| topic.unread_bytes as f64)?;
    let help = "Age of the topic's oldest unread message.";
    family(("topic_oldest_unread_seconds", help), |topic| topic.oldest_unread.as_secs_f64())
}

fn peers(scrape: &Scrape, shared: &Shared, report: &MemberReport) -> Result<()> {
    let mut named = BTreeMap::new();
    for peer in &report.peers {
        let name = shared.label(peer.peer);
        // Names need not be unique, but label values must be.
        let label = if named.contains_key(&name) { format!("{name} {}", peer.peer) } else { name };
        named.insert(label, peer);
    }
    let family = |description, value: fn(&PeerReport) -> Option<u64>| {
        let series = named.iter().filter_map(|(name, p)| Some(([name.as_str()], value(p)? as f64)));
        scrape.gauges(description, ["peer"], series)
    };
    family(("blocked_by", "1 if the peer exerts backpressure."), |p| Some(p.is_blocking.into()))?;
    family(("credits_bytes", "Unused multicast credit from the peer."), |p| p.credit)?;
    let help = "Messages of the peer that are missing or wait behind a missing one.";
    family(("undelivered_messages", help), |p| Some(p.undelivered))
}
