//! Finds a busy topic that most members read, and that would cost less as IP multicasts.
//!
//! It keeps one candidate instead of a counter per topic, as in the majority vote of Boyer and Moore (1981).

use super::SERVICE;
use crate::wire::route::{Route, RouteFrame};
use crate::wire::session::RouteHash;
use crate::{AppEvent, Cx, Notice, Query, Time};
use core::time::Duration;

/// The least number of subscribers at which the copies matter.
const MIN_SUBSCRIBERS: usize = 4;
/// The bytes of further copies that make a topic busy, if they are sent within [`PERIOD`].
const THRESHOLD: u64 = 50_000_000;
const PERIOD: Duration = Duration::from_secs(10);
const REPEAT_AFTER: Duration = Duration::from_secs(3_600);

/// The body of a [`Notice`]: this member sends many copies of a topic, although its transport has IP multicast.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CostlyFanOut {
    /// The topic.
    pub route: Route,
    /// The number of members that subscribe to it.
    pub subscribers: usize,
}

#[derive(Debug, Default)]
pub(super) struct FanOutMonitor {
    candidate: RouteHash,
    /// The bytes by which the copies of the candidate exceed those of the other topics in this period.
    lead: u64,
    period_end: Time,
    next_notice: Time,
}

impl FanOutMonitor {
    /// Returns whether a topic with this many subscribers is to be [recorded](FanOutMonitor::record).
    #[inline]
    pub(super) fn is_wide(subscribers: usize, members: usize) -> bool {
        subscribers >= MIN_SUBSCRIBERS && subscribers > members / 2
    }

    /// Counts `bytes` that go to each of the `subscribers`. `payload` is one of those messages.
    pub(super) fn record(
        &mut self,
        route: RouteHash,
        payload: &[u8],
        bytes: u64,
        subscribers: usize,
        cx: &mut Cx<'_>,
    ) {
        if cx.now >= self.period_end {
            self.period_end = cx.now + PERIOD;
            self.lead = 0;
        }
        let copies = bytes * (subscribers as u64 - 1);
        if route == self.candidate {
            self.lead += copies;
        } else if copies > self.lead {
            self.candidate = route;
            self.lead = copies - self.lead;
        } else {
            self.lead -= copies;
        }
        if route != self.candidate || self.lead < THRESHOLD || cx.now < self.next_notice {
            return;
        }
        let Some(frame) = RouteFrame::read(payload) else { return };
        self.next_notice = cx.now + REPEAT_AFTER;
        if cx.ask_below(|reply| Query::HasMulticast(reply)) == Some(true) {
            let notice = CostlyFanOut { route: frame.route.to_vec().into(), subscribers };
            cx.notify_app(AppEvent::Notice(Notice::new(SERVICE, notice)));
        }
    }
}
