//! The network model: delay, loss, duplication and partitions between hosts.
//!
//! The network decides whether and when each packet arrives, but stores no packets. The cluster
//! schedules datagrams, and [`crate::connections`] schedules stream data. The network knows only
//! host indices, not the processes that run on the hosts.

use crate::filter::{Rule, Verdict};
use crate::message_counter::MessageCounter;
use bytes::Bytes;
use rgroups_core::{Duration, Rng, Time};
use std::collections::{BTreeMap, BTreeSet};

/// A machine with one physical address for the whole run. Successive incarnations of a node run on
/// the same host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Host(pub usize);

/// The size of the largest IPv4 packet, in bytes.
const MAX_IP_PACKET: usize = 65_535;
/// The sizes of the IPv4, UDP and Ethernet headers, in bytes.
const IP_HEADER: usize = 20;
const UDP_HEADER: usize = 8;
const ETHERNET_HEADER: usize = 14;
/// The queue of the switch port towards a host that has a [rate](Network::set_host_rate), in bytes.
const HOST_PORT_QUEUE: u64 = 256 * 1024;
/// The bytes that may wait for the link of such a host, as in the UDP send queue of a driver.
const HOST_SEND_QUEUE: usize = 16_000_000;

/// The properties of the one-way path between two hosts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Link {
    /// Minimum latency.
    pub delay: Duration,
    /// Maximum random latency added to `delay`.
    pub jitter: Duration,
    /// Probability that a packet is lost.
    pub loss: f64,
    /// Probability that a packet arrives twice.
    pub duplication: f64,
    /// Probability that a packet is delayed enough for later packets to overtake it.
    pub reordering: f64,
    /// Bandwidth in bytes per second; `None` means unlimited.
    pub bandwidth: Option<u64>,
    /// The capacity in bytes of the queue that feeds `bandwidth`. If set, the link is a switch port:
    /// all senders to one host share it, and a full queue drops datagrams.
    pub queue: Option<u64>,
    /// The MTU of the hosts' interfaces, in bytes. A larger datagram is split into IP fragments,
    /// each of which may be lost.
    pub mtu: usize,
    /// The size in bytes above which IP packets are dropped without notice.
    pub path_mtu: usize,
}

impl Link {
    /// Returns a lossless LAN link with a latency of 0.1 to 0.3 ms.
    #[must_use]
    pub const fn lan() -> Self {
        Self {
            delay: Duration::from_micros(100),
            jitter: Duration::from_micros(200),
            loss: 0.0,
            duplication: 0.0,
            reordering: 0.0,
            bandwidth: None,
            queue: None,
            mtu: MAX_IP_PACKET,
            path_mtu: MAX_IP_PACKET,
        }
    }

    /// Returns a lossless link with an MTU of 1,500 bytes through a switch port that sends `megabits`
    /// per second and queues `queue` bytes.
    #[must_use]
    pub const fn ethernet(megabits: u64, queue: u64) -> Self {
        let (bandwidth, queue) = (Some(megabits * 125_000), Some(queue));
        Self { bandwidth, queue, mtu: 1_500, jitter: Duration::ZERO, ..Self::lan() }
    }

    /// Returns the largest UDP payload that is not fragmented, or `None` if there is no limit.
    #[must_use]
    pub fn datagram_size(&self) -> Option<usize> {
        (self.mtu < MAX_IP_PACKET).then(|| self.mtu.saturating_sub(IP_HEADER + UDP_HEADER))
    }

    /// Returns the sizes of the IP packets that carry a datagram of `length` bytes.
    fn ip_packets(&self, length: usize) -> impl Iterator<Item = usize> + use<> {
        let (total, each) = (length + UDP_HEADER, self.mtu.saturating_sub(IP_HEADER).max(1));
        (0..total).step_by(each).map(move |offset| each.min(total - offset) + IP_HEADER)
    }

    /// Returns a LAN link with 5 % loss, 5 % reordering and 2 % duplication.
    #[must_use]
    pub const fn lossy() -> Self {
        Self { loss: 0.05, duplication: 0.02, reordering: 0.05, ..Self::lan() }
    }
}

/// The links, partitions and filter rules between all hosts.
#[derive(Debug)]
pub struct Network {
    /// The link between hosts for which [`Network::set_link`] has not been called.
    pub default_link: Link,
    /// Whether IP multicast has failed between all hosts.
    pub(crate) drops_multicasts: bool,
    links: BTreeMap<(Host, Host), Link>,
    /// The sides of the current partition. Empty if there is no partition.
    groups: Vec<BTreeSet<Host>>,
    /// The blocked directions (from, to).
    blocked_links: BTreeSet<(Host, Host)>,
    rules: Vec<Rule>,
    /// The time at which each bandwidth-limited link finishes its queued transmissions.
    /// A switch port has no sender in its key.
    busy_until: BTreeMap<(Option<Host>, Host), Time>,
    /// The hosts whose connection to the switch has a limited rate.
    uplinks: BTreeMap<Host, Uplink>,
    /// Size in bytes of the largest datagram sent.
    largest: usize,
    /// The number of IP packets that a full queue or the path MTU has dropped.
    path_drops: u64,
    /// The message counts by kind, if counting has been started.
    message_counter: Option<MessageCounter>,
}

/// The link from a host to the switch, which all of the host's outgoing traffic shares.
#[derive(Debug)]
struct Uplink {
    /// The rate in bytes per second.
    rate: u64,
    busy_until: Time,
}

/// Returns the time that `length` bytes take at `rate` bytes per second.
fn transmission_time(length: usize, rate: u64) -> Duration {
    Duration::from_nanos(length as u64 * 1_000_000_000 / rate.max(1))
}

impl Network {
    /// Creates a network that connects all hosts by `link`.
    #[must_use]
    pub fn new(link: Link) -> Self {
        Self {
            default_link: link,
            drops_multicasts: false,
            links: BTreeMap::new(),
            groups: Vec::new(),
            blocked_links: BTreeSet::new(),
            rules: Vec::new(),
            busy_until: BTreeMap::new(),
            uplinks: BTreeMap::new(),
            largest: 0,
            path_drops: 0,
            message_counter: None,
        }
    }

    /// Returns the link from `from` to `to`.
    #[must_use]
    pub fn link(&self, from: Host, to: Host) -> Link {
        let mut link = self.links.get(&(from, to)).copied().unwrap_or(self.default_link);
        if let Some(uplink) = self.uplinks.get(&to)
            && from != to
        {
            link.bandwidth = Some(uplink.rate);
            link.queue = Some(HOST_PORT_QUEUE);
        }
        link
    }

    /// Connects `host` to the switch at `rate` bytes per second in each direction. `None` removes the
    /// limit. The sender of a datagram must then wait for its [departure](Network::departure).
    pub fn set_host_rate(&mut self, host: Host, rate: Option<u64>) {
        let previous = self.uplinks.remove(&host);
        if let Some(rate) = rate {
            let busy_until = previous.map_or(Time::ZERO, |uplink| uplink.busy_until);
            self.uplinks.insert(host, Uplink { rate, busy_until });
        }
    }

    /// Returns whether the link between `host` and the switch has a finite rate.
    #[must_use]
    pub fn has_host_rate(&self, host: Host) -> bool {
        self.uplinks.contains_key(&host)
    }

    /// Queues a datagram of `length` bytes on the link from `host` to the switch, and returns the time
    /// at which it has left the host. A multicast crosses that link once. Returns `None` if the
    /// datagram is dropped, because the queue is full.
    pub fn departure(&mut self, host: Host, length: usize, now: Time) -> Option<Time> {
        if let Some(uplink) = self.uplinks.get(&host)
            && uplink.busy_until.since(now) >= transmission_time(HOST_SEND_QUEUE, uplink.rate)
        {
            self.path_drops += 1;
            return None;
        }
        let frames = self.default_link.ip_packets(length).map(|size| size + ETHERNET_HEADER);
        Some(self.uplink_end(host, frames.sum(), now))
    }

    fn uplink_end(&mut self, host: Host, length: usize, now: Time) -> Time {
        let Some(uplink) = self.uplinks.get_mut(&host) else { return now };
        uplink.busy_until = uplink.busy_until.max(now) + transmission_time(length, uplink.rate);
        uplink.busy_until
    }

    /// Returns the time at which `length` bytes of a connection have crossed the links of both hosts.
    /// They stream through both at once, so the busier link decides.
    pub(crate) fn segment_end(&mut self, from: Host, to: Host, length: usize, now: Time) -> Time {
        let end = self.transmission_end(from, to, length, now);
        if from == to {
            return end;
        }
        end.max(self.uplink_end(from, length, now))
    }

    /// Overrides the link from `from` to `to`.
    pub fn set_link(&mut self, from: Host, to: Host, link: Link) {
        self.links.insert((from, to), link);
    }

    /// Partitions the network. Only hosts in the same group reach each other, and a host in no
    /// group is isolated.
    pub fn partition(&mut self, groups: Vec<BTreeSet<Host>>) {
        self.groups = groups;
    }

    /// Blocks traffic from `from` to `to`. The opposite direction is unaffected.
    pub fn block_link(&mut self, from: Host, to: Host) {
        self.blocked_links.insert((from, to));
    }

    /// Removes all partitions and unblocks all links. Link properties and rules are unchanged.
    pub fn heal(&mut self) {
        self.groups.clear();
        self.blocked_links.clear();
    }

    /// Returns whether any link is still transmitting at `now`.
    pub(crate) fn has_backlog(&self, now: Time) -> bool {
        self.busy_until.values().any(|at| *at > now)
    }

    /// Resets every link to `link`, and removes all partitions, link blocks and rules. The queues
    /// remain, so that later packets do not overtake those in flight.
    pub fn reset_faults(&mut self, link: Link) {
        let (largest, message_counter) = (self.largest, self.message_counter.take());
        let busy_until = std::mem::take(&mut self.busy_until);
        *self = Self { largest, message_counter, busy_until, ..Self::new(link) };
    }

    /// Returns whether packets from `from` can reach `to`.
    #[must_use]
    pub fn reaches(&self, from: Host, to: Host) -> bool {
        if from == to {
            return true;
        }
        let same_side = self.groups.is_empty()
            || self.groups.iter().any(|g| g.contains(&from) && g.contains(&to));
        same_side && !self.blocked_links.contains(&(from, to))
    }

    /// Adds a filter rule.
    pub fn add_rule(&mut self, rule: Rule) {
        self.rules.push(rule);
    }

    /// Removes all rules.
    pub fn clear_rules(&mut self) {
        self.rules.clear();
    }

    /// Returns whether packets must be decoded, because a rule is active or messages are counted.
    #[must_use]
    pub fn inspects_packets(&self) -> bool {
        self.message_counter.is_some() || self.rules.iter().any(|r| !r.is_exhausted())
    }

    /// Starts counting messages, and capturing those of the protocols in `capturing`.
    pub fn start_counting_messages(&mut self, capturing: &[&str]) {
        self.message_counter = Some(MessageCounter::capturing(capturing));
    }

    /// Returns the messages sent since [`Network::start_counting_messages`].
    #[must_use]
    pub fn message_counter(&self) -> Option<&MessageCounter> {
        self.message_counter.as_ref()
    }

    /// Returns the size in bytes of the largest datagram sent so far.
    #[must_use]
    pub fn largest_datagram(&self) -> usize {
        self.largest
    }

    /// Returns the number of IP packets that a full queue or the path MTU has dropped.
    #[must_use]
    pub fn path_drops(&self) -> u64 {
        self.path_drops
    }

    /// Applies the rules to a packet. Returns `None` if the whole packet is dropped.
    pub fn filter(&mut self, from: Host, to: Host, packet: Bytes) -> Option<Filtered> {
        if let Some(message_counter) = self.message_counter.as_mut().filter(|_| from != to) {
            message_counter.packet(from, to, &packet);
        }
        let mut out = Filtered { packet, extra_delay: Duration::ZERO };
        for rule in self.rules.iter_mut().filter(|r| !r.is_exhausted()) {
            match rule.apply(from, to, &out.packet) {
                Verdict::Pass => {}
                Verdict::Drop => return None,
                Verdict::Replace(rest) => out.packet = rest,
                Verdict::Delay(d) => out.extra_delay += d,
            }
        }
        Some(out)
    }

    /// Returns the arrival times of a datagram: none if it is lost, two if it is duplicated.
    pub fn arrivals(
        &mut self,
        from: Host,
        to: Host,
        length: usize,
        now: Time,
        rng: &mut Rng,
    ) -> Vec<Time> {
        self.largest = self.largest.max(length);
        let link = self.link(from, to);
        if from == to {
            return vec![now + Duration::from_micros(20)];
        }
        if !self.reaches(from, to) {
            return Vec::new();
        }
        let (mut start, mut complete) = (now, true);
        for size in link.ip_packets(length) {
            if size > link.path_mtu || self.is_full(from, to, size, now) {
                self.path_drops += 1;
                complete = false;
            } else if rng.chance(link.loss) {
                complete = false;
            } else {
                start = self.transmission_end(from, to, size + ETHERNET_HEADER, now);
            }
        }
        if !complete {
            return Vec::new();
        }
        let copies = if rng.chance(link.duplication) { 2 } else { 1 };
        (0..copies)
            .map(|_| {
                let mut at = start + link.delay + rng.duration(Duration::ZERO, link.jitter);
                if rng.chance(link.reordering) {
                    at += rng.duration(link.delay, (link.delay + link.jitter) * 10);
                }
                at
            })
            .collect()
    }

    /// Returns whether the queue of the switch port towards `to` lacks space for `length` bytes.
    fn is_full(&self, from: Host, to: Host, length: usize, now: Time) -> bool {
        let Link { bandwidth: Some(rate), queue: Some(capacity), .. } = self.link(from, to) else {
            return false;
        };
        let backlog = self.busy_until.get(&(None, to)).map_or(Duration::ZERO, |at| at.since(now));
        backlog.as_secs_f64() * rate as f64 + length as f64 > capacity as f64
    }

    /// Returns the time at which `from` finishes transmitting `length` bytes. Transmissions queue
    /// on a link with limited bandwidth.
    pub fn transmission_end(&mut self, from: Host, to: Host, length: usize, now: Time) -> Time {
        let link = self.link(from, to);
        let Some(rate) = link.bandwidth else { return now };
        let key = (link.queue.is_none().then_some(from), to);
        let free = self.busy_until.get(&key).copied().unwrap_or(now).max(now);
        let takes = transmission_time(length, rate);
        self.busy_until.insert(key, free + takes);
        free + takes
    }
}

/// A packet after the rules have been applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filtered {
    /// The packet without the dropped messages.
    pub packet: Bytes,
    /// The delay that the rules added.
    pub extra_delay: Duration,
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Host = Host(0);
    const B: Host = Host(1);
    const C: Host = Host(2);

    fn arrivals(net: &mut Network, from: Host, to: Host, rng: &mut Rng) -> usize {
        net.arrivals(from, to, 100, Time::ZERO, rng).len()
    }

    #[test]
    fn partition_blocks_traffic_between_groups() {
        let mut net = Network::new(Link::lan());
        net.partition(vec![BTreeSet::from([A, B]), BTreeSet::from([C])]);
        assert!(net.reaches(A, B) && net.reaches(C, C));
        assert!(!net.reaches(A, C) && !net.reaches(C, B));
        net.heal();
        assert!(net.reaches(A, C));
    }

    #[test]
    fn link_is_blocked_in_one_direction() {
        let mut net = Network::new(Link::lan());
        net.block_link(A, B);
        assert!(!net.reaches(A, B) && net.reaches(B, A));
    }

    #[test]
    fn loss_and_duplication_match_configured_rates() {
        let mut net = Network::new(Link { loss: 0.1, duplication: 0.2, ..Link::lan() });
        let mut rng = Rng::new(1);
        let counts: Vec<usize> = (0..10_000).map(|_| arrivals(&mut net, A, B, &mut rng)).collect();
        let lost = counts.iter().filter(|n| **n == 0).count();
        let twice = counts.iter().filter(|n| **n == 2).count();
        assert!((800..1200).contains(&lost), "{lost}");
        assert!((1500..2100).contains(&twice), "{twice}");
    }

    #[test]
    fn packet_above_the_path_mtu_is_lost() {
        let mut net = Network::new(Link { mtu: 1_500, path_mtu: 1_300, ..Link::lan() });
        let mut rng = Rng::new(1);
        let arrived =
            [1_272, 1_273, 5_000].map(|n| net.arrivals(A, B, n, Time::ZERO, &mut rng).len());
        assert_eq!(arrived, [1, 0, 0]);
    }

    #[test]
    fn datagram_is_lost_with_any_of_its_fragments() {
        let mut net = Network::new(Link { mtu: 1_500, loss: 0.01, ..Link::lan() });
        let mut rng = Rng::new(1);
        let arrived: usize =
            (0..1_000).map(|_| net.arrivals(A, B, 64_000, Time::ZERO, &mut rng).len()).sum();
        // 0.99 to the power of 44 fragments is 0.64.
        assert!((590..690).contains(&arrived), "{arrived}");
    }

    #[test]
    fn senders_share_the_queue_of_a_switch_port() {
        let mut net = Network::new(Link::ethernet(100, 10_500));
        let mut rng = Rng::new(1);
        let senders = [A, Host(7)].into_iter().cycle().take(50);
        let arrived: usize =
            senders.map(|from| net.arrivals(from, B, 1_000, Time::ZERO, &mut rng).len()).sum();
        assert_eq!(arrived, 10);
    }

    #[test]
    fn full_send_queue_of_a_host_drops_datagrams() {
        let mut net = Network::new(Link::lan());
        net.set_host_rate(A, Some(1_000_000));
        // With its headers, each datagram has 10,000 bytes.
        let mut queued = |now| (0..2_000).filter_map(|_| net.departure(A, 9_958, now)).count();
        assert_eq!(queued(Time::ZERO), 1_600);
        assert_eq!(queued(Time::ZERO + Duration::from_secs(1)), 100);
    }

    #[test]
    fn limited_bandwidth_queues_packets() {
        let link = Link { bandwidth: Some(1_000_000), jitter: Duration::ZERO, ..Link::lan() };
        let mut net = Network::new(link);
        let mut rng = Rng::new(1);
        let first = net.arrivals(A, B, 1_000, Time::ZERO, &mut rng)[0];
        let second = net.arrivals(A, B, 1_000, Time::ZERO, &mut rng)[0];
        // The payload and 42 bytes of headers.
        assert_eq!(second.since(first), Duration::from_micros(1_042));
    }
}
