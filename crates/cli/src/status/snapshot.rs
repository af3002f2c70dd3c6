//! The state of a cluster, combined from the reports of its members. `docs/reference/http.md`
//! specifies the JSON form. Text is unescaped, and must be escaped wherever it is displayed.

use super::shards::{self, ShardSet};
use super::timeline::{self, Change, Removed};
use super::topics::{self, Topic};
use crate::failure::Failure;
use crate::{output, store_terms};
use rgroups::{Address, Availability, Directions, MemberReport, ObservedView, StoreReport};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// The number of names that a sentence lists before it abbreviates.
const MAX_LISTED: usize = 6;

#[derive(Debug, Serialize)]
pub(crate) struct Snapshot {
    schema: u8,
    ts: String,
    pub(super) cluster: String,
    pub(super) agreement: Agreement,
    /// One sentence on the agreement.
    pub(super) headline: String,
    /// One sentence for each problem; empty if the cluster is healthy.
    pub(super) problems: Vec<String>,
    pub(super) groups: Vec<Group>,
    pub(super) members: Vec<Member>,
    pub(super) topics: Vec<Topic>,
    /// Whether the cluster has further topics.
    pub(super) topics_truncated: bool,
    pub(super) shards: Vec<ShardSet>,
    pub(super) removed: Vec<Removed>,
    /// Newest first.
    pub(super) timeline: Vec<Change>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Agreement {
    /// Every member of the only view has reported it.
    Agreed,
    /// There is one view, but some of its members have not responded.
    Incomplete,
    /// The members have reported different views.
    Split,
    NoMembers,
}

/// One view.
#[derive(Debug, Serialize)]
pub(super) struct Group {
    /// The view id, such as `A|3`.
    pub(super) view: String,
    size: usize,
    /// A sentence on the store; `None` if no member uses it.
    pub(super) coordination: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Member {
    pub(super) id: Address,
    pub(super) name: String,
    /// `rgroups` or `jgroups`.
    pub(super) kind: &'static str,
    pub(super) address: Option<SocketAddr>,
    /// The index of the view that it has reported, or else of one that contains it.
    pub(super) group: usize,
    pub(super) is_coordinator: bool,
    pub(super) is_store_leader: bool,
    pub(super) state: State,
    pub(super) state_text: String,
    /// The indices of the members for which it waits.
    pub(super) blocked_by: Vec<usize>,
    metadata: BTreeMap<String, String>,
    /// `None` for a JGroups member, and if no report has arrived.
    pub(super) details: Option<Details>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    Ok,
    /// At least one member waits for it.
    Slow,
    NotReady,
    /// The cluster is split, and its view contains at most half of the members.
    Isolated,
    NoResponse,
}

#[derive(Debug, Serialize)]
pub(super) struct Details {
    pub(super) version: String,
    pub(super) uptime_s: u64,
    protocols: Vec<String>,
    store: Option<StoreReport>,
    messages: Directions,
    bytes: Directions,
    retransmissions: u64,
    pub(super) unread_bytes: u64,
    max_credit: Option<u64>,
    /// `None` until there are two samples.
    pub(super) rates: Option<Rates>,
    peers: Vec<Peer>,
    annotations: BTreeMap<String, String>,
}

/// Changes per second since the previous sample.
#[derive(Debug, Serialize)]
pub(super) struct Rates {
    pub(super) messages_sent: f64,
    pub(super) messages_received: f64,
    bytes_sent: f64,
    bytes_received: f64,
    retransmissions: f64,
    /// The share of the time in which a send was waiting, from 0 to 1.
    blocked: f64,
}

#[derive(Debug, Serialize)]
struct Peer {
    /// An index into [`Snapshot::members`].
    member: usize,
    credit: Option<u64>,
    undelivered: u64,
    is_suspected: bool,
}

/// The logical names that the views and reports contain.
pub(super) struct Names(BTreeMap<Address, String>);

impl Names {
    fn new(views: &[ObservedView]) -> Self {
        let mut names: BTreeMap<_, _> = reports(views).flat_map(|r| r.names.clone()).collect();
        for observed in views {
            let named = |m: &Address| Some((*m, observed.name_of(*m)?.to_owned()));
            names.extend(observed.view().members().iter().filter_map(named));
        }
        Self(names)
    }

    pub(super) fn of(&self, member: Address) -> String {
        self.0.get(&member).cloned().unwrap_or_else(|| member.to_string())
    }

    pub(super) fn of_view(&self, view: rgroups::ViewId) -> String {
        format!("{}|{}", self.of(view.creator), view.id)
    }
}

pub(super) fn reports(views: &[ObservedView]) -> impl Iterator<Item = &MemberReport> {
    views.iter().flat_map(|view| view.respondents().filter_map(|m| view.report_of(m)))
}

/// Joins names with commas, and abbreviates a long list.
pub(super) fn list(names: impl IntoIterator<Item = String>) -> String {
    let names: Vec<String> = names.into_iter().collect();
    match names.len().saturating_sub(MAX_LISTED) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names[..MAX_LISTED].join(", ")),
    }
}

impl Snapshot {
    /// Combines the result of `Observer::reports`. Rates are relative to the result `earlier`.
    pub(crate) fn new(cluster: &str, views: &[ObservedView], earlier: &[ObservedView]) -> Self {
        let names = Names::new(views);
        let members = members(views, earlier, &names);
        let group = |observed: &ObservedView| Group {
            view: names.of_view(observed.view().id()),
            size: observed.view().members().len(),
            coordination: coordination(observed, &names),
        };
        let groups: Vec<Group> = views.iter().map(group).collect();
        let (agreement, headline) = agreement(&groups, &members);
        let disagreement = (agreement != Agreement::Agreed).then(|| headline.clone());
        let (timeline, mut removed) = timeline::build(views, &names);
        removed.retain(|removed| members.iter().all(|member| member.id != removed.id));
        let (topics, topics_truncated) = topics::build(views, &members);
        let shards = shards::build(views, &members);
        Self {
            schema: 1,
            ts: output::timestamp(),
            cluster: cluster.to_owned(),
            agreement,
            headline,
            problems: disagreement
                .into_iter()
                .chain(problems(&members))
                .chain(store_conflict(views))
                .chain(lasting_shortage(views))
                .chain(shards.iter().filter_map(|set| set.problem(&members)))
                .collect(),
            groups,
            topics,
            topics_truncated,
            shards,
            members,
            removed,
            timeline,
        }
    }

    /// Returns the only member that has `name` as its name or short address.
    pub(crate) fn resolve(&self, name: &str) -> Result<Address, Failure> {
        let is_named = |m: &&Member| m.name == name || m.id.to_string() == name;
        let describe = |m: &Member| format!("{} ({})", output::escaped(&m.name), m.id);
        match self.members.iter().filter(is_named).collect::<Vec<_>>()[..] {
            [member] => Ok(member.id),
            [] => Err(Failure::run(format!("cluster {:?} has no member {name:?}", self.cluster))
                .hint(format!("the members are {}", list(self.members.iter().map(describe))))),
            ref several => Err(Failure::run(format!(
                "several members are named {name:?}: {}",
                list(several.iter().copied().map(describe))
            ))
            .hint("use one of these addresses instead of the name")),
        }
    }

    /// Returns the snapshot of a cluster in which no member could be queried.
    pub(crate) fn unavailable(cluster: &str, why: String) -> Self {
        let mut snapshot = Self::new(cluster, &[], &[]);
        snapshot.problems.push(why);
        snapshot
    }
}

/// Returns the problem that a member knows of several stores.
fn store_conflict(views: &[ObservedView]) -> Option<String> {
    let has_conflict = reports(views).any(|report| report.store.is_some_and(|s| s.has_conflict));
    has_conflict
        .then(|| "Several stores are in conflict (RG0940): see `rgroups store status`".into())
}

/// Returns the problem that the store has lacked voters for longer than a restart normally takes.
fn lasting_shortage(views: &[ObservedView]) -> Option<String> {
    let is_lasting = |report: &&MemberReport| report.store.is_some_and(|s| s.has_lasting_shortage);
    let shortage = reports(views).filter(is_lasting).find_map(describe_shortage)?;
    Some(format!("The store is degraded (RG0921): {shortage}"))
}

/// Says which voters an available store lacks, and what that risks. Returns `None` if it has all.
fn describe_shortage(report: &MemberReport) -> Option<String> {
    let store = report.store?;
    if store.availability != Availability::Available
        || store.reachable_voters >= store.target_voters
    {
        return None;
    }
    let mut text = match report.missing_voters.as_slice() {
        [] => format!("it has {} of {} voters", store.reachable_voters, store.target_voters),
        [name] => format!("voter {name} is missing"),
        names => format!("voters {} are missing", list(names.iter().cloned())),
    };
    let majority = store.voters / 2 + 1;
    if store.reachable_voters <= majority {
        text.push_str(", and one more failure stops the store");
    }
    Some(text)
}

/// Describes the store, as the best-informed member of the view reports it.
fn coordination(observed: &ObservedView, names: &Names) -> Option<String> {
    let members = observed.view().members().iter();
    let all: Vec<_> = members.filter_map(|m| Some((*m, observed.report_of(*m)?.store?))).collect();
    let (reporter, best) = all.iter().max_by_key(|(_, s)| (s.is_leader, s.is_voter, s.term))?;
    let mut parts = vec![store_terms::availability(best.availability).to_owned()];
    if best.is_leader {
        parts.push(format!("leader {}", names.of(*reporter)));
    }
    if best.voters > 0 {
        let voters = list(all.iter().filter(|(_, s)| s.is_voter).map(|(m, _)| names.of(*m)));
        parts.push(format!("voters [{voters}]"));
        parts.push(format!("{} of {} reachable", best.reachable_voters, best.voters));
        parts.push(format!("target {}", best.target_voters));
    }
    if best.corrupt_replicas > 0 {
        parts.push(format!("corrupt replicas: {} (RG0960)", best.corrupt_replicas));
    }
    if best.disputed_replicas > 0 {
        parts.push(format!("differing replicas: {} (RG0961)", best.disputed_replicas));
    }
    if best.quota > 0 {
        parts.push(format!("{:.1} of {:.1} MB", best.bytes as f64 / 1e6, best.quota as f64 / 1e6));
    }
    if let Some(losses @ 1..) = all.iter().map(|(_, s)| s.state_losses).max() {
        parts.push(format!("state losses: {losses} (RG0923)"));
    }
    let mut text = parts.join(", ");
    if let Some(shortage) = observed.report_of(*reporter).and_then(describe_shortage) {
        text.push_str("; DEGRADED: ");
        text.push_str(&shortage);
    }
    Some(text)
}

fn agreement(groups: &[Group], members: &[Member]) -> (Agreement, String) {
    let named = |wanted: &dyn Fn(&Member) -> bool| {
        list(members.iter().filter(|m| wanted(m)).map(|m| m.name.clone()))
    };
    let silent = named(&|m| m.state == State::NoResponse);
    match groups {
        [] => (Agreement::NoMembers, "No member responds".to_owned()),
        [Group { view, .. }] if members.iter().any(|m| m.state == State::NoResponse) => {
            (Agreement::Incomplete, format!("No response from {silent} in view {view}"))
        }
        [Group { view, size: 1, .. }] => (Agreement::Agreed, format!("One member, in view {view}")),
        [Group { view, size, .. }] => {
            (Agreement::Agreed, format!("All {size} members agree on view {view}"))
        }
        _ => {
            let sides: Vec<String> = (0..groups.len()).map(|i| named(&|m| m.group == i)).collect();
            (Agreement::Split, format!("Split into {} groups: {}", groups.len(), sides.join(" / ")))
        }
    }
}

fn problems(members: &[Member]) -> Vec<String> {
    let mut problems = Vec::new();
    let mut not_ready = BTreeMap::<&str, Vec<String>>::new();
    for (i, member) in members.iter().enumerate() {
        let waiting: Vec<_> = members.iter().filter(|m| m.blocked_by.contains(&i)).collect();
        if !waiting.is_empty() {
            let waiting = list(waiting.iter().map(|m| m.name.clone()));
            problems.push(format!("{} slows the group: it blocks sends of {waiting}", member.name));
        }
        if member.state == State::NotReady {
            not_ready.entry(&member.state_text).or_default().push(member.name.clone());
        }
    }
    let isolated = members.iter().filter(|member| member.state == State::Isolated);
    let isolated = list(isolated.map(|member| member.name.clone()));
    if !isolated.is_empty() {
        problems.push(format!("Isolated, without a majority of the members: {isolated}"));
    }
    let sentence = |(why, names)| format!("Not ready ({why}): {}", list(names));
    problems.extend(not_ready.into_iter().map(sentence));
    problems
}

fn members(views: &[ObservedView], earlier: &[ObservedView], names: &Names) -> Vec<Member> {
    let respondents: BTreeMap<Address, usize> = (views.iter().enumerate())
        .flat_map(|(group, view)| view.respondents().map(move |member| (member, group)))
        .collect();
    let (mut order, mut index) = (Vec::new(), BTreeMap::new());
    for (group, observed) in views.iter().enumerate() {
        for &id in observed.view().members() {
            if respondents.get(&id).is_none_or(|own| *own == group) && !index.contains_key(&id) {
                index.insert(id, order.len());
                order.push((id, group));
            }
        }
    }
    let blocking = |report: &MemberReport| -> Vec<usize> {
        let peers = report.peers.iter().filter(|peer| peer.is_blocking);
        peers.filter_map(|peer| index.get(&peer.peer).copied()).collect()
    };
    let slow: BTreeSet<usize> = reports(views).flat_map(blocking).collect();
    let total = order.len();
    let member = |(i, (id, group)): (usize, (Address, usize))| {
        let (view, report) = (views[group].view(), views[group].report_of(id));
        let not_ready = report.iter().flat_map(|r| &r.not_ready).map(ToString::to_string);
        let is_isolated = view.members().len() * 2 <= total;
        let (state, state_text) = match list(not_ready) {
            _ if !respondents.contains_key(&id) => (State::NoResponse, "no response".to_owned()),
            reasons if is_isolated && reasons.is_empty() => {
                (State::Isolated, "isolated".to_owned())
            }
            reasons if is_isolated => (State::Isolated, format!("isolated, {reasons}")),
            reasons if !reasons.is_empty() => (State::NotReady, reasons),
            _ if slow.contains(&i) => (State::Slow, "slow".to_owned()),
            _ => (State::Ok, "ok".to_owned()),
        };
        let before = earlier.iter().find_map(|view| view.report_of(id));
        Member {
            id,
            name: names.of(id),
            kind: if id.is_rgroups() { "rgroups" } else { "jgroups" },
            address: views[group].socket_addr_of(id),
            group,
            is_coordinator: view.coordinator() == id,
            is_store_leader: report.and_then(|r| r.store).is_some_and(|store| store.is_leader),
            state,
            state_text,
            blocked_by: report.map(blocking).unwrap_or_default(),
            metadata: view.metadata_of(id).map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
            details: report.map(|report| Details::new(report, before, &index)),
        }
    };
    order.into_iter().enumerate().map(member).collect()
}

fn messages(report: &MemberReport) -> Directions {
    Directions {
        sent: report.multicasts.sent.saturating_add(report.unicasts.sent),
        received: report.multicasts.received.saturating_add(report.unicasts.received),
    }
}

impl Details {
    fn new(
        report: &MemberReport,
        before: Option<&MemberReport>,
        index: &BTreeMap<Address, usize>,
    ) -> Self {
        let peer = |peer: &rgroups::PeerReport| {
            let (credit, undelivered) = (peer.credit, peer.undelivered);
            let member = *index.get(&peer.peer)?;
            Some(Peer { member, credit, undelivered, is_suspected: peer.is_suspected })
        };
        Self {
            version: report.version.clone(),
            uptime_s: report.uptime.as_secs(),
            protocols: report.protocols.clone(),
            store: report.store,
            messages: messages(report),
            bytes: report.bytes,
            retransmissions: report.retransmissions,
            unread_bytes: report.unread_bytes,
            max_credit: report.max_credit,
            rates: before.and_then(|before| Rates::between(before, report)),
            peers: report.peers.iter().filter_map(peer).collect(),
            annotations: report.annotations.clone(),
        }
    }
}

impl Rates {
    fn between(before: &MemberReport, now: &MemberReport) -> Option<Self> {
        let seconds = now.uptime.checked_sub(before.uptime).filter(|d| !d.is_zero())?.as_secs_f64();
        let rate = |of: fn(&MemberReport) -> u64| {
            (of(now).saturating_sub(of(before)) as f64 / seconds * 10.0).round() / 10.0
        };
        Some(Self {
            messages_sent: rate(|r| messages(r).sent),
            messages_received: rate(|r| messages(r).received),
            bytes_sent: rate(|r| r.bytes.sent),
            bytes_received: rate(|r| r.bytes.received),
            retransmissions: rate(|r| r.retransmissions),
            blocked: (now.blocked.saturating_sub(before.blocked).as_secs_f64() / seconds).min(1.0),
        })
    }
}
