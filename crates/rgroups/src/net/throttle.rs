//! Limits the time that the event loop spends on connections that are not authenticated.
//!
//! Each listener, and each source address at a listener, has a leaky bucket. Reading an incoming
//! connection fills both, and it is not read while either is full. A successful handshake is
//! refunded, so members can connect at any rate.

use rgroups_core::node::Port;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// One source may use a twentieth of the time, and all sources of a listener an eighth.
const SOURCE_DIVISOR: u32 = 20;
const LISTENER_DIVISOR: u32 = 8;
/// The time in which a full bucket drains. The share of this period may be used in a burst.
const DRAIN_TIME: Duration = Duration::from_secs(2);

/// A listener, and a source address or `None` for all of them.
type Bucket = (Port, Option<IpAddr>);

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The time at which each bucket is empty. The share of a listener bounds their number.
    empty_at: BTreeMap<Bucket, Instant>,
}

fn buckets(port: Port, source: IpAddr) -> [(Bucket, u32); 2] {
    [((port, Some(source)), SOURCE_DIVISOR), ((port, None), LISTENER_DIVISOR)]
}

impl Throttle {
    /// Returns whether a connection from `source` to `port` may be read.
    pub(super) fn allows(&self, now: Instant, port: Port, source: IpAddr) -> bool {
        buckets(port, source)
            .iter()
            .all(|(bucket, _)| self.empty_at.get(bucket).is_none_or(|at| *at < now + DRAIN_TIME))
    }

    pub(super) fn charge(&mut self, now: Instant, port: Port, source: IpAddr, cost: Duration) {
        self.empty_at.retain(|_, at| *at > now);
        for (bucket, divisor) in buckets(port, source) {
            *self.empty_at.entry(bucket).or_insert(now) += cost * divisor;
        }
    }

    pub(super) fn refund(&mut self, now: Instant, port: Port, source: IpAddr, cost: Duration) {
        for (bucket, divisor) in buckets(port, source) {
            if let Some(at) = self.empty_at.get_mut(&bucket) {
                *at = at.checked_sub(cost * divisor).unwrap_or(now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COST: Duration = Duration::from_millis(5);

    #[test]
    fn flood_gets_only_its_share_of_the_time() {
        for (sources, divisor) in [(1, SOURCE_DIVISOR), (200, LISTENER_DIVISOR)] {
            let (mut throttle, start) = (Throttle::default(), Instant::now());
            let mut used = Duration::ZERO;
            for n in 0..2_000 {
                let (now, source) = (start + COST * n, [10, 0, 0, (n % sources) as u8].into());
                if throttle.allows(now, Port::Transport, source) {
                    throttle.charge(now, Port::Transport, source, COST);
                    used += COST;
                }
                assert!(throttle.allows(now, Port::MONITOR, source));
                assert!(sources > 1 || throttle.allows(now, Port::Transport, [10, 0, 1, 1].into()));
            }
            assert!(used.abs_diff((COST * 2_000 + DRAIN_TIME) / divisor) <= COST, "{used:?}");
        }
    }

    #[test]
    fn successful_handshakes_are_not_limited() {
        let (mut throttle, now, source) =
            (Throttle::default(), Instant::now(), [10, 0, 0, 1].into());
        for _ in 0..1_000 {
            throttle.charge(now, Port::Transport, source, COST);
            throttle.refund(now, Port::Transport, source, COST);
        }
        assert!(throttle.allows(now, Port::Transport, source));
    }
}
