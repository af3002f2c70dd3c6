//! Describes a member's shards in its annotations, for `rgroups status`.

use rgroups::Channel;

use super::{Layout, MAX_SHARDS};

/// The keys are one of these, followed by the name of the shards.
const HOST_PREFIX: &str = "rgroups.shards.host/";
const CLIENT_PREFIX: &str = "rgroups.shards.client/";
const MAX_REASON_CHARS: usize = 200;

/// What one member knows about a set of shards. Hosts and callers publish it as an
/// [annotation](Channel::annotate), from which monitoring tools can read it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardReport {
    /// The name of the shards. It comes from the network, so escape it before displaying it.
    pub name: String,
    /// The member's number of shards.
    pub count: u32,
    /// The indices of the shards that the member serves, in ascending order; `None` if it is only a caller.
    pub served: Option<Vec<u32>>,
    /// The index of one shard that the member holds or should hold but does not serve, and the reason. A failed
    /// `load` is preferred. The reason comes from the network, so escape it before displaying it.
    pub obstacle: Option<(u32, String)>,
}

impl ShardReport {
    /// Parses an annotation. Returns `None` if it is not about shards, or is malformed.
    pub fn from_annotation(key: &str, value: &str) -> Option<Self> {
        let (count, digits) = value.split_once(' ').unwrap_or((value, ""));
        let count = count.parse().ok().filter(|count| (1..=MAX_SHARDS).contains(count))?;
        if let Some(name) = key.strip_prefix(CLIENT_PREFIX) {
            return Some(Self { name: name.to_owned(), count, served: None, obstacle: None });
        }
        let name = key.strip_prefix(HOST_PREFIX)?.to_owned();
        let (digits, obstacle) = digits.split_once(' ').unwrap_or((digits, ""));
        let mut served = Vec::new();
        for (first, digit) in (0..count).step_by(4).zip(digits.chars()) {
            let bits = digit.to_digit(16)?;
            served
                .extend((first..count.min(first + 4)).filter(|index| bits >> (index % 4) & 1 == 1));
        }
        Some(Self { name, count, served: Some(served), obstacle: parse_obstacle(obstacle, count) })
    }
}

fn parse_obstacle(text: &str, count: u32) -> Option<(u32, String)> {
    let (index, reason) = text.split_once(' ')?;
    let index = index.parse().ok().filter(|index| *index < count)?;
    Some((index, reason.chars().take(MAX_REASON_CHARS).collect()))
}

/// The state of its shards that a host publishes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct HostState {
    pub(super) is_served: Vec<bool>,
    /// See [`ShardReport::obstacle`].
    pub(super) obstacle: Option<(u32, String)>,
}

/// Returns the count, and a hexadecimal digit for every four shards. The first shard is the lowest bit. The
/// index and the reason of an obstacle follow.
fn host_value(HostState { is_served, obstacle }: &HostState) -> String {
    let mut value = format!("{} ", is_served.len());
    for four in is_served.chunks(4) {
        let bits = four.iter().rev().fold(0, |bits, is_served| bits << 1 | u32::from(*is_served));
        value.extend(char::from_digit(bits, 16));
    }
    if let Some((index, reason)) = obstacle {
        value += &format!(" {index} ");
        value.extend(reason.chars().take(MAX_REASON_CHARS));
    }
    value
}

pub(super) fn publish_host(channel: &Channel, layout: Layout, state: &HostState) {
    publish(channel, HOST_PREFIX, layout, &host_value(state));
}

pub(super) fn publish_client(channel: &Channel, layout: Layout) {
    publish(channel, CLIENT_PREFIX, layout, &layout.count.to_string());
}

fn publish(channel: &Channel, prefix: &str, layout: Layout, value: &str) {
    if let Err(error) = channel.annotate(&format!("{prefix}{}", layout.name), Some(value)) {
        let (cluster, member) = (channel.cluster(), channel.name());
        tracing::warn!(
            cluster,
            member,
            "status does not show the shards {:?}: {error}",
            layout.name
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotation_matches_its_vector() {
        let is_served = vec![true, false, false, true, false, true];
        assert_eq!(host_value(&HostState { is_served, obstacle: None }), "6 92");
        let report = ShardReport::from_annotation("rgroups.shards.host/a", "6 92").unwrap();
        assert_eq!((&*report.name, report.count, report.served), ("a", 6, Some(vec![0, 3, 5])));
    }

    #[test]
    fn obstacle_matches_its_vector() {
        let obstacle = Some((1, "it is slow".to_owned()));
        let state = HostState { is_served: vec![true, false], obstacle };
        assert_eq!(host_value(&state), "2 1 1 it is slow");
        let report =
            ShardReport::from_annotation("rgroups.shards.host/a", "2 1 1 it is slow").unwrap();
        assert_eq!((report.served, report.obstacle), (Some(vec![0]), state.obstacle));
    }

    #[test]
    fn hostile_annotation_is_refused_or_bounded() {
        let parse = |value| ShardReport::from_annotation("rgroups.shards.host/a", value);
        for value in ["", "0 f", "4294967295 f", "4 x", "-1", "4 é"] {
            assert_eq!(parse(value), None, "{value}");
        }
        assert_eq!(parse("2 ffff").unwrap().served, Some(vec![0, 1]));
        assert_eq!(parse("2 0 2 no such shard").unwrap().obstacle, None);
        let long = format!("2 0 1 {}", "é".repeat(1_000));
        assert_eq!(parse(&long).unwrap().obstacle, Some((1, "é".repeat(MAX_REASON_CHARS))));
    }
}
