//! The receiver's side of route windows: answers probes as the readers consume.

use crate::driver::delivery::{Routes, Source};
use rgroups_core::wire::route::{Route, RouteOffset};
use rgroups_core::{Uuid, View};
use std::collections::{BTreeMap, BTreeSet};

/// The latest probe of a window whose messages are not all consumed.
#[derive(Debug)]
struct Probed {
    window: u64,
    offset: u64,
    /// The backlog at the last report, or when the probe arrived.
    backlog: Option<u64>,
    /// Whether the probe was a repetition, which shows that the window is full.
    is_full: bool,
}

#[derive(Debug, Default)]
pub(super) struct Reports {
    probes: BTreeMap<(Source, Route), Probed>,
    /// Under total order, the multicast backlog of a route beyond which it counts against every sender.
    share_of_others: Option<u64>,
}

impl Reports {
    pub(super) fn is_empty(&self) -> bool {
        self.probes.is_empty()
    }

    pub(super) fn probed(&mut self, from: Uuid, probe: RouteOffset) {
        let RouteOffset { route, multicast, window, offset } = probe;
        let key = ((from, multicast), route);
        let is_full =
            self.probes.get(&key).is_some_and(|p| p.window == window && p.offset == offset);
        self.probes.insert(key, Probed { window, offset, backlog: None, is_full });
    }

    /// Returns the routes on which a sender waits for room in its window.
    pub(super) fn full_routes(&self) -> BTreeSet<Route> {
        let full = self.probes.iter().filter(|(_, probed)| probed.is_full);
        full.map(|((_, route), _)| route.clone()).collect()
    }

    /// Returns the reports that are due, with their destinations: one for each new probe, and one
    /// whenever the backlog has shrunk by `step` bytes or to nothing.
    pub(super) fn due(&mut self, routes: &Routes, step: u64) -> Vec<(Uuid, RouteOffset)> {
        let mut reports = Vec::new();
        self.probes.retain(|(source, route), probed| {
            // This may include messages that followed the probe, which only understates progress.
            // So does the backlog of a prefix, which counts against each of its topics.
            let mut backlog = 0;
            for credit in routes.held_credits(route) {
                backlog = backlog.max(credit.of(*source));
                if let (Some(share), (_, true)) = (self.share_of_others, source) {
                    backlog = backlog.max(credit.of_multicasts().saturating_sub(share));
                }
            }
            if backlog == 0 || probed.backlog.is_none_or(|earlier| backlog + step <= earlier) {
                probed.backlog = Some(backlog);
                let (to, multicast) = *source;
                let offset = probed.offset.saturating_sub(backlog);
                let window = probed.window;
                reports.push((to, RouteOffset { route: route.clone(), multicast, window, offset }));
            }
            backlog > 0
        });
        reports
    }

    pub(super) fn install(&mut self, view: &View, share_of_others: Option<u64>) {
        self.share_of_others = share_of_others;
        self.probes.retain(|((member, _), _), _| view.contains(*member));
    }
}
