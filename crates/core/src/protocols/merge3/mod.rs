//! MERGE3: detects partitions that can reach each other again.
//!
//! Members announce their view id at random intervals, at a cost per member that does not depend on
//! the size of the group ([`announcements`]). If the ids differ, the full views are fetched and passed
//! to GMS, where the lowest coordinator starts a merge.
//!
//! JGroups waits for its periodic check, which takes up to 48 s with the presets. This
//! implementation reacts sooner:
//!
//! - A differing view id is answered immediately with the local one, by unicast if it came by unicast.
//!   Multicast and repeated replies are limited to one per second.
//! - A member that is alone, or a group that no joiner can find, searches every few seconds.
//! - The prospective merge leader checks after 1 s. Other coordinators check after 5 s, in case
//!   that member is gone.
//! - A coordinator that receives a multicast from a non-member announces its view, so the first
//!   heartbeat reveals a healed network.
//! - The coordinator keeps announcing its view to lost members ([`lost_member_probe`]).
//!
//! While [merging is suspended](crate::Group::avoids_merges), the member neither reveals nor
//! compares views. Refusing the merge instead would block the other groups if it were their leader.
//!
//! MERGE3 never changes a view. It discards all announced view ids at each check and each view
//! change, so it keeps no outdated ones.

mod announcements;
mod lost_member_probe;
#[cfg(test)]
mod tests;

use self::lost_member_probe::LostMemberProbe;
use super::storm::StormDetector;
use crate::stack::protocol::{Facility, Interests, Protocol, Spec, Traffic};
use crate::wire::header::Merge3Header;
use crate::wire::{Address, Body, Decode, Encode, Header, ProtId, Reader, Writer};
use crate::{
    Batch, Cx, Dir, DiscoveryEvent, DropReason, Event, Flow, MembershipEvent, Message, MessageRun,
    Purpose, RunFlow, Time, TimerKey, Uuid, VecMap, View, ViewId, attributes, wire,
};
use alloc::collections::BTreeSet;
use alloc::string::ToString;
use alloc::sync::Arc;
use bytes::BytesMut;
use core::net::SocketAddr;
use core::time::Duration;

attributes! {
    /// Detects partitions of the group that can reach each other again (JGroups `MERGE3`).
    pub struct Merge3Config for "MERGE3" {
        /// Minimum interval between periodic announcements of the local view. Default 1 s; the
        /// presets use 10 s.
        min_interval: Duration = Duration::from_secs(1),
        /// The local view is announced at random intervals of 0.5 to 1.5 times this value. Default
        /// 10 s; the presets use 30 s. Also determines the default of `check_interval`.
        max_interval: Duration = Duration::from_secs(10),
        /// Interval at which the announced views are compared. Default 0, which means 1.6 times
        /// `max_interval`.
        check_interval: Duration = Duration::ZERO,
        /// Maximum number of members whose views are requested at once. Default 100.
        max_participants_in_merge: u32 = 100,
        /// Whether the transport supports multicast. If not, announcements are unicast to a few
        /// members and to the non-members that discovery finds. Set by the preset. Default true.
        multicast: bool = true,
    }
}

/// Sends the periodic announcement.
const ANNOUNCE: TimerKey = TimerKey(0);
/// Runs the periodic comparison of view ids.
const CHECK: TimerKey = TimerKey(1);
/// Runs an extra comparison after a differing view id was received.
const EXTRA_CHECK: TimerKey = TimerKey(2);
/// Ends the wait for requested views.
const REPORTS: TimerKey = TimerKey(3);
/// Probes lost members.
const PROBE: TimerKey = TimerKey(4);
/// Searches for other groups.
const SEARCH: TimerKey = TimerKey(5);

/// Minimum interval between announcements sent in reply to a differing view.
const REPLY_INTERVAL: Duration = Duration::from_secs(1);
/// How long the prospective merge leader waits before it checks a difference. Views differ briefly
/// while a new one is being installed.
const LEADER_CHECK_DELAY: Duration = Duration::from_secs(1);
/// How long other coordinators wait for the prospective leader before they check themselves.
const FALLBACK_CHECK_DELAY: Duration = Duration::from_secs(5);
/// Maximum wait for requested views.
const REPORT_WAIT: Duration = Duration::from_secs(2);
/// How long to wait for members that are queried because they appear in several views. The wait is
/// short because most views have already been reported, and a silent member may be dead.
const FOLLOW_UP_WAIT: Duration = Duration::from_millis(500);
/// Maximum number of members whose announcements are recorded.
const MAX_REPORTS: usize = 4096;

/// The state of a round of view requests.
#[derive(Debug)]
struct ViewRound {
    awaited: BTreeSet<Uuid>,
    queried: BTreeSet<Uuid>,
    views: VecMap<Uuid, View>,
    /// The view id that each member announced before this round.
    announced: VecMap<Uuid, ViewId>,
}

/// The MERGE3 protocol. See the module documentation.
#[derive(Debug, Default)]
pub struct Merge3 {
    config: Merge3Config,
    /// The view id that each member has announced since the last check.
    reports: VecMap<Uuid, ViewId>,
    round: Option<ViewRound>,
    replied_at: Option<Time>,
    /// Counts the announcements of differing views, if the transport multicasts.
    storm: StormDetector,
    /// The installed view.
    view: Option<Arc<View>>,
    probe: LostMemberProbe,
    /// The delay of the latest search for other groups, or zero before the first.
    search_interval: Duration,
    /// The number of announcements sent.
    announced: u64,
    received: u64,
    merges: u64,
}

impl Merge3 {
    /// Creates the protocol with the given configuration.
    #[must_use]
    pub fn new(config: Merge3Config) -> Self {
        Self { config, ..Self::default() }
    }

    fn check_interval(&self) -> Duration {
        match self.config.check_interval {
            Duration::ZERO => self.config.max_interval * 8 / 5,
            given => given,
        }
    }

    fn arm_announcement(&self, cx: &mut Cx<'_>) {
        let max = self.config.max_interval;
        let wait = cx.rng().duration(max / 2, max * 3 / 2).max(self.config.min_interval);
        cx.arm(ANNOUNCE, cx.now + wait);
    }

    fn receive(&mut self, src: Uuid, h: Merge3Header, m: &Message, cx: &mut Cx<'_>) {
        match h {
            Merge3Header::Info { view, name, physical } => {
                self.received += 1;
                let at = physical.and_then(|a| a.socket_addr());
                cx.learn(src, name.map(Into::into), at);
                cx.raise(Dir::Down, DiscoveryEvent::AddressLearned(src));
                match view.as_ref().and_then(ViewId::from_wire) {
                    Some(id) => self.receive_report(src, id, at, m.dest.is_none(), cx),
                    None => cx.drop_from_peer(DropReason::Malformed, Some(src)),
                }
            }
            Merge3Header::ViewRequest if cx.group().avoids_merges() => {}
            Merge3Header::ViewRequest => {
                if let Some(view) = cx.group().view.clone() {
                    let dest = Some(src.into());
                    cx.send_down(message(dest, Merge3Header::ViewResponse, encode_view(&view)));
                }
            }
            Merge3Header::ViewResponse => self.receive_view(src, &m.body, cx),
        }
    }

    fn may_reply(&mut self, now: Time) -> bool {
        let may = self.replied_at.is_none_or(|last| now.since(last) >= REPLY_INTERVAL);
        if may {
            self.replied_at = Some(now);
        }
        may
    }

    fn receive_report(
        &mut self,
        src: Uuid,
        id: ViewId,
        at: Option<SocketAddr>,
        is_multicast: bool,
        cx: &mut Cx<'_>,
    ) {
        let Some(own) = cx.group().view.clone() else { return };
        let has_room = self.reports.len() < MAX_REPORTS || self.reports.contains_key(&src);
        let is_news = has_room && self.reports.insert(src, id) != Some(id);
        if id == own.id {
            return;
        }
        let is_behind = id.id > own.id.id && own.contains(src);
        if is_behind {
            cx.raise(Dir::Up, MembershipEvent::NewerView(src));
        }
        // During a storm, a unicast is itself the reply to a multicast.
        if self.config.multicast && (is_multicast || self.storm.is_active(cx.now)) {
            self.reply_to_multicast(src, is_behind, cx);
        } else if self.may_reply(cx.now) || is_news {
            self.send_info(src, cx);
            self.refer_to_leader(src, id, cx);
        }
        let local = cx.local();
        if own.coordinator() != local {
            return;
        }
        if id.creator == src && !own.contains(src) {
            self.probe.sighted(src, at, cx.now);
            self.schedule_probe(cx);
        }
        // Check early if this member expects to lead the merge, which the coordinator with the
        // lowest UUID does. If the other view's creator or its reporter is in the local view, the
        // other view is taken to be outdated, so this member leads regardless of the UUIDs.
        let leads = local < id.creator || own.contains(id.creator) || own.contains(src);
        let at = cx.now + if leads { LEADER_CHECK_DELAY } else { FALLBACK_CHECK_DELAY };
        cx.arm_by(EXTRA_CHECK, at);
    }

    /// Compares the announced view ids and requests the full views if they differ.
    fn check(&mut self, cx: &mut Cx<'_>) {
        let Some(own) = cx.group().view.clone() else { return };
        let local = cx.local();
        let mut by_view: VecMap<ViewId, Uuid> = VecMap::new();
        let announced = core::mem::take(&mut self.reports);
        for (m, id) in &announced {
            by_view.entry(*id).or_insert(*m);
        }
        by_view.entry(own.id).or_insert(local);
        if by_view.len() < 2 || self.round.is_some() || cx.group().avoids_merges() {
            return;
        }
        // For each view id, request the full view from both its creator and one member that
        // announced it. The creator may be gone, and the announcing member may not be a
        // coordinator.
        let both = by_view.iter().flat_map(|(id, m)| [id.creator, *m]).filter(|m| *m != local);
        let limit = self.config.max_participants_in_merge as usize;
        let awaited: BTreeSet<Uuid> =
            both.collect::<BTreeSet<_>>().into_iter().take(limit).collect();
        for m in &awaited {
            cx.send_down(message(Some((*m).into()), Merge3Header::ViewRequest, Body::Empty));
        }
        let views = [(local, View::clone(&own))].into_iter().collect();
        let queried = awaited.clone();
        self.round = Some(ViewRound { awaited, queried, views, announced });
        cx.arm(REPORTS, cx.now + (self.check_interval() / 10).min(REPORT_WAIT));
    }

    fn receive_view(&mut self, src: Uuid, body: &Body, cx: &mut Cx<'_>) {
        let Some(round) = self.round.as_mut().filter(|a| a.awaited.contains(&src)) else {
            return cx.drop_from_peer(DropReason::Stale, Some(src));
        };
        let Some(view) = read_view(body) else {
            return cx.drop_from_peer(DropReason::Malformed, Some(src));
        };
        round.awaited.remove(&src);
        round.views.insert(src, view);
        if round.awaited.is_empty() {
            self.query_ambiguous_members(cx);
        }
    }

    /// Requests the current view from each member that appears in several of the collected views,
    /// to learn which partition it is really in. If the merge assigned it to the wrong partition,
    /// it would skip messages that it could still receive. Passes the views to GMS once no such
    /// member is left to ask.
    fn query_ambiguous_members(&mut self, cx: &mut Cx<'_>) {
        let limit = self.config.max_participants_in_merge as usize;
        let Some(round) = self.round.as_mut() else { return };
        let views: VecMap<ViewId, &View> = round.views.values().map(|v| (v.id, v)).collect();
        let mut named: VecMap<Uuid, usize> = VecMap::new();
        for m in views.values().flat_map(|v| v.members.iter()) {
            *named.entry(*m).or_default() += 1;
        }
        let several = named.into_iter().filter(|(_, times)| *times > 1).map(|(m, _)| m);
        let unknown: BTreeSet<Uuid> = several
            .filter(|m| !round.views.contains_key(m) && !round.queried.contains(m))
            .take(limit)
            .collect();
        if unknown.is_empty() {
            return self.report(cx);
        }
        round.queried.extend(&unknown);
        round.awaited.clone_from(&unknown);
        for m in unknown {
            cx.send_down(message(Some(m.into()), Merge3Header::ViewRequest, Body::Empty));
        }
        cx.arm(REPORTS, cx.now + FOLLOW_UP_WAIT);
    }

    /// Passes the collected views to GMS if they differ.
    fn report(&mut self, cx: &mut Cx<'_>) {
        cx.disarm(REPORTS);
        let Some(round) = self.round.take() else { return };
        let ids: BTreeSet<ViewId> = round.views.values().map(|v| v.id).collect();
        if ids.len() > 1 {
            self.merges += 1;
            let others = round.announced.into_iter().filter(|(m, _)| !round.views.contains_key(m));
            let announced = others.collect();
            let views = round.views.into_iter().collect();
            cx.raise(Dir::Up, MembershipEvent::MergeViews { views, announced });
        }
    }

    /// Handles a view change, which invalidates all earlier reports.
    fn view_installed(&mut self, view: &Arc<View>, cx: &mut Cx<'_>) {
        let previous = self.view.replace(Arc::clone(view));
        self.probe.view(previous.as_deref(), view, cx.group(), cx.now);
        self.schedule_probe(cx);
        self.schedule_search(cx);
        self.reports.clear();
        self.round = None;
        cx.disarm(REPORTS);
        cx.disarm(EXTRA_CHECK);
        if cx.armed(ANNOUNCE).is_none() {
            self.arm_announcement(cx);
            cx.arm(CHECK, cx.now + self.check_interval());
        }
    }

    /// Extracts and handles the MERGE3 messages of a batch.
    #[cold]
    fn extract_messages(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        batch.retain(|m| {
            match m.headers.remove(ProtId::MERGE3) {
                Some(Header::Merge3(h)) if src != cx.local() => self.receive(src, *h, m, cx),
                Some(_) => {}
                None => return true,
            }
            false
        });
    }
}

pub(super) fn message(dest: Option<Address>, header: Merge3Header, body: Body) -> Message {
    let m = wire::Message { dest, body, ..wire::Message::default() };
    let m = m.with_header(ProtId::MERGE3, Header::Merge3(header.into()));
    // A member that has not noticed its exclusion may have a long backlog for the receiver.
    Message { priority: crate::Priority::Urgent, ..m.into() }
}

/// Returns the INFO header that announces this member's view id, name and address.
fn own_info(cx: &Cx<'_>) -> Merge3Header {
    let g = cx.group();
    Merge3Header::Info {
        view: g.view.as_deref().map(|v| v.id.to_wire()),
        name: Some(g.name.to_string()),
        physical: Some(g.physical.into()),
    }
}

/// Encodes `view`, without its subgroups, as the body of a view response.
pub(super) fn encode_view(view: &View) -> Body {
    let mut b = BytesMut::new();
    b.bool(true);
    let plain = wire::View { subgroups: None, ..view.to_wire() };
    plain.encode(&mut b);
    Body::bytes(b.freeze())
}

/// Decodes the payload of VIEW_RSP. Ignores the subgroups that may follow a merged view.
pub(super) fn read_view(body: &Body) -> Option<View> {
    let mut r = Reader::new(body.as_bytes()?.clone());
    if !r.bool("view").ok()? {
        return None;
    }
    View::from_wire(&wire::View::decode(&mut r).ok()?)
}

impl Protocol for Merge3 {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests { up: Traffic::Multicast, events: true, ..Interests::default() },
            provides: &[Facility::MergeDetection],
            needs_below: &[Facility::Discovery],
            needs_above: &[Facility::Membership],
            ..Spec::jgroups(ProtId::MERGE3)
        }
    }

    fn start(&mut self, _cx: &mut Cx<'_>) {
        *self = Merge3::new(self.config.clone());
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        for key in [ANNOUNCE, CHECK, EXTRA_CHECK, REPORTS, PROBE, SEARCH] {
            cx.disarm(key);
        }
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        if batch.may_have(ProtId::MERGE3) {
            self.extract_messages(batch, cx);
        }
        let non_member = batch.multicast && !batch.is_empty() && !cx.is_member(src);
        if non_member
            && cx.group().is_coordinator()
            && !self.is_suppressed(cx)
            && self.may_reply(cx.now)
        {
            self.announce(cx);
            // The sender may be of another deployment, unless it has been a member.
            if !self.config.multicast && self.probe.contains(src) {
                self.send_info(src, cx);
            }
        }
    }

    fn run_up(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if cx.is_member(run.src) { RunFlow::Pass } else { RunFlow::Split }
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Membership(MembershipEvent::View(v))) => self.view_installed(v, cx),
            (
                Dir::Down,
                Event::Membership(
                    MembershipEvent::Leaves(member) | MembershipEvent::LeftVoluntarily(member),
                ),
            ) if cx.is_member(*member) => self.probe.leaves(*member),
            (Dir::Down, Event::Membership(MembershipEvent::AnnounceView)) => {
                self.announce_new_view(cx);
                return Flow::Stop;
            }
            (
                Dir::Up,
                Event::Discovery(DiscoveryEvent::Found { purpose: Purpose::Merge, members }),
            ) => {
                self.announce_to(members, cx);
                return Flow::Stop;
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            ANNOUNCE => {
                self.announce_periodically(cx);
                self.arm_announcement(cx);
                self.schedule_search(cx);
            }
            CHECK => {
                self.check(cx);
                cx.arm(CHECK, cx.now + self.check_interval());
            }
            EXTRA_CHECK => self.check(cx),
            PROBE => {
                self.probe_lost_members(cx);
                self.schedule_probe(cx);
            }
            SEARCH => {
                if !self.is_suppressed(cx) {
                    self.announce(cx);
                }
                self.schedule_search(cx);
            }
            // The REPORTS timer: continue with the views that have arrived. Members that have not
            // responded are not queried again before the next check.
            _ => self.query_ambiguous_members(cx),
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("views", self.reports.values().collect::<BTreeSet<_>>().len() as u64);
        out("num_infos_sent", self.announced);
        out("num_infos_received", self.received);
        out("num_merge_events", self.merges);
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(self.view.is_some(), ANNOUNCE, "announcements");
        check.timer(self.round.is_some(), REPORTS, "view requests");
        check.require(self.reports.len() <= MAX_REPORTS, "announcements are bounded");
        let group = check.group();
        check.timer(group.members().len() == 1, SEARCH, "the search of a lone member");
        check.timer(group.is_coordinator() && self.probe.next_due().is_some(), PROBE, "probes");
        self.probe.check_invariants(check);
        if check.is_at_rest() {
            check.view(self.view.as_deref());
            check.require(self.round.is_none(), "no views are being collected");
            check.only_members(self.reports.keys(), "the announcers");
        }
    }
}
