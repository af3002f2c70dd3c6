//! Builds a member's [`MemberReport`], and tracks the membership events that it needs.

use crate::driver::diagnostics::history::History;
use crate::driver::diagnostics::report::inspect;
use crate::driver::shared::Shared;
use crate::log::log;
use crate::types::member_report::{
    Directions, MemberReport, NotReady, PeerReport, TopicReport, topic_hash,
};
use crate::{Address, Credit, Inspection, Removal, View, ViewChange};
use rgroups_core::node::Node;
use rgroups_core::protocols::gms::Departing;
use rgroups_core::{Evidence, Suspicion, Time, VecMap};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const MAX_PEERS: usize = 256;
const MAX_TOPICS: usize = 32;
/// The hashes take 5 bytes each.
const MAX_TOPIC_HASHES: usize = 2048;
/// A peer blocks multicasts once its credit is below the maximum divided by this.
const LOW_CREDIT_DIVISOR: u64 = 16;
/// The number of members, from the oldest, that send their whole history to observers.
const FULL_HISTORY_MEMBERS: usize = 2;
/// How long a member that has stayed out waits for a merge before it is ready alone, as after a
/// partition. It covers a round of MERGE3 with the presets.
const MERGE_WAIT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(in crate::driver) struct Reporter {
    pub(in crate::driver) history: History,
    suspicions: u64,
    /// Whether the member was excluded and has not installed a view since.
    pub(in crate::driver) is_rejoining: bool,
    /// When the member stopped staying out of its group, unless it has met another member since.
    pub(in crate::driver) returning_since: Option<Time>,
}

impl Reporter {
    pub(in crate::driver) fn install(&mut self, shared: &Shared, now: Time, view: &View) {
        self.is_rejoining = false;
        if view.members().len() > 1 {
            self.returning_since = None;
        }
        self.history.install(now, shared.clock.wall_clock() / 1_000, shared.local, view);
    }

    pub(in crate::driver) fn suspected(&mut self, now: Time, suspicion: &Suspicion) {
        self.suspicions += 1;
        self.record_evidence(now, suspicion);
    }

    /// Records a suspicion that may not have been verified yet.
    pub(in crate::driver) fn record_evidence(&mut self, now: Time, suspicion: &Suspicion) {
        let by = Address(suspicion.by);
        let evidence =
            (suspicion.why != Evidence::ReportedByPeer).then(|| suspicion.why.to_string());
        self.history.announce(now, Address(suspicion.member), Removal::Suspected { by, evidence });
    }

    /// Records the announced removal of another member.
    pub(in crate::driver) fn departing(
        &mut self,
        shared: &Shared,
        now: Time,
        departing: &Departing,
    ) {
        let (member, by) = (Address(departing.member), Address(departing.by));
        let why = match departing.eviction_reason.clone() {
            Some(reason) => Removal::Evicted { by, reason },
            None if departing.has_abandoned_messages => Removal::LeftIncomplete,
            None if by == member => Removal::Left,
            None => Removal::Excluded { by },
        };
        if self.history.announce(now, member, why)
            && let Some(reason) = &departing.eviction_reason
        {
            log!(warn, shared, code = "RG0317";
                "{} evicts {}: {}", shared.label(by), shared.label(member), reason.escape_debug()
            );
        }
    }

    pub(in crate::driver) fn report(
        &self,
        node: &Node,
        shared: &Shared,
        now: Time,
        is_fetching_state: bool,
    ) -> MemberReport {
        let (inspection, stats) = (inspect(node, shared, now), shared.stats());
        let sum = |layers: &str, name: &str| {
            let all = inspection.counters.iter();
            all.filter(|c| c.0.starts_with(layers) && c.1 == name).map(|c| c.2).sum::<u64>()
        };
        let both = |layers, name: &str| Directions {
            sent: sum(layers, &format!("{name}_sent")),
            received: sum(layers, &format!("{name}_received")),
        };
        let group = node.stack().group();
        let awaits_merge = group.members().len() == 1
            && self.returning_since.is_some_and(|since| now.since(since) < MERGE_WAIT);
        let conditions = [
            (shared.work.is_draining() || !shared.commands.is_open(), NotReady::ShuttingDown),
            (self.is_rejoining || group.is_joining_suspended || awaits_merge, NotReady::Rejoining),
            (group.has_failed_link, NotReady::LinkFailed),
            (is_fetching_state, NotReady::AwaitingState),
        ];
        let accounts = inspection.multicast_credits.iter().chain(&inspection.unicast_credits);
        let unconsumed: u64 = accounts.map(|account| account.unconsumed).sum();
        let history: Vec<ViewChange> = self.history.changes().cloned().collect();
        let name = |member| Some((member, shared.name_of(member)?.to_string()));
        let backlogs = shared.routes.topic_backlogs(now);
        let mut report = MemberReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime: now.since(Time::ZERO),
            not_ready: conditions.into_iter().filter_map(|(is, why)| is.then_some(why)).collect(),
            store: None,
            missing_voters: Vec::new(),
            multicasts: both("NAKACK", "num_messages"),
            unicasts: both("UNICAST", "num_msgs"),
            bytes: Directions { sent: stats.bytes_sent, received: stats.bytes_received },
            retransmit_requests: both("", "xmit_reqs"),
            retransmissions: sum("NAKACK", "retransmissions") + sum("UNICAST", "num_xmits"),
            suspicions: self.suspicions,
            blocked: stats.blocked_on_credits,
            unread_bytes: unconsumed.max(sum("CHANNEL", "unconsumed_bytes")),
            backlogged_topics: backlogs.len() as u64,
            topics: worst_topics(shared, backlogs),
            topic_count: shared.routes.topic_count(),
            topic_hashes: Vec::new(),
            annotations: BTreeMap::new(),
            max_credit: inspection.multicast_credits.iter().map(|account| account.max).max(),
            peers: peers(node, &inspection),
            names: mentioned(&history).into_iter().filter_map(name).collect(),
            history,
            protocols: inspection.protocols,
        };
        shared.services.all().iter().for_each(|service| service.report(shared, &mut report));
        report
    }
}

/// Returns the worst of `backlogs`, followed by idle topics while there is room.
fn worst_topics(
    shared: &Shared,
    backlogs: BTreeMap<String, TopicReport>,
) -> BTreeMap<String, TopicReport> {
    let mut worst = Vec::from_iter(backlogs);
    worst.sort_by_key(|(_, topic)| Reverse(topic.severity()));
    let mut topics: BTreeMap<_, _> = worst.into_iter().take(MAX_TOPICS).collect();
    for name in shared.routes.topic_names(MAX_TOPICS) {
        if topics.len() < MAX_TOPICS {
            topics.entry(name).or_default();
        }
    }
    topics
}

/// Lets an observer find this member's subscriptions to the topics that only other members list.
pub(in crate::driver) fn add_topic_hashes(shared: &Shared, report: &mut MemberReport) {
    if report.topic_count > report.topics.len() as u64 {
        let names = shared.routes.topic_names(MAX_TOPIC_HASHES);
        report.topic_hashes = names.iter().map(|name| topic_hash(name)).collect();
    }
}

/// Shortens a report for an observer, which gets the history from the oldest members. The others
/// add only the reasons that they know.
pub(in crate::driver) fn omit_redundant_history(
    node: &Node,
    shared: &Shared,
    report: &mut MemberReport,
) {
    if node.stack().group().rank(shared.local.0).is_some_and(|rank| rank >= FULL_HISTORY_MEMBERS) {
        report.history.retain(|c| c.removed.iter().any(|(_, why)| *why != Removal::Unknown));
        let needed = mentioned(&report.history);
        report.names.retain(|member, _| needed.contains(member));
    }
}

fn mentioned(history: &[ViewChange]) -> BTreeSet<Address> {
    let mut members = BTreeSet::new();
    for change in history {
        members.insert(change.view.creator);
        members.extend(&change.joined);
        members.extend(change.removed.iter().flat_map(|(m, why)| why.by().into_iter().chain([*m])));
    }
    members
}

fn peers(node: &Node, inspection: &Inspection) -> Vec<PeerReport> {
    let Inspection { multicast_credits, unicast_credits, windows, .. } = inspection;
    let mut blocking: BTreeSet<Address> = inspection.blocked_on.iter().copied().collect();
    let is_low = |account: &&Credit| account.balance < account.max / LOW_CREDIT_DIVISOR;
    let overdrawn = multicast_credits.iter().chain(unicast_credits).filter(|a| a.shown < 0);
    blocking.extend(overdrawn.chain(multicast_credits.iter().filter(is_low)).map(|a| a.peer));
    // Stacks with NAKACK4 and UNICAST4 have windows instead of credit.
    let unicast = windows.iter().filter(|w| w.kind == "unicast send").map(|w| Some(w.peer.0));
    let capacities = unicast.chain([None]).filter_map(|dest| node.send_capacity(dest));
    blocking.extend(capacities.filter(|c| !c.immediate).flat_map(|c| c.limited_by).map(Address));

    let credits: VecMap<_, _> = multicast_credits.iter().map(|a| (a.peer, a.balance)).collect();
    let mut undelivered = VecMap::<Address, u64>::new();
    for window in windows.iter().filter(|w| w.kind != "unicast send") {
        let gap = window.received.saturating_sub(window.delivered).max(0) as u64;
        let total = undelivered.entry(window.peer).or_default();
        *total = total.saturating_add(gap);
    }
    let report = |peer| PeerReport {
        peer,
        credit: credits.get(&peer).copied(),
        is_blocking: blocking.contains(&peer),
        undelivered: undelivered.get(&peer).copied().unwrap_or(0),
        is_suspected: inspection.suspects.contains(&peer),
    };
    let members = node.stack().group().members().iter();
    let mut peers: Vec<PeerReport> = members.copied().map(Address).map(report).collect();
    peers.sort_by_key(|peer| !peer.is_blocking);
    peers.truncate(MAX_PEERS);
    peers
}
