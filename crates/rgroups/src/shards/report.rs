//! Describes a member's shards in its annotations, for `rgroups status`.

use rgroups::Channel;

use super::{Layout, MAX_SHARDS};

/// The keys are one of these, followed by the name of the shards.
const HOST_PREFIX: &str = "rgroups.shards.host/";
const CLIENT_PREFIX: &str = "rgroups.shards.client/";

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
}

impl ShardReport {
    /// Parses an annotation. Returns `None` if it is not about shards, or is malformed.
    pub fn from_annotation(key: &str, value: &str) -> Option<Self> {
        let (count, digits) = value.split_once(' ').unwrap_or((value, ""));
        let count = count.parse().ok().filter(|count| (1..=MAX_SHARDS).contains(count))?;
        if let Some(name) = key.strip_prefix(CLIENT_PREFIX) {
            return Some(Self { name: name.to_owned(), count, served: None });
        }
        let name = key.strip_prefix(HOST_PREFIX)?.to_owned();
        let mut served = Vec::new();
        for (first, digit) in (0..count).step_by(4).zip(digits.chars()) {
            let bits = digit.to_digit(16)?;
            served
                .extend((first..count.min(first + 4)).filter(|index| bits >> (index % 4) & 1 == 1));
        }
        Some(Self { name, count, served: Some(served) })
    }
}

/// Returns the count, and a hexadecimal digit for every four shards. The first shard is the lowest bit.
fn host_value(is_served: &[bool]) -> String {
    let mut value = format!("{} ", is_served.len());
    for four in is_served.chunks(4) {
        let bits = four.iter().rev().fold(0, |bits, is_served| bits << 1 | u32::from(*is_served));
        value.extend(char::from_digit(bits, 16));
    }
    value
}

pub(super) fn publish_host(channel: &Channel, layout: Layout, is_served: &[bool]) {
    publish(channel, HOST_PREFIX, layout, &host_value(is_served));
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
        assert_eq!(host_value(&[true, false, false, true, false, true]), "6 92");
        let report = ShardReport::from_annotation("rgroups.shards.host/a", "6 92").unwrap();
        assert_eq!((&*report.name, report.count, report.served), ("a", 6, Some(vec![0, 3, 5])));
    }

    #[test]
    fn hostile_annotation_is_refused_or_bounded() {
        let parse = |value| ShardReport::from_annotation("rgroups.shards.host/a", value);
        for value in ["", "0 f", "4294967295 f", "4 x", "-1", "4 é"] {
            assert_eq!(parse(value), None, "{value}");
        }
        assert_eq!(parse("2 ffff").unwrap().served, Some(vec![0, 1]));
    }
}
