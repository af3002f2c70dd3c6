//! Limits the share of the credit that one named route can hold (docs/internals/flow-control.md).
//!
//! A *route window* counts the bytes that were sent on a route to one destination. Probes follow
//! the messages, and each receiver [reports](crate::driver::backpressure) the offset up to which
//! it has consumed them. Offsets are absolute, so the next probe repairs the effect of a cancelled
//! send, a lost report or a merge. This is QUIC's `MAX_STREAM_DATA` (RFC 9000, section 4.1), except
//! that a route with little traffic costs no message and no state at the receiver.

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::flow::{MfcConfig, SlowMember, UfcConfig};
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::types::capabilities::is_rgroups;
use rgroups_core::wire::route::{Route, RouteOffset};
use rgroups_core::{Uuid, VecMap, View};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of routes at which those with the fewest outstanding bytes are forgotten.
const MAX_ROUTES: usize = 8192;
/// The number of probes while a window is filled once.
const PROBES_PER_WINDOW: u64 = 4;

/// A member, or `None` for all.
pub(crate) type Dest = Option<Uuid>;

#[derive(Debug)]
struct Window {
    number: u64,
    sent: u64,
    /// The value of `sent` at the last probe.
    probed: u64,
    /// The offset that each receiver has reported.
    reported: VecMap<Uuid, u64>,
    /// The offset up to which all receivers have consumed.
    consumed: u64,
    /// Whether a message did not fit since the last [`RouteWindows::repeat_probes`].
    was_full: bool,
}

impl Window {
    fn fits(&self, consumed: u64, cost: u64, size: u64) -> bool {
        let outstanding = self.sent - consumed;
        outstanding == 0 || outstanding + cost <= size
    }

    fn consumed_by(&self, member: Uuid) -> u64 {
        self.reported.get(&member).copied().unwrap_or(0).max(self.consumed)
    }

    fn advance(&mut self, receivers: &[Uuid]) {
        self.consumed = receivers.iter().map(|m| self.consumed_by(*m)).min().unwrap_or(self.sent);
    }

    fn probe(&mut self, route: &Route, dest: Dest) -> (Dest, RouteOffset) {
        self.probed = self.sent;
        let multicast = dest.is_none();
        (
            dest,
            RouteOffset { route: route.clone(), multicast, window: self.number, offset: self.sent },
        )
    }
}

/// The route windows of a sender.
#[derive(Debug, Default)]
pub(crate) struct RouteWindows {
    windows: BTreeMap<Route, VecMap<Dest, Window>>,
    last_number: u64,
    pub(super) members: Arc<[Uuid]>,
    has_total_order: bool,
    /// The size of a multicast window by the configuration, and in this view. `None` is unlimited.
    configured_multicast_size: Option<u64>,
    multicast_size: Option<u64>,
    unicast_size: Option<u64>,
    /// The probes to send after the messages that were counted.
    pub(super) probes: Vec<(Dest, RouteOffset)>,
}

impl RouteWindows {
    pub(crate) fn new(plan: &StackPlan) -> Self {
        // Flow control excludes a slow member only if it holds all of the credit.
        let size = |credit: u64, policy| (policy != SlowMember::Exclude).then_some(credit / 4 * 3);
        let mfc = plan.config::<MfcConfig>();
        let ufc = plan.config::<UfcConfig>();
        Self {
            has_total_order: plan.config::<SequencerConfig>().is_some(),
            configured_multicast_size: mfc.and_then(|c| size(c.max_credits.0, c.slow_member)),
            unicast_size: ufc.and_then(|c| size(c.max_credits.0, c.slow_member)),
            ..Self::default()
        }
    }

    fn size(&self, dest: Dest) -> Option<u64> {
        match dest {
            None => self.multicast_size,
            Some(member) if is_rgroups(member) && self.members.contains(&member) => {
                self.unicast_size
            }
            Some(_) => None,
        }
    }

    /// Returns whether a message of `cost` bytes fits. If not, asks the receivers for a report.
    pub(super) fn has_room(&mut self, route: &Route, dest: Dest, cost: u64) -> bool {
        let Some(size) = self.size(dest) else { return true };
        let Some(window) = self.windows.get_mut(route).and_then(|all| all.get_mut(&dest)) else {
            return true;
        };
        if window.fits(window.consumed, cost, size) {
            return true;
        }
        window.was_full = true;
        if window.probed < window.sent {
            self.probes.push(window.probe(route, dest));
        }
        false
    }

    /// Counts a message, whether or not it fits.
    pub(super) fn spend(&mut self, route: &Route, dest: Dest, cost: u64) {
        let Some(size) = self.size(dest) else { return };
        let Some(window) = self.windows.get_mut(route).and_then(|all| all.get_mut(&dest)) else {
            return self.open(route, dest, cost, size);
        };
        window.sent += cost;
        if window.sent - window.probed >= size / PROBES_PER_WINDOW {
            self.probes.push(window.probe(route, dest));
        }
    }

    #[cold]
    fn open(&mut self, route: &Route, dest: Dest, cost: u64, size: u64) {
        let mut sent = cost;
        // Under total order, earlier senders may hold the route's whole share. A new window therefore starts
        // almost full, until the receivers have reported.
        if dest.is_none() && self.has_total_order {
            sent += size - size / 16;
        }
        if self.windows.len() >= MAX_ROUTES {
            self.forget_idle_routes();
        }
        self.last_number += 1;
        let number = self.last_number;
        let reported = VecMap::new();
        let mut window = Window { number, sent, probed: 0, reported, consumed: 0, was_full: false };
        if cost >= size / PROBES_PER_WINDOW {
            self.probes.push(window.probe(route, dest));
        }
        self.windows.entry(route.clone()).or_default().insert(dest, window);
    }

    /// Forgets half of the routes. The next report on such a route counts its backlog again.
    fn forget_idle_routes(&mut self) {
        let outstanding =
            |all: &VecMap<Dest, Window>| all.values().map(|w| w.sent - w.consumed).sum::<u64>();
        let mut amounts: Vec<u64> = self.windows.values().map(outstanding).collect();
        let (_, median, _) = amounts.select_nth_unstable(MAX_ROUTES / 2);
        self.windows.retain(|_, all| outstanding(all) > *median);
    }

    /// Under total order, returns the part of a route's share that belongs to all other senders.
    pub(crate) fn share_of_others(&self) -> Option<u64> {
        if !self.has_total_order {
            return None;
        }
        Some(self.configured_multicast_size? - self.multicast_size?)
    }

    /// Applies the report of the receiver `from`.
    pub(crate) fn consumed(&mut self, from: Uuid, report: &RouteOffset) {
        let dest = if report.multicast { None } else { Some(from) };
        if let Some(window) = self.windows.get_mut(&report.route).and_then(|all| all.get_mut(&dest))
            && window.number == report.window
        {
            let offset = report.offset.clamp(window.consumed_by(from), window.sent);
            window.reported.insert(from, offset);
            window.advance(receivers(&dest, &self.members));
        }
    }

    /// Returns the receivers because of which a message of `cost` bytes does not fit.
    pub(super) fn blockers(&self, route: &Route, dest: Dest, cost: u64) -> Vec<Uuid> {
        let window = self.windows.get(route).and_then(|all| all.get(&dest));
        let (Some(window), Some(size)) = (window, self.size(dest)) else { return Vec::new() };
        let receivers = receivers(&dest, &self.members).iter().copied();
        receivers.filter(|member| !window.fits(window.consumed_by(*member), cost, size)).collect()
    }

    /// Probes the full windows again, since a view change can lose a probe or a report.
    pub(crate) fn repeat_probes(&mut self) {
        for (route, all) in &mut self.windows {
            for (dest, window) in all {
                if std::mem::take(&mut window.was_full) {
                    self.probes.push(window.probe(route, *dest));
                }
            }
        }
    }

    pub(super) fn install(&mut self, view: &View) {
        self.members = Arc::clone(&view.members);
        // Under total order, all senders spend the sequencer's credit.
        let senders = if self.has_total_order { view.members.len() as u64 } else { 1 };
        self.multicast_size = None;
        if view.members.iter().all(|member| is_rgroups(*member)) {
            self.multicast_size = self.configured_multicast_size.map(|size| size / senders);
        }
        for all in self.windows.values_mut() {
            all.retain(|dest, window| {
                window.reported.retain(|member, _| view.contains(*member));
                window.advance(receivers(dest, &view.members));
                // Joiners have seen no probe.
                window.probed = window.consumed;
                dest.map_or(self.multicast_size.is_some(), |member| view.contains(member))
            });
        }
    }

    /// Panics if the offsets of a window are out of order, or it involves a former member.
    #[cfg(feature = "testing")]
    pub(super) fn check_invariants(&self) {
        for (route, all) in &self.windows {
            for (dest, window) in all {
                assert!(self.size(*dest).is_some(), "{route} has a stale window for {dest:?}");
                let is_ordered = window.consumed <= window.sent && window.probed <= window.sent;
                assert!(is_ordered, "an offset of {route} exceeds the sent bytes: {window:?}");
                let receivers = receivers(dest, &self.members);
                let is_known = window.reported.keys().all(|member| receivers.contains(member));
                assert!(is_known, "{route} keeps the report of a former member: {window:?}");
                let slowest = receivers.iter().map(|member| window.consumed_by(*member)).min();
                assert_eq!(Some(window.consumed), slowest, "{route} lags behind its reports");
            }
        }
    }
}

fn receivers<'a>(dest: &'a Dest, members: &'a [Uuid]) -> &'a [Uuid] {
    if dest.is_some() { dest.as_slice() } else { members }
}
