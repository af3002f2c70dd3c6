//! FD_SOCK2: each member keeps a connection to its right-hand neighbour in the view, and suspects
//! that neighbour when the connection breaks. The view thus forms a ring. A member listens on one
//! of its *monitor ports*, which start at `offset` above its transport's port.
//!
//! Two things count as evidence of failure: a connection that closes without notice, and monitor
//! ports that all refuse the connection or belong to other members. The following do not count:
//!
//! - a port that does not respond (a firewall, a paused process);
//! - a graceful close (a leave whose view is in flight);
//! - a neighbour whose address is not known yet;
//! - any connection with a member that is known to be behind a proxy.
//!
//! In these cases the connection is retried later, and heartbeats detect failures in the meantime.
//! The protocol never blocks on the network and never excludes a member. Only the member that would
//! be coordinator without the suspects passes them up for verification.
//!
//! A member accuses its neighbour by multicasting the suspicion. A member that skips a suspect in
//! the ring takes over the accusation and repeats it, so a suspicion outlives its first accuser
//! (docs/internals/failure-detection.md).
//!
//! While VERIFY_SUSPECT2 verifies a suspect, its ports are probed again. If it listens on none of
//! them, verification ends without waiting for its timeout. A firewall can refuse connections on
//! behalf of a live member, so this applies only if the port has accepted a connection before, from
//! this member or from the accuser. It never applies if the transport is
//! authenticated and the monitor ports are not (docs/internals/security.md).
//!
//! The same layer implements FD_SOCK, whose members announce their ports; see `announced`.

mod announced;
mod search;
#[cfg(test)]
mod tests;

pub use announced::FdSockConfig;

use super::{acting_coordinator, all_suspects, can_coordinate, report_suspects};
use crate::AppEvent;
use crate::stack::app::NetworkNotice;
use crate::stack::net::Listener;
use crate::stack::net::{ConnId, NetEvent, NetOp, StreamEvent, StreamOp};
use crate::stack::protocol::{Facility, Interests, Protocol, Spec};
use crate::wire::header::{FdSock2Header, FdSock2Kind};
use crate::wire::tcp::FdSock2Frame;
use crate::wire::{
    Address, Body, Decode, DecodeError, DecodeErrorKind, Encode, Extension, Header,
    Message as WireMessage, ProtId,
};
use crate::{
    Batch, Cx, Dir, DiscoveryEvent, DropReason, Event, Evidence, FailureEvent, Flow, Group, Mark,
    MembershipEvent, Purpose, Query, Replied, Suspicion, Time, TimerKey, Trace, Uuid, VecMap,
    attributes,
};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use announced::AnnouncedPorts;
use bytes::Bytes;
use core::net::SocketAddr;
use core::time::Duration;
use search::{PortScan, ProbeOutcome, ScanPurpose};

attributes! {
    /// Failure detection through a ring of TCP connections (JGroups `FD_SOCK2`).
    pub struct FdSock2Config for "FD_SOCK2" {
        /// Offset of the monitor port from the transport's port. Default 100; must be the same on
        /// all members.
        offset: i32 = 100,
        /// Number of additional ports tried when listening and when connecting. Default 3; must be
        /// the same on all members.
        port_range: u16 = 3,
        /// Added to a monitor port that is below this value. Default 1024; must be the same on all
        /// members.
        min_port: u16 = 1024,
        /// The port at which monitor ports wrap around to 0. Default 65536; must be the same on all
        /// members.
        max_port: u32 = 65_536,
        /// The longest interval at which suspicions are repeated until the view changes, and the one at
        /// which an unresponsive neighbour is retried. Default 5 s.
        suspect_msg_interval: Duration = Duration::from_secs(5),
        /// How long each port may take to respond. Default 1 s.
        connect_timeout: Duration = Duration::from_secs(1),
    }
}

impl FdSock2Config {
    /// Returns the rule that derives a member's monitor ports from the port of its transport.
    #[must_use]
    pub fn monitor_ports(&self) -> Listener {
        let Self { offset, port_range, min_port, max_port, .. } = *self;
        Listener { min_port, max_port, ..Listener::new(offset, port_range) }
    }
}

/// Retries the connection to the neighbour.
const RETRY: TimerKey = TimerKey(0);
/// Repeats the announcement of suspects.
const REPEAT: TimerKey = TimerKey(1);
/// Drops the suspicions of other members once they are no longer repeated, because the message
/// that withdraws one may be lost.
const EXPIRE: TimerKey = TimerKey(2);
/// Closes the connection to the former neighbour.
const END_OVERLAP: TimerKey = TimerKey(3);
/// Base of the timer keys for searches. The connection id is added to it.
const SEARCH: u64 = 16;

/// Delay before reconnecting to a neighbour that closed gracefully but is still a member.
const GRACE: Duration = Duration::from_secs(2);
/// How long a former neighbour is still watched. Its new monitor is a joiner, which watches nobody until
/// it has its first view.
const OVERLAP: Duration = Duration::from_secs(5);
/// The number of members that first learn of an accusation in a large TCP group.
const FIRST_RECIPIENTS: usize = 8;
/// Interval between requests for a neighbour's unknown address.
const ADDRESS_WAIT: Duration = Duration::from_millis(500);
/// How long a member that was found alive is not suspected again. Doubles with each false
/// suspicion, to prevent a storm of them.
const SUSPICION_BACKOFF: Duration = Duration::from_secs(1);
const MAX_SUSPICION_BACKOFF: Duration = Duration::from_secs(30);
/// The delay of the first repetition of a new accusation. It doubles up to `suspect_msg_interval`.
const FIRST_REPETITION: Duration = Duration::from_millis(500);

/// The FD_SOCK2 or FD_SOCK protocol. See the module documentation.
#[derive(Debug, Default)]
pub struct FdSock2 {
    config: FdSock2Config,
    /// Set if the protocol is FD_SOCK.
    announced: Option<AnnouncedPorts>,
    watch: Watch,
    /// The connection to the member that was the neighbour before a recent join.
    former_watch: Option<(Uuid, ConnId)>,
    /// Searches in progress. A search tries each monitor port of a member in turn, either to watch
    /// the member or to check that it still listens.
    searches: Vec<PortScan>,
    /// The first suspicion of each suspected member, from any accuser. Contains only members of the
    /// view.
    suspects: VecMap<Uuid, Suspicion>,
    /// Members that this member has suspected or skipped in the ring. They are announced repeatedly
    /// until the view changes.
    accused: BTreeSet<Uuid>,
    /// The time between the last announcement of `accused` and the next.
    repeat_after: Duration,
    /// Members that were found alive after a suspicion.
    cleared: VecMap<Uuid, SuspicionBackoff>,
    /// What is known about the monitor port of each member.
    ports: VecMap<Uuid, PortHistory>,
    /// Whether this member's connections pass through a proxy on its host.
    is_behind_proxy: bool,
    /// Whether the neighbour's connection broke and all other members then refused. The cause is
    /// local, so the refusals say nothing about their firewalls.
    is_isolated: bool,
    leaving: bool,
    next_conn: u64,
    suspect_events: u64,
    /// The number of searches for a neighbour that ended inconclusively.
    unreachable: u64,
}

/// Whether a refused connection to a member's monitor port is evidence of a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PortHistory {
    /// The port has accepted a connection, so a refusal is evidence.
    Accepted,
    /// The port has refused connections while the member was alive, so a refusal is no evidence.
    Firewalled,
    /// The member is behind a proxy, so neither a refusal nor a broken connection is evidence.
    Proxied,
}

/// The state of the connection to the right-hand neighbour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Watch {
    /// There is no neighbour.
    #[default]
    None,
    /// The neighbour's ports are being searched.
    Searching { neighbour: Uuid },
    /// The neighbour is connected.
    Connected { neighbour: Uuid, conn: ConnId },
    /// The neighbour cannot be watched now. The search is repeated when the timer fires.
    Waiting { neighbour: Uuid },
}

impl Watch {
    fn neighbour(self) -> Option<Uuid> {
        match self {
            Watch::None => None,
            Watch::Searching { neighbour }
            | Watch::Connected { neighbour, .. }
            | Watch::Waiting { neighbour } => Some(neighbour),
        }
    }
}

/// The backoff state of a member that was suspected wrongly.
#[derive(Debug, Default)]
struct SuspicionBackoff {
    /// The number of false suspicions.
    times: u32,
    backoff_until: Time,
}

impl FdSock2 {
    /// Creates the protocol with the given configuration.
    #[must_use]
    pub fn new(config: FdSock2Config) -> Self {
        Self { config, ..Self::default() }
    }

    /// Returns the run of suspected members that directly follow this one in the view (wrapping
    /// around), and the first member after them, which is the neighbour to watch. A suspect to
    /// which this member has an open connection is not skipped, because the connection is better
    /// evidence than another member's suspicion.
    fn ring(&self, group: &Group) -> (Vec<Uuid>, Option<Uuid>) {
        let Some(me) = group.rank(group.local).filter(|_| !self.leaving) else {
            return (Vec::new(), None);
        };
        let (before, after) = group.members().split_at(me);
        let mut right = after[1..].iter().chain(before).copied();
        let skips = |m: &Uuid| self.suspects.contains_key(m) && !self.is_watched(*m);
        let skipped: Vec<Uuid> = right.clone().take_while(skips).collect();
        let neighbour = right.nth(skipped.len());
        (skipped, neighbour)
    }

    /// Watches the right-hand neighbour, and accuses the suspects that were skipped to reach it.
    /// Their original accuser may fail too, and no other member would then repeat the suspicion.
    fn update_neighbour(&mut self, cx: &mut Cx<'_>) {
        let (skipped, wanted) = self.ring(cx.group());
        let adopted: Vec<Uuid> = skipped.into_iter().filter(|m| self.accused.insert(*m)).collect();
        if adopted.iter().any(|m| self.cleared.get(m).is_none_or(|c| c.backoff_until <= cx.now)) {
            self.announce(cx);
        } else if !adopted.is_empty() {
            cx.mark(Mark::AdoptedSuspicionDelayed);
            // These accusations may have crossed their withdrawal. If they were repeated at once, they
            // could do so again, and circulate forever.
            if cx.armed(REPEAT).is_none() {
                self.repeat_after = self.config.suspect_msg_interval;
                cx.arm(REPEAT, cx.now + self.repeat_after);
            }
        }
        if wanted == self.watch.neighbour() {
            return;
        }
        self.stop_watching(cx);
        if let Some(neighbour) = wanted {
            self.connect_to(neighbour, cx);
        }
    }

    fn stop_watching(&mut self, cx: &mut Cx<'_>) {
        match self.watch {
            Watch::None => {}
            Watch::Searching { neighbour } => {
                self.give_up_search(neighbour, ScanPurpose::Watch, cx)
            }
            Watch::Connected { conn, .. } => self.stream(StreamOp::Close { conn }, cx),
            Watch::Waiting { .. } => cx.disarm(RETRY),
        }
        self.watch = Watch::None;
    }

    fn connect_to(&mut self, neighbour: Uuid, cx: &mut Cx<'_>) {
        if self.search(neighbour, ScanPurpose::Watch, cx) {
            self.watch = Watch::Searching { neighbour };
        } else {
            // An unknown address is no evidence of failure. Request it.
            self.wait(neighbour, ADDRESS_WAIT, cx);
            if let Some(announced) = &self.announced {
                return announced.request(neighbour, cx);
            }
            let wanted = Some([neighbour].into());
            let request = DiscoveryEvent::FindMembers { purpose: Purpose::Addresses, wanted };
            cx.raise(Dir::Down, request);
        }
    }

    fn wait(&mut self, neighbour: Uuid, time: Duration, cx: &mut Cx<'_>) {
        self.watch = Watch::Waiting { neighbour };
        cx.arm(RETRY, cx.now + time);
    }

    /// Starts a search for `member`. Returns `false` if its address is unknown.
    fn search(&mut self, member: Uuid, purpose: ScanPurpose, cx: &mut Cx<'_>) -> bool {
        let at = match &self.announced {
            Some(announced) => announced.of(member, cx),
            None => cx.address_of(member),
        };
        let Some(at) = at else { return false };
        let search = PortScan::new(member, at, purpose);
        self.dial(search, cx);
        true
    }

    /// Tries the next port of a search.
    fn dial(&mut self, mut search: PortScan, cx: &mut Cx<'_>) {
        let conn = ConnId(self.next_conn);
        self.next_conn += 1;
        let to = search.dial(conn, self.announced.is_none().then(|| self.config.monitor_ports()));
        self.stream(StreamOp::Connect { conn, to }, cx);
        cx.arm(TimerKey(SEARCH + conn.0), cx.now + self.config.connect_timeout);
        self.searches.push(search);
    }

    fn take_search(&mut self, conn: ConnId, cx: &mut Cx<'_>) -> Option<PortScan> {
        let i = self.searches.iter().position(|s| s.conn == conn)?;
        cx.disarm(TimerKey(SEARCH + conn.0));
        Some(self.searches.swap_remove(i))
    }

    fn give_up_search(&mut self, member: Uuid, purpose: ScanPurpose, cx: &mut Cx<'_>) {
        let of = |s: &&PortScan| s.member == member && s.purpose == purpose;
        if let Some(conn) = self.searches.iter().find(of).map(|s| s.conn) {
            self.take_search(conn, cx);
            self.stream(StreamOp::Close { conn }, cx);
        }
    }

    /// Advances a search with the outcome for its current port.
    fn on_probe_outcome(&mut self, conn: ConnId, outcome: ProbeOutcome, cx: &mut Cx<'_>) {
        let Some(mut search) = self.take_search(conn, cx) else { return };
        let is_open = !matches!(outcome, ProbeOutcome::Refused | ProbeOutcome::Closed);
        if is_open && (outcome != ProbeOutcome::Member || search.purpose != ScanPurpose::Watch) {
            self.stream(StreamOp::Close { conn }, cx);
        }
        if outcome == ProbeOutcome::Closed {
            // The port accepted the connection, but its process ended before it responded.
            self.ports.entry(search.member).or_insert(PortHistory::Accepted);
        }
        if search.purpose == ScanPurpose::Verify && search.is_still_accepted(outcome) {
            cx.raise(Dir::Up, FailureEvent::ConnectionInconclusive(search.member));
        }
        if outcome == ProbeOutcome::Member {
            if !self.is_proxied(search.member) {
                self.ports.insert(search.member, PortHistory::Accepted);
            }
            if search.purpose == ScanPurpose::Watch {
                self.watch = Watch::Connected { neighbour: search.member, conn };
            }
            return;
        }
        if search.advance(outcome, self.config.port_range) {
            return self.dial(search, cx);
        }
        let history = self.ports.get(&search.member).copied();
        let absent = search.absent
            && !self.is_proxied(search.member)
            && match search.purpose {
                ScanPurpose::Verify => {
                    history == Some(PortHistory::Accepted) && !cx.group().has_untrusted_sockets
                }
                ScanPurpose::Watch | ScanPurpose::Coordinator => {
                    history != Some(PortHistory::Firewalled)
                }
            };
        match (search.purpose, absent) {
            (ScanPurpose::Watch | ScanPurpose::Coordinator, true) => {
                self.on_failure_evidence(search.member, Evidence::NotListening, cx);
            }
            (ScanPurpose::Watch, false) => {
                self.unreachable += 1;
                let member = search.member;
                cx.trace(|| Trace::MonitorUnreachable { member });
                self.wait(search.member, self.config.suspect_msg_interval, cx);
            }
            (ScanPurpose::Verify, true) => {
                cx.raise(Dir::Up, FailureEvent::AllPortsRefused(search.member))
            }
            (ScanPurpose::Verify | ScanPurpose::Coordinator, false) => {}
        }
    }

    /// Handles evidence that `member` has failed.
    fn on_failure_evidence(&mut self, member: Uuid, why: Evidence, cx: &mut Cx<'_>) {
        let backoff = self.cleared.get(&member).map(|c| c.backoff_until);
        let watched = self.watch.neighbour() == Some(member);
        if watched {
            // The evidence may come from an earlier connection, while another is open or being made.
            cx.mark_if(Mark::SuspicionEndsSearch, || {
                self.searches.iter().any(PortScan::is_for_watch)
            });
            self.stop_watching(cx);
        }
        if let Some(until) = backoff.filter(|until| cx.now < *until) {
            if watched {
                self.wait(member, until.since(cx.now), cx);
            }
            return;
        }
        let by = cx.local();
        self.suspects.insert(member, Suspicion { member, by, why });
        self.accused.insert(member);
        self.accused.extend(self.ring(cx.group()).0);
        self.is_isolated = self.suspects.len() + 1 == cx.group().members().len()
            && self.suspects.values().any(|s| s.why == Evidence::ConnectionClosed);
        cx.trace(|| Trace::UnverifiedSuspicion { member, by, why });
        // The announcement has no field for the evidence, so this member's history records it.
        let notice =
            crate::Notice::new(crate::protocols::gms::SERVICE, Suspicion { member, by, why });
        cx.notify_app(crate::AppEvent::Notice(notice));
        self.announce(cx);
        self.update_neighbour(cx);
    }

    /// Announces new accusations.
    fn announce(&mut self, cx: &mut Cx<'_>) {
        self.repeat_after = FIRST_REPETITION.min(self.config.suspect_msg_interval);
        self.announce_to_oldest(cx);
    }

    /// Repeats the announcement, which is unreliable. It goes to all members once the delay has reached
    /// its maximum.
    fn repeat_announcement(&mut self, cx: &mut Cx<'_>) {
        if self.repeat_after >= self.config.suspect_msg_interval {
            return self.announce_to(None, cx);
        }
        self.repeat_after = (self.repeat_after * 2).min(self.config.suspect_msg_interval);
        self.announce_to_oldest(cx);
    }

    /// In a large TCP group, a multicast would open a connection to every member, so only those that may
    /// have to act are told. In any other group, all are.
    fn announce_to_oldest(&mut self, cx: &mut Cx<'_>) {
        let members = cx.group().members();
        let is_costly = members.len() > 2 * FIRST_RECIPIENTS
            && members.iter().copied().all(crate::types::capabilities::is_rgroups)
            && cx.has_connections();
        if !is_costly {
            return self.announce_to(None, cx);
        }
        let survivors = members.iter().copied().filter(|m| !self.suspects.contains_key(m));
        let oldest: Vec<Uuid> =
            survivors.take(FIRST_RECIPIENTS).filter(|m| *m != cx.local()).collect();
        self.announce_to(Some(&oldest), cx);
    }

    /// Sends the members that this member accuses to `recipients`, or multicasts them.
    fn announce_to(&mut self, recipients: Option<&[Uuid]>, cx: &mut Cx<'_>) {
        if self.accused.is_empty() {
            return cx.disarm(REPEAT);
        }
        let was_connected = |m: &Uuid| self.ports.get(m) == Some(&PortHistory::Accepted);
        let (connected, others): (Vec<Uuid>, _) =
            self.accused.iter().partition(|m| was_connected(m));
        let mut send = |message: WireMessage| {
            let Some(recipients) = recipients else { return cx.send_down(message) };
            for to in recipients {
                cx.send_down(WireMessage { dest: Some((*to).into()), ..message.clone() });
            }
        };
        if !connected.is_empty() {
            let message = self.announcement(FdSock2Kind::Suspect, connected.into_iter());
            send(message.with_extension(Extension::SuspectsWereReachable));
        }
        if !others.is_empty() {
            send(self.announcement(FdSock2Kind::Suspect, others.into_iter()));
        }
        cx.arm(REPEAT, cx.now + self.repeat_after);
        self.pass_up(cx);
    }

    /// Passes the suspects up the stack if this member would be coordinator without them. Called
    /// whenever the suspects change or this member may have moved into that position.
    fn pass_up(&mut self, cx: &mut Cx<'_>) {
        self.suspect_events += u64::from(report_suspects(&self.suspects, cx));
    }

    /// Records another member's statement that the monitor port of `member` has accepted a
    /// connection. Reports that it refuses them now if `member` is already being verified.
    fn on_witnessed(&mut self, member: Uuid, cx: &mut Cx<'_>) {
        if self.ports.contains_key(&member) || member == cx.local() || !cx.is_member(member) {
            return;
        }
        self.ports.insert(member, PortHistory::Accepted);
        if self.suspects.contains_key(&member) {
            self.verify(member, cx);
        }
    }

    /// Starts to scan the ports of a suspect, unless such a scan is running.
    fn verify(&mut self, member: Uuid, cx: &mut Cx<'_>) {
        let verifies = |s: &PortScan| s.member == member && s.purpose == ScanPurpose::Verify;
        if !self.leaving && !self.searches.iter().any(verifies) {
            self.search(member, ScanPurpose::Verify, cx);
        }
    }

    /// Handles a SUSPECT message from `by`.
    fn receive_suspects(&mut self, by: Uuid, members: &[Address], cx: &mut Cx<'_>) {
        let mut list: Vec<Uuid> = members.iter().filter_map(Address::uuid).collect();
        list.retain(|m| *m != cx.local() && cx.is_member(*m));
        let repeated = list.iter().any(|m| self.suspects.contains_key(m));
        for member in list.iter().copied() {
            let reported = Suspicion { member, by, why: Evidence::ReportedByPeer };
            self.suspects.entry(member).or_insert(reported);
        }
        cx.arm(EXPIRE, cx.now + self.config.suspect_msg_interval * 3);
        self.pass_up(cx);
        self.update_neighbour(cx);
        if repeated {
            self.probe_acting_coordinator(by, cx);
        }
    }

    /// Probes the acting coordinator after a suspicion was repeated. The repetition means that the
    /// coordinator has not excluded the suspect, or that the view that does so did not arrive.
    ///
    /// The coordinator may have crashed with no member watching it: its left neighbour may be dead
    /// too, or the accuser may have a view without it that did not reach this member.
    fn probe_acting_coordinator(&mut self, accuser: Uuid, cx: &mut Cx<'_>) {
        let suspects = all_suspects(&self.suspects, cx);
        let acting = acting_coordinator(&suspects, |m| can_coordinate(m, cx), cx);
        if acting == cx.local() || acting == accuser {
            return;
        }
        let known = self.searches.iter().any(|s| s.member == acting) || self.is_watched(acting);
        if !known && !self.leaving {
            self.search(acting, ScanPurpose::Coordinator, cx);
        }
    }

    /// Returns whether connections to `m` are known to pass through a proxy.
    fn is_proxied(&self, m: Uuid) -> bool {
        self.is_behind_proxy || self.ports.get(&m) == Some(&PortHistory::Proxied)
    }

    fn is_watched(&self, m: Uuid) -> bool {
        matches!(self.watch, Watch::Connected { neighbour, .. } if neighbour == m)
    }

    /// Clears the suspicions of members that are alive. Returns those that were suspected.
    fn clear(&mut self, list: impl IntoIterator<Item = Uuid>, cx: &mut Cx<'_>) -> Vec<Uuid> {
        let mut cleared = Vec::new();
        for m in list {
            self.give_up_search(m, ScanPurpose::Verify, cx);
            if let Some(suspicion) = self.suspects.remove(&m) {
                if suspicion.why == Evidence::NotListening && !self.is_isolated {
                    self.ports.insert(m, PortHistory::Firewalled);
                    cx.notify_app(AppEvent::Network(NetworkNotice::MonitorRefused { member: m }));
                }
                self.accused.remove(&m);
                let entry = self.cleared.entry(m).or_default();
                let time = SUSPICION_BACKOFF * 2u32.saturating_pow(entry.times.min(8));
                entry.times += 1;
                entry.backoff_until = cx.now + time.min(MAX_SUSPICION_BACKOFF);
                cleared.push(m);
            }
        }
        if self.accused.is_empty() {
            cx.disarm(REPEAT);
        }
        self.update_neighbour(cx);
        cleared
    }

    /// Drops the state of departed members. A suspect that remains in the view is announced again
    /// only if this member accuses it.
    fn on_view(&mut self, cx: &mut Cx<'_>) {
        if let Some(announced) = &mut self.announced {
            announced.on_view(cx);
        }
        let group = cx.group();
        self.suspects.retain(|m, _| group.is_member(*m));
        self.accused.retain(|m| group.is_member(*m));
        self.ports.retain(|m, _| group.is_member(*m));
        self.cleared.retain(|m, _| group.is_member(*m));
        let gone: Vec<Uuid> =
            self.searches.iter().map(|s| s.member).filter(|m| !group.is_member(*m)).collect();
        for m in gone {
            self.give_up_search(m, ScanPurpose::Verify, cx);
            self.give_up_search(m, ScanPurpose::Coordinator, cx);
        }
        if self.accused.is_empty() {
            cx.disarm(REPEAT);
        }
        self.keep_former_watch(cx);
        self.update_neighbour(cx);
    }

    /// Keeps the connection to a neighbour that a new view has only moved further away. If that is the
    /// coordinator and it crashes before it has answered the joiner, nobody else would notice.
    fn keep_former_watch(&mut self, cx: &mut Cx<'_>) {
        if self.former_watch.is_some_and(|(member, _)| !cx.is_member(member)) {
            self.end_former_watch(cx);
        }
        if let Watch::Connected { neighbour, conn } = self.watch
            && cx.is_member(neighbour)
            && self.ring(cx.group()).1.is_some_and(|wanted| wanted != neighbour)
        {
            self.end_former_watch(cx);
            self.former_watch = Some((neighbour, conn));
            self.watch = Watch::None;
            cx.arm(END_OVERLAP, cx.now + OVERLAP);
        }
    }

    fn end_former_watch(&mut self, cx: &mut Cx<'_>) {
        if let Some((_, conn)) = self.former_watch.take() {
            self.stream(StreamOp::Close { conn }, cx);
            cx.disarm(END_OVERLAP);
        }
    }

    fn on_frame(&mut self, peer: SocketAddr, frame: Bytes, cx: &mut Cx<'_>) {
        let (src, header) = match decode_frame(frame) {
            Ok(parts) => parts,
            Err(error) => return cx.drop_undecodable(error, Some(peer)),
        };
        match header.kind {
            FdSock2Kind::Connect => {
                let cluster = cx.group().cluster_name.clone();
                // A member that is behind a proxy lists itself. JGroups ignores the list.
                let proxied = self.is_behind_proxy.then(|| cx.local().into());
                let header = FdSock2Header {
                    kind: FdSock2Kind::ConnectResponse,
                    members: proxied.into_iter().collect(),
                    cluster: Some(cluster),
                    server: Some(cx.local().into()),
                };
                self.stream(StreamOp::Reply { peer, frame: encode_frame(header, cx) }, cx);
            }
            FdSock2Kind::ConnectResponse => {
                let listener = header.server.as_ref().and_then(Address::uuid);
                let same_cluster = header.cluster.as_ref() == Some(&cx.group().cluster_name);
                // The response names the member that listens at `peer`, so it is the outcome for
                // every search that is waiting for a response from that address.
                let waiting = self.searches.iter().filter(|s| s.awaiting && s.dialled == peer);
                for (conn, member) in waiting.map(|s| (s.conn, s.member)).collect::<Vec<_>>() {
                    let is_wanted = listener == Some(member) && same_cluster;
                    if is_wanted && !header.members.is_empty() {
                        self.ports.insert(member, PortHistory::Proxied);
                    }
                    let outcome =
                        if is_wanted { ProbeOutcome::Member } else { ProbeOutcome::OtherMember };
                    self.on_probe_outcome(conn, outcome, cx);
                }
            }
            FdSock2Kind::Suspect | FdSock2Kind::Unsuspect => {
                cx.drop_from_peer(DropReason::Malformed, Some(src));
            }
        }
    }

    fn on_closed(&mut self, conn: ConnId, graceful: bool, cx: &mut Cx<'_>) {
        if let Some((member, _)) = self.former_watch.take_if(|(_, former)| *former == conn) {
            cx.disarm(END_OVERLAP);
            let may_be_deliberate = self.announced.is_none() && !cx.group().wire.announces_close();
            if !graceful && !may_be_deliberate && !self.is_proxied(member) {
                self.on_failure_evidence(member, Evidence::ConnectionClosed, cx);
            }
            return;
        }
        match self.watch {
            Watch::Connected { neighbour, conn: watched } if watched == conn => {
                if graceful || self.is_proxied(neighbour) {
                    // A leave, whose view is in flight, or possibly the restart of a proxy.
                    self.wait(neighbour, GRACE, cx);
                } else if self.announced.is_none() && !cx.group().wire.announces_close() {
                    // The close may be deliberate, so only a refused connection is evidence.
                    self.connect_to(neighbour, cx);
                } else {
                    self.on_failure_evidence(neighbour, Evidence::ConnectionClosed, cx);
                }
            }
            _ => self.on_probe_outcome(conn, ProbeOutcome::Closed, cx),
        }
    }

    /// Builds a multicast about `members`.
    fn announcement(&self, kind: FdSock2Kind, members: impl Iterator<Item = Uuid>) -> WireMessage {
        let members = members.map(Address::from).collect();
        let header = FdSock2Header { kind, members, cluster: None, server: None };
        let header = match self.announced {
            Some(_) => announced::equivalent_header(header),
            None => Header::FdSock2(Box::new(header)),
        };
        WireMessage::multicast(Body::Empty).with_header(self.id(), header)
    }

    fn stream(&self, op: StreamOp, cx: &mut Cx<'_>) {
        cx.net(NetOp::Stream(self.id(), op));
    }

    fn id(&self) -> ProtId {
        if self.announced.is_some() { ProtId::FD_SOCK } else { ProtId::FD_SOCK2 }
    }
}

fn encode_frame(header: FdSock2Header, cx: &Cx<'_>) -> Bytes {
    FdSock2Frame { src: Some(cx.local().into()), header }.to_bytes()
}

fn decode_frame(frame: Bytes) -> Result<(Uuid, FdSock2Header), DecodeError> {
    let at = frame.len();
    let FdSock2Frame { src, header } = FdSock2Frame::from_bytes(frame)?;
    let no_source = DecodeError { what: "FD_SOCK2 source", kind: DecodeErrorKind::BadValue, at };
    Ok((src.as_ref().and_then(Address::uuid).ok_or(no_source)?, header))
}

impl Protocol for FdSock2 {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests { events: true, deferrable_timers: true, ..Interests::default() },
            provides: &[Facility::FailureDetection],
            needs_below: &[Facility::Transport],
            needs_above: &[Facility::Membership],
            ..Spec::jgroups(self.id())
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.leaving = true;
        self.end_former_watch(cx);
        self.update_neighbour(cx);
        for search in core::mem::take(&mut self.searches) {
            self.stream(StreamOp::Close { conn: search.conn }, cx);
        }
        self.suspects.clear();
        self.accused.clear();
        self.cleared.clear();
        self.ports.clear();
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let is_unlocated =
            |m: &Uuid| self.announced.as_ref().is_some_and(|a| a.of(*m, cx).is_none());
        let unlocated = self.watch.neighbour().filter(is_unlocated);
        let mut mine = Vec::new();
        batch.retain(|m| {
            let Some(header) = m.headers.remove(self.id()) else { return true };
            mine.push((header, core::mem::take(m)));
            false
        });
        for (header, message) in mine {
            if src == cx.local() {
                // A loopback message, already processed when it was sent.
                continue;
            }
            let header = match (header, &mut self.announced) {
                (Header::FdSock2(header), None) => Some(*header),
                (Header::FdSock(header), Some(announced)) => {
                    announced.receive(src, *header, &message.body, cx)
                }
                _ => None,
            };
            let Some(h) = header else { continue };
            if !cx.is_member(src) {
                cx.drop_from_peer(DropReason::NotAMember, Some(src));
                continue;
            }
            match h.kind {
                FdSock2Kind::Suspect => {
                    if message.headers.extensions().any(|e| *e == Extension::SuspectsWereReachable)
                    {
                        for suspect in h.members.iter().filter_map(Address::uuid) {
                            self.on_witnessed(suspect, cx);
                        }
                    }
                    self.receive_suspects(src, &h.members, cx);
                }
                FdSock2Kind::Unsuspect => {
                    self.clear(h.members.iter().filter_map(Address::uuid), cx);
                }
                FdSock2Kind::Connect | FdSock2Kind::ConnectResponse => {
                    cx.drop_from_peer(DropReason::Malformed, Some(src));
                }
            }
        }
        // Connect at once to a neighbour whose address has just been announced.
        if let (Watch::Waiting { neighbour }, Some(announced)) = (self.watch, &self.announced)
            && unlocated == Some(neighbour)
            && announced.of(neighbour, cx).is_some()
        {
            cx.disarm(RETRY);
            self.connect_to(neighbour, cx);
        }
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Membership(MembershipEvent::Connect)) => self.leaving = false,
            (Dir::Down, Event::Membership(MembershipEvent::Disconnect)) => {
                self.leaving = true;
                self.end_former_watch(cx);
                self.update_neighbour(cx);
            }
            (Dir::Down, Event::Membership(MembershipEvent::View(_))) => {
                self.on_view(cx);
                self.pass_up(cx);
            }
            (
                Dir::Down,
                Event::Membership(MembershipEvent::Leaves(_) | MembershipEvent::LacksView(_)),
            ) => self.pass_up(cx),
            (Dir::Down, Event::Failure(FailureEvent::Verify(list))) => {
                // The verification layer above is probing these suspects. Check whether they still
                // listen on a monitor port, so that it can stop waiting early if they do not.
                for m in list {
                    if self.is_proxied(*m) {
                        cx.raise(Dir::Up, FailureEvent::ConnectionInconclusive(*m));
                    } else if cx.is_member(*m) {
                        self.verify(*m, cx);
                    }
                }
            }
            // GMS passes an exclusion down only if the coordinator is a JGroups member, which does
            // not accept a leave request on behalf of another member. Report the members as
            // suspects instead.
            (Dir::Down, Event::Membership(MembershipEvent::Exclude(list))) => {
                cx.send_down(self.announcement(FdSock2Kind::Suspect, list.iter().copied()));
            }
            (Dir::Down, Event::Failure(FailureEvent::Unsuspect(list))) => {
                let cleared = self.clear(list.iter().copied(), cx);
                if !cleared.is_empty() {
                    cx.send_down(self.announcement(FdSock2Kind::Unsuspect, cleared.into_iter()));
                }
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            RETRY => {
                if let Watch::Waiting { neighbour } = self.watch {
                    self.watch = Watch::None;
                    if !self.leaving && cx.is_member(neighbour) {
                        self.connect_to(neighbour, cx);
                    }
                }
            }
            END_OVERLAP => self.end_former_watch(cx),
            REPEAT => self.repeat_announcement(cx),
            EXPIRE => {
                cx.mark_if(Mark::ReportedSuspicionExpired, || {
                    self.suspects.keys().any(|m| !self.accused.contains(m))
                });
                self.suspects.retain(|m, _| self.accused.contains(m));
            }
            TimerKey(n) => {
                self.on_probe_outcome(ConnId(n.saturating_sub(SEARCH)), ProbeOutcome::Silent, cx)
            }
        }
    }

    fn on_net(&mut self, ev: NetEvent, cx: &mut Cx<'_>) {
        let NetEvent::Stream(_, ev) = ev else { return };
        match ev {
            StreamEvent::Connected { conn } if self.announced.is_some() => {
                self.on_probe_outcome(conn, ProbeOutcome::Member, cx);
            }
            StreamEvent::Connected { conn } => {
                if let Some(search) = self.searches.iter_mut().find(|s| s.conn == conn) {
                    let header = FdSock2Header {
                        kind: FdSock2Kind::Connect,
                        members: Vec::new(),
                        cluster: None,
                        server: Some(search.member.into()),
                    };
                    search.awaiting = true;
                    self.stream(StreamOp::Send { conn, frame: encode_frame(header, cx) }, cx);
                }
            }
            StreamEvent::Failed { conn, refused } => {
                let outcome = if refused { ProbeOutcome::Refused } else { ProbeOutcome::Silent };
                self.on_probe_outcome(conn, outcome, cx);
            }
            StreamEvent::Frame { peer, frame } => self.on_frame(peer, frame, cx),
            StreamEvent::Proxied => self.is_behind_proxy = true,
            StreamEvent::Closed { conn, graceful } => self.on_closed(conn, graceful, cx),
        }
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        match query {
            Query::Suspects(reply) => reply.send(self.suspects.values().copied().collect()),
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let connected = matches!(self.watch, Watch::Connected { .. });
        out("connected", u64::from(connected));
        out("behind_proxy", u64::from(self.is_behind_proxy));
        out("num_suspected_members", self.suspects.len() as u64);
        out("num_suspect_events", self.suspect_events);
        out("num_unreachable", self.unreachable);
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.only_members(self.suspects.keys(), "the suspects");
        check.only_members(&self.accused, "the accused");
        check.timer(matches!(self.watch, Watch::Waiting { .. }), RETRY, "the next search");
        for search in &self.searches {
            check.timer(true, TimerKey(SEARCH + search.conn.0), "a connection attempt");
            let is_awaited = self.watch == Watch::Searching { neighbour: search.member };
            check.require(
                is_awaited || !search.is_for_watch(),
                "only the neighbour is to be watched",
            );
        }
        if let Watch::Searching { neighbour } = self.watch {
            let is_searched = self.searches.iter().any(|search| search.member == neighbour);
            check.require(is_searched, "a search for the neighbour is running");
        }
        if check.is_at_rest() {
            check.empty(self.suspects.len(), "suspects");
            check.empty(self.accused.len(), "accused members");
            check.only_members(self.cleared.keys(), "the cleared suspects");
            check.only_members(self.ports.keys(), "the monitor ports");
            let is_watching = matches!(self.watch, Watch::Connected { .. });
            check.require(
                is_watching || check.group().members().len() == 1,
                "the neighbour is watched",
            );
        }
    }
}
