//! How a member publishes each topic.

use std::collections::BTreeMap;

/// How the messages of a topic travel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Carrier {
    /// To all members, as multicasts.
    #[default]
    Broadcast,
    /// Only to the members that subscribe.
    Direct,
}

/// The declarations of a builder. A topic never changes its carrier, because its messages would be reordered.
#[derive(Clone, Debug, Default)]
pub(crate) struct Carriers {
    /// By name or prefix.
    pub(crate) declared: BTreeMap<String, Carrier>,
    pub(crate) default: Carrier,
}

impl Carriers {
    /// Returns the carrier of the most specific declaration that matches the topic `name`.
    pub(crate) fn of(&self, name: &str) -> Carrier {
        let prefixes = name.rmatch_indices('/').map(|(at, _)| &name[..=at]);
        let mut patterns = [name].into_iter().chain(prefixes).chain([""]);
        patterns.find_map(|pattern| self.declared.get(pattern).copied()).unwrap_or(self.default)
    }
}
